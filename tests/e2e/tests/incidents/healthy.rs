//! A healthy company raises no alert, and a stuck consumer does. The brokers have the settings of a new project.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::{Process, stdout_of};
use lockgate_harness::company::Company;
use lockgate_harness::operator::admin_login;
use lockgate_harness::program::{QUICK_JVM, installed, workspace};
use lockgate_harness::streams::Streams;
use lockgate_harness::{step, until};
use serde_json::Value;

use super::fixture::{Console, TIMEOUT, Waits, WatchedCluster};

const MINUTE: Duration = Duration::from_secs(60);
/// Parts of the queries that are empty here: there is no node exporter, namespace, mirror, registry, quota, zone or single broker.
const UNUSED_IN_DASHBOARDS: [&str; 8] =
    ["node_", "_namespace_", "_mirror_", "_registry_requests", "_principal_", "_throttle_", "_zone_", "_volume_"];

fn options() -> Options {
    Options {
        top: vec!["topic_deletion_grace_ms = 86400000".to_owned()],
        log_in_bucket: true,
        cluster: ["acknowledge = 'journal'", "backup_interval_ms = 3600000"].map(str::to_owned).into(),
        real_timing: true,
        ..Options::default()
    }
}

fn start(waits: Waits) -> Result<(WatchedCluster, Streams)> {
    let watched = WatchedCluster::watch(Cluster::of_folder(Brokers(3), |_| options())?, waits)?;
    let broker = &watched.cluster.brokers[0];
    let clients =
        Streams { bootstrap: watched.cluster.bootstrap(), login: Some((broker.ca_path(), admin_login(broker)?)) };
    Ok((watched, clients))
}

#[test]
fn short_day_is_silent() -> Result<()> {
    day(Waits::ShortenedForConsumers, Duration::ZERO)
}

#[test]
#[ignore = "half an hour: make test-company"]
fn half_an_hour_is_silent() -> Result<()> {
    day(Waits::Real, 30 * MINUTE)
}

fn day(waits: Waits, length: Duration) -> Result<()> {
    step("start the company");
    let (mut watched, clients) = start(waits)?;
    watched.prompt.run(
        "lockgate config set --group nightly-export alert.max.lag.ms=93600000
        lockgate config set --group ledger alert.max.lag.ms=60000
        lockgate config set --group service-1 alert.max.lag.ms=300000
        lockgate config set --group workers share.auto.offset.reset=earliest",
    )?;
    let began = Instant::now();
    let wait_until = |percent: u32| sleep((length * percent / 100).saturating_sub(began.elapsed()));
    let mut company = Company::start(&clients, 1)?;
    let mut findings = Vec::new();

    step("look at topics from terminals");
    stdout_of(&mut watched.cluster.kcat(&clients.bootstrap)?.command(&[
        "-G",
        "one-look",
        "-c",
        "5",
        "-f",
        "%o",
        "telemetry",
    ]))?;
    let mut console_consumer = start_console_consumer(&watched, &clients)?;
    let _quiet = start_consume(&watched, "quiet", &["quiet-1"])?;
    let _worker = start_consume(&watched, "shared", &["tasks", "--group", "terminal", "--share", "--from-beginning"])?;

    wait_until(10);
    step("deploy");
    company.deploy()?;

    wait_until(25);
    step("restart the brokers");
    for number in 0..3 {
        // A broker forgets its clients when it stops.
        findings.extend(client_errors(&watched)?);
        ensure!(watched.cluster.brokers[number].stop()?.success());
        watched.cluster.brokers[number].start_again()?;
        watched.prompt.run("lockgate cluster status --wait-balanced --brokers 3")?;
    }
    watched.prompt.run("lockgate group reset-offsets abandoned-0 --to-latest")?;

    wait_until(50);
    step("scale out, and deploy");
    watched.cluster.join(&options())?;
    company.deploy()?;
    watched.prompt.run("lockgate cluster status --wait-balanced --brokers 4")?;
    findings.extend(compare_traffic(&watched, &mut company)?);

    wait_until(90);
    console_consumer.stop(TIMEOUT)?;
    wait_until(100);
    step("compare the figures");
    company.rest()?;
    findings.extend(empty_panels(&watched)?);
    findings.extend(compare_figures(&watched, &company.counts()?).err().map(|error| format!("{error:#}")));
    findings.extend(client_errors(&watched)?);
    findings.extend(watched.fired()?.iter().map(|alert| format!("fired: {alert}")));
    for broker in &watched.cluster.brokers {
        let log = broker.log_text();
        findings.extend(log.lines().filter(|line| line.contains("WARN") || line.contains("ERROR")).map(str::to_owned));
    }
    ensure!(findings.is_empty(), "{}", findings.join("\n"));
    Ok(())
}

