//! A broker under a cap on memory, which a producer and a health check use while it works on an expensive request.
//!
//! Pauses are measured in the broker's processor time, so that the machine's load does not count. A *pause* is the processor time that
//! the broker spends during one round trip of the producer or the health check. If a request blocks them, that is all of its time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use lockgate_common::limits::REQUEST_ELEMENTS;
use lockgate_harness::arguments::Partitions;
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, frame};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The broker is killed when its resident memory passes this, as it would be in a control group (bytes).
const MEMORY_CAP: u64 = 1 << 30;
/// The part of a request's processor time that one pause may take.
const PAUSE_SHARE: f64 = 0.25;
/// A pause is always accepted if the broker needs more time for this many produce requests, one after the other.
const SHORT_PAUSE_REQUESTS: usize = 200;
/// The producer or the health check may lose the processor in the middle of a round trip. A blocked broker pauses in every attempt.
const ATTEMPTS: usize = 3;
/// The time between the round trips of the producer and the health check, and between two looks at the memory.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// Clients that read late do so when the broker's memory has not grown for this long. If that is too early, the test only finds less.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Only ends a test whose broker hangs.
const TIMEOUT: Duration = Duration::from_secs(500);

/// The topic of the producer.
const TOPIC: &str = "beside";

/// Runs a case on a new broker.
pub(super) fn run(api: ApiKey, case: fn(&mut Fixture) -> Result<()>) -> Result<()> {
    let mut pauses = Vec::new();
    for _ in 0..ATTEMPTS {
        let mut fixture = Fixture::start()?;
        case(&mut fixture).with_context(|| fixture.broker.log_tail())?;
        ensure!(fixture.measured_apis.contains(&(api as i16)), "the case has measured no request of {api:?}");
        ensure!(!fixture.broker.log_text().contains("panicked"), "{}", fixture.broker.log_tail());

        if fixture.pauses.is_empty() {
            return Ok(());
        }
        pauses.append(&mut fixture.pauses);
    }
    bail!("other clients were paused in each attempt:\n{}", pauses.join("\n"))
}

pub(super) struct Fixture {
    /// Everyone is a super user at its plaintext address.
    pub(super) broker: Broker,
    _data: TempDir,
    /// The processor time of [`SHORT_PAUSE_REQUESTS`] (s).
    short_pause: f64,
    measured_apis: Vec<i16>,
    /// Describes each pause that was too long.
    pauses: Vec<String>,
}

/// When clients read their responses.
#[derive(Clone, Copy, PartialEq)]
enum Reading {
    AtOnce,
    Late,
}

/// What the broker has spent on some requests. Times are its processor time (s).
struct Cost {
    time: f64,
    producer_pause: f64,
    health_pause: f64,
    peak_bytes: u64,
}

impl Fixture {
    fn start() -> Result<Self> {
        let data = data_folder()?;
        // With one worker, every request that blocks a worker is noticed. With more, it depends on which one waits for the sockets.
        let top = vec!["worker_threads = 1".to_owned()];
        let options = Options { plaintext: true, data: Some(data.path().join("data")), top, ..Options::default() };
        let broker = Broker::start(&options)?;
        Operator::plain(broker.plaintext_address())?.create_topic(TOPIC, Partitions(1), &[])?;

        let mut producer = Connection::plain(broker.plaintext_address())?;
        let before = broker.usage()?.cpu_seconds;
        for _ in 0..SHORT_PAUSE_REQUESTS {
            produce_one(&mut producer)?;
        }
        let short_pause = broker.usage()?.cpu_seconds - before;
        Ok(Self { broker, _data: data, short_pause, measured_apis: Vec::new(), pauses: Vec::new() })
    }

    /// A connection for preparations, whose requests are not measured.
    pub(super) fn connect(&self) -> Result<Connection> {
        connect(self.broker.plaintext_address())
    }

    pub(super) fn operator(&self) -> Result<Operator> {
        Operator::plain(self.broker.plaintext_address())
    }

    /// Measures a request that gets a response, which may have error codes.
    pub(super) fn answered<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response> {
        let response = self.at_once(1, request, version)?.pop().flatten();
        let mut response = response.context("the broker has closed the connection")?;
        ResponseHeader::decode(&mut response, R::Response::header_version(version))?;
        R::Response::decode(&mut response, version)
    }

    /// Measures a request that the broker refuses by closing the connection.
    pub(super) fn refused<R: Request>(&mut self, request: &R, version: i16) -> Result<()> {
        match self.at_once(1, request, version)?.pop().flatten() {
            Some(response) => bail!("the request is answered with {} bytes", response.len()),
            None => Ok(()),
        }
    }

