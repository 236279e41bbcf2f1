//! `lockgate backup`.

use std::fmt::Write;
use std::time::Duration;

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_client::time_argument::TimeArgument;
use lockgate_common::extensions::{BackupRequest, CopiedObjects, RestoreOptions, RestorePointStatus, RestoreReport};
use tokio::sync::watch;

use crate::damage::{self, BucketAccess};
use crate::input::confirm;
use crate::logs::line::{format_time, printable};
use crate::output::{Table, join_list, or_dash};
use crate::{CliError, CliResult, ConnectionArgs, Output};

/// How long the command waits for a new point, which is longer than a broker tries to create one.
const CREATE_TIMEOUT: Duration = Duration::from_secs(150);
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);
/// Users and ACLs that the text of a restore lists.
const LISTED: usize = 50;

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
    /// Copy a restore point to a backup in another bucket, account or cloud
    ///
    /// Copies only the objects that the backup lacks, with your credentials for both buckets. The backup has the key of
    /// the cluster's CA.
    Copy {
        #[command(flatten)]
        point: PointArgs,
        /// Then delete all but this many newest points in the backup
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        keep: Option<u32>,
    },
    /// Build a new cluster at an empty URL from a restore point, and check it
    ///
    /// Needs no broker, and uses your credentials for both buckets. Repeat the command to continue after an interruption.
    Restore {
        #[command(flatten)]
        point: PointArgs,
        /// Set retention.ms=-1 on all topics, so that the new cluster does not delete old records when it starts
        #[arg(long)]
        disable_retention: bool,
        /// Show what would come back; write nothing
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
pub struct PointArgs {
    /// The restore point; by default the newest
    id: Option<String>,
    /// URL of the cluster or backup that has the point; by default --cluster
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// URL of the target, in the form of a cluster URL
    #[arg(long, value_name = "URL")]
    to: String,
}

/// A restore point, and where it goes.
pub struct Transfer {
    pub id: Option<String>,
    pub from: String,
    pub to: String,
    pub copied: watch::Sender<CopiedObjects>,
}

fn duration_ms(text: &str) -> Result<u64, &'static str> {
    match text.parse() {
        Ok(TimeArgument::Ago(ms)) => Ok(ms.unsigned_abs()),
        _ => Err("expected a duration such as 90m, 12h or 7d"),
    }
}

pub(super) async fn run(
    command: BackupCommand,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    match command {
        BackupCommand::Create { retention } => {
            let mut settings = connection.resolved()?;
            settings.request_timeout.get_or_insert(CREATE_TIMEOUT);
            let request = BackupRequest::Create { retention_ms: retention };
            let point = Admin::open(settings).await?.restore_points(&request).await?.pop().unwrap_or_default();
            let until = or_dash(point.expires_ms.map(format_time));
            Ok(output
                .print_line(&point, &format!("Created the restore point {}. It is kept until {until}.", point.id))?)
        }
        BackupCommand::List { from } => {
            let points = match &from {
                Some(url) => bucket.list_points(url).await?,
                None => connection.admin().await?.restore_points(&BackupRequest::List).await?,
            };
            Ok(output.print(&points, || table(&points))?)
        }
        BackupCommand::Delete { id, from, yes } => {
            confirm(&format!("Delete the restore point {id}?"), yes)?;
            match &from {
                Some(url) => bucket.delete_copy(url, &id).await?,
                None => _ = connection.admin().await?.restore_points(&BackupRequest::Delete { id: id.clone() }).await?,
            }
            Ok(output.print_line(&serde_json::json!({"deleted": id}), &format!("Deleted the restore point {id}."))?)
        }
        BackupCommand::Copy { point, keep } => {
            let transfer = point.resolve(connection)?;
            let report = transfer.with_notices(bucket.copy_point(&transfer, keep.map(|keep| keep as usize))).await?;
            let mut line = format!("Copied the restore point {}: {}.", report.point.id, counts(report.copied));
            if !report.deleted.is_empty() {
                line += &format!(" Deleted in the backup: {}.", report.deleted.join(", "));
            }
            Ok(output.print_line(&report, &line)?)
        }
        BackupCommand::Restore { point, disable_retention, dry_run } => {
            let transfer = point.resolve(connection)?;
            let options = RestoreOptions { dry_run, disable_retention };
            let report = transfer.with_notices(bucket.restore(&transfer, options)).await?;
            let printed = output.print(&report, || restore_text(&report, options));
            match &report.check {
                Some(check) if !check.damaged.is_empty() => Err(CliError::Text(
                    "The restored cluster is damaged. Restore another point to a new URL, or accept the loss with `lockgate \
                     cluster repair --direct --checksums` there."
                        .to_owned(),
                )),
                _ => Ok(printed?),
            }
        }
    }
}

