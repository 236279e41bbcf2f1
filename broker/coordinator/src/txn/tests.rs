//! The transaction coordinator with a log in memory, including crashes after each append.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_common::clock::ManualClock;
use lockgate_log::records::{NewRecord, Record};
use lockgate_log::{DecodedBatch, EndMarker, LogError, VerificationGuard};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::coordinator::ProducerIdGenerator;
use super::*;
use crate::runtime::{AppendFuture, Coordinator, PartitionOwnership, Requester, StateLog};

const PARTITIONS: i32 = 3;
const ID: &str = "payments";
pub(super) const COMMIT: bool = true;
pub(super) const ABORT: bool = false;

#[derive(Default)]
struct MemoryLog {
    records: Mutex<HashMap<i32, Vec<NewRecord>>>,
    /// Number of further appends that succeed. Later ones fail, as if the machine had stopped.
    durable_appends: AtomicI64,
    epoch: AtomicI64,
    /// Topic `t` is acknowledged by the bucket, and this log by a journal.
    is_outlived: AtomicBool,
    /// Held while the bucket accepts no writes.
    bucket: Arc<tokio::sync::Mutex<()>>,
}

impl StateLog for MemoryLog {
    fn topic(&self) -> &'static str {
        "memory"
    }

    fn open(&self) -> BoxFuture<'_, Result<i32, LogError>> {
        Box::pin(async { Ok(PARTITIONS) })
    }

    fn append(&self, partition: i32, records: &[NewRecord]) -> Result<AppendFuture, LogError> {
        if self.durable_appends.fetch_sub(1, Ordering::SeqCst) <= 0 {
            return Ok(Box::pin(async { Err(LogError::NotLeader) }));
        }
        self.records.lock().entry(partition).or_default().extend_from_slice(records);
        Ok(Box::pin(async { Ok(()) }))
    }

    fn begin_verification(&self, _: i32, _: i64, _: i16) -> Result<Option<VerificationGuard>, LogError> {
        Ok(None)
    }

    fn append_transactional(
        &self,
        _: i32,
        _: &[NewRecord],
        _: (i64, i16),
        _: Option<VerificationGuard>,
    ) -> Result<AppendFuture, LogError> {
        Err(LogError::NotLeader)
    }

    fn append_marker(&self, _: i32, _: EndMarker) -> Result<AppendFuture, LogError> {
        Err(LogError::NotLeader)
    }

    fn is_outlived_by(&self, _: &str) -> bool {
        self.is_outlived.load(Ordering::SeqCst)
    }

    fn persist(&self, _: i32) -> AppendFuture {
        let bucket = self.bucket.clone();
        Box::pin(async move {
            drop(bucket.lock().await);
            Ok(())
        })
    }

    fn leader_epoch(&self, _: i32) -> Result<i32, LogError> {
        Ok(self.epoch.load(Ordering::SeqCst) as i32)
    }

    fn read<'a>(
        &'a self,
        partition: i32,
        visit: &'a mut (dyn FnMut(DecodedBatch) + Send),
    ) -> BoxFuture<'a, Result<(), LogError>> {
        Box::pin(async move {
            let records = self.records.lock().get(&partition).cloned().unwrap_or_default();
            let record = |(offset, record): (usize, NewRecord)| Record {
                offset: offset as i64,
                timestamp: record.timestamp,
                key: record.key,
                value: record.value,
            };
            visit(DecodedBatch::Records(records.into_iter().enumerate().map(record).collect()));
            Ok(())
        })
    }
}

/// Collects markers, or refuses them while `blocked`.
#[derive(Default)]
struct MemoryMarkers {
    written: Mutex<Vec<(String, i32, EndMarker)>>,
    blocked: Mutex<bool>,
    deletions_of_topic_t: Mutex<Vec<(uuid::Uuid, i64)>>,
}

