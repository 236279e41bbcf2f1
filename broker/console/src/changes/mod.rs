//! Changes to the cluster. Each has three steps: a form, a preview, and a POST that confirms it. The preview also shows
//! the command and the Terraform resource that would make the same change.
//!
//! Each [`ChangeKind`] has a function that turns the form's fields into a [`Plan`]. The preview only shows that plan.
//! The POST makes the plan again, and [`confirm`] decides whether its [`Apply`] future is awaited. So a plan checks all that
//! the brokers would refuse.

mod access;
mod confirmation;
mod groups;
mod offsets;
mod tokens;
mod topics;

use askama::Template;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_client::admin::OffsetMove;
use lockgate_client::typed;
use lockgate_common::display::shell_quoted;
use lockgate_common::hcl::{HclBlock, HclExpression, labels};

use super::context::{PageContext, all_succeeded};
use super::pages::Page;
use super::render::link;
use super::view::View;
use super::{PageError, PageRequest};
pub(super) use access::{acl_removal_link, quota_link};
pub(super) use confirmation::{Change, PreviewFields, State, confirm, outdated};
use offsets::MovedOffsets;
pub(super) use offsets::partitions_of;
pub(super) use tokens::Tokens;
pub(super) use topics::{may_lose_records, refuse_internal};

/// The field in which the user confirms a deletion, by typing the name of the topic, group or principal.
const TYPED_NAME_FIELD: &str = "typed_name";

struct ChangeKind {
    name: &'static str,
    title: &'static str,
    fields: &'static [FormField],
    plan: for<'a> fn(&'a PageContext) -> BoxFuture<'a, Result<Plan<'a>, PageError>>,
}

struct FormField {
    name: &'static str,
    label: &'static str,
    /// A text field has none.
    choices: &'static [&'static str],
}

impl FormField {
    const fn text(name: &'static str, label: &'static str) -> Self {
        Self { name, label, choices: &[] }
    }

    const fn choice(name: &'static str, label: &'static str, choices: &'static [&'static str]) -> Self {
        Self { name, label, choices }
    }
}

/// A change that has not happened yet.
struct Plan<'a> {
    summary: String,
    /// Arguments of `lockgate`.
    command: Vec<String>,
    terraform: String,
    details: Details,
    /// What must still be as in the preview.
    state: State,
    result_link: String,
    /// The future that makes the change. Only a POST awaits it.
    apply: Apply<'a>,
}

enum Apply<'a> {
    /// The change succeeds or fails as a whole, and the plan's summary says what was done.
    Whole(BoxFuture<'a, Result<(), PageError>>),
    /// Each partition succeeds or fails by itself.
    ByPartition(BoxFuture<'a, Result<MovedOffsets, PageError>>),
}

impl<'a> Apply<'a> {
    /// A change that consists of one admin request, and fails if any item of that request fails.
    fn request<K, T, R>(request: impl Future<Output = lockgate_client::Result<R>> + Send + 'a) -> Self
    where
        R: IntoIterator<Item = (K, lockgate_client::Result<T>)>,
    {
        Self::Whole(Box::pin(async move {
            all_succeeded(request.await?)?;
            Ok(())
        }))
    }
}

/// The parts of a preview that only some changes have.
#[derive(Default)]
struct Details {
    is_irreversible: bool,
    name_to_type: Option<String>,
    warnings: Vec<String>,
    moves: Vec<OffsetMove>,
    /// Fields with the previewed values that the POST applies.
    hidden_fields: Vec<(&'static str, String)>,
    needs_password: bool,
}

#[derive(Template)]
#[template(path = "change.html")]
struct Form<'a> {
    kind: &'static str,
    fields: Vec<Field<'a>>,
    plan: Option<Preview>,
}

struct Field<'a> {
    name: &'static str,
    label: &'static str,
    choices: Vec<Choice>,
    value: &'a str,
}

struct Choice {
    name: &'static str,
    is_selected: bool,
}

struct Preview {
    summary: String,
    command: String,
    terraform: String,
    details: Details,
    preview_fields: PreviewFields,
    form_link: String,
}

fn kind_of(request: &PageRequest) -> Result<&'static ChangeKind, PageError> {
    let mut kinds = [topics::KINDS, groups::KINDS, access::KINDS].into_iter().flatten();
    kinds
        .find(|kind| kind.name == request.field("kind"))
        .ok_or_else(|| PageError::new(404, "The console has no such change."))
}

