mod exhaustive;
mod generated;
mod interactions;
mod scalars;
mod search;

use serde_json::{Value, json};

use super::patterns::{Match, Patterns};
use crate::{Budget, Incompatibility, ReferencedText, Schema, SchemaType};

const NO_DRAFT: &str = "";
const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";
const DRAFT_2019: &str = "https://json-schema.org/draft/2019-09/schema";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse(schema: &Value, references: &[(&str, Value)]) -> Schema {
    let texts: Vec<_> = references
        .iter()
        .map(|(name, text)| ReferencedText { name: (*name).into(), text: format!("\u{feff}{text}") })
        .collect();
    Schema::parse(SchemaType::Json, &schema.to_string(), &texts, &Budget::for_request()).expect("valid")
}

fn problems(reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
    reader.reading_problems(writer, &Budget::for_request()).expect("within the budget")
}

fn in_draft(draft: &str, mut schema: Value) -> Value {
    if draft != NO_DRAFT {
        schema["$schema"] = draft.into();
    }
    schema
}

/// The document shows that the reader is incompatible, at this path. Each of the two can read itself.
#[track_caller]
fn assert_incompatible(draft: &str, writer: Value, reader: Value, document: Value, path: &str) {
    let [writer, reader] = [writer, reader].map(|schema| parse(&in_draft(draft, schema), &[]));
    assert_eq!([&writer, &reader].map(|schema| schema.encode(&document, None).is_ok()), [true, false]);
    assert_eq!(problems(&reader, &writer).first().map(|problem| problem.path.as_str()), Some(path));
    assert_eq!([problems(&reader, &reader), problems(&writer, &writer)], [[], []]);
}

#[track_caller]
fn assert_compatible(draft: &str, writer: Value, reader: Value) {
    let [writer, reader] = [writer, reader].map(|schema| parse(&in_draft(draft, schema), &[]));
    assert_eq!(problems(&reader, &writer), []);
}

fn of_type(name: &str) -> Value {
    json!({"type": name})
}

#[test]
fn unevaluated_properties_see_through_references() {
    let closed = |properties: Value| {
        json!({"type": "object", "allOf": [{"$ref": "#/$defs/base"}], "unevaluatedProperties": false,
               "$defs": {"base": {"properties": properties}}})
    };
    let text = json!({"id": of_type("string")});
    let number = json!({"id": of_type("integer")});
    for draft in [NO_DRAFT, DRAFT_2019, DRAFT_2020] {
        assert_incompatible(draft, closed(text.clone()), closed(number.clone()), json!({"id": "a"}), "#/properties/id");
        assert_incompatible(draft, closed(number.clone()), closed(text.clone()), json!({"id": 1}), "#/properties/id");
        assert_compatible(draft, closed(number.clone()), closed(json!({"id": of_type("number")})));
    }
    let more = json!({"id": of_type("string"), "note": of_type("string")});
    assert_compatible(DRAFT_2020, closed(text.clone()), closed(more.clone()));
    assert_incompatible(
        DRAFT_2020,
        closed(more.clone()),
        closed(text.clone()),
        json!({"note": "a"}),
        "#/properties/note",
    );
    // Draft 7 ignores the keyword.
    assert_incompatible(NO_DRAFT, closed(text), closed(more), json!({"note": 1}), "#/properties/note");
}

#[test]
fn unevaluated_properties_follow_the_branch() {
    let branch = |kind: &str, field: &str| json!({"properties": {"kind": {"const": kind}, field: of_type("string")}, "required": ["kind"]});
    let closed = |branches: &[&Value]| json!({"type": "object", "oneOf": branches, "unevaluatedProperties": false});
    let first = branch("a", "x");
    let second = branch("b", "y");
    assert_compatible(DRAFT_2020, closed(&[&first]), closed(&[&first, &second]));
    let swapped = closed(&[&branch("a", "y"), &branch("b", "x")]);
    assert_incompatible(
        DRAFT_2020,
        closed(&[&first, &second]),
        swapped,
        json!({"kind": "a", "x": ""}),
        "#/properties/x",
    );
    let conditional = |field: &str| json!({"if": {"required": ["k"]}, "else": {"properties": {field: {}}}, "unevaluatedProperties": false});
    assert_incompatible(DRAFT_2020, conditional("x"), conditional("y"), json!({"x": 1}), "#/properties/x");
}

