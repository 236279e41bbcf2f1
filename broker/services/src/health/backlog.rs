//! Finds out how far consumers are behind, in time.
//!
//! Each [`ReadPosition`] is sent to its partition's leader, which answers with a [`Backlog`]. The leader reads each record once,
//! and caches its timestamp.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, StreamExt, stream};
use lockgate_auth::Access;
use lockgate_cluster_state::Address;
use lockgate_common::clock::Clock;
use lockgate_extensions::{Backlog, BacklogQuery, ReadPosition, SKIPPED_OFFSETS};
use lockgate_log::Partition;
use lockgate_log::store::{Offset, PartitionId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Query, ask_health};
use crate::cluster::{ClusterServices, LeaderLocation};
use crate::control::{ControlError, invalid};

/// A leader stops reading after this time. Repeating the query gets further, because the earlier reads are then cached.
const READ_TIME: Duration = Duration::from_secs(2);
/// Leaves a peer its [`READ_TIME`], and as much again for the network.
const PEER_TIMEOUT: Duration = READ_TIME.saturating_mul(2);
const CONCURRENT_READS: usize = 16;
/// The cache is emptied at this size, which is about 7 MiB.
const MAX_CACHED_RECORDS: usize = 100_000;

/// What a leader remembers between queries for backlogs.
#[derive(Default)]
pub struct BacklogCache {
    /// The next record from each position that was asked for.
    next_records: Mutex<HashMap<(PartitionId, Offset), NextRecord>>,
    arrivals: Mutex<Arrivals>,
}

/// The first record that a consumer would get from some offset on.
#[derive(Clone, Copy)]
enum NextRecord {
    Found {
        offset: Offset,
        timestamp: i64,
    },
    /// Up to this high watermark, there are only transaction markers, aborted records and gaps.
    NoneBelow(Offset),
}

impl NextRecord {
    /// Whether a cached value still holds. "No record" does only until the high watermark moves.
    fn is_valid_at(self, high_watermark: Offset) -> bool {
        match self {
            Self::Found { .. } => true,
            Self::NoneBelow(watermark) => watermark == high_watermark,
        }
    }

    /// A record from the last stable offset on may belong to an open transaction, and may still be aborted.
    fn may_be_cached(self, last_stable: Offset) -> bool {
        match self {
            Self::Found { offset, .. } => offset < last_stable,
            Self::NoneBelow(_) => true,
        }
    }
}

/// The broker that is asked for the backlog of a position.
#[derive(PartialEq, Eq, Hash)]
enum Respondent {
    ThisBroker,
    Peer(Address),
}

/// The high watermarks of this broker's partitions at one time.
struct Watermarks {
    at: Instant,
    by_partition: HashMap<PartitionId, Offset>,
}

/// The last two samples of the high watermarks. A record above a sample has arrived after it. This keeps backfilled records,
/// whose timestamps are old, from looking as if they had waited long for their consumers.
#[derive(Default)]
struct Arrivals {
    /// Waits are measured from this sample.
    earlier: Option<Watermarks>,
    /// The newest sample, which replaces `earlier` when the next one is taken.
    later: Option<Watermarks>,
}

impl Arrivals {
    /// How long a record has waited: the `age` of its timestamp, unless it is known to have arrived later.
    fn estimate_wait(&self, partition: PartitionId, offset: Offset, age: Duration) -> Duration {
        match self.longest_wait(partition, offset) {
            Some(longest_wait) => age.min(longest_wait),
            None => age,
        }
    }

    /// An upper bound for the time since a record was appended. `None` unless it arrived after the earlier sample.
    fn longest_wait(&self, partition: PartitionId, offset: Offset) -> Option<Duration> {
        let earlier = self.earlier.as_ref()?;
        let earlier_watermark = *earlier.by_partition.get(&partition)?;
        if offset >= earlier_watermark { Some(earlier.at.elapsed()) } else { None }
    }
}

