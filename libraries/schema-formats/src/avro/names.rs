//! Finds the definition that a name in a schema means.

use std::collections::HashMap;
use std::fmt;

use super::limits::{MAX_DEPTH, MAX_NAME_BYTES};
use super::steps_for;
use crate::exact_json::Json;
use crate::{Budget, SchemaError};

pub(super) const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
pub(super) const NAMED_KINDS: [&str; 4] = ["record", "error", "enum", "fixed"];
/// Memory for a name in the tables of this module (bytes).
const ENTRY_BYTES: usize = 256;
pub(super) const NO_NAMESPACE: &str = "";

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct TypeName<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

impl<'a> TypeName<'a> {
    /// Splits a full name at its last dot. A name without a dot is in the `enclosing` namespace.
    pub(super) fn parse(name: &'a str, enclosing: &'a str) -> Self {
        let (namespace, name) = name.rsplit_once('.').unwrap_or((enclosing, name));
        Self { namespace, name }
    }

    /// The name that the definition of a record, enum or fixed type declares.
    pub(super) fn of(definition: &'a Json<'a>, enclosing: &'a str) -> Result<Self, SchemaError> {
        let Some(declared_name) = definition.get_str("name").filter(|name| !name.is_empty() && !name.ends_with('.'))
        else {
            return Err(SchemaError::new("a record, enum or fixed has no \"name\""));
        };

        let name = Self::parse(declared_name, definition.get_str("namespace").unwrap_or(enclosing));
        if name.len() > MAX_NAME_BYTES {
            return Err(SchemaError::new(format!("a name has more than {MAX_NAME_BYTES} bytes: {name}")));
        }
        Ok(name)
    }

    pub(super) fn len(self) -> usize {
        self.namespace.len() + self.name.len()
    }
}

impl fmt::Display for TypeName<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.namespace.is_empty() { "" } else { "." };
        write!(formatter, "{}{dot}{}", self.namespace, self.name)
    }
}

pub(super) enum FoundType<'a> {
    /// The caller has processed the definition already.
    Defined { name: TypeName<'a> },
    /// The caller has not processed the definition yet: it is in a referenced schema, or later in this one.
    Pending { name: TypeName<'a>, definition: &'a Json<'a> },
}

type ByName<'a> = HashMap<TypeName<'a>, &'a Json<'a>>;

/// The named types of a schema and of its references.
pub(super) struct Definitions<'a> {
    own: ByName<'a>,
    referenced: ByName<'a>,
}

impl<'a> Definitions<'a> {
    pub(super) fn collect(own: &'a Json<'a>, referenced: &'a [Json<'a>], budget: &Budget) -> Result<Self, SchemaError> {
        Ok(Self { own: by_name(std::slice::from_ref(own), budget)?, referenced: by_name(referenced, budget)? })
    }

    pub(super) fn is_referenced(&self, name: TypeName<'a>) -> bool {
        self.referenced.contains_key(&name)
    }

    /// Looks up `name` in the enclosing namespace, and then without a namespace. `is_defined` says whether the caller has
    /// processed a type's definition already.
    pub(super) fn find(
        &self,
        name: &'a str,
        namespace: &'a str,
        is_defined: impl Fn(TypeName<'a>) -> bool,
    ) -> Result<FoundType<'a>, SchemaError> {
        let candidates = [TypeName::parse(name, namespace), TypeName::parse(name, NO_NAMESPACE)];
        for candidate in candidates {
            if is_defined(candidate) {
                return Ok(FoundType::Defined { name: candidate });
            }
            if let Some(definition) = self.referenced.get(&candidate) {
                return Ok(FoundType::Pending { name: candidate, definition });
            }
        }

        // The definition may come later in this schema.
        for candidate in candidates {
            if let Some(definition) = self.own.get(&candidate) {
                return Ok(FoundType::Pending { name: candidate, definition });
            }
        }
        Err(SchemaError::new(format!("type {name:?} is neither defined nor in a reference")))
    }
}

/// Sibling schemas that [`by_name`] has yet to visit.
struct Siblings<'a> {
    schemas: &'a [Json<'a>],
    namespace: &'a str,
}

/// Takes the last schema from the stack, and returns it with its enclosing namespace.
fn pop_schema<'a>(pending: &mut Vec<Siblings<'a>>) -> Option<(&'a Json<'a>, &'a str)> {
    while let Some(Siblings { schemas, namespace }) = pending.pop() {
        if let Some((schema, earlier_schemas)) = schemas.split_last() {
            pending.push(Siblings { schemas: earlier_schemas, namespace });
            return Some((schema, namespace));
        }
    }
    None
}

/// Collects the definitions of all named types, at any depth.
fn by_name<'a>(schemas: &'a [Json<'a>], budget: &Budget) -> Result<ByName<'a>, SchemaError> {
    let mut definitions = ByName::new();
    let mut pending = vec![Siblings { schemas, namespace: NO_NAMESPACE }];
    while let Some((schema, enclosing)) = pop_schema(&mut pending) {
        budget.spend(2)?;

        let is_definition = schema.get_str("type").is_some_and(|kind| NAMED_KINDS.contains(&kind));
        let declared_name = if is_definition { TypeName::of(schema, enclosing).ok() } else { None };
        if let Some(name) = declared_name {
            budget.spend(steps_for(name.len()))?;
            budget.reserve(ENTRY_BYTES)?;
            definitions.insert(name, schema);
        }

        // Descend into the items of a JSON array, which are branches or fields, and into the keys that hold nested types.
        let namespace = declared_name.map_or(enclosing, |name| name.namespace);
        pending.push(Siblings { schemas: schema.items(), namespace });
        for key in ["fields", "type", "items", "values"] {
            if let Some(child) = schema.get(key) {
                pending.push(Siblings { schemas: std::slice::from_ref(child), namespace });
            }
        }
    }
    Ok(definitions)
}

/// Checks the nesting depth of a type, and charges the budget for visiting it.
pub(super) fn enter_type(depth: usize, namespace: &str, budget: &Budget) -> Result<(), SchemaError> {
    if depth > MAX_DEPTH {
        return Err(SchemaError::new(format!("types are nested deeper than {MAX_DEPTH} levels")));
    }
    // A fixed amount for the type, and two lookups of a name in this namespace.
    budget.spend(4 + 2 * steps_for(namespace.len()))
}
