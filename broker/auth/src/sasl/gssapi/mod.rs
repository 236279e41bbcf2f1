//! SASL/GSSAPI with Kerberos (RFC 4752). The client sends its ticket, and acknowledges the broker's reply if it has asked for one.
//! Then the broker offers its security layers, and the client selects one. As in Kafka, the only one is "none": TLS protects the
//! connection.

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
    accepted: Accepted,
    has_offered: bool,
}

impl GssapiExchange {
    /// Handles the client's first token. The exchange is returned if it continues.
    pub(super) async fn start(verifier: &KerberosVerifier, token: &[u8]) -> (SaslStep, Option<Self>) {
        let (principal, mut accepted) = match verifier.verify(token).await {
            Ok(verified) => verified,
            Err(TicketError { claimed, reason }) => return refuse(claimed, reason),
        };

        let reply = accepted.reply.take();
        let exchange = Self { principal, accepted, has_offered: false };
        match reply {
            Some(reply) => (SaslStep::Continue(reply.into()), Some(exchange)),
            None => exchange.offer(),
        }
    }

    /// Handles a later message of the client. The exchange is returned if it continues.
    pub(super) fn advance(self, message: &[u8]) -> (SaslStep, Option<Self>) {
        let malformed = |reason: String| refuse(Some(self.accepted.client.to_string()), reason);
        if !self.has_offered {
            if !message.is_empty() {
                return malformed("malformed: the message after the broker's reply is not empty".to_owned());
            }
            return self.offer();
        }

        match self.accepted.context.unwrap(message) {
            // An authorization id may follow. Kafka ignores it, and kafka-python sends the service's name there.
            Ok(choice) if choice.len() >= OFFER.len() && choice[0] == NO_SECURITY_LAYER => {
                let ends_ms = Some(self.accepted.ends_ms);
                (SaslStep::Done { principal: self.principal, bytes: Bytes::new(), ends_ms }, None)
            }
            Ok(_) => malformed("malformed: the client selected a security layer that is not offered".to_owned()),
            Err(error) => malformed(error.to_string()),
        }
    }

    fn offer(self) -> (SaslStep, Option<Self>) {
        let offer = self.accepted.context.wrap(&OFFER);
        (SaslStep::Continue(offer.into()), Some(Self { has_offered: true, ..self }))
    }
}

fn refuse(claimed: Option<String>, reason: String) -> (SaslStep, Option<GssapiExchange>) {
    let failure = SaslFailure { claimed, ..SaslFailure::refused(SaslMechanism::Gssapi, "", reason) };
    (SaslStep::Failed(failure), None)
}

#[cfg(test)]
mod tests;
