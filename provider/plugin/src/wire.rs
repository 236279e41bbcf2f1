//! Encodes and decodes values. Terraform sends msgpack in requests, and JSON for stored states. Neither format says whether
//! an array is a list or a set, or whether a map is an object, so every function takes the expected [`Type`].
//!
//! Unknown values are msgpack extension values. Terraform may put refinements ("not null", prefixes) into them; they are
//! promises about the later value that a provider is free to ignore.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::proto::tfplugin6::DynamicValue;
use super::{AttributePath, Number, Type, Value};

/// A value that is malformed, or does not have the expected type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{problem}", path_prefix(path))]
pub struct WireError {
    pub path: AttributePath,
    pub problem: String,
}

fn path_prefix(path: &AttributePath) -> String {
    if path.steps().is_empty() { String::new() } else { format!("{path}: ") }
}

impl WireError {
    fn new(path: &AttributePath, problem: impl Into<String>) -> Self {
        Self { path: path.clone(), problem: problem.into() }
    }
}

/// Decodes a value of a message. A missing one is null.
pub(super) fn decode(dynamic: Option<&DynamicValue>, expected_type: &Type) -> Result<Value, WireError> {
    from_msgpack(unpack(dynamic)?, expected_type, &AttributePath::default())
}

/// Parses a value of a message, without regard to its type.
pub(super) fn unpack(dynamic: Option<&DynamicValue>) -> Result<rmpv::Value, WireError> {
    match dynamic {
        Some(value) if !value.msgpack.is_empty() => parse_msgpack(&value.msgpack),
        Some(value) if !value.json.is_empty() => Ok(json_to_msgpack(&parse_json(&value.json)?)),
        Some(_) | None => Ok(rmpv::Value::Nil),
    }
}

fn parse_msgpack(msgpack: &[u8]) -> Result<rmpv::Value, WireError> {
    let root = AttributePath::default();
    let mut rest = msgpack;
    let packed =
        rmpv::decode::read_value(&mut rest).map_err(|e| WireError::new(&root, format!("not a msgpack value: {e}")))?;
    if !rest.is_empty() {
        return Err(WireError::new(&root, format!("{} bytes follow the msgpack value", rest.len())));
    }
    Ok(packed)
}

pub(super) fn parse_json(json: &[u8]) -> Result<Json, WireError> {
    serde_json::from_slice(json).map_err(|e| WireError::new(&AttributePath::default(), format!("not JSON: {e}")))
}

/// Decodes a value from JSON. Attributes that are not in the type are left out: a state may have an older schema.
pub(super) fn decode_json(json: &[u8], expected_type: &Type) -> Result<Value, WireError> {
    from_json(parse_json(json)?, expected_type, &AttributePath::default())
}

/// Converts JSON without regard to its type. Numbers become text, as in [`to_msgpack`].
pub(super) fn json_to_msgpack(json: &Json) -> rmpv::Value {
    match json {
        Json::Null => rmpv::Value::Nil,
        Json::Bool(value) => rmpv::Value::Boolean(*value),
        Json::Number(number) => number.to_string().into(),
        Json::String(text) => text.as_str().into(),
        Json::Array(elements) => rmpv::Value::Array(elements.iter().map(json_to_msgpack).collect()),
        Json::Object(entries) => {
            rmpv::Value::Map(entries.iter().map(|(key, value)| (key.as_str().into(), json_to_msgpack(value))).collect())
        }
    }
}

/// Prepares a received value for being sent back: its numbers become text, as in [`to_msgpack`].
pub(super) fn with_numbers_as_text(packed: rmpv::Value) -> rmpv::Value {
    match packed {
        rmpv::Value::Integer(number) => number.to_string().into(),
        rmpv::Value::F64(number) if number.is_finite() => number.to_string().into(),
        rmpv::Value::Array(elements) => rmpv::Value::Array(elements.into_iter().map(with_numbers_as_text).collect()),
        rmpv::Value::Map(entries) => {
            rmpv::Value::Map(entries.into_iter().map(|(key, value)| (key, with_numbers_as_text(value))).collect())
        }
        other => other,
    }
}

