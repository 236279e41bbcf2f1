//! Replacing secrets that were disclosed, with the steps in docs/security.md.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::admin_login;
use lockgate_harness::wire::{Connection, tls_config};

/// Runs a command with the cluster's URL, and fails unless it succeeds.
fn lockgate(bucket: &Path, args: &[&str]) -> Result<()> {
    let url = format!("file://{}", bucket.display());
    let output = Command::new(binary("lockgate")?).args(["--cluster", &url]).args(args).output()?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn rotate_password_keeps_clients_connected() -> Result<()> {
    let cluster = Cluster::start(1, &Options::default())?;
    let broker = &cluster.brokers[0];
    let old = admin_login(broker)?;
    let tls = tls_config(&broker.ca_path())?;
    lockgate(broker.data(), &["cluster", "rotate-password", "admin"])?;
    lockgate(broker.data(), &["topic", "list"])?;
    ensure!(Connection::login(broker.address(), tls.clone(), &old).is_err(), "the old password is still accepted");
    Connection::login(broker.address(), tls, &admin_login(broker)?).map(drop)
}

/// Clients that reload a changed `public/ca.pem` always trust the brokers' certificates.
#[test]
fn rotate_ca_keeps_clients_connected() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let before = fs::read_to_string(broker.ca_path())?;
    let login = admin_login(&broker)?;
    let mut open = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login)?;
    let steps = AtomicUsize::new(0);
    thread::scope(|scope| {
        let client = scope.spawn(|| -> Result<usize> {
            let mut logins = 0;
            while steps.load(Ordering::Relaxed) < 3 {
                Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login)?;
                logins += 1;
                thread::sleep(Duration::from_millis(20));
            }
            Ok(logins)
        });
        for step in ["begin", "switch", "finish"] {
            let done = lockgate(broker.data(), &["cluster", "rotate-ca", step]);
            steps.fetch_add(if done.is_ok() { 1 } else { 3 }, Ordering::Relaxed);
            done?;
        }
        let logins = client.join().map_err(|_| anyhow::anyhow!("panicked"))??;
        ensure!(logins > 10, "too few logins: {logins}");
        Ok(())
    })?;
    let after = fs::read_to_string(broker.ca_path())?;
    ensure!(after != before && after.matches("BEGIN CERTIFICATE").count() == 1, "{after}");
    open.call(&MetadataRequest::default(), 12).map(drop)
}

#[test]
fn brokers_create_new_ca_after_files_are_deleted() -> Result<()> {
    let mut cluster = Cluster::start(2, &Options::default())?;
    let bucket = cluster.bucket();
    lockgate(&bucket, &["topic", "create", "kept"])?;
    let before = fs::read_to_string(bucket.join("public/ca.pem"))?;
    for broker in &mut cluster.brokers {
        broker.stop()?;
    }
    fs::remove_file(bucket.join("private/ca.pem"))?;
    fs::remove_file(bucket.join("public/ca.pem"))?;
    for broker in &mut cluster.brokers {
        broker.start_again()?;
    }
    lockgate(&bucket, &["topic", "describe", "kept"])?;
    let after = fs::read_to_string(bucket.join("public/ca.pem"))?;
    ensure!(after != before && after.matches("BEGIN CERTIFICATE").count() == 1, "the old authority is still trusted");

    let old = tempfile::NamedTempFile::new()?;
    fs::write(old.path(), before)?;
    let login = admin_login(&cluster.brokers[0])?;
    let address = cluster.brokers[0].address();
    ensure!(
        Connection::login(address, tls_config(old.path())?, &login).is_err(),
        "a broker presents an old certificate"
    );
    Connection::login(address, tls_config(&bucket.join("public/ca.pem"))?, &login).map(drop)
}
