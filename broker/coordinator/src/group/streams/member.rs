//! The settings and tasks of the members of streams groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::streams_group_heartbeat_request::TaskIds;
use kafka_protocol::protocol::StrBytes;

use crate::group::causes::MemberClient;
use crate::group::limits::TOPOLOGY_ITEM_BYTES;
use crate::group::member::duration_from_ms;
use crate::group::modern::{Metadata, Partitions};

/// What a member does with its copy of a task. As in Kafka, there are no warm-up tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::group) enum Role {
    #[default]
    Active,
    /// Keeps a copy of the state.
    Standby,
}

/// Together with a partition index, this names one copy of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::group) struct TaskKey {
    pub(super) role: Role,
    pub(super) subtopology: Arc<str>,
}

/// A set of task copies. It has the shape of a set of partitions, with a [`TaskKey`] in the place of each topic.
pub(super) type Tasks = Partitions<TaskKey>;

impl Tasks {
    pub(super) fn from_ids(active: &[TaskIds], standby: &[TaskIds]) -> Self {
        let mut tasks = Self::default();
        for (role, subtopologies) in [(Role::Active, active), (Role::Standby, standby)] {
            for ids in subtopologies {
                let key = TaskKey { role, subtopology: ids.subtopology_id.as_str().into() };
                tasks.extend(ids.partitions.iter().map(|partition| (key.clone(), *partition)));
            }
        }
        tasks
    }

    /// Lists the tasks with this role as Kafka's messages do: the id of each subtopology with its partitions.
    pub(super) fn by_subtopology(&self, role: Role) -> impl Iterator<Item = (StrBytes, Vec<i32>)> {
        self.topics()
            .filter(move |(key, _)| key.role == role)
            .map(|(key, partitions)| (to_str_bytes(&key.subtopology), partitions.iter().copied().collect()))
    }
}

pub(super) fn to_str_bytes(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct MemberMetadata {
    pub(super) instance: Option<Arc<str>>,
    pub(super) rack: Option<Arc<str>>,
    pub(super) client_id: Arc<str>,
    pub(super) client_host: Arc<str>,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) topology_epoch: i32,
    /// All threads of an instance of the application have the same process id.
    pub(super) process: Arc<str>,
    /// Host and port for interactive queries.
    pub(super) endpoint: Option<(Arc<str>, u16)>,
    pub(super) tags: BTreeMap<Arc<str>, Arc<str>>,
}

impl MemberMetadata {
    pub(super) fn is_assigned_like(&self, other: &Self) -> bool {
        self.process == other.process
            && self.rack == other.rack
            && self.tags == other.tags
            && self.topology_epoch == other.topology_epoch
    }

    /// All strings of the metadata, for checking and counting their lengths.
    pub(super) fn texts(&self) -> impl Iterator<Item = &Arc<str>> {
        let required = [&self.client_id, &self.client_host, &self.process];
        let host = self.endpoint.as_ref().map(|(host, _)| host);
        let optional = [self.instance.as_ref(), self.rack.as_ref(), host].into_iter().flatten();
        let tags = self.tags.iter().flat_map(|(key, value)| [key, value]);
        required.into_iter().chain(optional).chain(tags)
    }
}

impl Metadata for MemberMetadata {
    fn instance(&self) -> Option<&Arc<str>> {
        self.instance.as_ref()
    }

    fn client(&self) -> MemberClient<'_> {
        MemberClient { id: &self.client_id, host: &self.client_host }
    }

    fn rebalance_timeout(&self) -> Duration {
        duration_from_ms(self.rebalance_timeout_ms)
    }

    fn classic_session_timeout(&self) -> Option<Duration> {
        None
    }

    /// Approximate memory: all strings, and a fixed overhead for each tag.
    fn bytes(&self) -> usize {
        self.texts().map(|text| text.len()).sum::<usize>() + TOPOLOGY_ITEM_BYTES * self.tags.len()
    }
}
