//! A profile of the AWS command line: the settings under one name in `~/.aws/config` and `~/.aws/credentials`.
//!
//! The files are read as by botocore, the library of that command, which parses them with Python's `configparser`.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use configparser::ini::{Ini, IniDefault};

use super::Variables;
use crate::error::{Result, SetupError};

/// Settings that only the AWS command understands: assumed roles, federation, single sign-on. They take precedence over keys.
const COMMAND_SETTINGS: [&str; 4] = ["role_arn", "web_identity_token_file", "sso_account_id", "sso_role_name"];
/// The section whose settings all other sections of its file inherit.
const INHERITED_SECTION: &str = "DEFAULT";

/// Values by their names in lower case.
type Settings = BTreeMap<String, String>;

pub(super) struct Profile {
    pub(super) name: String,
    config: Settings,
    credentials: Settings,
}

/// Where the credentials of a profile come from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CredentialSource<'a> {
    Keys { id: &'a str, secret: &'a str, token: Option<&'a str> },
    Process(String),
    Command,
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

    pub(super) fn read_named(name: &str, name_origin: &str, variables: &Variables) -> Result<Self> {
        Self::find(name, variables)?.ok_or_else(|| {
            SetupError::Invalid(format!(
                "the AWS profile {name:?} is in neither ~/.aws/config nor ~/.aws/credentials; check {name_origin}"
            ))
        })
    }

    pub(super) fn files(variables: &Variables) -> Vec<PathBuf> {
        [config_path(variables), credentials_path(variables)].into_iter().flatten().collect()
    }

    /// Reads the profile's sections of both files. Returns `None` if neither file has one.
    fn find(name: &str, variables: &Variables) -> Result<Option<Self>> {
        let config = read_section(config_path(variables), |heading| is_config_heading_of(name, heading))?;
        let credentials = read_section(credentials_path(variables), |heading| heading == name)?;
        if config.is_none() && credentials.is_none() {
            return Ok(None);
        }

        Ok(Some(Self {
            name: name.to_owned(),
            config: config.unwrap_or_default(),
            credentials: credentials.unwrap_or_default(),
        }))
    }

    /// A setting of the credentials file, or else of the config file. An empty value counts as none.
    fn get(&self, key: &str) -> Option<&str> {
        let value = self.credentials.get(key).or_else(|| self.config.get(key))?;
        if value.is_empty() { None } else { Some(value.as_str()) }
    }

    /// The first word of the setting: a comment may follow it, or an indented line with a secret.
    fn region(&self) -> Option<&str> {
        self.get("region")?.lines().next()?.split_whitespace().next()
    }

    pub(super) fn credential_source(&self) -> CredentialSource<'_> {
        if COMMAND_SETTINGS.iter().any(|key| self.get(key).is_some()) {
            return CredentialSource::Command;
        }
        if let Some(keys) = keys_of(&self.credentials) {
            return keys;
        }
        if self.get("login_session").is_some() {
            return CredentialSource::Command;
        }
        if let Some(command) = self.get("credential_process") {
            // A shell would end the command at a line break.
            return CredentialSource::Process(command.replace('\n', " "));
        }
        keys_of(&self.config).unwrap_or(CredentialSource::None)
    }
}

/// The region of the environment, or else of the profile. `profile_name` replaces the profile that the environment selects.
pub(crate) fn default_region(profile_name: Option<&str>, variables: &Variables) -> Result<Option<String>> {
    if let Some((_, region)) = variables.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]) {
        return Ok(Some(region.to_owned()));
    }

    let profile = match profile_name {
        Some(name) => Some(Profile::read_named(name, "aws.profile", variables)?),
        None => Profile::read(variables)?,
    };
    Ok(profile.as_ref().and_then(Profile::region).map(str::to_owned))
}

/// The keys in one file's section. Parts from two files are never combined, since they belong to different keys.
fn keys_of(settings: &Settings) -> Option<CredentialSource<'_>> {
    // Indented lines continue a value, but cannot be part of a request's header.
    let get = |key: &str| settings.get(key)?.lines().next().filter(|value| !value.is_empty());
    Some(CredentialSource::Keys {
        id: get("aws_access_key_id")?,
        secret: get("aws_secret_access_key")?,
        token: get("aws_security_token").or_else(|| get("aws_session_token")),
    })
}

fn config_path(variables: &Variables) -> Option<PathBuf> {
    file_path("AWS_CONFIG_FILE", "~/.aws/config", variables)
}

