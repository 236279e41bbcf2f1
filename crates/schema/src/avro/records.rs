//! Avro records as JSON. Bytes are strings of the code points 0 to 255, as in Avro's JSON encoding. Unions are written as their
//! plain value; the input may also name the branch, as in `{"string": "a"}`.

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{RecordSchema, UnionSchema};
use apache_avro::types::Value as Datum;
use apache_avro::writer::datum::GenericDatumWriter;
use serde_json::{Map, Value};

use super::printer::DEFAULT_KEY;
use super::{AvroSchema, NamedTypes, type_name};
use crate::SchemaError;

/// Memory for one decoded record (bytes). A few bytes can claim millions of items.
const MAX_DECODED_BYTES: usize = 32 << 20;
/// Defaults of recursive records can be endless.
const MAX_PATH_BYTES: usize = 1_000;

impl AvroSchema {
    pub(crate) fn encode(&self, record: &Value) -> Result<Vec<u8>, SchemaError> {
        let datum = self.types()?.datum(&self.root, record, "$")?;
        let writer = GenericDatumWriter::builder(&self.root).build().map_err(SchemaError::new)?;
        writer.write_value_to_vec(datum).map_err(SchemaError::new)
    }

    pub(crate) fn decode(&self, mut bytes: &[u8]) -> Result<Value, SchemaError> {
        apache_avro::util::max_allocation_bytes(MAX_DECODED_BYTES);
        let reader = GenericDatumReader::builder(&self.root).build().map_err(SchemaError::new)?;
        let datum = reader.read_value(&mut bytes).map_err(SchemaError::new)?;
        match bytes.len() {
            0 => json_of(datum),
            left => Err(SchemaError::new(format!("{left} bytes follow the record"))),
        }
    }
}

fn json_of(datum: Datum) -> Result<Value, SchemaError> {
    let entry = |(key, datum)| Ok((key, json_of(datum)?));
    match datum {
        Datum::Bytes(bytes) | Datum::Fixed(_, bytes) => {
            Ok(bytes.into_iter().map(char::from).collect::<String>().into())
        }
        Datum::Decimal(decimal) => json_of(Datum::Bytes(Vec::try_from(&decimal).map_err(SchemaError::new)?)),
        // By way of the text, because 0.1 as a float is another number as a double.
        Datum::Float(number) => json_of(Datum::Double(number.to_string().parse().unwrap_or(f64::NAN))),
        Datum::Double(number) if !number.is_finite() => Ok(number.to_string().into()),
        Datum::Union(_, inner) => json_of(*inner),
        Datum::Array(items) => items.into_iter().map(json_of).collect(),
        Datum::Map(entries) => entries.into_iter().map(entry).collect(),
        Datum::Record(fields) => fields.into_iter().map(entry).collect(),
        other => Value::try_from(other).map_err(SchemaError::new),
    }
}

impl<'a> NamedTypes<'a> {
    fn datum(&self, schema: &'a Schema, json: &Value, path: &str) -> Result<Datum, SchemaError> {
        let schema = self.resolve(schema);
        let bytes = || json.as_str()?.chars().map(|point| u8::try_from(point).ok()).collect::<Option<Vec<u8>>>();
        let number =
            || json.as_f64().or_else(|| json.as_str()?.parse().ok().filter(|number: &f64| !number.is_finite()));
        let datum = match (schema, json) {
            _ if path.len() > MAX_PATH_BYTES => return Err(SchemaError::new("the record is nested too deeply")),
            (Schema::Null, Value::Null) => Some(Datum::Null),
            (Schema::Boolean, _) => json.as_bool().map(Datum::Boolean),
            (Schema::Int, _) => json.as_i64().and_then(|number| number.try_into().ok()).map(Datum::Int),
            (Schema::Long, _) => json.as_i64().map(Datum::Long),
            (Schema::Float, _) => number().map(|number| Datum::Float(number as f32)),
            (Schema::Double, _) => number().map(Datum::Double),
            (Schema::String, Value::String(text)) => Some(Datum::String(text.clone())),
            (Schema::Bytes, _) => bytes().map(Datum::Bytes),
            (Schema::Decimal(_), _) => {
                bytes().and_then(|bytes| apache_avro::Decimal::new(bytes).ok()).map(Datum::Decimal)
            }
            (Schema::Fixed(fixed), _) => {
                bytes().filter(|bytes| bytes.len() == fixed.size).map(|bytes| Datum::Fixed(fixed.size, bytes))
            }
            (Schema::Enum(known), Value::String(symbol)) => known
                .symbols
                .iter()
                .position(|known| known == symbol)
                .map(|index| Datum::Enum(index as u32, symbol.clone())),
            (Schema::Array(array), Value::Array(items)) => {
                let item = |(index, item)| self.datum(&array.items, item, &format!("{path}[{index}]"));
                Some(Datum::Array(items.iter().enumerate().map(item).collect::<Result<_, _>>()?))
            }
            (Schema::Map(map), Value::Object(entries)) => {
                let entry = |(key, value): (&String, _)| {
                    Ok((key.clone(), self.datum(&map.types, value, &format!("{path}{{}}"))?))
                };
                Some(Datum::Map(entries.iter().map(entry).collect::<Result<_, _>>()?))
            }
            (Schema::Record(record), Value::Object(fields)) => Some(self.record(record, fields, path)?),
            (Schema::Union(union), _) => Some(self.branch(union, json, path)?),
            _ => None,
        };
        datum.ok_or_else(|| SchemaError::new(format!("{path} is not a valid {}", type_name(schema))))
    }

    fn record(&self, record: &'a RecordSchema, given: &Map<String, Value>, path: &str) -> Result<Datum, SchemaError> {
        let is_field = |key: &String| record.lookup.get(key).is_some_and(|index| record.fields[*index].name == *key);
        if let Some(unknown) = given.keys().find(|key| !is_field(key)) {
            return Err(SchemaError::new(format!("{path}.{unknown} is not in the schema")));
        }
        let fields = record.fields.iter().map(|field| {
            let path = format!("{path}.{}", field.name);
            let json = given.get(&field.name).or_else(|| field.custom_attributes.get(DEFAULT_KEY));
            let json = json.ok_or_else(|| SchemaError::new(format!("{path} is missing, and has no default")))?;
            Ok((field.name.clone(), self.datum(&field.schema, json, &path)?))
        });
        fields.collect::<Result<_, _>>().map(Datum::Record)
    }

    fn branch(&self, union: &'a UnionSchema, json: &Value, path: &str) -> Result<Datum, SchemaError> {
        let branches = (0..).zip(union.variants());
        let only_entry = json.as_object().filter(|object| object.len() == 1).and_then(|object| object.iter().next());
        let named = only_entry
            .and_then(|(name, json)| Some((branches.clone().find(|(_, branch)| type_name(branch) == *name)?, json)));
        let mut reasons = Vec::new();
        for ((index, branch), json) in named.into_iter().chain(branches.map(|branch| (branch, json))) {
            match self.datum(branch, json, path) {
                Ok(datum) => return Ok(Datum::Union(index, Box::new(datum))),
                Err(reason) => reasons.push(reason.to_string()),
            }
        }
        Err(SchemaError::new(reasons.join(", and ")))
    }
}
