use std::sync::Mutex;

use kafka_protocol::messages::{
    ApiKey, MetadataResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, StrBytes};

use super::*;
use crate::connection::{Connector, DecodeLimits};
use crate::mock_broker::{MockBroker, Reply};
use crate::{Admin, Settings};

/// Reads settings from variables that are written as `USERNAME=a PASSWORD=b`.
fn settings(variables: &str) -> SaslSettings {
    let pairs = || variables.split(' ').filter_map(|pair| pair.split_once('='));
    let get = |name: &str| {
        pairs().find(|(key, _)| name.strip_prefix("LOCKGATE_SASL_") == Some(*key)).map(|(_, value)| value.to_owned())
    };
    SaslSettings::from_env(get).expect("valid variables").unwrap_or_default()
}

fn login(variables: &str) -> Result<Login> {
    settings(variables).login(&AwsIdentity::default(), |_| true)
}

/// A broker that takes any mechanism, and refuses messages with the word `refused` by quoting them.
async fn start_broker() -> (MockBroker, Arc<Mutex<Vec<String>>>) {
    let messages = Arc::new(Mutex::new(Vec::new()));
    let received = messages.clone();
    let broker = MockBroker::start(move |header, mut body| {
        let version = header.request_api_version;
        match ApiKey::try_from(header.request_api_key).ok()? {
            ApiKey::SaslHandshake => Some(Reply::response(version, &SaslHandshakeResponse::default())),
            ApiKey::Metadata => Some(Reply::response(version, &MetadataResponse::default())),
            ApiKey::SaslAuthenticate => {
                let request = SaslAuthenticateRequest::decode(&mut body, version).expect("valid");
                let message = String::from_utf8(request.auth_bytes.to_vec()).expect("text");
                received.lock().expect("no panic").push(message.clone());
                let mut response = SaslAuthenticateResponse::default();
                if message.contains("refused") {
                    response = response.with_error_code(58).with_error_message(Some(StrBytes::from_string(message)));
                }
                Some(Reply::response(version, &response))
            }
            _ => None,
        }
    });
    (broker.await, messages)
}

#[test]
fn settings_imply_their_mechanism() {
    for (variables, mechanism) in [
        ("USERNAME=a PASSWORD=b", "SCRAM-SHA-512"),
        ("TOKEN_FILE=t EXTENSIONS=a=b,c=d", "OAUTHBEARER"),
        ("TOKEN_COMMAND=true", "OAUTHBEARER"),
        ("TOKEN_ENDPOINT=http://127.0.0.1:1/ USERNAME=a PASSWORD=b SCOPE=c", "OAUTHBEARER"),
        ("CLOUD_IDENTITY=aws AUDIENCE=a AWS_REGION=eu-west-1", "OAUTHBEARER"),
        ("MECHANISM=aws_msk_iam", "AWS_MSK_IAM"),
        ("KEYTAB_FILE=k USERNAME=a SERVICE_NAME=b", "GSSAPI"),
        ("MECHANISM=GSSAPI", "GSSAPI"),
    ] {
        assert_eq!(login(variables).expect(variables).mechanism(), mechanism);
    }
}

#[test]
fn mistakes_name_their_setting_and_no_secret() {
    for (variables, expected) in [
        ("MECHANISM=OAUTHBEARER", "needs one of the SASL settings token_file"),
        ("TOKEN_FILE=t TOKEN_COMMAND=hunter2", "token_file and token_command are mutually exclusive"),
        ("TOKEN_FILE=eyJhunter2", "holds a token"),
        ("TOKEN_FILE=t PASSWORD=hunter2", "password needs PLAIN"),
        ("TOKEN_FILE=t USERNAME=a", "username needs PLAIN"),
        ("TOKEN_FILE=t SCOPE=a", "scope needs token_endpoint"),
        ("TOKEN_FILE=t MECHANISM=PLAIN", "token_file needs the mechanism OAUTHBEARER"),
        ("TOKEN_ENDPOINT=http://127.0.0.1:1/ USERNAME=a", "LOCKGATE_SASL_PASSWORD"),
        ("CLOUD_IDENTITY=gcp", "LOCKGATE_SASL_AUDIENCE"),
        ("CLOUD_IDENTITY=gcp AUDIENCE=a AWS_REGION=b", "aws_region needs"),
        ("MECHANISM=AWS_MSK_IAM KEYTAB_FILE=k", "keytab_file needs the mechanism GSSAPI"),
        ("MECHANISM=GSSAPI PASSWORD=hunter2", "password needs"),
    ] {
        let message = login(variables).expect_err(variables).to_string();
        assert!(message.contains(expected) && !message.contains("hunter2"), "{variables}: {message}");
    }
}

