//! Opens and ends a [`Shard`], and starts its tasks.
//!
//! An orderly end is `stop_writes`, after which another broker may take over, and then `close`:
//!
//! | method | pending writes | tasks and database |
//! | --- | --- | --- |
//! | [`Shard::stop_writes`] | are awaited | keep running |
//! | [`Shard::close`] | are awaited, with a timeout | are ended and awaited |
//! | [`Shard::abort`] | have an unknown outcome | end in the background |
//!
//! Invariant: opening a shard fences every earlier owner, by raising the writer epoch in SlateDB's manifest. That epoch
//! is the leader epoch of all partitions in the shard.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, try_join};
use lockgate_bucket::Bucket;
use lockgate_common::format::Format;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use slatedb::config::{CloseOptions, FlushOptions, FlushType};
use slatedb::{CloseReason, Db};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

use super::acknowledger::run_acknowledger;
use super::backup::hold::{HoldRequest, run_checkpoint_cleanup};
use super::cold::warm::warm_headers;
use super::committer::run_committer;
use super::context::ShardContext;
use super::floor::run_floor;
use super::flusher::{run_flusher, run_memtable_flusher};
use super::integrity::read_manifest;
use super::journal::{read_journal, recover};
use super::keys;
use super::load::ShardHeaders;
use super::moves::loans::run_loans;
use super::objects::sweep::task::run_sweep;
use super::opening::{OpenDatabase, open_database, opened_by_another, wait_for_opening};
use super::preload::PreloadedState;
use super::progress::Progress;
use super::registry::ShardPartitions;
use super::repair::skip::skip_requested_offsets;
use super::rows::FORMAT_MARKER_VALUE;
use super::settings::ShardEnvironment;
use super::throttle::run_manifest_refresher;
use super::writer::{ShardWriter, WriteCommand, WriteOp, WriteRoute};
use super::{rejected, unknown};

/// Longest interval between two flushes of the memtable. The next owner replays all writes since the last one, and
/// reads one object for each flush of the write-ahead log, however small it is.
const MAX_MEMTABLE_AGE: Duration = Duration::from_secs(60);

/// A *shard* is a SlateDB database in the bucket that holds many partitions. Only its owner may write it: the broker
/// that opened it last.
///
/// This is an open shard, until [`Shard::close`] or [`Shard::abort`]. Dropping it is the same as aborting it.
pub struct Shard {
    number: u32,
    pub(super) context: Arc<ShardContext>,
    /// The state of partitions that was read ahead of their opening.
    pub(super) preloaded: PreloadedState,

    pub(super) hold_sender: mpsc::UnboundedSender<HoldRequest>,
    /// The work of [`Shard::stop_writes`], which all its callers wait for.
    stopping_writes: OnceLock<Shared<BoxFuture<'static, Result<(), StoreError>>>>,
    /// Cancelling this ends the tasks and closes the database. [`ShardContext::fail`] cancels it too.
    stop: CancellationToken,
    /// The shard's tasks. They have finished when the database is closed.
    tasks: TaskTracker,
}

pub(super) fn shard_path(bucket: &Bucket, number: u32) -> Path {
    bucket.path(&format!("shards/{number}"))
}

/// The writer epoch of a shard's last opening, successful or not; `None` if it was never opened. Does not open the shard.
pub async fn stored_epoch(bucket: &Bucket, number: u32) -> Result<Option<u64>, StoreError> {
    Ok(read_manifest(bucket, number).await?.map(|manifest| manifest.writer_epoch()))
}

