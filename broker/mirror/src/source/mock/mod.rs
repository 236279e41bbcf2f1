//! A source for unit tests, with brokers on ports of this machine. A test changes its state, or answers requests itself.

mod fetch;
mod respond;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, decode_request_header_from_buffer};
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};
use lockgate_extensions::{MirrorSecrets, MirrorSource, MirrorStatus};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use uuid::Uuid;

pub use fetch::MockSession;

use super::{GroupOffset, NamedCredentials, Source, SourceConfig};

pub const CLUSTER_ID: &str = "mock-cluster";

#[derive(Default)]
pub struct MockState {
    pub cluster_id: String,
    /// The brokers' ports, by id.
    pub ports: Vec<u16>,
    /// The broker that coordinates all groups.
    pub coordinator: i32,
    pub topics: BTreeMap<String, MockTopic>,
    pub groups: BTreeMap<String, Vec<GroupOffset>>,
    /// The source's own mirrors. `None` if it is not a Lockgate cluster.
    pub mirrors: Option<Vec<MirrorStatus>>,
    /// The highest version of each API. A value below the API's oldest version makes the API unsupported.
    pub max_versions: HashMap<ApiKey, i16>,
    pub sessions: HashMap<i32, MockSession>,
    last_session_id: i32,
}

impl MockState {
    pub fn partition(&mut self, topic: &str, partition: i32) -> &mut MockPartition {
        &mut self.topics.get_mut(topic).expect("a topic").partitions[partition as usize]
    }
}

#[derive(Clone, Debug, Default)]
pub struct MockTopic {
    pub id: Uuid,
    pub is_internal: bool,
    pub configs: BTreeMap<String, SourceConfig>,
    pub partitions: Vec<MockPartition>,
}

#[derive(Clone, Debug, Default)]
pub struct MockPartition {
    pub leader: i32,
    pub leader_epoch: i32,
    pub log_start: i64,
    pub high_watermark: i64,
    /// The last stable offset. `None` stands for the high watermark.
    pub last_stable: Option<i64>,
    pub batches: Vec<Bytes>,
    pub aborted: Vec<MockAbort>,
}

#[derive(Clone, Copy, Debug)]
pub struct MockAbort {
    pub producer_id: i64,
    pub first_offset: i64,
    pub marker_offset: i64,
}

struct BatchHeader {
    base_offset: i64,
    end_offset: i64,
    leader_epoch: i32,
    max_timestamp: i64,
}

impl BatchHeader {
    fn of(batch: &[u8]) -> Self {
        // The positions of the fields in a batch of format 2.
        const BASE_OFFSET: usize = 0;
        const LEADER_EPOCH: usize = 12;
        const LAST_OFFSET_DELTA: usize = 23;
        const MAX_TIMESTAMP: usize = 35;

        let i64_at = |at: usize| i64::from_be_bytes(batch[at..at + 8].try_into().expect("a header"));
        let i32_at = |at: usize| i32::from_be_bytes(batch[at..at + 4].try_into().expect("a header"));
        let base_offset = i64_at(BASE_OFFSET);
        let end_offset = base_offset + i64::from(i32_at(LAST_OFFSET_DELTA)) + 1;
        Self { base_offset, end_offset, leader_epoch: i32_at(LEADER_EPOCH), max_timestamp: i64_at(MAX_TIMESTAMP) }
    }
}

#[derive(Clone, Debug)]
pub struct MockRequest {
    pub broker: i32,
    pub key: ApiKey,
    pub version: i16,
    pub body: Bytes,
}

impl MockRequest {
    pub fn decode<T: Decodable>(&self) -> T {
        T::decode(&mut self.body.clone(), self.version).expect("a valid request")
    }
}

pub enum Reply {
    /// The body of a response.
    Body(Bytes),
    /// Sends these bytes without framing, and closes the connection.
    Raw(Bytes),
    Close,
    /// Sends nothing, and keeps the connection open.
    Silence,
}

impl Reply {
    pub fn response(version: i16, response: &impl Encodable) -> Self {
        let mut body = BytesMut::new();
        response.encode(&mut body, version).expect("encoded");
        Self::Body(body.freeze())
    }
}

type Interceptor = Arc<dyn Fn(&MockRequest) -> Option<Reply> + Send + Sync>;

/// A mock of a source cluster. It serves until the test's runtime ends.
#[derive(Clone)]
pub struct MockSource {
    shared: Arc<MockShared>,
}

#[derive(Default)]
struct MockShared {
    state: Mutex<MockState>,
    changes: watch::Sender<()>,
    interceptor: Mutex<Option<Interceptor>>,
    requests: Mutex<Vec<MockRequest>>,
}

impl MockSource {
    /// Starts brokers with the ids from 0.
    pub async fn start(brokers: i32) -> Self {
        let mock = Self { shared: Arc::default() };
        mock.change(|state| state.cluster_id = CLUSTER_ID.to_owned());

        for broker in 0..brokers {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            mock.change(|state| state.ports.push(listener.local_addr().expect("an address").port()));

            let mock = mock.clone();
            tokio::spawn(async move {
                while let Ok((socket, _)) = listener.accept().await {
                    tokio::spawn(mock.clone().serve(broker, socket));
                }
            });
        }
        mock
    }

