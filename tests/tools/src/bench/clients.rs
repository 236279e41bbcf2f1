//! The programs that create the load: librdkafka's `rdkafka_performance` and the perf tool of Kafka's Java producer.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};

use anyhow::{Context, Result, ensure};
use lockgate_harness::program::installed;
use lockgate_harness::wire::Login;

use super::measure::Latency;

/// The connection settings of a client.
pub(super) struct Access {
    pub(super) port: u16,
    pub(super) tls: Option<Tls>,
}

/// TLS with SCRAM.
pub(super) struct Tls {
    /// The broker's certificate or that of its CA.
    pub(super) ca: PathBuf,
    pub(super) login: Login,
}

impl Access {
    pub(super) fn plain(address: SocketAddr) -> Self {
        Self { port: address.port(), tls: None }
    }

    fn bootstrap(&self) -> String {
        format!("localhost:{}", self.port)
    }
}

/// The result of a client.
pub(super) struct Run {
    /// Without the start of the client, and without the warm-up of Java's producer.
    pub(super) records_per_second: f64,
    /// Latency of records after the warm-up (ms). Only for a producer with a fixed rate.
    pub(super) latency: Option<Latency>,
}

/// Sends records with acks=all and a linger time of 5 ms.
pub(super) fn librdkafka_produces(access: &Access, topic: &str, record: usize, count: usize) -> Result<Run> {
    let mut command = librdkafka(access)?;
    command.args(["-P", "-t", topic, "-s", &record.to_string(), "-c", &count.to_string(), "-a", "-1"]);
    // No limit: the program fails when its queue is full for a moment.
    command.args(["-X", "linger.ms=5", "-X", "queue.buffering.max.messages=0"]);
    // Its exit status is of no use: its threads sometimes count a produced record too few, and then it fails.
    let (_, output) = finished(&mut command)?;
    let last = output.lines().rfind(|line| delivered(line).is_some_and(|delivered| delivered >= count));
    took(count, last.with_context(|| format!("not all of {count} records were delivered:\n{output}"))?)
}

/// One consumer in a group of its own reads so many records from the beginning.
pub(super) fn librdkafka_consumes(access: &Access, topic: &str, group: &str, count: usize) -> Result<Run> {
    let mut command = librdkafka(access)?;
    command.args(["-G", group, "-t", topic, "-c", &count.to_string(), "-X", "auto.offset.reset=earliest"]);
    let output = output(&mut command)?;
    let last = output.lines().rfind(|line| line.contains(" consumed in "));
    took(count, last.with_context(|| format!("nothing was consumed:\n{output}"))?)
}

fn librdkafka(access: &Access) -> Result<Command> {
    let mut command =
        Command::new(installed("conformance/crates/rdkafka-sys/librdkafka/examples/rdkafka_performance")?);
    command.args(["-b", &access.bootstrap(), "-q"]);
    if let Some(Tls { ca, login }) = &access.tls {
        command.args(["-X", "security.protocol=sasl_ssl", "-X", &format!("ssl.ca.location={}", ca.display())]);
        command.args(["-X", "sasl.mechanism=SCRAM-SHA-256"]);
        command.args(["-X", &format!("sasl.username={}", login.user)]);
        command.args(["-X", &format!("sasl.password={}", login.password)]);
    }
    Ok(command)
}

/// The number of records in a line such as "… 1000 delivered (… 0 failed) …", or `None` if a record failed.
fn delivered(line: &str) -> Option<usize> {
    let (before, after) = line.split_once(" delivered ")?;
    after.contains(" 0 failed").then(|| before.rsplit(' ').next()?.parse().ok())?
}

/// Reads the duration from a line such as "… in 1234ms: …".
fn took(count: usize, line: &str) -> Result<Run> {
    let millis = line.split_once(" in ").and_then(|(_, rest)| rest.split_once("ms:")).map(|(millis, _)| millis);
    let millis: f64 = millis.with_context(|| format!("no time in: {line}"))?.parse()?;
    Ok(Run { records_per_second: count as f64 / millis * 1e3, latency: None })
}

/// The rate of a Java producer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    Unthrottled,
    /// Records a second.
    Paced(usize),
}

