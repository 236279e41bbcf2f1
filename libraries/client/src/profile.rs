//! A [`Profile`]: everything needed to open a connection, read and checked.
//!
//! A profile comes either from the files under a cluster URL, or from bootstrap servers with TLS and SASL settings.
//! It may have several logins, which are tried in turn. An `attempt` is the index of one of them.

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use lockgate_bucket::{AwsIdentity, ClusterUrl};
use lockgate_common::Secret;
use lockgate_common::listeners::{ClusterDescription, ListenerTrust, PublishedListener};
use lockgate_common::pem;
use lockgate_common::pem::PemError;
use lockgate_common::text;

use crate::connection::{
    AddressFilter, ConnectionSettings, DecodeLimits, InProcessBroker, Login, TlsCredentials, system_authorities,
};
use crate::discovery;
use crate::error::{Error, Result};
use crate::login::SaslSettings;
use crate::servers::{check_protocol, parse_servers};
use crate::settings::{AdminUser, Settings, TlsSettings};
use crate::tunnel::SharedSshSession;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ALLOW_ANY_ADDRESS: AddressFilter = |_| true;
/// The index of the login that is tried first.
pub(crate) const FIRST_ATTEMPT: usize = 0;

/// Addresses of the servers, and the credentials of both sides.
#[derive(Clone, Debug)]
pub struct Profile {
    servers: Vec<String>,
    /// Whether the first of `servers` is only valid on this machine.
    has_local_server: bool,
    /// `None` unless `servers` are the ones under the cluster URL.
    listener: Option<ChosenListener>,
    tls: Option<TlsCredentials>,
    /// Whether `tls` trusts the system's certificate authorities, instead of a configured CA.
    has_system_ca: bool,
    /// The listener whose published CAs are in `tls`. `None` if the CAs come from elsewhere.
    followed_listener: Option<String>,
    /// The logins to try, in order. Empty means no SASL.
    logins: Vec<Login>,
    /// The user whose file under the cluster URL has provided `logins`. `None` if they come from elsewhere.
    admin_user: Option<AdminUser>,
    cluster: Option<ClusterUrl>,
    cluster_id: Option<String>,
    /// The SSH session through which the servers are reached. `None` for direct connections.
    pub(crate) ssh: Option<SharedSshSession>,
    /// A broker in this process, which is used instead of `servers`.
    pub(crate) in_process: Option<InProcessBroker>,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
}

/// The published listener that a profile uses.
#[derive(Clone, Debug)]
pub struct ChosenListener {
    pub published: PublishedListener,
    /// The names of the cluster's other listeners that have SASL.
    pub alternatives: Vec<String>,
}

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    pub mechanism: SaslMechanism,
    pub username: String,
    pub password: Secret,
}

/// SASL mechanisms that carry a name and a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl SaslMechanism {
    /// All mechanisms, the strongest first.
    pub const BY_STRENGTH: [Self; 3] = [Self::ScramSha512, Self::ScramSha256, Self::Plain];

    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

impl fmt::Display for SaslMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for SaslMechanism {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::BY_STRENGTH
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("{text:?} is not one of PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512"))
    }
}

impl Profile {
    /// Fills `settings` from the process's environment, then finds and reads everything they name.
    pub async fn resolve(settings: Settings) -> Result<Self> {
        let env = Settings::from_env(|name| std::env::var(name).ok())?;
        Self::from_settings(settings.or(env)?).await
    }

    /// Finds and reads everything that the settings name, without the process's environment.
    pub async fn from_settings(settings: Settings) -> Result<Self> {
        let admin_user = if settings.has_login() { None } else { Some(settings.admin_user) };
        Self::load(settings, admin_user).await
    }

    /// Like [`Self::from_settings`], but reads only `public/` under a cluster URL. So the profile may have no login.
    pub async fn without_admin(settings: Settings) -> Result<Self> {
        Self::load(settings, None).await
    }

