//! Evaluates the alerts of `lockgate.rules.yml` for which one broker's own state is enough, and finds their runbooks.

use std::collections::BTreeSet;
use std::time::Duration;

use lockgate_cluster_state::{Address, BrokerId};
use lockgate_extensions::{LimitUsage, NoticedDamage};
use lockgate_monitoring::metrics::{ObservedGroup, ObservedShare, ObservedState};
use serde::{Deserialize, Serialize};

use super::history::{History, SAMPLE_MS, Sample};

/// The runbooks of all alerts. `make docs` copies the file to `docs/alerts.md`, so its links are relative to `docs`.
const RUNBOOKS: &str = include_str!("../../runbooks.md");
const DAY_SECONDS: i64 = 86_400;
const BROKER_GONE: &str = "LockgateBrokerGone";
const STALLED_SECONDS: u64 = 780;
const FAR_BEHIND_SECONDS: u64 = 300;
const RECORD_STUCK_AFTER: Duration = Duration::from_secs(600);
const RECORDS_DISCARDED_FOR: Duration = Duration::from_secs(900);
/// The rules report a group without members when it has been 5 minutes behind for 15 minutes.
const UNATTENDED_SECONDS: u64 = 20 * 60;
/// A growing lag raises an alert only if it was above this many records at the start of the compared time.
const MIN_GROWING_LAG: i64 = 1_000;
/// How many samples show whether a lag grows. The lag is sampled once a minute, so they span 15 minutes.
const LAG_GROWTH_SAMPLES: usize = 16;
const NEARLY_REACHED_FRACTION: f64 = 0.8;
const MAX_TRANSACTION_SECONDS: i64 = 300;
const MAX_UNDURABLE_MS: u64 = 5_000;
const MAX_CLOCK_SKEW_SECONDS: i64 = 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Alert {
    pub(crate) name: String,
    /// The group that the alert is about. `None` if it is not about a group.
    pub(crate) group: Option<String>,
    /// Id and address of the other broker that the alert is about.
    pub(crate) broker: Option<(i32, String)>,
}

impl Alert {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), group: None, broker: None }
    }

    fn of_group(name: &str, group: &str) -> Self {
        Self { group: Some(group.to_owned()), ..Self::new(name) }
    }
}

/// The mean of one value of the samples over the last minutes.
fn mean_over_minutes(history: &History, minutes: usize, value_of: fn(&Sample) -> f64) -> f64 {
    let count = minutes * 60_000 / SAMPLE_MS as usize;
    history.newest(count).iter().map(value_of).sum::<f64>() / count as f64
}

fn is_nearly_reached(limit: &LimitUsage) -> bool {
    limit.max.is_some_and(|max| limit.used as f64 > NEARLY_REACHED_FRACTION * max as f64)
}

/// Whether restore points are on, and the newest one is older than two intervals and ten minutes.
fn is_restore_point_old(state: &ObservedState) -> bool {
    let points = state.cluster.restore_points;
    points.interval_seconds > 0 && points.age_seconds > 2 * points.interval_seconds + 600
}

/// Whether less than 5 % of the volume is free, not counting its reserve.
fn is_disk_full(state: &ObservedState) -> bool {
    let (free_bytes, volume_bytes) = state.volume;
    free_bytes.saturating_sub(state.volume_reserve_bytes) < volume_bytes / 20
}

