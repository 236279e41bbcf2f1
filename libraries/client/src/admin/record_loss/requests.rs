//! The requests that find the losses, which all topics share.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::limits::{
    CLEANUP_CONFIGS, COMPACTION_CONFIGS, RETENTION_BYTES, RETENTION_MS, compacts, is_cleanup_config, limits_after,
};
use super::{Changes, CombinedChanges, Counting, RecordLoss};
use crate::admin::client::Admin;
use crate::admin::configs::{Alteration, ConfigChange, ConfigEntry, ConfigResource};
use crate::admin::record_counts::Retention;
use crate::admin::topics::Topic;
use crate::error::{Error, Result};

/// The most topics in a request for their limits. The response has about 500 bytes for each.
const MAX_LIMIT_TOPICS: usize = 5_000;

/// The limits of topics with their synonyms, by the names of the topics.
type LimitConfigs = BTreeMap<String, Result<Vec<ConfigEntry>>>;

impl Admin {
    /// The topics whose records an alteration deletes sooner, those with the most expired ones first. For a config of the
    /// brokers, it finds only the topics that have records and that the user may describe.
    pub async fn record_losses(&self, alteration: &Alteration) -> Result<Vec<RecordLoss>> {
        self.combined_losses(alteration, CombinedChanges::default()).await
    }

    /// Like [`Self::record_losses`], for an alteration that is made together with other changes.
    pub async fn combined_losses(
        &self,
        alteration: &Alteration,
        mut all_changes: CombinedChanges,
    ) -> Result<Vec<RecordLoss>> {
        let Alteration { resource, changes } = alteration;
        if !changes.iter().any(|(key, _)| is_cleanup_config(key)) {
            return Ok(Vec::new());
        }

        match resource {
            ConfigResource::Group(_) => Ok(Vec::new()),
            ConfigResource::Topic(name) => {
                all_changes.topics = BTreeMap::from([(name.clone(), changes.clone())]);
                self.losses_by_topic(&all_changes, Counting::Count).await.remove(name).unwrap_or(Ok(Vec::new()))
            }
            ConfigResource::Broker(_) => {
                // `limits_after` uses the first change of a key. Put this alteration first, so that it overrides the others.
                all_changes.defaults = [changes.clone(), all_changes.defaults].concat();
                self.losses_of_all_topics(&all_changes).await
            }
        }
    }

    /// The result of [`Self::record_losses`] for each topic in `changes`, by name.
    pub async fn losses_by_topic(
        &self,
        changes: &CombinedChanges,
        counting: Counting,
    ) -> BTreeMap<String, Result<Vec<RecordLoss>>> {
        let mut results = BTreeMap::new();
        let mut names = Vec::new();
        for (name, topic_changes) in &changes.topics {
            results.insert(name.clone(), Ok(Vec::new()));
            if topic_changes.iter().any(|(key, _)| is_cleanup_config(key)) {
                names.push(name.as_str());
            }
        }

        match self.topics_with_limits(&names, counting).await {
            Ok((topics, configs)) => {
                for (name, loss) in self.losses_of_topics(&topics, &configs, changes, counting).await {
                    results.insert(name, loss.map(|loss| vec![loss]));
                }
            }
            Err(error) => {
                for name in names {
                    results.insert(name.to_owned(), Err(error.clone()));
                }
            }
        }
        results
    }

    /// Leaves out empty topics, because the change does not name them.
    async fn losses_of_all_topics(&self, changes: &CombinedChanges) -> Result<Vec<RecordLoss>> {
        let topics = self.list_topics().await?;
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
        let configs = self.limit_configs(&names).await?;

        let results = self.losses_of_topics(&topics, &configs, changes, Counting::Count).await;
        let mut losses = results.into_values().collect::<Result<Vec<_>>>()?;
        losses.retain(RecordLoss::may_have_records);
        losses.sort_by_key(|loss| Reverse(loss.expired()));
        Ok(losses)
    }

    /// A topic that cannot be described, such as one that does not exist yet, is left out.
    async fn topics_with_limits(&self, names: &[&str], counting: Counting) -> Result<(Vec<Topic>, LimitConfigs)> {
        // A description gives the partitions to count, and tells whether a topic is internal.
        let mut topics = Vec::new();
        let mut names_to_describe = Vec::new();
        for &name in names {
            if counting == Counting::Count || name.starts_with('_') {
                names_to_describe.push(name);
            } else {
                topics.push(Topic { name: name.to_owned(), topic_id: None, internal: false, partitions: Vec::new() });
            }
        }

        let (descriptions, configs) = tokio::join!(self.describe_topics(&names_to_describe), self.limit_configs(names));
        topics.extend(descriptions?.into_values().flatten());
        Ok((topics, configs?))
    }

