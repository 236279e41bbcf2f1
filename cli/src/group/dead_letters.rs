//! `lockgate group resend-dead-letters`, and the waiting dead letters in `describe`.
//!
//! The headers of a dead letter name its record's topic, partition and group, and the letter may have a copy of the key
//! and the value. [`Letters`] reads the dead letter topic, and [`Resend`] writes the copies back to the original topic.

use std::time::Duration;

use clap::Args;
use krafka::ConsumerRecord;
use lockgate_client::admin::{ConfigResource, Group, GroupKind, OffsetSpec, WaitingLetters};
use lockgate_client::time_argument::RecordTime;
use lockgate_client::{Admin, Error, IsolationLevel};
use serde::Serialize;

use crate::consume::POLL_TIMEOUT;
use crate::failure::{CliError, CliResult, ItemErrors};
use crate::input::confirm;
use crate::interrupt::interrupted;
use crate::offsets::{ALL_PARTITIONS, offsets, partitions, time_ms};
use crate::output::{Output, Table};
use crate::records::{Delivery, OnDeleted, Producer, ProducerConfig, Reader, Record};
use crate::refused::explain_refusal;
use crate::unacknowledged::DeliveryWatch;
use crate::unreadable::ReadCheck;

const DEAD_LETTER_TOPIC_CONFIG: &str = "errors.deadletterqueue.topic.name";

