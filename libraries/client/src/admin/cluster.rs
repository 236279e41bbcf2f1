//! The cluster's id, brokers, controller and enabled features, and requests that go to every broker.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use kafka_protocol::protocol::Request;
use serde::Serialize;

use super::client::{Admin, Api, BrokerAddress};
use super::routing::COORDINATOR_PAUSE;
use super::topics::{METADATA, metadata_request};
use crate::ErrorCode;
use crate::error::{Error, Result, check_code, error_code};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cluster {
    pub cluster_id: String,
    /// -1 when the cluster has none at the moment.
    pub controller_id: i32,
    /// The brokers, sorted by id.
    pub brokers: Vec<Broker>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Broker {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

/// The feature that identifies Lockgate: every Lockgate cluster reports it, and no other cluster does.
const LOCKGATE_FEATURE: &str = "lockgate.version";

pub(super) const DESCRIBE: Api = Api::repeatable("DescribeCluster", 0..=2);

impl Admin {
    pub async fn describe_cluster(&self) -> Result<Cluster> {
        let response = self.call(DESCRIBE, &DescribeClusterRequest::default()).await?;
        check_code(response.error_code, response.error_message)?;

        let brokers = response.brokers.into_iter().map(|broker| Broker {
            id: broker.broker_id.0,
            host: broker.host.to_string(),
            port: broker.port,
            rack: broker.rack.as_deref().map(str::to_owned),
        });
        let mut brokers: Vec<Broker> = brokers.collect();
        brokers.sort_by_key(|broker| broker.id);

        let cluster_id = response.cluster_id.to_string();
        Ok(Cluster { cluster_id, controller_id: response.controller_id.0, brokers })
    }

    /// Lists the brokers as targets for [`Self::call_one_of_all`], where `None` means the bootstrap server. A cluster with
    /// only one broker gives `[None]`: that broker is the bootstrap server, so its advertised address is not needed.
    pub(super) async fn all_brokers(&self) -> Result<Vec<Option<BrokerAddress>>> {
        let request_without_topics = metadata_request(Some(&[]));
        let metadata = self.call(METADATA, &request_without_topics).await?;
        if metadata.brokers.len() <= 1 {
            return Ok(vec![None]);
        }

        let addresses =
            metadata.brokers.iter().map(|broker| Some(BrokerAddress::new(broker.node_id.0, &broker.host, broker.port)));
        Ok(addresses.collect())
    }

    /// Sends a request to one of [`Self::all_brokers`]: to `broker`, or to the bootstrap server for `None`.
    pub(super) async fn call_one_of_all<R: Request + Sync>(
        &self,
        broker: Option<&BrokerAddress>,
        api: Api,
        request: &R,
    ) -> Result<R::Response> {
        match broker {
            Some(broker) => self.call_broker(broker, api, request).await,
            None => self.call(api, request).await,
        }
    }

    /// Sends a request to all brokers at once, for APIs that a broker answers only for itself. A broker that is loading a
    /// coordinator is asked again until the request timeout. Any other error fails the whole call.
    pub(super) async fn call_all_brokers<R: Request + Sync>(
        &self,
        api: Api,
        request: &R,
        error_code_of: fn(&R::Response) -> i16,
    ) -> Result<Vec<R::Response>> {
        let brokers = self.all_brokers().await?;
        let deadline = Instant::now() + self.profile().request_timeout;

        let mut requests = Vec::new();
        for broker in &brokers {
            requests.push(self.call_once_loaded(broker.as_ref(), api, request, error_code_of, deadline));
        }
        join_all(requests).await.into_iter().collect()
    }

    /// Like [`Self::call_all_brokers`], but does not wait for brokers that fail or are loading. Also returns the id and the
    /// error of each of those. For a single broker, the id is `None`.
    pub(super) async fn call_available_brokers<R: Request + Sync>(
        &self,
        api: Api,
        request: &R,
        error_code_of: fn(&R::Response) -> i16,
    ) -> Result<(Vec<R::Response>, Vec<(Option<i32>, Error)>)> {
        let brokers = self.all_brokers().await?;
        let mut requests = Vec::new();
        for broker in &brokers {
            requests.push(self.call_one_of_all(broker.as_ref(), api, request));
        }
        let results = join_all(requests).await;

        let mut responses = Vec::new();
        let mut errors = Vec::new();
        for (broker, result) in brokers.iter().zip(results) {
            let broker_id = broker.as_ref().map(|broker| broker.id);
            match result {
                Ok(response) => {
                    if let Err(error) = check_code(error_code_of(&response), None) {
                        errors.push((broker_id, error));
                    }
                    // Keep the response even after an error: a broker that is still loading some groups lists the others.
                    responses.push(response);
                }
                Err(error) => errors.push((broker_id, error)),
            }
        }
        Ok((responses, errors))
    }

    async fn call_once_loaded<R: Request + Sync>(
        &self,
        broker: Option<&BrokerAddress>,
        api: Api,
        request: &R,
        error_code_of: fn(&R::Response) -> i16,
        deadline: Instant,
    ) -> Result<R::Response> {
        loop {
            let response = self.call_one_of_all(broker, api, request).await?;
            let code = error_code_of(&response);
            if error_code(code) != ErrorCode::CoordinatorLoadInProgress || Instant::now() >= deadline {
                check_code(code, None)?;
                return Ok(response);
            }
            tokio::time::sleep(COORDINATOR_PAUSE).await;
        }
    }

    /// The level of each feature that the cluster has switched on, by name, as it was when the connection was opened. Brokers before
    /// Kafka 2.4 report none.
    pub async fn features(&self) -> Result<BTreeMap<String, i16>> {
        Ok(self.connection().await?.features().clone())
    }

    /// Whether the cluster reports [`LOCKGATE_FEATURE`].
    pub async fn is_lockgate(&self) -> Result<bool> {
        Ok(self.connection().await?.features().get(LOCKGATE_FEATURE).is_some_and(|level| *level >= 1))
    }
}
