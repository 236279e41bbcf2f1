//! Brokers whose settings differ or were removed, and the setting that holds the format.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_common::format::Format;
use lockgate_harness::arguments::{BrokerIndex, Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::console::ask;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::records::{Record, Sender, encode};
use lockgate_harness::requests::produce;
use lockgate_harness::wire::{Connection, Login, tls_config};
use lockgate_harness::{step, until};
use serde_json::json;

use super::operating::{done, refused};

const TIMEOUT: Duration = Duration::from_secs(120);
const PARTITIONS: i32 = 4;
const RECORDS_PER_PARTITION: usize = 15;
const RECORDS: usize = PARTITIONS as usize * RECORDS_PER_PARTITION;
const KEEP_FOREVER: &str = "topic_defaults.\"retention.ms\" = \"-1\"";
const KEEP_A_WEEK: &str = "topic_defaults.\"retention.ms\" = \"604800000\"";
const DELETE: &str = "topic_defaults.\"cleanup.policy\" = \"delete\"";
const GRACE_PERIOD: &str = "topic_deletion_grace_ms = 604800000";
const COMPACT: &str = "topic_defaults.\"cleanup.policy\" = \"compact\"";

fn options(lines: &[&str]) -> Options {
    let top = lines.iter().chain(&["maintenance_interval_ms = 200"]).map(|line| (*line).to_owned()).collect();
    Options { top, ..Options::default() }
}

fn login(broker: &Broker) -> Result<Connection> {
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)
}

/// Writes records from 1970 to all partitions. They have one key, so retention and compaction would both delete them.
fn write_old_records(cluster: &Cluster, topic: &str) -> Result<()> {
    let record = Record { timestamp: 1_000, key: Some("key".into()), value: Some("old".into()), headers: Vec::new() };
    let batch = encode(&vec![record; RECORDS_PER_PARTITION], Sender::default());
    for partition in 0..PARTITIONS {
        let write = |broker| produce(&mut login(broker).ok()?, topic, partition, batch.clone()).ok();
        until(TIMEOUT, "the leader takes the records", || cluster.brokers.iter().find_map(write))?;
    }
    Ok(())
}

fn count(cluster: &Cluster, through: impl Into<BrokerIndex>, topic: &str) -> Result<usize> {
    let BrokerIndex(through) = through.into();
    Ok(cluster.kcat(&cluster.brokers[through].bootstrap())?.read(topic)?.len())
}

fn wait_until_deleted(cluster: &Cluster, through: impl Into<BrokerIndex>, topic: &str) -> Result<()> {
    let BrokerIndex(through) = through.into();
    let what = format!("the records of {topic} are deleted");
    until(TIMEOUT, &what, || (count(cluster, through, topic).ok()? == 0).then_some(()))
}

/// Returns when all leaders have finished a whole round of retention and compaction: two rounds have deleted records of
/// a topic that depends on no default.
fn wait_for_maintenance(cluster: &Cluster, BrokerIndex(through): BrokerIndex) -> Result<()> {
    for _ in 0..2 {
        write_old_records(cluster, "short")?;
        wait_until_deleted(cluster, through, "short")?;
    }
    Ok(())
}

fn create_topics(cluster: &Cluster) -> Result<()> {
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic("short", PARTITIONS, &[("retention.ms", "1000"), ("cleanup.policy", "delete")])?;
    operator.create_topic("old", PARTITIONS, &[("max.compaction.lag.ms", "1000")])?;
    Ok(())
}

fn remove_lines(broker: &Broker, lines: &[&str]) -> Result<()> {
    let mut config = std::fs::read_to_string(broker.config_path())?;
    for line in lines {
        config = config.replace(line, "");
    }
    Ok(std::fs::write(broker.config_path(), config)?)
}

