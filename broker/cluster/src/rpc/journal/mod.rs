//! Keeps other brokers' newest writes until the bucket has them.
//!
//! A *shard* is a database of partitions that one broker, its *owner*, writes. Each new owner has a higher *epoch*. The
//! owner streams its writes to other brokers, the *members* of its *journal*.
//!
//! This file has the member's side, the [`JournalKeeper`]. A *membership* is one period in which this process keeps the
//! writes of one shard for one owner, and a shard's *tail* is the kept writes that the bucket may still lack.
//!
//! 1. The owner opens a stream, whose first request starts the membership.
//! 2. Each further request has new writes, and says up to which write the bucket has them (`durable`). The member drops
//!    the durable writes and keeps the new ones, in memory and in the optional journal folder.
//! 3. If the owner fails, the next owner reads the tail. That *seals* it: the member refuses earlier owners from then
//!    on.
//! 4. The tail is forgotten when the *view*, the controller's list of owners, shows a later owner.
//!
//! The journal folder outlives the process. The tails that earlier processes have left there are *inherited*, and their
//! shards are *unrecovered* until they have an owner again.

mod folder;
mod frames;
mod held_files;
mod owner;
mod tail_files;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use lockgate_cluster_state::journal::{JournalRefusal, JournalTails, Sequence};
use lockgate_cluster_state::{Epoch, Incarnation, ShardId, View};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::{Status, Streaming};

pub use self::folder::JournalFolder;
pub(super) use self::frames::run_member;
pub use self::held_files::HeldFiles;
pub(super) use self::owner::JournalLink;
use super::PeerError;
use super::wire::{self, JournalMembership, WireFormat, proto};

/// The time within which an owner has either flushed its writes or lost its shard, and within which a failed owner
/// disappears from a current view. So if the view still shows the same owner this long after its stream has ended, the
/// bucket has all writes of that stream.
const OWNER_FLUSH_TIME: Duration = Duration::from_secs(12);
/// Files whose writes the bucket has are reused for this long at most, and are then deleted.
const SHRINK_INTERVAL: Duration = Duration::from_secs(5);
/// The reason for the regular end of a stream.
const CLOSED: &str = "it has closed the journal";

/// The writes that this broker keeps as a journal member, for the owners of other shards.
pub struct JournalKeeper {
    /// This process.
    own: Incarnation,
    /// The tail of each shard, in memory.
    tails: Mutex<JournalTails<Bytes>>,
    /// The journal folder, if one is configured. Its lock is taken after that of `tails`.
    folder: Option<Mutex<JournalFolder>>,
    /// The newest membership in each shard.
    memberships: Mutex<BTreeMap<ShardId, NewestMembership>>,
    /// Whether the broker is about to stop, and so keeps no new writes.
    closed: AtomicBool,
}

struct NewestMembership {
    membership: JournalMembership,
    /// When the owner's stream ended, or `None` while it is open.
    ended: Option<Instant>,
}

impl NewestMembership {
    /// Whether the bucket must have all writes of this membership by now. [`OWNER_FLUSH_TIME`] explains why.
    fn is_flushed(&self, view: Option<&View>, now: Instant) -> bool {
        let shard_view = view.and_then(|view| view.shards.get(&self.membership.shard));
        let has_same_owner = shard_view.is_some_and(|shard_view| shard_view.epoch == self.membership.epoch);
        let had_time_to_flush = self.ended.is_some_and(|ended_at| now >= ended_at + OWNER_FLUSH_TIME);
        has_same_owner && had_time_to_flush
    }
}

/// The stream of writes from an owner. Dropping it records the time in [`NewestMembership::ended`].
struct OwnerStream {
    keeper: Arc<JournalKeeper>,
    membership: JournalMembership,
}

impl OwnerStream {
    /// Waits for the next request, and returns `None` at the end of the stream.
    ///
    /// While it waits, it calls [`Self::shrink`] at each tick, and fails if the journal folder has failed. That way,
    /// even the owner of an idle shard learns of the failure.
    async fn next_request(
        &self,
        requests: &mut Streaming<proto::KeepWritesRequest>,
        shrink_ticks: &mut Interval,
    ) -> Result<Option<proto::KeepWritesRequest>, Status> {
        loop {
            tokio::select! {
                request = requests.message() => return request,
                _ = shrink_ticks.tick(), if self.keeper.has_folder() => self.shrink()?,
            }
        }
    }

    /// Frees the space of flushed writes in the journal folder. Fails if the folder cannot take further writes.
    fn shrink(&self) -> Result<(), Status> {
        let Some(folder) = &self.keeper.folder else { return Ok(()) };
        folder.lock().shrink(self.membership.shard).map_err(|error| folder_failure(&error))
    }
}

impl Drop for OwnerStream {
    fn drop(&mut self) {
        _ = self.shrink();
        let mut memberships = self.keeper.memberships.lock();
        if let Some(newest) = memberships.get_mut(&self.membership.shard)
            && newest.membership == self.membership
        {
            newest.ended = Some(Instant::now());
        }
    }
}

