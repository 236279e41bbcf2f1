//! Members of consumer groups and share groups, from the Kafka client library krafka, with the same profile as [`Admin`].

mod error;
mod lifetime;
mod socks;

use krafka::auth::{AuthConfig, TlsConfig};
use krafka::{Kafka, KrafkaError};

use self::lifetime::relayed_security;
pub(crate) use self::socks::SocksServer;
use crate::admin::Admin;
use crate::connection::{CLIENT_ID, TlsCredentials};
use crate::error::{Error, ErrorContext, Result};
use crate::profile::FIRST_LOGIN_INDEX;
use crate::{Profile, SaslMechanism};

impl Admin {
    /// A factory of consumers, with the credential that the cluster accepts.
    ///
    /// With SSH, or a login without a password, the clients connect through a local proxy that this `Admin` owns. Keep this
    /// `Admin` or a clone of it alive while the clients run.
    pub async fn kafka(&self) -> Result<Kafka> {
        let login_index = self.accepted_credential().await?;
        let profile = self.profile();

        let mut builder = Kafka::builder(profile.servers().join(","))
            .client_id(CLIENT_ID)
            .connect_timeout(profile.connect_timeout)
            .request_timeout(profile.request_timeout)
            .allow_auto_create_topics(false)
            .security(profile.security(login_index));
        if let Some(socks) = self.socks_server().await? {
            builder = builder.proxy(socks.proxy_config());
        }

        builder.connect().await.map_err(|error| self.krafka_error("the first Metadata request", &error))
    }

    /// The local proxy, which is started on first use. `None` if krafka can connect without it.
    async fn socks_server(&self) -> Result<Option<&SocksServer>> {
        let profile = self.profile();
        if profile.ssh.is_none() && profile.relayed_login().is_none() {
            return Ok(None);
        }

        let server = self.shared.socks.get_or_try_init(|| SocksServer::start(profile.clone())).await;
        server.map(Some).map_err(|error| Error::Failed {
            what: "opening a port of this machine for the connections to brokers".to_owned(),
            reason: error.to_string(),
        })
    }

    /// Converts an error of krafka's clients. `operation` names the failed step in the message.
    pub fn krafka_error(&self, operation: &str, error: &KrafkaError) -> Error {
        let is_connection_error = matches!(error, KrafkaError::Network(_) | KrafkaError::Timeout { .. });
        // Prefer the proxy's error: it knows why a connection failed, but cannot tell krafka.
        if is_connection_error
            && let Some(socks) = self.shared.socks.get()
            && let Some(failure) = socks.last_failure()
        {
            return failure;
        }

        let profile = self.profile();
        let server = profile.servers().join(",");
        let context = ErrorContext {
            server: &server,
            operation,
            user_and_mechanism: profile.user_and_mechanism(FIRST_LOGIN_INDEX),
            timeout: profile.request_timeout,
        };
        context.krafka_error(error)
    }
}

impl Profile {
    /// The security settings for krafka's consumers.
    pub(crate) fn security(&self, login_index: usize) -> AuthConfig {
        if self.relayed_login().is_some() {
            // The local proxy does TLS and SASL with the broker.
            return relayed_security();
        }

        let tls = self.tls().map(krafka_tls);
        let Some(credential) = self.credential(login_index) else {
            return tls.map_or_else(AuthConfig::plaintext, AuthConfig::ssl);
        };

        let username = credential.username.as_str();
        let password = credential.password.expose();
        let sasl = match credential.mechanism {
            SaslMechanism::Plain => AuthConfig::sasl_plain(username, password),
            SaslMechanism::ScramSha256 => AuthConfig::sasl_scram_sha256(username, password),
            SaslMechanism::ScramSha512 => AuthConfig::sasl_scram_sha512(username, password),
        };
        match tls {
            Some(tls) => sasl.with_tls(tls),
            None => sasl,
        }
    }
}

fn krafka_tls(tls: &TlsCredentials) -> TlsConfig {
    let mut config = TlsConfig::new().with_ca_cert_pem(tls.ca_pem.as_bytes());
    if let Some((cert, key)) = &tls.client {
        config = config.with_client_cert_pem(cert.as_bytes(), key.expose().as_bytes().to_vec());
    }
    if let Some(name) = &tls.server_name {
        config = config.with_sni_hostname(name);
    }
    config
}
