//! Detects the failing merges of a shard. The usual cause is a damaged file.
//!
//! SlateDB repeats a failed merge for ever, which blocks the merging of the new files of its prefix. So new records go
//! to the next prefix, and producers do not wait.
//!
//! SlateDB does not report a failure; it only schedules the merge again. So failures are inferred from each merge's status.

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
    progress: Mutex<HashMap<u128, Progress>>,
    failing_prefixes: ArcSwap<Vec<SegmentPrefix>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The merge has been waiting for SlateDB's worker since this time.
    Scheduled(Instant),
    Started,
    Failing,
}

impl Progress {
    /// Derives a merge's progress from the status that SlateDB reports now. `None` means that the merge has not yet been seen
    /// scheduled or running.
    fn next(previous: Option<Self>, status: CompactionStatus, start_timeout: Duration) -> Option<Self> {
        match (previous, status) {
            (Some(Self::Failing), _) => Some(Self::Failing),
            // The merge has run, and is scheduled again.
            (Some(Self::Started), CompactionStatus::Scheduled) => Some(Self::Failing),
            // The worker should have started the merge by now.
            (Some(Self::Scheduled(since)), CompactionStatus::Scheduled) if since.elapsed() > start_timeout => {
                Some(Self::Failing)
            }
            (None, CompactionStatus::Scheduled) => Some(Self::Scheduled(Instant::now())),
            (_, CompactionStatus::Running) => Some(Self::Started),
            _ => previous,
        }
    }
}

impl FailingMerges {
    /// Records which of the unfinished merges are failing, and returns the others. A merge also counts as failing if it stays
    /// scheduled for longer than `start_timeout`.
    pub(crate) fn update<'a>(
        &self,
        unfinished_merges: impl Iterator<Item = &'a Compaction>,
        start_timeout: Duration,
    ) -> Vec<&'a Compaction> {
        // The map is rebuilt, so that finished merges are forgotten.
        let mut progress_by_id = self.progress.lock();
        let previous_progress = std::mem::take(&mut *progress_by_id);

        let mut healthy_merges = Vec::new();
        let mut blocked_prefixes = Vec::new();
        for merge in unfinished_merges {
            let id = merge.id().into();
            let progress = Progress::next(previous_progress.get(&id).copied(), merge.status(), start_timeout);
            if let Some(progress) = progress {
                progress_by_id.insert(id, progress);
            }

            if progress != Some(Progress::Failing) {
                healthy_merges.push(merge);
            } else if let Some(prefix) = SegmentPrefix::parse(merge.spec().segment()) {
                blocked_prefixes.push(prefix);
            }
        }

        self.failing_prefixes.store(Arc::new(blocked_prefixes));
        healthy_merges
    }

    pub(crate) fn count(&self) -> usize {
        self.failing_prefixes.load().len()
    }

    pub(crate) fn blocks(&self, prefix: SegmentPrefix) -> bool {
        self.failing_prefixes.load().contains(&prefix)
    }
}

impl Shard {
    /// Merges that have failed, and are being repeated.
    pub fn failing_merges(&self) -> usize {
        self.context.registry.failing_merges.count()
    }
}
