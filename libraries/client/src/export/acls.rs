//! Exports ACLs to `acls.tf`. All operations of a principal on a resource pattern are one Terraform resource.

use std::collections::{BTreeMap, BTreeSet};

use crate::Admin;
use crate::admin::{Acl, AclFilter, AclOperation, AclPatternType, AclPermission, AclResourceType, AclScope};
use lockgate_common::hcl::labels;
use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc};

use super::page::{ExportFile, ExportedResource};
use crate::Result;

const FILE: &str = "acls.tf";
const RESOURCE_TYPE: &str = "lockgate_acl";
const WILDCARD: &str = "*";
const CLUSTER_RESOURCE_NAME: &str = "kafka-cluster";

pub async fn export_acls(admin: &Admin) -> Result<ExportFile> {
    let mut export = ExportFile::new(FILE, "the ACLs");
    let response = admin.list_acls_of_all_kinds(&AclFilter::default()).await;
    let Some((mut acls, unknown_acls)) = export.value_or_note("the ACLs", response)? else { return Ok(export) };
    // Mirrors create and delete the ACLs of their logins themselves.
    acls.retain(|acl| !lockgate_common::names::is_mirror_principal(&acl.principal));

    for acl in &unknown_acls {
        export.left_out.push(format!("an ACL of a kind that the provider does not support: {acl}."));
    }
    add_acls(&mut export, acls);
    Ok(export)
}

/// Adds one resource for each scope, or a note if it cannot be exported.
fn add_acls(export: &mut ExportFile, acls: Vec<Acl>) {
    let mut scopes: BTreeMap<AclScope, BTreeSet<AclOperation>> = BTreeMap::new();
    for acl in acls {
        scopes.entry(AclScope::from(&acl)).or_default().insert(acl.operation);
    }

    let mut supported_scopes = BTreeMap::new();
    for (scope, operations) in scopes {
        if let Some(problem) = export_problem(&scope) {
            export.left_out.push(format!("ACLs of {:?} on {:?}: {problem}.", scope.principal, scope.resource_name));
        } else {
            supported_scopes.insert(scope, operations);
        }
    }

    let label_texts: Vec<_> = supported_scopes.keys().map(label_text).collect();
    for ((scope, operations), label) in supported_scopes.into_iter().zip(labels(&label_texts)) {
        let id = scope.import_id(&operations);
        let block = HclBlock::resource(RESOURCE_TYPE, &label, attributes(scope, &operations));
        export.blocks.push(ExportedResource { kind: RESOURCE_TYPE, label, id, block });
    }
}

/// Why the provider does not support ACLs with this scope. `None` if it does.
fn export_problem(scope: &AclScope) -> Option<&'static str> {
    let AclScope { principal, resource_name, host, .. } = scope;
    let has_type_and_name = principal.split_once(':').is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty());
    // Terraform converts all strings to Unicode's normal form NFC.
    let is_normalized = is_nfc(principal) && is_nfc(resource_name) && is_nfc(host);

    if !has_type_and_name {
        Some("the principal has no type and name")
    } else if resource_name.is_empty() || host.is_empty() {
        Some("the name or the host is empty")
    } else if scope.resource_type == AclResourceType::Cluster && resource_name != CLUSTER_RESOURCE_NAME {
        Some("the provider requires the cluster name kafka-cluster")
    } else if !is_normalized {
        Some("Terraform would change the name (NFC)")
    } else {
        None
    }
}

/// The attributes that differ from the provider's defaults.
fn attributes(scope: AclScope, operations: &BTreeSet<AclOperation>) -> Vec<(&'static str, HclExpression)> {
    let text = |text: &str| HclExpression::Text(text.to_owned());
    let mut attributes = vec![("principal", text(&scope.principal))];
    if scope.host != WILDCARD {
        attributes.push(("host", text(&scope.host)));
    }

    attributes.push(("resource_type", text(scope.resource_type.name())));
    attributes.push(("resource_name", text(&scope.resource_name)));
    if scope.pattern_type != AclPatternType::Literal {
        attributes.push(("pattern_type", text(scope.pattern_type.name())));
    }

    let operations = operations.iter().map(|operation| operation.name().to_owned());
    attributes.push(("operations", HclExpression::Texts(operations.collect())));
    if scope.permission != AclPermission::Allow {
        attributes.push(("permission", text(scope.permission.name())));
    }
    attributes
}

