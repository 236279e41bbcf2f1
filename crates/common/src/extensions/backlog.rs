//! The query for a consumer's *backlog*: the records of a partition that it has not read yet.

use serde::{Deserialize, Serialize};

use super::{BACKLOG_TAG, Command, Guard};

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
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backlog {
    pub log_start: i64,
    /// The age of the first record. It is 0 without a record, and `None` if the record has no timestamp.
    pub seconds: Option<u64>,
    /// The fraction of `retention.ms` or `retention.bytes` that the first record has used up, whichever is larger.
    /// At 1 or more, retention may delete the record.
    pub retention_used: f64,
    /// The first record's offset, or the high watermark if only transaction markers and aborted records are left.
    /// Releases before 0.5.0 omit it.
    #[serde(default)]
    pub next_offset: Option<i64>,
}
