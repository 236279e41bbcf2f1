//! Brokers without their bucket, with a wrong clock or an old certificate, and brokers that do not start.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::batch::now_ms;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::store_proxy::{Faults, StoreOutage};
use lockgate_harness::{step, until};
use lockgate_tools::faults::clocks::WallClock;

use super::fixture::{Console, TIMEOUT, Waits, WatchedCluster};

const BUCKET_ALERT: &str = "LockgateBucketUnavailable";
const REFUSED: &str = "HTTP 403 InvalidAccessKeyId";
const KINDS: &str = "lockgate cluster status --json | jq -c '[.brokers[].problems[]?.kind]'";

fn refused_key() -> Faults {
    Faults { refused_key: Some("test"), ..Faults::default() }
}

fn outage_names_the_bucket(faults: &Faults, error: &str) -> Result<()> {
    let watched = WatchedCluster::start_on_store(|_| Options::default())?;
    let console = Console::open(&watched.cluster)?;
    let broker = &watched.cluster.brokers[0];
    let earlier_log = broker.log_text().len();
    let began = Instant::now();
    for proxy in &watched.cluster.proxies {
        proxy.set(faults.clone());
    }
    let alert = watched.first_alert(BUCKET_ALERT)?;
    ensure!(alert.summary.ends_with(error) && alert.labels["severity"] == "critical", "{alert:?}");
    watched.runbook_prints(&alert, error)?;

    step("wait until the alerts that follow would have fired");
    watched.until_true("count(max_over_time(lockgate_catalog_trusted[45s]) == 0) == 3")?;
    ensure!(watched.received().iter().all(|alert| alert.name == BUCKET_ALERT), "{:#?}", watched.received());
    let status = watched.runbook_prints(&alert, error)?;
    ensure!(status.matches(error).count() == 3 && !status.contains("firewall") && !status.contains('<'), "{status}");
    let (code, reason) = broker.health("/readyz")?;
    ensure!(code == 503 && reason.contains("bucket") && reason.trim_end().ends_with(error), "{reason}");
    console.shows("", error)?;
    let log = broker.log_text().split_off(earlier_log);
    ensure!(log.contains(error) && !log.contains("backing off"), "{log}");
    eprintln!("{} lines in {:?}", log.lines().count(), began.elapsed());
    ensure!((log.lines().count() as u64) < began.elapsed().as_secs(), "more than a line a second:\n{log}");

    step("end the outage");
    for proxy in &watched.cluster.proxies {
        proxy.set(Faults::default());
    }
    watched.prompt.until(KINDS, "[]")?;
    watched.until_true("absent(lockgate_bucket_outage_seconds)")
}

#[test]
#[ignore = "make test-incidents"]
fn bucket_refuses_the_key() -> Result<()> {
    outage_names_the_bucket(&refused_key(), REFUSED)
}

#[test]
#[ignore = "make test-incidents"]
fn bucket_is_overloaded() -> Result<()> {
    outage_names_the_bucket(&Faults { slow_down: 1.0, ..Faults::default() }, "HTTP 503 SlowDown")
}

#[test]
#[ignore = "make test-incidents"]
fn bucket_is_silent() -> Result<()> {
    outage_names_the_bucket(&Faults { cut: Some(StoreOutage::Swallow), ..Faults::default() }, "no response")
}

