//! Maps a Kerberos name to a principal's name, by Kafka's `sasl.kerberos.principal.to.local.rules`.
//!
//! A name such as `kafka/host@REALM` has *components* (`kafka`, `host`) and a realm. The rule `RULE:[2:$1@$0](.*@REALM)s/@.*//L`
//! maps it in four steps:
//!
//! 1. `[2:$1@$0]` *formats* a name with two components: `kafka@REALM`. `$1` and `$0` are *parameters*.
//! 2. The *filter* `(.*@REALM)` has to match that text.
//! 3. The *substitution* `s/@.*//` edits it: `kafka`.
//! 4. `L` converts it to lower case.

use lockgate_kerberos::Name;
use regex::Regex;
use thiserror::Error;

use crate::mapping::{CaseConversion, compile, compile_whole, convert_replacement, parse_rules};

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

#[derive(Debug)]
enum Rule {
    /// The first component of any name in the default realm.
    Default,
    Custom(CustomRule),
}

#[derive(Debug)]
struct CustomRule {
    /// The rule applies only to names with this number of components.
    components: usize,
    /// The text before the first parameter.
    prefix: String,
    parameters: Vec<FormatParameter>,
    /// The rule applies only if the formatted name matches this pattern.
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    case: CaseConversion,
}

/// A `$number` in a rule's format, with the literal text up to the next one.
#[derive(Debug)]
struct FormatParameter {
    /// 0 is the realm, 1 the first component.
    number: usize,
    text_after: String,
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
    pub fn parse<S: AsRef<str>>(rules: &[S]) -> Result<Self, InvalidNameRule> {
        parse_rules(rules, Rule::parse).map(Self)
    }

    /// The principal's name, or why there is none.
    pub fn apply(&self, client: &Name, default_realm: &str) -> Result<String, String> {
        let mut parts = client.components.iter().chain([&client.realm]);
        if !(1..=2).contains(&client.components.len()) || parts.any(|part| part.contains(SEPARATORS)) {
            return Err("the client's name is neither user@REALM nor service/host@REALM".to_owned());
        }

        let name = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (client.realm == default_realm).then(|| client.components[0].clone()),
            Rule::Custom(rule) => rule.apply(client),
        });
        match name {
            Some(name) if name.contains(SEPARATORS) => {
                Err(format!("kerberos.principal_to_local_rules give {name}, but a result must have neither / nor @"))
            }
            Some(name) => Ok(name),
            None => Err(format!(
                "no rule in kerberos.principal_to_local_rules matches {client}; DEFAULT is only for the realm {default_realm}"
            )),
        }
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Self, InvalidNameRule> {
        if text == "DEFAULT" { Ok(Self::Default) } else { CustomRule::parse(text).map(Self::Custom) }
    }
}

impl CustomRule {
    /// Parses `RULE:[n:format](pattern)s/pattern/replacement/g/L`. All parts after the brackets are optional.
    fn parse(text: &str) -> Result<Self, InvalidNameRule> {
        let form_error = || InvalidNameRule::Form(text.to_owned());
        let pattern_error =
            |error: regex::Error| InvalidNameRule::Pattern { rule: text.to_owned(), reason: error.to_string() };

        // `[n:format]`
        let (head, mut rest) =
            text.strip_prefix("RULE:[").and_then(|rest| rest.split_once(']')).ok_or_else(form_error)?;
        let (components, format) = head.split_once(':').ok_or_else(form_error)?;
        let components: usize = components.parse().map_err(|_| form_error())?;
        let mut pieces = format.split('$');
        let prefix = pieces.next().unwrap_or_default().to_owned();
        let parameters = pieces.map(|piece| parse_parameter(piece, components)).collect::<Option<_>>();
        let parameters = parameters.ok_or_else(|| InvalidNameRule::Parameter(text.to_owned()))?;

        // `(pattern)`
        let mut filter = None;
        if let Some(inner) = rest.strip_prefix('(') {
            let end = filter_end(inner).ok_or_else(form_error)?;
            // A filter that runs into another rule means that the text is a list. After this error, `parse_rules` splits it.
            if inner[..end].contains("RULE:[") {
                return Err(form_error());
            }
            filter = Some(compile_whole(&inner[..end]).map_err(pattern_error)?);
            rest = &inner[end + 1..];
        }

        // `s/pattern/replacement/g`
        let mut substitution = None;
        if let Some(inner) = rest.strip_prefix("s/") {
            let (pattern, inner) = inner.split_once('/').ok_or_else(form_error)?;
            let (replacement, after) = inner.split_once('/').ok_or_else(form_error)?;
            let pattern = compile(pattern).map_err(pattern_error)?;
            // `captures_len` also counts the whole match.
            let group_count = pattern.captures_len() - 1;
            let replacement = convert_replacement(replacement, group_count);
            substitution = Some(Substitution { pattern, replacement, is_global: after.starts_with('g') });
            rest = after.strip_prefix('g').unwrap_or(after);
        }

        let case = CaseConversion::parse(rest.strip_prefix('/').unwrap_or(rest)).ok_or_else(form_error)?;
        Ok(Self { components, prefix, parameters, filter, substitution, case })
    }

    fn apply(&self, client: &Name) -> Option<String> {
        if client.components.len() != self.components {
            return None;
        }

        let mut name = self.prefix.clone();
        for FormatParameter { number, text_after } in &self.parameters {
            name.push_str(if *number == 0 { &client.realm } else { &client.components[number - 1] });
            name.push_str(text_after);
        }

        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some(Substitution { pattern, replacement, is_global }) = &self.substitution {
            // A limit of 0 replaces all matches.
            let limit = if *is_global { 0 } else { 1 };
            name = pattern.replacen(&name, limit, replacement.as_str()).into_owned();
        }
        Some(self.case.apply(name))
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

/// The number at the start of what follows a `$`, and the text after it.
fn parse_parameter(piece: &str, components: usize) -> Option<FormatParameter> {
    let text = piece.trim_start_matches(|character: char| character.is_ascii_digit());
    let number = piece[..piece.len() - text.len()].parse::<usize>().ok()?;
    (number <= components).then(|| FormatParameter { number, text_after: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use lockgate_kerberos::testing::name;
    use rand::Rng;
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
            let found = NameRules::parse(&row[..1]).expect("valid").apply(&name(row[1]), "EXAMPLE.COM");
            assert_eq!(found.ok().map(|name| format!("User:{name}")).as_deref(), row.get(2).copied(), "{row:?}");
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
