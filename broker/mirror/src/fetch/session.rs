//! The client's side of a fetch session (KIP-227) with a broker of the source.
//!
//! The first request names all partitions. Each later one names only the partitions that were added or have a new fetch offset, and
//! those that the source should forget. The session's *epoch* numbers these requests.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_log::store::Offset;
use uuid::Uuid;

use super::limits::MIRROR_PARTITION_FETCH_BYTES;

const READ_COMMITTED: i8 = 1;
/// Epoch of a request that names all partitions and begins a session.
const FIRST_EPOCH: i32 = 0;
/// Epoch of a request without a session.
const SESSIONLESS_EPOCH: i32 = -1;
/// The session id with which a source says that it keeps no session.
const NO_SESSION_ID: i32 = 0;
const UNKNOWN_LEADER_EPOCH: i32 = -1;
/// The size limit that fetches exactly one batch: a source sends the first batch even if it exceeds the limit.
const ONE_BATCH_BYTES: usize = 1;

/// A partition, by its topic name and index at the source.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct FetchKey {
    pub(super) topic: StrBytes,
    pub(super) index: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FetchPosition {
    pub(super) topic_id: Option<Uuid>,
    /// If a fetch names the leader epoch, the source refuses it after any change of the leader.
    pub(super) leader_epoch: Option<i32>,
    pub(super) offset: Offset,
}

#[derive(Default)]
pub(super) struct FetchSession {
    id: i32,
    /// The epoch of the next request.
    epoch: i32,
    /// Whether this session names topics by their ids. That is decided with its first request.
    by_topic_id: bool,
    positions: BTreeMap<FetchKey, FetchPosition>,
    /// Responses may have only the ids.
    topic_names_by_id: HashMap<Uuid, StrBytes>,
    changed_since_request: BTreeSet<FetchKey>,
    /// The values are the topic ids.
    removed_since_request: BTreeMap<FetchKey, Option<Uuid>>,
    /// The partition that got records last. A request with all partitions begins after it, so that none starves at a source
    /// without sessions.
    last_served: Option<FetchKey>,
}

impl FetchSession {
    pub(super) fn add(&mut self, key: FetchKey, position: FetchPosition) {
        // A partition that was just removed is still in the source's session. The source would not report its unchanged
        // high watermark again, so a new session is needed.
        let was_just_removed = self.removed_since_request.contains_key(&key);
        let lacks_topic_id = self.by_topic_id && position.topic_id.is_none();
        if was_just_removed || lacks_topic_id {
            self.restart();
        }

        if let Some(id) = position.topic_id {
            self.topic_names_by_id.insert(id, key.topic.clone());
        }
        self.changed_since_request.insert(key.clone());
        self.positions.insert(key, position);
    }

    pub(super) fn remove(&mut self, key: &FetchKey) {
        self.changed_since_request.remove(key);
        if let Some((key, position)) = self.positions.remove_entry(key) {
            self.removed_since_request.insert(key, position.topic_id);
        }
        if self.positions.is_empty() {
            self.topic_names_by_id.clear();
            self.restart();
        }
    }

    /// Notes that a partition got records up to `offset`.
    pub(super) fn advance(&mut self, key: &FetchKey, offset: Offset) {
        if let Some(position) = self.positions.get_mut(key)
            && position.offset != offset
        {
            position.offset = offset;
            self.changed_since_request.insert(key.clone());
            self.last_served = Some(key.clone());
        }
    }

    fn is_beginning(&self) -> bool {
        self.epoch == FIRST_EPOCH
    }

    /// Makes the next request end this session and begin another one.
    fn restart(&mut self) {
        self.epoch = FIRST_EPOCH;
        self.removed_since_request.clear();
    }

    /// The next request. The caller has to pass the response to [`Self::accept`], or else remove all partitions, which restarts
    /// the session.
    pub(super) fn request(&mut self, max_bytes: usize, supports_topic_ids: bool) -> FetchRequest {
        let changed_since_request = std::mem::take(&mut self.changed_since_request);
        let removed_since_request = std::mem::take(&mut self.removed_since_request);

        let request = if self.is_beginning() {
            self.by_topic_id =
                supports_topic_ids && self.positions.values().all(|position| position.topic_id.is_some());
            self.full_request(max_bytes)
        } else {
            let positions = changed_since_request.iter().filter_map(|key| self.positions.get_key_value(key));
            fetch_request(positions, max_bytes).with_forgotten_topics_data(forgotten_topics(removed_since_request))
        };
        request.with_session_id(self.id).with_session_epoch(self.epoch)
    }

