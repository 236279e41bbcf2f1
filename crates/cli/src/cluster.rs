//! `lockgate cluster`.

use std::fmt::Write;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use lockgate_client::admin::{BrokerStatus, ClusterStatus, JournalMemberStatus};
use lockgate_client::rollout::{StartFailureReader, Target};
use lockgate_client::{Admin, discovery};
use lockgate_common::clock::{Clock, SystemClock};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::connection::ConnectionArgs;
use super::damage::{self, BucketAccess};
use super::failure::{CliError, CliResult};
use super::logs::line::format_time;
use super::output::{Layout, Output, Table, dash_if_empty, join_list, or_dash};
use super::{rebalance, rollout, rotate};

/// Interval between checks of the cluster's status.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a waiting command prints why the cluster cannot be reached.
const NOTICE_DELAY: Duration = Duration::from_secs(3);
/// Interval at which a waiting command reads the brokers' failed starts from the bucket.
const FAILURE_INTERVAL: Duration = Duration::from_secs(10);
/// Failed starts stay in the bucket. While the cluster answers, only those of this last time explain a wait (ms).
const RECENT_FAILURE_MS: i64 = 600_000;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show brokers and shards, and whether the shards are balanced
    ///
    /// Any broker reports the status of all. With --wait-balanced, use it between the steps of a rolling restart: the
    /// exit status is 0 when all brokers send heartbeats, every shard is served, and no shard is about to move.
    /// With --wait-version or --wait-revision, use it after an upgrade that a cloud or another tool carries out.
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
    /// Allow the features that the setting hold_features holds back after an upgrade
    ///
    /// Afterwards the cluster may activate them at any time, and then the previous release can no longer join it. All
    /// brokers have to run the new release. Needs Alter on the cluster.
    Finalize,
    /// Print the certificate authorities that clients have to trust, as PEM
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
    /// Maximum time to wait
    #[arg(long, value_name = "SECONDS", default_value_t = 300, requires = "wait", value_parser = clap::value_parser!(u64).range(..=31_536_000))]
    timeout: u64,
}

async fn finalize(connection: &ConnectionArgs, output: Output) -> CliResult {
    let features = connection.admin().await?.finalize_upgrade().await?;
    let line = if features.is_empty() {
        "The upgrade is finalized. No feature was held back.".to_owned()
    } else {
        format!("The upgrade is finalized. These features are allowed now: {}.", features.join(", "))
    };
    output.print_line(&json!({"features": features}), &line)
}

/// Prints the CA bundle. With a cluster's URL, only the CA file there has to be readable.
async fn print_authorities(connection: &ConnectionArgs, output: Output) -> CliResult {
    if let Some(url) = connection.resolved()?.cluster {
        let ca_pem = discovery::authorities(&url.parse().map_err(lockgate_client::Error::from)?).await?;
        return output.print_line(&json!({"ca_pem": ca_pem}), ca_pem.trim_end());
    }
    let profile = connection.profile().await?;
    let reason = "no CA is configured for this connection; use --cluster";
    let ca_pem = profile.ca_pem().ok_or_else(|| CliError::Usage(reason.to_owned()))?;
    output.print_line(&json!({"ca_pem": ca_pem}), ca_pem.trim_end())
}

async fn print_metrics_token(connection: &ConnectionArgs, output: Output) -> CliResult {
    let missing =
        || CliError::Usage("this command needs --cluster: the token is stored under the cluster URL".to_owned());
    let url = connection.resolved()?.cluster.ok_or_else(missing)?;
    let token = discovery::metrics_token(&url.parse().map_err(lockgate_client::Error::from)?).await?;
    output.print_line(&json!({"token": token.expose()}), token.expose())
}

pub(super) async fn run(
    command: ClusterCommand,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let args = match command {
        ClusterCommand::Status(args) => args,
        ClusterCommand::Rebalance(args) => return rebalance::run(args, connection, output).await,
        ClusterCommand::Check(args) => return damage::check(args, connection, bucket, output).await,
        ClusterCommand::Repair(args) => return damage::repair(args, connection, bucket, output).await,
        ClusterCommand::Finalize => return finalize(connection, output).await,
        ClusterCommand::Ca => return print_authorities(connection, output).await,
        ClusterCommand::MetricsToken => return print_metrics_token(connection, output).await,
        ClusterCommand::RotateCa(step) => return rotate::rotate_authority(step, connection, output).await,
        ClusterCommand::RotatePassword(args) => return rotate::rotate_password(args, connection, output).await,
    };
    let timeout = Duration::from_secs(args.timeout);
    let version = args.wait_version;
    let revision = args.wait_revision;
    let brokers = args.brokers.unwrap_or(1);
    let target = Target { version, revision, brokers, ..Target::default() };
    let status = if target.version.is_some() || target.revision.is_some() {
        rollout::wait(connection, &target, timeout).await?
    } else if args.wait_balanced {
        wait_for_status(connection, timeout, |status| target.missing(status)).await?
    } else {
        connection.admin().await?.cluster_status().await?
    };
    output.print(&status, || text(&status, output.layout()))
}

