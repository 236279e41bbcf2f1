//! The batches that a repair stores in place of lost ones.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::EndMarker;
use super::mirrored_batch::gap_batch;
use super::transactions::PartitionTransactions;
use crate::store::{Offset, StateEntry};

/// The producers of the aborted transactions in a partition's state, by the offsets of their markers.
pub fn aborted_producers(state: impl Iterator<Item = StateEntry>) -> BTreeMap<Offset, i64> {
    let mut transactions = PartitionTransactions::default();
    for entry in state {
        // Damaged entries and those of other kinds are skipped.
        let _ = transactions.restore(&entry);
    }
    transactions
        .aborted_transactions_from(0)
        .iter()
        .map(|aborted| (aborted.marker_offset, aborted.producer_id))
        .collect()
}

/// Returns the batches that fill a gap of lost offsets, each with its last offset. `aborted` comes from [`aborted_producers`].
///
/// The batches are empty, except that lost abort markers are rebuilt. Without its marker, an aborted transaction would never end
/// for consumers, and they would also drop the producer's later transactions.
pub fn lost_batches(gap: Range<Offset>, aborted: &BTreeMap<Offset, i64>, timestamp: i64) -> Vec<(Offset, Bytes)> {
    let mut batches = Vec::new();
    let mut next_offset = gap.start;
    for (&marker_offset, &producer_id) in aborted.range(gap.clone()) {
        let marker = EndMarker {
            producer_id,
            producer_epoch: 0,
            coordinator_epoch: 0,
            commit: false,
            attempt: 0,
            decided_ms: None,
        };
        let (mut header, body) = marker.batch(timestamp);
        header.base_offset = marker_offset;
        let marker_batch = Bytes::from([&header.encode()[..], &body].concat());

        push_gap(&mut batches, next_offset..marker_offset);
        batches.push((marker_offset, marker_batch));
        next_offset = marker_offset + 1;
    }

    push_gap(&mut batches, next_offset..gap.end);
    batches
}

/// Adds the empty batch that stands for `offsets`, if there are any.
fn push_gap(batches: &mut Vec<(Offset, Bytes)>, offsets: Range<Offset>) {
    if !offsets.is_empty() {
        let last_offset = offsets.end - 1;
        let header = gap_batch(offsets);
        batches.push((last_offset, Bytes::copy_from_slice(&header.encode())));
    }
}

#[cfg(test)]
mod tests {
    use super::super::header::BatchHeader;
    use super::*;

    #[test]
    fn gap_has_all_its_offsets_and_only_its_abort_markers() {
        let mut transactions = PartitionTransactions::default();
        for (producer, marker, commit) in [(7, 9, false), (8, 12, false), (9, 14, true), (10, 19, false)] {
            transactions.end(producer, 0, marker, commit);
        }
        let batches = lost_batches(10..20, &aborted_producers(transactions.entries()), 5);
        let found = batches.iter().map(|(last, batch)| {
            let header = BatchHeader::parse(batch).expect("a batch");
            (header.base_offset, *last, EndMarker::read(&header, batch).map(|end| (end.producer_id, end.commit)))
        });
        assert_eq!(
            Vec::from_iter(found),
            [(10, 11, None), (12, 12, Some((8, false))), (13, 18, None), (19, 19, Some((10, false)))]
        );
    }
}
