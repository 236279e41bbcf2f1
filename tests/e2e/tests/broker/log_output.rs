//! A broker serves its clients while its standard error is closed, full or stalled, and exits if an essential task panics.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::admin_login;
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::{step, until};

/// The size of a pipe's buffer on Linux.
const PIPE_BYTES: usize = 64 << 10;

/// Restarts a broker with this log, and logs in, which writes an audit entry. Returns the number of dropped lines.
fn serve_with_log(broker: &mut Broker, log: impl Into<Stdio>) -> Result<u64> {
    ensure!(broker.stop()?.success());
    broker.launch_with_log(log.into())?;
    broker.wait_ready()?;
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)?.api_versions()?;
    let metrics = broker.metrics()?;
    let dropped = metrics.lines().find_map(|line| line.strip_prefix("lockgate_unwritten_log_lines_total "));
    Ok(dropped.context("the metric is missing")?.parse()?)
}

#[test]
fn broker_serves_while_its_log_is_closed_full_or_stalled() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    let (reader, writer) = io::pipe()?;
    drop(reader);
    ensure!(serve_with_log(&mut broker, writer).context("the reader is gone")? > 0);

    let full_disk = File::options().write(true).open("/dev/full")?;
    ensure!(serve_with_log(&mut broker, full_disk).context("the disk is full")? > 0);

    let (reader, mut writer) = io::pipe()?;
    writer.write_all(&vec![b'\n'; PIPE_BYTES])?;
    ensure!(serve_with_log(&mut broker, writer).context("the reader stalls")? == 0);
    broker.terminate()?;
    let lines: Vec<_> = BufReader::new(reader).lines().collect::<io::Result<_>>()?;
    ensure!(lines.iter().any(|line| line.contains("broker stopped")), "lines are missing after the stall");
    Ok(())
}

/// Options with which a file in `folder` makes the task of that name panic.
fn with_panics(folder: &Path) -> Options {
    Options { environment: vec![("LOCKGATE_TEST_PANICS", folder.display().to_string())], ..Options::default() }
}

fn wait_for_failure(broker: &mut Broker) -> Result<()> {
    let status = until(Duration::from_secs(90), "the broker exits", || broker.ended().ok().flatten())?;
    ensure!(status.code() == Some(1), "{status}: {}", broker.log_tail());
    Ok(())
}

#[test]
fn panic_ends_the_broker_only_in_an_essential_task() -> Result<()> {
    let panics = tempfile::tempdir()?;
    let mut broker = Broker::start(&with_panics(panics.path()))?;
    let tls = tls_config(&broker.ca_path())?;
    let login = admin_login(&broker)?;

    step("a connection panics");
    File::create(panics.path().join("connection"))?;
    ensure!(Connection::login(broker.address(), tls.clone(), &login).is_err());
    ensure!(broker.log_text().contains("panicked at"), "{}", broker.log_tail());
    fs::remove_file(panics.path().join("connection"))?;
    Connection::login(broker.address(), tls, &login)?.api_versions()?;
    ensure!(broker.stop()?.success());

    step("the listener panics while the log is stalled");
    let (_reader, mut writer) = io::pipe()?;
    writer.write_all(&vec![b'\n'; PIPE_BYTES])?;
    broker.launch_with_log(writer.into())?;
    broker.wait_ready()?;
    File::create(panics.path().join("listener"))?;
    _ = TcpStream::connect(broker.address());
    wait_for_failure(&mut broker)?;
    fs::remove_file(panics.path().join("listener"))?;

    step("a thread of the store panics");
    File::create(panics.path().join("checkpoint"))?;
    broker.launch()?;
    wait_for_failure(&mut broker)?;
    ensure!(broker.log_text().contains("the essential task \"checkpoint\" panicked"), "{}", broker.log_tail());
    Ok(())
}

#[test]
fn broker_of_a_cluster_exits_after_its_driver_has_panicked() -> Result<()> {
    let panics = tempfile::tempdir()?;
    let mut cluster = Cluster::of_folder(Brokers(1), |_| with_panics(panics.path()))?;
    File::create(panics.path().join("driver"))?;
    let broker = &mut cluster.brokers[0];
    wait_for_failure(broker)?;
    ensure!(broker.log_text().contains("essential task"), "{}", broker.log_tail());
    Ok(())
}
