//! Tells administrators which dead letters wait and why, and warns them of changes that would make letters wait.
//!
//! A dead letter *waits*, and stalls its partition, until the group's dead letter topic has stored it. A [`DeadLetterCheck`]
//! describes a planned change, which is tried on a copy of the catalog.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::share_config::{DEAD_LETTER_TOPIC, DeadLetterConfig};
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::group::limits::MAX_NAME_BYTES;
use lockgate_extensions::{DeadLetterCheck, WaitingLetters, WaitingLettersQuery};

use super::{DeadLetterTopicError, DeadLetters, new_topic_configs};
use crate::cluster::{CoordinatorKey, LeaderLocation};
use crate::control::{ControlError, to_json};
use crate::namespaces::CheckStage;
use crate::peers::{PeerApi, RelayedRequest};
use crate::topics::{Addition, TopicAdmission};

/// The reason that is given when the catalog shows no problem. It is vague because only the partition's leader knows more.
const OTHER_REASON: &str = "they are being written, or wait for a worker's first fetch after a restart or failover; \
                            otherwise the partition's leader logs \"dead letters not stored\"";

fn dead_letter_topic_of(image: &CatalogImage, group: &str) -> Option<String> {
    Some(DeadLetterConfig::of(image.group_configs.get(group)?)?.topic)
}

fn sees_group(access: &Access, group: &str) -> bool {
    access.allows_unaudited(Operation::Describe, ResourceType::Group, group)
        || access.allows_unaudited(Operation::DescribeConfigs, ResourceType::Group, group)
}

/// The groups whose dead letters a change may affect.
fn affected_groups(access: &Access, check: &DeadLetterCheck) -> Vec<String> {
    let image = access.image();
    match check {
        DeadLetterCheck::Group { name, .. } if name.len() <= MAX_NAME_BYTES && sees_group(access, name) => {
            vec![name.clone()]
        }
        DeadLetterCheck::Group { .. } => Vec::new(),
        DeadLetterCheck::Topic { name, .. } => groups_sending_to(image, |topic| topic == name),
        DeadLetterCheck::Brokers { .. } => groups_sending_to(image, |_| true),
        DeadLetterCheck::DeletedTopics(names) => {
            let names = BTreeSet::from_iter(names);
            groups_sending_to(image, |topic| names.contains(topic))
        }
    }
}

fn groups_sending_to(image: &CatalogImage, is_affected_topic: impl Fn(&String) -> bool) -> Vec<String> {
    image
        .group_configs
        .iter()
        .filter(|(_, configs)| configs.get(DEAD_LETTER_TOPIC).is_some_and(&is_affected_topic))
        .map(|(group, _)| group.clone())
        .collect()
}

/// The catalog as it is after the change.
fn image_after(image: &CatalogImage, check: DeadLetterCheck) -> CatalogImage {
    let mut new_image = image.clone();
    match check {
        DeadLetterCheck::Group { name: group, configs } => {
            for (name, value) in configs {
                new_image.apply(&CatalogRecord::GroupConfig { group: group.clone(), name, value });
            }
        }
        DeadLetterCheck::Brokers { configs } => {
            for (name, value) in configs {
                new_image.apply(&CatalogRecord::BrokerConfig { name, value });
            }
        }
        DeadLetterCheck::Topic { name, configs } => {
            if let Some(topic) = image.topic(&name) {
                new_image.apply(&CatalogRecord::Topic(with_changed_configs(topic, configs)));
            }
        }
        DeadLetterCheck::DeletedTopics(names) => {
            for topic in names.iter().filter_map(|name| image.topic(name)) {
                new_image.apply(&CatalogRecord::TopicDeleted { id: topic.id });
            }
        }
    }
    new_image
}

/// Returns a copy of the topic with these configs set. A value of `None` deletes its config.
fn with_changed_configs(topic: &Topic, configs: impl IntoIterator<Item = (String, Option<String>)>) -> Topic {
    let mut topic = topic.clone();
    for (name, value) in configs {
        match value {
            Some(value) => topic.configs.insert(name, value),
            None => topic.configs.remove(&name),
        };
    }
    topic
}

impl<'a> DeadLetters<'a> {
    /// Describes a missing or misconfigured dead letter topic of the group. `None` if the topic is fine, or the group has none.
    pub fn problem(&self, image: &CatalogImage, group: &str) -> Option<String> {
        let name = dead_letter_topic_of(image, group)?;
        match self.topic(image, &name) {
            Err(DeadLetterTopicError::Missing) if self.config.share_groups.creates_dead_letter_topics(image) => {
                self.topic_creation_problem(image, &name)
            }
            Err(error) => Some(error.to_string()),
            Ok(topic) if self.is_compacted(image, &topic) => Some(
                "the dead letter topic is compacted, so it refuses letters without a key; set its config \
                 cleanup.policy=delete"
                    .to_owned(),
            ),
            Ok(_) => None,
        }
    }

