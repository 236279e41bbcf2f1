//! Balancing: which partitions move to which shards, how many shards are added, and where new partitions go. No I/O and no clock.
//!
//! The controller polls the loads of all brokers and passes them to a [`Balancer`], which waits until a [`Finding`] has
//! lasted long enough. Its [`Plan`] has these steps, and each moves only what the earlier ones have left uneven:
//!
//! 1. If more shards are busy than there are brokers, each broker keeps one, and its other busy shards are emptied.
//! 2. Each topic gets equally many partitions in each zone.
//! 3. Weights, which count bytes and batches, are evened out within each zone, and between zones as far as step 2 leaves a choice.
//! 4. Partitions without a load are spread by their number, for the command or if the numbers differ much.
//!
//! Whole shards are spread over brokers by their number, by the controller.

mod cluster;
mod counts;
mod history;
mod layout;
pub mod limits;
mod placement;
mod plan;
mod shards;
#[cfg(test)]
mod tests;
mod trigger;
mod weights;
mod zones;

pub use cluster::{Broker, BrokerId, Cluster, Load, Partition, PartitionKey, ShardId, Unsettled};
pub use placement::{OwnedShard, place_partitions};
pub use plan::{Finding, Move, Plan, Reason};
pub use trigger::{Balancer, BalancerTiming, Decision, LoadReports, Wait};
