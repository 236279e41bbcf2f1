//! Checks and warnings for the sections `[oauthbearer]` and `[[issuers]]`.

use std::path::PathBuf;

use lockgate_auth::limits::{MAX_ISSUER_PREFIX_BYTES, MAX_ISSUERS};
use lockgate_auth::mapping::MappingRules;
use lockgate_auth::token::{self, RequiredClaims};
use lockgate_common::limits;

use super::validate::ConfigProblems;
use super::{Config, IssuerSettings, OauthBearerSettings, SaslMechanism};

/// Issuers that give a token for any audience to everyone who has an account.
const PUBLIC_ISSUERS: [&str; 3] =
    ["https://accounts.google.com", "accounts.google.com", "https://token.actions.githubusercontent.com"];

/// An issuer in which every optional setting has a value. They are taken from `common`, which must have all of its own.
pub(super) fn issuer_with_all_settings(common: &OauthBearerSettings) -> IssuerSettings {
    let OauthBearerSettings { jwks, ca_file, console_client_id, console_authorization_url, console_token_url, .. } =
        common.clone();
    IssuerSettings {
        jwks,
        bearer_token_file: ca_file.clone(),
        ca_file,
        console_client_id,
        console_authorization_url,
        console_token_url,
        groups_claim: Some("groups".to_owned()),
        ..IssuerSettings::default()
    }
}

impl Config {
    /// The section that the console's single sign-on uses. It has no `console_client_id` if that is not configured.
    pub fn single_sign_on(&self) -> OauthBearerSettings {
        let issuer = self.issuers.iter().find(|issuer| issuer.console_client_id.is_some());
        issuer.map_or_else(|| self.oauthbearer.clone(), IssuerSettings::common)
    }

    /// A warning if `[oauthbearer]` lets everyone log in.
    pub fn token_warning(&self) -> Option<String> {
        let settings = &self.oauthbearer;
        let is_in_use = settings.jwks.is_some();
        let issuer = settings.issuer.as_deref()?;
        if !is_in_use || !PUBLIC_ISSUERS.contains(&issuer) {
            return None;
        }

        Some(format!(
            "`oauthbearer.issuer` is {issuer}, which gives tokens to everyone, so everyone can log in; use \
             [[issuers]] with required_claims instead"
        ))
    }

    pub(super) fn issuer_files(&self) -> impl Iterator<Item = (String, Option<PathBuf>)> {
        self.issuers.iter().enumerate().flat_map(|(index, issuer)| {
            let keys = issuer.jwks.as_ref().filter(|place| !token::is_url(place)).map(PathBuf::from);
            [
                ("ca_file", issuer.ca_file.clone()),
                ("bearer_token_file", issuer.bearer_token_file.clone()),
                ("jwks", keys),
            ]
            .map(|(key, file)| (format!("issuers.{index}.{key}"), file))
        })
    }
}

pub(super) fn check(config: &Config, found: &mut ConfigProblems) {
    let settings = &config.oauthbearer;
    if !config.listener_sections().any(|(_, listener)| listener.offers(SaslMechanism::OauthBearer)) {
        let unused = "has no effect unless a listener's mechanisms include OAUTHBEARER";
        found.require(settings.jwks.is_none(), "oauthbearer.jwks", unused);
        found.require(config.issuers.is_empty(), "issuers", unused);
    } else if config.issuers.is_empty() || *settings != OauthBearerSettings::default() {
        // `[oauthbearer]` has to be complete if it is the only issuer, or if any of its settings is set.
        let has_keys = settings.jwks.as_ref().is_some_and(|jwks| !jwks.is_empty());
        found.require(has_keys, "oauthbearer.jwks", "is missing; OAUTHBEARER needs the issuer's key set");
        check_common("oauthbearer", settings, settings.jwks.as_deref().is_some_and(token::is_url), found);
    }

    found.require(
        settings.console_client_id.is_none() || settings.jwks.is_some(),
        "oauthbearer.console_client_id",
        "needs a listener with OAUTHBEARER",
    );
    check_single_sign_on("oauthbearer", settings, found);

    found.require(config.issuers.len() <= MAX_ISSUERS, "issuers", format!("has more than {MAX_ISSUERS} sections"));
    for (index, issuer) in config.issuers.iter().enumerate() {
        let section = format!("issuers.{index}");
        let common = issuer.common();
        check_common(&section, &common, issuer.jwks.as_deref().is_none_or(token::is_url), found);
        check_single_sign_on(&section, &common, found);
        check_issuer(&section, issuer, &config.super_users, found);
        check_conflicts(&section, issuer, &config.issuers[..index], settings, found);
    }
}

