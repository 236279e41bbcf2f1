//! `lockgate mirror verify`: reads both clusters as a consumer does, and so relies on nothing that the mirror reports.
//!
//! The *copy* is the side in the cluster that runs the mirror. [`records`] compares the partitions, and [`groups`] the
//! groups' offsets.

mod groups;
mod records;

use std::path::Path;

use clap::Args;
use lockgate_client::admin::{ConfigResource, MirrorProblem, MirrorState, MirrorTopicStatus, TopicPartition};
use lockgate_client::{Admin, Settings};
use serde::Serialize;

use self::records::{Compaction, Comparison, Pair, Side};
use crate::connection::ConnectionArgs;
use crate::failure::{CliError, CliResult};
use crate::logs::line::printable;
use crate::offsets::{ALL_PARTITIONS, partitions};
use crate::output::{Layout, Output, Table};

/// The most differences that the text lists.
const LISTED: usize = 100;

#[derive(Debug, Args)]
pub struct VerifyArgs {
    name: String,
    /// How this command reaches the source: the URL of a Lockgate cluster, the config file of a Java or librdkafka
    /// client, or `self`
    #[arg(long, value_name = "URL|FILE|self")]
    from: String,
    /// Only this topic, by its name in this cluster; repeatable
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
}

#[derive(Default, Serialize)]
struct Report {
    topics: Vec<TopicReport>,
    groups: usize,
    differences: Vec<String>,
}

#[derive(Default, Serialize)]
struct TopicReport {
    name: String,
    equal_records: u64,
    /// Offsets that the source had beyond the copy's end.
    lag: i64,
    /// Offsets that the source still has below the copy's start, as when retention has deleted them in the copy first.
    before_start: i64,
    differences: u64,
}

pub(super) async fn run(args: VerifyArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let copy = connection.admin().await?;
    let status = copy.mirror_status(&args.name).await?;
    let source = match args.from.as_str() {
        "self" => connection.admin().await?,
        url if url.contains("://") => {
            Admin::open(Settings { cluster: Some(url.to_owned()), ..Settings::default() }).await?
        }
        path => Admin::open(lockgate_client::properties::load(Path::new(path))?.settings).await?,
    };

    let found = source.describe_cluster().await?.cluster_id;
    if let Some(expected) = &status.source_cluster_id
        && *expected != found
    {
        return Err(CliError::Text(format!(
            "--from is the cluster {found:?}, and the mirror's source is {expected:?}."
        )));
    }
    if let Some(name) = args.topics.iter().find(|name| !status.topics.iter().any(|topic| topic.name == **name)) {
        return Err(CliError::Text(format!("The mirror {} has no topic {name}.", args.name)));
    }

    let is_wanted = |name: &String| args.topics.is_empty() || args.topics.contains(name);
    let mut topics = status.topics.clone();
    topics.retain(|topic| is_wanted(&topic.name) && topic.state != MirrorState::Skipped);

    let mut report = Report::default();
    for problem in &status.problems {
        // The comparison itself shows whether tombstones are missing.
        if problem.topic.as_ref().is_none_or(is_wanted) && problem.reason != MirrorProblem::MISSED_TOMBSTONES {
            report.differences.push(problem.message.clone());
        }
    }

    for topic in &topics {
        let mut counts = TopicReport { name: topic.name.clone(), ..TopicReport::default() };
        if let Err(error) = compare_topic(&copy, &source, topic, &mut counts, &mut report.differences).await {
            report.differences.push(format!("{} was not compared: {error}", topic.name));
        }
        report.topics.push(counts);
    }

    // After a promotion or failover, a topic's group offsets are no longer copied.
    topics.retain(|topic| !topic.state.is_final());
    report.groups = groups::compare(&copy, &source, &status.spec.groups, &topics, &mut report.differences).await?;

    let printed = output.print(&report, || text(&report, output.layout()));
    match report.differences.len() {
        0 => printed,
        count => Err(CliError::Text(format!("The mirror {} differs from its source in {count} places.", args.name))),
    }
}

async fn compare_topic(
    copy: &Admin,
    source: &Admin,
    topic: &MirrorTopicStatus,
    counts: &mut TopicReport,
    differences: &mut Vec<String>,
) -> CliResult {
    let compaction = read_compaction(copy, &topic.name).await?;
    for at_source in partitions(source, std::slice::from_ref(&topic.source_name), ALL_PARTITIONS).await? {
        let index = at_source.partition;
        if index >= topic.partition_count {
            differences.push(format!("{}: partition {index} is missing", topic.name));
            continue;
        }

        // After a promotion or failover, later records are this cluster's own.
        let final_end = if topic.state.is_final() {
            topic.partitions.iter().find(|status| status.partition == index).and_then(|status| status.end)
        } else {
            None
        };
        let here = TopicPartition::new(&topic.name, index);
        let sides = Pair { copy: Side::open(copy, here.clone()).await?, source: Side::open(source, at_source).await? };
        let comparison = Comparison::new(sides, compaction, final_end);
        counts.lag += comparison.lag();
        counts.before_start += comparison.before_start();

        let outcome = comparison.run().await?;
        counts.equal_records += outcome.equal;
        counts.differences += outcome.differences;
        if let Some(first) = outcome.first_difference {
            differences.push(format!("{here}: {} differences, such as: {first}", outcome.differences));
        }
    }
    Ok(())
}

async fn read_compaction(admin: &Admin, topic: &str) -> CliResult<Compaction> {
    let entries = match admin.describe_config_values(&[ConfigResource::Topic(topic.to_owned())]).await?.pop() {
        Some((_, entries)) => entries.map_err(|error| CliError::Text(error.to_string()))?,
        None => Vec::new(),
    };
    let entry = entries.into_iter().find(|entry| entry.name == "cleanup.policy");
    let policy = entry.and_then(|entry| entry.value).unwrap_or_default();

    if !policy.contains("compact") {
        Ok(Compaction::Never)
    } else if policy.contains("delete") {
        Ok(Compaction::WithRetention)
    } else {
        Ok(Compaction::Only)
    }
}

fn text(report: &Report, layout: Layout) -> String {
    let mut table = Table::new(&["TOPIC", "EQUAL RECORDS", "DIFFERENCES", "LAG", "BEFORE START"]);
    for TopicReport { name, equal_records, lag, before_start, differences } in &report.topics {
        table.add_row(vec![
            name.clone(),
            equal_records.to_string(),
            differences.to_string(),
            lag.to_string(),
            before_start.to_string(),
        ]);
    }

    let table = table.text(layout);
    let lines: String = report.differences.iter().take(LISTED).map(|line| printable(line) + "\n").collect();
    let verdict = if lines.is_empty() { "No differences found.\n" } else { "" };
    format!("{table}Compared the offsets of {} groups.\n{lines}{verdict}", report.groups)
}
