//! Request handlers of a broker in a cluster of three, with mock peers.

mod acknowledgement;
mod catch_up;
mod command_answers;
mod coordinators;
mod dead_letter_config;
mod deleted_topics;
mod fetch_sessions;
mod format;
mod group_acls;
mod mirrors;
mod moves;
mod namespaces;
mod partitions;
mod relay;
mod share;
mod test_broker;
mod topics;
mod transactions;
mod zones;
