//! Copies or verifies one object.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_bucket::http::BulkUpload;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use object_store::{Error, MultipartUpload, ObjectMeta, ObjectStoreExt, PutOptions};
use tokio::task::JoinSet;

use super::{CopierVerdict, CorruptObjects, PART_BYTES, Transfers, differs, join_all_tasks, read_range};
use crate::backup::checksums::{FileCheck, matches_pointers, matches_row, may_replace};
use crate::backup::plan::Action;
use crate::backup::store_checksums::{Fingerprint, StoreChecksums};
use crate::backup::{failed, memory_bucket, put};
use crate::check::snapshot::{Snapshot, StoredFile, file_path};
use crate::check::{Fault, retry};
use crate::objects::layout::{ObjectName, ObjectRow};
use crate::shard::shard_path;
use crate::unknown;

/// Parts of one file that are read at the same time.
const PARALLEL_PARTS: usize = 4;

pub(super) enum Object {
    File(Box<StoredFile>),
    Data(ObjectName, ObjectRow),
}

/// The work on one object.
pub(super) struct Job {
    pub(super) transfers: Arc<Transfers>,
    pub(super) source: Arc<Snapshot>,
    pub(super) target: Bucket,
    pub(super) checksums: Arc<StoreChecksums>,
    pub(super) corrupt_objects: CorruptObjects,
    pub(super) object: Object,
    pub(super) size: u64,
    pub(super) action: Action,
}

/// The result of reading an object from the source or from the target.
struct ReadObject {
    /// The content. `None` if the object is missing, was streamed in parts, or was verified by its fingerprint alone.
    bytes: Option<Bytes>,
    fault: Option<Fault>,
    fingerprint: Option<Fingerprint>,
}

impl ReadObject {
    fn missing() -> Self {
        Self { bytes: None, fault: Some(Fault::Missing), fingerprint: None }
    }

    /// An object that was downloaded as a whole.
    fn loaded(bytes: Bytes, is_intact: bool, fingerprint: Option<Fingerprint>) -> Self {
        let fault = if is_intact { None } else { Some(Fault::Corrupt) };
        Self { bytes: Some(bytes), fault, fingerprint }
    }
}

impl Job {
    fn path(&self, bucket: &Bucket) -> Path {
        let shard = shard_path(bucket, self.source.number);
        match &self.object {
            Object::File(file) => file_path(&shard, file.id),
            Object::Data(name, _) => name.path(&shard.join("records")),
        }
    }

    /// Returns the object if it is a file that is never in memory as a whole.
    fn large_file(&self) -> Option<&StoredFile> {
        match &self.object {
            Object::File(file) if self.size > PART_BYTES => Some(file),
            _ => None,
        }
    }

    pub(super) async fn run(self) -> Result<(), StoreError> {
        let fault = if self.large_file().is_some() {
            // A large file reserves its memory part by part, in `stream`.
            let _permit = self.transfers.large_file_permits.acquire().await;
            retry(|| self.attempt()).await?
        } else {
            let _reservation = self.transfers.window.reserve(self.size).await;
            retry(|| self.attempt()).await?
        };

        if let Some(fault) = fault {
            let prefix = match &self.object {
                Object::File(file) => file.prefix(),
                Object::Data(name, _) => name.prefix,
            };
            self.source.note(self.path(&self.source.bucket), fault, Some(prefix));
        }
        self.transfers.progress.send_modify(|progress| progress.done_bytes += self.size);
        Ok(())
    }

    /// Carries out the job's action once. Returns the fault of the source's object, unless the target has an intact
    /// copy.
    async fn attempt(&self) -> Result<Option<Fault>, StoreError> {
        let fault = match self.action {
            Action::Verify => return Ok(self.read(&self.source.bucket).await?.fault),
            Action::Copy => self.copy().await?,
            Action::ReplaceIfDamaged => {
                let existing_copy = self.check_target().await?;
                if existing_copy.fault.is_none() {
                    self.transfers.progress.send_modify(|progress| progress.copied.skipped += 1);
                    return Ok(None);
                }
                self.pass_through_replacing(existing_copy.bytes.as_deref()).await?
            }
        };

        if fault.is_none() {
            self.count_copied();
        }
        Ok(fault)
    }

