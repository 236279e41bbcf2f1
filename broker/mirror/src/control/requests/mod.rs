//! Carries out a [`MirrorRequest`], and writes its audit entry. In a promotion or failover, an empty list of topics means the
//! whole mirror.
//!
//! A request is checked, and then stores records in the catalog. The controller does the rest. The catalog may change during the
//! checks, so the records are computed in a closure that gets the newest image.

mod lifecycle;
mod promotion;
mod recopy;

use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::Mirror;
use lockgate_extensions::{MirrorRequest, MirrorState, MirrorStatus};
use lockgate_services::control::ControlError;
use tokio::time::timeout;
use uuid::Uuid;

use super::transitions::{self, Decision};
use super::validate::invalid;
use super::{Control, contact, limits, logins, peers, refusal, status, try_store};
use crate::source::printable;

pub(super) async fn respond(
    control: &Control,
    access: &Access,
    request: MirrorRequest,
) -> Result<Vec<MirrorStatus>, ControlError> {
    let caller = Caller { control, access };
    let now_ms = control.services.clock.now_ms();

    match request {
        MirrorRequest::List => Ok(caller.list().await),
        MirrorRequest::Origins => Ok(status::origins(&caller.image(), access, now_ms)),
        MirrorRequest::Create { name, spec, secrets, dry_run, own_login, no_groups } => {
            let no_groups = no_groups && spec.groups.is_empty();
            let id = Uuid::new_v4();
            let mirror = Mirror { id, name, created_ms: now_ms, spec: *spec, secrets, no_groups, ..Mirror::default() };
            Ok(vec![caller.create(mirror, dry_run, own_login).await?])
        }
        MirrorRequest::Delete { name } => {
            let warnings = caller.delete(&name).await?;
            if warnings.is_empty() {
                return Ok(Vec::new());
            }
            Ok(vec![MirrorStatus { name, warnings, ..MirrorStatus::default() }])
        }
        MirrorRequest::DeleteOwnLogin => {
            let resource = access.session().principal.to_string();
            caller.store("delete mirror login", resource, |image| logins::deletion_records(image, access)).await?;
            Ok(Vec::new())
        }
        MirrorRequest::Status { name } => caller.status_response(&name).await,
        MirrorRequest::Update { name, spec, secrets, own_login, no_groups } => {
            let warning = caller.update(&name, &spec, &secrets, own_login, no_groups).await?;
            let mut statuses = caller.status_response(&name).await?;
            for status in &mut statuses {
                status.warnings.extend(warning.clone());
            }
            Ok(statuses)
        }
        MirrorRequest::Pause { name } => {
            caller.pause(&name, now_ms).await?;
            caller.status_response(&name).await
        }
        MirrorRequest::Resume { name } => {
            caller.resume(&name, now_ms).await?;
            caller.status_response(&name).await
        }
        MirrorRequest::Promote { name, topics, dry_run: true, .. } => {
            Ok(vec![caller.check_promotion(&name, &topics).await?])
        }
        MirrorRequest::Promote { name, topics, force, .. } => {
            caller.promote(&name, &topics, force).await?;
            caller.status_response(&name).await
        }
        MirrorRequest::Recopy { name, topic } => {
            caller.recopy(&name, &topic).await?;
            caller.status_response(&name).await
        }
        MirrorRequest::Failover { name, topics } => {
            caller.fail_over(&name, &topics).await?;
            caller.status_response(&name).await
        }
    }
}

fn find<'a>(image: &'a CatalogImage, name: &str) -> Result<&'a Arc<Mirror>, ControlError> {
    image
        .mirrors
        .get(name)
        .ok_or_else(|| refusal(ResponseError::ResourceNotFound, format!("mirror '{}' does not exist", printable(name))))
}

/// The part of an audit entry that names the topics of a request.
fn topics_detail(topics: &[String]) -> String {
    if topics.is_empty() { String::new() } else { format!(" topics {}", topics.join(",")) }
}

