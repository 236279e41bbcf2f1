//! Reads what is left of a possibly damaged shard.
//!
//! SlateDB keeps a shard in these folders:
//!
//! | folder | content |
//! | --- | --- |
//! | `manifest` | numbered versions of the list of files |
//! | `compactions` | numbered versions of the compactor's state |
//! | `compacted` | the files (SSTs), each with the rows of one prefix |
//! | `wal` | the numbered objects of the write-ahead log |
//! | `gc` | for the first two folders, the boundary |
//!
//! Unlike SlateDB, a snapshot does not fail at damage. It *notes* the object in [`Snapshot::damaged`], and continues
//! with what is left.
//!
//! Two things can prove that the newest objects are lost: the boundaries, and the shard's floor.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use lockgate_bucket::{Bucket, store_error_reason};
use lockgate_log::store::StoreError;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use slatedb::admin::Admin;
use slatedb::manifest::{SsTableHandle, SsTableId, SsTableInfo};
use slatedb::{ErrorKind, PrefixExtractor, RowEntry, SstReader, VersionedManifest, WalReader};

use super::super::database_store::DatabaseStore;
use super::super::floor::{Floor, read_floor};
use super::super::integrity::{MissingObjects, find_missing};
use super::super::keys::{SegmentPrefix, SegmentPrefixExtractor, ShardKey};
use super::super::repair::{LOCKED, LOCKED_WITHOUT_FILES};
use super::super::shard::shard_path;
use super::super::validation::verified;
use super::super::{corrupt, rejected, unknown};
use super::window::WindowStore;
use super::{Fault, PARALLEL_READS};

/// The most missing objects of the write-ahead log that are reported. With a damaged id, billions could seem to be
/// missing.
const MAX_NAMED_HOLES: usize = 1_000;

/// A shard at one moment: its newest manifest, the files in it, and the write-ahead log after it.
///
/// | `manifest` | `is_manifest_lost` | meaning | `files` come from |
/// | --- | --- | --- | --- |
/// | `Some` | no | the newest manifest, or an older one whose files and log are complete | the manifest |
/// | `Some` | yes | the manifest is outdated, or cannot be relied on | the bucket's listing |
/// | `None` | yes | no manifest can be read | the bucket's listing |
/// | `None` | no | nothing shows that the shard has existed | nowhere |
pub(crate) struct Snapshot {
    pub bucket: Bucket,
    pub number: u32,
    pub path: Path,
    pub floor: Floor,
    /// The newest manifest that can be read.
    pub manifest: Option<VersionedManifest>,
    /// Whether the manifest is lost. Then the files are those of the listing, in unknown order.
    pub is_manifest_lost: bool,
    /// The highest id that is known to be used in the folder `manifest`.
    pub last_manifest: u64,
    /// The same for `compactions`.
    pub last_compactions: u64,
    /// The same for `wal`.
    pub last_wal: u64,
    pub files: BTreeMap<SegmentPrefix, Vec<StoredFile>>,
    /// Files that the manifest does not name.
    pub other_files: Vec<Path>,
    /// The newest row of each key in the write-ahead log.
    pub wal: BTreeMap<Bytes, RowEntry>,
    /// The damaged objects. Scans add to them.
    pub damaged: Mutex<BTreeMap<Path, Damage>>,
}

pub(crate) struct Damage {
    pub fault: Fault,
    /// The prefix whose rows the object may have had.
    pub prefix: Option<SegmentPrefix>,
}

/// The versions in the folder `manifest` or `compactions`.
struct Versions {
    /// The ids above the boundary, newest first.
    ids: Vec<u64>,
    /// The highest id that was used, even if its object is gone. It is 0 if none was.
    last_id: u64,
}

#[derive(Clone, Copy)]
enum Boundary {
    GarbageUpTo(u64),
    Corrupt,
}

