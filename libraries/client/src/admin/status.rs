//! Requests that only Lockgate has: the status of a cluster's brokers and shards, draining a broker, and other commands for the
//! cluster.
//!
//! Each request is sent in a tagged field of one of Kafka's requests, DescribeCluster or ElectLeaders. The tag says which
//! request it is. The answer is always in the response's field `ANSWER_TAG`. Other brokers ignore unknown tags, so a response
//! without that field means that the request is not supported.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{DescribeClusterRequest, ElectLeadersRequest};
use lockgate_extensions::{
    AcceptGapsRequest, AcceptedGap, CONSOLE_TAG, ClusterStatus, Command, DismissLossRequest, FORGET_TAG,
    FinalizeRequest, JournalLoss, LOCKGATE_TAG, REBALANCE_TAG, REGISTRY_TAG, RELAY_TAG, RebalancePlan,
    RebalanceRequest,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::{Admin, Api, RawResponse};
use crate::connection::AnyRequest;
use crate::error::{Error, Result, check_code};

const ANSWER_TAG: i32 = LOCKGATE_TAG;

const DESCRIBE: Api = Api::repeatable("the cluster's status", 0..=0);
/// Draining twice is the same as draining once.
const DRAIN: Api = Api::repeatable("draining a broker", 2..=2);
const FORGET: Api = Api::repeatable("declaring a broker lost", 2..=2);
/// A second request is refused while the moves of the first one run.
const REBALANCE: Api = Api::repeatable("rebalancing", 2..=2);

impl Admin {
    pub async fn cluster_status(&self) -> Result<ClusterStatus> {
        let status = self.send_query(DESCRIBE, LOCKGATE_TAG, Bytes::new()).await?;
        self.decode_json(DESCRIBE, &status).await
    }

    /// Makes a broker hand over its shards and accept none afterwards, or accept shards again if `drain` is false. Returns when the
    /// broker has accepted the command, before the shards have moved.
    pub async fn drain_broker(&self, broker: i32, drain: bool) -> Result<()> {
        // The field is the broker's id, followed by one byte: 1 to drain, 0 to accept shards again.
        let mut field = broker.to_be_bytes().to_vec();
        field.push(u8::from(drain));
        self.send_in_elect_leaders(DRAIN, LOCKGATE_TAG, field.into()).await?;
        Ok(())
    }

    /// Declares an unreachable broker lost, along with its copies of journals.
    pub async fn forget_broker(&self, address: &str) -> Result<()> {
        self.send_in_elect_leaders(FORGET, FORGET_TAG, address.to_owned().into()).await?;
        Ok(())
    }

    /// Removes the lost journals from the cluster's status, and returns them.
    pub async fn dismiss_journal_losses(&self) -> Result<Vec<JournalLoss>> {
        self.command(Api::repeatable("dismissing lost journals", 0..=1), &DismissLossRequest {}).await
    }

    /// Gives up the records of a topic's missing segments on a single broker, and returns their offsets.
    pub async fn accept_gaps(&self, topic: &str) -> Result<Vec<AcceptedGap>> {
        self.command(Api::not_repeatable("accepting gaps", 0..=1), &AcceptGapsRequest { topic: topic.to_owned() }).await
    }

    /// Lets the cluster switch on the new features of the brokers' release. Returns the names of those that were held back.
    pub async fn finalize_upgrade(&self) -> Result<Vec<String>> {
        self.command(Api::repeatable("finalizing an upgrade", 0..=1), &FinalizeRequest {}).await
    }

    /// Has the controller plan moves of partitions, and start them unless it is a dry run. Returns before they have finished.
    /// The error is transient while the cluster is not settled.
    pub async fn rebalance(&self, dry_run: bool) -> Result<RebalancePlan> {
        let field = serde_json::json!(RebalanceRequest { dry_run }).to_string();
        let plan = self.send_in_elect_leaders(REBALANCE, REBALANCE_TAG, field.into()).await?;
        self.decode_json(REBALANCE, &plan).await
    }

    /// Sends `field` as a tagged field of an ElectLeaders request that names no partition. Returns the tagged field of the
    /// response. The caller needs the same permission as for a real election.
    pub(super) async fn send_in_elect_leaders(&self, api: Api, tag: i32, field: Bytes) -> Result<Bytes> {
        // The default request has an empty list of partitions, so Kafka elects no leader. A null list would mean all.
        let request = ElectLeadersRequest::default().with_timeout_ms(0).with_unknown_tagged_field(tag, field);
        let mut response = self.call(api, &request).await?;

        // The field holds the answer after a success, and the message after an error.
        let response_field = response.unknown_tagged_fields.remove(&ANSWER_TAG);
        let message_if_error = response_field.as_ref().map(|text| String::from_utf8_lossy(text).into_owned().into());
        check_code(response.error_code, message_if_error)?;
        self.require_field(api, response_field).await
    }

    /// Sends a request to one broker of a Lockgate cluster. It is wrapped in DescribeCluster, and the bootstrap server forwards it.
    pub(super) async fn call_relayed(&self, broker: i32, api: Api, request: &dyn AnyRequest) -> Result<RawResponse> {
        let connection = self.connection().await?;
        let version = api.version_for(request.api_key(), &connection)?;

        let mut field = BytesMut::new();
        field.put_i32(broker);
        field.put_i16(request.api_key());
        field.put_i16(version);
        request
            .encode_body(&mut field, version)
            .map_err(|error| Error::Settings(format!("The request {} cannot be sent: {error}.", api.name_in_errors)))?;

        // The outer DescribeCluster has its own versions, but takes its name and its retry rule from the inner request.
        let carrier = Api { versions: DESCRIBE.versions, ..api };
        let body = self.send_query(carrier, RELAY_TAG, field.freeze()).await?;
        Ok(RawResponse { connection, version, body })
    }

    /// Sends `field` as a tagged field of a DescribeCluster request. Returns the tagged field of the response.
    pub(super) async fn send_query(&self, api: Api, tag: i32, field: Bytes) -> Result<Bytes> {
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, field);
        let mut response = self.call(api, &request).await?;
        check_code(response.error_code, response.error_message)?;
        self.require_field(api, response.unknown_tagged_fields.remove(&ANSWER_TAG)).await
    }

    /// Sends a command as JSON in DescribeCluster, and decodes the JSON of the answer.
    pub(super) async fn command<C: Command>(&self, api: Api, command: &C) -> Result<C::Response> {
        let response = self.send_query(api, C::TAG, serde_json::json!(command).to_string().into()).await?;
        self.decode_json(api, &response).await
    }

    /// Sends a request to the broker's console.
    pub async fn query_console<T: DeserializeOwned>(&self, request: &impl Serialize) -> Result<T> {
        const CONSOLE: Api = Api::not_repeatable("for the console", 0..=1);
        let response = self.send_query(CONSOLE, CONSOLE_TAG, serde_json::json!(request).to_string().into()).await?;
        self.decode_json(CONSOLE, &response).await
    }

    /// Sends a request to the broker's schema registry. A repetition has no further effect.
    pub(crate) async fn query_registry(&self, request: Bytes) -> Result<Bytes> {
        self.send_query(Api::repeatable("for the schema registry", 0..=1), REGISTRY_TAG, request).await
    }

    /// Fails if the response lacks the tagged field, which means that the broker does not support the request.
    async fn require_field(&self, api: Api, field: Option<Bytes>) -> Result<Bytes> {
        match field {
            Some(field) => Ok(field),
            None => {
                let server = self.connection().await?.server().to_owned();
                Err(Error::Unsupported { what: api.name_in_errors.to_owned(), server })
            }
        }
    }

    /// Decodes the JSON of an answer. It is async only because an error needs the connection, to name the server.
    pub(super) async fn decode_json<T: DeserializeOwned>(&self, api: Api, json: &[u8]) -> Result<T> {
        match serde_json::from_slice(json) {
            Ok(value) => Ok(value),
            Err(error) => {
                let server = self.connection().await?.server().to_owned();
                Err(Error::Answer { what: api.name_in_errors.to_owned(), server, reason: error.to_string() })
            }
        }
    }
}