    /// Measures a request that the broker refuses by closing the connection, and checks the reason in its log.
    pub(super) fn refused_because<R: Request>(&mut self, request: &R, version: i16, reason: &str) -> Result<()> {
        self.refused(request, version)?;
        until(TIMEOUT, "the log has the reason", || {
            self.broker.log_text().contains("connection closed").then_some(())
        })?;
        ensure!(self.broker.log_text().contains(reason), "the log lacks {reason:?}");
        Ok(())
    }

    /// Measures a request that `count` connections send at the same time. Returns the frame of each response, or `None` where the
    /// broker has closed the connection.
    pub(super) fn at_once<R: Request>(
        &mut self,
        count: usize,
        request: &R,
        version: i16,
    ) -> Result<Vec<Option<Bytes>>> {
        self.send_and_judge(count, request, version, Reading::AtOnce)
    }

    /// Like [`Self::at_once`], but the clients read nothing for as long as the broker's memory grows.
    pub(super) fn unread<R: Request>(&mut self, count: usize, request: &R, version: i16) -> Result<Vec<Option<Bytes>>> {
        self.send_and_judge(count, request, version, Reading::Late)
    }

    fn send_and_judge<R: Request>(
        &mut self,
        count: usize,
        request: &R,
        version: i16,
        reading: Reading,
    ) -> Result<Vec<Option<Bytes>>> {
        let request = frame(request, version, 1)?;
        let broker = &self.broker;
        let (responses, cost) = self.measure(|| {
            thread::scope(|scope| {
                let clients: Vec<_> = (0..count).map(|_| scope.spawn(|| exchange(broker, &request, reading))).collect();
                clients.into_iter().map(join).collect::<Result<Vec<_>>>()
            })
        })?;

        let api = ApiKey::try_from(R::KEY).map_err(|()| anyhow!("unknown API {}", R::KEY))?;
        let sizes: Vec<_> = responses.iter().map(|response| response.as_ref().map(Bytes::len)).collect();
        let summary = format!(
            "{count} x {api:?} of {} bytes, responses {sizes:?}: {:.2} s of CPU, at most {} MiB; pauses: producer {:.3} s, /readyz \
             {:.3} s, short {:.3} s",
            request.len(),
            cost.time,
            cost.peak_bytes >> 20,
            cost.producer_pause,
            cost.health_pause,
            self.short_pause,
        );
        println!("{summary}");

        self.measured_apis.push(R::KEY);
        if cost.producer_pause.max(cost.health_pause) > self.short_pause.max(cost.time * PAUSE_SHARE) {
            self.pauses.push(summary);
        }
        Ok(responses)
    }

    /// Runs `clients` beside the producer and the health check.
    fn measure<T>(&self, clients: impl FnOnce() -> Result<T>) -> Result<(T, Cost)> {
        let broker = &self.broker;
        let mut producer = self.connect()?;
        let is_done = AtomicBool::new(false);
        // Makes the kernel forget the peak of the preparations.
        std::fs::write(format!("/proc/{}/clear_refs", broker.process_id()?), "5")?;
        let before = broker.usage()?.cpu_seconds;

        thread::scope(|scope| {
            let cap = scope.spawn(|| enforce_memory_cap(broker, &is_done));
            let producing = scope.spawn(|| longest_pause(broker, &is_done, || produce_one(&mut producer)));
            let checking = scope.spawn(|| longest_pause(broker, &is_done, || check_health(broker)));
            let result = clients();
            is_done.store(true, Ordering::Relaxed);

            // If the cap has killed the broker, the other errors only follow from that.
            let peak_bytes = join(cap)?;
            let producer_pause = join(producing).context("the producer")?;
            let health_pause = join(checking).context("the health check")?;
            let time = broker.usage()?.cpu_seconds - before;
            Ok((result?, Cost { time, producer_pause, health_pause, peak_bytes }))
        })
    }
}

/// A folder in memory if there is room, so that the producer does not wait for a disk that other tests keep busy.
fn data_folder() -> Result<TempDir> {
    const IN_MEMORY: &str = "/dev/shm";
    let has_room =
        rustix::fs::statvfs(IN_MEMORY).is_ok_and(|volume| volume.f_bavail * volume.f_frsize > 2 * MEMORY_CAP);
    Ok(if has_room { tempfile::tempdir_in(IN_MEMORY)? } else { tempfile::tempdir()? })
}

