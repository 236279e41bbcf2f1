//! Checks and warnings for the sections `[oauthbearer]` and `[[issuers]]`.
//!
//! Both describe an *issuer* of OAuth tokens: `[oauthbearer]` a single one, and `[[issuers]]` any number, with further settings.
//! The *common* settings are those that both kinds of section have. `jwks` is the URL or file of an issuer's public keys.
//! Without `jwks`, an entry of `[[issuers]]` finds the keys by OpenID Connect *discovery*.

use std::path::PathBuf;

use lockgate_auth::limits::{MAX_ISSUER_PREFIX_BYTES, MAX_ISSUERS};
use lockgate_auth::mapping::MappingRules;
use lockgate_auth::token::{self, RequiredClaims};
use lockgate_common::limits;

use super::validate::{ConfigProblems, check_allowed_first_users};
use super::{Config, IssuerSettings, OauthBearerSettings, SaslMechanism};

/// Issuers that give a token for any audience to everyone who has an account.
const PUBLIC_ISSUERS: [&str; 3] =
    ["https://accounts.google.com", "accounts.google.com", "https://token.actions.githubusercontent.com"];

/// An issuer with a sample value in each optional setting, from which the loader learns the keys and their types. Most samples
/// are copied from `common`, so all of its optional settings must be set.
pub(super) fn issuer_with_all_settings(common: &OauthBearerSettings) -> IssuerSettings {
    let OauthBearerSettings { jwks, ca_file, console_client_id, console_authorization_url, console_token_url, .. } =
        common.clone();
    IssuerSettings {
        jwks,
        bearer_token_file: Some(PathBuf::from("file")),
        ca_file,
        console_client_id,
        console_authorization_url,
        console_token_url,
        groups_claim: Some("groups".to_owned()),
        ..IssuerSettings::default()
    }
}

impl Config {
    /// The settings of the issuer for the console's single sign-on: the entry of `[[issuers]]` that has a `console_client_id`, or
    /// else `[oauthbearer]`. If single sign-on is not configured, the result has no `console_client_id`.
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

    /// The settings of `[[issuers]]` that name a file, each as its full key and its value.
    pub(super) fn issuer_files(&self) -> impl Iterator<Item = (String, Option<PathBuf>)> {
        let mut files = Vec::new();
        for (index, issuer) in self.issuers.iter().enumerate() {
            let jwks_file = issuer.jwks.as_ref().filter(|jwks| !token::is_url(jwks)).map(PathBuf::from);
            files.push((format!("issuers.{index}.ca_file"), issuer.ca_file.clone()));
            files.push((format!("issuers.{index}.bearer_token_file"), issuer.bearer_token_file.clone()));
            files.push((format!("issuers.{index}.jwks"), jwks_file));
        }
        files.into_iter()
    }
}

pub(super) fn check(config: &Config, problems: &mut ConfigProblems) {
    check_oauthbearer_section(config, problems);
    check_issuer_sections(config, problems);
}

fn check_oauthbearer_section(config: &Config, problems: &mut ConfigProblems) {
    let settings = &config.oauthbearer;
    let accepts_tokens = config.listener_sections().any(|(_, listener)| listener.offers(SaslMechanism::OauthBearer));
    if !accepts_tokens {
        let sentence = "has no effect unless a listener's mechanisms include OAUTHBEARER";
        problems.require(settings.jwks.is_none(), "oauthbearer.jwks", sentence);
        problems.require(config.issuers.is_empty(), "issuers", sentence);
    } else if config.issuers.is_empty() || *settings != OauthBearerSettings::default() {
        // `[oauthbearer]` has to be complete if it is the only issuer, or if any of its settings is set.
        let has_keys = settings.jwks.as_ref().is_some_and(|jwks| !jwks.is_empty());
        problems.require(has_keys, "oauthbearer.jwks", "is missing; OAUTHBEARER needs the issuer's key set");
        let fetches_keys = settings.jwks.as_deref().is_some_and(token::is_url);
        check_common("oauthbearer", settings, fetches_keys, problems);
    }

    if settings.console_client_id.is_some() && settings.jwks.is_none() {
        problems.report("oauthbearer.console_client_id", "needs a listener with OAUTHBEARER");
    }
    check_single_sign_on("oauthbearer", settings, problems);
    check_allowed_first_users("oauthbearer", &settings.allowed_super_users, problems);
}

