//! A simulated disk for tests. It can lose power, run out of space, and fail, delay or skip syncs.
//!
//! A *node* is a file or a folder. Each has two versions of its content: the *seen* one, which reads return, and the
//! *durable* one. A change applies to the seen content at once, and is *pending* until a sync applies it to the durable
//! content too. A power failure keeps a random part of the pending changes, and loses the others.
//!
//! [`FaultFs::cut_power_after`] only makes changes fail. Pending ones may be lost at a [`FaultFs::crash`], whereas
//! [`FaultFs::kill`] keeps them. A crash or a kill begins a new *generation*: the *handles* (open files and file
//! systems) of an earlier one no longer work.

mod handles;
mod state;

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::handles::BootedFs;
use self::state::{DiskState, NAME_SURVIVAL_RATES, NodeContent, ROOT, SyncScope, check_generation, not_found};
use super::fs::FileSystem;

thread_local! {
    /// The number of [`AdmittedWrites`] that this thread has.
    static ADMISSIONS: Cell<usize> = const { Cell::new(0) };
}

/// While this exists, the writes of its thread count as admitted by [`crate::space`].
pub struct AdmittedWrites(());

impl AdmittedWrites {
    pub fn begin() -> Self {
        ADMISSIONS.set(ADMISSIONS.get() + 1);
        Self(())
    }
}

impl Drop for AdmittedWrites {
    fn drop(&mut self) {
        ADMISSIONS.set(ADMISSIONS.get() - 1);
    }
}

/// Syncs that the disk skips, to prove that the crash tests would notice a missing sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SkippedSyncs {
    /// Syncs of a file's bytes.
    pub skip_data_sync: bool,
    /// Syncs of a folder's names.
    pub skip_folder_sync: bool,
}

/// A disk that keeps its durable content after [`FaultFs::crash`]. Clones share the disk. [`FaultFs::boot`] returns the
/// file system for a store.
#[derive(Clone)]
pub struct FaultFs(Arc<FaultDisk>);

struct FaultDisk {
    state: Mutex<DiskState>,
    syncs_released: Condvar,
}

impl FaultFs {
    pub fn new(total: u64) -> Self {
        let root = NodeContent::Folder { seen: BTreeMap::new(), durable: BTreeMap::new() };
        let state = DiskState {
            nodes: HashMap::from([(ROOT, root)]),
            next_node: ROOT + 1,
            pending_name_changes: Vec::new(),
            generation: 0,
            locked: false,
            total_bytes: total,
            max_used_bytes: 0,
            skipped_syncs: SkippedSyncs::default(),
            failing_syncs: 0,
            are_syncs_held: false,
            waiting_syncs: 0,
            operations_until_power_cut: None,
            are_descriptors_exhausted: false,
            is_volume_sync_reliable: true,
            unadmitted_writes: 0,
            grown_bytes: 0,
            read_bytes: 0,
        };
        Self(Arc::new(FaultDisk { state: Mutex::new(state), syncs_released: Condvar::new() }))
    }

    /// Copies the whole disk with unsynced changes, to try different crashes.
    pub fn fork(&self) -> Self {
        Self(Arc::new(FaultDisk { state: Mutex::new(self.0.state.lock().clone()), syncs_released: Condvar::new() }))
    }

    pub fn skip_syncs(&self, skipped_syncs: SkippedSyncs) {
        self.0.state.lock().skipped_syncs = skipped_syncs;
    }

    /// Changes the size of the disk. With a size below the used space, no file can grow.
    pub fn set_total(&self, total: u64) {
        self.0.state.lock().total_bytes = total;
    }

    /// Shrinks or grows the disk so that `free_bytes` are left, as another program's files would.
    pub fn leave_free(&self, free_bytes: u64) {
        let mut state = self.0.state.lock();
        state.max_used_bytes = state.used();
        state.total_bytes = state.max_used_bytes + free_bytes;
    }

    /// The number of new names and growing writes that a store has made without [`AdmittedWrites`].
    pub fn unadmitted_writes(&self) -> usize {
        self.0.state.lock().unadmitted_writes
    }

