//! Which broker leads a partition or coordinates a group or transaction: this one, another one, or none at the moment.
//!
//! The coordinator of a group or transaction is the leader of the internal partition that stores its state.

mod format;
mod journal_losses;
mod leases;
pub mod moves;

use std::sync::Arc;

use lockgate_catalog::{Catalog, Topic};
use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::{Leader, Membership};
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::runtime::partition_for;
use lockgate_log::{LogError, LogManager, Partition};

use crate::peers::PeerBrokers;

/// Kafka's value for a leader epoch that is not known.
const UNKNOWN_LEADER_EPOCH: i32 = -1;

/// The cluster as this broker knows it, and the logs of the partitions that this broker leads.
#[derive(Clone)]
pub struct ClusterServices {
    pub id: Arc<str>,
    pub catalog: Arc<Catalog>,
    /// The cluster's brokers, and the owner of each shard.
    pub membership: Arc<Membership>,
    pub logs: Arc<LogManager>,
    /// A single broker has no peers.
    pub peers: Option<Arc<dyn PeerBrokers>>,
}

/// The key that FindCoordinator looks up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKey<'a> {
    Group(&'a str),
    TransactionalId(&'a str),
}

impl<'a> CoordinatorKey<'a> {
    pub fn new(kind: CoordinatorKind, key: &'a str) -> Self {
        match kind {
            CoordinatorKind::Group => Self::Group(key),
            CoordinatorKind::Transaction => Self::TransactionalId(key),
        }
    }

    /// The coordinator, and the name that selects the partition of its topic.
    fn parts(self) -> (CoordinatorKind, &'a str) {
        match self {
            Self::Group(group) => (CoordinatorKind::Group, group),
            Self::TransactionalId(id) => (CoordinatorKind::Transaction, id),
        }
    }
}

/// Where brokers reach the leader of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderLocation {
    ThisBroker,
    Peer(Address),
    /// There is no leader now, or its address is not known.
    Unavailable,
}

impl ClusterServices {
    /// Returns a partition that the catalog has and this broker leads. After reading from it, call [`Self::check_lease`] before
    /// sending the result to a client.
    pub fn partition(&self, topic: &Topic, index: i32) -> Result<Arc<Partition>, LogError> {
        // The catalog decides which partitions exist. `logs` may also have some that are being created, or that a failed change left.
        if !(0..topic.partitions).contains(&index) {
            return Err(LogError::UnknownPartition);
        }
        match self.logs.get(topic.partition_id(index)) {
            // The partition exists but is not open here, so the client has to look for its leader.
            Err(LogError::UnknownPartition) if !self.membership.is_single_broker() => Err(LogError::NotLeader),
            // The partition has moved, and `topic` names another shard than the open log. The caller would check the wrong lease.
            Ok(partition) if is_in_other_shard(&partition, topic, index) => Err(LogError::NotLeader),
            result => result,
        }
    }

    /// Finds the partition's leader by the newest catalog, because `topic` may be from before a move.
    ///
    /// [`Membership::leader_of`] chooses between two candidates: this broker, if it has the partition open, and another broker that is
    /// known as the shard's owner. The higher epoch wins.
    pub fn leader_of(&self, topic: &Topic, index: i32) -> Option<Leader> {
        let id = topic.partition_id(index);
        // Only a partition that was ever moved, or pinned to a shard, has a placement.
        let Some(placement) = self.catalog.image().moves.placed(id) else {
            return self.leader_of_unmoved(topic, index);
        };

        // The leader epoch of a moved partition is the epoch of its shard plus an offset, so that it never goes back.
        // `membership` knows only the epochs of shards: subtract the offset for the lookup, and add it to the result.
        let open_partition = self.logs.get(id).ok().filter(|partition| partition.shard() == Some(placement.shard));
        let shard_epoch = open_partition.map(|partition| partition.leader_epoch() - placement.epoch_offset);
        let owner = self.membership.leader_of(Some(placement.shard), shard_epoch)?;
        Some(Leader { epoch: owner.epoch.checked_add(placement.epoch_offset)?, ..owner })
    }

