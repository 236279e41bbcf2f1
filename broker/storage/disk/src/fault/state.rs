//! The content of the simulated disk, and what changes, syncs and crashes do to it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::{Component, Path};

use rand::RngExt;
use rand::rngs::StdRng;

use super::{ADMISSIONS, SkippedSyncs};

pub(super) type NodeId = u64;
pub(super) const ROOT: NodeId = 0;

/// The probabilities that a pending change of a file survives a crash. A crash picks one of them for each file.
const WRITE_SURVIVAL_RATES: [f64; 4] = [0.0, 0.3, 0.7, 1.0];
/// The probabilities that a pending change of a name survives a crash. A crash picks one of them for the whole disk.
pub(super) const NAME_SURVIVAL_RATES: [f64; 4] = [0.0, 0.5, 0.5, 1.0];
/// The probability that a write which does not survive as a whole leaves its first bytes.
const TORN_WRITE_RATE: f64 = 0.3;

#[derive(Clone)]
pub(super) struct DiskState {
    pub(super) nodes: HashMap<NodeId, NodeContent>,
    pub(super) next_node: NodeId,
    pub(super) pending_name_changes: Vec<NameChange>,
    /// The number of crashes and kills so far. Handles of earlier generations fail.
    pub(super) generation: u64,
    pub(super) locked: bool,
    pub(super) total_bytes: u64,
    /// Upper limit of the used space. The exact value is only determined when it matters.
    pub(super) max_used_bytes: u64,
    pub(super) skipped_syncs: SkippedSyncs,
    pub(super) failing_syncs: usize,
    pub(super) are_syncs_held: bool,
    pub(super) waiting_syncs: usize,
    pub(super) operations_until_power_cut: Option<u64>,
    pub(super) are_descriptors_exhausted: bool,
    /// Whether a sync of the volume reports its errors, which it does not on older kernels.
    pub(super) is_volume_sync_reliable: bool,
    /// The number of new names and growing writes on the locked volume that were not admitted.
    pub(super) unadmitted_writes: usize,
    pub(super) grown_bytes: u64,
    pub(super) read_bytes: u64,
}

#[derive(Clone)]
pub(super) enum NodeContent {
    File(FileContent),
    Folder { seen: BTreeMap<String, NodeId>, durable: BTreeMap<String, NodeId> },
}

#[derive(Clone, Default)]
pub(super) struct FileContent {
    /// The content in the page cache.
    pub(super) seen: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pending: Vec<FileChange>,
    /// How often a sync of the volume has lost changes of this file. Each open handle reports that at its next sync.
    pub(super) losses: usize,
}

#[derive(Clone)]
pub(super) enum FileChange {
    Write { position: u64, data: Vec<u8> },
    Len(u64),
}

/// Removals and insertions that happen atomically.
#[derive(Clone)]
pub(super) struct NameChange {
    pub(super) remove: Vec<FolderEntry>,
    pub(super) insert: Option<Insertion>,
}

#[derive(Clone)]
pub(super) struct FolderEntry {
    pub(super) folder: NodeId,
    pub(super) name: String,
}

/// Gives `node` the name in `entry`.
#[derive(Clone)]
pub(super) struct Insertion {
    pub(super) entry: FolderEntry,
    pub(super) node: NodeId,
}

#[derive(Clone, Copy)]
pub(super) enum SyncScope {
    Volume,
    Node(NodeId),
}

impl FileChange {
    pub(super) fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            FileChange::Write { position, data } => {
                let end = *position as usize + data.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[*position as usize..end].copy_from_slice(data);
            }
            FileChange::Len(len) => bytes.resize(*len as usize, 0),
        }
    }

    /// A random part of a write, as a power failure may leave it.
    fn torn(&self, random: &mut StdRng) -> FileChange {
        match self {
            FileChange::Write { position, data } => {
                FileChange::Write { position: *position, data: data[..random.random_range(0..=data.len())].to_vec() }
            }
            other => other.clone(),
        }
    }
}

impl FileContent {
    pub(super) fn change(&mut self, change: FileChange) {
        change.apply(&mut self.seen);
        self.pending.push(change);
    }

