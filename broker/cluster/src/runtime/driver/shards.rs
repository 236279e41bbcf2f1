//! The shards that this broker has open, and the slow operations on them.
//!
//! Slow operations run in tasks, and report their results to the state machine as events. A *proof* is a request to the
//! bucket which shows that no other broker had opened the shard when the request began.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lockgate_bucket::Bucket;
use lockgate_cluster_state::{CATALOG_SHARD, ClockReading, Epoch, Event, MonotonicTime, ShardId};
use lockgate_log::store::StoreError;
use lockgate_store_bucket::{BucketSettings, Shard, ShardEnvironment, stored_epoch};
use tokio::time::timeout;

use super::DriverInput;
use super::clocks::MachineClocks;
use super::handle::DriverHandle;

/// Limit for flushing memory before a move; the next owner replays the rest. Well below the failover time, after which
/// the controller stops waiting.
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
    /// Requests are slow because this broker is, so further proofs would only slow it more.
    pub(super) lacks_cpu: bool,
}

struct OpenShard {
    shard: Arc<Shard>,
    /// Whether the state machine was told of pending writes.
    has_pending_writes: bool,
    /// The journal's copies that the state machine was last told of.
    journal_copies: u32,
    /// Number of requested proofs. SlateDB runs one at a time.
    requested_proofs: Arc<AtomicU64>,
    /// Start of the running series of proofs, or of the last proof beside it.
    proof_began: MonotonicTime,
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

    pub(super) fn read_epoch(&self, shard: ShardId, request: u64) {
        let offline = self.environment.offline.clone();
        let bucket = self.bucket.clone();
        let handle = self.handle.clone();
        tokio::spawn(async move {
            let reading = offline.attempt(shard, stored_epoch(&bucket, shard));
            let epoch = match timeout(handle.bucket_timeout(), reading).await {
                Ok(Ok(epoch)) => Some(epoch.unwrap_or(0)),
                // `attempt` has logged the damage.
                Ok(Err(StoreError::Corrupt(_))) => None,
                Ok(Err(error)) => {
                    tracing::warn!(shard, %error, "shard epoch not read");
                    None
                }
                Err(_) => {
                    tracing::warn!(shard, "shard epoch not read: the bucket did not answer in time");
                    None
                }
            };
            handle.send_event(Event::EpochRead { request, epoch });
        });
    }

