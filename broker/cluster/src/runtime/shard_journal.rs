//! The journal of a shard that this broker owns: names the members, and streams the shard's writes to them.
//!
//! The owner *names* members by writing a *row* with their list to the shard, where the next owner finds it. A *follower*
//! is a member to which writes are being streamed. A write is *durable* when the bucket has it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use lockgate_cluster_state::journal::{JournalMember, JournalOwner, JournalRow, Sequence};
use lockgate_cluster_state::{Address, Epoch, Feature, Incarnation, ShardId, View};
use lockgate_common::tasks::essential;
use lockgate_common::ticks::{TICK, sleep_about};
use lockgate_store_bucket::{Shard, ShardJournal};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::driver::DriverHandle;
use crate::rpc::{JournalMembership, JournalPart, PeerMesh};

/// If the members have not acknowledged a write after this time, it is flushed to the bucket. The time is checked at the
/// next write or tick, because a timer for each write would wake the broker as often as the writes do.
const MEMBER_ACK_WAIT: Duration = Duration::from_millis(10);
/// A member that has not acknowledged a write after this time has failed.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a failed member is not named again. Naming it costs a flush, and it may fail again at once.
const MEMBER_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A message to a member gets no more writes once it has this size (bytes).
const PART_BYTES: usize = 512 << 10;

/// What the journals of all shards of this broker need.
#[derive(Clone)]
pub(super) struct JournalSettings {
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) own: Incarnation,
}

/// The journal of one shard, until it is handed over or fails.
pub(super) struct OwnedJournal {
    itself: Weak<Self>,
    settings: JournalSettings,
    shard: Weak<Shard>,
    number: ShardId,
    epoch: Epoch,
    state: Mutex<JournalState>,
    /// Is notified when a member has failed, a change of members is complete, or the need for members changes.
    changed: Notify,
    /// Is notified when a write begins to wait for the members.
    waiting: Notify,
}

struct JournalState {
    owner: JournalOwner,
    /// Members that the next row names.
    proposed: Option<Vec<JournalMember>>,
    followers: Vec<Follower>,
    failed: Vec<FailedFollower>,
    /// The shard's newest write.
    last: Sequence,
    /// The newest write that was not sent to the members, because the write or the unflushed backlog was too large.
    skipped: Sequence,
    /// The writes after `skipped`. They are sent when `skipped` is durable, so that the members' writes have no gap.
    deferred: Vec<(Sequence, Bytes)>,
    unacknowledged: Option<WaitingWrite>,
    /// Members that have failed a short time ago.
    backing_off: Vec<(Incarnation, Instant)>,
    /// The shard has a partition that the journal acknowledges.
    is_needed: bool,
    closed: bool,
}

/// A write that is not acknowledged yet. Its age shows whether the members are late.
#[derive(Clone, Copy)]
struct WaitingWrite {
    sequence: Sequence,
    since: Instant,
}

impl WaitingWrite {
    fn starting_now(sequence: Sequence) -> Self {
        Self { sequence, since: Instant::now() }
    }
}

/// A member that gets the writes.
struct Follower {
    member: Incarnation,
    address: Address,
    /// The write with the row that named the member. The member gets all later writes.
    joined: Sequence,
    /// A member that is tried again may refuse at once, so it counts as a copy only after its first answer.
    has_answered: bool,
    parts: mpsc::UnboundedSender<JournalPart>,
}

/// A member that gets no more writes. Its stream stays open, because a stopping broker waits to hear that the writes which
/// it keeps are durable.
struct FailedFollower {
    /// The shard's newest write when the member failed.
    last: Sequence,
    parts: mpsc::UnboundedSender<JournalPart>,
}

impl OwnedJournal {
    pub(super) fn new(shard: &Arc<Shard>, settings: JournalSettings) -> Arc<Self> {
        Arc::new_cyclic(|itself| Self {
            itself: itself.clone(),
            settings,
            shard: Arc::downgrade(shard),
            number: shard.number(),
            epoch: shard.epoch() as Epoch,
            state: Mutex::new(JournalState::new()),
            changed: Notify::new(),
            waiting: Notify::new(),
        })
    }

