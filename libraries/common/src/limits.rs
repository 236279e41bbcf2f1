//! The broker's limits that are not settings, each with its unit and its reason. Configurable limits are in
//! `lockgate_config::LimitSettings`.

use std::time::Duration;

/// Largest request before authentication (bytes). ApiVersions and SASL requests have a few hundred bytes. Every client
/// that reaches the port can make the broker allocate this much.
pub const FRAME_BEFORE_AUTHENTICATION: usize = 64 << 10;

/// Largest SASL message with a token (bytes): 1,024 groups with names of 90 characters, in base64.
pub const TOKEN_BYTES: usize = 128 << 10;

/// Largest request before authentication once OAUTHBEARER is chosen (bytes).
pub const FRAME_WITH_TOKEN: usize = TOKEN_BYTES + 1_000;

/// Array elements and tagged fields in one request. An element may have two bytes on the wire and a few hundred in
/// memory, so the size of the request alone does not limit memory. Kafka recommends at most 200,000 partitions per
/// cluster, and a request names each at most once.
pub const REQUEST_ELEMENTS: usize = 250_000;

/// Partitions in one fetch session.
pub const PARTITIONS_PER_FETCH: usize = 100_000;

/// Partitions in one DescribeTopicPartitions response. The client requests the rest separately (Kafka's
/// `max.request.partition.size.limit`).
pub const PARTITIONS_PER_PAGE: i32 = 2_000;

/// Number of fetch sessions (Kafka's `max.incremental.fetch.session.cache.slots`).
pub const FETCH_SESSIONS: usize = 1_000;

/// Memory of all fetch sessions (bytes), enough for a thousand consumers of a thousand partitions each.
pub const FETCH_SESSION_BYTES: usize = 128 << 20;

/// Bytes of records in one fetch response, even if the client allows more. The broker holds their files open until they
/// are sent.
pub const FETCH_BYTES: usize = 128 << 20;

/// Longest time that a fetch may wait for records (milliseconds). Clients request up to a few seconds.
pub const FETCH_WAIT_MS: i32 = 300_000;

/// Longest time that a produce request may wait for durability (milliseconds). Clients request 30 s.
pub const PRODUCE_TIMEOUT_MS: i32 = 300_000;

/// Produce requests of one connection that may wait for durability at the same time; clients send five.
pub const PIPELINED_REQUESTS: usize = 64;

/// Time for a TLS handshake, and from then on for authentication (seconds).
pub const AUTHENTICATION_SECONDS: u64 = 15;

/// Time for a client to read the TLS alert and close, after its handshake failed (seconds).
pub const TLS_ALERT_SECONDS: u64 = 1;

/// Time for the rest of a request after its first bytes, and for a client to read a response (seconds).
pub const TRANSFER_SECONDS: u64 = 60;

/// Initial time for a request (seconds). Received bytes extend it at [`TRANSFER_BYTES_PER_SECOND`], up to
/// [`TRANSFER_SECONDS`].
pub const TRANSFER_START_SECONDS: u64 = 10;

/// Minimum transfer rate of a request (bytes per second), because its memory is reserved until it is complete.
pub const TRANSFER_BYTES_PER_SECOND: u64 = 32 << 10;

/// Initial size of a connection's receive buffer (bytes). Most requests fit, and thousands of connections may be idle.
pub const RECEIVE_BUFFER_SMALL: usize = 4 << 10;

/// Growth of a busy connection's receive buffer (bytes). Large steps need fewer system calls.
pub const RECEIVE_BUFFER_LARGE: usize = 1 << 20;

/// Bytes of plaintext read from a file at once for a TLS connection.
pub const TLS_CHUNK: usize = 256 << 10;

/// Largest value of the setting `limits.request_bytes`: a frame's length is an `i32` on the wire (bytes).
pub const REQUEST_BYTES_CEILING: usize = 1 << 30;

/// Partitions of one topic. Each costs open files and memory; Kafka's guidance for a whole broker is 4,000.
pub const PARTITIONS_PER_TOPIC: i32 = 10_000;

/// Partitions of the broker, internal ones included. Each costs memory and one open file at least; Kafka's guidance is
/// 4,000 for a broker and 200,000 for a cluster.
pub const PARTITIONS_PER_BROKER: i64 = 200_000;

/// Longest host name in DNS (bytes).
pub const HOST_NAME: usize = 253;

/// Concurrent connections to the operations listener. Monitoring needs a few.
pub const HTTP_CONNECTIONS: usize = 64;

/// Time for a request's headers, or a TLS handshake, on the operations listener (seconds).
pub const HTTP_HEADER_SECONDS: u64 = 10;

/// Time for a connection to the operations listener (seconds): longer than the usual scrape interval, so that scrapers
/// can reuse it.
pub const HTTP_CONNECTION_SECONDS: u64 = 120;

/// Size of a request's headers on the operations listener (bytes). A token and headers of proxies fit. hyper's minimum
/// is 8 KiB.
pub const HTTP_HEADER_BYTES: usize = 16 << 10;

/// Headers of a request on the operations listener.
pub const HTTP_HEADERS: usize = 64;

/// Largest status message of a broker or the cluster (bytes). A view of a thousand brokers with five listeners each and
/// of four thousand shards takes half as much. In memory it may be fifty times as large.
pub const PEER_STATUS_BYTES: usize = 2 << 20;

/// Largest request between brokers (bytes): a change of the catalog that makes ten thousand topics fits.
pub const PEER_REQUEST_BYTES: usize = 8 << 20;

