//! The command line, the provider and mirrors log in without a password. All services of the clouds are mocks on loopback.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, decode_request_header_from_buffer};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_extensions::{MirrorSecrets, MirrorSource, MirrorSpec};
use lockgate_harness::arguments::{LifetimeSeconds, Offset, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::command::{Process, stdout_of};
use lockgate_harness::http::{Request, reply};
use lockgate_harness::issuer::{AUDIENCE, Issuer, SCOPE, now};
use lockgate_harness::kdc::{Kdc, REALM};
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::operator::Operator;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::{step, until};
use serde_json::{Value, json};

/// The name in the tokens and tickets.
const USER: &str = "app";
const TOPIC: &str = "orders";

type Environment = Vec<(&'static str, String)>;

/// A broker with a topic that [`USER`] may use, and the way there.
struct Fixture {
    broker: Broker,
    server: String,
    has_tls: bool,
    environment: Environment,
    records: usize,
}

impl Fixture {
    fn start(options: &Options, mut environment: Environment) -> Result<Self> {
        let broker = Broker::start(options)?;
        let operator = Operator::of(&broker)?;
        operator.create_topic(TOPIC, Partitions(1), &[])?;
        operator.allow(USER, AclResourceType::Topic, TOPIC, &[AclOperation::All])?;
        // The broker's CA is the system's only authority.
        environment.push(("SSL_CERT_FILE", broker.ca_path().display().to_string()));
        let server = format!("localhost:{}", broker.address().port());
        Ok(Self { broker, server, has_tls: true, environment, records: 0 })
    }

    fn lockgate(&self, login: &[&str], arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(binary("lockgate")?);
        command.env_clear().env("PATH", "/usr/bin:/bin").envs(self.environment.clone());
        command.args(arguments).args(["--bootstrap-servers", &self.server]).args(login);
        command.args(self.has_tls.then_some("--tls-system-ca"));
        Ok(command)
    }

    /// Writes one more record, and reads all of them.
    fn round_trip(&mut self, login: &[&str]) -> Result<()> {
        let mut producer = Process(self.lockgate(login, &["produce", TOPIC])?.stdin(Stdio::piped()).spawn()?);
        producer.0.stdin.take().context("standard input")?.write_all(b"record\n")?;
        producer.succeeds(TIMEOUT, &login.join(" ")).with_context(|| self.broker.log_tail())?;
        self.records += 1;
        let read = self.consume(login)?;
        ensure!(read == "record\n".repeat(self.records), "{read}");
        Ok(())
    }

    fn consume(&self, login: &[&str]) -> Result<String> {
        stdout_of(&mut self.lockgate(login, &["consume", TOPIC, "--from-beginning", "--exit-at-end"])?)
    }

    fn refuses(&self, login: &[&str], expected: &str) -> Result<()> {
        let output = self.lockgate(login, &["topic", "list"])?.output()?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && message.contains(expected), "{message}");
        Ok(())
    }

    /// The provider creates a topic with these attributes in `sasl`.
    fn applies(&self, sasl: &str) -> Result<()> {
        let tls = if self.has_tls { "tls = { system_ca = true }" } else { "" };
        let mut terraform = Terraform::new(&format!(
            "provider \"lockgate\" {{\n  bootstrap_servers = [{:?}]\n  {tls}\n  sasl = {{ {sasl} }}\n}}\n\
             resource \"lockgate_topic\" \"new\" {{\n  name = \"{TOPIC}-new\"\n  partitions = 1\n}}\n",
            self.server
        ))?;
        for (name, value) in &self.environment {
            terraform.set(name, value);
        }
        terraform.apply()?.includes("1 added")
    }

    /// Another broker copies the records with each of these named credentials.
    fn is_mirrored(&self, credentials: &[(&str, String)]) -> Result<()> {
        let sections = credentials.iter().map(|(name, lines)| {
            format!(
                "\n[mirror_credentials.{name}]\nbootstrap_servers = [{:?}]\ntls = {}\n{lines}",
                self.server.trim_start_matches("SASL_PLAINTEXT://"),
                self.has_tls
            )
        });
        let options = Options { tables: sections.collect(), environment: self.environment.clone(), ..<_>::default() };
        let target = Broker::start(&options)?;
        let operator = Operator::of(&target)?;
        for (name, _) in credentials {
            let source = MirrorSource { credential: Some((*name).to_owned()), ..MirrorSource::default() };
            let spec =
                MirrorSpec { source, topics: vec![TOPIC.into()], topic_prefix: format!("{name}."), ..<_>::default() };
            operator.create_mirror(name, spec, MirrorSecrets::default())?;
            operator.mirror(name).reaches(
                &format!("{name}.{TOPIC}"),
                PartitionIndex(0),
                Offset(self.records.try_into()?),
            )?;
        }
        Ok(())
    }
}

/// STS and the metadata services of the three clouds. They give out `token` for the right audience.
fn start_clouds(token: String) -> Result<Environment> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let respond = move |stream: TcpStream| -> Result<()> {
        let request = Request::read(&stream)?;
        let asked = format!("{} {}", request.path, String::from_utf8_lossy(&request.body));
        let body = if request.path.contains("security-credentials") || request.path.contains("api/token") {
            let keys = json!({"AccessKeyId": "ID", "SecretAccessKey": "s", "Token": "t", "Expiration": "9999-01-01T00:00:00Z"});
            if request.path.ends_with("/role") { keys.to_string() } else { "role".to_owned() }
        } else if asked.contains(&format!("Audience.member.1={AUDIENCE}")) {
            format!("<WebIdentityToken>{token}</WebIdentityToken>")
        } else if asked.contains(&format!("resource={AUDIENCE}")) {
            json!({"access_token": token}).to_string()
        } else if asked.contains(&format!("audience={AUDIENCE}")) {
            token.clone()
        } else {
            return reply(&stream, "400 Bad Request", b"");
        };
        reply(&stream, "200 OK", body.as_bytes())
    };

    // Clients connect without a request to see whether the service is there.
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = respond(stream);
        }
    });

    let urls = ["AWS_ENDPOINT_URL_STS", "AWS_EC2_METADATA_SERVICE_ENDPOINT", "AZURE_POD_IDENTITY_AUTHORITY_HOST"];
    let mut environment = urls.map(|name| (name, format!("http://{address}"))).to_vec();
    environment.extend([("GCE_METADATA_HOST", address.to_string()), ("AWS_REGION", "eu-west-1".to_owned())]);
    // These variables are cleared, so that no login uses the credentials of the machine that runs the test.
    let unset = [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_PROFILE",
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_EC2_METADATA_DISABLED",
        "AZURE_FEDERATED_TOKEN_FILE",
        "IDENTITY_ENDPOINT",
    ];
    environment.extend(unset.map(|name| (name, String::new())));
    environment.extend(["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"].map(|name| (name, "/dev/null".to_owned())));
    Ok(environment)
}

