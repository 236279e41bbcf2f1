//! Tells operators what is wrong: the problems of each broker, and how far consumers are behind.

mod backlog;
mod storage;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use lockgate_auth::Session;
use lockgate_cluster_state::Address;
use lockgate_extensions::{BrokerProblem, ReadPosition};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::timeout;

pub use self::backlog::{BacklogCache, Backlogs};
pub use self::storage::LocalStorage;
use crate::cluster::ClusterServices;
use crate::control::{ClusterControl, ControlError, to_json};
use crate::peers::{PeerApi, PeerQuery, RelayedRequest};

/// A broker that hangs delays the cluster's status by this time.
const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Health {
    /// This broker's problems, which the server keeps up to date.
    pub problems: Mutex<Vec<BrokerProblem>>,
}

impl Health {
    /// Why this broker cannot use its object storage, if so. Any client may see the text, because `/readyz` shows it too.
    pub fn bucket_problem(&self) -> Option<String> {
        self.problems
            .lock()
            .iter()
            .find(|problem| problem.kind == BrokerProblem::BUCKET)
            .map(|problem| problem.message.clone())
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Query {
    Problems,
    /// Asks how long the next record at each of these consumer offsets has waited.
    Backlogs(Vec<ReadPosition>),
}

impl PeerQuery for Query {
    const API: PeerApi = PeerApi::Health;
}

fn own_session() -> Session {
    Session::internal("Broker:health", "broker")
}

/// Collects the problems of all brokers, and answers their queries about this one.
#[derive(Clone, Copy)]
pub struct HealthReports<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) control: &'a dyn ClusterControl,
    pub(crate) health: &'a Health,
    pub(crate) storage: LocalStorage<'a>,
    pub(crate) backlogs: Backlogs<'a>,
}

impl<'a> HealthReports<'a> {
    /// The cluster's status as JSON, with the problems of each broker.
    pub fn cluster_status(self) -> BoxFuture<'a, Result<Bytes, ControlError>> {
        Box::pin(async move {
            let status_json = self.control.status().await.map_err(|error| match self.health.bucket_problem() {
                Some(problem) => {
                    ControlError { reason: format!("the controller is unavailable, and {problem}"), ..error }
                }
                None => error,
            })?;

            // Keep the status as untyped JSON: parsing it into a struct would drop the fields that a newer controller adds.
            let mut status: Value = serde_json::from_slice(&status_json).unwrap_or_default();
            if let Some(Value::Array(brokers)) = status.get_mut("brokers") {
                join_all(brokers.iter_mut().map(|broker| self.add_problems(broker))).await;
            }
            Ok(to_json(&status))
        })
    }

    /// Fills in the field `problems` of one broker's entry in the status.
    async fn add_problems(&self, broker: &mut Value) {
        let problems = match broker["address"].as_str() {
            Some(address) if broker["id"] != self.cluster.membership.id() => {
                let answer = ask_health(self.cluster, address.into(), &Query::Problems, PROBLEMS_TIMEOUT).await;
                answer.unwrap_or_else(|reason| vec![BrokerProblem::new("silent", reason)])
            }
            // The entry is this broker's own. A single broker has no address.
            _ => self.own_problems(),
        };
        broker["problems"] = json!(problems);
    }

    /// The stored list is some seconds old. The storage is checked again, because it decides a command's exit status.
    fn own_problems(&self) -> Vec<BrokerProblem> {
        let mut problems = self.health.problems.lock().clone();
        problems.retain(|problem| !problem.is_storage_failure());
        problems.extend(self.storage.problems());
        problems
    }

    pub(crate) async fn answer(&self, request: RelayedRequest) -> Result<Bytes, String> {
        Ok(match serde_json::from_slice(&request.body).map_err(|error| error.to_string())? {
            Query::Problems => to_json(&*self.health.problems.lock()),
            Query::Backlogs(positions) => to_json(&self.backlogs.own_backlogs(positions).await),
        })
    }
}

/// The error is for people. It names this broker, which may be the one at fault.
async fn ask_health<T: DeserializeOwned>(
    cluster: &ClusterServices,
    peer: Address,
    query: &Query,
    time_limit: Duration,
) -> Result<Vec<T>, String> {
    match timeout(time_limit, cluster.ask_peer(peer, &own_session(), query)).await {
        Ok(answer) => answer.map_err(|error| format!("broker {} could not ask it: {error}", cluster.membership.id())),
        Err(_elapsed) => Err("the broker did not answer in time".to_owned()),
    }
}
