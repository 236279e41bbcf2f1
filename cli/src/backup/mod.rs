//! `lockgate backup`.
//!
//! Brokers create, list and delete a cluster's restore points. The other commands work on the buckets directly, through
//! [`BucketAccess`].

mod restore_topic;

use std::fmt::Write;
use std::slice;
use std::time::Duration;

use clap::{Args, Subcommand};
pub use lockgate_client::transfer::Transfer;
use lockgate_client::{Admin, Settings};
use lockgate_common::display::{self, shell_quoted};
use lockgate_common::duration::{self, DurationError};
use lockgate_extensions::{
    BackupRequest, CopiedObjects, CopyOptions, RestoreOptions, RestorePointStatus, RestoreReport, TransferProgress,
};
use tokio::sync::watch;
use tokio::time::Instant;

use self::restore_topic::RestoreTopicArgs;
use crate::damage;
use crate::input::confirm;
use crate::output::{Deleted, Table, format_time, join_list, or_dash, printable};
use crate::{BucketAccess, CliError, CliResult, ConnectionArgs, Output};

/// How long the command waits for a new point, which is longer than a broker tries to create one.
const CREATE_TIMEOUT: Duration = Duration::from_secs(150);
pub(super) const PROGRESS_NOTICE_INTERVAL: Duration = Duration::from_secs(10);
const MAX_LISTED_ITEMS: usize = 50;
/// For a topic with more partitions than this, the report shows only the sum of the end offsets.
const MAX_LISTED_PARTITIONS: usize = 12;
pub(super) const MIB: u64 = 1 << 20;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Create a restore point of the whole cluster in its bucket
    ///
    /// Nothing is copied, and producers pause for less than a second. Needs Alter on the cluster.
    Create {
        /// How long it is kept, such as 12h or 7d; by default cluster.backup_retention_ms
        #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
        retention: Option<u64>,
    },
    /// List the restore points
    List {
        /// Read them from this URL of a cluster or a backup, without a broker
        #[arg(long, value_name = "URL")]
        from: Option<String>,
    },
    /// Delete a restore point; needs a super user
    Delete {
        id: String,
        /// Delete it in the backup at this URL instead, with the objects that no other point there needs
        #[arg(long, value_name = "URL")]
        from: Option<String>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Read all objects of restore points, and verify their checksums
    ///
    /// Needs no broker, and only reads. Ends with the status 1 if a point is damaged, or if there is none.
    #[command(mut_arg("id", |id| id.help("The restore point; by default all")))]
    Verify {
        #[command(flatten)]
        point: PointArgs,
        /// Do not read data objects: this finds missing and most truncated ones, but no corrupt ones
        #[arg(long)]
        quick: bool,
        /// Read all objects, and verify their checksums; the default
        #[arg(long, conflicts_with = "quick")]
        checksums: bool,
    },
    /// Copy a restore point to a backup in another bucket, account or cloud
    ///
    /// Copies only the objects that the backup lacks, and verifies them, with your credentials for both buckets. The
    /// backup has the key of the cluster's CA.
    Copy {
        #[command(flatten)]
        point: PointArgs,
        /// URL of the target, in the form of a cluster URL
        #[arg(long, value_name = "URL")]
        to: String,
        /// Then delete all but this many newest points of the same origin in the backup
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        keep: Option<u32>,
        /// Also read the objects that the backup has already, and replace corrupt ones
        #[arg(long)]
        checksums: bool,
        /// Then write admin/last-copy.json in the source, for the alert on cluster.backup_copy_max_age_ms
        #[arg(long)]
        notify_cluster: bool,
    },
    /// Build a new cluster at an empty URL from a restore point, and check it
    ///
    /// Needs no broker, and uses your credentials for both buckets. Repeat the command to continue after an interruption.
    /// If the point is damaged, it saves what is intact, names the rest, and ends with the status 1.
    Restore {
        #[command(flatten)]
        point: PointArgs,
        /// URL of the target, in the form of a cluster URL
        #[arg(long, value_name = "URL")]
        to: String,
        /// Set retention.ms=-1 on all topics, so that the new cluster keeps old records for longer than its first day
        #[arg(long)]
        disable_retention: bool,
        /// Show what would come back; write nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Bring the committed records of one topic back from a restore point, into a new topic of a running cluster
    ///
    /// Reads the point with your credentials, and writes nothing there. Partitions, keys, headers and timestamps stay;
    /// offsets may differ. The new topic has unlimited retention. Repeat the command to continue after an interruption.
    RestoreTopic(RestoreTopicArgs),
}

#[derive(Debug, Args)]
pub struct PointArgs {
    /// The restore point; by default the newest
    id: Option<String>,
    /// URL of the cluster or backup that has the point; by default --cluster
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// Memory for transfers, which decides how many run at once
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = clap::value_parser!(u16).range(32..))]
    memory: u16,
}

