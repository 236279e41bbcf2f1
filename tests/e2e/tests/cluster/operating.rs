//! Commands for operating a cluster, through the address of one broker.

use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::ClusterStatus;
use lockgate_common::format::Format;
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::wire::Login;
use lockgate_harness::{step, until};
use serde_json::Value;

/// Runs a command as this user, with only this broker's address.
fn lockgate(through: &Broker, login: &Login, args: &[&str]) -> Result<Output> {
    lockgate_at(&through.bootstrap(), through, login, args)
}

fn lockgate_at(server: &str, through: &Broker, login: &Login, args: &[&str]) -> Result<Output> {
    let mut command = Command::new(binary("lockgate")?);
    command.args(args).env("LOCKGATE_BOOTSTRAP_SERVERS", server);
    command.env("LOCKGATE_TLS_CA_FILE", through.ca_path());
    command.env("LOCKGATE_SASL_USERNAME", &login.user).env("LOCKGATE_SASL_PASSWORD", &login.password);
    Ok(command.output()?)
}

pub(super) fn done(through: &Broker, args: &[&str]) -> Result<String> {
    let output = lockgate(through, &admin_login(through)?, args)?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{args:?} ended with {}: {stderr}{}", output.status, through.log_tail());
    Ok(String::from_utf8(output.stdout)?)
}

/// The error message of a failed command.
pub(super) fn refused(through: &Broker, login: &Login, args: &[&str]) -> Result<String> {
    let output = lockgate(through, login, args)?;
    ensure!(output.status.code() == Some(1), "{args:?} ended with {}", output.status);
    Ok(String::from_utf8(output.stderr)?)
}

