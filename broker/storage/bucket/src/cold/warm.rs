//! Loads the filters of a segment prefix into the cache, in parallel. A scan would load only four at a time, which
//! takes 25 round trips for 100 files.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use slatedb::manifest::{Segment, SsTableId, SsTableView};
use slatedb::{CacheTarget, Db, DbCacheManagerOps};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::super::keys::{RetentionClass, SegmentPrefix};

/// After this time the cache may have evicted the filters.
const WARM_INTERVAL: Duration = Duration::from_secs(60);
/// Files with such an index are small, so one scan needs many of them.
const MAX_PRELOADED_INDEX_BYTES: u64 = 64 << 10;
const PARALLEL_LOADS: usize = 256;

/// The prefixes of a shard that were read recently.
#[derive(Default)]
pub(super) struct WarmedPrefixes(Mutex<HashMap<SegmentPrefix, Warming>>);

struct Warming {
    started: Instant,
    /// Set when the filters are loaded. Concurrent scans wait for the same cell.
    done: Arc<OnceCell<()>>,
}

impl WarmedPrefixes {
    /// Loads the prefix's filters at most once per [`WARM_INTERVAL`], and waits until they are loaded.
    pub(super) async fn warm(&self, db: &Db, prefix: SegmentPrefix) {
        let done = {
            let mut prefixes = self.0.lock();
            let now = Instant::now();
            prefixes.retain(|_, warming| now < warming.started + WARM_INTERVAL);
            prefixes.entry(prefix).or_insert_with(|| Warming { started: now, done: Arc::default() }).done.clone()
        };
        done.get_or_init(|| warm_prefix(db, prefix)).await;
    }
}

/// Loads the filters for the scans of headers and state that open a shard.
pub(crate) async fn warm_headers(db: &Db) {
    warm_prefix(db, SegmentPrefix { class: RetentionClass::META, time_span: 0 }).await;
}

/// Loads the filters of one prefix. Errors are ignored: the scan that needs the file reports them.
async fn warm_prefix(db: &Db, prefix: SegmentPrefix) {
    let manifest = db.manifest();
    let segment = manifest.segments().iter().find(|segment| SegmentPrefix::parse(segment.prefix()) == Some(prefix));
    let Some(segment) = segment else { return };

    let mut loads = Vec::new();
    for file in files(segment) {
        if file.sst.info.filter_len > 0 {
            loads.push(load_into_cache(db, file.sst.id, CacheTarget::Filters));
        }
        if file.sst.info.index_len <= MAX_PRELOADED_INDEX_BYTES {
            loads.push(load_into_cache(db, file.sst.id, CacheTarget::Index));
        }
    }
    stream::iter(loads).buffer_unordered(PARALLEL_LOADS).collect::<()>().await;
}

async fn load_into_cache(db: &Db, file: SsTableId, target: CacheTarget) {
    _ = db.warm_sst(file, &[target]).await;
}

fn files(segment: &Segment) -> Vec<&SsTableView> {
    segment.l0().iter().chain(segment.compacted().iter().flat_map(|run| run.sst_views())).collect()
}
