//! Sessions of the console end with the password, token or certificate of the connection that they come from.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use lockgate_client::admin::ScramMechanism;
use lockgate_client::{Admin, Settings, TlsSettings};
use lockgate_harness::arguments::{ApiVersion, Brokers, LifetimeSeconds};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::console::{LinkSession, ask};
use lockgate_harness::http::{Request, reply};
use lockgate_harness::issuer::{Issuer, now};
use lockgate_harness::operator::Operator;
use lockgate_harness::wire::{Connection, Login, check, tls_config};
use lockgate_harness::{step, until};
use serde_json::{Value, json};

/// Lifetime of the token and of the certificate (seconds).
const LIFETIME: i64 = 6;

fn page_request() -> Value {
    json!({"Page": {"is_post": false, "path": "topics", "fields": {}}})
}

fn assert_ended(response: &Value, reason: &str) {
    let error = &response["Err"];
    assert!(
        error["status"] == 401 && error["message"].as_str().is_some_and(|text| text.contains(reason)),
        "{response}"
    );
}

#[test]
fn sessions_end_with_their_password() -> Result<()> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let operator = Operator::of(&broker)?;
    let link = json!("LoginLink");
    let login = |password: &str| Login { user: "alice".to_owned(), password: password.to_owned() };
    operator.create_user("alice", "old")?;
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login("old"))?;
    let session = LinkSession::open(&ask(&mut connection, &link)?)?;

    operator.create_user("alice", "new")?;
    assert_eq!(session.status()?, "401");
    for request in [&link, &page_request()] {
        assert_ended(&ask(&mut connection, request)?, "the password was changed");
    }
    connection.authenticate(&login("new"))?;
    assert_eq!(ask(&mut connection, &page_request())?["Ok"]["Html"]["status"], 200);

    let mechanisms = [("alice", ScramMechanism::Sha256), ("alice", ScramMechanism::Sha512)];
    operator.wait(operator.admin().alter_users(Vec::new(), &mechanisms))?;
    assert_ended(&ask(&mut connection, &page_request())?, "the user was deleted");

    // A user of this name does not make an anonymous connection a login.
    operator.create_user("ANONYMOUS", "secret")?;
    let mut anonymous = Connection::plain(broker.plaintext_address())?;
    assert_eq!(ask(&mut anonymous, &link)?["Err"]["status"], 400);
    assert_eq!(ask(&mut anonymous, &page_request())?["Ok"]["Html"]["status"], 200);
    Ok(())
}

fn token_connection(broker: &Broker, token: &str) -> Result<Connection> {
    let mut connection = Connection::tls(broker.address(), tls_config(&broker.ca_path())?)?;
    let handshake = SaslHandshakeRequest::default().with_mechanism("OAUTHBEARER".into());
    check(connection.call(&handshake, ApiVersion(1))?.error_code, "the handshake")?;
    let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
    check(
        connection.call(&SaslAuthenticateRequest::default().with_auth_bytes(message.into()), ApiVersion(1))?.error_code,
        "the token",
    )?;
    Ok(connection)
}

/// A client with a certificate for `CN=app` that expires soon.
fn certificate_client(
    broker: &Broker,
    address: SocketAddr,
    issuer: &rcgen::Issuer<'_, rcgen::KeyPair>,
) -> Result<Settings> {
    let mut params = rcgen::CertificateParams::default();
    let key = rcgen::KeyPair::generate()?;
    params.distinguished_name.push(rcgen::DnType::CommonName, "app");
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs((now() + LIFETIME).try_into()?);
    let tls = TlsSettings {
        ca_file: Some(broker.ca_path()),
        client_cert_pem: Some(params.signed_by(&key, issuer)?.pem()),
        client_key_pem: Some(key.serialize_pem().into()),
        ..TlsSettings::default()
    };
    Ok(Settings { bootstrap_servers: Some(vec![address.to_string()]), tls: Some(tls), ..Settings::default() })
}

