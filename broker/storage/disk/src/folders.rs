//! Folders of the store and its partitions: creating, preparing, opening, moving and deleting them.
//!
//! Preparing and opening also assign leader epochs. Each opening of a partition needs a larger epoch than the one before. One
//! file has the latest epoch of all partitions. It is raised at each start, and when a partition that already had it is
//! reopened.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;

use lockgate_log::descriptors::retry_while_exhausted;
use lockgate_log::store::{LoadedLog, Offset, OpenPartition, PartitionId, PartitionOptions, StoreError};

use super::checkpoint::{STATE_FILE, read_state};
use super::fs::{FileSystem, Volume};
use super::missing;
use super::partition::{LocalPartition, write_error};
use super::recovery::{FileTrust, Recovery, first_append_ms, recover};
use super::restored::ReplacedFolder;
use super::segment::{LOG_EXTENSION, base_of, file_path};
use super::space::{BLOCK_BYTES, VolumeSpace, WritePurpose, is_out_of_space};
use super::state::{PartitionState, overwrite_checksummed, read_checksummed, write_checksummed};
use super::wal::{ReplayScope, release_segments, replay};
use super::{
    CLEAN_SHUTDOWN_FILE, LEADER_EPOCH_FILE, NEW_EXTENSION, PARTITIONS_FOLDER, PartitionEntry, StoreContext,
    is_temporary_folder, rejected, unknown,
};

/// 2026-01-01, in seconds since 1970. After a restart, the leader epoch is at least the number of seconds since then.
/// So a data folder that was restored from a backup does not repeat the epochs that were used after the backup.
const EPOCH_ORIGIN_S: i64 = 1_767_225_600;
/// The largest epoch that is taken from the clock. A clock that is wrongly far ahead would otherwise use up the range
/// of epochs.
const MAX_CLOCK_EPOCH: i64 = 1 << 30;
/// The byte that follows the number in the epoch file if [`StoredEpoch::needs_wal`] is set.
const NEEDS_WAL_MARK: u8 = 1;
/// What an empty partition takes: its folder and its `state` file.
const NEW_PARTITION_BYTES: u64 = 2 * BLOCK_BYTES;

/// The latest leader epoch of all partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredEpoch {
    pub(super) number: i32,
    /// Whether some records may be durable only in the write-ahead log, which then has to be replayed after a crash.
    pub(super) needs_wal: bool,
}

impl StoredEpoch {
    /// Writes the file durably. With `needs_wal` it is one byte longer, which marks a data folder whose
    /// partitions may lack records of the write-ahead log.
    fn write(self, fs: &dyn FileSystem, space: &VolumeSpace, data: &Path) -> io::Result<()> {
        let file = data.join(LEADER_EPOCH_FILE);
        space.write(WritePurpose::Internal, BLOCK_BYTES, || write_checksummed(fs, &file, &self.encode()))?;
        fs.sync_dir(data)
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = self.number.to_be_bytes().to_vec();
        if self.needs_wal {
            bytes.push(NEEDS_WAL_MARK);
        }
        bytes
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        let needs_wal = match rest {
            [] => false,
            [NEEDS_WAL_MARK] => true,
            _ => return None,
        };
        Some(Self { number: i32::from_be_bytes(*number), needs_wal })
    }
}

/// The leader epoch for this start, or `None` on overflow. `previous_epoch` is 0 at the first start, which ignores the
/// clock.
fn next_epoch(previous_epoch: i32, now_ms: i64) -> Option<i32> {
    let incremented_epoch = previous_epoch.checked_add(1)?;

    let clock_epoch = now_ms / 1_000 - EPOCH_ORIGIN_S;
    let is_restart = previous_epoch > 0;
    let is_clock_plausible = (0..=MAX_CLOCK_EPOCH).contains(&clock_epoch);
    let min_epoch = if is_restart && is_clock_plausible { clock_epoch as i32 } else { 0 };
    Some(incremented_epoch.max(min_epoch))
}

