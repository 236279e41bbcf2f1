//! Keeps this broker's copy of the catalog up to date, and proposes changes to the controller.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use lockgate_catalog::Catalog;
use lockgate_catalog::replication::{CatalogProposal, ControllerClient, ProposeError};
use lockgate_cluster_state::{Address, Event};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::rpc::PeerMesh;
use crate::runtime::driver::{DriverHandle, DriverStatus};

/// Pause before the catalog is requested again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A broker that names this as its known version gets the whole catalog.
const NO_CATALOG_VERSION: u64 = 0;

/// Applies the controller's catalog updates on a broker that is not the controller.
pub(super) struct CatalogFollower {
    pub(super) handle: DriverHandle,
    pub(super) catalog: Arc<Catalog>,
    pub(super) mesh: Arc<PeerMesh>,
}

/// Address of the controller, if it is known and another broker.
pub(super) fn other_controller(status: &DriverStatus) -> Option<Address> {
    let is_controller = status.controller_epoch.is_some();
    if is_controller {
        return None;
    }
    status.controller.as_ref().map(|controller| controller.address.clone())
}

/// Waits until another broker is the controller, and returns its address. Returns `None` if the status channel is
/// closed.
async fn wait_for_other_controller(status: &mut watch::Receiver<DriverStatus>) -> Option<Address> {
    let current_status = status.wait_for(|status| other_controller(status).is_some()).await.ok()?;
    other_controller(&current_status)
}

/// Waits until the broker at `address` is no longer the controller.
async fn wait_for_controller_change(mut status: watch::Receiver<DriverStatus>, address: &Address) {
    let _ = status.wait_for(|status| other_controller(status).as_ref() != Some(address)).await;
}

impl CatalogFollower {
    pub(super) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.report_versions() => {}
            () = self.follow() => {}
        }
    }

    /// Reports each applied version to the state machine: the controller acknowledges a change when all brokers have
    /// it. The format and the number of shards are reported too, in case this broker becomes controller.
    async fn report_versions(&self) {
        let mut versions = self.catalog.watch();
        loop {
            let version = *versions.borrow_and_update();
            if self.catalog.is_usable() {
                let image = self.catalog.image();
                self.handle.send_event(Event::FormatStored(image.format));
                self.handle.send_event(Event::DataShards { count: image.data_shards });
                self.handle.send_event(Event::CatalogApplied { version });
            }
            if versions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Streams the updates of whichever other broker is the controller, and reconnects after a change or a failure.
    async fn follow(&self) {
        let mut status = self.handle.status();
        while let Some(address) = wait_for_other_controller(&mut status).await {
            tokio::select! {
                () = self.apply_updates(&address) => {}
                () = wait_for_controller_change(status.clone(), &address) => {}
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Applies updates until the stream ends or fails.
    async fn apply_updates(&self, address: &Address) {
        let known_version = if self.catalog.is_usable() { *self.catalog.watch().borrow() } else { NO_CATALOG_VERSION };
        let mut updates = self.mesh.watch_catalog(address, known_version);
        while let Some(result) = updates.next().await {
            let update = match result {
                Ok(update) => update,
                Err(error) => {
                    tracing::debug!(%error, "catalog stream ended");
                    return;
                }
            };
            if let Err(error) = self.catalog.apply(update) {
                tracing::warn!(%error, "catalog update not applied: the whole catalog is read again");
                return;
            }
        }
    }
}

/// Sends proposals to the current controller.
pub(super) struct ControllerProposals {
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
}

impl ControllerClient for ControllerProposals {
    fn propose(&self, proposal: CatalogProposal) -> BoxFuture<'_, Result<u64, ProposeError>> {
        let controller = other_controller(&self.handle.status().borrow());
        async move {
            match controller {
                Some(address) => self.mesh.propose(&address, proposal).await,
                None => Err(ProposeError::NoController("no controller is known".to_owned())),
            }
        }
        .boxed()
    }
}