    fn count_copied(&self) {
        self.transfers.progress.send_modify(|progress| {
            progress.copied.objects += 1;
            progress.copied.bytes += self.size;
            if self.action == Action::ReplaceIfDamaged {
                progress.copied.mended += 1;
            }
        });
    }

    /// Copies an object that the target lacks: on the server side if possible, and else through this process.
    async fn copy(&self) -> Result<Option<Fault>, StoreError> {
        let Some(copier) = self.transfers.usable_copier() else {
            return self.pass_through().await;
        };

        // The copy is verified even after a success: some stores answer a failed copy with 200, or treat the request as
        // an empty upload.
        let answer = copier.copy(&self.path(&self.source.bucket), &self.path(&self.target)).await;
        if self.is_intact_copy().await? {
            _ = self.transfers.copier_verdict.set(CopierVerdict::Works);
            return Ok(None);
        }

        let fault = self.pass_through().await?;
        if fault.is_some() {
            // The source is damaged, so the failure says nothing about the copier.
            return Ok(fault);
        }

        self.transfers.give_up_untested_copier(answer.as_ref().err());
        Ok(None)
    }

    /// Whether the target is a backup. That follows from `corrupt_objects`: a backup skips them, and a restore copies
    /// them.
    fn fills_backup(&self) -> bool {
        self.corrupt_objects == CorruptObjects::Skip
    }

    /// Verifies a server-side copy.
    async fn is_intact_copy(&self) -> Result<bool, StoreError> {
        // A backup may be in another region, so reading the source's object is preferred to reading the backup's.
        if self.fills_backup() && self.verify_copy_by_source().await? {
            return Ok(true);
        }
        Ok(self.check_target().await?.fault.is_none())
    }

    /// Tries to verify the copy without reading it: it is intact if it has the fingerprint of an intact source object.
    /// A result of `false` proves no damage.
    async fn verify_copy_by_source(&self) -> Result<bool, StoreError> {
        let (source_fingerprint, target_fingerprint) =
            tokio::try_join!(self.fingerprint(&self.source.bucket), self.fingerprint(&self.target))?;
        let Some(fingerprint) = target_fingerprint else { return Ok(false) };
        if source_fingerprint != Some(fingerprint) {
            return Ok(false);
        }

        let original = self.read(&self.source.bucket).await?;
        let is_verified = original.fault.is_none() && original.fingerprint == Some(fingerprint);
        if is_verified {
            self.checksums.add_verified(fingerprint);
        }
        Ok(is_verified)
    }

    /// Verifies the target's object: by a checksum that the backup has recorded, or else by reading it.
    async fn check_target(&self) -> Result<ReadObject, StoreError> {
        if self.checksums.has_recorded()
            && let Some(fingerprint) = self.fingerprint(&self.target).await?
            && self.checksums.is_recorded(fingerprint)
        {
            return Ok(ReadObject { bytes: None, fault: None, fingerprint: Some(fingerprint) });
        }

        let found = self.read(&self.target).await?;
        if let Some(fingerprint) = found.fingerprint
            && found.fault.is_none()
            && self.fills_backup()
        {
            self.checksums.add_verified(fingerprint);
        }
        Ok(found)
    }

    async fn fingerprint(&self, bucket: &Bucket) -> Result<Option<Fingerprint>, StoreError> {
        Ok(head(bucket, &self.path(bucket)).await?.as_ref().and_then(Fingerprint::of))
    }

    async fn pass_through(&self) -> Result<Option<Fault>, StoreError> {
        self.pass_through_replacing(None).await
    }

