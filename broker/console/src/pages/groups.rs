//! The list of groups, the consumers of a topic, and a group's members, lag and deliveries.
//!
//! The numbers come from several brokers. If some are missing, a page shows the rest, with a note that says so.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use askama::Template;
use lockgate_catalog::acl::Operation;
use lockgate_client::admin::{Group, GroupKind, GroupMember, PartitionProgress, TopicPartition, WaitingLetters};
use lockgate_extensions::{ClientEvent, ClientsRequest};

use super::Page;
use super::topic_head::TopicHead;
use super::topics::missing_partitions;
use crate::PageError;
use crate::chart::{Charts, chart};
use crate::context::{BrokerAnswers, PageContext, missing_of_broker};
use crate::limits::COORDINATOR_TIMEOUT;
use crate::queries::{Consumer, Deliveries, LagSample, Query, UnassignedPartition};
use crate::render::{count, duration, link};
use crate::view::{Action, Paging, Search, View};

const MAX_MEMBERS: usize = 500;

#[derive(Template)]
#[template(path = "groups.html")]
struct Groups<'a> {
    search: Search,
    is_by_name: bool,
    groups: Vec<GroupRow<'a>>,
    paging: Paging,
}

struct GroupRow<'a> {
    name: &'a str,
    state: &'a str,
    kind: &'a str,
    lag_records: String,
    lag_time: String,
}

pub(super) async fn list(context: &PageContext) -> Page {
    let (listing_result, lag_result, seconds_result) = tokio::join!(
        context.admin.list_available_groups(),
        context.ask_all::<HashMap<String, i64>>(&Query::Lags),
        context.ask_all::<HashMap<String, u64>>(&Query::LagSeconds),
    );
    let (mut groups, errors) = listing_result?;
    let BrokerAnswers { answers: lags_by_broker, notes: lag_notes } = lag_result;
    // A broker that does not answer already has a note from the query for lags.
    let seconds_by_broker = seconds_result.answers;

    // A broker that is down fails both the listing and the query for lags. One note about it is enough.
    let notes = if errors.is_empty() {
        lag_notes
    } else {
        errors.into_iter().map(|(broker, error)| missing_of_broker("Groups", broker, &error)).collect()
    };
    let lags: HashMap<_, _> = lags_by_broker.into_iter().flat_map(|(_, lags)| lags).collect();
    let seconds: HashMap<_, _> = seconds_by_broker.into_iter().flat_map(|(_, seconds)| seconds).collect();

    groups.retain(|listing| context.matches(&listing.group));
    let is_by_name = context.request.field("sort") == "name";
    if !is_by_name {
        groups.sort_by_cached_key(|listing| Reverse(lags.get(&listing.group).copied()));
    }
    let (groups, paging) = context.page_of(&groups)?;

    let rows = groups.iter().map(|listing| {
        let lag = lags.get(&listing.group).map_or_else(|| "–".to_owned(), |lag| count(*lag));
        let behind = seconds.get(&listing.group).copied().map_or_else(|| "–".to_owned(), duration);
        let state = listing.state.as_deref().unwrap_or_default();
        let kind = listing.group_type.as_deref().unwrap_or_default();
        GroupRow { name: &listing.group, state, kind, lag_records: lag, lag_time: behind }
    });
    let content = Groups { search: context.search(), is_by_name, groups: rows.collect(), paging };
    Ok(View::new("Groups", &content).live().notes(notes).into())
}

#[derive(Template)]
#[template(path = "consumers.html")]
struct Consumers<'a> {
    head: TopicHead,
    consumers: Vec<ConsumerRow<'a>>,
    paging: Paging,
}

struct ConsumerRow<'a> {
    consumer: &'a Consumer,
    lag: String,
}

pub(super) async fn of_topic(context: &PageContext) -> Page {
    let topic = context.topic(Operation::Describe)?;
    let query = Query::Consumers { topic: topic.name.to_string() };
    let (head, BrokerAnswers { answers, notes }) =
        tokio::join!(TopicHead::new(context, &topic), context.ask_all::<Vec<Consumer>>(&query));

    // Remove duplicates: two brokers may both list a group while its coordinator changes.
    let by_name: BTreeMap<_, _> =
        answers.iter().flat_map(|(_, consumers)| consumers).map(|consumer| (&consumer.group, consumer)).collect();
    let mut consumers = Vec::from_iter(by_name.into_values());
    consumers.sort_by_key(|consumer| Reverse(consumer.lag));

    let (consumers, paging) = context.page_of(&consumers)?;
    let consumers = consumers.iter().map(|&consumer| ConsumerRow { consumer, lag: count(consumer.lag) }).collect();
    Ok(View::new(topic.name.as_str(), &Consumers { head, consumers, paging }).live().notes(notes).into())
}

