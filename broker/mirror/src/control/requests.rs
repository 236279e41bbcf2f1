//! Carries out a [`MirrorRequest`], and writes its audit entry.

use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::mirrors::Mirror;
use lockgate_catalog::{CatalogImage, ChangeError};
use lockgate_common::extensions::{MirrorRequest, MirrorSecrets, MirrorSpec, MirrorState, MirrorStatus};
use lockgate_common::features::Feature;
use lockgate_handlers::ControlError;
use tokio::time::timeout;
use uuid::Uuid;

use super::transitions::{self, Decision, active_topics, is_ending};
use super::validate::{self, invalid};
use super::{Control, contact, limits, peers, refusal, status, try_store};
use crate::follow;
use crate::source::printable;

pub(super) async fn respond(
    control: &Control,
    access: &Access,
    request: MirrorRequest,
) -> Result<Vec<MirrorStatus>, ControlError> {
    let (caller, services) = (Caller { control, access }, &control.services);
    let now_ms = services.clock.now_ms();
    let name = match request {
        MirrorRequest::List => {
            let image = caller.image();
            let statuses: Vec<_> = image.mirrors.values().map(|mirror| caller.status(&image, mirror)).collect();
            let mut statuses = join_all(statuses).await;
            statuses.iter_mut().flat_map(|status| &mut status.topics).for_each(|topic| topic.partitions.clear());
            return Ok(statuses);
        }
        MirrorRequest::Origins => return Ok(status::origins(&caller.image(), access, now_ms)),
        MirrorRequest::Create { name, spec, secrets, dry_run } => {
            let mirror =
                Mirror { id: Uuid::new_v4(), name, created_ms: now_ms, spec: *spec, secrets, ..Mirror::default() };
            return Ok(vec![caller.create(mirror, dry_run).await?]);
        }
        MirrorRequest::Delete { name } => return caller.delete(&name).await.map(|()| Vec::new()),
        MirrorRequest::Status { name } => name,
        MirrorRequest::Update { name, spec, secrets } => caller.update(&name, &spec, &secrets).await.map(|()| name)?,
        MirrorRequest::Pause { name } => {
            let pause = |image: &CatalogImage, mirror: &Mirror| {
                Ok(transitions::pause(image, mirror)?
                    .into_iter()
                    .chain(contact::at_pause(image, mirror, now_ms))
                    .collect())
            };
            caller.change("pause mirror", &name, "", pause).await.map(|()| name)?
        }
        MirrorRequest::Resume { name } => {
            let resume = |image: &CatalogImage, mirror: &Mirror| {
                let mut records = transitions::resume(mirror)?;
                if mirror.state == MirrorState::Paused {
                    records.extend(contact::stop_overdue(image, &services.topic_defaults(image), mirror, &[], now_ms));
                }
                Ok(records)
            };
            caller.change("resume mirror", &name, "", resume).await.map(|()| name)?
        }
        MirrorRequest::Promote { name, topics } => {
            let promote = |image: &CatalogImage, mirror: &Mirror| transitions::promote(image, mirror, &topics);
            caller.change("promote mirror", &name, &topics_detail(&topics), promote).await.map(|()| name)?
        }
        MirrorRequest::Failover { name, topics } => {
            let fail_over = |image: &CatalogImage, mirror: &Mirror| transitions::fail_over(image, mirror, &topics);
            caller.change("fail over mirror", &name, &topics_detail(&topics), fail_over).await.map(|()| name)?
        }
    };
    let image = caller.image();
    Ok(vec![caller.status(&image, find(&image, &name)?).await])
}

fn find<'a>(image: &'a CatalogImage, name: &str) -> Result<&'a Arc<Mirror>, ControlError> {
    let missing = || refusal(ResponseError::ResourceNotFound, format!("mirror '{}' does not exist", printable(name)));
    image.mirrors.get(name).ok_or_else(missing)
}

fn topics_detail(topics: &[String]) -> String {
    if topics.is_empty() { String::new() } else { format!(" topics {}", topics.join(",")) }
}

fn source_detail(spec: &MirrorSpec) -> String {
    match &spec.source.credential {
        Some(credential) => format!(" from credential {credential}"),
        None => format!(" from {}", spec.source.bootstrap_servers.join(",")),
    }
}

async fn in_time<T>(check: impl Future<Output = Result<T, ControlError>>) -> Result<T, ControlError> {
    timeout(limits::CHECK_TIMEOUT, check).await.unwrap_or_else(|_| {
        let seconds = limits::CHECK_TIMEOUT.as_secs();
        Err(invalid(format!("the source did not answer within {seconds} s; check that the brokers can reach it")))
    })
}

struct Caller<'a> {
    control: &'a Control,
    access: &'a Access,
}

