//! Exports topics with their own configs to `topics.tf`.

use std::collections::BTreeMap;

use crate::Admin;
use crate::admin::{CLEANUP_CONFIGS, ConfigEntry, ConfigResource, ConfigSource, DESCRIBE_BATCH_SIZE, Topic};
use lockgate_common::hcl::labels;
use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc, quoted};

use super::page::{ExportFile, ExportedResource};
use crate::Result;

const FILE: &str = "topics.tf";
const RESOURCE_TYPE: &str = "lockgate_topic";
/// A schema registry creates it, and Terraform must not delete or replace it.
const SCHEMAS_TOPIC: &str = "_schemas";

type Configs = BTreeMap<String, Vec<ConfigEntry>>;

pub async fn export_topics(admin: &Admin) -> Result<ExportFile> {
    let mut export =
        ExportFile::new(FILE, "the topics that the user may describe, with the configs that are set on them");
    let response = admin.list_topics().await;
    let Some(topics) = export.value_or_note("the topics", response)? else { return Ok(export) };

    let (internal_topics, mut topics): (Vec<_>, Vec<_>) = topics.into_iter().partition(|topic| topic.internal);
    if !internal_topics.is_empty() {
        let names: Vec<_> = internal_topics.into_iter().map(|topic| topic.name).collect();
        export.left_out.push(format!("internal topics, which every cluster creates itself: {}.", names.join(", ")));
    }
    if let Some(index) = topics.iter().position(|topic| topic.name == SCHEMAS_TOPIC) {
        topics.remove(index);
        export.left_out.push(format!("topic {SCHEMAS_TOPIC}, which belongs to the schema registry."));
    }

    let mut configs = describe_configs(admin, &topics, &mut export).await?;
    // An export of Lockgate is mostly imported again, and its topics have to go on following `[topic_defaults]`.
    if !admin.is_lockgate().await? {
        pin_unexported_defaults(&mut configs);
    }
    export.left_out.extend(unexported_default_notes(&configs));
    add_topics(&mut export, topics, configs);
    Ok(export)
}

/// Whether a topic inherits this cleanup config from the brokers' own configs, and it differs from Kafka's default.
fn is_unexported_cleanup_default(entry: &ConfigEntry) -> bool {
    let is_exported = matches!(entry.source, ConfigSource::Topic | ConfigSource::AllBrokers);
    let differs_from_kafka_default =
        CLEANUP_CONFIGS.iter().any(|config| config.name == entry.name && !entry.has_value(config.kafka_default));
    differs_from_kafka_default && !is_exported
}

/// Exports these configs as the topics' own, so that the topics keep their records as long in another cluster.
fn pin_unexported_defaults(configs: &mut Configs) {
    for entry in configs.values_mut().flatten() {
        if is_unexported_cleanup_default(entry) {
            entry.source = ConfigSource::Topic;
        }
    }
}

/// Notes about the inherited cleanup configs that are not exported, so that the topics would lack them in another cluster.
fn unexported_default_notes(configs: &Configs) -> Vec<String> {
    // The number of topics for each pair of a config's name and value.
    let mut topic_counts = BTreeMap::<_, usize>::new();
    for entry in configs.values().flatten() {
        if is_unexported_cleanup_default(entry) {
            let value = entry.value.as_deref().unwrap_or_default();
            *topic_counts.entry((&entry.name, value)).or_default() += 1;
        }
    }

    let mut notes = Vec::new();
    for ((name, value), count) in topic_counts {
        notes.push(format!(
            "{name}={value}, which {count} topics inherit from the brokers' config; set log.{name} in another cluster."
        ));
    }
    notes
}

/// Reads the topics' configs. A topic whose configs may not be read gets an empty list and a note. A deleted one is omitted.
async fn describe_configs(admin: &Admin, topics: &[Topic], export: &mut ExportFile) -> Result<Configs> {
    let mut configs = Configs::new();
    for batch in topics.chunks(DESCRIBE_BATCH_SIZE) {
        let resources: Vec<_> = batch.iter().map(|topic| ConfigResource::Topic(topic.name.clone())).collect();
        for (resource, result) in admin.describe_config_values(&resources).await? {
            let ConfigResource::Topic(name) = &resource else { continue };
            if result.as_ref().is_err_and(|error| error.is_not_found()) {
                // The topic was deleted after the list was read.
                continue;
            }

            let entries = export.value_or_note(&format!("the configs of {resource}"), result)?;
            configs.insert(name.clone(), entries.unwrap_or_default());
        }
    }
    Ok(configs)
}

