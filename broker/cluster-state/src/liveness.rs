//! Whether the controller is alive, asked through the bucket.
//!
//! To a broker behind a closed port, a healthy controller looks like a dead one. So a broker whose heartbeats get no answers
//! writes a request into the bucket, and the controller responds there.
//! Nothing here affects safety: a lost response causes an election, and a stray one delays it.
//!
//! Normally, the controller answers heartbeats over the network. A broker that hears from it only through the bucket is
//! *isolated*.
//!
//! One exchange has these steps. Each read or write is an [`Effect`], whose result arrives in the next method.
//!
//! 1. The broker reads the old response (`poll_response`), remembers it, and writes a request (`response_read`).
//! 2. Once the request is stored (`written`), its timeout runs: 4 s by default, or 30 s for an isolated broker.
//! 3. The controller reads the request (`poll_request`), and writes a new response (`request_read`).
//! 4. The broker reads the response again. If it has changed, the controller is alive, and the broker writes the next request.
//!    If it is unchanged after the timeout, the request is *unanswered*, and the broker may take over without a majority.

use super::event::Effect;
use super::message::{Address, Identity, Incarnation, Message};
use super::time::{ActiveTime, Moment};
use super::timing::ClusterTiming;

const ISOLATION_REPORT_INTERVAL_MS: u64 = 60_000;
/// An isolated broker waits this many failover times for a response. That gives the other brokers enough time to restart,
/// and to replace a failed controller themselves.
const ISOLATED_TIMEOUT_FACTOR: u64 = 5;

/// The two objects, which all brokers share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LivenessObject {
    Request,
    Response,
}

/// Content of a [`LivenessObject`], which differs with every write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivenessNote {
    pub incarnation: Incarnation,
    /// Counts the writes of this incarnation, so that no two notes are equal.
    pub number: u64,
    pub address: Address,
    /// The writer knows that the controller is alive, and gets no answers from it.
    pub isolated: bool,
    /// The number of brokers in the controller's view. It counts only in a response.
    pub brokers: usize,
}

/// The result of the last read of the response object.
#[derive(Debug, Default)]
enum LastResponse {
    #[default]
    NotRead,
    Missing,
    Found(LivenessNote),
}

impl LastResponse {
    /// Whether `response` was written since the last read. The first read cannot show that.
    fn is_followed_by(&self, response: &LivenessNote) -> bool {
        match self {
            Self::NotRead => false,
            Self::Missing => true,
            Self::Found(earlier) => earlier != response,
        }
    }
}

/// A request that the bucket has stored, and that waits for a response.
#[derive(Debug)]
struct PendingRequest {
    requested_at: ActiveTime,
    /// Whether the request had timed out at the last read of the response object.
    is_unanswered: bool,
}

/// The requests of a broker while it misses the controller.
#[derive(Debug, Default)]
struct Inquiry {
    next_read: ActiveTime,
    response: LastResponse,
    pending: Option<PendingRequest>,
    /// It is 0 without a response.
    controller_brokers: usize,
}

impl Inquiry {
    /// Records a read of the response object, and returns whether the response is new. Only a new one shows that the
    /// controller is alive, and ends the pending request.
    fn record_response(&mut self, response: Option<LivenessNote>) -> bool {
        let Some(response) = response else {
            self.response = LastResponse::Missing;
            return false;
        };

        let is_new = self.response.is_followed_by(&response);
        if is_new {
            self.pending = None;
            self.controller_brokers = response.brokers;
        }
        self.response = LastResponse::Found(response);
        is_new
    }

    /// Schedules the next read after `interval_ms`, or at the pending request's deadline if that comes first, because only a
    /// read notices the timeout.
    fn schedule_next_read(&mut self, now: ActiveTime, interval_ms: u64, timeout_ms: u64) {
        self.next_read = now + interval_ms;
        if let Some(pending) = &self.pending {
            let deadline = pending.requested_at + timeout_ms;
            if now < deadline && deadline < self.next_read {
                self.next_read = deadline;
            }
        }
    }
}