async fn in_time<T>(check: impl Future<Output = Result<T, ControlError>>) -> Result<T, ControlError> {
    timeout(limits::CHECK_TIMEOUT, check).await.unwrap_or_else(|_| {
        let seconds = limits::CHECK_TIMEOUT.as_secs();
        Err(invalid(format!("the source did not answer within {seconds} s; check that the brokers can reach it")))
    })
}

/// Carries out requests with the rights of the client that sent them.
struct Caller<'a> {
    control: &'a Control,
    access: &'a Access,
}

impl Caller<'_> {
    fn image(&self) -> Arc<CatalogImage> {
        self.control.services.cluster.catalog.image()
    }

    async fn status(&self, image: &CatalogImage, mirror: &Mirror) -> MirrorStatus {
        let progress = if mirror.state.is_final() {
            peers::MirrorProgress::default()
        } else {
            peers::progress(self.control, mirror).await
        };
        let full_status = status::of_mirror(image, mirror, progress, self.control.services.clock.now_ms());
        let mut status = status::visible(full_status, self.access);
        logins::add_to_status(mirror, &mut status);
        status
    }

    /// The response to most requests: the current status of their mirror.
    async fn status_response(&self, name: &str) -> Result<Vec<MirrorStatus>, ControlError> {
        let image = self.image();
        let mirror = find(&image, name)?;
        Ok(vec![self.status(&image, mirror).await])
    }

    /// The statuses of all mirrors, without their partitions.
    async fn list(&self) -> Vec<MirrorStatus> {
        let image = self.image();
        let statuses: Vec<_> = image.mirrors.values().map(|mirror| self.status(&image, mirror)).collect();
        let mut statuses = join_all(statuses).await;
        for topic in statuses.iter_mut().flat_map(|status| &mut status.topics) {
            topic.partitions.clear();
        }
        statuses
    }

    /// Stores the records of a request, and audits it. A request that changes nothing has no audit entry.
    async fn store(
        &self,
        operation: &str,
        resource: String,
        decide: impl Fn(&CatalogImage) -> Decision + Send + Sync,
    ) -> Result<(), ControlError> {
        let services = &self.control.services;
        let has_changed = try_store(services, decide).await?;
        if has_changed {
            services.audit().log_change(self.access.session(), operation, &resource);
        }
        Ok(())
    }

    /// Works like [`Self::store`] for the existing mirror `name`. In the audit entry, `detail` follows the mirror's name.
    async fn change(
        &self,
        operation: &str,
        name: &str,
        detail: &str,
        decide: impl Fn(&CatalogImage, &Mirror) -> Decision + Send + Sync,
    ) -> Result<(), ControlError> {
        self.store(operation, format!("Mirror:{name}{detail}"), |image| decide(image, find(image, name)?)).await
    }

    async fn pause(&self, name: &str, now_ms: i64) -> Result<(), ControlError> {
        self.change("pause mirror", name, "", |image, mirror| {
            let mut records = transitions::pause(image, mirror)?;
            records.extend(contact::at_pause(image, mirror, now_ms));
            Ok(records)
        })
        .await
    }

    async fn resume(&self, name: &str, now_ms: i64) -> Result<(), ControlError> {
        let services = &self.control.services;
        self.change("resume mirror", name, "", |image, mirror| {
            let mut records = transitions::resume(mirror)?;
            if mirror.state == MirrorState::Paused {
                let defaults = services.topic_defaults(image);
                let no_fetch_progress = &[];
                records.extend(contact::stop_overdue(image, &defaults, mirror, no_fetch_progress, now_ms));
            }
            Ok(records)
        })
        .await
    }

    async fn fail_over(&self, name: &str, topics: &[String]) -> Result<(), ControlError> {
        self.change("fail over mirror", name, &topics_detail(topics), |image, mirror| {
            transitions::fail_over(image, mirror, topics)
        })
        .await
    }
}
