//! Backup and restore of a single broker, with an archive on its host.

use crate::cluster_url::is_same_cluster;
use crate::error::FleetError;
use crate::home::BrokerHome;
use crate::run::{Member, Run};

#[derive(Clone, Copy, Debug)]
pub enum ArchiveAction {
    Backup,
    Restore,
}

impl Run<'_> {
    /// Locks the host, and backs up or restores its broker. Returns the messages of the script that does it.
    pub(crate) async fn archive(
        &self,
        member: &Member,
        action: ArchiveAction,
        path: &str,
    ) -> Result<String, FleetError> {
        if self.is_cluster {
            return Err(member.refusal("is not a single broker; a cluster has [backup] and `lockgate backup restore`"));
        }

        let _lock = member.host.lock(self.lock_holder).await.map_err(|error| member.refusal(error))?;
        let inspection = member.host.inspect().await.map_err(|error| member.refusal(error))?;
        let data_url = BrokerHome::of(&member.files.config).url;
        let has_broker =
            inspection.parsed_config().is_some_and(|config| is_same_cluster(&BrokerHome::of(&config).url, &data_url));
        if !has_broker {
            return Err(member.refusal(format!("has no broker on {data_url}; run `lockgate fleet apply` first")));
        }

        let result = member.host.archive(action, path, self.ready_timeout).await;
        result.map_err(|error| FleetError::Failed(vec![member.problem(error)]))
    }
}
