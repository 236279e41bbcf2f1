//! Mirrors as text. Names and errors come from the source, so they are escaped.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_client::admin::{
    DivergedTopic, MirrorLag, MirrorProblem, MirrorSource, MirrorState, MirrorStatus, MirrorTopicStatus, mirror_lag,
    mirror_source_name,
};
use lockgate_common::duration;

use crate::output::{Layout, Table, format_time, or_dash, printable};

/// The width of the names in the list of settings: the longest name and two spaces.
const SETTING_NAME_WIDTH: usize = 21;

pub(super) fn list(mirrors: &[MirrorStatus]) -> Table {
    let mut table = Table::new(&["MIRROR", "STATE", "SOURCE", "TOPICS", "LAG", "LAG TIME", "PROBLEMS"])
        .optional(&["TOPICS", "SOURCE"]);
    for mirror in mirrors {
        let problems = problem_summaries(mirror);
        let MirrorLag { records: lag_records, seconds: lag_seconds } = mirror_lag(mirror);
        table.add_row(vec![
            mirror.name.clone(),
            mirror.state.name().to_owned(),
            mirror_source_name(&mirror.spec.source),
            (mirror.topics.len() - count_topics(mirror, MirrorState::Skipped)).to_string(),
            or_dash(lag_records),
            or_dash(lag_seconds.map(duration::approximate)),
            if problems.is_empty() { "-".to_owned() } else { problems.join(", ") },
        ]);
    }
    table
}

fn count_topics(mirror: &MirrorStatus, state: MirrorState) -> usize {
    mirror.topics.iter().filter(|topic| topic.state == state).count()
}

/// The numbers of stopped and skipped topics, each other kind of problem once, and the mirror's error.
fn problem_summaries(mirror: &MirrorStatus) -> Vec<String> {
    let mut summaries = Vec::new();
    for state in [MirrorState::Stopped, MirrorState::Skipped] {
        let count = count_topics(mirror, state);
        if count > 0 {
            summaries.push(format!("{count} {}", state.name()));
        }
    }

    let mut reasons: BTreeSet<_> = mirror.problems.iter().map(|problem| problem.reason.clone()).collect();
    reasons.remove(MirrorProblem::STOPPED_TOPIC);
    reasons.remove(MirrorProblem::SKIPPED_TOPIC);
    summaries.extend(reasons);

    if let Some(error) = &mirror.error {
        summaries.push(error.clone());
    }
    summaries
}

pub(super) fn status(mirror: &MirrorStatus, with_partitions: bool, layout: Layout) -> String {
    let partitions = if with_partitions { format!("\n{}", partitions(mirror).text(layout)) } else { String::new() };
    format!("{}\n{}{partitions}", settings(mirror), topics(mirror, layout))
}

/// The topics with their lag, and the notes.
pub(super) fn topics(mirror: &MirrorStatus, layout: Layout) -> String {
    let mut table = Table::new(&["TOPIC", "SOURCE TOPIC", "STATE", "PARTITIONS", "LAG", "LAG TIME"])
        .optional(&["SOURCE TOPIC", "PARTITIONS"]);
    for topic in &mirror.topics {
        table.add_row(vec![
            topic.name.clone(),
            topic.source_name.clone(),
            topic.state.name().to_owned(),
            topic.partition_count.to_string(),
            or_dash(topic.lag_records),
            or_dash(topic.lag_seconds.map(duration::approximate)),
        ]);
    }
    format!("{}{}", table.text(layout), notes(mirror))
}

/// Describes a new mirror. Its status lists partitions only if it is to stop at a time or at offsets. They are shown
/// then, so that the user sees where each will end.
pub(super) fn created(mirror: &MirrorStatus, layout: Layout) -> String {
    if mirror.topics.iter().any(|topic| !topic.partitions.is_empty()) {
        format!("{}\n{}", partitions(mirror).text(layout), topics(mirror, layout))
    } else {
        topics(mirror, layout)
    }
}

