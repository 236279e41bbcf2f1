//! The parts of SlateDB's files that a broker is uploading. SlateDB would hold eight parts of 10 MiB for each file.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use futures_util::FutureExt;
use object_store::{MultipartUpload, PutPayload, PutResult, Result, UploadPart};
use tokio::sync::Notify;

use crate::limits::UPLOAD_BYTES_PER_MERGE;

/// Counts the bytes of the parts that are being uploaded. Parts of L0 files count too, but only merges wait for room: a waiting
/// flush would keep its whole memtable in memory.
#[derive(Debug)]
pub(crate) struct FileUploads {
    max_bytes: usize,
    bytes: AtomicUsize,
    part_ended: Notify,
}

impl FileUploads {
    pub(crate) fn new(large_merges: usize) -> Arc<Self> {
        let max_bytes = large_merges * UPLOAD_BYTES_PER_MERGE;
        Arc::new(Self { max_bytes, bytes: AtomicUsize::new(0), part_ended: Notify::new() })
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Acquire) >= self.max_bytes
    }

    /// Waits while too many parts are being uploaded. Merges call this for each row.
    pub(crate) async fn wait_for_room(&self) {
        while self.is_full() {
            let part_ended = self.part_ended.notified();
            // A part may have finished just before the subscription.
            if self.is_full() {
                part_ended.await;
            }
        }
    }

    /// Wraps an upload, so that its parts are counted.
    pub(crate) fn count(self: &Arc<Self>, upload: Box<dyn MultipartUpload>) -> Box<dyn MultipartUpload> {
        Box::new(FileUpload { upload, uploads: self.clone() })
    }
}

/// Counts a part until its request ends or is cancelled.
struct PendingPart {
    uploads: Arc<FileUploads>,
    bytes: usize,
}

impl Drop for PendingPart {
    fn drop(&mut self) {
        self.uploads.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        self.uploads.part_ended.notify_waiters();
    }
}

#[derive(Debug)]
struct FileUpload {
    upload: Box<dyn MultipartUpload>,
    uploads: Arc<FileUploads>,
}

#[async_trait]
impl MultipartUpload for FileUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let bytes = data.content_length();
        self.uploads.bytes.fetch_add(bytes, Ordering::AcqRel);
        let pending = PendingPart { uploads: self.uploads.clone(), bytes };
        let part = self.upload.put_part(data);
        part.inspect(move |_| drop(pending)).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.upload.complete().await
    }

    async fn abort(&mut self) -> Result<()> {
        self.upload.abort().await
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn merges_wait_until_a_part_is_uploaded_or_cancelled() {
        let uploads = FileUploads::new(1);
        let mut upload = uploads.count(InMemory::new().put_multipart(&"file".into()).await.expect("started"));
        let large = upload.put_part(vec![0; UPLOAD_BYTES_PER_MERGE - 1].into());
        assert!(uploads.wait_for_room().now_or_never().is_some());
        let small = upload.put_part("1".into());
        let mut waiting = uploads.wait_for_room().boxed();
        assert!((&mut waiting).now_or_never().is_none());
        small.await.expect("uploaded");
        assert!(waiting.now_or_never().is_some());
        drop(large);
        assert_eq!(uploads.bytes.load(Ordering::Acquire), 0);
    }
}
