//! The counts that decide the bill of an ordinary cluster.

use anyhow::{Result, ensure};
use lockgate_tools::bench::ordinary::{groups, journal, topics};

#[test]
#[ignore = "needs a machine that keeps up with the load: make test-cluster"]
fn tuned_topic_sends_nothing_between_zones_and_the_small_one_keeps_its_latency() -> Result<()> {
    let found = topics::measure_mixed_shard()?;
    println!("{found:?}");
    // Copies of the tuned topic would add 16.
    ensure!((1.9..2.3).contains(&found.copies_of_small));
    ensure!(found.latency_of_small < 0.25 && found.shards_with_bucket == 1.0);
    Ok(())
}

#[test]
#[ignore = "needs a machine that keeps up with the load: make test-cluster"]
fn large_project_writes_60_partitions_once() -> Result<()> {
    let written = topics::written_per_byte()?;
    println!("{written} bytes for each byte");
    ensure!((1.0..1.15).contains(&written));
    Ok(())
}

#[test]
#[ignore = "needs a machine that keeps up with the load: make test-cluster"]
fn small_batches_send_little_more_than_their_two_copies() -> Result<()> {
    let sent = journal::bytes_per_byte()?;
    println!("{sent} bytes for each byte");
    ensure!((1.8..=journal::MAX_BYTES_PER_BYTE).contains(&sent));
    Ok(())
}

#[test]
#[ignore = "takes three minutes: make test-cluster"]
fn stopped_groups_send_no_more_than_an_idle_cluster() -> Result<()> {
    let found = groups::measure(2)?;
    println!("{found:?}");
    ensure!(found.behind.kib_per_second < 1.2 * found.without_groups.kib_per_second);
    Ok(())
}
