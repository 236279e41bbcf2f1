//! Reads the files below a cluster URL: listeners and CAs for all clients, admin credentials for operators.

use lockgate_bucket::{Bucket, ClusterUrl, ReadError};
use lockgate_common::listeners::{ClusterDescription, HTTP_LISTENER_NAME, ListenerTrust, PublishedListener};
use serde::Deserialize;

use crate::connection::system_authorities;
use crate::error::{Error, Result};
use crate::profile::{Credential, SaslMechanism};
use crate::settings::AdminUser;
use lockgate_common::Secret;

const DESCRIPTION_FILE: &str = "public/cluster.json";
const CA_FILE: &str = "public/ca.pem";
/// The SSH host key of the jump host that the Terraform modules create. The jump host writes it.
const JUMP_HOST_KEY_FILE: &str = "public/jump_host.pub";
const METRICS_TOKEN_FILE: &str = "admin/metrics.token";

const WHO_MAY_READ_PUBLIC: &str = "clients, operators and brokers may read what is under public/; run as one of them";
const WHO_MAY_READ_ADMIN: &str = "only operators and brokers may read what is under admin/; run as one of them, or name your own user \
     with the sasl settings";
const HINT_NOT_STARTED: &str =
    "the broker writes it at its first start; check the cluster URL, and that the broker has started once";
const HINT_NOT_STARTED_OR_GONE: &str = "if a cluster has run there, its objects are gone: put their earlier versions back, or run \
     `lockgate backup restore`, since `lockgate cluster repair` brings nothing back. Otherwise check the cluster URL, and \
     that a broker has started once: it writes this file at its first start";

const WHO_MAY_READ_METRICS_TOKEN: &str =
    "only operators, brokers and those granted access to this object may read it; run as one of them";
const HINT_NO_TOKEN: &str = "brokers create one if http.bind is not a loopback address and http.token_file is not set";

/// The contents of `public/`, and of one file of `admin/`.
#[derive(Debug)]
pub(crate) struct ClusterFiles {
    pub(crate) description: ClusterDescription,
    /// The cluster's own CAs.
    pub(crate) ca_pem: String,
    /// The current credential, followed by the next one while the password is being rotated. Empty if no user was asked for.
    pub(crate) credentials: Vec<Credential>,
}

#[derive(Deserialize)]
struct AdminFile {
    username: String,
    mechanism: String,
    current: Password,
    #[serde(default)]
    next: Option<Password>,
}

#[derive(Deserialize)]
struct Password {
    password: Secret,
}

/// The certificate authorities that verify a listener, or else the default listener, as PEM. Needs read access only to `public/`.
pub async fn authorities(url: &ClusterUrl, listener_name: Option<&str>) -> Result<String> {
    let bucket = url.open_as_client(CA_FILE).await?;
    let (description, ca_pem) =
        tokio::join!(read_description(&bucket), read(&bucket, CA_FILE, "cluster CA", WHO_MAY_READ_PUBLIC));
    let ca_pem = ca_pem?;

    let listener = match (description, listener_name) {
        // The listener for metrics always has a certificate of the cluster's own CA.
        (Ok(description), Some(HTTP_LISTENER_NAME)) if !has_listener(&description, HTTP_LISTENER_NAME) => {
            return Ok(ca_pem);
        }
        (Err(Error::Missing { .. }), None | Some(HTTP_LISTENER_NAME)) => return Ok(ca_pem),
        (description, _) => choose_listener(&description?, listener_name, &[])?,
    };

    let name = &listener.name;
    if !listener.has_tls() {
        let refusal = Error::Settings(format!("The listener {name} has no TLS, and so no CA."));
        return if listener_name.is_some() { Err(refusal) } else { Ok(ca_pem) };
    }
    if listener.trust == ListenerTrust::of_system() {
        return Err(Error::Settings(format!(
            "The listener {name} has published no CA, so clients trust those of their machine. To publish one, set its ca_file."
        )));
    }
    Ok(trusted_pem(&listener.trust, &ca_pem))
}

