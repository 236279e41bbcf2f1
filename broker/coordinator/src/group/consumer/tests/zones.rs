//! Groups with racks while the zones of partitions and members change.

use std::time::Duration;

use super::fixture::{Client, ConsumerGroupFixture, settle};
use crate::group::limits::{MAX_ZONE_SETTLE_TIME, ZONE_SETTLE_TIME};
use crate::group::modern::LEAVE_GROUP_STATIC_MEMBER_EPOCH;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const ZONES: [&str; 3] = ["a", "b", "c"];
const ROTATED: [&str; 3] = ["b", "c", "a"];
const IN_ZONES: [[i32; 2]; 3] = [[0, 3], [1, 4], [2, 5]];
const IN_ROTATED_ZONES: [[i32; 2]; 3] = [[2, 5], [0, 3], [1, 4]];

/// Three static members and six partitions.
struct ZonedGroup {
    fixture: ConsumerGroupFixture,
    clients: Vec<Client>,
}

impl ZonedGroup {
    fn new(assignor: &str, racks: [Option<&str>; 3], zones: Option<[&str; 3]>) -> Self {
        let mut fixture = ConsumerGroupFixture::new(&[("t", 6)]);
        if let Some(zones) = zones {
            fixture.set_zones(zones);
        }
        let client = |(id, rack): (&str, Option<&str>)| Client {
            instance: Some(id.into()),
            rack: rack.map(Into::into),
            assignor: Some(assignor.into()),
            ..Client::new(id, &["t"])
        };
        let mut group = Self { fixture, clients: ["x", "y", "z"].into_iter().zip(racks).map(client).collect() };
        group.run(2 * ZONE_SETTLE_TIME);
        group
    }

    fn in_three_zones(assignor: &str) -> Self {
        Self::new(assignor, ZONES.map(Some), Some(ZONES))
    }

    /// Sends heartbeats for this time. Returns the number of new epochs.
    fn run(&mut self, time: Duration) -> i32 {
        let end = self.fixture.now.at + time;
        let epoch = self.fixture.group.epoch.epoch;
        settle(&mut self.fixture, &mut self.clients);
        while self.fixture.now.at < end {
            self.fixture.advance(HEARTBEAT_INTERVAL);
            settle(&mut self.fixture, &mut self.clients);
        }
        self.fixture.group.epoch.epoch - epoch
    }

    fn owned(&self) -> Vec<Vec<i32>> {
        self.clients.iter().map(|client| client.owned.partitions().map(|(_, index)| index).collect()).collect()
    }
}

#[test]
fn members_follow_their_zone_when_it_has_settled() {
    for assignor in ["uniform", "range"] {
        let mut group = ZonedGroup::in_three_zones(assignor);
        assert_eq!(group.owned(), IN_ZONES);
        group.fixture.set_zones(ROTATED);
        assert_eq!(group.run(ZONE_SETTLE_TIME - HEARTBEAT_INTERVAL), 0);
        assert_eq!(group.run(HEARTBEAT_INTERVAL), 1);
        assert_eq!(group.owned(), IN_ROTATED_ZONES);
        assert_eq!(group.run(2 * MAX_ZONE_SETTLE_TIME), 0);
    }
}

#[test]
fn members_follow_partitions_that_move_between_shards() {
    let mut group = ZonedGroup::in_three_zones("uniform");
    let mut topic = (**group.fixture.image.topic("t").expect("a topic")).clone();
    topic.shards.swap(0, 1);
    group.fixture.image.apply(&lockgate_catalog::CatalogRecord::Topic(topic));
    // Other changes of the catalog do not delay the assignment.
    let mut epochs = 0;
    for _ in 0..2 {
        group.fixture.image.version += 1;
        epochs += group.run(ZONE_SETTLE_TIME / 2);
    }
    assert_eq!((epochs, group.owned()), (1, vec![vec![1, 3], vec![0, 4], vec![2, 5]]));
}

