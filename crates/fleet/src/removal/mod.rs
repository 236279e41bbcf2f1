//! Stops brokers permanently, waits for new machines, and reports the status of hosts.
//!
//! A [`Run`] is one operation on the fleet, and a [`Member`] is one of its hosts. An operation is *refused* if a problem
//! appears before it has changed anything, and has *failed* otherwise.
//!
//! A *shard* is a set of partitions that one broker serves. Other brokers keep its latest writes as *journal records*
//! until these are in the bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::ClusterStatus;
use crate::error::{FleetError, HostProblem};
use crate::host::{HostError, HostLock, HostResult, Readiness};
use crate::inspection::Inspection;
use crate::plan::{HostState, HostStatus};
use crate::planning;
use crate::progress::Step;
use crate::run::{Member, Run};

/// Interval between attempts to reach a new machine.
const CONNECT_INTERVAL: Duration = Duration::from_secs(2);

impl<'a> Run<'a> {
    /// Moves the shards of the member's broker to the other brokers, and then stops and disables it.
    pub(crate) async fn remove(&self, member: &'a Member) -> Result<(), FleetError> {
        let _locks = self.lock_for_removal(member).await?;
        let inspection = member.host.inspect().await.map_err(|error| member.refusal(error))?;

        if inspection.service.has_process {
            if !self.is_cluster {
                let reason = "is a single broker, so its topics would become unavailable. To stop it anyway, run on the \
                 host: systemctl disable --now lockgate";
                return Err(member.refusal(reason));
            }

            let status = self.status_of_any(member).await.map_err(|error| {
                member.refusal(format!("the status of the cluster is unknown, so the broker keeps running. {error}"))
            })?;
            self.hand_over(member, &inspection, &status).await?;
        }

        self.report(member, Step::Stopping);
        member.host.stop().await.map_err(|error| FleetError::Failed(vec![member.problem(error)]))?;
        self.report(member, Step::Done);
        Ok(())
    }

    /// Locks all hosts, because another run might be restarting a broker. Unreachable hosts are skipped, except the one
    /// that is being removed.
    async fn lock_for_removal(&self, member_to_remove: &Member) -> Result<Vec<HostLock>, FleetError> {
        let locks = self
            .call_each(self.members.values(), |member| async move {
                match member.host.lock(self.holder).await {
                    Ok(lock) => Ok(Some(lock)),
                    Err(HostError::Unreachable { .. }) if member.name != member_to_remove.name => Ok(None),
                    Err(error) => Err(error),
                }
            })
            .await;
        Ok(locks.or_refused()?.into_values().flatten().collect())
    }

    /// Asks the member for the cluster's status. Its broker may be cut off from the cluster, so the other hosts are asked
    /// if that fails.
    async fn status_of_any(&self, member: &Member) -> HostResult<ClusterStatus> {
        let own_error = match member.host.cluster_status().await {
            Ok(status) => return Ok(status),
            Err(error) => error,
        };
        for other in self.members.values().filter(|other| other.name != member.name) {
            if let Ok(status) = other.host.cluster_status().await {
                return Ok(status);
            }
        }
        Err(own_error)
    }

    /// Moves the shards of the member's broker to the others. Refuses if it is the last broker, or if a shard is waiting
    /// for its journal records.
    async fn hand_over(
        &self,
        member: &Member,
        inspection: &Inspection,
        status: &ClusterStatus,
    ) -> Result<(), FleetError> {
        let addresses = member.peer_addresses(Some(inspection));
        // A broker that a shard waits for is often not registered, so this comes before the return for unregistered brokers.
        let mut awaited_brokers = status.shards.iter().flat_map(|shard| &shard.waits_for);
        if awaited_brokers.any(|broker| addresses.contains(&broker.address)) {
            let reason = "keeps journal records that a shard waits for, so the broker keeps running. See lockgate cluster status";
            return Err(member.refusal(reason));
        }

        // The cluster does not know this broker, so there is nothing to drain.
        let Some(broker) = status.find(&addresses) else { return Ok(()) };
        if status.brokers.len() == 1 {
            let reason = "is the last broker of its cluster. To stop it and make its topics unavailable, run on the \
                 host: systemctl disable --now lockgate";
            return Err(member.refusal(reason));
        }

        self.report(member, Step::Draining);
        member
            .host
            .drain(broker.id, self.ready_limit)
            .await
            .map_err(|error| FleetError::Failed(vec![member.problem(error)]))
    }

