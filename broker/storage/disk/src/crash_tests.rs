//! Power failures at random moments on the simulated disk. Afterwards, all acknowledged changes must be there.

use std::sync::Arc;

use bytes::Bytes;
use lockgate_common::clock::ManualClock;
use lockgate_log::store::conformance::gaps::{GAP_WIDTHS, gap};
use lockgate_log::store::conformance::{append, batch, bytes_of, new_id, options};
use lockgate_log::store::{FlushTiming, Offset, PartitionId, PartitionStore, ReadRange, StateEntry, Store, StoreError};
use lockgate_seed::longer;
use rand::RngExt;
use rand::rngs::StdRng;

use super::batch::HEADER_LEN;
use super::fault::{FaultFs, SkippedSyncs};
use super::wal::WalSettings;
use super::{Durability, LocalSettings, LocalStore};

const SEGMENT_BYTES: u64 = 1500;
const FIRST_SEED_WITH_GAPS: u64 = 200;

/// Kinds of changes. Each begins at this percentage of a random number.
const APPEND: u32 = 0;
const WAIT: u32 = 66;
const CHECKPOINT: u32 = 76;
const TRIM: u32 = 84;
const ROLL: u32 = 88;
const REPLACE: u32 = 92;

/// The acknowledged and attempted changes of one partition.
#[derive(Clone)]
struct PartitionModel {
    id: PartitionId,
    segment_bytes: u64,
    handle: Option<Arc<dyn PartitionStore>>,
    batches: Vec<(Offset, Offset, Bytes)>,
    /// The batches after a replacement that may have failed.
    replaced: Option<Vec<(Offset, Offset, Bytes)>>,
    end: Offset,
    acknowledged: Offset,
    log_start: (Offset, Offset),
    /// (acknowledged, attempted) checkpoint, as (number, end).
    checkpoint: [(i64, Offset); 2],
    epoch: i32,
    /// Some appends are gaps of a mirror.
    has_gaps: bool,
}

struct Machine {
    disk: FaultFs,
    durability: Durability,
    random: StdRng,
    store: Option<Arc<LocalStore>>,
    models: Vec<PartitionModel>,
}

fn text(error: impl std::fmt::Debug) -> String {
    format!("{error:?}")
}

fn start(disk: &FaultFs, durability: Durability) -> Result<Arc<LocalStore>, StoreError> {
    let settings = LocalSettings { path: "/data".into(), durability, reserve_bytes: 0 };
    // The segments are small, so that they are used again all the time.
    let wal = WalSettings { segment_bytes: 20 << 10, flushes_before_creation: 0 };
    LocalStore::open_with_wal(settings, Some(wal), disk.boot(), Arc::new(ManualClock::at(0)))
}

impl PartitionModel {
    async fn new(store: &LocalStore, segment_bytes: u64) -> Result<Self, String> {
        let id = new_id();
        store.create(id, options(segment_bytes)).await.map_err(text)?;
        Ok(Self {
            id,
            segment_bytes,
            handle: None,
            batches: vec![],
            replaced: None,
            end: 0,
            acknowledged: 0,
            log_start: (0, 0),
            checkpoint: [(0, 0); 2],
            epoch: 0,
            has_gaps: false,
        })
    }

