//! Maps a Kerberos name to a principal's name, by Kafka's `sasl.kerberos.principal.to.local.rules`.
//!
//! A name such as `kafka/host@REALM` has *components* (`kafka`, `host`) and a realm. The rule `RULE:[2:$1@$0](.*@REALM)s/@.*//L`
//! maps it in four steps:
//!
//! 1. `[2:$1@$0]` *formats* a name with two components: `kafka@REALM`. `$1` and `$0` are *parameters*.
//! 2. The *filter* `(.*@REALM)` has to match that text.
//! 3. The *substitution* `s/@.*//` edits it: `kafka`.
//! 4. `L` converts it to lower case.
//!
//! Patterns and replacements have [Java's syntax](crate::java_regex).

use lockgate_kerberos::Name;
use regex::Regex;
use thiserror::Error;

use crate::java_regex::{compile, compile_whole, convert_replacement};
use crate::mapping::{CaseConversion, parse_rules};

/// Separators of Kerberos names, which Kafka allows neither in their parts nor in the result.
const SEPARATORS: [char; 2] = ['/', '@'];

#[derive(Debug, Error, PartialEq, Eq)]
pub enum InvalidNameRule {
    #[error("the rule `{0}` is neither DEFAULT nor of the form RULE:[n:format](pattern)s/pattern/replacement/g/L")]
    Form(String),
    #[error("the format of the rule `{0}` has a `$` that is not followed by a number from 0 to n")]
    Parameter(String),
    #[error("a pattern of the rule `{rule}` is not a valid regular expression: {reason}")]
    Pattern { rule: String, reason: String },
}

/// Why the rules give a client no name.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum UnmappedName {
    #[error("the client's name is neither user@REALM nor service/host@REALM")]
    NeitherUserNorService,
    #[error("kerberos.principal_to_local_rules give {0}, but a result must have neither / nor @")]
    SeparatorInResult(String),
    #[error(
        "no rule in kerberos.principal_to_local_rules matches {client}; DEFAULT is only for the realm {default_realm}"
    )]
    NoMatchingRule { client: Name, default_realm: String },
}

#[derive(Debug)]
enum Rule {
    /// The first component of any name in the default realm.
    Default,
    Custom(CustomRule),
}

#[derive(Debug)]
struct CustomRule {
    format: Format,
    /// The rule applies only if the formatted name matches this pattern.
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    case: CaseConversion,
}

/// The part `[n:format]` of a rule.
#[derive(Debug)]
struct Format {
    component_count: usize,
    text_before_parameters: String,
    parameters: Vec<FormatParameter>,
}

/// A `$number` in a rule's format, with the literal text up to the next one.
#[derive(Debug)]
struct FormatParameter {
    part: NamePart,
    text_after: String,
}

#[derive(Debug)]
enum NamePart {
    /// `$0`.
    Realm,
    /// `$1` has the index 0, `$2` the index 1, and so on.
    Component { index: usize },
}

#[derive(Debug)]
struct Substitution {
    pattern: Regex,
    replacement: String,
    is_global: bool,
}

/// The first rule that matches determines the name.
#[derive(Debug)]
pub struct NameRules(Vec<Rule>);

impl NameRules {
    /// Parses the entries of the setting. An entry that does not parse as one rule is split into a list of rules.
    pub fn parse<S: AsRef<str>>(rules: &[S]) -> Result<Self, InvalidNameRule> {
        parse_rules(rules, Rule::parse).map(Self)
    }