    /// The leader epoch of a partition that has never moved is the epoch of its shard.
    fn leader_of_unmoved(&self, topic: &Topic, index: i32) -> Option<Leader> {
        let epoch_if_open_here = self.partition(topic, index).ok().map(|partition| partition.leader_epoch());
        self.membership.leader_of(topic.shard(index), epoch_if_open_here)
    }

    pub fn leader_location(&self, topic: &Topic, index: i32) -> LeaderLocation {
        match self.leader_of(topic, index) {
            Some(leader) if leader.id == self.membership.id() => LeaderLocation::ThisBroker,
            Some(leader) => {
                self.membership.address(leader.id).map_or(LeaderLocation::Unavailable, LeaderLocation::Peer)
            }
            None => LeaderLocation::Unavailable,
        }
    }

    /// The leader that a response names along with NOT_LEADER_OR_FOLLOWER. In a cluster it is never this broker. A single broker
    /// names itself: it will reopen the partition, so the client should retry here.
    pub fn leader_hint(&self, topic: &Topic, index: i32) -> Option<Leader> {
        if self.membership.is_single_broker() {
            return Some(Leader { id: self.membership.id(), epoch: UNKNOWN_LEADER_EPOCH });
        }
        self.leader_of(topic, index).filter(|leader| leader.id != self.membership.id())
    }

    pub fn coordinator_of(&self, key: CoordinatorKey<'_>) -> Option<Leader> {
        if self.membership.is_single_broker() {
            return Some(Leader { id: self.membership.id(), epoch: 0 });
        }
        let (topic, index) = self.state_partition(key)?;
        self.leader_of(&topic, index)
    }

    pub fn group_coordinator_location(&self, group: &str) -> LeaderLocation {
        self.coordinator_location(CoordinatorKey::Group(group))
    }

    pub(crate) fn coordinator_location(&self, key: CoordinatorKey<'_>) -> LeaderLocation {
        if self.membership.is_single_broker() {
            return LeaderLocation::ThisBroker;
        }
        match self.state_partition(key) {
            Some((topic, index)) => self.leader_location(&topic, index),
            None => LeaderLocation::Unavailable,
        }
    }

    /// The internal topic and the index of the partition that store the state of `key`. `None` until that topic exists.
    fn state_partition(&self, key: CoordinatorKey<'_>) -> Option<(Arc<Topic>, i32)> {
        let (kind, name) = key.parts();
        let topic = self.catalog.image().topic(kind.topic().name).cloned()?;
        let index = partition_for(name, topic.partitions);
        Some((topic, index))
    }

    /// Whether partitions of a coordinator's topic are moving between brokers or shards: they have no leader, or this broker
    /// is still opening them. Meanwhile, their groups or transactions are missing from the listings of all brokers.
    pub fn has_moving_partitions(&self, kind: CoordinatorKind) -> bool {
        if self.membership.is_single_broker() {
            return false;
        }

        let image = self.catalog.image();
        let Some(topic) = image.topic(kind.topic().name) else { return false };
        if image.moves.has_running(topic.id) {
            return true;
        }

        (0..topic.partitions).any(|index| !self.is_served(topic, index))
    }

    /// Whether a peer leads the partition, or this broker has it open.
    fn is_served(&self, topic: &Topic, index: i32) -> bool {
        let leader = topic.shard(index).and_then(|shard| self.membership.leader(shard));
        let is_led_by_peer = leader.is_some_and(|leader| leader.id != self.membership.id());
        is_led_by_peer || self.partition(topic, index).is_ok()
    }
}

/// Whether the open partition is in another shard than `topic` says, which happens around a move.
fn is_in_other_shard(partition: &Partition, topic: &Topic, index: i32) -> bool {
    partition.shard().is_some_and(|shard| topic.shard(index) != Some(shard))
}
