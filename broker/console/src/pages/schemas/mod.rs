//! Subjects and their versions. The pages send requests of the registry's REST API as the user, so its ACLs apply.

pub(super) mod check;
mod listing;

use askama::Template;
use askama::filters::HtmlSafe;
use futures_util::{StreamExt, stream};
use lockgate_catalog::acl::Operation;
use lockgate_client::Error;
use lockgate_client::registry::{RegisteredSchema, optional};
use lockgate_schema_formats::SchemaReference;
use lockgate_schema_formats::framing::SchemaId;
use lockgate_schema_registry::SubjectAccess;
use lockgate_schema_registry::model::{Action as RegistryAction, ApiError, Permissions};

use self::listing::Listing;
use super::Page;
use crate::PageError;
use crate::context::PageContext;
use crate::limits::{CONCURRENT_SUBJECTS, LISTED_VERSIONS};
use crate::render::link;
use crate::view::{Action, Paging, Reply, Search, View};

// Arguments of the registry's client.
pub(super) const WITHOUT_DELETED: bool = false;
pub(super) const LATEST_VERSION: Option<i32> = None;

#[derive(Template)]
#[template(path = "schemas_off.html")]
struct RegistryOff;

#[derive(Template)]
#[template(path = "schemas.html")]
struct Subjects {
    search: Search,
    rows: Vec<SubjectRow>,
    paging: Paging,
}

struct SubjectRow {
    name: String,
    /// The latest version, or why it cannot be read: the subject may have been deleted since it was listed, or be an
    /// alias of one that the user may not read.
    latest: Result<Facts, String>,
}

struct Facts {
    kind: &'static str,
    version: i32,
    id: i32,
    /// The compatibility level. `None` if the user may read the version only because another schema refers to it.
    level: Option<&'static str>,
}

/// The tabs of a subject.
#[derive(Template)]
#[template(path = "schema_head.html")]
struct SubjectHead {
    subject: String,
    path: String,
    /// The topic that the subject is named after, if the user may describe it.
    topic: Option<String>,
}

impl HtmlSafe for SubjectHead {}

/// A field that selects a version.
#[derive(Template)]
#[template(path = "schema_versions.html")]
struct VersionField {
    label: &'static str,
    name: &'static str,
    newest_first: Vec<i32>,
    selected: i32,
}

impl HtmlSafe for VersionField {}

#[derive(Template)]
#[template(path = "schema.html")]
struct VersionPage {
    subject: String,
    /// The tabs and the choice of versions. `None` if this version is deleted, or the user may not list the versions.
    head: Option<(SubjectHead, VersionField)>,
    facts: Facts,
    /// The subject's latest version, unless the page shows that one.
    latest: Option<i32>,
    previous: Option<i32>,
    references: Vec<SchemaReference>,
    listing: Listing,
}

#[derive(Template)]
#[template(path = "schema_diff.html")]
struct DifferencesPage {
    head: SubjectHead,
    from: VersionField,
    to: VersionField,
    /// None if the subject has one version.
    listing: Option<Listing>,
}

impl SubjectHead {
    fn new(context: &PageContext, subject: &str) -> Self {
        let topic = subject.strip_suffix("-key").or(subject.strip_suffix("-value"));
        let topic = topic
            .filter(|topic| {
                context.access.image().topic(topic).is_some() && context.may_on_topic(Operation::Describe, topic)
            })
            .map(str::to_owned);
        Self { subject: subject.to_owned(), path: context.request.path.clone(), topic }
    }
}

impl VersionField {
    fn is_selected(&self, version: &i32) -> bool {
        *version == self.selected
    }

    /// `versions` are in ascending order.
    fn new(label: &'static str, name: &'static str, versions: &[i32], selected: i32) -> Self {
        let mut newest_first: Vec<_> = versions.iter().rev().take(LISTED_VERSIONS).copied().collect();
        // The selected version is offered even if it is too old for the list.
        if !newest_first.contains(&selected) {
            newest_first.push(selected);
        }
        Self { label, name, newest_first, selected }
    }
}

impl Facts {
    async fn of(context: &PageContext, schema: &RegisteredSchema) -> Result<Self, PageError> {
        let registry = context.admin.schema_registry();
        let level = if may_describe(context, &schema.subject) {
            Some(registry.effective_compatibility(&schema.subject).await.map_err(refusal)?.name())
        } else {
            None
        };
        Ok(Self { kind: schema.definition.schema_type.name(), version: schema.version, id: schema.id, level })
    }
}

/// The page that says that the registry is off, or `None` if it is on.
fn page_without_registry(context: &PageContext) -> Option<Reply> {
    if context.services.config.schema_registry.enabled {
        return None;
    }
    Some(View::new("Schemas", &RegistryOff).into())
}

/// Whether the user may describe the subject. The registry enforces this itself. Pages check it only to skip requests
/// that would be denied, which would fill the audit log with denials that the user has not caused.
fn may_describe(context: &PageContext, subject: &str) -> bool {
    SubjectAccess(&context.access).allows(RegistryAction::Read, subject)
}

/// Converts a client error for the page. An error of the registry keeps its HTTP status.
fn refusal(error: Error) -> PageError {
    match error {
        Error::Registry(error) => PageError::new(ApiError::new(error.error_code, "").status(), error.message),
        error => error.into(),
    }
}

fn version_before(versions: &[i32], version: i32) -> Option<i32> {
    versions.iter().copied().rfind(|other| *other < version)
}

