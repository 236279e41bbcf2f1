//! Takes one request to its response: catches up with the topic, decides, and stores the change.
//!
//! The registry's changes are records in the topic `_schemas`. The *replica* is this broker's copy of the state that they make.
//!
//! To *decide* is to compute the response, and the records that it needs, from the replica's state. The records are appended only
//! if the topic still ends at that state's position. Otherwise the request is decided again.
//!
//! A request goes through these steps, and starts over if one of them has to be retried:
//! 1. Bring the replica up to date with the topic's leader.
//! 2. Decide. A request that changes nothing is answered now.
//! 3. Take this broker's lock on changes, and append the records.
//! 4. Release the lock, and record the highest schema id in the catalog. This step is retried on its own.
//!
//! For example, two brokers both decide at offset 40 to give the id 7 to a new schema. The leader appends only the first one's
//! records. The second broker reads them, decides again, and gives its schema the id 8.
//!
//! A decision first runs as *small* [`Work`], with a low budget. If it exceeds that, it is repeated as *large* work.
//!
//! Each write ends with an [`OwnerMark`]. If the topic does not end with one, another registry has written to it, and changes are
//! refused until a *take-over*: a request that only appends such a mark. Otherwise the topic is Lockgate's *own*.

use std::sync::Arc;
use std::time::Duration;

use lockgate_auth::{Access, Session};
use lockgate_services::Services;
use lockgate_services::schemas::{SCHEMAS_TOPIC, SchemaLogRequest};
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};

use crate::model::{ApiError, CheckedSchema, Context, OwnerMark, RegistryRecord, Request, Response, Work, code};
use crate::{Position, Replica, SchemaRegistry, SubjectAccess, ids, log, mirrored};

/// How long a request may take: longer than a failover of the topic's leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// After this time without the leader, known schemas are served from the replica as it is.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the body of the response. Fails if the request is refused or times out, or if the broker stops first.
pub(crate) async fn run(
    registry: &SchemaRegistry,
    services: &Services,
    session: &Arc<Session>,
    request: Request,
) -> Result<String, ApiError> {
    let mut exchange = Exchange {
        registry,
        services,
        session,
        request: Arc::new(request),
        retry_reason: "the request timed out".to_owned(),
        is_large: false,
        checked: None,
    };

    let timed_answer = timeout(REQUEST_TIMEOUT, exchange.answer());
    let Some(outcome) = services.stopping.run_until_cancelled(timed_answer).await else {
        return Err(ApiError::store("the broker is stopping"));
    };
    match outcome {
        Ok(answer) => answer,
        Err(_elapsed) => Err(exchange.timeout_error()),
    }
}

/// The lock on changes, if a request holds it.
type Turn<'a> = Option<MutexGuard<'a, ()>>;

/// The outcome of one pass through the steps 1 to 3.
enum Attempt {
    /// The request changes nothing.
    Answered {
        body: String,
    },
    /// The request's change is in the topic.
    Stored {
        body: String,
    },
    StartOver,
}

/// The outcome of bringing the replica up to date.
enum CatchUp {
    Done,
    Failed {
        reason: String,
    },
    /// The leader has not answered within [`LEADER_TIMEOUT`].
    TimedOut,
}

/// The outcome of appending a decision's records.
enum StoreOutcome {
    Stored,
    /// The topic is missing or has changed since the decision.
    DecideAgain,
}

/// The inputs of a decision. The job owns them, because it runs on a worker's thread.
struct DecisionJob {
    replica: Arc<Replica>,
    request: Arc<Request>,
    checked: Option<Arc<CheckedSchema>>,
    access: Access,
    cluster_id: Arc<str>,
}

struct Decision {
    response: Response,
    /// The position of the state from which the response was computed.
    position: Position,
}

impl Decision {
    /// Whether the topic has to be written before the response is sent.
    fn needs_append(&self, request: &Request) -> bool {
        // A take-over has no records of its own, but has to append the owner mark that makes the topic Lockgate's.
        let takes_over = request.is_take_over() && !self.position.is_own();
        takes_over || !self.response.records.is_empty()
    }
}

impl DecisionJob {
    fn run(self, work: &Work) -> Result<Decision, ApiError> {
        let context = Context {
            permissions: &SubjectAccess(&self.access),
            cluster_id: &self.cluster_id,
            max_id: self.access.image().schema_ids.max_id,
            work,
            checked: self.checked.as_deref(),
        };
        self.replica.read(|state, position| {
            let response = state.answer(&self.request, &context)?;
            Ok(Decision { response, position })
        })
    }
}

