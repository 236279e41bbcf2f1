//! The managed resources, and what they have in common.

pub(crate) mod acl;
mod change;
pub(crate) mod config_field;
mod configs;
mod connection;
mod connector;
mod fleet;
mod messages;
mod mirror;
mod namespace;
#[cfg(test)]
mod order_tests;
pub(crate) mod quota;
pub(crate) mod record_loss;
pub(crate) mod refusals;
mod rollout;
mod run_kind;
pub(crate) mod schema;
mod shared_objects;
mod topic;
mod user;

pub(crate) use acl::AclResource;
pub(crate) use configs::{ClusterConfigResource, GroupConfigResource};
pub(crate) use connector::{ConnectorResource, connector_names};
pub(crate) use fleet::FleetResource;
pub(crate) use mirror::MirrorResource;
pub(crate) use namespace::NamespaceResource;
pub(crate) use quota::QuotaResource;
pub(crate) use rollout::RolloutResource;
pub(crate) use schema::SchemaResource;
pub(crate) use topic::TopicResource;
pub(crate) use user::UserResource;

use self::connection::{
    CLUSTER_ID_KEY, check_cluster, connection_for_change, connection_for_read, private_state, unreachable_warning,
};
pub(crate) use self::messages::invalid_attribute;
use self::messages::{check_count, dead_letter_warning, enum_error, read_error, replaced_warning, request_error};
use self::shared_objects::plan_objects;