impl Shard {
    /// Opens a shard, and recovers its previous owner's journal. Creates the shard if it has never existed.
    ///
    /// `expected_epoch` is the result of [`stored_epoch`], or 0 for a shard that was never opened. Only one opening with the same
    /// expected epoch succeeds. Without it, the shard is taken over from any owner. A failed opening may have used up an epoch.
    /// Errors: `NotOwner` if the epoch has changed, `Corrupt`, and `Unknown` for everything that may be temporary.
    pub async fn open(
        bucket: &Bucket,
        number: u32,
        expected_epoch: Option<u64>,
        environment: ShardEnvironment,
    ) -> Result<Arc<Self>, StoreError> {
        let timeout = environment.settings.open_timeout;
        let progress = Progress::default();
        let opening = open_database(bucket.clone(), number, expected_epoch, environment.clone(), progress.clone());
        let database = wait_for_opening(&progress, timeout, number, tokio::spawn(opening)).await?;

        let db = database.db.clone();
        match Self::start(bucket, number, database, environment, &progress).await {
            Ok(shard) => Ok(shard),
            Err(error) => {
                let is_fenced = matches!(db.subscribe().borrow().close_reason, Some(CloseReason::Fenced));
                close_database(db, timeout).await;
                Err(if is_fenced { opened_by_another(number) } else { error })
            }
        }
    }

    /// Loads the partitions of an open database, and spawns the shard's tasks.
    async fn start(
        bucket: &Bucket,
        number: u32,
        OpenDatabase { db, registry, last_written_wal_id }: OpenDatabase,
        environment: ShardEnvironment,
        progress: &Progress,
    ) -> Result<Arc<Self>, StoreError> {
        let writer_epoch = db.manifest().writer_epoch();
        if i32::try_from(writer_epoch).is_err() {
            return Err(rejected("the shard's writer epoch exceeds the largest leader epoch"));
        }
        let partitions = load_partitions(&db, number, &environment, progress).await?;

        *registry.write() = ShardPartitions { writer_epoch, ..partitions };

        let (command_sender, commands) = mpsc::unbounded_channel();
        let (hold_sender, hold_requests) = mpsc::unbounded_channel();
        let stop = CancellationToken::new();
        let floor_tasks = environment.floor_tasks.clone();
        let context =
            ShardContext::new(bucket.clone(), number, db, environment, registry, command_sender, stop.clone());

        let spawner =
            TaskSpawner { context: &context, stop: &stop, span: Self::span(number), tasks: TaskTracker::new() };
        spawner.spawn_write_path(commands, hold_requests);
        spawner.spawn_maintenance(last_written_wal_id, &floor_tasks);
        let tasks = spawner.finish();

        Ok(Arc::new(Self {
            number,
            context,
            preloaded: PreloadedState::default(),
            hold_sender,
            stopping_writes: OnceLock::new(),
            stop,
            tasks,
        }))
    }

    pub fn number(&self) -> u32 {
        self.number
    }

    /// The leader epoch of the partitions in this shard. A partition that has moved here adds its own epoch offset to it.
    pub fn epoch(&self) -> i32 {
        self.context.epoch
    }

    /// Watches for the end of the shard. The channel gets the reason when the shard is taken over or closed, or its store fails.
    pub fn failed(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.context.failed()
    }

    /// Whether the shard has failed, or moves to another broker.
    pub fn is_ending(&self) -> bool {
        self.context.is_ending()
    }

    /// How long the oldest record that is not durable has been waiting. More than a few seconds mean that the store stalls.
    pub fn undurable_age(&self) -> Option<Duration> {
        self.context.memory.undurable_age()
    }

    /// Names the shard in the log lines of a task.
    pub fn span(shard: u32) -> tracing::Span {
        tracing::debug_span!(target: "lockgate::span", parent: None, "shard", shard)
    }

    /// Memory of records that are not durable yet (bytes).
    pub fn undurable_bytes(&self) -> usize {
        self.context.memory.undurable_bytes()
    }

    /// Switches the shard to a format for good. Moves of partitions enable their format by themselves.
    pub async fn enable_format(&self, format: Format) -> Result<(), StoreError> {
        if !self.has_format(format) {
            let header = WriteOp::Put(keys::format(format), FORMAT_MARKER_VALUE);
            self.context.write_durably(vec![header], WriteRoute::Journal)?.await?;
            if format == Format::DataObjects {
                self.context.objects.enable();
            }
            self.context.registry.write().formats.insert(format);
        }
        Ok(())
    }

    pub fn has_format(&self, format: Format) -> bool {
        self.context.registry.read().formats.contains(&format)
    }

