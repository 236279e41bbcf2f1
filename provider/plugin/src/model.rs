//! Typed models: one struct for the attributes of each schema.
//!
//! The macro `model!` defines the struct with its conversions from and to [`Value`]. Its fields have the names of the attributes; a
//! test of the provider compares every model with its schema.

use std::collections::BTreeMap;

use super::value::string_map;
use super::{Number, Type, Value};

/// An attribute of a model.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field<T> {
    #[default]
    Null,
    /// Known only after apply.
    Unknown,
    Known(T),
}

impl<T> Field<T> {
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown)
    }

    pub fn known(&self) -> Option<&T> {
        if let Self::Known(value) = self { Some(value) } else { None }
    }

    #[must_use]
    pub fn known_or_null(self) -> Self {
        if self.is_unknown() { Self::Null } else { self }
    }
}

impl Field<String> {
    pub fn as_str(&self) -> Option<&str> {
        self.known().map(String::as_str)
    }

    /// The text, or an empty one if the value is null or unknown.
    pub fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }
}

impl Field<bool> {
    pub fn is_true(&self) -> bool {
        self.known() == Some(&true)
    }
}

impl Field<Number> {
    /// The number, if it is known, whole and fits an `i64`.
    pub fn as_i64(&self) -> Option<i64> {
        self.known().and_then(Number::as_i64)
    }
}

impl<T, U: Into<T>> From<Option<U>> for Field<T> {
    fn from(value: Option<U>) -> Self {
        value.map_or(Self::Null, |value| Self::Known(value.into()))
    }
}

/// A Rust type for the values of one [`Type`].
///
/// Conversions panic when the value has another type. That cannot happen for values that were decoded by a schema which the
/// model agrees with.
pub trait TypedValue: Sized {
    fn value_type() -> Type;

    fn from_value(value: Value) -> Self;

    fn into_value(self) -> Value;

    /// Whether neither this value nor any value in it is unknown.
    fn is_wholly_known(&self) -> bool
    where
        Self: Clone,
    {
        self.clone().into_value().is_wholly_known()
    }
}

fn wrong_type<T: TypedValue>(found: &Value) -> T {
    panic!("a model and its schema differ: expected {}, found {found:?}", T::value_type().name_with_article())
}

impl<T: TypedValue> TypedValue for Field<T> {
    fn value_type() -> Type {
        T::value_type()
    }

    fn from_value(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Unknown => Self::Unknown,
            known => Self::Known(T::from_value(known)),
        }
    }

    fn into_value(self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Unknown => Value::Unknown,
            Self::Known(value) => value.into_value(),
        }
    }
}

/// Implements the conversions for the types that have their own variant of [`Value`].
macro_rules! typed_variants {
    ($($variant:ident: $kind:ty,)*) => {$(
        impl TypedValue for $kind {
            fn value_type() -> Type {
                Type::$variant
            }

            fn from_value(value: Value) -> Self {
                if let Value::$variant(value) = value { value } else { wrong_type(&value) }
            }

            fn into_value(self) -> Value {
                Value::$variant(self)
            }
        }

        impl From<$kind> for Field<$kind> {
            fn from(value: $kind) -> Self {
                Self::Known(value)
            }
        }
    )*};
}

typed_variants! {
    Bool: bool,
    Number: Number,
    String: String,
}

impl From<&str> for Field<String> {
    fn from(text: &str) -> Self {
        Self::Known(text.to_owned())
    }
}

impl From<i32> for Field<Number> {
    fn from(number: i32) -> Self {
        Self::Known(number.into())
    }
}

impl From<i64> for Field<Number> {
    fn from(number: i64) -> Self {
        Self::Known(number.into())
    }
}

impl<T: TypedValue> TypedValue for Vec<T> {
    fn value_type() -> Type {
        Type::List(Box::new(T::value_type()))
    }

    fn from_value(value: Value) -> Self {
        let Value::List(elements) = value else { return wrong_type(&value) };
        elements.into_iter().map(T::from_value).collect()
    }

    fn into_value(self) -> Value {
        Value::List(self.into_iter().map(T::into_value).collect())
    }
}

impl<T> From<Vec<T>> for Field<Vec<T>> {
    fn from(elements: Vec<T>) -> Self {
        Self::Known(elements)
    }
}

impl<T> FromIterator<T> for Field<Vec<T>> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Self::Known(Vec::from_iter(elements))
    }
}

impl<T: TypedValue> TypedValue for BTreeMap<String, T> {
    fn value_type() -> Type {
        Type::Map(Box::new(T::value_type()))
    }

    fn from_value(value: Value) -> Self {
        let Value::Map(entries) = value else { return wrong_type(&value) };
        string_map(entries.into_iter().map(|(key, value)| (key, T::from_value(value))))
    }

    fn into_value(self) -> Value {
        Value::object(self.into_iter().map(|(key, value)| (key, value.into_value())))
    }
}

impl Field<BTreeMap<String, Field<String>>> {
    /// The entries whose values are known; none if the map is null or unknown.
    pub fn entries(&self) -> BTreeMap<String, String> {
        let Some(map) = self.known() else { return BTreeMap::new() };
        let mut entries = BTreeMap::new();
        for (key, value) in map {
            if let Some(value) = value.known() {
                entries.insert(key.clone(), value.clone());
            }
        }
        entries
    }
}

/// A set of strings, some of which may be null or unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StringSet(
    /// The elements are sorted, so that equal sets are equal values.
    Vec<Field<String>>,
);

impl StringSet {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Field<String>> {
        self.0.iter()
    }

    pub fn known(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(Field::as_str)
    }
}

