//! Chooses the files of a shard that are merged next.
//!
//! A *cleanup* is a series of merges that rewrites all files of a prefix in order to drop deleted records.
//!
//! | files | are merged |
//! | --- | --- |
//! | L0 files | 16 at a time; 8 if they are small; all when their time span is over |
//! | small runs, and runs of headers | from 8 adjacent ones on; from 2 on when their time span is over |
//! | other runs | 16 at a time, while the prefix has more than [`MANY_RUNS`] |
//! | large runs | only while the prefix has more than [`MAX_RUNS`] |
//! | all, the oldest first | while the prefix has more deleted than live bytes |
//!
//! So records are merged once or twice, unless their prefix gets more than about 20,000 full L0 files.
//!
//! A cleanup starts with the L0 files, because they may hold the tombstones of records in the runs. Then it merges the runs, from
//! the oldest to the newest. [`Cleanup`] records how far it has got. For example, with the runs 1 to 19:
//!
//! | merge | result | progress |
//! | --- | --- | --- |
//! | the L0 files | run 20 | `L0Merged` |
//! | runs 1 to 16 | run 1 | `MergedUpTo(16)` |
//! | runs 17 to 20 | run 17 | `Finished` |

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::RangeInclusive;

use slatedb::compactor::SourceId;

use super::super::keys::{RetentionClass, SegmentPrefix};
use super::slots::MergeKind;
use crate::limits::MAX_RUNS;

/// Files that are merged at once. Each needs its own read buffers.
const MAX_SOURCES: usize = 16;
/// Small files are merged from this number on.
const MIN_SMALL_SOURCES: usize = 8;
/// Up to this number of runs in a prefix, only small runs are merged. A read needs a request for each run.
const MANY_RUNS: usize = 48;
const SMALL_RUN_MEMTABLES: u64 = 2;
const LARGE_RUN_MEMTABLES: u64 = 64;
/// A merge's result should be this many times as large as its largest source. Otherwise one large run would be rewritten for
/// every few newer ones.
const MIN_RUN_GROWTH: u64 = 4;
/// A cleanup has to free two memtables' worth of bytes. These are the lower and the upper bound of that threshold.
const MIN_DELETED_BYTES: RangeInclusive<u64> = (1 << 20)..=(64 << 20);
/// Merges of at most this many bytes need little memory and time.
const SMALL_MERGE_BYTES: u64 = 4 << 20;

/// An L0 file or a sorted run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) id: SourceId,
    pub(crate) bytes: u64,
    /// Whether a merge or a removal of this source is running or scheduled.
    pub(crate) is_busy: bool,
}

impl Source {
    /// The id of the run, or `None` for an L0 file.
    fn run(&self) -> Option<u32> {
        match self.id {
            SourceId::SortedRun(run) => Some(run),
            SourceId::SstView(_) => None,
        }
    }
}

fn has_headers(prefix: SegmentPrefix) -> bool {
    prefix.class == RetentionClass::META
}

fn total_bytes(sources: &[Source]) -> u64 {
    sources.iter().map(|source| source.bytes).sum()
}

fn are_idle(sources: &[Source]) -> bool {
    sources.iter().all(|source| !source.is_busy)
}

/// The oldest of `sources`, as many as one merge can take.
fn oldest(sources: &[Source]) -> &[Source] {
    &sources[sources.len().saturating_sub(MAX_SOURCES)..]
}

/// The files of one segment prefix, the newest first.
pub(crate) struct PrefixFiles {
    pub(crate) prefix: SegmentPrefix,
    pub(crate) l0: Vec<Source>,
    pub(crate) runs: Vec<Source>,
    pub(crate) has_time_span_ended: bool,
    /// Bytes of its live batches, including those stored outside SlateDB. `None` while this is not known.
    pub(crate) live_bytes: Option<u64>,
}

impl PrefixFiles {
    pub(crate) fn is_idle(&self) -> bool {
        are_idle(&self.l0) && are_idle(&self.runs)
    }
}

