//! Features of Kafka's own Java client that the tests for all clients do not cover: transactions, static members, the
//! consumer protocol, tokens and client certificates.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::ResponseError;
use lockgate_client::admin::{AclOperation, AclResourceType, TopicId};
use lockgate_harness::arguments::{Brokers, PartitionIndex, Partitions};
use lockgate_harness::authority::Authority;
use lockgate_harness::batch::{Batch, HEAD, seal};
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::issuer::Issuer;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, java_client, run, workspace};
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, produce_request, produced};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, Login, tls_config};
use lockgate_tools::bench::zones;

const PREFIX: &str = "java-";
const NEWEST: &str = "4.4.0";
/// The version with KIP-848 as a preview.
const PREVIEW: &str = "3.9.1";
const OLDEST: &str = "2.8.2";
/// Lifetime of the client's tokens, and how long it produces: more than two lifetimes.
const TOKEN_SECONDS: i64 = 10;
const PRODUCE_SECONDS: i64 = 18;

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

struct Fixture {
    cluster: Cluster,
    environment: ProgramEnvironment,
    /// Additional environment variables of the client.
    extra: Vec<String>,
}

impl Fixture {
    fn start(brokers: impl Into<Brokers>, options: &Options) -> Result<Self> {
        let Brokers(brokers) = brokers.into();
        let cluster = Cluster::start(brokers, options)?;
        let operator = Operator::of(&cluster.brokers[0])?;
        let login = Login { user: "java-app".to_owned(), password: "correct horse battery staple".to_owned() };
        operator.create_user(&login.user, &login.password)?;
        let all = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
        for user in [login.user.as_str(), "app", "machine-7"] {
            operator.allow(user, AclResourceType::Topic, PREFIX, &all)?;
            operator.allow(user, AclResourceType::Group, PREFIX, &[AclOperation::Read])?;
            operator.allow(user, AclResourceType::TransactionalId, PREFIX, &all[1..])?;
        }
        for (topic, partitions) in [
            ("group", 4),
            ("plain", 3),
            ("fenced", 3),
            ("offsets-in", 3),
            ("offsets-out", 3),
            ("tokens", 1),
            ("forms", 1),
        ] {
            operator.create_topic(&format!("{PREFIX}{topic}"), partitions, &[])?;
        }
        let environment = ProgramEnvironment::of_cluster(&cluster, login, "SCRAM-SHA-512", PREFIX);
        Ok(Self { cluster, environment, extra: vec![format!("LG_SECONDS={PRODUCE_SECONDS}")] })
    }

    fn play(&self, version: &str, scenarios: &[&str]) -> Result<()> {
        let mut command = vec![PathBuf::from("/usr/bin/env")];
        command.extend(self.extra.iter().map(PathBuf::from));
        command.extend(java_client(version)?);
        let outcomes = run(&command, scenarios, &self.environment).with_context(|| self.cluster.log_tails())?;
        for verdict in outcomes {
            println!("{version} {} in {} s: {}", verdict.scenario, verdict.seconds, verdict.detail);
        }
        Ok(())
    }
}

fn put_through(version: &str, scenarios: &[&str]) -> Result<()> {
    let mut fixture = Fixture::start(cluster::size(), &Options::default())?;
    fixture.extra.push(format!("LG_FORMS={}", send_forms(&fixture.cluster)?));
    fixture.play(version, scenarios)
}