#[derive(Template)]
#[template(path = "group.html")]
struct GroupDetails<'a> {
    state: &'a str,
    kind: &'a str,
    member_count: String,
    rebalances: Vec<ClientEvent>,
    lag: String,
    share: Option<ShareDetails>,
    charts: Charts,
    lags: Vec<LagRow<'a>>,
    may_reset: bool,
    paging: Paging,
    members: &'a [GroupMember],
    has_more_members: bool,
}

impl GroupDetails<'_> {
    fn offset_label(&self) -> &'static str {
        if self.share.is_some() { "Start offset" } else { "Committed" }
    }
}

struct LagRow<'a> {
    topic: &'a str,
    partition: i32,
    committed: String,
    /// The members to which the partition is assigned. Only a share group can have several.
    members: Vec<&'a GroupMember>,
    known_lag: Option<KnownLag>,
    lag_time: String,
    records_deleted_unread: i64,
    /// The link to the group's next record, if there is one and the user may read it.
    record_link: Option<String>,
    /// `None` if the user may not read the topic.
    move_link: Option<String>,
}

struct KnownLag {
    end_offset: i64,
    records: String,
}

/// The part of a group's page that only share groups have.
struct ShareDetails {
    total: DeliveryCells,
    topics: Vec<(String, DeliveryCells)>,
    /// The dead letters that are not written yet.
    waiting: Vec<WaitingLetters>,
    /// Notes about the numbers that are missing.
    notes: Vec<String>,
}

struct DeliveryCells {
    in_flight: String,
    oldest: String,
    redelivered: String,
    accepted: String,
    rejected: String,
    dead_letters: String,
}

impl From<Deliveries> for DeliveryCells {
    fn from(deliveries: Deliveries) -> Self {
        Self {
            in_flight: count(deliveries.in_flight as i64),
            oldest: deliveries.oldest_seconds.map_or_else(|| "none".to_owned(), duration),
            redelivered: count(deliveries.redelivered as i64),
            accepted: count(deliveries.accepted as i64),
            rejected: count(deliveries.rejected as i64),
            dead_letters: count(deliveries.dead_letters as i64),
        }
    }
}

async fn describe(context: &PageContext, name: &str) -> Result<Group, PageError> {
    let unavailable = |reason: &str| {
        PageError::unavailable(format!(
            "The coordinator of the group {name} is not available. If its broker is down, another one takes over; load the \
             page again. {reason}"
        ))
    };

    let response = tokio::time::timeout(COORDINATOR_TIMEOUT, context.admin.describe_groups(&[name]))
        .await
        .map_err(|_| unavailable("The request timed out."))?;
    let not_found = || PageError::new(404, format!("There is no group {name}."));
    let page_error = |error: lockgate_client::Error| {
        if error.is_denied() || error.is_not_found() { PageError::from(error) } else { unavailable(&error.to_string()) }
    };

    let mut descriptions = response.map_err(page_error)?;
    match descriptions.remove(name) {
        None => Err(not_found()),
        // Kafka describes a group that does not exist as dead.
        Some(Ok(group)) if group.state == "Dead" => Err(not_found()),
        Some(Ok(group)) => Ok(group),
        Some(Err(error)) => Err(page_error(error)),
    }
}

/// The dead letters that a share group has not written yet, or why they are unknown.
async fn waiting_dead_letters(context: &PageContext, group: &str) -> Result<Vec<WaitingLetters>, String> {
    match tokio::time::timeout(COORDINATOR_TIMEOUT, context.admin.waiting_dead_letters(group)).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err("The request timed out.".to_owned()),
    }
}