/// Adjacent L0 files or adjacent runs of one prefix, the newest first.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Merge {
    pub(crate) prefix: SegmentPrefix,
    pub(crate) sources: Vec<Source>,
    /// The oldest of the merged runs, which the result replaces. `None` for L0 files, which become a new run.
    pub(crate) replaced_run: Option<u32>,
    pub(crate) kind: MergeKind,
    /// The progress that the prefix's cleanup makes with this merge. `None` if the merge is not part of a cleanup.
    cleanup: Option<Cleanup>,
}

/// The progress of a prefix's cleanup. A cleanup goes once through all files, so that the oldest run is not rewritten for each
/// group of newer ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cleanup {
    /// The merge of L0 files has started. The runs come next.
    L0Merged,
    /// The runs up to the one with this id are merged. Newer runs have higher ids.
    MergedUpTo(u32),
    /// All runs were merged. If the prefix still has too many deleted bytes, another cleanup begins.
    Finished,
}

/// What comes next in a prefix that needs a cleanup.
enum CleanupStep {
    /// A cleanup has to begin, but the runs are busy.
    Wait,
    MergeL0Files,
    MergeRuns,
}

/// Chooses the next step. `progress` is `None` until the first merge of a cleanup has started.
fn next_cleanup_step(files: &PrefixFiles, progress: Option<Cleanup>) -> CleanupStep {
    let is_under_way = matches!(progress, Some(Cleanup::L0Merged | Cleanup::MergedUpTo(_)));
    if is_under_way && !files.runs.is_empty() {
        return CleanupStep::MergeRuns;
    }

    // A new cleanup begins, with the L0 files if there are any.
    if files.l0.is_empty() {
        CleanupStep::MergeRuns
    } else if are_idle(&files.runs) {
        CleanupStep::MergeL0Files
    } else {
        CleanupStep::Wait
    }
}

impl Merge {
    fn of_l0_files(files: &PrefixFiles, sources: &[Source]) -> Self {
        let kind = merge_kind(files.prefix, total_bytes(sources), SourceKind::L0Files);
        Self { prefix: files.prefix, sources: sources.to_vec(), replaced_run: None, kind, cleanup: None }
    }

    fn of_runs(files: &PrefixFiles, sources: &[Source]) -> Self {
        let replaced_run = sources.last().and_then(Source::run);
        let kind = merge_kind(files.prefix, total_bytes(sources), SourceKind::Runs);
        Self { prefix: files.prefix, sources: sources.to_vec(), replaced_run, kind, cleanup: None }
    }

    /// Makes the merge part of a cleanup, which reaches `progress` when the merge starts.
    fn advancing_cleanup_to(self, progress: Cleanup) -> Self {
        Self { cleanup: Some(progress), ..self }
    }
}

/// The kind of files that a merge reads.
#[derive(Clone, Copy)]
pub(crate) enum SourceKind {
    L0Files,
    Runs,
}

/// The kind of slot that a merge of this many bytes needs.
pub(crate) fn merge_kind(prefix: SegmentPrefix, bytes: u64, sources: SourceKind) -> MergeKind {
    if has_headers(prefix) || bytes <= SMALL_MERGE_BYTES {
        return MergeKind::Small;
    }
    match sources {
        SourceKind::L0Files => MergeKind::L0,
        SourceKind::Runs => MergeKind::Runs,
    }
}

/// How urgent a merge is; greater is more urgent. Each variant has the prefix's number of runs or L0 files. Too many runs only
/// slow reads, but too many L0 files slow producers, so `L0` sorts above `Runs`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Runs(usize),
    L0(usize),
}

/// The merges that could start in one prefix.
struct PrefixMerges {
    l0: Option<Merge>,
    runs: Option<Merge>,
}

/// A merge that competes with those of other prefixes for a slot.
struct Candidate {
    urgency: Urgency,
    merge: Merge,
}

pub(crate) struct MergePlanner {
    memtable_bytes: u64,
    cleanups: HashMap<SegmentPrefix, Cleanup>,
}