/// Encodes a value as msgpack. Attributes that are missing in an object are null.
pub(super) fn encode(value: &Value, expected_type: &Type) -> Result<DynamicValue, WireError> {
    pack(&to_msgpack(value, expected_type, &AttributePath::default())?)
}

pub(super) fn pack(packed: &rmpv::Value) -> Result<DynamicValue, WireError> {
    let mut msgpack = Vec::new();
    rmpv::encode::write_value(&mut msgpack, packed)
        .map_err(|e| WireError::new(&AttributePath::default(), format!("cannot be written as msgpack: {e}")))?;
    Ok(DynamicValue { msgpack, json: Vec::new() })
}

fn mismatch(expected_type: &Type, path: &AttributePath, found: &impl std::fmt::Display) -> WireError {
    WireError::new(path, format!("expected {}, found {found}", expected_type.name_with_article()))
}

pub(super) fn from_msgpack(
    packed: rmpv::Value,
    expected_type: &Type,
    path: &AttributePath,
) -> Result<Value, WireError> {
    match (packed, expected_type) {
        (rmpv::Value::Nil, _) => Ok(Value::Null),
        (rmpv::Value::Ext(..), _) => Ok(Value::Unknown),
        (rmpv::Value::Boolean(b), Type::Bool) => Ok(Value::Bool(b)),
        (rmpv::Value::String(s), Type::String) => {
            let text = s.into_str().ok_or_else(|| WireError::new(path, "a string that is not UTF-8"))?;
            Ok(Value::String(text))
        }
        (rmpv::Value::Integer(integer), Type::Number) => Ok(msgpack_integer(integer)),
        (rmpv::Value::F32(f), Type::Number) => Ok(Value::from(f64::from(f))),
        (rmpv::Value::F64(f), Type::Number) => Ok(Value::from(f)),
        (rmpv::Value::String(s), Type::Number) => decimal(s.as_str().unwrap_or_default(), path),
        (rmpv::Value::Array(elements), Type::List(element) | Type::Set(element)) => {
            let mut values = Vec::new();
            for (index, packed) in (0..).zip(elements) {
                values.push(from_msgpack(packed, element, &path.clone().index(index))?);
            }
            Ok(list_or_set(values, expected_type))
        }
        (rmpv::Value::Map(entries), Type::Map(element)) => {
            let mut map = BTreeMap::new();
            for (key, value) in entries {
                let key = text_key(key, path)?;
                let value = from_msgpack(value, element, &path.clone().key(&key))?;
                map.insert(key, value);
            }
            Ok(Value::Map(map))
        }
        (rmpv::Value::Map(entries), Type::Object(attributes)) => object_from_msgpack(entries, attributes, path),
        (found, expected_type) => Err(mismatch(expected_type, path, &found)),
    }
}

fn msgpack_integer(integer: rmpv::Integer) -> Value {
    match integer.as_i64() {
        Some(small_integer) => Value::from(small_integer),
        None => Value::Number(Number::Decimal(integer.to_string())),
    }
}

/// Decodes an object. A missing attribute is null, and one that the type lacks is an error.
fn object_from_msgpack(
    entries: Vec<(rmpv::Value, rmpv::Value)>,
    attributes: &BTreeMap<String, Type>,
    path: &AttributePath,
) -> Result<Value, WireError> {
    let mut object: BTreeMap<_, _> = attributes.keys().map(|name| (name.clone(), Value::Null)).collect();
    for (key, value) in entries {
        let key = text_key(key, path)?;
        let expected_type =
            attributes.get(&key).ok_or_else(|| WireError::new(path, format!("unknown attribute {key:?}")))?;
        let value = from_msgpack(value, expected_type, &path.clone().attribute(&key))?;
        object.insert(key, value);
    }
    Ok(Value::Map(object))
}

