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

/// A mirrored partition on this broker. One task owns it at a time: the router, and then the fetcher for its leader at the
/// source.
pub(super) struct Replica {
    /// The local topic.
    pub(super) topic: Arc<Topic>,
    /// The topic name and the partition index at the source.
    pub(super) key: FetchKey,
    /// The topic's id at the source, if the source has topic ids.
    pub(super) source_id: Option<Uuid>,
    pub(super) status: Arc<Mutex<PartitionStatus>>,
    /// `None` until the local log has been searched for its last record.
    pub(super) last_record: Option<CachedLastRecord>,
    /// `None` if the leader epoch of the last mirrored batch is not known.
    pub(super) last_epoch: Option<MirroredEpoch>,
    /// If this is set, the router stops the topic.
    pub(super) divergence_reason: Option<String>,
    pub(super) backoff: Backoff,
    /// When the current series of failures began.
    pub(super) failing_since: Option<Instant>,
    /// Since when the source's log has been shorter than the local one.
    shorter_since: Option<Instant>,
}

/// The result of a search for the last local record. It is valid as long as the log ends at `log_end`.
#[derive(Clone, Copy)]
pub(super) struct CachedLastRecord {
    pub(super) log_end: Offset,
    /// `None` if the log has no records.
    pub(super) record: Option<LastRecord>,
}

/// The source's leader epoch of the last mirrored batch.
#[derive(Clone, Copy)]
pub(super) struct MirroredEpoch {
    pub(super) epoch: i32,
    /// The offset after that batch. The epoch cannot end earlier, unless the source's log is truncated.
    pub(super) fetched_until: Offset,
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
    /// The source's log was truncated or recreated. This is permanent, because copying more would mix two histories.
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
            divergence_reason: None,
            backoff: Backoff::default(),
            failing_since: None,
            shorter_since: None,
        }
    }

    /// Whether this broker is no longer to fetch the partition with this replica.
    pub(super) fn is_released(&self) -> bool {
        self.status.lock().should_stop_fetching
    }

    /// The partition as [`Source`](crate::source::Source) takes it.
    pub(super) fn source_partition(&self) -> (String, i32) {
        (self.key.topic.to_string(), self.key.index)
    }

    /// The failure for an error code that the source has returned for this partition.
    pub(super) fn refused(&self, error: ResponseError) -> Failure {
        let what = format!("Fetch of partition {} of topic '{}'", self.key.index, self.key.topic);
        SourceError::Refused { what, error }.into()
    }

    /// Fails if the topic id that was `found` at the source is not the one that has been mirrored so far.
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

    /// The permanent failure for a source that has lost records which were mirrored already.
    pub(super) fn truncated(&self, evidence: &str) -> Failure {
        let FetchKey { topic, index } = &self.key;
        diverged(format!("partition {index} of topic '{topic}' was truncated or recreated at the source: {evidence}"))
    }
}

fn diverged(event: String) -> Failure {
    Failure::Diverged(format!("{event}; fail the topic over to keep its records, or delete it to copy it again"))
}