    /// Reads the manifest to check that no other broker has taken over the shard. Returns a time at which this broker was the
    /// owner for certain, just before the read.
    pub async fn prove_ownership(&self) -> Result<Instant, StoreError> {
        let started = Instant::now();
        self.context.check_usable()?;
        let read = self.context.db.refresh_manifest().await;
        read.map_err(|error| unknown(format_args!("the manifest of shard {}: {error}", self.number)))?;
        self.check_writer_epoch(self.context.db.manifest().writer_epoch())?;
        Ok(started)
    }

    /// Flushes the memtable while writes continue, so that the next owner has less to replay.
    pub async fn flush_memory(&self) -> Result<(), StoreError> {
        self.context.wait_readable().await?;
        let flush = self.context.db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable });
        flush.await.map_err(|error| unknown(format_args!("flushing shard {}: {error}", self.number)))
    }

    /// Ends all partition handles, and waits until all accepted appends are durable. Another broker can then open the shard. It
    /// does not have to wait for [`Shard::close`], which can take 4 to 15 s after heavy writes.
    ///
    /// A hand-over and the stop of the broker may both call this. Each of them waits, and gets the same result.
    pub async fn stop_writes(&self) -> Result<(), StoreError> {
        // The first caller creates the future. It is shared, so it runs once however many callers await it.
        let stopping_writes =
            self.stopping_writes.get_or_init(|| store_last_writes(self.context.clone()).boxed().shared());
        stopping_writes.clone().await
    }

    /// Ends the shard at once. The outcome of pending writes is unknown to their callers. The database is closed in the
    /// background.
    pub fn abort(&self) {
        self.context.fail("the shard was released");
        self.stop.cancel();
    }

    /// Stops writes and closes the database, each within `close_timeout`.
    pub fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let timeout = self.context.settings.close_timeout;
            let stop_result = match tokio::time::timeout(timeout, self.stop_writes()).await {
                Ok(result) => result,
                Err(_) => Err(unknown(format_args!("shard {} was closed before all writes were durable", self.number))),
            };
            // An orderly end takes the same path as a failure: `fail` cancels `self.stop`, on which the tasks end and the
            // database is closed.
            self.context.fail("the shard was closed");
            self.tasks.wait().await;
            stop_result
        })
    }
}

impl Drop for Shard {
    fn drop(&mut self) {
        self.abort();
    }
}

/// Starts the tasks of a shard that is being opened.
struct TaskSpawner<'a> {
    context: &'a Arc<ShardContext>,
    stop: &'a CancellationToken,
    span: tracing::Span,
    tasks: TaskTracker,
}

impl TaskSpawner<'_> {
    /// Spawns the four tasks that a write passes:
    ///
    /// 1. The writer collects `commands` into groups.
    /// 2. The committer gives each group to SlateDB.
    /// 3. The flusher makes SlateDB store it in the bucket.
    /// 4. The acknowledger, which learns of pending writes from the writer, tells their callers when they are durable.
    fn spawn_write_path(
        &self,
        commands: mpsc::UnboundedReceiver<WriteCommand>,
        hold_requests: mpsc::UnboundedReceiver<HoldRequest>,
    ) {
        let context = self.context;
        let (to_acknowledger, pending_writes) = mpsc::unbounded_channel();
        let (to_committer, groups) = mpsc::unbounded_channel();
        // All earlier writes are durable by now, so the last durable sequence number is the last one that was used.
        let last_sequence = context.db.subscribe().borrow().durable_seq;
        let writer = ShardWriter::new(context.clone(), last_sequence, to_committer, to_acknowledger);

        self.spawn(Box::pin(run_acknowledger(context.clone(), context.db.subscribe(), pending_writes)));
        self.spawn(Box::pin(writer.run(commands, hold_requests, self.stop.clone())));
        self.spawn(Box::pin(run_committer(context.clone(), groups, self.stop.clone())));
        self.spawn(Box::pin(run_flusher(context.clone(), self.stop.clone())));
    }

    /// Spawns the periodic tasks.
    fn spawn_maintenance(&self, last_written_wal_id: watch::Receiver<u64>, floor_tasks: &TaskTracker) {
        let context = self.context;
        let memtable_interval = context.settings.garbage_interval.min(MAX_MEMTABLE_AGE);

        self.spawn(Box::pin(run_memtable_flusher(context.clone(), memtable_interval, self.stop.clone())));
        self.spawn(Box::pin(run_manifest_refresher(context.clone(), self.stop.clone())));
        self.spawn(Box::pin(floor_tasks.track_future(run_floor(
            context.clone(),
            last_written_wal_id,
            self.stop.clone(),
        ))));
        self.spawn(Box::pin(run_sweep(context.clone(), self.stop.clone())));
        self.spawn(Box::pin(run_loans(context.clone(), self.stop.clone())));
        self.spawn(Box::pin(run_checkpoint_cleanup(context.clone(), self.stop.clone())));
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.spawn(fail_on_panic(self.context.clone(), task).instrument(self.span.clone()));
    }

    /// Spawns the last task, which closes the database once `stop` is cancelled. Returns the tracker of all tasks.
    fn finish(self) -> TaskTracker {
        let db = self.context.db.clone();
        let close_timeout = self.context.settings.close_timeout;
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.cancelled().await;
            close_database(db, close_timeout).await;
        });

        // This stops no task. It only lets `TaskTracker::wait` return when all have ended.
        self.tasks.close();
        self.tasks
    }
}

