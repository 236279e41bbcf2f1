//! Switches to format 7 at its first use, so that a cluster that does not use it can still be downgraded.
//!
//! In a cluster, a request in the catalog makes every broker want the feature. Brokers of earlier releases never do.

use std::convert::Infallible;

use kafka_protocol::ResponseError;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_cluster_state::Feature;

use super::{ClusterServices, ControlError};

impl ClusterServices {
    /// Comes before the first record of format 7. Does nothing if the catalog has that format.
    pub async fn enter_format_7(&self) -> Result<(), ControlError> {
        if self.catalog.image().has_format_7 {
            return Ok(());
        }
        if !self.membership.is_active(Feature::Mirrors) {
            let request = |image: &CatalogImage| (!image.has_format_7).then(|| CatalogRecord::format_7_request(true));
            self.store(|image| request(image).into_iter().collect()).await?;
            self.wait_for_feature(Feature::Mirrors).await;
        }
        let is_active = self.membership.is_active(Feature::Mirrors);
        let had_format = self.catalog.image().has_format_7;
        self.store(|image| {
            let switch = (is_active && !image.has_format_7).then_some(CatalogRecord::Format7);
            let withdrawal = image.is_format_7_requested.then(|| CatalogRecord::format_7_request(false));
            switch.into_iter().chain(withdrawal).collect()
        })
        .await?;
        if !self.catalog.image().has_format_7 {
            let reason = "mirrors and restorable topics need a release with format 7 on all brokers; \
                          see `lockgate cluster status`, finish the upgrade and try again";
            return Err(ControlError { code: ResponseError::InvalidRequest, reason: reason.to_owned() });
        }
        if !had_format {
            tracing::info!(format = 7, "cluster switched format");
        }
        Ok(())
    }

    async fn store(&self, records: impl Fn(&CatalogImage) -> Vec<CatalogRecord>) -> Result<(), ControlError> {
        let stored = self.catalog.change(|image| Ok::<_, Infallible>((records(image), ()))).await;
        stored.map_err(|ChangeError::Catalog(error)| error.into())
    }
}
