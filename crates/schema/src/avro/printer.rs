//! Writes Avro schemas in one form, with the order of keys and the short names of Avro's Java library.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use crate::SchemaError;

/// In [`Style::Structure`], the namespace of types without one: a short name would get the enclosing namespace.
pub(super) const NO_NAMESPACE: &str = "_";
/// In [`Style::Structure`], the key of a field's default. Many schemas have defaults of the wrong type, which registries accept
/// and `apache-avro` does not.
pub(super) const DEFAULT_KEY: &str = "uncheckedDefault";

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const NAMED: [&str; 4] = ["record", "error", "enum", "fixed"];
/// Keys of the specification. They are dropped from types on which they have no meaning.
const RESERVED: [&str; 10] =
    ["type", "name", "namespace", "doc", "fields", "symbols", "size", "aliases", "items", "values"];
/// Nested types, including referenced ones.
const MAX_DEPTH: usize = 128;
/// A namespace is repeated in the name of each of its types.
const MAX_NAME_BYTES: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Referenced types are only named.
    Stored,
    /// Referenced types are defined where they are used first.
    Resolved,
    /// Like `Resolved`, with full names and only what matters for records and compatibility.
    Structure,
}

type Object = Map<String, Value>;
/// Named types by their full names.
pub(super) type Definitions<'a> = HashMap<String, &'a Object>;

pub(super) fn definitions(schemas: &[Value]) -> Definitions<'_> {
    let mut found = Definitions::new();
    let mut pending: Vec<_> = schemas.iter().map(|schema| (schema, "")).collect();
    while let Some((schema, mut namespace)) = pending.pop() {
        match schema {
            Value::Array(items) => pending.extend(items.iter().map(|item| (item, namespace))),
            Value::Object(object) => {
                let is_named = text(object, "type").is_some_and(|kind| NAMED.contains(&kind));
                if let Some(name) = TypeName::of(object, namespace).ok().filter(|_| is_named) {
                    found.insert(name.full(), object);
                    namespace = name.namespace;
                }
                let children = ["fields", "type", "items", "values"].into_iter().filter_map(|key| object.get(key));
                pending.extend(children.map(|child| (child, namespace)));
            }
            _ => {}
        }
    }
    found
}

fn text<'a>(object: &'a Object, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}

#[derive(Clone, Copy)]
struct TypeName<'a> {
    namespace: &'a str,
    name: &'a str,
}

impl<'a> TypeName<'a> {
    fn parse(name: &'a str, enclosing: &'a str) -> Self {
        let (namespace, name) = name.rsplit_once('.').unwrap_or((enclosing, name));
        Self { namespace, name }
    }

    fn of(definition: &'a Object, enclosing: &'a str) -> Result<Self, SchemaError> {
        let name =
            text(definition, "name").ok_or_else(|| SchemaError::new("a record, enum or fixed has no \"name\""))?;
        let name = Self::parse(name, text(definition, "namespace").unwrap_or(enclosing));
        match name.namespace.len() + name.name.len() > MAX_NAME_BYTES {
            true => Err(SchemaError::new(format!("a name has more than {MAX_NAME_BYTES} bytes: {}", name.full()))),
            false => Ok(name),
        }
    }

    fn full(self) -> String {
        if self.namespace.is_empty() { self.name.to_owned() } else { format!("{}.{}", self.namespace, self.name) }
    }

    fn printed(self, enclosing: &str, style: Style) -> String {
        match style {
            Style::Structure if self.namespace.is_empty() => format!("{NO_NAMESPACE}.{}", self.name),
            // Avro's Java library accepted hyphens in namespaces for a long time, and connectors write them.
            Style::Structure => format!("{}.{}", self.namespace.replace('-', "_"), self.name),
            _ if self.namespace == enclosing => self.name.to_owned(),
            _ => self.full(),
        }
    }
}

/// A JSON object whose keys keep their order.
#[derive(Default)]
struct OrderedObject(Vec<String>);

impl OrderedObject {
    fn add(&mut self, key: &str, json: impl std::fmt::Display) {
        self.0.push(format!("{}:{json}", Value::from(key)));
    }

    fn copy(&mut self, from: &Object, keys: &[&str]) {
        keys.iter().filter_map(|key| Some((key, from.get(*key)?))).for_each(|(key, value)| self.add(key, value));
    }

    fn copy_others(&mut self, from: &Object, known: &[&str]) {
        from.iter().filter(|(key, _)| !known.contains(&key.as_str())).for_each(|(key, value)| self.add(key, value));
    }

    fn finish(self) -> String {
        format!("{{{}}}", self.0.join(","))
    }
}

pub(super) struct Printer<'a> {
    referenced: &'a Definitions<'a>,
    style: Style,
    defined: HashSet<String>,
    depth: usize,
}

impl<'a> Printer<'a> {
    pub(super) fn print(
        schema: &'a Value,
        referenced: &'a Definitions<'a>,
        style: Style,
    ) -> Result<String, SchemaError> {
        Self { referenced, style, defined: HashSet::new(), depth: 0 }.schema(schema, "")
    }

    fn schema(&mut self, schema: &'a Value, namespace: &'a str) -> Result<String, SchemaError> {
        self.depth += 1;
        let printed = match schema {
            _ if self.depth > MAX_DEPTH => {
                Err(SchemaError::new(format!("types are nested deeper than {MAX_DEPTH} levels")))
            }
            Value::String(name) => self.name(name, namespace),
            Value::Array(branches) => list(branches.iter().map(|branch| self.schema(branch, namespace))),
            Value::Object(object) => self.object(object, namespace),
            other => Err(SchemaError::new(format!("{other} is not a valid type"))),
        };
        self.depth -= 1;
        printed
    }

