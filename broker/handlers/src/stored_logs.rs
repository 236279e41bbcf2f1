//! Serves the logs in the bucket, in a tagged field of DescribeCluster.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_common::extensions::{LOGS_TAG, LogQuery};
use lockgate_monitoring::logs::LogReader;

use super::ControlError;

/// A page as JSON. A single broker has no reader.
pub(super) async fn read_page(reader: Option<&LogReader>, field: &[u8]) -> Result<Bytes, ControlError> {
    let invalid = |reason: String| ControlError { code: ResponseError::InvalidRequest, reason };
    let reader = reader.ok_or_else(|| {
        invalid(
            "a single broker has no bucket for its log; read it on its machine: journalctl --unit lockgate".to_owned(),
        )
    })?;
    let query: LogQuery = serde_json::from_slice(field)
        .map_err(|error| invalid(format!("tagged field {LOGS_TAG} is not a valid query for this release: {error}")))?;
    match reader.page(&query).await {
        Ok(page) => Ok(serde_json::to_vec(&page).expect("strings and numbers serialize to JSON").into()),
        Err(error) => Err(ControlError { code: ResponseError::KafkaStorageError, reason: error.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn single_broker_says_where_its_log_is() {
        let error = read_page(None, b"{}").await.expect_err("no bucket");
        assert!(error.code == ResponseError::InvalidRequest && error.reason.contains("journalctl"), "{error:?}");
    }
}
