//! The config with which a topic chooses whether the bucket or the journal acknowledges its records.

use std::collections::BTreeMap;

pub const NAME: &str = "acknowledge";
pub const AUTO: &str = "auto";
pub const BUCKET: &str = "bucket";
pub const JOURNAL: &str = "journal";

/// What a topic's configs ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledger {
    /// The value `journal` or `auto`.
    Journal,
    Bucket,
    /// The topic does not set the config.
    ClusterDefault,
}

impl Acknowledger {
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        match configs.get(NAME).map(String::as_str) {
            Some(JOURNAL | AUTO) => Self::Journal,
            Some(_) => Self::Bucket,
            None => Self::ClusterDefault,
        }
    }
}