impl MarkerWriter for MemoryMarkers {
    fn write<'a>(&'a self, topic: &'a str, partition: i32, marker: EndMarker) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if *self.blocked.lock() {
                return false;
            }
            self.written.lock().push((topic.to_owned(), partition, marker));
            true
        })
    }

    fn former_topics(&self, _: &str) -> Vec<(uuid::Uuid, i64)> {
        self.deletions_of_topic_t.lock().clone()
    }
}

#[derive(Default)]
struct ProducerIdCounter {
    next: AtomicI64,
    first_after_restore: AtomicI64,
}

impl ProducerIdGenerator for ProducerIdCounter {
    fn next(&self) -> BoxFuture<'_, Result<i64, ResponseError>> {
        Box::pin(async { Ok(self.next.fetch_add(1, Ordering::SeqCst)) })
    }

    fn is_from_before_restore(&self, id: i64) -> bool {
        id < self.first_after_restore.load(Ordering::SeqCst)
    }
}

struct Partition(i32);

/// The client's transaction version.
struct ClientVersion(i16);

struct CoordinatorFixture {
    memory: Arc<MemoryLog>,
    markers: Arc<MemoryMarkers>,
    clock: Arc<ManualClock>,
    ids: Arc<ProducerIdCounter>,
    coordinator: Arc<TransactionCoordinator>,
    stop: CancellationToken,
}

impl CoordinatorFixture {
    async fn new() -> Self {
        let memory = Arc::new(MemoryLog::default());
        memory.durable_appends.store(i64::MAX, Ordering::SeqCst);
        let markers = Arc::default();
        let clock = Arc::new(ManualClock::at(1_000));
        let ids = Arc::default();
        Self::start(memory, markers, clock, ids).await
    }

    async fn start(
        memory: Arc<MemoryLog>,
        markers: Arc<MemoryMarkers>,
        clock: Arc<ManualClock>,
        ids: Arc<ProducerIdCounter>,
    ) -> Self {
        memory.epoch.fetch_add(1, Ordering::SeqCst);
        let settings =
            TransactionCoordinatorSettings { expiration_ms: 10_000, ..TransactionCoordinatorSettings::default() };
        let coordinator =
            TransactionCoordinator::new(settings, clock.clone(), memory.clone(), markers.clone(), ids.clone());
        let stop = CancellationToken::new();
        tokio::spawn(Arc::clone(&coordinator).run(PartitionOwnership::All, stop.clone()));
        while coordinator.list(Requester::for_tests(), None).await.is_err() {
            tokio::task::yield_now().await;
        }
        Self { memory, markers, clock, ids, coordinator, stop }
    }

    /// Starts a new coordinator on the same log, as after a crash.
    async fn restart(self) -> Self {
        self.stop.cancel();
        self.memory.durable_appends.store(i64::MAX, Ordering::SeqCst);
        Self::start(self.memory, self.markers, self.clock, self.ids).await
    }

    async fn init(&self) -> Result<ProducerIdAndEpoch, ResponseError> {
        self.coordinator.init_producer_id(Requester::for_tests(), ID, 60_000, None).await
    }

    async fn add(
        &self,
        producer: ProducerIdAndEpoch,
        Partition(index): Partition,
        ClientVersion(version): ClientVersion,
    ) -> Result<(), ResponseError> {
        self.coordinator.add_partitions(ID, producer, [(Arc::from("t"), [index].into())].into(), version).await
    }

    async fn end(
        &self,
        producer: ProducerIdAndEpoch,
        commit: bool,
        ClientVersion(version): ClientVersion,
    ) -> Result<ProducerIdAndEpoch, ResponseError> {
        self.coordinator.end_transaction(ID, producer, commit, version).await
    }