fn credentials_path(variables: &Variables) -> Option<PathBuf> {
    file_path("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials", variables)
}

fn file_path(variable: &str, default: &str, variables: &Variables) -> Option<PathBuf> {
    let path = variables.get(variable).unwrap_or(default);
    match path.strip_prefix("~/") {
        Some(below_home) => variables.at_home(below_home),
        None => Some(PathBuf::from(path)),
    }
}

/// Whether a heading of the config file, such as `profile "my dev"`, is that of the profile `name`.
fn is_config_heading_of(name: &str, heading: &str) -> bool {
    if heading == "default" {
        return name == "default";
    }
    shlex::split(heading).is_some_and(|words| words == ["profile", name])
}

/// Returns the settings of the last section with a wanted heading, or `None` if there is no such file or section.
fn read_section(path: Option<PathBuf>, is_wanted: impl Fn(&str) -> bool) -> Result<Option<Settings>> {
    let Some(path) = path else { return Ok(None) };
    let text = match lockgate_common::text::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(SetupError::unreadable(path.display()))?,
    };

    // The parser's errors have the number of a line, but not its text.
    let sections = parser()
        .read(text)
        .map_err(|reason| SetupError::Invalid(format!("{} is invalid: {reason}", path.display())))?;
    let Some((_, section)) = sections.iter().rfind(|(heading, _)| is_wanted(heading)) else { return Ok(None) };

    let mut settings = Settings::new();
    for (key, value) in sections.get(INHERITED_SECTION).into_iter().flatten().chain(section) {
        settings.insert(key.to_ascii_lowercase(), value.clone().unwrap_or_default());
    }
    Ok(Some(settings))
}

/// A parser with the syntax of Python's `configparser`.
fn parser() -> Ini {
    let mut syntax = IniDefault::default();
    syntax.case_sensitive = true;
    syntax.multiline = true;
    syntax.enable_inline_comments = false;
    // Lines before the first heading belong to no profile.
    syntax.default_section = String::new();
    Ini::new_from_defaults(syntax)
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
        check(Some("tool"), CredentialSource::Process("/opt/tool --account a=b".to_owned()));
        check(Some("half"), CredentialSource::None);
    }

    const CREDENTIALS_FILE_NAME: &str = "keys";

    fn default_profile(config: &str, credentials: &str) -> Result<Profile> {
        let home = tempfile::tempdir().expect("a folder");
        std::fs::write(home.path().join("config"), config).expect("written");
        std::fs::write(home.path().join(CREDENTIALS_FILE_NAME), credentials).expect("written");
        let credentials_path = format!("~/{CREDENTIALS_FILE_NAME}");
        let variables = Variables::from([
            ("HOME", home.path().to_str().expect("text")),
            ("AWS_CONFIG_FILE", "~/config"),
            ("AWS_SHARED_CREDENTIALS_FILE", &credentials_path),
        ]);
        Profile::read_named("default", "the test", &variables)
    }

    #[test]
    fn region_is_one_word_of_the_last_default_section() {
        for config in [
            "[default]\nregion = b\n[profile default]\nregion = a\n",
            "[profile default]\nregion = b\n[default]\nregion = a\n",
            "[default]\nregion = a # comment\n",
            "[default]\nregion = a\n  aws_secret_access_key = hunter2\n",
        ] {
            assert_eq!(default_profile(config, "").expect("valid").region(), Some("a"), "{config}");
        }
    }

    #[test]
    fn process_comes_after_the_credentials_file_and_before_keys_in_the_config_file() {
        let keys = "[default]\naws_access_key_id = AK\naws_secret_access_key = s\n";
        let config = format!("{keys}credential_process = tool\n  --account 1\n");

        let without_file = default_profile(&config, "").expect("valid");
        assert_eq!(without_file.credential_source(), CredentialSource::Process("tool --account 1".to_owned()));
        let with_file = default_profile(&config, keys).expect("valid");
        assert_eq!(with_file.credential_source(), CredentialSource::Keys { id: "AK", secret: "s", token: None });
    }

    #[test]
    fn error_names_file_and_line_without_their_text() {
        let secret_without_name = "[default]\n= hunter2\n";
        let secret_in_unclosed_heading = "[default]\n[hunter2\n";
        let empty_config = "";

        for credentials in [secret_without_name, secret_in_unclosed_heading] {
            let error = default_profile(empty_config, credentials).err().expect("invalid").to_string();
            assert!(error.contains(&format!("{CREDENTIALS_FILE_NAME} is invalid: line 2")), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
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
