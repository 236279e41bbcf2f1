//! Producing a typed record.

use askama::Template;
use futures_util::FutureExt;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_client::typed;
use lockgate_log::owned_record::OwnedRecord;
use lockgate_schema_formats::Notation;
use lockgate_schema_formats::framing::{self, SchemaId};

use super::Delivery;
use crate::changes::{Change, PreviewFields, State, confirm, refuse_internal};
use crate::context::PageContext;
use crate::pages::Page;
use crate::pages::records::partitioning::choose_partition;
use crate::pages::schemas::{LATEST_VERSION, WITHOUT_DELETED};
use crate::pages::topic_head::TopicHead;
use crate::queries::records::{Side, with_schemas};
use crate::view::View;
use crate::{PageError, PageRequest};

#[derive(Template)]
#[template(path = "produce.html")]
struct ProduceForm<'a> {
    head: TopicHead,
    request: &'a PageRequest,
    subjects: Vec<SubjectField>,
    /// Whether the record was held back for a warning, which the user can override.
    has_warning: bool,
    preview_fields: PreviewFields,
}

struct SubjectField {
    side: &'static str,
    subject: String,
}

impl ProduceForm<'_> {
    /// The name of the Protobuf message that the user has entered for a side.
    fn message(&self, side: &str) -> &str {
        self.request.field(&format!("{side}_message"))
    }
}

pub(in crate::pages) async fn produce(context: &PageContext) -> Page {
    let topic = context.topic(Operation::Write)?;
    refuse_internal(&topic)?;

    let request = &context.request;
    let mut has_warning = false;
    let mut problem = None;
    if request.is_post {
        match confirm(context, prepare(context, &topic, &mut has_warning).boxed()).await {
            Ok(redirect) => return Ok(redirect),
            Err(error) => problem = Some(error.message),
        }
    }

    let name = topic.name.as_str();
    let mut subjects = Vec::new();
    for side in [Side::Key, Side::Value] {
        subjects.push(SubjectField { side: side.name(), subject: subject_in_form(context, name, side).await });
    }

    let head = TopicHead::new(context, &topic).await;
    let preview_fields = PreviewFields::new(context, &State::of_topic(&topic));
    let form = ProduceForm { head, request, subjects, has_warning, preview_fields };
    Ok(View::new(name, &form).problem(problem).into())
}

/// Sets `has_warning` if it fails only for a warning, despite which the user may post the form again.
async fn prepare<'a>(
    context: &'a PageContext,
    topic: &'a Topic,
    has_warning: &mut bool,
) -> Result<Change<'a>, PageError> {
    let ignores_warning = !context.request.field("despite_warning").is_empty();
    let TypedRecord { record, warning } = typed_record(context).await?;
    if !ignores_warning && let Some(warning) = warning {
        *has_warning = true;
        return Err(PageError::invalid(warning));
    }

    let former_partition = None;
    let partition = choose_partition(context, topic, record.view().key, former_partition).await?;
    let delivery = Delivery::new(topic, record, "produce-record", "Produce a record".to_owned())?;
    let apply = async move { delivery.send_to(context, partition).await };
    Ok(Change { state: State::of_topic(topic), apply: apply.boxed() })
}

/// The subject with which the form is filled. A posted form keeps its own. A new form suggests the usual subject if
/// that exists, and is otherwise empty.
async fn subject_in_form(context: &PageContext, topic: &str, side: Side) -> String {
    if context.request.is_post {
        return context.request.field(&format!("{}_schema", side.name())).to_owned();
    }

    let usual_subject = side.subject(topic);
    let exists = context.admin.schema_registry().versions(&usual_subject, WITHOUT_DELETED).await.is_ok();
    if exists { usual_subject } else { String::new() }
}

struct TypedRecord {
    record: OwnedRecord,
    /// Set if key or value would not be stored exactly as entered.
    warning: Option<String>,
}

async fn typed_record(context: &PageContext) -> Result<TypedRecord, PageError> {
    // Browsers send each line break as CR LF.
    let [key, value, headers] =
        ["key", "value", "headers"].map(|name| context.request.field(name).replace("\r\n", "\n"));
    let key = if key.is_empty() { None } else { Some(key) };
    let is_tombstone = !context.request.field("tombstone").is_empty();
    let value = if is_tombstone { None } else { Some(value) };

    let key = encoded(context, Side::Key, key).await?;
    let value = encoded(context, Side::Value, value).await?;

    let record = OwnedRecord::new(key.bytes.as_deref(), value.bytes.as_deref(), &parse_headers(&headers)?);
    Ok(TypedRecord { record, warning: key.warning.or(value.warning) })
}

/// A header's name, and its value unless that is null.
type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// Reads a `name: value` from each line that is not blank.
fn parse_headers(headers: &str) -> Result<Vec<Header<'_>>, PageError> {
    let mut pairs = Vec::new();
    for (index, line) in headers.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let Some((name, value)) = line.split_once(": ").or_else(|| line.split_once(':')) else {
            return Err(PageError::invalid(format!(
                "Line {} of the headers must be written as name: value.",
                index + 1
            )));
        };
        pairs.push((name.as_bytes(), Some(value.as_bytes())));
    }
    Ok(pairs)
}

struct EncodedPart {
    /// `None` for null.
    bytes: Option<Vec<u8>>,
    /// Set if the encoding does not keep exactly what was typed.
    warning: Option<String>,
}

/// Encodes a key or value with the latest schema of the subject that the form names, if it names one.
async fn encoded(context: &PageContext, side: Side, text: Option<String>) -> Result<EncodedPart, PageError> {
    let name = side.name();
    let registry = context.admin.schema_registry();
    let subject = typed::subject(&registry, context.request.field(&format!("{name}_schema"))).await.to_owned();
    let message = typed::name(context.request.field(&format!("{name}_message"))).to_owned();

    let Some(text) = text else { return Ok(EncodedPart { bytes: None, warning: None }) };
    if subject.is_empty() {
        return Ok(EncodedPart { bytes: Some(text.into_bytes()), warning: None });
    }

    let id = registry.version(&subject, LATEST_VERSION).await?.id;
    with_schemas(&context.console, &context.access, async move |mut schemas| {
        let Some(schema) = schemas.get(SchemaId::Id(id), &subject).await else {
            return Err(PageError::unavailable(format!("The schema {id} of {subject} cannot be loaded; try again.")));
        };
        let message = if message.is_empty() { None } else { Some(message.as_str()) };
        match schema.encode_text(&text, message, Notation::Logical) {
            Ok(encoded) => {
                let warning = encoded.warning.map(|warning| format!("In the {name}, {warning}."));
                let bytes_with_schema_id = framing::frame(id, &encoded.bytes);
                Ok(EncodedPart { bytes: Some(bytes_with_schema_id), warning })
            }
            Err(error) => {
                Err(PageError::invalid(format!("The {name} does not match the schema of {subject}: {error}")))
            }
        }
    })
    .await?
}
