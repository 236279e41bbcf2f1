//! Parses messages, fields and extensions.
//!
//! A map or a group is written as one field, but also defines a message: the map's *entry*, or the group's body. That message is
//! added beside the field, so the functions for fields also take the list of messages of the enclosing scope.

use std::collections::HashSet;

use prost_reflect::prost_types::descriptor_proto::{ExtensionRange, ReservedRange};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, ExtensionRangeOptions, FieldDescriptorProto, MessageOptions, OneofDescriptorProto,
};

use super::{NumberRange, PATH_STEP_LENGTH, Parsed, Parser, Token, tag};
use crate::protobuf::adaptation::has_option;
use crate::protobuf::{MAX_FIELD_NUMBER, camel_case};

/// When options are copied, this many bytes of their text are charged as one more token.
const COPIED_BYTES_PER_TOKEN: usize = 32;

/// A list in a descriptor, to which parsed definitions are appended.
pub(super) struct TaggedList<'l, T> {
    /// The list's field number in `descriptor.proto`.
    pub(super) tag: i32,
    pub(super) list: &'l mut Vec<T>,
}

/// The block in which a field is declared.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Message,
    Oneof,
    Extend,
}

enum FieldKind {
    Plain,
    Map { entry_fields: Vec<FieldDescriptorProto> },
    Group,
}

const SCALARS: [(&str, Type); 15] = [
    ("string", Type::String),
    ("int32", Type::Int32),
    ("int64", Type::Int64),
    ("bool", Type::Bool),
    ("double", Type::Double),
    ("float", Type::Float),
    ("bytes", Type::Bytes),
    ("uint32", Type::Uint32),
    ("uint64", Type::Uint64),
    ("sint32", Type::Sint32),
    ("sint64", Type::Sint64),
    ("fixed32", Type::Fixed32),
    ("fixed64", Type::Fixed64),
    ("sfixed32", Type::Sfixed32),
    ("sfixed64", Type::Sfixed64),
];
const MIN_FIELD_NUMBER: i32 = 1;
/// A *message set*, which has the option `message_set_wire_format`, can have extensions above `MAX_FIELD_NUMBER`, up to this number.
const MAX_MESSAGE_SET_NUMBER: i32 = i32::MAX - 1;

