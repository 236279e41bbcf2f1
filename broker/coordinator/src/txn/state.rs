//! The state machine of a transactional id. It has no I/O: each request returns the next state, for the caller to
//! store, or an error. The transitions are those of Kafka's transaction coordinator, including KIP-890.
//!
//! ```text
//! Empty -> Ongoing -> PrepareCommit -> CompleteCommit
//!                  -> PrepareAbort  -> CompleteAbort
//! ```
//!
//! A transaction is *prepared*, or *decided*, while its markers are being written. From a complete state the next transaction
//! goes to `Ongoing` again. Raising (*bumping*) the epoch fences the producer that has the old one. When the epochs of a
//! producer id are *exhausted*, the transactional id gets a new producer id.
//!
//! For example, a client of transaction version 2 gets a new epoch with each commit, until those of its id 7 are exhausted:
//!
//! | after            | status         | `producer_id` | `epoch` | `next_producer_id` | `previous_producer_id` |
//! | ---------------- | -------------- | ------------- | ------- | ------------------ | ---------------------- |
//! | InitProducerId   | Empty          | 7             | 0       |                    |                        |
//! | a first write    | Ongoing        | 7             | 0       |                    |                        |
//! | EndTxn           | PrepareCommit  | 7             | 1       |                    |                        |
//! | the markers      | CompleteCommit | 7             | 1       |                    |                        |
//! | many more        | Ongoing        | 7             | 32766   |                    |                        |
//! | EndTxn           | PrepareCommit  | 7             | 32767   | 8                  |                        |
//! | the markers      | CompleteCommit | 8             | 0       |                    | 7                      |
//!
//! The methods `init`, `add`, `verify` and `end` judge a request. Those named by a participle (`initialized`, `prepared`,
//! `completed`) check nothing, and only build the next state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;

/// Partition indexes by topic.
pub type TransactionPartitions = BTreeMap<Arc<str>, BTreeSet<i32>>;
pub type ProducerIdAndEpoch = (i64, i16);

/// The epoch before the first InitProducerId.
const NO_EPOCH: i16 = -1;
/// The highest epoch that a producer gets. `i16::MAX` is reserved for the marker that fences a producer.
const LAST_EPOCH: i16 = i16::MAX - 1;
/// The transaction version (KIP-890) from which on each transaction has its own epoch.
pub const TRANSACTION_VERSION_2: i16 = 2;
/// The `started_ms` of a producer that has not begun a transaction yet.
pub(super) const NOT_STARTED: i64 = -1;

/// The status of a transactional id, with Kafka's numbers and names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
pub enum TransactionStatus {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
    /// The id has expired, or was deleted.
    Dead = 6,
    PrepareEpochFence = 7,
}

impl TransactionStatus {
    pub const ALL: [TransactionStatus; 8] = [
        TransactionStatus::Empty,
        TransactionStatus::Ongoing,
        TransactionStatus::PrepareCommit,
        TransactionStatus::PrepareAbort,
        TransactionStatus::CompleteCommit,
        TransactionStatus::CompleteAbort,
        TransactionStatus::Dead,
        TransactionStatus::PrepareEpochFence,
    ];

