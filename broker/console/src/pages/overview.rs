//! Alerts, charts of the whole cluster, brokers, shards and moves of partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use askama::Template;
use futures_util::future::join_all;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_client::admin::{BalancerStatus, BrokerStatus, MirrorStatus, MoveStatus, ShardStatus};
use lockgate_extensions::SettingValue;

use super::{Page, mirrors};
use crate::PageError;
use crate::chart::{Chart, Charts, chart};
use crate::context::{BrokerAnswers, PageContext};
use crate::queries::{BrokerLoad, Dismissal, Query, SAMPLE_MS, Sample, require, runbook};
use crate::render::{bytes, count, duration, link};
use crate::view::{Reply, View};

/// How many of the newest moves are shown. `lockgate cluster status --json` has more.
const SHOWN_MOVES: usize = 20;
const CHART_SPANS: [ChartSpan; 3] = [
    ChartSpan { minutes: 15, label: "15 minutes" },
    ChartSpan { minutes: 60, label: "1 hour" },
    ChartSpan { minutes: 180, label: "3 hours" },
];

struct ChartSpan {
    minutes: u8,
    label: &'static str,
}

#[derive(Template)]
#[template(path = "overview_denied.html")]
struct Denied;

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    cluster: &'a str,
    alerts: Vec<AlertRow<'a>>,
    is_healthy: bool,
    may_dismiss: bool,
    /// When the alerts were known (ms since 1970). A dismissal holds only for failures before that.
    shown_ms: i64,
    spans: Vec<SpanLink>,
    charts: Charts,
    brokers: Vec<BrokerRow<'a>>,
    shards: Vec<ShardRow<'a>>,
    balancer: Option<Balancing<'a>>,
}

struct AlertRow<'a> {
    name: &'a str,
    places: BTreeSet<Place>,
    /// The paragraphs of the alert's [`runbook`].
    runbook: Vec<Vec<String>>,
}

/// A broker, group, mirror or setting that an alert is about.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    text: String,
    link: Option<String>,
    /// The address of a failed broker, which can be dismissed.
    failed_address: Option<String>,
}

impl Place {
    fn plain(text: String) -> Self {
        Self { text, ..Self::default() }
    }

    /// A group or a mirror. `kind` is also the path of its page, and the field with its name.
    fn with_page(kind: &str, name: &str) -> Self {
        Self { link: Some(link(kind, [(kind, name)])), ..Self::plain(format!("{kind} {name}")) }
    }

    fn failed_broker(id: i32, address: &str) -> Self {
        Self { failed_address: Some(address.to_owned()), ..Self::plain(format!("broker {id} at {address}")) }
    }
}

struct SpanLink {
    minutes: u8,
    label: &'static str,
    is_current: bool,
}

struct BrokerRow<'a> {
    status: &'a BrokerStatus,
    is_controller: bool,
    up: String,
    load: Option<LoadCells>,
}

struct LoadCells {
    partitions: String,
    received: String,
    sent: String,
    cpu: String,
    memory: String,
}

struct ShardRow<'a> {
    status: &'a ShardStatus,
    partitions: String,
    oldest_write_ms: String,
}

struct Balancing<'a> {
    state: &'a str,
    moves: Vec<MoveRow<'a>>,
}

struct MoveRow<'a> {
    status: &'a MoveStatus,
    ago: Option<String>,
}

pub(super) async fn overview(context: &PageContext) -> Page {
    if !context.may_on_cluster(Operation::Describe) {
        return Ok(View::new("Overview", &Denied).into());
    }

    let minutes = context.request.number::<u8>("minutes")?.unwrap_or(60);
    let query = Query::Load { samples: usize::from(minutes) * 60_000 / SAMPLE_MS as usize };
    let (status, BrokerAnswers { answers: loads, mut notes }, mirrors) = tokio::join!(
        context.admin.cluster_status(),
        context.ask_all::<BrokerLoad>(&query),
        mirrors::mirror_statuses(context)
    );

    if let Err(error) = &status {
        notes.push(format!("The status of brokers and shards is missing: {error}"));
    }
    let status = status.as_ref().ok();
    let broker_statuses = status.map(|status| status.brokers.as_slice()).unwrap_or_default();
    let shards = status.map(|status| status.shards.as_slice()).unwrap_or_default();
    let differences = status.map(|status| status.differing_settings.as_slice()).unwrap_or_default();

    for broker in broker_statuses {
        notes.extend(broker.problems.iter().map(|problem| format!("Broker {}: {}.", broker.id, problem.message)));
    }
    let mirrors = mirrors.unwrap_or_else(|error| {
        notes.push(format!("The status of mirrors is missing: {error}"));
        Vec::new()
    });

    let brokers = broker_statuses.iter().map(|broker| BrokerRow {
        status: broker,
        is_controller: status.is_some_and(|status| status.controller == Some(broker.id)),
        up: duration(broker.up_seconds),
        load: loads.iter().find(|(id, _)| *id == broker.id).map(|(_, load)| load_cells(load)),
    });
    let alerts = alerts(&loads, &mirrors, differences);
    let content = Overview {
        cluster: &context.services.cluster.id,
        is_healthy: alerts.is_empty() && notes.is_empty(),
        alerts,
        may_dismiss: context.may_on_cluster(Operation::Alter),
        shown_ms: context.services.clock.now_ms(),
        spans: CHART_SPANS
            .map(|span| SpanLink { minutes: span.minutes, label: span.label, is_current: span.minutes == minutes })
            .into(),
        charts: Charts { charts: charts(&loads).into() },
        brokers: brokers.collect(),
        shards: shards.iter().map(shard_row).collect(),
        balancer: status.and_then(|status| status.balancer.as_ref()).map(balancing),
    };
    Ok(View::new("Overview", &content).live().notes(notes).into())
}

