//! The SASL settings of Java clients and of librdkafka.

use std::collections::BTreeMap;
use std::path::PathBuf;

use lockgate_bucket::{AwsIdentity, AwsRole};
use lockgate_common::Secret;

use super::{UnreadKeys, jaas, redact};
use crate::login::{LoginMechanism, SaslSettings, parse_extension};

type JaasOptions<'a> = BTreeMap<&'a str, String>;

/// Reads the SASL settings and the AWS identity, and removes their keys from `keys`.
///
/// Many settings can be given both by a key of their own and by an option in `sasl.jaas.config`. The key has precedence,
/// except for OAuth extensions, where the option wins.
pub(super) fn read(keys: &mut UnreadKeys) -> Result<(SaslSettings, AwsIdentity), String> {
    let mechanism = match keys.take(&["sasl.mechanism", "sasl.mechanisms"]) {
        // The error for an unknown mechanism quotes the text, so it is redacted first. Valid names pass unchanged.
        Some(text) => Some(redact(&text).parse().map_err(|reason| format!("sasl.mechanism: {reason}"))?),
        None => None,
    };
    let jaas = keys.take(&["sasl.jaas.config"]).unwrap_or_default();
    let options = jaas::parse_options(&jaas).map_err(|reason| format!("sasl.jaas.config {reason}"))?;

    let mut aws = AwsIdentity::default();
    let settings = match mechanism {
        None | Some(LoginMechanism::Password(_)) => password_settings(keys, options),
        Some(LoginMechanism::OauthBearer) => token_settings(keys, options)?,
        Some(LoginMechanism::Gssapi) => kerberos_settings(keys, options),
        Some(LoginMechanism::AwsMskIam) => {
            read_aws_options(&mut aws, options);
            SaslSettings::default()
        }
    };
    Ok((SaslSettings { mechanism, ..settings }, aws))
}

fn password_settings(keys: &mut UnreadKeys, mut options: JaasOptions<'_>) -> SaslSettings {
    SaslSettings {
        username: keys.take(&["sasl.username"]).or_else(|| options.remove("username")),
        password: keys.take(&["sasl.password"]).or_else(|| options.remove("password")).map(Secret::from),
        ..SaslSettings::default()
    }
}

fn kerberos_settings(keys: &mut UnreadKeys, mut options: JaasOptions<'_>) -> SaslSettings {
    SaslSettings {
        username: keys.take(&["sasl.kerberos.principal"]).or_else(|| options.remove("principal")),
        keytab_file: keys.take(&["sasl.kerberos.keytab"]).or_else(|| options.remove("keyTab")).map(PathBuf::from),
        service_name: keys.take(&["sasl.kerberos.service.name"]).or_else(|| options.remove("serviceName")),
        ..SaslSettings::default()
    }
}

fn read_aws_options(aws: &mut AwsIdentity, mut options: JaasOptions<'_>) {
    aws.profile = options.remove("awsProfileName");
    aws.role = options.remove("awsRoleArn").map(|arn| AwsRole {
        arn,
        external_id: options.remove("awsRoleExternalId"),
        session_name: options.remove("awsRoleSessionName"),
    });
}

/// The settings of OAUTHBEARER. The endpoint URL names either a file with the token or a server that issues tokens.
fn token_settings(keys: &mut UnreadKeys, mut options: JaasOptions<'_>) -> Result<SaslSettings, String> {
    let mut extensions = BTreeMap::new();
    if let Some(list) = keys.take(&["sasl.oauthbearer.extensions"]) {
        for text in list.split(',') {
            let (name, value) =
                parse_extension(text).map_err(|reason| format!("sasl.oauthbearer.extensions: {reason}"))?;
            extensions.insert(name, value);
        }
    }
    for (name, value) in &options {
        if let Some(name) = name.strip_prefix("extension_") {
            extensions.insert(name.to_owned(), value.clone());
        }
    }

    let settings = SaslSettings { extensions, ..SaslSettings::default() };
    let Some(url) = keys.take(&["sasl.oauthbearer.token.endpoint.url"]) else { return Ok(settings) };
    if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
        return Ok(SaslSettings { token_file: Some(path.into()), ..settings });
    }

    let id = keys.take(&["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"]);
    let secret = keys.take(&["sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"]);
    Ok(SaslSettings {
        token_endpoint: Some(url),
        username: id.or_else(|| options.remove("clientId")),
        password: secret.or_else(|| options.remove("clientSecret")).map(Secret::from),
        scope: keys.take(&["sasl.oauthbearer.scope"]).or_else(|| options.remove("scope")),
        ..settings
    })
}
