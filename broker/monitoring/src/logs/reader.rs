//! Answers a query with one page of the entries of all brokers, in the order of their times.
//!
//! The reader keeps no state between pages. A page has all matching entries from its *start*, the position in the
//! query, up to its *end*, the position at which the next page starts. A page is made in two steps:
//!
//! 1. List the objects in the query's period. If there are too many, the page ends where the first omitted one begins.
//! 2. Read these objects, and collect the matching entries. Objects of different brokers overlap in time, so entries
//!    arrive out of order. When the page gets too large, it drops its newest entries, and its end moves back to the
//!    oldest dropped one.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use lockgate_bucket::{Bucket, store_error_reason};
use lockgate_extensions::{LogEntry, LogPage, LogPosition, LogQuery, LogStream, LogValue};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use tokio::sync::Semaphore;

use crate::logs::DROPPED_TARGET;
use crate::logs::buffer::EntryKind;
use crate::logs::limits::{
    LOG_OBJECT_BYTES, LOG_PAGE_BYTES, LOG_PAGE_HOURS, LOG_PAGE_OBJECTS, LOG_PAGE_TIMEOUT, LOG_QUERIES,
};
use crate::logs::object::{ObjectName, decode, hour_folder, stream_folder};

/// Objects that one query requests at once.
const PARALLEL_READS: usize = 8;
/// No broker writes a larger object (bytes).
const MAX_OBJECT_BYTES: u64 = 2 * LOG_OBJECT_BYTES as u64;

#[derive(Debug, thiserror::Error)]
pub enum LogReadError {
    #[error("the broker cannot read logs/ in the bucket: {}", store_error_reason(.0))]
    Store(#[from] object_store::Error),
    #[error("the broker could not read logs/ in the bucket within {} s; try again", LOG_PAGE_TIMEOUT.as_secs())]
    TimedOut,
}

/// Reads the logs that brokers have uploaded, including brokers that no longer exist.
pub struct LogReader {
    bucket: Bucket,
    uploads_own_log: bool,
    query_permits: Semaphore,
}

impl LogReader {
    pub fn new(bucket: Bucket, uploads_own_log: bool) -> Self {
        Self { bucket, uploads_own_log, query_permits: Semaphore::new(LOG_QUERIES) }
    }

    /// Reads one page. The time limit includes the wait for other queries to finish.
    pub fn page<'a>(&'a self, query: &'a LogQuery) -> BoxFuture<'a, Result<LogPage, LogReadError>> {
        async move {
            match tokio::time::timeout(LOG_PAGE_TIMEOUT, self.read_page(query)).await {
                Ok(page) => Ok(page?),
                Err(_) => Err(LogReadError::TimedOut),
            }
        }
        .boxed()
    }

    async fn read_page(&self, query: &LogQuery) -> object_store::Result<LogPage> {
        let _permit = self.query_permits.acquire().await;

        let PageObjects { names, page_end } = self.list(query).await?;
        let filter = EntryFilter { query, lowercase_text: query.text.as_deref().map(str::to_lowercase) };
        let mut page = PageEntries { entries: BTreeMap::new(), bytes: 0, end: page_end, first_damaged_object: None };

        let mut objects = stream::iter(names)
            .map(|name| async move { (name, self.read(&name.path(query.stream)).await) })
            .buffered(PARALLEL_READS);
        while let Some((name, content)) = objects.next().await {
            // The objects are sorted by their first entry, so all further ones begin after the page too.
            if page.ends_before(LogPosition::at(name.first_ms)) {
                break;
            }

            match content? {
                ObjectContent::Lines(lines) => page.add_matching_entries(name, &lines, &filter),
                ObjectContent::TooLarge => page.note_damage(name),
                ObjectContent::Deleted => continue,
            }

            // If the next objects have arrived already, this loop never waits, and would block other tasks.
            tokio::task::yield_now().await;
        }

        let entries = page.entries.into_values().map(|sized_entry| sized_entry.entry).collect();
        let damaged_url = page.first_damaged_object.map(|name| self.bucket.object_url(&name.path(query.stream)));
        Ok(LogPage { entries, next: page.end, damaged: damaged_url, is_enabled: self.uploads_own_log })
    }

