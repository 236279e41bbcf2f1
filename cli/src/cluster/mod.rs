//! `lockgate cluster`.

mod rebalance;
mod rollout;
mod rotate;
mod status;
mod wait;

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use lockgate_client::admin::ClusterStatus;
use lockgate_client::discovery;
use lockgate_client::rollout::Target;
use lockgate_client::time_argument::wait_time;
use lockgate_extensions::{AcceptedGap, JournalLoss};
use serde::Serialize;

pub(super) use self::wait::wait_for_status;
use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::output::Output;
use super::{BucketAccess, damage};

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show brokers and shards, and whether the shards are balanced
    ///
    /// Any broker reports the status of all. With --wait-balanced, use it between the steps of a rolling restart: the
    /// exit status is 0 when all brokers send heartbeats, every shard is served, and no shard is about to move.
    /// With --wait-version or --wait-revision, use it after an upgrade that a cloud or another tool carries out.
    /// Without these flags and --json, the exit status is 1 if clients cannot write or read some records.
    Status(StatusArgs),
    /// Move partitions so that zones and brokers have equal shares
    ///
    /// The controller does this by itself for a load that lasts, unless cluster.balance is false. This command does it
    /// at once, and also spreads idle partitions by their number. No records are copied. It ends when the moves have
    /// finished.
    Rebalance(rebalance::RebalanceArgs),
    /// Find missing and corrupt objects in the bucket, and print the offsets that cannot be read
    ///
    /// It only reads. The exit status is 1 if there is damage. A broker does the work, which needs Alter on the cluster.
    /// With --cluster it also works on a copy of the bucket or while no broker runs, with the brokers' rights on the
    /// bucket.
    Check(damage::CheckArgs),
    /// Accept the loss of damaged records, so that the others can be read again
    ///
    /// Lost offsets become gaps that consumers skip, and damaged objects are copied to set-aside/ in the bucket. Try to
    /// restore the objects first: afterwards that no longer helps. Needs a super user, or --cluster and the brokers'
    /// rights on the bucket.
    Repair(damage::RepairArgs),
    /// Accept the loss of a single broker's missing segments, so that their partitions come online again
    ///
    /// Lost offsets become gaps that consumers skip. lockgate cluster status names them. Try to restore the files first:
    /// afterwards that no longer helps. Needs a super user.
    AcceptGaps { topic: String },
    /// Raise the format of the stored data, which the setting hold_features holds back after an upgrade
    ///
    /// This ends the way back. All brokers have to run the new release. Needs Alter on the cluster.
    Finalize,
    /// Remove the lost journals from the status, and end their alert
    ///
    /// Run it when you have dealt with the loss that lockgate broker forget has accepted. Needs Alter on the cluster.
    DismissLoss,
    /// Print the certificate authorities that clients have to trust, as PEM
    ///
    /// They are those of one listener. --listener http prints the cluster's own, which verify the metrics.
    Ca,
    /// Print the token that other machines need to read the brokers' metrics
    ///
    /// The token is stored under the cluster's URL. It is not used by brokers with http.token_file.
    MetricsToken,
    /// Replace the certificate authority in three steps
    ///
    /// Clients keep working if they get the new public/ca.pem (under the cluster's URL, or in the data folder) after
    /// each step. An interrupted step can be repeated.
    #[command(subcommand)]
    RotateCa(rotate::RotateCaCommand),
    /// Replace the password of admin or terraform, which is stored under the cluster's URL
    ///
    /// Commands that read it there keep working. An interrupted command can be repeated.
    RotatePassword(rotate::PasswordArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("wait").multiple(true))]
pub struct StatusArgs {
    /// Wait until the shards are balanced; exit status 1 on timeout
    #[arg(long, group = "wait")]
    wait_balanced: bool,
    /// Wait until all brokers run this version and the shards are balanced; exit status 1 on timeout, or when a new broker
    /// does not start
    #[arg(long, value_name = "VERSION", group = "wait", value_parser = NonEmptyStringValueParser::new())]
    wait_version: Option<String>,
    /// The same for the setting `revision`, which the Terraform modules change with the package and the settings
    #[arg(long, value_name = "REVISION", group = "wait", value_parser = NonEmptyStringValueParser::new())]
    wait_revision: Option<String>,
    /// Also wait until at least this number of brokers accept shards
    #[arg(long, value_name = "COUNT", requires = "wait")]
    brokers: Option<usize>,
    /// Maximum time to wait, in seconds or with a unit, such as 10m
    #[arg(long, value_name = "DURATION", default_value = "300", requires = "wait", value_parser = wait_time)]
    timeout: Duration,
}

#[derive(Serialize)]
struct FinalizedUpgrade {
    features: Vec<String>,
}

#[derive(Serialize)]
struct DismissedLosses {
    journal_losses: Vec<JournalLoss>,
}

#[derive(Serialize)]
struct AcceptedGaps<'a> {
    topic: &'a str,
    gaps: Vec<AcceptedGap>,
}

