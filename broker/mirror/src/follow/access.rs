//! Copies [`AccessItem`]s from the source: ACLs, quotas and users.
//!
//! The catalog's `copied_access` lists the copied items with the ids of their source clusters. A mirror changes no existing item
//! that is not from its source.

use std::collections::BTreeMap;

use lockgate_catalog::acl::{Permission, ResourceType};
use lockgate_catalog::copied_access::AccessItem;
use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_common::names::{FIRST_USERS, is_mirror_login, is_mirror_principal};
use lockgate_extensions::MirrorProblem;
use lockgate_services::Services;
use lockgate_services::mirrors::access::{check_limits, checked_acl, checked_quota, checked_user};
use lockgate_services::mirrors::mirror_session;

use super::limits::{ACCESS_ENTRIES_PER_CHANGE, MAX_NAMES_PER_WARNING};
use super::{FollowError, Mode};
use crate::source::{Source, SourceError, SourceUsers, printable};

#[derive(Default)]
pub(crate) struct AccessFollower {
    /// The users as they were last read. They are kept because the source sends them only when they have changed.
    users: SourceUsers,
}

/// The source's items. Only the kinds that could be read are changed here.
#[derive(Default)]
struct SourceAccess {
    /// Each item, with the catalog records that create it.
    items: BTreeMap<AccessItem, Vec<CatalogRecord>>,
    has_read_acls: bool,
    has_read_quotas: bool,
    has_read_users: bool,
    invalid_item_reasons: Vec<String>,
}

enum ApplyOutcome {
    Done,
    /// The next changes would exceed a limit of the catalog.
    LimitReached {
        reason: String,
    },
}

/// An item that has to change here, so that it is as at the source.
struct AccessChange<'a> {
    item: &'a AccessItem,
    action: AccessAction,
}

enum AccessAction {
    Copy,
    Remove,
}

impl AccessChange<'_> {
    /// Whether the change may give a principal more rights: it removes a denying ACL, or adds or changes any other item.
    fn may_allow_more(&self) -> bool {
        let is_denying_acl = matches!(self.item, AccessItem::Acl(acl) if acl.permission == Permission::Deny);
        match self.action {
            AccessAction::Copy => !is_denying_acl,
            AccessAction::Remove => is_denying_acl,
        }
    }
}

impl AccessFollower {
    /// Reads the source's items, and returns the problems and warnings. With [`Mode::Apply`], it also makes the local copies
    /// equal to the items.
    pub(crate) async fn follow(
        &mut self,
        services: &Services,
        mirror: &Mirror,
        source: &Source,
        mode: Mode,
    ) -> Result<Findings, FollowError> {
        let spec = &mirror.spec;
        let mut access = SourceAccess::default();
        let mut findings = Findings::default();

        if spec.acls || spec.cluster_acls {
            match access.read_acls(mirror, source).await {
                Ok(()) => access.has_read_acls = true,
                Err(error) => report_read_error("ACLs", error, &mut findings)?,
            }
        }
        if spec.quotas {
            match access.read_quotas(source).await {
                Ok(()) => access.has_read_quotas = true,
                Err(error) => report_read_error("quotas", error, &mut findings)?,
            }
        }
        if spec.users {
            match self.read_users(services, source, &mut access).await {
                Ok(()) => access.has_read_users = true,
                Err(error) => report_read_error("users", error, &mut findings)?,
            }
        }

        if mode == Mode::Apply {
            let outcome = access.apply(services, mirror).await?;
            if let ApplyOutcome::LimitReached { reason } = outcome {
                findings.problems.push(MirrorProblem::new(MirrorProblem::ACCESS, None, reason));
            }
        }

        let image = services.cluster.catalog.image();
        let conflicting_items = access.conflicting_items(&image, mirror);
        warn_of(&access.invalid_item_reasons, "not copied", &mut findings);
        warn_of(&conflicting_items, "different here, and not from this mirror", &mut findings);
        Ok(findings)
    }

