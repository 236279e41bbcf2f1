//! Too many disks are gone, so a shard waits until a person gives its newest records up.

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, ExitsWith};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::admin_login;
use lockgate_harness::{step, until};
use serde_json::Value;

use super::fixture::{
    PAST_BUCKET, Records, TIMEOUT, TOPIC, awaited_members, erase_disk, is_logged, is_positive, kill_all, launch_all,
    mend_bucket, one_shard, status, stop_all, wait_for_leader,
};
use crate::cluster::operating::{done, forget_as_printed, refused};

/// The offsets that a partition skips after a loss.
const SKIPPED_OFFSETS: i64 = 1_000_000_000;

#[derive(Clone, Copy, PartialEq)]
enum Metric {
    AboveZero,
    Zero,
}

fn wait_for_metric(cluster: &Cluster, metric: &str, expected: Metric) -> Result<()> {
    let is_expected = expected == Metric::AboveZero;
    until(TIMEOUT, &format!("{metric} is {}", u8::from(is_expected)), || {
        (cluster.brokers.iter().any(|broker| is_positive(broker, metric)) == is_expected).then_some(())
    })
}

#[derive(Clone, Copy, PartialEq)]
enum Probe {
    FailsOnSomeBroker,
    PassesOnAllBrokers,
}

/// Waits until the probe of a cloud's alarm fails on some broker, or on none.
fn wait_for_probe(cluster: &Cluster, expected: Probe) -> Result<()> {
    let is_failing = expected == Probe::FailsOnSomeBroker;
    until(TIMEOUT, "/healthz?journals agrees with the metric", || {
        let fails = cluster.brokers.iter().any(|broker| matches!(broker.health("/healthz?journals"), Ok((503, _))));
        (fails == is_failing).then_some(())
    })
}

/// Checks the number of losses in the status, and that the metric agrees.
fn check_losses(cluster: &Cluster, expected: usize) -> Result<()> {
    let printed = done(&cluster.brokers[0], &["--json", "cluster", "status", "--wait-balanced", "--timeout", "60"])?;
    let status: Value = serde_json::from_str(&printed)?;
    ensure!(status["journal_losses"].as_array().map_or(0, Vec::len) == expected, "{printed}");
    wait_for_metric(cluster, "lockgate_journals_lost", if expected > 0 { Metric::AboveZero } else { Metric::Zero })
}

#[test]
fn lone_copy_is_used_after_the_printed_command_and_the_loss_is_shown_until_it_is_dismissed() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(3), &one_shard())?;
    let mut records = Records::start(&cluster)?;
    let owner = records.write_past_bucket(&cluster)?;

    step("lose the disks of the leader and of another member");
    kill_all(&mut cluster, owner)?;
    erase_disk(&cluster.brokers[owner])?;
    erase_disk(&cluster.brokers[(owner + 1) % 3])?;
    mend_bucket(&cluster);
    launch_all(&mut cluster)?;

    step("the shard waits, and no broker becomes ready");
    until(TIMEOUT, "the shard waits for the two that have restarted", || {
        let status = status(&cluster.brokers[0]).filter(|status| status.brokers.len() == 3)?;
        let members = &status.shards.last()?.waits_for;
        (members.len() == 2 && members.iter().all(|member| member.state == "restarted")).then_some(())
    })
    .with_context(|| cluster.log_tails())?;
    wait_for_metric(&cluster, "lockgate_shard_waits_for_journal", Metric::AboveZero)?;
    wait_for_probe(&cluster, Probe::FailsOnSomeBroker)?;
    for broker in &cluster.brokers {
        ensure!(broker.health("/healthz")?.0 == 200, "a repair would restart the machine");
        until(TIMEOUT, "/readyz names the shard that waits", || {
            let (code, reason) = broker.health("/readyz").ok()?;
            (code == 503 && reason.contains("shard 1 waits for the journal member")).then_some(())
        })
        .with_context(|| format!("{:?}", broker.health("/readyz")))?;
    }

    step("a check of the intact bucket names the shard");
    let refusal = refused(&cluster.brokers[0], &admin_login(&cluster.brokers[0])?, &["cluster", "check"])?;
    ensure!(refusal.contains("offline until their journal members answer: 1."), "{refusal}");

    step("accept the loss");
    let forgotten = forget_as_printed(&cluster.brokers[0])?;
    ensure!(forgotten.len() == 2, "{forgotten:?}");
    cluster.start_together()?;
    records.check_all_are_stored(&cluster)?;
    let next = records.write(&cluster)?;
    ensure!(next >= SKIPPED_OFFSETS, "the next record has offset {next}");
    wait_for_metric(&cluster, "lockgate_shard_waits_for_journal", Metric::Zero)?;
    wait_for_probe(&cluster, Probe::PassesOnAllBrokers)?;
    check_losses(&cluster, 1)?;

    step("the command does not apply to the brokers that now have these addresses");
    let through = &cluster.brokers[0];
    let refusal = refused(through, &admin_login(through)?, &["broker", "forget", &forgotten[0]])?;
    ensure!(refusal.contains("is registered, so it is not lost"), "{refusal}");

    step("the loss outlasts a restart of all brokers, and no more offsets are skipped");
    stop_all(&mut cluster, ExitsWith(0))?;
    cluster.start_together()?;
    check_losses(&cluster, 1)?;
    let later = records.write(&cluster)?;
    ensure!(later < 2 * SKIPPED_OFFSETS, "the next record has offset {later}");

    step("dismiss the loss");
    done(&cluster.brokers[0], &["cluster", "dismiss-loss"])?;
    check_losses(&cluster, 0)?;
    records.check_all_are_stored(&cluster)
}

#[test]
fn no_offset_is_used_again_when_all_machines_are_gone() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(3), &one_shard())?;
    let mut records = Records::start(&cluster)?;
    let owner = records.write_past_bucket(&cluster)?;
    kill_all(&mut cluster, owner)?;
    cluster.launch_another(&one_shard())?;

    let members = awaited_members(&cluster.brokers[3], 3)?;
    ensure!(members.iter().all(|member| member.state == "silent"), "{members:?}");
    ensure!(cluster.brokers[3].health("/readyz")?.0 == 503, "the broker is ready while the shard waits");
    ensure!(!is_logged(&cluster, "journal lost"), "{}", cluster.log_tails());

    forget_as_printed(&cluster.brokers[3])?;
    cluster.brokers[3].wait_ready()?;
    let lost = records.count_lost(&cluster)?;
    ensure!(lost == PAST_BUCKET, "{lost} records are lost, and the bucket lacked {PAST_BUCKET}");
    ensure!(is_logged(&cluster, "journal lost"), "{}", cluster.log_tails());

    step("the offsets are skipped also if the new owner fails before its first record");
    let owner = wait_for_leader(&cluster)?;
    cluster.brokers[owner].kill()?;
    cluster.brokers[owner].start_again()?;
    let next = records.write(&cluster)?;
    ensure!(next >= SKIPPED_OFFSETS, "the next record has offset {next}");

    step("the skipped offsets are no lag");
    let broker = &cluster.brokers[3];
    let reset = ["group", "reset-offsets", "billing", "--topic", TOPIC, "--to-earliest"];
    until(TIMEOUT, "the group is reset", || done(broker, &reset).ok())?;
    let described: Value = serde_json::from_str(&done(broker, &["--json", "group", "describe", "billing"])?)?;
    let lag = next + 1 - SKIPPED_OFFSETS;
    ensure!(described[0]["offsets"][0]["lag"] == lag, "{described}");
    Ok(())
}
