//! Selects the issuer of a token, and verifies the token with that issuer's keys only.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_common::clock::Clock;
use thiserror::Error;

use super::fetch::{KeySetError, KeySetSource};
use super::policy::IssuerPolicy;
use super::rules::TokenRules;
use super::{
    InvalidRequiredClaims, IssuerKeys, IssuerSettings, OauthBearerSettings, TokenError, TokenIdentity, UnverifiedToken,
};
use crate::mapping::InvalidMappingRule;

#[derive(Debug, Error)]
pub enum IssuerError {
    #[error(transparent)]
    Keys(#[from] KeySetError),
    #[error(transparent)]
    Mapping(#[from] InvalidMappingRule),
    #[error("required_claims {0}")]
    Claims(#[from] InvalidRequiredClaims),
}

/// A section of the config with which no token can be verified.
#[derive(Debug, Error)]
#[error("`{section}`")]
pub struct InvalidIssuer {
    pub section: String,
    pub source: IssuerError,
}

struct Issuer {
    rules: TokenRules,
    keys: Arc<IssuerKeys>,
}

impl Issuer {
    /// Opens the issuer of `[oauthbearer]`, which has neither a policy nor a token file.
    async fn open_oauthbearer(settings: &OauthBearerSettings, clock: &Arc<dyn Clock>) -> Result<Self, IssuerError> {
        Self::open(settings, None, None, clock).await
    }

    /// Opens the issuer of one section `[[issuers]]`.
    async fn open_section(
        section: &IssuerSettings,
        all_sections: &[IssuerSettings],
        super_users: &[String],
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, IssuerError> {
        let policy = IssuerPolicy::new(section, all_sections, super_users)?;
        Self::open(&section.common(), Some(policy), section.bearer_token_file.clone(), clock).await
    }

    async fn open(
        settings: &OauthBearerSettings,
        policy: Option<IssuerPolicy>,
        token_file: Option<PathBuf>,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, IssuerError> {
        let rules = TokenRules::new(settings, policy);
        let source = match &settings.jwks {
            Some(location) => KeySetSource::open(location, settings.ca_file.as_deref())?,
            None => KeySetSource::discover(&rules.issuer, settings.ca_file.as_deref())?,
        };

        let refresh_interval = Duration::from_secs(settings.refresh_seconds);
        let keep_for = Duration::from_secs(settings.keep_seconds);
        let keys = IssuerKeys::open(source, token_file, refresh_interval, keep_for, clock.clone()).await?;
        Ok(Self { rules, keys: Arc::new(keys) })
    }
}

/// Verifies tokens. A broker has one.
pub struct TokenVerifier {
    /// `[oauthbearer]`, if it is set, comes first.
    issuers: Vec<Issuer>,
    clock: Arc<dyn Clock>,
}

impl TokenVerifier {
    /// Returns `None` if no issuer is configured. Fails if a file with keys cannot be read. An endpoint may become available later.
    pub fn open<'a>(
        oauthbearer: &'a OauthBearerSettings,
        sections: &'a [IssuerSettings],
        super_users: &'a [String],
        clock: Arc<dyn Clock>,
    ) -> BoxFuture<'a, Result<Option<Arc<Self>>, InvalidIssuer>> {
        Box::pin(async move {
            let mut issuers = Vec::new();
            if oauthbearer.jwks.is_some() {
                let open_result = Issuer::open_oauthbearer(oauthbearer, &clock).await;
                issuers
                    .push(open_result.map_err(|source| InvalidIssuer { section: "oauthbearer".to_owned(), source })?);
            }

            for (index, section) in sections.iter().enumerate() {
                let open_result = Issuer::open_section(section, sections, super_users, &clock).await;
                issuers
                    .push(open_result.map_err(|source| InvalidIssuer { section: format!("issuers.{index}"), source })?);
            }

            if issuers.is_empty() {
                return Ok(None);
            }
            Ok(Some(Arc::new(Self { issuers, clock })))
        })
    }

    pub fn keys(&self) -> impl Iterator<Item = &Arc<IssuerKeys>> {
        self.issuers.iter().map(|issuer| &issuer.keys)
    }

    /// When the oldest keys were read, milliseconds since 1970. `None` while the keys of an issuer are missing.
    pub fn keys_read_ms(&self) -> Option<i64> {
        let times: Option<Vec<i64>> = self.keys().map(|keys| keys.read_ms()).collect();
        times?.into_iter().min()
    }

    /// The issuers whose keys cannot be read, each with the time for which the cached ones stay valid (seconds).
    pub fn expiring_keys(&self) -> BTreeMap<String, i64> {
        let mut expiring = BTreeMap::new();
        for issuer in &self.issuers {
            if let Some(left_ms) = issuer.keys.time_left_ms() {
                expiring.insert(issuer.rules.issuer.clone(), left_ms / 1000);
            }
        }
        expiring
    }

    pub async fn verify(&self, token: &str) -> Result<TokenIdentity, TokenError> {
        let token = UnverifiedToken::parse(token)?;
        let Some(issuer) = self.select(&token) else { return Err(self.unknown_issuer_error(&token)) };

        let keys = issuer.keys.candidates(token.key_id.as_deref(), token.algorithm).await;
        if keys.is_empty() {
            return Err("no known key of the issuer fits the token".into());
        }
        issuer.rules.check(&token.verified_claims(&keys)?, self.clock.now_ms())
    }

    fn unknown_issuer_error(&self, token: &UnverifiedToken<'_>) -> TokenError {
        let issuer_names: Vec<_> = self.issuers.iter().map(|issuer| &issuer.rules.issuer).collect();
        let claims = token.unverified_claims().unwrap_or_default();
        super::mismatch("the token's iss is not a configured issuer", "iss", claims.get("iss"), &issuer_names).into()
    }

    /// Selects the first section with the token's issuer and audience.
    /// If there is none, the token will be refused. For a precise reason, this then selects the first section with the
    /// token's issuer, or else `[oauthbearer]`.
    fn select(&self, token: &UnverifiedToken<'_>) -> Option<&Issuer> {
        let claims = token.unverified_claims().unwrap_or_default();
        let mut with_same_issuer = self.issuers.iter().filter(|issuer| issuer.rules.has_issuer(&claims));
        if let Some(exact_match) = with_same_issuer.clone().find(|issuer| issuer.rules.has_audience(&claims)) {
            return Some(exact_match);
        }

        // Only `[oauthbearer]` has no policy.
        let oauthbearer = self.issuers.first().filter(|issuer| issuer.rules.policy.is_none());
        with_same_issuer.next().or(oauthbearer)
    }
}