/// Shows the form of a change, or its preview if there is a `plan`.
fn form_view(context: &PageContext, kind: &ChangeKind, plan: Option<Plan<'_>>) -> View {
    let mut fields = Vec::new();
    for &FormField { name, label, choices } in kind.fields {
        let value = context.request.field(name);
        let choices = choices.iter().map(|&name| Choice { name, is_selected: name == value }).collect();
        fields.push(Field { name, label, choices, value });
    }

    let plan = plan.map(|Plan { summary, command, terraform, details, state, .. }| {
        let command = command.iter().fold("lockgate".to_owned(), |line, word| line + " " + &shell_quoted(word));
        let form_link =
            link("change", fields.iter().map(|field| (field.name, field.value)).chain([("kind", kind.name)]));
        Preview { summary, command, terraform, details, preview_fields: PreviewFields::new(context, &state), form_link }
    });

    View::new(kind.title, &Form { kind: kind.name, fields, plan })
}

pub(super) async fn form(context: &PageContext) -> Page {
    let kind = kind_of(&context.request)?;
    if context.request.field("preview").is_empty() {
        return Ok(form_view(context, kind, None).into());
    }

    let view = match (kind.plan)(context).await {
        Ok(plan) => form_view(context, kind, Some(plan)),
        Err(error) => form_view(context, kind, None).problem(Some(error.message)),
    };
    Ok(view.into())
}

pub(super) async fn apply(context: &PageContext) -> Page {
    let kind = kind_of(&context.request)?;
    let refusal = match confirm(context, prepare(context, kind).boxed()).await {
        Ok(redirect) => return Ok(redirect),
        Err(refusal) => refusal,
    };

    // The values stay: in a new preview if they are still valid, and otherwise in the form.
    let plan = match (kind.plan)(context).await {
        Ok(plan) => Some(plan),
        Err(error) if error.status == 403 => return Err(error),
        Err(_) => None,
    };
    Ok(form_view(context, kind, plan).problem(Some(refusal.message)).into())
}

async fn prepare<'a>(context: &'a PageContext, kind: &'static ChangeKind) -> Result<Change<'a>, PageError> {
    let Plan { summary, details, state, result_link, apply, .. } = (kind.plan)(context).await?;
    if let Some(name) = &details.name_to_type
        && typed::name(context.request.field(TYPED_NAME_FIELD)) != typed::name(name)
    {
        return Err(PageError::invalid(format!("Nothing was changed, because the typed name is not {name}.")));
    }

    let audit = move |entry: &str| context.services.audit().log_change(context.access.session(), kind.name, entry);
    let apply = async move {
        match apply {
            Apply::Whole(change) => {
                change.await?;
                audit(&summary);
            }
            Apply::ByPartition(change) => {
                let moved_offsets = change.await?;
                // The partitions that were changed are audited even if others have failed.
                for entry in moved_offsets.audit_entries() {
                    audit(&entry);
                }
                moved_offsets.into_result()?;
            }
        }
        Ok(result_link)
    };
    Ok(Change { state, apply: apply.boxed() })
}

/// The value of a field without pasted spaces. It must not be empty.
fn required<'a>(context: &'a PageContext, name: &str) -> Result<&'a str, PageError> {
    not_empty(typed::name(context.request.field(name)), name)
}

/// The value of a field exactly as it was sent. It must not be empty. Deletions use it, because the name without its spaces
/// is that of another object.
fn required_exactly<'a>(context: &'a PageContext, name: &str) -> Result<&'a str, PageError> {
    not_empty(context.request.field(name), name)
}

fn not_empty<'a>(value: &'a str, field: &str) -> Result<&'a str, PageError> {
    if value.is_empty() {
        return Err(PageError::invalid(format!("The field {field} is empty.")));
    }
    Ok(value)
}

/// A name for a summary. It is quoted if it has spaces that a page would not show.
fn visible(name: &str) -> String {
    if typed::name(name) == name { name.to_owned() } else { format!("{name:?}") }
}

fn command(words: &str, options: &[(&str, &str)], argument: &str) -> Vec<String> {
    let mut command = command_without_argument(words, options);
    // Without `--`, such a name would be read as an option.
    if argument.starts_with('-') {
        command.push("--".to_owned());
    }
    if !argument.is_empty() {
        command.push(argument.to_owned());
    }
    command
}

fn command_without_argument(words: &str, options: &[(&str, &str)]) -> Vec<String> {
    let mut command: Vec<_> = words.split_whitespace().map(str::to_owned).collect();
    command.extend(options.iter().map(|(name, value)| format!("--{name}={value}")));
    command
}

/// The text of a Terraform resource, with a label that is derived from `name`.
fn resource(kind: &str, name: &str, attributes: Vec<(&str, HclExpression)>) -> String {
    HclBlock::resource(kind, &labels(&[name.to_owned()])[0], attributes).to_string()
}

/// A Terraform value in quotes.
fn text(text: impl ToString) -> HclExpression {
    HclExpression::Text(text.to_string())
}

fn hcl_bare(value: impl ToString) -> HclExpression {
    HclExpression::Bare(value.to_string())
}