    fn name(&mut self, name: &'a str, namespace: &'a str) -> Result<String, SchemaError> {
        if PRIMITIVES.contains(&name) {
            return Ok(Value::from(name).to_string());
        }
        let is_known =
            |name: &TypeName<'_>| self.defined.contains(&name.full()) || self.referenced.contains_key(&name.full());
        let known = [TypeName::parse(name, namespace), TypeName::parse(name, "")].into_iter().find(is_known);
        let name =
            known.ok_or_else(|| SchemaError::new(format!("type {name:?} is neither defined nor in a reference")))?;
        match self.referenced.get(&name.full()) {
            Some(definition) if self.style != Style::Stored => self.named(definition, name, namespace),
            _ => Ok(Value::from(name.printed(namespace, self.style)).to_string()),
        }
    }

    fn object(&mut self, object: &'a Object, namespace: &'a str) -> Result<String, SchemaError> {
        let kind = text(object, "type").ok_or_else(|| SchemaError::new("an object has no \"type\" that is a name"))?;
        let mut out = OrderedObject::default();
        out.copy(object, &["type"]);
        match kind {
            _ if NAMED.contains(&kind) => return self.named(object, TypeName::of(object, namespace)?, namespace),
            "array" | "map" => {
                let key = if kind == "array" { "items" } else { "values" };
                let inner = object.get(key).ok_or_else(|| SchemaError::new(format!("type {kind} needs {key:?}")))?;
                out.add(key, self.schema(inner, namespace)?);
                self.properties(&mut out, object, &RESERVED);
            }
            _ if PRIMITIVES.contains(&kind) && object.keys().any(|key| !RESERVED.contains(&key.as_str())) => {
                self.properties(&mut out, object, &RESERVED)
            }
            _ => return self.name(kind, namespace),
        }
        Ok(out.finish())
    }

    fn properties(&self, out: &mut OrderedObject, object: &Object, known: &[&str]) {
        if self.style != Style::Structure {
            out.copy_others(object, known);
        } else if text(object, "logicalType") == Some("decimal") {
            // The only logical type with rules of its own for compatibility.
            out.copy(object, &["logicalType", "precision", "scale"]);
        }
    }

    fn named(&mut self, object: &'a Object, name: TypeName<'a>, enclosing: &str) -> Result<String, SchemaError> {
        if !self.defined.insert(name.full()) {
            return match self.referenced.contains_key(&name.full()) {
                true => Ok(Value::from(name.printed(enclosing, self.style)).to_string()),
                false => Err(SchemaError::new(format!("type {} is defined twice", name.full()))),
            };
        }
        let kind = text(object, "type").unwrap_or_default();
        let mut out = OrderedObject::default();
        if self.style == Style::Structure {
            out.add("type", Value::from(if kind == "error" { "record" } else { kind }));
            out.add("name", Value::from(name.printed(enclosing, self.style)));
        } else {
            out.add("type", Value::from(kind));
            out.add("name", Value::from(name.name));
            if name.namespace != enclosing {
                out.add("namespace", Value::from(name.namespace));
            }
            out.copy(object, &["doc"]);
        }
        if matches!(kind, "record" | "error") {
            let fields = object.get("fields").and_then(Value::as_array);
            let fields = fields.ok_or_else(|| SchemaError::new(format!("record {} has no \"fields\"", name.full())))?;
            out.add("fields", list(fields.iter().map(|field| self.field(field, name)))?);
        }
        out.copy(object, &["symbols", "default", "size"]);
        self.properties(&mut out, object, &[&RESERVED[..], &["default"]].concat());
        let aliases = object.get("aliases").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let aliases: Vec<_> =
            aliases.map(|alias| TypeName::parse(alias, name.namespace).printed(name.namespace, self.style)).collect();
        if !aliases.is_empty() {
            out.add("aliases", Value::from(aliases));
        }
        Ok(out.finish())
    }

    fn field(&mut self, field: &'a Value, record: TypeName<'a>) -> Result<String, SchemaError> {
        let parts = field.as_object().and_then(|field| Some((field, text(field, "name")?, field.get("type")?)));
        let (field, name, kind) = parts
            .ok_or_else(|| SchemaError::new(format!("a field of {} lacks \"name\" or \"type\"", record.full())))?;
        let kind = self
            .schema(kind, record.namespace)
            .map_err(|error| SchemaError::new(format!("{error}, in field {name}")))?;
        let mut out = OrderedObject::default();
        out.copy(field, &["name"]);
        out.add("type", kind);
        if self.style == Style::Structure {
            out.copy(field, &["aliases"]);
            field.get("default").into_iter().for_each(|default| out.add(DEFAULT_KEY, default));
        } else {
            out.copy(field, &["doc", "default"]);
            field
                .get("order")
                .into_iter()
                .filter(|order| *order != "ascending")
                .for_each(|order| out.add("order", order));
            out.copy(field, &["aliases"]);
            out.copy_others(field, &["name", "type", "doc", "default", "order", "aliases"]);
        }
        Ok(out.finish())
    }
}

fn list(items: impl Iterator<Item = Result<String, SchemaError>>) -> Result<String, SchemaError> {
    Ok(format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(",")))
}
