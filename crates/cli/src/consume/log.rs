//! Reads partitions in order: alone, or as a member of a consumer group.
//!
//! The *period* is the time between `--since` and `--until`. An *end* is an end offset: the first offset not to be read.
//! Reading is finished when all partitions have reached their ends. Two flags give a partition an end:
//!
//! | flag | field | known |
//! | --- | --- | --- |
//! | `--exit-at-end` | `first_ends` | from the start |
//! | `--until` | `period_ends` | when a record after the period is read, or when the clock passes the period |
//!
//! The lower end counts. If a partition ended at 500 when the command started, and its first record after the period has
//! offset 420, reading stops at 420. Without either flag, reading never finishes.
//!
//! Only `period_ends` also holds records back. Records beyond `first_ends` are printed if a poll returns them.
//!
//! A transaction that stays open before an end also finishes its partition. The command then says what it has not read.

use std::collections::BTreeMap;
use std::time::Duration;

use krafka::consumer::{AutoOffsetReset, Consumer};
use krafka::{ConsumerRecord, KrafkaError};
use lockgate_client::admin::{OffsetSpec, OutOfRange, TopicPartition};
use lockgate_client::{Admin, IsolationLevel};
use lockgate_common::clock::{Clock, SystemClock};

use super::open_transactions::OpenTransactions;
use super::period::Period;
use super::{ConsumeArgs, POLL_TIMEOUT, Printer, RecordSource, partition_of};
use crate::append_times::AppendTimes;
use crate::config::warn;
use crate::failure::{CliError, CliResult};
use crate::offsets::offsets;
use crate::unreadable::ReadCheck;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

pub(super) struct LogReader {
    admin: Admin,
    pub(super) consumer: Consumer,
    /// Asks the brokers why polls are empty, because the consumer retries after errors without reporting them.
    read_check: ReadCheck,
    partitions: Vec<TopicPartition>,
    /// `None` for `read_uncommitted`.
    open_transactions: Option<OpenTransactions>,
    period: Period,
    /// `None` without a period.
    append_times: Option<AppendTimes>,
    /// The end offsets when the command started. `None` without `--exit-at-end`.
    first_ends: Option<Offsets>,
    /// The first offset after the period. A partition is added when that offset becomes known.
    period_ends: Offsets,
}

impl LogReader {
    pub(super) async fn start(
        args: &ConsumeArgs,
        chosen_isolation: Option<IsolationLevel>,
        period: Period,
        admin: Admin,
        read_check: ReadCheck,
        partitions: Vec<TopicPartition>,
    ) -> CliResult<Self> {
        let isolation = chosen_isolation.unwrap_or(IsolationLevel::ReadCommitted);
        let open_transactions = match isolation {
            IsolationLevel::ReadCommitted => Some(OpenTransactions::new(chosen_isolation.is_some())),
            IsolationLevel::ReadUncommitted => None,
        };
        let first_ends =
            if args.exit_at_end { Some(offsets(&admin, &partitions, OffsetSpec::Latest).await?) } else { None };
        let consumer = consumer(args, isolation, &admin).await?;
        let mut reader = Self {
            append_times: args.has_period().then(|| AppendTimes::new(admin.clone())),
            admin,
            consumer,
            read_check,
            partitions,
            open_transactions,
            period,
            first_ends,
            period_ends: Offsets::new(),
        };

        // Without a group, the reader chooses its partitions and start offsets itself. A member gets them from its group.
        if args.group.is_none() {
            reader.assign().await?;
            let starts = reader.starts(args).await?;
            reader.seek(&starts).await?;
        }
        Ok(reader)
    }

    async fn assign(&self) -> CliResult {
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for TopicPartition { topic, partition } in &self.partitions {
            by_topic.entry(topic).or_default().push(*partition);
        }

        for (topic, partitions) in by_topic {
            self.consumer
                .assign(topic, partitions)
                .await
                .map_err(|error| self.admin.krafka_error("starting the consumer", &error))?;
        }
        Ok(())
    }

