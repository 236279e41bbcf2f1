//! Changes the catalog from any broker.
//!
//! The caller supplies a function that *decides* on the change: it reads an image, and returns either the records to
//! write or a refusal. The change joins a [group](super::group) with the others that wait at this broker.
//!
//! - A single broker appends the group to the log itself. So does the controller of a cluster.
//! - A follower decides with its own image, and *proposes* the group to the leader. If that image was not the newest
//!   one, the leader rejects the proposal, and the follower decides again with a newer image.
//!
//! While a cluster has no controller, `change_in_cluster` makes further *attempts*, each in the role that the broker has by then.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::batch::CatalogBatch;
use super::group::{ChangeGroup, Destination};
use super::leader::CatalogLeader;
use super::replication::ProposeError;
use super::{Catalog, CatalogError, CatalogImage, CatalogRecord, ChangeError};

/// Maximum duration of a change in a cluster. It has to be below the timeout of clients, which is 30 s or less.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a change waits for a controller. Most failovers are over by then, although one can take up to 15 s.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Decides on a change, and returns the records to write. A refusal has none; its reason stays in the [`Decider`].
type Decide<'a> = &'a mut (dyn FnMut(&CatalogImage) -> Vec<CatalogRecord> + Send);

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
    fn decide_and_remember(&mut self, image: &CatalogImage) -> Vec<CatalogRecord> {
        match (self.decide)(image) {
            Ok((records, answer)) => {
                self.last_decision = Some(Ok(answer));
                records
            }
            Err(reason) => {
                self.last_decision = Some(Err(reason));
                Vec::new()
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
    /// this call; without records nothing changes. It is called again if another change came first.
    ///
    /// The image may include concurrent changes that are not durable yet. If they fail, this change fails too.
    ///
    /// When this returns, the change is durable, in this broker's image, and applied by all brokers that have a lease.
    pub async fn change<T: Send, E: Send>(
        &self,
        decide: impl FnMut(&CatalogImage) -> Result<(Vec<CatalogRecord>, T), E> + Send,
    ) -> Result<T, ChangeError<E>> {
        let mut decider = Decider { decide, last_decision: None };
        let outcome = self.store_change(&mut |image: &CatalogImage| decider.decide_and_remember(image)).await;

        match outcome {
            Ok(()) => decider.into_result(),
            Err(error) => Err(ChangeError::Catalog(error)),
        }
    }

    /// Runs the attempts of a change. It is boxed and not generic, so that it is compiled once for all changes.
    fn store_change<'a>(&'a self, decide: Decide<'a>) -> BoxFuture<'a, Result<(), CatalogError>> {
        Box::pin(async move {
            if self.controller.is_none() {
                return self.change_as_single_broker(decide).await;
            }

            match timeout(CHANGE_TIMEOUT, self.change_in_cluster(decide)).await {
                Ok(outcome) => outcome,
                Err(_elapsed) => Err(CatalogError::Unknown("timed out".to_owned())),
            }
        })
    }

    /// Makes the change on a single broker, which leads its own catalog until the catalog is closed.
    async fn change_as_single_broker(&self, decide: Decide<'_>) -> Result<(), CatalogError> {
        loop {
            match self.attempt_change(decide).await {
                Ok(()) => return Ok(()),
                Err(ProposeError::Outdated(_)) => {}
                Err(ProposeError::NoController(_)) => {
                    return Err(CatalogError::NoController("the catalog is closed".to_owned()));
                }
                Err(ProposeError::Unknown(error)) => return Err(error),
            }
        }
    }

    /// Makes the change as leader or follower, and retries for up to [`CONTROLLER_TIMEOUT`] while there is no controller.
    async fn change_in_cluster(&self, decide: Decide<'_>) -> Result<(), CatalogError> {
        let deadline = Instant::now() + CONTROLLER_TIMEOUT;
        loop {
            match self.attempt_change(decide).await {
                Ok(()) => return Ok(()),
                Err(ProposeError::Outdated(_)) => {}
                Err(ProposeError::NoController(reason)) if Instant::now() >= deadline => {
                    return Err(CatalogError::NoController(reason));
                }
                Err(ProposeError::NoController(_)) => sleep(RETRY_INTERVAL).await,
                Err(ProposeError::Unknown(error)) => return Err(error),
            }
        }
    }

    /// Decides on the change as part of a group. Succeeds when the decision holds: its records, and all that it has seen, are
    /// durable. After `Outdated` it has to be made again.
    async fn attempt_change(&self, decide: Decide<'_>) -> Result<(), ProposeError> {
        let leader = self.leader();
        let open_group = leader.as_ref().map_or(&self.open_proposal, |leader| &leader.open_group);
        let mut turn = open_group.lock().await;
        let mut group = match turn.take() {
            Some(group) => group,
            None => self.begin_group(leader.as_ref()).await?,
        };

        let is_first_change = group.is_empty();
        let version = group.image().version;
        let added = CatalogBatch::encode(decide(group.image())).map(|batch| group.try_add(batch));
        if group.is_empty() {
            // The decision has seen only what is durable, and writes nothing.
            return added.map(drop).map_err(ProposeError::Unknown);
        }

        let outcome = group.outcome();
        *turn = Some(group);
        if is_first_change {
            let catalog = self.this.upgrade().expect("a catalog exists only in an Arc");
            tokio::spawn(catalog.store_group(Arc::clone(open_group)));
        }
        drop(turn);

        let is_added = added.map_err(ProposeError::Unknown)?;
        let outcome = outcome.await;
        if is_added { outcome } else { Err(ProposeError::Outdated(version)) }
    }

    /// Begins an empty group at the newest image, as this `leader` or else as a follower.
    async fn begin_group(&self, leader: Option<&Arc<CatalogLeader>>) -> Result<ChangeGroup, ProposeError> {
        if let Some(leader) = leader {
            let writer = self.lock_writer_after_retries(leader).await?;
            return Ok(ChangeGroup::new(&self.image(), Destination::Log { leader: Arc::clone(leader), writer }));
        }

        let no_controller = |reason: &str| ProposeError::NoController(reason.to_owned());
        let controller = self.controller.clone().ok_or_else(|| no_controller("this broker has stopped leading"))?;
        if self.leads() {
            return Err(no_controller("this broker has just become controller"));
        }
        if !self.is_usable() {
            return Err(no_controller("this broker has not read the catalog yet"));
        }
        Ok(ChangeGroup::new(&self.image(), Destination::Controller(controller)))
    }
}
