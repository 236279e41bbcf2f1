//! Where a group starts, and offsets that have no record to deliver.

use anyhow::Result;
use lockgate_harness::arguments::{ApiVersion, Offset, PartitionIndex, RecordCount, WaitMs};
use lockgate_harness::batch::parse;
use lockgate_harness::records::decode;
use lockgate_harness::requests::{delete_records, fetch};
use lockgate_harness::transaction::Transaction;
use lockgate_harness::until;

use super::members::join;
use super::offsets::{altered, described};
use super::queue::{Queue, TIMEOUT};
use super::worker::{ACCEPT, Acknowledgement, GAP, Worker};
use crate::differential::Peer;
use crate::differential::scenarios::{topics, transactions};

/// Acts like a client up to this offset: accepts the acquired records, and acknowledges other acquired offsets as gaps.
/// Notes the records' offsets and delivery counts.
fn drain(peer: &mut Peer, worker: &mut Worker, step: &str, last: impl Into<Offset>) -> Result<()> {
    let Offset(last) = last.into();
    let mut delivered: Vec<(i64, i16)> = Vec::new();
    while delivered.last().is_none_or(|(offset, _)| *offset < last) {
        let partition = worker.poll()?;
        let mut present = Vec::new();
        for batch in parse(partition.records.unwrap_or_default()).0.iter().filter(|batch| !batch.is_control()) {
            present.extend(decode(batch)?.into_iter().map(|(offset, _)| offset));
        }
        let mut acknowledgements: Vec<Acknowledgement> = Vec::new();
        for range in partition.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                if present.contains(&offset) {
                    delivered.push((offset, range.delivery_count));
                    acknowledgements.push((offset, offset, &[ACCEPT]));
                } else {
                    acknowledgements.push((offset, offset, &[GAP]));
                }
            }
        }
        let request = worker.acknowledge_request(&acknowledgements);
        worker.connection.call(&request, ApiVersion(2))?;
        worker.epoch += 1;
    }
    peer.note(step, delivered);
    Ok(())
}

pub(in crate::differential) fn start(peer: &mut Peer) -> Result<()> {
    let queue = Queue::new(peer, "hour", &[3], &[("share.auto.offset.reset", "by_duration:PT1H")])?;
    queue.worker(peer, "a")?.fetch(peer, "by duration")?;

    let mut queue = Queue::new(peer, "latest", &[3], &[("share.auto.offset.reset", "latest")])?;
    let mut worker = queue.worker(peer, "a")?;
    // No response shows when Apache Kafka has chosen the start offset.
    worker.send_fetch(peer, "latest", worker.fetch_request(&[]).with_max_wait_ms(3000))?;
    queue.write(&[2])?;
    worker.fetch(peer, "after latest")?;

    let mut queue = Queue::new(peer, "beyond", &[5], &[])?;
    let name = queue.name.clone();
    queue.leave()?;
    peer.ask_once("altered beyond the end", &altered(&name, &name, PartitionIndex(0), Offset(9)), ApiVersion(0))?;
    peer.ask_once("described beyond the end", &described(&name, Some((&name, &[0]))), ApiVersion(1))?;
    join(&mut queue.admin, &name, "a", &name)?;
    let mut worker = queue.worker(peer, "a")?;
    worker.fetch_nothing(peer, "beyond the end")?;
    queue.write(&[7])?;
    drain(peer, &mut worker, "after the log has grown", Offset(11))
}

pub(in crate::differential) fn deleted(peer: &mut Peer) -> Result<()> {
    let mut queue = Queue::new(peer, "g", &[5, 5, 5], &[])?;
    let mut a = queue.worker(peer, "a")?;
    let mut b = queue.worker(peer, "b")?;
    a.send_fetch(peer, "first", a.fetch_request(&[]).with_max_records(5))?;
    delete_records(&mut queue.admin, &queue.name, Offset(10))?;
    drain(peer, &mut b, "after deleting records", Offset(14))?;
    a.acknowledge(peer, "deleted records accepted", &[(0, 4, &[ACCEPT])])?;
    queue.write(&[1])?;
    drain(peer, &mut b, "a later record", Offset(15))?;
    queue.await_lag(0)?;

    queue.write(&[1])?;
    a.fetch(peer, "before deleting the topic")?;
    peer.ask_once("topic deleted", &topics::deletion(&[&queue.name]), ApiVersion(5))?;
    a.acknowledge(peer, "accepted without the topic", &[(16, 16, &[ACCEPT])])?;
    a.fetch_nothing(peer, "fetched without the topic")
}

pub(in crate::differential) fn compacted(peer: &mut Peer) -> Result<()> {
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0.01")];
    let mut queue = Queue::with_topic_configs(peer, "g", &configs)?;
    // Compaction leaves offsets 2 and 3 of the first batch, nothing of the second, and offsets 6 and 7 of the third.
    queue.write(&[4, 2, 2])?;
    // A later record closes the segment.
    std::thread::sleep(std::time::Duration::from_millis(300));
    queue.write(&[1])?;
    until(TIMEOUT, "the topic is compacted", || {
        let (batches, _) =
            parse(fetch(&mut queue.admin, &queue.name, PartitionIndex(0), Offset(0), WaitMs(0)).ok()?.records);
        (batches.first()?.count == 2).then_some(())
    })?;
    let mut worker = queue.worker(peer, "a")?;
    drain(peer, &mut worker, "delivered", Offset(8))?;
    queue.await_lag(0)
}

pub(in crate::differential) fn transactions(peer: &mut Peer) -> Result<()> {
    for (level, last_stable) in [("read_committed", 12), ("read_uncommitted", 13)] {
        let mut queue = Queue::new(peer, level, &[2], &[("share.isolation.level", level)])?;
        let name = queue.name.clone();
        let address = queue.admin.socket().peer_addr()?;
        for (count, commit) in [(3, false), (2, true), (2, false)] {
            Transaction::open(address, &name, &name, count)?.end(commit)?;
            transactions::settle(peer, &mut queue.admin, &name)?;
        }
        queue.write(&[1])?;
        let open = Transaction::open(address, &name, &name, RecordCount(1))?;

        let mut worker = queue.worker(peer, "a")?;
        drain(peer, &mut worker, level, last_stable)?;
        worker.fetch_nothing(peer, &format!("{level} with an open transaction"))?;

        open.commit()?;
        transactions::settle(peer, &mut queue.admin, &name)?;
        queue.write(&[1])?;
        drain(peer, &mut worker, &format!("{level} after the commit"), Offset(15))?;
        queue.await_lag(0)?;
    }
    Ok(())
}
