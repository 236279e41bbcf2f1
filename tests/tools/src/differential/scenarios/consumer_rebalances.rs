//! Consumer groups while their members change. Kafka's epochs begin higher and its assignors choose other partitions, so
//! the scenarios compare numbers of partitions, and epochs counted from the group's first.

use anyhow::{Context, Result};
use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, JoinGroupRequest};
use lockgate_harness::arguments::{ABORT, ApiVersion, Epoch, Offset, PartitionIndex, Partitions};
use lockgate_harness::requests::topic_name;
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

use super::configs::{self, SET};
use super::consumer_groups::{described, enter};
use super::groups::{self, text};
use super::offsets::{commit, fetch};
use super::streams_groups::{GROUP_RESOURCE, TIMEOUT};
use super::topics::{create_topic, deletion};
use super::transactions::{begin, commit_offset, end, settle};
use crate::differential::Peer;

/// A member is its next heartbeat, in which it reports the last assignment as its own.
type Member = ConsumerGroupHeartbeatRequest;

fn partitions(member: &Member) -> Vec<i32> {
    member.topic_partitions.iter().flatten().flat_map(|topic| topic.partitions.clone()).collect()
}

struct Group<'a> {
    peer: &'a mut Peer,
    connection: Connection,
    id: String,
    first_epoch: Option<i32>,
}

impl<'a> Group<'a> {
    fn new(peer: &'a mut Peer, name: &str) -> Result<Self> {
        let id = peer.own(name);
        let mut connection = peer.admin()?;
        // This makes Kafka assign at once. Lockgate does that anyway, and refuses the config.
        let edits = [("consumer.assignment.interval.ms", SET, Some("0"))];
        connection.call(&configs::change(GROUP_RESOURCE, &id, &edits), ApiVersion(1))?;
        peer.settle()?;
        Ok(Self { peer, connection, id, first_epoch: None })
    }

    fn member(&self, id: &str, topics: &[&str]) -> Member {
        enter(&self.id, id, topics)
    }

    fn static_member(&self, id: &str, instance: &str, topics: &[&str]) -> Member {
        self.member(id, topics).with_instance_id(Some(text(instance)))
    }

    /// Sends a heartbeat that is not compared. Returns the error code.
    fn send(&mut self, member: &mut Member) -> Result<i16> {
        let response = self.connection.call(&*member, ApiVersion(1))?;
        if response.error_code != 0 {
            return Ok(response.error_code);
        }
        self.first_epoch.get_or_insert(response.member_epoch);
        member.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let owned =
                topics.map(|it| TopicPartitions::default().with_topic_id(it.topic_id).with_partitions(it.partitions));
            member.topic_partitions = Some(owned.collect());
        }
        Ok(0)
    }

    fn beat(&mut self, step: &str, member: &mut Member) -> Result<()> {
        let code = self.send(member)?;
        let epoch = (member.member_epoch > 0).then(|| member.member_epoch - self.first_epoch.unwrap_or(0));
        self.peer.note(step, format!("error {code}, epoch {epoch:?}, {} partitions", partitions(member).len()));
        Ok(())
    }

    /// Sends heartbeats until the member has this many partitions. Kafka resolves regular expressions in the background.
    fn await_partitions(&mut self, member: &mut Member, count: usize) -> Result<()> {
        let what = format!("the member has {count} partitions");
        until(TIMEOUT, &what, || (self.send(member).ok()? == 0 && partitions(member).len() == count).then_some(()))
    }

    fn settle(&mut self, members: &mut [Member]) -> Result<()> {
        for _ in 0..4 {
            for member in members.iter_mut() {
                self.send(member)?;
            }
        }
        Ok(())
    }

    fn leave(&mut self, member: &Member, Epoch(epoch): Epoch) -> Result<()> {
        self.send(&mut member.clone().with_member_epoch(epoch)).map(drop)
    }

    fn describe(&mut self, step: &str) -> Result<()> {
        let response = self.connection.call(&described(&[&self.id]), ApiVersion(1))?;
        let group = response.groups.first().context("the response lacks the group")?;
        let mut owned = Vec::new();
        let mut targets = Vec::new();
        for member in &group.members {
            owned.push(member.assignment.topic_partitions.iter().map(|it| it.partitions.len()).sum::<usize>());
            targets.push(member.target_assignment.topic_partitions.iter().map(|it| it.partitions.len()).sum::<usize>());
        }
        owned.sort_unstable();
        targets.sort_unstable();
        let epochs = [group.group_epoch, group.assignment_epoch].map(|epoch| epoch - self.first_epoch.unwrap_or(0));
        let state = format!("{} with {}", group.group_state, group.assignor_name);
        self.peer.note(step, format!("{state}, epochs {epochs:?}, partitions {owned:?}, targets {targets:?}"));
        Ok(())
    }

    /// Commits the partitions in one request.
    fn commit(
        &mut self,
        step: &str,
        member: &str,
        epoch: impl Into<Epoch>,
        topic: &str,
        partitions: &[i32],
    ) -> Result<()> {
        let Epoch(epoch) = epoch.into();
        let mut request = commit(&self.id, topic, PartitionIndex(0), Offset(1)).with_member_id(text(member));
        let template = request.topics[0].partitions.remove(0);
        request.topics[0].partitions.extend(partitions.iter().map(|it| template.clone().with_partition_index(*it)));
        let response = self.connection.call(&request.with_generation_id_or_member_epoch(epoch), ApiVersion(9))?;
        let results = response.topics.iter().flat_map(|topic| &topic.partitions);
        self.peer.note(step, Vec::from_iter(results.map(|partition| partition.error_code)));
        Ok(())
    }

    /// The JoinGroup request of a classic consumer.
    fn classic(&self, instance: &str, topic: &str) -> JoinGroupRequest {
        let mut subscription = BytesMut::new();
        subscription.put_i16(0);
        subscription.put_i32(1);
        subscription.put_i16(topic.len() as i16);
        subscription.put_slice(topic.as_bytes());
        subscription.put_i32(-1);
        let mut request = groups::join(&self.id, "", ApiVersion(5)).with_group_instance_id(Some(text(instance)));
        request.protocols[0].metadata = subscription.freeze();
        request.with_rebalance_timeout_ms(30_000)
    }

    fn join_classic(&mut self, step: &str, instance: &str, topic: &str) -> Result<()> {
        let response = self.connection.call(&self.classic(instance, topic), ApiVersion(5))?;
        self.peer.note(step, response.error_code);
        Ok(())
    }
}

