//! Maps a certificate's subject to a principal's name, by Kafka's `ssl.principal.mapping.rules`.
//!
//! For example, `RULE:CN=(.*?),.*/$1/L` maps `CN=Alice,O=Shop` to `alice`.
//! Patterns and replacements have [Java's syntax](crate::java_regex).

use regex::Regex;
use thiserror::Error;

use crate::java_regex::{compile_whole, convert_replacement};

const MAX_PATTERN_CHARACTERS: usize = 1024;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum InvalidMappingRule {
    #[error("the rule `{0}` is neither DEFAULT nor RULE:pattern/replacement/ with L or U after it")]
    Form(String),
    #[error("the pattern of the rule `{rule}` is not a valid regular expression: {reason}")]
    Pattern { rule: String, reason: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CaseConversion {
    AsIs,
    Lower,
    Upper,
}

impl CaseConversion {
    /// Parses the end of a rule: `L` for lower case, `U` for upper case, or nothing.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "" => Some(Self::AsIs),
            "L" => Some(Self::Lower),
            "U" => Some(Self::Upper),
            _ => None,
        }
    }

    pub(crate) fn apply(self, name: String) -> String {
        match self {
            Self::AsIs => name,
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}

#[derive(Clone, Debug)]
enum MappingRule {
    /// The whole subject.
    Default,
    Replace {
        pattern: Regex,
        replacement: String,
        case: CaseConversion,
    },
}

/// The first rule that matches determines the name.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<MappingRule>);

impl Default for MappingRules {
    fn default() -> Self {
        Self(vec![MappingRule::Default])
    }
}

impl MappingRules {
    /// An empty list means the rule `DEFAULT`.
    pub fn parse<S: AsRef<str>>(rules: &[S]) -> Result<Self, InvalidMappingRule> {
        let rules = parse_rules(rules, MappingRule::parse)?;
        Ok(if rules.is_empty() { Self::default() } else { Self(rules) })
    }

    /// The principal's name for a subject in RFC 2253 form. `None` if no rule matches; the client is then refused.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(subject)).filter(|name| !name.is_empty())
    }
}

impl MappingRule {
    fn parse(text: &str) -> Result<Self, InvalidMappingRule> {
        if text == "DEFAULT" {
            return Ok(Self::Default);
        }

        let form_error = || InvalidMappingRule::Form(text.to_owned());
        let body = text.strip_prefix("RULE:").ok_or_else(form_error)?;
        let parts = split_unescaped(body);
        let [pattern, replacement, case] = parts.as_slice() else { return Err(form_error()) };
        let case = CaseConversion::parse(case).ok_or_else(form_error)?;
        if pattern.is_empty() || pattern.chars().count() > MAX_PATTERN_CHARACTERS {
            return Err(form_error());
        }

        // As in Kafka, the pattern has to match the whole subject.
        let pattern = compile_whole(pattern)
            .map_err(|error| InvalidMappingRule::Pattern { rule: text.to_owned(), reason: error.to_string() })?;
        // `captures_len` also counts the whole match.
        let group_count = pattern.captures_len() - 1;
        let replacement = convert_replacement(replacement, group_count);
        Ok(Self::Replace { pattern, replacement, case })
    }

    fn apply(&self, subject: &str) -> Option<String> {
        match self {
            Self::Default => Some(subject.to_owned()),
            Self::Replace { pattern, replacement, case } => {
                let captures = pattern.captures(subject)?;
                let mut name = String::new();
                captures.expand(replacement, &mut name);
                Some(case.apply(name))
            }
        }
    }
}

/// Parses the entries of a setting with `parse`. An entry is one rule, or a list of rules: with commas as in Kafka, or with
/// spaces and line breaks as in Hadoop.
pub(crate) fn parse_rules<T, E>(entries: &[impl AsRef<str>], parse: fn(&str) -> Result<T, E>) -> Result<Vec<T>, E> {
    let mut rules = Vec::new();
    for entry in entries.iter().map(|entry| entry.as_ref().trim()) {
        if let Ok(rule) = parse(entry) {
            rules.push(rule);
            continue;
        }

        // The entry is not a single rule, so try it as a list.
        for rule_text in split_list(entry) {
            rules.push(parse(rule_text)?);
        }
    }
    Ok(rules)
}

/// Splits a list where each further rule begins. Splitting at every separator would not do, as patterns contain them too.
fn split_list(list: &str) -> Vec<&str> {
    let mut rule_texts = Vec::new();
    let mut rule_start = 0;
    for (position, _) in list.char_indices() {
        if starts_next_rule(list, position) {
            rule_texts.push(list[rule_start..position].trim_end_matches(is_separator));
            rule_start = position;
        }
    }
    rule_texts.push(list[rule_start..].trim_end_matches(is_separator));
    rule_texts
}

fn is_separator(character: char) -> bool {
    character == ',' || character.is_whitespace()
}

/// Whether a rule other than the first one begins at this position of a list.
fn starts_next_rule(list: &str, at: usize) -> bool {
    let (before, rest) = list.split_at(at);
    if !before.ends_with(is_separator) {
        return false;
    }

    match rest.strip_prefix("DEFAULT") {
        Some(after) => after.is_empty() || after.starts_with(is_separator),
        None => rest.starts_with("RULE:"),
    }
}

/// Splits at slashes. `\/` is a plain slash; other escapes stay as they are.
fn split_unescaped(body: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut characters = body.chars();
    while let Some(character) = characters.next() {
        match character {
            '/' => parts.push(std::mem::take(&mut part)),
            '\\' => match characters.next() {
                Some('/') => part.push('/'),
                Some(escaped) => part.extend(['\\', escaped]),
                None => part.push('\\'),
            },
            _ => part.push(character),
        }
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(rules: &[&str], subject: &str) -> Option<String> {
        MappingRules::parse(rules).expect("the rules are valid").apply(subject)
    }

    /// The examples of Kafka's documentation ("Customizing SSL User Name").
    #[test]
    fn apply_follows_examples_of_kafka_documentation() {
        let rules = [
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/",
            "RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L",
            "RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L",
            "DEFAULT",
        ];
        let cases = [
            ("CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "serviceuser"),
            ("CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "adminuser@admin"),
            ("cn=TEST1,ou=SMEs,dc=mycp,dc=com", "test1"),
            ("OU=JavaEngineers,O=Apache", "OU=JavaEngineers,O=Apache"),
        ];
        for (subject, name) in cases {
            assert_eq!(apply(&rules, subject).as_deref(), Some(name));
        }
    }

    /// The cases are from Kafka's SslPrincipalMapperTest.
    #[test]
    fn apply_follows_kafkas_mapper_tests() {
        let duke = "CN=Duke,OU=ServiceUsers,O=Org,C=US";
        assert_eq!(apply(&["RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L"], duke).as_deref(), Some("duke"));
        assert_eq!(apply(&["RULE:^CN=([^,ADEFLTU,]+)(.*$|,.*$)/$1/U"], "CN=duke,OU=x").as_deref(), Some("DUKE"));
        assert_eq!(
            apply(&["RULE:^CN=(.*?),OU=(.*?),O=(.*?),C=(.*?)$/$1\\/$2/"], duke).as_deref(),
            Some("Duke/ServiceUsers")
        );
    }

    #[test]
    fn apply_without_match_returns_none() {
        assert_eq!(apply(&[], "CN=app,OU=x").as_deref(), Some("CN=app,OU=x"));
        assert_eq!(apply(&["RULE:^CN=(a.*)$/$1/"], "CN=b"), None);
        assert_eq!(apply(&["RULE:CN=a/x/"], "CN=ab"), None, "a pattern has to fit the whole subject");
        assert_eq!(apply(&["RULE:CN=(x?)/$1/"], "CN="), None, "an empty name is not a valid principal");
    }

    #[test]
    fn apply_ends_group_number_at_last_digit() {
        assert_eq!(apply(&["RULE:CN=(.*)/$1_prod/"], "CN=app").as_deref(), Some("app_prod"));
        assert_eq!(apply(&["RULE:CN=(.*)/\\$$1/"], "CN=app").as_deref(), Some("$app"));
    }

    /// A reference to a missing group is plain text, as in Kafka's SslPrincipalMapperTest.
    #[test]
    fn apply_keeps_references_to_missing_groups() {
        assert_eq!(apply(&["RULE:^CN=([^,]+).*$/$1@$4/U"], "CN=duke,OU=x").as_deref(), Some("DUKE@$4"));
        assert_eq!(apply(&["RULE:^CN=([^,]+).*$/$12/"], "CN=duke,OU=x").as_deref(), Some("duke2"));
        assert_eq!(apply(&["RULE:^CN=([^,]+).*$/$0/L"], "CN=Duke,OU=x").as_deref(), Some("cn=duke,ou=x"));
    }

    #[test]
    fn parse_refuses_invalid_rules() {
        for rule in ["default", "RULE:", "RULE:a", "RULE:a/b", "RULE:a/b/X", "RULE:a/b/LU", "RULE://b/", "a/b/"] {
            assert_eq!(MappingRules::parse(&[rule]).err(), Some(InvalidMappingRule::Form(rule.to_owned())), "{rule}");
        }
        assert!(matches!(MappingRules::parse(&["RULE:(a/b/"]), Err(InvalidMappingRule::Pattern { .. })));
    }

    #[test]
    fn list_of_rules_is_accepted_as_kafka_has_it() {
        let list = r"RULE:^CN=(\p{Alnum}+),OU=\QA.B\E$/$1/L, RULE:^CN=(.*?), DEFAULT=x$/other-$1/,DEFAULT";
        let rules = MappingRules::parse(&[list]).expect("valid");
        for (subject, name) in
            [("CN=App1,OU=A.B", "app1"), ("CN=a, DEFAULT=x", "other-a"), ("CN=a,OU=AxB", "CN=a,OU=AxB")]
        {
            assert_eq!(rules.apply(subject).as_deref(), Some(name));
        }
    }
}