    /// Reads the source's object, writes it to the target, and verifies it there. `damaged_copy` is the content that
    /// this replaces in the target, if it was read.
    async fn pass_through_replacing(&self, damaged_copy: Option<&[u8]>) -> Result<Option<Fault>, StoreError> {
        let to = self.path(&self.target);
        let fault = match self.large_file() {
            Some(file) => self.upload_in_parts(file, &to).await?,
            None => self.upload_whole(damaged_copy, &to).await?,
        };

        if fault.is_none() && self.check_target().await?.fault.is_some() {
            return Err(unknown(format_args!("{to} differs from what was written")));
        }
        Ok(fault)
    }

    /// Whether an object with this fault in the source is written to the target.
    fn should_upload(&self, fault: Option<Fault>) -> bool {
        match fault {
            None => true,
            Some(Fault::Corrupt) => self.corrupt_objects == CorruptObjects::Copy,
            Some(Fault::Missing | Fault::RepairUnfinished) => false,
        }
    }

    async fn upload_in_parts(&self, file: &StoredFile, to: &Path) -> Result<Option<Fault>, StoreError> {
        let write_error = |error| failed("writing", to, &error);
        let mut upload = self.target.store.put_multipart(to).await.map_err(write_error)?;
        let read_result = self.stream(&self.source.bucket, file, Some(&mut upload)).await;

        if read_result.as_ref().is_ok_and(|found| self.should_upload(found.fault)) {
            upload.complete().await.map_err(write_error)?;
        } else {
            _ = upload.abort().await;
        }
        Ok(read_result?.fault)
    }

    async fn upload_whole(&self, damaged_copy: Option<&[u8]>, to: &Path) -> Result<Option<Fault>, StoreError> {
        let ReadObject { bytes, fault, .. } = self.read(&self.source.bucket).await?;
        let Some(bytes) = bytes else {
            // The source's object is missing.
            return Ok(fault);
        };

        // A copy that looks damaged may really be another data object, because a bucket that was rolled back reuses
        // names. Such an object has intact batches with other content, and must not be overwritten.
        if let Some(copy) = damaged_copy.filter(|copy| !copy.is_empty())
            && matches!(self.object, Object::Data(..))
            && fault.is_none()
            && !may_replace(&bytes, copy)
        {
            return Err(differs(to));
        }

        if self.should_upload(fault) {
            let mut options = PutOptions::default();
            // Tells the HTTP client to expect a late response, and not to retry early.
            options.extensions.insert(BulkUpload);
            self.target
                .store
                .put_opts(to, bytes.into(), options)
                .await
                .map_err(|error| failed("writing", to, &error))?;
        }
        Ok(fault)
    }

    /// Reads the object from `bucket`, which is the source or the target, and verifies it.
    async fn read(&self, bucket: &Bucket) -> Result<ReadObject, StoreError> {
        if let Some(file) = self.large_file() {
            let no_upload = None;
            return self.stream(bucket, file, no_upload).await;
        }

        let Some((meta, bytes)) = self.load(bucket).await? else { return Ok(ReadObject::missing()) };
        let fingerprint = Fingerprint::of(&meta);
        match &self.object {
            // The object has exactly the batches that its row lists.
            Object::Data(_, row) if matches_row(&bytes, row) => {
                Ok(ReadObject { bytes: Some(bytes), fault: None, fingerprint })
            }
            // After a repair or a log compaction, a usable object can differ from its row.
            Object::Data(name, row) => {
                let has_size = bytes.len() as u64 >= row.bytes();
                let is_intact = has_size && matches_pointers(&bytes, &self.source, *name, row).await?;
                // Only the batches that this point needs are checked. Other points may need the rest, so the object's
                // fingerprint must not be recorded as verified.
                let fingerprint = None;
                Ok(ReadObject::loaded(bytes, is_intact, fingerprint))
            }
            Object::File(file) => {
                let is_intact = self.is_intact_file(file, &bytes).await?;
                Ok(ReadObject::loaded(bytes, is_intact, fingerprint))
            }
        }
    }

