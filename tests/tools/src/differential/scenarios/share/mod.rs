//! Share groups (KIP-932), and their dead letter topics (KIP-1191).

pub(super) mod access;
pub(super) mod configs;
pub(super) mod dead_letters;
pub(super) mod delivery;
pub(super) mod members;
pub(super) mod offsets;
mod queue;
pub(super) mod removed;
pub(super) mod sessions;
mod worker;

pub(crate) use members::{beat, join};
