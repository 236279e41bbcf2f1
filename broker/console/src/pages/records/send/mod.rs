//! Producing a record, sending a stored one again, and deleting its key.
//!
//! Each page shows its form for a GET, and that form is the change's preview. For a POST it sends the record and
//! redirects, or shows the form again with the problem. The forms are only posted, so that no record is in a URL.

mod delete_key;
mod produce;
mod resend;

use std::time::Duration;

pub(in crate::pages) use delete_key::delete_key;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_log::owned_record::OwnedRecord;
use lockgate_services::peers::PeerFailure;
pub(in crate::pages) use produce::produce;
pub(in crate::pages) use resend::resend;
use serde::de::IgnoredAny;
use tokio::time::Instant;
use uuid::Uuid;

use super::{leader, record_link};
use crate::PageError;
use crate::changes::outdated;
use crate::context::PageContext;
use crate::limits::{LEADER_TIMEOUT, SENT_RECORD_BYTES};
use crate::queries::Query;
use crate::queries::records::{Produce, ProduceResult};
use crate::render::link;

/// The pause before a partition's leader is looked for again.
const LEADER_PAUSE: Duration = Duration::from_millis(250);

struct Delivery {
    topic: String,
    topic_id: Uuid,
    record: OwnedRecord,
    /// The audit log gets `operation` and `summary` unless the record is refused, but never the record's content.
    operation: &'static str,
    summary: String,
    /// The end of the wait for leaders. All partitions share it.
    deadline: Instant,
}

impl Delivery {
    fn new(topic: &Topic, record: OwnedRecord, operation: &'static str, summary: String) -> Result<Self, PageError> {
        if record.as_bytes().len() > SENT_RECORD_BYTES {
            let limit = SENT_RECORD_BYTES >> 20;
            return Err(PageError::invalid(format!(
                "The record has more than {limit} MiB. Send it with lockgate produce."
            )));
        }

        let deadline = Instant::now() + LEADER_TIMEOUT;
        Ok(Self { topic: topic.name.to_string(), topic_id: topic.id, record, operation, summary, deadline })
    }

    /// Sends the record to a partition, and returns the link to it. During a failover it waits for the new leader. It
    /// tries again only while it is certain that the record was not appended.
    async fn send_to(&self, context: &PageContext, partition: i32) -> Result<String, PageError> {
        let name = self.topic.as_str();
        let audit = |outcome: &str| {
            let entry = format!("{} to partition {partition} of {name}, {outcome}.", self.summary);
            context.services.audit().log_change(context.access.session(), self.operation, &entry);
        };

        loop {
            match self.attempt(context, partition).await? {
                ProduceResult::Stored { offset } => {
                    audit(&format!("at offset {offset}"));
                    if context.may_on_topic(Operation::Read, name) {
                        return Ok(record_link("record", name, partition, offset));
                    }
                    return Ok(link("produce", [("topic", name)]));
                }
                ProduceResult::Refused(reason) => {
                    return Err(PageError::invalid(format!("The record was refused: {reason}.")));
                }
                ProduceResult::Unknown(reason) => {
                    audit("outcome unknown");
                    let reason = reason.trim_end_matches('.');
                    return Err(PageError::unavailable(format!(
                        "Outcome unknown: {reason}. Check partition {partition} before sending the record again."
                    )));
                }
                ProduceResult::NotLeader if Instant::now() < self.deadline => tokio::time::sleep(LEADER_PAUSE).await,
                ProduceResult::NotLeader => {
                    return Err(PageError::unavailable(format!(
                        "The record was not sent, because partition {partition} has no leader that answers. Try again."
                    )));
                }
            }
        }
    }

    async fn attempt(&self, context: &PageContext, partition: i32) -> Result<ProduceResult, PageError> {
        // The page's own image of the catalog gets old during the wait.
        let Some(topic) = context.services.cluster.catalog.image().topic_by_id(self.topic_id).cloned() else {
            return Err(outdated(&format!("the topic {} was deleted", self.topic)));
        };
        let Ok(leader) = leader(context, &topic, partition) else { return Ok(ProduceResult::NotLeader) };
        if !self.is_reachable(context, leader).await {
            return Ok(ProduceResult::NotLeader);
        }

        let query = Query::Produce(Produce { topic: self.topic.clone(), partition, record: self.record.clone() });
        Ok(context.ask(leader, &query).await.unwrap_or_else(|error| ProduceResult::Unknown(error.message)))
    }

    /// A broker that has failed is still called the leader for some seconds, and a record without an answer has an
    /// unknown outcome. So a query that changes nothing goes first.
    async fn is_reachable(&self, context: &PageContext, broker: i32) -> bool {
        let cluster = &context.services.cluster;
        if broker == cluster.membership.id() {
            return true;
        }
        let Some(address) = cluster.membership.address(broker) else { return false };

        let query = Query::TopicSize { topic: self.topic.clone() };
        let answer: Result<IgnoredAny, _> = cluster.ask_peer(address, context.access.session(), &query).await;
        !matches!(answer, Err(PeerFailure::NoResponse(_)))
    }
}
