//! `lockgate cluster check` and `lockgate cluster repair`.
//!
//! Both run a [`DamageTask`] and print its report. A broker runs the task if one can. Otherwise this program runs it
//! directly on the bucket, through [`BucketAccess`].

mod report;

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use clap::Args;
use lockgate_client::Admin;
use lockgate_extensions::{DamageProgress, DamageReport, DamageRequest, DamageTask, TransferProgress};
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) use self::report::{QUICK_NOTE, points_text, status_text, text};
use crate::backup::{MIB, PROGRESS_NOTICE_INTERVAL, time_left};
use crate::output::join_list;
use crate::{BucketAccess, CliError, CliResult, ConnectionArgs, Output};

/// If no broker accepts a login within this time, the command reads the bucket itself.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// A task that takes longer than this prints its progress.
const FIRST_NOTICE_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Do not read data objects: this finds missing and truncated ones, but no corrupt ones
    #[arg(long)]
    quick: bool,
    /// Read all data objects, and verify the checksums of their batches; the default
    #[arg(long, conflicts_with = "quick")]
    checksums: bool,
    /// Use the bucket of --cluster without asking a broker; needs the brokers' rights on it
    #[arg(long)]
    direct: bool,
}

impl CheckArgs {
    fn verifies_checksums(&self) -> bool {
        self.checksums || !self.quick
    }
}

#[derive(Debug, Args)]
pub struct RepairArgs {
    /// Print what would be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    check: CheckArgs,
}

pub(super) async fn check(
    args: CheckArgs,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let task = DamageTask { repair: false, checksums: args.verifies_checksums() };
    let report = run(&args, task, connection, bucket).await?;
    let print_result = output.print(&report, || text(&report, task.checksums));

    // Damage is reported even if printing has failed.
    let has_damaged_shards = !report.damaged.is_empty();
    if has_damaged_shards {
        return Err(CliError::Text(format!(
            "Damage found in {} of {} shards. Restore the objects from earlier versions or a copy, or the cluster to a new \
             URL with `lockgate backup restore`, or accept the loss with `lockgate cluster repair`.",
            report.damaged.len(),
            report.shards,
        )));
    }

    let has_other_damage = !report.other_objects.is_empty() || !report.damaged_points.is_empty();
    if has_other_damage {
        return Err(CliError::Text(
            "Damage found that no repair mends. Restore the objects from earlier versions or a copy. A damaged restore \
             point can also be deleted."
                .to_owned(),
        ));
    }

    if !report.waiting_shards.is_empty() {
        return Err(CliError::Text(format!(
            "These shards are offline until their journal members answer: {}. The bucket may lack their newest records; \
             `lockgate cluster status` says what to do.",
            join_list(&report.waiting_shards)
        )));
    }
    print_result
}

pub(super) async fn repair(
    args: RepairArgs,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let task = DamageTask { repair: !args.dry_run, checksums: args.check.verifies_checksums() };
    let report = run(&args.check, task, connection, bucket).await?;
    let footer = if args.dry_run { "Dry run: nothing was changed.\n" } else { "" };
    let print_result = output.print(&report, || text(&report, task.checksums) + footer);

    let mut failures = Vec::new();
    for shard in &report.damaged {
        if let Some(error) = &shard.error {
            failures.push(format!("shard {} was not repaired, and may stay offline until it is: {error}", shard.shard));
        }
    }
    if failures.is_empty() { print_result } else { Err(CliError::Items(failures)) }
}

async fn run(
    args: &CheckArgs,
    task: DamageTask,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
) -> CliResult<DamageReport> {
    let url = connection.resolved()?.cluster;
    if args.direct {
        let url = url.ok_or_else(|| CliError::Usage("--direct needs --cluster".to_owned()))?;
        return run_on_bucket(&url, task, bucket).await;
    }

    match try_broker(connection, url.as_deref(), task, bucket).await? {
        BrokerOutcome::Done(report) => Ok(report),
        BrokerOutcome::CannotRun { reason } => run_without_broker(&reason, url.as_deref(), task, bucket).await,
    }
}

