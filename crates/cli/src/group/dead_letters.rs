//! `lockgate group resend-dead-letters`, and the waiting dead letters in `describe`.
//!
//! When a share group gives up on a record, the broker writes a *dead letter*, or *letter*, to the group's dead letter
//! topic. Its headers name the record's topic, partition and group, and it may have a copy of the key and the value.
//! [`Letters`] reads that topic, and [`Resend`] writes the copies back to the original topic.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use krafka::consumer::{AutoOffsetReset, Consumer};
use krafka::producer::{Acks, DeliveryHandle, Producer, Record};
use krafka::{ConsumerRecord, KrafkaError};
use lockgate_client::Admin;
use lockgate_client::admin::{ConfigResource, Group, GroupKind, OffsetSpec, TopicPartition, WaitingLetters};
use lockgate_client::time_argument::RecordTime;
use serde::Serialize;

use crate::append_times::AppendTimes;
use crate::consume::{POLL_TIMEOUT, at_end};
use crate::failure::{CliError, CliResult, ItemErrors};
use crate::input::confirm;
use crate::offsets::{ALL_PARTITIONS, offsets, partitions, time_ms};
use crate::output::{Output, Table};
use crate::produce::RECORD_BYTES;
use crate::refused::explain_refusal;
use crate::unacknowledged::DeliveryWatch;
use crate::unreadable::ReadCheck;

/// The group config that names the dead letter topic.
const TOPIC_CONFIG: &str = "errors.deadletterqueue.topic.name";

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

/// How many dead letters were resent, and how many were skipped for each [`SkipReason`].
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
        Some(start_producer(admin, topic).await?)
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

async fn start_producer(admin: &Admin, topic: &str) -> CliResult<Producer> {
    let builder = admin.kafka().await?.producer().acks(Acks::All).idempotent(true).metrics_push(false);
    let result = builder.buffer_memory(RECORD_BYTES).max_request_size(RECORD_BYTES).build().await;
    result.map_err(|error| admin.krafka_error(&format!("writing to {topic}"), &error).into())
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

/// The dead letter topic in the group's configs.
async fn configured_topic(admin: &Admin, group: &str) -> CliResult<String> {
    let ask_for_topic = |reason: String| CliError::Text(format!("{reason} Name the dead letter topic with --from."));
    let mut results = admin.describe_config_values(&[ConfigResource::Group(group.to_owned())]).await?;
    let entries = match results.pop() {
        Some((_resource, result)) => {
            result.map_err(|error| ask_for_topic(format!("configs of group {group}: {error}")))?
        }
        None => Vec::new(),
    };

    let topic = entries.into_iter().find(|entry| entry.name == TOPIC_CONFIG).and_then(|entry| entry.value);
    match topic {
        Some(topic) if !topic.is_empty() => Ok(topic),
        _ => Err(ask_for_topic(format!("The group {group} has no {TOPIC_CONFIG}."))),
    }
}

/// Reads a dead letter topic up to the end offsets that it had when it was opened. A resent record may fail again and
/// get a new letter, which must not be resent in the same run.
struct Letters<'a> {
    admin: &'a Admin,
    consumer: Consumer,
    /// Finds out whether polls are empty because the topic was deleted or may no longer be read.
    read_check: ReadCheck,
    append_times: AppendTimes,
    /// Letters with an earlier timestamp (ms) are left out.
    since: Option<i64>,
    /// The end offsets at the time of opening.
    ends: BTreeMap<TopicPartition, i64>,
}

impl<'a> Letters<'a> {
    async fn open(admin: &'a Admin, topic: &str, since: Option<i64>) -> CliResult<Self> {
        let failed = |error: KrafkaError| admin.krafka_error(&format!("reading {topic}"), &error);
        let partitions = partitions(admin, &[topic.to_owned()], ALL_PARTITIONS).await?;
        let read_check = ReadCheck::start(admin, partitions.clone()).await?;
        let ends = offsets(admin, &partitions, OffsetSpec::Latest).await?;
        let starts = offsets(admin, &partitions, since.map_or(OffsetSpec::Earliest, OffsetSpec::AtTime)).await?;

        // Without a reset policy, letters that retention deletes meanwhile are an error and not a silent gap.
        let builder = admin.kafka().await?.consumer_without_group().auto_offset_reset(AutoOffsetReset::None);
        let consumer = builder.enable_auto_commit(false).metrics_push(false).build().await.map_err(failed)?;
        let indexes: Vec<_> = partitions.iter().map(|partition| partition.partition).collect();
        consumer.assign(topic, indexes).await.map_err(failed)?;
        for (TopicPartition { topic, partition }, start) in &starts {
            consumer.seek(topic, *partition, *start).await.map_err(failed)?;
        }
        Ok(Self { admin, consumer, read_check, append_times: AppendTimes::new(admin.clone()), since, ends })
    }

