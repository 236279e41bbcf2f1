//! Whether clients can use the host names that brokers advertise.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::error::HostProblem;
use crate::files;
use crate::inspection::Inspection;
use crate::run::{Member, Run};

/// How many hosts look up the names. One is not enough, because none looks up its own.
const RESOLVING_HOSTS: usize = 3;

/// A host whose advertised name has to be checked.
struct DoubtfulName<'a> {
    member: &'a Member,
    /// The host's present config does not advertise this name.
    is_new: bool,
    /// On this machine, only the SSH config knows the name.
    is_alias: bool,
}

impl<'a> Run<'a> {
    /// Returns problems and warnings. A name that a broker advertises already gets only a warning: its clients may know it.
    pub(crate) async fn check_names(
        &self,
        inspections: &BTreeMap<&'a str, Inspection>,
    ) -> (Vec<HostProblem>, Vec<String>) {
        let doubtful = self.doubtful_names(inspections).await;
        if doubtful.is_empty() {
            return (Vec::new(), Vec::new());
        }

        let names: Vec<&str> = doubtful.iter().map(|name| name.member.files.advertised.as_str()).collect();
        let asked = inspections.keys().take(RESOLVING_HOSTS).map(|name| &self.members[*name]);
        let resolved = self.call_each(asked, |member| member.host.resolve(&names)).await;

        let mut problems = resolved.problems;
        let mut warnings = Vec::new();
        for DoubtfulName { member, is_new, is_alias } in doubtful {
            let name = &member.files.advertised;
            let found = resolved.results.values().filter_map(|addresses| addresses.get(name)).flatten();
            let addresses: Vec<IpAddr> = found.copied().filter(|address| !address.is_loopback()).collect();
            match name_problem(name, is_alias, &addresses) {
                Some(problem) if is_new => problems.push(member.problem(problem)),
                Some(problem) => warnings.push(format!("{}: {problem}", member.name)),
                None => {}
            }
        }
        (problems, warnings)
    }

    async fn doubtful_names(&self, inspections: &BTreeMap<&'a str, Inspection>) -> Vec<DoubtfulName<'a>> {
        let mut doubtful = Vec::new();
        for (name, found) in inspections {
            let member = &self.members[*name];
            let advertised = &member.files.advertised;
            if advertised.parse::<IpAddr>().is_ok() {
                continue;
            }

            let is_new =
                found.parsed_config().is_none_or(|config| files::advertised_host(&config) != Some(advertised.as_str()));
            let is_alias = member.files.advertises_ssh_host && member.host.is_ssh_alias().await;
            if is_new || is_alias {
                doubtful.push(DoubtfulName { member, is_new, is_alias });
            }
        }
        doubtful
    }
}

fn name_problem(name: &str, is_alias: bool, addresses: &[IpAddr]) -> Option<String> {
    match addresses.first() {
        None if is_alias => Some(format!(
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