    pub fn apply(&self, client: &Name, default_realm: &str) -> Result<String, UnmappedName> {
        let is_user_or_service = matches!(client.components.len(), 1 | 2);
        let has_separator = client.components.iter().chain([&client.realm]).any(|part| part.contains(SEPARATORS));
        if !is_user_or_service || has_separator {
            return Err(UnmappedName::NeitherUserNorService);
        }

        match self.0.iter().find_map(|rule| rule.apply(client, default_realm)) {
            Some(name) if name.contains(SEPARATORS) => Err(UnmappedName::SeparatorInResult(name)),
            Some(name) => Ok(name),
            None => {
                Err(UnmappedName::NoMatchingRule { client: client.clone(), default_realm: default_realm.to_owned() })
            }
        }
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Self, InvalidNameRule> {
        if text == "DEFAULT" { Ok(Self::Default) } else { CustomRule::parse(text).map(Self::Custom) }
    }

    fn apply(&self, client: &Name, default_realm: &str) -> Option<String> {
        match self {
            Self::Default if client.realm == default_realm => Some(client.components[0].clone()),
            Self::Default => None,
            Self::Custom(rule) => rule.apply(client),
        }
    }
}

impl CustomRule {
    /// Parses `RULE:[n:format](pattern)s/pattern/replacement/g/L`. All parts after the brackets are optional.
    fn parse(text: &str) -> Result<Self, InvalidNameRule> {
        let mut parser = RuleParser { rule: text, rest: text };
        let format = parser.take_format()?;
        let filter = parser.take_filter()?;
        let substitution = parser.take_substitution()?;
        let case = parser.finish_with_case()?;
        Ok(Self { format, filter, substitution, case })
    }

    fn apply(&self, client: &Name) -> Option<String> {
        let mut name = self.format.apply(client)?;
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some(substitution) = &self.substitution {
            name = substitution.apply(&name);
        }
        Some(self.case.apply(name))
    }
}

impl Format {
    /// The formatted name, or `None` if the client's name has another number of components.
    fn apply(&self, client: &Name) -> Option<String> {
        if client.components.len() != self.component_count {
            return None;
        }

        let mut name = self.text_before_parameters.clone();
        for parameter in &self.parameters {
            match parameter.part {
                NamePart::Realm => name.push_str(&client.realm),
                NamePart::Component { index } => name.push_str(&client.components[index]),
            }
            name.push_str(&parameter.text_after);
        }
        Some(name)
    }
}

impl Substitution {
    fn apply(&self, name: &str) -> String {
        if self.is_global {
            self.pattern.replace_all(name, self.replacement.as_str()).into_owned()
        } else {
            self.pattern.replace(name, self.replacement.as_str()).into_owned()
        }
    }
}

/// Reads the parts of a custom rule from left to right.
struct RuleParser<'a> {
    /// The whole rule, for errors.
    rule: &'a str,
    rest: &'a str,
}

impl RuleParser<'_> {
    /// Reads `RULE:[n:format]`.
    fn take_format(&mut self) -> Result<Format, InvalidNameRule> {
        let after_bracket = self.rest.strip_prefix("RULE:[").ok_or_else(|| self.form_error())?;
        let (in_brackets, rest) = after_bracket.split_once(']').ok_or_else(|| self.form_error())?;
        let (count_text, format) = in_brackets.split_once(':').ok_or_else(|| self.form_error())?;
        let component_count: usize = count_text.parse().map_err(|_| self.form_error())?;

        let mut pieces = format.split('$');
        let text_before_parameters = pieces.next().unwrap_or_default().to_owned();
        let mut parameters = Vec::new();
        for piece in pieces {
            let Some(parameter) = parse_parameter(piece, component_count) else {
                return Err(InvalidNameRule::Parameter(self.rule.to_owned()));
            };
            parameters.push(parameter);
        }

        self.rest = rest;
        Ok(Format { component_count, text_before_parameters, parameters })
    }

    /// Reads `(pattern)`, if the rule has a filter.
    fn take_filter(&mut self) -> Result<Option<Regex>, InvalidNameRule> {
        let Some(after_parenthesis) = self.rest.strip_prefix('(') else { return Ok(None) };
        let pattern_end = filter_end(after_parenthesis).ok_or_else(|| self.form_error())?;
        let pattern_text = &after_parenthesis[..pattern_end];

        // If the filter seems to contain another rule, the text is a list of rules. The error makes `NameRules::parse` split it.
        if pattern_text.contains("RULE:[") {
            return Err(self.form_error());
        }

        let filter = compile_whole(pattern_text).map_err(|error| self.pattern_error(&error))?;
        self.rest = &after_parenthesis[pattern_end + ")".len()..];
        Ok(Some(filter))
    }

    /// Reads `s/pattern/replacement/` and an optional `g`, if the rule has a substitution.
    fn take_substitution(&mut self) -> Result<Option<Substitution>, InvalidNameRule> {
        let Some(rest) = self.rest.strip_prefix("s/") else { return Ok(None) };
        let (pattern_text, rest) = rest.split_once('/').ok_or_else(|| self.form_error())?;
        let (replacement_text, rest) = rest.split_once('/').ok_or_else(|| self.form_error())?;
        let is_global = rest.starts_with('g');
        self.rest = rest.strip_prefix('g').unwrap_or(rest);

        let pattern = compile(pattern_text).map_err(|error| self.pattern_error(&error))?;
        // `captures_len` also counts the whole match.
        let group_count = pattern.captures_len() - 1;
        let replacement = convert_replacement(replacement_text, group_count);
        Ok(Some(Substitution { pattern, replacement, is_global }))
    }

    /// Reads the end of the rule: an optional slash, and then `L`, `U` or nothing.
    fn finish_with_case(self) -> Result<CaseConversion, InvalidNameRule> {
        let letter = self.rest.strip_prefix('/').unwrap_or(self.rest);
        CaseConversion::parse(letter).ok_or_else(|| self.form_error())
    }

    fn form_error(&self) -> InvalidNameRule {
        InvalidNameRule::Form(self.rule.to_owned())
    }

    fn pattern_error(&self, error: &regex::Error) -> InvalidNameRule {
        InvalidNameRule::Pattern { rule: self.rule.to_owned(), reason: error.to_string() }
    }
}

