//! Reads the JSON of a record: Protobuf's own mapping, and all that [`super::output`] prints. The library reads the fields that are no
//! messages, after each number has been read from its digits as the type of its field.

use std::borrow::Cow;
use std::collections::HashMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor};
use serde_json::{Map, Value, json};

use super::records::{ANY, ANY_TYPE_URL, ANY_VALUE, TYPE_KEY, has_own_mapping};
use crate::SchemaError;
use crate::decimal::{Decimal, MAX_DECIMAL_DIGITS};
use crate::exact_json::{Json, nearest_number};

const INTEGER_DIGITS: usize = 20;
const INTEGER_SCALE: usize = 0;
/// A time of day has this many digits after the seconds.
const NANO_DIGITS: usize = 9;

type Entry<'a> = (Cow<'a, str>, Json<'a>);

pub(super) fn message(descriptor: &MessageDescriptor, json: &Json<'_>) -> Result<DynamicMessage, SchemaError> {
    let mapped = match (descriptor.full_name(), json) {
        ("confluent.type.Decimal", Json::Number(text) | Json::String(text)) => confluent_decimal(text)?,
        ("google.type.Decimal", Json::Number(text) | Json::String(text)) => {
            decimal(text)?;
            json!({"value": text})
        }
        ("google.type.Date", Json::String(text)) => date(text).ok_or_else(|| not_valid("date", "\"2024-01-31\""))?,
        ("google.type.TimeOfDay", Json::String(text)) => {
            time_of_day(text).ok_or_else(|| not_valid("time of day", "\"14:00:00\""))?
        }
        (ANY, Json::Object(_)) => return any(descriptor, json),
        (name, _) if has_own_mapping(name) => match descriptor.get_field_by_name("value") {
            Some(wrapped_field) => scalar(&wrapped_field.kind(), json)?,
            None => json.to_value(&mut nearest_double),
        },
        (_, Json::Object(entries)) => return fields(descriptor, entries.iter()),
        _ => unchanged(json),
    };
    DynamicMessage::deserialize(descriptor.clone(), mapped).map_err(SchemaError::new)
}

/// The entries of an object that names its message, without that name.
pub(super) fn without_type<'a>(object: &'a Json<'a>) -> impl Iterator<Item = &'a Entry<'a>> {
    object.entries().iter().filter(|(key, _)| key != TYPE_KEY)
}

pub(super) fn fields<'a>(
    descriptor: &MessageDescriptor,
    entries: impl Iterator<Item = &'a Entry<'a>>,
) -> Result<DynamicMessage, SchemaError> {
    let mut scalars = Map::new();
    let mut messages = Vec::new();
    for (key, json) in entries {
        let in_field = |error| SchemaError::new(format!("{key}: {error}"));
        let field = descriptor.get_field_by_json_name(key).or_else(|| descriptor.get_field_by_name(key));
        if let Some(field) = &field
            && let Some(value) = messages_of(field, json).map_err(in_field)?
        {
            messages.push((field.clone(), value));
            continue;
        }

        let kind = match field {
            Some(field) => Some(item_kind(&field)),
            None => descriptor.get_extension_by_json_name(key).map(|extension| extension.kind()),
        };
        let value = match kind {
            Some(kind) => scalar(&kind, json).map_err(in_field)?,
            None => unchanged(json),
        };
        scalars.insert(key.to_string(), value);
    }

    let mut message =
        DynamicMessage::deserialize(descriptor.clone(), Value::Object(scalars)).map_err(SchemaError::new)?;
    for (field, value) in messages {
        if let Some(oneof) = field.containing_oneof()
            && oneof.fields().any(|member| message.has_field(&member))
        {
            return Err(SchemaError::new(format!("multiple fields provided for oneof '{}'", oneof.name())));
        }
        message.set_field(&field, value);
    }
    Ok(message)
}

/// The type of a field's value, of the items of a list, or of the values of a map.
fn item_kind(field: &FieldDescriptor) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
        kind => kind,
    }
}

