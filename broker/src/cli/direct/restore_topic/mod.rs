//! `lockgate backup restore-topic`: reads a topic from a restore point, and produces it into a new one.
//!
//! Invariant: the n-th committed record of a partition gets the offset n and the sequence number n, and all runs share
//! one producer id. So the new topic's end offsets say where to continue, and brokers refuse what another run has sent
//! already. The *marker* is a note in the new topic's configs, by which a later run finds the point and the producer id.

mod partition;
mod target;

use std::time::Duration;

use futures_util::future::join_all;
use lockgate_cli::{CliError, CliResult};
use lockgate_client::Admin;
use lockgate_client::transfer::{RestoredPartition, TopicRestore, TopicRestoreReport};
use lockgate_cluster::backup::{PointStore, PointTopic, SourcePartition};
use lockgate_store_bucket::RestorePoint;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::partition::PartitionRestore;
use self::target::{Marker, TargetTopic};
use super::{failed, open_points};

/// The memory for one partition's reads and batches (MiB).
const PARTITION_MIB: usize = 16;
/// The most partitions in progress. Each has its own connections.
const MAX_PARALLEL_PARTITIONS: usize = 64;
/// How long a request is repeated. It is the `delivery.timeout.ms` of Kafka's producer, and outlasts a failover.
const RETRY_TIME: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How many other points are searched for a topic that the chosen one lacks. A cluster has no more.
const SEARCHED_POINTS: usize = 100;

pub(super) async fn run(restore: &TopicRestore) -> CliResult<TopicRestoreReport> {
    let from = open_points(&restore.transfer.from).await?;
    let marker = Marker::read(restore).await?;
    let point = choose_point(restore, &from, marker).await?;
    let source = match PointTopic::open(&from, &point, &restore.topic).await.map_err(failed)? {
        Some(source) if !source.is_empty() => source,
        _ => return Err(CliError::Text(explain_absence(restore, &from, &point).await?)),
    };

    let mut reports = Vec::new();
    let mut readable = Vec::new();
    for index in 0..source.topic.partitions {
        reports.push(RestoredPartition { partition: index, ..RestoredPartition::default() });
    }
    for report in &mut reports {
        match source.partition(report.partition).await {
            Ok(partition) => {
                report.start_offset = partition.stored.log_start;
                report.end_offset = partition.stored.end();
                restore.transfer.progress.send_modify(|progress| progress.total_bytes += partition.stored.bytes());
                readable.push((partition, report));
            }
            Err(error) => report.error = Some(failed(error).to_string()),
        }
    }

    let marker = match marker {
        Some(marker) => marker,
        None => Marker::create_topic(restore, &point, source.topic.partitions).await?,
    };
    if !restore.dry_run {
        eprintln!("Restoring {} from the point {} into {}.", restore.topic, point.id, restore.new_topic);
        let target = TargetTopic::open(restore, marker).await?;
        restore_partitions(&target, &source, readable).await;
    }

    Ok(TopicRestoreReport {
        point: from.status(&point),
        topic: restore.topic.clone(),
        new_topic: restore.new_topic.clone(),
        original_configs: source.topic.configs.clone(),
        partitions: reports,
    })
}

/// Restores as many partitions at a time as the memory allows. Each one's result goes into its report.
async fn restore_partitions(
    target: &TargetTopic<'_>,
    source: &PointTopic,
    partitions: Vec<(SourcePartition, &mut RestoredPartition)>,
) {
    let restore = target.restore;
    let waiting = Mutex::new(partitions.into_iter());

    let mut workers = Vec::new();
    for _ in 0..(restore.transfer.memory_mib / PARTITION_MIB).min(MAX_PARALLEL_PARTITIONS) {
        workers.push(async {
            // A connection carries one request at a time.
            let admin = Admin::new(restore.admin.profile().clone());
            loop {
                let Some((partition, report)) = waiting.lock().next() else { break };
                if let Err(error) = PartitionRestore::new(&admin, target, &partition, report).run(source).await {
                    report.error = Some(error.to_string());
                }
            }
        });
    }
    join_all(workers).await;
}

/// A repeated command continues with the point that it began with, although there may be newer ones by now.
async fn choose_point(restore: &TopicRestore, from: &PointStore, marker: Option<Marker>) -> CliResult<RestorePoint> {
    let id = restore.transfer.id.as_deref();
    let Some(marker) = marker else { return from.choose(id).await.map_err(failed) };

    // The points are sorted from the oldest to the newest.
    let mut points = from.read_valid().await.map_err(failed)?.into_iter();
    let begun_from = points.find(|point| marker.is_of(point, &restore.topic) && id.is_none_or(|id| id == point.id));
    let newest_after_it = points.next_back();

    if let Some(point) = begun_from {
        if id.is_none()
            && let Some(newest) = newest_after_it
        {
            eprintln!(
                "warning: {} was begun from the point {}. To restore the newer {}, choose a new name with --as.",
                restore.new_topic, point.id, newest.id
            );
        }
        return Ok(point);
    }

    Err(CliError::Text(format!(
        "The topic {} exists, and was restored from another topic or point; choose a new name with --as.",
        restore.new_topic
    )))
}

/// Says that the point has nothing of the topic, and names the newest one that has.
async fn explain_absence(restore: &TopicRestore, from: &PointStore, chosen: &RestorePoint) -> CliResult<String> {
    let absent = format!("The restore point {} has no records of a topic {}", chosen.id, restore.topic);
    let mut others = from.read_valid().await.map_err(failed)?;
    others.retain(|other| other.id != chosen.id);

    let mut searched = 0;
    for point in others.iter().rev().take(SEARCHED_POINTS) {
        let Ok(found) = PointTopic::open(from, point, &restore.topic).await else { continue };
        if found.is_some_and(|topic| !topic.is_empty()) {
            return Ok(format!("{absent}. Use the newest point that has some: `{}`.", restore.command(&point.id)));
        }
        searched += 1;
    }
    Ok(format!("{absent}. None were found in {searched} of {} other points; check the name and --from.", others.len()))
}

/// Repeats a request while waiting may help.
async fn retry<T>(mut request: impl AsyncFnMut() -> lockgate_client::Result<T>) -> lockgate_client::Result<T> {
    let began = Instant::now();
    loop {
        match request().await {
            Err(error) if error.is_transient() && began.elapsed() < RETRY_TIME => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

/// The result of a request about one item.
fn only<K, T>(results: impl IntoIterator<Item = (K, lockgate_client::Result<T>)>) -> lockgate_client::Result<T> {
    match results.into_iter().next() {
        Some((_, result)) => result,
        None => Err(lockgate_client::Error::Failed {
            what: "a request about the new topic".to_owned(),
            reason: "the response lacks it".to_owned(),
        }),
    }
}