fn check_common(section: &str, settings: &OauthBearerSettings, fetches_keys: bool, found: &mut ConfigProblems) {
    let mut require =
        |is_valid, key: &str, sentence: &str| found.require(is_valid, &format!("{section}.{key}"), sentence);

    if let Some(jwks) = &settings.jwks
        && token::is_url(jwks)
        && let Some(problem) = token::url_problem(jwks)
    {
        require(false, "jwks", &problem);
    }
    let uses_tls = fetches_keys || settings.console_token_url.is_some();
    require(settings.ca_file.is_none() || uses_tls, "ca_file", "has no effect unless jwks is an https:// URL");

    let has_issuer = settings.issuer.as_ref().is_some_and(|issuer| !issuer.is_empty());
    require(has_issuer, "issuer", "is missing; without it any issuer with these keys would be accepted");
    let has_audiences =
        !settings.audiences.is_empty() && settings.audiences.iter().all(|audience| !audience.is_empty());
    require(
        has_audiences,
        "audiences",
        "is empty or contains an empty name; tokens for other services would be accepted",
    );

    let are_words =
        settings.scopes.iter().all(|scope| !scope.is_empty() && scope.bytes().all(|byte| byte.is_ascii_graphic()));
    require(are_words, "scopes", "contains a scope that is not a single word");
    require(!settings.principal_claim.is_empty(), "principal_claim", "must name a claim");
    require(!settings.audience_claim.is_empty(), "audience_claim", "must name a claim");
    require(!settings.scope_claim.is_empty(), "scope_claim", "must name a claim");

    let most = limits::CLOCK_SKEW_SECONDS;
    require(
        settings.clock_skew_seconds <= most,
        "clock_skew_seconds",
        &format!("must be at most {most}: expired tokens are accepted for this long"),
    );
    require(settings.refresh_seconds > 0, "refresh_seconds", "must be at least 1");
    require(
        settings.keep_seconds >= settings.refresh_seconds,
        "keep_seconds",
        &format!("must be at least {section}.refresh_seconds, or keys expire before they are refreshed"),
    );
}

fn is_safe_url(url: &str) -> bool {
    token::is_url(url) && token::url_problem(url).is_none()
}

fn check_single_sign_on(section: &str, settings: &OauthBearerSettings, found: &mut ConfigProblems) {
    let has_client = settings.console_client_id.is_some();
    for (key, url) in [
        (format!("{section}.console_authorization_url"), &settings.console_authorization_url),
        (format!("{section}.console_token_url"), &settings.console_token_url),
    ] {
        found.require(url.is_some() == has_client, &key, "and console_client_id must be set together");
        found.require(
            url.as_deref().is_none_or(is_safe_url),
            &key,
            "must be an https:// URL without a user name or password",
        );
    }
}

fn check_issuer(section: &str, settings: &IssuerSettings, super_users: &[String], found: &mut ConfigProblems) {
    let mut require =
        |is_valid, key: &str, sentence: &str| found.require(is_valid, &format!("{section}.{key}"), sentence);

    let IssuerSettings { issuer, prefix, .. } = settings;
    // An empty issuer is reported by `check_common`.
    let uses_discovery = settings.jwks.is_none() && !issuer.is_empty();
    if uses_discovery {
        require(
            is_safe_url(issuer) && !issuer.contains(['?', '#']),
            "issuer",
            "must be an https:// URL without a user name or query for the discovery of its keys; otherwise set jwks",
        );
    }
    require(settings.jwks.as_deref() != Some(""), "jwks", "must not be empty; leave it out for discovery");

    if let Err(error) = RequiredClaims::parse(&settings.required_claims) {
        require(false, "required_claims", &error.to_string());
    }
    if let Err(error) = MappingRules::parse(&settings.principal_mapping_rules) {
        require(false, "principal_mapping_rules", &format!("is invalid: {error}"));
    }

    let has_prefix = !prefix.is_empty();
    let rules_replace_prefix = !settings.principal_mapping_rules.is_empty() && settings.groups_claim.is_none();
    require(
        has_prefix || rules_replace_prefix,
        "prefix",
        "is missing; it keeps this issuer's names apart from others, as in \"aws:\". Without groups_claim, \
         principal_mapping_rules may replace it",
    );
    require(
        prefix.len() <= MAX_ISSUER_PREFIX_BYTES && prefix.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'*'),
        "prefix",
        &format!("must have at most {MAX_ISSUER_PREFIX_BYTES} printable ASCII characters, without spaces and *"),
    );
    require(settings.groups_claim.as_deref() != Some(""), "groups_claim", "must name a claim");

    let start = format!("User:{prefix}");
    for user in &settings.allowed_super_users {
        require(
            super_users.contains(user) && user.starts_with(&start),
            "allowed_super_users",
            &format!("contains {user:?}; each entry has to be in super_users and to begin with {start:?}"),
        );
    }
}

/// Compares a section with those before it.
fn check_conflicts(
    section: &str,
    own: &IssuerSettings,
    earlier: &[IssuerSettings],
    oauthbearer: &OauthBearerSettings,
    found: &mut ConfigProblems,
) {
    let mut require =
        |is_valid, key: &str, sentence: String| found.require(is_valid, &format!("{section}.{key}"), sentence);

    let others = earlier.iter().enumerate().map(|(index, other)| (format!("issuers.{index}"), other.common()));
    for (name, other) in others.chain([("oauthbearer".to_owned(), oauthbearer.clone())]) {
        let shares_audience = own.audiences.iter().any(|audience| other.audiences.contains(audience));
        let takes_same_tokens = other.issuer.as_ref() == Some(&own.issuer) && shares_audience;
        require(
            !takes_same_tokens,
            "audiences",
            format!("has an audience of `{name}`, which has the same issuer and would get its tokens"),
        );
        require(
            own.console_client_id.is_none() || other.console_client_id.is_none(),
            "console_client_id",
            format!("is also set in `{name}`; the console signs on with one issuer"),
        );
    }

    for (index, other) in earlier.iter().enumerate().filter(|(_, other)| !other.prefix.is_empty()) {
        if own.prefix == other.prefix {
            let sentence = format!(
                "is that of `issuers.{index}`, so both would name the same users; change it, or set shared_prefix in both"
            );
            require(own.shared_prefix && other.shared_prefix, "prefix", sentence);
        } else if !own.prefix.is_empty() {
            let overlaps = own.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&own.prefix);
            require(!overlaps, "prefix", format!("overlaps with that of `issuers.{index}`: one begins with the other"));
        }
    }
}

#[cfg(test)]
mod tests;
