//! The task that orders the writes of a shard.
//!
//! Changes are collected at three levels:
//!
//! - A *command* has the changes of one caller. A caller that is cancelled cannot take it back or leave it incomplete.
//! - A *write* combines the commands that arrived together. It gets a sequence number, and goes to the journal at once.
//! - A *group* has the writes of one flush. Where it has much data of a partition, those batches are uploaded in data
//!   objects. The committer task then writes the group to SlateDB at once, with the number of its last write.
//!
//! A command is *readable* when SlateDB has it, and *durable* when it would survive a crash. The acknowledger task
//! reports durability: for a journaled batch when the members have it, and otherwise when the bucket has it.
//!
//! For example, in a shard with a journal and data objects, whose last write had the number 7:
//!
//! | event | members get | group |
//! | --- | --- | --- |
//! | A and B arrive together, with the route `Journal` | write 8: A, B | A, B |
//! | C arrives, with the route `Bucket` | nothing | A, B, C |
//! | D arrives, with the route `Journal` | write 9: D | A, B, C, D |
//! | the flush is due | write 10, empty, in place of C | goes to SlateDB as number 10 |

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use lockgate_log::store::Offset;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio::time::sleep_until;
use tokio_util::sync::CancellationToken;

use super::acknowledger::{GroupEnd, PendingWrite};
use super::backup::hold::HoldRequest;
use super::committer::EndedGroup;
use super::context::ShardContext;
use super::journal::encode_write;
use super::objects::layout::ObjectId;
use super::objects::select::move_into_objects;
use super::objects::upload::Upload;
use super::partition::BucketPartition;
use crate::limits::{FULL_GROUP_BYTES, MIN_OBJECT_BYTES};

/// Commands that are received at once.
const MAX_RECEIVED_COMMANDS: usize = 512;
/// Bytes that are combined into one write for the journal; a single command may have more.
const MAX_COMBINED_BYTES: usize = 4 << 20;
/// The largest write that journal members get (bytes). A larger one is withheld, see [`WriteRoute::Withheld`].
const MAX_JOURNALED_BYTES: usize = 7 << 20;

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteOp {
    Put(Bytes, Bytes),
    Delete(Bytes),
}

impl WriteOp {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Put(key, value) => key.len() + value.len(),
            Self::Delete(key) => key.len(),
        }
    }
}

/// Whether the members of the shard's journal get a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteRoute {
    Journal,
    /// The members never get the command, but they get later ones, which therefore must not depend on it.
    Bucket,
    /// The command depends on earlier ones that the members never got. So the members get neither this command nor later ones,
    /// until this command is stored in the bucket.
    Withheld,
}

/// A batch that was appended. The first change of its command stores it.
pub(super) struct AppendedBatch {
    pub(super) partition: Arc<BucketPartition>,
    pub(super) end: Offset,
    pub(super) bytes: usize,
    pub(super) is_internal: bool,
    pub(super) may_use_objects: bool,
}

/// The action that follows a write.
pub(super) enum WriteCallback {
    /// When the write is durable, advance the partition's durable end, and release the batch's memory.
    Appended(AppendedBatch),
    /// Notify the caller when the write is readable.
    Readable(oneshot::Sender<()>),
    /// Notify the caller when the write is durable.
    Durable(oneshot::Sender<()>),
    /// Tell the journal that this write stores the list of its members in the shard.
    MembersNamed,
    None,
}

impl WriteCallback {
    /// Whether someone waits until the bucket has the command, so that the journal is no reason to delay the flush.
    fn waits_for_bucket(&self, is_journaled: bool) -> bool {
        match self {
            Self::Appended(_) => !is_journaled,
            Self::Durable(_) | Self::MembersNamed => true,
            Self::Readable(_) | Self::None => false,
        }
    }
}

/// Changes that become readable and durable together.
pub(super) struct WriteCommand {
    pub(super) ops: Vec<WriteOp>,
    pub(super) route: WriteRoute,
    pub(super) callback: WriteCallback,
}

/// Whether a group that ends is flushed to the bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GroupFlush {
    Now,
    /// The group only becomes readable for now.
    WithLaterGroup,
}

/// The content that the journal's members get for a write.
#[derive(Clone, Copy)]
enum MemberContent<'a> {
    /// The changes at these indexes of the group.
    Changes(&'a [usize]),
    Withheld,
}

