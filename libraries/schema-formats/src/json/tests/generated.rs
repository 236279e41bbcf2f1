//! Generated pairs of schemas, judged by a validator. `LOCKGATE_SCHEMA_PAIRS` sets their number, and
//! `LOCKGATE_SEED` the seed of the first.

use std::ops::Range;

use rand::prelude::*;
use serde_json::{Value, json};

use super::search::counterexample;
use super::{DRAFT_7, DRAFT_2019, DRAFT_2020, NO_DRAFT, in_draft, parse, problems};

const NAMES: [&str; 3] = ["a", "b", "ab"];
const TYPES: [&str; 6] = ["null", "integer", "number", "string", "object", "array"];
const PATTERNS: [&str; 5] = ["^a", "b$", "^b", "^(?!a)", "(?<!a)b"];
/// How many documents are searched for each compatible pair, in addition to all small ones.
const SEARCHED_DOCUMENTS: usize = 300;

/// Makes the same schema again from the same seed, except for the one decision with the number `changed`.
struct Generator {
    seed: u64,
    changed: usize,
    decisions: usize,
    draft: &'static str,
    for_arrays: bool,
}

impl Generator {
    /// `place` names the decision, so that a change leaves the other parts as they are.
    fn pick(&mut self, place: &mut u64, choices: usize) -> usize {
        *place = place.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_add(1);
        self.decisions += 1;
        StdRng::seed_from_u64(self.seed ^ *place ^ u64::from(self.decisions == self.changed)).random_range(0..choices)
    }

    fn root(&mut self) -> Value {
        let mut root = self.schema(1, 2, true);
        let mut shared = self.schema(2, 1, false);
        shared[if self.draft == DRAFT_2020 { "$dynamicAnchor" } else { "title" }] = "shared".into();
        root["definitions"] = json!({"shared": {"$ref": "#/$defs/shared"}});
        root["$defs"] = json!({"shared": shared});
        in_draft(self.draft, root)
    }

    /// Generates a schema. With `may_refer`, it may refer to the shared definition.
    fn schema(&mut self, mut place: u64, depth: u32, may_refer: bool) -> Value {
        let mut schema = json!({});
        for index in 0..=self.pick(&mut place, 3) as u64 {
            let mut place = place ^ ((index + 1) << 8);
            let kind = self.pick(&mut place, if depth == 0 { 7 } else { 16 });
            let for_arrays = self.for_arrays;
            let draft = self.draft;
            let mut part = |number: u64| self.schema(place ^ (number << 16), depth - 1, may_refer);
            let keywords = match kind {
                0..7 if for_arrays => self.array_keyword(kind, place),
                0..7 => self.object_keyword(kind, place),
                7 | 8 => json!({"allOf": [part(1)]}),
                9 => json!({"anyOf": [part(1), part(2)]}),
                // Branches of oneOf are assumed not to overlap.
                10 => {
                    let marker = if may_refer {
                        json!({"required": ["a"], "minItems": 2})
                    } else {
                        json!({"maxItems": 0, "required": ["b"]})
                    };
                    json!({"oneOf": [{"allOf": [marker, part(1)]}, {"not": marker, "allOf": [part(2)]}]})
                }
                11 => json!({"if": part(1), "then": part(2), "else": part(3)}),
                12 => json!({"not": part(1)}),
                13 if draft == DRAFT_7 => json!({"dependencies": {"a": part(1)}}),
                13 => json!({"dependentSchemas": {"a": part(1)}}),
                14 if may_refer && draft == DRAFT_2020 => json!({"$dynamicRef": "#shared"}),
                _ if may_refer => json!({"$ref": "#/definitions/shared"}),
                _ => json!({}),
            };
            for (keyword, value) in keywords.as_object().into_iter().flatten() {
                schema[keyword] = value.clone();
            }
        }
        schema
    }

    fn object_keyword(&mut self, kind: usize, mut place: u64) -> Value {
        let place = &mut place;
        match kind {
            0 | 1 => json!({"properties": {NAMES[self.pick(place, 3)]: self.leaf(place)}}),
            2 => json!({"patternProperties": {PATTERNS[self.pick(place, 5)]: self.leaf(place)}}),
            3 => json!({"required": [NAMES[self.pick(place, 3)]]}),
            4 => json!({"additionalProperties": self.rest(place)}),
            _ => json!({"unevaluatedProperties": self.rest(place)}),
        }
    }

    fn array_keyword(&mut self, kind: usize, mut place: u64) -> Value {
        let place = &mut place;
        match kind {
            0 | 1 => {
                let items: Value = (0..=self.pick(place, 2)).map(|_| self.leaf(place)).collect();
                json!({if self.draft == DRAFT_2020 { "prefixItems" } else { "items" }: items})
            }
            2 => json!({["items", "additionalItems"][self.pick(place, 2)]: self.rest(place)}),
            3 => json!({["minItems", "maxItems"][self.pick(place, 2)]: self.pick(place, 3)}),
            4 => {
                json!({"contains": self.leaf(place), ["minContains", "maxContains"][self.pick(place, 2)]: self.pick(place, 3)})
            }
            _ => json!({"unevaluatedItems": self.rest(place)}),
        }
    }

