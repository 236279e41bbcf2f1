//! One user exhausts each shared limit, and another one works on. The fixed limits are a thousandth of their size.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use kafka_protocol::ResponseError::{self, *};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{FetchRequest, GroupId, OffsetCommitRequest};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, Brokers, ByteCount, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{ACKS_LEADER, PRODUCE, init_transactions, produce_request, topic_name};
use lockgate_harness::share::ShareMember;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, tls_config};

use super::{PASSWORD, connect, prompt};

const TIMEOUT: Duration = Duration::from_secs(90);
const CONNECTIONS: usize = 40;

/// The number by which the broker divides its limits.
struct LimitDivisor(u32);

fn options(LimitDivisor(divisor): LimitDivisor) -> Options {
    let tables =
        ["[share_groups]\nmax_size = 20\nmax_sessions = 20", "[schema_registry]\nenabled = true\nbind = '127.0.0.1:0'"];
    Options {
        environment: vec![("LOCKGATE_TEST_LIMIT_DIVISOR", divisor.to_string())],
        limits: vec![format!("connections = {CONNECTIONS}")],
        tables: tables.map(str::to_owned).into(),
        ..Options::default()
    }
}

/// A user's connections to all brokers.
struct User(&'static str, Vec<Connection>);

impl User {
    fn new(name: &'static str, brokers: &[Broker]) -> Result<Self> {
        Ok(Self(name, brokers.iter().map(|broker| connect(broker, name)).collect::<Result<_>>()?))
    }

    /// The error of the coordinator.
    fn ask(&mut self, mut request: impl FnMut(&mut Connection) -> Result<i16>) -> Result<Option<ResponseError>> {
        let is_answer = |error: &Option<_>| !matches!(error, Some(NotCoordinator | CoordinatorLoadInProgress));
        until(TIMEOUT, "a coordinator answers", || {
            let mut answers = self.1.iter_mut().map(|connection| request(connection).map(ResponseError::try_from_code));
            answers.find(|answer| answer.as_ref().map_or(true, is_answer))
        })?
    }

    fn commit(&mut self, number: usize, metadata_bytes: impl Into<ByteCount>) -> Result<Option<ResponseError>> {
        let ByteCount(metadata_bytes) = metadata_bytes.into();
        let partition =
            OffsetCommitRequestPartition::default().with_committed_metadata(Some("x".repeat(metadata_bytes).into()));
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name("shared"));
        let partitions = (0..4).map(|index| partition.clone().with_partition_index(index));
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(format!("{}.{number}", self.0).into()))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![
                topic.with_partitions(partitions.take(if metadata_bytes > 0 { 4 } else { 1 }).collect()),
            ]);
        self.ask(|connection| Ok(connection.call(&request, ApiVersion(8))?.topics[0].partitions[0].error_code))
    }

    fn init(&mut self, number: usize) -> Result<Option<ResponseError>> {
        let id = format!("{}.{number}", self.0);
        self.ask(|connection| Ok(init_transactions(connection, &id)?.0))
    }
}

/// Repeats a request in several threads, each until so many in a row are refused that all coordinators are full.
fn exhaust(
    brokers: &[Broker],
    refusal: ResponseError,
    request: impl Fn(&mut User, usize) -> Result<Option<ResponseError>> + Sync,
) -> Result<()> {
    let run = |thread: usize| {
        let mut greedy = User::new("greedy", brokers)?;
        let mut refused = 0;
        for number in (thread..10_000).step_by(8) {
            let error = request(&mut greedy, number)?;
            ensure!(error.is_none_or(|error| error == refusal), "{error:?}");
            refused = if error.is_some() { refused + 1 } else { 0 };
            if refused == 30 {
                return Ok(());
            }
        }
        anyhow::bail!("there is no limit")
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8).map(|thread| scope.spawn(move || run(thread))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })
}

