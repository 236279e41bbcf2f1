//! Lets the partitions of a repaired shard skip offsets, so that no new record gets the offset of a lost one.
//!
//! The repair only leaves a row that asks for the gaps, and the next owner writes them. It first recovers the journal,
//! whose writes can still move the ends of the partitions.

use std::collections::HashSet;

use bytes::Bytes;
use lockgate_log::store::{MoveNumber, PartitionId, StoreError};
use serde::{Deserialize, Serialize};
use slatedb::Db;
use slatedb::config::{FlushOptions, FlushType};
use uuid::Uuid;

use crate::journal::{SKIPPED_OFFSETS, batch};
use crate::load::ShardHeaders;
use crate::reading::read_error;
use crate::writer::WriteOp;
use crate::{corrupt, keys, unknown};

/// Which partitions skip offsets if their shard has lost writes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OffsetSkip {
    /// The topics that skip nothing.
    pub spared_topics: HashSet<Uuid>,
    /// The partitions that the catalog places in the shard. One whose creation or import is lost is created again, with a gap.
    pub created_partitions: Vec<CreatedPartition>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedPartition {
    topic: Uuid,
    index: i32,
    #[serde(rename = "made_by")]
    creating_move: MoveNumber,
}

impl CreatedPartition {
    /// `creating_move` is 0 if the partition has never moved.
    pub fn new(id: PartitionId, creating_move: MoveNumber) -> Self {
        Self { topic: id.topic, index: id.index, creating_move }
    }

    pub(crate) fn id(&self) -> PartitionId {
        PartitionId { topic: self.topic, index: self.index }
    }

    pub(crate) fn creating_move(&self) -> MoveNumber {
        self.creating_move
    }
}

impl OffsetSkip {
    pub(super) fn encode(&self) -> Bytes {
        serde_json::json!(self).to_string().into()
    }
}

/// Writes the gaps that a repair has asked for, if any. The same write removes the request.
pub(crate) async fn skip_requested_offsets(
    db: &Db,
    shard: u32,
    now_ms: i64,
    headers: &mut ShardHeaders,
) -> Result<(), StoreError> {
    let Some(row) = db.get(keys::offset_skip()).await.map_err(read_error)? else { return Ok(()) };
    let skip: OffsetSkip = serde_json::from_slice(&row)
        .map_err(|error| corrupt(format_args!("the note of the repair of shard {shard} cannot be read: {error}")))?;

    let mut ops = headers.create_missing(skip.created_partitions.into_iter());
    headers.apply(&ops)?;

    let gaps = headers.skip_offsets(SKIPPED_OFFSETS, &skip.spared_topics, now_ms);
    headers.apply(&gaps)?;
    ops.extend(gaps);
    ops.push(WriteOp::Delete(keys::offset_skip()));

    let failed = |error: slatedb::Error| unknown(format_args!("skipping the lost offsets of shard {shard}: {error}"));
    let write = db.write(batch(ops)).await.map_err(failed)?;
    db.flush_with_options(FlushOptions { flush_type: FlushType::Wal }).await.map_err(failed)?;
    write.await_durable().await.map_err(failed)?;
    tracing::info!(shard, "offsets skipped after a repair");
    Ok(())
}
