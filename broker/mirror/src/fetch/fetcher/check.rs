//! The periodic check of a fetcher. It finds changes that fetch responses do not show:
//!
//! - partitions that are released,
//! - local logs that have lost records,
//! - idle partitions that have reached the mirror's stop,
//! - log start offsets that have to follow the source's,
//! - source logs that end in offsets without records.
//!
//! A partition is *stalled* if its position has not moved since the last check, although the source has more offsets. A *probe*
//! is an extra fetch of that partition alone, which finds out whether those offsets have no records and can be skipped.
//!
//! For example, the copy is at offset 90 and the source ends at 100, but compaction has removed 90 to 99. Every fetch comes back
//! empty, so the copy would lag by 10 forever. A probe moves it to 100.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kafka_protocol::ResponseError;
use lockgate_log::limits::STORED_RECORDS_WAIT;
use lockgate_log::store::Offset;
use lockgate_log::{LogError, Partition};
use tokio::time::Instant;

use super::Fetcher;
use crate::fetch::context::may_have_compacted_source;
use crate::fetch::cursor::{Appends, Cursor, SourceBounds};
use crate::fetch::replica::Failure;
use crate::fetch::router::leader_of;
use crate::fetch::session::FetchKey;
use crate::fetch::start::leader_epoch;
use crate::source::{OffsetQuery, SourceMetadata};

const STALLED_CHECKS_BEFORE_PROBE: u32 = 2;
/// Each probe delays the others by some round trips.
const MAX_PROBES_PER_CHECK: usize = 8;
/// Maximum number of partitions whose log starts move at the same time.
const DELETION_JOBS: usize = 16;
/// With this epoch, `check_epoch` checks only that the partition is open.
const ANY_LEADER_EPOCH: i32 = -1;

struct StalledPartition {
    stalled_checks: u32,
    key: FetchKey,
}

/// The partitions that need attention after a check.
struct CheckResult {
    /// The partitions that are released, or whose local logs have lost records.
    obsolete_keys: Vec<FetchKey>,
    keys_at_stop: Vec<FetchKey>,
    stalled_partitions: Vec<StalledPartition>,
}

/// Whether the source has a record with a later timestamp than all local ones.
enum NewerRecord {
    At(Offset),
    Absent,
    /// The local log or the source has failed to answer.
    Unknown,
}

/// Returns the keys in the order in which they are probed. Ties go to the higher key.
fn longest_stalled_first(mut partitions: Vec<StalledPartition>) -> Vec<FetchKey> {
    partitions.sort_unstable_by(|a, b| (b.stalled_checks, &b.key).cmp(&(a.stalled_checks, &a.key)));
    partitions.into_iter().map(|partition| partition.key).collect()
}

impl Fetcher {
    pub(super) async fn check(&mut self) {
        self.fail_obsolete_cursors_at_stop();

        let CheckResult { obsolete_keys, keys_at_stop, stalled_partitions } = self.check_cursors();
        for key in &obsolete_keys {
            self.fail(key, &obsolete_cursor_failure());
        }
        for key in &keys_at_stop {
            self.publish(key);
        }

        self.follow_log_starts();
        self.probe(longest_stalled_first(stalled_partitions)).await;
    }

    /// Checks the cursors that have reached their stop. A released partition is dropped, and one that has lost records is
    /// fetched again.
    fn fail_obsolete_cursors_at_stop(&mut self) {
        for cursor in self.cursors_at_stop.extract_if(.., |cursor| is_obsolete(cursor)) {
            self.mirror.fail(cursor.replica, &obsolete_cursor_failure());
        }
    }

    /// Updates each cursor's stop offset and its count of stalled checks.
    fn check_cursors(&mut self) -> CheckResult {
        let mut obsolete_keys = Vec::new();
        let mut keys_at_stop = Vec::new();
        let mut stalled_partitions = Vec::new();
        for (key, cursor) in &mut self.cursors {
            if is_obsolete(cursor) {
                obsolete_keys.push(key.clone());
                continue;
            }

            // Without a response, the cursor's high watermark may be from before the stop, so reaching it would prove nothing.
            if cursor.has_response {
                cursor.stop_if_complete(&self.mirror, self.fetch_sent_ms);
                if cursor.stop_offset.is_some() {
                    keys_at_stop.push(key.clone());
                }
            }

            update_stalled_checks(cursor);
            if cursor.stalled_checks >= STALLED_CHECKS_BEFORE_PROBE {
                stalled_partitions.push(StalledPartition { stalled_checks: cursor.stalled_checks, key: key.clone() });
            }
        }

        CheckResult { obsolete_keys, keys_at_stop, stalled_partitions }
    }

