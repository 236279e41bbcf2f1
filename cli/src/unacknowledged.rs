//! Finds out why records are not acknowledged while the producer retries, as when the broker's disk is full.

use std::pin::pin;
use std::time::Duration;

use lockgate_client::Admin;
use tokio::time::timeout;

/// A healthy broker acknowledges a record in far less time.
const NOTICE_DELAY: Duration = Duration::from_secs(3);
/// Limits the wait for the status of a broker that hangs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct DeliveryWatch<'a> {
    admin: &'a Admin,
    notice_delay: Duration,
    last_printed_reason: Option<String>,
}

impl<'a> DeliveryWatch<'a> {
    /// `linger` is the time for which the producer holds records back on purpose.
    pub(super) fn new(admin: &'a Admin, linger: Duration) -> Self {
        Self { admin, notice_delay: linger + NOTICE_DELAY, last_printed_reason: None }
    }

    /// Awaits a record's delivery, and says why if that takes long.
    pub(super) async fn wait<T>(&mut self, delivery: impl Future<Output = T>) -> T {
        let mut delivery = pin!(delivery);
        loop {
            if let Ok(result) = timeout(self.notice_delay, &mut delivery).await {
                return result;
            }

            let reason = self.reason().await;
            if self.last_printed_reason.as_ref() != Some(&reason) {
                eprintln!("lockgate: records are not acknowledged, and are retried for up to 120 s: {reason}");
                self.last_printed_reason = Some(reason);
            }
        }
    }

    async fn reason(&self) -> String {
        let brokers = match timeout(STATUS_TIMEOUT, self.admin.cluster_status()).await {
            Ok(Ok(status)) => status.brokers,
            Ok(Err(error)) if error.is_transient() => return error.to_string(),
            // The user may lack the right to see the status.
            Ok(Err(_)) | Err(_) => Vec::new(),
        };

        let mut problems = Vec::new();
        for broker in &brokers {
            problems.extend(broker.problems.iter().map(|problem| format!("broker {}: {}", broker.id, problem.message)));
        }
        if problems.is_empty() {
            return "a full disk, a failover or a quota can cause that; an administrator can run `lockgate cluster status`"
                .to_owned();
        }
        problems.join("; ")
    }
}
