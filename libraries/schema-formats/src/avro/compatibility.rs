//! Walks through a reader's and a writer's schema, and reports where the reader fails.
//!
//! The walk is done twice, because a consumer may follow either set of [`Rules`]: those of the specification, and those of the Java
//! library, which chooses other branches of unions and applies aliases in another way.
//!
//! A walk is breadth-first. It takes a pair of a reader's and a writer's type from a queue, compares the two, and queues the pairs
//! of their *parts*: branches, items and fields.

use std::collections::{HashSet, VecDeque};

use super::AvroSchema;
use super::java::JavaRules;
use super::specification::SpecificationRules;
use super::types::{Field, Kind, Type, TypeId, Types};
use crate::limits::MAX_INCOMPATIBILITIES;
use crate::{Budget, Incompatibility, SchemaError};

/// Memory for an entry in a table of types or pairs of types (bytes). It allows for a table that is half empty.
pub(super) const ENTRY_BYTES: usize = 128;
/// The path of a finding is not extended beyond this length, because messages are cut anyway.
const MAX_PATH_BYTES: usize = 1_000;
const ENQUEUE_STEPS: usize = 2;
const SEGMENT_BYTES: usize = ENTRY_BYTES / 2;

pub(crate) fn compare(
    reader: &AvroSchema,
    writer: &AvroSchema,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    if reader.resolved_text == writer.resolved_text {
        return Ok(Vec::new());
    }

    let problems = budget.temporarily(|| {
        let mut specification = SpecificationRules::new(reader, writer, budget)?;
        walk(reader, writer, &mut specification, budget)
    })?;
    if !problems.is_empty() {
        return Ok(problems);
    }

    let mut java = JavaRules::new(reader, writer, budget)?;
    let problems = walk(reader, writer, &mut java, budget)?;
    // Java may also throw an exception while it resolves the schemas.
    match java.failure {
        Some(failure) if problems.is_empty() => Ok(vec![failure]),
        _ => Ok(problems),
    }
}

/// How a reader resolves a writer's schema. The first id is always the reader's.
pub(super) trait Rules<'a> {
    const FINDING_SUFFIX: &'static str;

    /// Whether two types that are not unions match, apart from their parts.
    fn matches(&self, reader: TypeId, writer: TypeId) -> bool;

    fn branch(&mut self, union: TypeId, writer: TypeId) -> Result<Option<TypeId>, SchemaError>;

    /// The field of the writer's record from which a field of the reader gets its value.
    fn writer_field(&self, name: &str, field: &Field, writer: TypeId) -> Option<&'a Field>;

    /// Whether the reader matches the branches of the writer's union by position, so that they need not be compared.
    fn needs_no_resolution(&mut self, reader: TypeId, union: TypeId) -> Result<bool, SchemaError>;

    fn can_use_default(&mut self, field: &'a Field) -> Result<bool, SchemaError>;
}

fn walk<'a>(
    reader: &'a AvroSchema,
    writer: &'a AvroSchema,
    rules: &mut impl Rules<'a>,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut walk = Walk {
        reader_types: &reader.types,
        writer_types: &writer.types,
        rules,
        budget,
        root_label: reader.types[reader.root].label(),
        segments: Vec::new(),
        pending: VecDeque::new(),
        queued_named_pairs: HashSet::new(),
        problems: Vec::new(),
    };

    walk.enqueue(reader.root, writer.root, ROOT_PATH)?;
    while walk.problems.len() < MAX_INCOMPATIBILITIES
        && let Some(PendingPair { reader, writer, path }) = walk.pending.pop_front()
    {
        walk.compare(reader, writer, path)?;
    }
    Ok(walk.problems)
}

/// A place in the schema, such as `Order.items[].price`: the index of its last segment in `Walk::segments`, or `None` for the root.
type Path = Option<usize>;

const ROOT_PATH: Path = None;

/// One step of a path, linked to the steps before it.
struct Segment<'a> {
    parent: Path,
    step: Step<'a>,
}

enum Step<'a> {
    Field(&'a str),
    ArrayItems,
    MapValues,
}

struct PendingPair {
    reader: TypeId,
    writer: TypeId,
    path: Path,
}

struct Walk<'w, 'a, R> {
    reader_types: &'a Types,
    writer_types: &'a Types,
    rules: &'w mut R,
    budget: &'w Budget,
    root_label: String,
    segments: Vec<Segment<'a>>,
    pending: VecDeque<PendingPair>,
    queued_named_pairs: HashSet<(TypeId, TypeId)>,
    problems: Vec<Incompatibility>,
}

impl<'a, R: Rules<'a>> Walk<'_, 'a, R> {
    fn enqueue(&mut self, reader: TypeId, writer: TypeId, path: Path) -> Result<(), SchemaError> {
        self.budget.spend(ENQUEUE_STEPS)?;
        // Only named types can be recursive, so only their pairs are remembered.
        let are_named = self.reader_types[reader].name.is_some() && self.writer_types[writer].name.is_some();
        if are_named {
            let is_new = self.queued_named_pairs.insert((reader, writer));
            if !is_new {
                return Ok(());
            }
        }

        self.budget.reserve(ENTRY_BYTES)?;
        self.pending.push_back(PendingPair { reader, writer, path });
        Ok(())
    }

