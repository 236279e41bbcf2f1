//! Who holds the groups or transactional ids of a coordinator, and whether a principal may create another one.
//!
//! An entry counts for the principal that has created it. All principals share one [`SharedLimit`] of entries, with its reserve.
//!
//! A principal with many entries must not get the reserve after a restart. So its entries get *holder records*, which name
//! the principal, and which other readers of the topic skip. Most clusters need none: see [`needs_holder_record`].
//!
//! | when an entry is | the coordinator calls                                                           |
//! | ---------------- | ------------------------------------------------------------------------------- |
//! | created          | `admit` before, and `store_holder` after                                        |
//! | deleted          | `forget_holder`                                                                 |
//! | loaded           | `loaded_holder`, and after the partition's last entry `remove_unused_holders`   |
//!
//! A namespace can have its own limit, which counts the entries of all brokers.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::ResourceType;
use lockgate_common::holdings::{Holding, Holdings, SharedLimit};
use lockgate_log::records::{NewRecord, Record};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{CoordinatorEntry, CoordinatorRuntime};

/// The number is far from those of Kafka's keys and from that of share state (10000).
/// The rest of the key is the entry's id, and the value is the principal.
const HOLDER_KEY_PREFIX: [u8; 2] = 11_000_i16.to_be_bytes();
/// Holder records begin at this fraction (1/n) of [`SharedLimit::little`].
const STORED_FROM_DIVISOR: u64 = 2;
const TOMBSTONES_PER_BATCH: usize = 500;
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The client that has sent a request. The entries that it creates or changes count towards the limits of its principal.
#[derive(Clone)]
pub struct Requester {
    pub principal: Arc<str>,
    /// The image by which the request was authorized. It has the namespaces and their limits.
    pub image: Arc<CatalogImage>,
}

#[cfg(test)]
impl Requester {
    pub(crate) fn for_tests() -> &'static Self {
        static REQUESTER: std::sync::LazyLock<Requester> =
            std::sync::LazyLock::new(|| Requester { principal: "User:test".into(), image: Arc::default() });
        &REQUESTER
    }
}

/// The number of entries in each namespace, by the namespace's prefix.
pub type NamespaceCounts = BTreeMap<String, u64>;

pub struct Admission {
    resource: ResourceType,
    pub limit: SharedLimit,
    /// The number of entries of each principal.
    pub holdings: Arc<Holdings>,
    counts: Mutex<Counts>,
    limit_logged_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Counts {
    /// This broker's entries at the last recount, plus those that it has admitted since.
    own: NamespaceCounts,
    /// The entries of all other brokers.
    of_peers: NamespaceCounts,
}

/// Counts an entry for its holder until it is dropped.
#[derive(Debug)]
pub struct EntryHolder {
    holding: Holding,
    has_holder_record: bool,
}

impl EntryHolder {
    pub fn principal(&self) -> Option<&str> {
        self.holding.holder()
    }
}

impl Admission {
    pub(super) fn new(resource: ResourceType, limit: usize) -> Self {
        let limit = SharedLimit::fixed(limit);
        Self { resource, limit, holdings: Arc::default(), counts: Mutex::default(), limit_logged_at: Mutex::default() }
    }

    pub fn own_counts(&self) -> NamespaceCounts {
        self.counts.lock().own.clone()
    }

    /// Returns the number of a namespace's entries in the whole cluster.
    pub fn count_of(&self, prefix: &str) -> u64 {
        let counts = self.counts.lock();
        counts.own.get(prefix).unwrap_or(&0) + counts.of_peers.get(prefix).unwrap_or(&0)
    }

    pub fn set_peer_counts(&self, of_peers: NamespaceCounts) {
        self.counts.lock().of_peers = of_peers;
    }