    pub(super) fn open(&self, shard: ShardId, expected: Epoch) {
        debug_assert!(self.open.keys().all(|(open, _)| *open != shard), "a shard is closed before it is opened again");
        let bucket = self.bucket.clone();
        let mut environment = self.environment.clone();
        if shard == CATALOG_SHARD {
            // Changes of the catalog are rare, and run one at a time. A long flush interval would save no requests, and would
            // slow down a series of changes, such as a `terraform apply`.
            let interval = &mut environment.settings.flush_interval;
            *interval = BucketSettings::default().flush_interval.min(*interval);
        }

        let handle = self.handle.clone();
        tokio::spawn(async move {
            let offline = environment.offline.clone();
            match offline.attempt(shard, Shard::open(&bucket, shard, Some(expected), environment)).await {
                Ok(opened) => {
                    debug_assert!(opened.epoch() as Epoch > expected, "opening a shard raises its epoch");
                    // Runs while the shard waits for the leases of its previous owner.
                    tokio::spawn(opened.preload_state());
                    handle.send(DriverInput::ShardOpened(opened));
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
        });
    }

    /// Registers an opened shard, and reports when it fails.
    pub(super) fn opened(&mut self, opened: Arc<Shard>) -> Event {
        let shard = opened.number();
        let epoch = opened.epoch() as Epoch;

        let mut failed = opened.failed();
        let handle = self.handle.clone();
        tokio::spawn(async move {
            if let Ok(reason) = failed.wait_for(Option::is_some).await {
                tracing::info!(shard, epoch, reason = reason.as_deref(), "shard closed");
            }
            handle.send_event(Event::ShardFailed { shard, epoch });
        });

        self.open.insert(
            (shard, epoch),
            OpenShard {
                shard: opened,
                has_pending_writes: false,
                journal_copies: 0,
                requested_proofs: Arc::default(),
                proof_began: MonotonicTime::default(),
            },
        );
        Event::ShardOpened { shard, epoch }
    }

    /// Proves that no other broker has opened the shard. All requests that arrive during one proof share the next one.
    pub(super) fn prove(&mut self, shard: ShardId, epoch: Epoch, clocks: &MachineClocks) {
        let Some(open) = self.open.get_mut(&(shard, epoch)) else { return };
        let now = clocks.now();
        let earlier_requests = open.requested_proofs.fetch_add(1, Ordering::AcqRel);
        if earlier_requests == 0 {
            open.proof_began = now.monotonic;
            tokio::spawn(run_proofs(
                open.shard.clone(),
                epoch,
                open.requested_proofs.clone(),
                self.handle.clone(),
                clocks.clone(),
            ));
            return;
        }

        // `run_proofs` is busy, and answers this request with its next proof. If the current proof is slow, a listing of the
        // bucket runs beside it as a second proof.
        let interval_ms = if shard == CATALOG_SHARD { CATALOG_OVERLAP_MS } else { DATA_OVERLAP_MS };
        if now.monotonic.since(open.proof_began) >= interval_ms && !self.lacks_cpu {
            open.proof_began = now.monotonic;
            tokio::spawn(prove_by_listing(open.shard.clone(), epoch, now, self.bucket.clone(), self.handle.clone()));
        }
    }

    pub(super) fn stop_writes(&self, shard: ShardId, epoch: Epoch) {
        let Some(open) = self.get(shard, epoch) else { return };
        let handle = self.handle.clone();
        let stopping = self.stopping.clone();
        tokio::spawn(async move {
            if let Ok(Err(error)) = timeout(FLUSH_TIMEOUT, open.flush_memory()).await {
                tracing::debug!(shard, %error, "shard memory not flushed before the move");
            }

            let event = match open.stop_writes().await {
                Ok(()) => Event::WritesStopped { shard, epoch },
                // The final flush has waited for the same writes, and has reported their failure.
                Err(_) if stopping.load(Ordering::Acquire) => return,
                Err(error) => {
                    tracing::warn!(shard, %error, "shard failed while stopping writes: unacknowledged records may be lost");
                    Event::ShardFailed { shard, epoch }
                }
            };
            handle.send_event(event);
        });
    }

    /// Fails the handle, so that it acknowledges nothing more.
    pub(super) fn fail(&self, shard: ShardId, epoch: Epoch) {
        if let Some(open) = self.open.get(&(shard, epoch)) {
            open.shard.abort();
        }
    }

    pub(super) fn close(&mut self, shard: ShardId, epoch: Epoch) {
        if let Some(open) = self.open.remove(&(shard, epoch)) {
            open.shard.abort();
        }
    }

    /// Reports the age of each shard's pending writes and the number of their copies, where these have changed.
    pub(super) fn pending_writes(&mut self, now: MonotonicTime) -> Vec<Event> {
        let mut events = Vec::new();
        for ((shard, epoch), open) in &mut self.open {
            let age = open.shard.undurable_age();
            if age.is_some() || open.has_pending_writes {
                open.has_pending_writes = age.is_some();
                let since = age.map(|age| now.before(age.as_millis() as u64));
                events.push(Event::WritesPending { shard: *shard, epoch: *epoch, since });
            }

            let copies = open.shard.journal_copies();
            if open.journal_copies != copies {
                open.journal_copies = copies;
                events.push(Event::JournalCopies { shard: *shard, epoch: *epoch, copies });
            }
        }
        events
    }
}

/// Runs one proof after the other, until no further one is requested.
async fn run_proofs(
    open: Arc<Shard>,
    epoch: Epoch,
    requested_proofs: Arc<AtomicU64>,
    handle: DriverHandle,
    clocks: MachineClocks,
) {
    let shard = open.number();
    loop {
        let covered_requests = requested_proofs.load(Ordering::Acquire);
        tokio::time::sleep(PROOF_DELAY).await;

        let began = clocks.now();
        match open.prove_ownership().await {
            Ok(_) => handle.send_event(Event::OwnershipProved { shard, epoch, began }),
            Err(StoreError::NotOwner(_)) => {
                handle.send_event(Event::ShardFailed { shard, epoch });
                return;
            }
            // The lease from the controller or the next proof may still allow the broker to continue.
            Err(error) => tracing::debug!(shard, %error, "shard ownership not proven"),
        }

        // Requests that arrived during this proof need one that begins after them.
        let all_requests = requested_proofs.fetch_sub(covered_requests, Ordering::AcqRel);
        if all_requests == covered_requests {
            return;
        }
    }
}

async fn prove_by_listing(open: Arc<Shard>, epoch: Epoch, began: ClockReading, bucket: Bucket, handle: DriverHandle) {
    // Failures are ignored here, because `run_proofs` reports them.
    if let Ok(Ok(())) = timeout(handle.bucket_timeout(), open.prove_ownership_by_listing(&bucket)).await {
        handle.send_event(Event::OwnershipProved { shard: open.number(), epoch, began });
    }
}
