//! Authentication with tokens, reauthentication on open connections, and client certificates with SASL.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use kafka_protocol::protocol::StrBytes;
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, LifetimeSeconds, Partitions};
use lockgate_harness::authority::Authority;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::issuer::{Issuer, now};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::step;
use lockgate_harness::wire::{Connection, Login, tls_config};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};

/// Lifetime of the tokens of third-party clients. librdkafka fetches the next token after four fifths of the lifetime,
/// give or take a second, and reauthenticates after nine tenths of the session, so the difference must be long enough.
const TOKEN_SECONDS: i64 = 20;
/// How long third-party clients produce: two and a half token lifetimes.
const PRODUCE_SECONDS: i64 = 45;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Fixture {
    broker: Broker,
    issuer: Issuer,
}

impl Fixture {
    fn start(top: &[&str]) -> Result<Self> {
        let issuer = Issuer::start()?;
        let options = Options {
            top: top.iter().map(|line| line.to_string()).collect(),
            listener: vec!["mechanisms = [\"OAUTHBEARER\", \"SCRAM-SHA-512\", \"SCRAM-SHA-256\"]".to_owned()],
            tables: issuer.settings(),
            ..Options::default()
        };
        Ok(Self { broker: Broker::start(&options)?, issuer })
    }

    fn connect(&self) -> Result<Connection> {
        Connection::tls(self.broker.address(), tls_config(&self.broker.ca_path())?)
    }

    /// A connection that authenticated with a token, and the session's lifetime (milliseconds).
    fn login(&self, token: &str) -> Result<(Connection, i64)> {
        let mut connection = self.connect()?;
        let answer = bearer(&mut connection, token)?;
        ensure!(answer.error_code == 0, "{:?}", answer.error_message);
        ensure!(answer.auth_bytes.is_empty(), "refused: {:?}", answer.auth_bytes);
        Ok((connection, answer.session_lifetime_ms))
    }

    fn audited(&self, parts: &[&str]) -> Result<()> {
        lockgate_harness::until(TIMEOUT, &format!("an audit entry with {parts:?}"), || {
            let text = self.broker.log_text();
            let found = text.lines().any(|line| line.contains("audit") && parts.iter().all(|part| line.contains(part)));
            found.then_some(())
        })
        .with_context(|| self.broker.log_tail())
    }

    /// Runs scenarios of the Python clients.
    fn clients(&self, scenarios: &[&str], login: &Login) -> Result<()> {
        let operator = Operator::of(&self.broker)?;
        operator.create_topic("t-tokens", Partitions(1), &[])?;
        let operations = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
        for user in ["app", login.user.as_str()] {
            operator.allow(user, AclResourceType::Topic, "t-", &operations)?;
            operator.allow(user, AclResourceType::Group, "t-", &[AclOperation::Read])?;
        }
        let environment = ProgramEnvironment::of(&self.broker, login.clone(), "SCRAM-SHA-512", "t-");
        let command = [
            PathBuf::from("/usr/bin/env"),
            PathBuf::from(format!("LG_TOKEN_URL={}", self.issuer.token_url())),
            PathBuf::from(format!("LG_SECONDS={PRODUCE_SECONDS}")),
            installed("venv/bin/python")?,
            workspace().join("tests/clients/python/oauth_clients.py"),
        ];
        let outcomes = run(&command, scenarios, &environment).with_context(|| self.broker.log_tail())?;
        for verdict in outcomes {
            println!("{} in {} s: {}", verdict.scenario, verdict.seconds, verdict.detail);
        }
        Ok(())
    }

    fn metric(&self, name: &str) -> Result<f64> {
        let metrics = self.broker.metrics()?;
        let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(line.with_context(|| format!("no metric {name}"))?.parse()?)
    }
}

fn handshake(connection: &mut Connection, mechanism: &'static str) -> Result<i16> {
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
    Ok(connection.call(&request, ApiVersion(1))?.error_code)
}

fn send(connection: &mut Connection, message: impl Into<Bytes>) -> Result<SaslAuthenticateResponse> {
    connection.call(&SaslAuthenticateRequest::default().with_auth_bytes(message.into()), ApiVersion(2))
}