/// The result of [`prepare_data_folder`].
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
    space: &VolumeSpace,
    data: &Path,
    now_ms: i64,
) -> Result<PreparedFolder, StoreError> {
    let failed = |error: io::Error| data_folder_error(data, &error);
    let names = fs.read_dir(data).map_err(failed)?;
    let started_clean = names.iter().any(|name| name == CLEAN_SHUTDOWN_FILE);
    // The first start creates the epoch file and then the folder of partitions. So the file may be missing only if that
    // folder is.
    let is_first_start = !names.iter().any(|name| name == PARTITIONS_FOLDER);

    let previous_epoch = match read_epoch(fs, data)? {
        Some(epoch) => epoch,
        None if is_first_start => StoredEpoch { number: 0, needs_wal: false },
        None => return Err(damaged_epoch_error(data)),
    };
    let epoch_number = next_epoch(previous_epoch.number, now_ms).ok_or_else(|| damaged_epoch_error(data))?;

    if started_clean {
        fs.remove_file(&data.join(CLEAN_SHUTDOWN_FILE)).map_err(failed)?;
    } else {
        restore_after_crash(fs, volume, space, data)?;
    }

    let next = StoredEpoch { number: epoch_number, needs_wal: false };
    let leader_epoch = replace_epoch(fs, space, data, previous_epoch, next).map_err(failed)?;
    // The partitions' files have all records now, so the files of the write-ahead log can be reused.
    release_segments(fs, space, data).map_err(failed)?;
    if is_first_start {
        create_partitions_folder(fs, space, data).map_err(failed)?;
    }
    remove_temporary_folders(fs, data).map_err(failed)?;
    Ok(PreparedFolder { started_clean, leader_epoch })
}

/// Copies the records in the write-ahead log to the partitions' files, and makes all files durable.
fn restore_after_crash(
    fs: &dyn FileSystem,
    volume: &dyn Volume,
    space: &VolumeSpace,
    data: &Path,
) -> Result<(), StoreError> {
    let failed = |error: io::Error| data_folder_error(data, &error);
    let written_files = replay(fs, space, data, ReplayScope::AllPartitions)?;

    // A killed process leaves bytes and names in the page cache. They become durable here, before recovery depends on them.
    volume.sync().map_err(failed)?;

    // The write-ahead log is discarded next, so an error in these files must not go unnoticed. Other lost bytes were never
    // acknowledged, and recovery finds them missing, because it reads from the disk.
    if !volume.is_sync_reliable() {
        for file in written_files {
            file.sync_data().map_err(failed)?;
        }
    }
    Ok(())
}

/// Reads the epoch file. Returns `None` if it is missing.
fn read_epoch(fs: &dyn FileSystem, data: &Path) -> Result<Option<StoredEpoch>, StoreError> {
    match read_checksummed(fs, &data.join(LEADER_EPOCH_FILE)) {
        Ok(Some(bytes)) => StoredEpoch::parse(&bytes).map(Some).ok_or_else(|| damaged_epoch_error(data)),
        Ok(None) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(damaged_epoch_error(data)),
        Err(error) => Err(data_folder_error(data, &error)),
    }
}

fn damaged_epoch_error(data: &Path) -> StoreError {
    let file = data.join(LEADER_EPOCH_FILE);
    let advice = "restore it, or write a file with a higher number, before starting again";
    StoreError::Corrupt(format!("{} is missing or damaged; {advice}", file.display()).into())
}

fn data_folder_error(data: &Path, error: &io::Error) -> StoreError {
    unknown(format_args!("the data folder {}: {error}", data.display()))
}

