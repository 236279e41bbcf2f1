//! Queries that a page sends to one broker: for load, alerts, sizes, lag and records.
//!
//! [`ask`] answers a query locally, or sends it to another broker, where it arrives at [`answer_relayed`]. Queries and
//! answers are JSON. The broker that answers checks the ACLs.

mod alerts;
mod failed_brokers;
mod groups;
mod history;
mod rates;
mod readings;
pub(crate) mod records;
mod size;
mod unassigned;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

pub(super) use alerts::{Alert, runbook};
use bytes::Bytes;
pub(super) use failed_brokers::Dismissal;
pub(super) use groups::{Consumer, Deliveries};
pub use history::record_history;
pub(super) use history::{History, LagSample, SAMPLE_MS, Sample};
use lockgate_auth::Access;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_monitoring::metrics::{ObservedGroup, PartitionLag};
use lockgate_services::Services;
use lockgate_services::acknowledgement::advice::advise;
use lockgate_services::peers::{PeerApi, PeerQuery, RelayedRequest};
pub(super) use rates::{TopicLoad, TopicRates, may_see_load};
pub(super) use readings::{RATE_TIME, Readings};
use records::{Lookup, Produce, Scan};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
pub(super) use size::TopicSize;
pub(super) use unassigned::UnassignedPartition;

use super::{Console, ConsoleSource, PageError, link};

/// A question to one broker. The comments say what the answer is.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Query {
    /// A [`BrokerLoad`] with this many of the newest samples.
    Load { samples: usize },
    /// A [`TopicLoad`] by name, for all topics or one.
    Topics { only: Option<String> },
    /// The list of advice on a topic.
    Advice { topic: String },
    /// The total lag of groups by name.
    Lags,
    /// The age of the oldest unread record of groups by name.
    LagSeconds,
    /// The [`LagSample`]s of a group.
    LagHistory { group: String },
    /// The list of a group's [`UnassignedPartition`]s.
    Unassigned { group: String },
    /// The [`Deliveries`] of a share group by topic.
    Deliveries { group: String },
    /// The list of a topic's [`Consumer`]s.
    Consumers { topic: String },
    /// A [`TopicSize`].
    TopicSize { topic: String },
    /// A [`records::ScanResult`].
    Records(Scan),
    /// A [`records::LookupResult`].
    Record(Lookup),
    /// A [`records::ProduceResult`].
    Produce(Produce),
    /// The [`Dismissal`] of a failed broker, from a page of this age.
    DismissBroker { address: String, page_age: Duration },
    /// The [`link::LinkUser`] of a login link, if it is valid. No ACL is checked: knowing the secret is enough.
    TakeLink { secret: String },
}

#[derive(Serialize, Deserialize)]
pub(super) struct BrokerLoad {
    pub(super) samples: Vec<Sample>,
    pub(super) alerts: Vec<Alert>,
    pub(super) partitions: usize,
    pub(super) resident_bytes: u64,
}

/// Fails with status 403 unless the user may do the operation on the resource.
pub(super) fn require(
    access: &Access,
    operation: Operation,
    resource: ResourceType,
    name: &str,
) -> Result<(), PageError> {
    if access.allows(operation, resource, name) {
        return Ok(());
    }
    Err(PageError::new(403, format!("{} needs {operation:?} on {resource:?} {name}.", access.session().principal)))
}

/// Finds a topic on which the user may do the operation. A user without the right does not learn whether it exists.
pub(super) fn topic(access: &Access, operation: Operation, name: &str) -> Result<Arc<Topic>, PageError> {
    require(access, operation, ResourceType::Topic, name)?;
    access.image().topic(name).cloned().ok_or_else(|| PageError::new(404, format!("There is no topic {name}.")))
}

impl PeerQuery for Query {
    const API: PeerApi = PeerApi::Console;
}

