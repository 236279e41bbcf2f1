//! Builds the types of a schema from its JSON, and checks its structure.
//!
//! The parser descends recursively. Each function that parses a type adds it to one list, and returns its index there. A named type
//! is parsed at its first use, even if its definition comes later or is in a referenced schema.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::limits::MAX_NAME_BYTES;
use super::logical::Logical;
use super::names::{Definitions, FoundType, NAMED_KINDS, NO_NAMESPACE, TypeName, enter_type};
use super::types::{DuplicateName, Field, Kind, Name, NamedList, Type, TypeId, Types};
use super::{steps_for, with_reason};
use crate::exact_json::Json;
use crate::{Budget, SchemaError};

const NAME_OVERHEAD_BYTES: usize = 112;

pub(super) struct Parsed {
    pub(super) types: Types,
    pub(super) root: TypeId,
    /// The error for the first name that Java refuses. It does not stop the parser.
    pub(super) invalid_name: Option<SchemaError>,
    pub(super) kept_bytes: usize,
}

pub(super) fn parse<'a>(
    schema: &'a Json<'a>,
    definitions: &'a Definitions<'a>,
    budget: &'a Budget,
) -> Result<Parsed, SchemaError> {
    let mut parser = Parser {
        definitions,
        budget,
        types: Types::new(),
        defined: HashMap::new(),
        namespaces: HashMap::new(),
        primitives: HashMap::new(),
        invalid_name: None,
        kept_bytes: 0,
        depth: 0,
    };

    let root = parser.schema(schema, NO_NAMESPACE)?;
    parser.types.shrink_to_fit();
    Ok(Parsed { types: parser.types, root, invalid_name: parser.invalid_name, kept_bytes: parser.kept_bytes })
}

#[derive(Clone, Copy)]
struct DefinedType<'a> {
    id: TypeId,
    first_definition: &'a Json<'a>,
}