/// Stores a new leader epoch, and returns what the file has then. If the volume has no room for a new file, the old one is
/// overwritten in place.
fn replace_epoch(
    fs: &dyn FileSystem,
    space: &VolumeSpace,
    data: &Path,
    previous_epoch: StoredEpoch,
    epoch: StoredEpoch,
) -> io::Result<StoredEpoch> {
    space.make_room();
    let Err(error) = epoch.write(fs, space, data) else { return Ok(epoch) };

    // The volume can still be full: the ballast may be used up, or the freed blocks may be reserved for root. On most file
    // systems, overwriting needs no space, provided that the previous file is still there.
    let file = data.join(LEADER_EPOCH_FILE);
    let may_overwrite = is_out_of_space(&error)
        && read_checksummed(fs, &file).is_ok_and(|bytes| bytes == Some(previous_epoch.encode()));
    if !may_overwrite {
        return Err(error);
    }

    // The length of the file must not change, and it depends on `needs_wal`.
    let epoch = StoredEpoch { needs_wal: previous_epoch.needs_wal, ..epoch };
    space.write(WritePurpose::Essential, 0, || overwrite_checksummed(fs, &file, &epoch.encode()))?;
    fs.sync_dir(data)?;
    Ok(epoch)
}

fn create_partitions_folder(fs: &dyn FileSystem, space: &VolumeSpace, data: &Path) -> io::Result<()> {
    space.write(WritePurpose::Essential, BLOCK_BYTES, || fs.create_dir(&data.join(PARTITIONS_FOLDER)))?;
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
    // The listing is retried for a moment if too many files are open.
    for name in retry_while_exhausted(|| fs.read_dir(folder))? {
        fs.remove_file(&folder.join(name))?;
    }
    fs.remove_dir(folder)
}

/// Creates a partition's folder under a temporary name and renames it, so that an interrupted creation leaves no
/// incomplete partition.
pub(super) fn create_partition_folder(
    shared: &StoreContext,
    purpose: WritePurpose,
    folder: &Path,
) -> Result<(), StoreError> {
    let fs = &*shared.fs;
    if exists(fs, folder)? {
        return Err(rejected(format_args!("{} already exists", folder.display())));
    }

    let parent = folder.parent().expect("a partition's folder is inside that of all partitions");
    let creation = shared.space.write(purpose, NEW_PARTITION_BYTES, || build_and_rename(fs, folder));
    creation.map_err(|error| write_error("creating the partition", folder, &error))?;
    fs.sync_dir(parent).map_err(|error| unknown(format_args!("creating {}: {error}", folder.display())))
}

fn build_and_rename(fs: &dyn FileSystem, folder: &Path) -> io::Result<()> {
    let temporary_folder = folder.with_added_extension(NEW_EXTENSION.trim_start_matches('.'));
    // An earlier attempt may have left the temporary folder.
    if fs.read_dir(&temporary_folder).is_ok() {
        remove_folder(fs, &temporary_folder)?;
    }

    let result = build_partition(fs, &temporary_folder).and_then(|()| fs.rename(&temporary_folder, folder));
    if result.as_ref().is_err_and(is_out_of_space) {
        // An error is ignored, because the next start removes the folder too.
        _ = remove_folder(fs, &temporary_folder);
    }
    result
}

fn build_partition(fs: &dyn FileSystem, folder: &Path) -> io::Result<()> {
    fs.create_dir(folder)?;
    fs.create(&file_path(folder, 0, LOG_EXTENSION))?;
    write_checksummed(fs, &folder.join(STATE_FILE), &PartitionState::default().encode())?;
    fs.sync_dir(folder)
}

fn exists(fs: &dyn FileSystem, folder: &Path) -> Result<bool, StoreError> {
    is_found(folder, fs.read_dir(folder))
}

/// Tells from the result of listing `folder` whether it exists.
fn is_found(folder: &Path, listing: io::Result<Vec<String>>) -> Result<bool, StoreError> {
    match listing {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(unknown(format_args!("{}: {error}", folder.display()))),
    }
}