/// The result of a promotion or failover.
pub(super) fn ends(mirror: &MirrorStatus, layout: Layout) -> String {
    let promoted = count_topics(mirror, MirrorState::Promoted);
    let failed_over = count_topics(mirror, MirrorState::FailedOver);
    let mut text =
        format!("{}{}Writable topics: {}.\n", partitions(mirror).text(layout), notes(mirror), promoted + failed_over);
    if failed_over > 0 {
        text += "Records from END on are missing. SOURCE END is the last one that was seen; the source may have had \
                 more. A transaction may be complete in some partitions only.\n";
    }
    text
}

/// A line for the mirror's error, and for each warning, note about a topic, and problem.
pub(super) fn notes(mirror: &MirrorStatus) -> String {
    let notes_of_topics = Vec::from_iter(mirror.topics.iter().flat_map(topic_notes));
    let problem_texts = BTreeSet::from_iter(mirror.problems.iter().map(|problem| &problem.message));
    let note_texts = BTreeSet::from_iter(&notes_of_topics);

    // The same text can be a warning, a topic's note and a problem. It is shown once: as a problem, or else as a note.
    let mut lines = Vec::new();
    if let Some(error) = &mirror.error {
        lines.push(format!("Error: {error}"));
    }
    for warning in &mirror.warnings {
        let is_shown_below = problem_texts.contains(warning) || note_texts.contains(warning);
        if !is_shown_below {
            lines.push(format!("Warning: {warning}"));
        }
    }
    lines.extend(notes_of_topics.iter().filter(|note| !problem_texts.contains(note)).cloned());
    lines.extend(mirror.problems.iter().map(|problem| format!("Problem: {}", problem.message)));

    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn topic_notes(topic: &MirrorTopicStatus) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(reason) = &topic.reason {
        notes.push(format!("{} is {}: {reason}", topic.name, topic.state.name()));
    }

    // One failure usually concerns all partitions, so only the first is shown.
    for partition in &topic.partitions {
        if let Some(error) = &partition.error {
            notes.push(format!("{}, partition {}: {error}", topic.name, partition.partition));
            break;
        }
    }

    if let Some(diverged) = &topic.diverged {
        notes.extend(diverged_notes(topic, diverged));
    }
    notes
}

/// Describes a local topic whose records differ from the source's, with the offsets that only it has.
fn diverged_notes(topic: &MirrorTopicStatus, diverged: &DivergedTopic) -> Vec<String> {
    let first = format!("{} has diverged from the source's topic, which is copied to {}.", diverged.name, topic.name);
    let mut notes = vec![first];
    for range in &diverged.only_here {
        let partition = range.partition;
        let last = range.end.saturating_sub(1);
        notes.push(format!("  Only in {}: partition {partition}, offsets {} to {last}", diverged.name, range.start));
    }
    notes
}

fn partitions(mirror: &MirrorStatus) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "END", "SOURCE END", "BEHIND"]);
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            let behind = match (partition.source_end, partition.end) {
                (Some(source_end), Some(end)) => Some(source_end.saturating_sub(end).max(0)),
                _ => None,
            };
            table.add_row(vec![
                topic.name.clone(),
                partition.partition.to_string(),
                or_dash(partition.end),
                or_dash(partition.source_end),
                or_dash(behind),
            ]);
        }
    }
    table
}