    /// Hands the partitions whose leader has changed back to the router.
    pub(super) fn check_leaders(&mut self, metadata: &SourceMetadata) {
        let mut failures = Vec::new();
        for (key, cursor) in &self.cursors {
            if let Err(failure) = self.check_leader(cursor, metadata) {
                failures.push((key.clone(), failure));
            }
        }
        for (key, failure) in &failures {
            self.fail(key, failure);
        }
    }

    /// Fails if the partition has another leader or leader epoch, unless the metadata is older than the cursor's.
    fn check_leader(&self, cursor: &Cursor, metadata: &SourceMetadata) -> Result<(), Failure> {
        let epoch = leader_epoch(metadata, &cursor.replica);
        let server = leader_of(metadata, &cursor.replica)?;

        let is_metadata_outdated = match (cursor.leader_epoch, epoch) {
            (Some(cursor_epoch), Some(metadata_epoch)) => metadata_epoch < cursor_epoch,
            (Some(_), None) => true,
            (None, _) => false,
        };
        let is_unchanged = epoch == cursor.leader_epoch && server.as_str() == self.connection.server();
        if is_metadata_outdated || is_unchanged {
            Ok(())
        } else {
            Err(cursor.replica.refused(ResponseError::NotLeaderOrFollower))
        }
    }

    /// Deletes the local records that the source has deleted, unless the previous deletion is still running.
    fn follow_log_starts(&mut self) {
        // The set holds at most one task. Remove it if it has finished.
        self.log_start_task.try_join_next();

        let mut jobs = Vec::new();
        for cursor in self.cursors.values() {
            // Until the last local record is verified against the source, its topic may be another one with the same name.
            if !cursor.is_verified() {
                continue;
            }

            let mut new_start = cursor.source_bounds.log_start;
            if self.mirror.copies_groups() {
                // A group whose copied offset is below the log start would skip all records after a failover.
                new_start = new_start.min(cursor.replica.status.lock().trim_limit);
            }
            if new_start > cursor.log.bounds().log_start && self.mirror.follows_log_start(&cursor.replica) {
                jobs.push(delete_records(Arc::clone(&cursor.log), new_start));
            }
        }

        let is_previous_task_done = self.log_start_task.is_empty();
        if is_previous_task_done && !jobs.is_empty() {
            let logs = Arc::clone(&self.mirror.broker.cluster.logs);
            let all_jobs = stream::iter(jobs).buffer_unordered(DELETION_JOBS).collect::<()>();
            self.log_start_task.spawn(async move {
                // The jobs go on even if this fetcher is dropped.
                logs.run_to_completion(all_jobs).await;
            });
        }
    }

    /// Asks the source whether stalled partitions end in offsets without records.
    /// Kafka's compaction may remove the last batches of a log, and then no batch ever shows that their offsets are empty.
    async fn probe(&mut self, stalled_keys: Vec<FetchKey>) {
        let mut probes = 0;
        for key in stalled_keys {
            let Some(cursor) = self.cursors.get_mut(&key) else { continue };
            cursor.stalled_checks = 0;
            // A topic without compaction needs no probe, and does not count towards the limit.
            if !self.mirror.log_config(cursor.replica.topic.id).is_some_and(|config| may_have_compacted_source(&config))
            {
                continue;
            }

            if let Some(end_offset) = self.empty_until(&key).await {
                self.skip_empty_offsets(&key, end_offset).await;
            }

            probes += 1;
            if probes == MAX_PROBES_PER_CHECK {
                break;
            }
        }
    }

    /// Moves a partition to `end_offset`, over offsets for which the source has no records.
    async fn skip_empty_offsets(&mut self, key: &FetchKey, end_offset: Offset) {
        let Some(cursor) = self.cursors.get_mut(key) else { return };
        // The skipped offsets have no batch from which their leader epoch could be known.
        cursor.replica.last_epoch = None;
        if let Err(failure) = cursor.pass_hole(&self.mirror).await {
            self.fail(key, &failure);
            return;
        }

        let skip_result = cursor.skip_to(end_offset, &mut Appends::new());
        match skip_result {
            Ok(()) => self.publish(key),
            Err(failure) => self.fail(key, &failure),
        }
    }

