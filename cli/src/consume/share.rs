//! Reads as a member of a share group, and acknowledges what was printed.
//!
//! Other members may get some of the records, so this one cannot tell by itself when `--exit-at-end` is reached. It
//! regularly asks the broker for the group's start offsets instead.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use krafka::admin::{AdminClient, ListOffsetsOptions};
use krafka::share_consumer::{AcknowledgementMode, AcquireMode, ShareConsumer};
use krafka::{ConsumerRecord, Kafka, KrafkaError};
use lockgate_client::admin::{GroupKind, OffsetSpec, TopicPartition};
use lockgate_client::{Admin, ErrorCode};

use super::{ConsumeArgs, POLL_TIMEOUT, Printer, RecordSource};
use crate::failure::{CliError, CliResult, ItemErrors};
use crate::offsets::offsets;
use crate::records::Offsets;
use crate::unreadable::ReadCheck;

/// As in Kafka's clients.
const MAX_POLL_RECORDS: u16 = 500;
/// Kafka stores a start offset only with the first acknowledgement. So a partition without a start offset counts as read
/// to its end if no record has come for this long.
const IDLE_WITHOUT_START: Duration = Duration::from_secs(10);
const END_CHECK_INTERVAL: Duration = POLL_TIMEOUT;
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Acknowledgement {
    /// They are done
    Accept,
    /// They are delivered again, up to the group's limit of deliveries
    Release,
    /// They are not delivered again, and go to the group's dead letter topic if it has one
    Reject,
}

pub(super) struct ShareReader {
    admin: Admin,
    consumer: ShareConsumer,
    /// Creates the admin client for [`follow_leaders`], which shares its cache of partition leaders with `consumer`.
    kafka: Kafka,
    /// Finds out whether polls are empty because a topic was deleted or may no longer be read.
    read_check: ReadCheck,
    group: String,
    acknowledgement: Acknowledgement,
    /// `None` without `--exit-at-end`.
    ends_at_start: Option<Offsets>,
    next_end_check: Instant,
    /// Since when this member has had partitions and got no record.
    idle_since: Instant,
}

impl ShareReader {
    pub(super) async fn start(
        args: &ConsumeArgs,
        group: &str,
        admin: Admin,
        read_check: ReadCheck,
        partitions: &[TopicPartition],
    ) -> CliResult<Self> {
        let ends_at_start =
            if args.exit_at_end { Some(offsets(&admin, partitions, OffsetSpec::Latest).await?) } else { None };
        if args.from_beginning {
            start_at_beginning(&admin, group, partitions).await?;
        }

        let kafka = admin.kafka().await?;
        let builder = kafka.share_consumer(group).metrics_push(false);
        let mut builder = builder.acknowledgement_mode(AcknowledgementMode::Explicit);
        if let Some(count) = args.max_messages {
            // Acquire no more records than needed: each acquisition counts against the record's delivery limit.
            let count = u16::try_from(count).unwrap_or(u16::MAX).clamp(1, MAX_POLL_RECORDS);
            builder = builder.acquire_mode(AcquireMode::RecordLimit).max_poll_records(count.into());
        }

        let join_error = |error| CliError::from(admin.krafka_error("joining the share group", &error));
        let consumer = builder.build().await.map_err(join_error)?;
        consumer.subscribe(&args.topics).await.map_err(join_error)?;

        let now = Instant::now();
        Ok(Self {
            admin,
            consumer,
            kafka,
            read_check,
            group: group.to_owned(),
            acknowledgement: args.acknowledge.unwrap_or(Acknowledgement::Accept),
            ends_at_start,
            next_end_check: now,
            idle_since: now,
        })
    }

    pub(super) async fn run(mut self, printer: Printer<'_>) -> CliResult {
        let leader_task = tokio::spawn(follow_leaders(self.kafka.admin(), self.consumer.clone()));
        let print_result = printer.print_all(&mut self).await;
        leader_task.abort();

        // Releases the records that were not printed and leaves the group, also after an error.
        let close_result = self.consumer.close().await;
        let leave_result = close_result.map_err(|error| self.admin.krafka_error("leaving the group", &error).into());
        super::result_after_leaving(print_result, leave_result)
    }

    /// Notes the acknowledgement of each record in the consumer, whose next commit sends them. Returns the errors.
    fn mark_acknowledged(&self, records: &[ConsumerRecord]) -> Vec<KrafkaError> {
        let mut errors = Vec::new();
        for record in records {
            let result = match self.acknowledgement {
                Acknowledgement::Accept => self.consumer.ack(record),
                Acknowledgement::Release => self.consumer.release(record),
                Acknowledgement::Reject => self.consumer.reject(record),
            };
            if let Err(error) = result {
                errors.push(error);
            }
        }
        errors
    }

