//! The controller's schedule of restore points. It creates those that are due, and deletes the expired ones.
//!
//! Each round also updates the numbers for the metrics: how many points are usable, how old the newest one is, and how old
//! the one is that `lockgate backup copy` has last copied to another bucket.

use std::sync::Arc;
use std::time::Duration;

use lockgate_extensions::RestorePointStatus;
use lockgate_monitoring::metrics::ObservedRestorePoints;
use lockgate_services::control::ControlError;
use tokio::time::sleep;

use super::{PointRetention, RETRY_PAUSE_MS, RestorePoints, failed};

/// Pause of the schedule after a failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// The time that a new controller gets to open the catalog, before the schedule checks again whether it is open.
const CATALOG_OPEN_PAUSE: Duration = Duration::from_millis(RETRY_PAUSE_MS.start);

/// The metrics of the *usable* points: those that are kept and not damaged.
#[derive(Clone, Copy)]
pub(super) struct UsablePoints {
    count: usize,
    /// Until there is a point, this and the next field have the time at which this controller began to count.
    newest_point_ms: i64,
    last_copied_point_ms: i64,
}

enum RoundOutcome {
    ScheduleOff,
    NextPointDueIn(Duration),
    PointCreated,
}

impl RestorePoints {
    /// While this broker is the controller, it creates the points that are due and deletes the expired ones.
    pub(in crate::runtime) async fn run(self: Arc<Self>) {
        let catalog = &self.cluster.catalog;
        loop {
            if !catalog.leads() {
                self.wait_to_become_controller().await;
                continue;
            }

            self.start_counting();
            // The pause is limited, because points also expire while no new one is due.
            let max_pause = Duration::from_millis(self.settings.garbage_age_ms);
            let pause = match self.run_round().await {
                Ok(RoundOutcome::ScheduleOff) => max_pause,
                Ok(RoundOutcome::NextPointDueIn(time_left)) => time_left,
                // The next round follows at once, so that the metrics show the new point.
                Ok(RoundOutcome::PointCreated) => Duration::ZERO,
                Err(error) => {
                    tracing::warn!(error = error.reason, "restore points not updated, retrying");
                    FAILURE_PAUSE
                }
            };
            sleep(pause.min(max_pause)).await;
        }
    }

    /// Clears the metrics, which only the controller has, and waits until this broker is the controller.
    async fn wait_to_become_controller(&self) {
        *self.state.usable_points.lock() = None;
        _ = self.handle.status().wait_for(|status| status.controller_epoch.is_some()).await;
        sleep(CATALOG_OPEN_PAUSE).await;
    }

    /// The time since `time_ms`, or 0 if that is in the future.
    fn age_seconds(&self, time_ms: i64) -> u64 {
        let age_ms = self.clock.now_ms().saturating_sub(time_ms).max(0);
        age_ms.unsigned_abs() / 1_000
    }

    /// Initializes the metrics in the first round of a new controller.
    fn start_counting(&self) {
        let now_ms = self.clock.now_ms();
        let mut metrics = self.state.usable_points.lock();
        if metrics.is_none() {
            *metrics = Some(UsablePoints { count: 0, newest_point_ms: now_ms, last_copied_point_ms: now_ms });
        }
    }

    /// Reads which point was last copied to a backup, and notes its creation time for the metrics.
    async fn note_last_copy(&self) -> Result<(), ControlError> {
        let Some(copied_point) = self.points().read_last_copy().await.map_err(failed)? else { return Ok(()) };
        if let Some(metrics) = &mut *self.state.usable_points.lock() {
            metrics.last_copied_point_ms = copied_point.created_ms;
        }
        Ok(())
    }

    /// Deletes expired points, updates the metrics, and creates a point if one is due.
    async fn run_round(&self) -> Result<RoundOutcome, ControlError> {
        let _creation_guard = self.state.creating.lock().await;
        if self.settings.backup_copy_max_age_ms > 0 {
            self.note_last_copy().await?;
        }

        let creation_times_ms = self.delete_expired().await?;
        let newest_usable_point_ms = creation_times_ms.iter().max().copied();
        if let Some(metrics) = &mut *self.state.usable_points.lock() {
            metrics.count = creation_times_ms.len();
            metrics.newest_point_ms = newest_usable_point_ms.unwrap_or(metrics.newest_point_ms);
        }

        self.create_if_due(newest_usable_point_ms).await
    }

    async fn create_if_due(&self, newest_usable_point_ms: Option<i64>) -> Result<RoundOutcome, ControlError> {
        let age_ms = newest_usable_point_ms.map(|at_ms| (self.clock.now_ms() - at_ms).max(0).unsigned_abs());
        let interval_ms = self.settings.backup_interval_ms;
        if interval_ms == 0 {
            return Ok(RoundOutcome::ScheduleOff);
        }
        if let Some(age_ms) = age_ms
            && age_ms < interval_ms
        {
            return Ok(RoundOutcome::NextPointDueIn(Duration::from_millis(interval_ms - age_ms)));
        }

        self.create("schedule", PointRetention::FromSettings).await?;
        Ok(RoundOutcome::PointCreated)
    }

    /// Deletes the expired points, and returns the creation times of the undamaged ones that stay.
    async fn delete_expired(&self) -> Result<Vec<i64>, ControlError> {
        let points = self.points().statuses().await.map_err(failed)?;
        // This is the earlier of the own and the cluster's time, so that a clock that is ahead deletes nothing too soon.
        let now_ms = self.clock.expiry_now_ms();
        let is_expired = |point: &RestorePointStatus| point.expires_ms.is_some_and(|at_ms| at_ms <= now_ms);

        // If the schedule has produced no usable point, the last undamaged point is kept even after it has expired.
        let has_usable_scheduled_point =
            points.iter().any(|point| point.reason == "schedule" && !is_expired(point) && !point.is_damaged());
        let is_schedule_behind = self.settings.backup_interval_ms > 0 && !has_usable_scheduled_point;
        let protected_point = if is_schedule_behind { points.iter().rfind(|point| !point.is_damaged()) } else { None };

        let mut creation_times_ms = Vec::new();
        for point in &points {
            if is_expired(point) && Some(point) != protected_point {
                self.points().delete(&point.id).await.map_err(failed)?;
                tracing::info!(id = point.id, "restore point expired");
            } else if !point.is_damaged() {
                creation_times_ms.push(point.created_ms);
            }
        }
        Ok(creation_times_ms)
    }

    /// Returns the values for the metrics. They are all 0 unless this broker is the controller.
    pub(in crate::runtime) fn observe(&self) -> ObservedRestorePoints {
        let UsablePoints { count, newest_point_ms, last_copied_point_ms } = match *self.state.usable_points.lock() {
            Some(metrics) if self.cluster.catalog.leads() => metrics,
            _ => return ObservedRestorePoints::default(),
        };

        let copy_max_age_seconds = self.settings.backup_copy_max_age_ms.div_ceil(1_000);
        let uses_points = count > 0 || self.settings.backup_interval_ms > 0;
        ObservedRestorePoints {
            count,
            age_seconds: if uses_points { self.age_seconds(newest_point_ms) } else { 0 },
            copy_age_seconds: if copy_max_age_seconds > 0 { self.age_seconds(last_copied_point_ms) } else { 0 },
            copy_max_age_seconds,
            interval_seconds: self.settings.backup_interval_ms / 1_000,
        }
    }
}
