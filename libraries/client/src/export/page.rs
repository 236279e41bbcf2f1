//! A file of an export, with notes about omitted objects, and the import blocks.

use std::fmt::{self, Write};

use crate::{Error, ErrorCode};
use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc, labels, quoted};
use serde_json::Value;

use crate::Result;

/// The file with import blocks, which make Terraform import the existing objects instead of creating them.
pub const IMPORTS_FILE: &str = "imports.tf";

pub const HEADING: &str = "Written by lockgate export terraform";

/// One `.tf` file of an export.
pub struct ExportFile {
    pub file: &'static str,
    /// Describes the file's content in its heading, such as "the ACLs".
    pub about: &'static str,
    /// One sentence for each omitted object.
    pub left_out: Vec<String>,
    /// Text before the resources, such as a variable that they use.
    pub preamble: Option<&'static str>,
    pub blocks: Vec<ExportedResource>,
    /// The path and the text of each further file that the resources read.
    pub attachments: Vec<(String, String)>,
}

/// A resource with its import id.
pub struct ExportedResource {
    /// The resource type, such as `lockgate_topic`.
    pub kind: &'static str,
    /// The resource's name in Terraform's address `kind.label`.
    pub label: String,
    pub id: String,
    pub block: HclBlock,
}

/// Where an attribute stands in its resource, from top to bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum AttributeOrder {
    Identifier,
    Plain,
    NestedObject,
}

impl AttributeOrder {
    fn of(name: &str, value: &HclExpression) -> Self {
        if matches!(value, HclExpression::Object(_)) {
            Self::NestedObject
        } else if matches!(name, "name" | "prefix") {
            Self::Identifier
        } else {
            Self::Plain
        }
    }
}

impl ExportFile {
    pub(super) fn new(file: &'static str, about: &'static str) -> Self {
        Self { file, about, left_out: Vec::new(), preamble: None, blocks: Vec::new(), attachments: Vec::new() }
    }

    /// Adds resources of one type. Each is given as its import id and a JSON object of its attributes. Attributes that are
    /// empty or false are omitted, except those named in `kept_when_empty`.
    pub(super) fn add_resources(
        &mut self,
        kind: &'static str,
        resources: Vec<(String, Value)>,
        kept_when_empty: &[&str],
    ) {
        let ids: Vec<_> = resources.iter().map(|(id, _)| id.clone()).collect();
        let unique_labels = labels(&ids);
        for ((id, json), label) in resources.into_iter().zip(unique_labels) {
            let Some(attributes) = resource_attributes(&json, kept_when_empty) else {
                self.left_out.push(format!("{id}: Terraform would change a text (NFC)."));
                continue;
            };
            let empty_block = HclBlock::resource(kind, &label, Vec::new());
            self.blocks.push(ExportedResource { kind, label, id, block: HclBlock { attributes, ..empty_block } });
        }
    }