#[test]
fn sessions_end_with_their_token_or_certificate() -> Result<()> {
    let issuer = Issuer::start()?;
    let ca_file = tempfile::NamedTempFile::new()?;
    let [port] = free_ports();
    let mut ca = rcgen::CertificateParams::default();
    let ca_key = rcgen::KeyPair::generate()?;
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    std::fs::write(&ca_file, ca.self_signed(&ca_key)?.pem())?;

    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let certificates = format!(
        "[[listeners]]\nname = 'certificates'\nbind = '{address}'\nadvertised = '{address}'\nprotocol = 'SSL'\n\
         client_certificates = 'required'\nclient_ca_file = {:?}\nprincipal_mapping_rules = ['RULE:^CN=(.*)$/$1/']",
        ca_file.path()
    );
    let broker = Broker::start(&Options {
        listener: vec!["mechanisms = ['SCRAM-SHA-512', 'OAUTHBEARER']".to_owned()],
        tables: vec![issuer.settings().join("\n"), certificates],
        ..Options::default()
    })?;

    // The password of a user with the same name must not extend the sessions.
    let operator = Operator::of(&broker)?;
    let link = json!("LoginLink");
    operator.create_user("app", "secret")?;

    let mut connection = token_connection(&broker, &issuer.sign(&issuer.claims(LIFETIME))?)?;
    let by_token = LinkSession::open(&ask(&mut connection, &link)?)?;
    let client = operator.wait(Admin::open(certificate_client(&broker, address, &rcgen::Issuer::new(ca, ca_key))?))?;
    let by_certificate = LinkSession::open(&operator.wait(client.query_console(&link))?)?;
    for session in [by_token, by_certificate] {
        until(Duration::from_secs(30), "the session ends", || session.status().ok().filter(|status| status == "401"))?;
    }
    assert_ended(&operator.wait(client.query_console(&page_request()))?, "the certificate has expired");
    Ok(())
}

#[test]
fn single_sign_on_lasts_until_the_issuer_refuses_the_refresh_token() -> Result<()> {
    step("start the issuer and the broker");
    let issuer = Issuer::start()?;
    let endpoint = TcpListener::bind("127.0.0.1:0")?;
    let tables = format!(
        "{}\nconsole_client_id = 'console'\nconsole_authorization_url = 'http://localhost/authorize'\n\
         console_token_url = 'http://{}/token'",
        issuer.settings().join("\n"),
        endpoint.local_addr()?
    );
    let listener = vec!["mechanisms = ['SCRAM-SHA-512', 'OAUTHBEARER']".to_owned()];
    let broker = Broker::start(&Options { listener, tables: vec![tables], ..Options::default() })?;

    let timeout = Duration::from_secs(150);
    let token = issuer.sign(&issuer.claims(LifetimeSeconds(3_600)))?;
    until(timeout, "the keys are read", || token_connection(&broker, &token).ok())?;

    let answers = [
        ("code=granted", "200 OK", "refresh-one"),
        ("refresh_token=refresh-one", "503 Service Unavailable", ""),
        ("refresh_token=refresh-one", "200 OK", "refresh-two"),
        ("refresh_token=refresh-two", "400 Bad Request", ""),
    ];

    let server = std::thread::spawn(move || {
        for (expected, status, refresh_token) in answers {
            let (stream, _) = endpoint.accept()?;
            let form = String::from_utf8(Request::read(&stream)?.body)?;
            ensure!(form.contains(expected) && form.contains("client_id=console"), "{form}");
            let answer = match refresh_token {
                "" => json!({"error": "invalid_grant"}),
                _ => {
                    json!({"access_token": issuer.sign(&issuer.claims(LifetimeSeconds(2)))?, "refresh_token": refresh_token})
                }
            };
            reply(&stream, status, answer.to_string().as_bytes())?;
        }
        Ok(())
    });

    step("sign on");
    let origin = format!("http://{}", broker.http_address());
    let cookies = tempfile::NamedTempFile::new()?;
    let post = |path: &str, form: &str| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--data", form, "--header", &format!("Origin: {origin}")]);
        curl.arg(format!("{origin}/console/{path}"));
        stdout_of(curl.arg("--cookie").arg(cookies.path()).arg("--cookie-jar").arg(cookies.path()))
    };
    let start = post("oauth-start", "")?;
    let state = start.split("state=").nth(1).and_then(|rest| rest.split('&').next()).context("no state")?;
    let login = post("oauth", &format!("code=granted&state={state}"))?;
    let path = login.lines().find_map(|line| line.strip_prefix("location: ")).with_context(|| login.clone())?;
    let session = LinkSession { url: format!("{origin}{path}"), cookies };

    step("refresh the token until the issuer refuses");
    let mut statuses = Vec::new();
    until(timeout, "the session ends", || {
        let status = session.status().ok()?;
        statuses.push(status.clone());
        (status == "401").then_some(())
    })?;
    statuses.dedup();
    assert!(statuses.join(" ").ends_with("503 200 401"), "{statuses:?}");
    server.join().expect("no panic")?;
    assert!(!login.contains("refresh-") && !broker.log_text().contains("refresh-one"));
    Ok(())
}

