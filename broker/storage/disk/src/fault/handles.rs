//! The file system, volume and files through which a store uses the simulated disk.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use lockgate_log::descriptors::DescriptorPurpose;
use lockgate_log::store::{ByteSource, StorageSpace};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use super::FaultDisk;
use super::state::{
    DiskState, FileChange, FileContent, Insertion, NameChange, NodeContent, NodeId, SyncScope, check_generation,
};
use crate::fs::{DataFile, FileSystem, Preallocation, ReadFile, ReadMode, Volume};

/// The disk as a running machine sees it, until the next crash.
pub(super) struct BootedFs {
    pub(super) disk: Arc<FaultDisk>,
    pub(super) generation: u64,
}

impl BootedFs {
    pub(super) fn lock(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.state.lock();
        check_generation(&state, self.generation)?;
        Ok(state)
    }

    /// Locks the disk for an operation that needs a file descriptor. Fails while these are exhausted.
    fn lock_to_open(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.lock()?;
        if state.are_descriptors_exhausted { Err(Errno::MFILE.into()) } else { Ok(state) }
    }

    fn open_node(&self, state: &mut DiskState, node: NodeId) -> io::Result<FaultFile> {
        let reported_losses = Mutex::new(state.file(node)?.losses);
        Ok(FaultFile { disk: self.disk.clone(), node, generation: self.generation, reported_losses })
    }
}

impl FileSystem for BootedFs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if let Some(parent) = path.parent()
            && !parent.as_os_str().is_empty()
        {
            self.create_dir(parent)?;
        }

        let mut state = self.lock()?;
        state.count_operation()?;
        if state.find(path).is_err() {
            let entry = state.parent_and_name(path)?;
            state.add(entry, NodeContent::Folder { seen: BTreeMap::new(), durable: BTreeMap::new() })?;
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
                let entry = state.parent_and_name(path)?;
                state.add(entry, NodeContent::File(FileContent::default()))?
            }
        };
        Ok(Arc::new(self.open_node(&mut state, node)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        let mut state = self.lock_to_open()?;
        let node = state.find_file(path)?;
        Ok(Arc::new(self.open_node(&mut state, node)?))
    }

    fn open_durable(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        let mut state = self.lock_to_open()?;
        let node = state.find_file(path)?;
        Ok(Arc::new(DurableFaultFile(self.open_node(&mut state, node)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock()?;
        state.count_operation()?;
        let node = state.find(from)?;
        let old_entry = state.parent_and_name(from)?;
        let new_entry = state.parent_and_name(to)?;

        state.note_allocation();
        state.seen(old_entry.folder)?.remove(&old_entry.name);
        state.seen(new_entry.folder)?.insert(new_entry.name.clone(), node);
        state
            .pending_name_changes
            .push(NameChange { remove: vec![old_entry], insert: Some(Insertion { entry: new_entry, node }) });
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock()?;
        state.count_operation()?;

        // Removing a missing file is an error.
        state.find(path)?;
        let entry = state.parent_and_name(path)?;
        state.seen(entry.folder)?.remove(&entry.name);
        state.pending_name_changes.push(NameChange { remove: vec![entry], insert: None });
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
        state.sync_names(SyncScope::Node(node));
        Ok(())
    }

    fn allows_open(&self, _purpose: DescriptorPurpose) -> bool {
        !self.disk.state.lock().are_descriptors_exhausted
    }

    fn preallocation(&self) -> Preallocation {
        // The blocks are small, so that the small segments of tests have several.
        Preallocation { block_bytes: 512, is_enabled: true }
    }

    fn lock_volume(&self, _data: &Path) -> io::Result<Arc<dyn Volume>> {
        let mut state = self.lock()?;
        if state.locked {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        state.locked = true;
        Ok(Arc::new(FaultVolume { disk: self.disk.clone(), generation: self.generation }))
    }
}

struct FaultVolume {
    disk: Arc<FaultDisk>,
    generation: u64,
}

impl Volume for FaultVolume {
    fn sync(&self) -> io::Result<()> {
        self.disk.sync(self.generation, SyncScope::Volume)?;
        self.disk.state.lock().sync_names(SyncScope::Volume);
        Ok(())
    }

    fn is_sync_reliable(&self) -> bool {
        self.disk.state.lock().is_volume_sync_reliable
    }

    fn space(&self) -> io::Result<StorageSpace> {
        let state = self.disk.state.lock();
        Ok(StorageSpace { free: state.total_bytes.saturating_sub(state.used()), total: state.total_bytes })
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
    /// The value of [`FileContent::losses`] at the opening or the last sync.
    reported_losses: Mutex<usize>,
}

impl FaultFile {
    /// Runs `work` with the locked disk and this file's node. Fails after a crash.
    fn with<T>(&self, work: impl FnOnce(&mut DiskState, NodeId) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.state.lock();
        check_generation(&state, self.generation)?;
        work(&mut state, self.node)
    }
}

impl ReadFile for FaultFile {
    fn size(&self) -> io::Result<u64> {
        self.with(|state, node| Ok(state.file(node)?.seen.len() as u64))
    }

    fn read_at(&self, position: u64, buffer: &mut [u8], _mode: ReadMode) -> io::Result<usize> {
        self.with(|state, node| {
            let bytes = state.file(node)?.seen.get(position as usize..).unwrap_or(&[]);
            let len = buffer.len().min(bytes.len());
            buffer[..len].copy_from_slice(&bytes[..len]);
            state.read_bytes += len as u64;
            Ok(len)
        })
    }
}

impl DataFile for FaultFile {
    fn write_at(&self, position: u64, parts: [&[u8]; 2]) -> io::Result<()> {
        self.with(|state, node| {
            state.count_operation()?;
            let mut bytes = parts.concat();
            let file_len = state.file(node)?.seen.len() as u64;
            let growth_bytes = (position + bytes.len() as u64).saturating_sub(file_len);

            // A full disk still writes the bytes that fit.
            let excess_bytes = state.claim_space(growth_bytes).min(bytes.len() as u64);
            bytes.truncate(bytes.len() - excess_bytes as usize);
            state.file(node)?.change(FileChange::Write { position, data: bytes });
            if excess_bytes > 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            Ok(())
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
        self.disk.sync(self.generation, SyncScope::Node(self.node))?;

        let losses = self.with(|state, node| Ok(state.file(node)?.losses))?;
        if std::mem::replace(&mut *self.reported_losses.lock(), losses) < losses {
            return Err(io::Error::other("an earlier write to the disk has failed"));
        }
        Ok(())
    }

    fn drop_cache(&self, _position: u64) -> io::Result<()> {
        self.with(|state, node| {
            state.file(node)?.drop_cache();
            Ok(())
        })
    }

    fn byte_source(&self, position: u64, len: usize) -> io::Result<ByteSource> {
        let mut bytes = vec![0; len];
        match self.read_at(position, &mut bytes, ReadMode::Blocking)? {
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

    fn read_at(&self, position: u64, buffer: &mut [u8], mode: ReadMode) -> io::Result<usize> {
        self.0.read_at(position, buffer, mode)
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
