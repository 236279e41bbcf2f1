//! Lets mirrors, which are a layer above, store the offsets of groups at their coordinators.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::group::MirroredOffset;

use crate::Services;
use crate::cluster::CoordinatorKey;

impl Services {
    /// Stores copied offsets if this broker is the group's coordinator. False if the group has committed here.
    pub async fn store_mirrored_offsets(
        &self,
        group: &Arc<str>,
        mirror_created_ms: i64,
        offsets: Vec<MirroredOffset>,
    ) -> Result<bool, ResponseError> {
        let store = self.groups.store_mirrored_offsets(group, mirror_created_ms, offsets);
        self.cluster.as_coordinator(CoordinatorKey::Group(group), &ConfirmedLeases::NONE, store).await
    }

    /// Like [`Self::store_mirrored_offsets`], for the start offsets of a share group. False if the group is in use here.
    pub async fn store_mirrored_share_offsets(
        &self,
        group: &Arc<str>,
        mirror_created_ms: i64,
        offsets: Vec<MirroredOffset>,
    ) -> Result<bool, ResponseError> {
        match self.prepare_share_group(group, &ConfirmedLeases::NONE).await.map_err(|error| error.code) {
            // The id belongs to another kind of group.
            Err(ResponseError::GroupIdNotFound) => return Ok(false),
            prepared => prepared?,
        }

        let store = self.groups.store_mirrored_share_offsets(group, mirror_created_ms, offsets);
        self.cluster.as_coordinator(CoordinatorKey::Group(group), &ConfirmedLeases::NONE, store).await
    }
}
