//! Many connections that each announce a request of the greatest size: well-behaved clients are not affected, and the
//! broker only allocates memory for received bytes. `make conformance-kafka` also measures Apache Kafka.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_common::limits::{FRAME_BEFORE_AUTHENTICATION, FRAME_WITH_TOKEN};
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kafka::{Kafka, KafkaOptions};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::fetch;
use lockgate_harness::slow_requests::{ClaimLoad, ConnectionKind, Measure, NormalClient};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, tls_config};

const ATTACKERS: usize = 1500;
const WINDOW: Duration = Duration::from_secs(4);
/// Accepted slowdown, compared with the worse of the measurements before and after. The load and the measuring clients
/// share two processors.
const RATIO: f64 = 5.0;
/// Memory for each connection (bytes): small receive buffers of TLS and of requests, and the task.
const PER_CONNECTION: u64 = 32 << 10;
/// Memory that the allocator may keep (bytes).
const KEPT: u64 = 16 << 20;

fn resident(broker: &Broker) -> Result<u64> {
    Ok(broker.usage()?.resident_bytes)
}

fn described(measure: &Result<Measure>) -> String {
    measure.as_ref().map_or_else(|error| format!("{error:#}"), |measure| format!("{measure:?}"))
}

fn ensure_unmoved(quiet: [Measure; 2], attacked: Measure) -> Result<()> {
    println!("before and after {quiet:?}\nattacked {attacked:?}");
    let slowest = |of: fn(&Measure) -> f64| quiet.iter().map(of).fold(0.0, f64::max) * RATIO;
    let rate = quiet.iter().map(|quiet| quiet.bytes_per_second).fold(f64::MAX, f64::min) / RATIO;
    ensure!(attacked.bytes_per_second > rate, "throughput fell by more than a factor of {RATIO}");
    ensure!(
        attacked.median.as_secs_f64() < slowest(|quiet| quiet.median.as_secs_f64()),
        "median latency rose by more than a factor of {RATIO}"
    );
    ensure!(
        attacked.p99.as_secs_f64() < slowest(|quiet| quiet.p99.as_secs_f64()),
        "tail latency rose by more than a factor of {RATIO}"
    );
    Ok(())
}

#[test]
fn announced_requests_do_not_delay_clients_or_occupy_memory() -> Result<()> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    Operator::of(&broker)?.create_topic("honest", Partitions(1), &[])?;
    let tls = tls_config(&broker.ca_path())?;
    let known = ConnectionKind::LoggedIn(broker.address(), tls.clone(), admin_login(&broker)?);
    let mut honest = NormalClient::begin(&known, "honest")?;
    let before = honest.measure(WINDOW)?;
    let memory = resident(&broker)?;
    let files = broker.open_files()?;

    let third = ATTACKERS / 3;
    let doors = [
        (ConnectionKind::Plain(broker.plaintext_address()), third),
        (ConnectionKind::Tls(broker.address(), tls), third),
        (known, third),
    ];
    let attack = ClaimLoad::begin(&doors)?;
    ensure!(attack.claims() > ATTACKERS as u64 * 9 / 10, "only {} requests were announced", attack.claims());
    let attacked = honest.measure(WINDOW * 2).with_context(|| broker.log_tail())?;
    let peak = resident(&broker)?;
    println!("{} claims; resident memory {} MiB, {} MiB", attack.claims(), memory >> 20, peak >> 20);
    ensure!(peak < memory + ATTACKERS as u64 * PER_CONNECTION, "memory grew from {memory} to {peak} bytes");
    attack.end()?;

    until(Duration::from_secs(30), "the attackers' resources are released", || {
        let now = resident(&broker).ok()?;
        let open = broker.open_files().ok()?;
        (open <= files + 2 && now < memory + KEPT).then_some(())
    })
    .with_context(|| format!("{memory} and {peak} bytes, now {:?}; {files} files", broker.usage()))?;
    println!("resident memory {} MiB afterwards", resident(&broker)? >> 20);
    ensure_unmoved([before, honest.measure(WINDOW)?], attacked)?;
    honest.end()
}

#[test]
fn requests_use_the_memory_budget_if_their_limit_equals_one_before_authentication() -> Result<()> {
    for limit in [FRAME_BEFORE_AUTHENTICATION, FRAME_WITH_TOKEN] {
        let broker =
            Broker::start(&Options { limits: vec![format!("request_bytes = {limit}")], ..Options::default() })?;
        let mut connection =
            Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;
        connection.send_raw(&u32::try_from(limit)?.to_be_bytes())?;
        connection.send_raw(&vec![0; limit - 1])?;
        until(Duration::from_secs(60), &format!("the unfinished request of {limit} bytes counts"), || {
            let metrics = broker.metrics().ok()?;
            let used =
                metrics.lines().find_map(|line| line.strip_prefix("lockgate_limit_used{limit=\"request_bytes\"} "));
            (used?.parse::<usize>().ok()? >= limit).then_some(())
        })?;
    }
    Ok(())
}

/// Kafka allocates the buffer for each request as soon as its size is known.
#[test]
#[ignore = "tests Apache Kafka, not Lockgate: make conformance-kafka"]
fn announced_requests_exhaust_memory_of_apache_kafka() -> Result<()> {
    // The heap of Kafka's own start script.
    let kafka = Kafka::start(&KafkaOptions { heap: "1G", ..KafkaOptions::default() })?;
    Operator::plain(kafka.plaintext_address())?.create_topic("honest", Partitions(1), &[])?;
    let listener = ConnectionKind::Plain(kafka.plaintext_address());
    let mut reader = listener.open()?;
    until(Duration::from_secs(30), "the topic is served", || {
        fetch(&mut reader, "honest", PartitionIndex(0), Offset(0), WaitMs(0))
            .is_ok_and(|fetched| fetched.code == 0)
            .then_some(())
    })?;

    let mut honest = NormalClient::begin(&listener, "honest")?;
    println!("before {:?}", honest.measure(WINDOW)?);

    let attack = ClaimLoad::begin(&[(listener, ATTACKERS)])?;
    let attacked = honest.measure(WINDOW * 2);
    println!("attacked {}", described(&attacked));
    attack.end()?;

    let log = kafka.log_text();
    let errors = log.lines().filter(|line| line.contains("OutOfMemoryError")).count();
    println!("OutOfMemoryError {errors} times; afterwards {}", described(&honest.measure(WINDOW)));
    ensure!(errors > 0 || attacked.is_err(), "Apache Kafka did not run out of memory");
    Ok(())
}
