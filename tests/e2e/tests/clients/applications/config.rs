//! `lockgate client-config` when something is missing or wrong.

use std::fs;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Brokers;

use super::{PASSWORD, Site};

/// The output and the messages of a command, and its exit status in the last line.
fn outcome(site: &Site, command: &str) -> Result<String> {
    site.shell(&format!("set +ex; {command} 2>&1; echo status $?"))
}

#[test]
fn file_that_gets_a_secret_is_not_readable_by_all() -> Result<()> {
    let site = Site::start(Brokers(1))?;
    let modes = site.shell(
        "umask 022
        lockgate client-config --user billing --password-file billing.password >java
        lockgate client-config --user billing --json >json
        echo token >\"${LOCKGATE_CLUSTER#file://}/admin/metrics.token\"
        lockgate cluster metrics-token >token
        install -m 640 /dev/null shared
        lockgate client-config --user billing >shared
        lockgate cluster ca >public
        stat --printf '%a ' java json token shared public",
    )?;
    ensure!(modes == "600 600 600 640 644 ", "{modes}");
    Ok(())
}

#[test]
fn client_config_works_or_says_what_is_wrong() -> Result<()> {
    let mut site = Site::start(Brokers(1))?;
    ensure!(site.committed("invoices")? == "hello\n", "kcat has not written its record");
    ensure!(site.shell("lockgate --properties client.properties topic list")?.contains("orders"));

    site.shell("lockgate user create old --password-file billing.password --mechanism SCRAM-SHA-256")?;
    fs::write(site.path("wrong"), "hunter2")?;
    fs::write(site.path("other.pem"), "kept")?;
    let says = |site: &Site, flags: &str, expected: &[&str]| {
        let found = outcome(site, &format!("lockgate client-config {flags}"))?;
        ensure!(expected.iter().all(|text| found.contains(text)) && !found.contains("hunter2"), "{flags}: {found}");
        Ok(())
    };

    says(&site, "--user billing", &["password=\"REPLACE_WITH_PASSWORD\"", "SCRAM-SHA-512", "status 0"])?;
    says(&site, "--user old", &["SCRAM-SHA-256", "status 0"])?;
    says(&site, "--user old --password-file billing.password", &["SCRAM-SHA-256", "status 0"])?;
    says(&site, "--user missing", &["warning: the user \"missing\" does not exist", "status 0"])?;
    says(&site, "--user billing --password-file wrong", &["billing", "status 1"])?;
    says(&site, "--user billing --ca-file other.pem", &["does not contain this cluster's CA", "status 1"])?;
    ensure!(fs::read_to_string(site.path("other.pem"))? == "kept");

    // The command also works for a developer who may read only `public/`.
    site.shell("mkdir readable; cp -r \"${LOCKGATE_CLUSTER#file://}/public\" readable/")?;
    let flags = "--cluster file://$PWD/readable --user billing --password-file billing.password --format librdkafka";
    ensure!(site.shell(&format!("lockgate client-config {flags}"))? == fs::read_to_string(site.path("kcat.conf"))?);
    site.cluster.brokers[0].kill()?;
    says(&site, flags, &["the password is not checked", PASSWORD, "status 0"])
}
