//! The counts of a store's requests, its latency, and for how long it has been failing.
//!
//! A response is *usable* if it shows that the store works: a success, or an error such as "not found".

use std::time::{Duration, Instant};

use lockgate_bucket::answers::on_each_answer;
use lockgate_bucket::store_error_code;
use object_store::{Error, Result};
use parking_lot::Mutex;

/// The latency is the median of this many reads, so that single slow ones do not count.
pub(super) const LATENCY_SAMPLES: usize = 7;
/// Reads older than this say nothing about the present latency.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(20);

/// Kinds of requests with different prices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Writes of objects and parts, start and end of multipart uploads, copies.
    Put,
    /// Reads of objects and ranges, and HEAD requests.
    Get,
    /// Listings. Each request returns up to 1,000 objects.
    List,
    /// Deleted objects. Stores do not charge for them.
    Delete,
}

impl RequestKind {
    pub const ALL: [Self; 4] = [Self::Put, Self::Get, Self::List, Self::Delete];

    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// Requests of one kind since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RequestCount {
    pub requests: u64,
    /// Finished requests without a usable response, see `is_definite_answer`.
    pub failed: u64,
    /// Bytes written or read.
    pub bytes: u64,
    /// Total duration, including object_store's retries.
    pub took: Duration,
}

/// All requests to one store. A request counts once, also if object_store retries it.
#[derive(Debug, Default)]
pub struct RequestStats {
    counts: [Mutex<RequestCount>; RequestKind::ALL.len()],
    outage: Mutex<Outage>,
    /// The last reads with a usable response, oldest first. Writes are not sampled, because their duration
    /// also depends on their size.
    reads: Mutex<[Option<ReadSample>; LATENCY_SAMPLES]>,
    failed_writes: Mutex<Option<FailedWrites>>,
    last_error: Mutex<Option<ErrorResponse>>,
}

#[derive(Clone, Debug)]
struct ErrorResponse {
    received_at: Instant,
    /// The HTTP status, followed by the store's error code if it has sent one.
    code: String,
}

#[derive(Clone, Copy, Debug)]
struct ReadSample {
    ended_at: Instant,
    duration: Duration,
}

/// The writes that have failed since the last successful one.
#[derive(Clone, Copy, Debug)]
struct FailedWrites {
    first_at: Instant,
    last_at: Instant,
}

const IDLE_TIME_THAT_ENDS_OUTAGE: Duration = Duration::from_secs(10);

/// The time without a usable response.
#[derive(Debug, Default)]
struct Outage {
    /// Start of the first request after the last usable response.
    unanswered_since: Option<Instant>,
    open_requests: usize,
    last_request_end: Option<Instant>,
}

impl Outage {
    fn request_began(&mut self, now: Instant) {
        // A request that was cancelled long ago does not indicate an outage now.
        let was_idle = self.open_requests == 0
            && self.last_request_end.is_none_or(|end| end.elapsed() >= IDLE_TIME_THAT_ENDS_OUTAGE);
        if was_idle || self.unanswered_since.is_none() {
            self.unanswered_since = Some(now);
        }
        self.open_requests += 1;
    }

    /// Notes the end of a request, whether it has succeeded, has failed or was cancelled.
    fn request_ended(&mut self) {
        self.open_requests -= 1;
        self.last_request_end = Some(Instant::now());
    }

    fn got_usable_response(&mut self) {
        self.unanswered_since = None;
    }

    /// When the store's state was last observed. Returns `None` without recent requests, because then it is unknown.
    fn last_observed(&self) -> Option<Instant> {
        if self.open_requests > 0 {
            Some(Instant::now())
        } else {
            self.last_request_end.filter(|end| end.elapsed() < MAX_FAILURE_AGE)
        }
    }
}

/// A request without a response so far. Ends when it is dropped.
struct OpenRequest<'a>(&'a Mutex<Outage>);

impl<'a> OpenRequest<'a> {
    fn begin(outage: &'a Mutex<Outage>, now: Instant) -> Self {
        outage.lock().request_began(now);
        Self(outage)
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        self.0.lock().request_ended();
    }
}

/// Failures older than this say nothing about the present state of the store.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(60);

impl RequestStats {
    pub fn of(&self, kind: RequestKind) -> RequestCount {
        *self.counts[kind as usize].lock()
    }

    pub(super) fn add_bytes(&self, kind: RequestKind, bytes: u64) {
        self.counts[kind as usize].lock().bytes += bytes;
    }