impl Boundary {
    fn parse(text: &[u8]) -> Self {
        String::from_utf8_lossy(text).trim().parse().map_or(Self::Corrupt, Self::GarbageUpTo)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WalPart {
    /// The objects that an opening would replay.
    Current,
    /// Older objects, whose rows were already flushed to files.
    Replaced,
}

/// Whether garbage collection may have deleted the first write-ahead log object that the manifest needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WalStart {
    /// The object exists or is not needed, or an older write still exists.
    NotCollected,
    /// The object is gone, and so are all older writes.
    MaybeCollected,
}

impl Snapshot {
    pub(crate) fn empty(bucket: &Bucket, number: u32) -> Self {
        Self {
            bucket: bucket.clone(),
            number,
            path: shard_path(bucket, number),
            floor: Floor::default(),
            manifest: None,
            is_manifest_lost: false,
            last_manifest: 0,
            last_compactions: 0,
            last_wal: 0,
            files: BTreeMap::new(),
            other_files: Vec::new(),
            wal: BTreeMap::new(),
            damaged: Mutex::default(),
        }
    }

    /// Reads the shard as the manifest `id` of a restore point describes it. The write-ahead log is not read, so the
    /// restore point must have all its writes in files. Fails if the manifest is lost.
    pub(crate) async fn of_manifest(bucket: &Bucket, number: u32, id: u64) -> Result<Self, StoreError> {
        let files = list(&*bucket.store, &shard_path(bucket, number).join("compacted")).await?;
        let shard = Self::of_listing(bucket, number, id, files).await?;
        if shard.is_manifest_lost {
            let path = shard.numbered("manifest", id);
            return Err(corrupt(format_args!("{path} of a restore point is missing or corrupt")));
        }
        Ok(shard)
    }

    /// Like [`Self::of_manifest`], for files that are listed already. A lost manifest is noted instead of being an
    /// error, and the snapshot then has all listed files.
    pub(crate) async fn of_listing(
        bucket: &Bucket,
        number: u32,
        id: u64,
        files: BTreeMap<Path, ObjectMeta>,
    ) -> Result<Self, StoreError> {
        let mut shard = Self { last_manifest: id, ..Self::empty(bucket, number) };
        let path = shard.numbered("manifest", id);
        if let Some(bytes) = get(bucket, &path).await? {
            let admin = shard.admin_with(&path, bytes).await?;
            shard.manifest = decode_manifest(&admin, id).await?;
            if shard.manifest.is_none() {
                shard.lose_manifest(path, Fault::Corrupt);
            }
        } else {
            shard.lose_manifest(path, Fault::Missing);
        }

        shard.add_files(files).await?;
        for file in shard.files.values().flatten().filter(|file| file.is_truncated()) {
            shard.note(file.meta.location.clone(), Fault::Corrupt, Some(file.prefix()));
        }
        Ok(shard)
    }

    /// Reads the shard's present state.
    pub(crate) async fn read(bucket: &Bucket, number: u32) -> Result<Self, StoreError> {
        let mut shard =
            Self { floor: read_floor(bucket, number).await?.unwrap_or_default(), ..Self::empty(bucket, number) };
        shard.read_compactions().await?;
        shard.read_manifest().await?;

        let wal = shard.list_wal_after(shard.last_flushed_wal()).await?;
        let files = list(&*bucket.store, &shard.folder("compacted")).await?;
        // The loss of a whole folder leaves no hole in any numbering, so it needs a check of its own.
        if wal.is_empty() || shard.manifest.is_none() {
            shard.find_missing_folders().await?;
        }

        shard.last_wal = shard.highest_known_wal_id(&wal);

        // An earlier manifest can stand in for a lost one if all its files and the write-ahead log after it still
        // exist. That is better than using all listed files, which include those of fenced owners.
        if !wal.is_empty() && shard.has_complete_manifest(&files, &wal) {
            shard.is_manifest_lost = false;
        }
        if !shard.is_manifest_lost {
            shard.note_wal_holes(&wal);
        }

        // If the start of the write-ahead log is gone, and the newest file is not in this manifest, there must have
        // been a later manifest.
        let wal_start = shard.examine_wal_start(&wal).await?;
        if wal_start == WalStart::MaybeCollected && shard.has_file_newer_than_manifest(&files) {
            shard.is_manifest_lost = true;
        }

        shard.add_files(files).await?;
        shard.add_wal(wal, WalPart::Current).await?;
        if shard.is_manifest_lost {
            shard.prefer_wal_batches();
        }
        Ok(shard)
    }

