//! A slow bucket, or little CPU, delays clients and failovers, and stops neither.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::{step, until};

const TOPIC: &str = "orders";
const PARTITIONS: usize = 8;
const FLOW_TIMEOUT: Duration = Duration::from_secs(90);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(400);
/// With a fixed part of a core, the time depends on the machine's speed. This limit only ends a test that hangs.
const LITTLE_CPU_TIMEOUT: Duration = Duration::from_secs(900);

fn options() -> Options {
    Options { real_timing: true, cluster: vec!["shards = 5".to_owned()], ..Options::default() }
}

fn start(brokers: impl Into<Brokers>) -> Result<Cluster> {
    let Brokers(brokers) = brokers.into();
    let cluster = Cluster::start_on_store(brokers, &options())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, PARTITIONS as i32, &[])?;
    Ok(cluster)
}

/// Writes to all partitions all the time.
fn start_producer(cluster: &Cluster) -> Result<SequenceProducer> {
    SequenceProducer::start(&cluster.kcat(&cluster.bootstrap())?.with("sticky.partitioning.linger.ms=0"), TOPIC)
}

fn set_latency_ms(cluster: &Cluster, ms: u64) {
    let faults = Faults { latency: Duration::from_millis(ms), ..Faults::default() };
    for proxy in &cluster.proxies {
        proxy.set(faults.clone());
    }
}

/// A member of a group with default settings, which prints partition and timestamp of each record.
struct Consumer(Child, tempfile::NamedTempFile);

impl Consumer {
    fn start(cluster: &Cluster) -> Result<Self> {
        let output = tempfile::NamedTempFile::new()?;
        let mut kcat = cluster.kcat(&cluster.bootstrap())?.command(&["-G", "readers", "-Equ", "-f", "%p %T\n", TOPIC]);
        Ok(Self(kcat.stdin(Stdio::null()).stdout(output.reopen()?).stderr(Stdio::null()).spawn()?, output))
    }

