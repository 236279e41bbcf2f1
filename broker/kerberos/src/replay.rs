//! The replay cache, which ensures that each authenticator logs in only once.
//!
//! An authenticator is remembered for as long as its time is within the clock skew. After that it is refused for its
//! age, and a sweep removes its entry.

use std::collections::{BTreeSet, HashMap};

use ring::digest;

use crate::{Cause, Name};

/// A sweep looks at all clients.
const MIN_SWEEP_INTERVAL_US: u64 = 1_000_000;

/// A remembered authenticator. Entries are ordered by time first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    time_us: i64,
    /// The start of the ciphertext's hash. It tells apart clients with the same name that log in at the same time.
    hash: [u8; 16],
}

#[derive(Default)]
struct ClientEntries {
    entries: BTreeSet<Entry>,
    /// Authenticators up to this one are refused, because the cache no longer knows whether they were used.
    newest_evicted: Option<Entry>,
}

pub(crate) struct ReplayCache {
    clients: HashMap<Name, ClientEntries>,
    total_entries: usize,
    max_count: usize,
    max_per_client: usize,
    oldest_valid_at_last_sweep_us: i64,
}

impl ReplayCache {
    pub(crate) fn new(max_count: usize, max_per_client: usize) -> Self {
        Self { clients: HashMap::new(), total_entries: 0, max_count, max_per_client, oldest_valid_at_last_sweep_us: 0 }
    }

    /// Remembers an authenticator, or refuses a replay.
    pub(crate) fn insert(
        &mut self,
        client: &Name,
        time_us: i64,
        cipher: &[u8],
        oldest_valid_us: i64,
    ) -> Result<(), Cause> {
        self.sweep(oldest_valid_us);
        let is_full = self.total_entries >= self.max_count;
        if is_full && !self.clients.contains_key(client) {
            return Err(Cause::ReplayCacheFull);
        }

        let hash = digest::digest(&digest::SHA256, cipher);
        let entry = Entry { time_us, hash: std::array::from_fn(|at| hash.as_ref()[at]) };
        let history = self.clients.entry(client.clone()).or_default();
        if history.newest_evicted.is_some_and(|newest_evicted| entry <= newest_evicted) {
            return Err(Cause::Forgotten);
        }
        let is_new = history.entries.insert(entry);
        if !is_new {
            return Err(Cause::Replay);
        }

        // Without space, the client's oldest entry makes room for the new one.
        if is_full || history.entries.len() > self.max_per_client {
            history.newest_evicted = history.entries.pop_first();
        } else {
            self.total_entries += 1;
        }
        Ok(())
    }

    /// Removes the entries from before `oldest_valid_us`, at most once in [`MIN_SWEEP_INTERVAL_US`].
    fn sweep(&mut self, oldest_valid_us: i64) {
        if oldest_valid_us.abs_diff(self.oldest_valid_at_last_sweep_us) < MIN_SWEEP_INTERVAL_US {
            return;
        }

        self.oldest_valid_at_last_sweep_us = oldest_valid_us;
        let first_kept = Entry { time_us: oldest_valid_us, hash: [0; 16] };
        for history in self.clients.values_mut() {
            history.entries = history.entries.split_off(&first_kept);
        }
        self.clients.retain(|_, history| !history.entries.is_empty());
        self.total_entries = self.clients.values().map(|history| history.entries.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn busy_client_loses_only_its_own_oldest_entries_and_cannot_replay_them() {
        let mut cache = ReplayCache::new(10, 2);
        let busy = name("busy@R");
        let other = name("other@R");
        for time in 1..=100 {
            assert_eq!(cache.insert(&busy, time, b"a", 0), Ok(()));
        }
        assert_eq!(cache.total_entries, 2);
        assert_eq!(cache.insert(&busy, 98, b"a", 0), Err(Cause::Forgotten));
        assert_eq!(cache.insert(&busy, 99, b"a", 0), Err(Cause::Replay));
        assert_eq!(cache.insert(&busy, 100, b"same time, another process", 0), Ok(()));
        assert_eq!(cache.insert(&other, 1, b"a", 0), Ok(()));
    }

    #[test]
    fn full_cache_refuses_new_clients_until_entries_expire() {
        let mut cache = ReplayCache::new(2, 2);
        let second = MIN_SWEEP_INTERVAL_US as i64;
        let mut insert =
            |client: &str, time: i64, oldest: i64| cache.insert(&name(client), time * second, b"a", oldest * second);
        assert_eq!((insert("a@R", 1, 0), insert("b@R", 2, 0)), (Ok(()), Ok(())));
        assert_eq!(insert("c@R", 3, 1), Err(Cause::ReplayCacheFull));
        assert_eq!(insert("b@R", 3, 1), Ok(()));
        assert_eq!(insert("c@R", 3, 2), Ok(()));
        assert_eq!(insert("b@R", 3, 3), Err(Cause::Replay));
        assert_eq!((cache.total_entries, cache.clients.len()), (2, 2));
    }
}
