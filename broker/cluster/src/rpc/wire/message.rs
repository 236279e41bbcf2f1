//! Encoding of [`Message`]: the heartbeats, answers and election messages of the cluster's state machine.

use lockgate_cluster_state::{
    Action, Address, Answer, Claim, ControllerRef, Heartbeat, Identity, ListenerAddress, Message, Order, OrderId,
    RegistrationState, View,
};
use lockgate_common::{limits, previous_release};

use super::{
    JOURNAL_PROTOCOL, MalformedMessage, WireFormat, address, broker_id, broker_id_bits, format_number, incarnation,
    list, name, optional_broker_id, present, proto, protocol_version, text, uuid_bytes,
};
use proto::body::Message as RequestKind;

impl WireFormat for Message {
    type Proto = proto::Body;

    fn encode(&self) -> proto::Body {
        let kind = match self {
            Self::Heartbeat(heartbeat) => RequestKind::Heartbeat(heartbeat.encode()),
            Self::Answer(answer) => RequestKind::Answer(answer.encode()),
            Self::Newest(controller) => {
                RequestKind::Newest(proto::Newest { controller: controller.as_ref().map(WireFormat::encode) })
            }
            Self::Ask { round, controller } => RequestKind::Ask(proto::Ask { round: *round, controller: *controller }),
            Self::Heard { round, heard, newest } => {
                let newest = newest.as_ref().map(WireFormat::encode);
                RequestKind::Heard(proto::Heard { round: *round, heard: *heard, newest })
            }
            Self::Resign { controller } => RequestKind::Resign(proto::Resign { controller: *controller }),
        };
        proto::Body { message: Some(kind) }
    }

    fn decode(body: proto::Body) -> Result<Self, MalformedMessage> {
        Ok(match present("message", body.message)? {
            RequestKind::Heartbeat(heartbeat) => Self::Heartbeat(Box::new(Heartbeat::decode(heartbeat)?)),
            RequestKind::Answer(answer) => Self::Answer(Box::new(Answer::decode(answer)?)),
            RequestKind::Newest(newest) => Self::Newest(newest.controller.map(ControllerRef::decode).transpose()?),
            RequestKind::Ask(ask) => Self::Ask { round: ask.round, controller: ask.controller },
            RequestKind::Heard(heard) => Self::Heard {
                round: heard.round,
                heard: heard.heard,
                newest: heard.newest.map(ControllerRef::decode).transpose()?,
            },
            RequestKind::Resign(resign) => Self::Resign { controller: resign.controller },
        })
    }
}

impl WireFormat for ControllerRef {
    type Proto = proto::ControllerRef;

    fn encode(&self) -> proto::ControllerRef {
        proto::ControllerRef {
            epoch: self.epoch,
            id: self.id.map(broker_id_bits),
            incarnation: uuid_bytes(self.incarnation.0),
            address: self.address.to_string(),
        }
    }

    fn decode(proto: proto::ControllerRef) -> Result<Self, MalformedMessage> {
        Ok(Self {
            epoch: proto.epoch,
            id: optional_broker_id("controller.id", proto.id)?,
            incarnation: incarnation("controller.incarnation", &proto.incarnation)?,
            address: address("controller.address", proto.address)?,
        })
    }
}

impl WireFormat for ListenerAddress {
    type Proto = proto::ListenerAddress;

    fn encode(&self) -> proto::ListenerAddress {
        proto::ListenerAddress { name: self.name.to_string(), host: self.host.to_string(), port: self.port.into() }
    }

    fn decode(proto: proto::ListenerAddress) -> Result<Self, MalformedMessage> {
        Ok(Self {
            name: name("listener.name", proto.name)?,
            host: name("listener.host", proto.host)?,
            port: u16::try_from(proto.port)
                .map_err(|_| MalformedMessage::new("listener.port", "is not a valid port"))?,
        })
    }
}

fn encode_versions(broker: &Identity) -> proto::Versions {
    let range = proto::VersionRange { min: previous_release::LOWEST_VERSION, max: previous_release::HIGHEST_VERSION };
    proto::Versions {
        format: Some(broker.newest_format.into()),
        wanted_protocol: protocol_version(broker.allows_journals),
        protocol: Some(range),
        catalog: Some(range),
        wanted_catalog: previous_release::HIGHEST_VERSION,
        supported_flags: previous_release::feature_flags(broker.newest_format),
    }
}

