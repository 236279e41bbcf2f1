//! Collects the broker's state for metrics, the console and the readiness check, when they are requested.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use lockgate_auth::audit::AuditTotals;
use lockgate_catalog::CatalogImage;
use lockgate_cluster::runtime::ClusterObserver;
use lockgate_cluster_state::{CATALOG_SHARD, SLOW_BUCKET_MS};
use lockgate_common::listeners::ClusterDescription;
use lockgate_console::ConsoleSource;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group::limits::MAX_GROUP_SERIES;
use lockgate_coordinator::txn::TransactionStatus;
use lockgate_log::store::{PartitionId, Store};
use lockgate_monitoring::metrics::{ObservedGroup, ObservedRequests, ObservedState, ObservedThrottle};
use lockgate_schema_registry::Replica;
use lockgate_services::Services;
use lockgate_services::acknowledgement::advice::advise;
use lockgate_services::usage::Holders;
use lockgate_store_bucket::requests::{RequestCount, RequestKind, RequestStats};
use lockgate_trust::ClusterTrust;
use lockgate_trust::tls::ListenerTls;
use tokio::sync::watch;

use super::lag::LagRound;
use super::metrics_targets::{metrics_address, targets};
use super::problems::PauseDetector;

const NO_CONTACT: &str = "no recent contact with the controller";

/// Progress of the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StartStage {
    /// Clients are not served yet.
    Starting,
    /// Clients are served, but the cluster is not complete. The text names the missing part.
    WaitingFor(String),
    Started,
}

pub(super) struct ServerObserver {
    pub(super) services: Arc<Services>,
    pub(super) schemas: Arc<Replica>,
    pub(super) store: Arc<dyn Store>,
    pub(super) bucket_requests: Option<Arc<RequestStats>>,
    pub(super) tls_by_listener: Vec<(Arc<str>, Arc<ListenerTls>)>,
    pub(super) stage: watch::Sender<StartStage>,
    /// `None` for a single broker.
    pub(super) cluster: Option<ClusterObserver>,
    pub(super) trust: Arc<ClusterTrust>,
    pub(super) first_advertised_host: String,
    pub(super) lag_round: ArcSwap<LagRound>,
    pub(super) pause_detector: PauseDetector,
}

impl ServerObserver {
    pub(super) fn metrics_text(&self) -> String {
        self.services.metrics.text(&self.observe())
    }

    /// Why the broker is not ready, if so. Of several reasons, it returns the first in the order below.
    pub(super) fn not_ready(&self) -> Option<String> {
        let membership = &self.services.cluster.membership;
        let cluster = self.cluster.as_ref();
        let stage = self.stage.borrow().clone();

        if self.services.stopping.is_cancelled() {
            return Some("the broker is shutting down".to_owned());
        }
        if let Some(damage) = cluster.and_then(ClusterObserver::catalog_damage) {
            return Some(damage);
        }
        if let Some(outage) = self.bucket_outage() {
            return Some(outage.message);
        }

        if membership.is_draining() {
            return Some("the broker is draining and accepts no shards".to_owned());
        }
        if cluster.is_some_and(|cluster| !cluster.trusts_clock()) {
            return Some("the system clock is wrong or not checked yet, so the broker accepts no shards".to_owned());
        }
        let has_catalog_lease = membership.is_serving(CATALOG_SHARD);
        if !has_catalog_lease {
            return Some(self.explain_no_contact());
        }

        match stage {
            StartStage::Starting => Some("the broker is starting".to_owned()),
            StartStage::WaitingFor(missing) => Some(missing),
            StartStage::Started => self.loading_coordinator().map(str::to_owned).or_else(|| self.certificate_problem()),
        }
    }

    pub(super) fn has_share_of_shards(&self) -> bool {
        let cluster = &self.services.cluster;
        cluster.membership.has_share_of_shards(cluster.catalog.image().data_shards)
    }

    /// The reason for [`Self::not_ready`] while the broker has no lease on the catalog.
    fn explain_no_contact(&self) -> String {
        if let Some(reason) = self.cluster.as_ref().and_then(ClusterObserver::isolation) {
            return format!("{NO_CONTACT}: {reason}");
        }

        let latency_ms = self.bucket_requests.as_ref().map_or(0, |requests| requests.latency().as_millis() as u64);
        if latency_ms >= SLOW_BUCKET_MS {
            format!("the bucket is slow ({latency_ms} ms per request), which delays the controller or its election")
        } else {
            NO_CONTACT.to_owned()
        }
    }

