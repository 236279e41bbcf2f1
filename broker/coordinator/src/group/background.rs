//! The background work of the group coordinator: loading the groups of a partition, and four loops.
//!
//! - The group timers end sessions and rebalance phases whose deadlines have passed.
//! - The offset expiration periodically removes expired offsets and empty groups.
//! - The topic watcher removes or moves the offsets of deleted or restored topics.
//! - The lease watcher notes the partitions without a lease, so that the timers of their groups are postponed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_common::tasks::{off_worker, off_worker_if};
use lockgate_common::ticks::sleep_about;
use lockgate_log::LogError;
use tokio::time::Instant;

use super::coordinator::{GroupCoordinator, GroupEntry};
use super::loaded::LoadedPartition;
use super::lock::GroupLock;
use super::state::{CurrentTime, Group};
use super::timers::DueTimer;
use crate::runtime::{Coordinator, CoordinatorRuntime, LoadedState};

const MAX_SLEEP: Duration = Duration::from_secs(3_600);
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After a lease is back, members have this long to find the coordinator again before sessions end.
const LEASE_GRACE_PERIOD: Duration = Duration::from_secs(10);

enum AfterExpiry {
    KeepInMemory,
    RemoveFromMemory,
}

impl Coordinator for GroupCoordinator {
    type State = GroupLock;

    fn runtime(&self) -> &CoordinatorRuntime<GroupLock> {
        &self.runtime
    }

    fn read_partition(&self, index: i32) -> BoxFuture<'_, Result<LoadedState<GroupLock>, LogError>> {
        Box::pin(async move {
            let mut loaded = LoadedPartition::read(&*self.runtime.log, index).await?;
            // Each group takes its holder out of `holders`, which leaves the holders of groups that no longer exist.
            let mut holders = std::mem::take(&mut loaded.holders);
            let mut groups = off_worker(|| loaded.into_groups(&self.settings, &self.catalog.image(), self.now()));

            for group in &mut groups {
                group.holder = self.runtime.loaded_holder(&mut holders, &group.id);
            }
            self.runtime.remove_unused_holders(index, holders, self.clock.now_ms());

            Ok(groups.into_iter().map(|group| (Arc::clone(&group.id), GroupLock::new(group))).collect())
        })
    }

    fn on_loaded(self: &Arc<Self>, entry: &Arc<GroupEntry>) {
        // `with_group` also schedules the timer for the members' new sessions.
        self.with_group(entry, |group, now| {
            off_worker_if(group.offsets.is_large(), || self.remove_offsets_of_deleted_topics(entry, group, now));
        });
    }

    fn on_start_finished(&self) {
        tracing::info!(groups = self.counts().groups(), "groups loaded");
    }

    fn refuse_waiting(&self, entries: Vec<Arc<GroupEntry>>) {
        for entry in entries {
            let mut group = entry.lock();
            group.close(ResponseError::NotCoordinator, self.now());
            group.holder = None;
        }
    }

    fn run_timers(self: &Arc<Self>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::join!(
                self.run_group_timers(),
                self.run_offset_expiration(),
                self.watch_deleted_topics(),
                self.watch_leases()
            );
        })
    }
}

impl GroupCoordinator {
    async fn run_group_timers(self: &Arc<Self>) {
        loop {
            let wake_at = self.timers.next().unwrap_or_else(|| Instant::now() + MAX_SLEEP);
            tokio::select! {
                () = tokio::time::sleep_until(wake_at) => {}
                () = self.timers.earliest_changed.notified() => {}
            }

            for DueTimer { due_at, entry } in self.timers.take_due(Instant::now()) {
                if self.lacked_lease_recently(entry.partition) {
                    // The members could not send heartbeats, so their sessions must not expire yet.
                    self.timers.add(Instant::now() + LEASE_CHECK_INTERVAL, &entry);
                } else if entry.size().is_large() || entry.is_busy() {
                    self.spawn_due_timer(entry, due_at);
                } else {
                    self.handle_due_timer(&entry, due_at);
                }
            }
        }
    }

    /// Handles the timer of a group that may be slow in a task of its own, so that the timers of other groups do not wait for it.
    fn spawn_due_timer(self: &Arc<Self>, entry: Arc<GroupEntry>, due_at: Instant) {
        let coordinator = Arc::clone(self);
        self.runtime.tasks.spawn(async move {
            let _turn = entry.wait_for_turn().await;
            off_worker(|| coordinator.handle_due_timer(&entry, due_at));
        });
    }

    /// Runs work on all groups in another thread, because the loops share one task.
    async fn visit_all_groups(self: &Arc<Self>, visit: fn(&Arc<Self>)) {
        let coordinator = Arc::clone(self);
        if let Err(error) = self.runtime.tasks.spawn_blocking(move || visit(&coordinator)).await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }

    /// Handles the passed deadlines of a group whose timer was set for `due_at`.
    fn handle_due_timer(self: &Arc<Self>, entry: &Arc<GroupEntry>, due_at: Instant) {
        self.with_group(entry, |group, now| {
            // If the timer that was scheduled last is due too, clearing it makes `with_group` schedule a new one.
            if group.timer_at.is_some_and(|timer_at| timer_at <= due_at) {
                group.timer_at = None;
            }

            group.expire_deadlines(now);
            self.remove_expired_share_members(entry, group, now);
            self.fence_expired_members(entry, group, now);
        });
    }

    async fn watch_leases(&self) {
        while self.runtime.log.needs_leases() {
            sleep_about(LEASE_CHECK_INTERVAL).await;
            self.note_missing_leases();
        }
    }