impl StoreContext {
    /// Returns a leader epoch that is larger than `previous_epoch`. If necessary, it first raises the stored epoch,
    /// durably.
    fn epoch_above(&self, previous_epoch: i32) -> Result<i32, StoreError> {
        let mut epoch = self.leader_epoch.lock();
        if previous_epoch >= epoch.number {
            *epoch =
                self.raise_epoch(*epoch).map_err(|error| unknown(format_args!("raising the leader epoch: {error}")))?;
        }
        Ok(epoch.number)
    }

    fn raise_epoch(&self, epoch: StoredEpoch) -> io::Result<StoredEpoch> {
        let number = epoch.number.checked_add(1).ok_or_else(|| io::Error::other("leader epoch limit reached"))?;
        replace_epoch(&*self.fs, &self.space, &self.data, epoch, StoredEpoch { number, ..epoch })
    }

    /// Records durably that the data folder depends on the write-ahead log.
    pub(super) fn mark_wal_needed(&self) -> io::Result<()> {
        self.note_wal(true)
    }

    /// Records durably that the partitions' own files have all records.
    pub(super) fn mark_wal_unneeded(&self) -> io::Result<()> {
        self.note_wal(false)
    }

    /// Stores [`StoredEpoch::needs_wal`] durably.
    fn note_wal(&self, needs_wal: bool) -> io::Result<()> {
        let mut epoch = self.leader_epoch.lock();
        if epoch.needs_wal != needs_wal {
            let next = StoredEpoch { needs_wal, ..*epoch };
            next.write(&*self.fs, &self.space, &self.data)?;
            *epoch = next;
        }
        Ok(())
    }
}

/// Opens a partition: stops writes through its previous handle, assigns a new leader epoch, and recovers its files.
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

    let PreviousOpening { trust, leader_epoch: previous_epoch } = end_previous_opening(&shared, &entry);
    let leader_epoch = shared.epoch_above(previous_epoch)?;
    debug_assert!(
        previous_epoch == 0 || previous_epoch < leader_epoch,
        "each opening of a partition has a larger leader epoch"
    );
    entry.opened.lock().leader_epoch = leader_epoch;

    if trust == FileTrust::Nothing {
        // The files may have lost records that the write-ahead log still has. Wait for its running write, and replay
        // it.
        shared.wal.finish_write();
        replay(&*shared.fs, &shared.space, &shared.data, ReplayScope::Partition(id))?;
    }
    if let Some(replaced_folder) = ReplacedFolder::find(&shared, id)? {
        replaced_folder.skip_lost_offsets(&shared, &folder, &options)?;
    }
    let Recovery { log: recovered_log, state, missing } = recover(&shared, &folder, trust, options.may_be_compacted)?;
    // The recovered files are durable, so the write-ahead log no longer has to keep this partition's entries.
    shared.wal.forget(id);

    entry.opened.lock().missing.clone_from(&missing);
    if !missing.is_empty() {
        let offsets = missing::list(&missing);
        let text = format!("{}: the segments with the offsets {offsets} are missing; restore them", folder.display());
        return Err(StoreError::Corrupt(text.into()));
    }

    let loaded_log = LoadedLog {
        log_start: recovered_log.log_start,
        end: recovered_log.end,
        leader_epoch,
        state: state.entries,
        state_end: state.state_end,
    };
    // `segment.ms` counts from this time.
    let first_append = first_append_ms(&recovered_log.active, shared.clock.now_ms());
    let handle = LocalPartition::new(id, shared, entry.clone(), folder, options, recovered_log, first_append);
    entry.opened.lock().handle = Some(handle.clone());
    Ok((handle, loaded_log))
}

/// Fills the offsets whose missing segments have made the partition's last opening fail, and returns them.
pub(super) fn fill_missing_offsets(
    shared: &StoreContext,
    entry: &PartitionEntry,
    folder: &Path,
) -> Result<Vec<Range<Offset>>, StoreError> {
    let _structure = entry.structure.lock();
    if entry.opened.lock().missing.is_empty() {
        return Ok(Vec::new());
    }

    // Files may have been restored since, and must not be replaced. Only a partition without a list of cleaned offsets
    // would depend on whether it is compacted, and the opening has stored that list.
    let Recovery { missing, .. } = recover(shared, folder, FileTrust::Unsynced, false)?;
    missing::fill(shared, folder, &missing)?;
    Ok(missing)
}

