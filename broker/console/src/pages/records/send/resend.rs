//! Sending a stored record again. A dead letter goes back to the topic that it comes from.

use askama::Template;
use futures_util::FutureExt;
use lockgate_catalog::acl::Operation;
use lockgate_client::typed;
use lockgate_log::owned_record::OwnedRecord;
use lockgate_log::records::RecordView;

use super::Delivery;
use crate::changes::{Change, PreviewFields, State, confirm, refuse_internal};
use crate::context::PageContext;
use crate::pages::Page;
use crate::pages::records::detail::{RecordDetail, RequestedRecord};
use crate::pages::records::partitioning::choose_partition;
use crate::pages::records::record_link;
use crate::view::{Action, View};
use crate::{PageError, PageRequest, queries};

/// The prefixes of the headers in which share groups, Kafka Connect and Spring say where a dead letter comes from.
const ORIGIN_PREFIXES: [&str; 3] = ["__dlq.errors.", "__connect.errors.", "kafka_dlt-original-"];

#[derive(Template)]
#[template(path = "resend.html")]
struct ResendForm<'a> {
    request: &'a PageRequest,
    target: String,
    record: RecordDetail,
    preview_fields: PreviewFields,
}

pub(in crate::pages) async fn resend(context: &PageContext) -> Page {
    let source = RequestedRecord::of(context)?;
    let request = &context.request;
    let name = source.topic.name.as_str();

    let mut problem = None;
    if request.is_post {
        match confirm(context, prepare(context, &source).boxed()).await {
            Ok(redirect) => return Ok(redirect),
            Err(error) if error.status == 403 => return Err(error),
            Err(error) => problem = Some(error),
        }
    }

    let stored = match source.whole(context).await {
        Ok(stored) => stored,
        // The problem may say that the outcome is unknown, which the user has to learn even without the form.
        Err(error) => return Err(problem.unwrap_or(error)),
    };

    // The form suggests the topic that a dead letter comes from, and otherwise the record's own.
    let suggested_topic = origin(&stored.record.view()).map_or(name, |origin| origin.topic);
    let target = if request.is_post { request.field("to") } else { suggested_topic }.to_owned();

    let original = Original::of(&stored.record.view());
    let record = source.show(context, stored).await?;
    let preview_fields = PreviewFields::new(context, &State::of_topic(&source.topic));
    let title = format!("Send again: {name}, partition {}, offset {}", source.partition, source.offset);
    let view = View::new(title, &ResendForm { request, target, record, preview_fields })
        .problem(problem.map(|error| error.message));

    let Some(Original { topic, link, note }) = original else { return Ok(view.into()) };
    let may_read = context.may_on_topic(Operation::Read, &topic);
    Ok(view.notes(vec![note.to_owned()]).action_if(may_read, Action::new("Send the original record", link)).into())
}

async fn prepare<'a>(context: &'a PageContext, source: &RequestedRecord) -> Result<Change<'a>, PageError> {
    let target = queries::topic(&context.access, Operation::Write, typed::name(context.request.field("to")))?;
    refuse_internal(&target)?;

    let record = source.whole(context).await?.record;
    let former_partition = former_partition(source, &record, target.name.as_str());
    let partition = choose_partition(context, &target, record.view().key, former_partition).await?;

    let summary =
        format!("Send offset {} of partition {} of {} again", source.offset, source.partition, source.topic.name);
    let delivery = Delivery::new(&target, record, "resend-record", summary)?;
    let apply = async move { delivery.send_to(context, partition).await };
    Ok(Change { state: State::of_topic(&source.topic), apply: apply.boxed() })
}

/// The partition of the `target` topic in which the record was before.
fn former_partition(source: &RequestedRecord, record: &OwnedRecord, target: &str) -> Option<i32> {
    if target == source.topic.name.as_str() {
        return Some(source.partition);
    }
    let origin = origin(&record.view())?;
    if target == origin.topic { origin.partition } else { None }
}

#[derive(Debug, PartialEq)]
struct LetterOrigin<'a> {
    topic: &'a str,
    partition: Option<i32>,
}

/// Returns `None` if the record is not a dead letter.
fn origin<'a>(letter: &RecordView<'a>) -> Option<LetterOrigin<'a>> {
    ORIGIN_PREFIXES.iter().find_map(|prefix| {
        let header = |name: &str| letter.header(&format!("{prefix}{name}"));
        let topic = str::from_utf8(header("topic")?).ok()?;
        Some(LetterOrigin { topic, partition: header("partition").and_then(parse_partition) })
    })
}

/// Reads the partition in a dead letter's header. Spring writes four bytes, and the others write digits.
fn parse_partition(bytes: &[u8]) -> Option<i32> {
    if let Ok(text) = str::from_utf8(bytes)
        && let Ok(number) = text.parse()
    {
        return Some(number);
    }
    bytes.try_into().ok().map(i32::from_be_bytes)
}

/// The record from which a share group has made a dead letter. The page offers to send it instead of the dead letter,
/// which lacks parts of it.
struct Original {
    topic: String,
    link: String,
    note: &'static str,
}

impl Original {
    /// Returns `None` if the record is not a share group's dead letter.
    fn of(letter: &RecordView<'_>) -> Option<Self> {
        let header = |name: &str| str::from_utf8(letter.header(&format!("__dlq.errors.{name}"))?).ok();
        let topic = header("topic")?;
        let partition = header("partition")?.parse().ok()?;
        let offset = header("offset")?.parse().ok()?;

        let link = record_link("resend", topic, partition, offset);
        let note = if letter.key.is_some() || letter.value.is_some() {
            "This dead letter does not have the headers of its original record."
        } else {
            "This dead letter has no key and no value, so sending it does not repeat its original record."
        };
        Some(Self { topic: topic.to_owned(), link, note })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_name_their_topic_and_partition() {
        for (prefix, partition) in
            [("__dlq.errors.", &b"12"[..]), ("__connect.errors.", b"12"), ("kafka_dlt-original-", &[0, 0, 0, 12])]
        {
            let names = ["topic", "partition"].map(|name| format!("{prefix}{name}"));
            let headers = [(names[0].as_bytes(), Some(&b"jobs"[..])), (names[1].as_bytes(), Some(partition))];
            assert_eq!(
                origin(&OwnedRecord::new(None, None, &headers).view()),
                Some(LetterOrigin { topic: "jobs", partition: Some(12) })
            );
            assert_eq!(
                origin(&OwnedRecord::new(None, None, &headers[..1]).view()),
                Some(LetterOrigin { topic: "jobs", partition: None })
            );
        }
    }

    #[test]
    fn dead_letter_leads_to_its_original_and_says_what_it_lacks() {
        let original = |value: Option<&[u8]>, offset: &str| {
            let headers =
                [("__dlq.errors.topic", "jobs"), ("__dlq.errors.partition", "2"), ("__dlq.errors.offset", offset)];
            let headers = headers.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
            Original::of(&OwnedRecord::new(None, value, &headers).view())
        };
        let empty = original(None, "7").expect("a dead letter");
        assert_eq!(empty.link, "/console/resend?topic=jobs&partition=2&offset=7");
        assert!(empty.note.contains("no key and no value"));
        assert!(original(Some(b"job"), "7").is_some_and(|copy| copy.note.contains("headers")));
        assert!(original(None, "seven").is_none());
    }
}
