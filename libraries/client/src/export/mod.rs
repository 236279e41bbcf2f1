//! A cluster's objects as resources of the Terraform provider, for `lockgate export terraform` and `terraform query`.

mod acls;
mod configs;
mod mirrors;
mod namespaces;
mod page;
mod quotas;
mod schemas;
mod topics;
mod users;

pub use acls::export_acls;
pub use configs::export_configs;
pub use mirrors::export_mirrors;
pub use namespaces::export_namespaces;
pub use page::{ExportFile, ExportedResource, HEADING, IMPORTS_FILE, imports, one_line};
pub use quotas::{export_quotas, import_id as quota_import_id};
pub use schemas::export_schemas;
pub use topics::export_topics;
pub use users::export_users;