#[test]
fn only_trusted_proxies_name_the_address_and_none_names_a_user() -> Result<()> {
    for (proxies, is_trusted) in [("", false), ("'127.0.0.0/8'", true)] {
        let tables =
            vec![format!("[console]\npublic_url = 'https://ops.example/kafka'\ntrusted_proxies = [{proxies}]")];
        let broker = Broker::start(&Options { tables, ..Options::default() })?;

        let send = |path: &str, arguments: &[&str]| {
            let mut curl = Command::new("curl");
            for header in [
                "Host: ops.example",
                "Origin: https://ops.example",
                "X-Forwarded-For: 192.0.2.1, 192.0.2.7",
                "X-Forwarded-User: admin",
            ] {
                curl.args(["--header", header]);
            }
            stdout_of(
                curl.args(["--silent", "--include", &format!("http://{}{path}", broker.http_address())])
                    .args(arguments),
            )
        };

        for path in ["/kafka/topics", "/console/topics", "/topics"] {
            let page = send(path, &[])?;
            assert!(page.starts_with("HTTP/1.1 401") && page.contains(r#"action="/kafka/login""#), "{page}");
        }

        assert!(send("/kafka/login", &["--data", "user=mistyped&password=wrong"])?.contains("password is wrong"));
        let entry = until(Duration::from_secs(60), "the failure is audited", || {
            broker.log_text().lines().find(|line| line.contains("mistyped")).map(str::to_owned)
        })?;
        assert_eq!(entry.contains("192.0.2.7"), is_trusted, "{entry}");

        assert_eq!([broker.health("/console")?.0, broker.health("/readyz")?.0], [421, 200]);
        // A proxy need not add any header, so its requests can look like these.
        assert_eq!([broker.health("/metrics")?.0, broker.health("/sd")?.0], [401, 401]);
    }
    Ok(())
}

#[test]
fn a_link_works_once_at_any_broker_behind_a_proxy() -> Result<()> {
    step("start the cluster");
    let tables = vec!["[console]\npublic_url = 'https://ops.example/kafka'".to_owned()];
    let mut cluster = Cluster::start(Brokers(2), &Options { tables, ..Options::default() })?;
    let maker = &cluster.brokers[1];
    let other = &cluster.brokers[0];
    let operator = Operator::of(other)?;

    let link_of = |password: &str| {
        operator.create_user("alice", password)?;
        let login = Login { user: "alice".to_owned(), password: password.to_owned() };
        let connect = |broker: &Broker| {
            until(Duration::from_secs(60), "the password is known", || {
                Connection::login(broker.address(), tls_config(&broker.ca_path()).ok()?, &login).ok()
            })
        };
        connect(other)?;
        let mut connection = connect(maker)?;
        anyhow::Ok(move || {
            let response = ask(&mut connection, &json!("LoginLink"))?;
            let link = response["Ok"]["Redirect"].as_str().with_context(|| format!("no link: {response}"))?;
            anyhow::Ok(link.strip_prefix("https://ops.example/kafka/link?").context("not a link")?.to_owned())
        })
    };

    let send = |address: SocketAddr, path: &str, arguments: [&str; 2]| {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--include",
            "--header",
            "Host: ops.example",
            "--header",
            "Origin: https://ops.example",
        ]);
        stdout_of(curl.arg(format!("http://{address}/console/{path}")).args(arguments))
    };
    let [at_maker, at_other] = [maker, other].map(Broker::http_address);
    let follow = |address, form: &str| send(address, "link", ["--data", form]);

    step("use a link twice");
    let mut new_link = link_of("old")?;
    let used = new_link()?;
    let unused = new_link()?;
    let login = follow(at_other, &used)?;
    let cookie = login.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let cookie = cookie.with_context(|| login.clone())?;
    let topics = || send(at_other, "topics", ["--cookie", cookie]);
    assert!(topics()?.contains("<bdi>alice</bdi>"));
    for address in [at_maker, at_other] {
        assert!(follow(address, &used)?.starts_with("HTTP/1.1 403"));
    }
    assert!(follow(at_maker, &new_link()?)?.starts_with("HTTP/1.1 303"));

    step("change the password");
    let orphan = link_of("new")?()?;
    assert!(topics()?.starts_with("HTTP/1.1 401"));
    assert!(follow(at_other, &unused)?.starts_with("HTTP/1.1 403"));

    step("stop the broker that made a link");
    drop(cluster.brokers.pop());
    assert!(follow(at_other, &orphan)?.contains("does not answer"));
    Ok(())
}