/// An [`OwnerStream`] whose requests arrive over gRPC.
struct GrpcStream {
    owner: OwnerStream,
    requests: Streaming<proto::KeepWritesRequest>,
    shrink_ticks: Interval,
}

impl GrpcStream {
    /// Keeps the writes of the next request, and returns the answer to it. Returns `None` at the end of the stream.
    async fn answer_next(&mut self) -> Result<Option<proto::KeepWritesResponse>, Status> {
        let Self { owner, requests, shrink_ticks } = self;
        let Some(request) = owner.next_request(requests, shrink_ticks).await? else { return Ok(None) };
        let last_kept_write = owner.keeper.keep(&owner.membership, request)?;
        Ok(Some(proto::KeepWritesResponse { held: last_kept_write }))
    }
}

/// The content of one request in an owner's stream.
#[derive(Clone, Debug)]
pub struct JournalPart {
    /// The sequence number of the last write that the bucket has.
    pub durable: Sequence,
    /// The new writes, each with its sequence number.
    pub writes: Vec<(Sequence, Bytes)>,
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
    #[error("the process that had the writes has ended")]
    Lost,
    #[error(transparent)]
    Unreachable(PeerError),
    /// A broker has accepted the connection, but the read has failed.
    #[error(transparent)]
    Interrupted(PeerError),
}

