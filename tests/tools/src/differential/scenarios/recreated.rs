//! Topics that are deleted and created again with the same name.

use anyhow::Result;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{BrokerId, FetchRequest, ProduceRequest};
use uuid::Uuid;

use super::cluster::metadata_of;
use super::offsets::{commit, fetch};
use super::topics::{FOREVER, create_topic, deletion};
use super::transactions::{begin, commit_offset, end, settle};
use crate::differential::Peer;
use lockgate_harness::arguments::{ApiVersion, COMMIT, MaxBytes, Offset, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::Batch;
use lockgate_harness::requests::{fetch_request, produce};

fn fetch_by_id(topic: Uuid, Offset(offset): Offset) -> FetchRequest {
    let wanted = FetchPartition::default()
        .with_partition(0)
        .with_fetch_offset(offset)
        .with_current_leader_epoch(-1)
        .with_partition_max_bytes(1 << 20);
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![FetchTopic::default().with_topic_id(topic).with_partitions(vec![wanted])])
}

fn produce_by_id(topic: Uuid) -> ProduceRequest {
    let batch = Batch { timestamp: 1_700_000_000_000, ..Batch::of(["v"]) }.encode().freeze();
    let data = PartitionProduceData::default().with_index(0).with_records(Some(batch));
    let topic = TopicProduceData::default().with_topic_id(topic).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

pub(super) fn ids(peer: &mut Peer) -> Result<()> {
    let mut admin = peer.admin()?;
    let topic = peer.own("t");
    let group = peer.own("g");
    let old = create_topic(&mut admin, &topic, Partitions(2), &[FOREVER])?;
    let first = Batch { timestamp: 1_700_000_000_000, ..Batch::of(["old"]) };
    produce(&mut admin, &topic, PartitionIndex(0), first.encode().freeze())?;

    for version in 13..=18 {
        peer.ask_once("fetched by id", &fetch_by_id(old, Offset(0)), version)?;
        peer.ask_once("fetched by unknown id", &fetch_by_id(Uuid::from_u128(9), Offset(0)), version)?;
        peer.ask_once("fetched by no id", &fetch_by_id(Uuid::nil(), Offset(0)), version)?;
    }
    peer.ask_once("produced by id", &produce_by_id(old), ApiVersion(13))?;
    peer.ask_once("produced by unknown id", &produce_by_id(Uuid::from_u128(9)), ApiVersion(13))?;
    peer.ask_once("produced by no id", &produce_by_id(Uuid::nil()), ApiVersion(13))?;
    peer.ask_once("committed", &commit(&group, &topic, PartitionIndex(0), Offset(1)), ApiVersion(8))?;

    peer.ask_once("deleted", &deletion(&[&topic]), ApiVersion(5))?;
    peer.ask_once("metadata when deleted", &metadata_of(&[&topic], &[]), ApiVersion(12))?;
    peer.ask_once("metadata by id when deleted", &metadata_of(&[], &[old]), ApiVersion(12))?;
    peer.ask_once(
        "fetched when deleted",
        &fetch_request(&topic, PartitionIndex(0), Offset(0), WaitMs(0), MaxBytes(1000)),
        ApiVersion(12),
    )?;
    peer.ask_once("fetched by id when deleted", &fetch_by_id(old, Offset(0)), ApiVersion(13))?;
    peer.ask_once("produced by id when deleted", &produce_by_id(old), ApiVersion(13))?;
    peer.ask_once("offsets when deleted", &fetch(&group, None, ApiVersion(7)), ApiVersion(7))?;

    let new = create_topic(&mut admin, &topic, Partitions(1), &[FOREVER])?;
    peer.note("the id is another", old != new);
    peer.ask_once("metadata when new", &metadata_of(&[&topic], &[]), ApiVersion(12))?;
    peer.ask_once("metadata by old id", &metadata_of(&[], &[old]), ApiVersion(12))?;
    peer.ask_once(
        "fetched when new",
        &fetch_request(&topic, PartitionIndex(0), Offset(0), WaitMs(0), MaxBytes(1000)),
        ApiVersion(12),
    )?;
    peer.ask_once("fetched by the old id", &fetch_by_id(old, Offset(0)), ApiVersion(13))?;
    peer.ask_once("fetched by the new id", &fetch_by_id(new, Offset(0)), ApiVersion(13))?;
    peer.ask_once("produced by the old id", &produce_by_id(old), ApiVersion(13))?;
    peer.ask_once("produced by the new id", &produce_by_id(new), ApiVersion(13))?;
    Ok(())
}

/// Offsets that name their topic by id.
pub(super) fn offsets(peer: &mut Peer) -> Result<()> {
    let mut admin = peer.admin()?;
    let topic = peer.own("t");
    let group = peer.own("g");
    let name = peer.own("x");
    let old = create_topic(&mut admin, &topic, Partitions(2), &[FOREVER])?;

    let mut by_id = |peer: &mut Peer, step: &str, id: Uuid| {
        peer.settle()?;
        let mut request = commit(&group, "", PartitionIndex(0), Offset(3));
        request.topics[0].topic_id = id;
        peer.ask_once(&format!("committed by {step}"), &request, ApiVersion(10))?;

        let producer = begin(peer, &mut admin, &name, ApiVersion(5))?;
        let mut request = commit_offset(&name, producer, &group, "");
        request.topics = request.topics.into_iter().map(|topic| topic.with_topic_id(id)).collect();
        let response = peer.call(&mut admin, &request, ApiVersion(6))?;
        let codes = response.topics.iter().map(|topic| (topic.topic_id == id, topic.partitions[0].error_code));
        peer.note(&format!("committed in a transaction by {step}"), Vec::from_iter(codes));
        admin.call(&end(&name, producer, COMMIT), ApiVersion(5))?;
        settle(peer, &mut admin, &name)?;

        let mut request = fetch(&group, Some(&[("", &[0, 1])]), ApiVersion(10));
        for topic in request.groups[0].topics.iter_mut().flatten() {
            topic.topic_id = id;
        }
        peer.ask_once(&format!("fetched by {step}"), &request, ApiVersion(10))?;
        peer.ask_once(&format!("all fetched after {step}"), &fetch(&group, None, ApiVersion(10)), ApiVersion(10))
    };

    by_id(peer, "the id", old)?;
    by_id(peer, "an unknown id", Uuid::from_u128(9))?;
    peer.ask_once("deleted", &deletion(&[&topic]), ApiVersion(5))?;
    let new = create_topic(&mut peer.admin()?, &topic, Partitions(2), &[FOREVER])?;
    by_id(peer, "the old id", old)?;
    by_id(peer, "the new id", new)?;
    peer.ask_once("group deleted", &super::groups::deletion(&[&group, &peer.own("nothing")]), ApiVersion(3))
}
