//! Prints Avro records as JSON. Bytes are strings of the code points 0 to 255, as in Avro's JSON encoding. A union is printed as its
//! plain value. If the encoder would not choose the same branch for that text, the branch is named, as in `{"long": 1}`.
//!
//! The keys of an object may be printed in another order than they are read. So the decoder first prints each entry as it comes,
//! and notes its range in the output. At the end of the map or record, it rearranges these ranges.

use std::collections::BTreeMap;
use std::ops::Range;

use lockgate_common::varint;
use serde_json::Value;

use super::AvroSchema;
use super::encoder::chosen_branch;
use super::limits::{MAX_RECORD_DEPTH, MAX_RECORD_GROWTH_BYTES};
use super::logical::{Logical, print_duration, print_uuid};
use super::types::{Field, Kind, NamedList, Type, TypeId, Types};
use crate::decimal::Decimal;
use crate::exact_json::{push, push_comma, push_key, push_string};
use crate::{Notation, SchemaError};

/// The longest JSON for one byte of a string: an escape such as `\u0000`.
const MAX_JSON_BYTES_PER_BYTE: usize = 6;
/// The work of asking the encoder for branches, in its steps and in bytes of JSON: for a record, and for each of its bytes. After that,
/// branches are named without asking.
const TRIAL_STEPS: usize = 100_000;
const TRIAL_STEPS_PER_BYTE: usize = 100;

/// The order of a record's fields in the text.
#[derive(Clone, Copy)]
pub(crate) enum FieldOrder {
    Sorted,
    Declared,
}

impl AvroSchema {
    pub(crate) fn decode(&self, bytes: &[u8], notation: Notation, order: FieldOrder) -> Result<String, SchemaError> {
        let max_output_bytes = MAX_RECORD_GROWTH_BYTES + MAX_JSON_BYTES_PER_BYTE * bytes.len();
        let mut decoder = Decoder {
            types: &self.types,
            notation,
            order,
            input: Input { unread: bytes },
            out: String::new(),
            max_output_bytes,
            trial_steps_left: TRIAL_STEPS + TRIAL_STEPS_PER_BYTE * bytes.len(),
        };
        decoder.value(self.root, 0)?;

        match decoder.input.unread.len() {
            0 => Ok(decoder.out),
            left => Err(SchemaError::new(format!("{left} bytes follow the record"))),
        }
    }
}

/// Reads the values of Avro's binary encoding, one after the other.
struct Input<'a> {
    unread: &'a [u8],
}

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], SchemaError> {
        self.unread.split_off(..count).ok_or_else(|| SchemaError::new("the record ends before its last value"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SchemaError> {
        self.take(N)?.try_into().map_err(SchemaError::new)
    }

    /// Reads a zigzag varint.
    fn number<T: TryFrom<i64>>(&mut self, name_in_error: &str) -> Result<T, SchemaError> {
        let number = varint::read_i64(|| self.array().map(|[byte]| byte), || invalid(name_in_error))?;
        T::try_from(number).map_err(|_| invalid(name_in_error))
    }

    fn bytes(&mut self) -> Result<&'a [u8], SchemaError> {
        let length = self.number("length")?;
        self.take(length)
    }

    fn text(&mut self) -> Result<&'a str, SchemaError> {
        str::from_utf8(self.bytes()?).map_err(|_| SchemaError::new("a string is not UTF-8"))
    }

    /// Reads the header of the next block of an array or map, and returns its number of items. `None` after the last block.
    fn block(&mut self) -> Result<Option<u64>, SchemaError> {
        let count: i64 = self.number("count")?;
        if count == 0 {
            return Ok(None);
        }

        // A negative count is followed by the block's size in bytes, which is skipped.
        if count < 0 {
            self.number::<u64>("size of a block")?;
        }
        Ok(Some(count.unsigned_abs()))
    }

    /// Reads an index, and returns the item of `choices` at that index.
    fn choice<'c, T>(&mut self, choices: &'c [T], name_in_error: &str) -> Result<&'c T, SchemaError> {
        choices.get(self.number::<usize>(name_in_error)?).ok_or_else(|| invalid(name_in_error))
    }
}