/// Lists each alert with whether it fires. The thresholds are those of `lockgate.rules.yml`.
fn conditions(state: &ObservedState, history: &History) -> [(&'static str, bool); 28] {
    let now = state.clock_ms / 1_000;
    let cluster = &state.cluster;
    let restore_points = cluster.restore_points;
    let mut journal_copies = cluster.shards.iter().filter_map(|shard| shard.journal_copies);
    let mut namespace_limits = state.usage.namespaces.iter().flat_map(|namespace| &namespace.limits);
    let (authority_start, authority_end) = state.authority_validity;

    let failed_logins_per_second = mean_over_minutes(history, 5, |sample| sample.authentication_failures);
    let timeouts_per_second = mean_over_minutes(history, 15, |sample| sample.timed_out_transactions);
    let refusals_per_second = mean_over_minutes(history, 5, |sample| sample.refused_connections);

    [
        ("LockgateBucketUnavailable", state.bucket_outage.is_some()),
        ("LockgateTransactionOpen", state.oldest_transaction_seconds > MAX_TRANSACTION_SECONDS),
        ("LockgateCatalogUntrusted", !cluster.catalog_trusted),
        ("LockgateShardUnserved", cluster.unserved_shards > 0),
        ("LockgateBucketSlow", cluster.shards.iter().any(|shard| shard.undurable_ms > MAX_UNDURABLE_MS)),
        ("LockgateShardWaitsForJournal", !cluster.waiting_shards.is_empty()),
        ("LockgateJournalLost", cluster.journals_lost > 0),
        ("LockgateJournalCopiesMissing", journal_copies.any(|copies| copies.kept < copies.wanted)),
        ("LockgateShardDamaged", cluster.count_damage(NoticedDamage::OFFLINE) > 0),
        ("LockgateObjectsMissing", cluster.count_damage(NoticedDamage::MISSING_OBJECTS) > 0),
        ("LockgateRecordsUnreadable", cluster.count_damage(NoticedDamage::UNREADABLE) > 0),
        ("LockgateMergesFailing", cluster.count_damage(NoticedDamage::FAILING_MERGES) > 0),
        ("LockgateRestorePointOld", is_restore_point_old(state)),
        ("LockgateBackupCopyOld", restore_points.copy_age_seconds > restore_points.copy_max_age_seconds),
        ("LockgateClockSkew", cluster.skew_seconds.abs() > MAX_CLOCK_SKEW_SECONDS),
        ("LockgatePartitionOffline", state.partitions_offline > 0),
        ("LockgateSegmentDamaged", state.damaged_segments > 0),
        ("LockgateDiskFull", is_disk_full(state)),
        ("LockgateCertificateEnds", state.certificates.iter().any(|(_, end)| end - now < DAY_SECONDS)),
        ("LockgateAuthorityEnds", authority_end - now < 30 * DAY_SECONDS),
        ("LockgateAuthorityInvalid", !(authority_start..=authority_end).contains(&now)),
        ("LockgateAuthenticationFailures", failed_logins_per_second > 1.0),
        ("LockgateGroupsOmitted", state.group_series_omitted > 0),
        ("LockgateTransactionsTimeOut", timeouts_per_second > 0.0),
        ("LockgateConnectionsRefused", refusals_per_second > 0.0),
        ("LockgateLimitNear", state.usage.limits.iter().any(is_nearly_reached)),
        ("LockgateNamespaceLimitNear", namespace_limits.any(is_nearly_reached)),
        ("LockgateTokenKeysExpire", !state.expiring_token_keys.is_empty()),
    ]
}

/// The alerts that fire for this broker and for its groups. `is_visible` tells whether the user may see a group.
pub(super) fn firing(state: &ObservedState, history: &History, is_visible: impl Fn(&str) -> bool) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for (name, fires) in conditions(state, history) {
        if fires {
            alerts.push(Alert::new(name));
        }
    }

    // These are the groups that have metrics of their own. The broker's settings can exempt a group from alerts.
    for group in &state.groups_with_own_series {
        if !is_visible(&group.group) || group.is_exempt {
            continue;
        }
        if lags(group, history) {
            alerts.push(Alert::of_group("LockgateGroupLags", &group.group));
        }
        if group.lags.iter().any(|lag| lag.is_near_retention() && !lag.is_catching_up) {
            alerts.push(Alert::of_group("LockgateGroupNearRetention", &group.group));
        }
    }
    alerts
}

fn lags(group: &ObservedGroup, history: &History) -> bool {
    let committed_partitions = group.lags.iter().filter(|lag| !lag.is_uncommitted);
    let seconds_behind = committed_partitions.filter_map(|lag| lag.seconds).max().unwrap_or(0);
    // A limit in the group's own config replaces all other rules.
    if let Some(limit) = group.max_lag_seconds {
        return seconds_behind > limit;
    }
    if is_stalled(group) {
        return true;
    }

    let is_growing = is_lag_growing(&group.group, history);
    if group.members > 0 {
        return is_growing && seconds_behind > FAR_BEHIND_SECONDS;
    }
    // Consumers that assign their own partitions are no members.
    let is_catching_up = group.lags.iter().any(|lag| lag.is_catching_up);
    is_growing || (seconds_behind > UNATTENDED_SECONDS && !is_catching_up)
}

/// Whether a member has a partition with unread records, and has committed no progress for too long.
fn is_stalled(group: &ObservedGroup) -> bool {
    group.lags.iter().filter_map(|lag| lag.stall.as_ref()).any(|stall| stall.seconds > STALLED_SECONDS)
}

/// Whether a group's lag in records has grown. It stands in for the lag in time, which the history does not have.
fn is_lag_growing(group: &str, history: &History) -> bool {
    let samples = history.lags_of(group);
    let Some(recent_samples) = samples.last_chunk::<LAG_GROWTH_SAMPLES>() else { return false };
    let (_at_ms, earlier_lag) = recent_samples[0];
    let (_at_ms, current_lag) = recent_samples[LAG_GROWTH_SAMPLES - 1];
    earlier_lag > MIN_GROWING_LAG && current_lag > earlier_lag
}

