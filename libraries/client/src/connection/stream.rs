//! Requests and responses on a byte stream, one after the other.
//!
//! Each message is a frame: a 32-bit length, a header and a body. The length of a response is not trusted: it is
//! limited, and memory is reserved only as the bytes arrive.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request, StrBytes};
use lockgate_extensions::BrokerProblem;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::{ConnectionError, decode};

/// The client id, by which brokers identify this client in their quotas and logs.
pub(crate) const CLIENT_ID: &str = "lockgate";
const MAX_RESPONSE_BYTES_BEFORE_LOGIN: usize = 64 << 10;
/// Twice the size of the configs of ten thousand topics.
const MAX_RESPONSE_BYTES: usize = 100 << 20;
/// The least memory that is reserved for a long response before its bytes arrive (bytes).
const MIN_RESERVED_BYTES: usize = 64 << 10;
/// Ample for a correlation id and some unknown tagged fields.
const MAX_HEADER_BYTES: usize = 1 << 10;
const LENGTH_PREFIX_BYTES: usize = size_of::<i32>();
/// The longest throttle time for which the client pauses.
const MAX_THROTTLE: Duration = Duration::from_secs(300);

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A request of any API. Code that takes it as `dyn` is compiled once, not once for each API.
pub(crate) trait AnyRequest: Sync {
    fn api_key(&self) -> i16;
    fn encode_body(&self, frame: &mut BytesMut, version: i16) -> anyhow::Result<()>;
    fn request_header_version(&self, version: i16) -> i16;
    fn response_header_version(&self, version: i16) -> i16;
}

impl<R: Request + Sync> AnyRequest for R {
    fn api_key(&self) -> i16 {
        R::KEY
    }

    fn encode_body(&self, frame: &mut BytesMut, version: i16) -> anyhow::Result<()> {
        self.encode(frame, version)
    }

    fn request_header_version(&self, version: i16) -> i16 {
        R::header_version(version)
    }

    fn response_header_version(&self, version: i16) -> i16 {
        R::Response::header_version(version)
    }
}

/// A memory limit that many connections share, for servers that may send more bytes than they were asked for.
///
/// For example, if 1 MiB is expected, a response of 5 MiB is read only once 4 MiB of the shared budget are free.
#[derive(Clone, Debug)]
pub struct ResponseBudget {
    /// A response may be this long without using the budget (bytes).
    pub expected: usize,
    /// One permit for each byte beyond `expected`, held until the connection's next request. The semaphore must have enough
    /// permits for the longest response.
    pub excess: Arc<Semaphore>,
}

/// A stream that carries one request at a time.
pub(super) struct MessageStream {
    pub(super) socket: Box<dyn Socket>,
    pub(super) frames: FrameReader,
    /// The correlation id of the latest request. The first request has the id 1.
    pub(super) correlation_id: i32,
    /// Whether a request was sent whose response is not read in full. It stays set when an exchange fails or is
    /// cancelled, which makes the stream unusable.
    in_exchange: bool,
    /// The broker asked for a pause until then (KIP-219).
    throttled_until: Instant,
}

impl MessageStream {
    pub(super) fn new(socket: Box<dyn Socket>) -> Self {
        let frames = FrameReader {
            max_response_bytes: MAX_RESPONSE_BYTES_BEFORE_LOGIN,
            longest_received_bytes: 0,
            budget: None,
            last_response_permits: None,
        };
        Self { socket, frames, correlation_id: 0, in_exchange: false, throttled_until: Instant::now() }
    }

    pub(super) fn into_socket(self) -> Box<dyn Socket> {
        self.socket
    }

    pub(super) fn allow_long_responses(&mut self) {
        self.frames.max_response_bytes = MAX_RESPONSE_BYTES;
    }

    /// Whether a request can be sent. A server sends nothing between requests, so a readable socket is taken as closed.
    pub(super) fn is_open(&mut self) -> bool {
        if self.in_exchange {
            return false;
        }

        // Poll a read once, without waiting. On an open and idle connection it is not ready, and consumes nothing.
        let mut probe = [0];
        let is_readable = self.socket.read(&mut probe).now_or_never().is_some();
        !is_readable
    }

    /// Returns the last response's permits to the budget.
    pub(super) fn release_budget(&mut self) {
        self.frames.last_response_permits = None;
    }

    /// Waits until the last response's throttle time is over. The broker reads no request before that.
    pub(super) async fn wait_for_throttle(&mut self) {
        if Instant::now() < self.throttled_until {
            tokio::time::sleep_until(self.throttled_until).await;
        }
    }

    pub(super) async fn exchange<R: Request + Sync>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ConnectionError> {
        let body = self.exchange_raw(version, request).await?;
        decode(version, body)
    }