/// The offsets that a partition has skipped after a position. `before_next_record` reaches from there to the next record.
fn gaps(partition: &Partition, before_next_record: Range<Offset>) -> Vec<Range<Offset>> {
    let is_wide = |offsets: &Range<Offset>| offsets.end - offsets.start >= SKIPPED_OFFSETS;
    let high_watermark = partition.bounds().high_watermark;
    if !is_wide(&(before_next_record.start..high_watermark)) {
        return Vec::new();
    }

    let mut gaps = partition.empty_segments();
    gaps.retain(|gap| gap.start >= before_next_record.end);
    // This also finds a gap whose segment compaction has merged with others.
    gaps.insert(0, before_next_record);
    gaps.retain(is_wide);
    gaps
}

/// Measures the backlogs of consumers, at the leaders of their partitions.
#[derive(Clone, Copy)]
pub struct Backlogs<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) cache: &'a BacklogCache,
}

impl<'a> Backlogs<'a> {
    /// Samples the high watermarks. It has to be called at regular intervals.
    pub fn note_arrivals(&self) {
        let sample = Watermarks { at: Instant::now(), by_partition: self.cluster.logs.high_watermarks() };
        let mut arrivals = self.cache.arrivals.lock();
        arrivals.earlier = arrivals.later.take();
        arrivals.later = Some(sample);
    }

