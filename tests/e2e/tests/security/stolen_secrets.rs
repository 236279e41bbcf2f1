//! Replacing secrets that were disclosed, with the steps in docs/security.md.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use lockgate_harness::arguments::{ApiVersion, Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::{Operator, admin_login, login_of};
use lockgate_harness::wire::{Connection, Login, tls_config};
use lockgate_harness::{step, until};

/// Runs a command with the cluster's URL, and fails unless it succeeds.
fn lockgate(bucket: &Path, args: &[&str]) -> Result<()> {
    let url = format!("file://{}", bucket.display());
    let output = Command::new(binary("lockgate")?).args(["--cluster", &url]).args(args).output()?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn sessions_end_on_all_brokers_after_a_rotation_or_the_deletion_of_their_user() -> Result<()> {
    let cluster = Cluster::start(Brokers(2), &Options::default())?;
    let first = &cluster.brokers[0];
    let tls = tls_config(&first.ca_path())?;
    let operator = Operator::of(first)?;
    let user = |name: &str| -> Result<Login> {
        operator.create_user(name, "old")?;
        Ok(Login { user: name.to_owned(), password: "old".to_owned() })
    };
    let old_admin = admin_login(first)?;
    let ended_logins = [old_admin.clone(), user("deleted")?, user("recreated")?, user("changed")?];
    let kept_logins = [login_of(first, "terraform")?, user("unchanged")?];

    let mut ended = Vec::new();
    let mut kept = Vec::new();
    for broker in &cluster.brokers {
        for (logins, connections) in [(&ended_logins[..], &mut ended), (&kept_logins[..], &mut kept)] {
            for login in logins {
                connections.push(Connection::login(broker.address(), tls.clone(), login)?);
            }
        }
    }
    let mut reauthenticated = Connection::login(first.address(), tls.clone(), &old_admin)?;

    step("change, delete and rotate");
    operator.create_user("unchanged", "old")?;
    operator.create_user("changed", "new")?;
    lockgate(first.data(), &["user", "delete", "deleted", "recreated", "--yes"])?;
    operator.create_user("recreated", "new")?;
    operator.wait(operator.admin().rotate_password("admin"))?;
    reauthenticated.authenticate(&admin_login(first)?)?;
    kept.push(reauthenticated);

    step("wait for the ends");
    for connection in &mut ended {
        until(Duration::from_secs(10), "the session ends", || connection.api_versions().err())?;
    }
    for connection in &mut kept {
        connection.call(&MetadataRequest::default(), ApiVersion(12))?;
    }
    ensure!(Connection::login(first.address(), tls, &old_admin).is_err(), "the old password is still accepted");

    step("go on with the client that has the cluster's URL");
    operator.wait(operator.admin().list_deleted_topics())?;
    operator.create_topic("orders", Partitions(1), &[]).map(drop)
}

#[test]
fn consume_fails_when_its_session_ends() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    Operator::of(&broker)?.create_user("app", "secret")?;
    let prompt = Prompt::new(format!("url=file://{}", broker.data().display()))?;
    prompt.run(&format!(
        "admin() {{ lockgate --cluster $url \"$@\"; }}
        admin topic create orders; echo first | admin produce orders; admin acl create -p User:app -t orders -o Read
        consume() {{ status=0; timeout 60 lockgate \"$@\" consume orders -b 2>&1 || status=$?; echo status $status; }}
        consume --cluster $url > rotated &
        LOCKGATE_SASL_PASSWORD=secret consume --bootstrap-servers {} --tls-ca-file {:?} --sasl-username app > deleted &
        timeout 60 sh -c 'until grep -q first rotated && grep -q first deleted; do sleep 0.1; done'
        admin user delete app --yes; admin cluster rotate-password admin; wait",
        broker.bootstrap(),
        broker.ca_path()
    ))?;

    for (file, reason) in [("rotated", "The password was rotated"), ("deleted", "refused to authenticate")] {
        let output = prompt.prints(&format!("cat {file}"), reason)?;
        ensure!(output.ends_with("status 1\n"), "{output}");
    }
    Ok(())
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
    open.call(&MetadataRequest::default(), ApiVersion(12)).map(drop)
}

#[test]
fn brokers_create_new_ca_after_files_are_deleted() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(2), &Options::default())?;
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