/// Text for the resource's label: `alice topic orders`, `everyone deny group app prefixed`.
fn label_text(scope: &AclScope) -> String {
    let mut words = match scope.principal.split_once(':') {
        Some(("User", WILDCARD)) => vec!["everyone".to_owned()],
        Some(("User", user)) => vec![user.to_owned()],
        _ => vec![scope.principal.clone()],
    };
    if scope.host != WILDCARD {
        words.extend(["from".to_owned(), scope.host.clone()]);
    }
    if scope.permission == AclPermission::Deny {
        words.push("deny".to_owned());
    }

    let resource_type = match scope.resource_type {
        AclResourceType::Topic => "topic",
        AclResourceType::Group => "group",
        AclResourceType::Cluster => "cluster",
        AclResourceType::TransactionalId => "transactional_id",
        AclResourceType::DelegationToken => "delegation_token",
        AclResourceType::User => "user",
        AclResourceType::Subject => "subject",
    };
    words.push(resource_type.to_owned());

    // There is only one cluster, so its name is omitted.
    if scope.resource_type != AclResourceType::Cluster {
        let name = if scope.resource_name == WILDCARD { "any" } else { &scope.resource_name };
        words.push(name.to_owned());
    }
    if scope.pattern_type == AclPatternType::Prefixed {
        words.push("prefixed".to_owned());
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(principal: &str, name: &str, operation: AclOperation) -> Acl {
        Acl {
            resource_type: AclResourceType::Topic,
            resource_name: name.into(),
            pattern_type: AclPatternType::Literal,
            principal: principal.into(),
            host: WILDCARD.into(),
            operation,
            permission: AclPermission::Allow,
        }
    }

    fn filled(acls: Vec<Acl>) -> ExportFile {
        let mut page = ExportFile::new(FILE, "ACLs");
        add_acls(&mut page, acls);
        page
    }

    #[test]
    fn export_groups_operations_of_scope() {
        let read = acl("User:alice", "orders", AclOperation::Read);
        let deny = Acl { permission: AclPermission::Deny, host: "10.0.0.1".into(), ..read.clone() };
        let page = filled(vec![deny, acl("User:alice", "orders", AclOperation::Describe), read]);
        let blocks = page.blocks.iter().map(|exported| exported.block.to_string()).collect::<String>();
        let wanted = r#"resource "lockgate_acl" "alice_topic_orders" {
  principal     = "User:alice"
  resource_type = "Topic"
  resource_name = "orders"
  operations    = ["Read", "Describe"]
}
resource "lockgate_acl" "alice_from_10_0_0_1_deny_topic_orders" {
  principal     = "User:alice"
  host          = "10.0.0.1"
  resource_type = "Topic"
  resource_name = "orders"
  operations    = ["Read"]
  permission    = "Deny"
}
"#;
        assert_eq!(blocks, wanted);
        let ids: Vec<_> = page.blocks.iter().map(|exported| exported.id.as_str()).collect();
        assert_eq!(
            ids,
            [
                "User:alice|*|Read,Describe|Allow|Topic|orders|Literal",
                "User:alice|10.0.0.1|Read|Deny|Topic|orders|Literal"
            ]
        );
    }

    #[test]
    fn export_escapes_special_characters_in_labels_and_ids() {
        let mut prefixed = acl("User:*", "a|b%", AclOperation::All);
        prefixed.pattern_type = AclPatternType::Prefixed;
        let mut cluster = acl("Group:ops", "kafka-cluster", AclOperation::Create);
        cluster.resource_type = AclResourceType::Cluster;
        let page = filled(vec![cluster, prefixed, acl("User:b", WILDCARD, AclOperation::Read)]);
        let labels: Vec<_> = page.blocks.iter().map(|exported| exported.label.as_str()).collect();
        assert_eq!(labels, ["Group_ops_cluster", "everyone_topic_a_b_prefixed", "b_topic_any"]);
        assert_eq!(page.blocks[1].id, "User:*|*|All|Allow|Topic|a%7Cb%25|Prefixed");
    }

    #[test]
    fn export_reports_unsupported_acls() {
        let page = filled(vec![acl("alice", "t", AclOperation::Read), acl("User:e\u{301}", "t", AclOperation::Read)]);
        assert!(page.blocks.is_empty());
        assert!(page.left_out[0].contains("NFC") && page.left_out[1].contains("no type"), "{:?}", page.left_out);
    }
}
