//! The attribute `sasl` of the provider block.

use std::collections::BTreeMap;
use std::fmt::Display;

use lockgate_client::{Cloud, LoginMechanism, SaslSettings, Secret};
use lockgate_tfplugin::{Attribute, AttributePath, Diagnostic, Field, Type, TypedValue, model};

use super::optional_text;

model! {
    pub(crate) struct SaslConfig {
        mechanism: Field<String>,
        username: Field<String>,
        password: Field<String>,
        token_file: Field<String>,
        token_command: Field<String>,
        token_endpoint: Field<String>,
        token_endpoint_ca_file: Field<String>,
        scope: Field<String>,
        cloud_identity: Field<String>,
        audience: Field<String>,
        extensions: Field<BTreeMap<String, Field<String>>>,
        aws_region: Field<String>,
        keytab_file: Field<String>,
        service_name: Field<String>,
    }
}

pub(super) fn attribute() -> Attribute {
    let attributes = vec![
        optional_text(
            "mechanism",
            "`PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER`, `AWS_MSK_IAM` or `GSSAPI` (`LOCKGATE_SASL_MECHANISM`). \
             Default: `OAUTHBEARER` with a token, `GSSAPI` with a keytab, and else `SCRAM-SHA-512`.",
        ),
        optional_text(
            "username",
            "Name of the user that the provider logs in as (`LOCKGATE_SASL_USERNAME`). With `token_endpoint` the client id, \
             with `GSSAPI` the principal.",
        ),
        optional_text("password", "Password of that user, or the client secret (`LOCKGATE_SASL_PASSWORD`).")
            .sensitive(),
        optional_text(
            "token_file",
            "Path of a file with a token, which is read for each connection (`LOCKGATE_SASL_TOKEN_FILE`).",
        ),
        optional_text("token_command", "Shell command that prints a token (`LOCKGATE_SASL_TOKEN_COMMAND`).")
            .sensitive(),
        optional_text(
            "token_endpoint",
            "URL at which `username` and `password` are exchanged for a token (`LOCKGATE_SASL_TOKEN_ENDPOINT`).",
        ),
        optional_text(
            "token_endpoint_ca_file",
            "Path of a PEM file with the CA of `token_endpoint` (`LOCKGATE_SASL_TOKEN_ENDPOINT_CA_FILE`). Default: the \
             system's authorities.",
        ),
        optional_text("scope", "Scope to ask `token_endpoint` for (`LOCKGATE_SASL_SCOPE`)."),
        optional_text(
            "cloud_identity",
            "`aws`, `azure` or `gcp`: the provider logs in with a token of its identity in that cloud \
             (`LOCKGATE_SASL_CLOUD_IDENTITY`).",
        ),
        optional_text("audience", "Audience of that token; `cloud_identity` needs it (`LOCKGATE_SASL_AUDIENCE`)."),
        Attribute::optional(
            "extensions",
            Type::string_map(),
            "SASL extensions for `OAUTHBEARER` (`LOCKGATE_SASL_EXTENSIONS`, as `name=value` separated by commas).",
        ),
        optional_text(
            "aws_region",
            "Region for `AWS_MSK_IAM` and the cloud identity `aws` (`LOCKGATE_SASL_AWS_REGION`). Default: the region in an MSK \
             broker's name, `AWS_REGION`, or that of the profile.",
        ),
        optional_text(
            "keytab_file",
            "Path of a Kerberos keytab (`LOCKGATE_SASL_KEYTAB_FILE`). Without it, `GSSAPI` uses the ticket cache.",
        ),
        optional_text(
            "service_name",
            "Kerberos service name of the brokers (`LOCKGATE_SASL_SERVICE_NAME`). Default `kafka`.",
        ),
    ];

    Attribute::nested(
        "sasl",
        attributes,
        "The login for `bootstrap_servers`: a password, a token, an AWS identity for Amazon MSK, or Kerberos. Without it the \
         provider does not log in.",
    )
}

impl SaslConfig {
    /// Converts the attribute to the client's settings, and leaves out values that are unknown or invalid.
    pub(super) fn settings(&self) -> SaslSettings {
        let text = |field: &Field<String>| field.known().cloned();
        SaslSettings {
            mechanism: self.mechanism.as_str().and_then(|text| text.parse().ok()),
            username: text(&self.username),
            password: text(&self.password).map(Secret::from),
            token_file: text(&self.token_file).map(Into::into),
            token_command: text(&self.token_command).map(Secret::from),
            token_endpoint: text(&self.token_endpoint),
            token_endpoint_ca_file: text(&self.token_endpoint_ca_file).map(Into::into),
            scope: text(&self.scope),
            cloud_identity: self.cloud_identity.as_str().and_then(|text| text.parse().ok()),
            audience: text(&self.audience),
            extensions: self.extensions.entries(),
            aws_region: text(&self.aws_region),
            keytab_file: text(&self.keytab_file).map(Into::into),
            service_name: text(&self.service_name),
        }
    }

    pub(super) fn errors(&self) -> Vec<Diagnostic> {
        let mut errors = Vec::new();
        if let Some(text) = self.mechanism.as_str()
            && let Err(problem) = text.parse::<LoginMechanism>()
        {
            errors.push(invalid("mechanism", problem));
        }
        if let Some(text) = self.cloud_identity.as_str()
            && let Err(problem) = text.parse::<Cloud>()
        {
            errors.push(invalid("cloud_identity", problem));
        }

        // The combination of the values can be checked only if each of them is valid and known.
        if errors.is_empty()
            && self.is_wholly_known()
            && let Err(error) = self.settings().check()
        {
            errors.push(Diagnostic::error("Invalid sasl", error.to_string()).at(AttributePath::root("sasl")));
        }
        errors
    }
}

fn invalid(name: &str, problem: impl Display) -> Diagnostic {
    let path = AttributePath::root("sasl").attribute(name);
    Diagnostic::error(format!("Invalid {path}"), format!("{problem}.")).at(path)
}
