//! The files from which clients learn how to connect.

use std::path::PathBuf;

use super::files::FileAccess;
use super::{
    AdminCredential, CA_BUNDLE, CLIENT_PROPERTIES, CLUSTER, ClusterDescription, ClusterTrust, FIRST_USERS, TrustError,
    parse_json, read_or_create_user, to_json,
};

impl ClusterTrust {
    /// The certificates that clients trust, as PEM.
    pub async fn published_authorities(&self) -> Result<String, TrustError> {
        Ok(self.layout.read(CA_BUNDLE, FileAccess::Public).await?.unwrap_or_default())
    }

    /// The published bootstrap addresses.
    pub async fn published_bootstrap(&self) -> Result<Vec<String>, TrustError> {
        let Some(text) = self.layout.read(CLUSTER, FileAccess::Public).await? else { return Ok(Vec::new()) };
        Ok(parse_json::<ClusterDescription>(&self.layout, CLUSTER, &text)?.bootstrap_servers)
    }

    /// Writes the bootstrap addresses (`host:port`) to `public/cluster.json`, and to the client config if there is one.
    /// Unchanged files are not written. In a cluster only the controller does this.
    pub async fn publish_bootstrap(&self, addresses: &[String]) -> Result<(), TrustError> {
        let cluster = ClusterDescription { cluster_id: self.cluster_id.clone(), bootstrap_servers: addresses.to_vec() };
        self.layout.replace(CLUSTER, FileAccess::Public, to_json(&cluster)).await?;

        // Files in a bucket have no local path, so a bucket gets no client config.
        let Some(bundle_path) = self.layout.path(CA_BUNDLE) else { return Ok(()) };
        let admin = read_or_create_user(&self.layout, FIRST_USERS[0]).await?;
        let config = client_config(&admin, addresses, bundle_path);
        self.layout.replace(CLIENT_PROPERTIES, FileAccess::Secret, config).await
    }
}

/// The client config in librdkafka's format (`kcat -F`).
fn client_config(user: &AdminCredential, addresses: &[String], bundle: PathBuf) -> String {
    let bundle = std::path::absolute(&bundle).unwrap_or(bundle);
    format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.username={}\nsasl.password={}\n",
        addresses.join(","),
        bundle.display(),
        user.username,
        user.current.password,
    )
}
