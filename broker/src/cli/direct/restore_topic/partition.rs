//! Restores one partition, and compares the result with the point.

use std::slice;

use bytes::Bytes;
use lockgate_cli::{CliError, CliResult};
use lockgate_client::admin::{OffsetSpec, PartitionLeader, TopicPartition};
use lockgate_client::transfer::RestoredPartition;
use lockgate_client::{Admin, ErrorCode};
use lockgate_cluster::backup::{PointTopic, SourcePartition};
use lockgate_log::header::BatchHeader;
use lockgate_log::records::{self, RecordView};
use lockgate_log::store::committed::BatchBuilder;

use super::target::TargetTopic;
use super::{RETRY_PAUSE, failed, only, retry};

/// How often a batch is sent again that is refused as too large, since a leader applies a raised limit a moment later.
const SIZE_RETRIES: usize = 20;

pub(super) struct PartitionRestore<'a> {
    admin: &'a Admin,
    target: &'a TargetTopic<'a>,
    source: &'a SourcePartition,
    report: &'a mut RestoredPartition,
    partition: TopicPartition,
    leader: PartitionLeader,
    /// The number of committed records that were read so far, including those in `batch`. It is also the offset that the
    /// next record gets in the new topic.
    count: i64,
    batch: BatchBuilder,
}

impl<'a> PartitionRestore<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        target: &'a TargetTopic<'a>,
        source: &'a SourcePartition,
        report: &'a mut RestoredPartition,
    ) -> Self {
        let partition = TopicPartition::new(&target.restore.new_topic, report.partition);
        let leader = PartitionLeader::new(admin.clone(), partition.clone());
        Self { admin, target, source, report, partition, leader, count: 0, batch: BatchBuilder::default() }
    }

    pub(super) async fn run(mut self, topic: &PointTopic) -> CliResult {
        self.check_log_start().await?;
        self.report.restored_before = self.offset(OffsetSpec::Latest).await?;

        // The next batches are read while the current ones are sent.
        let mut reader = topic.read(self.source);
        let mut next = reader.next_batches().await;
        while let Ok(Some(batches)) = next {
            let (read, added) = tokio::join!(reader.next_batches(), self.add_batches(&batches));
            added?;
            next = read;
        }

        // The last batch is sent even after a failed read, to save the records before a damaged object.
        self.send().await?;
        if let Err(error) = next {
            return Err(CliError::Text(format!("stopped after {} records: {}", self.count, failed(error))));
        }
        self.report.records = Some(self.count);

        let end = self.offset(OffsetSpec::Latest).await?;
        if end != self.count {
            return Err(self.changed(&format!("it has {end} records instead of {}", self.count)));
        }
        self.check_log_start().await?;
        self.report.restored = Some(end);
        Ok(())
    }

    async fn add_batches(&mut self, batches: &[Bytes]) -> CliResult {
        for batch in batches {
            let header = BatchHeader::parse(batch).map_err(unreadable)?;
            if !header.attributes.control() && header.count > 0 {
                self.add_records(&header, batch).await?;
            }
            self.target.restore.transfer.progress.send_modify(|progress| progress.done_bytes += batch.len() as u64);
        }
        Ok(())
    }

    async fn add_records(&mut self, header: &BatchHeader, batch: &[u8]) -> CliResult {
        let log_start = self.source.stored.log_start;
        let restored_before = self.report.restored_before;
        let batch_records = i64::from(header.count);
        if self.source.uncommitted.contains(header) {
            self.report.uncommitted += batch_records;
            return Ok(());
        }

        // A batch that an earlier run has restored is only counted. The batch with the last restored record is still
        // read, so that this record can be compared.
        if header.base_offset >= log_start && self.count + batch_records < restored_before {
            self.count += batch_records;
            return Ok(());
        }

        let mut buffer = Vec::new();
        let plain = records::plain(header, batch, &mut buffer).map_err(unreadable)?;
        for record in records::views(plain, header.count) {
            let record = record.map_err(unreadable)?;
            if header.offset(record.offset_delta) < log_start {
                continue;
            }

            if self.count >= restored_before {
                // If the record does not fit, the full batch is sent and a new one begins.
                while !self.batch.try_add(header, &record, self.target.batch_bytes) {
                    self.send().await?;
                }
            } else if self.count + 1 == restored_before {
                self.compare_last(header, &record).await?;
            }
            self.count += 1;
        }
        Ok(())
    }

    /// Checks that the new topic ends with this record. Any record of another producer would have displaced it.
    async fn compare_last(&mut self, source: &BatchHeader, expected: &RecordView<'_>) -> CliResult {
        let offset = self.count;
        let fetched = retry(async || self.leader.fetch(offset).await).await?;
        let header = BatchHeader::parse(&fetched).map_err(unreadable)?;
        let batch = fetched.get(..header.total_len()).unwrap_or(&fetched);

        let mut buffer = Vec::new();
        let plain = records::plain(&header, batch, &mut buffer).map_err(unreadable)?;
        for found in records::views(plain, header.count) {
            let found = found.map_err(unreadable)?;
            if header.offset(found.offset_delta) == offset
                && header.timestamp(found.timestamp_delta) == source.timestamp(expected.timestamp_delta)
                && found.key == expected.key
                && found.value == expected.value
                && found.headers == expected.headers
            {
                return Ok(());
            }
        }
        Err(self.changed(&format!("its record at offset {offset} is not the point's")))
    }

    async fn send(&mut self) -> CliResult {
        let batch = std::mem::take(&mut self.batch);
        if batch.count() == 0 {
            return Ok(());
        }
        let expected = self.count - i64::from(batch.count());
        let batch = Bytes::from(batch.finish(self.target.producer_id, expected).map_err(unreadable)?);
        self.target.allow_batch(batch.len()).await?;

        let mut size_retries = 0;
        let offset = loop {
            let error = match retry(async || self.leader.produce(batch.clone()).await).await {
                Ok(offset) => break offset,
                Err(error) => error,
            };
            match error.code() {
                Some(ErrorCode::MessageTooLarge) if size_retries < SIZE_RETRIES => size_retries += 1,
                Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::DuplicateSequenceNumber) => {
                    return Err(CliError::Text("another run of this command has written meanwhile".to_owned()));
                }
                _ => return Err(error.into()),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };

        // A broker acknowledges an old duplicate without an offset.
        if offset >= 0 && offset != expected {
            return Err(self.changed(&format!("a record got the offset {offset} instead of {expected}")));
        }
        Ok(())
    }

    async fn check_log_start(&self) -> CliResult {
        let start = self.offset(OffsetSpec::Earliest).await?;
        if start > 0 {
            return Err(self.changed(&format!("its first {start} records were deleted")));
        }
        Ok(())
    }

    async fn offset(&self, spec: OffsetSpec) -> CliResult<i64> {
        Ok(retry(async || only(self.admin.list_offsets(slice::from_ref(&self.partition), spec).await?)).await?)
    }

    fn changed(&self, how: &str) -> CliError {
        let topic = &self.partition.topic;
        CliError::Text(format!(
            "{topic} was changed by others: {how}; to restore the records again, choose a new name with --as"
        ))
    }
}

fn unreadable(error: impl std::fmt::Display) -> CliError {
    CliError::Text(format!("a batch cannot be converted: {error}"))
}
