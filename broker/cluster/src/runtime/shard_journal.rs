//! The journal of a shard that this broker owns. It streams the shard's writes to the members: this broker and up to
//! two others.
//!
//! The owner *names* members by writing a *row* with their list to the shard, where the next owner finds it. A *follower*
//! is a member to which writes are being streamed. A write is *durable* when the bucket has it.
//!
//! 1. The shard passes each write, with its sequence number, to [`ShardJournal::written`], which queues it for all followers.
//! 2. Each follower answers with the number up to which it *holds* the writes. [`JournalOwner`] works out from these answers
//!    which writes are acknowledged.
//! 3. After a flush, the shard calls [`ShardJournal::durable`], and the followers are told which writes they may forget.
//!
//! A write that is too large for the journal is *skipped*, and only the bucket can acknowledge it. The writes after it are
//! *deferred* until it is durable. A member that is too slow, or whose stream ends, has *failed*, and a new row replaces it.
//!
//! | Event | The followers get | Acknowledged up to |
//! |---|---|---|
//! | Write 7 arrives, and all followers answer. | write 7 | 7 |
//! | Write 8 is too large, and is skipped. | nothing | 7 |
//! | Write 9 is deferred. | nothing | 7 |
//! | The bucket has write 8. | write 9, and "8 is durable" | 8 |
//! | All followers answer. | nothing | 9 |

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use lockgate_cluster_state::journal::{JournalMember, JournalOwner, JournalRow, Sequence};
use lockgate_cluster_state::{Address, Epoch, Incarnation, ShardId, View};
use lockgate_common::tasks::essential;
use lockgate_common::ticks::{TICK, sleep_about};
use lockgate_store_bucket::{Shard, ShardJournal};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::driver::DriverHandle;
use crate::rpc::{JournalKeeper, JournalMembership, JournalPart, PeerMesh, StreamEnd};

/// If the members have not acknowledged a write after this time, it is flushed to the bucket. The time is checked at the
/// next write or tick, because a timer for each write would wake the broker as often as the writes do. Ordinary disks
/// often need 10 ms for a flush, and each flush of the bucket is a paid request.
const MEMBER_ACK_WAIT: Duration = Duration::from_millis(50);
/// A member that has not acknowledged a write after this time has failed.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a failed member is not named again. Naming it costs a flush, and it may fail again at once.
const MEMBER_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A message to a member gets no more writes once it has this size (bytes).
const PART_BYTES: usize = 512 << 10;

/// The parts of the broker that the journals of all its shards share.
#[derive(Clone)]
pub(super) struct JournalSettings {
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
    /// Keeps this broker's own copy.
    pub(super) keeper: Arc<JournalKeeper>,
    pub(super) own_incarnation: Incarnation,
}

/// The journal of one shard, until it is handed over or fails.
pub(super) struct OwnedJournal {
    /// Lets methods with `&self` pass the journal to the tasks that they spawn.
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
    /// The state machine that chooses the members, and knows which writes are durable and which are acknowledged.
    owner: JournalOwner,
    /// The members of a row that the shard was asked to write, and has not written yet.
    proposed: Option<Vec<JournalMember>>,
    followers: Vec<Follower>,
    /// Former followers whose streams stay open until the bucket has their writes.
    failed: Vec<FailedFollower>,
    /// The shard's newest write.
    last: Sequence,
    /// The newest write that was not sent to the members, because the write or the unflushed backlog was too large.
    skipped: Sequence,
    /// The writes after `skipped`. They are sent when `skipped` is durable, so that the members' writes have no gap.
    deferred: Vec<(Sequence, Bytes)>,
    /// The one write whose wait is being timed, or `None` while no write waits for the members. After [`MEMBER_ACK_WAIT`]
    /// the shard is flushed, and after [`MEMBER_TIMEOUT`] the members that lack the write have failed.
    unacknowledged: Option<WaitingWrite>,
    /// Members that have failed within the last [`MEMBER_RETRY_DELAY`]. They are not named again yet.
    backing_off: Vec<RecentFailure>,
    /// Processes that have no journal folder. They are never named again.
    without_folder: Vec<Incarnation>,
    /// The shard has a partition that the journal acknowledges.
    is_needed: bool,
    /// The shard is being handed over or has ended, so only the bucket acknowledges.
    closed: bool,
}

