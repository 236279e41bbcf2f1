//! Admin calls, over one connection to a bootstrap server, on which concurrent calls are in flight together.
//!
//! A call about several items returns one result per item, so that one topic's failure does not hide those of the rest; the outer
//! result fails when the request as a whole did.

mod acl_scope;
mod acls;
mod backup;
mod client;
mod clients;
mod cluster;
mod configs;
mod damage;
mod dead_letters;
mod deleted_topics;
mod group_offsets;
mod groups;
mod literal_star;
mod logs;
mod mirrors;
mod names;
mod namespaces;
mod offsets;
mod partitions;
mod progress;
mod quotas;
mod readable;
mod record_batches;
mod record_counts;
mod record_loss;
mod rights;
mod rotation;
mod routing;
mod share_groups;
mod spare_connections;
mod status;
mod streams_groups;
#[cfg(test)]
mod tests;
mod tiered_storage;
mod topics;
mod transactions;
mod users;

pub use acl_scope::AclScope;
pub use acls::{Acl, AclFilter, AclOperation, AclPatternType, AclPermission, AclResourceType, UnknownAcl};
pub use client::{Admin, AlterMode};
pub use cluster::{Broker, Cluster};
pub(crate) use configs::DESCRIBE_BATCH_SIZE;
pub use configs::{Alteration, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym};
pub use group_offsets::{OffsetMove, OffsetTarget, OutOfRange};
pub use groups::{Group, GroupKind, GroupListing, GroupMember, TopicPartitions};
pub use literal_star::LiteralStar;
pub use lockgate_extensions::WaitingLetters;
pub use lockgate_extensions::{
    AuthorityProgress, AuthorityStage, AuthorityStep, BalancerStatus, BrokerStatus, BrokerTraffic, ClusterStatus,
    JournalMemberStatus, MoveStatus, PlannedMove, RebalancePlan, Rotation, ShardStatus,
};
pub use lockgate_extensions::{ConfigRule, Namespace, NamespaceLimits, NamespaceRequest, NamespaceStatus, TopicRules};
pub use lockgate_extensions::{
    DivergedTopic, MirrorPartitionStatus, MirrorProblem, MirrorRequest, MirrorSasl, MirrorSecrets, MirrorSource,
    MirrorSpec, MirrorState, MirrorStatus, MirrorTls, MirrorTopicStatus, OffsetRange,
};
pub use mirrors::{MirrorLag, mirror_lag, mirror_source_name};
pub use offsets::{CommittedOffset, Lag, OffsetSpec, StartsAndEnds, TopicPartition};
pub use progress::PartitionProgress;
pub use quotas::{Quota, QuotaAlteration, QuotaEntity, QuotaMatch, QuotaName};
pub use record_batches::{
    AbortedTransaction, Acks, BaseOffsets, Fetch, FetchedBatches, Leader, LeaderConnection, PartitionLeader,
};
pub(crate) use record_loss::CLEANUP_CONFIGS;
pub use record_loss::{
    CombinedChanges, Counting, LossToConfirm, RecordLoss, confirmation_key_problem, is_cleanup_config, loss_warnings,
    losses_to_confirm, topic_key,
};
pub use share_groups::ShareOffset;
pub use topics::{CreatedTopic, NewPartitions, NewTopic, Partition, Topic, TopicId};
pub use transactions::{PartitionProducer, Transaction, TransactionFilter, TransactionListing};
pub use users::{DEFAULT_ITERATIONS, ScramCredential, ScramUpsert};

pub use crate::scram::ScramMechanism;
