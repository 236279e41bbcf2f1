//! Decides what a shard's compactor does next: it drains segment prefixes without live records, and merges files.
//!
//! SlateDB's own scheduler merges the files of a prefix as soon as there are enough of them. Three cases need more:
//!
//! - A time span that is over gets no more files. Its few files would never be merged, and count against the shard's limit
//!   until writes stop.
//! - When the number of files comes near that limit, those of the prefix with most files are merged.
//! - Merged files are large and seldom merged again, so their deleted records would stay. Prefixes with more deleted than live
//!   bytes are merged for that reason.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use slatedb::compactor::{
    CompactionScheduler, CompactionSchedulerSupplier, CompactionSpec, CompactorStateView,
    SizeTieredCompactionSchedulerSupplier, SourceId,
};
use slatedb::config::CompactorOptions;

use super::super::keys::{RetentionClass, SegmentPrefix};
use super::super::settings::MAX_COMPACTIONS;
use super::ShardRetention;

/// From this number of L0 files on, those of the prefix with most files are merged.
const MANY_L0_FILES: usize = 32;
/// Files that are merged at once.
const MAX_MERGED_FILES: usize = 16;
/// Deleted records with fewer bytes are not worth a merge.
const MIN_DELETED_BYTES: u64 = 64 << 20;

impl CompactionSchedulerSupplier for ShardRetention {
    fn compaction_scheduler(&self, options: &CompactorOptions) -> Box<dyn CompactionScheduler + Send + Sync> {
        let size_tiered = SizeTieredCompactionSchedulerSupplier::new().compaction_scheduler(options);
        Box::new(RetentionScheduler { retention: self.clone(), size_tiered })
    }
}

struct RetentionScheduler {
    retention: ShardRetention,
    /// SlateDB's own scheduler.
    size_tiered: Box<dyn CompactionScheduler + Send + Sync>,
}

/// The files of one segment prefix, as the manifest lists them.
struct PrefixFiles {
    prefix: SegmentPrefix,
    prefix_bytes: Bytes,
    /// Flushed files that were not merged yet, the newest first.
    l0: Vec<SourceId>,
    /// Sorted runs of merged files.
    runs: Vec<u32>,
    /// Size of all files.
    bytes: u64,
    /// A compaction of this prefix is running or scheduled.
    compacting: bool,
}

impl CompactionScheduler for RetentionScheduler {
    fn propose(&self, state: &CompactorStateView) -> Vec<CompactionSpec> {
        let active: Vec<_> = state
            .compactions()
            .into_iter()
            .flat_map(|compactions| compactions.recent_compactions())
            .filter(|compaction| compaction.active())
            .map(|compaction| compaction.spec().clone())
            .collect();
        let live_bytes = self.retention.live_bytes(state.manifest().writer_epoch());
        let (empty, kept): (Vec<_>, Vec<_>) =
            files_by_prefix(state, &active).into_iter().partition(|files| files.can_be_drained(live_bytes.as_ref()));
        let mut proposed: Vec<CompactionSpec> =
            empty.iter().filter(|files| !files.compacting).filter_map(PrefixFiles::drain_spec).collect();
        // Prefixes that are about to be drained are not merged.
        let empty: HashSet<&Bytes> = empty.iter().map(|files| &files.prefix_bytes).collect();
        let size_tiered: Vec<_> =
            self.size_tiered.propose(state).into_iter().filter(|spec| !empty.contains(spec.segment())).collect();
        let merges = active.iter().chain(&size_tiered).filter(|spec| !spec.is_drain());
        let free_slots = MAX_COMPACTIONS.saturating_sub(merges.clone().count());
        let scheduled: HashSet<Bytes> = size_tiered.iter().map(|spec| spec.segment().clone()).collect();
        let idle: Vec<_> =
            kept.iter().filter(|files| !files.compacting && !scheduled.contains(&files.prefix_bytes)).collect();
        let l0_files: usize = kept.iter().map(|files| files.l0.len()).sum();
        let highest_destination = merges.filter_map(CompactionSpec::destination).max();
        let highest_run = kept.iter().flat_map(|files| files.runs.iter().copied()).max();
        let next_run = highest_destination.max(highest_run).map_or(0, |highest| highest.saturating_add(1));
        let is_over = |prefix| self.retention.is_time_span_over(prefix);
        let additional = additional_merges(idle, l0_files, is_over, live_bytes.as_ref(), free_slots, next_run);
        proposed.extend(size_tiered);
        proposed.extend(additional);
        proposed
    }

