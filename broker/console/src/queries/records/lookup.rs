//! One whole record, for its page, downloads and sending it again.

use std::sync::Arc;

use lockgate_auth::Access;
use lockgate_catalog::acl::Operation;
use lockgate_log::{LogError, Partition};
use lockgate_services::cluster::ClusterServices;
use serde::{Deserialize, Serialize};

use super::reader::{RecordReader, StoredRecord};
use super::schemas::with_schemas;
use crate::limits::WHOLE_RECORD_BYTES;
use crate::{Console, PageError, queries};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Lookup {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum LookupResult {
    Found(StoredRecord),
    Missing,
    TooLarge,
}

impl Lookup {
    pub(crate) async fn run(
        self,
        console: &Console,
        cluster: &ClusterServices,
        access: &Access,
    ) -> Result<LookupResult, PageError> {
        let topic = queries::topic(access, Operation::Read, &self.topic)?;
        let offset = self.offset;
        let partition = cluster.partition(&topic, self.partition).map_err(PageError::unavailable)?;
        // The read needs no schemas, only the blocking thread that `with_schemas` provides.
        let result = with_schemas(console, access, async move |_schemas| read(partition, offset).await).await?;

        // The result counts only if this broker is still the leader.
        cluster.confirm_lease(&topic, self.partition).await.map_err(PageError::unavailable)?;
        result.map_err(PageError::unavailable)
    }
}

async fn read(partition: Arc<Partition>, offset: i64) -> Result<LookupResult, LogError> {
    if !partition.bounds().readable().contains(&offset) {
        return Ok(LookupResult::Missing);
    }

    let mut records = RecordReader::at(partition, offset).step().await?;
    Ok(match records.pop_front() {
        Some(stored) if stored.record.as_bytes().len() > WHOLE_RECORD_BYTES => LookupResult::TooLarge,
        Some(stored) => LookupResult::Found(stored),
        None => LookupResult::Missing,
    })
}
