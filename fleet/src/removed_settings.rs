//! Finds settings that no longer exist in a definition. The script `removed_settings.sh` handles those on the hosts.

use std::collections::BTreeMap;

use lockgate_ssh::Secret;
use toml::Table;

struct RemovedSetting {
    section: &'static str,
    name: &'static str,
    replacement: &'static str,
}

const JOURNAL_REPLACEMENT: &str =
    "A shard now waits for its journal members until you accept a loss with `lockgate broker forget`";
const REMOVED: [RemovedSetting; 3] = [
    RemovedSetting { section: "cluster", name: "journal_wait_ms", replacement: JOURNAL_REPLACEMENT },
    RemovedSetting { section: "cluster", name: "accept_journal_loss", replacement: JOURNAL_REPLACEMENT },
    RemovedSetting {
        section: "groups",
        name: "alert_without_members",
        replacement: "A group's own `alert.max.lag.ms` now decides about its alerts",
    },
];

/// One sentence for each removed setting in the brokers' config or environment.
pub(crate) fn problems(config: &Table, environment: &BTreeMap<String, Secret>) -> Vec<String> {
    let mut problems = Vec::new();
    for RemovedSetting { section, name, replacement } in REMOVED {
        let advice = format!("no longer exists; remove it. {replacement}");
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
