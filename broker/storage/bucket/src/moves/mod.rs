//! Moves partitions between shards.
//!
//! A move copies no batch from the *source* shard to the *target*. It copies only the rows that describe the partition,
//! its segments and its state. Moves are numbered from 1 on.
//!
//! | step | shard | where |
//! | --- | --- | --- |
//! | damaged partitions are refused | source | [`admission`] |
//! | the catalog stores the intent | | |
//! | the partition's row is sealed: it takes no more writes | source | [`seal`] |
//! | the rows are fetched in pages, and written under a new partition number | target | [`export`], [`import`] |
//! | the catalog stores the new shard, which opens the partition | | |
//! | old batches stay in their [home](crate::rows::SegmentHome) shard as a *loan*, and are read from there | | [`read`] |
//! | the home asks the new shard, the *borrower*, which batches it still needs, and deletes the rest | home | [`loans`] |
//!
//! A segment names its home directly, however often its partition has moved since. [`rules`] has the decisions, without I/O.
//!
//! Invariants:
//!
//! 1. At most one shard has an unsealed row of a partition. The source exports the rows only to the target that the
//!    seal names, and only when the seal is in the bucket. The journal may be lost.
//! 2. A move seals only a row that is older than the move. It is imported only if the target has no row from this move or a later one.
//! 3. The newest sealed row of a partition stays until its topic is deleted. It prevents that the partition is created again in
//!    that shard, or imported by a delayed request.
//! 4. A loan shrinks only `garbage_age` after the borrower has answered that it needs less. That answer has to come from a durable,
//!    unsealed row that was created by the loan's move or a later one.
//! 5. A read below the start of a loan fails.
//! 6. No shard deletes data of another.

mod admission;
mod export;
mod import;
pub(super) mod loans;
pub(super) mod messages;
pub(super) mod read;
pub(super) mod rules;
mod seal;
#[cfg(test)]
mod simulation;

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_common::format::Format;
pub use lockgate_log::store::{MoveNumber, PartitionMove, PartitionPlacement};

use lockgate_log::store::StoreError;

use self::messages::{Request, Response};
use super::context::ShardContext;
use super::partition::BucketPartition;
use super::rows::FORMAT_MARKER_VALUE;
use super::writer::{WriteOp, WriteRoute};
use super::{BucketStore, Shard, keys, rejected};

/// The shards of other brokers.
pub trait RemoteShards: Send + Sync + 'static {
    /// Sends a request to the owner of a shard, which checks its lease before and after [`Shard::serve`].
    fn call(&self, shard: u32, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>>;

    /// Whether this broker has the lease of a shard, which then answers without a call.
    fn has_lease(&self, shard: u32) -> bool;
}

/// How an open shard reaches others.
#[derive(Default)]
pub(super) struct ShardMoves {
    store: OnceLock<Weak<BucketStore>>,
}

impl ShardMoves {
    /// Connects the shard to the broker's store. Only the first call has an effect.
    pub(super) fn attach(&self, store: Weak<BucketStore>) {
        _ = self.store.set(store);
    }

    fn store(&self) -> Option<Arc<BucketStore>> {
        self.store.get()?.upgrade()
    }
}

impl Shard {
    /// Answers a request that another shard has sent with [`RemoteShards::call`].
    pub fn serve(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        Box::pin(async move {
            let request = Request::decode(request).ok_or_else(|| rejected("the request of a shard is invalid"))?;
            let response = self.context.with_call_timeout(self.context.answer(request)).await?;
            Ok(response.encode())
        })
    }
}

/// A partition's row that a move has imported or sealed.
struct MovedRow {
    partition: Arc<BucketPartition>,
    move_number: MoveNumber,
}

enum MoveWrite<F> {
    /// The write is queued. The future completes when it is durable.
    Queued(F),
    Failed(StoreError),
    NothingToWrite,
}

