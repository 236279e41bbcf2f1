//! Changes: a form, then a preview with the command and the Terraform resource that do the same, then a POST that confirms it.

mod access;
mod groups;
mod topics;

use askama::Template;
use futures_util::future::BoxFuture;
use lockgate_client::admin::TopicPartition;
use lockgate_common::hcl::{HclBlock, HclExpression, labels};

use super::context::PageContext;
use super::pages::Page;
use super::view::{Reply, View};
use super::{PageError, PageRequest};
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
    details: Details,
    /// The page that shows the result.
    next: String,
    /// Only a POST awaits it.
    apply: BoxFuture<'a, Result<(), PageError>>,
}

/// What only some previews have.
#[derive(Default)]
struct Details {
    /// The change cannot be undone.
    is_final: bool,
    warnings: Vec<String>,
    resets: Vec<Reset>,
    /// Fields that tell the POST what was previewed.
    hidden: Vec<(&'static str, String)>,
    needs_password: bool,
}

struct Reset {
    partition: TopicPartition,
    before: Option<i64>,
    after: i64,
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
    /// The link to the form.
    back: String,
}

fn kind_of(request: &PageRequest) -> Result<&'static ChangeKind, PageError> {
    let mut kinds = [topics::KINDS, groups::KINDS, access::KINDS].into_iter().flatten();
    kinds
        .find(|kind| kind.name == request.field("kind"))
        .ok_or_else(|| PageError::new(404, "The console has no such change."))
}

pub(super) async fn form(context: &PageContext) -> Page {
    let (request, kind) = (&context.request, kind_of(&context.request)?);
    let fields = kind.fields.iter().map(|&(name, label, choices)| {
        let value = request.field(name);
        let choices = choices.split_whitespace().map(|name| Choice { name, is_selected: name == value }).collect();
        Field { name, label, choices, value }
    });
    let (mut form, mut problem) = (Form { kind: kind.name, fields: fields.collect(), plan: None }, None);
    if !request.field("preview").is_empty() {
        match (kind.plan)(context).await {
            Ok(Plan { summary, command, terraform, details, .. }) => {
                let command = command.iter().fold("lockgate".to_owned(), |line, word| line + " " + &shell_word(word));
                form.plan =
                    Some(Preview { summary, command, terraform, details, back: context.link_with("preview", "") });
            }
            Err(error) => problem = Some(error.message),
        }
    }
    Ok(View::new(kind.title, &form).problem(problem).into())
}

pub(super) async fn apply(context: &PageContext) -> Page {
    let kind = kind_of(&context.request)?;
    let plan = (kind.plan)(context).await?;
    plan.apply.await?;
    context.services.clients.authorizer.audit().log_change(context.access.session(), kind.name, &plan.summary);
    Ok(Reply::redirect(format!("{}&done=1", plan.next)))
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
