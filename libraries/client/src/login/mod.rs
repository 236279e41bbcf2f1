//! The settings of a SASL login: how they are merged with environment variables, checked, and turned into a [`Login`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use lockgate_bucket::{AwsIdentity, AwsKeySource, CloudIdentity, Variables};
use lockgate_common::{Secret, pem};

use crate::connection::{
    AddressFilter, ClientCredentials, CloudTokens, Credential, KerberosLogin, Login, MskLogin, TokenCommand,
    TokenEndpoint, TokenFile, TokenLogin,
};
use crate::error::{Error, Result};
use crate::profile::{SaslMechanism, read_pem};

const DEFAULT_SERVICE_NAME: &str = "kafka";

/// All SASL mechanisms of this client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginMechanism {
    Password(SaslMechanism),
    OauthBearer,
    AwsMskIam,
    Gssapi,
}

impl LoginMechanism {
    pub fn name(self) -> &'static str {
        match self {
            Self::Password(mechanism) => mechanism.name(),
            Self::OauthBearer => TokenLogin::MECHANISM,
            Self::AwsMskIam => MskLogin::MECHANISM,
            Self::Gssapi => KerberosLogin::MECHANISM,
        }
    }
}

impl FromStr for LoginMechanism {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let with_password = SaslMechanism::BY_STRENGTH.into_iter().map(Self::Password);
        let mut all = with_password.chain([Self::OauthBearer, Self::AwsMskIam, Self::Gssapi]);
        all.find(|mechanism| mechanism.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            format!("{text:?} is not one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM and GSSAPI")
        })
    }
}

/// A cloud that gives programs an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    Aws,
    Azure,
    Gcp,
}

impl Cloud {
    pub fn name(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Azure => "azure",
            Self::Gcp => "gcp",
        }
    }
}

impl FromStr for Cloud {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Aws, Self::Azure, Self::Gcp].into_iter().find(|cloud| cloud.name() == text);
        found.ok_or_else(|| format!("{text:?} is not one of aws, azure and gcp"))
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct SaslSettings {
    /// The mechanism. When it is not set, the other settings imply one.
    pub mechanism: Option<LoginMechanism>,
    /// The user name. With a token endpoint it is the client id, and with GSSAPI the principal.
    pub username: Option<String>,
    /// The password. With a token endpoint it is the client secret.
    pub password: Option<Secret>,
    pub token_file: Option<PathBuf>,
    /// A shell command line, which may contain a secret.
    pub token_command: Option<Secret>,
    pub token_endpoint: Option<String>,
    pub token_endpoint_ca_file: Option<PathBuf>,
    pub scope: Option<String>,
    pub cloud_identity: Option<Cloud>,
    pub audience: Option<String>,
    pub extensions: BTreeMap<String, String>,
    pub aws_region: Option<String>,
    pub keytab_file: Option<PathBuf>,
    pub service_name: Option<String>,
}

/// What explicit settings take from those of the environment.
enum Inherited {
    Everything,
    UserAndPassword,
    Nothing,
}