/// Waits until `missing` returns `None`, also after transient errors.
pub(super) async fn wait_for_status(
    connection: &ConnectionArgs,
    timeout: Duration,
    missing: impl Fn(&ClusterStatus) -> Option<String>,
) -> CliResult<ClusterStatus> {
    let began = Instant::now();
    let mut admin = None;
    let mut is_printed = false;
    let failures = StartFailureReader::new(&connection.resolved()?);
    let mut next_read = began + NOTICE_DELAY;
    let mut last_failure = String::new();
    loop {
        let reason = match fetch_status(connection, &mut admin).await {
            Ok(status) => match missing(&status) {
                None => return Ok(status),
                Some(reason) => reason,
            },
            Err(CliError::Client(error)) if error.is_transient() => {
                // The addresses may be outdated, so they are read again from the cluster's URL.
                admin = None;
                if !is_printed && began.elapsed() >= NOTICE_DELAY {
                    is_printed = true;
                    eprintln!("Waiting for the cluster, up to {} s: {error}", timeout.as_secs());
                }
                error.to_string()
            }
            Err(error) => return Err(error),
        };
        if Instant::now() >= next_read {
            next_read = Instant::now() + FAILURE_INTERVAL;
            let newest = timeout_at(began + timeout, failures.read()).await.unwrap_or_default().into_iter().next();
            if let Some(failure) = newest
                && (admin.is_none() || failure.time_ms > SystemClock.now_ms() - RECENT_FAILURE_MS)
            {
                let text = format!("\nLast failed start of a broker, at {}: {failure}", format_time(failure.time_ms));
                if text != last_failure {
                    eprintln!("{}", text.trim_start());
                }
                last_failure = text;
            }
        }
        if began.elapsed() + POLL_INTERVAL > timeout {
            // `lockgate fleet` shows what follows the colon.
            return Err(CliError::Text(format!("Timed out after {} s: {reason}{last_failure}", timeout.as_secs())));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn fetch_status(connection: &ConnectionArgs, admin: &mut Option<Admin>) -> CliResult<ClusterStatus> {
    let admin = match admin {
        Some(admin) => admin,
        None => admin.insert(connection.admin_unconnected().await?),
    };
    Ok(admin.cluster_status().await?)
}

/// Tables of the cluster, its brokers, and its shards if there are any.
fn text(status: &ClusterStatus, layout: Layout) -> String {
    let mut text = summary(status).text(layout);
    let _ = write!(text, "\n{}", brokers(status).text(layout));
    for broker in &status.brokers {
        for problem in &broker.problems {
            let _ = writeln!(text, "(!) broker {}: {}", broker.id, problem.message);
        }
    }
    if !status.shards.is_empty() {
        let _ = write!(text, "\n{}", shards(status).text(layout));
    }
    if let Some(balancer) = &status.balancer {
        let _ = write!(text, "\n{}", rebalance::status_text(balancer, layout));
    }
    if status.shards.iter().any(|shard| !shard.waits_for.is_empty()) {
        let _ = write!(text, "\n{}", journal_waits(status).text(layout));
    }
    if status.waits_for_running_member() {
        let _ = writeln!(text, "\n{}", JournalMemberStatus::WAY_OUT);
    }
    if !status.differing_settings.is_empty() {
        let mut table = Table::new(&["DIFFERING SETTING", "VALUE", "BROKERS"]);
        for row in &status.differing_settings {
            table.add_row(vec![row.setting.clone(), row.value.clone(), row.brokers.join(", ")]);
        }
        let _ = write!(text, "\n{}", table.text(layout));
    }
    for default in &status.remembered_defaults {
        let _ = writeln!(text, "\nRemembered topic default: {default}");
    }
    if !status.held_features.is_empty() {
        let held = status.held_features.join(", ");
        let _ = writeln!(text, "\nFeatures that wait for `lockgate cluster finalize`: {held}");
    }
    if !status.damage.is_empty() {
        let _ = write!(text, "\n{}", damage::status_text(&status.damage));
    }
    text
}

fn summary(status: &ClusterStatus) -> Table {
    let mut table = Table::new(&["CLUSTER", "CONTROLLER", "BALANCED", "CATALOG", "PROTOCOL", "CATALOG FORMAT"])
        .optional(&["CATALOG", "PROTOCOL", "CATALOG FORMAT"]);
    table.add_row(vec![
        status.cluster_id.clone(),
        or_dash(status.controller),
        if status.balanced { "yes" } else { "no" }.to_owned(),
        status.catalog_version.to_string(),
        or_dash(status.active_versions.map(|versions| versions.protocol)),
        or_dash(status.active_versions.map(|versions| versions.catalog)),
    ]);
    table
}

fn brokers(status: &ClusterStatus) -> Table {
    let has_revisions = status.brokers.iter().any(|broker| broker.revision.is_some());
    let mut columns =
        vec!["BROKER", "STATE", "SHARDS", "ZONE", "RELEASE", "ADDRESS", "UP", "CATALOG", "CLOCK", "INCARNATION"];
    columns.extend(has_revisions.then_some("REVISION"));
    let mut table = Table::new(&columns).optional(&["RELEASE", "UP", "CATALOG", "CLOCK", "REVISION", "INCARNATION"]);
    for broker in &status.brokers {
        let shards = status.shards_of(broker.id);
        let mut row = vec![
            broker.id.to_string(),
            state(broker, &shards).to_owned() + if broker.problems.is_empty() { "" } else { "(!)" },
            dash_if_empty(&join_list(&shards)),
            dash_if_empty(&broker.zone),
            broker.release.clone(),
            or_dash(broker.address.as_ref()),
            duration(broker.up_seconds),
            behind(status.catalog_version, broker.catalog_version),
            format!("{:+} ms", broker.clock_ahead_ms),
            or_dash(broker.incarnation.as_ref()),
        ];
        row.extend(has_revisions.then(|| or_dash(broker.revision.as_ref())));
        table.add_row(row);
    }
    table
}

fn state(broker: &BrokerStatus, shards: &[u32]) -> &'static str {
    match (broker.draining, shards.is_empty()) {
        (false, _) => "serving",
        (true, false) => "draining",
        (true, true) => "drained",
    }
}

fn behind(newest: u64, applied: u64) -> String {
    match newest.saturating_sub(applied) {
        0 => "current".to_owned(),
        missing => format!("{missing} behind"),
    }
}

fn shards(status: &ClusterStatus) -> Table {
    let has_journals = status.shards.iter().any(|shard| shard.journal_copies.is_some());
    let mut columns = vec!["SHARD", "OWNER", "EPOCH", "PARTITIONS", "OLDEST WRITE"];
    columns.extend(has_journals.then_some("JOURNAL COPIES"));
    let mut table = Table::new(&columns);
    for shard in &status.shards {
        let mut row = vec![
            shard.shard.to_string(),
            or_dash(shard.owner),
            or_dash(shard.epoch),
            shard.partitions.to_string(),
            or_dash(Some(format!("{} ms", shard.oldest_write_ms)).filter(|_| shard.oldest_write_ms > 0)),
        ];
        if has_journals {
            row.push(or_dash(shard.journal_copies.map(|copies| format!("{} of {}", copies.kept, copies.wanted))));
        }
        table.add_row(row);
    }
    table
}

fn journal_waits(status: &ClusterStatus) -> Table {
    let mut table = Table::new(&["SHARD", "WAITS FOR JOURNAL MEMBER", "STATE", "WAITED", "COUNTS AS LOST"]);
    for shard in &status.shards {
        for member in &shard.waits_for {
            let lost = match member.lost_in_ms {
                Some(left_ms) => format!("in {}", duration(left_ms.div_ceil(1_000))),
                None if member.state == "running" => "never while it runs".to_owned(),
                None => format!("after `lockgate broker forget {}`", member.address),
            };
            let waited = duration(member.waited_ms / 1_000);
            table.add_row(vec![shard.shard.to_string(), member.address.clone(), member.state.clone(), waited, lost]);
        }
    }
    table
}

/// A duration in its two largest units: `3d 4h`.
pub(super) fn duration(seconds: u64) -> String {
    let days = seconds / 86_400;
    let hours = seconds / 3_600 % 24;
    let minutes = seconds / 60 % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, minutes) => format!("{minutes}m {}s", seconds % 60),
        (0, hours, minutes) => format!("{hours}h {minutes}m"),
        (days, hours, _) => format!("{days}d {hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{ActiveVersions, BalancerStatus, ShardStatus};
    use lockgate_common::extensions::JournalCopies;

    use super::*;

    fn status() -> ClusterStatus {
        let broker = |id: i32, zone: &str, up_seconds, clock_ahead_ms| BrokerStatus {
            id,
            zone: format!("eu-central-1{zone}"),
            release: "0.3.0".to_owned(),
            revision: None,
            address: Some(format!("10.0.{id}.12:9094")),
            incarnation: Some(format!("{id}f0c3a52-6b1e-4d0e-9a51-3c1f2d7e8b90")),
            up_seconds,
            draining: false,
            catalog_version: 118,
            clock_ahead_ms,
            problems: Vec::new(),
        };
        let shard = |shard, owner, epoch, partitions| ShardStatus {
            shard,
            owner: Some(owner),
            epoch: Some(epoch),
            partitions,
            oldest_write_ms: 0,
            waits_for: Vec::new(),
            journal_copies: (shard > 0).then_some(JournalCopies { kept: 3, wanted: 3 }),
        };
        ClusterStatus {
            damage: Vec::new(),
            differing_settings: Vec::new(),
            held_features: Vec::new(),
            remembered_defaults: Vec::new(),
            cluster_id: "y5mPfUQvTAm0mMxkqzrmJg".to_owned(),
            controller: Some(1),
            balanced: true,
            catalog_version: 118,
            active_versions: Some(ActiveVersions { protocol: 1, catalog: 1 }),
            brokers: vec![broker(0, "a", 273_840, -2), broker(1, "b", 273_815, 0), broker(2, "c", 95, 14)],
            shards: vec![
                shard(0, 1, 3, 1),
                shard(1, 0, 5, 31),
                ShardStatus { oldest_write_ms: 74, ..shard(2, 1, 4, 31) },
                shard(3, 2, 9, 30),
                shard(4, 2, 8, 30),
            ],
            balancer: Some(BalancerStatus { state: "nothing to move".to_owned(), ..BalancerStatus::default() }),
        }
    }

    #[test]
    fn example_in_docs_is_up_to_date() {
        let page = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/cluster-operations.md");
        let page = std::fs::read_to_string(page).expect("the page");
        let shown = format!("```text\n$ lockgate cluster status\n{}```\n", text(&status(), Layout::Plain));
        assert!(page.contains(&shown), "docs/cluster-operations.md lacks this:\n{shown}");
    }

    #[test]
    fn example_of_a_wait_in_docs_is_up_to_date() {
        let member = |host: u8, state: &str, lost_in_ms| JournalMemberStatus {
            address: format!("10.0.{host}.12:9094"),
            incarnation: String::new(),
            state: state.to_owned(),
            waited_ms: 45_200,
            lost_in_ms,
        };
        let mut status = status();
        status.shards[1].waits_for = vec![member(1, "silent", Some(74_800)), member(2, "silent", Some(74_800))];
        let page = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/durability.md");
        let page = std::fs::read_to_string(page).expect("the page");
        let table = journal_waits(&status).to_string();
        assert!(
            text(&status, Layout::Plain).ends_with(&table) && page.contains(&table),
            "docs/durability.md lacks this:\n{table}"
        );
        status.shards[1].waits_for = vec![member(1, "restarted", None)];
        assert!(text(&status, Layout::Plain).contains("after `lockgate broker forget 10.0.1.12:9094`"));
        assert!(!text(&status, Layout::Plain).contains(JournalMemberStatus::WAY_OUT));
        status.shards[1].waits_for = vec![member(1, "running", None)];
        assert!(
            text(&status, Layout::Plain).contains(JournalMemberStatus::WAY_OUT)
                && !text(&status, Layout::Plain).contains("forget")
        );
    }

    #[test]
    fn revision_is_the_last_column_if_a_broker_has_one() {
        let mut status = status();
        status.brokers[1].revision = Some("4f1c09be77d2".to_owned());
        let table = brokers(&status).to_string();
        let last: Vec<_> = table.lines().filter_map(|line| line.split_whitespace().last()).collect();
        assert_eq!(last, ["REVISION", "-", "4f1c09be77d2", "-"]);
    }

    #[test]
    fn duration_has_two_units() {
        let is_printed = [59, 95, 3_600, 90_000].map(duration);
        assert_eq!(is_printed, ["59s", "1m 35s", "1h 0m", "1d 1h"]);
    }
}