    async fn wait_for_status(&self, status: TransactionStatus) {
        while self.coordinator.describe(ID).await.map(|now| now.status) != Ok(status) {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }

    fn commits(&self) -> Vec<bool> {
        self.markers.written.lock().iter().map(|(_, _, marker)| marker.commit).collect()
    }
}

#[tokio::test]
async fn restore_aborts_open_transactions_and_fences_all_epochs() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(1), ClientVersion(1)).await.unwrap();
    fixture.ids.first_after_restore.store(producer.0 + 1, Ordering::SeqCst);
    let fixture = fixture.restart().await;
    fixture.wait_for_status(TransactionStatus::CompleteAbort).await;
    assert_eq!(fixture.commits(), [ABORT]);
    for epoch in 0..3 {
        assert!(fixture.add((producer.0, epoch), Partition(1), ClientVersion(1)).await.is_err());
        assert!(fixture.end((producer.0, epoch), COMMIT, ClientVersion(5)).await.is_err());
    }
    let next = fixture.init().await.unwrap();
    assert_ne!(next.0, producer.0);
    fixture.restart().await.add(next, Partition(1), ClientVersion(1)).await.unwrap();
}

#[tokio::test]
async fn open_transactions_share_a_limit_on_memory() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(0), ClientVersion(1)).await.unwrap();
    let one_partition = fixture.coordinator.open_partition_bytes.total();
    assert!(one_partition > 0);
    let fixture = fixture.restart().await;
    let memory = &fixture.coordinator.open_partition_bytes;
    assert_eq!(memory.total(), one_partition, "a loaded transaction counts");

    let others = memory.take(Some("User:test"), limits::MAX_OPEN_TRANSACTION_BYTES as u64);
    assert_eq!(
        fixture.add(producer, Partition(1), ClientVersion(1)).await,
        Err(ResponseError::CoordinatorNotAvailable)
    );
    fixture.add(producer, Partition(0), ClientVersion(1)).await.unwrap();
    fixture.end(producer, COMMIT, ClientVersion(1)).await.unwrap();
    fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
    drop(others);
    assert_eq!(memory.total(), 0);
}

#[tokio::test]
async fn principal_with_few_partitions_gets_the_reserve_of_memory() {
    let fixture = CoordinatorFixture::new().await;
    let _other =
        fixture.coordinator.open_partition_bytes.take(Some("User:other"), limits::MAX_OPEN_TRANSACTION_BYTES as u64);
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(0), ClientVersion(1)).await.unwrap();
}

#[tokio::test]
async fn commit_writes_marker_to_each_partition() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    assert_eq!(producer.1, 0);
    fixture.add(producer, Partition(1), ClientVersion(1)).await.unwrap();
    fixture.add(producer, Partition(2), ClientVersion(1)).await.unwrap();
    assert_eq!(fixture.end(producer, COMMIT, ClientVersion(1)).await, Ok(producer));
    fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
    let written = fixture.markers.written.lock().clone();
    let marker = EndMarker {
        producer_id: producer.0,
        producer_epoch: 0,
        coordinator_epoch: 1,
        commit: true,
        attempt: 0,
        decided_ms: Some(1_000),
    };
    assert_eq!(written, [("t".to_owned(), 1, marker), ("t".to_owned(), 2, marker)]);
    assert_eq!(fixture.end(producer, COMMIT, ClientVersion(1)).await, Ok(producer), "a retry");
    let next = fixture.init().await.unwrap();
    assert_eq!(next, (producer.0, 1));
    assert_eq!(fixture.add(producer, Partition(1), ClientVersion(1)).await, Err(ResponseError::ProducerFenced));
}