    async fn acknowledge(&self, records: &[ConsumerRecord]) -> CliResult {
        if records.is_empty() {
            return Ok(());
        }

        let mut errors = self.mark_acknowledged(records);
        let to_client_error = |error: &KrafkaError| self.admin.krafka_error("acknowledging records", error);
        let commit_results = self.consumer.commit().await.map_err(|error| to_client_error(&error))?;
        errors.extend(commit_results.into_values().filter_map(Result::err));

        if let Some(error) = errors.first().map(to_client_error) {
            if error.is_denied() {
                return Err(error.into());
            }
            // Other errors, such as an expired lock or a changed leader, only cause another delivery, so reading goes on.
            eprintln!("lockgate: warning: printed records may be delivered again: {error}");
        }
        Ok(())
    }

    /// Returns whether `--exit-at-end` ends the command now.
    async fn check_end_if_due(&mut self) -> CliResult<bool> {
        let Some(ends_at_start) = &self.ends_at_start else { return Ok(false) };
        if Instant::now() < self.next_end_check {
            return Ok(false);
        }

        self.next_end_check = Instant::now() + END_CHECK_INTERVAL;
        self.is_at_end(ends_at_start).await
    }

    /// Polls in a task, and so with `--max-messages` on the one worker thread that also runs the consumer's own tasks.
    /// On another thread, those could fetch again while the poll ends, and acquire more records than wanted.
    async fn poll_on_worker(&self) -> CliResult<Vec<ConsumerRecord>> {
        let consumer = self.consumer.clone();
        let poll_task = tokio::spawn(async move { consumer.poll(POLL_TIMEOUT).await });
        let poll_result = poll_task.await.expect("a poll does not panic");
        poll_result.map_err(|error| self.admin.krafka_error("reading", &error).into())
    }

    /// Asks the broker whether the whole group is done with the records before `ends_at_start`.
    async fn is_at_end(&self, ends_at_start: &Offsets) -> CliResult<bool> {
        let group_offsets = match self.admin.share_group_offsets(&self.group).await {
            Ok(group_offsets) => group_offsets,
            Err(error) if error.is_transient() => return Ok(false),
            Err(error) => return Err(error.into()),
        };

        for (partition, &end_offset) in ends_at_start {
            let is_done = match group_offsets.get(partition) {
                // A lag of 0 means that the group has no record left to process.
                Some(Ok(offset)) => offset.start >= end_offset || offset.lag == Some(0),
                // The broker cannot report this partition now. The next check asks again.
                Some(Err(_)) => false,
                // The group has no start offset in this partition yet.
                None => end_offset == 0 || self.idle_since.elapsed() >= IDLE_WITHOUT_START,
            };
            if !is_done {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl RecordSource for ShareReader {
    async fn next_records(&mut self) -> CliResult<Option<Vec<ConsumerRecord>>> {
        let is_finished = self.check_end_if_due().await?;
        if is_finished {
            return Ok(None);
        }

        let records = self.poll_on_worker().await?;
        // Waiting for an assignment does not count as being idle.
        if !records.is_empty() || self.consumer.assignment().is_empty() {
            self.idle_since = Instant::now();
        }
        if records.is_empty() {
            self.read_check.check_after_empty_poll(&self.admin).await?;
        }
        Ok(Some(records))
    }

    async fn settle(&self, printed: &[ConsumerRecord], _unprinted: &[ConsumerRecord]) -> CliResult {
        self.acknowledge(printed).await
    }
}

/// Keeps the cache of partition leaders fresh. krafka's share consumer stops fetching from a partition without a known
/// leader, and never looks the leader up again. Sending ListOffsets makes krafka look up missing and wrong leaders.
async fn follow_leaders(client: AdminClient, consumer: ShareConsumer) {
    loop {
        tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        let mut queries = Vec::new();
        for (topic, partitions) in consumer.assignment() {
            for partition in partitions {
                queries.push((
                    krafka::consumer::TopicPartition::new(&topic, partition),
                    krafka::admin::OffsetSpec::Latest,
                ));
            }
        }

        // The response is not needed, and `ReadCheck` reports a partition that cannot be read.
        let _ = client.list_offsets(queries, ListOffsetsOptions::default()).await;
    }
}

/// Sets the group's start offset to the log start offset, in the partitions where it has none. Unlike a member of a
/// consumer group, a member of a share group has no reset policy of its own.
async fn start_at_beginning(admin: &Admin, group: &str, partitions: &[TopicPartition]) -> CliResult {
    let group_offsets = match admin.share_group_offsets(group).await {
        Ok(group_offsets) => group_offsets,
        Err(error) if error.is_not_found() => Default::default(),
        Err(error) => return Err(error.into()),
    };
    let partitions_without_start: Vec<_> =
        partitions.iter().filter(|partition| !group_offsets.contains_key(partition)).cloned().collect();
    if partitions_without_start.is_empty() {
        return Ok(());
    }

    let log_starts = offsets(admin, &partitions_without_start, OffsetSpec::Earliest).await?;
    match admin.set_group_offsets(group, GroupKind::Share, &log_starts).await {
        Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => eprintln!(
            "lockgate: warning: --from-beginning has no effect while the share group {group} has members; its config \
             share.auto.offset.reset decides where it starts"
        ),
        Err(error) => return Err(error.into()),
        Ok(results) => {
            ItemErrors::all(results)?;
        }
    }
    Ok(())
}
