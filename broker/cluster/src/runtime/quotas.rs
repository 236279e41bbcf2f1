//! Quotas apply to the whole cluster: each broker reports its usage to the controller, which assigns it a share of
//! each quota.

use std::sync::Arc;
use std::time::Duration;

use lockgate_auth::quota::{ClientQuotas, QuotaDivider, QuotaShare, QuotaUsage};
use lockgate_cluster_state::Incarnation;
use lockgate_common::clock::Clock;
use lockgate_common::ticks::sleep_about;
use tokio_util::sync::CancellationToken;

use super::catalog_follower::other_controller;
use crate::rpc::PeerMesh;
use crate::runtime::driver::DriverHandle;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct SharedQuotas {
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) quotas: Arc<ClientQuotas>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) incarnation: Incarnation,
    pub(super) divider: QuotaDivider,
}

impl SharedQuotas {
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep_about(REPORT_INTERVAL)).await.is_some() {
            let broker_count = self.handle.view().brokers.len();
            self.quotas.set_broker_count(u32::try_from(broker_count).unwrap_or(u32::MAX));
            let usages = self.quotas.take_usages();
            if broker_count > 1 && !usages.is_empty() {
                stop.run_until_cancelled(self.report(usages)).await;
            }
        }
    }

    /// Reports the usage to the controller, and applies the shares in its response. Without a response, the broker keeps
    /// its last shares for a while, and then falls back to equal shares.
    async fn report(&self, usages: Vec<QuotaUsage>) {
        let controller_address = other_controller(&self.handle.status().borrow());
        let shares = match controller_address {
            // This broker is the controller itself, or knows of none.
            None => self.divide(self.incarnation, &usages),
            Some(address) => match self.mesh.share_quotas(&address, self.incarnation, &usages).await {
                Ok(shares) => shares,
                Err(error) => {
                    tracing::debug!(%error, "quota shares not received from the controller");
                    return;
                }
            },
        };
        self.quotas.apply_shares(&shares);
    }

    /// As the controller, returns the share of each quota that `broker` may use. On other brokers the list is empty.
    pub(super) fn divide(&self, broker: Incarnation, usages: &[QuotaUsage]) -> Vec<QuotaShare> {
        match self.handle.status().borrow().controller_epoch {
            Some(_) => self.divider.divide(broker.0, usages, self.clock.now_ms()),
            None => Vec::new(),
        }
    }
}
