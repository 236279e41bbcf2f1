//! Leaves the reason of a failed start in the bucket, since the machine may be gone before an operator looks at it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lockgate_bucket::{ClusterUrl, StartFailure, store_error_reason};
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_config::{self as config, unchecked_setting};

/// A bucket that does not respond must not prevent a restart.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const SECRET_VARIABLE_NAME_PARTS: [&str; 4] = ["SECRET", "PASSWORD", "TOKEN", "KEY"];
/// Shorter values, such as `true`, are not credentials, and also occur in ordinary text.
const MIN_SECRET_BYTES: usize = 8;
const HIDDEN: &str = "…";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The settings are invalid, so a restart cannot help.
    BadSetting,
    Other,
}

pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Stores the reason in the bucket. It does nothing without a valid `cluster.url`; the other settings may be invalid.
pub(super) fn report(config_file: Option<&Path>, reason: &str, kind: FailureKind) {
    let setting = |key| unchecked_setting(config_file, std::env::vars_os(), key);
    let Some(url) = setting("cluster.url").and_then(|url| url.parse::<ClusterUrl>().ok()) else { return };

    let files = config::load(config_file, std::env::vars_os()).map(|config| config.files().collect());
    let secrets = possible_secrets(std::env::vars_os(), files.unwrap_or_default());
    let failure = StartFailure {
        time_ms: SystemClock.now_ms(),
        host: host_name(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        revision: setting("revision").filter(|revision| !revision.is_empty()),
        is_bad_setting: kind == FailureKind::BadSetting,
        is_repeated: false,
        reason: redact(reason, &secrets),
    };

    if let Err(error) = write(&url, failure) {
        tracing::warn!(%error, "reason of the failed start not written to the bucket");
    }
}

fn write(url: &ClusterUrl, failure: StartFailure) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async { tokio::time::timeout(REPORT_TIMEOUT, open_and_write(url, failure)).await });

    // Dropping the runtime would wait for its threads, one of which may be stuck in a DNS lookup.
    runtime.shutdown_background();
    result.unwrap_or_else(|_| Err(anyhow::anyhow!("timed out after {} s", REPORT_TIMEOUT.as_secs())))
}

async fn open_and_write(url: &ClusterUrl, failure: StartFailure) -> anyhow::Result<()> {
    let bucket = url.open().await?;
    bucket.write_start_failure(failure).await.map_err(|error| anyhow::anyhow!(store_error_reason(&error)))
}

/// Collects the texts that may be secrets. `files` has the name and the value of each setting that names a file.
fn possible_secrets(env: impl IntoIterator<Item = (OsString, OsString)>, files: Vec<(String, PathBuf)>) -> Vec<String> {
    let mut values = Vec::new();
    for (name, value) in env {
        let name = name.to_string_lossy();
        if SECRET_VARIABLE_NAME_PARTS.iter().any(|part| name.contains(part)) && !name.ends_with("_FILE") {
            values.push(value);
        }
    }

    // A relative path that does not exist may be a key or a password that was given in place of its file's path.
    for (_, path) in files {
        if path.is_relative() && !path.exists() {
            values.push(path.into_os_string());
        }
    }

    let values = values.into_iter().filter_map(|value| value.into_string().ok());
    values.filter(|value| value.len() >= MIN_SECRET_BYTES).collect()
}

/// Removes secrets from a reason. It is shown in the output of pipelines, which more people read than a broker's log.
fn redact(reason: &str, secrets: &[String]) -> String {
    let mut text = reason.to_owned();
    for secret in secrets {
        text = text.replace(secret, HIDDEN);
    }

    if let Some(pem_start) = text.find("-----BEGIN") {
        text.replace_range(pem_start.., HIDDEN);
    }

    // A store's XML error may repeat the request with its signature. It is kept only up to the end of its message.
    if let Some(response_start) = text.find("<Error") {
        let hidden_from = match text[response_start..].find("</Message>") {
            Some(message_end) => response_start + message_end,
            None => response_start,
        };
        text.replace_range(hidden_from.., HIDDEN);
    }

    text.split_inclusive(char::is_whitespace).map(redact_url).collect()
}

/// Removes user, password and query, if the word is a URL.
fn redact_url(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    let (rest, trailing_space) = rest.split_at(rest.trim_end().len());

    let (address, query) = match rest.split_once('?') {
        Some((address, _)) => (address, format!("?{HIDDEN}")),
        None => (rest, String::new()),
    };
    let address = match address.rsplit_once('@') {
        Some((_, host)) => format!("{HIDDEN}@{host}"),
        None => address.to_owned(),
    };
    format!("{scheme}://{address}{query}{trailing_space}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_loses_secrets_and_keeps_the_rest() {
        let env = [
            ("AWS_SECRET_ACCESS_KEY", "/from+environment"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/run/token-file"),
            ("AZURE_USE_TOKEN", "true"),
            ("AWS_REGION", "eu-central-1"),
        ];
        let files = ["pasted-token", "/etc/lockgate/missing.pem"].map(|path| (String::new(), PathBuf::from(path)));
        let secrets = possible_secrets(env.map(|(name, value)| (name.into(), value.into())), files.into());
        let harmless =
            "true: s3://b/p in eu-central-1\n/run/token-file or /etc/lockgate/missing.pem of a@b? is missing";
        for (reason, redacted) in [
            (harmless, harmless),
            ("key /from+environment, file pasted-token", "key …, file …"),
            ("GET https://me:p@ss@host/keys?sig=abc failed", "GET https://…@host/keys?… failed"),
            ("not \"-----BEGIN PRIVATE KEY-----\nabc\"", "not \"…"),
            ("403: <Error><Message>Denied</Message><Token>abc</Token></Error>", "403: <Error><Message>Denied…"),
            ("403: <Error><Token>abc</Token></Error>", "403: …"),
        ] {
            assert_eq!(redact(reason, &secrets), redacted);
        }
    }
}
