//! A share group reads records that only the bucket has.

use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{Brokers, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::share::{AcknowledgeType, ShareMember};
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

const NAME: &str = "jobs";
const BATCHES: usize = 6;
/// With this many records, a batch is larger than the first load from the bucket.
const BATCH_RECORDS: usize = 300;
const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn share_group_continues_in_the_bucket_after_a_crash() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(1), |_| Options { plaintext: true, ..Options::default() })?;
    let operator = Operator::of(&cluster.brokers[0])?;
    let member = ShareMember::new(NAME, NAME, operator.create_topic(NAME, Partitions(1), &[])?);
    operator.configure_group(NAME, &[("share.auto.offset.reset", "earliest")])?;

    let connect = |cluster: &Cluster| Connection::plain(cluster.brokers[0].plaintext_address());
    let mut connection = connect(&cluster)?;
    for _ in 0..BATCHES {
        let batch = Batch::of(std::iter::repeat_n(vec![b'x'; 200], BATCH_RECORDS)).encode().freeze();
        until(TIMEOUT, "the batch is stored", || {
            produce(&mut connection, NAME, PartitionIndex(0), batch.clone()).ok()
        })?;
    }
    member.join(&mut connection)?;

    let mut accepted = Vec::new();
    let mut work = |cluster: &Cluster, count: usize| -> Result<()> {
        let mut session = member.session(connect(cluster)?, [0]);
        while accepted.len() < count {
            let records =
                until(TIMEOUT, "records arrive", || session.poll(WaitMs(500)).ok().filter(|all| !all.is_empty()))?;
            session.acknowledge_all(&records, AcknowledgeType::Accept)?;
            accepted.extend(records.iter().map(|record| record.offset));
        }
        Ok(())
    };

    work(&cluster, 1)?;
    cluster.brokers[0].kill()?;
    cluster.brokers[0].start_again()?;
    work(&cluster, BATCHES * BATCH_RECORDS)?;
    ensure!(accepted.iter().copied().eq(0..(BATCHES * BATCH_RECORDS) as i64), "accepted {accepted:?}");
    Ok(())
}
