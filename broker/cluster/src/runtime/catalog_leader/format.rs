//! Switches a cluster to a newer *format*: the version of its stored data, which earlier releases refuse to open.
//!
//! Format 5 has data objects, and format 6 partition moves too. A new cluster begins with format 6. An existing one
//! switches to 5 here, and to 6 with its first move of a partition.
//!
//! A switch is written to the catalog first, and then to the header of each shard. Both are needed, because active
//! features are forgotten when all brokers stop: the catalog's record activates the feature again, and the header of
//! shard 0 keeps an earlier release from becoming controller.

use std::convert::Infallible;

use lockgate_catalog::{Catalog, CatalogImage, CatalogRecord};
use lockgate_common::features::Feature;
use lockgate_store_bucket::Shard;

/// The clusters to which a call of [`switch_format`] applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SwitchScope {
    /// Some brokers may lack format 5, so an existing cluster keeps its format.
    NewClusterOnly,
    /// Data objects are active, so all brokers support format 5.
    AnyCluster,
}

/// Switches the format of the catalog if that is due, and then the format of the catalog's shard.
pub(super) async fn switch_format(catalog: &Catalog, shard: &Shard, scope: SwitchScope) -> anyhow::Result<()> {
    if is_due(&catalog.image(), scope) {
        let change = catalog.change(|image| {
            let (record, format) = next_format(image);
            let mut records = vec![record];
            // A new cluster has no release to go back to, so it holds no features back.
            if is_new_cluster(image) {
                records.push(CatalogRecord::finalized(Feature::ALL.len()));
            }
            Ok::<_, Infallible>((records, format))
        });
        let format = change.await.map_err(|error| anyhow::anyhow!("{error}"))?;
        tracing::info!(format, "cluster switched format");
    }

    if catalog.image().has_format(Feature::DataObjects) {
        shard.enable_format(Feature::DataObjects).await?;
    }
    Ok(())
}

/// Returns the record that switches the catalog, and the number of its format.
fn next_format(image: &CatalogImage) -> (CatalogRecord, u32) {
    if is_new_cluster(image) { (CatalogRecord::Format6, 6) } else { (CatalogRecord::Format5, 5) }
}

/// Whether to switch now. A new cluster switches at once, because there is nothing to roll back to.
fn is_due(image: &CatalogImage, scope: SwitchScope) -> bool {
    let has_switched = image.has_format(Feature::DataObjects);
    if has_switched {
        return false;
    }
    scope == SwitchScope::AnyCluster || is_new_cluster(image)
}

/// A cluster is new until it has data shards: before that, no broker has served a client.
fn is_new_cluster(image: &CatalogImage) -> bool {
    image.data_shards == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_cluster_switches_at_once_and_an_existing_one_with_the_feature() {
        let mut image = CatalogImage::default();
        assert!(is_due(&image, SwitchScope::NewClusterOnly));
        assert_eq!(next_format(&image), (CatalogRecord::Format6, 6));
        image.apply(&CatalogRecord::DataShards { count: 4 });
        assert!(!is_due(&image, SwitchScope::NewClusterOnly) && is_due(&image, SwitchScope::AnyCluster));
        assert_eq!(next_format(&image), (CatalogRecord::Format5, 5), "format 6 waits for the first move");
        image.apply(&CatalogRecord::Format5);
        assert!(!is_due(&image, SwitchScope::AnyCluster));
    }
}