/// Sums up a share group's deliveries over all brokers. Returns `None` for other kinds of groups.
async fn share_details(context: &PageContext, group: &Group) -> Option<ShareDetails> {
    if group.kind() != GroupKind::Share {
        return None;
    }

    let query = Query::Deliveries { group: group.group.clone() };
    let (delivery_result, waiting_result) = tokio::join!(
        context.ask_all::<BTreeMap<String, Deliveries>>(&query),
        waiting_dead_letters(context, &group.group)
    );
    let BrokerAnswers { answers, mut notes } = delivery_result;
    let waiting = waiting_result.unwrap_or_else(|reason| {
        notes.push(format!("The waiting dead letters are missing: {reason}"));
        Vec::new()
    });

    let mut sums: BTreeMap<String, Deliveries> = BTreeMap::new();
    for (topic, deliveries) in answers.into_iter().flat_map(|(_, topics)| topics) {
        let sum = sums.entry(topic).or_default();
        *sum = sum.merged(deliveries);
    }
    let total = sums.values().copied().fold(Deliveries::default(), Deliveries::merged).into();
    let topics = sums.into_iter().map(|(topic, sum)| (topic, sum.into())).collect();
    Some(ShareDetails { total, topics, waiting, notes })
}

fn lag_row<'a>(context: &PageContext, group: &'a Group, lag: &'a PartitionProgress) -> LagRow<'a> {
    let topic = lag.partition.topic.as_str();
    let partition = lag.partition.partition;
    let index = partition.to_string();
    let fields = [("kind", "reset-offsets"), ("group", &group.group), ("topic", topic), ("partition", &index)];
    let may_read = context.may_on_topic(Operation::Read, topic);
    // The form suggests a shift by one, because most often a record that the consumer fails on is to be skipped.
    let move_link = link("change", fields.into_iter().chain([("to", "shift"), ("at", "1")]));

    // The link leads to a list instead of one record, because the offset may be a transaction marker, or deleted.
    let offset = lag.committed.unwrap_or(0);
    let offset_text = offset.to_string();
    let has_next_record = lag.end.is_some_and(|end| offset < end);
    let record_link = (has_next_record && may_read)
        .then(|| link("records", [("topic", topic), ("partition", &index), ("start", "oldest"), ("at", &offset_text)]));
    let lag_text = lag.lag.map(count);

    LagRow {
        topic,
        partition,
        committed: if lag.committed.is_some() { offset_text } else { "none".to_owned() },
        lag_time: lag.lag_seconds.map_or_else(|| "–".to_owned(), duration),
        records_deleted_unread: lag.lost.unwrap_or(0),
        known_lag: lag.end.zip(lag_text).map(|(end_offset, records)| KnownLag { end_offset, records }),
        members: group.members.iter().filter(|member| is_assigned(member, &lag.partition)).collect(),
        record_link,
        move_link: may_read.then_some(move_link),
    }
}

fn is_assigned(member: &GroupMember, partition: &TopicPartition) -> bool {
    let mut assignment = member.assignment.iter();
    assignment.any(|assigned| assigned.topic == partition.topic && assigned.partitions.contains(&partition.partition))
}

/// Adds the rows of the partitions that have neither an offset nor a member.
fn with_unassigned(
    progress: Vec<PartitionProgress>,
    unassigned: impl IntoIterator<Item = UnassignedPartition>,
) -> Vec<PartitionProgress> {
    let mut rows = BTreeMap::from_iter(progress.into_iter().map(|row| (row.partition.clone(), row)));
    for UnassignedPartition { topic, partition, unread, .. } in unassigned {
        let partition = TopicPartition { topic, partition };
        // The partition may have got an offset or a member between the requests.
        rows.entry(partition.clone()).or_insert(PartitionProgress {
            partition,
            committed: None,
            end: unread.map(|unread| unread.end),
            lag: unread.map(|unread| unread.count),
            lag_seconds: None,
            lost: None,
        });
    }
    rows.into_values().collect()
}

/// A group's lag in records, summed over the partitions for which it is known.
struct TotalLag {
    records: i64,
    /// Whether the lag of every partition is known.
    is_complete: bool,
}

impl TotalLag {
    const UNKNOWN: Self = Self { records: 0, is_complete: false };

    fn of(partitions: &[PartitionProgress]) -> Self {
        Self {
            records: partitions.iter().filter_map(|partition| partition.lag).sum(),
            // Without partitions it is not known what the group reads.
            is_complete: !partitions.is_empty() && partitions.iter().all(|partition| partition.lag.is_some()),
        }
    }

