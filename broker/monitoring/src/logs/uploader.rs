//! Writes the buffer to the bucket.
//!
//! The uploader has its own thread, runtime and connections. So it does not delay produce and fetch requests, and it
//! works before the broker has started and after the broker's runtime has ended.
//!
//! It uploads at a fixed interval, and a last time when it is stopped. A panic triggers an *early upload*, which does
//! not wait for the interval.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use std::{io, panic, thread};

use lockgate_bucket::{Bucket, UrlError, store_error_reason};
use lockgate_common::tasks::essential;
use lockgate_extensions::{LogLevel, LogStream};
use object_store::ObjectStoreExt;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::logs::LogBuffer;
use crate::logs::buffer::Batch;
use crate::logs::layer::EntryFields;
use crate::logs::limits::{LOG_STOP_TIMEOUT, LOG_UPLOAD_INTERVAL};
use crate::logs::object::{LogSource, encode_line};

/// Time after an early upload in which no other one starts, since a client may be able to cause many panics.
const EARLY_UPLOAD_PAUSE: Duration = Duration::from_secs(1);

type BrokerIdSource = Box<dyn Fn() -> Option<i32> + Send + Sync>;

/// The state that the uploader's thread shares with the rest of the process.
pub(crate) struct UploadContext {
    buffer: Arc<LogBuffer>,
    host: String,
    broker_id: OnceLock<BrokerIdSource>,
    /// The last id that the broker had. It names the entries that the broker logs after it has left its cluster.
    last_broker_id: Mutex<Option<i32>>,
    /// Wakes the uploader after a panic.
    upload_early: Notify,
    /// Wakes the uploader after `is_stopping` was set.
    stop: Notify,
    /// Makes the next upload the last one, whatever has triggered it.
    is_stopping: AtomicBool,
}

impl UploadContext {
    pub(crate) fn new(buffer: Arc<LogBuffer>, host: String) -> Arc<Self> {
        Arc::new(Self {
            buffer,
            host,
            broker_id: OnceLock::new(),
            last_broker_id: Mutex::default(),
            upload_early: Notify::new(),
            stop: Notify::new(),
            is_stopping: AtomicBool::new(false),
        })
    }

    pub(crate) fn follow_broker_id(&self, id_source: BrokerIdSource) {
        let read_id = self.broker_id.get_or_init(|| id_source);
        *self.last_broker_id.lock() = read_id();
    }

    /// Refreshes `last_broker_id`, and returns the host and the broker id for the first line of an object.
    fn source(&self) -> LogSource {
        let mut last_broker_id = self.last_broker_id.lock();
        if let Some(id) = self.broker_id.get().and_then(|read_id| read_id()) {
            *last_broker_id = Some(id);
        }
        LogSource { host: self.host.clone(), broker: *last_broker_id }
    }

    /// Waits until the next upload is due.
    async fn next_trigger(&self, previous: Option<Trigger>) -> Trigger {
        let pause = if previous == Some(Trigger::Panic) { EARLY_UPLOAD_PAUSE } else { Duration::ZERO };
        let panic_after_pause = async {
            tokio::time::sleep(pause).await;
            self.upload_early.notified().await;
        };

        tokio::select! {
            () = tokio::time::sleep(LOG_UPLOAD_INTERVAL) => Trigger::Interval,
            () = self.stop.notified() => Trigger::Stop,
            () = panic_after_pause => Trigger::Panic,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Trigger {
    Interval,
    Stop,
    Panic,
}

pub struct LogUploader {
    context: Arc<UploadContext>,
    /// Disconnects when the thread ends. Unlike a `JoinHandle`, it allows a wait with a timeout.
    thread_ended: mpsc::Receiver<()>,
}

impl LogUploader {
    /// Starts the thread. It calls `open` before each upload until that succeeds.
    pub fn start(
        buffer: Arc<LogBuffer>,
        host: String,
        open: impl AsyncFn() -> Result<Bucket, UrlError> + Send + 'static,
    ) -> io::Result<Self> {
        let context = UploadContext::new(buffer, host);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

        let (ended_sender, thread_ended) = mpsc::channel();
        let thread_context = context.clone();
        thread::Builder::new().name("log-upload".to_owned()).spawn(move || {
            let task = UploadTask::new(thread_context, open);
            // A panic of an essential task ends the process.
            runtime.block_on(essential("log upload", task.run()));
            drop(ended_sender);
        })?;
        Ok(Self { context, thread_ended })
    }

    /// Names the broker in the objects that are uploaded from now on.
    pub fn follow_broker_id(&self, id: impl Fn() -> Option<i32> + Send + Sync + 'static) {
        self.context.follow_broker_id(Box::new(id));
    }

    pub fn buffer(&self) -> &Arc<LogBuffer> {
        &self.context.buffer
    }

    /// Adds each panic of the process to the log, and starts an upload. The thread that panics does not wait for it.
    pub fn capture_panics(&self) {
        let context = self.context.clone();
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let mut fields = EntryFields::default();
            fields.set_text("message", "thread panicked");
            fields.set_text("thread", thread::current().name().unwrap_or_default());
            fields.set_text("reason", panic.payload_as_str().unwrap_or_default());
            if let Some(location) = panic.location() {
                fields.set_text("location", location);
            }

            context.buffer.add(fields.into_entry(LogLevel::Error, "lockgate::panic"));
            context.upload_early.notify_one();
            previous_hook(panic);
        }));
    }

