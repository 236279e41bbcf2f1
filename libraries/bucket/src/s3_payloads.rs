//! Writes to S3 over HTTPS without a SHA-256 of each payload, which costs more CPU time than all the rest of a write. TLS
//! protects the payload on its way, and a CRC-64 lets the store check it.
//!
//! Not all stores know that checksum, and a bucket's policy may demand signed payloads. So the first write, which for a broker is
//! its probe of the bucket, tries the [`PayloadMode`]s in order. Requests without a payload are always signed.
//!
//! An example with a store that does not know the checksum:
//!
//! 1. The first write gets "400 Bad Request" as `UnsignedWithChecksum`, and succeeds as `Unsigned`.
//! 2. That *confirms* the mode. Later writes begin with `Unsigned`, and a "400 Bad Request" is passed to their caller.
//! 3. A new bucket policy denies an unsigned write. It is repeated as `Signed`, with which all later writes begin.
//!
//! A multipart upload is not repeated in another mode. Its mode is found beforehand, with small test uploads.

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

/// The modes in the order in which they are tried. A later mode compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PayloadMode {
    UnsignedWithChecksum,
    Unsigned,
    Signed,
}

impl PayloadMode {
    fn following(self) -> Option<Self> {
        match self {
            Self::UnsignedWithChecksum => Some(Self::Unsigned),
            Self::Unsigned => Some(Self::Signed),
            Self::Signed => None,
        }
    }
}

/// All modes, so that `MODES[mode as usize] == mode`.
const MODES: [PayloadMode; 3] = [PayloadMode::UnsignedWithChecksum, PayloadMode::Unsigned, PayloadMode::Signed];

/// A mode that concurrent writes share. It only ever moves on to a later mode.
/// The number is the mode's index in [`MODES`].
struct SharedMode(AtomicUsize);

impl SharedMode {
    fn new(mode: PayloadMode) -> Self {
        Self(AtomicUsize::new(mode as usize))
    }

    fn get(&self) -> PayloadMode {
        MODES[self.0.load(Ordering::Acquire)]
    }

    /// Moves on to `mode`, unless a later one is set already. Returns the previous mode.
    fn advance_to(&self, mode: PayloadMode) -> PayloadMode {
        MODES[self.0.fetch_max(mode as usize, Ordering::AcqRel)]
    }
}

/// Whether payloads may be unsigned: the store is reached over TLS, and no environment variable configures payload signing.
pub(super) fn may_be_unsigned(builder: &AmazonS3Builder, variables: &Variables) -> bool {
    let endpoint = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
    let endpoint = endpoint.or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    let uses_tls = endpoint.is_none_or(|endpoint| endpoint.to_ascii_lowercase().starts_with("https://"));

    let is_signing_configured =
        variables.options("AWS_").any(|(key, _)| matches!(key, AmazonS3ConfigKey::UnsignedPayload));
    uses_tls && !is_signing_configured
}

/// Clients of the same bucket that differ only in their [`PayloadMode`].
struct ClientsByMode {
    unsigned_with_checksum: AmazonS3,
    unsigned: AmazonS3,
    signed: AmazonS3,
}