fn token_options(issuer: &Issuer) -> Options {
    let listener = vec!["mechanisms = [\"OAUTHBEARER\", \"SCRAM-SHA-512\"]".to_owned()];
    Options { listener, tables: issuer.settings(), ..Options::default() }
}

#[test]
fn tokens_come_from_a_file_a_command_and_the_three_clouds() -> Result<()> {
    let issuer = Issuer::start()?;
    let file = tempfile::NamedTempFile::new()?;
    let token = issuer.sign(&issuer.claims(LifetimeSeconds(3600)))?;
    std::fs::write(file.path(), format!("{token}\n"))?;
    let path = file.path().to_str().context("UTF-8")?;
    let command = format!("cat {path}");
    let mut fixture = Fixture::start(&token_options(&issuer), start_clouds(token)?)?;

    step("log in with the command line");
    fixture.round_trip(&["--sasl-token-file", path])?;
    fixture.round_trip(&["--sasl-token-command", &command])?;
    let mut credentials =
        vec![("file", format!("token_file = {path:?}")), ("command", format!("token_command = {command:?}"))];
    for cloud in ["aws", "azure", "gcp"] {
        fixture.round_trip(&["--sasl-cloud-identity", cloud, "--sasl-audience", AUDIENCE])?;
        credentials.push((cloud, format!("cloud_identity = {cloud:?}\naudience = {AUDIENCE:?}")));
    }

    step("refuse invalid tokens");
    fixture.refuses(
        &["--sasl-cloud-identity", "gcp", "--sasl-audience", "other"],
        "cannot be obtained from Google Cloud",
    )?;
    fixture.refuses(&["--sasl-token-command", &format!("echo {}", issuer.forged()?)], "Check the token's issuer")?;

    step("log in with Terraform and with mirrors");
    fixture.applies(&format!("cloud_identity = \"aws\", audience = {AUDIENCE:?}"))?;
    for (_, lines) in &mut credentials {
        lines.push_str("\nmechanism = \"OAUTHBEARER\"");
    }
    fixture.is_mirrored(&credentials)
}

#[test]
fn producer_with_client_credentials_outlasts_its_token() -> Result<()> {
    const LIFETIME: i64 = 10;
    let issuer = Issuer::start()?;
    let fixture = Fixture::start(&token_options(&issuer), vec![("LOCKGATE_SASL_PASSWORD", "secret".to_owned())])?;
    let url = issuer.token_url();
    let login = ["--sasl-token-endpoint", &url, "--sasl-username", USER, "--sasl-scope", SCOPE];
    issuer.set_lifetime(LIFETIME);

    step("produce with a short-lived token");
    // Without acknowledgements, a record that is sent in an expired session is lost.
    let mut command = fixture.lockgate(&login, &["produce", TOPIC, "--acks", "0"])?;
    let mut producer = Process(command.stdin(Stdio::piped()).spawn()?);
    let mut input = producer.0.stdin.take().context("standard input")?;
    let has = |records: &str| until(TIMEOUT, records, || fixture.consume(&login).ok().filter(|read| read == records));
    input.write_all(b"first\n")?;
    has("first\n")?;

    step("produce after it has expired");
    issuer.set_lifetime(3600);
    let expiry = now() + LIFETIME;
    until(TIMEOUT, "the first tokens have expired", || (now() > expiry).then_some(()))?;
    input.write_all(b"second\n")?;
    has("first\nsecond\n")?;
    drop(input);
    producer.succeeds(TIMEOUT, "the producer ends")
}

