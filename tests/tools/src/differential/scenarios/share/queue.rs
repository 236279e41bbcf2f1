//! A topic and a share group of the same name, which reads it.

use std::time::Duration;

use anyhow::{Context, Result};
use lockgate_harness::arguments::{ApiVersion, Epoch, PartitionIndex, Partitions};
use lockgate_harness::batch::now_ms;
use lockgate_harness::records::{Record, Sender, encode};
use lockgate_harness::requests::produce;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, check};
use uuid::Uuid;

use super::members::{beat, join};
use super::offsets::described;
use super::worker::Worker;
use crate::differential::Peer;
use crate::differential::scenarios::configs::{GROUP, SET, change};
use crate::differential::scenarios::topics::create_topic;

/// Both brokers compact every 15 s.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Queue {
    pub(super) name: String,
    pub(super) topic_id: Uuid,
    pub(super) admin: Connection,
}

impl Queue {
    /// The group starts at the earliest offset, unless `configs` say otherwise. Partition 0 gets batches of these sizes.
    pub(super) fn new(peer: &mut Peer, name: &str, batches: &[usize], configs: &[(&str, &str)]) -> Result<Self> {
        let mut queue = Self::with_topic_configs(peer, name, &[])?;
        queue.configure(peer, configs)?;
        queue.write(batches)?;
        Ok(queue)
    }

    pub(super) fn with_topic_configs(peer: &mut Peer, name: &str, configs: &[(&str, &str)]) -> Result<Self> {
        let name = peer.own(name);
        let mut admin = peer.admin()?;
        let topic_id = create_topic(&mut admin, &name, Partitions(2), configs)?;
        let mut queue = Self { name, topic_id, admin };
        // Without an interval, Apache Kafka assigns with the next heartbeat.
        queue.configure(peer, &[("share.auto.offset.reset", "earliest"), ("share.assignment.interval.ms", "0")])?;
        join(&mut queue.admin, &queue.name, "a", &queue.name)?;
        Ok(queue)
    }

    pub(super) fn configure(&mut self, peer: &mut Peer, configs: &[(&str, &str)]) -> Result<()> {
        let edits: Vec<_> = configs.iter().map(|(name, value)| (*name, SET, Some(*value))).collect();
        let answer = self.admin.call(&change(GROUP, &self.name, &edits), ApiVersion(1))?;
        check(answer.responses.first().context("the response lacks the group")?.error_code, "IncrementalAlterConfigs")?;
        peer.settle()
    }

    /// Writes batches of these sizes to partition 0. Keys begin at 0 in each batch.
    pub(super) fn write(&mut self, batches: &[usize]) -> Result<()> {
        let record = |index: usize| Record {
            timestamp: now_ms(),
            key: Some(format!("key {index}").into()),
            value: Some(format!("value {index}").into()),
            headers: vec![("own".into(), Some("header".into()))],
        };
        for size in batches {
            let records: Vec<_> = (0..*size).map(record).collect();
            produce(&mut self.admin, &self.name, PartitionIndex(0), encode(&records, Sender::default()))?;
        }
        Ok(())
    }

    pub(super) fn worker(&self, peer: &Peer, member: &str) -> Result<Worker> {
        Ok(Worker::new(peer.admin()?, &self.name, member, self.topic_id))
    }

    /// Leaves the group without members.
    pub(super) fn leave(&mut self) -> Result<()> {
        check(self.admin.call(&beat(&self.name, "a", Epoch(-1)), ApiVersion(1))?.error_code, "ShareGroupHeartbeat")
    }

    /// Fails unless the lag of partition 0 reaches this value.
    pub(super) fn await_lag(&mut self, lag: i64) -> Result<()> {
        let request = described(&self.name, Some((&self.name, &[0])));
        let mut last = None;
        let reached = until(TIMEOUT, &format!("{} has a lag of {lag}", self.name), || {
            let answer = self.admin.call(&request, ApiVersion(1)).ok()?;
            last = Some(answer.groups.first()?.topics.first()?.partitions.first()?.lag);
            (last == Some(lag)).then_some(())
        });
        reached.with_context(|| format!("the lag is {last:?}"))
    }
}
