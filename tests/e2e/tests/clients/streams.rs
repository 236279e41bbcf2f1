//! Kafka Streams with exactly_once_v2 counts every record once while it and the broker are killed, or partitions move. The
//! tests cover the classic protocol, and the streams protocol with standby tasks.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType, Group};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::command::Process;
use lockgate_harness::moves::{
    INTERNAL_PARTITIONS, Mover, MoverSettings, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, coordinator_partition,
};
use lockgate_harness::operator::Operator;
use lockgate_harness::streams::{PREFIX, Streams, output_tail};
use lockgate_harness::wire::Login;
use lockgate_harness::{longer, until};
use lockgate_tools::faults::checker::check_moves;

const USER: &str = "streams-app";
const PASSWORD: &str = "correct horse battery staple";
const TIMEOUT: Duration = Duration::from_secs(180);
const PARTITIONS: i32 = 2;
/// Each partition moves about every five seconds.
const MOVE_INTERVAL: Duration = Duration::from_millis(1_500);
/// Records of one run of the feeding program, which takes ten seconds.
const FEED_RECORDS: u32 = 5_000;
const GROUP: &str = "streams-counting";
const INSTANCES: [&str; 2] = ["a", "b"];

fn streams(cluster: &Cluster) -> Streams {
    let login = Login { user: USER.to_owned(), password: PASSWORD.to_owned() };
    Streams { bootstrap: cluster.bootstrap(), login: Some((cluster.brokers[0].ca_path(), login)) }
}

fn start(cluster: &Cluster, args: &[&str], output: &Path) -> Result<Process> {
    streams(cluster).start(&[&["Counting"], args].concat(), output)
}

#[test]
fn streams_application_counts_each_record_once_despite_crashes() -> Result<()> {
    with_cluster(cluster::size(), count_with_crashes)
}

#[test]
#[ignore = "two minutes: make test-cluster"]
fn streams_application_counts_each_record_once_while_partitions_move() -> Result<()> {
    with_cluster(3, |cluster, state, output| {
        count_with_moves(cluster, output, &|cluster| Ok(vec![start(cluster, &["run", state], output)?]))
    })
}

#[test]
fn streams_group_counts_each_record_once_despite_crashes() -> Result<()> {
    with_cluster(cluster::size(), count_in_streams_group)
}

#[test]
#[ignore = "three minutes: make test-cluster"]
fn streams_group_counts_each_record_once_while_partitions_move() -> Result<()> {
    with_cluster(3, |cluster, state, output| {
        let instances =
            |cluster: &Cluster| INSTANCES.iter().map(|it| instance(cluster, "streams", it, state, output)).collect();
        count_with_moves(cluster, output, &instances)
    })
}

#[test]
#[ignore = "a minute: make test-cluster"]
fn stopped_application_moves_to_the_streams_protocol_and_back() -> Result<()> {
    with_cluster(1, |cluster, state, output| {
        for (round, protocol) in (1..).zip(["classic", "streams", "classic"]) {
            let running = instance(cluster, protocol, "a", state, output)?;
            start(cluster, &["feed", "500"], output)?.succeeds(TIMEOUT, "the records are written")?;
            start(cluster, &["check", &(round * 500).to_string()], output)?
                .succeeds(TIMEOUT, "each record is counted once")?;
            await_group(cluster, |group| group.group_type == protocol && group.state == "Stable")?;
            drop(running);
            await_group(cluster, |group| group.state == "Empty")?;
        }
        Ok(())
    })
}

fn instance(cluster: &Cluster, protocol: &str, name: &str, state: &str, output: &Path) -> Result<Process> {
    streams(cluster).start(&["Instance", protocol, name, &format!("{state}-{name}")], output)
}

fn await_group(cluster: &Cluster, is_expected: impl Fn(&Group) -> bool) -> Result<Group> {
    let operator = Operator::of(&cluster.brokers[0])?;
    until(TIMEOUT, "the group is as expected", || {
        operator.wait(operator.admin().describe_groups(&[GROUP])).ok()?.remove(GROUP)?.ok().filter(&is_expected)
    })
}

fn count_in_streams_group(cluster: &mut Cluster, state: &str, output: &Path) -> Result<()> {
    let records = longer::<u32>(8000);
    let run = |cluster: &Cluster, index: usize| instance(cluster, "streams", INSTANCES[index], state, output);
    let is_stable = |group: &Group| group.state == "Stable" && group.members.len() == INSTANCES.len();
    let mut instances = [run(cluster, 0)?, run(cluster, 1)?];
    await_group(cluster, is_stable)?;

    let mut feeder = start(cluster, &["feed", &records.to_string()], output)?;
    for round in 0..longer::<usize>(1) {
        thread::sleep(Duration::from_secs(5));
        // The broker is killed while the other instance takes over.
        instances[round % 2].0.kill()?;
        thread::sleep(Duration::from_secs(5));
        let victim = round % cluster.brokers.len();
        cluster.brokers[victim].kill()?;
        cluster.brokers[victim].start_again()?;
        instances[round % 2] = run(cluster, round % 2)?;
    }

    feeder.succeeds(TIMEOUT * longer(1), "the records are written")?;
    start(cluster, &["check", &records.to_string()], output)?
        .succeeds(TIMEOUT * longer(1), "each record is counted once")?;

    // Both instances know which of them has the key, and the standby has its count too.
    let expected = ["a [b]", "b [a]"].map(|hosts| format!("{hosts} {}", records / 10));
    let queries = || INSTANCES.map(|name| std::fs::read_to_string(format!("{state}-{name}/query")).unwrap_or_default());
    let agree = |[a, b]: [String; 2]| (a == b && expected.contains(&a)).then_some(());
    until(TIMEOUT, "interactive queries find the key", || agree(queries()))
        .with_context(|| format!("{:?}", queries()))?;

    let group = await_group(cluster, is_stable)?;
    let inputs = group.members.iter().flat_map(|member| &member.assignment).map(|topic| topic.partitions.len());
    ensure!(group.group_type == "streams" && inputs.sum::<usize>() == 2 * PARTITIONS as usize, "{group:?}");

    let lag = format!("group=\"{GROUP}\"");
    let has_lag = |metrics: String| metrics.lines().any(|line| line.contains("_lag{") && line.contains(&lag));
    until(TIMEOUT, "the group has lag metrics", || {
        cluster.brokers.iter().any(|it| it.metrics().is_ok_and(has_lag)).then_some(())
    })
}