    fn text(&self) -> String {
        if self.is_complete {
            count(self.records)
        } else if self.records == 0 {
            "unknown".to_owned()
        } else {
            format!("at least {}", count(self.records))
        }
    }
}

/// Draws the lag over time, from the samples of all brokers and the current lag.
fn lag_chart(context: &PageContext, histories: Vec<(i32, Vec<LagSample>)>, current_lag: &TotalLag) -> Charts {
    let mut points = BTreeMap::new();
    for (_broker, samples) in histories {
        points.extend(samples.into_iter().map(|(at_ms, lag)| (at_ms, lag as f64)));
    }

    // The chart gets the current lag only if it is complete, because a part of the lag would look like a drop.
    if current_lag.is_complete {
        points.insert(context.services.clock.now_ms(), current_lag.records as f64);
    }
    Charts { charts: vec![chart("Lag in records", &Vec::from_iter(points), |value| count(value as i64))] }
}

pub(super) async fn details(context: &PageContext) -> Page {
    let name = context.request.field("group");
    let group = describe(context, name).await?;

    let history = Query::LagHistory { group: name.to_owned() };
    let unassigned_query = Query::Unassigned { group: name.to_owned() };
    let (progress, unassigned, history_result, mut share, clients_response) = tokio::join!(
        context.admin.group_progress(&group),
        context.ask_all::<Vec<UnassignedPartition>>(&unassigned_query),
        context.ask_all::<Vec<LagSample>>(&history),
        share_details(context, &group),
        context.services.cluster_clients().respond(
            &context.access,
            ClientsRequest::Rebalances { group: name.to_owned(), more_groups: BTreeSet::new() }
        ),
    );
    let BrokerAnswers { answers: histories, mut notes } = history_result;

    notes.extend(unassigned.notes);
    if let Some(share) = &mut share {
        notes.append(&mut share.notes);
    }
    notes.extend(clients_response.missing_brokers.iter().map(|broker| format!("No rebalances from {broker}.")));
    // A broker that is down causes the same note for several queries.
    notes.sort();
    notes.dedup();

    let unassigned = unassigned.answers.into_iter().flat_map(|(_, partitions)| partitions);
    let progress = progress.map(|progress| with_unassigned(progress, unassigned));
    let total_lag = progress.as_deref().map_or(TotalLag::UNKNOWN, TotalLag::of);
    let all_lags = progress.unwrap_or_else(|error| {
        notes.push(format!("The offsets are missing: {error}"));
        Vec::new()
    });
    let unknown_lag_count = all_lags.iter().filter(|partition| partition.lag.is_none()).count();
    if unknown_lag_count > 0 {
        notes.push(missing_partitions(unknown_lag_count));
    }
    let charts = lag_chart(context, histories, &total_lag);

    // The lag in seconds is fetched only for the partitions on this page.
    let (lags, paging) = context.page_of(&all_lags)?;
    let mut lags = lags.to_vec();
    if let Err(error) = context.admin.add_backlogs(lags.iter_mut().collect()).await {
        notes.push(format!("The lag in seconds is missing: {error}"));
    }

    let may_reset = context.may_on_group(Operation::Read, name);
    let content = GroupDetails {
        state: &group.state,
        kind: group.group_type,
        rebalances: clients_response.rebalances,
        member_count: count(group.members.len() as i64),
        lag: total_lag.text(),
        share,
        charts,
        lags: lags.iter().map(|lag| lag_row(context, &group, lag)).collect(),
        may_reset,
        paging,
        members: &group.members[..group.members.len().min(MAX_MEMBERS)],
        has_more_members: group.members.len() > MAX_MEMBERS,
    };

    let view = View::new(name, &content).live().notes(notes);
    Ok(with_group_actions(view, context, name, may_reset).into())
}

fn with_group_actions(view: View, context: &PageContext, name: &str, may_reset: bool) -> View {
    let reset = Action::new("Reset offsets", link("change", [("kind", "reset-offsets"), ("group", name)]));
    let delete = link("change", [("kind", "delete-group"), ("preview", "1"), ("group", name)]);
    let may_delete = context.may_on_group(Operation::Delete, name);
    view.action_if(may_reset, reset).action_if(may_delete, Action::destructive("Delete the group", delete))
}