fn add_users(broker: &Broker, Partitions(partitions): Partitions) -> Result<uuid::Uuid> {
    use AclResourceType::{Group, Topic, TransactionalId};
    let operator = Operator::of(broker)?;
    for user in ["greedy", "other"] {
        operator.create_user(user, PASSWORD)?;
        [Topic, Group, TransactionalId]
            .into_iter()
            .try_for_each(|kind| operator.allow(user, kind, user, &[AclOperation::All]))?;
        operator.allow(user, Topic, "shared", &[AclOperation::Read])?;
    }
    operator.create_topic("shared", partitions, &[])
}

fn coordinators_keep_a_reserve(brokers: &[Broker]) -> Result<()> {
    let prompt = prompt(&brokers[0])?;
    let mut other = User::new("other", brokers)?;
    until(TIMEOUT, "the coordinators are ready", || {
        (0..3).all(|it| matches!((other.commit(it, ByteCount(0)), other.init(it)), (Ok(None), Ok(None)))).then_some(())
    })?;
    prompt.prints(
        "as other limit free --prefix other --idle-minutes 0 --keep-offsets=false --yes",
        "3 groups with their offsets, 3 transactional ids",
    )?;

    exhaust(brokers, InvalidCommitOffsetSize, |greedy, number| greedy.commit(number % 150, 4_000 + number / 150))?;
    ensure!(other.commit(0, ByteCount(1_000))?.is_none(), "the memory of groups has no reserve");
    prompt.prints("lockgate limit free --holder greedy", "Deleted 0 groups")?;
    prompt.fails(
        "as other limit free --holder greedy --idle-minutes 0 --keep-offsets=false --yes",
        "you may not delete them",
    )?;
    prompt.run("lockgate limit free --holder greedy --idle-minutes 0 --keep-offsets=false --yes")?;

    exhaust(brokers, CoordinatorNotAvailable, |greedy, number| greedy.commit(number, ByteCount(0)))?;
    exhaust(brokers, CoordinatorNotAvailable, User::init)?;
    ensure!(other.commit(1, ByteCount(0))?.or(other.init(1)?).is_none(), "groups or transactional ids have no reserve");
    prompt.prints("lockgate limit list | grep '^groups '", "200 User:greedy=")?;
    ensure!(brokers[0].metrics()?.contains("lockgate_limit_max{limit=\"transactional_ids\"} 200\n"));
    Ok(())
}

/// Checks that the limits still apply after the coordinators have loaded what the greedy user has left.
fn holders_are_remembered(brokers: &[Broker], least: usize) -> Result<()> {
    let mut greedy = User::new("greedy", brokers)?;
    let mut other = User::new("other", brokers)?;
    prompt(&brokers[0])?
        .until(&format!("test $(as greedy group list | wc -l) -gt {least} && echo loaded"), "loaded")?;
    until(TIMEOUT, "the other user works", || {
        other.commit(2, ByteCount(0)).ok()?.or(other.init(2).ok()?).is_none().then_some(())
    })?;
    ensure!(greedy.commit(20_000, ByteCount(0))? == Some(CoordinatorNotAvailable), "the greedy user got the reserve");
    prompt(&brokers[0])?.run("lockgate limit free --holder greedy --idle-minutes 0 --keep-offsets=false --yes")?;
    ensure!(greedy.commit(20_000, ByteCount(0))?.or(greedy.init(20_000)?).is_none(), "nothing was freed");
    Ok(())
}

fn catalog_keeps_a_reserve(broker: &Broker) -> Result<()> {
    let prompt = prompt(broker)?;
    prompt.run(
        "used=$(lockgate --json limit list | jq '.[] | select(.name == \"partitions\").used')
        as greedy topic create greedy.all --partitions $((200 - used))",
    )?;
    prompt.fails("as greedy topic create greedy.more", "partition limit reached")?;
    prompt.run("as other topic create other.one --partitions 3")?;

    let set = |user: &str, group: &str| {
        format!("as {user} config set --group {user}.{group} share.auto.offset.reset=earliest")
    };
    prompt.run(&format!("for n in $(seq 20); do {} & done; wait", set("greedy", "missing$n")))?;
    prompt.fails(&set("greedy", "more"), "groups that do not exist get none")?;
    prompt.run(&set("other", "missing"))?;
    prompt.run(&set("greedy", "20000"))?;
    prompt
        .prints("lockgate limit free --prefix greedy. --group-configs --yes", "the configs of 20 missing groups")
        .map(drop)
}

