//! Inputs and outputs of the state machine [`ClusterNode`](super::ClusterNode).
//!
//! The caller carries out each [`Effect`], and reports the result, and anything else that happens, as an [`Event`].

use std::collections::BTreeMap;
use std::sync::Arc;

use super::liveness::{LivenessNote, LivenessObject};
use super::message::{Address, BrokerId, ControllerRef, Epoch, Message, ShardId};
use super::suspicion::SuspicionCause;
use super::time::{ClockReading, MonotonicTime};

#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// Time has passed. Needed about every 100 ms.
    Tick,
    /// A message from a broker that TLS has authenticated.
    Received {
        from: Address,
        message: Message,
    },
    /// The last message to the controller's address has arrived. The driver has to report this only while
    /// [`ClusterNode::misses_controller`](super::ClusterNode::misses_controller).
    ControllerReached,
    /// The connection to this address has closed, and new ones are refused. The broker there may still run.
    PeerSuspected {
        address: Address,
    },

    /// Result of [`Effect::ListControllers`]: the objects with the highest epochs, highest first. Ten are enough.
    ControllersListed(Vec<ControllerRef>),
    ControllerListFailed,
    /// Result of [`Effect::CreateController`]: the object that exists now. If the object existed before, the driver has to
    /// read it: it may be this broker's own, from an attempt that timed out.
    ControllerCreated {
        object: ControllerRef,
    },
    /// [`Effect::CreateController`] has failed, and it is unknown whether the object exists.
    ControllerCreateFailed {
        epoch: Epoch,
    },
    /// Result of a successful [`Effect::ReadLiveness`]; `None` if the object does not exist.
    LivenessRead(LivenessObject, Option<LivenessNote>),
    /// Result of a successful [`Effect::WriteLiveness`].
    LivenessWritten(LivenessObject),

    /// Result of [`Effect::ReadEpoch`]: the writer epoch in the manifest, 0 if the shard was never opened, `None` if
    /// the read failed. The read has to start after the effect. It may take any time, so a result has to follow each effect.
    EpochRead {
        request: u64,
        epoch: Option<Epoch>,
    },
    /// Result of [`Effect::OpenShard`]: the shard is open, and all earlier owners are fenced.
    ShardOpened {
        shard: ShardId,
        epoch: Epoch,
    },
    /// The shard is not open. The attempt may have raised the epoch.
    ShardOpenFailed {
        shard: ShardId,
    },
    /// An open shard has failed. Unacknowledged writes may or may not be durable.
    ShardFailed {
        shard: ShardId,
        epoch: Epoch,
    },
    /// No other broker had opened the shard at `began`: a write or a read of the manifest that started then has
    /// succeeded.
    OwnershipProved {
        shard: ShardId,
        epoch: Epoch,
        began: ClockReading,
    },
    /// Result of [`Effect::StopWrites`]: all writes are durable, and no new ones are accepted.
    WritesStopped {
        shard: ShardId,
        epoch: Epoch,
    },
    /// Start of the oldest write that is not durable yet; `None` if there is none.
    WritesPending {
        shard: ShardId,
        epoch: Epoch,
        since: Option<MonotonicTime>,
    },
    /// The number of brokers that keep the shard's new writes until the bucket has them has changed.
    JournalCopies {
        shard: ShardId,
        epoch: Epoch,
        copies: u32,
    },
    /// Result of [`Effect::ReadStoreClock`] (ms since 1970); `None` if the read failed.
    StoreClockRead {
        wall_ms: Option<i64>,
    },

    /// The usual duration of a request to the bucket has changed.
    BucketLatency {
        ms: u64,
    },
    /// This broker has applied the catalog up to this version.
    CatalogApplied {
        version: u64,
    },
    /// This controller has made a catalog change durable. Its response waits for [`Effect::CatalogReplicated`].
    CatalogCommitted {
        version: u64,
    },
    /// Number of data shards, which are numbered from 1. It never decreases.
    DataShards {
        count: u32,
    },
    /// The number of clients' partitions in each shard. When brokers have unequal numbers of shards, these sizes decide which
    /// shard moves. They never cause a move.
    ShardSizes(Arc<BTreeMap<ShardId, u64>>),
    /// The catalog has the format with this number.
    FormatStored(u8),

    /// Hand all shards over and accept none. Ends with [`Effect::DrainedChanged`].
    Drain,
    /// Accept shards again after [`Event::Drain`].
    Resume,
    /// Release everything immediately.
    Stop,
}

/// Actions for the driver. They start in the given order, and none is waited for.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    Send {
        to: Address,
        message: Message,
    },

    /// List the bucket's objects `controller/<epoch>`. The newest one names the controller.
    ListControllers,
    CreateController(ControllerRef),
    /// Read one of the two objects that brokers use to find out whether the controller is alive.
    ReadLiveness(LivenessObject),
    WriteLiveness(LivenessObject, LivenessNote),
    ReadEpoch {
        shard: ShardId,
        request: u64,
    },
    /// Open the shard if the epoch in its manifest is `expected`. Ends with `ShardOpened` or `ShardOpenFailed`, and is given
    /// up when it stops making progress. There is at most one opening per shard at a time.
    OpenShard {
        shard: ShardId,
        expected: Epoch,
    },
    /// Read the manifest. Ends with `OwnershipProved`, with `ShardFailed` if the epoch has changed, or without an
    /// event.
    ProveShard {
        shard: ShardId,
        epoch: Epoch,
    },
    /// Flush memory while writes continue, so that the next owner has less to replay. Then refuse new writes, and
    /// make the others durable. Ends with `WritesStopped` or `ShardFailed`.
    StopWrites {
        shard: ShardId,
        epoch: Epoch,
    },
    /// Close the shard without a flush, in the background.
    CloseShard {
        shard: ShardId,
        epoch: Epoch,
    },
    ReadStoreClock,

    /// The shard may be served from now on, with reads only while
    /// [`ClusterNode::may_read`](super::ClusterNode::may_read) allows them.
    ShardActive {
        shard: ShardId,
        epoch: Epoch,
    },
    /// Nothing may be acknowledged or served from the shard in this epoch any more.
    ShardLost {
        shard: ShardId,
        epoch: Epoch,
    },
    BecameController {
        epoch: Epoch,
    },
    SteppedDown {
        epoch: Epoch,
    },
    /// [`ClusterNode::view`](super::ClusterNode::view) has changed.
    ViewChanged,
    /// All brokers with a lease have applied this catalog version. Only the controller has this effect.
    CatalogReplicated {
        version: u64,
    },
    Registered {
        id: BrokerId,
    },
    /// The controller refuses the registration, which the broker keeps repeating.
    Refused {
        reason: Arc<str>,
        /// The refusal has lasted too long to be caused by the registration of this broker's previous process. Waiting will
        /// not help, so the process may end.
        lasting: bool,
    },
    /// The broker at this address reports through the bucket that it gets no answers from the controller.
    PeerIsolated {
        address: Address,
    },
    /// This controller suspects the broker at this address, and gives its shards to others.
    BrokerSuspected {
        address: Address,
        cause: SuspicionCause,
    },
    /// [`ClusterNode::is_drained`](super::ClusterNode::is_drained) has changed.
    DrainedChanged,
}
