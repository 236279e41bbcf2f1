//! Tests of classic groups and of the group coordinator.

mod coordinator;
mod memory;
mod mirrored;
mod restore;
mod scenario;
mod share;
mod topic_log;
