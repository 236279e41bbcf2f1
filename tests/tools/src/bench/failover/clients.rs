//! The time that clients with default settings add to a failover: from the moment at which other brokers accept records
//! until the client has an acknowledgement for each partition. The programs are in `tests/clients/failover`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::program::{QUICK_JVM, installed, workspace};

use super::takeover::{FAILURES, addresses, start_cluster};
use super::{PARTITIONS, TIMEOUT, TOPIC};

/// Acknowledgements within this time after a failure are from the failed broker. No takeover is as fast.
const IN_FLIGHT: Duration = Duration::from_secs(1);

pub(super) fn print_delays() -> Result<()> {
    println!("{:<42} {:>11} {:>11} {:>11}", "added by the client, s", "librdkafka", "Java", "franz-go");
    for failure in FAILURES {
        let (_store, mut cluster) = start_cluster(Vec::new())?;
        let bootstrap = addresses(&cluster).iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let producers = commands()?
            .into_iter()
            .map(|command| ClientProducer::start(command, &bootstrap))
            .collect::<Result<Vec<_>>>()?;
        for producer in &producers {
            producer.acknowledged((0..PARTITIONS).collect(), Instant::now())?;
        }
        let takeover = failure.apply(&mut cluster, &[TOPIC.to_owned()])?;
        print!("{:<42}", failure.name);
        for producer in &producers {
            let moved = takeover.moved.iter().flat_map(|(_, partitions)| partitions.clone()).collect();
            match producer.acknowledged(moved, takeover.failed_at + IN_FLIGHT) {
                Ok(at) => print!(" {:>11.2}", (at - takeover.failed_at).saturating_sub(takeover.took).as_secs_f64()),
                Err(_) => print!(" {:>11}", format!("over {}", TIMEOUT.as_secs())),
            }
        }
        println!();
    }
    println!();
    Ok(())
}

fn commands() -> Result<[Command; 3]> {
    let sources = workspace().join("tests/clients/failover");
    let mut librdkafka = Command::new(installed("venv/bin/python")?);
    librdkafka.arg(sources.join("producer.py"));
    let mut java = Command::new("java");
    java.args(QUICK_JVM).arg("-cp").arg(installed("java/4.4.0/lib")?.join("*")).arg(sources.join("Producer.java"));
    Ok([librdkafka, java, Command::new(installed("franz_go_producer")?)])
}

/// A program that prints the partition of each acknowledged record. It is killed when this is dropped.
struct ClientProducer {
    child: Child,
    acknowledgements: Receiver<(i32, Instant)>,
}

impl ClientProducer {
    fn start(mut command: Command, bootstrap: &str) -> Result<Self> {
        command.args([bootstrap, TOPIC, &PARTITIONS.to_string()]).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().with_context(|| format!("{command:?}"))?;
        let output = BufReader::new(child.stdout.take().context("no output")?);
        let (sender, acknowledgements) = mpsc::channel();
        std::thread::spawn(move || {
            let mut partitions = output.lines().map_while(Result::ok).filter_map(|line| line.parse().ok());
            partitions.try_for_each(|partition| sender.send((partition, Instant::now())))
        });
        Ok(Self { child, acknowledgements })
    }

    /// When each of the partitions had an acknowledgement after `since`.
    fn acknowledged(&self, mut partitions: Vec<i32>, since: Instant) -> Result<Instant> {
        loop {
            let left = TIMEOUT.saturating_sub(since.elapsed());
            let (partition, at) =
                self.acknowledgements.recv_timeout(left).context("a client gets no acknowledgements")?;
            ensure!(at < since + TIMEOUT, "a client gets no acknowledgements for partitions {partitions:?}");
            partitions.retain(|pending| at < since || *pending != partition);
            if partitions.is_empty() {
                return Ok(at);
            }
        }
    }
}

impl Drop for ClientProducer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
