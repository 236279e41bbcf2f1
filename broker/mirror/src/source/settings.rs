//! Validates how a mirror reaches its source. The result is a `Connector`, which opens connections.
//!
//! A *named credential* is a section `[mirror_credentials.NAME]` of the broker's config file. It has the addresses and the login of
//! a source, with the secrets in files. These files are read again for each new connection, so that they can be rotated.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use lockgate_client::bucket::{AwsIdentity, AwsRole};
use lockgate_client::connection::{
    ClientCredentials, Connector, Credential, DecodeLimits, Login, TlsCredentials, TokenEndpoint, TokenLogin,
    system_authorities,
};
use lockgate_client::{Cloud, LoginMechanism, SaslMechanism, SaslSettings};
use lockgate_common::{Secret, pem, text};
use lockgate_config::{MirrorCredential, MirrorMechanism, host_and_port};
use lockgate_extensions::{MirrorSasl, MirrorSecrets, MirrorSource, MirrorTls};
use parking_lot::Mutex;

use super::limits::{
    SOURCE_ARRAY_ELEMENTS, SOURCE_BOOTSTRAP_SERVERS, SOURCE_CONNECT_TIMEOUT, SOURCE_LOGIN_BYTES, SOURCE_PEM_BYTES,
    SOURCE_REQUEST_TIMEOUT, SOURCE_RESPONSE_FIELDS,
};
use super::{NamedCredentials, Result, SourceError, address, printable};

const DECODE_LIMITS: DecodeLimits = DecodeLimits { elements: SOURCE_ARRAY_ELEMENTS, fields: SOURCE_RESPONSE_FIELDS };

pub(super) struct SourceSettings {
    /// The named credential, or `None` if the mirror has its own settings and secrets.
    named: Option<NamedCredential>,
    /// The settings as they were last read.
    current: Mutex<ResolvedSettings>,
}

#[derive(Clone)]
struct NamedCredential {
    name: String,
    credential: MirrorCredential,
}

/// The settings of a source with the contents of a named credential's files, and the connector that was made from them.
struct ResolvedSettings {
    source: MirrorSource,
    secrets: MirrorSecrets,
    connector: Arc<Connector>,
}

fn invalid(message: impl AsRef<str>) -> SourceError {
    SourceError::Settings(printable(message.as_ref()))
}

fn require(is_valid: bool, message: impl AsRef<str>) -> Result<()> {
    if is_valid { Ok(()) } else { Err(invalid(message)) }
}

impl SourceSettings {
    pub(super) fn new(source: &MirrorSource, secrets: &MirrorSecrets, credentials: &NamedCredentials) -> Result<Self> {
        let Some(name) = &source.credential else {
            let settings = ResolvedSettings::new(source.clone(), secrets.clone(), None)?;
            return Ok(Self { named: None, current: Mutex::new(settings) });
        };

        // A named credential allows no other settings.
        // Otherwise a request could have its secret sent to an address of the request's choice.
        let only_name = MirrorSource { credential: Some(name.clone()), ..MirrorSource::default() };
        require(
            *source == only_name && *secrets == MirrorSecrets::default(),
            "A named credential has its own bootstrap servers, TLS, SASL and secrets; remove those from the mirror.",
        )?;

        let credential = credentials.get(name).ok_or_else(|| {
            invalid(format!(
                "The broker's config file has no section [mirror_credentials.{name}]; add it on all brokers."
            ))
        })?;
        let (source, secrets) = read_credential(name, credential)?;
        let settings = ResolvedSettings::new(source, secrets, Some(credential))?;
        let named_credential = NamedCredential { name: name.clone(), credential: credential.clone() };
        Ok(Self { named: Some(named_credential), current: Mutex::new(settings) })
    }

    pub(super) fn servers(&self) -> Vec<String> {
        self.current.lock().source.bootstrap_servers.clone()
    }