impl WireFormat for Identity {
    type Proto = proto::Identity;

    fn encode(&self) -> proto::Identity {
        proto::Identity {
            incarnation: uuid_bytes(self.incarnation.0),
            address: self.address.to_string(),
            listeners: self.listeners.iter().map(WireFormat::encode).collect(),
            zone: self.zone.to_string(),
            machine: self.machine.to_string(),
            configured_id: self.configured_id.map(broker_id_bits),
            versions: Some(encode_versions(self)),
            release: self.release.to_string(),
            revision: self.revision.as_deref().map(str::to_owned),
            metrics: encode_metrics(&self.metrics),
            started_ms: self.started_ms,
        }
    }

    fn decode(proto: proto::Identity) -> Result<Self, MalformedMessage> {
        let listeners: Vec<_> =
            list("broker.listeners", proto.listeners, limits::PEER_LISTENERS, ListenerAddress::decode)?;
        let versions = present("broker.versions", proto.versions)?;
        let newest_format = versions.format.unwrap_or(previous_release::FORMAT.into());
        Ok(Self {
            incarnation: incarnation("broker.incarnation", &proto.incarnation)?,
            address: address("broker.address", proto.address)?,
            listeners: listeners.into(),
            zone: name("broker.zone", proto.zone)?,
            machine: name("broker.machine", proto.machine)?,
            configured_id: optional_broker_id("broker.configured_id", proto.configured_id)?,
            newest_format: format_number("broker.versions.format", newest_format)?,
            allows_journals: versions.wanted_protocol == JOURNAL_PROTOCOL,
            release: name("broker.release", proto.release)?,
            revision: proto.revision.map(|revision| name("broker.revision", revision)).transpose()?,
            metrics: decode_metrics("broker.metrics", proto.metrics)?,
            started_ms: proto.started_ms,
        })
    }
}

/// Encodes the address at which other machines read a broker's metrics. If there is none, the text is empty.
pub(super) fn encode_metrics(metrics: &Option<Address>) -> String {
    metrics.as_deref().unwrap_or_default().to_owned()
}

pub(super) fn decode_metrics(field: &'static str, metrics: String) -> Result<Option<Address>, MalformedMessage> {
    if metrics.is_empty() { Ok(None) } else { address(field, metrics).map(Some) }
}

impl WireFormat for OrderId {
    type Proto = proto::OrderId;

    fn encode(&self) -> proto::OrderId {
        proto::OrderId { controller: self.controller, number: self.number }
    }

    fn decode(proto: proto::OrderId) -> Result<Self, MalformedMessage> {
        Ok(Self { controller: proto.controller, number: proto.number })
    }
}

impl WireFormat for Claim {
    type Proto = proto::Claim;

    fn encode(&self) -> proto::Claim {
        let Self { shard, epoch, active, undurable_ms, journal_copies } = *self;
        proto::Claim { shard, epoch, active, undurable_ms, journal_copies }
    }

    fn decode(proto: proto::Claim) -> Result<Self, MalformedMessage> {
        let proto::Claim { shard, epoch, active, undurable_ms, journal_copies } = proto;
        Ok(Self { shard, epoch, active, undurable_ms, journal_copies })
    }
}

impl WireFormat for Heartbeat {
    type Proto = proto::Heartbeat;

    fn encode(&self) -> proto::Heartbeat {
        proto::Heartbeat {
            broker: Some(self.broker.encode()),
            id: self.id.map(broker_id_bits),
            sequence: self.sequence,
            heard: self.heard,
            controller: self.controller,
            wall_ms: self.wall_ms,
            clock_trusted: self.clock_trusted,
            draining: self.draining,
            leaving: self.leaving,
            catalog_version: self.catalog_version,
            format: self.format.into(),
            active_flags: previous_release::feature_flags(self.format),
            shards: self.shards.iter().map(WireFormat::encode).collect(),
            shard_lease_ms: Some(self.shard_lease_ms),
            opening: self.opening.clone(),
            failed_orders: self
                .failed_orders
                .iter()
                .map(|(shard, order)| proto::FailedOrder { shard: *shard, order: Some(order.encode()) })
                .collect(),
        }
    }

