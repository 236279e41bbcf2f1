//! How much the commands fetch, and how many batches they keep in flight.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::admin_login;
use lockgate_harness::proxy::Proxy;
use lockgate_harness::step;

const MB: f64 = 1e6;

fn prompt_of(broker: &Broker) -> Result<Prompt> {
    Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))
}

/// The sum of the samples whose lines begin with `series`.
fn total(metrics: &str, series: &str) -> Result<f64> {
    let mut total = 0.0;
    for line in metrics.lines().filter(|line| line.starts_with(series)) {
        total += line.rsplit(' ').next().context("a value")?.parse::<f64>()?;
    }
    Ok(total)
}

#[test]
fn each_batch_is_fetched_once() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt_of(&broker)?;
    prompt.run(
        "lockgate topic create other; lockgate topic create orders --partitions 12 -c message.timestamp.type=LogAppendTime
        seq 30000 | awk '{ printf \"%d:%0200d\\n\", $1, $1 }' | lockgate produce orders -K : --batch-size 50000",
    )?;
    let stored = total(&broker.metrics()?, "lockgate_topic_produced_bytes_total{topic=\"orders\"")?;
    ensure!(stored > 6.0 * MB, "{stored}");

    for (command, printed) in [
        ("lockgate consume orders -b -e | sort -u | wc -l", "30000"),
        ("lockgate consume orders --since 1h -e -f '%T\\n' | wc -l", "30000"),
        ("lockgate consume orders -b -e --group billing | sort -u | wc -l", "30000"),
        ("lockgate bench consume orders", "30000"),
        ("lockgate group resend-dead-letters workers --from orders --topic other --dry-run", "Skipped 30000"),
    ] {
        let before = broker.metrics()?;
        prompt.prints(command, printed)?;
        let after = broker.metrics()?;

        let growth = |series| Ok::<_, anyhow::Error>(total(&after, series)? - total(&before, series)?);
        let sent = growth("lockgate_sent_bytes_total")?;
        let fetches = growth("lockgate_requests_total{api=\"Fetch\"")?;
        println!("{command}: {sent} of {stored} bytes in {fetches} fetches");
        ensure!((stored..1.2 * stored).contains(&sent), "{command} fetched {sent} bytes of {stored}");
        ensure!((1.0..=8.0).contains(&fetches), "{command} sent {fetches} fetches");
    }

    step("compare a copy, with the broker's times");
    prompt.run("lockgate mirror create copy --from self --topic orders --topic-prefix copy-")?;
    prompt.until("lockgate consume copy-orders -b -e | wc -l", "30000")?;
    let sent_bytes = || total(&broker.metrics()?, "lockgate_sent_bytes_total");
    let before = sent_bytes()?;
    prompt.prints("lockgate mirror verify copy --from self", "copy-orders 30000 0 0 0")?;
    let sent = sent_bytes()? - before;
    ensure!(sent < 1.2 * 2.0 * stored, "mirror verify fetched {sent} bytes of twice {stored}");
    Ok(())
}

#[test]
fn group_commits_only_what_is_printed() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    prompt_of(&broker)?.run(
        "lockgate topic create orders --partitions 3
        seq 1000 >all; sed 's/.*/&:&/' all | lockgate produce orders -K :
        lockgate consume orders -b -g billing -n 400 >read
        lockgate consume orders -b -g billing -e >>read
        sort -n read | cmp - all",
    )?;
    Ok(())
}

/// Runs the command, and returns the most bytes of the topic that the broker had appended and not acknowledged.
fn most_bytes_in_flight(broker: &Broker, prompt: &Prompt, command: &str, topic: &str) -> Result<f64> {
    const ANSWERED: &str = "lockgate_requests_total{api=\"Produce\"";
    let answered_before = total(&broker.metrics()?, ANSWERED)?;
    thread::scope(|scope| {
        let running = scope.spawn(|| prompt.run(command));
        let mut most: f64 = 0.0;
        while !running.is_finished() {
            let metrics = broker.metrics()?;
            let appended = total(&metrics, &format!("lockgate_topic_produced_bytes_total{{topic=\"{topic}\""))?;
            // No batch has more than 1 MB.
            most = most.max(appended - (total(&metrics, ANSWERED)? - answered_before) * MB);
            // A shard flushes as soon as it has 8 MiB, so the peak lasts only for a moment.
            thread::sleep(Duration::from_millis(5));
        }
        running.join().expect("no panic")?;
        println!("{command}: {most} bytes in flight");
        Ok(most)
    })
}

#[test]
fn partition_that_waits_for_the_bucket_has_many_batches_in_flight() -> Result<()> {
    let cluster = ["shards = 1", "flush_interval_ms = 2000"].map(str::to_owned).to_vec();
    let options = Options { cluster, ..Options::default() };
    let cluster = Cluster::of_folder(Brokers(1), |_| options.clone())?;
    let broker = &cluster.brokers[0];
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", cluster.bucket().display()))?;
    prompt.run("lockgate topic create orders; lockgate topic create load; printf '%010000d\\n' $(seq 1600) >input")?;

    for (command, topic, least) in [
        ("lockgate produce orders -f input", "orders", 3.5 * MB),
        ("lockgate bench produce load -n 1600 -s 10000", "load", 3.5 * MB),
        ("lockgate backup create; lockgate backup restore-topic orders", "restored.orders", 6.0 * MB),
    ] {
        step(command);
        let in_flight = most_bytes_in_flight(broker, &prompt, command, topic)?;
        ensure!(in_flight >= least, "{command} had at most {in_flight} bytes in flight");
    }
    prompt.run("lockgate consume restored.orders -b -e | cmp - input").map(drop)
}

#[test]
fn records_stay_in_order_and_single_through_broken_connections_and_a_small_limit() -> Result<()> {
    let [port] = free_ports();
    let broker = Broker::start(&Options { cut_advertised: Some(port), ..Options::default() })?;
    let proxy = Proxy::start(port, broker.cut_address(), Duration::from_millis(300))?;
    let login = admin_login(&broker)?;
    let prompt = Prompt::new(format!(
        "export LOCKGATE_SASL_PASSWORD='{}'
        lockgate() {{ command lockgate --bootstrap-servers {} --tls-ca-file {:?} --sasl-username {} \"$@\"; }}",
        login.password,
        proxy.bootstrap(),
        broker.ca_path(),
        login.user
    ))?;
    proxy.set_cutting(false);
    prompt.run("lockgate topic create orders -c max.message.bytes=20000; printf '%01000d\\n' $(seq 10000) >input")?;

    thread::scope(|scope| {
        // The input comes slowly, so that it outlasts several cuts.
        let producing = scope.spawn(|| {
            prompt.run(
                "split -l 500 input part; for part in part*; do cat $part; sleep 0.1; done | lockgate produce orders",
            )
        });
        while !producing.is_finished()
            && total(&broker.metrics()?, "lockgate_topic_produced_bytes_total{topic=\"orders\"")? == 0.0
        {
            thread::sleep(Duration::from_millis(20));
        }
        proxy.set_cutting(true);
        producing.join().expect("no panic")
    })?;

    proxy.set_cutting(false);
    ensure!(proxy.cuts() > 0, "no connection was cut");
    prompt.run("lockgate consume orders -b -e | cmp - input").map(drop)
}
