//! The page of one record, and its downloads. Key and value are each shown as a JSON tree, raw and in hex.

use askama::Template;
use askama::filters::HtmlSafe;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_log::records::RecordView;
use serde_json::{Value, json};

use super::{decoder_fields, decoders, is_recreated, leader, partition_field, record_link, scan, transaction_label};
use crate::PageError;
use crate::context::PageContext;
use crate::limits::{SHOWN_HEADER_BYTES, SHOWN_HEADERS, SHOWN_HEX_BYTES, SHOWN_TEXT_BYTES, WHOLE_RECORD_BYTES};
use crate::pages::Page;
use crate::queries::Query;
use crate::queries::records::json::{LineKind, Tree, TreeLine, tree};
use crate::queries::records::{
    Content, Format, Lookup, LookupResult, Part, Scan, ScanStart, Shortened, Shown, Side, StoredRecord, shortened,
    with_schemas,
};
use crate::render::{self, link};
use crate::view::{Action, Reply, View};

const HEX_ROW_BYTES: usize = 16;

#[derive(Template)]
#[template(path = "record.html")]
pub(super) struct RecordDetail {
    /// Distinguishes the controls of the records on a page.
    id: String,
    timestamp: i64,
    time: String,
    transaction_label: Option<&'static str>,
    note: Option<String>,
    parts: Vec<PartView>,
    /// The name and the value of each header.
    headers: Vec<[Shown; 2]>,
    header_count: usize,
    links: Vec<RecordLink>,
}

impl HtmlSafe for RecordDetail {}

struct RecordLink {
    label: &'static str,
    url: String,
}

#[derive(Template)]
#[template(source = r#"<div class="card">{{ record }}</div>"#, ext = "html")]
struct RecordPage {
    record: RecordDetail,
}

/// A key or value, with each of the views that fit its content.
#[derive(Default)]
struct PartView {
    name: &'static str,
    format: Format,
    size: String,
    /// The integer that data of 4 or 8 bytes may stand for.
    number: Option<i64>,
    /// Why the data could not be decoded.
    problem: Option<String>,
    /// The lines of the JSON tree. Empty for other content.
    tree: Vec<TreeLine>,
    raw: Option<String>,
    hex: Option<Hex>,
    is_cut: bool,
}

/// The hex view has three columns, so that a selection has only digits or only text.
struct Hex {
    positions: String,
    digits: String,
    text: String,
    is_cut: bool,
}

impl Hex {
    fn new(bytes: &[u8]) -> Self {
        let mut positions = Vec::new();
        let mut digits = Vec::new();
        let mut text = Vec::new();
        let shown = &bytes[..bytes.len().min(SHOWN_HEX_BYTES)];
        for (index, row) in shown.chunks(HEX_ROW_BYTES).enumerate() {
            positions.push(format!("{:04x}", index * HEX_ROW_BYTES));
            digits.push(Content::Binary(row).whole_line());
            text.push(row.iter().copied().map(printable).collect::<String>());
        }

        Self {
            positions: positions.join("\n"),
            digits: digits.join("\n"),
            text: text.join("\n"),
            is_cut: bytes.len() > SHOWN_HEX_BYTES,
        }
    }
}

fn printable(byte: u8) -> char {
    if (b' '..=b'~').contains(&byte) { char::from(byte) } else { '·' }
}

/// The text of a part's raw view. Null and binary data have no such view.
fn raw_text(content: Content<'_>, is_decoded: bool) -> Option<Shortened> {
    match content {
        Content::Null | Content::Binary(_) => None,
        // Decoded data has no stored text, so its raw view is the JSON in one line.
        Content::Json(_) if is_decoded => {
            let line = content.line(SHOWN_TEXT_BYTES);
            Some(Shortened { text: line.text, is_cut: line.is_cut })
        }
        Content::Json(text) | Content::Text(text) => Some(shortened([text], SHOWN_TEXT_BYTES)),
    }
}

impl PartView {
    fn new(side: Side, part: Part<'_>) -> Self {
        let content = part.content();
        let json_tree = match content {
            Content::Json(json) => tree(json, SHOWN_TEXT_BYTES),
            Content::Null | Content::Text(_) | Content::Binary(_) => Tree::default(),
        };
        let raw = raw_text(content, part.decoded.is_some());
        let is_raw_cut = raw.as_ref().is_some_and(|raw| raw.is_cut);

        Self {
            name: side.name(),
            format: part.decoded.as_ref().map_or(content.format(), |decoded| decoded.format.clone()),
            size: part.stored.map_or_else(String::new, |stored| render::bytes(stored.len() as f64)),
            // The number is also shown beside text and decoded data, because a number may happen to look like those.
            number: part.stored.and_then(|stored| Content::Binary(stored).number()),
            problem: part.problem.clone(),
            hex: part.stored.filter(|stored| !stored.is_empty()).map(Hex::new),
            tree: json_tree.lines,
            raw: raw.map(|raw| raw.text),
            is_cut: json_tree.is_cut || is_raw_cut,
        }
    }

