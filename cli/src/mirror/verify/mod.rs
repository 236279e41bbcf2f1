//! `lockgate mirror verify`: reads both clusters as a consumer does, and so relies on nothing that the mirror reports.

mod groups;
mod records;

use std::path::Path;

use clap::Args;
use futures_util::{StreamExt, stream};
use lockgate_client::admin::{
    ConfigResource, MirrorProblem, MirrorState, MirrorStatus, MirrorTopicStatus, TopicPartition,
};
use lockgate_client::{Admin, Settings};
use serde::Serialize;
use tokio::sync::Semaphore;

use self::records::{Compaction, Comparison, Outcome, Pair, Side};
use crate::connection::ConnectionArgs;
use crate::failure::{CliError, CliResult};
use crate::offsets::{ALL_PARTITIONS, partitions};
use crate::output::{Layout, Output, Table, printable};

const MAX_LISTED_DIFFERENCES: usize = 100;
/// Each takes up to 24 MiB for records, and a compacted one 40 MB for keys.
const PARALLEL_PARTITIONS: usize = 8;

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

impl VerifyArgs {
    fn selects(&self, topic: &String) -> bool {
        self.topics.is_empty() || self.topics.contains(topic)
    }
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
    /// The number of offsets that the source had beyond the copy's end offset.
    lag: i64,
    /// The number of offsets that the source still has below the copy's log start offset. They cannot be compared.
    before_start: i64,
    differences: u64,
}

pub(super) async fn run(args: VerifyArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let open_copy = async {
        let copy = connection.admin().await?;
        let status = copy.mirror_status(&args.name).await?;
        Ok::<_, CliError>((copy, status))
    };
    let (opened_copy, other_source) = tokio::join!(open_copy, connect_to_source(&args.from));
    let (copy, status) = opened_copy?;
    let source = other_source?.unwrap_or_else(|| copy.clone());
    check_args(&args, &status, &source).await?;

    let mut topics = status.topics.clone();
    topics.retain(|topic| args.selects(&topic.name) && topic.state != MirrorState::Skipped);

    let mut report = Report { differences: reported_differences(&args, &status), ..Report::default() };
    let clusters = Clusters { copy: &copy, source: &source, partition_permits: Semaphore::new(PARALLEL_PARTITIONS) };
    let compared = stream::iter(&topics).map(|topic| clusters.compare_topic(topic)).buffered(PARALLEL_PARTITIONS);
    for (counts, differences) in compared.collect::<Vec<_>>().await {
        report.topics.push(counts);
        report.differences.extend(differences);
    }

    // After a promotion or failover, a topic's group offsets are no longer copied.
    let still_mirrored: Vec<_> = topics.into_iter().filter(|topic| !topic.state.is_final()).collect();
    let group_patterns = &status.spec.groups;
    report.groups = groups::compare(&copy, &source, group_patterns, &still_mirrored, &mut report.differences).await?;

    // Differences take precedence over an error of printing, because a closed pipe counts as success.
    let print_result = output.print(&report, || text(&report, output.layout()));
    match report.differences.len() {
        0 => print_result,
        count => Err(CliError::Text(format!("The mirror {} differs from its source in {count} places.", args.name))),
    }
}

async fn check_args(args: &VerifyArgs, status: &MirrorStatus, source: &Admin) -> CliResult {
    let actual_id = source.describe_cluster().await?.cluster_id;
    if let Some(expected_id) = &status.source_cluster_id
        && *expected_id != actual_id
    {
        return Err(CliError::Text(format!(
            "--from is the cluster {actual_id:?}, and the mirror's source is {expected_id:?}."
        )));
    }

    for name in &args.topics {
        if !status.topics.iter().any(|topic| topic.name == *name) {
            return Err(CliError::Text(format!("The mirror {} has no topic {name}.", args.name)));
        }
    }
    Ok(())
}