    pub(super) fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|status| *status as i8 == code)
    }

    pub fn name(self) -> &'static str {
        match self {
            TransactionStatus::Empty => "Empty",
            TransactionStatus::Ongoing => "Ongoing",
            TransactionStatus::PrepareCommit => "PrepareCommit",
            TransactionStatus::PrepareAbort => "PrepareAbort",
            TransactionStatus::CompleteCommit => "CompleteCommit",
            TransactionStatus::CompleteAbort => "CompleteAbort",
            TransactionStatus::Dead => "Dead",
            TransactionStatus::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// Whether commit or abort is decided, but the transaction markers may not all be written yet.
    pub(super) fn is_prepared(self) -> bool {
        matches!(self, TransactionStatus::PrepareCommit | TransactionStatus::PrepareAbort)
    }

    /// Whether the id exists, and has no transaction that is open or being ended.
    fn is_idle(self) -> bool {
        matches!(self, TransactionStatus::Empty | TransactionStatus::CompleteCommit | TransactionStatus::CompleteAbort)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer_id: i64,
    /// The producer id before this one, whose epochs are exhausted.
    pub previous_producer_id: Option<i64>,
    /// The producer id after this transaction, if the epochs of the current one are exhausted.
    pub next_producer_id: Option<i64>,
    pub epoch: i16,
    /// The epoch that the producer had before its own request last bumped it, so that a retry gets the same answer. It is -1 if
    /// there is no such epoch, and is not stored.
    ///
    /// If an InitProducerId with epoch 4 is answered with 5, this is 4. Another one with 4 gets 5 again, and one with 3 is fenced.
    pub last_epoch: i16,
    pub timeout_ms: i32,
    pub status: TransactionStatus,
    pub partitions: TransactionPartitions,
    /// Start of the transaction (ms since 1970), or -1 before the first one.
    pub started_ms: i64,
    pub updated_ms: i64,
    /// Transaction version of the client that last began or ended a transaction.
    pub client_version: i16,
}

/// What the coordinator does for InitProducerId.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum InitAction {
    Store(Transaction),
    /// A retry: the current state is the answer.
    Unchanged,
    /// The epochs are exhausted: store [`Transaction::with_new_producer_id`].
    ReplaceProducerId,
    /// Abort the open transaction, then try again.
    Abort(Transaction),
}

/// What the producer id and epoch in an InitProducerId say about its sender.
enum InitSender {
    /// It has the current id and epoch.
    Current,
    /// It has the id or epoch that was replaced last, and no transaction is open. So it repeats the request that replaced them.
    Retrying,
    /// Any other sender.
    Fenced,
}

/// What the coordinator does for EndTxn.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum EndAction {
    Prepare {
        /// Whether the next transaction needs a new producer id, because the epochs are exhausted.
        needs_producer_id: bool,
    },
    /// A retry: the transaction has ended this way.
    AlreadyEnded,
}

