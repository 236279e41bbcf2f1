//! A catalog log in memory, for tests.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;

use super::{CatalogError, CatalogLog};

/// The records of the log, each with its offset.
#[derive(Default)]
pub struct MemoryCatalogLog(Mutex<Vec<(i64, Bytes)>>);

impl CatalogLog for MemoryCatalogLog {
    fn append(&self, records: Vec<Bytes>) -> BoxFuture<'_, Result<i64, CatalogError>> {
        let mut log = self.0.lock();
        let first_offset = log.last().map_or(0, |(last_offset, _)| last_offset + 1);
        log.extend((first_offset..).zip(records));
        ready(Ok(first_offset)).boxed()
    }

    fn read(&self) -> BoxFuture<'_, Result<Vec<(i64, Bytes)>, CatalogError>> {
        ready(Ok(self.0.lock().clone())).boxed()
    }

    fn forget_before(&self, offset: i64) -> BoxFuture<'_, Result<(), CatalogError>> {
        self.0.lock().retain(|(record_offset, _)| *record_offset >= offset);
        ready(Ok(())).boxed()
    }
}
