//! Splits a `.proto` file into tokens. The lexer also charges the [`Budget`] for the parser's work and memory, token by token.

use std::fmt::Display;
use std::ops::RangeInclusive;

use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, SchemaError};

/// The work (steps) and the memory (bytes) that the parser needs for a token, apart from its text.
const TOKEN_STEPS: usize = 2;
const TOKEN_BYTES: usize = 224;
/// The copies of a token's text that the budget allows for.
const TEXT_COPIES: usize = 2;
/// Skipping whitespace and comments costs one step for this many bytes.
const SKIPPED_BYTES_PER_STEP: usize = 8;

const OCTAL: u32 = 8;
const HEX: u32 = 16;
/// The UTF-16 code units that are the first half of a pair.
const HIGH_SURROGATES: RangeInclusive<u16> = 0xd800..=0xdbff;

#[derive(Debug, PartialEq)]
pub(super) enum Token {
    Word,
    Number,
    /// A string, with its escapes replaced.
    Quoted(Vec<u8>),
    Symbol,
    End,
}

pub(super) struct Lexer<'a> {
    file_name: &'a str,
    text: &'a str,
    pub(super) token: Token,
    /// The byte offsets of the current token in `text`.
    pub(super) start: usize,
    end: usize,
    /// Set while the parser is in the bracketed value of an option. That is in Protobuf's text format, where `#` starts a comment.
    pub(super) in_text_format: bool,
    pub(super) charged_tokens: usize,
    /// The memory that was reserved for those tokens.
    pub(super) reserved_bytes: usize,
    budget: &'a Budget,
}

impl<'a> Lexer<'a> {
    /// The first call of [`Self::advance`] reads the first token.
    pub(super) fn new(file_name: &'a str, text: &'a str, budget: &'a Budget) -> Self {
        let token = Token::End;
        Self {
            file_name,
            text,
            token,
            start: 0,
            end: 0,
            in_text_format: false,
            charged_tokens: 0,
            reserved_bytes: 0,
            budget,
        }
    }

    pub(super) fn spelling(&self) -> &'a str {
        &self.text[self.start..self.end]
    }

    pub(super) fn error(&self, reason: impl Display) -> SchemaError {
        self.error_at(self.start, reason)
    }

    pub(super) fn error_at(&self, offset: usize, reason: impl Display) -> SchemaError {
        let before = &self.text[..offset];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
        match self.file_name {
            super::MAIN_FILE => SchemaError::new(format!("line {line}:{column}: {reason}")),
            name => SchemaError::new(format!("{name}:{line}:{column}: {reason}")),
        }
    }

    /// Charges the budget for tokens, or for copies of them. `bytes` is their total length.
    pub(super) fn charge(&mut self, tokens: usize, bytes: usize) -> Result<(), SchemaError> {
        let memory = tokens * TOKEN_BYTES + TEXT_COPIES * bytes;
        self.charged_tokens += tokens;
        self.reserved_bytes += memory;
        self.budget.spend(tokens * TOKEN_STEPS + bytes / BYTES_PER_HASH_STEP)?;
        self.budget.reserve(memory)
    }

    /// Consumes the current token and returns its spelling. The next token becomes the current one.
    pub(super) fn advance(&mut self) -> Result<&'a str, SchemaError> {
        let spelling = self.spelling();
        self.start = self.skip_space(self.end)?;

        let rest = &self.text.as_bytes()[self.start..];
        let (token, length) = match rest {
            [] => (Token::End, 0),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (Token::Number, number_length(rest)),
            [first, ..] if is_in_word(*first) => {
                (Token::Word, rest.iter().take_while(|byte| is_in_word(**byte)).count())
            }
            [b'"' | b'\'', ..] => read_quoted(rest).map_err(|reason| self.error(reason))?,
            [first, ..] if b".-+(){}[]<>,=:;/".contains(first) => (Token::Symbol, 1),
            _ => {
                let character = self.text[self.start..].chars().next().unwrap_or_default();
                return Err(self.error(format!("the character {character:?} is allowed only in strings and comments")));
            }
        };

        self.token = token;
        self.end = self.start + length;
        self.charge(1, length)?;
        Ok(spelling)
    }

    /// Skips the whitespace and comments that begin at the offset `from`, and returns the offset after them.
    fn skip_space(&self, from: usize) -> Result<usize, SchemaError> {
        let mut rest = &self.text[from..];
        loop {
            rest = rest.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
            let offset = self.text.len() - rest.len();
            if rest.starts_with("//") || (self.in_text_format && rest.starts_with('#')) {
                rest = rest.split_once('\n').map_or("", |(_, after)| after);
            } else if let Some(comment) = rest.strip_prefix("/*") {
                let (_, after) =
                    comment.split_once("*/").ok_or_else(|| self.error_at(offset, "the comment has no end"))?;
                rest = after;
            } else {
                self.budget.spend((offset - from) / SKIPPED_BYTES_PER_STEP)?;
                return Ok(offset);
            }
        }
    }
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The length of the number at the start of `text`. The parser checks later whether the number is valid.
fn number_length(text: &[u8]) -> usize {
    let is_hex = matches!(text, [b'0', b'x' | b'X', ..]);
    let mut length = 1;
    while let Some(&byte) = text.get(length) {
        let is_after_exponent_mark = !is_hex && matches!(text[length - 1], b'e' | b'E');
        let is_sign_of_exponent = is_after_exponent_mark && matches!(byte, b'+' | b'-');
        let is_in_number = is_in_word(byte) || byte == b'.' || is_sign_of_exponent;
        if !is_in_number {
            break;
        }
        length += 1;
    }
    length
}

