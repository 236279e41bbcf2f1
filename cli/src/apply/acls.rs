//! Creates and deletes ACLs so that the cluster matches a list.
//!
//! Each entry of the list says whether its ACL is to be present or absent. With `--remove-unlisted PREFIX`, unlisted ACLs
//! on resources with that prefix are deleted too. Deny ACLs and the caller's own rights stay, and the report
//! says why.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_client::Admin;
use lockgate_client::admin::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, LiteralStar, NamespaceRequest,
};
use serde::Deserialize;

use super::{ApplyArgs, ListEntry, ObjectState, Report, State};
use crate::acl::{describe, principal};
use crate::failure::{CliError, CliResult, ItemErrors};
use crate::output::warn;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    principal: String,
    resource_type: String,
    resource_name: String,
    pattern_type: String,
    operation: String,
    host: String,
    permission: String,
    state: State,
}

impl ListEntry for Entry {
    fn is_present_under(&self, prefix: &str) -> bool {
        self.state == State::Present && self.resource_name.starts_with(prefix)
    }
}

impl Entry {
    fn to_acl(&self) -> Result<Acl, String> {
        if self.resource_name.is_empty() || self.host.is_empty() {
            return Err("resource_name and host must not be empty".to_owned());
        }
        Ok(Acl {
            principal: principal(&self.principal)?,
            resource_type: self.resource_type.parse()?,
            resource_name: self.resource_name.clone(),
            pattern_type: self.pattern_type.parse()?,
            operation: self.operation.parse()?,
            host: self.host.clone(),
            permission: self.permission.parse()?,
        })
    }
}

