//! Records that a shard is opened although its journal members were given up.
//!
//! The catalog gets the loss before the shard gives up its list of members, so that no failure can hide it. While an upgrade
//! keeps the way back, the catalog must not have it. This broker then reports the loss itself, and stores it later.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lockgate_common::clock::Clock;
use lockgate_extensions::JournalLoss;
use lockgate_log::store::StoreError;
use lockgate_services::cluster::ClusterServices;
use lockgate_store_bucket::AcceptedLoss;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::driver::DriverHandle;

/// Pause between two attempts to store a loss.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct JournalLosses {
    pub(super) clock: Arc<dyn Clock>,
    /// The driver needs the reader of journals, so it and the catalog are connected afterwards.
    cluster: OnceLock<(DriverHandle, ClusterServices)>,
    unstored: Mutex<Vec<JournalLoss>>,
    added: Notify,
}

impl JournalLosses {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, cluster: OnceLock::new(), unstored: Mutex::default(), added: Notify::new() })
    }

    pub(super) fn connect(&self, handle: DriverHandle, cluster: ClusterServices) {
        _ = self.cluster.set((handle, cluster));
    }

    /// The losses that only this broker knows.
    pub(super) fn unstored(&self) -> Vec<JournalLoss> {
        self.unstored.lock().clone()
    }

    /// Records a loss. After an error the shard must not be opened.
    pub(super) async fn record(&self, loss: JournalLoss) -> Result<AcceptedLoss, StoreError> {
        let failure = |reason: String| StoreError::Unknown(format!("the loss cannot be recorded: {reason}").into());
        let (handle, cluster) = self.cluster.get().ok_or_else(|| failure("the broker is starting".to_owned()))?;
        handle.wait_for_current_catalog().await;

        let is_stored = cluster.store_journal_loss(&loss).await.map_err(|error| failure(error.to_string()))?;
        if !is_stored {
            let mut unstored = self.unstored.lock();
            unstored.retain(|other| other.shard != loss.shard || other.epoch != loss.epoch);
            unstored.push(loss);
            self.added.notify_one();
        }

        let image = cluster.catalog.image();
        let mirrored_topics = image.topics.values().filter(|topic| topic.active_mirror().is_some());
        Ok(AcceptedLoss { mirrored_topics: mirrored_topics.map(|topic| topic.id).collect() })
    }

    /// Stores the losses that only this broker knows, as soon as the catalog may have them. Never returns.
    pub(super) async fn store_later(self: Arc<Self>) {
        loop {
            let losses = self.unstored();
            if losses.is_empty() {
                self.added.notified().await;
            }

            for loss in losses {
                if let Some((_, cluster)) = self.cluster.get()
                    && matches!(cluster.store_journal_loss(&loss).await, Ok(true))
                {
                    self.unstored.lock().retain(|other| *other != loss);
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
