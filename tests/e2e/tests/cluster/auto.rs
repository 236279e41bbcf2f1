//! `acknowledge = "auto"` with real clients, their default settings, and loads that rise and fall.

use std::io::Write;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_tools::kafka_tools::Jvm;

const TOPIC: &str = "events";
/// Each load lasts three times as long as the brokers average it.
const LOAD_SECONDS: u32 = 15;
/// Records of 1 KiB in a second.
const LOW_RATE: u32 = 100;
const HIGH_RATE: u32 = 3_000;
/// Together with [`HIGH_RATE`], this is more than one broker may journal. Alone it is less.
const FIXED_RATE: u32 = 8_500;

fn start(environment: Vec<(&'static str, String)>) -> Result<Cluster> {
    let settings = ["shards = 1", "acknowledge = 'auto'", "auto_average_ms = 5000", "flush_interval_ms = 100"];
    let cluster = settings.map(str::to_owned).into();
    let options = Options { plaintext: true, cluster, environment, ..Options::default() };
    let cluster = Cluster::start(Brokers(3), &options)?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;
    Ok(cluster)
}

/// librdkafka with its default settings.
struct Producer(Child);

impl Producer {
    fn start(cluster: &Cluster, topic: &str) -> Result<Self> {
        let kcat = Kcat::plain(cluster.brokers[0].plaintext_address());
        Ok(Self(kcat.command(&["-P", "-t", topic]).stdin(Stdio::piped()).spawn()?))
    }

    fn send(&mut self, rate: u32) -> Result<()> {
        let input = self.0.stdin.as_mut().context("standard input")?;
        let line = "x".repeat(1023) + "\n";
        let began = Instant::now();
        for number in 0..rate * LOAD_SECONDS {
            std::thread::sleep((Duration::from_secs(1) * number / rate).saturating_sub(began.elapsed()));
            input.write_all(line.as_bytes())?;
        }
        Ok(())
    }

    /// Closes its input, and waits for its end.
    fn finish(mut self) -> Result<()> {
        ensure!(self.0.wait()?.success(), "not every record was delivered");
        Ok(())
    }
}

/// For each switch so far, whether it chose the bucket.
fn switches(cluster: &Cluster) -> Vec<bool> {
    let log: String = cluster.brokers.iter().map(|broker| broker.log_text()).collect();
    let lines = log.lines().filter(|line| line.contains("acknowledgement switched"));
    lines.map(|line| line.contains("true")).collect()
}

#[test]
#[ignore = "needs a machine that keeps up with the load: make test-cluster"]
fn librdkafka_gets_the_bucket_only_while_its_load_is_high() -> Result<()> {
    let cluster = start(Vec::new())?;
    let mut producer = Producer::start(&cluster, TOPIC)?;
    for (rate, expected) in [(LOW_RATE, &[][..]), (HIGH_RATE, &[true]), (LOW_RATE, &[true, false])] {
        producer.send(rate)?;
        ensure!(switches(&cluster) == expected, "after {rate} records a second: {:?}", switches(&cluster));
    }
    producer.finish()
}

#[test]
#[ignore = "needs a machine that keeps up with the load: make test-cluster"]
fn topic_in_one_zone_gets_the_bucket_only_while_another_fills_the_disks() -> Result<()> {
    let cluster = start(vec![("LOCKGATE_CLUSTER__ZONE", "only".to_owned())])?;
    Operator::of(&cluster.brokers[0])?.create_topic("fixed", Partitions(1), &[("acknowledge", "journal")])?;
    let mut producer = Producer::start(&cluster, TOPIC)?;
    let mut other = Producer::start(&cluster, "fixed")?;

    for (rate_of_other, expected) in [(LOW_RATE, &[][..]), (FIXED_RATE, &[true]), (LOW_RATE, &[true, false])] {
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| other.send(rate_of_other));
            producer.send(HIGH_RATE)?;
            sending.join().expect("the producer does not panic")
        })?;
        ensure!(switches(&cluster) == expected, "beside {rate_of_other} records a second: {:?}", switches(&cluster));
    }
    other.finish()?;
    producer.finish()
}

#[test]
#[ignore = "needs a machine that keeps up with the load: make test-cluster"]
fn java_with_full_batches_stays_in_the_journal_when_its_load_falls() -> Result<()> {
    let cluster = start(Vec::new())?;
    let server = cluster.brokers[0].plaintext_address();
    let mut jvm = Jvm::start()?;
    for rate in [LOW_RATE, HIGH_RATE, LOW_RATE] {
        step(&format!("send {rate} records a second"));
        let count = rate * LOAD_SECONDS;
        let line = format!(
            "--bootstrap-server {server} --topic {TOPIC} --record-size 1024 --num-records {count} --throughput {rate}"
        );
        let arguments: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let run = jvm.run("org.apache.kafka.tools.ProducerPerformance", &arguments, "")?;
        ensure!(run.status == 0 && run.out.contains(&format!("{count} records sent")), "{run:?}");
        ensure!(switches(&cluster).is_empty(), "{:?}", switches(&cluster));
    }
    Ok(())
}
