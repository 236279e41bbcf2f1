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

/// Makes a refused URL safe to log: hides a password before its host, and a query that may contain a signature.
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

/// Returns the store that the URL names, and the prefix of the cluster's objects in it.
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
        "s3" => parse_s3(host, path, options),
        _ if options.region.is_some() => Err("only s3:// has a region; leave it out"),
        _ if options.env_prefix.is_some() => Err("only s3:// has an env_prefix; leave it out"),
        "gs" => parse_google(host, path, options),
        "az" => parse_azure(host, path, options),
        "file" if options.endpoint.is_some() => Err("file:// has no endpoint; leave it out"),
        "file" if !host.is_empty() || path.is_empty() => Err(THREE_SLASHES),
        "file" => parse_file(&url),
        _ => Err(SCHEMES),
    }
}

fn parse_s3(bucket: String, path: &str, options: UrlOptions) -> Result<(StoreLocation, Path), &'static str> {
    if bucket.is_empty() {
        return Err("the bucket is missing; write s3://bucket/prefix");
    }

    let UrlOptions { region, endpoint, env_prefix } = options;
    Ok((StoreLocation::S3 { bucket, region, endpoint, env_prefix }, parse_prefix(path)?))
}

fn parse_google(bucket: String, path: &str, options: UrlOptions) -> Result<(StoreLocation, Path), &'static str> {
    if bucket.is_empty() {
        return Err("the bucket is missing; write gs://bucket/prefix");
    }
    Ok((StoreLocation::Google { bucket, endpoint: options.endpoint }, parse_prefix(path)?))
}

fn parse_azure(account: String, path: &str, options: UrlOptions) -> Result<(StoreLocation, Path), &'static str> {
    let (container, prefix) = path.split_once('/').unwrap_or((path, ""));
    if account.is_empty() || container.is_empty() {
        return Err("the account or the container is missing; write az://account/container/prefix");
    }

    let location = StoreLocation::Azure { account, container: container.to_owned(), endpoint: options.endpoint };
    Ok((location, parse_prefix(prefix)?))
}

/// The whole path names the store, so the prefix is empty.
fn parse_file(url: &Url) -> Result<(StoreLocation, Path), &'static str> {
    let path = url.to_file_path().map_err(|()| "the path is not absolute; write file:///path")?;
    Ok((StoreLocation::File { path }, Path::default()))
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
            if value.is_empty() || option.is_some() {
                return Err("a query parameter is empty or repeated");
            }
            *option = Some(value.into_owned());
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

/// Whether the text has a form such as `BACKUP_`. The prefix appears in messages, so the form is strict enough to
/// refuse an access key that was pasted here by mistake.
fn is_env_prefix(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_uppercase())
        && text.ends_with('_')
        && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
}