#[derive(Serialize)]
struct CaBundle<'a> {
    ca_pem: &'a str,
}

#[derive(Serialize)]
struct MetricsToken<'a> {
    token: &'a str,
}

async fn finalize(connection: &ConnectionArgs, output: Output) -> CliResult {
    let features = connection.admin().await?.finalize_upgrade().await?;
    let line = if features.is_empty() {
        "The upgrade is finalized. The format was the newest already.".to_owned()
    } else {
        format!("The upgrade is finalized. These formats are new: {}.", features.join(", "))
    };
    output.print_line(&FinalizedUpgrade { features }, &line)
}

async fn dismiss_loss(connection: &ConnectionArgs, output: Output) -> CliResult {
    let journal_losses = connection.admin().await?.dismiss_journal_losses().await?;
    let mut lines: Vec<_> = journal_losses.iter().map(|loss| format!("Dismissed: {loss}.")).collect();
    if lines.is_empty() {
        lines.push("The cluster has stored no lost journal.".to_owned());
    }
    output.print_line(&DismissedLosses { journal_losses }, &lines.join("\n"))
}

async fn accept_gaps(topic: &str, connection: &ConnectionArgs, output: Output) -> CliResult {
    let gaps = connection.admin().await?.accept_gaps(topic).await?;
    let mut lines = Vec::new();
    for AcceptedGap { partition, first_offset, last_offset } in &gaps {
        lines.push(format!("Gave up the offsets {first_offset}-{last_offset} of {topic}-{partition}."));
    }
    if lines.is_empty() {
        lines.push(format!("No segment of {topic} is missing."));
    }
    output.print_line(&AcceptedGaps { topic, gaps }, &lines.join("\n"))
}

/// Prints the CA bundle. With a cluster's URL, only `public/` there has to be readable.
async fn print_authorities(connection: &ConnectionArgs, output: Output) -> CliResult {
    let settings = connection.resolved()?;
    if let Some(url) = settings.cluster_url()? {
        let ca_pem = discovery::authorities(&url, settings.listener.as_deref()).await?;
        return output.print_line(&CaBundle { ca_pem: &ca_pem }, ca_pem.trim_end());
    }

    let profile = connection.profile().await?;
    let Some(ca_pem) = profile.ca_pem() else {
        return Err(CliError::Usage("no CA is configured for this connection; use --cluster".to_owned()));
    };
    output.print_line(&CaBundle { ca_pem }, ca_pem.trim_end())
}

async fn print_metrics_token(connection: &ConnectionArgs, output: Output) -> CliResult {
    let Some(url) = connection.resolved()?.cluster else {
        return Err(CliError::Usage(
            "this command needs --cluster: the token is stored under the cluster URL".to_owned(),
        ));
    };
    let token = discovery::metrics_token(&url.parse().map_err(lockgate_client::Error::from)?).await?;
    output.make_private()?;
    output.print_line(&MetricsToken { token: token.expose() }, token.expose())
}

pub(super) async fn run(
    command: ClusterCommand,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    match command {
        ClusterCommand::Status(args) => print_status(args, connection, output).await,
        ClusterCommand::Rebalance(args) => rebalance::run(args, connection, output).await,
        ClusterCommand::Check(args) => damage::check(args, connection, bucket, output).await,
        ClusterCommand::Repair(args) => damage::repair(args, connection, bucket, output).await,
        ClusterCommand::AcceptGaps { topic } => accept_gaps(&topic, connection, output).await,
        ClusterCommand::Finalize => finalize(connection, output).await,
        ClusterCommand::DismissLoss => dismiss_loss(connection, output).await,
        ClusterCommand::Ca => print_authorities(connection, output).await,
        ClusterCommand::MetricsToken => print_metrics_token(connection, output).await,
        ClusterCommand::RotateCa(step) => rotate::rotate_authority(step, connection, output).await,
        ClusterCommand::RotatePassword(args) => rotate::rotate_password(args, connection, output).await,
    }
}

async fn print_status(args: StatusArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let timeout = args.timeout;
    let target =
        Target { version: args.wait_version, revision: args.wait_revision, brokers: args.brokers.unwrap_or(1) };

    let waits_for_rollout = target.version.is_some() || target.revision.is_some();
    let status = if waits_for_rollout {
        rollout::wait(connection, &target, timeout).await?
    } else if args.wait_balanced {
        let reason_to_wait = |status: &ClusterStatus| target.missing(status);
        wait_for_status(connection, timeout, reason_to_wait).await?
    } else {
        connection.admin().await?.cluster_status().await?
    };
    // A closed pipe counts as success, so the cluster's failures take precedence over an error of printing.
    let print_result = output.print(&status, || status::text(&status, output.layout()));

    // Tools that wait or read the JSON take a failure for an unknown status, and need it most while something is wrong.
    let is_for_tool = waits_for_rollout || args.wait_balanced || output.is_json();
    let failures = status::failures(&status);
    if !is_for_tool && !failures.is_empty() {
        return Err(CliError::Items(failures));
    }
    print_result
}
