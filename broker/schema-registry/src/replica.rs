//! This broker's copy of the registry's state, which it builds from the durable records of the topic `_schemas`.
//!
//! In an *exchange*, the replica sends its offset to the topic's leader, perhaps with records to append, and applies the batches
//! that come back. A *catch-up* repeats exchanges until the replica is at the topic's end. The replica is *reset*, and read from
//! the start, if the topic was replaced or has lost records, or if the last catch-up is too long ago.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use lockgate_log::records::{Record, read_records};
use lockgate_log::store::Offset;
use lockgate_services::Services;
use lockgate_services::schemas::{SCHEMAS_TOPIC, SchemaLogError, SchemaLogRequest, SchemaLogResponse};
use parking_lot::RwLock;
use tokio::sync::{Mutex, Notify};
use uuid::Uuid;

use super::ids;
use super::log::SchemaLog;
use super::workers::Workers;
use crate::model::{RegistryRecord, RegistryState};

/// How often the replica catches up without requests, for metrics and the validation of records.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// After this time without a catch-up, the replica is reset: compaction may have removed tombstones that it has not seen.
const MAX_AGE: Duration = Duration::from_secs(3_600);

/// How far the topic is read.
///
/// For example, after Lockgate has written the offsets 0 to 9, `end_of_own_writes` and `next_offset` are both 10. If another
/// registry then writes two records, `next_offset` becomes 12 and `end_of_own_writes` stays 10, so the topic is no longer
/// Lockgate's own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// `None` if there is no topic.
    pub(super) topic: Option<Uuid>,
    pub(super) next_offset: Offset,
    end_of_own_writes: Offset,
    /// The highest schema id up to here.
    pub(super) max_id: i32,
}

impl Position {
    /// Whether Lockgate may write: the topic is empty, or no other registry has written since Lockgate did.
    pub(crate) fn is_own(&self) -> bool {
        self.end_of_own_writes == self.next_offset
    }

    /// Whether Lockgate has ever written to the topic.
    pub(crate) fn has_written(&self) -> bool {
        self.end_of_own_writes > 0
    }
}

#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) state: RegistryState,
    pub(crate) position: Position,
}

impl Snapshot {
    /// Whether the response to this request continues the snapshot without a gap. A reset in the meantime can prevent that.
    fn is_continued_by(&self, request: &SchemaLogRequest) -> bool {
        self.position.topic == Some(request.topic) && request.offset <= self.position.next_offset
    }

    fn advance(&mut self, topic: Uuid, changes: Vec<(Offset, RegistryRecord)>, next_offset: Offset) {
        let Self { state, position } = self;
        for (offset, change) in changes {
            if offset < position.next_offset {
                // A concurrent exchange has applied this record already.
                continue;
            }

            // Each write of Lockgate ends with an owner mark. A mark with another topic's id was copied from elsewhere.
            if matches!(change, RegistryRecord::Owner(mark) if mark.lockgate_topic_id == topic) {
                position.end_of_own_writes = offset + 1;
            }
            state.apply(change);
        }

        position.next_offset = position.next_offset.max(next_offset);
        position.max_id = state.max_id();
    }
}

#[derive(Default)]
pub struct Replica {
    pub(crate) log: SchemaLog,
    pub(crate) workers: Workers,
    /// Readers clone the `Arc` and release the lock. A writer copies the parts that it changes while readers still use them.
    content: RwLock<Arc<Snapshot>>,
    /// The replica has all changes up to this time. `None` before the first one, and after
    /// a reset because of [`MAX_AGE`]. A running catch-up holds this lock, so that there is only one at a time.
    last_catch_up_began_at: Mutex<Option<Instant>>,
    is_loaded: AtomicBool,
    /// Wakes [`Self::follow`] at the first catch-up.
    first_use: Notify,
}

#[derive(PartialEq)]
enum ResetReason {
    /// The topic was created, deleted or replaced.
    OtherTopic,
    /// The last catch-up is more than [`MAX_AGE`] ago.
    TooOld,
}

pub(super) struct ExchangeOutcome {
    /// The topic has the request's records at its offset. This has no meaning for a request without records.
    pub(super) is_stored: bool,
    /// The replica has read the topic up to its high watermark.
    is_at_end: bool,
}

impl Replica {
    /// Calls `read` with the current state and its position. No lock is held during the call, so it may take long.
    pub fn read<T>(&self, read: impl FnOnce(&RegistryState, Position) -> T) -> T {
        let snapshot = self.snapshot();
        read(&snapshot.state, snapshot.position)
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.content.read().clone()
    }

    pub(super) fn position(&self) -> Position {
        self.content.read().position
    }

