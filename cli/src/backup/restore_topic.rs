//! `lockgate backup restore-topic`: its arguments, its progress and its report.

use std::fmt::Write;

use clap::Args;
use lockgate_client::transfer::{TopicRestore, TopicRestoreReport};
use lockgate_common::display;
use lockgate_common::names::TopicName;
use lockgate_extensions::TransferProgress;

use super::{PROGRESS_NOTICE_INTERVAL, PointArgs};
use crate::output::{Table, format_time, or_dash, printable};
use crate::{BucketAccess, CliError, CliResult, ConnectionArgs, Output};

#[derive(Debug, Args)]
pub struct RestoreTopicArgs {
    /// The topic's name in the restore point
    #[arg(value_parser = TopicName::parse)]
    topic: TopicName,
    #[command(flatten)]
    pub(super) point: PointArgs,
    /// Name of the new topic; by default restored.TOPIC
    #[arg(long = "as", value_name = "NAME", value_parser = TopicName::parse)]
    name: Option<TopicName>,
    /// Show which offsets the point has of the topic; write nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(
    args: RestoreTopicArgs,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let restore = TopicRestore {
        transfer: args.point.resolve(connection)?,
        topic: args.topic.to_string(),
        new_topic: args.name.map_or_else(|| default_name(&args.topic), |name| name.to_string()),
        dry_run: args.dry_run,
        admin: connection.admin().await?,
        cluster: connection.resolved()?.cluster,
    };

    // The timeout only interrupts the wait, to print the progress. The restore continues in the next round.
    let mut work = bucket.restore_topic(&restore);
    let report = loop {
        match tokio::time::timeout(PROGRESS_NOTICE_INTERVAL, &mut work).await {
            Ok(report) => break report?,
            Err(_elapsed) => eprintln!("{}", notice(*restore.transfer.progress.borrow())),
        }
    };

    let mut failures = Vec::new();
    for partition in &report.partitions {
        if let Some(error) = &partition.error {
            failures.push(format!("partition {}: {error}", partition.partition));
        }
    }

    // Failed partitions are reported even if printing has failed.
    let print_result = output.print(&report, || text(&report, restore.dry_run));
    if failures.is_empty() {
        return print_result;
    }

    let command = restore.command(&report.point.id);
    failures.push(format!("The restore is incomplete. When the cause is removed, continue it with `{command}`."));
    Err(CliError::Items(failures))
}

/// The total is 0 until the restore point has been read.
fn notice(TransferProgress { done_bytes, total_bytes, .. }: TransferProgress) -> String {
    if total_bytes == 0 {
        return "Reading the restore point.".to_owned();
    }
    format!("So far: {} of {}.", display::bytes(done_bytes as f64), display::bytes(total_bytes as f64))
}

fn text(report: &TopicRestoreReport, dry_run: bool) -> String {
    let TopicRestoreReport { point, topic, new_topic, original_configs, partitions } = report;
    let mut table = Table::new(&["PARTITION", "START", "END", "COMMITTED", "RESTORED"]);
    for partition in partitions {
        table.add_row(vec![
            partition.partition.to_string(),
            partition.start_offset.to_string(),
            partition.end_offset.to_string(),
            or_dash(partition.records),
            or_dash(partition.restored),
        ]);
    }

    let records: i64 = partitions.iter().filter_map(|partition| partition.restored).sum();
    let result = if dry_run {
        "Would restore the committed records".to_owned()
    } else if partitions.iter().any(|partition| partition.error.is_some()) {
        "Did not restore all records".to_owned()
    } else {
        format!("Restored all {records} records")
    };
    let time = format_time(point.created_ms);
    let mut text = format!("{table}\n{result} of {topic} into {new_topic}, from the point {} of {time}.\n", point.id);

    let earlier_records: i64 = partitions.iter().map(|partition| partition.restored_before).sum();
    if earlier_records > 0 {
        let _ = writeln!(text, "{earlier_records} records were there already.");
    }
    let uncommitted: i64 = partitions.iter().map(|partition| partition.uncommitted).sum();
    if uncommitted > 0 {
        let _ = writeln!(text, "{uncommitted} records of aborted or open transactions were left out.");
    }
    if !original_configs.is_empty() {
        text += "The new topic keeps all records, and does not get the original's configs:\n";
        for (name, value) in original_configs {
            let _ = writeln!(text, "  {name}={}", printable(value));
        }
    }
    text
}

/// `restored.TOPIC`. A name that would be too long is cut, and ends with a hash, so that it belongs to one topic only.
fn default_name(topic: &TopicName) -> String {
    const HASH_DIGITS: usize = 8;
    let name = format!("restored.{topic}");
    if name.len() <= TopicName::MAX_LEN {
        return name;
    }

    let hash = lockgate_fleet::sha256(name.as_bytes());
    let kept_length = TopicName::MAX_LEN - "-".len() - HASH_DIGITS;
    format!("{}-{}", &name[..kept_length], &hash[..HASH_DIGITS])
}
