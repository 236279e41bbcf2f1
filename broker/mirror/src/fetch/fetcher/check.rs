//! The fetcher's periodic check. It finds what fetch responses do not show: partitions that this broker no longer mirrors, local
//! logs that have lost records, log start offsets that have to follow the source's, and source logs that end in offsets without records.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kafka_protocol::ResponseError;
use lockgate_log::limits::STORED_RECORDS_WAIT;
use lockgate_log::store::Offset;
use lockgate_log::{LogError, Partition};
use tokio::time::Instant;

use super::Fetcher;
use crate::fetch::cursor::{Appends, Cursor, SourceBounds};
use crate::fetch::replica::Failure;
use crate::fetch::router::leader_of;
use crate::fetch::session::FetchKey;
use crate::fetch::start::leader_epoch;
use crate::source::{OffsetQuery, SourceMetadata};

/// A partition is probed after this many checks without progress, if its source has more offsets.
const STALLED_CHECKS: u32 = 2;
/// Maximum number of partitions that one check probes. Each probe delays the others by some round trips.
const PROBES: usize = 8;
/// Maximum number of partitions whose log starts move at the same time.
const DELETION_JOBS: usize = 16;
/// With this epoch, `check_epoch` checks only that the partition is open.
const ANY_LEADER_EPOCH: i32 = -1;

impl Fetcher {
    pub(super) async fn check(&mut self) {
        for cursor in self.finished.extract_if(.., |cursor| cursor.replica.is_released() || has_lost_records(cursor)) {
            self.mirror.fail(cursor.replica, &LogError::NotLeader.into());
        }

        let mut ended = Vec::new();
        let mut stopped = Vec::new();
        let mut stalled = Vec::new();
        for (key, cursor) in &mut self.cursors {
            if cursor.replica.is_released() || has_lost_records(cursor) {
                ended.push(key.clone());
                continue;
            }

            // Before the first response, the source's bounds are older than the last fetch.
            if cursor.has_response {
                cursor.stop_if_complete(&self.mirror, self.requested_ms);
                if cursor.stop_offset.is_some() {
                    stopped.push(key.clone());
                }
            }

            let is_stalled = cursor.position == cursor.checked_position
                && cursor.position < cursor.source.last_stable
                && cursor.markers.awaited.is_none();
            cursor.checked_position = cursor.position;
            cursor.stalled_checks = if is_stalled { cursor.stalled_checks + 1 } else { 0 };
            if cursor.stalled_checks >= STALLED_CHECKS {
                stalled.push((cursor.stalled_checks, key.clone()));
            }
        }

        for key in &ended {
            self.fail(key, &LogError::NotLeader.into());
        }
        for key in &stopped {
            self.publish(key);
        }
        self.follow_log_starts();

        // The partitions that have stalled for longest come first.
        stalled.sort_unstable_by(|a, b| b.cmp(a));
        self.probe(stalled.into_iter().map(|(_, key)| key).collect()).await;
    }

    pub(super) fn check_leaders(&mut self, metadata: &SourceMetadata) {
        let mut failed = Vec::new();
        for (key, cursor) in &self.cursors {
            if let Err(failure) = self.check_leader(cursor, metadata) {
                failed.push((key.clone(), failure));
            }
        }
        for (key, failure) in &failed {
            self.fail(key, failure);
        }
    }

    /// Fails if the partition has another leader or leader epoch, unless the metadata is older than the cursor's.
    fn check_leader(&self, cursor: &Cursor, metadata: &SourceMetadata) -> Result<(), Failure> {
        let epoch = leader_epoch(metadata, &cursor.replica);
        let server = leader_of(metadata, &cursor.replica)?;

        let is_outdated = match (cursor.leader_epoch, epoch) {
            (Some(known), Some(reported)) => reported < known,
            (Some(_), None) => true,
            (None, _) => false,
        };
        let is_unchanged = epoch == cursor.leader_epoch && server == self.connection.server();
        if is_outdated || is_unchanged {
            Ok(())
        } else {
            Err(cursor.replica.refused(ResponseError::NotLeaderOrFollower))
        }
    }

