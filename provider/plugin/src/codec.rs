//! Converts between the objects that Terraform has and the values that a provider's models have.
//!
//! Terraform converts a configured object to the type of its attribute, and silently drops the keys that the type lacks. So
//! a nested attribute that users set is a *checked object*: Terraform is told that it has any type, and [`super::checked`]
//! converts it. The models do not notice. Terraform does, in two ways:
//!
//! - It compares such values together with their types. An unchanged value therefore goes back as the user has written it.
//! - It cannot keep a part of such a value out of the state. An object with a write-only attribute is therefore write-only
//!   as a whole, and the state has its other attributes under [`Attribute::stored_name`].

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::plan::without_write_only;
use super::proto::tfplugin6::DynamicValue;
use super::schema::CHECKED_OBJECTS_VERSION;
use super::{Attribute, AttributePath, Diagnostics, Schema, Type, Value, WireError, checked, wire};

/// A configuration, plan or state that Terraform has sent.
pub(super) struct Received {
    pub(super) value: Value,
    /// The unknown keys, missing keys and wrong types in the checked objects.
    pub(super) errors: Diagnostics,
    written_objects_by_attribute: BTreeMap<&'static str, rmpv::Value>,
}

impl Received {
    fn new(value: Value) -> Self {
        Self { value, errors: Diagnostics::new(), written_objects_by_attribute: BTreeMap::new() }
    }

    fn add_written(&mut self, attribute: &Attribute, written: rmpv::Value) {
        let value = checked::convert(attribute, &written, &mut self.errors);
        self.value.set_attr(attribute.name, value);
        self.written_objects_by_attribute.insert(attribute.name, wire::with_numbers_as_text(written));
    }

    /// The attribute as written, if it has this value.
    fn written_as(&self, name: &str, value: &Value) -> Option<&rmpv::Value> {
        if self.value.attr(name) == value { self.written_objects_by_attribute.get(name) } else { None }
    }
}

/// Which attribute has the value of an object that is write-only as a whole.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The attribute itself.
    Config,
    /// The one with the stored name, as in a plan or a state.
    State,
}

pub(super) struct Codec {
    pub(super) schema: Schema,
    value_type: Type,
}

impl Codec {
    pub(super) fn new(schema: Schema) -> Self {
        Self { value_type: schema.value_type(), schema }
    }

    fn checked_objects(&self) -> impl Iterator<Item = &Attribute> {
        self.schema.attributes.iter().filter(|attribute| attribute.is_checked_object())
    }

    /// The objects that are write-only as a whole.
    pub(super) fn write_only_objects(&self) -> impl Iterator<Item = &Attribute> {
        self.checked_objects().filter(|attribute| attribute.stored_name().is_some())
    }

    pub(super) fn decode(&self, message: Option<&DynamicValue>, origin: Origin) -> Result<Received, WireError> {
        let root = AttributePath::default();
        let mut entries = match wire::unpack(message)? {
            rmpv::Value::Map(entries) => entries,
            other => return Ok(Received::new(wire::from_msgpack(other, &self.value_type, &root)?)),
        };

        let mut objects = Vec::new();
        for attribute in self.checked_objects() {
            let written = take_entry(&mut entries, attribute.name);
            let stored = attribute.stored_name().map(|name| take_entry(&mut entries, &name));
            objects.push((attribute, ObjectForms { written, stored }));
        }

        let mut received = Received::new(wire::from_msgpack(rmpv::Value::Map(entries), &self.value_type, &root)?);
        for (attribute, forms) in objects {
            match forms.stored {
                Some(stored) if origin == Origin::State => {
                    let value = wire::from_msgpack(stored, &attribute.value_type(), &root)?;
                    received.value.set_attr(attribute.name, value);
                }
                _ => received.add_written(attribute, forms.written),
            }
        }
        Ok(received)
    }

    /// Decodes a state from the JSON of Terraform's state file.
    pub(super) fn decode_stored(&self, json: &[u8], schema_version: i64) -> Result<Received, WireError> {
        let root = AttributePath::default();
        let mut entries = match wire::parse_json(json)? {
            Json::Object(entries) if schema_version >= CHECKED_OBJECTS_VERSION => entries,
            other => return Ok(Received::new(wire::from_json(other, &self.value_type, &root)?)),
        };

        let mut objects = Vec::new();
        for attribute in self.checked_objects() {
            let written = entries.remove(attribute.name).unwrap_or_default();
            match attribute.stored_name() {
                Some(stored_name) => {
                    let stored = entries.remove(&stored_name).unwrap_or_default();
                    entries.insert(attribute.name.to_owned(), stored);
                }
                None => objects.push((attribute, checked::from_stored(&written))),
            }
        }

        let mut received = Received::new(wire::from_json(Json::Object(entries), &self.value_type, &root)?);
        for (attribute, written) in objects {
            received.add_written(attribute, written);
        }
        Ok(received)
    }