pub(super) fn list_or_set(elements: Vec<Value>, expected_type: &Type) -> Value {
    if matches!(expected_type, Type::Set(_)) { Value::set(elements) } else { Value::List(elements) }
}

fn text_key(key: rmpv::Value, path: &AttributePath) -> Result<String, WireError> {
    match key {
        rmpv::Value::String(s) => s.into_str().ok_or_else(|| WireError::new(path, "a key that is not UTF-8")),
        other => Err(WireError::new(path, format!("a key that is not a string: {other}"))),
    }
}

pub(super) fn from_json(json: Json, expected_type: &Type, path: &AttributePath) -> Result<Value, WireError> {
    match (json, expected_type) {
        (Json::Null, _) => Ok(Value::Null),
        (Json::Bool(b), Type::Bool) => Ok(Value::Bool(b)),
        (Json::String(s), Type::String) => Ok(Value::String(s)),
        (Json::String(s), Type::Number) => decimal(&s, path),
        (Json::Number(number), Type::Number) => Ok(json_number(&number)),
        (Json::Array(elements), Type::List(element) | Type::Set(element)) => {
            let mut values = Vec::new();
            for (index, json) in (0..).zip(elements) {
                values.push(from_json(json, element, &path.clone().index(index))?);
            }
            Ok(list_or_set(values, expected_type))
        }
        (Json::Object(entries), Type::Map(element)) => {
            let mut map = BTreeMap::new();
            for (key, value) in entries {
                let value = from_json(value, element, &path.clone().key(&key))?;
                map.insert(key, value);
            }
            Ok(Value::Map(map))
        }
        (Json::Object(mut entries), Type::Object(attributes)) => {
            let mut object = BTreeMap::new();
            for (name, expected_type) in attributes {
                let value = entries.remove(name).unwrap_or(Json::Null);
                object.insert(name.clone(), from_json(value, expected_type, &path.clone().attribute(name))?);
            }
            Ok(Value::Map(object))
        }
        (found, expected_type) => Err(mismatch(expected_type, path, &found)),
    }
}

fn json_number(number: &serde_json::Number) -> Value {
    if let Some(integer) = number.as_i64() {
        return Value::from(integer);
    }
    match number.as_f64() {
        Some(float) if !number.is_u64() => Value::from(float),
        // An integer above the range of `i64` is kept as text, because it would lose digits as a float.
        _ => Value::Number(Number::Decimal(number.to_string())),
    }
}

/// Decodes a number from decimal text. Terraform uses that form for numbers that msgpack cannot hold.
fn decimal(text: &str, path: &AttributePath) -> Result<Value, WireError> {
    if let Ok(i) = text.parse::<i64>() {
        return Ok(Value::Number(Number::Int(i)));
    }
    match text.parse::<f64>() {
        Ok(f) if f.is_finite() => Ok(Value::Number(Number::Decimal(text.to_owned()))),
        _ => Err(WireError::new(path, format!("expected a number, found {text:?}"))),
    }
}

