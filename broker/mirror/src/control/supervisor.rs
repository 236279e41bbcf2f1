//! The controller's task for each mirror. It copies everything but records, and carries out promotions.
//!
//! The task works in *rounds*. Every round copies the groups' offsets. Some rounds also compare the topics with the source, and a
//! *slow round* also copies ACLs, quotas and users. Between rounds, the task advances the mirror's promotion, if there is one.
//!
//! A round has two outputs: findings, which are stored in the catalog, and a report for the mirror's status, which is only in
//! memory.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use lockgate_catalog::CatalogRecord;
use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_extensions::MirrorState;
use tokio::task::{self, JoinError, JoinSet};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use super::promote::{Promotion, Waiting};
use super::status::{ConfigSettings, MirrorReport};
use super::transitions::is_ending;
use super::{Control, contact, limits, peers, store, validate};
use crate::fetch::{PartitionProgress, REPARTITION_SUFFIX, TrimLimit};
use crate::follow::{
    AccessFollower, FollowError, Follower, Mode, RoundKind, copy_offsets, find_expired_records, groups_left_behind,
    remove_stale_offsets,
};
use crate::source::{Source, SourceError};

/// Keeps one task running for each mirror. Tasks are never aborted, because a change of topics must not be interrupted.
pub(super) async fn run(control: &Arc<Control>) {
    let catalog = &control.services.cluster.catalog;
    let mut versions = catalog.watch();
    let mut tasks = JoinSet::new();
    let mut mirror_by_task = HashMap::new();

    loop {
        versions.mark_unchanged();
        let image = catalog.image();
        let supervised_ids: HashSet<Uuid> = mirror_by_task.values().copied().collect();
        for mirror in image.mirrors.values() {
            if needs_task(control, mirror) && !supervised_ids.contains(&mirror.id) {
                let task = tasks.spawn(supervise(control.clone(), mirror.id));
                mirror_by_task.insert(task.id(), mirror.id);
            }
        }

        let event = tokio::select! {
            changed = versions.changed() => if changed.is_ok() { Event::CatalogChanged } else { Event::CatalogClosed },
            Some(task_result) = tasks.join_next_with_id() => Event::TaskEnded(task_result),
        };
        match event {
            Event::CatalogChanged => {}
            Event::CatalogClosed => return,
            Event::TaskEnded(task_result) => {
                // Once the task is forgotten, the next pass starts a new one if its mirror still needs it.
                let task_id = back_off_if_failed(task_result).await;
                if let Some(mirror_id) = mirror_by_task.remove(&task_id) {
                    control.reports.lock().remove(&mirror_id);
                }
            }
        }
    }
}

enum Event {
    CatalogChanged,
    CatalogClosed,
    TaskEnded(TaskResult),
}

type TaskResult = Result<(task::Id, ()), JoinError>;

/// Logs a task's failure, and delays its restart. Returns the task's id, whether or not it has failed.
async fn back_off_if_failed(task_result: TaskResult) -> task::Id {
    match task_result {
        Ok((task_id, ())) => task_id,
        Err(error) => {
            tracing::error!(%error, "mirror's task failed, restarting");
            sleep(limits::ROUND_INTERVAL).await;
            error.id()
        }
    }
}

/// Whether the mirror is neither failing over nor ended, and this broker is the controller, which leads the catalog.
fn needs_task(control: &Control, mirror: &Mirror) -> bool {
    !is_ending(mirror.state) && control.services.cluster.catalog.leads()
}

/// The newest version of a mirror, if it still exists and needs its task.
fn supervised_mirror(control: &Control, id: Uuid) -> Option<Arc<Mirror>> {
    let mirror = control.services.cluster.catalog.image().mirror_by_id(id).cloned()?;
    needs_task(control, &mirror).then_some(mirror)
}

/// Runs the rounds and the promotion of one mirror, until it ends or is deleted, or this broker is no longer the controller.
async fn supervise(control: Arc<Control>, id: Uuid) {
    let mut versions = control.services.cluster.catalog.watch();
    versions.mark_unchanged();
    let Some(mirror) = supervised_mirror(&control, id) else { return };
    let mut task = MirrorTask::new(&control, mirror);

    loop {
        if task.next_round_at <= Instant::now() {
            task.round().await;
        }

        match task.promote().await {
            PromotionStatus::Waiting => sleep(limits::PROMOTE_INTERVAL).await,
            PromotionStatus::Idle => {
                let _ = timeout_at(task.next_round_at, versions.changed()).await;
            }
        }

        versions.mark_unchanged();
        let Some(mirror) = supervised_mirror(&control, id) else { return };
        task.update(mirror);
    }
}

enum PromotionStatus {
    /// A promotion waits for something, and is tried again soon.
    Waiting,
    /// There is no promotion left, or no source to advance it with.
    Idle,
}

