//! The task that fetches a mirror's partitions from one broker of the source. A fetch visits only the partitions in its response;
//! all others are visited by the periodic check.
//!
//! The router sends the fetcher a [`Cursor`] for each partition. The fetcher then repeats these steps: wait for the bandwidth
//! limit, fetch, let each cursor copy its records, publish the progress, and flush in the background.
//!
//! A partition is no longer fetched when it fails and goes back to the router, when it reaches the mirror's stop, or when it is
//! released.

mod check;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use lockgate_log::LogAppendInfo;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::context::MirrorContext;
use super::cursor::{Appends, Cursor};
use super::limits::{MIRROR_SOURCE_THROTTLE, MIRROR_UNDURABLE_BYTES};
use super::replica::Failure;
use super::session::{FetchKey, FetchSession};
use super::status::LastResponseTime;
use crate::source::{ServerAddress, Source, SourceConnection, SourceError, SourceMetadata};

/// Least time between fetches when all partitions have caught up, so that a trickle of records shares fetches and flushes.
const CAUGHT_UP_FETCH_INTERVAL: Duration = Duration::from_millis(10);
/// Least time between fetches that bring nothing, for a source that does not wait for records.
const EMPTY_FETCH_INTERVAL: Duration = Duration::from_millis(100);

pub(super) enum FetcherMessage {
    Add(Vec<Cursor>),
    /// New metadata of the source. Partitions that have another leader in it are handed back.
    Metadata(Arc<SourceMetadata>),
}

pub(super) struct Fetcher {
    mirror: Arc<MirrorContext>,
    source: Source,
    connection: SourceConnection,
    session: FetchSession,
    cursors: HashMap<FetchKey, Cursor>,
    /// These are fetched again if their logs lose records.
    cursors_at_stop: Vec<Cursor>,
    last_response: LastResponseTime,
    /// When the last fetch was sent that was answered in full, and not withheld by throttling (ms since 1970).
    fetch_sent_ms: Option<i64>,
    /// A permit for each byte that may be appended before earlier ones are durable.
    undurable_byte_permits: Arc<Semaphore>,
    /// The tasks that wait until appends are durable, and then return their permits to `undurable_byte_permits`.
    flushes: JoinSet<()>,
    log_start_task: JoinSet<()>,
}

/// The result of copying a response, or one partition of it.
struct Copied {
    /// Whether the fetch offset of any partition has moved.
    has_advanced: bool,
    /// Whether any partition is still below the source's last stable offset.
    has_backlog: bool,
}

impl Copied {
    const NOTHING: Self = Self { has_advanced: false, has_backlog: false };

    /// The least time from the fetch that brought this response to the next fetch.
    fn fetch_interval(&self) -> Duration {
        if !self.has_advanced {
            EMPTY_FETCH_INTERVAL
        } else if self.has_backlog {
            Duration::ZERO
        } else {
            CAUGHT_UP_FETCH_INTERVAL
        }
    }
}

impl Fetcher {
    pub(super) fn new(mirror: Arc<MirrorContext>, source: Source, server: &ServerAddress) -> Self {
        Self {
            mirror,
            connection: source.connection(server),
            source,
            session: FetchSession::default(),
            cursors: HashMap::new(),
            cursors_at_stop: Vec::new(),
            last_response: Arc::new(Mutex::new(Instant::now())),
            fetch_sent_ms: None,
            undurable_byte_permits: Arc::new(Semaphore::new(MIRROR_UNDURABLE_BYTES)),
            flushes: JoinSet::new(),
            log_start_task: JoinSet::new(),
        }
    }

    /// Runs until the inbox has no sender, and then hands back its partitions.
    pub(super) async fn run(mut self, mut inbox: UnboundedReceiver<FetcherMessage>) {
        let check_interval = self.mirror.broker.timing.check_interval;
        let mut fetch_at = Instant::now();
        let mut check_at = Instant::now() + check_interval;

        loop {
            let now = Instant::now();
            let allowed_at = fetch_at.max(now + self.mirror.usage.budget.delay(now));
            let fetch_is_due = async {
                // Even an expired timer would add up to a millisecond to each fetch of a backlog.
                if allowed_at > now {
                    sleep_until(allowed_at).await;
                }
            };

            tokio::select! {
                biased;
                message = inbox.recv() => match message {
                    Some(FetcherMessage::Add(cursors)) => {
                        for cursor in cursors {
                            self.add(cursor);
                        }
                    }
                    Some(FetcherMessage::Metadata(metadata)) => self.check_leaders(&metadata),
                    None => break,
                },
                () = sleep_until(check_at) => {
                    self.check().await;
                    check_at = Instant::now() + check_interval;
                }
                () = fetch_is_due, if !self.cursors.is_empty() => {
                    // The fetchers of other source brokers may have used the budget meanwhile.
                    if self.mirror.usage.budget.delay(Instant::now()).is_zero() {
                        fetch_at = self.fetch().await;
                    }
                }
            }
        }

        for cursor in self.cursors.into_values().chain(self.cursors_at_stop) {
            cursor.replica.status.lock().start_lagging();
            self.mirror.retry(cursor.replica);
        }
    }

