//! The tables that `lockgate cluster status` prints.

use std::fmt::Write;

use lockgate_client::admin::{BrokerStatus, ClusterStatus, JournalMemberStatus};
use lockgate_common::duration;
use lockgate_extensions::BrokerProblem;

use super::rebalance;
use crate::damage;
use crate::output::{Layout, Table, dash_if_empty, format_time, join_list, or_dash};

pub(super) fn text(status: &ClusterStatus, layout: Layout) -> String {
    let mut text = summary(status).text(layout);
    let _ = write!(text, "\n{}", brokers(status).text(layout));
    for broker in &status.brokers {
        for problem in &broker.problems {
            let _ = writeln!(text, "(!) broker {}: {}", broker.id, problem.message);
        }
    }

    if !status.shards.is_empty() {
        let _ = write!(text, "\n{}", shards(status).text(layout));
    }
    if let Some(balancer) = &status.balancer {
        let _ = write!(text, "\n{}", rebalance::status_text(balancer, layout));
    }

    if let Some(command) = status.forget_command() {
        let _ = writeln!(text, "\n{}\n{}", journal_waits(status).text(layout), JournalMemberStatus::WAY_OUT);
        if status.shards.iter().flat_map(|shard| &shard.waits_for).any(|member| member.state == "running") {
            text.push_str(
                "A running member still has the records: make its keys valid again, or rewrite its credentials file.\n",
            );
        }
        let _ =
            writeln!(text, "If their disks are gone for good, accept the loss of the newest records:\n\n    {command}");
    }
    if !status.journal_losses.is_empty() {
        text.push('\n');
        for loss in &status.journal_losses {
            let _ = writeln!(text, "(!) Journal lost at {}: {loss}.", format_time(loss.accepted_ms));
        }
        let _ = writeln!(text, "This stays until `lockgate cluster dismiss-loss`.");
    }

    if !status.differing_settings.is_empty() {
        let _ = write!(text, "\n{}", differing_settings(status).text(layout));
    }
    for default in &status.remembered_defaults {
        let _ = writeln!(text, "\nRemembered topic default: {default}");
    }
    if let Some(resumes_ms) = status.retention_resumes_ms {
        let _ = writeln!(
            text,
            "\nThe cluster was restored, so retention and compaction are paused until {}. Raise retention.ms before then to \
             keep older records.",
            format_time(resumes_ms)
        );
    }
    if !status.held_features.is_empty() {
        let held = status.held_features.join(", ");
        let _ = writeln!(text, "\nFormats that wait for `lockgate cluster finalize`: {held}");
    }

    if !status.damage.is_empty() {
        let _ = write!(text, "\n{}", damage::status_text(&status.damage));
    }
    text
}

/// A sentence for each thing that keeps clients from writing or reading records.
pub(super) fn failures(status: &ClusterStatus) -> Vec<String> {
    let mut failures = Vec::new();
    for broker in &status.brokers {
        let stops_clients = |problem: &BrokerProblem| {
            problem.is_storage_failure() || [BrokerProblem::BUCKET, "listener"].contains(&problem.kind.as_str())
        };
        if broker.problems.iter().any(stops_clients) {
            failures.push(format!("Broker {} cannot serve all clients; see the lines with (!).", broker.id));
        }
    }

    let offline_shards = status.shards.iter().filter(|shard| shard.owner.is_none() || !shard.waits_for.is_empty());
    let numbers: Vec<u32> = offline_shards.map(|shard| shard.shard).collect();
    if !numbers.is_empty() {
        failures.push(format!("These shards are offline: {}.", join_list(&numbers)));
    }
    if !status.damage.is_empty() {
        failures.push("Brokers have found damage; run `lockgate cluster check`.".to_owned());
    }
    failures
}

fn summary(status: &ClusterStatus) -> Table {
    let mut table =
        Table::new(&["CLUSTER", "CONTROLLER", "BALANCED", "CATALOG", "FORMAT"]).optional(&["CATALOG", "FORMAT"]);
    table.add_row(vec![
        status.cluster_id.clone(),
        or_dash(status.controller),
        if status.balanced { "yes" } else { "no" }.to_owned(),
        status.catalog_version.to_string(),
        or_dash(status.format),
    ]);
    table
}

