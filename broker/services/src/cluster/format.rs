//! Raises the cluster to the newest [`Format`] after an upgrade, which ends the way back.
//!
//! That happens by itself when all brokers support the format. With the setting `hold_features` the format is *held*: it waits until
//! the operator finalizes the upgrade. Both are known from the reports that brokers store in the catalog.

use lockgate_catalog::{CatalogError, CatalogImage};
use lockgate_cluster_state::BrokerId;
use lockgate_common::format::Format;

use super::ClusterServices;
use crate::control::{ControlError, invalid};

impl ClusterServices {
    /// Raises the format if all brokers support the newest one, and none holds it.
    ///
    /// A broker that has left counts for as long as its report is kept. Otherwise the stop of the last broker that is not upgraded
    /// would end the way back, and a restart of all brokers could lock out those that come up late.
    pub async fn raise_format_after_upgrade(&self) -> Result<(), CatalogError> {
        let raising = self.catalog.raise_format_if(Format::NEWEST, |image| {
            let mut reports = image.broker_settings.reports.values();
            self.may_raise_format(image, Format::NEWEST) && reports.all(|report| report.supports(Format::NEWEST))
        });
        raising.await
    }

    /// The names of the formats that wait for `lockgate cluster finalize`.
    pub fn held_formats(&self) -> Vec<String> {
        let image = self.catalog.image();
        // A single broker raises the format at its start, unless it holds it.
        let is_held = self.membership.is_single_broker() || image.broker_settings.holds_format();
        if is_held { image.missing_formats() } else { Vec::new() }
    }

    /// Raises the format even if it is held. Returns the names of the formats that are new.
    pub async fn finalize(&self) -> Result<Vec<String>, ControlError> {
        let new_formats = self.catalog.image().missing_formats();
        let raising =
            self.catalog.raise_format_if(Format::NEWEST, |image| self.broker_without(image, Format::NEWEST).is_none());
        raising.await?;

        if !self.catalog.image().has_format(Format::NEWEST) {
            let broker = match self.broker_without(&self.catalog.image(), Format::NEWEST) {
                Some(id) => format!("broker {id}"),
                None => "a broker".to_owned(),
            };
            return Err(invalid(format!(
                "cannot finalize: {broker} lacks format {} or is still starting; finish the upgrade first",
                Format::NEWEST.number()
            )));
        }
        Ok(new_formats)
    }

    /// Whether all running brokers support a format, and none holds it.
    pub(super) fn may_raise_format(&self, image: &CatalogImage, format: Format) -> bool {
        let knows_brokers = self.membership.view().is_some_and(|view| !view.brokers.is_empty());
        knows_brokers && self.broker_without(image, format).is_none() && !image.broker_settings.holds_format()
    }

    /// Finds a running broker that has not reported that it supports a format.
    fn broker_without(&self, image: &CatalogImage, format: Format) -> Option<BrokerId> {
        let view = self.membership.view()?;
        for (id, broker) in &view.brokers {
            // A report from before a restart does not count.
            let report = image.broker_settings.report_of(&broker.address, broker.incarnation.0);
            if !report.is_some_and(|report| report.supports(format)) {
                return Some(*id);
            }
        }
        None
    }
}