struct MirrorTask<'a> {
    control: &'a Control,
    mirror: Arc<Mirror>,
    /// Created by the first round that needs it. It stays `None` while the mirror is paused, so that it has no connections.
    source: Option<Source>,
    follower: Follower,
    promotion: Promotion,
    next_round_at: Instant,
    compare_topics_at: Instant,
    slow_round_at: Instant,
    access: AccessFollower,
    topic_findings: Findings,
    /// The findings of the last slow round, about ACLs, quotas and users.
    access_findings: Findings,
    /// When the copies are searched next for records that have expired only here, and groups that are left behind.
    find_gaps_at: Instant,
    gap_findings: Findings,
}

impl<'a> MirrorTask<'a> {
    fn new(control: &'a Control, mirror: Arc<Mirror>) -> Self {
        let now = Instant::now();
        Self {
            control,
            mirror,
            source: None,
            follower: Follower::default(),
            promotion: Promotion::default(),
            next_round_at: now,
            compare_topics_at: now,
            slow_round_at: now,
            access: AccessFollower::default(),
            topic_findings: Findings::default(),
            access_findings: Findings::default(),
            find_gaps_at: now,
            gap_findings: Findings::default(),
        }
    }

    /// Takes the newest version of the mirror. The task starts over if more than its findings have changed.
    fn update(&mut self, mirror: Arc<Mirror>) {
        if Arc::ptr_eq(&mirror, &self.mirror) {
            return;
        }

        let old_with_new_findings = Mirror { findings: mirror.findings.clone(), ..Mirror::clone(&self.mirror) };
        if old_with_new_findings == *mirror {
            self.mirror = mirror;
        } else {
            *self = Self::new(self.control, mirror);
        }
    }

    fn report<T>(&self, change: impl FnOnce(&mut MirrorReport) -> T) -> T {
        change(self.control.reports.lock().entry(self.mirror.id).or_default())
    }

    /// Runs one round and schedules the next. Logs when rounds begin to fail, and when they succeed again.
    async fn round(&mut self) {
        let error = self.follow().await.err().map(|error| error.to_string());
        self.next_round_at = Instant::now() + limits::ROUND_INTERVAL;

        let previous_error = self.report(|report| std::mem::replace(&mut report.last_round_error, error.clone()));
        let mirror = self.mirror.name.as_str();
        match (previous_error, error) {
            (None, Some(error)) => tracing::warn!(mirror, %error, "mirror cannot follow its source, retrying"),
            (Some(_), None) if self.mirror.is_running() => tracing::info!(mirror, "mirror follows its source again"),
            _ => {}
        }
    }

    async fn follow(&mut self) -> Result<(), FollowError> {
        let services = &self.control.services;
        let mirror = self.mirror.clone();

        let are_topics_due = self.compare_topics_at <= Instant::now();
        if are_topics_due {
            // With the empty list of partitions, only the time since the source last answered counts.
            self.stop_overdue(&[]).await?;
        }
        if mirror.state == MirrorState::Paused {
            return Ok(());
        }

        let source = self.get_or_create_source()?;
        self.store_contact_if_due(&source).await?;
        if are_topics_due {
            self.follow_topics(&source).await?;
        }

        // The limits are taken first. The offsets are then at least as new as the deletions, and are not capped below them.
        let trim_limits = self.wanted_trims().await;
        let promoted_topics = None;
        let offsets = copy_offsets(services, &mirror, &source, promoted_topics).await?;
        if !offsets.is_incomplete {
            peers::allow_trims(self.control, &mirror, &trim_limits).await;
        }
        self.report(|report| {
            report.copied_group_count = offsets.copied_group_count;
            report.group_warnings = offsets.warnings;
        });

        if self.slow_round_at <= Instant::now() {
            self.access_findings = self.access.follow(services, &mirror, &source, Mode::Apply).await?;
            remove_stale_offsets(services, &mirror, &source, &offsets.source_topics_by_group).await?;
            self.slow_round_at = Instant::now() + limits::SLOW_ROUND_INTERVAL;
        }

        // Known gaps are checked with the topics, so that a repair shows soon.
        let has_gaps = !self.gap_findings.problems.is_empty();
        if self.find_gaps_at <= Instant::now() || (has_gaps && are_topics_due) {
            self.find_gaps(&source).await?;
        }

        self.store_findings(offsets.findings).await
    }

    /// How far the source has deleted the records that the copies have, if they follow deletions and have to wait for the groups.
    async fn wanted_trims(&self) -> Vec<TrimLimit> {
        let image = self.control.services.cluster.catalog.image();
        let follows_deletions = self.mirror.spec.follow_retention
            || image
                .topics_of_mirror(self.mirror.id)
                .any(|(_, origin)| origin.source_name.ends_with(REPARTITION_SUFFIX));
        if !follows_deletions || self.mirror.spec.groups.is_empty() {
            return Vec::new();
        }

        let mut limits = Vec::new();
        for progress in peers::progress(self.control, &self.mirror).await.partitions {
            let offset = progress.source_start.min(progress.end);
            if offset > progress.start {
                limits.push(TrimLimit { topic: progress.topic, partition: progress.partition, offset });
            }
        }
        limits
    }

