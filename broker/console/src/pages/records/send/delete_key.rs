//! Deleting a record's key with tombstones. Compaction works within a partition, and a key is in several after
//! partitions were added, or if producers differ in their partitioner. So all partitions are searched for it.

use std::collections::BTreeSet;

use askama::Template;
use futures_util::{FutureExt, StreamExt, stream};
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_client::Partitioner;
use lockgate_log::owned_record::OwnedRecord;
use lockgate_schema_formats::framing::KEY_HEADER;
use tokio::time::{Instant, timeout_at};

use super::Delivery;
use crate::changes::{Change, PreviewFields, State, confirm, outdated, refuse_internal};
use crate::context::PageContext;
use crate::limits::{CONCURRENT_PARTITIONS, KEY_SEARCH_TIME};
use crate::pages::Page;
use crate::pages::records::detail::{RecordDetail, RequestedRecord};
use crate::pages::records::scan;
use crate::queries::records::{Content, Decoder, Scan, ScanStart, Uncommitted};
use crate::view::View;
use crate::{PageError, PageRequest};

/// The hidden field with the partitions that the preview names.
const PARTITIONS_FIELD: &str = "partitions";
const NOT_COMPACTED: &str =
    "The topic is not compacted: consumers get the tombstone, but the key's records stay until their retention ends.";

#[derive(Template)]
#[template(path = "delete_key.html")]
struct DeleteKeyForm<'a> {
    request: &'a PageRequest,
    record: RecordDetail,
    /// The partitions that get a tombstone, separated by commas.
    partitions: String,
    preview_fields: PreviewFields,
}

/// Where a key has a value.
#[derive(Default)]
struct KeyLocations {
    found: BTreeSet<i32>,
    /// The partitions whose search has failed or run out of time. They get a tombstone too.
    unsearched: BTreeSet<i32>,
}

pub(in crate::pages) async fn delete_key(context: &PageContext) -> Page {
    let source = RequestedRecord::of(context)?;
    let topic = context.topic(Operation::Write)?;
    refuse_internal(&topic)?;

    let request = &context.request;
    let mut problem = None;
    if request.is_post {
        match confirm(context, prepare(context, &source).boxed()).await {
            Ok(redirect) => return Ok(redirect),
            Err(error) => problem = Some(error),
        }
    }

    let stored = match source.whole(context).await {
        Ok(stored) => stored,
        // The problem may say that some tombstones were sent, which the user has to learn even without the form.
        Err(error) => return Err(problem.unwrap_or(error)),
    };
    let KeyLocations { found, unsearched } = locate(context, &topic, key_of(&stored.record)?).await;
    let mut partitions = &found | &unsearched;
    partitions.insert(source.partition);

    let mut notes = Vec::new();
    if !context.config_of(&topic, "cleanup.policy").contains("compact") {
        notes.push(NOT_COMPACTED.to_owned());
    }
    if !unsearched.is_empty() {
        let list = listed(&unsearched);
        notes.push(format!("These partitions could not be searched to their start, and may have the key: {list}."));
    }

    let form = DeleteKeyForm {
        request,
        record: source.show(context, stored).await?,
        partitions: listed(&partitions),
        preview_fields: PreviewFields::new(context, &State::of_partitions(&topic)),
    };
    let view = View::new(format!("Delete a key: {}", topic.name), &form);
    Ok(view.problem(problem.map(|error| error.message)).notes(notes).into())
}

fn key_of(record: &OwnedRecord) -> Result<&[u8], PageError> {
    record.view().key.ok_or_else(|| PageError::invalid("The record has no key."))
}

fn listed(partitions: &BTreeSet<i32>) -> String {
    partitions.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")
}

