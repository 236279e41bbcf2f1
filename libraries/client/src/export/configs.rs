//! Exports the configs of all brokers and of groups to `configs.tf`.

use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc, labels};

use super::page::{ExportFile, ExportedResource};
use super::topics::own_configs;
use crate::admin::{ConfigEntry, ConfigResource, ConfigSource, DESCRIBE_BATCH_SIZE};
use crate::{Admin, Result};

pub async fn export_configs(admin: &Admin) -> Result<ExportFile> {
    let mut export =
        ExportFile::new("configs.tf", "the configs that were set at run time for all brokers and for groups");
    let response = admin.list_configured_groups().await;
    let groups = export.value_or_note("the configs of groups", response)?.unwrap_or_default();

    let mut group_labels = labels(&groups).into_iter();
    let mut resources: Vec<_> = groups.into_iter().map(ConfigResource::Group).collect();
    resources.push(ConfigResource::ALL_BROKERS);

    for batch in resources.chunks(DESCRIBE_BATCH_SIZE) {
        let mut configs = admin.describe_config_values(batch).await?;
        // The labels are handed out in the order of the request, so the response has to be in that order too.
        configs.sort_by_key(|(resource, _)| batch.iter().position(|requested| requested == resource));

        for (resource, entries) in configs {
            let group_label = if matches!(resource, ConfigResource::Group(_)) { group_labels.next() } else { None };
            if let Some(entries) = export.value_or_note(&format!("the configs of {resource}"), entries)? {
                add_resource(&mut export, &resource, group_label, entries);
            }
        }
    }
    Ok(export)
}

/// Adds the resource for a group or for all brokers, if it has configs of its own. Only a group has a `group_label`.
fn add_resource(
    export: &mut ExportFile,
    resource: &ConfigResource,
    group_label: Option<String>,
    entries: Vec<ConfigEntry>,
) {
    let (kind, source, id) = match resource {
        ConfigResource::Group(id) => ("lockgate_group_config", ConfigSource::Group, id.as_str()),
        _ => ("lockgate_cluster_config", ConfigSource::AllBrokers, "cluster"),
    };

    let config = own_configs(resource, source, entries, &mut export.left_out);
    if !is_nfc(id) {
        export.left_out.push(format!("the configs of {resource}: Terraform would change the name (NFC)."));
        return;
    }
    if config.is_empty() {
        return;
    }

    let mut attributes = Vec::new();
    if group_label.is_some() {
        attributes.push(("group", HclExpression::Text(id.to_owned())));
    }
    attributes.push(("config", HclExpression::Object(config)));

    let label = group_label.unwrap_or_else(|| id.to_owned());
    let block = HclBlock::resource(kind, &label, attributes);
    export.blocks.push(ExportedResource { kind, label, id: id.to_owned(), block });
}
