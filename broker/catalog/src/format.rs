//! The formats that a cluster enters at their first use, so that a cluster that does not use them can still be downgraded.

use super::{CatalogImage, CatalogRecord};

/// These ask all brokers to activate a format. They are stored as broker configs that no request shows, which earlier releases keep.
pub(crate) const FORMAT_7_REQUEST: &str = "lockgate.format.7.requested";
pub(crate) const FORMAT_8_REQUEST: &str = "lockgate.format.8.requested";

/// A format includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Mirrors = 7,
    ShareGroups = 8,
}

impl Format {
    pub fn is_entered(self, image: &CatalogImage) -> bool {
        match self {
            Self::Mirrors => image.has_format_7,
            Self::ShareGroups => image.has_format_8,
        }
    }

    pub fn is_requested(self, image: &CatalogImage) -> bool {
        match self {
            Self::Mirrors => image.is_format_7_requested,
            Self::ShareGroups => image.is_format_8_requested,
        }
    }

    /// The record that enters the format. Earlier releases stop at it.
    pub fn record(self) -> CatalogRecord {
        match self {
            Self::Mirrors => CatalogRecord::Format7,
            Self::ShareGroups => CatalogRecord::Format8,
        }
    }

    /// The record that sets or withdraws the request for the format.
    pub fn request(self, is_requested: bool) -> CatalogRecord {
        let name = match self {
            Self::Mirrors => FORMAT_7_REQUEST,
            Self::ShareGroups => FORMAT_8_REQUEST,
        };
        CatalogRecord::BrokerConfig { name: name.to_owned(), value: is_requested.then(|| "true".to_owned()) }
    }
}

impl CatalogImage {
    pub(crate) fn format_snapshot(&self) -> impl Iterator<Item = CatalogRecord> {
        let records = [Format::Mirrors, Format::ShareGroups].into_iter().flat_map(|format| {
            [format.is_entered(self).then(|| format.record()), format.is_requested(self).then(|| format.request(true))]
        });
        records.flatten()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn from_snapshot(image: &CatalogImage) -> CatalogImage {
        let mut copy = CatalogImage::default();
        image.snapshot().iter().for_each(|record| copy.apply(record));
        copy
    }

    #[test]
    fn request_is_a_record_of_earlier_releases_and_format_8_includes_the_earlier_formats() {
        let mut image = CatalogImage::default();
        image.apply(&Format::ShareGroups.request(true));
        assert_eq!(json!(Format::ShareGroups.request(true))["type"], "broker-config");
        let mut image = from_snapshot(&image);
        assert!(image.is_format_8_requested && image.broker_configs.is_empty() && !image.has_format_8);

        image.apply(&Format::ShareGroups.record());
        image.apply(&Format::ShareGroups.request(false));
        assert_eq!(json!(CatalogRecord::Format8), json!({"type": "format-8"}));
        let image = from_snapshot(&image);
        assert!(image.has_format_5 && image.has_format_6 && image.has_format_7 && image.has_format_8);
        assert!(!image.is_format_8_requested);
    }
}
