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

use super::{PATH_STEP_LENGTH, Parsed, Parser, Token, tag};
use crate::protobuf::adaptation::has_option;
use crate::protobuf::{MAX_FIELD_NUMBER, camel_case};

/// A copy of options counts as one more token for this many bytes of their text.
const COPIED_BYTES_PER_TOKEN: usize = 32;

/// A list in a descriptor.
pub(super) struct Tagged<'l, T> {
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
/// Only a message set can have extensions above `MAX_FIELD_NUMBER`.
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

        // Ranges were parsed with the limit of a message set, because the option may come after them. Their ends are exclusive.
        if !has_option(&message, "message_set_wire_format") {
            let reserved_ends = message.reserved_range.iter_mut().map(|range| &mut range.end);
            let extension_ends = message.extension_range.iter_mut().map(|range| &mut range.end);
            for end in reserved_ends.chain(extension_ends).flatten() {
                *end = (*end).min(MAX_FIELD_NUMBER + 1);
            }
        }
        Ok(message)
    }

    fn member(&mut self, message: &mut DescriptorProto) -> Parsed<()> {
        let nested_messages = Tagged { tag: tag::NESTED_MESSAGE, list: &mut message.nested_type };
        match self.lexer.spelling() {
            "message" => self.append(tag::NESTED_MESSAGE, &mut message.nested_type, Self::message)?,
            "enum" => self.append(tag::NESTED_ENUM, &mut message.enum_type, Self::enumeration)?,
            "extend" => {
                self.extend(Tagged { tag: tag::NESTED_EXTENSION, list: &mut message.extension }, nested_messages)?
            }
            "oneof" => self.oneof(message)?,
            "option" => message.options.get_or_insert_default().uninterpreted_option.push(self.option_statement()?),
            "reserved" => {
                for (start, last) in self.reserved(&mut message.reserved_name, 1, MAX_MESSAGE_SET_NUMBER)? {
                    message.reserved_range.push(ReservedRange { start: Some(start), end: Some(last + 1) });
                }
            }
            "extensions" => self.extension_ranges(&mut message.extension_range)?,
            _ => {
                self.append(tag::MEMBER, &mut message.field, |parser| parser.field(Place::Message, nested_messages))?
            }
        }
        Ok(())
    }

    fn extension_ranges(&mut self, list: &mut Vec<ExtensionRange>) -> Parsed<()> {
        self.lexer.advance()?;
        let ranges = self.separated(|parser| parser.range(1, MAX_MESSAGE_SET_NUMBER))?;

        let tokens_before = self.lexer.count;
        let start = self.lexer.start;
        let uninterpreted_option = self.option_list()?;
        let options =
            if uninterpreted_option.is_empty() { None } else { Some(ExtensionRangeOptions { uninterpreted_option }) };
        let tokens = self.lexer.count - tokens_before;
        let bytes = self.lexer.start - start;

        // Each range gets a copy of the options, and is charged for it.
        for (first, last) in ranges {
            self.lexer.charge(tokens, bytes)?;
            self.option_tokens += tokens + bytes / COPIED_BYTES_PER_TOKEN;
            list.push(ExtensionRange { start: Some(first), end: Some(last + 1), options: options.clone() });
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
                let nested_messages = Tagged { tag: tag::NESTED_MESSAGE, list: &mut message.nested_type };
                let field = parser.field(Place::Oneof, nested_messages)?;
                // A repeated field is tolerated here. It is moved out of the oneof, where its records would be read incorrectly.
                let oneof_index = if field.label() == Label::Repeated { None } else { oneof_index };
                Ok(FieldDescriptorProto { oneof_index, ..field })
            })
        })?;

        if message.field[fields_before..].iter().any(|field| field.oneof_index.is_some()) {
            message.oneof_decl.push(oneof)
        } else {
            self.tolerate(start, "a oneof needs at least one field")
        }
        Ok(())
    }

    /// In proto3, each `optional` field gets a oneof of its own, with a name that is free.
    fn add_optional_oneofs(&mut self, message: &mut DescriptorProto) -> Parsed<()> {
        if !message.field.iter().any(FieldDescriptorProto::proto3_optional) {
            return Ok(());
        }

        let names =
            message.field.iter().map(|field| field.name()).chain(message.oneof_decl.iter().map(|oneof| oneof.name()));
        let mut names: HashSet<_> = names.map(str::to_owned).collect();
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

    pub(super) fn extend(
        &mut self,
        extensions: Tagged<'_, FieldDescriptorProto>,
        messages: Tagged<'_, DescriptorProto>,
    ) -> Parsed<()> {
        self.lexer.advance()?;
        let extendee = self.type_name()?;
        self.block(|parser| {
            // Each field gets a copy of the extended message's name, which takes memory but is no further token.
            parser.lexer.charge(0, extendee.len())?;
            parser.append(extensions.tag, extensions.list, |parser| {
                let field = parser.field(Place::Extend, Tagged { tag: messages.tag, list: messages.list })?;
                Ok(FieldDescriptorProto { extendee: Some(extendee.clone()), ..field })
            })
        })
    }

    /// Parses a plain field, a map or a group. For the last two, it also adds a message to `messages`.
    fn field(&mut self, place: Place, messages: Tagged<'_, DescriptorProto>) -> Parsed<FieldDescriptorProto> {
        let start = self.lexer.start;
        let mut label = self.label()?;
        let is_group = self.take("group")?;
        let mut field = if is_group { FieldDescriptorProto::default() } else { self.field_type()? };
        let entry = if field.type_name() == "map" && self.take("<")? { Some(self.map_entry()?) } else { None };

        if let Some(reason) = self.misplaced(place, label, is_group, entry.is_some()) {
            return Err(self.lexer.error_at(start, reason));
        }
        if matches!(place, Place::Oneof) && label.is_some() {
            self.tolerate(start, "a field in a oneof cannot be optional, required or repeated");
            label = label.filter(|label| *label == Label::Repeated);
        }

        let name = self.word()?;
        self.expect("=")?;
        field.name = Some(name.to_owned());
        field.number = Some(self.integer(1, MAX_FIELD_NUMBER)?);
        field.set_label(if entry.is_some() { Label::Repeated } else { label.unwrap_or(Label::Optional) });
        if self.is_proto3 && label == Some(Label::Optional) {
            field.proto3_optional = Some(true);
        }
        self.field_options(&mut field)?;

        if is_group {
            if !name.starts_with(|first: char| first.is_ascii_uppercase()) {
                return Err(self.lexer.error_at(start, "the name of a group must start with a capital letter"));
            }
            self.group(&mut field, name, messages)?;
            return Ok(field);
        }
        if let Some(entry) = entry {
            // The underscore makes the first letter a capital: `my_map` gets `MyMapEntry`.
            field.type_name = Some(camel_case(&format!("_{name}")) + "Entry");
            field.set_type(Type::Message);
            self.append_map_entry(DescriptorProto { name: field.type_name.clone(), ..entry }, start, messages);
        }
        self.expect(";")?;
        Ok(field)
    }

    /// Parses the body of a group as a message, which becomes the field's type.
    fn group(
        &mut self,
        field: &mut FieldDescriptorProto,
        name: &str,
        messages: Tagged<'_, DescriptorProto>,
    ) -> Parsed<()> {
        field.name = Some(name.to_ascii_lowercase());
        field.type_name = Some(name.to_owned());
        field.set_type(Type::Group);

        // The group's message is a sibling of its field, so the field's step is taken off the path while the body is parsed.
        let field_step = self.path.split_off(self.path.len() - PATH_STEP_LENGTH);
        self.append(messages.tag, messages.list, |parser| parser.message_body(field.type_name.clone()))?;
        self.path.extend(field_step);
        Ok(())
    }

    /// The entry has no text of its own, so its errors are reported at `start`, where the map begins.
    fn append_map_entry(&mut self, entry: DescriptorProto, start: usize, messages: Tagged<'_, DescriptorProto>) {
        let parent_path = &self.path[..self.path.len() - PATH_STEP_LENGTH];
        let entry_step = [messages.tag, messages.list.len() as i32];
        let is_on_sought_path = self.sought.strip_prefix(parent_path).is_some_and(|rest| rest.starts_with(&entry_step));
        if is_on_sought_path {
            self.found = Some(start);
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
    fn misplaced(&self, place: Place, label: Option<Label>, is_group: bool, is_map: bool) -> Option<&'static str> {
        Some(match (place, label) {
            (Place::Message, None) if is_map => return None,
            _ if is_map => "a map cannot have a label, be in a oneof, or be an extension",
            _ if is_group && self.is_proto3 => "proto3 has no groups; use a nested message",
            (Place::Oneof, _) => return None,
            (Place::Extend, Some(Label::Required)) => "an extension cannot be required",
            (_, Some(Label::Required)) if self.is_proto3 => "proto3 has no required fields",
            (Place::Message | Place::Extend, None) if !self.is_proto3 => {
                "in proto2 a field must be optional, required or repeated; for proto3, start the file with syntax = \"proto3\";"
            }
            _ => return None,
        })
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

    /// Parses what follows `map<`.
    fn map_entry(&mut self) -> Parsed<DescriptorProto> {
        let start = self.lexer.start;
        let key = self.field_type()?;
        if key.r#type.is_none() || matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes) {
            return Err(self.lexer.error_at(start, "the keys of a map must be integers, bool or string"));
        }
        self.expect(",")?;
        let value = self.field_type()?;
        self.expect(">")?;

        let named = |field, name: &str, number| FieldDescriptorProto {
            name: Some(name.to_owned()),
            json_name: Some(name.to_owned()),
            number: Some(number),
            label: Some(Label::Optional.into()),
            ..field
        };
        Ok(DescriptorProto {
            field: vec![named(key, "key", 1), named(value, "value", 2)],
            options: Some(MessageOptions { map_entry: Some(true), ..Default::default() }),
            ..Default::default()
        })
    }
}
