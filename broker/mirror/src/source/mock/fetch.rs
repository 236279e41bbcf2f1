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

use super::{BatchHeader, MockRequest, MockSource, MockState, Reply};

/// Name or id of the topic, as the request has them, and the index.
type PartitionKey = (TopicName, Uuid, i32);
/// High watermark, last stable offset and log start offset.
type Offsets = [i64; 3];

#[derive(Clone, Default)]
pub struct MockSession {
    next_epoch: i32,
    /// The session's partitions, each with the offsets that the client was told last.
    partitions: BTreeMap<PartitionKey, (FetchPartition, Option<Offsets>)>,
}

impl MockSource {
    pub(super) async fn fetch(&self, request: &MockRequest) -> Reply {
        let fetch: FetchRequest = request.decode();
        let opened = self.shared.state.lock().open_session(&fetch, request.version);
        let (id, mut session) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                return Reply::response(request.version, &FetchResponse::default().with_error_code(error.code()));
            }
        };
        let deadline = Instant::now() + Duration::from_millis(fetch.max_wait_ms as u64);
        let mut changes = self.shared.changes.subscribe();
        let read = loop {
            let read = self.shared.state.lock().read_all(request.broker, &fetch, &session);
            if read.iter().any(has_news) || timeout_at(deadline, changes.changed()).await.is_err() {
                break read;
            }
        };
        let mut response = FetchResponse::default().with_session_id(id);
        for (((name, topic_id, _), (_, told)), data) in session.partitions.iter_mut().zip(read) {
            let offsets = [data.high_watermark, data.last_stable_offset, data.log_start_offset];
            if told.replace(offsets) != Some(offsets) || has_news(&data) {
                let topic = FetchableTopicResponse::default().with_topic(name.clone()).with_topic_id(*topic_id);
                response.responses.push(topic.with_partitions(vec![data]));
            }
        }
        if let Some(stored) = self.shared.state.lock().sessions.get_mut(&id) {
            *stored = session;
        }
        Reply::response(request.version, &response)
    }
}

fn has_news(data: &PartitionData) -> bool {
    data.error_code != 0 || data.records.as_ref().is_some_and(|records| !records.is_empty())
}

impl MockState {
    /// The session with the request's changes, and its id; 0 if the request wants none.
    fn open_session(&mut self, fetch: &FetchRequest, version: i16) -> Result<(i32, MockSession), ResponseError> {
        let mut id = fetch.session_id;
        let mut session = MockSession::default();
        if fetch.session_epoch > 0 {
            session = self.sessions.get(&id).cloned().ok_or(ResponseError::FetchSessionIdNotFound)?;
            if session.next_epoch != fetch.session_epoch {
                return Err(ResponseError::InvalidFetchSessionEpoch);
            }
        } else {
            self.sessions.remove(&id);
            self.last_session_id += 1;
            id = if fetch.session_epoch == 0 && version >= 7 { self.last_session_id } else { 0 };
        }
        session.next_epoch += 1;
        for topic in &fetch.topics {
            for partition in &topic.partitions {
                let key = (topic.topic.clone(), topic.topic_id, partition.partition);
                session.partitions.entry(key).or_default().0 = partition.clone();
            }
        }
        for topic in &fetch.forgotten_topics_data {
            for partition in &topic.partitions {
                session.partitions.remove(&(topic.topic.clone(), topic.topic_id, *partition));
            }
        }
        if id != 0 {
            self.sessions.insert(id, session.clone());
        }
        Ok((id, session))
    }

    fn read_all(&self, broker: i32, fetch: &FetchRequest, session: &MockSession) -> Vec<PartitionData> {
        let read = session.partitions.iter().map(|(key, (asked, _))| {
            let failed =
                |error: ResponseError| PartitionData::default().with_error_code(error.code()).with_high_watermark(-1);
            self.read(broker, key, asked, fetch.isolation_level == 1).unwrap_or_else(failed).with_partition_index(key.2)
        });
        read.collect()
    }

    fn read(
        &self,
        broker: i32,
        (name, id, index): &PartitionKey,
        asked: &FetchPartition,
        is_committed: bool,
    ) -> Result<PartitionData, ResponseError> {
        let name = if id.is_nil() {
            name.as_str()
        } else {
            self.topics.iter().find(|(_, topic)| topic.id == *id).ok_or(ResponseError::UnknownTopicId)?.0.as_str()
        };
        let partition = self.led(broker, name, *index, asked.current_leader_epoch)?;
        if !(partition.log_start..=partition.high_watermark).contains(&asked.fetch_offset) {
            return Err(ResponseError::OffsetOutOfRange);
        }
        let last_stable = partition.last_stable.unwrap_or(partition.high_watermark);
        let end = if is_committed { last_stable } else { partition.high_watermark };
        let mut records = BytesMut::new();
        for batch in &partition.batches {
            let header = BatchHeader::of(batch);
            if header.end_offset <= asked.fetch_offset {
                continue;
            }
            let fits = records.is_empty() || records.len() + batch.len() <= asked.partition_max_bytes as usize;
            if header.base_offset >= end || !fits {
                break;
            }
            records.extend_from_slice(batch);
        }
        let aborted = partition.aborted.iter().filter(|(_, _, marker)| *marker >= asked.fetch_offset);
        let aborted = aborted.map(|(producer, first, _)| {
            AbortedTransaction::default().with_producer_id((*producer).into()).with_first_offset(*first)
        });
        Ok(PartitionData::default()
            .with_high_watermark(partition.high_watermark)
            .with_last_stable_offset(last_stable)
            .with_log_start_offset(partition.log_start)
            .with_aborted_transactions(is_committed.then(|| aborted.collect()))
            .with_records(Some(records.freeze())))
    }
}
