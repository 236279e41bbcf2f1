use std::collections::BTreeMap;

use serde_json::json;

use super::MoveCause::{Balancer, Cancellation, Reassignment, Rebalance};
use super::*;

struct SourceEpoch(i32);

struct TargetEpoch(i32);

struct ToShard(u32);

struct NowMs(i64);

const TOPIC: Uuid = Uuid::from_u128(1);
const ID: PartitionId = PartitionId { topic: TOPIC, index: 0 };
const HOUR_MS: i64 = 3_600_000;

fn topic(shards: &[u32]) -> CatalogRecord {
    CatalogRecord::Topic(Topic {
        id: TOPIC,
        name: TopicName::parse("orders").expect("a name"),
        partitions: shards.len() as i32,
        replication_factor: 3,
        configs: BTreeMap::new(),
        shards: shards.to_vec(),
        holder: None,
        mirror: None,
    })
}

/// Three shards, and a topic with partitions in 1 and 2.
fn image() -> CatalogImage {
    let mut image = CatalogImage::default();
    image.apply(&CatalogRecord::DataShards { count: 3 });
    image.apply(&topic(&[1, 2]));
    image
}

/// Applies the records of a plan in their stored form.
fn change<T>(image: &mut CatalogImage, now_ms: i64, step: impl FnOnce(&mut MovePlan) -> T) -> T {
    let mut plan = MovePlan::new(image, now_ms);
    let result = step(&mut plan);
    for record in plan.into_records() {
        image.apply(&serde_json::from_value(json!(record)).expect("a record"));
    }
    result
}

fn start(
    image: &mut CatalogImage,
    ToShard(to): ToShard,
    cause: MoveCause,
    NowMs(now_ms): NowMs,
) -> Result<(), MoveRefusal> {
    change(image, now_ms, |plan| plan.start(&MoveRequest { partition: ID, to, cause, reason: "why".to_owned() }))
}

fn finish(
    image: &mut CatalogImage,
    SourceEpoch(source_epoch): SourceEpoch,
    TargetEpoch(target_epoch): TargetEpoch,
    NowMs(now_ms): NowMs,
) -> Placement {
    let number = image.moves.running[&ID].number;
    let outcome = MoveOutcome { source_epoch, target_epoch, from_broker: Some(4), to_broker: Some(5) };
    assert!(change(image, now_ms, |plan| plan.finish(ID, number, outcome)).is_some());
    assert!(change(image, now_ms, |plan| plan.finish(ID, number, outcome)).is_none(), "a move finishes once");
    image.placement(ID).expect("a placement")
}

fn running(image: &CatalogImage) -> Option<(u32, u32, u32, MoveCause)> {
    image.moves.running.get(&ID).map(|running| (running.number, running.from, running.to, running.cause))
}

#[test]
fn partition_is_in_its_source_until_the_move_has_finished() {
    let mut image = image();
    assert_eq!(start(&mut image, ToShard(1), Balancer, NowMs(0)), Ok(()));
    assert_eq!(image, self::image(), "a request that moves nothing changes nothing");
    assert_eq!(start(&mut image, ToShard(3), Balancer, NowMs(10)), Ok(()));
    assert_eq!((running(&image), image.shard_of(ID)), (Some((1, 1, 3, Balancer)), Some(1)));
    assert!(image.moves.has_running(TOPIC));
    let placement = finish(&mut image, SourceEpoch(7), TargetEpoch(2), NowMs(20));
    assert_eq!(
        placement,
        Placement { shard: 3, move_number: 1, epoch_offset: 1_005, moved_ms: 20, pinned_until_ms: 0 }
    );
    assert_eq!((running(&image), image.shard_of(ID)), (None, Some(3)));
    assert_eq!(*image.shard_loads, [(2, 1), (3, 1)].into());
    let entry = &image.moves.history[0];
    assert_eq!((entry.topic.as_str(), entry.moved.started_ms, entry.finished_ms), ("orders", 10, 20));
}

#[test]
fn leader_epoch_rises_with_every_move_and_the_history_is_bounded() {
    let mut image = image();
    let mut shown = 0;
    let epochs = [0, 5_000, 3, 70];
    let moves = limits::MAX_MOVE_HISTORY_ENTRIES as u32 + 5;
    for step in 1..=moves {
        let from = image.shard_of(ID).expect("a shard");
        let to = step % 3 + 1;
        assert_eq!(start(&mut image, ToShard(to), Balancer, NowMs(0)), Ok(()));
        let epoch = epochs[to as usize]
            + finish(&mut image, SourceEpoch(epochs[from as usize]), TargetEpoch(epochs[to as usize]), NowMs(0))
                .epoch_offset;
        assert!(epoch >= shown + limits::EPOCH_MARGIN, "{epoch} after {shown}");
        shown = epoch;
    }
    assert!(image.moves.history.iter().map(|entry| entry.moved.number).eq(6..=moves));
}

