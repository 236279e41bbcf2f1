//! Takes one request to its response: catches up with the topic, decides, and stores the change.
//!
//! To *decide* is to compute the response, and the records that it needs, from the replica's state. The records are appended only
//! if the topic still ends at that state's position. Otherwise the request is decided again.
//!
//! A request goes through these steps, and starts over if one of them has to be retried:
//! 1. Bring the replica up to date with the topic's leader.
//! 2. Decide. A request that changes nothing is answered now.
//! 3. Join the [group](crate::group) of this broker's changes. If that has changes already, decide again on their result.
//! 4. Wait until the group is appended.
//! 5. Record the highest schema id in the catalog. This step is retried on its own.
//!
//! For example, two brokers both decide at offset 40 to give the id 7 to a new schema. The leader appends only the first one's
//! records. The second broker reads them, decides again, and gives its schema the id 8.

use std::sync::Arc;
use std::time::Duration;

use lockgate_auth::{Access, Session};
use lockgate_services::Services;
use lockgate_services::schemas::SCHEMAS_TOPIC;
use tokio::time::{sleep, timeout};

use crate::group::{Author, Change, ChangeGroup, GroupOutcome};
use crate::log::TopicPresence;
use crate::mirrored::LastWriter;
use crate::model::{ApiError, CheckedSchema, Context, Request, Response, Work, code};
use crate::replica::Snapshot;
use crate::workers::NeedsLargeWork;
use crate::{Position, SchemaRegistry, SubjectAccess, ids, log, mirrored};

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
        is_at_large_work: false,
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

/// The outcome of a request's first turn.
enum Joined {
    /// The request's answer does not depend on a group.
    No(Attempt),
    /// `answer` holds once the group is stored. `None` if the request only waits for the group, to be decided again.
    Member { group: Arc<ChangeGroup>, answer: Option<Result<Attempt, ApiError>> },
}

/// The inputs of a decision. The job owns them, because it runs on a worker's thread.
struct DecisionJob {
    snapshot: Arc<Snapshot>,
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
    fn needs_append(&self, request: &Request) -> bool {
        // A take-over has no records of its own, but has to append the owner mark.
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
        let response = self.snapshot.state.answer(&self.request, &context)?;
        Ok(Decision { response, position: self.snapshot.position })
    }
}

struct Exchange<'a> {
    registry: &'a SchemaRegistry,
    services: &'a Services,
    session: &'a Arc<Session>,
    request: Arc<Request>,
    /// Why the last attempt failed; reported if the request times out.
    retry_reason: String,
    is_at_large_work: bool,
    /// The schema that an earlier decision has checked, so that a retry need not check it again.
    checked: Option<Arc<CheckedSchema>>,
}

