//! The simulated bucket, and each process's faulty connection to it.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::DateTime;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use lockgate_common::clock::Clock;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The start of a run: 15 s before a time span of records ends.
const START_MS: i64 = 1_800_000_000_000 - 15_000;

#[derive(Debug)]
pub(super) struct SimulatedBucket {
    content: InMemory,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// When each object was written, in simulated time. The garbage collector needs it.
    written_ms: BTreeMap<Path, i64>,
    random: StdRng,
    is_faulty: bool,
    trace: DefaultHasher,
}

impl Clock for SimulatedBucket {
    fn now_ms(&self) -> i64 {
        START_MS + self.started.elapsed().as_millis() as i64
    }
}

impl SimulatedBucket {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        let random = StdRng::seed_from_u64(seed);
        let state = State { written_ms: BTreeMap::new(), random, is_faulty: false, trace: DefaultHasher::new() };
        Arc::new(Self { content: InMemory::new(), started: Instant::now(), state: Mutex::new(state) })
    }

    pub(super) fn copy(&self) -> Arc<Self> {
        let original = self.state.lock();
        let state = State {
            written_ms: original.written_ms.clone(),
            // The seed comes from the trace, so that making a copy does not change the original's random numbers.
            random: StdRng::seed_from_u64(original.trace.finish()),
            is_faulty: original.is_faulty,
            trace: original.trace.clone(),
        };
        Arc::new(Self { content: self.content.fork(), started: self.started, state: Mutex::new(state) })
    }

    pub(super) fn set_faulty(&self, is_faulty: bool) {
        self.state.lock().is_faulty = is_faulty;
    }

    pub(super) fn paths(&self) -> Vec<Path> {
        self.state.lock().written_ms.keys().cloned().collect()
    }

    pub(super) fn trace(&self) -> u64 {
        self.state.lock().trace.finish()
    }

    pub(super) fn connect(self: &Arc<Self>) -> Connection {
        Connection { objects: self.clone(), process: watch::Sender::new(Process::Running) }
    }

    fn written(&self, path: &Path) {
        self.state.lock().written_ms.insert(path.clone(), self.now_ms());
    }

    fn dated(&self, object: ObjectMeta) -> ObjectMeta {
        let written_ms = self.state.lock().written_ms.get(&object.location).copied().unwrap_or(self.now_ms());
        ObjectMeta { last_modified: DateTime::from_timestamp_millis(written_ms).expect("a valid time"), ..object }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Process {
    Running,
    Paused,
    Crashed,
}

#[derive(Clone, Debug)]
pub(super) struct Connection {
    objects: Arc<SimulatedBucket>,
    pub(super) process: watch::Sender<Process>,
}

impl Connection {
    /// Simulates the way of one message, which may be lost. It also arrives if its sender crashes meanwhile.
    pub(super) async fn deliver_message(&self) -> Result<()> {
        let process =
            *self.process.subscribe().wait_for(|process| *process != Process::Paused).await.expect("a sender");
        let (delay_ms, is_lost) = {
            let State { random, is_faulty, .. } = &mut *self.objects.state.lock();
            let longest_ms = if *is_faulty && random.random_ratio(1, 100) { 2_000 } else { 20 };
            (random.random_range(1..longest_ms), *is_faulty && random.random_ratio(1, 100))
        };
        sleep(Duration::from_millis(delay_ms)).await;
        match process {
            Process::Crashed => std::future::pending().await,
            _ if is_lost => Err(Error::Generic { store: "simulation", source: "connection reset".into() }),
            _ => Ok(()),
        }
    }

    async fn request<T>(&self, path: &Path, effect: impl Future<Output = Result<T>>) -> Result<T> {
        self.deliver_message().await?;
        (path, self.objects.now_ms()).hash(&mut self.objects.state.lock().trace);
        let response = effect.await;
        self.deliver_message().await?;
        response
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("simulation")
    }
}

#[async_trait]
impl ObjectStore for Connection {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let put = self.objects.content.put_opts(path, payload, options);
        self.request(path, put.inspect_ok(|_| self.objects.written(path))).await
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        let put = self.objects.content.put_multipart_opts(path, options);
        self.request(path, put.inspect_ok(|_| self.objects.written(path))).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let get = self.objects.content.get_opts(path, options);
        self.request(path, get.map_ok(|got| GetResult { meta: self.objects.dated(got.meta), ..got })).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let delete = async |this: Self, path: Path| {
            let forget = |_: &()| _ = this.objects.state.lock().written_ms.remove(&path);
            this.request(&path, this.objects.content.delete(&path).inspect_ok(forget)).await?;
            Ok(path)
        };
        let this = self.clone();
        paths.and_then(move |path| delete(this.clone(), path)).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let prefix = prefix.cloned().unwrap_or_default();
        let listing = async move {
            let all = || this.objects.content.list(Some(&prefix)).map_ok(|object| this.objects.dated(object));
            this.request(&prefix, async { Ok(all().collect::<Vec<_>>().await) }).await
        };
        listing.map_ok(stream::iter).try_flatten_stream().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request(&Path::default(), self.objects.content.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let copy = self.objects.content.copy_opts(from, to, options);
        self.request(to, copy.inspect_ok(|()| self.objects.written(to))).await
    }
}
