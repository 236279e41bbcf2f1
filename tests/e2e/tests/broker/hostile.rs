//! Invalid input: the broker keeps running, its memory stays bounded, and a well-behaved client is not affected.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest};
use lockgate_harness::arguments::{ApiVersion, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::{Batch, HEAD, seal};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, fetch, produce, produce_request, produced, topic_name};
use lockgate_harness::samples::samples;
use lockgate_harness::step;
use lockgate_harness::wire::{Connection, check, tls_config};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};

/// Limit of the additional resident memory after all invalid input of one test (bytes).
const MEMORY: u64 = 128 << 20;

/// Error codes for an invalid batch.
const REFUSALS: [ResponseError; 8] = [
    ResponseError::CorruptMessage,
    ResponseError::InvalidRecord,
    ResponseError::InvalidRequest,
    ResponseError::InvalidTxnState,
    ResponseError::TransactionalIdAuthorizationFailed,
    ResponseError::UnsupportedForMessageFormat,
    ResponseError::UnsupportedCompressionType,
    ResponseError::MessageTooLarge,
];

/// A broker that gets invalid input, and a well-behaved client.
struct AttackedBroker {
    broker: Broker,
    honest: JoinHandle<Result<()>>,
    stop: Arc<AtomicBool>,
    round_trips: Arc<AtomicU64>,
    before: u64,
    peak: u64,
}

impl AttackedBroker {
    fn begin() -> Result<Self> {
        let mut limits = getrlimit(Resource::Nofile);
        limits.current = limits.maximum;
        setrlimit(Resource::Nofile, Rlimit { current: limits.current, maximum: limits.maximum })?;

        let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
        Operator::of(&broker)?.create_topic("honest", Partitions(1), &[])?;
        let mut connection =
            Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;

        let stop = Arc::new(AtomicBool::new(false));
        let round_trips = Arc::new(AtomicU64::new(0));
        let stopping = stop.clone();
        let count = round_trips.clone();
        let honest = thread::spawn(move || {
            let mut next = 0;
            while !stopping.load(Ordering::Relaxed) {
                let value = format!("honest {next}");
                let offset = produce(
                    &mut connection,
                    "honest",
                    PartitionIndex(0),
                    Batch::of([value.clone()]).encode().freeze(),
                )?;
                ensure!(offset == next, "offset {offset} instead of {next}");
                let fetched = fetch(&mut connection, "honest", PartitionIndex(0), offset, WaitMs(1000))?;
                let batches = lockgate_harness::batch::parse(fetched.records).0;
                let values = batches.first().and_then(|batch| batch.values()).unwrap_or_default();
                ensure!(values == [Bytes::from(value)], "offset {offset} has {values:?}");
                next += 1;
                count.store(next as u64, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(5));
            }
            Ok(())
        });

        let before = broker.usage()?.resident_bytes;
        Ok(Self { broker, honest, stop, round_trips, before, peak: before })
    }

    fn sample_memory(&mut self) -> Result<()> {
        ensure!(self.broker.is_running(), "the broker exited\n{}", self.broker.log_tail());
        self.peak = self.peak.max(self.broker.usage()?.resident_bytes);
        Ok(())
    }

    /// Checks that the well-behaved client still works, and that memory has grown by at most `bound` bytes.
    fn end(mut self, bound: u64) -> Result<()> {
        self.sample_memory()?;
        let done = self.round_trips.load(Ordering::Relaxed);
        lockgate_harness::until(Duration::from_secs(60), "the well-behaved client makes progress", || {
            (self.round_trips.load(Ordering::Relaxed) > done + 2 || self.honest.is_finished()).then_some(())
        })?;
        self.stop.store(true, Ordering::Relaxed);
        self.honest
            .join()
            .map_err(|_| anyhow::anyhow!("the well-behaved client panicked"))?
            .context("the well-behaved client")?;
        println!("resident memory {} MiB, at most {} MiB", self.before >> 20, self.peak >> 20);
        ensure!(self.peak <= self.before + bound, "resident memory grew from {} to {} bytes", self.before, self.peak);
        ensure!(!self.broker.log_text().contains("panicked"), "something panicked\n{}", self.broker.log_tail());
        let status = self.broker.stop()?;
        ensure!(status.success(), "the broker stopped with {status}");
        Ok(())
    }
}

