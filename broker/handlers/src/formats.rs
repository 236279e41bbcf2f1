//! Switches to formats 7 and 8 at their first use, so that a cluster that does not use them can still be downgraded.
//!
//! In a cluster, a request in the catalog makes every broker want the feature. Brokers of earlier releases never do.

use std::convert::Infallible;

use kafka_protocol::ResponseError;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, Format};
use lockgate_cluster_state::Feature;

use super::{ClusterServices, ControlError};

impl ClusterServices {
    /// Comes before the first record of format 7. Does nothing if the catalog has that format.
    pub async fn enter_format_7(&self) -> Result<(), ControlError> {
        match self.enter(Format::Mirrors, Feature::Mirrors).await? {
            true => Ok(()),
            false => Err(refusal(ResponseError::InvalidRequest, "mirrors and restorable topics", Format::Mirrors)),
        }
    }

    /// Comes before the first record of a share group. Does nothing if the catalog has format 8.
    pub async fn enter_format_8(&self) -> Result<(), ControlError> {
        match self.enter(Format::ShareGroups, Feature::ShareGroups).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(refusal(ResponseError::UnsupportedVersion, "share groups", Format::ShareGroups)),
            // Members of groups retry this error, but not those of the catalog.
            Err(error) => Err(ControlError { code: ResponseError::CoordinatorNotAvailable, ..error }),
        }
    }

    /// False if a broker does not support the format.
    async fn enter(&self, format: Format, feature: Feature) -> Result<bool, ControlError> {
        let is_entered = || format.is_entered(&self.catalog.image());
        if is_entered() {
            return Ok(true);
        }
        if !self.membership.is_active(feature) {
            let is_due = |image: &CatalogImage| !format.is_entered(image) && !format.is_requested(image);
            self.store(|image| is_due(image).then(|| format.request(true)).into_iter().collect()).await?;
            self.wait_for_feature(feature).await;
        }
        let is_active = self.membership.is_active(feature);
        let switch = self.catalog.change(|image| {
            let switches = is_active && !format.is_entered(image);
            let withdrawal = format.is_requested(image).then(|| format.request(false));
            Ok::<_, Infallible>((switches.then(|| format.record()).into_iter().chain(withdrawal).collect(), switches))
        });
        if switch.await.map_err(|ChangeError::Catalog(error)| ControlError::from(error))? {
            tracing::info!(format = format as u8, "cluster switched format");
        }
        Ok(is_entered())
    }

    async fn store(&self, records: impl Fn(&CatalogImage) -> Vec<CatalogRecord>) -> Result<(), ControlError> {
        let stored = self.catalog.change(|image| Ok::<_, Infallible>((records(image), ()))).await;
        stored.map_err(|ChangeError::Catalog(error)| error.into())
    }
}

fn refusal(code: ResponseError, subject: &str, format: Format) -> ControlError {
    let reason = format!(
        "{subject} need a release with format {} on all brokers; see `lockgate cluster status`, finish the upgrade and try again",
        format as u8
    );
    ControlError { code, reason }
}
