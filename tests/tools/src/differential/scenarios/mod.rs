//! The scenarios, one file for each subject.

mod access;
mod acls;
mod cluster;
mod configs;
mod consumer_groups;
mod consumer_rebalances;
mod groups;
mod offsets;
mod records;
mod recreated;
pub(crate) mod share;
pub(crate) mod streams_groups;
mod streams_rebalances;
pub(super) mod topics;
mod transactions;
mod users;

use super::Scenario;

/// The scenarios for [`Pair::start`](super::Pair::start).
pub const ALL: &[Scenario] = &[
    Scenario { name: "create-topics", play: topics::create },
    Scenario { name: "grow-topics", play: topics::grow },
    Scenario { name: "delete-topics", play: topics::delete },
    Scenario { name: "configs-shown", play: configs::shown },
    Scenario { name: "configs-changed", play: configs::changed },
    Scenario { name: "broker-configs", play: configs::of_brokers },
    Scenario { name: "group-configs", play: configs::of_groups },
    Scenario { name: "acls", play: acls::filters },
    Scenario { name: "credentials", play: users::credentials },
    Scenario { name: "quotas", play: users::rates },
    Scenario { name: "logins", play: users::logins },
    Scenario { name: "produced", play: records::produced },
    Scenario { name: "fetched", play: records::fetched },
    Scenario { name: "fetch-sessions", play: records::sessions },
    Scenario { name: "offsets-found", play: records::found },
    Scenario { name: "records-deleted", play: records::deleted },
    Scenario { name: "metadata", play: cluster::metadata },
    Scenario { name: "cluster", play: cluster::described },
    Scenario { name: "partitions", play: cluster::partitions },
    Scenario { name: "coordinators", play: cluster::coordinators },
    Scenario { name: "versions", play: cluster::versions },
    Scenario { name: "groups", play: groups::lifecycle },
    Scenario { name: "groups-refused", play: groups::refused },
    Scenario { name: "static-members", play: groups::static_members },
    Scenario { name: "groups-listed", play: groups::listed },
    Scenario { name: "offsets", play: offsets::committed },
    Scenario { name: "offsets-of-members", play: offsets::of_members },
    Scenario { name: "consumer-groups", play: consumer_groups::lifecycle },
    Scenario { name: "consumer-groups-refused", play: consumer_groups::refused },
    Scenario { name: "consumer-groups-static", play: consumer_groups::static_members },
    Scenario { name: "earlier-epochs", play: consumer_rebalances::earlier_epochs },
    Scenario { name: "assignors", play: consumer_rebalances::assignors },
    Scenario { name: "kept-partitions", play: consumer_rebalances::kept_partitions },
    Scenario { name: "subscriptions", play: consumer_rebalances::subscriptions },
    Scenario { name: "mixed-groups", play: consumer_rebalances::mixed },
    Scenario { name: "transactions", play: transactions::lifecycle },
    Scenario { name: "transactions-refused", play: transactions::refused },
    Scenario { name: "transactions-with-epochs", play: transactions::refused_with_epochs },
    Scenario { name: "transactions-described", play: transactions::descriptions },
    Scenario { name: "transactions-read", play: transactions::read },
    Scenario { name: "recreated", play: recreated::ids },
    Scenario { name: "recreated-offsets", play: recreated::offsets },
    Scenario { name: "earlier-epochs-in-transactions", play: consumer_rebalances::transactions },
    Scenario { name: "features", play: cluster::features },
    Scenario { name: "streams-members", play: streams_groups::lifecycle },
    Scenario { name: "streams-refused", play: streams_groups::refused },
    Scenario { name: "streams-settled", play: streams_groups::settled },
    Scenario { name: "streams-roles", play: streams_rebalances::roles },
    Scenario { name: "streams-task-offsets", play: streams_rebalances::task_offsets },
    Scenario { name: "streams-endpoints", play: streams_rebalances::endpoints },
    Scenario { name: "streams-access", play: streams_groups::rights },
    Scenario { name: "access", play: access::rights },
    Scenario { name: "share-members", play: share::members::lifecycle },
    Scenario { name: "share-kinds", play: share::members::other_kinds },
    Scenario { name: "share-offsets", play: share::offsets::changed },
    Scenario { name: "share-added", play: share::offsets::added },
    Scenario { name: "share-configs", play: share::configs::bounds },
    Scenario { name: "share-sessions", play: share::sessions::epochs },
    Scenario { name: "share-closed", play: share::sessions::closed },
    Scenario { name: "share-acknowledged", play: share::delivery::acknowledged },
    Scenario { name: "share-acquired", play: share::delivery::acquired },
    Scenario { name: "share-pieces", play: share::delivery::pieces },
    Scenario { name: "share-locks", play: share::delivery::locks },
    Scenario { name: "share-start", play: share::removed::start },
    Scenario { name: "share-deleted", play: share::removed::deleted },
    Scenario { name: "share-compacted", play: share::removed::compacted },
    Scenario { name: "share-transactions", play: share::removed::transactions },
    Scenario { name: "share-dead-letters", play: share::dead_letters::written },
    Scenario { name: "share-access", play: share::access::rights },
];

/// The scenarios for [`Pair::with_limits`](super::Pair::with_limits).
pub const WITH_LIMITS: &[Scenario] = &[
    Scenario { name: "consumer-limits", play: consumer_rebalances::limits },
    Scenario { name: "streams-static", play: streams_rebalances::static_members },
];

/// The scenarios of `make test-all`.
pub const SHORT: &[&str] = &[
    "create-topics",
    "grow-topics",
    "delete-topics",
    "configs-changed",
    "group-configs",
    "acls",
    "credentials",
    "quotas",
    "logins",
    "fetch-sessions",
    "records-deleted",
    "partitions",
    "coordinators",
    "groups-refused",
    "static-members",
    "offsets-of-members",
    "consumer-groups-refused",
    "earlier-epochs",
    "transactions-with-epochs",
    "transactions-described",
    "transactions-read",
    "recreated",
    "recreated-offsets",
    "streams-refused",
    "streams-access",
    "streams-task-offsets",
    "access",
    "share-acknowledged",
];
