//! The text of a schema as numbered lines, and the differences between two schemas.

use std::time::Instant;

use askama::Template;
use askama::filters::HtmlSafe;
use lockgate_client::registry::SchemaDefinition;
use lockgate_schema_formats::SchemaReference;
use similar::{Algorithm, DiffTag, capture_diff_slices_deadline, group_diff_ops};

use crate::PageError;
use crate::limits::{DIFF_TIME, SHOWN_SCHEMA_BYTES, SHOWN_SCHEMA_LINES};
use crate::queries::records::{Content, Shortened, shortened};

/// How many unchanged lines are shown around a change: enough to show the name of a field whose attribute has changed.
const CONTEXT_LINES: usize = 6;

#[derive(Template)]
#[template(path = "schema_listing.html")]
pub(super) struct Listing {
    is_comparison: bool,
    /// The differences between two schemas that are not in their texts.
    changes: Vec<String>,
    lines: Vec<Line>,
    is_cut: bool,
}

impl HtmlSafe for Listing {}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mark {
    Same,
    Removed,
    Added,
    /// The line stands for unchanged lines that are left out.
    Omitted,
}

struct Line {
    mark: Mark,
    /// The line's numbers in both texts. A number is empty if that text lacks the line.
    old: String,
    new: String,
    /// The start of a line of JSON, up to the end of its member's name.
    name: String,
    rest: String,
}

impl Line {
    /// The indexes count from 0. An index is `None` if that text lacks the line.
    fn new(mark: Mark, old_index: Option<usize>, new_index: Option<usize>, text: &str) -> Self {
        let (name, rest) = split_member_name(text);
        Self {
            mark,
            old: line_number(old_index),
            new: line_number(new_index),
            name: name.to_owned(),
            rest: rest.to_owned(),
        }
    }

    fn omitted(count: usize) -> Self {
        Self::new(Mark::Omitted, None, None, &format!("Unchanged lines: {count}"))
    }
}

/// Splits a line such as `"type": "int"` before its colon. For a line without a member's name, the first half is empty.
fn split_member_name(text: &str) -> (&str, &str) {
    match text.find("\": ") {
        Some(closing_quote) if text.trim_start().starts_with('"') => text.split_at(closing_quote + 1),
        _ => ("", text),
    }
}

fn line_number(index: Option<usize>) -> String {
    index.map_or_else(String::new, |index| (index + 1).to_string())
}

/// JSON is indented, because it is stored in one line.
pub(super) fn readable_text(schema: &SchemaDefinition) -> Shortened {
    let content = Content::of(Some(schema.schema.as_bytes()));
    let Shortened { mut text, mut is_cut } = if matches!(content, Content::Json(_)) {
        let shown = content.indented(SHOWN_SCHEMA_BYTES);
        Shortened { text: shown.text, is_cut: shown.is_cut }
    } else {
        shortened([schema.schema.trim_end()], SHOWN_SCHEMA_BYTES)
    };

    if let Some((end_of_last_line, _)) = text.match_indices('\n').nth(SHOWN_SCHEMA_LINES - 1) {
        text.truncate(end_of_last_line);
        is_cut = true;
    }
    Shortened { text, is_cut }
}

impl Listing {
    pub(super) fn of(schema: &SchemaDefinition) -> Self {
        let Shortened { text, is_cut } = readable_text(schema);
        let lines = text.lines().enumerate().map(|(index, line)| Line::new(Mark::Same, None, Some(index), line));
        Self { is_comparison: false, changes: Vec::new(), lines: lines.collect(), is_cut }
    }

    pub(super) async fn between(old: SchemaDefinition, new: SchemaDefinition) -> Result<Self, PageError> {
        tokio::task::spawn_blocking(move || Self::compare(&old, &new)).await.map_err(PageError::unavailable)
    }

    fn compare(old: &SchemaDefinition, new: &SchemaDefinition) -> Self {
        let old_shown = readable_text(old);
        let new_shown = readable_text(new);
        let lines = changed_lines(&old_shown.text, &new_shown.text);
        let is_cut = old_shown.is_cut || new_shown.is_cut;
        Self { is_comparison: true, changes: other_changes(old, new), lines, is_cut }
    }

    fn count(&self, mark: Mark) -> usize {
        self.lines.iter().filter(|line| line.mark == mark).count()
    }

    fn summary(&self) -> String {
        format!("Lines added: {}, removed: {}", self.count(Mark::Added), self.count(Mark::Removed))
    }
}

/// Describes the changes outside of the schemas' texts: of the type and of the references.
fn other_changes(old: &SchemaDefinition, new: &SchemaDefinition) -> Vec<String> {
    let mut changes = Vec::new();
    if old.schema_type != new.schema_type {
        changes.push(format!("The type changes from {} to {}.", old.schema_type.name(), new.schema_type.name()));
    }

    for reference in old.references.iter().filter(|reference| !new.references.contains(reference)) {
        changes.push(reference_change("removed", reference));
    }
    for reference in new.references.iter().filter(|reference| !old.references.contains(reference)) {
        changes.push(reference_change("added", reference));
    }
    changes
}

fn reference_change(event: &str, reference: &SchemaReference) -> String {
    let SchemaReference { name, subject, version } = reference;
    let is_pinned = *version > 0;
    let version = if is_pinned { format!("version {version}") } else { "the latest version".to_owned() };
    format!("Reference {event}: {name}, {version} of {subject}")
}

