//! Writes a linked file as normalized text: with full type names, and with sorted imports, fields and options.
//!
//! Messages keep their order, because records name their message by its index. A map field and a proto2 group field
//! each define a nested message implicitly. That message is printed only as a part of its field.

use std::collections::{BTreeSet, HashMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind, MapKey,
    MessageDescriptor, OneofDescriptor, ServiceDescriptor, Syntax, Value,
};

use super::linker::LinkedFile;
use super::source::Header;
use super::{MAX_FIELD_NUMBER, camel_case};
use crate::budget::BYTES_PER_HASH_STEP;
use crate::limits::MAX_PROTOBUF_DEPTH;
use crate::{Budget, SchemaError};

const INDENT: &str = "  ";
/// The work of printing a line, apart from its length.
const LINE_STEPS: usize = 10;
/// While a string grows, it needs its old buffer and one of twice the size.
const MEMORY_PER_TEXT_BYTE: usize = 3;

pub(super) fn print(linked: &LinkedFile, budget: &Budget) -> Result<String, SchemaError> {
    let Header(header) = &linked.header;
    let syntax = if header.syntax() == "proto3" { Syntax::Proto3 } else { Syntax::Proto2 };
    let mut printer = Printer { out: Ok(String::new()), depth: 0, syntax, printed_groups: HashSet::new(), budget };
    printer.file(&linked.file, header);
    printer.out
}

/// The oneof that the schema declares for a field. Ignores the synthetic oneof that a descriptor has for an `optional` field of proto3.
pub(super) fn declared_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    if field.field_descriptor_proto().proto3_optional() { None } else { field.containing_oneof() }
}

/// A type as it is written in a field, including `map<K, V>`.
pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(entry) if entry.is_map_entry() => {
            format!(
                "map<{}, {}>",
                named_type(&entry.map_entry_key_field().kind()),
                named_type(&entry.map_entry_value_field().kind())
            )
        }
        _ => named_type(kind),
    }
}

/// The keyword of a scalar type, or the full name of a message or enum.
fn named_type(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(values) => format!(".{}", values.full_name()),
        // The `Debug` form of a scalar is its keyword, such as `int32`.
        scalar => format!("{scalar:?}"),
    }
}

struct Printer<'a> {
    /// The text so far. If the budget runs out, its error replaces the text, and nothing more is printed.
    out: Result<String, SchemaError>,
    budget: &'a Budget,
    depth: usize,
    syntax: Syntax,
    printed_groups: HashSet<String>,
}

