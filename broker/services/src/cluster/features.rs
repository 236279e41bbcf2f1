//! Activates features at their first use, so that a cluster that does not use them can still be downgraded.
//!
//! In a cluster, a request in the catalog makes every broker want the feature. Brokers of earlier releases never do.

use std::convert::Infallible;

use kafka_protocol::ResponseError::{CoordinatorNotAvailable, InvalidRequest, UnsupportedVersion};
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_cluster_state::Feature;

use super::ClusterServices;
use crate::control::ControlError;

impl ClusterServices {
    /// Comes before the first use of a feature, and switches to its format. Does nothing the second time.
    pub async fn require_feature(&self, feature: Feature) -> Result<(), ControlError> {
        let (code, subject) = match (self.activate(feature).await, feature) {
            (Ok(true), _) => return Ok(()),
            // Members of groups retry this error, but not those of the catalog.
            (Err(ChangeError::Catalog(error)), Feature::ShareGroups | Feature::StreamsGroups) => {
                return Err(ControlError { code: CoordinatorNotAvailable, ..error.into() });
            }
            (Err(ChangeError::Catalog(error)), _) => return Err(error.into()),
            (Ok(false), Feature::ShareGroups) => (UnsupportedVersion, "share groups"),
            (Ok(false), Feature::StreamsGroups) => (UnsupportedVersion, "streams groups"),
            (Ok(false), Feature::Mirrors) => (InvalidRequest, "mirrors and restorable topics"),
            (Ok(false), Feature::Backups) => (InvalidRequest, "restore points, and these settings of a mirror,"),
            (Ok(false), Feature::GroupAcls) => (InvalidRequest, "ACLs of groups"),
            (Ok(false), Feature::AutoAcknowledge) => (InvalidRequest, "topics with this value"),
            (Ok(false), other) => (InvalidRequest, other.name()),
        };
        let advice = "see `lockgate cluster status`, finish the upgrade and try again";
        let reason = match feature.format() {
            Some(format) => format!("{subject} need a release with format {format} on all brokers; {advice}"),
            None => format!("{subject} need a release that supports them on all brokers; {advice}."),
        };
        Err(ControlError { code, reason })
    }

    /// False if a broker does not support the feature.
    async fn activate(&self, feature: Feature) -> Result<bool, ChangeError<Infallible>> {
        let is_active = || self.membership.is_active(feature);
        let is_usable = || self.catalog.image().has_format(feature) || feature.format().is_none() && is_active();
        if is_usable() {
            return Ok(true);
        }
        let request = |image: &CatalogImage, is_wanted: bool| {
            let changes = image.requested_features.contains(&feature) != is_wanted;
            Vec::from_iter(CatalogRecord::request_for(feature, is_wanted).filter(|_| changes))
        };
        if !is_active() {
            self.catalog.change(|image| Ok((request(image, !image.has_format(feature)), ()))).await?;
            self.wait_for_feature(feature).await;
        }
        let switched = self.catalog.change(|image| {
            let switch = CatalogRecord::format_of(feature).filter(|_| is_active() && !image.has_format(feature));
            Ok((switch.iter().cloned().chain(request(image, false)).collect(), switch.is_some()))
        });
        if switched.await? {
            tracing::info!(format = feature.format(), "cluster switched format");
        }
        Ok(is_usable())
    }
}