    /// The reason for [`Self::not_ready`] while a coordinator loads its partitions.
    fn loading_coordinator(&self) -> Option<&'static str> {
        let loading_kind = CoordinatorKind::ALL.iter().find(|&&kind| self.services.coordinator(kind).is_loading())?;
        Some(match loading_kind {
            CoordinatorKind::Group => "consumer groups are still loading",
            CoordinatorKind::Transaction => "transactions are still loading",
        })
    }

    pub(super) fn targets(&self) -> String {
        let http = &self.services.config.http;
        targets(&self.services.cluster.membership, http, metrics_address(http, &self.first_advertised_host))
    }

    /// The individual groups with their lags, and the number of metric series that were omitted to stay within the limit.
    fn groups_with_own_series(&self, image: &CatalogImage) -> (Vec<ObservedGroup>, usize) {
        let (series, omitted_series) = self.services.groups.series(image, MAX_GROUP_SERIES);
        let groups = series.into_iter().map(|group| self.observe_group(group, image)).collect();
        (groups, omitted_series)
    }

    fn observe(&self) -> ObservedState {
        let image = self.services.cluster.catalog.image();
        let partition_sizes = self.services.cluster.logs.sizes();
        let topic_bytes = bytes_by_topic_name(&image, &partition_sizes);

        let group_counts = self.services.groups.counts();
        let (groups_with_own_series, group_series_omitted) = self.groups_with_own_series(&image);
        let space = self.store.space();
        let quotas = &self.services.clients.quotas;
        let transaction_counts = self.services.transactions.counts();
        let AuditTotals { denied_operations, authentication_failures } =
            self.services.clients.authorizer.audit().totals();
        let clock_ms = self.services.clock.now_ms();
        let oldest_transaction_seconds = match self.services.transactions.oldest_start_ms() {
            Some(start_ms) => (clock_ms - start_ms).max(0) / 1_000,
            None => 0,
        };
        let tokens = self.services.clients.authenticator.tokens();

        ObservedState {
            topic_bytes,
            partitions: partition_sizes.len(),
            partitions_offline: self.services.cluster.logs.offline_count(),
            scrubbed_bytes: self.store.scrub_status().bytes,
            damaged_segments: self.store.scrub_status().damaged_segments,
            groups: group_counts.by_state.iter().map(|(state, count)| (state.name().to_owned(), *count)).collect(),
            group_members: group_counts.members,
            groups_with_own_series,
            overdue_groups: self.lag_round.load().overdue_groups(&image),
            group_series_omitted: group_series_omitted + self.services.metrics.omitted_share_series(),
            group_memory_bytes: self.services.groups.memory_bytes(),
            volume: (space.free, space.total),
            volume_reserve_bytes: if self.cluster.is_some() { 0 } else { self.services.config.reserve_bytes },
            certificates: self.certificates(),
            throttled: self.throttle_totals(),
            quota_clients: quotas.bucket_count(),
            transactions: TransactionStatus::ALL
                .map(|status| (status.name(), transaction_counts.get(&status).copied().unwrap_or(0)))
                .into(),
            timed_out_transactions: self.services.transactions.timed_out_count(),
            // When the keys that verify tokens were read (seconds since 1970).
            token_keys_read_unix_seconds: tokens
                .and_then(|tokens| tokens.keys_read_ms())
                .map(|read_at_ms| read_at_ms / 1000),
            expiring_token_keys: tokens.map(|tokens| Vec::from_iter(tokens.expiring_keys())).unwrap_or_default(),
            usage: self.services.usage_reports().of_this_broker(Holders::Omitted),
            authentication_failures,
            denied_operations,
            catalog_version: image.version,
            schemas: self.schemas.read(|state, _| state.counts()),
            cluster: self.cluster.as_ref().map(ClusterObserver::observe).unwrap_or_default(),
            records: self.cluster.as_ref().map(ClusterObserver::records).unwrap_or_default(),
            advice: advise(&self.services).iter().map(|(topic, advice)| (topic.to_string(), advice.name())).collect(),
            auto_choices: self
                .services
                .clients
                .produce_load
                .auto_choices(&self.services.config, &self.services.cluster.membership),
            authority_validity: self.trust.authority_validity(),
            clock_ms,
            oldest_transaction_seconds,
            problems: self.services.admin.health.problems.lock().clone(),
            bucket_outage: self.bucket_outage().map(|outage| (outage.error, outage.duration.as_secs())),
            bucket_requests: self.bucket_requests.as_deref().map(bucket_requests).unwrap_or_default(),
        }
    }

    fn throttle_totals(&self) -> Vec<ObservedThrottle> {
        self.services
            .clients
            .quotas
            .throttle_totals()
            .map(|(key, total)| ObservedThrottle {
                quota: key.name(),
                requests: total.requests,
                milliseconds: total.milliseconds,
            })
            .collect()
    }

    /// The name and the expiry (seconds since 1970) of each certificate for clients and for other brokers.
    fn certificates(&self) -> Vec<(String, i64)> {
        let mut expiries: Vec<_> =
            self.tls_by_listener.iter().map(|(name, tls)| (name.to_string(), tls.expires_at_ms() / 1000)).collect();
        if let Some(cluster) = &self.cluster {
            expiries.push(("cluster".to_owned(), cluster.certificate_expires_at_ms() / 1000));
        }
        expiries
    }
}

impl ConsoleSource for ServerObserver {
    fn published(&self) -> BoxFuture<'_, Result<(ClusterDescription, String), String>> {
        Box::pin(async {
            let files = tokio::try_join!(self.trust.published_description(), self.trust.published_authorities());
            files.map_err(|error| error.to_string())
        })
    }

    fn services(&self) -> Arc<Services> {
        self.services.clone()
    }

    fn state(&self) -> ObservedState {
        self.observe()
    }

    fn groups(&self) -> Vec<ObservedGroup> {
        let (groups, _omitted) = self.groups_with_own_series(&self.services.cluster.catalog.image());
        groups
    }
}

/// The size of each topic on this broker. It is `None` if `partition_sizes` has no partition of the topic.
fn bytes_by_topic_name(
    image: &CatalogImage,
    partition_sizes: &HashMap<PartitionId, u64>,
) -> Vec<(String, Option<u64>)> {
    let mut bytes_by_id: HashMap<_, u64> = HashMap::new();
    for (partition, bytes) in partition_sizes {
        *bytes_by_id.entry(partition.topic).or_default() += bytes;
    }
    image.topics.values().map(|topic| (topic.name.as_str().to_owned(), bytes_by_id.get(&topic.id).copied())).collect()
}

fn bucket_requests(stats: &RequestStats) -> Vec<ObservedRequests> {
    RequestKind::ALL
        .into_iter()
        .map(|kind| {
            let RequestCount { requests, failed, bytes, took } = stats.of(kind);
            ObservedRequests { kind: kind.name(), requests, failed, bytes, took }
        })
        .collect()
}
