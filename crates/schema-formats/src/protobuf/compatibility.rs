//! Protobuf's rules for changing messages. Fields are matched by their numbers, messages by their names.
//!
//! In this file, `own` is a message or field of the reader, and `written` its counterpart in the writer's schema.

use std::collections::{HashSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::ProtobufSchema;
use super::printer::{declared_oneof, type_name};
use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, Incompatibility, MAX_INCOMPATIBILITIES, SchemaError};

/// Work for a field or a nested message (steps), and memory for a pair of messages (bytes), both without their names.
const MEMBER_STEPS: usize = 15;
const PAIR_BYTES: usize = 256;

pub(crate) fn compare(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let own = reader.file.package_name();
    let written = writer.file.package_name();
    if own != written {
        return Ok(vec![Incompatibility::new("package", format!("the writer has {written:?}, the reader {own:?}"))]);
    }

    let name_bytes = reader.longest_name + writer.longest_name;
    let steps_per_member = MEMBER_STEPS + name_bytes / BYTES_PER_HASH_STEP;
    let mut problems = Vec::new();
    let mut seen = HashSet::new();
    let by_name =
        |written: MessageDescriptor| (reader.file.parent_pool().get_message_by_name(written.full_name()), written);
    let mut pending: VecDeque<_> = writer.file.messages().map(by_name).collect();

    while problems.len() < MAX_INCOMPATIBILITIES
        && let Some((own, written)) = pending.pop_front()
    {
        budget.spend(steps_per_member)?;
        let Some(own) = own else {
            problems.push(Incompatibility::new(written.full_name(), "the reader lacks this message"));
            continue;
        };
        let is_new_pair = seen.insert([&own, &written].map(|message| message.full_name().to_owned()));
        if !is_new_pair {
            continue;
        }

        // Each pair is charged, because a message can be compared with every message that has the same short name.
        let members = own.fields().len() + written.fields().len() + written.child_messages().len();
        budget.spend(members * steps_per_member)?;
        problems.extend(compare_messages(&own, &written));

        let pending_before = pending.len();
        pending.extend(
            written
                .child_messages()
                .filter(|child| !child.is_map_entry() && child.parent_file() == writer.file)
                .map(by_name),
        );
        // Imported messages count as far as both sides use them. They may move to another package.
        for field in written.fields() {
            if let Some(own_field) = own.get_field(field.number())
                && encoding(&own_field.kind()) == encoding(&field.kind())
                && let Some(inner) = message_of(&field.kind())
            {
                pending.push_back((message_of(&own_field.kind()), inner));
            }
        }

        // The memory is for this pair's entry in `seen`, and for the pairs that were just queued.
        let queued_pairs = pending.len() - pending_before;
        budget.reserve((1 + queued_pairs) * PAIR_BYTES + name_bytes)?;
    }
    Ok(problems)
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

fn compare_messages(reader: &MessageDescriptor, writer: &MessageDescriptor) -> Vec<Incompatibility> {
    let mut problems = Vec::new();
    let mut report = |path: &str, reason: &str| {
        if problems.len() < MAX_INCOMPATIBILITIES {
            problems.push(Incompatibility::new(path, reason));
        }
    };
    let is_required = |field: &FieldDescriptor| field.cardinality() == Cardinality::Required;

    for own in reader.fields() {
        let written = writer.get_field(own.number());
        if is_required(&own) && !written.as_ref().is_some_and(is_required) {
            report(own.full_name(), "the reader requires this field, and the writer does not");
        }
        if let Some(written) = written
            && let Some(reason) = compare_fields(&own, &written)
        {
            report(own.full_name(), &reason);
        }
    }

    let oneofs = oneofs_of_reader(reader, writer);
    for written in writer.fields().filter(|written| reader.get_field(written.number()).is_none()) {
        if is_required(&written) {
            report(written.full_name(), "the reader lacks this required field");
        } else if declared_oneof(&written).is_some_and(|oneof| oneofs.contains(oneof.name())) {
            report(written.full_name(), "the reader's oneof lacks this field, and would look unset");
        }
    }

    for oneof in reader.oneofs() {
        let slots: HashSet<_> = oneof
            .fields()
            .filter_map(|own| writer.get_field(own.number()))
            .map(|written| slot_name(&written))
            .collect();
        if slots.len() > 1 {
            report(oneof.full_name(), "the writer may set several fields of the reader's oneof");
        }
    }
    problems
}

/// The names of the reader's oneofs, and the names that the writer has for them.
fn oneofs_of_reader(reader: &MessageDescriptor, writer: &MessageDescriptor) -> HashSet<String> {
    let mut names: HashSet<_> = reader.oneofs().map(|oneof| oneof.name().to_owned()).collect();
    for own in reader.fields().filter(|own| declared_oneof(own).is_some()) {
        if let Some(written) = writer.get_field(own.number())
            && let Some(oneof) = declared_oneof(&written)
        {
            names.insert(oneof.name().to_owned());
        }
    }
    names
}

/// The name of a field's oneof, or else its own. Fields for which this differs can be set at the same time.
fn slot_name(field: &FieldDescriptor) -> String {
    match declared_oneof(field) {
        Some(oneof) => oneof.name().to_owned(),
        None => field.name().to_owned(),
    }
}

/// Why the reader's field cannot read the writer's, or `None` if it can.
fn compare_fields(reader: &FieldDescriptor, writer: &FieldDescriptor) -> Option<String> {
    let own = reader.kind();
    let written = writer.kind();
    let number = reader.number();
    if encoding(&own) != encoding(&written) || reader.is_group() != writer.is_group() {
        return Some(format!("field {number} of type {} cannot be read as {}", type_name(&written), type_name(&own)));
    }

    // Repeated numbers are packed into one value. Of other types, a reader takes the last one.
    let is_number = !matches!(own, Kind::String | Kind::Bytes | Kind::Message(_));
    (is_number && reader.is_list() != writer.is_list()).then(|| format!("field {number} is repeated on one side only"))
}

/// The same text for all types that can be read as each other.
fn encoding(kind: &Kind) -> String {
    match kind {
        Kind::Message(entry) if entry.is_map_entry() => {
            entry.fields().map(|field| plain_encoding(&field.kind()) + ",").collect()
        }
        _ => plain_encoding(kind),
    }
}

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
