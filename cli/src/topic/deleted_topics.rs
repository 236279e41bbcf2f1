//! `lockgate topic list --deleted`, `restore` and `purge`.

use clap::Args;
use lockgate_client::Admin;
use lockgate_client::admin::{Acl, AclFilter, AclPatternType, AclResourceType};
use lockgate_common::names::TopicName;
use lockgate_extensions::DeletedTopicStatus;
use serde::Serialize;

use crate::acl;
use crate::failure::{CliError, CliResult};
use crate::input::confirm;
use crate::output::{Output, Table, format_time, printable};

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct DeletedTopicArgs {
    /// Name that the topic had
    topic: Option<String>,
    /// Id of the topic, needed if several deleted topics had its name
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    id: Option<String>,
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    deleted: DeletedTopicArgs,
    /// Another name for the topic, needed if its own is taken. The ACLs of that name then apply to its records
    #[arg(long = "as", value_name = "NAME", value_parser = TopicName::parse)]
    name: Option<TopicName>,
    /// Show the ACLs that would apply, restore nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation of another name
    #[arg(long, short)]
    yes: bool,
}

#[derive(Serialize)]
struct RestoredTopic<'a> {
    topic: &'a str,
    id: &'a str,
    acls: &'a [Acl],
    dry_run: bool,
}

pub(super) async fn list(admin: &Admin, output: Output) -> CliResult {
    let topics = admin.list_deleted_topics().await?;
    output.print(&topics, || table(&topics))
}

pub(super) async fn restore(admin: &Admin, args: RestoreArgs, output: Output) -> CliResult {
    let RestoreArgs { deleted: selection, name: requested_name, dry_run, yes } = args;
    let deleted_topic = selection.choose(admin.list_deleted_topics().await?)?;
    let name = requested_name.as_ref().map_or(deleted_topic.name.as_str(), TopicName::as_str);
    if admin.list_topics().await?.iter().any(|topic| topic.name == name) {
        let sentence = format!("Topic {name} exists. Choose another name with --as, or delete that topic first.");
        return Err(CliError::Text(printable(&sentence)));
    }

    let filter = AclFilter { resource_type: Some(AclResourceType::Topic), ..AclFilter::default() };
    let mut acls = admin.list_acls(&filter).await?;
    acls.retain(|acl| applies_to(acl, name));

    let old_name = printable(&deleted_topic.name);
    let new_name = printable(name);
    if !output.is_json() {
        let acl_text = if acls.is_empty() {
            format!("No ACL that you may see applies to {new_name}.\n")
        } else {
            format!("These ACLs apply to {new_name}:\n{}", acl::table(&acls))
        };
        output.print_text(acl_text)?;
    }

    if !dry_run {
        // Only a new name needs confirmation, because other ACLs then apply to the records.
        if name != deleted_topic.name {
            confirm(&format!("Restore {old_name} as {new_name}?"), yes)?;
        }
        admin.restore_topic(&deleted_topic.id, Some(name)).await?;
    }

    let verb = if dry_run { "Would restore" } else { "Restored" };
    let line =
        if old_name == new_name { format!("{verb} {old_name}.") } else { format!("{verb} {old_name} as {new_name}.") };
    output.print_line(&RestoredTopic { topic: name, id: &deleted_topic.id, acls: &acls, dry_run }, &line)
}

pub(super) async fn purge(admin: &Admin, selection: DeletedTopicArgs, yes: bool, output: Output) -> CliResult {
    let topic = selection.choose(admin.list_deleted_topics().await?)?;
    let name = printable(&topic.name);
    let time = format_time(topic.deleted_ms);
    confirm(&format!("Purge {name}, which was deleted at {time}? It cannot be restored afterwards."), yes)?;

    admin.purge_topic(&topic.id).await?;
    output.print_line(&topic, &format!("Purged {name}."))
}

impl DeletedTopicArgs {
    /// Fails unless exactly one topic has the given name or id.
    fn choose(&self, mut topics: Vec<DeletedTopicStatus>) -> CliResult<DeletedTopicStatus> {
        topics.retain(|topic| self.id.as_ref() == Some(&topic.id) || self.topic.as_ref() == Some(&topic.name));
        if topics.len() > 1 {
            let sentence = format!(
                "Several deleted topics had this name. Choose one with --id in place of the name:\n{}",
                table(&topics)
            );
            return Err(CliError::Text(sentence.trim_end().to_owned()));
        }

        topics.pop().ok_or_else(|| {
            CliError::Text(format!(
                "No deleted topic has this {}; see `lockgate topic list --deleted`. Brokers keep deleted topics only for \
                 the time in their setting topic_deletion_grace_ms.",
                if self.id.is_some() { "id" } else { "name" }
            ))
        })
    }
}

fn applies_to(acl: &Acl, topic: &str) -> bool {
    match acl.pattern_type {
        AclPatternType::Literal => acl.resource_name == topic || acl.resource_name == "*",
        AclPatternType::Prefixed => topic.starts_with(&acl.resource_name),
    }
}

fn table(topics: &[DeletedTopicStatus]) -> Table {
    let mut table =
        Table::new(&["TOPIC", "PARTITIONS", "ID", "DELETED", "BY", "KEPT UNTIL"]).optional(&["ID", "BY", "PARTITIONS"]);
    for topic in topics {
        table.add_row(vec![
            topic.name.clone(),
            topic.partitions.to_string(),
            topic.id.clone(),
            format_time(topic.deleted_ms),
            topic.deleted_by.clone(),
            format_time(topic.purge_ms),
        ]);
    }
    table
}
