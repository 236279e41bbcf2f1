//! Pairs that are compatible only because of several constraints together, each next to a similar pair that is not.

use serde_json::{Value, json};

use super::{DRAFT_7, DRAFT_2020, assert_compatible, assert_incompatible, in_draft, of_type, parse, problems};

/// The reader is compatible with the writer, but not without the writer's `keyword`, as the document shows.
#[track_caller]
fn assert_compatible_because_of(keyword: &str, mut writer: Value, reader: Value, document: Value) {
    assert_compatible(DRAFT_2020, writer.clone(), reader.clone());
    writer.as_object_mut().and_then(|keywords| keywords.remove(keyword)).expect("the writer has the keyword");
    let [writer, reader] = [writer, reader].map(|schema| parse(&in_draft(DRAFT_2020, schema), &[]));
    assert_eq!([&writer, &reader].map(|schema| schema.encode(&document, None).is_ok()), [true, false]);
    assert_ne!(problems(&reader, &writer), []);
}

#[test]
fn writer_without_objects_fits_all_keywords_for_objects() {
    let writer = json!({"allOf": [{"required": ["a"]}], "additionalProperties": false});
    assert_compatible_because_of("additionalProperties", writer, json!({"required": ["b"]}), json!({"a": 1}));
}

#[test]
fn constraints_on_one_member_add_up() {
    let writer = json!({"prefixItems": [{"enum": [0, 1, "a"]}], "allOf": [{"items": {"minimum": 1}}]});
    assert_compatible_because_of("allOf", writer, json!({"prefixItems": [{"enum": [1, "a"]}]}), json!([0]));
}

#[test]
fn listed_values_are_checked_against_limits() {
    let numbers = json!({"type": "integer", "enum": [-4, 0, 6]});
    assert_compatible_because_of("enum", numbers, json!({"multipleOf": 2, "exclusiveMaximum": 7}), json!(7));
    assert_compatible_because_of("const", json!({"const": "äö"}), json!({"maxLength": 2}), json!("abc"));
    let sizes = json!({"maxItems": 1, "additionalProperties": false});
    assert_compatible_because_of("enum", json!({"enum": [{}, [], [1]]}), sizes, json!([1, 2]));
    for (value, reader) in [
        (json!(3), json!({"multipleOf": 2})),
        (json!(7), json!({"exclusiveMaximum": 7})),
        (json!("abc"), json!({"maxLength": 2})),
        (json!("b"), json!({"pattern": "a"})),
        (json!([1, 2]), json!({"maxItems": 1})),
    ] {
        let path = format!("#/{}", reader.as_object().and_then(|keywords| keywords.keys().next()).expect("a keyword"));
        assert_incompatible(DRAFT_2020, json!({"const": value}), reader, value, &path);
    }
}

#[test]
fn branch_that_cannot_occur_is_ignored() {
    let branches = |kind| json!([{"required": ["a"], "properties": {"b": of_type(kind)}}, {"required": ["c"]}]);
    let writer = json!({"anyOf": branches("string"), "not": {"required": ["a"]}});
    assert_compatible_because_of("not", writer, json!({"anyOf": branches("integer")}), json!({"a": 1, "b": ""}));
}

#[test]
fn condition_may_change_where_the_writer_has_no_values() {
    let conditional = |names: Value| json!({"if": {"required": names}, "then": {"required": ["c"]}});
    let mut writer = conditional(json!(["a", "b"]));
    writer["dependentRequired"] = json!({"a": ["b"]});
    assert_compatible_because_of("dependentRequired", writer, conditional(json!(["a"])), json!({"a": 1}));
}

#[test]
fn exclusion_may_grow_where_the_writer_has_no_values() {
    let writer = json!({"type": "array", "not": {"minItems": 4}, "prefixItems": [{}], "items": false});
    assert_compatible_because_of("items", writer, json!({"not": {"minItems": 2}}), json!([1, 2]));
}

#[test]
fn dependent_schemas_do_not_apply_to_arrays() {
    let dependent =
        |items: Value| json!({"dependentSchemas": {"a": {"prefixItems": items, "unevaluatedItems": false}}});
    assert_compatible(DRAFT_2020, dependent(json!([{}, {}])), dependent(json!([{}])));
}

#[test]
fn contained_items_limit_each_other() {
    let writer = json!({"contains": of_type("integer"), "minContains": 2, "allOf": [{"maxItems": 2}]});
    let reader = json!({"contains": of_type("number"), "maxContains": 2});
    assert_compatible_because_of("allOf", writer, reader, json!([1, 2, 0.5]));
}

#[test]
fn patterns_can_cover_all_names_together() {
    let patterns = json!({"^a": of_type("null")});
    let writer = json!({"patternProperties": patterns, "allOf": [{"patternProperties": {"^(?!a)": of_type("null")}}]});
    assert_compatible_because_of("allOf", writer, json!({"additionalProperties": of_type("null")}), json!({"é": 1}));
}

#[test]
fn search_follows_recursive_schemas() {
    let reader = json!({"properties": {"next": {"$ref": "#"}, "id": {"type": "integer", "minimum": 1}}});
    let parts = json!([{"properties": {"id": of_type("integer")}}]);
    let writer = json!({"properties": {"next": {"$ref": "#"}, "id": {"minimum": 1}}, "allOf": parts});
    assert_compatible_because_of("allOf", writer, reader, json!({"next": {"id": ""}}));
}

#[test]
fn search_that_is_too_long_leaves_the_pair_incompatible() {
    let patterns: Value = (0..30).map(|number| (format!(r"(a)\1{number}x"), of_type("null"))).collect();
    let writer = json!({"patternProperties": patterns});
    let [writer, reader] = [writer, json!({"required": ["a"]})].map(|schema| parse(&in_draft(DRAFT_7, schema), &[]));
    assert_eq!(problems(&reader, &writer)[0].path, "#/required");
}
