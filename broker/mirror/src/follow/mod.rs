//! Follows everything of a source except its records: topics, partitions, configs, the offsets of groups, ACLs, quotas and users.
//!
//! The controller runs rounds. Each compares the source with the catalog and corrects the difference. So if a round fails or is
//! cancelled, the next one finishes its work, even on another broker.

mod access;
mod adoption;
mod configs;
mod discovery;
mod expired;
mod left_groups;
mod limits;
mod offsets;
mod partitions;
mod selection;
mod stale_offsets;
mod store_offsets;
#[cfg(test)]
mod tests;
mod topics;
mod way_back;

use lockgate_catalog::CatalogError;
use thiserror::Error;

pub(crate) use self::access::AccessFollower;
pub(crate) use self::discovery::{inspect_topics, plan, topic_findings};
pub(crate) use self::expired::find_expired_records;
pub(crate) use self::left_groups::groups_left_behind;
pub(crate) use self::offsets::{compare_offsets, copy_offsets, unmatched_groups};
pub(crate) use self::selection::{selects, validate_spec};
pub(crate) use self::stale_offsets::remove_stale_offsets;
pub(crate) use self::store_offsets::{StoreOffsetsRequest, StoreOffsetsResponse, answer_store_offsets};
pub(crate) use self::topics::{Follower, RoundKind, source_name};
use crate::source::SourceError;

/// Whether a comparison with the source corrects the differences that it finds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Apply,
    /// Only reports problems, and changes nothing.
    DryRun,
}

#[derive(Debug, Error)]
pub(crate) enum FollowError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The first problem of a round that has to be complete.
    #[error("{0}")]
    Incomplete(String),
}

fn limit_warnings(mut warnings: Vec<String>) -> Vec<String> {
    if warnings.len() > limits::MAX_WARNINGS {
        let more = warnings.len() - limits::MAX_WARNINGS;
        warnings.truncate(limits::MAX_WARNINGS);
        warnings.push(format!("{more} more warnings are not shown"));
    }
    warnings
}
