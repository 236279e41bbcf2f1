//! A simulated disk for tests. It keeps unsynced bytes and names separately, and loses a random part of them in a power
//! failure. It can also be full, fail or delay syncs, and skip them, to test the tests.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::{Component, Path};
use std::sync::Arc;

use bytes::Bytes;
use lockgate_log::descriptors::DescriptorPurpose;
use lockgate_log::store::{ByteSource, StorageSpace};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::io::Errno;

use super::fs::{DataFile, FileSystem, ReadFile, Volume};

type NodeId = u64;
const ROOT: NodeId = 0;

/// Syncs that the disk skips, to test the tests.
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

/// The disk as a running machine sees it, until the next crash.
struct BootedFs {
    disk: Arc<FaultDisk>,
    generation: u64,
}

struct FaultDisk {
    state: Mutex<DiskState>,
    released: Condvar,
}

#[derive(Clone)]
struct DiskState {
    nodes: HashMap<NodeId, NodeContent>,
    next_node: NodeId,
    /// Changes of names that are not durable yet, in order.
    names: Vec<NameChange>,
    /// The number of crashes so far. Handles of earlier generations fail.
    generation: u64,
    locked: bool,
    total: u64,
    /// Upper limit of the used space. The exact value is only determined when it matters.
    used_at_most: u64,
    skipped_syncs: SkippedSyncs,
    /// Number of syncs that will fail.
    failing_syncs: usize,
    held: bool,
    waiting_syncs: usize,
    /// Number of operations until the power fails.
    operations_left: Option<u64>,
    /// The process cannot open more files.
    exhausted: bool,
}

#[derive(Clone)]
enum NodeContent {
    File(FileContent),
    Folder { seen: BTreeMap<String, NodeId>, durable: BTreeMap<String, NodeId> },
}

#[derive(Clone, Default)]
struct FileContent {
    /// The content in the page cache.
    seen: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<FileChange>,
}

#[derive(Clone)]
enum FileChange {
    Write(u64, Vec<u8>),
    Len(u64),
}

/// Removals and insertions that happen atomically.
#[derive(Clone)]
struct NameChange {
    remove: Vec<(NodeId, String)>,
    insert: Option<(NodeId, String, NodeId)>,
}

impl FileChange {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            FileChange::Write(position, data) => {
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
            FileChange::Write(position, data) => {
                FileChange::Write(*position, data[..random.random_range(0..=data.len())].to_vec())
            }
            other => other.clone(),
        }
    }
}

impl FileContent {
    fn change(&mut self, change: FileChange) {
        change.apply(&mut self.seen);
        self.pending.push(change);
    }

    /// Makes the first `count` changes durable.
    fn sync(&mut self, count: usize) {
        for change in self.pending.drain(..count.min(self.pending.len())) {
            change.apply(&mut self.durable);
        }
    }

    fn drop_cache(&mut self) {
        self.seen.clone_from(&self.durable);
        for change in &self.pending {
            change.apply(&mut self.seen);
        }
    }

    fn crash(&mut self, random: &mut StdRng) {
        // Some crashes lose all changes, some none, and most a part of them.
        let kept = [0.0, 0.3, 0.7, 1.0][random.random_range(0..4)];
        for change in std::mem::take(&mut self.pending) {
            if random.random_bool(kept) {
                change.apply(&mut self.durable);
            } else if random.random_bool(0.3) {
                change.torn(random).apply(&mut self.durable);
            }
        }
        self.seen.clone_from(&self.durable);
    }
}

impl NameChange {
    fn touches(&self, folder: NodeId) -> bool {
        self.remove.iter().any(|(of, _)| *of == folder) || self.insert.as_ref().is_some_and(|(of, ..)| *of == folder)
    }

