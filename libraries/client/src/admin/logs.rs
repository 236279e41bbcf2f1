//! The logs that the brokers of a Lockgate cluster keep in its bucket.

use lockgate_extensions::{LogPage, LogQuery};

use super::client::{Admin, Api};
use crate::error::Result;

const LOGS: Api = Api::repeatable("for logs", 0..=1);

impl Admin {
    /// One page of the entries of all brokers. Needs Alter on the cluster.
    pub async fn read_logs(&self, query: &LogQuery) -> Result<LogPage> {
        self.command(LOGS, query).await
    }
}
