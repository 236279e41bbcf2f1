//! Numbers, which are compared by their exact values, and patterns, which may become wider.

use rand::prelude::*;
use serde_json::{Value, json};

use super::generated::validator;
use super::{DRAFT_7, DRAFT_2020, NO_DRAFT, assert_compatible, assert_incompatible, of_type, parse, problems};
use crate::{Budget, ReferencedText, Schema, SchemaError, SchemaType};

/// 2^64 and its successor, which round to the same double.
const LARGE: &str = "18446744073709551616";
const LARGER: &str = "18446744073709551617";

/// Parses a text, because a `Value` would round its numbers.
fn parse_text(text: &str) -> Schema {
    Schema::parse(SchemaType::Json, text, &[], &Budget::for_request()).expect("valid")
}

/// Whether the template with the reader's number in place of `N` reads the one with the writer's.
fn reads(template: &str, reader: &str, writer: &str) -> bool {
    let [reader, writer] = [reader, writer].map(|number| parse_text(&template.replace('N', number)));
    problems(&reader, &writer).is_empty()
}

#[test]
fn spelling_of_a_number_does_not_count() {
    let templates = [
        r#"{"const":N}"#,
        r#"{"enum":["a",N],"const":N}"#,
        r#"{"const":{"a":[0,N]}}"#,
        r#"{"not":{"enum":[[N]]}}"#,
        r#"{"minimum":N,"exclusiveMaximum":N,"multipleOf":N}"#,
    ];
    let spellings = [
        ("1.0", "1"),
        ("100", "1E+2"),
        ("9007199254740993", "9007199254740993.0"),
        (LARGER, "184467440737095516.170e2"),
    ];
    for template in templates {
        for (one, other) in spellings {
            assert!(reads(template, one, other) && reads(template, other, one), "{template}: {one} and {other}");
        }
    }
    assert!(reads(r#"{"const":N}"#, "0", "-0.0"));
}

#[test]
fn all_digits_of_a_number_count() {
    let neighbours = [
        (LARGE, LARGER),
        ("9007199254740992.0", "9007199254740993"),
        ("0.1", "0.10000000000000000001"),
        ("1e-400", "2e-400"),
    ];
    for (smaller, larger) in neighbours {
        // The verdicts for a reader with the larger number, and for one with the smaller.
        for (template, verdicts) in [
            (r#"{"const":N}"#, [false, false]),
            (r#"{"items":{"enum":[null,{"a":[N]}]}}"#, [false, false]),
            (r#"{"maximum":N}"#, [true, false]),
            (r#"{"exclusiveMinimum":N}"#, [false, true]),
            (r#"{"minimum":-N}"#, [true, false]),
        ] {
            assert_eq!(
                [reads(template, larger, smaller), reads(template, smaller, larger)],
                verdicts,
                "{template}: {larger}"
            );
        }
        assert!(!reads(r#"{"multipleOf":N}"#, larger, smaller), "{larger}");
    }

    let [reader, writer] = [LARGE, LARGER].map(|number| parse_text(&format!(r#"{{"const":[{number}]}}"#)));
    assert_eq!(problems(&reader, &writer)[0].reason, format!("the reader lacks the writer's value [{LARGER}]"));
}

#[test]
fn listed_numbers_are_checked_exactly() {
    let check = |reader: &str, number: &str| {
        problems(&parse_text(reader), &parse_text(&format!(r#"{{"const":{number}}}"#))).is_empty()
    };
    for (reader, accepted, refused) in [
        (r#"{"type":"integer"}"#, "1e30", "12345678901234567.5"),
        (r#"{"multipleOf":2}"#, LARGE, LARGER),
        (r#"{"maximum":18446744073709551616}"#, LARGE, LARGER),
        (r#"{"multipleOf":0.5,"maximum":2}"#, "1.50", "1.25"),
    ] {
        assert_eq!([check(reader, accepted), check(reader, refused)], [true, false], "{reader}");
    }
}

#[test]
fn limits_of_numbers_are_exact() {
    let large = i64::MAX;
    assert_incompatible(NO_DRAFT, json!({"maximum": large}), json!({"maximum": large - 1}), json!(large), "#/maximum");
    let step = 10_000_000_000_i64;
    assert_incompatible(
        NO_DRAFT,
        json!({"multipleOf": step + 1}),
        json!({"multipleOf": step}),
        json!(step + 1),
        "#/multipleOf",
    );
    assert_compatible(NO_DRAFT, json!({"multipleOf": 100}), json!({"multipleOf": 0.04}));
}

#[test]
fn numbers_of_references_are_exact() {
    let [reader, writer] = [LARGE, LARGER].map(|number| {
        let references = [ReferencedText { name: "a.json".into(), text: format!(r#"{{"const":{number}}}"#) }];
        Schema::parse(SchemaType::Json, r#"{"$ref":"a.json"}"#, &references, &Budget::for_request()).expect("valid")
    });
    assert_ne!(problems(&reader, &writer), []);
}

#[test]
fn normalized_text_rounds_no_number() {
    let schema = parse_text(&format!(r#"{{"title": "1e-999", "enum": [1.50, {LARGER}], "default": true}}"#));
    assert_eq!(schema.normalized(), format!(r#"{{"default":true,"enum":[1.5,{LARGER}],"title":"1e-999"}}"#));
}

#[test]
fn only_a_stored_schema_may_have_an_exponent_beyond_32_bits() {
    let parse = |budget| Schema::parse(SchemaType::Json, r#"{"const":1e-9999999999}"#, &[], &budget).map(drop);
    assert!(matches!(parse(Budget::for_request()), Err(SchemaError::Invalid(_))));
    assert_eq!(parse(Budget::for_stored()), Ok(()));
}

#[test]
fn pattern_may_become_wider() {
    let closed = |pattern: &str| json!({"allOf": [{"properties": {"id": {"pattern": pattern}}}], "unevaluatedProperties": false});
    let [narrow, wide] = [r"^\w+\.\w+$", r"^[\w-]+(\.[\w-]+)+$"].map(closed);
    assert_compatible(DRAFT_2020, narrow.clone(), wide.clone());
    assert_incompatible(DRAFT_2020, wide, narrow, json!({"id": "a.b.c"}), "#/properties/id/pattern");
}

#[test]
fn wider_pattern_must_not_reach_another_branch_of_one_of() {
    let choice = |pattern: &str, other: Value| json!({"oneOf": [{"type": "string", "pattern": pattern}, other]});
    assert_compatible(DRAFT_7, choice("^a", of_type("array")), choice("^[ab]", of_type("array")));

    let other = json!({"type": "string", "pattern": "^b"});
    let [writer, reader] = ["^a", "^[ab]"].map(|pattern| parse(&choice(pattern, other.clone()), &[]));
    assert_eq!([&writer, &reader].map(|schema| schema.encode(&json!("b"), None).is_ok()), [true, false]);
    assert_ne!(problems(&reader, &writer), []);
}

fn random_pattern(random: &mut StdRng) -> String {
    let start = ["", "^", "^", "^(?!a)", "^(?=.b)"].choose(random).expect("not empty");
    let mut pattern = (*start).to_owned();
    for _ in 0..random.random_range(1..3) {
        pattern += ["a", "b", "[ab]", "[^a]", ".", r"\w", r"\s", "é", "(a|bb)"].choose(random).expect("not empty");
        pattern += ["", "", "*", "+", "?"].choose(random).expect("not empty");
    }
    pattern + ["", "$", "$", "|b$", "(?!b)"].choose(random).expect("not empty")
}

/// Numbers that doubles hold exactly, so that the validator does not round.
fn numbers() -> Value {
    json!([-1, -0.0, 0, 0.5, 1, 1.0, 1.5, 2, 2.0, 3])
}

fn random_keyword(random: &mut StdRng) -> Value {
    let numbers = numbers();
    let mut number = || numbers.as_array().and_then(|numbers| numbers.choose(random)).expect("not empty").clone();
    let [first, second] = [number(), number()];
    match random.random_range(0..10) {
        0 => json!({"const": first}),
        1 => json!({"enum": [first, [second]]}),
        2 => json!({["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"][random.random_range(0..4)]: first}),
        3 => json!({"multipleOf": json!([0.5, 1, 1.0, 1.5, 2.0])[random.random_range(0..5)]}),
        4 => of_type("integer"),
        _ => json!({"pattern": random_pattern(random)}),
    }
}

#[test]
fn validator_accepts_the_writers_numbers_and_texts_if_the_reader_is_compatible() {
    let mut texts = vec![String::new()];
    for length in 0..3 {
        let longest = texts.iter().filter(|text| text.chars().count() == length);
        let longer: Vec<_> =
            longest.flat_map(|text| "abc\né".chars().map(move |letter| format!("{text}{letter}"))).collect();
        texts.extend(longer);
    }
    let mut documents: Vec<_> = texts.into_iter().map(Value::from).collect();
    for number in numbers().as_array().expect("a list") {
        documents.extend([number.clone(), json!([number])]);
    }

    let mut random = lockgate_seed::rng(1);
    let mut compatible_count = 0;
    let mut incompatible_count = 0;
    for _ in 0..150 {
        let shared = random_keyword(&mut random);
        let form = random.random_range(0..5);
        let texts = [(); 2].map(|()| match (form, random_keyword(&mut random)) {
            (0, keyword) => json!({"not": keyword}),
            (1, keyword) => json!({"allOf": [shared, keyword]}),
            (2, keyword) => json!({"anyOf": [shared, keyword]}),
            (_, keyword) => keyword,
        });

        for [writer, reader] in [[&texts[0], &texts[1]], [&texts[1], &texts[0]]] {
            let is_compatible = problems(&parse(reader, &[]), &parse(writer, &[])).is_empty();
            if !is_compatible {
                incompatible_count += 1;
                continue;
            }

            compatible_count += 1;
            let [writes, reads] = [writer, reader].map(validator);
            let refused = documents.iter().find(|document| writes.is_valid(document) && !reads.is_valid(document));
            assert_eq!(refused, None, "reader {reader}, writer {writer}");
        }
    }
    assert!(compatible_count > 10, "only {compatible_count} compatible pairs");
    assert!(incompatible_count > 10, "only {incompatible_count} incompatible pairs");
}
