//! The audit log: denied operations, failed authentications, changes over HTTP and moves of partitions, under the
//! log target `lockgate::audit`.
//!
//! A client can cause millions of entries, so they are limited per principal and host, and in total. The next entry
//! says how many were suppressed.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::moves::FinishedMove;
use lockgate_common::clock::Clock;
use parking_lot::Mutex;

use super::Session;
use super::token_bucket::{BucketRate, TokenBucket};

/// Entries of one principal on one host: 20 at once, then one per second.
const SOURCE_RATE: BucketRate = BucketRate { per_second: 1.0, burst_seconds: 20.0 };
/// Entries of all sources together: 500 at once, then 50 per second. Clients can invent names, but not disk space.
const TOTAL_RATE: BucketRate = BucketRate { per_second: 50.0, burst_seconds: 10.0 };
/// Principals and hosts with a bucket of their own (32 bytes each).
const MAX_SOURCES: usize = 10_000;
/// Minimum time between two searches for idle sources, which look at all of them.
const SWEEP_MS: i64 = 1000;
/// Characters of a name in an entry; clients choose the user name that they claim.
const NAME_CHARACTERS: usize = 256;
/// Characters of a reason. It may hold two names from a certificate, and the command that creates a better one.
const REASON_CHARACTERS: usize = 1000;

struct AuditLimits {
    total: TokenBucket,
    /// By a keyed hash of principal and host. Sources with the same hash share a bucket.
    sources: HashMap<u64, TokenBucket>,
    suppressed: u64,
    swept_ms: i64,
}

/// Writes audit entries. One per broker.
pub struct AuditLog {
    clock: Arc<dyn Clock>,
    hasher: RandomState,
    limits: Mutex<AuditLimits>,
    denied: AtomicU64,
    authentication_failures: AtomicU64,
}

impl AuditLog {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let now_ms = clock.now_ms();
        let total = TokenBucket::full(TOTAL_RATE, now_ms);
        let limits = AuditLimits { total, sources: HashMap::new(), suppressed: 0, swept_ms: now_ms };
        Self {
            clock,
            hasher: RandomState::new(),
            limits: Mutex::new(limits),
            denied: AtomicU64::new(0),
            authentication_failures: AtomicU64::new(0),
        }
    }

    /// Denied operations and authentication failures since the start, including suppressed entries.
    pub fn totals(&self) -> (u64, u64) {
        (self.denied.load(Ordering::Relaxed), self.authentication_failures.load(Ordering::Relaxed))
    }

    /// Logs an operation that an authenticated principal may not do.
    pub fn log_denied(&self, session: &Session, operation: Operation, resource: ResourceType, name: &str) {
        self.denied.fetch_add(1, Ordering::Relaxed);
        let Some(suppressed) = self.admit_entry(session.principal.as_str(), session.host) else { return };
        tracing::warn!(
            target: "lockgate::audit",
            parent: None,
            principal = %printable(session.principal.as_str(), NAME_CHARACTERS),
            host = %session.host,
            listener = %session.listener,
            operation = ?operation,
            resource = %printable(&format!("{resource:?}:{name}"), NAME_CHARACTERS),
            reason = "no ACL allows it, or one denies it",
            suppressed,
            "denied"
        );
    }

    /// Logs a failed authentication. `claimed` is the name that the client gave, if it got that far.
    pub fn log_authentication_failure(&self, claimed: Option<&str>, host: IpAddr, listener: &str, reason: &str) {
        self.authentication_failures.fetch_add(1, Ordering::Relaxed);
        let claimed = claimed.unwrap_or("");
        let Some(suppressed) = self.admit_entry(claimed, host) else { return };
        tracing::warn!(
            target: "lockgate::audit",
            parent: None,
            principal = %printable(claimed, NAME_CHARACTERS),
            host = %host,
            listener = %listener,
            reason = %printable(reason, REASON_CHARACTERS),
            suppressed,
            "authentication failed"
        );
    }

    /// Logs a change that was made. These entries are never suppressed.
    pub fn log_change(&self, session: &Session, operation: &str, resource: &str) {
        tracing::info!(
            target: "lockgate::audit",
            parent: None,
            principal = %printable(session.principal.as_str(), NAME_CHARACTERS),
            host = %session.host,
            listener = %session.listener,
            operation,
            resource = %printable(resource, REASON_CHARACTERS),
            "changed"
        );
    }

    /// Logs that an administrator has read what topic ACLs do not protect. These entries are never suppressed.
    pub fn log_read(&self, session: &Session, operation: &str) {
        tracing::info!(
            target: "lockgate::audit",
            parent: None,
            principal = %printable(session.principal.as_str(), NAME_CHARACTERS),
            host = %session.host,
            listener = %session.listener,
            operation,
            "read"
        );
    }

    /// Logs a move of a partition. These entries are never suppressed. The reason of a reassignment names its principal.
    pub fn log_move(&self, finished: &FinishedMove) {
        let moved = &finished.moved;
        tracing::info!(
            target: "lockgate::audit",
            parent: None,
            topic = finished.topic.as_str(),
            partition = moved.index,
            from_shard = moved.from,
            to_shard = moved.to,
            from_broker = finished.from_broker,
            to_broker = finished.to_broker,
            cause = moved.cause.as_str(),
            reason = %printable(&moved.reason, REASON_CHARACTERS),
            "partition moved"
        );
    }

    /// If an entry may be written, the number of entries that were suppressed since the last one.
    fn admit_entry(&self, principal: &str, host: IpAddr) -> Option<u64> {
        let source = self.hasher.hash_one((principal, host));
        let now_ms = self.clock.now_ms();
        let mut limits = self.limits.lock();
        if limits.sources.len() >= MAX_SOURCES && now_ms.abs_diff(limits.swept_ms) >= SWEEP_MS as u64 {
            limits.swept_ms = now_ms;
            limits.sources.retain(|_, bucket| !bucket.is_full(now_ms));
        }
        // If all buckets are in use, only the total rate limits new sources.
        let full = TokenBucket::full(SOURCE_RATE, now_ms);
        let bucket = match limits.sources.len() >= MAX_SOURCES {
            true => limits.sources.get_mut(&source),
            false => Some(limits.sources.entry(source).or_insert(full)),
        };
        let is_admitted = bucket.is_none_or(|bucket| bucket.take_one(SOURCE_RATE, now_ms).is_ok());
        if is_admitted && limits.total.take_one(TOTAL_RATE, now_ms).is_ok() {
            return Some(std::mem::take(&mut limits.suppressed));
        }
        limits.suppressed += 1;
        None
    }
}