impl MergePlanner {
    pub(crate) fn new(memtable_bytes: u64) -> Self {
        Self { memtable_bytes, cleanups: HashMap::new() }
    }

    /// The most urgent merge of each kind. They share no files.
    pub(crate) fn plan(&mut self, prefixes: &[PrefixFiles]) -> Vec<Merge> {
        self.forget_needless_cleanups(prefixes);

        let mut candidates = Vec::new();
        for files in prefixes {
            let merges = if self.has_many_deleted_bytes(files) {
                self.merges_during_cleanup(files)
            } else {
                self.regular_merges(files)
            };

            if let Some(merge) = merges.l0 {
                candidates.push(Candidate { urgency: Urgency::L0(files.l0.len()), merge });
            }
            if let Some(merge) = merges.runs {
                candidates.push(Candidate { urgency: Urgency::Runs(files.runs.len()), merge });
            }
        }

        // Put the most urgent merge of each kind first, and keep only that one.
        candidates.sort_by_key(|candidate| (candidate.merge.kind, Reverse(candidate.urgency)));
        candidates.dedup_by_key(|candidate| candidate.merge.kind);
        candidates.into_iter().map(|candidate| candidate.merge).collect()
    }

    /// Forgets the progress of each cleanup whose prefix is gone or no longer needs it.
    fn forget_needless_cleanups(&mut self, prefixes: &[PrefixFiles]) {
        let mut needed = HashMap::new();
        for files in prefixes {
            if let Some(&progress) = self.cleanups.get(&files.prefix)
                && self.has_many_deleted_bytes(files)
            {
                needed.insert(files.prefix, progress);
            }
        }
        self.cleanups = needed;
    }

    /// The merges that keep the number of a prefix's files low.
    fn regular_merges(&self, files: &PrefixFiles) -> PrefixMerges {
        PrefixMerges { l0: self.l0_merge(files), runs: self.run_merge(files) }
    }

    /// The merges of a prefix that needs a cleanup. The cleanup's next merge takes the place of a regular one.
    fn merges_during_cleanup(&self, files: &PrefixFiles) -> PrefixMerges {
        let progress = self.cleanups.get(&files.prefix).copied();
        match next_cleanup_step(files, progress) {
            CleanupStep::Wait => self.regular_merges(files),
            CleanupStep::MergeL0Files => PrefixMerges { l0: l0_cleanup_merge(files), runs: self.run_merge(files) },
            CleanupStep::MergeRuns => {
                let runs = cleanup_merge(files, progress).or_else(|| self.run_merge(files));
                PrefixMerges { l0: self.l0_merge(files), runs }
            }
        }
    }

    /// Notes that a planned merge has got a slot.
    pub(crate) fn start(&mut self, merge: &Merge) {
        if let Some(cleanup) = merge.cleanup {
            self.cleanups.insert(merge.prefix, cleanup);
        }
    }

    /// Whether a prefix has more deleted than live bytes, and enough of them for a cleanup. Keys and other overhead at most double the
    /// stored size of a batch. So a prefix without deleted records never passes this test.
    fn has_many_deleted_bytes(&self, files: &PrefixFiles) -> bool {
        if has_headers(files.prefix) {
            return false;
        }
        let Some(live_bytes) = files.live_bytes else { return false };

        let min_deleted_bytes = (2 * self.memtable_bytes).clamp(*MIN_DELETED_BYTES.start(), *MIN_DELETED_BYTES.end());
        let stored_bytes = total_bytes(&files.l0) + total_bytes(&files.runs);
        stored_bytes > live_bytes.saturating_mul(2).saturating_add(min_deleted_bytes)
    }

    /// The next regular merge of L0 files. SlateDB allows one in a prefix at a time, and it has to include the oldest file.
    fn l0_merge(&self, files: &PrefixFiles) -> Option<Merge> {
        let min_files = if files.has_time_span_ended {
            // No more files are expected, so there is nothing to wait for.
            1
        } else if self.is_small(files, total_bytes(&files.l0)) {
            MIN_SMALL_SOURCES
        } else {
            MAX_SOURCES
        };
        if files.l0.len() < min_files || !are_idle(&files.l0) {
            return None;
        }

        Some(Merge::of_l0_files(files, oldest(&files.l0)))
    }

