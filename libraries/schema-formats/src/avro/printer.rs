//! Writes Avro schemas in one form, with the order of keys and the short names of Avro's Java library.
//!
//! A registry finds a stored schema by this text, so it must never change for a schema that was accepted once.

use std::collections::HashSet;

use super::names::{Definitions, FoundType, NAMED_KINDS, NO_NAMESPACE, PRIMITIVES, TypeName, enter_type};
use super::parser::aliases;
use super::steps_for;
use crate::exact_json::{Json, push_comma, push_key, push_string};
use crate::{Budget, SchemaError};

/// Keys of the specification. They are dropped from types on which they have no meaning.
const RESERVED_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "fields", "symbols", "size", "aliases", "items", "values"];
const PRINTED_BYTES_PER_STEP: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Referenced types are only named.
    Stored,
    /// Referenced types are defined where they are used first.
    Resolved,
}

/// Prints a schema that the parser has accepted.
pub(super) fn print<'a>(
    schema: &'a Json<'a>,
    definitions: &'a Definitions<'a>,
    style: Style,
    budget: &'a Budget,
) -> Result<String, SchemaError> {
    let mut printer = Printer { definitions, style, budget, defined: HashSet::new(), depth: 0, out: String::new() };
    printer.schema(schema, NO_NAMESPACE)?;

    budget.spend(printer.out.len() / PRINTED_BYTES_PER_STEP)?;
    budget.reserve(printer.out.capacity())?;
    printer.out.shrink_to_fit();
    Ok(printer.out)
}

struct Printer<'a> {
    definitions: &'a Definitions<'a>,
    style: Style,
    budget: &'a Budget,
    /// The named types whose definitions have been printed.
    defined: HashSet<TypeName<'a>>,
    depth: usize,
    out: String,
}

impl<'a> Printer<'a> {
    fn schema(&mut self, schema: &'a Json<'a>, namespace: &'a str) -> Result<(), SchemaError> {
        self.depth += 1;
        enter_type(self.depth, namespace, self.budget)?;
        match schema {
            Json::String(name) => self.name(name, namespace)?,
            Json::Array(branches) => self.list(branches, |printer, branch| printer.schema(branch, namespace))?,
            _ => self.object(schema, namespace)?,
        }
        self.depth -= 1;
        Ok(())
    }

    fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        print: impl Fn(&mut Self, T) -> Result<(), SchemaError>,
    ) -> Result<(), SchemaError> {
        self.out.push('[');
        for item in items {
            push_comma(&mut self.out);
            print(self, item)?;
        }
        self.out.push(']');
        Ok(())
    }

    /// Prints a type that is given by its name. At the first use of a named type, prints its definition if the style includes it.
    fn name(&mut self, name: &'a str, namespace: &'a str) -> Result<(), SchemaError> {
        if PRIMITIVES.contains(&name) {
            push_string(&mut self.out, name);
            return Ok(());
        }
        match self.definitions.find(name, namespace, |name| self.defined.contains(&name))? {
            FoundType::Defined { name } => self.shortest_name(name, namespace),
            FoundType::Pending { name, .. } if self.style == Style::Stored && self.definitions.is_referenced(name) => {
                self.shortest_name(name, namespace)
            }
            FoundType::Pending { name, definition } => self.named(definition, name, namespace),
        }
    }

    /// Prints a name, without its namespace if that is the `enclosing` one.
    fn shortest_name(&mut self, name: TypeName<'_>, enclosing: &str) -> Result<(), SchemaError> {
        self.budget.spend(steps_for(name.len()))?;
        if name.namespace == enclosing {
            push_string(&mut self.out, name.name)
        } else {
            push_string(&mut self.out, &name.to_string())
        }
        Ok(())
    }

    fn object(&mut self, object: &'a Json<'a>, namespace: &'a str) -> Result<(), SchemaError> {
        let kind = object.get_str("type").unwrap_or_default();
        match kind {
            "array" => self.container(object, "items", namespace),
            "map" => self.container(object, "values", namespace),
            _ if NAMED_KINDS.contains(&kind) => self.named(object, TypeName::of(object, namespace)?, namespace),
            // A primitive type stays an object only if it has further attributes, such as a logical type.
            _ if PRIMITIVES.contains(&kind) && other_keys(object, &RESERVED_KEYS).next().is_some() => {
                self.primitive_with_attributes(object);
                Ok(())
            }
            _ => self.name(kind, namespace),
        }
    }

    fn primitive_with_attributes(&mut self, object: &Json<'_>) {
        self.out.push('{');
        self.copy_keys(object, ["type"]);
        self.copy_keys(object, other_keys(object, &RESERVED_KEYS));
        self.out.push('}');
    }

    /// Prints an array or a map. `element_key` is the key that holds the type of its elements.
    fn container(&mut self, object: &'a Json<'a>, element_key: &str, namespace: &'a str) -> Result<(), SchemaError> {
        self.out.push('{');
        self.copy_keys(object, ["type"]);
        if let Some(element_type) = object.get(element_key) {
            push_key(&mut self.out, element_key);
            self.schema(element_type, namespace)?;
        }
        self.copy_keys(object, other_keys(object, &RESERVED_KEYS));
        self.out.push('}');
        Ok(())
    }

    /// Prints the definition of a record, enum or fixed type the first time, and only its name after that.
    fn named(&mut self, object: &'a Json<'a>, name: TypeName<'a>, enclosing: &str) -> Result<(), SchemaError> {
        let is_first_use = self.defined.insert(name);
        if !is_first_use {
            return self.shortest_name(name, enclosing);
        }

        self.out.push('{');
        self.copy_keys(object, ["type"]);
        push_key(&mut self.out, "name");
        push_string(&mut self.out, name.name);
        if name.namespace != enclosing {
            push_key(&mut self.out, "namespace");
            push_string(&mut self.out, name.namespace);
        }
        self.copy_keys(object, ["doc"]);

        if matches!(object.get_str("type"), Some("record" | "error")) {
            push_key(&mut self.out, "fields");
            let fields = object.get("fields").map(Json::items).unwrap_or_default();
            self.list(fields, |printer, field| printer.field(field, name.namespace))?;
        }
        self.copy_keys(object, ["symbols", "default", "size"]);
        self.copy_keys(object, other_keys(object, &RESERVED_KEYS).filter(|key| *key != "default"));

        if aliases(object).next().is_some() {
            push_key(&mut self.out, "aliases");
            let aliases = aliases(object).map(|alias| TypeName::parse(alias, name.namespace));
            self.list(aliases, |printer, alias| printer.shortest_name(alias, name.namespace))?;
        }
        self.out.push('}');
        Ok(())
    }

    fn field(&mut self, field: &'a Json<'a>, namespace: &'a str) -> Result<(), SchemaError> {
        self.out.push('{');
        self.copy_keys(field, ["name"]);
        if let Some(kind) = field.get("type") {
            push_key(&mut self.out, "type");
            self.schema(kind, namespace)?;
        }

        self.copy_keys(field, ["doc", "default"]);
        if field.get_str("order") != Some("ascending") {
            self.copy_keys(field, ["order"]);
        }
        self.copy_keys(field, ["aliases"]);
        self.copy_keys(field, other_keys(field, &["name", "type", "doc", "default", "order", "aliases"]));
        self.out.push('}');
        Ok(())
    }

    /// Prints those of the keys that the object has, with their values.
    fn copy_keys<'k>(&mut self, from: &Json<'_>, keys: impl IntoIterator<Item = &'k str>) {
        for key in keys {
            let Some(value) = from.get(key) else { continue };
            push_key(&mut self.out, key);
            value.write_normalized(&mut self.out);
        }
    }
}

fn other_keys<'a>(object: &'a Json<'a>, known: &'a [&str]) -> impl Iterator<Item = &'a str> {
    object.entries().iter().map(|(key, _)| key.as_ref()).filter(|key| !known.contains(key))
}
