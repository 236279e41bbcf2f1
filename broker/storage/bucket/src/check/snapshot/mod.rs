//! Reads what is left of a possibly damaged shard.
//!
//! Unlike SlateDB, a snapshot does not fail at damage. It *notes* the object in [`Snapshot::damaged`], and continues
//! with what is left.
//!
//! Two things can prove that the newest objects are lost: the boundaries, and the shard's floor.

mod versions;
mod wal;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;

use bytes::Bytes;
use futures_util::FutureExt;
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;
use object_store::path::Path;
use parking_lot::Mutex;
use slatedb::manifest::{SsTableHandle, SsTableId, SsTableInfo};
use slatedb::{ErrorKind, PrefixExtractor, RowEntry, SstReader, VersionedManifest};

use self::versions::decode_manifest;
use self::wal::{WalPart, WalStart};
use super::Fault;
use super::window::WindowStore;
use crate::floor::{Floor, read_floor};
use crate::integrity::{MissingObjects, find_missing};
use crate::keys::{SegmentPrefix, SegmentPrefixExtractor};
use crate::object_reads::{get, list, stem};
use crate::shard::shard_path;
use crate::{corrupt, unknown};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShardFolder {
    /// Numbered versions of the list of files.
    Manifests,
    /// Numbered versions of the compactor's state.
    Compactions,
    /// The numbered objects of the write-ahead log.
    Wal,
    /// SlateDB's files (SSTs), each with the rows of one prefix.
    Files,
    DataObjects,
    /// The garbage collector's boundaries of the manifests and the compactions.
    Boundaries,
}

impl ShardFolder {
    fn name(self) -> &'static str {
        match self {
            Self::Manifests => "manifest",
            Self::Compactions => "compactions",
            Self::Wal => "wal",
            Self::Files => "compacted",
            Self::DataObjects => "records",
            Self::Boundaries => "gc",
        }
    }
}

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
    // These are the highest ids that are known to be used, even if their objects are gone.
    pub last_manifest_id: u64,
    pub last_compactions_id: u64,
    pub last_wal_id: u64,
    pub files: BTreeMap<SegmentPrefix, Vec<StoredFile>>,
    pub files_outside_manifest: Vec<Path>,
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

impl Snapshot {
    pub(crate) fn empty(bucket: &Bucket, number: u32) -> Self {
        Self {
            bucket: bucket.clone(),
            number,
            path: shard_path(bucket, number),
            floor: Floor::default(),
            manifest: None,
            is_manifest_lost: false,
            last_manifest_id: 0,
            last_compactions_id: 0,
            last_wal_id: 0,
            files: BTreeMap::new(),
            files_outside_manifest: Vec::new(),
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
            let path = shard.numbered(ShardFolder::Manifests, id);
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
        let mut shard = Self { last_manifest_id: id, ..Self::empty(bucket, number) };
        let path = shard.numbered(ShardFolder::Manifests, id);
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

        let wal = shard.list_wal_after(shard.last_flushed_wal_id()).await?;
        let files = list(&*bucket.store, &shard.folder(ShardFolder::Files)).await?;
        // The loss of a whole folder leaves no hole in any numbering, so it needs a check of its own.
        if wal.is_empty() || shard.manifest.is_none() {
            shard.find_missing_folders().await?;
        }

        shard.last_wal_id = shard.highest_known_wal_id(&wal);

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
            && (manifest.replay_after_wal_id() + 1..=self.last_wal_id).all(|id| wal.contains_key(&id))
    }

    pub(crate) fn folder(&self, folder: ShardFolder) -> Path {
        self.path.clone().join(folder.name())
    }

    /// The path of the object with this id in a folder of numbered objects.
    pub(crate) fn numbered(&self, folder: ShardFolder, id: u64) -> Path {
        let extension = if folder == ShardFolder::Wal { "sst" } else { folder.name() };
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
                Some(MissingObjects::Manifests) => {
                    self.lose_manifest(self.folder(ShardFolder::Manifests), Fault::Missing)
                }
                Some(MissingObjects::WholeWal { .. }) => {
                    self.lose_manifest(self.folder(ShardFolder::Wal), Fault::Missing)
                }
                _ => {}
            }
        } else if self.manifest.is_none() && !self.is_manifest_lost {
            // The damage that was noted already proves that the shard has existed.
            self.lose_manifest(self.folder(ShardFolder::Manifests), Fault::Missing);
        }
        Ok(())
    }

    fn lose_manifest(&mut self, path: Path, fault: Fault) {
        self.is_manifest_lost = true;
        self.note_lost_writes(path, fault);
    }

    /// Fills `files` with the manifest's files, or with all listed ones if the manifest is lost.
    async fn add_files(&mut self, listing: BTreeMap<Path, ObjectMeta>) -> Result<(), StoreError> {
        let mut manifest_files = BTreeMap::new();
        if let Some(manifest) = &self.manifest {
            for view in manifest.all_sst_views() {
                manifest_files.insert(file_path(&self.path, view.sst.id), view.sst.clone());
            }
        }
        self.files_outside_manifest =
            listing.keys().filter(|path| !manifest_files.contains_key(path)).cloned().collect();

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