impl Parser<'_> {
    pub(super) fn message(&mut self) -> Parsed<DescriptorProto> {
        let name = self.declared_name()?;
        self.message_body(name)
    }

    fn message_body(&mut self, name: Option<String>) -> Parsed<DescriptorProto> {
        let mut message = DescriptorProto { name, ..Default::default() };
        self.block(|parser| parser.member(&mut message))?;
        self.add_optional_oneofs(&mut message)?;

        // Ranges were parsed with the higher limit of a message set, because its option may come after them.
        if !has_option(&message, "message_set_wire_format") {
            limit_ranges_to_field_numbers(&mut message);
        }
        Ok(message)
    }

    fn member(&mut self, message: &mut DescriptorProto) -> Parsed<()> {
        let nested_messages = TaggedList { tag: tag::NESTED_MESSAGE, list: &mut message.nested_type };
        match self.lexer.spelling() {
            "message" => self.append(tag::NESTED_MESSAGE, &mut message.nested_type, Self::message)?,
            "enum" => self.append(tag::NESTED_ENUM, &mut message.enum_type, Self::enumeration)?,
            "extend" => {
                self.extend(TaggedList { tag: tag::NESTED_EXTENSION, list: &mut message.extension }, nested_messages)?
            }
            "oneof" => self.oneof(message)?,
            "option" => message.options.get_or_insert_default().uninterpreted_option.push(self.option_statement()?),
            "reserved" => {
                let ranges = self.reserved(&mut message.reserved_name, MIN_FIELD_NUMBER, MAX_MESSAGE_SET_NUMBER)?;
                for range in ranges {
                    message
                        .reserved_range
                        .push(ReservedRange { start: Some(range.first), end: Some(exclusive_end(&range)) });
                }
            }
            "extensions" => self.extension_ranges(&mut message.extension_range)?,
            _ => {
                self.append(tag::MEMBER, &mut message.field, |parser| parser.field(Place::Message, nested_messages))?
            }
        }
        Ok(())
    }

    /// Parses `extensions 100 to 199, 300 [options];`.
    fn extension_ranges(&mut self, list: &mut Vec<ExtensionRange>) -> Parsed<()> {
        self.expect("extensions")?;
        let ranges = self.separated(|parser| parser.range(MIN_FIELD_NUMBER, MAX_MESSAGE_SET_NUMBER))?;

        let tokens_before = self.lexer.charged_tokens;
        let start = self.lexer.start;
        let uninterpreted_option = self.option_list()?;
        let options =
            if uninterpreted_option.is_empty() { None } else { Some(ExtensionRangeOptions { uninterpreted_option }) };
        let option_tokens = self.lexer.charged_tokens - tokens_before;
        let option_bytes = self.lexer.start - start;

        // Each range gets a copy of the options, and is charged for it.
        for range in ranges {
            self.lexer.charge(option_tokens, option_bytes)?;
            self.option_tokens += option_tokens + option_bytes / COPIED_BYTES_PER_TOKEN;
            list.push(ExtensionRange {
                start: Some(range.first),
                end: Some(exclusive_end(&range)),
                options: options.clone(),
            });
        }
        self.expect(";")
    }

    fn oneof(&mut self, message: &mut DescriptorProto) -> Parsed<()> {
        let start = self.lexer.start;
        let fields_before = message.field.len();
        let oneof_index = Some(message.oneof_decl.len() as i32);
        let mut oneof = OneofDescriptorProto { name: self.declared_name()?, options: None };

        self.block(|parser| {
            if parser.lexer.spelling() == "option" {
                oneof.options.get_or_insert_default().uninterpreted_option.push(parser.option_statement()?);
                return Ok(());
            }
            parser.append(tag::MEMBER, &mut message.field, |parser| {
                let nested_messages = TaggedList { tag: tag::NESTED_MESSAGE, list: &mut message.nested_type };
                let field = parser.field(Place::Oneof, nested_messages)?;
                // A repeated field is tolerated here. It is moved out of the oneof, where its records would be read incorrectly.
                let oneof_index = if field.label() == Label::Repeated { None } else { oneof_index };
                Ok(FieldDescriptorProto { oneof_index, ..field })
            })
        })?;

        let oneof_has_fields = message.field[fields_before..].iter().any(|field| field.oneof_index.is_some());
        if oneof_has_fields {
            message.oneof_decl.push(oneof)
        } else {
            self.note_defect(start, "a oneof needs at least one field")
        }
        Ok(())
    }

    /// In proto3, a descriptor represents each `optional` field as a oneof with only that field. As in `protoc`, the oneof is named
    /// `_field`, with as many `X` in front as make the name unique.
    fn add_optional_oneofs(&mut self, message: &mut DescriptorProto) -> Parsed<()> {
        if !message.field.iter().any(FieldDescriptorProto::proto3_optional) {
            return Ok(());
        }

        let field_names = message.field.iter().map(FieldDescriptorProto::name);
        let oneof_names = message.oneof_decl.iter().map(OneofDescriptorProto::name);
        let mut names: HashSet<_> = field_names.chain(oneof_names).map(str::to_owned).collect();
        for field in message.field.iter_mut().filter(|field| field.proto3_optional()) {
            let mut name = format!("_{}", field.name().strip_prefix('_').unwrap_or(field.name()));
            while names.contains(&name) {
                self.lexer.charge(1, name.len())?;
                name.insert(0, 'X');
            }
            names.insert(name.clone());
            field.oneof_index = Some(message.oneof_decl.len() as i32);
            message.oneof_decl.push(OneofDescriptorProto { name: Some(name), options: None });
        }
        Ok(())
    }

    /// Parses `extend Message { … }`, and appends its fields to `extensions`.
    pub(super) fn extend(
        &mut self,
        extensions: TaggedList<'_, FieldDescriptorProto>,
        messages: TaggedList<'_, DescriptorProto>,
    ) -> Parsed<()> {
        self.expect("extend")?;
        let extendee = self.type_name()?;
        self.block(|parser| {
            // Each field gets a copy of the extended message's name, which takes memory but is no further token.
            parser.lexer.charge(0, extendee.len())?;
            parser.append(extensions.tag, extensions.list, |parser| {
                let field = parser.field(Place::Extend, TaggedList { tag: messages.tag, list: messages.list })?;
                Ok(FieldDescriptorProto { extendee: Some(extendee.clone()), ..field })
            })
        })
    }

    /// Parses a plain field, a map or a group. For the last two, it also adds a message to `messages`.
    fn field(&mut self, place: Place, messages: TaggedList<'_, DescriptorProto>) -> Parsed<FieldDescriptorProto> {
        let start = self.lexer.start;
        let written_label = self.label()?;
        let (mut field, kind) = self.field_type_and_kind()?;

        if let Some(reason) = self.misplaced(place, written_label, &kind) {
            return Err(self.lexer.error_at(start, reason));
        }
        let label = match written_label {
            Some(label) if place == Place::Oneof => self.tolerate_label_in_oneof(label, start),
            _ => written_label,
        };

        let name = self.word()?;
        self.expect("=")?;
        field.name = Some(name.to_owned());
        field.number = Some(self.integer(MIN_FIELD_NUMBER, MAX_FIELD_NUMBER)?);
        field.set_label(match kind {
            FieldKind::Map { .. } => Label::Repeated,
            FieldKind::Plain | FieldKind::Group => label.unwrap_or(Label::Optional),
        });
        if self.is_proto3 && label == Some(Label::Optional) {
            field.proto3_optional = Some(true);
        }
        self.field_options(&mut field)?;

        match kind {
            FieldKind::Plain => self.expect(";")?,
            FieldKind::Map { entry_fields } => {
                let entry = entry_message(name, entry_fields);
                field.type_name = entry.name.clone();
                field.set_type(Type::Message);
                self.append_map_entry(entry, start, messages);
                self.expect(";")?;
            }
            FieldKind::Group => {
                if !name.starts_with(|first: char| first.is_ascii_uppercase()) {
                    return Err(self.lexer.error_at(start, "the name of a group must start with a capital letter"));
                }
                self.group(&mut field, name, messages)?;
            }
        }
        Ok(field)
    }

    /// Records that the oneof's field at `start` has a label. Returns the label that the field keeps.
    fn tolerate_label_in_oneof(&mut self, label: Label, start: usize) -> Option<Label> {
        self.note_defect(start, "a field in a oneof cannot be optional, required or repeated");
        // Only `repeated` is kept, because it changes how records are read.
        if label == Label::Repeated { Some(label) } else { None }
    }

    /// Parses the part between a field's label and its name: `group`, `map<K, V>` or a type. The caller completes the field.
    fn field_type_and_kind(&mut self) -> Parsed<(FieldDescriptorProto, FieldKind)> {
        if self.take("group")? {
            return Ok((FieldDescriptorProto::default(), FieldKind::Group));
        }

        let field = self.field_type()?;
        // Without `<`, `map` is an ordinary type name.
        if field.type_name() == "map" && self.lexer.spelling() == "<" {
            return Ok((field, FieldKind::Map { entry_fields: self.map_entry()? }));
        }
        Ok((field, FieldKind::Plain))
    }

    /// Parses the body of a group as a message, which becomes the field's type.
    fn group(
        &mut self,
        field: &mut FieldDescriptorProto,
        name: &str,
        messages: TaggedList<'_, DescriptorProto>,
    ) -> Parsed<()> {
        field.name = Some(name.to_ascii_lowercase());
        field.type_name = Some(name.to_owned());
        field.set_type(Type::Group);

        // The group's message is beside the field and not inside it, so the path leaves the field while the body is parsed.
        let scope_length = self.scope_path().len();
        let field_step = self.path.split_off(scope_length);
        self.append(messages.tag, messages.list, |parser| parser.message_body(field.type_name.clone()))?;
        self.path.extend(field_step);
        Ok(())
    }

    /// The path of the message or file that declares the current field.
    fn scope_path(&self) -> &[i32] {
        &self.path[..self.path.len() - PATH_STEP_LENGTH]
    }

    /// Adds a map's entry to `messages`, as [`Self::append`] does for parsed definitions. The entry has no text of its own. So if the
    /// parser is locating an error in the entry, it reports `start`, where the map field begins.
    fn append_map_entry(&mut self, entry: DescriptorProto, start: usize, messages: TaggedList<'_, DescriptorProto>) {
        let entry_step = [messages.tag, messages.list.len() as i32];
        let sought_in_scope = self.sought_path.strip_prefix(self.scope_path());
        let is_on_sought_path = sought_in_scope.is_some_and(|path| path.starts_with(&entry_step));
        if is_on_sought_path {
            self.found_offset = Some(start);
        }
        messages.list.push(entry);
    }

    fn label(&mut self) -> Parsed<Option<Label>> {
        let label = match self.lexer.spelling() {
            "optional" => Label::Optional,
            "required" => Label::Required,
            "repeated" => Label::Repeated,
            _ => return Ok(None),
        };
        self.lexer.advance()?;
        Ok(Some(label))
    }

    /// Why such a field cannot be in this place. `None` if it can.
    fn misplaced(&self, place: Place, label: Option<Label>, kind: &FieldKind) -> Option<&'static str> {
        match kind {
            FieldKind::Map { .. } if place == Place::Message && label.is_none() => None,
            FieldKind::Map { .. } => Some("a map cannot have a label, be in a oneof, or be an extension"),
            FieldKind::Group if self.is_proto3 => Some("proto3 has no groups; use a nested message"),
            FieldKind::Group | FieldKind::Plain => self.label_problem(place, label),
        }
    }

    /// Why a field cannot have this label, or cannot lack one. `None` if it can.
    fn label_problem(&self, place: Place, label: Option<Label>) -> Option<&'static str> {
        // A field in a oneof needs no label, and `field` tolerates one.
        if place == Place::Oneof {
            return None;
        }

        match label {
            Some(Label::Required) if place == Place::Extend => Some("an extension cannot be required"),
            Some(Label::Required) if self.is_proto3 => Some("proto3 has no required fields"),
            None if !self.is_proto3 => Some(
                "in proto2 a field must be optional, required or repeated; for proto3, start the file with syntax = \"proto3\";",
            ),
            Some(_) | None => None,
        }
    }

    /// Parses a type, and returns a field that has nothing else yet.
    fn field_type(&mut self) -> Parsed<FieldDescriptorProto> {
        let mut field = FieldDescriptorProto::default();
        match SCALARS.iter().find(|(name, _)| *name == self.lexer.spelling()) {
            Some((_, scalar)) => {
                self.lexer.advance()?;
                field.set_type(*scalar);
            }
            None if self.lexer.token == Token::Word || self.lexer.spelling() == "." => {
                field.type_name = Some(self.type_name()?)
            }
            None => return Err(self.unexpected("a field or '}'")),
        }
        Ok(field)
    }

    /// Parses the `<K, V>` of a map, and returns the two fields of its entry.
    fn map_entry(&mut self) -> Parsed<Vec<FieldDescriptorProto>> {
        self.expect("<")?;
        let start = self.lexer.start;
        let key = self.field_type()?;
        let is_named_type = key.r#type.is_none();
        if is_named_type || matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes) {
            return Err(self.lexer.error_at(start, "the keys of a map must be integers, bool or string"));
        }
        self.expect(",")?;
        let value = self.field_type()?;
        self.expect(">")?;

        Ok(vec![entry_field(key, "key", 1), entry_field(value, "value", 2)])
    }
}

