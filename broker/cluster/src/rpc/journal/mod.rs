//! Keeps the newest writes of shards until the bucket has them.
//!
//! This file has the member's side of a journal, the [`JournalKeeper`].
//!
//! 1. The owner opens a stream, whose first request starts the membership.
//! 2. Each further request has new writes, and says up to which write the bucket has them (`durable`). The member drops
//!    the durable writes, keeps the new ones in memory, and answers when its log has flushed them.
//! 3. If the owner fails, the next owner reads the tail. The member refuses earlier owners from then on.
//! 4. The tail is forgotten when the view shows a later owner.
//!
//! The log outlives the process. The next process reads it as its [`Inheritance`].

mod folder;
mod frames;
mod inheritance;
mod owner;
mod tail_files;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use lockgate_cluster_state::journal::{JournalRefusal, JournalTails, Sequence, TailCopy, TailSource};
use lockgate_cluster_state::{Epoch, Incarnation, ShardId, View};
use lockgate_store_disk::journal::{FlushListener, JournalLog, TailId};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

pub use self::folder::{JournalFolder, JournalFolderError, check_journal_folder, has_journal_marker};
pub(super) use self::frames::run_member;
pub use self::inheritance::FoundCopies;
use self::inheritance::Inheritance;
pub(super) use self::owner::JournalLink;
use super::PeerError;
use super::wire::{self, JournalMembership, proto};

/// An owner has either flushed its writes or lost its shard long before this time, and a failed owner has disappeared from a
/// current view. So if the view still shows the same owner this long after its stream has ended, the bucket has its writes.
const SURELY_FLUSHED_AFTER: Duration = Duration::from_secs(60);
const REGULAR_END_REASON: &str = "it has closed the journal";

/// The writes that this broker keeps as a journal member.
pub struct JournalKeeper {
    own_incarnation: Incarnation,
    folder: Option<JournalFolder>,
    /// The log of this process, or why it has none.
    log: Result<JournalLog, JournalFolderError>,
    /// The log's lock is taken after this one.
    state: Mutex<KeeperState>,
}

struct KeeperState {
    /// The tail of each shard, in memory.
    tails: JournalTails<Bytes>,
    inheritance: Inheritance,
    /// The newest membership in each shard.
    memberships: BTreeMap<ShardId, NewestMembership>,
    /// The shards in which this broker has named members and not removed them yet, with its epoch as their owner. Their next
    /// owner needs to hear from members, even if these have no writes.
    own_rows: BTreeMap<ShardId, Epoch>,
    /// Whether the broker is about to stop, and so keeps no new writes.
    is_closed: bool,
}

struct NewestMembership {
    membership: JournalMembership,
    stream_ended_at: Option<Instant>,
    /// Whether the bucket's row may name this member. A new owner may then wait for its disk, even if that has no writes.
    is_named: bool,
}

impl NewestMembership {
    /// Whether the bucket must have all writes of this membership, and a row without it. [`SURELY_FLUSHED_AFTER`] explains why.
    fn is_flushed(&self, current_view: &View, now: Instant) -> bool {
        let JournalMembership { shard, epoch, .. } = self.membership;
        let has_same_owner = current_view.shards.get(&shard).is_some_and(|owner| owner.epoch == epoch);
        has_same_owner && self.stream_ended_at.is_some_and(|ended_at| now >= ended_at + SURELY_FLUSHED_AFTER)
    }
}

/// A shard's journal as the bucket has it.
pub struct JournalInBucket {
    /// The members that the next owner would ask.
    pub members: Vec<Incarnation>,
    pub last_write: Sequence,
    /// Owners with a lower epoch can write no more.
    pub fencing_epoch: Epoch,
}

impl JournalInBucket {
    /// Whether no owner will ask for the writes of this membership: the row that has begun it is neither current nor on its way.
    fn has_ended(&self, membership: &JournalMembership) -> bool {
        let may_be_on_its_way = self.last_write < membership.joined && self.fencing_epoch <= membership.epoch;
        !may_be_on_its_way && !self.members.contains(&membership.member)
    }
}

/// The stream of writes from an owner. Dropping it records the time in [`NewestMembership::stream_ended_at`].
struct OwnerStream {
    keeper: Arc<JournalKeeper>,
    membership: JournalMembership,
    /// Whether the owner has sent [`JournalPart::is_still_named`].
    is_still_named: bool,
}

impl OwnerStream {
    /// Ends the stream at the owner's request. The row then no longer names this member, unless the owner has said otherwise.
    fn close(self) {
        if let Some(newest) = self.keeper.state.lock().memberships.get_mut(&self.membership.shard)
            && newest.membership == self.membership
        {
            newest.is_named = self.is_still_named;
        }
    }

