//! The state of one transactional id in memory, and how it is loaded.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{self, BoxFuture, Shared};
use kafka_protocol::ResponseError;
use lockgate_common::holdings::{Holding, Holdings};
use lockgate_log::records::Record;
use lockgate_log::{DecodedBatch, LogError};
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;
use uuid::Uuid;

use super::records::{decode_key, decode_value};
use super::state::{Transaction, TransactionStatus};
use crate::runtime::records::RecordError;
use crate::runtime::{CoordinatorEntry, EntryHolder, StateLog, StoredHolders, log_skipped_record};

/// Resolves when a state is durable, for any number of requests.
pub(super) type DurableFuture = Shared<BoxFuture<'static, Result<(), ResponseError>>>;

pub(super) type TransactionEntry = CoordinatorEntry<TransactionHandle>;

pub struct TransactionHandle {
    /// Leader epoch of the partition at its load. Markers carry it, so that partitions can fence earlier coordinators.
    pub(super) coordinator_epoch: i32,
    /// The markers of such a transaction may be missing.
    pub(super) was_loaded_as_prepared: bool,
    pub(super) latest: Mutex<LatestTransaction>,
    /// Notified when the markers of a transaction are all written, and when the partition is unloaded.
    pub(super) completed: Notify,
    /// Counts the transactional id towards the limit of the principal that has created it.
    pub(super) holder: Option<EntryHolder>,
}

/// The latest state, which may not be durable yet. The next state can be appended without waiting for this one, so that both
/// share a flush. Responses wait for `durable`.
pub(super) struct LatestTransaction {
    pub(super) transaction: Transaction,
    /// Deadline of an open transaction. Monotonic, since the wall clock can be changed.
    pub(super) times_out_at: Instant,
    pub(super) durable: DurableFuture,
    /// Whether the transaction includes a topic whose writes wait for the bucket, and not just for a journal. Its own states
    /// then wait for the bucket too.
    pub(super) needs_bucket: bool,
    /// Counts the partitions of `transaction` towards the limit on their memory.
    pub(super) memory: Holding,
    /// The id and the deletion time (ms) of each former topic that was deleted before the open transaction added its name, although
    /// that time was still in the future. This is not stored.
    pub(super) future_dated_deletions: Vec<(Uuid, i64)>,
}

impl LatestTransaction {
    pub(super) fn has_timed_out(&self) -> bool {
        self.transaction.status == TransactionStatus::Ongoing && Instant::now() >= self.times_out_at
    }
}

impl TransactionHandle {
    /// A handle for a transaction that is durable, or not stored at all.
    pub(super) fn new(
        transaction: Transaction,
        coordinator_epoch: i32,
        holder: Option<EntryHolder>,
        memory: &Arc<Holdings>,
        now_ms: i64,
    ) -> Self {
        let durable = future::ready(Ok(())).boxed().shared();
        Self {
            coordinator_epoch,
            was_loaded_as_prepared: transaction.status.is_prepared(),
            latest: Mutex::new(LatestTransaction {
                times_out_at: Instant::now() + transaction.time_left(now_ms),
                // A loaded open transaction is assumed to need the bucket, because its topics' configs may have changed.
                needs_bucket: transaction.status == TransactionStatus::Ongoing,
                memory: memory.take(holder.as_ref().and_then(EntryHolder::principal), transaction.partition_bytes()),
                future_dated_deletions: Vec::new(),
                transaction,
                durable,
            }),
            completed: Notify::new(),
            holder,
        }
    }
}

/// Reads a partition. Returns the latest state of each transactional id, and their holders.
pub(super) async fn read_transactions(
    log: &dyn StateLog,
    partition: i32,
) -> Result<(HashMap<Arc<str>, Transaction>, StoredHolders), LogError> {
    let mut transactions = HashMap::new();
    let mut holders = StoredHolders::default();

    log.read(partition, &mut |batch| {
        let DecodedBatch::Records(records) = batch else { return };
        for record in records {
            let is_holder_record = holders.apply(&record);
            if is_holder_record {
                continue;
            }
            let offset = record.offset;
            if let Err(error) = apply_record(&mut transactions, record) {
                log_skipped_record(log, partition, offset, &error);
            }
        }
    })
    .await?;
    Ok((transactions, holders))
}

fn apply_record(transactions: &mut HashMap<Arc<str>, Transaction>, record: Record) -> Result<(), RecordError> {
    let Some(key) = record.key else { return Ok(()) };
    let id = decode_key(key)?;
    match record.value {
        Some(value) => transactions.insert(id, decode_value(value)?),
        None => transactions.remove(&id),
    };
    Ok(())
}
