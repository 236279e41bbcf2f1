//! Stops brokers permanently.
//!
//! A stopped broker may have the only copies of journal records that the bucket lacks, and its machine is often deleted
//! next. So an operation that stops one succeeds only if its journal is no longer needed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::ClusterStatus;
use crate::error::{FleetError, HostProblem};
use crate::home::BrokerHome;
use crate::host::{HostError, HostLock, HostResult};
use crate::inspection::Inspection;
use crate::progress::Step;
use crate::run::{Member, Run};

const STATUS_INTERVAL: Duration = Duration::from_secs(1);

const NEEDED_JOURNAL: &str = "the broker is stopped, but its disk may have acknowledged records that the bucket lacks";
const NEEDED_JOURNAL_ADVICE: &str = "A reboot is harmless, but keep the machine and its data folder. Correct the cause, \
    start the brokers with `apply`, and try again";

/// The journal that a stopped broker leaves on its disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeftJournal {
    Unneeded,
    /// It may have records that the bucket lacks.
    MayBeNeeded,
}

impl<'a> Run<'a> {
    /// Drains the member's broker, stops and disables it, and removes its secrets.
    pub(crate) async fn remove(&self, member: &'a Member) -> Result<(), FleetError> {
        let _locks = self.lock_for_removal(member).await?;
        let inspection = member.host.inspect().await.map_err(|error| member.refusal(error))?;

        if inspection.service.has_process && !self.is_cluster {
            let reason = "is a single broker, so its topics would become unavailable. To stop it anyway, run on the \
                 host: systemctl disable --now lockgate";
            return Err(member.refusal(reason));
        }
        if self.is_cluster && (inspection.service.has_process || inspection.has_needed_journal) {
            let status = self.status_of_any(member).await.map_err(|error| {
                member.refusal(format!("the status of the cluster is unknown, so the broker is not removed. {error}"))
            })?;
            self.drain_for_removal(member, &inspection, &status).await?;
        }

        let failed = |problem| FleetError::Failed(vec![problem]);
        let journal = self.stop_broker(member, &inspection).await.map_err(failed)?;
        if journal == LeftJournal::MayBeNeeded {
            self.wait_until_journal_is_unneeded(member, &inspection).await.map_err(failed)?;
        }

        // This comes last, because a broker whose journal is still needed has to be able to start again.
        member.host.remove_secrets().await.map_err(|error| failed(member.problem(error)))?;
        self.report(member, Step::Done);
        Ok(())
    }

    /// Stops and disables all brokers, and removes their secrets if all have stopped cleanly. Returns warnings.
    pub(crate) async fn remove_all(&self) -> Result<Vec<String>, FleetError> {
        let _locks = self.lock().await.or_refused()?;
        let warnings = self.stop_locked_hosts().await?;

        let problems = self.call_each(self.members.values(), |member| member.host.remove_secrets()).await.problems;
        if problems.is_empty() { Ok(warnings) } else { Err(FleetError::Failed(problems)) }
    }

    async fn wait_until_journal_is_unneeded(
        &self,
        member: &Member,
        inspection: &Inspection,
    ) -> Result<(), HostProblem> {
        let addresses = member.peer_addresses(Some(inspection));
        let deadline = Instant::now() + self.ready_timeout;
        while !self.status_of_any(member).await.is_ok_and(|status| status.serves_without(&addresses)) {
            if Instant::now() >= deadline {
                return Err(member.problem_with_log(format!("{NEEDED_JOURNAL}. {NEEDED_JOURNAL_ADVICE}")).await);
            }

            let reason = "the other brokers do not serve all shards yet".to_owned();
            self.report(member, Step::WaitingUntilBalanced { reason });
            sleep(STATUS_INTERVAL).await;
        }
        Ok(())
    }

