//! Limits of a mirror's source, with their reasons.

use std::time::Duration;

/// Maximum number of bootstrap servers of a source. They are tried one after the other.
pub const SOURCE_BOOTSTRAP_SERVERS: usize = 100;
/// The largest PEM text of a source, which the catalog stores (bytes). A system's bundle of authorities fits.
pub const SOURCE_PEM_BYTES: usize = 512 << 10;
/// The largest size of user name, password, token endpoint, scope and extensions together (bytes).
pub const SOURCE_LOGIN_BYTES: usize = 32 << 10;
/// The time limit for the TCP connection, and again for TLS and the login.
pub const SOURCE_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit from a request to the end of its response.
pub const SOURCE_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit of a request other than Fetch, including the waits for a connection and for the source's quotas.
pub const SOURCE_CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The first and the longest pause after a failure.
pub type Backoff = lockgate_common::Backoff<100, 5_000>;
/// Maximum number of brokers of a source. Each may get a connection.
pub const SOURCE_BROKERS: usize = 1_000;
/// Maximum number of connections that are kept for requests other than Fetch. Each takes a file descriptor.
pub const SOURCE_CONNECTIONS: usize = 128;
/// Maximum number of brokers that are asked at the same time, and of connections that are being opened.
/// Each takes memory or a thread.
pub const SOURCE_PARALLEL_REQUESTS: usize = 8;
/// By how many bytes all responses to Fetch together may exceed the sizes that were asked for. The longest response fits.
pub const SOURCE_EXCESS_BYTES: usize = 128 << 20;
/// Maximum number of elements of one array in a response, such as topics. A decoded element takes up to 250 bytes.
pub const SOURCE_ARRAY_ELEMENTS: usize = 250_000;
/// Maximum number of numbers, lengths and strings in a response. The metadata of 200,000 partitions with three replicas fits.
pub const SOURCE_RESPONSE_FIELDS: usize = 3_000_000;
/// Maximum number of groups of a source.
pub const SOURCE_GROUPS: usize = 250_000;
/// The largest size of the names of all groups, and of the status of a source's own mirrors (bytes).
pub const SOURCE_LIST_BYTES: usize = 32 << 20;
/// The longest text of an error (characters). It is kept for each partition, and shown in logs and pages.
pub const SOURCE_ERROR_CHARS: usize = 600;
