//! Converts Protobuf records from and to JSON, with [`input`] and [`super::output`]. The JSON names its message with
//! the key `@type`, unless that is the first of the schema.

use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage};

use super::{ProtobufSchema, input};
use crate::SchemaError;
use crate::exact_json::Json;

/// The depth to which a record may nest messages. The decoder has a limit too, but counts from zero again inside each `Any`.
const MAX_DEPTH: usize = 64;
pub(super) const ANY_TYPE_URL: u32 = 1;
pub(super) const ANY_VALUE: u32 = 2;

pub(super) const ANY: &str = "google.protobuf.Any";
/// The key that names the message, as in the JSON of an `Any`.
pub(super) const TYPE_KEY: &str = "@type";

/// Whether Protobuf's mapping has a notation for this message, in place of an object with its fields.
pub(super) fn has_own_mapping(full_name: &str) -> bool {
    let Some(name) = full_name.strip_prefix("google.protobuf.") else { return false };
    let wrapped_types = ["Bool", "Bytes", "Double", "Float", "Int32", "Int64", "String", "UInt32", "UInt64"];
    let is_wrapper = name.strip_suffix("Value").is_some_and(|kind| wrapped_types.contains(&kind));
    is_wrapper || ["Any", "Duration", "Empty", "FieldMask", "ListValue", "Struct", "Timestamp", "Value"].contains(&name)
}

impl ProtobufSchema {
    /// Encodes `record` as the message that it or `name` names.
    pub(crate) fn encode(&self, record: &Json<'_>, name: Option<&str>) -> Result<Vec<u8>, SchemaError> {
        let own_name = record.get_str(TYPE_KEY);
        let descriptor = self.message(name.or(own_name))?;
        let message = if own_name.is_none() {
            input::message(&descriptor, record)?
        } else if self.message(own_name)? == descriptor {
            input::fields(&descriptor, input::without_type(record))?
        } else {
            return Err(SchemaError::new(format!(
                "its {TYPE_KEY} is not the chosen message {}",
                descriptor.full_name()
            )));
        };

        let mut bytes = self.encode_indexes(&descriptor);
        bytes.extend(message.encode_to_vec());
        Ok(bytes)
    }

    /// Finds a message by its name, which may lack the package. Without a name, it is the schema's first message.
    pub(crate) fn message(&self, name: Option<&str>) -> Result<MessageDescriptor, SchemaError> {
        let pool = self.file.parent_pool();
        let message = match name {
            None => self.file.messages().next(),
            Some(name) => pool
                .get_message_by_name(&format!("{}.{name}", self.file.package_name()))
                .or_else(|| pool.get_message_by_name(name)),
        };
        // A record's indexes can name only a message that the schema's own file declares.
        message
            .filter(|message| message.parent_file() == self.file && !message.is_map_entry())
            .ok_or_else(|| SchemaError::new(format!("the schema has no message {}", name.unwrap_or_default())))
    }

    /// Decodes a record, and refuses it if it is nested deeper than [`MAX_DEPTH`].
    pub(super) fn decode_within_depth(&self, bytes: &[u8]) -> Result<DynamicMessage, SchemaError> {
        let message = self.decode_message(bytes)?;
        if self.is_too_deep(&message, 0) {
            return Err(SchemaError::new(format!("the record has more than {MAX_DEPTH} levels")));
        }
        Ok(message)
    }

    fn is_too_deep(&self, message: &DynamicMessage, depth: usize) -> bool {
        if depth > MAX_DEPTH {
            return true;
        }
        if let Some(inner) = self.unpack_any(message)
            && self.is_too_deep(&inner, depth + 1)
        {
            return true;
        }

        let fields = message.fields().map(|(_, value)| value);
        let extensions = message.extensions().map(|(_, value)| value);
        fields.chain(extensions).any(|value| self.has_too_deep_message(value, depth + 1))
    }

    /// Checks the messages in the value of a field. They are at `depth`.
    fn has_too_deep_message(&self, value: &prost_reflect::Value, depth: usize) -> bool {
        use prost_reflect::Value::{List, Map};

        let is_too_deep =
            |item: &prost_reflect::Value| item.as_message().is_some_and(|message| self.is_too_deep(message, depth));
        match value {
            List(items) => items.iter().any(is_too_deep),
            Map(entries) => entries.values().any(is_too_deep),
            single_value => is_too_deep(single_value),
        }
    }

    /// The message inside an `Any`, if the schema knows its type.
    pub(super) fn unpack_any(&self, message: &DynamicMessage) -> Option<DynamicMessage> {
        if message.descriptor().full_name() != ANY {
            return None;
        }

        let url = message.get_field_by_number(ANY_TYPE_URL)?;
        let bytes = message.get_field_by_number(ANY_VALUE)?;
        let type_name = url.as_str()?.rsplit('/').next()?;
        let descriptor = self.file.parent_pool().get_message_by_name(type_name)?;
        DynamicMessage::decode(descriptor, bytes.as_bytes()?.clone()).ok()
    }
}