impl Transaction {
    pub(super) fn new(producer_id: i64, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            producer_id,
            previous_producer_id: None,
            next_producer_id: None,
            epoch: NO_EPOCH,
            last_epoch: NO_EPOCH,
            timeout_ms,
            status: TransactionStatus::Empty,
            partitions: TransactionPartitions::new(),
            started_ms: NOT_STARTED,
            updated_ms: now_ms,
            client_version: 0,
        }
    }

    /// An estimate of the memory that the transaction's partitions take.
    pub(super) fn partition_bytes(&self) -> u64 {
        /// A topic's place in the map, the counters of its name, and the first node of its set.
        const TOPIC_BYTES: usize = 160;
        const PARTITION_BYTES: usize = 12;

        let topics = self.partitions.iter();
        topics.map(|(name, indexes)| (TOPIC_BYTES + name.len() + PARTITION_BYTES * indexes.len()) as u64).sum()
    }

    pub(super) fn producer(&self) -> ProducerIdAndEpoch {
        (self.producer_id, self.epoch)
    }

    /// Producer id and epoch after this transaction.
    pub(super) fn next_producer(&self) -> ProducerIdAndEpoch {
        match self.next_producer_id {
            Some(id) => (id, 0),
            None => self.producer(),
        }
    }

    /// Checks that a request comes from the current producer id and epoch.
    fn check(&self, (id, epoch): ProducerIdAndEpoch) -> Result<(), ResponseError> {
        if id != self.producer_id {
            return Err(ResponseError::InvalidProducerIdMapping);
        }
        if epoch == self.epoch { Ok(()) } else { Err(ResponseError::ProducerFenced) }
    }

    /// Decides on an InitProducerId by a new producer, or by the `current` one to continue after an error (KIP-360). The
    /// caller has waited for the markers of a decided transaction.
    pub(super) fn init(
        &self,
        current: Option<ProducerIdAndEpoch>,
        timeout_ms: i32,
        now_ms: i64,
    ) -> Result<InitAction, ResponseError> {
        let is_initialized = self.epoch != NO_EPOCH;
        if is_initialized && let Some(producer) = current {
            match self.classify_init_sender(producer) {
                InitSender::Current => {}
                InitSender::Retrying => return Ok(InitAction::Unchanged),
                InitSender::Fenced => return Err(ResponseError::ProducerFenced),
            }
        }

        let sender_epoch = current.map_or(NO_EPOCH, |(_, epoch)| epoch);
        if self.status == TransactionStatus::Ongoing {
            let decision = Self { last_epoch: sender_epoch, ..self.prepared_abort_with_bump(now_ms) };
            return Ok(InitAction::Abort(decision));
        }
        if self.are_epochs_exhausted() {
            return Ok(InitAction::ReplaceProducerId);
        }
        let next = Self { epoch: self.epoch + 1, last_epoch: sender_epoch, ..self.initialized(timeout_ms, now_ms) };
        Ok(InitAction::Store(next))
    }

    fn are_epochs_exhausted(&self) -> bool {
        self.epoch >= LAST_EPOCH
    }

    /// Whether this is the previous producer id, with the epoch at which it was replaced.
    fn is_exhausted_predecessor(&self, (id, epoch): ProducerIdAndEpoch) -> bool {
        self.previous_producer_id == Some(id) && epoch >= LAST_EPOCH
    }

    fn classify_init_sender(&self, sender: ProducerIdAndEpoch) -> InitSender {
        let has_replaced_id = self.is_exhausted_predecessor(sender);
        if !has_replaced_id && sender == self.producer() {
            return InitSender::Current;
        }

        let has_replaced_epoch = sender == (self.producer_id, self.last_epoch);
        // If a transaction has begun since the first request, this cannot be a retry of it.
        let may_retry = self.status != TransactionStatus::Ongoing;
        if may_retry && (has_replaced_id || has_replaced_epoch) { InitSender::Retrying } else { InitSender::Fenced }
    }

    /// Returns the state after an InitProducerId, except for the epochs, which the caller sets.
    fn initialized(&self, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            timeout_ms,
            status: TransactionStatus::Empty,
            partitions: TransactionPartitions::new(),
            started_ms: NOT_STARTED,
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    pub(super) fn with_new_producer_id(&self, producer_id: i64, timeout_ms: i32, now_ms: i64) -> Self {
        let previous_producer_id = Some(self.producer_id);
        Self {
            producer_id,
            previous_producer_id,
            epoch: 0,
            last_epoch: NO_EPOCH,
            ..self.initialized(timeout_ms, now_ms)
        }
    }

    /// Returns the state with these partitions; `None` if the open transaction has them all.
    pub(super) fn add(
        &self,
        producer: ProducerIdAndEpoch,
        partitions: &TransactionPartitions,
        client_version: i16,
        now_ms: i64,
    ) -> Result<Option<Self>, ResponseError> {
        self.check(producer)?;
        if self.status.is_prepared() {
            return Err(ResponseError::ConcurrentTransactions);
        }
        let is_ongoing = self.status == TransactionStatus::Ongoing;
        if is_ongoing && self.missing(partitions).is_empty() {
            return Ok(None);
        }

        let mut next = self.clone();
        if !is_ongoing {
            // These partitions begin a new transaction.
            next.partitions.clear();
            next.started_ms = now_ms;
        }
        for (topic, indexes) in partitions {
            next.partitions.entry(Arc::clone(topic)).or_default().extend(indexes);
        }
        Ok(Some(Self { status: TransactionStatus::Ongoing, updated_ms: now_ms, client_version, ..next }))
    }

    /// Returns the partitions that do not belong to the producer's open transaction.
    pub(super) fn verify(
        &self,
        producer: ProducerIdAndEpoch,
        partitions: &TransactionPartitions,
    ) -> Result<TransactionPartitions, ResponseError> {
        self.check(producer)?;
        match self.status {
            TransactionStatus::Ongoing => Ok(self.missing(partitions)),
            status if status.is_prepared() => Err(ResponseError::ConcurrentTransactions),
            _ => Ok(partitions.clone()),
        }
    }

    /// Returns those of `partitions` that the transaction does not have.
    fn missing(&self, partitions: &TransactionPartitions) -> TransactionPartitions {
        let mut missing = TransactionPartitions::new();
        for (topic, indexes) in partitions {
            let missing_indexes: BTreeSet<i32> = match self.partitions.get(topic) {
                Some(own_indexes) => indexes.difference(own_indexes).copied().collect(),
                None => indexes.clone(),
            };
            if !missing_indexes.is_empty() {
                missing.insert(Arc::clone(topic), missing_indexes);
            }
        }
        missing
    }

    /// Decides on an EndTxn. The caller has waited for the markers of a decided transaction.
    pub(super) fn end(
        &self,
        producer: ProducerIdAndEpoch,
        commit: bool,
        client_version: i16,
    ) -> Result<EndAction, ResponseError> {
        if client_version >= TRANSACTION_VERSION_2 {
            self.end_with_epoch_bump(producer, commit)
        } else {
            self.end_in_same_epoch(producer, commit)
        }
    }

    /// Decides on the EndTxn of a client that gets a new epoch after each transaction. Its retry is recognized by the old epoch.
    fn end_with_epoch_bump(&self, producer: ProducerIdAndEpoch, commit: bool) -> Result<EndAction, ResponseError> {
        if self.ran_last_completed_transaction(producer) {
            // The sender's transaction is over. This is a valid retry only if it asks for the same outcome.
            let was_committed = self.status == TransactionStatus::CompleteCommit;
            return if commit == was_committed {
                Ok(EndAction::AlreadyEnded)
            } else if was_committed {
                Err(ResponseError::InvalidTxnState)
            } else {
                // The transaction has timed out. Kafka Streams recovers from this error, but not from an invalid state.
                Err(ResponseError::ProducerFenced)
            };
        }

        self.check(producer)?;
        // An abort is accepted even if no transaction is open: the producer may not know whether its transaction has reached the
        // coordinator, and needs a new epoch in either case.
        let aborts_without_transaction = !commit && self.status.is_idle();
        if self.status == TransactionStatus::Ongoing || aborts_without_transaction {
            Ok(EndAction::Prepare { needs_producer_id: self.are_epochs_exhausted() })
        } else {
            Err(ResponseError::InvalidTxnState)
        }
    }

    /// Decides on the EndTxn of an older client. It keeps its epoch, so its retry is recognized by the outcome.
    fn end_in_same_epoch(&self, producer: ProducerIdAndEpoch, commit: bool) -> Result<EndAction, ResponseError> {
        self.check(producer)?;

        let outcome = if commit { TransactionStatus::CompleteCommit } else { TransactionStatus::CompleteAbort };
        if self.status == TransactionStatus::Ongoing {
            Ok(EndAction::Prepare { needs_producer_id: false })
        } else if self.status == outcome {
            Ok(EndAction::AlreadyEnded)
        } else {
            Err(ResponseError::InvalidTxnState)
        }
    }

    /// Whether this is the id and epoch with which the last completed transaction ran.
    pub(super) fn ran_last_completed_transaction(&self, (id, epoch): ProducerIdAndEpoch) -> bool {
        // The epoch alone does not tell: InitProducerId also increases it, but leaves the status `Empty`.
        if !matches!(self.status, TransactionStatus::CompleteCommit | TransactionStatus::CompleteAbort) {
            return false;
        }

        // Ending a transaction has either bumped the epoch, or replaced an exhausted producer id by a new one with epoch 0.
        let is_previous_epoch = id == self.producer_id && epoch.checked_add(1) == Some(self.epoch);
        let is_previous_id = self.is_exhausted_predecessor((id, epoch)) && self.epoch == 0;
        is_previous_epoch || is_previous_id
    }

    /// The decision to commit or abort.
    pub(super) fn prepared(&self, commit: bool, now_ms: i64) -> Self {
        let status = if commit { TransactionStatus::PrepareCommit } else { TransactionStatus::PrepareAbort };
        Self { status, updated_ms: now_ms, ..self.clone() }
    }

    fn prepared_abort(&self, now_ms: i64) -> Self {
        Self { status: TransactionStatus::PrepareAbort, updated_ms: now_ms, ..self.clone() }
    }

    fn prepared_abort_with_bump(&self, now_ms: i64) -> Self {
        Self { epoch: self.epoch.saturating_add(1), ..self.prepared_abort(now_ms) }
    }

    /// Like [`Self::prepared`], from [`TRANSACTION_VERSION_2`] on: with the epoch for the next transaction, or a new
    /// producer id if the epochs are exhausted.
    pub(super) fn prepared_with_bump(
        &self,
        commit: bool,
        client_version: i16,
        next_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Self {
        let mut next = self.prepared(commit, now_ms);
        // In an abort without an open transaction, any partitions are left from the previous one, and need no marker.
        if self.status != TransactionStatus::Ongoing {
            next.partitions.clear();
        }
        next.last_epoch = self.epoch;
        next.epoch = self.epoch.saturating_add(1);
        next.client_version = client_version;
        next.next_producer_id = next_producer_id;
        next
    }

    /// The state when all markers are written.
    pub(super) fn completed(&self, now_ms: i64) -> Self {
        let status = match self.status {
            TransactionStatus::PrepareCommit => TransactionStatus::CompleteCommit,
            _ => TransactionStatus::CompleteAbort,
        };
        let (producer_id, epoch) = self.next_producer();
        let has_new_producer_id = producer_id != self.producer_id;

        Self {
            producer_id,
            epoch,
            previous_producer_id: if has_new_producer_id { Some(self.producer_id) } else { self.previous_producer_id },
            next_producer_id: None,
            status,
            partitions: TransactionPartitions::new(),
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    pub(super) fn full_timeout(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.timeout_ms).unwrap_or(0))
    }

    /// Time until an open transaction times out, by the wall clock. If the clock was set back since the start, the full
    /// timeout.
    pub(super) fn time_left(&self, now_ms: i64) -> Duration {
        let timeout_ms = i64::from(self.timeout_ms).max(0);
        let elapsed_ms = now_ms.saturating_sub(self.started_ms);
        let left_ms = timeout_ms.saturating_sub(elapsed_ms).clamp(0, timeout_ms);
        Duration::from_millis(left_ms.unsigned_abs())
    }

    /// The decision to abort after a timeout. The higher epoch fences the producer.
    pub(super) fn aborted_by_timeout(&self, now_ms: i64) -> Self {
        Self { last_epoch: NO_EPOCH, ..self.prepared_abort_with_bump(now_ms) }
    }

    /// The state in a restored cluster. The producer may have reached any later epoch since the backup, and could commit
    /// a transaction of which only a part was restored. The largest epoch, which no producer has, fences it and makes
    /// the next InitProducerId assign a new producer id.
    pub(super) fn fenced_by_restore(self, now_ms: i64) -> Self {
        let decided = if self.status == TransactionStatus::Ongoing { self.prepared_abort(now_ms) } else { self };
        Self { epoch: i16::MAX, last_epoch: NO_EPOCH, previous_producer_id: None, next_producer_id: None, ..decided }
    }

    /// Returns whether the transactional id has not been used for `expiration_ms`.
    ///
    /// This also resets an idle id's `updated_ms` to now if it is in the future, as it is after the clock was set back.
    pub(super) fn is_expired(&mut self, expiration_ms: i64, now_ms: i64) -> bool {
        if !self.status.is_idle() {
            return false;
        }

        self.updated_ms = self.updated_ms.min(now_ms);
        now_ms.saturating_sub(self.updated_ms) >= expiration_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn::tests::{ABORT, COMMIT};

    const TIMEOUT: i32 = 1_000;

    fn parts(index: i32) -> TransactionPartitions {
        [(Arc::from("t"), [index].into())].into()
    }

    fn initialized() -> Transaction {
        match Transaction::new(7, TIMEOUT, 0).init(None, TIMEOUT, 0) {
            Ok(InitAction::Store(next)) => next,
            other => panic!("{other:?}"),
        }
    }

    fn ongoing(version: i16) -> Transaction {
        let added = initialized().add((7, 0), &parts(1), version, 10).expect("added");
        added.expect("a new state")
    }

    #[test]
    fn transaction_version_1_keeps_epoch() {
        let transaction = ongoing(1);
        assert_eq!(
            (transaction.status, transaction.started_ms, transaction.epoch),
            (TransactionStatus::Ongoing, 10, 0)
        );
        assert_eq!(transaction.add((7, 0), &parts(1), 1, 11), Ok(None));
        assert_eq!(transaction.end((7, 0), COMMIT, 1), Ok(EndAction::Prepare { needs_producer_id: false }));
        let prepared = transaction.prepared(COMMIT, 12);
        assert_eq!(prepared.add((7, 0), &parts(2), 1, 13), Err(ResponseError::ConcurrentTransactions));
        let complete = prepared.completed(14);
        assert_eq!((complete.status, complete.producer()), (TransactionStatus::CompleteCommit, (7, 0)));
        assert!(complete.partitions.is_empty());
        assert_eq!(complete.end((7, 0), COMMIT, 1), Ok(EndAction::AlreadyEnded));
        assert_eq!(complete.end((7, 0), ABORT, 1), Err(ResponseError::InvalidTxnState));
        assert_eq!(initialized().end((7, 0), COMMIT, 1), Err(ResponseError::InvalidTxnState));
    }

    #[test]
    fn commit_after_a_timeout_fences_the_producer() {
        let aborted = ongoing(2).prepared_with_bump(ABORT, 2, None, 12).completed(14);
        assert_eq!(aborted.end((7, 0), COMMIT, 2), Err(ResponseError::ProducerFenced));
        assert_eq!(aborted.end((7, 0), ABORT, 2), Ok(EndAction::AlreadyEnded));
    }

    #[test]
    fn transaction_version_2_increases_epoch_at_end() {
        let transaction = ongoing(2);
        let complete = transaction.prepared_with_bump(COMMIT, 2, None, 12).completed(14);
        assert_eq!((complete.status, complete.producer()), (TransactionStatus::CompleteCommit, (7, 1)));
        assert_eq!(complete.end((7, 0), COMMIT, 2), Ok(EndAction::AlreadyEnded), "a retry");
        assert_eq!(complete.end((7, 0), ABORT, 2), Err(ResponseError::InvalidTxnState));
        assert_eq!(
            complete.end((7, 1), ABORT, 2),
            Ok(EndAction::Prepare { needs_producer_id: false }),
            "an abort without a transaction"
        );
        assert_eq!(complete.end((7, 1), COMMIT, 2), Err(ResponseError::InvalidTxnState));
        assert_eq!(complete.add((7, 0), &parts(1), 2, 15), Err(ResponseError::ProducerFenced));
        let nothing = complete.prepared_with_bump(ABORT, 2, None, 16);
        assert!(nothing.partitions.is_empty());
        assert_eq!(nothing.completed(17).producer(), (7, 2));
    }

    #[test]
    fn exhausted_epochs_replace_producer_id() {
        let last = Transaction { epoch: LAST_EPOCH, ..ongoing(2) };
        assert_eq!(last.end((7, LAST_EPOCH), COMMIT, 2), Ok(EndAction::Prepare { needs_producer_id: true }));
        let prepared = last.prepared_with_bump(COMMIT, 2, Some(70), 1);
        assert_eq!((prepared.producer(), prepared.next_producer()), ((7, i16::MAX), (70, 0)));
        let complete = prepared.completed(2);
        assert_eq!((complete.producer(), complete.previous_producer_id), ((70, 0), Some(7)));
        assert_eq!(complete.end((7, LAST_EPOCH), COMMIT, 2), Ok(EndAction::AlreadyEnded));
        assert_eq!(complete.init(Some((7, LAST_EPOCH)), TIMEOUT, 3), Ok(InitAction::Unchanged));
        let idle = Transaction { epoch: LAST_EPOCH, ..initialized() };
        assert_eq!(idle.init(None, TIMEOUT, 3), Ok(InitAction::ReplaceProducerId));
        assert_eq!(idle.with_new_producer_id(8, TIMEOUT, 4).producer(), (8, 0));
    }

    #[test]
    fn init_aborts_open_transaction_and_fences_producer() {
        let transaction = ongoing(1);
        let Ok(InitAction::Abort(aborted)) = transaction.init(None, TIMEOUT, 20) else { panic!("no open transaction") };
        assert_eq!((aborted.status, aborted.epoch), (TransactionStatus::PrepareAbort, 1));
        let complete = aborted.completed(21);
        let Ok(InitAction::Store(next)) = complete.init(None, 500, 22) else { panic!("an incomplete end") };
        assert_eq!((next.epoch, next.timeout_ms, next.status), (2, 500, TransactionStatus::Empty));
        assert_eq!(next.add((7, 0), &parts(1), 1, 23), Err(ResponseError::ProducerFenced));
        assert_eq!(next.add((8, 2), &parts(1), 1, 23), Err(ResponseError::InvalidProducerIdMapping));
        assert_eq!(next.end((7, 0), COMMIT, 1), Err(ResponseError::ProducerFenced));
    }

    #[test]
    fn init_without_open_transaction_fences_producer() {
        let complete = ongoing(2).prepared_with_bump(COMMIT, 2, None, 12).completed(14);
        let Ok(InitAction::Store(next)) = complete.init(None, TIMEOUT, 15) else { panic!("an incomplete end") };
        let transaction = next.add(next.producer(), &parts(1), 2, 16).expect("added").expect("a new state");
        for state in [next, transaction] {
            for commit in [COMMIT, ABORT] {
                assert_eq!(state.end(complete.producer(), commit, 2), Err(ResponseError::ProducerFenced));
            }
        }
    }

    #[test]
    fn init_with_current_epoch_is_idempotent() {
        let complete = ongoing(1).prepared(ABORT, 1).completed(2);
        let Ok(InitAction::Store(next)) = complete.init(Some((7, 0)), TIMEOUT, 3) else { panic!("an incomplete end") };
        assert_eq!(next.producer(), (7, 1));
        assert_eq!(next.init(Some((7, 0)), TIMEOUT, 4), Ok(InitAction::Unchanged), "a retry");
        assert_eq!(next.init(Some((9, 0)), TIMEOUT, 4), Err(ResponseError::ProducerFenced));
        let Ok(InitAction::Store(later)) = next.init(None, TIMEOUT, 5) else { panic!("an incomplete end") };
        assert_eq!(later.init(Some((7, 0)), TIMEOUT, 6), Err(ResponseError::ProducerFenced));
    }

    #[test]
    fn verify_returns_partitions_outside_open_transaction() {
        let transaction = ongoing(1);
        assert_eq!(transaction.verify((7, 0), &parts(1)), Ok(TransactionPartitions::new()));
        assert_eq!(transaction.verify((7, 0), &parts(2)), Ok(parts(2)));
        assert_eq!(transaction.verify((7, 1), &parts(1)), Err(ResponseError::ProducerFenced));
        assert_eq!(
            transaction.prepared(COMMIT, 1).verify((7, 0), &parts(1)),
            Err(ResponseError::ConcurrentTransactions)
        );
        assert_eq!(initialized().verify((7, 0), &parts(1)), Ok(parts(1)));
    }

    #[test]
    fn timeouts_and_expiry_survive_clock_changes() {
        let mut transaction = ongoing(1);
        for (now_ms, left_ms) in
            [(10, 1_000), (400, 610), (1_010, 0), (i64::MAX, 0), (-5_000, 1_000), (i64::MIN, 1_000)]
        {
            assert_eq!(transaction.time_left(now_ms), Duration::from_millis(left_ms), "at {now_ms}");
        }
        let ended = transaction.aborted_by_timeout(2_000);
        assert_eq!((ended.status, ended.epoch), (TransactionStatus::PrepareAbort, 1));
        assert!(!transaction.is_expired(5, 1_000_000));
        assert!(initialized().is_expired(5, 5));
        // The clock was set back: the expiration time starts at the first check.
        let mut idle = Transaction { updated_ms: 1_000_000, ..initialized() };
        assert!(!idle.is_expired(50, 100) && !idle.is_expired(50, 149) && idle.is_expired(50, 150));
    }
}
