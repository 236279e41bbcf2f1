//! Opens a partition, also while an earlier handle of it still exists.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_log::store::{LoadedLog, Offset, OpenPartition, PartitionId, PartitionOptions, StoreError};

use super::exists;
use crate::partition::LocalPartition;
use crate::recovery::{FileTrust, Recovery, first_append_ms, recover};
use crate::restored::ReplacedFolder;
use crate::wal::{ReplayScope, replay};
use crate::{PartitionEntry, StoreContext, missing};

/// Opens a partition: stops writes through its previous handle, assigns a new leader epoch, and recovers its files.
pub(crate) fn open_partition(
    id: PartitionId,
    shared: Arc<StoreContext>,
    entry: Arc<PartitionEntry>,
    folder: PathBuf,
    options: PartitionOptions,
) -> Result<OpenPartition, StoreError> {
    let _structure = entry.structure_lock.lock();
    if !exists(&*shared.fs, &folder)? {
        return Err(StoreError::NotFound);
    }

    let PreviousOpening { trust, leader_epoch: previous_epoch } = end_previous_opening(&shared, &entry);
    let leader_epoch = shared.epoch_above(previous_epoch)?;
    debug_assert!(
        previous_epoch == 0 || previous_epoch < leader_epoch,
        "each opening of a partition has a larger leader epoch"
    );
    entry.last_opening.lock().leader_epoch = leader_epoch;

    if trust == FileTrust::Nothing {
        // The files may have lost records that the write-ahead log still has. Wait for its running write, and replay
        // it.
        shared.wal.finish_write();
        replay(&*shared.fs, &shared.space, &shared.data, ReplayScope::Partition(id))?;
    }
    if let Some(replaced_folder) = ReplacedFolder::find(&shared, id)? {
        replaced_folder.skip_lost_offsets(&shared, &folder, &options)?;
    }
    let Recovery { log: recovered_log, state, missing_offsets } =
        recover(&shared, &folder, trust, options.may_be_compacted)?;
    // The recovered files are durable, so the write-ahead log no longer has to keep this partition's entries.
    shared.wal.forget(id);

    entry.last_opening.lock().missing_offsets.clone_from(&missing_offsets);
    if !missing_offsets.is_empty() {
        let offsets = missing::list(&missing_offsets);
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
    entry.last_opening.lock().handle = Some(handle.clone());
    Ok((handle, loaded_log))
}

/// Fills the offsets whose missing segments have made the partition's last opening fail, and returns them.
pub(crate) fn fill_missing_offsets(
    shared: &StoreContext,
    entry: &PartitionEntry,
    folder: &Path,
) -> Result<Vec<Range<Offset>>, StoreError> {
    let _structure = entry.structure_lock.lock();
    if entry.last_opening.lock().missing_offsets.is_empty() {
        return Ok(Vec::new());
    }

    // Files may have been restored since, and must not be replaced. Only a partition without a list of cleaned offsets
    // would depend on whether it is compacted, and the opening has stored that list.
    let is_compacted = false;
    let Recovery { missing_offsets, .. } = recover(shared, folder, FileTrust::Unsynced, is_compacted)?;
    missing::fill(shared, folder, &missing_offsets)?;
    Ok(missing_offsets)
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
    let mut last_opening = entry.last_opening.lock();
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