    /// Waits for a record of each partition that was produced after this call.
    fn gets_new_records(&self, cluster: &Cluster, limit: Duration, when: &str) -> Result<()> {
        let began = Instant::now();
        let now_ms = SystemClock.now_ms();
        until(limit, &format!("all partitions deliver {when}"), || {
            thread::sleep(Duration::from_millis(500));
            let text = std::fs::read_to_string(self.1.path()).ok()?;
            let records = text.lines().filter_map(|line| line.split_once(' '));
            let new = records.filter(|(_, ms)| ms.parse().is_ok_and(|ms: i64| ms > now_ms));
            (new.map(|(partition, _)| partition).collect::<BTreeSet<_>>().len() == PARTITIONS).then_some(())
        })
        .with_context(|| cluster.log_tails())?;
        println!("{when}: {:.1} s", began.elapsed().as_secs_f64());
        Ok(())
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn clients_connect_produce_and_consume_with_2_s_per_request() -> Result<()> {
    let cluster = start(Brokers(2))?;
    let controller = cluster.controller()?;
    set_latency_ms(&cluster, 2_000);
    // Waits until the leases that were granted without latency have expired.
    thread::sleep(Duration::from_secs(8));

    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let producer = start_producer(&cluster)?;
    let consumer = Consumer::start(&cluster)?;
    consumer.gets_new_records(&cluster, FLOW_TIMEOUT, "after the clients' start")?;

    for broker in &cluster.brokers {
        until(FLOW_TIMEOUT, "it is ready", || broker.health("/readyz").ok().filter(|(status, _)| *status == 200))?;
        until(FLOW_TIMEOUT, "the log names the bucket", || broker.log_text().contains("bucket slow").then_some(()))?;
    }
    ensure!(cluster.controller()? == controller, "the controller was replaced: {}", cluster.log_tails());

    set_latency_ms(&cluster, 0);
    let count = producer.finish()?;
    each_once(&kcat.read(TOPIC)?, count)
}

/// Kills a broker, starts it again, and kills the controller.
fn fail_over(latency_ms: u64) -> Result<()> {
    let mut cluster = start(Brokers(3))?;
    set_latency_ms(&cluster, latency_ms);

    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let producer = start_producer(&cluster)?;
    let consumer = Consumer::start(&cluster)?;
    consumer.gets_new_records(&cluster, FLOW_TIMEOUT, "after the clients' start")?;
    consumer.gets_new_records(&cluster, FLOW_TIMEOUT, "from producer to consumer")?;

    step("kill a follower");
    let controller = cluster.controller()?;
    let follower = (controller + 1) % 3;
    cluster.brokers[follower].kill()?;
    consumer.gets_new_records(&cluster, FAILOVER_TIMEOUT, "after a broker is killed")?;
    println!("start: {:.1} s", cluster.brokers[follower].start_again()?.as_secs_f64());
    ensure!(cluster.controller()? == controller, "the controller was replaced: {}", cluster.log_tails());

    step("kill the controller");
    cluster.brokers[controller].kill()?;
    let killed = Instant::now();
    until(FLOW_TIMEOUT, "/readyz names the bucket", || {
        cluster.brokers[follower].health("/readyz").ok().filter(|(_, reason)| reason.contains("the bucket is slow"))
    })?;
    consumer.gets_new_records(&cluster, FAILOVER_TIMEOUT, "after the loss of the lease")?;
    println!("after the controller is killed: {:.1} s", killed.elapsed().as_secs_f64());

    step("check the records");
    let count = producer.finish()?;
    each_once(&kcat.read(TOPIC)?, count)
}

#[test]
#[ignore = "takes 3 minutes; `make test-damage` runs it"]
fn failovers_end_with_700_ms_per_request() -> Result<()> {
    fail_over(700)
}

#[test]
#[ignore = "takes 5 minutes; `make test-damage` runs it"]
fn failovers_end_with_1200_ms_per_request() -> Result<()> {
    fail_over(1_200)
}

#[test]
#[ignore = "takes 8 minutes; `make test-damage` runs it"]
fn failovers_end_with_2_s_per_request() -> Result<()> {
    fail_over(2_000)
}

#[test]
#[ignore = "takes 4 minutes; `make test-damage` runs it"]
fn stopped_cluster_starts_with_2_s_per_request() -> Result<()> {
    let mut cluster = start(Brokers(3))?;
    cluster.brokers.iter_mut().try_for_each(|broker| broker.kill())?;
    set_latency_ms(&cluster, 2_000);
    let began = Instant::now();
    cluster.brokers.iter_mut().try_for_each(|broker| broker.launch())?;
    for broker in &cluster.brokers {
        until(FAILOVER_TIMEOUT, "it is ready", || broker.health("/readyz").ok().filter(|(status, _)| *status == 200))
            .with_context(|| cluster.log_tails())?;
    }
    println!("ready: {:.1} s", began.elapsed().as_secs_f64());
    let producer = start_producer(&cluster)?;
    Consumer::start(&cluster)?.gets_new_records(&cluster, FAILOVER_TIMEOUT, "after the clients' start")?;
    producer.finish().map(drop)
}

#[test]
#[ignore = "measures time, and takes 2 minutes; `make test-damage` runs it"]
fn repeated_kills_on_a_fast_store_are_all_noticed_at_once() -> Result<()> {
    let mut cluster = start(Brokers(3))?;
    let producer = start_producer(&cluster)?;
    let consumer = Consumer::start(&cluster)?;
    let controller = cluster.controller()?;
    let follower = (controller + 1) % 3;

    for _ in 0..3 {
        consumer.gets_new_records(&cluster, FLOW_TIMEOUT, "before the kill")?;
        cluster.brokers[follower].kill()?;
        consumer.gets_new_records(&cluster, FLOW_TIMEOUT, "after a broker is killed")?;
        cluster.brokers[follower].start_again()?;
        cluster.settled()?;
    }

    let suspicions = cluster.brokers[controller].log_text().matches("it refuses connections").count();
    producer.finish()?;
    ensure!(suspicions == 3, "only {suspicions} of 3 kills started a takeover at once");
    Ok(())
}

/// A control group whose processes share a part of a core.
struct CpuLimit {
    folder: PathBuf,
    quota_file: &'static str,
}

impl CpuLimit {
    fn new() -> Result<Self> {
        let (root, quota_file) = if Path::new("/sys/fs/cgroup/cpu").exists() {
            ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us")
        } else {
            ("/sys/fs/cgroup", "cpu.max")
        };
        let folder = Path::new(root).join(format!("lockgate-test-{}", std::process::id()));
        std::fs::create_dir(&folder).context("creating a control group needs root")?;
        Ok(Self { folder, quota_file })
    }

    fn set_percent(&self, percent: u32) -> Result<()> {
        // The quota is in microseconds for each period of 100 ms.
        std::fs::write(self.folder.join(self.quota_file), (percent * 1_000).to_string())?;
        Ok(())
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.folder);
    }
}

#[test]
#[ignore = "needs root, and takes 6 to 10 minutes; `make test-damage` runs it"]
fn failovers_end_with_a_twentieth_of_a_core() -> Result<()> {
    let limit = CpuLimit::new()?;
    for (after_controller, when) in [(1, "after a broker is killed"), (0, "after the controller is killed")] {
        let mut cluster = start(Brokers(3))?;
        limit.set_percent(5)?;
        for broker in &cluster.brokers {
            std::fs::write(limit.folder.join("cgroup.procs"), broker.process_id()?.to_string())?;
        }

        let kcat = cluster.kcat(&cluster.bootstrap())?;
        let producer = start_producer(&cluster)?;
        let consumer = Consumer::start(&cluster)?;
        consumer.gets_new_records(&cluster, LITTLE_CPU_TIMEOUT, "after the clients' start")?;

        let killed = (cluster.controller()? + after_controller) % 3;
        cluster.brokers[killed].kill()?;
        consumer.gets_new_records(&cluster, LITTLE_CPU_TIMEOUT, when)?;

        let count = producer.finish()?;
        // kcat waits only 5 s for its login and the metadata.
        limit.set_percent(100)?;
        each_once(&kcat.read(TOPIC)?, count)?;
    }
    Ok(())
}
