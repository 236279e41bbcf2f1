//! Connections that each announce a large request and send almost nothing of it, and well-behaved clients that measure
//! the service meanwhile.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::ClientConfig;

use crate::arguments::{PartitionIndex, WaitMs};
use crate::batch::Batch;
use crate::requests::{fetch, produce};
use crate::wire::{Connection, Login};

/// The largest request that Kafka and Lockgate take by default.
const CLAIM: i32 = 100 << 20;
/// Interval between the bytes that each connection sends.
const BYTE_INTERVAL: Duration = Duration::from_secs(1);
/// Closed connections are opened again, at most this many at a time: the load is on memory, not on processors.
const REOPENED: usize = 50;
/// Records are written in batches of this size (bytes).
const BATCH: usize = 16 << 10;

/// The listeners of the connections.
#[derive(Clone)]
pub enum ConnectionKind {
    Plain(SocketAddr),
    /// TLS without authentication.
    Tls(SocketAddr, Arc<ClientConfig>),
    LoggedIn(SocketAddr, Arc<ClientConfig>, Login),
}

impl ConnectionKind {
    pub fn open(&self) -> Result<Connection> {
        match self {
            Self::Plain(address) => Connection::plain(*address),
            Self::Tls(address, config) => Connection::tls(*address, config.clone()),
            Self::LoggedIn(address, config, login) => Connection::login(*address, config.clone(), login),
        }
    }
}

/// The connections that announce requests. They run until they are stopped.
pub struct ClaimLoad {
    stop: Arc<AtomicBool>,
    claims: Arc<AtomicU64>,
    listeners: Vec<JoinHandle<()>>,
}

impl ClaimLoad {
    /// Opens this many connections to each listener. Returns once each has been tried.
    pub fn begin(listeners: &[(ConnectionKind, usize)]) -> Result<Self> {
        let limits = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: limits.maximum, maximum: limits.maximum })?;

        let stop = Arc::new(AtomicBool::new(false));
        let claims = Arc::new(AtomicU64::new(0));
        let spawn_for_listener = |(listener, count): &(ConnectionKind, usize)| {
            let listener = listener.clone();
            let count = *count;
            let stop = stop.clone();
            let claims = claims.clone();
            let (ready, first) = std::sync::mpsc::channel();
            let thread = thread::spawn(move || {
                let mut connections: Vec<_> = (0..count).map(|_| claim(&listener, &claims)).collect();
                let _ = ready.send(());
                while !stop.load(Ordering::Relaxed) {
                    thread::sleep(BYTE_INTERVAL);
                    send_next_bytes(&listener, &mut connections, &claims);
                }
            });
            (thread, first)
        };

        let (listeners, ready): (Vec<_>, Vec<_>) = listeners.iter().map(spawn_for_listener).unzip();
        for first in ready {
            first.recv()?;
        }
        Ok(Self { stop, claims, listeners })
    }

    /// The number of requests announced so far.
    pub fn claims(&self) -> u64 {
        self.claims.load(Ordering::Relaxed)
    }

    /// Closes all connections.
    pub fn end(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        self.listeners.into_iter().try_for_each(|listener| listener.join().map_err(|_| anyhow!("an attacker panicked")))
    }
}

/// Opens a connection and announces a request. Whether the broker accepts it shows later.
fn claim(listener: &ConnectionKind, claims: &AtomicU64) -> Option<Connection> {
    let mut connection = listener.open().ok()?;
    connection.send_raw(&[&CLAIM.to_be_bytes()[..], &[0, 0, 0, 9]].concat()).ok()?;
    claims.fetch_add(1, Ordering::Relaxed);
    Some(connection)
}

fn send_next_bytes(listener: &ConnectionKind, connections: &mut [Option<Connection>], claims: &AtomicU64) {
    let mut reopened = 0;
    for slot in connections {
        if slot.as_mut().is_some_and(|connection| connection.send_raw(&[0]).is_ok()) {
            continue;
        }
        *slot = None;
        if reopened < REOPENED {
            *slot = claim(listener, claims);
            reopened += 1;
        }
    }
}

/// The service for well-behaved clients during a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Measure {
    /// Bytes a second that were produced and fetched again.
    pub bytes_per_second: f64,
    /// The median time from sending a batch to its acknowledgement, with `acks=all`.
    pub median: Duration,
    /// The 99th percentile of that time.
    pub p99: Duration,
}

#[derive(Default)]
struct ClaimCounters {
    acknowledged: Mutex<Vec<Duration>>,
    read: AtomicU64,
}

/// A producer and a consumer, each on a permanent connection.
pub struct NormalClient {
    stop: Arc<AtomicBool>,
    counted: Arc<ClaimCounters>,
    clients: Vec<JoinHandle<Result<()>>>,
}

impl NormalClient {
    /// Starts the producer and the consumer on partition 0 of a topic.
    pub fn begin(listener: &ConnectionKind, topic: &'static str) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let counted = Arc::new(ClaimCounters::default());
        let mut producer = listener.open()?;
        let mut consumer = listener.open()?;

        let stopping = stop.clone();
        let count = counted.clone();
        let writes = thread::spawn(move || {
            let value = Bytes::from(vec![7; BATCH]);
            while !stopping.load(Ordering::Relaxed) {
                let began = Instant::now();
                produce(&mut producer, topic, PartitionIndex(0), Batch::of([value.clone()]).encode().freeze())
                    .context("producing")?;
                count.acknowledged.lock().map_err(|_| anyhow!("the measuring thread panicked"))?.push(began.elapsed());
            }
            Ok(())
        });

        let stopping = stop.clone();
        let count = counted.clone();
        let reads = thread::spawn(move || {
            let mut next = 0;
            while !stopping.load(Ordering::Relaxed) {
                let fetched = fetch(&mut consumer, topic, PartitionIndex(0), next, WaitMs(100)).context("consuming")?;
                ensure!(fetched.code == 0, "consuming: error {}", fetched.code);
                count.read.fetch_add(fetched.records.len() as u64, Ordering::Relaxed);
                next += crate::batch::parse(fetched.records).0.len() as i64;
            }
            Ok(())
        });
        Ok(Self { stop, counted, clients: vec![writes, reads] })
    }

    /// Measures the service for this long. Fails if a client has failed.
    pub fn measure(&mut self, time: Duration) -> Result<Measure> {
        let take = || self.counted.acknowledged.lock().map(|mut all| std::mem::take(&mut *all));
        take().map_err(|_| anyhow!("a client panicked"))?;
        let before = self.counted.read.load(Ordering::Relaxed);
        let began = Instant::now();
        thread::sleep(time);
        let read = self.counted.read.load(Ordering::Relaxed) - before;
        let took = began.elapsed();
        let mut acknowledged = take().map_err(|_| anyhow!("a client panicked"))?;
        self.join_failed()?;
        acknowledged.sort();
        ensure!(!acknowledged.is_empty() && read > 0, "in {took:?} nothing was acknowledged, or nothing read");
        Ok(Measure {
            bytes_per_second: read as f64 / took.as_secs_f64(),
            median: acknowledged[acknowledged.len() / 2],
            p99: acknowledged[acknowledged.len() * 99 / 100],
        })
    }

    fn join_failed(&mut self) -> Result<()> {
        match self.clients.iter().position(JoinHandle::is_finished) {
            Some(ended) => self.clients.swap_remove(ended).join().map_err(|_| anyhow!("a client panicked"))?,
            None => Ok(()),
        }
    }

    pub fn end(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        self.clients.into_iter().try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
    }
}