/// The value of a field that holds messages. `None` for other fields, and for null or JSON of the wrong shape, which the library handles.
fn messages_of(field: &FieldDescriptor, json: &Json<'_>) -> Result<Option<prost_reflect::Value>, SchemaError> {
    let Kind::Message(descriptor) = item_kind(field) else { return Ok(None) };
    let item = |json: &Json<'_>| message(&descriptor, json).map(prost_reflect::Value::Message);

    match (field.kind(), json) {
        (_, Json::Array(items)) if field.is_list() => {
            Ok(Some(prost_reflect::Value::List(items.iter().map(item).collect::<Result<_, _>>()?)))
        }
        (Kind::Message(entry), Json::Object(entries)) if field.is_map() => {
            let mut map = HashMap::new();
            for (key, value) in entries {
                map.insert(map_key(&entry, key)?, item(value)?);
            }
            Ok(Some(prost_reflect::Value::Map(map)))
        }
        _ if field.is_list() || field.is_map() || *json == Json::Null => Ok(None),
        _ => item(json).map(Some),
    }
}

fn map_key(entry: &MessageDescriptor, text: &str) -> Result<MapKey, SchemaError> {
    let key = match MapKey::default_value(&entry.map_entry_key_field().kind()) {
        MapKey::Bool(_) => text.parse().ok().map(MapKey::Bool),
        MapKey::I32(_) => text.parse().ok().map(MapKey::I32),
        MapKey::I64(_) => text.parse().ok().map(MapKey::I64),
        MapKey::U32(_) => text.parse().ok().map(MapKey::U32),
        MapKey::U64(_) => text.parse().ok().map(MapKey::U64),
        MapKey::String(_) => Some(MapKey::String(text.to_owned())),
    };
    key.ok_or_else(|| SchemaError::new("a key does not have the type of the map's keys"))
}

/// Reads the numbers in a value, a list or a map of this type.
fn scalar(kind: &Kind, json: &Json<'_>) -> Result<Value, SchemaError> {
    match (kind, json) {
        (Kind::Message(_) | Kind::Bool | Kind::String | Kind::Bytes, _) => Ok(unchanged(json)),
        (_, Json::Array(items)) => items.iter().map(|item| scalar(kind, item)).collect(),
        (_, Json::Object(entries)) => {
            entries.iter().map(|(key, item)| Ok((key.as_ref(), scalar(kind, item)?))).collect()
        }
        (Kind::Double, Json::Number(text)) => Ok(nearest_double(text)),
        // By way of a double, some floats would be rounded twice, and the largest would be out of range.
        (Kind::Float, Json::Number(text)) => match text.parse::<f32>() {
            Ok(float) if float.is_finite() => Ok(f64::from(float).into()),
            _ => Err(SchemaError::new("the number is too large for a float")),
        },
        (_, Json::Number(text)) => exact_integer(text)
            .ok_or_else(|| SchemaError::new("an integer field has a number with a fraction, or beyond 64 bits")),
        _ => Ok(unchanged(json)),
    }
}

/// An `Any` has the type and the fields of its message. One whose type the schema lacks has its own two fields.
fn any(descriptor: &MessageDescriptor, object: &Json<'_>) -> Result<DynamicMessage, SchemaError> {
    let url;
    let bytes;
    if let Some(named_url) = object.get_str(TYPE_KEY) {
        url = named_url;
        bytes = packed_message(descriptor, url, object)?.encode_to_vec();
    } else {
        let is_raw =
            object.entries().iter().all(|(key, json)| (key == "type_url" || key == "value") && json.as_str().is_some());
        if !is_raw {
            return Err(SchemaError::new(format!("an Any needs the key {TYPE_KEY}")));
        }
        url = object.get_str("type_url").unwrap_or_default();
        bytes = BASE64_STANDARD.decode(object.get_str("value").unwrap_or_default()).map_err(SchemaError::new)?;
    }

    let mut any = DynamicMessage::new(descriptor.clone());
    any.try_set_field_by_number(ANY_TYPE_URL, prost_reflect::Value::String(url.to_owned()))
        .map_err(SchemaError::new)?;
    any.try_set_field_by_number(ANY_VALUE, prost_reflect::Value::Bytes(bytes.into())).map_err(SchemaError::new)?;
    Ok(any)
}

