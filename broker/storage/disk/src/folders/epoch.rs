//! The file that has the latest leader epoch of all partitions.
//!
//! Each opening of a partition needs a larger epoch than the one before. So the stored epoch is raised at each start, and
//! when a partition that already had it is reopened.

use std::io;
use std::path::Path;

use lockgate_log::store::StoreError;

use super::data_folder_error;
use crate::fs::FileSystem;
use crate::small_file::{overwrite_checksummed, read_checksummed, write_checksummed};
use crate::space::{BLOCK_BYTES, VolumeSpace, WritePurpose, is_out_of_space};
use crate::{LEADER_EPOCH_FILE, StoreContext, unknown};

/// 2026-01-01, in seconds since 1970. After a restart, the leader epoch is at least the number of seconds since then.
/// So a data folder that was restored from a backup does not repeat the epochs that were used after the backup.
const EPOCH_ORIGIN_S: i64 = 1_767_225_600;
/// The largest epoch that is taken from the clock. A clock that is wrongly far ahead would otherwise use up the range
/// of epochs.
const MAX_CLOCK_EPOCH: i64 = 1 << 30;
/// The byte that follows the number in the epoch file if [`StoredEpoch::needs_wal`] is set.
const NEEDS_WAL_MARK: u8 = 1;

#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredEpoch {
    pub(crate) number: i32,
    /// Whether some records may be durable only in the write-ahead log, which then has to be replayed after a crash.
    pub(crate) needs_wal: bool,
}

impl StoredEpoch {
    /// Writes the file durably. With `needs_wal` it is one byte longer, which marks a data folder whose
    /// partitions may lack records of the write-ahead log.
    pub(super) fn write(self, fs: &dyn FileSystem, space: &VolumeSpace, data: &Path) -> io::Result<()> {
        let file = data.join(LEADER_EPOCH_FILE);
        space.write(WritePurpose::Internal, BLOCK_BYTES, || write_checksummed(fs, &file, &self.encode()))?;
        fs.sync_dir(data)
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut bytes = self.number.to_be_bytes().to_vec();
        if self.needs_wal {
            bytes.push(NEEDS_WAL_MARK);
        }
        bytes
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        let needs_wal = match rest {
            [] => false,
            [NEEDS_WAL_MARK] => true,
            _ => return None,
        };
        Some(Self { number: i32::from_be_bytes(*number), needs_wal })
    }
}

/// The leader epoch for this start, or `None` on overflow. `previous_epoch` is 0 at the first start, which ignores the
/// clock.
pub(super) fn next_epoch(previous_epoch: i32, now_ms: i64) -> Option<i32> {
    let incremented_epoch = previous_epoch.checked_add(1)?;

    let clock_epoch = now_ms / 1_000 - EPOCH_ORIGIN_S;
    let is_restart = previous_epoch > 0;
    let is_clock_plausible = (0..=MAX_CLOCK_EPOCH).contains(&clock_epoch);
    let min_epoch = if is_restart && is_clock_plausible { clock_epoch as i32 } else { 0 };
    Some(incremented_epoch.max(min_epoch))
}

pub(super) fn read_epoch(fs: &dyn FileSystem, data: &Path) -> Result<Option<StoredEpoch>, StoreError> {
    match read_checksummed(fs, &data.join(LEADER_EPOCH_FILE)) {
        Ok(Some(bytes)) => StoredEpoch::parse(&bytes).map(Some).ok_or_else(|| damaged_epoch_error(data)),
        Ok(None) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(damaged_epoch_error(data)),
        Err(error) => Err(data_folder_error(data, &error)),
    }
}

pub(super) fn damaged_epoch_error(data: &Path) -> StoreError {
    let file = data.join(LEADER_EPOCH_FILE);
    let advice = "restore it, or write a file with a higher number, before starting again";
    StoreError::Corrupt(format!("{} is missing or damaged; {advice}", file.display()).into())
}

/// Stores a new leader epoch, and returns what the file has then. If the volume has no room for a new file, the old one is
/// overwritten in place.
pub(super) fn replace_epoch(
    fs: &dyn FileSystem,
    space: &VolumeSpace,
    data: &Path,
    previous_epoch: StoredEpoch,
    epoch: StoredEpoch,
) -> io::Result<StoredEpoch> {
    space.make_room();
    let Err(error) = epoch.write(fs, space, data) else { return Ok(epoch) };

    // The volume can still be full: the ballast may be used up, or the freed blocks may be reserved for root. On most file
    // systems, overwriting needs no space, provided that the previous file is still there.
    let file = data.join(LEADER_EPOCH_FILE);
    let may_overwrite = is_out_of_space(&error)
        && read_checksummed(fs, &file).is_ok_and(|bytes| bytes == Some(previous_epoch.encode()));
    if !may_overwrite {
        return Err(error);
    }

    // The length of the file must not change, and it depends on `needs_wal`.
    let epoch = StoredEpoch { needs_wal: previous_epoch.needs_wal, ..epoch };
    space.write(WritePurpose::Essential, 0, || overwrite_checksummed(fs, &file, &epoch.encode()))?;
    fs.sync_dir(data)?;
    Ok(epoch)
}

impl StoreContext {
    /// Returns a leader epoch that is larger than `previous_epoch`. If necessary, it first raises the stored epoch,
    /// durably.
    pub(super) fn epoch_above(&self, previous_epoch: i32) -> Result<i32, StoreError> {
        let mut epoch = self.leader_epoch.lock();
        if previous_epoch >= epoch.number {
            *epoch =
                self.raise_epoch(*epoch).map_err(|error| unknown(format_args!("raising the leader epoch: {error}")))?;
        }
        Ok(epoch.number)
    }

    fn raise_epoch(&self, epoch: StoredEpoch) -> io::Result<StoredEpoch> {
        let number = epoch.number.checked_add(1).ok_or_else(|| io::Error::other("leader epoch limit reached"))?;
        replace_epoch(&*self.fs, &self.space, &self.data, epoch, StoredEpoch { number, ..epoch })
    }

    /// Records durably that the data folder depends on the write-ahead log.
    pub(crate) fn mark_wal_needed(&self) -> io::Result<()> {
        self.store_needs_wal(true)
    }

    /// Records durably that the partitions' own files have all records.
    pub(crate) fn mark_wal_unneeded(&self) -> io::Result<()> {
        self.store_needs_wal(false)
    }

    fn store_needs_wal(&self, needs_wal: bool) -> io::Result<()> {
        let mut epoch = self.leader_epoch.lock();
        if epoch.needs_wal != needs_wal {
            let next = StoredEpoch { needs_wal, ..*epoch };
            next.write(&*self.fs, &self.space, &self.data)?;
            *epoch = next;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_follows_a_plausible_clock_after_the_first_start() {
        let after = |seconds| (EPOCH_ORIGIN_S + seconds) * 1_000;
        assert_eq!(next_epoch(0, after(500)), Some(1));
        assert_eq!(next_epoch(1, after(500)), Some(500));
        assert_eq!(next_epoch(700, after(500)), Some(701));
        for wrong in [i64::MIN, after(-1), after(MAX_CLOCK_EPOCH + 1), i64::MAX] {
            assert_eq!(next_epoch(7, wrong), Some(8));
        }
        assert_eq!(next_epoch(i32::MAX, after(500)), None);
    }
}
