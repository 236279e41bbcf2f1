//! Lets mirrors, which are a layer above, store the offsets of groups at their coordinators.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::group::{GroupCoordinator, MirroredOffset};

use crate::cluster::{ClusterServices, CoordinatorKey};

/// Stores the offsets that mirrors copy, for the groups that this broker coordinates.
#[derive(Clone, Copy)]
pub struct MirroredOffsets<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) groups: &'a Arc<GroupCoordinator>,
}

impl MirroredOffsets<'_> {
    /// Stores copied offsets, as the group's coordinator. Returns false, and stores nothing, if the group has committed offsets of
    /// its own in this cluster.
    pub async fn store(
        &self,
        group: &Arc<str>,
        mirror_created_ms: i64,
        offsets: Vec<MirroredOffset>,
    ) -> Result<bool, ResponseError> {
        let store = self.groups.store_mirrored_offsets(group, mirror_created_ms, offsets);
        self.cluster.as_coordinator(CoordinatorKey::Group(group), &ConfirmedLeases::NONE, store).await
    }

    /// Like [`Self::store`], for the start offsets of a share group. Returns false if the group is in use in this cluster.
    pub async fn store_for_share_group(
        &self,
        group: &Arc<str>,
        mirror_created_ms: i64,
        offsets: Vec<MirroredOffset>,
    ) -> Result<bool, ResponseError> {
        let store = self.groups.store_mirrored_share_offsets(group, mirror_created_ms, offsets);
        self.cluster.as_coordinator(CoordinatorKey::Group(group), &ConfirmedLeases::NONE, store).await
    }
}
