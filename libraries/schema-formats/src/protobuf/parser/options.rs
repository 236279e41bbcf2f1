//! Parses options into their uninterpreted form: a name and a literal value. The descriptor pool looks up their definitions later.

use std::fmt::Write;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FieldDescriptorProto, UninterpretedOption};

use super::{Parsed, Parser, Token, integer_of};

impl Parser<'_> {
    pub(super) fn option_statement(&mut self) -> Parsed<UninterpretedOption> {
        self.expect("option")?;
        let option = self.option()?;
        self.expect(";")?;
        Ok(option)
    }

    /// Parses `[a = 1, b = 2]`. Returns an empty list if the current token is not `[`.
    pub(super) fn option_list(&mut self) -> Parsed<Vec<UninterpretedOption>> {
        if !self.take("[")? {
            return Ok(Vec::new());
        }
        let options = self.separated(Self::option)?;
        self.expect("]")?;
        Ok(options)
    }

    /// Parses a field's options into `field`. `default` and `json_name` are written like options, but have their own places in the
    /// field's descriptor.
    pub(super) fn field_options(&mut self, field: &mut FieldDescriptorProto) -> Parsed<()> {
        let start = self.lexer.start;
        for option in self.option_list()? {
            self.add_field_option(field, option).map_err(|reason| self.lexer.error_at(start, reason))?;
        }
        Ok(())
    }

    fn add_field_option(
        &self,
        field: &mut FieldDescriptorProto,
        option: UninterpretedOption,
    ) -> Result<(), &'static str> {
        match option.name.as_slice() {
            [NamePart { name_part, is_extension: false }] if name_part == "default" => {
                let value = self.default_value(field, option)?;
                set_once(&mut field.default_value, value)
            }
            [NamePart { name_part, is_extension: false }] if name_part == "json_name" => {
                let name = option.string_value.and_then(|name| String::from_utf8(name).ok());
                set_once(&mut field.json_name, name.ok_or("json_name must be a string")?)
            }
            _ => {
                field.options.get_or_insert_default().uninterpreted_option.push(option);
                Ok(())
            }
        }
    }

    /// Converts a default to the text form that descriptors use. The descriptor pool checks later that a number fits the field's type.
    fn default_value(&self, field: &FieldDescriptorProto, value: UninterpretedOption) -> Result<String, &'static str> {
        if self.is_proto3 || field.label() == Label::Repeated {
            return Err("only optional and required fields of proto2 can have a default");
        }

        let integer = value.positive_int_value.map(i128::from).or(value.negative_int_value.map(i128::from));
        // A field with a named type, such as an enum, has no `type` until it is linked.
        let scalar_type = if field.r#type.is_some() { Some(field.r#type()) } else { None };
        let text = match scalar_type {
            None | Some(Type::Bool) => value.identifier_value,
            Some(Type::String) => value.string_value.and_then(|bytes| String::from_utf8(bytes).ok()),
            Some(Type::Bytes) => value.string_value.map(|bytes| bytes.into_iter().map(escaped).collect()),
            Some(Type::Float | Type::Double) => {
                let number = value.double_value.or(integer.map(|integer| integer as f64));
                number.map(|number| number.to_string().to_ascii_lowercase())
            }
            Some(_) => integer.map(|integer| integer.to_string()),
        };
        text.ok_or("the default does not have the field's type")
    }

    /// Parses `name = value`, and adds its tokens to `option_tokens`, from which the cost of linking is estimated.
    fn option(&mut self) -> Parsed<UninterpretedOption> {
        let tokens_before = self.lexer.charged_tokens;
        let mut name = vec![self.option_name_part()?];
        while self.take(".")? {
            self.check_depth(name.len())?;
            name.push(self.option_name_part()?);
        }

        self.expect("=")?;
        let option = UninterpretedOption { name, ..self.option_value()? };
        self.option_tokens += self.lexer.charged_tokens - tokens_before;
        Ok(option)
    }

    /// Parses a plain word, or the name of an extension in parentheses. Sets `uses_meta` for an option such as `confluent.field_meta`.
    fn option_name_part(&mut self) -> Parsed<NamePart> {
        if !self.take("(")? {
            return Ok(NamePart { name_part: self.word()?.to_owned(), is_extension: false });
        }
        let name_part = self.type_name()?;
        self.expect(")")?;
        if name_part.trim_start_matches('.').starts_with("confluent.") && name_part.ends_with("_meta") {
            self.uses_meta = true;
        }
        Ok(NamePart { name_part, is_extension: true })
    }

    /// Parses a value, and returns it as an option that has no name yet.
    fn option_value(&mut self) -> Parsed<UninterpretedOption> {
        let mut value = UninterpretedOption::default();
        match (&self.lexer.token, self.lexer.spelling()) {
            (Token::Quoted(_), _) => value.string_value = Some(self.bytes()?),
            (_, "{") => value.aggregate_value = Some(self.text_format("{", "}")?),
            (_, "[") => {
                self.note_defect(self.lexer.start, "an option cannot be a list; repeat the option for each value");
                value.aggregate_value = Some(format!("[{}]", self.text_format("[", "]")?));
            }
            (Token::Word, word) => {
                value.identifier_value = Some(word.to_owned());
                // `inf` and `nan` may be identifiers or numbers, so both forms are kept.
                value.double_value = special_float(word);
                self.lexer.advance()?;
            }
            _ => return self.number(),
        }
        Ok(value)
    }

    fn number(&mut self) -> Parsed<UninterpretedOption> {
        let mut value = UninterpretedOption::default();
        let is_negative = self.take("-")?;
        let spelling = self.lexer.spelling();
        match integer_of(spelling) {
            Some(integer) if !is_negative => value.positive_int_value = Some(integer),
            Some(magnitude) if magnitude <= i64::MIN.unsigned_abs() => {
                value.negative_int_value = 0i64.checked_sub_unsigned(magnitude)
            }
            // A float, or an integer that does not fit 64 bits.
            _ => {
                let float =
                    if self.lexer.token == Token::Number { spelling.parse().ok() } else { special_float(spelling) };
                let float: f64 = float.ok_or_else(|| self.unexpected("a value"))?;
                value.double_value = Some(if is_negative { -float } else { float });
            }
        }

        self.lexer.advance()?;
        Ok(value)
    }

    /// Parses a value in Protobuf's text format, from the bracket `open` to its matching `close`. Returns the tokens between the two,
    /// joined by spaces. The nesting is limited here, because the descriptor pool parses that text later without a limit.
    fn text_format(&mut self, open: &str, close: &str) -> Parsed<String> {
        let mut text = String::new();
        let mut brackets = InnerBrackets { open, close, unclosed_count: 0, depth: 0 };
        self.lexer.in_text_format = true;
        self.expect(open)?;

        while !brackets.ends_value(self.lexer.spelling()) {
            let spelling = self.lexer.spelling();
            brackets.track(spelling);
            self.check_depth(brackets.depth)?;

            match &self.lexer.token {
                Token::End => return Err(self.unexpected(&format!("'{close}'"))),
                Token::Quoted(bytes) => write!(text, "\"{}\" ", bytes.escape_ascii()).expect("a string can grow"),
                _ => text.extend([spelling, " "]),
            }
            self.lexer.advance()?;
        }

        self.lexer.in_text_format = false;
        self.expect(close)?;
        text.pop();
        Ok(text)
    }
}