/// Sends bytes on a new connection, and reads until the broker closes it or `timeout` is over.
fn send_until_closed(address: SocketAddr, bytes: &[u8], timeout: Duration) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(timeout))?;
    let mut answer = Vec::new();
    // The broker may close the connection before everything is sent, which is a valid response too.
    if stream.write_all(bytes).is_ok() && stream.shutdown(Shutdown::Write).is_ok() {
        let mut buffer = [0; 4096];
        while let Ok(size @ 1..) = stream.read(&mut buffer) {
            answer.extend_from_slice(&buffer[..size]);
        }
    }
    Ok(answer)
}

fn with_length(body: &[u8]) -> Vec<u8> {
    let mut framed = Vec::with_capacity(body.len() + 4);
    framed.put_i32(body.len() as i32);
    framed.extend_from_slice(body);
    framed
}

/// All corrupted variants of a valid frame.
fn mutations(frame: &[u8], rng: &mut StdRng) -> Vec<Vec<u8>> {
    let body = &frame[4..];
    let mut all = Vec::new();
    for cut in 0..body.len().min(80) {
        all.push(with_length(&body[..cut]));
        all.push(frame[..cut].to_vec());
    }

    for length in [-1, i32::MIN, i32::MAX, 0, 1, body.len() as i32 + 1, body.len() as i32 - 1, 100 << 20] {
        let mut wrong = frame.to_vec();
        wrong[..4].copy_from_slice(&length.to_be_bytes());
        all.push(wrong);
    }

    for at in 8..body.len().min(90) {
        // These are huge numbers when read as the count of an array, the length of a string, or a compact count.
        for huge in
            [&[0x7f, 0xff, 0xff, 0xff][..], &[0xff, 0xff, 0xff, 0xfe], &[0x7f, 0xff], &[0xff, 0xff, 0xff, 0xff, 0x07]]
        {
            let mut wrong = body.to_vec();
            let end = (at + huge.len()).min(wrong.len());
            wrong[at..end].copy_from_slice(&huge[..end - at]);
            all.push(with_length(&wrong));
        }
    }

    for _ in 0..20 {
        let mut wrong = body.to_vec();
        for _ in 0..rng.random_range(1..6) {
            // API key and version are unchanged, so that the broker decodes the body.
            let at = rng.random_range(4..wrong.len());
            wrong[at] = rng.random();
        }
        all.push(with_length(&wrong));
    }
    all
}

#[test]
fn malformed_frames_close_connection() -> Result<()> {
    let seed = lockgate_seed::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut attacked = AttackedBroker::begin()?;
    let address = attacked.broker.plaintext_address();
    let apis = Connection::plain(address)?.api_versions()?;
    ensure!(apis.len() >= 30, "only {} APIs are offered", apis.len());

    let mut sent_garbage = 0;
    for &(key, min, max) in &apis {
        let first = if key == ApiKey::Produce as i16 { 3 } else { min };
        let mut versions = vec![first, max];
        versions.dedup();
        for version in versions {
            let frames = samples(key, version);
            ensure!(!frames.is_empty(), "there is no sample of API {key} version {version}");
            for wrong in frames.iter().flat_map(|frame| mutations(frame, &mut rng)) {
                send_until_closed(address, &wrong, Duration::from_millis(200))?;
                sent_garbage += 1;
                if sent_garbage % 50 == 0 {
                    attacked.sample_memory()?;
                }
            }
        }
    }

    println!("{sent_garbage} frames");
    attacked.end(MEMORY)
}

