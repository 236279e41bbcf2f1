//! One client is at fault.

use anyhow::{Context, Result};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;

use super::fixture::WatchedCluster;
use crate::clients::activity::{SETUP, misbehave, prompt, slow_consumer};

fn start() -> Result<WatchedCluster> {
    let watched = WatchedCluster::start(|_| Options::default())?;
    watched.prompt.run(SETUP)?;
    Ok(watched)
}

/// Runs a client beside a healthy one. The runbook's command has to print it in the first row.
fn producer_is_found(client: &str, alert: &str, cause: &str) -> Result<()> {
    let watched = start()?;
    let _clients = misbehave(&watched.prompt, &format!("healthy {client}"))?;
    let alert = watched.first_alert(alert)?;
    assert_eq!(alert.labels["topic"], "orders");
    let table = watched.runbook_prints(&alert, cause)?;
    let first = table.lines().find(|line| line.starts_with("User:")).context("no clients")?;
    assert_eq!(first.split_whitespace().nth(1), Some(client), "{table}");
    Ok(())
}

#[test]
#[ignore = "make test-incidents"]
fn refused_records() -> Result<()> {
    producer_is_found("large", "LockgateRecordsRefused", "MESSAGE_TOO_LARGE, topic orders")
}

#[test]
#[ignore = "make test-incidents"]
fn timestamps_in_seconds() -> Result<()> {
    producer_is_found("seconds", "LockgateRecordsArriveExpired", "topic orders: their timestamps are in seconds")
}

#[test]
#[ignore = "make test-incidents"]
fn endless_rebalances() -> Result<()> {
    let watched = start()?;
    let _consumer = slow_consumer(&watched.prompt)?;
    let alert = watched.first_alert("LockgateGroupRebalancing")?;
    watched.runbook_prints(&alert, "(client slow at 127.0.0.1) left: consumer poll timeout has expired")?;
    Ok(())
}

#[test]
#[ignore = "make test-incidents"]
fn brokers_of_this_and_the_earlier_release_list_each_others_clients() -> Result<()> {
    let earlier = std::env::var("LOCKGATE_BASELINE").context("LOCKGATE_BASELINE must name the release before")?;
    let mut cluster =
        Cluster::of_folder(Brokers(1), |_| Options { program: Some(earlier.clone()), ..Options::default() })?;
    cluster.join(&Options::default())?;
    cluster.brokers.reverse();
    let prompt = prompt(&cluster)?;
    for broker in &cluster.brokers {
        prompt
            .prints(&format!("LOCKGATE_BOOTSTRAP_SERVERS={} lockgate client list", broker.bootstrap()), "User:admin")?;
    }
    Ok(())
}

#[test]
fn denials_are_errors_with_the_name_of_their_resource() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| Options::default())?;
    let prompt = prompt(&cluster)?;
    prompt.run("echo a-strangers-password >password; lockgate user create stranger --password-file password")?;
    let stranger = format!(
        "env -i $(command -v lockgate) --bootstrap-servers {} --tls-ca-file {} --sasl-username stranger --sasl-password-file password",
        cluster.bootstrap(),
        cluster.brokers[0].ca_path().display()
    );

    for (command, error) in [
        ("topic create secrets", "CreateTopics TOPIC_AUTHORIZATION_FAILED, topic secrets"),
        ("group describe billing", "GROUP_AUTHORIZATION_FAILED, group billing"),
    ] {
        prompt.fails(&format!("{stranger} {command}"), "AUTHORIZATION_FAILED")?;
        prompt.prints("lockgate client list", error)?;
    }
    Ok(())
}
