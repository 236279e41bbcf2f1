//! A mirrored partition that this broker leads, and why an attempt to fetch it has failed.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::mirrors::TopicMirror;
use lockgate_catalog::{CatalogError, Topic};
use lockgate_log::LogError;
use lockgate_log::records::RecordError;
use lockgate_log::store::Offset;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::Instant;
use uuid::Uuid;

use super::batches::BatchError;
use super::last_record::LastRecord;
use super::session::FetchKey;
use super::status::PartitionStatus;
use crate::source::{Backoff, SourceError};

/// A mirrored partition on this broker.
/// One task owns it at a time: the mirror's router while it waits, and then the fetcher for its leader at the source.
pub(super) struct Replica {
    pub(super) topic: Arc<Topic>,
    pub(super) key: FetchKey,
    pub(super) source_id: Option<Uuid>,
    pub(super) status: Arc<Mutex<PartitionStatus>>,
    /// Caches the search for the last record: the local end offset at the time, and the record if there was one.
    pub(super) last_record: Option<(Offset, Option<LastRecord>)>,
    /// The source's leader epoch of the last mirrored batch, and the end of that batch.
    pub(super) last_epoch: Option<(i32, Offset)>,
    /// Why the topic has to be stopped.
    pub(super) divergence: Option<String>,
    pub(super) backoff: Backoff,
    pub(super) failing_since: Option<Instant>,
    /// Since when the source's log has been shorter than the local one.
    shorter_since: Option<Instant>,
}

#[derive(Debug, Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("cannot use the local partition: {0}")]
    Log(#[from] LogError),
    #[error("cannot store the state of the topic: {0}")]
    Catalog(CatalogError),
    #[error("cannot copy the source's records from offset {0}: {1}")]
    Batch(Offset, BatchError),
    #[error("cannot copy the source's records from offset {0}: {1}")]
    Records(Offset, RecordError),
    /// The log has found a batch invalid.
    #[error("{0}")]
    Refused(String),
    #[error("the source ends at offset {source_end}, below the mirrored end {end}")]
    Shorter { source_end: Offset, end: Offset },
    #[error("the source has deleted the records below offset {0}")]
    Deleted(Offset),
    #[error("the mirror already fetches from {0} brokers of the source, which is the limit")]
    TooManyBrokers(usize),
    #[error("another topic of this mirror copies the same partition; fail one of them over")]
    Duplicate,
    /// The logs have diverged. This is permanent, because copying more would mix two histories.
    #[error("{0}")]
    Diverged(String),
}

impl Replica {
    pub(super) fn new(
        topic: Arc<Topic>,
        origin: &TopicMirror,
        index: i32,
        status: Arc<Mutex<PartitionStatus>>,
    ) -> Self {
        Self {
            topic,
            key: FetchKey { topic: StrBytes::from_string(origin.source_name.clone()), index },
            source_id: origin.source_id,
            status,
            last_record: None,
            last_epoch: None,
            divergence: None,
            backoff: Backoff::default(),
            failing_since: None,
            shorter_since: None,
        }
    }

    pub(super) fn is_released(&self) -> bool {
        self.status.lock().released
    }

    /// The partition as [`Source`](crate::source::Source) takes it.
    pub(super) fn source_partition(&self) -> (String, i32) {
        (self.key.topic.to_string(), self.key.index)
    }

    pub(super) fn refused(&self, error: ResponseError) -> Failure {
        let what = format!("Fetch of partition {} of topic '{}'", self.key.index, self.key.topic);
        SourceError::Refused { what, error }.into()
    }

    pub(super) fn check_topic_id(&self, found: Option<Uuid>) -> Result<(), Failure> {
        match (self.source_id, found) {
            (Some(known), Some(found)) if known != found => Err(diverged(format!(
                "topic '{}' was recreated at the source: its id is {found}, not {known}",
                self.key.topic
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if the source ends below the local log. If that lasts for `delay`, the source counts as truncated.
    pub(super) fn check_source_end(&mut self, source_end: Offset, end: Offset, delay: Duration) -> Result<(), Failure> {
        if source_end >= end {
            self.shorter_since = None;
            return Ok(());
        }

        let shorter_since = *self.shorter_since.get_or_insert_with(Instant::now);
        if shorter_since.elapsed() >= delay {
            return Err(self.truncated(&format!("it ends at offset {source_end}, below the mirrored end {end}")));
        }
        Err(Failure::Shorter { source_end, end })
    }

    pub(super) fn truncated(&self, evidence: &str) -> Failure {
        let FetchKey { topic, index } = &self.key;
        diverged(format!("partition {index} of topic '{topic}' was truncated or recreated at the source: {evidence}"))
    }
}

fn diverged(event: String) -> Failure {
    Failure::Diverged(format!("{event}; fail the topic over to keep its records, or delete it to copy it again"))
}
