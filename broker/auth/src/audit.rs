//! The audit log: changes, logins, denied operations, failed authentications and moves of partitions, under the log
//! target `lockgate::audit`.
//!
//! A client can cause millions of entries, so two kinds of them are rate limited, each with limits of its own:
//!
//! - *Refusals*: denied operations, failed authentications and failed changes.
//! - *Routine* entries: logins, and frequent changes such as offset commits to a group of which the client is not a member.
//!
//! There is a limit for each *source*, and one for all sources together. A source is one principal on one host; for a
//! frequent change, it also includes the changed resource. Refusals and logins say how many entries were suppressed.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kafka_protocol::ResponseError;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::moves::FinishedMove;
use lockgate_common::clock::Clock;
use lockgate_extensions::PasswordAge;
use parking_lot::Mutex;

use super::token_bucket::{BucketRate, TokenBucket};
use super::{Proof, Session};

/// 20 at once, then one per second.
const REFUSAL_RATE_PER_SOURCE: BucketRate = BucketRate { per_second: 1.0, burst_seconds: 20.0 };
/// 5 at once, then one in 50 s.
const ROUTINE_RATE_PER_SOURCE: BucketRate = BucketRate { per_second: 0.02, burst_seconds: 250.0 };
/// The limit for the entries of all sources together: 500 at once, then 50 per second.
/// Without it, a client could fill the disk by claiming a new name for each attempt.
const TOTAL_RATE: BucketRate = BucketRate { per_second: 50.0, burst_seconds: 10.0 };
/// Maximum number of sources that have a bucket of their own (32 bytes each).
const MAX_SOURCES: usize = 10_000;
/// A sweep looks at all sources.
const MIN_SWEEP_INTERVAL_MS: i64 = 1000;
/// Clients choose the user name that they claim.
const MAX_NAME_CHARACTERS: usize = 256;
/// It also applies to a changed resource. The reason for refusing a certificate is long: it may hold two names, and the
/// command that creates a valid certificate.
const MAX_REASON_CHARACTERS: usize = 1000;

const RESULT_STORED: &str = "ok";
const RESULT_UNKNOWN: &str = "unknown";

/// Writes an entry that begins with the fields of a session.
macro_rules! session_entry {
    ($level:ident, $session:ident, $($fields:tt)+) => {
        tracing::$level!(
            target: "lockgate::audit",
            parent: None,
            principal = %printable($session.principal.as_str(), MAX_NAME_CHARACTERS),
            host = %$session.host,
            listener = %$session.listener,
            $($fields)+
        )
    };
}

/// The rate limits of one kind of entries, as token buckets. Each entry takes a token from its source and one from `total`.
struct AuditLimits {
    source_rate: BucketRate,
    total: TokenBucket,
    /// The bucket of each source, by a keyed hash of the source. Sources with the same hash share a bucket.
    sources: HashMap<u64, TokenBucket>,
    suppressed_since_last_entry: u64,
    swept_ms: i64,
}

/// Counts since the start, including suppressed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditTotals {
    pub denied_operations: u64,
    pub authentication_failures: u64,
}

/// Writes audit entries. A broker has one.
pub struct AuditLog {
    clock: Arc<dyn Clock>,
    hasher: RandomState,
    refusals: Mutex<AuditLimits>,
    /// Routine entries such as logins are limited apart from refusals, so that neither kind suppresses the other.
    routine: Mutex<AuditLimits>,
    denied_operations: AtomicU64,
    authentication_failures: AtomicU64,
}