fn has_operation_of_its_resource(acl: &Acl) -> bool {
    use AclOperation::*;
    let operations: &[_] = match acl.resource_type {
        AclResourceType::Topic => &[Read, Write, Create, Delete, Alter, DescribeConfigs, AlterConfigs],
        AclResourceType::Group => &[Read, Delete, DescribeConfigs, AlterConfigs],
        AclResourceType::Cluster => &[Create, Alter, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
        AclResourceType::TransactionalId => &[Write],
        AclResourceType::Subject => &[Read, Write, Delete, AlterConfigs],
        AclResourceType::DelegationToken | AclResourceType::User => AclOperation::ALL,
    };

    let applies_to_every_resource = matches!(acl.operation, All | Describe);
    applies_to_every_resource || operations.contains(&acl.operation)
}

/// Repeats the broker's checks, because CreateAcls has no way to only validate.
fn refusal(acl: &Acl) -> Option<String> {
    let reason = if !has_operation_of_its_resource(acl) {
        "the resource has no such operation"
    } else if acl.host != "*" && acl.host.parse::<std::net::IpAddr>().is_err() {
        "the host is neither an IP address nor *"
    } else if !matches!(acl.principal.split_once(':'), Some(("User" | "Group", _))) {
        "the principal must begin with User: or Group:"
    } else {
        return None;
    };
    Some(format!("{}: {reason}", name_in_report(acl)))
}

fn wanted_states(list: Vec<Entry>) -> CliResult<BTreeMap<Acl, State>> {
    let mut wanted = BTreeMap::new();
    for entry in list {
        let acl =
            entry.to_acl().map_err(|reason| CliError::Usage(format!("principal {:?}: {reason}", entry.principal)))?;
        let earlier_state = wanted.insert(acl.clone(), entry.state);
        if earlier_state.is_some_and(|earlier| earlier != entry.state) {
            return Err(CliError::Usage(format!("{} is listed as present and as absent", name_in_report(&acl))));
        }
    }
    Ok(wanted)
}

pub(super) async fn apply(list: Vec<Entry>, admin: &Admin, args: &ApplyArgs) -> CliResult<Report> {
    let wanted_states = wanted_states(list)?;
    let existing_acls = BTreeSet::from_iter(admin.list_acls(&AclFilter::default()).await?);
    let caller_principals = if args.remove_unlisted.is_some() { own_principals(admin).await? } else { Vec::new() };

    let Deletions { to_delete, spared } = plan_deletions(&existing_acls, &wanted_states, &caller_principals, args);

    let wanted_acls: Vec<Acl> =
        wanted_states.into_iter().filter(|(_, state)| *state == State::Present).map(|(acl, _)| acl).collect();
    check_denies(admin, &wanted_acls).await?;
    warn_about_literal_stars(&wanted_acls);
    let to_create: Vec<Acl> = wanted_acls.into_iter().filter(|acl| !existing_acls.contains(acl)).collect();

    // Only Lockgate is known to refuse these ACLs, so other brokers get to decide for themselves.
    let refusals: Vec<_> = to_create.iter().filter_map(refusal).collect();
    if !refusals.is_empty() && admin.is_lockgate().await? {
        return Err(CliError::Items(refusals));
    }

    let changed_acls = to_create.iter().chain(to_delete.iter().copied()).collect();
    check_rights(admin, changed_acls).await?;

    let report = Report {
        before: to_delete.iter().map(|acl| (name_in_report(acl), ObjectState::Present)).collect(),
        after: to_create.iter().map(|acl| (name_in_report(acl), ObjectState::Present)).collect(),
        spared,
    };
    if !args.dry_run {
        send_changes(admin, &to_create, to_delete).await?;
    }
    Ok(report)
}

/// Refuses each Deny that denies nothing. That includes existing ones, on which the list's author relies just as much.
async fn check_denies(admin: &Admin, acls: &[Acl]) -> CliResult {
    if acls.iter().all(|acl| acl.permission == AclPermission::Allow) {
        return Ok(());
    }

    let super_users = admin.super_users().await?;
    let mut refusals = Vec::new();
    for acl in acls {
        if let Some(problem) = acl.deny_problem(&super_users) {
            refusals.push(format!("{}: {problem}", name_in_report(acl)));
        }
    }
    if refusals.is_empty() { Ok(()) } else { Err(CliError::Items(refusals)) }
}

fn warn_about_literal_stars(acls: &[Acl]) {
    warn(acls.iter().flat_map(LiteralStar::in_acl).map(|star| star.to_string()).collect());
}

/// Stops after the first request in which any ACL fails, with the errors of all ACLs that failed in it.
async fn send_changes(admin: &Admin, to_create: &[Acl], to_delete: Vec<&Acl>) -> CliResult {
    // Create first, so that an old right is deleted only after its replacements exist.
    if !to_create.is_empty() {
        let results = admin.create_acls(to_create).await?;
        ItemErrors::all(to_create.iter().map(name_in_report).zip(results).collect())?;
    }
    if !to_delete.is_empty() {
        let filters: Vec<_> = to_delete.iter().copied().map(AclFilter::exactly).collect();
        let results = admin.delete_acls(&filters).await?;
        ItemErrors::all(to_delete.into_iter().map(name_in_report).zip(results).collect())?;
    }
    Ok(())
}

struct Deletions<'a> {
    to_delete: Vec<&'a Acl>,
    spared: BTreeMap<String, &'static str>,
}

fn plan_deletions<'a>(
    existing_acls: &'a BTreeSet<Acl>,
    wanted_states: &BTreeMap<Acl, State>,
    caller_principals: &[String],
    args: &ApplyArgs,
) -> Deletions<'a> {
    let mut to_delete = Vec::new();
    let mut spared = BTreeMap::new();
    for acl in existing_acls {
        match wanted_states.get(acl) {
            Some(State::Present) => {}
            Some(State::Absent) => to_delete.push(acl),
            None if is_covered_by_remove_unlisted(acl, args) => match reason_to_spare(acl, caller_principals) {
                Some(reason) => {
                    spared.insert(name_in_report(acl), reason);
                }
                None => to_delete.push(acl),
            },
            None => warn_if_operation_all_is_absent(acl, wanted_states),
        }
    }
    Deletions { to_delete, spared }
}