impl BackupCommand {
    /// Whether the command needs the connection settings to find the points. With `--from`, it finds them at that URL.
    pub(super) fn needs_cluster(&self) -> bool {
        match self {
            Self::Create { .. } => true,
            Self::List { from } | Self::Delete { from, .. } => from.is_none(),
            Self::Verify { point, .. } | Self::Copy { point, .. } | Self::Restore { point, .. } => point.from.is_none(),
            Self::RestoreTopic(args) => args.point.from.is_none(),
        }
    }
}

fn duration_ms(text: &str) -> Result<u64, DurationError> {
    // The broker refuses a retention that is too long.
    Ok(u64::try_from(duration::parse(text)?.as_millis()).unwrap_or(u64::MAX))
}

pub(super) async fn run(
    command: BackupCommand,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    match command {
        BackupCommand::Create { retention } => create(retention, connection, output).await,
        BackupCommand::List { from } => {
            let points = match &from {
                Some(url) => bucket.list_points(url).await?,
                None => ask_broker(connection.resolved()?, &BackupRequest::List).await?,
            };
            output.print(&points, || table(&points))
        }
        BackupCommand::Delete { id, from, yes } => {
            confirm(&format!("Delete the restore point {id}?"), yes)?;
            delete(id, from, connection, bucket, output).await
        }
        BackupCommand::Verify { point, quick, checksums } => {
            verify(point, checksums || !quick, connection, bucket, output).await
        }
        BackupCommand::Copy { point, to, keep, checksums, notify_cluster } => {
            let transfer = point.resolve(connection)?;
            let options = CopyOptions { keep: keep.map(|keep| keep as usize), checksums, notify_cluster };
            copy(&transfer, &to, options, bucket, output).await
        }
        BackupCommand::Restore { point, to, disable_retention, dry_run } => {
            let transfer = point.resolve(connection)?;
            let options = RestoreOptions { dry_run, disable_retention };
            restore(&transfer, &to, options, bucket, output).await
        }
        BackupCommand::RestoreTopic(args) => restore_topic::run(args, connection, bucket, output).await,
    }
}

async fn create(retention_ms: Option<u64>, connection: &ConnectionArgs, output: Output) -> CliResult {
    let mut settings = connection.resolved()?;
    settings.request_timeout.get_or_insert(CREATE_TIMEOUT);
    let request = BackupRequest::Create { retention_ms };
    // The response lists only the new point.
    let point = ask_broker(settings, &request).await?.pop().unwrap_or_default();

    let until = or_dash(point.expires_ms.map(format_time));
    output.print_line(&point, &format!("Created the restore point {}. It is kept until {until}.", point.id))
}

async fn delete(
    id: String,
    backup_url: Option<String>,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    match &backup_url {
        Some(url) => bucket.delete_copy(url, &id).await?,
        None => {
            ask_broker(connection.resolved()?, &BackupRequest::Delete { id: id.clone() }).await?;
        }
    }
    output.print_line(&Deleted { deleted: &id }, &format!("Deleted the restore point {id}."))
}

async fn copy(
    transfer: &Transfer,
    target_url: &str,
    options: CopyOptions,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let report = with_notices(transfer, bucket.copy_point(transfer, target_url, options)).await?;

    let mut line = format!("Copied the restore point {}: {}.", report.point.id, counts(report.copied));
    if !report.deleted.is_empty() {
        line += &format!(" Deleted in the backup: {}.", report.deleted.join(", "));
    }
    output.print_line(&report, &line)
}

async fn restore(
    transfer: &Transfer,
    target_url: &str,
    options: RestoreOptions,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let report = with_notices(transfer, bucket.restore(transfer, target_url, options)).await?;

    let print_result = output.print(&report, || restore_text(&report, options));
    // Damage is reported even if printing has failed.
    if report.point.is_damaged() {
        return Err(damaged_restore_error(&report, target_url, options.dry_run));
    }
    print_result
}