struct RecentFailure {
    member: Incarnation,
    failed_at: Instant,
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
    /// The sequence number of the row that named the member. The member gets all later writes.
    joined: Sequence,
    /// A member that is tried again may refuse at once, so it counts as a copy only after its first answer.
    has_answered: bool,
    /// The queue of the task that streams to the member. Dropping it ends the stream.
    parts: mpsc::UnboundedSender<JournalPart>,
}

/// Identifies a follower. A member that has failed can be named again by a later row, so its incarnation is not enough.
#[derive(Clone, Copy, PartialEq)]
struct FollowerId {
    member: Incarnation,
    /// The sequence number of the row that named the member.
    joined: Sequence,
}

impl Follower {
    fn id(&self) -> FollowerId {
        FollowerId { member: self.member, joined: self.joined }
    }
}

/// The result of checking whether the members answer in time.
#[derive(PartialEq)]
enum MemberCheck {
    NoneFailed,
    SomeFailed,
}

/// A member that gets no more writes. Its stream stays open, because a stopping broker waits to hear that the writes which
/// it keeps are durable.
struct FailedFollower {
    member: Incarnation,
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

    /// Updates the list of members whenever the cluster changes or a member fails, until `stop`.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut status = self.settings.handle.status();
        loop {
            let view = status.borrow_and_update().view.clone();
            if view.has_journals {
                self.propose_members(&view);
            }

            tokio::select! {
                () = stop.cancelled() => break,
                changed = status.changed() => if changed.is_err() { break },
                () = self.changed.notified() => {}
                // A member that has failed may be named again by now.
                () = tokio::time::sleep(MEMBER_RETRY_DELAY) => {}
                // This returns when a slow member has failed, and has to be replaced.
                () = self.watch_members() => {}
            }
        }
        self.close();

