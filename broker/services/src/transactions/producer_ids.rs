//! Producer ids, allocated in blocks. The catalog records a block before its first id is used, so no id is used twice.
//!
//! A restore from a backup resets the catalog's counter, while running producers keep their ids. To avoid handing those ids
//! out again, blocks normally start at a number that is derived from the current time.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_catalog::{Catalog, CatalogError, CatalogRecord, ChangeError};
use lockgate_common::clock::Clock;
use lockgate_coordinator::txn::ProducerIdGenerator;
use tokio::sync::Mutex;

/// A block has as many ids as Kafka's controller gives a broker.
const BLOCK_SIZE: i64 = 1000;
/// The time at which ids derived from the clock begin at 0: 2026-01-01, in ms since 1970.
const CLOCK_START_MS: i64 = 1_767_225_600_000;
/// A little more than one block.
const CLOCK_IDS_PER_MS: i64 = 1024;
/// Ids stay below this, so that they are exact in JSON.
const MAX_ID: i64 = 1 << 53;
/// The clock may use half of the ids, which lasts for 139 years.
const MAX_ID_BY_CLOCK: i64 = MAX_ID / 2;
/// In the last quarter of the range, blocks no longer skip ids at random, so that the ids do not run out.
const MAX_ID_WITH_SKIP: i64 = MAX_ID / 4 * 3;
/// The first block of a process may skip a random number of ids, up to this many: see [`block_start`].
const MAX_SKIPPED_IDS: i64 = 1 << 32;

/// This broker's block of producer ids.
pub struct ProducerIdAllocator {
    catalog: Arc<Catalog>,
    clock: Arc<dyn Clock>,
    /// The ids of the current block that are still unused. It is `0..0` until the first block is reserved.
    block: Mutex<Range<i64>>,
}

impl ProducerIdAllocator {
    pub fn new(catalog: Arc<Catalog>, clock: Arc<dyn Clock>) -> Self {
        Self { catalog, clock, block: Mutex::default() }
    }

    pub async fn allocate(&self) -> Result<i64, ResponseError> {
        self.allocate_from_block().await.map_err(|error| {
            tracing::error!(%error, "producer id not allocated");
            ResponseError::CoordinatorNotAvailable
        })
    }

    async fn allocate_from_block(&self) -> Result<i64, CatalogError> {
        let mut block = self.block.lock().await;
        if block.is_empty() {
            let is_first_block = block.end == 0;
            let skip = if is_first_block { rand::random_range(0..MAX_SKIPPED_IDS) } else { 0 };
            *block = reserve_block(&self.catalog, self.clock.now_ms(), skip).await?;
        }

        let id = block.start;
        block.start += 1;
        Ok(id)
    }
}

impl ProducerIdGenerator for ProducerIdAllocator {
    fn next(&self) -> BoxFuture<'_, Result<i64, ResponseError>> {
        self.allocate().boxed()
    }

    fn is_from_before_restore(&self, id: i64) -> bool {
        self.catalog.image().restored.as_ref().is_some_and(|restored| id < restored.producer_ids_below)
    }
}

/// Chooses the first id of a new block, which is at least `next_unused`.
///
/// The clock cannot be used while the catalog's counter is ahead of it. Then the random `skip` makes it unlikely that the block
/// has ids that were handed out before a restore.
fn block_start(next_unused: i64, now_ms: i64, skip: i64) -> i64 {
    let id_by_clock = now_ms.saturating_sub(CLOCK_START_MS).saturating_mul(CLOCK_IDS_PER_MS);
    if (next_unused..MAX_ID_BY_CLOCK).contains(&id_by_clock) {
        id_by_clock
    } else if next_unused < MAX_ID_WITH_SKIP {
        next_unused + skip
    } else {
        next_unused
    }
}

async fn reserve_block(catalog: &Catalog, now_ms: i64, skip: i64) -> Result<Range<i64>, CatalogError> {
    let change = catalog.change(|image| {
        let start = block_start(image.next_producer_id, now_ms, skip);
        let next = start + BLOCK_SIZE;
        Ok::<_, Infallible>((vec![CatalogRecord::ProducerIds { next }], start..next))
    });
    change.await.map_err(|ChangeError::Catalog(error)| error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_a_plausible_clock_and_never_decrease() {
        assert_eq!(block_start(5_000, CLOCK_START_MS + 10, 77), 10_240);
        for now_ms in [i64::MIN, 0, CLOCK_START_MS + 1, CLOCK_START_MS * 5, i64::MAX] {
            assert_eq!(block_start(5_000, now_ms, 77), 5_077, "{now_ms}");
        }
        assert_eq!(block_start(MAX_ID - MAX_SKIPPED_IDS, 0, MAX_SKIPPED_IDS), MAX_ID - MAX_SKIPPED_IDS);
    }
}