/// The listener with this name. Without a name, it is the one that has one of `servers`, or else the default listener.
pub(crate) fn choose_listener(
    description: &ClusterDescription,
    name: Option<&str>,
    servers: &[String],
) -> Result<PublishedListener> {
    let listeners = description.all_listeners();
    let Some(name) = name else {
        let with_server = listeners.into_iter().find(|listener| {
            listener.has_tls_and_sasl() && servers.iter().any(|server| listener.addresses.contains(server))
        });
        return Ok(with_server.unwrap_or_else(|| description.default_listener()));
    };

    if let Some(listener) = listeners.iter().find(|listener| listener.name == name) {
        return Ok(listener.clone());
    }
    let names: Vec<_> = listeners.iter().map(|listener| listener.name.as_str()).collect();
    Err(Error::Settings(format!("The cluster has published no listener {name:?}; it has {}.", names.join(", "))))
}

fn has_listener(description: &ClusterDescription, name: &str) -> bool {
    description.listeners.iter().any(|listener| listener.name == name)
}

/// All CAs of `trust` as PEM, with those of this machine if it needs them.
pub(crate) fn trusted_pem(trust: &ListenerTrust, cluster_ca_pem: &str) -> String {
    let system_pem = if trust.system_ca { system_authorities().unwrap_or_default() } else { String::new() };
    system_pem + &trust.pem(cluster_ca_pem)
}

/// The cluster's id. Needs read access only to `public/`.
pub async fn cluster_id(url: &ClusterUrl) -> Result<String> {
    let bucket = url.open_as_client(DESCRIPTION_FILE).await?;
    Ok(read_description(&bucket).await?.cluster_id)
}

/// The SSH host key of the cluster's own jump host, if there is one and it can be read.
pub async fn jump_host_key(url: &ClusterUrl) -> Option<String> {
    let bucket = url.open_as_client(JUMP_HOST_KEY_FILE).await.ok()?;
    bucket.text(JUMP_HOST_KEY_FILE).await.ok()
}

/// The token that brokers demand before they show their metrics to other machines.
pub async fn metrics_token(url: &ClusterUrl) -> Result<Secret> {
    let bucket = url.open_as_client(METRICS_TOKEN_FILE).await?;
    let token =
        read_with_hint(&bucket, METRICS_TOKEN_FILE, "token for metrics", WHO_MAY_READ_METRICS_TOKEN, HINT_NO_TOKEN)
            .await?;
    Ok(token.into())
}

/// Reads the cluster's description, its CA and the user's credentials concurrently. Without a user, it reads only `public/`.
pub(crate) async fn discover(url: &ClusterUrl, user: Option<AdminUser>) -> Result<ClusterFiles> {
    let bucket = url.open_as_client(user.map_or(DESCRIPTION_FILE, AdminUser::file)).await?;
    let (description, ca_pem, credentials) = tokio::join!(
        read_description(&bucket),
        read(&bucket, CA_FILE, "cluster CA", WHO_MAY_READ_PUBLIC),
        read_credentials(&bucket, user),
    );
    Ok(ClusterFiles { description: description?, ca_pem: ca_pem?, credentials: credentials? })
}

async fn read_credentials(bucket: &Bucket, user: Option<AdminUser>) -> Result<Vec<Credential>> {
    let Some(user) = user else { return Ok(Vec::new()) };
    let text = read(bucket, user.file(), "admin credential", WHO_MAY_READ_ADMIN).await?;
    let admin: AdminFile = parse(&text, bucket, user.file(), "admin credential")?;
    let mechanism: SaslMechanism = admin.mechanism.parse().map_err(|reason| Error::Unusable {
        what: "admin credential",
        place: bucket.object_url(user.file()),
        reason,
    })?;

    let credential = |password| Credential { mechanism, username: admin.username.clone(), password };
    let mut credentials = vec![credential(admin.current.password)];
    if let Some(next) = admin.next {
        credentials.push(credential(next.password));
    }
    Ok(credentials)
}

async fn read_description(bucket: &Bucket) -> Result<ClusterDescription> {
    let text = read(bucket, DESCRIPTION_FILE, "cluster description", WHO_MAY_READ_PUBLIC).await?;
    let cluster: ClusterDescription = parse(&text, bucket, DESCRIPTION_FILE, "cluster description")?;
    if cluster.bootstrap_servers.is_empty() {
        // At its first start, a broker writes the description before it knows its listeners.
        return Err(Error::Missing {
            what: "bootstrap address",
            place: bucket.object_url(DESCRIPTION_FILE),
            hint: HINT_NOT_STARTED,
        });
    }
    Ok(cluster)
}

/// Like [`read_with_hint`], for an object that a broker writes at its first start.
async fn read(bucket: &Bucket, name: &str, what: &'static str, who_may_read: &'static str) -> Result<String> {
    read_with_hint(bucket, name, what, who_may_read, HINT_NOT_STARTED_OR_GONE).await
}

