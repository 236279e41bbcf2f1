//! Statistics about a cluster's clients, and the table in which the command line and the console show them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{PasswordAge, UsedPassword};
use lockgate_common::display::bytes;

/// The names of [`ClientStatus::counts`].
pub const CLIENT_COUNTS: [&str; 6] = ["connects", "requests", "received", "sent", "throttled_ms", "errors"];

/// The most clients that a warning names.
const NAMED_CLIENTS: usize = 10;

/// A request in [`CLIENTS_TAG`](super::CLIENTS_TAG).
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientsRequest {
    List,
    Disconnect {
        principal: String,
    },
    Rebalances {
        group: String,
        /// Further groups. A broker that does not know this field reports nothing about them.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        more_groups: BTreeSet<String>,
    },
}

/// The answers of all brokers. Each request fills only the fields that concern it.
#[derive(Default, Serialize, Deserialize)]
pub struct ClientsResponse {
    pub clients: Vec<ClientStatus>,
    pub disconnected: usize,
    /// The latest causes of the group's rebalances, the newest first.
    pub rebalances: Vec<ClientEvent>,
    /// The same for those of `more_groups` that have any, by group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub more_rebalances: BTreeMap<String, Vec<ClientEvent>>,
    /// The brokers that did not answer, with their reasons.
    pub missing_brokers: Vec<String>,
}

impl ClientsResponse {
    /// The warning before some of a user's passwords end, which names the listed clients that use them. `ends` gets the name of a
    /// credential's mechanism and the age of a password. Returns `None` if it is certain that no client is affected.
    pub fn ended_sessions_warning(&self, user: &str, ends: impl Fn(&str, PasswordAge) -> bool) -> Option<String> {
        let principal = format!("User:{user}");
        let mut affected = Vec::new();
        for client in self.clients.iter().filter(|client| client.name.principal == principal) {
            let ended = Vec::from_iter(client.passwords.iter().filter(|used| ends(&used.credential, used.age)));
            if !ended.is_empty() {
                affected.push((&client.name, ended.iter().map(|used| used.connections).sum::<usize>()));
            }
        }
        affected.sort_by_key(|(_, connections)| Reverse(*connections));

        let mut names = Vec::new();
        for (name, connections) in affected.iter().take(NAMED_CLIENTS) {
            let state = match connections {
                0 => "not connected".to_owned(),
                1 => "1 connection".to_owned(),
                _ => format!("{connections} connections"),
            };
            names.push(format!("{:?} at {} ({state})", name.client_id, name.address));
        }
        if affected.len() > NAMED_CLIENTS {
            names.push(format!("{} more that `lockgate client list` shows", affected.len() - NAMED_CLIENTS));
        }
        names.extend(self.missing_brokers.iter().map(|broker| format!("any at {broker}")));

        if names.is_empty() {
            return None;
        }
        Some(format!("These clients of {user:?} lose their sessions and their password: {}.", names.join(", ")))
    }
}

/// Identifies a client. Connections with the same values count as one client.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientName {
    pub principal: String,
    pub client_id: String,
    /// The name and the version of its library (KIP-511).
    pub software: String,
    pub address: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ClientStatus {
    #[serde(flatten)]
    pub name: ClientName,
    pub connections: usize,
    /// The [`CLIENT_COUNTS`], and the requests of each API under its name, such as `Metadata`.
    pub counts: BTreeMap<String, u64>,
    pub latest_error: Option<ClientEvent>,
    /// The valid passwords of its connections, and that of its latest login.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passwords: Vec<UsedPassword>,
}

/// Events are ordered by their age, so the newest one sorts first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientEvent {
    pub seconds_ago: u64,
    pub reason: String,
}

impl ClientEvent {
    pub fn text(&self) -> String {
        format!("{} s ago: {}", self.seconds_ago, self.reason)
    }
}

