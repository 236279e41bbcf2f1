//! Encoding of clients' requests that are forwarded to another broker.

use lockgate_auth::limits::MAX_TOKEN_GROUPS;
use lockgate_auth::{Principal, Session};
use lockgate_common::limits;
use lockgate_services::peers::RelayedRequest;

use super::{MalformedMessage, PROTOCOL, WireFormat, proto, text};

impl WireFormat for RelayedRequest {
    type Proto = proto::AnswerClientRequest;

    fn encode(&self) -> proto::AnswerClientRequest {
        proto::AnswerClientRequest {
            version: PROTOCOL,
            principal: self.session.principal.as_str().to_owned(),
            groups: self.session.principal.groups().iter().map(ToString::to_string).collect(),
            host: self.session.host.to_string(),
            listener: self.session.listener.to_string(),
            api_key: self.api_key.into(),
            api_version: self.version.into(),
            body: self.body.clone(),
        }
    }

    fn decode(request: proto::AnswerClientRequest) -> Result<Self, MalformedMessage> {
        let host = request.host.parse().map_err(|_| MalformedMessage::new("host", "is not a valid IP address"))?;
        if request.groups.len() > MAX_TOKEN_GROUPS {
            return Err(MalformedMessage::new("groups", "has too many entries"));
        }

        let principal = text("principal", request.principal, limits::PEER_TEXT_BYTES)?;
        let principal = Principal::parse(&principal).with_groups(request.groups);
        let listener = text("listener", request.listener, limits::PEER_NAME_BYTES)?;
        Ok(Self {
            session: Session { principal, host, listener },
            api_key: number("api_key", request.api_key)?,
            version: number("api_version", request.api_version)?,
            body: request.body,
        })
    }
}

fn number(field: &'static str, value: i32) -> Result<i16, MalformedMessage> {
    i16::try_from(value).map_err(|_| MalformedMessage::new(field, "is out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relayed_request_keeps_a_limited_number_of_groups() {
        let principal = Principal::user("alice").with_groups((0..MAX_TOKEN_GROUPS).map(|at| format!("Group:{at}")));
        let session = Session { principal: principal.clone(), host: [10, 0, 0, 1].into(), listener: "clients".into() };
        let mut sent = RelayedRequest { session, api_key: 16, version: 5, body: Default::default() }.encode();
        let received = RelayedRequest::decode(sent.clone()).expect("valid");
        assert_eq!(received.session.principal.groups(), principal.groups());
        sent.groups.push("Group:more".to_owned());
        assert!(RelayedRequest::decode(sent).is_err());
    }
}