#[test]
fn broker_that_lacks_a_default_deletes_nothing_and_is_named() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(2), |_| options(&[KEEP_FOREVER, GRACE_PERIOD]))?;
    cluster.settled()?;
    create_topics(&cluster)?;
    write_old_records(&cluster, "old")?;
    ensure!(!done(&cluster.brokers[0], &["cluster", "status"])?.contains("DIFFERING"));

    step("restart one broker from a file without the two lines");
    cluster.brokers[1].stop()?;
    remove_lines(&cluster.brokers[1], &[KEEP_FOREVER, GRACE_PERIOD])?;
    cluster.brokers[1].start_again()?;
    cluster.settled()?;
    wait_for_maintenance(&cluster, BrokerIndex(1))?;
    let left = count(&cluster, BrokerIndex(1), "old")?;
    ensure!(left == RECORDS, "{left} of {RECORDS} records are left");

    step("find the difference");
    let status = done(&cluster.brokers[1], &["cluster", "status"])?;
    let request = json!({"Page": {"is_post": false, "path": "", "fields": {}}});
    let overview = ask(&mut login(&cluster.brokers[0])?, &request)?.to_string();
    let metrics = cluster.brokers[1].metrics()?;
    ensure!(overview.contains("LockgateSettingsDiffer") && status.contains("(default)"), "{status}");
    for setting in ["topic_defaults.retention.ms", "topic_deletion_grace_ms"] {
        ensure!(status.contains(setting) && overview.contains(setting), "{setting} is not named: {status}");
        ensure!(metrics.contains(&format!("lockgate_setting_differs{{setting=\"{setting}\"}} 1")), "{setting}");
    }
    ensure!(metrics.matches("lockgate_setting_differs{").count() == 2, "{status}");

    step("delete a topic through the broker with the shorter grace period");
    Operator::of(&cluster.brokers[1])?.create_topic("deleted", Partitions(1), &[])?;
    done(&cluster.brokers[1], &["topic", "delete", "deleted", "--yes"])?;
    let operator = Operator::of(&cluster.brokers[1])?;
    let deleted = operator.wait(operator.admin().list_deleted_topics())?.remove(0);
    ensure!(GRACE_PERIOD.ends_with(&format!(" {}", deleted.purge_ms - deleted.deleted_ms)), "{deleted:?}");
    done(&cluster.brokers[1], &["topic", "restore", "deleted"])?;

    step("stop both, and start only the wrong one");
    cluster.brokers[0].stop()?;
    cluster.brokers[1].stop()?;
    cluster.brokers[1].start_again()?;
    cluster.settled_with(BrokerIndex(1), Brokers(1))?;
    wait_for_maintenance(&cluster, BrokerIndex(1))?;
    let left = count(&cluster, BrokerIndex(1), "old")?;
    ensure!(left == RECORDS, "{left} of {RECORDS} records are left");
    ensure!(done(&cluster.brokers[1], &["cluster", "status"])?.contains("(absent)"));

    step("change the other broker too");
    remove_lines(&cluster.brokers[0], &[KEEP_FOREVER, GRACE_PERIOD])?;
    cluster.brokers[0].start_again()?;
    cluster.settled()?;
    check_that_default_is_remembered(&cluster)?;
    ensure!(!done(&cluster.brokers[1], &["cluster", "status"])?.contains("DIFFERING"));

    step("restore the cluster, and start a broker without the line");
    done(&cluster.brokers[0], &["backup", "create"])?;
    let folder = tempfile::tempdir()?;
    let from = format!("file://{}", cluster.bucket().display());
    let to = format!("file://{}/bucket", folder.path().display());
    done(&cluster.brokers[0], &["backup", "restore", "--from", &from, "--to", &to])?;
    // Retention is paused after a restore, so the records would be there in any case.
    check_that_remembered_default_is_named(&Cluster::in_folder(folder, Brokers(1), |_| options(&[]))?)?;

    end_remembered_default(&mut cluster)
}

#[test]
fn single_broker_remembers_a_removed_default() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(1), &options(&[KEEP_FOREVER]))?;
    create_topics(&cluster)?;
    write_old_records(&cluster, "old")?;
    ensure!(!done(&cluster.brokers[0], &["cluster", "status"])?.contains("Remembered"));

    remove_lines(&cluster.brokers[0], &[KEEP_FOREVER])?;
    for _ in 0..2 {
        cluster.brokers[0].kill()?;
        cluster.brokers[0].start_again()?;
    }
    check_that_default_is_remembered(&cluster)?;

    end_remembered_default(&mut cluster)
}

fn check_that_default_is_remembered(cluster: &Cluster) -> Result<()> {
    wait_for_maintenance(cluster, BrokerIndex(0))?;
    let left = count(cluster, BrokerIndex(0), "old")?;
    ensure!(left == RECORDS, "{left} of {RECORDS} records are left");

    check_that_remembered_default_is_named(cluster)
}

fn check_that_remembered_default_is_named(cluster: &Cluster) -> Result<()> {
    let broker = &cluster.brokers[0];
    let status = done(broker, &["cluster", "status"])?;
    let notice = status.lines().find_map(|line| line.strip_prefix("Remembered topic default: "));
    let notice = notice.with_context(|| status.clone())?;
    until(TIMEOUT, "the notice is logged", || broker.log_text().contains(notice).then_some(()))?;

    let page = std::fs::read_to_string(workspace().join("docs/topic-configs.md"))?;
    ensure!(page.replace('\n', " ").contains(notice), "the manual lacks this: {notice}");
    Ok(())
}

fn end_remembered_default(cluster: &mut Cluster) -> Result<()> {
    step("write the built-in value out");
    for broker in &mut cluster.brokers {
        broker.stop()?;
        let config = std::fs::read_to_string(broker.config_path())?;
        std::fs::write(broker.config_path(), format!("{KEEP_A_WEEK}\n{config}"))?;
        broker.start_again()?;
    }
    wait_until_deleted(cluster, BrokerIndex(0), "old")?;

    let broker = &cluster.brokers[0];
    ensure!(!done(broker, &["cluster", "status"])?.contains("Remembered"));
    let log = broker.log_text();
    let warning =
        log.lines().find(|line| line.contains("topic default shortened")).with_context(|| broker.log_tail())?;
    let (_, topics) = warning.split_once("topics=").context("no topics")?;
    ensure!(topics.contains("old") && !topics.contains("short"), "{warning}");
    Ok(())
}

