//! Resource identities and list resources, for the objects of a cluster and of Kafka Connect.
//!
//! A list gives `terraform query` the import ids of all objects of one type. For a cluster, those are the objects that
//! `lockgate export terraform` writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use lockgate_client::admin::{AclScope, QuotaEntity};
use lockgate_client::export::{self, ExportFile};
use lockgate_client::{Admin, Error};
use lockgate_tfplugin::{Attribute, Diagnostic, ListResource, Listing, Type, Value};
use tonic::async_trait;

use self::IdentityAttribute::{Optional, Required};
use crate::data_sources::connection_for_query;
use crate::resources::{connector_names, quota};
use crate::session::Session;

/// The name of an attribute of an identity, and whether an import has to set it.
#[derive(Clone, Copy)]
enum IdentityAttribute {
    Required(&'static str),
    Optional(&'static str),
}

impl IdentityAttribute {
    fn name(self) -> &'static str {
        match self {
            Required(name) | Optional(name) => name,
        }
    }
}

/// Each resource type, with the attributes of its identity.
const IDENTITIES: [(&str, &[IdentityAttribute]); 10] = [
    ("lockgate_topic", &[Required("name")]),
    (
        "lockgate_acl",
        &[
            Required("principal"),
            Optional("host"),
            Optional("permission"),
            Required("resource_type"),
            Required("resource_name"),
            Optional("pattern_type"),
        ],
    ),
    ("lockgate_user", &[Required("username")]),
    ("lockgate_quota", &[Optional("user"), Optional("client_id"), Optional("ip")]),
    // A cluster has only one of these. An identity needs an attribute, so it has an `id` that is always "cluster".
    ("lockgate_cluster_config", &[Required("id")]),
    ("lockgate_group_config", &[Required("group")]),
    ("lockgate_schema", &[Required("subject")]),
    ("lockgate_mirror", &[Required("name")]),
    ("lockgate_namespace", &[Required("prefix")]),
    ("lockgate_connector", &[Required("name")]),
];

pub(crate) fn lists(session: &Session) -> Vec<Arc<dyn ListResource>> {
    let mut lists: Vec<Arc<dyn ListResource>> = Vec::new();
    for (type_name, identity) in IDENTITIES {
        lists.push(Arc::new(ExportList { session: session.clone(), type_name, identity }));
    }
    lists
}

/// The identity and the list resource of one resource type.
struct ExportList {
    session: Session,
    type_name: &'static str,
    identity: &'static [IdentityAttribute],
}

#[async_trait]
impl ListResource for ExportList {
    fn type_name(&self) -> &'static str {
        self.type_name
    }

    fn identity_attributes(&self) -> Vec<Attribute> {
        self.identity
            .iter()
            .map(|attribute| match *attribute {
                Optional(name) => Attribute::optional(name, Type::String, "As in the resource."),
                Required(name) => Attribute::required(name, Type::String, "As in the resource."),
            })
            .collect()
    }

    fn identity(&self, state: &Value) -> Value {
        Value::object(self.identity.iter().map(|attribute| match attribute.name() {
            // Only `lockgate_cluster_config` is identified by `id`, whose value is fixed.
            "id" => ("id", "cluster".into()),
            name => (name, state.attr(name).clone()),
        }))
    }

    async fn import_id(&self, identity: &Value) -> Result<String, Diagnostic> {
        let text = |name| identity.attr(name).as_str();
        match self.type_name {
            "lockgate_acl" => self.acl_id(identity).await,
            "lockgate_quota" => {
                // `quota::import_id::name` reads `<default>` as the default entity, and any other text as a name.
                let entity = QuotaEntity {
                    user: text("user").map(quota::import_id::name),
                    client_id: text("client_id").map(quota::import_id::name),
                    ip: text("ip").map(quota::import_id::name),
                };
                Ok(export::quota_import_id(&entity))
            }
            _ => {
                let attribute_name = self.identity[0].name();
                Ok(text(attribute_name).unwrap_or_default().to_owned())
            }
        }
    }

    async fn list(&self) -> Result<Listing, Diagnostic> {
        if self.type_name == "lockgate_connector" {
            self.list_connectors().await
        } else {
            self.list_cluster_objects().await
        }
    }
}

