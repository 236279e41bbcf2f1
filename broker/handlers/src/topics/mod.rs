//! Requests about topics, and about the configs of topics, brokers and groups.

mod alter_configs;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod describe_configs;
mod describe_topic_partitions;
mod incremental_alter_configs;
mod list_config_resources;
mod metadata;
mod min_insync;

use lockgate_auth::quota::{TopicMutationQuota, WhenInDebt};
use lockgate_services::Services;

use crate::RequestContext;

/// Newer clients are refused when their quota is used up, and older ones only throttled (KIP-599).
fn mutation_quota<'a>(
    services: &'a Services,
    context: &'a RequestContext,
    first_strict_version: i16,
) -> TopicMutationQuota<'a> {
    let when_in_debt =
        if context.version >= first_strict_version { WhenInDebt::Refuse } else { WhenInDebt::ThrottleAfterwards };
    services.clients.quotas.topic_mutations(context.client(), when_in_debt)
}
