//! Takes one request to its response: catches up with the topic, decides, and stores the change.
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
//! A decision first runs as *small* [`Work`], with a low budget. If it exceeds that, it is repeated as *large* work.

use std::sync::Arc;
use std::time::Duration;

use lockgate_auth::Session;
use lockgate_services::Services;
use lockgate_services::schemas::{SCHEMAS_TOPIC, SchemaLogRequest};
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};

use crate::model::{ApiError, CheckedSchema, Context, OwnerMark, RegistryRecord, Request, Response, Work, code};
use crate::{Position, SchemaRegistry, SubjectAccess, ids, log, mirrored};

/// How long a request may take: longer than a failover of the topic's leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// After this time without the leader, known schemas are served from the replica as it is.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the body of the response, unless the time is over or the broker stops first.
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

impl Exchange<'_> {
    async fn answer(&mut self) -> Result<String, ApiError> {
        let registry = self.registry;
        let mut change_lock = None;
        loop {
            if let Err(retry_reason) = self.catch_up().await {
                if let Some(body) = self.answer_without_leader(&mut change_lock).await {
                    return Ok(body);
                }
                self.pause(retry_reason).await;
                continue;
            }

            let (response, position) = self.decide(&mut change_lock).await?;
            // A take-over has no records of its own, but has to append the owner mark that makes the topic Lockgate's.
            let takes_over = self.request.is_take_over() && !position.is_own();
            if response.records.is_empty() && !takes_over {
                return Ok(response.body);
            }

            self.checked = response.checked;
            if change_lock.is_none() {
                change_lock = Some(registry.changing.lock().await);
            }
            // Another change was stored after the decision, so the request is decided again.
            if registry.replica.position() != position {
                continue;
            }

            let is_stored = self.store(&response.records, position).await?;
            if is_stored {
                self.services.audit().log_change(self.session, self.request.method(), self.request.target());
                drop(change_lock);
                while let Err(retry_reason) = ids::store(self.services, registry.replica.position()).await {
                    self.pause(retry_reason).await;
                }
                return Ok(response.body);
            }
        }
    }

    /// Brings the replica up to date. A request that an older state can answer waits only briefly for that.
    /// The error is the reason for a retry.
    async fn catch_up(&self) -> Result<(), String> {
        let replica = &self.registry.replica;
        let result = if self.request.has_lasting_answer() && replica.is_loaded() {
            timeout(LEADER_TIMEOUT, replica.catch_up(self.services)).await.map_err(|_| self.retry_reason.clone())?
        } else {
            replica.catch_up(self.services).await
        };
        result.map_err(|error| error.to_string())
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
        let is_usable = self.services.cluster.membership.confirm_catalog().await && self.registry.replica.is_loaded();
        if !is_usable || !self.request.has_lasting_answer() {
            return None;
        }

        let (response, _) = self.decide(change_lock).await.ok()?;
        response.records.is_empty().then_some(response.body)
    }

    /// Decides on the request, first as small work. Before large work it releases the lock on changes, so that others can go on.
    async fn decide(&mut self, change_lock: &mut Turn<'_>) -> Result<(Response, Position), ApiError> {
        let workers = &self.registry.replica.workers;
        if let Some(decision) = workers.run_small(self.decision()).await? {
            return decision;
        }

        *change_lock = None;
        self.is_large = true;
        let outcome = workers.run_large(&self.session.principal, self.decision()).await;
        self.is_large = false;
        let (decision, _permit) = outcome?;
        decision
    }

    /// The job for a worker. It returns the response, and the position of the state from which that was computed.
    fn decision(&self) -> impl FnOnce(&Work) -> Result<(Response, Position), ApiError> + Send + use<> {
        let replica = self.registry.replica.clone();
        let request = self.request.clone();
        let checked = self.checked.clone();
        let access = self.services.access(self.session);
        let cluster_id = self.services.cluster.id.clone();

        move |work| {
            let context = Context {
                permissions: &SubjectAccess(&access),
                cluster_id: &cluster_id,
                max_id: access.image().schema_ids.max_id,
                work,
                checked: checked.as_deref(),
            };
            replica.read(|state, position| Ok((state.answer(&request, &context)?, position)))
        }
    }

    /// Appends the records at `position`. Returns false if the request has to be decided again.
    async fn store(&mut self, records: &[RegistryRecord], position: Position) -> Result<bool, ApiError> {
        let Some(topic) = position.topic else {
            if let Err(retry_reason) = log::create_topic(self.services).await {
                self.pause(retry_reason).await;
            }
            return Ok(false);
        };

        let is_promoted = mirrored::check_writable(&self.services.cluster.catalog.image(), position)?;
        let may_write = position.is_own() || is_promoted || self.request.is_take_over();
        if !may_write {
            let advice = "Stop that registry and any mirroring of the topic, then run `lockgate schema take-over`.";
            return Err(ApiError::not_permitted(format!(
                "Another registry has written to the topic {SCHEMAS_TOPIC}. {advice}"
            )));
        }

        let mark = RegistryRecord::Owner(OwnerMark { lockgate_topic_id: topic, max_id: position.max_id });
        let encoded = records.iter().chain([&mark]).map(RegistryRecord::encode);
        let records = encoded.map(|(key, value)| (key.into(), value.map(Into::into))).collect();
        let request = SchemaLogRequest { topic, offset: position.next_offset, records };

        // After a failure the records may be stored or not. Repeating the request finds out, and its offset keeps it from storing
        // them twice.
        loop {
            let topic_exists = log::check_topic(self.services, &request)?;
            if !topic_exists {
                return Ok(false);
            }
            match self.registry.replica.exchange(self.services, request.clone()).await {
                Ok(outcome) => return Ok(outcome.is_stored),
                Err(retry_reason) => self.pause(retry_reason).await,
            }
        }
    }
}
