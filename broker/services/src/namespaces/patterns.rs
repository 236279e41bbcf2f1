//! Compiles the patterns for topic names. They have Java's syntax, and match whole names.

use std::collections::HashMap;
use std::sync::LazyLock;

use lockgate_auth::java_regex::{compile_whole, whole_pattern};
use lockgate_coordinator::pattern::cost::translation_steps_of_text;
use lockgate_coordinator::pattern::limits::MAX_REGEX_STEPS;
use parking_lot::Mutex;
use regex::Regex;

/// The cache is emptied at this size. It holds the patterns of the largest namespace three times, and each takes up to a few MiB.
const CACHED_PATTERNS: usize = 64;

/// A request checks the rules again for each topic that it changes, and must not compile them as often.
static COMPILED: LazyLock<Mutex<HashMap<String, Regex>>> = LazyLock::new(Mutex::default);

pub(super) fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    if let Some(regex) = COMPILED.lock().get(pattern) {
        return Ok(regex.clone());
    }

    let regex = compile_whole(pattern)?;
    let mut compiled = COMPILED.lock();
    if compiled.len() >= CACHED_PATTERNS {
        compiled.clear();
    }
    compiled.insert(pattern.to_owned(), regex.clone());
    Ok(regex)
}

/// Checks the patterns of one namespace. They share the budget of a subscription's pattern.
pub(super) fn check<'a>(patterns: impl Iterator<Item = &'a String>) -> Result<(), String> {
    let mut steps = 0;
    for pattern in patterns {
        steps += translation_steps_of_text(&whole_pattern(pattern));
        if steps > MAX_REGEX_STEPS {
            return Err("the patterns take too much work to compile; use fewer case-insensitive classes".to_owned());
        }
        compile(pattern).map_err(|error| format!("{pattern:?} is not a valid regular expression: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_patterns_fit_and_expensive_ones_are_refused() {
        let usual = vec![r"(?i)shop\.[\w.-]+\Q.v\E\p{Alnum}+".to_owned(); 21];
        assert_eq!(check(usual.iter()), Ok(()));

        let expensive = [format!("(?i){}", r"[\x00-\x{10FFFF}]".repeat(180))];
        assert!(check(expensive.iter()).is_err_and(|reason| reason.contains("too much work")));

        // Only the group that is put around it makes this one valid.
        let unbalanced = [format!("a){}(b", expensive[0])];
        assert!(check(unbalanced.iter()).is_err_and(|reason| reason.contains("too much work")));
    }
}