fn broker_keeps_a_reserve(broker: &Broker, topic: uuid::Uuid) -> Result<()> {
    let open = |connection: &mut Connection, user: &str, partitions: i32| {
        let request = ShareMember::new(&format!("{user}.queue"), "shared", topic)
            .session(connect(broker, user)?, 0..partitions)
            .next_fetch(&[], WaitMs(0));
        Ok::<_, anyhow::Error>(ResponseError::try_from_code(connection.call(&request, ApiVersion(1))?.error_code))
    };
    let mut greedy = connect(broker, "greedy")?;
    let mut other = connect(broker, "other")?;
    until(TIMEOUT, "share groups are active", || open(&mut greedy, "greedy", 1_000).ok()?.is_none().then_some(()))?;
    ensure!(
        open(&mut greedy, "greedy", 1)? == Some(ShareSessionLimitReached) && open(&mut other, "other", 4)?.is_none()
    );
    (0..20)
        .find(|_| matches!(open(&mut greedy, "greedy", 0), Ok(Some(ShareSessionLimitReached))))
        .context("sessions have no limit")?;
    ensure!(open(&mut other, "other", 4)?.is_none(), "share sessions have no reserve");

    let held: Vec<_> = (0..2 * CONNECTIONS).map_while(|_| connect(broker, "greedy").ok()).collect();
    ensure!((CONNECTIONS / 2..CONNECTIONS).contains(&held.len()), "{} connections", held.len());
    connect(broker, "other")?.api_versions().map(drop).context("connections have no reserve")
}

#[test]
fn single_broker_keeps_reserves() -> Result<()> {
    let mut brokers = [Broker::start(&options(LimitDivisor(1_000)))?];
    let topic = add_users(&brokers[0], Partitions(4))?;
    coordinators_keep_a_reserve(&brokers)?;
    brokers[0].kill()?;
    brokers[0].start_again()?;
    holders_are_remembered(&brokers, 195)?;
    catalog_keeps_a_reserve(&brokers[0])?;
    broker_keeps_a_reserve(&brokers[0], topic)
}

#[test]
fn cluster_keeps_reserves_also_after_a_failover() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(2), &options(LimitDivisor(1_000)))?;
    cluster.settled()?;
    let topic = add_users(&cluster.brokers[0], Partitions(4))?;
    coordinators_keep_a_reserve(&cluster.brokers)?;
    cluster.brokers[1].stop()?;
    holders_are_remembered(&cluster.brokers[..1], 395)?;
    cluster.brokers[1].start_again()?;
    cluster.settled()?;
    catalog_keeps_a_reserve(&cluster.brokers[0])?;
    broker_keeps_a_reserve(&cluster.brokers[0], topic)
}

#[test]
fn schema_versions_have_a_reserve() -> Result<()> {
    let alone = Broker::start(&options(LimitDivisor(5_000)))?;
    let cluster = Cluster::start(Brokers(2), &options(LimitDivisor(5_000)))?;
    for broker in [&alone, &cluster.brokers[0]] {
        add_users(broker, Partitions(1))?;
        let mut greedy = connect(broker, "greedy")?;
        let mut other = connect(broker, "other")?;
        let register = |connection: &mut Connection, topic: String| {
            super::schemas::send(
                connection,
                "POST",
                &format!("/subjects/{topic}-value/versions"),
                r#"{"schema":"\"int\""}"#,
            )
        };
        let (count, refusal) = (0..300)
            .map(|it| (it, register(&mut greedy, format!("greedy.{it}")).ok()))
            .find(|(_, response)| response.as_ref().is_none_or(|it| it.0 != 200))
            .context("there is no limit")?;
        ensure!(count == 200 && register(&mut other, "other.one".to_owned())?.0 == 200, "{count} {refusal:?}");
    }
    Ok(())
}

