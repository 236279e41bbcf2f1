//! Random schedules: members join, leave, stop and lose responses, topics and zones change, appends fail and the broker restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use rand::RngExt;
use rand::rngs::StdRng;

use super::fixture::{Client, ConsumerGroupFixture, settle, stored_state};
use crate::group::GroupState;
use crate::group::modern::LEAVE_GROUP_EPOCH;

const TOPICS: [&str; 3] = ["t", "u", "v"];
const ZONES: [&str; 3] = ["a", "b", "c"];
const STEPS: usize = 150;

#[test]
fn random_schedules_keep_one_owner_per_partition() {
    for seed in 0..lockgate_seed::longer(50) {
        RandomSchedule::new(seed).run();
    }
}

struct RandomSchedule {
    seed: u64,
    random: StdRng,
    fixture: ConsumerGroupFixture,
    clients: Vec<Client>,
    created: usize,
    /// The length of the log when it was last compacted.
    compacted_records: usize,
    /// The highest epoch of the group, and of each member under its id.
    epoch: i32,
    epochs: BTreeMap<std::sync::Arc<str>, i32>,
}

impl RandomSchedule {
    fn new(seed: u64) -> Self {
        let fixture = ConsumerGroupFixture::new(&[("t", 4), ("u", 3)]);
        let random = lockgate_seed::rng(seed);
        Self {
            seed,
            random,
            fixture,
            clients: Vec::new(),
            created: 0,
            compacted_records: 0,
            epoch: 0,
            epochs: BTreeMap::new(),
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.step();
            self.check();
        }
        self.check_settled();
    }

    fn step(&mut self) {
        match self.random.random_range(0..100) {
            0..8 if self.clients.len() < 5 => self.join(),
            8..12 => self.leave(),
            12..20 => self.fixture.advance(Duration::from_secs(self.random.random_range(1..30))),
            20..23 => {
                let topic = TOPICS[self.random.random_range(0..TOPICS.len())];
                let partitions = self.fixture.image.topic(topic).map_or(1, |topic| topic.partitions + 1);
                self.fixture.set_topic(topic, partitions.min(9));
            }
            23..25 => self.fixture.delete_topic(TOPICS[self.random.random_range(0..TOPICS.len())]),
            25..29 => self.fixture.restart(),
            29..33 => self.fixture.fails_appends = !self.fixture.fails_appends,
            33..37 => self.subscribe(),
            37..40 if self.has_zones() => {
                self.fixture.set_zones([(); 3].map(|()| ZONES[self.random.random_range(0..3)]))
            }
            _ => self.heartbeat(),
        }
    }

    fn has_zones(&self) -> bool {
        self.seed % 2 == 1
    }

    fn join(&mut self) {
        self.created += 1;
        let names: &[&str] = if self.random.random_bool(0.5) { &["t"] } else { &TOPICS };
        let mut client = Client::new(&format!("m{}", self.created), names);
        if self.random.random_bool(0.2) {
            client.regex = Some("[uv]".into());
        }
        if self.random.random_bool(0.3) {
            client.assignor = Some("range".into());
        }
        if self.has_zones() {
            client.rack = ZONES.get(self.random.random_range(0..4)).map(|zone| (*zone).into());
        }
        self.clients.push(client);
    }

    fn leave(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let client = self.clients.swap_remove(self.random.random_range(0..self.clients.len()));
        if self.random.random_bool(0.7) {
            // The client leaves even if the request fails.
            let _ = self.fixture.heartbeat(&client.leaving(LEAVE_GROUP_EPOCH));
        }
    }

    fn subscribe(&mut self) {
        let count = self.clients.len();
        if count > 0 {
            let client = &mut self.clients[self.random.random_range(0..count)];
            client.topic_names = vec![TOPICS[self.random.random_range(0..TOPICS.len())].into()];
        }
    }

    fn heartbeat(&mut self) {
        let count = self.clients.len();
        if count == 0 {
            return;
        }
        let client = &mut self.clients[self.random.random_range(0..count)];
        match self.fixture.heartbeat(&client.request()) {
            // The response is lost.
            Ok(_) if self.random.random_bool(0.15) => {}
            Ok(response) => client.apply(&response),
            Err(refused) => match refused.code {
                ResponseError::CoordinatorNotAvailable => {}
                ResponseError::FencedMemberEpoch | ResponseError::UnknownMemberId => client.reset(),
                other => panic!("seed {}: {other}", self.seed),
            },
        }
    }

    fn check(&mut self) {
        let seed = self.seed;
        let group = &self.fixture.group;
        self.fixture.check_log();
        if std::mem::replace(&mut self.compacted_records, self.fixture.log.len()) != self.fixture.log.len() {
            assert_eq!(stored_state(&self.fixture.compacted()), stored_state(group), "seed {seed}");
        }
        assert!(group.epoch.epoch >= self.epoch, "seed {seed}: the group's epoch decreased");
        assert!(group.target_assignment_epoch <= group.epoch.epoch, "seed {seed}");
        self.epoch = group.epoch.epoch;
        let mut owned = BTreeMap::new();
        for (id, member) in &group.members {
            let seen = self.epochs.entry(id.clone()).or_default();
            assert!(member.current.epoch >= *seen, "seed {seed}: an epoch of {id} decreased");
            *seen = member.current.epoch;
            let current = &member.current;
            for partition in current.assigned.partitions().chain(current.revoking.partitions()) {
                let other = owned.insert(partition, id);
                assert_eq!(other, None, "seed {seed}: {partition:?} belongs to {id} too");
            }
        }
        self.epochs.retain(|id, _| group.members.contains_key(id));
        // The coordinator has each member as the owner of its partitions.
        for client in &self.clients {
            if group.members.contains_key(&client.id) && client.epoch > 0 {
                for partition in client.owned.partitions() {
                    let owner = owned.get(&partition);
                    assert_eq!(owner, Some(&&client.id), "seed {seed}: {} has {partition:?}", client.id);
                }
            }
        }
    }

    /// Without further events, each partition gets an owner.
    fn check_settled(&mut self) {
        self.fixture.fails_appends = false;
        for _ in 0..3 {
            for client in &mut self.clients {
                if client.heartbeat(&mut self.fixture).is_err() {
                    client.reset();
                }
            }
            self.fixture.advance(Duration::from_secs(20));
        }
        settle(&mut self.fixture, &mut self.clients);
        self.check();
        let group = &self.fixture.group;
        if self.clients.is_empty() {
            return assert_eq!(group.state(), GroupState::Empty, "seed {}", self.seed);
        }
        assert_eq!(group.state(), GroupState::Stable, "seed {}", self.seed);
        let topics = group.subscribed_topics().into_iter().filter_map(|name| self.fixture.image.topic(name));
        let subscribed: usize = topics.map(|topic| topic.partitions as usize).sum();
        let owned: usize = self.clients.iter().map(|client| client.owned.len()).sum();
        assert_eq!(owned, subscribed, "seed {}", self.seed);
    }
}
