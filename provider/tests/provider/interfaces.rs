//! Compares schemas, functions, import ids and environment variables of the provider with the released ones.

use lockgate_interfaces::check;
use lockgate_tfplugin::{Attribute, AttributeShape, Number, Provider, Schema, Value};
use terraform_provider_lockgate::provider::LockgateProvider;

/// Import ids of every supported form.
const IMPORT_IDS: [(&str, &[&str]); 12] = [
    ("lockgate_connector", &["shop"]),
    ("lockgate_namespace", &["payments."]),
    ("lockgate_cluster_config", &["cluster"]),
    ("lockgate_group_config", &["billing", "a|b,c"]),
    ("lockgate_mirror", &["old-cluster"]),
    ("lockgate_rollout", &["4f1c09be77d2"]),
    ("lockgate_schema", &["orders-value", ":.team:a/b.proto"]),
    ("lockgate_topic", &["orders", "a.b_c-d"]),
    ("lockgate_user", &["billing", "billing|SCRAM-SHA-256", "a|b"]),
    (
        "lockgate_quota",
        &["user=billing", "client-id=app", "user=a%2Cb,client-id=<default>", "ip=10.0.0.1", "ip=<default>"],
    ),
    ("lockgate_fleet", &["s3://acme-events/prod,b1=root@10.0.0.1:2222,10.0.0.2", "admin@kafka-1"]),
    (
        "lockgate_acl",
        &[
            "User:billing|*|Describe,Read|Allow|Topic|orders|Literal",
            "User:a%7Cb|10.0.0.1|Write|Deny|TransactionalId|x%25|Prefixed",
            // The form of the Kafka provider by Mongey.
            "User:a|b|*|Read|Allow|Group|c|Literal",
        ],
    ),
];

fn schema(owner: &str, schema: &Schema, found: &mut Vec<String>) {
    found.push(owner.to_owned());
    variables(schema.description(), found);
    attributes(owner, schema.attributes(), found);
}

fn attributes(owner: &str, attributes: &[Attribute], found: &mut Vec<String>) {
    for attribute in attributes {
        let place = format!("{owner}.{}", attribute.name());
        variables(attribute.description(), found);
        if attribute.is_required() {
            found.push(format!("{owner} requires {}", attribute.name()));
        }
        let facts = [
            (!attribute.is_read_only(), "may be set"),
            (!attribute.is_write_only(), "may be read"),
            (!attribute.is_sensitive(), "is shown"),
            (
                owner.starts_with("resource ") && !attribute.is_read_only() && attribute.changes_in_place(),
                "changes without a replacement",
            ),
        ];
        found.extend(facts.iter().filter(|(holds, _)| *holds).map(|(_, fact)| format!("{place} {fact}")));
        found.extend(attribute.default_value().map(|value| format!("{place} defaults to {}", text(value))));
        match attribute.shape() {
            AttributeShape::Plain(kind) => found.push(format!("{place} has the type {}", kind.to_json())),
            AttributeShape::Nested(nesting, nested) => {
                found.push(format!("{place} has attributes ({nesting:?})"));
                self::attributes(&place, nested, found);
            }
        }
        if let Some(stored_name) = attribute.stored_name()
            && !owner.contains('.')
        {
            found.push(format!("{owner}.{stored_name} may be read"));
        }
        found.push(place);
    }
}

/// The environment variables that a description names.
fn variables(description: &str, found: &mut Vec<String>) {
    let words = description.split(|c: char| !c.is_ascii_uppercase() && c != '_');
    found.extend(words.filter(|word| word.starts_with("LOCKGATE_")).map(|word| format!("the variable {word}")));
}

fn text(value: &Value) -> String {
    match value {
        Value::Null | Value::Unknown => format!("{value:?}").to_lowercase(),
        Value::Bool(value) => value.to_string(),
        Value::Number(Number::Int(value)) => value.to_string(),
        Value::Number(Number::Decimal(value)) => value.clone(),
        Value::String(value) => format!("{value:?}"),
        Value::List(values) => format!("[{}]", values.iter().map(text).collect::<Vec<_>>().join(", ")),
        // Null attributes are left out, so that a new attribute changes nothing.
        Value::Map(values) => {
            let set = values.iter().filter(|(_, value)| !value.is_null());
            let set = set.map(|(name, value)| format!("{name} = {}", text(value)));
            format!("{{{}}}", set.collect::<Vec<_>>().join(", "))
        }
    }
}

#[test]
fn schemas_and_functions_have_all_released_interfaces() {
    let provider = LockgateProvider::default();
    let mut found = Vec::new();
    schema("provider", &provider.schema(), &mut found);
    for resource in provider.resources() {
        schema(&format!("resource {}", resource.type_name()), &resource.schema(), &mut found);
    }
    for data_source in provider.data_sources() {
        schema(&format!("data {}", data_source.type_name()), &data_source.schema(), &mut found);
    }
    for ephemeral in provider.ephemeral_resources() {
        schema(&format!("ephemeral {}", ephemeral.type_name()), &ephemeral.schema(), &mut found);
    }
    for list in provider.lists() {
        attributes(&format!("identity {}", list.type_name()), &list.identity_attributes(), &mut found);
    }
    for function in provider.functions() {
        let owner = format!("function {}", function.name());
        let signature = function.signature();
        found.push(format!("{owner} returns {}", signature.returns.to_json()));
        for (index, parameter) in signature.parameters.iter().enumerate() {
            found.push(format!("{owner} requires parameter {index}"));
            found.push(format!("{owner} has parameter {index} of the type {}", parameter.kind.to_json()));
        }
        found.push(owner);
    }
    check("provider", found);
}

#[tokio::test]
async fn import_ids_have_their_released_meaning() {
    let mut found = Vec::new();
    for resource in LockgateProvider::default().resources() {
        let name = resource.type_name();
        let (_, ids) = IMPORT_IDS.iter().find(|(resource, _)| *resource == name).expect("every resource has ids");
        for id in *ids {
            let state = resource.import(id).await.unwrap_or_else(|problem| panic!("{name} {id}: {problem:?}"));
            let attributes = state.as_map().expect("a state is an object").iter().filter(|(_, value)| !value.is_null());
            found.extend(attributes.map(|(attribute, value)| format!("{name} {id}: {attribute} = {}", text(value))));
        }
    }
    check("import-ids", found);
}
