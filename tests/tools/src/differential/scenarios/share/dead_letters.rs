//! What a dead letter topic gets.

use anyhow::Result;
use lockgate_harness::arguments::{Offset, Partitions, WaitMs};
use lockgate_harness::batch::parse;
use lockgate_harness::records::decode;
use lockgate_harness::requests::fetch;

use super::queue::Queue;
use super::worker::{ACCEPT, GAP, REJECT, RELEASE};
use crate::differential::Peer;
use crate::differential::scenarios::topics::create_topic;

pub(in crate::differential) fn written(peer: &mut Peer) -> Result<()> {
    let topic = format!("dlq.{}", peer.own("t"));
    create_topic(&mut peer.admin()?, &topic, Partitions(2), &[("errors.deadletterqueue.group.enable", "true")])?;
    let configs = [("errors.deadletterqueue.topic.name", topic.as_str()), ("share.delivery.count.limit", "2")];
    let mut queue = Queue::new(peer, "g", &[4], &configs)?;
    let mut worker = queue.worker(peer, "a")?;
    worker.fetch(peer, "first")?;
    worker.acknowledge(peer, "each type", &[(0, 3, &[REJECT, GAP, RELEASE, ACCEPT])])?;
    queue.await_lag(1)?;
    worker.fetch(peer, "last delivery")?;
    worker.acknowledge(peer, "released", &[(2, 2, &[RELEASE])])?;
    queue.await_lag(0)?;

    queue.configure(peer, &[("errors.deadletterqueue.copy.record.enable", "true")])?;
    queue.write(&[3])?;
    worker.fetch(peer, "with copies")?;
    worker.acknowledge(peer, "rejected", &[(4, 5, &[REJECT]), (6, 6, &[RELEASE])])?;
    queue.await_lag(1)?;
    worker.fetch(peer, "last delivery with copies")?;
    worker.close(peer, "closed")?;
    queue.await_lag(0)?;

    for partition in 0..2 {
        let mut letters = Vec::new();
        for batch in parse(fetch(&mut queue.admin, &topic, partition, Offset(0), WaitMs(0))?.records).0 {
            letters.extend(decode(&batch)?.into_iter().map(|(_, record)| (record.key, record.value, record.headers)));
        }
        peer.note(&format!("partition {partition}"), letters);
    }
    Ok(())
}
