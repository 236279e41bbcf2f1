//! Compatibility levels: which earlier versions a new schema is compared with, and in which direction.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Budget, Schema, SchemaError, SchemaType};

/// The check of JSON schemas also refuses compatible changes that it cannot prove, so users need a way past it.
const JSON_ADVICE: &str = "the change is incompatible, or cannot be shown to be compatible: undo it at these places, or use \
                           a new subject; if you know that it is safe, register this version with the compatibility level NONE";

/// A *transitive* level compares a new schema with all earlier versions, and not only with the latest one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum CompatibilityLevel {
    None,
    /// The new schema can read records of the latest version.
    #[default]
    Backward,
    BackwardTransitive,
    /// The latest version can read records of the new schema.
    Forward,
    ForwardTransitive,
    /// Both backward and forward.
    Full,
    FullTransitive,
}

impl CompatibilityLevel {
    pub const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// The largest number of versions that a new schema is compared with, counted from the newest one.
    pub fn compared_versions(self) -> usize {
        match self {
            Self::None => 0,
            Self::Backward | Self::Forward | Self::Full => 1,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive => usize::MAX,
        }
    }

    /// Returns a message for each place where `new` is incompatible with `old`. `version` is the version number of `old`.
    /// For JSON schemas, a last message says what to do.
    pub fn check(self, new: &Schema, old: &Schema, version: i32, budget: &Budget) -> Result<Vec<String>, SchemaError> {
        let mut messages = Vec::new();
        if matches!(self, Self::Backward | Self::BackwardTransitive | Self::Full | Self::FullTransitive) {
            for problem in new.reading_problems(old, budget)? {
                messages.push(format!("{problem} (reader: new schema, writer: version {version})"));
            }
        }
        if matches!(self, Self::Forward | Self::ForwardTransitive | Self::Full | Self::FullTransitive) {
            for problem in old.reading_problems(new, budget)? {
                messages.push(format!("{problem} (reader: version {version}, writer: new schema)"));
            }
        }

        if !messages.is_empty() && new.kind() == SchemaType::Json && old.kind() == SchemaType::Json {
            messages.push(JSON_ADVICE.to_owned());
        }
        Ok(messages)
    }
}

impl FromStr for CompatibilityLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("{text:?} is not a valid compatibility level; expected one of {names}")
        })
    }
}
