//! Share groups at the leader of a partition: which member holds which record.
//!
//! A partition's [delivery state](crate::state) is stored by the group's coordinator. The leader's copy in memory is
//! the *live* state.
//!
//! 1. A ShareFetch opens a [session](sessions), which subscribes to the [live state](live) of each of its partitions. The
//!    first subscriber [loads](attach) it from the group's coordinator.
//! 2. The fetch reads the partitions that may have records (the [ready] queue), and [acquires](fetch) some. Without any it waits,
//!    until a [watched log](watched_log) grows or records are released.
//! 3. An [acknowledgement](mod@acknowledge) changes the live state at once. The [group's task](group_task) stores the changed
//!    states with the coordinator, and then the acknowledgement is confirmed, if this broker still leads the partition.
//!
//! Locks are taken in this order, and none is held across I/O: the table of sessions, a session, the table of groups, a group's
//! partitions, the table of logs, a log's partitions, a live partition, and last a ready queue or a group's work queue.

mod acknowledge;
mod attach;
mod broker;
mod coordinator;
mod dead_letters;
mod fetch;
mod group;
mod group_task;
mod live;
mod metrics;
mod ready;
mod sessions;
mod watched_log;

use std::collections::HashMap;
use std::sync::Arc;

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::Access;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_log::LogError;
use lockgate_log::store::{BatchSlice, PartitionId};
use parking_lot::Mutex;

use crate::state::{AcquiredRange, SharePartition};

pub use self::acknowledge::{Acknowledgements, Applied, acknowledge};
pub use self::broker::{Broker, BrokerParts, TopicRefusal};
pub use self::coordinator::{LoadedShareState, SharePeerRequest, SharePeerResponse, ShareStateLoad, ShareStateWrite};
pub use self::fetch::{FetchLimits, ShareFetch};
pub use self::sessions::{FINAL_EPOCH, HoldingsByPrincipal, INITIAL_EPOCH, SessionChange, SessionKey, ShareSession};

/// The share sessions of this broker, and the states of the partitions that they read. Without sessions it has no task.
#[derive(Default)]
pub struct ShareLeader {
    sessions: Mutex<sessions::SessionTable>,
    groups: Mutex<HashMap<Arc<str>, Arc<group::LiveGroup>>>,
    logs: Mutex<HashMap<PartitionId, Arc<watched_log::WatchedLog>>>,
}

impl ShareLeader {
    /// Passes group, topic, partition index and state of each live partition to `visit`, which must not block.
    pub fn visit(&self, mut visit: impl FnMut(&str, &str, i32, &SharePartition)) {
        let groups: Vec<_> = self.groups.lock().values().cloned().collect();
        for live in groups.iter().flat_map(|group| group.partitions()) {
            live.inspect(|state| visit(&live.group.name, live.log.topic.name.as_str(), live.id().index, state));
        }
    }
}

/// What the response says about one partition.
#[derive(Default)]
pub struct Outcome {
    /// Why the partition could not be fetched.
    pub error: Option<ShareError>,
    pub acknowledge_error: Option<ShareError>,
    pub records: BatchSlice,
    /// The offsets in `records` that the member now holds. The batches may have other records too.
    pub acquired: Vec<AcquiredRange>,
}

/// The partitions that the response names.
#[derive(Default)]
pub struct Outcomes(pub IndexMap<PartitionId, Outcome>);

impl Outcomes {
    /// Returns a partition's outcome, and adds the partition to the response if it is not there yet.
    pub fn of(&mut self, id: PartitionId) -> &mut Outcome {
        self.0.entry(id).or_default()
    }
}

/// The error of a request or of one of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareError {
    pub code: ResponseError,
    pub message: Option<StrBytes>,
}

impl ShareError {
    pub fn new(code: ResponseError, message: impl ToString) -> Self {
        Self { code, message: Some(StrBytes::from_string(message.to_string())) }
    }
}

impl From<ResponseError> for ShareError {
    fn from(code: ResponseError) -> Self {
        Self { code, message: None }
    }
}

impl From<LogError> for ShareError {
    fn from(error: LogError) -> Self {
        error.code().into()
    }
}

/// The topic of a partition that exists and that the client may read.
fn readable_topic(access: &Access, id: PartitionId) -> Result<&Arc<Topic>, ShareError> {
    let topic = access.image().topic_by_id(id.topic).ok_or(ResponseError::UnknownTopicId)?;
    if !access.allows(Operation::Read, ResourceType::Topic, topic.name.as_str()) {
        return Err(ResponseError::TopicAuthorizationFailed.into());
    }
    if !(0..topic.partitions).contains(&id.index) {
        return Err(ResponseError::UnknownTopicOrPartition.into());
    }
    Ok(topic)
}