/// Text without control characters, cut to `max` characters: a name cannot forge or fill a log line.
fn printable(text: &str, max: usize) -> String {
    text.chars().take(max).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use lockgate_common::clock::ManualClock;

    use super::*;

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn audit() -> (AuditLog, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::at(1_000_000));
        (AuditLog::new(clock.clone()), clock)
    }

    #[test]
    fn entries_of_one_source_are_limited_and_next_entry_counts_suppressed_ones() {
        let (audit, clock) = audit();
        let written = (0..100).filter(|_| audit.admit_entry("User:mallory", HOST).is_some()).count();
        assert_eq!(written, 20);
        assert_eq!(audit.admit_entry("User:alice", HOST), Some(80), "another source has its own bucket");
        clock.advance(1000);
        assert_eq!(audit.admit_entry("User:mallory", HOST), Some(0));
        assert_eq!(audit.admit_entry("User:mallory", HOST), None);
    }

    #[test]
    fn entries_of_many_sources_share_total_rate_and_bounded_memory() {
        let (audit, clock) = audit();
        let attempts = 3 * MAX_SOURCES;
        let written = (0..attempts).filter(|at| audit.admit_entry(&format!("User:{at}"), HOST).is_some()).count();
        assert_eq!(written, 500);
        assert!(audit.limits.lock().sources.len() <= MAX_SOURCES);
        clock.advance(60_000);
        assert!(audit.admit_entry("User:new", HOST).is_some());
        assert!(audit.limits.lock().sources.len() < MAX_SOURCES, "idle sources are dropped");
    }

    #[test]
    fn printable_replaces_control_characters_and_cuts_long_names() {
        let name = printable(&format!("a\nb\u{1b}[2J{}", "x".repeat(10_000)), NAME_CHARACTERS);
        assert!(name.starts_with("a\u{fffd}b\u{fffd}[2J"));
        assert_eq!(name.chars().count(), NAME_CHARACTERS);
    }
}
