//! Changes: a form, then a preview with the command and the Terraform resource that do the same, then a POST that confirms it.

mod access;
mod groups;
mod topics;

use futures_util::future::BoxFuture;
use lockgate_common::hcl::{HclBlock, HclExpression, labels};
use serde_json::{Value, json};

use super::context::PageContext;
use super::pages::Page;
use super::{PageError, PageRequest, PageResponse};
pub(super) use access::{acl_removal_link, quota_link};

/// A kind of change, with its form.
struct ChangeKind {
    name: &'static str,
    title: &'static str,
    /// Name, label, and choices separated by spaces.
    fields: &'static [(&'static str, &'static str, &'static str)],
    plan: for<'a> fn(&'a PageContext) -> BoxFuture<'a, Result<Plan<'a>, PageError>>,
}

/// A change that has not happened yet.
struct Plan<'a> {
    summary: String,
    /// Arguments of `lockgate`.
    command: Vec<String>,
    terraform: String,
    /// Further values of the template.
    details: Value,
    /// The page that shows the result.
    next: String,
    /// Only a POST awaits it.
    apply: BoxFuture<'a, Result<(), PageError>>,
}

fn kind_of(request: &PageRequest) -> Result<&'static ChangeKind, PageError> {
    let mut kinds = [topics::KINDS, groups::KINDS, access::KINDS].into_iter().flatten();
    kinds
        .find(|kind| kind.name == request.field("kind"))
        .ok_or_else(|| PageError::new(404, "The console has no such change."))
}

pub(super) async fn form(context: &PageContext) -> Page {
    let (request, kind) = (&context.request, kind_of(&context.request)?);
    let fields = kind.fields.iter().map(|(name, label, choices)| {
        json!({"name": name, "label": label, "choices": choices.split_whitespace().collect::<Vec<_>>(), "value": request.field(name)})
    });
    let mut page = json!({"title": kind.title, "kind": kind.name, "fields": fields.collect::<Value>()});
    if !request.field("preview").is_empty() {
        match (kind.plan)(context).await {
            Ok(Plan { summary, command, terraform, details, .. }) => {
                let command = command.iter().fold("lockgate".to_owned(), |line, word| line + " " + &shell_word(word));
                page["plan"] = json!({"summary": summary, "command": command, "terraform": terraform, "details": details, "back": context.link_with("preview", "")});
            }
            Err(error) => page["problem"] = error.message.into(),
        }
    }
    Ok(page)
}

pub(super) async fn apply(context: &PageContext) -> Result<PageResponse, PageError> {
    let kind = kind_of(&context.request)?;
    let plan = (kind.plan)(context).await?;
    plan.apply.await?;
    context.services.clients.authorizer.audit().log_change(context.access.session(), kind.name, &plan.summary);
    Ok(PageResponse::Redirect(format!("{}&done=1", plan.next)))
}

fn required<'a>(context: &'a PageContext, name: &str) -> Result<&'a str, PageError> {
    Some(context.request.field(name))
        .filter(|text| !text.is_empty())
        .ok_or_else(|| PageError::invalid(format!("The field {name} is empty.")))
}

/// The words of a command, its options, and its argument if that is not empty. No name can become an option.
fn command(words: &str, options: &[(&str, &str)], argument: &str) -> Vec<String> {
    let options = options.iter().map(|(name, value)| format!("--{name}={value}"));
    let end = [if argument.starts_with('-') { "--" } else { "" }, argument].into_iter().filter(|word| !word.is_empty());
    words.split_whitespace().map(str::to_owned).chain(options).chain(end.map(str::to_owned)).collect()
}

fn shell_word(word: &str) -> String {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.=:/,@".contains(&byte));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn resource(kind: &str, name: &str, attributes: Vec<(&str, HclExpression)>) -> String {
    HclBlock::resource(kind, &labels(&[name.to_owned()])[0], attributes).to_string()
}

fn text(text: impl ToString) -> HclExpression {
    HclExpression::Text(text.to_string())
}

fn bare(value: impl ToString) -> HclExpression {
    HclExpression::Bare(value.to_string())
}
