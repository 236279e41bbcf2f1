//! A consumer group whose changes are durable at once, with a manual clock, its own topics and simple clients.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use tokio::time::Instant;
use uuid::Uuid;

use crate::group::GroupCoordinatorSettings;
use crate::group::consumer::member::ConsumerMember;
use crate::group::consumer::records::{ConsumerRecord, ResolvedRegex};
use crate::group::consumer::regexes::DueRegex;
use crate::group::consumer::{
    ConsumerGroup, ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, RequestContext, ShardZones,
};
use crate::group::member::{JoinError, JoinRequest, JoinResponse};
use crate::group::modern::{Assignment, GroupEpoch, GroupError};
use crate::group::state::CurrentTime;
use crate::group::tests::builders::new_topic;
use crate::pattern::limits::MAX_REGEX_STEPS;

pub(super) struct ConsumerGroupFixture {
    pub(super) group: ConsumerGroup,
    pub(super) image: CatalogImage,
    pub(super) zones: ShardZones,
    pub(super) now: CurrentTime,
    /// All appended records, oldest first.
    pub(super) log: Vec<ConsumerRecord>,
    /// The length of the log at the last replay, and its result. Replays take most of the time of random tests.
    replayed: RefCell<Option<(usize, StoredState)>>,
    pub(super) fails_appends: bool,
    /// Topics that members may not describe.
    pub(super) hidden_topics: Vec<String>,
    /// The budget for resolving a regular expression.
    pub(super) regex_steps: usize,
}

/// The stored part of a group's state.
#[derive(Debug, PartialEq)]
pub(super) struct StoredState {
    epoch: GroupEpoch,
    target_assignment_epoch: i32,
    members: BTreeMap<Arc<str>, ConsumerMember>,
    target_assignments: BTreeMap<Arc<str>, Assignment>,
    regexes: BTreeMap<Arc<str>, ResolvedRegex>,
    static_members: BTreeMap<Arc<str>, Arc<str>>,
    partition_owners: BTreeMap<(Uuid, i32), Arc<str>>,
    memory_bytes: usize,
}

pub(super) fn stored_state(group: &ConsumerGroup) -> StoredState {
    StoredState {
        epoch: group.epoch,
        target_assignment_epoch: group.target_assignment_epoch,
        members: group.members.clone(),
        target_assignments: group.target_assignments.clone(),
        regexes: group.protocol.regexes.clone(),
        static_members: group.member_ids_by_instance.clone().into_iter().collect(),
        partition_owners: group.owners.iter().map(|(partition, owner)| (*partition, owner.clone())).collect(),
        memory_bytes: group.memory_bytes(),
    }
}

impl ConsumerGroupFixture {
    pub(super) fn new(topics: &[(&str, i32)]) -> Self {
        Self::with(GroupCoordinatorSettings::default(), topics)
    }

    pub(super) fn with(settings: GroupCoordinatorSettings, topics: &[(&str, i32)]) -> Self {
        let mut fixture = Self {
            group: ConsumerGroup::new("g".into(), Arc::new(settings)),
            image: CatalogImage::default(),
            zones: ShardZones::default(),
            now: CurrentTime { at: Instant::now(), wall_ms: 1_000_000 },
            log: Vec::new(),
            replayed: RefCell::default(),
            fails_appends: false,
            hidden_topics: Vec::new(),
            regex_steps: MAX_REGEX_STEPS,
        };
        for (name, partitions) in topics {
            fixture.set_topic(name, *partitions);
        }
        fixture
    }

    /// Creates a topic, or changes its number of partitions. They are in the shards 1, 2 and 3 in turn.
    pub(super) fn set_topic(&mut self, name: &str, partitions: i32) {
        let id = self.image.topic(name).map_or_else(Uuid::new_v4, |topic| topic.id);
        let shards = (1..=3).cycle().take(partitions as usize).collect();
        let topic = Topic { shards, ..new_topic(id, name, partitions) };
        self.image.apply(&CatalogRecord::Topic(topic));
        self.image.version += 1;
    }

