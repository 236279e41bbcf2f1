//! Exports namespaces to `namespaces.tf`.

use serde_json::json;

use super::page::ExportFile;
use crate::admin::NamespaceRequest;
use crate::{Admin, Result};

pub async fn export_namespaces(admin: &Admin) -> Result<ExportFile> {
    let mut page = ExportFile::new("namespaces.tf", "the namespaces that the user may describe");
    if !admin.is_lockgate().await? {
        return Ok(page);
    }

    let listed = admin.namespaces(&NamespaceRequest::List { prefix: None, with_violations: false }).await;
    let listed = page.value_or_note("the namespaces", listed)?.unwrap_or_default();

    // The resource's attributes have the names of the fields.
    let resources = listed.iter().map(|status| (status.namespace.prefix.clone(), json!(status.namespace)));
    page.add_resources("lockgate_namespace", resources.collect(), &["owners"]);
    Ok(page)
}
