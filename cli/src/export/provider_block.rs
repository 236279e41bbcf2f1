//! Writes `provider.tf`: the connection to the exported cluster, without secrets.

use std::path::Path;

use lockgate_client::bucket::AwsIdentity;
use lockgate_client::{LoginMechanism, SaslSettings, Settings, SshTunnel, TlsSettings};
use lockgate_common::hcl::{HclBlock, HclExpression};

use super::super::failure::{CliError, CliResult};

pub(super) const FILE: &str = "provider.tf";

/// The start of the file. `SOURCE` is replaced by the provider's source address.
const HEAD: &str = r#"# Written by lockgate export terraform. The one file that names the cluster.

terraform {
  required_version = ">= 1.11"

  required_providers {
    lockgate = {
      source = "SOURCE"
    }
  }
}

"#;

const PASSWORD_COMMENT: &str = "# The password comes from the environment: LOCKGATE_SASL_PASSWORD.\n";
const TOKEN_COMMAND_COMMENT: &str = "# The token command comes from the environment: LOCKGATE_SASL_TOKEN_COMMAND.\n";
const PEM_COMMENT: &str = "# CA and client certificate come from the environment: LOCKGATE_TLS_CA_PEM, LOCKGATE_TLS_CLIENT_CERT_PEM and\n\
                   # LOCKGATE_TLS_CLIENT_KEY_PEM.\n";
const SSH_KEY_COMMENT: &str = "# The SSH key comes from the environment: LOCKGATE_SSH_PRIVATE_KEY.\n";
const SSH_PASSPHRASE_COMMENT: &str =
    "# The passphrase of the SSH key comes from the environment: LOCKGATE_SSH_PASSPHRASE.\n";

pub(super) fn provider_file(settings: &Settings, source: &str) -> CliResult<String> {
    let mut comments = String::new();
    let mut attributes = Vec::new();

    if let Some(url) = &settings.cluster {
        attributes.push(("cluster".to_owned(), HclExpression::Text(url.clone())));
        if let Some(listener) = &settings.listener {
            attributes.push(("listener".to_owned(), HclExpression::Text(listener.clone())));
        }
    }
    if let Some(servers) = &settings.bootstrap_servers {
        let has_plaintext_login = settings.allows_plaintext_login && settings.sasl.is_some() && settings.tls.is_none();
        let servers = if has_plaintext_login { lockgate_client::with_sasl_plaintext(servers) } else { servers.clone() };
        attributes.push(("bootstrap_servers".to_owned(), HclExpression::Texts(servers)));
    }

    if let Some(tls) = &settings.tls {
        if has_pem_text(tls) {
            // A key is a secret, so PEM text is not written. The CA, certificate and key must share one source, so all of
            // them have to come from the environment.
            comments.push_str(PEM_COMMENT);
        } else {
            attributes.push(("tls".to_owned(), tls_object(tls)?));
        }
    }
    if let Some(sasl) = &settings.sasl {
        attributes.push(("sasl".to_owned(), sasl_object(sasl)?));
        if sasl.needs_password() {
            comments.push_str(PASSWORD_COMMENT);
        }
        if sasl.token_command.is_some() {
            comments.push_str(TOKEN_COMMAND_COMMENT);
        }
    }

    if settings.aws != AwsIdentity::default() {
        attributes.push(("aws".to_owned(), aws_object(&settings.aws)));
    }
    if let Some(ssh) = &settings.ssh {
        attributes.push(("ssh".to_owned(), ssh_object(ssh)?));
        if ssh.settings.private_key.is_some() {
            comments.push_str(SSH_KEY_COMMENT);
        }
        if ssh.settings.passphrase.is_some() {
            comments.push_str(SSH_PASSPHRASE_COMMENT);
        }
    }

    let block = HclBlock { head: "provider \"lockgate\"".to_owned(), attributes };
    Ok(format!("{}{comments}{block}", HEAD.replace("SOURCE", source)))
}

fn has_pem_text(tls: &TlsSettings) -> bool {
    tls.ca_pem.is_some() || tls.client_cert_pem.is_some() || tls.client_key_pem.is_some()
}

