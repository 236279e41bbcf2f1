//! Share sessions: their epochs and partitions, and what their end does to records.

use anyhow::Result;
use kafka_protocol::messages::share_fetch_request::ForgottenTopic;
use uuid::Uuid;

use super::queue::Queue;
use super::worker::{ACCEPT, CLOSE, Worker};
use crate::differential::Peer;
use crate::differential::scenarios::groups::text;

pub(in crate::differential) fn epochs(peer: &mut Peer) -> Result<()> {
    for version in 1..=2 {
        let queue = Queue::new(peer, &format!("g{version}"), &[3], &[])?;
        let mut worker = queue.worker(peer, "a")?;
        worker.version = version;
        let fetch = worker.short_request(&[]);
        let acknowledge = worker.acknowledge_request(&[(0, 0, &[ACCEPT])]);

        for (step, request) in [
            ("fetch without a session", fetch.clone().with_share_session_epoch(1)),
            ("fetch closes no session", fetch.clone().with_share_session_epoch(CLOSE)),
            ("first fetch acknowledges", worker.short_request(&[(0, 0, &[ACCEPT])])),
            ("null group", fetch.clone().with_group_id(None)),
            ("null member", fetch.clone().with_member_id(None)),
            ("empty member", fetch.clone().with_member_id(Some(text("")))),
            ("long member", fetch.clone().with_member_id(Some(text(&"z".repeat(37))))),
        ] {
            worker.send_fetch(peer, step, request)?;
        }
        for epoch in [0, 1, CLOSE] {
            let step = format!("acknowledged in epoch {epoch} without a session");
            worker.send_acknowledge(peer, &step, acknowledge.clone().with_share_session_epoch(epoch))?;
        }

        worker.fetch(peer, "first")?;
        worker.fetch_nothing(peer, "nothing new")?;
        worker.send_fetch(peer, "no topics", worker.short_request(&[]).with_topics(Vec::new()))?;
        worker.send_fetch(peer, "fetch in a wrong epoch", fetch.with_share_session_epoch(9))?;
        worker.send_acknowledge(peer, "acknowledged in a wrong epoch", acknowledge.with_share_session_epoch(9))?;
        worker.send_fetch(peer, "fetch acknowledges", worker.short_request(&[(0, 0, &[ACCEPT])]))?;
        worker.send_fetch(peer, "fetch acknowledges too much", worker.short_request(&[(1, 9, &[ACCEPT])]))?;
        worker.acknowledge(peer, "nothing acknowledged", &[])?;

        for (step, topic_id, partition) in [
            ("second partition", queue.topic_id, 1),
            ("unknown partition", queue.topic_id, 7),
            ("unknown topic", Uuid::from_u128(7), 0),
        ] {
            worker.topic_id = topic_id;
            worker.partition = partition;
            worker.fetch_nothing(peer, step)?;
            worker.acknowledge(peer, &format!("{step} acknowledged"), &[(0, 0, &[ACCEPT])])?;
        }
        worker.close(peer, "closed")?;
    }

    let topic_id = Queue::new(peer, "other", &[1], &[])?.topic_id;
    Worker::new(peer.admin()?, &peer.own("nothing"), "a", topic_id).fetch(peer, "unknown group").map(drop)
}

/// Only the end of a session releases its records, and that delivery counts.
pub(in crate::differential) fn closed(peer: &mut Peer) -> Result<()> {
    let mut queue = Queue::new(peer, "g", &[6], &[("share.delivery.count.limit", "10")])?;
    let mut a = queue.worker(peer, "a")?;
    let mut b = queue.worker(peer, "b")?;
    a.fetch(peer, "first")?;
    a.epoch = 0;
    a.fetch_nothing(peer, "opened again")?;
    b.fetch_nothing(peer, "after opening again")?;
    a.acknowledge(peer, "accepted in the new session", &[(0, 0, &[ACCEPT])])?;
    queue.leave()?;
    b.fetch_nothing(peer, "after leaving the group")?;
    a.close(peer, "closed")?;
    b.fetch(peer, "after closing")?;

    b.send_fetch(peer, "closed by a fetch", b.short_request(&[(1, 1, &[ACCEPT])]).with_share_session_epoch(CLOSE))?;
    a.fetch(peer, "after closing by a fetch")?;
    a.connection = peer.admin()?;
    b.fetch(peer, "after a lost connection")?;
    a.fetch_nothing(peer, "the lost session")?;

    let forgotten = ForgottenTopic::default().with_topic_id(queue.topic_id).with_partitions(vec![0]);
    b.send_fetch(
        peer,
        "forgotten",
        b.short_request(&[]).with_topics(Vec::new()).with_forgotten_topics_data(vec![forgotten]),
    )?;
    a.epoch = 0;
    a.fetch_nothing(peer, "after forgetting")?;
    b.acknowledge(peer, "accepted after forgetting", &[(2, 5, &[ACCEPT])])?;
    queue.await_lag(0)
}
