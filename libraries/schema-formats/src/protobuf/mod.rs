//! Protobuf schemas: proto2 and proto3, as text or as a serialized descriptor.
//!
//! The [`parser`] turns a text into a descriptor. The [`linker`] resolves its names and imports, and the [`printer`] writes the
//! result as normalized text. A serialized descriptor is first printed as text, and then goes the same way.

mod adaptation;
mod compatibility;
mod cost;
mod indexes;
mod input;
mod known_files;
mod lexer;
mod linker;
mod output;
mod parser;
mod printer;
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
pub(crate) use output::Style;
use source::Header;

/// The name that Confluent's registry gives a schema's own file.
const MAIN_FILE: &str = "default";
/// Protobuf's field numbers have 29 bits.
const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;
/// A schema keeps two texts: the given one and the normalized one.
const KEPT_TEXTS: usize = 2;

pub(crate) struct ProtobufSchema {
    /// The text as it was given, with its comments; for a serialized descriptor the normalized text.
    pub(crate) text: String,
    pub(crate) normalized: String,
    pub(crate) normalized_without_meta: Option<String>,
    /// Why `protoc` would refuse the schema.
    pub(crate) defect: Option<SchemaError>,
    file: FileDescriptor,
    /// The syntax and the imports as they were declared. In `file`, the linker may have changed them.
    header: Header,
    /// How the records of this schema most likely number its nested messages.
    numbering: Numbering,
    /// The cost of a comparison is estimated from it.
    longest_name_bytes: usize,
}

struct PrintedDescriptor {
    text: String,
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

        // Only the printed text of a descriptor is stored, and printing may lose details. So the schema is parsed from that text,
        // which makes it the same now as when it is loaded again.
        let descriptor = print_descriptor(text, references, Fidelity::Complete, budget)?;

        // A stored version of such a descriptor may lack its custom options, so that form is computed too.
        let mut normalized_without_meta = None;
        if descriptor.lacks_meta_import {
            let plain_descriptor = print_descriptor(text, references, Fidelity::WithoutCustomOptions, budget)?;
            let plain_schema = budget.temporarily(|| Self::parse_text(&plain_descriptor.text, references, budget))?;
            normalized_without_meta = Some(plain_schema.normalized);
        }
        Ok(Self { normalized_without_meta, ..Self::parse_text(&descriptor.text, references, budget)? })
    }

    fn parse_text(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        budget.reserve(KEPT_TEXTS * text.len())?;
        let linked = link(text, references, Fidelity::Complete, budget)?;
        // If the linker has dropped or repaired something, the printed text would lack it, so the original text is used.
        let normalized = if linked.is_complete { printer::print(&linked, budget)? } else { text.to_owned() };

        // A text that equals the printer's output was usually registered as a descriptor, as the serializer for Python does. Such
        // serializers count the entries of maps when they number nested messages.
        let is_printer_output = linked.is_complete && normalized == text;
        let numbering =
            if linked.declares_map_entries || is_printer_output { Numbering::Descriptor } else { Numbering::Declared };

        let LinkedFile { file, header, defect, longest_name_bytes, .. } = linked;
        let text = text.to_owned();
        Ok(Self {
            text,
            normalized,
            normalized_without_meta: None,
            defect,
            file,
            header,
            numbering,
            longest_name_bytes,
        })
    }

    /// The schema as a `FileDescriptorProto` in base64, with the declared syntax and imports.
    pub(crate) fn serialized(&self) -> String {
        let mut descriptor = source::dynamic_descriptor(&self.file.encode_to_vec()).expect("the pool has encoded it");
        self.header.write_to(&mut descriptor);
        BASE64_STANDARD.encode(prost::Message::encode_to_vec(&descriptor))
    }
}

/// Converts `my_field` to `myField`, which is a field's default name in JSON.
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
