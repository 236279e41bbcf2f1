//! Tests whether each host of a cluster can connect to the port of each other broker. The hosts' own tools do that, so it works with
//! brokers of any release, and before a broker is installed.
//!
//! A *peer* is a broker's port for the other brokers, and a *probe* is one attempt to connect to it. A test has three steps:
//!
//! 1. Start a temporary listener on each host where no broker uses that port yet.
//! 2. Probe each peer from each other host, and retry the failed probes until a deadline.
//! 3. Stop the temporary listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use toml::Table;

use crate::definition::{split_port, with_port};
use crate::error::{FleetError, HostProblem};
use crate::files;
use crate::host::{ProbeResult, ProbeTarget};
use crate::inspection::Inspection;
use crate::planning::Scope;
use crate::progress::Step;
use crate::run::{HostResults, Run};

/// How long a failed connection is retried: firewall rules and names that were created a moment ago take effect late.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const NO_RETRIES: Duration = Duration::ZERO;

/// Where the other brokers reach a host's broker.
struct Peer {
    /// The host and the port in the setting `cluster.advertised`.
    host: String,
    port: u16,
    /// The setting `cluster.bind`.
    bind: String,
    listener: Listener,
}

/// The program that accepts connections at the port of a [`Peer`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listener {
    Broker,
    /// A temporary listener. It greets with the host's name, which shows that the address leads to this machine.
    Temporary,
    /// Nothing listens. A refused connection then counts as success, because it shows that the host answers.
    Missing,
}

/// The peers by the names of their hosts.
type Peers<'a> = BTreeMap<&'a str, Peer>;

/// A connection to test, by the names of its two hosts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pair<'a> {
    from: &'a str,
    to: &'a str,
}

#[derive(Default)]
pub(crate) struct Connections {
    pub problems: Vec<HostProblem>,
    pub warnings: Vec<String>,
}

/// The result of probing some pairs once.
struct ProbeRound<'a> {
    /// The pairs that could not connect, with their reasons. Only these are retried.
    failures: BTreeMap<Pair<'a>, String>,
    /// The hosts on which the call to run the probes has failed.
    host_problems: Vec<HostProblem>,
    hosts_without_bash: Vec<&'a str>,
}

impl Peer {
    /// Reads the address from a config. Returns `None` without a cluster, and if the broker chooses its address itself.
    fn new(config: &Table, inspection: &Inspection) -> Option<Self> {
        let (host, port) = split_port(files::setting(config, "cluster", "advertised")?)?;
        let bind = files::setting(config, "cluster", "bind")?;

        let listener = if broker_listens_at(bind, inspection) { Listener::Broker } else { Listener::Missing };
        Some(Self { host: host.to_owned(), port, bind: bind.to_owned(), listener })
    }

    /// Whether a temporary listener can use the port without taking it from a broker.
    fn is_free(&self, inspection: &Inspection) -> bool {
        let Some(broker_bind) = running_bind(inspection) else { return true };
        let broker_port = split_port(&broker_bind).map(|(_, port)| port);
        let wanted_port = split_port(&self.bind).map(|(_, port)| port);
        broker_port != wanted_port
    }

    /// Explains why a probe of this peer has failed, or returns `None` if it has passed. `name` is the name of the peer's
    /// host, which a temporary listener sends as its greeting.
    fn failure(&self, name: &str, result: ProbeResult) -> Option<String> {
        match result {
            ProbeResult::Connected { greeting } if self.listener == Listener::Temporary && greeting != name => {
                Some("another machine or program answers".to_owned())
            }
            ProbeResult::Connected { .. } => None,
            ProbeResult::Refused if self.listener == Listener::Missing => None,
            ProbeResult::Refused => Some("connection refused".to_owned()),
            ProbeResult::Failed(reason) => Some(reason),
        }
    }
}

/// Whether the host's running broker is known to accept connections at `bind`.
fn broker_listens_at(bind: &str, inspection: &Inspection) -> bool {
    let is_port_open = split_port(bind).is_some_and(|(_, port)| inspection.listening_ports.contains(&port));
    // After an interrupted run, the config on disk may be newer than the one that the broker has read.
    let has_read_config = !inspection.is_unread(files::CONFIG);
    is_port_open && has_read_config && running_bind(inspection).as_deref() == Some(bind)
}