pub(super) fn bearer(connection: &mut Connection, token: &str) -> Result<SaslAuthenticateResponse> {
    ensure!(handshake(connection, "OAUTHBEARER")? == 0, "OAUTHBEARER is not offered");
    send(connection, format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}"))
}

fn works(connection: &mut Connection) -> Result<()> {
    connection.call(&MetadataRequest::default().with_topics(Some(Vec::new())), ApiVersion(9)).map(drop)
}

fn closed(connection: &mut Connection) -> Result<()> {
    ensure!(connection.read_frame().is_err(), "the connection stays open");
    Ok(())
}

#[test]
fn reasons_for_refused_tokens_are_in_audit_log_only() -> Result<()> {
    step("send invalid tokens");
    let fixture = Fixture::start(&[])?;
    let issuer = &fixture.issuer;
    let invalid = json!({"status": "invalid_token"});
    let mut tokens = Vec::new();
    for (token, error, reason) in [
        (issuer.with("exp", json!(now() - 1))?, &invalid, "expired"),
        (issuer.with("iss", json!("https://elsewhere"))?, &invalid, "another issuer"),
        (issuer.with("aud", json!("billing"))?, &invalid, "another audience"),
        (issuer.with("nbf", json!(now() + 100))?, &invalid, "not valid yet"),
        (issuer.with("sub", json!("*"))?, &invalid, "meaning of its own"),
        (issuer.with("scope", json!("openid"))?, &json!({"status": "insufficient_scope", "scope": "kafka"}), "scopes"),
        (issuer.forged()?, &invalid, "signature is not its issuer's"),
    ] {
        let mut connection = fixture.connect()?;
        let challenge = bearer(&mut connection, &token)?;
        ensure!(challenge.error_code == 0, "the error comes after the acknowledgement");
        ensure!(serde_json::from_slice::<Value>(&challenge.auth_bytes)? == *error, "{challenge:?} for {reason}");
        let answer = send(&mut connection, "\u{1}")?;
        ensure!(answer.error_code == ResponseError::SaslAuthenticationFailed.code(), "{answer:?}");
        closed(&mut connection)?;
        fixture.audited(&["authentication failed", reason])?;
        tokens.push(token);
    }

    step("send invalid messages");
    // A valid token for another audience, and text that is not a token.
    let good = issuer.sign(&issuer.claims(LifetimeSeconds(300)))?;
    for message in [format!("n,a=admin,\u{1}auth=Bearer {good}\u{1}\u{1}"), format!("Bearer {good}")] {
        let mut connection = fixture.connect()?;
        handshake(&mut connection, "OAUTHBEARER")?;
        let answer = send(&mut connection, message)?;
        ensure!(answer.error_code == ResponseError::SaslAuthenticationFailed.code(), "{answer:?}");
        closed(&mut connection)?;
    }
    fixture.audited(&["authentication failed", "app", "authorization id"])?;

    step("check the log and the metrics");
    ensure!(fixture.login(&good).is_ok(), "a good token works");
    tokens.push(good);
    let log = fixture.broker.log_text();
    for piece in tokens.iter().flat_map(|token| token.split('.')) {
        ensure!(!log.contains(&piece[..16]), "part of a token is in the log");
    }
    ensure!(fixture.metric("lockgate_authentication_failures_total")? >= 9.0, "failures are counted");
    Ok(())
}

#[test]
fn token_keys_rotate_and_stay_valid_without_issuer() -> Result<()> {
    let fixture = Fixture::start(&[])?;
    let old = fixture.issuer.sign(&fixture.issuer.claims(LifetimeSeconds(300)))?;
    fixture.login(&old)?;

    step("rotate the key while the issuer is down");
    fixture.issuer.set_down(true);
    fixture.login(&old).context("cached keys work while the issuer is down")?;
    fixture.issuer.rotate()?;
    let new = fixture.issuer.sign(&fixture.issuer.claims(LifetimeSeconds(300)))?;
    ensure!(fixture.login(&new).is_err(), "an unpublished key is accepted");
    fixture.login(&old).context("a failed refresh keeps the cached keys")?;

    step("bring the issuer back");
    fixture.issuer.set_down(false);
    lockgate_harness::until(TIMEOUT, "the new key is accepted", || {
        std::thread::sleep(Duration::from_millis(300));
        fixture.login(&new).ok()
    })?;
    ensure!(fixture.login(&old).is_err(), "a withdrawn key is still accepted");
    ensure!(fixture.metric("lockgate_token_keys_read_timestamp_seconds")? >= now() as f64 - 60.0);
    Ok(())
}

