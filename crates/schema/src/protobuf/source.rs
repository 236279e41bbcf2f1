//! The files that the Protobuf compiler may open: the schema, its references, and well-known files. Never the file system.

use std::collections::HashMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use protox::Error;
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::known_files;
use crate::ReferencedText;

/// The name that Confluent's registry gives a schema's own file.
pub(super) const MAIN_FILE: &str = "default";
/// The parser has no limit for nested brackets. `protoc` allows 32 levels of messages.
pub(super) const MAX_DEPTH: usize = 48;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CustomOptions {
    Checked,
    Ignored,
}

pub(super) struct SchemaFiles(HashMap<String, String>, CustomOptions);

impl SchemaFiles {
    pub(super) fn new(text: &str, references: &[ReferencedText], options: CustomOptions) -> Self {
        let referenced = references.iter().map(|reference| (reference.name.clone(), reference.text.clone()));
        Self(referenced.chain([(MAIN_FILE.to_owned(), text.to_owned())]).collect(), options)
    }
}

impl FileResolver for SchemaFiles {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        let Some(text) = self.0.get(name) else {
            return match known_files::text(name) {
                Some(text) => File::from_source(name, &text),
                None => GoogleFileResolver::new().open_file(name),
            };
        };
        match descriptor_bytes(text) {
            Some(bytes) => open_descriptor(name, &bytes),
            None if depth_of(text) > MAX_DEPTH => {
                Err(Error::new(format!("brackets are nested deeper than {MAX_DEPTH} levels")))
            }
            None if self.1 == CustomOptions::Ignored => {
                let mut descriptor = File::from_source(name, text)?.file_descriptor_proto().transcode_to_dynamic();
                remove_custom_options(&mut descriptor);
                descriptor.transcode_to().map(File::from_file_descriptor_proto).map_err(Error::new)
            }
            None => File::from_source(name, text),
        }
    }
}

/// No `.proto` text is valid base64: each statement ends with a semicolon or a brace.
pub(super) fn descriptor_bytes(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text.trim()).ok()
}

/// Unlike `FileDescriptorProto`, a dynamic message keeps custom options.
pub(super) fn dynamic_descriptor(bytes: &[u8]) -> Result<DynamicMessage, prost::DecodeError> {
    DynamicMessage::decode(FileDescriptorProto::default().descriptor(), bytes)
}

fn open_descriptor(name: &str, bytes: &[u8]) -> Result<File, Error> {
    let invalid = |_| Error::new("it is neither the text of a .proto file nor a FileDescriptorProto in base64");
    let mut descriptor = dynamic_descriptor(bytes).map_err(invalid)?;
    if has_unparsed_options(&descriptor) {
        return Err(Error::new("the descriptor has uninterpreted options; send the text of the .proto file"));
    }
    descriptor.set_field_by_name("name", Value::String(name.to_owned()));
    File::decode_file_descriptor_proto(descriptor.encode_to_vec().as_slice()).map_err(invalid)
}

fn remove_custom_options(message: &mut DynamicMessage) {
    let is_custom = |option: &Value| {
        let option = option.as_message().and_then(|option| option.transcode_to::<UninterpretedOption>().ok());
        option.is_some_and(|option| option.name.iter().any(|part| part.is_extension))
    };
    for (field, value) in message.fields_mut() {
        match value {
            Value::List(options) if field.name() == "uninterpreted_option" => {
                options.retain(|option| !is_custom(option))
            }
            Value::List(items) => items.iter_mut().filter_map(Value::as_message_mut).for_each(remove_custom_options),
            Value::Message(inner) => remove_custom_options(inner),
            _ => {}
        }
    }
}

/// Such options are text, which would reach the parser without the limit of depth.
fn has_unparsed_options(message: &DynamicMessage) -> bool {
    message.fields().any(|(field, value)| {
        let values = value.as_list().unwrap_or(std::slice::from_ref(value));
        field.name() == "uninterpreted_option" || values.iter().filter_map(Value::as_message).any(has_unparsed_options)
    })
}

/// The deepest nesting outside comments and strings. Each part of a dotted name counts, since in an option it opens a message.
fn depth_of(text: &str) -> usize {
    let (mut rest, mut depth, mut dots, mut deepest) = (text.as_bytes(), 0usize, 0, 0);
    let skip_past = |rest: &mut &[u8], end: &[u8]| {
        *rest = rest.windows(end.len()).position(|window| window == end).map_or(&[], |at| &rest[at + end.len()..]);
    };
    while let Some(&byte) = rest.split_off_first() {
        match (byte, rest.first()) {
            (b'/', Some(b'/')) | (b'#', _) => skip_past(&mut rest, b"\n"),
            (b'/', Some(b'*')) => {
                rest = &rest[1..];
                skip_past(&mut rest, b"*/");
            }
            (b'"' | b'\'', _) => {
                while let Some(&inner) = rest.split_off_first().filter(|inner| **inner != byte && **inner != b'\n') {
                    if inner == b'\\' {
                        rest.split_off_first();
                    }
                }
            }
            (b'{' | b'<' | b'[', _) => depth += 1,
            (b'}' | b'>' | b']', _) => depth = depth.saturating_sub(1),
            (b'.', _) => dots += 1,
            (b';' | b'=' | b',' | b':', _) => dots = 0,
            _ => {}
        }
        dots *= usize::from(byte != b'{');
        deepest = deepest.max(depth).max(dots);
    }
    deepest
}
