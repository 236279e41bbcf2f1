//! Recovers the newest writes of a *shard* (a database of partitions) when this broker becomes its *owner*.
//!
//! The *tail* is the writes that have not reached the bucket. The previous owner has copied them to other brokers, the *members* of
//! its *journal*, and has listed these in a *row* (an entry) of the shard. All members are asked at once, and again after each
//! failure. Each failure is reported to the controller, which measures how long the shard has waited.
//!
//! The shard stays offline until a member returns the writes, or all members count as *lost*. A member that cannot be
//! reached is *silent*. It counts as lost when an operator says so, or after a configured time.
//!
//! A member is one run of a broker's process, its *incarnation*. A restarted broker is another incarnation, and has the
//! writes only if its *journal folder*, a copy in files, has survived.
//!
//! The work has three levels: `search` covers all members, `await_answer` waits for one of them, and `ask` is a single
//! attempt. A failed attempt ends with [`TailError::Unreachable`] if the member is silent, and with
//! [`TailError::Interrupted`] if it has shown a sign of life.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use lockgate_cluster_state::journal::{
    AwaitedMember, JournalMember, JournalRow, MemberReport, MemberState, SearchStep, Sequence, TailAnswer, TailSearch,
};
use lockgate_cluster_state::{Epoch, Incarnation, ShardId};
use lockgate_common::extensions::JournalMemberStatus;
use lockgate_config::ClusterSettings;
use lockgate_log::store::StoreError;
use lockgate_store_bucket::JournalReader;
use tokio::time::Instant;

use super::journal_waits::MemberWaits;
use crate::rpc::{HeldFiles, JournalKeeper, PeerError, PeerMesh, TailError, TailRequest};

/// Pause after a member could not be reached.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Interval of the log message about a member that a shard waits for.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5);

/// Reads the tail of a journal from other brokers, or from this one if it was a member.
pub(super) struct PeerJournalReader {
    /// The connections to other brokers.
    mesh: Arc<PeerMesh>,
    /// The writes that this broker keeps as a member.
    keeper: Arc<JournalKeeper>,
    /// The incarnation of this broker.
    own: Incarnation,
    /// Whether restarted members count as lost before an operator has said so.
    accepts_loss: bool,
    /// Silent members count as lost after this time (ms). With `None`, only an operator ends the wait.
    limit_ms: Option<u64>,
    /// Sends reports to the controller, and knows which members an operator has declared lost.
    pub(super) waits: Arc<MemberWaits>,
    /// How often a shard was opened without its journal, because its owner and all members had failed.
    pub(super) lost: AtomicU64,
}

/// The next step after a failed read of a member's writes.
enum AfterFailure {
    /// Another broker has opened the shard, so this opening fails.
    GiveUpShard,
    CountAsLost,
    /// The member is reported in this state, and is asked again.
    KeepWaiting(MemberState),
}

/// How the wait for one member has ended.
enum WaitEnd {
    /// The member has returned the writes or is known to be lost, or another broker has opened the shard.
    Settled(Result<TailAnswer<Bytes>, StoreError>),
    /// The member has been silent for the configured time.
    Overdue,
}

impl JournalReader for PeerJournalReader {
    fn read(
        &self,
        shard: u32,
        epoch: u64,
        encoded_row: Bytes,
        last_durable: u64,
    ) -> BoxFuture<'_, Result<Vec<(u64, Bytes)>, StoreError>> {
        async move {
            let mut row = JournalRow::decode(&encoded_row).ok_or_else(|| {
                let reason = format!(
                    "shard {shard} has a list of journal members in an unknown format; use the release that wrote it"
                );
                StoreError::Corrupt(reason.into())
            })?;

            // This broker comes first, because reading its own memory needs no request.
            row.members.sort_by_key(|member| if member.incarnation == self.own { 0 } else { 1 });
            self.search(shard, epoch, &row, last_durable).await
        }
        .boxed()
    }
}

impl PeerJournalReader {
    pub(super) fn new(
        mesh: Arc<PeerMesh>,
        keeper: Arc<JournalKeeper>,
        own: Incarnation,
        settings: &ClusterSettings,
    ) -> Arc<Self> {
        let accepts_loss = settings.accept_journal_loss;
        let limit_ms = if accepts_loss { settings.journal_wait_ms } else { None };
        let waits = MemberWaits::new(mesh.clone(), own);
        Arc::new(Self { mesh, keeper, own, accepts_loss, limit_ms, waits, lost: AtomicU64::new(0) })
    }

