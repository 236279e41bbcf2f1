//! Streams groups (KIP-1071).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, Subtopology, TaskIds, Topology,
};
use kafka_protocol::messages::{
    ListGroupsRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest as Heartbeat,
    streams_group_heartbeat_response,
};
use lockgate_harness::arguments::{ApiVersion, Epoch, Offset, PartitionIndex, Partitions};
use lockgate_harness::streams::{beat, counting, join};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, check};

use super::access::{DESCRIBE, make_user};
use super::acls::{self, ALLOW, GROUP, LITERAL, READ, TOPIC};
use super::configs::{self, SET};
use super::groups::{self, alone, deletion, group_id, leave, text};
use super::offsets::{commit, fetch};
use super::topics::create_topic;
use super::{consumer_groups, users};
use crate::differential::Peer;

pub(super) const GROUP_RESOURCE: i8 = 32;
const CREATE: i8 = 5;
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The type and name of a resource, and an operation.
type Right<'a> = (i8, &'a str, i8);

pub(super) fn described(group: &str) -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest::default().with_group_ids(vec![group_id(group)])
}

/// A member that takes and gives up tasks as it is told.
pub(crate) struct Member {
    pub(crate) request: Heartbeat,
}

impl Member {
    pub(crate) fn new(group: &str, id: &str, topic: &str) -> Self {
        Self { request: join(group, id, counting(topic)) }
    }

    pub(crate) fn beat(&mut self, connection: &mut Connection) -> Result<()> {
        let response = connection.call(&self.request, ApiVersion(0))?;
        check(response.error_code, "StreamsGroupHeartbeat")?;
        let request = &mut self.request;
        request.member_epoch = response.member_epoch;
        request.topology = None;
        if response.active_tasks.is_some() {
            request.active_tasks = response.active_tasks.map(reported);
            request.standby_tasks = response.standby_tasks.map(reported);
        }
        Ok(())
    }

    pub(crate) fn leave(mut self, connection: &mut Connection) -> Result<()> {
        self.request.member_epoch = -1;
        self.beat(connection)
    }

    /// Active and standby tasks.
    pub(super) fn tasks(&self) -> [BTreeSet<(String, i32)>; 2] {
        let tasks =
            |ids: &TaskIds| Vec::from_iter(ids.partitions.iter().map(|it| (ids.subtopology_id.to_string(), *it)));
        [&self.request.active_tasks, &self.request.standby_tasks]
            .map(|ids| ids.iter().flatten().flat_map(tasks).collect())
    }
}

/// The assigned tasks as a member reports them.
fn reported(assigned: Vec<streams_group_heartbeat_response::TaskIds>) -> Vec<TaskIds> {
    assigned
        .into_iter()
        .map(|ids| TaskIds::default().with_subtopology_id(ids.subtopology_id).with_partitions(ids.partitions))
        .collect()
}

/// Sends heartbeats until the group is stable and has tasks.
pub(crate) fn settle(connection: &mut Connection, members: &mut [Member]) -> Result<()> {
    let mut round = || {
        members.iter_mut().try_for_each(|member| member.beat(connection))?;
        let response = connection.call(&described(&members[0].request.group_id), ApiVersion(0))?;
        let has_tasks = members.iter().all(|member| !member.tasks()[0].is_empty());
        anyhow::Ok(has_tasks && response.groups.first().context("no group")?.group_state.as_str() == "Stable")
    };
    until(TIMEOUT, "the streams group is stable", || round().map(|is_done| is_done.then_some(())).transpose())?
}

/// Makes assignments immediate.
pub(super) fn configure(peer: &mut Peer, group: &str, standbys: &str) -> Result<()> {
    let edits = [
        ("streams.initial.rebalance.delay.ms", SET, Some("0")),
        ("streams.assignment.interval.ms", SET, Some("0")),
        ("streams.num.standby.replicas", SET, Some(standbys)),
    ];
    peer.ask_once(&format!("{standbys} standbys"), &configs::change(GROUP_RESOURCE, group, &edits), ApiVersion(1))?;
    peer.settle()
}

