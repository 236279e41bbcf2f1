//! The broker's metrics in OpenMetrics format. Alerts, dashboards and docs use their names, so they must not change.
//!
//! [`Metrics`] owns counters and histograms, which are updated at each event. Gauges are written for each scrape, from an
//! [`ObservedState`].

mod cluster;
mod format;
mod lags;
mod limits;
mod log_limiter;
mod logs;
mod machine;
mod mirrors;
mod moves;
mod observed;
mod process;
mod records;
mod requests;
mod scrape;
mod shares;
mod totals;
mod usage;
mod zones;

use std::collections::{BTreeMap, HashSet};
use std::fmt::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
pub use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry, Unit};

pub use cluster::{ObservedCluster, ObservedRestorePoints, ObservedShard};
pub use format::MetricsFormat;
pub use lags::{ObservedGroup, PartitionLag, Stall};
pub use log_limiter::LogLimiter;
pub use logs::ObservedLogs;
pub use mirrors::{ObservedMirror, ObservedMirrorTopic};
pub use moves::ObservedMoves;
pub use observed::{AutoChoice, ObservedState, ObservedThrottle};
pub use process::ProcessUsage;
pub use records::ObservedRecords;
pub use requests::ObservedRequests;
pub use shares::{ObservedShare, OpenRecords, ShareCounts};
pub use totals::TrafficTotals;
pub use zones::{ClientZone, ZoneTraffic};

/// The label with a request's API key. The name is formatted at the scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ApiLabel(i16);

