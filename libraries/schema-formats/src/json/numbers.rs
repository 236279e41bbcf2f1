//! The exact values of the numbers in a JSON Schema.
//!
//! A [`Value`] has a number as an integer of 64 bits or as a double. So it tells 1 from 1.0, which are equal in JSON Schema, and
//! cannot tell 2^64 from 2^64 + 1. Comparisons therefore read all numbers through [`Numbers`].

use std::collections::HashMap;

use serde_json::Value;

use super::documents::address;
use crate::budget::BYTES_PER_HASH_STEP;
use crate::decimal::Decimal;
use crate::exact_json::{Json, nearest_number, number_texts};
use crate::{Budget, SchemaError};

/// A double keeps all digits of a number that is written with at most this many characters, and without an exponent.
const SHORT_NUMBER_BYTES: usize = 15;
/// The memory for an entry of `Numbers::exact_by_address`, apart from its digits.
const ENTRY_BYTES: usize = 192;

#[derive(Default)]
pub(super) struct Numbers {
    /// Only the numbers that parsing has rounded.
    exact_by_address: HashMap<usize, Decimal>,
    /// The most digits that one of those has.
    max_digits: usize,
}

/// A JSON value that is compared and hashed as JSON Schema defines it: numbers by their values, at any depth.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum ExactValue<'a> {
    Null,
    Bool(bool),
    Number(Decimal),
    String(&'a str),
    Array(Vec<Self>),
    Object(Vec<(&'a str, Self)>),
}

impl Numbers {
    /// Notes the rounded numbers of a document that was parsed from `text`. The document must stay at its address.
    pub(super) fn add_document(&mut self, document: &Value, text: &str, budget: &Budget) -> Result<(), SchemaError> {
        if !has_rounded_number(text) {
            return Ok(());
        }
        self.add(document, &Json::parse_within(text, budget)?, budget)
    }

    fn add(&mut self, value: &Value, written: &Json<'_>, budget: &Budget) -> Result<(), SchemaError> {
        if let Json::Number(text) = written
            && is_rounded(text)
        {
            return self.add_rounded(value, text, budget);
        }
        for (index, item) in written.items().iter().enumerate() {
            self.add(&value[index], item, budget)?;
        }
        for (key, entry) in written.entries() {
            self.add(&value[key.as_ref()], entry, budget)?;
        }
        Ok(())
    }

    fn add_rounded(&mut self, value: &Value, text: &str, budget: &Budget) -> Result<(), SchemaError> {
        budget.reserve(ENTRY_BYTES + text.len())?;
        let Some(number) = exact_number(text) else {
            // A stored schema has to load. Such a number is so small that it has been rounded to 0.
            if budget.is_for_stored() {
                return Ok(());
            }
            return Err(SchemaError::new(format!("an exponent has more than 32 bits; round this number: {text}")));
        };

        self.max_digits = self.max_digits.max(number.precision());
        self.exact_by_address.insert(address(value), number);
        Ok(())
    }

    /// The value of a number of the documents, without trailing zeros. `None` if it is not a number.
    pub(super) fn number(&self, value: &Value) -> Option<Decimal> {
        let number = value.as_number()?;
        match self.exact_by_address.get(&address(value)) {
            Some(exact) => Some(exact.clone()),
            None => exact_number(&number.to_string()),
        }
    }

    pub(super) fn is_integer(&self, value: &Value) -> bool {
        match self.exact_by_address.get(&address(value)) {
            Some(exact) => exact.scale() <= 0,
            None => value.as_f64().is_some_and(|number| number.fract() == 0.0),
        }
    }

    pub(super) fn exact<'a>(&self, value: &'a Value) -> ExactValue<'a> {
        match value {
            Value::Null => ExactValue::Null,
            Value::Bool(flag) => ExactValue::Bool(*flag),
            Value::Number(_) => ExactValue::Number(self.number(value).expect("a Value prints a valid number")),
            Value::String(text) => ExactValue::String(text),
            Value::Array(items) => ExactValue::Array(items.iter().map(|item| self.exact(item)).collect()),
            Value::Object(entries) => {
                ExactValue::Object(entries.iter().map(|(key, entry)| (key.as_str(), self.exact(entry))).collect())
            }
        }
    }

    /// The JSON text of a value for a message, with all digits of its numbers.
    pub(super) fn text_of(&self, value: &Value) -> String {
        match value {
            Value::Array(items) => {
                let items: Vec<_> = items.iter().map(|item| self.text_of(item)).collect();
                format!("[{}]", items.join(","))
            }
            Value::Object(entries) => {
                let entries: Vec<_> = entries
                    .iter()
                    .map(|(key, entry)| format!("{}:{}", Value::from(key.as_str()), self.text_of(entry)))
                    .collect();
                format!("{{{}}}", entries.join(","))
            }
            _ => self.exact_by_address.get(&address(value)).map_or_else(|| value.to_string(), Decimal::to_short_text),
        }
    }

    /// The most work that reading one number takes beyond the usual step.
    pub(super) fn extra_steps(&self) -> usize {
        self.max_digits / BYTES_PER_HASH_STEP
    }
}

/// The text of a document with sorted keys. Numbers are printed as a [`Value`] prints them, unless that would round them.
pub(super) fn normalized_text(document: &Value, text: &str) -> Result<String, SchemaError> {
    if !has_rounded_number(text) {
        return Ok(document.to_string());
    }

    let mut normalized = String::new();
    Json::parse(text)?.write(&mut normalized, |out, number| {
        if is_rounded(number) {
            out.push_str(number);
        } else {
            out.push_str(&nearest_number(number).to_string());
        }
    });
    Ok(normalized)
}

fn has_rounded_number(json: &str) -> bool {
    number_texts(json).any(is_rounded)
}

/// Whether a [`Value`] prints another number than the one that it was parsed from.
fn is_rounded(number: &str) -> bool {
    let is_short = number.len() <= SHORT_NUMBER_BYTES && !number.contains(['e', 'E']);
    !is_short && exact_number(number) != exact_number(&nearest_number(number).to_string())
}

fn exact_number(text: &str) -> Option<Decimal> {
    Some(Decimal::parse(text)?.normalized())
}
