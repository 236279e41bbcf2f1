//! Parses a `.proto` file into a descriptor whose names and options are not yet resolved.
//!
//! `protox` has such a parser, but it cannot be interrupted, keeps the position of each token, and refuses some files that `protoc`
//! accepts. The tests compare the two.
//!
//! The parser descends recursively. A method that is named after a construct starts at the construct's first token, usually its
//! keyword, and consumes all of it. No positions are kept: to locate a later error, [`error_at_path`] parses the file again.

mod messages;
mod options;

use prost_reflect::prost_types::enum_descriptor_proto::EnumReservedRange;
use prost_reflect::prost_types::{
    EnumDescriptorProto, EnumValueDescriptorProto, FileDescriptorProto, MethodDescriptorProto, ServiceDescriptorProto,
};

use super::lexer::{Lexer, Token, integer_of};
use super::source::SourceFile;
use crate::limits::MAX_PROTOBUF_DEPTH;
use crate::{Budget, SchemaError};
use messages::TaggedList;

type Parsed<T> = Result<T, SchemaError>;

pub(super) const NO_EDITIONS: &str =
    "Protobuf editions are not supported; write the schema with syntax = \"proto3\" or syntax = \"proto2\"";

/// Field numbers of `descriptor.proto`. A path names a definition by such numbers and list indexes: `[4, 0, 2, 1]` is the
/// second field of the first message.
mod tag {
    pub(super) const FILE_MESSAGE: i32 = 4;
    pub(super) const FILE_ENUM: i32 = 5;
    pub(super) const FILE_SERVICE: i32 = 6;
    pub(super) const FILE_EXTENSION: i32 = 7;
    /// The fields of a message, the values of an enum, and the methods of a service.
    pub(super) const MEMBER: i32 = 2;
    pub(super) const NESTED_MESSAGE: i32 = 3;
    pub(super) const NESTED_ENUM: i32 = 4;
    pub(super) const NESTED_EXTENSION: i32 = 6;
    pub(super) const FILE_OPTIONS: i32 = 8;
    pub(super) const UNINTERPRETED_OPTION: i32 = 999;
}

/// Each step of a path has two numbers: the tag of a list, and an index in that list.
const PATH_STEP_LENGTH: usize = 2;

pub(super) fn parse(name: &str, text: &str, budget: &Budget) -> Parsed<SourceFile> {
    let mut parser = Parser::new(name, text, budget);
    let descriptor = FileDescriptorProto { name: Some(name.to_owned()), ..parser.file()? };
    let Parser { lexer, option_tokens, uses_meta, defect, .. } = parser;
    let reserved_bytes = lexer.reserved_bytes;
    Ok(SourceFile { descriptor, serialized: None, option_tokens, uses_meta, defect, reserved_bytes })
}

/// An error with the line and column of the definition that has this path in the file's descriptor.
pub(super) fn error_at_path(name: &str, text: &str, path: &[i32], reason: &str, budget: &Budget) -> SchemaError {
    let mut parser = Parser { sought_path: path, ..Parser::new(name, text, budget) };
    budget.temporarily(|| {
        if let Err(error) = parser.file() {
            return error;
        }
        match parser.found_offset {
            Some(offset) => parser.lexer.error_at(offset, reason),
            None => SchemaError::new(reason),
        }
    })
}

struct MethodType {
    name: String,
    is_stream: bool,
}

/// A range of field numbers or enum values, with both ends included.
struct NumberRange {
    first: i32,
    last: i32,
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    is_proto3: bool,
    /// The path of the current definition.
    path: Vec<i32>,
    /// The path whose position [`error_at_path`] looks for. In an ordinary parse it is empty, and matches no definition.
    sought_path: &'a [i32],
    /// The byte offset of the innermost definition so far that lies on `sought_path`.
    found_offset: Option<usize>,
    open_blocks: usize,
    // The remaining fields are collected for the `SourceFile`, and are described there.
    option_tokens: usize,
    uses_meta: bool,
    defect: Option<SchemaError>,
}

