//! Exports the configs of all brokers and of groups to `configs.tf`.

use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc, labels};

use super::page::{ExportFile, ExportedResource};
use super::topics::own_configs;
use crate::admin::{ConfigEntry, ConfigResource, ConfigSource, DESCRIBE_BATCH_SIZE};
use crate::{Admin, Result};

pub async fn export_configs(admin: &Admin) -> Result<ExportFile> {
    let mut page =
        ExportFile::new("configs.tf", "the configs that were set at run time for all brokers and for groups");
    let groups = admin.list_configured_groups().await;
    let groups = page.value_or_note("the configs of groups", groups)?.unwrap_or_default();

    let mut labels = labels(&groups).into_iter();
    let mut all: Vec<_> = groups.into_iter().map(ConfigResource::Group).collect();
    all.push(ConfigResource::Broker(None));

    for resources in all.chunks(DESCRIBE_BATCH_SIZE) {
        let mut described = admin.describe_config_values(resources).await?;
        // The labels are in the order of the request.
        described.sort_by_key(|(resource, _)| resources.iter().position(|asked| asked == resource));

        for (resource, entries) in described {
            let group_label = if matches!(resource, ConfigResource::Group(_)) { labels.next() } else { None };
            if let Some(entries) = page.value_or_note(&format!("the configs of {resource}"), entries)? {
                add_resource(&mut page, &resource, group_label, entries);
            }
        }
    }
    Ok(page)
}

/// Adds the resource for a group or for all brokers, if it has configs of its own.
fn add_resource(
    page: &mut ExportFile,
    resource: &ConfigResource,
    group_label: Option<String>,
    entries: Vec<ConfigEntry>,
) {
    let (kind, source, id) = match resource {
        ConfigResource::Group(id) => ("lockgate_group_config", ConfigSource::Group, id.as_str()),
        _ => ("lockgate_cluster_config", ConfigSource::AllBrokers, "cluster"),
    };

    let config = own_configs(resource, source, entries, &mut page.left_out);
    if !is_nfc(id) {
        page.left_out.push(format!("the configs of {resource}: Terraform would change the name (NFC)."));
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
    page.blocks.push(ExportedResource { kind, label, id: id.to_owned(), block });
}
