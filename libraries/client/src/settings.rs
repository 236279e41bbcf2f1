//! The connection settings of a client, and how they are merged with the `LOCKGATE_…` environment variables.
//!
//! There are two ways to name a cluster. A *cluster URL* is the location of the cluster's files, which provide the servers,
//! their CA and admin credentials. The other way is a list of bootstrap servers, with TLS and SASL settings.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use lockgate_bucket::{AwsIdentity, ClusterUrl};
use lockgate_common::Secret;

use crate::error::{Error, Result};
use crate::login::SaslSettings;
use crate::servers::{names_sasl_plaintext, split_servers};
use crate::tunnel::SshTunnel;

/// Settings as given by flags, a provider block or a properties file; `None` means not set.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    /// The cluster URL. Servers, a CA or a login in these settings replace those under it.
    pub cluster: Option<String>,
    /// The name of a listener that is published under the cluster URL.
    pub listener: Option<String>,
    /// `host:port` of the cluster's listeners on this machine, by name. It is tried before the published addresses.
    pub local_addresses: BTreeMap<String, String>,
    /// `host:port` of each server to try.
    pub bootstrap_servers: Option<Vec<String>>,
    /// `Some` switches TLS on, even when empty (then the CA must be named too, or the system's).
    pub tls: Option<TlsSettings>,
    pub sasl: Option<SaslSettings>,
    /// Whether the user has named the protocol `SASL_PLAINTEXT`. Otherwise `sasl` needs `tls`.
    pub allows_plaintext_login: bool,
    /// The way to the brokers, not to the files under the cluster URL. It goes with all other settings.
    pub ssh: Option<SshTunnel>,
    /// A profile or role for a cluster URL in S3, also for one from the environment, and for logins with an AWS identity.
    pub aws: AwsIdentity,
    /// Which of the admin credentials under the cluster URL to use.
    pub admin_user: AdminUser,
    /// Bound on reaching one server: TCP, TLS and SASL each.
    pub connect_timeout: Option<Duration>,
    /// Bound on one request.
    pub request_timeout: Option<Duration>,
    pub isolation_level: Option<IsolationLevel>,
}

/// TLS settings. The CA, the client certificate and the client key may each be given as PEM text or as a file, but not as both.
#[derive(Clone, Default, PartialEq)]
pub struct TlsSettings {
    pub ca_pem: Option<String>,
    pub ca_file: Option<PathBuf>,
    /// Trusts the authorities of this machine, instead of a CA.
    pub system_ca: bool,
    pub client_cert_pem: Option<String>,
    pub client_cert_file: Option<PathBuf>,
    pub client_key_pem: Option<Secret>,
    pub client_key_file: Option<PathBuf>,
    /// Name that the server's certificate must carry, when it is not the host that is dialled.
    pub server_name: Option<String>,
}

/// Leaves out the PEM texts, because even a certificate's text may contain the private key.
impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |is_given: bool| if is_given { "given" } else { "none" };
        f.debug_struct("TlsSettings")
            .field("ca_pem", &text(self.ca_pem.is_some()))
            .field("ca_file", &self.ca_file)
            .field("system_ca", &self.system_ca)
            .field("client_cert_pem", &text(self.client_cert_pem.is_some()))
            .field("client_cert_file", &self.client_cert_file)
            .field("client_key_pem", &text(self.client_key_pem.is_some()))
            .field("client_key_file", &self.client_key_file)
            .field("server_name", &self.server_name)
            .finish()
    }
}

/// An admin credential under the cluster URL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AdminUser {
    /// `admin/admin.json`, for people.
    #[default]
    Admin,
    /// `admin/terraform.json`, for the provider.
    Terraform,
}

impl AdminUser {
    pub(crate) fn file(self) -> &'static str {
        match self {
            Self::Admin => "admin/admin.json",
            Self::Terraform => "admin/terraform.json",
        }
    }
}

impl TlsSettings {
    pub(crate) fn has_ca(&self) -> bool {
        self.ca_pem.is_some() || self.ca_file.is_some() || self.system_ca
    }