#[test]
fn unevaluated_items_see_through_references() {
    let closed = |items: Value| json!({"allOf": [{"prefixItems": items}], "unevaluatedItems": false});
    let text = of_type("string");
    let number = of_type("integer");
    assert_incompatible(DRAFT_2020, closed(json!([text])), closed(json!([number])), json!(["a"]), "#/items/0");
    assert_incompatible(
        DRAFT_2020,
        closed(json!([text, text])),
        closed(json!([text])),
        json!(["a", "b"]),
        "#/unevaluatedItems",
    );
    assert_compatible(DRAFT_2020, closed(json!([text])), closed(json!([text, number])));
}

#[test]
fn patterns_of_properties_are_evaluated_or_assumed_to_match() {
    let closed = |properties: Value, patterns: Value| json!({"properties": properties, "patternProperties": patterns, "additionalProperties": false});
    let text = of_type("string");
    let number = of_type("integer");
    for pattern in ["^(?!x-)", "(?<!-)id$", r"^(i)\1*d"] {
        let writer = closed(json!({}), json!({pattern: text}));
        assert_incompatible(
            NO_DRAFT,
            writer.clone(),
            closed(json!({"id": number}), json!({pattern: text})),
            json!({"id": "a"}),
            "#/properties/id",
        );
        assert_compatible(NO_DRAFT, writer, closed(json!({"id": text}), json!({pattern: text})));
        let reader = closed(json!({"id": text}), json!({pattern: number}));
        assert_incompatible(
            NO_DRAFT,
            closed(json!({"id": text}), json!({})),
            reader,
            json!({"id": "a"}),
            "#/properties/id",
        );
    }
    let private = json!({"(?<!_)id$": text});
    assert_compatible(NO_DRAFT, closed(json!({}), private.clone()), closed(json!({"_id": number}), private));
    let extensions = json!({"^(?!x-)": text});
    assert_compatible(NO_DRAFT, closed(json!({}), extensions.clone()), closed(json!({"x-id": number}), extensions));
    let writer = closed(json!({}), json!({"^a": text}));
    assert_compatible(NO_DRAFT, writer.clone(), closed(json!({}), json!({"^a": text, "^[0-9]+$": number})));
    let reader = closed(json!({}), json!({"^a": text, "b$": number}));
    assert_incompatible(NO_DRAFT, writer, reader, json!({"ab": ""}), "#/patternProperties/b$");
}

#[test]
fn patterns_have_the_meaning_of_ecmascript() {
    let budget = Budget::for_request();
    let mut patterns = Patterns::new(&budget);
    let cases = [
        (r"^\d+$", "12", Match::Yes),
        (r"^\d+$", "١", Match::No),
        ("b", "abc", Match::Yes),
        (r"^\p{L}+$", "größe", Match::Yes),
        ("^(?=a)(?![)a]b).c", "ac", Match::Yes),
        ("^(?=a)(?![)a]b)", "ab", Match::No),
        ("^(?!a)b|c", "ac", Match::Maybe),
        ("(?<!a)b", "ab", Match::No),
        ("(?<!a)b", "abéb", Match::Yes),
        (r"(?<=^é)\((?!x$)[a-z]+$", "é(xy", Match::Yes),
        (r"(?<=^é)\((?!x$)[a-z]+$", "é(x", Match::No),
        (r"(?<=^é)\((?!x$)[a-z]+$", "aé(xy", Match::No),
        ("a(?=b)*c", "ac", Match::Maybe),
        ("(?i)a(?=b)", "AB", Match::Maybe),
        ("(a(?!b))+", "a", Match::Maybe),
        ("(", "a", Match::Maybe),
        ("(a{1000}){1000}", "a", Match::Maybe),
    ];
    for (pattern, name, expected) in cases {
        assert_eq!(patterns.matches(pattern, name), Ok(expected), "{pattern}");
    }
    for (left, right, overlap) in [("^a", "^b", false), ("^a", "b$", true), ("^x-", "^(?!x)", false), ("^a", "(", true)]
    {
        assert_eq!(patterns.may_overlap(left, right), Ok(overlap), "{left} and {right}");
    }
}