impl PointArgs {
    fn resolve(self, connection: &ConnectionArgs) -> CliResult<Transfer> {
        let from = match self.from {
            Some(url) => Some(url),
            None => connection.resolved()?.cluster,
        };
        let from = from.ok_or_else(|| CliError::Usage("this command needs --from or --cluster".to_owned()))?;
        Ok(Transfer { id: self.id, from, to: self.to, copied: watch::Sender::default() })
    }
}

impl Transfer {
    async fn with_notices<T>(&self, work: impl Future<Output = T>) -> T {
        let notices = async {
            loop {
                tokio::time::sleep(NOTICE_INTERVAL).await;
                eprintln!("So far: {}", counts(*self.copied.borrow()));
            }
        };
        tokio::select! {
            result = work => result,
            result = notices => result,
        }
    }
}

fn counts(CopiedObjects { objects, bytes, skipped }: CopiedObjects) -> String {
    format!("{objects} objects with {:.1} MiB copied, {skipped} were there already", bytes as f64 / f64::from(1 << 20))
}

fn table(points: &[RestorePointStatus]) -> Table {
    let mut table = Table::new(&["RESTORE POINT", "CREATED", "EXPIRES", "REASON", "STATE"]);
    for point in points {
        let state = match point.missing_shards.as_slice() {
            [] => "complete".to_owned(),
            shards => format!("lost in shards {}", join_list(shards)),
        };
        let created = format_time(point.created_ms);
        let expires = or_dash(point.expires_ms.map(format_time));
        table.add_row(vec![point.id.clone(), created, expires, point.reason.clone(), state]);
    }
    table
}

fn restore_text(report: &RestoreReport, options: RestoreOptions) -> String {
    let point = &report.point;
    let verb = if options.dry_run { "Would restore" } else { "Restored" };
    let time = format_time(point.created_ms);
    let mut text = format!("{verb} the restore point {} with {} topics, as of {time}.\n\n", point.id, report.topics);
    for (heading, items) in [
        ("Users, with their passwords of that time", &report.users),
        ("ACLs", &report.acls),
        ("CA certificates", &report.authorities),
        ("Paused mirrors", &report.paused_mirrors),
        ("Topics that got retention.ms=-1", &report.retention_disabled),
    ] {
        if !items.is_empty() {
            let _ = writeln!(text, "{heading}:");
            for item in items.iter().take(LISTED) {
                let _ = writeln!(text, "  {}", printable(item));
            }
        }
        if items.len() > LISTED {
            let _ = writeln!(text, "  and {} more, which --json lists", items.len() - LISTED);
        }
    }
    text += "\nCredentials and ACLs that were removed since then work again. Stop the original cluster before clients use this one.\n";
    if !options.disable_retention {
        text += "The new cluster deletes records that are past their retention when it starts; --disable-retention keeps them.\n";
    }
    if let Some(check) = &report.check {
        let _ = write!(text, "\n{}.\n{}", counts(report.copied), damage::text(check, true));
    }
    text
}
