//! Checks the claims of a token whose signature is valid.

use std::borrow::Cow;
use std::fmt;

use serde_json::{Map, Value};

use super::claims::{self, strings};
use super::policy::IssuerPolicy;
use super::{OauthBearerSettings, TokenError, TokenIdentity, mismatch};
use crate::Principal;

/// Requirements on a token's claims.
#[derive(Debug)]
pub(super) struct TokenRules {
    pub(super) issuer: String,
    accepted_audiences: Vec<String>,
    audience_claim: String,
    required_scopes: Vec<String>,
    principal_claim: String,
    allowed_super_users: Vec<String>,
    scope_claim: String,
    max_clock_skew_ms: i64,
    /// `None` for `[oauthbearer]`, which is trusted with all names but those of the first users.
    pub(super) policy: Option<IssuerPolicy>,
}

impl TokenRules {
    pub(super) fn new(settings: &OauthBearerSettings, policy: Option<IssuerPolicy>) -> Self {
        Self {
            issuer: settings.issuer.clone().unwrap_or_default(),
            accepted_audiences: settings.audiences.clone(),
            audience_claim: settings.audience_claim.clone(),
            required_scopes: settings.scopes.clone(),
            principal_claim: settings.principal_claim.clone(),
            allowed_super_users: settings.allowed_super_users.clone(),
            scope_claim: settings.scope_claim.clone(),
            max_clock_skew_ms: settings.clock_skew_seconds.saturating_mul(1000).min(i64::MAX as u64) as i64,
            policy,
        }
    }

    pub(super) fn has_issuer(&self, claims: &Map<String, Value>) -> bool {
        claims.get("iss").and_then(Value::as_str) == Some(self.issuer.as_str())
    }

    pub(super) fn has_audience(&self, claims: &Map<String, Value>) -> bool {
        let mut token_audiences = strings(self.claim(claims, &self.audience_claim));
        token_audiences.any(|audience| self.accepted_audiences.iter().any(|accepted| accepted == audience))
    }

    fn has_scope(&self, claims: &Map<String, Value>, scope: &str) -> bool {
        // Each string of the claim may have several scopes, separated by spaces.
        let mut granted_scopes = strings(self.claim(claims, &self.scope_claim)).flat_map(|text| text.split(' '));
        granted_scopes.any(|granted| granted == scope)
    }