/// One member, in a group that was classic before and is so afterwards.
pub(super) fn lifecycle(peer: &mut Peer) -> Result<()> {
    let mut admin = peer.admin()?;
    for version in 0..=1 {
        let group = peer.own(&format!("g{version}"));
        let topic = peer.own(&format!("t{version}"));
        create_topic(&mut admin, &topic, Partitions(2), &[])?;
        configure(peer, &group, "0")?;
        admin.call(&commit(&group, &topic, PartitionIndex(0), Offset(5)), ApiVersion(8))?;

        let mut members = [Member::new(&group, "a", &topic)];
        members[0].request.user_endpoint = Some(Endpoint::default().with_host(text("a")).with_port(80));
        peer.ask(&mut admin, "joined", &members[0].request, version)?;
        settle(&mut admin, &mut members)?;
        let epoch = members[0].request.member_epoch;

        peer.ask(&mut admin, "quiet", &beat(&group, "a", epoch), version)?;
        peer.ask(&mut admin, "epoch too new", &beat(&group, "a", epoch + 7), version)?;
        peer.ask(&mut admin, "stranger", &beat(&group, "b", epoch), version)?;
        peer.ask(&mut admin, "unknown group", &beat(&peer.own("nothing"), "a", epoch), version)?;

        peer.ask(&mut admin, "described", &described(&group), version)?;
        let listed =
            admin.call(&ListGroupsRequest::default().with_types_filter(vec![text("streams")]), ApiVersion(5))?;
        peer.note("listed", listed.groups.iter().find(|it| **it.group_id == *group));
        for name in ["changelog", "repartition"] {
            peer.ask_once(
                name,
                &configs::describe(configs::TOPIC, &format!("{topic}-{name}"), Some(&["cleanup.policy"])),
                ApiVersion(4),
            )?;
        }

        peer.ask_once("offsets of the classic group", &fetch(&group, None, ApiVersion(9)), ApiVersion(9))?;
        for (step, member, epoch) in
            [("its", "a", epoch), ("a later", "a", epoch + 1), ("no", "", -1), ("a stranger's", "b", epoch)]
        {
            let request = commit(&group, &topic, PartitionIndex(1), Offset(7)).with_member_id(text(member));
            peer.ask_once(
                &format!("committed in {step} epoch"),
                &request.with_generation_id_or_member_epoch(epoch),
                ApiVersion(9),
            )?;
        }

        peer.ask_once("a classic member", &groups::join(&group, "", ApiVersion(3)), ApiVersion(3))?;
        peer.ask_once("a consumer", &consumer_groups::enter(&group, "c", &[&topic]), ApiVersion(1))?;
        peer.ask_once("deleted with a member", &deletion(&[&group]), ApiVersion(2))?;

        peer.ask(&mut admin, "shutdown", &beat(&group, "a", epoch).with_shutdown_application(true), version)?;
        peer.ask(&mut admin, "left", &beat(&group, "a", Epoch(-1)), version)?;
        peer.ask(&mut admin, "left again", &beat(&group, "a", Epoch(-1)), version)?;
        peer.ask(&mut admin, "described when empty", &described(&group), version)?;

        let (member, _) = alone(&mut admin, &group)?;
        peer.ask(&mut admin, "described when classic", &described(&group), version)?;
        peer.ask(&mut admin, "joined when classic", &join(&group, "a", counting(&topic)), version)?;
        peer.ask_once("offsets when classic", &fetch(&group, None, ApiVersion(9)), ApiVersion(9))?;
        peer.ask(&mut admin, "left the classic group", &leave(&group, &member, ApiVersion(5)), ApiVersion(5))?;
        peer.ask(&mut admin, "deleted", &deletion(&[&group]), ApiVersion(2))?;
    }
    Ok(())
}

/// Refused heartbeats, and topics that do not fit.
pub(super) fn refused(peer: &mut Peer) -> Result<()> {
    let group = peer.own("g");
    let topic = peer.own("t");
    let other = peer.own("other");
    create_topic(&mut peer.admin()?, &topic, Partitions(2), &[])?;
    create_topic(&mut peer.admin()?, &other, Partitions(3), &[])?;
    configure(peer, &group, "0")?;

    let good = || join(&group, "a", counting(&topic));
    let tasks = Some(vec![TaskIds::default().with_subtopology_id(text("0")).with_partitions(vec![0])]);
    let reading = |names: &[&str]| {
        Subtopology::default().with_source_topics(names.iter().map(|name| text(name).into()).collect())
    };
    let with = |group: &str, subtopology| join(group, "a", Topology::default().with_subtopologies(vec![subtopology]));
    let mut sized = counting(&topic);
    sized.subtopologies[1].state_changelog_topics[0].partitions = 2;
    for (step, request) in [
        ("no group", join("", "a", counting(&topic))),
        ("no member", join(&group, "", counting(&topic))),
        ("empty rack", good().with_rack_id(Some(text("")))),
        ("no timeout", good().with_rebalance_timeout_ms(-1)),
        ("no topology", good().with_topology(None)),
        ("owning from the start", good().with_active_tasks(tasks.clone())),
        ("only active tasks", beat(&group, "a", Epoch(1)).with_active_tasks(tasks)),
        ("topology later", good().with_member_epoch(1)),
        ("epoch -3", beat(&group, "a", Epoch(-3))),
        ("changelog with partitions", join(&group, "a", sized)),
        ("internal topic", with(&group, reading(&["__consumer_offsets"]))),
        ("invalid topic", with(&group, reading(&["a b"]))),
        ("pattern", with(&group, reading(&[]).with_source_topic_regex(vec![text("a.*")]))),
    ] {
        peer.ask_once(step, &request, ApiVersion(0))?;
    }

    let copartition_groups = vec![CopartitionGroup::default().with_source_topics(vec![0, 1])];
    let unequal = reading(&[&topic, &other]).with_copartition_groups(copartition_groups);
    for (step, subtopology) in [("missing", reading(&[&peer.own("nothing")])), ("unequal", unequal)] {
        let group = peer.own(step);
        configure(peer, &group, "0")?;
        peer.ask_once(&format!("{step} topics"), &with(&group, subtopology), ApiVersion(0))?;
        peer.ask_once(&format!("{step} described"), &described(&group), ApiVersion(0))?;
        peer.ask_once(&format!("{step} with another topology"), &join(&group, "b", counting(&topic)), ApiVersion(0))?;
        peer.ask_once(&format!("{step} left"), &beat(&group, "a", Epoch(-1)), ApiVersion(0))?;
    }

    let many = peer.own("many");
    configure(peer, &many, "0")?;
    let absent = ["a", "b", "c", "d", "e"].map(|name| peer.own(name));
    let response = peer.admin()?.call(&with(&many, reading(&absent.each_ref().map(String::as_str))), ApiVersion(0))?;
    let status = response.status.iter().flatten().next().context("the response lacks a status")?;
    peer.note("many missing topics", status.status_detail.as_str());
    peer.ask_once("described: nothing", &described(&peer.own("nothing")), ApiVersion(0))?;
    peer.ask_once("described: no name", &described(""), ApiVersion(0))
}

