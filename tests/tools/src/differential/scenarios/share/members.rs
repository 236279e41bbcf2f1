//! Heartbeats and descriptions, and share groups in the APIs of other kinds of groups.

use anyhow::Result;
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ListGroupsRequest, OffsetDeleteRequest,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
};
use lockgate_harness::arguments::{ABORT, ApiVersion, Epoch, Generation, Offset, PartitionIndex};
use lockgate_harness::requests::{self, topic_name, when_loaded};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, check};

use super::offsets;
use super::queue::{Queue, TIMEOUT};
use crate::differential::Peer;
use crate::differential::scenarios::groups::{self, deletion, group_id, text};
use crate::differential::scenarios::offsets::{commit, fetch};
use crate::differential::scenarios::{consumer_groups, transactions};

pub(crate) fn beat(group: &str, member: &str, epoch: impl Into<Epoch>) -> ShareGroupHeartbeatRequest {
    let Epoch(epoch) = epoch.into();
    ShareGroupHeartbeatRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(text(member))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(None)
}

pub(super) fn subscribe(group: &str, member: &str, epoch: impl Into<Epoch>, topic: &str) -> ShareGroupHeartbeatRequest {
    let Epoch(epoch) = epoch.into();
    beat(group, member, epoch).with_subscribed_topic_names(Some(vec![topic_name(topic)]))
}

/// Returns the member's epoch once it has partitions. Apache Kafka assigns none before it has stored their state.
pub(crate) fn join(connection: &mut Connection, group: &str, member: &str, topic: &str) -> Result<i32> {
    let mut epoch = 0;
    let mut assigned = || -> Result<Option<i32>> {
        let answer = when_loaded(
            || connection.call(&subscribe(group, member, epoch, topic), ApiVersion(1)),
            |answer| answer.error_code,
        )?;
        check(answer.error_code, "ShareGroupHeartbeat")?;
        epoch = answer.member_epoch;
        Ok(answer.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty()).then_some(epoch))
    };
    until(TIMEOUT, "the member has partitions", || assigned().transpose())?
}

pub(super) fn described(group: &str) -> ShareGroupDescribeRequest {
    ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(group)])
}

pub(in crate::differential) fn lifecycle(peer: &mut Peer) -> Result<()> {
    let mut queue = Queue::new(peer, "g", &[], &[])?;
    let group = queue.name.clone();
    let unknown = peer.own("nothing");
    let epoch = peer
        .ask(&mut queue.admin, "joined again", &subscribe(&group, "a", Epoch(0), &group), ApiVersion(1))?
        .member_epoch;
    for (step, request) in [
        ("quiet", beat(&group, "a", epoch)),
        ("same subscription", subscribe(&group, "a", epoch, &group)),
        ("rack", beat(&group, "a", epoch).with_rack_id(Some(text("north")))),
        ("epoch too new", beat(&group, "a", epoch + 7)),
        ("epoch -2", beat(&group, "a", Epoch(-2))),
        ("stranger", beat(&group, "z", epoch)),
        ("stranger leaves", beat(&group, "z", Epoch(-1))),
        ("unknown group", beat(&unknown, "a", epoch)),
        ("unknown group left", beat(&unknown, "a", Epoch(-1))),
        ("no group", subscribe("", "z", Epoch(0), &group)),
        ("no member", subscribe(&group, "", Epoch(0), &group)),
        ("long member", subscribe(&group, &"z".repeat(37), Epoch(0), &group)),
        ("null topics", beat(&group, "z", Epoch(0))),
        ("no topics", beat(&group, "z", Epoch(0)).with_subscribed_topic_names(Some(Vec::new()))),
        ("empty rack", subscribe(&group, "z", Epoch(0), &group).with_rack_id(Some(text("")))),
    ] {
        peer.ask_once(step, &request, ApiVersion(1))?;
    }
    peer.ask_once("described", &described(&group).with_include_authorized_operations(true), ApiVersion(1))?;
    peer.ask_once("described: unknown", &described(&unknown), ApiVersion(1))?;
    peer.ask_once("described: no name", &described(""), ApiVersion(1))?;
    listed(peer, &mut queue)?;

    // Which member gets which partition is up to the assignor.
    join(&mut queue.admin, &group, "b", &group)?;
    queue.admin.call(&beat(&group, "a", epoch), ApiVersion(1))?;
    let answer = queue.admin.call(&described(&group), ApiVersion(1))?;
    let members = answer.groups.iter().flat_map(|group| &group.members);
    let topics = members.flat_map(|member| &member.assignment.topic_partitions);
    let mut assigned: Vec<_> = topics.map(|topic| topic.partitions.clone()).collect();
    assigned.sort();
    peer.note("two members", assigned);

    peer.ask_once("deleted with members", &deletion(&[&group]), ApiVersion(2))?;
    peer.ask_once("left", &beat(&group, "b", Epoch(-1)), ApiVersion(1))?;
    queue.leave()?;
    peer.ask_once("described when empty", &described(&group), ApiVersion(1))?;
    listed(peer, &mut queue)?;
    peer.ask_once("deleted", &deletion(&[&group]), ApiVersion(2))?;
    peer.ask_once("described when deleted", &described(&group), ApiVersion(1))
}

