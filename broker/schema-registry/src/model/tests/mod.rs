mod budgets;

use std::collections::HashMap;

use rand::prelude::*;
use serde_json::{Value, json};

use super::*;

/// Allows everything on the subjects with this prefix.
struct Prefix(&'static str);

impl Permissions for Prefix {
    fn allows(&self, _: Action, subject: &str) -> bool {
        subject.starts_with(self.0)
    }

    fn deny(&self, action: Action, subject: &str) -> String {
        format!("{action:?} {subject}")
    }
}

#[derive(Default)]
struct Registry {
    state: RegistryState,
    topic: Vec<(String, Option<String>)>,
    allowed: &'static str,
    /// The highest id, as the catalog knows it.
    max_id: i32,
}

impl Registry {
    fn answer(
        &self,
        line: &str,
        body: &Value,
        work: &Work,
        checked: Option<&CheckedSchema>,
    ) -> Result<Response, ApiError> {
        let (method, target) = line.split_once(' ').expect("a method");
        let request = Request::new(method, target, body.to_string().into()).expect("a path");
        let permissions = &Prefix(self.allowed);
        self.state.answer(&request, &Context { permissions, cluster_id: "cluster", max_id: self.max_id, work, checked })
    }

    /// Stores a version without checks, as another registry may have.
    fn store(&mut self, subject: &str, version: i32, id: i32, schema: &Value) {
        let mut value = schema.clone();
        value["id"] = id.into();
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version});
        self.append((key.to_string(), Some(value.to_string())));
    }

    fn append(&mut self, (key, value): (String, Option<String>)) {
        let record =
            RegistryRecord::decode(key.as_bytes(), value.as_deref().map(str::as_bytes)).expect("a valid record");
        if let Some(record) = record {
            self.state.apply(record);
        }
        self.topic.push((key, value));
    }

    /// The response's body, or its error code.
    fn send(&mut self, line: &str, body: &Value) -> Value {
        match self.answer(line, body, &Work::large(), None) {
            Ok(response) => {
                for record in &response.records {
                    self.append(record.encode());
                }
                serde_json::from_str(&response.body).unwrap_or(response.body.into())
            }
            Err(error) => error.error_code.into(),
        }
    }

    /// Each step has a request line, perhaps a body, and the response. In objects, only the given fields are compared.
    fn expect(&mut self, steps: Value) {
        for step in steps.as_array().expect("steps") {
            let expected = step.as_array().and_then(|step| step.last()).expect("a step");
            let mut found = self.send(step[0].as_str().expect("a line"), &step[1]);
            if let Some((found, expected)) = found.as_object_mut().zip(expected.as_object()) {
                found.retain(|key, _| expected.contains_key(key));
            }
            assert_eq!(found, *expected, "{step}");
        }
    }
}

fn avro(kind: &str) -> Value {
    json!({"schema": json!(kind).to_string()})
}

fn record(fields: Value) -> Value {
    json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()})
}