/// Makes all brokers stop reporting a failed one. Doing it twice changes nothing.
pub(super) async fn dismiss_broker(context: &PageContext) -> Page {
    require(&context.access, Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)?;
    let address = context.request.field("address");
    let shown_ms: i64 =
        context.request.number("shown_ms")?.ok_or_else(|| PageError::invalid("The field shown_ms is empty."))?;
    let age_ms = context.services.clock.now_ms().saturating_sub(shown_ms).max(0);
    let query = Query::DismissBroker { address: address.to_owned(), page_age: Duration::from_millis(age_ms as u64) };

    let ids = context.services.cluster.membership.ids();
    let results = join_all(ids.iter().map(|id| context.ask::<Dismissal>(*id, &query))).await;
    for (id, result) in ids.iter().zip(results) {
        let dismissal = result.map_err(|error| {
            PageError::unavailable(format!("Broker {id} may still report it, so try again: {}", error.message))
        })?;
        if dismissal == Dismissal::FailedAgain {
            let problem = format!("The broker at {address} has failed since the page was shown, so its alert stays.");
            return Err(PageError::new(409, problem));
        }
    }
    Ok(Reply::redirect(link("", [("done", "1")])))
}

fn load_cells(load: &BrokerLoad) -> LoadCells {
    let now = load.samples.last().copied().unwrap_or_default();
    LoadCells {
        partitions: count(load.partitions as i64),
        received: bytes(now.received_bytes),
        sent: bytes(now.sent_bytes),
        cpu: format!("{:.0} %", now.cpu_seconds * 100.0),
        memory: bytes(load.resident_bytes as f64),
    }
}

fn shard_row(shard: &ShardStatus) -> ShardRow<'_> {
    ShardRow {
        status: shard,
        partitions: count(shard.partitions as i64),
        oldest_write_ms: count(shard.oldest_write_ms as i64),
    }
}

fn balancing(balancer: &BalancerStatus) -> Balancing<'_> {
    let moves = balancer.moves.iter().take(SHOWN_MOVES);
    let moves = moves.map(|moved| MoveRow { status: moved, ago: moved.finished_seconds_ago.map(duration) });
    Balancing { state: &balancer.state, moves: moves.collect() }
}

/// Merges the alerts of brokers, mirrors and differing settings into one row for each alert name.
fn alerts<'a>(
    loads: &'a [(i32, BrokerLoad)],
    mirror_statuses: &[MirrorStatus],
    differences: &[SettingValue],
) -> Vec<AlertRow<'a>> {
    let mut places_by_alert: BTreeMap<&str, BTreeSet<Place>> = BTreeMap::new();
    for (id, load) in loads {
        for alert in &load.alerts {
            let places = places_by_alert.entry(&alert.name).or_default();
            if let Some(group) = &alert.group {
                places.insert(Place::with_page("group", group));
            } else if let Some((other, address)) = &alert.broker {
                places.insert(Place::failed_broker(*other, address));
            } else {
                places.insert(Place::plain(format!("broker {id}")));
            }
        }
    }

    for mirror in mirror_statuses {
        for name in mirrors::alert_names(mirror) {
            places_by_alert.entry(name).or_default().insert(Place::with_page("mirror", &mirror.name));
        }
    }
    for difference in differences {
        places_by_alert.entry("LockgateSettingsDiffer").or_default().insert(Place::plain(difference.setting.clone()));
    }

    places_by_alert.into_iter().map(|(name, places)| AlertRow { name, places, runbook: runbook(name) }).collect()
}

fn charts(loads: &[(i32, BrokerLoad)]) -> [Chart; 6] {
    let requests = sums(loads, |sample| sample.produce_requests);
    let produce_ms = sums(loads, |sample| sample.produce_ms);
    let mut latency = Vec::new();
    for (&(at, total_ms), &(_, request_count)) in produce_ms.iter().zip(&requests) {
        let mean = if request_count > 0.0 { total_ms / request_count } else { 0.0 };
        latency.push((at, mean));
    }

    let mut errors = chart("Errors", &sums(loads, |sample| sample.errors), |value| format!("{value:.1}/s"));
    errors.causes = error_causes(loads);

    [
        chart("Received", &sums(loads, |sample| sample.received_bytes), |value| bytes(value) + "/s"),
        chart("Sent", &sums(loads, |sample| sample.sent_bytes), |value| bytes(value) + "/s"),
        chart("Produce requests", &requests, |value| format!("{value:.1}/s")),
        chart("Mean produce latency", &latency, |value| format!("{value:.1} ms")),
        chart("Connections", &sums(loads, |sample| sample.connections), |value| count(value as i64)),
        errors,
    ]
}

