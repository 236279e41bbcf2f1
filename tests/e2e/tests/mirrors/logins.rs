//! The ways in which a mirror logs in at its source.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_extensions::{MirrorSasl, MirrorSecrets, MirrorSource, MirrorSpec, MirrorTls};
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions};
use lockgate_harness::authority::Authority;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::issuer::{Issuer, SCOPE};
use lockgate_harness::kafka::{Kafka, KafkaOptions};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::operator::Operator;
use lockgate_harness::until;

const TOPIC: &str = "orders";
/// The name in the passwords, certificates and tokens.
const USER: &str = "app";
const PASSWORD: &str = "correct horse battery staple";

/// A broker with one mirror for each way to log in.
struct Target {
    operator: Operator,
    broker: Broker,
    mirrors: Vec<&'static str>,
}

impl Target {
    fn start() -> Result<Self> {
        let broker = Broker::start(&Options::default())?;
        Ok(Self { operator: Operator::of(&broker)?, broker, mirrors: Vec::new() })
    }

    fn add(&mut self, name: &'static str, source: MirrorSource, secrets: MirrorSecrets) -> Result<()> {
        let spec =
            MirrorSpec { source, topics: vec![TOPIC.into()], topic_prefix: format!("{name}."), ..<_>::default() };
        self.operator.create_mirror(name, spec, secrets)?;
        self.mirrors.push(name);
        Ok(())
    }

    /// Writes the record of this offset at the source, and waits until all mirrors have it.
    fn gets(&self, source: SocketAddr, Offset(offset): Offset) -> Result<()> {
        Kcat::plain(source).produce(TOPIC, PartitionIndex(0), "none", "key:value\n")?;
        for name in &self.mirrors {
            self.operator.mirror(name).reaches(&format!("{name}.{TOPIC}"), PartitionIndex(0), offset + 1)?;
        }
        ensure!(!self.broker.log_text().contains(PASSWORD), "the log contains the password");
        Ok(())
    }
}

fn prepare(source: SocketAddr) -> Result<()> {
    let operator = Operator::plain(source)?;
    operator.create_topic(TOPIC, Partitions(1), &[])?;
    operator.create_user(USER, PASSWORD)?;
    operator.allow(USER, AclResourceType::Topic, TOPIC, &[AclOperation::Read, AclOperation::DescribeConfigs])
}

fn source(port: u16, tls: &MirrorTls, sasl: Option<MirrorSasl>) -> MirrorSource {
    MirrorSource {
        bootstrap_servers: vec![format!("localhost:{port}")],
        tls: Some(tls.clone()),
        sasl,
        credential: None,
    }
}

fn sasl(mechanism: &str) -> MirrorSasl {
    MirrorSasl { mechanism: mechanism.to_owned(), username: USER.to_owned(), ..MirrorSasl::default() }
}

#[test]
fn mirrors_log_in_with_a_certificate_and_with_tokens_that_expire() -> Result<()> {
    let authority = Authority::new()?;
    let (issuer, issuer_ca) = Issuer::start_with_tls()?;
    let [port] = free_ports();
    let issuer_ca_file = authority.folder().join("issuer.pem");
    std::fs::write(&issuer_ca_file, &issuer_ca)?;
    issuer.set_lifetime(10);

    let mutual = format!(
        "\n[[listeners]]\nname = \"mutual\"\nbind = \"127.0.0.1:{port}\"\nadvertised = \"localhost:{port}\"\n\
         protocol = \"SSL\"\nclient_certificates = \"required\"\nclient_ca_file = {:?}\n\
         principal_mapping_rules = [\"RULE:^CN=([^,]+)$/$1/\"]",
        authority.certificate_path()
    );
    let broker = Broker::start(&Options {
        plaintext: true,
        listener: vec!["mechanisms = [\"OAUTHBEARER\", \"SCRAM-SHA-512\"]".to_owned(), mutual],
        tables: [issuer.settings(), vec![format!("ca_file = {issuer_ca_file:?}")]].concat(),
        ..Options::default()
    })?;
    prepare(broker.plaintext_address())?;
    let mut target = Target::start()?;

    let tls = MirrorTls { ca_certificate: Some(std::fs::read_to_string(broker.ca_path())?), client_certificate: None };
    let oauth = MirrorSasl {
        token_endpoint: Some(issuer.token_url()),
        token_endpoint_ca_certificate: Some(issuer_ca),
        scope: Some(SCOPE.to_owned()),
        ..sasl("OAUTHBEARER")
    };
    let secrets = MirrorSecrets { password: Some(PASSWORD.into()), client_key: None };
    target.add("token", source(broker.address().port(), &tls, Some(oauth)), secrets)?;

    let identity = authority.client(USER)?;
    let tls = MirrorTls { client_certificate: Some(identity.certificate.pem()), ..tls };
    let secrets = MirrorSecrets { password: None, client_key: Some(identity.key.serialize_pem().as_str().into()) };
    target.add("certificate", source(port, &tls, None), secrets)?;

    target.gets(broker.plaintext_address(), Offset(0))?;
    let issued = issuer.tokens_issued();
    let expiry = lockgate_harness::issuer::now() + 10;
    until(TIMEOUT, "the first tokens have expired", || (lockgate_harness::issuer::now() > expiry).then_some(()))?;
    target.gets(broker.plaintext_address(), Offset(1))?;
    ensure!(issuer.tokens_issued() > issued, "the mirror reads with an expired token");
    Ok(())
}

#[test]
#[ignore = "starts Apache Kafka: make test-mirrors"]
fn mirrors_log_in_at_kafka_with_tls_and_passwords() -> Result<()> {
    let authority = Authority::new()?;
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let store = authority.folder().join("kafka.pem");
    std::fs::write(&store, made.signing_key.serialize_pem() + &made.cert.pem())?;

    let properties = [
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
        format!(
            "plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}=\"{PASSWORD}\";"
        ),
        "ssl.client.auth=required".to_owned(),
        "ssl.truststore.type=PEM".to_owned(),
        format!("ssl.truststore.location={}", authority.certificate_path().display()),
    ];
    let mut properties = properties.map(|line| format!("listener.name.sasl_ssl.{line}")).to_vec();
    properties.push("connections.max.reauth.ms=5000".to_owned());
    let mut kafka = Kafka::start_quickly(&KafkaOptions { properties, tls: Some(store), ..KafkaOptions::default() })?;
    prepare(kafka.plaintext_address())?;

    let mut target = Target::start()?;
    let identity = authority.client(USER)?;
    let tls = MirrorTls { ca_certificate: Some(made.cert.pem()), client_certificate: Some(identity.certificate.pem()) };
    let client_key = Some(identity.key.serialize_pem().as_str().into());
    let secrets = MirrorSecrets { password: Some(PASSWORD.into()), client_key };
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        target.add(mechanism, source(kafka.tls_address().port(), &tls, Some(sasl(mechanism))), secrets.clone())?;
    }

    target.gets(kafka.plaintext_address(), Offset(0))?;
    // The mirrors' sessions expire during this time.
    std::thread::sleep(std::time::Duration::from_secs(6));
    target.gets(kafka.plaintext_address(), Offset(1))?;
    kafka.crash()?;
    target.gets(kafka.plaintext_address(), Offset(2))
}
