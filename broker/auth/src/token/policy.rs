//! The limits on an issuer of `[[issuers]]`: which of its tokens are accepted, and which user and group names they may have.

use std::borrow::Cow;

use serde_json::{Map, Value};

use super::claims::{self, RequiredClaims};
use super::{IssuerError, IssuerSettings};
use crate::limits::MAX_TOKEN_GROUPS;
use crate::mapping::MappingRules;
use crate::{GROUP_TYPE, Principal};

#[derive(Debug)]
pub(super) struct IssuerPolicy {
    required: RequiredClaims,
    /// The text that is put before the names of this issuer's users and groups.
    pub(super) prefix: String,
    mapping: MappingRules,
    groups_claim: Option<String>,
    refused_super_users: Vec<Principal>,
    /// The prefixes of the other issuers. Names that begin with one are refused: otherwise an issuer without a prefix could
    /// produce the names of another issuer's users.
    other_prefixes: Vec<String>,
}

impl IssuerPolicy {
    pub(super) fn new(
        issuer: &IssuerSettings,
        all_issuers: &[IssuerSettings],
        super_users: &[String],
    ) -> Result<Self, IssuerError> {
        let refused_super_users = super_users.iter().filter(|user| !issuer.allowed_super_users.contains(user));
        let all_prefixes = all_issuers.iter().map(|other| &other.prefix);
        let other_prefixes = all_prefixes.filter(|prefix| !prefix.is_empty() && **prefix != issuer.prefix);

        Ok(Self {
            required: RequiredClaims::parse(&issuer.required_claims)?,
            prefix: issuer.prefix.clone(),
            mapping: MappingRules::parse(&issuer.principal_mapping_rules)?,
            groups_claim: issuer.groups_claim.clone(),
            refused_super_users: refused_super_users.map(|user| Principal::parse(user)).collect(),
            other_prefixes: other_prefixes.cloned().collect(),
        })
    }

    /// The principal of a verified token whose principal claim is `name`, or the reason for the audit log.
    pub(super) fn principal(&self, name: &str, claims: &Map<String, Value>) -> Result<Principal, Cow<'static, str>> {
        if let Some(claim) = self.required.unmet(claims) {
            let reason = format!("the token's claim {claim} is missing or does not match required_claims");
            return Err(super::mismatch(&reason, claim, claims::find(claims, claim), &self.required.patterns(claim)));
        }

        let name = self.mapping.apply(name).ok_or("no rule in principal_mapping_rules matches the token's name")?;
        let principal = Principal::from_external(&format!("{}{name}", self.prefix))?;
        if self.other_prefixes.iter().any(|prefix| principal.name().starts_with(prefix)) {
            return Err("the token's name begins with the prefix of another issuer".into());
        }
        if self.refused_super_users.contains(&principal) {
            return Err("the token's name is in super_users, but not in the issuer's allowed_super_users".into());
        }

        let groups = self.groups_claim.as_ref().and_then(|claim| claims::find(claims, claim));
        if claims::strings(groups).count() > MAX_TOKEN_GROUPS {
            return Err(format!("the token has more than {MAX_TOKEN_GROUPS} groups").into());
        }
        Ok(principal.with_groups(claims::strings(groups).map(|group| format!("{GROUP_TYPE}{}{group}", self.prefix))))
    }
}
