//! Which records a fetch acquires, and what acknowledgements and locks do to them.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use lockgate_harness::arguments::ApiVersion;

use super::queue::Queue;
use super::worker::{ACCEPT, Acknowledgement, GAP, REJECT, RELEASE, RENEW};
use crate::differential::Peer;

const RECORD_LIMIT: i8 = 1;

pub(in crate::differential) fn acknowledged(peer: &mut Peer) -> Result<()> {
    let mut queue = Queue::new(peer, "g", &[5, 5, 5], &[("share.record.lock.duration.ms", "60000")])?;
    let mut a = queue.worker(peer, "a")?;
    let mut b = queue.worker(peer, "b")?;
    a.send_fetch(peer, "whole batches", a.fetch_request(&[]).with_max_records(7))?;
    b.fetch(peer, "the rest")?;

    let cases: [(&str, &[Acknowledgement]); 15] = [
        ("of another member", &[(10, 10, &[ACCEPT])]),
        ("own and of another member", &[(0, 1, &[ACCEPT]), (10, 10, &[ACCEPT])]),
        ("beyond the end", &[(20, 21, &[ACCEPT])]),
        ("reversed", &[(2, 1, &[ACCEPT])]),
        ("negative", &[(-3, -1, &[ACCEPT])]),
        ("descending", &[(6, 6, &[ACCEPT]), (5, 5, &[ACCEPT])]),
        ("no types", &[(5, 5, &[])]),
        ("too few types", &[(5, 7, &[ACCEPT, ACCEPT])]),
        ("unknown type", &[(5, 5, &[9])]),
        ("renewed without the flag", &[(5, 5, &[RENEW])]),
        ("accepted after the failures", &[(0, 4, &[ACCEPT])]),
        ("below the start offset", &[(0, 4, &[ACCEPT])]),
        ("each type", &[(5, 9, &[RELEASE, ACCEPT, REJECT, GAP, RELEASE])]),
        ("accepted twice", &[(6, 6, &[ACCEPT])]),
        ("released before", &[(5, 5, &[ACCEPT])]),
    ];
    for (step, acknowledgements) in cases {
        a.acknowledge(peer, step, acknowledgements)?;
    }
    queue.await_lag(7)?;

    b.fetch(peer, "released records")?;
    b.send_acknowledge(peer, "renewed", b.acknowledge_request(&[(5, 5, &[RENEW])]).with_is_renew_ack(true))?;
    let renewal = b.fetch_request(&[(5, 5, &[RENEW])]).with_is_renew_ack(true);
    b.send_fetch(peer, "renewed by a fetch with limits", renewal.clone())?;
    b.send_fetch(
        peer,
        "renewed by a fetch",
        renewal.with_max_wait_ms(0).with_min_bytes(0).with_max_bytes(0).with_max_records(0),
    )?;

    b.version = 1;
    b.acknowledge(peer, "renewed", &[(5, 5, &[RENEW])])?;
    b.version = 2;
    queue.configure(peer, &[("share.renew.acknowledge.enable", "false")])?;
    b.send_acknowledge(peer, "renewal disabled", b.acknowledge_request(&[(5, 5, &[RENEW])]).with_is_renew_ack(true))?;

    b.acknowledge(peer, "all accepted", &[(5, 5, &[ACCEPT]), (9, 14, &[ACCEPT])])?;
    queue.await_lag(0)?;
    queue.leave()
}

