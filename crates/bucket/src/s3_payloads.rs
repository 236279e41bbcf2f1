//! Writes to S3 over HTTPS without a SHA-256 of each payload, which costs more CPU time than all the rest of a write. TLS
//! protects the payload on its way, and a CRC-64 lets the store check it.
//!
//! Not all stores know that checksum, and a bucket's policy may demand signed payloads. So the first write, which for a broker is
//! its probe of the bucket, tries the [`PayloadMode`]s in order. Requests without a payload are always signed.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::OnceCell;

use super::credentials::Variables;

#[derive(Clone, Copy, Debug)]
enum PayloadMode {
    UnsignedWithChecksum,
    Unsigned,
    Signed,
}

/// The modes in the order in which they are tried. Below, a `mode` is an index into this list.
const MODES: [PayloadMode; 3] = [PayloadMode::UnsignedWithChecksum, PayloadMode::Unsigned, PayloadMode::Signed];
/// The index of [`PayloadMode::Signed`], the last resort.
const SIGNED: usize = MODES.len() - 1;

/// Whether payloads may be unsigned: the store is reached over TLS, and no environment variable configures payload signing.
pub(super) fn may_be_unsigned(builder: &AmazonS3Builder, variables: &Variables) -> bool {
    let endpoint = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
    let endpoint = endpoint.or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    let is_decided = variables.options("AWS_").any(|(key, _)| matches!(key, AmazonS3ConfigKey::UnsignedPayload));
    !is_decided && endpoint.is_none_or(|endpoint| endpoint.to_ascii_lowercase().starts_with("https://"))
}

pub(super) struct UnsignedPayloadStore {
    /// One client for each of [`MODES`].
    clients: [AmazonS3; MODES.len()],
    /// Index of the first mode that was not refused.
    mode: AtomicUsize,
    /// A write has worked.
    is_confirmed: AtomicBool,
    /// The mode that the test upload has found for multipart uploads.
    multipart_mode: OnceCell<usize>,
    /// Folder for the test object of multipart uploads.
    probes: Path,
}

impl UnsignedPayloadStore {
    /// Builds a client for each mode. If `builder` has a checksum algorithm configured, all clients use that one.
    pub(super) fn open(builder: AmazonS3Builder, prefix: &Path) -> Result<Arc<dyn ObjectStore>> {
        let unsigned = builder.clone().with_unsigned_payload(true);
        let with_checksum = match builder.get_config_value(&AmazonS3ConfigKey::Checksum) {
            Some(_) => unsigned.clone(),
            None => unsigned.clone().with_checksum_algorithm(Checksum::CRC64NVME),
        };

        Ok(Arc::new(Self {
            clients: [with_checksum.build()?, unsigned.build()?, builder.build()?],
            mode: AtomicUsize::new(0),
            is_confirmed: AtomicBool::new(false),
            multipart_mode: OnceCell::new(),
            probes: prefix.clone().join("probe"),
        }))
    }

    fn signed(&self) -> &AmazonS3 {
        &self.clients[SIGNED]
    }

    /// The mode to try after an error, or `None` if the error is final.
    ///
    /// Once a write has worked, only "permission denied" changes the mode: a new bucket policy may demand signed payloads.
    /// "Bad request" no longer does, because it is also the answer to a payload that was damaged on its way.
    fn next_mode(&self, mode: usize, error: &Error) -> Option<usize> {
        if mode == SIGNED {
            None
        } else if self.is_confirmed.load(Ordering::Acquire) {
            matches!(error, Error::PermissionDenied { .. }).then_some(SIGNED)
        } else {
            is_refusal(error).then_some(mode + 1)
        }
    }

    /// Notes that a write has worked in `mode`, so that later writes skip the modes before it.
    fn confirm(&self, mode: usize) {
        let previous_mode = self.mode.fetch_max(mode, Ordering::AcqRel);
        if previous_mode < mode {
            tracing::info!(mode = ?MODES[mode], "bucket needs another payload mode");
        }
        self.is_confirmed.store(true, Ordering::Release);
    }

    /// Finds the mode for multipart uploads with a test upload. Some stores know a checksum only for whole objects, and
    /// refuse an upload only when it is completed.
    async fn probe_multipart(&self) -> Result<usize> {
        let nanos = chrono::Utc::now().timestamp_nanos_opt().unwrap_or_default();
        let location = self.probes.clone().join(format!("multipart-{}-{nanos}", std::process::id()));

        let first_mode = self.mode.load(Ordering::Acquire);
        let unsigned_clients = &self.clients[..SIGNED];
        for (mode, client) in unsigned_clients.iter().enumerate().skip(first_mode) {
            match upload_one_part(client, &location).await {
                Ok(()) => {
                    // A controller deletes what is left in this folder.
                    let _ = self.signed().delete(&location).await;
                    return Ok(mode);
                }
                Err(error) if is_refusal(&error) => {
                    tracing::info!(mode = ?MODES[mode], "bucket refuses payload mode for multipart uploads");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(SIGNED)
    }
}

async fn upload_one_part(client: &AmazonS3, location: &Path) -> Result<()> {
    let mut upload = client.put_multipart(location).await?;
    let uploaded = match upload.put_part(PutPayload::from_static(b"probe")).await {
        Ok(()) => upload.complete().await.map(drop),
        Err(error) => Err(error),
    };
    if uploaded.is_err() {
        let _ = upload.abort().await;
    }
    uploaded
}

/// Whether the store has answered that it does not accept such a request. object_store has most statuses only in its text.
fn is_refusal(error: &Error) -> bool {
    match error {
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => true,
        error => {
            let text = error.to_string();
            ["400 Bad Request", "501 Not Implemented", "<Code>Invalid"].iter().any(|refusal| text.contains(refusal))
        }
    }
}

/// Prints no details, because the clients would print their credentials.
impl fmt::Debug for UnsignedPayloadStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Display for UnsignedPayloadStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.signed(), formatter)
    }
}

#[async_trait]
impl ObjectStore for UnsignedPayloadStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let mut mode = self.mode.load(Ordering::Acquire);
        loop {
            match self.clients[mode].put_opts(location, payload.clone(), options.clone()).await {
                Ok(put) => {
                    self.confirm(mode);
                    return Ok(put);
                }
                Err(error) => match self.next_mode(mode, &error) {
                    Some(next_mode) => mode = next_mode,
                    None => return Err(error),
                },
            }
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let probed_mode = *self.multipart_mode.get_or_try_init(|| self.probe_multipart()).await?;
        // Since the probe, the store may have refused that mode for a plain write.
        let mode = probed_mode.max(self.mode.load(Ordering::Acquire));
        self.clients[mode].put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.signed().get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.signed().delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.signed().list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.signed().list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.signed().list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.signed().copy_opts(from, to, options).await
    }
}