fn tls_object(tls: &TlsSettings) -> CliResult<HclExpression> {
    let texts = [
        ("ca_file", absolute_if_set(tls.ca_file.as_deref())?),
        ("client_cert_file", absolute_if_set(tls.client_cert_file.as_deref())?),
        ("client_key_file", absolute_if_set(tls.client_key_file.as_deref())?),
        ("server_name", tls.server_name.clone()),
    ];

    let mut attributes = text_attributes(without_unset(texts));
    if tls.system_ca {
        attributes.push(("system_ca".to_owned(), HclExpression::Bare("true".to_owned())));
    }
    Ok(HclExpression::Object(attributes))
}

/// Omits the password, and the token command, which may contain a secret.
fn sasl_object(sasl: &SaslSettings) -> CliResult<HclExpression> {
    // The token command has to come from the environment. The provider looks there if `sasl` has only the mechanism.
    if sasl.token_command.is_some() {
        return Ok(object([("mechanism", LoginMechanism::OauthBearer.name().to_owned())]));
    }

    let texts = [
        ("mechanism", sasl.mechanism.map(|mechanism| mechanism.name().to_owned())),
        ("username", sasl.username.clone()),
        ("token_file", absolute_if_set(sasl.token_file.as_deref())?),
        ("token_endpoint", sasl.token_endpoint.clone()),
        ("token_endpoint_ca_file", absolute_if_set(sasl.token_endpoint_ca_file.as_deref())?),
        ("scope", sasl.scope.clone()),
        ("cloud_identity", sasl.cloud_identity.map(|cloud| cloud.name().to_owned())),
        ("audience", sasl.audience.clone()),
        ("aws_region", sasl.aws_region.clone()),
        ("keytab_file", absolute_if_set(sasl.keytab_file.as_deref())?),
        ("service_name", sasl.service_name.clone()),
    ];

    let mut attributes = text_attributes(without_unset(texts));
    if !sasl.extensions.is_empty() {
        let extensions = sasl.extensions.iter().map(|(name, value)| (name.as_str(), value.clone()));
        attributes.push(("extensions".to_owned(), object(extensions)));
    }
    Ok(HclExpression::Object(attributes))
}

fn aws_object(aws: &AwsIdentity) -> HclExpression {
    let role = aws.role.as_ref();
    let texts = [
        ("profile", aws.profile.clone()),
        ("role_arn", role.map(|role| role.arn.clone())),
        ("external_id", role.and_then(|role| role.external_id.clone())),
        ("session_name", role.and_then(|role| role.session_name.clone())),
    ];
    object(without_unset(texts))
}

fn without_unset<'a>(
    attributes: impl IntoIterator<Item = (&'a str, Option<String>)>,
) -> impl Iterator<Item = (&'a str, String)> {
    attributes.into_iter().filter_map(|(name, text)| Some((name, text?)))
}

/// The key's text and its passphrase are secrets, and are left out.
fn ssh_object(ssh: &SshTunnel) -> CliResult<HclExpression> {
    let mut attributes = Vec::new();
    if let Some(address) = &ssh.address {
        attributes.push(("host", address.to_string()));
    }
    if let Some(file) = &ssh.settings.private_key_file {
        attributes.push(("private_key_file", absolute(file)?));
    }
    Ok(object(attributes))
}

/// Makes a path absolute, since Terraform runs in another folder.
fn absolute(file: &Path) -> CliResult<String> {
    let path = std::path::absolute(file)?;
    path.to_str().map(str::to_owned).ok_or_else(|| {
        CliError::Text(format!("The path {} is not UTF-8, so no Terraform file can name it.", path.display()))
    })
}

fn absolute_if_set(file: Option<&Path>) -> CliResult<Option<String>> {
    file.map(absolute).transpose()
}

fn text_attributes<'a>(attributes: impl IntoIterator<Item = (&'a str, String)>) -> Vec<(String, HclExpression)> {
    attributes.into_iter().map(|(name, text)| (name.to_owned(), HclExpression::Text(text))).collect()
}

