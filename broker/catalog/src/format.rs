//! The catalog's record of the cluster's [`Format`].

use std::convert::Infallible;

use futures_util::future::BoxFuture;
use lockgate_common::format::Format;

use super::{Catalog, CatalogError, CatalogImage, CatalogRecord, ChangeError};

impl CatalogRecord {
    /// The record that raises the catalog to a format. A broker that lacks the format cannot read past this record.
    pub fn format(format: Format) -> Self {
        match format {
            Format::DataObjects => Self::Format5,
            Format::PartitionMoves => Self::Format6,
            Format::Mirrors => Self::Format7,
            Format::ShareGroups => Self::Format8,
            Format::StreamsGroups => Self::Format9,
            Format::Backups => Self::Format10,
            Format::Namespaces => Self::Format11,
            Format::JournalLosses => Self::Format12,
        }
    }
}

/// Whether this is one of the hidden broker configs with which catalogs have recorded the activation of single features. They have
/// no meaning, and the next snapshot drops them.
pub(crate) fn is_obsolete_config(name: &str) -> bool {
    name == "lockgate.features.finalized" || (name.starts_with("lockgate.") && name.ends_with(".requested"))
}

impl CatalogImage {
    /// Whether stored data may use what this format adds.
    pub fn has_format(&self, format: Format) -> bool {
        format.number() <= self.format
    }

    /// The names of the formats that the catalog has not reached.
    pub fn missing_formats(&self) -> Vec<String> {
        let missing = Format::ALL.iter().filter(|format| !self.has_format(**format));
        missing.map(|format| format.name().to_owned()).collect()
    }

    pub(crate) fn format_snapshot(&self) -> impl Iterator<Item = CatalogRecord> {
        Format::ALL.iter().copied().filter(|format| self.has_format(*format)).map(CatalogRecord::format)
    }
}

impl Catalog {
    pub fn raise_format(&self, format: Format) -> BoxFuture<'_, Result<(), CatalogError>> {
        Box::pin(async move { self.raise_format_if(format, |_image| true).await })
    }

    /// Like [`Self::raise_format`], but only if the image on which the change is based meets a condition.
    pub async fn raise_format_if(
        &self,
        format: Format,
        condition: impl Fn(&CatalogImage) -> bool + Send + Sync,
    ) -> Result<(), CatalogError> {
        let is_due = |image: &CatalogImage| !image.has_format(format) && condition(image);
        if !is_due(&self.image()) {
            return Ok(());
        }

        let change = self.change(|image| {
            let mut records = Vec::new();
            if is_due(image) {
                records.push(CatalogRecord::format(format));
            }
            let is_raised = !records.is_empty();
            Ok::<_, Infallible>((records, is_raised))
        });
        let is_raised = change.await.map_err(|ChangeError::Catalog(error)| error)?;

        if is_raised {
            tracing::info!(format = format.number(), "format raised");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::memory_log::MemoryCatalogLog;

    fn from_snapshot(image: &CatalogImage) -> CatalogImage {
        let mut copy = CatalogImage::default();
        for record in &image.snapshot() {
            copy.apply(record);
        }
        copy
    }

    #[test]
    fn stored_requests_for_features_are_dropped() {
        let mut image = CatalogImage::default();
        for name in [
            "lockgate.format.7.requested",
            "lockgate.format.11.requested",
            "lockgate.group.acls.requested",
            "lockgate.auto.acknowledge.requested",
            "lockgate.features.finalized",
        ] {
            image.apply(&CatalogRecord::BrokerConfig { name: name.to_owned(), value: Some("12".to_owned()) });
        }
        assert_eq!(image, CatalogImage::default());
    }

    #[tokio::test]
    async fn format_rises_once_and_never_falls() {
        let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.unwrap();
        catalog.raise_format_if(Format::BASE, |_| false).await.unwrap();
        assert_eq!(catalog.image().version, 0);

        for format in [Format::BASE, Format::BASE, Format::Mirrors] {
            catalog.raise_format(format).await.unwrap();
            assert_eq!((catalog.image().format, catalog.image().version), (Format::BASE.number(), 1));
        }
    }

    /// Catalogs contain this text.
    #[test]
    fn journal_loss_format_never_changes_and_it_stays_until_it_is_dismissed() {
        let text = json!({
            "type": "journal-loss", "shard": 2, "epoch": 7, "accepted_ms": 9, "members": ["b:9094"], "had_copy": true
        });
        let record: CatalogRecord = serde_json::from_value(text.clone()).unwrap();
        assert_eq!(json!(record), text);

        let mut image = CatalogImage::default();
        image.apply(&record);
        image.apply(&record);
        assert_eq!(from_snapshot(&image).journal_losses.len(), 1);
        image.apply(&serde_json::from_value(json!({"type": "journal-losses-dismissed"})).unwrap());
        assert_eq!(from_snapshot(&image).journal_losses, []);
    }

    #[test]
    fn every_format_has_its_record() {
        for &format in Format::ALL {
            let mut image = CatalogImage::default();
            let record = CatalogRecord::format(format);
            image.apply(&record);
            assert_eq!(json!(record), json!({"type": format!("format-{}", format.number())}));
            assert_eq!(from_snapshot(&image).format, format.number());
        }
    }
}