pub(super) struct ShardWriter {
    shard: Arc<ShardContext>,
    to_committer: mpsc::UnboundedSender<EndedGroup>,
    to_acknowledger: mpsc::UnboundedSender<PendingWrite>,
    /// Number of the last write, which is also its sequence number in SlateDB.
    last_sequence: u64,
    /// The id of the last data object that was created.
    last_object: ObjectId,
    write: JournalWrite,
    group: Group,
    /// `None` while no change waits for a flush.
    unflushed: Option<Unflushed>,
    last_flush: Option<Instant>,
}

/// The changes since the last flush: those of the current group, and of earlier groups that were only made readable.
#[derive(Clone, Copy)]
struct Unflushed {
    since: Instant,
    /// Whether a caller waits until the bucket has them.
    awaits_bucket: bool,
}

/// The commands for the journal that have no number yet.
#[derive(Default)]
struct JournalWrite {
    group_op_indexes: Vec<usize>,
    bytes: usize,
    batches: Vec<AppendedBatch>,
    /// Whether one of the commands stores the list of the journal's members.
    names_members: bool,
    /// Whether one of the commands has the route [`WriteRoute::Withheld`], which then applies to the whole write.
    is_withheld: bool,
}

/// All commands since the last group.
#[derive(Default)]
struct Group {
    ops: Vec<WriteOp>,
    bytes: usize,
    /// Indexes of the batches that may go into a data object.
    object_candidates: Vec<usize>,
    /// Whether the group has changes that no write of the journal contains.
    has_unjournaled_ops: bool,
    /// Batches that only the bucket acknowledges.
    batches: Vec<AppendedBatch>,
    /// The size of all batches of the group, journaled or not.
    batch_bytes: usize,
    readable_waiters: Vec<oneshot::Sender<()>>,
    durable_waiters: Vec<oneshot::Sender<()>>,
}

impl ShardWriter {
    pub(super) fn new(
        shard: Arc<ShardContext>,
        last_sequence: u64,
        to_committer: mpsc::UnboundedSender<EndedGroup>,
        to_acknowledger: mpsc::UnboundedSender<PendingWrite>,
    ) -> Self {
        Self {
            last_object: shard.objects.last_durable(),
            shard,
            to_committer,
            to_acknowledger,
            last_sequence,
            write: JournalWrite::default(),
            group: Group::default(),
            unflushed: None,
            last_flush: None,
        }
    }

