//! Producer ids, allocated in blocks. The catalog records a block before its first id is used, so no id is used twice.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_catalog::{Catalog, CatalogError, CatalogRecord, ChangeError};
use lockgate_coordinator::txn::ProducerIdGenerator;
use tokio::sync::Mutex;

/// Ids per block, as many as Kafka's controller gives a broker.
const BLOCK_SIZE: i64 = 1000;

/// This broker's block of producer ids.
pub struct ProducerIdAllocator {
    catalog: Arc<Catalog>,
    block: Mutex<Range<i64>>,
}

impl ProducerIdAllocator {
    pub fn new(catalog: Arc<Catalog>) -> Self {
        Self { catalog, block: Mutex::default() }
    }

    pub(super) async fn allocate(&self) -> Result<i64, ResponseError> {
        self.allocate_from_block().await.map_err(|error| {
            tracing::error!(%error, "producer id not allocated");
            ResponseError::CoordinatorNotAvailable
        })
    }

    async fn allocate_from_block(&self) -> Result<i64, CatalogError> {
        let mut block = self.block.lock().await;
        if block.is_empty() {
            *block = reserve_block(&self.catalog).await?;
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
}

async fn reserve_block(catalog: &Catalog) -> Result<Range<i64>, CatalogError> {
    let reserved = catalog
        .change(|image| {
            let start = image.next_producer_id;
            let next = start + BLOCK_SIZE;
            Ok::<_, Infallible>((vec![CatalogRecord::ProducerIds { next }], start..next))
        })
        .await;
    reserved.map_err(|error| match error {
        ChangeError::Catalog(error) => error,
        ChangeError::Refused(never) => match never {},
    })
}