pub(super) fn of_failed_broker((id, address): (BrokerId, Address)) -> Alert {
    Alert { broker: Some((id, address.to_string())), ..Alert::new(BROKER_GONE) }
}

/// The alerts of the visible share groups. `is_broken` tells whether a group's dead letter topic refuses records.
pub(super) fn of_shares(
    shares: Vec<ObservedShare>,
    is_visible: impl Fn(&str) -> bool,
    is_broken: impl Fn(&str) -> bool,
) -> Vec<Alert> {
    let mut firing = BTreeSet::new();
    for ObservedShare { group, open, since_discard, .. } in shares.iter().filter(|share| is_visible(&share.group)) {
        if open.oldest > RECORD_STUCK_AFTER {
            firing.insert(("LockgateShareRecordStuck", group));
        }
        if since_discard.is_some_and(|time| time < RECORDS_DISCARDED_FOR) {
            firing.insert(("LockgateShareRecordsDiscarded", group));
        }
        if open.awaiting_dead_letter > 0 && is_broken(group) {
            firing.insert(("LockgateDeadLettersWait", group));
        }
    }
    firing.into_iter().map(|(name, group)| Alert::of_group(name, group)).collect()
}

/// The paragraphs of an alert's runbook. Each is split at its backticks, so its pieces alternate between text and code.
/// A Markdown link becomes its text, followed by its target as code.
pub(crate) fn runbook(alert: &str) -> Vec<Vec<String>> {
    let section =
        RUNBOOKS.split("\n## ").find_map(|section| section.strip_prefix(alert)?.strip_prefix('\n')).unwrap_or_default();
    let links = regex::Regex::new(r"\[([^\]]+)\]\(([^)]+)\)").expect("a valid pattern");
    let text = links.replace_all(section.trim(), "$1 (`$2`)");
    text.split("\n\n").map(|paragraph| paragraph.split('`').map(str::to_owned).collect()).collect()
}

#[cfg(test)]
mod tests {
    use lockgate_monitoring::metrics::{ObservedGroup, OpenRecords};

    use super::*;

    #[test]
    fn an_old_open_record_is_an_alert_with_a_runbook() {
        let share = |(group, seconds): (&str, u64)| ObservedShare {
            group: group.to_owned(),
            topic: "jobs".to_owned(),
            open: OpenRecords { oldest: Duration::from_secs(seconds), ..OpenRecords::default() },
            ..ObservedShare::default()
        };
        let shares = [("stuck", 601), ("slow", 600), ("hidden", 601)].map(share);
        let alerts = of_shares(shares.into(), |group| group != "hidden", |_| true);
        assert_eq!(alerts.iter().map(|alert| alert.group.as_deref()).collect::<Vec<_>>(), [Some("stuck")]);
        assert!(runbook(&alerts[0].name).concat().concat().contains("dead letter"));
    }

    #[test]
    fn recent_discards_and_letters_for_a_broken_topic_are_alerts() {
        let share = |(group, seconds): (&str, u64)| ObservedShare {
            group: group.to_owned(),
            open: OpenRecords { awaiting_dead_letter: 1, ..OpenRecords::default() },
            since_discard: Some(Duration::from_secs(seconds)),
            ..ObservedShare::default()
        };
        let alerts =
            of_shares([("recent", 899), ("broken", 900)].map(share).into(), |_| true, |group| group == "broken");
        let found: Vec<_> = alerts.iter().map(|alert| (&*alert.name, alert.group.as_deref())).collect();
        assert_eq!(
            found,
            [("LockgateDeadLettersWait", Some("broken")), ("LockgateShareRecordsDiscarded", Some("recent"))]
        );
        assert!(alerts.iter().all(|alert| runbook(&alert.name).concat().concat().contains("dead letter")));
    }

    #[test]
    fn growing_lag_is_an_alert_and_all_alerts_have_a_runbook() {
        let groups = ["growing", "steady", "hidden"]
            .map(|name| ObservedGroup { group: name.into(), ..ObservedGroup::default() });
        let state = ObservedState {
            groups_with_own_series: groups.into(),
            authority_validity: (0, i64::MAX),
            ..ObservedState::default()
        };
        let history = History::default();
        for at in 0..16 {
            history.add_lags(
                at,
                vec![("growing".into(), 2_000 + at), ("steady".into(), 2_000), ("hidden".into(), 2_000 + at)],
            );
        }
        let alerts = firing(&state, &history, |group| group != "hidden");
        assert_eq!(alerts.iter().map(|alert| alert.group.as_deref()).collect::<Vec<_>>(), [Some("growing")]);
        for name in
            conditions(&state, &history).map(|(name, _)| name).into_iter().chain([alerts[0].name.as_str(), BROKER_GONE])
        {
            assert!(runbook(name).concat().concat().len() > 50, "{name}");
        }
    }
}
