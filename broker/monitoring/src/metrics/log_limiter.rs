//! Limits log messages that can repeat without end.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Admits one message for each key in an interval, and counts the others.
pub struct LogLimiter<K> {
    interval: Duration,
    /// Maximum number of keys with a message in one interval. Messages of further keys are omitted.
    max_keys: usize,
    state: Mutex<LimiterState<K>>,
}

struct LimiterState<K> {
    keys: HashMap<K, LastMessage>,
    /// No key expires before this time. Until then, a full table need not be searched for expired keys.
    next_expiry: Option<Instant>,
}

/// The last admitted message of a key. The key expires one interval after it.
struct LastMessage {
    admitted_at: Instant,
    /// The number of messages with this key that were omitted afterwards.
    omitted_since: u64,
}

impl<K> LimiterState<K> {
    fn remove_expired_keys(&mut self, interval: Duration, now: Instant) {
        if self.next_expiry.is_some_and(|expiry| now < expiry) {
            return;
        }

        self.keys.retain(|_, message| now < message.admitted_at + interval);
        self.next_expiry = self.keys.values().map(|message| message.admitted_at + interval).min();
    }
}

impl<K: Eq + Hash> LogLimiter<K> {
    pub fn new(interval: Duration, max_keys: usize) -> Self {
        Self { interval, max_keys, state: Mutex::new(LimiterState { keys: HashMap::new(), next_expiry: None }) }
    }

    /// Returns `None` if the message is to be omitted, and otherwise the number of messages omitted
    /// since the last one with this key.
    pub fn admit(&self, key: K, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if let Some(last_message) = state.keys.get_mut(&key) {
            if now < last_message.admitted_at + self.interval {
                last_message.omitted_since += 1;
                return None;
            }

            let omitted_count = last_message.omitted_since;
            *last_message = LastMessage { admitted_at: now, omitted_since: 0 };
            return Some(omitted_count);
        }

        // The key is new, and needs a place in the table.
        if state.keys.len() >= self.max_keys {
            state.remove_expired_keys(self.interval, now);
        }
        if state.keys.len() >= self.max_keys {
            return None;
        }

        state.keys.insert(key, LastMessage { admitted_at: now, omitted_since: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_one_message_in_an_interval_and_keys_are_bounded() {
        let limiter = LogLimiter::new(Duration::from_secs(60), 2);
        let start = Instant::now();
        for (key, seconds, expected) in [
            ("a", 0, Some(0)),
            ("a", 1, None),
            ("b", 10, Some(0)),
            ("c", 11, None),
            ("a", 59, None),
            ("a", 60, Some(2)),
            ("c", 69, None),
            ("c", 70, Some(0)),
            ("a", 120, Some(0)),
        ] {
            assert_eq!(limiter.admit(key, start + Duration::from_secs(seconds)), expected, "{key} at {seconds} s");
        }
    }
}
