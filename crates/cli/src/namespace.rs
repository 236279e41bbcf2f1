//! `lockgate namespace`.

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_client::admin::{ConfigRule, Namespace, NamespaceRequest, NamespaceStatus};
use lockgate_common::extensions::{LimitUsage, Usage};

use super::config::{key_value, warn};
use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::input::confirm;
use super::limit::require_all_brokers;
use super::logs::line::printable;
use super::output::{Layout, Output, Table, dash_if_empty, join_list, or_dash};

#[derive(Debug, Subcommand)]
pub enum NamespaceCommand {
    /// List namespaces with their owners, limits and rules; without Describe on the cluster, your own
    List,
    /// Create a namespace, and list what it takes over
    Create(ChangeArgs),
    /// Change a namespace. What has no flag stays
    Alter(ChangeArgs),
    /// Delete a namespace, and list the ACLs that stay. Its topics, groups and subjects stay too
    Delete {
        prefix: String,
        /// Check only, change nothing
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// List what violates the rules and limits; ends with status 1 if something does
    Violations {
        /// By default all namespaces
        prefix: Option<String>,
    },
    /// Show stored bytes, traffic, partitions and groups of namespaces, and the traffic of principals
    ///
    /// Bytes in and out count from the start of each broker.
    Usage,
}

#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// How the names of its topics, groups, transactional ids and subjects begin, such as payments.
    prefix: String,
    /// Add an owner: User:NAME or Group:NAME
    #[arg(long, value_name = "PRINCIPAL")]
    owner: Vec<String>,
    /// Remove an owner
    #[arg(long, value_name = "PRINCIPAL")]
    remove_owner: Vec<String>,
    /// A limit of partitions, groups, transactional_ids or acls; without a value it is removed
    #[arg(long, value_name = "KEY=NUMBER", value_parser = key_value)]
    limit: Vec<(String, String)>,
    /// A regular expression that the whole name of a new topic has to match; an empty one removes it
    #[arg(long, value_name = "REGEX")]
    name_pattern: Option<String>,
    /// Names to which the rules do not apply. Replaces the earlier patterns; an empty one removes them
    #[arg(long, value_name = "REGEX")]
    exempt: Vec<String>,
    /// A rule for a topic config: retention.ms=..86400000, retention.ms=1000..5000 or cleanup.policy=delete|compact;
    /// without a value it is removed
    #[arg(long, value_name = "KEY=RULE", value_parser = key_value)]
    rule: Vec<(String, String)>,
    /// Log violations of rules and limits instead of refusing them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    report_only: Option<bool>,
    /// Let its owners purge its deleted topics before the grace period ends
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    owners_may_purge: Option<bool>,
    /// Check only, change nothing
    #[arg(long)]
    dry_run: bool,
}

impl ChangeArgs {
    fn apply(self, mut namespace: Namespace) -> CliResult<Namespace> {
        if let Some(unknown) = self.remove_owner.iter().find(|owner| !namespace.owners.remove(*owner)) {
            return Err(CliError::Text(printable(&format!("{unknown} is not an owner of {}.", self.prefix))));
        }
        namespace.prefix = self.prefix;
        namespace.owners.extend(self.owner);
        namespace.report_only = self.report_only.unwrap_or(namespace.report_only);
        namespace.owners_may_purge = self.owners_may_purge;
        let limits = &mut namespace.limits;
        let topics = &mut namespace.topics;
        for (key, value) in self.limit {
            *match key.replace('-', "_").as_str() {
                "partitions" => &mut limits.partitions,
                "groups" => &mut limits.groups,
                "transactional_ids" => &mut limits.transactional_ids,
                "acls" => &mut limits.acls,
                _ => {
                    return Err(CliError::Usage(format!(
                        "{key:?} is not partitions, groups, transactional_ids or acls"
                    )));
                }
            } = number(&value)?;
        }
        topics.name_pattern = self.name_pattern.or(topics.name_pattern.take()).filter(|pattern| !pattern.is_empty());
        if !self.exempt.is_empty() {
            topics.exempt = self.exempt.into_iter().filter(|pattern| !pattern.is_empty()).collect();
        }
        for (key, text) in self.rule {
            let rule = match text.split_once("..") {
                Some((min, max)) => ConfigRule { min: number(min)?, max: number(max)?, ..ConfigRule::default() },
                None => ConfigRule { one_of: text.split('|').map(str::to_owned).collect(), ..ConfigRule::default() },
            };
            if text.is_empty() {
                topics.configs.remove(&key)
            } else {
                topics.configs.insert(key, rule)
            };
        }
        Ok(namespace)
    }
}

fn number<T: std::str::FromStr>(text: &str) -> CliResult<Option<T>> {
    let invalid = |_| CliError::Usage(format!("{text:?} is not a valid whole number"));
    Some(text).filter(|text| !text.is_empty()).map(|text| text.parse().map_err(invalid)).transpose()
}

