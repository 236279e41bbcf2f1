//! Tests of classic groups and of the group coordinator.

pub(super) mod builders;
mod coordinator;
mod memory;
mod mirrored;
mod restore;
mod scenario;
mod share;
mod topic_log;