    /// The start offset of each partition.
    async fn starts(&mut self, args: &ConsumeArgs) -> CliResult<Offsets> {
        match args.offset {
            // A negative offset asks for the last records of each partition.
            Some(offset) if offset < 0 => self.starts_of_last_records(offset.saturating_neg()).await,
            Some(offset) => self.starts_nearest_to(offset).await,
            None => self.offsets(self.start_spec(args)).await,
        }
    }

    /// Where reading starts without `--offset`.
    fn start_spec(&self, args: &ConsumeArgs) -> OffsetSpec {
        if let Some(since) = self.period.since {
            OffsetSpec::AtTime(since)
        } else if args.from_beginning || args.until.is_some() {
            OffsetSpec::Earliest
        } else {
            OffsetSpec::Latest
        }
    }

    async fn starts_of_last_records(&mut self, count: i64) -> CliResult<Offsets> {
        let log_starts = self.offsets(OffsetSpec::Earliest).await?;
        let readable_end = if self.open_transactions.is_some() { OffsetSpec::LastStable } else { OffsetSpec::Latest };
        let ends = self.offsets(readable_end).await?;
        self.find_last_records(count, &log_starts, ends).await
    }

    /// Returns `offset` for each partition. Where it is out of range, prints a note and takes the nearest valid offset.
    async fn starts_nearest_to(&self, offset: i64) -> CliResult<Offsets> {
        let log_starts = self.offsets(OffsetSpec::Earliest).await?;
        let mut starts = Offsets::new();
        for (partition, end) in self.offsets(OffsetSpec::Latest).await? {
            let first = log_starts.get(&partition).copied().unwrap_or(0).min(end);
            let start = offset.clamp(first, end);
            if start != offset {
                eprintln!("lockgate: {partition} {}; starting at {start}", OutOfRange { wanted: offset, first, end });
            }
            starts.insert(partition, start);
        }
        Ok(starts)
    }

    /// Asks the brokers for this kind of offset in all of the reader's partitions.
    async fn offsets(&self, spec: OffsetSpec) -> CliResult<Offsets> {
        offsets(&self.admin, &self.partitions, spec).await
    }

    /// Continues at these offsets, also in paused partitions.
    pub(super) async fn seek(&self, offsets: &Offsets) -> CliResult {
        for (TopicPartition { topic, partition }, offset) in offsets {
            self.consumer
                .seek(topic, *partition, *offset)
                .await
                .map_err(|error| self.admin.krafka_error("seeking to a record", &error))?;
            self.consumer.resume(topic, &[*partition]).await;
        }
        Ok(())
    }

    /// Pauses the partitions at these offsets. The seek drops records that were fetched ahead, which would otherwise
    /// stay in the buffer and keep other partitions from being read.
    pub(super) async fn pause_at(&self, offsets: &Offsets) -> CliResult {
        self.seek(offsets).await?;
        for TopicPartition { topic, partition } in offsets.keys() {
            self.consumer.pause(topic, &[*partition]).await;
        }
        Ok(())
    }

    pub(super) async fn run(mut self, printer: Printer<'_>) -> CliResult {
        let print_result = printer.print_all(&mut self).await;
        // Commits the printed records and leaves the group, also after an error.
        let close_result = self.consumer.close().await;
        print_result?;
        close_result.map_err(|error| self.admin.krafka_error("leaving the group", &error).into())
    }

    /// Completes `period_ends` once the period is over. Before that, more records of the period may arrive.
    async fn look_up_period_ends(&mut self) -> CliResult {
        let Some(until) = self.period.until else { return Ok(()) };

        let has_unknown_ends = self.period_ends.len() < self.partitions.len();
        if has_unknown_ends && self.period.has_ended(SystemClock.now_ms()) {
            // The period ends at the first record after it, and at the latest where the partition now ends.
            let first_after_period = self.offsets(OffsetSpec::AtTime(until)).await?;
            keep_lower(&mut self.period_ends, &first_after_period);

            let present_ends = self.offsets(OffsetSpec::Latest).await?;
            keep_lower(&mut self.period_ends, &present_ends);
        }
        Ok(())
    }

