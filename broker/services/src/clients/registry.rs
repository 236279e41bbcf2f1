//! Tracks the clients of this broker.
//!
//! A *client* is all connections with the same [`ClientName`]. It has *departed* when its last connection has ended, and is still
//! listed for a while after that.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use lockgate_auth::sasl::mechanism_name;
use lockgate_auth::{Access, ConnectionId, Principal, Proof, Session};
use lockgate_catalog::UserCredentials;
use lockgate_catalog::revocation::CheckedPassword;
use lockgate_extensions::{ClientName, ClientStatus, UsedPassword};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::activity::{ClientActivity, Count};

const DEPARTED_CLIENT_LIFETIME: Duration = Duration::from_secs(3_600);
/// Departed clients are also pruned after this many new clients, or clients with random ids would fill the memory. Pruning
/// forgets the clients that had departed before the previous pruning.
const PRUNE_AFTER_CLIENTS: usize = 2_000;

/// Why a connection leaves its entry in the registry.
#[derive(Clone, Copy)]
pub enum Removal {
    /// The connection is registered again under another name.
    Renamed,
    Closed,
}

/// The clients of this broker. The lock is taken when a connection begins or ends, but not for each request.
#[derive(Default)]
pub struct ClientRegistry(Mutex<Clients>);

#[derive(Default)]
struct Clients {
    by_name: BTreeMap<ClientName, Client>,
    total_added: usize,
    last_pruned_at: Option<Instant>,
}

#[derive(Clone, Default)]
struct Client {
    activity: Arc<ClientActivity>,
    /// Cancelling a token closes its connection.
    connections: HashMap<ConnectionId, CancellationToken>,
    last_disconnect_at: Option<Instant>,
    /// The logins of the connections that have a password.
    logins: HashMap<ConnectionId, PasswordLogin>,
    /// It outlasts its connection, so that a client that connects only briefly shows its password, too.
    latest_login: Option<PasswordLogin>,
}

#[derive(Clone)]
struct PasswordLogin {
    password: CheckedPassword,
    at: Instant,
}

impl Clients {
    /// The client with this name, which is added if it is new.
    fn client(&mut self, name: &ClientName) -> &mut Client {
        if !self.by_name.contains_key(name) {
            self.count_new_client();
        }
        self.by_name.entry(name.clone()).or_default()
    }

    /// Counts a new client, and prunes once for every [`PRUNE_AFTER_CLIENTS`] of them.
    fn count_new_client(&mut self) {
        self.total_added += 1;
        if self.total_added.is_multiple_of(PRUNE_AFTER_CLIENTS) {
            let previous_pruning = self.last_pruned_at;
            self.last_pruned_at = Some(Instant::now());
            self.forget_departed(previous_pruning);
        }
    }

    /// Forgets the clients that departed before `cutoff`. Without a cutoff, every departure counts as recent.
    fn forget_departed(&mut self, cutoff: Option<Instant>) {
        self.by_name.retain(|_, client| client.is_connected() || client.has_left_after(cutoff));
    }

    fn end_connection(&mut self, name: &ClientName, id: ConnectionId) {
        let Some(client) = self.by_name.get_mut(name) else { return };
        client.remove_connection(id);
        client.last_disconnect_at = Some(Instant::now());
    }

    /// Undoes [`ClientRegistry::add`] for a connection. A name that never had another connection is forgotten.
    fn withdraw_connection(&mut self, name: &ClientName, id: ConnectionId) {
        let Some(client) = self.by_name.get_mut(name) else { return };
        client.remove_connection(id);

        let connects_before = client.activity.counts[Count::Connects as usize].fetch_sub(1, Relaxed);
        let was_only_connection = connects_before == 1;
        if was_only_connection {
            self.by_name.remove(name);
        }
    }
}

impl Client {
    fn remove_connection(&mut self, id: ConnectionId) {
        self.connections.remove(&id);
        self.logins.remove(&id);
    }

    /// An entry for each connection and for the latest login, if its password is still among the user's `credentials`.
    fn used_passwords(&self, credentials: Option<&Arc<UserCredentials>>) -> Vec<UsedPassword> {
        let used = |login: &PasswordLogin, connections| {
            Some(UsedPassword {
                credential: mechanism_name(login.password.mechanism.into()).to_owned(),
                age: login.password.age_in(credentials)?,
                connections,
                login_ms_ago: login.at.elapsed().as_millis() as u64,
            })
        };
        let mut passwords = Vec::from_iter(self.logins.values().filter_map(|login| used(login, 1)));
        passwords.extend(self.latest_login.as_ref().and_then(|login| used(login, 0)));
        passwords
    }

    fn is_connected(&self) -> bool {
        !self.connections.is_empty()
    }

