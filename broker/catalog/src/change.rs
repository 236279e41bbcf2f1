//! Changes the *catalog*, the cluster's metadata, from any broker.
//!
//! The caller supplies a function that *decides* on the change: it reads an *image*, the catalog at one version, and
//! returns either the records to write or a refusal. There are three cases:
//!
//! - A single broker commits the records itself (`change_as_single_broker`).
//! - So does the controller of a cluster, which is the catalog's *leader* (`change_as_leader`).
//! - Any other broker is a *follower* (`change_as_follower`). It decides with its own image, and *proposes* the records to the
//!   leader. If that image was not the newest one, the leader rejects the proposal, and the follower decides again with a newer image.
//!
//! While a cluster has no controller, `change_in_cluster` makes further *attempts*, each in the role that the broker has by then.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::batch::CatalogBatch;
use super::leader::{CatalogLeader, CommitError};
use super::replication::{CatalogProposal, ControllerClient, ProposeError};
use super::{Catalog, CatalogError, CatalogImage, CatalogRecord, ChangeError};

/// Maximum duration of a change in a cluster. It has to be below the timeout of clients, which is 30 s or less.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a change waits for a controller. Most failovers are over by then, although one can take up to 15 s.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(12);
/// Interval between attempts while there is no controller.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long an outdated broker waits for a newer image. The leader's updates normally arrive within milliseconds.
const NEWER_IMAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// The right to decide on this broker's next proposal. Of two proposals that are based on the same image, the leader rejects
/// the second, so a follower's changes take turns.
type Turn<'a> = MutexGuard<'a, ()>;

struct AnsweredProposal<'a> {
    /// The version that has the change, or why the leader has not confirmed it.
    answer: Result<u64, ProposeError>,
    /// `None` if the turn was given up before the answer came.
    kept_turn: Option<Turn<'a>>,
}

/// A decision has refused the change. The reason stays in the [`Decider`], because its type is the caller's.
struct Refusal;

/// Decides on a change: returns the records to write, or refuses the change.
type Decide<'a> = &'a mut (dyn FnMut(&CatalogImage) -> Result<Vec<CatalogRecord>, Refusal> + Send);

/// Wraps the caller's function, and keeps the parts of its result that have the caller's types. So the code that
/// stores a change need not be generic.
struct Decider<F, T, E> {
    decide: F,
    /// The caller's answer, or its reason for a refusal. It is `None` before the first decision.
    last_decision: Option<Result<T, E>>,
}

impl<F, T, E> Decider<F, T, E>
where
    F: FnMut(&CatalogImage) -> Result<(Vec<CatalogRecord>, T), E>,
{
    fn decide_and_remember(&mut self, image: &CatalogImage) -> Result<Vec<CatalogRecord>, Refusal> {
        match (self.decide)(image) {
            Ok((records, answer)) => {
                self.last_decision = Some(Ok(answer));
                Ok(records)
            }
            Err(reason) => {
                self.last_decision = Some(Err(reason));
                Err(Refusal)
            }
        }
    }

    /// The result for the caller, once the last decision has been stored or has refused the change.
    fn into_result(self) -> Result<T, ChangeError<E>> {
        let decision = self.last_decision.expect("a change is decided before it is stored or refused");
        decision.map_err(ChangeError::Refused)
    }
}

impl Catalog {
    /// Decides on a change by the newest image, and stores it. `decide` returns the records to write and the result of
    /// this call; without records nothing changes. It is called again if another broker's change came first.
    ///
    /// When this returns, the change is durable, in this broker's image, and applied by all brokers that have a *lease*:
    /// the controller's time-limited permission to rely on their image.
    pub async fn change<T: Send, E: Send>(
        &self,
        decide: impl FnMut(&CatalogImage) -> Result<(Vec<CatalogRecord>, T), E> + Send,
    ) -> Result<T, ChangeError<E>> {
        let mut decider = Decider { decide, last_decision: None };
        let outcome = self.store_change(&mut |image: &CatalogImage| decider.decide_and_remember(image)).await;

        match outcome {
            Err(ChangeError::Catalog(error)) => Err(ChangeError::Catalog(error)),
            Ok(()) | Err(ChangeError::Refused(Refusal)) => decider.into_result(),
        }
    }

    /// Runs the attempts of a change. It is boxed and not generic, so that it is compiled once for all changes.
    fn store_change<'a>(&'a self, decide: Decide<'a>) -> BoxFuture<'a, Result<(), ChangeError<Refusal>>> {
        Box::pin(async move {
            let Some(controller) = &self.controller else {
                return self.change_as_single_broker(decide).await;
            };

            match timeout(CHANGE_TIMEOUT, self.change_in_cluster(controller.as_ref(), decide)).await {
                Ok(outcome) => outcome,
                Err(_elapsed) => Err(ChangeError::Catalog(CatalogError::Unknown("timed out".to_owned()))),
            }
        })
    }

    /// Makes the change on a single broker, which leads its own catalog until the catalog is closed.
    async fn change_as_single_broker(&self, decide: Decide<'_>) -> Result<(), ChangeError<Refusal>> {
        let closed_error = || ChangeError::Catalog(CatalogError::NoController("the catalog is closed".to_owned()));
        let leader = self.leader().ok_or_else(closed_error)?;
        self.change_as_leader(&leader, decide).await.map_err(|error| match error {
            CommitError::Refused(Refusal) => ChangeError::Refused(Refusal),
            CommitError::NotLeader => closed_error(),
            CommitError::Catalog(error) => ChangeError::Catalog(error),
        })
    }

