//! The task that runs the [`Sweeper`]'s rounds, and gives it access to the real shard.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use lockgate_common::format::Format;
use lockgate_log::store::{Offset, StoreError};
use object_store::ObjectStoreExt;
use parking_lot::Mutex;
use slatedb::config::ScanOptions;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::super::layout::{BatchPointer, ObjectId, ObjectName, ObjectRow};
use super::super::select::NewObject;
use super::index::OffsetRanges;
use super::{DataObjectUsage, SizedObject, Sweeper, SweptShard};
use crate::backup::pinned::PinnedObjects;
use crate::context::ShardContext;
use crate::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use crate::reading::catch_damage;
use crate::shard::Shard;
use crate::writer::{WriteOp, WriteRoute};
use crate::{corrupt, rejected};

/// A scan reads this much ahead in every file that it touches (bytes).
const READ_AHEAD_BYTES: usize = 256 << 10;
/// Least time between two warnings of a shard's sweep.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state that a shard shares with its sweep.
#[derive(Default)]
pub(crate) struct SweepState {
    uploaded: Mutex<Vec<SizedObject>>,
    replaced: Mutex<OffsetRanges>,
    usage: Mutex<DataObjectUsage>,
}

impl SweepState {
    pub(crate) fn add_upload(&self, object: &NewObject) {
        let object_bytes: usize = object.batches.iter().map(Bytes::len).sum();
        self.uploaded.lock().push((object.name, object_bytes as u32));
    }

    /// Notes that log compaction may have replaced the batches at these offsets. Its write has to be queued before this call.
    pub(crate) fn add_replacement(&self, partition: PartitionNumber, offsets: Range<Offset>) {
        self.replaced.lock().add(partition, offsets.start..=offsets.end.saturating_sub(1));
    }
}

impl Shard {
    /// The shard's data objects as of its last sweep. All is zero until the first one, `garbage_interval` after the opening.
    pub fn data_object_usage(&self) -> DataObjectUsage {
        *self.context.objects.sweep.usage.lock()
    }
}

pub(crate) async fn run_sweep(shard: Arc<ShardContext>, stop: CancellationToken) {
    let may_have_objects = shard.registry.read().formats.contains(&Format::DataObjects);
    let mut sweeper = Sweeper::new(shard.settings.garbage_age, may_have_objects);
    let open_shard = OpenShard::new(shard.clone());
    let mut last_warning = None::<Instant>;

    let sweeping = async {
        loop {
            tokio::time::sleep(shard.settings.garbage_interval).await;
            let errors = sweeper.sweep(&open_shard).await;
            *shard.objects.sweep.usage.lock() = sweeper.usage();

            if shard.is_ending() || last_warning.is_some_and(|last| last.elapsed() < WARNING_INTERVAL) {
                continue;
            }
            let folder = &shard.objects.folder;
            if let Some(error) = errors.deleting {
                tracing::warn!(%folder, %error, waiting = sweeper.dead.len(), "data objects not deleted");
                last_warning = Some(Instant::now());
            }
            if let Some(error) = errors.searching {
                tracing::warn!(%folder, %error, "data objects not checked for deletion");
                last_warning = Some(Instant::now());
            }
        }
    };
    stop.run_until_cancelled(sweeping).await;
}

/// A row cannot be decoded, or has an unexpected kind of key.
struct DamagedRow;

pub(super) struct OpenShard {
    shard: Arc<ShardContext>,
    opened: Instant,
    pinned: tokio::sync::Mutex<PinnedObjects>,
}

impl OpenShard {
    pub(super) fn new(shard: Arc<ShardContext>) -> Self {
        Self { shard, opened: Instant::now(), pinned: Default::default() }
    }

    /// Passes the rows of a range to `visit`.
    async fn scan(
        &self,
        range: RangeInclusive<Bytes>,
        mut visit: impl FnMut(ShardKey, &[u8]) -> Result<(), DamagedRow>,
    ) -> Result<(), StoreError> {
        let read_error = |error: slatedb::Error| rejected(format_args!("reading rows failed: {error}"));
        let options = ScanOptions::default().with_read_ahead_bytes(READ_AHEAD_BYTES).with_cache_blocks(false);
        let mut rows = catch_damage(self.shard.db.scan_with_options(range, &options)).await.map_err(read_error)?;
        while let Some(row) = catch_damage(rows.next()).await.map_err(read_error)? {
            let result = ShardKey::parse(&row.key).ok_or(DamagedRow).and_then(|key| visit(key, &row.value));
            result.map_err(|DamagedRow| corrupt(format_args!("the row {:02x?} is damaged", &row.key[..])))?;
        }
        self.shard.check_usable()
    }
}

