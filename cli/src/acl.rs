//! `lockgate acl`.

use clap::{Args, Subcommand};
use lockgate_client::admin::{
    Acl, AclFilter, AclOperation, AclPatternType, AclPermission, AclResourceType, LiteralStar,
};
use lockgate_client::{Admin, typed};
use lockgate_common::display::shell_quoted;

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Output, Table};

#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// List the ACLs that match; without a filter, all
    List {
        #[command(flatten)]
        resource: ResourceArgs,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Allow or deny operations to a principal
    Create {
        /// Such as User:alice, or Group:people:ops for a group in tokens
        #[arg(long, short, value_parser = principal)]
        principal: String,
        #[command(flatten)]
        resource: ResourceArgs,
        /// The resource's name is a prefix
        #[arg(long)]
        prefixed: bool,
        /// Such as Read, Write, Describe, All; repeatable, or with commas
        #[arg(long = "operation", short, required = true, value_delimiter = ',', value_name = "OPERATION")]
        operations: Vec<AclOperation>,
        /// Address that the client connects from
        #[arg(long, default_value = "*")]
        host: String,
        /// Deny instead of allow; a deny wins over every allow
        #[arg(long)]
        deny: bool,
        /// Print the ACLs and their warnings, create nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete the ACLs that match
    Delete {
        #[command(flatten)]
        resource: ResourceArgs,
        #[command(flatten)]
        filter: FilterArgs,
        /// Delete all ACLs; needed if there is no filter
        #[arg(long)]
        all: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Default, Args)]
#[group(multiple = false)]
pub struct ResourceArgs {
    /// Topic, * for all
    #[arg(long, short)]
    topic: Option<String>,
    /// Consumer group, * for all
    #[arg(long, short)]
    group: Option<String>,
    /// Transactional id, * for all
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Subject of the schema registry, * for all
    #[arg(long)]
    subject: Option<String>,
    /// The cluster itself
    #[arg(long)]
    cluster_resource: bool,
}

#[derive(Debug, Default, Args)]
pub struct FilterArgs {
    /// Such as User:alice
    #[arg(long, short, value_parser = principal)]
    principal: Option<String>,
    /// Address that the client connects from
    #[arg(long)]
    host: Option<String>,
    /// Such as Read, Write, Describe, All
    #[arg(long, short)]
    operation: Option<AclOperation>,
    /// Literal or Prefixed
    #[arg(long, value_name = "TYPE")]
    pattern_type: Option<AclPatternType>,
    /// Allow or Deny
    #[arg(long)]
    permission: Option<AclPermission>,
}

impl ResourceArgs {
    const CLUSTER: &str = "kafka-cluster";

    fn named(&self) -> Option<(AclResourceType, String)> {
        if let Some(topic) = &self.topic {
            Some((AclResourceType::Topic, topic.clone()))
        } else if let Some(group) = &self.group {
            Some((AclResourceType::Group, group.clone()))
        } else if let Some(id) = &self.transactional_id {
            Some((AclResourceType::TransactionalId, id.clone()))
        } else if let Some(subject) = &self.subject {
            Some((AclResourceType::Subject, subject.clone()))
        } else if self.cluster_resource {
            Some((AclResourceType::Cluster, Self::CLUSTER.to_owned()))
        } else {
            None
        }
    }
}

impl FilterArgs {
    fn filter(self, resource: &ResourceArgs) -> AclFilter {
        let (resource_type, resource_name) = resource.named().unzip();
        AclFilter {
            resource_type,
            resource_name,
            pattern_type: self.pattern_type,
            principal: self.principal,
            host: self.host,
            operation: self.operation,
            permission: self.permission,
        }
    }
}

pub(super) fn principal(text: &str) -> Result<String, String> {
    match text.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("it must be written as TYPE:NAME, such as User:alice".to_owned()),
    }
}

