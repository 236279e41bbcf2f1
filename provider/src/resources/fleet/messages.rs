//! The errors and warnings of `lockgate_fleet`, including the list of the changes that an apply will make to the hosts.

use lockgate_common::version::DEVELOPMENT_WARNING;
use lockgate_fleet::{Change, FleetError, FleetPlan, HostPlan, HostProblem, HostState};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics};

use super::model::FleetModel;
use super::program::Program;

/// The advice for a cluster none of whose machines answers. It recommends `-target`, because a full plan would also read
/// the topics of the unreachable cluster, and fail.
pub(super) const RECOVERY_ADVICE: &str = "If all machines are lost, the bucket still has all but the newest records: give the fleet new \
     machines, and apply it first with terraform apply -target=lockgate_fleet.NAME.";

/// Converts an error of the engine to diagnostics: one for each problem of an invalid definition, and otherwise a
/// single one.
pub(super) fn fleet_errors(action: &str, error: &FleetError) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    let summary = format!("Could not {action}");
    match error {
        FleetError::Definition(problems) => {
            for problem in problems {
                diagnostics.push(Diagnostic::error("Invalid fleet", problem));
            }
        }
        FleetError::Refused(_) => {
            diagnostics.push(Diagnostic::error(summary, format!("{error}\nNothing was changed.")));
        }
        FleetError::Failed(_) => {
            let advice = "Completed steps are kept. Apply again to resume.";
            diagnostics.push(Diagnostic::error(summary, format!("{error}\n{advice}")));
        }
    }
    diagnostics
}

pub(super) fn interruption_error(action: &str) -> Diagnostic {
    let detail = "Terraform was interrupted. Apply again to resume.";
    Diagnostic::error(format!("Could not {action}"), detail)
}

pub(super) fn unreachable_warning(
    problems: &[HostProblem],
    host_count: usize,
    consequence: &str,
) -> Option<Diagnostic> {
    if problems.is_empty() {
        return None;
    }

    let summary = match problems {
        [only] => format!("Host {} is unreachable", only.host),
        _ => format!("{} of {host_count} hosts are unreachable", problems.len()),
    };
    let lines = problems.iter().map(|problem| format!("{}: {}\n", problem.host, problem.message));
    Some(Diagnostic::warning(summary, lines.collect::<String>() + consequence))
}

/// The error for an action that stops the brokers of a fleet. `None` if the fleet is not protected.
pub(super) fn deletion_protection_error(prior: &FleetModel, action: &str) -> Option<Diagnostic> {
    if !prior.is_protected() {
        return None;
    }

    let detail = format!(
        "The fleet has deletion_protection on, so nothing may {action}: that stops its brokers. If only its address in \
         the configuration has changed, add a moved block. To keep the brokers and only stop managing them, use a \
         removed block with lifecycle {{ destroy = false }}. If you want to stop them, set deletion_protection = false, \
         apply, and try again."
    );
    Some(Diagnostic::error("The fleet is protected from deletion", detail))
}

pub(super) fn single_broker_error(hosts: &[&str]) -> Diagnostic {
    let detail = format!(
        "{} would be removed. Each of these hosts is a single broker, and has the only copy of its records. If you no longer need \
         them, set deletion_protection = false, apply, and then remove the hosts.",
        hosts.join(", ")
    );
    Diagnostic::error("The fleet is protected from deletion", detail).at(AttributePath::root("hosts"))
}

pub(super) fn replaced_machine_error(hosts: &[&str]) -> Diagnostic {
    let detail = format!(
        "{} would get another machine: machine_id changes, or address does and does not lead to the same broker now. Each of these \
         hosts is a single broker, and has the only copy of its records. If only the address of a machine changes, first apply a \
         machine_id that stays the same. If you no longer need the records, or the new machine gets the old disk, set \
         deletion_protection = false.",
        hosts.join(", ")
    );
    Diagnostic::error("The fleet is protected from deletion", detail).at(AttributePath::root("hosts"))
}

/// The error for a plan that does not show whether single brokers of a protected fleet keep their machines.
pub(super) fn unknown_machines_error(hosts: &[&str]) -> Option<Diagnostic> {
    if hosts.is_empty() {
        return None;
    }

    let detail = format!(
        "The attributes of {} are known only after apply. Each of these hosts is a single broker, and has the only copy of its \
         records. Write each host as an object whose machine_id or address the plan knows. If you no longer need the records, set \
         deletion_protection = false.",
        hosts.join(", ")
    );
    Some(Diagnostic::error("deletion_protection cannot check the machines", detail).at(AttributePath::root("hosts")))
}