impl AuditLog {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let now_ms = clock.now_ms();
        Self {
            clock,
            hasher: RandomState::new(),
            refusals: Mutex::new(AuditLimits::new(REFUSAL_RATE_PER_SOURCE, now_ms)),
            routine: Mutex::new(AuditLimits::new(ROUTINE_RATE_PER_SOURCE, now_ms)),
            denied_operations: AtomicU64::new(0),
            authentication_failures: AtomicU64::new(0),
        }
    }

    pub fn totals(&self) -> AuditTotals {
        AuditTotals {
            denied_operations: self.denied_operations.load(Ordering::Relaxed),
            authentication_failures: self.authentication_failures.load(Ordering::Relaxed),
        }
    }

    pub fn log_denied(&self, session: &Session, operation: Operation, resource: ResourceType, name: &str) {
        self.denied_operations.fetch_add(1, Ordering::Relaxed);
        let Some(suppressed) = self.admit_entry(&self.refusals, (session.principal.as_str(), session.host)) else {
            return;
        };
        session_entry!(
            warn,
            session,
            operation = ?operation,
            resource = %printable(&format!("{resource:?}:{name}"), MAX_NAME_CHARACTERS),
            reason = "no ACL allows it, or one denies it",
            suppressed,
            "denied"
        );
    }

    /// Logs a failed authentication. `claimed_name` is the name that the client gave, if it got that far.
    pub fn log_authentication_failure(&self, claimed_name: Option<&str>, host: IpAddr, listener: &str, reason: &str) {
        self.authentication_failures.fetch_add(1, Ordering::Relaxed);
        let claimed_name = claimed_name.unwrap_or("");
        let Some(suppressed) = self.admit_entry(&self.refusals, (claimed_name, host)) else { return };
        tracing::warn!(
            target: "lockgate::audit",
            parent: None,
            principal = %printable(claimed_name, MAX_NAME_CHARACTERS),
            host = %host,
            listener = %listener,
            reason = %printable(reason, MAX_REASON_CHARACTERS),
            suppressed,
            "authentication failed"
        );
    }

    pub fn log_login(&self, session: &Session, mechanism: &str) {
        let Some(suppressed) = self.admit_entry(&self.routine, (&session.principal, session.host)) else { return };
        let checked_password = session.principal.proof().and_then(Proof::password);
        let is_previous = checked_password.is_some_and(|password| password.age == PasswordAge::Previous);
        let password = is_previous.then_some("previous");
        session_entry!(info, session, mechanism, password, suppressed, "logged in");
    }

    /// Logs a change that was made. These entries are never suppressed.
    pub fn log_change(&self, session: &Session, operation: &str, resource: &str) {
        self.log_made(session, operation, resource, RESULT_STORED);
    }

    /// Logs a change that was made or has failed.
    pub fn log_result(&self, session: &Session, operation: &str, resource: &str, error: Option<ResponseError>) {
        match error {
            None => self.log_change(session, operation, resource),
            // The client is only told to try again, which is not a failure.
            Some(error) if is_redirect(error) => {}
            // The change may have been stored after the request gave up.
            Some(ResponseError::RequestTimedOut) => self.log_made(session, operation, resource, RESULT_UNKNOWN),
            Some(error) => self.log_failed_change(session, operation, resource, error),
        }
    }

    /// Logs a change that has failed. These entries are rate limited together with denials.
    fn log_failed_change(&self, session: &Session, operation: &str, resource: &str, error: ResponseError) {
        let source = (session.principal.as_str(), session.host);
        let Some(suppressed) = self.admit_entry(&self.refusals, source) else { return };
        session_entry!(
            warn,
            session,
            operation,
            resource = %printable(resource, MAX_REASON_CHARACTERS),
            result = %format_args!("{error:?}"),
            suppressed,
            "change failed"
        );
    }

    /// Returns a guard that logs a change when it is ended or dropped. So the change is logged even if its request is
    /// cancelled because the client disconnects.
    pub fn begin<'a>(&'a self, session: &'a Session, operation: &'a str, resource: String) -> PendingChange<'a> {
        PendingChange { log: self, session, operation, resource: Some(resource) }
    }

    /// Counts a frequent change of the resource `name` against the limit for routine entries. Returns whether it is within
    /// the limit, so that the caller should log it.
    pub fn is_routine_change_due(&self, session: &Session, name: &str) -> bool {
        let source = (&session.principal, session.host, name);
        self.admit_entry(&self.routine, source).is_some()
    }

    /// Writes the entry of a change that was made, or may have been made.
    fn log_made(&self, session: &Session, operation: &str, resource: &str, result: &str) {
        session_entry!(
            info,
            session,
            operation,
            resource = %printable(resource, MAX_REASON_CHARACTERS),
            result,
            "changed"
        );
    }

    /// Logs that an administrator has read data that topic ACLs do not protect. These entries are never suppressed.
    pub fn log_read(&self, session: &Session, operation: &str) {
        session_entry!(info, session, operation, "read");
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
            reason = %printable(&moved.reason, MAX_REASON_CHARACTERS),
            "partition moved"
        );
    }

    /// Counts an entry against the rate limits. Returns `None` if it has to be suppressed, and otherwise the number of entries
    /// that were suppressed since the last written one.
    fn admit_entry(&self, limits: &Mutex<AuditLimits>, source: impl Hash) -> Option<u64> {
        let source_hash = self.hasher.hash_one(source);
        let now_ms = self.clock.now_ms();
        limits.lock().admit(source_hash, now_ms)
    }
}

impl AuditLimits {
    fn new(source_rate: BucketRate, now_ms: i64) -> Self {
        let total = TokenBucket::full(TOTAL_RATE, now_ms);
        Self { source_rate, total, sources: HashMap::new(), suppressed_since_last_entry: 0, swept_ms: now_ms }
    }