    /// Ends and pauses each partition at the first of these records that is after the period, if there is one.
    async fn end_partitions_past_period(&mut self, records: &[ConsumerRecord]) -> CliResult {
        let period = self.period;
        let records_after_period = records.iter().filter(|record| period.has_ended(record.timestamp));
        let new_ends = first_offsets(records_after_period);
        keep_lower(&mut self.period_ends, &new_ends);
        self.pause_at(&new_ends).await
    }

    /// Whether `--exit-at-end` or `--until` ends the command now.
    async fn is_at_end(&mut self) -> bool {
        let ends = self.lowest_ends();
        if let Some(transactions) = &mut self.open_transactions {
            transactions.check(&self.admin, &self.partitions, ends.as_ref()).await;
        }

        let Some(mut ends) = ends else { return false };
        if let Some(transactions) = &self.open_transactions {
            keep_lower(&mut ends, &transactions.blocking());
        }
        at_end(&self.consumer, &ends).await
    }

    /// Names the partitions that an open transaction has kept from their ends. Fails unless the user expects that.
    async fn report_unread(&self) -> CliResult {
        let Some(transactions) = &self.open_transactions else { return Ok(()) };

        let mut lines = Vec::new();
        for (partition, end) in self.lowest_ends().unwrap_or_default() {
            if let Some(position) = self.consumer.position(&partition.topic, partition.partition).await
                && position < end
            {
                lines.push(format!(
                    "{partition} was read only up to offset {position} of {end}, because a transaction is open there."
                ));
            }
        }

        if transactions.is_expected || lines.is_empty() {
            warn(lines);
            return Ok(());
        }
        lines.push(
            "Try again when it has ended; see `lockgate transaction list`. --isolation-level read_committed accepts \
             this end, and read_uncommitted reads past it."
                .to_owned(),
        );
        Err(CliError::Items(lines))
    }

    /// The lower of each partition's ends in `first_ends` and `period_ends`. `None` while a partition has neither.
    fn lowest_ends(&self) -> Option<Offsets> {
        let mut ends = self.first_ends.clone().unwrap_or_default();
        keep_lower(&mut ends, &self.period_ends);
        let are_all_ends_known = ends.len() == self.partitions.len();
        are_all_ends_known.then_some(ends)
    }

    fn is_in_period(&self, record: &ConsumerRecord) -> bool {
        // Timestamps need not ascend, so a record after the start offset may still be from before the period.
        let is_too_early = !self.period.has_begun(record.timestamp);
        !is_too_early && is_before_end(record, &self.period_ends)
    }

    /// The next records. May be empty.
    pub(super) async fn poll(&mut self, timeout: Duration) -> CliResult<Vec<ConsumerRecord>> {
        match self.consumer.poll(timeout).await {
            Ok(records) if records.is_empty() => {
                self.read_check.check_after_empty_poll(&self.admin).await?;
                Ok(records)
            }
            Ok(records) => Ok(records),
            Err(KrafkaError::NoOffset { partitions }) => {
                // The positions in these partitions no longer exist.
                self.skip_deleted(partitions).await?;
                Ok(Vec::new())
            }
            Err(error) => Err(self.admin.krafka_error("reading", &error).into()),
        }
    }

    /// Continues at the first existing records, if retention has deleted the next ones.
    async fn skip_deleted(&self, partitions: Vec<(String, i32)>) -> CliResult {
        let partitions: Vec<_> =
            partitions.into_iter().map(|(topic, partition)| TopicPartition { topic, partition }).collect();
        let log_starts = offsets(&self.admin, &partitions, OffsetSpec::Earliest).await?;
        for (partition, log_start) in &log_starts {
            eprintln!("lockgate: records of {partition} were deleted before they were read; continuing at {log_start}");
        }
        self.seek(&log_starts).await
    }
}

