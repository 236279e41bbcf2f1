//! Takes one request to its response: catches up with the topic, decides, and stores the change.
//!
//! To *decide* is to compute the response, and the records that it needs, from the replica's state. The records are appended only
//! if the topic still ends at that state's position. Otherwise the request is decided again.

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

    let answer = services.stopping.run_until_cancelled(timeout(REQUEST_TIMEOUT, exchange.answer())).await;
    match answer {
        Some(Ok(answer)) => answer,
        Some(Err(_)) => Err(exchange.timeout_error()),
        None => Err(ApiError::store("the broker is stopping")),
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
        let mut turn = None;
        loop {
            if let Err(retry_reason) = self.catch_up().await {
                if let Some(body) = self.answer_without_leader(&mut turn).await {
                    return Ok(body);
                }
                self.pause(retry_reason).await;
                continue;
            }

            let (response, position) = self.decide(&mut turn).await?;
            let takes_over = self.request.is_take_over() && !position.is_own();
            if response.records.is_empty() && !takes_over {
                return Ok(response.body);
            }

            // If another change is stored first, the request is decided again.
            self.checked = response.checked;
            if turn.is_none() {
                turn = Some(registry.changing.lock().await);
            }
            if registry.replica.position() != position {
                continue;
            }

            let is_stored = self.store(&response.records, position).await?;
            if is_stored {
                self.services.audit().log_change(self.session, self.request.method(), self.request.target());
                drop(turn);
                while let Err(retry_reason) = ids::store(self.services, registry.replica.position()).await {
                    self.pause(retry_reason).await;
                }
                return Ok(response.body);
            }
        }
    }

    /// Brings the replica up to date. A request that an older state can answer waits only briefly for that.
    async fn catch_up(&self) -> Result<(), String> {
        let replica = &self.registry.replica;
        let caught_up = if self.request.has_lasting_answer() && replica.is_loaded() {
            timeout(LEADER_TIMEOUT, replica.catch_up(self.services)).await.map_err(|_| self.retry_reason.clone())?
        } else {
            replica.catch_up(self.services).await
        };
        caught_up.map_err(|error| error.to_string())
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

    async fn pause(&mut self, reason: impl ToString) {
        self.retry_reason = reason.to_string();
        sleep(RETRY_PAUSE).await;
    }

    /// Answers from the replica as it is, if later changes cannot alter the answer. `None` if the request needs the leader.
    async fn answer_without_leader(&mut self, turn: &mut Turn<'_>) -> Option<String> {
        // With an old catalog, the user may have lost its rights.
        let is_usable = self.services.cluster.membership.confirm_catalog().await && self.registry.replica.is_loaded();
        if !is_usable || !self.request.has_lasting_answer() {
            return None;
        }

        let (response, _) = self.decide(turn).await.ok()?;
        response.records.is_empty().then_some(response.body)
    }

    /// Decides on the request, first as small work. Before large work it releases the lock on changes, so that others can go on.
    async fn decide(&mut self, turn: &mut Turn<'_>) -> Result<(Response, Position), ApiError> {
        let workers = &self.registry.replica.workers;
        if let Some(decided) = workers.run_small(self.decision()).await? {
            return decided;
        }

        *turn = None;
        self.is_large = true;
        let decided = workers.run_large(&self.session.principal, self.decision()).await;
        self.is_large = false;
        let (decided, _permit) = decided?;
        decided
    }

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
        if !position.is_own() && !is_promoted && !self.request.is_take_over() {
            let advice = "Stop that registry and any mirroring of the topic, then run `lockgate schema take-over`.";
            return Err(ApiError::not_permitted(format!(
                "Another registry has written to the topic {SCHEMAS_TOPIC}. {advice}"
            )));
        }

        let mark = RegistryRecord::Owner(OwnerMark { lockgate_topic_id: topic, max_id: position.max_id });
        let encoded = records.iter().chain([&mark]).map(RegistryRecord::encode);
        let records = encoded.map(|(key, value)| (key.into(), value.map(Into::into))).collect();
        let request = SchemaLogRequest { topic, offset: position.next_offset, records };

        // After a failure the records may be stored or not. The same request finds out, and cannot store them twice.
        while log::check_topic(self.services, &request)? {
            match self.registry.replica.exchange(self.services, request.clone()).await {
                Ok(outcome) => return Ok(outcome.is_stored),
                Err(retry_reason) => self.pause(retry_reason).await,
            }
        }
        Ok(false)
    }
}
