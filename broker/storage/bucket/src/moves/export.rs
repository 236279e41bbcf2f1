//! Exports the rows of a sealed partition's segments and state to the move's target, in pages.
//!
//! A sealed row does not change until the target has it. So pages fit together, also if they come from different owners.

use std::sync::Arc;

use futures_util::future::join_all;
use lockgate_log::store::{Offset, StoreError};

use super::super::context::ShardContext;
use super::super::partition::BucketPartition;
use super::super::rejected;
use super::super::rows::{SEGMENT_ROW_V2_LEN, SegmentHome};
use super::messages::{ExportPage, ExportRequest};
use super::rules::{exported_segments, is_exportable};
use crate::limits::MAX_SHARD_RESPONSE_BYTES;

const ENCODED_SEGMENT_BYTES: usize = size_of::<Offset>() + SEGMENT_ROW_V2_LEN;

impl ShardContext {
    /// The next page of each partition, or why there is none. All are read at once, and get equal parts of the response.
    pub(super) async fn export(&self, requests: &[ExportRequest]) -> Vec<Result<ExportPage, String>> {
        let max_bytes = (MAX_SHARD_RESPONSE_BYTES / requests.len().max(1)).max(ENCODED_SEGMENT_BYTES);
        let pages = join_all(requests.iter().map(|request| self.export_page(request, max_bytes))).await;
        pages.into_iter().map(|page| page.map_err(refusal_reason)).collect()
    }

    async fn export_page(&self, request: &ExportRequest, max_bytes: usize) -> Result<ExportPage, StoreError> {
        let partition = self.exportable(request)?;
        partition.check_undamaged()?;
        self.confirm_moved_row(&partition, request.number).await?;

        let max_segments = max_bytes / ENCODED_SEGMENT_BYTES;
        let mut page = {
            let log = partition.log.lock();
            let own_home = SegmentHome { shard: self.number, number: partition.number };
            let remaining_segments = log.segments_in(request.segments_from..Offset::MAX);
            let segments = exported_segments(remaining_segments, log.log_start, own_home).take(max_segments).collect();
            ExportPage { log_start: log.log_start, end: log.end(), segments, state: Vec::new(), is_last: false }
        };

        // The state follows the last segment, in the room that is left.
        if page.segments.len() < max_segments {
            let bytes_left = max_bytes - page.segments.len() * ENCODED_SEGMENT_BYTES;
            let state = self.read_state(partition.number, &request.state_from, bytes_left).await?;
            page.state = state.entries;
            page.is_last = state.is_last;
        }

        // Check again, because the rows may have been deleted during the scan.
        self.exportable(request)?;
        Ok(page)
    }

    /// Finds the partition that was sealed for the requested move. Fails if there is none, or it is known to be imported.
    fn exportable(&self, request: &ExportRequest) -> Result<Arc<BucketPartition>, StoreError> {
        let ExportRequest { id, number, target, .. } = *request;
        let partitions = self.registry.read();
        let found = partitions.rows_of(id).find(|partition| is_exportable(partition.log.lock().moves, number, target));
        found.cloned().ok_or_else(|| rejected(format_args!("it is not sealed for move {number} to shard {target}")))
    }
}

fn refusal_reason(error: StoreError) -> String {
    match error {
        StoreError::Rejected(reason) => reason.to_string(),
        error => error.to_string(),
    }
}
