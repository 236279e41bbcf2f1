//! Applies the write-ahead log to partition files: of all partitions after an unclean stop, or of one that is opened
//! again after a failure.
//!
//! Applying an entry twice does no harm. A place in a segment gets different bytes only after the partition has failed
//! and was reopened, and reopening applies all earlier entries first.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_log::store::{Offset, PartitionId, StoreError};

use super::super::checkpoint::read_state;
use super::super::fs::{DataFile, FileSystem, read_exact_at};
use super::super::segment::{LOG_EXTENSION, base_of, file_path};
use super::super::space::{VolumeSpace, WritePurpose, is_out_of_space};
use super::super::state::LogPosition;
use super::super::{PARTITIONS_FOLDER, folder_name, unknown};
use super::entry::{EntryHeader, ExtentPlace, extents};
use super::{MAX_ENTRY_BYTES, WAL_FOLDER, log_id_of};
use crate::block_entry::DIRECT_BLOCK_LEN;

#[derive(Clone, Copy)]
pub(in super::super) enum ReplayScope {
    AllPartitions,
    Partition(PartitionId),
}

impl ReplayScope {
    fn includes(self, id: PartitionId) -> bool {
        match self {
            Self::AllPartitions => true,
            Self::Partition(selected_id) => selected_id == id,
        }
    }
}

/// An entry on the disk.
struct FoundEntry {
    sequence: u64,
    /// The file of the log that has the entry.
    file: Arc<dyn DataFile>,
    position: u64,
    len: usize,
}

/// A partition that gets bytes from the log.
struct ReplayTarget {
    folder: PathBuf,
    /// The partition's files have everything before this position.
    checkpoint: LogPosition,
    /// The files of the segments that have extents, by their bases. `None` if the segment was deleted.
    segments: HashMap<Offset, Option<Arc<dyn DataFile>>>,
}

/// Writes the log's extents to the files of the partitions in `scope`, oldest first. Returns these files, which the
/// caller syncs.
pub(in super::super) fn replay(
    fs: &dyn FileSystem,
    space: &VolumeSpace,
    data: &Path,
    scope: ReplayScope,
) -> Result<Vec<Arc<dyn DataFile>>, StoreError> {
    let folder = data.join(WAL_FOLDER);
    let failed =
        |error: io::Error| unknown(format_args!("reading the write-ahead log in {}: {error}", folder.display()));
    let entries = list_entries(fs, &folder).map_err(failed)?;

    // A deleted partition maps to `None`, and its extents are skipped.
    let mut targets: HashMap<PartitionId, Option<ReplayTarget>> = HashMap::new();
    let mut buffer = Vec::new();
    let mut applied_bytes = 0;
    for entry in &entries {
        buffer.resize(entry.len, 0);
        read_exact_at(&*entry.file, entry.position, &mut buffer).map_err(failed)?;
        // An entry that no longer decodes is skipped, like those that `list_entries` found damaged.
        let Some(entry_extents) = extents(&buffer) else { continue };
        for (place, extent) in entry_extents {
            if !scope.includes(place.id) {
                continue;
            }
            let target = targets.entry(place.id).or_insert_with(|| ReplayTarget::find(fs, data, place.id));
            let Some(target) = target else { continue };
            applied_bytes += target.apply(fs, space, &place, extent).map_err(|error| target.write_error(&error))?;
        }
    }

    if applied_bytes > 0 {
        tracing::info!(partitions = targets.len(), bytes = applied_bytes, "write-ahead log applied");
    }

    let mut files = Vec::new();
    for target in targets.into_values().flatten() {
        files.extend(target.segments.into_values().flatten());
    }
    Ok(files)
}

/// The intact entries of all files in the log's folder, oldest first.
fn list_entries(fs: &dyn FileSystem, folder: &Path) -> io::Result<Vec<FoundEntry>> {
    let names = match fs.read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        names => names?,
    };

    let mut entries = Vec::new();
    for name in &names {
        // The random log id tells a file's current entries from those of earlier starts. Unused files have none in their name.
        let Some(log_id) = log_id_of(name) else { continue };
        let file = fs.open(&folder.join(name))?;
        entries.extend(find_entries(&file, log_id)?);
    }
    entries.sort_unstable_by_key(|entry| entry.sequence);
    Ok(entries)
}

/// The intact entries of one file. Files are reused, so older entries may follow the newest one.
fn find_entries(file: &Arc<dyn DataFile>, log_id: u64) -> io::Result<Vec<FoundEntry>> {
    let mut entries = Vec::new();
    let size = file.size()?;
    let mut position = 0;
    let mut buffer = vec![0; DIRECT_BLOCK_LEN];
    while position + DIRECT_BLOCK_LEN as u64 <= size {
        match read_intact_entry(&**file, size, position, log_id, &mut buffer)? {
            Some(EntryHeader { sequence, len, .. }) => {
                entries.push(FoundEntry { sequence, file: Arc::clone(file), position, len });
                position += len.next_multiple_of(DIRECT_BLOCK_LEN) as u64;
            }
            // Entries start at block boundaries, so the search goes on at the next block.
            None => position += DIRECT_BLOCK_LEN as u64,
        }
    }
    Ok(entries)
}