#[test]
fn token_keys_are_read_over_https_with_configured_ca() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (issuer, authority) = Issuer::start_with_tls()?;
    let (_, stranger) = Issuer::start_with_tls()?;
    for (name, pem, trusted) in [("authority.pem", authority, true), ("stranger.pem", stranger, false)] {
        let path = folder.path().join(name);
        std::fs::write(&path, pem)?;
        let mut tables = issuer.settings();
        tables.push(format!("ca_file = {path:?}"));
        let listener = vec!["mechanisms = [\"OAUTHBEARER\", \"SCRAM-SHA-256\"]".to_owned()];
        let broker = Broker::start(&Options { listener, tables, ..Options::default() })?;

        let mut connection = Connection::tls(broker.address(), tls_config(&broker.ca_path())?)?;
        let answer = bearer(&mut connection, &issuer.sign(&issuer.claims(LifetimeSeconds(300)))?)?;
        ensure!((answer.error_code == 0 && answer.auth_bytes.is_empty()) == trusted, "{name}: {answer:?}");
        let logged = broker.log_text().contains("certificate");
        ensure!(trusted || logged, "the log does not say why there are no keys\n{}", broker.log_tail());
    }
    Ok(())
}

#[test]
fn connection_closes_when_its_last_token_expires() -> Result<()> {
    step("reauthenticate with a request in flight");
    let fixture = Fixture::start(&[])?;
    let token = |lifetime: LifetimeSeconds| fixture.issuer.sign(&fixture.issuer.claims(lifetime));
    let (mut connection, _) = fixture.login(&token(LifetimeSeconds(300))?)?;
    works(&mut connection)?;
    // A request is in flight when the client reauthenticates. Responses keep their order.
    let metadata = MetadataRequest::default().with_topics(Some(Vec::new()));
    let pending = connection.send(&metadata, ApiVersion(9))?;
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("OAUTHBEARER"));
    let again = connection.send(&request, ApiVersion(1))?;
    connection.answer::<MetadataRequest>(9, pending)?;
    ensure!(connection.answer::<SaslHandshakeRequest>(1, again)?.error_code == 0, "not again");
    let answer = send(&mut connection, format!("n,,\u{1}auth=Bearer {}\u{1}\u{1}", token(LifetimeSeconds(300))?))?;
    ensure!(answer.error_code == 0, "{answer:?}");

    step("let sessions expire");
    // One session is renewed in time, one after its end, and one never.
    let (mut renewed, _) = fixture.login(&token(LifetimeSeconds(5))?)?;
    let answer = bearer(&mut renewed, &token(LifetimeSeconds(300))?)?;
    ensure!(answer.error_code == 0 && answer.session_lifetime_ms > 5000, "{answer:?}");
    let (mut late, _) = fixture.login(&token(LifetimeSeconds(5))?)?;
    let (mut expired, lifetime) = fixture.login(&token(LifetimeSeconds(5))?)?;
    ensure!((1..=5000).contains(&lifetime), "{lifetime} ms");
    std::thread::sleep(Duration::from_millis(lifetime as u64 + 1100));

    works(&mut renewed).context("the new token keeps the connection open after the first one expires")?;
    ensure!(bearer(&mut late, &token(LifetimeSeconds(300))?)?.error_code == 0);
    works(&mut late).context("a client may reauthenticate after the end of its session")?;
    ensure!(works(&mut expired).is_err(), "the session outlives its token");
    fixture.audited(&["authentication failed", "app", "did not authenticate again"])?;
    ensure!(fixture.metric("lockgate_expired_sessions_total")? == 1.0);
    Ok(())
}

