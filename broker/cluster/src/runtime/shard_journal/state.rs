//! What the owner of a journal knows about its followers, and the parts that it queues for them.

use bytes::Bytes;
use lockgate_cluster_state::journal::{JournalMember, JournalOwner, Sequence};
use lockgate_cluster_state::{Address, Incarnation};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{MEMBER_ACK_WAIT, MEMBER_RETRY_DELAY};
use crate::rpc::JournalPart;

const FULL_PART_BYTES: usize = 512 << 10;

pub(super) struct JournalState {
    /// The state machine that chooses the members, and knows which writes are durable and which are acknowledged.
    pub(super) owner: JournalOwner,
    pub(super) proposed_members: Option<Vec<JournalMember>>,
    pub(super) followers: Vec<Follower>,
    /// Former followers whose streams stay open until the bucket has their writes.
    failed_followers: Vec<FailedFollower>,
    pub(super) newest_write: Sequence,
    /// The newest write that was not sent to the members, because the write or the unflushed backlog was too large.
    newest_skipped_write: Sequence,
    /// They are sent when `newest_skipped_write` is durable, so that the members' writes have no gap.
    pub(super) deferred_writes: Vec<(Sequence, Bytes)>,
    /// The one write whose wait is being timed, or `None` while no write waits for the members. After [`MEMBER_ACK_WAIT`]
    /// the shard is flushed, and after [`MEMBER_TIMEOUT`](super::MEMBER_TIMEOUT) the members that lack the write have failed.
    pub(super) timed_write: Option<WaitingWrite>,
    recent_failures: Vec<RecentFailure>,
    /// They are never named again.
    pub(super) processes_without_folder: Vec<Incarnation>,
    /// The shard has a partition that the journal acknowledges.
    pub(super) is_needed: bool,
    /// The shard is being handed over or has ended, so only the bucket acknowledges.
    pub(super) closed: bool,
}

struct RecentFailure {
    member: Incarnation,
    failed_at: Instant,
}

/// A write that is not acknowledged yet. Its age shows whether the members are late.
#[derive(Clone, Copy)]
pub(super) struct WaitingWrite {
    pub(super) sequence: Sequence,
    pub(super) since: Instant,
}

impl WaitingWrite {
    pub(super) fn starting_now(sequence: Sequence) -> Self {
        Self { sequence, since: Instant::now() }
    }
}

/// A member that gets the writes.
pub(super) struct Follower {
    pub(super) member: Incarnation,
    pub(super) address: Address,
    /// The sequence number of the row that named the member. The member gets all later writes.
    pub(super) joined: Sequence,
    /// A member that is tried again may refuse at once, so it counts as a copy only after its first answer.
    pub(super) has_answered: bool,
    /// The queue of the task that streams to the member. Dropping it ends the stream.
    pub(super) parts: mpsc::UnboundedSender<JournalPart>,
}

/// Identifies a follower. A member that has failed can be named again by a later row, so its incarnation is not enough.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct FollowerId {
    pub(super) member: Incarnation,
    /// The sequence number of the row that named the member.
    pub(super) joined: Sequence,
}

impl Follower {
    pub(super) fn id(&self) -> FollowerId {
        FollowerId { member: self.member, joined: self.joined }
    }
}

/// A member that gets no more writes. Its stream stays open, because a stopping broker waits to hear that the writes which
/// it keeps are durable.
struct FailedFollower {
    member: Incarnation,
    newest_write_at_failure: Sequence,
    parts: mpsc::UnboundedSender<JournalPart>,
}

impl JournalState {
    pub(super) fn new() -> Self {
        Self {
            owner: JournalOwner::new(0),
            proposed_members: None,
            followers: Vec::new(),
            failed_followers: Vec::new(),
            newest_write: 0,
            newest_skipped_write: 0,
            deferred_writes: Vec::new(),
            timed_write: None,
            recent_failures: Vec::new(),
            processes_without_folder: Vec::new(),
            is_needed: false,
            closed: false,
        }
    }

    /// Forgets old failures, and lists the brokers that must not be named.
    pub(super) fn excluded_brokers(&mut self) -> Vec<Incarnation> {
        self.recent_failures.retain(|failure| failure.failed_at.elapsed() < MEMBER_RETRY_DELAY);
        let failed_members = self.recent_failures.iter().map(|failure| failure.member);
        failed_members.chain(self.processes_without_folder.iter().copied()).collect()
    }

    /// Notes that a follower holds all writes up to `last_held`.
    pub(super) fn note_answer(&mut self, id: FollowerId, last_held: Sequence) {
        self.owner.held(id.member, id.joined, last_held);
        for follower in &mut self.followers {
            if follower.id() == id {
                follower.has_answered = true;
            }
        }
        self.advance_waiting_write();
    }

