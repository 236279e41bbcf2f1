//! Whether the registry would accept a schema as a subject's next version. Nothing is stored.

use askama::Template;
use lockgate_client::registry::{RegisteredSchema, SchemaDefinition, optional, parse_reference};
use lockgate_client::typed;
use lockgate_schema_formats::{CompatibilityLevel, SchemaType};

use super::listing::{Listing, readable_text};
use super::{LATEST_VERSION, SubjectHead, page_without_registry, refusal};
use crate::context::PageContext;
use crate::pages::Page;
use crate::view::View;
use crate::{PageError, PageRequest};

#[derive(Template)]
#[template(path = "schema_check.html")]
struct CheckPage {
    /// The subject's tabs, if the subject exists.
    head: Option<SubjectHead>,
    form: Form,
    kinds: Vec<Choice>,
    levels: Vec<Choice>,
    verdict: Option<Verdict>,
    differences: Option<Differences>,
}

struct Choice {
    name: &'static str,
    is_selected: bool,
}

struct Differences {
    latest_version: i32,
    listing: Listing,
}

/// The fields as they are typed.
struct Form {
    subject: String,
    kind: String,
    schema: String,
    references: String,
    level: String,
}

enum Verdict {
    /// The subject has an equivalent schema. There is a warning if that is not its latest version.
    Known {
        version: i32,
        warning: Option<String>,
    },
    FirstVersion,
    /// The schema is compatible at the level with this name.
    Compatible(&'static str),
    Incompatible(Vec<String>),
}

impl Form {
    fn of(request: &PageRequest) -> Self {
        // Browsers send each line break as CR LF.
        let [subject, kind, schema, references, level] =
            ["subject", "type", "schema", "references", "level"].map(|name| request.field(name).replace("\r\n", "\n"));
        Self { subject, kind, schema, references, level }
    }

    /// Fills the form with a stored schema, for the user to change.
    fn fill(&mut self, schema: &SchemaDefinition) {
        let shown = readable_text(schema);
        self.kind = schema.schema_type.name().to_owned();
        self.schema = if shown.is_cut { String::new() } else { shown.text };
        let lines = schema.references.iter().map(|one| format!("{}={}@{}", one.name, one.subject, one.version));
        self.references = lines.collect::<Vec<_>>().join("\n");
    }

    fn definition(&self) -> Result<SchemaDefinition, PageError> {
        let lines = self.references.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty());
        let references = lines.map(|(index, line)| {
            parse_reference(line)
                .map_err(|reason| PageError::invalid(format!("Line {} of the references: {reason}.", index + 1)))
        });
        Ok(SchemaDefinition {
            schema_type: self.kind.parse::<SchemaType>().map_err(PageError::invalid)?,
            schema: self.schema.clone(),
            references: references.collect::<Result<_, _>>()?,
        })
    }

    /// The chosen compatibility level. `None` for that of the subject.
    fn level(&self) -> Result<Option<CompatibilityLevel>, PageError> {
        if self.level.is_empty() {
            return Ok(None);
        }
        self.level.parse::<CompatibilityLevel>().map(Some).map_err(PageError::invalid)
    }
}

/// Shows the form, and for a POST also the verdict. The form is posted because a schema does not fit into a URL.
pub(in crate::pages) async fn check(context: &PageContext) -> Page {
    if let Some(page) = page_without_registry(context) {
        return Ok(page);
    }

    let mut form = Form::of(&context.request);
    // With a pasted space, the schema would be the first of a new subject, and so be valid.
    form.subject = typed::subject(&context.admin.schema_registry(), &form.subject).await.to_owned();
    let notes = Vec::from_iter(typed::exact_name_warning(&form.subject, typed::name(&form.subject)));

    let latest = if form.subject.is_empty() {
        None
    } else {
        optional(context.admin.schema_registry().version(&form.subject, LATEST_VERSION).await).map_err(refusal)?
    };
    let head = latest.as_ref().map(|latest| SubjectHead::new(context, &latest.subject));

    let mut outcome = CheckOutcome::default();
    if context.request.is_post {
        outcome = check_posted_schema(context, &form, latest).await?;
    } else if let Some(latest) = latest {
        form.fill(&latest.definition);
    }
    let CheckOutcome { verdict, differences, problem } = outcome;

    let title = head.as_ref().map_or("Check a schema", |head| head.subject.as_str()).to_owned();
    let kinds = SchemaType::ALL.map(|kind| Choice { name: kind.name(), is_selected: kind.name() == form.kind }).into();
    let levels = CompatibilityLevel::ALL
        .map(|level| Choice { name: level.name(), is_selected: level.name() == form.level })
        .into();
    Ok(View::new(title, &CheckPage { head, form, kinds, levels, verdict, differences })
        .notes(notes)
        .problem(problem)
        .into())
}

#[derive(Default)]
struct CheckOutcome {
    verdict: Option<Verdict>,
    differences: Option<Differences>,
    /// Why there is no verdict.
    problem: Option<String>,
}

async fn check_posted_schema(
    context: &PageContext,
    form: &Form,
    latest: Option<RegisteredSchema>,
) -> Result<CheckOutcome, PageError> {
    let (verdict, schema) = match judge(context, form, latest.is_some()).await {
        Ok(judgement) => judgement,
        // The error is shown with the form, so that the typed schema is not lost.
        Err(error) => return Ok(CheckOutcome { problem: Some(error.message), ..CheckOutcome::default() }),
    };

    let is_registered = matches!(verdict, Verdict::Known { .. });
    let differences = match latest {
        Some(latest) if !is_registered => Some(Differences {
            latest_version: latest.version,
            listing: Listing::between(latest.definition, schema).await?,
        }),
        _ => None,
    };
    Ok(CheckOutcome { verdict: Some(verdict), differences, problem: None })
}

/// Asks the registry about the schema in the form. Returns the verdict, and that schema.
async fn judge(
    context: &PageContext,
    form: &Form,
    has_versions: bool,
) -> Result<(Verdict, SchemaDefinition), PageError> {
    let registry = context.admin.schema_registry();
    let subject = form.subject.as_str();
    let schema = form.definition()?;
    let level = form.level()?;

    // As in a registration, a schema that the subject already has is not checked for compatibility.
    if let Some(known) = registry.look_up(subject, &schema).await.map_err(refusal)? {
        let warning = registry.older_version_warning(&known.subject, known.version).await.map_err(refusal)?;
        return Ok((Verdict::Known { version: known.version, warning }, schema));
    }

    let problems = registry.incompatibilities(subject, &schema, level).await.map_err(refusal)?;
    let verdict = if !problems.is_empty() {
        Verdict::Incompatible(problems)
    } else if !has_versions {
        Verdict::FirstVersion
    } else if let Some(level) = level {
        Verdict::Compatible(level.name())
    } else {
        Verdict::Compatible(registry.effective_compatibility(subject).await.map_err(refusal)?.name())
    };
    Ok((verdict, schema))
}
