//! The flags that name a mirror's source. This command reads the files that they name, and sends the brokers the
//! contents.
//!
//! The base of a source is the cluster or file in `--from`, or else the mirror's current source. The `--source-…` flags
//! then override single settings. The password and the private key are kept apart, in [`MirrorSecrets`].

mod own_brokers;

use std::path::{Path, PathBuf};

use clap::Args;
use lockgate_client::admin::{MirrorSasl, MirrorSecrets, MirrorSource, MirrorTls};
use lockgate_client::{
    Admin, FIRST_USERS, Profile, SaslMechanism, Secret, Settings, TlsSettings, names_sasl_plaintext, properties,
    split_servers,
};
use lockgate_common::pem::{self, PemError};
use lockgate_common::text;

use super::options::replace_list;
use crate::config::key_value;
use crate::failure::{CliError, CliResult};
use crate::password::read_password;
use crate::{BucketAccess, ConnectionArgs};

const PASSWORD_VARIABLE: &str = "LOCKGATE_MIRROR_PASSWORD";
const OAUTH: &str = "OAUTHBEARER";
/// A cluster's URL may bring several logins.
const MIRROR_LOGIN_INDEX: usize = 0;

type Source = (MirrorSource, MirrorSecrets);

#[derive(Debug, Args)]
#[command(next_help_heading = "Source")]
pub(super) struct SourceArgs {
    /// The URL of a Lockgate cluster, the config file of a Java or librdkafka client, or `self` for this cluster. The
    /// flags below override what it says. With a URL or `self`, the mirror gets a login of its own there, unless one is given
    #[arg(long, value_name = "URL|FILE|self")]
    from: Option<String>,
    /// Credential in the brokers' config file, which has the source's addresses, TLS and login
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "SourceFlags"])]
    source_credential: Option<String>,
    #[command(flatten)]
    flags: SourceFlags,
}

#[derive(Debug, Default, PartialEq, Args)]
struct SourceFlags {
    /// Servers as the brokers reach them, as host:port,host:port; SASL_PLAINTEXT://host:port allows a login without
    /// TLS
    #[arg(long, value_name = "SERVERS")]
    source_bootstrap_servers: Option<String>,
    /// Use TLS, by default with the CAs of the brokers' machines (implied by the other TLS flags)
    #[arg(long)]
    source_tls: bool,
    /// CA that signed the source's certificates
    #[arg(long, value_name = "FILE")]
    source_tls_ca_file: Option<PathBuf>,
    /// Client certificate
    #[arg(long, value_name = "FILE")]
    source_tls_client_cert_file: Option<PathBuf>,
    /// Key of the client certificate
    #[arg(long, value_name = "FILE")]
    source_tls_client_key_file: Option<PathBuf>,
    /// By default SCRAM-SHA-512, or OAUTHBEARER with a token endpoint
    #[arg(long, value_name = "MECHANISM", value_parser = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTH])]
    source_sasl_mechanism: Option<String>,
    /// User at the source, or OAuth's client id
    #[arg(long, value_name = "NAME")]
    source_sasl_username: Option<String>,
    /// File with the password or OAuth's client secret, or - for standard input. Without it, the variable
    /// LOCKGATE_MIRROR_PASSWORD has the secret
    #[arg(long, value_name = "FILE")]
    source_sasl_password_file: Option<PathBuf>,
    /// URL at which OAuth's client credentials are exchanged for a token
    #[arg(long, value_name = "URL")]
    source_token_endpoint: Option<String>,
    /// CA that signed the token endpoint's certificate
    #[arg(long, value_name = "FILE")]
    source_token_endpoint_ca_file: Option<PathBuf>,
    /// Scope of the token
    #[arg(long, value_name = "SCOPE")]
    source_scope: Option<String>,
    /// SASL extension for OAUTHBEARER; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    source_sasl_extension: Vec<(String, String)>,
}

