//! Merges that fail, usually because one of their files is damaged. SlateDB repeats them for ever, and no other merge of L0
//! files can start under the same segment prefix. So new records go to the next prefix, and producers do not wait.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use slatedb::compactor::{Compaction, CompactionStatus};
use tokio::time::Instant;

use super::super::Shard;
use super::super::keys::SegmentPrefix;

#[derive(Default)]
pub(crate) struct FailingMerges {
    /// The progress of the unfinished merges, by their ids.
    progress: Mutex<HashMap<u128, Progress>>,
    prefixes: ArcSwap<Vec<SegmentPrefix>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Scheduled(Instant),
    Started,
    Failing,
}

impl FailingMerges {
    /// Returns those of the unfinished merges that have not failed. SlateDB reports no failure, but schedules the merge
    /// again. The worker takes a scheduled merge within `start_time`.
    pub(crate) fn update<'a>(
        &self,
        active: impl Iterator<Item = &'a Compaction>,
        start_time: Duration,
    ) -> Vec<&'a Compaction> {
        let mut progress = self.progress.lock();
        let before = std::mem::take(&mut *progress);
        let mut working = Vec::new();
        let mut prefixes = Vec::new();
        for merge in active {
            let id = merge.id().into();
            let now = match (before.get(&id).copied(), merge.status()) {
                (Some(Progress::Failing), _) | (Some(Progress::Started), CompactionStatus::Scheduled) => {
                    Some(Progress::Failing)
                }
                (Some(Progress::Scheduled(at)), CompactionStatus::Scheduled) if at.elapsed() > start_time => {
                    Some(Progress::Failing)
                }
                (None, CompactionStatus::Scheduled) => Some(Progress::Scheduled(Instant::now())),
                (_, CompactionStatus::Running) => Some(Progress::Started),
                (before, _) => before,
            };
            progress.extend(now.map(|now| (id, now)));
            match now {
                Some(Progress::Failing) => prefixes.extend(SegmentPrefix::parse(merge.spec().segment())),
                _ => working.push(merge),
            }
        }
        self.prefixes.store(Arc::new(prefixes));
        working
    }

    pub(crate) fn count(&self) -> usize {
        self.prefixes.load().len()
    }

    pub(crate) fn blocks(&self, prefix: SegmentPrefix) -> bool {
        self.prefixes.load().contains(&prefix)
    }
}

impl Shard {
    /// Merges that have failed, and are being repeated.
    pub fn failing_merges(&self) -> usize {
        self.context.registry.failing_merges.count()
    }
}
