//! Simulates days of merges in a shard. Of each file, only the size is modelled.

use lockgate_log::store::PartitionOptions;
use lockgate_log::store::conformance::options;
use slatedb::compactor::SourceId;

use super::super::keys::{RetentionClass, SegmentPrefix};
use super::plan::{Merge, MergePlanner, PrefixFiles, Source};
use super::slots::MergeSlots;
use crate::limits::MAX_RUNS;

const MIB: u64 = 1 << 20;
const DAY_MS: i64 = 86_400_000;
const UNLIMITED_RETENTION_MS: i64 = -1;
/// Bytes of the batches in a memtable of 32 MiB. With 10 MiB/s it is full after `L0_FILE_MS`.
const L0_FILE_BYTES: u64 = 24 * MIB;
const L0_FILE_MS: i64 = 2_400;
/// A merge takes this long to start and to be committed, and writes 80 MiB/s.
const MERGE_LATENCY_MS: i64 = 2_000;
const MERGE_BYTES_PER_MS: u64 = 80 * MIB / 1_000;

#[derive(Debug, Default)]
struct Outcome {
    merges_per_record: f64,
    most_l0_files: usize,
    most_runs: usize,
}

impl Outcome {
    /// With batches of 1 KiB, the write-ahead log has 1.3 bytes for each of theirs, and other files 1.04.
    fn write_amplification(&self) -> f64 {
        1.3 + 1.04 * (1.0 + self.merges_per_record)
    }
}

/// Replaces the sources of a merge, which are marked as busy, by one run. Returns the bytes written.
fn finish(files: &mut PrefixFiles, merge: &Merge, new_run: u32) -> u64 {
    let bytes = merge.sources.iter().map(|source| source.bytes).sum();
    let run = Source { id: SourceId::SortedRun(merge.replaced_run.unwrap_or(new_run)), bytes, is_busy: false };
    let mut position = 0;
    if merge.replaced_run.is_some() {
        position = files.runs.iter().position(|run| run.is_busy).unwrap_or(0);
        files.runs.retain(|run| !run.is_busy);
    } else {
        files.l0.retain(|file| !file.is_busy);
    }
    files.runs.insert(position, run);
    bytes
}

struct Scenario {
    retention_ms: i64,
    days: i64,
    l0_files_per_plan: i64,
}

/// Simulates a shard that gets 10 MiB/s.
fn simulate(Scenario { retention_ms, days, l0_files_per_plan }: Scenario) -> Outcome {
    let class = class(retention_ms);
    let mut planner = MergePlanner::new(32 * MIB);
    let slots = MergeSlots::new(2).for_shard(Default::default());
    let mut prefixes = Vec::<PrefixFiles>::new();
    let mut running = Vec::<(i64, Merge)>::new();
    let mut outcome = Outcome::default();
    let mut flushed = 0;
    let mut merged = 0;
    let mut ids = 0..;

    for now_ms in (0..days * DAY_MS).step_by((l0_files_per_plan * L0_FILE_MS) as usize) {
        let prefix = SegmentPrefix { class, time_span: class.time_span(now_ms) };
        if prefixes.first().is_none_or(|files| files.prefix != prefix) {
            for files in &mut prefixes {
                files.has_time_span_ended = true;
            }
            prefixes.insert(
                0,
                PrefixFiles { prefix, l0: vec![], runs: vec![], has_time_span_ended: false, live_bytes: None },
            );
        }
        for id in ids.by_ref().take(l0_files_per_plan as usize) {
            prefixes[0].l0.insert(0, Source { id: SourceId::SortedRun(id), bytes: L0_FILE_BYTES, is_busy: false });
            flushed += L0_FILE_BYTES;
        }
        outcome.most_l0_files = outcome.most_l0_files.max(prefixes[0].l0.len());
        outcome.most_runs = outcome.most_runs.max(prefixes[0].runs.len());

        for (_, merge) in running.extract_if(.., |(end_ms, _)| *end_ms <= now_ms) {
            let files = prefixes.iter_mut().find(|files| files.prefix == merge.prefix).expect("its prefix");
            merged += finish(files, &merge, ids.next().expect("an id"));
        }

        let merges = planner.plan(&prefixes);
        let running_kinds: Vec<_> = running.iter().map(|(_, merge)| merge.kind).collect();
        let granted = slots.update(&running_kinds, &merges.iter().map(|merge| merge.kind).collect::<Vec<_>>());
        // Nothing changes in an ended time span without merges, and leaving it out makes the model fast.
        if merges.is_empty() {
            prefixes.retain(|files| !files.has_time_span_ended || !files.is_idle());
        }

        for merge in merges.into_iter().filter(|merge| granted.contains(&merge.kind)) {
            let files = prefixes.iter_mut().find(|files| files.prefix == merge.prefix).expect("its prefix");
            for source in files.l0.iter_mut().chain(&mut files.runs) {
                source.is_busy |= merge.sources.contains(source);
            }
            let bytes: u64 = merge.sources.iter().map(|source| source.bytes).sum();
            running.push((now_ms + MERGE_LATENCY_MS + (bytes / MERGE_BYTES_PER_MS) as i64, merge));
        }
    }

    outcome.merges_per_record = merged as f64 / flushed as f64;
    println!("{class:?}, {days} days: {outcome:?}, {:.2} bytes written for each", outcome.write_amplification());
    outcome
}

fn class(retention_ms: i64) -> RetentionClass {
    RetentionClass::of(&PartitionOptions { retention_ms, ..options(1) }).with_short_time_spans()
}

#[test]
fn default_retention_is_written_about_four_times_and_never_throttled() {
    let day = simulate(Scenario { retention_ms: 7 * DAY_MS, days: 1, l0_files_per_plan: 1 });
    // The rest up to 4.5 is for metadata, which the model leaves out.
    assert!((3.4..4.2).contains(&day.write_amplification()), "{day:?}");
    assert!(day.most_l0_files <= 20 && day.most_runs <= 56, "{day:?}");
    let week = simulate(Scenario { retention_ms: 7 * DAY_MS, days: 7, l0_files_per_plan: 16 });
    assert!((3.4..4.2).contains(&week.write_amplification()) && week.most_runs <= 56, "{week:?}");
}

#[test]
fn week_in_one_prefix_has_a_bounded_number_of_runs() {
    let week = simulate(Scenario { retention_ms: UNLIMITED_RETENTION_MS, days: 7, l0_files_per_plan: 16 });
    // A week has 252,000 L0 files, and a merge takes 16. Two rounds of merges would leave about 1,000 runs, and three
    // about 60. So staying near `MAX_RUNS` takes two to three merges. The upper bound adds a margin.
    assert!((2.0..3.5).contains(&week.merges_per_record), "{week:?}");
    // New runs arrive while large ones are merged, which takes up to an hour.
    assert!((MAX_RUNS..2 * MAX_RUNS).contains(&week.most_runs), "{week:?}");
}
