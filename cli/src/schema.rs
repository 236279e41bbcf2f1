//! `lockgate schema`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use lockgate_client::registry::{RegisteredSchema, Registry, SchemaDefinition, optional, parse_reference};
use lockgate_client::typed;
use lockgate_common::text;
use lockgate_schema_formats::framing::SchemaId;
use lockgate_schema_formats::{CompatibilityLevel, SchemaReference, SchemaType};
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::input::confirm;
use super::output::{Output, Table, join_list, warn};

/// The subject for a lookup by id alone.
const ANY_SUBJECT: &str = "";

#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// List the subjects, or the versions of one
    List {
        subject: Option<String>,
        /// Include soft-deleted ones
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema
    Get {
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// By default the latest version
        #[arg(value_name = "VERSION")]
        number: Option<i32>,
        /// The schema with this id
        #[arg(long, conflicts_with = "subject")]
        id: Option<i32>,
    },
    /// Add a version to a subject, unless it has this schema already
    Register(SchemaArgs),
    /// Check that a schema is valid and compatible with a subject; the exit status is 1 if not
    Check(SchemaArgs),
    /// Delete a subject or one version; consumers still get the schemas by their ids
    Delete {
        subject: String,
        /// By default all versions
        #[arg(value_name = "VERSION")]
        number: Option<i32>,
        /// Delete the schemas for consumers too: their records cannot be read any more
        #[arg(long)]
        permanent: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Take over a _schemas topic that another registry has written to
    TakeOver {
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct SchemaArgs {
    subject: String,
    /// File with the schema
    file: PathBuf,
    /// AVRO, JSON or PROTOBUF; by default from the file extension: .avsc, .json or .proto
    #[arg(long = "type", short = 't', value_name = "TYPE")]
    kind: Option<SchemaType>,
    /// A schema that this one uses, repeatable; without a version the latest one
    #[arg(long = "reference", short, value_name = "NAME=SUBJECT[@VERSION]", value_parser = parse_reference)]
    references: Vec<SchemaReference>,
    /// Compatibility level instead of the subject's, such as FULL_TRANSITIVE; register stores it for the subject
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<CompatibilityLevel>,
}

#[derive(Serialize)]
struct CheckResult<'a> {
    /// The compatibility level that is set for the subject itself, if any.
    compatibility: Option<CompatibilityLevel>,
    compatible: bool,
    problems: &'a [String],
    /// The version of the subject that has this schema already.
    version: Option<i32>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct RegisterResult {
    id: i32,
    references: Vec<SchemaReference>,
    schema: String,
    schema_type: SchemaType,
    subject: String,
    version: i32,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct DeletedVersions {
    subject: String,
    versions: Vec<i32>,
}

#[derive(Default)]
struct Findings {
    /// Why the schema is incompatible. Empty if it is compatible.
    problems: Vec<String>,
    warnings: Vec<String>,
}

impl SchemaArgs {
    /// Drops pasted spaces. With them, a schema would be the first of a new subject, and so be compatible.
    async fn with_meant_subject(self, registry: &Registry) -> Self {
        let subject = typed::subject(registry, &self.subject).await.to_owned();
        warn(Vec::from_iter(typed::exact_name_warning(&subject, typed::name(&subject))));
        Self { subject, ..self }
    }

    fn read(&self) -> CliResult<SchemaDefinition> {
        let path = self.file.display();
        let extension = self.file.extension().unwrap_or_default();
        let by_extension = SchemaType::ALL.into_iter().find(|kind| extension.eq_ignore_ascii_case(kind.extension()));
        let Some(schema_type) = self.kind.or(by_extension) else {
            return Err(CliError::Usage(format!("specify the type of {path} with --type")));
        };

        // protoc accepts comments in ISO 8859-1, so Protobuf is read like Java's properties, which may have that
        // encoding.
        let read_result =
            if schema_type == SchemaType::Protobuf { text::read_java(&self.file) } else { text::read(&self.file) };
        let schema = read_result.map_err(|error| CliError::File(format!("{path} cannot be read"), error))?;
        Ok(SchemaDefinition { schema_type, schema, references: self.references.clone() })
    }

    /// Prints the warnings. A schema that is registered already is compatible.
    async fn check(&self, registry: &Registry, schema: &SchemaDefinition) -> CliResult<Findings> {
        let Some(existing_schema) = registry.look_up(&self.subject, schema).await? else {
            let problems = registry.incompatibilities(&self.subject, schema, self.compatibility).await?;
            return Ok(Findings { problems, ..Findings::default() });
        };

        let Some(warning) = registry.older_version_warning(&existing_schema.subject, existing_schema.version).await?
        else {
            return Ok(Findings::default());
        };
        eprintln!("lockgate: warning: {warning}");
        Ok(Findings { warnings: vec![warning], ..Findings::default() })
    }
}

pub(super) async fn run(command: SchemaCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let registry = connection.admin().await?.schema_registry();
    match command {
        SchemaCommand::List { subject: None, deleted } => {
            print_column("SUBJECT", &registry.subjects(deleted).await?, output)
        }
        SchemaCommand::List { subject: Some(subject), deleted } => {
            // A subject that is soft-deleted is found only by its exact name.
            let subject = if deleted { &subject } else { typed::subject(&registry, &subject).await };
            print_column("VERSION", &registry.versions(subject, deleted).await?, output)
        }
        SchemaCommand::Get { subject, number, id } => {
            let schema = match id {
                Some(id) => registry.by_id(SchemaId::Id(id), ANY_SUBJECT).await?,
                // Without --id, clap requires a subject.
                None => registry.version(typed::subject(&registry, &subject.unwrap_or_default()).await, number).await?,
            };
            output.print_line(&schema, schema.definition.schema.trim_end())
        }
        SchemaCommand::Register(args) => register(&args.with_meant_subject(&registry).await, &registry, output).await,
        SchemaCommand::Check(args) => check(&args.with_meant_subject(&registry).await, &registry, output).await,
        SchemaCommand::Delete { subject, number, permanent, yes } => {
            let selection = match number {
                Some(number) => format!("version {number}"),
                None => "all versions".to_owned(),
            };
            confirm(&format!("Delete {selection} of {subject}{}?", if permanent { " permanently" } else { "" }), yes)?;

            // Only versions that are soft-deleted can be deleted permanently.
            if permanent {
                soft_delete(&registry, &subject, number).await?;
            }
            let versions = registry.delete(&subject, number, permanent).await?;
            let line = format!("Deleted versions of {subject}: {}.", join_list(&versions));
            output.print_line(&DeletedVersions { subject, versions }, &line)
        }
        SchemaCommand::TakeOver { yes } => {
            confirm("Are the other registry and all mirroring of _schemas stopped for good?", yes)?;
            let counts = registry.take_over().await?;
            let line = format!(
                "The registry accepts changes. Subjects: {}, versions: {}.",
                counts["subjects"], counts["versions"]
            );
            output.print_line(&counts, &line)
        }
    }
}

/// Soft-deletes one version or all. It is no error if they are missing or deleted already.
async fn soft_delete(registry: &Registry, subject: &str, version: Option<i32>) -> CliResult {
    let is_permanent = false;
    let result = registry.delete(subject, version, is_permanent).await;
    optional(result)?;
    Ok(())
}

async fn check(args: &SchemaArgs, registry: &Registry, output: Output) -> CliResult {
    let schema = args.read()?;
    let Findings { problems, warnings } = args.check(registry, &schema).await?;
    let compatible = problems.is_empty();

    let mut result = CheckResult { compatibility: None, compatible, problems: &problems, version: None, warnings };
    // Only the JSON output shows these two fields, and each costs a request.
    if output.is_json() {
        result.version = registry.look_up(&args.subject, &schema).await?.map(|existing_schema| existing_schema.version);
        result.compatibility = registry.compatibility(&args.subject).await.ok().flatten();
    }

    let verdict = if compatible { "compatible" } else { "incompatible" };
    output.print_line(&result, &format!("The schema is {verdict} with {}.", args.subject))?;
    if compatible { Ok(()) } else { Err(CliError::Items(problems)) }
}

async fn register(args: &SchemaArgs, registry: &Registry, output: Output) -> CliResult {
    let schema = args.read()?;
    // The check comes first, so that a refused schema does not change the subject's compatibility level.
    let Findings { problems, warnings } = args.check(registry, &schema).await?;
    if !problems.is_empty() {
        let mut lines = vec![format!("The schema is incompatible with {}.", args.subject)];
        lines.extend(problems);
        return Err(CliError::Items(lines));
    }

    if args.compatibility.is_some() {
        registry.set_compatibility(&args.subject, args.compatibility).await?;
    }
    let registered = registry.register(&args.subject, &schema).await?;

    let RegisteredSchema { subject, version, id, definition } = registered;
    let SchemaDefinition { schema_type, schema, references } = definition;
    let line = format!("The schema is version {version} of {subject}, with id {id}.");
    output.print_line(&RegisterResult { id, references, schema, schema_type, subject, version, warnings }, &line)
}

fn print_column<T: Serialize + ToString>(heading: &str, items: &[T], output: Output) -> CliResult {
    output.print(&items, || {
        let mut table = Table::new(&[heading]);
        for item in items {
            table.add_row(vec![item.to_string()]);
        }
        table
    })
}