impl SweptShard for OpenShard {
    fn now(&self) -> Duration {
        self.opened.elapsed()
    }

    fn last_durable(&self) -> ObjectId {
        self.shard.objects.last_durable()
    }

    fn take_uploaded(&self) -> Vec<SizedObject> {
        std::mem::take(&mut *self.shard.objects.sweep.uploaded.lock())
    }

    fn take_replaced(&self) -> OffsetRanges {
        std::mem::take(&mut *self.shard.objects.sweep.replaced.lock())
    }

    fn has_damaged_partition(&self) -> bool {
        self.shard.registry.read().by_number.values().any(|partition| partition.check_undamaged().is_err())
    }

    fn is_deleted(&self, partition: PartitionNumber, last_offset: Offset) -> bool {
        self.shard.registry.read().is_deleted(partition, last_offset)
    }

    async fn list(&self, mut found: impl FnMut(SizedObject)) -> Result<(), StoreError> {
        let folder = &self.shard.objects.folder;
        let mut listing = self.shard.objects.store.list(Some(folder));
        while let Some(object) =
            listing.try_next().await.map_err(|error| rejected(format_args!("listing {folder} failed: {error}")))?
        {
            if let Some(name) = ObjectName::parse(folder, &object.location) {
                found((name, u32::try_from(object.size).unwrap_or(u32::MAX)));
            }
        }
        Ok(())
    }

    async fn rows(&self, names: RangeInclusive<ObjectName>) -> Result<BTreeMap<ObjectName, ObjectRow>, StoreError> {
        let mut rows = BTreeMap::new();
        let range = keys::object(*names.start())..=keys::object(*names.end());
        self.scan(range, |key, value| {
            let ShardKey::Object(name) = key else { return Err(DamagedRow) };
            rows.insert(name, ObjectRow::decode(value).ok_or(DamagedRow)?);
            Ok(())
        })
        .await?;
        Ok(rows)
    }

    async fn pointers(
        &self,
        prefix: SegmentPrefix,
        partition: PartitionNumber,
        offsets: RangeInclusive<Offset>,
    ) -> Result<BTreeMap<Offset, ObjectId>, StoreError> {
        let mut pointers = BTreeMap::new();
        let range = keys::batch(prefix, partition, *offsets.start())..=keys::batch(prefix, partition, *offsets.end());
        self.scan(range, |key, value| {
            let ShardKey::Batch(_, _, last_offset) = key else { return Err(DamagedRow) };
            if BatchPointer::is_pointer(value) {
                pointers.insert(last_offset, BatchPointer::decode(value).ok_or(DamagedRow)?.object);
            }
            Ok(())
        })
        .await?;
        Ok(pointers)
    }

    async fn write_rows(&self, rows: Vec<(ObjectName, Option<ObjectRow>)>) -> Result<(), StoreError> {
        // The journal's members do not get this write: they may lack the writes of log compaction that these rows
        // depend on.
        self.shard.write_durably(row_ops(rows), WriteRoute::Bucket)?.await
    }

    async fn unpinned(&self, dead: Vec<ObjectName>) -> Result<Vec<ObjectName>, StoreError> {
        Box::pin(self.pinned.lock().await.unpinned(&self.shard, dead)).await
    }

    async fn delete(&self, name: ObjectName) -> Result<(), StoreError> {
        let path = self.shard.objects.path(name);
        match self.shard.objects.store.delete(&path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(rejected(format_args!("deleting {path} failed: {error}"))),
        }
    }
}

/// The writes that store these rows, and delete the rows given as `None`.
pub(super) fn row_ops(rows: Vec<(ObjectName, Option<ObjectRow>)>) -> Vec<WriteOp> {
    rows.into_iter()
        .map(|(name, row)| match row {
            Some(row) => WriteOp::Put(keys::object(name), row.encode()),
            None => WriteOp::Delete(keys::object(name)),
        })
        .collect()
}
