//! Prepares the data folder at a start, and creates, moves and removes the folders of partitions.

mod epoch;
mod opening;

use std::io;
use std::path::Path;

use lockgate_log::descriptors::retry_while_exhausted;
use lockgate_log::store::StoreError;

pub(super) use self::epoch::StoredEpoch;
use self::epoch::{damaged_epoch_error, next_epoch, read_epoch, replace_epoch};
pub(super) use self::opening::{fill_missing_offsets, open_partition};
use super::checkpoint::{STATE_FILE, read_state};
use super::fs::{FileSystem, Volume};
use super::partition::write_error;
use super::segment::{LOG_EXTENSION, base_of, file_path};
use super::small_file::write_checksummed;
use super::space::{BLOCK_BYTES, VolumeSpace, WritePurpose, is_out_of_space};
use super::state::PartitionState;
use super::wal::{ReplayScope, release_segments, replay};
use super::{
    CLEAN_SHUTDOWN_FILE, NEW_EXTENSION, PARTITIONS_FOLDER, PartitionEntry, StoreContext, is_temporary_folder, rejected,
    unknown,
};

/// What an empty partition takes: its folder and its `state` file.
const NEW_PARTITION_BYTES: u64 = 2 * BLOCK_BYTES;

pub(super) struct PreparedFolder {
    pub(super) started_clean: bool,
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

fn data_folder_error(data: &Path, error: &io::Error) -> StoreError {
    unknown(format_args!("the data folder {}: {error}", data.display()))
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
    let _structure = entry.structure_lock.lock();
    // Ends the handle first, so that its files are closed even if the move fails.
    let handle = entry.last_opening.lock().handle.take();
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
