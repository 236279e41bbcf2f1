//! One pass of a fetch over its partitions: reads the available records, and starts to load those that are only in the bucket.
//!
//! A response has limited room, so the partitions of a fetch session take turns: the next fetch starts after `last_served_position`, the
//! last partition that has returned records.
//!
//! Loads are limited too. Suppose that partitions 0 and 3 have returned records, and that 1 and 2 are cold, but only 1 got a
//! load. The next fetch would start at 4, and 2 would be passed over. So `last_served_position` is moved back from 3 to 1.

use kafka_protocol::ResponseError;
use lockgate_log::read_ahead::{ColdPartition, start_loads};
use lockgate_log::store::ColdRead;
use lockgate_log::{EpochEnd, FilteredFetch, IsolationLevel, LogBounds, LogError, Partition};
use lockgate_protocol::fetch::{AbortedTransaction, FetchedPartition};
use lockgate_services::clients::fetch_sessions::{FetchKey, FetchPosition};

use super::{FIRST_VERSION_WITH_EMPTY_BATCHES, FetchReader, ReadResult};

/// First version with the epoch of the client's last record, by which it learns that its log diverges (KIP-320).
const FIRST_VERSION_WITH_LAST_FETCHED_EPOCH: i16 = 12;
/// A leader epoch that passes every epoch check.
const ANY_EPOCH: i32 = -1;
const NO_ERROR: i16 = 0;

struct PartitionRead {
    fetched: FetchedPartition,
    cold: Option<ColdRead>,
    is_gap: bool,
}

impl PartitionRead {
    fn without_records(fetched: FetchedPartition) -> Self {
        Self { fetched, cold: None, is_gap: false }
    }
}

/// How much the response can still take.
#[derive(Clone, Copy)]
struct Room {
    bytes: usize,
    /// The first batch of a response may exceed the size limits, so that the consumer always makes progress.
    at_least_one_batch: bool,
}

impl ReadResult {
    fn room(&self, max_bytes: usize) -> Room {
        Room { bytes: max_bytes.saturating_sub(self.bytes + self.gap_bytes), at_least_one_batch: self.bytes == 0 }
    }

    /// Makes the session's next fetch start at position `at`, unless it would start earlier anyway.
    fn start_next_fetch_no_later_than(&mut self, at: usize) {
        if at == 0 {
            self.last_served_position = None;
        } else if self.next_fetch_start() > at {
            self.last_served_position = Some(at - 1);
        }
    }

    fn next_fetch_start(&self) -> usize {
        match self.last_served_position {
            Some(at) => at + 1,
            None => 0,
        }
    }

    /// Whether a partition has returned no records because they are not loaded yet.
    fn waits_for_bucket(&self, at: usize) -> bool {
        // `cold` is in the order of the plan.
        match self.cold.binary_search_by_key(&at, |cold| cold.at) {
            Ok(index) => self.cold[index].is_waiting(),
            Err(_) => false,
        }
    }

    /// Adds the read of the partition at position `at` to the response and to its totals.
    fn add_read(&mut self, at: usize, read: PartitionRead) {
        let PartitionRead { fetched, cold, is_gap } = read;
        if is_gap {
            self.gap_bytes += fetched.records.len();
        } else {
            self.bytes += fetched.records.len();
        }

        let has_records = !fetched.records.is_empty();
        if has_records {
            self.last_served_position = Some(at);
        }
        if let Some(read) = cold {
            self.cold.push(ColdPartition { at, next_offset: fetched.records.next_offset, has_records, read });
        }

        self.has_error_or_divergence |= fetched.error_code != NO_ERROR || fetched.diverging.is_some();
        self.partitions.push(fetched);
    }
}

