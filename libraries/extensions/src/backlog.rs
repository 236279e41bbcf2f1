//! The query for a consumer's [`Backlog`].

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{BACKLOG_TAG, Command, Guard};

/// The width of the gap that a partition leaves after its journal was given up, so that no new record gets the offset
/// of a lost one.
pub const SKIPPED_OFFSETS: i64 = 1_000_000_000;

#[derive(Debug, Serialize, Deserialize)]
pub struct BacklogQuery {
    pub positions: Vec<ReadPosition>,
}

impl BacklogQuery {
    /// Bounds the size of a request, and the reads that it causes.
    pub const MAX_POSITIONS: usize = 2_000;
}

/// Its handler requires Describe on each topic, as ListOffsets does.
impl Command for BacklogQuery {
    const TAG: i32 = BACKLOG_TAG;
    const SUBJECT: &str = "lag";
    const GUARD: Guard = Guard::Authenticated;
    /// One entry for each position. It is `None` if the partition's leader has not reported a backlog.
    type Response = Vec<Option<Backlog>>;
}

/// The offset of the next record that a consumer reads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadPosition {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// The records from a position on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Backlog {
    pub log_start: i64,
    /// The age of the first record. It is 0 without a record, and `None` if the record has no timestamp.
    pub seconds: Option<u64>,
    /// The fraction of `retention.ms` or `retention.bytes` that the first record has used up, whichever is larger.
    /// At 1 or more, retention may delete the record.
    pub retention_used: f64,
    /// The first record's offset, or the high watermark if only transaction markers and aborted records are left.
    pub next_offset: i64,
    /// The offsets between the position and the log start, without those that are known to have had no record.
    /// `None` if the leader has not counted them.
    pub lost: Option<i64>,
    /// The runs of at least [`SKIPPED_OFFSETS`] offsets without a record, from the position on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Range<i64>>,
}

/// Subtracts the parts of `gaps` that lie in `unread` from `lag`, which was counted from these offsets.
pub fn lag_without_gaps(lag: i64, unread: &Range<i64>, gaps: &[Range<i64>]) -> i64 {
    let mut records = lag;
    for gap in gaps {
        let width = gap.end.min(unread.end).saturating_sub(gap.start.max(unread.start));
        // A share group's lag already lacks a gap that the group has passed.
        if (0..=records).contains(&width) {
            records -= width;
        }
    }
    records
}
