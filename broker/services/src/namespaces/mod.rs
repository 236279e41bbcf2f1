//! Lists, creates, changes and deletes namespaces, and tells callers who they are.

mod rules;
mod validate;

use kafka_protocol::ResponseError;
use lockgate_auth::{Access, Proof};
use lockgate_catalog::acl::{AclBinding, Operation};
use lockgate_catalog::namespaces::{Namespaces, StoredNamespace};
use lockgate_catalog::{CatalogImage, CatalogRecord};
use lockgate_common::extensions::{Identity, Namespace, NamespaceRequest, NamespaceStatus};
use lockgate_common::features::Feature;

pub(crate) use self::rules::{Rules, check_new_defaults, enforce};
use crate::Services;
use crate::control::ControlError;

/// Lines of a list in a response. The others are counted.
const LISTED_LINES: usize = 1_000;
/// Names in one line about what a namespace takes over.
const NAMES_IN_LINE: usize = 10;

pub async fn respond(
    services: &Services,
    access: &Access,
    request: NamespaceRequest,
) -> Result<Vec<NamespaceStatus>, ControlError> {
    let (operation, prefix, wanted, dry_run) = match request {
        NamespaceRequest::List { prefix, with_violations } => return list(services, access, prefix, with_violations),
        NamespaceRequest::Create { namespace, dry_run } => {
            ("CreateNamespace", namespace.prefix.clone(), Some((namespace, true)), dry_run)
        }
        NamespaceRequest::Update { namespace, dry_run } => {
            ("UpdateNamespace", namespace.prefix.clone(), Some((namespace, false)), dry_run)
        }
        NamespaceRequest::Delete { prefix, dry_run } => ("DeleteNamespace", prefix, None, dry_run),
    };
    let settings =
        wanted.iter().map(|(namespace, _)| format!(" owners={:?} {}", namespace.owners, rules_text(namespace)));
    let resource = format!("Namespace:{prefix}{}", String::from_iter(settings));
    let entry = (!dry_run).then(|| services.audit().begin(access.session(), operation, resource));
    let changed = change(services, &prefix, wanted.as_ref(), dry_run).await;
    if let Some(entry) = entry {
        entry.end(changed.as_ref().err().map(|error| error.code));
    }
    let (before, after) = changed?;
    let image = services.cluster.catalog.image();
    let Some(after) = after else {
        let deleted =
            before.map(|before| NamespaceStatus { remaining_acls: acls_inside(&image, &before), ..status(&before) });
        return Ok(Vec::from_iter(deleted));
    };
    let mut status = NamespaceStatus { violations: violations(services, &image, &after), ..status(&after) };
    match before {
        None => status.taken_over = taken_over(services, &image, &after).await,
        // No ACL says who has created it.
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

/// `wanted` says whether the namespace is new, and is `None` for a deletion. Returns the namespace before and after.
async fn change(
    services: &Services,
    prefix: &str,
    wanted: Option<&(Namespace, bool)>,
    dry_run: bool,
) -> Result<(Option<StoredNamespace>, Option<StoredNamespace>), ControlError> {
    let decide = |image: &CatalogImage| {
        let before = image.namespaces.get(prefix).cloned();
        let (record, after) = match (&before, wanted) {
            (Some(_), Some((_, true))) => {
                let reason = format!("namespace '{prefix}' already exists");
                return Err(ControlError { code: ResponseError::DuplicateResource, reason });
            }
            (None, None | Some((_, false))) => return Err(not_found(prefix)),
            (Some(_), None) => (CatalogRecord::NamespaceDeleted { prefix: prefix.to_owned() }, None),
            (_, Some((spec, _))) => {
                let after = validate::to_store(&services.config, image, spec, before.as_ref())?;
                (CatalogRecord::Namespace(Box::new(after.clone())), Some(after))
            }
        };
        Ok((Vec::from_iter((before != after).then_some(record)), (before, after)))
    };
    // A change that is refused must not rule out a downgrade.
    let (_, planned) = decide(&services.cluster.catalog.image())?;
    if dry_run {
        return Ok(planned);
    }
    services.cluster.require_feature(Feature::Namespaces).await?;
    Ok(services.cluster.catalog.change(decide).await?)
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
    let visible = image.namespaces.iter().filter(|namespace| sees_all || access.owns(namespace));
    let found = visible.filter(|namespace| prefix.as_ref().is_none_or(|prefix| namespace.spec.prefix == *prefix));
    let violations = |namespace| if with_violations { violations(services, image, namespace) } else { Vec::new() };
    let found: Vec<_> = found.map(|it| NamespaceStatus { violations: violations(it), ..status(it) }).collect();
    match prefix {
        Some(prefix) if found.is_empty() && sees_all => Err(not_found(&prefix)),
        _ if found.is_empty() && !sees_all => Err(crate::usage::denial(access, "namespaces")),
        _ => Ok(found),
    }
}

fn status(StoredNamespace { spec, dead_letter_prefix }: &StoredNamespace) -> NamespaceStatus {
    NamespaceStatus { namespace: spec.clone(), dead_letter_prefix: dead_letter_prefix.clone(), ..Default::default() }
}

fn alone(namespace: &StoredNamespace) -> Namespaces {
    let mut alone = Namespaces::default();
    alone.insert(namespace);
    alone
}

fn limited(mut lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut listed: Vec<_> = lines.by_ref().take(LISTED_LINES).collect();
    listed.extend(Some(lines.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")));
    listed
}

fn acls_inside(image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
    let alone = alone(namespace);
    limited(image.acls.iter().filter(|acl| alone.of_acl(acl).is_some()).map(|acl| AclBinding::to_string(acl)))
}

fn violations(services: &Services, image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
    let rules = Rules::new(namespace);
    let defaults = services.topic_defaults(image);
    let exceeded = services.namespace_limits(namespace, namespace.partitions(image), 0).into_iter();
    let exceeded = exceeded.filter(|limit| limit.max.is_some_and(|max| limit.used > max));
    let of_topics =
        namespace.topics(image).flat_map(|topic| rules.of_topic(topic.name.as_str(), &topic.configs, &defaults));
    limited(exceeded.map(|limit| format!("{}: {}", limit.name, limit.text())).chain(of_topics))
}

async fn taken_over(services: &Services, image: &CatalogImage, namespace: &StoredNamespace) -> Vec<String> {
    let line = |kind: &str, names: Vec<String>| {
        let rest = if names.len() > NAMES_IN_LINE { ", …" } else { "" };
        let first = names[..names.len().min(NAMES_IN_LINE)].join(", ");
        (!names.is_empty()).then(|| format!("{kind} ({}): {first}{rest}", names.len()))
    };
    let (subjects, referenced) = services.schemas.contents_of(&alone(namespace));
    let ([groups, ids], missing) = services.count_prefix(&namespace.spec.prefix).await;
    let counts = [("groups", groups), ("transactional ids", ids)].into_iter().filter(|(_, count)| *count > 0);
    let named = [
        line("topics", namespace.topics(image).map(|topic| topic.name.to_string()).collect()),
        line("subjects", subjects),
        line("references to subjects outside, for which readers now need rights of their own", referenced),
    ];
    let acls = acls_inside(image, namespace).into_iter().map(|acl| format!("ACL: {acl}"));
    let missing = missing.into_iter().map(|broker| format!("groups and transactional ids are not counted at {broker}"));
    named
        .into_iter()
        .flatten()
        .chain(counts.map(|(kind, count)| format!("{kind} ({count})")))
        .chain(missing)
        .chain(acls)
        .collect()
}

pub fn identity(access: &Access) -> Identity {
    let session = access.session();
    Identity {
        principal: session.principal.to_string(),
        groups: session.principal.groups().iter().map(|group| group.to_string()).collect(),
        is_super_user: access.is_super_user(),
        namespaces: access.own_namespaces().map(|namespace| namespace.spec.prefix.clone()).collect(),
        expires_ms: session.principal.proof().and_then(Proof::ends_ms),
        host: session.host.to_string(),
        listener: session.listener.to_string(),
        cluster_has_namespaces: !access.image().namespaces.is_empty(),
    }
}
