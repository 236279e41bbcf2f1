//! The support bundle: what someone needs to find out why a fleet does not work.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use toml::{Table, Value};

use crate::error::FleetError;
use crate::run::{Member, PARALLEL_HOSTS, Run};

/// Folder in the archive.
const FOLDER: &str = "lockgate-support";
const REPLACED: &str = "(secret)";
/// Words in names of settings whose values are secret, unless they name a file.
const SECRET_NAMES: [&str; 5] = ["password", "passphrase", "secret", "token", "credential"];

type Files = Vec<(String, Vec<u8>)>;

pub(crate) async fn collect<'a>(run: &Run<'a>) -> Result<Vec<u8>, FleetError> {
    let status = serde_json::to_vec_pretty(&run.status().await).unwrap_or_default();
    let collect = |member: &'a Member| async move { host_files(member).await.map_err(|error| member.problem(error)) };
    let collected = run.on_each(run.members.values(), PARALLEL_HOSTS, collect).await;
    let mut files = vec![("status.json".to_owned(), status)];
    for (host, reports) in collected.results {
        files.extend(reports.into_iter().map(|(name, content)| (format!("{host}/{name}"), content)));
    }
    files.extend(
        collected.problems.into_iter().map(|problem| (format!("{}/problem.txt", problem.host), problem.message.into())),
    );
    archive(&files).map_err(|error| FleetError::Definition(vec![format!("the archive cannot be written: {error}")]))
}

async fn host_files(member: &Member) -> crate::host::HostResult<Files> {
    let mut files = member.host.report().await?;
    for (_, content) in files.iter_mut().filter(|(name, _)| name == "unit.txt") {
        *content = without_environment(&String::from_utf8_lossy(content)).into_bytes();
    }
    if let Some(config) = member.host.inspect().await?.config {
        files.push(("lockgate.toml".to_owned(), without_secrets(&config).into_bytes()));
    }
    Ok(files)
}

/// Keeps the names of variables that a unit sets.
fn without_environment(unit: &str) -> String {
    let replace = |line: &str| match line.trim_start().strip_prefix("Environment=") {
        Some(variable) => {
            format!("Environment={}={REPLACED}\n", variable.split('=').next().unwrap_or_default().trim_matches('"'))
        }
        None => format!("{line}\n"),
    };
    unit.lines().map(replace).collect()
}

fn without_secrets(config: &str) -> String {
    match config.parse::<Table>() {
        Ok(mut table) => {
            table.iter_mut().for_each(|(name, value)| replace_secrets(name, value));
            table.to_string()
        }
        Err(error) => format!("# The configuration is not valid TOML: {}\n", error.message()),
    }
}

fn replace_secrets(name: &str, value: &mut Value) {
    let is_secret = SECRET_NAMES.iter().any(|word| name.contains(word)) && !name.ends_with("_file");
    match value {
        Value::Table(table) => table.iter_mut().for_each(|(name, value)| replace_secrets(name, value)),
        Value::Array(items) => items.iter_mut().for_each(|item| replace_secrets(name, item)),
        Value::String(text) if is_secret => *text = REPLACED.to_owned(),
        Value::String(text) => *text = without_login(text),
        _ => {}
    }
}

/// Replaces user and password of a URL.
fn without_login(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    match rest[..end].rfind('@') {
        Some(at) => format!("{scheme}://{REPLACED}{}", &rest[at..]),
        None => text.to_owned(),
    }
}

fn archive(files: &[(String, Vec<u8>)]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(crate::ssh_host::now().unsigned_abs());
        archive.append_data(&mut header, format!("{FOLDER}/{name}"), content.as_slice())?;
    }
    let mut packed = archive.into_inner()?;
    packed.flush()?;
    packed.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_secrets_keeps_everything_else() {
        let config = "data = \"/a\"\n[http]\ntoken = \"hunter2\"\ntoken_file = \"/b\"\n[oauthbearer]\njwks = \"https://me:hunter2@host/keys\"\n";
        let shown = without_secrets(config);
        assert!(!shown.contains("hunter2"), "{shown}");
        for kept in ["/a", "/b", "https://(secret)@host/keys"] {
            assert!(shown.contains(kept), "{shown}");
        }
        assert!(!without_secrets("token = hunter2").contains("hunter2"));
    }

    #[test]
    fn without_environment_keeps_names() {
        let unit = "[Service]\nEnvironment=\"KEY=hunter2\"\nRestart=always\n";
        assert_eq!(without_environment(unit), "[Service]\nEnvironment=KEY=(secret)\nRestart=always\n");
    }

    #[test]
    fn archive_has_all_files() {
        let files = [("a/log.txt".to_owned(), b"one".to_vec()), ("status.json".to_owned(), b"{}".to_vec())];
        let packed = archive(&files).expect("an archive");
        let mut unpacked = tar::Archive::new(flate2::read::GzDecoder::new(&packed[..]));
        let names = unpacked
            .entries()
            .expect("files")
            .map(|entry| entry.expect("a file").path().expect("a path").display().to_string());
        assert_eq!(names.collect::<Vec<_>>(), ["lockgate-support/a/log.txt", "lockgate-support/status.json"]);
    }
}
