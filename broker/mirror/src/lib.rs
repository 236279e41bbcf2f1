//! Mirrors: copies of the topics of another cluster, with the same partitions and offsets.
//!
//! A *mirror* fills local topics, its *copies*, from another cluster, its *source*. Its *spec* is its settings. A copy's
//! *origin*, `topic.mirror` in the catalog, names its mirror and holds its mirroring state. The *end* of a partition is its end
//! offset.

mod control;
pub mod fetch;
mod follow;
pub mod source;

pub use control::Mirrors;