    /// A part with only a raw view, from the text that a scan has returned.
    fn from_scan(side: Side, shown: Shown) -> Self {
        let Shown { format, text, is_cut, number } = shown;
        Self { name: side.name(), number, format, raw: Some(text), is_cut, ..Self::default() }
    }

    /// The names of the views that this key or value has. The first one is shown.
    fn views(&self) -> Vec<&'static str> {
        let mut views = Vec::new();
        if !self.tree.is_empty() {
            views.push("tree");
        }
        if self.raw.is_some() {
            views.push("raw");
        }
        if self.hex.is_some() {
            views.push("hex");
        }
        views
    }
}

impl TreeLine {
    fn class(&self) -> &'static str {
        match self.kind {
            LineKind::Open => "open",
            LineKind::Close => "close",
            LineKind::String => "string",
            LineKind::Number => "digits",
            LineKind::Constant => "constant",
        }
    }
}

/// The record that the fields `topic`, `partition` and `offset` name.
pub(super) struct RequestedRecord {
    pub(super) topic: std::sync::Arc<Topic>,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

impl RequestedRecord {
    pub(super) fn of(context: &PageContext) -> Result<Self, PageError> {
        let topic = context.topic(Operation::Read)?;
        if is_recreated(&context.request, &topic) {
            return Err(PageError::new(404, "The record is gone, because its topic was deleted and created again."));
        }
        let partition = partition_field(&context.request, "partition", &topic)?;
        let offset = context.request.number("offset")?;
        if let Some(partition) = partition
            && let Some(offset) = offset
        {
            return Ok(Self { topic, partition, offset });
        }
        Err(PageError::invalid("The link needs a partition and an offset."))
    }

    fn missing(&self) -> PageError {
        let Self { partition, offset, .. } = self;
        PageError::new(
            404,
            format!("Partition {partition} has no record at offset {offset}. It may have been deleted."),
        )
    }

    fn link(&self, path: &str) -> String {
        record_link(path, self.topic.name.as_str(), self.partition, self.offset)
    }

    /// Asks the leader for the whole record. Returns `None` if it is too large for that.
    async fn find(&self, context: &PageContext) -> Result<Option<StoredRecord>, PageError> {
        let lookup = Lookup { topic: self.topic.name.to_string(), partition: self.partition, offset: self.offset };
        let query = Query::Record(lookup);
        match context.ask(leader(context, &self.topic, self.partition)?, &query).await? {
            LookupResult::Found(stored) => Ok(Some(stored)),
            LookupResult::Missing => Err(self.missing()),
            LookupResult::TooLarge => Ok(None),
        }
    }

    /// Returns the whole record, and fails if it is too large.
    pub(super) async fn whole(&self, context: &PageContext) -> Result<StoredRecord, PageError> {
        self.find(context).await?.ok_or_else(|| PageError::invalid(too_large("Read it with lockgate consume.")))
    }

    /// Decodes a record for its page. The caller adds the links.
    pub(super) async fn show(&self, context: &PageContext, stored: StoredRecord) -> Result<RecordDetail, PageError> {
        let topic = self.topic.name.to_string();
        let id = format!("{}-{}", self.partition, self.offset);
        let decoders = decoders(&context.request);

        with_schemas(&context.console, &context.access, async move |mut schemas| {
            let view = stored.record.view();
            let mut parts = Vec::new();
            for side in [Side::Key, Side::Value] {
                parts.push(PartView::new(side, schemas.decode(&topic, side, decoders, &view).await));
            }

            let mut headers = Vec::new();
            for (name, value) in view.each_header().take(SHOWN_HEADERS) {
                let shown_name = Content::of(Some(name)).line(SHOWN_HEADER_BYTES);
                let shown_value = Content::of(value).line(SHOWN_HEADER_BYTES);
                headers.push([shown_name, shown_value]);
            }

            RecordDetail {
                id,
                timestamp: stored.timestamp,
                time: render::time(stored.timestamp),
                transaction_label: stored.transaction.map(transaction_label),
                note: None,
                parts,
                headers,
                header_count: view.each_header().count(),
                links: Vec::new(),
            }
        })
        .await
    }

    /// Decodes a record, and adds the links to download it, send it again and delete its key.
    async fn show_with_links(&self, context: &PageContext, stored: StoredRecord) -> Result<RecordDetail, PageError> {
        let has_key = stored.record.view().key.is_some();
        let has_value = stored.record.view().value.is_some();
        let mut record = self.show(context, stored).await?;

        let downloads = [
            ("Download value", "value", has_value),
            ("Download key", "key", has_key),
            ("Download headers", "headers", record.header_count > 0),
        ];
        for (label, part, exists) in downloads {
            if exists {
                record.links.push(RecordLink { label, url: format!("{}&part={part}", self.link("download")) });
            }
        }

        let decoder_query = decoder_fields(&context.request);
        if context.access.allows_any(Operation::Write, ResourceType::Topic) {
            record.links.push(RecordLink { label: "Send again", url: self.link("resend") + &decoder_query });
        }
        if has_key && has_value && context.may_write(self.topic.name.as_str()) {
            record.links.push(RecordLink { label: "Delete this key", url: self.link("delete-key") + &decoder_query });
        }
        Ok(record)
    }