async fn prepare<'a>(context: &'a PageContext, source: &RequestedRecord) -> Result<Change<'a>, PageError> {
    let topic = &source.topic;
    let record = source.whole(context).await?.record;
    let key = key_of(&record)?;

    let indexes = context.request.field(PARTITIONS_FIELD).split(',').filter_map(|index| index.trim().parse().ok());
    let mut partitions: BTreeSet<i32> = indexes.filter(|index| (0..topic.partitions).contains(index)).collect();
    partitions.insert(source.partition);

    // Validation and consumers need the header that names the key's schema.
    let view = record.view();
    let headers: Vec<_> = view.each_header().filter(|(name, _)| *name == KEY_HEADER.as_bytes()).collect();
    let tombstone = OwnedRecord::new(Some(key), None, &headers);
    let summary = format!("Send a tombstone for the key at offset {}", source.offset);
    let delivery = Delivery::new(topic, tombstone, "delete-key", summary)?;

    if let Some(other) = locate(context, topic, key).await.found.difference(&partitions).next() {
        return Err(outdated(&format!("the key was found in partition {other}")));
    }
    let apply = send_tombstones(context, delivery, partitions, source.partition).boxed();
    Ok(Change { state: State::of_partitions(topic), apply })
}

/// Returns the link to the tombstone in `shown_partition`, which is one of the `partitions`.
async fn send_tombstones(
    context: &PageContext,
    delivery: Delivery,
    partitions: BTreeSet<i32>,
    shown_partition: i32,
) -> Result<String, PageError> {
    let delivery = &delivery;
    let total = partitions.len();
    let sends = stream::iter(partitions).map(|index| async move { (index, delivery.send_to(context, index).await) });
    let results: Vec<_> = sends.buffered(CONCURRENT_PARTITIONS).collect().await;

    let done = results.iter().filter(|(_, result)| result.is_ok()).count();
    let mut next = String::new();
    for (index, result) in results {
        match result {
            Ok(link) if index == shown_partition => next = link,
            Ok(_) => {}
            Err(PageError { status, message }) => {
                let summary = format!("{done} of {total} partitions got the tombstone. Partition {index}: {message}");
                return Err(PageError::new(status, summary));
            }
        }
    }
    Ok(next)
}

async fn locate(context: &PageContext, topic: &Topic, key: &[u8]) -> KeyLocations {
    let deadline = Instant::now() + KEY_SEARCH_TIME;
    let searches = stream::iter(0..topic.partitions).map(|index| async move {
        // A scan that has been sent runs on at its leader, so none is begun after the deadline.
        if Instant::now() >= deadline {
            return (index, None);
        }
        let search = timeout_at(deadline, has_value(context, topic, index, key)).await;
        (index, search.ok().and_then(Result::ok))
    });
    let results: Vec<_> = searches.buffer_unordered(CONCURRENT_PARTITIONS).collect().await;

    let mut locations = KeyLocations::default();
    for (index, has_value) in results {
        match has_value {
            Some(true) => locations.found.insert(index),
            Some(false) => continue,
            None => locations.unsearched.insert(index),
        };
    }
    locations
}

/// Whether the newest record with this key in the partition has a value.
async fn has_value(context: &PageContext, topic: &Topic, partition: i32, key: &[u8]) -> Result<bool, PageError> {
    let mut search = Scan::new(topic, partition, ScanStart::Before(i64::MAX));
    search.key = Content::Binary(key).whole_line();
    search.limit = Some(1);
    search.options.decoders.key = Decoder::Hex;
    search.options.decoders.value = Decoder::Hex;
    // The search also finds other readings of its pattern, such as a text with these hex digits.
    let key_hashes = Some(Partitioner::ALL.map(|partitioner| partitioner.hash(key)));

    loop {
        let result = scan(context, topic, search.clone()).await?;
        for record in result.records.iter().filter(|record| record.key_hashes == key_hashes) {
            let is_tombstone = record.value.format.is_null();
            match record.transaction {
                None => return Ok(!is_tombstone),
                Some(Uncommitted::Open) if !is_tombstone => return Ok(true),
                Some(Uncommitted::Open | Uncommitted::Aborted) => {}
            }
        }

        let Some(next) = result.next else { return Ok(false) };
        search.start = ScanStart::Before(next);
    }
}
