//! Validation of a source's settings, which does no I/O on the network.

use lockgate_config::MirrorCredential;
use lockgate_extensions::{MirrorSasl, MirrorSecrets, MirrorSource, MirrorTls};

use super::{PASSWORD, certificate, open, password, sasl};
use crate::source::{NamedCredentials, Source, SourceError};

fn at(server: &str) -> MirrorSource {
    MirrorSource { bootstrap_servers: vec![server.to_owned()], ..MirrorSource::default() }
}

fn with_sasl(sasl: MirrorSasl) -> MirrorSource {
    MirrorSource { sasl: Some(sasl), ..at("127.0.0.1:1") }
}

#[test]
fn invalid_settings_are_refused_without_showing_a_secret() {
    let (pem, key) = certificate("a");
    let (_, other_key) = certificate("b");
    let tls = |ca: &str, client: Option<&str>| {
        let tls = MirrorTls { ca_certificate: Some(ca.to_owned()), client_certificate: client.map(str::to_owned) };
        MirrorSource { tls: Some(tls), ..at("127.0.0.1:1") }
    };
    let oauth = |url: &str| with_sasl(MirrorSasl { token_endpoint: Some(url.to_owned()), ..sasl("OAUTHBEARER") });
    let with_key = |key: &str| MirrorSecrets { password: None, client_key: Some(key.into()) };
    let none = MirrorSecrets::default;
    for (source, secrets, expected) in [
        (MirrorSource::default(), none(), "needs 1 to 100 bootstrap servers"),
        (at("kafka"), none(), "host:port"),
        (at("mirror:hunter2@kafka:9092"), none(), "host:port"),
        (at("169.254.0.1:9092"), none(), "link-local"),
        (at("[fe80::1]:9092"), none(), "link-local"),
        (at("127.0.0.1:1"), password(), "without SASL"),
        (at("127.0.0.1:1"), with_key(&key), "without a client certificate"),
        (with_sasl(sasl("PLAIN")), none(), "needs a password"),
        (with_sasl(sasl("GSSAPI")), password(), "is not one of"),
        (with_sasl(MirrorSasl { username: "a\0b".to_owned(), ..sasl("PLAIN") }), password(), "NUL"),
        (with_sasl(MirrorSasl { username: "a".repeat(40_000), ..sasl("PLAIN") }), password(), "longer than"),
        (with_sasl(MirrorSasl { scope: Some("a".to_owned()), ..sasl("PLAIN") }), password(), "need the mechanism"),
        (with_sasl(sasl("OAUTHBEARER")), password(), "needs a token endpoint"),
        (oauth("file:///var/run/token"), password(), "https://"),
        (oauth("http://idp.example/token"), password(), "https://"),
        (oauth("https://169.254.0.1/token"), password(), "are not allowed"),
        (tls("/etc/ssl/ca.pem", None), none(), "not PEM text"),
        (tls(&pem, Some(&pem)), none(), "without a client key"),
        (tls(&pem, Some(&format!("{pem}{key}"))), with_key(&key), "contains a private key"),
        (tls(&pem, Some(&pem)), with_key(&other_key), "TLS settings cannot be used"),
        (tls(&pem, Some(&pem)), with_key(PASSWORD), "not PEM text"),
    ] {
        let Err(SourceError::Settings(message)) = open(&source, &secrets) else { panic!("accepted: {expected}") };
        assert!(
            message.contains(expected) && !message.contains(PASSWORD) && !message.contains("BEGIN PRIV"),
            "{message}"
        );
    }
    assert!(open(&tls(&pem, Some(&pem)), &with_key(&key)).is_ok());
}

#[test]
fn named_credential_cannot_be_given_another_source() {
    let credential =
        MirrorCredential { bootstrap_servers: vec!["127.0.0.1:1".to_owned()], tls: false, ..Default::default() };
    let credentials = NamedCredentials::from([("old".to_owned(), credential)]);
    let named = |name: &str, source| MirrorSource { credential: Some(name.to_owned()), ..source };
    let open = |source, secrets| Source::new(&source, &secrets, &credentials, None).map_err(|error| error.to_string());
    assert!(open(named("old", MirrorSource::default()), MirrorSecrets::default()).is_ok());
    for (source, secrets) in [
        (at("127.0.0.1:2"), MirrorSecrets::default()),
        (MirrorSource { tls: Some(MirrorTls::default()), ..MirrorSource::default() }, MirrorSecrets::default()),
        (MirrorSource { sasl: Some(sasl("PLAIN")), ..MirrorSource::default() }, MirrorSecrets::default()),
        (MirrorSource::default(), password()),
    ] {
        assert!(open(named("old", source), secrets).expect_err("bound").contains("remove those from the mirror"));
    }
    let unknown = open(named("new", MirrorSource::default()), MirrorSecrets::default());
    assert!(unknown.expect_err("unknown").contains("[mirror_credentials.new]"));
}

#[test]
fn secret_without_tls_gets_a_warning() {
    let warnings = |mechanism| open(&with_sasl(sasl(mechanism)), &password()).expect("valid").warnings();
    assert_eq!(warnings("PLAIN"), ["PLAIN sends its secret to the source without TLS."]);
    assert!(warnings("SCRAM-SHA-512").is_empty());
}
