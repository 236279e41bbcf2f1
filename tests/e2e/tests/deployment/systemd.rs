//! The broker as a systemd service. A socket replaces systemd.

use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::until;

/// Far more than a broker on a loaded machine needs to send a notification.
const TIMEOUT: Duration = Duration::from_secs(20);

struct Systemd(UnixDatagram);

impl Systemd {
    /// Skips messages up to the next one with this line.
    fn wait_for_line(&self, line: &str) -> Result<String> {
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            let mut message = [0; 512];
            let length = self.0.recv(&mut message).with_context(|| format!("no message, expected {line}"))?;
            let message = String::from_utf8(message[..length].to_vec())?;
            if message.lines().any(|received| received == line) {
                return Ok(message);
            }
        }
        anyhow::bail!("{line} was not sent")
    }
}

#[test]
fn broker_notifies_systemd_and_reloads_config() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("notify");
    let systemd = Systemd(UnixDatagram::bind(&path)?);
    systemd.0.set_read_timeout(Some(TIMEOUT))?;
    let environment = vec![
        ("NOTIFY_SOCKET", path.display().to_string()),
        ("WATCHDOG_USEC", Duration::from_secs(3).as_micros().to_string()),
    ];
    let mut broker = Broker::start(&Options { environment, ..Options::default() })?;
    systemd.wait_for_line("READY=1")?;
    systemd.wait_for_line("WATCHDOG=1")?;

    let config = fs::read_to_string(broker.config_path())?;
    fs::write(broker.config_path(), format!("node_id = 7\n{config}\n[log]\nlevel = \"debug\"\n"))?;
    broker.reload()?;
    ensure!(systemd.wait_for_line("RELOADING=1")?.contains("MONOTONIC_USEC="), "systemd 253 requires MONOTONIC_USEC");
    systemd.wait_for_line("READY=1")?;
    let log = broker.log_text();
    ensure!(log.contains("settings=\"node_id\"") && !log.contains("log.level"), "{log}");
    until(TIMEOUT, "the log has debug messages", || {
        // A client that disconnects during the handshake.
        TcpStream::connect(broker.address()).and_then(|mut stream| stream.write_all(&[0x16])).ok()?;
        broker.log_text().contains("DEBUG").then_some(())
    })?;

    fs::write(broker.config_path(), "no settings")?;
    broker.reload()?;
    systemd.wait_for_line("READY=1")?;
    ensure!(broker.log_text().contains("config cannot be reloaded"), "{}", broker.log_tail());

    broker.pause()?;
    while systemd.0.set_read_timeout(Some(Duration::from_secs(2))).is_ok()
        && systemd.wait_for_line("WATCHDOG=1").is_ok()
    {}
    broker.resume()?;
    systemd.0.set_read_timeout(Some(TIMEOUT))?;
    systemd.wait_for_line("WATCHDOG=1")?;

    let stop = thread::spawn(move || broker.stop());
    systemd.wait_for_line("STOPPING=1")?;
    ensure!(stop.join().map_err(|_| anyhow::anyhow!("panicked"))??.success());
    Ok(())
}
