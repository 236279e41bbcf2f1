//! Connects a shard to the state machines of the journal's owner and of one member, in place of the brokers' RPC.

use std::sync::{Arc, Weak};

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use lockgate_cluster_state::Incarnation;
use lockgate_cluster_state::journal::{JournalMember, JournalOwner, JournalTails};
use lockgate_log::store::StoreError;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::super::{JournalReader, RecoveredJournal, Shard, ShardJournal, unknown};
use super::store::Connection;

const MEMBER: Incarnation = Incarnation(Uuid::nil());

pub(super) struct Member(Mutex<JournalTails<Bytes>>);

impl Member {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(JournalTails::new(64 << 20))))
    }

    /// Becomes the journal member of a shard that has just been opened.
    pub(super) fn join(self: &Arc<Self>, shard: &Arc<Shard>, network: Connection) {
        let (writes, sent) = mpsc::unbounded_channel();
        let owner = Arc::new(Owner { state: Mutex::new(JournalOwner::new(0)), writes });
        shard.attach_journal(owner.clone());
        let epoch = shard.epoch() as u64;
        _ = shard.name_journal_members(Some(Bytes::copy_from_slice(&epoch.to_be_bytes())));
        tokio::spawn(self.clone().receive(Arc::downgrade(shard), owner, sent, network));
    }

    async fn receive(
        self: Arc<Self>,
        shard: Weak<Shard>,
        owner: Arc<Owner>,
        mut writes: mpsc::UnboundedReceiver<(u64, Option<Bytes>)>,
        network: Connection,
    ) -> Option<()> {
        let (number, epoch) = shard.upgrade().map(|shard| (shard.number(), shard.epoch() as u64))?;
        let (joined, _) = writes.recv().await?;
        self.0.lock().join(number, epoch, joined).ok()?;
        loop {
            let (sequence, write) = writes.recv().await?;
            // The member skips a write that it does not get, once the bucket has it.
            while write.is_none() && owner.state.lock().durable_sequence() < sequence {
                _ = network.deliver_message().await;
                shard.upgrade()?.context.check_usable().ok()?;
            }
            let Some(write) = write else { continue };
            let durable = owner.state.lock().durable_sequence();
            while network.deliver_message().await.is_err() {}
            let held = self.0.lock().append(number, epoch, joined, durable, (sequence, write)).ok()?;
            while network.deliver_message().await.is_err() {}
            let mut owner = owner.state.lock();
            owner.held(MEMBER, joined, held);
            shard.upgrade()?.acknowledge(owner.acknowledged());
        }
    }
}

impl JournalReader for Member {
    fn read(
        &self,
        shard: u32,
        epoch: u64,
        mut row: Bytes,
        last: u64,
    ) -> BoxFuture<'_, Result<RecoveredJournal, StoreError>> {
        let mut tails = self.0.lock();
        let writes = tails.seal(shard, epoch).and_then(|()| tails.read(shard, row.get_u64(), last));
        Box::pin(std::future::ready(
            writes.map(RecoveredJournal::complete).map_err(|refusal| unknown(format_args!("{refusal:?}"))),
        ))
    }
}

struct Owner {
    state: Mutex<JournalOwner>,
    writes: mpsc::UnboundedSender<(u64, Option<Bytes>)>,
}

impl ShardJournal for Owner {
    fn has_followers(&self) -> bool {
        self.state.lock().followers().next().is_some()
    }

    fn written(&self, sequence: u64, write: Option<Bytes>, names_members: bool) {
        if names_members {
            self.state.lock().named(sequence, &[JournalMember { incarnation: MEMBER, address: "member".into() }]);
        }
        if self.has_followers() {
            _ = self.writes.send((sequence, write));
        }
    }

    fn durable(&self, sequence: u64) {
        self.state.lock().durable(sequence);
    }

    fn acknowledges(&self) -> bool {
        self.state.lock().acknowledges()
    }

    fn close(&self) {
        self.state.lock().close();
    }
}
