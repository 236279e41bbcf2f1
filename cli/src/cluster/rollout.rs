//! `lockgate cluster status --wait-version` and `--wait-revision`.

use std::time::Duration;

use lockgate_client::admin::ClusterStatus;
use lockgate_client::rollout::{self, Observed, RolloutError, StartFailure, StartFailureReader, Target, Timeout};
use lockgate_client::{Admin, Profile, Result, Settings};
use lockgate_common::duration;

use crate::connection::ConnectionArgs;
use crate::failure::{CliError, CliResult};

/// The cluster as [`rollout::wait`] polls it while its brokers are being replaced.
struct ObservedCluster {
    settings: Settings,
    /// The open connection. It is dropped after an error, because the addresses under the cluster's URL may have
    /// changed.
    admin: Option<Admin>,
    failure_reader: StartFailureReader,
}

impl Observed for ObservedCluster {
    async fn status(&mut self) -> Result<ClusterStatus> {
        let admin = match self.admin.take() {
            Some(admin) => admin,
            None => Admin::new(Profile::from_settings(self.settings.clone()).await?),
        };
        let status = admin.cluster_status().await?;
        self.admin = Some(admin);
        Ok(status)
    }

    async fn start_failures(&self) -> Vec<StartFailure> {
        self.failure_reader.read().await
    }

    fn cluster_name(&self) -> &str {
        self.settings.cluster.as_deref().unwrap_or_default()
    }

    fn report(&self, waited: Duration, reason: &str) {
        eprintln!("Waiting ({} elapsed): {reason}", duration::approximate(waited.as_secs()));
    }
}

pub(super) async fn wait(connection: &ConnectionArgs, target: &Target, timeout: Duration) -> CliResult<ClusterStatus> {
    let settings = connection.resolved()?;
    let mut cluster = ObservedCluster { failure_reader: StartFailureReader::new(&settings), settings, admin: None };
    rollout::wait(&mut cluster, target, Timeout::Total(timeout)).await.map_err(|error| match error {
        RolloutError::Client(error) => error.into(),
        RolloutError::StartFailed { .. } | RolloutError::TimedOut { .. } => CliError::Text(error.to_string()),
    })
}