/// Kafka's own, which commits nothing.
fn start_console_consumer(watched: &WatchedCluster, clients: &Streams) -> Result<Process> {
    let (_, login) = clients.login.as_ref().context("no login")?;
    let settings = watched.prompt.run(&format!("lockgate client-config --user {}", login.user))?;
    let file = watched.prompt.folder.path().join("console.properties");
    fs::write(&file, settings.replace("REPLACE_WITH_PASSWORD", &login.password))?;

    let mut java = Command::new("java");
    java.args(QUICK_JVM)
        .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
        .arg("-cp")
        .arg(installed("tools/lib")?.join("*"))
        .arg("org.apache.kafka.tools.consumer.ConsoleConsumer");
    java.args(["--bootstrap-server", &clients.bootstrap, "--topic", "history", "--command-config"]).arg(file);
    let process = Process(java.stdout(Stdio::null()).spawn()?);
    watched.until_true(r#"lockgate_group_uncommitted_lag{group=~"console-consumer-.*"} > 1000"#)?;
    Ok(process)
}

/// `lockgate consume`, which writes the place of each record to a file.
fn start_consume(watched: &WatchedCluster, file: &str, args: &[&str]) -> Result<Process> {
    let mut command = Command::new(binary("lockgate")?);
    command.arg(format!("--cluster=file://{}", watched.cluster.bucket().display()));
    command.args(["--bootstrap-servers", &watched.cluster.bootstrap(), "consume", "--format", r"%p %o\n"]).args(args);
    Ok(Process(command.stdout(File::create(watched.prompt.folder.path().join(file))?).spawn()?))
}

fn client_errors(watched: &WatchedCluster) -> Result<Vec<String>> {
    let filter = r#".. | objects | select(.latest_error != null) | "\(.client_id): \(.latest_error)""#;
    let errors = watched
        .prompt
        .run(&format!("lockgate --json client list --sort errors >clients; jq --raw-output '{filter}' clients"))?;
    Ok(errors.lines().map(str::to_owned).collect())
}

/// The brokers count the bulk's bytes as its producer does, apart from the headers of records and batches.
fn compare_traffic(watched: &WatchedCluster, company: &mut Company) -> Result<Option<String>> {
    let counted = || -> Result<i64> {
        let mut sum = 0;
        for broker in &watched.cluster.brokers {
            let metrics = broker.metrics()?;
            let value = metrics
                .lines()
                .find_map(|line| line.strip_prefix("lockgate_topic_produced_bytes_total{topic=\"telemetry\"} "));
            sum += value.unwrap_or("0").parse::<i64>()?;
        }
        Ok(sum)
    };
    let counted_before = counted()?;
    let sent_before = company.counts()?["bytes telemetry"];
    sleep(Duration::from_secs(20));
    let ratio = (counted()? - counted_before) as f64 / (company.counts()?["bytes telemetry"] - sent_before) as f64;
    Ok((!(0.75..1.33).contains(&ratio)).then(|| format!("the brokers count {ratio} times the produced bytes")))
}

/// Runs each query of each dashboard.
fn empty_panels(watched: &WatchedCluster) -> Result<Vec<String>> {
    let variable = regex::Regex::new(r"\$\w+")?;
    let mut findings = Vec::new();
    for file in fs::read_dir(workspace().join("ansible/roles/monitoring/files/dashboards"))? {
        let dashboard: Value = serde_json::from_slice(&fs::read(file?.path())?)?;
        for panel in dashboard["panels"].as_array().context("no panels")? {
            for target in panel["targets"].as_array().context("no targets")? {
                let query = variable.replace_all(target["expr"].as_str().context("no query")?, ".*");
                let has_values = watched.query(&query)?.iter().any(|series| series["value"][1] != "NaN");
                if !has_values && !UNUSED_IN_DASHBOARDS.iter().any(|part| query.contains(part)) {
                    findings.push(format!("the panel {} is empty", panel["title"]));
                }
                if has_values && query.contains("_volume_") {
                    findings.push(format!("the panel {} shows a volume that a cluster lacks", panel["title"]));
                }
            }
        }
    }
    Ok(findings)
}

/// Metrics, command line and console say what the clients have counted.
fn compare_figures(watched: &WatchedCluster, counts: &BTreeMap<String, i64>) -> Result<()> {
    let console = Console::open(&watched.cluster)?;
    let unread = counts["produced service-0.events"] - counts["consumed nightly-export"];
    let groups = [
        ("nightly-export", 0, unread),
        ("abandoned-1", 0, 1),
        ("service-0", 2, 0),
        ("warehouse", 1, 0),
        ("legacy-indexer", 1, 0),
        ("workers", 2, 0),
        ("terminal", 1, 0),
    ];
    for (group, members, lag) in groups {
        watched.until_true(&format!("sum(lockgate_group_lag{{group='{group}'}}) == {lag}"))?;
        watched.until_true(&format!("sum(lockgate_group_members{{group='{group}'}}) == {members}"))?;
        let described = format!(
            "lockgate --json group describe {group} | jq -c '.[0] | [(.members | length), ([.offsets[].lag] | add)]'"
        );
        watched.prompt.prints(&described, &format!("[{members},{lag}]"))?;
    }

    let with_commas =
        if unread < 1_000 { unread.to_string() } else { format!("{},{:03}", unread / 1_000, unread % 1_000) };
    console.shows("group?group=nightly-export", &format!(" {with_commas} "))?;
    console.shows("group?group=abandoned-1", " 2d ")?;
    watched.until_true("lockgate_group_lag_seconds{group='abandoned-1'} >= 2 * 86400 < 2.1 * 86400")?;
    watched.until_true("max(lockgate_group_lag_seconds{group=~'ledger|regional-order-totals|legacy-indexer'}) == 0")?;
    watched.until_true("sum(lockgate_producer_ids_total) >= 4 < 40")?;
    watched.prompt.prints("echo \"[$(sort -u shared | wc -l)]\"", &format!("[{}]", counts["produced tasks"]))?;
    Ok(())
}

#[test]
#[ignore = "a quarter of an hour: make test-company"]
fn consumer_that_hangs_at_one_record_is_reported_with_its_member() -> Result<()> {
    let (mut watched, clients) = start(Waits::Real)?;
    watched.prompt.run("lockgate topic create invoices --partitions 1; echo fine | lockgate produce invoices")?;
    let _consumer =
        clients.start(&["CompanyClients", "billing", "invoices"], &watched.prompt.folder.path().join("output"))?;
    watched.until_true("lockgate_group_lag == 0")?;

    step("let it hang until it has left its group, and restart the brokers");
    watched.prompt.run("echo poison | lockgate produce invoices")?;
    let began = Instant::now();
    sleep(5 * MINUTE);
    watched.until_true("lockgate_group_members == 0")?;
    for broker in &mut watched.cluster.brokers {
        broker.stop()?;
        broker.start_again()?;
    }

    step("wait for the alert");
    let alert = until((20 * MINUTE).saturating_sub(began.elapsed()), "an alert", || {
        sleep(Duration::from_secs(5));
        watched.fired().ok()?.pop()
    })?;
    println!("after {:.0?}: {alert}", began.elapsed());
    ensure!(alert["alertname"] == "LockgateGroupLags" && alert["member"] == "billing-7f9c at 127.0.0.1", "{alert}");

    step("skip the record");
    watched.prompt.run("lockgate group reset-offsets billing --to-latest")?;
    watched.until_true("absent(ALERTS{alertname='LockgateGroupLags'})")
}

#[test]
#[ignore = "make test-company"]
fn paused_broker_does_not_blame_the_bucket() -> Result<()> {
    let (watched, _) = start(Waits::ShortenedForConsumers)?;
    watched.prompt.run("lockgate topic create orders --partitions 12; seq 100 | lockgate produce orders")?;
    let broker = &watched.cluster.brokers[watched.cluster.controller()?];
    broker.pause()?;
    sleep(Duration::from_secs(20));
    broker.resume()?;

    ensure!(!broker.metrics()?.contains("lockgate_bucket_outage_seconds{"));
    watched.prompt.run("lockgate cluster status --wait-balanced --brokers 3")?;
    let outages = watched.query("last_over_time(lockgate_bucket_outage_seconds[1h])")?;
    ensure!(outages.is_empty() && !broker.log_text().contains("kind=\"bucket\""), "{outages:?}\n{}", broker.log_tail());
    Ok(())
}