/// `count` gets the application's state folder, and the file for the output of all Java processes.
fn with_cluster(brokers: usize, count: fn(&mut Cluster, &str, &Path) -> Result<()>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let state = folder.path().join("state").display().to_string();
    let output = folder.path().join("output");
    let mut cluster = Cluster::start(brokers, &Options::default())?;
    prepare(&cluster)
        .and_then(|()| count(&mut cluster, &state, &output))
        .with_context(|| format!("{}\n{}", output_tail(&output), cluster.log_tails()))
}

fn prepare(cluster: &Cluster) -> Result<()> {
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_user(USER, PASSWORD)?;
    let topics = [
        AclOperation::Create,
        AclOperation::Delete,
        AclOperation::Describe,
        AclOperation::DescribeConfigs,
        AclOperation::Read,
        AclOperation::Write,
    ];
    operator.allow(USER, AclResourceType::Topic, PREFIX, &topics)?;
    operator.allow(USER, AclResourceType::Group, PREFIX, &[AclOperation::Read, AclOperation::Delete])?;
    let transactions = [AclOperation::Write, AclOperation::Describe];
    operator.allow(USER, AclResourceType::TransactionalId, PREFIX, &transactions)?;
    for topic in ["counted-in", "counted-out"] {
        operator.create_topic(&format!("{PREFIX}{topic}"), PARTITIONS, &[])?;
    }
    let timeouts = [("streams.session.timeout.ms", "6000"), ("streams.heartbeat.interval.ms", "500")];
    operator.configure_group(GROUP, &[timeouts[0], timeouts[1], ("streams.num.standby.replicas", "1")])
}

fn count_with_crashes(cluster: &mut Cluster, state: &str, output: &Path) -> Result<()> {
    let records = longer::<u32>(5000).to_string();
    let mut feeder = start(cluster, &["feed", &records], output)?;
    for round in 0..longer::<usize>(4) {
        let counting = start(cluster, &["run", state], output)?;
        thread::sleep(Duration::from_secs(5));
        // The broker and the application are killed in turns.
        if round % 2 == 0 {
            let victim = round % cluster.brokers.len();
            cluster.brokers[victim].kill()?;
            cluster.brokers[victim].start_again()?;
            thread::sleep(Duration::from_secs(3));
        }
        drop(counting);
    }
    feeder.succeeds(TIMEOUT * longer(1), "the records are written")?;
    let _counting = start(cluster, &["run", state], output)?;
    start(cluster, &["check", &records], output)?.succeeds(TIMEOUT * longer(1), "each record is counted once")
}

fn count_with_moves(
    cluster: &mut Cluster,
    output: &Path,
    run: &dyn Fn(&Cluster) -> Result<Vec<Process>>,
) -> Result<()> {
    let mut counting = run(cluster)?;
    let topics = ["counted-in", "counted-out", "counting-counts-changelog"].map(|topic| format!("{PREFIX}{topic}"));
    let mut groups: Vec<_> =
        topics.iter().flat_map(|topic| (0..PARTITIONS).map(|index| vec![(topic.clone(), index)])).collect();
    groups.push(vec![coordinator_partition(OFFSETS_TOPIC, GROUP)]);
    // The application's transactional id is random.
    groups.push((0..INTERNAL_PARTITIONS).map(|index| (TRANSACTIONS_TOPIC.to_owned(), index)).collect());
    let mover = Mover::start(cluster, MoverSettings { groups, interval: MOVE_INTERVAL })?;

    let mut records = 0;
    // The application has to keep up while the moves go on, or it would meet none of them.
    let mut count_more = |cluster: &Cluster| {
        let before = mover.finished();
        let began = Instant::now();
        let has_moved = |topic: &str| mover.finished().get(topic) > before.get(topic);
        while !topics.iter().map(String::as_str).chain([OFFSETS_TOPIC, TRANSACTIONS_TOPIC]).all(has_moved) {
            ensure!(began.elapsed() < TIMEOUT, "not all topics have moved: {:?}", mover.finished());
            start(cluster, &["feed", &FEED_RECORDS.to_string()], output)?
                .succeeds(TIMEOUT * longer(1), "the records are written")?;
            records += FEED_RECORDS;
        }
        start(cluster, &["check", &records.to_string()], output)?
            .succeeds(TIMEOUT * longer(1), "each record is counted once")
    };

    count_more(cluster)?;

    cluster.join(&Options::default())?;
    mover.use_brokers_of(cluster);
    count_more(cluster)?;

    // After SIGKILL it restores its state from the changelog, whose records are in several shards by now.
    drop(counting);
    counting = run(cluster)?;
    cluster.brokers[1].terminate()?;
    count_more(cluster)?;
    drop(counting);

    until(TIMEOUT, "the broker stops", || (!cluster.brokers[1].is_running()).then_some(()))?;
    println!("{records} records; moves: {:?}", mover.finished());
    let violations = check_moves(&mover.finish(TIMEOUT)?);
    ensure!(violations.is_empty(), "{violations:#?}");
    Ok(())
}
