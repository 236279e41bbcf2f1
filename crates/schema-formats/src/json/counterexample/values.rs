//! Generates values and property names for the search for a document that one JSON Schema accepts and another refuses.
//!
//! *Listed* values are those of `enum` and `const`. Property names are built from *words*: the names that the schemas mention,
//! and texts for their patterns.
//!
//! For example, `"maximum": 10` suggests numbers such as 9, 10, 10.001 and 11. The patterns `^id` and `_ms$` suggest the words `id`
//! and `_ms`, from which the name `id_ms` is built that matches both.
//!
//! A `Node` is a subschema. `validator.accepts_kind` checks only its keywords such as `type`, `minimum` and `pattern`.
//! A request's budget limits memory and work, which is counted in *steps*. `copy` is a clone that charges it.

use indexmap::IndexSet;
use serde_json::{Value, json};

use super::{ExampleKey, FIRST_WORDS, RECENT_WORDS, Search, Validity};
use crate::SchemaError;
use crate::budget::BYTES_PER_LOOKUP_STEP;
use crate::json::by_keyword::all;
use crate::json::node::{DEPENDENCIES, Node};
use crate::json::scalars::{Types, listed_values};

/// The minimum length of a text whose length does not matter.
pub(super) const ANY_LENGTH: usize = 0;
/// At most this many listed values of a schema become candidates.
const MAX_LISTED: usize = 256;
/// Longest text that is built (bytes).
const MAX_TEXT_BYTES: usize = 1 << 16;
/// How many names are tried to find some for a combination of patterns.
const MAX_TRIED_NAMES: usize = 512;
/// How many different texts are built for one pattern and length.
const VARIANTS: usize = 4;
/// Building a text costs one step for this many bytes.
const TEXT_BYTES_PER_STEP: usize = 8;
/// The memory for a remembered word or example, apart from its text.
const TEXT_ENTRY_BYTES: usize = 128;
/// Filtering listed values by their type costs one step for this many of them.
const LISTED_VALUES_PER_STEP: usize = 8;
/// The work for one value near a limit.
const BOUNDARY_VALUE_STEPS: usize = 2;
/// The work of getting a short text for a pattern, and of remembering a short word.
const EXAMPLE_STEPS: usize = 5;
const WORD_STEPS: usize = 2;
/// The number of words in a random name is drawn from this list, so half of the names have one word.
const WORD_COUNTS: [usize; 4] = [1, 1, 2, 3];
/// The largest number of words in a name that has to match patterns.
const WORDS_PER_NAME: usize = 3;
/// The distances from a limit at which numbers are tried.
const DISTANCES_FROM_LIMIT: [f64; 7] = [-1.0, -0.5, -0.001, 0.0, 0.001, 0.5, 1.0];

fn simple_values() -> Vec<Value> {
    let scalars = [json!(null), json!(true), json!(false), json!(0), json!(1), json!(-1), json!(0.5), json!(1.5)];
    scalars.into_iter().chain([json!(""), json!("a"), json!([]), json!({})]).collect()
}

/// The JSON for a number, as an integer if it has no fraction and fits into 64 bits.
fn number(float: f64) -> Value {
    if float.fract() == 0.0 && float.abs() < 1e18 { (float as i64).into() } else { float.into() }
}

/// Numbers, multiples and integers around each limit of the schema, and around the current value.
fn numbers_near_limits(schema: Node<'_>, current: &Value) -> Vec<Value> {
    let bounds = ["minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum"].map(|name| schema.keyword(name));
    // The multiples of 1 are the integers.
    let factors = [schema.keyword("multipleOf").as_f64(), Some(1.0)];

    let mut numbers = Vec::new();
    for limit in bounds.into_iter().chain([current, schema.keyword("multipleOf")]) {
        let Some(float) = limit.as_f64() else { continue };
        numbers.extend(DISTANCES_FROM_LIMIT.map(|distance| number(float + distance)));
        for factor in factors.into_iter().flatten() {
            numbers.extend(multiples_around(float, factor));
        }
    }
    numbers
}

/// The multiple of `factor` that is nearest to `limit`, and its two neighbours: 6, 9 and 12 for the limit 10 and the factor 3.
fn multiples_around(limit: f64, factor: f64) -> [Value; 3] {
    let nearest_quotient = (limit / factor).round();
    [-1.0, 0.0, 1.0].map(|change| number((nearest_quotient + change) * factor))
}