#[derive(Debug, Args)]
pub struct ResendArgs {
    group: String,
    /// Topic that gets its records back; dead letters of other topics are skipped
    #[arg(long, short)]
    topic: String,
    /// Dead letter topic; by default the one in the group's configs
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Only dead letters from this time on, in the same forms as consume --since
    #[arg(long, value_name = "TIME")]
    since: Option<RecordTime>,
    /// Also send to a compacted topic, where the records replace the later values of their keys
    #[arg(long)]
    replace_later_values: bool,
    /// Count the dead letters, send nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Default, Serialize)]
struct Counts {
    sent: u64,
    of_other_topics: u64,
    of_other_groups: u64,
    without_copy: u64,
    dry_run: bool,
}

/// The dead letters of a group that are not yet written to its dead letter topic. An error only causes a warning.
pub(super) async fn waiting(admin: &Admin, group: &Group) -> Vec<WaitingLetters> {
    if group.kind() != GroupKind::Share {
        return Vec::new();
    }
    admin.waiting_dead_letters(&group.group).await.unwrap_or_else(|error| {
        eprintln!("lockgate: warning: the waiting dead letters of {} are missing: {error}", group.group);
        Vec::new()
    })
}

pub(super) fn waiting_table(waiting: &[WaitingLetters]) -> Table {
    let mut table = Table::new(&["  TOPIC", "PARTITION", "WAITING DEAD LETTERS", "REASON"]);
    for WaitingLetters { topic, partition, records, reason } in waiting {
        table.add_row(vec![format!("  {topic}"), partition.to_string(), records.to_string(), reason.clone()]);
    }
    table
}

pub(super) async fn resend(admin: &Admin, args: ResendArgs, output: Output) -> CliResult {
    let dead_letter_topic = match &args.from {
        Some(topic) => topic.clone(),
        None => configured_topic(admin, &args.group).await?,
    };
    let topic = &args.topic;
    if dead_letter_topic == *topic {
        return Err(CliError::Text(format!(
            "The topic {dead_letter_topic} is the dead letter topic; --topic names the one that the group reads."
        )));
    }

    let partition_count = partitions(admin, std::slice::from_ref(topic), ALL_PARTITIONS).await?.len() as i32;
    if !args.replace_later_values {
        refuse_compacted(admin, topic).await?;
    }

    let since_ms = args.since.map(time_ms);
    let mut letters = Letters::open(admin, &dead_letter_topic, since_ms).await?;

    let producer = if args.dry_run {
        None
    } else {
        let question =
            format!("Send dead letters from {dead_letter_topic} to {topic}? Every group of {topic} reads them again.");
        confirm(&question, args.yes)?;
        Some(Producer::start(admin, topic, partition_count, ProducerConfig::DEFAULT).await?)
    };

    let mut resend = Resend {
        admin,
        args: &args,
        partition_count,
        producer,
        counts: Counts { dry_run: args.dry_run, ..Counts::default() },
    };
    let outcome = resend.send_all(&mut letters).await;
    // The counts are printed after a failure too, because some records may have been sent.
    print_counts(&resend.counts, &dead_letter_topic, topic, output)?;
    outcome
}

/// Compaction keeps the last record of each key, so a resent one would delete every value that was written after it.
async fn refuse_compacted(admin: &Admin, topic: &str) -> CliResult {
    let results = admin.describe_config_values(&[ConfigResource::Topic(topic.to_owned())]).await?;
    for entry in ItemErrors::all(results.into_iter().collect())?.into_values().flatten() {
        if entry.name == "cleanup.policy" && entry.value.is_some_and(|policy| policy.contains("compact")) {
            return Err(CliError::Text(format!(
                "The topic {topic} is compacted, so the resent records would replace the later values of their keys; \
                 --replace-later-values accepts that."
            )));
        }
    }
    Ok(())
}

fn print_counts(counts: &Counts, from: &str, topic: &str, output: Output) -> CliResult {
    let Counts { sent, of_other_topics, of_other_groups, without_copy, dry_run } = *counts;
    let line = format!(
        "{} {sent} record{} from {from} to {topic}. Skipped {of_other_topics} dead letters of other topics, \
         {of_other_groups} of other groups, and {without_copy} without a copy of their record.",
        if dry_run { "Would send" } else { "Sent" },
        if sent == 1 { "" } else { "s" }
    );
    output.print_line(counts, &line)?;

    if sent > 0 {
        eprintln!(
            "lockgate: every group of {topic} reads them again. The dead letters stay in {from}, so another run \
             repeats them unless --since leaves them out."
        );
    }
    Ok(())
}

async fn configured_topic(admin: &Admin, group: &str) -> CliResult<String> {
    let ask_for_topic = |reason: String| CliError::Text(format!("{reason} Name the dead letter topic with --from."));
    let mut results = admin.describe_config_values(&[ConfigResource::Group(group.to_owned())]).await?;
    let entries = match results.pop() {
        Some((_resource, result)) => {
            result.map_err(|error| ask_for_topic(format!("configs of group {group}: {error}")))?
        }
        None => Vec::new(),
    };

    let topic = entries.into_iter().find(|entry| entry.name == DEAD_LETTER_TOPIC_CONFIG).and_then(|entry| entry.value);
    match topic {
        Some(topic) if !topic.is_empty() => Ok(topic),
        _ => Err(ask_for_topic(format!("The group {group} has no {DEAD_LETTER_TOPIC_CONFIG}."))),
    }
}

/// Reads a dead letter topic up to the end offsets that it had when it was opened. A resent record may fail again and
/// get a new letter, which must not be resent in the same run.
struct Letters {
    reader: Reader,
    since_ms: Option<i64>,
}

impl Letters {
    async fn open(admin: &Admin, topic: &str, since_ms: Option<i64>) -> CliResult<Self> {
        let partitions = partitions(admin, &[topic.to_owned()], ALL_PARTITIONS).await?;
        // A user who may not read the letters learns it before being asked for confirmation.
        ReadCheck::start(admin, partitions.clone()).await?;
        let ends = offsets(admin, &partitions, OffsetSpec::Latest).await?;
        let starts = offsets(admin, &partitions, since_ms.map_or(OffsetSpec::Earliest, OffsetSpec::AtTime)).await?;

        let mut reader = Reader::new(admin, IsolationLevel::ReadUncommitted, OnDeleted::Fail);
        reader.read_all(&starts, &ends);
        Ok(Self { reader, since_ms })
    }