    pub fn respond(
        self,
        access: &'a Access,
        query: BacklogQuery,
    ) -> BoxFuture<'a, Result<Vec<Option<Backlog>>, ControlError>> {
        Box::pin(async move {
            if query.positions.len() > BacklogQuery::MAX_POSITIONS {
                return Err(invalid(format!("a query may have at most {} positions", BacklogQuery::MAX_POSITIONS)));
            }
            Ok(self.measure(&query.positions, &|topic| access.sees_topic(topic)).await)
        })
    }

    /// Asks the leaders. The result has one entry for each position, which is `None` if it is not known.
    pub fn measure<'b>(
        &'b self,
        positions: &'b [ReadPosition],
        is_visible: &'b (dyn Fn(&str) -> bool + Sync),
    ) -> BoxFuture<'b, Vec<Option<Backlog>>> {
        Box::pin(async move {
            let queries =
                self.indexes_by_respondent(positions, is_visible).into_iter().map(|(respondent, indexes)| async move {
                    let their_positions = indexes.iter().map(|index| positions[*index].clone()).collect();
                    let their_backlogs = self.backlogs_from(respondent, their_positions).await;
                    indexes.into_iter().zip(their_backlogs)
                });

            let mut backlogs = vec![None; positions.len()];
            for (index, backlog) in join_all(queries).await.into_iter().flatten() {
                backlogs[index] = backlog;
            }
            backlogs
        })
    }

    /// Groups the indexes of `positions` by the broker to ask. Positions in unknown or invisible topics are left out.
    fn indexes_by_respondent(
        &self,
        positions: &[ReadPosition],
        is_visible: impl Fn(&str) -> bool,
    ) -> HashMap<Respondent, Vec<usize>> {
        let image = self.cluster.catalog.image();
        let mut indexes: HashMap<Respondent, Vec<usize>> = HashMap::new();
        for (index, position) in positions.iter().enumerate() {
            let Some(topic) = image.topic(&position.topic) else { continue };
            if !is_visible(&position.topic) {
                continue;
            }
            let respondent = match self.cluster.leader_location(topic, position.partition) {
                LeaderLocation::Peer(address) => Respondent::Peer(address),
                LeaderLocation::ThisBroker | LeaderLocation::Unavailable => Respondent::ThisBroker,
            };
            indexes.entry(respondent).or_default().push(index);
        }
        indexes
    }

    /// Asks one broker. The result is shorter than `positions` if the broker runs out of time or does not answer.
    async fn backlogs_from(&self, respondent: Respondent, positions: Vec<ReadPosition>) -> Vec<Option<Backlog>> {
        match respondent {
            Respondent::ThisBroker => self.own_backlogs(positions).await,
            Respondent::Peer(address) => {
                ask_health(self.cluster, address, &Query::Backlogs(positions), PEER_TIMEOUT).await.unwrap_or_default()
            }
        }
    }

    /// Reads the backlogs in order. If [`READ_TIME`] runs out, the result is shorter than `positions`.
    pub(super) async fn own_backlogs(&self, positions: Vec<ReadPosition>) -> Vec<Option<Backlog>> {
        let reads = stream::iter(positions).map(|position| self.own_backlog(position)).buffered(CONCURRENT_READS);
        reads.take_until(tokio::time::sleep(READ_TIME)).collect().boxed().await
    }

    /// Returns `None` if this broker does not lead the partition, or cannot read it.
    async fn own_backlog(&self, position: ReadPosition) -> Option<Backlog> {
        let image = self.cluster.catalog.image();
        let partition = self.cluster.partition(image.topic(&position.topic)?, position.partition).ok()?;
        let log_start = partition.bounds().log_start;
        let lost = Some(self.lost_records(partition.id(), position.offset, log_start));
        let from = position.offset.max(log_start);
        let (offset, timestamp) = match self.next_record(&partition, from).await? {
            NextRecord::Found { offset, timestamp } => (offset, timestamp),
            NextRecord::NoneBelow(high_watermark) => {
                // The consumer has caught up.
                return Some(Backlog {
                    log_start,
                    seconds: Some(0),
                    retention_used: 0.0,
                    next_offset: high_watermark,
                    lost,
                    gaps: gaps(&partition, from..high_watermark),
                });
            }
        };

        // A negative timestamp means that the record has none.
        let age_ms = if timestamp < 0 { None } else { Some((self.clock.now_ms() - timestamp).max(0) as u64) };
        let age = age_ms.map(Duration::from_millis);
        let wait = age.map(|age| self.cache.arrivals.lock().estimate_wait(partition.id(), offset, age));
        Some(Backlog {
            log_start,
            seconds: wait.map(|wait| wait.as_secs()),
            retention_used: partition.retention_used(offset, age_ms.unwrap_or(0)),
            next_offset: offset,
            lost,
            gaps: gaps(&partition, from..offset),
        })
    }

    /// Counts the deleted offsets from a position on, without the markers, aborted records and gaps at the position.
    fn lost_records(&self, id: PartitionId, position: Offset, log_start: Offset) -> i64 {
        // The coordinator asks about each group that is behind, so the cache usually knows what was there.
        let first_record = match self.cache.next_records.lock().get(&(id, position)) {
            Some(NextRecord::Found { offset, .. } | NextRecord::NoneBelow(offset)) => *offset,
            // A consumer that has read all of a transaction stays at its marker.
            None if position == log_start - 1 => log_start,
            None => position,
        };
        log_start.saturating_sub(first_record).max(0)
    }

    /// Finds the next record in the cache, or else in the log. Returns `None` if the read fails.
    async fn next_record(&self, partition: &Partition, from: Offset) -> Option<NextRecord> {
        let bounds = partition.bounds();
        let key = (partition.id(), from);
        let cache_entry = self.cache.next_records.lock().get(&key).copied();
        if let Some(cached) = cache_entry
            && cached.is_valid_at(bounds.high_watermark)
        {
            return Some(cached);
        }

        let next = match partition.next_record(from).await.ok()? {
            Some(record) => NextRecord::Found { offset: record.offset, timestamp: record.timestamp },
            None => NextRecord::NoneBelow(bounds.high_watermark),
        };
        if next.may_be_cached(bounds.last_stable) {
            self.cache_next_record(key, next);
        }
        Some(next)
    }

    fn cache_next_record(&self, key: (PartitionId, Offset), next: NextRecord) {
        let mut cache = self.cache.next_records.lock();
        if cache.len() >= MAX_CACHED_RECORDS {
            cache.clear();
        }
        cache.insert(key, next);
    }
}