/// Commits with an earlier epoch (KIP-1251).
pub(super) fn earlier_epochs(peer: &mut Peer) -> Result<()> {
    let topic = peer.own("t");
    create_topic(&mut peer.admin()?, &topic, Partitions(4), &[])?;
    let mut group = Group::new(peer, "g")?;
    let mut a = group.static_member("a", "one", &[&topic]);
    let mut b = group.member("b", &[&topic]);

    group.beat("a joins", &mut a)?;
    let first = a.member_epoch;
    group.beat("b joins", &mut b)?;
    group.beat("a has to revoke", &mut a)?;
    let kept = partitions(&a)[0];
    let moved = (0..4).find(|partition| !partitions(&a).contains(partition)).context("a keeps all partitions")?;
    group.describe("described while a revokes")?;
    group.beat("a has revoked", &mut a)?;

    group.commit("kept partition", "a", first, &topic, &[kept])?;
    group.commit("revoked partition", "a", first, &topic, &[moved])?;
    group.commit("both partitions", "a", first, &topic, &[kept, moved])?;
    group.commit("before the assignment", "a", first - 1, &topic, &[kept])?;
    group.commit("later epoch", "a", first + 7, &topic, &[kept])?;

    let mut fetched = fetch(&group.id, Some(&[]), ApiVersion(9));
    fetched.groups[0].member_id = Some(text("a"));
    fetched.groups[0].member_epoch = first;
    group.peer.ask_once("offsets fetched", &fetched, ApiVersion(9))?;

    group.leave(&b, Epoch(-1))?;
    group.beat("a gets all back", &mut a)?;
    group.commit("returned partition", "a", first + 1, &topic, &[moved])?;

    group.beat("c joins", &mut group.member("c", &[&topic]))?;
    group.beat("a has to revoke again", &mut a)?;
    group.commit("while revoking", "a", first, &topic, &[kept])?;
    group.beat("d joins", &mut group.member("d", &[&topic]))?;
    group.beat("e joins", &mut group.member("e", &[&topic]))?;
    group.beat("a has to revoke twice in a row", &mut a)?;
    group.beat("a has revoked twice", &mut a)?;

    group.leave(&a, Epoch(-2))?;
    let mut back = group.static_member("back", "one", &[&topic]);
    group.beat("a returns", &mut back)?;
    group.commit("after the return", "back", Epoch(0), &topic, &partitions(&back))?;
    group.commit("replaced member", "a", a.member_epoch, &topic, &partitions(&back))
}

