//! Storage of the trust files: a local folder or the cluster's bucket. In both, a file appears complete, and only one
//! process creates it.

use std::path::PathBuf;
use std::sync::Arc;

use lockgate_bucket::Bucket;

use super::TrustError;
use super::files::{FileAccess, TrustFolder};
use super::objects::TrustBucket;

/// The name of the data folder itself, since all names are relative to it.
const ROOT_FOLDER: &str = "";

pub(super) enum TrustStorage {
    Folder(Arc<TrustFolder>),
    Bucket(TrustBucket),
}

impl TrustStorage {
    pub(super) fn bucket(bucket: &Bucket) -> Self {
        Self::Bucket(TrustBucket::new(bucket.clone()))
    }

    /// Creates missing folders. A bucket has none.
    pub(super) async fn prepare(&self) -> Result<(), TrustError> {
        let Self::Folder(files) = self else { return Ok(()) };
        run_blocking(files, |files| {
            files.prepare_folder(ROOT_FOLDER, FileAccess::Public)?;
            files.prepare_folder("public", FileAccess::Public)?;
            files.prepare_folder("admin", FileAccess::Secret)?;
            files.prepare_folder("private", FileAccess::Secret)
        })
        .await
    }

    /// The file's text. `None` if the file is missing.
    pub(super) async fn read(&self, name: &str, access: FileAccess) -> Result<Option<String>, TrustError> {
        match self {
            Self::Folder(files) => {
                let name = name.to_owned();
                run_blocking(files, move |files| files.read(&name, access)).await
            }
            Self::Bucket(objects) => objects.read(name).await,
        }
    }

    /// Writes the file if it is missing. Returns the text that is there afterwards.
    pub(super) async fn create(&self, name: &str, access: FileAccess, content: String) -> Result<String, TrustError> {
        match self {
            Self::Folder(files) => {
                let name = name.to_owned();
                run_blocking(files, move |files| files.create(&name, access, &content)).await
            }
            Self::Bucket(objects) => objects.create(name, content).await,
        }
    }

    /// Replaces the file, unless it has this text already.
    pub(super) async fn replace(&self, name: &str, access: FileAccess, content: String) -> Result<(), TrustError> {
        self.update(name, access, move |current_text| {
            let is_unchanged = current_text == Some(content.as_str());
            Ok(if is_unchanged { None } else { Some(content.clone()) })
        })
        .await
    }

    /// Reads, changes and writes a file. `change` gets the current text, or `None` if the file is missing. It returns
    /// the new text, or `None` to leave the file as it is.
    ///
    /// In a bucket, `change` is called again if another broker has written the file in between. So `change` has to
    /// check whether its change is still needed.
    pub(super) async fn update(
        &self,
        name: &str,
        access: FileAccess,
        change: impl Fn(Option<&str>) -> Result<Option<String>, TrustError> + Send + 'static,
    ) -> Result<(), TrustError> {
        match self {
            Self::Folder(files) => {
                let name = name.to_owned();
                run_blocking(files, move |files| {
                    let current_text = files.read(&name, access)?;
                    match change(current_text.as_deref())? {
                        Some(content) => files.replace(&name, access, &content),
                        None => Ok(()),
                    }
                })
                .await
            }
            Self::Bucket(objects) => objects.update(name, change).await,
        }
    }

    /// The file's path. `None` in a bucket.
    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        match self {
            Self::Folder(files) => Some(files.path(name)),
            Self::Bucket(_) => None,
        }
    }

    /// The file's path or URL, for messages.
    pub(super) fn place(&self, name: &str) -> String {
        match self {
            Self::Folder(files) => files.path(name).display().to_string(),
            Self::Bucket(objects) => objects.place(name),
        }
    }
}

async fn run_blocking<T: Send + 'static>(
    files: &Arc<TrustFolder>,
    action: impl FnOnce(&TrustFolder) -> Result<T, TrustError> + Send + 'static,
) -> Result<T, TrustError> {
    let files = files.clone();
    match tokio::task::spawn_blocking(move || action(&files)).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(TrustError::Stopping),
        },
    }
}
