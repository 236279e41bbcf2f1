//! Why brokers could not start. They leave the reason under `admin/`, where operators read it without a running broker.
//!
//! There is a fixed number of slots, each an object, and a hash of the host's name selects one. So a crash loop cannot
//! add more objects, and readers need no permission to list. Several hosts may share a slot.

use std::fmt;

use futures_util::future::try_join_all;
use object_store::ObjectStoreExt;
use serde::{Deserialize, Serialize};

use super::limits::{START_FAILURE_CHARACTERS, START_FAILURE_INTERVAL_MS, START_FAILURE_OBJECTS};
use super::{Bucket, ReadError};

/// A broker that failed before it had joined its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFailure {
    /// The time of the failure, by the broker's clock.
    pub time_ms: i64,
    pub host: String,
    pub version: String,
    /// The setting `revision`.
    pub revision: Option<String>,
    /// The settings are invalid, so a restart cannot help.
    pub is_bad_setting: bool,
    /// This host has failed before with this version and revision.
    pub is_repeated: bool,
    pub reason: String,
}

impl StartFailure {
    /// Makes the texts short, of one line, and safe for a terminal.
    fn printable(self) -> Self {
        let printable = |text: String| -> String {
            let characters = text.chars().take(START_FAILURE_CHARACTERS);
            characters.map(|character| if character.is_control() { ' ' } else { character }).collect()
        };
        Self {
            host: printable(self.host),
            version: printable(self.version),
            revision: self.revision.map(printable),
            reason: printable(self.reason),
            ..self
        }
    }

    fn has_release_of(&self, other: &Self) -> bool {
        self.version == other.version && self.revision == other.revision
    }

    /// Whether this failure need not be written, because the one in its slot is recent and reports the same.
    fn is_covered_by(&self, stored_failure: &Self) -> bool {
        // A host's second failure is always written, so that the slot gets the mark `is_repeated`.
        if stored_failure.host == self.host && !stored_failure.is_repeated {
            return false;
        }

        let is_recent = self.time_ms.abs_diff(stored_failure.time_ms) < START_FAILURE_INTERVAL_MS;
        let has_same_cause = if self.is_bad_setting {
            stored_failure.is_bad_setting && self.reason == stored_failure.reason
        } else {
            // All other failures count as the same: their texts may differ in each attempt, by an address or an id.
            !stored_failure.is_bad_setting
        };
        self.has_release_of(stored_failure) && is_recent && has_same_cause
    }
}

impl fmt::Display for StartFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (version {}", self.host, self.version)?;
        if let Some(revision) = &self.revision {
            write!(f, ", revision {revision}")?;
        }
        write!(f, "): {}", self.reason)
    }
}

fn object_name(slot: u32) -> String {
    format!("admin/start-failures/{slot}.json")
}

/// The slot for a host's failures. The hash uses the formula of Java's `String.hashCode`. Unlike Rust's standard
/// hashers, it is the same in every process and release.
fn slot_of(host: &str) -> u32 {
    let hash = host.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    hash % START_FAILURE_OBJECTS
}

impl Bucket {
    /// The latest failures, newest first. They stay after their brokers have started.
    pub async fn start_failures(&self) -> Result<Vec<StartFailure>, ReadError> {
        let slots = try_join_all((0..START_FAILURE_OBJECTS).map(|slot| self.start_failure(slot))).await?;
        let mut failures: Vec<_> = slots.into_iter().flatten().collect();
        failures.sort_by_key(|failure| std::cmp::Reverse(failure.time_ms));
        Ok(failures)
    }

