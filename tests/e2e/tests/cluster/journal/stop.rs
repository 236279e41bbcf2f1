//! All brokers stop at almost the same time, and their journals do not outlast that.

use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::{step, until};

use super::folder::{is_logged, send};
use super::members::{options_with, use_journal};
use super::{TIMEOUT, TOPIC};

/// A hand-over tries for 3 s to flush the shard's memory, and then waits for its last writes.
const SIGNAL_GAP: Duration = Duration::from_millis(3_200);
/// The bucket stays away for so long after the owner has stopped serving clients.
const REST_OF_OUTAGE: Duration = Duration::from_millis(300);

#[test]
fn nothing_is_lost_when_the_other_brokers_stop_during_a_hand_over() -> Result<()> {
    // With shorter times, the owner would give its shard up during the outage.
    let options = Options { real_timing: true, ..options_with("journal_wait_ms = 120000") };
    let mut cluster = Cluster::start_on_store(3, &options)?;
    let (owner, stored) = use_journal(&cluster)?;

    step("stop the owner while only the journal has its newest records");
    cluster.proxies[owner].set(Faults { refuses_writes: true, ..Faults::default() });
    let acknowledged = stored + 3;
    for number in stored..acknowledged {
        send(&cluster, number).with_context(|| cluster.log_tails())?;
    }
    cluster.brokers[owner].terminate()?;

    step("stop the others");
    thread::sleep(SIGNAL_GAP);
    for distance in [1, 2] {
        cluster.brokers[(owner + distance) % 3].terminate()?;
    }
    until(TIMEOUT, "the owner closes its listener", || {
        TcpStream::connect(cluster.brokers[owner].plaintext_address()).err()
    })?;
    thread::sleep(REST_OF_OUTAGE);
    cluster.proxies[owner].set(Faults::default());
    for broker in &mut cluster.brokers {
        let status = until(TIMEOUT, "the broker stops", || broker.ended().ok()?)?;
        ensure!(status.success(), "{}", broker.log_tail());
    }

    step("start all, and count the records");
    for broker in &mut cluster.brokers {
        broker.launch()?;
    }
    let kept = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, 0).ok())?.len();
    ensure!(kept == acknowledged, "{kept} of {acknowledged} records are left\n{}", cluster.log_tails());
    ensure!(!is_logged(&cluster, "journal lost"), "{}", cluster.log_tails());
    Ok(())
}