    /// Makes the first `count` changes durable.
    pub(super) fn sync(&mut self, count: usize) {
        for change in self.pending.drain(..count.min(self.pending.len())) {
            change.apply(&mut self.durable);
        }
    }

    pub(super) fn drop_cache(&mut self) {
        self.seen.clone_from(&self.durable);
        for change in &self.pending {
            change.apply(&mut self.seen);
        }
    }

    pub(super) fn crash(&mut self, random: &mut StdRng) {
        let survival_rate = WRITE_SURVIVAL_RATES[random.random_range(0..WRITE_SURVIVAL_RATES.len())];
        for change in std::mem::take(&mut self.pending) {
            if random.random_bool(survival_rate) {
                change.apply(&mut self.durable);
            } else if random.random_bool(TORN_WRITE_RATE) {
                change.torn(random).apply(&mut self.durable);
            }
        }
        self.seen.clone_from(&self.durable);
    }
}

impl NameChange {
    fn touches(&self, folder: NodeId) -> bool {
        self.remove.iter().any(|entry| entry.folder == folder)
            || self.insert.as_ref().is_some_and(|insertion| insertion.entry.folder == folder)
    }

    /// Applies the change to the durable content of its folders.
    pub(super) fn apply(self, nodes: &mut HashMap<NodeId, NodeContent>) {
        for FolderEntry { folder, name } in self.remove {
            if let Some(NodeContent::Folder { durable, .. }) = nodes.get_mut(&folder) {
                durable.remove(&name);
            }
        }

        if let Some(Insertion { entry, node }) = self.insert
            && let Some(NodeContent::Folder { durable, .. }) = nodes.get_mut(&entry.folder)
        {
            durable.insert(entry.name, node);
        }
    }
}

