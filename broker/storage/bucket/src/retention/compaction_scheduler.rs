//! Chooses the next compactions of a shard. There are two kinds:
//!
//! - A merge combines files into a run, and needs a slot.
//! - A *drain* drops all files of a prefix unread, once it has no live records. Nothing is drained while their sizes,
//!   `live_bytes`, are unknown (`None`).
//!
//! SlateDB calls `propose` at each poll, and has its worker carry out the merges among the returned
//! [`CompactionSpec`]s.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use slatedb::compactor::{
    Compaction, CompactionScheduler, CompactionSchedulerSupplier, CompactionSpec, CompactionStatus, CompactorStateView,
    SizeTieredCompactionSchedulerSupplier, SourceId,
};
use slatedb::config::CompactorOptions;

use super::super::keys::SegmentPrefix;
use super::super::merges::ShardMerges;
use super::super::merges::plan::{Merge, MergePlanner, PrefixFiles, Source, SourceKind, merge_kind};
use super::super::merges::polls::MergePolls;
use super::super::merges::slots::{MergeKind, ShardSlots};
use super::ShardRetention;

impl CompactionSchedulerSupplier for ShardMerges {
    fn compaction_scheduler(&self, options: &CompactorOptions) -> Box<dyn CompactionScheduler + Send + Sync> {
        let poll_signal = self.polls.coordinator();
        Box::new(RetentionScheduler {
            retention: self.retention.clone(),
            planner: Mutex::new(MergePlanner::new(self.l0_bytes)),
            slots: self.broker.slots.for_shard(poll_signal),
            polls: self.polls.clone(),
            start_timeout: options.poll_interval * 2,
            size_tiered: SizeTieredCompactionSchedulerSupplier::new().compaction_scheduler(options),
        })
    }
}

struct RetentionScheduler {
    retention: ShardRetention,
    planner: Mutex<MergePlanner>,
    slots: ShardSlots,
    polls: Arc<MergePolls>,
    /// How long the worker may take to start a scheduled merge: two polls. After that, the merge counts as failing.
    start_timeout: Duration,
    /// SlateDB's own scheduler, which checks that merges keep the order of files.
    size_tiered: Box<dyn CompactionScheduler + Send + Sync>,
}

impl CompactionScheduler for RetentionScheduler {
    fn propose(&self, state: &CompactorStateView) -> Vec<CompactionSpec> {
        let compactions: Vec<&Compaction> = match state.compactions() {
            Some(compactions) => compactions.recent_compactions().collect(),
            None => Vec::new(),
        };
        let active_compactions: Vec<_> = compactions.iter().copied().filter(|compaction| compaction.active()).collect();
        let active_specs: Vec<_> = active_compactions.iter().map(|compaction| compaction.spec()).collect();
        let live_bytes = self.retention.live_bytes(state.manifest().writer_epoch());
        let prefixes = self.files_by_prefix(state, &active_specs, live_bytes.as_ref());
        let running_kinds = self.review_running_merges(&active_compactions, &prefixes);

        // Prefixes that are about to be drained are not merged.
        let (drainable_prefixes, kept_prefixes): (Vec<_>, Vec<_>) =
            prefixes.into_iter().partition(|files| can_be_drained(files.prefix, live_bytes.as_ref()));

        let mut planner = self.planner.lock();
        let granted_merges = self.acquire_slots(planner.plan(&kept_prefixes), &running_kinds);

        // SlateDB itself resubmits the merges that the previous broker has left unfinished. Its worker has to be woken for those too.
        let has_submitted = compactions.iter().any(|compaction| compaction.status() == CompactionStatus::Submitted);
        self.polls.set_has_new_merges(has_submitted || !granted_merges.is_empty());

        let mut proposed = start_merges(&mut planner, &granted_merges, first_unused_run(state, &active_specs));
        // Drains come last, because SlateDB ignores the proposals beyond its limit.
        proposed.extend(drainable_prefixes.iter().filter_map(drain_spec));
        proposed
    }

    fn validate(&self, state: &CompactorStateView, spec: &CompactionSpec) -> Result<(), slatedb::Error> {
        if spec.is_drain() {
            return Ok(());
        }
        self.size_tiered.validate(state, spec)
    }
}

impl RetentionScheduler {
    /// Records which merges keep failing, and returns the kinds of the others. A failing one does not count as running, or it
    /// would hold a slot that other shards need.
    fn review_running_merges(&self, active_compactions: &[&Compaction], prefixes: &[PrefixFiles]) -> Vec<MergeKind> {
        let failing_merges = &self.retention.registry.failing_merges;
        let healthy_compactions = failing_merges.update(active_compactions.iter().copied(), self.start_timeout);
        healthy_compactions.iter().filter_map(|compaction| running_kind(compaction.spec(), prefixes)).collect()
    }

    /// Reports the running merges to the broker, and asks for slots for the planned `merges`. Returns those that have got one.
    fn acquire_slots(&self, mut merges: Vec<Merge>, running_kinds: &[MergeKind]) -> Vec<Merge> {
        let wanted_kinds: Vec<_> = merges.iter().map(|merge| merge.kind).collect();
        let granted_kinds = self.slots.update(running_kinds, &wanted_kinds);
        // The planner names at most one merge of each kind, so a granted kind stands for one merge.
        merges.retain(|merge| granted_kinds.contains(&merge.kind));
        merges
    }

