//! Waits until the brokers describe a topic with its change.

use std::time::Duration;

use lockgate_client::Error;
use lockgate_tfplugin::{Diagnostic, PrivateState, ResourceOutcome};

use super::model::TopicModel;
use crate::cluster::{ClusterAdmin, TopicInfo};

const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);
const VISIBILITY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The outcome for a topic that was created, but that the brokers do not describe yet.
pub(super) fn invisible_outcome(
    planned: TopicModel,
    timeout: &VisibilityTimeout,
    private: PrivateState,
) -> ResourceOutcome<TopicModel> {
    let warning = timeout.warning(format!("Topic {:?} is not visible yet", planned.name.text()));

    // The topic exists, so it has to be in the state. Unknown attributes are null until the next refresh sets them.
    let state = TopicModel {
        partitions: planned.partitions.known_or_null(),
        replication_factor: planned.replication_factor.known_or_null(),
        topic_id: planned.topic_id.known_or_null(),
        ..planned
    };
    ResourceOutcome::new(Some(state), private).with(warning)
}

/// Whether the topic has at least the planned number of partitions. If the broker chooses the number, one is enough.
pub(super) fn has_partitions(description: &TopicInfo, planned: &TopicModel) -> bool {
    description.partitions >= planned.partitions.as_i64().unwrap_or(1)
}

/// The brokers have accepted a change, and have not described it within [`VISIBILITY_TIMEOUT`].
pub(super) struct VisibilityTimeout {
    last_error: Option<Error>,
}

impl VisibilityTimeout {
    pub(super) fn warning(&self, summary: String) -> Diagnostic {
        let seconds = VISIBILITY_TIMEOUT.as_secs();
        let cause = self.last_error.as_ref().map(|error| format!(" Last error: {error}")).unwrap_or_default();
        let detail = format!(
            "The brokers have accepted the change, but do not show it after {seconds} s. Check it with another plan.{cause}"
        );
        Diagnostic::warning(summary, detail)
    }
}

/// Waits until the brokers describe the topic with its planned partitions.
pub(super) async fn wait_for_partitions(
    admin: &dyn ClusterAdmin,
    planned: &TopicModel,
) -> Result<TopicInfo, VisibilityTimeout> {
    wait_for_topic(admin, planned.name.text(), |info| info.filter(|info| has_partitions(info, planned))).await
}

/// Waits until `accept` returns a value for the brokers' description of a topic, which is `None` if they do not have it.
pub(super) async fn wait_for_topic<T>(
    admin: &dyn ClusterAdmin,
    name: &str,
    accept: impl Fn(Option<TopicInfo>) -> Option<T>,
) -> Result<T, VisibilityTimeout> {
    let deadline = tokio::time::Instant::now() + VISIBILITY_TIMEOUT;
    loop {
        let last_error = match admin.describe_topic(name).await.map(&accept) {
            Ok(Some(accepted)) => return Ok(accepted),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        if tokio::time::Instant::now() >= deadline {
            return Err(VisibilityTimeout { last_error });
        }
        tokio::time::sleep(VISIBILITY_CHECK_INTERVAL).await;
    }
}
