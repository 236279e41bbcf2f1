//! Streams groups while their members change. The topology has one stateful task for each partition.

use anyhow::{Context, Result};
use kafka_protocol::messages::streams_group_heartbeat_request::{Endpoint, TaskIds, TaskOffset};
use lockgate_harness::arguments::{ApiVersion, Offset, Partitions};
use lockgate_harness::streams::{counting, join};
use lockgate_harness::wire::Connection;

use super::groups::text;
use super::offsets::commit;
use super::streams_groups::{Member, configure, described, settle};
use super::topics::create_topic;
use crate::differential::Peer;

fn member(group: &str, id: &str, topic: &str) -> Member {
    let mut topology = counting(topic);
    let stateful = topology.subtopologies.remove(1);
    topology.subtopologies[0].repartition_sink_topics.clear();
    topology.subtopologies[0].state_changelog_topics = stateful.state_changelog_topics;
    Member { request: join(group, id, topology) }
}

/// Compares the numbers of tasks after a heartbeat, and the epoch counted from `first`.
fn beat(peer: &mut Peer, connection: &mut Connection, step: &str, member: &mut Member, first: i32) -> Result<()> {
    member.beat(connection)?;
    let [active, standby] = member.tasks().map(|tasks| tasks.len());
    peer.note(step, format!("epoch {}, {active} active, {standby} standby", member.request.member_epoch - first));
    Ok(())
}

/// Tasks change between active and standby.
pub(super) fn roles(peer: &mut Peer) -> Result<()> {
    let admin = &mut peer.admin()?;
    let group = peer.own("g");
    let topic = peer.own("t");
    create_topic(admin, &topic, Partitions(2), &[])?;
    configure(peer, &group, "1")?;
    let mut a = member(&group, "a", &topic);
    let mut b = member(&group, "b", &topic);
    settle(admin, std::slice::from_mut(&mut a))?;

    let first = a.request.member_epoch;
    beat(peer, admin, "b joins", &mut b, first)?;
    beat(peer, admin, "a task of a becomes a standby", &mut a, first)?;
    beat(peer, admin, "b waits", &mut b, first)?;
    beat(peer, admin, "a has revoked", &mut a, first)?;
    beat(peer, admin, "b gets the task", &mut b, first)?;

    for (role, tasks) in ["active", "standby"].into_iter().zip(a.tasks()) {
        let (_, partition) = tasks.first().context("a lacks a task")?;
        let request = commit(&group, &topic, *partition, Offset(1)).with_member_id(text("a"));
        let response = admin.call(&request.with_generation_id_or_member_epoch(first), ApiVersion(9))?;
        peer.note(&format!("{role} task committed in an earlier epoch"), response.topics[0].partitions[0].error_code);
    }

    a.leave(admin)?;
    beat(peer, admin, "the standby of b becomes active", &mut b, first)?;
    beat(peer, admin, "b joins again", &mut member(&group, "b", &topic), first)?;
    b.request.active_tasks = Some(vec![TaskIds::default().with_subtopology_id(text("0")).with_partitions(vec![7])]);
    peer.note("unknown task", admin.call(&b.request, ApiVersion(0))?.error_code);
    Ok(())
}

