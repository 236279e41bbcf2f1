//! Writes the connection settings of an application, for Java clients or librdkafka.

use std::fmt::Write;

use lockgate_common::Secret;

use crate::error::{Error, Result};
use crate::profile::SaslMechanism;

/// Stands where the password has to be filled in.
pub const PASSWORD_PLACEHOLDER: &str = "REPLACE_WITH_PASSWORD";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFormat {
    Java,
    Librdkafka,
}

/// How an application verifies the brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientTrust {
    /// No TLS.
    Plaintext,
    /// The certificate authorities of the application's system.
    System,
    /// The CA as PEM text. It fits only into Java's config files: librdkafka needs PEM's line breaks, which its files cannot hold.
    Pem(String),
    /// The path of a PEM file with the CA.
    File(String),
}

/// The settings with which an application connects and logs in with a password.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    pub servers: Vec<String>,
    pub trust: ClientTrust,
    pub mechanism: SaslMechanism,
    pub user: String,
    /// `None` is written as [`PASSWORD_PLACEHOLDER`].
    pub password: Option<Secret>,
}

impl ClientConfig {
    /// Keys and values as a program passes them to its client.
    pub fn properties(&self, format: ClientFormat) -> Vec<(&'static str, String)> {
        let protocol = if self.trust == ClientTrust::Plaintext { "SASL_PLAINTEXT" } else { "SASL_SSL" };
        let mut properties = vec![
            ("bootstrap.servers", self.servers.join(",")),
            ("security.protocol", protocol.to_owned()),
            ("sasl.mechanism", self.mechanism.name().to_owned()),
        ];

        let password = self.password.as_ref().map_or(PASSWORD_PLACEHOLDER, |password| password.expose());
        match format {
            ClientFormat::Java => properties.push(("sasl.jaas.config", self.jaas_config(password))),
            ClientFormat::Librdkafka => {
                properties.extend([("sasl.username", self.user.clone()), ("sasl.password", password.to_owned())]);
            }
        }

        let pem_type = ("ssl.truststore.type", "PEM".to_owned());
        match (&self.trust, format) {
            (ClientTrust::Plaintext | ClientTrust::System, _) => {}
            (ClientTrust::Pem(pem), ClientFormat::Java) => {
                // The text is put on one line, which can be copied into YAML, JSON or an environment variable.
                let line = pem.split_whitespace().collect::<Vec<_>>().join(" ");
                properties.extend([pem_type, ("ssl.truststore.certificates", line)]);
            }
            (ClientTrust::File(path), ClientFormat::Java) => {
                properties.extend([pem_type, ("ssl.truststore.location", path.clone())]);
            }
            (ClientTrust::Pem(pem), ClientFormat::Librdkafka) => properties.push(("ssl.ca.pem", pem.clone())),
            (ClientTrust::File(path), ClientFormat::Librdkafka) => properties.push(("ssl.ca.location", path.clone())),
        }
        properties
    }

    pub fn text(&self, format: ClientFormat) -> Result<String> {
        self.properties(format).iter().map(|(key, value)| format_line(key, value, format)).collect()
    }

    fn jaas_config(&self, password: &str) -> String {
        let module = match self.mechanism {
            SaslMechanism::Plain => "plain.PlainLoginModule",
            SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => "scram.ScramLoginModule",
        };

        format!(
            "org.apache.kafka.common.security.{module} required username=\"{}\" password=\"{}\";",
            escape_jaas_value(&self.user),
            escape_jaas_value(password)
        )
    }
}

/// Escapes a value that will stand between double quotes in `sasl.jaas.config`.
fn escape_jaas_value(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r")
}

fn format_line(key: &str, value: &str, format: ClientFormat) -> Result<String> {
    if format == ClientFormat::Java {
        return Ok(format!("{key}={}\n", escape_property(value)));
    }

    // librdkafka's files have no escapes, and their readers trim values.
    if value.trim() != value || value.contains(char::is_control) {
        return Err(Error::Settings(format!(
            "A config file of librdkafka cannot contain the value of {key}, which has a control character, or a \
             space at its start or end. Use another value, or pass the settings in the program."
        )));
    }
    Ok(format!("{key}={value}\n"))
}

/// Escapes a value to ASCII, because Java reads these files as ISO 8859-1 or as UTF-8, depending on the program.
fn escape_property(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for letter in value.chars() {
        match letter {
            '\\' => escaped.push_str("\\\\"),
            ' '..='~' => escaped.push(letter),
            _ => {
                for unit in letter.encode_utf16(&mut [0; 2]) {
                    let _ = write!(escaped, "\\u{unit:04X}");
                }
            }
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use lockgate_common::pem::{self, testing::CERTIFICATE};
    use rand::RngExt;
    use rand::seq::IndexedRandom;

    use super::*;
    use crate::LoginMechanism;
    use crate::properties::parse;

    fn config(user: &str, password: Option<&str>, trust: ClientTrust) -> ClientConfig {
        let servers = vec!["a:9093".to_owned(), "b:9093".to_owned()];
        let password = password.map(Secret::from);
        ClientConfig { servers, trust, mechanism: SaslMechanism::ScramSha256, user: user.to_owned(), password }
    }

    #[test]
    fn written_names_and_passwords_are_read_back() {
        let letters: Vec<_> = "a0\\\"' =:;#!\n\r\t\0ün😀$".chars().collect();
        let mut random = lockgate_seed::rng(1);
        let mut text = || -> String {
            let length = random.random_range(1..6);
            (0..length).map(|_| *letters.choose(&mut random).expect("a letter")).collect()
        };
        let mut refused = 0;
        for format in [ClientFormat::Java, ClientFormat::Librdkafka].repeat(500) {
            let user = text();
            let password = text();
            let config = config(&user, Some(&password), ClientTrust::File("/etc/kafka/ca ü.pem".to_owned()));
            let Ok(written) = config.text(format) else {
                assert_eq!(format, ClientFormat::Librdkafka);
                refused += 1;
                continue;
            };
            let read = parse(&written).expect("a valid file");
            let sasl = read.settings.sasl.expect("SASL");
            let tls = read.settings.tls.expect("TLS");
            assert_eq!((sasl.username, sasl.password), (Some(user), config.password), "{written}");
            assert_eq!(sasl.mechanism, Some(LoginMechanism::Password(SaslMechanism::ScramSha256)));
            assert_eq!(tls.ca_file, Some("/etc/kafka/ca ü.pem".into()));
            assert_eq!((read.settings.bootstrap_servers, read.unused), (Some(config.servers), None));
        }
        assert!((1..500).contains(&refused), "{refused}");
    }

    #[test]
    fn java_has_the_certificate_on_one_line_and_a_placeholder() {
        let written = config("billing", None, ClientTrust::Pem(CERTIFICATE.to_owned())).text(ClientFormat::Java);
        let written = written.expect("written");
        assert!(written.lines().count() == 6 && written.contains(PASSWORD_PLACEHOLDER), "{written}");
        let read = parse(&written).expect("a valid file").settings.tls.and_then(|tls| tls.ca_pem).expect("a CA");
        assert_eq!(pem::certificates(&read).expect("valid"), pem::certificates(CERTIFICATE).expect("valid"));
    }

    #[test]
    fn refusal_does_not_show_the_password() {
        let refused = config("billing", Some("hunter2 "), ClientTrust::System).text(ClientFormat::Librdkafka);
        let text = refused.expect_err("a space at the end").to_string();
        assert!(text.contains("sasl.password") && !text.contains("hunter2"), "{text}");
    }
}
