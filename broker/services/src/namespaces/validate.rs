//! Checks a namespace before it is stored.

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::limits::NAMESPACES;
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_catalog::topic_config::{self, ConfigType};
use lockgate_config::Config;
use lockgate_extensions::{ConfigRule, Namespace};

use super::patterns;
use crate::control::{ControlError, invalid, to_json};

const MAX_PREFIX_BYTES: usize = 200;
/// The size of a namespace as JSON. It has room for some hundred owners, and rules for all configs.
pub(super) const MAX_NAMESPACE_BYTES: usize = 32 << 10;
const MAX_EXEMPT_PATTERNS: usize = 20;

/// Checks `spec` and converts it to the stored form. `before` is the namespace that it replaces, if any.
pub(super) fn to_store(
    config: &Config,
    image: &CatalogImage,
    spec: &Namespace,
    before: Option<&StoredNamespace>,
) -> Result<StoredNamespace, ControlError> {
    check(spec).map_err(invalid)?;
    if before.is_none() && image.namespaces.iter().len() >= NAMESPACES {
        let reason = format!("namespace limit reached: a cluster can have {NAMESPACES}");
        return Err(ControlError { code: ResponseError::PolicyViolation, reason });
    }

    // The namespace `shop.` also gets its dead letter topics, such as `dlq.shop.*`. That prefix is fixed at creation.
    let cluster_prefix = config.share_groups.dead_letter_prefix(image);
    let dead_letter_prefix = match before {
        Some(before) => before.dead_letter_prefix.clone(),
        // Names that begin with `_` are reserved for the broker and the schema registry, so no namespace gets them.
        None if cluster_prefix.is_empty() || cluster_prefix.starts_with('_') => None,
        None => Some(format!("{cluster_prefix}{}", spec.prefix)),
    };

    // `owners_may_purge` lets owners remove deleted topics for good. An update that omits it keeps its value, which is stored
    // beside the spec.
    let owners_may_purge = spec.owners_may_purge.unwrap_or(before.is_some_and(|before| before.owners_may_purge));
    let namespace = StoredNamespace {
        spec: Namespace { owners_may_purge: None, ..spec.clone() },
        dead_letter_prefix,
        owners_may_purge,
    };

    for other in image.namespaces.iter().filter(|other| other.spec.prefix != spec.prefix) {
        check_no_overlap(&namespace, other).map_err(invalid)?;
    }
    Ok(namespace)
}

fn check_no_overlap(namespace: &StoredNamespace, other: &StoredNamespace) -> Result<(), String> {
    for prefix in namespace.topic_prefixes() {
        if let Some(other_prefix) = other.topic_prefixes().find(|other_prefix| overlap(prefix, other_prefix)) {
            let other_name = &other.spec.prefix;
            return Err(format!(
                "'{prefix}' overlaps with '{other_prefix}' of namespace '{other_name}'; choose another prefix"
            ));
        }
    }
    Ok(())
}

/// Whether the owner has a password in this cluster, or a name that begins with the prefix of a token issuer.
/// Users who log in by other means may exist too, but the cluster cannot know them in advance.
pub(super) fn is_known_owner(config: &Config, image: &CatalogImage, owner: &str) -> bool {
    let (kind, name) = owner.split_once(':').unwrap_or_default();
    let mut issuers = config.issuers.iter().filter(|issuer| name.starts_with(&issuer.prefix));
    if kind == "Group" {
        return issuers.any(|issuer| issuer.groups_claim.is_some());
    }
    // An issuer without a prefix matches every name, so it says nothing about this user.
    image.users.contains_key(name) || issuers.any(|issuer| !issuer.prefix.is_empty())
}

/// Whether one prefix begins with the other. `.` and `_` count as the same, because topic names may not differ only in these.
fn overlap(one: &str, other: &str) -> bool {
    // `zip` stops at the end of the shorter prefix.
    one.bytes().zip(other.bytes()).all(|(a, b)| a == b || (is_separator(a) && is_separator(b)))
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b'.' | b'_')
}

fn check(spec: &Namespace) -> Result<(), String> {
    let Namespace { prefix, owners, topics, .. } = spec;
    if to_json(spec).len() > MAX_NAMESPACE_BYTES || topics.exempt.len() > MAX_EXEMPT_PATTERNS {
        return Err(format!(
            "a namespace may have {MAX_NAMESPACE_BYTES} bytes as JSON, and {MAX_EXEMPT_PATTERNS} exempt patterns"
        ));
    }

    if !is_valid_prefix(prefix) {
        return Err(format!(
            "{prefix:?} is not a valid prefix: it must have 1 to {MAX_PREFIX_BYTES} bytes, no * and no spaces, and not begin with _ or :"
        ));
    }

    for owner in owners {
        if !is_valid_owner(owner) {
            return Err(format!("{owner:?} is not a valid owner: name one principal as User:NAME or Group:NAME"));
        }
    }

    patterns::check(topics.name_pattern.iter().chain(&topics.exempt))?;
    for (name, rule) in &topics.configs {
        check_rule(name, rule).map_err(|why| format!("rule for {name}: {why}"))?;
    }
    Ok(())
}

fn is_valid_prefix(prefix: &str) -> bool {
    (1..=MAX_PREFIX_BYTES).contains(&prefix.len())
        && !prefix.starts_with(['_', ':'])
        && !prefix.contains(|character: char| character == '*' || character.is_control() || character.is_whitespace())
}

fn is_valid_owner(owner: &str) -> bool {
    match owner.split_once(':') {
        Some(("User" | "Group", name)) => !name.is_empty() && name != "*",
        _ => false,
    }
}

fn check_rule(name: &str, ConfigRule { min, max, one_of }: &ConfigRule) -> Result<(), String> {
    let config = topic_config::find(name).ok_or("topics have no such config")?;
    let is_number = matches!(config.kind, ConfigType::Int | ConfigType::Short | ConfigType::Long);
    let has_range = min.is_some() || max.is_some();

    if !has_range && one_of.is_empty() {
        return Err("it needs min, max or one_of".to_owned());
    }
    if has_range && !is_number {
        return Err("min and max are for whole numbers; use one_of".to_owned());
    }
    if let Some(min) = min
        && let Some(max) = max
        && min > max
    {
        return Err("min is greater than max".to_owned());
    }
    if *min == Some(-1) || *max == Some(-1) {
        return Err("-1 counts as unlimited; leave min or max out instead".to_owned());
    }
    one_of.iter().try_for_each(|value| topic_config::validate(name, value))
}