impl Printer<'_> {
    fn line(&mut self, line: impl AsRef<str>) {
        let Ok(out) = &mut self.out else { return };
        let bytes = INDENT.len() * self.depth + line.as_ref().len();
        match charge_line(self.budget, bytes) {
            Ok(()) => out.extend([INDENT.repeat(self.depth).as_str(), line.as_ref(), "\n"]),
            Err(error) => self.out = Err(error),
        }
    }

    /// Prints `head { … }`. A blank line precedes each top-level block.
    fn block(&mut self, head: String, body: impl FnOnce(&mut Self)) {
        if self.depth == 0 {
            self.line("");
        }
        self.line(head + " {");
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn options(&mut self, options: &DynamicMessage) {
        for option in option_assignments(options) {
            self.line(format!("option {option};"));
        }
    }

    fn imports(&mut self, header: &FileDescriptorProto) {
        let public_indexes: HashSet<_> = header.public_dependency.iter().collect();
        let mut imports: Vec<_> = header.dependency.iter().zip(0..).collect();
        imports.sort();
        for (name, index) in imports {
            let modifier = if public_indexes.contains(&index) { "public " } else { "" };
            self.line(format!("import {modifier}{};", quoted(name)));
        }
    }

    /// `header` has the imports as they were declared. In `file`, the linker has rewritten them.
    fn file(&mut self, file: &FileDescriptor, header: &FileDescriptorProto) {
        self.line(format!("syntax = \"proto{}\";", if self.syntax == Syntax::Proto3 { 3 } else { 2 }));
        if !file.package_name().is_empty() {
            self.line(format!("package {};", file.package_name()));
        }

        self.imports(header);
        self.options(&file.options());

        // The message of a group is printed with its extension field, so it is skipped here.
        let extension_groups =
            group_names(file.extensions().filter(ExtensionDescriptor::is_group).map(|field| field.kind()));
        for message in file.messages().filter(|message| !extension_groups.contains(message.full_name())) {
            self.message(&message);
        }
        for enumeration in file.enums() {
            self.enumeration(&enumeration);
        }
        for extension in file.extensions() {
            self.extension(&extension);
        }
        for service in file.services() {
            self.service(&service);
        }
    }

    fn message(&mut self, message: &MessageDescriptor) {
        self.block(format!("message {}", message.name()), |printer| printer.members(message));
    }

    fn reservations(&mut self, message: &MessageDescriptor) {
        for range in message.reserved_ranges() {
            self.line(format!("reserved {} to {};", range.start, last_number(range.end)));
        }
        for name in message.reserved_names() {
            self.line(format!("reserved {};", quoted(name)));
        }
        for range in message.extension_ranges() {
            self.line(format!("extensions {} to {};", range.start, last_number(range.end)));
        }
    }

    fn oneof(&mut self, oneof: &OneofDescriptor) {
        let mut fields: Vec<_> = oneof.fields().collect();
        fields.sort_by_key(FieldDescriptor::number);
        self.block(format!("oneof {}", oneof.name()), |printer| {
            printer.options(&oneof.options());
            for field in &fields {
                printer.own_field(field);
            }
        });
    }

    fn members(&mut self, message: &MessageDescriptor) {
        self.options(&message.options());
        self.reservations(message);

        // Maps and groups are left to `nested_messages`.
        let fields_outside_oneofs: Vec<_> = message.fields().filter(|field| declared_oneof(field).is_none()).collect();
        for field in fields_outside_oneofs.iter().filter(|field| !defines_message(field)) {
            self.own_field(field);
        }
        for oneof in message.oneofs() {
            let is_declared = oneof.fields().any(|field| declared_oneof(&field).is_some());
            if is_declared {
                self.oneof(&oneof);
            }
        }

        self.nested_messages(message, &fields_outside_oneofs);
        for enumeration in message.child_enums() {
            self.enumeration(&enumeration);
        }
        for extension in message.child_extensions() {
            self.extension(&extension);
        }
    }

    /// Prints the nested messages in their order. If one of `fields` defines the message, that field is printed in its place, so that
    /// all messages keep their indexes.
    fn nested_messages(&mut self, message: &MessageDescriptor, fields: &[FieldDescriptor]) {
        let declared_groups = groups_declared_in(message);
        let fields_by_type: HashMap<_, _> = fields
            .iter()
            .filter(|field| defines_message(field))
            .map(|field| (named_type(&field.kind()), field))
            .collect();

        for child in message.child_messages() {
            let child_type = format!(".{}", child.full_name());
            if let Some(defining_field) = fields_by_type.get(&child_type) {
                self.own_field(defining_field);
                continue;
            }

            // Any other group is in a oneof or in an extension, and is printed there.
            if !declared_groups.contains(child.full_name()) {
                self.message(&child);
            }
        }
    }

    /// Prints a field that is not an extension.
    fn own_field(&mut self, field: &FieldDescriptor) {
        let has_label = !field.is_map() && declared_oneof(field).is_none();
        let label = if has_label { self.label(field.field_descriptor_proto()) } else { "" };
        self.field(label, field.field_descriptor_proto(), &field.kind(), &field.options());
    }

    /// The text before a field's type, with its trailing space.
    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.syntax == Syntax::Proto2 || field.proto3_optional() => "optional ",
            Label::Optional => "",
        }
    }

    /// Prints a field or an extension: a group as a block with its body, and any other as one line.
    fn field(&mut self, label: &str, field: &FieldDescriptorProto, kind: &Kind, options: &DynamicMessage) {
        let options = field_options(field, kind, options);
        let suffix = format!("= {}{}", field.number(), bracketed(&options));
        if let Kind::Message(group) = kind
            && field.r#type() == Type::Group
            && self.depth < MAX_PROTOBUF_DEPTH
        {
            // A group is printed only once: in a forged descriptor, a group may contain itself.
            let is_first_use = self.printed_groups.insert(group.full_name().to_owned());
            if is_first_use {
                let head = format!("{label}group {} {suffix}", group.name());
                self.block(head, |printer| printer.members(group));
                return;
            }
        }
        self.line(format!("{label}{} {} {suffix};", type_name(kind), field.name()));
    }

    fn extension(&mut self, extension: &ExtensionDescriptor) {
        self.block(format!("extend .{}", extension.containing_message().full_name()), |printer| {
            let field = extension.field_descriptor_proto();
            printer.field(printer.label(field), field, &extension.kind(), &extension.options());
        });
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) {
        self.block(format!("enum {}", enumeration.name()), |printer| {
            printer.options(&enumeration.options());
            for range in enumeration.reserved_ranges() {
                printer.line(format!("reserved {} to {};", range.start(), range.end()));
            }
            for name in enumeration.reserved_names() {
                printer.line(format!("reserved {};", quoted(name)));
            }

            // The values keep their declared order: the first value is the default.
            for declaration in &enumeration.enum_descriptor_proto().value {
                let Some(value) = enumeration.get_value_by_name(declaration.name()) else { continue };
                let options = bracketed(&option_assignments(&value.options()));
                printer.line(format!("{} = {}{options};", value.name(), value.number()));
            }
        });
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        self.block(format!("service {}", service.name()), |printer| {
            printer.options(&service.options());
            for method in service.methods() {
                let input = method_type(&method.input(), method.is_client_streaming());
                let output = method_type(&method.output(), method.is_server_streaming());
                let head = format!("rpc {} {input} returns {output}", method.name());
                printer.block(head, |printer| printer.options(&method.options()));
            }
        });
    }
}

