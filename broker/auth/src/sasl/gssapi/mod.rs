//! SASL/GSSAPI with Kerberos (RFC 4752).
//!
//! 1. The client sends its ticket.
//! 2. If the client has asked for a reply, the broker sends one, and the client acknowledges it with an empty message.
//! 3. The broker *offers* its security layers. As in Kafka, the only one is "none": TLS protects the connection.
//! 4. The client selects a layer, and is then authenticated.

use bytes::Bytes;
use lockgate_kerberos::Accepted;

use super::{SaslFailure, SaslMechanism, SaslStep};
use crate::Principal;
use crate::kerberos::{KerberosVerifier, TicketError};

const NO_SECURITY_LAYER: u8 = 1;
/// The broker's offer: a bit mask of security layers, then three bytes for the largest size of a protected message.
const OFFER: [u8; 4] = [NO_SECURITY_LAYER, 0, 0, 0];

/// An exchange whose ticket is accepted.
pub(super) struct GssapiExchange {
    principal: Principal,
    /// The accepted ticket, with the security context that protects the offer and the selection.
    accepted: Accepted,
    awaits_selection: bool,
}

pub(super) enum GssapiProgress {
    /// Send the reply, and pass the client's next message to the exchange.
    Continue { reply: Bytes, exchange: Box<GssapiExchange> },
    /// The exchange has succeeded or failed.
    Finished(SaslStep),
}

impl GssapiExchange {
    pub(super) async fn start(verifier: &KerberosVerifier, token: &[u8]) -> GssapiProgress {
        let (principal, mut accepted) = match verifier.verify(token).await {
            Ok(verified) => verified,
            Err(TicketError { claimed, reason }) => return refuse(claimed, reason),
        };

        let reply = accepted.reply.take();
        let exchange = Self { principal, accepted, awaits_selection: false };
        match reply {
            Some(reply) => GssapiProgress::Continue { reply: reply.into(), exchange: Box::new(exchange) },
            None => exchange.offer(),
        }
    }

    pub(super) fn advance(self, message: &[u8]) -> GssapiProgress {
        if self.awaits_selection { self.handle_selection(message) } else { self.handle_acknowledgement(message) }
    }

    fn handle_acknowledgement(self, message: &[u8]) -> GssapiProgress {
        if !message.is_empty() {
            return self.fail("malformed: the message after the broker's reply is not empty".to_owned());
        }
        self.offer()
    }

    fn offer(self) -> GssapiProgress {
        let offer = self.accepted.context.wrap(&OFFER);
        GssapiProgress::Continue { reply: offer.into(), exchange: Box::new(Self { awaits_selection: true, ..self }) }
    }

    fn handle_selection(self, message: &[u8]) -> GssapiProgress {
        // `unwrap` is GSSAPI's name for verifying a protected message and extracting its content.
        let selection = match self.accepted.context.unwrap(message) {
            Ok(selection) => selection,
            Err(error) => return self.fail(error.to_string()),
        };

        // The selection has the form of the offer, and an authorization id may follow it. That id is ignored, as in Kafka:
        // kafka-python sends the service's name there.
        let is_offered_layer = selection.len() >= OFFER.len() && selection[0] == NO_SECURITY_LAYER;
        if !is_offered_layer {
            return self.fail("malformed: the client selected a security layer that is not offered".to_owned());
        }

        let ends_ms = Some(self.accepted.ends_ms);
        GssapiProgress::Finished(SaslStep::Done { principal: self.principal, bytes: Bytes::new(), ends_ms })
    }

    /// Refuses the login, and names the ticket's client for the audit log.
    fn fail(&self, reason: String) -> GssapiProgress {
        refuse(Some(self.accepted.client.to_string()), reason)
    }
}

fn refuse(claimed_name: Option<String>, reason: String) -> GssapiProgress {
    let failure = SaslFailure::invalid_credentials(SaslMechanism::Gssapi, claimed_name, reason.into());
    GssapiProgress::Finished(SaslStep::Failed(failure))
}

#[cfg(test)]
mod tests;