    fn add(&mut self, cursor: Cursor) {
        if cursor.replica.is_released() {
            return;
        }
        let key = cursor.replica.key.clone();
        if self.cursors.get(&key).is_some_and(|old_cursor| !old_cursor.replica.is_released()) {
            self.mirror.fail(cursor.replica, &Failure::Duplicate);
            return;
        }

        // A released cursor of the same partition may still be here.
        self.remove(&key);
        self.session.add(key.clone(), cursor.fetch_position());
        self.cursors.insert(key, cursor);
    }

    fn remove(&mut self, key: &FetchKey) -> Option<Cursor> {
        let cursor = self.cursors.remove(key)?;
        self.session.remove(key);
        Some(cursor)
    }

    /// Stops fetching a partition, and hands it back to the router for another attempt.
    fn fail(&mut self, key: &FetchKey, failure: &Failure) {
        if let Some(cursor) = self.remove(key) {
            self.mirror.fail(cursor.replica, failure);
        }
    }

    /// Fetches once, and returns the earliest time of the next fetch.
    async fn fetch(&mut self) -> Instant {
        match self.try_fetch().await {
            Ok(next_fetch_at) => next_fetch_at,
            Err(error) => {
                // Even a lost fetch session fails all partitions. The source may have restarted with other
                // records, and failing makes each partition compare its log with the source again.
                let failure = Failure::Source(error);
                let keys = self.cursors.keys().cloned().collect::<Vec<_>>();
                for key in &keys {
                    self.fail(key, &failure);
                }
                Instant::now()
            }
        }
    }

    async fn try_fetch(&mut self) -> Result<Instant, SourceError> {
        let supports_topic_ids = self.connection.supports_topic_ids().await?;
        let request = self.session.request(self.mirror.usage.budget.fetch_bytes(), supports_topic_ids);
        let request = request.with_max_wait_ms(self.mirror.broker.timing.fetch_wait.as_millis() as i32);

        let sent_at = Instant::now();
        let fetch_sent_ms = self.mirror.broker.clock.now_ms();
        let response = self.connection.fetch(&request, self.session.is_by_topic_id()).await?;
        let received_at = Instant::now();
        let record_bytes = self.charge(&response);

        if let Some(error) = ResponseError::try_from_code(response.error_code) {
            return Err(SourceError::Refused { what: format!("Fetch from {}", self.connection.server()), error });
        }

        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64).min(MIRROR_SOURCE_THROTTLE);
        // A source that throttles withholds its response (KIP-219).
        let is_withheld = !throttle.is_zero() && record_bytes == 0;
        // Only the first response of a session can be incomplete: it has to report all partitions.
        let is_complete = self.session.accept(&response);
        if !is_complete && !is_withheld {
            let server = self.connection.server().to_owned();
            let reason = "a fetch response lacks partitions".to_owned();
            return Err(SourceError::Malformed { server, reason });
        }

        let outcome = self.copy_response(&response, record_bytes, fetch_sent_ms).await;
        if !is_withheld {
            *self.last_response.lock() = received_at;
            self.fetch_sent_ms = Some(fetch_sent_ms);
        }

