//! The indexes at the start of a record, which name its message: one for each level of nesting.
//!
//! A map field implicitly defines a nested message for its entries. Serializers disagree about whether that message has an index.
//! So the same indexes can name two different messages, and the record then has two *readings*.

use prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};

use super::ProtobufSchema;
use crate::SchemaError;

/// Which nested messages have an index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbering {
    /// All but the entries of maps, as in Confluent's serializers for Java and JavaScript.
    Declared,
    /// All that the descriptor has, as in those for Python and Go.
    Descriptor,
}

impl Numbering {
    fn children(self, parent: &MessageDescriptor) -> impl Iterator<Item = MessageDescriptor> {
        parent.child_messages().filter(move |child| self == Self::Descriptor || !child.is_map_entry())
    }

    fn other(self) -> Self {
        if self == Self::Declared { Self::Descriptor } else { Self::Declared }
    }
}

impl ProtobufSchema {
    /// The number of indexes and the indexes are zigzag varints. No index means the first message.
    pub(super) fn encode_indexes(&self, message: &MessageDescriptor) -> Vec<u8> {
        let nesting = std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message);
        let mut indexes: Vec<_> = nesting.filter_map(|message| self.index_of(&message)).collect();
        indexes.reverse();
        if indexes == [0] {
            indexes.clear();
        }

        let mut bytes = Vec::new();
        for number in std::iter::once(indexes.len()).chain(indexes) {
            // For a number that is not negative, the zigzag encoding is a shift by one bit.
            encode_varint((number as u64) << 1, &mut bytes);
        }
        bytes
    }

    /// The position of a message among its siblings.
    fn index_of(&self, message: &MessageDescriptor) -> Option<usize> {
        match message.parent_message() {
            Some(parent) => self.numbering.children(&parent).position(|child| child == *message),
            None => self.file.messages().position(|outermost| outermost == *message),
        }
    }

    /// Decodes a record as the message that it names. Of two readings, the one with fewer unknown fields wins, and in a tie the one
    /// with the schema's own numbering.
    pub(super) fn decode_message(&self, record: &[u8]) -> Result<DynamicMessage, SchemaError> {
        let mut readings: Vec<_> = [self.numbering, self.numbering.other()]
            .into_iter()
            .filter_map(|numbering| self.named_message(record, numbering))
            .collect();
        readings.dedup_by(|(left, _), (right, _)| left == right);

        let is_ambiguous = readings.len() > 1;
        let decoded = readings.into_iter().map(|(message, bytes)| DynamicMessage::decode(message, bytes));
        let best = decoded.min_by_key(|decoded| match decoded {
            Ok(message) if is_ambiguous => unknown_fields(message),
            // A failed reading comes last. A single reading needs no rank.
            _ => usize::MAX,
        });
        best.ok_or_else(|| SchemaError::new("the record names no message of its schema"))?.map_err(SchemaError::new)
    }

    /// The message, and the bytes after the indexes.
    fn named_message<'a>(&self, mut bytes: &'a [u8], numbering: Numbering) -> Option<(MessageDescriptor, &'a [u8])> {
        let count = take_index(&mut bytes)?;
        let outermost = if count == 0 { 0 } else { take_index(&mut bytes)? };

        let mut message = self.file.messages().nth(outermost)?;
        for _ in 1..count {
            let child = numbering.children(&message).nth(take_index(&mut bytes)?)?;
            message = child;
        }
        if message.is_map_entry() { None } else { Some((message, bytes)) }
    }
}

/// Takes a zigzag varint from the front of `bytes`, and drops its sign bit.
fn take_index(bytes: &mut &[u8]) -> Option<usize> {
    let zigzag = decode_varint(bytes).ok()?;
    usize::try_from(zigzag >> 1).ok()
}

/// Counts the fields that the schema lacks, also in nested messages.
fn unknown_fields(message: &DynamicMessage) -> usize {
    let values = message.fields().flat_map(|(_, value)| value.as_list().unwrap_or(std::slice::from_ref(value)));
    message.unknown_fields().count() + values.filter_map(Value::as_message).map(unknown_fields).sum::<usize>()
}
