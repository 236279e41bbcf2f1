use super::*;
use crate::settings::TlsSettings;

fn settings() -> Settings {
    Settings { bootstrap_servers: Some(vec!["b1:9093".into()]), ..Settings::default() }
}

async fn settings_error(settings: Settings) -> String {
    Profile::from_settings(settings).await.expect_err("refused").to_string()
}

#[tokio::test]
async fn empty_settings_error_names_the_variable() {
    assert!(settings_error(Settings::default()).await.contains("LOCKGATE_CLUSTER"));
}

#[tokio::test]
async fn tls_without_ca_is_refused() {
    let text = settings_error(Settings { tls: Some(TlsSettings::default()), ..settings() }).await;
    assert!(text.contains("CA"), "{text}");
}

#[tokio::test]
async fn missing_ca_file_error_names_the_file() {
    let tls = TlsSettings { ca_file: Some("/nowhere/ca.pem".into()), ..TlsSettings::default() };
    let text = settings_error(Settings { tls: Some(tls), ..settings() }).await;
    assert!(text.contains("/nowhere/ca.pem"), "{text}");
}

#[tokio::test]
async fn errors_and_debug_hide_the_client_key() {
    use lockgate_common::pem::testing::{CERTIFICATE, KEY, reformatted};
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("key.pem");
    let tls = || TlsSettings {
        ca_pem: Some(CERTIFICATE.into()),
        client_cert_pem: Some(CERTIFICATE.into()),
        ..TlsSettings::default()
    };
    let secret = KEY.lines().nth(1).expect("a line");
    for text in reformatted(KEY) {
        std::fs::write(&file, &text).expect("written");
        let inline = TlsSettings { client_key_pem: Some(text.as_str().into()), ..tls() };
        let in_file = TlsSettings { client_key_file: Some(file.clone()), ..tls() };
        for tls in [inline, in_file] {
            let profile = Profile::from_settings(Settings { tls: Some(tls), ..settings() }).await.expect("a key");
            assert!(!format!("{profile:?}{:?}", profile.security(0)).contains(secret));
        }
        let damaged = text.replacen("-----END", "----", 1);
        std::fs::write(&file, &damaged).expect("written");
        for tls in [
            TlsSettings { client_key_pem: Some(damaged.as_str().into()), ..tls() },
            TlsSettings { client_key_file: Some(file.clone()), ..tls() },
            TlsSettings { client_key_file: Some(text.as_str().into()), ..tls() },
            TlsSettings { client_cert_pem: Some(damaged.clone()), ..tls() },
            TlsSettings { ca_pem: Some(damaged.clone()), ..tls() },
        ] {
            let error = settings_error(Settings { tls: Some(tls), ..settings() }).await;
            assert!(!error.contains(&secret[..10]), "{error}");
        }
    }
}

#[tokio::test]
async fn server_without_port_is_refused() {
    let text = settings_error(Settings { bootstrap_servers: Some(vec!["b1".into()]), ..Settings::default() }).await;
    assert!(text.contains("host:port"), "{text}");
    let text =
        settings_error(Settings { bootstrap_servers: Some(vec!["u:hunter2@b1:9093".into()]), ..Settings::default() })
            .await;
    assert!(text.contains("host:port") && !text.contains("hunter2"), "{text}");
}

#[tokio::test]
async fn login_without_tls_is_refused_unless_the_protocol_is_named() {
    let sasl =
        SaslSettings { username: Some("alice".into()), password: Some("hunter2".into()), ..SaslSettings::default() };
    let text = settings_error(Settings { sasl: Some(sasl), ..settings() }).await;
    assert!(text.contains("SASL_PLAINTEXT://host:port"), "{text}");

    let file = "bootstrap.servers=b1:9092\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
                    sasl.username=alice\nsasl.password=hunter2\n";
    let named = crate::properties::parse(file).expect("a valid file").settings;
    assert!(!Profile::from_settings(named).await.expect("allowed").has_tls());
}

#[tokio::test]
async fn sasl_without_password_is_refused() {
    let sasl = SaslSettings { username: Some("alice".into()), ..SaslSettings::default() };
    let text = settings_error(Settings { sasl: Some(sasl.clone()), ..settings() }).await;
    assert!(text.contains("LOCKGATE_SASL_PASSWORD"), "{text}");
    let sasl = SaslSettings { password: Some("hunter2".into()), ..sasl };
    let complete = Settings { sasl: Some(sasl), allows_plaintext_login: true, ..settings() };
    let profile = Profile::from_settings(complete).await.expect("complete");
    assert_eq!(profile.username(), Some("alice"));
    assert!(!format!("{profile:?}{:?}", profile.security(0)).contains("hunter2"));
}
