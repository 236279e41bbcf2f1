//! Several brokers on one bucket: acknowledged records survive the loss of any broker.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{BrokerIndex, Brokers, RecordCount};
use lockgate_harness::broker::{Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::wire::Login;
use lockgate_harness::{step, until};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 8;
const BATCH_HEADER_BYTES: usize = 61;

fn create_test_topic(cluster: &Cluster, BrokerIndex(by): BrokerIndex) -> Result<()> {
    Operator::of(&cluster.brokers[by])?.create_topic(TOPIC, PARTITIONS, &[])?;
    Ok(())
}

/// This test uses the failover time of a release. The other tests scale it down.
#[test]
fn acknowledged_records_survive_restarts_of_brokers() -> Result<()> {
    let options = Options { real_timing: true, ..Options::default() };
    let mut cluster = Cluster::start(Brokers(3), &options)?;
    create_test_topic(&cluster, BrokerIndex(0))?;
    for broker in &cluster.brokers {
        let seen = Operator::of(broker)?;
        let topics = seen.wait(seen.admin().list_topics())?;
        ensure!(topics.iter().any(|topic| topic.name == TOPIC), "the new topic is missing on another broker");
    }

    let all = cluster.bootstrap();
    let kcat = cluster.kcat(&all)?;
    let flow = SequenceProducer::start(&kcat, TOPIC)?;
    Operator::of(&cluster.brokers[0])?.await_new_records(TOPIC, RecordCount(200))?;

    let controller = cluster.controller()?;
    cluster.brokers[controller].kill()?;
    let killed = Instant::now();
    lockgate_harness::until(Duration::from_secs(60), "another broker is the controller", || {
        cluster.controller().ok().filter(|now| *now != controller)
    })?;
    println!("another controller after {:.1} s", killed.elapsed().as_secs_f64());
    Operator::of(&cluster.brokers[(controller + 1) % 3])?.await_new_records(TOPIC, RecordCount(200))?;
    cluster.brokers[controller].start_again()?;

    let leaving = (controller + 1) % 3;
    let stopping = Instant::now();
    let status = cluster.brokers[leaving].stop()?;
    ensure!(status.success(), "a broker exited with {status} after SIGTERM");
    println!("drained and stopped in {:.1} s", stopping.elapsed().as_secs_f64());
    cluster.join(&options)?;
    Operator::of(&cluster.brokers[controller])?.await_new_records(TOPIC, RecordCount(200))?;

    let count = flow.finish()?;
    ensure!(count > 0, "no record was sent");
    each_once(&kcat.read(TOPIC)?, count).context("as read")?;
    each_once(&kcat.read_as("readers", TOPIC)?, count).context("as read by a group")?;

    for broker in cluster.brokers.iter().enumerate().filter(|(index, _)| *index != leaving).map(|(_, broker)| broker) {
        let asked = Operator::of(broker)?;
        let groups = asked.wait(asked.admin().list_groups())?;
        ensure!(
            groups.iter().any(|group| group.group == "readers"),
            "groups of other coordinators are not listed: {groups:?}"
        );
    }
    Ok(())
}

#[test]
fn consume_waits_for_a_failover() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(3), &Options { real_timing: true, ..Options::default() })?;
    cluster.settled()?;
    create_test_topic(&cluster, BrokerIndex(0))?;

    let url = format!("file://{}", cluster.bucket().display());
    let lockgate = |args: &[&str]| {
        Command::new(binary("lockgate")?).args(["--cluster", &url]).args(args).output().context("no process")
    };

    step("write a record to each partition");
    let lines = tempfile::NamedTempFile::new()?;
    std::fs::write(&lines, "one\n")?;
    for partition in (0..PARTITIONS).map(|index| index.to_string()) {
        let sent = lockgate(&["produce", TOPIC, "--partition", &partition, "--file", &lines.path().to_string_lossy()])?;
        ensure!(sent.status.success(), "{sent:?}");
    }

    step("kill a broker and consume");
    let killed = (cluster.controller()? + 1) % 3;
    cluster.brokers[killed].kill()?;
    let read = lockgate(&["consume", TOPIC, "--from-beginning", "--exit-at-end"])?;
    ensure!(read.status.success() && read.stdout == "one\n".repeat(PARTITIONS as usize).as_bytes(), "{read:?}");
    let is_noticed = cluster.brokers.iter().any(|broker| broker.log_text().contains("it refuses connections"));
    ensure!(is_noticed, "refused connections started no takeover: {}", cluster.log_tails());
    Ok(())
}