    /// Unwraps the result of a request. If the user may not read the value or the cluster does not support it, adds a note
    /// and returns `None`. Other errors end the export, which would be incomplete.
    pub(super) fn value_or_note<T>(&mut self, what: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if may_be_omitted(&error) => {
                self.left_out.push(format!("{what}: {error}"));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Converts a JSON object to the sorted attributes of a resource. `None` if Terraform cannot manage it.
fn resource_attributes(json: &Value, kept_when_empty: &[&str]) -> Option<Vec<(String, HclExpression)>> {
    // Terraform normalizes all strings to Unicode's form NFC, so it cannot manage an object with other strings.
    if !is_nfc(&json.to_string()) {
        return None;
    }

    let HclExpression::Object(mut attributes) = expression(json, kept_when_empty) else { return None };
    attributes.sort_by_key(|(name, value)| AttributeOrder::of(name, value));
    Some(attributes)
}

fn expression(value: &Value, kept_when_empty: &[&str]) -> HclExpression {
    match value {
        Value::String(text) => HclExpression::Text(text.clone()),
        Value::Array(texts) => HclExpression::Texts(texts.iter().filter_map(Value::as_str).map(Into::into).collect()),
        Value::Object(entries) => {
            let attributes = entries.iter().filter_map(|(name, value)| attribute(name, value, kept_when_empty));
            HclExpression::Object(attributes.collect())
        }
        _ => HclExpression::Bare(value.to_string()),
    }
}

/// Converts an entry of an object. Returns `None` if it is null, or empty and not named in `kept_when_empty`.
fn attribute(name: &str, value: &Value, kept_when_empty: &[&str]) -> Option<(String, HclExpression)> {
    if value.is_null() {
        return None;
    }

    let expression = expression(value, kept_when_empty);
    let is_empty = match &expression {
        HclExpression::Object(attributes) => attributes.is_empty(),
        HclExpression::Texts(texts) => texts.is_empty(),
        // An empty string is written like any other, except for a mirror's `topic_prefix`, where it means no prefix.
        HclExpression::Text(text) => text.is_empty() && name == "topic_prefix",
        HclExpression::Bare(_) => *value == Value::Bool(false),
    };
    if is_empty && !kept_when_empty.contains(&name) {
        return None;
    }

    // Quote a key that HCL might not read as a plain name.
    let is_word = name.bytes().all(|letter| letter.is_ascii_lowercase() || letter == b'_');
    let is_keyword = matches!(name, "for" | "null");
    let key = if is_word && !is_keyword { name.to_owned() } else { quoted(name) };
    Some((key, expression))
}

fn may_be_omitted(error: &Error) -> bool {
    error.is_denied()
        || matches!(error, Error::Unsupported { .. })
        || matches!(error.code(), Some(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion))
}

impl fmt::Display for ExportFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# {HEADING}: {}.", self.about)?;
        for sentence in &self.left_out {
            writeln!(f, "# Not exported: {}", one_line(sentence))?;
        }

        if let Some(preamble) = self.preamble
            && !self.blocks.is_empty()
        {
            write!(f, "\n{preamble}")?;
        }
        for exported in &self.blocks {
            write!(f, "\n{}", exported.block)?;
        }
        Ok(())
    }
}

/// The import blocks for the resources of all files.
pub fn imports(files: &[ExportFile]) -> String {
    let mut text = format!(
        "# {HEADING}. This file imports the cluster's existing objects; you can delete it after the apply.\n\
         # To create them in another cluster, delete this file and point provider.tf at that cluster.\n"
    );
    for ExportedResource { kind, label, id, .. } in files.iter().flat_map(|file| &file.blocks) {
        let _ = write!(text, "\nimport {{\n  to = {kind}.{label}\n  id = {}\n}}\n", quoted(id));
    }
    text
}

/// Escapes control characters, so that the sentence cannot end a comment or control a terminal.
pub fn one_line(sentence: &str) -> String {
    let mut line = String::new();
    for letter in sentence.chars() {
        if letter.is_control() {
            line.extend(letter.escape_default());
        } else {
            line.push(letter);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use lockgate_common::hcl::HclExpression;

    use super::*;

    fn page() -> ExportFile {
        let mut page = ExportFile::new("topics.tf", "topics");
        let block = HclBlock::resource("lockgate_topic", "a", vec![("name", HclExpression::Text("a".into()))]);
        page.blocks.push(ExportedResource { kind: "lockgate_topic", label: "a".into(), id: "a\"${b".into(), block });
        page
    }

    #[test]
    fn note_is_one_line() {
        let mut page = page();
        page.left_out.push("a\nresource {}".into());
        let wanted = "# Written by lockgate export terraform: topics.\n# Not exported: a\\nresource {}\n\n\
                      resource \"lockgate_topic\" \"a\" {\n  name = \"a\"\n}\n";
        assert_eq!(page.to_string(), wanted);
    }

    #[test]
    fn imports_escapes_ids() {
        assert!(imports(&[page()]).ends_with("\nimport {\n  to = lockgate_topic.a\n  id = \"a\\\"$${b\"\n}\n"));
    }

    #[test]
    fn value_or_note_accepts_denied_requests_only() {
        let broker = |code| Error::Broker(crate::BrokerError { code, message: None });
        let mut page = page();
        let denied = page.value_or_note::<()>("ACLs", Err(broker(ErrorCode::ClusterAuthorizationFailed)));
        assert!(denied.expect("no failure").is_none() && page.left_out.len() == 1);
        assert!(page.value_or_note::<()>("ACLs", Err(broker(ErrorCode::UnknownServerError))).is_err());
        assert!(page.value_or_note::<()>("ACLs", Err(Error::Settings("No.".into()))).is_err());
        assert_eq!((page.value_or_note("ACLs", Ok(1)).expect("no failure"), page.left_out.len()), (Some(1), 1));
    }
}