    fn validate(&self, state: &CompactorStateView, spec: &CompactionSpec) -> Result<(), slatedb::Error> {
        match spec.is_drain() {
            true => Ok(()),
            false => self.size_tiered.validate(state, spec),
        }
    }
}

fn files_by_prefix(state: &CompactorStateView, active: &[CompactionSpec]) -> Vec<PrefixFiles> {
    let describe = |segment: &slatedb::manifest::Segment| {
        let prefix_bytes = segment.prefix().clone();
        Some(PrefixFiles {
            prefix: SegmentPrefix::parse(&prefix_bytes)?,
            l0: segment.l0().iter().map(|file| SourceId::SstView(file.id)).collect(),
            runs: segment.compacted().iter().map(|run| run.id).collect(),
            bytes: segment.l0().iter().map(|file| file.estimate_size()).sum::<u64>()
                + segment.compacted().iter().map(|run| run.estimate_size()).sum::<u64>(),
            compacting: active.iter().any(|spec| *spec.segment() == prefix_bytes),
            prefix_bytes,
        })
    };
    state.manifest().segments().iter().filter_map(describe).collect()
}

impl PrefixFiles {
    /// Whether no live record is stored under this prefix.
    fn can_be_drained(&self, live_bytes: Option<&HashMap<SegmentPrefix, u64>>) -> bool {
        self.prefix.class.has_time_spans() && live_bytes.is_some_and(|live| !live.contains_key(&self.prefix))
    }

    /// Whether it has more deleted than live bytes. Rows are at most twice as long as the smallest batch, so this is false after
    /// a merge of all files.
    fn has_many_deleted_bytes(&self, live_bytes: Option<&HashMap<SegmentPrefix, u64>>) -> bool {
        let Some(live) = live_bytes.filter(|_| self.prefix.class != RetentionClass::META) else { return false };
        let live = live.get(&self.prefix).copied().unwrap_or(0);
        self.bytes > live.saturating_mul(2).saturating_add(MIN_DELETED_BYTES)
    }

    /// All present files, the newest first.
    fn sources(&self) -> Vec<SourceId> {
        let runs = self.runs.iter().map(|run| SourceId::SortedRun(*run));
        self.l0.iter().copied().chain(runs).collect()
    }

    /// Drops all present files. Files that are flushed later stay.
    fn drain_spec(&self) -> Option<CompactionSpec> {
        let sources = self.sources();
        (!sources.is_empty()).then(|| CompactionSpec::drain_segment(self.prefix_bytes.clone(), sources))
    }

    /// Merges the oldest L0 files into a new run, which has to be newer than all others.
    fn merge_l0_spec(&self, run: u32) -> CompactionSpec {
        let oldest = self.l0[self.l0.len().saturating_sub(MAX_MERGED_FILES)..].to_vec();
        CompactionSpec::for_segment(self.prefix_bytes.clone(), oldest, run)
    }

    /// Merges the oldest files and runs, which drops their deleted records. `run`: for the result if there is no run yet.
    fn merge_oldest_spec(&self, run: u32) -> CompactionSpec {
        let sources = self.sources();
        let oldest = sources[sources.len().saturating_sub(MAX_MERGED_FILES)..].to_vec();
        // The result replaces the oldest run.
        let run = self.runs.iter().copied().min().unwrap_or(run);
        CompactionSpec::for_segment(self.prefix_bytes.clone(), oldest, run)
    }
}