    async fn is_intact_file(&self, file: &StoredFile, bytes: &Bytes) -> Result<bool, StoreError> {
        // The check reads the file's index from a bucket. One in memory avoids a second download.
        let memory = memory_bucket();
        let meta = ObjectMeta { size: bytes.len() as u64, ..file.meta.clone() };
        put(&memory, &meta.location, bytes.clone()).await?;

        let mut check = self.begin_check(&memory, file, meta).await?;
        check.add(bytes);
        Ok(check.is_intact())
    }

    async fn begin_check(&self, bucket: &Bucket, file: &StoredFile, meta: ObjectMeta) -> Result<FileCheck, StoreError> {
        FileCheck::begin(&Snapshot::empty(bucket, self.source.number), &StoredFile { meta, ..file.clone() }).await
    }

    /// Downloads the whole object. Returns `None` if it does not exist.
    async fn load(&self, bucket: &Bucket) -> Result<Option<(ObjectMeta, Bytes)>, StoreError> {
        let path = self.path(bucket);
        // Full data objects are a little larger than a part. The factor lets them be read with one request too.
        if self.size <= 2 * PART_BYTES {
            let response = match bucket.store.get(&path).await {
                Err(Error::NotFound { .. }) => return Ok(None),
                response => response.map_err(|error| failed("reading", &path, &error))?,
            };
            let meta = response.meta.clone();
            let bytes = response.bytes().await.map_err(|error| failed("reading", &path, &error))?;
            return Ok(Some((meta, bytes)));
        }

        let Some(meta) = head(bucket, &path).await? else { return Ok(None) };
        let mut bytes = Vec::with_capacity(meta.size as usize);
        for range in parts(meta.size) {
            bytes.extend_from_slice(&read_range(bucket, &path, range).await?);
        }
        Ok(Some((meta, bytes.into())))
    }

    /// Reads a file in parts, and verifies it. If there is an `upload`, adds the parts to it.
    async fn stream(
        &self,
        bucket: &Bucket,
        file: &StoredFile,
        mut upload: Option<&mut Box<dyn MultipartUpload>>,
    ) -> Result<ReadObject, StoreError> {
        let path = &self.path(bucket);
        let Some(meta) = head(bucket, path).await? else { return Ok(ReadObject::missing()) };
        let fingerprint = Fingerprint::of(&meta);

        // Parts are reserved in order, so none waits for memory that a later one holds.
        let mut reads = stream::iter(parts(meta.size))
            .then(|range| async move { (range, self.transfers.window.reserve(PART_BYTES).await) })
            .map(|(range, reservation)| async move {
                let bytes = read_range(bucket, path, range).await?;
                Ok::<_, StoreError>((bytes, reservation))
            })
            .buffered(PARALLEL_PARTS)
            .boxed();

        let mut check = self.begin_check(bucket, file, meta).await?;
        let mut writes = JoinSet::new();
        while let Some((bytes, reservation)) = reads.try_next().await? {
            check.add(&bytes);
            if let Some(upload) = &mut upload {
                let part = upload.put_part(bytes.into());
                let to = self.path(&self.target);
                writes.spawn(async move {
                    // The part's memory stays reserved until it is uploaded.
                    let _reservation = reservation;
                    part.await.map_err(|error| failed("writing", &to, &error))
                });
            }
        }

        join_all_tasks(&mut writes).await?;
        let fault = if check.is_intact() { None } else { Some(Fault::Corrupt) };
        Ok(ReadObject { bytes: None, fault, fingerprint })
    }
}

/// Splits an object of this size into ranges of at most [`PART_BYTES`].
fn parts(size: u64) -> Vec<Range<u64>> {
    (0..size).step_by(PART_BYTES as usize).map(|start| start..size.min(start + PART_BYTES)).collect()
}

async fn head(bucket: &Bucket, path: &Path) -> Result<Option<ObjectMeta>, StoreError> {
    match bucket.store.head(path).await {
        Ok(meta) => Ok(Some(meta)),
        Err(Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(failed("reading", path, &error)),
    }
}
