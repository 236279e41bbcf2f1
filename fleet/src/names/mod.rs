//! Whether clients can use the host names that brokers advertise.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::error::HostProblem;
use crate::files;
use crate::inspection::Inspection;
use crate::run::{Member, Run};

/// How many hosts resolve the names. One is not enough, because a host skips its own name.
const RESOLVING_HOSTS: usize = 3;

/// A host whose advertised name has to be checked.
struct NameToCheck<'a> {
    member: &'a Member,
    is_newly_advertised: bool,
    is_ssh_alias_only: bool,
}

#[derive(Default)]
pub(crate) struct NameReport {
    pub problems: Vec<HostProblem>,
    pub warnings: Vec<String>,
}

impl<'a> Run<'a> {
    /// Resolves the advertised names on some hosts, and returns problems and warnings. An unusable name is only a warning
    /// if the broker already advertises it, because its clients may have their own way to resolve it.
    pub(crate) async fn check_names(&self, inspections: &BTreeMap<&'a str, Inspection>) -> NameReport {
        let names_to_check = self.names_to_check(inspections).await;
        if names_to_check.is_empty() {
            return NameReport::default();
        }

        let names: Vec<&str> = names_to_check.iter().map(|name| name.member.files.advertised.as_str()).collect();
        let resolving_hosts = inspections.keys().take(RESOLVING_HOSTS).map(|name| &self.members[*name]);
        let lookups = self.call_each(resolving_hosts, |member| member.host.resolve(&names)).await;

        let mut problems = lookups.problems;
        let mut warnings = Vec::new();
        for NameToCheck { member, is_newly_advertised, is_ssh_alias_only } in names_to_check {
            let name = &member.files.advertised;
            let answers = lookups.results.values().filter_map(|addresses| addresses.get(name)).flatten();
            let addresses: Vec<IpAddr> = answers.copied().filter(|address| !address.is_loopback()).collect();
            match name_problem(name, is_ssh_alias_only, &addresses) {
                Some(problem) if is_newly_advertised => problems.push(member.problem(problem)),
                Some(problem) => warnings.push(format!("{}: {problem}", member.name)),
                None => {}
            }
        }
        NameReport { problems, warnings }
    }

    /// Selects the advertised names that are new or are SSH aliases. IP addresses need no check.
    async fn names_to_check(&self, inspections: &BTreeMap<&'a str, Inspection>) -> Vec<NameToCheck<'a>> {
        let mut to_check = Vec::new();
        for (name, inspection) in inspections {
            let member = &self.members[*name];
            let advertised = &member.files.advertised;
            if advertised.parse::<IpAddr>().is_ok() {
                continue;
            }

            let is_newly_advertised = inspection
                .parsed_config()
                .is_none_or(|config| files::advertised_host(&config) != Some(advertised.as_str()));
            let is_ssh_alias_only = member.files.advertises_ssh_host && member.host.is_ssh_alias().await;
            if is_newly_advertised || is_ssh_alias_only {
                to_check.push(NameToCheck { member, is_newly_advertised, is_ssh_alias_only });
            }
        }
        to_check
    }
}

/// Explains why clients cannot use a name that resolves to `addresses`. A name without addresses is a problem only if it
/// is an SSH alias.
fn name_problem(name: &str, is_ssh_alias_only: bool, addresses: &[IpAddr]) -> Option<String> {
    match addresses.first() {
        None if is_ssh_alias_only => Some(format!(
            "only the SSH config knows the name {name}, so clients cannot find the broker; set `advertised` to a name or \
             address at which they reach the host"
        )),
        Some(first) if addresses.iter().all(IpAddr::is_ipv6) => Some(format!(
            "{name} has only IPv6 addresses, but a broker that advertises a name listens on IPv4; set `advertised` to \"{first}\""
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