    /// Returns the writes after the sequence number `after`, from the first member that has them. The list is empty if all
    /// members are lost. There is no time limit other than the caller's.
    async fn search(
        &self,
        shard: ShardId,
        epoch: Epoch,
        row: &JournalRow,
        after: Sequence,
    ) -> Result<Vec<(Sequence, Bytes)>, StoreError> {
        let mut search = TailSearch::new(row, after);
        // Owners are identified by their epochs: `epoch` is this broker's, and `owner` is that of the previous owner.
        let request = TailRequest { shard, epoch, owner: row.epoch, after };
        let mut answers = FuturesUnordered::new();
        for member in search.unanswered().iter().cloned() {
            answers.push(async move { (member.incarnation, self.await_answer(&member, request).await) });
        }

        while let Some((member, answer)) = answers.next().await {
            match search.answered(member, answer?) {
                SearchStep::Found(writes) => return Ok(writes),
                SearchStep::Waiting => {}
                SearchStep::Lost => break,
            }
        }

        self.lost.fetch_add(1, Ordering::Relaxed);
        tracing::error!(
            shard,
            epoch,
            "journal lost: the owner and all members have failed, acknowledged records may be missing"
        );
        Ok(Vec::new())
    }

    /// Waits until a member returns the tail or counts as lost.
    async fn await_answer(
        &self,
        member: &JournalMember,
        request: TailRequest,
    ) -> Result<TailAnswer<Bytes>, StoreError> {
        match self.ask_repeatedly(member, request).await {
            WaitEnd::Settled(answer) => {
                self.report_end_of_wait(member, request);
                answer
            }
            // The controller keeps the member as overdue, so another attempt to open the shard need not wait again.
            WaitEnd::Overdue => Ok(TailAnswer::Lost),
        }
    }