    /// Deletes the local records that the source has deleted, unless the previous deletion is still running.
    fn follow_log_starts(&mut self) {
        // Remove the previous task if it has finished.
        self.deletions.try_join_next();

        let mut deletions = Vec::new();
        for cursor in self.cursors.values() {
            // Before verification, the source's topic may be a different one with the same name.
            let is_due = cursor.is_verified()
                && cursor.source.log_start > cursor.log.bounds().log_start
                && self.mirror.follows_log_start(&cursor.replica);
            if is_due {
                deletions.push(delete_records(Arc::clone(&cursor.log), cursor.source.log_start));
            }
        }

        if self.deletions.is_empty() && !deletions.is_empty() {
            let logs = Arc::clone(&self.mirror.broker.cluster.logs);
            let deleted = stream::iter(deletions).buffer_unordered(DELETION_JOBS).count();
            self.deletions.spawn(async move {
                logs.run_to_completion(deleted).await;
            });
        }
    }

    /// Asks the source whether stalled partitions end in offsets without records.
    /// Kafka's compaction may remove the last batches of a log, and then no batch ever shows that their offsets are empty.
    async fn probe(&mut self, stalled: Vec<FetchKey>) {
        let mut probes = 0;
        for key in stalled {
            let Some(cursor) = self.cursors.get_mut(&key) else { continue };
            cursor.stalled_checks = 0;
            if !self.mirror.is_compacted(cursor.replica.topic.id) {
                continue;
            }

            if let Some(end) = self.empty_until(&key).await
                && let Some(cursor) = self.cursors.get_mut(&key)
            {
                cursor.replica.last_epoch = None;
                match cursor.pass_hole(&self.mirror).await.and_then(|()| cursor.skip_to(end, &mut Appends::new())) {
                    Ok(()) => self.publish(&key),
                    Err(failure) => self.fail(&key, &failure),
                }
            }

            probes += 1;
            if probes == PROBES {
                break;
            }
        }
    }

    /// The source's last stable offset, if it has no record from the partition's position up to there. An empty response
    /// alone does not prove that, because a source may be loading the records from a bucket. So the response has to come
    /// sooner than such a wait ends, and the source's time index has to agree.
    async fn empty_until(&self, key: &FetchKey) -> Option<Offset> {
        let cursor = self.cursors.get(key)?;
        if !self.mirror.usage.budget.delay(Instant::now()).is_zero() {
            return None;
        }

        let (request, by_topic_id) = self.session.single_request(key);
        let started = Instant::now();
        let response = self.connection.fetch(&request, by_topic_id).await.ok()?;
        let has_waited = started.elapsed() >= STORED_RECORDS_WAIT || response.throttle_time_ms != 0;
        let record_bytes = self.charge(&response);
        let is_empty = record_bytes == 0 && response.error_code == 0 && !has_waited;
        let data = response.responses.first()?.partitions.first()?;
        let bounds = SourceBounds::of(data);
        if !is_empty || data.error_code != 0 || bounds.log_start > cursor.position {
            return None;
        }

        // Ask the time index for the first record that is later than all local ones.
        let newest = cursor.log.offset_of_max_timestamp().await.ok()?;
        let later = OffsetQuery::Timestamp(newest.map_or(0, |newest| newest.timestamp.saturating_add(1).max(0)));
        let partition = cursor.replica.source_partition();
        let (topic_name, _) = &partition;
        let metadata = self.source.metadata(Some(std::slice::from_ref(topic_name))).await.ok()?;
        let found = self.source.list_offsets(&metadata, &[partition], later).await.pop()?.ok()?;

        let offsets = cursor.position..bounds.last_stable;
        let has_record = found.is_some_and(|found| offsets.contains(&found));
        if offsets.is_empty() || has_record { None } else { Some(offsets.end) }
    }
}

/// Whether the partition was closed, or reopened without the records that were not durable.
fn has_lost_records(cursor: &Cursor) -> bool {
    cursor.log.check_epoch(ANY_LEADER_EPOCH).is_err() || cursor.log.bounds().log_end != cursor.end
}

async fn delete_records(log: Arc<Partition>, before: Offset) {
    if let Err(error) = log.follow_log_start(before).await {
        let id = log.id();
        tracing::debug!(topic = %id.topic, partition = id.index, %error, "log start not moved: it is retried");
    }
}