pub(super) async fn run(command: AclCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    match command {
        AclCommand::List { resource, filter } => {
            let filter = filter.filter(&resource);
            let acls = list(&connection.admin().await?, filter).await?;
            output.print(&acls, || table(&acls))
        }
        AclCommand::Create { principal, resource, prefixed, operations, host, deny, dry_run } => {
            let Some((resource_type, resource_name)) = resource.named() else {
                let sentence =
                    "specify the resource with --topic, --group, --transactional-id, --subject or --cluster-resource";
                return Err(CliError::Usage(sentence.to_owned()));
            };

            let acls: Vec<Acl> = operations
                .into_iter()
                .map(|operation| Acl {
                    resource_type,
                    resource_name: resource_name.clone(),
                    pattern_type: if prefixed { AclPatternType::Prefixed } else { AclPatternType::Literal },
                    principal: principal.clone(),
                    host: host.clone(),
                    operation,
                    permission: if deny { AclPermission::Deny } else { AclPermission::Allow },
                })
                .map(typed::acl)
                .collect();

            // Clap requires an operation, so there is an ACL. The others differ from it only in the operation.
            if deny {
                check_deny(&acls[0], connection).await?;
            }
            warn_about_literal_stars(&acls[0]);
            if dry_run {
                return output.print(&acls, || table(&acls));
            }
            create(&connection.admin().await?, acls, output).await
        }
        AclCommand::Delete { resource, filter, all, yes } => {
            let filter = filter.filter(&resource);
            if filter == AclFilter::default() && !all {
                return Err(CliError::Usage("specify a filter, or --all to delete every ACL".to_owned()));
            }
            delete(&connection.admin().await?, filter, yes, output).await
        }
    }
}

/// The ACLs that match the filter as it was typed, or else without its pasted spaces. A deletion has no such second try:
/// repeating it would delete other ACLs.
async fn list(admin: &Admin, filter: AclFilter) -> CliResult<Vec<Acl>> {
    let meant = AclFilter {
        principal: filter.principal.as_deref().map(typed::principal),
        resource_name: filter.resource_name.as_deref().map(|name| typed::name(name).to_owned()),
        host: filter.host.as_deref().map(|host| typed::name(host).to_owned()),
        ..filter.clone()
    };

    let acls = admin.list_acls(&filter).await?;
    if acls.is_empty() && meant != filter {
        return Ok(admin.list_acls(&meant).await?);
    }
    Ok(acls)
}

/// Refuses a Deny that denies nothing.
async fn check_deny(acl: &Acl, connection: &ConnectionArgs) -> CliResult {
    if let Some(hint) = literal_star_hint(acl) {
        return Err(CliError::Text(format!("This Deny denies nothing: {hint}")));
    }

    let super_users = connection.admin().await?.super_users().await?;
    match acl.deny_problem(&super_users) {
        Some(problem) => Err(CliError::Text(problem)),
        None => Ok(()),
    }
}

fn warn_about_literal_stars(acl: &Acl) {
    if let Some(hint) = literal_star_hint(acl) {
        eprintln!("lockgate: {hint}");
    }
    if let Some(warning) = LiteralStar::in_principal(&acl.principal) {
        eprintln!("lockgate: {warning}");
    }
    if let Some(warning) = LiteralStar::in_host(&acl.host) {
        eprintln!("lockgate: {warning}");
    }
}

/// A hint for a resource name such as `orders*`, with the command that the user probably meant.
fn literal_star_hint(acl: &Acl) -> Option<String> {
    let Acl { resource_name, resource_type, principal, operation, .. } = acl;
    let flag = match resource_type {
        AclResourceType::Topic => "--topic",
        AclResourceType::Group => "--group",
        AclResourceType::TransactionalId => "--transactional-id",
        AclResourceType::Subject => "--subject",
        _ => return None,
    };

    let star = LiteralStar::in_name(resource_name, acl.pattern_type)?;
    let LiteralStar::Name { meant: suggestion, .. } = star else { return None };
    let explanation = format!("the * in {resource_name:?} is not a wildcard");
    // There is no suggestion for a name with a star before its end.
    let Some((name, pattern_type)) = suggestion else {
        return Some(format!("{explanation}; ACLs match exact names or, with --prefixed, prefixes."));
    };

    let pattern = if pattern_type == AclPatternType::Prefixed { " --prefixed" } else { "" };
    let deny = if acl.permission == AclPermission::Deny { " --deny" } else { "" };
    let principal = shell_quoted(principal);
    let name = shell_quoted(name);
    Some(format!(
        "{explanation}. You probably meant: lockgate acl create --principal {principal} {flag} {name}{pattern} --operation \
         {operation}{deny}"
    ))
}

