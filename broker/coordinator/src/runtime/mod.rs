//! The coordinator runtime: what the coordinators of groups and transactions share.
//!
//! A coordinator keeps its state in memory and stores each change in a partition of an internal topic, in Kafka's
//! record format. A broker loads all records of a partition before it answers for the ids in it.

mod coordinator;
mod holders;
mod partition;
mod partitions;
pub mod records;
mod slow_work;
mod state_log;
mod topic;

pub use self::coordinator::{Coordinator, CoordinatorRuntime, DynCoordinator, LoadedState, append_error_code};
pub(crate) use self::holders::StoredHolders;
pub use self::holders::{Admission, EntryHolder, NamespaceCounts, Requester};
pub use self::partition::{CoordinatorEntry, CoordinatorPartition};
pub use self::partitions::{CoordinatorPartitions, PartitionOwnership, partition_for};
pub(crate) use self::slow_work::{WorkQueue, detach_if_waiting};
pub(crate) use self::state_log::log_skipped_record;
pub use self::state_log::{AppendFuture, LeaseCheck, StateLog, StateTopicLog};
pub use self::topic::StateTopic;