pub(super) fn to_msgpack(value: &Value, expected_type: &Type, path: &AttributePath) -> Result<rmpv::Value, WireError> {
    Ok(match (value, expected_type) {
        (Value::Null, _) => rmpv::Value::Nil,
        // Terraform encodes a plain unknown value as the extension type 0, and ignores its content.
        (Value::Unknown, _) => rmpv::Value::Ext(0, vec![0]),
        (Value::Bool(b), Type::Bool) => rmpv::Value::Boolean(*b),
        (Value::String(s), Type::String) => rmpv::Value::from(s.as_str()),
        // Numbers are always sent as text. Otherwise `plan -refresh-only -detailed-exitcode` of Terraform 1.11 reports a
        // difference between an integer in msgpack and the same integer in its JSON state.
        (Value::Number(number), Type::Number) => rmpv::Value::from(number.to_string()),
        (Value::List(elements), Type::List(element) | Type::Set(element)) => {
            let mut packed = Vec::new();
            for (index, value) in (0..).zip(elements) {
                packed.push(to_msgpack(value, element, &path.clone().index(index))?);
            }
            rmpv::Value::Array(packed)
        }
        (Value::Map(entries), Type::Map(element)) => {
            let mut packed = Vec::new();
            for (key, value) in entries {
                let value = to_msgpack(value, element, &path.clone().key(key))?;
                packed.push((rmpv::Value::from(key.as_str()), value));
            }
            rmpv::Value::Map(packed)
        }
        (Value::Map(entries), Type::Object(attributes)) => object_to_msgpack(entries, attributes, path)?,
        (found, expected_type) => return Err(mismatch(expected_type, path, &format!("{found:?}"))),
    })
}

