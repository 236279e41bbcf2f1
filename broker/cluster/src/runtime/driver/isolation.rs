//! Tells the operator why this broker has no contact with a controller that is alive.

use std::sync::Arc;
use std::time::Duration;

use lockgate_cluster_state::Address;
use tokio::time::Instant;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Isolation {
    /// `None` while the broker is not isolated.
    pub(super) reason: Option<Arc<str>>,
    warned_at: Option<Instant>,
}

impl Isolation {
    /// Works out the reason for the isolation, and logs it at most once in [`WARNING_INTERVAL`].
    pub(super) fn update(
        &mut self,
        own_address: &Address,
        controller: &Address,
        last_delivery: Option<Result<(), Arc<str>>>,
    ) {
        let reason = match last_delivery {
            _ if own_address == controller => {
                format!(
                    "the controller also advertises {own_address}; give each broker its own address in `cluster.advertised`"
                )
            }
            // Messages reach the controller, so it is the controller's answers that get lost.
            Some(Ok(())) => format!(
                "the controller at {controller} cannot reach this broker at {own_address}; open this port for the other \
                 brokers, and check this broker's `cluster.advertised`"
            ),
            Some(Err(cause)) => format!(
                "this broker at {own_address} cannot reach the controller at {controller} ({cause}); open that port for \
                 this broker, and check the controller's `cluster.advertised`"
            ),
            None => return,
        };

        if self.warned_at.is_none_or(|warned_at| warned_at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            tracing::warn!(reason, "broker stays out of the cluster");
        }
        self.reason = Some(reason.into());
    }
}
