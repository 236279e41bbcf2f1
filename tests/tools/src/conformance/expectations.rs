//! The list of a suite: one line for each test, sorted, so that a change shows as one line.
//!
//! `passed NAME`, `failed NAME: REASON` or `not-applicable NAME: REASON`. `--write` updates the lines and keeps the
//! reasons, which people write.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::TestOutcome;

/// The expected result of a test, with the reason if it is not to pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedOutcome {
    Passed,
    Failed(String),
    NotApplicable(String),
}

/// A suite's list, by test name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expectations(BTreeMap<String, ExpectedOutcome>);

impl Expectations {
    /// The list in a file; an absent file is an empty list.
    pub fn read(path: &Path) -> Result<Self> {
        match std::fs::read_to_string(path) {
            Ok(text) => Self::parse(&text).with_context(|| path.display().to_string()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| path.display().to_string()),
        }
    }

    pub fn parse(text: &str) -> Result<Self> {
        let mut list = BTreeMap::new();
        for (number, line) in text.lines().enumerate() {
            let (name, expected) = parse_line(line).with_context(|| format!("line {}", number + 1))?;
            ensure!(list.insert(name.clone(), expected).is_none(), "{name} is listed twice");
        }
        Ok(Self(list))
    }

    pub fn write(&self, path: &Path) -> Result<()> {
        std::fs::write(path, self.format()).with_context(|| path.display().to_string())
    }

    pub fn format(&self) -> String {
        let mut text = String::new();
        for (name, expected) in &self.0 {
            let written = match expected {
                ExpectedOutcome::Passed => writeln!(text, "passed {name}"),
                ExpectedOutcome::Failed(reason) => writeln!(text, "failed {name}: {reason}"),
                ExpectedOutcome::NotApplicable(reason) => writeln!(text, "not-applicable {name}: {reason}"),
            };
            written.expect("writing to a String cannot fail");
        }
        text
    }

    pub fn get(&self, name: &str) -> Option<&ExpectedOutcome> {
        self.0.get(name)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub fn passed(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, expected)| **expected == ExpectedOutcome::Passed).map(|(name, _)| name.as_str())
    }

    /// Stores the result of a run. Keeps existing reasons.
    pub fn learn(&mut self, name: &str, outcome: &TestOutcome) {
        let expected = match (outcome, self.get(name)) {
            (TestOutcome::Passed, _) => ExpectedOutcome::Passed,
            (TestOutcome::Failed(_), Some(ExpectedOutcome::Failed(_))) => return,
            (TestOutcome::Failed(why), _) => ExpectedOutcome::Failed(one_line(why)),
            (TestOutcome::Skipped(why), _) => ExpectedOutcome::NotApplicable(one_line(why)),
        };
        self.0.insert(name.to_owned(), expected);
    }
}

fn parse_line(line: &str) -> Result<(String, ExpectedOutcome)> {
    let (verdict, rest) = line.split_once(' ').context("a line is `passed NAME` or `failed NAME: REASON`")?;
    if verdict == "passed" {
        return Ok((rest.to_owned(), ExpectedOutcome::Passed));
    }
    let (name, reason) =
        rest.split_once(": ").context("a test that is not expected to pass needs a reason after `: `")?;
    ensure!(!reason.trim().is_empty(), "{name} has an empty reason");
    let expected = match verdict {
        "failed" => ExpectedOutcome::Failed(reason.to_owned()),
        "not-applicable" => ExpectedOutcome::NotApplicable(reason.to_owned()),
        _ => bail!("invalid outcome {verdict:?}; expected passed, failed or not-applicable"),
    };
    Ok((name.to_owned(), expected))
}

fn one_line(text: &str) -> String {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { "the suite gives no reason".to_owned() } else { words.chars().take(160).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "passed a\nfailed b: needs c: d\nnot-applicable e[x]: one broker\n";

    #[test]
    fn expectations_are_written_as_they_were_read() {
        assert_eq!(Expectations::parse(LIST).unwrap().format(), LIST);
    }

    #[test]
    fn expectations_refuse_missing_reason_and_duplicate() {
        for text in ["passed", "failed a", "failed a: ", "maybe a: b", "passed a\npassed a"] {
            assert!(Expectations::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn update_stores_outcomes_and_keeps_reasons() {
        let mut list = Expectations::parse(LIST).unwrap();
        list.learn("a", &TestOutcome::Failed("two\n lines".to_owned()));
        list.learn("b", &TestOutcome::Failed("other".to_owned()));
        list.learn("f", &TestOutcome::Skipped(String::new()));
        assert_eq!(list.get("a"), Some(&ExpectedOutcome::Failed("two lines".to_owned())));
        assert_eq!(list.get("b"), Some(&ExpectedOutcome::Failed("needs c: d".to_owned())));
        assert_eq!(list.get("f"), Some(&ExpectedOutcome::NotApplicable("the suite gives no reason".to_owned())));
        list.learn("b", &TestOutcome::Passed);
        assert_eq!(list.get("b"), Some(&ExpectedOutcome::Passed));
    }
}