    /// Opens the partition and compares it with the acknowledged changes. Afterwards, the model describes what was
    /// found.
    async fn check(&mut self, store: &LocalStore) -> Result<(), String> {
        let mut opened = store.open(self.id, options(self.segment_bytes)).await;
        if let Err(StoreError::Unknown(_)) = opened {
            // The failing sync may have been one of the opening's own.
            opened = store.open(self.id, options(self.segment_bytes)).await;
        }
        let (handle, loaded) = opened.map_err(text)?;
        let wrong =
            |what: &str| Err(format!("{what}: {loaded:?}, acknowledged {}, end {}", self.acknowledged, self.end));
        if loaded.leader_epoch <= self.epoch {
            return wrong("the epoch was used before");
        }
        if loaded.end < self.acknowledged || loaded.end > self.end {
            return wrong("the end is wrong");
        }
        if loaded.log_start < self.log_start.0 || loaded.log_start > self.log_start.1 {
            return wrong("the log start is wrong");
        }
        let number = loaded.state.first().map_or(0, |entry| i64::from(entry.value[0]) << 8 | i64::from(entry.value[1]));
        if !self.checkpoint.contains(&(number, loaded.state_end)) {
            return wrong("the state is neither the old nor the new one");
        }
        let found = read(&*handle, loaded.log_start, loaded.end).await?;
        let kept = |batches: &[(Offset, Offset, Bytes)]| -> Vec<_> {
            let inside = |(_, last, _): &&(Offset, Offset, Bytes)| *last >= loaded.log_start && *last < loaded.end;
            batches.iter().filter(inside).cloned().collect()
        };
        let variants = [Some(kept(&self.batches)), self.replaced.as_deref().map(kept)];
        let bytes = |batches: &[(Offset, Offset, Bytes)]| -> Vec<u8> {
            batches.iter().flat_map(|(_, _, bytes)| bytes.to_vec()).collect()
        };
        let Some(batches) = variants.into_iter().flatten().find(|batches| bytes(batches) == found) else {
            return wrong("the bytes are wrong");
        };
        for segment in handle.segments() {
            let mut with_records = batches.iter().filter(|(.., bytes)| bytes.len() > HEADER_LEN);
            let inside = with_records.rfind(|(base_offset, ..)| segment.offsets.contains(base_offset));
            if inside.is_some_and(|(base_offset, ..)| *base_offset != segment.max_timestamp) {
                return wrong("a segment does not know its largest timestamp");
            }

            let is_whole = segment.offsets.start >= loaded.log_start;
            let of_segment = batches.iter().filter(|(base_offset, ..)| segment.offsets.contains(base_offset));
            if is_whole && of_segment.map(|(.., bytes)| bytes.len() as u64).sum::<u64>() != segment.bytes {
                return wrong("a segment has more than its batches");
            }
        }
        self.batches = batches;
        self.replaced = None;
        self.end = loaded.end;
        self.acknowledged = loaded.end;
        self.epoch = loaded.leader_epoch;
        self.log_start = (loaded.log_start, loaded.log_start);
        self.checkpoint = [(number, loaded.state_end); 2];
        self.handle = Some(handle);
        Ok(())
    }

    /// Makes one random change. After an error of the disk, the caller opens the partition again.
    async fn change(&mut self, random: &mut StdRng) -> Result<(), StoreError> {
        let kind = random.random_range(0..100);
        self.change_of_kind(kind, random).await
    }

    async fn change_of_kind(&mut self, kind: u32, random: &mut StdRng) -> Result<(), StoreError> {
        let Some(handle) = self.handle.clone() else { return Ok(()) };
        match kind {
            APPEND..WAIT => {
                let count = random.random_range(1..4);
                let padding = random.random_range(0..300);
                let is_gap = self.has_gaps && random.random_bool(0.25);
                let width = if is_gap { GAP_WIDTHS[padding % GAP_WIDTHS.len()] } else { i64::from(count) };
                let bytes =
                    if is_gap { gap(self.end..self.end + width) } else { batch(self.end, count, self.end, padding) };
                let flush = if random.random_bool(0.5) { FlushTiming::Now } else { FlushTiming::Soon };
                // The batch is added to the model before the append, because a failed append may still have stored it.
                let last = self.end + width - 1;
                let base_offset = self.end;
                self.batches.push((base_offset, last, bytes.clone()));
                self.end = last + 1;
                if let Err(error) = append(&*handle, &bytes, flush) {
                    if matches!(error, StoreError::Rejected(_) | StoreError::Full(_)) {
                        self.batches.pop();
                        self.end = base_offset;
                    }
                    return Err(error);
                }
            }
            WAIT..CHECKPOINT => {
                handle.flush();
                let end = self.end;
                let mut durable = handle.durable_end();
                let reached = durable.wait_for(|durable| durable.end >= end || durable.failed.is_some()).await;
                if let Some(reason) = reached.ok().and_then(|durable| durable.failed.clone()) {
                    return Err(StoreError::Unknown(reason));
                }
            }
            CHECKPOINT..TRIM => {
                if random.random_bool(0.3) {
                    handle.roll()?;
                }
                let end = random.random_range(self.checkpoint[0].1.max(self.log_start.0)..=self.end);
                let number = self.checkpoint[1].0 + 1;
                self.checkpoint[1] = (number, end);
                let value = Bytes::copy_from_slice(&(number as u16).to_be_bytes());
                handle.checkpoint(end, vec![StateEntry { key: Bytes::from_static(b"n"), value }]).await?;
                self.checkpoint[0] = (number, end);
            }
            TRIM..ROLL => {
                let to = random.random_range(self.log_start.1..=self.end);
                self.log_start.1 = to;
                handle.trim(to).await?;
                self.log_start.0 = to;
            }
            ROLL..REPLACE => handle.roll()?,
            _ => self.replace(&*handle, random).await?,
        }
        Ok(())
    }

