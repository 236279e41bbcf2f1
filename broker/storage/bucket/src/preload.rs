//! Reads the state of all partitions in one scan, so that opening thousands of them needs no request for each.
//!
//! Invariant: the result is used only for a partition that existed before the scan, and has had no write in this epoch.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_log::store::StoreError;
use slatedb::Db;
use tokio::sync::Mutex;

use super::cold::scan_once_options;
use super::keys::{self, PartitionNumber, ShardKey};
use super::partition_handle::BucketPartitionHandle;
use super::rows::StateRow;
use super::shard::Shard;
use crate::limits::PRELOADED_STATE_BYTES;

type States = HashMap<PartitionNumber, Vec<(Bytes, StateRow)>>;

/// The complete state of partitions that have not been opened yet. Locked during the scan.
#[derive(Default)]
pub(super) struct PreloadedState(Arc<Mutex<States>>);

impl PreloadedState {
    /// Returns a partition's preloaded state. Reads it from SlateDB instead if it was not preloaded, or if writes may have changed it.
    pub(super) async fn take_or_read(
        &self,
        handle: &BucketPartitionHandle,
        has_writes: bool,
    ) -> Result<Vec<(Bytes, StateRow)>, StoreError> {
        let preloaded = self.0.lock().await.remove(&handle.partition.number);
        match preloaded {
            Some(state) if !has_writes => Ok(state),
            _ => handle.read_state().await,
        }
    }
}

impl Shard {
    /// Returns the future that runs the scan. Openings of partitions wait for it from now on. Call this before the shard is used.
    pub fn preload_state(&self) -> BoxFuture<'static, ()> {
        self.preload_up_to(PRELOADED_STATE_BYTES)
    }

    pub(super) fn preload_up_to(&self, max_bytes: usize) -> BoxFuture<'static, ()> {
        let lock_result = self.preloaded.0.clone().try_lock_owned();
        let db = self.context.db.clone();
        let mut failed = self.failed();
        let registry = self.context.registry.read();
        let mut states: States = registry.by_id.values().map(|partition| (partition.number, Vec::new())).collect();
        let mut unread = 0..registry.next_number;

        Box::pin(async move {
            let Ok(mut preloaded) = lock_result else { return };
            tokio::select! {
                // If the scan ends early, each unread partition reads its own state when it is opened, and reports any damage then.
                _ = scan(&db, &mut states, &mut unread, max_bytes) => {}
                _ = failed.wait_for(Option::is_some) => {}
            }
            states.retain(|number, _| !unread.contains(number));
            *preloaded = states;
        })
    }
}

/// Fills `states`, and removes the complete partitions from `unread`. Returns `None` if it stops early: at an error, at a damaged
/// entry, or after `max_bytes`.
async fn scan(db: &Db, states: &mut States, unread: &mut Range<PartitionNumber>, max_bytes: usize) -> Option<()> {
    let last_number = unread.end.checked_sub(1)?;
    let range = keys::state_range(0).start..keys::state_range(last_number).end;
    let mut rows = db.scan_with_options(range, &scan_once_options()).await.ok()?;

    let mut left_bytes = max_bytes;
    while let Some(row) = rows.next().await.ok()? {
        let ShardKey::State(number) = ShardKey::parse(&row.key)? else { return None };
        // Keys are sorted by partition number, so all earlier partitions are complete.
        unread.start = number;
        let Some(state) = states.get_mut(&number) else { continue };
        left_bytes = left_bytes.checked_sub(row.key.len() + row.value.len())?;
        // The value is copied, because a slice would keep a whole response of the bucket in memory.
        let entry = StateRow::decode(&Bytes::copy_from_slice(&row.value))?;
        state.push((Bytes::copy_from_slice(&row.key[keys::STATE_PREFIX_LEN..]), entry));
    }

    unread.start = unread.end;
    Some(())
}
