//! The log and the audit log in the cluster's bucket, where they outlive the brokers' machines.
//!
//! 1. [`LogLayer`] adds each entry to the [`LogBuffer`], or counts it as dropped. It never waits for the bucket.
//! 2. [`LogUploader`] writes the buffer to the bucket, with a thread and connections of its own.
//! 3. [`LogReader`] merges the objects of all brokers by time, one page for each query.
//! 4. [`run_retention`] deletes old objects.

mod buffer;
mod direct;
mod layer;
mod limits;
pub mod object;
mod reader;
mod retention;
#[cfg(test)]
mod tests;
mod uploader;

pub use buffer::LogBuffer;
pub use direct::audit_direct_change;
pub use layer::LogLayer;
pub use reader::{LogReadError, LogReader};
pub use retention::run_retention;
pub use uploader::LogUploader;

/// The target of audit entries.
pub const AUDIT_TARGET: &str = "lockgate::audit";
/// The target of the entries that count dropped ones.
const DROPPED_TARGET: &str = "lockgate::dropped";
