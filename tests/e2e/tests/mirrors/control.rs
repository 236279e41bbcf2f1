//! The life of a mirror: permissions, secrets and audit entries, and promotions and failovers that outlive their brokers.

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_client::{Admin, Profile, SaslSettings, Settings, TlsSettings};
use lockgate_extensions::{
    MirrorRequest, MirrorSasl, MirrorSecrets, MirrorSource, MirrorSpec, MirrorState, MirrorStatus, MirrorTls,
};
use lockgate_harness::arguments::{Brokers, Offset, PartitionIndex, Partitions, RecordCount};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::mirrors::{TIMEOUT, plain_spec};
use lockgate_harness::operator::Operator;
use lockgate_harness::transaction::Transaction;
use lockgate_harness::{step, until};

const PASSWORD: &str = "a-password-that-is-never-shown";

fn plaintext() -> Options {
    Options { plaintext: true, ..Options::default() }
}

fn refusal<T: std::fmt::Debug>(result: Result<T>, part: &str) -> Result<()> {
    ensure!(result.as_ref().is_err_and(|error| format!("{error:#}").contains(part)), "expected `{part}`: {result:?}");
    Ok(())
}

fn state(status: &MirrorStatus, topic: &str) -> Option<MirrorState> {
    status.topics.iter().find(|found| found.name == topic).map(|found| found.state)
}

fn ends(status: &MirrorStatus, topic: &str) -> Vec<Option<i64>> {
    let topics = status.topics.iter().filter(|found| found.name == topic);
    topics.flat_map(|found| &found.partitions).map(|partition| partition.end).collect()
}

/// The broker is its own source, through its listener with TLS and SASL.
#[test]
fn mirror_needs_alter_keeps_its_secret_and_leaves_writable_topics() -> Result<()> {
    step("start the broker and fill it");
    let broker = Broker::start(&plaintext())?;
    let operator = Operator::plain(broker.plaintext_address())?;
    let kcat = Kcat::plain(broker.plaintext_address());
    operator.create_topic("orders", Partitions(1), &[])?;
    operator.create_topic(
        "orders-by-key",
        Partitions(1),
        &[("cleanup.policy", "compact"), ("delete.retention.ms", "0")],
    )?;
    kcat.produce("orders", PartitionIndex(0), "none", "a:1\nb:2\n")?;
    operator.create_user("reader", PASSWORD)?;
    operator.allow("reader", AclResourceType::Topic, "orders", &[AclOperation::Read, AclOperation::DescribeConfigs])?;

    let source = MirrorSource {
        credential: None,
        bootstrap_servers: vec![broker.bootstrap()],
        tls: Some(MirrorTls { ca_certificate: Some(std::fs::read_to_string(broker.ca_path())?), ..<_>::default() }),
        sasl: Some(MirrorSasl {
            mechanism: "SCRAM-SHA-256".to_owned(),
            username: "reader".to_owned(),
            ..<_>::default()
        }),
    };
    let topics = vec!["orders*".to_owned()];
    let topic_prefix = "copy-".to_owned();
    let spec = MirrorSpec { source, topics, topic_prefix, deletion_protection: true, ..MirrorSpec::default() };
    let secrets = |password: &str| MirrorSecrets { password: Some(password.into()), client_key: None };

    step("refuse a user without Alter");
    let reader = Admin::new(operator.wait(Profile::resolve(Settings {
        bootstrap_servers: Some(vec![broker.bootstrap()]),
        tls: Some(TlsSettings { ca_file: Some(broker.ca_path()), ..TlsSettings::default() }),
        sasl: Some(SaslSettings {
            username: Some("reader".to_owned()),
            password: Some(PASSWORD.into()),
            ..SaslSettings::default()
        }),
        ..Settings::default()
    }))?);
    let create = MirrorRequest::Create {
        name: "own".to_owned(),
        spec: Box::new(spec.clone()),
        secrets: secrets(PASSWORD),
        dry_run: true,
        own_login: false,
        no_groups: false,
    };
    for request in [create, MirrorRequest::List, MirrorRequest::Delete { name: "own".to_owned() }] {
        let result = operator.wait(reader.mirror_request(&request));
        ensure!(result.as_ref().is_err_and(|error| error.is_denied()), "{request:?}: {result:?}");
    }

    step("create the mirror");
    ensure!(operator.create_mirror("own", spec.clone(), secrets("wrong")).is_err(), "a wrong password is accepted");
    let mirror = operator.create_mirror("own", spec.clone(), secrets(PASSWORD))?;
    refusal(operator.create_mirror("own", spec.clone(), secrets(PASSWORD)).map(drop), "already exists")?;
    mirror.reaches("copy-orders", PartitionIndex(0), Offset(2)).with_context(|| broker.log_tail())?;
    ensure!(
        kcat.produce("copy-orders", PartitionIndex(0), "none", "c:3\n").is_err(),
        "a mirrored topic accepts a producer"
    );
    ensure!(
        operator.wait(reader.mirror_request(&MirrorRequest::Origins))?.is_empty(),
        "the copies are not the reader's"
    );

    step("update, pause and resume the mirror");
    let update = |spec: MirrorSpec| {
        mirror.send(|name| MirrorRequest::Update {
            name,
            spec: Box::new(spec),
            secrets: <_>::default(),
            own_login: false,
            no_groups: false,
        })
    };
    let mut moved = spec.clone();
    moved.source.bootstrap_servers = vec![broker.plaintext_address().to_string()];
    refusal(update(moved), "needs the password")?;

    mirror.until("both topics exist", |status| status.topics.len() == 2)?;
    mirror.send(|name| MirrorRequest::Pause { name })?;
    kcat.produce("orders", PartitionIndex(0), "none", "c:3\n")?;
    mirror.send(|name| MirrorRequest::Resume { name })?;
    let status = mirror.reaches("copy-orders", PartitionIndex(0), Offset(3))?;
    ensure!(state(&status, "copy-orders-by-key") == Some(MirrorState::Stopped), "{status:#?}");

    step("delete the mirror");
    let delete =
        || Ok(operator.wait(operator.admin().mirror_request(&MirrorRequest::Delete { name: "own".to_owned() }))?);
    refusal(delete(), "protected against deletion")?;
    update(MirrorSpec { deletion_protection: false, ..spec })?;
    delete()?;
    let origins = || operator.wait(operator.admin().mirror_request(&MirrorRequest::Origins)).ok()?.pop();
    let has_ended = |origin: &MirrorStatus| origin.topics.iter().all(|topic| topic.state == MirrorState::FailedOver);
    let origin = until(TIMEOUT, "the topics are writable", || origins().filter(has_ended))?;
    ensure!(ends(&origin, "copy-orders") == [Some(3)], "{origin:#?}");
    until(TIMEOUT, "a record is accepted", || kcat.produce("copy-orders", PartitionIndex(0), "none", "d:4\n").ok())?;
    ensure!(kcat.read("copy-orders")?.len() == 4);

    step("check the audit log");
    until(TIMEOUT, "the last audit entry is written", || broker.log_text().contains("delete mirror").then_some(()))?;
    let log = broker.log_text();
    for operation in ["create", "pause", "resume", "update"] {
        ensure!(
            log.lines().any(|line| line.contains(&format!("{operation} mirror")) && line.contains("Mirror:own")),
            "no audit entry for {operation}:\n{log}"
        );
    }
    ensure!(!format!("{log}{}{status:?}", broker.metrics()?).contains(PASSWORD), "the password is shown");
    Ok(())
}

