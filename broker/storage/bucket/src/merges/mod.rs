//! Merges of SlateDB's files, which SlateDB calls compactions.
//!
//! A flush of the memtable writes one *L0 file* for each segment prefix. Merges turn L0 files into a *sorted run*, and sorted
//! runs into larger ones. Each merge writes its records again; without merges, a read would need a request for each flush.
//!
//! - [`plan`] chooses the files.
//! - [`slots`] decides which shard of the broker may merge, which bounds the memory for reading.
//! - [`uploads`] pauses merges while too much of their output is still being uploaded, which bounds the memory for writing.
//! - [`polls`] wakes SlateDB's compactor as soon as it has work.
//! - [`failures`] keeps a merge that cannot succeed from holding up the shard.
//!
//! [`super::retention`] connects them to SlateDB, because merges also drop deleted records.

pub(super) mod failures;
#[cfg(test)]
mod model;
pub(super) mod plan;
pub(super) mod polls;
pub(super) mod slots;
pub(super) mod uploads;

use std::sync::Arc;

use self::polls::MergePolls;
use self::slots::MergeSlots;
use self::uploads::FileUploads;
use super::retention::ShardRetention;
use super::settings::BucketSettings;

/// The limits that the merges of all shards of a broker share.
pub struct BrokerMerges {
    pub(super) slots: Arc<MergeSlots>,
    pub(super) uploads: Arc<FileUploads>,
}

impl BrokerMerges {
    pub(super) fn new(settings: &BucketSettings) -> Self {
        let large_merges = settings.large_merges();
        Self { slots: MergeSlots::new(large_merges), uploads: FileUploads::new(large_merges) }
    }
}

/// Supplies the scheduler and the filter of a shard's compactor.
pub(super) struct ShardMerges {
    pub(super) retention: ShardRetention,
    pub(super) broker: Arc<BrokerMerges>,
    pub(super) polls: Arc<MergePolls>,
    pub(super) l0_bytes: u64,
}
