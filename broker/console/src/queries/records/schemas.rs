//! Decodes and encodes keys and values with the schemas that the user may read.

use std::sync::Arc;

use lockgate_auth::Access;
use lockgate_log::records::RecordView;
use lockgate_schema_formats::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use lockgate_schema_formats::{Schema, numbers};
use lockgate_schema_registry::{RecordSchemas, Replica};
use lockgate_services::Services;
use tokio::runtime::Handle;

use super::decoder::{Decoder, Decoders};
use super::text::{Content, Format, Shown};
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

    /// The usual subject for the schema of a topic's keys or values.
    pub(crate) fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// A record's key or value, or the name or value of one of its headers.
pub(crate) struct Part<'a> {
    /// The bytes in the log. `None` for null.
    pub(crate) stored: Option<&'a [u8]>,
    pub(crate) decoded: Option<Decoded>,
    /// Why it is not decoded, although its schema is known or a decoder is chosen.
    pub(crate) problem: Option<String>,
    /// Whether the bytes are shown in hex even if they are text.
    pub(super) is_hex: bool,
}

pub(crate) struct Decoded {
    pub(crate) json: String,
    pub(crate) format: Format,
}

impl<'a> Part<'a> {
    pub(crate) fn plain(stored: Option<&'a [u8]>) -> Self {
        Self { stored, decoded: None, problem: None, is_hex: false }
    }

    pub(crate) fn content(&self) -> Content<'_> {
        if let Some(decoded) = &self.decoded {
            return Content::Json(&decoded.json);
        }
        match self.stored {
            Some(bytes) if self.is_hex => Content::Binary(bytes),
            stored => Content::of(stored),
        }
    }

    /// Formats the content with `layout`. Decoded data is labelled with its schema or decoder.
    pub(super) fn show(&self, layout: impl FnOnce(Content<'_>) -> Shown) -> Shown {
        let mut shown = layout(self.content());
        if let Some(decoded) = &self.decoded {
            shown.format = decoded.format.clone();
        }
        shown
    }
}

/// The schemas that one user may read, from this broker's replica of the registry.
pub(crate) struct Schemas {
    /// The first look-up takes this, and brings the replica up to date with it.
    catch_up: Option<CatchUp>,
    parsed: RecordSchemas,
}

struct CatchUp {
    replica: Arc<Replica>,
    services: Arc<Services>,
}

/// Runs `work` on a blocking thread, with the user's schemas. A semaphore limits how many such threads run at once.
pub(crate) async fn with_schemas<T: Send + 'static>(
    console: &Console,
    access: &Access,
    work: impl AsyncFnOnce(Schemas) -> T + Send + 'static,
) -> Result<T, PageError> {
    let permit = console.scan_permits.clone().acquire_owned().await;
    let schemas = Schemas {
        catch_up: Some(CatchUp { replica: console.schemas.clone(), services: console.source()?.services() }),
        parsed: RecordSchemas::new(console.schemas.clone(), access.clone()),
    };
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        Handle::current().block_on(work(schemas))
    });
    task.await.map_err(PageError::unavailable)
}

impl Schemas {
    /// Decodes a record's key or value with the chosen decoder, or with the schema whose id it carries. Data without
    /// an id, or whose schema is not available to the user, stays undecoded.
    pub(crate) async fn decode<'a>(
        &mut self,
        topic: &str,
        side: Side,
        decoders: Decoders,
        record: &RecordView<'a>,
    ) -> Part<'a> {
        let (stored, header_name) = match side {
            Side::Key => (record.key, KEY_HEADER),
            Side::Value => (record.value, VALUE_HEADER),
        };
        let decoder = match side {
            Side::Key => decoders.key,
            Side::Value => decoders.value,
        };

        match stored {
            Some(data) if matches!(decoder, Decoder::Auto | Decoder::Schema) && data.len() <= MAX_DECODED_BYTES => {
                self.decode_with_schema(topic, side, decoder, data, record.header(header_name)).await
            }
            _ => decoder.apply(side, stored),
        }
    }

    /// Decodes `data` with the schema whose id is in `id_header`, or else at the start of `data`.
    async fn decode_with_schema<'a>(
        &mut self,
        topic: &str,
        side: Side,
        decoder: Decoder,
        data: &'a [u8],
        id_header: Option<&[u8]>,
    ) -> Part<'a> {
        let mut part = Part::plain(Some(data));
        let subject = side.subject(topic);
        let Some((id, payload)) = framing::unframe(data, id_header) else { return part };
        let Some(schema) = self.get(id, &subject).await else { return part };
        let id_suffix = if let SchemaId::Id(id) = id { format!(" {id}") } else { String::new() };
        let label = format!("{} schema{id_suffix}", schema.kind().name());
        let decoded = schema.decode_readable(&payload);

        // A number of 8 bytes can happen to begin with the id of another subject's schema.
        let may_be_number = decoder == Decoder::Auto && numbers::framed_lookalike(data, id_header).is_some();
        let is_number = may_be_number && !self.parsed.belongs_to(id, &subject);
        match decoded {
            Ok(_) if is_number => {
                let advice = "Choose the decoder \"schema\" in the list to use it";
                part.problem =
                    Some(format!("These 8 bytes also fit the {label}, which is not in {subject}. {advice}."));
            }
            // A number is not expected to match the schema, so the error is not reported.
            Err(_) if is_number => {}
            Ok(json) => part.decoded = Some(Decoded { json, format: Format::Schema { label } }),
            Err(error) => part.problem = Some(format!("The {} does not match the {label}: {error}", side.name())),
        }
        part
    }

    /// Looks up a schema. The first call lets the local replica of the registry catch up.
    pub(crate) async fn get(&mut self, id: SchemaId, subject: &str) -> Option<&Schema> {
        let pending_catch_up = self.catch_up.take();
        if let Some(CatchUp { replica, services }) = pending_catch_up {
            // Most of the page's time is left for reading records. If the replica fails to catch up, records whose
            // schemas it lacks are shown as bytes.
            let _ = tokio::time::timeout(PAGE_TIME / 4, replica.catch_up(&services)).await;
        }
        self.parsed.get(id, subject).await
    }
}
