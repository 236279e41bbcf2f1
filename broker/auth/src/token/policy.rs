//! What an issuer of `[[issuers]]` is trusted with: which of its tokens, and which names of users and groups.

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
    pub(super) prefix: String,
    mapping: MappingRules,
    groups_claim: Option<String>,
    refused_super_users: Vec<Principal>,
    /// The prefixes of the other issuers. The mapping rules of an issuer without a prefix could produce names that begin with them.
    other_prefixes: Vec<String>,
}

impl IssuerPolicy {
    pub(super) fn new(
        own: &IssuerSettings,
        all: &[IssuerSettings],
        super_users: &[String],
    ) -> Result<Self, IssuerError> {
        let refused = super_users.iter().filter(|user| !own.allowed_super_users.contains(user));
        let prefixes = all.iter().map(|other| &other.prefix);
        Ok(Self {
            required: RequiredClaims::parse(&own.required_claims)?,
            prefix: own.prefix.clone(),
            mapping: MappingRules::parse(&own.principal_mapping_rules)?,
            groups_claim: own.groups_claim.clone(),
            refused_super_users: refused.map(|user| Principal::parse(user)).collect(),
            other_prefixes: prefixes.filter(|prefix| !prefix.is_empty() && **prefix != own.prefix).cloned().collect(),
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
