//! `lockgate limit`: the limits that all principals share.

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_extensions::{FreeRequest, Freed, LimitUsage};
use tokio::time::Instant;

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::input::confirm;
use super::output::{Output, Table, or_dash, printable};

/// The JSON output has more.
const MAX_HOLDERS_PER_ROW: usize = 3;
const MILLIS_PER_MINUTE: i64 = 60_000;

#[derive(Debug, Subcommand)]
pub enum LimitCommand {
    /// Show how much of each limit is used, and its largest holders
    ///
    /// Needs Describe on the cluster. Owners of a namespace see what they hold themselves.
    List,
    /// Delete groups without members or offsets, and transactional ids without an open transaction
    ///
    /// Needs Delete on the groups and Write on the transactional ids. What is older than the last start of its
    /// coordinator may have no holder: choose that by its prefix.
    Free(FreeArgs),
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("selection").required(true).multiple(true))]
pub struct FreeArgs {
    /// Only what this principal holds, such as User:billing
    #[arg(long, value_name = "PRINCIPAL", group = "selection")]
    holder: Option<String>,
    /// Only names that begin with this
    #[arg(long, group = "selection")]
    prefix: Option<String>,
    /// Only what was not used for this long. For a group, a start of its coordinator counts as a use
    #[arg(long, value_name = "MINUTES", default_value_t = 60)]
    idle_minutes: u32,
    /// Also delete the configs of groups that do not exist; needs AlterConfigs on them
    #[arg(long)]
    group_configs: bool,
    /// Spare the groups that have offsets, such as that of a nightly job; --keep-offsets=false deletes them too
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    keep_offsets: bool,
    /// Name the groups and count the rest; delete nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(command: LimitCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    match command {
        LimitCommand::List => {
            let usage = admin.usage().await?;
            output.print(&usage.limits, || table(&usage.limits))?;
            require_all_brokers(&usage.missing_brokers)
        }
        LimitCommand::Free(args) => free(&admin, args, output).await,
    }
}

/// Fails if a result is incomplete. `errors` has a message for each broker that did not contribute its part.
pub(super) fn require_all_brokers(errors: &[String]) -> CliResult {
    if errors.is_empty() {
        return Ok(());
    }
    Err(CliError::Text(printable(&format!("The result is incomplete: {}. Try again.", errors.join("; ")))))
}

fn table(limits: &[LimitUsage]) -> Table {
    let mut table = Table::new(&["LIMIT", "BROKER", "USED", "MAX", "LARGEST HOLDERS"]);
    for limit in limits {
        let largest_holders = limit.holders.iter().take(MAX_HOLDERS_PER_ROW);
        let holder_texts: Vec<_> = largest_holders.map(|(holder, amount)| format!("{holder}={amount}")).collect();
        table.add_row(vec![
            limit.name.clone(),
            or_dash(limit.broker),
            limit.used.to_string(),
            or_dash(limit.max),
            holder_texts.join(" "),
        ]);
    }
    table
}

async fn free(admin: &Admin, args: FreeArgs, output: Output) -> CliResult {
    let preview_request = FreeRequest {
        holder: args.holder.map(|name| if name.starts_with("User:") { name } else { format!("User:{name}") }),
        prefix: args.prefix.unwrap_or_default(),
        idle_ms: i64::from(args.idle_minutes) * MILLIS_PER_MINUTE,
        group_configs: args.group_configs,
        keep_offsets: args.keep_offsets,
        dry_run: true,
    };

    // A dry run comes first, so that the question can say what will be deleted.
    let preview = admin.free(&preview_request).await?;
    let freed = if args.dry_run || preview.total() == 0 {
        preview
    } else {
        let asked_at = Instant::now();
        let question = format!("{}Delete {}?", group_lines(&preview), counts_text(&preview, args.keep_offsets));
        confirm(&question, args.yes)?;

        // Spare the groups that reached the idle time while the question was open: the user has not seen them.
        let idle_ms = preview_request.idle_ms + asked_at.elapsed().as_millis() as i64;
        let request = FreeRequest { idle_ms, dry_run: false, ..preview_request };
        free_in_parts(admin, &request, &preview).await?
    };

    let verb = if args.dry_run { "Would delete" } else { "Deleted" };
    output.print_line(&freed, &format!("{}{verb} {}.", group_lines(&freed), counts_text(&freed, args.keep_offsets)))?;
    require_complete(&freed)
}

/// Fails if items were left out, for lack of rights or because of a broker's error.
fn require_complete(freed: &Freed) -> CliResult {
    if freed.denied > 0 {
        return Err(CliError::Text(format!("{} more match, but you may not delete them.", freed.denied)));
    }
    require_all_brokers(&freed.errors)
}

/// One request deletes only a limited number of items, so this repeats it until nothing is left, or until it has
/// deleted as much as the dry run has counted. Without that limit, a client that keeps creating groups would keep this
/// command running.
async fn free_in_parts(admin: &Admin, request: &FreeRequest, dry_run_counts: &Freed) -> CliResult<Freed> {
    let mut freed = Freed::default();
    loop {
        let part = admin.free(request).await?;
        let is_last = part.total() == 0 || !part.errors.is_empty();

        // Each response counts the same denied items again, so only the last count is kept.
        let last_denied = part.denied;
        freed.add(part);
        freed.denied = last_denied;

        if is_last || freed.total() >= dry_run_counts.total() {
            return Ok(freed);
        }
    }
}

fn counts_text(freed: &Freed, keep_offsets: bool) -> String {
    let Freed { groups, transactional_ids, group_configs, .. } = freed;
    let offsets = if keep_offsets { "without" } else { "with their" };
    format!(
        "{groups} groups {offsets} offsets, {transactional_ids} transactional ids and the configs of {group_configs} missing groups"
    )
}

/// A line for each group that the response names, and one for the number of groups that it only counts.
fn group_lines(freed: &Freed) -> String {
    let mut lines = String::new();
    for name in &freed.group_names {
        lines += &format!("group {}\n", printable(name));
    }
    let unnamed = freed.groups.saturating_sub(freed.group_names.len() as u64);
    if unnamed > 0 {
        lines += &format!("{unnamed} groups are not named; `lockgate group list` shows all that exist.\n");
    }
    lines
}