    /// Runs until the shard is closed. Callers of unfinished commands get an error: the outcome is unknown.
    pub(super) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<WriteCommand>,
        mut holds: mpsc::UnboundedReceiver<HoldRequest>,
        stop: CancellationToken,
    ) {
        let mut received = Vec::with_capacity(MAX_RECEIVED_COMMANDS);
        let mut stopped = pin!(stop.cancelled());
        let mut timer = pin!(sleep_until(Instant::now()));

        loop {
            let due = self.flush_due();
            if let Some(due) = due
                && due != timer.deadline()
            {
                timer.as_mut().reset(due);
            }

            tokio::select! {
                biased;
                () = &mut stopped => return,
                Some(hold) = holds.recv() => self.hold(hold).await,
                () = &mut timer, if due.is_some() => self.flush(),
                count = commands.recv_many(&mut received, MAX_RECEIVED_COMMANDS) => {
                    let is_channel_closed = count == 0;
                    if is_channel_closed {
                        return;
                    }
                    self.add_all(&mut received);
                }
                // Another task has begun to wait for the bucket. The next iteration computes the flush time again.
                () = self.shard.flush_requested.notified() => {}
            }
        }
    }

    /// Pauses for a snapshot of all shards: queues this shard's part, a SlateDB checkpoint, behind all writes so far, and accepts no
    /// commands until the pause ends.
    async fn hold(&mut self, HoldRequest { mut checkpoint, pause }: HoldRequest) {
        if self.unflushed.is_some() {
            self.flush();
        }
        checkpoint.last_object = self.last_object;
        let checkpoint_without_changes = EndedGroup { checkpoint: Some(checkpoint), ..EndedGroup::default() };
        _ = self.to_committer.send(checkpoint_without_changes);
        pause.wait().await;
    }

    /// When the next flush is due, or `None` without unflushed writes. Every flush is a paid request. So it waits for `linger`, to let
    /// more writes share it, and for the flush interval since the last flush. It waits longer while the journal acknowledges all writes.
    fn flush_due(&self) -> Option<Instant> {
        let Unflushed { since: unflushed_since, awaits_bucket } = self.unflushed?;
        let settings = &self.shard.settings;
        // If producers wait for room, the group cannot fill up. So one that is three quarters full is flushed at once.
        let is_nearly_full = self.group.bytes >= self.full_group_bytes() / 4 * 3;
        if is_nearly_full && self.shard.is_out_of_room() {
            return Some(unflushed_since);
        }

        let mut due = unflushed_since + settings.linger;
        if let Some(last_flush) = self.last_flush {
            due = due.max(last_flush + settings.flush_interval);
        }
        let journal_acknowledges_all = !awaits_bucket && self.shard.may_flush_late();
        if journal_acknowledges_all {
            due = due.max(unflushed_since + settings.journal_flush_interval);
        }
        Some(due)
    }

    /// The size at which a group is flushed. Producers wait once the bucket lacks `window` bytes, so a group takes at most half of
    /// that, and they can fill the next one during the upload.
    fn full_group_bytes(&self) -> usize {
        FULL_GROUP_BYTES.min(self.shard.throttle.window() / 2)
    }

    /// Adds the commands that arrived together, and ends their write. Each group that fills up meanwhile is flushed.
    fn add_all(&mut self, commands: &mut Vec<WriteCommand>) {
        let full_bytes = self.full_group_bytes();
        for command in commands.drain(..) {
            self.add(command);
            if self.group.bytes >= full_bytes {
                self.flush();
            } else if self.write.bytes >= MAX_COMBINED_BYTES {
                self.end_write();
            }
        }
        self.end_write();

        // Two kinds of callers need no new flush, so the group ends at once for them: those whose commands have no changes, and so
        // wait only for earlier writes, and those who wait only until their changes are readable.
        let has_callers_without_changes = self.group.ops.is_empty() && !self.group.durable_waiters.is_empty();
        let has_waiting_readers = !self.group.readable_waiters.is_empty();
        if has_callers_without_changes || has_waiting_readers {
            self.end_group(GroupFlush::WithLaterGroup);
        }
    }

    /// Adds a command to the group, and to the journal's next write if it is journaled.
    fn add(&mut self, WriteCommand { ops, route, callback }: WriteCommand) {
        let is_journaled = route != WriteRoute::Bucket && self.shard.journal().is_some();
        let first_op_index = self.group.ops.len();
        if route == WriteRoute::Withheld {
            self.write.is_withheld = true;
        }
        self.add_changes(ops, is_journaled);

        if let Some(unflushed) = &mut self.unflushed
            && callback.waits_for_bucket(is_journaled)
        {
            unflushed.awaits_bucket = true;
        }

        match callback {
            WriteCallback::Appended(batch) => self.add_batch(batch, first_op_index, is_journaled),
            WriteCallback::Durable(caller) => self.group.durable_waiters.push(caller),
            WriteCallback::MembersNamed => self.write.names_members = true,
            WriteCallback::Readable(caller) => self.group.readable_waiters.push(caller),
            WriteCallback::None => {}
        }
    }

    fn add_changes(&mut self, ops: Vec<WriteOp>, is_journaled: bool) {
        if ops.is_empty() {
            return;
        }
        self.unflushed.get_or_insert_with(|| Unflushed { since: Instant::now(), awaits_bucket: false });

        let first_op_index = self.group.ops.len();
        let bytes = ops.iter().map(WriteOp::len).sum::<usize>();
        self.group.bytes += bytes;
        self.group.ops.extend(ops);
        if is_journaled {
            self.write.group_op_indexes.extend(first_op_index..self.group.ops.len());
            self.write.bytes += bytes;
        } else {
            self.group.has_unjournaled_ops = true;
        }
    }

    /// Adds an appended batch. `op_index` is the position of its change in the group.
    fn add_batch(&mut self, batch: AppendedBatch, op_index: usize, is_journaled: bool) {
        if batch.may_use_objects {
            self.group.object_candidates.push(op_index);
        }
        self.group.batch_bytes += batch.bytes;
        if is_journaled {
            self.write.batches.push(batch);
        } else {
            self.group.batches.push(batch);
        }
    }

    /// Gives the waiting commands to the journal as one write.
    fn end_write(&mut self) {
        if self.write.group_op_indexes.is_empty() {
            return;
        }

        let JournalWrite { group_op_indexes, bytes, batches, names_members, is_withheld } =
            std::mem::take(&mut self.write);
        // The backlog is what the journal has got and the bucket still lacks, this write included.
        let backlog_bytes = self.shard.memory.add_journaled(batches.iter().map(|batch| batch.bytes).sum());
        let exceeds_limit =
            bytes > MAX_JOURNALED_BYTES || backlog_bytes > self.shard.settings.max_journal_backlog_bytes;
        let content = if exceeds_limit || is_withheld {
            MemberContent::Withheld
        } else {
            MemberContent::Changes(&group_op_indexes)
        };

        // The acknowledger gets the write before the journal does. It wakes when the members answer, and must find the write then.
        if !batches.is_empty() {
            let next_sequence = self.last_sequence + 1;
            _ = self.to_acknowledger.send(PendingWrite::journaled(next_sequence, batches));
        }
        self.number_write(content, names_members);
    }

    /// Gives a write the next sequence number, and passes it to the journal.
    fn number_write(&mut self, content: MemberContent<'_>, names_members: bool) {
        self.last_sequence += 1;
        if let Some(journal) = self.shard.journal() {
            // The journal learns of every number, but needs the content only while other brokers follow it.
            let encoded = match content {
                MemberContent::Changes(indexes) if journal.has_followers() => {
                    let ops = indexes.iter().map(|index| &self.group.ops[*index]);
                    Some(encode_write(self.shard.clock.now_ms(), ops))
                }
                MemberContent::Changes(_) | MemberContent::Withheld => None,
            };
            journal.written(self.last_sequence, encoded, names_members);
        }
    }

    /// Ends the group, and has it stored in the bucket together with earlier groups that were only made readable.
    fn flush(&mut self) {
        self.shard.clear_flush_request();
        self.end_group(GroupFlush::Now);
        self.unflushed = None;
        self.last_flush = Some(Instant::now());
    }

    /// Starts the uploads of the group, and passes the group to the acknowledger and the committer.
    fn end_group(&mut self, group_flush: GroupFlush) {
        self.end_write();
        let has_data_objects = self.shard.objects.are_enabled();
        if self.group.has_unjournaled_ops {
            // Members get an empty write for the changes that bypassed the journal, so that they see no gap.
            let names_members = false;
            self.number_write(MemberContent::Changes(&[]), names_members);
        }

        let Group { mut ops, object_candidates, batches, batch_bytes, readable_waiters, durable_waiters, .. } =
            std::mem::take(&mut self.group);
        let objects = if has_data_objects && batch_bytes >= MIN_OBJECT_BYTES {
            // In `ops`, pointers take the place of the batches that move.
            move_into_objects(&mut ops, &object_candidates, &mut self.last_object)
        } else {
            Vec::new()
        };
        let object_bytes = objects.iter().flat_map(|object| &object.batches).map(Bytes::len).sum();
        let inline_bytes = batch_bytes - object_bytes;
        self.shard.count_written(inline_bytes, object_bytes);

        let flush = group_flush == GroupFlush::Now;
        let group_end = GroupEnd {
            flush_started: flush.then(Instant::now),
            bytes: batch_bytes,
            bytes_in_flight: self.shard.memory.undurable_bytes(),
            last_object: self.last_object,
            callers: durable_waiters,
        };
        let unflushed_since = self.unflushed.map_or_else(Instant::now, |unflushed| unflushed.since);
        _ = self.to_acknowledger.send(PendingWrite::group(self.last_sequence, unflushed_since, batches, group_end));
        self.shard.acknowledger_due.notify_one();

        let uploads = objects.into_iter().map(|object| Upload::start(self.shard.clone(), object)).collect();
        _ = self.to_committer.send(EndedGroup {
            sequence: self.last_sequence,
            ops,
            uploads,
            readable_waiters,
            should_flush_wal: flush,
            checkpoint: None,
        });
    }
}
