//! The indexes at the start of a record, which name its message: one for each level of nesting. `[1, 0]` is the first nested
//! message of the file's second message.
//!
//! A record has the number of indexes, then the indexes, all as zigzag varints, and then the encoded message. The list `[0]` is
//! abbreviated as an empty list.
//!
//! A map field implicitly defines a nested message for its entries. Serializers disagree about whether that message has an index.
//! So the same indexes can name two different messages, and the record then has two *readings*.

use prost::DecodeError;
use prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};

use super::ProtobufSchema;
use crate::SchemaError;

/// Which nested messages have an index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbering {
    /// All but the entries of maps, as in Confluent's serializers for Java and JavaScript.
    Declared,
    /// All, including the entries of maps, as in Confluent's serializers for Python and Go.
    Descriptor,
}

impl Numbering {
    /// The nested messages that have an index, in order.
    fn children(self, parent: &MessageDescriptor) -> impl Iterator<Item = MessageDescriptor> {
        parent.child_messages().filter(move |child| self == Self::Descriptor || !child.is_map_entry())
    }

    fn other(self) -> Self {
        if self == Self::Declared { Self::Descriptor } else { Self::Declared }
    }
}

struct Reading<'a> {
    message: MessageDescriptor,
    payload: &'a [u8],
}

impl Reading<'_> {
    fn decode(self) -> Result<DynamicMessage, DecodeError> {
        DynamicMessage::decode(self.message, self.payload)
    }
}

impl ProtobufSchema {
    /// The bytes with which a record of this message starts.
    pub(super) fn encode_indexes(&self, message: &MessageDescriptor) -> Vec<u8> {
        let message_and_parents = std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message);
        let mut indexes: Vec<_> = message_and_parents.filter_map(|message| self.index_of(&message)).collect();
        indexes.reverse();
        if indexes == [0] {
            indexes.clear();
        }

        let mut bytes = Vec::new();
        put_index(&mut bytes, indexes.len());
        for index in indexes {
            put_index(&mut bytes, index);
        }
        bytes
    }

    fn index_of(&self, message: &MessageDescriptor) -> Option<usize> {
        match message.parent_message() {
            Some(parent) => self.numbering.children(&parent).position(|child| child == *message),
            None => self.file.messages().position(|outermost| outermost == *message),
        }
    }

    pub(super) fn decode_message(&self, record: &[u8]) -> Result<DynamicMessage, SchemaError> {
        let own_reading = self.named_message(record, self.numbering);
        let other_reading = self.named_message(record, self.numbering.other());

        let result = match (own_reading, other_reading) {
            (Some(own), Some(other)) if own.message != other.message => decode_ambiguous(own, other),
            (Some(reading), _) | (None, Some(reading)) => reading.decode(),
            (None, None) => return Err(SchemaError::new("the record names no message of its schema")),
        };
        result.map_err(SchemaError::new)
    }

    /// Follows a record's indexes with this numbering. `None` if they are malformed, or lead to no message or to a map's entry.
    fn named_message<'a>(&self, mut bytes: &'a [u8], numbering: Numbering) -> Option<Reading<'a>> {
        let index_count = take_index(&mut bytes)?;
        let first_index = if index_count == 0 { 0 } else { take_index(&mut bytes)? };

        let mut message = self.file.messages().nth(first_index)?;
        for _ in 1..index_count {
            let index = take_index(&mut bytes)?;
            let child = numbering.children(&message).nth(index)?;
            message = child;
        }
        if message.is_map_entry() { None } else { Some(Reading { message, payload: bytes }) }
    }
}

/// Decodes both readings. The `alternative` wins if only it can be decoded, or if it has fewer unknown fields.
fn decode_ambiguous(preferred: Reading<'_>, alternative: Reading<'_>) -> Result<DynamicMessage, DecodeError> {
    let preferred_result = preferred.decode();
    let Ok(alternative_message) = alternative.decode() else { return preferred_result };

    match preferred_result {
        Ok(message) if unknown_fields(&message) <= unknown_fields(&alternative_message) => Ok(message),
        Ok(_) | Err(_) => Ok(alternative_message),
    }
}

/// Appends a zigzag varint. For a number that is not negative, the zigzag encoding is a shift by one bit.
fn put_index(bytes: &mut Vec<u8>, index: usize) {
    encode_varint((index as u64) << 1, bytes);
}

/// Takes a zigzag varint from the front of `bytes`, and drops its sign bit.
fn take_index(bytes: &mut &[u8]) -> Option<usize> {
    let zigzag = decode_varint(bytes).ok()?;
    usize::try_from(zigzag >> 1).ok()
}

/// Counts the fields that the schema lacks, also in nested messages.
fn unknown_fields(message: &DynamicMessage) -> usize {
    let mut count = message.unknown_fields().count();
    for (_, value) in message.fields() {
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        for nested_message in items.iter().filter_map(Value::as_message) {
            count += unknown_fields(nested_message);
        }
    }
    count
}
