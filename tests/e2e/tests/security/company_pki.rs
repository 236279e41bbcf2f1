//! Brokers whose certificate authority was signed by the PKI of a company, made with `openssl`. Clients trust only the
//! root of that PKI.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::guide::Guide;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::admin_login;
use lockgate_harness::program::{ProgramEnvironment, installed, java_client, run, workspace};
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::{step, until};

/// Interval of attempts to connect. Brokers need up to half a minute for a new certificate.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A root, and an intermediate authority that it signed.
const PKI: &str = "
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-384 -noenc -keyout root.key -out root.pem -days 3650 -subj '/O=Example/CN=Root'
openssl req -newkey rsa:2048 -noenc -keyout intermediate.key -out intermediate.csr -subj '/O=Example/CN=Intermediate' \\
    -addext basicConstraints=critical,CA:TRUE,pathlen:1 -addext keyUsage=critical,keyCertSign
openssl x509 -req -in intermediate.csr -copy_extensions copy -CA root.pem -CAkey root.key -days 3650 -out intermediate.pem";

/// The cluster's authority is signed by the intermediate one, with the extensions that the request asks for.
const ADOPT: &str = "
lockgate cluster rotate-ca request > events.csr
openssl x509 -req -in events.csr -copy_extensions copy -CA intermediate.pem -CAkey intermediate.key -days 365 -out events.pem
cat events.pem intermediate.pem root.pem > chain.pem
lockgate cluster rotate-ca begin --certificate chain.pem
lockgate cluster rotate-ca switch";

/// Runs commands in a folder, with the cluster at `data`.
fn shell(folder: &Path, data: &Path, commands: &str) -> Result<String> {
    let programs = binary("lockgate")?.parent().context("a folder")?.to_owned();
    let others = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths([programs].into_iter().chain(env::split_paths(&others)))?;
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", commands]).current_dir(folder);
    stdout_of(command.env("PATH", path).env("LOCKGATE_CLUSTER", format!("file://{}", data.display())))
}

#[test]
fn documented_commands_sign_the_ca() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let folder = tempfile::tempdir()?;
    let root = folder.path().join("root.pem");
    shell(folder.path(), broker.data(), PKI)?;
    let section = Guide::read("docs/security.md")?.section("## Have your own PKI sign the authority")?;
    let commands: Vec<&str> = section.text().lines().filter_map(|line| line.strip_prefix("    ")).collect();
    ensure!(commands.len() > 5, "{commands:?}");
    shell(folder.path(), broker.data(), &commands.join("\n"))?;

    let login = admin_login(&broker)?;
    let connect = |ca: &Path| -> Result<()> {
        let kcat = Kcat::login(&broker.bootstrap(), ca, &login.user, &login.password);
        stdout_of(&mut kcat.command(&["-L"])).map(drop)
    };
    // The broker replaces its certificate within seconds.
    until(Duration::from_secs(20), "a client that trusts only the root connects", || connect(&root).ok())?;
    connect(&broker.ca_path())?;
    let bundle = fs::read_to_string(broker.ca_path())?;
    ensure!(bundle.matches("BEGIN CERTIFICATE").count() == 2, "the authority and the root: {bundle}");
    shell(folder.path(), broker.data(), "lockgate topic create orders && lockgate produce orders --file root.pem")?;
    Ok(())
}

/// The address at which a broker accepts connections from others.
fn peer_address(broker: &Broker) -> Result<String> {
    let text = fs::read_to_string(broker.config_path())?;
    let cluster = text.split_once("[cluster]").context("no cluster")?.1;
    let bind = cluster.lines().find_map(|line| line.strip_prefix("bind = ")).context("no address")?;
    Ok(bind.trim_matches('"').to_owned())
}

/// Whether a broker accepts a connection with this certificate as that of another broker.
fn accepts_peer_certificate(broker: &Broker, certificate: &Path) -> Result<bool> {
    let client = Command::new("openssl")
        .args(["s_client", "-quiet", "-tls1_3", "-alpn", "lockgate-bucket-check", "-connect", &peer_address(broker)?])
        .arg("-cert")
        .arg(certificate)
        .arg("-key")
        .arg(certificate.with_extension("key"))
        .output()?;

    // A refused certificate gets a TLS alert. After an accepted one, the broker waits for the bucket check, and then closes.
    let errors = String::from_utf8_lossy(&client.stderr);
    ensure!(errors.contains("depth="), "no handshake: {errors}");
    Ok(!errors.contains("alert"))
}

#[test]
fn brokers_trust_each_other_and_clients_trust_company() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(2), &Options::default())?;
    adopt(&mut cluster).with_context(|| cluster.log_tails())
}

fn adopt(cluster: &mut Cluster) -> Result<()> {
    step("adopt the company's authority");
    let folder = tempfile::tempdir()?;
    let bucket = cluster.bucket();
    let root = folder.path().join("root.pem");
    shell(folder.path(), &bucket, PKI)?;
    shell(folder.path(), &bucket, ADOPT)?;
    let login = admin_login(&cluster.brokers[0])?;
    for broker in &cluster.brokers {
        let connect = || {
            thread::sleep(POLL_INTERVAL);
            Connection::login(broker.address(), tls_config(&root).ok()?, &login).ok()
        };
        until(Duration::from_secs(60), "the broker's certificate chains to the root", connect)?;
    }

    step("connect clients that trust only the root");
    let environment =
        ProgramEnvironment { ca: root, ..ProgramEnvironment::of_cluster(cluster, login, "SCRAM-SHA-256", "company-") };
    let librdkafka = [installed("venv/bin/python")?, workspace().join("tests/clients/python/confluent_client.py")];
    run(&librdkafka, &["admin"], &environment)?;
    run(&java_client("4.4.0")?, &["admin"], &environment)?;

    step("restart a broker");
    // A restart makes the brokers connect to each other again, with certificates of the new authority.
    cluster.brokers[1].stop()?;
    cluster.brokers[1].start_again()?;
    cluster.settled()?;

    step("present certificates as another broker");
    // The same certificate is accepted from the cluster's authority only, although the company's root signed that.
    let certificate = |name: &str, ca: &str, key: &str| -> Result<PathBuf> {
        let description: serde_json::Value = serde_json::from_str(&cluster.object("public/cluster.json")?)?;
        let id = description["cluster_id"].as_str().context("no cluster id")?;
        let uri = format!("URI:lockgate://{id}/broker/7f0c3a52-6b1e-4d0e-9a51-3c1f2d7e8b90");
        let commands = format!(
            "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout {name}.key -subj /CN=broker -addext subjectAltName={uri} |
             openssl x509 -req -copy_extensions copy -CA {ca} -CAkey {key} -out {name}.pem"
        );
        shell(folder.path(), &bucket, &commands)?;
        Ok(folder.path().join(name).with_extension("pem"))
    };
    let authority = bucket.join("private/ca.pem").display().to_string();
    for broker in &cluster.brokers {
        ensure!(
            accepts_peer_certificate(broker, &certificate("broker", "events.pem", &authority)?)?,
            "a broker's certificate"
        );
        for (ca, key) in [("root.pem", "root.key"), ("intermediate.pem", "intermediate.key")] {
            ensure!(
                !accepts_peer_certificate(broker, &certificate("stranger", ca, key)?)?,
                "a certificate from {ca} is accepted"
            );
        }
    }
    Ok(())
}