#[test]
fn unsupported_versions_are_refused() -> Result<()> {
    let mut attacked = AttackedBroker::begin()?;
    let address = attacked.broker.plaintext_address();
    let apis = Connection::plain(address)?.api_versions()?;

    step("send unsupported versions");
    for &(key, min, max) in &apis {
        for version in [min - 1, max + 1, -1, i16::MAX, i16::MIN] {
            let mut body = BytesMut::new();
            body.put_i16(key);
            body.put_i16(version);
            body.put_i32(7);
            body.put_i16(-1);
            body.put_slice(&[0; 20]);
            let answer = send_until_closed(address, &with_length(&body), Duration::from_secs(2))?;
            let refused = (min..=max).contains(&version) || key == ApiKey::ApiVersions as i16 || answer.is_empty();
            ensure!(refused, "API {key} version {version} is answered: {answer:?}");
        }
    }

    step("send unknown APIs");
    for key in (-5..200).filter(|key| !apis.iter().any(|api| api.0 == *key)) {
        let answer = send_until_closed(
            address,
            &with_length(&[&key.to_be_bytes()[..], &[0; 20]].concat()),
            Duration::from_secs(2),
        )?;
        ensure!(answer.is_empty(), "unknown API {key} is answered");
    }

    step("send an unknown version of ApiVersions");
    // Only ApiVersions responds to an unknown version, with version 0, so that old and new clients can negotiate.
    let body = [&18i16.to_be_bytes()[..], &77i16.to_be_bytes(), &7i32.to_be_bytes(), &[0xff, 0xff]].concat();
    let answer = send_until_closed(address, &with_length(&body), Duration::from_secs(2))?;
    ensure!(answer.len() > 14 && answer[4..10] == [0, 0, 0, 7, 0, 35], "ApiVersions 77 is answered with {answer:?}");
    attacked.sample_memory()?;
    attacked.end(MEMORY)
}

#[test]
fn garbage_before_authentication_closes_connection() -> Result<()> {
    let seed = lockgate_seed::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut attacked = AttackedBroker::begin()?;
    let address = attacked.broker.address();

    step("send garbage instead of TLS");
    for round in 0..300 {
        let mut garbage = vec![0u8; rng.random_range(1..5000)];
        rng.fill(&mut garbage[..]);
        match round % 4 {
            // The garbage begins like a TLS handshake, like HTTP, or like a plaintext Kafka request.
            0 => drop(garbage.splice(..0, [0x16, 3, 1, 0x10, 0, 1])),
            1 => drop(garbage.splice(..0, *b"GET / HTTP/1.1\r\n")),
            2 => drop(garbage.splice(..0, [0, 0, 0, 30, 0, 18, 0, 0, 0, 0, 0, 1])),
            _ => {}
        }
        send_until_closed(address, &garbage, Duration::from_millis(200))?;
    }
    attacked.sample_memory()?;

    step("send requests without a login");
    let tls = tls_config(&attacked.broker.ca_path())?;
    for (api, version) in [
        (ApiKey::Metadata, 9),
        (ApiKey::Produce, 9),
        (ApiKey::Fetch, 12),
        (ApiKey::CreateTopics, 5),
        (ApiKey::InitProducerId, 4),
        (ApiKey::FindCoordinator, 3),
    ] {
        let key = api as i16;
        let mut connection = Connection::tls(address, tls.clone())?;
        let frame = samples(key, version).into_iter().next().context("a sample")?;
        connection.send_raw(&frame)?;
        ensure!(connection.read_frame().is_err(), "API {key} is answered before authentication");
    }

    step("send malformed requests of the login");
    for (api, version) in [(ApiKey::ApiVersions, 3), (ApiKey::SaslHandshake, 1), (ApiKey::SaslAuthenticate, 2)] {
        for frame in samples(api as i16, version) {
            for wrong in mutations(&frame, &mut rng).into_iter().step_by(3) {
                let mut connection = Connection::tls(address, tls.clone())?;
                connection.set_timeout(Duration::from_millis(30))?;
                let _ = connection.send_raw(&wrong).is_ok() && connection.read_frame().is_ok();
            }
            attacked.sample_memory()?;
        }
    }

    step("announce a large frame");
    // A frame above the size limit before authentication is refused because of its length.
    let mut connection = Connection::tls(address, tls)?;
    connection.send_raw(&(65i32 << 10).to_be_bytes())?;
    ensure!(connection.read_frame().is_err(), "a frame of 65 KiB is not refused before authentication");
    attacked.end(MEMORY)
}

#[test]
fn slow_senders_do_not_occupy_memory() -> Result<()> {
    let mut attacked = AttackedBroker::begin()?;
    let address = attacked.broker.plaintext_address();

    let mut slow = Vec::new();
    for _ in 0..200 {
        let mut stream = TcpStream::connect(address)?;
        // 90 MiB are announced each time, 18 GiB in all.
        stream.write_all(&(90i32 << 20).to_be_bytes())?;
        stream.write_all(&[0, 0, 0, 9])?;
        slow.push(stream);
    }

    for _ in 0..40 {
        for stream in &mut slow {
            let _ = stream.write_all(&[0]);
        }
        attacked.sample_memory()?;
        thread::sleep(Duration::from_millis(50));
    }

    // Some connections send a large part of the request before they stop.
    let piece = vec![0; 256 << 10];
    for stream in &mut slow[..20] {
        stream.set_write_timeout(Some(Duration::from_millis(500)))?;
        for _ in 0..8 {
            let _ = stream.write_all(&piece);
        }
        attacked.sample_memory()?;
    }
    attacked.end(MEMORY)
}