/// Encodes an object. A missing attribute is null, and one that the type lacks is an error.
fn object_to_msgpack(
    entries: &BTreeMap<String, Value>,
    attributes: &BTreeMap<String, Type>,
    path: &AttributePath,
) -> Result<rmpv::Value, WireError> {
    if let Some(unknown) = entries.keys().find(|name| !attributes.contains_key(*name)) {
        return Err(WireError::new(path, format!("unknown attribute {unknown:?}")));
    }

    let mut packed = Vec::new();
    for (name, expected_type) in attributes {
        let value = entries.get(name).unwrap_or(&Value::Null);
        let value = to_msgpack(value, expected_type, &path.clone().attribute(name))?;
        packed.push((rmpv::Value::from(name.as_str()), value));
    }
    Ok(rmpv::Value::Map(packed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(attributes: &[(&str, Type)]) -> Type {
        Type::Object(
            attributes.iter().map(|(name, expected_type)| ((*name).to_owned(), expected_type.clone())).collect(),
        )
    }

    fn value_of_every_type() -> (Type, Value) {
        let inner = object(&[("deep", Type::List(Box::new(Type::string_map())))]);
        let expected_type = object(&[
            ("none", Type::String),
            ("later", Type::Number),
            ("on", Type::Bool),
            ("negative", Type::Number),
            ("fraction", Type::Number),
            ("huge", Type::Number),
            ("text", Type::String),
            ("set", Type::string_set()),
            ("inner", inner),
        ]);
        let deep = Value::List(vec![Value::object([("k", Value::from("v")), ("u", Value::Unknown)]), Value::Null]);
        let value = Value::object([
            ("none", Value::Null),
            ("later", Value::Unknown),
            ("on", Value::from(true)),
            ("negative", Value::from(-7)),
            ("fraction", Value::Number(Number::Decimal("0.25".to_owned()))),
            ("huge", Value::Number(Number::Decimal("123456789012345678901234567890".to_owned()))),
            ("text", Value::from("grüße")),
            ("set", Value::string_set(["b", "a"])),
            ("inner", Value::object([("deep", deep)])),
        ]);
        (expected_type, value)
    }

    #[test]
    fn values_of_every_type_round_trip() {
        let (expected_type, value) = value_of_every_type();
        let sent = encode(&value, &expected_type).expect("encodes");
        assert_eq!(decode(Some(&sent), &expected_type).expect("decodes"), value);
    }

    #[test]
    fn unknown_values_are_encoded_for_terraform_and_decoded_with_refinements() {
        assert_eq!(encode(&Value::Unknown, &Type::String).expect("encodes").msgpack, [0xd4, 0, 0]);
        // ext 8, length 3, type 12: {1: false} is "not null".
        let refined = DynamicValue { msgpack: vec![0xc7, 3, 12, 0x81, 1, 0xc2], json: Vec::new() };
        assert_eq!(decode(Some(&refined), &Type::String).expect("decodes"), Value::Unknown);
    }

    #[test]
    fn missing_attributes_are_encoded_as_null() {
        let expected_type = object(&[("a", Type::String), ("b", Type::Bool)]);
        let sent = encode(&Value::object([("a", Value::from("x"))]), &expected_type).expect("encodes");
        let back = decode(Some(&sent), &expected_type).expect("decodes");
        assert_eq!(back, Value::object([("a", Value::from("x")), ("b", Value::Null)]));
    }

    #[test]
    fn a_value_of_another_type_is_an_error_with_its_path() {
        let expected_type = object(&[("config", Type::string_map())]);
        let wrong = Value::object([("config", Value::object([("retention.ms", Value::from(true))]))]);
        let error = encode(&wrong, &expected_type).expect_err("a bool is not a string");
        assert_eq!(error.to_string(), r#"config["retention.ms"]: expected a string, found Bool(true)"#);

        let number = rmpv::Value::Map(vec![("config".into(), 5.into())]);
        let mut msgpack = Vec::new();
        rmpv::encode::write_value(&mut msgpack, &number).expect("a vector takes bytes");
        let error =
            decode(Some(&DynamicValue { msgpack, json: Vec::new() }), &expected_type).expect_err("5 is not a map");
        assert_eq!(error.to_string(), "config: expected a map, found 5");
    }

    #[test]
    fn unknown_attributes_truncated_and_trailing_bytes_are_errors() {
        let expected_type = object(&[("a", Type::String)]);
        assert!(encode(&Value::object([("b", Value::Null)]), &expected_type).is_err());
        let good = encode(&Value::object([("a", Value::from("x"))]), &expected_type).expect("encodes").msgpack;
        for broken in [[good.as_slice(), &[0]].concat(), good[..good.len() - 1].to_vec(), vec![0x81]] {
            assert!(decode(Some(&DynamicValue { msgpack: broken, json: Vec::new() }), &expected_type).is_err());
        }
    }

    #[test]
    fn a_stored_state_loses_attributes_that_are_not_in_the_schema() {
        let expected_type =
            object(&[("name", Type::String), ("partitions", Type::Number), ("ops", Type::string_set())]);
        let json = br#"{"name":"t","partitions":3,"ops":["w","r"],"gone":1}"#;
        let expected =
            [("name", Value::from("t")), ("partitions", Value::from(3)), ("ops", Value::string_set(["r", "w"]))];
        assert_eq!(decode_json(json, &expected_type).expect("decodes"), Value::object(expected));
    }

    #[test]
    fn equal_numbers_are_equal_values_in_every_encoding() {
        for packed in [rmpv::Value::from(3), rmpv::Value::F64(3.0), rmpv::Value::F32(3.0), rmpv::Value::from("3")] {
            let mut msgpack = Vec::new();
            rmpv::encode::write_value(&mut msgpack, &packed).expect("a vector takes bytes");
            let value = decode(Some(&DynamicValue { msgpack, json: Vec::new() }), &Type::Number).expect("decodes");
            assert_eq!(value, Value::from(3));
        }
        // No float is 12.1, so Terraform sends a configured 12.1 as text. In the state it is JSON.
        let mut msgpack = Vec::new();
        rmpv::encode::write_value(&mut msgpack, &rmpv::Value::from("12.1")).expect("a vector takes bytes");
        let configured = decode(Some(&DynamicValue { msgpack, json: Vec::new() }), &Type::Number).expect("decodes");
        let stored = decode_json(b"12.1", &Type::Number).expect("decodes");
        assert_eq!((&configured, &stored), (&Value::from(12.1), &Value::from(12.1)));
        assert_eq!(encode(&stored, &Type::Number).expect("encodes").msgpack, b"\xa412.1");
        assert_eq!(encode(&Value::from(3), &Type::Number).expect("encodes").msgpack, b"\xa13");
    }
}