pub(super) async fn ask<T: DeserializeOwned>(
    console: &Console,
    services: &Services,
    access: &Access,
    broker: i32,
    query: &Query,
) -> Result<T, PageError> {
    let membership = &services.cluster.membership;
    if membership.is_single_broker() || broker == membership.id() {
        let answer = answer(console, services, access, query.clone()).await?;
        return serde_json::from_value(answer).map_err(PageError::unavailable);
    }

    let address = membership.address(broker).ok_or_else(|| PageError::unavailable("it has left the cluster"))?;
    services.cluster.ask_peer(address, access.session(), query).await.map_err(PageError::unavailable)
}

/// Answers another broker.
pub(crate) async fn answer_relayed(
    console: &Console,
    services: &Services,
    request: RelayedRequest,
) -> Result<Bytes, String> {
    let query = serde_json::from_slice(&request.body).map_err(|_| "it does not know the query; finish the upgrade")?;
    let answer = answer(console, services, &services.access(&Arc::new(request.session)), query).await;
    answer.map(|answer| answer.to_string().into()).map_err(|error| error.message)
}

async fn answer(console: &Console, services: &Services, access: &Access, query: Query) -> Result<Value, PageError> {
    let source = console.source()?;
    let is_visible = |group: &str| may_see_group(access, group);
    let sees_topic = |topic: &str| access.sees_topic(topic);

    Ok(match query {
        Query::Load { samples } => json!(broker_load(console, services, access, source, samples).await?),
        Query::Topics { only } => json!(console.rates.load(services, access, only.as_deref())),
        Query::Advice { topic } => advice_on(services, access, &topic),
        Query::Lags => lags_by_group(observed_groups(console, services).await?, access),
        Query::LagSeconds => lag_seconds_by_group(observed_groups(console, services).await?, access),
        Query::LagHistory { group } => {
            require(access, Operation::Describe, ResourceType::Group, &group)?;
            json!(lag_history(&console.history, observed_groups(console, services).await?, access, &group))
        }
        Query::Unassigned { group } => {
            require(access, Operation::Describe, ResourceType::Group, &group)?;
            let mut partitions = console.history.unassigned.of_groups(services, |name| name == group).await;
            partitions.retain(|partition| sees_topic(&partition.topic));
            json!(partitions)
        }
        Query::Deliveries { group } => {
            require(access, Operation::Describe, ResourceType::Group, &group)?;
            json!(groups::deliveries(services.metrics.shares(), &group, sees_topic))
        }
        Query::Consumers { topic } => {
            require(access, Operation::Describe, ResourceType::Topic, &topic)?;
            let observed = observed_groups(console, services).await?;
            let (listings, _) = services.groups.list();
            let kinds = listings.into_iter().map(|listing| (listing.group, listing.kind.name())).collect();
            json!(groups::consumers(observed, &kinds, &topic, is_visible))
        }
        Query::TopicSize { topic: name } => {
            let topic = topic(access, Operation::Describe, &name)?;
            json!(TopicSize::read(&services.cluster, access, &topic))
        }
        Query::Records(scan) => json!(scan.run(console, &services.cluster, access).await?),
        Query::Record(lookup) => json!(lookup.run(console, &services.cluster, access).await?),
        Query::Produce(produce) => json!(produce.run(&source.services(), access.session()).await),
        Query::DismissBroker { address, page_age } => {
            require(access, Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)?;
            json!(dismiss_broker(console, services, access, &address, page_age))
        }
        Query::TakeLink { secret } => json!(link::take(console, services, &secret)),
    })
}

/// The groups that this broker coordinates. Unlike in the metrics, their lags include unassigned partitions.
async fn observed_groups(console: &Console, services: &Services) -> Result<Vec<ObservedGroup>, PageError> {
    let mut unassigned_lags: HashMap<String, Vec<PartitionLag>> = HashMap::new();
    for found in console.history.unassigned.of_groups(services, |_group| true).await {
        let Some(unread) = found.unread else { continue };
        unassigned_lags.entry(found.group).or_default().push(PartitionLag {
            topic: found.topic.into(),
            partition: found.partition,
            lag: unread.count,
            seconds: unread.seconds,
            is_uncommitted: true,
            ..PartitionLag::default()
        });
    }

    let mut groups = console.source()?.groups();
    for group in &mut groups {
        group.lags.extend(unassigned_lags.remove(&*group.group).unwrap_or_default());
    }
    Ok(groups)
}

