//! Tells whether topics may have lz4 frames that Kafka's Java client cannot read.
//!
//! Appends refuse such frames. A catalog that was created under that rule has a marker, so only the topics of a catalog without it
//! can have any.

use std::convert::Infallible;

use super::TopicDefaults;
use crate::{Catalog, CatalogError, CatalogRecord, ChangeError};

/// This name is stored data, and so cannot change.
const MARKER_CONFIG_NAME: &str = "lockgate.mask.min.insync.replicas";

/// Marks a catalog that has never been changed, and so has no topics.
pub async fn mark_new_catalog(catalog: &Catalog) -> Result<(), CatalogError> {
    let change = catalog.change(|image| {
        let mut records = Vec::new();
        if image.version == 0 {
            records.push(CatalogRecord::BrokerConfig {
                name: MARKER_CONFIG_NAME.to_owned(),
                value: Some("true".to_owned()),
            });
        }
        Ok::<_, Infallible>((records, ()))
    });
    change.await.map_err(|ChangeError::Catalog(error)| error)
}

pub(super) fn may_be_stored(defaults: &TopicDefaults) -> bool {
    !defaults.dynamic.contains_key(MARKER_CONFIG_NAME)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::memory_log::MemoryCatalogLog;
    use crate::topic_config::log_config;

    #[tokio::test]
    async fn topics_of_a_new_catalog_have_no_legacy_lz4() {
        for is_new in [true, false] {
            let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty catalog");
            if !is_new {
                let change =
                    catalog.change(|_| Ok::<_, Infallible>((vec![CatalogRecord::ProducerIds { next: 1 }], ())));
                change.await.expect("a change");
            }

            for _start in 0..2 {
                mark_new_catalog(&catalog).await.expect("stored");
                let no_configs = BTreeMap::new();
                let config = log_config(&no_configs, &catalog.image().config_defaults(&no_configs));
                assert_eq!(config.may_have_legacy_lz4, !is_new);
            }
        }
    }
}