/// The problems that the mirror reports, which count as differences. Possibly missed tombstones are left out, because
/// the comparison shows whether any are really missing.
fn reported_differences(args: &VerifyArgs, status: &MirrorStatus) -> Vec<String> {
    let mut differences = Vec::new();
    for problem in &status.problems {
        let is_selected = problem.topic.as_ref().is_none_or(|topic| args.selects(topic));
        if is_selected && problem.reason != MirrorProblem::MISSED_TOMBSTONES {
            differences.push(problem.message.clone());
        }
    }
    differences
}

/// `None` for `self`.
async fn connect_to_source(from: &str) -> CliResult<Option<Admin>> {
    if from == "self" {
        return Ok(None);
    }

    let settings = if from.contains("://") {
        Settings { cluster: Some(from.to_owned()), ..Settings::default() }
    } else {
        lockgate_client::properties::load(Path::new(from))?.settings
    };
    Ok(Some(Admin::open(settings).await?))
}

struct Clusters<'a> {
    copy: &'a Admin,
    source: &'a Admin,
    partition_permits: Semaphore,
}

struct PartitionReport {
    outcome: Outcome,
    lag: i64,
    before_start: i64,
}

impl Clusters<'_> {
    /// Also returns a line for each partition that differs.
    async fn compare_topic(&self, topic: &MirrorTopicStatus) -> (TopicReport, Vec<String>) {
        let mut counts = TopicReport { name: topic.name.clone(), ..TopicReport::default() };
        let mut differences = Vec::new();
        if let Err(error) = self.compare_partitions(topic, &mut counts, &mut differences).await {
            differences.push(format!("{} was not compared: {error}", topic.name));
        }
        (counts, differences)
    }

    async fn compare_partitions(
        &self,
        topic: &MirrorTopicStatus,
        counts: &mut TopicReport,
        differences: &mut Vec<String>,
    ) -> CliResult {
        let (compaction, source_partitions) = tokio::try_join!(
            read_compaction(self.copy, &topic.name),
            partitions(self.source, std::slice::from_ref(&topic.source_name), ALL_PARTITIONS)
        )?;
        let mut indexes = Vec::new();
        for TopicPartition { partition: index, .. } in source_partitions {
            if index < topic.partition_count {
                indexes.push(index);
            } else {
                differences.push(format!("{}: partition {index} is missing", topic.name));
            }
        }

        let mut reports = stream::iter(&indexes)
            .map(|index| self.compare_partition(topic, *index, compaction))
            .buffered(PARALLEL_PARTITIONS);
        for index in &indexes {
            let PartitionReport { outcome, lag, before_start } = reports.next().await.expect("one for each index")?;
            counts.lag += lag;
            counts.before_start += before_start;
            counts.equal_records += outcome.equal_records;
            counts.differences += outcome.differences;
            if let Some(example) = outcome.first_difference {
                let partition = TopicPartition::new(&topic.name, *index);
                differences.push(format!("{partition}: {} differences, such as: {example}", outcome.differences));
            }
        }
        Ok(())
    }

    async fn compare_partition(
        &self,
        topic: &MirrorTopicStatus,
        index: i32,
        compaction: Compaction,
    ) -> CliResult<PartitionReport> {
        let _job = self.partition_permits.acquire().await.expect("the semaphore is never closed");

        // After a promotion or failover, producers write to the copy. So compare only up to where mirroring ended.
        let final_end = if topic.state.is_final() {
            topic.partitions.iter().find(|status| status.partition == index).and_then(|status| status.end)
        } else {
            None
        };
        // The copy comes first, so that its end is not beyond that of the source.
        let copy = Side::open(self.copy, TopicPartition::new(&topic.name, index)).await?;
        let source = Side::open(self.source, TopicPartition::new(&topic.source_name, index)).await?;

        let comparison = Comparison::new(Pair { copy, source }, compaction, final_end);
        let outcome = comparison.run().await?;
        Ok(PartitionReport { outcome, lag: comparison.lag(), before_start: comparison.before_start() })
    }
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
    let lines: String =
        report.differences.iter().take(MAX_LISTED_DIFFERENCES).map(|line| printable(line) + "\n").collect();
    let verdict = if lines.is_empty() { "No differences found.\n" } else { "" };
    format!("{table}Compared the offsets of {} groups.\n{lines}{verdict}", report.groups)
}