pub(in crate::differential) fn acquired(peer: &mut Peer) -> Result<()> {
    let mut queue = Queue::new(peer, "g", &[5, 5, 5], &[])?;
    let mut a = queue.worker(peer, "a")?;
    let mut b = queue.worker(peer, "b")?;
    a.send_fetch(
        peer,
        "part of a batch",
        a.fetch_request(&[]).with_share_acquire_mode(RECORD_LIMIT).with_max_records(3),
    )?;
    b.send_fetch(peer, "rest of the batch", b.fetch_request(&[]).with_max_records(1))?;
    let limited = a.fetch_request(&[]).with_share_acquire_mode(RECORD_LIMIT).with_max_records(7).with_batch_size(2);
    a.send_fetch(peer, "across batches", limited)?;
    a.fetch(peer, "the rest")?;

    queue.write(&[2, 2, 2, 2, 2, 2])?;
    a.send_fetch(peer, "no records wanted", a.short_request(&[]).with_max_records(0))?;
    a.send_fetch(peer, "no bytes wanted", a.short_request(&[]).with_max_bytes(0))?;
    a.send_fetch(peer, "one byte wanted", a.fetch_request(&[]).with_max_bytes(1))?;
    a.send_fetch(peer, "batch size", a.fetch_request(&[]).with_batch_size(3))?;
    queue.write(&[2])?;
    a.send_fetch(peer, "fewer bytes than wanted", a.short_request(&[]).with_min_bytes(100_000))?;

    let queue = Queue::new(peer, "window", &[60, 60, 60], &[("share.partition.max.record.locks", "100")])?;
    let mut a = queue.worker(peer, "a")?;
    let mut b = queue.worker(peer, "b")?;
    a.fetch(peer, "up to the lock limit")?;
    b.fetch_nothing(peer, "at the lock limit")?;
    a.acknowledge(peer, "all but the first accepted", &[(1, 59, &[ACCEPT])])?;
    b.fetch_nothing(peer, "the first is open")?;
    a.acknowledge(peer, "the first released", &[(0, 0, &[RELEASE])])?;
    b.fetch(peer, "released at the lock limit")?;
    b.acknowledge(peer, "the first accepted", &[(0, 0, &[ACCEPT])])?;
    b.fetch(peer, "below the lock limit").map(drop)
}

/// Releases each delivery until no record has one left.
pub(in crate::differential) fn pieces(peer: &mut Peer) -> Result<()> {
    let cases: [(&str, &[usize]); 4] = [("2", &[8]), ("5", &[16]), ("5", &[4, 4, 4]), ("10", &[32])];
    for (limit, batches) in cases {
        let name = format!("{limit}-{}", batches.len());
        let mut queue = Queue::new(peer, &name, batches, &[("share.delivery.count.limit", limit)])?;
        let mut worker = queue.worker(peer, "a")?;

        let mut deliveries_left = i64::try_from(batches.iter().sum::<usize>())? * limit.parse::<i64>()?;
        let mut pieces = Vec::new();
        while deliveries_left > 0 {
            let ranges = worker.poll().with_context(|| format!("after {pieces:?}"))?.acquired_records;
            deliveries_left -= ranges.iter().map(|range| range.last_offset - range.first_offset + 1).sum::<i64>();
            let shown = ranges
                .iter()
                .map(|range| format!("{}-{}#{}", range.first_offset, range.last_offset, range.delivery_count));
            pieces.push(shown.collect::<Vec<_>>().join("+"));
            let released: Vec<Acknowledgement> =
                ranges.iter().map(|range| (range.first_offset, range.last_offset, &[RELEASE][..])).collect();
            let request = worker.acknowledge_request(&released);
            worker.connection.call(&request, ApiVersion(2))?;
            worker.epoch += 1;
        }

        peer.note(&name, pieces.join(" "));
        worker.fetch_nothing(peer, &format!("{name}: no deliveries left"))?;
        queue.await_lag(0)?;
    }
    Ok(())
}

/// The first record's lock is renewed, so the second's ends before it.
pub(in crate::differential) fn locks(peer: &mut Peer) -> Result<()> {
    let queue = Queue::new(peer, "g", &[1, 1], &[("share.record.lock.duration.ms", "15000")])?;
    let mut a = queue.worker(peer, "a")?;
    let mut b = queue.worker(peer, "b")?;
    a.send_fetch(peer, "first", a.fetch_request(&[]).with_max_records(1))?;
    // Apache Kafka may let one long fetch wait until the first lock has ended.
    peer.note("second", a.poll()?.acquired_records);
    thread::sleep(Duration::from_secs(7));
    a.send_acknowledge(peer, "renewed", a.acknowledge_request(&[(0, 0, &[RENEW])]).with_is_renew_ack(true))?;
    peer.note("timed out", b.poll()?.acquired_records);
    a.acknowledge(peer, "too late", &[(1, 1, &[ACCEPT])])?;
    a.acknowledge(peer, "in time", &[(0, 0, &[ACCEPT])])
}