/// The output of a failed command.
pub(super) fn printed_despite_failure(through: &Broker, args: &[&str]) -> Result<String> {
    let output = lockgate(through, &admin_login(through)?, args)?;
    ensure!(output.status.code() == Some(1), "{args:?} ended with {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs the `broker forget` that the status prints, which has to be the only one. Returns its addresses.
pub(super) fn forget_as_printed(through: &Broker) -> Result<Vec<String>> {
    let printed = printed_despite_failure(through, &["cluster", "status"])?;
    let commands: Vec<_> = printed.lines().filter_map(|line| line.split_once("lockgate broker forget ")).collect();
    ensure!(commands.len() == 1, "the status has {} commands:\n{printed}", commands.len());

    let addresses: Vec<_> = commands[0].1.split_whitespace().collect();
    done(through, &[&["broker", "forget"], &addresses[..]].concat())?;
    Ok(addresses.into_iter().map(str::to_owned).collect())
}

fn balanced(through: &Broker, brokers: &str) -> Result<ClusterStatus> {
    let wait = ["cluster", "status", "--wait-balanced", "--brokers", brokers, "--timeout", "90", "--json"];
    Ok(serde_json::from_str(&done(through, &wait)?)?)
}

#[test]
fn status_and_drain_work_through_any_broker() -> Result<()> {
    step("read the status");
    let cluster = Cluster::start(Brokers(3), &Options::default())?;
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic("orders", Partitions(8), &[])?;
    let before = balanced(&cluster.brokers[0], "3")?;
    let zones: Vec<_> = before.brokers.iter().map(|broker| broker.zone.as_str()).collect();
    ensure!(zones.len() == 3 && (0..3).all(|zone| zones.contains(&&*format!("zone-{zone}"))), "{before:?}");
    ensure!(before.brokers.iter().all(|broker| broker.clock_ahead_ms.abs() < 5_000 && broker.up_seconds < 600));
    ensure!(before.shards.len() == 5 && before.shards.iter().all(|shard| shard.owner.is_some()), "{before:?}");
    ensure!(before.shards[1..].iter().map(|shard| shard.partitions).sum::<u64>() >= 8, "{before:?}");

    step("drain the controller");
    let controller = before.controller.context("no controller")?;
    let through = &cluster.brokers[(cluster.controller()? + 1) % 3];
    let id = controller.to_string();
    done(through, &["broker", "drain", &id, "--wait", "--timeout", "60"])?;
    let drained = balanced(through, "2")?;
    ensure!(drained.controller != Some(controller) && drained.shards_of(controller).is_empty(), "{drained:?}");
    let table = done(through, &["cluster", "status"])?;
    ensure!(table.contains(" drained "), "{table}");

    step("resume the drained broker");
    done(through, &["broker", "resume", &id])?;
    let resumed = balanced(through, "3")?;
    ensure!(!resumed.shards_of(controller).is_empty(), "{resumed:?}");

    step("refuse an unknown broker and a user without permissions");
    let admin = admin_login(through)?;
    let unknown = refused(through, &admin, &["broker", "drain", "77"])?;
    ensure!(unknown.contains("no broker 77 is registered"), "{unknown}");
    let guest = Login { user: "guest".to_owned(), password: "guest's own secret".to_owned() };
    operator.create_user(&guest.user, &guest.password)?;
    for args in [&["cluster", "status"][..], &["broker", "drain", "0"], &["cluster", "rebalance", "--dry-run"]] {
        let sentence = refused(through, &guest, args)?;
        ensure!(sentence.contains("CLUSTER_AUTHORIZATION_FAILED"), "{args:?}: {sentence}");
    }
    Ok(())
}

/// All brokers lead partitions of a topic, and one broker coordinates a group and counts its lag.
#[test]
fn group_describe_shows_lag_of_all_partitions() -> Result<()> {
    const PARTITIONS: i32 = 8;
    let cluster = Cluster::start(Brokers(3), &Options::default())?;
    Operator::of(&cluster.brokers[0])?.create_topic("orders", PARTITIONS, &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;

    let write =
        |lines: &str| (0..PARTITIONS).try_for_each(|partition| kcat.produce("orders", partition, "none", lines));
    write("k:read\n")?;
    kcat.read_as("readers", "orders")?;
    write("k:not\nk:read\n")?;

    until(Duration::from_secs(60), "expected a lag of 2 in each partition", || {
        std::thread::sleep(Duration::from_millis(200));
        let metrics: String = cluster.brokers.iter().filter_map(|broker| broker.metrics().ok()).collect();
        let lags = metrics.lines().filter(|line| line.starts_with("lockgate_group_lag{group=\"readers\""));
        (lags.filter(|line| line.ends_with(" 2")).count() == PARTITIONS as usize).then_some(())
    })
}

/// The advertised addresses are not reachable, as is the case behind a load balancer or a tunnel.
#[test]
fn group_commands_work_through_single_port() -> Result<()> {
    let [nowhere] = free_ports();
    let cluster = Cluster::start(Brokers(3), &Options { cut_advertised: Some(nowhere), ..Options::default() })?;
    Operator::of(&cluster.brokers[0])?.create_topic("orders", Partitions(8), &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    (0..8).try_for_each(|partition| kcat.produce("orders", partition, "none", "k:read\n"))?;
    for group in ["billing", "shipping", "returns"] {
        kcat.read_as(group, "orders")?;
    }

    step("use the group commands at each broker");
    for broker in &cluster.brokers {
        let asked = |args: &[&str]| {
            let server = format!("localhost:{}", broker.cut_address().port());
            let output = lockgate_at(&server, broker, &admin_login(broker)?, args)?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{args:?} ended with {}: {stderr}", output.status);
            Ok(String::from_utf8(output.stdout)?)
        };
        let listed = asked(&["group", "list"])?;
        ensure!(["billing", "shipping", "returns"].iter().all(|group| listed.contains(group)), "{listed}");
        let described = asked(&["group", "describe", "billing", "shipping", "returns"])?;
        ensure!(described.matches("orders").count() >= 24, "{described}");
        asked(&["group", "reset-offsets", "billing", "--to-earliest"])?;
        // Several groups are used, so that some have their coordinator at another broker.
        for queue in ["jobs", "mails", "prints"] {
            asked(&["group", "reset-offsets", queue, "--share", "--topic", "orders", "--to-latest"])?;
            let described = asked(&["group", "describe", queue])?;
            ensure!(described.matches("orders").count() == 8, "{described}");
            asked(&["group", "delete-offsets", queue, "--topic", "orders"])?;
        }
    }

    step("describe the topic and delete its records");
    let through = &cluster.brokers[0];
    let partitions = || -> Result<Vec<Value>> {
        let mut topics: Value = serde_json::from_str(&done(through, &["topic", "describe", "orders", "--json"])?)?;
        Ok(serde_json::from_value(topics[0]["partitions"].take())?)
    };
    until(Duration::from_secs(60), "all leaders tell offsets and sizes", || {
        partitions()
            .ok()?
            .iter()
            .all(|partition| partition["end_offset"] == 1 && partition["bytes"].as_i64() > Some(0))
            .then_some(())
    })?;
    done(through, &["topic", "delete-records", "orders", "--all"])?;
    let emptied = partitions()?;
    ensure!(emptied.iter().all(|partition| partition["start_offset"] == 1), "{emptied:?}");
    Ok(())
}

#[test]
fn single_broker_reports_its_status() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let status = balanced(&broker, "1")?;
    ensure!(status.brokers.len() == 1 && status.controller == Some(status.brokers[0].id), "{status:?}");
    ensure!(status.shards.is_empty() && status.format == Some(Format::NEWEST.number()), "{status:?}");
    let id = status.brokers[0].id.to_string();
    let sentence = refused(&broker, &admin_login(&broker)?, &["broker", "drain", &id])?;
    ensure!(sentence.contains("cannot drain a single broker"), "{sentence}");
    Ok(())
}

/// The command starts before the cluster, as it may in a script. It does so again after the broker's port has changed.
#[test]
fn wait_balanced_waits_for_cluster_that_starts_later() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    let data = broker.data().to_owned();
    let url = format!("file://{}", broker.data().display());
    let wait = || -> Result<Child> {
        let args = ["--cluster", &url, "cluster", "status", "--wait-balanced", "--timeout", "30"];
        Ok(Command::new(binary("lockgate")?).args(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?)
    };

    broker.kill()?;
    for never_started in [false, true] {
        if never_started {
            std::fs::remove_dir_all(&data)?;
        }
        let waiting = wait()?;
        thread::sleep(Duration::from_millis(1_500));
        let _moved = Broker::start(&Options { data: Some(data.clone()), ..Options::default() })?;
        let output = waiting.wait_with_output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "never started: {never_started}: {stderr}");
    }
    Ok(())
}

/// Clients that have read the password just before its replacement can still authenticate.
#[test]
fn commands_work_while_password_is_replaced() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let url = format!("file://{}", broker.data().display());
    let done = |args: &[&str]| {
        let output = Command::new(binary("lockgate")?).args(["--cluster", &url]).args(args).output()?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    };
    thread::scope(|scope| {
        let readers: Vec<_> =
            (0..4).map(|_| scope.spawn(|| (0..40).try_for_each(|_| done(&["topic", "list"])))).collect();
        (0..40).try_for_each(|_| done(&["cluster", "rotate-password", "admin"]))?;
        readers.into_iter().try_for_each(|reader| reader.join().map_err(|_| anyhow::anyhow!("it panicked"))?)
    })
}