    async fn replace(&mut self, handle: &dyn PartitionStore, random: &mut StdRng) -> Result<(), StoreError> {
        let closed: Vec<_> = handle.segments().into_iter().filter(|segment| segment.closed).collect();
        if closed.is_empty() {
            return Ok(());
        }
        let last = random.random_range(0..closed.len());
        let first = if random.random_bool(0.7) { 0 } else { random.random_range(0..=last) };
        let range = closed[first].offsets.start..closed[last].offsets.end;
        let mut dropped = |base_offset: &Offset| range.contains(base_offset) && random.random_bool(0.4);
        let after: Vec<_> = self.batches.iter().filter(|(base_offset, ..)| !dropped(base_offset)).cloned().collect();
        let inside = after.iter().filter(|(base_offset, ..)| range.contains(base_offset));
        let new: Vec<_> = inside.map(|(_, _, bytes)| Ok(bytes.clone())).collect();
        self.replaced = Some(after);
        handle.replace(range, Box::new(new.into_iter())).await?;
        self.batches = self.replaced.take().unwrap_or_default();
        Ok(())
    }
}

async fn read(handle: &dyn PartitionStore, from: Offset, until: Offset) -> Result<Vec<u8>, String> {
    let mut from = from;
    let mut all = Vec::new();
    loop {
        let slice = handle
            .read(ReadRange { from, until, max_bytes: 1000, at_least_one: true })
            .await
            .map_err(|e| e.to_string())?;
        if slice.is_empty() {
            return Ok(all);
        }
        all.extend_from_slice(&bytes_of(&slice));
        from = slice.next_offset;
    }
}

impl Machine {
    fn new(seed: u64, durability: Durability) -> Self {
        let disk = FaultFs::new(1 << 30);
        Self { disk, durability, random: lockgate_seed::rng(seed), store: None, models: vec![] }
    }

    /// Starts the store again and compares all partitions.
    async fn restart(&mut self) -> Result<(), String> {
        let store = start(&self.disk, self.durability).map_err(text)?;
        for model in &mut self.models {
            model.check(&store).await?;
        }
        self.store = Some(store);
        Ok(())
    }

    /// Makes random changes until the power fails or all are done. Then the machine or the process crashes.
    async fn run_until_crash(&mut self, operations: usize) -> Result<(), String> {
        let store = self.store.clone().ok_or("not started")?;
        let cut_at = self.random.random_bool(0.7).then(|| self.random.random_range(0..operations));
        if cut_at.is_none() && self.random.random_bool(0.5) {
            self.disk.fail_syncs(1);
        }
        for operation in 0..operations {
            let at = self.random.random_range(0..self.models.len());
            let model = &mut self.models[at];
            if cut_at == Some(operation) {
                // The power fails during one of the next operations.
                self.disk.cut_power_after(self.random.random_range(0..20));
            }
            let failed = model.change(&mut self.random).await.is_err();
            if failed && cut_at.is_some_and(|at| at <= operation) {
                break;
            }
            if failed || (cut_at.is_none() && self.random.random_bool(0.03)) {
                note_durable(model);
                model.check(&store).await.map_err(|error| format!("reopened: {error}"))?;
            }
        }
        // All published ends are acknowledged.
        for model in &mut self.models {
            note_durable(model);
        }
        if self.random.random_bool(0.3) {
            self.disk.kill()
        } else {
            self.disk.crash(self.random.random())
        }
        self.store = None;
        Ok(())
    }
}