async fn verify(
    point: PointArgs,
    checksums: bool,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let transfer = point.resolve(connection)?;
    let points = damage::with_notices(&transfer.progress, bucket.verify_points(&transfer, checksums)).await?;
    if points.is_empty() {
        return Err(CliError::Text(format!("there is no restore point at {}", transfer.from)));
    }

    let hint = if checksums { "" } else { damage::QUICK_NOTE };
    let print_result = output
        .print(&points, || format!("{}{}{hint}", table(&points).text(output.layout()), damage::points_text(&points)));

    // Damage is reported even if printing has failed.
    let damaged_points = Vec::from_iter(points.into_iter().filter(RestorePointStatus::is_damaged));
    if damaged_points.is_empty() {
        return print_result;
    }

    let cluster = connection.resolved().ok().and_then(|settings| settings.cluster);
    let mut lines = vec!["Damage found.".to_owned()];
    lines.extend(bucket.advise(&transfer.from, &damaged_points, cluster.as_deref()).await?);
    Err(CliError::Items(lines))
}

/// Says what the user has to do after restoring a damaged point to the URL `to`.
fn damaged_restore_error(report: &RestoreReport, to: &str, dry_run: bool) -> CliError {
    let summary = if dry_run {
        "The restore point is damaged. A restore would save only what is intact."
    } else {
        "The restore point is damaged, and only what is intact was restored. Start brokers to accept that, or \
         restore another point to a new URL."
    };
    let mut lines = vec![summary.to_owned()];

    if report.point.damaged_objects.iter().any(|object| object.name == "private/ca.pem") {
        lines.push("The first broker creates a new CA, which all clients have to get.".to_owned());
    }

    if let Some(check) = &report.check {
        let repair = format!("lockgate cluster repair --cluster {} --direct", shell_quoted(to));
        for shard in &check.damaged {
            if let Some(error) = &shard.error {
                lines.push(format!("Shard {} still needs `{repair}`: {error}", shard.shard));
            }
        }
    }
    CliError::Items(lines)
}

/// Sends a request. If the error suggests a `lockgate` command, `--cluster` is added to it, so that it can be run as shown.
async fn ask_broker(settings: Settings, request: &BackupRequest) -> CliResult<Vec<RestorePointStatus>> {
    let url = settings.cluster.clone();
    let error = match Admin::open(settings).await?.restore_points(request).await {
        Ok(points) => return Ok(points),
        Err(error) => error,
    };

    let Some(url) = url else { return Err(error.into()) };
    let with_url = format!("see `lockgate --cluster {} ", shell_quoted(&url));
    Err(CliError::Text(error.to_string().replace("see `lockgate ", &with_url)))
}

impl PointArgs {
    fn resolve(self, connection: &ConnectionArgs) -> CliResult<Transfer> {
        let from = match self.from {
            Some(url) => Some(url),
            None => connection.resolved()?.cluster,
        };
        let from = from.ok_or_else(|| CliError::Usage("this command needs --from or --cluster".to_owned()))?;
        Ok(Transfer { id: self.id, from, memory_mib: self.memory.into(), progress: watch::Sender::default() })
    }
}

async fn with_notices<T>(transfer: &Transfer, work: impl Future<Output = T>) -> T {
    tokio::select! {
        result = work => result,
        never = print_notices(transfer) => never,
    }
}

/// The total size is not known until the objects have been listed.
fn is_listing(progress: &TransferProgress) -> bool {
    progress.total_bytes == 0
}

async fn print_notices(transfer: &Transfer) -> ! {
    let mut transfer_started_at = Instant::now();
    loop {
        tokio::time::sleep(PROGRESS_NOTICE_INTERVAL).await;
        let progress = *transfer.progress.borrow();
        if is_listing(&progress) {
            // Restart the clock, so that the listing does not distort the estimate of the time left.
            transfer_started_at = Instant::now();
        }
        eprintln!("{}", notice(progress, transfer_started_at.elapsed()));
    }
}

fn notice(progress: TransferProgress, elapsed: Duration) -> String {
    let TransferProgress { copied, total_bytes, done_bytes, waits_for_lock } = progress;
    if waits_for_lock {
        return "Waiting for the lock of another command. That of a killed one expires by itself.".to_owned();
    }
    if is_listing(&progress) {
        return "Listing the objects.".to_owned();
    }

    let line = format!("So far: {}; {} of {} MiB verified", counts(copied), done_bytes / MIB, total_bytes / MIB);
    line + &time_left(progress, elapsed)
}