#[tokio::test]
async fn deletion_of_a_topic_aborts_open_transactions_and_not_decided_ones() {
    for is_decided in [false, true] {
        let fixture = CoordinatorFixture::new().await;
        let id = uuid::Uuid::from_u128(1);
        let producer = fixture.init().await.unwrap();
        fixture.add(producer, Partition(0), ClientVersion(1)).await.unwrap();
        *fixture.markers.blocked.lock() = true;
        if is_decided {
            fixture.end(producer, COMMIT, ClientVersion(1)).await.unwrap();
        }
        fixture.clock.advance(1);
        fixture.markers.deletions_of_topic_t.lock().push((id, fixture.coordinator.now_ms()));
        if !is_decided {
            assert_eq!(fixture.end(producer, COMMIT, ClientVersion(1)).await, Err(ResponseError::ProducerFenced));
        }
        *fixture.markers.blocked.lock() = false;
        let status = if is_decided { TransactionStatus::CompleteCommit } else { TransactionStatus::CompleteAbort };
        fixture.wait_for_status(status).await;
        let topics: Vec<_> = fixture.markers.written.lock().drain(..).map(|one| (one.0, one.2.commit)).collect();
        assert_eq!(topics, [("t".to_owned(), is_decided), (format!("#{id}"), is_decided)]);

        // Transactions of a new topic with the name are not affected.
        let producer = fixture.init().await.unwrap();
        for (pause_ms, markers) in [(0, 2), (limits::DELETION_CLOCK_MARGIN_MS + 1, 3)] {
            fixture.clock.advance(pause_ms);
            fixture.add(producer, Partition(0), ClientVersion(1)).await.unwrap();
            fixture.end(producer, COMMIT, ClientVersion(1)).await.unwrap();
            fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
            assert_eq!(fixture.commits(), vec![COMMIT; markers]);
        }
    }
}

#[tokio::test]
async fn transaction_of_new_topic_commits_after_clock_catches_up_with_deletion() {
    const SET_BACK_MS: i64 = 500;
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.markers.deletions_of_topic_t.lock().push((uuid::Uuid::from_u128(1), fixture.coordinator.now_ms()));
    fixture.clock.advance(-SET_BACK_MS);

    fixture.add(producer, Partition(0), ClientVersion(1)).await.unwrap();
    fixture.clock.advance(2 * SET_BACK_MS);

    assert_eq!(fixture.end(producer, COMMIT, ClientVersion(1)).await, Ok(producer));
    fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
}

#[tokio::test]
async fn next_transaction_waits_for_markers_of_previous_one() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(1), ClientVersion(2)).await.unwrap();
    *fixture.markers.blocked.lock() = true;
    let next = fixture.end(producer, COMMIT, ClientVersion(2)).await.unwrap();
    assert_eq!(next, (producer.0, 1));
    assert_eq!(
        fixture.add(next, Partition(1), ClientVersion(2)).await,
        Err(ResponseError::ConcurrentTransactions),
        "after the timeout"
    );
    *fixture.markers.blocked.lock() = false;
    fixture.add(next, Partition(1), ClientVersion(2)).await.unwrap();
    fixture.wait_for_status(TransactionStatus::Ongoing).await;
}

#[tokio::test(start_paused = true)]
async fn marker_that_is_missing_at_a_stop_is_written_by_the_next_coordinator() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(1), ClientVersion(2)).await.unwrap();
    *fixture.markers.blocked.lock() = true;
    fixture.end(producer, COMMIT, ClientVersion(2)).await.unwrap();

    fixture.stop.cancel();
    fixture.coordinator.runtime.tasks.wait().await;

    *fixture.markers.blocked.lock() = false;
    let fixture = fixture.restart().await;
    fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
    assert_eq!(fixture.commits(), [COMMIT]);
}

#[tokio::test]
async fn init_aborts_open_transaction_of_previous_producer() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(1), ClientVersion(1)).await.unwrap();
    let next = fixture.init().await.unwrap();
    assert_eq!(next, (producer.0, 2), "one epoch fences the previous producer, the next is for the new one");
    assert_eq!(fixture.commits(), [ABORT]);
    assert_eq!(fixture.markers.written.lock()[0].2.producer_epoch, 1);
    assert_eq!(fixture.end(producer, COMMIT, ClientVersion(1)).await, Err(ResponseError::ProducerFenced));
}