    async fn read_users(
        &mut self,
        services: &Services,
        source: &Source,
        access: &mut SourceAccess,
    ) -> Result<(), SourceError> {
        let fingerprint = self.users.fingerprint;
        let last_fingerprint = if fingerprint == 0 { None } else { Some(fingerprint) };
        if let Some(changed_users) = source.users(last_fingerprint).await? {
            self.users = changed_users;
        }

        // The users that each cluster creates at its first start are not copied, nor are the logins of mirrors.
        for (name, credentials) in &self.users.by_name {
            if FIRST_USERS.contains(&name.as_str()) || is_mirror_login(name) {
                continue;
            }
            match checked_user(&services.config, &services.cluster.catalog, name, credentials) {
                Ok(records) => {
                    access.items.insert(AccessItem::User(name.clone()), records);
                }
                Err(reason) => access.invalid_item_reasons.push(format!("user {name} ({reason})")),
            }
        }
        Ok(())
    }
}

/// Adds the problem that a kind of items could not be read. A failed connection is returned instead, and ends this attempt.
fn report_read_error(kind: &str, error: SourceError, findings: &mut Findings) -> Result<(), SourceError> {
    if matches!(error, SourceError::Connection(_)) {
        return Err(error);
    }

    let message = format!("{kind} are not copied: {error}");
    findings.problems.push(MirrorProblem::new(MirrorProblem::ACCESS, None, message));
    Ok(())
}

/// Adds one warning that counts the items and names the first ones, unless there are none.
fn warn_of(items: &[String], text: &str, findings: &mut Findings) {
    if items.is_empty() {
        return;
    }
    let names = items.iter().take(MAX_NAMES_PER_WARNING).map(|item| printable(item)).collect::<Vec<_>>().join("; ");
    let count = items.len();
    findings.warnings.push(format!("{count} ACLs, quotas or users are {text}: {names}"));
}

/// Whether the item was copied from this mirror's source.
fn is_own(image: &CatalogImage, mirror: &Mirror, item: &AccessItem) -> bool {
    image.copied_access.get(item) == Some(&mirror.source_cluster_id)
}

impl SourceAccess {
    /// The names of the items that exist here with other values, and that the mirror may not change because it has not copied them.
    fn conflicting_items(&self, image: &CatalogImage, mirror: &Mirror) -> Vec<String> {
        let mut names = Vec::new();
        for (item, source_records) in &self.items {
            let local_records = item.records(image);
            let differs_here = !local_records.is_empty() && local_records != *source_records;
            if differs_here && !is_own(image, mirror, item) {
                names.push(item.to_string());
            }
        }
        names
    }

    /// Adds the selected ACLs to the items. An invalid allowing ACL is left out, but an invalid denying ACL fails all of them.
    async fn read_acls(&mut self, mirror: &Mirror, source: &Source) -> Result<(), SourceError> {
        let mut acls = source.acls().await?;
        acls.retain(|acl| selects_acl(mirror, acl.resource_type == ResourceType::Cluster.code()));
        acls.retain(|acl| !is_mirror_principal(acl.principal.as_str()));

        let mut items = Vec::new();
        for acl in &acls {
            let name = format!("ACL of {} on {}", acl.principal, acl.resource_name);
            match checked_acl(acl) {
                Ok(binding) => items.push((AccessItem::Acl(binding.clone()), vec![CatalogRecord::Acl(binding)])),
                Err(reason) if acl.permission_type == Permission::Allow.code() => {
                    self.invalid_item_reasons.push(format!("{name} ({reason})"));
                }
                Err(reason) => {
                    let text =
                        format!("a denying {name} cannot be stored, and the others would allow too much: {reason}");
                    return Err(SourceError::Settings(printable(&text)));
                }
            }
        }

        self.items.extend(items);
        Ok(())
    }

    async fn read_quotas(&mut self, source: &Source) -> Result<(), SourceError> {
        for entry in source.quotas().await? {
            match checked_quota(&entry) {
                Ok((entity, records)) => {
                    self.items.insert(AccessItem::Quota(entity), records);
                }
                Err(reason) => self.invalid_item_reasons.push(format!("a quota ({reason})")),
            }
        }
        Ok(())
    }