/// Lists what an apply does to the hosts, since Terraform itself shows only the attributes.
pub(super) fn changes_warning(plan: &FleetPlan, removed_hosts: &[&str]) -> Option<Diagnostic> {
    let mut lines = Vec::new();
    for (name, host) in &plan.hosts {
        let changes = host_changes(host);
        if !changes.is_empty() {
            lines.push(format!("{name}: {changes}"));
        }
    }
    for name in removed_hosts {
        lines.push(format!("{name}: hand over its shards, and stop permanently"));
    }

    let summary = match lines.len() {
        0 => return None,
        1 => "The apply changes 1 host".to_owned(),
        count => format!("The apply changes {count} hosts"),
    };
    Some(Diagnostic::warning(summary, lines.join("\n")))
}

pub(super) fn development_warning(program: &Program) -> Option<Diagnostic> {
    if !program.is_development {
        return None;
    }
    let detail = format!("{}: {DEVELOPMENT_WARNING}", program.path.display());
    Some(Diagnostic::warning("The apply installs a development build", detail))
}

pub(super) fn unlisted_warning(plan: &FleetPlan) -> Option<Diagnostic> {
    if plan.unlisted_brokers.is_empty() {
        return None;
    }

    let detail = format!(
        "{}. They are left as they are. Add them to hosts, or stop them if they are no longer needed.",
        plan.unlisted_brokers.join(", ")
    );
    Some(Diagnostic::warning("The cluster has brokers on hosts that are not in the fleet", detail))
}

/// The changes of a host in a few words: `version 1.0.0 -> 1.1.0, restart`.
pub(super) fn host_changes(plan: &HostPlan) -> String {
    if plan.state == HostState::New {
        for change in &plan.changes {
            if let Change::Version { to, .. } = change {
                return format!("new broker, version {to}");
            }
        }
        return "new broker".to_owned();
    }

    let mut words: Vec<String> = plan.changes.iter().map(describe_change).collect();
    if plan.restart {
        words.push("restart".to_owned());
    }
    words.join(", ")
}

fn describe_change(change: &Change) -> String {
    let or_unset = |value: &Option<String>| value.clone().unwrap_or_else(|| "(not set)".to_owned());
    match change {
        Change::Version { from, to } => format!("version {} -> {to}", or_unset(from)),
        Change::Setting { name, from, to } => format!("{name} {} -> {}", or_unset(from), or_unset(to)),
        Change::File { path } => format!("new content of {path}"),
        Change::Start => "start".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_a_host_are_named_with_old_and_new_values() {
        let setting = |from: Option<&str>, to: Option<&str>| Change::Setting {
            name: "limits.connections".to_owned(),
            from: from.map(str::to_owned),
            to: to.map(str::to_owned),
        };
        let version = Change::Version { from: Some("0.1.0".to_owned()), to: "0.2.0".to_owned() };
        let file = Change::File { path: "/etc/lockgate/environment".to_owned() };

        let upgraded = HostPlan { state: HostState::Running, changes: vec![version.clone()], restart: true };
        assert_eq!(host_changes(&upgraded), "version 0.1.0 -> 0.2.0, restart");

        let changed_setting =
            HostPlan { state: HostState::Running, changes: vec![setting(Some("4"), Some("5"))], restart: true };
        assert_eq!(host_changes(&changed_setting), "limits.connections 4 -> 5, restart");

        let added_setting =
            HostPlan { state: HostState::Running, changes: vec![setting(None, Some("5"))], restart: false };
        assert_eq!(host_changes(&added_setting), "limits.connections (not set) -> 5");

        let started = HostPlan { state: HostState::Stopped, changes: vec![file, Change::Start], restart: false };
        assert_eq!(host_changes(&started), "new content of /etc/lockgate/environment, start");

        let installed =
            HostPlan { state: HostState::New, changes: vec![setting(None, Some("5")), version], restart: false };
        assert_eq!(host_changes(&installed), "new broker, version 0.2.0");
    }

    #[test]
    fn each_problem_of_a_definition_is_an_error() {
        let error = FleetError::Definition(vec!["one".to_owned(), "two".to_owned()]);
        assert_eq!(fleet_errors("create the fleet", &error).iter().count(), 2);
    }

    #[test]
    fn unreachable_hosts_are_counted_and_listed() {
        let problem =
            |host: &str| HostProblem { host: host.to_owned(), message: "timed out".to_owned(), log: Vec::new() };
        let host_count = 3;
        assert_eq!(unreachable_warning(&[], host_count, ""), None);
        let one = unreachable_warning(&[problem("b1")], host_count, "").expect("one").summary;
        let two = unreachable_warning(&[problem("b1"), problem("b2")], host_count, "They stay.").expect("two");
        assert_eq!(one, "Host b1 is unreachable");
        assert_eq!(two.summary, "2 of 3 hosts are unreachable");
        assert_eq!(two.detail, "b1: timed out\nb2: timed out\nThey stay.");
    }
}
