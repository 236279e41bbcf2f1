//! The checks of a client's first token (RFC 4120, section 3.2.3).
//!
//! Ticket and authenticator are decrypted. Then the names and the times are checked, and last that the authenticator
//! has not been used before.

use crate::crypto::Usage;
use crate::limits::{REPLAY_ENTRIES, REPLAY_ENTRIES_PER_CLIENT};
use crate::messages::{Authenticator, FLAG_INVALID, FLAG_TRANSITED_POLICY_CHECKED, Request, Ticket};
use crate::replay::ReplayCache;
use crate::{Cause, Keytab, Malformed, Name, Refusal, SecurityContext};

/// Checks tickets. A broker has only one acceptor, so that all logins share its replay cache.
pub struct Acceptor {
    max_clock_skew_ms: i64,
    replays: ReplayCache,
}

/// A client that has proved its name.
#[derive(Debug)]
pub struct Accepted {
    pub client: Name,
    /// The realm of the key that decrypted the ticket.
    pub service_realm: String,
    /// Until when the ticket is accepted: its end plus the clock skew (ms since 1970).
    pub ends_ms: i64,
    /// The token to send back. `None` unless the client has asked for mutual authentication.
    pub reply: Option<Vec<u8>>,
    pub context: SecurityContext,
}

impl Acceptor {
    pub fn new(clock_skew_seconds: u32) -> Self {
        let replays = ReplayCache::new(REPLAY_ENTRIES, REPLAY_ENTRIES_PER_CLIENT);
        Self { max_clock_skew_ms: i64::from(clock_skew_seconds) * 1000, replays }
    }

    pub fn accept(&mut self, keytab: &Keytab, token: &[u8], now_ms: i64) -> Result<Accepted, Refusal> {
        let request = Request::parse(token).map_err(refusal_without_client)?;
        let (plaintext, service) = keytab.decrypt(&request.service, &request.ticket).map_err(refusal_without_client)?;
        let ticket = Ticket::parse(&plaintext).map_err(refusal_without_client)?;

        self.check(&request, &ticket, service, now_ms)
            .map_err(|cause| Refusal { client: Some(ticket.client.clone()), cause: Box::new(cause) })
    }

    /// Checks the decrypted ticket and the request's authenticator, and adds the authenticator to the replay cache.
    fn check(
        &mut self,
        request: &Request<'_>,
        ticket: &Ticket<'_>,
        service: &Name,
        now_ms: i64,
    ) -> Result<Accepted, Cause> {
        let session_key = ticket.session_key()?;
        let plaintext = session_key
            .decrypt(Usage::Authenticator, request.authenticator.cipher)
            .ok_or(Malformed("the authenticator is not encrypted with the ticket's session key"))?;
        let authenticator = Authenticator::parse(&plaintext)?;

        if authenticator.client != ticket.client {
            return Err(Cause::OtherClient);
        }
        if ticket.client.components == ["WELLKNOWN", "ANONYMOUS"] {
            return Err(Cause::Anonymous);
        }
        if ticket.has_intermediate_realms && ticket.flags & FLAG_TRANSITED_POLICY_CHECKED == 0 {
            return Err(Cause::UncheckedPath);
        }
        let ends_ms = self.check_times(ticket, authenticator.time_us / 1000, now_ms)?;
        let key = authenticator.subkey()?.unwrap_or_else(|| session_key.clone());

        let oldest_valid_us = (now_ms - self.max_clock_skew_ms) * 1000;
        self.replays.insert(&ticket.client, authenticator.time_us, request.authenticator.cipher, oldest_valid_us)?;

        Ok(Accepted {
            client: ticket.client.clone(),
            service_realm: service.realm.clone(),
            ends_ms,
            reply: (request.wants_reply || authenticator.wants_reply).then(|| authenticator.reply(&session_key)),
            // The broker's tokens use the client's sequence number. A client expects that number if it gets no reply,
            // and the reply announces the same number.
            context: SecurityContext { key, sequence: authenticator.sequence },
        })
    }

    /// Checks the client's clock and the ticket's validity. Returns until when the ticket is accepted (ms since 1970).
    fn check_times(&self, ticket: &Ticket<'_>, client_ms: i64, now_ms: i64) -> Result<i64, Cause> {
        let ahead_ms = client_ms - now_ms;
        // The skew is added because clients use a ticket until it expires by their own clock. If the session ended at
        // that same time, they would reauthenticate with the same ticket at ever shorter intervals, and finally be
        // refused.
        let ends_ms = ticket.ends_ms + self.max_clock_skew_ms;

        if ahead_ms.abs() > self.max_clock_skew_ms {
            Err(Cause::ClockSkew { ahead_seconds: ahead_ms / 1000, allowed_seconds: self.max_clock_skew_ms / 1000 })
        } else if ticket.starts_ms - now_ms > self.max_clock_skew_ms {
            Err(Cause::NotYetValid { seconds: (ticket.starts_ms - now_ms) / 1000 })
        } else if ticket.flags & FLAG_INVALID != 0 {
            Err(Cause::NotValidated)
        } else if now_ms >= ends_ms {
            Err(Cause::Expired { seconds: (now_ms - ticket.ends_ms) / 1000 })
        } else {
            Ok(ends_ms)
        }
    }
}

/// A refusal before the ticket has been read, when the client's name is still unknown.
fn refusal_without_client(cause: impl Into<Cause>) -> Refusal {
    Refusal { client: None, cause: Box::new(cause.into()) }
}
