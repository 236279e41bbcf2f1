//! Recovers the newest writes of a shard when this broker becomes its owner.
//!
//! All members of the previous owner's journal are asked for the tail at once, and again after each failure. Each
//! failure is reported to the controller, which shows it to operators.
//!
//! The shard stays offline until [`TailSearch`] has enough answers. Only an operator ends the wait for a member.
//!
//! The work has three levels: `search` covers all members, `await_answer` waits for one of them, and `ask` is a single
//! attempt.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use lockgate_cluster_state::journal::{
    JournalMember, JournalRow, MemberReport, MemberState, SearchStep, Sequence, TailAnswer, TailCopy, TailSearch,
    TailSource,
};
use lockgate_cluster_state::{Epoch, Incarnation, ShardId};
use lockgate_extensions::JournalLoss;
use lockgate_log::store::StoreError;
use lockgate_store_bucket::{JournalReader, RecoveredJournal};
use tokio::time::Instant;

use super::journal_losses::JournalLosses;
use super::journal_waits::MemberWaits;
use crate::rpc::{JournalKeeper, PeerMesh, TailError, TailRequest};

/// Pause after a member could not be reached.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Interval of the log message about a member that a shard waits for.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5);

/// Reads the tail of a journal from other brokers, or from this one if it was a member.
pub(super) struct PeerJournalReader {
    mesh: Arc<PeerMesh>,
    keeper: Arc<JournalKeeper>,
    own_incarnation: Incarnation,
    pub(super) waits: Arc<MemberWaits>,
    pub(super) losses: Arc<JournalLosses>,
}

impl JournalReader for PeerJournalReader {
    fn read(
        &self,
        shard: u32,
        epoch: u64,
        encoded_row: Bytes,
        last_durable: u64,
    ) -> BoxFuture<'_, Result<RecoveredJournal, StoreError>> {
        async move {
            let mut row = JournalRow::decode(&encoded_row).ok_or_else(|| {
                let reason = format!(
                    "shard {shard} has a list of journal members in an unknown format; use the release that wrote it"
                );
                StoreError::Corrupt(reason.into())
            })?;

            // This broker comes first, because reading its own memory needs no request.
            row.members.sort_by_key(|member| if member.incarnation == self.own_incarnation { 0 } else { 1 });
            self.search(shard, epoch, &row, last_durable).await
        }
        .boxed()
    }
}

impl PeerJournalReader {
    pub(super) fn new(
        mesh: Arc<PeerMesh>,
        keeper: Arc<JournalKeeper>,
        own_incarnation: Incarnation,
        losses: Arc<JournalLosses>,
    ) -> Arc<Self> {
        let waits = MemberWaits::new(mesh.clone(), own_incarnation);
        Arc::new(Self { mesh, keeper, own_incarnation, waits, losses })
    }

    /// Returns the writes after the sequence number `after`. There is no time limit other than the caller's.
    async fn search(
        &self,
        shard: ShardId,
        epoch: Epoch,
        row: &JournalRow,
        after: Sequence,
    ) -> Result<RecoveredJournal, StoreError> {
        let mut search = TailSearch::new(row, after);
        // Owners are identified by their epochs: `epoch` is this broker's, and `owner` is that of the previous owner.
        let request = TailRequest { shard, epoch, owner: row.epoch, after };
        let mut answers = FuturesUnordered::new();
        for member in &row.members {
            answers.push(async move { (member.incarnation, self.await_answer(member, request).await) });
        }

        while let Some((member, answer)) = answers.next().await {
            match search.answered(member, answer?) {
                SearchStep::Found(writes) => return Ok(RecoveredJournal::complete(writes)),
                SearchStep::Waiting => {}
                SearchStep::GivenUp(writes) => return self.accept_loss(request, &search, writes).await,
            }
        }
        Err(StoreError::Corrupt(format!("shard {shard} has an empty list of journal members").into()))
    }

    async fn accept_loss(
        &self,
        TailRequest { shard, epoch, owner, .. }: TailRequest,
        search: &TailSearch<Bytes>,
        writes: Vec<(Sequence, Bytes)>,
    ) -> Result<RecoveredJournal, StoreError> {
        let mut members: Vec<_> = search.forgotten().iter().map(|member| member.address.to_string()).collect();
        members.sort();
        let had_copy = search.has_disk();
        let loss = JournalLoss { shard, epoch: owner, accepted_ms: self.losses.clock.now_ms(), members, had_copy };

        let accepted_loss = self.losses.record(loss).await?;
        tracing::error!(
            shard,
            epoch,
            had_copy,
            "journal lost: members were given up, acknowledged records may be missing"
        );
        Ok(RecoveredJournal { writes, loss: Some(accepted_loss) })
    }