    /// Checks the limit of the namespace that `id` belongs to, if there is one.
    fn check_namespace(&self, id: &str, requester: &Requester) -> Result<(), ResponseError> {
        let Some(namespace) = requester.image.namespaces.of(self.resource, id) else { return Ok(()) };
        let prefix = &namespace.spec.prefix;
        let limits = namespace.spec.limits;
        let limit = if self.resource == ResourceType::Group { limits.groups } else { limits.transactional_ids };

        if let Some(limit) = limit
            && self.count_of(prefix) >= limit
        {
            let is_refused = !namespace.spec.report_only;
            self.log_namespace_limit(prefix, id, &requester.principal, limit, is_refused);
            if is_refused {
                return Err(ResponseError::PolicyViolation);
            }
        }
        Ok(())
    }

    fn add_to_namespace(&self, id: &str, image: &CatalogImage) {
        if let Some(namespace) = image.namespaces.of(self.resource, id) {
            *self.counts.lock().own.entry(namespace.spec.prefix.clone()).or_default() += 1;
        }
    }

    fn log_namespace_limit(&self, namespace: &str, id: &str, principal: &str, limit: u64, is_refused: bool) {
        let resource = self.resource;
        self.log_rate_limited(|| {
            tracing::warn!(namespace, ?resource, id, principal, limit, is_refused, "namespace limit reached");
        });
    }

    fn log_shared_limit(&self, id: &str, principal: Option<&str>, held_count: Option<u64>) {
        self.log_rate_limited(|| {
            if self.resource == ResourceType::Group {
                tracing::warn!(group = id, principal, held = held_count, "too many groups: delete unused ones");
            } else {
                tracing::warn!(transactional_id = id, principal, held = held_count, "too many transactional ids");
            }
        });
    }

    fn log_rate_limited(&self, write_log: impl FnOnce()) {
        let mut limit_logged_at = self.limit_logged_at.lock();
        let is_due = limit_logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL);
        if is_due {
            *limit_logged_at = Some(Instant::now());
            drop(limit_logged_at);
            write_log();
        }
    }
}

