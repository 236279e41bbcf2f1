//! The sections `[mirror_credentials.NAME]`. Each has the address of one mirror's source, and the login for it.

use std::path::PathBuf;

use lockgate_auth::token;
use serde::{Deserialize, Serialize};

use super::host_and_port;

/// How a mirror logs in at its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorMechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    #[serde(rename = "OAUTHBEARER")]
    OauthBearer,
    #[serde(rename = "AWS_MSK_IAM")]
    AwsMskIam,
    #[serde(rename = "GSSAPI")]
    Gssapi,
}

impl MirrorMechanism {
    fn has_password(self) -> bool {
        matches!(self, Self::Plain | Self::ScramSha256 | Self::ScramSha512)
    }
}

/// A cluster that mirrors may read, with the login for it. A mirror that names it cannot give it another address.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MirrorCredential {
    /// Addresses of the source, each as `host:port`. A mirror with the credential NAME reads this source and no other.
    /// NAME consists of `a-z`, `0-9`, `-` and `_`; all brokers of a cluster need the section.
    pub bootstrap_servers: Vec<String>,
    /// Whether connections to the source use TLS.
    pub tls: bool,
    /// PEM file with the source's authorities; by default the system's. All files of the section are read again for
    /// each new connection, so they can be replaced while the broker runs.
    pub ca_file: Option<PathBuf>,
    /// PEM file with a client certificate.
    pub certificate_file: Option<PathBuf>,
    /// PEM file with the key of the client certificate.
    pub key_file: Option<PathBuf>,
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER`, `AWS_MSK_IAM` or `GSSAPI`; by default no SASL.
    pub mechanism: Option<MirrorMechanism>,
    /// The user at the source; with `token_endpoint`, the client id; with `GSSAPI`, the principal.
    pub username: Option<String>,
    /// File with the password; with `token_endpoint`, the client secret.
    pub password_file: Option<PathBuf>,
    /// With `OAUTHBEARER`, the URL at which client id and secret are exchanged for a token. It needs `https://` unless
    /// the host is loopback, and is reached without a proxy.
    pub token_endpoint: Option<String>,
    /// PEM file with the authorities of `token_endpoint`; by default the system's.
    pub token_endpoint_ca_file: Option<PathBuf>,
    /// With `token_endpoint`, the scope to ask for.
    pub scope: Option<String>,
    /// With `OAUTHBEARER`, SASL extensions, each as `name=value`.
    pub extensions: Vec<String>,
    /// With `OAUTHBEARER`, a file with the token.
    pub token_file: Option<PathBuf>,
    /// With `OAUTHBEARER`, a shell command that prints the token. It runs as the broker's user.
    pub token_command: Option<String>,
    /// With `OAUTHBEARER`: `aws`, `azure` or `gcp`, for a token of the broker's identity there.
    pub cloud_identity: Option<String>,
    /// Audience of the token of `cloud_identity`.
    pub audience: Option<String>,
    /// Region for `AWS_MSK_IAM` and the cloud identity `aws`; by default that in an MSK broker's name, or `AWS_REGION`.
    pub aws_region: Option<String>,
    /// A role that the broker assumes for `AWS_MSK_IAM` or the cloud identity `aws`.
    pub aws_role_arn: Option<String>,
    /// With `GSSAPI`, a Kerberos keytab; by default the ticket cache of the broker's user.
    pub keytab_file: Option<PathBuf>,
    /// With `GSSAPI`, the Kerberos service name of the source; by default `kafka`.
    pub service_name: Option<String>,
}

impl Default for MirrorCredential {
    fn default() -> Self {
        Self {
            bootstrap_servers: Vec::new(),
            tls: true,
            ca_file: None,
            certificate_file: None,
            key_file: None,
            mechanism: None,
            username: None,
            password_file: None,
            token_endpoint: None,
            token_endpoint_ca_file: None,
            scope: None,
            extensions: Vec::new(),
            token_file: None,
            token_command: None,
            cloud_identity: None,
            audience: None,
            aws_region: None,
            aws_role_arn: None,
            keytab_file: None,
            service_name: None,
        }
    }
}

