//! Converts the value of a checked object to its attribute's type as Terraform would, except that an unknown key is an error.
//!
//! Terraform writes a value of any type as a pair of its type, in JSON, and the value itself. The conversion needs only the
//! second. No error quotes a value, because any of them may be a secret.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::{
    Attribute, AttributePath, AttributeShape, Diagnostic, Diagnostics, NestingMode, Type, Value, WireError, wire,
};

/// Converts a written value. What is invalid in it becomes null, and adds to `errors`.
pub(super) fn convert(attribute: &Attribute, written: &rmpv::Value, errors: &mut Diagnostics) -> Value {
    let packed = match written.as_array().map(Vec::as_slice) {
        Some([_type, packed]) => packed,
        // A value that is null or unknown may have no type.
        _ => written,
    };
    Converter { errors }.attribute(attribute, packed, &AttributePath::root(attribute.name))
}

struct Converter<'a> {
    errors: &'a mut Diagnostics,
}

impl Converter<'_> {
    fn attribute(&mut self, attribute: &Attribute, packed: &rmpv::Value, path: &AttributePath) -> Value {
        let (nesting, attributes) = match &attribute.shape {
            AttributeShape::Plain(kind) => return self.plain(kind, packed, path),
            AttributeShape::Nested(nesting, attributes) => (nesting, attributes),
        };

        let object = |converter: &mut Self, packed: &rmpv::Value, path: &AttributePath| {
            converter.object(attributes, packed, path)
        };
        match nesting {
            NestingMode::Single => object(self, packed, path),
            NestingMode::List => self.list(packed, path, object),
            NestingMode::Map => self.map(packed, path, object),
        }
    }

    fn object(&mut self, attributes: &[Attribute], packed: &rmpv::Value, path: &AttributePath) -> Value {
        let Some(entries) = packed.as_map() else { return self.null_or_unknown(packed, path, "an object") };

        let mut object: BTreeMap<_, _> =
            attributes.iter().map(|attribute| (attribute.name.to_owned(), Value::Null)).collect();
        for (key, packed) in entries {
            let key = key.as_str().unwrap_or_default();
            let Some(attribute) = attributes.iter().find(|attribute| attribute.name == key) else {
                let names: Vec<_> = attributes.iter().map(Attribute::name).collect();
                let detail = format!("{path} has the unknown key {key:?}. Its keys are: {}.", names.join(", "));
                self.errors.push(Diagnostic::error("Unknown key", detail).at(path.clone()));
                continue;
            };
            object.insert(key.to_owned(), self.attribute(attribute, packed, &path.clone().attribute(key)));
        }

        for attribute in attributes.iter().filter(|attribute| attribute.required) {
            let is_set = entries.iter().any(|(key, packed)| key.as_str() == Some(attribute.name) && !packed.is_nil());
            if !is_set {
                let detail = format!("{path} needs the key {:?}.", attribute.name);
                self.errors.push(Diagnostic::error("Missing key", detail).at(path.clone()));
            }
        }
        Value::Map(object)
    }

    fn plain(&mut self, kind: &Type, packed: &rmpv::Value, path: &AttributePath) -> Value {
        match kind {
            Type::List(element) | Type::Set(element) => {
                match self.list(packed, path, |converter, packed, path| converter.plain(element, packed, path)) {
                    Value::List(elements) => wire::list_or_set(elements, kind),
                    other => other,
                }
            }
            Type::Map(element) => {
                self.map(packed, path, |converter, packed, path| converter.plain(element, packed, path))
            }
            Type::Bool | Type::Number | Type::String | Type::Object(_) => {
                primitive(kind, packed).unwrap_or_else(|| self.null_or_unknown(packed, path, kind.name_with_article()))
            }
        }
    }

    fn list(
        &mut self,
        packed: &rmpv::Value,
        path: &AttributePath,
        convert_element: impl Fn(&mut Self, &rmpv::Value, &AttributePath) -> Value,
    ) -> Value {
        let Some(elements) = packed.as_array() else { return self.null_or_unknown(packed, path, "a list") };
        let mut values = Vec::new();
        for (index, packed) in (0..).zip(elements) {
            values.push(convert_element(self, packed, &path.clone().index(index)));
        }
        Value::List(values)
    }

    fn map(
        &mut self,
        packed: &rmpv::Value,
        path: &AttributePath,
        convert_element: impl Fn(&mut Self, &rmpv::Value, &AttributePath) -> Value,
    ) -> Value {
        let Some(entries) = packed.as_map() else { return self.null_or_unknown(packed, path, "a map") };
        let mut values = BTreeMap::new();
        for (key, packed) in entries {
            let key = key.as_str().unwrap_or_default();
            values.insert(key.to_owned(), convert_element(self, packed, &path.clone().key(key)));
        }
        Value::Map(values)
    }

    /// Converts a value that is not what `expected` names, and so is an error unless it is null or unknown.
    fn null_or_unknown(&mut self, packed: &rmpv::Value, path: &AttributePath, expected: &str) -> Value {
        if packed.is_ext() {
            return Value::Unknown;
        }
        if !packed.is_nil() {
            self.errors.push(Diagnostic::error("Wrong type", format!("{path} must be {expected}.")).at(path.clone()));
        }
        Value::Null
    }
}