    /// Notes that the bucket has all writes up to `sequence`, and dismisses the failed members that have waited for that.
    pub(super) fn note_flush(&mut self, sequence: Sequence) {
        self.owner.durable(sequence);
        self.dismiss_failed();
    }

    /// Whether a row is written, but not durable yet. The members cannot change again until it is.
    pub(super) fn has_unflushed_row(&self) -> bool {
        !self.owner.may_change()
    }

    /// Sends a new write to the followers, or defers it. A write without content is one that the journal has to skip.
    pub(super) fn send_or_defer(&mut self, sequence: Sequence, content: Option<Bytes>) {
        match content {
            Some(write) if self.is_deferring() => self.deferred_writes.push((sequence, write)),
            Some(write) => self.send_part(&[(sequence, write)]),
            None => {
                self.newest_skipped_write = sequence;
                // Sending resumes when this write is durable. By then the deferred writes before it are durable too.
                self.deferred_writes.clear();
            }
        }
    }

    /// Tells the followers which writes are durable now, and sends the deferred writes if they need wait no longer.
    pub(super) fn send_after_flush(&mut self) {
        if self.is_deferring() || self.deferred_writes.is_empty() {
            self.send_durable_sequence();
            return;
        }

        let resumed_writes = std::mem::take(&mut self.deferred_writes);
        // The members' time to answer begins now.
        self.timed_write = Some(WaitingWrite::starting_now(self.newest_write));
        self.send(&resumed_writes);
    }

    /// Tells the followers which writes are durable, in a part without writes.
    pub(super) fn send_durable_sequence(&self) {
        self.send_part(&[]);
    }

    /// Queues each write as a part of its own, because together they may exceed the size limit of a message. Without
    /// writes, the followers are only told which writes are durable.
    fn send(&self, writes: &[(Sequence, Bytes)]) {
        if writes.is_empty() {
            self.send_durable_sequence();
        }
        for write in writes {
            self.send_part(std::slice::from_ref(write));
        }
    }

    /// Queues one part with these writes for each follower.
    fn send_part(&self, writes: &[(Sequence, Bytes)]) {
        let durable = self.owner.durable_sequence();
        for follower in &self.followers {
            // This fails only if the follower's stream has ended, and its task then removes the follower.
            let _ = follower.parts.send(JournalPart { durable, writes: writes.to_vec(), is_still_named: false });
        }
    }

    /// Ends the streams of the members that the durable row no longer names. They are told that all writes are durable, so
    /// that they forget them: no new owner will ask these members.
    pub(super) fn dismiss_replaced(&mut self) {
        let replaced_followers =
            self.followers.extract_if(.., |follower| !self.owner.is_follower(follower.member, follower.joined));
        for follower in replaced_followers {
            let forget_everything = JournalPart { durable: self.newest_write, ..JournalPart::default() };
            let _ = follower.parts.send(forget_everything);
        }
    }

    /// Ends the streams of all members, failed ones too, with a last part.
    pub(super) fn end_streams(&mut self, last_part: &JournalPart) {
        let followers = self.followers.drain(..).map(|follower| follower.parts);
        for parts in followers.chain(self.failed_followers.drain(..).map(|follower| follower.parts)) {
            let _ = parts.send(last_part.clone());
        }
    }

    /// The sequence number up to which all writes are acknowledged.
    pub(super) fn acknowledged(&self) -> Sequence {
        self.owner.acknowledged()
    }

    /// If the write that is being timed is acknowledged, starts to time the newest write, unless that is acknowledged too.
    pub(super) fn advance_waiting_write(&mut self) {
        let Some(timed_write) = self.timed_write else { return };
        let last_acknowledged = self.acknowledged();
        if timed_write.sequence > last_acknowledged {
            return;
        }

        let are_all_acknowledged = last_acknowledged >= self.newest_write;
        self.timed_write =
            if are_all_acknowledged { None } else { Some(WaitingWrite::starting_now(self.newest_write)) };
    }

    /// Whether new writes are held back from the members, because a skipped write is not durable yet.
    pub(super) fn is_deferring(&self) -> bool {
        self.owner.durable_sequence() < self.newest_skipped_write
    }

    pub(super) fn are_members_late(&self) -> bool {
        self.timed_write.is_some_and(|waiting| waiting.since.elapsed() >= MEMBER_ACK_WAIT)
    }

    pub(super) fn is_following(&self, id: FollowerId) -> bool {
        self.followers.iter().any(|follower| follower.id() == id)
    }

    /// Marks a follower as failed: it gets no more writes, and is not named again for some time.
    pub(super) fn fail(&mut self, id: FollowerId) {
        self.owner.failed(id.member, id.joined);
        self.recent_failures.push(RecentFailure { member: id.member, failed_at: Instant::now() });
        for follower in self.followers.extract_if(.., |follower| follower.id() == id) {
            self.failed_followers.push(FailedFollower {
                member: follower.member,
                newest_write_at_failure: self.newest_write,
                parts: follower.parts,
            });
        }
    }

