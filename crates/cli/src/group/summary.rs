//! Reads how far whole groups are behind, for `lockgate group list`.
//!
//! The work is split into [`Read`]s, of which a few run at once until all are done or the time is up. An *empty* group
//! is a consumer group without members. A *row* is the [`PartitionProgress`] of one group in one partition.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use lockgate_client::admin::{GroupKind, GroupListing, Lag, OffsetSpec, PartitionProgress};
use lockgate_client::{Admin, Result};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::logs::line::printable;

/// Reading a group's lag takes several round trips, so this many reads run at once.
const CONCURRENT_READS: usize = 8;
/// Empty consumer groups are read in batches of this size, which share their ListOffsets requests. A cluster can have
/// thousands of such groups.
const BATCH_GROUPS: usize = 25;
/// After this time, the list is shown with the lags that are known.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The figures of a whole group, as far as they are known.
#[derive(Clone, Copy, Default)]
pub(super) struct Summary {
    pub(super) members: Option<usize>,
    pub(super) lag: Option<i64>,
    /// The age of the oldest unread record.
    pub(super) seconds: Option<u64>,
}

impl Summary {
    pub(super) fn new(member_count: usize, partitions: &[PartitionProgress]) -> Self {
        let lag = total_lag(partitions);
        let seconds = if lag == Some(0) {
            Some(0)
        } else {
            let lagging_rows = partitions.iter().filter(|row| row.lag != Some(0));
            lagging_rows.filter_map(|row| row.lag_seconds).max()
        };
        Self { members: Some(member_count), lag, seconds }
    }

    fn without_members(partitions: &[PartitionProgress]) -> Self {
        Self::new(0, partitions)
    }
}

/// The sum of the lags. `None` if there are no partitions, or if any lag is unknown: a partial sum would make the group
/// look better than it is.
fn total_lag(partitions: &[PartitionProgress]) -> Option<i64> {
    if partitions.is_empty() {
        return None;
    }
    partitions.iter().map(|row| row.lag).sum()
}

struct GroupSummary {
    name: String,
    summary: Summary,
}

/// The work of one task.
enum Read {
    Group(String),
    EmptyGroups(Vec<String>),
}

impl Read {
    async fn run(self, admin: Admin) -> Vec<Result<GroupSummary>> {
        match self {
            Self::Group(name) => match read_group(&admin, &name).await {
                Ok(summary) => vec![Ok(GroupSummary { name, summary })],
                Err(error) => vec![Err(error)],
            },
            Self::EmptyGroups(names) => match read_empty_groups(&admin, names).await {
                Ok(results) => results,
                Err(error) => vec![Err(error)],
            },
        }
    }
}

/// What the finished reads have returned.
#[derive(Default)]
struct Findings {
    summaries: HashMap<String, Summary>,
    last_failure: Option<String>,
}

impl Findings {
    fn add(&mut self, results: Vec<Result<GroupSummary>>) {
        for result in results {
            match result {
                Ok(GroupSummary { name, summary }) => {
                    self.summaries.insert(name, summary);
                }
                Err(error) => self.last_failure = Some(printable(&error.to_string())),
            }
        }
    }
}

/// Returns the summaries by group, and prints one warning for all that are missing.
pub(super) async fn read_summaries(admin: &Admin, groups: &[GroupListing]) -> HashMap<String, Summary> {
    let deadline = Instant::now() + TIMEOUT;
    let Findings { summaries, last_failure } = run_reads(admin, plan_reads(groups), deadline).await;
    if let Some(reason) = last_failure {
        let missing = groups.len() - summaries.len();
        eprintln!("lockgate: warning: the lag of {missing} of {} groups is missing: {reason}", groups.len());
    }
    summaries
}

/// Runs the reads in their order, [`CONCURRENT_READS`] at a time. Those unfinished at the deadline are cancelled.
async fn run_reads(admin: &Admin, reads: Vec<Read>, deadline: Instant) -> Findings {
    let mut waiting_reads = reads.into_iter();
    let mut tasks = JoinSet::new();
    let mut findings = Findings::default();

    loop {
        let free_slots = CONCURRENT_READS - tasks.len();
        for read in waiting_reads.by_ref().take(free_slots) {
            tasks.spawn(read.run(admin.clone()));
        }

        match timeout_at(deadline, tasks.join_next()).await {
            Ok(Some(task_result)) => findings.add(task_result.expect("reading a lag does not panic")),
            // No task is left, so all reads are done.
            Ok(None) => return findings,
            Err(_elapsed) => {
                findings.last_failure = Some(format!("timed out after {} s", TIMEOUT.as_secs()));
                return findings;
            }
        }
    }
}