/// One request on its way to a response.
struct Exchange<'a> {
    registry: &'a SchemaRegistry,
    services: &'a Services,
    session: &'a Arc<Session>,
    request: Arc<Request>,
    /// Why the last attempt failed; reported if the request times out.
    retry_reason: String,
    /// Whether the request has exceeded the budget for small work, and waits for or runs on the worker for large work.
    is_large: bool,
    /// The schema that an earlier decision has checked, so that a retry need not check it again.
    checked: Option<Arc<CheckedSchema>>,
}

impl<'a> Exchange<'a> {
    async fn answer(&mut self) -> Result<String, ApiError> {
        // Once taken, the lock is kept for the retries, so that other changes at this broker cannot overtake this one again.
        let mut change_lock = None;
        loop {
            let attempt = self.attempt(&mut change_lock).await?;
            match attempt {
                Attempt::StartOver => {}
                Attempt::Answered { body } => return Ok(body),
                Attempt::Stored { body } => {
                    self.services.audit().log_change(self.session, self.request.method(), self.request.target());
                    drop(change_lock);
                    self.record_max_id().await;
                    return Ok(body);
                }
            }
        }
    }

    /// Catches up, decides, and stores the change. Takes `change_lock` if there is a change, and leaves it to the caller.
    async fn attempt(&mut self, change_lock: &mut Turn<'a>) -> Result<Attempt, ApiError> {
        let catch_up = self.catch_up().await;
        if !matches!(catch_up, CatchUp::Done) {
            if let Some(body) = self.answer_without_leader(change_lock).await {
                return Ok(Attempt::Answered { body });
            }
            if let CatchUp::Failed { reason } = catch_up {
                self.retry_reason = reason;
            }
            sleep(RETRY_PAUSE).await;
            return Ok(Attempt::StartOver);
        }

        let decision = self.decide(change_lock).await?;
        if !decision.needs_append(&self.request) {
            return Ok(Attempt::Answered { body: decision.response.body });
        }
        let Decision { response, position } = decision;
        self.checked = response.checked;

        let registry = self.registry;
        if change_lock.is_none() {
            *change_lock = Some(registry.changing.lock().await);
        }
        let is_decision_outdated = registry.replica.position() != position;
        if is_decision_outdated {
            return Ok(Attempt::StartOver);
        }

        let outcome = self.store(&response.records, position).await?;
        match outcome {
            StoreOutcome::Stored => Ok(Attempt::Stored { body: response.body }),
            StoreOutcome::DecideAgain => Ok(Attempt::StartOver),
        }
    }

    /// Records the highest schema id in the catalog, and retries until that succeeds.
    async fn record_max_id(&mut self) {
        while let Err(retry_reason) = ids::store(self.services, self.registry.replica.position()).await {
            self.pause(retry_reason).await;
        }
    }

    /// Brings the replica up to date. A request that an older state can answer waits only briefly for that.
    async fn catch_up(&self) -> CatchUp {
        let replica = &self.registry.replica;
        let result = if self.can_use_older_state() {
            match timeout(LEADER_TIMEOUT, replica.catch_up(self.services)).await {
                Ok(result) => result,
                Err(_elapsed) => return CatchUp::TimedOut,
            }
        } else {
            replica.catch_up(self.services).await
        };

        match result {
            Ok(()) => CatchUp::Done,
            Err(error) => CatchUp::Failed { reason: error.to_string() },
        }
    }

    /// Whether the request's answer stays true until the schema is deleted, and the replica has read the whole topic once.
    fn can_use_older_state(&self) -> bool {
        self.request.has_lasting_answer() && self.registry.replica.is_loaded()
    }

    fn timeout_error(&self) -> ApiError {
        if !self.is_large {
            return ApiError::store(&self.retry_reason);
        }
        let advice = "Large schemas are checked one at a time; try again, or use a compatibility level that compares fewer versions.";
        ApiError::new(
            code::TIMEOUT,
            format!("Timed out after {} s of checking schemas. {advice}", REQUEST_TIMEOUT.as_secs()),
        )
    }

    /// Waits before a retry, and keeps the reason in case the request times out.
    async fn pause(&mut self, reason: impl ToString) {
        self.retry_reason = reason.to_string();
        sleep(RETRY_PAUSE).await;
    }