    /// Tells failed members when the bucket has all their writes and a row without them, which ends their streams.
    fn dismiss_failed(&mut self) {
        let durable = self.owner.durable_sequence();
        // A closed journal has no members in `owner`, although the bucket may still name them.
        if self.closed {
            return;
        }
        for follower in self.failed_followers.extract_if(.., |follower| {
            follower.newest_write_at_failure <= durable && !self.owner.names(follower.member)
        }) {
            let _ = follower.parts.send(JournalPart { durable, ..JournalPart::default() });
        }
    }
}

/// Waits for a queued part, and merges further queued ones into it, up to [`FULL_PART_BYTES`]. Returns `None` at the queue's end.
pub(super) async fn next_part(parts: &mut mpsc::UnboundedReceiver<JournalPart>) -> Option<JournalPart> {
    let mut part = parts.recv().await?;
    let mut size = size_of_writes(&part);
    while size < FULL_PART_BYTES
        && let Ok(next) = parts.try_recv()
    {
        part.durable = next.durable;
        part.is_still_named |= next.is_still_named;
        size += size_of_writes(&next);
        part.writes.extend(next.writes);
    }
    Some(part)
}

fn size_of_writes(part: &JournalPart) -> usize {
    part.writes.iter().map(|(_, write)| write.len()).sum()
}

#[cfg(test)]
mod tests {
    use lockgate_common::limits;

    use super::*;

    /// The messages that a member gets for these writes.
    async fn messages(writes: &[(Sequence, Bytes)]) -> Vec<JournalPart> {
        let (parts, mut receiver) = mpsc::unbounded_channel();
        let mut state = JournalState::new();
        state.followers.push(Follower {
            member: Incarnation(uuid::Uuid::nil()),
            address: "member:9093".into(),
            joined: 0,
            has_answered: false,
            parts,
        });
        state.send(writes);
        drop(state);
        let mut messages = Vec::new();
        while let Some(part) = next_part(&mut receiver).await {
            messages.push(part);
        }
        messages
    }

    #[tokio::test]
    async fn deferred_writes_are_split_into_messages_that_members_accept() {
        let large = Bytes::from(vec![0; 7 << 20]);
        let sizes = [100, 4 << 20, 4 << 20, FULL_PART_BYTES - 1, 7 << 20, 100, 100];
        let writes: Vec<_> = (1..).zip(sizes.map(|size| large.slice(..size))).collect();
        let messages = messages(&writes).await;
        for message in &messages {
            let bytes: usize = message.writes.iter().map(|(_, write)| write.len()).sum();
            assert!(bytes < limits::PEER_REQUEST_BYTES, "a message of {bytes} bytes");
        }
        assert!(messages.into_iter().flat_map(|message| message.writes).eq(writes), "all writes, in order");
    }

    #[test]
    fn replaced_member_forgets_its_writes_when_the_next_row_is_durable() {
        let member = JournalMember { incarnation: Incarnation(uuid::Uuid::nil()), address: "member:9093".into() };
        let (parts, mut receiver) = mpsc::unbounded_channel();
        let mut state = JournalState { newest_write: 9, ..JournalState::new() };
        state.owner.named(1, std::slice::from_ref(&member));
        state.followers.push(Follower {
            member: member.incarnation,
            address: member.address,
            joined: 1,
            has_answered: false,
            parts,
        });
        state.owner.durable(1);
        state.owner.named(5, &[]);
        for (durable, forgotten) in [(4, None), (5, Some(9))] {
            state.owner.durable(durable);
            state.dismiss_replaced();
            assert_eq!(receiver.try_recv().ok().map(|part| part.durable), forgotten);
        }
        assert!(receiver.is_closed());
    }

    #[test]
    fn failed_member_learns_when_the_bucket_has_its_writes() {
        let member = Incarnation(uuid::Uuid::nil());
        let (parts, mut receiver) = mpsc::unbounded_channel();
        let mut state = JournalState { newest_write: 9, ..JournalState::new() };
        state.followers.push(Follower { member, address: "member:9093".into(), joined: 1, has_answered: true, parts });

        state.fail(FollowerId { member, joined: 1 });
        state.send(&[(10, Bytes::new())]);

        for (durable, told) in [(8, None), (9, Some(9))] {
            state.owner.durable(durable);
            state.dismiss_failed();
            assert_eq!(receiver.try_recv().ok().map(|part| part.durable), told);
        }
        assert!(receiver.is_closed());
    }

    #[tokio::test]
    async fn members_get_a_message_also_without_writes() {
        assert_eq!(messages(&[]).await.len(), 1);
    }
}
