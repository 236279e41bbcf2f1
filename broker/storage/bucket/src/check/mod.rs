//! Finds the missing and corrupt objects of a cluster, and the offsets that they make unreadable. It only reads.
//!
//! Each shard is checked separately: [`snapshot`] reads its manifest, files and write-ahead log, [`cursor`] its rows,
//! [`headers`] its headers, and [`segments`] the batches of each segment. A moved partition leaves its batches behind,
//! so the check of a shard also needs the moved partitions of all others (`moved_rows`).
//!
//! Invariants:
//!
//! - A failed request to the bucket never counts as damage.
//! - Damage is reported only if a second, later scan finds it again, because owners write and delete during the check.

pub(super) mod cursor;
pub(super) mod file;
pub(super) mod headers;
pub(super) mod health;
pub(super) mod segments;
pub(super) mod snapshot;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_extensions::{DamagedObject, TransferProgress};
use lockgate_log::store::{Offset, PartitionId, StoreError};
use object_store::path::Path;
use tokio::sync::watch;

use self::cursor::Cursor;
use self::headers::{Headers, MovedRows};
use self::segments::ShardScan;
use self::snapshot::Snapshot;
use super::keys::SegmentPrefix;
use super::rows::SegmentHome;
use super::unknown;
use crate::object_reads::{list, stem};

const PARALLEL_READS: usize = 16;
/// Shards that are checked at the same time. Each has its write-ahead log and one segment in memory.
const PARALLEL_SHARDS: usize = 3;
/// A read also fails when an owner has just deleted the object.
const MAX_FAILED_READS_IN_A_ROW: usize = 6;
/// The pause before the second scan. It lets acknowledged writes that only brokers have so far reach the bucket.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Missing,
    Corrupt,
    /// The object is the manifest with which a repair has locked the shard, so that no broker opens it.
    RepairUnfinished,
}

impl Fault {
    /// Describes an object with this fault for a report.
    pub fn of_object(self, bucket: &Bucket, path: &Path) -> DamagedObject {
        let state = match self {
            Self::Missing => "missing",
            Self::Corrupt => "corrupt",
            Self::RepairUnfinished => "repair unfinished",
        };
        let name = match path.prefix_match(&bucket.prefix) {
            Some(parts) => Path::from_iter(parts),
            None => path.clone(),
        };
        DamagedObject { name: name.to_string(), state: state.to_owned() }
    }
}

/// The prefixes whose records a check reads. `None`, the default, selects all.
#[derive(Default)]
pub struct Scope(pub(super) Option<BTreeSet<SegmentPrefix>>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOffsets {
    pub id: PartitionId,
    pub offsets: Range<Offset>,
}

#[derive(Clone, Debug, Default)]
pub struct ShardReport {
    pub shard: u32,
    pub objects: BTreeMap<Path, Fault>,
    /// The offsets that a repair turns into gaps. In a compacted topic, they include the holes that compaction has left
    /// nearby.
    pub lost: Vec<PartitionOffsets>,
    /// The offsets that are not served, because headers, or the batches left behind in a move, are incomplete. A repair
    /// brings back those that are not also lost.
    pub offline: Vec<PartitionOffsets>,
    /// Records whose topic is no longer known. The `index` of their id is the partition's number in the shard. A repair
    /// keeps them, but they are not served.
    pub unnamed: Vec<PartitionOffsets>,
    /// Whether writes may be lost without a trace: the last records of any partition, or whole partitions.
    pub lacks_writes: bool,
    /// Whether the shard names journal members, which may have acknowledged writes that the bucket lacks.
    pub has_journal: bool,
    /// The stored end offsets of the partitions that the shard has, or that have moved away from it.
    pub ends: BTreeMap<PartitionId, Offset>,
    /// The prefixes that a repair has to write again.
    pub(super) prefixes: BTreeSet<SegmentPrefix>,
}

impl ShardReport {
    pub fn is_damaged(&self) -> bool {
        !self.objects.is_empty() || !self.lost.is_empty() || !self.offline.is_empty()
    }

    /// Keeps only the damage that an earlier scan has found too.
    fn keep_confirmed(&mut self, earlier: &Self) {
        self.objects.retain(|path, _| earlier.objects.contains_key(path));
        keep_confirmed_offsets(&mut self.lost, &earlier.lost);
        keep_confirmed_offsets(&mut self.offline, &earlier.offline);
    }
}

/// Keeps the ranges that begin within one of the same partition's `earlier_ranges`, which the first scan has found.
/// An empty range contains no offset, so it confirms only an equal range.
fn keep_confirmed_offsets(ranges: &mut Vec<PartitionOffsets>, earlier_ranges: &[PartitionOffsets]) {
    let mut earlier_by_start = BTreeMap::new();
    for PartitionOffsets { id, offsets } in earlier_ranges {
        earlier_by_start.insert((*id, offsets.start), offsets);
    }

    ranges.retain(|PartitionOffsets { id, offsets }| {
        // The partition's last earlier range that does not start after this one.
        let nearest = earlier_by_start.range((*id, 0)..=(*id, offsets.start)).next_back();
        nearest.is_some_and(|(_, earlier)| offsets.start < earlier.end || offsets == *earlier)
    });
}

/// Returns a report for each shard, by number. With `verify_checksums`, it also reads the data objects.
pub fn check(bucket: &Bucket, verify_checksums: bool) -> BoxFuture<'_, Result<Vec<ShardReport>, StoreError>> {
    check_scope(bucket, verify_checksums, Scope::default(), watch::Sender::default())
}