/// The side of the exchange that responds to requests.
#[derive(Debug, Default)]
struct Responder {
    next_poll: ActiveTime,
    last_read_request: Option<LivenessNote>,
    /// The last request whose response is stored.
    answered_request: Option<LivenessNote>,
    next_isolation_report_at: ActiveTime,
    brokers: usize,
}

impl Responder {
    /// Reports the writer of a request if it is isolated, at most once in [`ISOLATION_REPORT_INTERVAL_MS`].
    fn report_if_isolated(&mut self, at: &Moment, request: &LivenessNote, effects: &mut Vec<Effect>) {
        // The first request that this broker reads may be days old, so it is not reported.
        let is_recent_request = self.answered_request.is_some();
        if request.isolated && is_recent_request && at.active_time >= self.next_isolation_report_at {
            self.next_isolation_report_at = at.active_time + ISOLATION_REPORT_INTERVAL_MS;
            effects.push(Effect::PeerIsolated { address: request.address.clone() });
        }
    }
}

/// Shows in which direction the network loses messages.
#[derive(Debug, Default)]
struct NetworkEvidence {
    /// When a message of this broker last arrived at the controller's address.
    delivered_at: Option<ActiveTime>,
    /// When a message of any broker last arrived here.
    received_at: ActiveTime,
    /// When the answer to a heartbeat last arrived, however late it was.
    answer_at: ActiveTime,
}

/// Both sides of the exchange, because any broker may become the controller.
#[derive(Debug)]
pub(super) struct Liveness {
    timing: ClusterTiming,
    incarnation: Incarnation,
    address: Address,
    written_notes: u64,

    /// Present while this broker misses the controller.
    inquiry: Option<Inquiry>,
    /// A new response has arrived although the controller had not answered heartbeats for the failover time.
    hears_only_through_bucket: bool,
    responder: Responder,
    network: NetworkEvidence,
}

impl Liveness {
    pub(super) fn new(timing: ClusterTiming, own: &Identity) -> Self {
        Self {
            timing,
            incarnation: own.incarnation,
            address: own.address.clone(),
            written_notes: 0,
            inquiry: None,
            hears_only_through_bucket: false,
            responder: Responder::default(),
            network: NetworkEvidence::default(),
        }
    }

    /// Reads the objects that are due: responses while this broker misses the controller, and requests while it *vouches* for
    /// the controller. A working controller vouches for itself.
    pub(super) fn tick(
        &mut self,
        at: &Moment,
        misses_controller: bool,
        vouches_for_controller: bool,
        effects: &mut Vec<Effect>,
    ) {
        if vouches_for_controller {
            self.poll_request(at, effects);
        }

        if misses_controller {
            self.poll_response(at, effects);
        } else {
            self.inquiry = None;
        }
    }

    /// Reads the request object four times per failover time, so that a request gets its response well before it times out.
    fn poll_request(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        if at.active_time >= self.responder.next_poll {
            self.responder.next_poll = at.active_time + self.timing.failover_ms / 4;
            effects.push(Effect::ReadLiveness(LivenessObject::Request));
        }
    }

    fn poll_response(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let response_timeout = self.response_timeout_ms(at);
        let inquiry = self.inquiry.get_or_insert_default();
        if at.active_time >= inquiry.next_read {
            inquiry.schedule_next_read(at.active_time, self.timing.list_interval_ms, response_timeout);
            effects.push(Effect::ReadLiveness(LivenessObject::Response));
        }
    }

    /// How long a request waits for its response.
    fn response_timeout_ms(&self, at: &Moment) -> u64 {
        let timeout_ms = if self.hears_only_through_bucket {
            ISOLATED_TIMEOUT_FACTOR * self.timing.failover_ms
        } else {
            // The request times out before an election is due, so that it does not delay the election.
            self.timing.failover_ms * 2 / 3
        };
        at.with_bucket_latency(timeout_ms)
    }

    fn write(&mut self, object: LivenessObject) -> Effect {
        self.written_notes += 1;
        let note = LivenessNote {
            incarnation: self.incarnation,
            number: self.written_notes,
            address: self.address.clone(),
            isolated: self.hears_only_through_bucket,
            brokers: self.responder.brokers,
        };
        Effect::WriteLiveness(object, note)
    }

