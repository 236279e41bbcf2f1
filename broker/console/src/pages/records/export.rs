//! The download of all results of a search, as lines for `lockgate produce --json-lines`.

use std::time::Instant;

use askama::Template;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;

use super::{link_with_fields, scan, search, search_fields, start, wanted_partitions};
use crate::context::PageContext;
use crate::limits::{DOWNLOAD_BYTES, DOWNLOAD_TIME};
use crate::pages::Page;
use crate::queries::records::ScanStart;
use crate::view::{Action, Reply, View};

#[derive(Template)]
#[template(
    source = r#"<p>Change <a href="{{ search }}">the search</a>, or read the topic with <code>lockgate consume --json</code>.</p>"#,
    ext = "html"
)]
struct Advice {
    search: String,
}

#[derive(Default)]
struct Export {
    lines: Vec<Line>,
    bytes: usize,
    uncommitted_count: usize,
}

/// One record in the file. Lines sort by partition, then by offset.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Line {
    partition: i32,
    offset: i64,
    json: String,
}

/// Downloads the results. If they are incomplete, a page says so first, because the file itself cannot.
pub(in crate::pages) async fn download(context: &PageContext) -> Page {
    let topic = context.topic(Operation::Read)?;
    let request = &context.request;
    let start = start(request, context.services.clock.now_ms())?;
    let deadline = Instant::now() + DOWNLOAD_TIME;

    let mut export = Export::default();
    let mut notes = Vec::new();
    for partition in wanted_partitions(request, &topic)? {
        if let Err(reason) = export.read(context, &topic, partition, start, deadline).await {
            let count = export.lines.len();
            let reason = reason.trim_end_matches('.');
            notes.push(format!("The file would end in partition {partition}, after {count} records: {reason}."));
            break;
        }
    }

    let is_complete = notes.is_empty();
    let name = format!("{}{}.jsonl", topic.name.as_str(), if is_complete { "" } else { "-incomplete" });
    if export.uncommitted_count > 0 {
        notes.push(format!(
            "Records of aborted or open transactions: {}. The file cannot mark them; read_committed leaves them out.",
            export.uncommitted_count
        ));
    }

    let has_accepted_notes = !request.field("anyway").is_empty();
    if !notes.is_empty() && !has_accepted_notes {
        let advice = Advice { search: link_with_fields("records", &search_fields(request)) };
        let anyway = Action::new("Download anyway", context.link_with("anyway", "1"));
        return Ok(View::new(format!("Download: {}", topic.name.as_str()), &advice).notes(notes).action(anyway).into());
    }

    // The oldest record comes first, also for a search backwards: the last record of a key has to stay the last one.
    export.lines.sort_unstable();
    Ok(Reply::file(name, export.lines.into_iter().map(|line| line.json).collect::<String>()))
}

impl Export {
    /// Adds the results of a partition. The error says why they are not complete.
    async fn read(
        &mut self,
        context: &PageContext,
        topic: &Topic,
        partition: i32,
        mut start: ScanStart,
        deadline: Instant,
    ) -> Result<(), String> {
        while Instant::now() < deadline {
            let mut search = search(&context.request, topic, partition, start);
            search.options.is_export = true;
            let result = scan(context, topic, search).await.map_err(|error| error.message)?;

            for record in result.records {
                // The leader sends no line for a record that exceeds the limit by itself.
                let json = match record.json_line {
                    Some(json) if self.bytes + json.len() <= DOWNLOAD_BYTES => json,
                    _ => return Err(format!("the results have more than {} MiB", DOWNLOAD_BYTES >> 20)),
                };
                self.bytes += json.len();
                if record.transaction.is_some() {
                    self.uncommitted_count += 1;
                }
                self.lines.push(Line { partition, offset: record.offset, json });
            }

            let Some(next) = result.next else { return Ok(()) };
            start = if start.is_backwards() { ScanStart::Before(next) } else { ScanStart::From(next) };
        }
        Err(format!("the search takes more than {} s", DOWNLOAD_TIME.as_secs()))
    }
}