/// An S3 store that writes in the first [`PayloadMode`] that the bucket accepts.
pub(super) struct UnsignedPayloadStore {
    clients: ClientsByMode,
    /// The mode that a write tries first. The store has refused the modes before it.
    mode: SharedMode,
    has_successful_write: AtomicBool,
    /// The mode that the test upload has found for multipart uploads.
    multipart_mode: OnceCell<PayloadMode>,
    probe_folder: Path,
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
            clients: ClientsByMode {
                unsigned_with_checksum: with_checksum.build()?,
                unsigned: unsigned.build()?,
                signed: builder.build()?,
            },
            mode: SharedMode::new(PayloadMode::UnsignedWithChecksum),
            has_successful_write: AtomicBool::new(false),
            multipart_mode: OnceCell::new(),
            probe_folder: prefix.clone().join("probe"),
        }))
    }

    fn client(&self, mode: PayloadMode) -> &AmazonS3 {
        match mode {
            PayloadMode::UnsignedWithChecksum => &self.clients.unsigned_with_checksum,
            PayloadMode::Unsigned => &self.clients.unsigned,
            PayloadMode::Signed => &self.clients.signed,
        }
    }

    fn signed(&self) -> &AmazonS3 {
        self.client(PayloadMode::Signed)
    }

    /// The mode to try after an error, or `None` if the error is final.
    ///
    /// Once a write has worked, only "permission denied" changes the mode: a new bucket policy may demand signed payloads.
    /// "Bad request" no longer does, because it is also the answer to a payload that was damaged on its way.
    fn next_mode(&self, failed_mode: PayloadMode, error: &Error) -> Option<PayloadMode> {
        if failed_mode == PayloadMode::Signed {
            return None;
        }
        if self.has_successful_write.load(Ordering::Acquire) {
            let is_denied = matches!(error, Error::PermissionDenied { .. });
            return is_denied.then_some(PayloadMode::Signed);
        }
        if is_refusal(error) { failed_mode.following() } else { None }
    }

    /// Notes that a write has worked in `mode`, so that later writes skip the modes before it.
    fn confirm(&self, mode: PayloadMode) {
        let previous_mode = self.mode.advance_to(mode);
        let has_advanced = previous_mode < mode;
        if has_advanced {
            tracing::info!(?mode, "bucket needs another payload mode");
        }
        self.has_successful_write.store(true, Ordering::Release);
    }

    /// Finds the mode for multipart uploads with a test upload. Some stores know a checksum only for whole objects, and
    /// refuse an upload only when it is completed.
    async fn probe_multipart(&self) -> Result<PayloadMode> {
        let nanos = chrono::Utc::now().timestamp_nanos_opt().unwrap_or_default();
        let location = self.probe_folder.clone().join(format!("multipart-{}-{nanos}", std::process::id()));

        // The modes before this one were refused for plain writes, and need no test.
        let plain_write_mode = self.mode.get();
        for mode in [PayloadMode::UnsignedWithChecksum, PayloadMode::Unsigned] {
            let is_refused_already = mode < plain_write_mode;
            if is_refused_already {
                continue;
            }

            match upload_one_part(self.client(mode), &location).await {
                Ok(()) => {
                    // A failed deletion does no harm: the controller later deletes leftover objects in this folder.
                    let _ = self.signed().delete(&location).await;
                    return Ok(mode);
                }
                Err(error) if is_refusal(&error) => {
                    tracing::info!(?mode, "bucket refuses payload mode for multipart uploads");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(PayloadMode::Signed)
    }
}

async fn upload_one_part(client: &AmazonS3, location: &Path) -> Result<()> {
    let mut upload = client.put_multipart(location).await?;
    let result = put_part_and_complete(upload.as_mut()).await;
    if result.is_err() {
        let _ = upload.abort().await;
    }
    result
}

async fn put_part_and_complete(upload: &mut dyn MultipartUpload) -> Result<()> {
    upload.put_part(PutPayload::from_static(b"probe")).await?;
    upload.complete().await?;
    Ok(())
}

/// Whether the store has answered that it does not accept such a request. object_store has no error variant for most
/// HTTP statuses, so they are searched for in the error's text.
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
        let mut mode = self.mode.get();
        loop {
            match self.client(mode).put_opts(location, payload.clone(), options.clone()).await {
                Ok(result) => {
                    self.confirm(mode);
                    return Ok(result);
                }
                Err(error) => {
                    let Some(next_mode) = self.next_mode(mode, &error) else { return Err(error) };
                    mode = next_mode;
                }
            }
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let probed_mode = *self.multipart_mode.get_or_try_init(|| self.probe_multipart()).await?;
        // Since the probe, the store may have refused that mode for a plain write. So the later of the two modes is used.
        let mode = probed_mode.max(self.mode.get());
        self.client(mode).put_multipart_opts(location, options).await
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