/// What a new opening has to know about the one before it.
struct PreviousOpening {
    /// How much recovery has to check and sync.
    trust: FileTrust,
    /// 0 if this process has not opened the partition before.
    leader_epoch: i32,
}

/// Takes the partition's handle out of `entry` and fences it, if there is one.
fn end_previous_opening(shared: &StoreContext, entry: &PartitionEntry) -> PreviousOpening {
    let mut last_opening = entry.opened.lock();
    let previous_handle = last_opening.handle.take();
    let trust = match &previous_handle {
        Some(handle) => fence(handle),
        // The last opening has failed or lost its handle, so the state of the files is unknown.
        None if last_opening.is_broken() => FileTrust::Nothing,
        // In the other cases, this process opens the partition for the first time.
        None if shared.started_clean => FileTrust::Clean,
        // After an unclean stop, `prepare_data_folder` has synced the volume.
        None => FileTrust::Synced,
    };
    let leader_epoch = last_opening.leader_epoch;
    drop(last_opening);

    if let Some(handle) = previous_handle {
        handle.close_segment_files();
    }
    PreviousOpening { trust, leader_epoch }
}

/// Makes a handle refuse all further writes, and returns how far its files can be trusted.
fn fence(handle: &LocalPartition) -> FileTrust {
    // A cleanly closed handle is unusable too, but none of its writes has failed.
    let has_failed = handle.check_usable().is_err() && !handle.is_closed();
    let trust = if has_failed { FileTrust::Nothing } else { FileTrust::Unsynced };
    handle.fail("the partition was reopened");
    trust
}

/// Whether a partition never had a record.
pub(super) fn is_unused(fs: &dyn FileSystem, folder: &Path) -> Result<bool, StoreError> {
    let names = fs.read_dir(folder).map_err(|error| unknown(format_args!("{}: {error}", folder.display())))?;
    let segment_bases: Vec<_> = names.iter().filter_map(|name| base_of(name, LOG_EXTENSION)).collect();
    let state = read_state(fs, folder)?;
    let is_at_offset_zero = segment_bases == [0] && state.log_start == 0 && state.checkpoint.offset == 0;
    if !is_at_offset_zero {
        return Ok(false);
    }

    let path = file_path(folder, 0, LOG_EXTENSION);
    let size = fs
        .open(&path)
        .and_then(|file| file.size())
        .map_err(|error| unknown(format_args!("{}: {error}", path.display())))?;
    Ok(size == 0)
}

/// Moves a partition's folder from `old_parent` to the path `to` in `new_parent`, durably.
pub(super) fn move_folder(
    shared: &StoreContext,
    entry: &PartitionEntry,
    folder: &Path,
    to: &Path,
    new_parent: &Path,
    old_parent: &Path,
) -> Result<(), StoreError> {
    let fs = &*shared.fs;
    let _structure = entry.structure.lock();
    // Ends the handle first, so that its files are closed even if the move fails.
    let handle = entry.opened.lock().handle.take();
    if let Some(handle) = handle {
        handle.fail("the partition was deleted or set aside");
        handle.close_segment_files();
    }

    let listing = retry_while_exhausted(|| fs.read_dir(folder));
    if !is_found(folder, listing)? {
        return Err(StoreError::NotFound);
    }

    let failed = |error: io::Error| unknown(format_args!("moving {} to {}: {error}", folder.display(), to.display()));
    // Even a rename needs free space, if the new name does not fit into the parent folder's blocks.
    shared.space.write(WritePurpose::Essential, 0, || fs.rename(folder, to)).map_err(failed)?;
    for parent in [new_parent, old_parent] {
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