impl EncodeLabelValue for ApiLabel {
    fn encode(&self, encoder: &mut LabelValueEncoder) -> fmt::Result {
        match ApiKey::try_from(self.0) {
            Ok(key) => write!(encoder, "{key:?}"),
            Err(()) => write!(encoder, "{}", self.0),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequestOutcome {
    /// The client got a response, which may contain errors.
    Answered,
    /// The connection was closed without a response.
    Failed,
}

impl EncodeLabelValue for RequestOutcome {
    fn encode(&self, encoder: &mut LabelValueEncoder) -> fmt::Result {
        encoder.write_str(match self {
            RequestOutcome::Answered => "answered",
            RequestOutcome::Failed => "failed",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    api: ApiLabel,
    outcome: RequestOutcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiLabels {
    api: ApiLabel,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ListenerLabels {
    listener: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TopicLabels {
    topic: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabels {
    status: u16,
}

/// Counters of one listener. Connections keep them, so that counting is a single addition.
#[derive(Clone)]
pub struct ListenerTraffic {
    pub received: Counter,
    pub sent: Counter,
    connections: Gauge,
}

/// Counts an open connection of a listener until it is dropped.
pub struct OpenConnection(Gauge);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl ListenerTraffic {
    /// Counts a connection until the returned value is dropped.
    pub fn open(&self) -> OpenConnection {
        self.connections.inc();
        OpenConnection(self.connections.clone())
    }
}

pub struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter>,
    request_seconds: Family<ApiLabels, Histogram, fn() -> Histogram>,
    connections: Family<ListenerLabels, Gauge>,
    refused_connections: Family<ListenerLabels, Counter>,
    forwarded_bytes: Family<ListenerLabels, Counter>,
    /// Why this broker cannot forward to others, by listener.
    forwarding_problems: Mutex<BTreeMap<String, Vec<String>>>,
    /// Connections to the brokers' shared address whose TLS server name did not identify the intended broker.
    pub wrong_server_names: Counter,
    received_bytes: Family<ListenerLabels, Counter>,
    sent_bytes: Family<ListenerLabels, Counter>,
    produced_bytes: Family<TopicLabels, Counter>,
    fetched_bytes: Family<TopicLabels, Counter>,
    refused_batches: Family<TopicLabels, Counter>,
    expired_records: Family<TopicLabels, Counter>,
    zone_bytes: zones::ZoneBytes,
    zone_traffic: OnceLock<ZoneTraffic>,
    registry_requests: Family<StatusLabels, Counter>,
    /// The topics that have counters. A scrape removes the counters of those that were deleted.
    topics: Mutex<HashSet<String>>,
    /// Time to make records durable.
    pub flush_seconds: Histogram,
    /// Connections closed because their session expired.
    pub expired_sessions: Counter,
    /// Producer ids given to new producers. Each one stays in the memory of its partitions for a day.
    pub producer_ids: Counter,
    /// Lines of the log that standard error has refused, or had no room for.
    pub unwritten_log_lines: Counter,
    /// How often this broker became the owner of a shard.
    pub shards_taken: Counter,
    /// Other brokers that disappeared without handing over their shards.
    pub brokers_lost: Counter,
    logs: OnceLock<logs::LogsSource>,
    mirrors: OnceLock<mirrors::MirrorsSource>,
    shares: shares::Shares,
    counters: totals::RequestCounters,
}

fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

fn register_bytes<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register_with_unit(name, help, Unit::Bytes, metric.clone());
    metric
}

fn register_seconds<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register_with_unit(name, help, Unit::Seconds, metric.clone());
    metric
}

/// Buckets from 0.25 ms to 4 s.
fn duration_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_25, 2.0, 15))
}

impl Metrics {
    /// `started_ms` is the start of the process, in milliseconds since 1970.
    pub fn new(started_ms: i64) -> Self {
        let mut registry = Registry::default();
        let mut metrics = Self {
            requests: register(&mut registry, "lockgate_requests", "Requests, by type and outcome"),
            request_seconds: register_seconds(
                &mut registry,
                "lockgate_request_duration",
                "Time from a request's last byte to its response, by type; includes waits that the client asked for",
                Family::new_with_constructor(duration_histogram as fn() -> Histogram),
            ),
            connections: register(&mut registry, "lockgate_connections", "Open connections, by listener"),
            refused_connections: register(
                &mut registry,
                "lockgate_connections_refused",
                "Connections refused because a limit was reached, by listener",
            ),
            forwarded_bytes: register_bytes(
                &mut registry,
                "lockgate_forwarded",
                "Bytes that were forwarded between clients and other brokers, by listener",
            ),
            wrong_server_names: register(
                &mut registry,
                "lockgate_wrong_server_name_connections",
                "Connections at one address whose TLS server name lacked their broker",
            ),
            received_bytes: register_bytes(
                &mut registry,
                "lockgate_received",
                "Bytes received from clients, by listener, without TLS",
            ),
            sent_bytes: register_bytes(
                &mut registry,
                "lockgate_sent",
                "Bytes sent to clients, by listener, without TLS",
            ),
            produced_bytes: register_bytes(
                &mut registry,
                "lockgate_topic_produced",
                "Bytes of record batches appended by clients, by topic",
            ),
            fetched_bytes: register_bytes(
                &mut registry,
                "lockgate_topic_fetched",
                "Bytes of record batches read by clients, by topic",
            ),
            refused_batches: register(
                &mut registry,
                "lockgate_topic_refused_batches",
                "Batches refused as invalid or too large, by topic",
            ),
            expired_records: register(
                &mut registry,
                "lockgate_topic_expired_records",
                "Records that arrived older than the retention, by topic",
            ),
            zone_bytes: register_bytes(
                &mut registry,
                "lockgate_zone",
                "Bytes of record batches appended and read by clients, by the zones of broker and client",
            ),
            registry_requests: register(
                &mut registry,
                "lockgate_schema_registry_requests",
                "Requests to the schema registry, by HTTP status",
            ),
            flush_seconds: register_seconds(
                &mut registry,
                "lockgate_flush_duration",
                "Time to make records durable",
                duration_histogram(),
            ),
            producer_ids: register(&mut registry, "lockgate_producer_ids", "Producer ids given to new producers"),
            expired_sessions: register(
                &mut registry,
                "lockgate_expired_sessions",
                "Connections closed because their client did not authenticate again in time",
            ),
            unwritten_log_lines: register(
                &mut registry,
                "lockgate_unwritten_log_lines",
                "Lines of the log that were dropped because standard error was closed, full or stalled",
            ),
            shards_taken: register(
                &mut registry,
                "lockgate_shards_taken",
                "Times that this broker began to serve a shard",
            ),
            brokers_lost: register(
                &mut registry,
                "lockgate_cluster_brokers_lost",
                "Other brokers that failed without handing over their shards, as seen by this broker",
            ),
            registry,
            forwarding_problems: Mutex::default(),
            zone_traffic: OnceLock::new(),
            topics: Mutex::default(),
            logs: Default::default(),
            mirrors: Default::default(),
            shares: Default::default(),
            counters: Default::default(),
        };

        metrics.register_process(started_ms);
        metrics
    }

    fn register_process(&mut self, started_ms: i64) {
        let build = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        self.registry.register("lockgate_build", "The running version", build);

        let start_time: Gauge = Gauge::default();
        start_time.set(started_ms / 1000);
        self.registry.register("process_start_time_seconds", "Start of the process, seconds since 1970", start_time);
    }

    pub fn record_request(&self, api: i16, outcome: RequestOutcome, took: Duration) {
        if outcome == RequestOutcome::Failed {
            self.counters.failures.inc();
        } else if api == ApiKey::Produce as i16 {
            self.counters.produce_requests.inc();
            self.counters.produce_micros.inc_by(took.as_micros() as u64);
        }

        let api = ApiLabel(api);
        self.requests.get_or_create(&RequestLabels { api, outcome }).inc();
        self.request_seconds.get_or_create(&ApiLabels { api }).observe(took.as_secs_f64());
    }

    pub fn traffic(&self, listener: &str) -> ListenerTraffic {
        let labels = ListenerLabels { listener: listener.to_owned() };
        // Adding 0 creates the series before the first refusal, so that Prometheus sees it increase from 0.
        self.refused_connections.get_or_create(&labels).inc_by(0);

        ListenerTraffic {
            received: self.received_bytes.get_or_create(&labels).clone(),
            sent: self.sent_bytes.get_or_create(&labels).clone(),
            connections: self.connections.get_or_create(&labels).clone(),
        }
    }

    pub fn count_registry_request(&self, status: u16) {
        self.registry_requests.get_or_create(&StatusLabels { status }).inc();
    }

    pub fn forwarded_bytes(&self, listener: &str) -> Counter {
        self.forwarded_bytes.get_or_create(&ListenerLabels { listener: listener.to_owned() }).clone()
    }

    /// Replaces the listener's problems. `problems` has one message for each broker to which it cannot forward.
    pub fn set_forwarding_problems(&self, listener: &str, problems: Vec<String>) {
        self.forwarding_problems.lock().insert(listener.to_owned(), problems);
    }

    pub fn forwarding_problems(&self) -> Vec<String> {
        self.forwarding_problems.lock().values().flatten().cloned().collect()
    }

    pub fn count_refused_connection(&self, listener: &str) {
        self.refused_connections.get_or_create(&ListenerLabels { listener: listener.to_owned() }).inc();
    }

    /// Counts bytes that a client appended to an existing topic.
    pub fn count_produced(&self, topic: &str, bytes: u64) {
        self.add_to_topic(&self.produced_bytes, topic, bytes);
    }

    /// Counts bytes that a client read from an existing topic.
    pub fn count_fetched(&self, topic: &str, bytes: u64) {
        self.add_to_topic(&self.fetched_bytes, topic, bytes);
    }

    /// Counts a batch that is invalid or too large.
    pub fn count_refused_batch(&self, topic: &str) {
        self.counters.refused_batches.inc();
        self.add_to_topic(&self.refused_batches, topic, 1);
    }

    pub fn count_expired_records(&self, topic: &str, records: u64) {
        self.add_to_topic(&self.expired_records, topic, records);
    }

    /// Starts to count bytes by zone, for a broker in this zone.
    pub fn count_by_zone(&self, zone: &str) {
        self.zone_traffic.get_or_init(|| ZoneTraffic::new(self.zone_bytes.clone(), zone));
    }

    /// The counters of bytes by zone. `None` for a broker without a zone.
    pub fn zone_traffic(&self) -> Option<&ZoneTraffic> {
        self.zone_traffic.get()
    }

    fn add_to_topic(&self, family: &Family<TopicLabels, Counter>, topic: &str, amount: u64) {
        let labels = TopicLabels { topic: topic.to_owned() };
        if let Some(counter) = family.get(&labels) {
            counter.inc_by(amount);
            return;
        }

        self.topics.lock().insert(topic.to_owned());
        family.get_or_create(&labels).inc_by(amount);
    }

    /// All metrics as OpenMetrics text, with gauges from `observed`.
    pub fn text(&self, observed: &ObservedState) -> String {
        let mut scrape = scrape::Scrape::default();
        observed.write(&mut scrape);
        self.write_logs(&mut scrape);
        self.write_mirrors(&mut scrape);
        self.shares.write(&mut scrape);

        self.remove_deleted_topics(observed);
        let mut text = scrape.into_text();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("writing to a string cannot fail");
        text
    }

    /// Removes the counters of deleted topics. Otherwise clients could create any number of series.
    fn remove_deleted_topics(&self, observed: &ObservedState) {
        let existing_topics: HashSet<&str> = observed.topic_bytes.iter().map(|(topic, _)| topic.as_str()).collect();
        let mut counted_topics = self.topics.lock();
        for topic in counted_topics.extract_if(|topic| !existing_topics.contains(topic.as_str())) {
            let labels = TopicLabels { topic };
            self.produced_bytes.remove(&labels);
            self.fetched_bytes.remove(&labels);
            self.refused_batches.remove(&labels);
            self.expired_records.remove(&labels);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observed(topics: &[&str]) -> ObservedState {
        ObservedState {
            topic_bytes: topics.iter().map(|topic| (topic.to_string(), Some(4096))).collect(),
            groups: vec![("Stable".to_owned(), 2)],
            groups_with_own_series: vec![ObservedGroup {
                group: "a\"b".into(),
                state: "Stable",
                members: 3,
                rebalances: 2,
                lags: vec![PartitionLag { topic: "orders".into(), partition: 1, lag: 42, ..Default::default() }],
                ..ObservedGroup::default()
            }],
            group_series_omitted: 7,
            transactions: vec![("Ongoing", 2)],
            timed_out_transactions: 4,
            certificates: vec![("clients".to_owned(), 1_900_000_000)],
            denied_operations: 3,
            catalog_version: 12,
            cluster: ObservedCluster {
                differing_settings: ["auto_create_topics".to_owned()].into(),
                brokers: 3,
                is_controller: false,
                unserved_shards: 1,
                skew_seconds: -2,
                catalog_trusted: false,
                journal_bytes: 4_096,
                journals_lost: 1,
                waiting_shards: [3].into(),
                journal_folder_failures: 2,
                shards: vec![ObservedShard {
                    shard: 2,
                    epoch: 7,
                    lease_ms: 1_400,
                    undurable_ms: 250,
                    journal_copies: None,
                }],
                moves: ObservedMoves::default(),
                ..ObservedCluster::default()
            },
            authority_validity: (1_788_220_800, 2_000_000_000),
            clock_ms: 1_800_000_000_500,
            bucket_requests: vec![ObservedRequests {
                kind: "put",
                requests: 12,
                failed: 1,
                bytes: 4096,
                took: Duration::from_millis(250),
            }],
            ..ObservedState::default()
        }
    }

    #[test]
    fn text_contains_all_metrics_with_their_names() {
        let metrics = Metrics::new(1_800_000_000_000);
        metrics.record_request(ApiKey::Metadata as i16, RequestOutcome::Answered, Duration::from_millis(3));
        let traffic = metrics.traffic("clients");
        let open = traffic.open();
        traffic.received.inc_by(100);
        metrics.count_produced("orders", 500);
        let text = metrics.text(&observed(&["orders"]));
        for line in [
            "lockgate_requests_total{api=\"Metadata\",outcome=\"answered\"} 1",
            "lockgate_request_duration_seconds_bucket{le=\"0.004\",api=\"Metadata\"} 1",
            "lockgate_connections{listener=\"clients\"} 1",
            "lockgate_received_bytes_total{listener=\"clients\"} 100",
            "lockgate_topic_produced_bytes_total{topic=\"orders\"} 500",
            "lockgate_topic_size_bytes{topic=\"orders\"} 4096",
            "lockgate_groups{state=\"Stable\"} 2",
            "lockgate_group_state{group=\"a\\\"b\",state=\"Stable\"} 1",
            "lockgate_group_members{group=\"a\\\"b\"} 3",
            "lockgate_group_lag{group=\"a\\\"b\",topic=\"orders\",partition=\"1\"} 42",
            "lockgate_group_series_omitted 7",
            "lockgate_transactions{state=\"Ongoing\"} 2",
            "lockgate_transactions_timed_out_total 4",
            "lockgate_certificate_expiry_timestamp_seconds{listener=\"clients\"} 1900000000",
            "lockgate_denied_operations_total 3",
            "lockgate_catalog_version 12",
            "lockgate_cluster_brokers 3",
            "lockgate_cluster_controller 0",
            "lockgate_cluster_clock_skew_seconds -2",
            "lockgate_catalog_trusted 0",
            "lockgate_shards 1",
            "lockgate_cluster_shards_unserved 1",
            "lockgate_shard_leader_epoch{shard=\"2\"} 7",
            "lockgate_shard_lease_seconds{shard=\"2\"} 1.4",
            "lockgate_journal_bytes 4096",
            "lockgate_journals_lost 1",
            "lockgate_shard_waits_for_journal{shard=\"3\"} 1",
            "lockgate_journal_folder_failures 2",
            "lockgate_shard_undurable_seconds{shard=\"2\"} 0.25",
            "lockgate_authority_expiry_timestamp_seconds 2000000000",
            "lockgate_authority_valid_from_timestamp_seconds 1788220800",
            "lockgate_clock_timestamp_seconds 1800000000.5",
            "lockgate_bucket_requests_total{kind=\"put\"} 12",
            "lockgate_bucket_failed_requests_total{kind=\"put\"} 1",
            "lockgate_bucket_transferred_bytes_total{kind=\"put\"} 4096",
            "lockgate_bucket_request_seconds_total{kind=\"put\"} 0.25",
            "process_start_time_seconds 1800000000",
            "# EOF",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
        }
        assert!(text.contains("process_resident_memory_bytes "));
        let without = metrics.text(&ObservedState { groups_with_own_series: Vec::new(), ..observed(&["orders"]) });
        assert!(!without.contains("lockgate_group_lag{"), "a deleted group has no series");
        let single = metrics.text(&ObservedState::default());
        assert!(single.contains("lockgate_cluster_controller 1") && !single.contains("lockgate_shard_lease_seconds{"));
        drop(open);
        assert!(metrics.text(&observed(&["orders"])).contains("lockgate_connections{listener=\"clients\"} 0"));
    }

    #[test]
    fn text_omits_deleted_topics() {
        let metrics = Metrics::new(0);
        metrics.count_produced("gone", 1);
        metrics.count_fetched("gone", 1);
        metrics.count_fetched("stays", 1);
        let text = metrics.text(&observed(&["stays"]));
        assert!(
            !text.contains("\"gone\"") && text.contains("lockgate_topic_fetched_bytes_total{topic=\"stays\"} 1"),
            "{text}"
        );
        assert_eq!(metrics.topics.lock().len(), 1);
    }
}