/// The end of a progress line, if the rest goes at the same rate. It is empty until there is a rate.
pub(super) fn time_left(progress: TransferProgress, elapsed: Duration) -> String {
    if progress.done_bytes == 0 {
        return String::new();
    }

    let remaining_bytes = progress.total_bytes.saturating_sub(progress.done_bytes);
    let seconds = (elapsed.as_secs_f64() * remaining_bytes as f64 / progress.done_bytes as f64) as u64;
    format!(", about {} left", duration::approximate(seconds))
}

fn counts(CopiedObjects { objects, bytes, skipped, mended }: CopiedObjects) -> String {
    let size = display::bytes(bytes as f64);
    let mut text = format!("{objects} objects with {size} copied, {skipped} were there already");
    if mended > 0 {
        let _ = write!(text, ", {mended} damaged copies replaced");
    }
    text
}

fn table(points: &[RestorePointStatus]) -> Table {
    let mut table = Table::new(&["RESTORE POINT", "CREATED", "EXPIRES", "REASON", "STATE", "ORIGIN"])
        .optional(&["REASON", "EXPIRES", "ORIGIN"]);
    for point in points {
        let state = match point.missing_shards.as_slice() {
            [] if point.is_damaged() => "damaged".to_owned(),
            [] if point.unverified => "not verified".to_owned(),
            [] => "complete".to_owned(),
            shards => format!("lost in shards {}", join_list(shards)),
        };
        let created = format_time(point.created_ms);
        let expires = or_dash(point.expires_ms.map(format_time));
        table.add_row(vec![point.id.clone(), created, expires, point.reason.clone(), state, point.origin.clone()]);
    }
    table
}

fn restore_text(report: &RestoreReport, options: RestoreOptions) -> String {
    let point = &report.point;
    let mut damage = damage::points_text(slice::from_ref(point));
    if let Some(check) = &report.check {
        let with_checksums = true;
        damage += &damage::text(check, with_checksums);
    }

    if report.repeated {
        return format!(
            "The restore point {} was restored to this URL before. Nothing was written, so later changes stay. The \
             result at that time:\n{damage}",
            point.id
        );
    }

    let verb = if options.dry_run { "Would restore" } else { "Restored" };
    let time = format_time(point.created_ms);
    let topics = display::count(report.topics, "topic");
    let mut text = format!("{verb} the restore point {} with {topics}, as of {time}.\n\n", point.id);
    write_list(&mut text, "Topics", &topic_lines(report));
    write_list(&mut text, "Users, with their passwords of that time", &report.users);
    write_list(&mut text, "ACLs", &report.acls);
    write_list(&mut text, "CA certificates", &report.authorities);
    write_list(&mut text, "Paused mirrors", &report.paused_mirrors);
    write_list(&mut text, "Topics that got retention.ms=-1", &report.retention_disabled);

    text += "\nPasswords, ACLs and CAs that were replaced or removed since then work again. Stop the original cluster before clients use this one.\n";
    if !options.disable_retention {
        text += "The new cluster keeps all records for a day after its first start. Its status says when retention resumes.\n";
    }
    if options.dry_run {
        let bytes = display::bytes(report.bytes_to_read as f64);
        let _ = writeln!(text, "This machine would read at least {bytes} to verify the copies.");
    } else {
        let _ = writeln!(text, "\n{}.", counts(report.copied));
    }
    text + &damage
}

fn topic_lines(report: &RestoreReport) -> Vec<String> {
    let mut topics = Vec::new();
    for topic in &report.topic_ends {
        let ends = if topic.end_offsets.len() <= MAX_LISTED_PARTITIONS {
            join_list(topic.end_offsets.as_slice())
        } else {
            let sum: i128 = topic.end_offsets.iter().copied().map(i128::from).sum();
            format!("{sum} in all {} partitions", topic.end_offsets.len())
        };
        let newest = or_dash(topic.newest_record_ms.map(format_time));
        topics.push(format!("{}: end offsets {ends}; newest record {newest}", topic.name));
    }
    topics
}

fn write_list(text: &mut String, heading: &str, items: &[String]) {
    if items.is_empty() {
        return;
    }

    let _ = writeln!(text, "{heading}:");
    for item in items.iter().take(MAX_LISTED_ITEMS) {
        let _ = writeln!(text, "  {}", printable(item));
    }
    if items.len() > MAX_LISTED_ITEMS {
        let _ = writeln!(text, "  and {} more, which --json lists", items.len() - MAX_LISTED_ITEMS);
    }
}