fn invalid(name_in_error: &str) -> SchemaError {
    SchemaError::new(format!("the record has an invalid {name_in_error}"))
}

/// Each method that is named after a type reads one such value from `input`, and appends its JSON to `out`.
struct Decoder<'a> {
    types: &'a Types,
    notation: Notation,
    order: FieldOrder,
    input: Input<'a>,
    out: String,
    max_output_bytes: usize,
    trial_steps_left: usize,
}

impl Decoder<'_> {
    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), SchemaError> {
        if depth > MAX_RECORD_DEPTH {
            return Err(SchemaError::new(format!("the record has more than {MAX_RECORD_DEPTH} levels")));
        }
        if self.out.len() > self.max_output_bytes {
            return Err(SchemaError::new(format!(
                "the record has more than {} MiB as JSON",
                self.max_output_bytes >> 20
            )));
        }

        match &self.types[id].kind {
            Kind::Union(branches) => self.union(branches, depth),
            Kind::Array(item) => self.array(*item, depth),
            Kind::Map(item) => self.map(*item, depth),
            Kind::Record(fields) => self.record(fields, depth),
            _ => self.scalar(&self.types[id]),
        }
    }

    fn union(&mut self, branches: &[TypeId], depth: usize) -> Result<(), SchemaError> {
        let branch = *self.input.choice(branches, "branch of a union")?;
        let start = self.out.len();
        self.value(branch, depth)?;

        if !self.leads_to_branch(branches, branch, start) {
            let plain_value = self.out.split_off(start);
            self.out.push('{');
            push_key(&mut self.out, &self.types[branch].label());
            self.out.push_str(&plain_value);
            self.out.push('}');
        }
        Ok(())
    }

    /// Whether the encoder chooses this branch for the value that was printed from `start` on.
    fn leads_to_branch(&mut self, branches: &[TypeId], branch: TypeId, start: usize) -> bool {
        let text = &self.out[start..];
        let is_null = |id: &TypeId| matches!(self.types[*id].kind, Kind::Null);
        if is_null(&branch) {
            return true;
        }

        // Most unions only make a value optional. They need no trial, unless the value's first key looks like the name of a branch.
        let has_one_type = branches.len() <= 2 && branches.iter().all(|id| *id == branch || is_null(id));
        if has_one_type {
            let Some(from_first_key) = text.strip_prefix("{\"") else { return true };
            let first_key = from_first_key.split('"').next().unwrap_or_default();
            if branches.iter().all(|id| self.types[*id].label() != first_key) {
                return true;
            }
        }

        let Some(steps_left) = self.trial_steps_left.checked_sub(text.len() + branches.len()) else { return false };
        self.trial_steps_left = steps_left;
        chosen_branch(self.types, branches, text, self.notation, &mut self.trial_steps_left) == Some(branch)
    }

    fn array(&mut self, item_type: TypeId, depth: usize) -> Result<(), SchemaError> {
        self.out.push('[');
        while let Some(count) = self.input.block()? {
            for _ in 0..count {
                push_comma(&mut self.out);
                self.value(item_type, depth + 1)?;
            }
        }
        self.out.push(']');
        Ok(())
    }

    fn map(&mut self, value_type: TypeId, depth: usize) -> Result<(), SchemaError> {
        let start = self.out.len();
        let mut entries = BTreeMap::new();
        while let Some(count) = self.input.block()? {
            for _ in 0..count {
                let key = self.input.text()?;
                let range = self.entry(key, value_type, depth)?;
                entries.insert(key, range);
            }
        }
        self.finish_object(start, entries.into_values());
        Ok(())
    }

    fn record(&mut self, fields: &NamedList<Field>, depth: usize) -> Result<(), SchemaError> {
        let start = self.out.len();
        let entries = fields.entries.iter().map(|(name, field)| self.entry(name, field.type_id, depth));
        let entries = entries.collect::<Result<Vec<_>, _>>()?;

        match self.order {
            FieldOrder::Sorted => {
                self.finish_object(start, fields.positions_by_name.iter().map(|position| entries[*position].clone()))
            }
            FieldOrder::Declared => self.finish_object(start, entries.into_iter()),
        }
        Ok(())
    }

    /// Prints a key and its value, and returns their range in `out`.
    fn entry(&mut self, key: &str, id: TypeId, depth: usize) -> Result<Range<usize>, SchemaError> {
        // `push_key` writes no comma after a brace. The brace is outside the returned range, so `finish_object` drops it.
        self.out.push('{');
        let start = self.out.len();
        push_key(&mut self.out, key);
        self.value(id, depth + 1)?;
        Ok(start..self.out.len())
    }

    /// Replaces the entries that were printed from `start` on by an object that has them in this order.
    fn finish_object(&mut self, start: usize, entries: impl Iterator<Item = Range<usize>>) {
        let printed = self.out.split_off(start);
        self.out.push('{');
        for entry in entries {
            push_comma(&mut self.out);
            self.out.push_str(&printed[entry.start - start..entry.end - start]);
        }
        self.out.push('}');
    }

    fn scalar(&mut self, scalar: &Type) -> Result<(), SchemaError> {
        let input = &mut self.input;
        let out = &mut self.out;
        let logical = if self.notation == Notation::Logical { scalar.logical } else { None };

        match &scalar.kind {
            Kind::Boolean => match input.array()? {
                [byte @ (0 | 1)] => push(out, byte == 1),
                _ => return Err(invalid("boolean")),
            },
            Kind::Int => push_integer(out, input.number::<i32>("int")?.into(), logical),
            Kind::Long => push_integer(out, input.number("long")?, logical),
            Kind::Float => push_double(out, widened(f32::from_le_bytes(input.array()?))),
            Kind::Double => push_double(out, f64::from_le_bytes(input.array()?)),
            Kind::Bytes => push_bytes(out, input.bytes()?, logical),
            Kind::Fixed(size) => push_bytes(out, input.take(*size)?, logical),
            Kind::String => push_string(out, input.text()?),
            Kind::Enum { symbols, .. } => {
                let (symbol, ()) = input.choice(&symbols.entries, "symbol of an enum")?;
                push_string(out, symbol);
            }
            // Only `Kind::Null` is left, because `value` prints the types that have parts.
            _ => out.push_str("null"),
        }
        Ok(())
    }
}