    /// Answers from the replica as it is, if later changes cannot alter the answer. `None` if the request needs the leader.
    async fn answer_without_leader(&mut self, change_lock: &mut Turn<'_>) -> Option<String> {
        // The catalog has to be current, because an old one may still grant rights that the user has lost.
        let is_catalog_current = self.services.cluster.membership.confirm_catalog().await;
        if !is_catalog_current || !self.can_use_older_state() {
            return None;
        }

        // Errors and changes need the current state.
        let Decision { response, .. } = self.decide(change_lock).await.ok()?;
        if response.records.is_empty() { Some(response.body) } else { None }
    }

    /// Decides on the request, first as small work and if necessary as large work. Large work releases `change_lock`.
    async fn decide(&mut self, change_lock: &mut Turn<'_>) -> Result<Decision, ApiError> {
        let workers = &self.registry.replica.workers;
        let job = self.decision();
        // `?` passes on a failure of the worker. `None` means that the job has exceeded the small budget.
        if let Some(job_result) = workers.run_small(move |work| job.run(work)).await? {
            return job_result;
        }

        // Large work can take long, so the lock on changes is released for other requests.
        *change_lock = None;

        // If the request times out during this wait, `is_large` stays set and selects the message in `timeout_error`.
        self.is_large = true;
        let job = self.decision();
        let outcome = workers.run_large(&self.session.principal, move |work| job.run(work)).await;
        self.is_large = false;

        let (job_result, _worker_permit) = outcome?;
        job_result
    }

    /// Collects the inputs for one decision.
    fn decision(&self) -> DecisionJob {
        DecisionJob {
            replica: self.registry.replica.clone(),
            request: self.request.clone(),
            checked: self.checked.clone(),
            access: self.services.access(self.session),
            cluster_id: self.services.cluster.id.clone(),
        }
    }

    /// Fails if a mirror fills the topic, or if another registry has written to it and this request does not take it over.
    fn check_ownership(&self, position: Position) -> Result<(), ApiError> {
        // A topic whose mirror has ended, and to which nothing was written since, needs no take-over.
        let is_promoted_mirror = mirrored::check_writable(&self.services.cluster.catalog.image(), position)?;
        let may_write = position.is_own() || is_promoted_mirror || self.request.is_take_over();
        if !may_write {
            let advice = "Stop that registry and any mirroring of the topic, then run `lockgate schema take-over`.";
            return Err(ApiError::not_permitted(format!(
                "Another registry has written to the topic {SCHEMAS_TOPIC}. {advice}"
            )));
        }
        Ok(())
    }

    /// Appends the records and an owner mark at `position`. If the topic is missing, only creates it.
    async fn store(&mut self, records: &[RegistryRecord], position: Position) -> Result<StoreOutcome, ApiError> {
        let Some(topic) = position.topic else {
            // This is the first change. It is decided again once the topic exists.
            if let Err(retry_reason) = log::create_topic(self.services).await {
                self.pause(retry_reason).await;
            }
            return Ok(StoreOutcome::DecideAgain);
        };

        self.check_ownership(position)?;

        let mark = OwnerMark { lockgate_topic_id: topic, max_id: position.max_id };
        let request = append_request(records, mark, position);
        self.append_until_answered(request).await
    }

    /// Sends the request to the topic's leader. After a failure it is unknown whether the records were stored, so the request is
    /// repeated. That cannot store them twice, because the leader appends them only at the request's offset.
    async fn append_until_answered(&mut self, request: SchemaLogRequest) -> Result<StoreOutcome, ApiError> {
        loop {
            // This fails if the topic's config would lose or refuse the records.
            let topic_exists = log::check_topic(self.services, &request)?;
            if !topic_exists {
                return Ok(StoreOutcome::DecideAgain);
            }

            // The replica sends the request, and applies the records that the leader returns.
            match self.registry.replica.exchange(self.services, request.clone()).await {
                Ok(outcome) if outcome.is_stored => return Ok(StoreOutcome::Stored),
                Ok(_) => return Ok(StoreOutcome::DecideAgain),
                Err(retry_reason) => self.pause(retry_reason).await,
            }
        }
    }
}

/// The request that appends the records and then the mark to the mark's topic, if that still ends at `position`.
fn append_request(records: &[RegistryRecord], mark: OwnerMark, position: Position) -> SchemaLogRequest {
    let mark_record = RegistryRecord::Owner(mark);
    let encoded_records = records.iter().chain([&mark_record]).map(RegistryRecord::encode);
    let records = encoded_records.map(|(key, value)| (key.into(), value.map(Into::into))).collect();
    SchemaLogRequest { topic: mark.lockgate_topic_id, offset: position.next_offset, records }
}
