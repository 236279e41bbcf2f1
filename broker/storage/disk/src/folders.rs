//! Folders of the store and its partitions: creating, preparing, opening, moving and deleting them.

use std::io;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;

use lockgate_log::descriptors::retry_while_exhausted;
use lockgate_log::store::{LoadedLog, OpenPartition, PartitionId, PartitionOptions, StoreError};

use super::checkpoint::{STATE_FILE, read_state};
use super::fs::{FileSystem, Volume};
use super::partition::{LocalPartition, write_error};
use super::recovery::{FileTrust, first_append_ms, recover};
use super::segment::{LOG_EXTENSION, base_of, file_path};
use super::state::{PartitionState, overwrite_checksummed, read_checksummed, write_checksummed};
use super::wal::{release_segments, replay};
use super::{
    CLEAN_SHUTDOWN_FILE, LEADER_EPOCH_FILE, NEW_EXTENSION, PARTITIONS_FOLDER, PartitionEntry, StoreContext,
    is_temporary_folder, rejected, unknown,
};

/// Leader epochs are at least the seconds since 2026-01-01, so that a restored folder repeats none (s since 1970).
const EPOCH_ORIGIN_S: i64 = 1_767_225_600;
/// A later clock is ignored, so that a wrong one does not use up the epochs.
const MAX_CLOCK_EPOCH: i64 = 1 << 30;

/// The latest leader epoch of all partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredEpoch {
    pub(super) number: i32,
    /// Whether partition files may lack what the write-ahead log has, so that it is needed after a crash.
    pub(super) needs_wal: bool,
}

impl StoredEpoch {
    /// Writes the file durably. With `needs_wal` it is one byte longer, so releases that do not know the write-ahead log
    /// refuse the data folder instead of losing records.
    fn write(self, fs: &dyn FileSystem, data: &Path) -> io::Result<()> {
        write_checksummed(fs, &data.join(LEADER_EPOCH_FILE), &self.encode())?;
        fs.sync_dir(data)
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = self.number.to_be_bytes().to_vec();
        if self.needs_wal {
            bytes.push(1);
        }
        bytes
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        let needs_wal = match rest {
            [] => false,
            [1] => true,
            _ => return None,
        };
        Some(Self { number: i32::from_be_bytes(*number), needs_wal })
    }
}

/// The leader epoch of a start. `stored` is 0 at the first one.
fn next_epoch(stored: i32, now_ms: i64) -> Option<i32> {
    let seconds = now_ms / 1_000 - EPOCH_ORIGIN_S;
    let by_clock = if stored > 0 && (0..=MAX_CLOCK_EPOCH).contains(&seconds) { seconds as i32 } else { 0 };
    Some(stored.checked_add(1)?.max(by_clock))
}

/// What a start has found in the data folder.
pub(super) struct PreparedFolder {
    /// Whether the last stop was clean.
    pub(super) started_clean: bool,
    /// The leader epoch of this start.
    pub(super) leader_epoch: StoredEpoch,
}

/// Prepares the data folder after a clean or unclean stop.
pub(super) fn prepare_data_folder(
    fs: &dyn FileSystem,
    volume: &dyn Volume,
    data: &Path,
    now_ms: i64,
) -> Result<PreparedFolder, StoreError> {
    let failed = |error: io::Error| unknown(format_args!("the data folder {}: {error}", data.display()));
    let names = fs.read_dir(data).map_err(failed)?;
    let has = |name: &str| names.iter().any(|there| there == name);
    let clean = has(CLEAN_SHUTDOWN_FILE);
    // The epoch file is created before the folder of partitions. Without that folder, this is the first start.
    let is_first_start = !has(PARTITIONS_FOLDER);

    let file = data.join(LEADER_EPOCH_FILE);
    let advice = "restore it, or write a file with a higher number, before starting again";
    let epoch = match read_checksummed(fs, &file) {
        Ok(Some(bytes)) => StoredEpoch::parse(&bytes),
        Ok(None) if is_first_start => Some(StoredEpoch { number: 0, needs_wal: false }),
        Ok(None) => None,
        Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
        Err(error) => return Err(failed(error)),
    };
    let damaged = || StoreError::Corrupt(format!("{} is missing or damaged; {advice}", file.display()).into());
    let stored = epoch.ok_or_else(damaged)?;
    let number = next_epoch(stored.number, now_ms).ok_or_else(damaged)?;

    if clean {
        fs.remove_file(&data.join(CLEAN_SHUTDOWN_FILE)).map_err(failed)?;
    } else {
        replay(fs, data, None)?;
        // A killed process leaves bytes and names in the page cache. They become durable here, before recovery depends
        // on them.
        volume.sync().map_err(failed)?;
    }

    let leader_epoch = replace_epoch(fs, data, stored, number).map_err(failed)?;
    release_segments(fs, data).map_err(failed)?;
    if is_first_start {
        create_partitions_folder(fs, data).map_err(failed)?;
    }
    remove_temporary_folders(fs, data).map_err(failed)?;
    Ok(PreparedFolder { started_clean: clean, leader_epoch })
}