    async fn load(settings: Settings, admin_user: Option<AdminUser>) -> Result<Self> {
        let connect_timeout = settings.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
        let request_timeout = settings.request_timeout.unwrap_or(REQUEST_TIMEOUT).max(connect_timeout);

        let cluster = settings.cluster_url()?;
        let ssh = match &settings.ssh {
            Some(tunnel) => Some(SharedSshSession::new(tunnel.clone(), cluster.clone())?),
            None => None,
        };

        let profile = match cluster {
            Some(url) => Self::from_cluster(url, &settings, admin_user).await?,
            None => Self::from_servers(&settings).await?,
        };
        let servers = parse_servers(&profile.servers)?;
        Ok(Self { servers, ssh, connect_timeout, request_timeout, ..profile })
    }

    /// Reads a listener with its CA under the cluster URL, and the credentials of `admin_user`. The caller sets SSH and the
    /// timeouts.
    async fn from_cluster(url: ClusterUrl, settings: &Settings, admin_user: Option<AdminUser>) -> Result<Self> {
        let files = discovery::discover(&url, admin_user).await?;
        let own_servers = settings.bootstrap_servers.as_deref().unwrap_or_default();
        let listener = discovery::choose_listener(&files.description, settings.listener.as_deref(), own_servers)?;
        check_login_fits(&listener, settings, admin_user)?;

        let mut tls_settings = settings.tls.clone().unwrap_or_default();
        if !tls_settings.has_ca() && listener.trust == ListenerTrust::of_system() {
            tls_settings.system_ca = true;
        }
        let followed_listener = if tls_settings.has_ca() { None } else { Some(listener.name.clone()) };
        let ca_pem = if tls_settings.has_ca() {
            load_ca(&tls_settings)?
        } else {
            discovery::trusted_pem(&listener.trust, &files.ca_pem)
        };
        let tls = if listener.has_tls() { Some(load_tls(&tls_settings, ca_pem)?) } else { None };

        let logins = match &settings.sasl {
            Some(sasl) => vec![sasl.login(&settings.aws, ALLOW_ANY_ADDRESS)?],
            None => files.credentials.into_iter().map(Login::Password).collect(),
        };

        let mut servers = servers_to_try(settings, &listener, &files.description);
        let mut has_local_server = false;
        if own_servers.is_empty()
            && let Some(address) = settings.local_addresses.get(&listener.name)
            && !servers.contains(address)
        {
            servers.insert(0, address.clone());
            has_local_server = true;
        }

        let others = files.description.listeners.iter().filter(|other| other.has_sasl() && other.name != listener.name);
        let alternatives = others.map(|other| other.name.clone()).collect();
        Ok(Self {
            servers,
            has_local_server,
            listener: own_servers.is_empty().then_some(ChosenListener { published: listener, alternatives }),
            tls,
            has_system_ca: tls_settings.system_ca,
            followed_listener,
            logins,
            admin_user,
            cluster: Some(url),
            cluster_id: Some(files.description.cluster_id),
            ssh: None,
            in_process: None,
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
        })
    }

    /// Uses the bootstrap servers, TLS and SASL of `settings`. The caller sets SSH and the timeouts.
    async fn from_servers(settings: &Settings) -> Result<Self> {
        let servers = settings.bootstrap_servers.clone().unwrap_or_default();
        if servers.is_empty() {
            return Err(Error::Settings(
                "No cluster is configured: give a cluster URL (LOCKGATE_CLUSTER), or bootstrap servers \
                 (LOCKGATE_BOOTSTRAP_SERVERS) with TLS and SASL."
                    .to_owned(),
            ));
        }
        check_protocol(&servers, settings)?;

        let tls = match &settings.tls {
            Some(tls) => Some(load_tls(tls, load_ca(tls)?)?),
            None => None,
        };
        let logins = match &settings.sasl {
            Some(sasl) => vec![sasl.login(&settings.aws, ALLOW_ANY_ADDRESS)?],
            None => Vec::new(),
        };
        if !logins.is_empty() && tls.is_none() && !settings.allows_plaintext_login {
            return Err(Error::Settings(
                "A login needs TLS: set the CA (--tls-ca-file, tls.ca_file), or trust the system's authorities \
                 (--tls-system-ca, tls.system_ca). To log in unencrypted, write the servers as SASL_PLAINTEXT://host:port."
                    .to_owned(),
            ));
        }

        Ok(Self {
            servers,
            has_local_server: false,
            listener: None,
            tls,
            has_system_ca: settings.tls.as_ref().is_some_and(|tls| tls.system_ca),
            followed_listener: None,
            logins,
            admin_user: None,
            cluster: None,
            cluster_id: None,
            ssh: None,
            in_process: None,
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
        })
    }

