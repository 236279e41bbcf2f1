//! Sends the same requests to Apache Kafka and to Lockgate, and compares the responses field by field.

pub(crate) mod differences;
mod flatten;
mod pair;
pub(crate) mod peer;
pub mod scenarios;
pub(crate) mod settle;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use differences::Differences;
pub(crate) use flatten::Fields;
use lockgate_harness::program::workspace;
pub use pair::{Access, Client, Pair};
pub use peer::Peer;

/// The requests about one subject, in their order.
pub struct Scenario {
    /// The name of the scenario, which is also the prefix of its topics, groups and users.
    pub name: &'static str,
    pub play: fn(&mut Peer) -> Result<()>,
}

/// The response of one peer in one step.
#[derive(Clone, Debug)]
pub struct Step {
    pub name: String,
    pub fields: Fields,
}

/// One difference between the two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The place of the difference, as `SCENARIO/STEP`.
    pub step: String,
    pub field: String,
    pub kafka: Option<String>,
    pub lockgate: Option<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |value: &Option<String>| value.clone().unwrap_or_else(|| "(absent)".to_owned());
        write!(formatter, "{} {} {} -> {}", self.step, self.field, shown(&self.kafka), shown(&self.lockgate))
    }
}

/// The result of one run.
#[derive(Debug, Default)]
pub struct Report {
    pub steps: usize,
    pub fields: usize,
    /// The differences that are listed, with their reasons.
    pub meant: Vec<(Difference, String)>,
    pub unlisted: Vec<Difference>,
    /// Unused entries of the list.
    pub unused: Vec<String>,
    /// Versions that Lockgate supports and no scenario uses. They are reported only if all scenarios ran.
    pub untested_apis: Vec<String>,
    /// Why scenarios did not reach their end.
    pub failures: Vec<String>,
}

impl Report {
    /// Fails if a difference is not listed, or a listed one did not occur.
    pub fn check(&self) -> Result<()> {
        let unused = self.unused.iter().map(|place| format!("listed, and no difference any more: {place}"));
        let untested_apis = self.untested_apis.iter().map(|version| format!("served, and not asked: {version}"));
        let unlisted = self.unlisted.iter().map(Difference::to_string);
        let lines: Vec<_> = self.failures.iter().cloned().chain(unlisted).chain(unused).chain(untested_apis).collect();
        ensure!(lines.is_empty(), "{} differences are not as listed:\n{}", lines.len(), lines.join("\n"));
        Ok(())
    }
}

/// The list of intended differences.
fn list_path() -> PathBuf {
    workspace().join("tests/differential/differences.txt")
}

/// The reasons for differences, one sentence each.
pub fn reasons() -> Result<Vec<String>> {
    Ok(Differences::read(&list_path())?.reasons().into_iter().map(str::to_owned).collect())
}

/// Runs scenarios with both peers, one after the other, and compares the responses.
pub fn compare(pair: &Pair, scenarios: &[&Scenario]) -> Result<Report> {
    let mut list = Differences::read(&list_path())?;
    let mut report = Report::default();
    let mut asked = BTreeSet::new();
    for scenario in scenarios {
        let play = |mut peer: Peer| {
            (scenario.play)(&mut peer).with_context(|| format!("{} with {}", scenario.name, peer.name()))?;
            Ok::<_, anyhow::Error>(peer.into_steps())
        };
        let both = play(pair.kafka(scenario.name)).and_then(|kafka| Ok((kafka, play(pair.lockgate(scenario.name))?)));
        let ((kafka, _), (lockgate, now)) = match both {
            Ok(both) => both,
            Err(error) => {
                report.failures.push(format!("{error:#}"));
                continue;
            }
        };

        asked.extend(now);
        report.steps += kafka.len();
        report.fields += kafka.iter().map(|step| flatten::count(&step.fields)).sum::<usize>();
        for difference in differences(scenario.name, &kafka, &lockgate)? {
            match list.reason(&difference).map(str::to_owned) {
                Some(reason) => report.meant.push((difference, reason)),
                None => report.unlisted.push(difference),
            }
        }
    }

    let names: Vec<_> = scenarios.iter().map(|scenario| scenario.name).collect();
    let all = scenarios.len() == scenarios::ALL.len();
    report.unused = list.unused(&names, all).into_iter().map(str::to_owned).collect();
    if all {
        report.untested_apis = untested_apis(pair, &asked)?;
    }
    Ok(report)
}

/// The API versions that Lockgate supports and that no scenario has requested.
fn untested_apis(pair: &Pair, asked: &BTreeSet<(i16, i16)>) -> Result<Vec<String>> {
    let served = pair.lockgate("versions").admin()?.api_versions()?;
    let served = served.into_iter().flat_map(|(key, min, max)| (min..=max).map(move |version| (key, version)));
    Ok(served.filter(|version| !asked.contains(version)).map(|(key, version)| format!("{key} v{version}")).collect())
}

