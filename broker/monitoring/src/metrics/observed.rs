//! The broker's state at a scrape, and its metrics.

use std::collections::BTreeMap;

use lockgate_extensions::{BrokerProblem, Usage};

use super::cluster::ObservedCluster;
use super::lags::{self, ObservedGroup};
use super::process::ProcessUsage;
use super::records::ObservedRecords;
use super::requests::ObservedRequests;
use super::scrape::Scrape;
use super::{machine, requests, usage};

/// How much clients have been throttled because of one kind of quota.
#[derive(Clone, Copy, Debug)]
pub struct ObservedThrottle {
    /// The quota's key, such as `producer_byte_rate`.
    pub quota: &'static str,
    pub requests: u64,
    /// The sum of the throttle times of these requests.
    pub milliseconds: u64,
}

/// The way of acknowledging that a shard has chosen for its partitions with `acknowledge = "auto"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoChoice {
    pub shard: u32,
    /// Whether their records are acknowledged by the bucket alone, without the journal.
    pub uses_bucket: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ObservedState {
    /// All topics with their stored bytes. The size is `None` if this broker leads no partition of the topic.
    pub topic_bytes: Vec<(String, Option<u64>)>,
    pub partitions: usize,
    pub partitions_offline: usize,
    pub scrubbed_bytes: u64,
    pub damaged_segments: usize,
    /// Number of groups by state.
    pub groups: Vec<(String, usize)>,
    pub group_members: usize,
    pub groups_with_own_series: Vec<ObservedGroup>,
    /// The groups that have had neither members nor offsets for longer than their `alert.max.lag.ms`.
    pub overdue_groups: Vec<String>,
    /// Series of groups that are omitted because there are too many.
    pub group_series_omitted: usize,
    /// The memory of the members and offsets of all groups.
    pub group_memory_bytes: usize,
    /// Free and total bytes of the data volume.
    pub volume: (u64, u64),
    /// Records from clients are refused when less space is free.
    pub volume_reserve_bytes: u64,
    /// Expiry of each listener's certificate, seconds since 1970.
    pub certificates: Vec<(String, i64)>,
    pub throttled: Vec<ObservedThrottle>,
    /// Users, client ids and addresses whose usage is counted.
    pub quota_clients: usize,
    /// Number of transactional ids by state.
    pub transactions: Vec<(&'static str, usize)>,
    /// Transactions that were aborted because of their timeout.
    pub timed_out_transactions: usize,
    pub oldest_transaction_seconds: i64,
    pub problems: Vec<BrokerProblem>,
    /// While the bucket cannot be used: its error, and for how many seconds that has been so.
    pub bucket_outage: Option<(String, u64)>,
    pub token_keys_read_unix_seconds: Option<i64>,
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
    pub clock_ms: i64,
}

impl ObservedState {
    pub(super) fn write(&self, scrape: &mut Scrape) {
        let (subject_count, version_count) = self.schemas;
        scrape.single(
            "lockgate_schema_registry_subjects",
            "Subjects in the schema registry, with soft-deleted ones",
            subject_count,
        );
        scrape.single(
            "lockgate_schema_registry_versions",
            "Versions of all subjects in the schema registry, with soft-deleted ones",
            version_count,
        );
        scrape.single("lockgate_catalog_version", "Version of the catalog that this broker has", self.catalog_version);

        // Several problems may be of one kind. The map leaves one series for each kind.
        let kinds: BTreeMap<_, _> = self.problems.iter().map(|problem| (&problem.kind, 1)).collect();
        scrape.by_label("lockgate_broker_problem", "1 for each kind of problem that the broker has", "kind", kinds);
        scrape.by_label(
            "lockgate_bucket_outage_seconds",
            "Time for which the broker has been unable to use the bucket, by HTTP status and code",
            "error",
            self.bucket_outage.clone(),
        );

        self.write_storage(scrape);
        self.write_security(scrape);
        self.write_groups(scrape);
        lags::write(scrape, &self.groups_with_own_series);
        self.write_transactions(scrape);
        self.write_process(scrape);
        self.cluster.write(scrape);
        self.records.write(scrape, &self.advice, &self.auto_choices);
        requests::write(scrape, &self.bucket_requests);
        usage::write(scrape, &self.usage);
        machine::write(scrape);
    }

    fn write_storage(&self, scrape: &mut Scrape) {
        let led_topics = self.topic_bytes.iter().filter_map(|(topic, bytes)| Some((topic.clone(), (*bytes)?)));
        scrape.by_label("lockgate_topic_size_bytes", "Stored bytes, by topic", "topic", led_topics);
        scrape.single("lockgate_partitions", "Open partitions", self.partitions);
        scrape.single(
            "lockgate_partitions_offline",
            "Partitions that cannot be used, because their data is damaged or cannot be read",
            self.partitions_offline,
        );

        scrape.single(
            "lockgate_scrubbed_bytes_total",
            "Bytes of closed segments read in the background to find damage",
            self.scrubbed_bytes,
        );
        scrape.single(
            "lockgate_segments_damaged",
            "Closed segments that are stored and damaged, as far as they were read",
            self.damaged_segments,
        );

        let (free_bytes, volume_bytes) = self.volume;
        scrape.single("lockgate_volume_free_bytes", "Free space of the data volume", gauge(free_bytes));
        scrape.single(
            "lockgate_volume_reserve_bytes",
            "Free space of the data volume below which client records are refused",
            self.volume_reserve_bytes,
        );
        scrape.single("lockgate_volume_size_bytes", "Size of the data volume", gauge(volume_bytes));
    }

    fn write_security(&self, scrape: &mut Scrape) {
        // A configured listener may have the same name as an internal one. The map leaves one series for each name.
        let certificates = BTreeMap::from_iter(self.certificates.clone());
        scrape.by_label(
            "lockgate_certificate_expiry_timestamp_seconds",
            "Expiry of a listener's certificate, seconds since 1970",
            "listener",
            certificates,
        );

        let (authority_start, authority_expiry) = self.authority_validity;
        scrape.single(
            "lockgate_authority_expiry_timestamp_seconds",
            "Earliest expiry of the CA of the broker's own certificates and its issuers, seconds since 1970",
            authority_expiry,
        );
        scrape.single(
            "lockgate_authority_valid_from_timestamp_seconds",
            "Start of validity of that CA and its issuers, seconds since 1970",
            authority_start,
        );

        let requests = self.throttled.iter().map(|it| (it.quota, it.requests));
        scrape.by_label(
            "lockgate_throttled_requests_total",
            "Throttled requests and connections, by quota key",
            "quota",
            requests,
        );
        let seconds = self.throttled.iter().map(|it| (it.quota, it.milliseconds as f64 / 1_000.0));
        scrape.by_label("lockgate_throttle_seconds_total", "Throttle time of clients, by quota key", "quota", seconds);
        scrape.single(
            "lockgate_quota_clients",
            "Users, client ids and addresses whose use of a quota is counted now",
            self.quota_clients,
        );

        scrape.single(
            "lockgate_token_keys_read_timestamp_seconds",
            "When the token issuer's keys were last read, seconds since 1970; 0 when never",
            self.token_keys_read_unix_seconds.unwrap_or(0),
        );
        let validities =
            self.expiring_token_keys.iter().map(|(issuer, seconds_left)| (issuer, seconds_left.unsigned_abs()));
        scrape.by_label(
            "lockgate_token_keys_left_seconds",
            "Time for which an issuer's cached keys stay valid, while its keys cannot be read",
            "issuer",
            validities,
        );

        scrape.single("lockgate_authentication_failures_total", "Failed authentications", self.authentication_failures);
        scrape.single("lockgate_denied_operations_total", "Operations denied by ACLs", self.denied_operations);
    }

    fn write_groups(&self, scrape: &mut Scrape) {
        scrape.by_label("lockgate_groups", "Consumer groups, by state", "state", self.groups.clone());
        scrape.single("lockgate_members", "Members of all groups", self.group_members);
        scrape.single(
            "lockgate_group_memory_bytes",
            "Approximate memory of the members and committed offsets of all groups",
            self.group_memory_bytes,
        );
        scrape.single(
            "lockgate_group_series_omitted",
            "Per-group series omitted because the limit was reached",
            self.group_series_omitted,
        );

        let overdue = self.overdue_groups.iter().map(|group| (group, 1));
        let help = "1 for a group that has had neither members nor offsets for longer than its alert.max.lag.ms";
        scrape.by_label("lockgate_group_overdue", help, "group", overdue);

        let members = self.groups_with_own_series.iter().map(|it| (&it.group, it.members));
        scrape.by_label("lockgate_group_members", "Members, by group", "group", members);
        let rebalances = self.groups_with_own_series.iter().map(|it| (&it.group, it.rebalances));
        scrape.by_label("lockgate_group_rebalances_total", "Rebalances, by group", "group", rebalances);

        scrape.family("lockgate_group_state", "1 for the state that a group is in");
        for ObservedGroup { group, state, .. } in &self.groups_with_own_series {
            scrape.sample(&[("group", group), ("state", state)], 1);
        }
    }

    fn write_transactions(&self, scrape: &mut Scrape) {
        scrape.single(
            "lockgate_oldest_open_transaction_seconds",
            "Age of the oldest open transaction that this broker coordinates",
            self.oldest_transaction_seconds,
        );
        scrape.by_label(
            "lockgate_transactions",
            "Transactional ids, by the state of their last transaction",
            "state",
            self.transactions.clone(),
        );
        scrape.single(
            "lockgate_transactions_timed_out_total",
            "Transactions aborted because they timed out",
            self.timed_out_transactions,
        );
    }

    fn write_process(&self, scrape: &mut Scrape) {
        scrape.single(
            "lockgate_clock_timestamp_seconds",
            "The broker's clock, seconds since 1970",
            self.clock_ms as f64 / 1_000.0,
        );

        let process = ProcessUsage::read();
        scrape.single("process_cpu_seconds_total", "CPU time of the process", process.cpu_seconds);
        scrape.single("process_resident_memory_bytes", "Resident memory of the process", process.resident_bytes);
        scrape.single("process_open_fds", "Open file descriptors", process.open_files);

        let tasks = tokio::runtime::Handle::try_current().map_or(0, |runtime| runtime.metrics().num_alive_tasks());
        scrape.single("lockgate_tasks", "Asynchronous tasks of the broker", tasks);
    }
}

/// Caps a value at the largest one that a signed gauge can have.
fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
