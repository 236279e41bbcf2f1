//! The trust files in a bucket. Several brokers may start at the same time; all of them use what the first one has
//! created.

use std::sync::atomic::{AtomicBool, Ordering};

use lockgate_bucket::Bucket;
use object_store::{Error, ObjectStoreExt, PutMode, PutPayload, UpdateVersion};

use super::TrustError;

/// Largest object (bytes), far above the size of any trust file.
const MAX_OBJECT: u64 = 1 << 20;
/// Attempts to replace an object that other processes replace at the same time, which is rare.
const MAX_ATTEMPTS: usize = 5;

pub(super) struct TrustBucket {
    bucket: Bucket,
    created: AtomicBool,
}

impl TrustBucket {
    pub(super) fn new(bucket: Bucket) -> Self {
        Self { bucket, created: AtomicBool::new(false) }
    }

    /// Whether this process has created any object.
    pub(super) fn created(&self) -> bool {
        self.created.load(Ordering::Relaxed)
    }

    /// The object's URL.
    pub(super) fn place(&self, name: &str) -> String {
        self.bucket.object_url(name)
    }

    pub(super) async fn read(&self, name: &str) -> Result<Option<String>, TrustError> {
        Ok(self.get(name).await?.map(|(content, _)| content))
    }

    async fn get(&self, name: &str) -> Result<Option<(String, UpdateVersion)>, TrustError> {
        let got = match self.bucket.store.get(&self.bucket.path(name)).await {
            Ok(got) => got,
            Err(Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(self.store_error("read", name, error)),
        };
        if got.meta.size > MAX_OBJECT {
            return Err(self.damage_error(name, "it is too large"));
        }

        let version = UpdateVersion { e_tag: got.meta.e_tag.clone(), version: got.meta.version.clone() };
        let bytes = got.bytes().await.map_err(|error| self.store_error("read", name, error))?;
        let content = String::from_utf8(bytes.into()).map_err(|_| self.damage_error(name, "it is not valid UTF-8"))?;
        Ok(Some((content, version)))
    }

    /// Creates the object if it is missing, and returns what the bucket has afterwards. It is read back because it may have
    /// been written despite an error, and a conflict may be with an earlier attempt of the same request.
    pub(super) async fn create(&self, name: &str, content: String) -> Result<String, TrustError> {
        let put = self.put(name, &content, PutMode::Create).await;
        match (self.read(name).await?, put) {
            (Some(found), _) => {
                if found == content {
                    self.created.store(true, Ordering::Relaxed);
                }
                Ok(found)
            }
            (None, Err(error)) => Err(self.store_error("write", name, error)),
            (None, Ok(())) => Err(self.store_error("read", name, "not found after it was written")),
        }
    }

    /// Replaces the object with the result of `change`, unless that is `None`. Calls `change` again after a conflict.
    pub(super) async fn update(
        &self,
        name: &str,
        change: impl Fn(Option<&str>) -> Result<Option<String>, TrustError>,
    ) -> Result<(), TrustError> {
        let mut last_error = None;
        for _ in 0..MAX_ATTEMPTS {
            let found = self.get(name).await?;
            let current = found.as_ref().map(|(text, _)| text.as_str());
            let Some(content) = change(current)? else { return Ok(()) };
            // An earlier attempt may have succeeded although it returned an error.
            if current == Some(content.as_str()) {
                return Ok(());
            }

            let mode = match found {
                // Directories have no conditional writes.
                Some(_) if self.bucket.local => PutMode::Overwrite,
                Some((_, version)) => PutMode::Update(version),
                None => PutMode::Create,
            };
            match self.put(name, &content, mode).await {
                Ok(()) => return Ok(()),
                Err(error) => last_error = Some(error),
            }
        }

        let reason = last_error.map_or_else(String::new, |error| error.to_string());
        Err(self.store_error("write", name, reason))
    }

    async fn put(&self, name: &str, content: &str, mode: PutMode) -> Result<(), Error> {
        let payload = PutPayload::from(content.to_owned());
        self.bucket.store.put_opts(&self.bucket.path(name), payload, mode.into()).await.map(|_| ())
    }

    /// Errors of the store contain the request's URL, but not the object's text.
    fn store_error(&self, action: &'static str, name: &str, reason: impl std::fmt::Display) -> TrustError {
        TrustError::Store { action, path: self.place(name), reason: reason.to_string() }
    }

    fn damage_error(&self, name: &str, reason: &str) -> TrustError {
        TrustError::Damaged { path: self.place(name), reason: reason.to_owned() }
    }
}