    /// Reads a slot. Returns `None` if its object is missing or damaged. Denied access counts as missing, because that
    /// is how Google reports a missing object to users who may not list.
    async fn start_failure(&self, slot: u32) -> Result<Option<StartFailure>, ReadError> {
        match self.text(&object_name(slot)).await {
            Ok(text) => Ok(serde_json::from_str(&text).ok().map(StartFailure::printable)),
            Err(ReadError::Missing | ReadError::Denied(_) | ReadError::Unusable(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores a failure in place of its host's last one, and sets [`StartFailure::is_repeated`].
    pub async fn write_start_failure(&self, failure: StartFailure) -> object_store::Result<()> {
        let mut failure = failure.printable();
        let slot = slot_of(&failure.host);

        // A failed read is ignored: the write below either replaces the object, or fails too and says why.
        if let Ok(Some(stored_failure)) = self.start_failure(slot).await {
            if failure.is_covered_by(&stored_failure) {
                return Ok(());
            }
            failure.is_repeated = failure.host == stored_failure.host && failure.has_release_of(&stored_failure);
        }

        let json = serde_json::to_vec(&failure).expect("strings and numbers serialize to JSON");
        self.store.put(&self.path(&object_name(slot)), json.into()).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::TryStreamExt;
    use object_store::memory::InMemory;

    use super::*;

    fn bucket() -> Bucket {
        Bucket { store: Arc::new(InMemory::new()), prefix: "prod".into(), url: "s3://b/prod".to_owned(), local: false }
    }

    fn failure(host: &str, time_ms: i64) -> StartFailure {
        StartFailure {
            time_ms,
            host: host.to_owned(),
            version: "0.2.0".to_owned(),
            revision: Some("r1".to_owned()),
            is_bad_setting: false,
            is_repeated: false,
            reason: format!("attempt at {time_ms} failed"),
        }
    }

    /// The newest stored failure after this one was written.
    async fn written(bucket: &Bucket, failure: StartFailure) -> StartFailure {
        bucket.write_start_failure(failure).await.expect("written");
        bucket.start_failures().await.expect("read").remove(0)
    }

    #[tokio::test]
    async fn crash_loop_is_marked_as_repeated_and_written_once_a_minute() {
        let bucket = bucket();
        assert_eq!(bucket.start_failures().await, Ok(Vec::new()));
        assert_eq!(written(&bucket, failure("a", 0)).await, failure("a", 0));
        let second = StartFailure { is_repeated: true, ..failure("a", 2_000) };
        assert_eq!(written(&bucket, failure("a", 2_000)).await, second);
        assert_eq!(written(&bucket, failure("a", 61_000)).await, second);
        assert_eq!(written(&bucket, failure("a", 62_000)).await.time_ms, 62_000);
        assert_eq!(second.to_string(), "a (version 0.2.0, revision r1): attempt at 2000 failed");
    }

    #[tokio::test]
    async fn other_revision_and_other_bad_setting_are_written_at_once() {
        let bucket = bucket();
        for time_ms in 0..3 {
            let bad = StartFailure { is_bad_setting: true, ..failure("a", time_ms) };
            assert_eq!(written(&bucket, bad).await.time_ms, time_ms);
        }
        let other = StartFailure { revision: Some("r2".to_owned()), ..failure("a", 4) };
        assert_eq!(written(&bucket, other.clone()).await, other);
    }

    #[tokio::test]
    async fn failures_are_bounded_in_number_and_size() {
        let bucket = bucket();
        for number in 0..100 {
            let reason = format!("\u{1b}[2J\n{}", "x".repeat(100_000));
            let failure = StartFailure { reason, ..failure(&format!("ip-10-0-0-{number}"), number * 60_000) };
            bucket.write_start_failure(failure).await.expect("written");
        }
        let objects: Vec<_> = bucket.store.list(None).try_collect().await.expect("listed");
        assert_eq!(objects.len(), START_FAILURE_OBJECTS as usize);
        assert!(objects.iter().all(|object| object.size < 4_500), "{objects:?}");
        let failures = bucket.start_failures().await.expect("read");
        assert_eq!(failures[0].host, "ip-10-0-0-99");
        assert!(failures[0].reason.starts_with(" [2J x"));
    }

    #[tokio::test]
    async fn damaged_object_is_skipped_and_replaced() {
        let bucket = bucket();
        bucket.store.put(&bucket.path(&object_name(slot_of("a"))), "{".into()).await.expect("written");
        assert_eq!(bucket.start_failures().await, Ok(Vec::new()));
        assert_eq!(written(&bucket, failure("a", 0)).await, failure("a", 0));
    }
}