        // After an orderly handover there are no streams left. Otherwise the next owner may need these members.
        let mut state = self.state.lock();
        let durable = state.owner.durable_sequence();
        state.end_streams(&JournalPart { durable, writes: Vec::new(), is_still_named: true });
    }

    /// Has the shard write a row that names other members, if the view calls for them and no such row is under way.
    fn propose_members(&self, view: &View) {
        let mut state = self.state.lock();
        let JournalSettings { keeper, own_incarnation, .. } = &self.settings;
        let excluded_brokers = state.excluded_brokers();

        // An empty view has no candidates, so a journal that is not needed, or lacks its own copy, loses its members.
        let candidates = if state.is_needed && keeper.accepts_writes() { view } else { &View::default() };
        let Some(members) = state.owner.next_members(candidates, self.number, *own_incarnation, &excluded_brokers)
        else {
            // The members stay as they are.
            return;
        };
        let is_row_under_way = state.proposed.is_some();
        if state.closed || is_row_under_way {
            return;
        }
        let Some(shard) = self.shard.upgrade() else { return };
        if !members.is_empty() && !keeper.begin_own_row(self.number, self.epoch) {
            return;
        }

        let row = JournalRow { epoch: self.epoch, members: members.clone() };
        // A journal without members has no row.
        let encoded_row = if members.is_empty() { None } else { Some(Bytes::from(row.encode())) };
        state.proposed = Some(members);
        // The shard writes the row, and then calls `written`, which starts the streams to the new members.
        // This fails only if the shard has failed, which then needs no members.
        let _ = shard.name_journal_members(encoded_row);
    }

    /// Requests flushes while the members are late with their answers. Returns when it has marked a member as failed.
    async fn watch_members(&self) {
        loop {
            if self.state.lock().unacknowledged.is_none() {
                self.waiting.notified().await;
            }
            sleep_about(TICK).await;

            if self.check_waiting_write() == MemberCheck::SomeFailed {
                return;
            }
        }
    }

    /// Requests a flush if the timed write is late. After [`MEMBER_TIMEOUT`], also fails the members that lack it.
    fn check_waiting_write(&self) -> MemberCheck {
        let Some(WaitingWrite { sequence, since }) = self.state.lock().unacknowledged else {
            return MemberCheck::NoneFailed;
        };
        if since.elapsed() >= MEMBER_ACK_WAIT
            && let Some(shard) = self.shard.upgrade()
        {
            shard.request_flush();
        }
        if since.elapsed() >= MEMBER_TIMEOUT { self.fail_lagging(sequence) } else { MemberCheck::NoneFailed }
    }

    /// Marks the members that lack the write `sequence` as failed.
    fn fail_lagging(&self, sequence: Sequence) -> MemberCheck {
        let mut state = self.state.lock();
        // While writes are deferred, the members have not been sent them, and so are not to blame.
        if state.is_deferring() {
            return MemberCheck::NoneFailed;
        }

        let lagging_members = state.owner.lagging(sequence);
        for &(member, joined) in &lagging_members {
            if let Some(follower) = state.followers.iter().find(|follower| follower.member == member) {
                self.log_failure(&follower.address, "it is too slow");
            }
            state.fail(FollowerId { member, joined });
        }
        if lagging_members.is_empty() { MemberCheck::NoneFailed } else { MemberCheck::SomeFailed }
    }

    fn log_failure(&self, member: &str, reason: &str) {
        tracing::info!(shard = self.number, epoch = self.epoch, member, reason, "journal member failed");
    }

    /// Starts to stream to those of `members` that are new. They get all writes after their row, the write `row_sequence`.
    fn add_followers(&self, state: &mut JournalState, row_sequence: Sequence, members: &[JournalMember]) {
        let Some(journal) = self.itself.upgrade() else { return };

        let new_members = state.owner.named(row_sequence, members);
        for member in new_members {
            let (parts, receiver) = mpsc::unbounded_channel();
            state.followers.push(Follower {
                member: member.incarnation,
                address: member.address.clone(),
                joined: row_sequence,
                has_answered: false,
                parts,
            });
            tokio::spawn(essential("journal follower", journal.clone().follow(member, row_sequence, receiver)));
        }
    }

    /// Streams writes to a member until it fails or is not needed any more.
    async fn follow(
        self: Arc<Self>,
        member: JournalMember,
        joined: Sequence,
        queue: mpsc::UnboundedReceiver<JournalPart>,
    ) {
        let shard = self.number;
        let epoch = self.epoch;
        let membership = JournalMembership { member: member.incarnation, shard, epoch, joined };
        let parts = stream::unfold(queue, |mut queue| async move {
            let part = next_part(&mut queue).await?;
            Some((part, queue))
        });
        // This broker's own log keeps the closure, and the journal keeps that log.
        let journal = self.itself.clone();
        let id = FollowerId { member: member.incarnation, joined };
        let on_held = move |last_held| {
            if let Some(journal) = journal.upgrade() {
                journal.held(id, last_held);
            }
        };
        let end = if member.incarnation == self.settings.own_incarnation {
            self.settings.keeper.keep_own_writes(membership, parts, on_held).await
        } else {
            self.settings.mesh.keep_writes(&member, membership, parts, on_held).await
        };

        // The stream has ended. That is a failure only if the member was still meant to get writes.
        let mut state = self.state.lock();
        if end == StreamEnd::NoFolder {
            state.without_folder.push(member.incarnation);
        }
        if !state.closed && state.is_following(id) {
            self.log_failure(&member.address, &end.to_string());
            state.fail(id);
            drop(state);
            self.changed.notify_one();
        }
    }

    /// Handles a member's answer that it has all writes up to `last_held`.
    fn held(&self, id: FollowerId, last_held: Sequence) {
        let last_acknowledged = {
            let mut state = self.state.lock();
            state.note_answer(id, last_held);
            state.acknowledged()
        };
        self.acknowledge(last_acknowledged);
    }

    /// Acknowledges the writes up to `sequence`, but only during the lease. If the process was paused, the members'
    /// answers may date from before another broker took the shard over.
    fn acknowledge(&self, sequence: Sequence) {
        let Some(shard) = self.shard.upgrade() else { return };
        let has_lease = self.settings.handle.may_read(self.number);
        if has_lease {
            shard.acknowledge(sequence);
        }
    }
}