    pub(super) fn has_tls(&self) -> bool {
        self.current.lock().source.tls.is_some()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let current = self.current.lock();
        let Some(login) = &current.connector.login else { return Vec::new() };

        let name = login.mechanism();
        let sends_secret = !name.starts_with("SCRAM") && name != "GSSAPI";
        if sends_secret && current.source.tls.is_none() {
            vec![format!("{name} sends its secret to the source without TLS.")]
        } else {
            Vec::new()
        }
    }

    /// The connector for a new connection. Reads the files of a named credential again, and rebuilds the connector if they have changed.
    pub(super) async fn connector(&self) -> Result<Arc<Connector>> {
        if let Some(named_credential) = &self.named {
            let NamedCredential { name, credential } = named_credential.clone();
            let read_result = tokio::task::spawn_blocking(move || read_credential(&name, &credential)).await;
            let (source, secrets) =
                read_result.map_err(|_| invalid("Reading the credential's files was interrupted."))??;

            let mut current = self.current.lock();
            if source != current.source || secrets != current.secrets {
                *current = ResolvedSettings::new(source, secrets, Some(&named_credential.credential))?;
            }
        }
        Ok(self.current.lock().connector.clone())
    }
}

impl ResolvedSettings {
    fn new(source: MirrorSource, secrets: MirrorSecrets, named_credential: Option<&MirrorCredential>) -> Result<Self> {
        check_servers(&source.bootstrap_servers)?;
        let has_certificate = source.tls.as_ref().is_some_and(|tls| tls.client_certificate.is_some());
        require(
            has_certificate || secrets.client_key.is_none(),
            "The client key is set without a client certificate.",
        )?;
        require(source.sasl.is_some() || secrets.password.is_none(), "The password is set without SASL.")?;

        let login = match (&source.sasl, named_credential) {
            (Some(sasl), _) => Some(login(sasl, secrets.password.as_ref())?),
            (None, Some(credential)) => login_without_password(credential)?,
            (None, None) => None,
        };
        let connector = Connector {
            tls: source.tls.as_ref().map(|tls| tls_credentials(tls, secrets.client_key.as_ref())).transpose()?,
            login,
            is_allowed: address::is_allowed,
            limits: DECODE_LIMITS,
            connect_timeout: SOURCE_CONNECT_TIMEOUT,
            request_timeout: SOURCE_REQUEST_TIMEOUT,
        };
        Ok(Self { source, secrets, connector: Arc::new(connector) })
    }
}

/// The error for the file of the setting `key`. It does not name the path, because it is shown to users of the API.
fn unusable_file(name: &str, key: &str, reason: impl std::fmt::Display) -> SourceError {
    invalid(format!("mirror_credentials.{name}.{key} cannot be used: {reason}."))
}

/// Reads the file of the setting `key` of the credential `name`. Returns `None` if the setting is not set.
fn read_file(name: &str, key: &str, file: &Option<PathBuf>) -> Result<Option<String>> {
    let Some(path) = file else { return Ok(None) };
    let contents = text::read_secret(path).map_err(|error| unusable_file(name, key, error))?;
    Ok(Some(contents))
}

/// Works like [`read_file`], but returns only the certificates, because the file may also have a private key.
fn read_certificates(name: &str, key: &str, file: &Option<PathBuf>) -> Result<Option<String>> {
    let Some(contents) = read_file(name, key, file)? else { return Ok(None) };
    let bundle = pem::certificate_bundle(&contents).map_err(|error| unusable_file(name, key, error))?;
    Ok(Some(bundle))
}

