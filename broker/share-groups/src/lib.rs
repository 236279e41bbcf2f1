//! Share groups (KIP-932) at the leader of a partition. [`state`] decides which member holds which record; [`leader`] runs it
//! with sessions, the log and dead letters. Membership and stored states belong to the group coordinator.

pub mod leader;
pub mod limits;
pub mod state;