    fn has_left_after(&self, cutoff: Option<Instant>) -> bool {
        let Some(left_at) = self.last_disconnect_at else { return false };
        cutoff.is_none_or(|cutoff| left_at > cutoff)
    }
}

impl ClientRegistry {
    /// Registers a connection, and returns the counters of its client. Cancelling `close` has to close the connection.
    pub fn add(&self, name: &ClientName, id: ConnectionId, close: CancellationToken) -> Arc<ClientActivity> {
        let mut clients = self.0.lock();
        let client = clients.client(name);
        client.connections.insert(id, close);
        client.activity.add(Count::Connects, 1);
        client.activity.clone()
    }

    /// Notes the password with which a registered connection has logged in.
    pub fn note_password(&self, name: &ClientName, id: ConnectionId, password: &CheckedPassword) {
        let mut clients = self.0.lock();
        let Some(client) = clients.by_name.get_mut(name) else { return };
        let login = PasswordLogin { password: password.clone(), at: Instant::now() };
        client.logins.insert(id, login.clone());
        client.latest_login = Some(login);
    }

    /// Lists the sender of an HTTP request with a password as a departed client, so that operators see who still uses a password.
    /// `service` takes the place of the client id.
    pub fn note_http_login(&self, session: &Session, service: &str) {
        let Some(password) = session.principal.proof().and_then(Proof::password) else { return };
        let name = ClientName {
            principal: session.principal.to_string(),
            client_id: format!("({service})"),
            software: "HTTP".to_owned(),
            address: session.host.to_string(),
        };

        let mut clients = self.0.lock();
        let client = clients.client(&name);
        client.activity.add(Count::Requests, 1);
        client.last_disconnect_at = Some(Instant::now());
        client.latest_login = Some(PasswordLogin { password: password.clone(), at: Instant::now() });
    }

    pub fn remove(&self, name: &ClientName, id: ConnectionId, removal: Removal) {
        let mut clients = self.0.lock();
        match removal {
            Removal::Renamed => clients.withdraw_connection(name, id),
            Removal::Closed => clients.end_connection(name, id),
        }
    }

    /// Describes all clients, including those that have departed recently.
    pub(super) fn statuses(&self, access: &Access) -> Vec<ClientStatus> {
        let mut statuses = Vec::new();
        for (name, client) in self.snapshot() {
            let credentials = access.image().users.get(Principal::parse(&name.principal).name());
            statuses.push(ClientStatus {
                name,
                connections: client.connections.len(),
                counts: client.activity.counts(),
                latest_error: client.activity.latest_error(access),
                passwords: client.used_passwords(credentials),
            });
        }
        // This adds up the entries of each password.
        ClientStatus::merge(&mut statuses);
        statuses
    }

    /// Closes the principal's connections, and returns their number.
    pub(super) fn disconnect(&self, principal: &str) -> usize {
        let mut closed_count = 0;
        for (name, client) in self.snapshot() {
            if name.principal == Principal::parse(principal).as_str() {
                closed_count += client.connections.len();
                client.connections.values().for_each(CancellationToken::cancel);
            }
        }
        closed_count
    }

    /// Forgets the clients that departed long ago, and copies the rest. With a copy, a listing does not block new connections.
    fn snapshot(&self) -> BTreeMap<ClientName, Client> {
        let mut clients = self.0.lock();
        clients.forget_departed(Instant::now().checked_sub(DEPARTED_CLIENT_LIFETIME));
        clients.by_name.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(client_id: impl ToString) -> ClientName {
        ClientName { client_id: client_id.to_string(), ..ClientName::default() }
    }

    #[test]
    fn invented_ids_are_forgotten_and_connected_clients_stay() {
        let registry = ClientRegistry::default();
        registry.add(&name("stays"), ConnectionId::unique(), CancellationToken::new());
        for number in 0..10 * PRUNE_AFTER_CLIENTS {
            let id = ConnectionId::unique();
            registry.add(&name(number), id, CancellationToken::new());
            registry.remove(&name(number), id, Removal::Closed);
            assert!(registry.0.lock().by_name.len() <= 2 * PRUNE_AFTER_CLIENTS + 1);
        }
        let clients = registry.snapshot();
        assert!(clients.contains_key(&name("stays")));
        assert!(clients.contains_key(&name(10 * PRUNE_AFTER_CLIENTS - 100)));
    }

    #[test]
    fn renamed_connection_leaves_no_client_behind() {
        let registry = ClientRegistry::default();
        let id = ConnectionId::unique();
        registry.add(&name(""), id, CancellationToken::new());
        registry.remove(&name(""), id, Removal::Renamed);
        assert!(registry.snapshot().is_empty());
    }
}
