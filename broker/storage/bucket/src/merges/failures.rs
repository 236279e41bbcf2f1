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
    /// The prefixes of the merges that fail.
    prefixes: ArcSwap<Vec<SegmentPrefix>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Scheduled(Instant),
    Started,
    Failing,
}

impl Progress {
    /// What is known of a merge, given what was known `before` and the status that SlateDB reports now.
    fn next(before: Option<Self>, status: CompactionStatus, start_time: Duration) -> Option<Self> {
        match (before, status) {
            (Some(Self::Failing), _) | (Some(Self::Started), CompactionStatus::Scheduled) => Some(Self::Failing),
            (Some(Self::Scheduled(at)), CompactionStatus::Scheduled) if at.elapsed() > start_time => {
                Some(Self::Failing)
            }
            (None, CompactionStatus::Scheduled) => Some(Self::Scheduled(Instant::now())),
            (_, CompactionStatus::Running) => Some(Self::Started),
            _ => before,
        }
    }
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
            let now = Progress::next(before.get(&id).copied(), merge.status(), start_time);
            if let Some(now) = now {
                progress.insert(id, now);
            }

            if now != Some(Progress::Failing) {
                working.push(merge);
            } else if let Some(prefix) = SegmentPrefix::parse(merge.spec().segment()) {
                prefixes.push(prefix);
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