pub(super) fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl DiskState {
    pub(super) fn count_operation(&mut self) -> io::Result<()> {
        match &mut self.operations_until_power_cut {
            Some(0) => Err(io::Error::other("the power is off")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Notes a change that takes space on a real disk.
    pub(super) fn note_allocation(&mut self) {
        if self.locked && ADMISSIONS.get() == 0 {
            self.unadmitted_writes += 1;
        }
    }

    pub(super) fn seen(&mut self, folder: NodeId) -> io::Result<&mut BTreeMap<String, NodeId>> {
        match self.nodes.get_mut(&folder) {
            Some(NodeContent::Folder { seen, .. }) => Ok(seen),
            _ => Err(not_found()),
        }
    }

    pub(super) fn file(&mut self, node: NodeId) -> io::Result<&mut FileContent> {
        match self.nodes.get_mut(&node) {
            Some(NodeContent::File(file)) => Ok(file),
            _ => Err(not_found()),
        }
    }

    pub(super) fn find(&mut self, path: &Path) -> io::Result<NodeId> {
        let mut node = ROOT;
        for part in path.components() {
            if let Component::Normal(name) = part {
                let name = name.to_string_lossy();
                node = *self.seen(node)?.get(&*name).ok_or_else(not_found)?;
            }
        }
        Ok(node)
    }

    /// Like [`Self::find`], but fails for a folder.
    pub(super) fn find_file(&mut self, path: &Path) -> io::Result<NodeId> {
        let node = self.find(path)?;
        self.file(node).map(|_| node)
    }

    pub(super) fn parent_and_name(&mut self, path: &Path) -> io::Result<FolderEntry> {
        let name = path.file_name().ok_or_else(not_found)?.to_string_lossy().into_owned();
        let parent = path.parent().ok_or_else(not_found)?;
        Ok(FolderEntry { folder: self.find(parent)?, name })
    }

    pub(super) fn add(&mut self, entry: FolderEntry, content: NodeContent) -> io::Result<NodeId> {
        self.note_allocation();
        let node = self.next_node;
        self.next_node += 1;
        self.nodes.insert(node, content);
        self.seen(entry.folder)?.insert(entry.name.clone(), node);
        self.pending_name_changes.push(NameChange { remove: vec![], insert: Some(Insertion { entry, node }) });
        Ok(node)
    }

    /// The total size of the files that are in a folder. Removed files do not count.
    pub(super) fn used(&self) -> u64 {
        let mut used_bytes = 0;
        for content in self.nodes.values() {
            let NodeContent::Folder { seen, .. } = content else { continue };
            for child in seen.values() {
                if let Some(NodeContent::File(file)) = self.nodes.get(child) {
                    used_bytes += file.seen.len() as u64;
                }
            }
        }
        used_bytes
    }

    /// Counts `growth_bytes` as used space, and returns how many of them do not fit on the disk.
    pub(super) fn claim_space(&mut self, growth_bytes: u64) -> u64 {
        if growth_bytes > 0 {
            self.note_allocation();
            self.grown_bytes += growth_bytes;
        }

        // The estimate ignores freed space, so count exactly before refusing any bytes.
        if self.max_used_bytes + growth_bytes > self.total_bytes {
            self.max_used_bytes = self.used();
        }

        let free_bytes = self.total_bytes.saturating_sub(self.max_used_bytes);
        self.max_used_bytes += growth_bytes;
        growth_bytes.saturating_sub(free_bytes)
    }

    /// The number of pending changes of each file in `scope`.
    pub(super) fn pending_counts(&self, scope: SyncScope) -> Vec<(NodeId, usize)> {
        let nodes = match scope {
            SyncScope::Volume => self.nodes.keys().copied().collect(),
            SyncScope::Node(node) => vec![node],
        };

        let mut counts = Vec::new();
        for node in nodes {
            if let Some(NodeContent::File(file)) = self.nodes.get(&node) {
                counts.push((node, file.pending.len()));
            }
        }
        counts
    }

    /// Invalidates all handles, frees the lock, and ends delayed syncs, failing syncs and a power cut.
    pub(super) fn begin_generation(&mut self) {
        self.generation += 1;
        self.locked = false;
        self.are_syncs_held = false;
        self.operations_until_power_cut = None;
        self.failing_syncs = 0;
    }

    /// Makes the pending changes of names in `scope` durable.
    pub(super) fn sync_names(&mut self, scope: SyncScope) {
        if self.skipped_syncs.skip_folder_sync {
            return;
        }

        let changes = std::mem::take(&mut self.pending_name_changes);
        for change in changes {
            let is_in_scope = match scope {
                SyncScope::Volume => true,
                SyncScope::Node(folder) => change.touches(folder),
            };
            if is_in_scope { change.apply(&mut self.nodes) } else { self.pending_name_changes.push(change) }
        }
    }

    /// Ends a sync that began when the files had these numbers of pending changes.
    pub(super) fn finish_sync(&mut self, scope: SyncScope, pending_counts: Vec<(NodeId, usize)>) -> io::Result<()> {
        if self.failing_syncs > 0 {
            self.failing_syncs -= 1;
            // The changes stay in the seen content, but no later sync makes them durable.
            for (node, _) in pending_counts {
                let Ok(file) = self.file(node) else { continue };
                if matches!(scope, SyncScope::Volume) && !file.pending.is_empty() {
                    file.losses += 1;
                }
                file.pending.clear();
            }

            if matches!(scope, SyncScope::Volume) && !self.is_volume_sync_reliable {
                return Ok(());
            }
            return Err(io::Error::other("the disk failed to sync"));
        }

        if !self.skipped_syncs.skip_data_sync {
            for (node, change_count) in pending_counts {
                let Ok(file) = self.file(node) else { continue };
                file.sync(change_count);
            }
        }
        Ok(())
    }

    pub(super) fn remove_unnamed_nodes(&mut self) {
        let mut reachable_nodes = HashSet::from([ROOT]);
        let mut unvisited_nodes = vec![ROOT];
        while let Some(node) = unvisited_nodes.pop() {
            if let Some(NodeContent::Folder { seen, .. }) = self.nodes.get(&node) {
                unvisited_nodes.extend(seen.values());
                reachable_nodes.extend(seen.values());
            }
        }
        self.nodes.retain(|node, _| reachable_nodes.contains(node));
    }
}

/// Fails if there was a crash since a handle of this `generation` was opened.
pub(super) fn check_generation(state: &DiskState, generation: u64) -> io::Result<()> {
    if state.generation != generation {
        return Err(io::Error::other("the power was cut"));
    }
    Ok(())
}