fn charge_line(budget: &Budget, bytes: usize) -> Result<(), SchemaError> {
    budget.spend(LINE_STEPS + bytes / BYTES_PER_HASH_STEP)?;
    budget.reserve(MEMORY_PER_TEXT_BYTE * bytes)
}

/// The last field number of a range whose `end` is exclusive.
fn last_number(end: u32) -> u32 {
    end.saturating_sub(1).min(MAX_FIELD_NUMBER as u32)
}

fn defines_message(field: &FieldDescriptor) -> bool {
    field.is_map() || field.is_group()
}

/// The items in the brackets after a field: its options, its default, and its JSON name unless that is the default name.
fn field_options(field: &FieldDescriptorProto, kind: &Kind, options: &DynamicMessage) -> Vec<String> {
    let mut options = option_assignments(options);
    if let Some(default) = &field.default_value {
        options.push(match kind {
            Kind::String => format!("default = {}", quoted(default)),
            // A descriptor holds the default of a `bytes` field already escaped.
            Kind::Bytes => format!("default = \"{default}\""),
            _ => format!("default = {default}"),
        });
    }
    if let Some(name) = &field.json_name
        && field.extendee.is_none()
        && *name != camel_case(field.name())
    {
        options.push(format!("json_name = {}", quoted(name)));
    }
    options
}

fn method_type(message: &MessageDescriptor, is_stream: bool) -> String {
    let modifier = if is_stream { "stream " } else { "" };
    format!("({modifier}.{})", message.full_name())
}

fn groups_declared_in(message: &MessageDescriptor) -> HashSet<String> {
    let field_groups = message.fields().filter(FieldDescriptor::is_group).map(|field| field.kind());
    let extension_groups = message.child_extensions().filter(ExtensionDescriptor::is_group).map(|field| field.kind());
    group_names(field_groups.chain(extension_groups))
}

fn group_names(kinds: impl Iterator<Item = Kind>) -> HashSet<String> {
    kinds.filter_map(|kind| Some(kind.as_message()?.full_name().to_owned())).collect()
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn option_assignments(options: &DynamicMessage) -> Vec<String> {
    entries(options, EntrySyntax::Option)
}

#[derive(Clone, Copy)]
enum EntrySyntax {
    /// As an option: `name = value`, or `(extension) = value`.
    Option,
    /// Inside the braces of an option's value: `name: value`, or `[extension]: value`.
    TextFormat,
}

/// An entry for each field and extension that is set in the message. A list or a map gives one entry for each item.
fn entries(message: &DynamicMessage, syntax: EntrySyntax) -> Vec<String> {
    let mut entries = Vec::new();
    for (field, value) in message.fields() {
        for literal in literals(value, &field.kind()) {
            entries.push(match syntax {
                EntrySyntax::Option => format!("{} = {literal}", field.name()),
                EntrySyntax::TextFormat => format!("{}: {literal}", field.name()),
            });
        }
    }
    for (field, value) in message.extensions() {
        for literal in literals(value, &field.kind()) {
            entries.push(match syntax {
                EntrySyntax::Option => format!("({}) = {literal}", field.full_name()),
                EntrySyntax::TextFormat => format!("[{}]: {literal}", field.full_name()),
            });
        }
    }
    entries
}

/// The text of an option's value. A list or a map gives one text for each item.
fn literals(value: &Value, kind: &Kind) -> Vec<String> {
    match (value, kind) {
        (Value::List(items), _) => items.iter().flat_map(|item| literals(item, kind)).collect(),
        (Value::Map(map), Kind::Message(entry)) => map_literals(map, &entry.map_entry_value_field().kind()),
        _ => vec![single_literal(value, kind)],
    }
}

fn map_literals(map: &HashMap<MapKey, Value>, value_kind: &Kind) -> Vec<String> {
    let mut sorted_entries = BTreeSet::new();
    for (key, value) in map {
        let key_text = scalar_literal(&Value::from(key.clone()));
        let value_text = literals(value, value_kind).concat();
        sorted_entries.insert(format!("{{ key: {key_text}, value: {value_text} }}"));
    }
    sorted_entries.into_iter().collect()
}

fn single_literal(value: &Value, kind: &Kind) -> String {
    match (value, kind) {
        (Value::Message(message), _) => format!("{{ {} }}", entries(message, EntrySyntax::TextFormat).join(", ")),
        (Value::EnumNumber(number), Kind::Enum(values)) => {
            values.get_value(*number).map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        _ => scalar_literal(value),
    }
}

fn scalar_literal(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        _ => value.to_string(),
    }
}

fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|character| match character {
        '"' | '\\' => format!("\\{character}"),
        _ if character.is_ascii_control() => format!("\\{:03o}", u32::from(character)),
        _ => character.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
