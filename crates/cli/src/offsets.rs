//! Partitions, offsets and times as several commands choose and show them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lockgate_client::admin::{OffsetMove, OffsetSpec, TopicPartition};
use lockgate_client::time_argument::RecordTime;
use lockgate_client::{Admin, Error, ErrorCode};
use lockgate_common::clock::{Clock, SystemClock};

use super::failure::{CliError, CliResult, ItemErrors};
use super::output::{Table, or_dash};

/// Time to wait for a new leader. A failover takes about ten seconds with default settings.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The selection for [`partitions`] that leaves out no partition.
pub(super) const ALL_PARTITIONS: &[i32] = &[];

/// Fails if the topic does not exist.
pub(super) async fn require_topic(admin: &Admin, topic: &str) -> CliResult {
    partitions(admin, &[topic.to_owned()], ALL_PARTITIONS).await?;
    Ok(())
}

/// The partitions of topics: those with the indexes in `only`, or all if that is empty. Fails if a topic does not exist.
pub(super) async fn partitions(admin: &Admin, topics: &[String], only: &[i32]) -> CliResult<Vec<TopicPartition>> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut partitions = Vec::new();
    for (name, topic) in admin.describe_topics(&names).await? {
        let Some(topic) = failures.collect(&format!("topic {name}"), topic) else { continue };
        let indexes: Vec<i32> = topic.partitions.iter().map(|partition| partition.index).collect();
        if let Some(missing) = only.iter().find(|index| !indexes.contains(index)) {
            return Err(CliError::Text(format!(
                "The topic {name} has no partition {missing}; it has {}.",
                indexes.len()
            )));
        }

        let wanted = indexes.into_iter().filter(|index| only.is_empty() || only.contains(index));
        partitions.extend(wanted.map(|partition| TopicPartition { topic: name.clone(), partition }));
    }

    failures.into_result()?;
    Ok(partitions)
}

/// An offset of each partition. Waits for a failover, and fails if an offset is still not available.
pub(super) async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> CliResult<BTreeMap<TopicPartition, i64>> {
    let began = Instant::now();
    let mut is_reported = false;
    loop {
        let response = admin.list_offsets(partitions, spec).await;
        let failover_error = match &response {
            Ok(offsets) => offsets.values().filter_map(|offset| offset.as_ref().err()).find(|error| is_failover(error)),
            Err(error) if is_failover(error) => Some(error),
            Err(_) => None,
        };
        let cause = match failover_error {
            Some(cause) if began.elapsed() < FAILOVER_TIMEOUT => cause,
            // There is no failover, or it has taken too long.
            _ => return ItemErrors::all(response?),
        };

        if !is_reported {
            is_reported = true;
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
    moves.iter().map(|planned| (planned.partition.clone(), planned.after)).collect()
}

pub(super) fn moves_table(moves: &[OffsetMove]) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "BEFORE", "AFTER"]);
    for OffsetMove { partition: TopicPartition { topic, partition }, before, after, .. } in moves {
        table.add_row(vec![topic.clone(), partition.to_string(), or_dash(*before), after.to_string()]);
    }
    table
}
