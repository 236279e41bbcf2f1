//! Logins with the tickets of real KDCs. The ignored tests are those of `make test-kerberos`.

use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::{Process, stdout_of};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::kdc::{Kdc, REALM, SERVICE, WITHOUT_KINIT};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{ProgramEnvironment, installed, java_client, run, workspace};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, Login, check, tls_config};

const USER: &str = "alice";
const TIMEOUT: Duration = Duration::from_secs(90);

/// A realm with one user, who has logged in.
fn realm() -> Result<Kdc> {
    let kdc = Kdc::start()?;
    kdc.add_principal(USER)?;
    kdc.login(USER)?;
    Ok(kdc)
}

/// Creates the topic of the scenario `group`. Only ACLs for the user's short name allow it, so the name has been mapped.
fn prepare(broker: &Broker, prefix: &str) -> Result<String> {
    let operator = Operator::of(broker)?;
    let topic = format!("{prefix}group");
    operator.allow(USER, AclResourceType::Topic, prefix, &[AclOperation::Read, AclOperation::Write])?;
    operator.allow(USER, AclResourceType::Group, prefix, &[AclOperation::Read])?;
    operator.create_topic(&topic, Partitions(4), &[])?;
    Ok(topic)
}

/// Writes a record with kcat and the user's ticket cache, and reads it.
fn round_trip(kdc: &Kdc, broker: &Broker, prefix: &str) -> Result<()> {
    let topic = prepare(broker, prefix)?;
    let config = tempfile::NamedTempFile::new()?;
    std::fs::write(config.path(), Kdc::kcat_config(&broker.bootstrap(), &broker.ca_path()))?;
    let kcat = Kcat::configured(config.path());
    let command = |arguments: &[&str]| {
        let mut command = kcat.command(&["-m", "60", "-t", &topic, "-p", "0"]);
        command.args(arguments).envs(kdc.environment(USER));
        command
    };
    let mut producer = Process(command(&["-P"]).stdin(Stdio::piped()).spawn()?);
    producer.0.stdin.take().context("standard input")?.write_all(b"ticket\n")?;
    producer.succeeds(TIMEOUT, "kcat produces").with_context(|| broker.log_tail())?;
    let read = stdout_of(&mut command(&["-C", "-e", "-q"])).with_context(|| broker.log_tail())?;
    ensure!(read == "ticket\n", "{read}");
    Ok(())
}

/// Sends the first message of a login, and returns the error code of the response.
fn present(broker: &Broker, token: &[u8]) -> Result<i16> {
    let mut connection = Connection::tls(broker.address(), tls_config(&broker.ca_path())?)?;
    let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("GSSAPI"));
    check(connection.call(&handshake, ApiVersion(1))?.error_code, "SaslHandshake")?;
    let request = SaslAuthenticateRequest::default().with_auth_bytes(token.to_vec().into());
    Ok(connection.call(&request, ApiVersion(2))?.error_code)
}

/// Checks that the token is refused, and that a new line of the log has all these texts.
fn refused(broker: &Broker, token: &[u8], texts: &[&str]) -> Result<()> {
    let before = broker.log_text().lines().count();
    let code = present(broker, token)?;
    ensure!(code == ResponseError::SaslAuthenticationFailed.code(), "{texts:?}: error {code}");
    let is_cause = |line: &str| line.contains("authentication failed") && texts.iter().all(|text| line.contains(text));
    until(TIMEOUT, &format!("the log has {texts:?}"), || {
        broker.log_text().lines().skip(before).any(is_cause).then_some(())
    })
    .with_context(|| broker.log_tail())
}

#[test]
fn kcat_logs_in_and_bad_tickets_are_refused() -> Result<()> {
    let kdc = realm()?;
    let broker = Broker::start(&kdc.broker_options())?;
    round_trip(&kdc, &broker, "kcat-")?;

    let token = kdc.token(USER)?;
    check(present(&broker, &token)?, "a new authenticator")?;
    refused(&broker, &token, &["replay:"])?;

    // Another realm has the same names and key versions, but other keys.
    refused(&broker, &realm()?.token(USER)?, &["key version:"])?;

    // The KDC trusts the other realm, so this ticket is a valid one.
    let foreign = Kdc::of_realm("FOREIGN.TEST")?;
    kdc.trust(&foreign)?;
    foreign.add_principal(USER)?;
    foreign.login(USER)?;
    refused(&broker, &foreign.token(USER)?, &["name:", "alice@FOREIGN.TEST"])?;

    kdc.add_principal("admin")?;
    kdc.login("admin")?;
    refused(&broker, &kdc.token("admin")?, &["name:", "super"])?;

    kdc.login_expired(USER)?;
    refused(&broker, &kdc.token(USER)?, &["clock:", "expired"])
}

