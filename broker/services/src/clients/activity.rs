//! The counters and the latest error of one client. Its connections share them, and count a successful request without a lock.
//!
//! A *viewer* is a user who lists the clients.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kafka_protocol::messages::ApiKey;
use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_common::display::printable;
use lockgate_extensions::{CLIENT_COUNTS, ClientEvent};
use parking_lot::Mutex;
use tokio::time::Instant;

/// It is longer than the name of any topic.
const MAX_ERROR_CHARACTERS: usize = 256;
/// API keys are used as array indexes, so this has to exceed the highest one.
const API_KEY_SLOTS: usize = 100;

/// The counters of a client, in the order of [`CLIENT_COUNTS`].
pub enum Count {
    Connects,
    Requests,
    /// Bytes of requests.
    Received,
    /// Bytes of responses.
    Sent,
    ThrottledMs,
    Errors,
}

#[derive(Debug)]
pub struct ClientActivity {
    /// Indexed by [`Count`].
    pub(super) counts: [AtomicU64; CLIENT_COUNTS.len()],
    requests_by_api_key: [AtomicU64; API_KEY_SLOTS],
    latest_error: Mutex<Option<LatestError>>,
}

#[derive(Debug)]
struct LatestError {
    at: Instant,
    summary: String,
    resource: ResourceType,
    name: String,
    detail: String,
}

impl Default for ClientActivity {
    fn default() -> Self {
        Self {
            counts: Default::default(),
            requests_by_api_key: std::array::from_fn(|_| AtomicU64::new(0)),
            latest_error: Mutex::default(),
        }
    }
}

impl ClientActivity {
    pub fn add(&self, count: Count, amount: usize) {
        self.counts[count as usize].fetch_add(amount as u64, Relaxed);
    }

    pub fn count_request(&self, api: ApiKey, bytes: usize) {
        self.requests_by_api_key[api as usize].fetch_add(1, Relaxed);
        self.add(Count::Requests, 1);
        self.add(Count::Received, bytes);
    }

    /// Counts an error and remembers it as the latest. Every viewer sees `summary`, so it must not name a resource. `topic` and
    /// `detail` may be empty, and are shown only to viewers who may describe the topic.
    pub fn count_error(&self, summary: String, topic: &str, detail: &str) {
        self.count_error_on(summary, ResourceType::Topic, topic, detail);
    }

    /// Like [`Self::count_error`], for any kind of resource.
    pub fn count_error_on(&self, summary: String, resource: ResourceType, name: &str, detail: &str) {
        self.add(Count::Errors, 1);
        let name = printable(name, MAX_ERROR_CHARACTERS);
        let detail = printable(detail, MAX_ERROR_CHARACTERS);
        *self.latest_error.lock() = Some(LatestError { at: Instant::now(), summary, resource, name, detail });
    }

    /// Returns all counters by name, and the number of requests for each API that the client has used.
    pub(super) fn counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (name, count) in CLIENT_COUNTS.iter().zip(&self.counts) {
            counts.insert(name.to_string(), count.load(Relaxed));
        }
        for api in ApiKey::iter() {
            let count = self.requests_by_api_key[api as usize].load(Relaxed);
            if count > 0 {
                counts.insert(format!("{api:?}"), count);
            }
        }
        counts
    }

    /// Describes the latest error. Its resource and detail are included only if the viewer may describe that resource.
    pub(super) fn latest_error(&self, viewer: &Access) -> Option<ClientEvent> {
        let latest = self.latest_error.lock();
        let LatestError { at, summary, resource, name, detail } = latest.as_ref()?;
        let kind = match resource {
            ResourceType::Topic => Some("topic"),
            ResourceType::Group => Some("group"),
            ResourceType::TransactionalId => Some("transactional id"),
            _ => None,
        };

        let mut reason = summary.clone();
        if let Some(kind) = kind
            && !name.is_empty()
            && viewer.allows_unaudited(Operation::Describe, *resource, name)
        {
            // An empty detail would leave a trailing colon.
            reason += format!(", {kind} {name}: {detail}").trim_end_matches(": ");
        }
        Some(ClientEvent { seconds_ago: at.elapsed().as_secs(), reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_api_has_a_counter() {
        let activity = ClientActivity::default();
        for api in ApiKey::iter() {
            activity.count_request(api, 1);
        }
        assert_eq!(activity.counts().len(), CLIENT_COUNTS.len() + ApiKey::iter().count());
    }
}
