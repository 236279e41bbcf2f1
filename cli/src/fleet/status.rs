//! `lockgate fleet status`.

use std::collections::BTreeMap;

use lockgate_fleet::{HostState, HostStatus};
use serde::Serialize;

use super::super::failure::{CliError, CliResult};
use super::super::output::{Output, Table, dash_if_empty, join_list, or_dash};

#[derive(Serialize)]
struct FleetStatus<'a> {
    hosts: BTreeMap<&'a str, HostView<'a>>,
}

#[derive(Serialize)]
struct HostView<'a> {
    /// `None` if the host cannot be reached.
    state: Option<HostState>,
    version: Option<&'a str>,
    ready: bool,
    /// Why the broker is not ready.
    reason: Option<&'a str>,
    broker: Option<i32>,
    is_controller: bool,
    shards: &'a [u32],
    /// Why the host cannot be reached.
    problem: Option<&'a str>,
}

impl<'a> HostView<'a> {
    fn new(status: &'a HostStatus) -> Self {
        let reachable = status.problem.is_none();
        Self {
            state: if reachable { Some(status.state) } else { None },
            version: status.version.as_deref(),
            ready: reachable && status.ready.is_ok(),
            reason: match &status.ready {
                Err(reason) if reachable => Some(reason),
                _ => None,
            },
            broker: status.broker,
            is_controller: status.is_controller,
            shards: &status.shards,
            problem: status.problem.as_deref(),
        }
    }
}

/// Prints the status of all hosts, and then fails if any of them cannot be reached.
pub(super) fn print(hosts: &BTreeMap<String, HostStatus>, output: Output) -> CliResult {
    let status = FleetStatus { hosts: hosts.iter().map(|(name, host)| (name.as_str(), HostView::new(host))).collect() };
    output.print(&status, || table(&status))?;

    let mut problems = Vec::new();
    for (name, host) in hosts {
        if let Some(problem) = &host.problem {
            problems.push(format!("{name}: {problem}"));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(CliError::Items(problems)) }
}

fn table(status: &FleetStatus<'_>) -> Table {
    let mut table = Table::new(&["HOST", "STATE", "VERSION", "BROKER", "CONTROLLER", "SHARDS", "READY"]);
    for (name, host) in &status.hosts {
        let state = match host.state {
            None => "unreachable",
            Some(HostState::New) => "no broker",
            Some(HostState::Stopped) => "stopped",
            Some(HostState::Running) => "running",
        };
        let ready = if host.ready {
            "yes"
        } else if host.state == Some(HostState::Running) {
            host.reason.unwrap_or("no")
        } else {
            "-"
        };

        table.add_row(vec![
            (*name).to_owned(),
            state.to_owned(),
            or_dash(host.version),
            or_dash(host.broker),
            if host.is_controller { "yes" } else { "-" }.to_owned(),
            dash_if_empty(&join_list(host.shards)),
            ready.to_owned(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts() -> BTreeMap<String, HostStatus> {
        let running = |broker, shards: &[u32]| HostStatus {
            state: HostState::Running,
            version: Some("0.6.0".to_owned()),
            ready: Ok(()),
            broker: Some(broker),
            shards: shards.to_vec(),
            is_controller: false,
            problem: None,
        };
        let starting = HostStatus { ready: Err("the broker is starting".to_owned()), ..running(2, &[]) };
        let controller = HostStatus { is_controller: true, ..running(1, &[0, 3, 4]) };
        let hosts = [("kafka-1", running(0, &[1, 2])), ("kafka-2", controller), ("kafka-3", starting)];
        hosts.map(|(name, host)| (name.to_owned(), host)).into()
    }

    fn view(hosts: &BTreeMap<String, HostStatus>) -> FleetStatus<'_> {
        FleetStatus { hosts: hosts.iter().map(|(name, host)| (name.as_str(), HostView::new(host))).collect() }
    }

    #[test]
    fn example_in_docs_is_up_to_date() {
        super::super::tests::assert_in_docs("$ lockgate fleet status\n", &table(&view(&hosts())).to_string());
    }

    #[test]
    fn print_fails_with_unreachable_hosts() {
        let mut hosts = hosts();
        assert!(print(&hosts, Output::new(true)).is_ok(), "a starting broker is not an error");
        let lost = hosts.get_mut("kafka-2").expect("there");
        lost.problem = Some("no answer".to_owned());
        assert_eq!(view(&hosts).hosts["kafka-2"].state, None);
        let Err(CliError::Items(problems)) = print(&hosts, Output::new(true)) else { panic!("a host is lost") };
        assert_eq!(problems, ["kafka-2: no answer"]);
    }

    /// Programs read these fields, so they stay.
    #[test]
    fn json_of_a_host_has_its_fields() {
        let hosts = hosts();
        let json = serde_json::to_value(view(&hosts)).expect("JSON");
        let expected = serde_json::json!({
            "state": "running", "version": "0.6.0", "ready": false, "reason": "the broker is starting", "broker": 2,
            "is_controller": false, "shards": [], "problem": null,
        });
        assert_eq!(json["hosts"]["kafka-3"], expected);
    }
}