    /// The id up to which the manifest's files have all writes of the write-ahead log. It is 0 without a manifest.
    fn last_flushed_wal(&self) -> u64 {
        self.manifest.as_ref().map_or(0, VersionedManifest::replay_after_wal_id)
    }

    /// The highest id of the write-ahead log that its listing, the manifest or the floor mentions.
    fn highest_known_wal_id(&self, wal: &BTreeMap<u64, ObjectMeta>) -> u64 {
        let in_listing = wal.keys().next_back().copied().unwrap_or(0);
        let in_manifest = self.manifest.as_ref().map_or(0, |manifest| manifest.next_wal_sst_id().saturating_sub(1));
        in_listing.max(self.last_flushed_wal()).max(in_manifest).max(self.floor.wal_id)
    }

    /// Notes the objects that an opening would have to replay, and that the listing `wal` lacks. For example, if the
    /// log is flushed up to 7, `last_wal` is 11, and 8 and 10 are listed, then 9 and 11 are missing.
    fn note_wal_holes(&self, wal: &BTreeMap<u64, ObjectMeta>) {
        let needed_ids = self.last_flushed_wal() + 1..=self.last_wal;
        for id in needed_ids.filter(|id| !wal.contains_key(id)).take(MAX_NAMED_HOLES) {
            self.note_lost_writes(self.numbered("wal", id), Fault::Missing);
        }
    }

    /// Finds out whether garbage collection can explain a hole at the start of `wal`. It deletes only flushed objects,
    /// so that would point to a later manifest that is lost.
    async fn examine_wal_start(&self, wal: &BTreeMap<u64, ObjectMeta>) -> Result<WalStart, StoreError> {
        let last_flushed = self.last_flushed_wal();
        let lacks_first_object = last_flushed < self.last_wal && !wal.contains_key(&(last_flushed + 1));
        if lacks_first_object && !self.has_writes_up_to(last_flushed).await? {
            return Ok(WalStart::MaybeCollected);
        }
        Ok(WalStart::NotCollected)
    }

    /// Whether a listed file is newer than all files of the manifest. File names begin with their time, so they sort by
    /// age.
    fn has_file_newer_than_manifest(&self, listing: &BTreeMap<Path, ObjectMeta>) -> bool {
        let Some((newest_listed, _)) = listing.last_key_value() else { return false };
        let Some(manifest) = &self.manifest else { return true };
        manifest.all_sst_views().all(|view| file_path(&self.path, view.sst.id) < *newest_listed)
    }

    /// Whether the bucket has all files of the manifest, and the whole write-ahead log after it.
    fn has_complete_manifest(&self, files: &BTreeMap<Path, ObjectMeta>, wal: &BTreeMap<u64, ObjectMeta>) -> bool {
        let Some(manifest) = &self.manifest else { return false };
        // A repair locks the shard by changing the name of the extractor.
        let is_regular = manifest.segment_extractor_name() == Some(SegmentPrefixExtractor.name());
        is_regular
            && manifest.all_sst_views().all(|view| files.contains_key(&file_path(&self.path, view.sst.id)))
            && (manifest.replay_after_wal_id() + 1..=self.last_wal).all(|id| wal.contains_key(&id))
    }

    pub(crate) fn folder(&self, name: &str) -> Path {
        self.path.clone().join(name)
    }

    /// The path of the object with this id in `manifest`, `compactions` or `wal`.
    pub(crate) fn numbered(&self, folder: &str, id: u64) -> Path {
        let extension = if folder == "wal" { "sst" } else { folder };
        self.folder(folder).join(format!("{id:020}.{extension}"))
    }

    /// Notes a damaged object.
    pub(crate) fn note(&self, path: Path, fault: Fault, prefix: Option<SegmentPrefix>) {
        self.damaged.lock().insert(path, Damage { fault, prefix });
    }

    pub(super) fn note_without_prefix(&self, path: Path, fault: Fault) {
        self.note(path, fault, None);
    }

    /// Notes damage to the write-ahead log or the manifest. Any write may be lost, so it counts as damage to headers.
    fn note_lost_writes(&self, path: Path, fault: Fault) {
        self.note(path, fault, Some(SegmentPrefix::META));
    }

    /// Whether rows of this prefix may be lost.
    pub(crate) fn lacks_rows(&self, prefix: SegmentPrefix) -> bool {
        self.damaged.lock().values().any(|damage| damage.prefix == Some(prefix))
    }