/// Finds the `)` that ends a rule's filter. The pattern may contain others, so it is the first one that is followed by a
/// substitution, a case conversion, or nothing.
fn filter_end(text: &str) -> Option<usize> {
    text.match_indices(')').map(|(at, _)| at).find(|at| {
        let after = &text[at + 1..];
        after.starts_with("s/") || CaseConversion::parse(after.trim_start_matches('/')).is_some()
    })
}

/// Parses the piece of a format that follows a `$`. `None` unless it begins with a number from 0 to `component_count`.
fn parse_parameter(piece: &str, component_count: usize) -> Option<FormatParameter> {
    let digit_count = piece.bytes().take_while(u8::is_ascii_digit).count();
    let (digits, text_after) = piece.split_at(digit_count);
    let number: usize = digits.parse().ok()?;
    if number > component_count {
        return None;
    }
    let part = match number {
        0 => NamePart::Realm,
        _ => NamePart::Component { index: number - 1 },
    };
    Some(FormatParameter { part, text_after: text_after.to_owned() })
}

#[cfg(test)]
mod tests {
    use lockgate_kerberos::testing::name;
    use rand::RngExt;
    use rand::seq::IndexedRandom;

    use super::*;

    fn apply(rules: &[&str], client: &Name) -> Option<String> {
        NameRules::parse(rules).expect("the rules are valid").apply(client, "HOME.COM").ok()
    }

    #[test]
    fn first_matching_rule_gives_the_name() {
        let rules = [
            r"RULE:[1:$1@$0](.*@PARTNER\.COM)s/(.*)@.*/partner-$1_x/L",
            r"RULE:[2:$1.$2@$0](etl\..*@HOME\.COM)s/@.*//",
            "RULE:[2:$1](a-b-c)s/-/_/g/U",
            "RULE:[2:$1](d-e-f)s/-/_/",
            "RULE:[1:$1](Loud)/L",
            "DEFAULT",
        ];
        for (client, expected) in [
            ("Bob@PARTNER.COM", Some("partner-bob_x")),
            ("etl/host1@HOME.COM", Some("etl.host1")),
            ("a-b-c/host@HOME.COM", Some("A_B_C")),
            ("d-e-f/host@HOME.COM", Some("d_e-f")),
            ("Loud@HOME.COM", Some("loud")),
            ("Louder@HOME.COM", Some("Louder")),
            ("admin/host@HOME.COM", Some("admin")),
            ("bob@PARTNER.COM.EVIL", None),
            ("bob@home.com", None),
        ] {
            assert_eq!(apply(&rules, &name(client)).as_deref(), expected, "{client}");
        }
    }

