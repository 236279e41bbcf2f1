//! The shards that this broker has open, and the slow operations on them.
//!
//! Slow operations run in tasks, and report their results to the cluster's state machine as events.
//!
//! A [lease](lockgate_cluster_state::Lease) counts from the start of a proof, so new proofs are needed all the time. There are
//! two kinds:
//!
//! - [`run_proofs`] is the usual one. This task, of which a shard has at most one, asks SlateDB for one proof at a time.
//! - [`prove_by_listing`] lists the bucket instead. It overlaps a proof of the first kind that is slow.
//!
//! Reading and opening go through `offline_shards.attempt`, which logs damage and remembers the shard as offline.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lockgate_bucket::Bucket;
use lockgate_bucket::answers::timeout_since_answer;
use lockgate_cluster_state::{CATALOG_SHARD, ClockReading, Epoch, Event, MonotonicTime, ShardId};
use lockgate_log::store::StoreError;
use lockgate_store_bucket::{Shard, ShardEnvironment, stored_epoch};
use tokio::time::timeout;

use super::DriverInput;
use super::clocks::MachineClocks;
use super::handle::DriverHandle;

/// Time limit for flushing a shard's memory before a handover. The next owner replays the writes that were not flushed.
/// The limit is well below the failover time, after which the controller stops waiting for the handover.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before each proof. The state machine confirms the opening of a shard only with a proof from a later millisecond.
const PROOF_DELAY: Duration = Duration::from_millis(2);
/// While a proof of a data shard is slow, further proofs start beside it at this interval (ms), because reads wait for a
/// proof that began recently.
const DATA_OVERLAP_MS: u64 = 1_000;
/// The same interval for shard 0. All leases from the controller depend on its proofs, which are requested every 400 ms.
const CATALOG_OVERLAP_MS: u64 = 350;

pub(super) struct OpenShards {
    bucket: Bucket,
    environment: ShardEnvironment,
    handle: DriverHandle,
    open: HashMap<(ShardId, Epoch), OpenShard>,
    /// The broker is stopping: all shards are released, also those with unfinished operations.
    pub(super) stopping: Arc<AtomicBool>,
    /// Whether a lack of CPU is what makes requests to the bucket slow. Overlapping proofs would then only add to the load.
    pub(super) lacks_cpu: bool,
}

struct OpenShard {
    shard: Arc<Shard>,
    /// Whether the last [`Event::WritesPending`] said that the shard has unflushed writes.
    has_pending_writes: bool,
    reported_journal_copies: u32,
    unanswered_proof_requests: Arc<ProofRequests>,
    last_proof_started_at: MonotonicTime,
}

impl OpenShard {
    /// Returns an event with the age of the unflushed writes, while there are any. When the last write has become durable,
    /// one more event says so, in which `since` is `None`.
    fn report_pending_writes(&mut self, shard: ShardId, epoch: Epoch, now: MonotonicTime) -> Option<Event> {
        let age = self.shard.undurable_age();
        if age.is_none() && !self.has_pending_writes {
            return None;
        }

        self.has_pending_writes = age.is_some();
        let since = age.map(|age| now.before(age.as_millis() as u64));
        Some(Event::WritesPending { shard, epoch, since })
    }

    /// Returns an event if the number of the journal's copies has changed since the last one.
    fn report_journal_copies(&mut self, shard: ShardId, epoch: Epoch) -> Option<Event> {
        let copies = self.shard.journal_copies();
        if copies == self.reported_journal_copies {
            return None;
        }

        self.reported_journal_copies = copies;
        Some(Event::JournalCopies { shard, epoch, copies })
    }
}

/// Whether a new request for a proof needs a new task for [`run_proofs`].
#[derive(PartialEq, Eq)]
enum ProofTask {
    Needed,
    AlreadyStarted,
}

/// Counts the unanswered requests for a proof of one shard. [`run_proofs`] runs until none is left.
///
/// A proof answers only the requests from before its start. If two more requests arrive during the first proof, the count goes
/// from 1 to 3. That proof lowers it to 2, and the second proof to 0.
#[derive(Default)]
struct ProofRequests(AtomicU64);

impl ProofRequests {
    /// Adds a request. The task has to be started if no other request is unanswered.
    fn add(&self) -> ProofTask {
        let earlier_requests = self.0.fetch_add(1, Ordering::AcqRel);
        if earlier_requests == 0 { ProofTask::Needed } else { ProofTask::AlreadyStarted }
    }

