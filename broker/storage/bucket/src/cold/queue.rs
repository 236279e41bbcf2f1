//! Collects the byte ranges that fetches need from objects in the bucket, and reads adjacent ones with one request.
//!
//! The batches in an object are sorted by partition, and a consumer reads many partitions at about the same place. So
//! its small ranges are usually neighbours. Bytes that no read needs are never requested.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;
use lockgate_bucket::http::BackgroundRequest;
use object_store::path::Path;
use object_store::{Error, GetOptions, GetResult, GetResultPayload, ObjectMeta, ObjectStore, Result};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::ColdReads;

/// How long ranges are collected. The wait is repeated while more are coming.
const COLLECT_INTERVAL: Duration = Duration::from_millis(1);
const MAX_COLLECT_INTERVALS: usize = 5;
/// Size above which no range is added to a request (bytes). Its transfer takes about as long as a second request.
const MAX_MERGED_BYTES: u64 = 2 << 20;

/// The bytes of one range, in a buffer that no other range shares. It is short if the object ends within the range.
pub(crate) struct RangeResponse {
    pub bytes: Bytes,
    pub meta: ObjectMeta,
}

struct QueuedRange {
    path: Path,
    range: Range<u64>,
    response: oneshot::Sender<Result<RangeResponse>>,
}

/// One request, and the ranges that it covers.
struct MergedRequest {
    path: Path,
    range: Range<u64>,
    parts: Vec<QueuedRange>,
}

pub(crate) struct RangeQueue {
    store: Arc<dyn ObjectStore>,
    /// The permits for requests, and the threads, that all queues of the broker share.
    limits: Arc<ColdReads>,
    /// The ranges that are not requested yet. The read that adds the first one spawns the task that sends them all.
    queued: Mutex<Vec<QueuedRange>>,
}

impl RangeQueue {
    pub(super) fn new(store: Arc<dyn ObjectStore>, limits: Arc<ColdReads>) -> Arc<Self> {
        Arc::new(Self { store, limits, queued: Mutex::default() })
    }

    pub(crate) async fn get(self: &Arc<Self>, path: Path, range: Range<u64>) -> Result<RangeResponse> {
        let (response, response_receiver) = oneshot::channel();
        let is_first = {
            let mut queued = self.queued.lock();
            queued.push(QueuedRange { path, range, response });
            queued.len() == 1
        };
        if is_first {
            self.limits.runtime.spawn(self.clone().send_queued());
        }
        response_receiver.await.unwrap_or_else(|error| Err(Error::Generic { store: "bucket", source: error.into() }))
    }

    /// Waits briefly for more ranges, and then sends the requests for all queued ones.
    async fn send_queued(self: Arc<Self>) {
        for _ in 0..MAX_COLLECT_INTERVALS {
            let count_before = self.queued.lock().len();
            tokio::time::sleep(COLLECT_INTERVAL).await;
            if self.queued.lock().len() == count_before {
                break;
            }
        }

        // Wait until a request could be sent, without keeping the permit. More ranges can queue up meanwhile.
        drop(self.limits.request_permits.acquire().await);
        let queued = std::mem::take(&mut *self.queued.lock());
        for request in merge(queued) {
            let permit = self.limits.request_permits.clone().acquire_owned().await;
            let store = self.store.clone();
            tokio::spawn(async move {
                request.send(&*store).await;
                drop(permit);
            });
        }
    }
}

/// Combines adjacent or overlapping ranges into requests. Drops the ranges whose readers have gone.
fn merge(mut queued: Vec<QueuedRange>) -> Vec<MergedRequest> {
    queued.retain(|part| !part.response.is_closed());
    queued.sort_unstable_by(|one, two| (&one.path, one.range.start).cmp(&(&two.path, two.range.start)));

    let mut requests: Vec<MergedRequest> = Vec::new();
    for part in queued {
        match requests.last_mut() {
            Some(last) if last.can_add(&part) => {
                last.range.end = last.range.end.max(part.range.end);
                last.parts.push(part);
            }
            _ => requests.push(MergedRequest { path: part.path.clone(), range: part.range.clone(), parts: vec![part] }),
        }
    }
    requests
}

impl MergedRequest {
    /// Whether this request can also read `part`, which must not start before the request's range.
    fn can_add(&self, part: &QueuedRange) -> bool {
        // A request that is already above the size limit still takes the parts that lie within it.
        let max_end = self.range.end.max(self.range.start + MAX_MERGED_BYTES);
        let adjoins_or_overlaps = self.path == part.path && part.range.start <= self.range.end;
        adjoins_or_overlaps && part.range.end <= max_end
    }

