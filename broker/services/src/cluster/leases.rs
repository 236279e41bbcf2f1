//! Checks that this broker may still answer as the leader of a partition, or as a coordinator.
//!
//! Without a lease, another broker may have taken the shard over, and this broker might return stale state. So a handler reads
//! first, and checks the lease before it responds.
//!
//! On slow object storage, leases are *late*: they have expired by the time they arrive. A late lease still proves that this broker
//! owned the shard earlier. So a request waits once for the leases that cover the moment of its arrival, and passes that proof,
//! its [`ConfirmedLeases`], to each check.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::Topic;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_log::LogError;

use super::{ClusterServices, CoordinatorKey, is_in_other_shard};

/// The lease that the coordinator of one group or transaction needs.
enum CoordinatorLease {
    /// A single broker needs no lease.
    NotNeeded,
    /// The lease of the internal partition that stores the coordinator's state.
    OfPartition { topic: Arc<Topic>, index: i32 },
}

impl ClusterServices {
    /// Waits for the leases of all shards that cover this moment. It returns at once unless leases arrive late.
    pub async fn confirm_leases(&self) -> ConfirmedLeases {
        self.membership.confirm(|_shard| true).await
    }

    /// Checks that this broker still leads a partition. Only then may the result of a read, even an error, be sent to a client.
    /// `topic` has to be the one that was passed to [`Self::partition`]: it names the shard that was read.
    pub fn check_lease(&self, topic: &Topic, index: i32, leases: &ConfirmedLeases) -> Result<(), LogError> {
        if self.membership.is_single_broker() {
            return Ok(());
        }
        match topic.shard(index) {
            // The lease is valid now, or it was late and this request has waited for it.
            Some(shard) if self.membership.may_read(shard) || self.membership.is_confirmed(shard, leases) => Ok(()),
            _ => Err(LogError::NotLeader),
        }
    }

    /// Like [`Self::check_lease`], for callers without [`ConfirmedLeases`]: it waits for this partition's lease if that is late.
    pub async fn confirm_lease(&self, topic: &Topic, index: i32) -> Result<(), LogError> {
        let leases = self.membership.confirm(|shard| topic.shard(index) == Some(shard)).await;
        self.check_lease(topic, index, &leases)
    }

    /// Whether a coordinator may answer from the state that it has loaded from this partition of its internal topic.
    pub(crate) fn has_state_lease(&self, topic: &Topic, index: i32, leases: &ConfirmedLeases) -> bool {
        let open_partition = self.logs.get(topic.partition_id(index));
        let has_moved = open_partition.is_ok_and(|partition| is_in_other_shard(&partition, topic, index));
        !has_moved && self.check_lease(topic, index, leases).is_ok()
    }

    /// Checks that this broker is the coordinator of `key` and has the lease. Returns a function that repeats the check for the
    /// same shard; call it after reading the coordinator's state.
    pub fn check_coordinator<'a>(
        &'a self,
        key: CoordinatorKey<'_>,
        leases: &'a ConfirmedLeases,
    ) -> Result<impl Fn() -> Result<(), ResponseError> + use<'a>, ResponseError> {
        let needed_lease = self.coordinator_lease(key)?;
        self.check_coordinator_lease(&needed_lease, leases)?;
        Ok(move || self.check_coordinator_lease(&needed_lease, leases))
    }

    fn coordinator_lease(&self, key: CoordinatorKey<'_>) -> Result<CoordinatorLease, ResponseError> {
        if self.membership.is_single_broker() {
            return Ok(CoordinatorLease::NotNeeded);
        }
        let (topic, index) = self.state_partition(key).ok_or(ResponseError::CoordinatorNotAvailable)?;
        Ok(CoordinatorLease::OfPartition { topic, index })
    }

    fn check_coordinator_lease(
        &self,
        needed_lease: &CoordinatorLease,
        leases: &ConfirmedLeases,
    ) -> Result<(), ResponseError> {
        let may_answer = match needed_lease {
            CoordinatorLease::NotNeeded => true,
            CoordinatorLease::OfPartition { topic, index } => self.has_state_lease(topic, *index, leases),
        };
        if may_answer { Ok(()) } else { Err(ResponseError::NotCoordinator) }
    }

    /// Runs `call`, and checks before and after it that this broker is the coordinator of `key`.
    /// It first waits for late leases, unless the caller has done that.
    pub async fn as_coordinator<T, E: From<ResponseError>>(
        &self,
        key: CoordinatorKey<'_>,
        leases: &ConfirmedLeases,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let leases = if leases.has_waited() { leases } else { &self.confirm_leases().await };
        let check_again = self.check_coordinator(key, leases)?;
        let result = call.await;
        check_again()?;
        result
    }

    /// Like [`Self::as_coordinator`], for calls that do not wait.
    pub fn as_coordinator_sync<T, E: From<ResponseError>>(
        &self,
        key: CoordinatorKey<'_>,
        leases: &ConfirmedLeases,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let check_again = self.check_coordinator(key, leases)?;
        let result = call();
        check_again()?;
        result
    }
}