    fn note_missing_leases(&self) {
        let now = Instant::now();
        let mut lease_last_missing_at = self.lease_last_missing_at.lock();
        lease_last_missing_at.retain(|_, lacked_at| now.duration_since(*lacked_at) < LEASE_GRACE_PERIOD);
        for partition in self.runtime.partitions.iter() {
            let is_loaded = partition.error().is_none();
            if is_loaded && !self.runtime.log.has_lease(partition.index) {
                lease_last_missing_at.insert(partition.index, now);
            }
        }
    }

    fn lacked_lease_recently(&self, partition: i32) -> bool {
        self.lease_last_missing_at
            .lock()
            .get(&partition)
            .is_some_and(|lacked_at| lacked_at.elapsed() < LEASE_GRACE_PERIOD)
    }

    async fn run_offset_expiration(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(self.settings.retention_check).await;
            self.visit_all_groups(Self::remove_expired).await;
        }
    }

    pub(super) fn remove_expired(self: &Arc<Self>) {
        for partition in self.runtime.partitions.iter() {
            for entry in partition.entries() {
                match self.remove_expired_offsets(&entry) {
                    AfterExpiry::KeepInMemory => {}
                    AfterExpiry::RemoveFromMemory => {
                        partition.remove(&entry);
                    }
                }
            }
        }
    }

    fn remove_expired_offsets(self: &Arc<Self>, entry: &Arc<GroupEntry>) -> AfterExpiry {
        self.with_group(entry, |group, now| {
            group.clamp_future_timestamps(now);
            self.remove_share_states_of_deleted_topics(entry, group, now);
            if let Err(code) = self.expire_offsets(entry, group, now) {
                tracing::info!(group = %group.id, %code, "expired offsets cannot be removed");
                return AfterExpiry::KeepInMemory;
            }

            if group.is_disposable() {
                self.delete_empty_group(entry, group, now)
            } else if group.is_dead() && !group.has_in_flight() {
                // The group was deleted or unloaded earlier, and no tombstone is waiting to become durable.
                AfterExpiry::RemoveFromMemory
            } else {
                AfterExpiry::KeepInMemory
            }
        })
    }

    fn delete_empty_group(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> AfterExpiry {
        if !group.was_stored() {
            // The log has no metadata of this group, so the group needs no tombstone.
            self.runtime.forget_holder(entry, group.holder.as_ref(), now.wall_ms);
            group.close(ResponseError::CoordinatorNotAvailable, now);
            return AfterExpiry::RemoveFromMemory;
        }

        // `finish_change` will remove the group from memory when the tombstones are durable.
        if let Err(code) = self.delete(entry, group, now) {
            tracing::info!(group = %group.id, %code, "empty group cannot be removed");
        }
        AfterExpiry::KeepInMemory
    }

    fn expire_offsets(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        // Look for misplaced offsets again, because a commit may have been in flight while its topic was restored.
        group.offsets_placed_for_version = None;
        self.move_misplaced_offsets(entry, group, now)?;

        let image = self.catalog.image();
        let mut partitions = group.removable_offsets(&image, now);
        // A deleted topic keeps its offsets for as long as it can be restored.
        partitions.retain(|partition| !group.is_offset_retained(&image, partition));
        self.remove_offsets(entry, group, partitions, now)?;
        Ok(())
    }

    /// Removes a group's offsets of deleted topics. If a topic can be restored, or was restored, its offsets are moved
    /// to another name instead: see [`super::restore`].
    ///
    /// Nothing waits for the tombstones, because readers already ignore the offsets of deleted topics: see
    /// [`super::OffsetCommitValue::is_current`].
    fn remove_offsets_of_deleted_topics(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) {
        self.remove_share_states_of_deleted_topics(entry, group, now);
        if let Err(code) = self.move_misplaced_offsets(entry, group, now) {
            tracing::warn!(group = %group.id, %code, "offsets of deleted or restored topics cannot be moved yet");
        }

        let offsets = group.offsets_of_deleted_topics(&self.catalog.image());
        if !offsets.is_empty() {
            tracing::info!(group = %group.id, offsets = offsets.len(), "removing offsets of deleted topics");
        }
        if let Err(code) = self.remove_offsets(entry, group, offsets, now) {
            tracing::warn!(group = %group.id, %code, "offsets of deleted topics cannot be removed yet");
        }
    }

    /// Removes or moves the offsets of each topic that is deleted or restored, on whichever broker that happens.
    async fn watch_deleted_topics(self: &Arc<Self>) {
        let mut changes = self.catalog.watch();
        let mut live_topics = self.catalog.image().topic_names.clone();
        let mut restorable_topics = self.catalog.image().retained.clone();

        while changes.changed().await.is_ok() {
            let image = self.catalog.image();

            let is_topic_deleted = !Arc::ptr_eq(&live_topics, &image.topic_names)
                && live_topics.keys().any(|id| !image.topic_names.contains_key(id));
            let have_restorable_topics_changed = !Arc::ptr_eq(&restorable_topics, &image.retained);
            live_topics = image.topic_names.clone();
            restorable_topics = image.retained.clone();

            if is_topic_deleted || have_restorable_topics_changed {
                self.visit_all_groups(Self::follow_deleted_topics).await;
            }
        }
    }

    fn follow_deleted_topics(self: &Arc<Self>) {
        for entry in self.runtime.partitions.entries() {
            self.with_group(&entry, |group, now| self.remove_offsets_of_deleted_topics(&entry, group, now));
        }
    }
}
