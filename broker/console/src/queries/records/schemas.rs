//! Decodes and encodes keys and values with the schemas that the user may read.

use std::sync::Arc;

use lockgate_auth::Access;
use lockgate_handlers::Services;
use lockgate_log::records::RecordView;
use lockgate_schema_formats::Schema;
use lockgate_schema_formats::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use lockgate_schema_registry::{RecordSchemas, Replica};
use tokio::runtime::Handle;

use super::text::{Content, Shown};
use crate::limits::{MAX_DECODED_BYTES, PAGE_TIME};
use crate::{Console, PageError};

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Key,
    Value,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The usual subject of its schema.
    pub(crate) fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// A key, a value, or a half of a header.
pub(crate) struct Part<'a> {
    pub(crate) stored: Option<&'a [u8]>,
    /// The JSON, and the name of the schema.
    pub(crate) decoded: Option<(String, String)>,
    /// Why it is not decoded, although its schema is known.
    pub(crate) problem: Option<String>,
}

impl<'a> Part<'a> {
    pub(crate) fn plain(stored: Option<&'a [u8]>) -> Self {
        Self { stored, decoded: None, problem: None }
    }

    pub(crate) fn content(&self) -> Content<'_> {
        self.decoded.as_ref().map_or_else(|| Content::of(self.stored), |(json, _)| Content::Json(json))
    }

    pub(super) fn show(&self, layout: impl FnOnce(Content<'_>) -> Shown) -> Shown {
        let shown = layout(self.content());
        Shown { format: self.decoded.as_ref().map_or(shown.format, |(_, schema)| schema.clone()), ..shown }
    }
}

pub(crate) struct Schemas {
    /// Present until the replica has caught up.
    catch_up: Option<(Arc<Replica>, Arc<Services>)>,
    parsed: RecordSchemas,
}

/// Runs work on records in a thread that may block, as one of the few that the console may have.
pub(crate) async fn with_schemas<T: Send + 'static>(
    console: &Console,
    access: &Access,
    work: impl AsyncFnOnce(Schemas) -> T + Send + 'static,
) -> Result<T, PageError> {
    let permit = console.scans.clone().acquire_owned().await;
    let schemas = Schemas {
        catch_up: Some((console.schemas.clone(), console.source()?.services())),
        parsed: RecordSchemas::new(console.schemas.clone(), access.clone()),
    };
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        Handle::current().block_on(work(schemas))
    });
    task.await.map_err(PageError::unavailable)
}

impl Schemas {
    pub(crate) async fn decode<'a>(&mut self, topic: &str, side: Side, record: &RecordView<'a>) -> Part<'a> {
        let (stored, header) = match side {
            Side::Key => (record.key, KEY_HEADER),
            Side::Value => (record.value, VALUE_HEADER),
        };
        let mut part = Part::plain(stored);
        let small = stored.filter(|data| data.len() <= MAX_DECODED_BYTES);
        if let Some((id, bytes)) = small.and_then(|data| framing::unframe(data, record.header(header)))
            && let Some(schema) = self.get(id, &side.subject(topic)).await
        {
            let number = if let SchemaId::Id(id) = id { format!(" {id}") } else { String::new() };
            let name = format!("{} schema{number}", schema.kind().name());
            match schema.decode_readable(&bytes) {
                Ok(json) => part.decoded = Some((json, name)),
                Err(error) => part.problem = Some(format!("The {} does not match the {name}: {error}", side.name())),
            }
        }
        part
    }

    pub(crate) async fn get(&mut self, id: SchemaId, subject: &str) -> Option<&Schema> {
        if let Some((replica, services)) = self.catch_up.take() {
            // Without the newest schemas, their records are shown as bytes.
            let _ = tokio::time::timeout(PAGE_TIME / 4, replica.catch_up(&services)).await;
        }
        self.parsed.get(id, subject).await
    }
}
