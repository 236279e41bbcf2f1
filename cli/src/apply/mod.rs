//! `lockgate apply`: makes the cluster's topics or ACLs match a list, with one connection and few requests. Ansible's
//! modules `topic` and `acl` call it. It reads the list as JSON from standard input, and prints the objects that change.

mod acls;
mod topics;
mod unlisted_topics;

use std::collections::BTreeMap;
use std::io::Read;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use lockgate_common::text;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::output::Output;

#[derive(Debug, Args)]
pub struct ApplyArgs {
    kind: Kind,
    /// Also delete the unlisted objects whose names begin with this prefix
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    remove_unlisted: Option<String>,
    /// Check only, change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Topics,
    Acls,
}

/// Whether a listed object is to exist.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Present,
    Absent,
}

trait ListEntry: DeserializeOwned {
    fn is_present_under(&self, prefix: &str) -> bool;
}

/// An object as the report shows it: the word `present`, or the settings of a topic.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum ObjectState {
    Present,
    #[serde(untagged)]
    Topic(TopicState),
}

#[derive(PartialEq, Serialize)]
struct TopicState {
    /// All configs of a new topic, or those that change in an existing one; `None` if none changes. A value of `None`
    /// means that the config is not set on the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<BTreeMap<String, Option<String>>>,
    /// `None` for a new topic whose entry has no number of partitions.
    partitions: Option<i32>,
}

/// The objects that change, by name.
#[derive(Default, Serialize)]
struct Report {
    /// The old state of the objects that are altered or deleted.
    before: BTreeMap<String, ObjectState>,
    /// The new state of the objects that are altered or created.
    after: BTreeMap<String, ObjectState>,
    /// The unlisted objects that stay, each with the reason.
    spared: BTreeMap<String, &'static str>,
}

pub(super) async fn run(args: ApplyArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let report = match args.kind {
        Kind::Topics => topics::apply(read_list(&args)?, &connection.admin().await?, &args).await?,
        Kind::Acls => acls::apply(read_list(&args)?, &connection.admin().await?, &args).await?,
    };

    let report_with_sorted_keys = serde_json::to_value(&report).map_err(std::io::Error::from)?;
    output.print_line(&report, &report_with_sorted_keys.to_string())
}

/// Reads the list from standard input. Refuses a list with which `--remove-unlisted` would empty the whole prefix.
fn read_list<T: ListEntry>(args: &ApplyArgs) -> CliResult<Vec<T>> {
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes)?;
    let json = text::decode(&bytes).map_err(|error| CliError::Usage(format!("the list cannot be read: {error}")))?;
    let list: Vec<T> =
        serde_json::from_str(&json).map_err(|error| CliError::Usage(format!("the list is invalid: {error}")))?;

    if let Some(prefix) = &args.remove_unlisted
        && !list.iter().any(|entry| entry.is_present_under(prefix))
    {
        return Err(CliError::Usage(format!(
            "remove_unlisted needs a list with at least one object that is present and whose name begins with {prefix:?}, or \
             it would delete all of them. The prefix is not added to the names, so write them in full."
        )));
    }
    Ok(list)
}