    /// Takes the response in the bucket, and writes a request if none is pending. `silent_ms` is the time without an
    /// answer from the controller.
    pub(super) fn response_read(
        &mut self,
        at: &Moment,
        response: Option<LivenessNote>,
        silent_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let response_timeout = self.response_timeout_ms(at);
        let Some(inquiry) = &mut self.inquiry else { return };

        let is_new_response = inquiry.record_response(response);
        // A response within the failover time shows no isolation: the controller may have written it just before it failed.
        if is_new_response && silent_ms >= at.with_bucket_latency(self.timing.failover_ms) {
            self.hears_only_through_bucket = true;
        }

        match &mut inquiry.pending {
            Some(pending) => pending.is_unanswered = at.active_time.since(pending.requested_at) >= response_timeout,
            None => effects.push(self.write(LivenessObject::Request)),
        }
    }

    /// Responds to the request in the bucket with the number of `brokers` in the view, unless that was done before.
    pub(super) fn request_read(
        &mut self,
        at: &Moment,
        request: Option<LivenessNote>,
        brokers: usize,
        effects: &mut Vec<Effect>,
    ) {
        let Some(request) = request else { return };
        if self.responder.answered_request.as_ref() == Some(&request) {
            return;
        }

        self.responder.report_if_isolated(at, &request, effects);
        self.responder.last_read_request = Some(request);
        self.responder.brokers = brokers;
        effects.push(self.write(LivenessObject::Response));
    }

    /// Records that the bucket has stored this broker's note. For a request, that starts the timeout.
    pub(super) fn written(&mut self, at: &Moment, object: LivenessObject) {
        match object {
            LivenessObject::Request => {
                if let Some(inquiry) = &mut self.inquiry
                    && inquiry.pending.is_none()
                {
                    inquiry.pending = Some(PendingRequest { requested_at: at.active_time, is_unanswered: false });
                }
            }
            LivenessObject::Response => self.responder.answered_request = self.responder.last_read_request.clone(),
        }
    }

    pub(super) fn delivered(&mut self, at: &Moment) {
        self.network.delivered_at = Some(at.active_time);
    }

    pub(super) fn received(&mut self, at: &Moment, message: &Message) {
        self.network.received_at = at.active_time;
        if matches!(message, Message::Answer(_)) {
            self.network.answer_at = at.active_time;
        }
    }

    /// Ends this broker's isolation, because the controller has answered a heartbeat.
    pub(super) fn controller_answered(&mut self) {
        self.hears_only_through_bucket = false;
    }

    /// Whether this broker cannot be reached: its messages arrive at the controller's address, but it receives none.
    pub(super) fn is_unreachable(&self, at: &Moment) -> bool {
        let is_recent = |time| at.active_time.since(time) < self.timing.failover_ms / 2;
        let can_send = self.network.delivered_at.is_some_and(is_recent);
        let can_receive = is_recent(self.network.received_at);
        can_send && !can_receive
    }

    /// How many brokers the controller has, according to its responses; 0 without one.
    pub(super) fn controller_brokers(&self) -> usize {
        self.inquiry.as_ref().map_or(0, |inquiry| inquiry.controller_brokers)
    }

    /// Whether a request has timed out.
    pub(super) fn is_unanswered(&self) -> bool {
        let Some(inquiry) = &self.inquiry else { return false };
        inquiry.pending.as_ref().is_some_and(|pending| pending.is_unanswered)
    }

    /// Whether the controller is alive, and none of its answers has arrived for the failover time.
    pub(super) fn is_isolated(&self, at: &Moment) -> bool {
        let lacks_answers = at.active_time.since(self.network.answer_at) >= self.timing.failover_ms;
        // Either sign shows that the controller runs: it responds through the bucket, or its address accepts messages.
        let is_controller_alive = self.hears_only_through_bucket || self.is_unreachable(at);
        lacks_answers && is_controller_alive
    }
}
