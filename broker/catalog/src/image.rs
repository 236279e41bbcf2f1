//! The catalog at one version, like Kafka's `MetadataImage`. An image never changes once readers can see it.
//!
//! [`CatalogImage::apply`] builds an image from the records of the catalog's log, and [`CatalogImage::snapshot`] turns it back
//! into records.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use lockgate_extensions::JournalLoss;
use lockgate_log::store::PartitionId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::TopicName;
use super::acl::AclBinding;
use super::broker_settings::BrokerSettings;
use super::copied_access::AccessItem;
use super::format;
use super::mirrors::{Mirror, TopicMirror};
use super::moves::Moves;
use super::namespaces::Namespaces;
use super::quota::{QuotaEntity, QuotaKey, QuotaValue, QuotaValues};
use super::record::{CatalogRecord, Restored};
use super::retained::RetainedTopic;
use super::schema_ids::{self, SchemaIds};
use super::scram::PasswordKeys;
use super::topic_config::TopicDefaults;
use crate::limits;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub id: Uuid,
    pub name: TopicName,
    pub partitions: i32,
    /// The factor is only reported to clients. Durability does not depend on it.
    pub replication_factor: i16,
    /// Configs that were set for this topic, under Kafka's names.
    pub configs: BTreeMap<String, String>,
    /// The shard of each partition, which only a [move](crate::moves) changes. Empty with a single broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<u32>,
    /// The topic's origin, if a mirror fills the topic or has filled it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Box<TopicMirror>>,
    /// The principal against whose limit this topic's partitions count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Box<str>>,
}

/// SCRAM mechanisms. The numbers are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScramMechanism {
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256 = 1,
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512 = 2,
}

/// The stored form of a SCRAM password (RFC 5802). It must not be logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    pub iterations: u32,
    #[serde(with = "super::record::base64_bytes")]
    pub salt: Vec<u8>,
    #[serde(with = "super::record::base64_bytes")]
    pub stored_key: Vec<u8>,
    #[serde(with = "super::record::base64_bytes")]
    pub server_key: Vec<u8>,
    /// See [`PasswordKeys::id`].
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::record::base64_bytes")]
    pub password_id: Vec<u8>,
    /// The password before the last change, if it was kept. It has the same salt and iterations. Since format 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Box<PasswordKeys>>,
}

impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

pub type UserCredentials = BTreeMap<ScramMechanism, ScramCredential>;

/// All ACLs. Each is in an `Arc`, so that a change of the set copies only pointers.
pub type Acls = BTreeSet<Arc<AclBinding>>;

/// The state of the catalog at one version. Versions share their maps; a change copies only the maps that it modifies.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CatalogImage {
    /// One past the offset of the last record that was applied.
    pub version: u64,
    pub topics: Arc<BTreeMap<TopicName, Arc<Topic>>>,
    /// Number of partitions of all topics, including retained ones.
    pub partitions: i64,
    /// Number of shards for new partitions; 0 with a single broker, and until the first controller has set it.
    pub data_shards: u32,
    /// Number of partitions in each shard. Shards without partitions are absent.
    pub shard_loads: Arc<BTreeMap<u32, i64>>,
    pub topic_names: Arc<HashMap<Uuid, TopicName>>,
    /// The last deleted topics of a cluster, oldest first. A shard deletes a topic's records only if the topic is listed here.
    /// It is not enough that a topic is missing from `topics`, because the catalog itself could be damaged.
    pub deleted_topics: Arc<VecDeque<Uuid>>,
    /// Deleted topics in their grace period. They become part of `deleted_topics` when they are purged.
    pub retained: Arc<BTreeMap<Uuid, RetainedTopic>>,
    /// For each name, the retained or restored topics that were deleted under it: their ids and deletion times (ms).
    pub former_names: Arc<BTreeMap<TopicName, BTreeMap<Uuid, i64>>>,
    pub acls: Arc<Acls>,
    pub users: Arc<BTreeMap<String, Arc<UserCredentials>>>,
    /// Dynamic broker configs set through the API, under Kafka's names.
    pub broker_configs: Arc<BTreeMap<String, String>>,
    pub broker_settings: Arc<BrokerSettings>,
    /// Configs of consumer groups, under Kafka's names. Groups without configs are absent.
    pub group_configs: Arc<BTreeMap<String, BTreeMap<String, String>>>,
    /// Client quotas. Entities without quotas are absent.
    pub quotas: Arc<BTreeMap<QuotaEntity, QuotaValues>>,
    /// The first producer id that is not allocated yet.
    pub next_producer_id: i64,
    pub schema_ids: SchemaIds,
    /// The number of the cluster's format. It is 0 before format 5, which is the first that has a catalog record.
    pub format: u8,
    pub moves: Moves,
    pub mirrors: Arc<BTreeMap<String, Arc<Mirror>>>,
    /// When each mirror last reached its source. This is not part of `mirrors`, because it changes regularly.
    pub mirror_contacts: Arc<BTreeMap<Uuid, i64>>,
    /// The ACLs, quotas and users that mirrors have copied, each with the id of its source cluster. An entry outlives its
    /// mirror, so that the next mirror keeps the item up to date.
    pub copied_access: Arc<BTreeMap<AccessItem, String>>,
    /// The cluster's last restore from a restore point, if there was one.
    pub restored: Option<Restored>,
    pub namespaces: Arc<Namespaces>,
    /// The lost journals that have not been dismissed, the oldest first.
    pub journal_losses: Vec<JournalLoss>,
}