/// Where a source's settings come from, before the `--source-…` flags override them.
#[derive(Clone, Copy)]
enum Base<'a> {
    CurrentSource,
    OwnCluster,
    ClusterAt(&'a str),
    PropertiesFile(&'a Path),
}

impl SourceArgs {
    pub(super) fn names_a_cluster(&self) -> bool {
        self.from.is_some() || self.source_credential.is_some() || self.flags.source_bootstrap_servers.is_some()
    }

    fn base(&self) -> Base<'_> {
        match self.from.as_deref() {
            None => Base::CurrentSource,
            Some("self") => Base::OwnCluster,
            Some(url) if url.contains("://") => Base::ClusterAt(url),
            Some(path) => Base::PropertiesFile(Path::new(path)),
        }
    }

    /// Applies these flags to `current`. Returns the new source and its secrets. `target` is the cluster that runs the
    /// mirror.
    pub(super) async fn resolve(
        &self,
        current: MirrorSource,
        target: &Admin,
        connection: &ConnectionArgs,
        bucket: &dyn BucketAccess,
    ) -> CliResult<Source> {
        if let Some(name) = &self.source_credential {
            let source = MirrorSource { credential: Some(name.clone()), ..MirrorSource::default() };
            return Ok((source, MirrorSecrets::default()));
        }

        // Without any flag, a source that uses a credential of the brokers stays as it is.
        let has_no_flags = self.from.is_none() && self.flags == SourceFlags::default();
        if has_no_flags && current.credential.is_some() {
            return Ok((current, MirrorSecrets::default()));
        }

        let base = self.base();
        let (mut source, mut secrets) = match base {
            Base::CurrentSource => (MirrorSource { credential: None, ..current }, MirrorSecrets::default()),
            Base::OwnCluster => target.as_mirror_source().await?,
            Base::ClusterAt(url) => self.read_cluster_url(url).await?,
            Base::PropertiesFile(path) => read_properties(path)?,
        };
        let env_password = std::env::var(PASSWORD_VARIABLE).ok();
        self.flags.apply(&mut source, &mut secrets, env_password.as_deref())?;

        if let Base::ClusterAt(url) = base {
            // Refuse a copy of the target's bucket whose addresses still lead to the target's own brokers.
            own_brokers::check(url, &source.bootstrap_servers, target, connection, bucket).await?;
        }
        Ok((source, secrets))
    }

    /// Whether `--from` has brought a password that nobody has chosen for the mirror. The brokers then use it only to
    /// create a login for the mirror.
    pub(super) fn needs_own_login(&self, source: &MirrorSource) -> bool {
        let Some(sasl) = &source.sasl else { return false };
        if self.flags.source_sasl_username.is_some() || sasl.mechanism == OAUTH {
            return false;
        }
        match self.base() {
            Base::CurrentSource => false,
            Base::OwnCluster | Base::ClusterAt(_) => true,
            Base::PropertiesFile(_) => FIRST_USERS.contains(&sasl.username.as_str()),
        }
    }

    async fn read_cluster_url(&self, url: &str) -> CliResult<Source> {
        let has_own_login =
            self.flags.source_sasl_username.is_some() || self.flags.source_tls_client_cert_file.is_some();
        let settings = Settings { cluster: Some(url.to_owned()), ..Settings::default() };

        // With a login of their own, users need no access to the admin's password.
        let profile = if has_own_login {
            Profile::without_admin(settings).await?
        } else {
            Profile::from_settings(settings).await?
        };
        Ok(profile.as_mirror_source(MIRROR_LOGIN_INDEX))
    }
}