/// Stores the leader epoch `number`. If the volume has no room for a new file, the old one is overwritten in place.
fn replace_epoch(fs: &dyn FileSystem, data: &Path, stored: StoredEpoch, number: i32) -> io::Result<StoredEpoch> {
    let epoch = StoredEpoch { number, needs_wal: false };
    let Err(error) = epoch.write(fs, data) else { return Ok(epoch) };

    // The volume is still full if the ballast is used up, or if what it frees is reserved for root.
    let file = data.join(LEADER_EPOCH_FILE);
    let may_overwrite = error.kind() == io::ErrorKind::StorageFull
        && read_checksummed(fs, &file).is_ok_and(|bytes| bytes == Some(stored.encode()));
    if !may_overwrite {
        return Err(error);
    }

    // Keeping `needs_wal` keeps the length of the file.
    let epoch = StoredEpoch { number, needs_wal: stored.needs_wal };
    overwrite_checksummed(fs, &file, &epoch.encode())?;
    fs.sync_dir(data)?;
    Ok(epoch)
}

fn create_partitions_folder(fs: &dyn FileSystem, data: &Path) -> io::Result<()> {
    fs.create_dir(&data.join(PARTITIONS_FOLDER))?;
    fs.sync_dir(data)?;
    if let Some(parent) = data.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        fs.sync_dir(parent)?;
    }
    Ok(())
}

fn remove_temporary_folders(fs: &dyn FileSystem, data: &Path) -> io::Result<()> {
    for name in fs.read_dir(&data.join(PARTITIONS_FOLDER))? {
        if is_temporary_folder(&name) {
            remove_folder(fs, &data.join(PARTITIONS_FOLDER).join(name))?;
        }
    }
    Ok(())
}

pub(super) fn remove_folder(fs: &dyn FileSystem, folder: &Path) -> io::Result<()> {
    for name in retry_while_exhausted(|| fs.read_dir(folder))? {
        fs.remove_file(&folder.join(name))?;
    }
    fs.remove_dir(folder)
}

/// Creates a partition's folder under a temporary name and renames it, so that an interrupted creation leaves no
/// incomplete partition.
pub(super) fn create_partition_folder(fs: &dyn FileSystem, folder: &Path) -> Result<(), StoreError> {
    if exists(fs, folder)? {
        return Err(rejected(format_args!("{} already exists", folder.display())));
    }

    let parent = folder.parent().expect("a partition's folder is inside that of all partitions");
    build_and_rename(fs, folder).map_err(|error| write_error("creating the partition", folder, &error))?;
    fs.sync_dir(parent).map_err(|error| unknown(format_args!("creating {}: {error}", folder.display())))
}

fn build_and_rename(fs: &dyn FileSystem, folder: &Path) -> io::Result<()> {
    let beside = folder.with_added_extension(&NEW_EXTENSION[1..]);
    if fs.read_dir(&beside).is_ok() {
        remove_folder(fs, &beside)?;
    }

    fs.create_dir(&beside)?;
    fs.create(&file_path(&beside, 0, LOG_EXTENSION))?;
    write_checksummed(fs, &beside.join(STATE_FILE), &PartitionState::default().encode())?;
    fs.sync_dir(&beside)?;
    fs.rename(&beside, folder)
}

fn exists(fs: &dyn FileSystem, folder: &Path) -> Result<bool, StoreError> {
    is_found(folder, fs.read_dir(folder))
}

fn is_found(folder: &Path, names: io::Result<Vec<String>>) -> Result<bool, StoreError> {
    match names {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(unknown(format_args!("{}: {error}", folder.display()))),
    }
}

impl StoreContext {
    /// Returns a leader epoch that is larger than `last`, the one of the partition's last opening by this process. It
    /// is durable.
    fn epoch_above(&self, last: i32) -> Result<i32, StoreError> {
        let mut epoch = self.leader_epoch.lock();
        if last >= epoch.number {
            *epoch =
                self.raise_epoch(*epoch).map_err(|error| unknown(format_args!("raising the leader epoch: {error}")))?;
        }
        Ok(epoch.number)
    }

    fn raise_epoch(&self, epoch: StoredEpoch) -> io::Result<StoredEpoch> {
        let number = epoch.number.checked_add(1).ok_or_else(|| io::Error::other("leader epoch limit reached"))?;
        let next = StoredEpoch { number, ..epoch };
        next.write(&*self.fs, &self.data)?;
        Ok(next)
    }

