//! The requests that create, change and delete a mirror, together with its own login.

use kafka_protocol::ResponseError;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::mirrors::Mirror;
use lockgate_extensions::{MirrorSecrets, MirrorSpec, MirrorState, MirrorStatus};
use lockgate_services::control::ControlError;
use tokio::time::timeout;

use super::{Caller, find, in_time};
use crate::control::transitions::{self, active_topics, is_ending};
use crate::control::validate::{self, invalid};
use crate::control::{limits, logins, refusal, status};
use crate::follow::Mode;
use crate::source::Source;
use crate::{fetch, follow};

impl Caller<'_> {
    /// The returned status has the topics that the mirror is about to create.
    pub(super) async fn create(
        &self,
        mut mirror: Mirror,
        dry_run: bool,
        own_login: bool,
    ) -> Result<MirrorStatus, ControlError> {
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
    pub(super) async fn update(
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
    pub(super) async fn delete(&self, name: &str) -> Result<Vec<String>, ControlError> {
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

/// The part of an audit entry that names a mirror's source.
fn source_detail(spec: &MirrorSpec) -> String {
    match &spec.source.credential {
        Some(credential) => format!(" from credential {credential}"),
        None => format!(" from {}", spec.source.bootstrap_servers.join(",")),
    }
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
