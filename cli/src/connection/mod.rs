//! Flags for the connection to a cluster. Flags override the properties file, and the environment fills in the rest.

mod sasl;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Once;

use clap::Args;
use lockgate_client::properties::Properties;
use lockgate_client::{Admin, LoginMechanism, Profile, SaslSettings, Settings, SshAddress, SshTunnel, TlsSettings};

use self::sasl::SaslArgs;
use super::failure::{CliError, CliResult};

/// How to reach a cluster: `--cluster`, or servers with TLS and SASL, or a properties file; else the LOCKGATE_
/// variables.
#[derive(Debug, Clone, Default, PartialEq, Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// Cluster URL (s3://bucket/prefix, az://account/container/prefix, gs://bucket/prefix, file:///path): servers, CA
    /// and admin credential come from there [env: LOCKGATE_CLUSTER]
    #[arg(long, global = true, hide_short_help = true, value_name = "URL")]
    cluster: Option<String>,
    /// Listener under the cluster URL, whose addresses and CA are used; by default the first one in its
    /// public/cluster.json [env: LOCKGATE_LISTENER]
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    listener: Option<String>,
    /// `host:port` of the listeners of this machine's broker, by name, if the command uses that broker.
    #[arg(skip)]
    pub local_addresses: BTreeMap<String, String>,
    /// Servers to try, as host:port,host:port; SASL_PLAINTEXT://host:port allows a login without TLS [env:
    /// LOCKGATE_BOOTSTRAP_SERVERS]
    #[arg(long, global = true, hide_short_help = true, value_name = "SERVERS")]
    bootstrap_servers: Option<String>,
    /// Config file of a Java or librdkafka client with the connection settings
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", conflicts_with = "cluster")]
    properties: Option<PathBuf>,
    /// Use TLS (implied by the other TLS settings)
    #[arg(long, global = true, hide_short_help = true)]
    tls: bool,
    /// CA that signed the servers' certificates; it replaces the one under a cluster URL [env: LOCKGATE_TLS_CA_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    tls_ca_file: Option<PathBuf>,
    /// Trust the authorities of this machine, instead of a CA file [env: LOCKGATE_TLS_SYSTEM_CA=true]
    #[arg(long, global = true, hide_short_help = true, conflicts_with = "tls_ca_file")]
    tls_system_ca: bool,
    /// Client certificate [env: LOCKGATE_TLS_CLIENT_CERT_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    tls_client_cert_file: Option<PathBuf>,
    /// Key of the client certificate [env: LOCKGATE_TLS_CLIENT_KEY_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    tls_client_key_file: Option<PathBuf>,
    /// Host name in the servers' certificates, if it differs from the address [env: LOCKGATE_TLS_SERVER_NAME]
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    tls_server_name: Option<String>,
    #[command(flatten)]
    sasl: SaslArgs,
    /// SSH host through which all brokers are reached, as user@host:port or as a name in ~/.ssh/config [env:
    /// LOCKGATE_SSH]
    #[arg(long, global = true, hide_short_help = true, value_name = "HOST")]
    ssh: Option<SshAddress>,
    /// Private key for the SSH host, if neither the agent nor ~/.ssh has it [env: LOCKGATE_SSH_PRIVATE_KEY_FILE]; its
    /// passphrase comes from LOCKGATE_SSH_PASSPHRASE
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    ssh_private_key_file: Option<PathBuf>,
}

impl ConnectionArgs {
    pub fn is_given(&self) -> bool {
        *self != Self::default()
    }

    /// Whether there is any connection flag other than `--listener`.
    pub fn names_cluster_or_login(&self) -> bool {
        Self { listener: None, ..self.clone() }.is_given()
    }

    /// This may read the servers, CA and login under the cluster's URL.
    pub(super) async fn profile(&self) -> CliResult<Profile> {
        Ok(Profile::from_settings(self.resolved()?).await?)
    }

    /// Connects at once, so that wrong settings are reported before the command does anything.
    pub async fn admin(&self) -> CliResult<Admin> {
        Ok(Admin::open(self.resolved()?).await?)
    }

    /// Connects with the first request, for commands that wait for a cluster.
    pub(super) async fn admin_unconnected(&self) -> CliResult<Admin> {
        Ok(Admin::new(self.profile().await?))
    }