impl JournalKeeper {
    /// Creates the keeper of the process `own`, which keeps up to `max_bytes` of writes.
    pub fn new(own: Incarnation, folder: Option<JournalFolder>, max_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            own,
            tails: Mutex::new(JournalTails::new(max_bytes)),
            folder: folder.map(Mutex::new),
            memberships: Mutex::default(),
            closed: AtomicBool::new(false),
        })
    }

    /// Memory of the kept writes (bytes).
    pub fn bytes(&self) -> usize {
        let inherited_bytes = self.with_folder(|folder| folder.inherited.bytes()).unwrap_or(0);
        inherited_bytes + self.tails.lock().bytes()
    }

    pub fn has_folder(&self) -> bool {
        self.folder.is_some()
    }

    /// The number of memberships that could not be written to the journal folder, or not be read from it.
    pub fn folder_failures(&self) -> u64 {
        self.with_folder(|folder| folder.failures).unwrap_or(0)
    }

    /// Runs `action` on the locked journal folder. Returns `None` if none is configured.
    fn with_folder<T>(&self, action: impl FnOnce(&mut JournalFolder) -> T) -> Option<T> {
        self.folder.as_ref().map(|folder| action(&mut folder.lock()))
    }

    /// Stops keeping new writes. Owners then have to wait for the bucket before they acknowledge a write.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
    }

    /// Returns the shards of which this broker keeps writes that the bucket may lack. Pass a view only if it is
    /// current.
    ///
    /// A member is not told that its last writes are flushed if it has lost its connection, or if the owner runs an
    /// earlier release. Such a membership is removed here after [`OWNER_FLUSH_TIME`].
    pub fn needed_by(&self, view: Option<&View>, now: Instant) -> Vec<ShardId> {
        let mut memberships = self.memberships.lock();
        memberships.retain(|_, newest| !newest.is_flushed(view, now));

        let tails = self.tails.lock();
        let unrecovered_shards = self.with_folder(|folder| folder.unrecovered.clone());
        let shards_with_own_tail = memberships.keys().filter(|shard| tails.has_writes(**shard));

        let mut shards = unrecovered_shards.unwrap_or_default();
        shards.extend(shards_with_own_tail);
        shards.into_iter().collect()
    }

    /// Forgets the writes that were kept for earlier owners than those in the view.
    pub fn forget_replaced_owners(&self, view: &View) {
        let mut tails = self.tails.lock();
        for (shard, current_owner) in &view.shards {
            tails.forget_before(*shard, current_owner.epoch);
            self.with_folder(|folder| folder.forget_before(*shard, current_owner.epoch));
        }
    }

    /// Returns the writes that the process `member` has kept, for a new owner. If `member` is this process, it refuses
    /// earlier owners from now on. The writes of an earlier process come from the journal folder.
    pub fn read(&self, member: Incarnation, request: TailRequest) -> Result<Vec<(Sequence, Bytes)>, TailError> {
        if member == self.own { self.seal_and_read(request) } else { self.read_inherited(member, request) }
    }

    /// Reads the tail that the earlier process `member` has left in the journal folder.
    fn read_inherited(&self, member: Incarnation, request: TailRequest) -> Result<Vec<(Sequence, Bytes)>, TailError> {
        let Some(folder) = &self.folder else { return Err(TailError::Lost) };
        folder.lock().inherited.read(request.shard, member, request.owner, request.after).ok_or(TailError::Lost)
    }

    /// Seals and reads the tail that this process keeps.
    fn seal_and_read(&self, request: TailRequest) -> Result<Vec<(Sequence, Bytes)>, TailError> {
        let TailRequest { shard, epoch, owner, after } = request;
        let mut tails = self.tails.lock();
        tails.seal(shard, epoch).map_err(|_| TailError::NewerOwner)?;
        tails.read(shard, owner, after).map_err(|refusal| {
            tracing::error!(shard, epoch, %refusal, "journal member lacks writes");
            TailError::Lost
        })
    }

    /// Starts a stream with its first request.
    fn accept(self: Arc<Self>, request: proto::KeepWritesRequest) -> Result<OwnerStream, Status> {
        let membership =
            request.membership.ok_or_else(|| Status::invalid_argument("the first request has no membership"))?;
        wire::check_version(membership.version)?;
        self.join(JournalMembership::decode(membership).map_err(wire::refusal)?)
    }

    /// Starts a membership, in memory and in the journal folder. Fails if the owner has addressed an earlier process.
    fn join(self: Arc<Self>, membership: JournalMembership) -> Result<OwnerStream, Status> {
        if membership.member != self.own {
            return Err(Status::not_found("the broker was restarted"));
        }

        let mut memberships = self.memberships.lock();
        let mut tails = self.tails.lock();
        tails.join(membership.shard, membership.epoch, membership.joined).map_err(refusal)?;
        if let Some(folder) = &self.folder {
            folder.lock().join(membership).map_err(|error| folder_failure(&error))?;
        }
        memberships.insert(membership.shard, NewestMembership { membership, ended: None });
        drop(tails);
        drop(memberships);

        Ok(OwnerStream { keeper: self, membership })
    }

    /// Keeps the request's writes, and returns the sequence number of the last kept write.
    fn keep(&self, membership: &JournalMembership, request: proto::KeepWritesRequest) -> Result<Sequence, Status> {
        // Within an epoch, a membership is identified by the sequence number of the write with which the member joined.
        let JournalMembership { shard, epoch, joined: joining_write, .. } = *membership;
        let mut tails = self.tails.lock();

        // Drop the durable writes. This returns the sequence number of the last kept write.
        let mut last_sequence = tails.trim(shard, epoch, joining_write, request.durable).map_err(refusal)?;

        // A broker that is about to stop still drops the durable writes, but keeps no new ones.
        let writes = if self.closed.load(Ordering::Acquire) { &[] } else { &request.writes[..] };
        for proto::JournalWrite { sequence, write } in writes {
            last_sequence = tails
                .append(shard, epoch, joining_write, request.durable, (*sequence, write.clone()))
                .map_err(refusal)?;
        }

        // With a journal folder, a write counts as kept only when the files have it too.
        let Some(folder) = &self.folder else { return Ok(last_sequence) };
        folder.lock().keep(shard, request.durable, writes).map_err(|error| folder_failure(&error))
    }

    /// Serves one stream of writes over gRPC, which owners of release 0.3.0 and earlier use instead of [`frames`].
    pub(super) async fn keep_writes(
        self: Arc<Self>,
        mut requests: Streaming<proto::KeepWritesRequest>,
    ) -> Result<BoxStream<'static, Result<proto::KeepWritesResponse, Status>>, Status> {
        // A stream without requests is refused like one whose first request has no membership.
        let first_request = requests.message().await?.unwrap_or_default();
        let owner = self.accept(first_request)?;
        let mut shrink_ticks = interval_at(Instant::now() + SHRINK_INTERVAL, SHRINK_INTERVAL);
        shrink_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let answers = stream::try_unfold(GrpcStream { owner, requests, shrink_ticks }, |mut grpc_stream| async move {
            let answer = grpc_stream.answer_next().await?;
            Ok(answer.map(|answer| (answer, grpc_stream)))
        });
        Ok(answers.boxed())
    }

    /// Answers a new owner's gRPC request with the result of [`Self::read`].
    pub(super) fn read_writes(
        &self,
        request: proto::ReadWritesRequest,
    ) -> Result<BoxStream<'static, Result<proto::ReadWritesResponse, Status>>, Status> {
        wire::check_version(request.version)?;
        let member = wire::incarnation("incarnation", &request.incarnation).map_err(wire::refusal)?;

        let proto::ReadWritesRequest { shard, epoch, owner, after, .. } = request;
        let writes = self.read(member, TailRequest { shard, epoch, owner, after }).map_err(|error| match error {
            TailError::NewerOwner => Status::aborted(error.to_string()),
            TailError::Lost | TailError::Unreachable(_) | TailError::Interrupted(_) => {
                Status::not_found(error.to_string())
            }
        })?;

        let responses = writes.into_iter().map(|(sequence, write)| {
            Ok(proto::ReadWritesResponse { write: Some(proto::JournalWrite { sequence, write }) })
        });
        Ok(stream::iter(responses).boxed())
    }
}

fn refusal(refusal: JournalRefusal) -> Status {
    Status::failed_precondition(refusal.to_string())
}

fn folder_failure(error: &std::io::Error) -> Status {
    Status::failed_precondition(format!("its journal folder has failed: {error}"))
}