    /// All bytes by which files have grown, including those that were removed since.
    pub fn grown_bytes(&self) -> u64 {
        self.0.state.lock().grown_bytes
    }

    pub fn read_bytes(&self) -> u64 {
        self.0.state.lock().read_bytes
    }

    /// Lets a sync of the volume return success when it fails, like `syncfs` before Linux 5.8.
    pub fn hide_errors_of_volume_syncs(&self) {
        self.0.state.lock().is_volume_sync_reliable = false;
    }

    /// The next `count` syncs fail. Their bytes stay readable but never become durable, also if later syncs succeed.
    pub fn fail_syncs(&self, count: usize) {
        self.0.state.lock().failing_syncs = count;
    }

    /// Delays all syncs until [`Self::release_syncs`], or until the next crash.
    pub fn hold_syncs(&self) {
        self.0.state.lock().are_syncs_held = true;
    }

    pub fn release_syncs(&self) {
        self.0.state.lock().are_syncs_held = false;
        self.0.syncs_released.notify_all();
    }

    pub fn waiting_syncs(&self) -> usize {
        self.0.state.lock().waiting_syncs
    }

    pub fn exhaust_descriptors(&self) {
        self.0.state.lock().are_descriptors_exhausted = true;
    }

    pub fn free_descriptors(&self) {
        self.0.state.lock().are_descriptors_exhausted = false;
    }

    /// Lets the power fail after this number of changes. All later operations fail until [`FaultFs::crash`].
    pub fn cut_power_after(&self, operations: u64) {
        self.0.state.lock().operations_until_power_cut = Some(operations);
    }

    /// Simulates a power failure: all handles fail, the lock is free, and a random part of the unsynced changes is
    /// lost.
    pub fn crash(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut guard = self.0.state.lock();
        let state = &mut *guard;
        state.begin_generation();

        let survival_rate = NAME_SURVIVAL_RATES[random.random_range(0..NAME_SURVIVAL_RATES.len())];
        for change in std::mem::take(&mut state.pending_name_changes) {
            if random.random_bool(survival_rate) {
                change.apply(&mut state.nodes);
            }
        }

        // The nodes are sorted, so that the same seed gives the same result.
        let mut nodes: Vec<_> = state.nodes.keys().copied().collect();
        nodes.sort_unstable();
        for node in nodes {
            match state.nodes.get_mut(&node) {
                Some(NodeContent::File(file)) => file.crash(&mut random),
                Some(NodeContent::Folder { seen, durable }) => seen.clone_from(durable),
                None => {}
            }
        }
        state.remove_unnamed_nodes();
        self.0.syncs_released.notify_all();
    }

    /// Kills the process: all handles fail and the lock is free, but the page cache is kept.
    pub fn kill(&self) {
        let mut state = self.0.state.lock();
        state.begin_generation();
        self.0.syncs_released.notify_all();
    }

    /// Damages one byte of a file.
    pub fn flip_byte(&self, path: &Path, position: usize) -> io::Result<()> {
        let mut state = self.0.state.lock();
        let node = state.find(path)?;
        let file = state.file(node)?;
        for bytes in [&mut file.seen, &mut file.durable] {
            *bytes.get_mut(position).ok_or_else(not_found)? ^= 0x40;
        }
        Ok(())
    }

    /// Returns the file system for a store. It works until the next crash.
    pub fn boot(&self) -> Arc<dyn FileSystem> {
        Arc::new(BootedFs { disk: self.0.clone(), generation: self.0.state.lock().generation })
    }
}

impl FaultDisk {
    /// Syncs one file or all. Waits while syncs are delayed. Only changes before the call become durable.
    fn sync(&self, generation: u64, scope: SyncScope) -> io::Result<()> {
        let mut guard = self.state.lock();
        check_generation(&guard, generation)?;
        let pending_counts = guard.pending_counts(scope);

        guard.waiting_syncs += 1;
        while guard.are_syncs_held && guard.generation == generation {
            self.syncs_released.wait(&mut guard);
        }
        guard.waiting_syncs -= 1;

        // The wait may have ended because of a crash.
        check_generation(&guard, generation)?;
        guard.count_operation()?;
        guard.finish_sync(scope, pending_counts)
    }
}