    /// Notes, durably, whether partition files lack what the write-ahead log has.
    pub(super) fn note_wal(&self, needs_wal: bool) -> io::Result<()> {
        let mut epoch = self.leader_epoch.lock();
        if epoch.needs_wal != needs_wal {
            let next = StoredEpoch { needs_wal, ..*epoch };
            next.write(&*self.fs, &self.data)?;
            *epoch = next;
        }
        Ok(())
    }
}

/// Opens a partition and ends the earlier handle.
pub(super) fn open_partition(
    id: PartitionId,
    shared: Arc<StoreContext>,
    entry: Arc<PartitionEntry>,
    folder: PathBuf,
    options: PartitionOptions,
) -> Result<OpenPartition, StoreError> {
    let _structure = entry.structure.lock();
    if !exists(&*shared.fs, &folder)? {
        return Err(StoreError::NotFound);
    }

    let (trust, last) = {
        let mut opened = entry.opened.lock();
        let trust = match opened.handle.take() {
            Some(handle) => fence(&handle),
            None if opened.leader_epoch > 0 => FileTrust::Nothing,
            None if shared.started_clean => FileTrust::Clean,
            None => FileTrust::Synced,
        };
        (trust, opened.leader_epoch)
    };

    let leader_epoch = shared.epoch_above(last)?;
    debug_assert!(last == 0 || last < leader_epoch, "each opening of a partition has a larger leader epoch");
    entry.opened.lock().leader_epoch = leader_epoch;

    if trust == FileTrust::Nothing {
        // Records may be durable only in the write-ahead log.
        shared.wal.finish_write();
        replay(&*shared.fs, &shared.data, Some(id))?;
    }
    let (found, state) = recover(&*shared.fs, &folder, trust)?;
    shared.wal.forget(id);

    let loaded = LoadedLog {
        log_start: found.log_start,
        end: found.end,
        leader_epoch,
        state: state.entries,
        state_end: state.state_end,
    };
    let first_append = first_append_ms(&found.active, shared.clock.now_ms());
    let handle = LocalPartition::new(id, shared, entry.clone(), folder, options, found, first_append);
    entry.opened.lock().handle = Some(handle.clone());
    Ok((handle, loaded))
}

/// Ends a handle, and returns how far its files can be trusted.
fn fence(handle: &LocalPartition) -> FileTrust {
    let trust =
        if handle.check_usable().is_ok() || handle.is_closed() { FileTrust::Unsynced } else { FileTrust::Nothing };
    handle.fail("the partition was reopened");
    trust
}

/// Whether a partition never had a record.
pub(super) fn is_unused(fs: &dyn FileSystem, folder: &Path) -> Result<bool, StoreError> {
    let names = fs.read_dir(folder).map_err(|error| unknown(format_args!("{}: {error}", folder.display())))?;
    let logs: Vec<_> = names.iter().filter_map(|name| base_of(name, LOG_EXTENSION)).collect();
    let state = read_state(fs, folder)?;
    if logs != [0] || state.log_start != 0 || state.checkpoint.offset != 0 {
        return Ok(false);
    }

    let path = file_path(folder, 0, LOG_EXTENSION);
    let size = fs.open(&path).and_then(|file| file.size());
    Ok(size.map_err(|error| unknown(format_args!("{}: {error}", path.display())))? == 0)
}

/// Moves a partition's folder, and syncs `parents` in this order.
pub(super) fn move_folder(
    fs: &dyn FileSystem,
    entry: &PartitionEntry,
    folder: &Path,
    to: &Path,
    parents: [&Path; 2],
) -> Result<(), StoreError> {
    let _structure = entry.structure.lock();
    // Ends the handle first, so that its files are closed even if the move fails.
    let handle = entry.opened.lock().handle.take();
    if let Some(handle) = handle {
        handle.fail("the partition was deleted or set aside");
    }

    if !is_found(folder, retry_while_exhausted(|| fs.read_dir(folder)))? {
        return Err(StoreError::NotFound);
    }

    let failed = |error: io::Error| unknown(format_args!("moving {} to {}: {error}", folder.display(), to.display()));
    fs.rename(folder, to).map_err(failed)?;
    for parent in parents {
        retry_while_exhausted(|| fs.sync_dir(parent)).map_err(failed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_follows_a_plausible_clock_after_the_first_start() {
        let after = |seconds| (EPOCH_ORIGIN_S + seconds) * 1_000;
        assert_eq!(next_epoch(0, after(500)), Some(1));
        assert_eq!(next_epoch(1, after(500)), Some(500));
        assert_eq!(next_epoch(700, after(500)), Some(701));
        for wrong in [i64::MIN, after(-1), after(MAX_CLOCK_EPOCH + 1), i64::MAX] {
            assert_eq!(next_epoch(7, wrong), Some(8));
        }
        assert_eq!(next_epoch(i32::MAX, after(500)), None);
    }
}
