//! Waits until new machines accept a login.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::FleetError;
use crate::host::{HostError, HostResult};
use crate::progress::Step;
use crate::run::{Member, Run};

const CONNECT_INTERVAL: Duration = Duration::from_secs(2);

impl Run<'_> {
    pub(crate) async fn wait_until_reachable(&self, limit: Duration) -> Result<(), FleetError> {
        let deadline = Instant::now() + limit;
        self.call_each(self.members.values(), |member| self.connect_until(member, deadline)).await.or_refused()?;
        Ok(())
    }

    async fn connect_until(&self, member: &Member, deadline: Instant) -> HostResult {
        self.report(member, Step::Connecting);
        loop {
            match member.host.connect().await {
                Ok(()) => return Ok(()),
                Err(HostError::Unreachable { is_transient: true, .. })
                    if Instant::now() + CONNECT_INTERVAL < deadline =>
                {
                    sleep(CONNECT_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}