#[test]
fn reauthentication_needs_same_principal_and_mechanism() -> Result<()> {
    let fixture = Fixture::start(&[])?;
    let good = fixture.issuer.sign(&fixture.issuer.claims(LifetimeSeconds(300)))?;
    let pause = || std::thread::sleep(Duration::from_millis(1100));

    let (mut connection, _) = fixture.login(&good)?;
    let answer = bearer(&mut connection, &fixture.issuer.with("sub", json!("other"))?)?;
    ensure!(answer.error_code == ResponseError::SaslAuthenticationFailed.code(), "{answer:?}");
    closed(&mut connection)?;
    fixture.audited(&["authentication failed", "other", "another principal"])?;

    let (mut connection, _) = fixture.login(&good)?;
    handshake(&mut connection, "SCRAM-SHA-256")?;
    let answer = send(&mut connection, "n,,n=app,r=nonce")?;
    ensure!(answer.error_code == ResponseError::SaslAuthenticationFailed.code(), "{answer:?}");
    closed(&mut connection)?;
    fixture.audited(&["authentication failed", "another SASL mechanism"])?;

    // No other request is allowed in between, and reauthentication is not always allowed.
    let (mut connection, _) = fixture.login(&good)?;
    handshake(&mut connection, "OAUTHBEARER")?;
    ensure!(works(&mut connection).is_err(), "a request in the middle of an exchange");

    // The attempt is repeated, because a busy machine may need more than a second for both reauthentications.
    let mut connection =
        lockgate_harness::until(TIMEOUT, "a second reauthentication within a second is refused", || {
            let (mut connection, _) = fixture.login(&good).ok()?;
            bearer(&mut connection, &good).ok().filter(|answer| answer.error_code == 0)?;
            let soon = handshake(&mut connection, "OAUTHBEARER").ok()?;
            (soon == ResponseError::IllegalSaslState.code()).then_some(connection)
        })?;
    works(&mut connection)?;
    pause();
    ensure!(bearer(&mut connection, &good)?.error_code == 0, "reauthentication is allowed a second later");

    // A token without a handshake is refused, and the connection stays usable.
    let stray = send(&mut connection, "n,,")?;
    ensure!(stray.error_code == ResponseError::IllegalSaslState.code(), "{stray:?}");
    works(&mut connection)
}

#[test]
fn session_outlasts_a_change_of_its_password_until_reauthentication() -> Result<()> {
    let fixture = Fixture::start(&["connections_max_reauth_ms = 600000"])?;
    let operator = Operator::of(&fixture.broker)?;
    operator.create_user("mallory", "a password")?;
    let login = Login { user: "mallory".to_owned(), password: "a password".to_owned() };
    let mut connection = fixture.connect()?;
    connection.authenticate(&login)?;

    operator.create_user("mallory", "another password")?;
    works(&mut connection).context("an open connection outlives its password, as in Kafka")?;

    let refused = connection.authenticate(&login).err().context("the old password is still accepted")?.to_string();
    ensure!(refused.contains("(58)"), "{refused}");
    closed(&mut connection)
}

#[test]
fn operators_limit_ends_sessions_of_tokens_with_a_longer_lifetime() -> Result<()> {
    let fixture = Fixture::start(&["connections_max_reauth_ms = 3000"])?;
    let (mut connection, lifetime) =
        fixture.login(&fixture.issuer.sign(&fixture.issuer.claims(LifetimeSeconds(300)))?)?;
    ensure!(lifetime == 3000, "{lifetime} ms");
    std::thread::sleep(Duration::from_millis(3200));
    ensure!(works(&mut connection).is_err(), "the connection outlives connections_max_reauth_ms");
    Ok(())
}

