//! *Masks* `min.insync.replicas`: clients are told that it is 1, while the configured value stays stored.
//!
//! Metadata responses show one replica, so with a higher value, tools would report every partition as under-replicated.

use std::convert::Infallible;

use crate::{Catalog, CatalogError, CatalogImage, CatalogRecord, ChangeError};

/// The name of the topic config, and of the broker config with its default.
const NAME: &str = "min.insync.replicas";
/// The value that clients get instead of the configured one.
pub const MASKED_VALUE: &str = "1";
/// The synonym with the configured value, for tools that compare it with their own.
pub const CONFIGURED_SYNONYM: &str = "configured.min.insync.replicas";
/// Marks a cluster that was created with masking. It is stored as a broker config, because earlier releases keep and
/// ignore unknown ones, and refuse unknown kinds of records.
const MARKER: &str = "lockgate.mask.min.insync.replicas";

/// Makes masking the default of a catalog that has never been changed. Other catalogs keep their default.
pub async fn mask_in_new_catalog(catalog: &Catalog) -> Result<(), CatalogError> {
    let change = catalog.change(|image| {
        let mut records = Vec::new();
        if image.version == 0 {
            records.push(CatalogRecord::BrokerConfig { name: MARKER.to_owned(), value: Some("true".to_owned()) });
        }
        Ok::<_, Infallible>((records, ()))
    });
    change.await.map_err(|ChangeError::Catalog(error)| error)
}

/// Whether clients get [`MASKED_VALUE`] for a config with this value.
///
/// `setting` is `mask_min_insync_replicas` from the config file. If it is not set, only a cluster that was created with
/// masking masks the value.
pub fn is_masked(name: &str, value: &str, setting: Option<bool>, image: &CatalogImage) -> bool {
    if name != NAME || value == MASKED_VALUE {
        return false;
    }
    setting.unwrap_or_else(|| image.broker_configs.contains_key(MARKER))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_log::MemoryCatalogLog;

    #[tokio::test]
    async fn only_a_new_catalog_masks_by_default() {
        for is_new in [true, false] {
            let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty catalog");
            if !is_new {
                let earlier =
                    catalog.change(|_| Ok::<_, Infallible>((vec![CatalogRecord::ProducerIds { next: 1 }], ())));
                earlier.await.expect("a change");
            }
            for _start in 0..2 {
                mask_in_new_catalog(&catalog).await.expect("stored");
                let masked =
                    [None, Some(true), Some(false)].map(|setting| is_masked(NAME, "2", setting, &catalog.image()));
                assert_eq!(masked, [is_new, true, false]);
            }
            assert!(!is_masked("retention.ms", "2", Some(true), &catalog.image()));
        }
    }
}
