//! Writes Terraform blocks in the layout of `terraform fmt`.
//!
//! The crate `hcl-rs` cannot do this: it does not align attributes, and writes the escapes `\b` and `\f`, which Terraform
//! refuses.

mod labels;

use std::fmt::{self, Write};

use icu_normalizer::ComposingNormalizerBorrowed;

pub use labels::labels;

#[derive(Debug)]
pub enum HclExpression {
    /// A number, reference or call, written as it is.
    Bare(String),
    Text(String),
    Texts(Vec<String>),
    /// Names are written as they are. Those that are not identifiers need [`quoted`].
    Object(Vec<(String, HclExpression)>),
}

impl HclExpression {
    fn is_object(&self) -> bool {
        matches!(self, Self::Object(_))
    }
}

/// `head { … }`.
#[derive(Debug)]
pub struct HclBlock {
    /// Such as `resource "lockgate_topic" "orders"`.
    pub head: String,
    pub attributes: Vec<(String, HclExpression)>,
}

impl HclBlock {
    pub fn resource(kind: &str, label: &str, attributes: Vec<(&str, HclExpression)>) -> Self {
        let attributes = attributes.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self { head: format!("resource \"{kind}\" \"{label}\""), attributes }
    }
}

impl fmt::Display for HclBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.attributes.is_empty() {
            return writeln!(f, "{} {{}}", self.head);
        }
        write!(f, "{} {{\n{}}}\n", self.head, format_attributes(&self.attributes, 1))
    }
}

/// One attribute per line with aligned `=`. Objects are separated by empty lines.
fn format_attributes(attributes: &[(String, HclExpression)], depth: usize) -> String {
    let indent = "  ".repeat(depth);
    let mut text = String::new();

    // A group is a single object, or a run of other attributes.
    let groups = attributes.chunk_by(|(_, value), (_, next_value)| !value.is_object() && !next_value.is_object());
    for (index, group) in groups.enumerate() {
        if index > 0 {
            text.push('\n');
        }
        let width = group.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        for (name, value) in group {
            let _ = writeln!(text, "{indent}{name:<width$} = {}", format_expression(value, depth));
        }
    }
    text
}

fn format_expression(value: &HclExpression, depth: usize) -> String {
    match value {
        HclExpression::Bare(text) => text.clone(),
        HclExpression::Text(text) => quoted(text),
        HclExpression::Texts(texts) => {
            let texts: Vec<_> = texts.iter().map(|text| quoted(text)).collect();
            format!("[{}]", texts.join(", "))
        }
        HclExpression::Object(attributes) => {
            format!("{{\n{}{}}}", format_attributes(attributes, depth + 1), "  ".repeat(depth))
        }
    }
}

pub fn quoted(text: &str) -> String {
    let mut literal = String::from("\"");
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '"' | '\\' => literal.extend(['\\', letter]),
            '\n' => literal.push_str("\\n"),
            '\r' => literal.push_str("\\r"),
            '\t' => literal.push_str("\\t"),
            // `${` and `%{` would start a template. HCL escapes them as `$${` and `%%{`.
            '$' | '%' if letters.peek() == Some(&'{') => literal.extend([letter, letter]),
            // Characters that are invisible or change the order of the text are escaped, too.
            _ if letter.is_control() || is_invisible(letter) => literal.push_str(&unicode_escape(letter)),
            _ => literal.push(letter),
        }
    }

    literal.push('"');
    literal
}

fn unicode_escape(letter: char) -> String {
    match u32::from(letter) {
        code @ 0..=0xffff => format!("\\u{code:04x}"),
        code => format!("\\U{code:08x}"),
    }
}

/// Line and paragraph separators, directional formatting, zero-width letters, the byte order mark.
fn is_invisible(letter: char) -> bool {
    matches!(letter, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// Whether the text is in Unicode normalization form C. Terraform converts all text to that form, so it would change a
/// name that is in another form.
pub fn is_nfc(text: &str) -> bool {
    ComposingNormalizerBorrowed::new_nfc().is_normalized(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_escapes_special_characters() {
        for (text, literal) in [
            ("orders", r#""orders""#),
            (r#"CN="a\b""#, r#""CN=\"a\\b\"""#),
            ("a\nb\tc\rd\0", r#""a\nb\tc\rd\u0000""#),
            ("${x} $x %{x} 5%", r#""$${x} $x %%{x} 5%""#),
            ("$${x}$", r#""$$${x}$""#),
            ("größe 😀", "\"größe 😀\""),
            ("a\u{202e}b\u{feff}", r#""a\u202eb\ufeff""#),
        ] {
            assert_eq!(quoted(text), literal);
        }
    }

    #[test]
    fn is_nfc_refuses_decomposed_text() {
        assert!(is_nfc("größe") && is_nfc("orders") && is_nfc("😀"));
        assert!(!is_nfc("gro\u{308}ße"));
    }

    #[test]
    fn block_aligns_attributes_and_separates_objects() {
        let text = |text: &str| HclExpression::Text(text.to_owned());
        let config = HclExpression::Object(vec![(quoted("retention.ms"), text("1")), (quoted("a"), text("2"))]);
        let block = HclBlock::resource(
            "lockgate_topic",
            "orders",
            vec![
                ("name", text("orders")),
                ("partitions", HclExpression::Bare("3".into())),
                ("config", config),
                ("tags", HclExpression::Texts(vec!["a".into(), "b".into()])),
            ],
        );
        let wanted = r#"resource "lockgate_topic" "orders" {
  name       = "orders"
  partitions = 3

  config = {
    "retention.ms" = "1"
    "a"            = "2"
  }

  tags = ["a", "b"]
}
"#;
        assert_eq!(block.to_string(), wanted);
        assert_eq!(
            HclBlock { head: "provider \"x\"".into(), attributes: Vec::new() }.to_string(),
            "provider \"x\" {}\n"
        );
    }
}
