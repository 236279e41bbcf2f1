//! Repeats requests for new objects that S3 wrongly reports as missing.
//!
//! For up to 15 minutes after a bucket's versioning is enabled, S3 may answer 404 for objects that were written since. So a 404 is
//! *checked* with a listing of that one name:
//!
//! | the listing | consequence |
//! | --- | --- |
//! | lacks the object | it is missing, or garbage collection has just deleted it: the 404 is returned at once |
//! | has it, and it is new | the request is repeated |
//! | has it, and it is old | the store is at fault: the 404 is returned |
//!
//! Brokers poll for some objects several times a second, and a listing costs twelve times as much as a read. So the 404s that
//! [`ObjectHistory`] expects are not checked, unless the store has given a wrong one in the last 15 minutes.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use lockgate_common::clock::{Clock, SystemClock};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::time::{Instant, sleep};

use super::limits::VERSIONING_DELAY;
use super::{Backoff, store_error_code};

/// A broker's clock may differ this much from the store's, which gives objects their times.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);
/// An object that this many checks in a row have not found is being polled for.
const CHECKS_BEFORE_POLLING: u8 = 3;
/// A table of [`ObjectHistory`] is emptied at this size, which only costs a few more checks.
const MAX_HISTORY_ENTRIES: usize = 4_096;
/// The extensions of SlateDB's objects that have ascending numbers as their names.
const NUMBERED_EXTENSIONS: [&str; 3] = ["manifest", "compactions", "sst"];

/// What this process has last learned about an object without a number.
#[derive(Clone, Copy)]
enum LastSeen {
    Present,
    Absent { checks: u8 },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Existence {
    HasExisted,
    KnownMissing,
    Unknown,
}

/// Which objects this process has written, read, listed and missed.
#[derive(Default)]
struct ObjectHistory {
    /// The highest number that was seen in each folder of numbered objects.
    newest_numbers: HashMap<String, u64>,
    unnumbered_objects: HashMap<Path, LastSeen>,
    last_wrong_answer: Option<Instant>,
}

impl ObjectHistory {
    fn note_present(&mut self, path: &Path) {
        if let Some((folder, number)) = folder_and_number(path) {
            self.note_number(folder, number);
        } else if let Some(last_seen) = self.unnumbered_objects.get_mut(path) {
            *last_seen = LastSeen::Present;
        }
    }

    /// Unlike the objects of a listing, which may be millions, written ones are always remembered.
    fn note_written(&mut self, path: &Path) {
        match folder_and_number(path) {
            Some((folder, number)) => self.note_number(folder, number),
            None => self.remember(path, LastSeen::Present),
        }
    }

    fn note_number(&mut self, folder: &str, number: u64) {
        if let Some(newest) = self.newest_numbers.get_mut(folder) {
            *newest = number.max(*newest);
            return;
        }
        if self.newest_numbers.len() >= MAX_HISTORY_ENTRIES {
            self.newest_numbers.clear();
        }
        self.newest_numbers.insert(folder.to_owned(), number);
    }

    fn note_absent(&mut self, path: &Path) {
        let earlier_checks = match self.unnumbered_objects.get(path) {
            Some(LastSeen::Absent { checks }) => *checks,
            Some(LastSeen::Present) | None => 0,
        };
        self.remember(path, LastSeen::Absent { checks: earlier_checks.saturating_add(1) });
    }

    fn remember(&mut self, path: &Path, last_seen: LastSeen) {
        if self.unnumbered_objects.len() >= MAX_HISTORY_ENTRIES {
            self.unnumbered_objects.clear();
        }
        self.unnumbered_objects.insert(path.clone(), last_seen);
    }

    fn existence(&self, path: &Path) -> Existence {
        if let Some((folder, number)) = folder_and_number(path)
            && let Some(newest) = self.newest_numbers.get(folder)
        {
            return if number <= *newest { Existence::HasExisted } else { Existence::KnownMissing };
        }
        match self.unnumbered_objects.get(path) {
            Some(LastSeen::Present) => Existence::HasExisted,
            Some(LastSeen::Absent { checks }) if *checks >= CHECKS_BEFORE_POLLING => Existence::KnownMissing,
            Some(LastSeen::Absent { .. }) | None => Existence::Unknown,
        }
    }

    fn is_store_reliable(&self) -> bool {
        self.last_wrong_answer.is_none_or(|given_at| given_at.elapsed() >= VERSIONING_DELAY)
    }

