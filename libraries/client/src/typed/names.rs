//! Names with pasted spaces. Brokers store them as they are, and they then look right but match nothing.
//!
//! An object that is already stored under such a name is still found by it, so that it can be changed and removed.

use std::net::IpAddr;

use crate::admin::{Acl, QuotaEntity, QuotaMatch, QuotaName};
use crate::registry::Registry;
use crate::{Admin, Result};

const USER_TYPE: &str = "User";
const PRINCIPAL_TYPES: [&str; 2] = [USER_TYPE, "Group"];
/// Spaces without a width, which web pages and chats add, and which Unicode does not count as white space.
const INVISIBLE_SPACES: [char; 3] = ['\u{200b}', '\u{2060}', '\u{feff}'];

/// The name without the spaces around it.
pub fn name(typed: &str) -> &str {
    typed.trim_matches(|letter: char| letter.is_whitespace() || INVISIBLE_SPACES.contains(&letter))
}

/// The name of a user, who may have been written as a principal.
pub fn user(typed: &str) -> &str {
    match typed.split_once(':') {
        Some((kind, rest)) if principal_type(kind) == USER_TYPE => name(rest),
        _ => name(typed),
    }
}

/// The type of a principal in the case in which brokers compare it.
fn principal_type(typed: &str) -> &str {
    let typed = name(typed);
    PRINCIPAL_TYPES.into_iter().find(|known| known.eq_ignore_ascii_case(typed)).unwrap_or(typed)
}

/// One spelling of an IP address, since IPv6 has many.
fn address(typed: &str) -> String {
    let typed = name(typed);
    typed.parse::<IpAddr>().map_or_else(|_| typed.to_owned(), |address| address.to_canonical().to_string())
}

/// The principal with its type in the right case, and without spaces around its type and its name.
pub fn principal(typed: &str) -> String {
    match typed.split_once(':') {
        Some((kind, rest)) => format!("{}:{}", principal_type(kind), name(rest)),
        None => name(typed).to_owned(),
    }
}

/// The ACL to create.
pub fn acl(typed: Acl) -> Acl {
    Acl {
        principal: principal(&typed.principal),
        resource_name: name(&typed.resource_name).to_owned(),
        host: name(&typed.host).to_owned(),
        ..typed
    }
}

/// The subject with exactly this name if it has versions, and otherwise the name without its spaces.
pub async fn subject<'a>(registry: &Registry, typed: &'a str) -> &'a str {
    let meant = name(typed);
    let with_deleted = false;
    if meant != typed && registry.versions(typed, with_deleted).await.is_ok() { typed } else { meant }
}

/// The entity as it was typed if it has a quota, and otherwise as it was meant.
pub async fn quota_entity(admin: &Admin, typed: QuotaEntity, matching: QuotaMatch) -> Result<QuotaEntity> {
    let meant = meant_entity(&typed);
    if meant != typed && !admin.list_quotas(&typed, matching).await?.is_empty() {
        return Ok(typed);
    }
    Ok(meant)
}

fn meant_entity(typed: &QuotaEntity) -> QuotaEntity {
    let meant = |part: &Option<QuotaName>, read: fn(&str) -> String| match part {
        Some(QuotaName::Named(text)) => Some(QuotaName::Named(read(text))),
        Some(QuotaName::Default) | None => part.clone(),
    };
    QuotaEntity {
        user: meant(&typed.user, |text| user(text).to_owned()),
        client_id: meant(&typed.client_id, |text| name(text).to_owned()),
        ip: meant(&typed.ip, address),
    }
}

/// A warning for a change to an object whose `stored` name is probably a mistake.
pub fn exact_name_warning(stored: &str, meant: &str) -> Option<String> {
    if stored == meant {
        return None;
    }
    Some(format!("{stored:?} is stored with exactly this name, and is not the same as {meant:?}."))
}

impl QuotaEntity {
    /// The [`exact_name_warning`] for this entity.
    pub fn exact_name_warning(&self) -> Option<String> {
        exact_name_warning(&self.to_string(), &meant_entity(self).to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_are_dropped_only_at_the_ends() {
        assert_eq!(name("\u{feff} my app\u{a0}\u{200b}\r\n"), "my app");
        assert_eq!([" User: app ", "app", "Users:app"].map(user), ["app", "app", "Users:app"]);
        assert_eq!(principal(" User: CN=my app, O=a:b "), "User:CN=my app, O=a:b");
    }

    #[test]
    fn types_of_principals_and_addresses_get_one_spelling() {
        assert_eq!(["user:Alice", "GROUP:ops", "other:x"].map(principal), ["User:Alice", "Group:ops", "other:x"]);
        assert_eq!(["user:Alice", "group:ops"].map(user), ["Alice", "group:ops"]);
        assert_eq!(["2001:DB8::0001", "::ffff:10.0.0.1", "x"].map(address), ["2001:db8::1", "10.0.0.1", "x"]);
    }

    #[test]
    fn only_the_user_of_a_quota_loses_its_type() {
        let named = |text: &str| Some(QuotaName::Named(text.to_owned()));
        let typed = QuotaEntity { user: named("User:app"), client_id: named("User:id "), ip: None };
        let meant = QuotaEntity { user: named("app"), client_id: named("User:id"), ip: None };
        assert_eq!(meant_entity(&typed), meant);
        assert!(typed.exact_name_warning().is_some() && meant.exact_name_warning().is_none());
    }
}
