//! Producers and consumers that need little processor time: they send prepared batches, and decode no records.

mod consume;
mod following;
mod produce;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use lockgate_harness::arguments::{ApiVersion, Partitions};
use lockgate_harness::availability::leaders;
use lockgate_harness::requests::topic_name;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, check};

pub(super) use self::consume::{Consumed, Until, consume, with_consumers, with_tail_consumer};
pub(super) use self::following::Following;
pub(super) use self::produce::{Flood, Produced, Steady};

/// Size of a record's value (bytes).
const RECORD_BYTES: usize = 1024;
/// How long a client waits without progress. It is long, because stalls are measured.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A topic, and the partitions that each broker leads.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    name: String,
    partitions: usize,
    pub(super) leaders: BTreeMap<SocketAddr, Vec<i32>>,
}

impl Topic {
    /// Waits until the leaders of a new topic have opened all its partitions.
    pub(super) fn when_open(broker: SocketAddr, name: &str, partitions: impl Into<Partitions<usize>>) -> Result<Self> {
        let Partitions(partitions) = partitions.into();
        until(TIMEOUT, "all partitions are open", || {
            Self::find(broker, name, partitions).ok().filter(|topic| topic.end_offsets().is_ok())
        })
    }

    /// Looks up the current leaders. It sends nothing to them, so that a consumer finds them cold.
    pub(super) fn find_again(&self, broker: SocketAddr) -> Result<Self> {
        Self::find(broker, &self.name, self.partitions)
    }

    fn find(broker: SocketAddr, name: &str, partitions: usize) -> Result<Self> {
        let ports = until(TIMEOUT, "all partitions have a leader", || {
            leaders(broker, name).ok().filter(|ports| ports.len() == partitions)
        })?;
        let mut leaders = BTreeMap::<_, Vec<_>>::new();
        for (partition, port) in ports {
            leaders.entry((Ipv4Addr::LOCALHOST, port).into()).or_default().push(partition);
        }
        Ok(Self { name: name.to_owned(), partitions, leaders })
    }

    /// A topic whose partitions are all at one address, for a program that answers only Produce.
    pub(super) fn at(address: SocketAddr, name: &str, partitions: usize) -> Self {
        Self { name: name.to_owned(), partitions, leaders: [(address, (0..partitions as i32).collect())].into() }
    }

    /// Fails unless each partition has exactly the records that were acknowledged.
    pub(super) fn check_ends(&self, produced: &Produced) -> Result<()> {
        for (index, end) in (0..).zip(self.end_offsets()?) {
            let name = &self.name;
            let acknowledged = produced.records.get(&index).copied().unwrap_or(0);
            ensure!(end == acknowledged, "{name}-{index} ends at {end}, but {acknowledged} records were acknowledged");
        }
        Ok(())
    }

    /// The high watermark of each partition. Fails while a leader is still opening one.
    pub(super) fn end_offsets(&self) -> Result<Vec<i64>> {
        const LATEST: i64 = -1;
        let mut ends = vec![0; self.partitions];
        for (leader, partitions) in &self.leaders {
            let latest = ListOffsetsPartition::default().with_current_leader_epoch(-1).with_timestamp(LATEST);
            let wanted = partitions.iter().map(|index| latest.clone().with_partition_index(*index)).collect();
            let topic = ListOffsetsTopic::default().with_name(topic_name(&self.name)).with_partitions(wanted);
            let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
            for found in
                connect(*leader)?.call(&request, ApiVersion(6))?.topics.iter().flat_map(|topic| &topic.partitions)
            {
                check(found.error_code, "ListOffsets")?;
                ends[found.partition_index as usize] = found.offset;
            }
        }
        Ok(ends)
    }
}

fn connect(address: SocketAddr) -> Result<Connection> {
    let connection = Connection::plain(address)?;
    connection.set_timeout(TIMEOUT)?;
    connection.socket().set_write_timeout(Some(TIMEOUT))?;
    Ok(connection)
}

/// Where the last record of a batch has the number of its partition, counted from the end: before the count of headers.
fn partition_mark(len: usize) -> std::ops::Range<usize> {
    len - 5..len - 1
}

/// Runs `work` for each input in a thread of its own.
pub(super) fn in_parallel<I: Send, T: Send>(
    inputs: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let threads: Vec<_> = inputs.into_iter().map(|input| scope.spawn(|| work(input))).collect();
        threads.into_iter().map(joined).collect()
    })
}

pub(super) fn joined<T>(thread: thread::ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a client panicked"))?
}
