//! Terraform's values of any type, among them null and unknown.

use std::collections::BTreeMap;

/// A number. Terraform's numbers are decimal and have no bounds, so a number that is not an `i64` is kept as decimal text.
/// A float would not do: it cannot hold 12.1 exactly, and Terraform would get back another number than the configured one.
#[derive(Debug, Clone, PartialEq, PartialOrd)]
pub enum Number {
    Int(i64),
    Decimal(String),
}

impl Number {
    /// The number, if it is whole and fits an `i64`.
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Int(i) => Some(*i),
            Self::Decimal(_) => None,
        }
    }

    /// The nearest float.
    #[allow(clippy::cast_precision_loss, reason = "the caller asks for a float")]
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Int(i) => Some(*i as f64),
            Self::Decimal(text) => text.parse().ok(),
        }
    }
}

impl std::fmt::Display for Number {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Int(i) => write!(f, "{i}"),
            Self::Decimal(text) => f.write_str(text),
        }
    }
}

/// A value of some [`Type`](super::Type).
#[derive(Debug, Clone, PartialEq, PartialOrd)]
pub enum Value {
    Null,
    /// Known only after apply.
    Unknown,
    Bool(bool),
    Number(Number),
    String(String),
    /// A list, or a set in canonical order (see [`Value::set`]).
    List(Vec<Value>),
    /// A map or an object.
    Map(BTreeMap<String, Value>),
}

static NULL: Value = Value::Null;

impl Value {
    /// A set. Its elements are sorted, so that equal sets are equal values.
    pub fn set(mut elements: Vec<Self>) -> Self {
        elements.sort_by(|a, b| a.partial_cmp(b).unwrap_or(std::cmp::Ordering::Equal));
        // Unknown elements are not duplicates of each other, because they may turn out to differ.
        elements.dedup_by(|a, b| a == b && a.is_wholly_known());
        Self::List(elements)
    }

    pub fn string_set<S: Into<String>>(elements: impl IntoIterator<Item = S>) -> Self {
        Self::set(elements.into_iter().map(|s| Self::String(s.into())).collect())
    }

    /// An object or map.
    pub fn object<K: Into<String>>(attributes: impl IntoIterator<Item = (K, Self)>) -> Self {
        Self::Map(string_map(attributes))
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Whether this value itself is unknown. See [`Value::is_wholly_known`] for the values in it.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown)
    }

    /// Whether neither this value nor any value in it is unknown.
    pub fn is_wholly_known(&self) -> bool {
        match self {
            Self::Unknown => false,
            Self::List(elements) => elements.iter().all(Self::is_wholly_known),
            Self::Map(entries) => entries.values().all(Self::is_wholly_known),
            _ => true,
        }
    }

    /// An attribute of an object, or an element of a map; null when there is none.
    pub fn attr(&self, name: &str) -> &Self {
        match self {
            Self::Map(entries) => entries.get(name).unwrap_or(&NULL),
            _ => &NULL,
        }
    }

    /// Sets an attribute of an object. If this value is not an object, it is first replaced with an empty one.
    pub fn set_attr(&mut self, name: &str, value: Self) {
        if !matches!(self, Self::Map(_)) {
            *self = Self::Map(BTreeMap::new());
        }
        if let Self::Map(entries) = self {
            entries.insert(name.to_owned(), value);
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(s) => Some(s),
            _ => None,
        }
    }

    pub fn as_list(&self) -> Option<&[Self]> {
        match self {
            Self::List(elements) => Some(elements),
            _ => None,
        }
    }

    pub fn as_map(&self) -> Option<&BTreeMap<String, Self>> {
        match self {
            Self::Map(entries) => Some(entries),
            _ => None,
        }
    }
}

impl From<&str> for Value {
    fn from(s: &str) -> Self {
        Self::String(s.to_owned())
    }
}

impl From<String> for Value {
    fn from(s: String) -> Self {
        Self::String(s)
    }
}

impl From<bool> for Value {
    fn from(b: bool) -> Self {
        Self::Bool(b)
    }
}

macro_rules! value_from_number {
    ($($kind:ty),*) => {$(
        impl From<$kind> for Value {
            fn from(number: $kind) -> Self {
                Self::Number(number.into())
            }
        }
    )*};
}

value_from_number!(i32, i64, f64);

impl From<i64> for Number {
    fn from(i: i64) -> Self {
        Self::Int(i)
    }
}

impl From<i32> for Number {
    fn from(i: i32) -> Self {
        Self::Int(i.into())
    }
}

/// A whole float becomes an integer. Any other becomes the shortest decimal text that parses to the same float, so that a
/// configured 12.1 comes back as 12.1.
impl From<f64> for Number {
    #[allow(clippy::cast_possible_truncation, reason = "the bound keeps the number inside i64")]
    fn from(f: f64) -> Self {
        const LARGEST_EXACT: f64 = 9_007_199_254_740_992.0; // 2^53
        let is_whole = f.fract() == 0.0 && f.abs() <= LARGEST_EXACT;
        if is_whole { Self::Int(f as i64) } else { Self::Decimal(f.to_string()) }
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// Builds a map by inserting each entry. `collect` would sort the entries, and that sort would be compiled again for each
/// type of iterator, several times for each model.
pub(crate) fn string_map<K: Into<String>, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<String, V> {
    let mut map = BTreeMap::new();
    for (key, value) in entries {
        map.insert(key.into(), value);
    }
    map
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_ignore_order_and_duplicates() {
        assert_eq!(Value::string_set(["b", "a", "b"]), Value::string_set(["a", "b"]));
        assert_ne!(Value::string_set(["a"]), Value::string_set(["a", "b"]));
    }

    #[test]
    fn an_unknown_element_makes_a_value_not_wholly_known() {
        let value = Value::object([("a", Value::List(vec![Value::from("x"), Value::Unknown]))]);
        assert!(!value.is_unknown());
        assert!(!value.is_wholly_known());
        assert!(Value::object([("a", Value::Null)]).is_wholly_known());
    }

    #[test]
    fn a_float_becomes_the_shortest_decimal() {
        assert_eq!(Value::from(3.0), Value::from(3));
        assert_eq!(Value::from(12.1), Value::Number(Number::Decimal("12.1".to_owned())));
        assert_eq!(Number::from(12.1).as_f64(), Some(12.1));
    }

    #[test]
    fn a_missing_attribute_is_null() {
        assert!(Value::object([("a", Value::from(1))]).attr("b").is_null());
        assert!(Value::Null.attr("b").is_null());
    }
}
