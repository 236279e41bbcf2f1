//! `lockgate namespace`.

use clap::{Args, Subcommand};
use lockgate_client::admin::{ConfigRule, Namespace, NamespaceLimits, NamespaceRequest, NamespaceStatus};
use lockgate_client::{Admin, typed};
use lockgate_extensions::{LimitUsage, Usage};

use super::config::key_value;
use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::input::confirm;
use super::limit::require_all_brokers;
use super::output::{Layout, Output, Table, dash_if_empty, join_list, or_dash, printable, warn};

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
    /// A rule for a topic config: retention.ms=..1d, retention.ms=1000..5000 or cleanup.policy=delete|compact;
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
        for owner in &self.remove_owner {
            let was_owner = namespace.owners.remove(owner);
            if !was_owner {
                return Err(CliError::Text(printable(&format!("{owner} is not an owner of {}.", self.prefix))));
            }
        }

        namespace.prefix = self.prefix;
        namespace.owners.extend(self.owner.iter().map(|owner| typed::principal(owner)));
        namespace.report_only = self.report_only.unwrap_or(namespace.report_only);
        // Without the flag this is `None`, for which the brokers keep the stored value.
        namespace.owners_may_purge = self.owners_may_purge;

        for (key, value) in &self.limit {
            set_limit(&mut namespace.limits, key, value)?;
        }

        // For each of these flags, an empty value removes the setting.
        let topics = &mut namespace.topics;
        if let Some(pattern) = self.name_pattern {
            topics.name_pattern = Some(pattern);
        }
        if topics.name_pattern.as_deref() == Some("") {
            topics.name_pattern = None;
        }
        if !self.exempt.is_empty() {
            topics.exempt = self.exempt.into_iter().filter(|pattern| !pattern.is_empty()).collect();
        }

        for (key, text) in self.rule {
            if text.is_empty() {
                topics.configs.remove(&key);
            } else {
                let rule = parse_rule(&key, &text)?;
                topics.configs.insert(key, rule);
            }
        }
        Ok(namespace)
    }
}

/// An empty value removes the limit.
fn set_limit(limits: &mut NamespaceLimits, key: &str, value: &str) -> CliResult {
    let limit = match key.replace('-', "_").as_str() {
        "partitions" => &mut limits.partitions,
        "groups" => &mut limits.groups,
        "transactional_ids" => &mut limits.transactional_ids,
        "acls" => &mut limits.acls,
        _ => {
            return Err(CliError::Usage(format!("{key:?} is not partitions, groups, transactional_ids or acls")));
        }
    };
    *limit = number(value)?;
    Ok(())
}

/// Parses `MIN..MAX`, in which either bound may be missing, or `ONE|OTHER`.
fn parse_rule(key: &str, text: &str) -> CliResult<ConfigRule> {
    let value = |part: &str| {
        typed::config_value(key, part)
            .map_err(|error| CliError::Usage(format!("{part:?} is not a valid {key}: {error}")))
    };

    Ok(match text.split_once("..") {
        Some((min, max)) => {
            ConfigRule { min: number(&value(min)?)?, max: number(&value(max)?)?, ..ConfigRule::default() }
        }
        None => ConfigRule { one_of: text.split('|').map(value).collect::<CliResult<_>>()?, ..ConfigRule::default() },
    })
}

/// Parses a whole number. An empty text gives `None`.
fn number<T: std::str::FromStr>(text: &str) -> CliResult<Option<T>> {
    if text.is_empty() {
        return Ok(None);
    }
    let number = text.parse().map_err(|_| CliError::Usage(format!("{text:?} is not a valid whole number")))?;
    Ok(Some(number))
}

pub(super) async fn run(command: NamespaceCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    match command {
        NamespaceCommand::List => {
            let statuses = admin.namespaces(&NamespaceRequest::List { prefix: None, with_violations: false }).await?;
            output.print(&statuses, || table(&statuses))
        }
        NamespaceCommand::Create(args) => {
            let dry_run = args.dry_run;
            let namespace = args.apply(Namespace::default())?;
            let verb = if dry_run { "Would create" } else { "Created" };
            change(&admin, NamespaceRequest::Create { namespace, dry_run }, verb, output).await
        }
        NamespaceCommand::Alter(args) => {
            let request = NamespaceRequest::List { prefix: Some(args.prefix.clone()), with_violations: false };
            let current_status = admin.namespaces(&request).await?.pop().unwrap_or_default();
            let dry_run = args.dry_run;
            let namespace = args.apply(current_status.namespace)?;
            let verb = if dry_run { "Would change" } else { "Changed" };
            change(&admin, NamespaceRequest::Update { namespace, dry_run }, verb, output).await
        }
        NamespaceCommand::Delete { prefix, dry_run, yes } => {
            confirm(&printable(&format!("Delete namespace {prefix}? Its owners lose their rights.")), yes || dry_run)?;
            let verb = if dry_run { "Would delete" } else { "Deleted" };
            change(&admin, NamespaceRequest::Delete { prefix, dry_run }, verb, output).await
        }
        NamespaceCommand::Violations { prefix } => {
            let request = NamespaceRequest::List { prefix, with_violations: true };
            print_violations(admin.namespaces(&request).await?, output)
        }
        NamespaceCommand::Usage => {
            // The cluster's own limits are left out; `lockgate limit list` shows them.
            let usage = Usage { limits: Vec::new(), ..admin.usage().await? };
            output.print(&usage, || usage_text(&usage, output.layout()))?;
            require_all_brokers(&usage.missing_brokers)
        }
    }
}