#[test]
fn conditions_are_compared_by_their_meaning() {
    let conditional = |kinds: Value| {
        json!({"if": {"$ref": "#/definitions/paid"}, "then": {"required": ["price"]},
               "definitions": {"paid": {"properties": {"kind": {"enum": kinds}}}}})
    };
    assert_incompatible(
        NO_DRAFT,
        conditional(json!(["a"])),
        conditional(json!(["a", "b"])),
        json!({"kind": "b"}),
        "#/if",
    );
    assert_compatible(NO_DRAFT, conditional(json!(["a", "b"])), conditional(json!(["a"])));
    let excluding = |schema: Value| json!({"not": schema});
    let with_default = json!({"properties": {"a": {"default": 1}}, "required": ["a"]});
    assert_incompatible(NO_DRAFT, excluding(with_default), excluding(of_type("object")), json!({}), "#/not");
}

#[test]
fn dynamic_references_are_followed() {
    let list = |item: &str| json!({"items": {"$dynamicRef": "#item"}, "$defs": {"item": {"$dynamicAnchor": "item", "type": item}}});
    assert_incompatible(DRAFT_2020, list("string"), list("integer"), json!(["a"]), "#/items");
    assert_compatible(DRAFT_2020, list("integer"), list("number"));
    let generic = json!({"$id": "https://e.example/list", "items": {"$dynamicRef": "#item"}, "$defs": {"any": {"$dynamicAnchor": "item"}}});
    let outermost = |item: &str| json!({"$id": "https://e.example/root", "$ref": "list", "$defs": {"list": generic, "item": {"$dynamicAnchor": "item", "type": item}}});
    assert_incompatible(DRAFT_2020, outermost("string"), outermost("integer"), json!(["a"]), "#/items");
    let inner = |item: &str| {
        let typed = json!({"$id": "https://e.example/typed", "$ref": "list", "$defs": {"item": {"$dynamicAnchor": "item", "type": item}}});
        json!({"$ref": "https://e.example/typed", "$defs": {"list": generic, "typed": typed}})
    };
    assert_incompatible(DRAFT_2020, inner("string"), inner("integer"), json!(["a"]), "#/items/$dynamicRef");
}

#[test]
fn keywords_count_only_where_their_draft_has_them() {
    let beside = json!({"$ref": "#/definitions/text", "maxLength": 1, "definitions": {"text": of_type("string")}});
    let inline = json!({"type": "string", "maxLength": 1});
    assert_incompatible(DRAFT_7, beside.clone(), inline, json!("ab"), "#/maxLength");
    let optional = |item: Value| json!({"contains": item, "minContains": 0});
    assert_incompatible(NO_DRAFT, optional(json!({})), optional(of_type("integer")), json!([null]), "#/contains");
    let dynamic = json!({"$dynamicRef": "#/definitions/text", "definitions": {"text": of_type("string")}});
    assert_incompatible(NO_DRAFT, dynamic, of_type("string"), json!(1), "#");
    assert_compatible(DRAFT_2020, beside, json!({"maxLength": 1}));
    assert_incompatible(
        "http://json-schema.org/draft-04/schema#",
        json!({"const": 1}),
        json!({"enum": [1]}),
        json!(2),
        "#",
    );
}

#[test]
fn contained_items_are_counted() {
    assert_incompatible(NO_DRAFT, json!({}), json!({"contains": {}}), json!([]), "#/contains");
    let at_most_one = |kind: &str| json!({"contains": of_type(kind), "maxContains": 1});
    assert_incompatible(DRAFT_2020, at_most_one("integer"), at_most_one("number"), json!([1, 0.5]), "#/contains");
    assert_compatible(NO_DRAFT, json!({"contains": of_type("integer")}), json!({"contains": of_type("number")}));
}

#[test]
fn relative_reference_means_the_document_next_to_it() {
    let with_id = |kind: &str| {
        let references = [
            ("a/order.json", json!({"items": {"$ref": "id.json"}})),
            ("a/id.json", of_type(kind)),
            ("b/id.json", of_type("null")),
        ];
        parse(&json!({"$ref": "a/order.json"}), &references)
    };
    assert_eq!(problems(&with_id("string"), &with_id("integer")).len(), 1);
}

#[test]
fn invalid_keyword_is_named_by_its_path() {
    let schema = parse(&json!({"items": {"properties": {"a": {"anyOf": [{}, {"required": [1]}]}}}}), &[]);
    let error = schema.validate(&Budget::for_request()).expect_err("invalid").to_string();
    assert!(error.starts_with("#/items/properties/a/anyOf/1/required/0: "), "{error}");
}