impl ExportList {
    fn subject(&self) -> String {
        format!("the list of {}", self.type_name)
    }

    fn read_error(&self, problem: String) -> Diagnostic {
        Diagnostic::error(format!("Could not read {}", self.subject()), problem)
    }

    async fn list_connectors(&self) -> Result<Listing, Diagnostic> {
        let names = connector_names(&self.session).await.map_err(|problem| self.read_error(problem))?;
        Ok(Listing { import_ids: names, omission_warning: None })
    }

    async fn list_cluster_objects(&self) -> Result<Listing, Diagnostic> {
        let subject = self.subject();
        let connection = connection_for_query(&self.session, &subject).await?;
        // Only the in-memory cluster of the tests has no client.
        let Some(admin) = connection.admin.client() else { return Ok(Listing::default()) };
        let file = self.export(admin).await.map_err(|error| self.read_error(error.to_string()))?;
        let Some(file) = file else { return Ok(Listing::default()) };

        let notes: Vec<_> = file.left_out.iter().map(|note| export::one_line(note)).collect();
        let omission_warning = if notes.is_empty() {
            None
        } else {
            Some(Diagnostic::warning(format!("Not in {subject}"), notes.join("\n")))
        };

        let blocks = file.blocks.into_iter().filter(|block| block.kind == self.type_name);
        Ok(Listing { import_ids: blocks.map(|block| block.id).collect(), omission_warning })
    }

    /// Exports the file that has the objects of this type. Returns `None` for schemas if the cluster has no registry.
    async fn export(&self, admin: &Admin) -> Result<Option<ExportFile>, Error> {
        let file = match self.type_name {
            "lockgate_topic" => export::export_topics(admin).await?,
            "lockgate_acl" => export::export_acls(admin).await?,
            "lockgate_user" => export::export_users(admin).await?,
            "lockgate_quota" => export::export_quotas(admin).await?,
            "lockgate_mirror" => export::export_mirrors(admin).await?,
            "lockgate_namespace" => export::export_namespaces(admin).await?,
            "lockgate_schema" => return export::export_schemas(&admin.schema_registry()).await,
            // `lockgate_cluster_config` and `lockgate_group_config` share one file.
            _ => export::export_configs(admin).await?,
        };
        Ok(Some(file))
    }

    /// Builds an ACL's import id, with all operations that the cluster has for the identity.
    async fn acl_id(&self, identity: &Value) -> Result<String, Diagnostic> {
        let failed = |detail: String| Diagnostic::error("Could not import the ACL", detail);

        let scope = acl_scope(identity).map_err(failed)?;

        let connection = connection_for_query(&self.session, "the ACLs").await?;
        let operations = connection.admin.acl_operations(&scope).await.map_err(|error| failed(error.to_string()))?;
        if operations.is_empty() {
            return Err(failed("The cluster has no ACL with this identity.".to_owned()));
        }
        Ok(scope.import_id(&BTreeSet::from_iter(operations)))
    }
}

fn acl_scope(identity: &Value) -> Result<AclScope, String> {
    let part = |name, default| identity.attr(name).as_str().unwrap_or(default);
    Ok(AclScope {
        principal: part("principal", "").to_owned(),
        host: part("host", "*").to_owned(),
        permission: part("permission", "Allow").parse()?,
        resource_type: part("resource_type", "").parse()?,
        resource_name: part("resource_name", "").to_owned(),
        pattern_type: part("pattern_type", "Literal").parse()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity_with_type(resource_type: &str) -> Value {
        Value::object([
            ("principal", "User:a|b%".into()),
            ("resource_type", resource_type.into()),
            ("resource_name", "orders".into()),
        ])
    }

    #[test]
    fn identity_of_an_acl_gets_the_defaults_of_the_resource() {
        let scope = acl_scope(&identity_with_type("TOPIC")).expect("a valid identity");
        let id = scope.import_id(&BTreeSet::from([lockgate_client::admin::AclOperation::Read]));
        assert_eq!(id, "User:a%7Cb%25|*|Read|Allow|Topic|orders|Literal");
    }

    #[test]
    fn error_names_the_invalid_part_of_an_identity() {
        let error = acl_scope(&identity_with_type("Queue")).expect_err("an unknown type");
        assert!(error.starts_with("\"Queue\" is not a resource type"), "{error}");
    }
}