/// The lines that differ, with some around them. Empty if there are no differences.
fn changed_lines(old: &str, new: &str) -> Vec<Line> {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();
    // Lines are compared without their commas, so that a new last member does not change the line before it.
    let old_keys: Vec<_> = old.iter().map(|line| line.trim_end_matches(',')).collect();
    let new_keys: Vec<_> = new.iter().map(|line| line.trim_end_matches(',')).collect();
    let operations =
        capture_diff_slices_deadline(Algorithm::Myers, &old_keys, &new_keys, Some(Instant::now() + DIFF_TIME));

    let mut lines = Vec::new();
    // The index of the first line of the new text that is not listed yet.
    let mut first_unlisted = 0;
    for operation in group_diff_ops(operations, CONTEXT_LINES).into_iter().flatten() {
        let (tag, old_range, new_range) = operation.as_tag_tuple();
        if tag == DiffTag::Equal {
            // Grouping has dropped the unchanged lines that are far from any change, which leaves a gap.
            if new_range.start > first_unlisted {
                lines.push(Line::omitted(new_range.start - first_unlisted));
            }
            first_unlisted = new_range.end;
            for (old_index, new_index) in old_range.zip(new_range) {
                lines.push(Line::new(Mark::Same, Some(old_index), Some(new_index), new[new_index]));
            }
        } else {
            // No lines are left out right before a change, so its added lines follow those that are listed.
            first_unlisted += new_range.len();
            lines.extend(old_range.map(|index| Line::new(Mark::Removed, Some(index), None, old[index])));
            lines.extend(new_range.map(|index| Line::new(Mark::Added, None, Some(index), new[index])));
        }
    }

    if !lines.is_empty() && new.len() > first_unlisted {
        lines.push(Line::omitted(new.len() - first_unlisted));
    }
    lines
}

#[cfg(test)]
mod tests {
    use lockgate_schema_formats::SchemaType;
    use rand::prelude::*;

    use super::*;

    fn avro(text: &str) -> SchemaDefinition {
        SchemaDefinition { schema_type: SchemaType::Avro, schema: text.to_owned(), references: Vec::new() }
    }

    fn marked(listing: &Listing, mark: Mark) -> Vec<String> {
        let lines = listing.lines.iter().filter(|line| line.mark == mark);
        lines.map(|line| format!("{}{}", line.name, line.rest).trim().to_owned()).collect()
    }

    #[test]
    fn layout_and_the_comma_before_a_new_member_are_no_differences() {
        let old = avro(r#"{"name":"a","type":"int"}"#);
        assert!(Listing::compare(&old, &avro("{ \"name\": \"\\u0061\",\n\"type\": \"int\" }")).lines.is_empty());
        let listing = Listing::compare(&old, &avro(r#"{"name":"a","type":"int","default":1.50}"#));
        assert_eq!(marked(&listing, Mark::Added), [r#""default": 1.50"#]);
        assert_eq!(listing.count(Mark::Removed), 0);
    }

    #[test]
    fn type_and_references_are_compared() {
        let reference =
            |version| vec![SchemaReference { name: "Money".to_owned(), subject: "money".to_owned(), version }];
        let old = SchemaDefinition { references: reference(1), ..avro("{}") };
        let new = SchemaDefinition { references: reference(2), schema_type: SchemaType::Json, ..avro("{}") };
        let expected = [
            "The type changes from AVRO to JSON.",
            "Reference removed: Money, version 1 of money",
            "Reference added: Money, version 2 of money",
        ];
        assert_eq!(Listing::compare(&old, &new).changes, expected);
    }

    #[test]
    fn differences_turn_the_old_text_into_the_new_one() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..500 {
            let old: Vec<_> =
                (0..random.random_range(0..60)).map(|_| random.random_range(0..9u8).to_string()).collect();
            let mut new = old.clone();
            for _ in 0..random.random_range(0..4) {
                let start = random.random_range(0..=new.len());
                let end = random.random_range(start..=new.len().min(start + 2));
                new.splice(start..end, (0..random.random_range(0..3u8)).map(|number| number.to_string()));
            }
            let lines = changed_lines(&old.join("\n"), &new.join("\n"));
            assert_eq!(lines.is_empty(), old == new);
            let mut rest = old.iter().cloned();
            let mut patched = Vec::new();
            for line in &lines {
                match line.mark {
                    Mark::Same => patched.extend(rest.next().filter(|text| *text == line.rest)),
                    Mark::Removed => assert_eq!(rest.next().as_ref(), Some(&line.rest)),
                    Mark::Added => patched.push(line.rest.clone()),
                    Mark::Omitted => {
                        let count = line.rest.rsplit(' ').next().and_then(|count| count.parse().ok());
                        patched.extend(rest.by_ref().take(count.expect("a number")));
                    }
                }
            }
            assert!(lines.is_empty() || patched == new && rest.next().is_none(), "{old:?} {new:?}");
        }
    }

    #[test]
    fn long_texts_are_cut_and_say_so() {
        let listing = Listing::of(&avro(&format!("[{}1]", "1,".repeat(SHOWN_SCHEMA_LINES))));
        assert_eq!((listing.lines.len(), listing.is_cut), (SHOWN_SCHEMA_LINES, true));
        let long = |last: &str| avro(&("x".repeat(SHOWN_SCHEMA_BYTES) + last));
        let page = Listing::compare(&long("a"), &long("b")).render().expect("rendered");
        assert!(page.contains("only their first parts are compared") && !page.contains("are the same"), "{page}");
    }
}
