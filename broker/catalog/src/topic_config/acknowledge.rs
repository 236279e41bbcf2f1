//! The config with which a topic chooses whether the bucket or the journal acknowledges its records.

use std::collections::BTreeMap;

pub const NAME: &str = "acknowledge";
pub const AUTO: &str = "auto";
pub const BUCKET: &str = "bucket";
pub const JOURNAL: &str = "journal";

/// Whether a topic with these configs asks for the journal, with the value `journal` or `auto`. Returns `None` if the
/// topic does not set the config, and so follows the cluster's default.
pub fn wants_journal(configs: &BTreeMap<String, String>) -> Option<bool> {
    configs.get(NAME).map(|value| value == JOURNAL || value == AUTO)
}