#[test]
fn unknown_users_take_as_long_as_wrong_passwords() -> Result<()> {
    let fixture = Fixture::start(&[])?;
    Operator::of(&fixture.broker)?.create_user("mallory", "a password")?;
    let tls = tls_config(&fixture.broker.ca_path())?;

    let attempt = |user: &str| -> Result<Duration> {
        let mut connection = Connection::tls(fixture.broker.address(), tls.clone())?;
        let began = Instant::now();
        let login = Login { user: user.to_owned(), password: "a guess".to_owned() };
        ensure!(connection.authenticate(&login).is_err(), "a guessed password was accepted");
        Ok(began.elapsed())
    };

    // The fastest of several alternating runs counts, so that other load on the machine affects neither time.
    let mut known = Duration::MAX;
    let mut unknown = Duration::MAX;
    for _ in 0..8 {
        known = known.min(attempt("mallory")?);
        unknown = unknown.min(attempt("nobody")?);
    }
    ensure!(
        known.abs_diff(unknown) < Duration::from_millis(40),
        "{known:?} and {unknown:?} reveal whether a user exists"
    );
    Ok(())
}

#[test]
fn confluent_kafka_produces_while_its_tokens_expire() -> Result<()> {
    token_client("callback")
}

#[test]
fn librdkafka_fetches_its_tokens_itself() -> Result<()> {
    token_client("oidc")
}

#[test]
fn kafka_python_produces_while_its_tokens_expire() -> Result<()> {
    token_client("kafka_python")
}

fn token_client(scenario: &str) -> Result<()> {
    let fixture = Fixture::start(&[])?;
    fixture.issuer.set_lifetime(TOKEN_SECONDS);
    let nobody = Login { user: "none".to_owned(), password: "none".to_owned() };
    fixture.clients(&[scenario], &nobody)?;
    ensure!(fixture.issuer.tokens_issued() >= 3, "{} tokens were fetched", fixture.issuer.tokens_issued());
    ensure!(
        fixture.metric("lockgate_expired_sessions_total")? == 0.0,
        "a session was cut\n{}",
        fixture.broker.log_tail()
    );
    Ok(())
}

#[test]
fn confluent_kafka_reauthenticates_with_scram() -> Result<()> {
    let fixture = Fixture::start(&["connections_max_reauth_ms = 4000"])?;
    let login = Login { user: "scram-app".to_owned(), password: "a password".to_owned() };
    Operator::of(&fixture.broker)?.create_user(&login.user, &login.password)?;
    fixture.clients(&["scram"], &login)?;
    ensure!(
        fixture.metric("lockgate_expired_sessions_total")? == 0.0,
        "a session was cut\n{}",
        fixture.broker.log_tail()
    );
    Ok(())
}

#[test]
fn sasl_determines_principal_on_listener_with_client_certificates() -> Result<()> {
    let authority = Authority::new()?;
    let client = authority.client("machine-7")?;
    let key = PrivateKeyDer::try_from(client.key.serialize_der()).map_err(anyhow::Error::msg)?;
    for (mode, required) in [("required", true), ("optional", false)] {
        let options = Options {
            // No rule matches the certificate, but mapping rules apply only without SASL.
            listener: vec![
                format!("client_certificates = {mode:?}\nclient_ca_file = {:?}", authority.certificate_path()),
                "principal_mapping_rules = [\"RULE:^CN=nobody$/nobody/\"]".to_owned(),
                "[[listeners]]\nname = \"operator\"\nbind = \"127.0.0.1:0\"\nprotocol = \"SASL_SSL\"".to_owned(),
            ],
            ..Options::default()
        };
        let broker = Broker::start(&options)?;
        let admin = lockgate_harness::operator::admin_login(&broker)?;

        let without = tls_config(&broker.ca_path())?;
        let mut with = (*without).clone();
        let key = key.clone_key();
        with.client_auth_cert_resolver =
            std::sync::Arc::new(rustls::sign::SingleCertAndKey::from(rustls::sign::CertifiedKey::from_der(
                vec![client.certificate.der().clone()],
                key,
                &lockgate_common::crypto::ring_provider(),
            )?));
        let mut connection = Connection::login(broker.address(), with.into(), &admin).context(mode)?;
        works(&mut connection)?;

        let outcome = Connection::login(broker.address(), without, &admin);
        ensure!(outcome.is_err() == required, "{mode}: without a certificate it is {:?}", outcome.err());
        if required {
            // The client may get the error before the broker writes the log entry.
            lockgate_harness::until(TIMEOUT, "the refusal is in the audit log", || {
                let text = broker.log_text();
                text.lines().any(|line| line.contains("audit") && line.contains("TLS handshake")).then_some(())
            })
            .with_context(|| broker.log_tail())?;
        }
    }
    Ok(())
}