/// Members start with state on their disks. The source topic is missing until all have joined.
pub(super) fn task_offsets(peer: &mut Peer) -> Result<()> {
    let admin = &mut peer.admin()?;
    let group = peer.own("g");
    let topic = peer.own("t");
    configure(peer, &group, "0")?;
    let offset = |partition, offset| {
        TaskOffset::default().with_subtopology_id(text("0")).with_partition(partition).with_offset(offset)
    };

    // Kafka drops the offsets in the heartbeat that creates the group.
    member(&group, "a", &topic).beat(admin)?;
    let mut members = Vec::new();
    for (id, partitions) in [("a", [4, 5]), ("b", [0, 1]), ("c", [2, 3])] {
        let mut member = member(&group, id, &topic);
        member.request.task_offsets = Some(partitions.map(|partition| offset(partition, 100)).to_vec());
        member.request.task_end_offsets = Some(vec![offset(partitions[0], 120)]);
        member.beat(admin)?;
        member.request.task_offsets = None;
        member.request.task_end_offsets = None;
        members.push(member);
    }

    create_topic(admin, &topic, Partitions(6), &[])?;
    settle(admin, &mut members)?;
    peer.note("tasks", Vec::from_iter(members.iter().map(Member::tasks)));

    members[0].request.task_offsets = Some(vec![offset(4, 110)]);
    members[0].beat(admin)?;
    let mut found = admin.call(&described(&group), ApiVersion(0))?.groups.remove(0).members;
    found.sort_by(|one, other| one.member_id.cmp(&other.member_id));
    for member in found {
        for (kind, offsets) in [("offsets", member.task_offsets), ("end offsets", member.task_end_offsets)] {
            let mut offsets = Vec::from_iter(offsets.iter().map(|task| (task.partition, task.offset)));
            offsets.sort_unstable();
            peer.note(&format!("{kind} of {}", member.member_id), offsets);
        }
    }
    Ok(())
}

/// Needs brokers that allow two members in a group. A static member returns to the full group.
pub(super) fn static_members(peer: &mut Peer) -> Result<()> {
    let admin = &mut peer.admin()?;
    let group = peer.own("g");
    let topic = peer.own("t");
    create_topic(admin, &topic, Partitions(2), &[])?;
    configure(peer, &group, "0")?;
    let instance = |id: &str, process: &str| {
        let mut member = member(&group, id, &topic);
        member.request.instance_id = Some(text("one"));
        member.request.process_id = Some(text(process));
        member.request.user_endpoint = Some(Endpoint::default().with_host(text(id)).with_port(80));
        member
    };

    let mut members = [instance("a", "same"), member(&group, "b", &topic)];
    settle(admin, &mut members)?;
    let first = members[0].request.member_epoch;
    peer.note("one too many", admin.call(&member(&group, "c", &topic).request, ApiVersion(0))?.error_code);
    beat(peer, admin, "b joins again", &mut member(&group, "b", &topic), first)?;

    for (id, process) in [("another endpoint", "same"), ("another process", "new")] {
        members[0].request.member_epoch = -2;
        members[0].beat(admin)?;
        members[0] = instance(id, process);
        beat(peer, admin, &format!("a returns with {id}"), &mut members[0], first)?;
    }
    Ok(())
}

/// Tasks read two topics of different sizes. Only the endpoint with the first task has a partition of the smaller one.
pub(super) fn endpoints(peer: &mut Peer) -> Result<()> {
    let admin = &mut peer.admin()?;
    let [group, wide, narrow] = ["g", "wide", "narrow"].map(|name| peer.own(name));
    create_topic(admin, &wide, Partitions(4), &[])?;
    create_topic(admin, &narrow, Partitions(1), &[])?;
    configure(peer, &group, "0")?;

    let mut members = ["a", "b"].map(|id| member(&group, id, &wide));
    for Member { request } in &mut members {
        request.user_endpoint = Some(Endpoint::default().with_host(request.member_id.clone()).with_port(80));
        request.topology.as_mut().context("no topology")?.subtopologies[0].source_topics.push(text(&narrow).into());
    }
    settle(admin, &mut members)?;

    members[0].request.endpoint_information_epoch = -1;
    let response = admin.call(&members[0].request, ApiVersion(0))?;
    let endpoints = response.partitions_by_user_endpoint.context("the response lacks the endpoints")?;
    for (name, topic) in [("wide", &wide), ("narrow", &narrow)] {
        let inputs = endpoints.iter().flat_map(|endpoint| &endpoint.active_partitions);
        let mut counts = Vec::from_iter(inputs.filter(|it| it.topic.as_str() == topic).map(|it| it.partitions.len()));
        counts.sort_unstable();
        peer.note(&format!("partitions of the {name} topic"), format!("{counts:?}"));
    }
    Ok(())
}
