//! Released interfaces, one entry a line in `tests/interfaces/*.txt`. What is listed keeps working: a test fails when an entry is gone.
//! `make interfaces` adds what is new. CONTRIBUTING.md says how to word entries.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Separates a name from what has to be given with it. A new entry of this kind breaks those who use the name already.
const REQUIRES: &str = " requires ";
/// Separates two options of one command that cannot be combined. A new entry of this kind is a break if both existed before.
const EXCLUDES: &str = " excludes ";

/// Compares what the code has with `tests/interfaces/<name>.txt`, and panics when a listed entry is gone or more is required.
/// With `LOCKGATE_WRITE_INTERFACES` set, new entries are written to the list; none is ever removed.
#[track_caller]
pub fn check(name: &str, found: impl IntoIterator<Item = String>) {
    let path = path(name);
    let listed = listed(name);
    let found: BTreeSet<String> = found.into_iter().collect();
    assert!(!found.is_empty(), "{name}: nothing was found to compare");
    let problems = problems(&listed, &found);
    assert!(
        problems.is_empty(),
        "What was released in tests/interfaces/{name}.txt keeps working, but:\n  {}\nCONTRIBUTING.md says how to change an interface.",
        problems.join("\n  ")
    );
    if std::env::var_os("LOCKGATE_WRITE_INTERFACES").is_some() {
        let text: String = merged(listed, found).iter().map(|entry| format!("{entry}\n")).collect();
        std::fs::write(&path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name).with_extension("txt")
}

/// The entries of `tests/interfaces/<name>.txt`.
pub fn listed(name: &str) -> BTreeSet<String> {
    std::fs::read_to_string(path(name)).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn problems(listed: &BTreeSet<String>, found: &BTreeSet<String>) -> Vec<String> {
    let gone = listed.difference(found).filter(|entry| !is_condition(entry));
    let gone = gone.map(|entry| format!("gone or changed: {entry}"));
    let narrowed = found.difference(listed).filter(|entry| {
        let required = entry.split_once(REQUIRES);
        let excluded = entry.split_once(EXCLUDES);
        let sibling = |option: &str, name| option.rsplit_once(' ').map(|(command, _)| format!("{command} {name}"));
        required.is_some_and(|(owner, _)| listed.contains(owner))
            || excluded.is_some_and(|(one, other)| {
                listed.contains(one) && sibling(one, other).is_some_and(|other| listed.contains(&other))
            })
    });
    gone.chain(narrowed.map(|entry| format!("required since then: {entry}"))).collect()
}

fn is_condition(entry: &str) -> bool {
    [REQUIRES, EXCLUDES].iter().any(|word| entry.contains(word))
}

/// The next list. A condition that was lifted leaves it, so that it cannot come back.
fn merged(listed: BTreeSet<String>, found: BTreeSet<String>) -> BTreeSet<String> {
    let stay = listed.into_iter().filter(|entry| !is_condition(entry) || found.contains(entry));
    stay.chain(found.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(entries: &[&str]) -> BTreeSet<String> {
        entries.iter().map(|&entry| entry.to_owned()).collect()
    }

    #[test]
    fn entries_may_come_but_not_go() {
        let listed = set(&["topic create", "topic create --partitions defaults to 1"]);
        let found = set(&["topic create", "topic create --partitions defaults to 1", "topic create --new"]);
        assert!(problems(&listed, &found).is_empty());
        assert_eq!(merged(listed.clone(), found.clone()), found);
        let changed = set(&["topic create", "topic create --partitions defaults to 3"]);
        assert_eq!(problems(&listed, &changed), ["gone or changed: topic create --partitions defaults to 1"]);
    }

    #[test]
    fn released_entries_never_require_more() {
        let listed = set(&["topic", "topic requires name"]);
        let lifted = set(&["topic"]);
        assert!(problems(&listed, &lifted).is_empty());
        assert_eq!(merged(listed.clone(), lifted.clone()), lifted);
        let more = set(&["topic", "topic requires name", "topic requires color", "user", "user requires name"]);
        assert_eq!(problems(&listed, &more), ["required since then: topic requires color"], "user is new");
    }

    #[test]
    fn released_options_stay_usable_together() {
        let listed = set(&["produce", "produce --key", "produce --file"]);
        let new =
            set(&["produce", "produce --key", "produce --file", "produce --null", "produce --null excludes --key"]);
        assert!(problems(&listed, &new).is_empty());
        let narrower = set(&["produce", "produce --key", "produce --file", "produce --key excludes --file"]);
        assert_eq!(problems(&listed, &narrower), ["required since then: produce --key excludes --file"]);
    }
}