impl FetchReader<'_> {
    /// Reads all partitions of the plan, except those that were at their end in `previous` and have not changed.
    pub(super) async fn read_partitions(&mut self, previous: ReadResult) -> ReadResult {
        self.find_partitions();

        let mut result = ReadResult { partitions: Vec::with_capacity(self.partitions.len()), ..ReadResult::default() };
        let mut previous_reads = previous.partitions.into_iter();
        for (at, (key, position)) in self.plan.partitions.iter().enumerate() {
            // A partition's subscription ends when the partition changes. If it is still subscribed, the previous read is still valid.
            let previous_read = previous_reads.next();
            if let Some(fetched) = previous_read
                && position.is_subscribed
                && self.is_at_end(at, &fetched)
            {
                result.partitions.push(fetched);
                continue;
            }

            let read = match &self.partitions[at] {
                Ok(partition) => {
                    let read = self.read_partition(partition, key, position, result.room(self.max_bytes)).await;
                    self.confirm_read(at, read)
                }
                Err(error) => self.unavailable_partition(at, error),
            };
            result.add_read(at, read);
        }

        self.read_ahead(&mut result);
        result
    }

    /// Passes a successful read on if this broker still has its lease. The lease's error takes precedence over that of
    /// the read.
    fn confirm_read(&self, at: usize, read: Result<PartitionRead, LogError>) -> PartitionRead {
        if let Err(lease_error) = self.check_lease(at) {
            return PartitionRead::without_records(self.partition_error(at, &lease_error));
        }
        read.unwrap_or_else(|error| PartitionRead::without_records(self.partition_error(at, &error)))
    }

    fn unavailable_partition(&self, at: usize, error: &LogError) -> PartitionRead {
        // For partitions that it does not have, Kafka returns an empty list of aborted transactions instead of none.
        let fetched = FetchedPartition { aborted: Some(Vec::new()), ..self.partition_error(at, error) };
        PartitionRead::without_records(fetched)
    }

    /// Starts loading the records of cold partitions from the bucket, and adjusts where the session's next fetch starts.
    fn read_ahead(&self, result: &mut ReadResult) {
        let start_load = |cold: &ColdPartition, bytes: usize| match &self.partitions[cold.at] {
            Ok(partition) => partition.read_ahead(cold.next_offset, bytes, &self.loaded),
            Err(_) => 0,
        };
        // This stops when enough bytes for the next response are on their way.
        let first_without_load = start_loads(&result.cold, self.max_bytes, start_load);

        // The first partition without a load has the next turn, unless records in memory did not fit into this response.
        if let Some(first_without_load) = first_without_load
            && !self.has_omitted_records(result)
        {
            result.start_next_fetch_no_later_than(first_without_load);
        }
    }

    /// Whether a partition after the last served one has records in memory, for which the response had no room.
    fn has_omitted_records(&self, result: &ReadResult) -> bool {
        result.partitions.iter().enumerate().skip(result.next_fetch_start()).any(|(at, fetched)| {
            let end_offset = match self.isolation {
                IsolationLevel::ReadUncommitted => fetched.high_watermark,
                IsolationLevel::ReadCommitted => fetched.last_stable,
            };
            let has_unread_records = self.plan.partitions[at].offset < end_offset;
            has_unread_records && !result.waits_for_bucket(at)
        })
    }

    /// Reads as much of one partition as `room` and the client's limit for the partition allow.
    async fn read_partition(
        &self,
        partition: &Partition,
        key: &FetchKey,
        position: &FetchPosition,
        room: Room,
    ) -> Result<PartitionRead, LogError> {
        partition.check_epoch(position.current_epoch)?;
        if let Some(diverging) = self.diverging_epoch(partition, position)? {
            let fetched = diverging_response(key.index, partition.bounds(), diverging);
            return Ok(PartitionRead::without_records(fetched));
        }

        let max_bytes = (position.max_bytes.max(0) as usize).min(room.bytes);
        let at_least_one = room.at_least_one_batch;
        let from = position.offset;
        // Older clients may not move past an empty batch, so only their reads tell gaps apart.
        let FilteredFetch { fetched: log_read, cold, is_gap } = if self.context.version
            < FIRST_VERSION_WITH_EMPTY_BATCHES
        {
            partition.fetch_without_empty_batches(from, max_bytes, at_least_one, self.isolation, &self.loaded).await?
        } else {
            let (fetched, cold) =
                partition.fetch_buffered(from, max_bytes, at_least_one, self.isolation, &self.loaded).await?;
            FilteredFetch { fetched, cold, is_gap: false }
        };

        let aborted = log_read
            .aborted
            .into_iter()
            .map(|(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset });
        let fetched = FetchedPartition {
            index: key.index,
            error_code: NO_ERROR,
            high_watermark: log_read.bounds.high_watermark,
            last_stable: log_read.bounds.last_stable,
            log_start: log_read.bounds.log_start,
            aborted: (self.isolation == IsolationLevel::ReadCommitted).then(|| aborted.collect()),
            diverging: None,
            current_leader: None,
            records: log_read.slice,
        };
        Ok(PartitionRead { fetched, cold, is_gap })
    }

    /// Checks whether the client has read records that this log does not have, because their leader epoch ended earlier here.
    /// If so, returns the epoch and the end offset to which the client has to go back.
    ///
    /// For example, the client is at offset 120 after a record of epoch 3, but epoch 3 ends at 100 here. It goes back to 100.
    fn diverging_epoch(&self, partition: &Partition, position: &FetchPosition) -> Result<Option<EpochEnd>, LogError> {
        if self.context.version < FIRST_VERSION_WITH_LAST_FETCHED_EPOCH || position.last_fetched_epoch < 0 {
            return Ok(None);
        }

        let Some(end) = partition.epoch_end(position.last_fetched_epoch) else {
            // The epoch may be missing only because the partition has just failed. With `ANY_EPOCH`, this check reports
            // such a failure and nothing else.
            partition.check_epoch(ANY_EPOCH)?;
            return Err(LogError::Refused {
                code: ResponseError::OffsetOutOfRange,
                message: format!("the end offset of leader epoch {} is unknown", position.last_fetched_epoch),
            });
        };

        // If the client's position has been deleted, it is out of range, whether or not the logs diverge.
        let LogBounds { log_start, log_end, .. } = partition.bounds();
        if position.offset < log_start {
            return Err(LogError::OffsetOutOfRange { wanted: position.offset, start: log_start, end: log_end });
        }

        let log_lacks_epoch = end.leader_epoch < position.last_fetched_epoch;
        let client_is_past_end = end.end_offset < position.offset;
        if log_lacks_epoch || client_is_past_end { Ok(Some(end)) } else { Ok(None) }
    }
}

/// A response without records or an error, which tells the client the epoch and offset at which its log diverges.
fn diverging_response(index: i32, bounds: LogBounds, epoch_end: EpochEnd) -> FetchedPartition {
    FetchedPartition {
        high_watermark: bounds.high_watermark,
        last_stable: bounds.last_stable,
        log_start: bounds.log_start,
        diverging: Some(epoch_end),
        ..FetchedPartition::error(index, NO_ERROR)
    }
}