    fn note_wrong_answer(&mut self, path: &Path) {
        if self.is_store_reliable() {
            tracing::warn!(
                object = %path,
                "new object not readable yet, retrying: S3 may need 15 minutes after a bucket's versioning is enabled"
            );
        }
        self.last_wrong_answer = Some(Instant::now());
    }
}

fn folder_and_number(path: &Path) -> Option<(&str, u64)> {
    let (folder, name) = path.as_ref().rsplit_once('/')?;
    let (number, extension) = name.split_once('.')?;
    if !NUMBERED_EXTENSIONS.contains(&extension) {
        return None;
    }
    Some((folder, number.parse().ok()?))
}

fn lock(history: &Mutex<ObjectHistory>) -> MutexGuard<'_, ObjectHistory> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Passes all requests to `store`, and checks its 404s.
pub(super) struct NewObjectStore {
    store: Arc<dyn ObjectStore>,
    /// The same bucket. [`ObjectStore`] can list only whole folders.
    lister: Arc<dyn PaginatedListStore>,
    history: Arc<Mutex<ObjectHistory>>,
}

impl NewObjectStore {
    pub(super) fn new(store: Arc<dyn ObjectStore>, lister: Arc<dyn PaginatedListStore>) -> Self {
        Self { store, lister, history: Arc::default() }
    }

    /// Sends a request that needs the object at `path`, and repeats it while the store gives wrong 404s.
    async fn repeat_while_listed<T, F>(&self, path: &Path, request: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let began = Instant::now();
        let mut backoff = Backoff::default();
        let mut was_listed = false;
        loop {
            let not_found = match request().await {
                Err(error) if is_not_found(&error) => error,
                response => return response,
            };

            let existence = lock(&self.history).existence(path);
            let is_expected = existence == Existence::KnownMissing && lock(&self.history).is_store_reliable();
            if is_expected {
                return Err(not_found);
            }
            let Some(object) = self.find(path).await? else {
                lock(&self.history).note_absent(path);
                return Err(not_found);
            };
            if !is_new(&object) || began.elapsed() >= VERSIONING_DELAY {
                return Err(not_found);
            }

            // Otherwise the 404 may have been right, with another broker creating the object just after it.
            if was_listed || existence == Existence::HasExisted {
                lock(&self.history).note_wrong_answer(path);
            }
            if was_listed {
                sleep(backoff.next_delay()).await;
            }
            was_listed = true;
            lock(&self.history).note_present(path);
        }
    }

    /// Looks for an object with a listing. One that the store refuses, as for a missing bucket, finds nothing.
    async fn find(&self, path: &Path) -> Result<Option<ObjectMeta>> {
        let mut page_token = None;
        loop {
            // An object's name sorts before all others that begin with it.
            let options = PaginatedListOptions { max_keys: Some(1), page_token, ..PaginatedListOptions::default() };
            let page = match self.lister.list_paginated(Some(path.as_ref()), options).await {
                Ok(page) => page,
                Err(error) if has_status(&error, "403") || has_status(&error, "404") => return Ok(None),
                Err(error) => return Err(error),
            };

            if let Some(first) = page.result.objects.into_iter().next() {
                return Ok((first.location == *path).then_some(first));
            }
            if page.page_token.is_none() {
                return Ok(None);
            }
            page_token = page.page_token;
        }
    }

    fn note_listed(&self, listing: BoxStream<'static, Result<ObjectMeta>>) -> BoxStream<'static, Result<ObjectMeta>> {
        let history = self.history.clone();
        listing.inspect_ok(move |object| lock(&history).note_present(&object.location)).boxed()
    }
}

/// object_store reports the 404 of a replacement as a failed condition.
fn is_not_found(error: &Error) -> bool {
    match error {
        Error::NotFound { .. } => true,
        Error::Precondition { .. } => has_status(error, "404"),
        _ => false,
    }
}

fn has_status(error: &Error, status: &str) -> bool {
    store_error_code(error).is_some_and(|code| code.split(' ').nth(1) == Some(status))
}

/// Whether the object may have been written after a change of the versioning that is still in progress.
fn is_new(object: &ObjectMeta) -> bool {
    let age_ms = SystemClock.now_ms().saturating_sub(object.last_modified.timestamp_millis());
    age_ms < (VERSIONING_DELAY + CLOCK_MARGIN).as_millis() as i64
}

/// Prints no details, because the store would print its credentials.
impl fmt::Debug for NewObjectStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Display for NewObjectStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.store, formatter)
    }
}

#[async_trait]
impl ObjectStore for NewObjectStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let response = if matches!(options.mode, PutMode::Update(_)) {
            self.repeat_while_listed(location, || self.store.put_opts(location, payload.clone(), options.clone())).await
        } else {
            self.store.put_opts(location, payload, options).await
        };
        if matches!(response, Ok(_) | Err(Error::AlreadyExists { .. })) {
            lock(&self.history).note_written(location);
        }
        response
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let object = self.repeat_while_listed(location, || self.store.get_opts(location, options.clone())).await?;
        lock(&self.history).note_present(location);
        Ok(object)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.note_listed(self.store.list(prefix))
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.note_listed(self.store.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.repeat_while_listed(from, || self.store.copy_opts(from, to, options.clone())).await?;
        lock(&self.history).note_written(to);
        Ok(())
    }
}
