//! Protobuf's rules for changing messages. Fields are matched by their numbers, messages by their names.
//!
//! The comparison works through a queue of pairs of a reader's and a writer's message. It starts with the writer's top-level
//! messages. Each pair adds its nested messages, and the messages in its fields.

use std::collections::{HashSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::ProtobufSchema;
use super::printer::{declared_oneof, type_name};
use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, Incompatibility, MAX_INCOMPATIBILITIES, SchemaError};

/// The work for a field or a nested message, apart from hashing its name (steps).
const MEMBER_STEPS: usize = 15;
/// The memory for a pair of messages, apart from their names (bytes).
const PAIR_BYTES: usize = 256;

struct PendingPair {
    /// `None` if the reader lacks the message.
    reader_message: Option<MessageDescriptor>,
    writer_message: MessageDescriptor,
}

impl PendingPair {
    /// Pairs a writer's message with the reader's message of the same full name.
    fn by_name(reader: &ProtobufSchema, writer_message: MessageDescriptor) -> Self {
        let reader_message = reader.file.parent_pool().get_message_by_name(writer_message.full_name());
        Self { reader_message, writer_message }
    }
}

pub(crate) fn compare(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let reader_package = reader.file.package_name();
    let writer_package = writer.file.package_name();
    if reader_package != writer_package {
        return Ok(vec![Incompatibility::new(
            "package",
            format!("the writer has {writer_package:?}, the reader {reader_package:?}"),
        )]);
    }

    let name_bytes = reader.longest_name_bytes + writer.longest_name_bytes;
    let steps_per_member = MEMBER_STEPS + name_bytes / BYTES_PER_HASH_STEP;
    let mut problems = Vec::new();
    let mut compared_pairs = HashSet::new();
    let mut pending: VecDeque<_> =
        writer.file.messages().map(|message| PendingPair::by_name(reader, message)).collect();

    while problems.len() < MAX_INCOMPATIBILITIES
        && let Some(PendingPair { reader_message, writer_message }) = pending.pop_front()
    {
        budget.spend(steps_per_member)?;
        let Some(reader_message) = reader_message else {
            problems.push(Incompatibility::new(writer_message.full_name(), "the reader lacks this message"));
            continue;
        };
        let is_new_pair =
            compared_pairs.insert((reader_message.full_name().to_owned(), writer_message.full_name().to_owned()));
        if !is_new_pair {
            continue;
        }

        // The budget is charged per pair and not per message: one message may be paired with many that have the same short name.
        budget.spend(member_count(&reader_message, &writer_message) * steps_per_member)?;
        problems.extend(compare_messages(&reader_message, &writer_message));

        let pending_before = pending.len();
        queue_nested_messages(reader, writer, &writer_message, &mut pending);
        queue_field_messages(&reader_message, &writer_message, &mut pending);

        // The memory is for this pair's entry in `compared_pairs`, and for the pairs that were just queued.
        let queued_pairs = pending.len() - pending_before;
        budget.reserve((1 + queued_pairs) * PAIR_BYTES + name_bytes)?;
    }
    Ok(problems)
}

fn member_count(reader: &MessageDescriptor, writer: &MessageDescriptor) -> usize {
    reader.fields().len() + writer.fields().len() + writer.child_messages().len()
}

/// Queues the messages that are declared inside `writer_message`.
fn queue_nested_messages(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    writer_message: &MessageDescriptor,
    pending: &mut VecDeque<PendingPair>,
) {
    for child in writer_message.child_messages() {
        // Map entries and imported messages are compared only through the fields that use them.
        if !child.is_map_entry() && child.parent_file() == writer.file {
            pending.push_back(PendingPair::by_name(reader, child));
        }
    }
}

/// Queues the messages in the fields that both sides have. Imported messages are compared only this way, and not by their full
/// names, so they may move to another package.
fn queue_field_messages(reader: &MessageDescriptor, writer: &MessageDescriptor, pending: &mut VecDeque<PendingPair>) {
    for writer_field in writer.fields() {
        if let Some(reader_field) = reader.get_field(writer_field.number())
            && encoding(&reader_field.kind()) == encoding(&writer_field.kind())
            && let Some(writer_message) = message_of(&writer_field.kind())
        {
            pending.push_back(PendingPair { reader_message: message_of(&reader_field.kind()), writer_message });
        }
    }
}

/// The message in a field, or in the values of its map.
fn message_of(kind: &Kind) -> Option<MessageDescriptor> {
    let message = kind.as_message()?;
    if message.is_map_entry() {
        message.map_entry_value_field().kind().as_message().cloned()
    } else {
        Some(message.clone())
    }
}

/// Compares the fields and oneofs of two messages, without descending into other messages.
fn compare_messages(reader: &MessageDescriptor, writer: &MessageDescriptor) -> Vec<Incompatibility> {
    let mut problems = Vec::new();
    check_reader_fields(reader, writer, &mut problems);
    check_missing_fields(reader, writer, &mut problems);
    check_reader_oneofs(reader, writer, &mut problems);
    problems
}

