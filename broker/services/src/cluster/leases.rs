//! Partitions are read and coordinators answer under a lease. Without it another broker may have taken over, and this one
//! would return stale state.
//!
//! On a slow bucket leases arrive late. A request then waits for them once, and passes its [`ConfirmedLeases`] to each check.

use kafka_protocol::ResponseError;
use lockgate_catalog::Topic;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_log::LogError;

use super::{ClusterServices, CoordinatorKey, is_in_other_shard};

impl ClusterServices {
    /// Waits for the leases that cover this moment. It returns at once unless leases arrive late.
    pub async fn confirm_leases(&self) -> ConfirmedLeases {
        self.membership.confirm(|_| true).await
    }

    /// Checks that this broker still leads a partition, so that clients may be told what was read from it, errors included.
    /// `topic` has to be the one that was passed to [`Self::partition`]: it names the shard that was read.
    pub fn check_lease(&self, topic: &Topic, index: i32, leases: &ConfirmedLeases) -> Result<(), LogError> {
        if self.membership.is_single_broker() {
            return Ok(());
        }
        match topic.shard(index) {
            Some(shard) if self.membership.may_read(shard) || self.membership.is_confirmed(shard, leases) => Ok(()),
            _ => Err(LogError::NotLeader),
        }
    }

    /// Does [`Self::check_lease`] as of this call, after a wait if the lease arrives late.
    pub async fn confirm_lease(&self, topic: &Topic, index: i32) -> Result<(), LogError> {
        let leases = self.membership.confirm(|shard| topic.shard(index) == Some(shard)).await;
        self.check_lease(topic, index, &leases)
    }

    /// Whether a coordinator may answer from the state of this partition of its topic.
    pub(crate) fn has_state_lease(&self, topic: &Topic, index: i32, leases: &ConfirmedLeases) -> bool {
        let open = self.logs.get(topic.partition_id(index));
        let has_moved = open.is_ok_and(|partition| is_in_other_shard(&partition, topic, index));
        !has_moved && self.check_lease(topic, index, leases).is_ok()
    }

    /// Checks that this broker is the coordinator, under a lease. Returns a check of the same shard's lease, for after a read.
    pub fn check_coordinator<'a>(
        &'a self,
        key: CoordinatorKey<'_>,
        leases: &'a ConfirmedLeases,
    ) -> Result<impl Fn() -> Result<(), ResponseError> + use<'a>, ResponseError> {
        let state = if self.membership.is_single_broker() {
            None
        } else {
            Some(self.state_partition(key).ok_or(ResponseError::CoordinatorNotAvailable)?)
        };

        let check = move || match &state {
            Some((topic, index)) if !self.has_state_lease(topic, *index, leases) => Err(ResponseError::NotCoordinator),
            _ => Ok(()),
        };
        check()?;
        Ok(check)
    }

    /// Returns the result of a coordinator of this broker, if this broker is the coordinator before and after.
    /// It first waits for late leases, unless the caller has done that.
    pub async fn as_coordinator<T, E: From<ResponseError>>(
        &self,
        key: CoordinatorKey<'_>,
        leases: &ConfirmedLeases,
        result: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let leases = if leases.has_waited() { leases } else { &self.confirm_leases().await };
        let check_again = self.check_coordinator(key, leases)?;
        let result = result.await;
        check_again()?;
        result
    }

    /// Like [`Self::as_coordinator`], for calls that do not wait.
    pub fn as_coordinator_sync<T, E: From<ResponseError>>(
        &self,
        key: CoordinatorKey<'_>,
        leases: &ConfirmedLeases,
        result: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let check_again = self.check_coordinator(key, leases)?;
        let result = result();
        check_again()?;
        result
    }
}