/// Waits for a queued part, and merges further queued ones into it, up to [`PART_BYTES`]. Returns `None` at the queue's end.
async fn next_part(parts: &mut mpsc::UnboundedReceiver<JournalPart>) -> Option<JournalPart> {
    let mut part = parts.recv().await?;
    let mut size = size_of_writes(&part);
    while size < PART_BYTES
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
            without_folder: Vec::new(),
            is_needed: false,
            closed: false,
        }
    }

    /// Forgets old failures, and lists the brokers that must not be named.
    fn excluded_brokers(&mut self) -> Vec<Incarnation> {
        self.backing_off.retain(|failure| failure.failed_at.elapsed() < MEMBER_RETRY_DELAY);
        let failed_members = self.backing_off.iter().map(|failure| failure.member);
        failed_members.chain(self.without_folder.iter().copied()).collect()
    }

    /// Notes that a follower holds all writes up to `last_held`.
    fn note_answer(&mut self, id: FollowerId, last_held: Sequence) {
        self.owner.held(id.member, id.joined, last_held);
        for follower in &mut self.followers {
            if follower.id() == id {
                follower.has_answered = true;
            }
        }
        self.advance_waiting_write();
    }

    /// Notes that the bucket has all writes up to `sequence`, and dismisses the failed members that have waited for that.
    fn note_flush(&mut self, sequence: Sequence) {
        self.owner.durable(sequence);
        self.dismiss_failed();
    }

    /// Whether a row is written, but not durable yet. The members cannot change again until it is.
    fn has_unflushed_row(&self) -> bool {
        !self.owner.may_change()
    }

    /// Sends a new write to the followers, or defers it. A write without content is one that the journal has to skip.
    fn send_or_defer(&mut self, sequence: Sequence, content: Option<Bytes>) {
        match content {
            Some(write) if self.is_deferring() => self.deferred.push((sequence, write)),
            Some(write) => self.send_part(&[(sequence, write)]),
            None => {
                self.skipped = sequence;
                // Sending resumes when this write is durable. By then the deferred writes before it are durable too.
                self.deferred.clear();
            }
        }
    }

    /// Tells the followers which writes are durable now, and sends the deferred writes if they need wait no longer.
    fn send_after_flush(&mut self) {
        if self.is_deferring() || self.deferred.is_empty() {
            self.send_durable_sequence();
            return;
        }

        let resumed_writes = std::mem::take(&mut self.deferred);
        // The members' time to answer begins now.
        self.unacknowledged = Some(WaitingWrite::starting_now(self.last));
        self.send(&resumed_writes);
    }

    /// Tells the followers which writes are durable, in a part without writes.
    fn send_durable_sequence(&self) {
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
    fn dismiss_replaced(&mut self) {
        let replaced_followers =
            self.followers.extract_if(.., |follower| !self.owner.is_follower(follower.member, follower.joined));
        for follower in replaced_followers {
            let forget_everything = JournalPart { durable: self.last, ..JournalPart::default() };
            let _ = follower.parts.send(forget_everything);
        }
    }

    /// Ends the streams of all members, failed ones too, with a last part.
    fn end_streams(&mut self, last_part: &JournalPart) {
        let followers = self.followers.drain(..).map(|follower| follower.parts);
        for parts in followers.chain(self.failed.drain(..).map(|follower| follower.parts)) {
            let _ = parts.send(last_part.clone());
        }
    }

    /// The sequence number up to which all writes are acknowledged.
    fn acknowledged(&self) -> Sequence {
        self.owner.acknowledged()
    }

    /// If the write that is being timed is acknowledged, starts to time the newest write, unless that is acknowledged too.
    fn advance_waiting_write(&mut self) {
        let Some(timed_write) = self.unacknowledged else { return };
        let last_acknowledged = self.acknowledged();
        if timed_write.sequence > last_acknowledged {
            return;
        }

        let are_all_acknowledged = last_acknowledged >= self.last;
        self.unacknowledged = if are_all_acknowledged { None } else { Some(WaitingWrite::starting_now(self.last)) };
    }

    /// Whether new writes are held back from the members, because a skipped write is not durable yet.
    fn is_deferring(&self) -> bool {
        self.owner.durable_sequence() < self.skipped
    }

    fn are_members_late(&self) -> bool {
        self.unacknowledged.is_some_and(|waiting| waiting.since.elapsed() >= MEMBER_ACK_WAIT)
    }

    fn is_following(&self, id: FollowerId) -> bool {
        self.followers.iter().any(|follower| follower.id() == id)
    }

    /// Marks a follower as failed: it gets no more writes, and is not named again for some time.
    fn fail(&mut self, id: FollowerId) {
        self.owner.failed(id.member, id.joined);
        self.backing_off.push(RecentFailure { member: id.member, failed_at: Instant::now() });
        for follower in self.followers.extract_if(.., |follower| follower.id() == id) {
            self.failed.push(FailedFollower { member: follower.member, last: self.last, parts: follower.parts });
        }
    }

    /// Tells failed members when the bucket has all their writes and a row without them, which ends their streams.
    fn dismiss_failed(&mut self) {
        let durable = self.owner.durable_sequence();
        // A closed journal has no members in `owner`, although the bucket may still name them.
        if self.closed {
            return;
        }
        for follower in
            self.failed.extract_if(.., |follower| follower.last <= durable && !self.owner.names(follower.member))
        {
            let _ = follower.parts.send(JournalPart { durable, ..JournalPart::default() });
        }
    }
}