    /// A broker in this process. `connect` returns a connection that is authenticated already.
    pub fn in_process(connect: impl Fn() -> tokio::io::DuplexStream + Send + Sync + 'static) -> Self {
        Self {
            servers: vec!["the broker".to_owned()],
            has_local_server: false,
            listener: None,
            tls: None,
            has_system_ca: false,
            followed_listener: None,
            logins: Vec::new(),
            admin_user: None,
            cluster: None,
            cluster_id: None,
            ssh: None,
            in_process: Some(InProcessBroker(std::sync::Arc::new(connect))),
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
        }
    }

    /// A profile for another user, with the same servers, TLS settings and SSH session.
    pub fn with_user(&self, sasl: &SaslSettings) -> Result<Self> {
        let logins = vec![sasl.login(&AwsIdentity::default(), ALLOW_ANY_ADDRESS)?];
        Ok(Self { logins, admin_user: None, ..self.clone() })
    }

    /// This profile with the passwords that are now under the cluster URL. `None` if they have not changed, or if the profile
    /// has another login.
    pub(crate) async fn after_rotation(&self) -> Result<Option<Self>> {
        let (Some(url), Some(user)) = (&self.cluster, self.admin_user) else { return Ok(None) };
        let files = discovery::discover(url, Some(user)).await?;

        let logins = files.credentials.into_iter().map(Login::Password).collect();
        let profile = Self { logins, ..self.clone() };
        // Another cluster may have taken over the URL, and a change that was meant for this one must not reach it.
        let is_same_cluster = self.cluster_id == Some(files.description.cluster_id);
        Ok(if is_same_cluster && !profile.has_credentials_of(self) { Some(profile) } else { None })
    }

    /// This profile with the CAs that are now published for its listener. `None` if they have not changed or cannot be read, or if
    /// the profile has its CAs from elsewhere.
    pub(crate) async fn after_ca_change(&self) -> Option<Self> {
        let name = self.followed_listener.as_deref()?;
        let tls = self.tls.as_ref()?;
        let files = discovery::discover(self.cluster.as_ref()?, None).await.ok()?;
        let listener = discovery::choose_listener(&files.description, Some(name), &[]).ok()?;

        let ca_pem = discovery::trusted_pem(&listener.trust, &files.ca_pem);
        let is_same_cluster = self.cluster_id == Some(files.description.cluster_id);
        if !is_same_cluster || !listener.has_tls() || ca_pem == tls.ca_pem {
            return None;
        }
        Some(Self { tls: Some(TlsCredentials { ca_pem, ..tls.clone() }), ..self.clone() })
    }

    /// The addresses to try, in order.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// The addresses to try from another machine.
    pub(crate) fn remote_servers(&self) -> &[String] {
        if self.has_local_server { &self.servers[1..] } else { &self.servers }
    }

    /// The addresses to give to applications. Unlike [`Self::servers`], they belong to one listener.
    pub fn application_servers(&self) -> &[String] {
        match &self.listener {
            Some(listener) => &listener.published.addresses,
            None => &self.servers,
        }
    }

    pub fn listener(&self) -> Option<&ChosenListener> {
        self.listener.as_ref()
    }