fn connect(address: SocketAddr) -> Result<Connection> {
    let connection = Connection::plain(address)?;
    connection.set_timeout(TIMEOUT)?;
    connection.socket().set_write_timeout(Some(TIMEOUT))?;
    Ok(connection)
}

/// Sends a request on a new connection. Returns its response, or `None` if the broker closes the connection.
fn exchange(broker: &Broker, request: &[u8], reading: Reading) -> Result<Option<Bytes>> {
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

    let mut connection = connect(broker.plaintext_address())?;
    let sent = connection.send_raw(request).map_err(anyhow::Error::from);
    if reading == Reading::Late {
        wait_while_memory_grows(broker)?;
    }

    match sent.and_then(|()| connection.read_frame()) {
        Ok(response) => Ok(Some(response)),
        Err(error) => match error.downcast_ref().map(std::io::Error::kind) {
            Some(BrokenPipe | ConnectionReset | UnexpectedEof) => Ok(None),
            _ => Err(error),
        },
    }
}

fn wait_while_memory_grows(broker: &Broker) -> Result<()> {
    let mut peak_mib = 0;
    loop {
        thread::sleep(SETTLE_TIME);
        let new_peak_mib = broker.usage()?.peak_bytes >> 20;
        if new_peak_mib == peak_mib {
            return Ok(());
        }
        peak_mib = new_peak_mib;
    }
}

fn produce_one(connection: &mut Connection) -> Result<()> {
    produce(connection, TOPIC, 0, Batch::of(["record"]).encode().freeze())?;
    Ok(())
}

fn check_health(broker: &Broker) -> Result<()> {
    let (status, reason) = broker.health("/readyz")?;
    ensure!(status == 200, "/readyz answers {status}: {reason}");
    Ok(())
}

/// Repeats a round trip until `is_done`, and returns the most processor time that the broker has spent during one (s).
fn longest_pause(broker: &Broker, is_done: &AtomicBool, mut round_trip: impl FnMut() -> Result<()>) -> Result<f64> {
    let mut longest: f64 = 0.0;
    loop {
        let before = broker.usage()?.cpu_seconds;
        round_trip()?;
        longest = longest.max(broker.usage()?.cpu_seconds - before);

        if is_done.load(Ordering::Relaxed) {
            return Ok(longest);
        }
        thread::sleep(PROBE_INTERVAL);
    }
}

/// Watches the broker's memory until `is_done`, and returns its peak (bytes).
fn enforce_memory_cap(broker: &Broker, is_done: &AtomicBool) -> Result<u64> {
    loop {
        let is_last_look = is_done.load(Ordering::Relaxed);
        let peak_bytes = broker.usage().context("the broker has ended")?.peak_bytes;
        if peak_bytes > MEMORY_CAP {
            let process = Pid::from_raw(i32::try_from(broker.process_id()?)?).context("process id 0")?;
            kill_process(process, Signal::KILL)?;
            bail!("the broker has passed the cap of {} MiB, and was killed", MEMORY_CAP >> 20);
        }

        if is_last_look {
            return Ok(peak_bytes);
        }
        thread::sleep(PROBE_INTERVAL);
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the test has panicked"))?
}

/// A text of `length` bytes that begins with `number`, so that different numbers give different texts.
pub(super) fn numbered(number: usize, length: usize) -> StrBytes {
    let mut text = number.to_string();
    text += &"x".repeat(length.saturating_sub(text.len()));
    StrBytes::from_string(text)
}

/// Different names of one length.
pub(super) fn names(count: usize, length: usize) -> impl Iterator<Item = StrBytes> {
    (0..count).map(move |number| numbered(number, length))
}

/// As many tagged fields as a request can have. None of them has a meaning.
pub(super) fn unknown_tags() -> BTreeMap<i32, Bytes> {
    const FIRST_TAG: i32 = 100_000;
    (FIRST_TAG..).take(REQUEST_ELEMENTS).map(|tag| (tag, Bytes::new())).collect()
}

/// Checks that there are `count` error codes, and that all of them are `expected`.
pub(super) fn ensure_all(
    codes: impl Iterator<Item = i16>,
    count: usize,
    expected: Option<ResponseError>,
) -> Result<()> {
    let mut counts = BTreeMap::new();
    for code in codes {
        *counts.entry(code).or_insert(0) += 1;
    }
    let expected_code = expected.map_or(0, |error| error.code());
    ensure!(counts == BTreeMap::from([(expected_code, count)]), "{counts:?} instead of {count} times {expected:?}");
    Ok(())
}
