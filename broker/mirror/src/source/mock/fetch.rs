//! The mock's answer to Fetch, with sessions (KIP-227) and the wait for records.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{BatchHeader, MockAbort, MockPartition, MockRequest, MockSource, MockState, Reply};

/// The session id of a fetch without a session.
const NO_SESSION: i32 = 0;
/// The session epoch with which a client asks for a new session. Greater epochs continue a session.
const INITIAL_EPOCH: i32 = 0;
const FIRST_VERSION_WITH_SESSIONS: i16 = 7;
/// The isolation level that hides open transactions.
const READ_COMMITTED: i8 = 1;

/// A partition as a request names it. Depending on its version, a request has either the topic's name or its id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PartitionKey {
    topic: TopicName,
    topic_id: Uuid,
    index: i32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Offsets {
    high_watermark: i64,
    last_stable: i64,
    log_start: i64,
}

#[derive(Clone, Default)]
struct SessionPartition {
    /// The client's latest request for this partition.
    asked: FetchPartition,
    /// The offsets that were last sent to the client. `None` before the first response.
    sent_offsets: Option<Offsets>,
}

#[derive(Clone, Default)]
pub struct MockSession {
    next_epoch: i32,
    partitions: BTreeMap<PartitionKey, SessionPartition>,
}

impl MockSession {
    /// Builds a response that leaves out the unchanged partitions. `results` has one entry for each partition, in order.
    fn respond(&mut self, session_id: i32, results: Vec<PartitionData>) -> FetchResponse {
        let mut response = FetchResponse::default().with_session_id(session_id);
        for ((key, partition), data) in self.partitions.iter_mut().zip(results) {
            let offsets = Offsets {
                high_watermark: data.high_watermark,
                last_stable: data.last_stable_offset,
                log_start: data.log_start_offset,
            };
            let offsets_changed = partition.sent_offsets != Some(offsets);
            partition.sent_offsets = Some(offsets);

            if offsets_changed || has_news(&data) {
                let topic = FetchableTopicResponse::default().with_topic(key.topic.clone()).with_topic_id(key.topic_id);
                response.responses.push(topic.with_partitions(vec![data]));
            }
        }
        response
    }
}

impl MockSource {
    pub(super) async fn fetch(&self, request: &MockRequest) -> Reply {
        let fetch: FetchRequest = request.decode();
        let session_result = self.shared.state.lock().open_session(&fetch, request.version);
        let (id, mut session) = match session_result {
            Ok(id_and_session) => id_and_session,
            Err(error) => {
                return Reply::response(request.version, &FetchResponse::default().with_error_code(error.code()));
            }
        };

        // Read again after each change of the mock's state, until there is something to send or the wait is over.
        let deadline = Instant::now() + Duration::from_millis(fetch.max_wait_ms as u64);
        let mut changes = self.shared.changes.subscribe();
        let results = loop {
            let results = self.shared.state.lock().read_all(request.broker, &fetch, &session);
            if results.iter().any(has_news) {
                break results;
            }
            let timed_out = timeout_at(deadline, changes.changed()).await.is_err();
            if timed_out {
                break results;
            }
        };

        let response = session.respond(id, results);
        if let Some(stored_session) = self.shared.state.lock().sessions.get_mut(&id) {
            *stored_session = session;
        }
        Reply::response(request.version, &response)
    }
}

fn has_news(data: &PartitionData) -> bool {
    data.error_code != 0 || data.records.as_ref().is_some_and(|records| !records.is_empty())
}

impl MockState {
    /// Continues or starts a session, and applies the request's changes. Returns the session's id and a copy of the session.
    /// A fetch without a session gets a temporary one, with the id [`NO_SESSION`].
    fn open_session(&mut self, fetch: &FetchRequest, version: i16) -> Result<(i32, MockSession), ResponseError> {
        let continues_session = fetch.session_epoch > INITIAL_EPOCH;
        let (id, mut session) = if continues_session {
            (fetch.session_id, self.existing_session(fetch)?)
        } else {
            self.sessions.remove(&fetch.session_id);
            (self.assign_session_id(fetch, version), MockSession::default())
        };
        session.next_epoch += 1;

        for topic in &fetch.topics {
            for partition in &topic.partitions {
                let key =
                    PartitionKey { topic: topic.topic.clone(), topic_id: topic.topic_id, index: partition.partition };
                session.partitions.entry(key).or_default().asked = partition.clone();
            }
        }
        for topic in &fetch.forgotten_topics_data {
            for partition in &topic.partitions {
                let key = PartitionKey { topic: topic.topic.clone(), topic_id: topic.topic_id, index: *partition };
                session.partitions.remove(&key);
            }
        }

        if id != NO_SESSION {
            self.sessions.insert(id, session.clone());
        }
        Ok((id, session))
    }