fn listed(peer: &mut Peer, queue: &mut Queue) -> Result<()> {
    for kind in ["share", "consumer", "classic"] {
        let answer =
            queue.admin.call(&ListGroupsRequest::default().with_types_filter(vec![text(kind)]), ApiVersion(5))?;
        let own = answer.groups.iter().find(|group| group.group_id.as_str() == queue.name);
        peer.note(&format!("listed as {kind}"), own);
    }
    Ok(())
}

pub(in crate::differential) fn other_kinds(peer: &mut Peer) -> Result<()> {
    let mut queue = Queue::new(peer, "g", &[], &[])?;
    as_other_kind(peer, &mut queue, "busy")?;
    queue.leave()?;
    as_other_kind(peer, &mut queue, "empty")?;

    let classic = peer.own("classic");
    let topic = &queue.name;
    requests::commit(&mut queue.admin, &classic, topic, Offset(0))?;
    peer.ask_once("classic: heartbeat", &subscribe(&classic, "a", Epoch(0), topic), ApiVersion(1))?;
    peer.ask_once("classic: described", &described(&classic), ApiVersion(1))?;
    peer.ask_once("classic: offsets", &offsets::described(&classic, Some((topic, &[0]))), ApiVersion(1))?;
    peer.ask_once(
        "classic: offsets altered",
        &offsets::altered(&classic, topic, PartitionIndex(0), Offset(0)),
        ApiVersion(0),
    )?;
    peer.ask_once("classic: offsets deleted", &offsets::deleted(&classic, topic), ApiVersion(0))
}

fn as_other_kind(peer: &mut Peer, queue: &mut Queue, state: &str) -> Result<()> {
    let name = queue.name.as_str();
    let step = |step: &str| format!("{state}: {step}");
    for version in [5, 6] {
        peer.ask_once(
            &step("described"),
            &DescribeGroupsRequest::default().with_groups(vec![group_id(name)]),
            version,
        )?;
    }
    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(name)]);
    peer.ask_once(&step("described as consumer group"), &describe, ApiVersion(1))?;
    peer.ask_once(
        &step("consumer heartbeat"),
        &consumer_groups::enter(name, "AAAAAAAAAAAAAAAAAAAAAA", &[name]),
        ApiVersion(1),
    )?;

    peer.ask_once(&step("join"), &groups::join(name, "", ApiVersion(9)), ApiVersion(9))?;
    peer.ask_once(&step("sync"), &groups::sync(name, "a", Generation(1), &[]), ApiVersion(3))?;
    peer.ask_once(&step("heartbeat"), &groups::heartbeat(name, "a", Generation(1)), ApiVersion(3))?;
    peer.ask_once(&step("leave"), &groups::leave(name, "a", ApiVersion(5)), ApiVersion(5))?;

    peer.ask_once(&step("commit"), &commit(name, name, PartitionIndex(0), Offset(0)), ApiVersion(9))?;
    peer.ask_once(&step("offsets fetched"), &fetch(name, Some(&[(name, &[0])]), ApiVersion(9)), ApiVersion(9))?;
    let partitions = vec![OffsetDeleteRequestPartition::default()];
    let topic = OffsetDeleteRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions);
    let delete = OffsetDeleteRequest::default().with_group_id(group_id(name)).with_topics(vec![topic]);
    peer.ask_once(&step("offsets deleted"), &delete, ApiVersion(0))?;

    let id = peer.own(state);
    let producer = transactions::begin(peer, &mut queue.admin, &id, ApiVersion(4))?;
    check(
        queue.admin.call(&transactions::add_offsets(&id, producer, name), ApiVersion(3))?.error_code,
        "AddOffsetsToTxn",
    )?;
    peer.ask_once(
        &step("commit in a transaction"),
        &transactions::commit_offset(&id, producer, name, name),
        ApiVersion(3),
    )?;
    check(queue.admin.call(&transactions::end(&id, producer, ABORT), ApiVersion(3))?.error_code, "EndTxn")
}