/// Sends records with Kafka's own producer and its defaults. The first records are the warm-up.
pub(super) fn java_produces(
    folder: &Path,
    access: &Access,
    topic: &str,
    record: usize,
    count: usize,
    pace: Pace,
) -> Result<Run> {
    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"]).arg(java_tools()?);
    command.args(["org.apache.kafka.tools.ProducerPerformance", "--bootstrap-server", &access.bootstrap()]);
    command.args(["--topic", topic, "--record-size", &record.to_string(), "--num-records", &count.to_string()]);
    let (records_per_second, warm_up) = match pace {
        Pace::Unthrottled => ("-1".to_owned(), count / 10),
        // On a slow processor the client's own start delays records for seconds, which would determine the p99.
        Pace::Paced(records) => (records.to_string(), count / 3),
    };
    command.args(["--throughput", &records_per_second, "--warmup-records", &warm_up.to_string()]);
    if let Some(Tls { ca, login }) = &access.tls {
        let properties = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" \
             password=\"{}\";\n",
            ca.display(),
            login.user,
            login.password
        );
        let path = folder.join("java.properties");
        std::fs::write(&path, properties)?;
        command.arg("--command-config").arg(path);
    }
    let output = output(&mut command)?;
    steady(&output, pace).with_context(|| output.clone())
}

fn java_tools() -> Result<PathBuf> {
    Ok(installed("tools/lib")?.join("*"))
}

/// "90000 steady state records sent, 9998.1 records/sec (9.76 MB/sec), 0.52 ms avg latency, 12.00 ms max latency, 0 ms 50th,
/// 1 ms 95th, 3 ms 99th, 9 ms 99.9th."
fn steady(output: &str, pace: Pace) -> Result<Run> {
    let line = output.lines().rfind(|line| line.contains("99.9th")).context("no summary")?;
    let number = |after: &str, before: &str| -> Result<f64> {
        let part = line.split(", ").find_map(|part| part.strip_suffix(before)?.strip_prefix(after));
        Ok(part.with_context(|| format!("no{before} in: {line}"))?.parse()?)
    };
    let rate = line.split(", ").find_map(|part| part.split_once(" records/sec")).context("no rate")?.0;
    let latency = match pace {
        Pace::Unthrottled => None,
        Pace::Paced(_) => Some(Latency { p50: number("", " ms 50th")?, p99: number("", " ms 99th")? }),
    };
    Ok(Run { records_per_second: rate.parse()?, latency })
}

fn finished(command: &mut Command) -> Result<(ExitStatus, String)> {
    let Output { status, stdout, stderr } = command.output().with_context(|| format!("{command:?}"))?;
    Ok((status, String::from_utf8_lossy(&stdout).into_owned() + &String::from_utf8_lossy(&stderr)))
}

fn output(command: &mut Command) -> Result<String> {
    let (status, output) = finished(command)?;
    ensure!(status.success(), "{command:?} ended with {status}:\n{output}");
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_reads_times_of_both_programs() -> Result<()> {
        let line = "% 1000 messages produced (1024000 bytes), 1000 delivered (offset 166, 0 failed) in 2500ms: 400 msgs/s and \
                    0.41 MB/s, 0 produce failures, 0 in queue, no compression";
        assert_eq!((took(1000, line)?.records_per_second, delivered(line)), (400.0, Some(1000)));
        assert_eq!(delivered(&line.replace("0 failed", "3 failed")), None);
        let output = "100000 records sent, 9990.0 records/sec (9.76 MB/sec), 1.77 ms avg latency, 279.00 ms max latency, 1 ms 50th, \
                    3 ms 95th, 30 ms 99th, 95 ms 99.9th.\n90000 steady state records sent, 10000.0 records/sec (9.77 MB/sec), \
                    0.52 ms avg latency, 12.00 ms max latency, 0 ms 50th, 1 ms 95th, 3 ms 99th, 9 ms 99.9th.\n";
        let run = steady(output, Pace::Paced(10_000))?;
        assert_eq!(run.records_per_second, 10_000.0);
        let latency = run.latency.context("it is paced")?;
        assert_eq!((latency.p50, latency.p99), (0.0, 3.0));
        Ok(())
    }
}