#[tokio::test]
async fn decision_survives_crash_after_any_append() {
    for appends in 0..6 {
        let fixture = CoordinatorFixture::new().await;
        fixture.memory.durable_appends.store(appends, Ordering::SeqCst);
        let outcome = async {
            let producer = fixture.init().await?;
            fixture.add(producer, Partition(1), ClientVersion(1)).await?;
            fixture.end(producer, COMMIT, ClientVersion(1)).await?;
            Ok::<_, ResponseError>(producer)
        }
        .await;
        let fixture = fixture.restart().await;
        match (appends, outcome) {
            (0..3, Err(_)) => {
                // No decision was stored: the next producer aborts the transaction.
                fixture.init().await.unwrap();
                assert!(!fixture.commits().contains(&COMMIT), "{appends}");
            }
            (3.., Ok(producer)) => {
                fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
                assert!(fixture.commits().iter().all(|commit| *commit) && !fixture.commits().is_empty(), "{appends}");
                assert_eq!(fixture.end(producer, COMMIT, ClientVersion(1)).await, Ok(producer));
            }
            (_, other) => panic!("after {appends} appends: {other:?}"),
        }
    }
}

#[tokio::test]
async fn failed_append_reloads_partition() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.memory.durable_appends.store(0, Ordering::SeqCst);
    assert_eq!(fixture.add(producer, Partition(1), ClientVersion(1)).await, Err(ResponseError::NotCoordinator));
    fixture.memory.durable_appends.store(i64::MAX, Ordering::SeqCst);
    loop {
        match fixture.add(producer, Partition(1), ClientVersion(1)).await {
            Ok(()) => break,
            Err(ResponseError::CoordinatorLoadInProgress) => tokio::task::yield_now().await,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timed_out_transactions_are_aborted_and_unused_ids_expire() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(1), ClientVersion(1)).await.unwrap();
    tokio::time::advance(Duration::from_secs(60)).await;
    fixture.wait_for_status(TransactionStatus::CompleteAbort).await;
    assert_eq!(fixture.coordinator.timed_out_count(), 1);
    assert_eq!(fixture.end(producer, COMMIT, ClientVersion(1)).await, Err(ResponseError::ProducerFenced));
    fixture.clock.advance(10_000);
    fixture.coordinator.remove_expired_ids().await;
    assert_eq!(fixture.coordinator.describe(ID).await, Err(ResponseError::TransactionalIdNotFound));
    let fixture = fixture.restart().await;
    assert_eq!(fixture.coordinator.describe(ID).await, Err(ResponseError::TransactionalIdNotFound));
    assert_ne!(fixture.init().await.unwrap().0, producer.0, "producer ids are not reused");
}

/// An open transaction blocks read_committed consumers.
#[tokio::test(start_paused = true)]
async fn transaction_times_out_after_clock_is_set_back() {
    for restarts in [false, true] {
        let mut fixture = CoordinatorFixture::new().await;
        let producer = fixture.init().await.unwrap();
        fixture.add(producer, Partition(1), ClientVersion(1)).await.unwrap();
        fixture.clock.advance(-3_600_000);
        if restarts {
            fixture = fixture.restart().await;
        }
        tokio::time::advance(Duration::from_secs(58)).await;
        assert_eq!(fixture.coordinator.describe(ID).await.unwrap().status, TransactionStatus::Ongoing);
        tokio::time::advance(Duration::from_secs(2)).await;
        tokio::time::timeout(Duration::from_secs(5), fixture.wait_for_status(TransactionStatus::CompleteAbort))
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_stays_open_after_clock_is_set_forward() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(1), ClientVersion(1)).await.unwrap();
    fixture.clock.advance(3_600_000);
    tokio::time::advance(Duration::from_secs(30)).await;
    fixture.end(producer, COMMIT, ClientVersion(1)).await.unwrap();
    fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
}

