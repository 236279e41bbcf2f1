//! Metrics with their types and labels, from a scrape in which every one of them has a value.

use std::collections::BTreeMap;
use std::time::Duration;

use lockgate_monitoring::metrics::{
    AutoChoice, Metrics, ObservedCluster, ObservedGroup, ObservedRequests, ObservedShard, ObservedState,
    ObservedThrottle, PartitionLag, RequestOutcome, Stall,
};

/// Every metric of a scrape.
pub(crate) fn entries() -> Vec<String> {
    let metrics = Metrics::new(0);
    metrics.record_request(3, RequestOutcome::Answered, Duration::from_millis(1));
    metrics.traffic("clients");
    metrics.count_registry_request(200);
    metrics.forwarded_bytes("clients");
    metrics.count_produced("orders", 1);
    metrics.count_fetched("orders", 1);
    metrics.count_refused_batch("orders");
    metrics.count_expired_records("orders", 1);
    metrics.count_by_zone("a");
    metrics.observe_logs(|| lockgate_monitoring::metrics::ObservedLogs {
        dropped: vec![("info", 1)],
        ..Default::default()
    });
    metrics.observe_mirrors(|| {
        let topics =
            vec![lockgate_monitoring::metrics::ObservedMirrorTopic { lag_records: Some(1), ..Default::default() }];
        vec![lockgate_monitoring::metrics::ObservedMirror {
            topics,
            partitions: vec![("mirroring", 1)],
            problems: vec![("skipped-topic", 1)],
            ..Default::default()
        }]
    });
    metrics.observe_shares(|report| report("workers", "orders", Default::default()));
    let text = metrics.text(&observed());
    let mut types = BTreeMap::new();
    let mut found = Vec::new();
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' ')) {
            types.insert(name, kind);
            found.push(format!("{name} is a {kind}"));
        }
        let Some((series, _)) = line.split_once(' ').filter(|_| !line.starts_with('#')) else { continue };
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        found.push(name.to_owned());
        let labels = labels.trim_end_matches('}').split(',').filter_map(|label| label.split_once('='));
        found.extend(labels.map(|(label, _)| format!("{name} has the label {label}")));
    }
    assert!(types.len() > 40, "{text}");
    found
}

fn observed() -> ObservedState {
    let limits = serde_json::json!([{"max": 1}]);
    let usage = serde_json::json!({"limits": limits, "namespaces": [{"limits": limits}], "principals": [{}]});
    ObservedState {
        usage: serde_json::from_value(usage).expect("a usage"),
        expiring_token_keys: vec![("issuer".to_owned(), 1)],
        topic_bytes: vec![("orders".to_owned(), Some(1))],
        groups: vec![("Stable".to_owned(), 1)],
        overdue_groups: vec!["export".to_owned()],
        groups_with_own_series: vec![ObservedGroup {
            group: "billing".into(),
            state: "Stable",
            members: 1,
            rebalances: 1,
            has_only_sums: false,
            max_lag_seconds: Some(1),
            is_exempt: true,
            lags: vec![
                PartitionLag {
                    topic: "orders".into(),
                    partition: 0,
                    seconds: Some(1),
                    lost: Some(1),
                    has_member: true,
                    retention_used: 1.0,
                    stall: Some(Stall { member: "app".to_owned(), seconds: 1 }),
                    ..Default::default()
                },
                PartitionLag { is_uncommitted: true, ..Default::default() },
            ],
        }],
        problems: vec![lockgate_extensions::BrokerProblem::new("clock", String::new())],
        bucket_outage: Some(("error".to_owned(), 1)),
        transactions: vec![("Ongoing", 1)],
        certificates: vec![("clients".to_owned(), 1)],
        cluster: ObservedCluster {
            differing_settings: ["auto_create_topics".to_owned()].into(),
            waiting_shards: [0].into(),
            shards: vec![ObservedShard {
                shard: 0,
                epoch: 1,
                lease_ms: 1,
                undurable_ms: 1,
                journal_copies: Some(lockgate_extensions::JournalCopies { kept: 2, wanted: 3 }),
            }],
            moves: lockgate_monitoring::metrics::ObservedMoves {
                finished: vec![("balancer", 1)],
                started: vec![("uneven-load", 1)],
                ..Default::default()
            },
            ..ObservedCluster::default()
        },
        throttled: vec![ObservedThrottle { quota: "producer_byte_rate", requests: 1, milliseconds: 1 }],
        auto_choices: vec![AutoChoice { shard: 1, uses_bucket: true }],
        advice: vec![("orders".to_owned(), "small_batches")],
        bucket_requests: vec![ObservedRequests {
            kind: "put",
            requests: 1,
            failed: 1,
            bytes: 1,
            took: Duration::from_millis(1),
        }],
        ..ObservedState::default()
    }
}
