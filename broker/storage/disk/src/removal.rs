//! Takes a partition's folder out of the store: deletes it, or moves it to `strays`.

use std::io;
use std::path::{Path, PathBuf};

use lockgate_log::store::{PartitionId, StoreError, unknown};

use super::folders::{move_folder, remove_folder};
use super::space::{BLOCK_BYTES, WritePurpose};
use super::{DELETED_EXTENSION, PARTITIONS_FOLDER, PartitionEntry, STRAYS_FOLDER, StoreContext, folder_name};

/// Creates the folder `strays`, and returns an unused path in it for this partition.
fn prepare_stray_place(shared: &StoreContext, strays: &Path, id: PartitionId) -> io::Result<PathBuf> {
    let fs = &*shared.fs;
    shared.space.write(WritePurpose::Internal, BLOCK_BYTES, || fs.create_dir(strays))?;
    fs.sync_dir(&shared.data)?;

    let used_names = fs.read_dir(strays)?;
    let free_name = (0..).map(|count| format!("{}.{count}", folder_name(id))).find(|name| !used_names.contains(name));
    Ok(strays.join(free_name.expect("one of infinitely many names is unused")))
}

/// Moves a partition's folder into the folder `strays`, and returns its new path.
pub(super) fn move_to_strays(
    shared: &StoreContext,
    id: PartitionId,
    entry: &PartitionEntry,
    folder: &Path,
) -> Result<PathBuf, StoreError> {
    // A replay of the write-ahead log would not find the moved folder. So first sync the bytes that are durable only in
    // that log.
    let handle = entry.last_opening.lock().handle.clone();
    if let Some(handle) = &handle {
        handle.sync_logged();
    }

    let strays = shared.data.join(STRAYS_FOLDER);
    let new_path = prepare_stray_place(shared, &strays, id)
        .map_err(|error| unknown(format_args!("{}: {error}", strays.display())))?;
    move_folder(shared, entry, folder, &new_path, &strays, &shared.data.join(PARTITIONS_FOLDER))?;
    Ok(new_path)
}

/// Deletes a partition's folder in `partitions`. The folder is renamed first, so that a crash leaves no incomplete
/// partition.
pub(super) fn delete_partition_folder(
    shared: &StoreContext,
    entry: &PartitionEntry,
    folder: &Path,
    partitions: &Path,
) -> Result<(), StoreError> {
    let renamed_folder = folder.with_added_extension(DELETED_EXTENSION.trim_start_matches('.'));
    // `partitions` is both the new and the old parent.
    move_folder(shared, entry, folder, &renamed_folder, partitions, partitions)?;

    if let Err(error) = remove_folder(&*shared.fs, &renamed_folder) {
        tracing::warn!(
            folder = %renamed_folder.display(),
            %error,
            "deleted partition folder not removed: it is removed at the next start"
        );
    }
    Ok(())
}