/// Transactional commits with an earlier epoch, and for a group that does not exist.
pub(super) fn transactions(peer: &mut Peer) -> Result<()> {
    let [topic, other, name, unknown] = ["t", "other", "producer", "unknown"].map(|name| peer.own(name));
    let topic_id = create_topic(&mut peer.admin()?, &topic, Partitions(1), &[])?;
    let mut group = Group::new(peer, "g")?;
    let mut a = group.member("a", &[&topic]);
    group.beat("a joins", &mut a)?;
    let first = a.member_epoch;
    group.beat("b joins", &mut group.member("b", &[&other]))?;
    group.beat("a keeps its partition", &mut a)?;

    let Group { peer, mut connection, id, .. } = group;
    for (step, group, epoch) in [("earlier", &id, first), ("too early", &id, first - 1), ("no group", &unknown, first)]
    {
        let producer = begin(peer, &mut connection, &name, ApiVersion(5))?;
        let mut request = commit_offset(&name, producer, group, &topic)
            .with_member_id(text("a"))
            .with_generation_id_or_member_epoch(epoch);
        peer.ask(&mut connection, step, &request, ApiVersion(5))?;
        request.topics = request.topics.into_iter().map(|topic| topic.with_topic_id(topic_id)).collect();
        let response = peer.call(&mut connection, &request, ApiVersion(6))?;
        peer.note(&format!("{step} v6"), response.topics[0].partitions[0].error_code);
        connection.call(&end(&name, producer, ABORT), ApiVersion(5))?;
        settle(peer, &mut connection, &name)?;
    }
    Ok(())
}

/// Static members change the assignor. With three topics of one partition, the two assignors differ most.
pub(super) fn assignors(peer: &mut Peer) -> Result<()> {
    let names = ["t", "u", "v"].map(|name| peer.own(name));
    let topics = names.each_ref().map(String::as_str);
    for topic in topics {
        create_topic(&mut peer.admin()?, topic, Partitions(1), &[])?;
    }

    let mut group = Group::new(peer, "g")?;
    let instances = ["a", "b", "c"];
    let member = |group: &Group, instance: &str, assignor: &str| {
        group
            .static_member(&format!("{instance}-{assignor}"), instance, &topics)
            .with_server_assignor(Some(text(assignor)))
    };
    let mut members = instances.map(|instance| member(&group, instance, "uniform"));
    group.settle(&mut members)?;
    group.describe("at first")?;

    for (index, instance) in instances.into_iter().enumerate() {
        group.leave(&members[index], Epoch(-2))?;
        members[index] = member(&group, instance, "range");
        group.settle(&mut members)?;
        group.describe(&format!("{instance} has restarted"))?;
    }

    for member in &members {
        group.leave(member, Epoch(-1))?;
    }
    group.describe("empty")
}

/// The partitions do not divide evenly, and the uniform assignor leaves the extra ones where they are.
pub(super) fn kept_partitions(peer: &mut Peer) -> Result<()> {
    let topic = peer.own("t");
    create_topic(&mut peer.admin()?, &topic, Partitions(7), &[])?;
    let mut group = Group::new(peer, "g")?;
    let mut members = Vec::new();
    for step in ["+c", "+b", "+d", "+a", "+e", "-", "-", "-"] {
        match step.strip_prefix('+') {
            Some(id) => members.push(group.member(id, &[&topic])),
            None => group.leave(&members.remove(0), Epoch(-1))?,
        }
        let before: Vec<_> = members.iter().map(partitions).collect();
        group.settle(&mut members)?;
        let mut revoked = 0;
        for (member, had) in members.iter().zip(before) {
            revoked += had.iter().filter(|partition| !partitions(member).contains(partition)).count();
        }
        let name = format!("{step} with {} members", members.len());
        group.peer.note(&format!("{name}: revoked partitions"), revoked);
        group.describe(&name)?;
    }
    Ok(())
}

/// Subscriptions that change, and members that join again with epoch 0.
pub(super) fn subscriptions(peer: &mut Peer) -> Result<()> {
    let [wide, narrow, doomed] = ["wide", "narrow", "doomed"].map(|name| peer.own(name));
    for (topic, partitions) in [(&wide, 4), (&narrow, 1), (&doomed, 2)] {
        create_topic(&mut peer.admin()?, topic, partitions, &[])?;
    }

    let mut group = Group::new(peer, "names")?;
    let mut a = group.member("a", &[&wide, &narrow]);
    let mut b = group.member("b", &[&wide]);
    group.beat("a joins", &mut a)?;
    group.beat("a joins again when stable", &mut group.member("a", &[&wide, &narrow]))?;
    group.beat("b joins", &mut b)?;
    group.beat("b joins again while it waits", &mut group.member("b", &[&wide]))?;
    group.send(&mut a.clone())?;
    a.subscribed_topic_names = Some(vec![topic_name(&narrow)]);
    group.beat("a leaves a topic while it revokes", &mut a)?;
    group.describe("described while a revokes")?;
    group.beat("a joins again while it revokes", &mut group.member("a", &[&narrow]))?;
    group.beat("b gets the topic", &mut b)?;

    let mut group = Group::new(peer, "pattern")?;
    let pattern = format!("{wide}|{doomed}");
    let mut a = group.member("a", &[&narrow]).with_subscribed_topic_regex(Some(text(&pattern)));
    group.await_partitions(&mut a, 7)?;
    group.connection.call(&deletion(&[&doomed]), ApiVersion(5))?;
    group.await_partitions(&mut a, 5)?;
    group.settle(std::slice::from_mut(&mut a))?;
    group.first_epoch = Some(a.member_epoch);
    a.subscribed_topic_regex = Some(text(""));
    group.beat("the pattern is removed", &mut a)?;
    group.describe("described without the pattern")
}

