//! A profile of the AWS command line: the settings under one name in `~/.aws/config` and `~/.aws/credentials`.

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

    /// The paths of the files that may contain profiles.
    pub(super) fn files(variables: &Variables) -> Vec<PathBuf> {
        [config_path(variables), credentials_path(variables)].into_iter().flatten().collect()
    }

    /// Merges the profile's sections of both files. Returns `None` if neither file has one.
    fn find(name: &str, variables: &Variables) -> Result<Option<Self>> {
        let mut config_settings = read_section(config_path(variables), &format!("profile {name}"))?;
        // The config file may also have the default profile without the word `profile`.
        if config_settings.is_none() && name == "default" {
            config_settings = read_section(config_path(variables), name)?;
        }
        let credential_settings = read_section(credentials_path(variables), name)?;
        if config_settings.is_none() && credential_settings.is_none() {
            return Ok(None);
        }

        // Settings in the credentials file override those in the config file.
        let mut settings = config_settings.unwrap_or_default();
        settings.extend(credential_settings.unwrap_or_default());
        Ok(Some(Self { name: name.to_owned(), settings }))
    }

    pub(super) fn region(&self) -> Option<&str> {
        self.settings.get("region").map(String::as_str)
    }

    pub(super) fn credential_source(&self) -> CredentialSource<'_> {
        let get = |key: &str| self.settings.get(key).map(String::as_str);
        if COMMAND_SETTINGS.iter().any(|key| self.settings.contains_key(*key)) {
            return CredentialSource::Command;
        }
        if let Some(id) = get("aws_access_key_id")
            && let Some(secret) = get("aws_secret_access_key")
        {
            return CredentialSource::Keys { id, secret, token: get("aws_session_token") };
        }
        match get("credential_process") {
            Some(line) => CredentialSource::Process(line),
            None => CredentialSource::None,
        }
    }
}

fn config_path(variables: &Variables) -> Option<PathBuf> {
    variables.get("AWS_CONFIG_FILE").map(PathBuf::from).or_else(|| variables.at_home(".aws/config"))
}

fn credentials_path(variables: &Variables) -> Option<PathBuf> {
    variables.get("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(|| variables.at_home(".aws/credentials"))
}

/// Returns the settings of a section, or `None` if there is no such file or section.
fn read_section(path: Option<PathBuf>, section: &str) -> Result<Option<BTreeMap<String, String>>> {
    let Some(path) = path else { return Ok(None) };
    let text = read_optional(&path)?;
    Ok(parse_section(&text, section))
}

/// The text of a file, which is empty when the file does not exist.
fn read_optional(path: &Path) -> Result<String> {
    match lockgate_common::text::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(SetupError::unreadable(path.display())),
    }
}

/// Returns the settings of a section, or `None` if the text has no such section.
fn parse_section(text: &str, name: &str) -> Option<BTreeMap<String, String>> {
    let mut settings = BTreeMap::new();
    let mut has_section = false;
    let mut is_in_section = false;

    for line in text.lines().map(str::trim_end) {
        // Skip comments, and indented lines: they are nested settings, of which none concerns credentials.
        if line.starts_with(['#', ';', ' ', '\t']) {
            continue;
        }

        if let Some(section) = section_name(line) {
            is_in_section = section == name;
            if is_in_section {
                has_section = true;
            }
        } else if is_in_section && let Some((key, value)) = line.split_once('=') {
            let key = key.trim().to_ascii_lowercase();
            let value = value.trim().to_owned();
            settings.insert(key, value);
        }
    }
    has_section.then_some(settings)
}

/// The name in a heading such as `[profile  "dev"]`, without quotes and extra spaces. `None` for other lines.
fn section_name(line: &str) -> Option<String> {
    let section = line.strip_prefix('[')?.split(']').next()?;
    let words: Vec<_> = section.split_whitespace().map(|word| word.trim_matches(['"', '\''])).collect();
    Some(words.join(" "))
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
    fn default_profile_may_have_the_word_profile() {
        let home = tempfile::tempdir().expect("a folder");
        let path = home.path().join("config");
        let variables = Variables::from([("AWS_CONFIG_FILE", path.to_str().expect("text"))]);
        for config in ["[default]\nregion = a\n", "[default]\nregion = b\n[profile default]\nregion = a\n"] {
            std::fs::write(&path, config).expect("written");
            let profile = Profile::read(&variables).expect("readable").expect("there is one");
            assert_eq!(profile.region(), Some("a"), "{config}");
        }
    }

    #[test]
    fn read_named_profile_that_is_missing_fails() {
        let error = profile(Some("absent")).err().expect("no such profile");
        let error = error.to_string();
        assert!(error.contains("\"absent\"") && error.contains("AWS_PROFILE"), "{error}");
        assert!(Profile::read(&Variables::from([])).expect("no files are no error").is_none());
    }
}