    /// Shows the start of a record that is too large to be sent as a whole.
    async fn show_start(&self, context: &PageContext) -> Result<RecordDetail, PageError> {
        let from_offset = Scan::new(&self.topic, self.partition, ScanStart::From(self.offset));
        let one_record = Scan { limit: Some(1), as_lines: false, ..from_offset };
        let first_record = scan(context, &self.topic, one_record).await?.records.pop_front();
        let record = first_record.filter(|record| record.offset == self.offset).ok_or_else(|| self.missing())?;

        Ok(RecordDetail {
            id: format!("{}-{}", self.partition, self.offset),
            timestamp: record.timestamp,
            time: render::time(record.timestamp),
            transaction_label: record.transaction.map(transaction_label),
            note: Some(too_large("The console shows only its text; lockgate consume reads all of it.")),
            parts: vec![PartView::from_scan(Side::Key, record.key), PartView::from_scan(Side::Value, record.value)],
            headers: record.headers,
            header_count: record.header_count,
            links: Vec::new(),
        })
    }
}

fn too_large(advice: &str) -> String {
    format!("The record has more than {} MiB. {advice}", WHOLE_RECORD_BYTES >> 20)
}

pub(in crate::pages) async fn record(context: &PageContext) -> Page {
    let source = RequestedRecord::of(context)?;
    let decoder_query = decoder_fields(&context.request);
    let mut record = match source.find(context).await? {
        Some(stored) => source.show_with_links(context, stored).await?,
        None => source.show_start(context).await?,
    };

    // The script asks for a fragment to show the record inside the list.
    if !context.request.field("fragment").is_empty() {
        record.links.push(RecordLink { label: "Own page", url: source.link("record") + &decoder_query });
        return Ok(Reply::fragment(&record));
    }

    let name = source.topic.name.as_str();
    let title = format!("{name}, partition {}, offset {}", source.partition, source.offset);
    let all = Action::new("All records", link("records", [("topic", name)]) + &decoder_query);
    Ok(View::new(title, &RecordPage { record }).action(all).into())
}

pub(in crate::pages) async fn download(context: &PageContext) -> Page {
    let source = RequestedRecord::of(context)?;
    let stored = source.whole(context).await?;
    let part = context.request.field("part");
    let name = format!("{}-{}-{}-{part}", source.topic.name.as_str(), source.partition, source.offset);

    let bytes = match part {
        "key" => stored.record.view().key,
        "value" => stored.record.view().value,
        "headers" => {
            let task = tokio::task::spawn_blocking(move || header_lines(&stored.record.view(), WHOLE_RECORD_BYTES));
            let lines_result = task.await.map_err(PageError::unavailable)?;
            return Ok(Reply::file(name + ".jsonl", lines_result?));
        }
        _ => return Err(PageError::invalid("The part must be key, value or headers.")),
    };
    let bytes = bytes.ok_or_else(|| PageError::new(404, format!("The record's {part} is null.")))?;
    Ok(Reply::file(name + ".bin", bytes))
}

/// Writes the headers as lines of JSON, and fails beyond `max_bytes`.
/// A header of two bytes becomes a line of over twenty, so the record's size does not limit the text enough.
fn header_lines(record: &RecordView<'_>, max_bytes: usize) -> Result<String, PageError> {
    let mut lines = String::new();
    for (name, value) in record.each_header() {
        lines += &format!("{}\n", header_json(name, value));
        if lines.len() > max_bytes {
            let limit = max_bytes >> 20;
            return Err(PageError::invalid(format!(
                "The headers have more than {limit} MiB as JSON. Read them with lockgate consume."
            )));
        }
    }
    Ok(lines)
}

fn header_json(name: &[u8], value: Option<&[u8]>) -> Value {
    Value::from_iter([json_member("name", Some(name)), json_member("value", value)])
}

/// The name and value of a JSON member for these bytes. If they are not UTF-8, the member is `<field>_base64`.
fn json_member(field: &str, bytes: Option<&[u8]>) -> (String, Value) {
    let Some(bytes) = bytes else { return (field.to_owned(), Value::Null) };
    match str::from_utf8(bytes) {
        Ok(text) => (field.to_owned(), json!(text)),
        Err(_) => (format!("{field}_base64"), json!(BASE64_STANDARD.encode(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_log::owned_record::OwnedRecord;

    use super::*;

    #[test]
    fn download_of_headers_is_limited_by_its_text() {
        let record = OwnedRecord::new(None, None, &[(&b""[..], None); 100]);
        assert!(record.as_bytes().len() < 1_000);
        assert!(header_lines(&record.view(), 1_000).is_err());
        assert_eq!(header_lines(&record.view(), 10_000).ok(), Some("{\"name\":\"\",\"value\":null}\n".repeat(100)));
    }
}
