//! Protects the schema registry's topic.
//!
//! The topic is *protected* once the catalog notes that the registry has written to it. Clients then cannot delete it, or change
//! it in a way that would lose schemas.

use std::collections::BTreeMap;
use std::time::Duration;

use lockgate_catalog::topic_config::list_items;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_config::Config;

use super::{CLEANUP_POLICY, COMPACT, SCHEMAS_TOPIC};
use crate::Services;
use crate::topics::TopicError;

/// How long a change of the topic waits for the registry to read it.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const READ_RETRY_PAUSE: Duration = Duration::from_millis(100);
const HOW_TO_OVERRIDE: &str = "To do it on purpose, first restart the brokers with `schema_registry.enabled = false`";

fn is_protected(config: &Config, image: &CatalogImage, topic: &Topic) -> bool {
    // `schema_ids.topic` is the catalog's note of the topic that the registry has written to.
    config.schema_registry.enabled && image.schema_ids.topic == Some(topic.id)
}

/// Brings the protection of a topic up to date; call it before [`check_unprotected`]. The topic can have schemas of which the catalog
/// has no note, so the registry may first have to read it and add that note.
pub async fn update_protection(services: &Services, name: &str) -> Result<(), TopicError> {
    let image = services.cluster.catalog.image();
    let is_registry_topic = name == SCHEMAS_TOPIC && services.config.schema_registry.enabled;
    if !is_registry_topic {
        return Ok(());
    }
    let Some(topic) = image.topic(name) else { return Ok(()) };
    if is_protected(&services.config, &image, topic) {
        return Ok(());
    }

    let mut last_error = "timed out".to_owned();
    let retry_until_updated = async {
        while let Err(error) = services.schemas.update_catalog(services).await {
            last_error = error.to_string();
            tokio::time::sleep(READ_RETRY_PAUSE).await;
        }
    };
    let outcome = tokio::time::timeout(READ_TIMEOUT, retry_until_updated).await;

    outcome.map_err(|_| {
        TopicError::Protected(format!(
            "cannot change topic '{name}' before the schema registry has read it ({last_error}); try again. \
             {HOW_TO_OVERRIDE}"
        ))
    })
}

/// Refuses an `action` that would lose schemas, such as "delete".
pub fn check_unprotected(config: &Config, image: &CatalogImage, topic: &Topic, action: &str) -> Result<(), TopicError> {
    if is_protected(config, image, topic) {
        return Err(TopicError::Protected(format!(
            "cannot {action} topic '{}': the schema registry stores its schemas there, and records cannot be decoded without \
             them. {HOW_TO_OVERRIDE}",
            topic.name
        )));
    }
    Ok(())
}

/// Refuses new configs of the protected topic unless its cleanup policy stays exactly `compact`.
pub(crate) fn check_configs(
    config: &Config,
    image: &CatalogImage,
    topic: &Topic,
    configs: &BTreeMap<String, String>,
) -> Result<(), TopicError> {
    let policies = configs.get(CLEANUP_POLICY).map_or("", String::as_str);
    let has_policy = list_items(policies).next().is_some();
    let is_only_compacted = has_policy && list_items(policies).all(|policy| policy == COMPACT);
    if is_only_compacted {
        return Ok(());
    }
    check_unprotected(config, image, topic, "use another cleanup.policy than compact for")
}