fn note_durable(model: &mut PartitionModel) {
    if let Some(handle) = &model.handle {
        model.acknowledged = model.acknowledged.max(handle.durable_end().borrow().end);
    }
}

/// Runs a machine with several crashes. Returns an error if an acknowledged change was lost.
async fn run_machine(
    seed: u64,
    durability: Durability,
    skipped_syncs: SkippedSyncs,
    partitions: usize,
) -> Result<(), String> {
    let mut machine = Machine::new(seed, durability);
    machine.disk.skip_syncs(skipped_syncs);
    machine.restart().await?;
    for _ in 0..partitions {
        let store = machine.store.clone().ok_or("not started")?;
        let mut model = PartitionModel::new(&store, SEGMENT_BYTES).await?;
        model.has_gaps = seed >= FIRST_SEED_WITH_GAPS;
        model.check(&store).await?;
        machine.models.push(model);
    }
    for _ in 0..3 {
        machine.run_until_crash(40 * partitions.min(4)).await?;
        machine.restart().await?;
    }

    assert_eq!(machine.disk.unadmitted_writes(), 0, "every write that takes space has to pass `VolumeSpace`");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_crashes_lose_no_acknowledged_change() {
    for seed in (0..longer(50)).chain(FIRST_SEED_WITH_GAPS..FIRST_SEED_WITH_GAPS + longer(15)) {
        // Some runs have so many partitions that flushes sync the whole volume.
        let partitions = if seed % 20 == 0 { 24 } else { 1 + seed as usize % 3 };
        if let Err(error) = run_machine(seed, Durability::Fsync, SkippedSyncs::default(), partitions).await {
            panic!("seed {seed}: {error}");
        }
    }
}

/// Repeats one kind of change, with a power failure after a different operation each time.
async fn cut_power_after_each_operation(kind: u32) {
    // A replacement writes several segments before it is committed.
    let (operations, seeds) = if kind == REPLACE { (64, 2) } else { (20, 1) };
    for operation in 0..operations {
        for seed in 0..seeds {
            let mut machine = Machine::new(seed, Durability::Fsync);
            machine.restart().await.expect("started");
            let store = machine.store.clone().expect("started");
            let mut model = PartitionModel::new(&store, SEGMENT_BYTES).await.expect("created");
            model.check(&store).await.expect("opened");
            for _ in 0..18 {
                model.change_of_kind(APPEND, &mut machine.random).await.expect("appended");
            }
            model.change_of_kind(WAIT, &mut machine.random).await.expect("flushed");
            if kind == ROLL {
                // The name of the new segment is only in the page cache.
                model.change_of_kind(ROLL, &mut machine.random).await.expect("rolled");
                model.check(&store).await.expect("opened again");
                model.change_of_kind(APPEND, &mut machine.random).await.expect("appended");
                model.change_of_kind(WAIT, &mut machine.random).await.expect("flushed");
            }
            if kind == REPLACE || kind == TRIM {
                // Writes the index files first, so that the power fails during the change itself.
                model.change_of_kind(CHECKPOINT, &mut machine.random).await.expect("checkpointed");
            }
            if kind == CHECKPOINT {
                let handle = model.handle.clone().expect("opened");
                handle.roll().expect("rolled");
            }
            machine.disk.cut_power_after(operation);
            // The change may succeed or fail. The model accepts both.
            _ = model.change_of_kind(kind, &mut machine.random).await;
            note_durable(&mut model);
            for crash in 0..6 {
                let mut after = Machine::new(seed, Durability::Fsync);
                after.disk = machine.disk.fork();
                after.disk.crash(operation * 1000 + seed * 100 + crash);
                after.models.push(model.clone());
                if let Err(error) = after.restart().await {
                    panic!("seed {seed}, cut after {operation}, crash {crash}: {error}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_failure_during_a_replacement_leaves_old_or_new_segments() {
    cut_power_after_each_operation(REPLACE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_failure_during_a_trim_leaves_a_complete_log() {
    cut_power_after_each_operation(TRIM).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_failure_during_a_checkpoint_leaves_old_or_new_state() {
    cut_power_after_each_operation(CHECKPOINT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_failure_after_a_new_segment_and_an_opening_loses_nothing() {
    cut_power_after_each_operation(ROLL).await;
}

/// Segments are long here, so that almost all appends go through the write-ahead log. Each state of the disk is tried
/// with several outcomes of the power failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_ahead_log_keeps_acknowledged_records_at_random_cut_points() {
    const CRASHES: u64 = 20;
    for seed in 0..longer(2_500) / CRASHES {
        let mut machine = Machine::new(seed, Durability::Fsync);
        machine.restart().await.expect("started");
        let store = machine.store.clone().expect("started");
        for _ in 0..1 + seed % 4 {
            let mut model = PartitionModel::new(&store, 1 << 20).await.expect("created");
            model.has_gaps = seed % 5 == 0;
            model.check(&store).await.expect("opened");
            machine.models.push(model);
        }
        machine.disk.cut_power_after(machine.random.random_range(0..300));
        for _ in 0..200 {
            let at = machine.random.random_range(0..machine.models.len());
            let kind = [APPEND, APPEND, WAIT, CHECKPOINT][machine.random.random_range(0..4)];
            let kind = if kind == CHECKPOINT && machine.random.random_bool(0.9) { WAIT } else { kind };
            if machine.models[at].change_of_kind(kind, &mut machine.random).await.is_err() {
                break;
            }
        }
        for model in &mut machine.models {
            note_durable(model);
        }
        for crash in 0..CRASHES {
            let mut after = Machine::new(seed, Durability::Fsync);
            after.disk = machine.disk.fork();
            after.disk.crash(seed * CRASHES + crash);
            after.models.clone_from(&machine.models);
            if let Err(error) = after.restart().await {
                panic!("seed {seed}, crash {crash}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn bytes_of_a_failed_sync_are_written_again_after_a_kill() {
    for seed in 0..20 {
        let mut machine = Machine::new(seed, Durability::Fsync);
        machine.restart().await.expect("started");
        let store = machine.store.clone().expect("started");
        let mut model = PartitionModel::new(&store, SEGMENT_BYTES).await.expect("created");
        model.check(&store).await.expect("opened");
        machine.disk.fail_syncs(1);
        model.change_of_kind(APPEND, &mut machine.random).await.expect("appended");
        model.change_of_kind(WAIT, &mut machine.random).await.expect_err("the sync fails");
        machine.models.push(model);
        drop(store);
        machine.disk.kill();
        machine.store = None;
        machine.restart().await.expect("started after the kill");
        machine.disk.crash(seed);
        machine.store = None;
        machine.restart().await.expect("records that the second start returned are kept");
    }
}

/// Whether one of several random runs detects the data loss of a store that skips syncs.
async fn is_detected(durability: Durability, skipped_syncs: SkippedSyncs) -> bool {
    for seed in 1..40 {
        if run_machine(seed, durability, skipped_syncs, 2).await.is_err() {
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tests_detect_skipped_syncs_of_files() {
    assert!(is_detected(Durability::Fsync, SkippedSyncs { skip_data_sync: true, ..SkippedSyncs::default() }).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tests_detect_skipped_syncs_of_folders() {
    assert!(is_detected(Durability::Fsync, SkippedSyncs { skip_folder_sync: true, ..SkippedSyncs::default() }).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tests_detect_acknowledgements_before_the_flush() {
    // In page-cache mode, the durable end advances before the flush, so the runs have to detect a loss.
    assert!(is_detected(Durability::PageCache, SkippedSyncs::default()).await);
}

#[tokio::test]
async fn interrupted_first_start_can_be_repeated() {
    let disk = FaultFs::new(1 << 30);
    for round in 0..30 {
        disk.cut_power_after(round);
        let started = start(&disk, Durability::Fsync);
        disk.crash(round);
        drop(started);
    }
    let store = start(&disk, Durability::Fsync).expect("the first start is repeated");
    assert_eq!(store.list().await.expect("listed"), []);
}
