//! A log in memory, whose appends can fail or be delayed.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use lockgate_catalog::Catalog;
use lockgate_log::records::{NewRecord, Record};
use lockgate_log::{DecodedBatch, EndMarker, LogError, VerificationGuard};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::runtime::{AppendFuture, StateLog};

pub(super) const PARTITIONS: i32 = 4;

#[derive(Default)]
pub(super) struct MemoryLog {
    pub(super) records: Mutex<Vec<Vec<NewRecord>>>,
    pub(super) outcome: Mutex<AppendOutcome>,
    /// While set, appends are not durable.
    pub(super) delayed: watch::Sender<bool>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum AppendOutcome {
    #[default]
    Durable,
    /// The append fails, but its records are in the log.
    FailedAfterWrite,
    NotLeader,
}

impl MemoryLog {
    pub(super) fn new() -> Arc<Self> {
        let log = Self::default();
        log.records.lock().resize_with(PARTITIONS as usize, Vec::new);
        Arc::new(log)
    }
}

impl StateLog for MemoryLog {
    fn topic(&self) -> &'static str {
        "memory"
    }

    fn open(&self) -> BoxFuture<'_, Result<i32, LogError>> {
        Box::pin(async { Ok(PARTITIONS) })
    }

    fn append(&self, partition: i32, records: &[NewRecord]) -> Result<AppendFuture, LogError> {
        let outcome = *self.outcome.lock();
        if outcome == AppendOutcome::NotLeader {
            return Err(LogError::NotLeader);
        }
        self.records.lock()[partition as usize].extend_from_slice(records);
        let mut delayed = self.delayed.subscribe();
        Ok(Box::pin(async move {
            delayed.wait_for(|delayed| !delayed).await.map_err(|_| LogError::NotLeader)?;
            if outcome == AppendOutcome::Durable { Ok(()) } else { Err(LogError::NotLeader) }
        }))
    }

    fn begin_verification(&self, _: i32, _: i64, _: i16) -> Result<Option<VerificationGuard>, LogError> {
        Ok(None)
    }

    /// Transactions are tested over real partitions.
    fn append_transactional(
        &self,
        _: i32,
        _: &[NewRecord],
        _: (i64, i16),
        _: Option<VerificationGuard>,
    ) -> Result<AppendFuture, LogError> {
        Err(LogError::NotLeader)
    }

    fn append_marker(&self, _: i32, _: EndMarker) -> Result<AppendFuture, LogError> {
        Err(LogError::NotLeader)
    }

    fn leader_epoch(&self, _: i32) -> Result<i32, LogError> {
        Ok(0)
    }

    fn read<'a>(
        &'a self,
        partition: i32,
        visit: &'a mut (dyn FnMut(DecodedBatch) + Send),
    ) -> BoxFuture<'a, Result<(), LogError>> {
        Box::pin(async move {
            let records = self.records.lock()[partition as usize].clone();
            for (offset, record) in records.into_iter().enumerate() {
                let NewRecord { key, value, timestamp } = record;
                visit(DecodedBatch::Records(vec![Record { offset: offset as i64, timestamp, key, value }]));
            }
            Ok(())
        })
    }
}

/// A catalog without topics.
pub(in crate::group) async fn catalog() -> Arc<Catalog> {
    Catalog::load(Box::<lockgate_catalog::memory_log::MemoryCatalogLog>::default()).await.expect("a catalog")
}
