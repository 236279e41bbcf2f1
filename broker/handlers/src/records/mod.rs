//! Requests that write, read and delete records.

mod delete_records;
pub(crate) mod fetch;
pub(crate) mod list_offsets;
mod offset_for_leader_epoch;
pub(crate) mod produce;
mod share_acknowledge;
pub(crate) mod share_fetch;
mod share_response;
