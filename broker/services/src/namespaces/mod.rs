//! Lists, creates, changes and deletes namespaces, and tells callers who they are.

mod audit;
mod rules;
mod validate;

use kafka_protocol::ResponseError;
use lockgate_auth::{Access, Proof};
use lockgate_catalog::acl::{AclBinding, Operation};
use lockgate_catalog::namespaces::{Namespaces, StoredNamespace};
use lockgate_catalog::{CatalogImage, CatalogRecord};
use lockgate_common::extensions::{Identity, Namespace, NamespaceRequest, NamespaceStatus};
use lockgate_common::features::Feature;
use lockgate_config::Config;

pub(crate) use self::rules::{Rules, check_new_defaults, enforce};
use crate::Services;
use crate::control::ControlError;

/// A list in a response has at most this many lines. The others are only counted.
const LISTED_LINES: usize = 1_000;
/// One line of a message has at most this many names.
pub(crate) const NAMES_IN_LINE: usize = 10;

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

pub async fn respond(
    services: &Services,
    access: &Access,
    request: NamespaceRequest,
) -> Result<Vec<NamespaceStatus>, ControlError> {
    let (change, dry_run) = match request {
        NamespaceRequest::List { prefix, with_violations } => return list(services, access, prefix, with_violations),
        NamespaceRequest::Create { namespace, dry_run } => (Change::Create(namespace), dry_run),
        NamespaceRequest::Update { namespace, dry_run } => (Change::Update(namespace), dry_run),
        NamespaceRequest::Delete { prefix, dry_run } => (Change::Delete { prefix }, dry_run),
    };

    let Changed { before, after } = if dry_run {
        let (_, planned) = decide(&services.config, &services.cluster.catalog.image(), &change)?;
        planned
    } else {
        store_and_audit(services, access, &change).await?
    };

    let image = services.cluster.catalog.image();
    let Some(after) = after else {
        let deleted =
            before.map(|before| NamespaceStatus { remaining_acls: acls_inside(&image, &before), ..status(&before) });
        return Ok(Vec::from_iter(deleted));
    };

    let mut status = NamespaceStatus { violations: violations(services, &image, &after), ..status(&after) };
    status.warnings = Rules::new(&after).warnings(&services.topic_defaults(&image));
    for owner in after.spec.owners.iter().filter(|owner| !validate::is_known_owner(&services.config, &image, owner)) {
        status.warnings.push(format!("owner {owner} does not exist yet, unless it logs in without a password"));
    }

    match before {
        None => status.taken_over = taken_over(services, &image, &after).await,
        // An owner was removed. No ACL says who has created it, so all of them are listed.
        Some(before) if !before.spec.owners.is_subset(&after.spec.owners) => {
            status.remaining_acls = acls_inside(&image, &after);
        }
        Some(_) => {}
    }
    Ok(vec![status])
}

fn rules_text(namespace: &Namespace) -> serde_json::Value {
    serde_json::json!({"report_only": namespace.report_only, "limits": namespace.limits, "topics": namespace.topics})
}

async fn store_and_audit(services: &Services, access: &Access, change: &Change) -> Result<Changed, ControlError> {
    let entry = services.audit().begin(access.session(), change.audit_operation(), change.audit_resource());
    let changed = store(services, change).await;
    entry.end(changed.as_ref().err().map(|error| error.code));
    let changed = changed?;

    for difference in audit::differences(&changed) {
        let resource = format!("Namespace:{} {difference}", change.prefix());
        services.audit().log_change(access.session(), change.audit_operation(), &resource);
    }
    Ok(changed)
}

async fn store(services: &Services, change: &Change) -> Result<Changed, ControlError> {
    let catalog = &services.cluster.catalog;
    // A change that is refused must not activate the feature, which rules out a downgrade.
    decide(&services.config, &catalog.image(), change)?;
    services.cluster.require_feature(Feature::Namespaces).await?;
    Ok(catalog.change(|image| decide(&services.config, image, change)).await?)
}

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