impl Exchange<'_> {
    async fn answer(&mut self) -> Result<String, ApiError> {
        loop {
            match self.attempt().await? {
                Attempt::StartOver => {}
                Attempt::Answered { body } => return Ok(body),
                Attempt::Stored { body } => {
                    self.record_max_id().await;
                    return Ok(body);
                }
            }
        }
    }

    async fn attempt(&mut self) -> Result<Attempt, ApiError> {
        let changes = &self.registry.changes;
        let arrival = changes.arrive();
        let catch_up = self.catch_up().await;
        if !matches!(catch_up, CatchUp::Done) {
            if let Some(body) = self.answer_without_leader().await {
                return Ok(Attempt::Answered { body });
            }
            if let CatchUp::Failed { reason } = catch_up {
                self.retry_reason = reason;
            }
            sleep(RETRY_PAUSE).await;
            return Ok(Attempt::StartOver);
        }

        let decision = self.decide().await?;
        if !decision.needs_append(&self.request) {
            return Ok(Attempt::Answered { body: decision.response.body });
        }
        self.checked.clone_from(&decision.response.checked);

        let (group, answer) = match self.join_group(decision).await? {
            Joined::No(attempt) => return Ok(attempt),
            Joined::Member { group, answer } => (group, answer),
        };
        drop(arrival);
        changes.linger().await;

        let _turn = changes.turn.lock().await;
        match (self.store(&group).await, answer) {
            (GroupOutcome::Stored, Some(answer)) => answer,
            _ => Ok(Attempt::StartOver),
        }
    }

    /// Adds the request's change to the open group, or begins a group with it.
    async fn join_group(&mut self, first_decision: Decision) -> Result<Joined, ApiError> {
        let registry = self.registry;
        let mut turn = registry.changes.turn.lock().await;
        let group = match turn.upgrade() {
            Some(group) if !group.is_sealed() => group,
            previous_group => {
                if let Some(previous_group) = previous_group {
                    // Its append may have been interrupted.
                    self.store(&previous_group).await;
                }
                let Some(group) = self.begin_group(first_decision.position).await else {
                    return Ok(Joined::No(Attempt::StartOver));
                };
                *turn = Arc::downgrade(&group);
                group
            }
        };

        let is_first_change = group.is_empty();
        let decision = if is_first_change && group.base == first_decision.position {
            Ok(Ok(first_decision))
        } else {
            // Large work would hold up the other changes. It is done without the turn, and the next attempt reuses its checks.
            let job = self.decision_job(Arc::new(Snapshot { state: group.state(), position: group.base }));
            registry.replica.workers.run_small(move |work| job.run(work)).await?
        };

        let answer = match decision {
            Ok(Ok(decision)) => self.add_to_group(&group, decision).transpose(),
            Ok(Err(error)) => Some(Err(error)),
            Err(NeedsLargeWork) => None,
        };
        if group.is_empty() {
            // The decision has seen only what is durable, and writes nothing.
            return answer.unwrap_or(Ok(Attempt::StartOver)).map(Joined::No);
        }
        Ok(Joined::Member { group, answer })
    }

    /// Begins a group at the replica's position. Returns `None` if the request has to catch up first: the topic is new, or the
    /// replica is no longer where the request was decided, or beyond.
    async fn begin_group(&mut self, decided_at: Position) -> Option<Arc<ChangeGroup>> {
        let Snapshot { state, position } = Snapshot::clone(&self.registry.replica.snapshot());
        if position.topic != decided_at.topic || position.next_offset < decided_at.next_offset {
            return None;
        }
        if let Some(topic) = position.topic {
            return Some(Arc::new(ChangeGroup::new(topic, state, position)));
        }

        let is_topic_missing = self.services.cluster.catalog.image().topic(SCHEMAS_TOPIC).is_none();
        if is_topic_missing && let Err(retry_reason) = log::create_topic(self.services).await {
            self.pause(retry_reason).await;
        }
        None
    }

    /// Adds the decision's records, if it has any. Returns `None` if they have to wait for the next group.
    fn add_to_group(&self, group: &ChangeGroup, decision: Decision) -> Result<Option<Attempt>, ApiError> {
        if !decision.needs_append(&self.request) {
            return Ok(Some(Attempt::Answered { body: decision.response.body }));
        }
        self.check_ownership(group.base)?;

        let Response { body, records, .. } = decision.response;
        let change = Change::new(records);
        match log::check_topic(self.services, group.topic, group.bytes_with(&change)) {
            Ok(TopicPresence::Exists) => {}
            Err(error) if group.is_empty() => return Err(error),
            // After an error, the change may still fit into a batch of its own.
            Ok(TopicPresence::Deleted) | Err(_) => return Ok(None),
        }

        group.add(change, Author { session: self.session.clone(), request: self.request.clone() });
        Ok(Some(Attempt::Stored { body }))
    }

    /// Appends the group, unless another request has done so. The caller has the turn.
    async fn store(&mut self, group: &ChangeGroup) -> GroupOutcome {
        if let Some(outcome) = group.outcome.get() {
            return *outcome;
        }

        let outcome = self.append_until_answered(group).await;
        if outcome == GroupOutcome::Stored {
            for Author { session, request } in group.take_authors() {
                self.services.audit().log_change(&session, request.method(), request.target());
            }
        }
        *group.outcome.get_or_init(|| outcome)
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
        if !self.is_at_large_work {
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
    async fn answer_without_leader(&mut self) -> Option<String> {
        // The catalog has to be current, because an old one may still grant rights that the user has lost.
        let is_catalog_current = self.services.cluster.membership.confirm_catalog().await;
        if !is_catalog_current || !self.can_use_older_state() {
            return None;
        }

        // Errors and changes need the current state.
        let Decision { response, .. } = self.decide().await.ok()?;
        if response.records.is_empty() { Some(response.body) } else { None }
    }

    /// Decides on the request by the replica's state, first as small work and if necessary as large work.
    async fn decide(&mut self) -> Result<Decision, ApiError> {
        let replica = &self.registry.replica;
        let workers = &replica.workers;
        let job = self.decision_job(replica.snapshot());
        if let Ok(job_result) = workers.run_small(move |work| job.run(work)).await? {
            return job_result;
        }

        // If the request times out during this wait, `is_at_large_work` stays set and selects the message in `timeout_error`.
        self.is_at_large_work = true;
        let job = self.decision_job(replica.snapshot());
        let outcome = workers.run_large(&self.session.principal, move |work| job.run(work)).await;
        self.is_at_large_work = false;

        let (job_result, _worker_permit) = outcome?;
        job_result
    }

    fn decision_job(&self, snapshot: Arc<Snapshot>) -> DecisionJob {
        DecisionJob {
            snapshot,
            request: self.request.clone(),
            checked: self.checked.clone(),
            access: self.services.access(self.session),
            cluster_id: self.services.cluster.id.clone(),
        }
    }

    /// Fails if a mirror fills the topic, or if another registry has written to it and this request does not take it over.
    fn check_ownership(&self, position: Position) -> Result<(), ApiError> {
        // A topic whose mirror has ended, and to which nothing was written since, needs no take-over.
        let last_writer = mirrored::check_writable(&self.services.cluster.catalog.image(), position)?;
        let may_write = position.is_own() || last_writer == LastWriter::EndedMirror || self.request.is_take_over();
        if !may_write {
            let advice = "Stop that registry and any mirroring of the topic, then run `lockgate schema take-over`.";
            return Err(ApiError::not_permitted(format!(
                "Another registry has written to the topic {SCHEMAS_TOPIC}. {advice}"
            )));
        }
        Ok(())
    }

    /// Sends the group to the topic's leader. After a failure it is unknown whether the records were stored, so the request is
    /// repeated. That cannot store them twice, because the leader appends them only at the request's offset.
    async fn append_until_answered(&mut self, group: &ChangeGroup) -> GroupOutcome {
        let request = group.seal();
        loop {
            // If the topic is gone, or its config would now lose or refuse the records, each member finds that out again.
            if log::check_topic(self.services, group.topic, log::batch_bytes(&request.records))
                != Ok(TopicPresence::Exists)
            {
                return GroupOutcome::Outdated;
            }

            match self.registry.replica.exchange(self.services, request.clone()).await {
                Ok(outcome) if outcome.is_stored => return GroupOutcome::Stored,
                Ok(_) => return GroupOutcome::Outdated,
                Err(retry_reason) => self.pause(retry_reason).await,
            }
        }
    }
}
