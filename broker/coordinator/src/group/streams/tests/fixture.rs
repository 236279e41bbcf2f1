//! A streams group with a manual clock, its own topics and clients that follow the protocol.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::streams_group_heartbeat_request::{Endpoint, Subtopology, TaskIds, TopicInfo, Topology};
use kafka_protocol::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, streams_group_heartbeat_response,
};
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use tokio::time::Instant;
use uuid::Uuid;

use crate::group::changes::EncodedRecord;
use crate::group::memory::MemoryRoom;
use crate::group::modern::GroupError;
use crate::group::state::CurrentTime;
use crate::group::streams::member::{Role, Tasks, to_str_bytes};
use crate::group::streams::records::StreamsRecord;
use crate::group::streams::{StreamsGroup, StreamsHeartbeat};
use crate::group::tests::builders::new_topic;

pub(super) fn internal_topic(name: &str, partitions: i32) -> TopicInfo {
    TopicInfo::default().with_name(to_str_bytes(name).into()).with_partitions(partitions)
}

/// Names that begin with `r` are repartition topics, and those with `c` changelogs.
pub(super) fn subtopology(id: &str, reads: &[&str], writes: &[&str]) -> Subtopology {
    let with = |names: &[&str], letter| {
        Vec::from_iter(names.iter().filter(|it| it.starts_with(letter)).map(|it| internal_topic(it, 0)))
    };
    Subtopology::default()
        .with_subtopology_id(to_str_bytes(id))
        .with_source_topics(
            reads.iter().filter(|name| !name.starts_with('r')).map(|name| to_str_bytes(name).into()).collect(),
        )
        .with_repartition_source_topics(with(reads, 'r'))
        .with_repartition_sink_topics(with(writes, 'r').into_iter().map(|topic| topic.name).collect())
        .with_state_changelog_topics(with(writes, 'c'))
}

pub(super) fn topology(subtopologies: Vec<Subtopology>) -> Topology {
    Topology::default().with_subtopologies(subtopologies)
}

pub(super) fn set_topic(image: &mut CatalogImage, name: &str, partitions: i32) {
    let id = image.topic(name).map_or_else(Uuid::new_v4, |topic| topic.id);
    let shards = std::iter::repeat_n(1, partitions as usize).collect();
    let topic = Topic { shards, ..new_topic(id, name, partitions) };
    image.apply(&CatalogRecord::Topic(topic));
    image.version += 1;
}

fn task_ids(subtopology_id: StrBytes, partitions: Vec<i32>) -> TaskIds {
    TaskIds::default().with_subtopology_id(subtopology_id).with_partitions(partitions)
}

/// The assigned tasks as a member reports them.
fn reported(assigned: &[streams_group_heartbeat_response::TaskIds]) -> Vec<TaskIds> {
    assigned.iter().map(|ids| task_ids(ids.subtopology_id.clone(), ids.partitions.clone())).collect()
}

pub(super) struct Client {
    pub(super) id: String,
    pub(super) process: u16,
    pub(super) epoch: i32,
    pub(super) tasks: Tasks,
    pub(super) topology: Topology,
}

impl Client {
    pub(super) fn new(id: &str, process: u16) -> Self {
        let topology = topology(vec![subtopology("0", &["in"], &["r"]), subtopology("1", &["r"], &["c"])]);
        Self { id: id.to_owned(), process, epoch: 0, tasks: Tasks::default(), topology }
    }

    pub(super) fn request(&self) -> StreamsGroupHeartbeatRequest {
        let joins = self.epoch == 0;
        StreamsGroupHeartbeatRequest::default()
            .with_group_id(to_str_bytes("g").into())
            .with_member_id(to_str_bytes(&self.id))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(if joins { 300_000 } else { -1 })
            .with_topology(joins.then(|| self.topology.clone()))
            .with_process_id(joins.then(|| self.process.to_string().into()))
            .with_user_endpoint(joins.then(|| Endpoint::default().with_host("h".into()).with_port(self.process)))
            .with_active_tasks(Some(self.task_ids(Role::Active)))
            .with_standby_tasks(Some(self.task_ids(Role::Standby)))
            .with_warmup_tasks(Some(Vec::new()))
    }