impl Field<StringSet> {
    /// The elements that are known; none if the set is null or unknown.
    pub fn known_elements(&self) -> impl Iterator<Item = &str> {
        let elements = match self.known() {
            Some(set) => set.0.as_slice(),
            None => &[],
        };
        elements.iter().filter_map(Field::as_str)
    }
}

impl TypedValue for StringSet {
    fn value_type() -> Type {
        Type::string_set()
    }

    fn from_value(value: Value) -> Self {
        let Value::List(elements) = value else { return wrong_type(&value) };
        elements.into_iter().map(Field::from_value).collect()
    }

    fn into_value(self) -> Value {
        Value::set(self.0.into_iter().map(Field::into_value).collect())
    }
}

impl FromIterator<Field<String>> for StringSet {
    fn from_iter<I: IntoIterator<Item = Field<String>>>(elements: I) -> Self {
        let mut elements: Vec<_> = elements.into_iter().collect();
        elements.sort();
        // Unknown elements are not duplicates of each other, because they may turn out to differ.
        elements.dedup_by(|a, b| a == b && !a.is_unknown());
        Self(elements)
    }
}

impl<'a> FromIterator<&'a str> for Field<StringSet> {
    fn from_iter<I: IntoIterator<Item = &'a str>>(elements: I) -> Self {
        Self::Known(elements.into_iter().map(Field::from).collect())
    }
}

/// Defines a model: a struct whose fields are the attributes of a schema or of a nested attribute, each a [`Field`].
#[macro_export]
macro_rules! model {
    ($(#[$meta:meta])* $visibility:vis struct $name:ident { $($attribute:ident: $kind:ty,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq)]
        $visibility struct $name {
            $(pub(crate) $attribute: $kind,)*
        }

        impl $crate::TypedValue for $name {
            fn value_type() -> $crate::Type {
                $crate::ModelAttributes::object_type(vec![$(
                    (stringify!($attribute), <$kind as $crate::TypedValue>::value_type())
                ),*])
            }

            fn from_value(value: $crate::Value) -> Self {
                let mut attributes = $crate::ModelAttributes::new(value);
                Self { $($attribute: attributes.take(stringify!($attribute)),)* }
            }

            fn into_value(self) -> $crate::Value {
                $crate::ModelAttributes::object(vec![$(
                    (stringify!($attribute), $crate::TypedValue::into_value(self.$attribute))
                ),*])
            }
        }
    };
}

/// The attributes of an object while it is converted to a model. Only the code that [`model!`] generates uses this type.
#[doc(hidden)]
pub struct ModelAttributes(BTreeMap<String, Value>);

impl ModelAttributes {
    pub fn new(object: Value) -> Self {
        let Value::Map(attributes) = object else { panic!("an object is needed for a model, found {object:?}") };
        Self(attributes)
    }

    /// Removes the attribute for a field of the model, and converts it to that field's type.
    pub fn take<T: TypedValue>(&mut self, field: &str) -> T {
        T::from_value(self.take_value(field))
    }

    fn take_value(&mut self, field: &str) -> Value {
        let name = attribute_name(field);
        self.0.remove(name).unwrap_or_else(|| panic!("the schema has no attribute {name:?}"))
    }

    pub fn object_type(fields: Vec<(&str, Type)>) -> Type {
        Type::Object(string_map(fields.into_iter().map(|(field, kind)| (attribute_name(field), kind))))
    }

    pub fn object(fields: Vec<(&str, Value)>) -> Value {
        Value::object(fields.into_iter().map(|(field, value)| (attribute_name(field), value)))
    }
}

/// The name of the attribute for a field: `type` for `r#type`.
fn attribute_name(field: &str) -> &str {
    field.trim_start_matches("r#")
}

#[cfg(test)]
mod tests {
    use super::*;

    model! {
        struct TestPart {
            id: Field<Number>,
        }
    }

    model! {
        struct TestModel {
            name: Field<String>,
            is_on: Field<bool>,
            tags: Field<StringSet>,
            config: Field<BTreeMap<String, Field<String>>>,
            parts: Field<Vec<TestPart>>,
        }
    }

    #[test]
    fn values_round_trip_through_a_model() {
        let part = Value::object([("id", Value::from(3))]);
        let known = Value::object([
            ("name", Value::from("orders")),
            ("is_on", Value::from(true)),
            ("tags", Value::set(vec![Value::from("b"), Value::Unknown, Value::from("a"), Value::Unknown])),
            ("config", Value::object([("a", Value::from("1")), ("b", Value::Null)])),
            ("parts", Value::List(vec![part])),
        ]);
        let names = ["name", "is_on", "tags", "config", "parts"];
        let all = |value: Value| Value::object(names.map(|name| (name, value.clone())));
        for value in [known, all(Value::Null), all(Value::Unknown)] {
            assert_eq!(TestModel::from_value(value.clone()).into_value(), value);
        }
    }

    #[test]
    fn a_model_has_the_type_of_its_schema() {
        let expected = r#"["object",{"config":["map","string"],"is_on":"bool","name":"string","parts":["list",["object",{"id":"number"}]],"tags":["set","string"]}]"#;
        assert_eq!(TestModel::value_type().to_json().to_string(), expected);
    }

    #[test]
    fn string_sets_ignore_order_and_duplicates() {
        let set = |elements: &[&str]| elements.iter().copied().collect::<Field<StringSet>>();
        assert_eq!(set(&["b", "a", "b"]), set(&["a", "b"]));
        assert_ne!(set(&["a"]), set(&["a", "b"]));
    }

    #[test]
    #[should_panic(expected = "no attribute \"name\"")]
    fn an_attribute_that_the_schema_lacks_is_not_null() {
        TestModel::from_value(Value::object([("nam", Value::Null)]));
    }
}