    /// Sets the zones of the shards 1, 2 and 3.
    pub(super) fn set_zones(&mut self, zones: [&str; 3]) {
        self.zones = Arc::new((1..).zip(zones.map(Arc::from)).collect());
    }

    pub(super) fn delete_topic(&mut self, name: &str) {
        if let Some(topic) = self.image.topic(name).cloned() {
            self.image.apply(&CatalogRecord::TopicDeleted { id: topic.id });
            self.image.version += 1;
        }
    }

    pub(super) fn id(&self, topic: &str) -> Uuid {
        self.image.topic(topic).expect("a topic").id
    }

    /// Advances the time and removes expired members.
    pub(super) fn advance(&mut self, by: Duration) {
        self.now.at += by;
        self.now.wall_ms += by.as_millis() as i64;
        self.group.remove_obsolete_revocation_deadlines(self.now);
        let expired = self.group.expired_members(self.now);
        if expired.is_empty() {
            return;
        }
        let image = self.image.clone();
        self.group.fence(&expired, &image);
        if self.fails_appends {
            self.group.roll_back();
            self.group.postpone_fencing(&expired, self.now);
        } else {
            self.write();
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        request.check(&self.group.settings.consumer)?;
        let image = self.image.clone();
        let hidden_topics = self.hidden_topics.clone();
        let may_describe = &|topic: &str| !hidden_topics.iter().any(|name| name == topic);
        let matches = match DueRegex::of(request, Some(&self.group), &image, self.now) {
            Some(due) => {
                let found = due.find_topics(&image, may_describe, self.regex_steps);
                Some(due.finish("g", &image, found)?)
            }
            None => None,
        };
        let context = RequestContext { image: &image, shard_zones: Some(&self.zones), matches: matches.as_ref() };
        let response = if request.is_leaving() {
            self.group.leave(request, &context)
        } else {
            self.group.heartbeat(request, &context, self.now)
        };
        self.append_pending(response, ResponseError::CoordinatorNotAvailable.into())
    }

    pub(super) fn classic_join(&mut self, join: &JoinRequest) -> Result<JoinResponse, JoinError> {
        let image = self.image.clone();
        let context = RequestContext { image: &image, shard_zones: Some(&self.zones), matches: None };
        let joined = self.group.classic_join(join, &context, self.now);
        let refused = JoinError { code: ResponseError::CoordinatorNotAvailable, member: join.member.clone() };
        self.append_pending(joined, refused)
    }

    fn append_pending<T, E>(&mut self, result: Result<T, E>, error: E) -> Result<T, E> {
        match result {
            Ok(response) if !self.fails_appends || self.group.pending_records().next().is_none() => {
                self.write();
                Ok(response)
            }
            other => {
                self.group.roll_back();
                self.check_log();
                other.and(Err(error))
            }
        }
    }

    fn write(&mut self) {
        self.log.extend(self.group.pending_records().cloned());
        self.group.clear_pending();
        self.check_log();
    }

    /// Checks that the records restore the state.
    #[track_caller]
    pub(super) fn check_log(&self) {
        let mut replayed = self.replayed.borrow_mut();
        replayed.take_if(|(records, _)| *records != self.log.len());
        let (_, state) = replayed.get_or_insert_with(|| (self.log.len(), stored_state(&self.reloaded())));
        assert_eq!(*state, stored_state(&self.group));
    }

    /// The group after a restart, from encoded records.
    pub(super) fn reloaded(&self) -> ConsumerGroup {
        let settings = &self.group.settings;
        let mut group = ConsumerGroup::new("g".into(), settings.clone());
        for record in &self.log {
            let (key, value) = record.encode("g");
            let (_, record) = ConsumerRecord::decode(&key, value.as_ref()).expect("read").expect("a group's");
            group.apply(record);
        }
        group.finish_load(settings).unwrap_or_else(|| ConsumerGroup::new("g".into(), settings.clone()))
    }

    /// The group after a restart, from a compacted log.
    pub(super) fn compacted(&self) -> ConsumerGroup {
        let mut last = BTreeMap::new();
        for (at, record) in self.log.iter().enumerate() {
            last.insert(record.encode("g").0, at);
        }
        let mut remaining: Vec<_> = last.into_values().collect();
        remaining.sort();
        let settings = &self.group.settings;
        let mut group = ConsumerGroup::new("g".into(), settings.clone());
        for at in remaining {
            group.apply(self.log[at].clone());
        }
        group.finish_load(settings).unwrap_or_else(|| ConsumerGroup::new("g".into(), settings.clone()))
    }

    pub(super) fn restart(&mut self) {
        self.group = self.reloaded();
        self.group.start_sessions(&self.image, self.now);
    }
}

/// A client that revokes and takes partitions at once.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) id: Arc<str>,
    pub(super) instance: Option<Arc<str>>,
    pub(super) rack: Option<Arc<str>>,
    pub(super) epoch: i32,
    pub(super) topic_names: Vec<Arc<str>>,
    pub(super) regex: Option<Arc<str>>,
    pub(super) assignor: Option<Arc<str>>,
    pub(super) owned: Assignment,
    /// The assignment in the last response that had one.
    pub(super) assigned: Assignment,
}

