//! Rebalances of consumer groups and streams groups, with Kafka's newest Java clients. The programs make the checks.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigResource};
use lockgate_harness::arguments::{ApiVersion, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::operator::Operator;
use lockgate_harness::streams::{Streams, counting, join, output_tail};
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

const GROUP: &str = "rebalanced";
const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs a program with its scenario. `settings` are lines for `[groups]`, and `configs` those of the group.
fn run(program: &str, scenario: &str, settings: &[&str], configs: &[(&str, &str)]) -> Result<()> {
    let groups = settings.iter().map(|line| line.to_string()).collect();
    let cluster = Cluster::start(cluster::size(), &Options { plaintext: true, groups, ..Options::default() })?;
    let operator = Operator::of(&cluster.brokers[0])?;
    let heartbeats = [("consumer.heartbeat.interval.ms", "200"), ("streams.heartbeat.interval.ms", "200")];
    operator.configure_group(GROUP, &[&heartbeats, configs].concat())?;
    for (topic, partitions) in [("a", 1), ("b", 1), ("c", 1), ("wide", 6)] {
        operator.create_topic(topic, partitions, &[])?;
    }
    let folder = tempfile::tempdir()?;
    let state = folder.path().join("state").display().to_string();
    let output = folder.path().join("output");
    let streams = Streams { bootstrap: cluster.brokers[0].plaintext_address().to_string(), login: None };
    let ended = streams.start(&[program, scenario, &state], &output)?.succeeds(TIMEOUT, scenario);
    ended.with_context(|| format!("{}\n{}", cluster.log_tails(), output_tail(&output)))
}

#[test]
fn transactions_commit_while_another_member_joins_and_leaves() -> Result<()> {
    run("ConsumerRebalances", "transactions", &[], &[])
}

#[test]
fn static_members_change_the_assignor_in_a_rolling_restart() -> Result<()> {
    run("ConsumerRebalances", "assignor", &[], &[])
}

#[test]
fn member_is_described_with_the_partitions_that_it_has_to_revoke() -> Result<()> {
    run("ConsumerRebalances", "revoking", &[], &[])
}

#[test]
fn classic_member_is_refused_if_migration_is_disabled() -> Result<()> {
    run("ConsumerRebalances", "migration", &["consumer_migration_policy = \"disabled\""], &[])
}

#[test]
fn standby_in_memory_becomes_active_without_a_restore() -> Result<()> {
    let configs = [("streams.num.standby.replicas", "1"), ("streams.initial.rebalance.delay.ms", "0")];
    run("StreamsRebalances", "standby", &[], &configs)
}

#[test]
#[ignore = "a minute: make test-cluster"]
fn instances_that_restart_together_get_the_tasks_on_their_disks() -> Result<()> {
    // All three have to join within the delay, also on a slow machine.
    let configs = [("streams.initial.rebalance.delay.ms", "15000"), ("streams.session.timeout.ms", "15000")];
    run("StreamsRebalances", "restart", &[], &configs)
}

fn set_for_all_brokers(operator: &Operator, name: &str, value: &str) -> Result<()> {
    let changes = [(format!("group.streams.{name}"), ConfigChange::Set(value.to_owned()))];
    let alteration = Alteration { resource: ConfigResource::Broker(None), changes: changes.into_iter().collect() };
    for (_, result) in operator.wait(operator.admin().alter_configs(&[alteration], AlterMode::Apply))? {
        result?;
    }
    Ok(())
}

#[test]
fn streams_groups_have_the_defaults_of_the_cluster() -> Result<()> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let operator = Operator::of(&broker)?;
    operator.create_topic("in", Partitions(1), &[])?;
    for (name, value) in [
        ("num.standby.replicas", "1"),
        ("initial.rebalance.delay.ms", "0"),
        ("session.timeout.ms", "600000"),
        ("heartbeat.interval.ms", "700"),
    ] {
        set_for_all_brokers(&operator, name, value)?;
    }
    operator.configure_group("own", &[("streams.heartbeat.interval.ms", "90000")])?;

    for (name, value, reason) in [
        ("num.standby.replicas", "3", "group.streams.num.standby.replicas"),
        ("session.timeout.ms", "1000", "must be from 6000"),
        ("heartbeat.interval.ms", "600000", "must be greater than group.streams.heartbeat.interval.ms"),
        ("session.timeout.ms", "60000", "in group 'own'"),
    ] {
        let refusal = set_for_all_brokers(&operator, name, value).err().context(name)?;
        ensure!(format!("{refusal:#}").contains(reason), "{refusal:#}");
    }

    for (resource, name) in [
        (ConfigResource::Broker(None), "group.streams.num.standby.replicas"),
        (ConfigResource::Group(GROUP.to_owned()), "streams.num.standby.replicas"),
    ] {
        let configs = operator.wait(operator.admin().describe_configs(&[resource]))?.remove(0).1?;
        ensure!(configs.iter().any(|it| it.name == name && it.value.as_deref() == Some("1")), "{configs:?}");
    }

    let mut connection = Connection::plain(broker.plaintext_address())?;
    for (group, interval) in [(GROUP, 700), ("own", 90_000)] {
        let mut standby = || {
            let responses =
                ["a", "b"].map(|member| connection.call(&join(group, member, counting("in")), ApiVersion(0)).ok());
            responses.into_iter().flatten().find(|it| it.standby_tasks.as_ref().is_some_and(|ids| !ids.is_empty()))
        };
        let response = until(TIMEOUT, "a member has a standby task", &mut standby)?;
        ensure!(response.heartbeat_interval_ms == interval, "{response:?}");
    }
    Ok(())
}