fn list(
    services: &Services,
    access: &Access,
    prefix: Option<String>,
    with_violations: bool,
) -> Result<Vec<NamespaceStatus>, ControlError> {
    let image = access.image();
    let sees_all = access.allows_on_cluster(Operation::Describe);

    let mut found = Vec::new();
    for namespace in image.namespaces.iter() {
        let is_visible = sees_all || access.owns(namespace);
        if is_visible && prefix.as_ref().is_none_or(|prefix| namespace.spec.prefix == *prefix) {
            let violations = if with_violations { violations(services, image, namespace) } else { Vec::new() };
            found.push(NamespaceStatus { violations, ..status(namespace) });
        }
    }

    if found.is_empty() {
        if !sees_all {
            return Err(crate::usage::denial(access, "namespaces"));
        }
        if let Some(prefix) = prefix {
            return Err(not_found(&prefix));
        }
    }
    Ok(found)
}

fn status(StoredNamespace { spec, dead_letter_prefix, owners_may_purge }: &StoredNamespace) -> NamespaceStatus {
    let namespace = Namespace { owners_may_purge: owners_may_purge.then_some(true), ..spec.clone() };
    NamespaceStatus { namespace, dead_letter_prefix: dead_letter_prefix.clone(), ..Default::default() }
}

/// A set with only this namespace, which tells what is inside it even if it is not stored.
fn alone(namespace: &StoredNamespace) -> Namespaces {
    let mut alone = Namespaces::default();
    alone.insert(namespace);
    alone
}

fn limited(mut lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut listed: Vec<_> = lines.by_ref().take(LISTED_LINES).collect();
    let more = lines.count();
    if more > 0 {
        listed.push(format!("and {more} more"));
    }
    listed
}

fn acls_inside(image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
    let alone = alone(namespace);
    limited(image.acls.iter().filter(|acl| alone.of_acl(acl).is_some()).map(|acl| AclBinding::to_string(acl)))
}

fn violations(services: &Services, image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
    let rules = Rules::new(namespace);
    let defaults = services.topic_defaults(image);

    let exceeded = services
        .namespace_limits(namespace, namespace.partitions(image), 0)
        .into_iter()
        .filter(|limit| limit.max.is_some_and(|max| limit.used > max))
        .map(|limit| format!("{}: {}", limit.name, limit.text()));
    let of_topics =
        namespace.topics(image).flat_map(|topic| rules.of_topic(topic.name.as_str(), &topic.configs, &defaults));
    limited(exceeded.chain(of_topics))
}

/// Describes what exists already inside a new namespace, and so comes under the control of its owners.
async fn taken_over(services: &Services, image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
    let (subjects, referenced) = services.schemas.contents_of(&alone(namespace));
    let counts = services.count_prefix(&namespace.spec.prefix).await;
    let topics = namespace.topics(image).map(|topic| topic.name.to_string()).collect();

    let mut lines = Vec::new();
    for (kind, names) in [
        ("topics", topics),
        ("deleted topics", namespace.deleted_topics(image).map(|topic| topic.name.to_string()).collect()),
        ("subjects", subjects),
        ("references to subjects outside, for which readers now need rights of their own", referenced),
    ] {
        if !names.is_empty() {
            let first = names[..names.len().min(NAMES_IN_LINE)].join(", ");
            let rest = if names.len() > NAMES_IN_LINE { ", …" } else { "" };
            lines.push(format!("{kind} ({}): {first}{rest}", names.len()));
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

pub fn identity(access: &Access) -> Identity {
    let session = access.session();
    Identity {
        principal: session.principal.to_string(),
        groups: session.principal.groups().iter().map(|group| group.to_string()).collect(),
        is_super_user: access.is_super_user(),
        namespaces: access.own_prefixes(),
        expires_ms: session.principal.proof().and_then(Proof::ends_ms),
        host: session.host.to_string(),
        listener: session.listener.to_string(),
        cluster_has_namespaces: !access.image().namespaces.is_empty(),
        cluster_restored_ms: access.image().restored.as_ref().map(|restored| restored.at_ms),
    }
}