impl<'a> Parser<'a> {
    fn new(name: &'a str, text: &'a str, budget: &'a Budget) -> Self {
        Self {
            lexer: Lexer::new(name, text, budget),
            is_proto3: false,
            path: Vec::new(),
            sought_path: &[],
            found_offset: None,
            open_blocks: 0,
            option_tokens: 0,
            uses_meta: false,
            defect: None,
        }
    }

    fn file(&mut self) -> Parsed<FileDescriptorProto> {
        self.lexer.advance()?;
        let mut file = FileDescriptorProto { syntax: self.syntax()?, ..Default::default() };
        while self.lexer.token != Token::End {
            match self.lexer.spelling() {
                ";" => self.expect(";")?,
                "package" if file.package.is_some() => return Err(self.lexer.error("the file has a second package")),
                "package" => {
                    self.expect("package")?;
                    file.package = Some(self.dotted_name()?);
                    self.expect(";")?;
                }
                "import" => self.import(&mut file)?,
                "option" => {
                    let options = &mut file.options.get_or_insert_default().uninterpreted_option;
                    // The list of options is inside the file's `options` message, which adds a tag without an index to the path.
                    self.path.push(tag::FILE_OPTIONS);
                    self.append(tag::UNINTERPRETED_OPTION, options, Self::option_statement)?;
                    self.path.pop();
                }
                "message" => self.append(tag::FILE_MESSAGE, &mut file.message_type, Self::message)?,
                "enum" => self.append(tag::FILE_ENUM, &mut file.enum_type, Self::enumeration)?,
                "service" => self.append(tag::FILE_SERVICE, &mut file.service, Self::service)?,
                "extend" => {
                    let extensions = TaggedList { tag: tag::FILE_EXTENSION, list: &mut file.extension };
                    let messages = TaggedList { tag: tag::FILE_MESSAGE, list: &mut file.message_type };
                    self.extend(extensions, messages)?;
                }
                "edition" => return Err(self.lexer.error(NO_EDITIONS)),
                _ => return Err(self.unexpected("message, enum, import, package, option, service or extend")),
            }
        }
        Ok(file)
    }

    /// Parses the `syntax` statement, if there is one, and sets `is_proto3`. Returns the value for the descriptor's `syntax` field,
    /// which `protoc` leaves unset for proto2.
    fn syntax(&mut self) -> Parsed<Option<String>> {
        if !self.take("syntax")? {
            return Ok(None);
        }
        self.expect("=")?;

        let start = self.lexer.start;
        let syntax = self.text()?;
        self.is_proto3 = match syntax.as_str() {
            "proto2" => false,
            "proto3" => true,
            "editions" => return Err(self.lexer.error_at(start, NO_EDITIONS)),
            _ => {
                let reason = format!("unknown syntax {syntax:?}; expected proto2 or proto3");
                return Err(self.lexer.error_at(start, reason));
            }
        };

        self.expect(";")?;
        Ok(self.is_proto3.then_some(syntax))
    }

    fn import(&mut self, file: &mut FileDescriptorProto) -> Parsed<()> {
        self.expect("import")?;
        let index = file.dependency.len() as i32;
        if self.take("public")? {
            file.public_dependency.push(index);
        } else if self.take("weak")? {
            file.weak_dependency.push(index);
        }
        file.dependency.push(self.text()?);
        self.expect(";")
    }

    fn enumeration(&mut self) -> Parsed<EnumDescriptorProto> {
        let mut enumeration = EnumDescriptorProto { name: self.declared_name()?, ..Default::default() };
        self.block(|parser| match parser.lexer.spelling() {
            "option" => {
                enumeration.options.get_or_insert_default().uninterpreted_option.push(parser.option_statement()?);
                Ok(())
            }
            "reserved" => {
                for NumberRange { first, last } in
                    parser.reserved(&mut enumeration.reserved_name, i32::MIN, i32::MAX)?
                {
                    enumeration.reserved_range.push(EnumReservedRange { start: Some(first), end: Some(last) });
                }
                Ok(())
            }
            _ => parser.append(tag::MEMBER, &mut enumeration.value, Self::enum_value),
        })?;
        Ok(enumeration)
    }