    /// Asks a member for the tail again and again. Between the attempts, it reports the member's state to the controller.
    async fn ask_repeatedly(&self, member: &JournalMember, request: TailRequest) -> WaitEnd {
        let shard = request.shard;
        let mut next_reminder = Instant::now();

        loop {
            let error = match self.ask(member, request).await {
                Ok(writes) => return WaitEnd::Settled(Ok(TailAnswer::Writes(writes))),
                Err(error) => error,
            };
            let state = match self.after_failure(&error, shard, member) {
                AfterFailure::GiveUpShard => {
                    let reason = format!("shard {shard} was opened by another broker");
                    return WaitEnd::Settled(Err(StoreError::NotOwner(reason.into())));
                }
                AfterFailure::CountAsLost => return WaitEnd::Settled(Ok(TailAnswer::Lost)),
                AfterFailure::KeepWaiting(state) => state,
            };

            // If the controller cannot say how long the member has been silent, the wait goes on.
            let wait = self.report_to_controller(self.member_report(member, request, state)).await;
            if let Some(wait) = &wait
                && wait.is_overdue()
            {
                log_overdue_member(request, member, wait);
                return WaitEnd::Overdue;
            }

            if Instant::now() >= next_reminder {
                next_reminder = Instant::now() + REMINDER_INTERVAL;
                self.remind(request, member, wait.as_ref(), &error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Tells the controller that the wait for a member is over, so that the time waited is not counted for a later
    /// opening of the shard. The report is sent by a task, so that it does not delay this opening.
    fn report_end_of_wait(&self, member: &JournalMember, request: TailRequest) {
        let waits = self.waits.clone();
        let report = self.member_report(member, request, MemberState::Settled);
        tokio::spawn(async move { waits.ask(Some(report)).await });
    }

    fn member_report(&self, member: &JournalMember, request: TailRequest, state: MemberState) -> MemberReport {
        let TailRequest { shard, owner, .. } = request;
        MemberReport { shard, owner, member: member.clone(), state, limit_ms: self.limit_ms }
    }

    /// Decides how to go on after a member has not returned the tail.
    fn after_failure(&self, error: &TailError, shard: ShardId, member: &JournalMember) -> AfterFailure {
        match error {
            TailError::NewerOwner => AfterFailure::GiveUpShard,
            // An operator has declared the member lost, which ends the wait after any other error.
            _ if self.waits.is_forgotten(shard, member) => AfterFailure::CountAsLost,
            // The member's process has ended, and its writes are gone.
            TailError::Lost => {
                let needs_operator = !self.accepts_loss && member.incarnation != self.own;
                if needs_operator {
                    AfterFailure::KeepWaiting(MemberState::Restarted)
                } else {
                    AfterFailure::CountAsLost
                }
            }
            // The member shows a sign of life, but the read has failed.
            TailError::Interrupted(_) => AfterFailure::KeepWaiting(MemberState::Running),
            TailError::Unreachable(_) => AfterFailure::KeepWaiting(MemberState::Silent),
        }
    }

    /// Reports a member's state, and returns how long the shard has waited for it. Returns `None` if the request fails.
    async fn report_to_controller(&self, report: MemberReport) -> Option<AwaitedMember> {
        let mut reported_members = self.waits.ask(Some(report)).await.ok()?;
        // The answer to a report lists at most the reported member.
        reported_members.pop()
    }

    /// Makes one attempt to get a member's tail. It looks in up to three places:
    ///
    /// 1. On this broker, which may be the member, or may have the member's journal folder.
    /// 2. At the member's address.
    /// 3. On all other brokers, because a restarted container keeps its journal folder but may get another address.
    async fn ask(&self, member: &JournalMember, request: TailRequest) -> Result<Vec<(Sequence, Bytes)>, TailError> {
        let local_result = self.keeper.read(member.incarnation, request);
        if local_result.is_ok() || member.incarnation == self.own {
            return local_result;
        }

        let error = match self.mesh.read_writes(member, request).await {
            Ok(writes) => return Ok(writes),
            Err(error) => error,
        };

        let is_gone_from_address = matches!(error, TailError::Lost | TailError::Unreachable(_));
        if self.members_have_folders()
            && is_gone_from_address
            && let Some(writes) = self.ask_other_brokers(member, request).await
        {
            return Ok(writes);
        }

        match error {
            TailError::Unreachable(cause) => Err(self.explain_unreachable(member, request.shard, cause).await),
            error => Err(error),
        }
    }

    /// Other brokers are assumed to have journal folders if this one has.
    fn members_have_folders(&self) -> bool {
        self.keeper.has_folder()
    }

    /// Looks for the member's journal folder at the addresses of all other brokers.
    async fn ask_other_brokers(&self, member: &JournalMember, request: TailRequest) -> Option<Vec<(Sequence, Bytes)>> {
        let view = self.waits.view();
        let mut answers = FuturesUnordered::new();
        for broker in view.brokers.values() {
            if broker.incarnation != self.own && broker.address != member.address {
                let candidate = JournalMember { incarnation: member.incarnation, address: broker.address.clone() };
                answers.push(async move { self.mesh.read_writes(&candidate, request).await });
            }
        }

        while let Some(answer) = answers.next().await {
            if let Ok(writes) = answer {
                return Some(writes);
            }
        }
        None
    }

    /// Decides whether a member that cannot be reached is silent (`Unreachable`), or may still return the writes from its
    /// journal folder (`Interrupted`). The time limit applies only to silent members.
    ///
    /// A restarted broker that cannot use the bucket is unreachable, although it may have the writes. There are two cases.
    async fn explain_unreachable(&self, member: &JournalMember, shard: ShardId, error: PeerError) -> TailError {
        // It has lost the bucket after its start. It then completes the TLS handshake, but cannot be asked for its files.
        let has_completed_handshake = matches!(error, PeerError::Unreachable { running: Some(_), .. });
        if has_completed_handshake {
            return if self.members_have_folders() {
                TailError::Interrupted(error)
            } else {
                TailError::Unreachable(error)
            };
        }

        // It is still starting, and says whether it has the member's files.
        if HeldFiles::are_at(member, shard).await {
            let reason = "it has the journal files, but cannot use the bucket yet".to_owned();
            return TailError::Interrupted(PeerError::Refused { address: member.address.clone(), reason });
        }
        TailError::Unreachable(error)
    }

    /// Logs the member that a shard waits for, the time waited so far, and the event that would end the wait.
    fn remind(&self, request: TailRequest, member: &JournalMember, awaited: Option<&AwaitedMember>, error: &TailError) {
        let until = match error {
            TailError::Lost => format!("`lockgate broker forget {}`", member.address),
            TailError::Interrupted(_) => format!("it answers. {}", JournalMemberStatus::WAY_OUT),
            TailError::Unreachable(_) | TailError::NewerOwner => match awaited.and_then(AwaitedMember::lost_in_ms) {
                Some(left_ms) => format!("it answers, or {} s have passed", left_ms.div_ceil(1_000)),
                None => format!("it answers, or `lockgate broker forget {}`", member.address),
            },
        };

        tracing::warn!(
            shard = request.shard,
            epoch = request.epoch,
            member = &*member.address,
            waited_ms = awaited.map(|awaited| awaited.waited_ms),
            until,
            %error,
            "journal member not reached, retrying"
        );
    }
}

fn log_overdue_member(request: TailRequest, member: &JournalMember, wait: &AwaitedMember) {
    let TailRequest { shard, epoch, .. } = request;
    let silent_ms = wait.silent_ms;
    let member = &*member.address;
    tracing::warn!(
        shard,
        epoch,
        member,
        silent_ms,
        "journal member counts as lost: `cluster.journal_wait_ms` has passed"
    );
}