/// Size of the parts of a catalog update (bytes). Smaller parts let other messages pass in between.
pub const PEER_PART_BYTES: usize = 1 << 20;

/// Largest accepted part of a catalog update (bytes): a single record may be as large as a batch of the catalog's log.
pub const PEER_PART_BYTES_CEILING: usize = 65 << 20;

/// Largest catalog update (bytes of memory). A topic with its configs takes some hundred bytes.
pub const PEER_UPDATE_BYTES: usize = 512 << 20;

/// Brokers in a message between brokers, and brokers that a broker is connected to.
pub const PEER_BROKERS: usize = 1_000;

/// Shards in a message between brokers.
pub const PEER_SHARDS: usize = 4_096;

/// Listeners of one broker in a message between brokers.
pub const PEER_LISTENERS: usize = 32;

/// Host, zone or listener name in a message between brokers (bytes). Host names in DNS have up to 253.
pub const PEER_NAME_BYTES: usize = 255;

/// Address of a broker in a message between brokers (bytes): host, brackets and port.
pub const PEER_ADDRESS_BYTES: usize = PEER_NAME_BYTES + 8;

/// Error message or reason in a message between brokers (bytes).
pub const PEER_TEXT_BYTES: usize = 4_096;

/// Connections from other brokers. Each has four, and one more to the controller; old and new ones overlap during a
/// reconnect.
pub const PEER_CONNECTIONS: usize = 6 * PEER_BROKERS;

/// Concurrent TLS handshakes on the internal listener. If there are more, the oldest is closed.
pub const PEER_HANDSHAKES: usize = 256;

/// Partitions in one request for high watermarks.
pub const PEER_WATERMARKS: usize = 20_000;

/// Concurrent catalog proposals from other brokers. Each may have [`PEER_REQUEST_BYTES`].
pub const PEER_PROPOSALS: usize = 64;

/// Concurrent requests on a connection from another broker: markers of several transactions, each of which waits until
/// it is durable.
pub const PEER_STREAMS: u32 = 256;

/// Data that another broker may send before it is read (bytes), for one request and for all of a connection. HTTP/2's
/// default of 64 KiB would make large writes wait for several round trips.
pub const PEER_STREAM_WINDOW: u32 = 4 << 20;
pub const PEER_CONNECTION_WINDOW: u32 = 16 << 20;

/// Size of HTTP/2 frames between brokers (bytes). Other requests on a connection wait for one at most.
pub const PEER_FRAME_BYTES: u32 = 256 << 10;

/// Queued status messages for one broker. Newer ones replace the oldest.
pub const PEER_QUEUE: usize = 64;

/// Pause after a failure to accept a connection, for example without free file descriptors.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Largest response that is encoded in memory (bytes). The metadata of 100,000 partitions takes about 10 MiB.
pub const RESPONSE_BYTES: usize = 256 << 20;

/// Longest throttle time of one request (milliseconds): Kafka's ten windows of a second, and far below the 30 s after
/// which clients time out.
pub const THROTTLE_MS: i32 = 10_000;

/// Longest throttle time for processor time (milliseconds): one window, as in Kafka.
pub const REQUEST_THROTTLE_MS: i32 = 1_000;

/// Largest debt of a quota, in seconds of its rate. Otherwise one huge request could throttle a user for hours.
pub const QUOTA_DEBT_SECONDS: f64 = 60.0;

/// Users, client ids and addresses with a quota bucket (about 40 bytes each).
pub const QUOTA_BUCKETS: usize = 100_000;

/// Quotas in a broker's usage report, the most used ones first (13 bytes each, every second).
pub const QUOTA_REPORTED: usize = 4_096;

/// Entities with quotas, the same limit as for users. All of them are in memory.
pub const QUOTA_ENTITIES: usize = 200_000;

/// Longest name in a quota's entity (bytes), the same as for SASL user names.
pub const QUOTA_NAME: usize = 1_024;

/// Largest JSON Web Key Set (bytes). Those of large public issuers have less than 20 KiB.
pub const JWKS_BYTES: usize = 256 << 10;

/// Keys in a key set. A token without a key id is checked with every key of its type. Issuers publish two to ten keys.
pub const JWKS_KEYS: usize = 100;

/// Time for reading a key set (seconds). A client may wait for it, within [`AUTHENTICATION_SECONDS`].
pub const JWKS_SECONDS: u64 = 5;

/// Minimum time between reads of the key set because of unknown keys (milliseconds). Clients can send tokens with
/// invented key ids.
pub const JWKS_PAUSE_MS: u64 = 5_000;

/// Delay after a failure to read the key set.
pub const JWKS_RETRY: Duration = Duration::from_secs(10);

/// Interval between reads of a file with keys. It is small, and a removed key should become invalid quickly.
pub const JWKS_FILE_INTERVAL: Duration = Duration::from_secs(5);

/// Largest configurable clock skew of token issuers (seconds). Tokens are valid for minutes to an hour.
pub const CLOCK_SKEW_SECONDS: u64 = 300;

/// Longest lifetime of a session that expires. A token may name any expiry time, and a later one could overflow timers.
pub const SESSION: Duration = Duration::from_secs(3650 * 86_400);

/// Minimum time between reauthentications of a connection, as in Kafka, because hashing passwords is expensive.
pub const REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);

/// Data shards of a cluster. Each is a SlateDB database.
pub const SHARDS: u32 = 1_024;

/// How long a restore point can be kept in its cluster (ms). It holds back the deletion of data meanwhile.
pub const RESTORE_POINT_RETENTION_MS: std::ops::RangeInclusive<u64> = 1_000..=366 * 86_400_000;
