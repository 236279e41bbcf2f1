//! Restore points of a Lockgate cluster.

use lockgate_extensions::{BackupRequest, RestorePointStatus};

use super::client::{Admin, Api};
use crate::error::Result;

const LIST: Api = Api::repeatable("for restore points", 0..=1);
const CHANGE: Api = Api::not_repeatable("for restore points", 0..=1);

impl Admin {
    /// Lists, creates or deletes restore points. Listing needs Describe on the cluster, creating needs Alter, and
    /// deleting needs a super user.
    pub async fn restore_points(&self, request: &BackupRequest) -> Result<Vec<RestorePointStatus>> {
        let api = if *request == BackupRequest::List { LIST } else { CHANGE };
        self.command(api, request).await
    }
}