struct Parser<'a> {
    definitions: &'a Definitions<'a>,
    budget: &'a Budget,
    types: Types,
    /// The named types that have been added to `types`.
    defined: HashMap<TypeName<'a>, DefinedType<'a>>,
    /// One copy of each namespace, which its names share.
    namespaces: HashMap<&'a str, Arc<str>>,
    /// The primitive types without a logical type, which all their uses share.
    primitives: HashMap<&'a str, TypeId>,
    invalid_name: Option<SchemaError>,
    kept_bytes: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    /// Reserves memory that the finished schema keeps.
    fn reserve(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.kept_bytes += bytes;
        self.budget.reserve(bytes)
    }

    fn add(&mut self, new: Type) -> Result<TypeId, SchemaError> {
        self.reserve(size_of::<Type>() + size_of::<TypeId>())?;
        // While the vector grows, it briefly needs a second buffer of twice the size.
        self.budget.reserve(2 * size_of::<Type>())?;
        self.types.push(new);
        Ok(self.types.len() - 1)
    }

    fn copy_name(&mut self, name: &str) -> Result<String, SchemaError> {
        self.budget.spend(4 * steps_for(name.len()))?;
        self.reserve(NAME_OVERHEAD_BYTES + name.len())?;
        Ok(name.to_owned())
    }

    fn owned_name(&mut self, name: TypeName<'a>) -> Result<Name, SchemaError> {
        self.budget.spend(steps_for(name.len()))?;
        if !self.namespaces.contains_key(name.namespace) {
            self.reserve(NAME_OVERHEAD_BYTES + name.namespace.len())?;
        }
        let namespace = self.namespaces.entry(name.namespace).or_insert_with(|| name.namespace.into()).clone();
        Ok(Name { namespace, short: self.copy_name(name.name)? })
    }

    fn schema(&mut self, schema: &'a Json<'a>, namespace: &'a str) -> Result<TypeId, SchemaError> {
        self.depth += 1;
        enter_type(self.depth, namespace, self.budget)?;
        let id = match schema {
            Json::String(name) => self.by_name(name, schema, namespace),
            Json::Array(branches) => self.union(branches, namespace),
            Json::Object(_) => self.object(schema, namespace),
            other => Err(SchemaError::new(format!("{} is not a valid type", other.to_text()))),
        };
        self.depth -= 1;
        id
    }

    /// Resolves the name of a primitive or named type. `schema` is the JSON that has the name, and perhaps a logical type.
    fn by_name(&mut self, name: &'a str, schema: &Json<'_>, namespace: &'a str) -> Result<TypeId, SchemaError> {
        use Kind::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        let mut primitives = [Null, Boolean, Int, Long, Float, Double, Bytes, String].into_iter();
        if let Some(kind) = primitives.find(|kind| kind.name() == name) {
            return self.primitive(kind, schema);
        }

        match self.definitions.find(name, namespace, |name| self.defined.contains_key(&name))? {
            FoundType::Pending { name, definition } => self.named(definition, name),
            FoundType::Defined { name } => Ok(self.defined[&name].id),
        }
    }

    fn primitive(&mut self, kind: Kind, schema: &Json<'_>) -> Result<TypeId, SchemaError> {
        let logical = Logical::of(schema, &kind);
        if logical.is_some() {
            return self.add(Type { logical, ..Type::unnamed(kind) });
        }

        let name = kind.name();
        if let Some(shared_id) = self.primitives.get(name) {
            return Ok(*shared_id);
        }
        let id = self.add(Type::unnamed(kind))?;
        self.primitives.insert(name, id);
        Ok(id)
    }

    fn union(&mut self, branches: &'a [Json<'a>], namespace: &'a str) -> Result<TypeId, SchemaError> {
        let mut ids = Vec::new();
        let mut seen_named = HashSet::new();
        let mut seen_kinds = HashSet::new();
        for branch in branches {
            let id = self.schema(branch, namespace)?;
            let branch = &self.types[id];
            if branch.name.is_none() && matches!(branch.kind, Kind::Union(_)) {
                return Err(SchemaError::new("a union contains another union"));
            }

            // Each named type may occur once, and each kind of unnamed type.
            let is_new =
                if branch.name.is_some() { seen_named.insert(id) } else { seen_kinds.insert(branch.kind.name()) };
            if !is_new {
                return Err(SchemaError::new(format!("a union contains {} twice", branch.label())));
            }
            ids.push(id);
        }

        self.reserve(ids.capacity() * size_of::<TypeId>())?;
        self.add(Type::unnamed(Kind::Union(ids)))
    }

    fn object(&mut self, object: &'a Json<'a>, namespace: &'a str) -> Result<TypeId, SchemaError> {
        let type_name =
            object.get_str("type").ok_or_else(|| SchemaError::new("an object has no \"type\" that is a name"))?;
        let required = |key| object.get(key).ok_or_else(|| SchemaError::new(format!("type {type_name} needs {key:?}")));

        match type_name {
            "array" => {
                let item_type = self.schema(required("items")?, namespace)?;
                self.add(Type::unnamed(Kind::Array(item_type)))
            }
            "map" => {
                let value_type = self.schema(required("values")?, namespace)?;
                self.add(Type::unnamed(Kind::Map(value_type)))
            }
            _ if NAMED_KINDS.contains(&type_name) => self.named(object, TypeName::of(object, namespace)?),
            _ => self.by_name(type_name, object, namespace),
        }
    }

    /// Defines a record, enum or fixed type. A name may be defined again, if both definitions agree.
    fn named(&mut self, object: &'a Json<'a>, name: TypeName<'a>) -> Result<TypeId, SchemaError> {
        if let Some(&defined) = self.defined.get(&name) {
            self.check_redefinition(defined, object, name)?;
            return Ok(defined.id);
        }

        // The type is defined before its fields are parsed, because they may refer to it.
        let placeholder = Type { name: Some(self.owned_name(name)?), ..Type::unnamed(Kind::Null) };
        let id = self.add(placeholder)?;
        self.defined.insert(name, DefinedType { id, first_definition: object });
        let contents = self.contents(object, name)?;
        self.types[id] = Type { name: self.types[id].name.take(), ..contents };
        Ok(id)
    }

    /// Fails if `object` defines a known type in another way.
    fn check_redefinition(
        &mut self,
        defined: DefinedType<'a>,
        object: &'a Json<'a>,
        name: TypeName<'a>,
    ) -> Result<(), SchemaError> {
        // The parser meets one definition twice if the type was used before it. Types of referenced schemas are not compared.
        if std::ptr::eq(defined.first_definition, object) || self.definitions.is_referenced(name) {
            return Ok(());
        }

        let redefinition = self.contents(object, name)?;
        if !self.is_same(&self.types[defined.id], &redefinition) {
            return Err(SchemaError::new(format!("type {name} is defined twice, in different ways")));
        }
        Ok(())
    }

    /// Parses the definition of a record, enum or fixed type. The caller fills in the result's `name`.
    fn contents(&mut self, object: &'a Json<'a>, name: TypeName<'a>) -> Result<Type, SchemaError> {
        let definition = Definition { object, name };
        let kind = match object.get_str("type") {
            Some("fixed") => {
                let size = object.get("size").and_then(Json::integer);
                Kind::Fixed(size.ok_or_else(|| definition.error("needs a \"size\" that is a whole number"))?)
            }
            Some("enum") => self.enumeration(definition)?,
            // "record" or "error".
            _ => self.record(definition)?,
        };

        let declared_names = declared_names(name.name, &kind);
        if self.invalid_name.is_none() && !self.definitions.is_referenced(name) {
            self.invalid_name = definition.check_names(&declared_names).err();
        }

        let steps = lookup_steps(name, &declared_names) + field_alias_steps(&kind);
        let aliases = aliases(object)
            .map(|alias| TypeName::parse(alias, name.namespace))
            .filter(|alias| alias.len() <= MAX_NAME_BYTES)
            .map(|alias| self.owned_name(alias))
            .collect::<Result<_, _>>()?;
        Ok(Type { logical: Logical::of(object, &kind), kind, name: None, aliases, lookup_steps: steps })
    }

    fn enumeration(&mut self, definition: Definition<'a>) -> Result<Kind, SchemaError> {
        let names = definition.list("symbols")?.iter().map(Json::as_str).collect::<Option<Vec<_>>>();
        let names = names.ok_or_else(|| definition.error("has a symbol that is not a string"))?;
        let mut entries = Vec::new();
        for name in names {
            entries.push((self.copy_name(name)?, ()));
        }
        let symbols = NamedList::new(entries)
            .map_err(|DuplicateName(symbol)| definition.error(&format!("has the symbol {symbol} twice")))?;

        let default = definition.object.get_str("default");
        if let Some(default) = default
            && symbols.position(default).is_none()
        {
            return Err(definition.error(&format!("has the default {default}, which is not among its symbols")));
        }
        Ok(Kind::Enum { symbols, has_default: default.is_some() })
    }

    fn record(&mut self, definition: Definition<'a>) -> Result<Kind, SchemaError> {
        let declarations = definition.list("fields")?;
        let mut entries = Vec::with_capacity(declarations.len());
        for declaration in declarations {
            let (name, field) = self.field(declaration, definition.name)?;
            entries.push((self.copy_name(name)?, field));
        }
        let fields = NamedList::new(entries)
            .map_err(|DuplicateName(field)| definition.error(&format!("has the field {field} twice")))?;
        Ok(Kind::Record(fields))
    }

    fn field(&mut self, field: &'a Json<'a>, record: TypeName<'a>) -> Result<(&'a str, Field), SchemaError> {
        let incomplete = || SchemaError::new(format!("a field of {record} lacks \"name\" or \"type\""));
        let name = field.get_str("name").ok_or_else(incomplete)?;
        let schema = field.get("type").ok_or_else(incomplete)?;
        let type_id = self
            .schema(schema, record.namespace)
            .map_err(|error| with_reason(error, |reason| format!("{reason}, in field {name}")))?;

        let aliases = aliases(field).map(|alias| self.copy_name(alias)).collect::<Result<_, _>>()?;
        self.reserve(size_of::<Field>() + field.get("default").map_or(0, Json::detached_bytes))?;
        Ok((name, Field { type_id, aliases, default: field.get("default").map(Json::detached) }))
    }

    /// Whether two definitions of one name, or two parts of them, agree.
    fn is_same(&self, first: &Type, second: &Type) -> bool {
        if first.logical != second.logical {
            return false;
        }

        match (&first.kind, &second.kind) {
            (Kind::Array(first), Kind::Array(second)) | (Kind::Map(first), Kind::Map(second)) => {
                self.is_same_part(*first, *second)
            }
            (Kind::Union(first), Kind::Union(second)) => {
                first.len() == second.len()
                    && first.iter().zip(second).all(|(first, second)| self.is_same_part(*first, *second))
            }
            (Kind::Record(first), Kind::Record(second)) => {
                first.names().eq(second.names())
                    && first.entries.iter().zip(&second.entries).all(|((_, first), (_, second))| {
                        self.is_same_part(first.type_id, second.type_id) && first.default == second.default
                    })
            }
            (Kind::Enum { symbols: first, .. }, Kind::Enum { symbols: second, .. }) => first.entries == second.entries,
            (Kind::Fixed(first), Kind::Fixed(second)) => first == second,
            (first, second) => first.name() == second.name(),
        }
    }

    /// Whether two nested types agree. A named type agrees only with itself. Unnamed types are compared by their contents.
    fn is_same_part(&self, first: TypeId, second: TypeId) -> bool {
        if first == second {
            return true;
        }
        let first = &self.types[first];
        let second = &self.types[second];
        first.name.is_none() && second.name.is_none() && self.is_same(first, second)
    }
}