    /// Returns the source's last stable offset, if the source has no record from the partition's position up to there.
    /// Returns `None` if it has one, or if that cannot be found out now.
    ///
    /// An empty response alone is no proof: a source also answers so after waiting [`STORED_RECORDS_WAIT`] for records from its
    /// object store. So the response has to come sooner than that, and the source's time index has to agree.
    async fn empty_until(&self, key: &FetchKey) -> Option<Offset> {
        let cursor = self.cursors.get(key)?;
        // A probe counts towards the mirror's bandwidth limit, like any fetch.
        let is_budget_used_up = !self.mirror.usage.budget.delay(Instant::now()).is_zero();
        if is_budget_used_up {
            return None;
        }

        let offsets = self.fetch_empty_offsets(key, cursor).await?;
        let has_record = match self.find_newer_record(cursor).await {
            NewerRecord::At(offset) => offsets.contains(&offset),
            NewerRecord::Absent => false,
            NewerRecord::Unknown => return None,
        };
        if offsets.is_empty() || has_record { None } else { Some(offsets.end) }
    }

    /// Asks the source's time index for its first record that is later than all local ones.
    async fn find_newer_record(&self, cursor: &Cursor) -> NewerRecord {
        let Ok(newest_record) = cursor.log.offset_of_max_timestamp().await else { return NewerRecord::Unknown };
        let next_timestamp = newest_record.map_or(0, |record| record.timestamp.saturating_add(1).max(0));

        let partition = cursor.replica.source_partition();
        let (topic_name, _) = &partition;
        let Ok(metadata) = self.source.metadata(Some(std::slice::from_ref(topic_name))).await else {
            return NewerRecord::Unknown;
        };

        let mut answers =
            self.source.list_offsets(&metadata, &[partition], OffsetQuery::Timestamp(next_timestamp)).await;
        match answers.pop() {
            Some(Ok(Some(offset))) => NewerRecord::At(offset),
            Some(Ok(None)) => NewerRecord::Absent,
            Some(Err(_)) | None => NewerRecord::Unknown,
        }
    }

    /// Fetches one partition alone. If the source answers promptly, without records and without an error, returns the offsets from
    /// the cursor's position to the source's last stable offset. Otherwise returns `None`.
    async fn fetch_empty_offsets(&self, key: &FetchKey, cursor: &Cursor) -> Option<Range<Offset>> {
        let request = self.session.single_request(key);
        let started = Instant::now();
        let response = self.connection.fetch(&request, self.session.is_by_topic_id()).await.ok()?;
        let has_waited = started.elapsed() >= STORED_RECORDS_WAIT || response.throttle_time_ms != 0;
        let record_bytes = self.charge(&response);
        if record_bytes > 0 || response.error_code != 0 || has_waited {
            return None;
        }

        let data = response.responses.first()?.partitions.first()?;
        let bounds = SourceBounds::of(data);
        if data.error_code != 0 || bounds.log_start > cursor.position {
            return None;
        }
        Some(cursor.position..bounds.last_stable)
    }
}

/// Counts this check if the cursor is stalled, and otherwise resets the count.
/// A cursor that waits for a transaction marker keeps its position on purpose, so it is not stalled.
fn update_stalled_checks(cursor: &mut Cursor) {
    let is_stalled = cursor.position == cursor.position_at_last_check
        && cursor.position < cursor.source_bounds.last_stable
        && !cursor.is_looking_ahead();
    cursor.position_at_last_check = cursor.position;
    cursor.stalled_checks = if is_stalled { cursor.stalled_checks + 1 } else { 0 };
}

fn is_obsolete(cursor: &Cursor) -> bool {
    cursor.replica.is_released() || has_lost_records(cursor)
}

/// An obsolete cursor fails as if this broker had lost the partition's leadership.
fn obsolete_cursor_failure() -> Failure {
    Failure::Log(LogError::NotLeader)
}

/// Whether the partition was closed, or reopened without the records that were not durable.
fn has_lost_records(cursor: &Cursor) -> bool {
    cursor.log.check_epoch(ANY_LEADER_EPOCH).is_err() || cursor.log.bounds().log_end != cursor.local_end
}

async fn delete_records(log: Arc<Partition>, before: Offset) {
    if let Err(error) = log.follow_log_start(before).await {
        let id = log.id();
        tracing::debug!(topic = %id.topic, partition = id.index, %error, "log start not moved: it is retried");
    }
}