    fn apply(self, nodes: &mut HashMap<NodeId, NodeContent>) {
        for (folder, name) in self.remove {
            if let Some(NodeContent::Folder { durable, .. }) = nodes.get_mut(&folder) {
                durable.remove(&name);
            }
        }
        if let Some((folder, name, node)) = self.insert
            && let Some(NodeContent::Folder { durable, .. }) = nodes.get_mut(&folder)
        {
            durable.insert(name, node);
        }
    }
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl DiskState {
    /// Counts an operation. Fails after a power failure.
    fn count_operation(&mut self) -> io::Result<()> {
        match &mut self.operations_left {
            Some(0) => Err(io::Error::other("the power is off")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn seen(&mut self, folder: NodeId) -> io::Result<&mut BTreeMap<String, NodeId>> {
        match self.nodes.get_mut(&folder) {
            Some(NodeContent::Folder { seen, .. }) => Ok(seen),
            _ => Err(not_found()),
        }
    }

    fn file(&mut self, node: NodeId) -> io::Result<&mut FileContent> {
        match self.nodes.get_mut(&node) {
            Some(NodeContent::File(file)) => Ok(file),
            _ => Err(not_found()),
        }
    }

    fn find(&mut self, path: &Path) -> io::Result<NodeId> {
        let mut node = ROOT;
        for part in path.components() {
            if let Component::Normal(name) = part {
                let name = name.to_string_lossy();
                node = *self.seen(node)?.get(&*name).ok_or_else(not_found)?;
            }
        }
        Ok(node)
    }

    /// The folder of a path, and its last name.
    fn parent_and_name(&mut self, path: &Path) -> io::Result<(NodeId, String)> {
        let name = path.file_name().ok_or_else(not_found)?.to_string_lossy().into_owned();
        Ok((self.find(path.parent().ok_or_else(not_found)?)?, name))
    }

    fn add(&mut self, folder: NodeId, name: String, content: NodeContent) -> io::Result<NodeId> {
        let node = self.next_node;
        self.next_node += 1;
        self.nodes.insert(node, content);
        self.seen(folder)?.insert(name.clone(), node);
        self.names.push(NameChange { remove: vec![], insert: Some((folder, name, node)) });
        Ok(node)
    }

    fn used(&self) -> u64 {
        let named = self.nodes.values().flat_map(|content| match content {
            NodeContent::Folder { seen, .. } => seen.values().copied().collect(),
            NodeContent::File(_) => vec![],
        });
        let size = |node: NodeId| match self.nodes.get(&node) {
            Some(NodeContent::File(file)) => file.seen.len() as u64,
            _ => 0,
        };
        named.map(size).sum()
    }

    fn sync_names(&mut self, folder: Option<NodeId>) {
        if self.skipped_syncs.skip_folder_sync {
            return;
        }
        let changes = std::mem::take(&mut self.names);
        for change in changes {
            if folder.is_none_or(|folder| change.touches(folder)) {
                change.apply(&mut self.nodes)
            } else {
                self.names.push(change)
            }
        }
    }

    /// Whether this sync has to fail.
    fn fails(&mut self) -> bool {
        let fails = self.failing_syncs > 0;
        self.failing_syncs = self.failing_syncs.saturating_sub(1);
        fails
    }

    /// Removes files and folders without a name.
    fn sweep(&mut self) {
        let mut reached = HashSet::from([ROOT]);
        let mut next = vec![ROOT];
        while let Some(node) = next.pop() {
            if let Some(NodeContent::Folder { seen, .. }) = self.nodes.get(&node) {
                next.extend(seen.values());
                reached.extend(seen.values());
            }
        }
        self.nodes.retain(|node, _| reached.contains(node));
    }
}

impl FaultFs {
    /// An empty disk of `total` bytes.
    pub fn new(total: u64) -> Self {
        let root = NodeContent::Folder { seen: BTreeMap::new(), durable: BTreeMap::new() };
        let state = DiskState {
            nodes: HashMap::from([(ROOT, root)]),
            next_node: ROOT + 1,
            names: Vec::new(),
            generation: 0,
            locked: false,
            total,
            used_at_most: 0,
            skipped_syncs: SkippedSyncs::default(),
            failing_syncs: 0,
            held: false,
            waiting_syncs: 0,
            operations_left: None,
            exhausted: false,
        };
        Self(Arc::new(FaultDisk { state: Mutex::new(state), released: Condvar::new() }))
    }

    /// Copies the whole disk with unsynced changes, to try different crashes.
    pub fn fork(&self) -> Self {
        Self(Arc::new(FaultDisk { state: Mutex::new(self.0.state.lock().clone()), released: Condvar::new() }))
    }

    pub fn skip_syncs(&self, skipped_syncs: SkippedSyncs) {
        self.0.state.lock().skipped_syncs = skipped_syncs;
    }

    /// Changes the size of the disk. Writes fail if less space than the used one is left.
    pub fn set_total(&self, total: u64) {
        self.0.state.lock().total = total;
    }

    /// The next `count` syncs fail. Their bytes stay readable but never become durable, also if later syncs succeed.
    pub fn fail_syncs(&self, count: usize) {
        self.0.state.lock().failing_syncs = count;
    }

    /// Delays all syncs until this is called with `false`, or until the next crash.
    pub fn hold_syncs(&self, held: bool) {
        self.0.state.lock().held = held;
        self.0.released.notify_all();
    }

    /// Number of delayed syncs.
    pub fn waiting_syncs(&self) -> usize {
        self.0.state.lock().waiting_syncs
    }

    /// Sets whether the process has too many open files to open another one.
    pub fn exhaust_descriptors(&self, exhausted: bool) {
        self.0.state.lock().exhausted = exhausted;
    }

    /// Lets the power fail after this number of changes. All later operations fail until [`FaultFs::crash`].
    pub fn cut_power_after(&self, operations: u64) {
        self.0.state.lock().operations_left = Some(operations);
    }

    /// Simulates a power failure: all handles fail, the lock is free, and a random part of the unsynced changes is
    /// lost.
    pub fn crash(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut guard = self.0.state.lock();
        let state = &mut *guard;
        state.generation += 1;
        state.locked = false;
        state.held = false;
        state.operations_left = None;
        state.failing_syncs = 0;
        let kept = [0.0, 0.5, 0.5, 1.0][random.random_range(0..4)];
        for change in std::mem::take(&mut state.names) {
            if random.random_bool(kept) {
                change.apply(&mut state.nodes);
            }
        }
        let mut nodes: Vec<_> = state.nodes.keys().copied().collect();
        nodes.sort_unstable();
        for node in nodes {
            match state.nodes.get_mut(&node) {
                Some(NodeContent::File(file)) => file.crash(&mut random),
                Some(NodeContent::Folder { seen, durable }) => seen.clone_from(durable),
                None => {}
            }
        }
        state.sweep();
        self.0.released.notify_all();
    }

    /// Kills the process: all handles fail and the lock is free, but the page cache is kept.
    pub fn kill(&self) {
        let mut state = self.0.state.lock();
        state.generation += 1;
        state.locked = false;
        state.held = false;
        state.operations_left = None;
        state.failing_syncs = 0;
        self.0.released.notify_all();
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

impl BootedFs {
    fn lock(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.state.lock();
        check(&state, self.generation)?;
        Ok(state)
    }

    /// Locks the disk for an operation that needs a file descriptor. Fails while these are exhausted.
    fn lock_to_open(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.lock()?;
        if state.exhausted { Err(Errno::MFILE.into()) } else { Ok(state) }
    }

    fn open_node(&self, node: NodeId) -> Arc<dyn DataFile> {
        Arc::new(FaultFile { disk: self.disk.clone(), node, generation: self.generation })
    }
}

impl FileSystem for BootedFs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if path.parent().is_some_and(|parent| !parent.as_os_str().is_empty()) {
            self.create_dir(path.parent().unwrap_or(path))?;
        }
        let mut state = self.lock()?;
        state.count_operation()?;
        if state.find(path).is_err() {
            let (folder, name) = state.parent_and_name(path)?;
            state.add(folder, name, NodeContent::Folder { seen: BTreeMap::new(), durable: BTreeMap::new() })?;
        }
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut state = self.lock_to_open()?;
        let node = state.find(path)?;
        Ok(state.seen(node)?.keys().cloned().collect())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        let mut state = self.lock_to_open()?;
        state.count_operation()?;
        let node = match state.find(path) {
            Ok(node) => {
                state.file(node)?.change(FileChange::Len(0));
                node
            }
            Err(_) => {
                let (folder, name) = state.parent_and_name(path)?;
                state.add(folder, name, NodeContent::File(FileContent::default()))?
            }
        };
        Ok(self.open_node(node))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        let mut state = self.lock_to_open()?;
        let node = state.find(path)?;
        state.file(node)?;
        Ok(self.open_node(node))
    }

    fn open_durable(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        let mut state = self.lock_to_open()?;
        let node = state.find(path)?;
        state.file(node)?;
        let disk = self.disk.clone();
        let generation = self.generation;
        Ok(Arc::new(DurableFaultFile(FaultFile { disk, node, generation })))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock()?;
        state.count_operation()?;
        let node = state.find(from)?;
        let from = state.parent_and_name(from)?;
        let to = state.parent_and_name(to)?;
        state.seen(from.0)?.remove(&from.1);
        state.seen(to.0)?.insert(to.1.clone(), node);
        state.names.push(NameChange { remove: vec![from], insert: Some((to.0, to.1, node)) });
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock()?;
        state.count_operation()?;
        state.find(path)?;
        let (folder, name) = state.parent_and_name(path)?;
        state.seen(folder)?.remove(&name);
        state.names.push(NameChange { remove: vec![(folder, name)], insert: None });
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let node = self.lock()?.find(path)?;
        if !self.lock()?.seen(node)?.is_empty() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock_to_open()?;
        state.count_operation()?;
        let node = state.find(path)?;
        state.sync_names(Some(node));
        Ok(())
    }

    fn allows_open(&self, _purpose: DescriptorPurpose) -> bool {
        !self.disk.state.lock().exhausted
    }

    fn lock_volume(&self, _data: &Path) -> io::Result<Arc<dyn Volume>> {
        let mut state = self.lock()?;
        if std::mem::replace(&mut state.locked, true) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Arc::new(FaultVolume { disk: self.disk.clone(), generation: self.generation }))
    }
}

impl FaultDisk {
    /// Syncs one file or all. Waits while syncs are delayed. Only changes before the call become durable.
    fn sync(&self, generation: u64, only: Option<NodeId>) -> io::Result<()> {
        let mut guard = self.state.lock();
        check(&guard, generation)?;
        let all = || guard.nodes.keys().copied().collect();
        let chosen = only.map_or_else(all, |node| vec![node]);
        let pending = |node: NodeId| match guard.nodes.get(&node) {
            Some(NodeContent::File(file)) => Some((node, file.pending.len())),
            _ => None,
        };
        let begun: Vec<_> = chosen.into_iter().filter_map(pending).collect();
        guard.waiting_syncs += 1;
        while guard.held && guard.generation == generation {
            self.released.wait(&mut guard);
        }
        guard.waiting_syncs -= 1;
        check(&guard, generation)?;
        guard.count_operation()?;
        let fails = guard.fails();
        let skips = guard.skipped_syncs.skip_data_sync;
        for (node, count) in begun {
            match guard.file(node) {
                Ok(file) if fails => file.pending.clear(),
                Ok(file) if !skips => file.sync(count),
                _ => {}
            }
        }
        if fails {
            return Err(io::Error::other("the disk failed to sync"));
        }
        Ok(())
    }
}

fn check(state: &DiskState, generation: u64) -> io::Result<()> {
    if state.generation != generation {
        return Err(io::Error::other("the power was cut"));
    }
    Ok(())
}

struct FaultVolume {
    disk: Arc<FaultDisk>,
    generation: u64,
}

impl Volume for FaultVolume {
    fn sync(&self) -> io::Result<()> {
        self.disk.sync(self.generation, None)?;
        self.disk.state.lock().sync_names(None);
        Ok(())
    }

    fn space(&self) -> io::Result<StorageSpace> {
        let state = self.disk.state.lock();
        Ok(StorageSpace { free: state.total.saturating_sub(state.used()), total: state.total })
    }

    fn unlock(&self) {
        let mut state = self.disk.state.lock();
        if state.generation == self.generation {
            state.locked = false;
        }
    }
}

impl Drop for FaultVolume {
    fn drop(&mut self) {
        self.unlock();
    }
}

struct FaultFile {
    disk: Arc<FaultDisk>,
    node: NodeId,
    generation: u64,
}

impl FaultFile {
    fn with<T>(&self, work: impl FnOnce(&mut DiskState, NodeId) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.state.lock();
        check(&state, self.generation)?;
        work(&mut state, self.node)
    }
}

impl ReadFile for FaultFile {
    fn size(&self) -> io::Result<u64> {
        self.with(|state, node| Ok(state.file(node)?.seen.len() as u64))
    }

    fn read_at(&self, position: u64, buffer: &mut [u8], _cached: bool) -> io::Result<usize> {
        self.with(|state, node| {
            let bytes = state.file(node)?.seen.get(position as usize..).unwrap_or(&[]);
            let len = buffer.len().min(bytes.len());
            buffer[..len].copy_from_slice(&bytes[..len]);
            Ok(len)
        })
    }
}

impl DataFile for FaultFile {
    fn write_at(&self, position: u64, parts: [&[u8]; 2]) -> io::Result<()> {
        self.with(|state, node| {
            state.count_operation()?;
            let mut bytes = parts.concat();
            let grows = (position + bytes.len() as u64).saturating_sub(state.file(node)?.seen.len() as u64);
            if state.used_at_most + grows > state.total {
                state.used_at_most = state.used();
            }
            state.used_at_most += grows;
            let free = (state.total + grows).saturating_sub(state.used_at_most);
            let short = grows.saturating_sub(free).min(bytes.len() as u64);
            bytes.truncate(bytes.len() - short as usize);
            state.file(node)?.change(FileChange::Write(position, bytes));
            match short {
                0 => Ok(()),
                _ => Err(io::ErrorKind::StorageFull.into()),
            }
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with(|state, node| {
            state.count_operation()?;
            state.file(node)?.change(FileChange::Len(len));
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.sync(self.generation, Some(self.node))
    }

    fn drop_cache(&self, _position: u64) -> io::Result<()> {
        self.with(|state, node| {
            state.file(node)?.drop_cache();
            Ok(())
        })
    }

    fn byte_source(&self, position: u64, len: usize) -> io::Result<ByteSource> {
        let mut bytes = vec![0; len];
        match self.read_at(position, &mut bytes, false)? {
            read if read == len => Ok(ByteSource::Memory(Bytes::from(bytes))),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

/// A file whose writes are synced before they return. A power failure during a write keeps any part of it.
struct DurableFaultFile(FaultFile);

impl ReadFile for DurableFaultFile {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, position: u64, buffer: &mut [u8], cached: bool) -> io::Result<usize> {
        self.0.read_at(position, buffer, cached)
    }
}

impl DataFile for DurableFaultFile {
    fn write_at(&self, position: u64, parts: [&[u8]; 2]) -> io::Result<()> {
        assert!(
            position.is_multiple_of(4096) && parts.iter().all(|part| part.len().is_multiple_of(4096)),
            "not whole blocks"
        );
        self.0.write_at(position, parts)?;
        self.0.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn drop_cache(&self, position: u64) -> io::Result<()> {
        self.0.drop_cache(position)
    }

    fn byte_source(&self, position: u64, len: usize) -> io::Result<ByteSource> {
        self.0.byte_source(position, len)
    }
}
