//! The replay cache, which ensures that each authenticator logs in only once.
//!
//! An authenticator is remembered for as long as its time is within the clock skew. After that it is refused for its
//! age, and a sweep removes its entry.

use std::collections::{BTreeSet, HashMap};

use ring::digest;

use crate::{Cause, Name};

/// Minimum time between two searches for expired entries, which look at all clients (microseconds).
const SWEEP_US: u64 = 1_000_000;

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
    /// The newest entry that was dropped for lack of space. Authenticators up to this one are refused, because the
    /// cache no longer knows whether they were used.
    forgotten: Option<Entry>,
}

pub(crate) struct ReplayCache {
    clients: HashMap<Name, ClientEntries>,
    /// The number of entries of all clients.
    count: usize,
    max_count: usize,
    max_per_client: usize,
    /// The `oldest_us` of the last sweep.
    swept_us: i64,
}

impl ReplayCache {
    pub(crate) fn new(max_count: usize, max_per_client: usize) -> Self {
        Self { clients: HashMap::new(), count: 0, max_count, max_per_client, swept_us: 0 }
    }

    /// Remembers an authenticator, or refuses a replay.
    /// `oldest_us` is the earliest time of an authenticator that the caller still accepts. Older entries have expired.
    pub(crate) fn insert(&mut self, client: &Name, time_us: i64, cipher: &[u8], oldest_us: i64) -> Result<(), Cause> {
        self.sweep(oldest_us);
        let is_full = self.count >= self.max_count;
        if is_full && !self.clients.contains_key(client) {
            return Err(Cause::ReplayCacheFull);
        }

        let hash = digest::digest(&digest::SHA256, cipher);
        let entry = Entry { time_us, hash: std::array::from_fn(|at| hash.as_ref()[at]) };
        let history = self.clients.entry(client.clone()).or_default();
        if history.forgotten.is_some_and(|forgotten| entry <= forgotten) {
            return Err(Cause::Forgotten);
        }
        let is_new = history.entries.insert(entry);
        if !is_new {
            return Err(Cause::Replay);
        }

        // Without space, the client's oldest entry makes room for the new one.
        if is_full || history.entries.len() > self.max_per_client {
            history.forgotten = history.entries.pop_first();
        } else {
            self.count += 1;
        }
        Ok(())
    }

    /// Removes the entries from before `oldest_us`, at most once in [`SWEEP_US`].
    fn sweep(&mut self, oldest_us: i64) {
        if oldest_us.abs_diff(self.swept_us) < SWEEP_US {
            return;
        }

        self.swept_us = oldest_us;
        let first_kept = Entry { time_us: oldest_us, hash: [0; 16] };
        for history in self.clients.values_mut() {
            history.entries = history.entries.split_off(&first_kept);
        }
        self.clients.retain(|_, history| !history.entries.is_empty());
        self.count = self.clients.values().map(|history| history.entries.len()).sum();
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
        assert_eq!(cache.count, 2);
        assert_eq!(cache.insert(&busy, 98, b"a", 0), Err(Cause::Forgotten));
        assert_eq!(cache.insert(&busy, 99, b"a", 0), Err(Cause::Replay));
        assert_eq!(cache.insert(&busy, 100, b"same time, another process", 0), Ok(()));
        assert_eq!(cache.insert(&other, 1, b"a", 0), Ok(()));
    }

    #[test]
    fn full_cache_refuses_new_clients_until_entries_expire() {
        let mut cache = ReplayCache::new(2, 2);
        let second = SWEEP_US as i64;
        let mut insert =
            |client: &str, time: i64, oldest: i64| cache.insert(&name(client), time * second, b"a", oldest * second);
        assert_eq!((insert("a@R", 1, 0), insert("b@R", 2, 0)), (Ok(()), Ok(())));
        assert_eq!(insert("c@R", 3, 1), Err(Cause::ReplayCacheFull));
        assert_eq!(insert("b@R", 3, 1), Ok(()));
        assert_eq!(insert("c@R", 3, 2), Ok(()));
        assert_eq!(insert("b@R", 3, 3), Err(Cause::Replay));
        assert_eq!((cache.count, cache.clients.len()), (2, 2));
    }
}
