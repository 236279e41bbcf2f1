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
    /// When the last message of each key was admitted, and how many were omitted since.
    keys: HashMap<K, (Instant, u64)>,
    /// No key expires before this time, so a full table is not searched for each message.
    next_expiry: Option<Instant>,
}

impl<K: Eq + Hash> LogLimiter<K> {
    pub fn new(interval: Duration, max_keys: usize) -> Self {
        Self { interval, max_keys, state: Mutex::new(LimiterState { keys: HashMap::new(), next_expiry: None }) }
    }

    /// Returns `None` if the message is to be omitted, and otherwise the number of messages omitted
    /// since the last one with this key.
    pub fn admit(&self, key: K, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if let Some((admitted, omitted)) = state.keys.get_mut(&key) {
            if now < *admitted + self.interval {
                *omitted += 1;
                return None;
            }
            *admitted = now;
            return Some(std::mem::take(omitted));
        }

        if state.keys.len() >= self.max_keys && state.next_expiry.is_none_or(|expiry| expiry <= now) {
            state.keys.retain(|_, (admitted, _)| now < *admitted + self.interval);
            state.next_expiry = state.keys.values().map(|(admitted, _)| *admitted + self.interval).min();
        }
        if state.keys.len() >= self.max_keys {
            return None;
        }

        state.keys.insert(key, (now, 0));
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
