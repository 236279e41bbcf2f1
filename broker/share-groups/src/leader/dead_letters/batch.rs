//! Builds a batch of dead letters. A letter's headers name the failed record, its *original*. A copy has the original's
//! key and value, as in Kafka.

use std::collections::VecDeque;

use bytes::Bytes;
use lockgate_log::header::{BatchHeader, HEADER_LEN, RecordBatches};
use lockgate_log::owned_record::{OwnedRecord, read_small_records};
use lockgate_log::records::{self, NewRecord, RecordView};

use crate::limits::DEAD_LETTER_BATCH_BYTES;
use crate::state::{DeadLetterCause, DeadLetterRange};

pub(super) struct BatchSettings {
    pub group: String,
    /// The topic and the partition that the records are from.
    pub topic: String,
    pub partition: i32,
    pub timestamp: i64,
    pub max_bytes: usize,
}

pub(super) struct Letters {
    pub batch: Bytes,
    pub count: u64,
    pub still_due: VecDeque<DeadLetterRange>,
}

struct Original {
    offset: i64,
    record: OwnedRecord,
}

/// Builds a batch with the first letters of `due_ranges`: at least one, and only for offsets below `end_offset`.
/// A record that is not in `source_batches`, cannot be read or does not fit into a batch gets a letter without a copy.
pub(super) fn build(
    settings: &BatchSettings,
    mut due_ranges: VecDeque<DeadLetterRange>,
    source_batches: &[u8],
    end_offset: i64,
) -> Letters {
    let mut originals = originals(source_batches).peekable();
    let mut body = Vec::new();
    let mut count = 0;
    while let Some(range) = due_ranges.front_mut()
        && range.offsets.start < end_offset
    {
        let offset = range.offsets.start;
        // The source also has records that get no letter, which are skipped.
        while originals.peek().is_some_and(|original| original.offset < offset) {
            originals.next();
        }
        let original = originals.next_if(|original| original.offset == offset);

        let mut record = letter(settings, range, original.as_ref().map(|original| original.record.view()));
        if HEADER_LEN + record.as_bytes().len() > settings.max_bytes {
            // With its copy, this letter would not even fit into an empty batch.
            record = letter(settings, range, None);
        }

        let len_before = body.len();
        records::encode(&mut body, &RecordView { offset_delta: count, ..record.view() });
        if count > 0 && HEADER_LEN + body.len() > settings.max_bytes {
            // The batch is full, so this letter is left for the next one.
            body.truncate(len_before);
            break;
        }

        count += 1;
        range.offsets.start += 1;
        if range.offsets.is_empty() {
            due_ranges.pop_front();
        }
    }

    Letters { batch: with_header(&body, count, settings.timestamp), count: count as u64, still_due: due_ranges }
}

/// Turns `count` encoded records into a record batch.
fn with_header(body: &[u8], count: i32, timestamp: i64) -> Bytes {
    // A batch with one empty record supplies a header with the right timestamps.
    let (mut header, _) = records::build_batch(&[NewRecord { key: None, value: None, timestamp }]);
    header.count = count;
    header.last_offset_delta = count - 1;
    header.seal(body);
    [&header.encode()[..], body].concat().into()
}

/// The readable records that may fit into a letter, with their offsets, decompressed one by one.
fn originals(source: &[u8]) -> impl Iterator<Item = Original> {
    RecordBatches::new(source)
        .map_while(Result::ok)
        .filter(|(header, _)| !header.attributes.control())
        .filter_map(|(header, batch)| originals_in_batch(header, batch))
        .flatten()
}

/// Returns `None` if the batch cannot be read at all.
fn originals_in_batch(header: BatchHeader, batch: &[u8]) -> Option<impl Iterator<Item = Original>> {
    let records = read_small_records(&header, batch, DEAD_LETTER_BATCH_BYTES).ok()?;
    Some(records.map_while(Result::ok).map(move |record| {
        let offset = header.offset(record.view().offset_delta);
        Original { offset, record }
    }))
}

/// The letter for the first offset of `range`.
fn letter(settings: &BatchSettings, range: &DeadLetterRange, original: Option<RecordView<'_>>) -> OwnedRecord {
    let message = match range.cause {
        DeadLetterCause::Rejected => "Offset rejected by client.",
        DeadLetterCause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
    };
    let partition = settings.partition.to_string();
    let offset = range.offsets.start.to_string();
    let deliveries = range.delivery_count.to_string();

    let headers = [
        ("__dlq.errors.topic", settings.topic.as_str()),
        ("__dlq.errors.partition", partition.as_str()),
        ("__dlq.errors.offset", offset.as_str()),
        ("__dlq.errors.group", settings.group.as_str()),
        ("__dlq.errors.delivery.count", deliveries.as_str()),
        ("__dlq.errors.message", message),
    ];
    let headers = headers.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
    OwnedRecord::new(original.and_then(|view| view.key), original.and_then(|view| view.value), &headers)
}

#[cfg(test)]
mod tests {
    use lockgate_log::LogConfig;
    use lockgate_log::validate::validate;

    use super::*;

    #[test]
    fn each_offset_gets_one_letter_with_a_copy_if_that_exists_and_fits() {
        let record = |len| NewRecord { key: None, value: Some(vec![7; len].into()), timestamp: 1 };
        let (header, body) = records::build_batch(&[record(400), record(1), record(400), record(2_000)]);
        let source = [&header.encode()[..], &body].concat();
        let range = |offsets| DeadLetterRange { offsets, delivery_count: 2, cause: DeadLetterCause::Rejected };
        let settings =
            BatchSettings { group: "g".into(), topic: "t".into(), partition: 3, timestamp: 1, max_bytes: 1_000 };
        let config = LogConfig { max_message_bytes: settings.max_bytes, ..LogConfig::default() };
        let mut due = VecDeque::from([range(0..1), range(2..5)]);
        let mut found = Vec::new();
        while !due.is_empty() {
            let letters = build(&settings, due, &source, i64::MAX);
            validate(&letters.batch, &config, 1).expect("a valid batch");
            for Original { record: letter, .. } in originals(&letters.batch) {
                let view = letter.view();
                assert_eq!(view.header("__dlq.errors.delivery.count"), Some(&b"2"[..]));
                found.push((view.header("__dlq.errors.offset").expect("an offset")[0], view.value.map(<[u8]>::len)));
            }
            due = letters.still_due;
        }
        assert_eq!(found, [(b'0', Some(400)), (b'2', Some(400)), (b'3', None), (b'4', None)]);
    }
}
