//! Reads one Protobuf file from its text, from a serialized descriptor in base64, or from the built-in well-known files.
//! Nothing is read from the file system.
//!
//! A serialized file is held in two forms. The typed `FileDescriptorProto` is easy to inspect and change, but decoding into it drops
//! custom options. The `DynamicMessage` keeps them, so that form goes into the pool.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorError, DescriptorPool, DynamicMessage, ReflectMessage, Value};

use super::{known_files, parser};
use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, SchemaError};

/// The field number of the *meta* options, Confluent's custom options such as `confluent.field_meta`.
pub(super) const META_NUMBER: u32 = 1088;
/// The budget allows for this many copies of a serialized descriptor, besides its decoded form.
const DESCRIPTOR_COPIES: usize = 4;
/// Decoding costs one step for this many bytes of the memory that it fills.
const DECODED_BYTES_PER_STEP: usize = 50;
/// This many bytes of serialized options count as one token of options in a text.
const BYTES_PER_OPTION_TOKEN: usize = 2;

/// A file before its names and options are resolved.
#[derive(Default)]
pub(super) struct SourceFile {
    pub(super) descriptor: FileDescriptorProto,
    /// The file as a dynamic message, if it came in serialized form. Only this form has its custom options.
    pub(super) serialized: Option<DynamicMessage>,
    /// The number of tokens in all options, from which the cost of resolving them is estimated.
    pub(super) option_tokens: usize,
    pub(super) uses_meta: bool,
    /// The first *defect*: a fault for which `protoc` would refuse the file, although it is usable.
    pub(super) defect: Option<SchemaError>,
    /// The memory that is reserved for this value. The linker releases it when the file is in the pool.
    pub(super) reserved_bytes: usize,
}

impl SourceFile {
    pub(super) fn parse(name: &str, text: &str, budget: &Budget) -> Result<Self, SchemaError> {
        budget.spend(text.len() / BYTES_PER_HASH_STEP)?;
        match descriptor_bytes(text) {
            Some(bytes) => Self::decode(name, &bytes, budget),
            None => parser::parse(name, text, budget),
        }
    }

    pub(super) fn well_known(name: &str, budget: &Budget) -> Result<Option<Self>, SchemaError> {
        if let Some(text) = known_files::text(name) {
            return parser::parse(name, &text, budget).map(Some);
        }
        if !name.starts_with("google/protobuf/") {
            return Ok(None);
        }

        let Some(file) = DescriptorPool::global().get_file_by_name(name) else { return Ok(None) };
        let descriptor = FileDescriptorProto { source_code_info: None, ..file.file_descriptor_proto().clone() };
        Ok(Some(Self { descriptor, ..Self::default() }))
    }

    fn decode(name: &str, bytes: &[u8], budget: &Budget) -> Result<Self, SchemaError> {
        // Charge an estimate before decoding, because a few bytes can decode to a large message.
        let reserved_bytes = decoded_size(bytes, 0) + DESCRIPTOR_COPIES * bytes.len();
        budget.spend(reserved_bytes / DECODED_BYTES_PER_STEP)?;
        budget.reserve(reserved_bytes)?;

        let invalid =
            |_| SchemaError::new("it is neither the text of a .proto file nor a FileDescriptorProto in base64");
        let mut serialized = dynamic_descriptor(bytes).map_err(invalid)?;
        serialized.clear_field_by_name("source_code_info");
        serialized.set_field_by_name("name", Value::String(name.to_owned()));

        let mut file =
            Self { descriptor: serialized.transcode_to().map_err(invalid)?, reserved_bytes, ..Self::default() };
        if file.descriptor.syntax() == "editions" {
            return Err(SchemaError::new(parser::NO_EDITIONS));
        }
        file.inspect_options(&serialized)?;
        Ok(Self { serialized: Some(serialized), ..file })
    }

    /// Walks a serialized descriptor to set `option_tokens` and `uses_meta`.
    fn inspect_options(&mut self, message: &DynamicMessage) -> Result<(), SchemaError> {
        for (field, value) in message.fields() {
            // Such options are refused, because they are text that the pool would parse without a limit of depth.
            if field.name() == "uninterpreted_option" {
                return Err(SchemaError::new(
                    "the descriptor has uninterpreted options; send the text of the .proto file",
                ));
            }

            let items = value.as_list().unwrap_or(std::slice::from_ref(value));
            for inner in items.iter().filter_map(Value::as_message) {
                if field.name() == "options" {
                    self.option_tokens += inner.encoded_len().div_ceil(BYTES_PER_OPTION_TOKEN);
                    if inner.unknown_fields().any(|option| option.number() == META_NUMBER) {
                        self.uses_meta = true;
                    }
                }
                self.inspect_options(inner)?;
            }
        }
        Ok(())
    }

