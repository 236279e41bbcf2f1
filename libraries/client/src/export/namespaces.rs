//! Exports namespaces to `namespaces.tf`.

use serde_json::json;

use super::page::ExportFile;
use crate::admin::NamespaceRequest;
use crate::{Admin, Result};

pub async fn export_namespaces(admin: &Admin) -> Result<ExportFile> {
    let mut export = ExportFile::new("namespaces.tf", "the namespaces that the user may describe");
    if !admin.is_lockgate().await? {
        return Ok(export);
    }

    let response = admin.namespaces(&NamespaceRequest::List { prefix: None, with_violations: false }).await;
    let statuses = export.value_or_note("the namespaces", response)?.unwrap_or_default();

    // The JSON needs no conversion, because the resource's attributes have the same names as the namespace's fields.
    let resources = statuses.iter().map(|status| (status.namespace.prefix.clone(), json!(status.namespace)));
    let kept_when_empty = ["owners"];
    export.add_resources("lockgate_namespace", resources.collect(), &kept_when_empty);
    Ok(export)
}
