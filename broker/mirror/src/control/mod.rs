//! Requests about mirrors, and the work of the controller that carries them out.
//!
//! A request only changes the catalog. The controller then takes each topic through these states, so a crash loses no step:
//!
//! ```text
//! Mirroring ──promote──▶ Promoting ◀──▶ Sealed ──▶ Ended (promoted)       `promote`, with the source
//!     any ──failover, delete──────────▶ Sealed ──▶ Ended (failed over)    `failover`, without it
//! ```

mod contact;
mod failover;
mod limits;
mod logins;
mod peers;
mod problems;
mod promote;
mod requests;
mod rights;
mod status;
mod supervisor;
#[cfg(test)]
mod tests;
mod transitions;
mod validate;

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::mirrors::TopicMirrorState;
use lockgate_catalog::{CatalogError, CatalogImage, CatalogRecord, ChangeError};
use lockgate_extensions::{MirrorRequest, MirrorStatus};
use lockgate_services::Services;
use lockgate_services::control::ControlError;
use lockgate_services::mirrors::MirrorService;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use self::peers::{EndKind, copied_groups, local_ends, remove_copied_offsets, store_offsets};
pub(crate) use self::problems::{TopicScope, diverged_message, stored as stored_problems};
use self::status::MirrorReport;
pub(crate) use self::transitions::PROMOTION_SEALED;
use crate::fetch::Fetchers;

/// The mirrors of a broker. It answers requests from [`Self::start`] until the broker stops.
#[derive(Default)]
pub struct Mirrors {
    /// The reference is weak, because the services refer to this struct.
    control: OnceLock<Weak<Control>>,
}

struct Control {
    services: Arc<Services>,
    fetchers: Arc<Fetchers>,
    /// The warnings and errors from the last comparison of each mirror with its source, by its id. Only the controller has any.
    reports: Mutex<HashMap<Uuid, MirrorReport>>,
}

impl Mirrors {
    /// Returns the background task, which ends after `stop`.
    pub fn start(&self, services: Arc<Services>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let fetchers = Fetchers::new(services.clone());
        let control = Arc::new(Control { services, fetchers, reports: Mutex::default() });
        self.control.get_or_init(|| Arc::downgrade(&control));

        Box::pin(async move {
            let fetch_records = control.fetchers.clone().run(stop.clone());
            let supervise = async {
                tokio::join!(
                    supervisor::run(&control),
                    failover::run(&control.services),
                    logins::run(&control.services)
                )
            };
            tokio::join!(fetch_records, stop.run_until_cancelled(supervise));
        })
    }

    fn control(&self) -> Result<Arc<Control>, ControlError> {
        self.control
            .get()
            .and_then(Weak::upgrade)
            .ok_or_else(|| refusal(ResponseError::BrokerNotAvailable, "the broker is starting or stopping; try again"))
    }
}

impl MirrorService for Mirrors {
    fn respond<'a>(
        &'a self,
        access: &'a Access,
        request: MirrorRequest,
    ) -> BoxFuture<'a, Result<Vec<MirrorStatus>, ControlError>> {
        Box::pin(async move {
            let control = self.control()?;
            let access = access.clone();
            let running_changes = control.services.admin.running_changes.clone();

            // The request gets its own task, so that a change is finished and audited even if its client disconnects.
            let task = running_changes.spawn(async move { requests::respond(&control, &access, request).await });
            match task.await {
                Ok(response) => response,
                Err(_) => Err(refusal(ResponseError::UnknownServerError, "outcome unknown; check before retrying")),
            }
        })
    }

    fn answer_query(&self, query: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let control = self.control().map_err(|error| error.reason)?;
            peers::answer(&control, &query).await
        })
    }
}

fn refusal(code: ResponseError, reason: impl Into<String>) -> ControlError {
    ControlError { code, reason: reason.into() }
}

/// Stops a topic that is being mirrored. It keeps its records, and refuses producers until a failover.
pub(crate) async fn stop_topic(services: &Services, topic: Uuid, reason: String) -> Result<(), CatalogError> {
    store(services, |image| {
        if let Some(topic) = image.topic_by_id(topic)
            && let Some(origin) = topic.active_mirror()
            && origin.state.is_mirrored()
        {
            let stopped = topic.with_mirror_state(TopicMirrorState::Stopped { reason: reason.clone() });
            vec![CatalogRecord::Topic(stopped)]
        } else {
            Vec::new()
        }
    })
    .await?;
    Ok(())
}

/// Stores the records that `decide` returns for the newest image. Returns whether there were any. A step that is
/// outdated has none.
async fn store(
    services: &Services,
    decide: impl Fn(&CatalogImage) -> Vec<CatalogRecord> + Send + Sync,
) -> Result<bool, CatalogError> {
    let result = try_store(services, |image| Ok::<_, Infallible>(decide(image))).await;
    result.map_err(|ChangeError::Catalog(error)| error)
}

/// Works like [`store`], but `decide` may refuse the change.
async fn try_store<E: Send>(
    services: &Services,
    decide: impl Fn(&CatalogImage) -> Result<Vec<CatalogRecord>, E> + Send + Sync,
) -> Result<bool, ChangeError<E>> {
    let stored_records = services
        .mirrored_topics()
        .change(|image| {
            let records = decide(image)?;
            // The first list is stored, and the second is returned here for the log.
            Ok((records.clone(), records))
        })
        .await?;

    for record in &stored_records {
        log_record(record);
    }
    Ok(!stored_records.is_empty())
}

/// Logs the states that need attention, and the final ones.
fn log_record(record: &CatalogRecord) {
    let CatalogRecord::Topic(topic) = record else { return };
    let Some(origin) = &topic.mirror else { return };
    let mirror = origin.mirror_name.as_str();
    let topic = topic.name.as_str();

    match &origin.state {
        TopicMirrorState::Stopped { reason } => tracing::error!(mirror, topic, %reason, "mirrored topic stopped"),
        TopicMirrorState::Ended { outcome, ends, .. } => {
            let state = status::final_state(*outcome).name();
            tracing::info!(mirror, topic, state, ?ends, "mirrored topic became writable");
        }
        _ => {}
    }
}
