//! `lockgate topic delete-records`, which moves the log start offsets of partitions forward.

use clap::Args;
use lockgate_client::Admin;
use lockgate_client::admin::{OffsetMove, OffsetSpec, OffsetTarget};
use lockgate_client::time_argument::RecordTime;

use crate::failure::{CliError, CliResult, ItemErrors};
use crate::input::confirm;
use crate::offsets::{moves_table, new_offsets, offsets, partitions, time_ms};
use crate::output::Output;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("records").required(true))]
pub struct DeleteRecordsArgs {
    topic: String,
    /// Only in this partition, repeatable
    #[arg(long = "partition", short, value_name = "INDEX")]
    partitions: Vec<i32>,
    /// All records that exist now
    #[arg(long, group = "records")]
    all: bool,
    /// The records before this offset; needs --partition
    #[arg(long, group = "records", requires = "partitions", value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// The records before the first one at or after this time: an age (90s, 15m, 1h, 7d), a day in UTC (2026-01-31), a
    /// time (2026-01-31T14:00:00Z), or milliseconds since 1970
    #[arg(long, group = "records", value_name = "TIME")]
    before_time: Option<RecordTime>,
    /// Show the new first offsets, delete nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(admin: &Admin, args: DeleteRecordsArgs, output: Output) -> CliResult {
    let target = if let Some(offset) = args.before_offset {
        OffsetTarget::Offset(offset)
    } else if let Some(time) = args.before_time {
        OffsetTarget::Time(time_ms(time))
    } else {
        // Clap requires one of the three flags, so this is `--all`.
        OffsetTarget::Latest
    };

    let partitions = partitions(admin, std::slice::from_ref(&args.topic), &args.partitions).await?;
    let log_starts = offsets(admin, &partitions, OffsetSpec::Earliest).await?;
    let plan_results = admin.plan_offsets(&partitions, &log_starts, target).await?;
    let mut moves: Vec<_> = ItemErrors::all(plan_results)?.into_values().collect();
    refuse_offsets_past_end(&moves)?;

    let mut failures = ItemErrors::default();
    if !args.dry_run {
        let count: i64 = moves.iter().map(|offset_move| offset_move.after - offset_move.before.unwrap_or(0)).sum();
        confirm(&format!("Delete up to {count} records of {}? They cannot be restored.", args.topic), args.yes)?;
        moves = delete(admin, moves, &mut failures).await?;
    }

    if output.is_json() || !moves.is_empty() {
        output.print(&moves, || moves_table(&moves))?;
    }
    failures.into_result()
}

/// Fails if the user's offset is past the end of a partition, so that a mistyped offset does not empty the partition.
fn refuse_offsets_past_end(moves: &[OffsetMove]) -> CliResult {
    for offset_move in moves {
        if let Some(out_of_range) = offset_move.out_of_range
            && out_of_range.wanted > out_of_range.end
        {
            let partition = &offset_move.partition;
            return Err(CliError::Text(format!("{partition} {out_of_range}. To delete all records, use --all.")));
        }
    }
    Ok(())
}

/// Deletes the records. Returns the moves that succeeded, with the log start offsets that the brokers report, and adds
/// the errors of the others to `failures`.
async fn delete(admin: &Admin, moves: Vec<OffsetMove>, failures: &mut ItemErrors) -> CliResult<Vec<OffsetMove>> {
    let mut results = admin.delete_records(&new_offsets(&moves)).await?;

    let mut completed_moves = Vec::new();
    for mut offset_move in moves {
        let Some(result) = results.remove(&offset_move.partition) else { continue };
        let Some(log_start) = failures.collect(&offset_move.partition.to_string(), result) else { continue };
        offset_move.after = log_start;
        completed_moves.push(offset_move);
    }
    Ok(completed_moves)
}
