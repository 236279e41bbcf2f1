//! Deleted topics that a Lockgate cluster keeps for a grace period. All calls need Alter on the cluster, or an owner.

use lockgate_extensions::{DeletedTopicStatus, DeletedTopicsRequest};

use super::client::{Admin, Api};
use crate::error::Result;

const LIST: Api = Api::repeatable("for deleted topics", 0..=1);
const RESTORE: Api = Api::not_repeatable("to restore a topic", 0..=1);
const PURGE: Api = Api::not_repeatable("to purge a topic", 0..=1);

impl Admin {
    /// The deleted topics, sorted by name and then by the time of the deletion.
    pub async fn list_deleted_topics(&self) -> Result<Vec<DeletedTopicStatus>> {
        self.command(LIST, &DeletedTopicsRequest::List).await
    }

    /// Restores the topic with this id, under its own name unless `name` is given.
    pub async fn restore_topic(&self, id: &str, name: Option<&str>) -> Result<()> {
        let request = DeletedTopicsRequest::Restore { id: id.to_owned(), name: name.map(str::to_owned) };
        self.command(RESTORE, &request).await?;
        Ok(())
    }

    /// Ends the grace period of the deleted topic with this id.
    pub async fn purge_topic(&self, id: &str) -> Result<()> {
        self.command(PURGE, &DeletedTopicsRequest::Purge { id: id.to_owned() }).await?;
        Ok(())
    }
}
