//! Opens one of SlateDB's files, which may be damaged.

use std::sync::Arc;

use lockgate_log::store::StoreError;
use slatedb::db_cache::SplitCache;
use slatedb::{SstFile, SstIndex, SstReader};

use super::super::cold::cache::ClockCache;
use super::super::unknown;
use super::snapshot::{Snapshot, StoredFile, decoded};
use super::window::WindowStore;

/// A cache size above that of any index (bytes). Each file has a cache that holds only its own index.
const INDEX_CACHE_BYTES: usize = 1 << 30;

pub(crate) struct OpenedFile {
    /// The file and its index, if its blocks can be found.
    pub content: Option<(SstFile, SstIndex)>,
    pub is_damaged: bool,
}

/// Opens a file, and checks its footer, filter, index and statistics. The manifest repeats what the footer says, so a
/// file with an unreadable footer can still be opened.
pub(crate) async fn open_file(shard: &Snapshot, file: &StoredFile) -> Result<OpenedFile, StoreError> {
    // SlateDB asks for each block separately. This store reads ahead to save requests.
    let store = WindowStore::new(&shard.bucket.store, &file.meta);
    let cache = SplitCache::new().with_meta_cache(Some(Arc::new(ClockCache::new(INDEX_CACHE_BYTES))));
    let reader = SstReader::new(shard.path.clone(), store.clone(), Some(Arc::new(cache.build())), None);

    let opened_by_footer = decoded(reader.open(file.id.value())).await?;
    let has_intact_footer = match &opened_by_footer {
        Some(sst) => file.handle.as_ref().is_none_or(|in_manifest| in_manifest.info == *sst.info()),
        None => false,
    };
    let readable_sst = match (opened_by_footer, &file.handle) {
        (Some(sst), _) => Some(sst),
        (None, Some(handle_in_manifest)) => reader.open_with_handle(handle_in_manifest.clone()).ok(),
        (None, None) => None,
    };
    let Some(sst) = readable_sst else {
        return Ok(OpenedFile { content: None, is_damaged: true });
    };

    let info = sst.info();
    let filter = store.read(info.filter_offset..info.filter_offset + info.filter_len).await.map_err(unknown)?;
    let index = decoded(sst.index()).await?;
    let is_intact = has_intact_footer
        && index.is_some()
        && filter.is_none_or(|filter| ends_with_crc(&filter))
        && decoded(sst.stats()).await?.is_some();
    Ok(OpenedFile { content: index.map(|index| (sst, index)), is_damaged: !is_intact })
}

/// Whether the last four bytes are the CRC-32 of the bytes before them.
pub(crate) fn ends_with_crc(bytes: &[u8]) -> bool {
    let Some((data, stored_crc)) = bytes.split_last_chunk() else { return false };
    let mut crc = flate2::Crc::new();
    crc.update(data);
    crc.sum() == u32::from_be_bytes(*stored_crc)
}