    /// The cluster id that is stored under the cluster URL. `None` without such a URL.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    pub fn cluster(&self) -> Option<&ClusterUrl> {
        self.cluster.as_ref()
    }

    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The CA that the servers' certificates are checked against, unless those are the system's authorities.
    pub fn ca_pem(&self) -> Option<&str> {
        if self.has_system_ca {
            return None;
        }
        self.tls.as_ref().map(|tls| tls.ca_pem.as_str())
    }

    /// The user name of the first login, if that login has a password. For other logins, the broker chooses the name.
    pub fn username(&self) -> Option<&str> {
        self.credential(FIRST_ATTEMPT).map(|credential| credential.username.as_str())
    }

    /// Whether both profiles have the same password credentials in the same order. Other kinds of login are not compared.
    pub(crate) fn has_credentials_of(&self, other: &Self) -> bool {
        let attempts = self.attempts().max(other.attempts());
        (0..attempts).all(|attempt| self.credential(attempt) == other.credential(attempt))
    }

    /// The number of logins to try. Without SASL there is still one attempt.
    pub(crate) fn attempts(&self) -> usize {
        self.logins.len().max(1)
    }

    pub(crate) fn tls(&self) -> Option<&TlsCredentials> {
        self.tls.as_ref()
    }

    pub(crate) fn login(&self, attempt: usize) -> Option<&Login> {
        self.logins.get(attempt)
    }

    /// The name and password of the attempt, if it has those.
    pub(crate) fn credential(&self, attempt: usize) -> Option<&Credential> {
        match self.login(attempt)? {
            Login::Password(credential) => Some(credential),
            Login::Token(_) | Login::Msk(_) | Login::Kerberos(_) => None,
        }
    }

    /// The login that the local proxy performs in place of krafka. `None` if there is no login, or if it has a
    /// password, which krafka handles itself.
    ///
    /// Kerberos needs the proxy, because krafka lacks it. Tokens and AWS IAM use it too, so that they are implemented only once.
    pub(crate) fn relayed_login(&self) -> Option<&Login> {
        self.login(FIRST_ATTEMPT).filter(|login| !matches!(login, Login::Password(_)))
    }

    /// User and mechanism of the attempt.
    pub(crate) fn user(&self, attempt: usize) -> Option<(&str, &'static str)> {
        self.login(attempt).map(|login| (login.user(), login.mechanism()))
    }

    pub(crate) fn connection_settings(&self, attempt: usize) -> ConnectionSettings<'_> {
        ConnectionSettings {
            tls: self.tls(),
            login: self.login(attempt),
            is_allowed: ALLOW_ANY_ADDRESS,
            limits: DecodeLimits::NONE,
            ssh: self.ssh.as_ref(),
            in_process: self.in_process.as_ref(),
            connect_timeout: self.connect_timeout,
            request_timeout: self.request_timeout,
        }
    }
}

/// The PEM text of the trusted authorities: either the configured CA or the system's authorities.
fn load_ca(settings: &TlsSettings) -> Result<String> {
    let ca = read_pem("CA", settings.ca_pem.as_deref(), settings.ca_file.as_deref(), pem::certificate_bundle)?;

    let refused = |sentence: &str| Error::Settings(sentence.to_owned());
    match ca {
        Some(_) if settings.system_ca => Err(refused("TLS has both a CA and the system's authorities; keep one.")),
        Some(ca) => Ok(ca),
        None if settings.system_ca => system_authorities()
            .ok_or_else(|| refused("This machine has no CA certificates: install them, or set the CA file.")),
        None => Err(refused(
            "TLS needs the CA that signed the servers' certificates: set the CA file or its PEM text, or trust the \
             system's authorities (--tls-system-ca, tls.system_ca).",
        )),
    }
}

/// Refuses a listener that would not take the login, or would get it unencrypted without the user's choice.
fn check_login_fits(listener: &PublishedListener, settings: &Settings, admin_user: Option<AdminUser>) -> Result<()> {
    let advice = if admin_user.is_some() && !listener.has_tls_and_sasl() {
        "the login under the cluster URL needs SASL_SSL. Choose another listener, or give a login of your own"
    } else if settings.sasl.is_some() && !listener.has_sasl() {
        "it takes no SASL login. Choose another listener"
    } else if settings.sasl.is_some() && !listener.has_tls() && settings.listener.is_none() {
        "it does not encrypt. To log in there anyway, name it as the listener"
    } else {
        return Ok(());
    };
    Err(Error::Settings(format!("The listener {} has the protocol {}: {advice}.", listener.name, listener.protocol)))
}

