//! Mirrors: copies of the topics of another cluster, with the same partitions and offsets.
//!
//! A *mirror* fills local topics, its *copies*, from another cluster, its *source*. A copy's state is in its
//! [`TopicMirror`](lockgate_catalog::mirrors::TopicMirror), which the code calls `origin`.

mod control;
pub mod fetch;
mod follow;
pub mod source;

pub use control::Mirrors;