#[test]
fn invalid_requests_are_refused() {
    let mut image = image();
    assert_eq!(start(&mut image, ToShard(0), Reassignment, NowMs(0)), Err(MoveRefusal::UnknownShard(0)));
    assert_eq!(start(&mut image, ToShard(4), Reassignment, NowMs(0)), Err(MoveRefusal::UnknownShard(4)));
    let cancel =
        |image: &mut _, index| change(image, 0, |plan| plan.cancel(PartitionId { index, ..ID }, String::new()));
    assert_eq!(cancel(&mut image, 0), Err(MoveRefusal::NotInProgress));
    assert_eq!(cancel(&mut image, 2), Err(MoveRefusal::UnknownPartition));
    assert_eq!(image, self::image());
    assert_eq!(start(&mut image, ToShard(2), Balancer, NowMs(0)), Ok(()));
    assert_eq!(start(&mut image, ToShard(3), Rebalance, NowMs(0)), Err(MoveRefusal::InProgress));
    finish(&mut image, SourceEpoch(limits::MAX_EPOCH_OFFSET), TargetEpoch(1), NowMs(0));
    assert_eq!(start(&mut image, ToShard(3), Reassignment, NowMs(0)), Err(MoveRefusal::TooManyMoves));
}

#[test]
fn partition_that_a_person_placed_is_pinned_for_an_hour() {
    let mut image = image();
    assert_eq!((start(&mut image, ToShard(1), Reassignment, NowMs(0)), running(&image)), (Ok(()), None));
    assert_eq!(start(&mut image, ToShard(2), Balancer, NowMs(HOUR_MS - 1)), Err(MoveRefusal::Pinned));
    assert_eq!(start(&mut image, ToShard(2), Reassignment, NowMs(5)), Ok(()));
    finish(&mut image, SourceEpoch(1), TargetEpoch(1), NowMs(100));
    assert_eq!(start(&mut image, ToShard(3), Rebalance, NowMs(HOUR_MS + 99)), Err(MoveRefusal::Pinned));
    assert_eq!(start(&mut image, ToShard(3), Balancer, NowMs(HOUR_MS + 100)), Ok(()));
    assert_eq!(start(&mut image, ToShard(3), Reassignment, NowMs(2 * HOUR_MS)), Ok(()));
    finish(&mut image, SourceEpoch(1), TargetEpoch(1), NowMs(2 * HOUR_MS));
    assert!(running(&image).is_none() && image.is_pinned(ID, 3 * HOUR_MS - 1), "a person confirmed the target");
}

#[test]
fn cancellation_and_redirection_are_second_moves() {
    let mut image = image();
    let cancel = |image: &mut _| change(image, 0, |plan| plan.cancel(ID, String::new())).expect("cancelled");
    assert_eq!(start(&mut image, ToShard(2), Reassignment, NowMs(0)), Ok(()));
    cancel(&mut image);
    assert_eq!((running(&image), image.moves.running[&ID].destination()), (Some((1, 1, 2, Reassignment)), 1));
    finish(&mut image, SourceEpoch(1), TargetEpoch(1), NowMs(0));
    cancel(&mut image);
    assert_eq!((running(&image), image.moves.running[&ID].destination()), (Some((2, 2, 1, Cancellation)), 1));
    assert_eq!(start(&mut image, ToShard(3), Reassignment, NowMs(0)), Ok(()));
    finish(&mut image, SourceEpoch(1), TargetEpoch(1), NowMs(0));
    assert_eq!(running(&image), Some((3, 1, 3, Reassignment)));
}

#[test]
fn moves_survive_snapshots_and_changes_of_their_topic_and_end_with_it() {
    let mut image = image();
    assert_eq!(start(&mut image, ToShard(3), Reassignment, NowMs(0)), Ok(()));
    let placement = finish(&mut image, SourceEpoch(1), TargetEpoch(1), NowMs(0));
    assert_eq!(start(&mut image, ToShard(2), Reassignment, NowMs(0)), Ok(()));
    image.apply(&topic(&[1, 2, 1]));
    assert_eq!(image.topic("orders").expect("a topic").shards, [3, 2, 1]);
    assert_eq!((image.placement(ID), running(&image)), (Some(placement), Some((2, 3, 2, Reassignment))));

    let snapshot = image.snapshot();
    let mut copy = CatalogImage::default();
    for record in &snapshot {
        copy.apply(record);
    }
    assert_eq!(copy, image);
    for record in &snapshot[1..] {
        copy.apply(record);
    }
    assert_eq!(copy, image, "an interrupted snapshot is applied on top of the image");

    let started = CatalogRecord::MoveStarted(image.moves.running[&ID].clone());
    image.apply(&CatalogRecord::TopicDeleted { id: TOPIC });
    image.apply(&started);
    image.apply(&placed_record(ID, placement));
    assert_eq!((image.placement(ID), running(&image), image.shard_loads.len()), (None, None, 0));
}

#[test]
fn stored_form_of_the_records_is_stable() {
    let mut plan = MovePlan::new(&image(), 9);
    plan.start(&MoveRequest { partition: ID, to: 2, cause: Balancer, reason: "load".to_owned() }).expect("started");
    plan.finish(ID, 1, MoveOutcome { source_epoch: 1, target_epoch: 1, from_broker: Some(4), to_broker: None });
    let moved = json!({"topic": TOPIC, "index": 0, "number": 1, "from": 1, "to": 2, "cause": "balancer",
        "reason": "load", "started_ms": 9});
    let mut started = moved.clone();
    started["type"] = json!("move-started");
    let placement = json!({"shard": 2, "move_number": 1, "epoch_offset": 1_000, "moved_ms": 9, "pinned_until_ms": 0});
    let expected = json!([
        started,
        {"type": "partition-placed", "topic": TOPIC, "index": 0, "placement": placement},
        {"type": "move-finished", "topic": "orders", "moved": moved, "from_broker": 4, "to_broker": null, "finished_ms": 9},
    ]);
    assert_eq!(json!(plan.into_records()), expected);
}