/// Certificates as people make them with OpenSSL, and a client that uses it.
#[test]
fn client_certificates_that_kafka_accepts_are_accepted() -> Result<()> {
    const MAKE: &str = "set -e
        new='-newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -days 2'
        openssl req -x509 $new -keyout ca.key -subj /CN=ca -out ca.pem
        openssl req $new -keyout version-1.key -subj /CN=version-1 -out version-1.csr
        openssl x509 -req -in version-1.csr -CA ca.pem -CAkey ca.key -set_serial 2 -days 2 -out version-1.pem
        openssl req -x509 $new -keyout listed.key -subj /CN=listed -out listed.pem
        openssl req -x509 $new -keyout stranger.key -subj /CN=stranger -out stranger.pem
        cat ca.pem listed.pem > clients.pem";

    let folder = tempfile::tempdir()?;
    let made = Command::new("sh").args(["-c", MAKE]).current_dir(folder.path()).output()?;
    ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));

    let listed = folder.path().join("clients.pem");
    let listener = vec![
        format!("client_certificates = \"required\"\nclient_ca_file = {listed:?}"),
        "[[listeners]]\nname = \"operator\"\nbind = \"127.0.0.1:0\"\nprotocol = \"SASL_SSL\"".to_owned(),
    ];
    let broker = Broker::start(&Options { listener, ..Options::default() })?;
    let admin = std::fs::read_to_string(broker.data().join("admin/client.properties"))?;

    let connects = |name: &str| -> Result<bool> {
        let file = folder.path().join(name);
        let certificate = file.with_extension("pem");
        let key = file.with_extension("key");
        let lines = format!(
            "bootstrap.servers={}\nssl.certificate.location={}\nssl.key.location={}\n",
            broker.address(),
            certificate.display(),
            key.display()
        );
        std::fs::write(&file, format!("{admin}{lines}"))?;
        Ok(Kcat::configured(&file).command(&["-L", "-m", "5"]).output()?.status.success())
    };

    for name in ["version-1", "listed"] {
        ensure!(connects(name)?, "{name}\n{}", broker.log_tail());
    }
    ensure!(!connects("stranger")?, "a certificate from an unknown CA");
    let refused = broker.log_text().lines().any(|line| line.contains("CN=stranger") && line.contains("openssl req"));
    ensure!(refused, "the log does not say what to do\n{}", broker.log_tail());
    Ok(())
}

#[test]
fn broker_serves_its_certificate_of_version_1_and_warns() -> Result<()> {
    const MAKE: &str = "set -e
        new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2'
        openssl req -x509 $new -keyout ca.key -subj /CN=ca -out ca.pem
        openssl req $new -keyout broker.key -subj /CN=localhost -out broker.csr
        openssl x509 -req -in broker.csr -CA ca.pem -CAkey ca.key -set_serial 2 -days 2 -out broker.pem";
    let folder = tempfile::tempdir()?;
    let [port] = lockgate_harness::broker::free_ports();
    let made = Command::new("sh").args(["-c", MAKE]).current_dir(folder.path()).output()?;
    ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));

    let [ca, certificate, key] = ["ca.pem", "broker.pem", "broker.key"].map(|name| folder.path().join(name));
    let listener = vec![format!(
        "[[listeners]]\nname = \"files\"\nbind = \"127.0.0.1:{port}\"\nadvertised = \"localhost:{port}\"\n\
         certificate_file = {certificate:?}\nkey_file = {key:?}"
    )];
    let broker = Broker::start(&Options { listener, ..Options::default() })?;

    let admin = admin_login(&broker)?;
    let kcat = Kcat::login(&format!("localhost:{port}"), &ca, &admin.user, &admin.password);
    let listed = kcat.command(&["-L", "-m", "10"]).output()?;
    ensure!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    ensure!(broker.log_text().contains("certificate is X.509 version 1"), "{}", broker.log_tail());
    Ok(())
}