    /// Makes the change as leader or follower, and retries for up to [`CONTROLLER_TIMEOUT`] while there is no controller.
    async fn change_in_cluster(
        &self,
        controller: &dyn ControllerClient,
        decide: Decide<'_>,
    ) -> Result<(), ChangeError<Refusal>> {
        let deadline = Instant::now() + CONTROLLER_TIMEOUT;
        loop {
            let attempt = match self.leader() {
                Some(leader) => self.change_as_leader(&leader, decide).await.map_err(AttemptError::from),
                None => self.change_as_follower(controller, decide).await,
            };
            let reason = match attempt {
                Ok(()) => return Ok(()),
                Err(AttemptError::Final(error)) => return Err(error),
                Err(AttemptError::NoController(reason)) => reason,
            };

            if Instant::now() >= deadline {
                return Err(ChangeError::Catalog(CatalogError::NoController(reason)));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Makes the change as the catalog's leader.
    async fn change_as_leader(&self, leader: &CatalogLeader, decide: Decide<'_>) -> Result<(), CommitError<Refusal>> {
        let decide_batch = |image: &CatalogImage| {
            let records = decide(image).map_err(CommitError::Refused)?;
            CatalogBatch::encode(records).map_err(CommitError::Catalog)
        };
        self.commit(leader, decide_batch).await?;
        Ok(())
    }

    /// Decides on the change and proposes it to the leader. Repeats both for as long as other changes come first.
    async fn change_as_follower(
        &self,
        controller: &dyn ControllerClient,
        decide: Decide<'_>,
    ) -> Result<(), AttemptError> {
        let mut turn = self.proposal_turn.lock().await;
        loop {
            if self.leads() {
                return Err(AttemptError::NoController("this broker has just become controller".to_owned()));
            }
            if !self.is_usable() {
                return Err(AttemptError::NoController("this broker has not read the catalog yet".to_owned()));
            }

            let image = self.image();
            let records = decide(&image).map_err(|refusal| AttemptError::Final(ChangeError::Refused(refusal)))?;
            let batch = CatalogBatch::encode(records).map_err(AttemptError::catalog)?;
            if batch.is_empty() {
                return Ok(());
            }

            let proposal = CatalogProposal { version: image.version, records: batch.into_encoded() };
            let AnsweredProposal { answer, kept_turn } = self.send_proposal(controller, proposal, turn).await;
            match answer {
                Ok(version) => {
                    self.wait_until_version(version).await;
                    return Ok(());
                }
                Err(ProposeError::Outdated(_)) => {
                    // Another change came first. Take the turn again, and wait for the image that has that change.
                    turn = match kept_turn {
                        Some(turn) => turn,
                        None => self.proposal_turn.lock().await,
                    };
                    let _ = timeout(NEWER_IMAGE_TIMEOUT, self.wait_until_newer_than(image.version)).await;
                }
                Err(ProposeError::NoController(reason)) => return Err(AttemptError::NoController(reason)),
                Err(ProposeError::Unknown(error)) => return Err(AttemptError::catalog(error)),
            }
        }
    }

    /// Sends a proposal and waits for the answer. If a newer image arrives first, it gives up the turn at once, so that this
    /// broker's next change can be decided with that image.
    async fn send_proposal<'a>(
        &self,
        controller: &dyn ControllerClient,
        proposal: CatalogProposal,
        turn: Turn<'a>,
    ) -> AnsweredProposal<'a> {
        let base_version = proposal.version;
        let mut pending_answer = pin!(controller.propose(proposal));
        tokio::select! {
            biased;
            answer = &mut pending_answer => AnsweredProposal { answer, kept_turn: Some(turn) },
            () = self.wait_until_newer_than(base_version) => {
                drop(turn);
                AnsweredProposal { answer: pending_answer.await, kept_turn: None }
            }
        }
    }

    async fn wait_until_newer_than(&self, version: u64) {
        self.wait_until_version(version + 1).await;
    }

    /// Waits until this broker's image has this version or a later one.
    async fn wait_until_version(&self, version: u64) {
        // The wait cannot fail, because the channel's sender lives as long as the catalog.
        let _ = self.watch().wait_for(|newest| *newest >= version).await;
    }
}

/// Why an attempt to make a change failed.
enum AttemptError {
    /// The change fails with this error, and is not retried.
    Final(ChangeError<Refusal>),
    /// Nothing was changed. The change is retried.
    NoController(String),
}

impl AttemptError {
    fn catalog(error: CatalogError) -> Self {
        Self::Final(ChangeError::Catalog(error))
    }
}

impl From<CommitError<Refusal>> for AttemptError {
    fn from(error: CommitError<Refusal>) -> Self {
        match error {
            CommitError::Refused(Refusal) => Self::Final(ChangeError::Refused(Refusal)),
            CommitError::NotLeader => Self::NoController("this broker has just stopped leading the catalog".to_owned()),
            CommitError::Catalog(error) => Self::catalog(error),
        }
    }
}