/// Reads the files of a named credential, and returns it in the form of a mirror's own settings and secrets.
fn read_credential(name: &str, credential: &MirrorCredential) -> Result<(MirrorSource, MirrorSecrets)> {
    let tls = MirrorTls {
        ca_certificate: read_certificates(name, "ca_file", &credential.ca_file)?,
        client_certificate: read_certificates(name, "certificate_file", &credential.certificate_file)?,
    };

    let token_endpoint_ca_certificate =
        read_certificates(name, "token_endpoint_ca_file", &credential.token_endpoint_ca_file)?;
    let sasl = match credential.mechanism {
        Some(mechanism) if credential.password_file.is_some() => Some(MirrorSasl {
            mechanism: login_mechanism(mechanism).name().to_owned(),
            username: credential.username.clone().unwrap_or_default(),
            token_endpoint: credential.token_endpoint.clone(),
            token_endpoint_ca_certificate,
            scope: credential.scope.clone(),
            extensions: extensions(credential),
        }),
        // `login_without_password` handles a mechanism without a password file.
        _ => None,
    };

    let secrets = MirrorSecrets {
        password: read_file(name, "password_file", &credential.password_file)?.map(Secret::new),
        client_key: read_file(name, "key_file", &credential.key_file)?.map(Secret::new),
    };
    let bootstrap_servers = credential.bootstrap_servers.clone();
    Ok((MirrorSource { credential: None, bootstrap_servers, tls: credential.tls.then_some(tls), sasl }, secrets))
}

fn login_mechanism(mechanism: MirrorMechanism) -> LoginMechanism {
    match mechanism {
        MirrorMechanism::Plain => LoginMechanism::Password(SaslMechanism::Plain),
        MirrorMechanism::ScramSha256 => LoginMechanism::Password(SaslMechanism::ScramSha256),
        MirrorMechanism::ScramSha512 => LoginMechanism::Password(SaslMechanism::ScramSha512),
        MirrorMechanism::OauthBearer => LoginMechanism::OauthBearer,
        MirrorMechanism::AwsMskIam => LoginMechanism::AwsMskIam,
        MirrorMechanism::Gssapi => LoginMechanism::Gssapi,
    }
}

fn extensions(credential: &MirrorCredential) -> BTreeMap<String, String> {
    credential.extensions.iter().filter_map(|pair| lockgate_client::parse_extension(pair).ok()).collect()
}

/// The login of a named credential without a password file, or `None` if it has no SASL mechanism. Such logins use the broker's
/// files, commands and identity, so only the config file can ask for them, and no request.
fn login_without_password(credential: &MirrorCredential) -> Result<Option<Login>> {
    let Some(mechanism) = credential.mechanism else { return Ok(None) };
    let settings = SaslSettings {
        mechanism: Some(login_mechanism(mechanism)),
        username: credential.username.clone(),
        token_file: credential.token_file.clone(),
        token_command: credential.token_command.as_deref().map(Secret::from),
        cloud_identity: credential.cloud_identity.as_deref().map(Cloud::from_str).transpose().map_err(invalid)?,
        audience: credential.audience.clone(),
        extensions: extensions(credential),
        aws_region: credential.aws_region.clone(),
        keytab_file: credential.keytab_file.clone(),
        service_name: credential.service_name.clone(),
        ..SaslSettings::default()
    };

    let role = credential.aws_role_arn.clone().map(|arn| AwsRole { arn, ..AwsRole::default() });
    Ok(Some(settings.login(&AwsIdentity { profile: None, role }, address::is_allowed)?))
}

fn check_servers(servers: &[String]) -> Result<()> {
    require(
        (1..=SOURCE_BOOTSTRAP_SERVERS).contains(&servers.len()),
        format!("The source needs 1 to {SOURCE_BOOTSTRAP_SERVERS} bootstrap servers, or a named credential."),
    )?;

    for server in servers {
        // Errors show only the part after an @, because the part before it may be a password.
        let shown = server.rsplit('@').next().unwrap_or_default();
        let (host, _) = host_and_port(server).map_err(|_| {
            invalid(format!("The bootstrap server {shown:?} must be written as host:port, and nothing else."))
        })?;
        require(
            host.parse::<IpAddr>().ok().is_none_or(address::is_allowed),
            format!(
                "The bootstrap server {shown:?} is a link-local, multicast or metadata address, which mirrors may not use."
            ),
        )?;
    }
    Ok(())
}

