//! Converts Protobuf records to and from JSON, by Protobuf's own mapping. A record begins with indexes that say which message
//! of the schema it holds, see [`super::indexes`].

use prost::Message;
use prost_reflect::{DynamicMessage, ReflectMessage, SerializeOptions};
use serde_json::Value;

use super::ProtobufSchema;
use crate::SchemaError;

/// The depth to which a record may nest messages. The decoder has a limit too, but counts from zero again inside each `Any`.
const MAX_DEPTH: usize = 64;
/// The field numbers of `google.protobuf.Any`.
const ANY_TYPE_URL: u32 = 1;
const ANY_VALUE: u32 = 2;

impl ProtobufSchema {
    /// Encodes `record` as the message `name`, which may lack the package. Without a name, it uses the schema's first message.
    pub(crate) fn encode(&self, record: &Value, name: Option<&str>) -> Result<Vec<u8>, SchemaError> {
        let pool = self.file.parent_pool();
        let message = match name {
            None => self.file.messages().next(),
            Some(name) => pool
                .get_message_by_name(&format!("{}.{name}", self.file.package_name()))
                .or_else(|| pool.get_message_by_name(name)),
        };
        // A record's indexes can name only a message that the schema's own file declares.
        let message = message
            .filter(|message| message.parent_file() == self.file && !message.is_map_entry())
            .ok_or_else(|| SchemaError::new(format!("the schema has no message {}", name.unwrap_or_default())))?;

        let mut bytes = self.encode_indexes(&message);
        bytes.extend(DynamicMessage::deserialize(message, record).map_err(SchemaError::new)?.encode_to_vec());
        Ok(bytes)
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<String, SchemaError> {
        let message = self.decode_within_depth(bytes)?;
        let options = SerializeOptions::new().use_proto_field_name(true);

        // The text is written directly, because a `Value` would turn the float 0.1 into 0.10000000149011612.
        let mut text = Vec::new();
        let mut printer = serde_json::Serializer::new(&mut text);
        message.serialize_with_options(&mut printer, &options).map_err(SchemaError::new)?;
        String::from_utf8(text).map_err(SchemaError::new)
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
        if message.descriptor().full_name() != "google.protobuf.Any" {
            return None;
        }

        let url = message.get_field_by_number(ANY_TYPE_URL)?;
        let bytes = message.get_field_by_number(ANY_VALUE)?;
        let type_name = url.as_str()?.rsplit('/').next()?;
        let descriptor = self.file.parent_pool().get_message_by_name(type_name)?;
        DynamicMessage::decode(descriptor, bytes.as_bytes()?.clone()).ok()
    }
}