/// Reads a request of the login, and sends the response.
fn answer<R: Decodable>(client: &mut TcpStream, response: &impl Encodable) -> Result<R> {
    let mut length = [0; 4];
    client.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length).try_into()?];
    client.read_exact(&mut frame)?;
    let mut frame = Bytes::from(frame);
    let header = decode_request_header_from_buffer(&mut frame)?;
    let mut body = header.correlation_id.to_be_bytes().to_vec();
    response.encode(&mut body, header.request_api_version)?;
    client.write_all(&[&u32::try_from(body.len())?.to_be_bytes()[..], &body].concat())?;
    R::decode(&mut frame, header.request_api_version)
}

/// Takes a login as MSK does, and then connects the client to a listener without SASL.
fn serve_as_msk(mut client: TcpStream, broker: SocketAddr) -> Result<()> {
    let handshake: SaslHandshakeRequest = answer(&mut client, &SaslHandshakeResponse::default())?;
    let accepted = json!({"version": "2020_10_22", "request-id": "1"}).to_string();
    let login: SaslAuthenticateRequest =
        answer(&mut client, &SaslAuthenticateResponse::default().with_auth_bytes(accepted.into()))?;
    let message: Value = serde_json::from_slice(&login.auth_bytes)?;
    ensure!(handshake.mechanism.as_str() == "AWS_MSK_IAM" && message["host"] == "localhost");
    ensure!(message["x-amz-credential"].as_str().is_some_and(|text| text.starts_with("ID/")));
    let mut broker = TcpStream::connect(broker)?;
    let mut from = broker.try_clone()?;
    let mut to = client.try_clone()?;
    thread::spawn(move || std::io::copy(&mut from, &mut to));
    std::io::copy(&mut client, &mut broker)?;
    Ok(broker.shutdown(Shutdown::Both)?)
}

#[test]
fn msk_is_reached_with_the_role_of_the_instance() -> Result<()> {
    let msk = TcpListener::bind("127.0.0.1:0")?;
    let [port] = free_ports();
    let server = format!("localhost:{}", msk.local_addr()?.port());
    thread::spawn(move || {
        for client in msk.incoming().flatten() {
            thread::spawn(move || serve_as_msk(client, SocketAddr::from(([127, 0, 0, 1], port))));
        }
    });

    let listener = format!(
        "\n[[listeners]]\nname = \"msk\"\nbind = \"127.0.0.1:{port}\"\nadvertised = {server:?}\nprotocol = \"PLAINTEXT\""
    );
    let options = Options { plaintext: true, listener: vec![listener], ..Options::default() };
    let server = format!("SASL_PLAINTEXT://{server}");
    let mut fixture = Fixture { server, has_tls: false, ..Fixture::start(&options, start_clouds(String::new())?)? };

    fixture.round_trip(&["--sasl-mechanism", "AWS_MSK_IAM"])?;
    let login = "mechanism = \"AWS_MSK_IAM\"";
    fixture.applies(login)?;
    fixture.is_mirrored(&[("msk", login.to_owned())])
}

#[test]
fn kerberos_tickets_come_from_a_keytab_or_the_cache() -> Result<()> {
    let kdc = Kdc::start()?;
    let keytab = kdc.add_principal(USER)?;
    let keytab = keytab.to_str().context("UTF-8")?;
    let mut fixture = Fixture::start(&kdc.broker_options(), kdc.environment(USER))?;

    fixture.round_trip(&["--sasl-keytab-file", keytab])?;
    fixture.applies(&format!("keytab_file = {keytab:?}, username = \"{USER}@{REALM}\""))?;
    fixture.is_mirrored(&[("kerberos", format!("mechanism = \"GSSAPI\"\nkeytab_file = {keytab:?}"))])?;

    // The logins with the keytab have left no ticket in the ticket cache.
    let cache = ["--sasl-mechanism", "GSSAPI"];
    fixture.refuses(&cache, "cannot be obtained from the ticket cache")?;

    kdc.login(USER)?;
    fixture.round_trip(&cache)?;
    fixture.refuses(&["--sasl-keytab-file", keytab, "--sasl-service-name", "other"], "(service other/localhost)")
}