fn object<'a>(attributes: impl IntoIterator<Item = (&'a str, String)>) -> HclExpression {
    HclExpression::Object(text_attributes(attributes))
}

#[cfg(test)]
mod tests {
    use lockgate_client::{Cloud, SaslMechanism};

    use super::*;

    fn block(settings: &Settings) -> String {
        let file = provider_file(settings, "SOURCE").expect("a file");
        file.strip_prefix(HEAD).expect("the head").to_owned()
    }

    #[test]
    fn provider_file_for_cluster_url_contains_only_url() {
        let settings = Settings { cluster: Some("file:///data".into()), ..Settings::default() };
        assert_eq!(block(&settings), "provider \"lockgate\" {\n  cluster = \"file:///data\"\n}\n");
    }

    #[test]
    fn provider_file_for_servers_omits_password() {
        let tls = TlsSettings { ca_file: Some("/ca.pem".into()), ..TlsSettings::default() };
        let sasl = SaslSettings {
            mechanism: Some(LoginMechanism::Password(SaslMechanism::ScramSha256)),
            username: Some("alice".into()),
            password: Some("hunter2".into()),
            ..SaslSettings::default()
        };
        let servers = Some(vec!["b1:9093".into(), "b2:9093".into()]);
        let settings = Settings { bootstrap_servers: servers, tls: Some(tls), sasl: Some(sasl), ..Settings::default() };
        let wanted = r#"# The password comes from the environment: LOCKGATE_SASL_PASSWORD.
provider "lockgate" {
  bootstrap_servers = ["b1:9093", "b2:9093"]

  tls = {
    ca_file = "/ca.pem"
  }

  sasl = {
    mechanism = "SCRAM-SHA-256"
    username  = "alice"
  }
}
"#;
        assert_eq!(block(&settings), wanted);
    }

    #[test]
    fn provider_file_has_a_cloud_identity_but_no_token_command() {
        let with = |sasl| {
            let tls = Some(TlsSettings { system_ca: true, ..TlsSettings::default() });
            block(&Settings { tls, sasl: Some(sasl), ..Settings::default() })
        };
        let audience = Some("kafka".to_owned());
        let cloud = with(SaslSettings { cloud_identity: Some(Cloud::Gcp), audience, ..SaslSettings::default() });
        for line in ["system_ca = true", "cloud_identity = \"gcp\"", "audience       = \"kafka\""] {
            assert!(cloud.contains(line) && !cloud.contains("PASSWORD"), "{cloud}");
        }
        let command = with(SaslSettings { token_command: Some("echo hunter2".into()), ..SaslSettings::default() });
        assert!(command.contains("LOCKGATE_SASL_TOKEN_COMMAND") && !command.contains("hunter2"), "{command}");
    }

    #[test]
    fn provider_file_with_ssh_omits_passphrase() {
        let mut ssh = SshTunnel { address: "admin@bastion".parse().ok(), ..SshTunnel::default() };
        ssh.settings.private_key_file = Some("/key".into());
        ssh.settings.passphrase = Some("hunter2".into());
        let block = block(&Settings { cluster: Some("file:///data".into()), ssh: Some(ssh), ..Settings::default() });
        let wanted = r#"
  ssh = {
    host             = "admin@bastion"
    private_key_file = "/key"
  }
"#;
        assert!(block.contains(wanted) && block.contains("LOCKGATE_SSH_PASSPHRASE"), "{block}");
        assert!(!block.contains("hunter2"), "{block}");
    }

    #[test]
    fn provider_file_omits_pem_text() {
        let tls = TlsSettings {
            ca_file: Some("/ca.pem".into()),
            client_key_pem: Some("hunter2".into()),
            ..TlsSettings::default()
        };
        let servers = Some(vec!["b1:9093".into()]);
        let block = block(&Settings { bootstrap_servers: servers, tls: Some(tls), ..Settings::default() });
        assert!(block.contains("LOCKGATE_TLS_CLIENT_KEY_PEM") && !block.contains("hunter2"), "{block}");
        assert!(!block.contains("tls = "), "{block}");
    }
}
