//! The start offsets of leader epochs, for OffsetForLeaderEpoch, as in Kafka's `LeaderEpochFileCache`. Each is stored as a
//! [`StateEntry`].

use bytes::Bytes;

use super::EpochEnd;
use crate::store::{Offset, StateEntry};

/// The first byte in the key of a leader epoch's state entry.
const KEY_TAG: u8 = b'e';

/// Epochs with their start offsets, ascending in both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaderEpochCache {
    starts: Vec<EpochStart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EpochStart {
    epoch: i32,
    offset: Offset,
}

impl LeaderEpochCache {
    /// Adds an epoch that begins at `start_offset`, unless it or a later epoch is known.
    pub(super) fn assign(&mut self, epoch: i32, start_offset: Offset) {
        if self.starts.last().is_some_and(|latest| latest.epoch >= epoch) {
            return;
        }

        // An earlier epoch that begins at or after this offset has no records, so it is removed.
        self.starts.retain(|start| start.offset < start_offset);
        self.starts.push(EpochStart { epoch, offset: start_offset });
    }

    /// The largest known epoch up to `epoch`, with its end offset. An epoch older than all known ones is returned
    /// itself, and ends where the first known epoch begins. `None` if `epoch` is negative or newer than all known ones.
    pub(super) fn end_offset_for(&self, epoch: i32, log_end: Offset) -> Option<EpochEnd> {
        if epoch < 0 {
            return None;
        }

        let next_index = self.starts.partition_point(|start| start.epoch <= epoch);
        let known_epoch = self.starts[..next_index].last().map(|start| start.epoch);
        match self.starts.get(next_index) {
            Some(next_start) => {
                Some(EpochEnd { leader_epoch: known_epoch.unwrap_or(epoch), end_offset: next_start.offset })
            }
            // The current epoch reaches to the log end.
            None if known_epoch == Some(epoch) => Some(EpochEnd { leader_epoch: epoch, end_offset: log_end }),
            None => None,
        }
    }

    /// The epoch of an offset; -1 below the first known epoch.
    pub(super) fn epoch_for_offset(&self, offset: Offset) -> i32 {
        let begun_count = self.starts.partition_point(|start| start.offset <= offset);
        self.starts[..begun_count].last().map_or(-1, |start| start.epoch)
    }

    /// Removes epochs that ended at or below the log start.
    pub(super) fn truncate_from_start(&mut self, log_start: Offset) {
        // Of the epochs that began up to the log start, the last one continues there.
        let begun_count = self.starts.partition_point(|start| start.offset <= log_start);
        self.starts.drain(..begun_count.saturating_sub(1));
        if let Some(oldest) = self.starts.first_mut() {
            oldest.offset = oldest.offset.max(log_start);
        }
    }

    /// Removes epochs that begin above `end`.
    pub(super) fn truncate_from_end(&mut self, end: Offset) {
        self.starts.retain(|start| start.offset <= end);
    }

    /// All epochs as key-value entries for the store.
    pub(super) fn entries(&self) -> impl Iterator<Item = StateEntry> {
        self.starts.iter().map(|start| entry(start.epoch, start.offset))
    }

    pub(super) fn last_entry(&self) -> Option<StateEntry> {
        self.starts.last().map(|start| entry(start.epoch, start.offset))
    }

    /// Restores an entry and returns true, or returns false if it is not a leader epoch's. The order does not matter.
    pub(super) fn restore(&mut self, state: &StateEntry) -> Result<bool, String> {
        let Some((&KEY_TAG, epoch_bytes)) = state.key.split_first() else { return Ok(false) };
        let length_error = |_| "a leader epoch's state has an invalid length".to_owned();
        let epoch = i32::from_be_bytes(epoch_bytes.try_into().map_err(length_error)?);
        let offset = i64::from_be_bytes(state.value.as_ref().try_into().map_err(length_error)?);

        let index = self.starts.partition_point(|start| start.epoch < epoch);
        self.starts.insert(index, EpochStart { epoch, offset });
        Ok(true)
    }
}

fn entry(epoch: i32, start_offset: Offset) -> StateEntry {
    let mut key = vec![KEY_TAG];
    key.extend_from_slice(&epoch.to_be_bytes());
    StateEntry { key: Bytes::from(key), value: Bytes::copy_from_slice(&start_offset.to_be_bytes()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn starts(epochs: &LeaderEpochCache) -> Vec<(i32, Offset)> {
        epochs.starts.iter().map(|start| (start.epoch, start.offset)).collect()
    }

    fn known(starts: &[(i32, Offset)]) -> LeaderEpochCache {
        let mut epochs = LeaderEpochCache::default();
        for (epoch, start) in starts {
            epochs.assign(*epoch, *start);
        }
        epochs
    }

    fn end(leader_epoch: i32, end_offset: Offset) -> Option<EpochEnd> {
        Some(EpochEnd { leader_epoch, end_offset })
    }

    #[test]
    fn end_offset_is_that_of_largest_epoch_up_to_the_requested() {
        let epochs = known(&[(2, 0), (4, 10), (7, 25)]);
        assert_eq!(epochs.end_offset_for(7, 40), end(7, 40));
        assert_eq!(epochs.end_offset_for(4, 40), end(4, 25));
        assert_eq!(epochs.end_offset_for(5, 40), end(4, 25));
        assert_eq!(epochs.end_offset_for(2, 40), end(2, 10));
        assert_eq!(epochs.end_offset_for(1, 40), end(1, 0));
        assert_eq!(epochs.end_offset_for(8, 40), None);
        assert_eq!(epochs.end_offset_for(-1, 40), None);
    }

    #[test]
    fn epoch_without_records_is_replaced() {
        assert_eq!(starts(&known(&[(1, 0), (2, 10), (3, 10)])), [(1, 0), (3, 10)]);
        assert_eq!(starts(&known(&[(3, 0), (2, 10), (3, 20)])), [(3, 0)]);
    }

    #[test]
    fn truncate_from_start_keeps_epoch_of_log_start() {
        let mut epochs = known(&[(1, 0), (2, 10), (3, 20)]);
        epochs.truncate_from_start(15);
        assert_eq!(starts(&epochs), [(2, 15), (3, 20)]);
        epochs.truncate_from_start(20);
        assert_eq!(starts(&epochs), [(3, 20)]);
        epochs.truncate_from_end(19);
        assert_eq!(epochs, LeaderEpochCache::default());
    }

    #[test]
    fn state_round_trips_in_any_order() {
        let epochs = known(&[(1, 0), (2, 10), (3, 20)]);
        let mut entries: Vec<_> = epochs.entries().collect();
        entries.reverse();
        let mut restored = LeaderEpochCache::default();
        assert!(entries.iter().all(|entry| restored.restore(entry) == Ok(true)));
        assert_eq!(restored, epochs);
    }
}