fn exclusive_end(range: &NumberRange) -> i32 {
    range.last + 1
}

/// Cuts the reserved and extension ranges off after [`MAX_FIELD_NUMBER`]. The end of a range is exclusive.
fn limit_ranges_to_field_numbers(message: &mut DescriptorProto) {
    let reserved_ends = message.reserved_range.iter_mut().map(|range| &mut range.end);
    let extension_ends = message.extension_range.iter_mut().map(|range| &mut range.end);
    for end in reserved_ends.chain(extension_ends).flatten() {
        *end = (*end).min(MAX_FIELD_NUMBER + 1);
    }
}

/// Completes the key or the value of a map's entry. `field` has only its type so far.
fn entry_field(field: FieldDescriptorProto, name: &str, number: i32) -> FieldDescriptorProto {
    FieldDescriptorProto {
        name: Some(name.to_owned()),
        json_name: Some(name.to_owned()),
        number: Some(number),
        label: Some(Label::Optional.into()),
        ..field
    }
}

fn entry_message(map_name: &str, fields: Vec<FieldDescriptorProto>) -> DescriptorProto {
    DescriptorProto {
        // The underscore makes the first letter a capital: `my_map` gets `MyMapEntry`.
        name: Some(camel_case(&format!("_{map_name}")) + "Entry"),
        field: fields,
        options: Some(MessageOptions { map_entry: Some(true), ..Default::default() }),
        ..Default::default()
    }
}