    /// Whether the replica has been at the topic's end since its last reset.
    pub(super) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    /// Follows the topic. If the registry is off, it begins only at the first use.
    pub fn follow(self: Arc<Self>, services: Arc<Services>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if !services.config.schema_registry.enabled {
                self.first_use.notified().await;
            }
            loop {
                if let Err(reason) = self.update_catalog(&services).await {
                    tracing::debug!(%reason, "schemas not read");
                }
                tokio::time::sleep(FOLLOW_INTERVAL).await;
            }
        })
    }

    /// Catches up, and records the highest schema id in the catalog. The catalog may be behind, because the topic can have
    /// schemas that it has no note of, such as those of another registry.
    pub(super) async fn update_catalog(self: &Arc<Self>, services: &Services) -> Result<(), SchemaLogError> {
        self.catch_up(services).await?;
        if !services.config.schema_registry.enabled {
            return Ok(());
        }
        ids::store(services, self.position()).await
    }

    /// Reads all changes that were acknowledged before the call.
    pub fn catch_up<'a>(self: &'a Arc<Self>, services: &'a Services) -> BoxFuture<'a, Result<(), SchemaLogError>> {
        Box::pin(self.read_acknowledged(services))
    }

    async fn read_acknowledged(self: &Arc<Self>, services: &Services) -> Result<(), SchemaLogError> {
        self.first_use.notify_one();
        let called_at = Instant::now();
        let mut last_catch_up = self.last_catch_up_began_at.lock().await;
        // Another catch-up may have run while this one waited for the lock. If it began after this call, it has read enough.
        if last_catch_up.is_some_and(|began_at| began_at > called_at) {
            return Ok(());
        }

        let began_at = Instant::now();
        let is_catalog_current = services.cluster.membership.confirm_catalog().await;
        if !is_catalog_current {
            return Err(SchemaLogError::Unavailable("the cluster's controller is unreachable"));
        }

        let topic = services.cluster.catalog.image().topic(SCHEMAS_TOPIC).map(|topic| topic.id);
        if let Some(reason) = self.reset_reason(topic, *last_catch_up) {
            if reason == ResetReason::TooOld {
                // If this catch-up is interrupted, the next one must not reset the replica again.
                *last_catch_up = None;
            }
            let replica = self.clone();
            tokio::task::spawn_blocking(move || replica.reset(topic)).await?;
        }

        if let Some(topic) = topic {
            self.read_to_end(services, topic).await?;
        }

        *last_catch_up = Some(began_at);
        self.is_loaded.store(true, Ordering::Release);
        Ok(())
    }

    fn reset_reason(&self, topic: Option<Uuid>, last_catch_up: Option<Instant>) -> Option<ResetReason> {
        if self.position().topic != topic {
            Some(ResetReason::OtherTopic)
        } else if last_catch_up.is_some_and(|time| time.elapsed() > MAX_AGE) {
            Some(ResetReason::TooOld)
        } else {
            None
        }
    }

    async fn read_to_end(self: &Arc<Self>, services: &Services, topic: Uuid) -> Result<(), SchemaLogError> {
        loop {
            let request = SchemaLogRequest { topic, offset: self.position().next_offset, records: Vec::new() };
            let outcome = self.exchange(services, request).await?;
            if outcome.is_at_end {
                return Ok(());
            }
        }
    }

    /// Empties the replica, so that `topic` is read from its start.
    fn reset(&self, topic: Option<Uuid>) {
        self.is_loaded.store(false, Ordering::Release);
        let position = Position { topic, ..Position::default() };
        *self.content.write() = Arc::new(Snapshot { state: RegistryState::default(), position });
    }

    /// Sends a request to the topic's leader, and applies the records of the response.
    pub(super) async fn exchange(
        self: &Arc<Self>,
        services: &Services,
        request: SchemaLogRequest,
    ) -> Result<ExchangeOutcome, SchemaLogError> {
        let response = self.log.send(services, request.clone()).await?;
        let has_no_new_records = response.next_offset == request.offset;
        if has_no_new_records {
            return Ok(ExchangeOutcome { is_stored: false, is_at_end: true });
        }
        let replica = self.clone();
        tokio::task::spawn_blocking(move || replica.apply(&request, response)).await?
    }

    /// Applies the leader's response to the replica. If the topic ends before the offset that was already read, resets it instead.
    fn apply(
        &self,
        request: &SchemaLogRequest,
        response: SchemaLogResponse,
    ) -> Result<ExchangeOutcome, SchemaLogError> {
        if response.high_watermark < request.offset {
            tracing::error!(
                read = request.offset,
                end = response.high_watermark,
                "schema topic has lost records: reading it again"
            );
            self.reset(Some(request.topic));
            return Ok(ExchangeOutcome { is_stored: false, is_at_end: false });
        }

        let records = read_records(response.batches)?;
        // The leader does not say whether it has appended the request's records. If it has, it returns them first.
        let is_stored = begin_with(&records, request);
        let changes = decode_changes(&records);

        let mut content = self.content.write();
        let snapshot = Arc::make_mut(&mut content);
        if !snapshot.is_continued_by(request) {
            return Err(SchemaLogError::Unavailable("it is being read again"));
        }

        snapshot.advance(request.topic, changes, response.next_offset);
        Ok(ExchangeOutcome { is_stored, is_at_end: snapshot.position.next_offset >= response.high_watermark })
    }
}

#[cfg(test)]
impl From<RegistryState> for Replica {
    fn from(state: RegistryState) -> Self {
        Self { content: RwLock::new(Arc::new(Snapshot { state, position: Position::default() })), ..Self::default() }
    }
}

/// Whether the records begin with those of the request, at its offset.
fn begin_with(records: &[Record], request: &SchemaLogRequest) -> bool {
    if records.len() < request.records.len() {
        return false;
    }

    for (index, (key, value)) in request.records.iter().enumerate() {
        let record = &records[index];
        let expected_offset = request.offset + index as Offset;
        let is_same = record.offset == expected_offset && record.key.as_ref() == Some(key) && record.value == *value;
        if !is_same {
            return false;
        }
    }
    true
}

fn decode_changes(records: &[Record]) -> Vec<(Offset, RegistryRecord)> {
    let mut changes = Vec::new();
    for record in records {
        if let Some(change) = decode(record) {
            changes.push((record.offset, change));
        }
    }
    changes
}

/// Returns `None` for a record that has no effect on the registry, or is damaged. Damage is logged.
fn decode(record: &Record) -> Option<RegistryRecord> {
    let result = RegistryRecord::decode(record.key.as_deref().unwrap_or_default(), record.value.as_deref());
    result.unwrap_or_else(|error| {
        tracing::error!(offset = record.offset, %error, "damaged schema record skipped");
        None
    })
}
