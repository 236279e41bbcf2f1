//! Lists, creates, changes and deletes [namespaces](lockgate_catalog::namespaces).
//!
//! A *violation* is an exceeded limit, or an existing topic that breaks a rule.

mod audit;
mod dry_run;
mod identity;
mod patterns;
mod rules;
mod validate;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_auth::audit::AuditLog;
use lockgate_catalog::acl::{AclBinding, Operation};
use lockgate_catalog::namespaces::{Namespaces, StoredNamespace};
use lockgate_catalog::{Catalog, CatalogImage, CatalogRecord};
use lockgate_config::Config;
use lockgate_extensions::{Namespace, NamespaceRequest, NamespaceStatus};

pub use self::identity::identity;
pub(crate) use self::rules::{CheckStage, Rules, check_new_defaults, enforce};
use crate::control::ControlError;
use crate::schemas::{NamespaceSubjects, SchemaService};
use crate::usage::EntryCounts;

/// The others are only counted.
const MAX_LINES_PER_LIST: usize = 1_000;
/// Each namespace gets an equal share.
const MAX_VIOLATIONS_OF_ALL_NAMESPACES: usize = 50_000;
/// A line may quote a long pattern or config.
const MAX_LINE_BYTES: usize = 1_000;
pub(crate) const MAX_NAMES_PER_LINE: usize = 10;

enum Change {
    Create(Namespace),
    Update(Namespace),
    Delete { prefix: String },
}

impl Change {
    fn prefix(&self) -> &str {
        match self {
            Self::Create(namespace) | Self::Update(namespace) => &namespace.prefix,
            Self::Delete { prefix } => prefix,
        }
    }

    fn audit_operation(&self) -> &'static str {
        match self {
            Self::Create(_) => "CreateNamespace",
            Self::Update(_) => "UpdateNamespace",
            Self::Delete { .. } => "DeleteNamespace",
        }
    }

    fn audit_resource(&self) -> String {
        match self {
            Self::Create(namespace) | Self::Update(namespace) => {
                format!("Namespace:{} owners={:?} {}", namespace.prefix, namespace.owners, rules_text(namespace))
            }
            Self::Delete { prefix } => format!("Namespace:{prefix}"),
        }
    }
}

/// A namespace before and after a [`Change`]. It is `None` while it does not exist.
struct Changed {
    before: Option<StoredNamespace>,
    after: Option<StoredNamespace>,
}

/// Carries out the requests about namespaces.
#[derive(Clone, Copy)]
pub struct NamespaceCommands<'a> {
    pub(crate) config: &'a Config,
    pub(crate) catalog: &'a Catalog,
    pub(crate) schemas: &'a dyn SchemaService,
    pub(crate) counts: EntryCounts<'a>,
    pub(crate) audit: &'a AuditLog,
}