/// Checks each of the reader's fields against the writer's field with the same number.
fn check_reader_fields(reader: &MessageDescriptor, writer: &MessageDescriptor, problems: &mut Vec<Incompatibility>) {
    for reader_field in reader.fields() {
        let writer_field = writer.get_field(reader_field.number());
        if is_required(&reader_field) && !writer_field.as_ref().is_some_and(is_required) {
            report(problems, reader_field.full_name(), "the reader requires this field, and the writer does not");
        }
        if let Some(writer_field) = writer_field
            && let Some(reason) = compare_fields(&reader_field, &writer_field)
        {
            report(problems, reader_field.full_name(), &reason);
        }
    }
}

/// Checks the fields that only the writer has.
fn check_missing_fields(reader: &MessageDescriptor, writer: &MessageDescriptor, problems: &mut Vec<Incompatibility>) {
    let reader_oneofs = oneofs_of_reader(reader, writer);
    for writer_field in writer.fields().filter(|writer_field| reader.get_field(writer_field.number()).is_none()) {
        if is_required(&writer_field) {
            report(problems, writer_field.full_name(), "the reader lacks this required field");
        } else if declared_oneof(&writer_field).is_some_and(|oneof| reader_oneofs.contains(oneof.name())) {
            report(problems, writer_field.full_name(), "the reader's oneof lacks this field, and would look unset");
        }
    }
}

/// Checks that the writer can set at most one field of each of the reader's oneofs.
fn check_reader_oneofs(reader: &MessageDescriptor, writer: &MessageDescriptor, problems: &mut Vec<Incompatibility>) {
    for oneof in reader.oneofs() {
        let writer_slots: HashSet<_> = oneof
            .fields()
            .filter_map(|reader_field| writer.get_field(reader_field.number()))
            .map(|writer_field| slot_name(&writer_field))
            .collect();
        if writer_slots.len() > 1 {
            report(problems, oneof.full_name(), "the writer may set several fields of the reader's oneof");
        }
    }
}

fn report(problems: &mut Vec<Incompatibility>, path: &str, reason: &str) {
    if problems.len() < MAX_INCOMPATIBILITIES {
        problems.push(Incompatibility::new(path, reason));
    }
}

fn is_required(field: &FieldDescriptor) -> bool {
    field.cardinality() == Cardinality::Required
}

/// The names of the reader's oneofs. A oneof may have been renamed, so this includes the names of the writer's oneofs that share
/// a field with one of them.
fn oneofs_of_reader(reader: &MessageDescriptor, writer: &MessageDescriptor) -> HashSet<String> {
    let mut names: HashSet<_> = reader.oneofs().map(|oneof| oneof.name().to_owned()).collect();
    for reader_field in reader.fields().filter(|reader_field| declared_oneof(reader_field).is_some()) {
        if let Some(writer_field) = writer.get_field(reader_field.number())
            && let Some(oneof) = declared_oneof(&writer_field)
        {
            names.insert(oneof.name().to_owned());
        }
    }
    names
}

/// A *slot* is a oneof, or a field outside any oneof. Fields in different slots can be set at the same time.
fn slot_name(field: &FieldDescriptor) -> String {
    match declared_oneof(field) {
        Some(oneof) => oneof.name().to_owned(),
        None => field.name().to_owned(),
    }
}

/// Why the reader's field cannot read the writer's, or `None` if it can.
fn compare_fields(reader: &FieldDescriptor, writer: &FieldDescriptor) -> Option<String> {
    let reader_kind = reader.kind();
    let writer_kind = writer.kind();
    let number = reader.number();
    if encoding(&reader_kind) != encoding(&writer_kind) || reader.is_group() != writer.is_group() {
        return Some(format!(
            "field {number} of type {} cannot be read as {}",
            type_name(&writer_kind),
            type_name(&reader_kind)
        ));
    }

    // Repeated numbers are packed into one value, so both sides have to agree on `repeated`. For other types they need not, because
    // the reader of a single field takes the last item.
    let is_number = !matches!(reader_kind, Kind::String | Kind::Bytes | Kind::Message(_));
    if is_number && reader.is_list() != writer.is_list() {
        return Some(format!("field {number} is repeated on one side only"));
    }
    None
}

/// A key for comparing types: two types have the same key if each can be read as the other. For a map, it combines the keys of
/// the map's two types.
fn encoding(kind: &Kind) -> String {
    match kind {
        Kind::Message(entry) if entry.is_map_entry() => {
            entry.fields().map(|field| plain_encoding(&field.kind()) + ",").collect()
        }
        _ => plain_encoding(kind),
    }
}

/// The [`encoding`] of a type that is not a map. Interchangeable scalars get the name of one of them. Messages are identified by
/// their short names.
fn plain_encoding(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!("message {}", message.name()),
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => type_name(&Kind::Int64),
        Kind::Sint32 => type_name(&Kind::Sint64),
        Kind::Sfixed32 => type_name(&Kind::Fixed32),
        Kind::Sfixed64 => type_name(&Kind::Fixed64),
        Kind::String => type_name(&Kind::Bytes),
        other => type_name(other),
    }
}
