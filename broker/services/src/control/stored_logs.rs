//! Serves the logs in the bucket, in a tagged field of DescribeCluster.

use kafka_protocol::ResponseError;
use lockgate_extensions::{LogPage, LogQuery};
use lockgate_monitoring::logs::LogReader;

use super::{ControlError, invalid};

/// Reads one page of the brokers' log lines. `reader` is `None` on a single broker, which refuses the query.
pub async fn read_page(reader: Option<&LogReader>, query: LogQuery) -> Result<LogPage, ControlError> {
    let reader = reader.ok_or_else(|| {
        invalid(
            "a single broker has no bucket for its log; read it on its machine: journalctl --unit lockgate".to_owned(),
        )
    })?;
    let page = reader.page(&query).await;
    page.map_err(|error| ControlError { code: ResponseError::KafkaStorageError, reason: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn single_broker_says_where_its_log_is() {
        let error = read_page(None, LogQuery::default()).await.expect_err("no bucket");
        assert!(error.code == ResponseError::InvalidRequest && error.reason.contains("journalctl"), "{error:?}");
    }
}
