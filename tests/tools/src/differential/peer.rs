//! One of the two compared brokers, and its responses in a scenario.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Error, Result};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, FetchResponse};
use kafka_protocol::protocol::Request;

use kafka_protocol::messages::ShareFetchResponse;

use super::Step;
use super::flatten::{Fields, flatten};
use super::settle::Settling;
use lockgate_harness::arguments::ApiVersion;
use lockgate_harness::batch;
use lockgate_harness::wire::{Connection, Login};

/// The field for a connection that was closed without a response.
pub(super) const CONNECTION: &str = "connection";
/// Times in milliseconds since 1970 are above this, durations below.
const TIMES: i64 = 1_000_000_000_000;

/// One broker in one scenario.
pub struct Peer {
    name: &'static str,
    scenario: &'static str,
    plain: SocketAddr,
    sasl: SocketAddr,
    settling: Settling,
    steps: Vec<Step>,
    asked: BTreeSet<(i16, i16)>,
}

impl Peer {
    pub(super) fn new(name: &'static str, scenario: &'static str, plain: SocketAddr, sasl: SocketAddr) -> Self {
        Self { name, scenario, plain, sasl, settling: Settling::of(plain), steps: Vec::new(), asked: BTreeSet::new() }
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    /// A name that no other scenario uses.
    pub fn own(&self, name: &str) -> String {
        format!("{}-{name}", self.scenario)
    }

    /// A connection as a super user.
    pub fn admin(&self) -> Result<Connection> {
        Connection::plain(self.plain)
    }

    /// A connection before authentication.
    pub fn stranger(&self) -> Result<Connection> {
        Connection::plain(self.sasl)
    }

    /// A connection of a user of the scenario, with SCRAM-SHA-256.
    pub fn user(&self, login: &Login) -> Result<Connection> {
        let mut connection = self.stranger()?;
        connection.authenticate(login)?;
        Ok(connection)
    }

    /// Sends a request, and keeps the response for the comparison.
    pub fn ask<R>(
        &mut self,
        connection: &mut Connection,
        step: &str,
        request: &R,
        version: impl Into<ApiVersion>,
    ) -> Result<R::Response>
    where
        R: Request,
        R::Response: Debug + Clone + 'static,
    {
        let ApiVersion(version) = version.into();
        let response = self.call(connection, request, version).with_context(|| format!("{step} v{version}"))?;
        self.keep(format!("{step} v{version}"), fields_of(&response));
        Ok(response)
    }

    /// Sends a request whose response the scenario checks itself.
    pub fn call<R: Request>(
        &mut self,
        connection: &mut Connection,
        request: &R,
        version: impl Into<ApiVersion>,
    ) -> Result<R::Response> {
        let ApiVersion(version) = version.into();
        self.settling.before(R::KEY)?;
        self.asked.insert((R::KEY, version));
        connection.call(request, version)
    }

    /// Sends a request that may close the connection, which is kept like a response.
    pub fn ask_or_disconnect<R>(
        &mut self,
        connection: &mut Connection,
        step: &str,
        request: &R,
        version: impl Into<ApiVersion>,
    ) -> Result<Option<R::Response>>
    where
        R: Request,
        R::Response: Debug + Clone + 'static,
    {
        let ApiVersion(version) = version.into();
        let (response, fields) = match self.call(connection, request, version) {
            Ok(response) => {
                let fields = fields_of(&response);
                (Some(response), fields)
            }
            Err(error) if is_closed(&error) => (None, Fields::from([(CONNECTION.to_owned(), "closed".to_owned())])),
            Err(error) => return Err(error.context(format!("{step} v{version}"))),
        };
        self.keep(format!("{step} v{version}"), fields);
        Ok(response)
    }

    /// Sends a request as a super user on a new connection, which the request may close.
    pub fn ask_once<R>(&mut self, step: &str, request: &R, version: impl Into<ApiVersion>) -> Result<()>
    where
        R: Request,
        R::Response: Debug + Clone + 'static,
    {
        let ApiVersion(version) = version.into();
        let mut admin = self.admin()?;
        self.ask_or_disconnect(&mut admin, step, request, version).map(drop)
    }

    /// Repeats a request until the response is as expected. Keeps nothing.
    pub fn await_answer<R: Request>(
        &mut self,
        connection: &mut Connection,
        request: &R,
        version: impl Into<ApiVersion>,
        wanted: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response> {
        let ApiVersion(version) = version.into();
        self.settling.before(ApiKey::ApiVersions as i16)?;
        let timeout = Duration::from_secs(30);
        lockgate_harness::until(timeout, "the expected response arrives", || match connection.call(request, version) {
            Ok(response) => wanted(&response).then_some(Ok(response)),
            Err(error) => Some(Err(error)),
        })?
    }

    /// Waits until the broker has applied changes that were made through other connections.
    pub fn settle(&self) -> Result<()> {
        self.settling.settle()
    }

    /// Marks an API version as tested, for requests that the scenario encodes itself.
    pub fn count(&mut self, key: i16, version: impl Into<ApiVersion>) {
        let ApiVersion(version) = version.into();
        self.asked.insert((key, version));
    }

    /// Keeps a result of the scenario itself for the comparison.
    pub fn note(&mut self, step: &str, value: impl Debug) {
        let fields = Fields::from([("value".to_owned(), format!("{value:?}"))]);
        self.keep(step.to_owned(), fields);
    }

    fn keep(&mut self, name: String, fields: Fields) {
        self.steps.push(Step { name, fields });
    }

    /// The steps, and the used versions (API key, version).
    pub(super) fn into_steps(self) -> (Vec<Step>, BTreeSet<(i16, i16)>) {
        (self.steps, self.asked)
    }
}

/// Whether the broker closed the connection. Other errors fail the test.
pub(super) fn is_closed(error: &Error) -> bool {
    let kind = error.root_cause().downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    let closed = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    kind.is_some_and(|kind| closed.contains(&kind))
}

fn fields_of<T: Debug + Clone + 'static>(response: &T) -> Fields {
    let mut response = response.clone();
    if let Some(fetched) = (&mut response as &mut dyn Any).downcast_mut::<FetchResponse>() {
        let partitions = fetched.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        for records in partitions.filter_map(|partition| partition.records.as_mut()) {
            forget_epochs(records);
            renumber_producers(records);
        }
    }
    if let Some(fetched) = (&mut response as &mut dyn Any).downcast_mut::<ShareFetchResponse>() {
        let partitions = fetched.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        for records in partitions.filter_map(|partition| partition.records.as_mut()) {
            summarize(records);
        }
    }
    flatten(&response, &mut placeholder)
}

/// Replaces batches by their offsets, so that a difference shows which ones were sent.
fn summarize(records: &mut Bytes) {
    let (batches, _) = batch::parse(records.clone());
    let summary = batches.iter().map(|batch| {
        format!("{}-{}{}", batch.base_offset, batch.end() - 1, if batch.intact { "" } else { " damaged" })
    });
    *records = summary.collect::<Vec<_>>().join(",").into();
}

/// Removes the leader epoch from each batch: it differs between brokers, and the batch's CRC does not cover it.
fn forget_epochs(records: &mut Bytes) {
    let mut bytes = BytesMut::from(&records[..]);
    let mut at = 0;
    while let Some(head) = bytes.get_mut(at..at + 16) {
        let length = i32::from_be_bytes([head[8], head[9], head[10], head[11]]);
        head[12..16].fill(0);
        let Ok(length) = usize::try_from(length) else { break };
        at += 12 + length;
    }
    *records = bytes.freeze();
}

/// Kafka counts producer ids from 0, and Lockgate from a multiple of this, which it derives from the clock.
pub(crate) const PRODUCER_ID_STEP: i64 = 1024;

/// Gives intact batches Kafka's producer ids, and removes the CRC that covers them.
fn renumber_producers(records: &mut Bytes) {
    let mut bytes = BytesMut::from(&records[..]);
    let mut at = 0;
    for batch in batch::parse(records.clone()).0 {
        let head = &mut bytes[at..];
        if batch.intact && batch.producer_id >= 0 {
            head[17..21].fill(0);
            head[43..51].copy_from_slice(&(batch.producer_id % PRODUCER_ID_STEP).to_be_bytes());
        }
        at += 12 + u32::from_be_bytes([head[8], head[9], head[10], head[11]]) as usize;
    }
    *records = bytes.freeze();
}

/// The placeholder for a value that differs between brokers or runs.
fn placeholder(name: &str, value: &str) -> String {
    let number = value.parse::<i64>().ok();
    let placeholder = match name {
        // Kafka returns neither an empty message nor "NONE", so both count as no message.
        "error_message" | "acknowledge_error_message" if value == "\"\"" || value == "\"NONE\"" => "None",
        // Messages have different texts. Only their presence is compared.
        "error_message" | "acknowledge_error_message" if value.starts_with('"') => "<message>",
        "status_detail" => "<message>",
        "cluster_id" if value != "None" => "<cluster>",
        "host" | "client_host" if value != "\"\"" => "<host>",
        "port" if number != Some(-1) => "<port>",
        "producer_id" if number.is_some_and(|id| id >= 0) => "<producer>",
        // Ids that the broker assigned. Names such as "stranger" stay.
        "member_id" | "leader" if value.len() > 20 => "<member>",
        "endpoint_information_epoch" => "<epoch>",
        "session_id" if number != Some(0) => "<session>",
        "auth_bytes" if value != "b\"\"" => "<bytes>",
        "log_dir" => "<folder>",
        "total_bytes" | "usable_bytes" | "partition_size" => "<bytes>",
        "documentation" if value != "None" => "<text>",
        "finalized_features_epoch" if number != Some(-1) => "<epoch>",
        _ if number.is_some_and(|number| number > TIMES && number != i64::MAX) => "<time>",
        _ if is_uuid(value) => "<uuid>",
        _ => value,
    };
    placeholder.to_owned()
}

fn is_uuid(value: &str) -> bool {
    uuid::Uuid::parse_str(value.trim_matches('"')).is_ok_and(|id| !id.is_nil())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockgate_harness::batch::Batch;

    #[test]
    fn normalized_batch_omits_epochs_only() {
        let batch = |epoch: u8| {
            let mut batch = Batch { timestamp: 1, ..Batch::of(["a", "b"]) }.encode();
            batch[15] = epoch;
            batch
        };
        let forgotten = |batches: &[BytesMut]| {
            let mut records = Bytes::from(batches.concat());
            forget_epochs(&mut records);
            records
        };
        assert_eq!(forgotten(&[batch(1), batch(2)]), forgotten(&[batch(3), batch(4)]));
        assert_ne!(forgotten(&[batch(1)]), forgotten(&[batch(1), batch(1)]));
        assert_eq!(forgotten(&[BytesMut::from(&b"short"[..])]), Bytes::from_static(b"short"));
    }
}
