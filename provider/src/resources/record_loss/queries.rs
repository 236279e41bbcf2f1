//! Lets the topics that are checked for a loss of records at the same time share their requests.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use lockgate_client::admin::{CombinedChanges, ConfigChange, Counting, RecordLoss};
use lockgate_client::{Admin, Result};

use crate::request_batcher::{BatchItem, BatchResults, RequestBatcher};

pub(super) struct LossQueries(RequestBatcher<LossQuery, Vec<RecordLoss>>);

/// It only bounds the size of a request: Terraform has far fewer resources in progress.
const MAX_QUERIES: usize = 500;

struct LossQuery {
    /// All queries of a batch have the same client, because they come from one provider configuration.
    admin: Admin,
    topic: String,
    changes: Vec<(String, ConfigChange)>,
    defaults: Vec<(String, ConfigChange)>,
    counting: Counting,
}

impl BatchItem for LossQuery {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.topic)
    }
}

impl Default for LossQueries {
    fn default() -> Self {
        Self(RequestBatcher::new(MAX_QUERIES, answer))
    }
}

impl LossQueries {
    /// What a topic loses by `changes`, together with those of the cluster's `defaults`.
    pub(super) async fn losses_of(
        &self,
        admin: &Admin,
        topic: &str,
        changes: &[(String, ConfigChange)],
        defaults: &[(String, ConfigChange)],
        counting: Counting,
    ) -> Result<Vec<RecordLoss>> {
        let query = LossQuery {
            admin: admin.clone(),
            topic: topic.to_owned(),
            changes: changes.to_vec(),
            defaults: defaults.to_vec(),
            counting,
        };
        self.0.call(query).await
    }
}

/// The queries that differ only in their topics and in those topics' changes.
struct QueryGroup {
    changes: CombinedChanges,
    counting: Counting,
}

async fn answer(queries: Vec<LossQuery>) -> BatchResults<Vec<RecordLoss>> {
    let mut groups: Vec<QueryGroup> = Vec::new();
    for query in &queries {
        let topic_changes = (query.topic.clone(), query.changes.clone());
        match groups
            .iter_mut()
            .find(|group| group.changes.defaults == query.defaults && group.counting == query.counting)
        {
            Some(group) => group.changes.topics.extend([topic_changes]),
            None => {
                let changes = CombinedChanges { defaults: query.defaults.clone(), topics: [topic_changes].into() };
                groups.push(QueryGroup { changes, counting: query.counting });
            }
        }
    }

    let mut requests = Vec::new();
    for group in &groups {
        requests.push(queries[0].admin.losses_by_topic(&group.changes, group.counting));
    }
    let losses_by_topic = BTreeMap::from_iter(join_all(requests).await.into_iter().flatten());
    Ok(queries.iter().map(|query| losses_by_topic[&query.topic].clone()).collect())
}
