//! `lockgate cluster rebalance`, and the part of `lockgate cluster status` that is about moves.
//!
//! The controller plans the moves and, except in a dry run, starts them. This command asks for plans, and waits for
//! their moves.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use lockgate_client::admin::{BalancerStatus, ClusterStatus, RebalancePlan, TopicPartition};
use lockgate_client::time_argument::wait_time;
use lockgate_common::duration;
use tokio::time::{Instant, sleep};

use super::wait::{POLL_INTERVAL, wait_for_status};
use crate::connection::ConnectionArgs;
use crate::failure::{CliError, CliResult};
use crate::output::{Layout, Output, Table, dash_if_empty, or_dash};

/// The JSON has all moves that the controller remembers.
const MAX_MOVES_IN_STATUS_TEXT: usize = 10;

#[derive(Debug, Args)]
pub struct RebalanceArgs {
    /// Show the moves without making them
    #[arg(long)]
    dry_run: bool,
    /// Maximum time to wait, in seconds or with a unit, such as 10m; moves that are planned by then continue
    #[arg(long, value_name = "DURATION", default_value = "600", value_parser = wait_time)]
    timeout: Duration,
}

pub(super) async fn run(args: RebalanceArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let deadline = Instant::now() + args.timeout;
    let mut result = if args.dry_run {
        request_plan(&args, connection, deadline).await?
    } else {
        rebalance_until_done(&args, connection, deadline).await?
    };
    result.dry_run = args.dry_run;
    keep_last_move_per_partition(&mut result);
    output.print(&result, || plan_text(&result, output.layout()))
}

/// Asks for plans and waits for their moves, until a plan has no moves. Returns the sum of the plans.
///
/// One plan may not be enough: new shards need a second plan, and a change of the brokers or of the controller may cut
/// a plan short.
async fn rebalance_until_done(
    args: &RebalanceArgs,
    connection: &ConnectionArgs,
    deadline: Instant,
) -> CliResult<RebalancePlan> {
    let mut total = RebalancePlan { dry_run: false, added_shards: 0, moves: Vec::new() };
    loop {
        let plan = request_plan(args, connection, deadline).await?;
        total.added_shards += plan.added_shards;
        if plan.moves.is_empty() {
            return Ok(total);
        }

        // The moves of a plan that adds shards are not counted, because they are planned again once the shards exist.
        if plan.added_shards == 0 {
            total.moves.extend(plan.moves);
        }

        if Instant::now() >= deadline {
            return Err(timed_out(args, "the controller continues with the moves; see `lockgate cluster status`"));
        }
        sleep(POLL_INTERVAL).await;
        wait_for_status(connection, deadline.saturating_duration_since(Instant::now()), unfinished_moves).await?;
    }
}

/// Sorts the moves by partition, and keeps only the last one of a partition that was planned several times.
fn keep_last_move_per_partition(plan: &mut RebalancePlan) {
    let mut last_moves = BTreeMap::new();
    for planned_move in plan.moves.drain(..) {
        last_moves.insert(TopicPartition::new(&planned_move.topic, planned_move.partition), planned_move);
    }
    plan.moves = last_moves.into_values().collect();
}

