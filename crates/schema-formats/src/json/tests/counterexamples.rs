//! Pairs that pass keyword by keyword: they are incompatible only if a document shows it.

use serde_json::{Value, json};

use super::{DRAFT_7, DRAFT_2020, breaks, in_draft, of_type, parse, passes};
use crate::json::dialect::Dialect;
use crate::json::{JsonSchema, counterexample};
use crate::limits::MAX_COUNTEREXAMPLE_STEPS;
use crate::{Budget, Incompatibility, SchemaError};

/// Counterexamples found without the help of a comparison: one by the whole search, and one by random changes alone.
pub(super) fn searched_documents(writer: &Value, reader: &Value) -> [Option<Value>; 2] {
    let budget = Budget::for_request();
    let schemas = [writer, reader].map(|text| JsonSchema::parse(&text.to_string(), &[], &budget).expect("valid"));
    let [writer, reader] = schemas.each_ref().map(|schema| schema.documents.root(Dialect::Draft7));
    let problems = [Incompatibility::new("#", "")];
    let by_changes = counterexample::by_changes(reader, writer, &problems, &budget, MAX_COUNTEREXAMPLE_STEPS);
    [counterexample::find(reader, writer, &problems, &budget), by_changes]
        .map(|found| found.expect("within the budget"))
}

#[test]
fn patterns_overlap_only_if_a_name_matches_both() {
    let text = of_type("string");
    let number = of_type("integer");
    let closed = |patterns: Value| json!({"patternProperties": patterns, "additionalProperties": false});
    let writer = closed(json!({"(?<=a)b$": text}));
    passes(DRAFT_7, writer.clone(), closed(json!({"(?<=a)b$": text, "^b$": number})));
    let reader = closed(json!({"(?<=a)b$": text, "^b": number}));
    breaks(DRAFT_7, writer, reader, json!({"bab": ""}), "#/patternProperties/^b");
}

#[test]
fn condition_that_refers_to_the_whole_schema_may_stay() {
    let tree = |limit: u32, then: Value| json!({"if": {"properties": {"next": {"$ref": "#"}}, "required": ["next"]}, "then": then, "maxLength": limit});
    let named = json!({"required": ["name"]});
    breaks(DRAFT_7, tree(1, named.clone()), tree(2, named), json!({"next": "ab"}), "#/if");
    let unrestricted = json!({"not": {"const": {"other": 1}}});
    passes(DRAFT_7, tree(1, unrestricted.clone()), tree(2, unrestricted));
}

#[test]
fn listed_objects_have_no_other_properties() {
    let closed = |kind: &str| json!({"enum": [{"a": 1}], "allOf": [{"properties": {"a": {}, "b": of_type(kind)}}], "unevaluatedProperties": false});
    passes(DRAFT_2020, closed("string"), closed("integer"));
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
    breaks(DRAFT_7, writer, reader, json!({"ab": "a", "bc": {"a": 1}}), "#/anyOf/1/if");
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
    breaks(DRAFT_7, guarded(json!([1])), guarded(json!([1, 2])), document, &path);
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
fn counterexample_is_found_deep_in_a_large_schema() {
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
fn search_ends_with_the_budget() {
    // A validator visits the last definition 2^40 times.
    let closed = |kind: &str| {
        let twice = |level: u32| json!({"allOf": vec![json!({"$ref": format!("#/$defs/{}", level + 1)}); 2]});
        let mut definitions: Value = (0..40).map(|level| (level.to_string(), twice(level))).collect();
        definitions["40"] = json!({"properties": {"id": of_type(kind)}});
        parse(
            &in_draft(DRAFT_2020, json!({"$ref": "#/$defs/0", "$defs": definitions, "unevaluatedProperties": false})),
            &[],
        )
    };
    let budget = Budget::with_limits(1_500_000, usize::MAX);
    let checked = closed("integer").reading_problems(&closed("string"), &budget);
    assert_eq!(checked, Err(SchemaError::TooMuchWork { steps: 1_500_000 }));
}
