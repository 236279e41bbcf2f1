//! Names that brokers and clients agree on. A [`TopicName`] is always valid.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The users that a Lockgate cluster creates at its first start: one for emergencies, one for automation.
/// The cluster keeps their passwords below its URL. Without them no administrator can log in.
pub const FIRST_USERS: [&str; 2] = ["admin", "terraform"];

/// The names of the users that mirrors create for themselves at their sources begin with this.
pub const MIRROR_LOGIN_PREFIX: &str = "lockgate-mirror-";

/// Whether a user belongs to a mirror that reads its cluster. Such a user ends with the mirror, and is never copied.
pub fn is_mirror_login(user: &str) -> bool {
    user.starts_with(MIRROR_LOGIN_PREFIX)
}

/// Whether a principal, such as `User:alice`, is a user for which [`is_mirror_login`] holds.
pub fn is_mirror_principal(principal: &str) -> bool {
    principal.strip_prefix("User:").is_some_and(is_mirror_login)
}

/// The media type of the schema registry's REST API.
pub const REGISTRY_MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidTopicName {
    #[error("a topic name must not be empty")]
    Empty,
    #[error("topic name {0:?} is not allowed")]
    Dots(String),
    #[error("topic name is {0} characters long, at most {max} are allowed", max = TopicName::MAX_LEN)]
    TooLong(usize),
    #[error("topic name {0:?} may hold only ASCII letters, digits, '.', '_' and '-'")]
    Character(String),
}

/// A topic's name by Kafka's rules: 1 to 249 of `[a-zA-Z0-9._-]`, but neither `.` nor `..`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TopicName(Arc<str>);

impl TopicName {
    pub const MAX_LEN: usize = 249;

    pub fn parse(name: &str) -> Result<Self, InvalidTopicName> {
        if name.is_empty() {
            return Err(InvalidTopicName::Empty);
        }
        if name == "." || name == ".." {
            return Err(InvalidTopicName::Dots(name.to_owned()));
        }
        if name.len() > Self::MAX_LEN {
            return Err(InvalidTopicName::TooLong(name.len()));
        }
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
            return Err(InvalidTopicName::Character(name.to_owned()));
        }
        Ok(Self(name.into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Topics with the same key cannot exist together: Kafka's metrics replace `.` by `_`.
    pub fn collision_key(&self) -> String {
        self.0.replace('.', "_")
    }
}

impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for TopicName {
    type Error = InvalidTopicName;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        Self::parse(&name)
    }
}

impl From<TopicName> for String {
    fn from(name: TopicName) -> Self {
        name.0.as_ref().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_exactly_kafkas_names() {
        for good in ["a", "orders.v1_x-2", &"x".repeat(249)] {
            assert_eq!(TopicName::parse(good).expect("a valid name").as_str(), good);
        }
        for bad in ["", ".", "..", "a b", "ä", "a/b", &"x".repeat(250)] {
            assert!(TopicName::parse(bad).is_err(), "{bad:?} was accepted");
        }
    }
}