    /// Whether a run counts as small. Runs of headers always do: headers are overwritten, so merging does not make their runs grow.
    fn is_small(&self, files: &PrefixFiles, bytes: u64) -> bool {
        has_headers(files.prefix) || bytes < SMALL_RUN_MEMTABLES * self.memtable_bytes
    }

    /// The next regular merge of runs.
    fn run_merge(&self, files: &PrefixFiles) -> Option<Merge> {
        if !are_idle(&files.runs) {
            return None;
        }
        let sources = self.small_runs(files).or_else(|| self.surplus_runs(&files.runs))?;
        Some(Merge::of_runs(files, sources))
    }

    /// Finds enough adjacent small runs for a merge.
    fn small_runs<'a>(&self, files: &'a PrefixFiles) -> Option<&'a [Source]> {
        let expects_more_runs = !files.has_time_span_ended || !files.l0.is_empty();
        let min_runs = if expects_more_runs { MIN_SMALL_SOURCES } else { 2 };
        let mut small_run_groups = files.runs.split(|run| !self.is_small(files, run.bytes));
        small_run_groups.find(|group| group.len() >= min_runs).map(oldest)
    }

    /// Chooses adjacent runs to merge if the prefix has too many runs.
    fn surplus_runs<'a>(&self, runs: &'a [Source]) -> Option<&'a [Source]> {
        if runs.len() <= MANY_RUNS {
            return None;
        }

        let is_at_limit = runs.len() > MAX_RUNS;
        let possible_merges = runs.windows(MAX_SOURCES);
        let worthwhile_merges: Vec<&[Source]> =
            possible_merges.clone().filter(|sources| self.is_worthwhile(sources, is_at_limit)).collect();
        if worthwhile_merges.is_empty() && is_at_limit {
            // The number of runs has to fall all the same. Take the cheapest merge.
            return possible_merges.min_by_key(|sources| total_bytes(sources));
        }
        oldest_cheap_merge(&worthwhile_merges)
    }

    /// Whether merging these runs is worth rewriting the largest of them.
    fn is_worthwhile(&self, sources: &[Source], is_at_limit: bool) -> bool {
        let largest_bytes = sources.iter().map(|run| run.bytes).max().unwrap_or(0);
        let grows_enough = largest_bytes <= total_bytes(sources) / MIN_RUN_GROWTH;
        let has_large_run = largest_bytes > LARGE_RUN_MEMTABLES * self.memtable_bytes;
        grows_enough && (is_at_limit || !has_large_run)
    }
}

/// The oldest of `merges` (newest first) that reads at most 50% more than the cheapest one. Preferring old runs leaves no
/// small ones behind between larger ones.
fn oldest_cheap_merge<'a>(merges: &[&'a [Source]]) -> Option<&'a [Source]> {
    let cheapest_bytes = merges.iter().copied().map(total_bytes).min()?;
    let max_bytes = cheapest_bytes + cheapest_bytes / 2;
    merges.iter().copied().rfind(|sources| total_bytes(sources) <= max_bytes)
}

/// The runs that a cleanup still has to merge. If it has left none, it starts over with all.
fn runs_left_to_clean(runs: &[Source], cleanup: Option<Cleanup>) -> &[Source] {
    let Some(Cleanup::MergedUpTo(last_merged)) = cleanup else { return runs };
    let newer_count = runs.iter().take_while(|source| source.run().is_some_and(|run| run > last_merged)).count();
    if newer_count == 0 { runs } else { &runs[..newer_count] }
}

/// The merge that starts a cleanup. It takes the oldest L0 files, even if there is only one.
fn l0_cleanup_merge(files: &PrefixFiles) -> Option<Merge> {
    if !are_idle(&files.l0) {
        return None;
    }
    Some(Merge::of_l0_files(files, oldest(&files.l0)).advancing_cleanup_to(Cleanup::L0Merged))
}