impl BucketStore {
    /// Asks a shard directly if this broker has its lease, and otherwise through its owner.
    async fn call(&self, shard: u32, request: Request) -> Result<Response, StoreError> {
        let remote = self.remote.get();
        // A store without remote shards needs no leases.
        let has_lease = || remote.is_none_or(|remote| remote.has_lease(shard));
        if let Some(local) = self.shard(shard).map(|local| local.context.clone())
            && has_lease()
        {
            let response = local.answer(request).await?;
            return if has_lease() { Ok(response) } else { Err(rejected("its lease has expired")) };
        }

        let remote = remote.ok_or_else(|| rejected("it is not open here"))?;
        let response = remote.call(shard, request.encode()).await?;
        Response::decode(response).ok_or_else(invalid_response)
    }
}

impl ShardContext {
    /// Asks a shard, which may be this one. Every error is `Rejected`: it says nothing about the caller's own shard.
    async fn call(&self, shard: u32, request: Request) -> Result<Response, StoreError> {
        self.with_call_timeout(self.call_through_store(shard, request)).await.map_err(|error| match error {
            StoreError::Rejected(reason) => rejected(format_args!("request to shard {shard} failed: {reason}")),
            error => rejected(format_args!("request to shard {shard} failed: {error}")),
        })
    }

    async fn call_through_store(&self, shard: u32, request: Request) -> Result<Response, StoreError> {
        let store = self.moves.store().ok_or_else(|| rejected("this broker is not serving"))?;
        store.call(shard, request).await
    }

    async fn with_call_timeout<T>(&self, call: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        let timeout = self.settings.read_timeout;
        tokio::time::timeout(timeout, call)
            .await
            .map_err(|_| rejected(format_args!("timed out after {} s", timeout.as_secs())))?
    }

    /// Answers a request. Fails unless this shard is usable both before and after the work.
    fn answer(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move {
            self.check_usable()?;
            let response = match request {
                Request::Export(requests) => Response::Export(self.export(&requests).await),
                Request::Read(read) => Response::Read(self.read_lent_rows(&read).await?),
                Request::Damage(ids) => Response::Damage(self.answer_damage(ids).await),
                Request::Loans(loans) => Response::Loans(self.answer_loans(&loans).await?),
            };
            self.check_usable()?;
            Ok(response)
        })
    }

    /// Queues the rows of seals or imports as one write. The caller holds the lock of `registry`, so that the write is
    /// queued before other tasks see these rows.
    fn send_moved_rows(
        &self,
        mut ops: Vec<WriteOp>,
    ) -> MoveWrite<impl Future<Output = Result<(), StoreError>> + Send + '_> {
        if ops.is_empty() {
            return MoveWrite::NothingToWrite;
        }
        // A shard with rows of moves has the mark of their format.
        ops.push(WriteOp::Put(keys::format(Format::PartitionMoves), FORMAT_MARKER_VALUE));
        // The write is withheld from the journal, because the journal may lack earlier writes of these partitions.
        match self.write_durably(ops, WriteRoute::Withheld) {
            Ok(durable_write) => MoveWrite::Queued(durable_write),
            Err(error) => MoveWrite::Failed(error),
        }
    }

    /// Waits until the bucket has these rows, and marks their moves as durable.
    async fn confirm_moved_rows(
        &self,
        write: MoveWrite<impl Future<Output = Result<(), StoreError>>>,
        rows: &[MovedRow],
    ) -> Result<(), StoreError> {
        match write {
            MoveWrite::Queued(durable_write) => durable_write.await?,
            MoveWrite::Failed(error) => return Err(error),
            MoveWrite::NothingToWrite => {
                if rows.iter().all(|row| row.partition.is_move_durable(row.move_number)) {
                    return Ok(());
                }
                // An earlier call has queued the rows, and they may still be on their way.
                self.wait_durable().await?;
            }
        }

        for row in rows {
            row.partition.advance_durable_move(row.move_number);
        }
        self.registry.write().formats.insert(Format::PartitionMoves);
        Ok(())
    }

    /// Waits until the bucket has a row that an earlier call has sent.
    async fn confirm_moved_row(&self, partition: &BucketPartition, number: MoveNumber) -> Result<(), StoreError> {
        if !partition.is_move_durable(number) {
            self.wait_durable().await?;
            partition.advance_durable_move(number);
        }
        Ok(())
    }
}

fn invalid_response() -> StoreError {
    rejected("the response of a shard is invalid")
}