/// Sends a batch in every valid form of compressed records. Returns the number of accepted batches, which the client
/// must read.
fn send_forms(cluster: &Cluster) -> Result<usize> {
    let forms = std::fs::read_to_string(workspace().join("broker/storage/log/src/codec/forms.txt"))?;
    let brokers = cluster.brokers.iter();
    let mut connections = brokers
        .map(|broker| Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?))
        .collect::<Result<Vec<_>>>()?;

    let mut taken = 0;
    for line in forms.lines().filter(|line| !line.starts_with('#')) {
        let [codec, outcome, form, hex] = line.split(' ').collect::<Vec<_>>()[..] else { bail!("{line}") };
        let mut batch = Batch::of(["", "", ""]).encode();
        batch.truncate(HEAD);
        batch[22] = CODECS.iter().position(|name| *name == codec).context("a codec")? as u8;
        for at in (0..hex.len()).step_by(2) {
            batch.extend_from_slice(&[u8::from_str_radix(&hex[at..at + 2], 16)?]);
        }

        let length = batch.len() as i32 - 12;
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        seal(&mut batch);

        let request = produce_request(&format!("{PREFIX}forms"), PartitionIndex(0), ACKS_ALL, batch.freeze());
        // Any broker may lead the partition, and none does while the shard moves.
        let code = until(Duration::from_secs(30), "a broker leads the partition", || {
            let mut codes = connections
                .iter_mut()
                .map(|connection| -> Result<i16> { Ok(produced(&connection.call(&request, PRODUCE)?)?.0) });
            codes.find(|code| !matches!(code, Ok(code) if *code == ResponseError::NotLeaderOrFollower.code()))
        })??;

        let expected = if outcome == "reads" { 0 } else { ResponseError::InvalidRecord.code() };
        ensure!(code == expected, "{codec} {form}: error {code} instead of {expected}");
        if code == 0 {
            taken += 1;
        }
    }
    Ok(taken)
}

const TRANSACTIONS: [&str; 3] = ["transactions", "fencing", "consume_transform_produce"];

#[test]
fn newest_java_client_has_transactions_and_both_group_protocols() -> Result<()> {
    put_through(NEWEST, &[&["forms"][..], &TRANSACTIONS, &["static_member", "consumer_protocol"]].concat())
}

#[test]
fn share_consumers_divide_a_partition_and_get_released_records_again() -> Result<()> {
    let fixture = Fixture::start(cluster::size(), &Options::default())?;
    let name = format!("{PREFIX}jobs");
    let operator = Operator::of(&fixture.cluster.brokers[0])?;
    operator.create_topic(&name, Partitions(1), &[])?;
    operator.configure_group(&name, &[("share.auto.offset.reset", "earliest")])?;

    let mut command = java_client(NEWEST)?;
    // The source file replaces the main class, which is the last argument.
    command.pop();
    command.push(workspace().join("tests/clients/java/share/Workers.java"));
    run(&command, &["share"], &fixture.environment).with_context(|| fixture.cluster.log_tails())?;

    let offsets = operator.wait(operator.admin().share_group_offsets(&name))?;
    let start = offsets.into_values().next().context("no start offset")??;
    ensure!(start.start == 3000, "{start:?}");
    Ok(())
}

#[test]
fn topics_are_described_by_id_and_subscribed_by_pattern() -> Result<()> {
    let fixture = Fixture::start(cluster::size(), &Options::default())?;
    let hidden =
        Operator::of(&fixture.cluster.brokers[0])?.create_topic("plans-of-another-team", Partitions(1), &[])?;
    let mut command = vec!["/usr/bin/env".into(), format!("LG_HIDDEN_ID={}", TopicId(hidden.into_bytes())).into()];
    command.extend(java_client(NEWEST)?);
    command.pop();
    command.push(workspace().join("tests/clients/java/newest/TopicIds.java"));
    run(&command, &["describe", "pattern"], &fixture.environment).with_context(|| fixture.cluster.log_tails()).map(drop)
}

#[test]
fn preview_of_consumer_protocol_works() -> Result<()> {
    put_through(PREVIEW, &[&["forms"][..], &TRANSACTIONS, &["static_member", "consumer_protocol"]].concat())
}

#[test]
fn oldest_java_client_has_transactions_and_static_members() -> Result<()> {
    put_through(OLDEST, &[&["forms"][..], &TRANSACTIONS, &["static_member"]].concat())
}

