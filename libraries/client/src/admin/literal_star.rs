//! Finds a `*` in an ACL that looks like a wildcard but is not one. Brokers accept such an ACL, and match the `*` literally.

use std::fmt;

use super::acls::{Acl, AclPatternType};

/// A part of an ACL with a `*` that is matched as a character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteralStar<'a> {
    Principal(&'a str),
    Host(&'a str),
    /// A resource name. `meant` suggests a name and a pattern type with the effect of the wildcard. There is a suggestion
    /// only if the name has no `*` other than at its end.
    Name {
        name: &'a str,
        meant: Option<(&'a str, AclPatternType)>,
    },
}

impl<'a> LiteralStar<'a> {
    pub fn in_acl(acl: &'a Acl) -> impl Iterator<Item = Self> {
        [
            Self::in_name(&acl.resource_name, acl.pattern_type),
            Self::in_principal(&acl.principal),
            Self::in_host(&acl.host),
        ]
        .into_iter()
        .flatten()
    }

    pub fn in_principal(principal: &'a str) -> Option<Self> {
        let (_, name) = principal.split_once(':')?;
        if name.contains('*') && name != "*" { Some(Self::Principal(principal)) } else { None }
    }

    pub fn in_host(host: &'a str) -> Option<Self> {
        if host.contains('*') && host != "*" { Some(Self::Host(host)) } else { None }
    }

    pub fn in_name(name: &'a str, pattern_type: AclPatternType) -> Option<Self> {
        let is_wildcard = name == "*" && pattern_type == AclPatternType::Literal;
        if !name.contains('*') || is_wildcard {
            return None;
        }

        let meant = match name.trim_end_matches('*') {
            "" => Some(("*", AclPatternType::Literal)),
            prefix if prefix.contains('*') => None,
            prefix => Some((prefix, AclPatternType::Prefixed)),
        };
        Some(Self::Name { name, meant })
    }

    /// Whether this is the subject of a wildcard certificate, such as `User:CN=*.example.com`, whose star is meant literally.
    pub(super) fn is_certificate_subject(self) -> bool {
        matches!(self, Self::Principal(principal) if principal.contains("CN=*."))
    }
}

impl fmt::Display for LiteralStar<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Principal(text) | Self::Host(text) | Self::Name { name: text, .. }) = self;
        write!(f, "The * in {text:?} is not a wildcard")?;

        match self {
            Self::Principal(_) => f.write_str("; a principal is one user, or User:* for all."),
            Self::Host(_) => f.write_str("; a host is one IP address, or * for all."),
            Self::Name { meant: None, .. } => f.write_str("; ACLs match exact names or, with Prefixed, prefixes."),
            Self::Name { meant: Some((name, pattern_type)), .. } => {
                write!(f, ". You probably meant the name {name:?} with the pattern type {pattern_type}.")
            }
        }
    }
}
