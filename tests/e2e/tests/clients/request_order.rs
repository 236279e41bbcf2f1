//! No answer shows an older state than an earlier answer on its connection, and the requests of groups still do not wait for a fetch.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    BrokerId, ConsumerGroupHeartbeatRequest, FetchRequest, GroupId, JoinGroupRequest, ListOffsetsRequest,
    OffsetCommitRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use lockgate_harness::arguments::{
    ApiVersion, BrokerIndex, Epoch, MaxBytes, Offset, PartitionIndex, Partitions, WaitMs,
};
use lockgate_harness::batch::{Batch, parse};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::moves::{ClusterMetadata, OFFSETS_TOPIC, coordinator_partition};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{FETCH, commit, committed, fetch_request, produce, topic_name};
use lockgate_harness::streams::{Streams, beat, counting, join, output_tail};
use lockgate_harness::wire::{Connection, check};
use lockgate_harness::{longer, step, until};
use rand::RngExt;

const TIMEOUT: Duration = Duration::from_secs(150);
const TOPIC: &str = "ordered";
const LIST_OFFSETS: i16 = 6;
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 7;
/// The last version in which a member joins with one request.
const JOIN_GROUP: i16 = 3;

fn start(brokers: usize) -> Result<Cluster> {
    let groups = vec!["initial_rebalance_delay_ms = 0".to_owned()];
    let cluster = Cluster::start(brokers, &Options { plaintext: true, groups, ..Options::default() })?;
    if brokers > 1 {
        cluster.settled()?;
    }
    Ok(cluster)
}

/// With the end 1 from a fetch and then the end 0 from ListOffsets, the task would take its lag for unknown, and halt.
#[test]
fn streams_task_continues_after_one_record_in_its_quiet_topic() -> Result<()> {
    let cluster = start(cluster::size())?;
    let operator = Operator::of(&cluster.brokers[0])?;
    for topic in ["quiet", "busy", "warm-up"] {
        operator.create_topic(topic, Partitions(1), &[])?;
    }
    let folder = tempfile::tempdir()?;
    let state = folder.path().join("state").display().to_string();
    let output = folder.path().join("output");
    let streams = Streams { bootstrap: cluster.brokers[0].plaintext_address().to_string(), login: None };
    let mut program = streams.start(&["QuietTopic", &state], &output)?;
    program.succeeds(TIMEOUT, "the task processes all records").with_context(|| output_tail(&output))
}

/// A broker that leads [`TOPIC`] and coordinates some groups.
struct Leader {
    cluster: Cluster,
    index: usize,
    groups: Vec<String>,
}

impl Leader {
    fn start() -> Result<Self> {
        let cluster = start(cluster::size())?;
        Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;
        let metadata = ClusterMetadata::of(&mut cluster.connect(BrokerIndex(0))?)?;
        let leader_of = |partition| metadata.leaders.get(&partition).map(|leader| leader.broker);
        let leader = leader_of((TOPIC.to_owned(), 0)).context("the topic has no leader")?;
        let index = cluster.brokers.iter().position(|broker| broker.address().port() == metadata.ports[&leader]);
        let mut groups: Vec<_> = (0..100).map(|number| format!("group-{number}")).collect();
        if cluster.brokers.len() > 1 {
            groups.retain(|group| leader_of(coordinator_partition(OFFSETS_TOPIC, group)) == Some(leader));
        }
        let leader = Self { index: index.context("the leader is unknown")?, cluster, groups };
        // This waits until the coordinator has loaded the groups.
        let mut connection = leader.connect()?;
        for group in &leader.groups[..4] {
            committed(&mut connection, group, TOPIC)?;
        }
        Ok(leader)
    }

    fn connect(&self) -> Result<Connection> {
        let connection = self.cluster.connect(self.index)?;
        connection.set_timeout(TIMEOUT)?;
        Ok(connection)
    }
}

/// A request that was sent without waiting for its answer.
struct Sent<R> {
    request: R,
    version: i16,
    correlation: i32,
}

fn send<R: Request>(connection: &mut Connection, request: R, version: impl Into<ApiVersion>) -> Result<Sent<R>> {
    let ApiVersion(version) = version.into();
    Ok(Sent { correlation: connection.send(&request, version)?, request, version })
}

impl<R: Request> Sent<R> {
    fn answer(&self, connection: &mut Connection) -> Result<R::Response> {
        connection.answer::<R>(self.version, self.correlation)
    }
}

fn group_id(group: &str) -> GroupId {
    GroupId(group.to_owned().into())
}

fn send_list_offsets(connection: &mut Connection) -> Result<Sent<ListOffsetsRequest>> {
    let latest = ListOffsetsPartition::default().with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![latest]);
    send(connection, ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]), LIST_OFFSETS)
}

