//! Limits how many groups have configs. Clients can set configs for any group name, and the catalog keeps them until they are deleted.
//!
//! There are two limits. [`check`] runs before the catalog change and enforces the soft limit, from which existing groups are
//! exempt. [`admit`] runs inside the change and enforces the hard limit.
//!
//! A group counts against the share of the principal that gave it its first config.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::holdings::SharedLimit;

use super::{ConfigAlteration, ConfigEdit, ConfigsError, GROUP};
use crate::usage::EntryCounts;

/// From here on, a group has to exist to get its first config.
const SOFT_MAX_GROUPS_WITH_CONFIGS: usize = 20_000;
/// The soft limit is not enough, because a client could create a group, give it configs, delete it, and repeat.
const HARD_MAX_GROUPS_WITH_CONFIGS: usize = 250_000;
/// The hidden config that stores a group's holder. No request shows or changes it.
const HOLDER_CONFIG: &str = "lockgate.holder";

type Configs = BTreeMap<String, String>;

pub(crate) fn limit() -> SharedLimit {
    SharedLimit::fixed(SOFT_MAX_GROUPS_WITH_CONFIGS)
}

pub(crate) fn holder_of(configs: &Configs) -> Option<&str> {
    configs.get(HOLDER_CONFIG).map(String::as_str)
}

/// Counts the groups of each holder.
pub(crate) fn by_holder(image: &CatalogImage) -> HashMap<&str, u64> {
    let mut group_counts = HashMap::new();
    for holder in image.group_configs.values().filter_map(holder_of) {
        *group_counts.entry(holder).or_default() += 1;
    }
    group_counts
}

/// Replaces an alteration's edits with an error if they would exceed the soft limit, and the group does not exist.
pub(crate) async fn check(
    counts: EntryCounts<'_>,
    access: &Access,
    leases: &ConfirmedLeases,
    alterations: &mut [ConfigAlteration],
) {
    let image = access.image();
    let principal = access.session().principal.as_str();
    let mut added_groups = 0;
    // Counting the principal's groups reads all configs, so it is done at most once, and only if the limit asks for the count.
    let held_groups = LazyLock::new(|| by_holder(image).get(principal).copied().unwrap_or(0));

    for alteration in alterations {
        if !sets_first_configs(image, alteration) {
            continue;
        }

        let total_groups = image.group_configs.len() as u64 + added_groups;
        // Beyond the limit, `admits` has a small reserve for principals with few groups. The closure counts this principal's.
        let is_within_limit = limit().admits(total_groups, 1, || Some(*held_groups + added_groups));
        if is_within_limit {
            added_groups += 1;
            continue;
        }

        match counts.has_group(&alteration.resource_name, leases).await {
            Ok(true) => added_groups += 1,
            Ok(false) => {
                let SharedLimit(max_groups) = limit();
                alteration.edits = Err(refusal(max_groups, "groups that do not exist"));
            }
            Err(reason) => {
                let message = format!("cannot check whether the group exists ({reason}); try again");
                alteration.edits = Err((ResponseError::RequestTimedOut, message));
            }
        }
    }
}

fn sets_first_configs(image: &CatalogImage, alteration: &ConfigAlteration) -> bool {
    let Ok(edits) = &alteration.edits else { return false };
    alteration.resource_type == GROUP
        && !image.group_configs.contains_key(alteration.resource_name.as_str())
        && edits.iter().any(|(_, edit)| *edit != ConfigEdit::Delete)
}

/// Enforces [`HARD_MAX_GROUPS_WITH_CONFIGS`], and writes the holder into `after`, the group's configs after the change.
pub(crate) fn admit(
    image: &CatalogImage,
    access: &Access,
    before: &Configs,
    after: &mut Configs,
) -> Result<(), ConfigsError> {
    // The holder does not count as a config. Without other configs it is not stored, so that the group leaves the catalog.
    after.remove(HOLDER_CONFIG);
    if after.is_empty() {
        return Ok(());
    }

    let holder = if before.is_empty() { admit_new_group(image, access)? } else { holder_of(before) };
    if let Some(holder) = holder {
        after.insert(HOLDER_CONFIG.to_owned(), holder.to_owned());
    }
    Ok(())
}

/// Checks the hard limit for a group that gets its first configs. Returns the holder to store for it, if any.
fn admit_new_group<'a>(image: &CatalogImage, access: &'a Access) -> Result<Option<&'a str>, ConfigsError> {
    let group_count = image.group_configs.len() as u64;
    let SharedLimit(max_groups) = SharedLimit::fixed(HARD_MAX_GROUPS_WITH_CONFIGS);
    if group_count >= max_groups {
        return Err(refusal(max_groups, "further groups"));
    }

    // `little` is the number of groups that one principal may have even at the limit. While all principals together have fewer,
    // no holder is stored.
    if group_count < limit().little() {
        return Ok(None);
    }
    Ok(Some(access.session().principal.as_str()))
}

fn refusal(limit: u64, refused_groups: &str) -> ConfigsError {
    let advice = "delete unused ones with `lockgate limit free --group-configs`";
    (ResponseError::PolicyViolation, format!("{limit} groups have configs, so {refused_groups} get none; {advice}"))
}