    /// The settings from flags and files. Missing ones are taken from the environment.
    pub(super) fn resolved(&self) -> CliResult<Settings> {
        let explicit_settings = self.settings()?;
        let environment_settings = Settings::from_env(|name| std::env::var(name).ok())?;
        let Some(path) = &self.properties else { return complete_flags(explicit_settings, environment_settings) };
        let settings = explicit_settings.or(environment_settings)?;

        // A file that was written for Kafka's tools may lack the servers, because those tools take them from a flag.
        if settings.is_empty() {
            let missing = format!("{} has no bootstrap.servers: add it, or give --bootstrap-servers.", path.display());
            return Err(CliError::Text(missing));
        }
        // Without `--sasl-username`, the login was expected in the file, so the error for a missing one names the file.
        if let Some(sasl) = &settings.sasl
            && self.sasl.sasl_username.is_none()
        {
            require_login(path, sasl)?;
        }
        Ok(settings)
    }

    /// The settings from the properties file and the flags, without those of the environment.
    fn settings(&self) -> CliResult<Settings> {
        let mut settings = match &self.properties {
            Some(path) => load_properties(path)?,
            None => Settings::default(),
        };

        settings.cluster = self.cluster.clone();
        settings.listener = self.listener.clone();
        settings.local_addresses = self.local_addresses.clone();
        if let Some(list) = &self.bootstrap_servers {
            settings.bootstrap_servers = Some(lockgate_client::split_servers(list));
            settings.allows_plaintext_login |= lockgate_client::names_sasl_plaintext(list);
        }
        self.add_tls(&mut settings.tls);
        self.sasl.apply(&mut settings.sasl)?;
        settings.ssh = self.ssh();
        Ok(settings)
    }

    fn ssh(&self) -> Option<SshTunnel> {
        let mut tunnel = SshTunnel { address: self.ssh.clone(), ..SshTunnel::default() };
        tunnel.settings.private_key_file = self.ssh_private_key_file.clone();
        if tunnel == SshTunnel::default() { None } else { Some(tunnel) }
    }

    /// `tls` holds the TLS settings of the properties file, if it has any.
    fn add_tls(&self, tls: &mut Option<TlsSettings>) {
        let has_tls_settings = self.tls_ca_file.is_some()
            || self.tls_system_ca
            || self.tls_client_cert_file.is_some()
            || self.tls_client_key_file.is_some()
            || self.tls_server_name.is_some();
        if has_tls_settings {
            self.override_tls(tls.get_or_insert_default());
            return;
        }

        // --tls alone turns TLS on with defaults. If the environment has a CA, `tls` stays unset instead, so that the
        // environment's TLS settings apply.
        if self.tls && tls.is_none() && !environment_has_ca() {
            *tls = Some(TlsSettings::default());
        }
    }

    /// Each flag overrides the same setting of the properties file, whether that was given as a file or as PEM text.
    fn override_tls(&self, tls: &mut TlsSettings) {
        if self.tls_system_ca {
            tls.system_ca = true;
            tls.ca_file = None;
            tls.ca_pem = None;
        }
        if let Some(file) = &self.tls_ca_file {
            tls.ca_file = Some(file.clone());
            tls.ca_pem = None;
        }
        if let Some(file) = &self.tls_client_cert_file {
            tls.client_cert_file = Some(file.clone());
            tls.client_cert_pem = None;
        }
        if let Some(file) = &self.tls_client_key_file {
            tls.client_key_file = Some(file.clone());
            tls.client_key_pem = None;
        }
        if self.tls_server_name.is_some() {
            tls.server_name = self.tls_server_name.clone();
        }
    }
}