    /// Marks the manifest as lost if all manifests are gone, or the whole write-ahead log.
    async fn find_missing_folders(&mut self) -> Result<(), StoreError> {
        if self.damaged.get_mut().is_empty() {
            match find_missing(&self.bucket, self.number).await? {
                Some(MissingObjects::Manifests) => self.lose_manifest(self.folder("manifest"), Fault::Missing),
                Some(MissingObjects::WholeWal { .. }) => self.lose_manifest(self.folder("wal"), Fault::Missing),
                _ => {}
            }
        } else if self.manifest.is_none() && !self.is_manifest_lost {
            // The damage that was noted already proves that the shard has existed.
            self.lose_manifest(self.folder("manifest"), Fault::Missing);
        }
        Ok(())
    }

    fn lose_manifest(&mut self, path: Path, fault: Fault) {
        self.is_manifest_lost = true;
        self.note_lost_writes(path, fault);
    }

    async fn list_versions(&self, folder: &str) -> Result<Versions, StoreError> {
        let path = self.folder("gc").join(format!("{folder}.boundary"));
        let boundary = match get(&self.bucket, &path).await? {
            Some(text) => Boundary::parse(&text),
            None => Boundary::GarbageUpTo(0),
        };

        match boundary {
            Boundary::GarbageUpTo(last_garbage_id) => {
                // This store speeds up the listing by means of the boundary, so it needs an intact one.
                let listing = list(&DatabaseStore::new(&self.bucket, &self.path), &self.folder(folder)).await?;
                let mut ids: Vec<u64> = listing.keys().rev().filter_map(stem).collect();
                ids.retain(|id| *id > last_garbage_id);
                Ok(Versions { last_id: ids.first().copied().unwrap_or(last_garbage_id), ids })
            }
            Boundary::Corrupt => {
                self.note_without_prefix(path, Fault::Corrupt);
                let listing = list(&*self.bucket.store, &self.folder(folder)).await?;
                let ids: Vec<u64> = listing.keys().rev().filter_map(stem).collect();
                Ok(Versions { last_id: ids.first().copied().unwrap_or(0), ids })
            }
        }
    }

    /// Downloads the object, and returns an admin client that reads only this copy.
    async fn admin_of(&self, path: &Path) -> Result<Admin, StoreError> {
        let bytes = get(&self.bucket, path).await?.ok_or_else(|| unknown(format_args!("{path} was just deleted")))?;
        self.admin_with(path, bytes).await
    }

    /// An admin client that reads a copy of the object in memory, so that each of its errors means damage.
    async fn admin_with(&self, path: &Path, bytes: Bytes) -> Result<Admin, StoreError> {
        let copy = Arc::new(InMemory::new());
        // `verified` empties an object whose checksum is wrong, so that it fails to decode.
        copy.put(path, verified(bytes).into()).await.map_err(unknown)?;
        Ok(Admin::builder(self.path.clone(), copy).build())
    }

    /// Checks the newest version of the compactor's state, and sets `last_compactions`.
    async fn read_compactions(&mut self) -> Result<(), StoreError> {
        let Versions { ids, last_id } = self.list_versions("compactions").await?;
        self.last_compactions = last_id;
        if last_id == 0 {
            return Ok(());
        }
        if ids.is_empty() {
            self.note_without_prefix(self.folder("compactions"), Fault::Missing);
            return Ok(());
        }

        let path = self.numbered("compactions", last_id);
        let admin = self.admin_of(&path).await?;
        if decoded(admin.read_compactions(Some(last_id))).await?.is_none() {
            self.note_without_prefix(path, Fault::Corrupt);
        }
        Ok(())
    }

    /// Sets `manifest` to the newest one that can be read, and notes the newer ones as corrupt.
    pub(crate) async fn read_manifest(&mut self) -> Result<(), StoreError> {
        let Versions { ids, last_id } = self.list_versions("manifest").await?;
        self.last_manifest = last_id;
        self.read_newest_intact_manifest(ids).await?;

        // The floor and the used ids can prove that there was a newer manifest than any that is left.
        let lacks_manifests = match &self.manifest {
            Some(manifest) => manifest.writer_epoch() < self.floor.epoch,
            None => self.floor.epoch > 0 || last_id > 0,
        };
        if !self.is_manifest_lost && lacks_manifests {
            self.lose_manifest(self.folder("manifest"), Fault::Missing);
        }
        Ok(())
    }

