//! Checks after the start of a broker that clients can use the cluster, before the broker reports that it is ready.
//!
//! Scripts rely on this: the next command must not fail because a shard has no owner yet.
//!
//! The checks give up after a timeout, unless a shard waits for a journal member. This broker then stays unready, which
//! keeps a rollout from replacing the machines that have the last copies.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use lockgate_catalog::{Catalog, CatalogImage};
use lockgate_cluster_state::view::Membership;
use lockgate_cluster_state::{OPENING_REQUESTS, ShardId};
use lockgate_common::listeners::merge_listeners;
use lockgate_extensions::{JournalMemberStatus, NoticedDamage};
use lockgate_log::LogManager;
use lockgate_trust::ClusterTrust;

use super::admin::ClusterAdmin;
use crate::runtime::driver::DriverHandle;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while a shard waits for a journal member. It is longer, because each check asks all brokers.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this time the broker reports ready anyway: one broken shard must not remove all brokers from their load
/// balancer. A new controller waits 6 s for the owners of shards, and opening shards takes several seconds.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Checks that this broker is registered, all shards are served, and the broker's listeners are published.
#[derive(Clone)]
pub struct StartupCheck {
    pub handle: DriverHandle,
    pub catalog: Arc<Catalog>,
    pub logs: Arc<LogManager>,
    pub membership: Arc<Membership>,
    /// Has this broker's listeners, and reads those that the cluster has published.
    pub trust: Arc<ClusterTrust>,
    pub(super) admin: Arc<ClusterAdmin>,
}

impl StartupCheck {
    /// Waits until all checks pass, and meanwhile calls `on_wait` with the reason for the wait. No check depends on the
    /// readiness of other brokers, because brokers that start together would then wait for each other.
    pub async fn wait_until_complete(self, on_wait: impl Fn(String) + Sync) {
        self.repeat_checks(&on_wait).await;
    }

    /// Boxed and not generic, so that the caller's crate does not compile the checks again.
    fn repeat_checks<'a>(&'a self, on_wait: &'a (dyn Fn(String) + Sync)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut timeout_start = Instant::now();
            while let Some(missing) = self.first_failing_check().await {
                if let Some(reason) = self.awaited_member().await {
                    // The timeout starts again, because a new controller learns of the awaited member only at the next
                    // attempt to open the shard. An expired timeout would let the broker report ready in that gap.
                    timeout_start = Instant::now();
                    on_wait(reason);
                    tokio::time::sleep(MEMBER_CHECK_INTERVAL).await;
                    continue;
                }

                if timeout_start.elapsed() >= self.timeout() {
                    tracing::warn!(missing, "startup checks timed out");
                    return;
                }
                on_wait(missing.to_owned());
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        })
    }

    /// With journals, the timeout is extended by the time to open a shard: only then is it known whether the shard waits for a
    /// journal member.
    fn timeout(&self) -> Duration {
        let has_journals = self.handle.view().has_journals;
        if !has_journals {
            return TIMEOUT;
        }

        let opening_time = Duration::from_millis(OPENING_REQUESTS * self.handle.bucket_ms());
        TIMEOUT + opening_time
    }

    /// Returns a message if a shard waits, or may wait, for a journal member.
    async fn awaited_member(&self) -> Option<String> {
        let members = match self.admin.journal_reader.waits.ask_for_awaited_members().await {
            Ok(members) => members,
            Err(error) => return Some(format!("the controller does not answer: {error}")),
        };
        if members.is_empty() {
            return None;
        }

        // Shards that are offline because of damage are skipped: their members are not asked any more, so the state is stale.
        let damage = self.admin.damage.noticed_by_all_brokers().await;
        let report = members.iter().map(|awaited| &awaited.report).find(|report| !is_offline(&damage, report.shard))?;
        let way_out = JournalMemberStatus::WAY_OUT;
        Some(format!(
            "shard {} waits for the journal member {}. {way_out} See `lockgate cluster status`.",
            report.shard, report.member.address
        ))
    }

    async fn first_failing_check(&self) -> Option<&'static str> {
        let id = self.membership.id();
        let has_id = id >= 0;
        let is_in_view = has_id && self.membership.ids().contains(&id);
        if !is_in_view {
            return Some("the cluster does not show this broker yet");
        }

        let image = self.catalog.image();
        let Some(own_shards) = self.own_shards_if_all_served(&image) else {
            return Some("not every shard is served yet");
        };
        if own_shards.iter().any(|shard| self.has_closed_partition(&image, *shard)) {
            return Some("partitions are being opened");
        }

        if !self.are_listeners_published().await {
            return Some("the broker's address is not published yet");
        }
        None
    }

    /// Whether the cluster has published this broker's listeners, with their addresses and CAs.
    async fn are_listeners_published(&self) -> bool {
        let published = match self.trust.published_description().await {
            Ok(description) => description,
            Err(error) => {
                tracing::debug!(%error, "published bootstrap addresses not read");
                return false;
            }
        };
        let own_listeners = merge_listeners(self.trust.own_listeners().borrow().iter());

        // A controller of the last release publishes only addresses.
        if published.listeners.is_empty() {
            let mut default_addresses = own_listeners.iter().take(1).flat_map(|listener| &listener.addresses);
            return default_addresses.all(|address| published.bootstrap_servers.contains(address));
        }
        own_listeners.iter().all(|own| published.listeners.iter().any(|listener| listener.includes(own)))
    }

    /// Returns this broker's data shards, or `None` while any data shard has no owner.
    fn own_shards_if_all_served(&self, image: &CatalogImage) -> Option<Vec<ShardId>> {
        let status = self.handle.status();
        let status = status.borrow();
        let mut own_shards = Vec::new();
        // Shard 0 has the catalog, and is not a data shard.
        for shard in 1..=image.data_shards {
            let owner = status.view.shards.get(&shard)?.owner;
            if Some(owner) == status.id {
                own_shards.push(shard);
            }
        }
        Some(own_shards)
    }

    /// Whether the shard has a partition that is neither open nor moving.
    fn has_closed_partition(&self, image: &CatalogImage, shard: ShardId) -> bool {
        image
            .partitions_of_shard(shard)
            .into_iter()
            .any(|(id, _)| self.logs.get(id).is_err() && !image.moves.running.contains_key(&id))
    }
}

fn is_offline(damage: &[NoticedDamage], shard: ShardId) -> bool {
    damage.iter().any(|noticed| noticed.shard == shard && noticed.kind == NoticedDamage::OFFLINE)
}
