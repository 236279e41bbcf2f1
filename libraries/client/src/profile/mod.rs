//! A [`Profile`]: everything needed to open a connection, read and checked.
//!
//! A profile comes either from the files under a cluster URL, or from bootstrap servers with TLS and SASL settings.
//! It may have several logins, which are tried in turn.

mod credential;
#[cfg(test)]
mod tests;
mod tls;

use std::time::Duration;

use lockgate_bucket::{AwsIdentity, ClusterUrl};
use lockgate_common::listeners::{ClusterDescription, ListenerTrust, PublishedListener};

pub use self::credential::{Credential, SaslMechanism};
pub(crate) use self::tls::read_pem;
use self::tls::{load_ca, load_tls};
use crate::connection::{AddressFilter, ConnectionSettings, DecodeLimits, InProcessBroker, Login, TlsCredentials};
use crate::discovery;
use crate::error::{Error, Result};
use crate::login::SaslSettings;
use crate::servers::{check_protocol, parse_servers};
use crate::settings::{AdminUser, Settings};
use crate::tunnel::SharedSshSession;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ALLOW_ANY_ADDRESS: AddressFilter = |_| true;
pub(crate) const FIRST_LOGIN_INDEX: usize = 0;

/// Addresses of the servers, and the credentials of both sides.
#[derive(Clone, Debug)]
pub struct Profile {
    servers: Vec<String>,
    is_first_server_local: bool,
    /// `None` unless `servers` are the ones under the cluster URL.
    listener: Option<ChosenListener>,
    tls: Option<TlsCredentials>,
    /// Whether `tls` trusts the system's certificate authorities, instead of a configured CA.
    has_system_ca: bool,
    /// `None` if the CAs come from elsewhere.
    listener_of_published_cas: Option<String>,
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
        let listener_of_published_cas = if tls_settings.has_ca() { None } else { Some(listener.name.clone()) };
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
        let mut is_first_server_local = false;
        if own_servers.is_empty()
            && let Some(address) = settings.local_addresses.get(&listener.name)
            && !servers.contains(address)
        {
            servers.insert(0, address.clone());
            is_first_server_local = true;
        }

        let others = files.description.listeners.iter().filter(|other| other.has_sasl() && other.name != listener.name);
        let alternatives = others.map(|other| other.name.clone()).collect();
        Ok(Self {
            servers,
            is_first_server_local,
            listener: own_servers.is_empty().then_some(ChosenListener { published: listener, alternatives }),
            tls,
            has_system_ca: tls_settings.system_ca,
            listener_of_published_cas,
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
            is_first_server_local: false,
            listener: None,
            tls,
            has_system_ca: settings.tls.as_ref().is_some_and(|tls| tls.system_ca),
            listener_of_published_cas: None,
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
            is_first_server_local: false,
            listener: None,
            tls: None,
            has_system_ca: false,
            listener_of_published_cas: None,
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
        let name = self.listener_of_published_cas.as_deref()?;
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
        if self.is_first_server_local { &self.servers[1..] } else { &self.servers }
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
        self.credential(FIRST_LOGIN_INDEX).map(|credential| credential.username.as_str())
    }

    /// Whether both profiles have the same password credentials in the same order. Other kinds of login are not compared.
    pub(crate) fn has_credentials_of(&self, other: &Self) -> bool {
        let login_count = self.login_count().max(other.login_count());
        (0..login_count).all(|login_index| self.credential(login_index) == other.credential(login_index))
    }

    /// A profile without SASL counts as having one.
    pub(crate) fn login_count(&self) -> usize {
        self.logins.len().max(1)
    }

    pub(crate) fn tls(&self) -> Option<&TlsCredentials> {
        self.tls.as_ref()
    }

    pub(crate) fn login(&self, login_index: usize) -> Option<&Login> {
        self.logins.get(login_index)
    }

    /// The name and password of the login, if it has those.
    pub(crate) fn credential(&self, login_index: usize) -> Option<&Credential> {
        match self.login(login_index)? {
            Login::Password(credential) => Some(credential),
            Login::Token(_) | Login::Msk(_) | Login::Kerberos(_) => None,
        }
    }

    /// The login that the local proxy performs in place of krafka. `None` if there is no login, or if it has a
    /// password, which krafka handles itself.
    ///
    /// Kerberos needs the proxy, because krafka lacks it. Tokens and AWS IAM use it too, so that they are implemented only once.
    pub(crate) fn relayed_login(&self) -> Option<&Login> {
        self.login(FIRST_LOGIN_INDEX).filter(|login| !matches!(login, Login::Password(_)))
    }

    pub(crate) fn user_and_mechanism(&self, login_index: usize) -> Option<(&str, &'static str)> {
        self.login(login_index).map(|login| (login.user(), login.mechanism()))
    }

    pub(crate) fn connection_settings(&self, login_index: usize) -> ConnectionSettings<'_> {
        ConnectionSettings {
            tls: self.tls(),
            login: self.login(login_index),
            is_allowed: ALLOW_ANY_ADDRESS,
            limits: DecodeLimits::NONE,
            ssh: self.ssh.as_ref(),
            in_process: self.in_process.as_ref(),
            connect_timeout: self.connect_timeout,
            request_timeout: self.request_timeout,
        }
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