/// Collects the problems of one credential.
struct CredentialProblems {
    /// `mirror_credentials.NAME`.
    section: String,
    /// The full key of each invalid setting, with a text that says what is wrong.
    entries: Vec<(String, String)>,
}

impl CredentialProblems {
    fn report(&mut self, key: &str, complaint: &str) {
        self.entries.push((format!("{}.{key}", self.section), complaint.to_owned()));
    }

    /// Reports a setting that is set although its prerequisite is missing.
    fn report_unused(&mut self, key: &str, prerequisite: &str) {
        self.report(key, &format!("has no effect without {prerequisite}"));
    }
}

impl MirrorCredential {
    /// A credential with a sample value in each optional setting, from which the loader learns the keys and their types.
    pub(super) fn with_all_settings() -> Self {
        let file = || Some(PathBuf::from("file"));
        let text = || Some("text".to_owned());
        Self {
            ca_file: file(),
            certificate_file: file(),
            key_file: file(),
            mechanism: Some(MirrorMechanism::Plain),
            username: text(),
            password_file: file(),
            token_endpoint: text(),
            token_endpoint_ca_file: file(),
            scope: text(),
            token_file: file(),
            token_command: text(),
            cloud_identity: text(),
            audience: text(),
            aws_region: text(),
            aws_role_arn: text(),
            keytab_file: file(),
            service_name: text(),
            ..Self::default()
        }
    }

    /// The settings of the credential `name` that are files, with their full keys.
    pub(super) fn files(&self, name: &str) -> [(String, Option<PathBuf>); 7] {
        [
            ("ca_file", &self.ca_file),
            ("certificate_file", &self.certificate_file),
            ("key_file", &self.key_file),
            ("password_file", &self.password_file),
            ("token_endpoint_ca_file", &self.token_endpoint_ca_file),
            ("token_file", &self.token_file),
            ("keytab_file", &self.keytab_file),
        ]
        .map(|(key, file)| (format!("mirror_credentials.{name}.{key}"), file.clone()))
    }

    /// Checks the credential `name`. Returns the full key of each invalid setting, with a text that says what is wrong.
    pub(super) fn problems(&self, name: &str) -> Vec<(String, String)> {
        let section = format!("mirror_credentials.{name}");
        let mut entries = Vec::new();
        let has_valid_characters = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
        if name.is_empty() || !has_valid_characters {
            entries.push((section.clone(), "must have a name of a-z, 0-9, '-' and '_'".to_owned()));
        }

        let mut problems = CredentialProblems { section, entries };
        self.check_connection(&mut problems);
        self.check_login(&mut problems);
        self.check_unused(&mut problems);
        self.check_token_request(&mut problems);
        problems.entries
    }

    fn check_connection(&self, problems: &mut CredentialProblems) {
        let servers = &self.bootstrap_servers;
        if servers.is_empty() || servers.iter().any(|server| host_and_port(server).is_err()) {
            problems.report("bootstrap_servers", "must be a list of at least one host:port");
        }

        match (&self.certificate_file, &self.key_file) {
            (Some(_), None) => problems.report("key_file", "is missing; certificate_file needs its private key"),
            (None, Some(_)) => problems.report("certificate_file", "is missing; key_file needs its certificate"),
            (Some(_), Some(_)) | (None, None) => {}
        }

        let has_tls_files = self.certificate_file.is_some() || self.ca_file.is_some();
        if has_tls_files && !self.tls {
            problems.report("tls", "must be true for ca_file and certificate_file");
        }
    }

