//! `moved` blocks from the resources of Mongey/kafka. Each becomes an import, so no password is taken from the old state.

use lockgate_client::admin::{QuotaEntity, QuotaName};
use lockgate_client::export::quota_import_id;
use lockgate_tfplugin::Diagnostic;
use serde_json::Value;

use crate::resources::acl;

const MOVABLE_FROM_AND_TO: [(&str, &str); 4] = [
    ("kafka_topic", "lockgate_topic"),
    ("kafka_acl", "lockgate_acl"),
    ("kafka_user_scram_credential", "lockgate_user"),
    ("kafka_quota", "lockgate_quota"),
];

/// The required attributes of a `kafka_acl`, in the order of an import id's parts.
const ACL_ATTRIBUTES: [&str; 6] =
    ["acl_principal", "acl_host", "acl_operation", "acl_permission_type", "resource_type", "resource_name"];

/// Builds the import id for a resource of type `target` from the state of one of type `source`.
pub(crate) fn import_id(source: &str, target: &str, state: &Value) -> Result<String, Diagnostic> {
    let refusal = |detail: String| Diagnostic::error(format!("Could not move {source} to {target}"), detail);
    if !MOVABLE_FROM_AND_TO.contains(&(source, target)) {
        let moves = MOVABLE_FROM_AND_TO.map(|(source, target)| format!("{source} to {target}")).join(", ");
        return Err(refusal(format!(
            "The provider moves only these resources of Mongey/kafka: {moves}. Import others."
        )));
    }

    let text = |name: &str| state[name].as_str().filter(|text| !text.is_empty());
    let required =
        |name: &str| text(name).ok_or_else(|| refusal(format!("Its state has no {name}. Import it instead.")));

    match source {
        "kafka_topic" => required("name").map(str::to_owned),
        "kafka_user_scram_credential" => Ok(format!("{}|{}", required("username")?, required("scram_mechanism")?)),
        "kafka_acl" => {
            let mut parts = Vec::new();
            for name in ACL_ATTRIBUTES {
                parts.push(acl::import_id::encode(required(name)?));
            }
            parts.push(text("resource_pattern_type_filter").unwrap_or("Literal").to_owned());
            Ok(parts.join("|"))
        }
        // Only `kafka_quota` is left.
        _ => {
            let entity = quota_entity(required("entity_type")?, text("entity_name"));
            Ok(quota_import_id(&entity))
        }
    }
}

/// Converts the `entity_type` and `entity_name` of a `kafka_quota`. Without a name, it is the default entity of its type.
fn quota_entity(kind: &str, name: Option<&str>) -> QuotaEntity {
    let name = match name {
        Some(name) => QuotaName::Named(name.to_owned()),
        None => QuotaName::Default,
    };

    let mut entity = QuotaEntity { user: None, client_id: None, ip: None };
    match kind {
        "user" => entity.user = Some(name),
        "client-id" => entity.client_id = Some(name),
        "ip" => entity.ip = Some(name),
        _ => {}
    }
    entity
}
