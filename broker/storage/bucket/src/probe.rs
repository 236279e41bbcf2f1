//! Checks that an object store supports conditional writes, before a broker uses it.
//!
//! They keep two brokers from writing the same data. Some stores accept a condition and ignore it, or check it too early.
//!
//! The probe tests one object with a sequence of writes, and several more with *races* of concurrent writes. Each write has a unique
//! content, its *stamp*, so that reading the object back shows which write has won. A local directory is tested only for
//! create-if-absent.

use std::fmt::Display;

use futures_util::future::{join, join_all};
use lockgate_bucket::Bucket;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode, PutPayload, UpdateVersion};
use thiserror::Error as ThisError;
use uuid::Uuid;

/// Why a store cannot be used.
#[derive(Clone, Debug, ThisError, PartialEq, Eq)]
pub enum ProbeError {
    #[error(
        "{url}: the object store {what}, so two brokers could write the same data; use one that honours conditional writes, or a newer release of it"
    )]
    UnsafeStore { url: String, what: &'static str },
    #[error(
        "{url}: {operation} failed ({reason}); check that the address is right and that this broker may read and write there"
    )]
    Failed { url: String, operation: &'static str, reason: String },
}

/// The store does not delete objects. A cluster works without that, but its bucket only grows.
#[derive(Clone, Debug, ThisError, PartialEq, Eq)]
#[error("{url}: deleting an object failed ({reason}), so the bucket will only grow; allow this broker to delete there")]
pub struct DeleteError {
    url: String,
    reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeResult {
    /// The store's time when the probe object was written (ms since 1970, with a resolution of one second).
    pub store_ms: i64,
}

/// A store that checks conditions too early may pass a single race by chance.
const RACED_OBJECTS: usize = 4;
/// Concurrent requests for each of these objects. They are few, because some stores allow one change of an object per second.
const REQUESTS_PER_RACE: usize = 3;

/// Creates and replaces objects below `probe/`, with conditions that hold and conditions that do not.
pub async fn probe(bucket: &Bucket) -> Result<ProbeResult, ProbeError> {
    let paths = new_object_paths(bucket);
    let result = try_conditions(bucket, &paths).await;
    let deletion = delete(bucket.clone(), paths);
    // After a success, the broker starts without waiting for the deletion, which can be slow: some stores allow one change of an object
    // per second.
    if result.is_ok() {
        tokio::spawn(async {
            if let Err(error) = deletion.await {
                tracing::warn!(%error, "bucket refuses deletions");
            }
        });
    } else {
        _ = deletion.await;
    }
    result
}

/// Probes like [`probe`], but waits until its objects are deleted, for a process that ends afterwards. A failed deletion does not
/// fail the probe, and is returned beside the result.
pub async fn probe_and_delete(bucket: &Bucket) -> Result<(ProbeResult, Option<DeleteError>), ProbeError> {
    let paths = new_object_paths(bucket);
    let result = try_conditions(bucket, &paths).await;
    let delete_error = delete(bucket.clone(), paths).await.err();
    Ok((result?, delete_error))
}

/// Unique paths for the probe's objects: one for the sequence of writes, and one for each race.
fn new_object_paths(bucket: &Bucket) -> Vec<Path> {
    (0..=RACED_OBJECTS).map(|_| bucket.path(&format!("probe/{}", Uuid::new_v4()))).collect()
}

/// Runs the sequence of writes on the first of `paths`, and a race on each of the others.
async fn try_conditions(bucket: &Bucket, paths: &[Path]) -> Result<ProbeResult, ProbeError> {
    let probes: Vec<_> = paths.iter().map(|path| Probe { bucket, path }).collect();
    let (sequence_probe, race_probes) = (&probes[0], &probes[1..]);
    let sequence = sequence_probe.run();
    let races = join_all(race_probes.iter().map(Probe::race));

    // Waits for all requests, also after a failure, so that no object is written after its deletion.
    let (sequence_result, race_results) = join(sequence, races).await;
    let result = sequence_result?;
    for race_result in race_results {
        race_result?;
    }
    Ok(result)
}

/// Deletes the probe's objects. Those that cannot be deleted now are deleted by a controller later.
async fn delete(bucket: Bucket, paths: Vec<Path>) -> Result<(), DeleteError> {
    let results = join_all(paths.iter().map(|path| bucket.store.delete(path))).await;
    // `NotFound` counts as success: a repeated request does not find the object that its first attempt has deleted.
    let first_error =
        results.into_iter().filter_map(Result::err).find(|error| !matches!(error, Error::NotFound { .. }));
    match first_error {
        Some(error) => Err(DeleteError { url: bucket.url.clone(), reason: error.to_string() }),
        None => Ok(()),
    }
}

struct Probe<'a> {
    bucket: &'a Bucket,
    path: &'a Path,
}

