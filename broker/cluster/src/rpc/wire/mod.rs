//! Encoding and decoding of the protocol between brokers, as defined in `proto/cluster.proto`.
//!
//! Encoding always succeeds. Decoding checks everything: missing fields, sizes and contradictions lead to
//! [`MalformedMessage`].
//!
//! The helpers at the end of this file each check and convert one field. Their argument `field` names it in the error.

mod balancer;
mod catalog;
mod journal;
mod message;
mod moves;
mod quotas;
mod relayed;
mod schemas;
mod share;
mod transactions;
mod view;
mod watermarks;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod transaction_tests;

use std::sync::Arc;

use bytes::Bytes;
use lockgate_cluster_state::{Address, BrokerId, Incarnation, Message};
use lockgate_common::limits;
use lockgate_coordinator::txn;
use prost::Message as _;
use thiserror::Error;
use tonic::Status;
use uuid::Uuid;

pub(super) use catalog::{UpdateAssembler, outcome, parts};
pub use journal::JournalMembership;
pub(super) use quotas::{parts as quota_parts, usages, usages_request};
pub(super) use transactions::missing_partitions;
pub(super) use watermarks::{watermarks, watermarks_request, watermarks_response, watermarks_wanted};

/// Generated from `proto/cluster.proto`.
pub(super) mod proto {
    #![allow(missing_docs, unreachable_pub, clippy::all)]
    tonic::include_proto!("lockgate.cluster.v1");
}

/// The protocol version that requests name. It will not be raised again: brokers ignore unknown fields, and a new
/// request that all brokers have to understand is sent only once the cluster has a [format](lockgate_common::format)
/// that includes it.
pub(super) const PROTOCOL: u32 = 1;

/// The version in requests about journals. Heartbeats and views name it to say that journals are allowed.
pub(super) const JOURNAL_PROTOCOL: u32 = 2;

fn protocol_version(with_journals: bool) -> u32 {
    if with_journals { JOURNAL_PROTOCOL } else { PROTOCOL }
}

fn format_number(field: &'static str, number: u32) -> Result<u8, MalformedMessage> {
    u8::try_from(number).map_err(|_| MalformedMessage::new(field, "is not a valid format"))
}

/// A field that is missing or invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{field} {fault}")]
pub(super) struct MalformedMessage {
    field: &'static str,
    fault: &'static str,
}

impl MalformedMessage {
    fn new(field: &'static str, fault: &'static str) -> Self {
        Self { field, fault }
    }
}

/// Conversion between a type and its protobuf message.
pub(super) trait WireFormat: Sized {
    type Proto;
    fn encode(&self) -> Self::Proto;
    fn decode(proto: Self::Proto) -> Result<Self, MalformedMessage>;
}

/// Encodes a one-way message, such as a heartbeat, as a `Tell` request. `None` if it exceeds the receiver's size limit.
pub(super) fn encode_tell(from: &Address, message: &Message) -> Option<proto::TellRequest> {
    let body = message.encode().encode_to_vec();
    if body.len() > limits::PEER_STATUS_BYTES {
        return None;
    }
    Some(proto::TellRequest { version: PROTOCOL, from: from.to_string(), body: body.into() })
}

/// Returns the sender's address and its message.
pub(super) fn decode_tell(request: proto::TellRequest) -> Result<(Address, Message), Status> {
    check_version(request.version)?;
    if request.body.len() > limits::PEER_STATUS_BYTES {
        return Err(refusal(MalformedMessage::new("body", "is too large")));
    }

    let from = address("from", request.from).map_err(refusal)?;
    let body = proto::Body::decode(request.body).map_err(|error| refuse(format!("body: {error}")))?;
    Ok((from, Message::decode(body).map_err(refusal)?))
}

/// Refuses requests of unknown protocol versions.
pub(super) fn check_version(version: u32) -> Result<(), Status> {
    if (PROTOCOL..=JOURNAL_PROTOCOL).contains(&version) {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "unsupported version {version} of the protocol between brokers: this broker supports {PROTOCOL} to \
         {JOURNAL_PROTOCOL}; upgrade all brokers to compatible releases"
    )))
}

/// The status with which a malformed request is refused.
pub(super) fn refusal(malformed: MalformedMessage) -> Status {
    refuse(malformed.to_string())
}

fn refuse(reason: String) -> Status {
    Status::invalid_argument(format!("invalid message between brokers: {reason}"))
}

fn present<T>(field: &'static str, value: Option<T>) -> Result<T, MalformedMessage> {
    value.ok_or(MalformedMessage::new(field, "is missing"))
}

fn text(field: &'static str, value: String, limit: usize) -> Result<Arc<str>, MalformedMessage> {
    if value.len() > limit {
        return Err(MalformedMessage::new(field, "is too long"));
    }
    Ok(value.into())
}

/// Checks a topic's name, a group id or a transactional id.
fn non_empty_name(field: &'static str, value: String) -> Result<Arc<str>, MalformedMessage> {
    if value.is_empty() {
        return Err(MalformedMessage::new(field, "is empty"));
    }
    text(field, value, txn::limits::MAX_NAME_BYTES)
}

/// Checks a name in a broker's description, such as its zone or a listener's host. It may be empty.
fn name(field: &'static str, value: String) -> Result<Arc<str>, MalformedMessage> {
    text(field, value, limits::PEER_NAME_BYTES)
}

/// Checks an address of the form `host:port`.
pub(super) fn address(field: &'static str, value: String) -> Result<Address, MalformedMessage> {
    if !is_host_and_port(&value) {
        return Err(MalformedMessage::new(field, "is not a valid address (host:port)"));
    }
    text(field, value, limits::PEER_ADDRESS_BYTES)
}

fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let is_valid_host = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

fn uuid(field: &'static str, value: &Bytes) -> Result<Uuid, MalformedMessage> {
    Uuid::from_slice(value).map_err(|_| MalformedMessage::new(field, "is not 16 bytes"))
}

fn uuid_bytes(value: Uuid) -> Bytes {
    Bytes::copy_from_slice(value.as_bytes())
}

pub(super) fn incarnation(field: &'static str, value: &Bytes) -> Result<Incarnation, MalformedMessage> {
    uuid(field, value).map(Incarnation)
}

fn broker_id(field: &'static str, value: u32) -> Result<BrokerId, MalformedMessage> {
    BrokerId::try_from(value).map_err(|_| MalformedMessage::new(field, "is not a valid broker id"))
}

fn optional_broker_id(field: &'static str, value: Option<u32>) -> Result<Option<BrokerId>, MalformedMessage> {
    value.map(|value| broker_id(field, value)).transpose()
}

/// Encodes a broker's id. Ids are never negative; a negative one would become a number that the receiver refuses.
fn broker_id_bits(id: BrokerId) -> u32 {
    id.cast_unsigned()
}

/// Decodes each entry of a list that may have up to `limit` entries.
fn list<T, C>(
    field: &'static str,
    values: Vec<T>,
    limit: usize,
    decode: impl Fn(T) -> Result<C::Item, MalformedMessage>,
) -> Result<C, MalformedMessage>
where
    C: IntoIterator + FromIterator<C::Item>,
{
    if values.len() > limit {
        return Err(MalformedMessage::new(field, "has too many entries"));
    }
    values.into_iter().map(decode).collect()
}
