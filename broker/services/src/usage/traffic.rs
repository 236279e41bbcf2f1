//! Bytes in and out, by namespace and by principal. A cluster without namespaces counts nothing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use lockgate_auth::Session;
use lockgate_catalog::Catalog;
use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_extensions::PrincipalUsage;
use parking_lot::RwLock;
use uuid::Uuid;

/// Each gets its own time series.
const MAX_COUNTED_PRINCIPALS: usize = 1_000;
/// Every namespace gets its own counters, because the catalog already limits their number.
const COUNTED_NAMESPACES: usize = usize::MAX;
const FURTHER_PRINCIPALS: &str = "others";

#[derive(Clone, Copy)]
pub enum Direction {
    Produced,
    Fetched,
}

#[derive(Default)]
struct ByteCounts {
    produced: AtomicU64,
    fetched: AtomicU64,
}

impl ByteCounts {
    fn add(&self, direction: Direction, bytes: u64) {
        let counter = match direction {
            Direction::Produced => &self.produced,
            Direction::Fetched => &self.fetched,
        };
        counter.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The values of [`ByteCounts`] at one moment.
#[derive(Default)]
pub(super) struct ByteTotals {
    pub(super) produced: u64,
    pub(super) fetched: u64,
}

/// The counts by the name of a principal, or by the prefix of a namespace.
type Counters = RwLock<BTreeMap<String, ByteCounts>>;

#[derive(Default)]
pub struct Traffic {
    is_counted: AtomicBool,
    namespaces: Counters,
    principals: Counters,
}

/// Counts bytes for a name. Once there are `max_names`, new names are counted as [`FURTHER_PRINCIPALS`].
fn add(counters: &Counters, name: &str, max_names: usize, direction: Direction, bytes: u64) {
    let read_guard = counters.read();
    let name = if read_guard.len() < max_names || read_guard.contains_key(name) { name } else { FURTHER_PRINCIPALS };
    if let Some(counts) = read_guard.get(name) {
        counts.add(direction, bytes);
        return;
    }

    // The write lock is needed only the first time that a name is counted.
    drop(read_guard);
    counters.write().entry(name.to_owned()).or_default().add(direction, bytes);
}

fn read(counts: &ByteCounts) -> ByteTotals {
    ByteTotals { produced: counts.produced.load(Ordering::Relaxed), fetched: counts.fetched.load(Ordering::Relaxed) }
}

impl Traffic {
    /// Adapts to the current namespaces: starts or stops counting, and drops the counters that are no longer needed.
    pub(super) fn follow(&self, namespaces: &Namespaces) {
        self.is_counted.store(!namespaces.is_empty(), Ordering::Relaxed);
        self.namespaces.write().retain(|prefix, _| namespaces.get(prefix).is_some());
        if namespaces.is_empty() {
            self.principals.write().clear();
        }
    }

    pub(super) fn of_namespace(&self, prefix: &str) -> ByteTotals {
        self.namespaces.read().get(prefix).map(read).unwrap_or_default()
    }

    pub(super) fn of_principals(&self) -> Vec<PrincipalUsage> {
        self.principals
            .read()
            .iter()
            .map(|(principal, counters)| {
                let totals = read(counters);
                PrincipalUsage {
                    principal: principal.clone(),
                    produced_bytes: totals.produced,
                    fetched_bytes: totals.fetched,
                }
            })
            .collect()
    }
}

/// Adds the bytes of requests to the [`Traffic`] of their principals and namespaces.
#[derive(Clone, Copy)]
pub struct TrafficMeter<'a> {
    pub(crate) traffic: &'a Traffic,
    pub(crate) catalog: &'a Catalog,
}

impl TrafficMeter<'_> {
    pub fn count(&self, session: &Session, topic: Uuid, direction: Direction, bytes: u64) {
        let traffic = self.traffic;
        if !traffic.is_counted.load(Ordering::Relaxed) || bytes == 0 {
            return;
        }

        add(&traffic.principals, session.principal.as_str(), MAX_COUNTED_PRINCIPALS, direction, bytes);
        let image = self.catalog.image();
        let name = image.topic_names.get(&topic);
        if let Some(namespace) = name.and_then(|name| image.namespaces.of(ResourceType::Topic, name.as_str())) {
            add(&traffic.namespaces, &namespace.spec.prefix, COUNTED_NAMESPACES, direction, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_beyond_the_limit_share_one_counter() {
        let traffic = Traffic::default();
        for name in ["a", "b", "c", "a", "d"] {
            add(&traffic.principals, name, 2, Direction::Fetched, 1);
        }
        let counted = traffic.of_principals().into_iter().map(|it| format!("{}={}", it.principal, it.fetched_bytes));
        assert_eq!(Vec::from_iter(counted), ["a=2", "b=1", "others=2"]);
    }
}