impl RecordSource for LogReader {
    async fn next_records(&mut self) -> CliResult<Option<Vec<ConsumerRecord>>> {
        self.look_up_period_ends().await?;
        if self.is_at_end().await {
            self.report_unread().await?;
            return Ok(None);
        }

        let mut records = self.poll(POLL_TIMEOUT).await?;
        if let Some(append_times) = &mut self.append_times {
            append_times.correct(&mut records).await?;
        }
        self.end_partitions_past_period(&records).await?;
        records.retain(|record| self.is_in_period(record));
        Ok(Some(records))
    }

    /// Moves back to the first records that were not printed, so that only printed ones are committed.
    async fn settle(&self, _printed: &[ConsumerRecord], unprinted: &[ConsumerRecord]) -> CliResult {
        self.seek(&first_offsets(unprinted.iter())).await
    }
}

/// Whether the record is before the end of its partition. That is also the case if the partition has no end yet.
fn is_before_end(record: &ConsumerRecord, ends: &Offsets) -> bool {
    // This shortcut saves building the key for each record.
    if ends.is_empty() {
        return true;
    }
    match ends.get(&partition_of(record)) {
        Some(&end) => record.offset < end,
        None => true,
    }
}

/// The offset of the first of these records in each partition.
fn first_offsets<'a>(records: impl Iterator<Item = &'a ConsumerRecord>) -> Offsets {
    let mut offsets = Offsets::new();
    for record in records {
        offsets.entry(partition_of(record)).or_insert(record.offset);
    }
    offsets
}

/// Merges `others` into `offsets`. Where both have a partition, the lower offset stays.
fn keep_lower(offsets: &mut Offsets, others: &Offsets) {
    for (partition, other) in others {
        let offset = offsets.entry(partition.clone()).or_insert(*other);
        *offset = (*offset).min(*other);
    }
}

/// Builds a consumer of krafka, the Kafka client library. With `--group` it subscribes to the topics, and commits by itself.
async fn consumer(args: &ConsumeArgs, isolation: IsolationLevel, admin: &Admin) -> CliResult<Consumer> {
    let start_error = |error| CliError::from(admin.krafka_error("starting the consumer", &error));
    let isolation = match isolation {
        IsolationLevel::ReadUncommitted => krafka::consumer::IsolationLevel::ReadUncommitted,
        IsolationLevel::ReadCommitted => krafka::consumer::IsolationLevel::ReadCommitted,
    };

    let kafka = admin.kafka().await?;
    let Some(group) = &args.group else {
        // No reset policy, so that krafka reports deleted records as `NoOffset`, which `LogReader::poll` handles.
        let builder = kafka.consumer_without_group().auto_offset_reset(AutoOffsetReset::None).enable_auto_commit(false);
        return builder.isolation_level(isolation).metrics_push(false).build().await.map_err(start_error);
    };

    let reset = if args.from_beginning { AutoOffsetReset::Earliest } else { AutoOffsetReset::Latest };
    let builder = kafka.consumer(group).auto_offset_reset(reset).enable_auto_commit(true);
    let consumer = builder.isolation_level(isolation).metrics_push(false).build().await.map_err(start_error)?;
    consumer.subscribe(&args.topics).await.map_err(start_error)?;
    Ok(consumer)
}

/// Whether all assigned partitions are read up to `ends`. False while a group member has no partitions.
pub(crate) async fn at_end(consumer: &Consumer, ends: &Offsets) -> bool {
    let mut has_partitions = false;
    for (topic, partitions) in consumer.assignment().await {
        for partition in partitions {
            has_partitions = true;
            let key = TopicPartition { topic: topic.clone(), partition };
            let end = ends.get(&key).copied().unwrap_or(0);
            // A partition without a position has not been read, so it is at its end only if the end offset is 0.
            let position = consumer.position(&topic, partition).await.unwrap_or(0);
            if position < end {
                return false;
            }
        }
    }
    has_partitions
}