#[test]
#[ignore = "make test-incidents"]
fn one_broker_loses_the_bucket_beside_the_last_release() -> Result<()> {
    let earlier = std::env::var("LOCKGATE_BASELINE").context("LOCKGATE_BASELINE is not set")?;
    // The last release cannot join a cluster that this one has created.
    let options = Options { real_timing: true, ..Options::default() };
    let mut cluster = Cluster::of_store(Brokers(1), |_| Options { program: Some(earlier.clone()), ..options.clone() })?;
    for _ in 0..2 {
        cluster.join(&options)?;
    }
    let mut watched = WatchedCluster::watch(cluster, Waits::Shortened)?;
    watched.prompt.run("lockgate topic create orders --partitions 12; lockgate group reset-offsets billing --topic orders --to-earliest")?;
    // The first connection between two brokers needs the bucket. This command makes them.
    let status_through_victim =
        format!("LOCKGATE_BOOTSTRAP_SERVERS={} lockgate cluster status", watched.cluster.brokers[1].bootstrap());
    watched.prompt.run(&status_through_victim)?;
    watched.cluster.proxies[1].set(refused_key());
    let alert = watched.first_alert(BUCKET_ALERT)?;
    ensure!(alert.labels["host"] == watched.cluster.brokers[1].http_address().to_string(), "{alert:?}");
    let status = watched.runbook_prints(&alert, REFUSED)?;
    ensure!(status.matches("serving(!)").count() == 1, "{status}");
    Console::open(&watched.cluster)?.shows("", REFUSED)?;

    step("the problem stays when the broker has no shards left");
    watched.until_true("lockgate_bucket_outage_seconds > 100")?;
    watched.prompt.prints(KINDS, r#"["bucket"]"#)?;

    step("commands and brokers of both releases understand each other");
    for program in ["lockgate", &earlier] {
        for broker in &watched.cluster.brokers {
            let command = format!("LOCKGATE_BOOTSTRAP_SERVERS={} {program}", broker.bootstrap());
            watched.prompt.prints(&format!("{command} cluster status || true"), "serving")?;
            watched.prompt.until(&format!("{command} group describe billing"), "orders 11 0 0 0")?;
        }
    }

    step("the status says why the broker cannot reach a new one");
    watched.cluster.join(&options)?;
    let status = watched.prompt.until(&format!("{status_through_victim} || true"), "broker 1 could not ask it")?;
    ensure!(status.contains("is unreachable: bucket check"), "{status}");
    Ok(())
}

#[test]
#[ignore = "make test-incidents"]
fn clock_is_five_minutes_behind() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let clock = WallClock::new(folder.path().join("clock"), 0)?;
    let wrong = Options { environment: clock.environment()?, ..Options::default() };
    let watched = WatchedCluster::start(|number| if number == 2 { wrong.clone() } else { Options::default() })?;
    clock.set(-300)?;
    watched.runbook_prints(&watched.first_alert("LockgateClockSkew")?, "the system clock is wrong")?;
    watched.prompt.prints(KINDS, r#"["clock"]"#)?;
    clock.set(0)?;
    watched.prompt.until(KINDS, "[]").map(drop)
}

#[test]
#[ignore = "make test-incidents"]
fn certificate_file_has_three_days_left() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [certificate_file, key_file] = ["outside.pem", "outside.key"].map(|name| folder.path().join(name));
    let key = rcgen::KeyPair::generate()?;
    fs::write(&key_file, key.serialize_pem())?;
    let issue = |days: u64| -> Result<()> {
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()])?;
        params.not_after =
            rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now_ms() as u64 / 1_000 + days * 86_400);
        Ok(fs::write(&certificate_file, params.self_signed(&key)?.pem())?)
    };

    step("start with a certificate that ends soon");
    issue(3)?;
    let listener = format!(
        "[[listeners]]\nname = 'outside'\nbind = '127.0.0.1:0'\ncertificate_file = {certificate_file:?}\nkey_file = {key_file:?}"
    );
    let watched = WatchedCluster::start(|_| Options { tables: vec![listener.clone()], ..Options::default() })?;
    let cause = "outside.pem is valid only until";
    watched.runbook_prints(&watched.first_alert("LockgateCertificateFileEnds")?, cause)?;
    until(TIMEOUT, "the warning is logged", || watched.cluster.brokers[0].log_text().contains(cause).then_some(()))?;

    step("renew the certificate");
    issue(90)?;
    watched.prompt.until(KINDS, "[]").map(drop)
}

#[test]
#[ignore = "make test-incidents"]
fn wait_for_a_cluster_prints_why_its_brokers_do_not_start() -> Result<()> {
    let prompt = Prompt::new("mkdir -p bucket".to_owned())?;
    let config = format!("no_such_setting = 1\n[cluster]\nurl = 'file://{}/bucket'\n", prompt.folder.path().display());
    fs::write(prompt.folder.path().join("lockgate.toml"), config)?;
    prompt.run("lockgate serve --config lockgate.toml || test $? = 64")?;
    let output = prompt.fails(
        "lockgate --cluster file://$PWD/bucket cluster status --wait-balanced --timeout 8",
        "Last failed start",
    )?;
    let (waiting, result) = output.split_once("Timed out").context("no timeout")?;
    ensure!(waiting.contains("no_such_setting") && result.contains("no_such_setting"), "{output}");
    Ok(())
}