/// Members come and go. Which member gets which task is arbitrary, so numbers are compared.
pub(super) fn settled(peer: &mut Peer) -> Result<()> {
    let mut admin = peer.admin()?;
    let group = peer.own("g");
    let topic = peer.own("t");
    create_topic(&mut admin, &topic, Partitions(6), &[])?;
    configure(peer, &group, "1")?;

    let mut members: Vec<Member> = Vec::new();
    for step in ["+a1", "+b1", "+c1", "+a2", "+b2", "+c2", "-", "-", "-", "-"] {
        match step.strip_prefix('+') {
            Some(id) => {
                members.push(Member::new(&group, id, &topic));
                if let Some(member) = members.last_mut() {
                    member.request.process_id = Some(text(&id[..1]));
                }
            }
            None => members.remove(0).leave(&mut admin)?,
        }
        let before: Vec<_> = members.iter().map(Member::tasks).collect();
        settle(&mut admin, &mut members)?;

        let mut loads = Vec::new();
        let mut revoked = 0;
        let mut processes = BTreeMap::<_, Vec<_>>::new();
        for (member, [had, _]) in members.iter().zip(before) {
            let [active, standby] = member.tasks();
            loads.push(active.len());
            revoked += had.difference(&active).count();
            for task in active.into_iter().chain(standby) {
                processes.entry(task).or_default().push(member.request.process_id.clone());
            }
        }

        loads.sort_unstable();
        let name = format!("{step} with {} members", members.len());
        peer.note(&format!("{name}: active tasks"), loads);
        peer.note(&format!("{name}: revoked tasks"), revoked);
        let copies = processes.iter().map(|(task, all)| (task, all.len(), BTreeSet::from_iter(all).len()));
        peer.note(&format!("{name}: copies and their processes"), Vec::from_iter(copies));
    }
    members.into_iter().try_for_each(|member| member.leave(&mut admin))
}

/// A user gets one right after the other.
pub(super) fn rights(peer: &mut Peer) -> Result<()> {
    let mut admin = peer.admin()?;
    let group = peer.own("g");
    let topic = peer.own("t");
    let repartition = format!("{topic}-repartition");
    let changelog = format!("{topic}-changelog");
    create_topic(&mut admin, &topic, Partitions(2), &[])?;
    configure(peer, &group, "0")?;
    let login = make_user(peer, &peer.own("user"))?;
    let principal = format!("User:{}", login.user);

    let steps: [(&str, &[Right]); 5] = [
        ("nothing", &[(TOPIC, "unrelated", DESCRIBE)]),
        ("group", &[(GROUP, &group, READ)]),
        ("source", &[(TOPIC, &topic, READ)]),
        ("internal topics", &[(TOPIC, &repartition, DESCRIBE), (TOPIC, &changelog, DESCRIBE)]),
        ("creation", &[(TOPIC, &repartition, CREATE), (TOPIC, &changelog, CREATE)]),
    ];
    for (step, rights) in steps {
        let bindings =
            rights.iter().map(|(kind, name, it)| (*kind, *name, LITERAL, principal.as_str(), "*", *it, ALLOW));
        peer.call(&mut admin, &acls::create(&Vec::from_iter(bindings)), ApiVersion(3))?;
        // This request also waits until the broker has the user and its ACLs.
        peer.call(&mut admin, &users::described(Some(&[&login.user])), ApiVersion(0))?;
        let mut user = peer.user(&login)?;
        peer.ask(&mut user, &format!("{step}: joined"), &join(&group, "a", counting(&topic)), ApiVersion(0))?;
        peer.ask(&mut user, &format!("{step}: described"), &described(&group), ApiVersion(0))?;
        let request = configs::describe(configs::TOPIC, &changelog, Some(&["cleanup.policy"]));
        let is_expected = |code| (code == 0) == (step == "creation");
        peer.await_answer(&mut admin, &request, ApiVersion(4), |response| is_expected(response.results[0].error_code))?;
    }
    peer.ask(&mut admin, "left", &beat(&group, "a", Epoch(-1)), ApiVersion(0)).map(drop)
}