    /// Checks that the mechanism has the settings that it needs.
    fn check_login(&self, problems: &mut CredentialProblems) {
        let token_sources = self.token_sources();
        if self.mechanism == Some(MirrorMechanism::OauthBearer) && token_sources.is_empty() {
            problems.report(
                "token_endpoint",
                "is missing; OAUTHBEARER needs it, or token_file, token_command or cloud_identity",
            );
        }
        if let [first, second, ..] = token_sources[..] {
            problems.report(second, &format!("cannot be combined with {first}"));
        }

        if self.needs_password() && self.username.is_none() {
            problems.report("username", "is missing; the mechanism needs it");
        }
        if self.needs_password() && self.password_file.is_none() {
            problems.report("password_file", "is missing; the mechanism needs it");
        }

        if let Some(cloud) = self.cloud_identity.as_deref() {
            if self.audience.is_none() {
                problems.report("audience", "is missing; cloud_identity needs it");
            }
            if !matches!(cloud, "aws" | "azure" | "gcp") {
                problems.report("cloud_identity", "must be aws, azure or gcp");
            }
        }
    }

    /// Reports the settings that have no effect with the chosen mechanism.
    fn check_unused(&self, problems: &mut CredentialProblems) {
        if self.mechanism != Some(MirrorMechanism::OauthBearer) {
            if let Some(key) = self.token_sources().first() {
                problems.report_unused(key, "OAUTHBEARER");
            }
            if !self.extensions.is_empty() {
                problems.report_unused("extensions", "OAUTHBEARER");
            }
        }

        let is_kerberos = self.mechanism == Some(MirrorMechanism::Gssapi);
        let uses_username = self.needs_password() || is_kerberos;
        if self.username.is_some() && !uses_username {
            problems.report_unused("username", "PLAIN, SCRAM, GSSAPI or token_endpoint");
        }
        if self.password_file.is_some() && !self.needs_password() {
            problems.report_unused("password_file", "PLAIN, SCRAM or token_endpoint");
        }

        if self.token_endpoint_ca_file.is_some() && self.token_endpoint.is_none() {
            problems.report_unused("token_endpoint_ca_file", "token_endpoint");
        }
        if self.scope.is_some() && self.token_endpoint.is_none() {
            problems.report_unused("scope", "token_endpoint");
        }
        if self.audience.is_some() && self.cloud_identity.is_none() {
            problems.report_unused("audience", "cloud_identity");
        }

        let is_aws =
            self.cloud_identity.as_deref() == Some("aws") || self.mechanism == Some(MirrorMechanism::AwsMskIam);
        if self.aws_region.is_some() && !is_aws {
            problems.report_unused("aws_region", "AWS_MSK_IAM or the cloud identity aws");
        }
        if self.aws_role_arn.is_some() && !is_aws {
            problems.report_unused("aws_role_arn", "AWS_MSK_IAM or the cloud identity aws");
        }

        if self.keytab_file.is_some() && !is_kerberos {
            problems.report_unused("keytab_file", "GSSAPI");
        }
        if self.service_name.is_some() && !is_kerberos {
            problems.report_unused("service_name", "GSSAPI");
        }
    }

    fn check_token_request(&self, problems: &mut CredentialProblems) {
        if let Some(url) = &self.token_endpoint {
            let is_safe = token::is_url(url) && token::url_problem(url).is_none();
            if !is_safe {
                let sentence =
                    "must be an https:// URL without a user name or password; only loopback may have http://";
                problems.report("token_endpoint", sentence);
            }
        }

        if !self.extensions.iter().all(|pair| pair.contains('=')) {
            problems.report("extensions", "must be a list of name=value");
        }
    }

