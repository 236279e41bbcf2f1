//! Reads the newest intact versions of a snapshot's manifest and of its compactor's state.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use lockgate_log::store::StoreError;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use slatedb::admin::Admin;
use slatedb::{PrefixExtractor, VersionedManifest};

use super::ShardFolder;
use super::{Snapshot, decoded};
use crate::check::Fault;
use crate::database_store::DatabaseStore;
use crate::keys::SegmentPrefixExtractor;
use crate::object_reads::{get, list, stem};
use crate::repair::{LOCK_EXTRACTOR_NAME, LOCK_EXTRACTOR_NAME_WITHOUT_FILES};
use crate::validation::verified;
use crate::{rejected, unknown};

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

impl Snapshot {
    async fn list_versions(&self, folder: ShardFolder) -> Result<Versions, StoreError> {
        let path = self.folder(ShardFolder::Boundaries).join(format!("{}.boundary", folder.name()));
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
    pub(super) async fn admin_with(&self, path: &Path, bytes: Bytes) -> Result<Admin, StoreError> {
        let copy = Arc::new(InMemory::new());
        // `verified` empties an object whose checksum is wrong, so that it fails to decode.
        copy.put(path, verified(bytes).into()).await.map_err(unknown)?;
        Ok(Admin::builder(self.path.clone(), copy).build())
    }

    /// Checks the newest version of the compactor's state, and sets `last_compactions_id`.
    pub(super) async fn read_compactions(&mut self) -> Result<(), StoreError> {
        let Versions { ids, last_id } = self.list_versions(ShardFolder::Compactions).await?;
        self.last_compactions_id = last_id;
        if last_id == 0 {
            return Ok(());
        }
        if ids.is_empty() {
            self.note_without_prefix(self.folder(ShardFolder::Compactions), Fault::Missing);
            return Ok(());
        }

        let path = self.numbered(ShardFolder::Compactions, last_id);
        let admin = self.admin_of(&path).await?;
        if decoded(admin.read_compactions(Some(last_id))).await?.is_none() {
            self.note_without_prefix(path, Fault::Corrupt);
        }
        Ok(())
    }

    /// Sets `manifest` to the newest one that can be read, and notes the newer ones as corrupt.
    pub(crate) async fn read_manifest(&mut self) -> Result<(), StoreError> {
        let Versions { ids, last_id } = self.list_versions(ShardFolder::Manifests).await?;
        self.last_manifest_id = last_id;
        self.read_newest_intact_manifest(ids).await?;

        // The floor and the used ids can prove that there was a newer manifest than any that is left.
        let lacks_manifests = match &self.manifest {
            Some(manifest) => manifest.writer_epoch() < self.floor.epoch,
            None => self.floor.epoch > 0 || last_id > 0,
        };
        if !self.is_manifest_lost && lacks_manifests {
            self.lose_manifest(self.folder(ShardFolder::Manifests), Fault::Missing);
        }
        Ok(())
    }

    /// Tries the manifests with these ids, newest first, until one is intact.
    async fn read_newest_intact_manifest(&mut self, ids: Vec<u64>) -> Result<(), StoreError> {
        let mut later_formats = 0;
        for id in ids {
            let path = self.numbered(ShardFolder::Manifests, id);
            let admin = self.admin_of(&path).await?;
            self.manifest = decode_manifest(&admin, id).await?;

            // A repair locks the shard by writing a manifest with another extractor name.
            match self.manifest.as_ref().and_then(VersionedManifest::segment_extractor_name) {
                Some(name) if name == SegmentPrefixExtractor.name() => return Ok(()),
                Some(LOCK_EXTRACTOR_NAME) => {
                    self.note_without_prefix(path, Fault::RepairUnfinished);
                    return Ok(());
                }
                // The manifest was already lost when that repair began.
                Some(LOCK_EXTRACTOR_NAME_WITHOUT_FILES) => {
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
}

pub(super) async fn decode_manifest(admin: &Admin, id: u64) -> Result<Option<VersionedManifest>, StoreError> {
    Ok(decoded(admin.read_manifest(Some(id))).await?.flatten())
}

/// Whether a manifest begins with a plausible format version (two bytes) that this release cannot read.
fn has_later_format(manifest: &[u8]) -> bool {
    // Higher numbers are more likely to be damage than a version.
    const LATER_VERSIONS: Range<u16> = 3..16;

    manifest.first_chunk().is_some_and(|version| LATER_VERSIONS.contains(&u16::from_be_bytes(*version)))
}
