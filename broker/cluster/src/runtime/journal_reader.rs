//! The recovery of journals: a new owner reads the writes that the bucket lacks from a member.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_cluster_state::journal::{JournalMember, JournalRow, SearchStep, Sequence, TailAnswer, TailSearch};
use lockgate_cluster_state::{Address, Epoch, Incarnation, ShardId};
use lockgate_storage::store::StoreError;
use lockgate_storage::store::bucket::JournalReader;
use parking_lot::Mutex;

use crate::rpc::{JournalKeeper, PeerError, PeerMesh, TailError, TailRequest};

/// Pause after a member could not be reached.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Reads from other brokers, or from this one if it was a member.
pub(super) struct PeerJournalReader {
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) keeper: Arc<JournalKeeper>,
    pub(super) own: Incarnation,
    /// Whether restarted members count as lost before an operator has said so.
    pub(super) accepts_loss: bool,
    /// Addresses of brokers that an operator has declared lost.
    pub(super) forgotten: Mutex<HashSet<Address>>,
    /// Shards whose owner and journal members had all failed.
    pub(super) lost: AtomicU64,
}

impl JournalReader for PeerJournalReader {
    fn read(
        &self,
        shard: u32,
        epoch: u64,
        members: Bytes,
        last: u64,
    ) -> BoxFuture<'_, Result<Vec<(u64, Bytes)>, StoreError>> {
        async move {
            let mut row = JournalRow::decode(&members).ok_or_else(|| {
                let reason = format!(
                    "shard {shard} has a list of journal members in an unknown format; use the release that wrote it"
                );
                StoreError::Corrupt(reason.into())
            })?;
            // This broker's own memory needs no request.
            row.members.sort_by_key(|member| member.incarnation != self.own);
            self.search(shard, epoch, &row, last).await
        }
        .boxed()
    }
}

impl PeerJournalReader {
    pub(super) fn new(
        mesh: Arc<PeerMesh>,
        keeper: Arc<JournalKeeper>,
        own: Incarnation,
        accepts_loss: bool,
    ) -> Arc<Self> {
        Arc::new(Self { mesh, keeper, own, accepts_loss, forgotten: Mutex::default(), lost: AtomicU64::new(0) })
    }

    /// From now on, the writes that only the broker at this address has count as lost.
    pub(super) fn forget_broker(&self, address: Address) {
        tracing::warn!(%address, "broker declared lost by an administrator");
        self.forgotten.lock().insert(address);
    }

    /// Repeats the question to unreachable members for as long as the caller waits.
    async fn search(
        &self,
        shard: ShardId,
        epoch: Epoch,
        row: &JournalRow,
        after: Sequence,
    ) -> Result<Vec<(Sequence, Bytes)>, StoreError> {
        let mut search = TailSearch::new(row, after);
        let mut step = search.start();
        let request = TailRequest { shard, epoch, owner: row.epoch, after };
        loop {
            let member = match step {
                SearchStep::Found(writes) => return Ok(writes),
                SearchStep::Lost => {
                    self.lost.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(
                        shard,
                        epoch,
                        "journal lost: the owner and all members have failed, acknowledged records may be missing"
                    );
                    return Ok(Vec::new());
                }
                SearchStep::Ask(member) => member,
            };
            let answer = match self.ask(&member, request).await {
                Ok(writes) => TailAnswer::Writes(writes),
                Err(TailError::NewerOwner) => {
                    return Err(StoreError::NotOwner(format!("shard {shard} was opened by another broker").into()));
                }
                Err(TailError::Lost) => TailAnswer::Lost,
                Err(TailError::Unreachable(error)) => {
                    tracing::warn!(shard, epoch, %error, "journal member not reached, retrying");
                    tokio::time::sleep(RETRY_PAUSE).await;
                    TailAnswer::Unreachable
                }
            };
            step = search.answered(answer);
        }
    }

    async fn ask(&self, member: &JournalMember, request: TailRequest) -> Result<Vec<(Sequence, Bytes)>, TailError> {
        if member.incarnation == self.own {
            return self.keeper.read(request);
        }
        let read = self.mesh.read_writes(member, request).await;
        let is_forgotten = self.forgotten.lock().contains(&member.address);
        match read {
            Err(TailError::Unreachable(_)) if is_forgotten => Err(TailError::Lost),
            Err(TailError::Lost) if !self.accepts_loss && !is_forgotten => {
                let reason =
                    "it was restarted, so its writes are lost; `lockgate broker forget` accepts that".to_owned();
                Err(TailError::Unreachable(PeerError::Refused { address: member.address.clone(), reason }))
            }
            read => read,
        }
    }
}