/// Lengths around each limit of the schema, the length of the current text, and 0.
fn lengths_near_limits(schema: Node<'_>, current: &Value) -> impl Iterator<Item = usize> {
    let lengths = ["minLength", "maxLength"]
        .into_iter()
        .filter_map(move |keyword| schema.keyword(keyword).as_u64())
        .flat_map(|limit| [limit.saturating_sub(1), limit, limit.saturating_add(1)])
        .map(|length| length as usize);
    let current_length = current.as_str().map(str::len);
    lengths.chain(current_length).chain([0]).filter(|length| *length <= MAX_TEXT_BYTES)
}

/// The runs of letters, digits, `-` and `_` in a pattern's text.
fn words_of(pattern: &str) -> impl Iterator<Item = &str> {
    let is_word_character = |character: char| character.is_alphanumeric() || "-_".contains(character);
    pattern.split(move |character: char| !is_word_character(character))
}

/// The name at `position` in the list of all triples of words, in which the first word changes fastest.
/// For the words `x` and `y`, that list starts with `xxx`, `yxx`, `xyx`, `yyx`, `xxy`.
fn word_triple(words: &IndexSet<String>, position: usize) -> String {
    let word_count = words.len();
    let first = position % word_count;
    let second = position / word_count % word_count;
    let third = position / word_count / word_count % word_count;
    [first, second, third].map(|index| words[index].as_str()).concat()
}

impl<'a> Search<'a> {
    pub(super) fn any_value(&mut self) -> Value {
        let mut values = simple_values();
        values.swap_remove(self.random.below(values.len()))
    }

    /// Replaces a value by one with the validity `goal`, judged by the keywords without subschemas. The value stays if none is found.
    pub(super) fn replace(&mut self, schema: Node<'a>, value: &mut Value, goal: Validity) -> Result<(), SchemaError> {
        let mut generated_values = simple_values();
        generated_values.extend(self.near_limits(schema, value)?);
        match goal {
            Validity::Valid => self.replace_by_valid(schema, value, &generated_values),
            Validity::Invalid => self.replace_by_invalid(schema, value, &generated_values),
        }
    }

    fn replace_by_valid(
        &mut self,
        schema: Node<'a>,
        value: &mut Value,
        generated_values: &[Value],
    ) -> Result<(), SchemaError> {
        let enum_values = listed_values(schema).unwrap_or_default();
        let candidates = self.shuffled_candidates(enum_values, generated_values);

        // The search wants a value that satisfies one schema and fails another. `violated` is the schema that a value was last
        // made to fail. Three times out of four, prefer a value that still fails it.
        if let Some(violated_schema) = self.current_attempt.violated
            && !self.random.one_in(4)
        {
            self.replace_keeping_violation(schema, violated_schema, value, &candidates)
        } else {
            self.replace_by_first(schema, Validity::Valid, value, &candidates)
        }
    }

    fn replace_by_invalid(
        &mut self,
        schema: Node<'a>,
        value: &mut Value,
        generated_values: &[Value],
    ) -> Result<(), SchemaError> {
        let no_enum_values: &[Value] = &[];
        let candidates = self.shuffled_candidates(no_enum_values, generated_values);
        self.replace_by_first(schema, Validity::Invalid, value, &candidates)?;
        self.current_attempt.violated = Some(schema);
        Ok(())
    }

    /// Up to [`MAX_LISTED`] of the `enum_values`, and all `generated_values`, in random order.
    fn shuffled_candidates<'v>(&mut self, enum_values: &'v [Value], generated_values: &'v [Value]) -> Vec<&'v Value> {
        let mut candidates: Vec<_> = self.random_window(enum_values).iter().chain(generated_values).collect();
        self.random.shuffle(&mut candidates);
        candidates
    }

