//! Reads and writes the connection settings in the `client.properties` of Java clients and the config files of librdkafka.
//!
//! Reading a setting takes its key out of `UnreadKeys`. The keys that remain at the end are reported as unused. Where a
//! setting has two keys, the first is Java's and the second librdkafka's.

mod format;
mod jaas;
mod sasl;
mod write;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use lockgate_common::Secret;
use lockgate_common::text;

use crate::IsolationLevel;
use crate::connection::system_authorities;
use crate::error::{Error, Result};
use crate::servers::split_servers;
use crate::settings::{Settings, TlsSettings};

pub use write::{ClientConfig, ClientFormat, ClientTrust, PASSWORD_PLACEHOLDER};

const FIRST_WORDS_OF_KAFKA_KEYS: &str = "acks allow api auto batch bootstrap broker buffer check client compression config connections debug default \
    delivery enable exclude fetch group heartbeat interceptor isolation key linger log max message metadata metric \
    metrics partition partitioner queue receive reconnect request retries retry sasl security send session socket \
    ssl transactional value";
/// Keys and values that are longer than this may contain a secret, so messages do not show them.
const MAX_SHOWN_KEY_BYTES: usize = 80;
const MAX_SHOWN_VALUE_BYTES: usize = 20;

#[derive(Debug)]
pub struct Properties {
    pub settings: Settings,
    /// A list of the keys that have no effect, for a message to the user. `None` if all are used.
    pub unused: Option<String>,
}

pub fn load(path: &Path) -> Result<Properties> {
    const WHAT: &str = "properties file";
    let text = text::read_java(path).map_err(|error| Error::of_file(WHAT, path, &error))?;
    let mut properties =
        parse(&text).map_err(|reason| Error::Unusable { what: WHAT, place: path.display().to_string(), reason })?;

    if let Some(tls) = &mut properties.settings.tls
        && tls.ca_pem.is_none()
        && tls.ca_file.is_none()
    {
        // Without a CA, the system's authorities are trusted, as in Java and librdkafka.
        tls.ca_pem = system_authorities();
    }
    Ok(properties)
}

/// Parses the text of a file. Errors never quote a secret.
pub fn parse(text: &str) -> Result<Properties, String> {
    let mut keys = UnreadKeys(format::parse_pairs(text)?);
    let verification = keys.take(&["enable.ssl.certificate.verification"]);
    if verification.is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        return Err("enable.ssl.certificate.verification=false is not supported: servers are always verified".into());
    }

    let protocol = keys.take(&["security.protocol"]).unwrap_or_else(|| "PLAINTEXT".into()).to_ascii_uppercase();
    let has_tls = matches!(protocol.as_str(), "SSL" | "SASL_SSL");
    let has_sasl = matches!(protocol.as_str(), "SASL_PLAINTEXT" | "SASL_SSL");
    if !has_tls && !has_sasl && protocol != "PLAINTEXT" {
        let other = redact(&protocol);
        return Err(format!("security.protocol={other} is not one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"));
    }

    let mut settings = Settings::default();
    if has_tls {
        settings.tls = Some(tls_settings(&mut keys)?);
    }
    if has_sasl {
        let (sasl, aws) = sasl::read(&mut keys)?;
        settings.sasl = Some(sasl);
        settings.aws = aws;
        settings.allows_plaintext_login = !has_tls;
    }
    settings.bootstrap_servers =
        keys.take(&["bootstrap.servers", "metadata.broker.list"]).map(|list| split_servers(&list));
    settings.isolation_level = isolation_level(&mut keys);
    Ok(Properties { settings, unused: keys.unused() })
}

fn tls_settings(keys: &mut UnreadKeys) -> Result<TlsSettings, String> {
    // Host names are always verified. Take the key that asks for this, so that it is not reported as unused.
    keys.take_if("ssl.endpoint.identification.algorithm", "https");

    let trust_store = pem_store(keys, "ssl.truststore", "keytool -list -rfc -keystore STORE > ca.pem")?;
    // In a PEM key store key and certificate share one file.
    let key_store = pem_store(
        keys,
        "ssl.keystore",
        "keytool -importkeystore -srckeystore STORE -destkeystore client.p12 -deststoretype PKCS12, then openssl pkcs12 -nodes \
         -in client.p12 -out client.pem",
    )?;

    Ok(TlsSettings {
        ca_pem: keys.take(&["ssl.truststore.certificates", "ssl.ca.pem"]),
        ca_file: trust_store.or_else(|| keys.take(&["ssl.ca.location"]).map(PathBuf::from)),
        client_cert_pem: keys.take(&["ssl.keystore.certificate.chain", "ssl.certificate.pem"]),
        client_cert_file: keys.take(&["ssl.certificate.location"]).map(PathBuf::from).or(key_store.clone()),
        client_key_pem: keys.take(&["ssl.keystore.key", "ssl.key.pem"]).map(Secret::from),
        client_key_file: keys.take(&["ssl.key.location"]).map(PathBuf::from).or(key_store),
        system_ca: false,
        server_name: None,
    })
}