    /// Sets whether the shard needs members. Needless members are dismissed, because a failed member can delay the shard's
    /// next owner.
    pub(super) fn set_needed(&self, is_needed: bool) {
        let was_needed = std::mem::replace(&mut self.state.lock().is_needed, is_needed);
        if was_needed != is_needed {
            self.changed.notify_one();
        }
    }

    /// Names other members whenever the cluster changes or one fails, until `stop`.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut status = self.settings.handle.status();
        loop {
            let view = status.borrow_and_update().view.clone();
            if view.is_active(Feature::Journal) {
                self.propose_members(&view);
            }

            tokio::select! {
                () = stop.cancelled() => break,
                changed = status.changed() => if changed.is_err() { break },
                () = self.changed.notified() => {}
                () = tokio::time::sleep(MEMBER_RETRY_DELAY) => {}
                () = self.watch_members() => {}
            }
        }
        self.close();

        let mut state = self.state.lock();
        state.followers.clear();
        state.failed.clear();
    }

    /// Has the shard write a row that names other members, if the view calls for them and no such row is under way.
    fn propose_members(&self, view: &View) {
        let mut state = self.state.lock();
        state.backing_off.retain(|(_, since)| since.elapsed() < MEMBER_RETRY_DELAY);
        let backing_off = state.backing_off.iter().map(|(member, _)| *member);
        let excluded: Vec<_> = std::iter::once(self.settings.own).chain(backing_off).collect();

        // An empty view has no candidates, so a journal that is not needed loses its members.
        let candidates = if state.is_needed { view } else { &View::default() };
        let Some(members) = state.owner.next_members(candidates, self.number, &excluded) else { return };
        if state.closed || state.proposed.is_some() {
            return;
        }
        let Some(shard) = self.shard.upgrade() else { return };

        let row = JournalRow { epoch: self.epoch, members: members.clone() };
        let row = if members.is_empty() { None } else { Some(Bytes::from(row.encode())) };
        state.proposed = Some(members);
        // A failed shard has no use for members.
        let _ = shard.name_journal_members(row);
    }

    /// Requests flushes while the members do not acknowledge. Ends when one has failed.
    async fn watch_members(&self) {
        loop {
            if self.state.lock().unacknowledged.is_none() {
                self.waiting.notified().await;
            }
            sleep_about(TICK).await;

            let Some(WaitingWrite { sequence, since }) = self.state.lock().unacknowledged else { continue };
            if since.elapsed() >= MEMBER_ACK_WAIT
                && let Some(shard) = self.shard.upgrade()
            {
                shard.request_flush();
            }
            if since.elapsed() >= MEMBER_TIMEOUT {
                let has_member_failed = self.fail_lagging(sequence);
                if has_member_failed {
                    return;
                }
            }
        }
    }

    /// Gives up the members that lack a write. Returns whether there are any.
    fn fail_lagging(&self, sequence: Sequence) -> bool {
        let mut state = self.state.lock();
        if state.is_deferring() {
            return false;
        }

        let lagging = state.owner.lagging(sequence);
        for (member, joined) in &lagging {
            if let Some(follower) = state.followers.iter().find(|follower| follower.member == *member) {
                let shard = self.number;
                let epoch = self.epoch;
                let reason = "it is too slow";
                tracing::info!(shard, epoch, member = &*follower.address, reason, "journal member failed");
            }
            state.fail(*member, *joined);
        }
        !lagging.is_empty()
    }

    /// Streams writes to a member until it fails or is not needed any more.
    async fn follow(
        self: Arc<Self>,
        member: JournalMember,
        joined: Sequence,
        parts: mpsc::UnboundedReceiver<JournalPart>,
    ) {
        let shard = self.number;
        let epoch = self.epoch;
        let membership = JournalMembership { member: member.incarnation, shard, epoch, joined };
        let parts = stream::unfold(parts, |mut parts| async move { Some((next_part(&mut parts).await?, parts)) });
        let journal = self.clone();
        let on_held = move |held| journal.held(membership.member, joined, held);
        let reason = self.settings.mesh.keep_writes(&member, membership, parts, on_held).await;

        let mut state = self.state.lock();
        if !state.closed && state.is_following(member.incarnation, joined) {
            tracing::info!(shard, epoch, member = &*member.address, reason, "journal member failed");
            state.fail(member.incarnation, joined);
            drop(state);
            self.changed.notify_one();
        }
    }

    /// Handles a member's answer that it has all writes up to `held`.
    fn held(&self, member: Incarnation, joined: Sequence, held: Sequence) {
        let acknowledged = {
            let mut state = self.state.lock();
            state.owner.held(member, joined, held);
            for follower in &mut state.followers {
                if follower.member == member && follower.joined == joined {
                    follower.has_answered = true;
                }
            }
            state.acknowledged()
        };
        self.acknowledge(acknowledged);
    }

    /// Acknowledges the writes up to `sequence`, but only under a lease: after a pause, the members' answers may be old.
    fn acknowledge(&self, sequence: Sequence) {
        if let Some(shard) = self.shard.upgrade()
            && self.settings.handle.may_read(self.number)
        {
            shard.acknowledge(sequence);
        }
    }
}