    async fn find_gaps(&mut self, source: &Source) -> Result<(), FollowError> {
        let services = &self.control.services;
        let only_topics = None;
        let progress = peers::progress(self.control, &self.mirror).await.partitions;
        let expiry = find_expired_records(services, &self.mirror, source, &progress, only_topics).await?;

        self.gap_findings = groups_left_behind(services, &self.mirror, source, only_topics).await?;
        self.gap_findings.extend(expiry.findings);
        let pause =
            if expiry.incomplete_reason.is_some() { limits::SLOW_ROUND_INTERVAL } else { limits::GAP_CHECK_INTERVAL };
        self.find_gaps_at = Instant::now() + pause;
        Ok(())
    }

    fn get_or_create_source(&mut self) -> Result<Source, SourceError> {
        if let Some(source) = &self.source {
            return Ok(source.clone());
        }

        let config = &self.control.services.config;
        let source = validate::source(config, &self.mirror).map_err(|error| SourceError::Settings(error.reason))?;
        self.source = Some(source.clone());
        Ok(source)
    }

    /// Checks that the source answers, and stores the time of this contact in the catalog.
    /// Overdue topics are stopped first, because the new contact hides how long the source was silent.
    async fn store_contact_if_due(&self, source: &Source) -> Result<(), FollowError> {
        let services = &self.control.services;
        let now_ms = services.clock.now_ms();
        if !contact::is_due(&services.cluster.catalog.image(), &self.mirror, now_ms) {
            return Ok(());
        }

        source.cluster_metadata().await?;
        let progress = peers::progress(self.control, &self.mirror).await;
        self.stop_overdue(&progress.partitions).await?;

        let id = self.mirror.id;
        store(services, |image| match image.mirror_by_id(id) {
            Some(current) if current.is_running() => vec![CatalogRecord::MirrorContact { id, at_ms: now_ms }],
            _ => Vec::new(),
        })
        .await?;
        Ok(())
    }

    /// Stores the findings in the catalog. A failover needs them when the source is gone, and it may run on another controller.
    async fn store_findings(&self, group_findings: Findings) -> Result<(), FollowError> {
        let mut findings = self.topic_findings.clone();
        findings.extend(group_findings);
        findings.extend(self.access_findings.clone());
        findings.extend(self.gap_findings.clone());
        // Rounds during a promotion do not look for new topics, so their findings are incomplete and are not stored.
        if self.mirror.state != MirrorState::Mirroring || findings == self.mirror.findings {
            return Ok(());
        }

        store(&self.control.services, |image| match image.mirror_by_id(self.mirror.id) {
            Some(current) if *current == self.mirror => {
                vec![Mirror { findings: findings.clone(), ..Mirror::clone(current) }.into_record()]
            }
            _ => Vec::new(),
        })
        .await?;
        Ok(())
    }

    /// Compares the topics with the source, keeps the results, and schedules the next comparison.
    async fn follow_topics(&mut self, source: &Source) -> Result<(), FollowError> {
        let services = &self.control.services;
        let topics = self.follower.follow_topics(services, &self.mirror, source, RoundKind::Periodic).await?;
        let topic_count = services.cluster.catalog.image().topics_of_mirror(self.mirror.id).count();
        self.compare_topics_at = Instant::now() + limits::ROUND_INTERVAL_PER_TOPIC * topic_count as u32;

        self.topic_findings = topics.findings;
        self.report(|report| {
            report.source_warnings = source.warnings();
            report.topic_warnings = topics.warnings;
            report.config_settings = ConfigSettings::of(&self.mirror);
            // Rounds during a promotion do not look for new topics, so the earlier list of skipped topics stays.
            if self.mirror.state == MirrorState::Mirroring {
                report.skipped = topics.skipped;
            }
        });
        Ok(())
    }

    /// Stops the compacted topics that have not been fetched for so long that they may have missed tombstones.
    async fn stop_overdue(&self, progress: &[PartitionProgress]) -> Result<(), FollowError> {
        let services = &self.control.services;
        let now_ms = services.clock.now_ms();
        store(services, |image| match image.mirror_by_id(self.mirror.id) {
            Some(mirror) if !is_ending(mirror.state) => {
                contact::stop_overdue(image, &services.topic_defaults(image), mirror, progress, now_ms)
            }
            _ => Vec::new(),
        })
        .await?;
        Ok(())
    }

    /// Advances the promotion, if there is one, and puts its reasons to wait into the report.
    async fn promote(&mut self) -> PromotionStatus {
        let Some(source) = &self.source else { return PromotionStatus::Idle };
        let (status, reasons) = match self.promotion.step(self.control, &self.mirror, source, &mut self.follower).await
        {
            Ok(()) => (PromotionStatus::Idle, Waiting::default()),
            Err(reasons) => (PromotionStatus::Waiting, reasons),
        };
        self.report(|report| report.waiting = reasons);
        status
    }
}
