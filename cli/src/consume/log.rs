//! Reads partitions in order: alone, or as a member of a consumer group.
//!
//! Reading is finished when all partitions have reached their ends. Two flags give a partition an end:
//!
//! | flag | field | known |
//! | --- | --- | --- |
//! | `--exit-at-end` | `ends_at_start` | from the start |
//! | `--until` | `period_ends` | when a record after the period is read, or when the clock passes the period |
//!
//! The lower end counts. If a partition ended at 500 when the command started, and its first record after the period has
//! offset 420, reading stops at 420. Without either flag, reading never finishes.
//!
//! A transaction that stays open before an end also finishes its partition. The command then says what it has not read.

use std::time::Duration;

use krafka::ConsumerRecord;
use lockgate_client::admin::{OffsetSpec, OutOfRange, TopicPartition};
use lockgate_client::{Admin, IsolationLevel};
use lockgate_common::clock::{Clock, SystemClock};

use super::last_records::find_last_records;
use super::member::Member;
use super::open_transactions::OpenTransactions;
use super::period::Period;
use super::{ConsumeArgs, POLL_TIMEOUT, Printer, RecordSource, partition_of, result_after_leaving};
use crate::failure::{CliError, CliResult};
use crate::offsets::offsets;
use crate::output::warn;
use crate::records::{Offsets, OnDeleted, Reader};

/// Time that one poll takes while a member waits for its partitions.
const JOIN_POLL_TIMEOUT: Duration = Duration::from_millis(20);

pub(super) struct LogReader {
    admin: Admin,
    reader: Reader,
    member: Option<Member>,
    partitions: Vec<TopicPartition>,
    /// `None` for `read_uncommitted`.
    open_transactions: Option<OpenTransactions>,
    period: Period,
    /// `None` without `--exit-at-end`.
    ends_at_start: Option<Offsets>,
    /// The first offset after the period. A partition is added when that offset becomes known.
    period_ends: Offsets,
}

impl LogReader {
    pub(super) async fn start(
        args: &ConsumeArgs,
        chosen_isolation: Option<IsolationLevel>,
        period: Period,
        admin: Admin,
        partitions: Vec<TopicPartition>,
    ) -> CliResult<Self> {
        let isolation = chosen_isolation.unwrap_or(IsolationLevel::ReadCommitted);
        let open_transactions = match isolation {
            IsolationLevel::ReadCommitted => Some(OpenTransactions::new(chosen_isolation.is_some())),
            IsolationLevel::ReadUncommitted => None,
        };
        let ends_at_start =
            if args.exit_at_end { Some(offsets(&admin, &partitions, OffsetSpec::Latest).await?) } else { None };
        let member = match &args.group {
            Some(group) => Some(Member::join(&admin, group, args, isolation).await?),
            None => None,
        };
        let mut log_reader = Self {
            reader: Reader::new(&admin, isolation, OnDeleted::Skip),
            admin,
            member,
            partitions,
            open_transactions,
            period,
            ends_at_start,
            period_ends: Offsets::new(),
        };

        // Without a group, the reader chooses its partitions and start offsets itself. A member gets them from its group.
        if args.group.is_none() {
            let starts = log_reader.starts(args).await?;
            log_reader.reader.read_all(&starts, log_reader.ends_at_start.as_ref().unwrap_or(&Offsets::new()));
        }
        Ok(log_reader)
    }

    async fn starts(&mut self, args: &ConsumeArgs) -> CliResult<Offsets> {
        match args.offset {
            Some(offset) if offset < 0 => self.starts_of_last_records(offset.saturating_neg()).await,
            Some(offset) => self.starts_nearest_to(offset).await,
            None => self.offsets(self.start_spec(args)).await,
        }
    }