    /// Uploads the remaining entries, and waits for that within a time limit.
    pub fn stop(self) {
        self.context.is_stopping.store(true, Ordering::SeqCst);
        self.context.stop.notify_one();

        // No message ever arrives: the thread drops the sender when it ends.
        let _ = self.thread_ended.recv_timeout(LOG_STOP_TIMEOUT);
        let bytes = self.context.buffer.observe().pending_bytes;
        if bytes > 0 {
            tracing::warn!(bytes, "end of the log not uploaded");
        }
    }
}

pub(crate) struct UploadTask<O> {
    context: Arc<UploadContext>,
    open: O,
    /// `None` until `open` has succeeded.
    bucket: Option<Bucket>,
    /// The batches that were taken from the buffer and are not uploaded yet. A retry writes a batch under the same
    /// name, so it makes no duplicates.
    queue: VecDeque<Batch>,
    is_failing: bool,
}

impl<O: AsyncFn() -> Result<Bucket, UrlError>> UploadTask<O> {
    pub(crate) fn new(context: Arc<UploadContext>, open: O) -> Self {
        Self { context, open, bucket: None, queue: VecDeque::new(), is_failing: false }
    }

    async fn run(mut self) {
        let mut last_trigger = None;
        loop {
            last_trigger = Some(self.context.next_trigger(last_trigger).await);

            // The flag is read before the upload, so that a stop during the upload is followed by one more.
            let is_last_upload = self.context.is_stopping.load(Ordering::SeqCst);
            self.upload().await;
            if is_last_upload {
                return;
            }
        }
    }

    /// Uploads everything, up to the first failure. In a series of failures, only the start and the end are logged.
    pub(crate) async fn upload(&mut self) {
        // The batches of a failed attempt are retried first. Until that works, new entries stay in the buffer, where
        // they fill a few large objects instead of one small object for each attempt.
        if let Err(error) = self.upload_queue().await {
            self.report_failure(&error);
            return;
        }
        self.report_success();

        self.queue = self.take_new_batches();
        if let Err(error) = self.upload_queue().await {
            self.report_failure(&error);
        }
    }

    fn report_failure(&mut self, error: &UploadError) {
        self.context.buffer.count_failed_upload();
        if !self.is_failing {
            self.is_failing = true;
            tracing::warn!(%error, "log upload failed: keeping entries in memory and retrying");
        }
    }

    fn report_success(&mut self) {
        if self.is_failing {
            self.is_failing = false;
            tracing::info!("log upload works again");
        }
    }

    /// Takes the batches out of the buffer, in the order of their upload.
    fn take_new_batches(&self) -> VecDeque<Batch> {
        let mut batches = self.context.buffer.take();
        // Audit entries go first, because a stop may leave time for only some batches.
        batches.sort_by_key(|batch| match batch.stream {
            LogStream::Audit => 0,
            LogStream::Broker => 1,
        });
        batches.into()
    }

    /// Uploads the queued batches in order. A batch whose upload fails stays in the queue.
    async fn upload_queue(&mut self) -> Result<(), UploadError> {
        while let Some(batch) = self.queue.front() {
            let bucket = match &self.bucket {
                Some(bucket) => bucket,
                None => {
                    let bucket = (self.open)().await?;
                    self.bucket.insert(bucket)
                }
            };

            let mut content = encode_line(&self.context.source());
            content.extend_from_slice(&batch.lines);
            let path = bucket.path(&batch.name.path(batch.stream));
            bucket.store.put(&path, content.into()).await?;

            // Until now, the buffer has counted the batch's bytes as pending.
            self.context.buffer.release(batch);
            self.queue.pop_front();
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
enum UploadError {
    #[error(transparent)]
    Open(#[from] UrlError),
    #[error("{}", store_error_reason(.0))]
    Store(#[from] object_store::Error),
}