    pub fn has_client_certificate(&self) -> bool {
        self.client_cert_pem.is_some() || self.client_cert_file.is_some()
    }
}

impl Settings {
    /// Reads the `LOCKGATE_…` variables, which `env` looks up by name. Empty ones count as not set.
    pub fn from_env(env: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let get = |name: &str| clean_variable(&env(name)?);
        let path = |name: &str| get(name).map(PathBuf::from);

        let system_ca = match get("LOCKGATE_TLS_SYSTEM_CA").as_deref() {
            Some("true") => true,
            Some("false") | None => false,
            Some(_) => {
                return Err(Error::Settings("The variable LOCKGATE_TLS_SYSTEM_CA must be true or false.".to_owned()));
            }
        };
        let tls = TlsSettings {
            ca_pem: get("LOCKGATE_TLS_CA_PEM"),
            ca_file: path("LOCKGATE_TLS_CA_FILE"),
            system_ca,
            client_cert_pem: get("LOCKGATE_TLS_CLIENT_CERT_PEM"),
            client_cert_file: path("LOCKGATE_TLS_CLIENT_CERT_FILE"),
            client_key_pem: get("LOCKGATE_TLS_CLIENT_KEY_PEM").map(Secret::from),
            client_key_file: path("LOCKGATE_TLS_CLIENT_KEY_FILE"),
            server_name: get("LOCKGATE_TLS_SERVER_NAME"),
        };

        let servers = get("LOCKGATE_BOOTSTRAP_SERVERS");
        Ok(Self {
            cluster: get("LOCKGATE_CLUSTER"),
            listener: get("LOCKGATE_LISTENER"),
            bootstrap_servers: servers.as_deref().map(split_servers),
            allows_plaintext_login: servers.as_deref().is_some_and(names_sasl_plaintext),
            tls: if tls == TlsSettings::default() { None } else { Some(tls) },
            sasl: SaslSettings::from_env(get)?,
            ssh: SshTunnel::from_env(get)?,
            ..Self::default()
        })
    }

    /// Completes these settings from `env`, without mixing values that were meant for different clusters:
    ///
    /// - If `self` has a cluster URL, the environment's servers, TLS and SASL are ignored.
    /// - If `self` has servers, the environment's cluster URL is ignored. So it is if `self` has TLS or SASL, and the environment
    ///   has servers.
    /// - TLS settings come either all from `self` or all from the environment.
    /// - So do SASL settings, except that the environment may fill the gaps in a login of the same user and kind.
    /// - SSH settings and the listener are always merged, because they do not name a cluster.
    pub fn or(mut self, mut env: Settings) -> Result<Self> {
        let ssh = SshTunnel::merge(self.ssh.take(), env.ssh.take())?;
        let has_own_listener = self.listener.is_some();
        let listener = self.listener.take().or(env.listener.take());

        let merged = Self { ssh, listener, ..self.or_cluster(env) };
        if has_own_listener && merged.cluster.is_none() && merged.bootstrap_servers.is_some() {
            return Err(Error::Settings(
                "A listener is looked up under a cluster URL: set that too, or keep only the bootstrap servers."
                    .to_owned(),
            ));
        }
        Ok(merged)
    }

    /// The part of [`Self::or`] that merges cluster URL, servers, TLS and SASL.
    fn or_cluster(mut self, env: Settings) -> Self {
        if self.cluster.is_some() {
            if let (Some(own), Some(from_env)) = (&self.sasl, env.sasl) {
                self.sasl = Some(own.clone().or(from_env));
            }
            return self;
        }

        if self.bootstrap_servers.is_none() {
            let has_own_security = self.tls.is_some() || self.sasl.is_some();
            if !has_own_security || env.bootstrap_servers.is_none() {
                self.cluster = env.cluster;
            }
            self.bootstrap_servers = env.bootstrap_servers;
            self.allows_plaintext_login |= env.allows_plaintext_login;
        }

        self.tls = self.tls.or(env.tls);
        self.sasl = match (self.sasl, env.sasl) {
            (Some(own), Some(from_env)) => Some(SaslSettings::or(own, from_env)),
            (Some(only), None) | (None, Some(only)) => Some(only),
            (None, None) => None,
        };
        self
    }