impl<T> CoordinatorRuntime<T> {
    /// Checks the limits for a new entry, and counts it for its principal and its namespace. Call [`Self::store_holder`] once the
    /// entry is created. `requester` is `None` if the entry is mirrored from another cluster.
    pub(crate) fn admit(&self, id: &str, requester: Option<&Requester>) -> Result<EntryHolder, ResponseError> {
        let Admission { limit, holdings, .. } = &self.admission;
        let principal = requester.map(|requester| &*requester.principal);
        let held_count = principal.map(|principal| holdings.held_by(principal));

        let entry_count = self.partitions.entry_count() as u64;
        let new_entries = 1;
        let fits_limit_or_reserve = holdings.admits_at(*limit, entry_count, principal, new_entries);
        if !fits_limit_or_reserve {
            self.admission.log_shared_limit(id, principal, held_count);
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        if let Some(requester) = requester {
            self.admission.check_namespace(id, requester)?;
            self.admission.add_to_namespace(id, &requester.image);
        }

        let has_holder_record = held_count.is_some_and(|count| needs_holder_record(*limit, count));
        let holding = holdings.take(principal, 1);
        Ok(EntryHolder { holding, has_holder_record })
    }

    /// Appends the holder record of a new entry, if [`Self::admit`] has decided that it needs one.
    pub(crate) fn store_holder(&self, entry: &CoordinatorEntry<T>, holder: Option<&EntryHolder>, now_ms: i64) {
        if let Some(holder) = holder
            && holder.has_holder_record
            && let Some(principal) = holder.principal()
        {
            self.append_holder(entry, HolderValue::Principal(principal), now_ms);
        }
    }

    /// Deletes the record of an entry's holder. Call it before the entry is removed, so that the tombstone comes before
    /// the record for the next entry with the same id.
    pub(crate) fn forget_holder(&self, entry: &CoordinatorEntry<T>, holder: Option<&EntryHolder>, now_ms: i64) {
        if holder.is_some_and(|holder| holder.has_holder_record) {
            self.append_holder(entry, HolderValue::Tombstone, now_ms);
        }
    }

    /// Appends a holder record. No request waits for it: if it is lost, the entry merely has no holder after the next load.
    fn append_holder(&self, entry: &CoordinatorEntry<T>, value: HolderValue<'_>, now_ms: i64) {
        let Some(partition) = self.partitions.get(entry.partition) else { return };
        partition.append(entry, || {
            let _ = self.log.append(entry.partition, &[holder_record(&entry.id, value, now_ms)]);
        });
    }

    /// Takes the holder of a loaded entry out of `holders`, and counts the entry for that principal. Returns `None` if the entry
    /// has no holder record.
    pub(crate) fn loaded_holder(&self, holders: &mut StoredHolders, id: &str) -> Option<EntryHolder> {
        let principal = holders.principals.remove(id)?;
        Some(EntryHolder { holding: self.admission.holdings.take(Some(&principal), 1), has_holder_record: true })
    }

    /// Removes the records of holders whose entries were never stored, or were deleted without these records.
    pub(crate) fn remove_unused_holders(&self, partition: i32, unused: StoredHolders, now_ms: i64) {
        let tombstones: Vec<_> =
            unused.principals.keys().map(|id| holder_record(id, HolderValue::Tombstone, now_ms)).collect();
        for batch in tombstones.chunks(TOMBSTONES_PER_BATCH) {
            // If this fails, the next load finds the same records and tries again.
            let _ = self.log.append(partition, batch);
        }
    }

    /// Counts this broker's entries by the namespaces of the image.
    pub fn count_by_namespace(&self, image: &CatalogImage) -> NamespaceCounts {
        let mut counts = BTreeMap::<&str, u64>::new();
        for entry in self.partitions.entries() {
            if let Some(namespace) = image.namespaces.of(self.admission.resource, &entry.id) {
                *counts.entry(&namespace.spec.prefix).or_default() += 1;
            }
        }
        counts.into_iter().map(|(prefix, count)| (prefix.to_owned(), count)).collect()
    }

    /// Replaces this broker's namespace counts by fresh ones. They drift upwards, because deleting an entry does not lower them.
    pub fn recount(&self, image: &CatalogImage) {
        let own = self.count_by_namespace(image);
        self.admission.counts.lock().own = own;
    }
}

/// Whether the next entry of a principal that has `held_count` entries gets a holder record.
///
/// Suppose that the reserve is for principals with up to 100 entries. A principal's first 50 entries then get no record, and
/// all later ones do. If it has 400, a restart still counts 350 of them, which keeps it out of the reserve.
fn needs_holder_record(limit: SharedLimit, held_count: u64) -> bool {
    held_count >= limit.little() / STORED_FROM_DIVISOR
}

enum HolderValue<'a> {
    Principal(&'a str),
    Tombstone,
}

fn holder_record(id: &str, value: HolderValue<'_>, timestamp: i64) -> NewRecord {
    let key = Some([&HOLDER_KEY_PREFIX, id.as_bytes()].concat().into());
    let value = match value {
        HolderValue::Principal(principal) => Some(Bytes::copy_from_slice(principal.as_bytes())),
        HolderValue::Tombstone => None,
    };
    NewRecord { key, value, timestamp }
}

/// The holders in the records of a partition, by id.
#[derive(Default)]
pub(crate) struct StoredHolders {
    principals: HashMap<String, String>,
}

impl StoredHolders {
    /// Applies a holder's record. Returns false for any other kind of record.
    pub(crate) fn apply(&mut self, record: &Record) -> bool {
        let Some(id) = record.key.as_ref().and_then(|key| key.strip_prefix(&HOLDER_KEY_PREFIX)) else { return false };
        let id = String::from_utf8_lossy(id).into_owned();
        match &record.value {
            Some(principal) => self.principals.insert(id, String::from_utf8_lossy(principal).into_owned()),
            None => self.principals.remove(&id),
        };
        true
    }
}
