//! A profile of the AWS command line: what `~/.aws/config` and `~/.aws/credentials` say under its name.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::Variables;
use crate::error::{Result, SetupError};

/// Settings that only the AWS command understands: single sign-on, assumed roles, federation.
const COMMAND_SETTINGS: [&str; 8] = [
    "role_arn",
    "source_profile",
    "credential_source",
    "web_identity_token_file",
    "sso_session",
    "sso_start_url",
    "sso_account_id",
    "login_session",
];

pub(super) struct Profile {
    pub(super) name: String,
    settings: BTreeMap<String, String>,
}

/// Where the credentials of a profile come from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CredentialSource<'a> {
    Keys {
        id: &'a str,
        secret: &'a str,
        token: Option<&'a str>,
    },
    /// A command line that prints them.
    Process(&'a str),
    /// The AWS command.
    Command,
    /// The profile names no credentials.
    None,
}

impl Profile {
    /// Reads the profile that `AWS_PROFILE` names, or else `default`. `None` when there is no default one; an error when
    /// there is no such profile or a file cannot be read.
    pub(super) fn read(variables: &Variables) -> Result<Option<Self>> {
        match variables.first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]) {
            Some((variable, name)) => Self::read_named(name, variable, variables).map(Some),
            None => Self::find("default", variables),
        }
    }

    /// Reads the profile with this name. `setting` is where the name comes from.
    pub(super) fn read_named(name: &str, setting: &str, variables: &Variables) -> Result<Self> {
        Self::find(name, variables)?.ok_or_else(|| {
            format!("the AWS profile {name:?} is in neither ~/.aws/config nor ~/.aws/credentials; check {setting}")
                .into()
        })
    }

    /// The config file and the credentials file.
    pub(super) fn files(variables: &Variables) -> [Option<PathBuf>; 2] {
        [("AWS_CONFIG_FILE", ".aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")]
            .map(|(variable, usual)| variables.get(variable).map(PathBuf::from).or_else(|| variables.at_home(usual)))
    }

    fn find(name: &str, variables: &Variables) -> Result<Option<Self>> {
        let [config, credentials] = Self::files(variables);
        let config_section = if name == "default" { name.to_owned() } else { format!("profile {name}") };

        let mut found = None;
        // Settings in the credentials file override those in the config file.
        for (path, section) in [(config, config_section.as_str()), (credentials, name)] {
            let Some(path) = path else { continue };
            if let Some(settings) = parse_section(&read_optional(&path)?, section) {
                found.get_or_insert_with(BTreeMap::new).extend(settings);
            }
        }
        Ok(found.map(|settings| Self { name: name.to_owned(), settings }))
    }

    pub(super) fn region(&self) -> Option<&str> {
        self.settings.get("region").map(String::as_str)
    }

    pub(super) fn credential_source(&self) -> CredentialSource<'_> {
        let get = |key: &str| self.settings.get(key).map(String::as_str);
        if COMMAND_SETTINGS.iter().any(|key| self.settings.contains_key(*key)) {
            return CredentialSource::Command;
        }
        if let (Some(id), Some(secret)) = (get("aws_access_key_id"), get("aws_secret_access_key")) {
            return CredentialSource::Keys { id, secret, token: get("aws_session_token") };
        }
        match get("credential_process") {
            Some(line) => CredentialSource::Process(line),
            None => CredentialSource::None,
        }
    }
}

/// The text of a file, which is empty when the file does not exist.
fn read_optional(path: &Path) -> Result<String> {
    match lockgate_common::text::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(SetupError::unreadable(path.display())),
    }
}

/// Returns the settings of a section, or `None` if the text has no such section. Indented lines are skipped: they belong
/// to the setting above them, which is none of ours.
fn parse_section(text: &str, name: &str) -> Option<BTreeMap<String, String>> {
    let mut found: Option<BTreeMap<_, _>> = None;
    let mut inside = false;
    for line in text.lines().map(str::trim_end) {
        if line.starts_with(['#', ';', ' ', '\t']) {
            continue;
        }

        if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
            let words: Vec<_> = section.split_whitespace().map(|word| word.trim_matches(['"', '\''])).collect();
            inside = words.join(" ") == name;
            if inside {
                found.get_or_insert_default();
            }
        } else if inside && let Some((key, value)) = line.split_once('=') {
            let key = key.trim().to_ascii_lowercase();
            let value = value.trim().to_owned();
            found.get_or_insert_default().insert(key, value);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "# ours\n[default]\nregion = eu-west-1\ns3 =\n  role_arn = no\n\n[profile  \"prod\"]\nRole_ARN = arn:x\n\
                          [profile tool]\ncredential_process = /opt/tool --account a=b\n[sso-session prod]\nsso_region = x\n";
    const CREDENTIALS: &str =
        "[default]\naws_access_key_id=AK\naws_secret_access_key = a/b=c\n[half]\naws_access_key_id = x\n";

    fn profile(name: Option<&str>) -> Result<Option<Profile>> {
        let home = tempfile::tempdir().expect("a folder");
        std::fs::create_dir(home.path().join(".aws")).expect("made");
        std::fs::write(home.path().join(".aws/config"), CONFIG).expect("written");
        std::fs::write(home.path().join(".aws/credentials"), CREDENTIALS).expect("written");
        let home = home.path().to_str().expect("text");
        Profile::read(&Variables::from([("HOME", home), ("AWS_PROFILE", name.unwrap_or_default())]))
    }

    #[test]
    fn credential_source_follows_the_settings() {
        let check = |name, expected| {
            let profile = profile(name).expect("readable").expect("there is one");
            assert_eq!(profile.credential_source(), expected, "{name:?}");
        };
        check(None, CredentialSource::Keys { id: "AK", secret: "a/b=c", token: None });
        check(Some("prod"), CredentialSource::Command);
        check(Some("tool"), CredentialSource::Process("/opt/tool --account a=b"));
        check(Some("half"), CredentialSource::None);
    }

    #[test]
    fn read_named_profile_that_is_missing_fails() {
        let error = profile(Some("absent")).err().expect("no such profile");
        let error = error.to_string();
        assert!(error.contains("\"absent\"") && error.contains("AWS_PROFILE"), "{error}");
        assert!(Profile::read(&Variables::from([])).expect("no files are no error").is_none());
    }
}
