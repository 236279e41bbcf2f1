//! Finds claims in a token, and compares them with an issuer's `required_claims`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::{Map, Value};
use thiserror::Error;

const ACCEPT_ALL_TOKENS: &str = "any";

/// A claim by its name. A name that begins with `/` is a JSON pointer (RFC 6901), for claims within others.
pub(super) fn find<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    let Some(path) = name.strip_prefix('/') else { return claims.get(name) };
    // `pointer` is a method of `Value` and not of `Map`, so the first segment is looked up by hand. In a pointer, `~1` stands
    // for `/`, and `~0` for `~`.
    let (first_segment, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    let outer_name = first_segment.replace("~1", "/").replace("~0", "~");
    claims.get(&outer_name)?.pointer(rest)
}

/// The items of a claim that is a list, or else the claim itself.
fn items(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_ref(one),
        None => &[],
    }
}

/// The strings of a claim that is a string or a list.
pub(super) fn strings(value: Option<&Value>) -> impl Iterator<Item = &str> {
    items(value).iter().filter_map(Value::as_str)
}

/// Why `required_claims` is invalid. Each text continues a sentence that begins with the setting's name.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum InvalidRequiredClaims {
    #[error(
        "is missing; issuers such as Google and GitHub give tokens to everyone. List claims as \"name=value\", or \
         write [\"{ACCEPT_ALL_TOKENS}\"] to accept all tokens for the audience"
    )]
    Missing,
    #[error(
        "contains {0:?}, which does not have the form name=value; \"{ACCEPT_ALL_TOKENS}\" has to be the only entry"
    )]
    Form(String),
}

/// Entries `name=value`. A token needs each named claim, with one of the values for that name. `*` is any text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredClaims(BTreeMap<String, Vec<String>>);

impl RequiredClaims {
    pub fn parse<S: AsRef<str>>(entries: &[S]) -> Result<Self, InvalidRequiredClaims> {
        let mut patterns = BTreeMap::<_, Vec<_>>::new();
        match entries {
            [] => return Err(InvalidRequiredClaims::Missing),
            [only] if only.as_ref() == ACCEPT_ALL_TOKENS => return Ok(Self(patterns)),
            _ => {}
        }

        for entry in entries.iter().map(AsRef::as_ref) {
            let is_valid = |part: &str| !part.is_empty() && part.trim() == part;
            let (name, value) = match entry.split_once('=') {
                Some((name, value)) if is_valid(name) && is_valid(value) => (name, value),
                _ => return Err(InvalidRequiredClaims::Form(entry.to_owned())),
            };
            patterns.entry(name.to_owned()).or_default().push(value.to_owned());
        }
        Ok(Self(patterns))
    }

    /// The values that are accepted for the claim `name`.
    pub(super) fn patterns(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// The name of a required claim that is missing or has another value. If a claim is a list, one of its items has to match.
    pub fn unmet(&self, claims: &Map<String, Value>) -> Option<&str> {
        for (name, patterns) in &self.0 {
            let mut values = items(find(claims, name)).iter().filter_map(scalar_text);
            let is_met = values.any(|value| patterns.iter().any(|pattern| matches(pattern, &value)));
            if !is_met {
                return Some(name);
            }
        }
        None
    }
}

/// A string, number or flag as text, because issuers differ in whether they write ids and flags as strings.
fn scalar_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Whether the pattern matches the whole text. Each `*` in it stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    // Split the pattern into `prefix*middle*suffix`. The middle may have more stars, and is empty if there is only one.
    let Some((prefix, after_first_star)) = pattern.split_once('*') else { return pattern == text };
    let (middle, suffix) = after_first_star.rsplit_once('*').unwrap_or(("", after_first_star));

    let Some(after_prefix) = text.strip_prefix(prefix) else { return false };
    let Some(mut unmatched_text) = after_prefix.strip_suffix(suffix) else { return false };

    // The parts of the middle have to appear in order between the text's prefix and suffix.
    for part in middle.split('*') {
        let Some((_, after_part)) = unmatched_text.split_once(part) else { return false };
        unmatched_text = after_part;
    }
    true
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::seq::IndexedRandom;
    use serde_json::json;

    use super::*;

    #[test]
    fn each_name_needs_one_of_its_values() {
        let claims = json!({
            "sub": "repo:a/b", "id": 7, "verified": true, "roles": ["x", "y"], "none": null,
            "https://sts/": {"a~b": "1"}, "k8s.io": {"account": {"name": "app"}},
        });
        let unmet = |entries: &[&str]| {
            let required = RequiredClaims::parse(entries).expect("valid");
            required.unmet(claims.as_object().expect("an object")).map(str::to_owned)
        };
        for entries in [
            &["any"][..],
            &["sub=repo:a/*", "id=7", "verified=true", "roles=y"],
            &["id=6", "id=7"],
            &["/k8s.io/account/name=app", "/https:~1~1sts~1/a~0b=1", "/id=7"],
        ] {
            assert_eq!(unmet(entries), None, "{entries:?}");
        }
        for entry in ["sub=repo:a", "sub=REPO:a/b", "verified=false", "roles=z", "none=*", "gone=*", "k8s.io=*", "/=*"]
        {
            assert_eq!(unmet(&["id=7", entry]).as_deref(), entry.split('=').next());
        }
    }

    #[test]
    fn parse_needs_claims_or_an_explicit_any() {
        assert_eq!(RequiredClaims::parse::<&str>(&[]), Err(InvalidRequiredClaims::Missing));
        for entry in ["any", "", "a", "=b", "a=", "a = b"] {
            assert_eq!(RequiredClaims::parse(&["a=b", entry]), Err(InvalidRequiredClaims::Form(entry.to_owned())));
        }
    }

    #[test]
    fn pattern_matches_like_a_regular_expression() {
        let mut matched = 0;
        for seed in 0..60 {
            let mut random = lockgate_seed::rng(seed);
            let mut text = || -> String {
                let length = random.random_range(0..6);
                (0..length).filter_map(|_| ['a', 'é', '*'].choose(&mut random)).collect()
            };
            let pattern = text();
            let reference = regex::Regex::new(&format!("^{}$", pattern.replace('*', ".*"))).expect("valid");
            for text in std::iter::repeat_with(text).take(100) {
                assert_eq!(matches(&pattern, &text), reference.is_match(&text), "seed {seed}: {pattern} {text}");
                matched += usize::from(reference.is_match(&text));
            }
        }
        assert!(matched > 200, "the comparison must see both answers, and matched only {matched} times");
    }
}