    fn decode(proto: proto::Heartbeat) -> Result<Self, MalformedMessage> {
        Ok(Self {
            broker: Identity::decode(present("broker", proto.broker)?)?,
            id: optional_broker_id("id", proto.id)?,
            sequence: proto.sequence,
            heard: proto.heard,
            controller: proto.controller,
            wall_ms: proto.wall_ms,
            clock_trusted: proto.clock_trusted,
            draining: proto.draining,
            leaving: proto.leaving,
            catalog_version: proto.catalog_version,
            format: format_number("format", proto.format)?,
            shards: list("shards", proto.shards, limits::PEER_SHARDS, Claim::decode)?,
            shard_lease_ms: present("shard_lease_ms", proto.shard_lease_ms)?,
            opening: list("opening", proto.opening, limits::PEER_SHARDS, Ok)?,
            failed_orders: list("failed_orders", proto.failed_orders, limits::PEER_SHARDS, |failed| {
                let order = present("failed_orders.order", failed.order)?;
                Ok((failed.shard, OrderId::decode(order)?))
            })?,
        })
    }
}

impl WireFormat for Order {
    type Proto = proto::Order;

    fn encode(&self) -> proto::Order {
        let action = match self.action {
            Action::Own { expected, settle_ms } => proto::order::Action::Own(proto::Own { expected, settle_ms }),
            Action::Release { epoch } => proto::order::Action::Release(proto::Release { epoch }),
        };
        proto::Order { id: Some(self.id.encode()), shard: self.shard, action: Some(action) }
    }

    fn decode(proto: proto::Order) -> Result<Self, MalformedMessage> {
        let action = match present("orders.action", proto.action)? {
            proto::order::Action::Own(own) => Action::Own { expected: own.expected, settle_ms: own.settle_ms },
            proto::order::Action::Release(release) => Action::Release { epoch: release.epoch },
        };
        Ok(Self { id: OrderId::decode(present("orders.id", proto.id)?)?, shard: proto.shard, action })
    }
}

impl WireFormat for RegistrationState {
    type Proto = proto::RegistrationState;

    fn encode(&self) -> proto::RegistrationState {
        use proto::registration_state::{State, Waiting};
        let state = match self {
            Self::Registered(id) => State::Registered(broker_id_bits(*id)),
            Self::Waiting => State::Waiting(Waiting {}),
            Self::Refused(reason) => State::Refused(reason.to_string()),
        };
        proto::RegistrationState { state: Some(state) }
    }

    fn decode(proto: proto::RegistrationState) -> Result<Self, MalformedMessage> {
        use proto::registration_state::State;
        Ok(match present("registration", proto.state)? {
            State::Registered(id) => Self::Registered(broker_id("registration.registered", id)?),
            State::Waiting(_) => Self::Waiting,
            State::Refused(reason) => Self::Refused(text("registration.refused", reason, limits::PEER_TEXT_BYTES)?),
        })
    }
}

impl WireFormat for Answer {
    type Proto = proto::Answer;

    fn encode(&self) -> proto::Answer {
        proto::Answer {
            controller: Some(self.controller.encode()),
            to: uuid_bytes(self.to.0),
            sequence: self.sequence,
            proof_offset_ms: self.proof_offset_ms,
            catalog_offset_ms: self.catalog_offset_ms,
            registration: Some(self.registration.encode()),
            granted: self.granted.iter().map(|&(shard, epoch)| proto::Grant { shard, epoch }).collect(),
            orders: self.orders.iter().map(WireFormat::encode).collect(),
            view: Some(self.view.encode()),
            cluster_ms: self.cluster_ms,
        }
    }

    fn decode(proto: proto::Answer) -> Result<Self, MalformedMessage> {
        Ok(Self {
            controller: ControllerRef::decode(present("controller", proto.controller)?)?,
            to: incarnation("to", &proto.to)?,
            sequence: proto.sequence,
            proof_offset_ms: proto.proof_offset_ms,
            catalog_offset_ms: proto.catalog_offset_ms,
            registration: RegistrationState::decode(present("registration", proto.registration)?)?,
            granted: list("granted", proto.granted, limits::PEER_SHARDS, |grant| Ok((grant.shard, grant.epoch)))?,
            orders: list("orders", proto.orders, limits::PEER_SHARDS, Order::decode)?,
            view: View::decode(present("view", proto.view)?)?.into(),
            cluster_ms: proto.cluster_ms,
        })
    }
}