    /// Returns the reason if the rules or limits of a namespace would prevent the automatic creation of this dead letter topic.
    fn topic_creation_problem(&self, image: &CatalogImage, name: &str) -> Option<String> {
        let partitions = self.config.default_partitions.unsigned_abs().into();
        let mut admission = TopicAdmission::new(self.config, self.cluster, image, CheckStage::Preliminary);
        let configs = new_topic_configs();
        match admission.admit_to_namespace(name, partitions, Addition::Topic { configs: &configs }) {
            Ok(()) => None,
            Err(error) => Some(format!("the dead letter topic cannot be created: {error}")),
        }
    }

    fn is_compacted(&self, image: &CatalogImage, topic: &Topic) -> bool {
        topic.log_config(&image.config_defaults(&self.config.topic_defaults)).cleanup.compact
    }

    /// Returns a warning for each group whose dead letters would wait after the planned change, sorted and without duplicates.
    pub fn warnings(&self, access: &Access, check: DeadLetterCheck) -> Vec<String> {
        let groups = affected_groups(access, &check);
        if groups.is_empty() {
            return Vec::new();
        }

        let image = image_after(access.image(), check);
        let warnings: BTreeSet<_> = groups.iter().filter_map(|group| self.warning(access, &image, group)).collect();
        warnings.into_iter().collect()
    }

    fn warning(&self, access: &Access, image: &CatalogImage, group: &str) -> Option<String> {
        let topic = dead_letter_topic_of(image, group).filter(|topic| access.sees_topic(topic))?;
        let problem = self.problem(image, group)?;
        let who =
            if sees_group(access, group) { format!("The share group {group}") } else { "A share group".to_owned() };
        Some(format!(
            "{who} sends its dead letters to {topic}, and a letter that is not stored stalls its partition. After \
             this change {problem}."
        ))
    }

    /// Asks the group's coordinator which partitions have waiting dead letters.
    pub fn waiting(
        self,
        access: &'a Access,
        leases: &'a ConfirmedLeases,
        WaitingLettersQuery { group }: WaitingLettersQuery,
    ) -> BoxFuture<'a, Result<Vec<WaitingLetters>, ControlError>> {
        Box::pin(async move {
            if !access.allows(Operation::Describe, ResourceType::Group, &group) {
                return Err(ControlError { code: ResponseError::GroupAuthorizationFailed, reason: String::new() });
            }
            if dead_letter_topic_of(access.image(), &group).is_none() {
                return Ok(Vec::new());
            }

            let letters = match self.cluster.group_coordinator_location(&group) {
                LeaderLocation::Peer(address) => {
                    let answer = self
                        .cluster
                        .send_to_peer(address, access.session(), PeerApi::WaitingLetters, group.into())
                        .await;
                    let letters = answer.and_then(|json| Ok(serde_json::from_slice(&json)?));
                    letters.map_err(|error| error.to_string())
                }
                // Without a coordinator, the local call fails with the reason.
                LeaderLocation::ThisBroker | LeaderLocation::Unavailable => {
                    self.stored_waiting_letters(access, leases, &group).await
                }
            };
            letters.map_err(|reason| ControlError { code: ResponseError::CoordinatorNotAvailable, reason })
        })
    }

    pub(crate) async fn answer_waiting_letters(&self, request: RelayedRequest) -> Result<Bytes, String> {
        let group = std::str::from_utf8(&request.body).map_err(|_| "the group id is not UTF-8")?;
        let access = self.access(request.session);
        // A client can also send this query, through a broker's relay, so its right on the group is checked here too.
        if !access.allows(Operation::Describe, ResourceType::Group, group) {
            return Err("this request needs Describe on the group".to_owned());
        }

        Ok(to_json(&self.stored_waiting_letters(&access, &ConfirmedLeases::NONE, group).await?))
    }

    /// Lists the waiting dead letters from the group's stored state. Fails unless this broker is the coordinator.
    async fn stored_waiting_letters(
        &self,
        access: &Access,
        leases: &ConfirmedLeases,
        group: &str,
    ) -> Result<Vec<WaitingLetters>, String> {
        let offsets =
            self.cluster.as_coordinator(CoordinatorKey::Group(group), leases, self.groups.share_offsets(group)).await;
        let image = access.image();
        let problem = match dead_letter_topic_of(image, group) {
            Some(topic) if !access.sees_topic(&topic) => {
                Some("hidden without Describe on the dead letter topic".to_owned())
            }
            _ => self.problem(image, group),
        };

        let mut letters = Vec::new();
        for offset in offsets.map_err(|code| code.to_string())? {
            let Some(snapshot) = offset.snapshot else { continue };
            let records = snapshot.awaiting_dead_letter();
            if records > 0
                && let Some(topic) = image.topic_names.get(&offset.topic)
                && access.sees_topic(topic.as_str())
            {
                let reason = problem.as_deref().unwrap_or(OTHER_REASON).to_owned();
                letters.push(WaitingLetters { topic: topic.to_string(), partition: offset.partition, records, reason });
            }
        }
        Ok(letters)
    }
}