fn packed_message(any: &MessageDescriptor, url: &str, object: &Json<'_>) -> Result<DynamicMessage, SchemaError> {
    let name = url.rsplit('/').next().unwrap_or(url);
    let Some(descriptor) = any.parent_pool().get_message_by_name(name) else {
        return Err(SchemaError::new(format!("the schema has no message {name}")));
    };
    if !has_own_mapping(name) {
        return fields(&descriptor, without_type(object));
    }

    match object.entries() {
        [_type, (key, value)] if key == "value" => message(&descriptor, value),
        _ => Err(SchemaError::new(format!("an Any with a {name} needs the keys {TYPE_KEY} and value, and no others"))),
    }
}

fn unchanged(json: &Json<'_>) -> Value {
    json.to_value(&mut nearest_number)
}

/// serde_json's own parser can miss the nearest double by one.
fn nearest_double(text: &str) -> Value {
    text.parse::<f64>().map_or(Value::Null, Value::from)
}

/// Parses an integer of 64 bits in any spelling, such as `9007199254740993.0`. `None` for any other number.
fn exact_integer(text: &str) -> Option<Value> {
    let digits = Decimal::parse(text)?.rescaled(INTEGER_DIGITS, INTEGER_SCALE)?.to_string();
    match digits.parse::<i64>() {
        Ok(signed) => Some(signed.into()),
        Err(_) => digits.parse::<u64>().ok().map(Value::from),
    }
}

fn not_valid(kind: &str, example: &str) -> SchemaError {
    SchemaError::new(format!("not a valid {kind}, such as {example}"))
}

fn decimal(text: &str) -> Result<Decimal, SchemaError> {
    Decimal::parse(text).ok_or_else(|| not_valid("decimal", "12.34"))
}

/// The precision is the number of digits, as Confluent's serializers set it.
fn confluent_decimal(text: &str) -> Result<Value, SchemaError> {
    let number = decimal(text)?;
    let too_long = || SchemaError::new(format!("the decimal has more than {MAX_DECIMAL_DIGITS} digits"));
    let digits = number.to_bytes().ok_or_else(too_long)?;
    Ok(
        json!({"value": BASE64_STANDARD.encode(digits), "precision": number.precision().max(1), "scale": number.scale()}),
    )
}

/// The type allows 0 for each part, as in a birthday without a year.
fn date(text: &str) -> Option<Value> {
    let mut parts = text.splitn(3, '-');
    let year = number_up_to(parts.next()?, 9_999)?;
    let month = number_up_to(parts.next()?, 12)?;
    let day = number_up_to(parts.next()?, 31)?;
    Some(json!({"year": year, "month": month, "day": day}))
}

fn time_of_day(text: &str) -> Option<Value> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if fraction.len() > NANO_DIGITS {
        return None;
    }

    let mut parts = whole.splitn(3, ':');
    let hours = number_up_to(parts.next()?, 24)?;
    let minutes = number_up_to(parts.next()?, 59)?;
    let seconds = number_up_to(parts.next()?, 60)?;
    let nanos = number_up_to(&format!("{fraction:0<NANO_DIGITS$}"), u32::MAX)?;
    Some(json!({"hours": hours, "minutes": minutes, "seconds": seconds, "nanos": nanos}))
}

fn number_up_to(digits: &str, max: u32) -> Option<u32> {
    // `parse` would accept a plus sign.
    if digits.starts_with('+') {
        return None;
    }
    digits.parse().ok().filter(|number| *number <= max)
}