#[test]
fn rolling_restart_causes_at_most_one_rebalance() {
    for (last, epochs) in [(ZONES, 0), (ROTATED, 1)] {
        let mut group = ZonedGroup::in_three_zones("uniform");
        for zones in [["b", "b", "c"], ["b", "a", "c"], ["c", "a", "c"], ["c", "a", "b"], ["a", "a", "b"]] {
            group.fixture.set_zones(zones);
            assert_eq!(group.run(ZONE_SETTLE_TIME / 2), 0);
        }
        group.fixture.set_zones(last);
        assert_eq!(group.run(MAX_ZONE_SETTLE_TIME), epochs);
    }
}

#[test]
fn lost_zone_causes_no_rebalance_that_gains_nothing() {
    let mut group = ZonedGroup::in_three_zones("uniform");
    group.fixture.set_zones(["b", "b", "c"]);
    assert_eq!(group.run(MAX_ZONE_SETTLE_TIME), 0);
}

#[test]
fn zones_that_keep_changing_delay_the_assignment_for_a_limited_time() {
    let mut group = ZonedGroup::in_three_zones("uniform");
    let step = ZONE_SETTLE_TIME / 2;
    let mut epochs = 0;
    for zones in
        [ROTATED, ["c", "a", "b"]].into_iter().cycle().take(MAX_ZONE_SETTLE_TIME.div_duration_f64(step) as usize)
    {
        group.fixture.set_zones(zones);
        epochs += group.run(step);
    }
    assert_eq!(epochs, 1);
}

#[test]
fn new_coordinator_rebalances_only_for_a_change_that_was_missed() {
    let mut group = ZonedGroup::in_three_zones("range");
    group.fixture.restart();
    assert_eq!(group.run(2 * ZONE_SETTLE_TIME), 0);
    group.fixture.set_zones(ROTATED);
    group.fixture.restart();
    assert_eq!(group.run(2 * ZONE_SETTLE_TIME), 1);
    assert_eq!(group.owned(), IN_ROTATED_ZONES);
}

#[test]
fn assignment_for_new_zones_is_repeated_after_a_failed_append() {
    let mut group = ZonedGroup::in_three_zones("uniform");
    group.fixture.set_zones(ROTATED);
    group.run(ZONE_SETTLE_TIME - HEARTBEAT_INTERVAL);
    group.fixture.advance(HEARTBEAT_INTERVAL);
    group.fixture.fails_appends = true;
    assert!(group.clients[0].heartbeat(&mut group.fixture).is_err());
    group.fixture.fails_appends = false;
    assert_eq!(group.run(Duration::ZERO), 1);
    assert_eq!(group.owned(), IN_ROTATED_ZONES);
}

#[test]
fn static_members_that_restart_in_other_zones_get_their_partitions() {
    let mut group = ZonedGroup::in_three_zones("uniform");
    for (client, rack) in group.clients.iter_mut().zip(ROTATED) {
        group.fixture.heartbeat(&client.leaving(LEAVE_GROUP_STATIC_MEMBER_EPOCH)).expect("left");
        client.reset();
        client.id = format!("{}-again", client.id).into();
        client.rack = Some(rack.into());
    }
    assert_eq!(group.run(2 * ZONE_SETTLE_TIME), 1);
    assert_eq!(group.owned(), [[1, 4], [2, 5], [0, 3]]);
}

#[test]
fn zones_have_no_effect_without_matching_racks() {
    for assignor in ["uniform", "range"] {
        let plain = ZonedGroup::new(assignor, [None; 3], None).owned();
        assert_ne!(plain, IN_ZONES);
        assert_eq!(ZonedGroup::new(assignor, ZONES.map(Some), None).owned(), plain);
        for racks in [[None; 3], [Some("d"), Some("e"), None]] {
            let mut group = ZonedGroup::new(assignor, racks, Some(ZONES));
            group.fixture.set_zones(ROTATED);
            assert_eq!((group.run(2 * ZONE_SETTLE_TIME), group.owned()), (0, plain.clone()));
        }
    }
}