fn referring(subject: &str, version: i32) -> Value {
    json!({"schema": r#"["null","R"]"#, "references": [{"name": "R", "subject": subject, "version": version}]})
}

#[test]
fn schemas_are_registered_once_and_found() {
    Registry::default().expect(json!([
        ["POST /subjects/a%2Fb/versions", avro("int"), {"id": 1, "version": 1}],
        ["POST /subjects/a%2Fb/versions", {"schema": "{ \"type\": \"int\" }", "unknown": 1, "references": null}, {"id": 1, "version": 1}],
        ["POST /subjects/a%2Fb/versions", avro("long"), {"id": 2, "version": 2}],
        ["POST /subjects/c/versions", avro("long"), {"id": 2, "version": 1}],
        ["POST /subjects/c", avro("long"), {"subject": "c", "id": 2}],
        ["GET /subjects", ["a/b", "c"]],
        ["GET /subjects?offset=1&limit=-1", ["c"]],
        ["GET /subjects?subjectPrefix=a", ["a/b"]],
        ["GET /subjects/a%2Fb/versions", [1, 2]],
        ["GET /subjects/a%2Fb/versions/latest/schema", "long"],
        ["GET /schemas/ids/1?fetchMaxId=true", {"schema": "\"int\"", "maxId": 2, "guid": "ef524ea1-b91e-7317-3d93-8ade36c1db32"}],
        ["GET /schemas/guids/ef524ea1-b91e-7317-3d93-8ade36c1db32/ids", [{"context": ".", "id": 1}]],
        ["GET /schemas/ids/2/versions", [{"subject": "a/b", "version": 2}, {"subject": "c", "version": 1}]],
        ["GET /associations/resources/-/orders?resourceType=topic", []],
        ["GET /v1/metadata/id", {"id": "cluster"}],
        ["PUT /config/other", {"alias": "c"}, {"alias": "c"}],
        ["GET /subjects/other/versions/1", {"subject": "c"}]
    ]));
}

#[test]
fn mistakes_have_confluents_codes() {
    Registry::default().expect(json!([
        ["POST /subjects/a/versions", avro("int"), {"id": 1}],
        ["POST /subjects/a/versions", avro("string"), 409],
        ["POST /subjects/a/versions", {"schema": "{}", "schemaType": "JSON"}, 409],
        ["POST /subjects/a/versions", avro("nothing"), 42201],
        ["POST /subjects/a/versions", {}, 42201],
        ["POST /subjects/a/versions", {"schema": 1}, 422],
        ["POST /subjects/b/versions", {"schema": "{\"type\":\"text\"}", "schemaType": "JSON"}, 42201],
        ["POST /subjects/a%0A/versions", avro("int"), 42208],
        ["POST /subjects/a", avro("long"), 40403],
        ["POST /subjects/b", avro("int"), 40401],
        ["GET /subjects/a/versions/2", 40402],
        ["GET /subjects/a/versions/0", 42202],
        ["GET /schemas/ids/9", 40403],
        ["GET /config/a", 40408],
        ["GET /mode/a", 40409],
        ["PUT /config", {"compatibility": "SIDEWAYS"}, 42203],
        ["PUT /config", {"defaultRuleSet": {}}, 42205],
        ["PUT /mode", {"mode": "OFF"}, 42204],
        ["PUT /subjects", 405],
        ["GET /nothing", 404]
    ]));
}

#[test]
fn levels_select_direction_and_versions() {
    let field = |kind| record(json!([{"name": "a", "type": kind, "default": 0}]));
    let required = record(json!([{"name": "b", "type": "int"}]));
    let cases = [
        ("NONE", [true, true, true]),
        ("BACKWARD", [true, true, false]),
        ("BACKWARD_TRANSITIVE", [false, true, false]),
        ("FORWARD", [true, true, true]),
        ("FORWARD_TRANSITIVE", [true, false, true]),
        ("FULL", [true, true, false]),
        ("FULL_TRANSITIVE", [false, false, false]),
    ];
    for (level, compatible) in cases {
        Registry::default().expect(json!([
            ["POST /subjects/a/versions", field("long"), {"id": 1}],
            ["POST /subjects/a/versions", record(json!([])), {"id": 2}],
            ["PUT /config/a", {"compatibility": level}, {"compatibility": level}],
            ["POST /compatibility/subjects/a/versions", field("int"), {"is_compatible": compatible[0]}],
            ["POST /compatibility/subjects/a/versions", field("double"), {"is_compatible": compatible[1]}],
            ["POST /compatibility/subjects/a/versions/latest", required, {"is_compatible": compatible[2]}],
            ["DELETE /config/a", {"compatibilityLevel": level}],
            ["GET /config/a?defaultToGlobal=true", {"compatibilityLevel": "BACKWARD"}]
        ]));
    }
}

#[test]
fn permanent_deletion_follows_soft_deletion() {
    Registry::default().expect(json!([
        ["POST /subjects/a/versions", avro("int"), {"id": 1}],
        ["POST /subjects/a/versions", avro("long"), {"id": 2}],
        ["DELETE /subjects/a/versions/2?permanent=true", 40407],
        ["DELETE /subjects/a/versions/latest", 2],
        ["DELETE /subjects/a/versions/2", 40406],
        ["GET /subjects/a/versions?deletedOnly=true", [2]],
        ["GET /schemas/ids/2/schema", "long"],
        ["POST /subjects/a/versions", avro("long"), {"id": 2, "version": 3}],
        ["DELETE /subjects/a?permanent=true", 40405],
        ["DELETE /subjects/a", [1, 3]],
        ["DELETE /subjects/a", 40404],
        ["GET /subjects", []],
        ["GET /subjects?deleted=true", ["a"]],
        ["DELETE /subjects/a?permanent=true", [1, 2, 3]],
        ["GET /schemas/ids/2", 40403],
        ["POST /subjects/a/versions", avro("string"), {"id": 3, "version": 1}]
    ]));
}

#[test]
fn references_stay_and_are_readable_with_their_referrer() {
    let mut registry = Registry::default();
    registry.expect(json!([
        ["POST /subjects/own/versions", referring("shared", 1), 42201],
        ["POST /subjects/shared/versions", record(json!([])), {"id": 1}],
        ["POST /subjects/own/versions", referring("shared", -1), referring("shared", 1)],
        ["POST /subjects/secret/versions", record(json!([{"name": "a", "type": "int"}])), {"id": 3}],
        ["GET /schemas/ids/2/schema?format=resolved", ["null", {"type": "record", "name": "R", "fields": []}]],
        ["GET /subjects/shared/versions/1/referencedby", [2]],
        ["DELETE /subjects/shared", 42206],
        ["DELETE /subjects/shared/versions/1", 42206],
        ["PUT /config/own3", {"alias": "secret"}, {"alias": "secret"}]
    ]));
    registry.allowed = "own";
    registry.expect(json!([
        ["GET /subjects", ["own"]],
        ["GET /subjects/shared/versions/1", {"id": 1}],
        ["GET /subjects/secret/versions/1", 40301],
        ["GET /subjects/missing/versions/1", 40301],
        ["GET /schemas/ids/3", 40301],
        ["GET /schemas?subjectPrefix=se", []],
        ["POST /subjects/own2/versions", referring("secret", 1), 40301],
        ["GET /subjects/own3/versions/1", 40301],
        ["DELETE /subjects/secret", 40301],
        ["PUT /config", {"compatibility": "NONE"}, 40301],
        ["PUT /mode/own4", {"mode": "IMPORT"}, 40301],
        ["POST /lockgate/take-over", 40301]
    ]));
}

#[test]
fn imports_keep_ids_and_contexts_are_separate() {
    let imported = |kind: &str| json!({"schema": json!(kind).to_string(), "id": 70, "version": 5});
    Registry::default().expect(json!([
        ["POST /subjects/a/versions", imported("int"), 42205],
        ["PUT /mode", {"mode": "IMPORT"}, {"mode": "IMPORT"}],
        ["POST /subjects/a/versions", imported("int"), {"id": 70, "version": 5}],
        ["POST /subjects/b/versions", imported("long"), 42205],
        ["POST /contexts/.team/subjects/b/versions", imported("long"), {"subject": ":.team:b"}],
        ["GET /contexts", [".", ".team"]],
        ["GET /contexts/team/subjects", [":.team:b"]],
        ["GET /schemas/ids/70/schema", "int"],
        ["GET /schemas/ids/70/schema?subject=b", "long"],
        ["DELETE /contexts/.team", 42211],
        ["PUT /mode", {"mode": "READONLY"}, {"mode": "READONLY"}],
        ["POST /subjects/a/versions", avro("int"), {"id": 70}],
        ["POST /subjects/a/versions", avro("long"), 42205],
        ["DELETE /subjects/a", 42205],
        ["PUT /mode", {"mode": "IMPORT"}, 42205],
        ["PUT /mode/a", {"mode": "READWRITE"}, {"mode": "READWRITE"}],
        ["POST /subjects/a/versions", avro("long"), {"id": 71, "version": 6}]
    ]));
}

#[test]
fn alias_needs_rights_on_its_target_and_deletion_does_not_follow_it() {
    let mut registry = Registry::default();
    registry.expect(json!([
        ["POST /subjects/pay/versions", avro("int"), {"id": 1}],
        ["POST /subjects/orders/versions", avro("long"), {"id": 2}],
        ["PUT /config/orders", {"alias": "pay"}, {"alias": "pay"}],
        ["PUT /config/orders-old", {"alias": "pay"}, {"alias": "pay"}],
        ["DELETE /subjects/orders-old", 40401],
        ["DELETE /subjects/orders-old/versions/1", 40401],
        ["DELETE /subjects/orders", [1]],
        ["GET /subjects", ["pay"]]
    ]));
    registry.allowed = "orders";
    registry.expect(json!([
        ["PUT /config/orders", {"alias": "pay"}, 40301],
        ["PUT /config/orders", {"alias": ":.team:orders"}, 40301],
        ["PUT /config/orders", {"alias": "orders-new"}, {"alias": "orders-new"}],
        ["PUT /config/orders-old", {"alias": "pay", "normalize": true}, {"normalize": true}],
        ["PUT /config/orders-old", {"alias": ""}, {"alias": ""}]
    ]));
}

#[test]
fn import_mode_ends_for_users_and_leaves_ids() {
    let imported = |id: i32| json!({"schema": "\"int\"", "id": id});
    let mut registry = Registry::default();
    registry.expect(json!([["PUT /mode", {"mode": "IMPORT"}, {"mode": "IMPORT"}]]));
    registry.allowed = "own";
    registry.expect(json!([
        ["PUT /mode/own", {"mode": "IMPORT"}, 40301],
        ["POST /subjects/own/versions", imported(i32::MAX), 42205],
        ["POST /subjects/own/versions", imported(2_000_000_001), 42205],
        ["POST /subjects/own/versions", imported(2_000_000_000), {"id": 2_000_000_000}]
    ]));
    registry.allowed = "";
    registry.expect(json!([
        ["PUT /mode", {"mode": "READWRITE"}, {"mode": "READWRITE"}],
        ["GET /mode/own?defaultToGlobal=true", {"mode": "READWRITE"}],
        ["POST /subjects/other/versions", avro("long"), {"id": 2_000_000_001}]
    ]));
}

#[test]
fn ids_follow_those_of_a_deleted_topic() {
    for (max_id, next) in [(41, 42), (i32::MAX, 2_146_483_648)] {
        Registry { max_id, ..Registry::default() }
            .expect(json!([["POST /subjects/a/versions", avro("int"), {"id": next}]]));
    }
}

#[test]
fn stored_versions_are_not_checked_again_and_can_evolve() {
    let json_schema = |text: &str| json!({"schemaType": "JSON", "schema": text});
    let invalid = json_schema(r#"{"title":7,"type":"integer"}"#);
    let mut registry = Registry::default();
    registry.expect(json!([["POST /subjects/a/versions", invalid, 42201]]));
    registry.store("a", 1, 1, &invalid);
    registry.store("unreadable", 1, 2, &json!({"schema": r#"{"type":"other"}"#}));
    registry.expect(json!([
        ["POST /subjects/a/versions", invalid, {"id": 1}],
        ["POST /compatibility/subjects/a/versions", invalid, {"is_compatible": true}],
        ["POST /subjects/b/versions", invalid, {"id": 1}],
        ["POST /subjects/a/versions", json_schema(r#"{"title":7,"type":"string"}"#), 409],
        ["POST /subjects/a/versions", json_schema(r#"{"title":7,"type":"number"}"#), {"id": 3}],
        ["POST /subjects/unreadable", {"schema": r#"{"type":"other"}"#}, {"id": 2}],
        ["POST /subjects/unreadable/versions?normalize=true", {"schema": r#"{ "type": "other" }"#}, {"id": 2}],
        ["POST /subjects/unreadable/versions", {"schema": r#"{"type":"third"}"#}, 42201],
        ["PUT /config/unreadable", {"compatibility": "NONE"}, {"compatibility": "NONE"}],
        ["POST /subjects/unreadable/versions", avro("int"), {"id": 4}]
    ]));
}

#[test]
fn stored_label_in_a_oneof_can_be_kept_or_removed() {
    let protobuf = |label: &str, more: &str| {
        let text = format!("syntax = 'proto3'; message M {{ oneof o {{ {label} int32 a = 1; {more} }} }}");
        json!({"schemaType": "PROTOBUF", "schema": text})
    };
    let mut registry = Registry::default();
    registry.store("a", 1, 1, &protobuf("optional", "bool b = 2;"));
    registry.expect(json!([
        ["POST /subjects/new/versions", protobuf("optional", ""), 42201],
        ["POST /subjects/a/versions", protobuf("optional", ""), 409],
        ["POST /subjects/a/versions", protobuf("optional", "bool b = 2; bool c = 3;"), {"version": 2}],
        ["POST /subjects/a/versions", protobuf("", "bool b = 2; bool c = 3; bool d = 4;"), {"version": 3}]
    ]));
}

#[test]
fn producers_find_versions_that_were_stored_without_their_options() {
    let protobuf = |text: &str| json!({"schemaType": "PROTOBUF", "schema": text});
    let text = |options: &str| format!("syntax = 'proto3'; message M {{ int32 small = 1 {options}; }}");
    let options = "[(confluent.field_meta) = { params: [{ key: 'connect.type', value: 'int8' }] }]";
    let mut registry = Registry::default();
    registry.store("a", 1, 1, &protobuf(&text("")));
    registry.store("b", 1, 2, &protobuf(&text(options)));
    let serialized = registry.send("GET /schemas/ids/2?format=serialized", &Value::Null);
    let serialized = protobuf(serialized["schema"].as_str().expect("base64"));
    registry.expect(json!([
        ["POST /subjects/a", serialized, {"id": 1}],
        ["POST /subjects/a/versions", serialized, {"version": 2}],
        ["POST /subjects/a", serialized, {"version": 2}]
    ]));
}

#[test]
fn metadata_is_inherited_and_separates_compatibility_groups() {
    let major = |number: &str| json!({"properties": {"major": number}});
    Registry::default().expect(json!([
        ["PUT /config", {"compatibilityGroup": "major"}, {"compatibilityGroup": "major"}],
        ["POST /subjects/a/versions", {"schema": "\"int\"", "metadata": major("1")}, {"id": 1}],
        ["POST /subjects/a/versions", avro("long"), {"id": 2, "metadata": major("1")}],
        ["POST /subjects/a/versions", avro("string"), 409],
        ["POST /subjects/a/versions", {"schema": "\"string\"", "metadata": major("2")}, {"id": 3}],
        ["POST /subjects/a", avro("int"), {"id": 1}],
        ["GET /subjects/a/metadata?key=major&value=1", {"id": 2}]
    ]));
}

#[test]
fn records_of_other_registries_are_read_and_replaced_by_their_keys() {
    let mut registry = Registry::default();
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
    let records = [
        (r#"{"keytype":"NOOP","magic":0}"#, None),
        (r#"{"keytype":"CONTEXT","tenant":"default","context":".x","magic":0}"#, Some("{}")),
        (
            r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
            Some(r#"{"compatibilityLevel":"FULL","validateFields":false}"#),
        ),
        (
            key,
            Some(
                r#"{"subject":"a","version":1,"id":8,"schemaType":"PROTOBUF","schema":"message M {\n}\n","deleted":false}"#,
            ),
        ),
    ];
    for (key, value) in records {
        registry.append((key.to_owned(), value.map(str::to_owned)));
    }
    registry.expect(json!([
        ["GET /config", {"compatibilityLevel": "FULL"}],
        ["POST /subjects/a/versions", {"schema": "IgMKAU0=", "schemaType": "PROTOBUF"}, {"id": 8}],
        ["DELETE /subjects/a/versions/1", 1]
    ]));
    assert_eq!(registry.topic[4].0, key);
}

#[test]
fn record_format_never_changes() {
    let stored = [
        (r#"{"keytype":"NOOP","magic":0}"#, r#"{"lockgateTopicId":"00000000-0000-0000-0000-000000000007","maxId":3}"#),
        (
            r#"{"keytype":"SCHEMA","subject":"a","version":2,"magic":1}"#,
            r#"{"deleted":true,"id":3,"schema":"\"int\"","subject":"a","version":2}"#,
        ),
        (r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}"#, r#"{"subject":"a","version":2}"#),
        (r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, r#"{"compatibilityLevel":"FULL_TRANSITIVE"}"#),
        (r#"{"keytype":"MODE","subject":"a","magic":0}"#, r#"{"mode":"READONLY","subject":"a"}"#),
    ];
    for (key, value) in stored {
        let record = RegistryRecord::decode(key.as_bytes(), Some(value.as_bytes())).expect("valid").expect("known");
        assert_eq!(record.encode(), (key.to_owned(), Some(value.to_owned())));
    }
}

#[test]
fn compacted_topic_gives_the_same_state_after_random_requests() {
    for seed in 0..30 {
        let mut random = lockgate_seed::rng(seed);
        let mut registry = Registry::default();
        for _ in 0..150 {
            let subject = ["a", "b", ":.c:a"][random.random_range(0..3)];
            let version = random.random_range(1..4);
            let (line, body) = match random.random_range(0..8) {
                0 => (format!("DELETE /subjects/{subject}?permanent={}", random.random::<bool>()), Value::Null),
                1 | 2 => (
                    format!("DELETE /subjects/{subject}/versions/{version}?permanent={}", random.random::<bool>()),
                    Value::Null,
                ),
                3 => (format!("PUT /config/{subject}"), json!({"compatibility": "NONE"})),
                4 => (format!("POST /subjects/{subject}/versions"), referring("a", version)),
                _ => (
                    format!("POST /subjects/{subject}/versions"),
                    record(json!([{"name": "a", "type": "int", "default": version}])),
                ),
            };
            registry.send(&line, &body);
        }
        let mark = OwnerMark { lockgate_topic_id: uuid::Uuid::nil(), max_id: registry.state.max_id() };
        registry.append(RegistryRecord::Owner(mark).encode());
        let newest: HashMap<_, _> = registry.topic.iter().zip(0..).map(|((key, _), offset)| (key, offset)).collect();
        let kept =
            registry.topic.iter().zip(0..).filter(|((key, value), offset)| value.is_some() && newest[key] == *offset);
        let mut compacted = Registry::default();
        for (record, _) in kept {
            compacted.append(record.clone());
        }
        assert_eq!(compacted.state, registry.state, "seed {seed}");
    }
}
