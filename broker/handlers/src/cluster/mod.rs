//! Requests about the cluster and its brokers. Lockgate's own commands travel in their tagged fields.

mod alter_partition_reassignments;
pub(crate) mod api_versions;
mod commands;
mod control_fields;
mod describe_cluster;
mod describe_log_dirs;
mod elect_leaders;
mod list_partition_reassignments;
pub(crate) mod relay;
mod update_features;