    /// A copy of the session that the fetch continues. Fails if the session's id or epoch is wrong.
    fn existing_session(&self, fetch: &FetchRequest) -> Result<MockSession, ResponseError> {
        let session = self.sessions.get(&fetch.session_id).ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.next_epoch != fetch.session_epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        Ok(session.clone())
    }

    /// Returns a new session id, or [`NO_SESSION`] if the fetch asks for no session.
    fn assign_session_id(&mut self, fetch: &FetchRequest, version: i16) -> i32 {
        self.last_session_id += 1;
        let wants_session = fetch.session_epoch == INITIAL_EPOCH && version >= FIRST_VERSION_WITH_SESSIONS;
        if wants_session { self.last_session_id } else { NO_SESSION }
    }

    fn read_all(&self, broker: i32, fetch: &FetchRequest, session: &MockSession) -> Vec<PartitionData> {
        let only_committed = fetch.isolation_level == READ_COMMITTED;
        let mut results = Vec::new();
        for (key, partition) in &session.partitions {
            let data = match self.read(broker, key, &partition.asked, only_committed) {
                Ok(data) => data,
                Err(error) => PartitionData::default().with_error_code(error.code()).with_high_watermark(-1),
            };
            results.push(data.with_partition_index(key.index));
        }
        results
    }

    fn read(
        &self,
        broker: i32,
        key: &PartitionKey,
        asked: &FetchPartition,
        only_committed: bool,
    ) -> Result<PartitionData, ResponseError> {
        let name = if key.topic_id.is_nil() {
            key.topic.as_str()
        } else {
            let (name, _) =
                self.topics.iter().find(|(_, topic)| topic.id == key.topic_id).ok_or(ResponseError::UnknownTopicId)?;
            name.as_str()
        };
        let partition = self.led(broker, name, key.index, asked.current_leader_epoch)?;
        if !(partition.log_start..=partition.high_watermark).contains(&asked.fetch_offset) {
            return Err(ResponseError::OffsetOutOfRange);
        }

        let last_stable = partition.last_stable.unwrap_or(partition.high_watermark);
        let end_offset = if only_committed { last_stable } else { partition.high_watermark };
        let records = read_batches(partition, asked, end_offset);
        let aborted = only_committed.then(|| aborted_transactions(partition, asked.fetch_offset));

        Ok(PartitionData::default()
            .with_high_watermark(partition.high_watermark)
            .with_last_stable_offset(last_stable)
            .with_log_start_offset(partition.log_start)
            .with_aborted_transactions(aborted)
            .with_records(Some(records.freeze())))
    }
}

/// The batches from the fetch offset up to `end_offset`. As in Kafka, the first batch may exceed the size limit.
fn read_batches(partition: &MockPartition, asked: &FetchPartition, end_offset: i64) -> BytesMut {
    let mut records = BytesMut::new();
    for batch in &partition.batches {
        let header = BatchHeader::of(batch);
        if header.end_offset <= asked.fetch_offset {
            continue;
        }
        let fits = records.is_empty() || records.len() + batch.len() <= asked.partition_max_bytes as usize;
        if header.base_offset >= end_offset || !fits {
            break;
        }
        records.extend_from_slice(batch);
    }
    records
}

/// The aborted transactions whose marker is at or after the fetch offset.
fn aborted_transactions(partition: &MockPartition, fetch_offset: i64) -> Vec<AbortedTransaction> {
    let mut aborted = Vec::new();
    for &MockAbort { producer_id, first_offset, marker_offset } in &partition.aborted {
        if marker_offset >= fetch_offset {
            aborted.push(
                AbortedTransaction::default().with_producer_id(producer_id.into()).with_first_offset(first_offset),
            );
        }
    }
    aborted
}