/// The merge of the oldest runs that the cleanup has not merged yet. `None` if the prefix is busy, or has no runs.
fn cleanup_merge(files: &PrefixFiles, cleanup: Option<Cleanup>) -> Option<Merge> {
    if !files.is_idle() {
        return None;
    }

    let remaining = runs_left_to_clean(&files.runs, cleanup);
    let sources = oldest(remaining);

    let newest_run = sources.first()?.run()?;
    let progress = if sources.len() == remaining.len() { Cleanup::Finished } else { Cleanup::MergedUpTo(newest_run) };
    Some(Merge::of_runs(files, sources).advancing_cleanup_to(progress))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Sizes in MiB, the newest first. Sources are numbered from the oldest on.
    fn sources(sizes: &[u64]) -> Vec<Source> {
        let source = |(id, size): (usize, &u64)| Source {
            id: SourceId::SortedRun((sizes.len() - 1 - id) as u32),
            bytes: size * MIB,
            is_busy: false,
        };
        sizes.iter().enumerate().map(source).collect()
    }

    fn files(time_span: u32, l0: &[u64], runs: &[u64]) -> PrefixFiles {
        let prefix = SegmentPrefix { class: RetentionClass::from_byte(3).expect("a class"), time_span };
        PrefixFiles { prefix, l0: sources(l0), runs: sources(runs), has_time_span_ended: false, live_bytes: None }
    }

    fn in_class(class: RetentionClass, files: PrefixFiles) -> PrefixFiles {
        PrefixFiles { prefix: SegmentPrefix { class, time_span: 0 }, ..files }
    }

    #[derive(Debug, PartialEq)]
    struct Planned {
        time_span: u32,
        sources: usize,
        replaced_run: Option<u32>,
    }

    fn start_all(planner: &mut MergePlanner, prefixes: &[PrefixFiles]) -> Vec<Planned> {
        let merges = planner.plan(prefixes);
        for merge in &merges {
            planner.start(merge);
        }
        merges
            .iter()
            .map(|merge| Planned {
                time_span: merge.prefix.time_span,
                sources: merge.sources.len(),
                replaced_run: merge.replaced_run,
            })
            .collect()
    }

    fn planned(prefixes: &[PrefixFiles]) -> Vec<Planned> {
        start_all(&mut MergePlanner::new(32 * MIB), prefixes)
    }

    #[test]
    fn files_are_merged_when_their_time_span_is_over() {
        let over = |time_span, l0: &[u64], runs: &[u64]| PrefixFiles {
            has_time_span_ended: true,
            ..files(time_span, l0, runs)
        };
        assert_eq!(
            planned(&[over(1, &[24; 3], &[]), over(3, &[24; 7], &[]), files(5, &[24; 9], &[])]),
            [Planned { time_span: 3, sources: 7, replaced_run: None }]
        );
        assert_eq!(
            planned(&[over(1, &[24], &[]), over(2, &[], &[400, 400])]),
            [Planned { time_span: 1, sources: 1, replaced_run: None }]
        );
        assert_eq!(
            planned(&[over(2, &[], &[5, 9, 400]), files(5, &[], &[5, 9])]),
            [Planned { time_span: 2, sources: 2, replaced_run: Some(1) }]
        );
    }

    #[test]
    fn oldest_l0_files_of_the_prefix_with_most_are_merged_first() {
        assert_eq!(planned(&[files(5, &[24; 15], &[]), files(6, &[1; 7], &[])]), []);
        assert_eq!(planned(&[files(6, &[1; 8], &[])]), [Planned { time_span: 6, sources: 8, replaced_run: None }]);
        let mut prefixes = [files(5, &[24; 16], &[]), files(7, &[24; 20], &[])];
        let merge = MergePlanner::new(32 * MIB).plan(&prefixes).remove(0);
        assert_eq!((merge.kind, &merge.sources[..]), (MergeKind::L0, &prefixes[1].l0[4..]));
        prefixes[1].l0[19].is_busy = true;
        assert_eq!(planned(&prefixes), [Planned { time_span: 5, sources: 16, replaced_run: None }]);
    }

    #[test]
    fn headers_l0_files_and_runs_do_not_wait_for_each_other() {
        let prefixes =
            [files(1, &[24; 16], &[400; MANY_RUNS + 1]), in_class(RetentionClass::META, files(0, &[9; 8], &[]))];
        let kinds: Vec<_> = MergePlanner::new(32 * MIB).plan(&prefixes).iter().map(|merge| merge.kind).collect();
        assert_eq!(kinds, [MergeKind::Small, MergeKind::L0, MergeKind::Runs]);
        assert_eq!(
            planned(&[in_class(RetentionClass::META, files(0, &[], &[100; 8]))]),
            [Planned { time_span: 0, sources: 8, replaced_run: Some(0) }]
        );
    }

    #[test]
    fn runs_are_merged_only_when_there_are_many() {
        let runs = |new: usize, large: usize| files(1, &[], &[vec![400; new], vec![6_400; large]].concat());
        assert_eq!(planned(&[runs(MANY_RUNS - 2, 2)]), []);
        assert_eq!(
            planned(&[runs(MANY_RUNS - 1, 2)]),
            [Planned { time_span: 1, sources: 16, replaced_run: Some(2) }],
            "the oldest of the smaller ones"
        );
        assert_eq!(planned(&[runs(15, MAX_RUNS - 15)]), []);
        assert_eq!(planned(&[runs(0, MAX_RUNS + 1)]), [Planned { time_span: 1, sources: 16, replaced_run: Some(0) }]);
        let uneven: Vec<u64> = (0..=MAX_RUNS).map(|run| if run % 8 == 0 { 100_000 } else { 100 }).collect();
        assert_eq!(planned(&[files(1, &[], &uneven[..MAX_RUNS])]), []);
        assert_eq!(planned(&[files(1, &[], &uneven)]).len(), 1, "the limit holds for any sizes");
    }

    #[test]
    fn prefix_with_many_deleted_bytes_is_merged() {
        let with_live = |live, files| PrefixFiles { live_bytes: Some(live), ..files };
        assert_eq!(planned(&[with_live(64 * MIB, files(7, &[], &[96, 96]))]), []);
        assert_eq!(planned(&[files(7, &[], &[96, 96])]), []);
        assert_eq!(
            planned(&[with_live(64 * MIB - 1, files(7, &[], &[96, 96]))]),
            [Planned { time_span: 7, sources: 2, replaced_run: Some(0) }]
        );
        let dead = |class| in_class(class, with_live(0, files(0, &[], &[96])));
        assert_eq!(
            planned(&[dead(RetentionClass::COMPACTED)]),
            [Planned { time_span: 0, sources: 1, replaced_run: Some(0) }]
        );
        assert_eq!(planned(&[dead(RetentionClass::META)]), []);
    }

    #[test]
    fn cleanup_goes_through_all_files_once() {
        let mut planner = MergePlanner::new(32 * MIB);
        let mut prefixes = [PrefixFiles { live_bytes: Some(0), ..files(7, &[1, 1], &[400; 20]) }];
        assert_eq!(start_all(&mut planner, &prefixes), [Planned { time_span: 7, sources: 2, replaced_run: None }]);
        // New L0 files do not hold up the runs.
        assert_eq!(start_all(&mut planner, &prefixes), [Planned { time_span: 7, sources: 16, replaced_run: Some(0) }]);
        prefixes[0].runs.drain(4..19);
        assert_eq!(start_all(&mut planner, &prefixes), [Planned { time_span: 7, sources: 4, replaced_run: Some(16) }]);
        assert_eq!(start_all(&mut planner, &prefixes), [Planned { time_span: 7, sources: 2, replaced_run: None }]);
    }
}