/// The settings that are set, a line each.
fn settings(mirror: &MirrorStatus) -> String {
    let spec = &mirror.spec;
    let mut lines = SettingLines::default();
    lines.add("Mirror", &mirror.name);
    lines.add("State", mirror.state.name());
    lines.add("Source", &mirror_source_name(&spec.source));
    if let Some(cluster_id) = &mirror.source_cluster_id {
        lines.add("Source cluster id", cluster_id);
    }
    // With a credential, TLS and login are in the brokers' config file and not in the spec.
    if spec.source.credential.is_none() {
        lines.add("Security", &security(&spec.source));
    }

    lines.add("Topics", &spec.topics.join(", "));
    lines.add("Excluded topics", &spec.exclude_topics.join(", "));
    if spec.groups.is_empty() {
        lines.add("Groups", "none");
    } else if mirror.state.is_final() {
        // The brokers count the groups only while they copy them.
        lines.add("Groups", &spec.groups.join(", "));
    } else {
        lines.add("Groups", &format!("{} ({} copied)", spec.groups.join(", "), mirror.groups));
    }
    lines.add_flag("Schemas", spec.schemas);
    lines.add_flag("ACLs", spec.acls);
    lines.add_flag("ACLs on the cluster", spec.cluster_acls);
    lines.add_flag("Quotas", spec.quotas);
    lines.add_flag("Users", spec.users);

    lines.add("Renamed", &pairs(&spec.rename));
    lines.add("Topic prefix", &spec.topic_prefix);
    lines.add_flag("Follows retention", spec.follow_retention);
    lines.add("Topic configs", &pairs(&spec.topic_configs));

    if let Some(time_ms) = spec.stop_at_ms {
        lines.add("Stops at", &format_time(time_ms));
    }
    lines.add("Stops at offsets", &pairs(&spec.stop_at_offsets));
    if let Some(limit) = spec.max_bytes_per_second {
        lines.add("Bytes per second", &format!("at most {limit}"));
    }
    lines.add_flag("Deletion protection", spec.deletion_protection);
    lines.text
}

#[derive(Default)]
struct SettingLines {
    text: String,
}

impl SettingLines {
    /// Adds a line, unless the value is empty.
    fn add(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.text += &format!("{name:<SETTING_NAME_WIDTH$}{}\n", printable(value));
        }
    }

    fn add_flag(&mut self, name: &str, is_set: bool) {
        if is_set {
            self.add(name, "yes");
        }
    }
}

fn pairs(map: &BTreeMap<String, impl std::fmt::Display>) -> String {
    map.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
}

fn security(source: &MirrorSource) -> String {
    let transport = match &source.tls {
        None => "plaintext",
        Some(tls) if tls.client_certificate.is_some() => "TLS with a client certificate",
        Some(_) => "TLS",
    };
    match &source.sasl {
        Some(sasl) => format!("{transport}, {} as {}", sasl.mechanism, sasl.username),
        None => transport.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mirror() -> MirrorStatus {
        let status = json!({
            "name": "old", "error": "down\u{1b}[2J", "spec": {"source": {"bootstrap_servers": ["k:1"]}, "topics": ["*"]},
            "topics": [
                {"name": "a-old", "source_name": "a", "lag_records": 3, "lag_seconds": 95,
                 "diverged": {"name": "a", "only_here": [{"partition": 1, "start": 10, "end": 13}]}},
                {"name": "b", "state": "stopped", "reason": "truncated\nWarning: forged", "lag_records": 4, "lag_seconds": 2},
                {"name": "c", "state": "skipped", "reason": "the name is taken"},
                {"name": "d", "state": "failed-over", "partitions": [{"partition": 0, "end": 5, "source_end": 9}]},
            ],
        });
        serde_json::from_value(status).expect("a status")
    }

    fn words(text: &str) -> String {
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn list_has_the_lag_of_topics_that_are_copied_and_the_problems() {
        let text = words(&list(&[mirror()]).to_string());
        assert!(text.contains("old mirroring k:1 3 7 1m 35s 1 stopped, 1 skipped, down"), "{text}");
    }

    #[test]
    fn groups_are_counted_only_while_they_are_copied() {
        let mut mirror = mirror();
        mirror.spec.groups = vec!["*".to_owned()];
        assert!(words(&settings(&mirror)).contains("Groups * (0 copied)"));
        mirror.state = MirrorState::Promoted;
        assert!(!settings(&mirror).contains("copied"));
    }

    #[test]
    fn status_names_records_that_exist_only_here_and_escapes_the_sources_text() {
        let with_partitions = true;
        let text = status(&mirror(), with_partitions, Layout::Plain);
        assert!(text.contains("Only in a: partition 1, offsets 10 to 12\n"), "{text}");
        assert!(text.contains("b is stopped: truncated\\nWarning: forged\n") && !text.contains('\u{1b}'), "{text}");
    }

    #[test]
    fn ends_show_what_a_failover_has_left_behind() {
        let text = words(&ends(&mirror(), Layout::Plain));
        assert!(text.contains("d 0 5 9 4") && text.contains("Writable topics: 1. Records from END on"), "{text}");
    }
}