    fn task_ids(&self, role: Role) -> Vec<TaskIds> {
        self.tasks.by_subtopology(role).map(|(id, partitions)| task_ids(id, partitions)).collect()
    }

    pub(super) fn count(&self, role: Role) -> usize {
        self.tasks.partitions().filter(|(key, _)| key.role == role).count()
    }
}

pub(super) struct StreamsGroupFixture {
    pub(super) group: StreamsGroup,
    pub(super) image: CatalogImage,
    pub(super) now: CurrentTime,
    pub(super) log: Vec<EncodedRecord>,
}

impl StreamsGroupFixture {
    /// The group has its source topic, one standby and no initial delay.
    pub(super) fn new() -> Self {
        let now = CurrentTime { at: Instant::now(), wall_ms: 1_000_000 };
        let group = StreamsGroup::new("g".into(), Arc::default());
        let mut fixture = Self { group, image: CatalogImage::default(), now, log: Vec::new() };
        set_topic(&mut fixture.image, "in", 4);
        fixture.configure("streams.initial.rebalance.delay.ms", "0");
        fixture.configure("streams.num.standby.replicas", "1");
        fixture
    }

    pub(super) fn configure(&mut self, name: &str, value: &str) {
        self.image.apply(&CatalogRecord::GroupConfig {
            group: "g".into(),
            name: name.into(),
            value: Some(value.into()),
        });
        self.image.version += 1;
    }

    /// Sends the heartbeat, and creates the topics that are missing.
    pub(super) fn send(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
        let heartbeat = StreamsHeartbeat::new(request, 1, "client".into(), "/::1".into())?;
        let result = self
            .group
            .heartbeat(&heartbeat, &self.image, MemoryRoom::UNLIMITED, self.now)
            .inspect_err(|_| self.group.roll_back())?;
        self.write();
        for topic in &result.missing_topics {
            set_topic(&mut self.image, &topic.name, topic.partitions);
        }
        Ok(result.response)
    }

    pub(super) fn heartbeat(&mut self, client: &mut Client) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
        let response = self.send(&client.request())?;
        client.epoch = response.member_epoch;
        if let Some((active, standby)) = response.active_tasks.as_ref().zip(response.standby_tasks.as_ref()) {
            client.tasks = Tasks::from_ids(&reported(active), &reported(standby));
        }
        Ok(response)
    }

    pub(super) fn settle(&mut self, clients: &mut [Client]) {
        for _ in 0..5 {
            for client in clients.iter_mut() {
                self.heartbeat(client).expect("a response");
            }
        }
    }

    pub(super) fn advance(&mut self, by: Duration) {
        self.now.at += by;
        self.now.wall_ms += by.as_millis() as i64;
        let expired = self.group.expired_members(self.now);
        if !expired.is_empty() {
            self.group.fence(&expired, &self.image);
            self.write();
        }
    }

    fn write(&mut self) {
        self.log.extend(self.group.encoded_pending_records());
        self.group.clear_pending();
    }

    /// Replaces the group by what its records say.
    pub(super) fn restart(&mut self) {
        let mut group = StreamsGroup::new("g".into(), Arc::default());
        for (key, value) in &self.log {
            group.apply(StreamsRecord::decode(key, value.as_ref()).expect("valid").expect("of a streams group").1);
        }
        let Some(mut group) = group.finish_load(&Arc::default()) else { return };
        group.start(&self.image, self.now);
        let found = &group;
        let expected = &self.group;
        assert_eq!((found.epoch, found.target_assignment_epoch), (expected.epoch, expected.target_assignment_epoch));
        assert_eq!((&found.members, &found.target_assignments), (&expected.members, &expected.target_assignments));
        assert_eq!((&found.protocol.topology, found.bytes()), (&expected.protocol.topology, expected.bytes()));
        self.group = group;
    }
}