impl Client {
    pub(super) fn new(id: &str, names: &[&str]) -> Self {
        Self { id: id.into(), topic_names: names.iter().map(|name| Arc::from(*name)).collect(), ..Self::default() }
    }

    /// A request with all values, as the Java client sends it when it joins and after changes.
    pub(super) fn request(&self) -> ConsumerHeartbeatRequest {
        ConsumerHeartbeatRequest {
            group: "g".into(),
            member: self.id.clone(),
            epoch: self.epoch,
            instance: self.instance.clone(),
            rack: self.rack.clone(),
            rebalance_timeout_ms: 60_000,
            client_id: "client".into(),
            client_host: "/::1".into(),
            topic_names: Some(self.topic_names.clone()),
            regex: self.regex.clone(),
            assignor: self.assignor.clone(),
            owned: Some(self.owned.partitions().collect()),
            generates_member_id: true,
        }
    }

    pub(super) fn leaving(&self, epoch: i32) -> ConsumerHeartbeatRequest {
        ConsumerHeartbeatRequest { epoch, topic_names: None, owned: None, ..self.request() }
    }

    pub(super) fn apply(&mut self, response: &ConsumerHeartbeatResponse) {
        self.epoch = response.epoch;
        if let Some(assignment) = &response.assignment {
            let partitions = assignment.iter().flat_map(|(topic, all)| all.iter().map(|index| (*topic, *index)));
            self.assigned = partitions.collect();
        }
        self.owned = self.assigned.clone();
    }

    pub(super) fn heartbeat(&mut self, fixture: &mut ConsumerGroupFixture) -> Result<(), ResponseError> {
        let response = fixture.heartbeat(&self.request()).map_err(|refused| refused.code)?;
        self.apply(&response);
        Ok(())
    }

    /// Resets the client after it was fenced.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
        self.owned = Assignment::default();
        self.assigned = Assignment::default();
    }
}

/// Sends heartbeats until the group does not change any more.
pub(super) fn settle(fixture: &mut ConsumerGroupFixture, clients: &mut [Client]) {
    for _ in 0..20 {
        let before = stored_state(&fixture.group);
        for client in &mut *clients {
            client.heartbeat(fixture).expect("a heartbeat");
        }
        if stored_state(&fixture.group) == before {
            return;
        }
    }
    panic!("the group does not converge: {:?}", stored_state(&fixture.group));
}
