//! Reads a snapshot's write-ahead log, and finds the objects that it lacks.

use std::collections::BTreeMap;

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;
use slatedb::{RowEntry, VersionedManifest, WalReader};

use super::ShardFolder;
use super::{Snapshot, decoded};
use crate::check::window::WindowStore;
use crate::check::{Fault, PARALLEL_READS};
use crate::keys::{SegmentPrefix, ShardKey};
use crate::object_reads::stem;
use crate::unknown;

/// The most missing objects of the write-ahead log that are reported. With a damaged id, billions could seem to be
/// missing.
const MAX_NAMED_HOLES: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WalPart {
    /// The objects that an opening would replay.
    Current,
    /// Older objects, whose rows were already flushed to files.
    Replaced,
}

/// Whether garbage collection may have deleted the first write-ahead log object that the manifest needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WalStart {
    /// The object exists or is not needed, or an older write still exists.
    NotCollected,
    /// The object is gone, and so are all older writes.
    MaybeCollected,
}

impl Snapshot {
    /// The id up to which the manifest's files have all writes of the write-ahead log. It is 0 without a manifest.
    pub(super) fn last_flushed_wal_id(&self) -> u64 {
        self.manifest.as_ref().map_or(0, VersionedManifest::replay_after_wal_id)
    }

    /// The highest id of the write-ahead log that its listing, the manifest or the floor mentions.
    pub(super) fn highest_known_wal_id(&self, wal: &BTreeMap<u64, ObjectMeta>) -> u64 {
        let in_listing = wal.keys().next_back().copied().unwrap_or(0);
        let in_manifest = self.manifest.as_ref().map_or(0, |manifest| manifest.next_wal_sst_id().saturating_sub(1));
        in_listing.max(self.last_flushed_wal_id()).max(in_manifest).max(self.floor.wal_id)
    }

    /// Notes the objects that an opening would have to replay, and that the listing `wal` lacks. For example, if the
    /// log is flushed up to 7, `last_wal_id` is 11, and 8 and 10 are listed, then 9 and 11 are missing.
    pub(super) fn note_wal_holes(&self, wal: &BTreeMap<u64, ObjectMeta>) {
        let needed_ids = self.last_flushed_wal_id() + 1..=self.last_wal_id;
        for id in needed_ids.filter(|id| !wal.contains_key(id)).take(MAX_NAMED_HOLES) {
            self.note_lost_writes(self.numbered(ShardFolder::Wal, id), Fault::Missing);
        }
    }

    /// Finds out whether garbage collection can explain a hole at the start of `wal`. It deletes only flushed objects,
    /// so that would point to a later manifest that is lost.
    pub(super) async fn examine_wal_start(&self, wal: &BTreeMap<u64, ObjectMeta>) -> Result<WalStart, StoreError> {
        let last_flushed = self.last_flushed_wal_id();
        let lacks_first_object = last_flushed < self.last_wal_id && !wal.contains_key(&(last_flushed + 1));
        if lacks_first_object && !self.has_writes_up_to(last_flushed).await? {
            return Ok(WalStart::MaybeCollected);
        }
        Ok(WalStart::NotCollected)
    }

    async fn list_whole_wal(&self) -> Result<BTreeMap<u64, ObjectMeta>, StoreError> {
        self.list_wal_after(0).await
    }

    /// Lists the objects of the write-ahead log whose ids are above `after`, by id.
    pub(super) async fn list_wal_after(&self, after: u64) -> Result<BTreeMap<u64, ObjectMeta>, StoreError> {
        let listing = self
            .bucket
            .store
            .list_with_offset(Some(&self.folder(ShardFolder::Wal)), &self.numbered(ShardFolder::Wal, after));
        let listed: Vec<_> = listing.try_collect().await.map_err(unknown)?;
        Ok(listed.into_iter().filter_map(|meta| Some((stem(&meta.location)?, meta))).collect())
    }

    /// Whether the write-ahead log still has a non-empty object with this id or a lower one. Garbage collection deletes
    /// the oldest objects first, so in that case it has not deleted any later object.
    async fn has_writes_up_to(&self, id: u64) -> Result<bool, StoreError> {
        let whole_wal = self.list_whole_wal().await?;
        Ok(whole_wal.range(..=id).any(|(_, object)| object.size > 0))
    }

    /// Adds the headers from the part of the log that files have replaced, if it still exists.
    pub(crate) async fn add_replaced_wal(&mut self) -> Result<(), StoreError> {
        let mut objects = self.list_whole_wal().await?;
        let first_not_replaced = self.manifest.as_ref().map_or(0, |manifest| manifest.replay_after_wal_id() + 1);
        objects.retain(|id, _| *id < first_not_replaced);
        self.add_wal(objects, WalPart::Replaced).await
    }

    /// Adds the rows of the write-ahead log. A damaged object counts as lost as a whole, because its writes are atomic.
    pub(super) async fn add_wal(
        &mut self,
        objects: BTreeMap<u64, ObjectMeta>,
        part: WalPart,
    ) -> Result<(), StoreError> {
        let store = self.bucket.store.clone();
        let path = self.path.clone();
        let mut objects = stream::iter(objects)
            .map(move |(id, meta)| {
                let reader = WalReader::new(path.clone(), WindowStore::new(&store, &meta));
                async move { decoded(read_wal_rows(reader, id)).await.map(|rows| (meta, rows)) }.boxed()
            })
            .buffered(PARALLEL_READS);

        while let Some((meta, rows)) = objects.try_next().await? {
            // An object that cannot be decoded yields no rows. Only an empty object rightly has none.
            let rows = rows.unwrap_or_default();
            if rows.is_empty() && meta.size > 0 && part == WalPart::Current {
                self.note_lost_writes(meta.location, Fault::Corrupt);
            }
            self.merge_wal_rows(rows);
        }
        Ok(())
    }

    /// Keeps the newest row of each key. Rows that the files have too are left out, except for headers: the log may be
    /// the only place where those survive.
    fn merge_wal_rows(&mut self, rows: Vec<RowEntry>) {
        // SlateDB numbers its writes. The files have those up to this number.
        let flushed_sequence = self.manifest.as_ref().map_or(0, VersionedManifest::last_l0_seq);
        for row in rows {
            let is_header = SegmentPrefix::parse(&row.key) == Some(SegmentPrefix::META);
            let is_wanted = is_header || row.seq > flushed_sequence;
            let is_newest = self.wal.get(&row.key).is_none_or(|other_row| other_row.seq < row.seq);
            if is_wanted && is_newest {
                self.wal.insert(row.key.clone(), row);
            }
        }
    }

    /// Gives the batches of the write-ahead log its highest sequence number, so that they take precedence. Without a
    /// manifest, the files include those of fenced owners, which may have other batches at the same offsets.
    pub(super) fn prefer_wal_batches(&mut self) {
        let highest_sequence = self.wal.values().map(|row| row.seq).max().unwrap_or(0);
        let batches =
            self.wal.values_mut().filter(|row| matches!(ShardKey::parse(&row.key), Some(ShardKey::Batch(..))));
        for row in batches {
            row.seq = highest_sequence;
        }
    }
}

async fn read_wal_rows(reader: WalReader, id: u64) -> Result<Vec<RowEntry>, slatedb::Error> {
    let file = reader.get(id);
    let mut entries = file.iterator().await?;
    let mut rows = Vec::new();
    while let Some(row) = entries.next().await? {
        rows.push(row);
    }
    Ok(rows)
}
