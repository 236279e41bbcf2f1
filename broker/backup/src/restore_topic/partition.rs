//! Restores one partition from a restore point, the source, into the new topic.
//!
//! Every run reads the source from its start and counts the committed records. The new topic's end offset,
//! `restored_before`, says how many of them earlier runs have restored. These are skipped, except that the last one is
//! compared with the new topic. The remaining records are packed into new batches and produced. At the end, the new
//! topic must have exactly the counted number of records.
//!
//! For example, the source has 250 committed records, and `restored_before` is 100. Counting from 0, the records 0 to 98 are
//! skipped, record 99 is compared, and the records 100 to 249 are produced.

use std::slice;

use bytes::Bytes;
use lockgate_client::Admin;
use lockgate_client::admin::{OffsetSpec, PartitionLeader, TopicPartition};
use lockgate_client::transfer::RestoredPartition;
use lockgate_log::header::BatchHeader;
use lockgate_log::records::{self, RecordView};
use lockgate_log::store::committed::BatchBuilder;
use tokio::sync::mpsc;

use super::sender::{BatchSender, OutgoingBatch};
use super::source::{PointTopic, SourcePartition};
use super::target::TargetTopic;
use super::{retry, single_result};
use crate::{BackupError, BackupResult};

/// What happens to a committed record of the source.
enum RecordAction {
    /// An earlier run has restored it.
    Skip,
    /// It is the last record that an earlier run has restored.
    Compare,
    Restore,
}

impl RecordAction {
    /// The action for the record that has this offset in the new topic.
    fn at(offset: i64, restored_before: i64) -> Self {
        if offset >= restored_before {
            Self::Restore
        } else if offset + 1 == restored_before {
            Self::Compare
        } else {
            Self::Skip
        }
    }
}

/// How far the source could be read.
enum SourceEnd {
    Complete,
    Unreadable(BackupError),
}

pub(super) struct PartitionRestore<'a> {
    admin: &'a Admin,
    target: &'a TargetTopic<'a>,
    source: &'a SourcePartition,
    report: &'a mut RestoredPartition,
    target_partition: TopicPartition,
    to_running_sender: Option<mpsc::Sender<OutgoingBatch>>,
    /// It equals the number of committed records that were read so far, including the unsent ones.
    next_offset: i64,
    unsent_batch: BatchBuilder,
}

