//! Work that must not grow with the number of partitions or topics.

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;

fn start(Brokers(brokers): Brokers) -> Result<(Cluster, Prompt)> {
    let options = Options {
        top: vec!["maintenance_interval_ms = 500".to_owned()],
        cluster: vec!["flush_interval_ms = 250".to_owned()],
        ..Options::default()
    };
    let cluster = Cluster::of_folder(brokers, |_| options.clone())?;
    cluster.settled()?;
    let prompt = Prompt::new(format!(
        "export LOCKGATE_CLUSTER=file://{} LOCKGATE_BOOTSTRAP_SERVERS={}",
        cluster.bucket().display(),
        cluster.bootstrap()
    ))?;
    Ok((cluster, prompt))
}

fn puts(cluster: &Cluster) -> Result<u64> {
    let metrics = cluster.brokers[0].metrics()?;
    let count = metrics.lines().find_map(|line| line.strip_prefix("lockgate_bucket_requests_total{kind=\"put\"} "));
    Ok(count.context("no count of requests")?.parse()?)
}

#[test]
fn deletions_of_records_share_flushes() -> Result<()> {
    let (cluster, prompt) = start(Brokers(1))?;
    prompt.run("lockgate topic create orders --partitions 200; seq -f %g:value 2000 | lockgate produce orders -K :")?;

    let before = puts(&cluster)?;
    prompt.run("lockgate topic delete-records orders --all --yes")?;
    let requests = puts(&cluster)? - before;
    ensure!(requests < 100, "{requests} requests for 200 partitions");
    prompt.prints("echo \"[$(lockgate consume orders -b -e)]\"", "[]")?;
    Ok(())
}

#[test]
fn new_partitions_and_deleted_topics_share_flushes() -> Result<()> {
    let (cluster, prompt) = start(Brokers(1))?;

    let before = puts(&cluster)?;
    prompt.run("lockgate topic create $(seq -f orders-%g 100) --partitions 10")?;
    prompt.run("seq 10 | lockgate produce orders-99")?;
    let created = puts(&cluster)?;
    ensure!(created - before < 40, "{} requests for 1,000 partitions", created - before);

    prompt.run("lockgate topic delete $(seq -f orders-%g 100) --yes")?;
    let requests = puts(&cluster)? - created;
    ensure!(requests < 40, "{requests} requests for 100 topics");
    prompt.prints("echo \"[$(lockgate topic list | sed -n /orders/p)]\"", "[]")?;
    Ok(())
}

#[test]
fn retention_does_not_wait_for_the_compaction_of_other_topics() -> Result<()> {
    let (_cluster, prompt) = start(Brokers(1))?;
    let count = "$(lockgate consume changelog -b -e | wc -l)";
    prompt.run(
        "lockgate topic create changelog --partitions 200
        (seq -f %g:old 1000; seq -f %g:new 1000) | lockgate produce changelog -K :
        lockgate topic create brief --partitions 1
        seq 10 | lockgate produce brief
        lockgate config set --topic changelog cleanup.policy=compact max.compaction.lag.ms=1",
    )?;
    prompt.until(&format!("test {count} -lt 2000 && echo begun"), "begun")?;

    prompt.run("lockgate config set --topic brief retention.ms=1")?;
    prompt.until("echo \"[$(lockgate consume brief -b -e)]\"", "[]")?;
    prompt.run(&format!("test {count} -gt 1200"))?;
    Ok(())
}

#[test]
fn only_the_leader_reports_the_size_of_a_topic() -> Result<()> {
    let (cluster, prompt) = start(Brokers(2))?;
    prompt.run("lockgate topic create orders --partitions 1; seq 10 | lockgate produce orders")?;

    let metrics = cluster.brokers[0].metrics()? + &cluster.brokers[1].metrics()?;
    let sizes: Vec<_> =
        metrics.lines().filter_map(|line| line.strip_prefix("lockgate_topic_size_bytes{topic=\"orders\"} ")).collect();
    ensure!(sizes.len() == 1 && sizes[0] != "0", "{sizes:?}");
    Ok(())
}
