//! Registration of brokers, election of the controller and ownership of shards, in a cluster of brokers that share one
//! bucket.
//!
//! A *controller*, which the brokers elect, assigns each shard to one broker, its *owner*, which alone may write it.
//!
//! These are pure state machines: no I/O, no clocks. A [`ClusterNode`] takes [`Event`]s with the time at which they
//! happened and returns [`Effect`]s, which the *driver* in `lockgate_cluster` carries out. The tests run the same code in
//! a simulation. `docs/failover.md` follows one failover through these modules, from start to end.
//!
//! Invariants, even if machines, networks and clocks fail:
//!
//! * The bucket decides who writes: opening a shard raises its writer epoch, which fences all earlier owners.
//! * A broker serves a shard only after a controller has confirmed it with an ownership proof that is younger than the
//!   opening, and after every lease of earlier owners has expired.
//! * A broker answers reads only under a [`Lease`], or after a [`LateLease`] that lasted until they arrived.
//!   Leases count from a proof that no other broker had opened the shard.
//! * A machine's monotonic clock and wall clock may disagree. A broker gives up a lease by the clock that shows more elapsed
//!   time, and takes a shard over by the clock that shows less.
//! * A suspicion that a broker has failed starts the takeover early, but never shortens the wait for that broker's leases.

mod assignment;
mod balance;
pub mod balancer;
mod catalog_replication;
mod clock_monitor;
mod controller;
mod election;
mod event;
pub mod journal;
mod lease;
mod liveness;
mod message;
mod node;
mod ownership;
mod placement;
mod receive;
mod registry;
mod status;
mod suspicion;
mod tick;
mod time;
mod timing;
pub mod view;

#[cfg(test)]
mod simulation;

pub use event::{Effect, Event};
pub use lease::{LATE_LEASE_MS, LateLease, Lease};
pub use liveness::{LivenessNote, LivenessObject};
pub use message::{
    Action, Address, Answer, BrokerId, BrokerView, CATALOG_SHARD, Claim, ControllerRef, Epoch, Heartbeat, Identity,
    Incarnation, ListenerAddress, Message, Order, OrderId, RegistrationState, ShardId, ShardView, View,
};
pub use node::ClusterNode;
pub use status::ClusterDescription;
pub use suspicion::SuspicionCause;
pub use time::{ActiveTime, ClockReading, MonotonicTime};
pub use timing::{ClusterTiming, OPENING_REQUESTS, OPERATION_REQUESTS, SLOW_BUCKET_MS, UnsafeTiming};
