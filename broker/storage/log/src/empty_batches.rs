//! Fetches for clients that mishandle batches without records, which mirrors, repairs and compaction store.
//!
//! segmentio/kafka-go panics at two empty batches in a row. It also does not move past an empty batch, so it would never
//! get records that do not fit into the same response.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::Notify;

use super::batch_list::{part_of, read_headers};
use super::header::{BatchHeader, HEADER_LEN};
use super::partition::Partition;
use super::{FetchDataInfo, IsolationLevel, LogError};
use crate::store::{ByteSource, ColdRead, Offset};

/// How many reads one fetch may spend to find the records after empty batches. It bounds the work for a request.
const MAX_READS: usize = 1_000;

/// The result of [`Partition::fetch_without_empty_batches`].
pub struct FilteredFetch {
    pub fetched: FetchDataInfo,
    pub cold: Option<ColdRead>,
    /// Whether the result is one empty batch and nothing else.
    pub is_gap: bool,
}

impl Partition {
    /// Reads like [`fetch_buffered`](Self::fetch_buffered), but only the last batch can be empty. That one stays, so that
    /// a consumer's position reaches the end of the log.
    pub async fn fetch_without_empty_batches(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        isolation: IsolationLevel,
        loaded: &Arc<Notify>,
    ) -> Result<FilteredFetch, LogError> {
        let (fetched, cold) = self.fetch_buffered(from, max_bytes, at_least_one, isolation, loaded).await?;
        if fetched.slice.is_empty() || from >= self.handle()?.empty_batches_end.load(Ordering::Acquire) {
            return Ok(FilteredFetch { fetched, cold, is_gap: false });
        }

        let mut result = filter(fetched, cold).await;
        for _ in 0..MAX_READS {
            if !result.is_gap {
                break;
            }
            // This read waits for the bucket. A load in the background would not help, because the client's next fetch
            // would begin at `from` again and not at this offset.
            let next = self.fetch(result.fetched.slice.next_offset, max_bytes, at_least_one, isolation).await?;
            if next.slice.is_empty() {
                break;
            }
            result = filter(next, None).await;
        }
        Ok(result)
    }
}

async fn filter(mut fetched: FetchDataInfo, cold: Option<ColdRead>) -> FilteredFetch {
    // The client gets the records before a damaged batch, and its CRC check reports the damage.
    let Ok(headers) = read_headers(&fetched.slice.pieces).await else {
        return FilteredFetch { fetched, cold, is_gap: false };
    };

    fetched.slice.pieces = without_empty_batches(&fetched.slice.pieces, &headers);
    FilteredFetch { fetched, cold, is_gap: headers.iter().all(is_empty) }
}

/// Whether a batch has no records. This goes by its length, so that a damaged record count hides no records.
fn is_empty(header: &BatchHeader) -> bool {
    header.total_len() == HEADER_LEN
}

/// Cuts the empty batches out of `pieces`, except for the last batch. `headers` are those of all their batches.
fn without_empty_batches(pieces: &[ByteSource], headers: &[BatchHeader]) -> Vec<ByteSource> {
    let mut kept = Vec::new();
    let mut headers = headers.iter().peekable();
    for piece in pieces {
        let mut kept_from = 0;
        let mut at = 0;
        while at < piece.len()
            && let Some(header) = headers.next()
        {
            let end = at + header.total_len();
            if is_empty(header) && headers.peek().is_some() {
                if kept_from < at {
                    kept.push(part_of(piece, kept_from..at));
                }
                kept_from = end;
            }
            at = end;
        }

        if kept_from < piece.len() {
            kept.push(part_of(piece, kept_from..piece.len()));
        }
    }
    kept
}