#[tokio::test]
async fn invalid_requests_are_refused() {
    let fixture = CoordinatorFixture::new().await;
    let timeout = fixture.coordinator.init_producer_id(Requester::for_tests(), ID, 900_001, None).await;
    assert_eq!(timeout, Err(ResponseError::InvalidTransactionTimeout));
    assert_eq!(
        fixture.coordinator.init_producer_id(Requester::for_tests(), "", 1, None).await,
        Err(ResponseError::InvalidRequest)
    );
    assert_eq!(fixture.add((0, 0), Partition(1), ClientVersion(1)).await, Err(ResponseError::InvalidProducerIdMapping));
    let producer = fixture.init().await.unwrap();
    assert_eq!(
        fixture.add((producer.0 + 1, 0), Partition(1), ClientVersion(1)).await,
        Err(ResponseError::InvalidProducerIdMapping)
    );
    let known = fixture.coordinator.init_producer_id(Requester::for_tests(), ID, 1, Some((producer.0, 5))).await;
    assert_eq!(known, Err(ResponseError::ProducerFenced));
}

/// Runs a request while the bucket accepts no writes, and returns whether it had to wait. No marker may precede it then.
async fn waits_for_bucket<T>(
    fixture: &CoordinatorFixture,
    request: impl Future<Output = Result<T, ResponseError>>,
) -> bool {
    let stalled = fixture.memory.bucket.lock().await;
    let markers = fixture.commits();
    let mut request = std::pin::pin!(request);
    if let Ok(answer) = tokio::time::timeout(Duration::from_secs(5), &mut request).await {
        assert!(answer.is_ok());
        return false;
    }
    assert_eq!(fixture.commits(), markers);
    drop(stalled);
    assert!(request.await.is_ok());
    true
}

#[tokio::test(start_paused = true)]
async fn only_transactions_with_a_bucket_topic_wait_for_the_bucket() {
    let fixture = CoordinatorFixture::new().await;
    assert!(waits_for_bucket(&fixture, fixture.init()).await, "an epoch is never given out twice");
    let producer = fixture.init().await.unwrap();
    // The topic's config when the partition is added, and at the end.
    for (first, last) in [(true, true), (false, false), (true, false), (false, true), (false, false)] {
        fixture.memory.is_outlived.store(first, Ordering::SeqCst);
        assert_eq!(waits_for_bucket(&fixture, fixture.add(producer, Partition(1), ClientVersion(1))).await, first);
        fixture.memory.is_outlived.store(last, Ordering::SeqCst);
        assert_eq!(waits_for_bucket(&fixture, fixture.end(producer, COMMIT, ClientVersion(1))).await, first || last);
        fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
    }
    assert_eq!(fixture.commits(), [COMMIT; 5]);
}

#[tokio::test(start_paused = true)]
async fn loaded_transactions_wait_for_the_bucket() {
    let fixture = CoordinatorFixture::new().await;
    let producer = fixture.init().await.unwrap();
    fixture.add(producer, Partition(1), ClientVersion(1)).await.unwrap();
    let fixture = fixture.restart().await;
    *fixture.markers.blocked.lock() = true;
    assert!(waits_for_bucket(&fixture, fixture.end(producer, COMMIT, ClientVersion(1))).await);

    let stalled = fixture.memory.bucket.clone().lock_owned().await;
    fixture.stop.cancel();
    let CoordinatorFixture { memory, clock, ids, .. } = fixture;
    let markers = Arc::<MemoryMarkers>::default();
    let starting = tokio::spawn(CoordinatorFixture::start(memory, markers.clone(), clock, ids));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(markers.written.lock().is_empty(), "the bucket may lack the decision");
    drop(stalled);
    let fixture = starting.await.unwrap();
    fixture.wait_for_status(TransactionStatus::CompleteCommit).await;
    assert_eq!(fixture.commits(), [COMMIT]);
}