    /// Finds a claim. Only issuers of `[[issuers]]` may name it by a JSON pointer; `[oauthbearer]` takes all names literally.
    fn claim<'a>(&self, claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
        let allows_json_pointers = self.policy.is_some();
        if allows_json_pointers { claims::find(claims, name) } else { claims.get(name) }
    }

    /// Checks the claims of a token with a valid signature.
    pub(super) fn check(&self, claims: &Map<String, Value>, now_ms: i64) -> Result<TokenIdentity, TokenError> {
        let ends_ms = self.check_times(claims, now_ms).map_err(|reason| self.refusal(claims, reason))?;
        self.check_issuer_and_audience(claims)?;
        let principal = self.principal(claims)?;
        self.check_scopes(claims)?;
        Ok(TokenIdentity { principal, ends_ms })
    }

    fn check_issuer_and_audience(&self, claims: &Map<String, Value>) -> Result<(), TokenError> {
        if !self.has_issuer(claims) {
            return Err(self.wrong_claim(claims, "the token is from another issuer", "iss", &self.issuer));
        }
        if !self.has_audience(claims) {
            let reason = "the token is for another audience";
            return Err(self.wrong_claim(claims, reason, &self.audience_claim, &self.accepted_audiences));
        }
        Ok(())
    }

    /// The principal that the token names, unless that name is refused.
    fn principal(&self, claims: &Map<String, Value>) -> Result<Principal, TokenError> {
        let Some(name) = self.principal_name(claims) else {
            let reason = "the token does not have the claim that names the principal";
            return Err(self.wrong_claim(claims, reason, &self.principal_claim, &format_args!("a string")));
        };
        if let Some(policy) = &self.policy {
            return policy.principal(name, claims).map_err(|reason| self.refusal(claims, reason));
        }

        // Even without a policy, unprintable names and special ones such as `*` are refused.
        let principal = Principal::from_external(name).map_err(|reason| self.refusal(claims, reason.into()))?;
        if principal.is_reserved(&self.allowed_super_users) {
            let reason = format!("{principal} needs its password, unless it is in oauthbearer.allowed_super_users");
            return Err(self.refusal(claims, reason.into()));
        }
        Ok(principal)
    }

    fn check_scopes(&self, claims: &Map<String, Value>) -> Result<(), TokenError> {
        if !self.required_scopes.iter().all(|scope| self.has_scope(claims, scope)) {
            let reason = "the token does not have the scopes that are needed";
            let refusal = self.wrong_claim(claims, reason, &self.scope_claim, &self.required_scopes);
            return Err(TokenError { needed_scopes: Some(self.required_scopes.join(" ")), ..refusal });
        }
        Ok(())
    }

    fn principal_name<'a>(&self, claims: &'a Map<String, Value>) -> Option<&'a str> {
        self.claim(claims, &self.principal_claim).and_then(Value::as_str)
    }

    /// The refusal of a token with a valid signature. It names the token's user for the audit log.
    fn refusal(&self, claims: &Map<String, Value>, reason: Cow<'static, str>) -> TokenError {
        let prefix = self.policy.as_ref().map_or("", |policy| &policy.prefix);
        let claimed = self.principal_name(claims).map(|name| format!("{prefix}{name}"));
        TokenError { claimed, reason, needed_scopes: None }
    }

    /// A refusal that shows the received and the expected value of `claim`.
    fn wrong_claim(
        &self,
        claims: &Map<String, Value>,
        reason: &str,
        claim: &str,
        expected: &dyn fmt::Debug,
    ) -> TokenError {
        self.refusal(claims, mismatch(reason, claim, self.claim(claims, claim), expected))
    }

    /// Checks that the token is valid now. Returns the time for [`TokenIdentity::ends_ms`].
    fn check_times(&self, claims: &Map<String, Value>, now_ms: i64) -> Result<i64, Cow<'static, str>> {
        let time_error = |reason, claim, before_or_after| {
            mismatch(reason, claim, claims.get(claim), &format_args!("a time {before_or_after} {}", now_ms / 1000))
        };

        let expiry_ms = date_ms(claims, "exp")?.ok_or("the token has no expiry")?;
        let expiry_with_skew_ms = expiry_ms.saturating_add(self.max_clock_skew_ms);
        if now_ms >= expiry_with_skew_ms {
            return Err(time_error("the token has expired", "exp", "after"));
        }

        // The issuer's clock may be ahead of the broker's by the allowed skew.
        let latest_issuer_time_ms = now_ms.saturating_add(self.max_clock_skew_ms);
        if date_ms(claims, "nbf")?.is_some_and(|not_before_ms| not_before_ms > latest_issuer_time_ms) {
            return Err(time_error("the token is not valid yet", "nbf", "before"));
        }
        if date_ms(claims, "iat")?.is_some_and(|issued_ms| issued_ms > latest_issuer_time_ms) {
            return Err(time_error("the token was issued in the future", "iat", "before"));
        }

        // A token that has expired but is within the allowed skew lasts until the end of the skew.
        Ok(if expiry_ms > now_ms { expiry_ms } else { expiry_with_skew_ms })
    }
}

/// Reads a claim that is a time in seconds since 1970, perhaps with a fraction, as milliseconds. `None` if the claim is missing.
fn date_ms(claims: &Map<String, Value>, name: &str) -> Result<Option<i64>, &'static str> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    let seconds = value.as_f64().ok_or("the token has a time that is no number")?;
    // The conversion saturates.
    Ok(Some((seconds * 1000.0) as i64))
}