    fn start_spec(&self, args: &ConsumeArgs) -> OffsetSpec {
        if let Some(since) = self.period.since_ms {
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
        find_last_records(&mut self.reader, count, &log_starts, ends).await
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

    async fn offsets(&self, spec: OffsetSpec) -> CliResult<Offsets> {
        offsets(&self.admin, &self.partitions, spec).await
    }

    pub(super) async fn run(mut self, printer: Printer<'_>) -> CliResult {
        let print_result = printer.print_all(&mut self).await;
        let Some(member) = self.member else { return print_result };

        // Commits the printed records and leaves the group, also after an error.
        let leave_result = member.leave().await;
        result_after_leaving(print_result, leave_result)
    }

    /// Completes `period_ends` once the period is over. Before that, more records of the period may arrive.
    async fn look_up_period_ends(&mut self) -> CliResult {
        let Some(until) = self.period.until_ms else { return Ok(()) };

        let has_unknown_ends = self.period_ends.len() < self.partitions.len();
        if has_unknown_ends && self.period.has_ended(SystemClock.now_ms()) {
            // The period ends at the first record after it, and at the latest where the partition now ends.
            let first_after_period = self.offsets(OffsetSpec::AtTime(until)).await?;
            keep_lower(&mut self.period_ends, &first_after_period);

            let present_ends = self.offsets(OffsetSpec::Latest).await?;
            keep_lower(&mut self.period_ends, &present_ends);
            self.reader.end_at(&self.period_ends);
        }
        Ok(())
    }

    /// Ends each partition at the first of these records that is after the period, if there is one.
    fn end_partitions_past_period(&mut self, records: &[ConsumerRecord]) {
        let period = self.period;
        let records_after_period = records.iter().filter(|record| period.has_ended(record.timestamp));
        let new_ends = first_offsets(records_after_period);
        keep_lower(&mut self.period_ends, &new_ends);
        self.reader.end_at(&new_ends);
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
        self.reader.positions().all(|(partition, position)| ends.get(partition).is_none_or(|end| position >= *end))
    }

    /// Names the partitions that an open transaction has kept from their ends. Fails unless the user expects that.
    fn report_unread(&self) -> CliResult {
        let Some(transactions) = &self.open_transactions else { return Ok(()) };

        let ends = self.lowest_ends().unwrap_or_default();
        let mut lines = Vec::new();
        for (partition, position) in self.reader.positions() {
            if let Some(&end) = ends.get(partition)
                && position < end
            {
                lines.push(format!(
                    "{partition} was read only up to offset {position} of {end}, because a transaction is open there."
                ));
            }
        }

        if transactions.is_read_committed_chosen || lines.is_empty() {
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

    /// The lower of each partition's ends in `ends_at_start` and `period_ends`. `None` while a partition has neither.
    fn lowest_ends(&self) -> Option<Offsets> {
        let mut ends = self.ends_at_start.clone().unwrap_or_default();
        keep_lower(&mut ends, &self.period_ends);
        let are_all_ends_known = ends.len() == self.partitions.len();
        are_all_ends_known.then_some(ends)
    }

    fn is_in_period(&self, record: &ConsumerRecord) -> bool {
        // Timestamps need not ascend, so a record after the start offset may still be from before the period.
        let is_too_early = !self.period.has_begun(record.timestamp);
        !is_too_early && is_before_end(record, &self.period_ends)
    }
}

impl RecordSource for LogReader {
    async fn next_records(&mut self) -> CliResult<Option<Vec<ConsumerRecord>>> {
        let has_assignment = match &self.member {
            Some(member) => member.update(&mut self.reader, self.ends_at_start.as_ref()).await?,
            None => true,
        };
        self.look_up_period_ends().await?;
        if has_assignment && self.is_at_end().await {
            self.report_unread()?;
            return Ok(None);
        }

        let mut records = self.reader.poll(if has_assignment { POLL_TIMEOUT } else { JOIN_POLL_TIMEOUT }).await?;
        self.end_partitions_past_period(&records);
        records.retain(|record| self.is_in_period(record));
        Ok(Some(records))
    }

    async fn settle(&self, _printed: &[ConsumerRecord], unprinted: &[ConsumerRecord]) -> CliResult {
        let Some(member) = &self.member else { return Ok(()) };

        let mut offsets: Offsets =
            self.reader.positions().map(|(partition, position)| (partition.clone(), position)).collect();
        keep_lower(&mut offsets, &first_offsets(unprinted.iter()));
        member.store_offsets(offsets).await
    }
}

/// That is also the case if the partition has no end yet.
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