impl Caller<'_> {
    fn image(&self) -> Arc<CatalogImage> {
        self.control.services.cluster.catalog.image()
    }

    async fn status(&self, image: &CatalogImage, mirror: &Mirror) -> MirrorStatus {
        let progress = match mirror.state.is_final() {
            true => peers::MirrorProgress::default(),
            false => peers::progress(self.control, mirror).await,
        };
        status::visible(status::of_mirror(image, mirror, progress), self.access)
    }

    /// A request that changes nothing has no audit entry.
    async fn store(
        &self,
        operation: &str,
        resource: String,
        decide: impl Fn(&CatalogImage) -> Decision + Send + Sync,
    ) -> Result<(), ControlError> {
        let services = &self.control.services;
        match try_store(services, decide).await {
            Ok(false) => {}
            Ok(true) => services.clients.authorizer.audit().log_change(self.access.session(), operation, &resource),
            Err(ChangeError::Refused(error)) => return Err(error),
            Err(ChangeError::Catalog(error)) => return Err(error.into()),
        }
        Ok(())
    }

    async fn change(
        &self,
        operation: &str,
        name: &str,
        detail: &str,
        decide: impl Fn(&CatalogImage, &Mirror) -> Decision + Send + Sync,
    ) -> Result<(), ControlError> {
        self.store(operation, format!("Mirror:{name}{detail}"), |image| decide(image, find(image, name)?)).await
    }

    /// The status has the topics that the mirror is about to create.
    async fn create(&self, mut mirror: Mirror, dry_run: bool) -> Result<MirrorStatus, ControlError> {
        let services = &self.control.services;
        validate::new_name(&self.image(), &mirror.name)?;
        validate::spec(&mirror.spec, &mirror.secrets)?;
        let source = validate::source(services, &mirror)?;
        let topics = in_time(async {
            mirror.source_cluster_id = source.metadata(Some(&[])).await.map_err(invalid)?.cluster_id;
            follow::plan(services, &mirror, &source).await.map_err(invalid)
        })
        .await?;
        let mut status = MirrorStatus { topics, warnings: source.warnings(), ..status::without_topics(&mirror) };
        if status.topics.iter().all(|topic| topic.state == MirrorState::Skipped) {
            let reason = status.topics.first().and_then(|topic| topic.reason.as_deref());
            if mirror.spec.stop_at_ms.is_some() {
                let reason = reason.unwrap_or("none matches, or the source's user may not describe them");
                return Err(invalid(format!("there is no topic to copy up to `stop_at_ms`: {reason}")));
            }
            if status.topics.is_empty() {
                status
                    .warnings
                    .push("no topic of the source matches yet, or its user may not describe them".to_owned());
            }
        }
        if !dry_run {
            services.cluster.require_feature(Feature::Mirrors).await?;
            let resource = format!("Mirror:{}{}", mirror.name, source_detail(&mirror.spec));
            let create = |image: &CatalogImage| {
                validate::new_name(image, &mirror.name).map(|()| vec![mirror.clone().into_record()])
            };
            self.store("create mirror", resource, create).await?;
        }
        Ok(status::visible(status, self.access))
    }

    /// A new address or login has to work, and to lead to the same cluster. Other changes need no source.
    async fn update(&self, name: &str, spec: &MirrorSpec, secrets: &MirrorSecrets) -> Result<(), ControlError> {
        let (services, image) = (&self.control.services, self.image());
        let now_ms = services.clock.now_ms();
        validate::spec(spec, secrets)?;
        let before = find(&image, name)?;
        let checked = validate::updated(&image, before, spec, secrets, now_ms)?;
        if !is_ending(before.state) && (checked.spec.source != before.spec.source || checked.secrets != before.secrets)
        {
            let source = validate::source(services, &checked)?;
            in_time(async { source.metadata(Some(&[])).await.map_err(invalid) }).await?;
        }
        let update = |image: &CatalogImage, mirror: &Mirror| {
            if mirror.id != before.id {
                return Err(invalid(format!("mirror '{name}' was recreated during the change; try again")));
            }
            let updated = validate::updated(image, mirror, spec, secrets, now_ms)?;
            Ok((updated != *mirror).then(|| updated.into_record()).into_iter().collect())
        };
        self.change("update mirror", name, &source_detail(spec), update).await
    }

    /// Waits for a limited time until the topics are writable.
    async fn delete(&self, name: &str) -> Result<(), ControlError> {
        let mirror = find(&self.image(), name)?.clone();
        self.change("delete mirror", name, "", |_, mirror| transitions::delete(mirror)).await?;
        let mut versions = self.control.services.cluster.catalog.watch();
        let writable = versions.wait_for(|_| active_topics(&self.image(), &mirror).next().is_none());
        let _ = timeout(limits::DELETE_WAIT, writable).await;
        Ok(())
    }
}