impl CatalogImage {
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topic_names.get(&id).and_then(|name| self.topics.get(name))
    }

    /// The defaults of configs: those that are set for the cluster, and those of a broker's file.
    pub fn config_defaults<'a>(&'a self, file: &'a BTreeMap<String, String>) -> TopicDefaults<'a> {
        TopicDefaults { file, dynamic: &self.broker_configs }
    }

    /// Applies a record. One that deletes an unknown object changes nothing.
    pub fn apply(&mut self, record: &CatalogRecord) {
        self.unmark_as_copy(record);

        match record {
            CatalogRecord::SnapshotStart => *self = Self { version: self.version, ..Self::default() },
            CatalogRecord::SnapshotEnd => {}
            CatalogRecord::Topic(topic) => self.insert_topic(topic),
            CatalogRecord::TopicDeleted { id } => self.delete_topic(*id),
            CatalogRecord::TopicRetained { topic, deletion } => self.retain_topic(topic, deletion),
            CatalogRecord::FormerTopicName { id, name, deleted_ms } => self.add_former_name(name, *id, *deleted_ms),
            CatalogRecord::Acl(binding) => {
                Arc::make_mut(&mut self.acls).insert(Arc::new(binding.clone()));
            }
            CatalogRecord::AclDeleted(binding) => {
                Arc::make_mut(&mut self.acls).remove(binding);
            }
            CatalogRecord::UserCredential { user, mechanism, credential } => {
                let entry = Arc::make_mut(&mut self.users).entry(user.clone()).or_default();
                Arc::make_mut(entry).insert(*mechanism, credential.clone());
            }
            CatalogRecord::UserCredentialDeleted { user, mechanism } => self.delete_credential(user, *mechanism),
            CatalogRecord::BrokerConfig { name, value } => self.set_broker_config(name, value.as_deref()),
            CatalogRecord::GroupConfig { group, name, value } => self.set_group_config(group, name, value.as_deref()),
            CatalogRecord::ClientQuota { entity, key, value } => self.set_quota(entity, *key, *value),
            CatalogRecord::DataShards { count } => self.data_shards = self.data_shards.max(*count),
            CatalogRecord::Format5 => self.format = self.format.max(5),
            CatalogRecord::Format6 => self.format = self.format.max(6),
            CatalogRecord::Format7 => self.format = self.format.max(7),
            CatalogRecord::Format8 => self.format = self.format.max(8),
            CatalogRecord::Format9 => self.format = self.format.max(9),
            CatalogRecord::Format10 => self.format = self.format.max(10),
            CatalogRecord::Format11 => self.format = self.format.max(11),
            CatalogRecord::Format12 => self.format = self.format.max(12),
            CatalogRecord::JournalLoss(loss) => {
                self.journal_losses.retain(|other| other.shard != loss.shard || other.epoch != loss.epoch);
                self.journal_losses.push(loss.clone());
            }
            CatalogRecord::JournalLossesDismissed => self.journal_losses.clear(),
            CatalogRecord::Namespace(namespace) => Arc::make_mut(&mut self.namespaces).insert(namespace),
            CatalogRecord::NamespaceDeleted { prefix } => Arc::make_mut(&mut self.namespaces).remove(prefix),
            CatalogRecord::Restored(restored) => self.restored = Some(restored.clone()),
            CatalogRecord::AccessCopied { item, source_cluster_id } => {
                Arc::make_mut(&mut self.copied_access).insert(item.clone(), source_cluster_id.clone());
            }
            CatalogRecord::Mirror(mirror) => {
                Arc::make_mut(&mut self.mirrors).insert(mirror.name.clone(), Arc::new(Mirror::clone(mirror)));
            }
            CatalogRecord::MirrorDeleted { id } => self.delete_mirror(*id),
            CatalogRecord::MirrorContact { id, at_ms } => {
                Arc::make_mut(&mut self.mirror_contacts).insert(*id, *at_ms);
            }
            CatalogRecord::MoveStarted(started) => self.start_move(started),
            CatalogRecord::PartitionPlaced { topic, index, placement } => {
                self.place(PartitionId { topic: *topic, index: *index }, *placement);
            }
            CatalogRecord::MoveFinished(finished) => self.moves.add_to_history(finished),
            CatalogRecord::ProducerIds { next } => self.next_producer_id = self.next_producer_id.max(*next),
        }
    }

    /// Adds a new topic, replaces a changed one, or restores a retained one.
    fn insert_topic(&mut self, topic: &Topic) {
        Arc::make_mut(&mut self.topic_names).insert(topic.id, topic.name.clone());
        // The record may name outdated shards for partitions that have moved.
        let topic = Arc::new(self.moves.with_current_shards(topic));
        let replaced_topic = Arc::make_mut(&mut self.topics).insert(topic.name.clone(), topic.clone());

        let previous_topic = match replaced_topic {
            Some(replaced_topic) => Some(replaced_topic),
            // The record may restore a retained topic, whose partitions are counted already.
            None => self.take_retained(topic.id),
        };
        self.count_partitions(previous_topic.as_deref(), Some(&topic));
    }

    /// Updates the partition counts of the cluster and its shards for a change of a topic. `before` is `None` for a new topic,
    /// and `after` is `None` for a deleted one.
    pub(crate) fn count_partitions(&mut self, before: Option<&Topic>, after: Option<&Topic>) {
        let shards_before: &[u32] = before.map_or(&[], |topic| &topic.shards);
        let shards_after: &[u32] = after.map_or(&[], |topic| &topic.shards);
        self.update_shard_loads(shards_before, shards_after);

        let partitions_before = before.map_or(0, |topic| i64::from(topic.partitions));
        let partitions_after = after.map_or(0, |topic| i64::from(topic.partitions));
        self.partitions += partitions_after - partitions_before;
    }

    /// Removes a live topic for good, or purges a retained one.
    fn delete_topic(&mut self, id: Uuid) {
        let deleted_topic = self.take_topic(id);
        self.count_partitions(deleted_topic.as_deref(), None);
        self.moves.forget_topic(id);
        self.forget_former_names(id);

        let shards_may_have_records = match deleted_topic {
            // Only a single broker has topics without shards, and it deletes the records together with the topic.
            Some(topic) => !topic.shards.is_empty(),
            // A snapshot stores each entry of `deleted_topics` as the deletion of an unknown topic, so list the id again.
            None => true,
        };
        if shards_may_have_records {
            self.remember_deleted(id);
        }
    }

    fn delete_credential(&mut self, user: &str, mechanism: ScramMechanism) {
        let users = Arc::make_mut(&mut self.users);
        if let Some(entry) = users.get_mut(user) {
            Arc::make_mut(entry).remove(&mechanism);
            if entry.is_empty() {
                users.remove(user);
            }
        }
    }

    /// Sets a broker config, or removes it if `value` is `None`.
    ///
    /// Some internal state is stored as hidden broker configs. Such a config goes to its own field of the image instead
    /// of `broker_configs`.
    fn set_broker_config(&mut self, name: &str, value: Option<&str>) {
        if name == schema_ids::CONFIG_NAME {
            self.schema_ids.apply(value);
        } else if BrokerSettings::is_report_config(name) {
            Arc::make_mut(&mut self.broker_settings).apply(name, value);
        } else if !format::is_obsolete_config(name) {
            let configs = Arc::make_mut(&mut self.broker_configs);
            match value {
                Some(value) => configs.insert(name.to_owned(), value.to_owned()),
                None => configs.remove(name),
            };
        }
    }

    fn set_group_config(&mut self, group: &str, name: &str, value: Option<&str>) {
        let groups = Arc::make_mut(&mut self.group_configs);
        if let Some(value) = value {
            groups.entry(group.to_owned()).or_default().insert(name.to_owned(), value.to_owned());
        } else if let Some(configs) = groups.get_mut(group) {
            configs.remove(name);
            if configs.is_empty() {
                groups.remove(group);
            }
        }
    }

    fn set_quota(&mut self, entity: &QuotaEntity, key: QuotaKey, value: Option<QuotaValue>) {
        let quotas = Arc::make_mut(&mut self.quotas);
        if let Some(value) = value {
            quotas.entry(entity.clone()).or_default().insert(key, value);
        } else if let Some(values) = quotas.get_mut(entity) {
            values.remove(&key);
            if values.is_empty() {
                quotas.remove(entity);
            }
        }
    }

    fn remember_deleted(&mut self, id: Uuid) {
        let deleted_ids = Arc::make_mut(&mut self.deleted_topics);
        deleted_ids.push_back(id);
        if deleted_ids.len() > limits::MAX_REMEMBERED_DELETED_TOPICS {
            deleted_ids.pop_front();
        }
    }

    /// The image's *snapshot*: the records that rebuild it.
    pub fn snapshot(&self) -> Vec<CatalogRecord> {
        let mut records = vec![CatalogRecord::SnapshotStart];
        self.add_cluster_records(&mut records);
        self.add_topic_records(&mut records);
        self.add_acl_and_user_records(&mut records);
        self.add_config_and_quota_records(&mut records);
        // These have to follow the ACLs, users and quotas, whose records remove their entries from `copied_access`.
        records.extend(self.copied_access_snapshot());
        records.extend(self.namespaces.iter().map(|namespace| CatalogRecord::Namespace(Box::new(namespace.clone()))));
        records.push(CatalogRecord::SnapshotEnd);
        records
    }

    fn add_cluster_records(&self, records: &mut Vec<CatalogRecord>) {
        records.extend(self.format_snapshot());
        records.extend(self.broker_settings.snapshot());
        records.push(CatalogRecord::ProducerIds { next: self.next_producer_id });
        if self.data_shards > 0 {
            records.push(CatalogRecord::DataShards { count: self.data_shards });
        }
        if self.schema_ids != SchemaIds::default() {
            records.push(self.schema_ids.record());
        }
        if let Some(restored) = &self.restored {
            records.push(CatalogRecord::Restored(restored.clone()));
        }
        records.extend(self.journal_losses.iter().cloned().map(CatalogRecord::JournalLoss));
    }

    fn add_topic_records(&self, records: &mut Vec<CatalogRecord>) {
        records.extend(self.deleted_topics.iter().map(|id| CatalogRecord::TopicDeleted { id: *id }));
        records.extend(self.topics.values().map(|topic| CatalogRecord::Topic(Topic::clone(topic))));
        records.extend(self.retained_snapshot());
        // Moves have to follow the topics, because a move of an unknown partition is ignored.
        records.extend(self.moves.snapshot());
        records.extend(self.mirror_snapshot());
    }

    fn add_acl_and_user_records(&self, records: &mut Vec<CatalogRecord>) {
        records.extend(self.acls.iter().map(|binding| CatalogRecord::Acl(AclBinding::clone(binding))));
        for (user, credentials) in self.users.iter() {
            records.extend(credentials.iter().map(|(mechanism, credential)| CatalogRecord::UserCredential {
                user: user.clone(),
                mechanism: *mechanism,
                credential: credential.clone(),
            }));
        }
    }

    fn add_config_and_quota_records(&self, records: &mut Vec<CatalogRecord>) {
        for (name, value) in self.broker_configs.iter() {
            records.push(CatalogRecord::BrokerConfig { name: name.clone(), value: Some(value.clone()) });
        }
        for (group, configs) in self.group_configs.iter() {
            records.extend(configs.iter().map(|(name, value)| CatalogRecord::GroupConfig {
                group: group.clone(),
                name: name.clone(),
                value: Some(value.clone()),
            }));
        }
        for (entity, values) in self.quotas.iter() {
            records.extend(values.iter().map(|(key, value)| CatalogRecord::ClientQuota {
                entity: entity.clone(),
                key: *key,
                value: Some(*value),
            }));
        }
    }
}