    /// Describes the manifest's files for the planner. The sources of active compactions are marked as busy.
    fn files_by_prefix(
        &self,
        state: &CompactorStateView,
        active_specs: &[&CompactionSpec],
        live_bytes: Option<&HashMap<SegmentPrefix, u64>>,
    ) -> Vec<PrefixFiles> {
        let busy_ids: HashSet<_> = active_specs.iter().flat_map(|spec| spec.sources()).collect();
        let source = |id: SourceId, bytes| Source { id, bytes, is_busy: busy_ids.contains(&id) };

        let mut prefixes = Vec::new();
        for segment in state.manifest().segments() {
            let Some(prefix) = SegmentPrefix::parse(segment.prefix()) else { continue };
            let runs = segment.compacted().iter();
            prefixes.push(PrefixFiles {
                prefix,
                l0: segment.l0().iter().map(|file| source(SourceId::SstView(file.id), file.estimate_size())).collect(),
                runs: runs.map(|run| source(SourceId::SortedRun(run.id), run.estimate_size())).collect(),
                has_time_span_ended: self.retention.is_time_span_over(prefix),
                // The map has no entry for a prefix without live records.
                live_bytes: live_bytes.map(|live| live.get(&prefix).copied().unwrap_or(0)),
            });
        }
        prefixes
    }
}

/// The kind of slot that an active compaction occupies. Returns `None` for a drain, which needs no slot, and for an unknown prefix.
fn running_kind(spec: &CompactionSpec, prefixes: &[PrefixFiles]) -> Option<MergeKind> {
    if spec.is_drain() {
        return None;
    }

    let prefix = SegmentPrefix::parse(spec.segment())?;
    let files = prefixes.iter().find(|files| files.prefix == prefix)?;
    let sources = files.l0.iter().chain(&files.runs).filter(|source| spec.sources().contains(&source.id));
    let bytes = sources.map(|source| source.bytes).sum();
    let source_kind = if spec.has_sr_sources() { SourceKind::Runs } else { SourceKind::L0Files };
    Some(merge_kind(prefix, bytes, source_kind))
}

/// The id for the next sorted run, which has to be higher than all others in the shard.
fn first_unused_run(state: &CompactorStateView, active_specs: &[&CompactionSpec]) -> u32 {
    let stored_ids = state.manifest().segments().iter().flat_map(|segment| segment.compacted()).map(|run| run.id);
    let reserved_ids = active_specs.iter().filter_map(|spec| spec.destination());
    stored_ids.chain(reserved_ids).max().map_or(0, |highest_id| highest_id.saturating_add(1))
}

/// Tells the planner that these merges start, and describes them for SlateDB. Each is offered a run id of its own.
fn start_merges(planner: &mut MergePlanner, merges: &[Merge], first_new_run: u32) -> Vec<CompactionSpec> {
    let mut specs = Vec::new();
    for (merge, new_run) in merges.iter().zip(first_new_run..) {
        planner.start(merge);
        specs.push(merge_spec(merge, new_run));
    }
    specs
}

/// Describes a merge for SlateDB. A merge of runs replaces the oldest of them; one of L0 files creates the run `new_run`.
fn merge_spec(merge: &Merge, new_run: u32) -> CompactionSpec {
    let sources = merge.sources.iter().map(|source| source.id).collect();
    let destination = merge.replaced_run.unwrap_or(new_run);
    CompactionSpec::for_segment(merge.prefix.to_bytes(), sources, destination)
}

/// Whether no live record is stored under this prefix.
fn can_be_drained(prefix: SegmentPrefix, live_bytes: Option<&HashMap<SegmentPrefix, u64>>) -> bool {
    let Some(live_bytes) = live_bytes else { return false };
    // The prefixes of metadata and of compacted topics are not tied to a time span, and stay in use for ever.
    prefix.class.has_time_spans() && !live_bytes.contains_key(&prefix)
}

/// The drain of a prefix's present files; files that are flushed later stay. Returns `None` if it has no files, or busy ones.
fn drain_spec(files: &PrefixFiles) -> Option<CompactionSpec> {
    let sources: Vec<_> = files.l0.iter().chain(&files.runs).map(|source| source.id).collect();
    if sources.is_empty() || !files.is_idle() {
        return None;
    }
    Some(CompactionSpec::drain_segment(files.prefix.to_bytes(), sources))
}

#[cfg(test)]
mod tests {
    use super::super::tests::prefix;
    use super::*;
    use crate::keys::RetentionClass;

    #[test]
    fn only_prefixes_with_time_spans_are_drained() {
        let none = HashMap::new();
        let live = HashMap::from([(prefix(7), 0)]);
        assert!(can_be_drained(prefix(7), Some(&none)));
        assert!(!can_be_drained(prefix(7), Some(&live)) && !can_be_drained(prefix(7), None));
        for class in [RetentionClass::META, RetentionClass::COMPACTED] {
            assert!(!can_be_drained(SegmentPrefix { class, time_span: 0 }, Some(&none)));
        }
    }
}
