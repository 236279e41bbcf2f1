//! The records of a topic. The leaders scan their partitions, and the results are merged by time.

use futures_util::future::join_all;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use serde_json::{Value, json};

use super::Page;
use super::topics::rights;
use crate::context::PageContext;
use crate::queries::{Query, RECORDS_PER_PAGE, Scan, ScanResult, ScanStart};
use crate::render::parse_time;
use crate::{PageError, PageRequest};

const MAX_PARTITIONS: usize = 64;

pub(super) async fn records(context: &PageContext) -> Page {
    let (topic, request) = (context.topic(Operation::Read)?, &context.request);
    let is_backwards = matches!(request.field("start"), "" | "newest");
    let (mut starts, mut notes) = match starts(request, &topic, is_backwards) {
        Ok(starts) => (starts, Vec::new()),
        Err(error) => (Vec::new(), vec![error.message]),
    };
    if starts.len() > MAX_PARTITIONS {
        notes.push(format!(
            "Only the first {MAX_PARTITIONS} partitions are read. Enter a partition to see another one."
        ));
        starts.truncate(MAX_PARTITIONS);
    }
    let answers =
        join_all(starts.iter().map(|(index, start)| scan(context, &topic, *index, *start, starts.len() as u16))).await;
    let mut results = Vec::new();
    for ((index, _), answer) in starts.iter().zip(answers) {
        match answer {
            Ok(result) => results.push((*index, result)),
            Err(error) => notes.push(format!("Partition {index} cannot be read: {}", error.message)),
        }
    }
    let is_stopped = results.iter().any(|(_, result)| result.next.is_some() && result.records.len() < RECORDS_PER_PAGE);
    let records = merge(&mut results, is_backwards);
    let next = |result: &ScanResult| {
        result.records.front().map(|record| record.offset + i64::from(is_backwards)).or(result.next)
    };
    let cursor: Vec<_> =
        results.iter().filter_map(|(index, result)| Some(format!("{index}-{}", next(result)?))).collect();
    let form: Value = ["start", "at", "partition", "key", "text", "committed"]
        .into_iter()
        .map(|name| (name, request.field(name)))
        .collect();
    Ok(json!({
        "title": topic.name.as_str(), "may": rights(context, topic.name.as_str()), "notes": notes, "form": form, "records": records,
        "is_stopped": is_stopped, "more": (!cursor.is_empty()).then(|| context.link_with("cursor", &cursor.join("_"))),
    }))
}

/// The partitions to read. The field `cursor` has those that the page before did not finish, with their offsets.
fn starts(request: &PageRequest, topic: &Topic, is_backwards: bool) -> Result<Vec<(i32, ScanStart)>, PageError> {
    if !request.field("cursor").is_empty() {
        let at = if is_backwards { ScanStart::Before } else { ScanStart::From };
        let parse = |part: &str| {
            part.split_once('-').and_then(|(index, offset)| Some((index.parse().ok()?, at(offset.parse().ok()?))))
        };
        return request
            .field("cursor")
            .split('_')
            .map(parse)
            .collect::<Option<_>>()
            .ok_or_else(|| PageError::invalid("The link is damaged."));
    }
    let start = match request.field("start") {
        _ if is_backwards => ScanStart::Before(i64::MAX),
        "time" => ScanStart::Time(parse_time(request.field("at"))?),
        "offset" => ScanStart::From(
            request.field("at").trim().parse().map_err(|_| PageError::invalid("Enter the offset as a number."))?,
        ),
        _ => ScanStart::From(0),
    };
    match request.number("partition")? {
        Some(index) if (0..topic.partitions).contains(&index) => Ok(vec![(index, start)]),
        Some(_) => Err(PageError::invalid(format!("The topic has the partitions 0 to {}.", topic.partitions - 1))),
        None => Ok((0..topic.partitions).map(|index| (index, start)).collect()),
    }
}

async fn scan(
    context: &PageContext,
    topic: &Topic,
    partition: i32,
    start: ScanStart,
    shares: u16,
) -> Result<ScanResult, PageError> {
    let leader = context
        .services
        .cluster
        .leader_of(topic, partition)
        .ok_or_else(|| PageError::unavailable("it has no leader"))?;
    let [key, text, committed] = ["key", "text", "committed"].map(|name| context.request.field(name).to_owned());
    let scan = Scan {
        topic: topic.name.to_string(),
        partition,
        start,
        key,
        text,
        read_committed: !committed.is_empty(),
        shares,
    };
    context.ask(leader.id, &Query::Records(scan)).await
}

/// Takes a page of records. Each partition keeps the order of its offsets.
fn merge(results: &mut [(i32, ScanResult)], is_backwards: bool) -> Value {
    let next = || {
        let queues = results.iter_mut().map(|(_, result)| &mut result.records).filter(|records| !records.is_empty());
        queues.min_by_key(|records| i128::from(records[0].timestamp) * if is_backwards { -1 } else { 1 })?.pop_front()
    };
    json!(std::iter::from_fn(next).take(RECORDS_PER_PAGE).collect::<Vec<_>>())
}