/// Only then does a takeover include the coordinators' partitions.
fn wait_until_all_partitions_are_open(cluster: &Cluster) -> Result<()> {
    let operator = Operator::of(&cluster.brokers[0])?;
    until(Duration::from_secs(120), "all partitions are open, also those of both coordinators", || {
        let topics = operator.wait(operator.admin().list_topics()).ok()?;
        let internal = topics.iter().filter(|topic| topic.name.starts_with("__")).count();
        let status = operator.wait(operator.admin().cluster_status()).ok()?;
        let wanted: u64 = status.shards.iter().map(|shard| shard.partitions).sum();
        let metrics = cluster.brokers.iter().map(|broker| broker.metrics()).collect::<Result<String>>().ok()?;
        let open = metrics.lines().filter_map(|line| line.strip_prefix("lockgate_partitions ")?.parse::<u64>().ok());
        (internal >= 2 && status.balanced && open.sum::<u64>() == wanted).then_some(())
    })
}

#[test]
fn takeover_from_a_paused_broker_is_not_logged_as_an_error() -> Result<()> {
    let cluster = Cluster::start(Brokers(3), &Options::default())?;
    cluster.settled()?;
    create_test_topic(&cluster, BrokerIndex(0))?;
    wait_until_all_partitions_are_open(&cluster)?;
    let flow = SequenceProducer::start(&cluster.kcat(&cluster.bootstrap())?, TOPIC)?;

    step("pause a broker until it is replaced");
    let controller = cluster.controller()?;
    let paused = &cluster.brokers[(controller + 1) % 3];
    paused.pause()?;
    cluster.settled_with(controller, Brokers(2))?;
    paused.resume()?;
    cluster.settled()?;
    flow.finish()?;

    step("check the logs");
    let logs: String = cluster.brokers.iter().map(|broker| broker.log_text()).collect();
    let alarming: Vec<_> = logs
        .lines()
        .filter(|line| ["ERROR", "Fenced", "storage failed"].iter().any(|word| line.contains(word)))
        .collect();
    ensure!(alarming.is_empty(), "{alarming:#?}");
    Ok(())
}

/// The test waits only for `/readyz`, as a script would.
#[test]
fn commands_work_as_soon_as_brokers_are_ready() -> Result<()> {
    for round in 0..3 {
        let mut cluster = Cluster::start(1 + round, &Options::default())?;
        let url = format!("file://{}", cluster.bucket().display());
        let lockgate = |args: &[&str]| -> Result<String> {
            stdout_of(Command::new(binary("lockgate")?).args(["--cluster", &url]).args(args))
        };
        lockgate(&["topic", "create", TOPIC, "--partitions", "4"])?;
        lockgate(&["acl", "create", "--principal", "User:app", "--topic", TOPIC, "--operation", "read"])?;
        if round < 2 {
            continue;
        }

        // A record without an acknowledgement is not sent again, so a hand-over of its shard would lose it.
        cluster.settled()?;
        let kcat = cluster.kcat(&cluster.bootstrap())?;
        let lines = tempfile::NamedTempFile::new()?;
        std::fs::write(&lines, "one\ntwo\nthree\nfour\n")?;
        let file = lines.path().display().to_string();
        stdout_of(&mut kcat.command(&["-P", "-t", TOPIC, "-X", "acks=0", "-X", "batch.num.messages=1", "-l", &file]))?;

        // Without acknowledgements, only the metrics show that the brokers have read the requests.
        let series = format!("lockgate_topic_produced_bytes_total{{topic=\"{TOPIC}\"}} ");
        until(Duration::from_secs(30), "four batches are appended", || {
            let metrics = cluster.brokers.iter().map(|broker| broker.metrics()).collect::<Result<String>>().ok()?;
            let bytes = metrics.lines().filter_map(|line| line.strip_prefix(&series)?.parse::<usize>().ok());
            (bytes.sum::<usize>() > 4 * BATCH_HEADER_BYTES).then_some(())
        })?;

        // When all brokers stop, none can hand its shards over.
        let stopping = Instant::now();
        thread::scope(|scope| {
            let stopped: Vec<_> = cluster.brokers.iter_mut().map(|broker| scope.spawn(move || broker.stop())).collect();
            stopped.into_iter().try_for_each(|stopped| {
                let status = stopped.join().map_err(|_| anyhow::anyhow!("panicked"))??;
                ensure!(status.success(), "a broker exited with {status} after SIGTERM");
                Ok(())
            })
        })?;
        println!("all stopped in {:.1} s", stopping.elapsed().as_secs_f64());
        let has_waited = cluster.brokers.iter().any(|broker| broker.log_text().contains("drain timed out"));
        ensure!(!has_waited, "a broker has waited for another one to take its shards: {}", cluster.log_tails());

        thread::scope(|scope| {
            let started: Vec<_> =
                cluster.brokers.iter_mut().map(|broker| scope.spawn(move || broker.start_again())).collect();
            started
                .into_iter()
                .try_for_each(|started| started.join().map_err(|_| anyhow::anyhow!("panicked"))?.map(drop))
        })?;
        let read = lockgate(&["consume", TOPIC, "--from-beginning", "--exit-at-end", "--format", "%v "])?;
        ensure!(read.split_whitespace().count() == 4, "records from before the stop are missing: {read}");
    }
    Ok(())
}

