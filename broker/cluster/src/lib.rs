//! A broker in a cluster. [`lockgate_cluster_state`] makes the decisions; this crate does the I/O.
//!
//! * [`runtime`] carries the decisions out, with timers, the bucket, and the shards.
//! * [`rpc`] connects the brokers.

pub mod damage;
pub mod last_cluster;
mod limits;
pub mod rpc;
pub mod runtime;
