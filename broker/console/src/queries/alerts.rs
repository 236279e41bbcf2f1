//! The alerts of the monitoring role that a broker can decide on by itself, with their runbooks.

use lockgate_metrics::ObservedState;
use serde::{Deserialize, Serialize};

use super::history::{History, SAMPLE_MS, Sample};

/// `make docs` copies it to `docs/alerts.md`, so its links are relative to that folder.
const RUNBOOKS: &str = include_str!("../../runbooks.md");
const DAY_SECONDS: i64 = 86_400;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Alert {
    pub(crate) name: String,
    /// The group that it is about, if not the broker.
    pub(crate) group: Option<String>,
}

/// The thresholds are those of `lockgate.rules.yml`.
fn conditions(state: &ObservedState, history: &History) -> [(&'static str, bool); 16] {
    let mean = |minutes: usize, of: fn(&Sample) -> f64| {
        let count = minutes * 60_000 / SAMPLE_MS as usize;
        history.newest(count).iter().map(of).sum::<f64>() / count as f64
    };
    let (now, cluster, (free, total)) = (state.clock_ms / 1_000, &state.cluster, state.volume);
    let (authority_start, authority_end) = state.authority_validity;
    [
        ("LockgateBrokerGone", mean(10, |sample| sample.lost_brokers) > 0.0),
        ("LockgateCatalogUntrusted", !cluster.catalog_trusted),
        ("LockgateShardUnserved", cluster.unserved_shards > 0),
        ("LockgateBucketSlow", cluster.shards.iter().any(|shard| shard.undurable_ms > 5_000)),
        ("LockgateJournalLost", cluster.journals_lost > 0),
        ("LockgateClockSkew", cluster.skew_seconds.abs() > 20),
        ("LockgatePartitionOffline", state.partitions_offline > 0),
        ("LockgateSegmentDamaged", state.scrubbed.damaged_segments > 0),
        ("LockgateDiskFull", free.saturating_sub(state.volume_reserve) < total / 20),
        ("LockgateCertificateEnds", state.certificates.iter().any(|(_, end)| end - now < DAY_SECONDS)),
        ("LockgateAuthorityEnds", authority_end - now < 30 * DAY_SECONDS),
        ("LockgateAuthorityInvalid", !(authority_start..=authority_end).contains(&now)),
        ("LockgateAuthenticationFailures", mean(5, |sample| sample.authentication_failures) > 1.0),
        ("LockgateGroupsOmitted", state.group_series_omitted > 0),
        ("LockgateTransactionsTimeOut", mean(15, |sample| sample.timed_out_transactions) > 0.0),
        ("LockgateConnectionsRefused", mean(5, |sample| sample.refused_connections) > 0.0),
    ]
}

pub(super) fn firing(state: &ObservedState, history: &History, is_visible: impl Fn(&str) -> bool) -> Vec<Alert> {
    let own = conditions(state, history)
        .into_iter()
        .filter(|(_, holds)| *holds)
        .map(|(name, _)| Alert { name: name.to_owned(), group: None });
    let falls_behind = |group: &str| {
        history
            .lags_of(group)
            .last_chunk::<16>()
            .is_some_and(|[(_, first), .., (_, last)]| *first > 1_000 && last > first)
    };
    let groups = state.single_groups.iter().filter(|group| falls_behind(&group.group) && is_visible(&group.group));
    own.chain(groups.map(|group| Alert { name: "LockgateGroupLags".to_owned(), group: Some(group.group.to_string()) }))
        .collect()
}

/// Paragraphs, each with text and code in turns. Links become the names of their pages.
pub(crate) fn runbook(alert: &str) -> Vec<Vec<String>> {
    let section =
        RUNBOOKS.split("\n## ").find_map(|section| section.strip_prefix(alert)?.strip_prefix('\n')).unwrap_or_default();
    let links = regex::Regex::new(r"\[([^\]]+)\]\(([^)]+)\)").expect("a valid pattern");
    let text = links.replace_all(section.trim(), "$1 (`$2`)");
    text.split("\n\n").map(|paragraph| paragraph.split('`').map(str::to_owned).collect()).collect()
}

#[cfg(test)]
mod tests {
    use lockgate_metrics::ObservedGroup;

    use super::*;

    #[test]
    fn growing_lag_is_an_alert_and_all_alerts_have_a_runbook() {
        let groups = ["growing", "steady", "hidden"]
            .map(|name| ObservedGroup { group: name.into(), ..ObservedGroup::default() });
        let state = ObservedState {
            single_groups: groups.into(),
            authority_validity: (0, i64::MAX),
            ..ObservedState::default()
        };
        let history = History::default();
        (0..16).for_each(|at| {
            history.add_lags(
                at,
                vec![("growing".into(), 2_000 + at), ("steady".into(), 2_000), ("hidden".into(), 2_000 + at)],
            )
        });
        let alerts = firing(&state, &history, |group| group != "hidden");
        assert_eq!(alerts.iter().map(|alert| alert.group.as_deref()).collect::<Vec<_>>(), [Some("growing")]);
        for name in conditions(&state, &history).map(|(name, _)| name).into_iter().chain([alerts[0].name.as_str()]) {
            assert!(runbook(name).concat().concat().len() > 50, "{name}");
        }
    }
}