    fn rest(&mut self, place: &mut u64) -> Value {
        if self.pick(place, 3) > 0 { json!(false) } else { self.leaf(place) }
    }

    fn leaf(&mut self, place: &mut u64) -> Value {
        match self.pick(place, 11) {
            0 => json!({}),
            1 => json!({"enum": [1, "a"]}),
            2 => json!({"minimum": 1}),
            3 => json!({"type": ["integer", "string"]}),
            8 => json!({"$ref": "#"}),
            9 => json!({"const": {"a": 1}}),
            10 => json!({"enum": [{}, [], [1]]}),
            kind => json!({"type": TYPES[kind - 4]}),
        }
    }
}

/// All small arrays, or all small objects.
fn documents(for_arrays: bool) -> Vec<Value> {
    let values = [json!(null), json!(0), json!(1), json!(1.5), json!("a")];
    let mut documents = vec![if for_arrays { json!([]) } else { json!({}) }];
    for name in NAMES.into_iter().chain(["c", "ac", "cb", "bc"]).take(if for_arrays { 3 } else { 7 }) {
        let extended = |(document, value): (&Value, &Value)| {
            let mut document = document.clone();
            match &mut document {
                Value::Array(items) => items.push(value.clone()),
                object => object[name] = value.clone(),
            }
            document
        };
        let small = documents.iter().filter(|document| document.as_object().is_none_or(|object| object.len() < 2));
        let more: Vec<_> =
            small.flat_map(|document| values.iter().map(move |value| (document, value))).map(extended).collect();
        documents.extend(more);
    }
    documents.extend(values);
    documents
}

/// Two schemas that differ in one decision, and whether they are for arrays.
fn pair(seed: u64) -> ([Value; 2], bool) {
    let mut random = StdRng::seed_from_u64(seed);
    let draft = *[NO_DRAFT, DRAFT_7, DRAFT_2019, DRAFT_2020, DRAFT_2020].choose(&mut random).expect("not empty");
    let for_arrays = random.random_ratio(1, 3);
    let mut generator = Generator { seed: random.random(), changed: 0, decisions: 0, draft, for_arrays };
    let first = generator.root();
    let changed = random.random_range(1..=generator.decisions);
    ([first, Generator { changed, decisions: 0, ..generator }.root()], for_arrays)
}

fn pairs() -> u64 {
    std::env::var("LOCKGATE_SCHEMA_PAIRS").map_or(300, |number| number.parse().expect("a number"))
}

fn seeds(count: u64) -> Range<u64> {
    let first = lockgate_seed::seed().saturating_sub(1);
    first..first + count
}

pub(super) fn validator(text: &Value) -> jsonschema::Validator {
    let options = jsonschema::options();
    let options = if text.get("$schema").is_some() { options } else { options.with_draft(jsonschema::Draft::Draft7) };
    options.build(text).expect("a valid schema")
}

/// A document that only the schema with the index `writer` accepts.
fn refused_document(texts: &[Value; 2], writer: usize, documents: &[Value]) -> Option<Value> {
    let writes = validator(&texts[writer]);
    let reads = validator(&texts[1 - writer]);
    let refused = documents.iter().find(|one| writes.is_valid(one) && !reads.is_valid(one)).cloned();
    refused.or_else(|| counterexample(texts, &writes, &reads, &documents[0], SEARCHED_DOCUMENTS))
}

#[test]
fn validator_accepts_the_writers_documents_if_the_reader_is_compatible() {
    let pairs = pairs();
    let documents = [documents(false), documents(true)];
    let mut compatible_count = 0;
    let mut incompatible_count = 0;
    for (texts, for_arrays) in seeds(pairs).map(pair).filter(|([first, second], _)| first != second) {
        let schemas = texts.each_ref().map(|text| parse(text, &[]));
        for (reader, writer) in [(0, 1), (1, 0)] {
            assert_eq!(problems(&schemas[reader], &schemas[reader]), [], "{}", texts[reader]);
            let is_compatible = problems(&schemas[reader], &schemas[writer]).is_empty();
            if !is_compatible {
                incompatible_count += 1;
                continue;
            }

            compatible_count += 1;
            let refused = refused_document(&texts, writer, &documents[usize::from(for_arrays)]);
            assert_eq!(refused, None, "reader {}, writer {}", texts[reader], texts[writer]);
        }
    }
    assert!(compatible_count > pairs / 4, "only {compatible_count} compatible pairs");
    assert!(incompatible_count > pairs / 4, "only {incompatible_count} incompatible pairs");
}