/// Converts between bools, numbers and strings by way of their text. `None` if that is not possible.
fn primitive(kind: &Type, packed: &rmpv::Value) -> Option<Value> {
    let root = AttributePath::default();
    let text = match packed {
        rmpv::Value::String(text) => text.as_str()?.to_owned(),
        rmpv::Value::Boolean(value) => value.to_string(),
        rmpv::Value::Integer(number) => number.to_string(),
        _ => packed.as_f64()?.to_string(),
    };

    match kind {
        Type::String => Some(Value::String(text)),
        Type::Number => wire::from_msgpack(text.into(), kind, &root).ok(),
        Type::Bool => text.parse().ok().map(Value::Bool),
        Type::List(_) | Type::Set(_) | Type::Map(_) | Type::Object(_) => None,
    }
}

/// Converts a value of any type from the JSON of a state file to the form of messages.
pub(super) fn from_stored(stored: &Json) -> rmpv::Value {
    if stored.is_null() {
        return rmpv::Value::Nil;
    }
    with_type(&stored["type"], wire::json_to_msgpack(&stored["value"]))
}

/// Writes a value as a user would: with objects and tuples, and without the attributes that are null.
pub(super) fn write(value: &Value, kind: &Type) -> Result<rmpv::Value, WireError> {
    if value.is_null() {
        return Ok(rmpv::Value::Nil);
    }
    let (literal_type, packed) = literal(value, kind)?;
    Ok(with_type(&literal_type, packed))
}

fn with_type(kind: &Json, packed: rmpv::Value) -> rmpv::Value {
    rmpv::Value::Array(vec![rmpv::Value::Binary(kind.to_string().into_bytes()), packed])
}

/// The type that Terraform gives to the value when it is a literal, and the value itself.
fn literal(value: &Value, kind: &Type) -> Result<(Json, rmpv::Value), WireError> {
    match (value, kind) {
        (Value::List(elements), Type::List(element_type) | Type::Set(element_type)) => {
            let mut types = Vec::new();
            let mut packed_elements = Vec::new();
            for element in elements {
                let (literal_type, packed) = literal(element, element_type)?;
                types.push(literal_type);
                packed_elements.push(packed);
            }
            Ok((json!(["tuple", types]), rmpv::Value::Array(packed_elements)))
        }
        (Value::Map(entries), Type::Map(_) | Type::Object(_)) => {
            let mut types = serde_json::Map::new();
            let mut packed_entries = Vec::new();
            for (key, entry) in entries {
                let entry_type = match kind {
                    Type::Map(element_type) => Some(&**element_type),
                    Type::Object(attributes) if !entry.is_null() => attributes.get(key),
                    _ => None,
                };
                let Some(entry_type) = entry_type else { continue };

                let (literal_type, packed) = literal(entry, entry_type)?;
                types.insert(key.clone(), literal_type);
                packed_entries.push((key.as_str().into(), packed));
            }
            Ok((json!(["object", types]), rmpv::Value::Map(packed_entries)))
        }
        _ => Ok((kind.to_json(), wire::to_msgpack(value, kind, &AttributePath::default())?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert_json(value: Json) -> (Value, Vec<String>) {
        let attributes = vec![
            Attribute::required("name", Type::String, ""),
            Attribute::optional("keep", Type::Number, ""),
            Attribute::optional("on", Type::Bool, ""),
            Attribute::optional_map("rules", vec![Attribute::optional("of", Type::string_set(), "")], ""),
        ];
        let mut errors = Diagnostics::new();
        let written = from_stored(&json!({"value": value, "type": "dynamic"}));
        let value = convert(&Attribute::optional_list("all", attributes, ""), &written, &mut errors);
        (value, errors.iter().map(|error| error.detail.clone()).collect())
    }

    #[test]
    fn primitives_are_converted_as_terraform_does() {
        let loose =
            convert_json(json!([{"name": 1.5, "keep": "7", "on": "true", "rules": {"a": {"of": [true, 2, 2]}}}]));
        let exact =
            convert_json(json!([{"name": "1.5", "keep": 7, "on": true, "rules": {"a": {"of": ["2", "true"]}}}]));
        assert_eq!(loose, exact);
        assert!(exact.1.is_empty(), "{exact:?}");
    }

    #[test]
    fn errors_name_the_place_and_no_value() {
        let (_, errors) = convert_json(json!([{"keep": "hush", "rules": {"a": {"off": "hush"}}}, "hush"]));
        let expected = [
            "all[0].keep must be a number.",
            "all[0].rules[\"a\"] has the unknown key \"off\". Its keys are: of.",
            "all[0] needs the key \"name\".",
            "all[1] must be an object.",
        ];
        assert_eq!(errors, expected);
    }
}