/// Tracks the brackets inside a value that is enclosed by `open` and `close`.
struct InnerBrackets<'a> {
    open: &'a str,
    close: &'a str,
    /// The inner `open` brackets that are not closed yet. They decide where the value ends.
    unclosed_count: usize,
    /// The nesting of inner brackets of all kinds, which need not be balanced. It serves only for the limit of depth.
    depth: usize,
}

impl InnerBrackets<'_> {
    fn ends_value(&self, token: &str) -> bool {
        token == self.close && self.unclosed_count == 0
    }

    fn track(&mut self, token: &str) {
        if token == self.open {
            self.unclosed_count += 1;
        } else if token == self.close {
            self.unclosed_count -= 1;
        }

        match token {
            "{" | "<" | "[" => self.depth += 1,
            "}" | ">" | "]" => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}

/// Escapes a byte as `protoc` does.
fn escaped(byte: u8) -> String {
    match byte {
        b' '..=b'~' | b'\t' | b'\n' | b'\r' => byte.escape_ascii().to_string(),
        _ => format!("\\{byte:03o}"),
    }
}

fn special_float(word: &str) -> Option<f64> {
    match word {
        "inf" => Some(f64::INFINITY),
        "nan" | "NaN" => Some(f64::NAN),
        _ => None,
    }
}

fn set_once(place: &mut Option<String>, value: String) -> Result<(), &'static str> {
    if place.is_some() {
        return Err("the field has this option twice");
    }
    *place = Some(value);
    Ok(())
}