    /// The settings of a source, with the first broker as the bootstrap server.
    pub fn settings(&self) -> MirrorSource {
        let server = format!("127.0.0.1:{}", self.shared.state.lock().ports[0]);
        MirrorSource { bootstrap_servers: vec![server], ..MirrorSource::default() }
    }

    pub fn source(&self) -> Source {
        Source::new(&self.settings(), &MirrorSecrets::default(), &NamedCredentials::new(), None)
            .expect("valid settings")
    }

    /// Changes or reads the state, and wakes the fetches that wait.
    pub fn change<T>(&self, change: impl FnOnce(&mut MockState) -> T) -> T {
        let result = change(&mut self.shared.state.lock());
        self.shared.changes.send_replace(());
        result
    }

    /// Creates a topic, or replaces the one with this name. The brokers take turns as leaders.
    pub fn create_topic(&self, name: &str, partitions: i32) -> Uuid {
        let id = Uuid::new_v4();
        self.change(|state| {
            let broker_count = state.ports.len() as i32;
            let mut topic = MockTopic { id, ..MockTopic::default() };
            for index in 0..partitions {
                topic.partitions.push(MockPartition { leader: index % broker_count, ..MockPartition::default() });
            }
            state.topics.insert(name.to_owned(), topic);
        });
        id
    }

    /// Appends one batch. Each record's key is its value.
    pub fn produce(&self, topic: &str, partition: i32, values: &[&str], timestamp: i64) {
        let (base_offset, epoch) = self.change(|state| {
            let partition = state.partition(topic, partition);
            (partition.high_watermark, partition.leader_epoch)
        });

        let mut records = Vec::new();
        for (index, value) in (0_i32..).zip(values) {
            records.push(Record {
                transactional: false,
                control: false,
                delete_horizon: false,
                partition_leader_epoch: epoch,
                producer_id: -1,
                producer_epoch: -1,
                timestamp_type: TimestampType::Creation,
                offset: base_offset + i64::from(index),
                // The encoder keeps records in one batch while their sequence numbers advance with their offsets.
                // The first one is -1, which stands for a batch without sequence numbers.
                sequence: index - 1,
                timestamp,
                key: Some(Bytes::copy_from_slice(value.as_bytes())),
                value: Some(Bytes::copy_from_slice(value.as_bytes())),
                headers: Default::default(),
            });
        }

        let mut batch = BytesMut::new();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        RecordBatchEncoder::encode(&mut batch, &records, &options).expect("encoded");
        self.append(topic, partition, batch.freeze());
    }

    /// Appends a batch with the offsets that it has, and moves the high watermark behind it.
    pub fn append(&self, topic: &str, partition: i32, batch: Bytes) {
        self.change(|state| {
            let partition = state.partition(topic, partition);
            partition.high_watermark = BatchHeader::of(&batch).end_offset;
            partition.batches.push(batch);
        });
    }

    /// Lets the test answer requests; `None` leaves one to the mock. Replaces an earlier interceptor.
    pub fn intercept(&self, interceptor: impl Fn(&MockRequest) -> Option<Reply> + Send + Sync + 'static) {
        *self.shared.interceptor.lock() = Some(Arc::new(interceptor));
    }

    /// The requests of this kind so far.
    pub fn requests(&self, key: ApiKey) -> Vec<MockRequest> {
        self.shared.requests.lock().iter().filter(|request| request.key == key).cloned().collect()
    }

    /// Serves one connection as this broker.
    pub async fn serve(self, broker: i32, mut socket: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
        loop {
            let mut frame = vec![0; socket.read_u32().await? as usize];
            socket.read_exact(&mut frame).await?;

            let mut body = Bytes::from(frame);
            let header = decode_request_header_from_buffer(&mut body).expect("a header");
            let key = ApiKey::try_from(header.request_api_key).expect("a known request");
            let request = MockRequest { broker, key, version: header.request_api_version, body };
            self.shared.requests.lock().push(request.clone());

            let interceptor = self.shared.interceptor.lock().clone();
            let reply = match interceptor.and_then(|interceptor| interceptor(&request)) {
                Some(reply) => reply,
                None if key == ApiKey::Fetch => self.fetch(&request).await,
                None => self.shared.state.lock().respond(&request),
            };

            match reply {
                Reply::Body(body) => {
                    let response = response_frame(&request, header.correlation_id, &body);
                    socket.write_all(&response).await?;
                    socket.flush().await?;
                }
                Reply::Raw(bytes) => return socket.write_all(&bytes).await,
                Reply::Close => return Ok(()),
                Reply::Silence => {}
            }
        }
    }
}

fn response_frame(request: &MockRequest, correlation_id: i32, body: &[u8]) -> BytesMut {
    const PREFIX_BYTES: usize = 4;
    let mut frame = BytesMut::zeroed(PREFIX_BYTES);
    let header = ResponseHeader::default().with_correlation_id(correlation_id);
    header.encode(&mut frame, request.key.response_header_version(request.version)).expect("encoded");
    frame.put_slice(body);

    let length = (frame.len() - PREFIX_BYTES) as u32;
    frame[..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    frame
}