/// The schema that the request names: by the field `id`, or else by `subject` and `version` (default: the latest).
async fn requested_version(context: &PageContext) -> Result<RegisteredSchema, PageError> {
    let registry = context.admin.schema_registry();
    let subject = context.request.field("subject");
    let found = match context.request.number("id")? {
        Some(id) => registry.by_id(SchemaId::Id(id), subject).await,
        None => registry.version(subject, context.request.number("version")?).await,
    };
    found.map_err(refusal)
}

pub(super) async fn list(context: &PageContext) -> Page {
    if let Some(page) = page_without_registry(context) {
        return Ok(page);
    }

    let mut names = context.admin.schema_registry().subjects(WITHOUT_DELETED).await.map_err(refusal)?;
    names.retain(|name| context.matches(name));
    let (names, paging) = context.page_of(&names)?;

    let rows: Vec<_> = names.iter().map(|name| subject_row(context, name.clone())).collect();
    let rows = stream::iter(rows).buffered(CONCURRENT_SUBJECTS).collect().await;
    let view = View::new("Schemas", &Subjects { search: context.search(), rows, paging });
    Ok(view.action(Action::new("Check a schema", link("schema-check", []))).into())
}

async fn subject_row(context: &PageContext, name: String) -> SubjectRow {
    let latest = match context.admin.schema_registry().version(&name, LATEST_VERSION).await {
        Ok(schema) => Facts::of(context, &schema).await,
        Err(error) => Err(refusal(error)),
    };
    SubjectRow { name, latest: latest.map_err(|error| error.message) }
}

pub(super) async fn version(context: &PageContext) -> Page {
    if let Some(page) = page_without_registry(context) {
        return Ok(page);
    }

    let schema = requested_version(context).await?;
    let subject = schema.subject.clone();
    let facts = Facts::of(context, &schema).await?;
    let mut versions = Vec::new();
    if may_describe(context, &subject) {
        // The subject may not exist any more, because a look-up by id also finds the schemas of deleted subjects.
        let listed = context.admin.schema_registry().versions(&subject, WITHOUT_DELETED).await;
        versions = optional(listed).map_err(refusal)?.unwrap_or_default();
    }
    let is_listed = versions.contains(&schema.version);

    let mut notes = Vec::new();
    let is_readable_only_as_reference = facts.level.is_none();
    if is_readable_only_as_reference {
        notes.push("You may read this version because a schema that you may read refers to it.".to_owned());
    } else if !is_listed {
        notes.push("This version is deleted. Records with its id can still be decoded.".to_owned());
    }
    if context.request.field("id").is_empty() && context.request.field("subject") != subject {
        notes.push("The name in the link is an alias of this subject.".to_owned());
    }

    let field = VersionField::new("Version", "version", &versions, schema.version);
    let page = VersionPage {
        head: is_listed.then(|| (SubjectHead::new(context, &subject), field)),
        latest: versions.last().copied().filter(|latest| *latest != schema.version),
        previous: if is_listed { version_before(&versions, schema.version) } else { None },
        references: schema.qualified_references().collect(),
        listing: Listing::of(&schema.definition),
        subject,
        facts,
    };

    let id = schema.id.to_string();
    let download = link("schema-download", [("subject", page.subject.as_str()), ("id", id.as_str())]);
    Ok(View::new(&page.subject, &page).notes(notes).action(Action::new("Download", download)).into())
}

/// Downloads the text of a schema as it is stored.
pub(super) async fn download(context: &PageContext) -> Page {
    let RegisteredSchema { id, definition, .. } = requested_version(context).await?;
    Ok(Reply::file(format!("schema-{id}.{}", definition.schema_type.extension()), definition.schema))
}

/// Compares the versions `from` and `to`: by default the latest one and the one before it.
pub(super) async fn differences(context: &PageContext) -> Page {
    if let Some(page) = page_without_registry(context) {
        return Ok(page);
    }

    let registry = context.admin.schema_registry();
    let subject = context.request.field("subject");
    let versions = registry.versions(subject, WITHOUT_DELETED).await.map_err(refusal)?;
    let new = registry.version(subject, context.request.number("to")?).await.map_err(refusal)?;
    let from = context.request.number("from")?.or(version_before(&versions, new.version));
    let old = registry.version(subject, Some(from.unwrap_or(new.version))).await.map_err(refusal)?;

    let page = DifferencesPage {
        head: SubjectHead::new(context, &new.subject),
        from: VersionField::new("From version", "from", &versions, old.version),
        to: VersionField::new("To version", "to", &versions, new.version),
        listing: match versions.len() {
            1 => None,
            _ => Some(Listing::between(old.definition, new.definition).await?),
        },
    };
    Ok(View::new(new.subject, &page).into())
}

#[cfg(test)]
mod tests {
    use lockgate_client::registry::RegistryError;

    use super::*;

    #[test]
    fn field_has_the_newest_versions_and_the_selected_one() {
        assert_eq!(VersionField::new("", "", &[1, 3, 4], 3).newest_first, [4, 3, 1]);
        let versions: Vec<_> = (1..=LISTED_VERSIONS as i32 + 5).collect();
        let old_selected_version = 2;
        let options = VersionField::new("", "", &versions, old_selected_version).newest_first;
        assert_eq!(options[LISTED_VERSIONS - 1..], [6, old_selected_version]);
    }

    #[test]
    fn errors_of_the_registry_keep_their_status() {
        let status = |error_code| refusal(RegistryError { error_code, message: String::new() }.into()).status;
        assert_eq!([40301, 40402, 42201, 501].map(status), [403, 404, 422, 501]);
    }
}
