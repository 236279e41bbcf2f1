//! Encoding of clients' requests that are forwarded to another broker.

use lockgate_auth::{Principal, Session};
use lockgate_common::limits;
use lockgate_service::RelayedRequest;

use super::{MalformedMessage, PROTOCOL, WireFormat, proto, text};

impl WireFormat for RelayedRequest {
    type Proto = proto::AnswerClientRequest;

    fn encode(&self) -> proto::AnswerClientRequest {
        proto::AnswerClientRequest {
            version: PROTOCOL,
            principal: self.session.principal.as_str().to_owned(),
            host: self.session.host.to_string(),
            listener: self.session.listener.to_string(),
            api_key: self.api_key.into(),
            api_version: self.version.into(),
            body: self.body.clone(),
        }
    }

    fn decode(request: proto::AnswerClientRequest) -> Result<Self, MalformedMessage> {
        let host = request.host.parse().map_err(|_| MalformedMessage::new("host", "is not a valid IP address"))?;
        let number =
            |field, value: i32| i16::try_from(value).map_err(|_| MalformedMessage::new(field, "is out of range"));
        Ok(Self {
            session: Session {
                principal: Principal::parse(&text("principal", request.principal, limits::PEER_TEXT_BYTES)?),
                host,
                listener: text("listener", request.listener, limits::PEER_NAME_BYTES)?,
            },
            api_key: number("api_key", request.api_key)?,
            version: number("api_version", request.api_version)?,
            body: request.body,
        })
    }
}