#[test]
#[ignore = "kills controllers: make test-mirrors"]
fn promotion_and_failover_outlive_the_controller() -> Result<()> {
    let mut source = Broker::start(&plaintext())?;
    let mut cluster = Cluster::start(Brokers(3), &plaintext())?;
    cluster.settled()?;
    promote_and_fail_over(&mut source, &mut cluster).with_context(|| cluster.log_tails())
}

fn promote_and_fail_over(source: &mut Broker, cluster: &mut Cluster) -> Result<()> {
    const PARTITIONS: i32 = 4;
    let address = source.plaintext_address();
    let from = Kcat::plain(address);
    let at_source = Operator::plain(address)?;

    for topic in ["orders", "payments"] {
        at_source.create_topic(topic, PARTITIONS, &[])?;
        (0..PARTITIONS).try_for_each(|partition| from.produce(topic, partition, "none", "a:1\nb:2\n"))?;
    }

    let restart_controller = |cluster: &mut Cluster| {
        let controller = cluster.controller()?;
        cluster.brokers[controller].kill()?;
        cluster.brokers[controller].start_again().map(drop)
    };

    let follower = (cluster.controller()? + 1) % cluster.brokers.len();
    let operator = Operator::plain(cluster.brokers[follower].plaintext_address())?;
    let to = Kcat::plain(cluster.brokers[follower].plaintext_address());
    let mirror = operator.create_mirror("old", plain_spec(&[address], &["*"]), MirrorSecrets::default())?;
    mirror.until("all is copied", |status| {
        ["orders", "payments"].iter().all(|topic| ends(status, topic) == [Some(2); 4])
    })?;

    let open = Transaction::open(address, "open", "orders", RecordCount(3))?;
    mirror.send(|name| MirrorRequest::Promote {
        name,
        topics: vec!["orders".to_owned()],
        dry_run: false,
        force: false,
    })?;
    restart_controller(cluster)?;
    mirror.until("the promotion waits for the transaction", |status| {
        status.topics.iter().filter_map(|topic| topic.reason.as_ref()).any(|reason| reason.contains("open transaction"))
    })?;
    open.commit()?;
    let status = mirror.until("orders is promoted", |status| state(status, "orders") == Some(MirrorState::Promoted))?;
    ensure!(ends(&status, "orders") == [6, 2, 2, 2].map(Some), "the end is not behind the marker: {status:#?}");
    ensure!(state(&status, "payments") == Some(MirrorState::Mirroring), "{status:#?}");
    until(TIMEOUT, "a record is accepted", || to.produce("orders", PartitionIndex(0), "none", "c:3\n").ok())?;

    // A source that neither answers nor closes its connections.
    source.pause()?;
    mirror.send(|name| MirrorRequest::Failover { name, topics: Vec::new() })?;
    restart_controller(cluster)?;
    let status = mirror.until("the mirror has failed over", |status| status.state == MirrorState::FailedOver)?;
    ensure!(ends(&status, "payments") == [Some(2); 4] && ends(&status, "orders")[0] == Some(6), "{status:#?}");
    until(TIMEOUT, "a record is accepted", || to.produce("payments", PartitionIndex(3), "none", "c:3\n").ok())?;
    refusal(mirror.send(|name| MirrorRequest::Resume { name }), "its state is failed-over")
}