/// Combines the writes that are waiting.
async fn next_part(parts: &mut mpsc::UnboundedReceiver<JournalPart>) -> Option<JournalPart> {
    let mut part = parts.recv().await?;
    let mut bytes: usize = part.writes.iter().map(|(_, write)| write.len()).sum();
    while bytes < PART_BYTES
        && let Ok(next) = parts.try_recv()
    {
        part.durable = next.durable;
        bytes += next.writes.iter().map(|(_, write)| write.len()).sum::<usize>();
        part.writes.extend(next.writes);
    }
    Some(part)
}

impl JournalState {
    fn new() -> Self {
        Self {
            owner: JournalOwner::new(0),
            proposed: None,
            followers: Vec::new(),
            failed: Vec::new(),
            last: 0,
            skipped: 0,
            deferred: Vec::new(),
            unacknowledged: None,
            backing_off: Vec::new(),
            is_needed: false,
            closed: false,
        }
    }

    /// Queues each write as a part of its own, because together they may exceed the limit of a message. Without writes, the
    /// members only learn what the bucket has.
    fn send(&self, writes: &[(Sequence, Bytes)]) {
        if writes.is_empty() {
            self.send_part(&[]);
        }
        for write in writes.chunks(1) {
            self.send_part(write);
        }
    }

    fn send_part(&self, writes: &[(Sequence, Bytes)]) {
        let durable = self.owner.durable_sequence();
        for follower in &self.followers {
            // A failed member is removed when its task ends.
            let _ = follower.parts.send(JournalPart { durable, writes: writes.to_vec() });
        }
    }

    /// Ends the streams of the members that the durable row no longer names. They are told that all writes are durable, so
    /// that they forget them: no new owner will ask these members.
    fn dismiss_replaced(&mut self) {
        let replaced =
            self.followers.extract_if(.., |follower| !self.owner.is_follower(follower.member, follower.joined));
        for follower in replaced {
            let _ = follower.parts.send(JournalPart { durable: self.last, writes: Vec::new() });
        }
    }

    /// Returns the number of the last acknowledged write, and notes if later ones still wait.
    fn acknowledged(&mut self) -> Sequence {
        let acknowledged = self.owner.acknowledged();
        if self.unacknowledged.is_some_and(|waiting| waiting.sequence <= acknowledged) {
            self.unacknowledged =
                if acknowledged < self.last { Some(WaitingWrite::starting_now(self.last)) } else { None };
        }
        acknowledged
    }

    /// Whether new writes are held back from the members, because a skipped write is not durable yet.
    fn is_deferring(&self) -> bool {
        self.owner.durable_sequence() < self.skipped
    }

    fn are_members_late(&self) -> bool {
        self.unacknowledged.is_some_and(|waiting| waiting.since.elapsed() >= MEMBER_ACK_WAIT)
    }

    fn is_following(&self, member: Incarnation, joined: Sequence) -> bool {
        self.followers.iter().any(|follower| follower.member == member && follower.joined == joined)
    }

