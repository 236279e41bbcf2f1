//! Reads a connector's status response, and decides whether an apply has to wait longer.

use std::time::Duration;

use serde_json::Value;

/// How long a status has to stay unchanged before it is trusted. At first it may still describe the former config, and
/// tasks report RUNNING before their first record.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// How long an apply waits for a connector's first task. Some connectors have no tasks until there is work.
pub(super) const TASKS_TIMEOUT: Duration = Duration::from_secs(30);

/// The entries of a status response: that of the connector, then that of each task. Each has a `state`.
pub(super) fn instances(status: &Value) -> impl Iterator<Item = &Value> {
    std::iter::once(&status["connector"]).chain(elements(&status["tasks"]))
}

pub(super) fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Array(elements) => elements,
        _ => &[],
    }
}

/// What a status means for an apply that waits for the connector.
pub(super) enum Progress<'a> {
    Pending,
    Done,
    /// The connector runs, but has had no tasks for [`TASKS_TIMEOUT`].
    DoneWithoutTasks,
    /// Holds the entry of the connector or task that has failed.
    Failed(&'a Value),
}

pub(super) fn progress(status: &Value, unchanged_for: Duration, is_paused: bool) -> Progress<'_> {
    if unchanged_for < SETTLE_TIME {
        return Progress::Pending;
    }
    if let Some(failed) = instances(status).find(|instance| instance["state"] == "FAILED") {
        return Progress::Failed(failed);
    }
    if instances(status).any(|instance| instance["state"] != target_state(is_paused)) {
        return Progress::Pending;
    }

    // Only a running connector is expected to get tasks.
    let has_tasks = !elements(&status["tasks"]).is_empty();
    if is_paused || has_tasks {
        Progress::Done
    } else if unchanged_for >= TASKS_TIMEOUT {
        Progress::DoneWithoutTasks
    } else {
        Progress::Pending
    }
}

pub(super) fn target_state(is_paused: bool) -> &'static str {
    if is_paused { "PAUSED" } else { "RUNNING" }
}

pub(super) fn timeout_message(status: &Value, target_state: &str) -> String {
    let states: Vec<_> = instances(status).map(|instance| instance["state"].as_str().unwrap_or("unknown")).collect();
    format!("Timeout: the connector and its tasks are {}, not {target_state}.", states.join(", "))
}
