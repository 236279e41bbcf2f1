//! Statistics about a cluster's clients, and the table in which the command line and the console show them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::display::bytes;

/// The names of [`ClientStatus::counts`].
pub const CLIENT_COUNTS: [&str; 6] = ["connects", "requests", "received", "sent", "throttled_ms", "errors"];

/// A request in [`CLIENTS_TAG`](super::CLIENTS_TAG).
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientsRequest {
    List,
    Disconnect { principal: String },
    Rebalances { group: String },
}

/// The answers of all brokers. Each request fills one of the first three fields.
#[derive(Default, Serialize, Deserialize)]
pub struct ClientsResponse {
    pub clients: Vec<ClientStatus>,
    pub disconnected: usize,
    /// The latest causes of the group's rebalances, the newest first.
    pub rebalances: Vec<ClientEvent>,
    /// The brokers that did not answer, with their reasons.
    pub missing_brokers: Vec<String>,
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
        [&first[..], &CLIENT_COUNTS, &["top_request", "latest_error"]].concat()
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
            _ => self.count(column).to_string(),
        }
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
        *clients = merged;
    }

    /// Adds the numbers of `other`, and keeps the newer of the two errors.
    fn absorb(&mut self, other: Self) {
        self.connections += other.connections;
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