fn listed_end(connection: &mut Connection, sent: &Sent<ListOffsetsRequest>) -> Result<i64> {
    let answer = sent.answer(connection)?;
    let partition = &answer.topics[0].partitions[0];
    check(partition.error_code, "ListOffsets")?;
    Ok(partition.offset)
}

fn send_commit(
    connection: &mut Connection,
    group: &str,
    offset: impl Into<Offset>,
) -> Result<Sent<OffsetCommitRequest>> {
    let Offset(offset) = offset.into();
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(group_id(group)).with_topics(vec![topic]);
    send(connection, request, OFFSET_COMMIT)
}

fn send_offset_fetch(connection: &mut Connection, group: &str) -> Result<Sent<OffsetFetchRequest>> {
    let topic = OffsetFetchRequestTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(Some(vec![topic]));
    send(connection, request, OFFSET_FETCH)
}

/// The committed offset, or 0 without one.
fn fetched_offset(connection: &mut Connection, sent: &Sent<OffsetFetchRequest>) -> Result<i64> {
    let answer = sent.answer(connection)?;
    check(answer.error_code, "OffsetFetch")?;
    Ok(answer.topics[0].partitions[0].committed_offset.max(0))
}

/// A request of the reading connection.
enum Pipelined {
    Fetch(Sent<FetchRequest>),
    ListOffsets(Sent<ListOffsetsRequest>),
    WritersOffset(Sent<OffsetFetchRequest>),
    OwnCommit(Sent<OffsetCommitRequest>),
    /// Its answer has to be the offset of the last commit that was sent before it.
    OwnOffset {
        sent: Sent<OffsetFetchRequest>,
        expected: i64,
    },
}

/// What the answers so far prove. The writer commits the offset N and then appends the Nth record, so each tells about the other.
#[derive(Debug, Default)]
struct ProvenState {
    end: i64,
    committed: i64,
}

impl ProvenState {
    fn see_end(&mut self, end: i64, api: &str) -> Result<()> {
        ensure!(end >= self.end, "{api} shows the end {end} after {self:?}");
        self.end = end;
        self.committed = self.committed.max(end);
        Ok(())
    }

    fn see_committed(&mut self, committed: i64) -> Result<()> {
        ensure!(committed >= self.committed, "OffsetFetch shows {committed} after {self:?}");
        self.committed = committed;
        self.end = self.end.max(committed - 1);
        Ok(())
    }

    fn check_answer(&mut self, connection: &mut Connection, request: Pipelined) -> Result<()> {
        match request {
            Pipelined::Fetch(sent) => {
                let answer = sent.answer(connection)?;
                let partition = &answer.responses[0].partitions[0];
                check(partition.error_code, "Fetch")?;
                let (batches, _) = parse(partition.records.clone().unwrap_or_default());
                let first = sent.request.topics[0].partitions[0].fetch_offset;
                let records_end = batches.last().map_or(first, |batch| batch.end());
                ensure!(records_end >= self.end, "Fetch has records up to {records_end} after {self:?}");
                self.see_end(partition.high_watermark, "Fetch")
            }
            Pipelined::ListOffsets(sent) => self.see_end(listed_end(connection, &sent)?, "ListOffsets"),
            Pipelined::WritersOffset(sent) => self.see_committed(fetched_offset(connection, &sent)?),
            Pipelined::OwnCommit(sent) => {
                check(sent.answer(connection)?.topics[0].partitions[0].error_code, "OffsetCommit")
            }
            Pipelined::OwnOffset { sent, expected } => {
                let offset = fetched_offset(connection, &sent)?;
                ensure!(offset == expected, "OffsetFetch shows {offset} behind the commit of {expected}");
                Ok(())
            }
        }
    }
}

/// Sends random requests in bursts, until it has also seen enough of the writer.
fn read_in_bursts(mut connection: Connection, groups: &[String], is_writing: &AtomicBool) -> Result<()> {
    let connection = &mut connection;
    let writers_group = &groups[0];
    let own_group = &groups[1];
    let mut random = lockgate_seed::rng(0);
    let mut known = ProvenState::default();
    let mut own_offset = 0;
    let mut bursts = 0;

    while is_writing.load(Ordering::Relaxed) && (bursts < longer::<u32>(40) || known.end < longer::<i64>(20)) {
        bursts += 1;
        let mut requests = Vec::new();
        for _ in 0..random.random_range(2..10) {
            requests.push(match random.random_range(0..6) {
                0 | 1 => {
                    let offset = (known.end - random.random_range(0..2)).max(0);
                    let request =
                        fetch_request(TOPIC, PartitionIndex(0), offset, random.random_range(0..40), MaxBytes(1 << 20));
                    // Half of them wait until their time is up, and the others for one record.
                    let min_bytes = if random.random() { 1 << 20 } else { 1 };
                    Pipelined::Fetch(send(connection, request.with_min_bytes(min_bytes), FETCH)?)
                }
                2 => Pipelined::ListOffsets(send_list_offsets(connection)?),
                3 => Pipelined::WritersOffset(send_offset_fetch(connection, writers_group)?),
                4 => {
                    own_offset += 1;
                    Pipelined::OwnCommit(send_commit(connection, own_group, own_offset)?)
                }
                _ => Pipelined::OwnOffset { sent: send_offset_fetch(connection, own_group)?, expected: own_offset },
            });
        }

        for request in requests {
            known.check_answer(connection, request).with_context(|| format!("burst {bursts}"))?;
        }
    }
    Ok(())
}