/// ACLs on the cluster itself are never covered.
fn is_covered_by_remove_unlisted(acl: &Acl, args: &ApplyArgs) -> bool {
    let Some(prefix) = &args.remove_unlisted else { return false };
    acl.resource_name.starts_with(prefix) && acl.resource_type != AclResourceType::Cluster
}

fn reason_to_spare(acl: &Acl, caller_principals: &[String]) -> Option<&'static str> {
    if acl.permission == AclPermission::Deny {
        Some("Deny")
    } else if caller_principals.contains(&acl.principal) {
        Some("own right")
    } else if lockgate_common::names::is_mirror_principal(&acl.principal) {
        Some("login of a mirror")
    } else {
        None
    }
}

/// A user who lists the operation All as absent may expect that to delete the ACLs for single operations too. Warns that
/// `acl` stays, if it is one of those.
fn warn_if_operation_all_is_absent(acl: &Acl, wanted_states: &BTreeMap<Acl, State>) {
    let with_operation_all = Acl { operation: AclOperation::All, ..acl.clone() };
    if wanted_states.get(&with_operation_all) == Some(&State::Absent) {
        warn(vec![format!("All is an operation of its own, so this stays: {}.", name_in_report(acl))]);
    }
}

/// Fails if the caller may not change all of these ACLs. Without Alter on the cluster, the caller can change only Allow
/// ACLs inside its own namespaces.
async fn check_rights(admin: &Admin, changed_acls: Vec<&Acl>) -> CliResult {
    if changed_acls.is_empty() || admin.may_on_cluster(AclOperation::Alter).await? {
        return Ok(());
    }

    let own_prefixes = own_prefixes(admin).await?;
    let mut refusals = Vec::new();
    for acl in changed_acls {
        let is_in_own_namespace = own_prefixes.iter().any(|prefix| acl.resource_name.starts_with(prefix));
        if acl.permission == AclPermission::Deny || !is_in_own_namespace {
            refusals.push(format!("{}: this needs Alter on the cluster", name_in_report(acl)));
        }
    }
    if refusals.is_empty() { Ok(()) } else { Err(CliError::Items(refusals)) }
}

/// The name prefixes of the caller's namespaces and of their dead-letter topics. Only Lockgate has namespaces.
async fn own_prefixes(admin: &Admin) -> CliResult<Vec<String>> {
    if !admin.is_lockgate().await? {
        return Ok(Vec::new());
    }

    let own_namespaces = admin.identity().await?.namespaces;
    let mut own_prefixes = Vec::new();
    if own_namespaces.is_empty() {
        return Ok(own_prefixes);
    }

    for status in admin.namespaces(&NamespaceRequest::List { prefix: None, with_violations: false }).await? {
        if own_namespaces.contains(&status.namespace.prefix) {
            own_prefixes.extend(status.dead_letter_prefix);
            own_prefixes.push(status.namespace.prefix);
        }
    }
    Ok(own_prefixes)
}

fn name_in_report(acl: &Acl) -> String {
    format!("{} ({}, host {})", describe(acl), acl.pattern_type, acl.host)
}

/// The principals whose ACLs apply to this connection.
async fn own_principals(admin: &Admin) -> CliResult<Vec<String>> {
    let mut principals = vec!["User:*".to_owned()];
    if admin.is_lockgate().await? {
        let identity = admin.identity().await?;
        principals.push(identity.principal);
        principals.extend(identity.groups);
    } else if let Some(user) = admin.profile().username() {
        principals.push(format!("User:{user}"));
    } else {
        let reason =
            "On Apache Kafka, remove_unlisted needs a login with a password, to know and spare its own rights.";
        return Err(CliError::Text(reason.to_owned()));
    }
    Ok(principals)
}