    /// Polls once, which may return no letters. Returns `None` when all partitions are read up to their end offsets.
    async fn next(&mut self) -> CliResult<Option<Vec<ConsumerRecord>>> {
        if self.reader.is_at_end() {
            return Ok(None);
        }

        let mut letters = self.reader.poll(POLL_TIMEOUT).await?;
        letters.retain(|letter| self.since_ms.is_none_or(|since_ms| letter.timestamp >= since_ms));
        Ok(Some(letters))
    }
}

enum SkipReason {
    OtherTopic,
    OtherGroup,
    /// The letter has neither the key nor the value of its record.
    NoCopy,
}

impl Counts {
    fn count_skipped(&mut self, reason: SkipReason) {
        match reason {
            SkipReason::OtherTopic => self.of_other_topics += 1,
            SkipReason::OtherGroup => self.of_other_groups += 1,
            SkipReason::NoCopy => self.without_copy += 1,
        }
    }
}

struct SentLetter<'a> {
    letter: &'a ConsumerRecord,
    delivery: Delivery,
}

struct Resend<'a> {
    admin: &'a Admin,
    args: &'a ResendArgs,
    partition_count: i32,
    /// `None` in a dry run.
    producer: Option<Producer>,
    counts: Counts,
}

impl Resend<'_> {
    async fn send_all(&mut self, letters: &mut Letters) -> CliResult {
        let mut interrupt = std::pin::pin!(interrupted());
        loop {
            let next = tokio::select! {
                biased;
                () = &mut interrupt => return Err(CliError::Interrupted),
                next = letters.next() => next?,
            };
            let Some(batch) = next else { return Ok(()) };
            self.send(&batch).await?;
        }
    }

    async fn send(&mut self, letters: &[ConsumerRecord]) -> CliResult {
        let mut deliveries = Vec::new();
        for letter in letters {
            if let Some(reason) = self.reason_to_skip(letter) {
                self.counts.count_skipped(reason);
            } else if let Some(producer) = &mut self.producer {
                let delivery = producer.send(record_in(letter, self.partition_count)).await;
                deliveries.push(SentLetter { letter, delivery });
            } else {
                self.counts.sent += 1;
            }
        }
        self.await_deliveries(deliveries).await
    }

    /// Returns the first failure, but awaits all deliveries before, so that every sent record is counted.
    async fn await_deliveries(&mut self, deliveries: Vec<SentLetter<'_>>) -> CliResult {
        let mut watch = DeliveryWatch::new(self.admin, Duration::ZERO);
        let mut first_failure = None;
        for SentLetter { letter, delivery } in deliveries {
            match watch.wait(delivery.acknowledged()).await {
                Ok(()) => self.counts.sent += 1,
                Err(error) if first_failure.is_none() => first_failure = Some((letter, error)),
                Err(_) => {}
            }
        }

        match first_failure {
            Some((letter, error)) => Err(self.explain_failure(letter, &error.cause).await),
            None => Ok(()),
        }
    }

    async fn explain_failure(&self, letter: &ConsumerRecord, error: &Error) -> CliError {
        let name = format!("the dead letter at offset {} of {}-{}", letter.offset, letter.topic, letter.partition);
        let key_bytes = letter.key.as_ref().map_or(0, |key| key.len());
        let value_bytes = letter.value.as_ref().map_or(0, |value| value.len());
        let bytes = (key_bytes + value_bytes) as u64;
        let reason = explain_refusal(self.admin, &self.args.topic, &name, bytes, error).await;
        CliError::Text(format!("Stopped at {name}: {reason}"))
    }

    fn reason_to_skip(&self, letter: &ConsumerRecord) -> Option<SkipReason> {
        if letter.header_str("__dlq.errors.topic") != Some(&self.args.topic) {
            return Some(SkipReason::OtherTopic);
        }
        if letter.header_str("__dlq.errors.group") != Some(&self.args.group) {
            return Some(SkipReason::OtherGroup);
        }
        if letter.key.is_none() && letter.value.is_none() {
            return Some(SkipReason::NoCopy);
        }
        None
    }
}

/// The record that a letter has a copy of. Its topic comes from `--topic` and never from a header, because anyone who may
/// write to the dead letter topic can forge headers.
fn record_in(letter: &ConsumerRecord, partition_count: i32) -> Record {
    // Keep the original partition, because the record's producer may have had another partitioner.
    let partition = letter.header_str("__dlq.errors.partition").and_then(|index| index.parse().ok());
    let partition = partition.filter(|index| (0..partition_count).contains(index));
    Record { key: letter.key.clone(), value: letter.value.clone(), partition, ..Record::default() }
}
