//! The memory of a simulated owner, and what its sweep sees.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::task::{Context, Poll};
use std::time::Duration;

use lockgate_log::store::{Offset, StoreError};

use super::super::index::OffsetRanges;
use super::super::task::row_ops;
use super::super::{SizedObject, SweptShard};
use super::mutation::Mutation;
use super::world::{Change, Database, World};
use crate::keys::{PartitionNumber, SegmentPrefix};
use crate::objects::layout::{BatchPointer, ObjectId, ObjectName, ObjectRow};
use crate::unknown;

pub(super) struct Group {
    pub(super) changes: Vec<Change>,
    pub(super) last_object: ObjectId,
}

pub(super) struct Owner {
    pub(super) paused_until: Duration,
    /// Whether the owner has crashed, or knows that its shard has failed.
    pub(super) has_ended: bool,
    /// The database with all its changes, and with those that SlateDB has.
    pub(super) sent: Database,
    pub(super) readable: Database,
    pub(super) durable_log_starts: Vec<Offset>,
    pub(super) open_group: Vec<Change>,
    /// Indexes of the new batches in the open group.
    pub(super) appended: Vec<usize>,
    pub(super) uploading: VecDeque<Group>,
    pub(super) uploads: Vec<(ObjectName, Vec<usize>)>,
    pub(super) unflushed: Vec<Group>,
    pub(super) ended_groups: u64,
    pub(super) durable_groups: u64,
    pub(super) last_object: ObjectId,
    pub(super) last_durable: ObjectId,
    pub(super) uploaded: Vec<SizedObject>,
    pub(super) replaced: OffsetRanges,
    /// Finished rounds of its sweep.
    pub(super) rounds: u64,
}

impl Owner {
    pub(super) fn new(last_object: ObjectId, durable: &Database) -> Self {
        // All offsets count as replaced, as if all partitions were opened as compacted ones.
        let mut replaced = OffsetRanges::default();
        for partition in 0..durable.log_starts.len() {
            replaced.add(partition as u32, 0..=Offset::MAX);
        }
        Self {
            paused_until: Duration::ZERO,
            has_ended: false,
            sent: durable.clone(),
            readable: durable.clone(),
            durable_log_starts: durable.log_starts.into(),
            open_group: Vec::new(),
            appended: Vec::new(),
            uploading: VecDeque::new(),
            uploads: Vec::new(),
            unflushed: Vec::new(),
            ended_groups: 0,
            durable_groups: 0,
            last_object,
            last_durable: last_object,
            uploaded: Vec::new(),
            replaced,
            rounds: 0,
        }
    }

    pub(super) fn runs(&self, now: Duration) -> bool {
        !self.has_ended && self.paused_until <= now
    }
}

/// Lets the simulation take other steps.
pub(super) async fn interruption() {
    let mut is_over = false;
    let poll = |context: &mut Context<'_>| {
        // Concurrent deletions are only polled after a wake-up.
        context.waker().wake_by_ref();
        if std::mem::replace(&mut is_over, true) { Poll::Ready(()) } else { Poll::Pending }
    };
    poll_fn(poll).await;
}

pub(super) struct SimulatedShard<'a> {
    pub(super) world: &'a RefCell<World>,
    pub(super) owner: usize,
}

impl SimulatedShard<'_> {
    fn owner(&self) -> RefMut<'_, Owner> {
        RefMut::map(self.world.borrow_mut(), |world| &mut world.owners[self.owner])
    }

    fn has(&self, mutation: Mutation) -> bool {
        self.world.borrow().has(mutation)
    }

    /// Simulates a request, which can fail before or after its effect.
    async fn request<T>(&self, effect: impl FnOnce() -> T) -> Result<T, StoreError> {
        let succeeds = || !self.world.borrow_mut().fails(0.03);
        interruption().await;
        let response = succeeds().then(effect);
        interruption().await;
        response.filter(|_| succeeds()).ok_or_else(|| unknown("injected failure"))
    }
}

