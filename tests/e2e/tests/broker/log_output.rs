//! A broker serves its clients whatever happens to its standard error.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::admin_login;
use lockgate_harness::wire::{Connection, tls_config};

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
