use clap::Parser;
use lockgate_common::pem::testing::{CERTIFICATE, KEY};

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    source: SourceArgs,
}

fn parse(flags: &str) -> Result<SourceArgs, clap::Error> {
    Line::try_parse_from(["mirror"].into_iter().chain(flags.split_whitespace())).map(|line| line.source)
}

fn applied((mut source, mut secrets): Source, flags: &str, variable: Option<&str>) -> CliResult<Source> {
    parse(flags).expect("valid flags").flags.apply(&mut source, &mut secrets, variable)?;
    Ok((source, secrets))
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, text).expect("written");
    file
}

#[test]
fn properties_become_texts_and_a_key_beside_its_certificate_stays_secret() {
    let store = file(&format!("{KEY}\n{CERTIFICATE}"));
    let properties = file(&format!(
        "bootstrap.servers=a:1,b:2\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=alice\n\
         sasl.password=hunter2\nssl.keystore.type=PEM\nssl.keystore.location={}",
        store.path().display()
    ));
    let (source, secrets) = read_properties(properties.path()).expect("valid");
    let shown = serde_json::json!(source).to_string();
    assert!(!shown.contains("PRIVATE") && !shown.contains("hunter2") && shown.contains("BEGIN CERTIFICATE"), "{shown}");
    assert_eq!(source.bootstrap_servers, ["a:1", "b:2"]);
    assert_eq!(source.tls.expect("TLS").ca_certificate, None);
    assert_eq!(source.sasl.map(|sasl| (sasl.mechanism, sasl.username)), Some(("PLAIN".into(), "alice".into())));
    assert_eq!(secrets.password, Some("hunter2".into()));
    assert!(secrets.client_key.expect("a key").expose().contains("PRIVATE KEY"));
}

#[test]
fn properties_bring_client_credentials_but_no_login_without_a_password() {
    let read = |lines: &str| read_properties(file(&format!("security.protocol=SASL_SSL\n{lines}")).path());
    let oauth = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=https://idp.example\n\
                 sasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=hunter2";
    let (source, secrets) = read(oauth).expect("valid");
    assert_eq!(source.sasl.and_then(|sasl| sasl.token_endpoint).as_deref(), Some("https://idp.example"));
    assert_eq!(secrets.password, Some("hunter2".into()));
    let error = read("sasl.mechanism=AWS_MSK_IAM").expect_err("refused").to_string();
    assert!(error.contains("[mirror_credentials.NAME]"), "{error}");
}

#[test]
fn a_password_comes_from_its_flag_then_from_its_user_then_from_the_environment() {
    let alice =
        || applied(Source::default(), "--source-tls --source-sasl-username alice", Some("first\r\n")).expect("valid");
    let password = |flags: &str, variable| applied(alice(), flags, variable).expect("valid").1.password;
    assert_eq!(alice().0.sasl.expect("SASL").mechanism, "SCRAM-SHA-512");
    assert_eq!(password("", Some("second")), Some("first".into()));
    assert_eq!(password("--source-sasl-username bob", None), None);
    assert_eq!(password("--source-sasl-username bob", Some("second")), Some("second".into()));
    let third = file("third\n");
    let flag = format!("--source-sasl-password-file {}", third.path().display());
    assert_eq!(password(&flag, Some("second")), Some("third".into()));
    assert_eq!(applied(Source::default(), "", Some("unused")).expect("valid"), Source::default());
}

#[test]
fn a_token_endpoint_implies_oauth_and_goes_away_with_it() {
    let flags =
        "--source-tls --source-sasl-username id --source-token-endpoint https://a.invalid --source-sasl-extension k=v";
    let oauth = applied(Source::default(), flags, None).expect("valid");
    let scoped = applied(oauth, "--source-scope kafka", None).expect("valid");
    let sasl = scoped.0.sasl.clone().expect("SASL");
    assert_eq!((sasl.mechanism.as_str(), sasl.token_endpoint.as_deref()), (OAUTH, Some("https://a.invalid")));
    assert_eq!((sasl.scope.as_deref(), sasl.extensions.len()), (Some("kafka"), 1));
    let plain = applied(scoped, "--source-sasl-mechanism PLAIN", None).expect("valid").0.sasl;
    assert_eq!(plain, Some(MirrorSasl { mechanism: "PLAIN".into(), username: "id".into(), ..<_>::default() }));
}

#[test]
fn flags_that_would_have_no_effect_are_refused() {
    assert!(matches!(applied(Source::default(), "--source-scope kafka", None), Err(CliError::Usage(_))));
    assert!(parse("--source-credential dr").is_ok());
    assert!(parse("--source-credential dr --source-tls").is_err());
    assert!(parse("--source-credential dr --from self").is_err());
}

#[test]
fn login_without_tls_is_refused_unless_the_protocol_is_named() {
    let login = |server: &str| {
        let flags = format!("--source-bootstrap-servers {server} --source-sasl-username alice");
        applied(Source::default(), &flags, Some("first"))
    };
    assert!(login("a:1").is_err());

    let named = login("SASL_PLAINTEXT://a:1").expect("allowed");
    assert_eq!(named.0.bootstrap_servers, ["a:1"]);
    applied(named, "--source-sasl-username bob", Some("second")).expect("the mirror stays as it was named");
}
