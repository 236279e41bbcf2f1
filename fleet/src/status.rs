//! The status of the hosts and their brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::ClusterStatus;
use crate::error::HostProblem;
use crate::host::Readiness;
use crate::inspection::Inspection;
use crate::plan::{HostState, HostStatus};
use crate::planning;
use crate::run::{Member, Run};

impl Run<'_> {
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
            hosts.insert(problem.host.clone(), unreachable_status(problem));
        }
        hosts
    }

    /// `readiness` is `None` if the broker is not running or could not be asked.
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
            version: inspection.package_version.clone().or_else(|| inspection.version.clone()),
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

fn unreachable_status(problem: HostProblem) -> HostStatus {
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