/// Announced requests do not block the requests of well-behaved clients, not even large ones.
#[test]
fn announced_requests_do_not_occupy_memory() -> Result<()> {
    let mut attacked = AttackedBroker::begin()?;
    let address = attacked.broker.plaintext_address();

    step("announce requests");
    let mut announcers = Vec::new();
    for _ in 0..1500 {
        let mut stream = TcpStream::connect(address)?;
        // Announces the greatest request size, 146 GiB in all, and sends only the first bytes of each request.
        stream.write_all(&(100i32 << 20).to_be_bytes())?;
        stream.write_all(&[0, 0, 0, 9])?;
        announcers.push(stream);
    }
    attacked.sample_memory()?;

    step("produce large batches");
    Operator::of(&attacked.broker)?.create_topic("large", Partitions(1), &[("max.message.bytes", "33554432")])?;
    let mut honest = Connection::plain(address)?;
    let value = Bytes::from(vec![7; 16 << 20]);
    // Behind the announced requests, these would wait for hours.
    for next in 0..4 {
        let offset = produce(&mut honest, "large", PartitionIndex(0), Batch::of([value.clone()]).encode().freeze())?;
        ensure!(offset == next, "offset {offset} instead of {next}");
        attacked.sample_memory()?;
    }

    step("wait for the disconnect");
    // Clients that announce a request and send nothing are disconnected after a timeout.
    let last = announcers.last_mut().context("many")?;
    last.set_read_timeout(Some(Duration::from_secs(20)))?;
    let ended = match last.read(&mut [0; 1]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    };
    ensure!(ended, "an incomplete request was answered, or its connection stayed open");
    attacked.sample_memory()?;
    attacked.end(MEMORY)
}

#[test]
fn thousands_of_idle_connections_do_not_block_client() -> Result<()> {
    let mut attacked = AttackedBroker::begin()?;
    let tls = tls_config(&attacked.broker.ca_path())?;
    let mut idle = Vec::new();
    for number in 0..3000 {
        // Some connections send nothing, and most stop after the handshake.
        if number % 4 == 0 {
            idle.push(Connection::plain(attacked.broker.address())?);
        } else {
            idle.push(Connection::tls(attacked.broker.address(), tls.clone()).with_context(|| number.to_string())?);
        }
        if number % 100 == 0 {
            attacked.sample_memory()?;
        }
    }
    attacked.sample_memory()?;
    drop(idle);
    // The broker may use 64 KiB for each connection.
    attacked.end(3000 * (64 << 10))
}

/// Produces one record to each partition, in one request.
fn produce_to_all(connection: &mut Connection, topic: &str, partitions: impl Into<Partitions>) -> Result<()> {
    let Partitions(partitions) = partitions.into();
    let batch = Batch::of(["something"]).encode().freeze();
    let mut request = produce_request(topic, PartitionIndex(0), ACKS_ALL, batch);
    let data = request.topic_data[0].partition_data[0].clone();
    request.topic_data[0].partition_data = (0..partitions).map(|index| data.clone().with_index(index)).collect();
    let answer = connection.call(&request, PRODUCE)?;
    answer.responses[0].partition_responses.iter().try_for_each(|partition| check(partition.error_code, "Produce"))
}