    #[test]
    fn lists_of_rules_are_accepted_as_hadoop_and_kafka_have_them() {
        let rules = [
            r"RULE:[1:$1@$0](.*@\QA.COM\E$)s/@\QA.COM\E$///L",
            "RULE:[2:$1](x)",
            "RULE:[2:$1]((nn|dn))s/.*/hdfs/",
            "DEFAULT",
        ];
        for separator in [",", ", ", " ", "\r\n    "] {
            for (client, expected) in
                [("Bob@A.COM", Some("bob")), ("b@AxCOM", None), ("dn/h@B", Some("hdfs")), ("c@HOME.COM", Some("c"))]
            {
                assert_eq!(apply(&[&rules.join(separator)], &name(client)).as_deref(), expected, "{client}");
            }
        }
    }

    #[test]
    fn examples_of_the_manual_hold() {
        let page = include_str!("../../../../docs/kerberos.md");
        let rows = page.lines().filter(|line| line.starts_with("| `DEFAULT`") || line.starts_with("| `RULE:"));
        let rows: Vec<Vec<_>> = rows.map(|row| row.split('`').skip(1).step_by(2).collect()).collect();
        assert!(!rows.is_empty());
        for row in rows {
            let [rule, client, further_cells @ ..] = row.as_slice() else { panic!("no client in {row:?}") };
            let expected_principal = further_cells.first().copied();

            let mapped_name = NameRules::parse(&[rule]).expect("valid").apply(&name(client), "EXAMPLE.COM");
            let principal = mapped_name.ok().map(|name| format!("User:{name}"));
            assert_eq!(principal.as_deref(), expected_principal, "{row:?}");
        }
    }

    #[test]
    fn separators_are_refused_in_parts_and_in_results() {
        assert_eq!(apply(&["RULE:[1:$1@$0]", "DEFAULT"], &name("bob@HOME.COM")), None);
        assert_eq!(apply(&["DEFAULT"], &name("a/b/c@HOME.COM")), None);
        assert_eq!(apply(&["RULE:[1:$1@$0](.*@HOME.COM.*)s/@.*//"], &name("bob@HOME.COM@OTHER.COM")), None);
        assert_eq!(apply(&["DEFAULT"], &Name { components: Vec::new(), realm: "HOME.COM".to_owned() }), None);
    }

    #[test]
    fn parse_refuses_invalid_rules() {
        let error = |rule: &str| NameRules::parse(&[rule]).expect_err(rule);
        for rule in ["default", "RULE:[:$1]", "RULE:[1:$1", "RULE:[1:$1](a", "RULE:[1:$1]s/a/b", "RULE:[1:$1]/LU"] {
            assert_eq!(error(rule), InvalidNameRule::Form(rule.to_owned()));
        }
        for rule in ["RULE:[1:$2]", "RULE:[1:$]"] {
            assert_eq!(error(rule), InvalidNameRule::Parameter(rule.to_owned()));
        }
        assert!(matches!(error("RULE:[1:$1]([)"), InvalidNameRule::Pattern { .. }));
    }

    #[test]
    fn random_rules_cause_no_panic_and_no_name_with_separators() {
        let mut random = lockgate_seed::rng(1);
        let pieces = ["$0", "$1", "$2", "$", "@", "é", "]", "](.*)", "s/./$0/", "s/", "g", "/", "L", "\\"];
        let mut valid = 0;
        for _ in 0..1_000 {
            let mut rule = format!("RULE:[{}:", random.random_range(0..3));
            rule.extend((0..random.random_range(1..5)).filter_map(|_| pieces.choose(&mut random).copied()));
            let Ok(rules) = NameRules::parse(&[&rule]) else { continue };
            valid += 1;
            for client in ["a@R", "a/b@R"] {
                assert!(!rules.apply(&name(client), "R").unwrap_or_default().contains(SEPARATORS), "{rule}");
            }
        }
        assert!(valid > 0);
    }
}