/// Transaction coordinators, partition leaders and group coordinators are spread over the brokers, one of which is
/// killed during the load.
#[test]
fn transactions_span_all_brokers_while_one_is_killed() -> Result<()> {
    const PREFIX: &str = "txn-";
    let mut cluster = Cluster::start(Brokers(3), &Options::default())?;

    let operator = Operator::of(&cluster.brokers[0])?;
    let login = Login { user: "txn-app".to_owned(), password: "correct horse battery staple".to_owned() };
    operator.create_user(&login.user, &login.password)?;
    let all = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
    operator.allow(&login.user, AclResourceType::Topic, PREFIX, &all)?;
    operator.allow(&login.user, AclResourceType::Group, PREFIX, &[AclOperation::Read])?;
    let write = [AclOperation::Write, AclOperation::Describe];
    operator.allow(&login.user, AclResourceType::TransactionalId, PREFIX, &write)?;
    for topic in ["spread", "eos-in", "eos-out"] {
        operator.create_topic(&format!("{PREFIX}{topic}"), PARTITIONS, &[])?;
    }

    step("start the transactions");
    let environment = ProgramEnvironment::of(&cluster.brokers[0], login, "SCRAM-SHA-512", PREFIX);
    let environment = ProgramEnvironment { bootstrap: cluster.bootstrap(), ..environment };
    let program = vec![installed("venv/bin/python")?, workspace().join("tests/clients/python/transactions_client.py")];
    let play = |scenarios: &'static [&'static str]| {
        let program = program.clone();
        let environment = environment.clone();
        thread::spawn(move || run(&program, scenarios, &environment))
    };
    let playing = [play(&["spread"]), play(&["exactly_once", "settled_offsets"])];
    operator.await_new_records(&format!("{PREFIX}spread"), 10 * i64::from(PARTITIONS))?;

    step("kill a broker");
    let victim = (cluster.controller()? + 1) % 3;
    cluster.brokers[victim].kill()?;
    cluster.settled_with((victim + 1) % 3, Brokers(2))?;
    cluster.brokers[victim].start_again()?;

    step("wait for the clients");
    let logs = || cluster.brokers.iter().map(|broker| broker.log_tail()).collect::<Vec<_>>().join("\n---\n");
    for played in playing {
        let played = played.join().map_err(|_| anyhow::anyhow!("the client's thread panicked"))?;
        for verdict in played.map_err(|error| error.context(logs()))? {
            println!("{} took {:.1} s", verdict.scenario, verdict.seconds);
        }
    }
    Ok(())
}
