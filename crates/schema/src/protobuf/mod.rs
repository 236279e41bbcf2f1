//! Protobuf schemas: proto2 and proto3, as text or as a serialized descriptor.

mod compatibility;
mod known_files;
mod printer;
mod records;
mod source;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::FileDescriptor;
use protox::Compiler;

use crate::{ReferencedText, SchemaError};
pub(crate) use compatibility::compare;
use source::{CustomOptions, MAIN_FILE, SchemaFiles};

pub(crate) struct ProtobufSchema {
    /// As it was given, with its comments; for a serialized descriptor the normalized text.
    pub(crate) text: String,
    pub(crate) normalized: String,
    file: FileDescriptor,
}

impl ProtobufSchema {
    pub(crate) fn parse(text: &str, references: &[ReferencedText]) -> Result<Self, SchemaError> {
        let file = match compile(text, references, CustomOptions::Checked) {
            Ok(file) => file,
            Err(error) if source::descriptor_bytes(text).is_some() => return Err(error),
            // Other registries accept options whose definitions are not imported. Printing would lose them.
            Err(error) => {
                let file = compile(text, references, CustomOptions::Ignored).map_err(|_| error)?;
                return Ok(Self { text: text.to_owned(), normalized: text.to_owned(), file });
            }
        };
        let normalized = printer::print(&file);
        match source::descriptor_bytes(text) {
            // A descriptor can hold what no text can, and the text is what gets stored.
            Some(_) => Self::parse(&normalized, references),
            None => Ok(Self { text: text.to_owned(), normalized, file }),
        }
    }

    pub(crate) fn serialized(&self) -> String {
        let mut descriptor = source::dynamic_descriptor(&self.file.encode_to_vec()).expect("the pool has encoded it");
        descriptor.clear_field_by_name("source_code_info");
        BASE64_STANDARD.encode(prost::Message::encode_to_vec(&descriptor))
    }
}

fn compile(text: &str, references: &[ReferencedText], options: CustomOptions) -> Result<FileDescriptor, SchemaError> {
    let mut compiler = Compiler::with_file_resolver(SchemaFiles::new(text, references, options));
    // The debug form has line and column.
    compiler
        .open_file(MAIN_FILE)
        .map_err(|error| SchemaError::new(format!("{error:?}").replacen("default:", "line ", 1)))?;
    Ok(compiler.descriptor_pool().get_file_by_name(MAIN_FILE).expect("the file was compiled just now"))
}
