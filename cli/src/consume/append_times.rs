//! Gives the records of a share group the broker's time, in topics with `message.timestamp.type=LogAppendTime`.
//!
//! A broker stores that time only in the header of each batch, as its largest timestamp. The share consumer of krafka returns
//! the producer's time instead, and does not show the header. So the batches of such topics are fetched a second time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use krafka::{ConsumerRecord, TimestampType};
use lockgate_client::admin::{PartitionLeader, TopicPartition};
use lockgate_client::{Admin, ErrorCode};
use lockgate_log::header::{NO_TIMESTAMP, RecordBatches};

use crate::failure::CliResult;

/// As much as a consumer fetches from a partition.
const FETCH_BYTES: i32 = 1 << 20;
/// A transient error is retried for this long, which is enough for a failover.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) struct AppendTimes {
    admin: Admin,
    partitions: BTreeMap<TopicPartition, PartitionTimes>,
}

struct PartitionTimes {
    leader: PartitionLeader,
    /// The batches of the last fetch that the reader has not passed yet.
    batches: VecDeque<BatchTime>,
}

struct BatchTime {
    offsets: RangeInclusive<i64>,
    timestamp: i64,
}

impl AppendTimes {
    pub(super) fn new(admin: Admin) -> Self {
        Self { admin, partitions: BTreeMap::new() }
    }

    pub(super) async fn correct(&mut self, records: &mut [ConsumerRecord]) -> CliResult {
        for record in records {
            if record.timestamp_type != TimestampType::LogAppendTime {
                continue;
            }

            let partition = TopicPartition::new(&record.topic, record.partition);
            let times = self.partitions.entry(partition).or_insert_with_key(|partition| PartitionTimes {
                leader: PartitionLeader::new(self.admin.clone(), partition.clone()),
                batches: VecDeque::new(),
            });
            record.timestamp = times.time_of(record.offset).await?;
        }
        Ok(())
    }
}

impl PartitionTimes {
    /// A record that retention or compaction has deleted since it was read has no time.
    async fn time_of(&mut self, offset: i64) -> CliResult<i64> {
        if let Some(timestamp) = self.known_time(offset) {
            return Ok(timestamp);
        }

        self.batches = batch_times(&self.fetch(offset).await?);
        Ok(self.known_time(offset).unwrap_or(NO_TIMESTAMP))
    }

    fn known_time(&mut self, offset: i64) -> Option<i64> {
        while self.batches.front().is_some_and(|batch| *batch.offsets.end() < offset) {
            self.batches.pop_front();
        }
        self.batches.front().filter(|batch| batch.offsets.contains(&offset)).map(|batch| batch.timestamp)
    }

    async fn fetch(&mut self, offset: i64) -> CliResult<Bytes> {
        let started_at = Instant::now();
        loop {
            match self.leader.fetch_batches(offset, FETCH_BYTES).await {
                Ok(batches) => return Ok(batches),
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(Bytes::new()),
                Err(error) if error.is_transient() && started_at.elapsed() < RETRY_TIME => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// The last batch may be incomplete.
fn batch_times(batches: &[u8]) -> VecDeque<BatchTime> {
    let mut times = VecDeque::new();
    for (header, _batch) in RecordBatches::new(batches).flatten() {
        times.push_back(BatchTime {
            offsets: header.base_offset..=header.last_offset(),
            timestamp: header.max_timestamp,
        });
    }
    times
}