    fn enum_value(&mut self) -> Parsed<EnumValueDescriptorProto> {
        let name = Some(self.word()?.to_owned());
        self.expect("=")?;
        let number = Some(self.integer(i32::MIN, i32::MAX)?);

        let mut value = EnumValueDescriptorProto { name, number, options: None };
        for option in self.option_list()? {
            value.options.get_or_insert_default().uninterpreted_option.push(option);
        }
        self.expect(";")?;
        Ok(value)
    }

    fn service(&mut self) -> Parsed<ServiceDescriptorProto> {
        let mut service = ServiceDescriptorProto { name: self.declared_name()?, ..Default::default() };
        self.block(|parser| match parser.lexer.spelling() {
            "option" => {
                service.options.get_or_insert_default().uninterpreted_option.push(parser.option_statement()?);
                Ok(())
            }
            "rpc" => parser.append(tag::MEMBER, &mut service.method, Self::method),
            _ => Err(parser.unexpected("rpc or option")),
        })?;
        Ok(service)
    }

    fn method(&mut self) -> Parsed<MethodDescriptorProto> {
        let mut method = MethodDescriptorProto { name: self.declared_name()?, ..Default::default() };
        let input = self.method_type()?;
        self.expect("returns")?;
        let output = self.method_type()?;

        method.input_type = Some(input.name);
        method.output_type = Some(output.name);
        // A descriptor leaves these flags out unless they are true.
        method.client_streaming = input.is_stream.then_some(true);
        method.server_streaming = output.is_stream.then_some(true);

        // A method ends with a semicolon, or with a block of options.
        if !self.take(";")? {
            self.block(|parser| {
                method.options.get_or_insert_default().uninterpreted_option.push(parser.option_statement()?);
                Ok(())
            })?;
        }
        Ok(method)
    }

    fn method_type(&mut self) -> Parsed<MethodType> {
        self.expect("(")?;
        let is_stream = self.take("stream")?;
        let name = self.type_name()?;
        self.expect(")")?;
        Ok(MethodType { name, is_stream })
    }

    /// Parses a `reserved` statement. Adds its names to `names`, and returns its ranges, whose numbers must be from `min` to `max`.
    fn reserved(&mut self, names: &mut Vec<String>, min: i32, max: i32) -> Parsed<Vec<NumberRange>> {
        let start = self.lexer.start;
        let names_before = names.len();
        let mut ranges = Vec::new();

        self.expect("reserved")?;
        self.separated(|parser| {
            match parser.lexer.token {
                Token::Quoted(_) => names.push(parser.text()?),
                _ => ranges.push(parser.range(min, max)?),
            }
            Ok(())
        })?;

        let has_names = names.len() > names_before;
        if has_names && !ranges.is_empty() {
            self.note_defect(start, "reserved names and numbers need separate statements");
        }
        self.expect(";")?;
        Ok(ranges)
    }

    /// Parses `1`, `1 to 5` or `1 to max`.
    fn range(&mut self, min: i32, max: i32) -> Parsed<NumberRange> {
        let first = self.integer(min, max)?;
        if !self.take("to")? {
            return Ok(NumberRange { first, last: first });
        }
        let last = if self.take("max")? { max } else { self.integer(min, max)? };
        Ok(NumberRange { first, last })
    }

    /// Records a defect that Confluent's registry accepts, and goes on. Only the first one is kept.
    fn note_defect(&mut self, offset: usize, reason: &str) {
        if self.defect.is_none() {
            self.defect = Some(self.lexer.error_at(offset, reason));
        }
    }