/// Merges that SlateDB's own scheduler does not propose. `idle`: prefixes without a compaction; `l0_files`: number in the whole
/// shard; `free_slots`: how many merges may start; `next_run`: the first unused number of a run.
fn additional_merges(
    idle: Vec<&PrefixFiles>,
    l0_files: usize,
    is_time_span_over: impl Fn(SegmentPrefix) -> bool,
    live_bytes: Option<&HashMap<SegmentPrefix, u64>>,
    free_slots: usize,
    next_run: u32,
) -> Vec<CompactionSpec> {
    let near_limit = l0_files >= MANY_L0_FILES;
    let (with_deleted, mut others): (Vec<_>, Vec<_>) =
        idle.into_iter().partition(|files| files.has_many_deleted_bytes(live_bytes));
    others
        .retain(|files| !files.l0.is_empty() && (is_time_span_over(files.prefix) || near_limit && files.l0.len() > 1));
    others.sort_by_key(|files| std::cmp::Reverse(files.l0.len()));
    // Merges of L0 files come first: too many of them stop writes, but space can be freed later.
    let l0_merges = others.iter().map(|files| (files, false));
    let merges = l0_merges.chain(with_deleted.iter().map(|files| (files, true)));
    let spec = |((files, has_deleted), run): ((&&PrefixFiles, bool), u32)| {
        if has_deleted { files.merge_oldest_spec(run) } else { files.merge_l0_spec(run) }
    };
    merges.take(free_slots).zip(next_run..).map(spec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix_files(time_span: u32, l0: usize) -> PrefixFiles {
        let prefix = SegmentPrefix { class: RetentionClass::from_byte(3).expect("a class"), time_span };
        let prefix_bytes = Bytes::copy_from_slice(&[&[3][..], &time_span.to_be_bytes()].concat());
        // The kind of source makes no difference here.
        let l0 = (0..l0 as u32).map(SourceId::SortedRun).collect();
        PrefixFiles { prefix, prefix_bytes, l0, runs: vec![], bytes: 0, compacting: false }
    }

    /// Merged time spans, with the number of files and the run of the result. Time spans before 5 are over.
    fn merged(files: &[PrefixFiles], free_slots: usize) -> Vec<(u8, usize, Option<u32>)> {
        let l0_files = files.iter().map(|files| files.l0.len()).sum();
        let is_over = |prefix: SegmentPrefix| prefix.time_span < 5;
        let specs = additional_merges(files.iter().collect(), l0_files, is_over, None, free_slots, 7);
        specs.iter().map(|spec| (spec.segment()[4], spec.sources().len(), spec.destination())).collect()
    }

    #[test]
    fn files_are_merged_when_their_time_span_is_over() {
        let files =
            [prefix_files(1, 3), prefix_files(2, 0), prefix_files(3, 7), prefix_files(4, 1), prefix_files(5, 7)];
        assert_eq!(merged(&files, 9), [(3, 7, Some(7)), (1, 3, Some(8)), (4, 1, Some(9))]);
        assert_eq!(merged(&files, 1), [(3, 7, Some(7))]);
        assert_eq!(merged(&files, 0), []);
    }

    #[test]
    fn prefix_with_most_files_is_merged_near_the_limit() {
        let files = [prefix_files(5, 7), prefix_files(6, 1), prefix_files(7, 20), prefix_files(8, 4)];
        assert_eq!(merged(&files, 2), [(7, MAX_MERGED_FILES, Some(7)), (5, 7, Some(8))]);
        let spec = additional_merges(vec![&files[2]], MANY_L0_FILES, |_| false, None, 1, 0).remove(0);
        assert_eq!(spec.sources().last(), files[2].l0.last(), "the oldest ones");
        assert_eq!(additional_merges(vec![&files[2]], MANY_L0_FILES - 1, |_| false, None, 1, 0), []);
    }

    #[test]
    fn prefix_with_many_deleted_bytes_is_merged() {
        let l0 = (20..23).map(SourceId::SortedRun).collect();
        let files = PrefixFiles { l0, runs: vec![9, 4], bytes: 3 * MIN_DELETED_BYTES + 1, ..prefix_files(7, 0) };
        let live = |bytes| HashMap::from([(files.prefix, bytes)]);
        assert_eq!(additional_merges(vec![&files], 3, |_| false, Some(&live(MIN_DELETED_BYTES + 1)), 1, 10), []);
        assert_eq!(additional_merges(vec![&files], 3, |_| false, None, 1, 10), []);
        let spec = additional_merges(vec![&files], 3, |_| false, Some(&live(MIN_DELETED_BYTES)), 1, 10).remove(0);
        assert_eq!((spec.sources().len(), spec.destination()), (5, Some(4)), "the result replaces the oldest run");
    }

    #[test]
    fn only_prefixes_with_time_spans_are_drained() {
        let files = PrefixFiles { bytes: 3 * MIN_DELETED_BYTES + 1, ..prefix_files(7, 0) };
        let (none, live) = (HashMap::new(), HashMap::from([(files.prefix, 0)]));
        assert!(!files.can_be_drained(Some(&live)) && !files.can_be_drained(None) && files.can_be_drained(Some(&none)));
        for (class, has_many_deleted_bytes) in [(RetentionClass::META, false), (RetentionClass::COMPACTED, true)] {
            let prefix = SegmentPrefix { class, time_span: 0 };
            let files = PrefixFiles { prefix, bytes: files.bytes, ..prefix_files(0, 0) };
            assert!(!files.can_be_drained(Some(&none)));
            assert_eq!(files.has_many_deleted_bytes(Some(&none)), has_many_deleted_bytes);
        }
    }
}