#[derive(Clone, Copy)]
struct Definition<'a> {
    object: &'a Json<'a>,
    name: TypeName<'a>,
}

impl<'a> Definition<'a> {
    fn error(self, reason: &str) -> SchemaError {
        let kind = self.object.get_str("type").unwrap_or_default();
        SchemaError::new(format!("{kind} {} {reason}", self.name))
    }

    fn check_names(self, names: &[&str]) -> Result<(), SchemaError> {
        match names.iter().find(|name| !is_valid_name(name)) {
            Some(name) => Err(self.error(&format!(
                "has the invalid name {name:?}; a name has only letters, digits and _, and no digit first"
            ))),
            None => Ok(()),
        }
    }

    /// The items of an array that the definition must have.
    fn list(self, key: &str) -> Result<&'a [Json<'a>], SchemaError> {
        match self.object.get(key) {
            Some(Json::Array(items)) => Ok(items),
            _ => Err(self.error(&format!("has no {key:?}"))),
        }
    }
}

/// The short name of a type, followed by the names of its fields or symbols.
fn declared_names<'a>(short_name: &'a str, kind: &'a Kind) -> Vec<&'a str> {
    let mut names = vec![short_name];
    match kind {
        Kind::Enum { symbols, .. } => names.extend(symbols.names()),
        Kind::Record(fields) => names.extend(fields.names()),
        _ => {}
    }
    names
}

/// The work of looking up a type's full name and the names that it declares.
fn lookup_steps(full_name: TypeName<'_>, declared_names: &[&str]) -> usize {
    let name_steps: usize = declared_names.iter().map(|name| 2 * steps_for(name.len())).sum();
    steps_for(full_name.len()) + name_steps
}

/// The work of looking up all aliases of a record's fields.
fn field_alias_steps(kind: &Kind) -> usize {
    let Kind::Record(fields) = kind else { return 0 };
    fields.entries.iter().flat_map(|(_, field)| &field.aliases).map(|alias| steps_for(alias.len())).sum()
}

pub(super) fn aliases<'a>(object: &'a Json<'a>) -> impl Iterator<Item = &'a str> {
    object.get("aliases").into_iter().flat_map(Json::items).filter_map(Json::as_str)
}

/// Checks a short name as Java does, which accepts letters of all scripts. Namespaces are never checked, because Java did not check
/// them until 1.11, and connectors write any text there.
fn is_valid_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
}