impl ShardJournal for OwnedJournal {
    fn has_followers(&self) -> bool {
        let state = self.state.lock();
        !state.closed && !state.followers.is_empty()
    }

    /// Takes the shard's newest write. `write` is `None` if it has to be skipped, and `names_members` is true for a row.
    fn written(&self, sequence: u64, write: Option<Bytes>, names_members: bool) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.last = sequence;
        if state.closed {
            return;
        }

        if !state.followers.is_empty() {
            state.send_or_defer(sequence, write);
            if state.unacknowledged.is_none() {
                state.unacknowledged = Some(WaitingWrite::starting_now(sequence));
                self.waiting.notify_one();
            }
        }

        if names_members {
            // This write is the row that `propose_members` has requested.
            let proposed_members = state.proposed.take();
            if let Some(members) = proposed_members {
                self.add_followers(state, sequence, &members);
            }
        }
    }

    /// Takes note that the bucket has all writes up to `sequence`.
    fn durable(&self, sequence: u64) {
        let mut state = self.state.lock();
        if sequence <= state.owner.durable_sequence() {
            return;
        }

        let had_unflushed_row = state.has_unflushed_row();
        state.note_flush(sequence);
        if state.closed {
            // A member that is stopping waits to hear which writes are durable.
            state.send_durable_sequence();
            return;
        }

        state.dismiss_replaced();
        state.send_after_flush();

        // Only one row is under way at a time. If it has just become durable, `run` may propose the next one.
        if had_unflushed_row && !state.has_unflushed_row() {
            if !state.owner.has_row() {
                self.settings.keeper.end_own_row(self.number, self.epoch);
            }
            self.changed.notify_one();
        }

        state.advance_waiting_write();
        let last_acknowledged = state.acknowledged();
        drop(state);
        self.acknowledge(last_acknowledged);
    }

    /// Whether the members can be expected to acknowledge a new write, without a flush.
    fn acknowledges(&self) -> bool {
        let state = self.state.lock();
        state.owner.acknowledges() && !state.is_deferring() && !state.are_members_late()
    }

    /// The number of brokers that keep new writes. It is 1 while the bucket acknowledges, and 0 if the journal is not in use.
    fn copies(&self) -> u32 {
        let state = self.state.lock();
        if state.closed || !state.is_needed {
            return 0;
        }

        // A follower counts only when its row is durable, because the next owner would not find it before.
        let durable = state.owner.durable_sequence();
        let members = state.followers.iter().filter(|follower| follower.has_answered && follower.joined <= durable);
        members.count().max(1) as u32
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.owner.close();
        state.deferred.clear();
    }

    fn released(&self) {
        let mut state = self.state.lock();
        let durable = state.last;
        state.end_streams(&JournalPart { durable, ..JournalPart::default() });
        self.settings.keeper.end_own_row(self.number, self.epoch);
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
