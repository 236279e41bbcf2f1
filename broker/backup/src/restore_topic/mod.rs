//! `lockgate backup restore-topic`: reads a topic from a restore point, and produces its records into a new topic.
//!
//! An interrupted restore continues when the command is run again. Two things make that possible:
//!
//! - The first run stores a [`Marker`] in the new topic's configs. It identifies the restore point, and has the producer
//!   id that all runs use.
//! - The n-th committed record of a partition always gets the offset n and the sequence number n. So the new topic's
//!   end offsets say where to continue, and brokers refuse records that another run has sent already.

mod partition;
mod sender;
mod source;
mod target;

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;
use lockgate_client::Admin;
use lockgate_client::transfer::{RestoredPartition, TopicRestore, TopicRestoreReport};
use lockgate_store_bucket::{PointStore, RestorePoint};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::partition::PartitionRestore;
use self::source::{PointTopic, SourcePartition};
use self::target::{Marker, TargetTopic};
use crate::buckets::open_points;
use crate::{BackupError, BackupFuture, BackupResult, Notice, Notify};

/// It covers a partition's reads, and its unacknowledged batches, each of which is also in a request.
const MIN_MIB_PER_PARTITION: usize = 16;
const READ_MIB_PER_PARTITION: usize = 8;
/// The most unacknowledged batches of one partition (MiB). That is 128 MiB/s if an acknowledgement takes 125 ms.
const MAX_WINDOW_MIB: usize = 16;
/// The most partitions in progress. Each has its own connections.
const MAX_PARALLEL_PARTITIONS: usize = 64;
/// How long a request is repeated. It is the `delivery.timeout.ms` of Kafka's producer, and outlasts a failover.
const RETRY_TIME: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A cluster never has more points than this.
const MAX_SEARCHED_POINTS: usize = 100;

/// A partition that was opened in the restore point, and the report for its result.
struct PartitionJob<'a> {
    partition: SourcePartition,
    report: &'a mut RestoredPartition,
}

/// A partition that fails has its error in the report, and does not stop the others.
pub fn restore_topic(restore: &TopicRestore, notify: Notify) -> BackupFuture<'_, TopicRestoreReport> {
    Box::pin(run(restore, notify))
}

async fn run(restore: &TopicRestore, notify: Notify) -> BackupResult<TopicRestoreReport> {
    let point_store = open_points(&restore.transfer.from).await?;
    let existing_marker = Marker::read(restore).await?;
    let point = choose_point(restore, &point_store, existing_marker, notify).await?;
    let source = match PointTopic::open(&point_store, &point, &restore.topic).await? {
        Some(source) if !source.is_empty() => source,
        _ => return Err(BackupError::Text(explain_absence(restore, &point_store, &point).await?)),
    };

    let mut reports = Vec::new();
    for index in 0..source.topic.partitions {
        reports.push(RestoredPartition { partition: index, ..RestoredPartition::default() });
    }
    let jobs = open_partitions(restore, &source, &mut reports).await;

    let marker = match existing_marker {
        Some(marker) => marker,
        None => Marker::create_topic(restore, &point, source.topic.partitions).await?,
    };
    if !restore.dry_run {
        notify(Notice::RestoringTopic { topic: &restore.topic, point: &point.id, new_topic: &restore.new_topic });
        let target = TargetTopic::open(restore, marker).await?;
        restore_partitions(&target, &source, jobs).await;
    }

    Ok(TopicRestoreReport {
        point: point_store.status(&point),
        topic: restore.topic.clone(),
        new_topic: restore.new_topic.clone(),
        original_configs: source.topic.configs.clone(),
        partitions: reports,
    })
}

/// Opens the partition of each report, and adds its size to the progress total. A partition that cannot be opened gets
/// an error in its report instead of a job.
async fn open_partitions<'a>(
    restore: &TopicRestore,
    source: &PointTopic,
    reports: &'a mut [RestoredPartition],
) -> Vec<PartitionJob<'a>> {
    let mut jobs = Vec::new();
    for report in reports {
        match source.partition(report.partition).await {
            Ok(partition) => {
                report.start_offset = partition.stored.log_start;
                report.end_offset = partition.stored.end();
                restore.transfer.progress.send_modify(|progress| progress.total_bytes += partition.stored.bytes());
                jobs.push(PartitionJob { partition, report });
            }
            Err(error) => report.error = Some(BackupError::from(error).to_string()),
        }
    }
    jobs
}

