//! TLS to a broker, whose certificate is always verified.

use std::sync::Arc;

use lockgate_common::Secret;
use lockgate_common::pem;
use lockgate_common::pem::PemError;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::ConnectionError;
use super::stream::Socket;

/// The certificates and the key for a TLS connection, as PEM text.
#[derive(Clone, Debug)]
pub struct TlsCredentials {
    pub ca_pem: String,
    /// Certificate and key that the client shows.
    pub client: Option<(String, Secret)>,
    /// The name in the servers' certificates, when it is not the host that is dialled.
    pub server_name: Option<String>,
}

/// The certificate authorities that this machine trusts, as PEM text. `None` if it has no usable one.
pub fn system_authorities() -> Option<String> {
    // The store only serves to find out which certificates rustls accepts.
    let mut trial_store = RootCertStore::empty();
    let mut usable_certificates = Vec::new();
    for certificate in rustls_native_certs::load_native_certs().certs {
        let result = trial_store.add(certificate.clone());
        if result.is_ok() {
            usable_certificates.push(certificate);
        }
    }

    if usable_certificates.is_empty() { None } else { Some(pem::certificate_text(&usable_certificates)) }
}

fn pem_error(error: PemError) -> String {
    format!("The TLS settings cannot be used: {error}.")
}

fn tls_error(error: rustls::Error) -> String {
    let mut reason = error.to_string();
    if reason.contains(crate::error::VERSION_1_CERTIFICATE) {
        reason = "the client certificate is X.509 version 1; sign it again with \
                  `openssl x509 -req -extfile <(echo extendedKeyUsage=clientAuth)`"
            .to_owned();
    }
    format!("The TLS settings cannot be used: {reason}.")
}

impl TlsCredentials {
    /// Fails if a certificate or the key cannot be used, or the two do not belong together.
    pub fn check(&self) -> crate::Result<()> {
        match self.client_config() {
            Ok(_) => Ok(()),
            Err(reason) => Err(crate::Error::Settings(reason)),
        }
    }

    pub(super) fn client_config(&self) -> Result<ClientConfig, String> {
        let mut authorities = RootCertStore::empty();
        for certificate in pem::certificates(&self.ca_pem).map_err(pem_error)? {
            authorities.add(certificate).map_err(tls_error)?;
        }

        let config = ClientConfig::builder_with_provider(Arc::new(lockgate_common::crypto::ring_provider()))
            .with_safe_default_protocol_versions()
            .map_err(tls_error)?
            .with_root_certificates(authorities);
        Ok(match &self.client {
            Some((certificate, key)) => {
                let chain = pem::certificates(certificate).map_err(pem_error)?;
                let key = pem::private_key(key.expose()).map_err(pem_error)?;
                config.with_client_auth_cert(chain, key).map_err(tls_error)?
            }
            None => config.with_no_client_auth(),
        })
    }

    /// Does the handshake with the server, which was dialled as `host:port`.
    pub(super) async fn connect<S: Socket>(&self, server: &str, socket: S) -> Result<TlsStream<S>, ConnectionError> {
        let name = self.server_name.as_deref().unwrap_or_else(|| host(server));
        let server_name = ServerName::try_from(name.to_owned())
            // The configured name may include a port. Try again without it.
            .or_else(|_| ServerName::try_from(host(name).to_owned()))
            .map_err(|_| ConnectionError::Settings(format!("{name:?} is not a valid TLS server name.")))?;

        let config = self.client_config().map_err(ConnectionError::Settings)?;
        Ok(TlsConnector::from(Arc::new(config)).connect(server_name, socket).await?)
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub(super) fn host(server: &str) -> &str {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_for_client_certificate_of_version_1_says_what_to_do() {
        let text = include_str!("../../../../broker/trust/src/tls/testdata/version-1.pem");
        let certificates = pem::certificates(text).expect("certificates");
        let client = Some((pem::certificate_text(&certificates[1..]), text.into()));
        let credentials =
            TlsCredentials { ca_pem: pem::certificate_text(&certificates[..1]), client, server_name: None };
        let Err(crate::Error::Settings(message)) = credentials.check() else { panic!("accepted") };
        assert!(message.contains("X.509 version 1; sign it again"), "{message}");
    }

    #[test]
    fn host_of_server_has_no_port_and_no_brackets() {
        for (server, expected) in [("b1:9093", "b1"), ("[::1]:9093", "::1"), ("10.0.0.1:9093", "10.0.0.1")] {
            assert_eq!(host(server), expected);
        }
    }
}