/// Reads a text below the cluster's URL.
async fn read_with_hint(
    bucket: &Bucket,
    name: &str,
    what: &'static str,
    who_may_read: &'static str,
    hint_if_missing: &'static str,
) -> Result<String> {
    let place = || bucket.object_url(name);
    bucket.text(name).await.map_err(|error| match error {
        ReadError::Missing => Error::Missing { what, place: place(), hint: hint_if_missing },
        ReadError::Denied(reason) => Error::Denied { what, place: place(), reason, who: who_may_read },
        ReadError::Failed(reason) => Error::Store { what, place: place(), reason },
        ReadError::Unusable(reason) => Error::Unusable { what, place: place(), reason: reason.to_owned() },
    })
}

/// Parses JSON. An error names only line and column, because serde_json's message may quote a secret.
fn parse<T: for<'de> Deserialize<'de>>(text: &str, bucket: &Bucket, name: &str, what: &'static str) -> Result<T> {
    serde_json::from_str(text).map_err(|error| {
        let kind = if error.is_data() { "a field is missing or of the wrong type" } else { "it is not JSON" };
        let reason = format!("{kind} (line {}, column {})", error.line(), error.column());
        Error::Unusable { what, place: bucket.object_url(name), reason }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> (tempfile::TempDir, ClusterUrl) {
        let dir = tempfile::tempdir().expect("a temporary folder");
        for folder in ["public", "admin"] {
            std::fs::create_dir(dir.path().join(folder)).expect("a folder");
        }
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("a file");
        write("public/cluster.json", r#"{"cluster_id":"abc","bootstrap_servers":["127.0.0.1:9093"]}"#);
        write("public/ca.pem", "CA");
        write(
            "admin/admin.json",
            r#"{"username":"admin","mechanism":"SCRAM-SHA-512","current":{"password":"one"},"next":{"password":"two"}}"#,
        );
        write(
            "admin/terraform.json",
            r#"{"username":"terraform","mechanism":"SCRAM-SHA-512","current":{"password":"tf"},"next":null}"#,
        );
        let url = format!("file://{}", dir.path().display()).parse().expect("a URL");
        (dir, url)
    }

    #[tokio::test]
    async fn discover_returns_current_password_first() {
        let (_dir, url) = cluster();
        let found = discover(&url, Some(AdminUser::Admin)).await.expect("complete");
        assert_eq!(found.description.cluster_id, "abc");
        assert_eq!(found.description.bootstrap_servers, ["127.0.0.1:9093"]);
        let passwords: Vec<_> = found.credentials.iter().map(|c| c.password.expose()).collect();
        assert_eq!(passwords, ["one", "two"]);
        assert!(!format!("{found:?}").contains("\"one\""));
        let found = discover(&url, Some(AdminUser::Terraform)).await.expect("complete");
        assert_eq!((found.credentials.len(), found.credentials[0].username.as_str()), (1, "terraform"));
    }

    #[tokio::test]
    async fn discover_without_ca_names_the_file() {
        let (dir, url) = cluster();
        std::fs::remove_file(dir.path().join("public/ca.pem")).expect("removed");
        let error = discover(&url, Some(AdminUser::Admin)).await.expect_err("no CA");
        assert!(error.is_transient());
        let text = error.to_string();
        assert!(text.contains("public/ca.pem") && text.contains("first start"), "{text}");
    }

    #[tokio::test]
    async fn discover_during_first_start_fails_for_now() {
        let (dir, url) = cluster();
        let early = r#"{"cluster_id":"abc","bootstrap_servers":[]}"#;
        std::fs::write(dir.path().join("public/cluster.json"), early).expect("written");
        let error = discover(&url, Some(AdminUser::Admin)).await.expect_err("no addresses yet");
        assert!(error.is_transient());
        assert!(error.to_string().contains("no bootstrap address"), "{error}");
    }

    #[tokio::test]
    async fn discover_error_hides_the_credential() {
        let (dir, url) = cluster();
        std::fs::write(dir.path().join("admin/admin.json"), r#"{"username":"admin","current":"hunter2"}"#)
            .expect("written");
        let text = discover(&url, Some(AdminUser::Admin)).await.expect_err("broken").to_string();
        assert!(text.contains("admin/admin.json") && !text.contains("hunter2"), "{text}");
    }
}