/// Adds up one value of the samples over all brokers, for each time.
fn sums(loads: &[(i32, BrokerLoad)], value_of: fn(&Sample) -> f64) -> Vec<(i64, f64)> {
    // A time is left out until all brokers have taken its sample.
    let newest_samples = loads.iter().filter_map(|(_, load)| load.samples.last());
    let complete_until_ms = newest_samples.map(|sample| sample.at_ms).min().unwrap_or(0);

    let mut sums = BTreeMap::new();
    for sample in loads.iter().flat_map(|(_, load)| &load.samples).filter(|sample| sample.at_ms <= complete_until_ms) {
        *sums.entry(sample.at_ms).or_insert(0.0) += value_of(sample);
    }
    Vec::from_iter(sums)
}

/// Counts the events of one kind in all samples, which hold rates per second.
fn event_count(loads: &[(i32, BrokerLoad)], rate_of: fn(&Sample) -> f64) -> f64 {
    let rates: f64 = sums(loads, rate_of).iter().map(|(_, rate)| rate).sum();
    (rates * SAMPLE_MS as f64 / 1e3).round()
}

/// Says how many errors of each kind the chart covers.
fn error_causes(loads: &[(i32, BrokerLoad)]) -> String {
    let causes = [
        ("refused batches", event_count(loads, |sample| sample.refused_batches)),
        ("denials", event_count(loads, |sample| sample.denials)),
        ("failed logins", event_count(loads, |sample| sample.authentication_failures)),
        ("refused connections", event_count(loads, |sample| sample.refused_connections)),
        ("failed requests", event_count(loads, |sample| sample.failures)),
    ];

    let causes = causes.iter().filter(|(_, total)| *total > 0.0).map(|(cause, total)| format!("{cause}: {total}"));
    Vec::from_iter(causes).join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn places(alert: &AlertRow<'_>) -> Vec<String> {
        alert.places.iter().map(|place| place.text.clone()).collect()
    }

    #[test]
    fn mirrors_that_lag_or_have_stopped_are_alerts_with_a_runbook() {
        let mirrors = json!([
            {"name": "good", "topics": [{"lag_seconds": 300}, {"state": "skipped"}]},
            {"name": "slow", "topics": [{"lag_seconds": 301}]},
            {"name": "broken", "topics": [{"state": "stopped"}]},
        ]);
        let alerts = alerts(&[], &serde_json::from_value::<Vec<_>>(mirrors).expect("statuses"), &[]);
        let found: Vec<_> = alerts.iter().map(|alert| format!("{}: {}", alert.name, places(alert).concat())).collect();
        assert_eq!(found, ["LockgateMirrorLagging: mirror slow", "LockgateMirrorStopped: mirror broken"]);
        assert!(alerts.iter().all(|alert| alert.runbook.concat().concat().contains("lockgate mirror status")));
    }

    #[test]
    fn the_lost_broker_is_named_once_and_not_those_that_report_it() {
        let named_places = |reports: &[(i32, serde_json::Value)]| {
            let load = |(id, alert): &(i32, serde_json::Value)| {
                let load = json!({"samples": [], "alerts": [alert], "partitions": 0, "resident_bytes": 0});
                (*id, serde_json::from_value::<BrokerLoad>(load).expect("a load"))
            };
            places(&alerts(&reports.iter().map(load).collect::<Vec<_>>(), &[], &[])[0])
        };
        let named = json!({"name": "LockgateBrokerGone", "group": null, "broker": [2, "10.0.0.3:9094"]});
        let reports = [(0, named.clone()), (1, named)];
        assert_eq!(named_places(&reports), ["broker 2 at 10.0.0.3:9094"]);
    }

    #[test]
    fn overview_shows_what_moved_and_why() {
        let moved = |finished_seconds_ago, to_broker| MoveStatus {
            topic: "orders".to_owned(),
            partition: 3,
            from_shard: 1,
            to_shard: 5,
            from_broker: Some(0),
            to_broker,
            cause: "balancer".to_owned(),
            reason: "uneven-load".to_owned(),
            finished_seconds_ago,
        };
        let moves = vec![moved(None, None), moved(Some(180), Some(4))];
        let balancer = BalancerStatus { state: "nothing to move".to_owned(), moves, ..BalancerStatus::default() };
        let overview = Overview {
            cluster: "id",
            alerts: Vec::new(),
            is_healthy: true,
            may_dismiss: false,
            shown_ms: 0,
            spans: Vec::new(),
            charts: Charts { charts: Vec::new() },
            brokers: Vec::new(),
            shards: Vec::new(),
            balancer: Some(balancing(&balancer)),
        };
        let body = overview.to_string();
        for text in ["nothing to move", "in progress", "3m ago", "broker 0, shard 1", "<td>shard 5", "uneven-load"] {
            assert!(body.contains(text), "{text} is not in {body}");
        }
    }
}
