//! Flags for the login.

use std::path::{Path, PathBuf};
use std::sync::Once;

use clap::Args;
use lockgate_client::{Cloud, LoginMechanism, SaslSettings, Secret, parse_extension};
use lockgate_common::text;

use crate::failure::CliResult;
use crate::password::{unreadable, warn_of_spaces};

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(super) struct SaslArgs {
    /// PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM or GSSAPI; by default OAUTHBEARER with a token, GSSAPI with a
    /// keytab, and else SCRAM-SHA-512 [env: LOCKGATE_SASL_MECHANISM]
    #[arg(long, global = true, hide_short_help = true, value_name = "MECHANISM")]
    pub(super) sasl_mechanism: Option<LoginMechanism>,
    /// User to authenticate as, client id, or Kerberos principal [env: LOCKGATE_SASL_USERNAME]; the password comes from
    /// LOCKGATE_SASL_PASSWORD or a file
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub(super) sasl_username: Option<String>,
    /// File that holds the password of the SASL user, or the client secret
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub(super) sasl_password_file: Option<PathBuf>,
    /// File with a token; read for each connection [env: LOCKGATE_SASL_TOKEN_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub(super) sasl_token_file: Option<PathBuf>,
    /// Shell command that prints a token [env: LOCKGATE_SASL_TOKEN_COMMAND]
    #[arg(long, global = true, hide_short_help = true, value_name = "COMMAND")]
    pub(super) sasl_token_command: Option<String>,
    /// URL at which client id and secret are exchanged for a token [env: LOCKGATE_SASL_TOKEN_ENDPOINT]
    #[arg(long, global = true, hide_short_help = true, value_name = "URL")]
    pub(super) sasl_token_endpoint: Option<String>,
    /// CA of the token endpoint, instead of the system's [env: LOCKGATE_SASL_TOKEN_ENDPOINT_CA_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub(super) sasl_token_endpoint_ca_file: Option<PathBuf>,
    /// Scope to ask the token endpoint for [env: LOCKGATE_SASL_SCOPE]
    #[arg(long, global = true, hide_short_help = true, value_name = "SCOPE")]
    pub(super) sasl_scope: Option<String>,
    /// Log in with a token of the identity in aws, azure or gcp [env: LOCKGATE_SASL_CLOUD_IDENTITY]
    #[arg(long, global = true, hide_short_help = true, value_name = "CLOUD")]
    pub(super) sasl_cloud_identity: Option<Cloud>,
    /// Audience of the cloud identity's token [env: LOCKGATE_SASL_AUDIENCE]
    #[arg(long, global = true, hide_short_help = true, value_name = "AUDIENCE")]
    pub(super) sasl_audience: Option<String>,
    /// SASL extension for OAUTHBEARER; repeatable [env: LOCKGATE_SASL_EXTENSIONS]
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME=VALUE", value_parser = parse_extension)]
    pub(super) sasl_extension: Vec<(String, String)>,
    /// Region for AWS_MSK_IAM and the identity in AWS; by default that in an MSK broker's name, or AWS_REGION [env:
    /// LOCKGATE_SASL_AWS_REGION]
    #[arg(long, global = true, hide_short_help = true, value_name = "REGION")]
    pub(super) sasl_aws_region: Option<String>,
    /// Kerberos keytab, instead of the ticket cache [env: LOCKGATE_SASL_KEYTAB_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub(super) sasl_keytab_file: Option<PathBuf>,
    /// Kerberos service name of the brokers; by default kafka [env: LOCKGATE_SASL_SERVICE_NAME]
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub(super) sasl_service_name: Option<String>,
}

impl SaslArgs {
    /// `settings` holds the login of the properties file, if it has one. Each flag overrides the same setting of that
    /// file.
    pub(super) fn apply(&self, settings: &mut Option<SaslSettings>) -> CliResult {
        if *self == Self::default() {
            return Ok(());
        }

        let flags = self.clone();
        let mut file = settings.take().unwrap_or_default();
        // If the flag names another user than the properties file, the file's password is not that user's.
        if flags.sasl_username.is_some() && file.username.is_some() && flags.sasl_username != file.username {
            file.password = None;
        }

        let password = match &flags.sasl_password_file {
            Some(path) => Some(Secret::from(read_password_file(path)?)),
            None => file.password,
        };
        file.extensions.extend(flags.sasl_extension);

        *settings = Some(SaslSettings {
            password,
            token_command: flags.sasl_token_command.map(Secret::from).or(file.token_command),
            extensions: file.extensions,
            mechanism: flags.sasl_mechanism.or(file.mechanism),
            username: flags.sasl_username.or(file.username),
            token_file: flags.sasl_token_file.or(file.token_file),
            token_endpoint: flags.sasl_token_endpoint.or(file.token_endpoint),
            token_endpoint_ca_file: flags.sasl_token_endpoint_ca_file.or(file.token_endpoint_ca_file),
            scope: flags.sasl_scope.or(file.scope),
            cloud_identity: flags.sasl_cloud_identity.or(file.cloud_identity),
            audience: flags.sasl_audience.or(file.audience),
            aws_region: flags.sasl_aws_region.or(file.aws_region),
            keytab_file: flags.sasl_keytab_file.or(file.keytab_file),
            service_name: flags.sasl_service_name.or(file.service_name),
        });
        Ok(())
    }
}

fn read_password_file(path: &Path) -> CliResult<String> {
    // Some commands resolve their settings twice, but the warning is printed once.
    static WARNING: Once = Once::new();

    let password = text::read_secret(path).map_err(|error| unreadable(path, error))?;
    WARNING.call_once(|| {
        if password.is_empty() {
            eprintln!("lockgate: warning: the password file {} is empty", path.display())
        } else {
            warn_of_spaces(path, &password)
        }
    });
    Ok(password)
}