fn fetch_sessions_have_a_reserve(broker: &Broker) -> Result<()> {
    let topic = FetchTopic::default().with_topic(topic_name("shared")).with_partitions(vec![FetchPartition::default()]);
    let request = FetchRequest::default().with_session_epoch(0).with_topics(vec![topic]);
    let mut greedy = connect(broker, "greedy")?;
    let mut other = connect(broker, "other")?;
    let refused =
        (0..2_000).find(|_| greedy.call(&request, ApiVersion(12)).is_ok_and(|response| response.session_id == 0));
    ensure!(refused == Some(1_000), "{refused:?}");
    ensure!(other.call(&request, ApiVersion(12))?.session_id != 0, "fetch sessions have no reserve");
    Ok(())
}

fn request_memory_has_a_reserve(broker: &Broker) -> Result<()> {
    let is_answered = |user, timeout| {
        let mut connection = connect(broker, user)?;
        connection.set_timeout(timeout)?;
        let request =
            produce_request("shared", PartitionIndex(0), ACKS_LEADER, Batch::of([vec![7; 300_000]]).encode().freeze());
        anyhow::Ok(connection.call(&request, PRODUCE).is_ok())
    };
    // The last byte of these requests is never sent, so the broker keeps their memory.
    let mut held = Vec::new();
    while is_answered("greedy", Duration::from_secs(2))? {
        ensure!(held.len() < 40, "request memory has no limit");
        let mut connection = connect(broker, "greedy")?;
        connection.socket().set_write_timeout(Some(Duration::from_secs(1)))?;
        _ = connection.send_raw(&[&(8u32 << 20).to_be_bytes()[..], &vec![0; (8 << 20) - 1]].concat());
        held.push(connection);
    }
    ensure!(is_answered("other", Duration::from_secs(15))?, "request memory has no reserve");
    Ok(())
}

fn registry_bodies_have_a_reserve(broker: &Broker, port: u16) -> Result<()> {
    let login = BASE64_STANDARD.encode(format!("greedy:{PASSWORD}"));
    let head = format!(
        "POST /subjects/greedy.a-value/versions HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {login}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        5 << 20
    );
    let mut held = Vec::new();
    for _ in 0..14 {
        let mut connection = Connection::tls(([127, 0, 0, 1], port).into(), tls_config(&broker.ca_path())?)?;
        connection.send_raw(head.as_bytes())?;
        held.push(connection);
    }
    let register = |user: &str, seconds: u32| {
        format!(
            r#"curl -sS -m {seconds} --cacert {:?} -u "{user}:{PASSWORD}" -H 'Content-Type: application/json' -d '{{"schema":"\"int\""}}' \
               https://localhost:{port}/subjects/{user}.b-value/versions"#,
            broker.ca_path()
        )
    };
    let prompt = prompt(broker)?;
    prompt.until(&format!("{} 2>&1 || true", register("greedy", 2)), "timed out")?;
    prompt.prints(&register("other", 20), r#""id":"#).map(drop)
}

#[test]
fn memory_of_each_broker_has_reserves() -> Result<()> {
    let ports = free_ports::<3>();
    let options = |index: usize| Options {
        limits: vec![format!("request_bytes = {}\nin_flight_bytes = {}", 8 << 20, 40 << 20)],
        tables: vec![format!("[schema_registry]\nenabled = true\nbind = '127.0.0.1:{}'", ports[index])],
        ..Options::default()
    };
    let alone = Broker::start(&options(2))?;
    let cluster = Cluster::of_folder(Brokers(2), options)?;
    for (broker, port) in [(&alone, ports[2]), (&cluster.brokers[0], ports[0])] {
        add_users(broker, Partitions(1))?;
        fetch_sessions_have_a_reserve(broker)?;
        request_memory_has_a_reserve(broker)?;
        registry_bodies_have_a_reserve(broker, port)?;
    }
    Ok(())
}