    /// Sends a request, and returns the body of its response without decoding it.
    pub(super) fn exchange_raw<'a>(
        &'a mut self,
        version: i16,
        request: &'a dyn AnyRequest,
    ) -> BoxFuture<'a, Result<Bytes, ConnectionError>> {
        Box::pin(async move {
            self.correlation_id = self.correlation_id.wrapping_add(1);
            let frame = encode_frame(version, self.correlation_id, request)?;

            self.in_exchange = true;
            self.socket.write_all(&frame).await?;
            self.socket.flush().await?;
            let response = self.frames.read(&mut self.socket).await?;
            let body = response_body(response, request.response_header_version(version), self.correlation_id)?;
            self.in_exchange = false;

            self.throttled_until = Instant::now() + throttle_time(request.api_key(), version, &body);
            Ok(body)
        })
    }
}

pub(super) struct FrameReader {
    max_response_bytes: usize,
    longest_received_bytes: usize,
    pub(super) budget: Option<ResponseBudget>,
    last_response_permits: Option<OwnedSemaphorePermit>,
}

impl FrameReader {
    /// Reads the next frame, without its length prefix.
    pub(super) async fn read<S: AsyncRead + Unpin>(&mut self, socket: &mut S) -> Result<Bytes, ConnectionError> {
        let length = socket.read_i32().await?;
        let length = match usize::try_from(length) {
            Ok(length) if length <= self.max_response_bytes => length,
            _ => return Err(ConnectionError::Malformed("its length is invalid".to_owned())),
        };

        self.acquire_budget(length).await;
        let frame = self.read_growing(socket, length).await?;
        self.longest_received_bytes = self.longest_received_bytes.max(length);
        Ok(frame.into())
    }