    async fn limit_configs(&self, names: &[&str]) -> Result<LimitConfigs> {
        let keys = Vec::from_iter(CLEANUP_CONFIGS.iter().chain(&COMPACTION_CONFIGS).map(|config| config.name));
        let mut configs = LimitConfigs::new();
        for batch in names.chunks(MAX_LIMIT_TOPICS) {
            let resources = Vec::from_iter(batch.iter().map(|name| ConfigResource::Topic((*name).to_owned())));
            for (resource, entries) in self.describe_some_configs(&resources, &keys).await? {
                if let ConfigResource::Topic(name) = resource {
                    configs.insert(name, entries);
                }
            }
        }
        Ok(configs)
    }

    /// The losses of those topics whose limits the changes lower. Leaves out internal topics, and topics that are deleted
    /// between the requests.
    async fn losses_of_topics(
        &self,
        topics: &[Topic],
        configs: &LimitConfigs,
        changes: &CombinedChanges,
        counting: Counting,
    ) -> BTreeMap<String, Result<RecordLoss>> {
        let mut results = BTreeMap::new();
        let mut losses = Vec::new();
        let mut retentions = Vec::new();
        for topic in topics.iter().filter(|topic| !topic.internal) {
            let loss = match configs.get(&topic.name) {
                Some(Ok(entries)) => RecordLoss::new(&topic.name, entries, changes),
                Some(Err(error)) => {
                    results.insert(topic.name.clone(), Err(error.clone()));
                    continue;
                }
                // The response omits the topic, so none of its limits is known.
                None => continue,
            };
            if !loss.lowered_limits.is_empty() {
                let max_age_ms = loss.lowered_limits.get(RETENTION_MS.name).copied();
                let max_bytes_per_partition = loss.lowered_limits.get(RETENTION_BYTES.name).copied();
                retentions.push(Retention { topic, max_age_ms, max_bytes_per_partition });
                losses.push(loss);
            }
        }

        match counting {
            Counting::Skip => results.extend(losses.into_iter().map(|loss| (loss.topic.clone(), Ok(loss)))),
            Counting::Count => results.extend(self.count_losses(losses, &retentions).await),
        }
        results.retain(|_, result| !result.as_ref().is_err_and(Error::is_not_found));
        results
    }

    /// Adds the counts to the losses. `retentions` has an entry for each, in the same order.
    async fn count_losses(
        &self,
        losses: Vec<RecordLoss>,
        retentions: &[Retention<'_>],
    ) -> BTreeMap<String, Result<RecordLoss>> {
        let all_counts = self.count_records(retentions).await;

        // Apache Kafka has no such status, and not every user may read it.
        let has_expired_records = all_counts.iter().flatten().any(|counts| counts.expired > 0);
        let is_retention_paused = has_expired_records
            && self.cluster_status().await.is_ok_and(|status| status.retention_resumes_ms.is_some());

        let mut results = BTreeMap::new();
        for (loss, counts) in losses.into_iter().zip(all_counts) {
            let name = loss.topic.clone();
            results.insert(name, counts.map(|counts| RecordLoss { counts: Some(counts), is_retention_paused, ..loss }));
        }
        results
    }

    /// The warning about adding partitions to a compacted topic. `None` if the topic is empty, is not compacted after
    /// `changes`, or cannot be described.
    pub async fn moved_keys_warning(&self, name: &str, changes: &[(String, ConfigChange)]) -> Option<String> {
        self.moved_keys_warnings(&BTreeMap::from([(name.to_owned(), changes.to_vec())])).await.pop()
    }

    /// Like [`Self::moved_keys_warning`] for many topics, each with the changes of its configs.
    pub async fn moved_keys_warnings(&self, changes: &BTreeMap<String, Changes>) -> Vec<String> {
        let names = Vec::from_iter(changes.keys().map(String::as_str));
        let configs = self.limit_configs(&names).await.unwrap_or_default();
        let mut compacted_names = Vec::new();
        for (name, topic_changes) in changes {
            if let Some(Ok(entries)) = configs.get(name)
                && compacts(&limits_after(entries, topic_changes, &[]))
            {
                compacted_names.push(name.as_str());
            }
        }

        let topics = self.describe_topics(&compacted_names).await.unwrap_or_default();
        let mut retentions = Vec::new();
        for topic in topics.values().flatten() {
            retentions.push(Retention { topic, max_age_ms: None, max_bytes_per_partition: None });
        }
        let all_counts = self.count_records(&retentions).await;

        let mut warnings = Vec::new();
        for (retention, counts) in retentions.iter().zip(all_counts) {
            let is_known_to_be_empty = counts.is_ok_and(|counts| counts.total == 0);
            if !is_known_to_be_empty {
                warnings.push(format!(
                    "Topic {} is compacted, and more partitions move its keys for good: a key's old record stays in its former \
                     partition, where no update or tombstone replaces it. To avoid that, copy the records to a new topic.",
                    retention.topic.name
                ));
            }
        }
        warnings
    }
}