impl<'a> PartitionRestore<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        target: &'a TargetTopic<'a>,
        source: &'a SourcePartition,
        report: &'a mut RestoredPartition,
    ) -> Self {
        let target_partition = TopicPartition::new(&target.restore.new_topic, report.partition);
        Self {
            admin,
            target,
            source,
            report,
            target_partition,
            to_running_sender: None,
            next_offset: 0,
            unsent_batch: BatchBuilder::default(),
        }
    }

    pub(super) async fn run(mut self, topic: &PointTopic, window_bytes: usize) -> BackupResult {
        self.check_log_start().await?;
        let restored_before = self.target_offset(OffsetSpec::Latest).await?;
        self.report.restored_before = restored_before;

        let (to_running_sender, batches) = mpsc::channel(1);
        self.to_running_sender = Some(to_running_sender);
        let sender = BatchSender { target: self.target, leader: self.leader(), window_bytes };
        let (send_result, source_end) = tokio::join!(sender.run(batches), self.pack_all(topic, restored_before));
        // The sender's error comes first, because it also stops the packing.
        send_result?;
        if let SourceEnd::Unreadable(error) = source_end? {
            return Err(BackupError::Text(format!("stopped after {} records: {error}", self.next_offset)));
        }
        self.report.records = Some(self.next_offset);

        let end_offset = self.target_offset(OffsetSpec::Latest).await?;
        if end_offset != self.next_offset {
            return Err(self
                .target
                .changed_by_others(&format!("it has {end_offset} records instead of {}", self.next_offset)));
        }
        self.check_log_start().await?;
        self.report.restored = Some(end_offset);
        Ok(())
    }

    fn leader(&self) -> PartitionLeader {
        PartitionLeader::new(self.admin.clone(), self.target_partition.clone())
    }

    /// Passes all missing records to the sender, and then lets it finish.
    async fn pack_all(&mut self, topic: &PointTopic, restored_before: i64) -> BackupResult<SourceEnd> {
        let result = match self.add_all_batches(topic, restored_before).await {
            // The last batch is sent even after a failed read, to save the records before a damaged object.
            Ok(source_end) => self.send().await.map(|()| source_end),
            Err(error) => Err(error),
        };
        self.to_running_sender = None;
        result
    }

    /// Goes through the source from its start. The last records stay in the outgoing batch.
    async fn add_all_batches(&mut self, topic: &PointTopic, restored_before: i64) -> BackupResult<SourceEnd> {
        let mut reader = topic.read(self.source);
        let mut read_result = reader.next_batches().await;
        loop {
            let batches = match read_result {
                Ok(Some(batches)) => batches,
                Ok(None) => return Ok(SourceEnd::Complete),
                Err(error) => return Ok(SourceEnd::Unreadable(error.into())),
            };

            // The next batches are read while the current ones are sent.
            let (next_read_result, add_result) =
                tokio::join!(reader.next_batches(), self.add_batches(&batches, restored_before));
            add_result?;
            read_result = next_read_result;
        }
    }

    async fn add_batches(&mut self, batches: &[Bytes], restored_before: i64) -> BackupResult {
        for batch in batches {
            let header = BatchHeader::parse(batch).map_err(unreadable)?;
            if !header.attributes.control() && header.count > 0 {
                self.add_records(&header, batch, restored_before).await?;
            }
            self.target.restore.transfer.progress.send_modify(|progress| progress.done_bytes += batch.len() as u64);
        }
        Ok(())
    }

    /// Counts the committed records of one source batch, and restores those that the new topic lacks.
    async fn add_records(&mut self, header: &BatchHeader, batch: &[u8], restored_before: i64) -> BackupResult {
        let log_start = self.source.stored.log_start;
        let batch_records = i64::from(header.count);
        if self.source.uncommitted.contains(header) {
            self.report.uncommitted += batch_records;
            return Ok(());
        }

        // A batch that an earlier run has restored is counted without decoding it. That is not possible if some of its
        // records are deleted, or if it has the last restored record, which has to be compared.
        let has_no_deleted_records = header.base_offset >= log_start;
        let ends_before_last_restored_record = self.next_offset + batch_records < restored_before;
        if has_no_deleted_records && ends_before_last_restored_record {
            self.next_offset += batch_records;
            return Ok(());
        }

        let mut buffer = Vec::new();
        let uncompressed_records = records::plain(header, batch, &mut buffer).map_err(unreadable)?;
        for record in records::views(uncompressed_records, header.count) {
            let record = record.map_err(unreadable)?;
            let is_deleted = header.offset(record.offset_delta) < log_start;
            if is_deleted {
                continue;
            }

            match RecordAction::at(self.next_offset, restored_before) {
                RecordAction::Skip => {}
                RecordAction::Compare => self.compare_last(header, &record).await?,
                RecordAction::Restore => self.queue_record(header, &record).await?,
            }
            self.next_offset += 1;
        }
        Ok(())
    }

    /// Adds a record to the outgoing batch. If it does not fit, that batch is sent first.
    async fn queue_record(&mut self, header: &BatchHeader, record: &RecordView<'_>) -> BackupResult {
        // An empty batch takes any record, so this sends at most once.
        while !self.unsent_batch.try_add(header, record, self.target.max_packed_bytes) {
            self.send().await?;
        }
        Ok(())
    }

    /// Checks that the new topic ends with this source record. If another producer has written to the topic, a
    /// different record is at that offset.
    async fn compare_last(&mut self, source_header: &BatchHeader, source_record: &RecordView<'_>) -> BackupResult {
        let offset = self.next_offset;
        let mut leader = self.leader();
        let fetched_batches = retry(async || leader.fetch(offset).await).await?;
        let header = BatchHeader::parse(&fetched_batches).map_err(unreadable)?;
        let first_batch = fetched_batches.get(..header.total_len()).unwrap_or(&fetched_batches);

        let mut buffer = Vec::new();
        let uncompressed_records = records::plain(&header, first_batch, &mut buffer).map_err(unreadable)?;
        for record in records::views(uncompressed_records, header.count) {
            let record = record.map_err(unreadable)?;
            if header.offset(record.offset_delta) == offset
                && header.timestamp(record.timestamp_delta) == source_header.timestamp(source_record.timestamp_delta)
                && has_same_content(&record, source_record)
            {
                return Ok(());
            }
        }
        Err(self.target.changed_by_others(&format!("its record at offset {offset} is not the point's")))
    }

    /// Passes the outgoing batch to the sender, if it has records, and begins a new one.
    async fn send(&mut self) -> BackupResult {
        let builder = std::mem::take(&mut self.unsent_batch);
        if builder.count() == 0 {
            return Ok(());
        }

        // The offset of the batch's first record is also its sequence number.
        let offset = self.next_offset - i64::from(builder.count());
        let encoded = Bytes::from(builder.finish(self.target.producer_id, offset).map_err(unreadable)?);
        self.target.allow_batch(encoded.len()).await?;

        let to_running_sender = self.to_running_sender.as_ref().expect("batches are packed only while the sender runs");
        to_running_sender
            .send(OutgoingBatch { encoded, expected_offset: offset })
            .await
            .map_err(|_| BackupError::Interrupted)
    }

    /// Fails if records were deleted from the new topic's partition.
    async fn check_log_start(&self) -> BackupResult {
        let start = self.target_offset(OffsetSpec::Earliest).await?;
        if start > 0 {
            return Err(self.target.changed_by_others(&format!("its first {start} records were deleted")));
        }
        Ok(())
    }

    async fn target_offset(&self, spec: OffsetSpec) -> BackupResult<i64> {
        let partitions = slice::from_ref(&self.target_partition);
        let offset = retry(async || single_result(self.admin.list_offsets(partitions, spec).await?)).await?;
        Ok(offset)
    }
}

fn has_same_content(one: &RecordView<'_>, other: &RecordView<'_>) -> bool {
    one.key == other.key && one.value == other.value && one.headers == other.headers
}

fn unreadable(error: impl std::fmt::Display) -> BackupError {
    BackupError::Text(format!("a batch cannot be converted: {error}"))
}