async fn try_broker(
    connection: &ConnectionArgs,
    url: Option<&str>,
    task: DamageTask,
    bucket: &dyn BucketAccess,
) -> CliResult<BrokerOutcome> {
    let Ok(connect_result) = tokio::time::timeout(CONNECT_TIMEOUT, connection.admin()).await else {
        return Ok(BrokerOutcome::CannotRun { reason: "No broker answers.".to_owned() });
    };
    let admin = match connect_result {
        Ok(admin) => admin,
        Err(CliError::Client(error)) if error.is_transient() => {
            return Ok(BrokerOutcome::CannotRun { reason: error.to_string() });
        }
        Err(error) => return Err(error),
    };

    // With the fingerprint, the broker can check that the URL names its own bucket and not a copy.
    let fingerprint = match url {
        Some(url) => Some(bucket.fingerprint(url).await?),
        None => None,
    };
    let progress = watch::Sender::default();
    let mut outcome = with_notices(&progress, run_on_broker(&admin, task, fingerprint, &progress)).await?;

    if let BrokerOutcome::Done(report) = &mut outcome
        && !report.journal_shards.is_empty()
    {
        report.waiting_shards = waiting_shards(&admin).await;
    }
    Ok(outcome)
}

/// The shards that wait for journal members. Only a controller knows them. Without one, the report still names all
/// shards that have a journal.
async fn waiting_shards(admin: &Admin) -> Vec<u32> {
    let Ok(status) = admin.cluster_status().await else { return Vec::new() };
    status.shards.iter().filter(|shard| !shard.waits_for.is_empty()).map(|shard| shard.shard).collect()
}

async fn run_on_bucket(url: &str, task: DamageTask, bucket: &dyn BucketAccess) -> CliResult<DamageReport> {
    let progress = watch::Sender::default();
    with_notices(&progress, bucket.run(url, task, &progress)).await
}

pub(super) async fn with_notices<T>(progress: &watch::Sender<TransferProgress>, work: impl Future<Output = T>) -> T {
    tokio::select! {
        result = work => result,
        never = print_notices(progress.subscribe()) => never,
    }
}

/// Prints nothing until the total is known.
async fn print_notices(mut progress: watch::Receiver<TransferProgress>) -> ! {
    let started_at = Instant::now();
    tokio::time::sleep(FIRST_NOTICE_DELAY).await;
    // The sender outlives this future, so the wait cannot fail.
    _ = progress.wait_for(|progress| progress.total_bytes > 0).await;

    loop {
        let current = *progress.borrow();
        // Records that were written since the start are checked too.
        let total_bytes = current.total_bytes.max(current.done_bytes);
        let time_left = time_left(current, started_at.elapsed());
        eprintln!("Checked {} of {} MiB{time_left}", current.done_bytes / MIB, total_bytes / MIB);
        tokio::time::sleep(PROGRESS_NOTICE_INTERVAL).await;
    }
}

enum BrokerOutcome {
    Done(DamageReport),
    /// No broker can be reached, or the broker uses another bucket.
    CannotRun {
        reason: String,
    },
}

async fn run_on_broker(
    admin: &Admin,
    task: DamageTask,
    bucket_fingerprint: Option<String>,
    progress: &watch::Sender<TransferProgress>,
) -> CliResult<BrokerOutcome> {
    // Each `RandomState` has a random seed, so its hash of any value is a random number.
    let task_id = RandomState::new().hash_one(0);
    let start_request = DamageRequest { id: task_id, start: Some(task), bucket: bucket_fingerprint };
    let poll_request = DamageRequest { id: task_id, start: None, bucket: None };

    let mut response = admin.check_or_repair(&start_request).await;
    loop {
        match response {
            Ok(DamageProgress::Running) => {}
            Ok(DamageProgress::Checking { done_bytes, total_bytes }) => {
                progress.send_replace(TransferProgress { done_bytes, total_bytes, ..TransferProgress::default() });
            }
            Ok(DamageProgress::Done(report)) => return Ok(BrokerOutcome::Done(report)),
            Ok(DamageProgress::OtherBucket) => {
                let reason = "The brokers use another bucket, so this is a copy.";
                return Ok(BrokerOutcome::CannotRun { reason: reason.to_owned() });
            }
            Err(error) if error.is_denied() => {
                return Err(CliError::Text(format!(
                    "{error} A check needs Alter on the cluster, a repair a super user."
                )));
            }
            Err(error) => return Err(error.into()),
        }
        // No pause is needed: the broker waits some seconds for the task's end before it responds.
        response = admin.check_or_repair(&poll_request).await;
    }
}

async fn run_without_broker(
    reason: &str,
    url: Option<&str>,
    task: DamageTask,
    bucket: &dyn BucketAccess,
) -> CliResult<DamageReport> {
    let Some(url) = url else {
        return Err(CliError::Text(format!("{reason} With --cluster, this command also works without a broker.")));
    };
    eprintln!("{reason} Using the bucket directly.");
    run_on_bucket(url, task, bucket).await
}