#[test]
fn environment_completes_only_a_login_of_the_same_kind() {
    for (own, env, merged) in [
        ("MECHANISM=OAUTHBEARER", "TOKEN_COMMAND=c", "MECHANISM=OAUTHBEARER TOKEN_COMMAND=c"),
        ("TOKEN_ENDPOINT=e USERNAME=a", "PASSWORD=p", "TOKEN_ENDPOINT=e USERNAME=a PASSWORD=p"),
        ("MECHANISM=PLAIN", "USERNAME=a PASSWORD=p", "MECHANISM=PLAIN USERNAME=a PASSWORD=p"),
        ("MECHANISM=PLAIN", "TOKEN_ENDPOINT=e USERNAME=a PASSWORD=p", "MECHANISM=PLAIN"),
        ("MECHANISM=GSSAPI", "USERNAME=a PASSWORD=p", "MECHANISM=GSSAPI"),
        ("TOKEN_FILE=t", "USERNAME=a PASSWORD=p", "TOKEN_FILE=t"),
    ] {
        assert_eq!(settings(own).or(settings(env)), settings(merged), "{own} with {env}");
    }
}

#[tokio::test]
async fn token_file_is_read_for_each_connection_also_of_record_clients() {
    let (broker, messages) = start_broker().await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    let write = |token: &str| std::fs::write(file.path(), token).expect("written");
    let sasl = SaslSettings { token_file: Some(file.path().to_owned()), ..settings("EXTENSIONS=a=b") };
    let timeout = Some(std::time::Duration::from_secs(60));
    write("first\n");
    let settings = Settings { sasl: Some(sasl), connect_timeout: timeout, ..broker.settings() };
    let admin = Admin::open(settings).await.expect("logged in");
    write("second");
    admin.kafka().await.expect("logged in");
    let mut received = messages.lock().expect("no panic").clone();
    received.dedup();
    assert_eq!(received, ["first", "second"].map(|token| format!("n,,\x01auth=Bearer {token}\x01a=b\x01\x01")));
    let error = admin.as_mirror_source().await.expect_err("only for passwords").to_string();
    assert!(error.contains("named credential"), "{error}");
}

#[tokio::test]
async fn msk_login_sends_a_signature_for_the_host_and_hides_the_session_token() {
    let (broker, messages) = start_broker().await;
    let connect = async |session_token: &str| {
        let keys =
            [("AWS_ACCESS_KEY_ID", "ID"), ("AWS_SECRET_ACCESS_KEY", "hunter2"), ("AWS_SESSION_TOKEN", session_token)];
        let keys = AwsKeySource::new(AwsIdentity::default(), Some("eu-west-1".to_owned()), Variables::from_iter(keys));
        let timeout = std::time::Duration::from_secs(60);
        let connector = Connector {
            tls: None,
            login: Some(Login::Msk(Arc::new(MskLogin::new(keys)))),
            is_allowed: |_| true,
            limits: DecodeLimits::NONE,
            connect_timeout: timeout,
            request_timeout: timeout,
        };
        let connected = connector.connect(&broker.server).await.map(drop);
        assert!(!format!("{connector:?}").contains("hunter2"));
        connected
    };
    connect("accepted").await.expect("logged in");
    let message: serde_json::Value = serde_json::from_str(&messages.lock().expect("no panic")[0]).expect("JSON");
    assert_eq!([&message["host"], &message["x-amz-security-token"]], ["127.0.0.1", "accepted"]);
    assert!(message["x-amz-credential"].as_str().is_some_and(|text| text.contains("/eu-west-1/kafka-cluster/")));
    let error = connect("refused-hunter2").await.expect_err("refused").to_string();
    assert!(error.contains("this client with AWS_MSK_IAM") && !error.contains("hunter2"), "{error}");
}