/// The addresses to try: those in the settings, those of the named listener, or else all that the cluster publishes for this.
fn servers_to_try(settings: &Settings, listener: &PublishedListener, description: &ClusterDescription) -> Vec<String> {
    match (&settings.bootstrap_servers, &settings.listener) {
        (Some(servers), _) => servers.clone(),
        (None, Some(_)) => listener.addresses.clone(),
        (None, None) => description.bootstrap_servers.clone(),
    }
}

fn load_tls(settings: &TlsSettings, ca: String) -> Result<TlsCredentials> {
    let cert_pem = settings.client_cert_pem.as_deref();
    let cert_file = settings.client_cert_file.as_deref();
    let cert = read_pem("client certificate", cert_pem, cert_file, pem::certificate_bundle)?;

    let key_pem = settings.client_key_pem.as_ref();
    let key_file = settings.client_key_file.as_deref();
    let key = read_pem("client key", key_pem.map(Secret::expose), key_file, |text| {
        pem::private_key(text).map(|key| pem::private_key_text(&key))
    })?;

    let client = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert, Secret::new(key))),
        (None, None) => None,
        (Some(_), None) => {
            return Err(Error::Settings("The client certificate is set without a client key.".into()));
        }
        (None, Some(_)) => {
            return Err(Error::Settings("The client key is set without a client certificate.".into()));
        }
    };
    Ok(TlsCredentials { ca_pem: ca, client, server_name: settings.server_name.clone() })
}

/// Parses PEM that is given inline or as a file. Returns `None` if neither is given. `what` names the item in errors.
pub(crate) fn read_pem(
    what: &'static str,
    inline: Option<&str>,
    file: Option<&Path>,
    parse: impl Fn(&str) -> Result<String, PemError>,
) -> Result<Option<String>> {
    match (inline, file) {
        (None, None) => Ok(None),
        (Some(text), None) => match parse(text) {
            Ok(pem) => Ok(Some(pem)),
            Err(error) => Err(Error::Settings(format!("The text of the {what} cannot be used: {error}."))),
        },
        (None, Some(path)) => read_pem_file(what, path, parse).map(Some),
        (Some(_), Some(_)) => {
            Err(Error::Settings(format!("The {what} is given both as text and as a file; keep one.")))
        }
    }
}

fn read_pem_file(what: &'static str, path: &Path, parse: impl Fn(&str) -> Result<String, PemError>) -> Result<String> {
    // Catch PEM text that was given in place of a path. It may be a private key, and the errors below would print it.
    if path.to_string_lossy().contains("-----BEGIN") {
        return Err(Error::Settings(format!(
            "The setting for the file of the {what} holds PEM text: put the file's path there, or use the setting that takes the text."
        )));
    }

    let text = text::read(path).map_err(|error| Error::of_file(what, path, &with_conversion_hint(error)))?;
    parse(&text).map_err(|error| Error::Unusable { what, place: path.display().to_string(), reason: error.to_string() })
}

