//! AWS_MSK_IAM: the client proves its AWS identity with a presigned request (Signature Version 4) to connect to one broker.

use std::collections::BTreeMap;

use lockgate_bucket::{AwsKeySource, AwsKeys};
use lockgate_common::Secret;
use lockgate_common::clock::{Clock, SystemClock};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};
use time::OffsetDateTime;

use crate::error::{Error, Result};

const MESSAGE_VERSION: &str = "2020_10_22";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
const EXPIRY_SECONDS: &str = "900";
/// All but the unreserved ones of RFC 3986.
const PERCENT_ENCODED_CHARACTERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Debug)]
pub struct MskLogin(AwsKeySource);

/// The only message of a login.
pub(super) struct SignedMessage {
    pub(super) json: String,
    pub(super) session_token: Option<Secret>,
}

impl MskLogin {
    pub const MECHANISM: &'static str = "AWS_MSK_IAM";

    pub(crate) fn new(keys: AwsKeySource) -> Self {
        Self(keys)
    }

    pub(super) async fn message(&self, host: &str) -> Result<SignedMessage> {
        let Self(key_source) = self;
        let region = key_source.region(region_of(host)).map_err(no_keys)?;
        let keys = key_source.keys(&region).await.map_err(no_keys)?;

        let now = OffsetDateTime::UNIX_EPOCH.saturating_add(time::Duration::milliseconds(SystemClock.now_ms()));
        Ok(SignedMessage { json: sign(&keys, &region, host, &timestamp(now)), session_token: keys.session_token })
    }
}

fn no_keys(error: lockgate_bucket::SetupError) -> Error {
    Error::Credential { what: "keys", origin: "AWS".to_owned(), reason: error.to_string() }
}

/// The region in the name of an MSK broker, which ends like `.kafka.eu-west-1.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    let name = [".amazonaws.com", ".amazonaws.com.cn"].iter().find_map(|domain| host.strip_suffix(*domain))?;
    let mut labels = name.rsplit('.');
    let region = labels.next()?;
    let service = labels.next()?;
    if service.starts_with("kafka") { Some(region) } else { None }
}

/// Formats a time as AWS requires, such as `20240131T235959Z`.
fn timestamp(time: OffsetDateTime) -> String {
    let (hour, minute, second) = time.to_hms();
    format!("{:04}{:02}{:02}T{hour:02}{minute:02}{second:02}Z", time.year(), u8::from(time.month()), time.day())
}

/// Returns the login's JSON: the parameters of the presigned request and its signature, with names in lower case.
fn sign(keys: &AwsKeys, region: &str, host: &str, timestamp: &str) -> String {
    let date = timestamp.split('T').next().unwrap_or_default();
    let scope = [date, region, SERVICE, "aws4_request"];
    let credential = format!("{}/{}", keys.id, scope.join("/"));
    let mut parameters = BTreeMap::from([
        ("Action", "kafka-cluster:Connect"),
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", credential.as_str()),
        ("X-Amz-Date", timestamp),
        ("X-Amz-Expires", EXPIRY_SECONDS),
        ("X-Amz-SignedHeaders", "host"),
    ]);
    if let Some(token) = &keys.session_token {
        parameters.insert("X-Amz-Security-Token", token.expose());
    }

    let query: Vec<_> = parameters
        .iter()
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, PERCENT_ENCODED_CHARACTERS)))
        .collect();
    // Signature Version 4 prescribes these lines: method, path, query, headers, names of the signed headers, hash of the body.
    let canonical_request = format!("GET\n/\n{}\nhost:{host}\n\nhost\n{}", query.join("&"), sha256_hex(""));
    let string_to_sign = format!("{ALGORITHM}\n{timestamp}\n{}\n{}", scope.join("/"), sha256_hex(&canonical_request));

    // The signing key is derived from the secret and each part of the scope.
    let mut key = format!("AWS4{}", keys.secret.expose()).into_bytes();
    for part in scope {
        key = hmac_sha256(&key, part);
    }
    let signature = hex::encode(hmac_sha256(&key, &string_to_sign));

    let unsigned_fields = [
        ("X-Amz-Signature", signature.as_str()),
        ("Host", host),
        ("Version", MESSAGE_VERSION),
        ("User-Agent", concat!("lockgate/", env!("CARGO_PKG_VERSION"))),
    ];
    let fields = parameters.into_iter().chain(unsigned_fields).map(|(name, value)| (name.to_ascii_lowercase(), value));
    fields.collect::<serde_json::Value>().to_string()
}

fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

fn sha256_hex(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// The output of `AWS4SignedPayloadGenerator` in AWS's library aws-msk-iam-auth 2.3.0, for the keys below.
    const MESSAGES_OF_AWS: &str = include_str!("testdata/msk-messages.jsonl");

    #[test]
    fn messages_equal_those_of_the_aws_library() {
        assert_eq!(MESSAGES_OF_AWS.lines().count(), 2);
        for line in MESSAGES_OF_AWS.lines() {
            let expected: Value = serde_json::from_str(line).expect("JSON");
            let field = |name: &str| expected[name].as_str();
            let session_token = field("x-amz-security-token").map(Secret::from);
            let keys = AwsKeys { id: "EXAMPLEKEY".to_owned(), secret: "example/secret+key".into(), session_token };
            let host = field("host").expect("a host");
            let message = sign(&keys, region_of(host).expect("a region"), host, field("x-amz-date").expect("a date"));
            let mut message: Value = serde_json::from_str(&message).expect("JSON");
            message["user-agent"] = expected["user-agent"].clone();
            assert_eq!(message, expected);
        }
    }

    #[test]
    fn only_names_of_msk_have_a_region() {
        assert_eq!(region_of("b-1.a.c2.kafka.cn-north-1.amazonaws.com.cn"), Some("cn-north-1"));
        for host in ["kafka.example.com", "ec2-1.compute.amazonaws.com", "s3.amazonaws.com", "127.0.0.1"] {
            assert_eq!(region_of(host), None, "{host}");
        }
    }

    #[test]
    fn timestamp_has_fields_of_fixed_width() {
        assert_eq!(timestamp(OffsetDateTime::UNIX_EPOCH + time::Duration::seconds(86_400 + 3_723)), "19700102T010203Z");
    }
}