        let interval_ends_at = sent_at + outcome.fetch_interval();
        let throttle_ends_at = received_at + throttle;
        Ok(interval_ends_at.max(throttle_ends_at))
    }

    /// Charges the size of a response's records to the mirror's bandwidth budget, and returns that size.
    fn charge(&self, response: &FetchResponse) -> usize {
        let bytes = response.responses.iter().flat_map(|topic| &topic.partitions).map(size_of_records).sum();
        self.mirror.usage.budget.charge(bytes, Instant::now());
        self.mirror.usage.fetched_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        bytes
    }

    /// Appends the records of a response, and starts their flush. Waits first while too many earlier bytes are not durable.
    async fn copy_response(&mut self, response: &FetchResponse, record_bytes: usize, fetch_sent_ms: i64) -> Copied {
        // A response above the limit takes all permits, because it would wait forever for more.
        let permit_count = record_bytes.min(MIRROR_UNDURABLE_BYTES) as u32;
        let permits = Arc::clone(&self.undurable_byte_permits).acquire_many_owned(permit_count).await;

        let mut appends = Appends::new();
        let mut outcome = Copied::NOTHING;
        for topic in &response.responses {
            let Some(name) = self.session.topic_name(topic) else { continue };
            for data in &topic.partitions {
                let key = FetchKey { topic: name.clone(), index: data.partition_index };
                self.wait_for_local_log(&key, size_of_records(data)).await;

                let copied = self.copy_partition(&key, data, fetch_sent_ms, &mut appends).await;
                outcome.has_advanced |= copied.has_advanced;
                outcome.has_backlog |= copied.has_backlog;
            }
        }

        self.flush(appends.unflushed, permits);
        outcome
    }

    /// Waits while the partition's local log applies back pressure to an append of `size` bytes.
    async fn wait_for_local_log(&self, key: &FetchKey, size: usize) {
        if size > 0
            && let Some(cursor) = self.cursors.get(key)
            && let Some(backpressure) = cursor.log.throttle(size)
        {
            backpressure.await;
        }
    }

    async fn copy_partition(
        &mut self,
        key: &FetchKey,
        data: &PartitionData,
        fetch_sent_ms: i64,
        appends: &mut Appends,
    ) -> Copied {
        let Some(cursor) = self.cursors.get_mut(key) else { return Copied::NOTHING };
        if cursor.replica.is_released() {
            self.remove(key);
            return Copied::NOTHING;
        }

        let previous_offset = cursor.fetch_offset();
        if let Err(failure) = cursor.copy(&self.mirror, data, appends).await {
            self.fail(key, &failure);
            return Copied::NOTHING;
        }

        cursor.stop_if_complete(&self.mirror, Some(fetch_sent_ms));
        let has_advanced = cursor.fetch_offset() != previous_offset;
        let has_backlog = cursor.position < cursor.source_bounds.last_stable;
        self.publish(key);
        Copied { has_advanced, has_backlog }
    }

    /// Passes a partition's progress on to the session and to its status. A partition at its stop moves to `self.cursors_at_stop`.
    fn publish(&mut self, key: &FetchKey) {
        let Some(cursor) = self.cursors.get_mut(key) else { return };
        // The session gets the replica's key, because `key` may point into a response's buffer and would keep it alive.
        self.session.advance(&cursor.replica.key, cursor.fetch_offset());

        match update_status(cursor, &self.last_response) {
            // The next response or periodic check removes a released partition.
            PartitionState::Fetching | PartitionState::Released => {}
            PartitionState::AtStop => {
                if let Some(finished_cursor) = self.remove(key) {
                    self.cursors_at_stop.push(finished_cursor);
                }
            }
        }
    }

    /// Flushes in another task, so that the next fetch does not wait for it. The periodic check finds a failed flush.
    /// `permits` are held until the appends are durable.
    fn flush(&mut self, appends: Vec<LogAppendInfo>, permits: impl Send + 'static) {
        while self.flushes.try_join_next().is_some() {}

        if !appends.is_empty() {
            self.flushes.spawn(async move {
                for mut append in appends {
                    let _ = append.wait_until_durable().await;
                }
                drop(permits);
            });
        }
    }
}

enum PartitionState {
    Fetching,
    AtStop,
    Released,
}

/// Shows a cursor's progress in its partition's status, unless the partition is released.
fn update_status(cursor: &mut Cursor, last_response: &LastResponseTime) -> PartitionState {
    let mut status = cursor.replica.status.lock();
    if status.should_stop_fetching {
        return PartitionState::Released;
    }

    // Records beyond the mirror's stop do not count for the lag.
    let source_end = cursor.stop_offset.unwrap_or(cursor.source_bounds.high_watermark);
    status.observe(cursor.position, source_end, last_response, Instant::now());
    status.end_matches_source = cursor.is_verified();
    status.source_start = if status.end_matches_source { cursor.source_bounds.log_start } else { 0 };
    status.stop_offset = cursor.stop_offset;

    if has_recovered(cursor) {
        status.error = None;
        cursor.replica.failing_since = None;
        cursor.replica.backoff.reset();
    }
    if cursor.stop_offset.is_some() { PartitionState::AtStop } else { PartitionState::Fetching }
}

/// Whether earlier failures of the partition are over. A successful comparison with the source (`is_verified`) is not enough:
/// it succeeds on each retry, even if the next batch always fails.
fn has_recovered(cursor: &Cursor) -> bool {
    let has_copied_in_this_attempt = cursor.position > cursor.initial_local_end;
    let has_caught_up = cursor.position >= cursor.source_bounds.last_stable;
    cursor.is_verified() && (has_copied_in_this_attempt || has_caught_up)
}

fn size_of_records(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, |records| records.len())
}
