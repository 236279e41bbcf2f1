//! Reads while leases [arrive late](lockgate_cluster_state::LateLease), as on a slow bucket.
//!
//! A request waits once, before it reads anything, for leases that cover its arrival. All its checks of these shards then
//! pass while this broker has them. A check that has to hold after a write needs a new wait.

use lockgate_catalog::Topic;
use lockgate_cluster_state::{Epoch, ShardId};
use lockgate_log::LogError;

use super::ClusterServices;

tokio::task_local! {
    static CONFIRMED: ConfirmedLeases;
}

/// The shards with late leases that no other broker had served when a request arrived.
#[derive(Clone, Default)]
pub struct ConfirmedLeases(Vec<(ShardId, Epoch)>);

impl ConfirmedLeases {
    pub fn scope<F: Future>(self, request: F) -> impl Future<Output = F::Output> {
        CONFIRMED.scope(self, request)
    }

    pub fn sync_scope<T>(&self, read: impl FnOnce() -> T) -> T {
        CONFIRMED.sync_scope(self.clone(), read)
    }
}

impl ClusterServices {
    /// Returns at once unless leases arrive late.
    pub async fn confirm_leases(&self) -> ConfirmedLeases {
        ConfirmedLeases(self.membership.confirm(|_| true).await)
    }

    /// The same, unless the running request has waited already.
    pub(super) async fn confirm_leases_once(&self) -> ConfirmedLeases {
        match CONFIRMED.try_with(Clone::clone) {
            Ok(confirmed) => confirmed,
            Err(_) => self.confirm_leases().await,
        }
    }

    /// [`Self::check_lease`] as of this call, after a wait if the lease arrives late.
    pub async fn confirm_lease(&self, topic: &Topic, index: i32) -> Result<(), LogError> {
        let confirmed = self.membership.confirm(|shard| topic.shard(index) == Some(shard)).await;
        ConfirmedLeases(confirmed).sync_scope(|| self.check_lease(topic, index))
    }

    pub(super) fn is_confirmed(&self, shard: ShardId) -> bool {
        let is_held = |key: &(ShardId, Epoch)| key.0 == shard && self.membership.late_shards().contains(key);
        CONFIRMED.try_with(|confirmed| confirmed.0.iter().any(is_held)).unwrap_or(false)
    }
}
