//! Tells operators about [remembered] defaults of topics.
//!
//! Some topic defaults in a broker's config file decide how long records live. The catalog *remembers* them, so that a file that
//! loses a line does not cause deletions.
//!
//! A remembered default is *in force* while it stands in for such a missing line. A *file* here is a config file's topic defaults.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::slice;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use lockgate_catalog::topic_config::remembered::{self, DefaultsSection, LifetimeConfig};
use lockgate_catalog::{Catalog, CatalogImage};
use lockgate_extensions::RememberedDefault;

use crate::topics::is_internal;

/// Longer lists of topics are split over several lines, because log collectors truncate long lines.
const TOPICS_PER_LOG_LINE: usize = 50;

/// The remembered defaults that apply because one of these files lacks them.
pub fn in_force(image: &CatalogImage, files: &[DefaultsSection]) -> Vec<RememberedDefault> {
    let mut defaults = Vec::new();
    for config in LifetimeConfig::ALL {
        // There is a replacement only if the built-in default would delete more records than the remembered value.
        if let Some(value) = config.replacement(&image.broker_configs)
            && !is_overridden(image, config)
            && files.iter().any(|file| !file.contains_key(config.name()))
        {
            defaults.push(RememberedDefault {
                name: config.name().to_owned(),
                value: value.to_owned(),
                built_in: config.definition().default.to_owned(),
            });
        }
    }
    defaults
}

/// Whether a default was set through the API, which takes precedence over all files.
fn is_overridden(image: &CatalogImage, config: LifetimeConfig) -> bool {
    image.broker_configs.contains_key(config.definition().broker_name)
}

/// Remembers the defaults with which a single broker starts. A failure is only logged: the broker has to start even on a full
/// disk, so that topics can be deleted.
pub fn update_on_single_broker<'a>(catalog: &'a Catalog, file: &'a DefaultsSection) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let files = slice::from_ref(file);
        let mut log = DefaultsLog::default();
        // Observe the catalog before and after the change, so that the second call logs the difference.
        log.observe(&catalog.image(), file);

        let change = catalog.change(|image| Ok::<_, Infallible>((remembered::records(image, files), ())));
        if let Err(error) = change.await {
            tracing::warn!(%error, "topic defaults not remembered: the next start tries again");
        }
        log.observe(&catalog.image(), file);
    })
}

/// Logs each change of the remembered defaults once.
#[derive(Default)]
pub struct DefaultsLog {
    /// The broker configs of the last image, which contain the remembered defaults.
    broker_configs: Arc<BTreeMap<String, String>>,
    /// The defaults that were in force at the last call, and so have been logged.
    in_force: Vec<RememberedDefault>,
}

impl DefaultsLog {
    /// Logs what has changed since the last call. `file` has this broker's own defaults.
    pub fn observe(&mut self, image: &CatalogImage, file: &DefaultsSection) {
        self.warn_of_shortened_defaults(image, file);
        self.broker_configs = image.broker_configs.clone();

        let now_in_force = in_force(image, slice::from_ref(file));
        for default in &now_in_force {
            if !self.in_force.contains(default) {
                tracing::warn!("remembered topic default in force: {default}");
            }
        }
        self.in_force = now_in_force;
    }

    fn warn_of_shortened_defaults(&self, image: &CatalogImage, file: &DefaultsSection) {
        for config in LifetimeConfig::ALL {
            if let Some(before) = config.remembered(&self.broker_configs)
                && let Some(now) = config.remembered(&image.broker_configs)
                && config.is_shorter(now, before)
            {
                for topics in affected_topics(image, file, config).chunks(TOPICS_PER_LOG_LINE) {
                    let name = config.name();
                    let topics = topics.join(", ");
                    tracing::warn!(name, before, now, topics, "topic default shortened: records are deleted sooner");
                }
            }
        }
    }
}

/// The topics that take this config from the files, and whose cleanup policy uses it.
fn affected_topics<'a>(image: &'a CatalogImage, file: &DefaultsSection, config: LifetimeConfig) -> Vec<&'a str> {
    if is_overridden(image, config) {
        return Vec::new();
    }

    let defaults = image.config_defaults(file);
    let mut names = Vec::new();
    for topic in image.topics.values() {
        let policy = topic.log_config(&defaults).cleanup;
        let is_used = match config {
            LifetimeConfig::CleanupPolicy => true,
            LifetimeConfig::RetentionMs | LifetimeConfig::RetentionBytes => policy.delete,
            LifetimeConfig::DeleteRetentionMs | LifetimeConfig::MinCompactionLagMs => policy.compact,
        };
        if is_used && !topic.configs.contains_key(config.name()) && !is_internal(topic.name.as_str()) {
            names.push(topic.name.as_str());
        }
    }
    names
}