/// Reads the shard's headers, and recovers the writes that only the previous owner's journal has.
async fn load_partitions(
    db: &Db,
    number: u32,
    environment: &ShardEnvironment,
    progress: &Progress,
) -> Result<ShardPartitions, StoreError> {
    let ShardEnvironment { settings, clock, journal, .. } = environment;
    let reading = async {
        // The following scans need the files' filters.
        warm_headers(db).await;
        try_join(read_journal(db, number, journal.as_deref(), settings.open_timeout), ShardHeaders::read(db)).await
    };
    // This limit is longer than the wait for journal members, so that the error names them and not the bucket.
    let (journal_writes, mut headers) = progress.watch(number, 2 * settings.open_timeout, reading).await??;

    // The clock is advanced to the time of the last write, because SlateDB refuses writes with an earlier time.
    clock.observe(headers.written_ms).map_err(|error| unknown(format_args!("shard {number}: {error}")))?;
    if let Some(writes) = journal_writes {
        progress.watch(number, settings.open_timeout, recover(db, number, clock, writes, &mut headers)).await??;
    }
    let skipping = skip_requested_offsets(db, number, clock.now_ms(), &mut headers);
    progress.watch(number, settings.open_timeout, skipping).await??;
    headers.into_partitions()
}

/// Refuses further writes, and waits until the bucket has all earlier ones. The last write deletes the list of journal members,
/// because the next owner has nothing to recover from them.
async fn store_last_writes(context: Arc<ShardContext>) -> Result<(), StoreError> {
    let partitions = context.registry.all();
    for partition in &partitions {
        partition.log.lock().refuse_appends();
    }

    let mut last_ops = Vec::new();
    if let Some(journal) = context.journal() {
        journal.close();
        last_ops.push(WriteOp::Delete(keys::journal_members()));
    }
    // The write is queued at once, and has to be: after `stop_writes`, the queue takes no more.
    let durable_write = context.write_durably(last_ops, WriteRoute::Journal)?;
    context.stop_writes();
    durable_write.await?;
    if let Some(journal) = context.journal() {
        journal.released();
    }

    let reason: Arc<str> = Arc::from("the shard is released");
    for partition in &partitions {
        partition.fail(&reason);
    }
    Ok(())
}

/// Runs a task, and ends the shard if it panics, so that the shard is opened again with new tasks.
async fn fail_on_panic(context: Arc<ShardContext>, task: impl Future<Output = ()>) {
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        context.fail("a task of the shard panicked");
    }
}

/// Closes a database without a last flush: acknowledged writes are durable, and the next owner replays the write-ahead log.
pub(super) async fn close_database(db: Db, timeout: Duration) {
    let closing = db.close_with_options(CloseOptions::default().with_flush_type(None));
    match tokio::time::timeout(timeout, closing).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "shard database closed with an error"),
        Err(_) => tracing::warn!("shard database close timed out"),
    }
}
