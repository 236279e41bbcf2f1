//! Queries about the dead letters of share groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// New values of configs by name; `None` resets one.
pub type ConfigValues = BTreeMap<String, Option<String>>;

/// A request in [`DEAD_LETTER_CHECK_TAG`](super::DEAD_LETTER_CHECK_TAG). It describes a planned or completed change,
/// and changes nothing itself. The response warns of each affected share group that cannot store its dead letters
/// after that change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DeadLetterCheck {
    Group { name: String, configs: ConfigValues },
    Topic { name: String, configs: ConfigValues },
    Brokers { configs: ConfigValues },
    DeletedTopics(Vec<String>),
}

/// A request in [`WAITING_LETTERS_TAG`](super::WAITING_LETTERS_TAG).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WaitingLettersQuery {
    pub group: String,
}

/// The records of a partition whose dead letters are not stored yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingLetters {
    pub topic: String,
    pub partition: i32,
    pub records: i64,
    pub reason: String,
}
