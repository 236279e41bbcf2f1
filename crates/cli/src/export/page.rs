//! A file of an export, with notes about omitted objects, and the import blocks.

use std::fmt::{self, Write};

use lockgate_client::{Error, ErrorCode};
use lockgate_common::hcl::{HclBlock, quoted};

use super::super::failure::CliResult;

/// The file with import blocks, which make Terraform import the existing objects instead of creating them.
pub(super) const IMPORTS_FILE: &str = "imports.tf";

const HEADING: &str = "Written by lockgate export terraform";

pub(super) struct ExportFile {
    pub(super) file: &'static str,
    /// The file's content in a few words.
    pub(super) about: &'static str,
    /// One sentence for each omitted object.
    pub(super) left_out: Vec<String>,
    /// Text before the resources, such as a variable that they use.
    pub(super) preamble: Option<&'static str>,
    pub(super) blocks: Vec<ExportedResource>,
}

/// A resource with its import id.
pub(super) struct ExportedResource {
    pub(super) kind: &'static str,
    pub(super) label: String,
    pub(super) id: String,
    pub(super) block: HclBlock,
}

impl ExportFile {
    pub(super) fn new(file: &'static str, about: &'static str) -> Self {
        Self { file, about, left_out: Vec::new(), preamble: None, blocks: Vec::new() }
    }

    /// Returns a requested value. If the user may not read it or the cluster does not support it, adds a note. Other
    /// errors end the export, which would be incomplete.
    pub(super) fn value_or_note<T>(&mut self, what: &str, asked: Result<T, Error>) -> CliResult<Option<T>> {
        match asked {
            Ok(value) => Ok(Some(value)),
            Err(error) if may_be_omitted(&error) => {
                self.left_out.push(format!("{what}: {error}"));
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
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
        if let Some(preamble) = self.preamble.filter(|_| !self.blocks.is_empty()) {
            write!(f, "\n{preamble}")?;
        }
        self.blocks.iter().try_for_each(|exported| write!(f, "\n{}", exported.block))
    }
}

/// The import blocks of all pages.
pub(super) fn imports(pages: &[ExportFile]) -> String {
    let mut text = format!(
        "# {HEADING}. This file imports the cluster's existing objects; you can delete it after the apply.\n\
         # To create them in another cluster, delete this file and point provider.tf at that cluster.\n"
    );
    for ExportedResource { kind, label, id, .. } in pages.iter().flat_map(|page| &page.blocks) {
        let _ = write!(text, "\nimport {{\n  to = {kind}.{label}\n  id = {}\n}}\n", quoted(id));
    }
    text
}

/// Escapes control characters, so that the sentence cannot end a comment or control a terminal.
pub(super) fn one_line(sentence: &str) -> String {
    let clean = |letter: char| match letter {
        letter if letter.is_control() => letter.escape_default().collect::<String>(),
        letter => letter.to_string(),
    };
    sentence.chars().map(clean).collect()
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
        let broker = |code| Error::Broker(lockgate_client::BrokerError { code, message: None });
        let mut page = page();
        let denied = page.value_or_note::<()>("ACLs", Err(broker(ErrorCode::ClusterAuthorizationFailed)));
        assert!(denied.expect("no failure").is_none() && page.left_out.len() == 1);
        assert!(page.value_or_note::<()>("ACLs", Err(broker(ErrorCode::UnknownServerError))).is_err());
        assert!(page.value_or_note::<()>("ACLs", Err(Error::Settings("No.".into()))).is_err());
        assert_eq!((page.value_or_note("ACLs", Ok(1)).expect("no failure"), page.left_out.len()), (Some(1), 1));
    }
}