    fn fail(&mut self, member: Incarnation, joined: Sequence) {
        self.owner.failed(member, joined);
        self.backing_off.push((member, Instant::now()));
        let failed = self.followers.extract_if(.., |follower| follower.member == member && follower.joined == joined);
        for follower in failed {
            self.failed.push(FailedFollower { last: self.last, parts: follower.parts });
        }
    }

    /// Tells failed members when the bucket has all their writes, which ends their streams.
    fn dismiss_failed(&mut self) {
        let durable = self.owner.durable_sequence();
        for follower in self.failed.extract_if(.., |follower| follower.last <= durable) {
            let _ = follower.parts.send(JournalPart { durable, writes: Vec::new() });
        }
    }
}

impl ShardJournal for OwnedJournal {
    fn has_followers(&self) -> bool {
        let state = self.state.lock();
        !state.closed && !state.followers.is_empty()
    }

    fn written(&self, sequence: u64, write: Option<Bytes>, names_members: bool) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.last = sequence;
        if state.closed {
            return;
        }

        if !state.followers.is_empty() {
            match write {
                Some(write) if state.is_deferring() => state.deferred.push((sequence, write)),
                Some(write) => state.send(&[(sequence, write)]),
                None => {
                    state.skipped = sequence;
                    // Sending resumes when this write is durable. By then the deferred writes before it are durable too.
                    state.deferred.clear();
                }
            }
            if state.unacknowledged.is_none() {
                state.unacknowledged = Some(WaitingWrite::starting_now(sequence));
                self.waiting.notify_one();
            }
        }

        // This write is the row that names the proposed members. New ones get all writes after it.
        if names_members
            && let Some(members) = state.proposed.take()
            && let Some(journal) = self.itself.upgrade()
        {
            for member in state.owner.named(sequence, &members) {
                let (parts, receiver) = mpsc::unbounded_channel();
                state.followers.push(Follower {
                    member: member.incarnation,
                    address: member.address.clone(),
                    joined: sequence,
                    has_answered: false,
                    parts,
                });
                tokio::spawn(essential("journal follower", journal.clone().follow(member, sequence, receiver)));
            }
        }
    }

    fn durable(&self, sequence: u64) {
        let acknowledged = {
            let mut guard = self.state.lock();
            let state = &mut *guard;
            if sequence <= state.owner.durable_sequence() {
                return;
            }

            let was_changing = !state.owner.may_change();
            state.owner.durable(sequence);
            state.dismiss_failed();
            if state.closed {
                // A member that is stopping waits to hear which writes are durable.
                state.send(&[]);
                return;
            }

            state.dismiss_replaced();
            let deferred = if state.is_deferring() { Vec::new() } else { std::mem::take(&mut state.deferred) };
            if !deferred.is_empty() {
                // The members' time to answer begins now.
                state.unacknowledged = Some(WaitingWrite::starting_now(state.last));
            }
            // Members forget what the bucket has, also without new writes.
            state.send(&deferred);

            if was_changing && state.owner.may_change() {
                self.changed.notify_one();
            }
            state.acknowledged()
        };
        self.acknowledge(acknowledged);
    }

    fn acknowledges(&self) -> bool {
        let state = self.state.lock();
        state.owner.acknowledges() && !state.is_deferring() && !state.are_members_late()
    }

    fn copies(&self) -> u32 {
        let state = self.state.lock();
        if state.closed || !state.is_needed {
            return 0;
        }

        let durable = state.owner.durable_sequence();
        let members = state.followers.iter().filter(|follower| follower.has_answered && follower.joined <= durable);
        // The owner has a copy too.
        1 + members.count() as u32
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.owner.close();
        state.deferred.clear();
    }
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
        let sizes = [100, 4 << 20, 4 << 20, PART_BYTES - 1, 7 << 20, 100, 100];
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
        let mut state = JournalState { last: 9, ..JournalState::new() };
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
        let mut state = JournalState { last: 9, ..JournalState::new() };
        state.followers.push(Follower { member, address: "member:9093".into(), joined: 1, has_answered: true, parts });

        state.fail(member, 1);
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
