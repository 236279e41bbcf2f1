//! Notifications for systemd: ready, reloading, stopping, and the watchdog. Without systemd they do nothing.

use std::convert::Infallible;
use std::time::Duration;

use lockgate_common::ticks::{SLOW_TICK, sleep_about};
use sd_notify::{NotifyState, notify, watchdog_enabled};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

/// How often the status is refreshed while the broker is not ready.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of a ready broker is longer, so that an idle broker seldom wakes.
const READY_STATUS_INTERVAL: Duration = SLOW_TICK;
/// How often the watchdog is notified within its timeout, so that one late notification causes no restart.
const NOTIFICATIONS_PER_TIMEOUT: u32 = 3;

fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = notify(states) {
        tracing::warn!(%error, "systemd cannot be notified");
    }
}

pub(super) fn notify_ready() {
    send(&[NotifyState::Ready]);
}

/// Tells systemd that a reload has begun. [`notify_ready`] has to follow.
pub(super) fn notify_reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => send(&[NotifyState::Reloading, now]),
        Err(_) => send(&[NotifyState::Reloading]),
    }
}

pub(super) fn notify_stopping() {
    send(&[NotifyState::Stopping]);
}

/// Shows in the status why the broker cannot open its storage, until it has done so.
pub(super) async fn report_start_obstacles(mut obstacles: watch::Receiver<Option<&'static str>>) {
    while obstacles.changed().await.is_ok() {
        let status = obstacles.borrow_and_update().unwrap_or_default();
        send(&[NotifyState::Status(status)]);
    }
}

/// Keeps the status current that `systemctl status` and `lockgate fleet` show: `ready`, or why the broker is not ready.
pub(super) async fn report_status(not_ready: impl Fn() -> Option<String>) -> Infallible {
    let mut last_status = String::new();
    loop {
        let status = not_ready().unwrap_or_else(|| "ready".to_owned());
        if status != last_status {
            send(&[NotifyState::Status(&status)]);
            last_status = status;
        }
        sleep_about(if last_status == "ready" { READY_STATUS_INTERVAL } else { STATUS_INTERVAL }).await;
    }
}

/// Starts the watchdog, if the unit has one: systemd restarts a broker whose runtime does not run tasks any more. The
/// watchdog does not check whether the broker is ready, because a restart does not help if the bucket is not reachable.
pub(super) fn start_watchdog() {
    let Some(timeout) = watchdog_enabled() else { return };
    tokio::spawn(async move {
        // `interval` panics if the period is zero.
        let period = (timeout / NOTIFICATIONS_PER_TIMEOUT).max(Duration::from_millis(1));
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            send(&[NotifyState::Watchdog]);
        }
    });
}