/// Result of a conditional write.
enum PutOutcome {
    Done(UpdateVersion),
    Refused,
}

/// The probe's object as the store has it.
struct StoredStamp {
    stamp: String,
    version: UpdateVersion,
    written_ms: i64,
}

/// A unique stamp for the write at this position of the sequence.
fn sequence_stamp(position: u8) -> String {
    format!("{position} {}", Uuid::new_v4())
}

impl Probe<'_> {
    /// Runs the sequence of writes: two creations, and two replacements of the same version. The second of each has to be refused.
    async fn run(&self) -> Result<ProbeResult, ProbeError> {
        let created = self.create_twice().await?;
        if !self.bucket.local {
            self.replace_twice(created.version).await?;
        }
        Ok(ProbeResult { store_ms: created.written_ms })
    }

    /// Tests create-if-absent, and returns the object that was created.
    async fn create_twice(&self) -> Result<StoredStamp, ProbeError> {
        let stamp = sequence_stamp(1);
        let creation = self.put(&stamp, PutMode::Create, "creating an object").await?;
        let PutOutcome::Done(version) = creation else {
            return Err(self.unsafe_store("reports that an object exists although it was never created"));
        };

        let violation = "overwrites an object despite a create-if-absent condition";
        let repetition = self.put(&sequence_stamp(2), PutMode::Create, "creating an object again").await?;
        if let PutOutcome::Done(_) = repetition {
            return Err(self.unsafe_store(violation));
        }
        let written_ms = self.check_stamp(&stamp, violation).await?;
        Ok(StoredStamp { stamp, version, written_ms })
    }

    /// Tests replace-if-unchanged on the object, which has this `version` now.
    async fn replace_twice(&self, version: UpdateVersion) -> Result<(), ProbeError> {
        let if_unchanged = PutMode::Update(version);
        let stamp = sequence_stamp(3);
        let replacement = self.put(&stamp, if_unchanged.clone(), "replacing an object that is unchanged").await?;
        if let PutOutcome::Refused = replacement {
            return Err(self.unsafe_store("refuses to replace an object that is unchanged"));
        }
        self.check_stamp(&stamp, "loses a replacement that it acknowledged").await?;

        let violation = "overwrites an object despite a replace-if-unchanged condition";
        let repetition = self.put(&sequence_stamp(4), if_unchanged, "replacing an object that changed").await?;
        if let PutOutcome::Done(_) = repetition {
            return Err(self.unsafe_store(violation));
        }
        self.check_stamp(&stamp, violation).await?;
        Ok(())
    }

    /// Concurrent requests create the same object, and then replace it. Only one of them may succeed each time.
    async fn race(&self) -> Result<(), ProbeError> {
        // Opens the connections first, so that the requests arrive at the same time.
        join_all((0..REQUESTS_PER_RACE).map(|_| self.bucket.store.head(self.path))).await;

        let violation = "lets concurrent requests create an object despite a create-if-absent condition";
        let version = self.race_requests(PutMode::Create, "creating an object", violation).await?;
        if !self.bucket.local {
            let violation = "lets concurrent requests replace an object despite a replace-if-unchanged condition";
            self.race_requests(PutMode::Update(version), "replacing an object that is unchanged", violation).await?;
        }
        Ok(())
    }

    /// Runs one race, and returns the winner's version. `violation` is the error text for a store that lets several requests win.
    async fn race_requests(
        &self,
        mode: PutMode,
        operation: &'static str,
        violation: &'static str,
    ) -> Result<UpdateVersion, ProbeError> {
        let stamps: Vec<_> = (0..REQUESTS_PER_RACE).map(|_| Uuid::new_v4().to_string()).collect();
        let answers = join_all(stamps.iter().map(|stamp| self.put(stamp, mode.clone(), operation))).await;

        let mut winner = None;
        let mut last_error = None;
        for (stamp, answer) in stamps.iter().zip(answers) {
            match answer {
                Ok(PutOutcome::Done(_)) if winner.is_some() => return Err(self.unsafe_store(violation)),
                Ok(PutOutcome::Done(version)) => winner = Some((stamp, version)),
                Ok(PutOutcome::Refused) => {}
                Err(error) => last_error = Some(error),
            }
        }

        // Failed requests matter only if there is no winner.
        let Some((stamp, version)) = winner else {
            let all_refused = || self.request_failed(operation, "all concurrent requests were refused");
            return Err(last_error.unwrap_or_else(all_refused));
        };
        self.check_stamp(stamp, violation).await?;
        Ok(version)
    }

    /// Writes a stamp under a condition. A refusal may follow an earlier attempt of the same request whose response was
    /// lost. Then the stored object has this stamp, and the write counts as successful.
    async fn put(&self, stamp: &str, mode: PutMode, operation: &'static str) -> Result<PutOutcome, ProbeError> {
        let put = self.bucket.store.put_opts(self.path, PutPayload::from(stamp.to_owned()), mode.into()).await;
        match put {
            Ok(put) => Ok(PutOutcome::Done(put.into())),
            // Some stores return NotFound for a changed or deleted object.
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. } | Error::NotFound { .. }) => {
                let stored = self.read_back().await?;
                if stored.stamp == stamp { Ok(PutOutcome::Done(stored.version)) } else { Ok(PutOutcome::Refused) }
            }
            Err(Error::NotImplemented { .. } | Error::NotSupported { .. }) => {
                Err(self.unsafe_store("does not support conditional writes"))
            }
            Err(error) => Err(self.request_failed(operation, error)),
        }
    }

    /// Fails unless the object has this stamp. Returns the time of its last write (ms since 1970).
    async fn check_stamp(&self, stamp: &str, violation: &'static str) -> Result<i64, ProbeError> {
        let stored = self.read_back().await?;
        if stored.stamp == stamp { Ok(stored.written_ms) } else { Err(self.unsafe_store(violation)) }
    }

    async fn read_back(&self) -> Result<StoredStamp, ProbeError> {
        let read_error = |error: Error| self.request_failed("reading an object back", error);
        let object = self.bucket.store.get(self.path).await.map_err(read_error)?;
        let written_ms = object.meta.last_modified.timestamp_millis();
        let version = UpdateVersion { e_tag: object.meta.e_tag.clone(), version: object.meta.version.clone() };
        let bytes = object.bytes().await.map_err(read_error)?;
        Ok(StoredStamp { stamp: String::from_utf8_lossy(&bytes).into_owned(), version, written_ms })
    }

    fn unsafe_store(&self, what: &'static str) -> ProbeError {
        ProbeError::UnsafeStore { url: self.bucket.url.clone(), what }
    }

    fn request_failed(&self, operation: &'static str, reason: impl Display) -> ProbeError {
        ProbeError::Failed { url: self.bucket.url.clone(), operation, reason: reason.to_string() }
    }
}