    async fn send(self, store: &dyn ObjectStore) {
        let Self { path, range, mut parts } = self;
        let ranges: Vec<_> = parts.iter().map(|part| part.range.clone()).collect();
        let all_readers_gone = async {
            for part in &mut parts {
                part.response.closed().await;
            }
        };
        let result = tokio::select! {
            result = get_and_split(store, &path, range, &ranges) => result,
            () = all_readers_gone => return,
        };

        match result {
            Ok((meta, bodies)) => {
                for (part, body) in parts.into_iter().zip(bodies) {
                    _ = part.response.send(Ok(RangeResponse { bytes: body.freeze(), meta: meta.clone() }));
                }
            }
            Err(error) => {
                // Errors cannot be cloned. One reader gets the original, and the others get a copy of its text.
                let last = parts.pop();
                for part in parts {
                    let _ = part.response.send(Err(copy_error(&error)));
                }
                if let Some(part) = last {
                    _ = part.response.send(Err(error));
                }
            }
        }
    }
}

/// Reads `range` of an object with one request. Returns the object's metadata, and the bytes of each of `parts`.
async fn get_and_split(
    store: &dyn ObjectStore,
    path: &Path,
    range: Range<u64>,
    parts: &[Range<u64>],
) -> Result<(ObjectMeta, Vec<BytesMut>)> {
    let mut options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
    // This selects a separate connection pool, so that urgent requests do not wait for background work.
    options.extensions.insert(BackgroundRequest);
    let result = store.get_opts(path, options).await?;
    Ok((result.meta.clone(), split_body(result, parts).await?))
}

/// Copies a response into one buffer for each range, as it arrives. Slices of a shared buffer would keep all of it in
/// memory until the slowest consumer is done.
async fn split_body(result: GetResult, ranges: &[Range<u64>]) -> Result<Vec<BytesMut>> {
    // A file is read into one buffer, which a single range can keep.
    if ranges.len() == 1 && matches!(result.payload, GetResultPayload::File(..)) {
        return Ok(vec![result.bytes().await?.into()]);
    }

    let Range { start: mut position, end: response_end } = result.range;
    let mut bodies = Vec::with_capacity(ranges.len());
    for range in ranges {
        let available_len = range.end.min(response_end).saturating_sub(range.start);
        bodies.push(BytesMut::with_capacity(available_len as usize));
    }

    match result.payload {
        GetResultPayload::Stream(mut stream) => {
            while let Some(piece) = stream.try_next().await? {
                distribute_piece(&piece, position, ranges, &mut bodies);
                position += piece.len() as u64;
            }
        }
        // A local file is read at once, because its stream would have pieces of only 8 KiB.
        GetResultPayload::File(..) => distribute_piece(&result.bytes().await?, position, ranges, &mut bodies),
    }
    Ok(bodies)
}

/// Appends to each body the part of `piece` that lies in its range. `position` is where the piece starts in the object.
fn distribute_piece(piece: &[u8], position: u64, ranges: &[Range<u64>], bodies: &mut [BytesMut]) {
    for (range, body) in ranges.iter().zip(bodies) {
        let start = (range.start.saturating_sub(position) as usize).min(piece.len());
        let end = (range.end.saturating_sub(position) as usize).min(piece.len());
        body.extend_from_slice(&piece[start..end]);
    }
}

fn copy_error(error: &Error) -> Error {
    match error {
        Error::NotFound { path, source } => Error::NotFound { path: path.clone(), source: source.to_string().into() },
        _ => Error::Generic { store: "bucket", source: error.to_string().into() },
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::requests::{RequestKind, count_requests};
    use crate::tests::bucket_on;

    #[tokio::test]
    async fn adjacent_and_overlapping_ranges_share_a_request() {
        let (bucket, requests) = count_requests(bucket_on(Arc::new(InMemory::new())));
        let object: Vec<u8> = (0..100).collect();
        for name in ["a", "b"] {
            bucket.store.put(&Path::from(name), object.clone().into()).await.expect("stored");
        }
        let queue = RangeQueue::new(bucket.store, ColdReads::on_shared_runtime(1 << 20));
        let ranges = [("a", 10..20), ("a", 0..10), ("b", 20..30), ("a", 5..8), ("a", 91..99), ("a", 99..110)];
        let gets = ranges.iter().map(|(name, range)| queue.get(Path::from(*name), range.clone()));
        for (response, (_, range)) in join_all(gets).await.into_iter().zip(&ranges) {
            assert_eq!(response.expect("read").bytes, object[range.start as usize..range.end.min(100) as usize]);
        }
        let gets = requests.of(RequestKind::Get);
        assert_eq!((gets.requests, gets.bytes), (3, 39));
        let missing = join_all([0..1, 1..2].map(|range| queue.get(Path::from("c"), range))).await;
        assert!(missing.iter().all(|response| matches!(response, Err(Error::NotFound { .. }))));
    }
}
