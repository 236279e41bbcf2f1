//! An S3-compatible store on loopback with the latency and bandwidth of a standard storage class. It counts requests and
//! bytes, and needs so little processor time that it is not the limit of a benchmark. It checks no signatures.

mod counts;
mod http;
mod objects;
mod s3;

use std::io::BufReader;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use lockgate_bucket::http::StoreHttpConnector;
use object_store::ObjectStore;
use object_store::aws::AmazonS3Builder;
use parking_lot::Mutex;

pub use self::counts::{Counts, ObjectKind, Traffic};
use self::http::{Link, Request};
use self::objects::{Body, BodyFolder, Objects};

/// Bytes per second of each request.
pub(super) const BANDWIDTH: u64 = 90 << 20;
const RECEIVE_BYTES: usize = 256 << 10;
/// The prefix of the cluster's objects.
pub(super) const PREFIX: &str = "cluster";

/// Time of a request without its body. Listings take as long as reads, deletions as long as writes.
#[derive(Clone, Copy, Debug)]
pub struct Delays {
    pub write: Duration,
    pub read: Duration,
}

impl Delays {
    pub const S3: Self = Self { write: Duration::from_millis(50), read: Duration::from_millis(30) };
}

/// What the store does with the content of data objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataObjects {
    Keep,
    /// The content is discarded, for runs that are larger than the disk. Reading such an object is an error.
    Discard,
}

/// The store, which deletes its files when dropped.
pub struct MeteredStore {
    address: SocketAddr,
    state: Arc<State>,
    _folder: tempfile::TempDir,
}

struct State {
    objects: Mutex<Objects>,
    counts: Mutex<Counts>,
    bodies: BodyFolder,
    delays: Delays,
    link: Link,
    data_objects: DataObjects,
    revoked_key: Mutex<Option<String>>,
    refusals: AtomicU64,
    refuses_copies: AtomicBool,
    is_stopped: AtomicBool,
}

impl MeteredStore {
    pub fn start(delays: Delays, data_objects: DataObjects) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lockgate-store-").tempdir()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        // The default backlog drops connections when hundreds of reads begin at once.
        rustix::net::listen(&listener, 4096)?;
        let state = Arc::new(State {
            objects: Mutex::default(),
            counts: Mutex::default(),
            bodies: BodyFolder(folder.path().to_owned()),
            delays,
            link: Link::default(),
            data_objects,
            refuses_copies: AtomicBool::new(false),
            revoked_key: Mutex::default(),
            refusals: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        });
        let store = Self { address: listener.local_addr()?, state: state.clone(), _folder: folder };
        thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !state.is_stopped.load(Ordering::Acquire)) {
                let state = state.clone();
                thread::spawn(move || {
                    if let Err(error) = serve(&state, &stream)
                        && !http::is_disconnect(&error)
                        && !state.is_stopped.load(Ordering::Acquire)
                    {
                        eprintln!("the store failed: {error:#}");
                    }
                });
            }
        });
        Ok(store)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL of a cluster in this store.
    pub(super) fn url(&self) -> String {
        format!("s3://bench/{PREFIX}?region=us-east-1&endpoint=http://{}", self.address)
    }

    /// The environment of a program that uses the store. As over HTTPS, payloads get a checksum and no signature.
    pub fn environment() -> Vec<(&'static str, String)> {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("AWS_UNSIGNED_PAYLOAD", "true"),
            ("AWS_CHECKSUM_ALGORITHM", "crc64nvme"),
        ];
        variables.map(|(name, value)| (name, value.to_owned())).to_vec()
    }

    /// A client with the settings of [`Self::environment`].
    pub fn client(&self) -> Result<Arc<dyn ObjectStore>> {
        let mut builder = AmazonS3Builder::new().with_bucket_name("bench").with_http_connector(StoreHttpConnector);
        for (name, value) in Self::environment() {
            builder = builder.with_config(name.to_lowercase().parse()?, value);
        }
        Ok(Arc::new(builder.with_endpoint(format!("http://{}", self.address)).with_allow_http(true).build()?))
    }

    /// Lets all requests share this bandwidth from now on.
    pub fn limit_link(&self, bytes_per_second: u64) {
        self.state.link.bytes_per_second.get_or_init(|| bytes_per_second);
    }

    /// Stores an object without a request.
    pub fn insert(&self, key: &str, content: Bytes) {
        self.state.objects.lock().insert(key, vec![content.into()], Vec::new());
    }

    /// Adds an object that can be listed but not read, without a request.
    pub(super) fn add_without_content(&self, key: &str, len: u64) {
        self.state.objects.lock().insert(key, vec![Body::discarded(len)], Vec::new());
    }

    /// Copies all objects with one prefix to another, without requests.
    pub fn copy_prefix(&self, from: &str, to: &str) {
        let mut objects = self.state.objects.lock();
        let copies =
            Vec::from_iter(objects.with_prefix(from, "").map(|(key, it)| (key.replacen(from, to, 1), it.clone())));
        objects.by_key.extend(copies);
    }

    /// Answers requests with this access key id with 403 from now on. `None` accepts all keys again.
    pub fn revoke_key(&self, id: Option<&str>) {
        *self.state.revoked_key.lock() = id.map(str::to_owned);
    }

    /// Answers requests to copy an object with 403 from now on.
    pub fn refuse_copies(&self) {
        self.state.refuses_copies.store(true, Ordering::Relaxed);
    }

    /// The number of requests that had a revoked key.
    pub fn refusals(&self) -> u64 {
        self.state.refusals.load(Ordering::Relaxed)
    }

    /// All requests since the start.
    pub fn counts(&self) -> Counts {
        *self.state.counts.lock()
    }

    pub(crate) fn count_objects(&self, is_counted: impl Fn(&str) -> bool) -> usize {
        self.state.objects.lock().with_prefix("", "").filter(|(key, _)| is_counted(key)).count()
    }

    /// Key and content of the last object with this prefix. This does not count as a request.
    pub fn last_object(&self, prefix: &str) -> Result<(String, Vec<u8>)> {
        let last = self.state.objects.lock().with_prefix(prefix, "").last().map(|(key, it)| (key.clone(), it.clone()));
        let (key, object) = last.with_context(|| format!("the store has no object below {prefix}"))?;
        let mut content = Vec::new();
        object.write_range(0..object.len, &mut content)?;
        Ok((key, content))
    }
}

impl Drop for MeteredStore {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, Ordering::Release);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(state: &State, stream: &TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::with_capacity(RECEIVE_BYTES, stream);
    while let Some(request) = Request::read(&mut reader, state.delays)? {
        s3::handle(state, &request, &mut reader)?.send(&request, &state.link, stream)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