    pub(crate) async fn stop(&self) -> Result<(), FleetError> {
        let _locks = self.lock().await.or_refused()?;
        // All brokers are stopped at the same time, so that no broker waits for others to take its shards.
        let concurrency = self.members.len();
        self.on_each(self.members.values(), concurrency, |member| self.stop_broker(member)).await.or_failed()
    }

    async fn stop_broker(&self, member: &Member) -> Result<(), HostProblem> {
        self.report(member, Step::Stopping);
        member.host.stop().await.map_err(|error| member.problem(error))?;
        self.report(member, Step::Done);
        Ok(())
    }

    pub(crate) async fn wait_until_reachable(&self, limit: Duration) -> Result<(), FleetError> {
        let deadline = Instant::now() + limit;
        self.call_each(self.members.values(), |member| self.connect_until(member, deadline)).await.or_refused()?;
        Ok(())
    }

    /// Connects to a host, and retries temporary errors until the deadline.
    async fn connect_until(&self, member: &Member, deadline: Instant) -> HostResult {
        self.report(member, Step::Connecting);
        loop {
            match member.host.connect().await {
                Ok(()) => return Ok(()),
                Err(HostError::Unreachable { may_pass: true, .. }) if Instant::now() + CONNECT_INTERVAL < deadline => {
                    sleep(CONNECT_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) async fn status(&self) -> BTreeMap<String, HostStatus> {
        let inspections = self.inspect(self.members.values()).await;
        // Without an answer from a cluster, the status is empty, and the hosts are shown without broker ids and shards.
        let status = self.cluster_status(&inspections.results).await.unwrap_or_default();

        let running_members = inspections
            .results
            .iter()
            .filter(|(_, inspection)| inspection.service.has_process)
            .map(|(name, _)| &self.members[*name]);
        let mut readiness =
            self.call_each(running_members, |member| member.host.readiness(Duration::ZERO)).await.results;

        let mut hosts = BTreeMap::new();
        for (name, inspection) in inspections.results {
            let host = self.host_status(&self.members[name], &inspection, &status, readiness.remove(name));
            hosts.insert(name.to_owned(), host);
        }
        for problem in inspections.problems {
            hosts.insert(problem.host.clone(), unknown(problem));
        }
        hosts
    }

    /// Assembles the status of a reachable host. `readiness` is `None` if its broker is not running or could not be asked.
    fn host_status(
        &self,
        member: &Member,
        inspection: &Inspection,
        status: &ClusterStatus,
        readiness: Option<Readiness>,
    ) -> HostStatus {
        let broker = if self.is_cluster { status.find(&member.peer_addresses(Some(inspection))) } else { None };
        HostStatus {
            state: planning::state(inspection),
            version: inspection.package.clone().or_else(|| inspection.version.clone()),
            ready: match readiness {
                Some(Readiness::Ready) => Ok(()),
                Some(Readiness::Waiting(reason) | Readiness::Failed(reason)) => Err(reason),
                None if inspection.version.is_none() => Err("no broker is installed".to_owned()),
                None => Err("the broker is stopped".to_owned()),
            },
            broker: broker.map(|broker| broker.id),
            shards: broker.map(|broker| status.shards_of(broker.id)).unwrap_or_default(),
            is_controller: broker.is_some_and(|broker| status.controller == Some(broker.id)),
            problem: None,
        }
    }
}

/// The status of a host that does not answer.
fn unknown(problem: HostProblem) -> HostStatus {
    HostStatus {
        state: HostState::Stopped,
        version: None,
        ready: Err("the host is unreachable".to_owned()),
        broker: None,
        shards: Vec::new(),
        is_controller: false,
        problem: Some(problem.message),
    }
}

#[cfg(test)]
mod tests;