    fn extend(&mut self, path: Path, step: Step<'a>) -> Result<Path, SchemaError> {
        self.budget.reserve(SEGMENT_BYTES)?;
        self.segments.push(Segment { parent: path, step });
        Ok(Some(self.segments.len() - 1))
    }

    fn report(&mut self, path: Path, reason: &str) {
        if self.problems.len() >= MAX_INCOMPATIBILITIES {
            return;
        }

        // Each segment links to its parent, so the indexes come out from the last segment to the first.
        let indexes: Vec<_> = std::iter::successors(path, |index| self.segments[*index].parent).collect();
        let mut text = self.root_label.clone();
        for index in indexes.into_iter().rev() {
            if text.len() >= MAX_PATH_BYTES {
                break;
            }
            match self.segments[index].step {
                Step::Field(name) => text.extend([".", name]),
                Step::ArrayItems => text.push_str("[]"),
                Step::MapValues => text.push_str("{}"),
            }
        }
        self.problems.push(Incompatibility::new(&text, reason));
    }

    /// Reports a mismatch of the two types, or else queues the pairs of their parts.
    fn compare(&mut self, reader: TypeId, writer: TypeId, path: Path) -> Result<(), SchemaError> {
        let reader_type = &self.reader_types[reader];
        let writer_type = &self.writer_types[writer];
        self.budget.spend(writer_type.lookup_steps)?;

        match (&reader_type.kind, &writer_type.kind) {
            (_, Kind::Union(_)) if self.rules.needs_no_resolution(reader, writer)? => {}
            (_, Kind::Union(branches)) => {
                for branch in branches {
                    self.enqueue(reader, *branch, path)?;
                }
            }
            (Kind::Union(_), _) => match self.rules.branch(reader, writer)? {
                Some(branch) => self.enqueue(branch, writer, path)?,
                None => {
                    let kind = writer_type.describe();
                    self.report(
                        path,
                        &format!("the reader's union lacks the writer's type {kind}{}", R::FINDING_SUFFIX),
                    );
                }
            },
            _ if !self.rules.matches(reader, writer) => {
                let actual = writer_type.describe();
                let expected = reader_type.describe();
                self.report(
                    path,
                    &format!("the writer's type {actual} cannot be read as {expected}{}", R::FINDING_SUFFIX),
                );
            }
            (Kind::Array(reader_item), Kind::Array(writer_item)) => {
                let path = self.extend(path, Step::ArrayItems)?;
                self.enqueue(*reader_item, *writer_item, path)?;
            }
            (Kind::Map(reader_value), Kind::Map(writer_value)) => {
                let path = self.extend(path, Step::MapValues)?;
                self.enqueue(*reader_value, *writer_value, path)?;
            }
            (Kind::Record(_), _) => self.compare_fields(reader_type, writer, path)?,
            (
                Kind::Enum { symbols: reader_symbols, has_default: false },
                Kind::Enum { symbols: writer_symbols, .. },
            ) => {
                let missing: Vec<_> =
                    writer_symbols.names().filter(|symbol| reader_symbols.position(symbol).is_none()).collect();
                if !missing.is_empty() {
                    self.report(path, &format!("the reader's enum has no default, and lacks {}", missing.join(", ")));
                }
            }
            // Primitive types, fixed types and enums with a default need only match.
            _ => {}
        }
        Ok(())
    }

    fn compare_fields(&mut self, record: &'a Type, writer: TypeId, path: Path) -> Result<(), SchemaError> {
        self.budget.spend(record.lookup_steps)?;
        for (name, field) in record.fields() {
            if let Some(writer_field) = self.rules.writer_field(name, field, writer) {
                let path = self.extend(path, Step::Field(name))?;
                self.enqueue(field.type_id, writer_field.type_id, path)?;
                continue;
            }

            // The writer lacks the field, so the reader needs a default that it can use.
            let reason = match field.default {
                Some(_) if self.rules.can_use_default(field)? => continue,
                Some(_) => unusable_default(&self.reader_types[field.type_id]),
                None => format!("the reader has no default for it{}", R::FINDING_SUFFIX),
            };

            let path = self.extend(path, Step::Field(name))?;
            self.report(path, &format!("the writer lacks this field, and {reason}"));
            if self.problems.len() == MAX_INCOMPATIBILITIES {
                break;
            }
        }
        Ok(())
    }
}

/// The message for a default that is not a value of its field's type.
pub(super) fn unusable_default(kind: &Type) -> String {
    let advice = "correct it, or for null use a union that starts with \"null\"";
    format!("the reader's default is not a valid {}; {advice}", kind.label())
}