fn brokers(status: &ClusterStatus) -> Table {
    let has_revisions = status.brokers.iter().any(|broker| broker.revision.is_some());
    let mut columns =
        vec!["BROKER", "STATE", "SHARDS", "ZONE", "RELEASE", "ADDRESS", "UP", "CATALOG", "CLOCK", "INCARNATION"];
    if has_revisions {
        columns.push("REVISION");
    }
    let mut table = Table::new(&columns).optional(&["RELEASE", "UP", "CATALOG", "CLOCK", "REVISION", "INCARNATION"]);

    for broker in &status.brokers {
        let shards = status.shards_of(broker.id);
        let problem_mark = if broker.problems.is_empty() { "" } else { "(!)" };
        let mut row = vec![
            broker.id.to_string(),
            state(broker, &shards).to_owned() + problem_mark,
            dash_if_empty(&join_list(&shards)),
            dash_if_empty(&broker.zone),
            broker.release.clone(),
            or_dash(broker.address.as_ref()),
            duration::approximate(broker.up_seconds),
            behind(status.catalog_version, broker.catalog_version),
            format!("{:+} ms", broker.clock_ahead_ms),
            or_dash(broker.incarnation.as_ref()),
        ];
        if has_revisions {
            row.push(or_dash(broker.revision.as_ref()));
        }
        table.add_row(row);
    }
    table
}

fn state(broker: &BrokerStatus, shards: &[u32]) -> &'static str {
    if !broker.draining {
        "serving"
    } else if shards.is_empty() {
        "drained"
    } else {
        "draining"
    }
}

/// How many versions a broker's catalog is behind the newest one.
fn behind(newest_version: u64, applied_version: u64) -> String {
    match newest_version.saturating_sub(applied_version) {
        0 => "current".to_owned(),
        missing => format!("{missing} behind"),
    }
}

fn shards(status: &ClusterStatus) -> Table {
    let has_journals = status.shards.iter().any(|shard| shard.journal_copies.is_some());
    let mut columns = vec!["SHARD", "OWNER", "EPOCH", "PARTITIONS", "OLDEST WRITE"];
    if has_journals {
        columns.push("JOURNAL COPIES");
    }
    let mut table = Table::new(&columns);

    for shard in &status.shards {
        let mut row = vec![
            shard.shard.to_string(),
            or_dash(shard.owner),
            or_dash(shard.epoch),
            shard.partitions.to_string(),
            if shard.oldest_write_ms > 0 { format!("{} ms", shard.oldest_write_ms) } else { "-".to_owned() },
        ];
        if has_journals {
            row.push(or_dash(shard.journal_copies.map(|copies| format!("{} of {}", copies.kept, copies.wanted))));
        }
        table.add_row(row);
    }
    table
}

/// The settings on which the brokers disagree, with a row for each value.
fn differing_settings(status: &ClusterStatus) -> Table {
    let mut table = Table::new(&["DIFFERING SETTING", "VALUE", "BROKERS"]);
    for row in &status.differing_settings {
        table.add_row(vec![row.setting.clone(), row.value.clone(), row.brokers.join(", ")]);
    }
    table
}

