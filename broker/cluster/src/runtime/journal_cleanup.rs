//! Frees the copies of journals that no shard needs, and of which no owner will say so.

use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::Catalog;
use tokio::time::{Instant, sleep};

use super::driver::DriverHandle;
use crate::rpc::JournalKeeper;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FAILED_BROKER_LEAVES_VIEW_AFTER: Duration = Duration::from_secs(12);

/// Never returns.
pub(super) async fn clean_up_journals(keeper: Arc<JournalKeeper>, handle: DriverHandle, catalog: Arc<Catalog>) {
    remove_earlier_logs(&keeper, &handle, &catalog).await;
    loop {
        sleep(FAILED_BROKER_LEAVES_VIEW_AFTER).await;
        if handle.has_catalog_lease() {
            keeper.drop_flushed_tails(&handle.view(), Instant::now());
        }
    }
}

/// Returns when the files of this broker's earlier processes are removed.
async fn remove_earlier_logs(keeper: &Arc<JournalKeeper>, handle: &DriverHandle, catalog: &Catalog) {
    let mut served_since = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        if !are_all_shards_served(handle, catalog) {
            served_since = Instant::now();
        }

        let served_for = served_since.elapsed();
        if served_for >= FAILED_BROKER_LEAVES_VIEW_AFTER {
            let keeper = keeper.clone();
            let removal = tokio::task::spawn_blocking(move || keeper.remove_inheritance(served_for));
            if removal.await.unwrap_or(true) {
                return;
            }
        }
    }
}

fn are_all_shards_served(handle: &DriverHandle, catalog: &Catalog) -> bool {
    let view = handle.view();
    let data_shards = catalog.image().data_shards;
    // Without a lease from the controller, the view may be outdated.
    handle.has_catalog_lease() && data_shards > 0 && (1..=data_shards).all(|shard| view.shards.contains_key(&shard))
}
