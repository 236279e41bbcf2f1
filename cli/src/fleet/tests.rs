//! Texts of plans, and the examples in `docs/fleet.md`.

use std::path::Path;

use lockgate_fleet::{Change, HostPlan, HostState};

use super::*;

fn docs() -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/fleet.md");
    std::fs::read_to_string(page).expect("the page")
}

/// Fails unless the page shows this output of a command.
pub(super) fn assert_in_docs(command: &str, output: &str) {
    let shown = format!("```text\n{command}{output}```\n");
    assert!(docs().contains(&shown), "docs/fleet.md lacks this:\n{shown}");
}

fn setting(name: &str, from: Option<&str>, to: Option<&str>) -> Change {
    Change::Setting { name: name.to_owned(), from: from.map(str::to_owned), to: to.map(str::to_owned) }
}

fn plan(hosts: Vec<(&str, HostPlan)>) -> FleetPlan {
    let hosts = hosts.into_iter().map(|(name, host)| (name.to_owned(), host)).collect();
    FleetPlan { hosts, ..FleetPlan::default() }
}

fn unchanged() -> HostPlan {
    HostPlan { state: HostState::Running, changes: Vec::new(), restart: false }
}

#[test]
fn plan_text_in_docs_is_up_to_date() {
    let changes = vec![setting("limits.connections", None, Some("5000"))];
    let running = HostPlan { state: HostState::Running, changes, restart: true };
    let new =
        vec![Change::Version { from: None, to: "0.6.0".to_owned() }, setting("cluster.zone", None, Some("\"c\""))];
    let new = HostPlan { state: HostState::New, changes: new, restart: false };
    let plan = plan(vec![("kafka-1", running.clone()), ("kafka-2", running), ("kafka-3", new)]);
    assert_in_docs("$ lockgate fleet plan\n", &plan::text(&plan));
}

#[test]
fn plan_text_names_every_kind_of_change() {
    let changes = vec![
        Change::Version { from: Some("0.1.0".to_owned()), to: "0.2.0".to_owned() },
        setting("log.level", Some("\"debug\""), None),
        Change::File { path: "/etc/lockgate/environment".to_owned() },
        Change::Start,
    ];
    let stopped = HostPlan { state: HostState::Stopped, changes, restart: false };
    let mut plan = plan(vec![("a", unchanged()), ("b", stopped)]);
    plan.unlisted_brokers = vec!["10.0.0.14:9094".to_owned()];
    let text = plan::text(&plan);
    let expected = "b: start\n    version: 0.1.0 -> 0.2.0\n    log.level: \"debug\" -> (default)\n    /etc/lockgate/environment: new content\n\n1 of 2 hosts will change. No running broker will be restarted.\n";
    assert!(text.starts_with(expected) && text.ends_with("left unchanged: 10.0.0.14:9094\n"), "{text}");
}

#[test]
fn plan_text_without_changes_is_a_sentence() {
    let plan = plan(vec![("a", unchanged()), ("b", unchanged())]);
    assert_eq!(plan::text(&plan), "Nothing to change on 2 hosts.\n");
    assert_eq!(plan::summary_after(&plan), "Nothing to change on 2 hosts.");
}

/// The definitions in the page: those that begin with settings of a fleet.
#[test]
fn definitions_in_docs_are_valid() {
    let page = docs();
    let definitions: Vec<&str> =
        page.split("```toml\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)).collect();
    assert!(definitions.len() >= 2, "the page shows definitions");
    for definition in definitions {
        let parsed: Result<FleetDefinition, _> = toml::from_str(definition);
        assert!(parsed.is_ok_and(|parsed| !parsed.hosts.is_empty()), "{definition}");
    }
}
