//! Produces the batches of one partition, many at a time.
//!
//! More than Kafka's five may be in flight, because a Lockgate broker also recognizes older duplicates. A broker that does
//! not know the producer accepts any sequence number, so the first batch is sent alone. After an error, so are all
//! unacknowledged ones.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use lockgate_client::ErrorCode;
use lockgate_client::admin::PartitionLeader;
use tokio::sync::mpsc::Receiver;

use super::target::TargetTopic;
use super::{RETRY_PAUSE, retry};
use crate::{BackupError, BackupResult};

/// A raised size limit takes a moment to reach the leader.
const MAX_RETRIES_IF_TOO_LARGE: usize = 20;

pub(super) struct OutgoingBatch {
    pub(super) encoded: Bytes,
    pub(super) expected_offset: i64,
}

pub(super) struct BatchSender<'a> {
    pub(super) target: &'a TargetTopic<'a>,
    pub(super) leader: PartitionLeader,
    /// The unacknowledged batches may have this size together, and one batch more (bytes).
    pub(super) window_bytes: usize,
}

impl BatchSender<'_> {
    /// Returns when the channel is closed and all its batches are durable.
    pub(super) async fn run(mut self, mut batches: Receiver<OutgoingBatch>) -> BackupResult {
        while let Some(first) = batches.recv().await {
            self.send_alone(&first).await?;
            for unacknowledged in self.send_pipelined(&mut batches).await? {
                self.send_alone(&unacknowledged).await?;
            }
        }
        Ok(())
    }

    /// Sends batches until there are no more or one fails. Returns those that have to be sent again.
    async fn send_pipelined(&self, batches: &mut Receiver<OutgoingBatch>) -> BackupResult<VecDeque<OutgoingBatch>> {
        let mut unacknowledged: VecDeque<OutgoingBatch> = VecDeque::new();
        let mut responses = FuturesOrdered::new();
        loop {
            let has_room = unacknowledged.iter().map(|batch| batch.encoded.len()).sum::<usize>() < self.window_bytes;
            tokio::select! {
                Some(batch) = batches.recv(), if has_room => {
                    responses.push_back(self.leader.produce_next(batch.encoded.clone()));
                    unacknowledged.push_back(batch);
                }
                Some(result) = responses.next() => {
                    let Ok(offset) = result else { break };
                    let batch = unacknowledged.pop_front().expect("each response has its batch");
                    self.check_offset(&batch, offset)?;
                }
                else => break,
            }
        }

        while responses.next().await.is_some() {}
        Ok(unacknowledged)
    }

    async fn send_alone(&mut self, batch: &OutgoingBatch) -> BackupResult {
        let mut size_retries = 0;
        loop {
            // `retry` repeats the request after transient errors. This loop repeats it while the batch is too large.
            let error = match retry(async || self.leader.produce(batch.encoded.clone()).await).await {
                Ok(offset) => return self.check_offset(batch, offset),
                Err(error) => error,
            };
            match error.code() {
                Some(ErrorCode::MessageTooLarge) if size_retries < MAX_RETRIES_IF_TOO_LARGE => size_retries += 1,
                Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::DuplicateSequenceNumber) => {
                    return Err(BackupError::Text("another run of this command has written meanwhile".to_owned()));
                }
                _ => return Err(error.into()),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn check_offset(&self, batch: &OutgoingBatch, offset: i64) -> BackupResult {
        // A broker acknowledges an old duplicate with a negative offset, which cannot be checked.
        if offset >= 0 && offset != batch.expected_offset {
            return Err(self
                .target
                .changed_by_others(&format!("a record got the offset {offset} instead of {}", batch.expected_offset)));
        }
        Ok(())
    }
}