impl ClientStatus {
    pub fn columns() -> Vec<&'static str> {
        let first = ["principal", "client_id", "software", "address", "connections"];
        [&first[..], &CLIENT_COUNTS, &["top_request", "latest_error", "password"]].concat()
    }

    pub fn count(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    /// The text of one of the [`Self::columns`].
    pub fn cell(&self, column: &str) -> String {
        match column {
            "principal" => self.name.principal.clone(),
            "client_id" => self.name.client_id.clone(),
            "software" => self.name.software.clone(),
            "address" => self.name.address.clone(),
            "connections" => self.connections.to_string(),
            "received" | "sent" => bytes(self.count(column) as f64),
            "top_request" => self.top_request().unwrap_or_default(),
            "latest_error" => self.latest_error.as_ref().map(ClientEvent::text).unwrap_or_default(),
            "password" if self.passwords.is_empty() => String::new(),
            "password" if self.uses_previous_password() => "previous".to_owned(),
            "password" => "current".to_owned(),
            _ => self.count(column).to_string(),
        }
    }

    pub fn uses_previous_password(&self) -> bool {
        self.passwords.iter().any(|password| password.age == PasswordAge::Previous)
    }

    /// Adds up the uses of each password. One without a connection stays only if it is that of the latest login.
    fn merge_passwords(&mut self) {
        self.passwords.sort_by_key(|password| password.login_ms_ago);

        let mut merged: Vec<UsedPassword> = Vec::new();
        for used in self.passwords.drain(..) {
            let is_latest = merged.is_empty();
            match merged.iter_mut().find(|total| total.credential == used.credential && total.age == used.age) {
                Some(total) => total.connections += used.connections,
                None if is_latest || used.connections > 0 => merged.push(used),
                None => {}
            }
        }
        self.passwords = merged;
    }

    /// The most used API with its count. Among the counts, only those of APIs begin with a capital letter.
    fn top_request(&self) -> Option<String> {
        let (api, count) = self
            .counts
            .iter()
            .filter(|(name, count)| name.starts_with(char::is_uppercase) && **count > 0)
            .max_by_key(|(_, count)| **count)?;
        Some(format!("{api} {count}"))
    }

    /// Puts the largest numbers and the newest errors first. Text is in alphabetical order.
    pub fn sort(clients: &mut [Self], column: &str) {
        match column {
            "connections" => clients.sort_by_key(|client| Reverse(client.connections)),
            "latest_error" => clients.sort_by_cached_key(|client| {
                // `false` sorts before `true`, so clients without an error come last.
                let has_no_error = client.latest_error.is_none();
                (has_no_error, client.latest_error.clone())
            }),
            // Sorts by count, and equal counts by text. A text column has no count, so there only the text matters.
            _ => clients.sort_by_cached_key(|client| (Reverse(client.count(column)), client.cell(column))),
        }
    }

    /// Adds up the clients that have the same name. The result is sorted by name.
    pub fn merge(clients: &mut Vec<Self>) {
        clients.sort_by(|one, other| one.name.cmp(&other.name));

        let mut merged: Vec<Self> = Vec::new();
        for client in clients.drain(..) {
            match merged.last_mut() {
                Some(total) if total.name == client.name => total.absorb(client),
                _ => merged.push(client),
            }
        }
        for client in &mut merged {
            client.merge_passwords();
        }
        *clients = merged;
    }

    /// Adds the numbers of `other`, and keeps the newer of the two errors.
    fn absorb(&mut self, other: Self) {
        self.connections += other.connections;
        self.passwords.extend(other.passwords);
        for (name, count) in other.counts {
            *self.counts.entry(name).or_default() += count;
        }

        // The newer of two events is the smaller one.
        if let Some(other_error) = other.latest_error
            && self.latest_error.as_ref().is_none_or(|own_error| other_error < *own_error)
        {
            self.latest_error = Some(other_error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(client_id: &str, age: PasswordAge, connections: usize, login_ms_ago: u64) -> ClientStatus {
        let name =
            ClientName { principal: "User:a".to_owned(), client_id: client_id.to_owned(), ..ClientName::default() };
        let passwords = vec![UsedPassword { credential: "SCRAM-SHA-512".to_owned(), age, connections, login_ms_ago }];
        ClientStatus { name, connections, counts: BTreeMap::new(), latest_error: None, passwords }
    }

    #[test]
    fn client_uses_the_passwords_of_its_connections_and_of_its_latest_login_at_any_broker() {
        for (connections, login_ms_ago, expected) in [(0, 90, "current"), (0, 10, "previous"), (1, 90, "previous")] {
            let previous = client("app", PasswordAge::Previous, connections, login_ms_ago);
            let mut clients = vec![previous, client("app", PasswordAge::Current, 0, 50)];
            ClientStatus::merge(&mut clients);
            assert_eq!(clients[0].cell("password"), expected);
        }
    }

    #[test]
    fn warning_names_the_busiest_clients_and_the_brokers_that_did_not_answer() {
        let clients =
            (0..12).map(|number| client(&format!("app-{number}"), PasswordAge::Previous, number, 0)).collect();
        let mut response = ClientsResponse { clients, ..ClientsResponse::default() };
        let warning = response.ended_sessions_warning("a", |_, _| true).expect("clients use the password");
        assert!(warning.contains("app-11") && !warning.contains("app-0") && warning.contains("2 more"), "{warning}");
        assert_eq!(response.ended_sessions_warning("a", |_, age| age == PasswordAge::Current), None);
        assert_eq!(response.ended_sessions_warning("b", |_, _| true), None);

        response.missing_brokers.push("broker 2: timed out".to_owned());
        assert!(response.ended_sessions_warning("b", |_, _| true).is_some_and(|warning| warning.contains("broker 2")));
    }
}