    /// [`MAX_LISTED`] consecutive values from a random position, or all values if there are no more than that.
    fn random_window<'v>(&mut self, values: &'v [Value]) -> &'v [Value] {
        let length = values.len().min(MAX_LISTED);
        let last_start = values.len() - length;
        let start = self.random.below(last_start + 1);
        &values[start..start + length]
    }

    /// Replaces the value by the first candidate with the validity `goal`, if there is one.
    fn replace_by_first(
        &mut self,
        schema: Node<'a>,
        goal: Validity,
        value: &mut Value,
        candidates: &[&Value],
    ) -> Result<(), SchemaError> {
        for candidate in candidates {
            if Validity::of(self.validator.accepts_kind(schema, candidate)?) == goal {
                *value = self.copy(candidate)?;
                break;
            }
        }
        Ok(())
    }

    /// Replaces the value by the first candidate that satisfies `schema` and fails `violated_schema`. The fallback is the first
    /// candidate that satisfies `schema`.
    fn replace_keeping_violation(
        &mut self,
        schema: Node<'a>,
        violated_schema: Node<'a>,
        value: &mut Value,
        candidates: &[&Value],
    ) -> Result<(), SchemaError> {
        let mut has_fallback = false;
        for candidate in candidates {
            if !self.validator.accepts_kind(schema, candidate)? {
                continue;
            }
            let keeps_violation = !self.validator.accepts_kind(violated_schema, candidate)?;
            if keeps_violation {
                *value = self.copy(candidate)?;
                break;
            }
            if !has_fallback {
                *value = self.copy(candidate)?;
                has_fallback = true;
            }
        }
        Ok(())
    }

    /// Values of one type that are worth trying for these schemas: simple values, listed values, and values near their limits.
    pub(in crate::json) fn candidates(
        &mut self,
        schemas: &[Node<'a>],
        json_type: Types,
    ) -> Result<Vec<Value>, SchemaError> {
        let is_wanted = |value: &Value| json_type.has(Types::of_value(value));
        let mut candidates: IndexSet<_> = simple_values().into_iter().filter(is_wanted).collect();
        for schema in schemas {
            let enum_values = listed_values(*schema).unwrap_or_default();
            let no_current_value = Value::Null;
            let boundary_values = self.near_limits(*schema, &no_current_value)?;
            self.charge_candidates(enum_values, &boundary_values)?;

            let wanted_enum_values = enum_values.iter().filter(|value| is_wanted(value)).take(MAX_LISTED);
            let wanted_boundary_values = boundary_values.iter().filter(|value| is_wanted(value));
            for value in wanted_enum_values.chain(wanted_boundary_values) {
                candidates.insert(self.copy(value)?);
            }
        }
        Ok(candidates.into_iter().collect())
    }

    /// Finds up to `count` undeclared names of up to three words. Each pattern comes with whether the names must match or fail it.
    pub(in crate::json) fn names_matching(
        &mut self,
        patterns: &[(&'a str, bool)],
        declared_names: &IndexSet<&str>,
        count: usize,
    ) -> Result<Vec<String>, SchemaError> {
        let words = self.words_for_patterns(patterns)?;

        // One word is empty, so the triples include the shorter names.
        let triple_count = words.len().saturating_pow(WORDS_PER_NAME as u32);
        let mut names = IndexSet::new();
        for position in 0..triple_count.min(MAX_TRIED_NAMES) {
            let name = word_triple(&words, position);
            self.charge_word_triple(&name)?;

            if declared_names.contains(name.as_str()) || !self.fits_patterns(&name, patterns)? {
                continue;
            }
            let is_new = names.insert(name);
            if is_new && names.len() == count {
                break;
            }
        }
        Ok(names.into_iter().collect())
    }

    /// The words to build names from: a few fixed ones, a text for each pattern that must match, and the words in each pattern.
    fn words_for_patterns(&mut self, patterns: &[(&'a str, bool)]) -> Result<IndexSet<String>, SchemaError> {
        let mut words = IndexSet::from(FIRST_WORDS.map(str::to_owned));
        for (pattern, _) in patterns.iter().filter(|(_, must_match)| *must_match) {
            words.insert(self.text_for(pattern, ANY_LENGTH)?);
        }
        for (pattern, _) in patterns {
            self.charge_pattern_split(pattern)?;
            words.extend(words_of(pattern).map(str::to_owned));
        }
        Ok(words)
    }

    /// Whether the name matches exactly those patterns that it must match.
    fn fits_patterns(&mut self, name: &str, patterns: &[(&'a str, bool)]) -> Result<bool, SchemaError> {
        all(patterns, |(pattern, must_match)| Ok(self.validator.matches(pattern, name)? == *must_match))
    }

    /// Numbers and texts on both sides of the schema's limits, and near the current value.
    fn near_limits(&mut self, schema: Node<'a>, current: &Value) -> Result<Vec<Value>, SchemaError> {
        let mut values = numbers_near_limits(schema, current);
        for length in lengths_near_limits(schema, current) {
            self.charge_text(length)?;
            values.push("a".repeat(length).into());
            if let Some(pattern) = schema.keyword("pattern").as_str() {
                values.push(self.text_for(pattern, length)?.into());
            }
        }
        values.push(self.any_name()?.into());
        Ok(values)
    }

    /// A text that probably matches the pattern, with at least this length. The text is also remembered as a word.
    pub(super) fn text_for(&mut self, pattern: &'a str, min_length: usize) -> Result<String, SchemaError> {
        let key = ExampleKey { pattern, least_length: min_length, variant: self.random.below(VARIANTS) };
        self.charge_example_lookup(pattern, min_length)?;
        let text = match self.cached_example(key)? {
            Some(example) => example,
            // Without an example, a random half of the pattern's words may match.
            None => self.random_words_of(pattern),
        };
        self.remember(&text)?;
        Ok(text)
    }

    /// A text that matches the key's pattern. `None` if none was found.
    fn cached_example(&mut self, key: ExampleKey<'a>) -> Result<Option<String>, SchemaError> {
        if !self.vocabulary.examples.contains_key(&key) {
            let example = self.validator.patterns.example(key.pattern, key.least_length, key.variant)?;
            self.reserve_text(example.as_deref().unwrap_or_default())?;
            self.vocabulary.examples.insert(key, example);
        }
        Ok(self.vocabulary.examples[&key].clone())
    }

    fn random_words_of(&mut self, pattern: &str) -> String {
        let mut text = String::new();
        for word in words_of(pattern) {
            if self.random.one_in(2) {
                text.push_str(word);
            }
        }
        text
    }

    /// Adds to the words: `count` times, a random name that the schema mentions, and a text for a random one of its patterns.
    pub(super) fn remember_names(&mut self, schema: Node<'a>, count: usize) -> Result<(), SchemaError> {
        for _ in 0..count {
            // The keys under `properties` and under the keywords for dependencies are property names.
            let keys = DEPENDENCIES.into_iter().chain(["properties"]).flat_map(|keyword| schema.entries(keyword));
            let required = schema.items_of("required").iter().filter_map(Value::as_str);
            if let Some(name) = self.choose(keys.map(|(name, _)| name).chain(required))? {
                self.remember(name)?;
            }
            if let Some((pattern, _)) = self.choose(schema.entries("patternProperties"))? {
                // `text_for` remembers the text that it builds.
                self.text_for(pattern, ANY_LENGTH)?;
            }
        }
        Ok(())
    }

    /// Adds a word for later names. It also takes a random place among the few recent words, which new names prefer.
    fn remember(&mut self, word: &str) -> Result<(), SchemaError> {
        self.charge_word(word)?;

        let slot = self.random.below(RECENT_WORDS);
        let (word_index, _) = self.vocabulary.words.insert_full(word.to_owned());
        self.vocabulary.recent_words[slot] = word_index;
        Ok(())
    }

    /// Joins one to three random words. A name may need several words to match two patterns, or one and not another.
    pub(super) fn any_name(&mut self) -> Result<String, SchemaError> {
        let mut name = String::new();
        let word_count = WORD_COUNTS[self.random.below(WORD_COUNTS.len())];
        for _ in 0..word_count {
            let index = self.random_word_index();
            name.push_str(&self.vocabulary.words[index]);
        }
        self.charge_text(name.len())?;
        Ok(name)
    }

    /// The index of a random word. Half of the time, it is a recent one.
    fn random_word_index(&mut self) -> usize {
        let any_index = self.random.below(self.vocabulary.words.len());
        let slot = self.random.below(2 * RECENT_WORDS);
        if slot < RECENT_WORDS { self.vocabulary.recent_words[slot] } else { any_index }
    }
}

/// Budget accounting. Each method fails once the budget is used up.
impl Search<'_> {
    fn charge_candidates(&self, enum_values: &[Value], boundary_values: &[Value]) -> Result<(), SchemaError> {
        let filter_steps = enum_values.len() / LISTED_VALUES_PER_STEP;
        self.validator.budget.spend(filter_steps + BOUNDARY_VALUE_STEPS * boundary_values.len())
    }

    fn charge_pattern_split(&self, pattern: &str) -> Result<(), SchemaError> {
        self.validator.budget.spend(1 + pattern.len())
    }

    fn charge_word_triple(&self, name: &str) -> Result<(), SchemaError> {
        self.validator.budget.spend(WORDS_PER_NAME + name.len() / TEXT_BYTES_PER_STEP)
    }

    fn charge_text(&self, length: usize) -> Result<(), SchemaError> {
        self.validator.budget.spend(length / TEXT_BYTES_PER_STEP)
    }

    fn charge_example_lookup(&self, pattern: &str, min_length: usize) -> Result<(), SchemaError> {
        self.validator.budget.spend(EXAMPLE_STEPS + (pattern.len() + min_length) / TEXT_BYTES_PER_STEP)
    }

    /// Every word costs a lookup, and a new one also costs memory.
    fn charge_word(&self, word: &str) -> Result<(), SchemaError> {
        self.validator.budget.spend(WORD_STEPS + word.len() / BYTES_PER_LOOKUP_STEP)?;
        if self.vocabulary.words.contains(word) { Ok(()) } else { self.reserve_text(word) }
    }

    fn reserve_text(&self, text: &str) -> Result<(), SchemaError> {
        self.validator.budget.reserve(TEXT_ENTRY_BYTES + text.len())
    }
}