fn complete_flags(mut flags: Settings, environment: Settings) -> CliResult<Settings> {
    // Some commands resolve their settings twice, but the note is printed once.
    static NOTE: Once = Once::new();

    // A server name without a CA can only be meant for the cluster, which has one.
    let has_only_server_name = flags.tls.as_ref().is_some_and(|tls| {
        tls.server_name.is_some()
            && *tls == TlsSettings { server_name: tls.server_name.clone(), ..TlsSettings::default() }
    });
    if has_only_server_name && flags.cluster.is_none() && flags.sasl.is_none() {
        flags.cluster.clone_from(&environment.cluster);
    }

    // Servers alone may be those of another cluster, such as a Kafka without TLS.
    let has_cluster_variable = environment.cluster.is_some();
    let settings = flags.or(environment)?;
    let is_anonymous = settings.cluster.is_none() && settings.tls.is_none() && settings.sasl.is_none();
    if has_cluster_variable && is_anonymous {
        NOTE.call_once(|| {
            eprintln!(
                "Note: --bootstrap-servers replaces LOCKGATE_CLUSTER, so there is no TLS and no login. Add --cluster for the \
                 cluster's own."
            );
        });
    }
    Ok(settings)
}

fn load_properties(path: &Path) -> CliResult<Settings> {
    // Some commands resolve their settings twice, but the note is printed once.
    static NOTE: Once = Once::new();

    let Properties { settings, unused } = lockgate_client::properties::load(path)?;
    if let Some(keys) = unused {
        NOTE.call_once(|| eprintln!("Note: these settings of {} have no effect here: {keys}.", path.display()));
    }
    Ok(settings)
}

fn environment_has_ca() -> bool {
    std::env::var_os("LOCKGATE_TLS_CA_FILE").is_some()
        || std::env::var_os("LOCKGATE_TLS_CA_PEM").is_some()
        || std::env::var_os("LOCKGATE_TLS_SYSTEM_CA").is_some_and(|value| value == "true")
}

/// Fails if a properties file asks for SASL, and neither it nor the environment has a user and a password.
fn require_login(path: &Path, sasl: &SaslSettings) -> CliResult {
    if !matches!(sasl.mechanism(), LoginMechanism::Password(_)) {
        return Ok(());
    }
    if sasl.username.is_some() && sasl.password.is_some() {
        return Ok(());
    }

    let missing = if sasl.username.is_none() { "username" } else { "password" };
    Err(CliError::Text(format!(
        "{} has no {missing} in sasl.jaas.config (librdkafka: sasl.{missing}). Add it, or give --sasl-username and \
         --sasl-password-file. The setting needs one line, or a backslash at the end of each line but the last:\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"NAME\" password=\"PASSWORD\";",
        path.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_properties_file() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let file = dir.path().join("client.properties");
        std::fs::write(
            &file,
            "bootstrap.servers=file:1\nsecurity.protocol=SASL_SSL\nssl.ca.location=/file-ca\nsasl.username=alice\nsasl.password=x",
        )
        .expect("written");
        let args = ConnectionArgs {
            properties: Some(file),
            bootstrap_servers: Some("flag:1".into()),
            sasl: SaslArgs { sasl_username: Some("bob".into()), ..SaslArgs::default() },
            ..ConnectionArgs::default()
        };
        let settings = args.settings().expect("valid");
        assert_eq!(settings.bootstrap_servers, Some(vec!["flag:1".into()]));
        assert_eq!(settings.tls.expect("tls").ca_file, Some("/file-ca".into()));
        let sasl = settings.sasl.expect("sasl");
        assert_eq!((sasl.username.as_deref(), sasl.password), (Some("bob"), None));
    }

    #[test]
    fn servers_are_those_of_the_environments_cluster_only_with_a_server_name() {
        let cluster_of = |tls_server_name: Option<String>| {
            let args = ConnectionArgs {
                bootstrap_servers: Some("flag:1".into()),
                tls_server_name,
                ..ConnectionArgs::default()
            };
            let environment = Settings { cluster: Some("file:///data".into()), ..Settings::default() };
            complete_flags(args.settings().expect("valid"), environment).expect("valid").cluster
        };
        assert_eq!(cluster_of(Some("broker".into())).as_deref(), Some("file:///data"));
        assert_eq!(cluster_of(None), None);
    }

    #[test]
    fn password_file_may_end_with_newline() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let file = dir.path().join("password");
        std::fs::write(&file, "s3cret \n").expect("written");
        let args = ConnectionArgs {
            sasl: SaslArgs { sasl_username: Some("bob".into()), sasl_password_file: Some(file), ..SaslArgs::default() },
            ..ConnectionArgs::default()
        };
        let sasl = args.settings().expect("valid").sasl.expect("sasl");
        assert_eq!(sasl.password.expect("password").expose(), "s3cret ");
    }
}