    /// Chooses the objects to read for a page, by their names alone.
    async fn list(&self, query: &LogQuery) -> object_store::Result<PageObjects> {
        let from_ms = query.from.time_ms;
        let until_ms = query.until_ms.unwrap_or(i64::MAX);
        let hour_folders = self.list_hour_folders(query.stream, from_ms, until_ms).await?;

        let mut candidates = CandidateObjects::default();
        for (listed_hour_count, folder) in (1..).zip(&hour_folders) {
            let mut listing = self.bucket.store.list(Some(folder));
            while let Some(object) = listing.try_next().await? {
                let Some(name) = object.location.filename().and_then(ObjectName::parse) else {
                    // The file is not a log object.
                    continue;
                };

                let overlaps_period = name.last_ms >= from_ms && name.first_ms < until_ms;
                if overlaps_period {
                    candidates.insert(name, from_ms);
                }
            }

            if candidates.are_enough(listed_hour_count) {
                return Ok(candidates.take_all_but_newest());
            }
        }
        Ok(candidates.take_all())
    }

    /// Lists the folders of the hours that overlap the period, oldest first.
    async fn list_hour_folders(
        &self,
        stream: LogStream,
        from_ms: i64,
        until_ms: i64,
    ) -> object_store::Result<Vec<Path>> {
        let parent = self.bucket.path(stream_folder(stream));
        let mut folders = self.bucket.store.list_with_delimiter(Some(&parent)).await?.common_prefixes;

        let wanted_names = hour_folder(from_ms)..=hour_folder(until_ms);
        folders.retain(|folder| folder.filename().is_some_and(|name| wanted_names.contains(&name.to_owned())));
        folders.sort();
        Ok(folders)
    }

    async fn read(&self, name: &str) -> object_store::Result<ObjectContent> {
        match self.bucket.store.get(&self.bucket.path(name)).await {
            Ok(object) if object.meta.size > MAX_OBJECT_BYTES => Ok(ObjectContent::TooLarge),
            Ok(object) => Ok(ObjectContent::Lines(object.bytes().await?.into())),
            Err(object_store::Error::NotFound { .. }) => Ok(ObjectContent::Deleted),
            Err(error) => Err(error),
        }
    }
}

enum ObjectContent {
    Lines(Vec<u8>),
    /// The object is larger than any that a broker writes, and counts as damaged.
    TooLarge,
    /// Retention has deleted the object since the listing.
    Deleted,
}

struct PageObjects {
    /// Sorted by the time of their first entry.
    names: Vec<ObjectName>,
    /// The position at which the first omitted object begins. `None` if no object of the period was omitted.
    page_end: Option<LogPosition>,
}

/// The objects in the query's period that the listing has found so far.
#[derive(Default)]
struct CandidateObjects {
    /// Objects that begin at or before the page's start. They do not count towards the limit: omitting one would put
    /// the page's end at or before its start. Each broker has few of them.
    covering_start: BTreeSet<ObjectName>,
    /// The oldest objects that begin after the page's start: up to [`LOG_PAGE_OBJECTS`] to read, and one more that
    /// only marks the page's end.
    after_start: BTreeSet<ObjectName>,
}

impl CandidateObjects {
    fn insert(&mut self, name: ObjectName, page_start_ms: i64) {
        if name.first_ms <= page_start_ms {
            self.covering_start.insert(name);
            return;
        }

        self.after_start.insert(name);
        if self.after_start.len() > LOG_PAGE_OBJECTS + 1 {
            self.after_start.pop_last();
        }
    }

    /// Whether the listing can stop: a limit is reached, and there is an object to mark the page's end.
    fn are_enough(&self, listed_hour_count: usize) -> bool {
        if self.after_start.is_empty() {
            return false;
        }
        self.after_start.len() > LOG_PAGE_OBJECTS || listed_hour_count >= LOG_PAGE_HOURS
    }

    /// Leaves the newest object to the next page, and ends this page where that object begins.
    fn take_all_but_newest(mut self) -> PageObjects {
        let first_omitted_object = self.after_start.pop_last();
        let page_end = first_omitted_object.map(|name| LogPosition::at(name.first_ms));
        PageObjects { names: self.into_sorted_names(), page_end }
    }

    /// Takes all objects, after the whole period was listed.
    fn take_all(self) -> PageObjects {
        PageObjects { names: self.into_sorted_names(), page_end: None }
    }