pub(super) async fn run(command: NamespaceCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    let list =
        async |prefix, with_violations| admin.namespaces(&NamespaceRequest::List { prefix, with_violations }).await;
    match command {
        NamespaceCommand::List => {
            let all = list(None, false).await?;
            output.print(&all, || table(&all))
        }
        NamespaceCommand::Create(args) => {
            let dry_run = args.dry_run;
            let namespace = args.apply(Namespace::default())?;
            let verb = if dry_run { "Would create" } else { "Created" };
            change(&admin, NamespaceRequest::Create { namespace, dry_run }, verb, output).await
        }
        NamespaceCommand::Alter(args) => {
            let stored = list(Some(args.prefix.clone()), false).await?.pop().unwrap_or_default();
            let dry_run = args.dry_run;
            let namespace = args.apply(stored.namespace)?;
            let verb = if dry_run { "Would change" } else { "Changed" };
            change(&admin, NamespaceRequest::Update { namespace, dry_run }, verb, output).await
        }
        NamespaceCommand::Delete { prefix, dry_run, yes } => {
            confirm(&printable(&format!("Delete namespace {prefix}? Its owners lose their rights.")), yes || dry_run)?;
            let verb = if dry_run { "Would delete" } else { "Deleted" };
            change(&admin, NamespaceRequest::Delete { prefix, dry_run }, verb, output).await
        }
        NamespaceCommand::Violations { prefix } => {
            let mut all = list(prefix, true).await?;
            all.retain(|status| !status.violations.is_empty());
            let of = |status: &NamespaceStatus| section(&status.namespace.prefix, &status.violations);
            output.print(&all, || {
                if all.is_empty() { "No violations.\n".to_owned() } else { all.iter().map(of).collect() }
            })?;
            if all.is_empty() {
                Ok(())
            } else {
                Err(CliError::Text(format!("Namespaces with violations: {}.", all.len())))
            }
        }
        NamespaceCommand::Usage => {
            let usage = Usage { limits: Vec::new(), ..admin.usage().await? };
            output.print(&usage, || usage_text(&usage, output.layout()))?;
            require_all_brokers(&usage.missing_brokers)
        }
    }
}

async fn change(admin: &Admin, request: NamespaceRequest, verb: &str, output: Output) -> CliResult {
    let status = admin.namespaces(&request).await?.pop().unwrap_or_default();
    warn(status.warnings.clone());
    output.print(&status, || {
        format!("{verb} namespace {}\n", printable(&status.namespace.prefix))
            + &section("Its owners take over", &status.taken_over)
            + &section("Violations", &status.violations)
            + &section("These ACLs stay, also those that a former owner has created", &status.remaining_acls)
    })
}

fn section(title: &str, lines: &[String]) -> String {
    let indented = lines.iter().map(|line| format!("  {}\n", printable(line)));
    if lines.is_empty() { String::new() } else { format!("{}:\n{}", printable(title), String::from_iter(indented)) }
}

fn table(all: &[NamespaceStatus]) -> Table {
    let mut table = Table::new(&["PREFIX", "OWNERS", "MODE", "LIMITS", "NAME PATTERN", "EXEMPT", "RULES", "PURGE"])
        .optional(&["RULES", "NAME PATTERN", "EXEMPT", "PURGE"]);
    for Namespace { prefix, owners, limits, topics, report_only, owners_may_purge } in
        all.iter().map(|status| &status.namespace)
    {
        let limits = [
            ("partitions", limits.partitions),
            ("groups", limits.groups),
            ("transactional_ids", limits.transactional_ids),
            ("acls", limits.acls),
        ];
        let limits = limits.into_iter().filter_map(|(name, limit)| Some(format!("{name}={}", limit?)));
        let rules = topics.configs.iter().map(|(name, ConfigRule { min, max, one_of })| {
            let [min, max] = [min, max].map(|bound| bound.map(|it| it.to_string()).unwrap_or_default());
            let range = Some(format!("{min}..{max}")).filter(|range| range != "..");
            format!("{name}={}", Vec::from_iter(range.into_iter().chain(one_of.iter().cloned())).join("|"))
        });
        let words = |words: Vec<String>| dash_if_empty(&words.join(" "));
        table.add_row(vec![
            prefix.clone(),
            join_list(&Vec::from_iter(owners)),
            if *report_only { "report" } else { "enforce" }.to_owned(),
            words(limits.collect()),
            or_dash(topics.name_pattern.as_ref()),
            words(topics.exempt.iter().cloned().collect()),
            words(rules.collect()),
            or_dash(owners_may_purge.and(Some("owners"))),
        ]);
    }
    table
}

fn usage_text(usage: &Usage, layout: Layout) -> String {
    let mut namespaces = Table::new(&[
        "PREFIX",
        "STORED BYTES",
        "BYTES IN",
        "BYTES OUT",
        "PARTITIONS",
        "GROUPS",
        "TRANSACTIONAL IDS",
        "ACLS",
    ])
    .optional(&["GROUPS", "TRANSACTIONAL IDS", "ACLS"]);
    for it in &usage.namespaces {
        let bytes = [it.stored_bytes, it.produced_bytes, it.fetched_bytes].map(|bytes| bytes.to_string());
        namespaces.add_row(
            [it.prefix.clone()].into_iter().chain(bytes).chain(it.limits.iter().map(LimitUsage::text)).collect(),
        );
    }
    let mut principals = Table::new(&["PRINCIPAL", "BYTES IN", "BYTES OUT"]);
    for it in &usage.principals {
        principals.add_row(vec![it.principal.clone(), it.produced_bytes.to_string(), it.fetched_bytes.to_string()]);
    }
    format!("{}\n{}", namespaces.text(layout), principals.text(layout))
}
