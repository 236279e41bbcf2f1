//! Helpers for changes that move offsets. They carry the previewed offsets to the POST, and report the results.

use std::collections::BTreeMap;

use lockgate_catalog::Topic;
use lockgate_client::admin::{OffsetMove, TopicPartition};
use serde_json::{Value, json};

use crate::PageError;
use crate::context::PageContext;

const PREVIEW_FIELD: &str = "offsets";
/// The audit log cuts long entries, so this leaves room for the names of topic and group.
const MAX_OFFSET_BYTES_PER_AUDIT_ENTRY: usize = 400;

pub(crate) fn partitions_of(topic: &Topic) -> Vec<TopicPartition> {
    (0..topic.partitions).map(|partition| TopicPartition { topic: topic.name.to_string(), partition }).collect()
}

/// The name and value of the hidden field with the previewed offsets. The POST applies these instead of new ones,
/// because the end offsets of partitions move on after the preview.
pub(super) fn preview_field(moves: &[OffsetMove]) -> (&'static str, String) {
    let offsets = moves.iter().map(|moved| json!([moved.partition.topic, moved.partition.partition, moved.after]));
    (PREVIEW_FIELD, offsets.collect::<Value>().to_string())
}

/// Reads the offsets that [`preview_field`] has put into the form.
pub(super) fn previewed(context: &PageContext) -> Result<BTreeMap<TopicPartition, i64>, PageError> {
    let offsets: Vec<(String, i32, i64)> = serde_json::from_str(context.request.field(PREVIEW_FIELD))
        .map_err(|_| PageError::invalid("The preview is missing."))?;
    Ok(offsets.into_iter().map(|(topic, partition, offset)| (TopicPartition { topic, partition }, offset)).collect())
}

pub(super) struct MovedOffsets {
    pub(super) audit_prefix: &'static str,
    pub(super) group: Option<String>,
    pub(super) before: BTreeMap<TopicPartition, i64>,
    /// The new offsets, as the brokers have confirmed them.
    pub(super) results: BTreeMap<TopicPartition, lockgate_client::Result<i64>>,
}

/// The moves within one topic that share an audit entry.
struct MoveList<'a> {
    topic: &'a str,
    text: String,
}

impl MovedOffsets {
    /// The texts for the audit log: one for each topic, or several if it has many partitions.
    pub(super) fn audit_entries(&self) -> Vec<String> {
        let mut lists: Vec<MoveList<'_>> = Vec::new();
        for (partition, result) in &self.results {
            let Ok(after) = result else { continue };
            let before = self.before.get(partition).map_or_else(|| "none".to_owned(), i64::to_string);
            let text = format!("partition {} from {before} to {after}", partition.partition);

            // The results are sorted by topic, so only the last list can be continued.
            match lists.last_mut() {
                Some(list)
                    if list.topic == partition.topic
                        && list.text.len() + text.len() < MAX_OFFSET_BYTES_PER_AUDIT_ENTRY =>
                {
                    list.text = format!("{}, {text}", list.text);
                }
                _ => lists.push(MoveList { topic: &partition.topic, text }),
            }
        }

        // The group comes last, so that a long name does not push the offsets out.
        let group = self.group.as_ref().map_or_else(String::new, |group| format!(" for the group {group}"));
        lists
            .into_iter()
            .map(|MoveList { topic, text }| format!("{} of the topic {topic} ({text}){group}.", self.audit_prefix))
            .collect()
    }

    pub(super) fn into_result(self) -> Result<(), PageError> {
        let total = self.results.len();
        let done = self.results.values().filter(|result| result.is_ok()).count();

        for (partition, result) in self.results {
            if let Err(error) = result {
                let PageError { status, message } = error.into();
                let summary = format!("{done} of {total} partitions were changed. {partition} failed: {message}");
                return Err(PageError::new(status, summary));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.to_owned(), partition }
    }

    #[test]
    fn only_partitions_that_were_changed_are_audited() {
        let refused = Err(lockgate_client::Error::Settings("refused".to_owned()));
        let moved = MovedOffsets {
            audit_prefix: "Reset the offsets",
            group: Some("billing".to_owned()),
            before: [(at("a", 0), 7), (at("b", 0), 9)].into(),
            results: [(at("a", 0), Ok(8)), (at("a", 1), Ok(0)), (at("b", 0), refused), (at("c", 2), Ok(5))].into(),
        };
        let entries = [
            "Reset the offsets of the topic a (partition 0 from 7 to 8, partition 1 from none to 0) for the group billing.",
            "Reset the offsets of the topic c (partition 2 from none to 5) for the group billing.",
        ];
        assert_eq!(moved.audit_entries(), entries);
        let message = moved.into_result().expect_err("one has failed").message;
        assert!(message.starts_with("3 of 4 partitions were changed. b-0 failed: refused"), "{message}");
    }

    #[test]
    fn many_partitions_are_audited_in_entries_that_the_log_does_not_cut() {
        let results = (0..500).map(|index| (at(&"t".repeat(249), index), Ok(i64::MAX))).collect();
        let moved =
            MovedOffsets { audit_prefix: "Reset", group: Some("g".repeat(255)), before: BTreeMap::new(), results };
        let entries = moved.audit_entries();
        assert!(entries.iter().all(|entry| entry.len() <= 1_000));
        assert_eq!(entries.concat().matches("partition ").count(), 500);
    }
}