/// Takes the location of a trust store or key store. `store` is the prefix of its keys, such as `ssl.keystore`.
/// A store that is not PEM is an error, whose message suggests `convert_command`.
fn pem_store(keys: &mut UnreadKeys, store: &str, convert_command: &str) -> Result<Option<PathBuf>, String> {
    let kind = keys.take(&[&format!("{store}.type")]);
    let location = keys.take(&[&format!("{store}.location")]);
    let is_pem = kind.is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
    if location.is_some() && !is_pem {
        return Err(format!(
            "{store}.location must be a PEM file, with {store}.type=PEM. Java key stores are not read; convert it: {convert_command}"
        ));
    }
    Ok(location.map(PathBuf::from))
}

/// Hides a value in a message, unless it is one short word. After a stray backslash, a value includes the next line of the
/// file, which may hold a secret.
fn redact(value: &str) -> &str {
    let is_word = value.len() <= MAX_SHOWN_VALUE_BYTES
        && value.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_".contains(&letter));
    if is_word { value } else { "…" }
}

/// Takes `isolation.level` if its value is valid. With any other value the key stays, and is reported as unused.
fn isolation_level(keys: &mut UnreadKeys) -> Option<IsolationLevel> {
    const KEY: &str = "isolation.level";

    let level = if keys.has_value(KEY, "read_committed") {
        IsolationLevel::ReadCommitted
    } else if keys.has_value(KEY, "read_uncommitted") {
        IsolationLevel::ReadUncommitted
    } else {
        return None;
    };
    keys.take(&[KEY]);
    Some(level)
}

/// Keys with values that are not read yet.
struct UnreadKeys(BTreeMap<String, String>);

impl UnreadKeys {
    /// Removes these keys in order until one has a value that is not empty, and returns that value.
    fn take(&mut self, names: &[&str]) -> Option<String> {
        for name in names {
            let value = self.0.remove(*name).unwrap_or_default();
            if !value.is_empty() {
                return Some(value);
            }
        }
        None
    }

    /// Whether the key has this value, ignoring case.
    fn has_value(&self, name: &str, value: &str) -> bool {
        self.0.get(name).is_some_and(|actual| actual.eq_ignore_ascii_case(value))
    }

    /// Removes the key if it has this value.
    fn take_if(&mut self, name: &str, value: &str) {
        if self.has_value(name, value) {
            self.0.remove(name);
        }
    }

    /// Lists the remaining keys for a message. `None` if there are none.
    fn unused(self) -> Option<String> {
        // The end of a password that was broken into two lines looks like a key, too. So only Kafka's own names are shown.
        let (kafka_keys, unknown_keys): (Vec<_>, Vec<_>) = self.0.into_keys().partition(|key| is_kafka_key(key));

        let mut items: Vec<_> = kafka_keys.iter().map(|key| without_secret(key).to_owned()).collect();
        match unknown_keys.len() {
            0 => {}
            1 => items.push("1 unknown key".to_owned()),
            count => items.push(format!("{count} unknown keys")),
        }
        if items.is_empty() { None } else { Some(items.join(", ")) }
    }
}

/// Whether the key looks like the name of a setting of a Kafka client.
fn is_kafka_key(key: &str) -> bool {
    let has_key_characters =
        key.bytes().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || b".-_".contains(&letter));
    let first_word = key.split('.').next().unwrap_or_default();
    has_key_characters
        && key.len() <= MAX_SHOWN_KEY_BYTES
        && FIRST_WORDS_OF_KAFKA_KEYS.split(' ').any(|word| word == first_word)
}

/// Cuts a key after a word such as `password`. In a line without a separator, the secret becomes a part of the key.
fn without_secret(key: &str) -> &str {
    let mut end = key.len();
    for word in ["password", "secret", "jaas.config"] {
        if let Some(at) = key.find(word) {
            end = end.min(at + word.len());
        }
    }
    &key[..end]
}

#[cfg(test)]
mod tests;
