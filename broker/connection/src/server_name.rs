//! Warns about clients with a fixed TLS server name (SNI).
//!
//! If all brokers share one address, the server name selects the broker. A client that always sends the same name
//! reaches an arbitrary broker instead of the one that it means.

use lockgate_handlers::RequestContext;
use lockgate_protocol::api::{Api, ApiKey, Relay};

use super::Connection;

impl<T> Connection<T> {
    /// Warns, once per connection, if a request is meant for a certain broker although the server name selects none.
    pub(super) fn check_server_name(&mut self, api: &Api, context: &RequestContext) {
        let Some(slot) = &mut self.info.slot else { return };
        if !slot.names_no_broker {
            return;
        }

        let client_id = context.client_id.as_deref().unwrap_or_default();
        let is_for_one_broker = match api.key {
            ApiKey::Produce | ApiKey::Fetch | ApiKey::JoinGroup => true,
            // Requests that can be relayed are meant for one broker too. Lockgate's own client is exempt, because it
            // stays with its first broker on purpose, and has that broker relay them.
            _ => api.relay == Relay::Allowed && client_id != "lockgate",
        };
        if !is_for_one_broker || self.services.cluster.membership.is_single_broker() {
            return;
        }

        // Clearing the flag prevents further warnings for this connection.
        slot.names_no_broker = false;
        self.services.metrics.wrong_server_names.inc();
        // The warning has the same rate limit as the log entries for the client's logins.
        if self.services.audit().is_routine_change_due(&context.session, "server name") {
            tracing::warn!(
                client_id = format!("{client_id:.100}"),
                principal = context.session.principal.as_str(),
                host = %self.info.host,
                "TLS server name (SNI) names no broker: the client gets wrong answers; remove its fixed server name"
            );
        }
    }
}
