//! Records the *cause* of each rebalance: a sentence that says which member has made a group rebalance, and why.
//! Causes are logged, and the most recent ones are kept in memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use lockgate_common::display::printable;
use lockgate_extensions::ClientEvent;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::classic::ClassicGroup;

/// For all groups of a broker together.
const MAX_RECENT_CAUSES: usize = 1_000;
const MAX_CAUSE_CHARS: usize = 600;
/// A group is locked until its log line is written, and thousands of members can join at once.
const MAX_LOG_LINES_PER_SECOND: usize = 100;

#[derive(Default)]
pub struct RebalanceCauses {
    newest_first: Mutex<VecDeque<Cause>>,
    log_limiter: Mutex<LogRateLimiter>,
}

/// Counts the causes in a window of one second.
#[derive(Default)]
struct LogRateLimiter {
    window_start: Option<Instant>,
    causes_in_window: usize,
}

impl LogRateLimiter {
    /// Counts a cause. Returns `None` if its log line exceeds the rate limit. Otherwise returns how many lines were
    /// suppressed since the last one that was logged.
    fn admit(&mut self, now: Instant) -> Option<usize> {
        let mut suppressed_lines = 0;
        let starts_new_window = self.window_start.is_none_or(|window_start| (now - window_start).as_secs() >= 1);
        if starts_new_window {
            suppressed_lines = self.causes_in_window.saturating_sub(MAX_LOG_LINES_PER_SECOND);
            *self = Self { window_start: Some(now), causes_in_window: 0 };
        }

        self.causes_in_window += 1;
        if self.causes_in_window <= MAX_LOG_LINES_PER_SECOND { Some(suppressed_lines) } else { None }
    }
}

struct Cause {
    group: Arc<str>,
    at: Instant,
    text: String,
}

impl RebalanceCauses {
    pub(super) fn add(&self, group: &Arc<str>, text: &str) {
        let text = printable(text, MAX_CAUSE_CHARS);
        let at = Instant::now();
        let suppressed_if_logged = self.log_limiter.lock().admit(at);
        if let Some(suppressed) = suppressed_if_logged {
            tracing::info!(%group, cause = text, suppressed, "group rebalances");
        }

        let mut causes = self.newest_first.lock();
        causes.push_front(Cause { group: group.clone(), at, text });
        causes.truncate(MAX_RECENT_CAUSES);
    }

    /// Returns the causes of a group's recent rebalances, newest first.
    pub fn of(&self, group: &str) -> Vec<ClientEvent> {
        self.newest_first.lock().iter().filter(|cause| *cause.group == *group).map(Cause::event).collect()
    }

    /// The causes of all groups that have any, by group, each newest first.
    pub fn by_group(&self) -> BTreeMap<String, Vec<ClientEvent>> {
        let mut groups: BTreeMap<String, Vec<ClientEvent>> = BTreeMap::new();
        for cause in &*self.newest_first.lock() {
            groups.entry(cause.group.to_string()).or_default().push(cause.event());
        }
        groups
    }
}

impl Cause {
    fn event(&self) -> ClientEvent {
        ClientEvent { seconds_ago: self.at.elapsed().as_secs(), reason: self.text.clone() }
    }
}

pub(super) struct MemberClient<'a> {
    pub(super) id: &'a str,
    pub(super) host: &'a str,
}

/// Returns the text of a cause. `event` says what the member did, such as "joined".
pub(super) fn describe(member: &str, client: MemberClient<'_>, event: &str) -> String {
    format!("member {member} (client {} at {}) {event}", client.id, client.host.trim_start_matches('/'))
}

impl ClassicGroup {
    /// Records that a member has caused a rebalance.
    /// The client's reason (KIP-800) may be empty. Java's clients send up to 255 characters.
    pub(super) fn note_cause(&mut self, id: &str, event: &str, client_reason: &str) {
        if let Some(member) = self.members.get(id) {
            let event = format!("{event}: {client_reason:.255}");
            let client = MemberClient { id: &member.client_id, host: &member.client_host };
            // An empty reason leaves the separator at the end of the text.
            self.unrecorded_causes.push(describe(id, client, event.trim_end_matches(": ")));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn causes_beyond_the_limit_are_counted_in_the_next_line() {
        let mut log_limiter = LogRateLimiter::default();
        let start = Instant::now();
        let lines: Vec<_> = (0..130).filter_map(|_| log_limiter.admit(start)).collect();
        assert_eq!(lines, [0; 100]);
        let later = start + Duration::from_secs(1);
        assert_eq!(log_limiter.admit(later), Some(30));
        assert_eq!(log_limiter.admit(later), Some(0));
    }
}