    /// Whether the last request has named topics by their ids.
    pub(super) fn is_by_topic_id(&self) -> bool {
        self.by_topic_id
    }

    /// A request with all partitions, in which the one that was served last comes last.
    fn full_request(&self, max_bytes: usize) -> FetchRequest {
        let Some(last) = &self.last_served else { return fetch_request(&self.positions, max_bytes) };
        let after = self.positions.range((Bound::Excluded(last), Bound::Unbounded));
        let before = self.positions.range(..=last);
        fetch_request(after.chain(before), max_bytes)
    }

    /// Advances the session after a response without an error. Returns whether the response is complete:
    /// the first response of a session has to report all partitions.
    pub(super) fn accept(&mut self, response: &FetchResponse) -> bool {
        let reported_partitions: usize = response.responses.iter().map(|topic| topic.partitions.len()).sum();
        let is_complete = if self.is_beginning() { reported_partitions >= self.positions.len() } else { true };
        let has_session = response.session_id != NO_SESSION_ID;

        self.id = response.session_id;
        self.epoch = if has_session && is_complete { next_epoch(self.epoch) } else { FIRST_EPOCH };
        is_complete
    }

    /// The name of a topic in the response to the last request.
    pub(super) fn topic_name(&self, topic: &FetchableTopicResponse) -> Option<StrBytes> {
        if self.by_topic_id {
            self.topic_names_by_id.get(&topic.topic_id).cloned()
        } else {
            Some(topic.topic.0.clone())
        }
    }

    /// A request for the next batch of one partition, outside of the session.
    pub(super) fn single_request(&self, key: &FetchKey) -> FetchRequest {
        let only_partition = self.positions.get_key_value(key);
        sessionless_request(only_partition, ONE_BATCH_BYTES)
    }
}

/// Epochs wrap around to 1, because 0 would start a new session.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// A [`fetch_request`] that neither uses nor begins a session.
pub(super) fn sessionless_request<'a>(
    partitions: impl IntoIterator<Item = (&'a FetchKey, &'a FetchPosition)>,
    max_bytes: usize,
) -> FetchRequest {
    fetch_request(partitions, max_bytes).with_session_epoch(SESSIONLESS_EPOCH)
}

/// A fetch of committed records from these partitions, in this order. Consecutive partitions of a topic share one entry.
fn fetch_request<'a>(
    partitions: impl IntoIterator<Item = (&'a FetchKey, &'a FetchPosition)>,
    max_bytes: usize,
) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, position) in partitions {
        let partition = FetchPartition::default()
            .with_partition(key.index)
            .with_current_leader_epoch(position.leader_epoch.unwrap_or(UNKNOWN_LEADER_EPOCH))
            .with_fetch_offset(position.offset)
            .with_partition_max_bytes(MIRROR_PARTITION_FETCH_BYTES as i32);
        let topic_id = position.topic_id.unwrap_or_default();
        match topics.last_mut() {
            Some(topic) if topic.topic.0 == key.topic && topic.topic_id == topic_id => topic.partitions.push(partition),
            _ => topics.push(
                FetchTopic::default()
                    .with_topic(key.topic.clone().into())
                    .with_topic_id(topic_id)
                    .with_partitions(vec![partition]),
            ),
        }
    }

    FetchRequest::default()
        .with_min_bytes(1)
        .with_max_bytes(max_bytes as i32)
        .with_isolation_level(READ_COMMITTED)
        .with_topics(topics)
}

fn forgotten_topics(partitions: BTreeMap<FetchKey, Option<Uuid>>) -> Vec<ForgottenTopic> {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for (key, id) in partitions {
        topics.entry((key.topic, id.unwrap_or_default())).or_default().push(key.index);
    }

    topics
        .into_iter()
        .map(|((name, id), partitions)| {
            ForgottenTopic::default().with_topic(name.into()).with_topic_id(id).with_partitions(partitions)
        })
        .collect()
}
