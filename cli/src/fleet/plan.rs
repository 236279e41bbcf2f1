//! Plans as text.

use std::fmt::Write;

use lockgate_common::display::count;
use lockgate_fleet::{Change, FleetPlan, HostPlan, HostState};

pub(super) fn text(plan: &FleetPlan) -> String {
    let mut text = changes_text(plan);
    let _ = writeln!(text, "{}", summary(plan));
    if !plan.unlisted_brokers.is_empty() {
        let brokers = plan.unlisted_brokers.join(", ");
        let _ =
            writeln!(text, "The cluster also has brokers that are not in the file. They are left unchanged: {brokers}");
    }
    text
}

/// Hosts with the same changes share an entry. An empty line follows the last one.
pub(super) fn changes_text(plan: &FleetPlan) -> String {
    let mut text = String::new();
    for HostGroup { hosts, changes } in group_hosts(plan) {
        let _ = writeln!(text, "{}: {changes}", hosts.join(", "));
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text
}

struct HostGroup<'a> {
    hosts: Vec<&'a str>,
    changes: String,
}

/// Groups the hosts that change. The groups are ordered by the name of their first host.
fn group_hosts(plan: &FleetPlan) -> Vec<HostGroup<'_>> {
    let mut groups: Vec<HostGroup<'_>> = Vec::new();
    for (name, host) in plan.hosts.iter().filter(|(_, host)| is_changed(host)) {
        let changes = host_text(host);
        match groups.iter_mut().find(|group| group.changes == changes) {
            Some(group) => group.hosts.push(name),
            None => groups.push(HostGroup { hosts: vec![name], changes }),
        }
    }
    groups
}

fn is_changed(host: &HostPlan) -> bool {
    host.restart || !host.changes.is_empty()
}

fn host_text(host: &HostPlan) -> String {
    if host.state == HostState::New {
        // On a new host every setting is a change. Show only the version.
        let version = host.changes.iter().find_map(|change| match change {
            Change::Version { to, .. } => Some(to.as_str()),
            _ => None,
        });
        return format!("install {} and start it", version.unwrap_or("the broker"));
    }

    let action = if host.restart {
        "restart"
    } else if host.changes.contains(&Change::Start) {
        "start"
    } else {
        "change without a restart"
    };

    let mut text = action.to_owned();
    for change in &host.changes {
        // The action names the start already.
        if *change != Change::Start {
            let _ = write!(text, "\n    {}", change_text(change));
        }
    }
    text
}

fn change_text(change: &Change) -> String {
    let or_default = |value: &Option<String>| value.clone().unwrap_or_else(|| "(default)".to_owned());
    match change {
        Change::Version { from, to } => format!("version: {} -> {to}", from.as_deref().unwrap_or("(none)")),
        Change::Setting { name, from, to } => format!("{name}: {} -> {}", or_default(from), or_default(to)),
        Change::File { path } => format!("{path}: new content"),
        Change::Start => "start".to_owned(),
    }
}

fn summary(plan: &FleetPlan) -> String {
    let changed_count = plan.hosts.values().filter(|host| is_changed(host)).count();
    if changed_count == 0 {
        return summary_without_changes(plan);
    }

    let all_hosts = count(plan.hosts.len(), "host");
    match plan.hosts.values().filter(|host| host.restart).count() {
        0 => format!("{changed_count} of {all_hosts} will change. No running broker will be restarted."),
        1 => format!("{changed_count} of {all_hosts} will change. One running broker will be restarted."),
        restarts => format!(
            "{changed_count} of {all_hosts} will change. {restarts} running brokers will be restarted, one after the other."
        ),
    }
}

pub(super) fn summary_after(applied_plan: &FleetPlan) -> String {
    match applied_plan.hosts.values().filter(|host| is_changed(host)).count() {
        0 => summary_without_changes(applied_plan),
        hosts => format!("Done: {} changed.", count(hosts, "host")),
    }
}

fn summary_without_changes(plan: &FleetPlan) -> String {
    match plan.hosts.len() {
        1 => "Nothing to change on the host.".to_owned(),
        hosts => format!("Nothing to change on {hosts} hosts."),
    }
}