    /// Encodes a state. Each checked object is written as in the first of `earlier` that has the same value for it.
    pub(super) fn encode(&self, state: &Value, earlier: &[&Received]) -> Result<DynamicValue, WireError> {
        self.encode_with(state, |name, value| earlier.iter().find_map(|received| received.written_as(name, value)))
    }

    /// Encodes a planned state. Terraform accepts the configured or the prior form of each value.
    pub(super) fn encode_plan(
        &self,
        planned: &Value,
        prior: &Received,
        config: &Received,
    ) -> Result<DynamicValue, WireError> {
        let is_unchanged = *planned == prior.value;
        self.encode_with(planned, |name, value| {
            let configured_form = config.written_as(name, value);
            let prior_form = prior.written_as(name, value);
            // Another form alone is no change. Only a null has to be the configured one, whose type Terraform compares.
            if is_unchanged && !value.is_null() {
                prior_form.or(configured_form)
            } else {
                configured_form.or(prior_form)
            }
        })
    }

    fn encode_with<'a>(
        &self,
        state: &Value,
        find_written: impl Fn(&str, &Value) -> Option<&'a rmpv::Value>,
    ) -> Result<DynamicValue, WireError> {
        let root = AttributePath::default();
        let mut entries = match wire::to_msgpack(state, &self.value_type, &root)? {
            rmpv::Value::Map(entries) => entries,
            other => return wire::pack(&other),
        };

        for attribute in self.checked_objects() {
            let value = state.attr(attribute.name);
            let kind = attribute.value_type();
            take_entry(&mut entries, attribute.name);

            let written = if let Some(stored_name) = attribute.stored_name() {
                let stored = wire::to_msgpack(&without_write_only(attribute, value), &kind, &root)?;
                entries.push((stored_name.into(), stored));
                rmpv::Value::Nil
            } else if let Some(written) = find_written(attribute.name, value) {
                written.clone()
            } else {
                checked::write(value, &kind)?
            };
            entries.push((attribute.name.into(), written));
        }
        wire::pack(&rmpv::Value::Map(entries))
    }
}

/// The entries that a message has for one checked object.
struct ObjectForms {
    written: rmpv::Value,
    /// `None` unless the object is write-only as a whole.
    stored: Option<rmpv::Value>,
}

/// Removes an entry of a msgpack map. A missing one is null.
fn take_entry(entries: &mut Vec<(rmpv::Value, rmpv::Value)>, name: &str) -> rmpv::Value {
    match entries.iter().position(|(key, _)| key.as_str() == Some(name)) {
        Some(index) => entries.remove(index).1,
        None => rmpv::Value::Nil,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn codec() -> Codec {
        let text = |name| Attribute::optional(name, Type::String, "");
        let host = vec![text("zone"), Attribute::optional("ports", Type::Set(Box::new(Type::Number)), "")];
        Codec::new(Schema::new(
            "",
            vec![
                Attribute::required_map("hosts", host, ""),
                Attribute::nested("login", vec![text("user"), text("password").write_only()], ""),
            ],
        ))
    }

    #[test]
    fn a_state_from_before_checked_objects_keeps_its_values() {
        let codec = codec();
        let json = json!({"hosts": {"a": {"zone": null, "ports": [1, 2]}}, "login": {"user": "u", "password": null}});
        let old = codec.decode_stored(json.to_string().as_bytes(), 0).expect("decodes");
        assert_eq!(old.value.attr("login").attr("user"), &Value::from("u"));

        let upgraded = codec.encode(&old.value, &[&old]).expect("encodes");
        assert_eq!(codec.decode(Some(&upgraded), Origin::State).expect("decodes").value, old.value);
    }

    #[test]
    fn an_unchanged_object_keeps_its_stored_form_and_no_secret_is_encoded() {
        let codec = codec();
        let hosts = json!({"value": {"a": {"zone": 1}}, "type": ["map", ["map", "number"]]});
        let json = json!({"hosts": hosts, "login": null, "stored_login": {"user": "u"}});
        let stored = codec.decode_stored(json.to_string().as_bytes(), CHECKED_OBJECTS_VERSION).expect("decodes");
        assert_eq!(stored.value.attr("hosts").attr("a").attr("zone"), &Value::from("1"));

        let mut state = stored.value.clone();
        state.set_attr("login", Value::object([("user", Value::from("u")), ("password", Value::from("hush"))]));
        let encoded = codec.encode(&state, &[&stored]).expect("encodes");
        let decoded = codec.decode(Some(&encoded), Origin::State).expect("decodes");
        assert_eq!(decoded.value, stored.value);
        assert_eq!(decoded.written_objects_by_attribute, stored.written_objects_by_attribute);
    }
}