fn differences(scenario: &str, kafka: &[Step], lockgate: &[Step]) -> Result<Vec<Difference>> {
    let names = |steps: &[Step]| steps.iter().map(|step| step.name.clone()).collect::<Vec<_>>();
    if names(kafka) != names(lockgate) {
        bail!("{scenario} diverged:\nKafka:    {:?}\nLockgate: {:?}", names(kafka), names(lockgate));
    }
    let pairs = kafka.iter().zip(lockgate);
    Ok(pairs
        .flat_map(|(one, other)| step_differences(format!("{scenario}/{}", one.name), &one.fields, &other.fields))
        .collect())
}

/// A part that only one response has is reported once and not for each field.
pub(crate) fn step_differences(step: String, kafka: &Fields, lockgate: &Fields) -> Vec<Difference> {
    let difference = |field: &str, kafka: Option<String>, lockgate: Option<String>| Difference {
        step: step.clone(),
        field: field.to_owned(),
        kafka,
        lockgate,
    };
    let closed = kafka.get(peer::CONNECTION);
    let other = lockgate.get(peer::CONNECTION);
    if closed != other {
        let shown = |fields: &Fields| fields.get(peer::CONNECTION).cloned().or_else(|| Some(codes(fields)));
        return vec![difference(peer::CONNECTION, shown(kafka), shown(lockgate))];
    }

    let mut found: Vec<Difference> = Vec::new();
    let all: BTreeSet<&String> = kafka.keys().chain(lockgate.keys()).collect();
    let mut whole: Vec<&str> = Vec::new();
    for field in all {
        let inside =
            |part: &&str| field.strip_prefix(*part).is_some_and(|rest| rest.starts_with('.') || rest.starts_with('['));
        if whole.iter().any(inside) {
            continue;
        }
        let one = kafka.get(field);
        let other = lockgate.get(field);
        if one == other || message_may_differ(field, kafka, lockgate) {
            continue;
        }
        whole.push(field);
        found.push(difference(field, one.cloned(), other.cloned()));
    }
    found
}

/// Error messages may differ if the error codes differ, and Lockgate may explain an error that Kafka only names.
fn message_may_differ(field: &str, kafka: &Fields, lockgate: &Fields) -> bool {
    let Some(parent) = field.strip_suffix("error_message") else { return false };
    let code = |fields: &Fields| fields.get(&format!("{parent}error_code")).cloned();
    let one = code(kafka);
    let other = code(lockgate);
    one != other || (one.is_some_and(|code| code != "0") && kafka.get(field).is_some_and(|message| message == "None"))
}

/// A short description of a response.
fn codes(fields: &Fields) -> String {
    let codes = fields.iter().filter(|(field, _)| field.ends_with("error_code")).map(|(_, code)| code.as_str());
    let codes: BTreeSet<_> = codes.collect();
    format!("answered {}", codes.into_iter().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(name: &str, fields: &[(&str, &str)]) -> Step {
        let fields = fields.iter().map(|(field, value)| (field.to_string(), value.to_string())).collect();
        Step { name: name.to_owned(), fields }
    }

    #[test]
    fn compare_finds_differences_on_both_sides() {
        let kafka = [step("a v1", &[("x", "1"), ("y", "2")])];
        let lockgate = [step("a v1", &[("x", "1"), ("y", "3"), ("z", "4")])];
        let found = differences("s", &kafka, &lockgate).expect("the same steps");
        let listed: Vec<_> = found.iter().map(Difference::to_string).collect();
        assert_eq!(listed, ["s/a v1 y 2 -> 3", "s/a v1 z (absent) -> 4"]);
        assert!(differences("s", &kafka, &[]).is_err());
    }

    #[test]
    fn compare_reports_missing_part_once() {
        let kafka = [step("a v1", &[("l", "list"), ("l[1]", "item"), ("l[1].x", "7"), ("l1", "0")])];
        let lockgate = [step("a v1", &[("l", "list"), ("l1", "0")])];
        let closed = [step("a v1", &[(peer::CONNECTION, "closed")])];
        let listed = |one: &[Step], other: &[Step]| {
            let found = differences("s", one, other).expect("the same steps");
            found.iter().map(Difference::to_string).collect::<Vec<_>>()
        };
        assert_eq!(listed(&kafka, &lockgate), ["s/a v1 l[1] item -> (absent)"]);
        let coded = [step("a v1", &[("error_code", "42")])];
        assert_eq!(listed(&closed, &coded), ["s/a v1 connection closed -> answered 42"]);
    }

    #[test]
    fn compare_accepts_additional_messages_only() {
        let with = |code: &str, message: &str| [step("a v1", &[("r.error_code", code), ("r.error_message", message)])];
        let listed = |one: &[Step], other: &[Step]| differences("s", one, other).expect("the same steps").len();
        assert_eq!(listed(&with("3", "None"), &with("3", "<message>")), 0);
        assert_eq!(listed(&with("3", "<message>"), &with("3", "None")), 1);
        assert_eq!(listed(&with("0", "None"), &with("0", "<message>")), 1);
        assert_eq!(listed(&with("3", "None"), &with("5", "<message>")), 1, "only the code");
    }
}
