//! The handshake by which Terraform starts a plugin: environment variables, and one line on stdout.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// The major version of the plugin protocol spoken here.
pub(super) const PROTOCOL_VERSION: u32 = 6;

/// The variable and value by which the program knows that Terraform started it.
const COOKIE_KEY: &str = "TF_PLUGIN_MAGIC_COOKIE";
const COOKIE_VALUE: &str = "d602bf8f470bc67ca7faa0386276bbdd4330efaf76d1a219cb4d6991ca9872b2";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error(
        "This program is a Terraform plugin and is started by Terraform itself.\n\
         Name it in a configuration instead:\n\n  \
         terraform {{\n    required_providers {{\n      lockgate = {{ source = \"lockgate.invalid/lockgate/lockgate\" }}\n    }}\n  }}\n\n\
         and run `terraform init`."
    )]
    NotStartedByTerraform,
    #[error(
        "Terraform offers the plugin protocol versions {offered:?}, and this provider speaks version 6. \
         Use Terraform 1.1 or later."
    )]
    NoCommonVersion { offered: String },
    #[error("Terraform passed no client certificate (PLUGIN_CLIENT_CERT), but this provider requires mutual TLS.")]
    NoClientCertificate,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct PluginEnvironment {
    /// The client certificate of this Terraform process.
    pub(super) client_certificate_pem: String,
    /// The folder for the socket, if Terraform names one.
    pub(super) socket_dir: Option<String>,
}

impl PluginEnvironment {
    pub(super) fn read(var: impl Fn(&str) -> Option<String>) -> Result<Self, HandshakeError> {
        if var(COOKIE_KEY).as_deref() != Some(COOKIE_VALUE) {
            return Err(HandshakeError::NotStartedByTerraform);
        }

        let offered = var("PLUGIN_PROTOCOL_VERSIONS").unwrap_or_default();
        if !offered.split(',').any(|version| version.trim().parse() == Ok(PROTOCOL_VERSION)) {
            return Err(HandshakeError::NoCommonVersion { offered });
        }

        let client_certificate_pem =
            var("PLUGIN_CLIENT_CERT").filter(|pem| !pem.is_empty()).ok_or(HandshakeError::NoClientCertificate)?;
        Ok(Self { client_certificate_pem, socket_dir: var("PLUGIN_UNIX_SOCKET_DIR").filter(|dir| !dir.is_empty()) })
    }
}

/// The line that tells Terraform the plugin's socket and server certificate:
/// `1|6|unix|<socket>|grpc|<certificate>`, where 1 is the version of this line itself.
pub(super) fn handshake_line(socket: &Path, certificate_der: &[u8]) -> String {
    let certificate = STANDARD_NO_PAD.encode(certificate_der);
    format!("1|{PROTOCOL_VERSION}|unix|{}|grpc|{certificate}", socket.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_environment(changes: &[(&str, Option<&str>)]) -> Result<PluginEnvironment, HandshakeError> {
        let usual =
            [(COOKIE_KEY, COOKIE_VALUE), ("PLUGIN_PROTOCOL_VERSIONS", "5,6"), ("PLUGIN_CLIENT_CERT", "-----BEGIN")];
        PluginEnvironment::read(|key| match changes.iter().find(|(k, _)| *k == key) {
            Some((_, value)) => value.map(str::to_owned),
            None => usual.iter().find(|(k, _)| *k == key).map(|(_, v)| (*v).to_owned()),
        })
    }

    #[test]
    fn the_environment_of_terraform_is_read() {
        let environment = read_environment(&[("PLUGIN_UNIX_SOCKET_DIR", Some("/run/tf"))]).expect("complete");
        assert_eq!(environment.socket_dir.as_deref(), Some("/run/tf"));
        assert_eq!(read_environment(&[]).expect("complete").socket_dir, None);
    }

    #[test]
    fn a_start_without_terraform_is_refused_with_an_explanation() {
        for cookie in [None, Some("wrong")] {
            let error = read_environment(&[(COOKIE_KEY, cookie)]).expect_err("no cookie");
            assert_eq!(error, HandshakeError::NotStartedByTerraform);
            assert!(error.to_string().contains("started by Terraform"));
        }
    }

    #[test]
    fn an_old_terraform_and_one_without_a_client_certificate_are_refused() {
        let error = read_environment(&[("PLUGIN_PROTOCOL_VERSIONS", Some("4,5"))]).expect_err("no 6");
        assert_eq!(error, HandshakeError::NoCommonVersion { offered: "4,5".to_owned() });
        for certificate in [None, Some("")] {
            let error = read_environment(&[("PLUGIN_CLIENT_CERT", certificate)]).expect_err("no certificate");
            assert_eq!(error, HandshakeError::NoClientCertificate);
        }
    }

    #[test]
    fn the_handshake_line_has_six_fields_and_unpadded_base64() {
        let line = handshake_line(Path::new("/tmp/s/plugin.sock"), &[1, 2, 3, 4]);
        assert_eq!(line, "1|6|unix|/tmp/s/plugin.sock|grpc|AQIDBA");
    }
}