/// Each broker audits its own part, because clients can send queries, too.
fn dismiss_broker(
    console: &Console,
    services: &Services,
    access: &Access,
    address: &str,
    page_age: Duration,
) -> Dismissal {
    let dismissal = console.history.failed_brokers.dismiss(&services.cluster.membership, address, page_age);
    if dismissal == Dismissal::Done {
        let entry = format!("Dismiss the failed broker at {address}.");
        services.audit().log_change(access.session(), "dismiss-broker", &entry);
    }
    dismissal
}

fn may_see_group(access: &Access, group: &str) -> bool {
    access.allows_unaudited(Operation::Describe, ResourceType::Group, group)
}

async fn broker_load(
    console: &Console,
    services: &Services,
    access: &Access,
    source: Arc<dyn ConsoleSource>,
    sample_count: usize,
) -> Result<BrokerLoad, PageError> {
    require(access, Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)?;
    let state = tokio::task::spawn_blocking(move || source.state()).await.map_err(PageError::unavailable)?;

    let is_visible = |group: &str| may_see_group(access, group);
    let mut alerts = alerts::firing(&state, &console.history, is_visible);
    let failed_brokers = console.history.failed_brokers.observe(&services.cluster.membership);
    alerts.extend(failed_brokers.into_iter().map(alerts::of_failed_broker));
    let is_broken = |group: &str| services.dead_letters().problem(access.image(), group).is_some();
    alerts.extend(alerts::of_shares(services.metrics.shares(), is_visible, is_broken));

    Ok(BrokerLoad {
        samples: console.history.newest(sample_count),
        alerts,
        partitions: state.partitions,
        resident_bytes: lockgate_monitoring::metrics::ProcessUsage::read().resident_bytes,
    })
}

fn advice_on(services: &Services, access: &Access, topic: &str) -> Value {
    let advice = if may_see_load(access, topic) { advise(services) } else { Vec::new() };
    advice.into_iter().filter(|(name, _)| name.as_str() == topic).map(|(_, advice)| json!(advice)).collect()
}

fn lags_by_group(groups: Vec<ObservedGroup>, access: &Access) -> Value {
    total_lags(groups, |topic| access.sees_topic(topic))
        .into_iter()
        .filter(|(group, _)| may_see_group(access, group))
        .map(|(group, lag)| (group.to_string(), lag))
        .collect()
}

fn lag_seconds_by_group(groups: Vec<ObservedGroup>, access: &Access) -> Value {
    let mut seconds_by_group = serde_json::Map::new();
    for group in groups {
        if may_see_group(access, &group.group)
            && let Some(seconds) = groups::seconds_behind(&group.lags, |topic| access.sees_topic(topic))
        {
            seconds_by_group.insert(group.group.to_string(), seconds.into());
        }
    }
    Value::Object(seconds_by_group)
}

/// The lag samples of the group `name`, if it is among the `groups` that this broker coordinates.
fn lag_history(history: &History, groups: Vec<ObservedGroup>, access: &Access, name: &str) -> Vec<LagSample> {
    let Some(group) = groups.into_iter().find(|group| &*group.group == name) else { return Vec::new() };

    // The history has only the sum over all topics, so it is shown only to a user who may see all of them.
    let sees_all_topics = group.lags.iter().all(|partition| access.sees_topic(&partition.topic));
    if sees_all_topics { history.lags_of(name) } else { Vec::new() }
}

/// Each group's total lag in the included topics. Groups without offsets in such a topic are left out.
fn total_lags(groups: Vec<ObservedGroup>, includes_topic: impl Fn(&str) -> bool) -> Vec<(Arc<str>, i64)> {
    let mut totals = Vec::new();
    for group in groups {
        let lags =
            group.lags.iter().filter(|partition| includes_topic(&partition.topic)).map(|partition| partition.lag);
        if let Some(total) = lags.reduce(i64::saturating_add) {
            totals.push((group.group, total));
        }
    }
    totals
}