/// Reads the entry at `position` into `buffer`, and returns its header. Returns `None` if no intact entry of the log
/// `log_id` starts there.
fn read_intact_entry(
    file: &dyn DataFile,
    file_size: u64,
    position: u64,
    log_id: u64,
    buffer: &mut Vec<u8>,
) -> io::Result<Option<EntryHeader>> {
    buffer.resize(DIRECT_BLOCK_LEN, 0);
    read_exact_at(file, position, buffer)?;
    let Some(header) = EntryHeader::parse(buffer) else { return Ok(None) };
    if header.log_id != log_id || header.len > MAX_ENTRY_BYTES || position + header.len as u64 > file_size {
        return Ok(None);
    }

    buffer.resize(header.len, 0);
    read_exact_at(file, position, buffer)?;
    let is_intact = extents(buffer).is_some();
    Ok(is_intact.then_some(header))
}

impl ReplayTarget {
    /// Reads a partition's checkpoint from its `state` file. Returns `None` if the partition was deleted.
    fn find(fs: &dyn FileSystem, data: &Path, id: PartitionId) -> Option<Self> {
        let folder = data.join(PARTITIONS_FOLDER).join(folder_name(id));
        let names = fs.read_dir(&folder).ok()?;
        let checkpoint = read_state(fs, &folder).map(|state| state.checkpoint).unwrap_or_else(|_| {
            // Without a readable `state` file, only the last segment is replayed. Compaction may have rewritten earlier
            // ones, so that the positions of their extents no longer apply.
            let base_offset = names.iter().filter_map(|name| base_of(name, LOG_EXTENSION)).max().unwrap_or(0);
            LogPosition { offset: base_offset, base_offset, position: 0 }
        });
        Some(Self { folder, checkpoint, segments: HashMap::new() })
    }

    fn write_error(&self, error: &io::Error) -> StoreError {
        let advice = if is_out_of_space(error) { "; free some space on the volume" } else { "" };
        unknown(format_args!(
            "writing records from the write-ahead log to {}: {error}; they are kept there until the next start{advice}",
            self.folder.display()
        ))
    }

    /// Writes the bytes of one extent to their segment file, and returns the number of written bytes.
    fn apply(
        &mut self,
        fs: &dyn FileSystem,
        space: &VolumeSpace,
        place: &ExtentPlace,
        bytes: &[u8],
    ) -> io::Result<usize> {
        let end_position = place.position.saturating_add(place.len as u64);
        let is_before_checkpoint = if place.base_offset == self.checkpoint.base_offset {
            end_position <= self.checkpoint.position
        } else {
            place.base_offset < self.checkpoint.base_offset
        };
        if is_before_checkpoint {
            return Ok(0);
        }

        let Some(file) = self.open_segment(fs, place.base_offset)? else { return Ok(0) };
        // A file that ends before the extent's position was restored from an older backup. Writing would leave a hole
        // in it.
        if file.size()? < place.position {
            return Ok(0);
        }
        space.write(WritePurpose::Essential, bytes.len() as u64, || file.write_bytes_at(place.position, bytes))?;
        Ok(bytes.len())
    }

    /// Returns the file of the segment at `base_offset`, and keeps it open. Returns `None` if the segment was deleted.
    fn open_segment(&mut self, fs: &dyn FileSystem, base_offset: Offset) -> io::Result<Option<&dyn DataFile>> {
        let file = match self.segments.entry(base_offset) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => match fs.open(&file_path(&self.folder, base_offset, LOG_EXTENSION)) {
                Ok(file) => entry.insert(Some(file)),
                // A crash cannot have lost the file, because its name is durable before the log gets its bytes.
                Err(error) if error.kind() == io::ErrorKind::NotFound => entry.insert(None),
                Err(error) => return Err(error),
            },
        };
        Ok(file.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use lockgate_log::store::conformance::new_id;

    use super::*;
    use crate::fs::RealFs;
    use crate::tests::temp;

    #[test]
    fn extent_at_the_largest_position_is_skipped() {
        let folder = temp();
        std::fs::write(file_path(folder.path(), 0, LOG_EXTENSION), b"").expect("written");
        let mut target =
            ReplayTarget { folder: folder.path().into(), checkpoint: LogPosition::default(), segments: HashMap::new() };
        let volume = RealFs.lock_volume(folder.path()).expect("locked");
        let space = VolumeSpace::new(Arc::new(RealFs), volume, folder.path(), 0);
        let place = ExtentPlace { id: new_id(), base_offset: 0, position: u64::MAX, len: 4 };
        assert_eq!(target.apply(&RealFs, &space, &place, b"data").expect("skipped"), 0);
    }
}
