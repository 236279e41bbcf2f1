//! The changes that wait at a broker are stored together, as one *group*: one append to the log, or one proposal to the leader.
//!
//! Changes take *turns* at a fair lock. Each decides on the group's image, which includes the group's earlier changes, and adds its
//! records. The first one starts the task that stores the group. That task queues for the same lock, so all changes that were
//! waiting join the group before it. It keeps its turn while it writes, and the changes that arrive meanwhile form the next group.
//!
//! A group's image is not durable, and only decisions see it. So each of them waits for the group's outcome, even a refusal.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::{sleep, timeout};

use super::batch::CatalogBatch;
use super::change::CHANGE_TIMEOUT;
use super::leader::{CatalogLeader, LockedWriter, not_leader_error};
use super::replication::{CatalogProposal, ControllerClient, ProposeError};
use super::{Catalog, CatalogError, CatalogImage};

/// The largest group of several changes (bytes). It is half of the largest proposal, so only a change that is alone can be too large.
const MAX_GROUP_BYTES: usize = lockgate_common::limits::PEER_REQUEST_BYTES / 2;
/// How long an outdated broker waits for a newer image. The leader's updates normally arrive within milliseconds.
const NEWER_IMAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before outdated changes are proposed again, after the first, second and later rejections in a row. So the follower
/// that has waited longest comes first. Meanwhile the changes queue again, and stay together.
const RETRY_PAUSES_MS: [u64; 6] = [15, 12, 9, 6, 3, 1];
/// How long a follower's next group waits for the answer to a proposal once the catalog has changed. The leader delays the answer
/// if other followers should come first, but a slow broker can delay it much longer.
const ANSWER_WAIT: Duration = Duration::from_millis(50);

/// The group that changes can join, if there is one. Whoever holds the lock has the turn.
pub(super) type OpenGroup = Arc<Mutex<Option<ChangeGroup>>>;
type Turn = OwnedMutexGuard<Option<ChangeGroup>>;

/// `None` until the outcome of a group is known.
type OutcomeSender = watch::Sender<Option<Result<(), ProposeError>>>;

/// Where a group is stored.
pub(super) enum Destination {
    /// This broker leads. The group holds the writer from its start, so no proposal can outdate it.
    Log {
        leader: Arc<CatalogLeader>,
        writer: LockedWriter,
    },
    Controller(Arc<dyn ControllerClient>),
}

pub(super) struct ChangeGroup {
    destination: Destination,
    /// The version of the durable image on which the first change was decided.
    base_version: u64,
    /// That image with the group's changes.
    image: CatalogImage,
    records: Vec<Bytes>,
    bytes: usize,
    outcome: OutcomeSender,
}

impl ChangeGroup {
    pub(super) fn new(base: &CatalogImage, destination: Destination) -> Self {
        Self {
            destination,
            base_version: base.version,
            image: base.clone(),
            records: Vec::new(),
            bytes: 0,
            outcome: watch::Sender::new(None),
        }
    }

    pub(super) fn image(&self) -> &CatalogImage {
        &self.image
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Adds a change, unless it is too large to share this group. Returns whether it was added.
    pub(super) fn try_add(&mut self, batch: CatalogBatch) -> bool {
        let bytes: usize = batch.encoded().iter().map(Bytes::len).sum();
        if !self.is_empty() && self.bytes + bytes > MAX_GROUP_BYTES {
            return false;
        }

        batch.apply(&mut self.image);
        self.image.version += batch.encoded().len() as u64;
        self.records.extend(batch.into_encoded());
        self.bytes += bytes;
        true
    }

    /// Completes when the group is durable and applied by the brokers, or has failed.
    pub(super) fn outcome(&self) -> impl Future<Output = Result<(), ProposeError>> + use<> {
        let mut receiver = self.outcome.subscribe();
        async move {
            let outcome = receiver.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
            outcome.unwrap_or_else(|| Err(unknown_outcome("the write was interrupted")))
        }
    }
}

fn unknown_outcome(reason: &str) -> ProposeError {
    ProposeError::Unknown(CatalogError::Unknown(reason.to_owned()))
}

impl Catalog {
    /// Stores the open group, after the changes that wait for their turn have joined it. This runs in a task of its own, so that a
    /// caller that is cancelled does not interrupt the changes of others.
    pub(super) async fn store_group(self: Arc<Self>, open_group: OpenGroup) {
        // Changes that were woken together with the first one have not reached the lock yet.
        tokio::task::yield_now().await;
        let mut turn = open_group.lock_owned().await;
        let Some(ChangeGroup { destination, base_version, image, records, outcome, .. }) = turn.take() else { return };

        match destination {
            Destination::Log { leader, writer } => {
                let result = self.append_group(&leader, writer, image, records, turn).await;
                outcome.send_replace(Some(result));
            }
            Destination::Controller(controller) => {
                let proposal = CatalogProposal { version: base_version, records };
                let proposing = self.propose_group(controller.as_ref(), proposal, turn, &outcome);
                if timeout(CHANGE_TIMEOUT, proposing).await.is_err() {
                    outcome.send_replace(Some(Err(unknown_outcome("timed out"))));
                }
            }
        }
    }

    async fn append_group(
        &self,
        leader: &CatalogLeader,
        mut writer: LockedWriter,
        image: CatalogImage,
        records: Vec<Bytes>,
        turn: Turn,
    ) -> Result<(), ProposeError> {
        if leader.stop.is_cancelled() {
            return Err(not_leader_error());
        }
        let version = self.append_and_publish(leader, &mut writer, image, records).await?;

        // The next group need not wait until the other brokers have applied this one.
        drop(turn);
        self.finish_commit(leader, writer, version).await
    }

    /// Sends the group to the leader. Of two proposals that are based on the same image, the leader rejects the second. So the
    /// turn is kept until this broker has a newer image.
    async fn propose_group(
        &self,
        controller: &dyn ControllerClient,
        proposal: CatalogProposal,
        turn: Turn,
        outcome: &OutcomeSender,
    ) {
        let base_version = proposal.version;
        let mut turn = Some(turn);
        let mut pending_answer = pin!(controller.propose(proposal));
        let answer_is_late = async {
            self.wait_until_version(base_version + 1).await;
            sleep(ANSWER_WAIT).await;
        };
        let answer = tokio::select! {
            biased;
            answer = &mut pending_answer => answer,
            () = answer_is_late => {
                turn = None;
                pending_answer.await
            }
        };

        if let Ok(version) = answer {
            self.wait_until_version(version).await;
        }
        let is_outdated = matches!(answer, Err(ProposeError::Outdated(_)));
        outcome.send_replace(Some(answer.map(drop)));

        if is_outdated {
            let earlier_rejections = self.outdated_proposals_in_a_row.fetch_add(1, Ordering::Relaxed);
            let pause_ms = RETRY_PAUSES_MS[earlier_rejections.min(RETRY_PAUSES_MS.len() - 1)];
            let _ = timeout(NEWER_IMAGE_TIMEOUT, self.wait_until_version(base_version + 1)).await;
            sleep(Duration::from_millis(pause_ms)).await;
        } else {
            self.outdated_proposals_in_a_row.store(0, Ordering::Relaxed);
        }
        drop(turn);
    }

    /// Waits until this broker's image has this version or a later one.
    pub(super) async fn wait_until_version(&self, version: u64) {
        // The wait cannot fail, because the channel's sender lives as long as the catalog.
        let _ = self.watch().wait_for(|newest| *newest >= version).await;
    }
}