fn journal_waits(status: &ClusterStatus) -> Table {
    let mut table = Table::new(&["SHARD", "WAITS FOR JOURNAL MEMBER", "STATE", "WAITED"]);
    for shard in &status.shards {
        for member in &shard.waits_for {
            let waited = duration::approximate(member.waited_ms / 1_000);
            table.add_row(vec![shard.shard.to_string(), member.address.clone(), member.state.clone(), waited]);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{BalancerStatus, ShardStatus};
    use lockgate_extensions::JournalCopies;

    use super::*;

    fn status() -> ClusterStatus {
        let broker = |id: i32, zone: &str, up_seconds, clock_ahead_ms| BrokerStatus {
            id,
            zone: format!("eu-central-1{zone}"),
            release: "1.2.3".to_owned(),
            revision: None,
            address: Some(format!("10.0.{id}.12:9094")),
            incarnation: Some(format!("{id}f0c3a52-6b1e-4d0e-9a51-3c1f2d7e8b90")),
            up_seconds,
            draining: false,
            catalog_version: 118,
            clock_ahead_ms,
            problems: Vec::new(),
        };
        let shard = |shard| ShardStatus {
            shard,
            owner: None,
            epoch: None,
            partitions: 0,
            oldest_write_ms: 0,
            waits_for: Vec::new(),
            journal_copies: (shard > 0).then_some(JournalCopies { kept: 3, wanted: 3 }),
        };
        ClusterStatus {
            damage: Vec::new(),
            differing_settings: Vec::new(),
            held_features: Vec::new(),
            journal_losses: Vec::new(),
            retention_resumes_ms: None,
            remembered_defaults: Vec::new(),
            cluster_id: "y5mPfUQvTAm0mMxkqzrmJg".to_owned(),
            controller: Some(1),
            balanced: true,
            catalog_version: 118,
            format: Some(12),
            brokers: vec![broker(0, "a", 273_840, -2), broker(1, "b", 273_815, 0), broker(2, "c", 95, 14)],
            shards: vec![
                ShardStatus { owner: Some(1), epoch: Some(3), partitions: 1, ..shard(0) },
                ShardStatus { owner: Some(0), epoch: Some(5), partitions: 31, ..shard(1) },
                ShardStatus { owner: Some(1), epoch: Some(4), partitions: 31, oldest_write_ms: 74, ..shard(2) },
                ShardStatus { owner: Some(2), epoch: Some(9), partitions: 30, ..shard(3) },
                ShardStatus { owner: Some(2), epoch: Some(8), partitions: 30, ..shard(4) },
            ],
            balancer: Some(BalancerStatus { state: "nothing to move".to_owned(), ..BalancerStatus::default() }),
        }
    }

    #[test]
    fn example_in_docs_is_up_to_date() {
        let page = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/cluster-operations.md");
        let page = std::fs::read_to_string(page).expect("the page");
        let shown = format!("```text\n$ lockgate cluster status\n{}```\n", text(&status(), Layout::Plain));
        assert!(page.contains(&shown), "docs/cluster-operations.md lacks this:\n{shown}");
    }

    #[test]
    fn example_of_a_wait_in_docs_is_up_to_date() {
        let member = |host: u8, state: &str| JournalMemberStatus {
            address: format!("10.0.{host}.12:9094"),
            incarnation: String::new(),
            state: state.to_owned(),
            waited_ms: 45_200,
        };
        let mut status = status();
        let healthy = text(&status, Layout::Plain);
        status.shards[1].waits_for = vec![member(1, "silent"), member(2, "restarted")];
        status.shards[2].waits_for = vec![member(1, "silent"), member(2, "restarted")];
        let waiting = text(&status, Layout::Plain);
        let wait = waiting.strip_prefix(&healthy).expect("the wait comes last").trim_start();
        assert!(wait.ends_with("    lockgate broker forget 10.0.1.12:9094 10.0.2.12:9094\n"), "{wait}");

        let page = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/durability.md");
        let page = std::fs::read_to_string(page).expect("the page");
        assert!(page.contains(wait), "docs/durability.md lacks this:\n{wait}");
    }

    #[test]
    fn failures_are_what_stops_clients() {
        let mut status = status();
        status.brokers[0].problems.push(BrokerProblem::new("certificate", String::new()));
        assert_eq!(failures(&status), Vec::<String>::new());

        status.brokers[1].problems.push(BrokerProblem::new(BrokerProblem::BUCKET, String::new()));
        status.shards[3].owner = None;
        let expected = ["Broker 1 cannot serve all clients; see the lines with (!).", "These shards are offline: 3."];
        assert_eq!(failures(&status), expected);
    }

    #[test]
    fn revision_is_the_last_column_if_a_broker_has_one() {
        let mut status = status();
        status.brokers[1].revision = Some("4f1c09be77d2".to_owned());
        let table = brokers(&status).to_string();
        let last: Vec<_> = table.lines().filter_map(|line| line.split_whitespace().last()).collect();
        assert_eq!(last, ["REVISION", "-", "4f1c09be77d2", "-"]);
    }
}
