//! Helpers that several commands share: they list partitions, look up offsets, and show changes of offsets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lockgate_client::admin::{OffsetMove, OffsetSpec, TopicPartition};
use lockgate_client::time_argument::RecordTime;
use lockgate_client::{Admin, Error, ErrorCode};
use lockgate_common::clock::{Clock, SystemClock};

use super::failure::{CliError, CliResult, ItemErrors};
use super::output::{Table, or_dash};
use super::refused::name_missing_acl;

/// Time to wait for a new leader. A failover takes about ten seconds with default settings.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The selection for [`partitions`] that leaves out no partition.
pub(super) const ALL_PARTITIONS: &[i32] = &[];

/// The partitions of topics: those in `chosen_indexes`, or all for [`ALL_PARTITIONS`]. Fails if a topic or a chosen
/// partition does not exist.
pub(super) async fn partitions(
    admin: &Admin,
    topics: &[String],
    chosen_indexes: &[i32],
) -> CliResult<Vec<TopicPartition>> {
    partitions_for_operation(admin, topics, chosen_indexes, None).await
}

/// Like [`partitions`]. A user who may not see a topic is told the ACL for `operation`, which includes seeing it.
pub(super) async fn partitions_for_operation(
    admin: &Admin,
    topics: &[String],
    chosen_indexes: &[i32],
    operation: Option<&str>,
) -> CliResult<Vec<TopicPartition>> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut partitions = Vec::new();
    for (name, topic) in admin.describe_topics(&names).await? {
        let topic = topic.map_err(|error| match operation {
            Some(operation) => name_missing_acl(admin, error, operation, &name),
            None => error,
        });
        let Some(topic) = failures.collect(&format!("topic {name}"), topic) else { continue };
        let mut indexes: Vec<i32> = topic.partitions.iter().map(|partition| partition.index).collect();
        if let Some(missing) = chosen_indexes.iter().find(|index| !indexes.contains(index)) {
            return Err(CliError::Text(format!(
                "The topic {name} has no partition {missing}; it has {}.",
                indexes.len()
            )));
        }

        if chosen_indexes != ALL_PARTITIONS {
            indexes.retain(|index| chosen_indexes.contains(index));
        }
        partitions.extend(indexes.into_iter().map(|partition| TopicPartition { topic: name.clone(), partition }));
    }

    failures.into_result()?;
    Ok(partitions)
}

/// Looks up the offset that `spec` asks for in each partition. During a failover it retries for `FAILOVER_TIMEOUT`.
pub(super) async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> CliResult<BTreeMap<TopicPartition, i64>> {
    let started_at = Instant::now();
    let mut has_printed_notice = false;
    loop {
        let response = admin.list_offsets(partitions, spec).await;
        let failover_error = match &response {
            Ok(offsets) => offsets.values().filter_map(|offset| offset.as_ref().err()).find(|error| is_failover(error)),
            Err(error) if is_failover(error) => Some(error),
            Err(_) => None,
        };
        let cause = match failover_error {
            Some(cause) if started_at.elapsed() < FAILOVER_TIMEOUT => cause,
            // There is no failover, or it has taken too long.
            _ => return ItemErrors::all(response?),
        };

        if !has_printed_notice {
            has_printed_notice = true;
            eprintln!("lockgate: waiting for the leader of a partition: {cause}");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Whether a broker has failed or a partition moves, which the cluster resolves by itself.
fn is_failover(error: &Error) -> bool {
    use ErrorCode::{BrokerNotAvailable, LeaderNotAvailable, NotLeaderOrFollower};
    matches!(error, Error::Connection { .. } | Error::Unreachable { .. })
        || matches!(error.code(), Some(BrokerNotAvailable | LeaderNotAvailable | NotLeaderOrFollower))
}

/// Milliseconds since 1970. Prints a warning if the user seems to have given seconds.
pub(super) fn time_ms(time: RecordTime) -> i64 {
    if let Some(warning) = time.warning() {
        eprintln!("lockgate: warning: {warning}");
    }
    time.time_ms(SystemClock.now_ms())
}

pub(super) fn new_offsets(moves: &[OffsetMove]) -> BTreeMap<TopicPartition, i64> {
    moves.iter().map(|offset_move| (offset_move.partition.clone(), offset_move.after)).collect()
}

pub(super) fn moves_table(moves: &[OffsetMove]) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "BEFORE", "AFTER"]);
    for OffsetMove { partition: TopicPartition { topic, partition }, before, after, .. } in moves {
        table.add_row(vec![topic.clone(), partition.to_string(), or_dash(*before), after.to_string()]);
    }
    table
}