fn check_issuer_sections(config: &Config, problems: &mut ConfigProblems) {
    problems.require(config.issuers.len() <= MAX_ISSUERS, "issuers", format!("has more than {MAX_ISSUERS} sections"));
    for (index, issuer) in config.issuers.iter().enumerate() {
        let section = format!("issuers.{index}");
        let common = issuer.common();
        // Without `jwks`, the keys are fetched by discovery.
        let fetches_keys = issuer.jwks.as_deref().is_none_or(token::is_url);
        check_common(&section, &common, fetches_keys, problems);
        check_single_sign_on(&section, &common, problems);
        check_issuer(&section, issuer, &config.super_users, problems);

        let earlier_issuers = &config.issuers[..index];
        check_conflicts(&section, issuer, earlier_issuers, &config.oauthbearer, problems);
        check_prefix_conflicts(&section, issuer, earlier_issuers, problems);
    }
}

/// Checks the common settings. `fetches_keys` says that the issuer's keys come from a URL, and not from a file.
fn check_common(section: &str, settings: &OauthBearerSettings, fetches_keys: bool, problems: &mut ConfigProblems) {
    if let Some(jwks) = &settings.jwks
        && token::is_url(jwks)
        && let Some(problem) = token::url_problem(jwks)
    {
        problems.report(&format!("{section}.jwks"), problem);
    }

    let key = |name: &str| format!("{section}.{name}");
    let connects_to_issuer = fetches_keys || settings.console_token_url.is_some();
    if settings.ca_file.is_some() && !connects_to_issuer {
        problems.report(&key("ca_file"), "has no effect unless jwks is an https:// URL");
    }

    let has_issuer = settings.issuer.as_ref().is_some_and(|issuer| !issuer.is_empty());
    problems.require(has_issuer, &key("issuer"), "is missing; without it any issuer with these keys would be accepted");
    let has_audiences =
        !settings.audiences.is_empty() && settings.audiences.iter().all(|audience| !audience.is_empty());
    problems.require(
        has_audiences,
        &key("audiences"),
        "is empty or contains an empty name; tokens for other services would be accepted",
    );

    let scopes_are_words =
        settings.scopes.iter().all(|scope| !scope.is_empty() && scope.bytes().all(|byte| byte.is_ascii_graphic()));
    problems.require(scopes_are_words, &key("scopes"), "contains a scope that is not a single word");
    problems.require(!settings.principal_claim.is_empty(), &key("principal_claim"), "must name a claim");
    problems.require(!settings.audience_claim.is_empty(), &key("audience_claim"), "must name a claim");
    problems.require(!settings.scope_claim.is_empty(), &key("scope_claim"), "must name a claim");

    let max_skew = limits::CLOCK_SKEW_SECONDS;
    problems.require(
        settings.clock_skew_seconds <= max_skew,
        &key("clock_skew_seconds"),
        format!("must be at most {max_skew}: expired tokens are accepted for this long"),
    );
    problems.require(settings.refresh_seconds > 0, &key("refresh_seconds"), "must be at least 1");
    problems.require(
        settings.keep_seconds >= settings.refresh_seconds,
        &key("keep_seconds"),
        format!("must be at least {section}.refresh_seconds, or keys expire before they are refreshed"),
    );
}

fn is_safe_url(url: &str) -> bool {
    token::is_url(url) && token::url_problem(url).is_none()
}

fn check_single_sign_on(section: &str, settings: &OauthBearerSettings, problems: &mut ConfigProblems) {
    let has_client = settings.console_client_id.is_some();
    for (key, url) in [
        (format!("{section}.console_authorization_url"), &settings.console_authorization_url),
        (format!("{section}.console_token_url"), &settings.console_token_url),
    ] {
        problems.require(url.is_some() == has_client, &key, "and console_client_id must be set together");
        problems.require(
            url.as_deref().is_none_or(is_safe_url),
            &key,
            "must be an https:// URL without a user name or password",
        );
    }
}