impl SourceFlags {
    /// Applies the flags that are set. `env_password` is used if neither a flag nor `--from` has a password.
    fn apply(&self, source: &mut MirrorSource, secrets: &mut MirrorSecrets, env_password: Option<&str>) -> CliResult {
        // A base with such a login has named the protocol already.
        let mut allows_plaintext_login = has_plaintext_login(source);
        if let Some(list) = &self.source_bootstrap_servers {
            source.bootstrap_servers = split_servers(list);
            allows_plaintext_login |= names_sasl_plaintext(list);
        }

        let tls = TlsSettings {
            ca_file: self.source_tls_ca_file.clone(),
            client_cert_file: self.source_tls_client_cert_file.clone(),
            client_key_file: self.source_tls_client_key_file.clone(),
            ..TlsSettings::default()
        };
        if self.source_tls || tls != TlsSettings::default() {
            apply_tls(&tls, source.tls.get_or_insert_default(), secrets)?;
        }
        self.apply_login(source, secrets, env_password)?;

        if has_plaintext_login(source) && !allows_plaintext_login {
            return Err(CliError::Usage(
                "a login at the source needs --source-tls or --source-tls-ca-file; to log in unencrypted, give \
                 --source-bootstrap-servers SASL_PLAINTEXT://host:port"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    fn has_login_details(&self) -> bool {
        self.source_sasl_mechanism.is_some()
            || self.source_sasl_password_file.is_some()
            || self.source_token_endpoint.is_some()
            || self.source_token_endpoint_ca_file.is_some()
            || self.source_scope.is_some()
            || !self.source_sasl_extension.is_empty()
    }

    fn apply_login(
        &self,
        source: &mut MirrorSource,
        secrets: &mut MirrorSecrets,
        env_password: Option<&str>,
    ) -> CliResult {
        if self.source_sasl_username.is_some() && source.sasl.is_none() {
            source.sasl = Some(MirrorSasl::default());
        }
        let Some(sasl) = &mut source.sasl else {
            if self.has_login_details() {
                return Err(CliError::Usage("a login at the source needs --source-sasl-username".to_owned()));
            }
            return Ok(());
        };

        // A password that came with --from is not valid for another user.
        if let Some(username) = &self.source_sasl_username
            && *username != sasl.username
        {
            sasl.username = username.clone();
            secrets.password = None;
        }
        self.apply_mechanism(sasl);
        self.apply_oauth_flags(sasl)?;

        if self.source_sasl_password_file.is_some() {
            secrets.password = Some(read_password(&sasl.username, self.source_sasl_password_file.as_ref())?);
        } else if secrets.password.is_none() {
            let password = env_password.map(|text| text.trim_end_matches(['\r', '\n']));
            secrets.password = password.filter(|text| !text.is_empty()).map(Secret::from);
        }
        Ok(())
    }

    fn apply_mechanism(&self, sasl: &mut MirrorSasl) {
        if let Some(mechanism) = &self.source_sasl_mechanism {
            sasl.mechanism = mechanism.clone();
        } else if self.source_token_endpoint.is_some() {
            sasl.mechanism = OAUTH.to_owned();
        } else if sasl.mechanism.is_empty() {
            sasl.mechanism = SaslMechanism::ScramSha512.name().to_owned();
        }

        // Only OAuth uses more than a user name, so any other mechanism resets the remaining settings.
        if sasl.mechanism != OAUTH {
            *sasl = MirrorSasl {
                mechanism: sasl.mechanism.clone(),
                username: sasl.username.clone(),
                ..MirrorSasl::default()
            };
        }
    }

    fn apply_oauth_flags(&self, sasl: &mut MirrorSasl) -> CliResult {
        replace_if_given(&mut sasl.token_endpoint, self.source_token_endpoint.clone());
        replace_if_given(&mut sasl.scope, self.source_scope.clone());
        replace_list(&mut sasl.extensions, &self.source_sasl_extension);

        if let Some(ca_file) = &self.source_token_endpoint_ca_file {
            let description = "token endpoint's CA";
            let text = read_pem_file(description, ca_file)?;
            sasl.token_endpoint_ca_certificate = Some(parse_pem(description, &text, pem::certificate_bundle)?);
        }
        Ok(())
    }
}

fn has_plaintext_login(source: &MirrorSource) -> bool {
    source.sasl.is_some() && source.tls.is_none()
}

fn replace_if_given<T>(setting: &mut Option<T>, given: Option<T>) {
    if given.is_some() {
        *setting = given;
    }
}

pub(super) fn missing_password_error() -> CliError {
    CliError::Usage(format!("the login at the source needs --source-sasl-password-file or {PASSWORD_VARIABLE}"))
}

/// Reads the source from a client's config file. Without a CA in the file, the brokers trust the authorities of their
/// own machines, not those of this one.
fn read_properties(path: &Path) -> CliResult<Source> {
    let text = text::read_java(path).map_err(|error| {
        let message = format!("--from {} is not a cluster URL or self, and cannot be read as a file", path.display());
        CliError::File(message, error)
    })?;
    let unusable = |reason| CliError::Text(format!("The properties file {} cannot be used: {reason}.", path.display()));
    let settings = properties::parse(&text).map_err(unusable)?.settings;

    let bootstrap_servers = settings.bootstrap_servers.unwrap_or_default();
    let mut source = MirrorSource { bootstrap_servers, ..MirrorSource::default() };
    let mut secrets = MirrorSecrets::default();
    if let Some(tls) = &settings.tls {
        apply_tls(tls, source.tls.get_or_insert_default(), &mut secrets)?;
    }

    if let Some(sasl) = settings.sasl {
        let mechanism = sasl.mechanism().name().to_owned();
        if !sasl.needs_password() {
            let needed = "a section [mirror_credentials.NAME] in the brokers' config file";
            return Err(unusable(format!("its login with {mechanism} has no password, and so needs {needed}")));
        }
        source.sasl = Some(MirrorSasl {
            mechanism,
            username: sasl.username.unwrap_or_default(),
            token_endpoint: sasl.token_endpoint,
            scope: sasl.scope,
            extensions: sasl.extensions,
            ..MirrorSasl::default()
        });
        secrets.password = sasl.password;
    }
    Ok((source, secrets))
}

/// One file may hold both certificate and key, but the key goes only into `secrets`.
fn apply_tls(settings: &TlsSettings, tls: &mut MirrorTls, secrets: &mut MirrorSecrets) -> CliResult {
    let ca = read_pem("source's CA", settings.ca_pem.as_deref(), settings.ca_file.as_deref(), pem::certificate_bundle)?;

    let inline_certificate = settings.client_cert_pem.as_deref();
    let certificate_file = settings.client_cert_file.as_deref();
    let certificate = read_pem("client certificate", inline_certificate, certificate_file, pem::certificate_bundle)?;

    let inline_key = settings.client_key_pem.as_ref().map(Secret::expose);
    let key = read_pem("client key", inline_key, settings.client_key_file.as_deref(), extract_private_key)?;

    replace_if_given(&mut tls.ca_certificate, ca);
    replace_if_given(&mut tls.client_certificate, certificate);
    replace_if_given(&mut secrets.client_key, key.map(Secret::from));
    Ok(())
}

/// Checks a PEM text, and returns the wanted part of it as PEM.
type PemParser = fn(&str) -> Result<String, PemError>;

fn extract_private_key(text: &str) -> Result<String, PemError> {
    let key = pem::private_key(text)?;
    Ok(pem::private_key_text(&key))
}

/// Applies `parse` to the content of `file`, or else to `inline_text`.
fn read_pem(
    description: &str,
    inline_text: Option<&str>,
    file: Option<&Path>,
    parse: PemParser,
) -> CliResult<Option<String>> {
    if let Some(file) = file {
        let text = read_pem_file(description, file)?;
        parse_pem(description, &text, parse).map(Some)
    } else if let Some(text) = inline_text {
        parse_pem(description, text, parse).map(Some)
    } else {
        Ok(None)
    }
}

fn read_pem_file(description: &str, file: &Path) -> CliResult<String> {
    // The error leaves out the path, because a user may have passed the PEM text of a key in its place.
    text::read(file).map_err(|error| CliError::File(format!("The file of the {description} cannot be read"), error))
}

fn parse_pem(description: &str, text: &str, parse: PemParser) -> CliResult<String> {
    parse(text).map_err(|error| CliError::Text(format!("The {description} cannot be used: {error}.")))
}

#[cfg(test)]
mod tests;
