//! The principal of an authenticated client.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use lockgate_common::names::FIRST_USERS;

use super::Proof;

/// The same as for SASL user names.
const MAX_EXTERNAL_NAME_BYTES: usize = 1024;

/// The prefix of a group's name in ACLs.
pub const GROUP_TYPE: &str = "Group:";

/// `User:name`. Anonymous connections are `User:ANONYMOUS`. Principals with the same name are equal, also with other
/// groups: those may change when a connection authenticates again.
#[derive(Clone, Debug)]
pub struct Principal {
    text: Arc<str>,
    proof: Option<Arc<Proof>>,
    /// The groups of the principal, sorted. `None` instead of an empty list.
    groups: Option<Arc<[Box<str>]>>,
}

impl Principal {
    pub fn user(name: &str) -> Self {
        Self { text: format!("User:{name}").into(), proof: None, groups: None }
    }

    /// Creates a user from a name that an external system chose, such as a token's issuer.
    /// Refuses names with a special meaning in ACLs, and names that cannot be printed in logs.
    pub fn from_external(name: &str) -> Result<Self, &'static str> {
        if name.is_empty() || name.len() > MAX_EXTERNAL_NAME_BYTES {
            return Err("the principal's name is empty or too long");
        }
        if name.chars().any(char::is_control) {
            return Err("the principal's name has control characters");
        }
        match name {
            "*" | "ANONYMOUS" => Err("the principal's name is one that has a meaning of its own"),
            _ => Ok(Self::user(name)),
        }
    }

    /// Parses a name with its type, as in configs and ACLs (`User:name`). Text without a type is a user name.
    pub fn parse(text: &str) -> Self {
        match text.split_once(':') {
            Some((kind, name)) if kind == "User" && !name.is_empty() => Self::user(name),
            _ => Self::user(text),
        }
    }

    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Whether this is one of the users that a cluster creates. Their names belong to their passwords.
    pub fn is_first_user(&self) -> bool {
        FIRST_USERS.contains(&self.name())
    }

    /// Whether a token or certificate must not log in with this name, given the setting `allowed_super_users`.
    pub fn is_reserved(&self, allowed_super_users: &[String]) -> bool {
        self.is_first_user() && !allowed_super_users.iter().any(|allowed| allowed == self.as_str())
    }

    pub fn with_proof(self, proof: Proof) -> Self {
        Self { proof: Some(Arc::new(proof)), ..self }
    }

    /// Sets the groups, which are given with their type: `Group:name`. Those that no ACL can name as a group are left out.
    pub fn with_groups(self, groups: impl IntoIterator<Item = String>) -> Self {
        let sorted: BTreeSet<Box<str>> = groups
            .into_iter()
            .filter(|group| {
                group.starts_with(GROUP_TYPE)
                    && group.len() <= MAX_EXTERNAL_NAME_BYTES
                    && !group.contains(char::is_control)
            })
            .map(Into::into)
            .collect();
        let groups = if sorted.is_empty() { None } else { Some(sorted.into_iter().collect()) };
        Self { groups, ..self }
    }

    /// The sorted names of the groups, each with its type: `Group:name`.
    pub fn groups(&self) -> &[Box<str>] {
        self.groups.as_deref().unwrap_or_default()
    }

    /// The credential with which this broker has authenticated the client. `None` for anonymous clients, and for a principal
    /// that was created from its name alone, such as one in the config.
    pub fn proof(&self) -> Option<&Proof> {
        self.proof.as_deref()
    }

    /// The name with its type, as in ACLs: `User:name`.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The text of [`Self::as_str`], shared instead of copied.
    pub fn shared(&self) -> Arc<str> {
        self.text.clone()
    }

    /// The name without its type.
    pub fn name(&self) -> &str {
        self.text.split_once(':').map_or(&*self.text, |(_, name)| name)
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Principal {}

impl Hash for Principal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
