//! Pairs in which each keyword is compatible by itself, but keywords act on each other.

use serde_json::{Value, json};

use super::{DRAFT_7, DRAFT_2020, assert_compatible, assert_incompatible, in_draft, of_type, parse};
use crate::{Budget, CompatibilityLevel};

#[test]
fn patterns_overlap_only_if_a_name_matches_both() {
    let text = of_type("string");
    let number = of_type("integer");
    let closed = |patterns: Value| json!({"patternProperties": patterns, "additionalProperties": false});
    let writer = closed(json!({"ab$": text}));
    assert_compatible(DRAFT_7, writer.clone(), closed(json!({"ab$": text, "^b$": number})));
    let reader = closed(json!({"ab$": text, "^b": number}));
    assert_incompatible(DRAFT_7, writer, reader, json!({"bab": ""}), "#/patternProperties/^b");
}

#[test]
fn condition_that_refers_to_the_whole_schema_changes_with_it() {
    let tree = |limit: u32, then: Value| json!({"if": {"properties": {"next": {"$ref": "#"}}, "required": ["next"]}, "then": then, "maxLength": limit});
    let named = json!({"required": ["name"]});
    assert_incompatible(DRAFT_7, tree(1, named.clone()), tree(2, named), json!({"next": "ab"}), "#/if");
}

#[test]
fn counterexample_may_need_a_name_that_only_the_writer_mentions() {
    let closed = |parts: Value| json!({"allOf": parts, "unevaluatedProperties": false});
    for part in [json!({"patternProperties": {"^x-": {}}}), json!({"anyOf": [{"properties": {"note": {}}}]})] {
        let schemas = [json!([part]), json!([{}])].map(|parts| json!({"properties": {"inner": closed(parts)}}));
        let [writer, reader] = schemas.map(|schema| parse(&in_draft(DRAFT_2020, schema), &[]));
        assert_ne!(super::problems(&reader, &writer), [], "{part}");
    }
}

#[test]
fn counterexample_may_need_one_member_for_the_condition_and_another_for_its_consequence() {
    let conditional = |selected: Value| {
        let branch = json!({
            "patternProperties": {"b$": of_type("string")},
            "if": {"patternProperties": {"^b": selected}, "properties": {"ab": {"$ref": "#"}}, "unevaluatedProperties": false},
            "then": {"patternProperties": {"b$": of_type("null")}},
            "else": {"patternProperties": {"^b": {"$ref": "#"}}},
            "unevaluatedProperties": false,
        });
        json!({"anyOf": [{"additionalProperties": false}, branch], "unevaluatedProperties": false,
               "definitions": {"shared": {"$ref": "#/$defs/shared"}}, "$defs": {"shared": {"title": "shared"}}})
    };
    let [writer, reader] = [json!({"type": ["integer", "string"]}), json!({"const": {"a": 1}})].map(conditional);
    assert_incompatible(DRAFT_7, writer, reader, json!({"ab": "a", "bc": {"a": 1}}), "#/anyOf/1/if");
}

#[test]
fn counterexample_may_need_many_members_at_once() {
    // The conditions differ only if `kind` is 2, and a document has to pass each of the other conditions to reach them.
    let guarded = |kinds: Value| {
        let last = json!({"if": {"$ref": "#/definitions/paid"}, "then": {"required": ["price"]}});
        let mut schema = (0..12).fold(last, |inner, number| {
            let name = format!("flag{number}");
            json!({"if": {"properties": {&name: {"const": number}}, "required": [name]}, "then": inner})
        });
        schema["definitions"] = json!({"paid": {"properties": {"kind": {"enum": kinds}}}});
        schema
    };
    let mut document: Value = (0..12).map(|number| (format!("flag{number}"), number)).collect();
    document["kind"] = 2.into();
    let path = format!("#{}/if", "/then".repeat(12));
    assert_incompatible(DRAFT_7, guarded(json!([1])), guarded(json!([1, 2])), document, &path);
}

/// Orders within orders. Each level has many required properties, and the last one a choice.
fn nested_order(last: &Value) -> Value {
    let fields = [
        json!({"type": "string", "pattern": "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"}),
        json!({"type": "string", "pattern": r"^(?=.*\d)[A-Z][a-z\d]+$", "minLength": 12}),
        json!({"type": "number", "exclusiveMinimum": 100, "multipleOf": 0.25}),
        json!({"type": "array", "items": {"enum": ["x", "y", "z"]}, "minItems": 2, "uniqueItems": true}),
        json!({"type": "object", "minProperties": 1, "propertyNames": {"pattern": "^[A-Z]{2}$"}}),
    ];
    let branch = |kind: usize| {
        let id = if kind == 7 { last.clone() } else { of_type("string") };
        json!({"properties": {"kind": {"const": kind}, "id": id}, "required": ["kind"]})
    };
    let choice =
        json!({"type": "object", "oneOf": (0..10).map(branch).collect::<Value>(), "unevaluatedProperties": false});
    (0..4).fold(choice, |inner, _| {
        let names: Vec<_> = (0..20).map(|number| format!("field{number}")).collect();
        let mut properties: Value = names.iter().cloned().zip(fields.iter().cloned().cycle()).collect();
        properties["lines"] = json!({"type": "array", "items": inner});
        json!({"type": "object", "allOf": [{"properties": properties, "required": names}], "unevaluatedProperties": false})
    })
}

#[test]
fn incompatibility_is_found_deep_in_a_large_schema() {
    let listed = |count: u32| json!({"enum": (0..count).map(|number| format!("v{number}")).collect::<Value>()});
    let changes = [
        [of_type("string"), of_type("integer")],
        [of_type("number"), of_type("integer")],
        [listed(200), listed(199)],
        [json!({"maxLength": 300}), json!({"maxLength": 299})],
        [json!({"maximum": 10.5}), json!({"exclusiveMaximum": 10.5})],
        [json!({"pattern": "^[a-z]{2,3}$"}), json!({"pattern": "^[a-z]{2}$"})],
        [json!({"required": ["a"]}), json!({"required": ["a", "b"]})],
    ];
    for change in changes {
        let [writer, reader] = change.each_ref().map(|last| parse(&in_draft(DRAFT_2020, nested_order(last)), &[]));
        assert_ne!(super::problems(&reader, &writer), [], "{change:?}");
    }
}

#[test]
fn change_that_is_not_proven_is_refused_with_advice() {
    // The check cannot evaluate a backreference.
    let closed = |kind: &str| {
        let part = json!({"patternProperties": {r"^(x{9})\1-": of_type(kind)}});
        parse(&in_draft(DRAFT_2020, json!({"allOf": [part], "unevaluatedProperties": false})), &[])
    };
    let [old, new] = ["string", "integer"].map(closed);
    let document = json!({format!("{}-", "x".repeat(18)): "a"});
    assert_eq!([&old, &new].map(|schema| schema.encode(&document, None).is_ok()), [true, false]);

    let messages = CompatibilityLevel::Full.check(&new, &old, 1, &Budget::for_request()).expect("within the budget");
    let (advice, problems) = messages.split_last().expect("incompatible");
    assert!(problems.iter().all(|problem| problem.starts_with("#/patternProperties/")), "{problems:?}");
    assert!(advice.ends_with("compatibility level NONE"), "{advice}");
}
