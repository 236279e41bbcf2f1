//! Connects with the settings of the provider block.

use lockgate_client::rollout::{StartFailure, StartFailureReader};
use lockgate_client::{HostKeyPolicy, Settings, discovery};
use tonic::async_trait;

use crate::cluster::BrokerAdmin;
use crate::session::{ClusterConnection, ClusterConnector};

pub(crate) struct SettingsConnector {
    settings: Settings,
    failure_reader: StartFailureReader,
}

impl SettingsConnector {
    pub(crate) fn new(settings: Settings) -> Self {
        Self { failure_reader: StartFailureReader::new(&settings), settings }
    }
}

#[async_trait]
impl ClusterConnector for SettingsConnector {
    async fn connect(&self) -> lockgate_client::Result<ClusterConnection> {
        let admin = lockgate_client::Admin::open(self.settings.clone()).await?;
        let profile = admin.profile().clone();
        let cluster = admin.describe_cluster().await?;

        if let Some(expected) = profile.cluster_id()
            && expected != cluster.cluster_id
        {
            return Err(lockgate_client::Error::Settings(format!(
                "{} is the cluster {expected}, but the servers {} are the cluster {}. Check bootstrap_servers and the \
                 cluster's URL.",
                self.cluster_name(),
                profile.servers().join(", "),
                cluster.cluster_id
            )));
        }

        Ok(ClusterConnection {
            bootstrap_servers: profile.application_servers().to_vec(),
            ca_pem: profile.ca_pem().map(str::to_owned),
            admin: std::sync::Arc::new(BrokerAdmin::new(admin).await?),
            cluster,
        })
    }

    fn cluster_name(&self) -> String {
        match &self.settings.cluster {
            Some(url) => url.clone(),
            None => self.settings.bootstrap_servers.clone().unwrap_or_default().join(", "),
        }
    }

    async fn start_failures(&self) -> Vec<StartFailure> {
        self.failure_reader.read().await
    }

    async fn lacks_published_host_key(&self) -> bool {
        let Some(tunnel) = &self.settings.ssh else { return false };
        if tunnel.settings.host_key != HostKeyPolicy::KnownHosts {
            return false;
        }

        let Some(Ok(url)) = self.settings.cluster.as_deref().map(str::parse) else { return false };
        discovery::jump_host_key(&url).await.is_none()
    }
}