    /// Asks a member for the tail until it answers or is given up. Between the attempts, it reports the member's state to
    /// the controller.
    async fn await_answer(
        &self,
        member: &JournalMember,
        request: TailRequest,
    ) -> Result<TailAnswer<Bytes>, StoreError> {
        let TailRequest { shard, epoch, owner, .. } = request;
        let report = |state| MemberReport { shard, owner, member: member.clone(), state };
        let mut next_reminder = Instant::now();

        loop {
            let mut damaged_copy = Vec::new();
            let error = match self.ask(member, request).await {
                Ok(TailCopy { source: TailSource::Process, writes }) => return Ok(TailAnswer::Process(writes)),
                Ok(TailCopy { source: TailSource::Disk, writes }) => {
                    // The search may go on, without this member. A task sends the report, so that it delays nothing.
                    let waits = self.waits.clone();
                    let settled = report(MemberState::Settled);
                    tokio::spawn(async move { waits.report(settled).await });
                    return Ok(TailAnswer::Disk(writes));
                }
                Ok(TailCopy { source: TailSource::DamagedDisk, writes }) => {
                    damaged_copy = writes;
                    TailError::Lost
                }
                Err(error) => error,
            };

            let state = match error {
                TailError::NewerOwner => {
                    return Err(StoreError::NotOwner(format!("shard {shard} was opened by another broker").into()));
                }
                TailError::Lost => MemberState::Restarted,
                TailError::Interrupted(_) => MemberState::Running,
                TailError::Unreachable(_) => MemberState::Silent,
            };
            if self.waits.is_forgotten(&report(state)) {
                return Ok(TailAnswer::Forgotten(damaged_copy));
            }

            // The wait does not depend on the controller, so a failed report is only missing in the status.
            let awaited = self.waits.report(report(state)).await.unwrap_or_default();
            if Instant::now() >= next_reminder {
                next_reminder = Instant::now() + REMINDER_INTERVAL;
                let member = &*member.address;
                let waited_ms = awaited.first().map(|awaited| awaited.waited_ms);
                tracing::warn!(shard, epoch, member, waited_ms, %error, "journal member not reached, retrying");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes one attempt to get a member's tail. It looks in up to three places:
    ///
    /// 1. On this broker, which may be the member, or may have the member's log.
    /// 2. At the member's address.
    /// 3. On all other brokers, because a restarted container keeps its journal folder but may get another address.
    async fn ask(&self, member: &JournalMember, request: TailRequest) -> Result<TailCopy<Bytes>, TailError> {
        let local_result = self.keeper.read(member.incarnation, request);
        if is_intact(&local_result) || member.incarnation == self.own_incarnation {
            return local_result;
        }

        let result = self.mesh.read_writes(member, request).await;
        if is_intact(&result) || matches!(result, Err(TailError::NewerOwner | TailError::Interrupted(_))) {
            return result;
        }

        // A damaged copy is better than none, but must not hide an intact one.
        let other_result = self.ask_other_brokers(member, request).await.ok_or(TailError::Lost);
        if is_intact(&other_result) { other_result } else { local_result.or(other_result).or(result) }
    }

    /// Looks for the member's log at the addresses of all other brokers.
    async fn ask_other_brokers(&self, member: &JournalMember, request: TailRequest) -> Option<TailCopy<Bytes>> {
        let view = self.waits.view();
        let mut answers = FuturesUnordered::new();
        for broker in view.brokers.values() {
            if broker.incarnation != self.own_incarnation && broker.address != member.address {
                let candidate = JournalMember { incarnation: member.incarnation, address: broker.address.clone() };
                answers.push(async move { self.mesh.read_writes(&candidate, request).await });
            }
        }

        let mut damaged_copy = None;
        while let Some(answer) = answers.next().await {
            if is_intact(&answer) {
                return answer.ok();
            }
            damaged_copy = damaged_copy.or(answer.ok());
        }
        damaged_copy
    }
}

fn is_intact(result: &Result<TailCopy<Bytes>, TailError>) -> bool {
    result.as_ref().is_ok_and(|copy| copy.source != TailSource::DamagedDisk)
}
