//! The types of a parsed schema. They keep only the attributes that encoding, decoding and compatibility checks need.

use std::fmt;
use std::sync::Arc;

use super::logical::{Logical, Temporal};
use super::names::TypeName;
use super::steps_for;
use crate::exact_json::Json;

pub(super) type TypeId = usize;
/// All types of a schema. Each named type is here once, in the order of first use.
pub(super) type Types = Vec<Type>;

pub(super) struct Type {
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
    /// The name, which only records, enums and fixed types have.
    pub(super) name: Option<Name>,
    pub(super) aliases: Vec<Name>,
    /// The work of looking up the type's name and the names of its fields or symbols.
    pub(super) lookup_steps: usize,
}

pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(NamedList<Field>),
    Enum { symbols: NamedList<()>, has_default: bool },
    Fixed(usize),
}

pub(super) struct Field {
    pub(super) type_id: TypeId,
    pub(super) aliases: Vec<String>,
    /// The default. It may have the wrong type: registries accept that.
    pub(super) default: Option<Json<'static>>,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct Name {
    pub(super) namespace: Arc<str>,
    pub(super) short: String,
}

impl Name {
    /// The work of hashing or comparing this name.
    pub(super) fn steps(&self) -> usize {
        steps_for(self.namespace.len() + self.short.len())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        TypeName { namespace: &self.namespace, name: &self.short }.fmt(formatter)
    }
}

/// Fields or symbols, which are found by position and by name.
pub(super) struct NamedList<T> {
    pub(super) entries: Vec<(String, T)>,
    /// Sorted, for a binary search.
    pub(super) positions_by_name: Vec<usize>,
}

pub(super) struct DuplicateName(pub(super) String);

impl<T> NamedList<T> {
    pub(super) fn new(entries: Vec<(String, T)>) -> Result<Self, DuplicateName> {
        let name_at = |position: usize| {
            let (name, _) = &entries[position];
            name
        };
        let mut positions_by_name: Vec<_> = (0..entries.len()).collect();
        positions_by_name.sort_unstable_by_key(|position| name_at(*position));

        match positions_by_name.windows(2).find(|neighbors| name_at(neighbors[0]) == name_at(neighbors[1])) {
            Some(neighbors) => Err(DuplicateName(name_at(neighbors[0]).clone())),
            None => Ok(Self { entries, positions_by_name }),
        }
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let search = self.positions_by_name.binary_search_by(|position| {
            let (entry_name, _) = &self.entries[*position];
            entry_name.as_str().cmp(name)
        });
        search.ok().map(|index| self.positions_by_name[index])
    }

    pub(super) fn get(&self, name: &str) -> Option<&T> {
        let (_, value) = &self.entries[self.position(name)?];
        Some(value)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(|(name, _)| name.as_str())
    }
}

impl Kind {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed(_) => "fixed",
        }
    }

    /// Whether a reader of this kind can read the writer's kind: the kinds are equal, or Avro promotes the writer's to this one.
    pub(super) fn reads(&self, writer: &Self) -> bool {
        match (self, writer) {
            (Self::Fixed(reader_size), Self::Fixed(writer_size)) => reader_size == writer_size,
            (Self::Long, Self::Int)
            | (Self::Float, Self::Int | Self::Long)
            | (Self::Double, Self::Int | Self::Long | Self::Float)
            | (Self::Bytes, Self::String)
            | (Self::String, Self::Bytes) => true,
            _ => self.name() == writer.name(),
        }
    }
}

impl Type {
    pub(super) fn unnamed(kind: Kind) -> Self {
        Self { kind, logical: None, name: None, aliases: Vec::new(), lookup_steps: 1 }
    }

    /// The full name, or the kind of an unnamed type. It names the type in messages, and a union's branch in Avro's JSON encoding.
    pub(super) fn label(&self) -> String {
        self.name.as_ref().map_or_else(|| self.kind.name().to_owned(), Name::to_string)
    }

    pub(super) fn short_name(&self) -> Option<&str> {
        self.name.as_ref().map(|name| name.short.as_str())
    }

    pub(super) fn fields(&self) -> &[(String, Field)] {
        if let Kind::Record(fields) = &self.kind { &fields.entries } else { &[] }
    }

    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        if let Kind::Record(fields) = &self.kind { fields.get(name) } else { None }
    }

    pub(super) fn branches(&self) -> &[TypeId] {
        if let Kind::Union(branches) = &self.kind { branches } else { &[] }
    }

    pub(super) fn fixed_size(&self) -> Option<usize> {
        if let Kind::Fixed(size) = self.kind { Some(size) } else { None }
    }

    pub(super) fn decimal(&self) -> Option<DecimalType> {
        if let Some(Logical::Decimal { precision, scale }) = self.logical {
            Some(DecimalType { precision, scale })
        } else {
            None
        }
    }

    pub(super) fn temporal(&self) -> Option<Temporal> {
        match self.logical {
            Some(Logical::Temporal(temporal)) => Some(temporal),
            _ => None,
        }
    }

    /// Like [`Self::label`], with the size of a fixed type, the precision and scale of a decimal, and the unit of a time.
    pub(super) fn describe(&self) -> String {
        if let Some(temporal) = self.temporal() {
            return temporal.name();
        }
        match (&self.kind, self.decimal()) {
            (Kind::Fixed(size), Some(DecimalType { precision, scale })) => {
                format!("decimal({precision}, {scale}) in {} of {size} bytes", self.label())
            }
            (Kind::Fixed(size), None) => format!("{} of {size} bytes", self.label()),
            (_, Some(DecimalType { precision, scale })) => format!("decimal({precision}, {scale})"),
            (_, None) => self.label(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct DecimalType {
    pub(super) precision: usize,
    pub(super) scale: usize,
}
