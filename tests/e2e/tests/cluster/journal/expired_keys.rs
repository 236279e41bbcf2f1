//! The bucket's keys expire while journal members have records that it lacks, and one broker is restarted with new keys.

use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::until;

use super::folder::{is_logged, send};
use super::members::{kill_all, options_with, status, use_journal};
use super::{TIMEOUT, TOPIC};
use crate::cluster::operating::done;

/// A part of the advice that loses nothing without a journal folder.
const WAY_OUT: &str = "rewrite its credentials file";

/// A cluster whose former leader has new keys, while both members still have the expired ones.
struct ExpiredKeys {
    cluster: Cluster,
    restarted: usize,
    acknowledged: usize,
}

impl ExpiredKeys {
    fn start(options: &Options) -> Result<Self> {
        let mut expired = Self::before_any_restart(options)?;
        expired.restart_with_new_keys(expired.restarted)?;
        Ok(expired)
    }

    /// Restarts all brokers with the expired keys, and then gives new ones to the former leader.
    fn start_with_refused_members() -> Result<Self> {
        let mut expired =
            Self::before_any_restart(&Options { journal_folder: true, ..options_with("journal_wait_ms = 2000") })?;
        kill_all(&mut expired.cluster, expired.restarted)?;
        for distance in [1, 2] {
            let member = &mut expired.cluster.brokers[(expired.restarted + distance) % 3];
            member.launch()?;
            until(TIMEOUT, "the member says why it is not ready", || {
                member.health("/readyz").ok().filter(|(code, reason)| *code == 503 && reason.contains("do not reboot"))
            })?;
            ensure!(member.health("/healthz")?.0 == 200, "a cloud would replace the machine");
        }

        // The leader needs none of its files, and without them it exits.
        let leader = &mut expired.cluster.brokers[expired.restarted];
        std::fs::remove_dir_all(leader.journal_folder())?;
        leader.launch()?;
        let status = until(TIMEOUT, "the broker without files exits", || leader.ended().ok()?)?;
        ensure!(status.code() == Some(1), "{}", leader.log_tail());

        expired.cluster.proxies[expired.restarted].set(Faults::default());
        leader.launch()?;
        ensure!(!expired.is_ready_within(4_000)?, "the members were given up: {}", expired.cluster.log_tails());
        Ok(expired)
    }

    fn before_any_restart(options: &Options) -> Result<Self> {
        let cluster = Cluster::start_on_store(3, options)?;
        let (owner, stored) = use_journal(&cluster)?;
        // Reads go on at first, so that the leases last until the records are acknowledged.
        cluster.proxies[owner].set(Faults { refuses_writes: true, ..Faults::default() });
        // On a busy machine a member may be late. Then the record is not acknowledged, and the shard still needs its members.
        let journaled = (stored..stored + 5).take_while(|number| send(&cluster, *number).is_some()).count();
        for step in 1..=3 {
            cluster.proxies[(owner + step) % 3].set(Faults { refused_key: Some("test"), ..Faults::default() });
        }
        Ok(Self { cluster, restarted: owner, acknowledged: stored + journaled })
    }

    fn restart_with_new_keys(&mut self, broker: usize) -> Result<()> {
        self.cluster.brokers[broker].kill()?;
        self.cluster.proxies[broker].set(Faults::default());
        self.cluster.brokers[broker].launch()
    }

    fn broker(&self) -> &Broker {
        &self.cluster.brokers[self.restarted]
    }

    /// Waits until the shard has waited so long for a member, or until the broker is ready. Returns whether it is ready.
    fn is_ready_within(&self, waited_ms: u64) -> Result<bool> {
        until(3 * TIMEOUT, "the shard waits for its members", || {
            if self.broker().health("/readyz").ok()?.0 == 200 {
                return Some(true);
            }
            // Each request for the status starts a client, which takes CPU time from other tests.
            thread::sleep(Duration::from_millis(400));
            let members = status(self.broker())?.shards.pop()?.waits_for;
            members.iter().any(|member| member.waited_ms > waited_ms).then_some(false)
        })
        .with_context(|| self.cluster.log_tails())
    }

    fn status_text(&self) -> Result<String> {
        let address = self.broker().plaintext_address().to_string();
        until(TIMEOUT, "the status is printed", || {
            let mut command = Command::new(binary("lockgate").ok()?);
            let output = command.args(["--bootstrap-servers", &address, "cluster", "status"]).output().ok()?;
            output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
        })
    }

    fn check_nothing_is_lost(&mut self) -> Result<()> {
        self.cluster.brokers[self.restarted].wait_ready()?;
        let cluster = &self.cluster;
        let stored = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, 0).ok())?.len();
        ensure!(stored >= self.acknowledged, "{stored} of {} acknowledged records are left", self.acknowledged);
        ensure!(!is_logged(cluster, "journal lost"), "{}", cluster.log_tails());
        Ok(())
    }
}

#[test]
fn members_are_not_lost_by_time_and_may_be_restarted_with_their_folders() -> Result<()> {
    let options = Options { journal_folder: true, ..options_with("journal_wait_ms = 4000") };
    let mut expired = ExpiredKeys::start(&options)?;
    expired.is_ready_within(8_000)?;
    let status = expired.status_text()?;
    // The other member goes on running, so the wait cannot end by time while this one starts.
    expired.restart_with_new_keys((expired.restarted + 1) % 3)?;
    expired.check_nothing_is_lost()?;
    ensure!(status.contains("running") && status.contains(WAY_OUT) && !status.contains("forget"), "{status}");
    Ok(())
}

#[test]
fn restarted_broker_stays_unready_until_members_without_folders_can_use_the_bucket() -> Result<()> {
    let mut expired = ExpiredKeys::start(&options_with("journal_wait_ms = 120000"))?;
    // For other causes, a starting broker waits 25 s at most.
    ensure!(!expired.is_ready_within(28_000)?, "the broker is ready, so a rollout would go on to the members");
    let (code, reason) = expired.broker().health("/readyz")?;
    ensure!(code == 503, "{reason}");
    until(TIMEOUT, "/readyz names the way out", || {
        expired.broker().health("/readyz").ok().filter(|(_, reason)| reason.contains(WAY_OUT))
    })?;
    for proxy in &expired.cluster.proxies {
        proxy.set(Faults::default());
    }
    expired.check_nothing_is_lost()
}

#[test]
fn members_that_are_restarted_with_the_expired_keys_keep_their_records() -> Result<()> {
    let mut expired = ExpiredKeys::start_with_refused_members()?;
    let status = expired.status_text()?;
    ensure!(status.contains("running") && status.contains(WAY_OUT), "{status}");

    // The member tries again by itself.
    expired.cluster.proxies[(expired.restarted + 1) % 3].set(Faults::default());
    expired.check_nothing_is_lost()
}

#[test]
fn wait_for_refused_members_ends_when_they_are_forgotten() -> Result<()> {
    let mut expired = ExpiredKeys::start_with_refused_members()?;

    let shard = until(TIMEOUT, "the status is read", || status(expired.broker())?.shards.pop())?;
    for member in shard.waits_for {
        done(expired.broker(), &["broker", "forget", &member.address])?;
    }

    expired.cluster.brokers[expired.restarted].wait_ready()?;
    ensure!(is_logged(&expired.cluster, "journal lost"), "{}", expired.cluster.log_tails());
    Ok(())
}
