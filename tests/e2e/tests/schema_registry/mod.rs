//! The schema registry with real brokers and clients. The crate `lockgate-registry` tests the single routes.

mod access;
mod failover;
mod fixture;
mod page;
mod serializers;
mod terraform;
mod topic;
mod work;
