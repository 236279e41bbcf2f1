//! Collects the secrets and files that the hosts get, from the caller or from the local files that a definition names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lockgate_common::text;
use lockgate_ssh::Secret;

use super::FleetSecrets;
use crate::definition::{FleetDefinition, with_home};
use crate::environment;
use crate::files::{self, CommonFiles, KEYTAB};

/// The size limit of a file for the hosts (bytes). It is that of the largest file that a broker reads, a revocation list.
const MAX_HOST_FILE_BYTES: u64 = 64 << 20;

pub(super) fn common_files(definition: &FleetDefinition, secrets: &FleetSecrets) -> Result<CommonFiles, Vec<String>> {
    let environment =
        variables(secrets.environment.as_ref(), definition.environment_file.as_ref(), "environment_file")?;
    let backup_file = definition.backup.as_ref().and_then(|backup| backup.environment_file.as_ref());
    let backup_environment = variables(secrets.backup_environment.as_ref(), backup_file, "backup.environment_file")?;

    Ok(CommonFiles {
        environment,
        backup_environment,
        metrics_token: metrics_token(definition, secrets)?,
        keytabs: keytabs(definition, secrets)?,
        files: named_files(definition, secrets)?,
    })
}

fn read_text(path: &Path, setting: &str) -> Result<String, Vec<String>> {
    let text = text::read(&with_home(path));
    text.map_err(|error| vec![format!("{setting}: {} cannot be read: {error}", path.display())])
}

/// Returns the environment variables from the caller, or else those in `file`. `setting` is the key of the definition
/// that names the file, for error messages.
fn variables(
    from_caller: Option<&BTreeMap<String, Secret>>,
    file: Option<&PathBuf>,
    setting: &str,
) -> Result<BTreeMap<String, Secret>, Vec<String>> {
    let environment = match (from_caller, file) {
        (Some(environment), _) => environment.clone(),
        (None, Some(file)) => environment::parse(&read_text(file, setting)?).map_err(|problems| {
            problems.iter().map(|problem| format!("{} {problem}", file.display())).collect::<Vec<_>>()
        })?,
        (None, None) => BTreeMap::new(),
    };

    environment::check(&environment)?;
    Ok(environment)
}

fn metrics_token(definition: &FleetDefinition, secrets: &FleetSecrets) -> Result<Option<Secret>, Vec<String>> {
    let text = match (&secrets.metrics_token, &definition.metrics_token_file) {
        (Some(token), _) => token.clone(),
        (None, Some(file)) => read_text(file, "metrics_token_file")?.into(),
        (None, None) => return Ok(None),
    };

    let token = text.expose().trim();
    if token.is_empty() {
        return Err(vec!["metrics_token_file: the token must not be empty".to_owned()]);
    }
    Ok(Some(token.into()))
}

/// In base64, by name.
fn named_files(definition: &FleetDefinition, secrets: &FleetSecrets) -> Result<BTreeMap<String, Secret>, Vec<String>> {
    let mut files = BTreeMap::new();
    for (name, file) in &definition.files {
        check_file_name(name)?;
        let content = text::read_up_to(&with_home(file), MAX_HOST_FILE_BYTES)
            .map_err(|error| file_problem(name, &format!("{} cannot be read: {error}", file.display())))?;
        files.insert(name.clone(), STANDARD.encode(content).into());
    }

    for (name, encoded) in &secrets.files {
        check_file_name(name)?;
        let content = STANDARD
            .decode(encoded.expose())
            .map_err(|_| file_problem(name, "is not valid base64; read it with filebase64()"))?;
        files.insert(name.clone(), STANDARD.encode(content).into());
    }
    Ok(files)
}

fn check_file_name(name: &str) -> Result<(), Vec<String>> {
    let is_name = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !is_name {
        return Err(file_problem(name, "the name must consist of letters, digits, '.', '_' and '-'"));
    }
    Ok(())
}

fn file_problem(name: &str, problem: &str) -> Vec<String> {
    vec![format!("files: {name:?}: {problem}")]
}

/// The keytabs in base64, by host. Their content is not checked here, but later on the hosts.
fn keytabs(definition: &FleetDefinition, secrets: &FleetSecrets) -> Result<BTreeMap<String, Secret>, Vec<String>> {
    let mut keytabs = BTreeMap::new();
    let mut problems = Vec::new();
    for (name, host) in &definition.hosts {
        let content = match (secrets.keytabs.get(name), &host.keytab_file) {
            (Some(keytab), _) => STANDARD
                .decode(keytab.expose().split_whitespace().collect::<String>())
                .map_err(|_| format!("keytabs: that of {name} is not valid base64; read it with filebase64()")),
            (None, Some(file)) => text::read_bytes(&with_home(file))
                .map_err(|error| format!("hosts.{name}: keytab_file: {} cannot be read: {error}", file.display())),
            (None, None) => continue,
        };
        match content {
            Ok(content) => {
                keytabs.insert(name.clone(), Secret::from(STANDARD.encode(content)));
            }
            Err(problem) => problems.push(problem),
        }
    }

    if !keytabs.is_empty()
        && files::setting(&definition.config, "kerberos", "keytab").is_some_and(|path| path != KEYTAB)
    {
        problems.push(format!("config.kerberos.keytab: remove it; the keytabs of the fleet are installed as {KEYTAB}"));
    }
    if problems.is_empty() { Ok(keytabs) } else { Err(problems) }
}
