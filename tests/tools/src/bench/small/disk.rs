//! A single broker that waits for its disk, beside plain writes to the same disk.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::program::installed;
use rustix::time::{ClockId, clock_gettime};

use super::{RunningClient, TOPIC, franz_go, programs, single_broker};
use crate::bench::clients::{Access, Pace, java_produces};
use crate::bench::disk_probe::{Probed, probe_disk};
use crate::bench::measure::{Cost, median, mib};
use crate::bench::rows::Goal::AtMost;
use crate::bench::rows::{Size, print_figure, print_goal};

const PARTITIONS: usize = 6;
const ROUNDS: usize = 3;
const BATCH_BYTES: usize = 1 << 20;
const JAVA_RATE: usize = 10_000;

pub(super) fn large_batches(size: &Size) -> Result<()> {
    let bytes = size.bytes(1024);
    let per_gib = |seconds: f64| seconds * 1024.0 / mib(bytes);
    let builds = programs();
    // Nothing is deleted before the end, because the page cache would lose its pages.
    let mut brokers = Vec::new();
    for (_, program) in &builds {
        brokers.push(single_broker(program.as_deref(), PARTITIONS)?);
    }
    let mut file = tempfile::tempfile()?;
    let mut rounds: Vec<Vec<Probed<Cost>>> = builds.iter().map(|_| Vec::new()).collect();
    let mut floors = Vec::new();
    for _ in 0..ROUNDS {
        for (broker, rounds) in brokers.iter().zip(&mut rounds) {
            let mut client = Command::new(installed("franz_go_small")?);
            client.args([&broker.plaintext_address().to_string(), TOPIC, &(bytes / 1024).to_string()]);
            size.fill_page_cache(bytes)?;
            rounds.push(probe_disk(|| {
                let (status, cost) = Cost::of(broker, || Ok(client.status()?))?;
                ensure!(status.success(), "the client failed");
                Ok(cost)
            })?);
        }
        size.fill_page_cache(bytes)?;
        floors.push(receive_and_flush(&mut file, bytes)?);
    }
    for ((build, _), rounds) in builds.iter().zip(rounds) {
        let Probed { result: cost, disk_p99_ms } = median(rounds, |round| round.result.cpu);
        print_goal(&format!("CPU s/GiB{build}"), per_gib(cost.cpu), AtMost(0.65));
        print_figure(&format!("MiB/s{build}"), mib(bytes) / cost.elapsed.as_secs_f64());
        print_figure(&format!("p99 ms of the disk{build}"), disk_p99_ms);
    }
    print_figure("CPU s/GiB, floor", per_gib(median(floors, |seconds| *seconds)));
    Ok(())
}

/// The floor: receives batches, computes their CRC, appends them to one file, and flushes it for each request. Returns its CPU time (s).
fn receive_and_flush(file: &mut File, bytes: u64) -> Result<f64> {
    let batches = bytes as usize / BATCH_BYTES;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut socket, _) = listener.accept()?;
    let mut batch = vec![7; BATCH_BYTES];
    let sent = batch.clone();
    let checksum = crc32c::crc32c(&sent);
    let sender = thread::spawn(move || (0..batches).try_for_each(|_| client.write_all(&sent)));
    let before = clock_gettime(ClockId::ThreadCPUTime);
    for number in 1..=batches {
        socket.read_exact(&mut batch)?;
        ensure!(crc32c::crc32c(&batch) == checksum);
        file.write_all(&batch)?;
        if number % PARTITIONS == 0 {
            file.sync_data()?;
        }
    }
    sender.join().expect("the sender does not panic")?;
    Ok(Duration::try_from(clock_gettime(ClockId::ThreadCPUTime) - before)?.as_secs_f64())
}

/// Each load has a new broker, so the creation of its write-ahead log is included.
pub(super) fn latency(size: &Size) -> Result<()> {
    let duration = size.duration(Duration::from_secs(30));
    for (build, program) in programs() {
        for partitions in [PARTITIONS, 300] {
            let broker = single_broker(program.as_deref(), partitions)?;
            let client = RunningClient::start(franz_go(broker.plaintext_address(), partitions, 500, 1)?, duration)?;
            print_latency(&format!("franz-go, {partitions} partitions{build}"), &probe_disk(|| client.finish())?);
        }
        let broker = single_broker(program.as_deref(), PARTITIONS)?;
        let access = Access::plain(broker.plaintext_address());
        let count = JAVA_RATE * duration.as_secs() as usize;
        let probed = probe_disk(|| {
            let run = java_produces(size.folder(), &access, TOPIC, 1024, count, Pace::Paced(JAVA_RATE))?;
            Ok(run.latency.map_or(f64::NAN, |latency| latency.p99))
        })?;
        print_latency(&format!("Java{build}"), &probed);
    }
    Ok(())
}

fn print_latency(name: &str, probed: &Probed<f64>) {
    print_figure(&format!("{name}: p99 ms"), probed.result);
    print_figure(&format!("{name}: p99 ms of the disk"), probed.disk_p99_ms);
    print_goal(&format!("{name}: relative to the disk"), probed.result / probed.disk_p99_ms, AtMost(3.0));
}