    /// Locks all hosts, because another run might be restarting a broker. Unreachable hosts are skipped, except the one
    /// that is being removed.
    async fn lock_for_removal(&self, member_to_remove: &Member) -> Result<Vec<HostLock>, FleetError> {
        let locks = self
            .call_each(self.members.values(), |member| async move {
                match member.host.lock(self.lock_holder).await {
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
    async fn drain_for_removal(
        &self,
        member: &Member,
        inspection: &Inspection,
        status: &ClusterStatus,
    ) -> Result<(), FleetError> {
        let addresses = member.peer_addresses(Some(inspection));
        // A broker that a shard waits for is often not registered, so this comes before the return for unregistered brokers.
        let mut awaited_brokers = status.shards.iter().flat_map(|shard| &shard.waits_for);
        if awaited_brokers.any(|broker| addresses.contains(&broker.address)) {
            let reason = "keeps journal records that a shard waits for, so the broker is not removed. See lockgate cluster status";
            return Err(member.refusal(reason));
        }

        // A broker that is stopped, or that the cluster does not know, has nothing to drain.
        if !inspection.service.has_process {
            return Ok(());
        }
        let Some(broker) = status.find(&addresses) else { return Ok(()) };
        if status.brokers.len() == 1 {
            let reason = "is the last broker of its cluster. To stop it and make its topics unavailable, run on the \
                 host: systemctl disable --now lockgate";
            return Err(member.refusal(reason));
        }

        self.report(member, Step::Draining);
        member
            .host
            .drain(broker.id, self.ready_timeout)
            .await
            .map_err(|error| FleetError::Failed(vec![member.problem(error)]))
    }

    /// Returns warnings.
    pub(crate) async fn stop(&self) -> Result<Vec<String>, FleetError> {
        let _locks = self.lock().await.or_refused()?;
        self.stop_locked_hosts().await
    }

    async fn stop_locked_hosts(&self) -> Result<Vec<String>, FleetError> {
        let inspections = self.inspect(self.members.values()).await.or_refused()?;
        let hosts_with_unneeded_journal = self.stopped_hosts_with_unneeded_journal(&inspections).await;

        // All brokers are stopped at the same time, so that no broker waits for others to take its shards.
        let stops = self
            .on_each(self.members.values(), self.members.len(), |member| {
                self.stop_broker(member, &inspections[member.name.as_str()])
            })
            .await;

        let mut problems = stops.problems;
        let mut warnings = Vec::new();
        for (name, journal) in stops.results {
            let member = &self.members[name];
            if journal == LeftJournal::MayBeNeeded && !hosts_with_unneeded_journal.contains(&name) {
                if !leaves_cluster(member, &inspections[name]) {
                    let message = format!("{NEEDED_JOURNAL}. {NEEDED_JOURNAL_ADVICE}");
                    self.report(member, Step::Failed { message: message.clone() });
                    problems.push(member.problem_with_log(message).await);
                    continue;
                }
                warnings.push(format!("{name}: {NEEDED_JOURNAL}. They belong to the cluster that it leaves"));
            }
            self.report(member, Step::Done);
        }
        if problems.is_empty() { Ok(warnings) } else { Err(FleetError::Failed(problems)) }
    }

    /// The hosts on which a broker has left a marked journal earlier, without which the cluster serves all shards.
    async fn stopped_hosts_with_unneeded_journal(&self, inspections: &BTreeMap<&'a str, Inspection>) -> Vec<&'a str> {
        let mut hosts = Vec::new();
        for (name, inspection) in inspections {
            if inspection.has_needed_journal && !inspection.service.has_process {
                hosts.push(*name);
            }
        }
        if hosts.is_empty() {
            return hosts;
        }

        let status = self.cluster_status(inspections).await.unwrap_or_default();
        hosts.retain(|name| status.serves_without(&self.members[*name].peer_addresses(inspections.get(name))));
        hosts
    }

    /// Stops and disables a broker.
    async fn stop_broker(&self, member: &Member, before: &Inspection) -> Result<LeftJournal, HostProblem> {
        self.report(member, Step::Stopping);
        member.host.stop().await.map_err(|error| member.problem(error))?;
        if !self.is_cluster {
            return Ok(LeftJournal::Unneeded);
        }

        let after = member.host.inspect().await.map_err(|error| member.problem(error))?;
        // The exit status also covers a process that was started with another journal folder than the present settings name.
        let has_failed_to_stop = before.service.has_process && after.service.has_failed;
        if after.has_needed_journal || has_failed_to_stop {
            Ok(LeftJournal::MayBeNeeded)
        } else {
            Ok(LeftJournal::Unneeded)
        }
    }
}

/// Whether the definition names another cluster than the host has, as for a restore. The operator has then given that one up.
fn leaves_cluster(member: &Member, inspection: &Inspection) -> bool {
    let wanted = BrokerHome::of(&member.files.config);
    inspection.parsed_config().is_some_and(|config| !BrokerHome::of(&config).is_same(&wanted))
}

#[cfg(test)]
mod tests;
