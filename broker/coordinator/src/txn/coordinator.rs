//! The transaction coordinator's requests. Each finds its transactional id, changes the transaction under its lock and
//! returns when the new state is durable.
//!
//! A request releases the lock before it waits, so that the next state can share the flush.
//!
//! The part of a request that changes the state is *detached*: it runs in its own task, and finishes even if the client disconnects.
//!
//! A state is stored through these layers, each of which calls the next:
//!
//! - `decide` is for a commit or abort. It also unlocks, waits until the state is durable, and starts the markers.
//! - `append_state` is for any state. It makes it the latest one, and chooses whether it has to reach the bucket.
//! - `append_record` only writes to the log.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_catalog::acl::ResourceType;
use lockgate_common::clock::Clock;
use lockgate_common::holdings::{Holdings, SharedLimit};
use lockgate_log::LogError;
use lockgate_log::records::NewRecord;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout_at};

use super::TransactionCoordinatorSettings;
use super::complete::{DecisionSource, MarkerWriter};
use super::handle::{DurableFuture, LatestTransaction, TransactionEntry, TransactionHandle};
use super::limits::{MAX_NAME_BYTES, MAX_OPEN_TRANSACTION_BYTES, MAX_PARTITIONS, MAX_TRANSACTIONAL_IDS};
use super::records::{encode_key, encode_value};
use super::state::{
    EndAction, InitAction, ProducerIdAndEpoch, TRANSACTION_VERSION_2, Transaction, TransactionPartitions,
    TransactionStatus,
};
use crate::runtime::{Coordinator, CoordinatorRuntime, Requester, StateLog, WorkQueue, append_error_code};

/// How long a request waits for the markers of the previous transaction. Kafka does not wait: it returns
/// CONCURRENT_TRANSACTIONS at once, and the client retries.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Allocates producer ids. An id is never returned twice.
pub trait ProducerIdGenerator: Send + Sync + 'static {
    fn next(&self) -> BoxFuture<'_, Result<i64, ResponseError>>;

    /// Whether this cluster was restored from a backup, and the id was allocated before that backup.
    fn is_from_before_restore(&self, _id: i64) -> bool {
        false
    }
}

/// Coordinates the transactional ids of this broker's partitions while [`Coordinator::run`] runs.
pub struct TransactionCoordinator {
    pub(super) settings: TransactionCoordinatorSettings,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) runtime: CoordinatorRuntime<TransactionHandle>,
    pub(super) markers: Arc<dyn MarkerWriter>,
    pub(super) producer_ids: Arc<dyn ProducerIdGenerator>,
    pub(super) timed_out_count: AtomicUsize,
    /// Notified when a transactional id is created or loaded. The periodic check for timeouts starts only then.
    pub(super) id_added: tokio::sync::Notify,
    pub(super) pattern_queue: WorkQueue,
    pub(super) open_partition_bytes: Arc<Holdings>,
    memory_limit_logged_at: parking_lot::Mutex<Option<Instant>>,
}

enum InitOutcome {
    Initialized(ProducerIdAndEpoch),
    AbortedOpenTransaction,
}

