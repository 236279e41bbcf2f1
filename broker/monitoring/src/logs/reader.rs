//! Answers a query with one page of the entries of all brokers, in the order of their times.
//!
//! The reader keeps nothing between pages. A page has all matching entries from the query's position up to the page's
//! *end*, the position at which the next query starts. Objects of different brokers overlap in time, so entries arrive
//! out of order: when a page is too large, it drops its newest entries, and its end moves back to the first dropped one.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use lockgate_bucket::{Bucket, store_error_reason};
use lockgate_common::extensions::{LogEntry, LogPage, LogPosition, LogQuery, LogValue};
use object_store::ObjectStoreExt;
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

/// Reads what brokers have uploaded, whether they still exist or not.
pub struct LogReader {
    bucket: Bucket,
    is_enabled: bool,
    queries: Semaphore,
}

impl LogReader {
    /// `is_enabled` says whether this broker uploads its own log.
    pub fn new(bucket: Bucket, is_enabled: bool) -> Self {
        Self { bucket, is_enabled, queries: Semaphore::new(LOG_QUERIES) }
    }

    pub fn page<'a>(&'a self, query: &'a LogQuery) -> BoxFuture<'a, Result<LogPage, LogReadError>> {
        let page = async move {
            let _permit = self.queries.acquire().await;
            self.read_page(query).await
        };
        async move {
            match tokio::time::timeout(LOG_PAGE_TIMEOUT, page).await {
                Ok(page) => Ok(page?),
                Err(_) => Err(LogReadError::TimedOut),
            }
        }
        .boxed()
    }

    async fn read_page(&self, query: &LogQuery) -> object_store::Result<LogPage> {
        let (names, end) = self.list(query).await?;
        let filter = EntryFilter { query, lowercase_text: query.text.as_deref().map(str::to_lowercase) };
        let mut page = PageEntries { entries: BTreeMap::new(), bytes: 0, end };
        let mut damaged = None;

        let mut objects = stream::iter(names)
            .map(|name| async move { (name, self.read(&name.path(query.stream)).await) })
            .buffered(PARALLEL_READS);
        while let Some((name, content)) = objects.next().await {
            if page.end.is_some_and(|end| end <= LogPosition::at(name.first_ms)) {
                break;
            }
            let Some(content) = content? else { continue };

            for (line, decoded) in (0..).zip(decode(&content)) {
                let Some((entry, bytes)) = decoded else {
                    damaged.get_or_insert_with(|| self.bucket.object_url(&name.path(query.stream)));
                    continue;
                };
                let position = LogPosition { time_ms: entry.time_ms, process: name.process, object: name.number, line };
                if position >= query.from && filter.matches(&entry) {
                    page.insert(position, entry, bytes);
                }
            }

            // Other requests share this thread, and the next objects may have arrived already.
            tokio::task::yield_now().await;
        }

        let entries = page.entries.into_values().map(|(entry, _)| entry).collect();
        Ok(LogPage { entries, next: page.end, damaged, is_enabled: self.is_enabled })
    }

    /// Lists the objects to read for a page, sorted by the time of their first entry. If further objects remain, also
    /// returns the position at which the first of those begins.
    async fn list(&self, query: &LogQuery) -> object_store::Result<(Vec<ObjectName>, Option<LogPosition>)> {
        let from_ms = query.from.time_ms;
        let until_ms = query.until_ms.unwrap_or(i64::MAX);

        let folder = self.bucket.path(stream_folder(query.stream));
        let mut hours = self.bucket.store.list_with_delimiter(Some(&folder)).await?.common_prefixes;
        let wanted = hour_folder(from_ms)..=hour_folder(until_ms);
        hours.retain(|hour| hour.filename().is_some_and(|name| wanted.contains(&name.to_owned())));
        hours.sort();

        // Objects that begin at or before the query's position are all read, whatever the limit, so that each page makes
        // progress. Each broker has few of them.
        let mut spanning = BTreeSet::new();
        let mut later = BTreeSet::new();
        let mut end = None;
        for (listed_hours, hour) in (1..).zip(&hours) {
            let mut listing = self.bucket.store.list(Some(hour));
            while let Some(object) = listing.try_next().await? {
                let Some(name) = object.location.filename().and_then(ObjectName::parse) else { continue };
                if name.last_ms < from_ms || name.first_ms >= until_ms {
                    continue;
                }

                if name.first_ms <= from_ms {
                    spanning.insert(name);
                } else {
                    later.insert(name);
                }
                // One more than the limit is kept, because the first unread object marks the page's end.
                if later.len() > LOG_PAGE_OBJECTS + 1 {
                    later.pop_last();
                }
            }

            let has_enough_objects = later.len() > LOG_PAGE_OBJECTS;
            let has_enough_hours = listed_hours >= LOG_PAGE_HOURS && !later.is_empty();
            if has_enough_objects || has_enough_hours {
                end = later.pop_last().map(|unread| LogPosition::at(unread.first_ms));
                break;
            }
        }

        Ok((spanning.into_iter().chain(later).collect(), end))
    }

    /// Reads an object. `None` if retention has deleted it since the listing. An object that is too large is returned as
    /// empty, so that the caller reports it as damaged.
    async fn read(&self, name: &str) -> object_store::Result<Option<Vec<u8>>> {
        match self.bucket.store.get(&self.bucket.path(name)).await {
            Ok(object) if object.meta.size > MAX_OBJECT_BYTES => Ok(Some(Vec::new())),
            Ok(object) => Ok(Some(object.bytes().await?.into())),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The oldest entries that fit into a page, with their sizes.
struct PageEntries {
    entries: BTreeMap<LogPosition, (LogEntry, usize)>,
    bytes: usize,
    /// The position before which the page ends. `None` while all remaining entries fit.
    end: Option<LogPosition>,
}

impl PageEntries {
    fn insert(&mut self, position: LogPosition, entry: LogEntry, bytes: usize) {
        if self.end.is_some_and(|end| position >= end) {
            return;
        }
        self.entries.insert(position, (entry, bytes));
        self.bytes += bytes;

        while self.bytes > LOG_PAGE_BYTES && self.entries.len() > 1 {
            let Some((newest, (_, dropped_bytes))) = self.entries.pop_last() else { break };
            self.bytes -= dropped_bytes;
            self.end = Some(newest);
        }
    }
}

struct EntryFilter<'a> {
    query: &'a LogQuery,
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

/// A failed authentication has the name that the client gave, without `User:`. Changes of quotas have it in quotes.
fn has_principal(entry: &LogEntry, principal: &str) -> bool {
    let Some(LogValue::Text(logged)) = entry.fields.get("principal") else { return false };
    let user = principal.strip_prefix("User:").unwrap_or(principal);
    let principal = format!("User:{user}");
    *logged == user || *logged == principal || *logged == format!("{principal:?}")
}

fn has_text(entry: &LogEntry, lowercase_text: &str) -> bool {
    let contains = |text: &str| text.to_lowercase().contains(lowercase_text);
    contains(&entry.message)
        || contains(&entry.target)
        || entry.fields.iter().any(|(name, value)| contains(&format!("{name}={value}")))
}
