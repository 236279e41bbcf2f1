//! Creates and deletes ACLs so that the cluster matches a list.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_client::Admin;
use lockgate_client::admin::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, LiteralStar, NamespaceRequest,
};
use serde::Deserialize;

use super::{ApplyArgs, ListEntry, ObjectState, Report, State};
use crate::acl::{describe, principal};
use crate::config::warn;
use crate::failure::{CliError, CliResult, ItemErrors};

#[derive(Deserialize)]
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

/// Why Lockgate would refuse the ACL, or `None` if it is valid. This repeats the broker's checks, because CreateAcls has
/// no way to only validate.
fn refusal(acl: &Acl) -> Option<String> {
    use AclOperation::*;
    let operations: &[_] = match acl.resource_type {
        AclResourceType::Topic => &[Read, Write, Create, Delete, Alter, DescribeConfigs, AlterConfigs],
        AclResourceType::Group => &[Read, Delete, DescribeConfigs, AlterConfigs],
        AclResourceType::Cluster => &[Create, Alter, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
        AclResourceType::TransactionalId => &[Write],
        AclResourceType::Subject => &[Read, Write, Delete, AlterConfigs],
        AclResourceType::DelegationToken | AclResourceType::User => AclOperation::ALL,
    };

    let is_valid_operation = matches!(acl.operation, All | Describe) || operations.contains(&acl.operation);
    let reason = if !is_valid_operation {
        "the resource has no such operation"
    } else if acl.host != "*" && acl.host.parse::<std::net::IpAddr>().is_err() {
        "the host is neither an IP address nor *"
    } else if !matches!(acl.principal.split_once(':'), Some(("User" | "Group", _))) {
        "the principal must begin with User: or Group:"
    } else {
        return None;
    };
    Some(format!("{}: {reason}", name(acl)))
}

/// Parses the list, and refuses an ACL that is listed with both states.
fn wanted_states(list: Vec<Entry>) -> CliResult<BTreeMap<Acl, State>> {
    let mut wanted = BTreeMap::new();
    for entry in list {
        let acl =
            entry.to_acl().map_err(|reason| CliError::Usage(format!("principal {:?}: {reason}", entry.principal)))?;
        let earlier_state = wanted.insert(acl.clone(), entry.state);
        if earlier_state.is_some_and(|earlier| earlier != entry.state) {
            return Err(CliError::Usage(format!("{} is listed as present and as absent", name(&acl))));
        }
    }
    Ok(wanted)
}

pub(super) async fn apply(list: Vec<Entry>, admin: &Admin, args: &ApplyArgs) -> CliResult<Report> {
    let mut wanted = wanted_states(list)?;
    let existing = BTreeSet::from_iter(admin.list_acls(&AclFilter::default()).await?);
    let caller_principals = if args.remove_unlisted.is_some() { own_principals(admin).await? } else { Vec::new() };

    let mut report = Report::default();
    let mut deleted = Vec::new();
    for acl in &existing {
        let has_prefix = args.remove_unlisted.as_ref().is_some_and(|prefix| acl.resource_name.starts_with(prefix));
        let is_covered_by_removal = has_prefix && acl.resource_type != AclResourceType::Cluster;
        match wanted.get(acl) {
            Some(State::Present) => {}
            Some(State::Absent) => deleted.push(acl),
            None if !is_covered_by_removal => {
                // A user who lists the operation All as absent may expect that to delete this ACL too.
                let with_operation_all = Acl { operation: AclOperation::All, ..acl.clone() };
                if wanted.get(&with_operation_all) == Some(&State::Absent) {
                    warn(vec![format!("All is an operation of its own, so this stays: {}.", name(acl))]);
                }
            }
            None if acl.permission == AclPermission::Deny => {
                report.spared.insert(name(acl), "Deny");
            }
            None if caller_principals.contains(&acl.principal) => {
                report.spared.insert(name(acl), "own right");
            }
            None => deleted.push(acl),
        }
    }

    wanted.retain(|_, state| *state == State::Present);
    warn(wanted.keys().flat_map(LiteralStar::in_acl).map(|star| star.to_string()).collect());
    let created: Vec<Acl> = wanted.into_keys().filter(|acl| !existing.contains(acl)).collect();

    let refusals: Vec<_> = created.iter().filter_map(refusal).collect();
    if !refusals.is_empty() && admin.is_lockgate().await? {
        return Err(CliError::Items(refusals));
    }
    check_rights(admin, created.iter().chain(deleted.iter().copied()).collect()).await?;

    report.before.extend(deleted.iter().map(|acl| (name(acl), ObjectState::Present)));
    report.after.extend(created.iter().map(|acl| (name(acl), ObjectState::Present)));

    // Create first, so that an old right is deleted only after its replacements exist.
    if !args.dry_run && !created.is_empty() {
        let results = admin.create_acls(&created).await?;
        ItemErrors::all(created.iter().map(name).zip(results).collect())?;
    }
    if !args.dry_run && !deleted.is_empty() {
        let filters: Vec<_> = deleted.iter().copied().map(AclFilter::exactly).collect();
        let results = admin.delete_acls(&filters).await?;
        ItemErrors::all(deleted.into_iter().map(name).zip(results).collect())?;
    }
    Ok(report)
}

/// Without Alter on the cluster, the caller can change only Allow ACLs inside its own namespaces.
async fn check_rights(admin: &Admin, changed: Vec<&Acl>) -> CliResult {
    if changed.is_empty() || admin.may_on_cluster(AclOperation::Alter).await? {
        return Ok(());
    }

    let own = if admin.is_lockgate().await? { admin.identity().await?.namespaces } else { Vec::new() };
    let mut own_prefixes = Vec::new();
    for prefix in own {
        let request = NamespaceRequest::List { prefix: Some(prefix), with_violations: false };
        for status in admin.namespaces(&request).await? {
            own_prefixes.extend(status.dead_letter_prefix);
            own_prefixes.push(status.namespace.prefix);
        }
    }

    let mut refusals = Vec::new();
    for acl in changed {
        let is_in_own_namespace = own_prefixes.iter().any(|prefix| acl.resource_name.starts_with(prefix));
        if acl.permission == AclPermission::Deny || !is_in_own_namespace {
            refusals.push(format!("{}: this needs Alter on the cluster", name(acl)));
        }
    }
    if refusals.is_empty() { Ok(()) } else { Err(CliError::Items(refusals)) }
}

fn name(acl: &Acl) -> String {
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