/// Reads the quoted string at the start of `text`. Returns its token, and its length in `text` including the quotes.
fn read_quoted(text: &[u8]) -> Result<(Token, usize), &'static str> {
    let quote = text[0];
    let mut rest = &text[1..];
    let mut value = Vec::new();
    loop {
        match rest.split_off_first() {
            None | Some(b'\n') => return Err("the string has no end on its line"),
            Some(byte) if *byte == quote => return Ok((Token::Quoted(value), text.len() - rest.len())),
            Some(b'\\') => match unescape(&mut rest).ok_or("the string has an invalid escape sequence")? {
                Unescaped::Byte(byte) => value.push(byte),
                Unescaped::Character(character) => value.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            },
            Some(byte) => value.push(*byte),
        }
    }
}

enum Unescaped {
    Byte(u8),
    Character(char),
}

/// Takes the escape sequence after a backslash from `rest`. `None` if it is invalid.
fn unescape(rest: &mut &[u8]) -> Option<Unescaped> {
    if let Some(code) = take_digits(rest, OCTAL, 1..=3) {
        // As in protoc, 0o400 and above lose their highest bit.
        return Some(Unescaped::Byte(code as u8));
    }

    let character = match *rest.split_off_first()? {
        b'x' | b'X' => return Some(Unescaped::Byte(take_digits(rest, HEX, 1..=2)? as u8)),
        b'u' => take_utf16_character(rest)?,
        b'U' => char::from_u32(take_digits(rest, HEX, 8..=8)?)?,
        b'a' => '\x07',
        b'b' => '\x08',
        b'f' => '\x0c',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'v' => '\x0b',
        same @ (b'?' | b'\\' | b'\'' | b'"') => char::from(same),
        _ => return None,
    };
    Some(Unescaped::Character(character))
}

/// Takes the four digits after `\u`. If they are half of a surrogate pair, also takes the `\u` escape with the other half.
fn take_utf16_character(rest: &mut &[u8]) -> Option<char> {
    let first_unit = take_digits(rest, HEX, 4..=4)? as u16;
    if !HIGH_SURROGATES.contains(&first_unit) {
        return char::from_u32(first_unit.into());
    }

    *rest = rest.strip_prefix(b"\\u")?;
    let second_unit = take_digits(rest, HEX, 4..=4)? as u16;
    char::decode_utf16([first_unit, second_unit]).next()?.ok()
}

/// Takes as many digits as `lengths` allows, and returns their value. `None` if there are too few.
fn take_digits(rest: &mut &[u8], radix: u32, lengths: RangeInclusive<usize>) -> Option<u32> {
    let mut count = 0;
    let mut number = 0;
    for byte in rest.iter().take(*lengths.end()) {
        let Some(digit) = char::from(*byte).to_digit(radix) else { break };
        number = number * radix + digit;
        count += 1;
    }
    *rest = &rest[count..];
    lengths.contains(&count).then_some(number)
}

/// A decimal, octal or hexadecimal integer.
pub(super) fn integer_of(spelling: &str) -> Option<u64> {
    match spelling.as_bytes() {
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&spelling["0x".len()..], HEX).ok(),
        [b'0', ..] => u64::from_str_radix(spelling, OCTAL).ok(),
        _ => spelling.parse().ok(),
    }
}