/// Splits the work into reads. Empty groups come last, so that they are the ones left out if the time runs out.
fn plan_reads(groups: &[GroupListing]) -> Vec<Read> {
    let mut reads = Vec::new();
    let mut empty_groups = Vec::new();
    for listing in groups {
        let is_consumer_group = listing.group_type.as_deref() != Some("share");
        if is_consumer_group && listing.state.as_deref() == Some("Empty") {
            empty_groups.push(listing.group.clone());
        } else {
            reads.push(Read::Group(listing.group.clone()));
        }
    }

    reads.extend(empty_groups.chunks(BATCH_GROUPS).map(|names| Read::EmptyGroups(names.to_vec())));
    reads
}

async fn read_group(admin: &Admin, name: &str) -> Result<Summary> {
    let Some(description) = admin.describe_groups(&[name]).await?.remove(name) else {
        return Ok(Summary::default());
    };
    let group = description?;

    let mut partitions = admin.group_progress(&group).await?;
    // `add_backlogs` fills in `lag_seconds`, at the cost of another request.
    let has_caught_up = partitions.iter().all(|row| row.lag == Some(0));
    if !has_caught_up {
        admin.add_backlogs(&mut partitions).await?;
    }
    Ok(Summary::new(group.members.len(), &partitions))
}

/// The position of one group's rows in a list with the rows of several groups.
struct GroupRows {
    name: String,
    range: Range<usize>,
}

/// Returns one result per group. The outer error is that of a request which all the groups share.
async fn read_empty_groups(admin: &Admin, names: Vec<String>) -> Result<Vec<Result<GroupSummary>>> {
    let mut results = Vec::new();
    // The rows of all groups are in one list, so that the requests for their lags are shared.
    let mut rows = Vec::new();
    let mut groups = Vec::new();
    for name in names {
        let offsets = match admin.group_offsets(&name, GroupKind::Consumer).await {
            Ok(offsets) => offsets,
            Err(error) => {
                results.push(Err(error));
                continue;
            }
        };

        let first_row = rows.len();
        for (partition, offset) in offsets {
            let committed = offset.ok();
            rows.push(PartitionProgress { partition, committed, end: None, lag: None, lag_seconds: None, lost: None });
        }
        groups.push(GroupRows { name, range: first_row..rows.len() });
    }

    // So far the rows have only their committed offsets. These calls fill in `lag`, and then `lag_seconds`.
    add_lags(admin, &mut rows).await?;
    admin.add_backlogs(&mut rows).await?;

    for GroupRows { name, range } in groups {
        let summary = Summary::without_members(&rows[range]);
        results.push(Ok(GroupSummary { name, summary }));
    }
    Ok(results)
}

/// Sets the lag as [`Admin::group_lag`] computes it, but asks only once for a partition that several groups read.
async fn add_lags(admin: &Admin, rows: &mut [PartitionProgress]) -> Result<()> {
    let distinct_partitions = BTreeSet::from_iter(rows.iter().map(|row| row.partition.clone()));
    let partitions = Vec::from_iter(distinct_partitions);
    let starts = admin.list_offsets(&partitions, OffsetSpec::Earliest).await?;
    let ends = admin.list_offsets(&partitions, OffsetSpec::Latest).await?;

    let mut known_rows = Vec::new();
    let mut lags = Vec::new();
    for row in rows {
        if let Some(committed) = row.committed
            && let Some(Ok(start)) = starts.get(&row.partition)
            && let Some(Ok(end)) = ends.get(&row.partition)
        {
            // Records before the log start offset are deleted, so they are no part of the lag.
            let next_offset = committed.max(*start);
            let lag = Some((end - next_offset).max(0));
            lags.push(Lag { partition: row.partition.clone(), committed, end: Some(*end), lag });
            known_rows.push(row);
        }
    }

    admin.subtract_gaps(&mut lags).await?;
    for (row, lag) in known_rows.into_iter().zip(lags) {
        row.lag = lag.lag;
    }
    Ok(())
}
