//! Start offsets: described, altered and deleted.

use anyhow::Result;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
};
use lockgate_harness::arguments::{ApiVersion, Epoch, Offset, PartitionIndex, Partitions};
use lockgate_harness::requests::topic_name;
use lockgate_harness::until;

use super::members;
use super::queue::{Queue, TIMEOUT};
use super::worker::{ACCEPT, RELEASE, Worker};
use crate::differential::Peer;
use crate::differential::scenarios::groups::group_id;
use crate::differential::scenarios::topics::growth;

/// A request for the group's offsets in a topic, or in all of its topics if there is none.
pub(super) fn described(group: &str, topic: Option<(&str, &[i32])>) -> DescribeShareGroupOffsetsRequest {
    let topics = topic.map(|(name, partitions)| {
        let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name));
        vec![topic.with_partitions(partitions.to_vec())]
    });
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(group)).with_topics(topics);
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
}

pub(super) fn altered(
    group: &str,
    topic: &str,
    PartitionIndex(partition): PartitionIndex,
    Offset(offset): Offset,
) -> AlterShareGroupOffsetsRequest {
    let partition =
        AlterShareGroupOffsetsRequestPartition::default().with_partition_index(partition).with_start_offset(offset);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name(topic))
        .with_partitions(vec![partition]);
    AlterShareGroupOffsetsRequest::default().with_group_id(group_id(group)).with_topics(vec![topic])
}

pub(super) fn deleted(group: &str, topic: &str) -> DeleteShareGroupOffsetsRequest {
    let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic));
    DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(group)).with_topics(vec![topic])
}

pub(in crate::differential) fn changed(peer: &mut Peer) -> Result<()> {
    let mut queue = Queue::new(peer, "g", &[10], &[])?;
    let name = queue.name.clone();
    let unknown = peer.own("nothing");
    let new = peer.own("new");
    let all = described(&name, None);
    // No request names an unknown partition, because Apache Kafka does not always answer it.
    for version in 0..=1 {
        peer.ask_once("before the first fetch", &all, version)?;
        peer.ask_once("unknown topic", &described(&name, Some((&unknown, &[0]))), version)?;
        peer.ask_once("unknown group", &described(&unknown, Some((&name, &[0]))), version)?;
        peer.ask_once("all of an unknown group", &described(&unknown, None), version)?;
    }
    peer.ask_once("altered with a member", &altered(&name, &name, PartitionIndex(0), Offset(1)), ApiVersion(0))?;
    peer.ask_once("deleted with a member", &deleted(&name, &name), ApiVersion(0))?;
    for (step, group) in [("with a member", &name), ("of an unknown group", &unknown)] {
        peer.ask_once(
            &format!("nothing altered {step}"),
            &altered(group, &name, PartitionIndex(0), Offset(1)).with_topics(Vec::new()),
            ApiVersion(0),
        )?;
        peer.ask_once(
            &format!("nothing deleted {step}"),
            &deleted(group, &name).with_topics(Vec::new()),
            ApiVersion(0),
        )?;
    }

    let mut worker = queue.worker(peer, "a")?;
    worker.fetch(peer, "fetched")?;
    worker.acknowledge(peer, "accepted", &[(0, 2, &[ACCEPT]), (6, 7, &[ACCEPT])])?;
    peer.ask_once("after accepting", &all, ApiVersion(1))?;
    worker.acknowledge(peer, "released", &[(3, 5, &[RELEASE]), (8, 9, &[RELEASE])])?;
    peer.ask_once("after releasing", &all, ApiVersion(1))?;
    worker.close(peer, "closed")?;
    queue.leave()?;

    for (step, request) in [
        ("altered", altered(&name, &name, PartitionIndex(0), Offset(2))),
        ("altered: unknown partition", altered(&name, &name, PartitionIndex(7), Offset(2))),
        ("altered: unknown topic", altered(&name, &unknown, PartitionIndex(0), Offset(2))),
        ("altered: no name", altered("", &name, PartitionIndex(0), Offset(2))),
        ("altered: new group", altered(&new, &name, PartitionIndex(0), Offset(2))),
    ] {
        peer.ask_once(step, &request, ApiVersion(0))?;
    }
    peer.ask_once("after altering", &all, ApiVersion(1))?;
    peer.ask_once("of the new group", &described(&new, None), ApiVersion(1))?;
    peer.ask_once("the new group", &members::described(&new), ApiVersion(1))?;
    // The worker joins the new group, because Apache Kafka's leader may still have the earlier state of the other.
    members::join(&mut queue.admin, &new, "a", &name)?;
    let mut worker = Worker::new(peer.admin()?, &new, "a", queue.topic_id);
    peer.note("fetched after altering", worker.poll()?.acquired_records);
    worker.acknowledge(peer, "accepted after altering", &[(2, 9, &[ACCEPT])])?;
    worker.close(peer, "closed again")?;

    for (step, request) in [
        ("deleted: unknown topic", deleted(&name, &unknown)),
        ("deleted: unknown group", deleted(&unknown, &name)),
        ("deleted: no name", deleted("", &name)),
        ("deleted", deleted(&name, &name)),
        ("deleted again", deleted(&name, &name)),
    ] {
        peer.ask_once(step, &request, ApiVersion(0))?;
    }
    peer.ask_once("after deleting", &all, ApiVersion(1))
}

/// A partition that is added to a topic of the group starts at offset 0, even if the group starts at the latest offset.
pub(in crate::differential) fn added(peer: &mut Peer) -> Result<()> {
    let Queue { name, mut admin, .. } = Queue::new(peer, "g", &[], &[("share.auto.offset.reset", "latest")])?;
    admin.call(&growth(&name, Partitions(3), None), ApiVersion(3))?;
    until(TIMEOUT, "the member has the added partition", || {
        let assignment = admin.call(&members::subscribe(&name, "a", Epoch(0), &name), ApiVersion(1)).ok()?.assignment?;
        assignment.topic_partitions.first()?.partitions.contains(&2).then_some(())
    })?;
    for partition in [0, 2] {
        let response = admin.call(&described(&name, Some((&name, &[partition]))), ApiVersion(1))?;
        peer.note(&format!("start of partition {partition}"), response.groups[0].topics[0].partitions[0].start_offset);
    }
    Ok(())
}