    /// The median time until the response to a read begins. Missing and outdated samples count as zero.
    pub fn latency(&self) -> Duration {
        let mut times = self.reads.lock().map(|read| match read {
            Some(sample) if sample.ended_at.elapsed() < MAX_SAMPLE_AGE => sample.duration,
            _ => Duration::ZERO,
        });
        times.sort_unstable();
        times[LATENCY_SAMPLES / 2]
    }

    /// Time without a usable response, up to the last request. `None` if the last response was usable, or without recent
    /// requests.
    pub fn unanswered_for(&self) -> Option<Duration> {
        let outage = self.outage.lock();
        let observed_at = outage.last_observed()?;
        let unanswered_since = outage.unanswered_since?;
        Some(observed_at.saturating_duration_since(unanswered_since))
    }

    /// Time in which all writes failed, up to the last one. `None` without recent failures.
    pub fn writes_failing_for(&self) -> Option<Duration> {
        let FailedWrites { first_at, last_at } = (*self.failed_writes.lock())?;
        if last_at.elapsed() < MAX_FAILURE_AGE { Some(last_at - first_at) } else { None }
    }

    /// The HTTP status and the code of the last error response, if that is recent.
    pub fn last_error(&self) -> Option<String> {
        let ErrorResponse { received_at, code } = self.last_error.lock().clone()?;
        (received_at.elapsed() < MAX_FAILURE_AGE).then_some(code)
    }

    fn note_error(&self, error: &Error) {
        let Some(code) = store_error_code(error) else { return };
        // The response to a HEAD request has only the status, which must not replace a status with a code.
        let code = match self.last_error() {
            Some(previous) if previous.starts_with(&code) => previous,
            Some(_) | None => code,
        };
        *self.last_error.lock() = Some(ErrorResponse { received_at: Instant::now(), code });
    }

    fn note_read(&self, duration: Duration) {
        let mut reads = self.reads.lock();
        // Overwrite the oldest sample, and move it to the end.
        reads[0] = Some(ReadSample { ended_at: Instant::now(), duration });
        reads.rotate_left(1);
    }

    fn note_failed_write(&self, started: Instant) {
        let mut failed_writes = self.failed_writes.lock();
        let first_at = match *failed_writes {
            Some(earlier) if earlier.last_at.elapsed() < MAX_FAILURE_AGE => earlier.first_at,
            _ => started,
        };
        *failed_writes = Some(FailedWrites { first_at, last_at: Instant::now() });
    }

    /// Runs a request, and records its duration and its outcome.
    pub(super) async fn count<T>(&self, kind: RequestKind, request: impl Future<Output = Result<T>>) -> Result<T> {
        let started = Instant::now();
        let open_request = OpenRequest::begin(&self.outage, started);
        // The store may send many empty pages before the next name of a listing.
        let mut responses = 0;
        let mut first_response_after = None;
        let answer = on_each_answer(request, || {
            responses += 1;
            first_response_after.get_or_insert_with(|| started.elapsed());
            self.outage.lock().got_usable_response();
        })
        .await;
        drop(open_request);

        let error = answer.as_ref().err();
        let failure = error.filter(|error| !is_definite_answer(error));
        match failure {
            Some(failure) => self.note_failure(kind, started, failure),
            None => self.note_usable_response(kind, first_response_after.unwrap_or_else(|| started.elapsed()), error),
        }

        let mut count = self.counts[kind as usize].lock();
        count.requests += if kind == RequestKind::List { u64::max(responses, 1) } else { 1 };
        if failure.is_some() {
            count.failed += 1;
        }
        count.took += started.elapsed();
        answer
    }

    fn note_failure(&self, kind: RequestKind, started: Instant, error: &Error) {
        self.note_error(error);
        if kind == RequestKind::Put {
            self.note_failed_write(started);
        }
    }

    /// Notes a success, or an `error` that shows that the store works.
    fn note_usable_response(&self, kind: RequestKind, latency: Duration, error: Option<&Error>) {
        self.outage.lock().got_usable_response();

        // An unsupported operation does not show whether writes work.
        let is_unsupported = matches!(error, Some(Error::NotImplemented { .. } | Error::NotSupported { .. }));
        match kind {
            RequestKind::Get | RequestKind::List => self.note_read(latency),
            RequestKind::Put if !is_unsupported => *self.failed_writes.lock() = None,
            RequestKind::Put | RequestKind::Delete => {}
        }
    }
}

/// Whether an error is a usable response: the store works, and the object or condition is not as expected.
pub(crate) fn is_definite_answer(error: &Error) -> bool {
    matches!(
        error,
        Error::NotFound { .. }
            | Error::AlreadyExists { .. }
            | Error::Precondition { .. }
            | Error::NotModified { .. }
            | Error::NotImplemented { .. }
            | Error::NotSupported { .. }
    )
}