fn create_topic(
    connection: &mut Connection,
    name: &str,
    partitions: impl Into<Partitions>,
    segment_ms: &str,
) -> Result<i16> {
    let Partitions(partitions) = partitions.into();
    let config =
        CreatableTopicConfig::default().with_name("segment.ms".into()).with_value(Some(segment_ms.to_owned().into()));
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(1)
        .with_configs(vec![config]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    Ok(connection.call(&request, ApiVersion(7))?.topics.first().context("the response lacks the topic")?.error_code)
}

/// Connections leave some file descriptors free, and a topic that would need too many is refused.
#[test]
fn storage_keeps_file_descriptors_with_many_connections() -> Result<()> {
    const FILES: u64 = 300;
    const PARTITIONS: i32 = 60;
    let options = Options { plaintext: true, ..Options::default() };
    let mut broker = Broker::start(&options)?;
    let process = Pid::from_raw(options.process.load(Ordering::Relaxed) as i32);
    prlimit(process, Resource::Nofile, Rlimit { current: Some(FILES), maximum: Some(FILES) })?;

    let address = broker.plaintext_address();
    let mut honest = Connection::plain(address)?;
    // Every batch starts a new segment, which needs another file for a moment.
    ensure!(create_topic(&mut honest, "rolling", PARTITIONS, "1")? == 0, "cannot create a topic");

    step("open more connections than the broker has files");
    let idle_connections = (0..FILES + 50).map(|_| TcpStream::connect(address)).collect::<Result<Vec<_>, _>>()?;
    lockgate_harness::until(Duration::from_secs(60), "connections refused", || {
        broker.log_text().contains("connections refused").then_some(())
    })?;
    for _ in 0..20 {
        produce_to_all(&mut honest, "rolling", PARTITIONS)?;
    }

    step("create topics");
    let open = broker.open_files()?;
    let refused = create_topic(&mut honest, "large", Partitions(500), "604800000")?;
    ensure!(
        refused == ResponseError::KafkaStorageError.code(),
        "a topic with too many files is answered with {refused}"
    );
    let left = broker.open_files()?;
    ensure!(left <= open + 5, "{open} files were open, and {left} after a topic was refused");
    ensure!(
        create_topic(&mut honest, "small", Partitions(2), "604800000")? == 0,
        "cannot create a topic after one was refused"
    );
    produce_to_all(&mut honest, "small", Partitions(2))?;

    step("close the connections");
    drop(idle_connections);
    lockgate_harness::until(Duration::from_secs(60), "new connections are served again", || {
        let produced = Connection::plain(address).and_then(|mut new| produce_to_all(&mut new, "rolling", PARTITIONS));
        produced.ok()
    })?;

    step("check the log and the metrics");
    let log = broker.log_text();
    let metrics = broker.metrics()?;
    ensure!(metrics.contains("\nlockgate_partitions_offline 0\n"), "partitions are offline\n{}", broker.log_tail());
    ensure!(!log.contains("partition failed") && !log.contains("cannot be opened"), "{}", broker.log_tail());
    ensure!(log.matches("connections refused").count() == 1, "too many log lines\n{}", broker.log_tail());
    ensure!(broker.stop()?.success(), "no clean stop");
    Ok(())
}

#[derive(PartialEq)]
enum Crc {
    Corrected,
    Unchanged,
}

/// Corrupts a valid batch at one place, and corrects the CRC unless that is the corrupted part.
fn corrupted_batches() -> Vec<(&'static str, BytesMut)> {
    const SIZE_AT: usize = 8;
    const MAGIC_AT: usize = 16;
    const ATTRIBUTES_AT: usize = 21;
    const LAST_OFFSET_DELTA_AT: usize = 23;
    const PRODUCER_ID_AT: usize = 43;
    const COUNT_AT: usize = 57;

    let honest = || Batch::of(["one", "two", "three"]).encode();
    let put = |at: usize, bytes: &[u8], crc: Crc| {
        let mut batch = honest();
        batch[at..at + bytes.len()].copy_from_slice(bytes);
        if crc == Crc::Corrected {
            seal(&mut batch);
        }
        batch
    };
    let mut corrupted_batches = vec![
        ("a count of 4", put(COUNT_AT, &4i32.to_be_bytes(), Crc::Corrected)),
        ("a count of 2", put(COUNT_AT, &2i32.to_be_bytes(), Crc::Corrected)),
        ("a count of 0", put(COUNT_AT, &0i32.to_be_bytes(), Crc::Corrected)),
        ("a negative count", put(COUNT_AT, &(-1i32).to_be_bytes(), Crc::Corrected)),
        ("a huge count", put(COUNT_AT, &i32::MAX.to_be_bytes(), Crc::Corrected)),
        ("a larger last offset delta", put(LAST_OFFSET_DELTA_AT, &9i32.to_be_bytes(), Crc::Corrected)),
        ("a smaller last offset delta", put(LAST_OFFSET_DELTA_AT, &1i32.to_be_bytes(), Crc::Corrected)),
        ("a negative last offset delta", put(LAST_OFFSET_DELTA_AT, &(-1i32).to_be_bytes(), Crc::Corrected)),
        ("a larger size", put(SIZE_AT, &1000i32.to_be_bytes(), Crc::Unchanged)),
        ("a smaller size", put(SIZE_AT, &60i32.to_be_bytes(), Crc::Unchanged)),
        ("a negative size", put(SIZE_AT, &(-5i32).to_be_bytes(), Crc::Unchanged)),
        ("a huge size", put(SIZE_AT, &i32::MAX.to_be_bytes(), Crc::Unchanged)),
        ("the control bit", put(ATTRIBUTES_AT, &0x20i16.to_be_bytes(), Crc::Corrected)),
        ("the transactional bit without a transaction", put(ATTRIBUTES_AT, &0x10i16.to_be_bytes(), Crc::Corrected)),
        ("codec 5", put(ATTRIBUTES_AT, &5i16.to_be_bytes(), Crc::Corrected)),
        ("codec 7", put(ATTRIBUTES_AT, &7i16.to_be_bytes(), Crc::Corrected)),
        ("gzip that is none", put(ATTRIBUTES_AT, &1i16.to_be_bytes(), Crc::Corrected)),
        ("snappy that is none", put(ATTRIBUTES_AT, &2i16.to_be_bytes(), Crc::Corrected)),
        ("lz4 that is none", put(ATTRIBUTES_AT, &3i16.to_be_bytes(), Crc::Corrected)),
        ("zstd that is none", put(ATTRIBUTES_AT, &4i16.to_be_bytes(), Crc::Corrected)),
        ("magic 1", put(MAGIC_AT, &[1], Crc::Unchanged)),
        ("magic 3", put(MAGIC_AT, &[3], Crc::Unchanged)),
        ("a wrong CRC", put(HEAD + 3, &[0xee], Crc::Unchanged)),
        ("a producer id without an epoch", put(PRODUCER_ID_AT, &5i64.to_be_bytes(), Crc::Corrected)),
        ("a record that is larger than the batch", put(HEAD, &[0x7e], Crc::Corrected)),
        ("a record with a negative size", put(HEAD, &[0x01], Crc::Corrected)),
    ];
    corrupted_batches.push(("half a batch", {
        let half = honest();
        BytesMut::from(&half[..half.len() / 2])
    }));
    corrupted_batches.push(("two batches", BytesMut::from(&[&honest()[..], &honest()[..]].concat()[..])));
    corrupted_batches.push(("nothing at all", BytesMut::new()));
    corrupted_batches.push(("a gzip bomb", bomb()));
    corrupted_batches
}

/// 150 MiB of zeroes, compressed to less than a megabyte.
fn bomb() -> BytesMut {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let zeroes = vec![0; 1 << 20];
    for _ in 0..150 {
        gzip.write_all(&zeroes).expect("writing to memory cannot fail");
    }
    let mut batch = Batch::of(Vec::<Bytes>::new()).encode();
    batch.extend_from_slice(&gzip.finish().expect("writing to memory cannot fail"));
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[21..23].copy_from_slice(&1i16.to_be_bytes());
    batch[23..27].copy_from_slice(&0i32.to_be_bytes());
    batch[57..61].copy_from_slice(&1i32.to_be_bytes());
    seal(&mut batch);
    batch
}

#[test]
fn batches_with_wrong_headers_are_refused() -> Result<()> {
    let mut attacked = AttackedBroker::begin()?;
    Operator::of(&attacked.broker)?.create_topic("lies", Partitions(1), &[])?;
    let mut connection = Connection::plain(attacked.broker.plaintext_address())?;

    for (stored, (corruption, batch)) in corrupted_batches().into_iter().enumerate() {
        let answer = connection
            .call(&produce_request("lies", PartitionIndex(0), ACKS_ALL, batch.freeze()), PRODUCE)
            .context(corruption)?;
        let (code, _) = produced(&answer)?;
        let error = ResponseError::try_from_code(code).with_context(|| format!("{corruption} was accepted"))?;
        ensure!(REFUSALS.contains(&error), "{corruption} is answered with {error:?}");

        // The next valid batch gets the next offset, so the invalid one was not stored.
        let offset = produce(&mut connection, "lies", PartitionIndex(0), Batch::of(["truth"]).encode().freeze())?;
        ensure!(offset == stored as i64, "after {corruption}: offset {offset} instead of {stored}");
        attacked.sample_memory()?;
    }
    attacked.end(MEMORY)
}
