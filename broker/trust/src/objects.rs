//! The trust files in a bucket. Several brokers may start at the same time. Conditional writes ensure that only one
//! broker creates each object, and the others read that object.

use std::sync::atomic::{AtomicBool, Ordering};

use lockgate_bucket::Bucket;
use object_store::{Error, ObjectStoreExt, PutMode, PutPayload, UpdateVersion};

use super::TrustError;

/// Largest object (bytes), far above the size of any trust file.
const MAX_OBJECT_BYTES: u64 = 1 << 20;
/// Attempts to replace an object that other processes replace at the same time, which is rare.
const MAX_ATTEMPTS: usize = 5;

pub(super) struct TrustBucket {
    bucket: Bucket,
    has_created_object: AtomicBool,
}

/// An object's text, with the version that a conditional write has to name.
struct VersionedText {
    text: String,
    version: UpdateVersion,
}

impl TrustBucket {
    pub(super) fn new(bucket: Bucket) -> Self {
        Self { bucket, has_created_object: AtomicBool::new(false) }
    }

    pub(super) fn has_created_object(&self) -> bool {
        self.has_created_object.load(Ordering::Relaxed)
    }

    /// The object's URL.
    pub(super) fn place(&self, name: &str) -> String {
        self.bucket.object_url(name)
    }

    pub(super) async fn read(&self, name: &str) -> Result<Option<String>, TrustError> {
        Ok(self.get(name).await?.map(|object| object.text))
    }

    /// Reads an object with its version. `None` if the object is missing.
    async fn get(&self, name: &str) -> Result<Option<VersionedText>, TrustError> {
        let response = match self.bucket.store.get(&self.bucket.path(name)).await {
            Ok(response) => response,
            Err(Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(self.store_error("read", name, error)),
        };
        if response.meta.size > MAX_OBJECT_BYTES {
            return Err(self.damage_error(name, "it is too large"));
        }

        let version = UpdateVersion { e_tag: response.meta.e_tag.clone(), version: response.meta.version.clone() };
        let bytes = response.bytes().await.map_err(|error| self.store_error("read", name, error))?;
        let text = String::from_utf8(bytes.into()).map_err(|_| self.damage_error(name, "it is not valid UTF-8"))?;
        Ok(Some(VersionedText { text, version }))
    }

    /// Creates the object if it is missing, and returns the text that the bucket has afterwards.
    pub(super) async fn create(&self, name: &str, content: String) -> Result<String, TrustError> {
        let put_result = self.put(name, &content, PutMode::Create).await;

        // Only reading the object shows who has created it. A write can succeed despite an error, and a retried write
        // can conflict with its own first attempt.
        let Some(stored_text) = self.read(name).await? else {
            return Err(match put_result {
                Err(error) => self.store_error("write", name, error),
                Ok(()) => self.store_error("read", name, "not found after it was written"),
            });
        };

        if stored_text == content {
            self.has_created_object.store(true, Ordering::Relaxed);
        }
        Ok(stored_text)
    }

    /// Replaces the object with the result of `change`, unless that is `None`. Calls `change` again after a conflict.
    pub(super) async fn update(
        &self,
        name: &str,
        change: impl Fn(Option<&str>) -> Result<Option<String>, TrustError>,
    ) -> Result<(), TrustError> {
        let mut last_error = None;
        for _ in 0..MAX_ATTEMPTS {
            let object = self.get(name).await?;
            let current_text = object.as_ref().map(|object| object.text.as_str());
            let Some(content) = change(current_text)? else { return Ok(()) };
            // An earlier attempt may have succeeded although it returned an error.
            if current_text == Some(content.as_str()) {
                return Ok(());
            }

            let mode = match object {
                // A bucket in a local directory does not support conditional updates.
                Some(_) if self.bucket.local => PutMode::Overwrite,
                Some(object) => PutMode::Update(object.version),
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

    /// Wraps an error of the object store. Its message is safe to show: it has the URL, but not the secret text.
    fn store_error(&self, action: &'static str, name: &str, reason: impl std::fmt::Display) -> TrustError {
        TrustError::Store { action, path: self.place(name), reason: reason.to_string() }
    }

    fn damage_error(&self, name: &str, reason: &str) -> TrustError {
        TrustError::Damaged { path: self.place(name), reason: reason.to_owned() }
    }
}
