//! Gauges that are set at each scrape, and the state that they are set from.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lockgate_common::extensions::Usage;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::cluster::{ClusterGauges, ObservedCluster};
use super::machine::MachineGauges;
use super::process::ProcessUsage;
use super::records::{ObservedRecords, RecordGauges};
use super::requests::{ObservedRequests, RequestTotals};
use super::{ListenerLabels, TopicLabels};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    state: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabels {
    group: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupStateLabels {
    group: Arc<str>,
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LagLabels {
    group: Arc<str>,
    topic: Arc<str>,
    partition: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QuotaLabels {
    quota: &'static str,
}

/// A consumer group with its own series.
#[derive(Clone, Debug, Default)]
pub struct ObservedGroup {
    pub group: Arc<str>,
    pub state: &'static str,
    pub members: usize,
    pub lags: Vec<PartitionLag>,
}

/// How far a group is behind in one partition.
#[derive(Clone, Debug)]
pub struct PartitionLag {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The number of records between the committed offset and the high watermark.
    pub lag: i64,
}

/// How much clients have been throttled because of one kind of quota.
#[derive(Clone, Copy, Debug)]
pub struct ObservedThrottle {
    /// The quota's key, such as `producer_byte_rate`.
    pub quota: &'static str,
    pub requests: u64,
    /// The sum of the throttle times of these requests.
    pub milliseconds: u64,
}

/// What a shard has chosen for its partitions with `acknowledge = "auto"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoChoice {
    pub shard: u32,
    /// Whether their records are acknowledged by the bucket alone, without the journal.
    pub uses_bucket: bool,
}

/// The broker's state at a scrape.
#[derive(Clone, Debug, Default)]
pub struct ObservedState {
    /// All topics with their stored bytes.
    pub topic_bytes: Vec<(String, u64)>,
    pub partitions: usize,
    pub partitions_offline: usize,
    pub scrubbed_bytes: u64,
    pub damaged_segments: usize,
    /// Number of groups by state.
    pub groups: Vec<(String, usize)>,
    pub group_members: usize,
    pub single_groups: Vec<ObservedGroup>,
    /// Series of groups that are omitted because there are too many.
    pub group_series_omitted: usize,
    /// The memory of the members and offsets of all groups (bytes).
    pub group_memory: usize,
    /// Free and total bytes of the data volume.
    pub volume: (u64, u64),
    /// Records from clients are refused when less space is free (bytes).
    pub volume_reserve: u64,
    /// Expiry of each listener's certificate, seconds since 1970.
    pub certificates: Vec<(String, i64)>,
    pub throttled: Vec<ObservedThrottle>,
    /// Users, client ids and addresses whose usage is counted.
    pub quota_clients: usize,
    /// Number of transactional ids by state.
    pub transactions: Vec<(&'static str, usize)>,
    /// Transactions that were aborted because of their timeout.
    pub timed_out_transactions: usize,
    /// Time of the last read of the token issuer's keys, seconds since 1970.
    pub token_keys: Option<i64>,
    /// Issuers whose keys cannot be read, with the time for which the cached ones stay valid (seconds).
    pub expiring_token_keys: Vec<(String, i64)>,
    pub usage: Usage,
    pub authentication_failures: u64,
    pub denied_operations: u64,
    pub catalog_version: u64,
    /// The numbers of subjects and of versions in the schema registry.
    pub schemas: (usize, usize),
    pub cluster: ObservedCluster,
    pub records: ObservedRecords,
    /// Topics that would be faster or cheaper with other settings, with the name of the advice.
    pub advice: Vec<(String, &'static str)>,
    pub auto_choices: Vec<AutoChoice>,
    /// The requests to the bucket, by kind. The list is empty for a single broker.
    pub bucket_requests: Vec<ObservedRequests>,
    /// Start and end of the certificate authority's validity, seconds since 1970.
    pub authority_validity: (i64, i64),
    /// The broker's clock, milliseconds since 1970.
    pub clock_ms: i64,
}

/// Gauges, and counters whose total is owned by other parts of the broker.
#[derive(Default)]
pub(super) struct ObservedGauges {
    topic_bytes: Family<TopicLabels, Gauge>,
    partitions: Gauge,
    partitions_offline: Gauge,
    scrubbed_bytes: Counter<u64, AtomicU64>,
    segments_damaged: Gauge,
    groups: Family<StateLabels, Gauge>,
    members: Gauge,
    group_memory: Gauge,
    group_state: Family<GroupStateLabels, Gauge>,
    group_members: Family<GroupLabels, Gauge>,
    group_lag: Family<LagLabels, Gauge>,
    group_series_omitted: Gauge,
    volume_free: Gauge,
    volume_reserve: Gauge,
    volume_total: Gauge,
    certificates: Family<ListenerLabels, Gauge>,
    token_keys: Gauge,
    throttled_requests: Family<QuotaLabels, Counter<u64, AtomicU64>>,
    throttled_seconds: Family<QuotaLabels, Counter<f64, AtomicU64>>,
    quota_clients: Gauge,
    transactions: Family<StateLabels, Gauge>,
    timed_out_transactions: Counter<u64, AtomicU64>,
    authentication_failures: Counter<u64, AtomicU64>,
    denied_operations: Counter<u64, AtomicU64>,
    catalog_version: Gauge,
    subjects: Gauge,
    schema_versions: Gauge,
    cluster: ClusterGauges,
    records: RecordGauges,
    bucket_requests: RequestTotals,
    authority_start: Gauge,
    authority_expiry: Gauge,
    clock: Gauge<f64, AtomicU64>,
    cpu_seconds: Counter<f64, AtomicU64>,
    resident_bytes: Gauge,
    open_files: Gauge,
    tasks: Gauge,
    machine: MachineGauges,
}

impl ObservedGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let bytes = Unit::Bytes;
        let help = "Stored bytes, by topic";
        registry.register_with_unit("lockgate_topic_size", help, bytes.clone(), self.topic_bytes.clone());
        let help = "Subjects in the schema registry, with soft-deleted ones";
        registry.register("lockgate_schema_registry_subjects", help, self.subjects.clone());
        let help = "Versions of all subjects in the schema registry, with soft-deleted ones";
        registry.register("lockgate_schema_registry_versions", help, self.schema_versions.clone());
        registry.register("lockgate_partitions", "Open partitions", self.partitions.clone());
        let help = "Partitions that cannot be used, because their data is damaged or cannot be read";
        registry.register("lockgate_partitions_offline", help, self.partitions_offline.clone());
        let help = "Bytes of closed segments read in the background to find damage";
        registry.register_with_unit("lockgate_scrubbed", help, bytes.clone(), self.scrubbed_bytes.clone());
        let help = "Closed segments that are stored and damaged, as far as they were read";
        registry.register("lockgate_segments_damaged", help, self.segments_damaged.clone());
        registry.register("lockgate_groups", "Consumer groups, by state", self.groups.clone());
        registry.register("lockgate_members", "Members of all groups", self.members.clone());
        let help = "Approximate memory of the members and committed offsets of all groups";
        registry.register_with_unit("lockgate_group_memory", help, bytes.clone(), self.group_memory.clone());
        let help = "Free space of the data volume";
        registry.register_with_unit("lockgate_volume_free", help, bytes.clone(), self.volume_free.clone());
        let help = "Free space of the data volume below which client records are refused";
        registry.register_with_unit("lockgate_volume_reserve", help, bytes.clone(), self.volume_reserve.clone());
        let help = "Size of the data volume";
        registry.register_with_unit("lockgate_volume_size", help, bytes, self.volume_total.clone());
        registry.register(
            "lockgate_certificate_expiry_timestamp_seconds",
            "Expiry of a listener's certificate, seconds since 1970",
            self.certificates.clone(),
        );
        let help = "Earliest expiry of the CA of the broker's own certificates and its issuers, seconds since 1970";
        registry.register("lockgate_authority_expiry_timestamp_seconds", help, self.authority_expiry.clone());
        let help = "Start of validity of that CA and its issuers, seconds since 1970";
        registry.register("lockgate_authority_valid_from_timestamp_seconds", help, self.authority_start.clone());
        let help = "The broker's clock, seconds since 1970";
        registry.register("lockgate_clock_timestamp_seconds", help, self.clock.clone());
        let help = "Version of the catalog that this broker has";
        registry.register("lockgate_catalog_version", help, self.catalog_version.clone());
        self.cluster.register(registry);
        self.records.register(registry);
        self.bucket_requests.register(registry);
        let help = "Throttled requests and connections, by quota key";
        registry.register("lockgate_throttled_requests", help, self.throttled_requests.clone());
        let help = "Throttle time of clients, by quota key";
        registry.register_with_unit("lockgate_throttle", help, Unit::Seconds, self.throttled_seconds.clone());
        let help = "Users, client ids and addresses whose use of a quota is counted now";
        registry.register("lockgate_quota_clients", help, self.quota_clients.clone());
        registry.register(
            "lockgate_token_keys_read_timestamp_seconds",
            "When the token issuer's keys were last read, seconds since 1970; 0 when never",
            self.token_keys.clone(),
        );
        registry.register(
            "lockgate_authentication_failures",
            "Failed authentications",
            self.authentication_failures.clone(),
        );
        registry.register("lockgate_denied_operations", "Operations denied by ACLs", self.denied_operations.clone());
        self.register_groups(registry);
        self.register_transactions(registry);
        self.register_process(registry);
        self.machine.register(registry);
    }

    fn register_transactions(&self, registry: &mut Registry) {
        let help = "Transactional ids, by the state of their last transaction";
        registry.register("lockgate_transactions", help, self.transactions.clone());
        let help = "Transactions aborted because they timed out";
        registry.register("lockgate_transactions_timed_out", help, self.timed_out_transactions.clone());
    }

    fn register_process(&self, registry: &mut Registry) {
        let help = "CPU time of the process";
        registry.register_with_unit("process_cpu", help, Unit::Seconds, self.cpu_seconds.clone());
        let help = "Resident memory of the process";
        registry.register_with_unit("process_resident_memory", help, Unit::Bytes, self.resident_bytes.clone());
        registry.register("process_open_fds", "Open file descriptors", self.open_files.clone());
        registry.register("lockgate_tasks", "Asynchronous tasks of the broker", self.tasks.clone());
    }

    fn register_groups(&self, registry: &mut Registry) {
        registry.register("lockgate_group_state", "1 for the state that a group is in", self.group_state.clone());
        registry.register("lockgate_group_members", "Members, by group", self.group_members.clone());
        let help = "Records between a group's committed offset and the high watermark, by partition";
        registry.register("lockgate_group_lag", help, self.group_lag.clone());
        let help = "Per-group series omitted because the limit was reached";
        registry.register("lockgate_group_series_omitted", help, self.group_series_omitted.clone());
    }

    pub(super) fn set(&self, observed: &ObservedState) {
        self.subjects.set(gauge(observed.schemas.0 as u64));
        self.schema_versions.set(gauge(observed.schemas.1 as u64));
        self.topic_bytes.clear();
        for (topic, bytes) in &observed.topic_bytes {
            self.topic_bytes.get_or_create(&TopicLabels { topic: topic.clone() }).set(gauge(*bytes));
        }
        self.partitions.set(gauge(observed.partitions as u64));
        self.partitions_offline.set(gauge(observed.partitions_offline as u64));
        raise_to(&self.scrubbed_bytes, observed.scrubbed_bytes);
        self.segments_damaged.set(gauge(observed.damaged_segments as u64));
        self.groups.clear();
        for (state, count) in &observed.groups {
            self.groups.get_or_create(&StateLabels { state: state.clone() }).set(gauge(*count as u64));
        }
        self.members.set(gauge(observed.group_members as u64));
        self.set_groups(observed);
        self.volume_free.set(gauge(observed.volume.0));
        self.volume_reserve.set(gauge(observed.volume_reserve));
        self.volume_total.set(gauge(observed.volume.1));
        for (listener, ends) in &observed.certificates {
            self.certificates.get_or_create(&ListenerLabels { listener: listener.clone() }).set(*ends);
        }
        for &ObservedThrottle { quota, requests, milliseconds } in &observed.throttled {
            raise_to(&self.throttled_requests.get_or_create(&QuotaLabels { quota }), requests);
            let seconds = self.throttled_seconds.get_or_create(&QuotaLabels { quota }).clone();
            let total = milliseconds as f64 / 1000.0;
            seconds.inner().store(total.to_bits(), Ordering::Relaxed);
        }
        self.quota_clients.set(gauge(observed.quota_clients as u64));
        for (state, count) in &observed.transactions {
            self.transactions.get_or_create(&StateLabels { state: (*state).to_owned() }).set(gauge(*count as u64));
        }
        raise_to(&self.timed_out_transactions, observed.timed_out_transactions as u64);
        self.token_keys.set(observed.token_keys.unwrap_or(0));
        raise_to(&self.authentication_failures, observed.authentication_failures);
        raise_to(&self.denied_operations, observed.denied_operations);
        self.catalog_version.set(gauge(observed.catalog_version));
        self.cluster.set(&observed.cluster);
        self.records.set(&observed.records, &observed.advice, &observed.auto_choices);
        self.bucket_requests.set(&observed.bucket_requests);
        self.authority_start.set(observed.authority_validity.0);
        self.authority_expiry.set(observed.authority_validity.1);
        self.clock.set(observed.clock_ms as f64 / 1_000.0);
        let process = ProcessUsage::read();
        self.cpu_seconds.inner().store(process.cpu_seconds.to_bits(), Ordering::Relaxed);
        self.resident_bytes.set(gauge(process.resident_bytes));
        self.open_files.set(gauge(process.open_files));
        let runtime = tokio::runtime::Handle::try_current();
        self.tasks.set(gauge(runtime.map_or(0, |runtime| runtime.metrics().num_alive_tasks() as u64)));
        self.machine.read();
    }

    fn set_groups(&self, observed: &ObservedState) {
        self.group_memory.set(gauge(observed.group_memory as u64));
        self.group_series_omitted.set(gauge(observed.group_series_omitted as u64));
        self.group_state.clear();
        self.group_members.clear();
        self.group_lag.clear();
        for ObservedGroup { group, state, members, lags } in &observed.single_groups {
            self.group_state.get_or_create(&GroupStateLabels { group: group.clone(), state }).set(1);
            self.group_members.get_or_create(&GroupLabels { group: group.clone() }).set(gauge(*members as u64));
            for PartitionLag { topic, partition, lag } in lags {
                let labels = LagLabels { group: group.clone(), topic: topic.clone(), partition: *partition };
                self.group_lag.get_or_create(&labels).set(*lag);
            }
        }
    }
}

pub(super) fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Sets a counter to a total that is counted elsewhere.
pub(super) fn raise_to(counter: &Counter<u64, AtomicU64>, total: u64) {
    counter.inc_by(total.saturating_sub(counter.get()));
}
