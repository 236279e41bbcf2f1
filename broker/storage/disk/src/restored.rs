//! Lets a partition that was put back from a backup skip offsets, so that no new record gets the offset of a lost one.
//!
//! The sign of a restore is the folder `damaged-<partition>` in the data folder, to which the operator has moved the
//! partition's files. It is renamed when the gap is stored. After a crash in between, the gap only gets wider.

use std::io;
use std::path::{Path, PathBuf};

use lockgate_extensions::SKIPPED_OFFSETS;
use lockgate_log::store::{Offset, PartitionId, PartitionOptions, StoreError};

use super::recovery::{FileTrust, recover};
use super::segment::{LOG_EXTENSION, base_of};
use super::space::WritePurpose;
use super::{StoreContext, folder_name, missing, unknown};

/// The former files of a restored partition.
pub(super) struct ReplacedFolder {
    path: PathBuf,
    /// The first offset of its newest segment. It is beyond the backup's end if the partition has skipped offsets since.
    last_base: Offset,
}

impl ReplacedFolder {
    pub(super) fn find(shared: &StoreContext, id: PartitionId) -> Result<Option<Self>, StoreError> {
        let path = shared.data.join(format!("damaged-{}", folder_name(id)));
        match shared.fs.read_dir(&path) {
            Ok(names) => {
                let last_base = names.iter().filter_map(|name| base_of(name, LOG_EXTENSION)).max().unwrap_or(0);
                Ok(Some(Self { path, last_base }))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(unknown(format_args!("{}: {error}", path.display()))),
        }
    }

    /// Appends the gap to the partition in `folder`, which is not open.
    pub(super) fn skip_lost_offsets(
        self,
        shared: &StoreContext,
        folder: &Path,
        options: &PartitionOptions,
    ) -> Result<(), StoreError> {
        let fs = &*shared.fs;
        let now_ms = shared.clock.now_ms();

        // No group reads the broker's own topics, and a mirror copies the lost records again.
        if !options.internal && !options.mirrored {
            let end = recover(shared, folder, FileTrust::Unsynced, options.may_be_compacted)?.log.end;
            // The offsets within one segment are limited, so a wider gap has several.
            let mut gaps = Vec::new();
            let mut start = end;
            while start < end.max(self.last_base).saturating_add(SKIPPED_OFFSETS) {
                let next = start.saturating_add(SKIPPED_OFFSETS);
                gaps.push(start..next);
                start = next;
            }
            missing::fill(shared, folder, &gaps)?;
            tracing::info!(folder = %folder.display(), from = end, until = start, "offsets skipped after a restore");
        }

        let failed = |error: io::Error| unknown(format_args!("renaming {}: {error}", self.path.display()));
        let new_path = self.path.with_added_extension(now_ms.to_string());
        shared.space.write(WritePurpose::Essential, 0, || fs.rename(&self.path, &new_path)).map_err(failed)?;
        fs.sync_dir(&shared.data).map_err(failed)
    }
}
