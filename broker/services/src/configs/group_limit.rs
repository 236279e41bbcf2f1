//! Limits the configs of groups that do not exist. They stay in the catalog until they are deleted.
//!
//! A group's *holder* is the principal that gave it its first config. The group counts against that principal's share of the limit.

use std::collections::{BTreeMap, HashMap};

use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::holdings::SharedLimit;

use super::{ConfigAlteration, ConfigEdit, ConfigsError, GROUP};
use crate::Services;

/// Once this many groups have configs, only groups that exist get their first ones.
const GROUPS_WITH_CONFIGS: usize = 20_000;
/// Beyond this number no group gets any. It is needed because a group can be deleted after it got its configs.
const MAX_GROUPS_WITH_CONFIGS: usize = 250_000;
/// This config names the principal that gave a group its first config, once there are many. No request shows or changes it.
const HOLDER_CONFIG: &str = "lockgate.holder";

type Configs = BTreeMap<String, String>;

pub(crate) fn limit() -> SharedLimit {
    SharedLimit::fixed(GROUPS_WITH_CONFIGS)
}

pub(crate) fn holder_of(configs: &Configs) -> Option<&str> {
    configs.get(HOLDER_CONFIG).map(String::as_str)
}

/// Counts the groups of each holder.
pub(crate) fn by_holder(image: &CatalogImage) -> HashMap<&str, u64> {
    let mut held = HashMap::new();
    for holder in image.group_configs.values().filter_map(holder_of) {
        *held.entry(holder).or_default() += 1;
    }
    held
}

/// Refuses alterations that give a missing group its first configs beyond the limit.
pub(crate) async fn check(
    services: &Services,
    access: &Access,
    leases: &ConfirmedLeases,
    alterations: &mut [ConfigAlteration],
) {
    let image = access.image();
    let principal = access.session().principal.as_str();
    let mut added_groups = 0;
    // Counting what the principal holds reads all configs, so it is done once, and only beyond the limit.
    let mut held_groups = None;

    for alteration in alterations {
        if !sets_first_configs(image, alteration) {
            continue;
        }

        let is_within_limit = limit().admits(image.group_configs.len() as u64 + added_groups, 1, || {
            let held = held_groups.get_or_insert_with(|| by_holder(image).get(principal).copied().unwrap_or(0));
            Some(*held + added_groups)
        });
        if is_within_limit {
            added_groups += 1;
            continue;
        }

        match services.has_group(&alteration.resource_name, leases).await {
            Ok(true) => added_groups += 1,
            Ok(false) => alteration.edits = Err(refusal(limit().0, "groups that do not exist")),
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

/// Enforces [`MAX_GROUPS_WITH_CONFIGS`], and writes the holder into `after`, the group's configs after the change.
pub(crate) fn admit(
    image: &CatalogImage,
    access: &Access,
    before: &Configs,
    after: &mut Configs,
) -> Result<(), ConfigsError> {
    after.remove(HOLDER_CONFIG);
    let groups = image.group_configs.len() as u64;
    let SharedLimit(max_groups) = SharedLimit::fixed(MAX_GROUPS_WITH_CONFIGS);
    let gets_first_configs = before.is_empty() && !after.is_empty();
    if gets_first_configs && groups >= max_groups {
        return Err(refusal(max_groups, "further groups"));
    }

    // While only a few groups have configs, no holders are recorded.
    let holder = if before.is_empty() && groups >= limit().little() {
        Some(access.session().principal.as_str())
    } else {
        holder_of(before)
    };
    // The holder alone must not keep the group in the catalog.
    if let Some(holder) = holder
        && !after.is_empty()
    {
        after.insert(HOLDER_CONFIG.to_owned(), holder.to_owned());
    }
    Ok(())
}

fn refusal(limit: u64, which: &str) -> ConfigsError {
    let advice = "delete unused ones with `lockgate limit free --group-configs`";
    (ResponseError::PolicyViolation, format!("{limit} groups have configs, so {which} get none; {advice}"))
}