/// Like [`check`], for the records within `scope`. It adds the size of all records to `progress`, and then that of the
/// checked ones.
pub fn check_scope(
    bucket: &Bucket,
    verify_checksums: bool,
    scope: Scope,
    progress: watch::Sender<TransferProgress>,
) -> BoxFuture<'_, Result<Vec<ShardReport>, StoreError>> {
    Box::pin(async move {
        let Scope(prefixes) = scope;
        let Overview { moved_rows, record_bytes } = read_overview(bucket).await?;
        progress.send_modify(|progress| progress.total_bytes += record_bytes);

        let shards = list_shards(bucket).await?;
        let checks = stream::iter(shards)
            .map(|number| check_shard(bucket, number, &moved_rows, verify_checksums, prefixes.as_ref(), &progress));
        let mut reports: Vec<_> = checks.buffered(PARALLEL_SHARDS).try_collect().await?;

        if reports.iter().any(ShardReport::is_damaged) {
            confirm_damage(bucket, verify_checksums, &mut reports).await?;
        }
        Ok(reports)
    })
}

/// Scans the damaged shards again after a pause. Their reports keep only the damage that both scans have found.
async fn confirm_damage(
    bucket: &Bucket,
    verify_checksums: bool,
    reports: &mut [ShardReport],
) -> Result<(), StoreError> {
    tokio::time::sleep(CONFIRMATION_DELAY).await;
    let moved_rows = read_moved_rows(bucket).await?;
    let unwatched_progress = watch::Sender::default();
    for report in reports {
        if report.is_damaged() {
            let mut second_report = check_shard(
                bucket,
                report.shard,
                &moved_rows,
                verify_checksums,
                Some(&report.prefixes),
                &unwatched_progress,
            )
            .await?;
            second_report.keep_confirmed(report);
            *report = second_report;
        }
    }
    Ok(())
}

/// Checks one shard. The owner may delete files during a long scan. The scan then fails, and resumes with the new files.
pub(super) async fn check_shard(
    bucket: &Bucket,
    number: u32,
    moved_rows: &MovedRows,
    verify_checksums: bool,
    only_prefixes: Option<&BTreeSet<SegmentPrefix>>,
    progress: &watch::Sender<TransferProgress>,
) -> Result<ShardReport, StoreError> {
    let mut report = ShardReport { shard: number, ..Default::default() };
    let mut next_key = Bytes::new();
    let mut failures_without_progress = 0;
    loop {
        let mut scan = retry(|| ShardScan::new(bucket, number, moved_rows, verify_checksums)).await?;
        scan.progress = progress.clone();
        let start_key = next_key.clone();
        // Even if it fails, this adds its findings to `report`, and moves `next_key` past what it has examined.
        let Err(error) = scan.examine(only_prefixes, &mut next_key, &mut report).await else { return Ok(report) };

        let has_progressed = next_key != start_key;
        failures_without_progress = if has_progressed { 0 } else { failures_without_progress + 1 };
        if failures_without_progress == MAX_FAILED_READS_IN_A_ROW {
            return Err(error);
        }
    }
}