#[test]
#[ignore = "make test-kerberos"]
fn keys_of_each_encryption_type_are_replaced_without_restart() -> Result<()> {
    let kdc = realm()?;
    let folder = tempfile::tempdir()?;
    let keytab = folder.path().join("broker.keytab");
    std::fs::copy(kdc.keytab(SERVICE), &keytab)?;
    let broker =
        Broker::start(&Options { tables: vec![format!("\n[kerberos]\nkeytab = {keytab:?}")], ..kdc.broker_options() })?;

    for name in ["aes128-cts-hmac-sha1-96", "aes128-cts-hmac-sha256-128", "aes256-cts-hmac-sha384-192"] {
        let new = kdc.change_key(SERVICE, name)?;
        kdc.use_session_keys(name)?;
        kdc.login(USER)?;
        refused(&broker, &kdc.token(USER)?, &["key version:"])?;
        std::fs::rename(new, &keytab)?;
        round_trip(&kdc, &broker, name).context(name)?;
    }

    kdc.change_key(SERVICE, "arcfour-hmac")?;
    kdc.login(USER)?;
    refused(&broker, &kdc.token(USER)?, &["encryption type:"])
}

/// Java and sarama use a keytab, the others the ticket cache.
fn all_clients_produce_and_consume(Brokers(brokers): Brokers) -> Result<()> {
    let kdc = realm()?;
    let cluster = Cluster::start(brokers, &kdc.broker_options())?;
    cluster.settled()?;

    let folder = tempfile::tempdir()?;
    let kcat_config = folder.path().join("kcat.conf");
    std::fs::write(&kcat_config, WITHOUT_KINIT)?;
    let python = |program: &str| -> Result<_> {
        Ok(vec![installed("kerberos/venv/bin/python")?, workspace().join("tests/clients/python").join(program)])
    };
    let keytab = ("KRB5_CLIENT_KTNAME", kdc.keytab(USER));
    let clients = [
        ("java", java_client("4.4.0")?, &["group"][..], Some(keytab.clone())),
        ("kcat", python("kcat_client.py")?, &["group"], Some(("KCAT_CONFIG", kcat_config))),
        ("kafka-python", python("kafka_python_client.py")?, &["group"], None),
        ("sarama", vec![installed("kerberos/sarama")?], &["first_frame", "handshake"], Some(keytab)),
    ];

    for (name, program, scenarios, file) in clients {
        let prefix = format!("{name}-");
        prepare(&cluster.brokers[0], &prefix)?;
        let file = file.map(|(variable, path)| (variable, path.display().to_string()));
        let variables = kdc.environment(USER).into_iter().chain(file);
        let mut command = vec![PathBuf::from("/usr/bin/env")];
        command.extend(variables.map(|(variable, value)| PathBuf::from(format!("{variable}={value}"))).chain(program));
        let login = Login { user: format!("{USER}@{REALM}"), password: "unused".to_owned() };
        run(&command, scenarios, &ProgramEnvironment::of_cluster(&cluster, login, "GSSAPI", &prefix))
            .with_context(|| format!("{name}: {}", cluster.log_tails()))?;
    }

    let logs: String = cluster.brokers.iter().map(Broker::log_text).collect();
    let failures: Vec<_> = logs.lines().filter(|line| line.contains("authentication failed")).collect();
    ensure!(failures.is_empty(), "clients succeeded only after refusals: {failures:#?}");
    Ok(())
}

#[test]
#[ignore = "make test-kerberos"]
fn four_clients_use_a_single_broker() -> Result<()> {
    all_clients_produce_and_consume(Brokers(1))
}

#[test]
#[ignore = "make test-kerberos"]
fn four_clients_use_three_brokers() -> Result<()> {
    all_clients_produce_and_consume(Brokers(3))
}

#[test]
#[ignore = "make test-kerberos"]
fn samba_user_in_500_groups_logs_in() -> Result<()> {
    const GROUPS: usize = 500;
    /// What a group of the user's own domain adds to a ticket: its relative id and attributes.
    const GROUP_BYTES: usize = 8;
    let kdc = Kdc::samba(GROUPS)?;
    kdc.login(USER)?;
    let size = kdc.token(USER)?.len();
    ensure!(size > GROUPS * GROUP_BYTES, "a token of {size} bytes cannot name all groups");
    round_trip(&kdc, &Broker::start(&kdc.broker_options())?, "samba-")
}
