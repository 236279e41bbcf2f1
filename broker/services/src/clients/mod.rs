//! State that the broker keeps for its clients between their requests.

pub mod activity;
pub mod commands;
pub mod fetch_sessions;
pub mod missing_topics;
pub mod refused_batches;
pub mod registry;
pub mod zones;