/// Asks for a plan. It retries after transient errors, as while the controller does not know the brokers' loads yet.
async fn request_plan(
    args: &RebalanceArgs,
    connection: &ConnectionArgs,
    deadline: Instant,
) -> CliResult<RebalancePlan> {
    let admin = connection.admin().await?;
    let mut printed_reason = String::new();
    loop {
        let reason = match admin.rebalance(args.dry_run).await {
            Ok(plan) => return Ok(plan),
            Err(error) if error.is_transient() => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        if Instant::now() + POLL_INTERVAL > deadline {
            return Err(timed_out(args, &reason));
        }

        if reason != printed_reason {
            eprintln!("Waiting for the cluster: {reason}");
            printed_reason = reason;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn timed_out(args: &RebalanceArgs, reason: &str) -> CliError {
    CliError::Text(format!("Timed out after {}: {reason}", duration::format(args.timeout)))
}

fn unfinished_moves(status: &ClusterStatus) -> Option<String> {
    let count = status.balancer.as_ref().map_or(0, |balancer| balancer.moves_in_progress + balancer.moves_planned);
    if count == 0 {
        return None;
    }
    Some(format!("{count} moves have not finished; the controller continues with them."))
}

fn plan_text(plan: &RebalancePlan, layout: Layout) -> String {
    if plan.moves.is_empty() && plan.added_shards == 0 {
        return "Nothing to move.\n".to_owned();
    }

    let mut table =
        Table::new(&["TOPIC", "PARTITION", "BROKER", "SHARD", "LOAD", "REASON"]).optional(&["REASON", "SHARD"]);
    for planned in &plan.moves {
        let to_shard = planned.to_shard.map_or_else(|| "new".to_owned(), |shard| shard.to_string());
        table.add_row(vec![
            planned.topic.clone(),
            planned.partition.to_string(),
            format!("{} -> {}", planned.from_broker, planned.to_broker),
            format!("{} -> {to_shard}", planned.from_shard),
            rate(planned.bytes_per_second),
            planned.reason.clone(),
        ]);
    }

    let table = table.text(layout);
    let (moved, added) = if plan.dry_run { ("to move", "to add") } else { ("moved", "added") };
    format!("{table}\nPartitions {moved}: {}. Shards {added}: {}.\n", plan.moves.len(), plan.added_shards)
}

pub(super) fn status_text(balancer: &BalancerStatus, layout: Layout) -> String {
    let mut text = format!("Balancing: {}\n", balancer.state);
    if balancer.moves_in_progress + balancer.moves_planned > 0 {
        let _ = writeln!(text, "Moves: {} in progress, {} planned", balancer.moves_in_progress, balancer.moves_planned);
    }
    if balancer.moves.is_empty() {
        return text;
    }

    let mut table = Table::new(&["MOVED", "TOPIC", "PARTITION", "BROKER", "SHARD", "CAUSE", "REASON"])
        .optional(&["CAUSE", "REASON", "SHARD"]);
    for moved in balancer.moves.iter().take(MAX_MOVES_IN_STATUS_TEXT) {
        table.add_row(vec![
            moved
                .finished_seconds_ago
                .map_or_else(|| "in progress".to_owned(), |ago| format!("{} ago", duration::approximate(ago))),
            moved.topic.clone(),
            moved.partition.to_string(),
            format!("{} -> {}", or_dash(moved.from_broker), or_dash(moved.to_broker)),
            format!("{} -> {}", moved.from_shard, moved.to_shard),
            moved.cause.clone(),
            dash_if_empty(&moved.reason),
        ]);
    }
    format!("{text}\n{}", table.text(layout))
}

fn rate(bytes: u64) -> String {
    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;

    match bytes {
        ..KIB => format!("{bytes} B/s"),
        KIB..MIB => format!("{:.1} KiB/s", bytes as f64 / KIB as f64),
        MIB.. => format!("{:.1} MiB/s", bytes as f64 / MIB as f64),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{MoveStatus, PlannedMove};

    use super::*;

    fn assert_in_docs(shown: &str) {
        let page = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/balancing.md");
        assert!(
            std::fs::read_to_string(page).expect("the page").contains(shown),
            "docs/balancing.md lacks this:\n{shown}"
        );
    }

    #[test]
    fn plan_in_docs_is_up_to_date() {
        let planned = |topic: &str, partition, from_broker, bytes_per_second| PlannedMove {
            topic: topic.to_owned(),
            partition,
            from_shard: from_broker as u32 + 1,
            to_shard: None,
            from_broker,
            to_broker: 4,
            bytes_per_second,
            reason: "uneven-load".to_owned(),
        };
        let moves = vec![
            planned("clicks", 2, 1, 840_000),
            planned("orders", 0, 0, 4_400_000),
            planned("orders", 7, 3, 4_100_000),
        ];
        let text = plan_text(&RebalancePlan { dry_run: true, added_shards: 1, moves }, Layout::Plain);
        assert_in_docs(&format!("$ lockgate cluster rebalance --dry-run\n{text}```\n"));
        assert_eq!(plan_text(&RebalancePlan::default(), Layout::Plain), "Nothing to move.\n");
    }

    #[test]
    fn moves_in_docs_are_up_to_date() {
        let moved = |partition, cause: &str, reason: &str, finished_seconds_ago| MoveStatus {
            topic: "orders".to_owned(),
            partition,
            from_shard: 1,
            to_shard: 5,
            from_broker: Some(0),
            to_broker: Some(4),
            cause: cause.to_owned(),
            reason: reason.to_owned(),
            finished_seconds_ago,
        };
        let balancer = BalancerStatus {
            state: "waiting: partitions are moving".to_owned(),
            moves_in_progress: 1,
            moves: vec![moved(3, "reassignment", "", None), moved(0, "balancer", "uneven-load", Some(754))],
            ..BalancerStatus::default()
        };
        assert_in_docs(&status_text(&balancer, Layout::Plain));
    }
}