/// Prints the violations, and fails if there are any.
fn print_violations(mut statuses: Vec<NamespaceStatus>, output: Output) -> CliResult {
    statuses.retain(|status| !status.violations.is_empty());
    if statuses.is_empty() {
        return output.print_line(&statuses, "No violations.");
    }

    output.print(&statuses, || {
        statuses.iter().map(|status| section(&status.namespace.prefix, &status.violations)).collect::<String>()
    })?;
    Err(CliError::Text(format!("Namespaces with violations: {}.", statuses.len())))
}

/// Sends a request that changes one namespace, and prints its consequences.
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

/// A title with indented lines, or nothing if there are no lines.
fn section(title: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let indented: String = lines.iter().map(|line| format!("  {}\n", printable(line))).collect();
    format!("{}:\n{indented}", printable(title))
}

fn table(statuses: &[NamespaceStatus]) -> Table {
    let mut table = Table::new(&["PREFIX", "OWNERS", "MODE", "LIMITS", "NAME PATTERN", "EXEMPT", "RULES", "PURGE"])
        .optional(&["RULES", "NAME PATTERN", "EXEMPT", "PURGE"]);
    for status in statuses {
        let Namespace { prefix, owners, limits, topics, report_only, owners_may_purge } = &status.namespace;
        let exempt_patterns: Vec<_> = topics.exempt.iter().cloned().collect();
        let rules: Vec<_> = topics.configs.iter().map(|(name, rule)| format!("{name}={}", rule_text(rule))).collect();

        table.add_row(vec![
            prefix.clone(),
            join_list(&Vec::from_iter(owners)),
            if *report_only { "report" } else { "enforce" }.to_owned(),
            dash_if_empty(&limits_text(limits)),
            or_dash(topics.name_pattern.as_ref()),
            dash_if_empty(&exempt_patterns.join(" ")),
            dash_if_empty(&rules.join(" ")),
            // A response has this field only if it is true.
            if owners_may_purge.is_some() { "owners" } else { "-" }.to_owned(),
        ]);
    }
    table
}

/// The limits that are set, such as `partitions=100 groups=10`.
fn limits_text(limits: &NamespaceLimits) -> String {
    let named_limits = [
        ("partitions", limits.partitions),
        ("groups", limits.groups),
        ("transactional_ids", limits.transactional_ids),
        ("acls", limits.acls),
    ];

    let mut parts = Vec::new();
    for (name, limit) in named_limits {
        if let Some(limit) = limit {
            parts.push(format!("{name}={limit}"));
        }
    }
    parts.join(" ")
}

fn rule_text(ConfigRule { min, max, one_of }: &ConfigRule) -> String {
    let mut parts = Vec::new();
    if min.is_some() || max.is_some() {
        let min = min.map(|min| min.to_string()).unwrap_or_default();
        let max = max.map(|max| max.to_string()).unwrap_or_default();
        parts.push(format!("{min}..{max}"));
    }
    parts.extend(one_of.iter().cloned());
    parts.join("|")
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

    for namespace in &usage.namespaces {
        let mut row = vec![
            namespace.prefix.clone(),
            namespace.stored_bytes.to_string(),
            namespace.produced_bytes.to_string(),
            namespace.fetched_bytes.to_string(),
        ];
        row.extend(namespace.limits.iter().map(LimitUsage::text));
        namespaces.add_row(row);
    }

    let mut principals = Table::new(&["PRINCIPAL", "BYTES IN", "BYTES OUT"]);
    for traffic in &usage.principals {
        principals.add_row(vec![
            traffic.principal.clone(),
            traffic.produced_bytes.to_string(),
            traffic.fetched_bytes.to_string(),
        ]);
    }
    format!("{}\n{}", namespaces.text(layout), principals.text(layout))
}