/// Repeats `read` while it fails with an error that may be temporary, for at most [`MAX_FAILED_READS_IN_A_ROW`] attempts.
pub(super) async fn retry<T, F: Future<Output = Result<T, StoreError>>>(read: impl Fn() -> F) -> Result<T, StoreError> {
    let without_pauses =
        ConstantBuilder::new().with_delay(Duration::ZERO).with_max_times(MAX_FAILED_READS_IN_A_ROW - 1);
    (move || Box::pin(read())).retry(without_pauses).when(|error| matches!(error, StoreError::Unknown(_))).await
}

/// The numbers of the shards that have a folder or a floor.
async fn list_shards(bucket: &Bucket) -> Result<BTreeSet<u32>, StoreError> {
    let folders = bucket.store.list_with_delimiter(Some(&bucket.path("shards"))).await.map_err(unknown)?;
    let floors = list(&*bucket.store, &bucket.path("floors")).await?;
    let numbered_paths = folders.common_prefixes.iter().chain(floors.keys());
    let mut shards: BTreeSet<_> = numbered_paths.filter_map(stem::<u32>).collect();
    if !shards.is_empty() {
        // Every cluster has shard 0, even if all of its objects are lost.
        shards.insert(0);
    }
    Ok(shards)
}

/// What a check has to know of all shards before it begins.
#[derive(Default)]
struct Overview {
    moved_rows: MovedRows,
    /// The size of all segments.
    record_bytes: u64,
}

impl Overview {
    fn add(&mut self, shard: u32, headers: Headers) {
        for (number, partition) in headers.partitions {
            // A segment with a home is checked in that shard.
            for segment in partition.segments.iter().filter(|segment| segment.row.home.is_none()) {
                self.record_bytes += segment.row.bytes;
            }
            if partition.row.moves.last() > 0 {
                self.moved_rows.push((SegmentHome { shard, number }, partition));
            }
        }
    }
}

async fn read_overview(bucket: &Bucket) -> Result<Overview, StoreError> {
    let reads = stream::iter(list_shards(bucket).await?).map(|shard| read_headers(bucket, shard));
    let mut reads = reads.buffered(PARALLEL_SHARDS);

    let mut overview = Overview::default();
    while let Some((shard, headers)) = reads.try_next().await? {
        overview.add(shard, headers);
    }
    Ok(overview)
}

async fn read_headers(bucket: &Bucket, shard: u32) -> Result<(u32, Headers), StoreError> {
    let headers = retry(|| async { Headers::read(&Snapshot::read(bucket, shard).await?).await }).await?;
    Ok((shard, headers))
}

/// Reads the partitions of all shards that have taken part in a move.
pub(super) async fn read_moved_rows(bucket: &Bucket) -> Result<MovedRows, StoreError> {
    Ok(read_overview(bucket).await?.moved_rows)
}

/// The readable batches of the catalog, in order.
pub fn read_catalog_batches(bucket: &Bucket) -> BoxFuture<'_, Result<Vec<Bytes>, StoreError>> {
    Box::pin(retry(move || scan_catalog(bucket)))
}

async fn scan_catalog(bucket: &Bucket) -> Result<Vec<Bytes>, StoreError> {
    const CATALOG_SHARD: u32 = 0;

    let verify_checksums = false;
    let scan = ShardScan::new(bucket, CATALOG_SHARD, &MovedRows::new(), verify_checksums).await?;
    let mut batches_by_offset = BTreeMap::new();
    for prefix in scan.prefixes() {
        let mut rows = Cursor::new(&scan.shard, prefix, Bytes::new());
        for (number, segment) in scan.segments(prefix) {
            batches_by_offset.extend(scan.read_segment(&mut rows, number, segment).await?.rows);
        }
    }
    Ok(batches_by_offset.into_values().collect())
}