    /// Admits an entry and returns the number of those that were suppressed before it, or suppresses it and returns `None`.
    fn admit(&mut self, source: u64, now_ms: i64) -> Option<u64> {
        self.sweep_idle_sources(now_ms);

        // The source's token comes first, so that a source beyond its own limit does not use up the total.
        if self.take_source_token(source, now_ms) && self.take_total_token(now_ms) {
            Some(std::mem::take(&mut self.suppressed_since_last_entry))
        } else {
            self.suppressed_since_last_entry += 1;
            None
        }
    }

    fn take_total_token(&mut self, now_ms: i64) -> bool {
        self.total.take_one(TOTAL_RATE, now_ms).is_ok()
    }

    /// Makes room if all buckets are in use. A bucket that has refilled belongs to an idle source, and is removed.
    fn sweep_idle_sources(&mut self, now_ms: i64) {
        if self.sources.len() >= MAX_SOURCES && now_ms.abs_diff(self.swept_ms) >= MIN_SWEEP_INTERVAL_MS as u64 {
            self.swept_ms = now_ms;
            self.sources.retain(|_, bucket| !bucket.is_full(now_ms));
        }
    }

    fn take_source_token(&mut self, source: u64, now_ms: i64) -> bool {
        if self.sources.len() >= MAX_SOURCES && !self.sources.contains_key(&source) {
            // There is no room for another bucket, so only the total rate limits this source.
            return true;
        }

        let bucket = self.sources.entry(source).or_insert(TokenBucket::full(self.source_rate, now_ms));
        bucket.take_one(self.source_rate, now_ms).is_ok()
    }
}

/// A change in progress. If it is dropped, its result is logged as unknown.
#[must_use]
pub struct PendingChange<'a> {
    log: &'a AuditLog,
    session: &'a Session,
    operation: &'a str,
    /// `None` once the result has been logged.
    resource: Option<String>,
}

impl PendingChange<'_> {
    /// Logs the result of the change. `error` is `None` if it has succeeded.
    pub fn end(mut self, error: Option<ResponseError>) {
        if let Some(resource) = self.resource.take() {
            self.log.log_result(self.session, self.operation, &resource, error);
        }
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if let Some(resource) = &self.resource {
            self.log.log_made(self.session, self.operation, resource, RESULT_UNKNOWN);
        }
    }
}

/// Text without control characters, cut to `max` characters: a name cannot forge or fill a log line.
fn printable(text: &str, max: usize) -> String {
    text.chars().take(max).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// Whether the error only sends the client to another broker, or lets it wait for one. Every move of a shard causes some.
pub fn is_redirect(error: ResponseError) -> bool {
    use ResponseError::*;
    matches!(
        error,
        NotLeaderOrFollower
            | LeaderNotAvailable
            | FencedLeaderEpoch
            | UnknownLeaderEpoch
            | NotCoordinator
            | CoordinatorLoadInProgress
            | NotController
    )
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
        let written = (0..100).filter(|_| audit.admit_entry(&audit.refusals, ("User:mallory", HOST)).is_some()).count();
        assert_eq!(written, 20);
        assert_eq!(
            audit.admit_entry(&audit.refusals, ("User:alice", HOST)),
            Some(80),
            "another source has its own bucket"
        );
        clock.advance(1000);
        assert_eq!(audit.admit_entry(&audit.refusals, ("User:mallory", HOST)), Some(0));
        assert_eq!(audit.admit_entry(&audit.refusals, ("User:mallory", HOST)), None);
    }

    #[test]
    fn entries_of_many_sources_share_total_rate_and_bounded_memory() {
        let (audit, clock) = audit();
        let attempts = 3 * MAX_SOURCES;
        let written = (0..attempts)
            .filter(|at| audit.admit_entry(&audit.refusals, (&format!("User:{at}"), HOST)).is_some())
            .count();
        assert_eq!(written, 500);
        assert!(audit.refusals.lock().sources.len() <= MAX_SOURCES);
        clock.advance(60_000);
        assert!(audit.admit_entry(&audit.refusals, ("User:new", HOST)).is_some());
        assert!(audit.refusals.lock().sources.len() < MAX_SOURCES, "idle sources are dropped");
    }

    #[test]
    fn printable_replaces_control_characters_and_cuts_long_names() {
        let name = printable(&format!("a\nb\u{1b}[2J{}", "x".repeat(10_000)), MAX_NAME_CHARACTERS);
        assert!(name.starts_with("a\u{fffd}b\u{fffd}[2J"));
        assert_eq!(name.chars().count(), MAX_NAME_CHARACTERS);
    }
}