    /// Whether items of this kind were read from the source. Only then does the item's absence mean that it was removed there.
    fn is_followed(&self, mirror: &Mirror, item: &AccessItem) -> bool {
        match item {
            AccessItem::Acl(acl) => {
                self.has_read_acls && selects_acl(mirror, acl.resource_type == ResourceType::Cluster)
            }
            AccessItem::Quota(_) => self.has_read_quotas,
            AccessItem::User(_) => self.has_read_users,
        }
    }

    /// The next items to change. Those that take rights away come first, so that no state in between allows more than both
    /// the old and the new ACLs.
    fn changes(&self, image: &CatalogImage, mirror: &Mirror) -> Vec<AccessItem> {
        let mut changes = Vec::new();
        for (item, source_records) in &self.items {
            let local_records = item.records(image);
            let may_change = local_records.is_empty() || is_own(image, mirror, item);
            if may_change && local_records != *source_records {
                changes.push(AccessChange { item, action: AccessAction::Copy });
            }
        }
        for item in image.copied_access.keys() {
            if is_own(image, mirror, item) && self.is_followed(mirror, item) && !self.items.contains_key(item) {
                changes.push(AccessChange { item, action: AccessAction::Remove });
            }
        }

        // The changes that may allow more come last.
        changes.sort_by_key(AccessChange::may_allow_more);
        changes.into_iter().take(ACCESS_ENTRIES_PER_CHANGE).map(|change| change.item.clone()).collect()
    }

    /// The records that remove these items, and add them again if the source has them.
    fn records(&self, image: &CatalogImage, mirror: &Mirror, changes: &[AccessItem]) -> Vec<CatalogRecord> {
        let mut records = Vec::new();
        for item in changes {
            records.extend(item.removal(image));
            if let Some(source_records) = self.items.get(item) {
                let source_cluster_id = mirror.source_cluster_id.clone();
                records.extend(source_records.iter().cloned());
                records.push(CatalogRecord::AccessCopied { item: item.clone(), source_cluster_id });
            }
        }
        records
    }

    /// Works like [`Self::changes`], but returns none if the mirror no longer runs with the settings for which the items were read.
    fn changes_if_still_wanted(&self, image: &CatalogImage, mirror: &Mirror) -> Vec<AccessItem> {
        let is_mirror_unchanged =
            image.mirror_by_id(mirror.id).is_some_and(|current| current.is_running() && current.spec == mirror.spec);
        if is_mirror_unchanged { self.changes(image, mirror) } else { Vec::new() }
    }

    /// Makes the copies equal to the source, in as many changes of the catalog as that takes.
    async fn apply(&self, services: &Services, mirror: &Mirror) -> Result<ApplyOutcome, FollowError> {
        // The audit log shows the mirror as the author of the changes.
        let session = mirror_session(&mirror.name);
        while !self.changes(&services.cluster.catalog.image(), mirror).is_empty() {
            let catalog_change = services.cluster.catalog.change(|image| {
                let changes = self.changes_if_still_wanted(image, mirror);
                let records = self.records(image, mirror, &changes);
                check_limits(image, &records).map(|()| (records, changes))
            });
            let changes = match catalog_change.await {
                // The mirror or the items have changed meanwhile, and nothing is left to do.
                Ok(changes) if changes.is_empty() => break,
                Ok(changes) => changes,
                Err(ChangeError::Refused(reason)) => return Ok(ApplyOutcome::LimitReached { reason }),
                Err(ChangeError::Catalog(error)) => return Err(error.into()),
            };

            for item in changes {
                let operation = if self.items.contains_key(&item) { "copy from source" } else { "remove as at source" };
                services.audit().log_change(&session, operation, &item.to_string());
            }
        }
        Ok(ApplyOutcome::Done)
    }
}

/// Whether the mirror copies an ACL. Those on the cluster resource have a setting of their own.
fn selects_acl(mirror: &Mirror, is_on_cluster: bool) -> bool {
    if is_on_cluster { mirror.spec.cluster_acls } else { mirror.spec.acls }
}
