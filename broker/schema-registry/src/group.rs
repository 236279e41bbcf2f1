//! The changes that wait at a broker are appended to `_schemas` together, as one *group*.
//!
//! Requests take *turns* at a fair lock. In its first turn, a request decides on the group's state, which includes the group's
//! earlier changes, and joins. Then it queues for a second turn, behind all requests that were waiting. The first member to get one
//! appends the group, and the others find the outcome.
//!
//! The group belongs to its members. If the one that appends is cancelled, the next one repeats the append. If all are, the group
//! is dropped.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use lockgate_auth::Session;
use lockgate_services::schemas::SchemaLogRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use crate::model::{OwnerMark, RegistryRecord, RegistryState, Request};
use crate::{Position, log};

/// How long a group waits for requests that the broker is still deciding on. A change that misses it waits for a whole flush more.
const MAX_LINGER: Duration = Duration::from_millis(20);

/// The order of the changes at one broker.
#[derive(Default)]
pub(crate) struct ChangeQueue {
    /// The newest group. Whoever holds the lock has the turn.
    pub(crate) turn: tokio::sync::Mutex<Weak<ChangeGroup>>,
    arriving_count: watch::Sender<usize>,
}

/// Counts a request as arriving until it is dropped.
pub(crate) struct Arrival<'a>(&'a ChangeQueue);

impl ChangeQueue {
    pub(crate) fn arrive(&self) -> Arrival<'_> {
        self.arriving_count.send_modify(|count| *count += 1);
        Arrival(self)
    }

    /// Waits briefly until the arriving requests have joined the group, or were answered.
    pub(crate) async fn linger(&self) {
        let mut arriving_count = self.arriving_count.subscribe();
        let _ = timeout(MAX_LINGER, arriving_count.wait_for(|count| *count == 0)).await;
    }
}

impl Drop for Arrival<'_> {
    fn drop(&mut self) {
        self.0.arriving_count.send_modify(|count| *count -= 1);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupOutcome {
    Stored,
    /// The topic has changed since the group began, so its members have to decide again.
    Outdated,
}

/// A request that changes the registry, for the audit log.
pub(crate) struct Author {
    pub(crate) session: Arc<Session>,
    pub(crate) request: Arc<Request>,
}

pub(crate) struct ChangeGroup {
    pub(crate) topic: Uuid,
    /// The position of the replica on which the first change was decided.
    pub(crate) base: Position,
    content: Mutex<GroupContent>,
    /// Set by the first attempt to append. From then on, no change can join.
    sealed: OnceLock<SchemaLogRequest>,
    pub(crate) outcome: OnceLock<GroupOutcome>,
}

struct GroupContent {
    /// The state at `base`, with the group's changes. It is not durable.
    state: RegistryState,
    records: Vec<(Bytes, Option<Bytes>)>,
    /// This includes the owner mark.
    batch_bytes: usize,
    authors: Vec<Author>,
}

/// The records of one change, also as they are stored.
pub(crate) struct Change {
    records: Vec<RegistryRecord>,
    encoded: Vec<(Bytes, Option<Bytes>)>,
}

impl Change {
    pub(crate) fn new(records: Vec<RegistryRecord>) -> Self {
        Self { encoded: records.iter().map(encode).collect(), records }
    }
}

impl ChangeGroup {
    pub(crate) fn new(topic: Uuid, state: RegistryState, base: Position) -> Self {
        let largest_mark = owner_mark(topic, i32::MAX);
        let bytes = log::batch_bytes(&[largest_mark]);
        let content = GroupContent { state, records: Vec::new(), batch_bytes: bytes, authors: Vec::new() };
        Self { topic, base, content: Mutex::new(content), sealed: OnceLock::new(), outcome: OnceLock::new() }
    }

    pub(crate) fn state(&self) -> RegistryState {
        self.content.lock().state.clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.content.lock().authors.is_empty()
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.sealed.get().is_some()
    }

    /// The size of the group's batch with this change.
    pub(crate) fn bytes_with(&self, change: &Change) -> usize {
        self.content.lock().batch_bytes + log::batch_bytes(&change.encoded)
    }

    pub(crate) fn add(&self, change: Change, author: Author) {
        let mut content = self.content.lock();
        content.batch_bytes += log::batch_bytes(&change.encoded);
        content.records.extend(change.encoded);
        content.authors.push(author);
        for record in change.records {
            content.state.apply(record);
        }
    }

    /// The request that appends the records and then an owner mark, if the topic still ends at `base`.
    pub(crate) fn seal(&self) -> &SchemaLogRequest {
        self.sealed.get_or_init(|| {
            let mut content = self.content.lock();
            let mut records = std::mem::take(&mut content.records);
            records.push(owner_mark(self.topic, content.state.max_id()));
            SchemaLogRequest { topic: self.topic, offset: self.base.next_offset, records }
        })
    }

    pub(crate) fn take_authors(&self) -> Vec<Author> {
        std::mem::take(&mut self.content.lock().authors)
    }
}

fn owner_mark(topic: Uuid, max_id: i32) -> (Bytes, Option<Bytes>) {
    encode(&RegistryRecord::Owner(OwnerMark { lockgate_topic_id: topic, max_id }))
}

fn encode(record: &RegistryRecord) -> (Bytes, Option<Bytes>) {
    let (key, value) = record.encode();
    (key.into(), value.map(Into::into))
}
