//! Combines the results of several checks.

use crate::{Incompatibility, MAX_INCOMPATIBILITIES, SchemaError};

pub(in crate::json) type Problems = Vec<Incompatibility>;

/// The problems that a check has found. An error, such as an exhausted budget, ends the whole comparison.
pub(in crate::json) type Checked = Result<Problems, SchemaError>;

pub(in crate::json) fn problem(path: &str, reason: impl Into<String>) -> Checked {
    Ok(vec![Incompatibility::new(path, reason)])
}

/// Collects the problems of all checks, and stops at the limit.
pub(in crate::json) fn all_of(checks: impl Iterator<Item = Checked>) -> Checked {
    let mut problems = Problems::new();
    for checked in checks {
        problems.extend(checked?);
        if problems.len() >= MAX_INCOMPATIBILITIES {
            problems.truncate(MAX_INCOMPATIBILITIES);
            break;
        }
    }
    Ok(problems)
}

/// Passes if one attempt passes. Otherwise it returns the problems of the attempt that came closest. There must be an attempt.
pub(in crate::json) fn any_of(attempts: impl Iterator<Item = Checked>) -> Checked {
    let mut best: Option<Problems> = None;
    for attempt in attempts {
        let problems = attempt?;
        if problems.is_empty() {
            return Ok(problems);
        }
        if best.as_ref().is_none_or(|best| came_closer(&problems, best)) {
            best = Some(problems);
        }
    }
    Ok(best.expect("there was an attempt"))
}

/// An attempt came closer than another if it got deeper into the schema, or equally deep with fewer problems.
fn came_closer(attempt: &Problems, other: &Problems) -> bool {
    let depth = shallowest_depth(attempt);
    let other_depth = shallowest_depth(other);
    if depth == other_depth { attempt.len() < other.len() } else { depth > other_depth }
}

fn shallowest_depth(problems: &Problems) -> usize {
    problems.iter().map(|problem| problem.path.matches('/').count()).min().unwrap_or(0)
}
