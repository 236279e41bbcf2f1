//! The catalog's list of journals that an operator has given up.

use std::convert::Infallible;

use lockgate_catalog::{CatalogRecord, ChangeError};
use lockgate_common::format::Format;
use lockgate_extensions::JournalLoss;

use super::ClusterServices;
use crate::control::ControlError;

impl ClusterServices {
    /// Adds a loss to the catalog. Returns false, and changes nothing, while its format would end the way back of an upgrade.
    pub async fn store_journal_loss(&self, loss: &JournalLoss) -> Result<bool, ChangeError<Infallible>> {
        let change = self.catalog.change(|image| {
            let mut records = Vec::new();
            if !image.has_format(Format::JournalLosses) {
                // A loss does not wait for the reports of absent brokers to expire, because only this process would know of it meanwhile.
                if !self.may_raise_format(image, Format::JournalLosses) {
                    return Ok((records, false));
                }
                records.push(CatalogRecord::format(Format::JournalLosses));
            }
            records.push(CatalogRecord::JournalLoss(loss.clone()));
            Ok((records, true))
        });
        change.await
    }

    /// Removes all losses from the catalog, and returns them.
    pub async fn dismiss_journal_losses(&self) -> Result<Vec<JournalLoss>, ControlError> {
        let change = self.catalog.change(|image| {
            let mut records = Vec::new();
            if !image.journal_losses.is_empty() {
                records.push(CatalogRecord::JournalLossesDismissed);
            }
            Ok::<_, ControlError>((records, image.journal_losses.clone()))
        });
        Ok(change.await?)
    }
}