#[test]
fn different_policies_neither_delete_nor_compact_until_one_broker_is_gone_for_long() -> Result<()> {
    let environment = vec![("LOCKGATE_TEST_ABSENCE_MS", "10000".to_owned())];
    let policies: [&[&str]; 2] = [&[DELETE], &[COMPACT]];
    let mut cluster =
        Cluster::of(Brokers(2), |index| Options { environment: environment.clone(), ..options(policies[index]) })?;
    cluster.settled()?;
    create_topics(&cluster)?;
    write_old_records(&cluster, "old")?;
    wait_for_maintenance(&cluster, BrokerIndex(0))?;
    let left = count(&cluster, BrokerIndex(0), "old")?;
    ensure!(left == RECORDS, "{left} of {RECORDS} records are left");

    cluster.brokers[1].stop()?;
    wait_until_deleted(&cluster, BrokerIndex(0), "old")?;
    ensure!(!done(&cluster.brokers[0], &["cluster", "status"])?.contains("DIFFERING"));
    Ok(())
}

fn holding() -> Options {
    Options { environment: vec![("LOCKGATE_HOLD_FEATURES", "true".to_owned())], ..Options::default() }
}

/// One broker on a bucket of format 5.
fn cluster_of_format_5(options: &Options) -> Result<Cluster> {
    installed("venv")?;
    let folder = tempfile::tempdir()?;
    let bucket = folder.path().join("bucket");
    std::fs::create_dir(&bucket)?;
    let format = workspace().join("tests/format");
    let archive = format.join("0.2.0-objects/cluster.tar.zst");
    stdout_of(Command::new(format.join("tools")).arg("unpack").arg(archive).arg(bucket))?;

    let cluster = Cluster::in_folder(folder, Brokers(1), |_| options.clone())?;
    cluster.settled()?;
    Ok(cluster)
}

fn format_of(broker: &Broker) -> Result<u8> {
    let operator = Operator::of(broker)?;
    operator.wait(operator.admin().cluster_status())?.format.context("the status has no format")
}

#[test]
fn format_rises_by_itself_after_an_upgrade() -> Result<()> {
    let cluster = cluster_of_format_5(&Options::default())?;
    until(TIMEOUT, "the format rises", || {
        (format_of(&cluster.brokers[0]).ok()? == Format::NEWEST.number()).then_some(())
    })
}

#[test]
fn held_format_waits_until_the_upgrade_is_finalized() -> Result<()> {
    let mut cluster = cluster_of_format_5(&holding())?;
    let broker = &cluster.brokers[0];
    let held = Format::NEWEST.name();

    step("the base format is reached and usable, and the newest one waits");
    done(broker, &["namespace", "create", "team.", "--owner", "User:terraform"])?;
    let waiting = format!("wait for `lockgate cluster finalize`: {held}\n");
    until(TIMEOUT, &waiting, || done(broker, &["cluster", "status"]).ok().filter(|status| status.contains(&waiting)))?;
    ensure!(broker.metrics()?.contains("\nlockgate_features_held 1\n"));

    step("finalize");
    Operator::of(broker)?.create_user("reader", "a-long-password")?;
    let reader = Login { user: "reader".into(), password: "a-long-password".into() };
    refused(broker, &reader, &["cluster", "finalize"])?;
    ensure!(format_of(broker)? == Format::BASE.number());
    ensure!(done(broker, &["cluster", "finalize"])?.contains(held));
    ensure!(!done(broker, &["cluster", "finalize"])?.contains(held));
    let log = broker.log_text();
    log.lines()
        .find(|line| line.contains("FinalizeUpgrade") && line.contains("User:admin"))
        .context("no audit entry")?;

    step("it outlasts a restart with the setting");
    cluster.brokers[0].stop()?;
    cluster.brokers[0].start_again()?;
    cluster.settled()?;
    ensure!(format_of(&cluster.brokers[0])? == Format::NEWEST.number());
    ensure!(cluster.brokers[0].metrics()?.contains("\nlockgate_features_held 0\n"));
    Ok(())
}

#[test]
fn new_cluster_holds_no_format_back() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| holding())?;
    cluster.settled()?;
    ensure!(format_of(&cluster.brokers[0])? == Format::NEWEST.number());
    ensure!(!done(&cluster.brokers[0], &["cluster", "status"])?.contains("finalize"));
    Ok(())
}

#[test]
fn single_broker_holds_the_format_until_it_is_finalized() -> Result<()> {
    let broker = Broker::start(&holding())?;
    ensure!(format_of(&broker)? == Format::BASE.number());
    ensure!(done(&broker, &["cluster", "finalize"])?.contains(Format::NEWEST.name()));
    ensure!(format_of(&broker)? == Format::NEWEST.number());
    Ok(())
}