    fn into_sorted_names(self) -> Vec<ObjectName> {
        self.covering_start.into_iter().chain(self.after_start).collect()
    }
}

/// The oldest matching entries that fit into a page.
struct PageEntries {
    entries: BTreeMap<LogPosition, SizedEntry>,
    bytes: usize,
    /// The position before which the page ends. `None` while all remaining entries fit.
    end: Option<LogPosition>,
    first_damaged_object: Option<ObjectName>,
}

struct SizedEntry {
    entry: LogEntry,
    bytes: usize,
}

impl PageEntries {
    /// Whether this position belongs to a later page.
    fn ends_before(&self, position: LogPosition) -> bool {
        self.end.is_some_and(|end| end <= position)
    }

    fn note_damage(&mut self, name: ObjectName) {
        if self.first_damaged_object.is_none() {
            self.first_damaged_object = Some(name);
        }
    }

    /// Adds the entries of one object that match the query. Damaged lines are skipped.
    fn add_matching_entries(&mut self, name: ObjectName, lines: &[u8], filter: &EntryFilter<'_>) {
        // A damaged line decodes to `None`.
        for (line, decoded_line) in (0..).zip(decode(lines)) {
            let Some((entry, bytes)) = decoded_line else {
                self.note_damage(name);
                continue;
            };

            let position = LogPosition { time_ms: entry.time_ms, process: name.process, object: name.number, line };
            if position >= filter.query.from && filter.matches(&entry) {
                self.insert(position, entry, bytes);
            }
        }
    }

    /// Adds an entry, and then drops the newest entries until the page is within its size limit.
    fn insert(&mut self, position: LogPosition, entry: LogEntry, bytes: usize) {
        if self.ends_before(position) {
            return;
        }
        self.entries.insert(position, SizedEntry { entry, bytes });
        self.bytes += bytes;

        // One entry always stays, however large it is, so that the next page starts later than this one.
        while self.bytes > LOG_PAGE_BYTES && self.entries.len() > 1 {
            self.leave_newest_to_next_page();
        }
    }

    fn leave_newest_to_next_page(&mut self) {
        let Some((position, newest)) = self.entries.pop_last() else { return };
        self.bytes -= newest.bytes;
        self.end = Some(position);
    }
}

struct EntryFilter<'a> {
    query: &'a LogQuery,
    /// The query's search text, converted once for all entries.
    lowercase_text: Option<String>,
}

impl EntryFilter<'_> {
    fn matches(&self, entry: &LogEntry) -> bool {
        let query = self.query;
        query.until_ms.is_none_or(|until_ms| entry.time_ms < until_ms)
            && query.broker.is_none_or(|broker| entry.broker == Some(broker))
            && query.host.as_ref().is_none_or(|host| *host == entry.host)
            // A notice of dropped entries is always shown, because those entries might have matched.
            && (entry.target == DROPPED_TARGET || self.matches_content(entry))
    }

    fn matches_content(&self, entry: &LogEntry) -> bool {
        let query = self.query;
        entry.level >= query.level
            && (!query.only_changes || EntryKind::of(entry) == EntryKind::Change)
            && query.principal.as_ref().is_none_or(|principal| has_principal(entry, principal))
            && self.lowercase_text.as_ref().is_none_or(|text| has_text(entry, text))
    }
}

/// Whether the entry names this principal, in any of three spellings: `User:alice` in most entries, `alice` in those
/// of failed authentications, and `"User:alice"` with quotes in those of quota changes.
fn has_principal(entry: &LogEntry, principal: &str) -> bool {
    let Some(LogValue::Text(logged_name)) = entry.fields.get("principal") else { return false };

    let bare_name = principal.strip_prefix("User:").unwrap_or(principal);
    let full_name = format!("User:{bare_name}");
    *logged_name == bare_name || *logged_name == full_name || *logged_name == format!("{full_name:?}")
}

fn has_text(entry: &LogEntry, lowercase_text: &str) -> bool {
    let contains = |text: &str| text.to_lowercase().contains(lowercase_text);
    contains(&entry.message)
        || contains(&entry.target)
        || entry.fields.iter().any(|(name, value)| contains(&format!("{name}={value}")))
}