/// Splits a SASL extension of the form `name=value`. The error does not quote the text, which may be secret.
pub fn parse_extension(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("an extension must be written as name=value")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

fn parse_variable<T: FromStr<Err = String>>(name: &str, value: Option<String>) -> Result<Option<T>> {
    value.map(|text| text.parse::<T>().map_err(|reason| variable_error(name, &reason))).transpose()
}

fn variable_error(name: &str, reason: &str) -> Error {
    Error::Settings(format!("The variable {name}: {reason}."))
}

impl SaslSettings {
    /// Reads the settings from environment variables. Returns `None` if none is set. `get` returns a variable's value, or
    /// `None` if the variable is unset or empty.
    pub(crate) fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>> {
        const MECHANISM_VARIABLE: &str = "LOCKGATE_SASL_MECHANISM";
        const CLOUD_VARIABLE: &str = "LOCKGATE_SASL_CLOUD_IDENTITY";
        const EXTENSIONS_VARIABLE: &str = "LOCKGATE_SASL_EXTENSIONS";

        let extensions = match get(EXTENSIONS_VARIABLE) {
            Some(list) => list.split(',').map(parse_extension).collect(),
            None => Ok(BTreeMap::new()),
        };

        let settings = Self {
            mechanism: parse_variable(MECHANISM_VARIABLE, get(MECHANISM_VARIABLE))?,
            username: get("LOCKGATE_SASL_USERNAME"),
            password: get("LOCKGATE_SASL_PASSWORD").map(Secret::from),
            token_file: get("LOCKGATE_SASL_TOKEN_FILE").map(PathBuf::from),
            token_command: get("LOCKGATE_SASL_TOKEN_COMMAND").map(Secret::from),
            token_endpoint: get("LOCKGATE_SASL_TOKEN_ENDPOINT"),
            token_endpoint_ca_file: get("LOCKGATE_SASL_TOKEN_ENDPOINT_CA_FILE").map(PathBuf::from),
            scope: get("LOCKGATE_SASL_SCOPE"),
            cloud_identity: parse_variable(CLOUD_VARIABLE, get(CLOUD_VARIABLE))?,
            audience: get("LOCKGATE_SASL_AUDIENCE"),
            extensions: extensions.map_err(|reason| variable_error(EXTENSIONS_VARIABLE, &reason))?,
            aws_region: get("LOCKGATE_SASL_AWS_REGION"),
            keytab_file: get("LOCKGATE_SASL_KEYTAB_FILE").map(PathBuf::from),
            service_name: get("LOCKGATE_SASL_SERVICE_NAME"),
        };
        if settings == Self::default() { Ok(None) } else { Ok(Some(settings)) }
    }

    /// Completes these settings with those of the environment, unless those are for another user or another kind of login.
    ///
    /// For example, if the environment has the user `alice` with a password:
    ///
    /// | These settings               | Taken from the environment |
    /// |------------------------------|----------------------------|
    /// | none, or the user `alice`    | everything                 |
    /// | the mechanism PLAIN          | the user and the password  |
    /// | the user `bob`               | nothing                    |
    /// | a password, or a token file  | nothing                    |
    pub(crate) fn or(self, env: Self) -> Self {
        match self.inherited_from(&env) {
            Inherited::Everything => {
                Self { mechanism: self.mechanism.or(env.mechanism), username: self.username.or(env.username), ..env }
            }
            Inherited::UserAndPassword => {
                Self { username: self.username.or(env.username), password: env.password, ..self }
            }
            Inherited::Nothing => self,
        }
    }

    fn inherited_from(&self, env: &Self) -> Inherited {
        let is_other_user = match (&self.username, &env.username) {
            (Some(own), Some(from_env)) => own != from_env,
            _ => false,
        };
        if self.password.is_some() || is_other_user {
            return Inherited::Nothing;
        }

        let is_same_mechanism = self.mechanism.is_none_or(|own| own == env.mechanism());
        if self.has_only_user_and_mechanism() && is_same_mechanism {
            Inherited::Everything
        } else if self.can_use_password_of(env) {
            Inherited::UserAndPassword
        } else {
            Inherited::Nothing
        }
    }

    fn has_only_user_and_mechanism(&self) -> bool {
        let other_settings = Self { mechanism: None, username: None, ..self.clone() };
        other_settings == Self::default()
    }

    fn can_use_password_of(&self, env: &Self) -> bool {
        match self.mechanism() {
            // With a token endpoint, the environment's password is an OAuth client secret, which must not go to a broker.
            LoginMechanism::Password(_) => env.token_endpoint.is_none(),
            // These mechanisms use a password only as the client secret for a token endpoint.
            LoginMechanism::OauthBearer | LoginMechanism::AwsMskIam | LoginMechanism::Gssapi => {
                self.token_endpoint.is_some()
            }
        }
    }

    /// The mechanism that is set or implied.
    pub fn mechanism(&self) -> LoginMechanism {
        if let Some(mechanism) = self.mechanism {
            mechanism
        } else if !self.token_origins().is_empty() {
            LoginMechanism::OauthBearer
        } else if self.keytab_file.is_some() {
            LoginMechanism::Gssapi
        } else {
            LoginMechanism::Password(SaslMechanism::ScramSha512)
        }
    }

    /// Whether the login needs `username` and `password`.
    pub fn needs_password(&self) -> bool {
        matches!(self.mechanism(), LoginMechanism::Password(_)) || self.token_endpoint.is_some()
    }

    /// The names of the token sources that are set. Valid settings have at most one.
    fn token_origins(&self) -> Vec<&'static str> {
        let mut origins = Vec::new();
        if self.token_file.is_some() {
            origins.push("token_file");
        }
        if self.token_command.is_some() {
            origins.push("token_command");
        }
        if self.token_endpoint.is_some() {
            origins.push("token_endpoint");
        }
        if self.cloud_identity.is_some() {
            origins.push("cloud_identity");
        }
        origins
    }

    /// Fails if settings contradict each other. A missing setting is no error here, because the environment may supply it.
    pub fn check(&self) -> Result<()> {
        self.check_token_source()?;
        self.check_dependent_settings()?;
        self.check_user_and_password()
    }

    /// Allows at most one source of tokens. It, and SASL extensions, need OAUTHBEARER.
    fn check_token_source(&self) -> Result<()> {
        let origins = self.token_origins();
        if let [first, second, ..] = origins[..] {
            return Err(Error::Settings(format!("The SASL settings {first} and {second} are mutually exclusive.")));
        }

        if self.mechanism() != LoginMechanism::OauthBearer {
            let needed = "the mechanism OAUTHBEARER";
            if let Some(origin) = origins.first() {
                return Err(unused(origin, needed));
            }
            if !self.extensions.is_empty() {
                return Err(unused("extensions", needed));
            }
        }
        Ok(())
    }

    /// Refuses the options of a mechanism or token source that is not in use.
    fn check_dependent_settings(&self) -> Result<()> {
        let mechanism = self.mechanism();
        if mechanism != LoginMechanism::Gssapi {
            refuse_if_set(&self.keytab_file, "keytab_file", "the mechanism GSSAPI")?;
            refuse_if_set(&self.service_name, "service_name", "the mechanism GSSAPI")?;
        }
        if self.token_endpoint.is_none() {
            refuse_if_set(&self.token_endpoint_ca_file, "token_endpoint_ca_file", "token_endpoint")?;
            refuse_if_set(&self.scope, "scope", "token_endpoint")?;
        }

        if self.cloud_identity.is_none() {
            refuse_if_set(&self.audience, "audience", "cloud_identity")?;
        }
        let is_aws = mechanism == LoginMechanism::AwsMskIam || self.cloud_identity == Some(Cloud::Aws);
        if !is_aws {
            refuse_if_set(&self.aws_region, "aws_region", "the mechanism AWS_MSK_IAM or the cloud identity aws")?;
        }
        Ok(())
    }

    /// Refuses a user name or password that the login would ignore.
    fn check_user_and_password(&self) -> Result<()> {
        let mechanism = self.mechanism();
        // The environment may still add a token endpoint, for which the username is the client id.
        let may_get_endpoint = mechanism == LoginMechanism::OauthBearer && self.token_origins().is_empty();
        let uses_username = self.needs_password() || mechanism == LoginMechanism::Gssapi || may_get_endpoint;

        if !uses_username {
            refuse_if_set(&self.username, "username", "PLAIN, SCRAM, GSSAPI or token_endpoint")?;
        }
        if !self.needs_password() {
            refuse_if_set(&self.password, "password", "PLAIN, SCRAM or token_endpoint")?;
        }
        Ok(())
    }

    /// Checks the settings and builds the login, without fetching a token or ticket yet. `aws` selects the AWS credentials,
    /// and `is_allowed` limits the IP addresses of the token endpoint.
    pub fn login(&self, aws: &AwsIdentity, is_allowed: AddressFilter) -> Result<Login> {
        self.check()?;
        Ok(match self.mechanism() {
            LoginMechanism::Password(mechanism) => {
                let (username, password) = self.name_and_password()?;
                Login::Password(Credential { mechanism, username, password })
            }
            LoginMechanism::OauthBearer => Login::Token(Arc::new(self.token_login(aws, is_allowed)?)),
            LoginMechanism::AwsMskIam => Login::Msk(Arc::new(MskLogin::new(self.aws_keys(aws)))),
            LoginMechanism::Gssapi => {
                let service = self.service_name.as_deref().unwrap_or(DEFAULT_SERVICE_NAME);
                Login::Kerberos(Arc::new(KerberosLogin::new(service, self.username.clone(), self.keytab_file.clone())))
            }
        })
    }

    fn name_and_password(&self) -> Result<(String, Secret)> {
        let username = self.username.clone().ok_or_else(|| missing("a username", "USERNAME"))?;
        let password = self.password.clone().ok_or_else(|| missing("a password", "PASSWORD"))?;
        Ok((username, password))
    }

    fn aws_keys(&self, aws: &AwsIdentity) -> AwsKeySource {
        AwsKeySource::new(aws.clone(), self.aws_region.clone(), Variables::of_process())
    }

    fn token_login(&self, aws: &AwsIdentity, is_allowed: AddressFilter) -> Result<TokenLogin> {
        let extensions = self.extensions.clone();
        if let Some(path) = &self.token_file {
            return TokenLogin::new(TokenFile::new(path.clone())?, extensions);
        }
        if let Some(line) = &self.token_command {
            return TokenLogin::new(TokenCommand(line.clone()), extensions);
        }
        if let Some(url) = &self.token_endpoint {
            return TokenLogin::new(self.client_credentials(url, is_allowed)?, extensions);
        }
        if let Some(cloud) = self.cloud_identity {
            return TokenLogin::new(self.cloud_tokens(cloud, aws)?, extensions);
        }

        let needed = "token_file, token_command, token_endpoint or cloud_identity";
        Err(Error::Settings(format!("OAUTHBEARER needs one of the SASL settings {needed}.")))
    }

    fn client_credentials(&self, url: &str, is_allowed: AddressFilter) -> Result<ClientCredentials> {
        let (id, secret) = self.name_and_password()?;
        let ca_file = self.token_endpoint_ca_file.as_deref();
        let inline_ca = None;
        let ca_pem = read_pem("token endpoint's CA", inline_ca, ca_file, pem::certificate_bundle)?;
        let endpoint = TokenEndpoint { url, ca_pem: ca_pem.as_deref(), is_allowed };
        ClientCredentials::new(endpoint, &id, secret, self.scope.as_deref())
    }

    fn cloud_tokens(&self, cloud: Cloud, aws: &AwsIdentity) -> Result<CloudTokens> {
        let identity = match cloud {
            Cloud::Aws => CloudIdentity::Aws(self.aws_keys(aws)),
            Cloud::Azure => CloudIdentity::Azure(Variables::of_process()),
            Cloud::Gcp => CloudIdentity::Google(Variables::of_process()),
        };
        let audience = self.audience.clone().ok_or_else(|| missing("an audience for a cloud identity", "AUDIENCE"))?;
        Ok(CloudTokens { identity, audience })
    }
}

/// Fails if the setting `name` is set. The caller has found that `needed`, which that setting depends on, is missing.
fn refuse_if_set<T>(value: &Option<T>, name: &str, needed: &str) -> Result<()> {
    if value.is_some() { Err(unused(name, needed)) } else { Ok(()) }
}

fn unused(name: &str, needed: &str) -> Error {
    Error::Settings(format!("The SASL setting {name} needs {needed}; remove it, or set that."))
}

/// The error for a required setting that is not set. It names the environment variable for the setting.
fn missing(what: &str, variable_suffix: &str) -> Error {
    Error::Settings(format!("SASL needs {what} (LOCKGATE_SASL_{variable_suffix})."))
}

#[cfg(test)]
mod tests;