    /// Drops the durable writes, and queues the new ones for the log, which calls the stream's listener. If there are none,
    /// returns an answer for the owner at once.
    fn keep(&mut self, part: JournalPart) -> Result<Option<Sequence>, StreamEnd> {
        let JournalPart { durable, mut writes, is_still_named } = part;
        self.is_still_named |= is_still_named;
        let JournalMembership { shard, epoch, joined, .. } = self.membership;
        let log = self.keeper.log()?;
        let mut state = self.keeper.state.lock();

        let last_kept = state.tails.trim(shard, epoch, joined, durable)?;
        state.inheritance.forget_replaced(shard, joined, durable);
        // A broker that is about to stop still drops the durable writes, but keeps no new ones.
        writes.retain(|(sequence, _)| *sequence > last_kept && !state.is_closed);
        for (sequence, write) in &writes {
            state.tails.append(shard, epoch, joined, durable, (*sequence, write.clone()))?;
        }

        let answer = if writes.is_empty() { Some(durable) } else { None };
        log.append(TailId { shard, epoch, joined }, durable, writes).map_err(StreamEnd::Other)?;
        Ok(answer)
    }
}

impl Drop for OwnerStream {
    fn drop(&mut self) {
        if let Some(newest) = self.keeper.state.lock().memberships.get_mut(&self.membership.shard)
            && newest.membership == self.membership
        {
            newest.stream_ended_at = Some(Instant::now());
        }
    }
}

/// The content of one request in an owner's stream.
#[derive(Clone, Debug, Default)]
pub struct JournalPart {
    /// The sequence number of the last write that the bucket has.
    pub durable: Sequence,
    /// The new writes, each with its sequence number.
    pub writes: Vec<(Sequence, Bytes)>,
    /// The stream is about to end, although the bucket's row may still name the member.
    pub is_still_named: bool,
}

/// Why an owner's stream has ended.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StreamEnd {
    /// This process will never be a member.
    #[error("it has no journal folder")]
    NoFolder,
    #[error("{0}")]
    Other(String),
}

impl StreamEnd {
    fn because(reason: impl ToString) -> Self {
        Self::Other(reason.to_string())
    }
}

impl From<JournalRefusal> for StreamEnd {
    fn from(refusal: JournalRefusal) -> Self {
        Self::because(refusal)
    }
}

/// Which writes a new owner wants to read.
#[derive(Clone, Copy, Debug)]
pub struct TailRequest {
    pub shard: ShardId,
    /// Epoch of the new owner.
    pub epoch: Epoch,
    /// Epoch of the earlier owner, for which the member has kept the writes.
    pub owner: Epoch,
    /// The last write in the bucket.
    pub after: Sequence,
}

/// Why a member does not return writes.
#[derive(Debug, Error)]
pub enum TailError {
    #[error("another broker has opened the shard since")]
    NewerOwner,
    #[error("the broker at its address has no intact copy of the writes")]
    Lost,
    #[error(transparent)]
    Unreachable(PeerError),
    /// A broker has accepted the connection, but the read has failed.
    #[error(transparent)]
    Interrupted(PeerError),
}

impl JournalKeeper {
    /// Creates the keeper of this process and its log, which keep up to `max_bytes` of writes.
    pub fn new(
        own_incarnation: Incarnation,
        folder: Result<JournalFolder, JournalFolderError>,
        found: FoundCopies,
        origin: &str,
        max_bytes: usize,
    ) -> Arc<Self> {
        let state = Mutex::new(KeeperState {
            tails: JournalTails::new(max_bytes),
            inheritance: Inheritance::new(found, origin),
            memberships: BTreeMap::new(),
            own_rows: BTreeMap::new(),
            is_closed: false,
        });
        Arc::new(match folder {
            Ok(folder) => Self {
                own_incarnation,
                log: folder.create_log(own_incarnation, origin, max_bytes),
                folder: Some(folder),
                state,
            },
            Err(error) => Self { own_incarnation, log: Err(error), folder: None, state },
        })
    }

    fn log(&self) -> Result<&JournalLog, StreamEnd> {
        self.log.as_ref().map_err(|_| StreamEnd::NoFolder)
    }

    /// Memory of the kept writes (bytes).
    pub fn bytes(&self) -> usize {
        let state = self.state.lock();
        state.inheritance.tails.bytes() + state.tails.bytes()
    }

    /// Why this broker cannot be a member at present, if so.
    pub fn problem(&self) -> Option<String> {
        match &self.log {
            Ok(log) => Some(format!("{} has failed: {}", self.folder.as_ref()?.path.display(), log.failure()?)),
            Err(error) => Some(error.to_string()),
        }
    }

    /// The number of failed writes to the journal folder, and of logs that could not be read at the start.
    pub fn folder_failures(&self) -> u64 {
        self.state.lock().inheritance.unreadable_folders + self.log.as_ref().map_or(0, JournalLog::failures)
    }