impl<'a> NamespaceCommands<'a> {
    pub fn respond(
        self,
        access: &'a Access,
        request: NamespaceRequest,
    ) -> BoxFuture<'a, Result<Vec<NamespaceStatus>, ControlError>> {
        Box::pin(async move {
            let (change, dry_run) = match request {
                NamespaceRequest::List { prefix, with_violations } => {
                    return self.list(access, prefix, with_violations);
                }
                NamespaceRequest::Create { namespace, dry_run } => (Change::Create(namespace), dry_run),
                NamespaceRequest::Update { namespace, dry_run } => (Change::Update(namespace), dry_run),
                NamespaceRequest::Delete { prefix, dry_run } => (Change::Delete { prefix }, dry_run),
            };

            let Changed { before, after } = if dry_run {
                dry_run::authorize(access)?;
                let (_records, outcome) = decide(self.config, &self.catalog.image(), &change)?;
                if let Some(namespace) = &outcome.after {
                    dry_run::authorize_contents(self.schemas, access, namespace)?;
                }
                outcome
            } else {
                self.store_and_audit(access, &change).await?
            };

            let image = self.catalog.image();
            Ok(match (before, after) {
                (None, Some(after)) => vec![self.status_after_create(&image, &after).await],
                (Some(before), Some(after)) => vec![self.status_after_update(&image, &before, &after)],
                (Some(before), None) => vec![status_after_delete(&image, &before)],
                (None, None) => Vec::new(),
            })
        })
    }

    async fn status_after_create(&self, image: &CatalogImage, namespace: &StoredNamespace) -> NamespaceStatus {
        let mut status = self.status_with_warnings(image, namespace);
        status.taken_over = self.taken_over(image, namespace).await;
        status
    }

    fn status_after_update(
        &self,
        image: &CatalogImage,
        before: &StoredNamespace,
        after: &StoredNamespace,
    ) -> NamespaceStatus {
        let mut status = self.status_with_warnings(image, after);
        let has_lost_owner = !before.spec.owners.is_subset(&after.spec.owners);
        if has_lost_owner {
            // The ACLs that the former owner created stay in force. ACLs do not record their creator, so list all for review.
            status.remaining_acls = acls_inside(image, after);
        }
        status
    }

    /// The status with the namespace's violations, and with warnings about its rules and its unknown owners.
    fn status_with_warnings(&self, image: &CatalogImage, namespace: &StoredNamespace) -> NamespaceStatus {
        let mut status =
            NamespaceStatus { violations: self.violations(image, namespace, MAX_LINES_PER_LIST), ..status(namespace) };
        status.warnings = Rules::new(namespace).warnings(&image.config_defaults(&self.config.topic_defaults));
        for owner in &namespace.spec.owners {
            if !validate::is_known_owner(self.config, image, owner) {
                status.warnings.push(format!("owner {owner} does not exist yet, unless it logs in without a password"));
            }
        }
        status
    }

    async fn store_and_audit(&self, access: &Access, change: &Change) -> Result<Changed, ControlError> {
        let entry = self.audit.begin(access.session(), change.audit_operation(), change.audit_resource());
        let result = self.store(change).await;
        entry.end(result.as_ref().err().map(|error| error.code));
        let outcome = result?;

        for difference in audit::differences(&outcome) {
            let resource = format!("Namespace:{} {difference}", change.prefix());
            self.audit.log_change(access.session(), change.audit_operation(), &resource);
        }
        Ok(outcome)
    }

    async fn store(&self, change: &Change) -> Result<Changed, ControlError> {
        Ok(self.catalog.change(|image| decide(self.config, image, change)).await?)
    }

    fn list(
        &self,
        access: &Access,
        prefix: Option<String>,
        with_violations: bool,
    ) -> Result<Vec<NamespaceStatus>, ControlError> {
        let image = access.image();
        let sees_all = access.allows_on_cluster(Operation::Describe);
        let listed_namespaces = if prefix.is_some() { 1 } else { image.namespaces.iter().len().max(1) };
        let max_lines = MAX_LINES_PER_LIST.min(MAX_VIOLATIONS_OF_ALL_NAMESPACES / listed_namespaces);

        let mut statuses = Vec::new();
        for namespace in image.namespaces.iter() {
            let is_visible = sees_all || access.owns(namespace);
            if is_visible && prefix.as_ref().is_none_or(|prefix| namespace.spec.prefix == *prefix) {
                let violations =
                    if with_violations { self.violations(image, namespace, max_lines) } else { Vec::new() };
                statuses.push(NamespaceStatus { violations, ..status(namespace) });
            }
        }

        if statuses.is_empty() {
            // An owner gets the same error for a missing namespace as for that of another owner.
            if !sees_all {
                return Err(crate::usage::denial(access, "namespaces"));
            }
            if let Some(prefix) = prefix {
                return Err(not_found(&prefix));
            }
        }
        Ok(statuses)
    }

    fn violations(&self, image: &CatalogImage, namespace: &StoredNamespace, max_lines: usize) -> Vec<String> {
        let rules = Rules::new(namespace);
        let defaults = image.config_defaults(&self.config.topic_defaults);

        let namespaces = set_of_one(namespace);
        let acl_count = image.acls.iter().filter(|acl| namespaces.of_acl(acl).is_some()).count();
        let exceeded_limits = self
            .counts
            .namespace_limits(namespace, namespace.partitions(image), acl_count as u64)
            .into_iter()
            .filter(|limit| limit.max.is_some_and(|max| limit.used > max))
            .map(|limit| format!("{}: {}", limit.name, limit.text()));
        let broken_rules =
            namespace.topics(image).flat_map(|topic| rules.of_topic(topic.name.as_str(), &topic.configs, &defaults));
        truncate_lines(exceeded_limits.chain(broken_rules), max_lines)
    }

    /// Lists the existing resources inside a new namespace, which come under the control of its owners.
    async fn taken_over(&self, image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
        let NamespaceSubjects { inside: subjects, outside_references } =
            self.schemas.contents_of(&set_of_one(namespace));
        let counts = self.counts.count_prefix(&namespace.spec.prefix).await;
        let topics = namespace.topics(image).map(|topic| topic.name.to_string()).collect();

        let mut lines = Vec::new();
        for (kind, names) in [
            ("topics", topics),
            ("deleted topics", namespace.deleted_topics(image).map(|topic| topic.name.to_string()).collect()),
            ("subjects", subjects),
            ("references to subjects outside, for which readers now need rights of their own", outside_references),
        ] {
            if !names.is_empty() {
                lines.push(names_line(kind, &names));
            }
        }

        for (kind, count) in [("groups", counts.groups), ("transactional ids", counts.transactional_ids)] {
            if count > 0 {
                lines.push(format!("{kind} ({count})"));
            }
        }
        for broker in counts.missing_brokers {
            lines.push(format!("groups and transactional ids are not counted at {broker}"));
        }
        for acl in acls_inside(image, namespace) {
            lines.push(format!("ACL: {acl}"));
        }
        lines
    }
}