impl TransactionCoordinator {
    pub fn new(
        settings: TransactionCoordinatorSettings,
        clock: Arc<dyn Clock>,
        log: Arc<dyn StateLog>,
        markers: Arc<dyn MarkerWriter>,
        producer_ids: Arc<dyn ProducerIdGenerator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            clock,
            runtime: CoordinatorRuntime::new(log, ResourceType::TransactionalId, MAX_TRANSACTIONAL_IDS),
            markers,
            producer_ids,
            timed_out_count: AtomicUsize::new(0),
            id_added: tokio::sync::Notify::new(),
            pattern_queue: WorkQueue::default(),
            open_partition_bytes: Arc::default(),
            memory_limit_logged_at: parking_lot::Mutex::default(),
        })
    }

    /// Handles an InitProducerId request that has a transactional id. A producer continues after an error; a new one
    /// passes `None`.
    pub async fn init_producer_id(
        self: &Arc<Self>,
        requester: &Requester,
        id: &str,
        timeout_ms: i32,
        continuing_producer: Option<ProducerIdAndEpoch>,
    ) -> Result<ProducerIdAndEpoch, ResponseError> {
        check_id(id)?;
        if !(1..=self.settings.max_timeout_ms).contains(&timeout_ms) {
            return Err(ResponseError::InvalidTransactionTimeout);
        }

        let coordinator = Arc::clone(self);
        let id = Arc::<str>::from(id);
        let requester = requester.clone();
        self.run_detached(async move {
            let entry = coordinator.find_or_create(&id, timeout_ms, requester).await?;
            coordinator.init_detached(entry, timeout_ms, continuing_producer).await
        })
        .await
    }

    /// If a transaction is open, this aborts it and starts over.
    async fn init_detached(
        self: &Arc<Self>,
        entry: Arc<TransactionEntry>,
        timeout_ms: i32,
        continuing_producer: Option<ProducerIdAndEpoch>,
    ) -> Result<ProducerIdAndEpoch, ResponseError> {
        loop {
            match self.init_or_abort(&entry, timeout_ms, continuing_producer).await? {
                InitOutcome::Initialized(producer) => return Ok(producer),
                // The next attempt begins by waiting for the markers of this abort.
                InitOutcome::AbortedOpenTransaction => {}
            }
        }
    }

    async fn init_or_abort(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        timeout_ms: i32,
        continuing_producer: Option<ProducerIdAndEpoch>,
    ) -> Result<InitOutcome, ResponseError> {
        let mut latest = self.lock_completed(entry).await?;
        let now_ms = self.clock.now_ms();
        match latest.transaction.init(continuing_producer, timeout_ms, now_ms)? {
            InitAction::Unchanged => {}
            InitAction::Store(next_state) => self.append_without_waiting(entry, &mut latest, next_state)?,
            InitAction::ReplaceProducerId => {
                let producer_id = self.producer_ids.next().await?;
                let next_state = latest.transaction.with_new_producer_id(producer_id, timeout_ms, now_ms);
                self.append_without_waiting(entry, &mut latest, next_state)?;
            }
            InitAction::Abort(decision) => {
                self.decide(entry, latest, decision).await?;
                return Ok(InitOutcome::AbortedOpenTransaction);
            }
        }

        let producer = latest.transaction.producer();
        unlock_and_wait_until_durable(latest).await?;
        Ok(InitOutcome::Initialized(producer))
    }

    /// Adds partitions to the producer's transaction, and begins one if none is open. `client_version` is the client's
    /// transaction version.
    pub async fn add_partitions(
        self: &Arc<Self>,
        id: &str,
        producer: ProducerIdAndEpoch,
        partitions: TransactionPartitions,
        client_version: i16,
    ) -> Result<(), ResponseError> {
        let entry = self.find(id)?;
        if let Some(state_write) = durable_if_already_added(&entry, producer, &partitions, client_version) {
            return state_write.await;
        }

        let coordinator = Arc::clone(self);
        self.run_detached(async move { coordinator.add_detached(&entry, producer, &partitions, client_version).await })
            .await
    }

    async fn add_detached(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        producer: ProducerIdAndEpoch,
        partitions: &TransactionPartitions,
        client_version: i16,
    ) -> Result<(), ResponseError> {
        let mut latest = self.lock_completed(entry).await?;
        let now_ms = self.clock.now_ms();
        if let Some(next_state) = latest.transaction.add(producer, partitions, client_version, now_ms)? {
            let partition_count: usize = next_state.partitions.values().map(|indexes| indexes.len()).sum();
            if partition_count > MAX_PARTITIONS {
                return Err(ResponseError::InvalidRequest);
            }
            self.admit_partitions(&entry.id, &latest, &next_state)?;
            self.append_without_waiting(entry, &mut latest, next_state)?;
        }

        unlock_and_wait_until_durable(latest).await
    }

    /// Refuses a state whose partitions do not fit into the memory. Clients retry, and transactions end or time out meanwhile.
    fn admit_partitions(&self, id: &str, latest: &LatestTransaction, next: &Transaction) -> Result<(), ResponseError> {
        let limit = SharedLimit::fixed(MAX_OPEN_TRANSACTION_BYTES);
        let principal = latest.memory.holder();
        let increase = next.partition_bytes().saturating_sub(latest.transaction.partition_bytes());
        if self.open_partition_bytes.admits_at(limit, self.open_partition_bytes.total(), principal, increase) {
            return Ok(());
        }

        let mut logged_at = self.memory_limit_logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                transactional_id = id,
                principal,
                limit_bytes = limit.0,
                largest_holders = ?self.open_partition_bytes.largest(),
                "memory limit of open transactions reached: no partitions are added until transactions end; see `lockgate transaction list`"
            );
        }
        Err(ResponseError::CoordinatorNotAvailable)
    }

    /// Waits for the markers of a decided transaction. A marker that arrives later would otherwise end the producer's
    /// next transaction.
    pub async fn wait_for_completion(&self, id: &str) -> Result<(), ResponseError> {
        let entry = self.find(id)?;
        let _guard = self.lock_completed(&entry).await?;
        Ok(())
    }

    /// Returns the partitions that do not belong to the producer's open transaction.
    pub async fn verify_partitions(
        &self,
        id: &str,
        producer: ProducerIdAndEpoch,
        partitions: &TransactionPartitions,
    ) -> Result<TransactionPartitions, ResponseError> {
        let entry = self.find(id)?;
        let latest = self.lock_completed(&entry).await?;
        let missing_partitions = latest.transaction.verify(producer, partitions)?;
        unlock_and_wait_until_durable(latest).await?;
        Ok(missing_partitions)
    }

    /// Handles an EndTxn request. When the decision is durable, returns the producer id and epoch for the next transaction.
    pub async fn end_transaction(
        self: &Arc<Self>,
        id: &str,
        producer: ProducerIdAndEpoch,
        commit: bool,
        client_version: i16,
    ) -> Result<ProducerIdAndEpoch, ResponseError> {
        let entry = self.find(id)?;
        let coordinator = Arc::clone(self);
        self.run_detached(async move { coordinator.end_detached(&entry, producer, commit, client_version).await }).await
    }

    async fn end_detached(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        producer: ProducerIdAndEpoch,
        commit: bool,
        client_version: i16,
    ) -> Result<ProducerIdAndEpoch, ResponseError> {
        let latest = self.lock_completed(entry).await?;
        let transaction = &latest.transaction;
        let needs_producer_id = match transaction.end(producer, commit, client_version)? {
            // The transaction is complete, so its decision is durable.
            EndAction::AlreadyEnded => return Ok(transaction.producer()),
            EndAction::Prepare { needs_producer_id } => needs_producer_id,
        };

        // A transaction cannot commit if one of its topics was deleted while it was open.
        if commit && self.has_lost_topic(&latest) {
            self.abort_for_lost_topic(entry, latest).await?;
            return Err(ResponseError::ProducerFenced);
        }

        let now_ms = self.clock.now_ms();
        let decision = if client_version >= TRANSACTION_VERSION_2 {
            // These clients get a new epoch after each transaction, or a new producer id if the epochs are used up.
            let next_id = if needs_producer_id { Some(self.producer_ids.next().await?) } else { None };
            transaction.prepared_with_bump(commit, client_version, next_id, now_ms)
        } else {
            transaction.prepared(commit, now_ms)
        };

        let next_producer = decision.next_producer();
        self.decide(entry, latest, decision).await?;
        Ok(next_producer)
    }

    /// Runs a change to its end, even if the client disconnects.
    pub(super) async fn run_detached<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, ResponseError>> + Send + 'static,
    ) -> Result<T, ResponseError> {
        self.runtime.tasks.spawn(work).await.unwrap_or(Err(ResponseError::CoordinatorNotAvailable))
    }

    /// Locks the transaction. If it is decided, this first waits until it is complete.
    pub(super) async fn lock_completed<'a>(
        &self,
        entry: &'a TransactionEntry,
    ) -> Result<MutexGuard<'a, LatestTransaction>, ResponseError> {
        let deadline = Instant::now() + COMPLETION_TIMEOUT;
        loop {
            // Register before reading the status, so that a completion in between is not missed.
            let mut completion = std::pin::pin!(entry.completed.notified());
            completion.as_mut().enable();

            let latest = entry.latest.lock().await;
            let status = latest.transaction.status;
            if status == TransactionStatus::Dead {
                // The id has expired in the meantime. The client's next request finds a new entry.
                return Err(ResponseError::NotCoordinator);
            }
            if !status.is_prepared() {
                return Ok(latest);
            }

            drop(latest);
            timeout_at(deadline, completion).await.map_err(|_| ResponseError::ConcurrentTransactions)?;
        }
    }

    /// Stores the decision to commit or abort. Markers are written once the decision is durable.
    pub(super) async fn decide(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        mut latest: MutexGuard<'_, LatestTransaction>,
        decision: Transaction,
    ) -> Result<(), ResponseError> {
        let decision_write = self.append_state(entry, &mut latest, decision)?;
        drop(latest);
        decision_write.await?;
        self.spawn_completion(entry, DecisionSource::Request);
        Ok(())
    }

    /// Like [`Self::append_state`], for a caller that waits later, with [`unlock_and_wait_until_durable`].
    fn append_without_waiting(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        latest: &mut LatestTransaction,
        next_state: Transaction,
    ) -> Result<(), ResponseError> {
        let _state_write = self.append_state(entry, latest, next_state)?;
        Ok(())
    }

    /// Appends a state and puts it into `latest`, where later requests see it at once. Returns a copy of `latest.durable`, which
    /// resolves when the state is durable. The caller must not be cancelled before that.
    pub(super) fn append_state(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        latest: &mut LatestTransaction,
        next: Transaction,
    ) -> Result<DurableFuture, ResponseError> {
        let append = self.append_record(entry, Some(encode_value(&next)))?;

        let topics_need_bucket = self.transaction_needs_bucket(&next, latest.needs_bucket);
        // InitProducerId always waits for the bucket. If its state were lost, a second producer would get the same epoch,
        // and its records would look like duplicates.
        let is_init = next.status == TransactionStatus::Empty;
        latest.durable = if topics_need_bucket || is_init { self.persist_after(entry, append) } else { append };
        latest.needs_bucket = topics_need_bucket;

        // The timeout starts when a transaction begins. Adding partitions to an open one does not extend it.
        let was_open = latest.transaction.status == TransactionStatus::Ongoing;
        if !was_open {
            latest.times_out_at = Instant::now() + next.full_timeout();
        }
        self.note_future_dated_deletions(latest, &next);
        latest.memory.set(next.partition_bytes());
        latest.transaction = next;
        Ok(latest.durable.clone())
    }

    /// Whether a state has to reach the bucket because of the transaction's topics.
    ///
    /// If writes to one of them wait for the bucket, the loss of a journal could lose the state but keep the transaction's
    /// records. So from the state that adds such a topic, all states wait for the bucket until the transaction is complete.
    fn transaction_needs_bucket(&self, state: &Transaction, previous_state_needed_it: bool) -> bool {
        let is_open_or_decided = state.status == TransactionStatus::Ongoing || state.status.is_prepared();
        if !is_open_or_decided {
            return false;
        }

        // `is_outlived_by` is true if the topic's writes wait for the bucket, while the coordinator's wait only for a journal.
        previous_state_needed_it || state.partitions.keys().any(|topic| self.runtime.log.is_outlived_by(topic))
    }

    /// Returns a future that waits for `append`, and then until the bucket has the entry's records.
    pub(super) fn persist_after(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        append: DurableFuture,
    ) -> DurableFuture {
        let bucket_write = self.runtime.log.persist(entry.partition);
        let coordinator = Arc::clone(self);
        let entry = Arc::clone(entry);

        let both_writes = async move {
            append.await?;
            // If this fails, the record is still in the log. The partition is reloaded, because only a load would resume
            // the completion of a decided transaction.
            bucket_write.await.map_err(|error| {
                if !error.is_not_leader() {
                    tracing::warn!(transactional_id = %entry.id, %error, "transaction state not stored in the bucket");
                }
                coordinator.reload_partition_of(&entry);
                ResponseError::NotCoordinator
            })
        };
        both_writes.boxed().shared()
    }

    /// Appends the record of a transactional id, or its tombstone if `value` is `None`.
    pub(super) fn append_record(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        value: Option<Bytes>,
    ) -> Result<DurableFuture, ResponseError> {
        let record = NewRecord { key: Some(encode_key(&entry.id)), value, timestamp: self.clock.now_ms() };
        let partition = self.runtime.partitions.partition_for(&entry.id)?;
        let append_to_log = || self.runtime.log.append(entry.partition, &[record]);
        let Some(append_result) = partition.append(entry, append_to_log) else {
            // The entry was unloaded.
            return Err(ResponseError::NotCoordinator);
        };
        let append = append_result.map_err(|error| self.append_failed(entry, &error))?;

        let coordinator = Arc::clone(self);
        let entry = Arc::clone(entry);
        let durability = async move { append.await.map_err(|error| coordinator.append_failed(&entry, &error)) };
        Ok(durability.boxed().shared())
    }

    /// Logs a failed append, reloads the partition if the outcome is unknown, and returns the code for the client.
    fn append_failed(&self, entry: &TransactionEntry, error: &LogError) -> ResponseError {
        let partition = entry.partition;
        if !error.is_not_leader() {
            tracing::warn!(transactional_id = %entry.id, partition, %error, "transaction state cannot be stored");
        }
        if let Some(code) = append_error_code(error) {
            return code;
        }

        self.reload_partition_of(entry);
        ResponseError::NotCoordinator
    }

    pub(super) fn find(&self, id: &str) -> Result<Arc<TransactionEntry>, ResponseError> {
        check_id(id)?;
        self.runtime.partitions.find(id)?.ok_or(ResponseError::InvalidProducerIdMapping)
    }

    async fn find_or_create(
        &self,
        id: &Arc<str>,
        timeout_ms: i32,
        requester: Requester,
    ) -> Result<Arc<TransactionEntry>, ResponseError> {
        let partition = self.runtime.partitions.partition_for(id)?;
        if let Some(entry) = partition.get(id)? {
            return Ok(entry);
        }

        // The new id counts towards the limit of the requester's principal.
        let holder = self.runtime.admit(id, Some(&requester))?;
        let producer_id = self.producer_ids.next().await?;
        let now_ms = self.clock.now_ms();

        let entry = partition.get_or_insert(id, || {
            let coordinator_epoch =
                self.runtime.log.leader_epoch(partition.index).map_err(|_| ResponseError::NotCoordinator)?;
            self.id_added.notify_one();
            let transaction = Transaction::new(producer_id, timeout_ms, now_ms);
            Ok(TransactionHandle::new(transaction, coordinator_epoch, Some(holder), &self.open_partition_bytes, now_ms))
        })?;
        // Store which principal the id counts for, so that the next load knows it too.
        self.runtime.store_holder(&entry, entry.holder.as_ref(), now_ms);
        Ok(entry)
    }

    /// Number of transactions that were aborted by their timeout since the start.
    pub fn timed_out_count(&self) -> usize {
        self.timed_out_count.load(Ordering::Relaxed)
    }
}

async fn unlock_and_wait_until_durable(latest: MutexGuard<'_, LatestTransaction>) -> Result<(), ResponseError> {
    let durability = latest.durable.clone();
    drop(latest);
    durability.await
}

/// The fast path for partitions that the open transaction already has, which needs no task. Returns the future that resolves when
/// they are durable. Returns `None` if a partition is new, the request would be refused, or the transaction is locked.
fn durable_if_already_added(
    entry: &TransactionEntry,
    producer: ProducerIdAndEpoch,
    partitions: &TransactionPartitions,
    client_version: i16,
) -> Option<DurableFuture> {
    let latest = entry.latest.try_lock().ok()?;
    // The time does not matter, because `add` uses it only for a new state, which is discarded here.
    let unused_now_ms = 0;
    match latest.transaction.add(producer, partitions, client_version, unused_now_ms) {
        Ok(None) => Some(latest.durable.clone()),
        Ok(Some(_)) | Err(_) => None,
    }
}

fn check_id(id: &str) -> Result<(), ResponseError> {
    if id.is_empty() || id.len() > MAX_NAME_BYTES { Err(ResponseError::InvalidRequest) } else { Ok(()) }
}