    /// Whether these settings have a login of their own, so that a cluster URL has to provide none.
    pub fn has_login(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(TlsSettings::has_client_certificate)
    }

    /// The cluster URL, with the identity for its bucket.
    pub fn cluster_url(&self) -> Result<Option<ClusterUrl>> {
        let url: Option<ClusterUrl> = self.cluster.as_deref().map(str::parse).transpose()?;
        Ok(url.map(|url| url.with_aws_identity(self.aws.clone())))
    }

    pub fn is_empty(&self) -> bool {
        self.cluster.is_none() && self.bootstrap_servers.is_none()
    }
}

/// Removes the line end that a file of variables from Windows leaves in a value. Returns `None` if the value is then empty.
fn clean_variable(value: &str) -> Option<String> {
    let value = value.trim_end_matches(['\r', '\n']);
    if value.is_empty() { None } else { Some(value.to_owned()) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    ReadUncommitted,
    ReadCommitted,
}
#[cfg(test)]
mod tests {
    use super::*;

    fn env(pairs: &[(&str, &str)]) -> Settings {
        Settings::from_env(|name| pairs.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()))
            .expect("valid variables")
    }

    fn servers(list: &str) -> Settings {
        Settings { bootstrap_servers: Some(split_servers(list)), ..Settings::default() }
    }

    #[test]
    fn from_env_trims_line_ends() {
        let sasl =
            env(&[("LOCKGATE_SASL_PASSWORD", "secret \r\n"), ("LOCKGATE_SASL_USERNAME", "\r")]).sasl.expect("sasl");
        assert_eq!((sasl.username, sasl.password), (None, Some("secret ".into())));
    }

    #[test]
    fn or_fills_empty_settings_from_variables() {
        let merged = Settings::default().or(env(&[("LOCKGATE_CLUSTER", "file:///c")])).expect("no conflict");
        assert_eq!(merged.cluster.as_deref(), Some("file:///c"));
        let merged = Settings::default()
            .or(env(&[("LOCKGATE_BOOTSTRAP_SERVERS", "a:1, b:2"), ("LOCKGATE_TLS_CA_FILE", "/ca")]))
            .expect("no conflict");
        assert_eq!(merged.bootstrap_servers, Some(vec!["a:1".into(), "b:2".into()]));
        assert_eq!(merged.tls.expect("tls").ca_file, Some("/ca".into()));
    }

    #[test]
    fn or_with_cluster_ignores_variables() {
        let given = Settings { cluster: Some("file:///given".into()), ..Settings::default() };
        let merged = given
            .clone()
            .or(env(&[
                ("LOCKGATE_BOOTSTRAP_SERVERS", "a:1"),
                ("LOCKGATE_SASL_PASSWORD", "x"),
                ("LOCKGATE_CLUSTER", "file:///e"),
            ]))
            .expect("no conflict");
        assert_eq!(merged, given);
    }

    #[test]
    fn or_takes_ssh_variables_beside_every_cluster() {
        let variables = || env(&[("LOCKGATE_SSH", "admin@bastion"), ("LOCKGATE_CLUSTER", "file:///e")]);
        for given in
            [Settings::default(), servers("a:1"), Settings { cluster: Some("file:///c".into()), ..Settings::default() }]
        {
            assert_eq!(given.or(variables()).expect("no conflict").ssh, variables().ssh);
        }
        assert!(variables().ssh.is_some());
    }

    #[test]
    fn or_with_servers_ignores_cluster_variable() {
        let merged = servers("a:1").or(env(&[("LOCKGATE_CLUSTER", "file:///e")])).expect("no conflict");
        assert_eq!(merged.cluster, None);
        let user = SaslSettings { username: Some("alice".into()), ..SaslSettings::default() };
        let alone = Settings { sasl: Some(user), ..Settings::default() };
        let merged = alone.clone().or(env(&[("LOCKGATE_CLUSTER", "file:///e")])).expect("no conflict");
        assert_eq!((merged.cluster.as_deref(), merged.has_login()), (Some("file:///e"), true));
        let both = env(&[("LOCKGATE_CLUSTER", "file:///e"), ("LOCKGATE_BOOTSTRAP_SERVERS", "a:1")]);
        assert_eq!(alone.or(both).expect("no conflict").cluster, None);
    }

    #[test]
    fn or_takes_password_for_the_same_user_only() {
        let given = |user: &str| Settings {
            sasl: Some(SaslSettings { username: Some(user.into()), ..SaslSettings::default() }),
            ..servers("a:1")
        };
        let variables = || env(&[("LOCKGATE_SASL_USERNAME", "alice"), ("LOCKGATE_SASL_PASSWORD", "secret")]);
        let alice = given("alice").or(variables()).expect("no conflict");
        assert_eq!(alice.sasl.expect("sasl").password, Some("secret".into()));
        let bob = given("bob").or(variables()).expect("no conflict");
        assert_eq!(bob.sasl.expect("sasl").password, None);
    }

    #[test]
    fn or_allows_a_plaintext_login_only_at_the_servers_that_name_it() {
        let variables = || env(&[("LOCKGATE_BOOTSTRAP_SERVERS", "sasl_plaintext://a:1")]);
        let login = Settings { sasl: Some(SaslSettings::default()), ..Settings::default() };
        assert!(login.or(variables()).expect("no conflict").allows_plaintext_login);
        assert!(!servers("b:1").or(variables()).expect("no conflict").allows_plaintext_login);
    }

    #[test]
    fn or_takes_tls_settings_from_one_source() {
        let given = Settings {
            tls: Some(TlsSettings { ca_file: Some("/given".into()), ..TlsSettings::default() }),
            ..servers("a:1")
        };
        let merged = given.or(env(&[("LOCKGATE_TLS_SERVER_NAME", "other")])).expect("no conflict");
        assert_eq!(merged.tls.expect("tls").server_name, None);
    }

    #[test]
    fn or_completes_a_login_beside_a_cluster() {
        let given = Settings {
            cluster: Some("file:///c".into()),
            sasl: Some(SaslSettings { username: Some("u".into()), ..SaslSettings::default() }),
            ..Settings::default()
        };
        let merged = given.or(env(&[("LOCKGATE_SASL_PASSWORD", "secret")])).expect("no conflict");
        assert_eq!(merged.sasl.expect("sasl").password, Some("secret".into()));
    }

    #[test]
    fn or_refuses_a_listener_beside_servers_unless_it_is_a_variable() {
        let given = Settings { listener: Some("company".into()), ..servers("a:1") };
        let error = given.or(Settings::default()).expect_err("no cluster").to_string();
        assert!(error.contains("under a cluster URL"), "{error}");
        servers("a:1").or(env(&[("LOCKGATE_LISTENER", "company")])).expect("unused");
    }

    #[test]
    fn debug_hides_secrets() {
        let settings = env(&[
            ("LOCKGATE_SASL_PASSWORD", "hunter2"),
            ("LOCKGATE_TLS_CLIENT_KEY_PEM", "hunter2"),
            ("LOCKGATE_TLS_CLIENT_CERT_PEM", "hunter2"),
            ("LOCKGATE_SSH_PRIVATE_KEY", "hunter2"),
            ("LOCKGATE_SSH_PASSPHRASE", "hunter2"),
            ("LOCKGATE_BOOTSTRAP_SERVERS", "a:1"),
        ]);
        assert!(!format!("{settings:?}").contains("hunter2"));
    }

    #[test]
    fn from_env_error_names_known_mechanisms() {
        let error = Settings::from_env(|name| (name == "LOCKGATE_SASL_MECHANISM").then(|| "NTLM".into()))
            .expect_err("refused")
            .to_string();
        assert!(error.contains("SCRAM-SHA-512") && error.contains("NTLM"), "{error}");
    }
}
