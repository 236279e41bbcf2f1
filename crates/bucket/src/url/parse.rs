//! Parses a cluster URL. Each error says what to write instead, and shows no secret.

use std::str::FromStr;

use object_store::path::Path;
use url::Url;

use super::{ClusterUrl, StoreLocation, UrlError};

const SCHEMES: &str =
    "a cluster URL must begin with s3://, az://, gs:// or file://; write for instance s3://bucket/prefix";
const THREE_SLASHES: &str = "the path is missing, is relative or begins with a host name; write file:///path with three slashes and the whole path";

impl FromStr for ClusterUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let (location, prefix) = parse(text).map_err(|reason| {
            let url = redact_secrets(text);
            let reason = reason.to_owned();
            UrlError { url, reason, transient: false }
        })?;
        Ok(Self { text: text.to_owned(), location, prefix, aws: None })
    }
}

/// A URL that is refused must not show a password before its host, or a signature behind its `?`, in a log.
pub(super) fn redact_secrets(text: &str) -> String {
    let Some((address, query)) = text.split_once('?') else { return redact_user(text) };
    let has_only_known_options =
        query.split('&').all(|option| option.starts_with("region=") || option.starts_with("endpoint="));
    let query = if has_only_known_options && !query.contains('@') { query } else { "…" };
    format!("{}?{query}", redact_user(address))
}

/// Hides the user and the password, which come before the last `@`.
fn redact_user(address: &str) -> String {
    let Some((_, rest)) = address.rsplit_once('@') else { return address.to_owned() };
    match address.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://…@{rest}"),
        None => format!("…@{rest}"),
    }
}

/// Why `text` is not a URL.
fn describe_malformed(text: &str) -> &'static str {
    let scheme = text.split_once(':').map(|(scheme, _)| scheme.to_ascii_lowercase());
    match scheme.as_deref() {
        Some("file") => THREE_SLASHES,
        Some("s3" | "gs") => "the bucket's name contains an invalid character; write for instance s3://bucket/prefix",
        Some("az") => "the account's name contains an invalid character; write az://account/container/prefix",
        _ if text.starts_with(['/', '.', '~']) => "a folder needs an absolute path after file://, as in file:///path",
        _ => SCHEMES,
    }
}

fn parse(text: &str) -> Result<(StoreLocation, Path), &'static str> {
    let url = Url::parse(text).map_err(|_| describe_malformed(text))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(
            "credentials do not belong in the URL; put them into the environment, or give the machine an identity",
        );
    }
    if url.port().is_some() || url.fragment().is_some() {
        return Err("a cluster URL must not have a port or #; set another address with ?endpoint=https://…");
    }

    let options = UrlOptions::parse(&url)?;
    let host = url.host_str().unwrap_or_default().to_owned();
    let path = url.path().trim_matches('/');
    match url.scheme() {
        "s3" if host.is_empty() => Err("the bucket is missing; write s3://bucket/prefix"),
        "s3" => {
            let UrlOptions { region, endpoint, env_prefix } = options;
            Ok((StoreLocation::S3 { bucket: host, region, endpoint, env_prefix }, parse_prefix(path)?))
        }
        _ if options.region.is_some() => Err("only s3:// has a region; leave it out"),
        _ if options.env_prefix.is_some() => Err("only s3:// has an env_prefix; leave it out"),
        "gs" if host.is_empty() => Err("the bucket is missing; write gs://bucket/prefix"),
        "gs" => Ok((StoreLocation::Google { bucket: host, endpoint: options.endpoint }, parse_prefix(path)?)),
        "az" => {
            let (container, prefix) = path.split_once('/').unwrap_or((path, ""));
            if host.is_empty() || container.is_empty() {
                return Err("the account or the container is missing; write az://account/container/prefix");
            }
            let location =
                StoreLocation::Azure { account: host, container: container.to_owned(), endpoint: options.endpoint };
            Ok((location, parse_prefix(prefix)?))
        }
        "file" if options.endpoint.is_some() => Err("file:// has no endpoint; leave it out"),
        "file" if host.is_empty() && !path.is_empty() => {
            let path = url.to_file_path().map_err(|()| "the path is not absolute; write file:///path")?;
            Ok((StoreLocation::File { path }, Path::default()))
        }
        "file" => Err(THREE_SLASHES),
        _ => Err(SCHEMES),
    }
}

fn parse_prefix(path: &str) -> Result<Path, &'static str> {
    Path::from_url_path(path).map_err(|_| "the prefix has an empty part, or one that is . or ..; remove that part")
}

#[derive(Default)]
struct UrlOptions {
    region: Option<String>,
    endpoint: Option<String>,
    env_prefix: Option<String>,
}

impl UrlOptions {
    fn parse(url: &Url) -> Result<Self, &'static str> {
        let mut options = Self::default();
        for (key, value) in url.query_pairs() {
            let option = match &*key {
                "region" => &mut options.region,
                "endpoint" => &mut options.endpoint,
                "env_prefix" => &mut options.env_prefix,
                _ => return Err("the only supported query parameters are region, endpoint and env_prefix"),
            };
            if value.is_empty() || option.replace(value.into_owned()).is_some() {
                return Err("a query parameter is empty or repeated");
            }
        }

        if options.endpoint.as_deref().is_some_and(|endpoint| !is_endpoint(endpoint)) {
            return Err("the endpoint must be an http:// or https:// URL without user name, query or #");
        }
        if options.env_prefix.as_deref().is_some_and(|prefix| !is_env_prefix(prefix)) {
            return Err(
                "env_prefix must be the start of a variable's name in capitals and end with _, such as BACKUP_",
            );
        }
        Ok(options)
    }
}

fn is_endpoint(text: &str) -> bool {
    let Ok(url) = Url::parse(text) else { return false };
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    let has_suffix = url.query().is_some() || url.fragment().is_some();
    matches!(url.scheme(), "http" | "https") && url.has_host() && !has_credentials && !has_suffix
}

/// No key has this form, so one that was pasted here by mistake does not reach a log.
fn is_env_prefix(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_uppercase())
        && text.ends_with('_')
        && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
}
