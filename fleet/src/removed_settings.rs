//! Finds settings that no longer exist in a definition. The script `removed_settings.sh` handles those on the hosts.

use std::collections::BTreeMap;

use lockgate_ssh::Secret;
use toml::Table;

struct RemovedSetting {
    section: &'static str,
    name: &'static str,
    /// What happens instead.
    reason: &'static str,
}

const JOURNAL_REASON: &str =
    "A shard now waits for its journal members until you accept a loss with `lockgate broker forget`";
const REMOVED: [RemovedSetting; 3] = [
    RemovedSetting { section: "cluster", name: "journal_wait_ms", reason: JOURNAL_REASON },
    RemovedSetting { section: "cluster", name: "accept_journal_loss", reason: JOURNAL_REASON },
    RemovedSetting {
        section: "groups",
        name: "alert_without_members",
        reason: "A group's own `alert.max.lag.ms` now decides about its alerts",
    },
];

/// One sentence for each removed setting in the brokers' config or environment.
pub(crate) fn problems(config: &Table, environment: &BTreeMap<String, Secret>) -> Vec<String> {
    let mut problems = Vec::new();
    for RemovedSetting { section, name, reason } in REMOVED {
        let advice = format!("no longer exists; remove it. {reason}");
        if config.get(section).is_some_and(|settings| settings.get(name).is_some()) {
            problems.push(format!("config.{section}.{name}: {advice}"));
        }

        let removed_variable = format!("LOCKGATE_{section}__{name}");
        for variable in environment.keys().filter(|variable| variable.eq_ignore_ascii_case(&removed_variable)) {
            problems.push(format!("the environment variable {variable} {advice}"));
        }
    }
    problems
}