/// Restores as many partitions at a time as the memory allows. Each one's result goes into its report.
async fn restore_partitions(target: &TargetTopic<'_>, source: &PointTopic, jobs: Vec<PartitionJob<'_>>) {
    let memory_mib = target.restore.transfer.memory_mib;
    let worker_count = (memory_mib / MIN_MIB_PER_PARTITION).min(MAX_PARALLEL_PARTITIONS).min(jobs.len()).max(1);
    let window_bytes = ((memory_mib / worker_count - READ_MIB_PER_PARTITION) / 2).min(MAX_WINDOW_MIB) << 20;
    let queue = Mutex::new(VecDeque::from(jobs));

    let mut workers = Vec::new();
    for _ in 0..worker_count {
        workers.push(run_worker(target, source, &queue, window_bytes));
    }
    join_all(workers).await;
}

/// Restores one partition after another, until the queue is empty.
async fn run_worker(
    target: &TargetTopic<'_>,
    source: &PointTopic,
    queue: &Mutex<VecDeque<PartitionJob<'_>>>,
    window_bytes: usize,
) {
    // Each worker has its own client, because a broker appends the batches of one connection one after another.
    let admin = Admin::new(target.restore.admin.profile().clone());
    loop {
        let Some(PartitionJob { partition, report }) = queue.lock().pop_front() else { break };
        if let Err(error) = PartitionRestore::new(&admin, target, &partition, report).run(source, window_bytes).await {
            report.error = Some(error.to_string());
        }
    }
}

/// Chooses the point to restore from. If an earlier run has left a marker, that is the point that the run began with,
/// although there may be newer ones by now.
async fn choose_point(
    restore: &TopicRestore,
    point_store: &PointStore,
    marker: Option<Marker>,
    notify: Notify,
) -> BackupResult<RestorePoint> {
    let requested_id = restore.transfer.id.as_deref();
    let Some(marker) = marker else { return Ok(point_store.choose(requested_id).await?) };

    // The points are sorted from the oldest to the newest.
    let mut points = point_store.read_valid().await?;
    let marked_index = points
        .iter()
        .position(|point| marker.is_of(point, &restore.topic) && requested_id.is_none_or(|id| id == point.id));
    let Some(marked_index) = marked_index else {
        return Err(BackupError::Text(format!(
            "The topic {} exists, and was restored from another topic or point; choose a new name with --as.",
            restore.new_topic
        )));
    };

    let newer_points = &points[marked_index + 1..];
    if requested_id.is_none()
        && let Some(newest_point) = newer_points.last()
    {
        notify(Notice::ContinuingOlderPoint {
            new_topic: &restore.new_topic,
            point: &points[marked_index].id,
            newest_point: &newest_point.id,
        });
    }
    Ok(points.remove(marked_index))
}

/// The error message for a point without records of the topic. It names the newest point that has some.
async fn explain_absence(
    restore: &TopicRestore,
    point_store: &PointStore,
    chosen_point: &RestorePoint,
) -> BackupResult<String> {
    let problem = format!("The restore point {} has no records of a topic {}", chosen_point.id, restore.topic);
    let mut other_points = point_store.read_valid().await?;
    other_points.retain(|point| point.id != chosen_point.id);

    let mut searched_count = 0;
    for point in other_points.iter().rev().take(MAX_SEARCHED_POINTS) {
        let Ok(topic) = PointTopic::open(point_store, point, &restore.topic).await else {
            // A point that cannot be read does not count as searched.
            continue;
        };
        if topic.is_some_and(|topic| !topic.is_empty()) {
            return Ok(format!("{problem}. Use the newest point that has some: `{}`.", restore.command(&point.id)));
        }
        searched_count += 1;
    }

    if other_points.is_empty() {
        return Ok(format!("{problem}. There is no other point; check the name and --from."));
    }
    Ok(format!(
        "{problem}. None were found in {searched_count} of {} other points; check the name and --from.",
        other_points.len()
    ))
}

/// Retries a request after transient errors, for up to [`RETRY_TIME`].
async fn retry<T>(mut request: impl AsyncFnMut() -> lockgate_client::Result<T>) -> lockgate_client::Result<T> {
    let began = Instant::now();
    loop {
        match request().await {
            Err(error) if error.is_transient() && began.elapsed() < RETRY_TIME => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

fn single_result<K, T>(
    results: impl IntoIterator<Item = (K, lockgate_client::Result<T>)>,
) -> lockgate_client::Result<T> {
    match results.into_iter().next() {
        Some((_, result)) => result,
        None => Err(lockgate_client::Error::Failed {
            what: "a request about the new topic".to_owned(),
            reason: "the response lacks it".to_owned(),
        }),
    }
}