impl SweptShard for SimulatedShard<'_> {
    fn now(&self) -> Duration {
        self.world.borrow().now
    }

    fn last_durable(&self) -> ObjectId {
        if self.has(Mutation::UploadsSwept) {
            return self.owner().last_object;
        }
        let ignores_epochs = self.has(Mutation::LaterOwnersSwept);
        let owner = self.owner();
        // With its own objects all durable, only the epoch protects anything.
        if ignores_epochs && owner.last_durable == owner.last_object {
            ObjectId { epoch: u32::MAX, ..owner.last_durable }
        } else {
            owner.last_durable
        }
    }

    fn take_uploaded(&self) -> Vec<SizedObject> {
        std::mem::take(&mut self.owner().uploaded)
    }

    fn take_replaced(&self) -> OffsetRanges {
        std::mem::take(&mut self.owner().replaced)
    }

    fn has_damaged_partition(&self) -> bool {
        false
    }

    fn is_deleted(&self, partition: PartitionNumber, last_offset: Offset) -> bool {
        let is_early = self.has(Mutation::TrimCountsEarly);
        let owner = self.owner();
        let log_starts = if is_early { &owner.sent.log_starts[..] } else { &owner.durable_log_starts[..] };
        last_offset < log_starts[partition as usize]
    }

    async fn list(&self, mut found: impl FnMut(SizedObject)) -> Result<(), StoreError> {
        let list = || {
            let world = self.world.borrow();
            let objects = world.bucket.iter().filter(|_| !world.has(Mutation::NothingListed));
            objects.map(|(name, batches)| (*name, batches.iter().sum::<usize>() as u32)).collect()
        };
        let listed: Vec<_> = self.request(list).await?;
        for object in listed {
            found(object);
        }
        Ok(())
    }

    async fn rows(&self, names: RangeInclusive<ObjectName>) -> Result<BTreeMap<ObjectName, ObjectRow>, StoreError> {
        let scan = || {
            let owner = self.owner();
            let rows = owner.readable.objects.range(names);
            rows.map(|(name, row)| (*name, ObjectRow::decode(row).expect("a row"))).collect()
        };
        match self.request(scan).await {
            Err(_) if self.has(Mutation::FailedScanIsEmpty) => Ok(BTreeMap::new()),
            rows => rows,
        }
    }

    async fn pointers(
        &self,
        prefix: SegmentPrefix,
        partition: PartitionNumber,
        offsets: RangeInclusive<Offset>,
    ) -> Result<BTreeMap<Offset, ObjectId>, StoreError> {
        let scan = || {
            let owner = self.owner();
            let batches = owner.readable.batches.range((partition, *offsets.start())..=(partition, *offsets.end()));
            let batches = batches.filter(|(_, batch)| batch.0 == prefix);
            batches.filter_map(|(record, batch)| Some((record.1, BatchPointer::decode(&batch.1)?.object))).collect()
        };
        self.request(scan).await
    }

    async fn write_rows(&self, rows: Vec<(ObjectName, Option<ObjectRow>)>) -> Result<(), StoreError> {
        let has_rows = !rows.is_empty();
        let is_journaled = self.has(Mutation::RowsJournaled);
        let changes = row_ops(rows).into_iter().map(Change::Row).collect();
        self.world.borrow_mut().send(self.owner, is_journaled, changes);
        // The wait also covers trims, so they can only count early without it.
        let waits = !(self.has(Mutation::ReplacementCountsEarly) || has_rows && self.has(Mutation::TrimCountsEarly));
        let group = self.owner().ended_groups + 1;
        while waits && self.owner().durable_groups < group {
            interruption().await;
        }
        Ok(())
    }

    async fn delete(&self, name: ObjectName) -> Result<(), StoreError> {
        self.request(|| self.world.borrow_mut().delete_object(self.owner, name)).await
    }
}