#[test]
fn clients_with_a_rack_stay_in_their_zone() -> Result<()> {
    for share in zones::measure()? {
        println!("{share:?}");
        // Two thirds. Producers choose the partitions at random, with a standard deviation of about 3 %.
        ensure!((0.45..0.88).contains(&share.by_default) && share.with_rack < 0.05, "{share:?}");
    }
    Ok(())
}

/// With tokens, and with passwords whose sessions expire, the client reauthenticates on its open connections.
#[test]
fn java_client_reauthenticates_before_session_ends() -> Result<()> {
    let issuer = Issuer::start()?;
    issuer.set_lifetime(TOKEN_SECONDS);
    let mut fixture = Fixture::start(
        cluster::size(),
        &Options {
            top: vec!["connections_max_reauth_ms = 6000".to_owned()],
            listener: vec!["mechanisms = [\"OAUTHBEARER\", \"SCRAM-SHA-512\", \"SCRAM-SHA-256\"]".to_owned()],
            tables: issuer.settings(),
            ..Options::default()
        },
    )?;
    fixture.extra.push(format!("LG_TOKEN_URL={}", issuer.token_url()));

    // The clients mostly wait, so all versions run at once.
    std::thread::scope(|scope| {
        let fixture = &fixture;
        let playing =
            [NEWEST, PREVIEW, OLDEST].map(|version| scope.spawn(|| fixture.play(version, &["oauth", "again"])));
        playing.into_iter().try_for_each(|played| played.join().expect("no panic"))
    })?;

    for broker in &fixture.cluster.brokers {
        let metrics = broker.metrics()?;
        let cut = metrics.lines().find(|line| line.starts_with("lockgate_expired_sessions_total "));
        ensure!(cut.context("no metric")?.ends_with(" 0"), "a session was cut: {cut:?}");
    }
    Ok(())
}

/// The client authenticates with its certificate: the mapping rules turn the subject into the principal of the ACLs.
#[test]
fn client_certificate_is_mapped_to_principal() -> Result<()> {
    let authority = Authority::new()?;
    let stranger = Authority::new()?;
    let [port] = free_ports();
    let listener = format!(
        "\n[[listeners]]\nname = \"mutual\"\nbind = \"127.0.0.1:{port}\"\nadvertised = \"localhost:{port}\"\n\
         protocol = \"SSL\"\nclient_certificates = \"required\"\nclient_ca_file = {:?}\n\
         principal_mapping_rules = [\"RULE:^CN=([^,]+)$/$1/L\"]",
        authority.certificate_path()
    );
    // The listener has a fixed port, which brokers on one machine cannot share.
    let mut fixture = Fixture::start(Brokers(1), &Options { listener: vec![listener], ..Options::default() })?;
    fixture.environment.bootstrap = format!("localhost:{port}");

    let of = |store: &std::path::Path| vec![format!("LG_KEYSTORE={}", store.display()), "LG_SECONDS=1".to_owned()];
    let known = authority.client("Machine-7")?;
    let unknown = stranger.client("Machine-7")?;
    let nobody = authority.client("Machine-8")?;

    for version in [NEWEST, PREVIEW, OLDEST] {
        fixture.extra = of(&known.store);
        fixture.play(version, &["certificate"])?;
        fixture.extra = of(&unknown.store);
        fixture.play(version, &["refused_certificate"]).context("a certificate of another authority")?;
        fixture.extra = vec!["LG_SECONDS=1".to_owned()];
        fixture.play(version, &["refused_certificate"]).context("without a certificate")?;
    }

    fixture.extra = of(&nobody.store);
    let outcome = fixture.play(NEWEST, &["certificate"]).err().map(|refusal| format!("{refusal:#}"));
    let refused = outcome.as_ref().is_some_and(|refusal| refusal.contains("TopicAuthorizationException"));
    ensure!(refused, "principal without ACLs: {outcome:?}");
    Ok(())
}