    /// Adds the file to the pool. A serialized file is added in that form, to keep its custom options. So the linker's changes to
    /// `descriptor`, which are in the header and the JSON names, are copied to it first.
    pub(super) fn add_to(self, pool: &mut DescriptorPool) -> Result<(), DescriptorError> {
        let Some(mut serialized) = self.serialized else { return pool.add_file_descriptor_proto(self.descriptor) };
        Header::of(&self.descriptor).write_to(&mut serialized);
        copy_json_names(&self.descriptor.message_type, &mut serialized, "message_type");
        pool.decode_file_descriptor_proto(serialized.encode_to_vec().as_slice())
    }
}

/// A descriptor with only a file's syntax and imports. The linker changes these for the pool, so the declared ones are kept apart.
pub(super) struct Header(pub(super) FileDescriptorProto);

impl Header {
    pub(super) fn of(file: &FileDescriptorProto) -> Self {
        Self(FileDescriptorProto {
            syntax: file.syntax.clone().filter(|syntax| !syntax.is_empty()),
            dependency: file.dependency.clone(),
            public_dependency: file.public_dependency.clone(),
            weak_dependency: file.weak_dependency.clone(),
            ..Default::default()
        })
    }

    pub(super) fn write_to(&self, file: &mut DynamicMessage) {
        for name in ["syntax", "dependency", "public_dependency", "weak_dependency"] {
            file.clear_field_by_name(name);
        }
        file.transcode_from(&self.0).expect("both are file descriptors");
    }
}

/// Copies the JSON names of all fields from the typed form of `messages` to their dynamic form, which is in the repeated field
/// `list_name` of `parent`.
fn copy_json_names(messages: &[DescriptorProto], parent: &mut DynamicMessage, list_name: &str) {
    for (message, dynamic_message) in messages.iter().zip(messages_in(parent, list_name)) {
        for (field, dynamic_field) in message.field.iter().zip(messages_in(dynamic_message, "field")) {
            if let Some(name) = &field.json_name {
                dynamic_field.set_field_by_name("json_name", Value::String(name.clone()));
            }
        }
        copy_json_names(&message.nested_type, dynamic_message, "nested_type");
    }
}

fn messages_in<'a>(
    parent: &'a mut DynamicMessage,
    list_name: &str,
) -> impl Iterator<Item = &'a mut DynamicMessage> + use<'a> {
    let list = parent.get_field_by_name_mut(list_name).and_then(Value::as_list_mut);
    list.into_iter().flatten().filter_map(Value::as_message_mut)
}

/// Decodes a descriptor in base64, and returns `None` for any other text.
/// No `.proto` text is valid base64: each statement ends with a semicolon or a brace.
pub(super) fn descriptor_bytes(text: &str) -> Option<Vec<u8>> {
    let text = text.trim();
    if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte)) {
        return None;
    }
    // Tools wrap base64 into lines.
    BASE64_STANDARD.decode(text.replace(['\r', '\n'], "")).ok()
}

/// Decodes a serialized `FileDescriptorProto` as a dynamic message, which keeps its custom options.
pub(super) fn dynamic_descriptor(bytes: &[u8]) -> Result<DynamicMessage, prost::DecodeError> {
    DynamicMessage::decode(FileDescriptorProto::default().descriptor(), bytes)
}

/// Estimates the memory of decoding these bytes as a dynamic message. The wire format does not tell strings from messages, so
/// every length-delimited field counts as a nested message. `depth` is the number of enclosing messages.
fn decoded_size(mut bytes: &[u8], depth: usize) -> usize {
    const VALUE_BYTES: usize = 128;
    const MESSAGE_BYTES: usize = 1_024;
    /// The decoder's own limit.
    const MAX_DEPTH: usize = 100;

    let mut size = 0;
    while depth <= MAX_DEPTH
        && let Some((wire_type, content)) = take_field(&mut bytes)
    {
        size += match wire_type {
            WireType::LengthDelimited => MESSAGE_BYTES + decoded_size(content, depth + 1),
            WireType::StartGroup => MESSAGE_BYTES,
            _ => VALUE_BYTES,
        };
    }

    // Any remaining bytes are not a message. They may be packed numbers, so every two bytes count as one value.
    size + bytes.len() * VALUE_BYTES / 2
}

/// Takes one field of the wire format from the front of `bytes`. Returns its wire type and its content, which is left empty for a
/// varint. Returns `None` if no valid field follows.
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<(WireType, &'a [u8])> {
    let (_number, wire_type) = decode_key(bytes).ok()?;
    let content_length = match wire_type {
        WireType::Varint => {
            let _value = decode_varint(bytes).ok()?;
            0
        }
        WireType::LengthDelimited => usize::try_from(decode_varint(bytes).ok()?).ok()?,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::StartGroup | WireType::EndGroup => 0,
    };
    Some((wire_type, bytes.split_off(..content_length)?))
}