    /// Reads `length` bytes into a buffer that grows as they arrive, so that a false length costs little memory.
    async fn read_growing<S: AsyncRead + Unpin>(
        &self,
        socket: &mut S,
        length: usize,
    ) -> Result<Vec<u8>, ConnectionError> {
        let mut frame = Vec::new();
        while frame.len() < length {
            if frame.len() == frame.capacity() {
                let capacity = self.justified_capacity(frame.len()).min(length);
                frame.reserve_exact(capacity - frame.len());
            }

            let missing_bytes = length - frame.len();
            let mut rest_of_frame = (&mut frame).limit(missing_bytes);
            let bytes_read = socket.read_buf(&mut rest_of_frame).await?;
            if bytes_read == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(frame)
    }

    /// How much memory a frame may have once `received_bytes` of it have arrived: twice as much as this server has ever
    /// sent in a frame.
    ///
    /// The first response of 1 MiB grows from 64 KiB by doubling. After it, responses of up to 2 MiB need one allocation and
    /// no copy. That is the usual case, because responses with records have similar lengths.
    fn justified_capacity(&self, received_bytes: usize) -> usize {
        let most_received = received_bytes.max(self.longest_received_bytes);
        (2 * most_received).max(MIN_RESERVED_BYTES)
    }

    /// Waits until the budget, if there is one, has room for a response of this length, and keeps the permits.
    async fn acquire_budget(&mut self, length: usize) {
        if let Some(budget) = self.budget.clone()
            && length > budget.expected
        {
            let excess_bytes = (length - budget.expected) as u32;
            self.last_response_permits = budget.excess.acquire_many_owned(excess_bytes).await.ok();
        }
    }
}

/// Checks that a frame is the response to the request with this correlation id, and returns what follows its header.
pub(super) fn response_body(
    mut frame: Bytes,
    header_version: i16,
    correlation_id: i32,
) -> Result<Bytes, ConnectionError> {
    let is_first_request = correlation_id == 1;
    if is_first_request {
        check_not_refused(&frame)?;
    }

    let header = decode_header(header_version, &mut frame)?;
    if header.correlation_id != correlation_id {
        return Err(ConnectionError::Malformed("its correlation id does not match the request".to_owned()));
    }
    Ok(frame)
}

/// Fails if a Lockgate broker refuses the connection. It then sends the reason as text, in place of the first response.
fn check_not_refused(first_response: &[u8]) -> io::Result<()> {
    if !first_response.starts_with(BrokerProblem::REFUSAL.as_bytes()) {
        return Ok(());
    }

    // The text is untrusted, so shorten and escape it.
    let shown_length = first_response.len().min(MAX_HEADER_BYTES);
    Err(io::Error::other(first_response[..shown_length].escape_ascii().to_string()))
}

pub(super) fn encode_frame(
    version: i16,
    correlation_id: i32,
    request: &dyn AnyRequest,
) -> Result<BytesMut, ConnectionError> {
    let header = RequestHeader::default()
        .with_request_api_key(request.api_key())
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str(CLIENT_ID)));

    // The first four bytes get the length once it is known.
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header
        .encode(&mut frame, request.request_header_version(version))
        .and_then(|()| request.encode_body(&mut frame, version))
        .map_err(|error| ConnectionError::Settings(format!("The request cannot be sent: {error}.")))?;

    let length = i32::try_from(frame.len() - LENGTH_PREFIX_BYTES)
        .map_err(|_| ConnectionError::Settings("The request is too long to be sent.".to_owned()))?;
    frame[..LENGTH_PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Decodes the header and removes it from `frame`, which leaves the body. The decoder sees at most [`MAX_HEADER_BYTES`] bytes.
fn decode_header(version: i16, frame: &mut Bytes) -> Result<ResponseHeader, ConnectionError> {
    use kafka_protocol::protocol::Decodable;

    let prefix_length = frame.len().min(MAX_HEADER_BYTES);
    let mut unread_prefix = frame.slice(..prefix_length);
    let header = ResponseHeader::decode(&mut unread_prefix, version)
        .map_err(|error| ConnectionError::Malformed(error.to_string().trim().to_owned()))?;

    let header_length = prefix_length - unread_prefix.len();
    frame.advance(header_length);
    Ok(header)
}

/// The pause that a response asks for, read without decoding the response. Zero if it has no such field.
pub(super) fn throttle_time(key: i16, version: i16, response: &[u8]) -> Duration {
    let Ok(api) = ApiKey::try_from(key) else { return Duration::ZERO };
    if !has_throttle_time(api, version) {
        return Duration::ZERO;
    }

    let field_offset = match api {
        // The last field, in the versions without tagged fields.
        ApiKey::Produce => response.len().saturating_sub(size_of::<i32>()),
        // The field after the error code.
        ApiKey::OffsetDelete => size_of::<i16>(),
        // The first field.
        _ => 0,
    };
    let field = response.get(field_offset..).unwrap_or_default();
    let Some(field_bytes) = field.first_chunk() else { return Duration::ZERO };
    match u64::try_from(i32::from_be_bytes(*field_bytes)) {
        Ok(millis) => Duration::from_millis(millis).min(MAX_THROTTLE),
        Err(_negative) => Duration::ZERO,
    }
}

/// Whether this version of a response has a throttle time at a fixed place.
fn has_throttle_time(api: ApiKey, version: i16) -> bool {
    match api {
        ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate | ApiKey::WriteTxnMarkers => false,
        ApiKey::Metadata | ApiKey::OffsetCommit | ApiKey::OffsetFetch => version >= 3,
        ApiKey::ListOffsets | ApiKey::CreateTopics => version >= 2,
        ApiKey::Produce
        | ApiKey::Fetch
        | ApiKey::FindCoordinator
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups
        | ApiKey::DeleteTopics => version >= 1,
        // The other APIs that this client uses have it in every version.
        _ => version >= 0,
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{
        CreateTopicsResponse, FetchResponse, FindCoordinatorResponse, ListGroupsResponse, ListOffsetsResponse,
        MetadataResponse, OffsetCommitResponse, OffsetFetchResponse,
    };
    use kafka_protocol::protocol::Encodable;

    use super::*;

    /// Checks for every version that the field is where it is looked for.
    fn check<T: Encodable>(key: ApiKey, versions: std::ops::RangeInclusive<i16>, first: i16, response: T) {
        for version in versions {
            let mut bytes = Vec::new();
            response.encode(&mut bytes, version).expect("encoded");
            let expected = Duration::from_millis(if version >= first { 1500 } else { 0 });
            assert_eq!(throttle_time(key as i16, version, &bytes), expected, "{key:?} {version}");
        }
    }

    #[test]
    fn throttle_time_is_read_from_versions_that_have_it() {
        check(ApiKey::Metadata, 0..=13, 3, MetadataResponse::default().with_throttle_time_ms(1500));
        check(ApiKey::OffsetFetch, 1..=7, 3, OffsetFetchResponse::default().with_throttle_time_ms(1500));
        check(ApiKey::OffsetCommit, 2..=9, 3, OffsetCommitResponse::default().with_throttle_time_ms(1500));
        check(ApiKey::ListOffsets, 1..=10, 2, ListOffsetsResponse::default().with_throttle_time_ms(1500));
        check(ApiKey::CreateTopics, 2..=7, 2, CreateTopicsResponse::default().with_throttle_time_ms(1500));
        check(ApiKey::Fetch, 4..=12, 1, FetchResponse::default().with_throttle_time_ms(1500));
        check(ApiKey::FindCoordinator, 0..=3, 1, FindCoordinatorResponse::default().with_throttle_time_ms(1500));
        let produced = kafka_protocol::messages::ProduceResponse::default().with_responses(vec![Default::default()]);
        check(ApiKey::Produce, 3..=8, 1, produced.with_throttle_time_ms(1500));
        let refused = kafka_protocol::messages::OffsetDeleteResponse::default().with_error_code(16);
        check(ApiKey::OffsetDelete, 0..=0, 0, refused.with_throttle_time_ms(1500));
        check(ApiKey::ListGroups, 0..=5, 1, ListGroupsResponse::default().with_throttle_time_ms(1500));
    }

    #[test]
    fn throttle_time_has_a_bound() {
        let ages = i32::MAX.to_be_bytes();
        assert_eq!(throttle_time(ApiKey::DescribeCluster as i16, 0, &ages), MAX_THROTTLE);
    }
}