fn all_pairs<'a>(peers: &Peers<'a>) -> BTreeSet<Pair<'a>> {
    let mut pairs = BTreeSet::new();
    for from in peers.keys() {
        for to in peers.keys() {
            if from != to {
                pairs.insert(Pair { from, to });
            }
        }
    }
    pairs
}

/// The addresses that each host has to probe for these pairs, by the name of that host.
fn targets_by_source<'a>(peers: &Peers<'a>, pairs: &BTreeSet<Pair<'a>>) -> BTreeMap<&'a str, Vec<ProbeTarget>> {
    let mut targets: BTreeMap<&'a str, Vec<ProbeTarget>> = BTreeMap::new();
    for Pair { from, to } in pairs {
        let Peer { host, port, listener, .. } = &peers[to];
        let sends_greeting = *listener == Listener::Temporary;
        let target = ProbeTarget { name: (*to).to_owned(), host: host.clone(), port: *port, sends_greeting };
        targets.entry(*from).or_default().push(target);
    }
    targets
}

/// The setting `cluster.bind` on a host, if its broker is running.
fn running_bind(inspection: &Inspection) -> Option<String> {
    if !inspection.service.has_process {
        return None;
    }
    let config = inspection.parsed_config()?;
    files::setting(&config, "cluster", "bind").map(str::to_owned)
}

/// The peers of the running brokers, according to their current configs.
fn running_peers<'a>(inspections: &BTreeMap<&'a str, Inspection>) -> Peers<'a> {
    let mut peers = Peers::new();
    for (name, inspection) in inspections {
        if inspection.service.has_process
            && let Some(config) = inspection.parsed_config()
            && let Some(peer) = Peer::new(&config, inspection)
        {
            peers.insert(name, peer);
        }
    }
    peers
}

impl<'a> Run<'a> {
    /// Tests the addresses that the brokers will have after the operation, and fails if one is unreachable. Returns
    /// warnings. The caller must hold the locks of the hosts.
    pub(crate) async fn require_connections(
        &self,
        inspections: &BTreeMap<&'a str, Inspection>,
        scope: Scope,
    ) -> Result<Vec<String>, FleetError> {
        self.stop_left_listeners(inspections).await?;
        let mut peers: Peers<'a> = match scope {
            // An upgrade changes no config, so the brokers keep their addresses.
            Scope::Version => running_peers(inspections),
            Scope::Everything => self.planned_peers(inspections),
        };
        if peers.len() < 2 || !self.is_cluster {
            return Ok(Vec::new());
        }

        let HostResults { results: started_by_host, problems: listener_problems } =
            self.start_temporary_listeners(&peers, inspections).await;
        for (name, peer) in &mut peers {
            let has_started = started_by_host.get(name).copied().unwrap_or(false);
            if has_started {
                peer.listener = Listener::Temporary;
            }
        }

        let retry_limit = self.ready_timeout.min(CONNECTION_TIMEOUT);
        let outcome = self.test_peers(&peers, retry_limit).await;

        let hosts_that_tried_to_listen = started_by_host.into_keys().collect();
        self.stop_listeners(hosts_that_tried_to_listen).await?;

