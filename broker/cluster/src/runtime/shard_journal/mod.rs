//! The journal of a shard that this broker owns. It streams the shard's writes to the members: this broker and up to
//! two others.
//!
//! 1. The shard passes each write, with its sequence number, to [`ShardJournal::written`], which queues it for all followers.
//! 2. Each follower answers with the number up to which it holds the writes. `JournalOwner` works out from these answers
//!    which writes are acknowledged.
//! 3. After a flush, the shard calls [`ShardJournal::durable`], and the followers are told which writes they may forget.
//!
//! A write that is too large for the journal is *skipped*, and only the bucket can acknowledge it. The writes after it are
//! *deferred* until it is durable. A member that is too slow, or whose stream ends, has failed, and a new row replaces it.
//!
//! | Event | The followers get | Acknowledged up to |
//! |---|---|---|
//! | Write 7 arrives, and all followers answer. | write 7 | 7 |
//! | Write 8 is too large, and is skipped. | nothing | 7 |
//! | Write 9 is deferred. | nothing | 7 |
//! | The bucket has write 8. | write 9, and "8 is durable" | 8 |
//! | All followers answer. | nothing | 9 |

mod state;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use lockgate_cluster_state::journal::{JournalMember, JournalRow, Sequence};
use lockgate_cluster_state::{Epoch, Incarnation, ShardId, View};
use lockgate_common::tasks::essential;
use lockgate_common::ticks::{TICK, sleep_about};
use lockgate_store_bucket::{Shard, ShardJournal};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use self::state::{Follower, FollowerId, JournalState, WaitingWrite, next_part};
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
    members_may_change: Notify,
    write_began_waiting: Notify,
}

/// The result of checking whether the members answer in time.
#[derive(PartialEq)]
enum MemberCheck {
    NoneFailed,
    SomeFailed,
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
            members_may_change: Notify::new(),
            write_began_waiting: Notify::new(),
        })
    }

    /// Sets whether the shard needs members. Needless members are dismissed, because a failed member can delay the shard's
    /// next owner.
    pub(super) fn set_needed(&self, is_needed: bool) {
        let was_needed = std::mem::replace(&mut self.state.lock().is_needed, is_needed);
        if was_needed != is_needed {
            self.members_may_change.notify_one();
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
                () = self.members_may_change.notified() => {}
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
        let is_row_under_way = state.proposed_members.is_some();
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
        state.proposed_members = Some(members);
        // The shard writes the row, and then calls `written`, which starts the streams to the new members.
        // This fails only if the shard has failed, which then needs no members.
        let _ = shard.name_journal_members(encoded_row);
    }

    /// Requests flushes while the members are late with their answers. Returns when it has marked a member as failed.
    async fn watch_members(&self) {
        loop {
            if self.state.lock().timed_write.is_none() {
                self.write_began_waiting.notified().await;
            }
            sleep_about(TICK).await;

            if self.check_waiting_write() == MemberCheck::SomeFailed {
                return;
            }
        }
    }

    /// Requests a flush if the timed write is late. After [`MEMBER_TIMEOUT`], also fails the members that lack it.
    fn check_waiting_write(&self) -> MemberCheck {
        let Some(WaitingWrite { sequence, since }) = self.state.lock().timed_write else {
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
            state.processes_without_folder.push(member.incarnation);
        }
        if !state.closed && state.is_following(id) {
            self.log_failure(&member.address, &end.to_string());
            state.fail(id);
            drop(state);
            self.members_may_change.notify_one();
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

impl ShardJournal for OwnedJournal {
    fn has_followers(&self) -> bool {
        let state = self.state.lock();
        !state.closed && !state.followers.is_empty()
    }

    /// Takes the shard's newest write. `write` is `None` if it has to be skipped, and `names_members` is true for a row.
    fn written(&self, sequence: u64, write: Option<Bytes>, names_members: bool) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.newest_write = sequence;
        if state.closed {
            return;
        }

        if !state.followers.is_empty() {
            state.send_or_defer(sequence, write);
            if state.timed_write.is_none() {
                state.timed_write = Some(WaitingWrite::starting_now(sequence));
                self.write_began_waiting.notify_one();
            }
        }

        if names_members {
            // This write is the row that `propose_members` has requested.
            let proposed_members = state.proposed_members.take();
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
            self.members_may_change.notify_one();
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
        state.deferred_writes.clear();
    }

    fn released(&self) {
        let mut state = self.state.lock();
        let durable = state.newest_write;
        state.end_streams(&JournalPart { durable, ..JournalPart::default() });
        self.settings.keeper.end_own_row(self.number, self.epoch);
    }
}
