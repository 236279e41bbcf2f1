//! The membership in a consumer group. krafka joins the group and commits, and the [`Reader`] fetches. So krafka's
//! partitions are always paused, and its positions are set after records are printed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use krafka::consumer::{self, AutoOffsetReset, Consumer, ConsumerRebalanceListener};
use lockgate_client::admin::TopicPartition;
use lockgate_client::{Admin, IsolationLevel};

use super::ConsumeArgs;
use crate::failure::CliResult;
use crate::records::{NO_END, Offsets, Reader};

pub(super) struct Member {
    admin: Admin,
    consumer: Arc<Consumer>,
    listener: Arc<Listener>,
}

#[derive(Default)]
struct Listener {
    consumer: OnceLock<Weak<Consumer>>,
    changes: Mutex<Changes>,
}

/// The changes of the assignment that the reader does not have yet.
#[derive(Default)]
struct Changes {
    revoked: BTreeSet<TopicPartition>,
    assigned: BTreeSet<TopicPartition>,
}

impl Member {
    pub(super) async fn join(
        admin: &Admin,
        group: &str,
        args: &ConsumeArgs,
        isolation: IsolationLevel,
    ) -> CliResult<Self> {
        let failed = |error| admin.krafka_error("joining the group", &error);
        let reset = if args.from_beginning { AutoOffsetReset::Earliest } else { AutoOffsetReset::Latest };
        // The level decides where a partition without a committed offset ends.
        let isolation = match isolation {
            IsolationLevel::ReadUncommitted => consumer::IsolationLevel::ReadUncommitted,
            IsolationLevel::ReadCommitted => consumer::IsolationLevel::ReadCommitted,
        };

        let listener = Arc::new(Listener::default());
        let builder = admin.kafka().await?.consumer(group).auto_offset_reset(reset).isolation_level(isolation);
        let builder = builder.enable_auto_commit(true).metrics_push(false).rebalance_listener(listener.clone());
        let consumer = Arc::new(builder.build().await.map_err(failed)?);
        listener.consumer.get_or_init(|| Arc::downgrade(&consumer));
        consumer.subscribe(&args.topics).await.map_err(failed)?;
        Ok(Self { admin: admin.clone(), consumer, listener })
    }

    /// Takes part in rebalances, commits if that is due, and gives the reader this member's partitions. A partition that is
    /// missing in `ends` was added after the start, and is not read. Returns whether the reader has the whole assignment.
    pub(super) async fn update(&self, reader: &mut Reader, ends: Option<&Offsets>) -> CliResult<bool> {
        let poll_result = self.consumer.poll(Duration::ZERO).await;
        let records = poll_result.map_err(|error| self.admin.krafka_error("reading", &error))?;
        assert!(records.is_empty(), "the listener pauses each partition before krafka fetches it");

        let Changes { revoked, assigned } = std::mem::take(&mut *self.listener.changes());
        for partition in &revoked {
            reader.remove(partition);
        }

        let mut is_complete = true;
        for partition in assigned {
            // After one failure, the others are left to krafka's next poll, which asks for all of them at once.
            let start =
                if is_complete { self.consumer.position(&partition.topic, partition.partition).await } else { None };
            if let Some(start) = start {
                let end = ends.map_or(NO_END, |ends| ends.get(&partition).copied().unwrap_or(start));
                reader.read(partition, start..end);
            } else {
                self.listener.changes().assigned.insert(partition);
                is_complete = false;
            }
        }
        Ok(is_complete && reader.has_partitions())
    }

    /// Sets the offsets for the next commit.
    pub(super) async fn store_offsets(&self, offsets: Offsets) -> CliResult {
        let mut positions = Vec::new();
        for (TopicPartition { topic, partition }, offset) in offsets {
            positions.push((consumer::TopicPartition::new(topic, partition), offset));
        }
        let result = self.consumer.seek_many(positions).await;
        result.map_err(|error| self.admin.krafka_error("storing the offsets", &error).into())
    }

    /// Commits the stored offsets, and leaves the group.
    pub(super) async fn leave(self) -> CliResult {
        self.consumer.close().await.map_err(|error| self.admin.krafka_error("leaving the group", &error).into())
    }
}

impl Listener {
    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock().expect("nothing panics under the lock")
    }

    fn note_revoked(&self, partitions: &[consumer::TopicPartition]) {
        let mut changes = self.changes();
        for partition in partitions {
            let partition = TopicPartition::new(&partition.topic, partition.partition);
            changes.assigned.remove(&partition);
            changes.revoked.insert(partition);
        }
    }
}

impl ConsumerRebalanceListener for Listener {
    async fn on_partitions_assigned(&self, partitions: &[consumer::TopicPartition]) {
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            by_topic.entry(&partition.topic).or_default().push(partition.partition);
            self.changes().assigned.insert(TopicPartition::new(&partition.topic, partition.partition));
        }

        let consumer = self.consumer.get().and_then(Weak::upgrade).expect("only the consumer calls its listener");
        for (topic, indexes) in by_topic {
            consumer.pause(topic, &indexes).await;
        }
    }

    async fn on_partitions_revoked(&self, partitions: &[consumer::TopicPartition]) {
        self.note_revoked(partitions);
    }

    async fn on_partitions_lost(&self, partitions: &[consumer::TopicPartition]) {
        self.note_revoked(partitions);
    }
}