    /// Tries the manifests with these ids, newest first, until one is intact.
    async fn read_newest_intact_manifest(&mut self, ids: Vec<u64>) -> Result<(), StoreError> {
        let mut later_formats = 0;
        for id in ids {
            let path = self.numbered("manifest", id);
            let admin = self.admin_of(&path).await?;
            self.manifest = decode_manifest(&admin, id).await?;

            // A repair locks the shard by writing a manifest with another extractor name.
            match self.manifest.as_ref().and_then(VersionedManifest::segment_extractor_name) {
                Some(name) if name == SegmentPrefixExtractor.name() => return Ok(()),
                Some(LOCKED) => {
                    self.note_without_prefix(path, Fault::RepairUnfinished);
                    return Ok(());
                }
                // The manifest was already lost when that repair began.
                Some(LOCKED_WITHOUT_FILES) => {
                    self.lose_manifest(path, Fault::RepairUnfinished);
                    return Ok(());
                }
                Some(_) | None => {}
            }

            // The manifest is corrupt, or a later release wrote it. Damage can change the format version of one
            // manifest, but hardly that of two.
            if get(&self.bucket, &path).await?.is_some_and(|bytes| has_later_format(&bytes)) {
                later_formats += 1;
            }
            if later_formats > 1 {
                return Err(rejected(format_args!("{path} has a later format; use the release that wrote it")));
            }
            self.lose_manifest(path, Fault::Corrupt);
        }
        Ok(())
    }

    /// Fills `files` with the manifest's files, or with all listed ones if the manifest is lost.
    async fn add_files(&mut self, listing: BTreeMap<Path, ObjectMeta>) -> Result<(), StoreError> {
        let mut manifest_files = BTreeMap::new();
        if let Some(manifest) = &self.manifest {
            for view in manifest.all_sst_views() {
                manifest_files.insert(file_path(&self.path, view.sst.id), view.sst.clone());
            }
        }
        self.other_files = listing.keys().filter(|path| !manifest_files.contains_key(path)).cloned().collect();

        if self.is_manifest_lost {
            return self.add_listed_files(&listing).await;
        }

        for (path, handle) in manifest_files {
            match listing.get(&path) {
                Some(meta) => self.add_file(StoredFile::new(handle.id, &handle.info, Some(handle.clone()), meta)),
                None => {
                    let prefix = handle.info.first_entry.as_deref().and_then(SegmentPrefix::parse);
                    self.note(path, Fault::Missing, prefix);
                }
            }
        }
        Ok(())
    }

    /// Adds every listed file that can be opened. This is the fallback for a lost manifest.
    async fn add_listed_files(&mut self, listing: &BTreeMap<Path, ObjectMeta>) -> Result<(), StoreError> {
        for (path, meta) in listing {
            let Some(id) = stem(path) else { continue };
            let reader = SstReader::new(self.path.clone(), WindowStore::new(&self.bucket.store, meta), None, None);
            match decoded(reader.open(id)).await? {
                Some(file) => self.add_file(StoredFile::new(SsTableId::new(id), file.info(), None, meta)),
                None => self.note_without_prefix(path.clone(), Fault::Corrupt),
            }
        }
        Ok(())
    }

    fn add_file(&mut self, file: StoredFile) {
        self.files.entry(file.prefix()).or_default().push(file);
    }

    async fn list_whole_wal(&self) -> Result<BTreeMap<u64, ObjectMeta>, StoreError> {
        self.list_wal_after(0).await
    }

