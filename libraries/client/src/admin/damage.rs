//! Checks and repairs of the bucket of a Lockgate cluster.

use lockgate_extensions::{DamageProgress, DamageRequest};

use super::client::{Admin, Api};
use crate::error::Result;

/// The request is safe to repeat, because a repetition starts no second task.
const DAMAGE: Api = Api::repeatable("for a check or repair", 0..=1);

impl Admin {
    /// Starts a check or a repair, or waits some seconds for its end. A check needs Alter on the cluster, and a repair
    /// needs a super user.
    pub async fn check_or_repair(&self, request: &DamageRequest) -> Result<DamageProgress> {
        self.command(DAMAGE, request).await
    }
}