    /// Polls once, which may return no letters. Returns `None` when all partitions are read up to their end offsets.
    async fn next(&mut self) -> CliResult<Option<Vec<ConsumerRecord>>> {
        if at_end(&self.consumer, &self.ends).await {
            return Ok(None);
        }

        let poll_result = self.consumer.poll(POLL_TIMEOUT).await;
        let mut letters = poll_result.map_err(|error| self.admin.krafka_error("reading dead letters", &error))?;
        if letters.is_empty() {
            self.read_check.check_after_empty_poll(self.admin).await?;
        }

        if self.since.is_some() {
            self.append_times.correct(&mut letters).await?;
        }
        letters.retain(|letter| self.is_in_range(letter));
        Ok(Some(letters))
    }

    /// Whether the letter was written before the topic was opened, and is not older than `--since`.
    fn is_in_range(&self, letter: &ConsumerRecord) -> bool {
        let partition = TopicPartition::new(&letter.topic, letter.partition);
        let Some(&end_offset) = self.ends.get(&partition) else { return false };
        letter.offset < end_offset && self.since.is_none_or(|since_ms| letter.timestamp >= since_ms)
    }
}

/// Why a letter is not resent.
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

/// A letter whose record was passed to the producer.
struct Delivery<'a> {
    letter: &'a ConsumerRecord,
    enqueue_result: krafka::Result<DeliveryHandle>,
}

/// Sends the records in dead letters back to their topic, and counts them.
struct Resend<'a> {
    admin: &'a Admin,
    args: &'a ResendArgs,
    /// The number of partitions of the topic that gets the records.
    partition_count: i32,
    /// `None` in a dry run.
    producer: Option<Producer>,
    counts: Counts,
}

impl Resend<'_> {
    async fn send_all(&mut self, letters: &mut Letters<'_>) -> CliResult {
        let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
        loop {
            let next = tokio::select! {
                biased;
                _ = &mut interrupt => return Err(CliError::Interrupted),
                next = letters.next() => next?,
            };
            let Some(batch) = next else { return Ok(()) };
            self.send(&batch).await?;
        }
    }

    /// Resends these letters, except those that have a [`SkipReason`].
    async fn send(&mut self, letters: &[ConsumerRecord]) -> CliResult {
        let mut deliveries = Vec::new();
        for letter in letters {
            if let Some(reason) = self.reason_to_skip(letter) {
                self.counts.count_skipped(reason);
            } else if let Some(producer) = &self.producer {
                let enqueue_result = producer.enqueue(self.record_in(letter)).await;
                deliveries.push(Delivery { letter, enqueue_result });
            } else {
                // A dry run only counts.
                self.counts.sent += 1;
            }
        }
        self.await_deliveries(deliveries).await
    }

    /// Returns the first failure, but awaits all deliveries before, so that every sent record is counted.
    async fn await_deliveries(&mut self, deliveries: Vec<Delivery<'_>>) -> CliResult {
        let mut watch = DeliveryWatch::new(self.admin, Duration::ZERO);
        let mut first_failure = None;
        for Delivery { letter, enqueue_result } in deliveries {
            let delivery_result = match enqueue_result {
                Ok(handle) => watch.wait(handle).await,
                Err(error) => Err(error),
            };
            match delivery_result {
                Ok(_) => self.counts.sent += 1,
                Err(error) if first_failure.is_none() => first_failure = Some((letter, error)),
                Err(_) => {}
            }
        }

        match first_failure {
            Some((letter, error)) => Err(self.explain_failure(letter, &error).await),
            None => Ok(()),
        }
    }

    async fn explain_failure(&self, letter: &ConsumerRecord, error: &KrafkaError) -> CliError {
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

    /// The record that a letter has a copy of. Its topic comes from `--topic` and never from a header, because anyone
    /// who may write to the dead letter topic can forge headers.
    fn record_in(&self, letter: &ConsumerRecord) -> Record {
        let placeholder_value = "";
        let mut record = Record::new(self.args.topic.clone(), placeholder_value);
        record.key = letter.key.clone();
        record.value = letter.value.clone();
        // Keep the original partition, because the record's producer may have had another partitioner.
        let partition = letter.header_str("__dlq.errors.partition").and_then(|index| index.parse().ok());
        record.partition = partition.filter(|index| (0..self.partition_count).contains(index));
        record
    }
}