/// Checks a PEM text of certificates. It must not contain a private key, because a mirror's status shows the text.
fn check_certificates(what: &str, text: Option<&str>) -> Result<()> {
    let Some(text) = text else { return Ok(()) };
    require(text.len() <= SOURCE_PEM_BYTES, format!("The {what} is longer than {SOURCE_PEM_BYTES} bytes."))?;
    require(!text.contains("PRIVATE KEY"), format!("The {what} contains a private key; give only the certificates."))?;
    pem::certificates(text).map_err(|error| invalid(format!("The {what} cannot be used: {error}.")))?;
    Ok(())
}

fn tls_credentials(tls: &MirrorTls, key: Option<&Secret>) -> Result<TlsCredentials> {
    check_certificates("CA certificate", tls.ca_certificate.as_deref())?;
    check_certificates("client certificate", tls.client_certificate.as_deref())?;
    require(tls.client_certificate.is_none() || key.is_some(), "The client certificate is set without a client key.")?;
    let is_short = key.is_none_or(|key| key.expose().len() <= SOURCE_PEM_BYTES);
    require(is_short, format!("The client key is longer than {SOURCE_PEM_BYTES} bytes."))?;

    let ca_pem = tls.ca_certificate.clone().or_else(system_authorities);
    let credentials = TlsCredentials {
        ca_pem: ca_pem.ok_or_else(|| invalid("The broker's machine has no CA certificates; set the source's CA."))?,
        client: tls.client_certificate.clone().zip(key.cloned()),
        server_name: None,
    };
    credentials.check()?;
    Ok(credentials)
}

/// Checks the SASL settings, and returns the login with a password or with an OAuth client secret.
fn login(sasl: &MirrorSasl, password: Option<&Secret>) -> Result<Login> {
    let password = password.filter(|password| !password.expose().is_empty());
    let password = password.ok_or_else(|| invalid("SASL needs a password; with OAUTHBEARER, the client secret."))?;
    require(!sasl.username.is_empty(), "SASL needs a user name; with OAUTHBEARER, the client id.")?;
    // PLAIN separates its fields with NUL characters.
    let has_nul = sasl.username.contains('\0') || password.expose().contains('\0');
    require(!has_nul, "The user name and the password must not contain a NUL character.")?;

    let texts =
        sasl.extensions.iter().flat_map(|(name, value)| [name, value]).chain(&sasl.token_endpoint).chain(&sasl.scope);
    let length = texts.map(String::len).sum::<usize>() + sasl.username.len() + password.expose().len();
    require(length <= SOURCE_LOGIN_BYTES, format!("The SASL settings are longer than {SOURCE_LOGIN_BYTES} bytes."))?;

    if sasl.mechanism.eq_ignore_ascii_case(TokenLogin::MECHANISM) {
        return token_login(sasl, password);
    }

    let mechanism: SaslMechanism = sasl.mechanism.parse().map_err(|_| {
        invalid(format!(
            "The SASL mechanism {:?} is not one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER; other logins need a \
             named credential.",
            sasl.mechanism
        ))
    })?;

    let without_token_settings =
        MirrorSasl { mechanism: sasl.mechanism.clone(), username: sasl.username.clone(), ..MirrorSasl::default() };
    require(
        *sasl == without_token_settings,
        "A token endpoint, its CA, a scope and extensions need the mechanism OAUTHBEARER.",
    )?;
    Ok(Login::Password(Credential { mechanism, username: without_token_settings.username, password: password.clone() }))
}

fn token_login(sasl: &MirrorSasl, secret: &Secret) -> Result<Login> {
    let url = sasl.token_endpoint.as_deref().ok_or_else(|| invalid("OAUTHBEARER needs a token endpoint."))?;
    let ca_pem = sasl.token_endpoint_ca_certificate.as_deref();
    check_certificates("token endpoint's CA certificate", ca_pem)?;
    let endpoint = TokenEndpoint { url, ca_pem, is_allowed: address::is_allowed };
    let tokens = ClientCredentials::new(endpoint, &sasl.username, secret.clone(), sasl.scope.as_deref())?;
    Ok(Login::Token(Arc::new(TokenLogin::new(tokens, sasl.extensions.clone())?)))
}