/// Adds a resource for each topic. A topic that `configs` lacks has been deleted, and is skipped.
fn add_topics(export: &mut ExportFile, mut topics: Vec<Topic>, mut configs: Configs) {
    topics.retain(|topic| configs.contains_key(&topic.name));
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();

    for (topic, label) in topics.into_iter().zip(labels(&names)) {
        let entries = configs.remove(&topic.name).unwrap_or_default();
        let config =
            own_configs(&ConfigResource::Topic(topic.name.clone()), ConfigSource::Topic, entries, &mut export.left_out);

        let mut attributes = vec![
            ("name", HclExpression::Text(topic.name.clone())),
            ("partitions", HclExpression::Bare(topic.partitions.len().to_string())),
            ("replication_factor", HclExpression::Bare(topic.replication_factor().to_string())),
        ];
        if !config.is_empty() {
            attributes.push(("config", HclExpression::Object(config)));
        }

        let block = HclBlock::resource(RESOURCE_TYPE, &label, attributes);
        export.blocks.push(ExportedResource { kind: RESOURCE_TYPE, label, id: topic.name, block });
    }
}

/// The configs that are set on the resource itself, which are those with this `source`. Adds a note to `left_out` for each
/// one that cannot be exported.
pub(super) fn own_configs(
    resource: &ConfigResource,
    source: ConfigSource,
    entries: Vec<ConfigEntry>,
    left_out: &mut Vec<String>,
) -> Vec<(String, HclExpression)> {
    let own_entries = entries.into_iter().filter(|entry| entry.source == source && !entry.read_only);
    let mut settings = Vec::new();
    for ConfigEntry { name, value, .. } in own_entries {
        match value {
            Some(value) if is_nfc(&value) => settings.push((quoted(&name), HclExpression::Text(value))),
            Some(_) => left_out.push(format!("{name} of {resource}: Terraform would change the value (NFC).")),
            None => left_out.push(format!("{name} of {resource}: the broker does not return the value.")),
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use crate::admin::Partition;

    use super::*;

    fn topic(name: &str, replicas: &[i32]) -> Topic {
        let partition = |index| Partition {
            index,
            leader: 1,
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            in_sync_replicas: replicas.to_vec(),
        };
        Topic { name: name.into(), topic_id: None, internal: false, partitions: vec![partition(0), partition(1)] }
    }

    fn entry(name: &str, value: Option<&str>, source: ConfigSource) -> ConfigEntry {
        ConfigEntry {
            name: name.into(),
            value: value.map(str::to_owned),
            source,
            read_only: false,
            sensitive: value.is_none(),
            synonyms: Vec::new(),
            documentation: None,
            type_code: 0,
        }
    }

    #[test]
    fn retention_from_the_brokers_file_is_written_into_the_topic() {
        let entries = vec![
            entry("retention.ms", Some("-1"), ConfigSource::Default),
            entry("cleanup.policy", Some("delete"), ConfigSource::Default),
        ];
        let mut configs = Configs::from([("a".to_owned(), entries)]);
        pin_unexported_defaults(&mut configs);

        let mut page = ExportFile::new(FILE, "topics");
        add_topics(&mut page, vec![topic("a", &[1])], configs);
        let text = page.blocks[0].block.to_string();
        assert!(text.contains(r#""retention.ms" = "-1""#) && !text.contains("cleanup.policy"), "{text}");
    }

    #[test]
    fn export_writes_own_configs_of_topic_only() {
        let mut page = ExportFile::new(FILE, "topics");
        let entries = vec![
            entry("cleanup.policy", Some("compact"), ConfigSource::Topic),
            entry("retention.ms", Some("5"), ConfigSource::AllBrokers),
            entry("secret", None, ConfigSource::Topic),
            entry("segment.ms", Some("7"), ConfigSource::Default),
        ];
        let configs = Configs::from([("a.b".to_owned(), entries), ("a_b".to_owned(), Vec::new())]);
        // The third topic was deleted in the meantime, so it has no configs.
        add_topics(&mut page, vec![topic("a.b", &[1, 2, 3]), topic("a_b", &[1]), topic("gone", &[1])], configs);
        let text = page.blocks.iter().map(|exported| exported.block.to_string()).collect::<String>();
        let wanted = r#"resource "lockgate_topic" "a_b_2" {
  name               = "a.b"
  partitions         = 2
  replication_factor = 3

  config = {
    "cleanup.policy" = "compact"
  }
}
resource "lockgate_topic" "a_b" {
  name               = "a_b"
  partitions         = 2
  replication_factor = 1
}
"#;
        assert_eq!(text, wanted);
        assert_eq!(page.left_out, ["secret of topic a.b: the broker does not return the value."]);
    }
}
