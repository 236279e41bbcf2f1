//! Carries out a [`MirrorRequest`], and writes its audit entry. In a promotion or failover, an empty list of topics means the
//! whole mirror.
//!
//! A request is checked, and then stores records in the catalog. The controller does the rest. The catalog may change during the
//! checks, so the records are computed in a closure that gets the newest image.

use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::mirrors::{Mirror, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_extensions::{MirrorProblem, MirrorRequest, MirrorSecrets, MirrorSpec, MirrorState, MirrorStatus};
use lockgate_services::control::ControlError;
use lockgate_services::schemas::SCHEMAS_TOPIC;
use tokio::time::timeout;
use uuid::Uuid;

use super::problems::{self, Inspection};
use super::transitions::{self, Decision, active_topics, is_ending, topic_record};
use super::validate::{self, invalid};
use super::{Control, contact, limits, logins, peers, refusal, status, try_store};
use crate::follow::Mode;
use crate::source::{Source, printable};
use crate::{fetch, follow};

/// Maximum number of problems that the refusal of a promotion names.
const NAMED_PROBLEMS: usize = 5;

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

/// Refuses a promotion if there are problems, and names the first ones.
fn refuse_problems(mirror: &str, problems: &[MirrorProblem]) -> Result<(), ControlError> {
    if problems.is_empty() {
        return Ok(());
    }

    let messages =
        Vec::from_iter(problems.iter().take(NAMED_PROBLEMS).map(|problem| problem.message.trim_end_matches('.')));
    let reason = format!(
        "cannot promote mirror '{mirror}', which has {} problems: {}. --dry-run lists them, and --force accepts them",
        problems.len(),
        messages.join(". ")
    );
    Err(refusal(ResponseError::PolicyViolation, reason))
}

/// The part of an audit entry that names the topics of a request.
fn topics_detail(topics: &[String]) -> String {
    if topics.is_empty() { String::new() } else { format!(" topics {}", topics.join(",")) }
}

/// The part of an audit entry that names a mirror's source.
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

/// A mirror that would copy no topic is refused if it stops at a time. Otherwise it gets a warning if no topic matches.
fn check_selection(mirror: &Mirror, status: &mut MirrorStatus) -> Result<(), ControlError> {
    let copies_a_topic = status.topics.iter().any(|topic| topic.state != MirrorState::Skipped);
    if copies_a_topic {
        return Ok(());
    }

    if mirror.stop_at_ms().is_some() {
        let reason = status.topics.first().and_then(|topic| topic.reason.as_deref());
        let reason = reason.unwrap_or("none matches, or the source's user may not describe them");
        return Err(invalid(format!("there is no topic to copy up to `stop_at_ms`: {reason}")));
    }
    if status.topics.is_empty() {
        status.warnings.push("no topic of the source matches yet, or its user may not describe them".to_owned());
    }
    Ok(())
}

/// Refuses a key of `stop_at_offsets` (`topic:partition`) that names no partition of the planned topics.
fn check_stop_offsets(spec: &MirrorSpec, status: &MirrorStatus) -> Result<(), ControlError> {
    for key in spec.stop_at_offsets.keys() {
        let (name, index) = key.rsplit_once(':').unwrap_or_default();
        let exists = index.parse::<i32>().is_ok_and(|index| {
            status.topics.iter().any(|topic| topic.source_name == name && index < topic.partition_count)
        });
        if !exists {
            return Err(invalid(format!("the source has no partition {key}, which `stop_at_offsets` names")));
        }
    }
    Ok(())
}

/// Adds a forecast to a new mirror's status: problems, warnings, and the offset at which `stop_at_ms` will end each partition.
async fn with_preview(mut status: MirrorStatus, mirror: &Mirror, source: &Source) -> MirrorStatus {
    let mut findings = follow::topic_findings(&status.topics);
    // This only adds details to the status, so errors are ignored. The running mirror will report a source that fails.
    let _ = in_time(async {
        findings.warnings.extend(follow::unmatched_groups(mirror, source).await.unwrap_or_default());
        fetch::preview(mirror, source, &mut status).await.map_err(invalid)
    })
    .await;
    status::with_problems(status, findings.problems, &findings.warnings)
}

fn follows_more_access(old: &MirrorSpec, new: &MirrorSpec) -> bool {
    (new.acls && !old.acls)
        || (new.cluster_acls && !old.cluster_acls)
        || (new.quotas && !old.quotas)
        || (new.users && !old.users)
}

/// The copy named `topic` with its origin, if its state and that of its mirror allow copying it again.
fn find_recopyable<'a>(
    image: &'a CatalogImage,
    mirror: &Mirror,
    topic: &str,
) -> Option<(&'a Arc<Topic>, &'a TopicMirror)> {
    if mirror.state != MirrorState::Mirroring {
        return None;
    }
    active_topics(image, mirror).find(|(copy, origin)| {
        copy.name.as_str() == topic
            && matches!(origin.state, TopicMirrorState::Mirroring | TopicMirrorState::Stopped { .. })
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

    /// The status with the problems that a promotion of these topics would have now.
    async fn check_promotion(&self, name: &str, topics: &[String]) -> Result<MirrorStatus, ControlError> {
        let image = self.image();
        let mirror = find(&image, name)?;
        let state_check = transitions::promote(&image, mirror, topics).map(drop);

        // A mirror that is not running does not read its source, so there is nothing to inspect.
        if !mirror.is_running() {
            let status = self.status(&image, mirror).await;
            state_check?;
            return Ok(status);
        }

        let Inspection { mut findings, problems, incomplete } = self.inspect_source(&image, mirror, topics).await?;
        findings.warnings.extend(incomplete);
        // If there are problems, the caller gets their list instead of a refusal.
        if problems.is_empty() {
            state_check?;
        }

        let updated_mirror = Mirror { findings, ..Mirror::clone(mirror) };
        let status = MirrorStatus { problems, ..self.status(&image, &updated_mirror).await };
        Ok(status::visible(status, self.access))
    }

    /// Compares the source with this cluster as a promotion of these topics would, without changing anything.
    async fn inspect_source(
        &self,
        image: &CatalogImage,
        mirror: &Mirror,
        topics: &[String],
    ) -> Result<Inspection, ControlError> {
        let services = &self.control.services;
        let ids: Vec<_> = topics.iter().filter_map(|name| image.topic(name)).map(|topic| topic.id).collect();
        let only_topics = if topics.is_empty() { None } else { Some(ids.as_slice()) };
        let source = validate::source(&services.config, mirror)?;
        in_time(async {
            let group_findings =
                follow::compare_offsets(services, mirror, &source, only_topics).await.map_err(invalid)?;
            problems::of_promotion(self.control, mirror, &source, only_topics, group_findings).await.map_err(invalid)
        })
        .await
    }

    /// Starts a promotion. Unless it is forced, it is refused if there are problems.
    async fn promote(&self, name: &str, topics: &[String], force: bool) -> Result<(), ControlError> {
        let image = self.image();
        let mirror = find(&image, name)?;
        // This call only refuses a wrong state early. The records are computed again when they are stored.
        transitions::promote(&image, mirror, topics)?;
        if !force && mirror.is_running() {
            // A failed check is no reason to refuse: the controller waits for the source, and checks again before it promotes.
            let problems = self.check_promotion(name, topics).await.map(|status| status.problems).unwrap_or_default();
            refuse_problems(name, &problems)?;
        }

        let mut detail = topics_detail(topics);
        if force {
            detail.push_str(" forced");
        }
        self.change("promote mirror", name, &detail, |image, mirror| {
            let updated_mirror = Mirror { is_forced: force, ..mirror.clone() };
            let mut records = transitions::promote(image, &updated_mirror, topics)?;
            if updated_mirror != *mirror && mirror.is_running() {
                // This comes first, so that it cannot overwrite a record with the mirror's new state.
                records.insert(0, updated_mirror.into_record());
            }
            Ok(records)
        })
        .await
    }

    /// The first step of copying a topic again: stops it, so that the caller can delete it. It is refused unless the caller may
    /// delete the topic, and the source still has it.
    async fn recopy(&self, name: &str, topic: &str) -> Result<(), ControlError> {
        let image = self.image();
        let mirror = find(&image, name)?;
        let Some((copy, origin)) = find_recopyable(&image, mirror, topic) else {
            return Err(invalid(format!(
                "mirror '{name}' is not copying a topic '{}' at present; see its status",
                printable(topic)
            )));
        };

        self.check_may_delete_copy(topic, origin)?;
        self.check_source_has_topic(mirror, topic, origin).await?;

        self.change("recopy mirror", name, &format!(" topics {topic}"), |image, _| {
            if let Some(current) = image.topic_by_id(copy.id)
                && let Some(origin) = current.active_mirror()
                && origin.state == TopicMirrorState::Mirroring
            {
                let reason = "it is to be copied again; delete it for that, or fail it over".to_owned();
                Ok(vec![topic_record(current, TopicMirrorState::Stopped { reason })])
            } else {
                Ok(Vec::new())
            }
        })
        .await
    }

    /// Checks that the caller may delete a copy, and also the diverged topic beside it, if any.
    fn check_may_delete_copy(&self, topic: &str, origin: &TopicMirror) -> Result<(), ControlError> {
        let mut names = vec![topic];
        if let Some(old) = &origin.diverged {
            names.push(old.name.as_str());
        }

        let has_records_only_here = origin.diverged.as_ref().is_some_and(|old| !old.only_here.is_empty());
        if names.contains(&SCHEMAS_TOPIC) || has_records_only_here {
            return Err(invalid(format!(
                "cannot copy '{topic}' again: that would delete schemas, or records that exist only here"
            )));
        }

        if let Some(name) = names.iter().find(|name| !self.access.allows(Operation::Delete, ResourceType::Topic, name))
        {
            return Err(refusal(
                ResponseError::TopicAuthorizationFailed,
                format!("this needs Delete on topic '{name}'"),
            ));
        }
        Ok(())
    }

    async fn check_source_has_topic(
        &self,
        mirror: &Mirror,
        topic: &str,
        origin: &TopicMirror,
    ) -> Result<(), ControlError> {
        let source = validate::source(&self.control.services.config, mirror)?;
        let source_names = std::slice::from_ref(&origin.source_name);
        let metadata = in_time(async { source.metadata(Some(source_names)).await.map_err(invalid) }).await?;
        if metadata.topics.get(&origin.source_name).is_none_or(|source_topic| source_topic.error.is_some()) {
            return Err(invalid(format!(
                "cannot copy '{topic}' again: the source does not have it, so this copy may be the only one"
            )));
        }
        Ok(())
    }

    /// Checks the settings that copy ACLs, quotas or users against the caller's rights and the source. Returns warnings.
    async fn check_access(&self, mirror: &Mirror) -> Result<Vec<String>, ControlError> {
        let services = &self.control.services;
        // ACLs and users need no check here: Alter on the cluster already allows changing them.
        if mirror.spec.quotas && !self.access.allows(Operation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME) {
            return Err(refusal(
                ResponseError::ClusterAuthorizationFailed,
                "a mirror of quotas needs AlterConfigs on the cluster",
            ));
        }

        let source = validate::source(&services.config, mirror)?;
        let mut follower = follow::AccessFollower::default();
        let findings =
            in_time(async { follower.follow(services, mirror, &source, Mode::DryRun).await.map_err(invalid) }).await?;
        match findings.problems.first() {
            Some(problem) => Err(invalid(&problem.message)),
            None => Ok(findings.warnings),
        }
    }

    /// The returned status has the topics that the mirror is about to create.
    async fn create(&self, mut mirror: Mirror, dry_run: bool, own_login: bool) -> Result<MirrorStatus, ControlError> {
        let services = &self.control.services;
        validate::new_name(&self.image(), &mirror.name)?;
        validate::spec(&mirror.spec, &mirror.secrets)?;

        let source = validate::source(&services.config, &mirror)?;
        let topics = in_time(async {
            mirror.source_cluster_id = source.cluster_metadata().await.map_err(invalid)?.cluster_id;
            follow::plan(services, &mirror, &source).await.map_err(invalid)
        })
        .await?;

        let mut status = MirrorStatus { topics, warnings: source.warnings(), ..status::without_topics(&mirror) };
        check_selection(&mirror, &mut status)?;
        check_stop_offsets(&mirror.spec, &status)?;
        status.warnings.extend(self.check_access(&mirror).await?);
        let mut status = with_preview(status, &mirror, &source).await;
        if dry_run {
            return Ok(status::visible(status, self.access));
        }

        let with_new_login = if own_login { logins::create(services, &mirror).await? } else { None };
        let mirror = with_new_login.as_ref().unwrap_or(&mirror);
        status.spec = mirror.spec.clone();

        let resource = format!("Mirror:{}{}", mirror.name, source_detail(&mirror.spec));
        let result = self
            .store("create mirror", resource, |image| {
                validate::new_name(image, &mirror.name)?;
                Ok(vec![mirror.clone().into_record()])
            })
            .await;
        self.abandon_login_if_failed(result, with_new_login.as_ref()).await?;
        Ok(status::visible(status, self.access))
    }

    /// Passes on the result of storing a mirror. A login that was created for it does not outlast a failure.
    async fn abandon_login_if_failed(
        &self,
        result: Result<(), ControlError>,
        with_new_login: Option<&Mirror>,
    ) -> Result<(), ControlError> {
        match (result, with_new_login) {
            (Err(error), Some(mirror)) => Err(logins::abandon(&self.control.services, mirror, error).await),
            (result, _) => result,
        }
    }

    /// Changes a mirror's settings. A new address or login has to work, and to lead to the same cluster.
    /// Returns a warning if the mirror's previous login is left at the source.
    async fn update(
        &self,
        name: &str,
        spec: &MirrorSpec,
        secrets: &MirrorSecrets,
        own_login: bool,
        no_groups: bool,
    ) -> Result<Option<String>, ControlError> {
        let services = &self.control.services;
        let image = self.image();
        let now_ms = services.clock.now_ms();
        validate::spec(spec, secrets)?;
        let old_mirror = find(&image, name)?;
        let new_mirror = validate::updated(&image, old_mirror, spec, secrets, now_ms)?;

        // A mirror that is failing over or has ended never reads its source again.
        let reads_source = !is_ending(old_mirror.state);
        if reads_source {
            self.check_update_at_source(old_mirror, &new_mirror).await?;
        }

        let with_new_login =
            if own_login && reads_source { logins::create(services, &new_mirror).await? } else { None };
        let (spec, secrets) = match &with_new_login {
            Some(mirror) => (&mirror.spec, &mirror.secrets),
            None => (spec, secrets),
        };

        let result = self
            .change("update mirror", name, &source_detail(spec), |image, mirror| {
                let is_same_mirror = mirror.id == old_mirror.id
                    && mirror.own_login() == old_mirror.own_login()
                    && is_ending(mirror.state) == is_ending(old_mirror.state);
                if !is_same_mirror {
                    return Err(invalid(format!(
                        "mirror '{name}' was recreated, ended or given another login during the change; try again"
                    )));
                }

                let mut updated_mirror = validate::updated(image, mirror, spec, secrets, now_ms)?;
                updated_mirror.no_groups |= no_groups && spec.groups.is_empty();
                if updated_mirror == *mirror { Ok(Vec::new()) } else { Ok(vec![updated_mirror.into_record()]) }
            })
            .await;
        self.abandon_login_if_failed(result, with_new_login.as_ref()).await?;

        let new_user = spec.source.sasl.as_ref().map(|sasl| sasl.username.as_str());
        if reads_source && old_mirror.own_login() != new_user {
            return Ok(logins::retire(services, old_mirror).await);
        }
        Ok(None)
    }

    /// Tries a new address or login, and checks the ACLs, quotas and users that the mirror would newly read.
    async fn check_update_at_source(&self, old: &Mirror, new: &Mirror) -> Result<(), ControlError> {
        let has_new_source = new.spec.source != old.spec.source;
        if has_new_source || new.secrets != old.secrets {
            let source = validate::source(&self.control.services.config, new)?;
            // Only the success of this request matters.
            in_time(async { source.cluster_metadata().await.map_err(invalid) }).await?;
        }

        let reads_new_access = has_new_source || follows_more_access(&old.spec, &new.spec);
        if new.spec.follows_access() && reads_new_access {
            self.check_access(new).await?;
        }
        Ok(())
    }

    /// Deletes a mirror, and waits for a limited time until its topics are writable. Returns warnings about its login.
    async fn delete(&self, name: &str) -> Result<Vec<String>, ControlError> {
        let mirror = find(&self.image(), name)?.clone();
        // This call only refuses a protected mirror before anything is changed.
        transitions::delete(&mirror)?;
        let warnings = self.end_own_login(&mirror).await?;
        self.change("delete mirror", name, "", |_, mirror| transitions::delete(mirror)).await?;

        let mut versions = self.control.services.cluster.catalog.watch();
        let wait_until_writable = versions.wait_for(|_| active_topics(&self.image(), &mirror).next().is_none());
        // A timeout is no error: the controller finishes the failover in the background.
        let _ = timeout(limits::DELETE_WAIT, wait_until_writable).await;
        Ok(warnings)
    }

    /// Has the controller delete the login while the mirror still exists, so that an interruption cannot lose track of it.
    /// For that the mirror fails over, as its deletion would make it do anyway.
    async fn end_own_login(&self, mirror: &Mirror) -> Result<Vec<String>, ControlError> {
        if mirror.own_login().is_none() {
            return Ok(Vec::new());
        }
        self.fail_over(&mirror.name, &[]).await?;

        let mut versions = self.control.services.cluster.catalog.watch();
        let is_done = || self.image().mirror_by_id(mirror.id).is_none_or(|current| !logins::is_deleting(current));
        let _ = timeout(limits::DELETE_WAIT, versions.wait_for(|_| is_done())).await;

        let mut status = MirrorStatus::default();
        if let Some(current) = self.image().mirror_by_id(mirror.id) {
            logins::add_to_status(current, &mut status);
        }
        Ok(status.warnings)
    }
}