    /// Parses a definition and appends it to `list`, which is the field `tag` of its descriptor. Meanwhile, `path` leads to the new
    /// definition. If the sought path leads to it or into it, its position is noted in `found_offset`.
    fn append<T>(&mut self, tag: i32, list: &mut Vec<T>, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<()> {
        self.path.extend([tag, list.len() as i32]);
        if self.sought_path.starts_with(&self.path) {
            self.found_offset = Some(self.lexer.start);
        }
        list.push(parse(self)?);
        self.path.truncate(self.path.len() - PATH_STEP_LENGTH);
        Ok(())
    }

    /// Parses statements in braces.
    fn block(&mut self, mut statement: impl FnMut(&mut Self) -> Parsed<()>) -> Parsed<()> {
        self.open_blocks += 1;
        self.check_depth(self.open_blocks)?;
        self.expect("{")?;
        while !self.take("}")? {
            let is_empty_statement = self.take(";")?;
            if !is_empty_statement {
                statement(self)?;
            }
        }
        self.open_blocks -= 1;
        Ok(())
    }

    fn check_depth(&self, depth: usize) -> Parsed<()> {
        if depth > MAX_PROTOBUF_DEPTH {
            return Err(self.lexer.error(format!("the schema is nested deeper than {MAX_PROTOBUF_DEPTH} levels")));
        }
        Ok(())
    }

    /// Parses one or more items with commas between them.
    fn separated<T>(&mut self, mut item: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(",")? {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Skips a keyword, and returns the name after it. The name is always `Some`, which is the form that descriptors need.
    fn declared_name(&mut self) -> Parsed<Option<String>> {
        self.lexer.advance()?;
        Ok(Some(self.word()?.to_owned()))
    }

    /// Parses `a.b.C`, or `.a.b.C` for a fully qualified name.
    fn type_name(&mut self) -> Parsed<String> {
        let is_fully_qualified = self.take(".")?;
        let name = self.dotted_name()?;
        Ok(if is_fully_qualified { format!(".{name}") } else { name })
    }

    fn dotted_name(&mut self) -> Parsed<String> {
        let first = self.word()?;
        self.rest_of_name(first)
    }

    /// Parses the parts of a dotted name that follow `first`, and returns the whole name.
    fn rest_of_name(&mut self, first: &str) -> Parsed<String> {
        let mut name = first.to_owned();
        let mut dots = 0;
        while self.take(".")? {
            dots += 1;
            self.check_depth(dots)?;
            name.extend([".", self.word()?]);
        }
        Ok(name)
    }

    fn word(&mut self) -> Parsed<&'a str> {
        if self.lexer.token == Token::Word { self.lexer.advance() } else { Err(self.unexpected("a name")) }
    }

    fn integer(&mut self, min: i32, max: i32) -> Parsed<i32> {
        let sign = if self.take("-")? { -1 } else { 1 };
        let number = integer_of(self.lexer.spelling())
            .and_then(|number| i32::try_from(sign * i128::from(number)).ok())
            .filter(|number| (min..=max).contains(number))
            .ok_or_else(|| self.unexpected(&format!("an integer from {min} to {max}")))?;
        self.lexer.advance()?;
        Ok(number)
    }

    /// Parses a string. Adjacent strings are joined.
    fn bytes(&mut self) -> Parsed<Vec<u8>> {
        if !matches!(self.lexer.token, Token::Quoted(_)) {
            return Err(self.unexpected("a string"));
        }

        let mut bytes = Vec::new();
        while let Token::Quoted(part) = &mut self.lexer.token {
            bytes.append(part);
            self.lexer.advance()?;
        }
        Ok(bytes)
    }

    /// Parses a string that has to be UTF-8.
    fn text(&mut self) -> Parsed<String> {
        let start = self.lexer.start;
        String::from_utf8(self.bytes()?).map_err(|_| self.lexer.error_at(start, "the string is not valid UTF-8"))
    }

    /// Consumes the token if it is this keyword or symbol, and returns whether it was.
    fn take(&mut self, spelling: &str) -> Parsed<bool> {
        if self.lexer.spelling() != spelling {
            return Ok(false);
        }
        self.lexer.advance()?;
        Ok(true)
    }

    fn expect(&mut self, spelling: &str) -> Parsed<()> {
        if self.take(spelling)? { Ok(()) } else { Err(self.unexpected(&format!("'{spelling}'"))) }
    }

    fn unexpected(&self, expected: &str) -> SchemaError {
        match self.lexer.token {
            Token::End => self.lexer.error(format!("expected {expected}, but the file ends")),
            _ => self.lexer.error(format!("expected {expected}, but found '{}'", self.lexer.spelling())),
        }
    }
}