        let problems = [listener_problems, outcome.problems].concat();
        if problems.is_empty() { Ok(outcome.warnings) } else { Err(FleetError::Refused(problems)) }
    }

    /// A host's result says whether its listener has started.
    async fn start_temporary_listeners(
        &self,
        peers: &Peers<'a>,
        inspections: &BTreeMap<&'a str, Inspection>,
    ) -> HostResults<'a, bool> {
        let mut hosts_with_free_port = Vec::new();
        for (name, peer) in peers {
            if peer.is_free(&inspections[name]) {
                hosts_with_free_port.push(&self.members[*name]);
            }
        }

        self.call_each(hosts_with_free_port, |member| {
            let peer = &peers[member.name.as_str()];
            let greeting = &member.name;
            member.host.try_listen(&peer.bind, greeting)
        })
        .await
    }

    fn planned_peers(&self, inspections: &BTreeMap<&'a str, Inspection>) -> Peers<'a> {
        let mut peers = Peers::new();
        for (name, inspection) in inspections {
            if let Some(peer) = Peer::new(&self.members[*name].files.config, inspection) {
                peers.insert(name, peer);
            }
        }
        peers
    }

    /// Tests the running brokers once, and changes nothing.
    pub(crate) async fn test_running_peers(&self, inspections: &BTreeMap<&'a str, Inspection>) -> Connections {
        self.test_peers(&running_peers(inspections), NO_RETRIES).await
    }

    /// Stops temporary listeners that a killed run has left on ports that brokers need.
    pub(crate) async fn stop_left_listeners(
        &self,
        inspections: &BTreeMap<&'a str, Inspection>,
    ) -> Result<(), FleetError> {
        let hosts_with_listener =
            inspections.iter().filter(|(_, inspection)| inspection.temporary_listener_port.is_some());
        self.stop_listeners(hosts_with_listener.map(|(name, _)| *name).collect()).await
    }

    async fn stop_listeners(&self, names: Vec<&'a str>) -> Result<(), FleetError> {
        let members = names.iter().map(|name| &self.members[*name]);
        self.call_each(members, |member| member.host.stop_listening()).await.or_refused()?;
        Ok(())
    }

    /// Probes from each host to each other one, and retries the pairs that fail for up to `retry_limit`.
    async fn test_peers(&self, peers: &Peers<'a>, retry_limit: Duration) -> Connections {
        let deadline = Instant::now() + retry_limit;
        let mut pending_pairs = all_pairs(peers);
        let mut outcome = Connections::default();
        loop {
            let ProbeRound { failures, host_problems, hosts_without_bash } = self.probe(peers, &pending_pairs).await;
            outcome.problems.extend(host_problems);
            for host in hosts_without_bash {
                let warning = format!("{host}: connections to the other hosts were not tested, which needs bash");
                outcome.warnings.push(warning);
            }

            let unreachable_peers = self.connection_problems(peers, &failures);
            if unreachable_peers.is_empty() || Instant::now() + RETRY_INTERVAL >= deadline {
                outcome.problems.extend(unreachable_peers);
                return outcome;
            }

            for HostProblem { host, message, .. } in unreachable_peers {
                self.report(&self.members[&host], Step::WaitingUntilConnected { reason: message });
            }
            pending_pairs = failures.into_keys().collect();
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn probe(&self, peers: &Peers<'a>, pairs: &BTreeSet<Pair<'a>>) -> ProbeRound<'a> {
        let targets = &targets_by_source(peers, pairs);
        let sources = targets.keys().map(|name| &self.members[*name]);
        let probes = self.call_each(sources, |member| member.host.probe(&targets[member.name.as_str()])).await;

        let mut failures = BTreeMap::new();
        let mut hosts_without_bash = Vec::new();
        for (from, mut results) in probes.results {
            // Each of these hosts had a target, so no result at all means that it could not run the probes.
            if results.is_empty() {
                hosts_without_bash.push(from);
                continue;
            }

            for (to, peer) in peers {
                // A retry probes only some of the peers, and a host never probes itself.
                let Some(result) = results.remove(*to) else { continue };
                if let Some(reason) = peer.failure(to, result) {
                    failures.insert(Pair { from, to }, reason);
                }
            }
        }
        ProbeRound { failures, host_problems: probes.problems, hosts_without_bash }
    }

    /// Groups the failures into one problem for each address and reason.
    fn connection_problems(&self, peers: &Peers<'a>, failures: &BTreeMap<Pair<'a>, String>) -> Vec<HostProblem> {
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        struct Failure<'f> {
            to: &'f str,
            reason: &'f str,
        }

        let mut sources_by_failure: BTreeMap<Failure<'_>, Vec<&str>> = BTreeMap::new();
        for (pair, reason) in failures {
            sources_by_failure.entry(Failure { to: pair.to, reason }).or_default().push(pair.from);
        }

        let mut problems = Vec::new();
        for (Failure { to, reason }, source_hosts) in sources_by_failure {
            let Peer { host, port, .. } = &peers[to];
            problems.push(self.members[to].problem(format!(
                "{} cannot be reached from {} ({reason}); allow TCP port {port} between all hosts, or correct `advertised`",
                with_port(host, *port),
                source_hosts.join(", ")
            )));
        }
        problems
    }
}

#[cfg(test)]
mod tests;