    fn count(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    /// Removes answered requests, and returns the number of those that are left.
    fn remove(&self, answered: u64) -> u64 {
        self.0.fetch_sub(answered, Ordering::AcqRel) - answered
    }
}

impl OpenShards {
    pub(super) fn new(bucket: Bucket, environment: ShardEnvironment, handle: DriverHandle) -> Self {
        Self { bucket, environment, handle, open: HashMap::new(), stopping: Arc::default(), lacks_cpu: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn get(&self, shard: ShardId, epoch: Epoch) -> Option<Arc<Shard>> {
        self.open.get(&(shard, epoch)).map(|open| open.shard.clone())
    }

    /// Reads a shard's writer epoch from the bucket. The event has 0 for a shard that was never opened, and `None`
    /// after a failure.
    pub(super) fn read_epoch(&self, shard: ShardId, request: u64) {
        let offline_shards = self.environment.offline.clone();
        let bucket = self.bucket.clone();
        let handle = self.handle.clone();
        // The opening that follows lists the same folder, so both wait equally long for a page.
        let limit = self.environment.settings.open_timeout.max(handle.bucket_timeout());
        tokio::spawn(async move {
            let epoch_request = offline_shards.attempt(shard, stored_epoch(&bucket, shard));
            let epoch = match timeout_since_answer(limit, Box::pin(epoch_request)).await {
                Ok(Ok(epoch)) => Some(epoch.unwrap_or(0)),
                // `attempt` has logged the damage.
                Ok(Err(StoreError::Corrupt(_))) => None,
                Ok(Err(error)) => {
                    tracing::warn!(shard, %error, "shard epoch not read");
                    None
                }
                Err(_elapsed) => {
                    tracing::warn!(shard, "shard epoch not read: the bucket did not answer in time");
                    None
                }
            };
            handle.send_event(Event::EpochRead { request, epoch });
        });
    }

    /// Opens a shard as its new owner, provided that the bucket still has the writer epoch `expected_epoch`.
    pub(super) fn open(&self, shard: ShardId, expected_epoch: Epoch) {
        debug_assert!(self.open.keys().all(|(open, _)| *open != shard), "a shard is closed before it is opened again");
        let bucket = self.bucket.clone();
        let mut environment = self.environment.clone();
        if shard == CATALOG_SHARD {
            // The catalog has one write in progress at a time, with all changes that were waiting. A flush interval would only
            // delay the next one.
            environment.settings.flush_interval = Duration::ZERO;
        }

        tokio::spawn(open_and_report(bucket, shard, expected_epoch, environment, self.handle.clone()));
    }

    /// Registers an opened shard, starts a task that reports its failure, and returns the event for the state machine.
    pub(super) fn opened(&mut self, database: Arc<Shard>) -> Event {
        let shard = database.number();
        let epoch = database.epoch() as Epoch;

        let mut failure = database.failed();
        let handle = self.handle.clone();
        tokio::spawn(async move {
            if let Ok(reason) = failure.wait_for(Option::is_some).await {
                tracing::info!(shard, epoch, reason = reason.as_deref(), "shard closed");
            }
            handle.send_event(Event::ShardFailed { shard, epoch });
        });

        self.open.insert(
            (shard, epoch),
            OpenShard {
                shard: database,
                has_pending_writes: false,
                reported_journal_copies: 0,
                unanswered_proof_requests: Arc::default(),
                last_proof_started_at: MonotonicTime::default(),
            },
        );
        Event::ShardOpened { shard, epoch }
    }

    /// Proves that no other broker has opened the shard. All requests that arrive during one proof share the next one.
    pub(super) fn prove(&mut self, shard: ShardId, epoch: Epoch, clocks: &MachineClocks) {
        let Some(entry) = self.open.get_mut(&(shard, epoch)) else { return };
        let now = clocks.now();
        let task = entry.unanswered_proof_requests.add();
        if task == ProofTask::Needed {
            entry.last_proof_started_at = now.monotonic;
            tokio::spawn(run_proofs(
                entry.shard.clone(),
                epoch,
                entry.unanswered_proof_requests.clone(),
                self.handle.clone(),
                clocks.clone(),
            ));
            return;
        }

        // `run_proofs` is busy, and answers this request with its next proof. If the current proof is slow, a listing of the
        // bucket runs beside it as a second proof.
        let interval_ms = if shard == CATALOG_SHARD { CATALOG_OVERLAP_MS } else { DATA_OVERLAP_MS };
        let is_proof_slow = now.monotonic.since(entry.last_proof_started_at) >= interval_ms;
        if is_proof_slow && !self.lacks_cpu {
            entry.last_proof_started_at = now.monotonic;
            tokio::spawn(prove_by_listing(entry.shard.clone(), epoch, now, self.bucket.clone(), self.handle.clone()));
        }
    }

    /// Prepares the handover of a shard: flushes its memory, refuses new writes, and waits until the accepted writes
    /// are durable.
    pub(super) fn stop_writes(&self, shard: ShardId, epoch: Epoch) {
        let Some(database) = self.get(shard, epoch) else { return };
        let handle = self.handle.clone();
        let stopping = self.stopping.clone();
        tokio::spawn(async move {
            if let Ok(Err(error)) = timeout(FLUSH_TIMEOUT, database.flush_memory()).await {
                tracing::debug!(shard, %error, "shard memory not flushed before the move");
            }

            let event = match database.stop_writes().await {
                Ok(()) => Event::WritesStopped { shard, epoch },
                // A stopping broker has already logged the failure of these writes, in its final flush.
                Err(_) if stopping.load(Ordering::Acquire) => return,
                Err(error) => {
                    tracing::warn!(shard, %error, "shard failed while stopping writes: unacknowledged records may be lost");
                    Event::ShardFailed { shard, epoch }
                }
            };
            handle.send_event(event);
        });
    }

    /// Aborts the shard, so that it acknowledges nothing more. It stays registered until [`Self::close`].
    pub(super) fn abort(&self, shard: ShardId, epoch: Epoch) {
        if let Some(open) = self.open.get(&(shard, epoch)) {
            open.shard.abort();
        }
    }

    /// Aborts the shard without a flush, and forgets it.
    pub(super) fn close(&mut self, shard: ShardId, epoch: Epoch) {
        if let Some(open) = self.open.remove(&(shard, epoch)) {
            open.shard.abort();
        }
    }

    /// Returns the events that tell the state machine the age of each shard's unflushed writes, and any change in the number
    /// of its journal's copies. It remembers what it has reported.
    pub(super) fn pending_writes(&mut self, now: MonotonicTime) -> Vec<Event> {
        let mut events = Vec::new();
        for (&(shard, epoch), entry) in &mut self.open {
            events.extend(entry.report_pending_writes(shard, epoch, now));
            events.extend(entry.report_journal_copies(shard, epoch));
        }
        events
    }
}

/// Opens a shard's database, and sends the result to the task of the state machine.
async fn open_and_report(
    bucket: Bucket,
    shard: ShardId,
    expected_epoch: Epoch,
    environment: ShardEnvironment,
    handle: DriverHandle,
) {
    let offline_shards = environment.offline.clone();
    match offline_shards.attempt(shard, Shard::open(&bucket, shard, Some(expected_epoch), environment)).await {
        Ok(database) => {
            debug_assert!(database.epoch() as Epoch > expected_epoch, "opening a shard raises its epoch");
            // The preload uses the time in which the shard waits for the leases of its previous owner to expire.
            tokio::spawn(database.preload_state());
            handle.send(DriverInput::ShardOpened(database));
        }
        Err(error) => {
            match error {
                StoreError::NotOwner(_) => tracing::info!(shard, %error, "shard opened by another broker"),
                // `attempt` has logged the damage.
                StoreError::Corrupt(_) => {}
                _ => tracing::warn!(shard, %error, "shard not opened"),
            }
            handle.send_event(Event::ShardOpenFailed { shard });
        }
    }
}

/// Runs one proof after the other, until no further one is requested.
async fn run_proofs(
    database: Arc<Shard>,
    epoch: Epoch,
    unanswered_proof_requests: Arc<ProofRequests>,
    handle: DriverHandle,
    clocks: MachineClocks,
) {
    let shard = database.number();
    loop {
        // The proof of this round answers all requests that have arrived so far.
        let covered_requests = unanswered_proof_requests.count();
        tokio::time::sleep(PROOF_DELAY).await;

        let began = clocks.now();
        match database.prove_ownership().await {
            Ok(_) => handle.send_event(Event::OwnershipProved { shard, epoch, began }),
            Err(StoreError::NotOwner(_)) => {
                handle.send_event(Event::ShardFailed { shard, epoch });
                // The requests stay counted, so this task is not started again for the failed shard.
                return;
            }
            // This is no failure of the shard: the controller's lease or the next proof may still keep it in service.
            Err(error) => tracing::debug!(shard, %error, "shard ownership not proven"),
        }

        // Requests that arrived during this proof need one that begins after them.
        let newer_requests = unanswered_proof_requests.remove(covered_requests);
        if newer_requests == 0 {
            return;
        }
    }
}

/// Runs one overlapping proof, and reports it if it succeeds.
async fn prove_by_listing(
    database: Arc<Shard>,
    epoch: Epoch,
    began: ClockReading,
    bucket: Bucket,
    handle: DriverHandle,
) {
    // Failures are ignored here, because `run_proofs` reports them.
    if let Ok(Ok(())) = timeout(handle.bucket_timeout(), database.prove_ownership_by_listing(&bucket)).await {
        handle.send_event(Event::OwnershipProved { shard: database.number(), epoch, began });
    }
}