async fn create(admin: &Admin, acls: Vec<Acl>, output: Output) -> CliResult {
    let mut failures = ItemErrors::default();
    let results = admin.create_acls(&acls).await?;
    let mut created = Vec::new();
    for (acl, result) in acls.into_iter().zip(results) {
        let is_created = failures.collect(&format!("ACL {}", describe(&acl)), result).is_some();
        if is_created {
            created.push(acl);
        }
    }

    if output.is_json() || !created.is_empty() {
        output.print(&created, || table(&created))?;
    }
    failures.into_result()
}

/// Deletes the ACLs that match the filter, after a confirmation.
async fn delete(admin: &Admin, filter: AclFilter, yes: bool, output: Output) -> CliResult {
    let matching = admin.list_acls(&filter).await?;
    if matching.is_empty() {
        return Err(CliError::Text("No ACL matches.".to_owned()));
    }
    confirm(&format!("{}Delete these {} ACLs?", table(&matching), matching.len()), yes)?;

    let mut failures = ItemErrors::default();
    let mut deleted = Vec::new();
    for result in admin.delete_acls(&[filter]).await? {
        if let Some(acls) = failures.collect("ACLs", result) {
            deleted.extend(acls);
        }
    }

    if output.is_json() || !deleted.is_empty() {
        output.print(&deleted, || table(&deleted))?;
    }
    failures.into_result()
}

pub(super) fn describe(acl: &Acl) -> String {
    let Acl { principal, operation, permission, resource_type, resource_name, .. } = acl;
    format!("{permission} {operation} on {resource_type} {resource_name} to {principal}")
}

pub(super) fn table(acls: &[Acl]) -> Table {
    // A narrow terminal may leave out a column in which all ACLs have the default value.
    let mut optional = Vec::new();
    if acls.iter().all(|acl| acl.permission == AclPermission::Allow) {
        optional.push("PERMISSION");
    }
    if acls.iter().all(|acl| acl.pattern_type == AclPatternType::Literal) {
        optional.push("PATTERN");
    }
    if acls.iter().all(|acl| acl.host == "*") {
        optional.push("HOST");
    }

    let mut table = Table::new(&["PRINCIPAL", "HOST", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN"])
        .optional(&optional);
    for acl in acls {
        table.add_row(vec![
            acl.principal.clone(),
            acl.host.clone(),
            acl.permission.to_string(),
            acl.operation.to_string(),
            acl.resource_type.to_string(),
            acl.resource_name.clone(),
            acl.pattern_type.to_string(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_star_hint_contains_intended_command() {
        let hint = |resource_type, name: &str, pattern_type| {
            literal_star_hint(&Acl {
                resource_type,
                resource_name: name.to_owned(),
                pattern_type,
                principal: "User:it's".to_owned(),
                host: "*".to_owned(),
                operation: AclOperation::Read,
                permission: AclPermission::Allow,
            })
        };
        use {AclPatternType::*, AclResourceType::*};
        for (kind, name, pattern, wanted) in [
            (Topic, "orders-*", Literal, r#"--principal "User:it's" --topic orders- --prefixed --operation Read"#),
            (Group, "orders-*", Prefixed, "--group orders- --prefixed"),
            (Topic, "*", Prefixed, "--topic '*' --operation Read"),
            (TransactionalId, "*-orders", Literal, "with --prefixed, prefixes"),
        ] {
            let hint = hint(kind, name, pattern).expect("a hint");
            assert!(hint.contains(wanted), "{hint}");
        }
        for name in ["*", "orders", "orders-"] {
            assert_eq!(hint(Topic, name, Literal), None);
        }
    }
}