/// Adds advice for a file that is not text, because Windows exports certificates and keys in binary forms.
fn with_conversion_hint(error: std::io::Error) -> std::io::Error {
    if error.kind() != std::io::ErrorKind::InvalidData {
        return error;
    }
    std::io::Error::other(format!(
        "{error}. It has to be PEM; convert DER with `openssl x509 -inform DER` or `openssl pkey -inform DER`, and PKCS #12 with \
         `openssl pkcs12 -nodes`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings { bootstrap_servers: Some(vec!["b1:9093".into()]), ..Settings::default() }
    }

    async fn settings_error(settings: Settings) -> String {
        Profile::from_settings(settings).await.expect_err("refused").to_string()
    }

    #[tokio::test]
    async fn empty_settings_error_names_the_variable() {
        assert!(settings_error(Settings::default()).await.contains("LOCKGATE_CLUSTER"));
    }

    #[tokio::test]
    async fn tls_without_ca_is_refused() {
        let text = settings_error(Settings { tls: Some(TlsSettings::default()), ..settings() }).await;
        assert!(text.contains("CA"), "{text}");
    }

    #[tokio::test]
    async fn missing_ca_file_error_names_the_file() {
        let tls = TlsSettings { ca_file: Some("/nowhere/ca.pem".into()), ..TlsSettings::default() };
        let text = settings_error(Settings { tls: Some(tls), ..settings() }).await;
        assert!(text.contains("/nowhere/ca.pem"), "{text}");
    }

    #[tokio::test]
    async fn errors_and_debug_hide_the_client_key() {
        use lockgate_common::pem::testing::{CERTIFICATE, KEY, reformatted};
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("key.pem");
        let tls = || TlsSettings {
            ca_pem: Some(CERTIFICATE.into()),
            client_cert_pem: Some(CERTIFICATE.into()),
            ..TlsSettings::default()
        };
        let secret = KEY.lines().nth(1).expect("a line");
        for text in reformatted(KEY) {
            std::fs::write(&file, &text).expect("written");
            let inline = TlsSettings { client_key_pem: Some(text.as_str().into()), ..tls() };
            let in_file = TlsSettings { client_key_file: Some(file.clone()), ..tls() };
            for tls in [inline, in_file] {
                let profile = Profile::from_settings(Settings { tls: Some(tls), ..settings() }).await.expect("a key");
                assert!(!format!("{profile:?}{:?}", profile.security(0)).contains(secret));
            }
            let damaged = text.replacen("-----END", "----", 1);
            std::fs::write(&file, &damaged).expect("written");
            for tls in [
                TlsSettings { client_key_pem: Some(damaged.as_str().into()), ..tls() },
                TlsSettings { client_key_file: Some(file.clone()), ..tls() },
                TlsSettings { client_key_file: Some(text.as_str().into()), ..tls() },
                TlsSettings { client_cert_pem: Some(damaged.clone()), ..tls() },
                TlsSettings { ca_pem: Some(damaged.clone()), ..tls() },
            ] {
                let error = settings_error(Settings { tls: Some(tls), ..settings() }).await;
                assert!(!error.contains(&secret[..10]), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn server_without_port_is_refused() {
        let text = settings_error(Settings { bootstrap_servers: Some(vec!["b1".into()]), ..Settings::default() }).await;
        assert!(text.contains("host:port"), "{text}");
        let text = settings_error(Settings {
            bootstrap_servers: Some(vec!["u:hunter2@b1:9093".into()]),
            ..Settings::default()
        })
        .await;
        assert!(text.contains("host:port") && !text.contains("hunter2"), "{text}");
    }

    #[tokio::test]
    async fn login_without_tls_is_refused_unless_the_protocol_is_named() {
        let sasl = SaslSettings {
            username: Some("alice".into()),
            password: Some("hunter2".into()),
            ..SaslSettings::default()
        };
        let text = settings_error(Settings { sasl: Some(sasl), ..settings() }).await;
        assert!(text.contains("SASL_PLAINTEXT://host:port"), "{text}");

        let file = "bootstrap.servers=b1:9092\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
                    sasl.username=alice\nsasl.password=hunter2\n";
        let named = crate::properties::parse(file).expect("a valid file").settings;
        assert!(!Profile::from_settings(named).await.expect("allowed").has_tls());
    }

    #[tokio::test]
    async fn sasl_without_password_is_refused() {
        let sasl = SaslSettings { username: Some("alice".into()), ..SaslSettings::default() };
        let text = settings_error(Settings { sasl: Some(sasl.clone()), ..settings() }).await;
        assert!(text.contains("LOCKGATE_SASL_PASSWORD"), "{text}");
        let sasl = SaslSettings { password: Some("hunter2".into()), ..sasl };
        let complete = Settings { sasl: Some(sasl), allows_plaintext_login: true, ..settings() };
        let profile = Profile::from_settings(complete).await.expect("complete");
        assert_eq!(profile.username(), Some("alice"));
        assert!(!format!("{profile:?}{:?}", profile.security(0)).contains("hunter2"));
    }
}
