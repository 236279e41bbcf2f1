//! The steps of a clean stop, after which the next start can trust the partitions' files.

use std::sync::Arc;
use std::{io, thread};

use lockgate_log::store::{PartitionStore, StoreError, unknown};

use super::space::{WritePurpose, is_out_of_space};
use super::{CLEAN_SHUTDOWN_FILE, LEADER_EPOCH_FILE, PartitionEntry, StoreContext};

/// Closes all open partitions concurrently. Returns the first reason why the shutdown is not clean, if there is one.
pub(super) async fn close_partitions(entries: &[Arc<PartitionEntry>]) -> Result<(), StoreError> {
    let handles: Vec<_> = entries.iter().filter_map(|entry| entry.last_opening.lock().handle.clone()).collect();
    let has_broken_partition = entries.iter().any(|entry| entry.last_opening.lock().is_broken());

    let open_handles = handles.iter().filter(|handle| !handle.is_closed());
    let close_results = futures_util::future::join_all(open_handles.map(|handle| handle.close())).await;

    // The next start checks a broken partition only if this shutdown does not count as clean.
    if has_broken_partition {
        return Err(unknown("a partition could not be opened, so the shutdown is not clean"));
    }
    close_results.into_iter().collect()
}

/// Blocks until the stopped threads have ended, and no partition's files are being changed.
pub(super) fn wait_until_idle(threads: Vec<thread::JoinHandle<()>>, entries: &[Arc<PartitionEntry>]) {
    for thread in threads {
        let _ = thread.join();
    }
    // Taking each lock once waits for running changes of files.
    for entry in entries {
        drop(entry.structure_lock.lock());
    }
}

/// Tells the next start that the partitions' files are complete.
pub(super) fn mark_clean_shutdown(shared: &StoreContext) -> Result<(), StoreError> {
    let data = &shared.data;
    let failed = |error: io::Error| unknown(format_args!("recording the clean stop in {}: {error}", data.display()));
    skip_on_full_volume(shared.mark_wal_unneeded(), LEADER_EPOCH_FILE).map_err(failed)?;

    let create_marker = || shared.fs.create(&data.join(CLEAN_SHUTDOWN_FILE))?.sync_data();
    let marking = shared.space.write(WritePurpose::Internal, 0, create_marker);
    skip_on_full_volume(marking, CLEAN_SHUTDOWN_FILE).map_err(failed)?;
    shared.fs.sync_dir(data).map_err(failed)
}

/// Lets a stop go on without a file for which there is no space. All records are durable by then, and the next start has
/// more need of the ballast.
fn skip_on_full_volume(result: io::Result<()>, file: &str) -> io::Result<()> {
    match result {
        Err(error) if is_out_of_space(&error) => {
            tracing::warn!(file, %error, "data volume full: file not written at the stop; no record is affected");
            Ok(())
        }
        result => result,
    }
}