/// The most bytes that the statuses in the response to a request have.
pub fn status_bytes(image: &CatalogImage, request: &NamespaceRequest) -> usize {
    let namespace_count = image.namespaces.iter().len();
    let spec_bytes = namespace_count * validate::MAX_NAMESPACE_BYTES;
    match request {
        NamespaceRequest::List { prefix: None, with_violations: false } => spec_bytes,
        NamespaceRequest::List { prefix: None, with_violations: true } => {
            spec_bytes + MAX_VIOLATIONS_OF_ALL_NAMESPACES.min(namespace_count * MAX_LINES_PER_LIST) * MAX_LINE_BYTES
        }
        _ => validate::MAX_NAMESPACE_BYTES + MAX_LINES_PER_LIST * MAX_LINE_BYTES,
    }
}

fn status_after_delete(image: &CatalogImage, namespace: &StoredNamespace) -> NamespaceStatus {
    NamespaceStatus { remaining_acls: acls_inside(image, namespace), ..status(namespace) }
}

fn rules_text(namespace: &Namespace) -> serde_json::Value {
    serde_json::json!({"report_only": namespace.report_only, "limits": namespace.limits, "topics": namespace.topics})
}

/// Validates the change, and returns its catalog records and its outcome. Stores nothing.
fn decide(
    config: &Config,
    image: &CatalogImage,
    change: &Change,
) -> Result<(Vec<CatalogRecord>, Changed), ControlError> {
    let prefix = change.prefix();
    let before = image.namespaces.get(prefix).cloned();
    let after = match (change, &before) {
        (Change::Create(_), Some(_)) => {
            let reason = format!("namespace '{prefix}' already exists");
            return Err(ControlError { code: ResponseError::DuplicateResource, reason });
        }
        (Change::Update(_) | Change::Delete { .. }, None) => return Err(not_found(prefix)),
        (Change::Delete { .. }, Some(_)) => None,
        (Change::Create(spec) | Change::Update(spec), _) => {
            Some(validate::to_store(config, image, spec, before.as_ref())?)
        }
    };

    let mut records = Vec::new();
    if before != after {
        records.push(match &after {
            Some(after) => CatalogRecord::Namespace(Box::new(after.clone())),
            None => CatalogRecord::NamespaceDeleted { prefix: prefix.to_owned() },
        });
    }
    Ok((records, Changed { before, after }))
}

fn not_found(prefix: &str) -> ControlError {
    ControlError { code: ResponseError::ResourceNotFound, reason: format!("namespace '{prefix}' does not exist") }
}

fn status(StoredNamespace { spec, dead_letter_prefix, owners_may_purge }: &StoredNamespace) -> NamespaceStatus {
    // `owners_may_purge` is stored beside the spec. Responses show it inside the spec, and only if it is set.
    let namespace = Namespace { owners_may_purge: owners_may_purge.then_some(true), ..spec.clone() };
    NamespaceStatus { namespace, dead_letter_prefix: dead_letter_prefix.clone(), ..Default::default() }
}

/// Builds a set with only this namespace, so that resources can be matched against a namespace that is not in the catalog.
fn set_of_one(namespace: &StoredNamespace) -> Namespaces {
    let mut namespaces = Namespaces::default();
    namespaces.insert(namespace);
    namespaces
}

/// Keeps the first `max_lines` lines, and replaces the rest with their count.
fn truncate_lines(mut lines: impl Iterator<Item = String>, max_lines: usize) -> Vec<String> {
    let mut first_lines = Vec::new();
    for line in lines.by_ref().take(max_lines) {
        if line.len() > MAX_LINE_BYTES {
            first_lines.push(format!("{}...", &line[..line.floor_char_boundary(MAX_LINE_BYTES)]));
        } else {
            first_lines.push(line);
        }
    }

    let more = lines.count();
    if more > 0 {
        first_lines.push(format!("and {more} more"));
    }
    first_lines
}

fn acls_inside(image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
    let namespaces = set_of_one(namespace);
    let acls = image.acls.iter().filter(|acl| namespaces.of_acl(acl).is_some());
    truncate_lines(acls.map(|acl| AclBinding::to_string(acl)), MAX_LINES_PER_LIST)
}

/// Returns a line such as `topics (2): a, b`, with at most [`MAX_NAMES_PER_LINE`] names.
fn names_line(kind: &str, names: &[String]) -> String {
    let first_names = names[..names.len().min(MAX_NAMES_PER_LINE)].join(", ");
    let ellipsis = if names.len() > MAX_NAMES_PER_LINE { ", …" } else { "" };
    format!("{kind} ({}): {first_names}{ellipsis}", names.len())
}