    /// Lists the objects of the write-ahead log whose ids are above `after`, by id.
    async fn list_wal_after(&self, after: u64) -> Result<BTreeMap<u64, ObjectMeta>, StoreError> {
        let listing = self.bucket.store.list_with_offset(Some(&self.folder("wal")), &self.numbered("wal", after));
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
    pub(super) async fn add_replaced_wal(&mut self) -> Result<(), StoreError> {
        let mut objects = self.list_whole_wal().await?;
        let first_not_replaced = self.manifest.as_ref().map_or(0, |manifest| manifest.replay_after_wal_id() + 1);
        objects.retain(|id, _| *id < first_not_replaced);
        self.add_wal(objects, WalPart::Replaced).await
    }

    /// Adds the rows of the write-ahead log. A damaged object counts as lost as a whole, because its writes are atomic.
    async fn add_wal(&mut self, objects: BTreeMap<u64, ObjectMeta>, part: WalPart) -> Result<(), StoreError> {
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
    fn prefer_wal_batches(&mut self) {
        let highest_sequence = self.wal.values().map(|row| row.seq).max().unwrap_or(0);
        let batches =
            self.wal.values_mut().filter(|row| matches!(ShardKey::parse(&row.key), Some(ShardKey::Batch(..))));
        for row in batches {
            row.seq = highest_sequence;
        }
    }
}

async fn decode_manifest(admin: &Admin, id: u64) -> Result<Option<VersionedManifest>, StoreError> {
    Ok(decoded(admin.read_manifest(Some(id))).await?.flatten())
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

/// Whether a manifest begins with a plausible format version (two bytes) that this release cannot read.
fn has_later_format(manifest: &[u8]) -> bool {
    // Higher numbers are more likely to be damage than a version.
    const LATER_VERSIONS: Range<u16> = 3..16;

    manifest.first_chunk().is_some_and(|version| LATER_VERSIONS.contains(&u16::from_be_bytes(*version)))
}

/// One of SlateDB's files that the bucket has.
#[derive(Clone)]
pub(crate) struct StoredFile {
    pub id: SsTableId,
    pub first_key: Bytes,
    /// The file's entry in the manifest. `None` if the manifest is lost.
    pub handle: Option<SsTableHandle>,
    pub meta: ObjectMeta,
}

impl StoredFile {
    fn new(id: SsTableId, info: &SsTableInfo, handle: Option<SsTableHandle>, meta: &ObjectMeta) -> Self {
        Self { id, first_key: info.first_entry.clone().unwrap_or_default(), handle, meta: meta.clone() }
    }

    pub(crate) fn prefix(&self) -> SegmentPrefix {
        SegmentPrefix::parse(&self.first_key).unwrap_or(SegmentPrefix::META)
    }

    /// Whether the file ends before its footer, which follows the index and the statistics.
    fn is_truncated(&self) -> bool {
        let Some(SsTableHandle { info, .. }) = &self.handle else { return false };
        self.meta.size <= (info.index_offset + info.index_len).max(info.stats_offset + info.stats_len)
    }
}

pub(crate) fn file_path(shard: &Path, id: SsTableId) -> Path {
    shard.clone().join("compacted").join(format!("{}.sst", id.value()))
}

/// Parses an object's name, without its extension, for example as a number.
pub(crate) fn stem<T: std::str::FromStr>(path: &Path) -> Option<T> {
    path.filename()?.split('.').next()?.parse().ok()
}

pub(crate) async fn list(store: &dyn ObjectStore, folder: &Path) -> Result<BTreeMap<Path, ObjectMeta>, StoreError> {
    let listed = store.list(Some(folder)).map_ok(|meta| (meta.location.clone(), meta)).try_collect().await;
    listed.map_err(|error| unknown(format_args!("listing {folder} failed: {}", store_error_reason(&error))))
}

/// Reads a whole object. Returns `None` if it does not exist.
pub(crate) async fn get(bucket: &Bucket, path: &Path) -> Result<Option<Bytes>, StoreError> {
    let content = match bucket.store.get(path).await {
        Ok(response) => response.bytes().await,
        Err(error) => Err(error),
    };
    match content {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(unknown(format_args!("reading {path} failed: {}", store_error_reason(&error)))),
        Ok(bytes) => Ok(Some(bytes)),
    }
}

/// Runs a read, and returns `None` if the bytes are damaged. SlateDB's decoders panic at some damage that no checksum
/// covers.
pub(super) async fn decoded<T>(read: impl Future<Output = Result<T, slatedb::Error>>) -> Result<Option<T>, StoreError> {
    let Ok(result) = AssertUnwindSafe(read).catch_unwind().await else { return Ok(None) };
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::Unavailable => Err(unknown(error)),
        Err(_) => Ok(None),
    }
}