#[test]
fn pipelined_answers_never_go_back_while_another_connection_writes() -> Result<()> {
    let leader = Leader::start()?;
    let mut connection = leader.connect()?;
    let reading = leader.connect()?;
    let groups = &leader.groups;
    let is_writing = AtomicBool::new(true);
    thread::scope(|scope| {
        let reader = scope.spawn(|| read_in_bursts(reading, groups, &is_writing));
        let written = (1..).take_while(|_| !reader.is_finished()).try_for_each(|number| {
            commit(&mut connection, &groups[0], TOPIC, number)?;
            produce(&mut connection, TOPIC, PartitionIndex(0), Batch::of(["record"]).encode().freeze()).map(drop)
        });
        is_writing.store(false, Ordering::Relaxed);
        written.and(reader.join().expect("the reader does not panic"))
    })
}

fn join_request(group: &str, member: StrBytes) -> JoinGroupRequest {
    JoinGroupRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(member)
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type("test".into())
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("test".into())])
}

#[test]
fn group_requests_pass_waiting_reads_and_keep_their_own_order() -> Result<()> {
    let leader = Leader::start()?;
    let groups = &leader.groups;
    let shared = &mut leader.connect()?;
    let other = &mut leader.connect()?;

    step("commit and send a heartbeat behind a fetch that waits");
    let fetch =
        send(shared, fetch_request(TOPIC, PartitionIndex(0), Offset(0), WaitMs(300_000), MaxBytes(1 << 20)), FETCH)?;
    let commit = send_commit(shared, &groups[0], Offset(7))?;
    let list = send_list_offsets(shared)?;
    let heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id(&groups[1]))
        .with_rebalance_timeout_ms(300_000)
        .with_subscribed_topic_names(Some(vec![topic_name(TOPIC)]))
        .with_topic_partitions(Some(Vec::new()));
    let heartbeat = send(shared, heartbeat, ApiVersion(0))?;

    until(TIMEOUT, "the commit takes effect", || (committed(other, &groups[0], TOPIC).ok()? == 7).then_some(()))?;
    let operator = Operator::of(&leader.cluster.brokers[0])?;
    until(TIMEOUT, "the heartbeat takes effect", || {
        let mut described = operator.wait(operator.admin().describe_groups(&[&groups[1]])).ok()?;
        described.remove(&groups[1])?.ok().filter(|group| group.members.len() == 1)
    })?;

    produce(other, TOPIC, PartitionIndex(0), Batch::of(["record"]).encode().freeze())?;
    ensure!(fetch.answer(shared)?.responses[0].partitions[0].high_watermark == 1, "the fetch has not waited");
    commit.answer(shared)?;
    ensure!(listed_end(shared, &list)? == 1, "ListOffsets shows an older end than the fetch");
    check(heartbeat.answer(shared)?.error_code, "ConsumerGroupHeartbeat")?;

    step("rebalance two members on one connection, with reads between their requests");
    let first = shared.call(&join_request(&groups[2], StrBytes::default()), JOIN_GROUP)?;
    check(first.error_code, "JoinGroup")?;
    let second = send(shared, join_request(&groups[2], StrBytes::default()), JOIN_GROUP)?;
    let list = send_list_offsets(shared)?;
    let offset = send_offset_fetch(shared, &groups[2])?;
    let again = send(shared, join_request(&groups[2], first.member_id), JOIN_GROUP)?;

    let second = second.answer(shared)?;
    list.answer(shared)?;
    offset.answer(shared)?;
    let generations = [second.generation_id, again.answer(shared)?.generation_id];
    ensure!(generations == [first.generation_id + 1; 2], "{generations:?}");

    step("join and leave a streams group without waiting in between");
    let joined = send(shared, join(&groups[3], "member", counting(TOPIC)), ApiVersion(0))?;
    let left = send(shared, beat(&groups[3], "member", Epoch(-1)), ApiVersion(0))?;
    check(joined.answer(shared)?.error_code, "joining")?;
    check(left.answer(shared)?.error_code, "leaving")
}