    /// The keys of the token sources that are configured. A valid credential has at most one.
    fn token_sources(&self) -> Vec<&'static str> {
        let sources = [
            ("token_endpoint", self.token_endpoint.is_some()),
            ("token_file", self.token_file.is_some()),
            ("token_command", self.token_command.is_some()),
            ("cloud_identity", self.cloud_identity.is_some()),
        ];
        sources.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| key).collect()
    }

    fn needs_password(&self) -> bool {
        self.token_endpoint.is_some() || self.mechanism.is_some_and(MirrorMechanism::has_password)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, load};

    const SECTION: &str = "[mirror_credentials.old-1]\nbootstrap_servers = [\"kafka.example:9093\"]\n";

    fn load_text(text: &str, env: &[(&str, &str)]) -> Result<Config, String> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), text).expect("written");
        let env = env.iter().map(|(name, value)| (name.into(), value.into()));
        load(Some(file.path()), env).map_err(|error| error.to_string())
    }

    #[test]
    fn credentials_come_from_the_file_and_from_variables() {
        let text = format!("{SECTION}mechanism = \"PLAIN\"\nusername = \"mirror\"\npassword_file = \"/etc/p\"");
        let env = [
            ("LOCKGATE_MIRROR_CREDENTIALS__DR__BOOTSTRAP_SERVERS", "a:1, b:2"),
            ("LOCKGATE_MIRROR_CREDENTIALS__DR__TLS", "false"),
        ];
        let config = load_text(&text, &env).expect("valid");
        let old = &config.mirror_credentials["old-1"];
        let standby = &config.mirror_credentials["dr"];
        assert_eq!((old.tls, old.mechanism), (true, Some(MirrorMechanism::Plain)));
        assert_eq!((standby.tls, standby.bootstrap_servers.join(" ")), (false, "a:1 b:2".to_owned()));
        let files: Vec<_> = config.files().collect();
        assert_eq!(files, [("mirror_credentials.old-1.password_file".to_owned(), PathBuf::from("/etc/p"))]);
    }

    #[test]
    fn mistakes_are_reported_with_their_key_and_without_secrets() {
        let oauth = "mechanism = \"OAUTHBEARER\"\nusername = \"a\"\npassword_file = \"p\"\n";
        for (lines, expected) in [
            ("password = \"hunter2\"", "did you mean `mirror_credentials.old-1.password_file`"),
            ("mechanism = \"PLAIN\"", "old-1.username` is missing"),
            ("mechanism = \"NTLM\"", "old-1.mechanism`: unknown variant"),
            ("mechanism = \"AWS_MSK_IAM\"\nkeytab_file = \"k\"", "keytab_file` has no effect without GSSAPI"),
            ("token_command = \"echo hunter2\"", "token_command` has no effect without OAUTHBEARER"),
            ("mechanism = \"OAUTHBEARER\"\ncloud_identity = \"aws\"", "audience` is missing"),
            ("mechanism = \"OAUTHBEARER\"\ncloud_identity = \"ibm\"", "must be aws, azure or gcp"),
            ("token_file = \"t\"\ntoken_command = \"c\"", "token_command` cannot be combined with token_file"),
            ("username = \"a\"", "username` has no effect"),
            ("scope = \"a\"", "scope` has no effect"),
            ("certificate_file = \"c\"", "key_file` is missing"),
            ("key_file = \"-----BEGIN hunter2\"", "key_file` contains PEM text"),
            ("tls = false\nca_file = \"c\"", "tls` must be true"),
            (oauth, "token_endpoint` is missing"),
            (&format!("{oauth}token_endpoint = \"http://idp.example/hunter2\""), "must be an https:// URL"),
            (&format!("{oauth}token_endpoint = \"https://idp.example\"\nextensions = [\"a\"]"), "name=value"),
            ("[mirror_credentials.b]\nbootstrap_servers = [\"u:hunter2@b:1\"]", "b.bootstrap_servers` must be a list"),
            ("[mirror_credentials.Old]\nbootstrap_servers = [\"b:1\"]", "must have a name of a-z"),
            ("[mirror_credentials]\ntls = true", "is a section"),
        ] {
            let problems = load_text(&format!("{SECTION}{lines}"), &[]).expect_err(lines);
            assert!(problems.contains(expected) && !problems.contains("hunter2"), "{lines}: {problems}");
        }
    }
}