    /// Whether this broker can keep the copy that each of its own shards' journals needs.
    pub fn accepts_writes(&self) -> bool {
        self.log.is_ok() && !self.state.lock().is_closed
    }

    /// Notes that this broker is about to name members in its own shard. Returns false if it must not, because it is stopping.
    pub fn begin_own_row(&self, shard: ShardId, epoch: Epoch) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return false;
        }
        state.own_rows.insert(shard, epoch);
        true
    }

    /// Notes that the bucket names no members for this broker's shard.
    pub fn end_own_row(&self, shard: ShardId, epoch: Epoch) {
        let mut state = self.state.lock();
        if state.own_rows.get(&shard) == Some(&epoch) {
            state.own_rows.remove(&shard);
        }
    }

    /// Stops keeping new writes. Owners then have to wait for the bucket before they acknowledge a write.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
    }

    /// Returns the shards that may need this broker's copies.
    pub fn needed_by(&self) -> BTreeSet<ShardId> {
        let state = self.state.lock();
        let mut shards: BTreeSet<_> = state.inheritance.unrecovered.iter().map(|membership| membership.shard).collect();
        for (&shard, newest) in &state.memberships {
            if newest.is_named || state.tails.has_writes(shard) {
                shards.insert(shard);
            }
        }
        shards.extend(state.own_rows.keys());
        shards
    }

    /// Stops counting a shard as needing this broker, as far as the bucket shows that. A member that has lost its connection, or
    /// has missed a takeover, does not hear it from an owner.
    pub fn forget_ended_memberships(&self, shard: ShardId, journal: &JournalInBucket) {
        let mut state = self.state.lock();
        let has_ended = |membership: &JournalMembership| membership.shard == shard && journal.has_ended(membership);
        state.memberships.retain(|_, newest| !has_ended(&newest.membership));
        state.inheritance.unrecovered.retain(|membership| !has_ended(membership));

        let is_fenced = state.own_rows.get(&shard).is_some_and(|epoch| *epoch < journal.fencing_epoch);
        if is_fenced && !journal.members.contains(&self.own_incarnation) {
            state.own_rows.remove(&shard);
        }
    }

    /// Frees the writes of memberships that have ended without a last word from the owner, who still serves the shard.
    pub fn drop_flushed_tails(&self, current_view: &View, now: Instant) {
        let state = &mut *self.state.lock();
        let flushed = state.memberships.extract_if(.., |_, newest| newest.is_flushed(current_view, now));
        for (shard, newest) in flushed {
            let JournalMembership { epoch, joined, .. } = newest.membership;
            let Ok(last_write) = state.tails.trim(shard, epoch, joined, 0) else { continue };
            _ = state.tails.trim(shard, epoch, joined, last_write);
            if let Ok(log) = &self.log {
                _ = log.append(TailId { shard, epoch, joined }, last_write, Vec::new());
            }
        }
    }

    /// Removes the marker that tells deployments to keep this disk, unless the disk has files that could not be read.
    pub fn remove_marker(&self) {
        if !self.state.lock().inheritance.has_unread_files {
            self.remove_marker_file();
        }
    }

    fn remove_marker_file(&self) {
        let result = match (&self.log, &self.folder) {
            (Ok(log), _) => log.remove_marker(),
            (Err(_), Some(folder)) if folder.marker().exists() => std::fs::remove_file(folder.marker()),
            (Err(_), _) => Ok(()),
        };
        if let Err(error) = result {
            tracing::warn!(%error, "marker of the journal folder not removed");
        }
    }

    /// Removes the files of earlier processes, unless the bucket may still lack their writes. All shards must have had
    /// owners for `served_for`. Returns whether the files were removed. It blocks.
    pub fn remove_inheritance(&self, served_for: Duration) -> bool {
        let mut state = self.state.lock();
        if state.inheritance.tails.has_writes() && served_for < SURELY_FLUSHED_AFTER {
            return false;
        }

        let inheritance = state.inheritance.take();
        if state.memberships.is_empty() && state.own_rows.is_empty() {
            self.remove_marker_file();
        }
        drop(state);
        inheritance.remove_files();
        true
    }

    /// Forgets the writes that were kept for earlier owners than those in the view.
    pub fn forget_replaced_owners(&self, view: &View) {
        let mut state = self.state.lock();
        for (&shard, current_owner) in &view.shards {
            state.tails.forget_before(shard, current_owner.epoch);
            state.inheritance.forget_before(shard, current_owner.epoch);
            if state.memberships.get(&shard).is_some_and(|newest| newest.membership.epoch < current_owner.epoch) {
                state.memberships.remove(&shard);
            }
            if state.own_rows.get(&shard).is_some_and(|epoch| *epoch < current_owner.epoch) {
                state.own_rows.remove(&shard);
            }
            if let Ok(log) = &self.log {
                log.forget_before(shard, current_owner.epoch);
            }
        }
    }

    /// Returns the writes that the process `member` has kept, for a new owner. If `member` is this process, it refuses
    /// earlier owners from now on. The writes of an earlier process come from the journal folder.
    pub fn read(&self, member: Incarnation, request: TailRequest) -> Result<TailCopy<Bytes>, TailError> {
        let TailRequest { shard, epoch, owner, after } = request;
        let mut state = self.state.lock();
        if member != self.own_incarnation {
            return state.inheritance.tails.read(shard, member, owner, after).ok_or(TailError::Lost);
        }

        state.tails.seal(shard, epoch).map_err(|_| TailError::NewerOwner)?;
        // This fails if the bucket has lost writes that it had.
        let writes = state.tails.read(shard, owner, after).map_err(|_| TailError::Lost)?;
        Ok(TailCopy { source: TailSource::Process, writes })
    }

    /// Starts a membership. Fails if the owner has addressed an earlier process.
    fn join(
        self: &Arc<Self>,
        membership: JournalMembership,
        listener: FlushListener,
    ) -> Result<OwnerStream, StreamEnd> {
        let JournalMembership { member, shard, epoch, joined } = membership;
        if member != self.own_incarnation {
            return Err(StreamEnd::because("the broker was restarted"));
        }
        let log = self.log()?;

        let mut state = self.state.lock();
        if state.is_closed {
            return Err(StreamEnd::because("the broker is stopping"));
        }
        state.tails.join(shard, epoch, joined)?;
        log.join(TailId { shard, epoch, joined }, listener).map_err(StreamEnd::Other)?;
        state.memberships.insert(shard, NewestMembership { membership, stream_ended_at: None, is_named: true });
        Ok(OwnerStream { keeper: self.clone(), membership, is_still_named: false })
    }

    /// Keeps the writes of a shard that this broker owns, as another member does with [`PeerMesh::keep_writes`].
    ///
    /// [`PeerMesh::keep_writes`]: super::PeerMesh::keep_writes
    pub async fn keep_own_writes(
        self: &Arc<Self>,
        membership: JournalMembership,
        parts: impl Stream<Item = JournalPart>,
        on_held: impl Fn(Sequence) + Send + Sync + 'static,
    ) -> StreamEnd {
        let on_held = Arc::new(on_held);
        let on_flush = on_held.clone();
        let (failure_sender, mut failures) = mpsc::unbounded_channel();
        let listener = Arc::new(move |result| match result {
            Ok(last_flushed) => on_flush(last_flushed),
            Err(reason) => _ = failure_sender.send(reason),
        });
        let mut stream = match self.join(membership, listener) {
            Ok(stream) => stream,
            Err(end) => return end,
        };

        let mut parts = pin!(parts);
        loop {
            let part = tokio::select! {
                biased;
                Some(reason) = failures.recv() => return StreamEnd::Other(reason),
                part = parts.next() => part,
            };
            match part.map(|part| stream.keep(part)) {
                Some(Ok(Some(last_held))) => on_held(last_held),
                Some(Ok(None)) => {}
                Some(Err(end)) => return end,
                None => {
                    stream.close();
                    return StreamEnd::because(REGULAR_END_REASON);
                }
            }
        }
    }

    /// Answers a new owner's gRPC request with the result of [`Self::read`].
    pub(super) fn read_writes(
        &self,
        request: proto::ReadWritesRequest,
    ) -> Result<BoxStream<'static, Result<proto::ReadWritesResponse, Status>>, Status> {
        wire::check_version(request.version)?;
        let member = wire::incarnation("incarnation", &request.incarnation).map_err(wire::refusal)?;

        let proto::ReadWritesRequest { shard, epoch, owner, after, .. } = request;
        let copy = self.read(member, TailRequest { shard, epoch, owner, after }).map_err(|error| match error {
            TailError::NewerOwner => Status::aborted(error.to_string()),
            TailError::Lost | TailError::Unreachable(_) | TailError::Interrupted(_) => {
                Status::not_found(error.to_string())
            }
        })?;

        let source = match copy.source {
            TailSource::Process => proto::TailSource::Process,
            TailSource::Disk => proto::TailSource::Disk,
            TailSource::DamagedDisk => proto::TailSource::DamagedDisk,
        };
        let first_response = proto::ReadWritesResponse { write: None, source: source.into() };
        let responses = copy.writes.into_iter().map(|(sequence, write)| proto::ReadWritesResponse {
            write: Some(proto::JournalWrite { sequence, write }),
            ..Default::default()
        });
        Ok(stream::iter([first_response].into_iter().chain(responses).map(Ok)).boxed())
    }
}