/// Classic members in a consumer group.
pub(super) fn mixed(peer: &mut Peer) -> Result<()> {
    let [topic, other] = ["t", "other"].map(|name| peer.own(name));
    create_topic(&mut peer.admin()?, &topic, Partitions(1), &[])?;
    create_topic(&mut peer.admin()?, &other, Partitions(2), &[])?;
    let mut group = Group::new(peer, "g")?;
    let id = group.id.clone();
    let mut a = group.static_member("a", "one", &[&topic]).with_subscribed_topic_regex(Some(text(&other)));
    group.await_partitions(&mut a, 3)?;
    group.first_epoch = Some(a.member_epoch);
    let mut b = group.static_member("b", "two", &["nothing"]);
    group.beat("b joins", &mut b)?;

    let mut malformed = group.classic("three", &topic);
    malformed.protocols[0].metadata.truncate(3);
    let refused = group.connection.call(&malformed, ApiVersion(5))?;
    group.peer.note("malformed subscription", refused.error_code);

    group.leave(&a, Epoch(-2))?;
    let join = group.classic("one", &topic);
    let first = group.connection.call(&join, ApiVersion(5))?;
    group.describe("a classic member has replaced one with a pattern")?;

    let mut c = group.member("c", &["nothing"]);
    group.beat("c joins", &mut c)?;
    let second = group.connection.call(&join.with_member_id(first.member_id.clone()), ApiVersion(5))?;
    group.commit("earlier generation", &first.member_id, first.generation_id, &topic, &[0])?;
    group.commit("earlier generation of another topic", &first.member_id, first.generation_id, &other, &[0])?;
    group.connection.call(&groups::sync(&id, &second.member_id, second.generation_id, &[]), ApiVersion(3))?;
    group.leave(&c, Epoch(-1))?;
    group.peer.ask_once(
        "heartbeat after c has left",
        &groups::heartbeat(&id, &second.member_id, second.generation_id),
        ApiVersion(4),
    )?;

    let mut group = Group::new(peer, "downgraded")?;
    let mut a = group.static_member("a", "one", &[&topic]);
    group.send(&mut a)?;
    group.leave(&a, Epoch(-2))?;
    let joined = group.connection.call(&group.classic("one", &topic), ApiVersion(5))?;
    let heartbeat = groups::heartbeat(&group.id, &joined.member_id, joined.generation_id);
    group.peer.ask_once("heartbeat after the downgrade", &heartbeat, ApiVersion(4))
}

/// Needs brokers that allow two members in a group, and no migration.
pub(super) fn limits(peer: &mut Peer) -> Result<()> {
    let topic = peer.own("t");
    create_topic(&mut peer.admin()?, &topic, Partitions(2), &[])?;
    let mut group = Group::new(peer, "g")?;
    let mut a = group.static_member("a", "one", &[&topic]);
    let mut b = group.member("b", &[&topic]);

    group.beat("a joins", &mut a)?;
    group.join_classic("a classic member joins", "classic", &topic)?;
    group.beat("b joins", &mut b)?;
    group.beat("one too many", &mut group.static_member("c", "two", &[&topic]))?;
    group.beat("b joins again", &mut group.member("b", &[&topic]))?;
    group.beat("the instance is in use", &mut group.static_member("back", "one", &[&topic]))?;

    group.leave(&a, Epoch(-2))?;
    group.join_classic("a classic member replaces a", "one", &topic)?;
    let mut back = group.static_member("back", "one", &[&topic]);
    group.beat("a returns", &mut back)?;
    group.leave(&back, Epoch(-1))?;
    group.leave(&b, Epoch(-1))?;
    group.join_classic("a classic member joins the empty group", "classic", &topic)
}
