//! Reads and writes the connection settings in the `client.properties` of Java clients and the config files of librdkafka.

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

/// First words of the names of settings of Kafka's clients and of librdkafka.
const KEY_PREFIXES: &str = "acks allow api auto batch bootstrap broker buffer check client compression config connections debug default \
    delivery enable exclude fetch group heartbeat interceptor isolation key linger log max message metadata metric \
    metrics partition partitioner queue receive reconnect request retries retry sasl security send session socket \
    ssl transactional value";

/// The content of a properties file.
#[derive(Debug)]
pub struct Properties {
    pub settings: Settings,
    /// Names what has no effect, for a message to the user.
    pub unused: Option<String>,
}

/// Reads the file at `path`.
pub fn load(path: &Path) -> Result<Properties> {
    const WHAT: &str = "properties file";
    let text = text::read_java(path).map_err(|error| Error::of_file(WHAT, path, &error))?;
    let unusable = |reason| Error::Unusable { what: WHAT, place: path.display().to_string(), reason };
    let mut read = parse(&text).map_err(unusable)?;
    if let Some(tls) = read.settings.tls.as_mut().filter(|tls| tls.ca_pem.is_none() && tls.ca_file.is_none()) {
        // Without a CA, the system's authorities are trusted, as in Java and librdkafka.
        tls.ca_pem = system_authorities();
    }
    Ok(read)
}

/// Parses the text of a file. No error has a secret of it.
pub fn parse(text: &str) -> Result<Properties, String> {
    let mut keys = UnreadKeys(format::parse_pairs(text)?);
    if keys.take(&["enable.ssl.certificate.verification"]).is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        return Err("enable.ssl.certificate.verification=false is not supported: servers are always verified".into());
    }
    let protocol = keys.take(&["security.protocol"]).unwrap_or_else(|| "PLAINTEXT".into()).to_ascii_uppercase();
    let (tls, sasl) = match protocol.as_str() {
        "PLAINTEXT" => (false, false),
        "SSL" => (true, false),
        "SASL_PLAINTEXT" => (false, true),
        "SASL_SSL" => (true, true),
        other => {
            let other = redact(other);
            return Err(format!("security.protocol={other} is not one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"));
        }
    };
    let tls = tls.then(|| tls_settings(&mut keys)).transpose()?;
    let (sasl, aws) = sasl.then(|| sasl::read(&mut keys)).transpose()?.unzip();
    let settings = Settings {
        tls,
        sasl,
        aws: aws.unwrap_or_default(),
        bootstrap_servers: keys.take(&["bootstrap.servers", "metadata.broker.list"]).map(|list| split_servers(&list)),
        isolation_level: isolation_level(&mut keys),
        ..Settings::default()
    };
    Ok(Properties { settings, unused: keys.unused() })
}

fn tls_settings(keys: &mut UnreadKeys) -> Result<TlsSettings, String> {
    // Nothing else is done here, so it is no setting without effect.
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

/// The file that `store` names, if it is PEM. `convert` makes such a file of a Java key store.
fn pem_store(keys: &mut UnreadKeys, store: &str, convert: &str) -> Result<Option<PathBuf>, String> {
    let kind = keys.take(&[&format!("{store}.type")]);
    let located = keys.take(&[&format!("{store}.location")]);
    if located.is_some() && !kind.is_some_and(|kind| kind.eq_ignore_ascii_case("PEM")) {
        return Err(format!(
            "{store}.location must be a PEM file, with {store}.type=PEM. Java key stores are not read; convert it: {convert}"
        ));
    }
    Ok(located.map(PathBuf::from))
}

/// Returns one plain word as it is, for messages. A longer value may contain another line, which may be secret.
fn redact(value: &str) -> &str {
    let is_word =
        value.len() <= 20 && value.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_".contains(&letter));
    if is_word { value } else { "…" }
}

fn isolation_level(keys: &mut UnreadKeys) -> Option<IsolationLevel> {
    let levels =
        [("read_committed", IsolationLevel::ReadCommitted), ("read_uncommitted", IsolationLevel::ReadUncommitted)];
    levels.into_iter().find_map(|(name, level)| keys.take_if("isolation.level", name).then_some(level))
}

/// Keys with values that are not read yet.
struct UnreadKeys(BTreeMap<String, String>);

impl UnreadKeys {
    /// The first of the names that has a value.
    fn take(&mut self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|name| self.0.remove(*name).filter(|value| !value.is_empty()))
    }

    /// Whether the key had this value.
    fn take_if(&mut self, name: &str, value: &str) -> bool {
        let has_value = self.0.get(name).is_some_and(|found| found.eq_ignore_ascii_case(value));
        has_value && self.0.remove(name).is_some()
    }

    fn unused(self) -> Option<String> {
        // The end of a password that was broken into two lines looks like a key, too. So only Kafka's own names are shown.
        let is_name = |key: &String| {
            let plain = key
                .bytes()
                .all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || b".-_".contains(&letter));
            plain && key.len() <= 80 && KEY_PREFIXES.split(' ').any(|word| key.split('.').next() == Some(word))
        };
        let (names, others): (Vec<_>, Vec<_>) = self.0.into_keys().partition(is_name);
        let others = match others.len() {
            0 => None,
            1 => Some("1 unknown key".to_owned()),
            count => Some(format!("{count} unknown keys")),
        };
        // Without its separator a line is all key.
        let secret = |name: &str| {
            let ends = ["password", "secret", "jaas.config"].map(|word| name.find(word).map(|at| at + word.len()));
            ends.into_iter().flatten().min()
        };
        let names = names.into_iter().map(|name| name[..secret(&name).unwrap_or(name.len())].to_owned());
        let named = names.chain(others).collect::<Vec<_>>();
        (!named.is_empty()).then(|| named.join(", "))
    }
}

#[cfg(test)]
mod tests;
