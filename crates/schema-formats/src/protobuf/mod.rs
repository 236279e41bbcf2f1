//! Protobuf schemas: proto2 and proto3, as text or as a serialized descriptor.

mod adaptation;
mod compatibility;
mod cost;
mod indexes;
mod known_files;
mod lexer;
mod linker;
mod parser;
mod printer;
mod readable;
mod records;
mod source;
#[cfg(test)]
mod tests;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::FileDescriptor;

use crate::{Budget, ReferencedText, SchemaError};
pub(crate) use compatibility::compare;
use indexes::Numbering;
use linker::{Fidelity, LinkedFile, link};
use source::Header;

/// The name that Confluent's registry gives a schema's own file.
const MAIN_FILE: &str = "default";
const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;

pub(crate) struct ProtobufSchema {
    /// The text as it was given, with its comments; for a serialized descriptor the normalized text.
    pub(crate) text: String,
    pub(crate) normalized: String,
    /// See [`crate::Schema::normalized_without_meta`].
    pub(crate) normalized_without_meta: Option<String>,
    /// Why `protoc` would refuse the schema.
    pub(crate) defect: Option<SchemaError>,
    file: FileDescriptor,
    header: Header,
    numbering: Numbering,
    /// The length of the longest full name or file name (bytes), from which the cost of a comparison is estimated.
    longest_name: usize,
}

/// A serialized descriptor, converted to text.
struct PrintedDescriptor {
    text: String,
    /// See [`LinkedFile::lacks_meta_import`].
    lacks_meta_import: bool,
}

fn print_descriptor(
    base64: &str,
    references: &[ReferencedText],
    fidelity: Fidelity,
    budget: &Budget,
) -> Result<PrintedDescriptor, SchemaError> {
    budget.temporarily(|| {
        let linked = link(base64, references, fidelity, budget)?;
        Ok(PrintedDescriptor { text: printer::print(&linked, budget)?, lacks_meta_import: linked.lacks_meta_import })
    })
}

impl ProtobufSchema {
    pub(crate) fn parse(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        if source::descriptor_bytes(text).is_none() {
            return Self::parse_text(text, references, budget);
        }

        // A descriptor can hold what no text can, but only its text gets stored. So it is printed, and the schema is parsed from that.
        let descriptor = print_descriptor(text, references, Fidelity::Complete, budget)?;

        let mut normalized_without_meta = None;
        if descriptor.lacks_meta_import {
            let plain_descriptor = print_descriptor(text, references, Fidelity::WithoutCustomOptions, budget)?;
            let plain_schema = budget.temporarily(|| Self::parse_text(&plain_descriptor.text, references, budget))?;
            normalized_without_meta = Some(plain_schema.normalized);
        }
        Ok(Self { normalized_without_meta, ..Self::parse_text(&descriptor.text, references, budget)? })
    }

    fn parse_text(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        budget.reserve(2 * text.len())?;
        let linked = link(text, references, Fidelity::Complete, budget)?;
        // If the linker has dropped or repaired something, the printed text would lack it, so the original text is used.
        let normalized = if linked.is_complete { printer::print(&linked, budget)? } else { text.to_owned() };

        // A text in the printer's own form was usually registered as a descriptor, as the serializer for Python does. So its records
        // probably number their messages as a descriptor does.
        let is_printed = linked.is_complete && normalized == text;
        let numbering =
            if linked.declares_map_entries || is_printed { Numbering::Descriptor } else { Numbering::Declared };

        let LinkedFile { file, header, defect, longest_name, .. } = linked;
        let text = text.to_owned();
        Ok(Self { text, normalized, normalized_without_meta: None, defect, file, header, numbering, longest_name })
    }

    pub(crate) fn serialized(&self) -> String {
        let mut descriptor = source::dynamic_descriptor(&self.file.encode_to_vec()).expect("the pool has encoded it");
        self.header.write_to(&mut descriptor);
        BASE64_STANDARD.encode(prost::Message::encode_to_vec(&descriptor))
    }
}

/// A field's name in JSON, unless it has `json_name`.
fn camel_case(name: &str) -> String {
    let mut camel = String::new();
    let mut after_underscore = false;
    for character in name.chars() {
        if character != '_' {
            camel.push(if after_underscore { character.to_ascii_uppercase() } else { character });
        }
        after_underscore = character == '_';
    }
    camel
}