/// Converts a float to the double that prints the same. A cast would turn 0.1 into 0.10000000149011612.
pub(super) fn widened(number: f32) -> f64 {
    number.to_string().parse().unwrap_or(f64::NAN)
}

fn push_double(out: &mut String, number: f64) {
    if number.is_finite() { push(out, Value::from(number)) } else { push_string(out, &number.to_string()) }
}

fn push_integer(out: &mut String, number: i64, logical: Option<Logical>) {
    match logical {
        Some(Logical::Temporal(temporal)) if let Some(text) = temporal.print(number) => push_string(out, &text),
        _ => push(out, number),
    }
}

/// Prints bytes as a value of their logical type, or as a plain string if they are not valid for that type.
fn push_bytes(out: &mut String, bytes: &[u8], logical: Option<Logical>) {
    match logical.and_then(|logical| logical_json(bytes, logical)) {
        Some(json) => out.push_str(&json),
        None => push_string(out, &bytes.iter().copied().map(char::from).collect::<String>()),
    }
}

fn logical_json(bytes: &[u8], logical: Logical) -> Option<String> {
    let quoted = |text: String| format!("\"{text}\"");
    match logical {
        Logical::Decimal { scale, .. } => Some(Decimal::from_bytes(bytes, scale.try_into().ok()?)?.to_json()),
        Logical::BigDecimal => {
            let mut input = Input { unread: bytes };
            let digits = input.bytes().ok()?;
            let scale = input.number("scale").ok()?;
            if !input.unread.is_empty() {
                return None;
            }
            Some(Decimal::from_bytes(digits, scale)?.to_json())
        }
        Logical::Uuid => print_uuid(bytes).map(quoted),
        Logical::Duration => print_duration(bytes).map(quoted),
        Logical::Temporal(_) => None,
    }
}