/// Checks the settings that only `[[issuers]]` has.
fn check_issuer(section: &str, settings: &IssuerSettings, super_users: &[String], problems: &mut ConfigProblems) {
    let key = |name: &str| format!("{section}.{name}");

    let IssuerSettings { issuer, prefix, .. } = settings;
    // An empty issuer is reported by `check_common`.
    let uses_discovery = settings.jwks.is_none() && !issuer.is_empty();
    if uses_discovery {
        problems.require(
            is_safe_url(issuer) && !issuer.contains(['?', '#']),
            &key("issuer"),
            "must be an https:// URL without a user name or query for the discovery of its keys; otherwise set jwks",
        );
    }
    problems.require(
        settings.jwks.as_deref() != Some(""),
        &key("jwks"),
        "must not be empty; leave it out for discovery",
    );

    if let Err(error) = RequiredClaims::parse(&settings.required_claims) {
        problems.report(&key("required_claims"), error.to_string());
    }
    if let Err(error) = MappingRules::parse(&settings.principal_mapping_rules) {
        problems.report(&key("principal_mapping_rules"), format!("is invalid: {error}"));
    }

    let has_prefix = !prefix.is_empty();
    let rules_replace_prefix = !settings.principal_mapping_rules.is_empty() && settings.groups_claim.is_none();
    problems.require(
        has_prefix || rules_replace_prefix,
        &key("prefix"),
        "is missing; it keeps this issuer's names apart from others, as in \"aws:\". Without groups_claim, \
         principal_mapping_rules may replace it",
    );
    problems.require(
        prefix.len() <= MAX_ISSUER_PREFIX_BYTES && prefix.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'*'),
        &key("prefix"),
        format!("must have at most {MAX_ISSUER_PREFIX_BYTES} printable ASCII characters, without spaces and *"),
    );
    problems.require(settings.groups_claim.as_deref() != Some(""), &key("groups_claim"), "must name a claim");

    let principal_prefix = format!("User:{prefix}");
    for user in &settings.allowed_super_users {
        problems.require(
            super_users.contains(user) && user.starts_with(&principal_prefix),
            &key("allowed_super_users"),
            format!("contains {user:?}; each entry has to be in super_users and to begin with {principal_prefix:?}"),
        );
    }
}

/// Checks that no earlier section accepts the same tokens as this one, or also configures the console's single sign-on.
fn check_conflicts(
    section: &str,
    issuer: &IssuerSettings,
    earlier_issuers: &[IssuerSettings],
    oauthbearer: &OauthBearerSettings,
    problems: &mut ConfigProblems,
) {
    let mut other_sections = Vec::new();
    for (index, other) in earlier_issuers.iter().enumerate() {
        other_sections.push((format!("issuers.{index}"), other.common()));
    }
    other_sections.push(("oauthbearer".to_owned(), oauthbearer.clone()));

    for (name, other) in other_sections {
        let has_same_issuer = other.issuer.as_ref() == Some(&issuer.issuer);
        let shares_audience = issuer.audiences.iter().any(|audience| other.audiences.contains(audience));
        if has_same_issuer && shares_audience {
            problems.report(
                &format!("{section}.audiences"),
                format!("has an audience of `{name}`, which has the same issuer and would get its tokens"),
            );
        }
        if issuer.console_client_id.is_some() && other.console_client_id.is_some() {
            problems.report(
                &format!("{section}.console_client_id"),
                format!("is also set in `{name}`; the console signs on with one issuer"),
            );
        }
    }
}

/// Checks that the users of this issuer cannot get the same names as those of an earlier one, unless both sections allow it.
fn check_prefix_conflicts(
    section: &str,
    issuer: &IssuerSettings,
    earlier_issuers: &[IssuerSettings],
    problems: &mut ConfigProblems,
) {
    let key = format!("{section}.prefix");
    for (index, other) in earlier_issuers.iter().enumerate() {
        if issuer.prefix.is_empty() || other.prefix.is_empty() {
            continue;
        }

        if issuer.prefix == other.prefix {
            let sentence = format!(
                "is that of `issuers.{index}`, so both would name the same users; change it, or set shared_prefix in both"
            );
            problems.require(issuer.shared_prefix && other.shared_prefix, &key, sentence);
        } else if issuer.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&issuer.prefix) {
            problems.report(&key, format!("overlaps with that of `issuers.{index}`: one begins with the other"));
        }
    }
}

#[cfg(test)]
mod tests;
