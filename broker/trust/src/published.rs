//! The files from which clients learn how to connect.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use lockgate_common::listeners::{ClusterDescription, ListenerTrust, PublishedListener};
use tokio::sync::watch;

use super::files::FileAccess;
use super::users::{AdminCredential, read_or_create_user};
use super::{
    CA_BUNDLE, CLIENT_CA, CLIENT_PROPERTIES, CLUSTER_FILE, ClusterTrust, FIRST_USERS, TrustError, parse_json, to_json,
};

impl ClusterTrust {
    /// Reads the certificates that clients trust, as PEM.
    pub async fn published_authorities(&self) -> Result<String, TrustError> {
        let Some(bundle) = self.storage.read(CA_BUNDLE, FileAccess::Public).await? else { return Ok(String::new()) };
        self.last_read_bundle.store(Arc::new(bundle.clone()));
        Ok(bundle)
    }

    /// The last result of [`Self::published_authorities`], without I/O. Each step of a rotation waits until it is up to date on
    /// all brokers.
    pub fn last_read_authorities(&self) -> String {
        self.last_read_bundle.load().to_string()
    }

    /// Reads `public/cluster.json`. If the file is missing, the result has no addresses.
    pub async fn published_description(&self) -> Result<ClusterDescription, TrustError> {
        match self.storage.read(CLUSTER_FILE, FileAccess::Public).await? {
            Some(text) => parse_json(&self.storage, CLUSTER_FILE, &text),
            None => Ok(ClusterDescription::new(self.cluster_id.clone(), Vec::new())),
        }
    }

    /// This broker's listeners. The server sets them at its start, and changes them when a new certificate has another CA.
    pub fn own_listeners(&self) -> &watch::Sender<Vec<PublishedListener>> {
        &self.own_listeners
    }

    /// Writes the cluster's listeners, the default one first, to `public/cluster.json`, and updates the client config if there
    /// is one. Unchanged files are not written. In a cluster only the controller does this.
    pub fn publish_listeners<'a>(
        &'a self,
        listeners: &'a [PublishedListener],
    ) -> BoxFuture<'a, Result<(), TrustError>> {
        Box::pin(async move {
            let cluster = ClusterDescription::new(self.cluster_id.clone(), listeners.to_vec());
            self.storage.replace(CLUSTER_FILE, FileAccess::Public, to_json(&cluster)).await?;
            self.write_client_config(&cluster).await
        })
    }

    /// Writes the client config for the default listener. Files in a bucket have no local path, so a bucket gets none.
    pub(super) async fn write_client_config(&self, cluster: &ClusterDescription) -> Result<(), TrustError> {
        if self.client_properties().is_none() {
            return Ok(());
        }

        let listener = cluster.default_listener();
        let ca_file = self.prepare_ca_file(&listener.trust).await?;
        let admin = read_or_create_user(&self.storage, FIRST_USERS[0]).await?;
        let config = client_config(&admin, &listener.addresses, ca_file.as_deref());
        self.storage.replace(CLIENT_PROPERTIES, FileAccess::Secret, config).await
    }

    /// The path of a file with the CAs of a single broker's listener. `None` for the system's CAs.
    async fn prepare_ca_file(&self, trust: &ListenerTrust) -> Result<Option<PathBuf>, TrustError> {
        if trust.system_ca {
            return Ok(None);
        }
        if trust.certificates.is_empty() {
            return Ok(self.storage.path(CA_BUNDLE));
        }

        self.storage.replace(CLIENT_CA, FileAccess::Secret, trust.certificates.concat()).await?;
        Ok(self.storage.path(CLIENT_CA))
    }
}

/// The client config in librdkafka's format (`kcat -F`).
fn client_config(user: &AdminCredential, addresses: &[String], ca_file: Option<&Path>) -> String {
    let ca_line = match ca_file {
        Some(path) => {
            let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
            format!("ssl.ca.location={}\n", path.display())
        }
        None => String::new(),
    };
    format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\n{ca_line}sasl.mechanism=SCRAM-SHA-512\n\
         sasl.username={}\nsasl.password={}\n",
        addresses.join(","),
        user.username,
        user.current.password,
    )
}
