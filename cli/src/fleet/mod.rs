//! `lockgate fleet`: installs and operates brokers on hosts that have sshd and systemd, as a file describes them.

mod bundle;
mod failure;
mod logs;
mod plan;
mod progress;
mod status;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use lockgate_fleet::{
    ArchiveAction, DefaultJumpHost, Fleet, FleetDefinition, FleetError, FleetPlan, FleetSecrets, HostProblem,
    LogOptions,
};
use serde::Serialize;

use self::failure::into_cli_error;
use self::progress::{Watched, watch};
use super::failure::{CliError, CliResult};
use super::input::confirm;
use super::output::Output;

/// Exit status of `plan --detailed-exitcode` if there are changes, the same as Terraform's.
const EXIT_CHANGES: u8 = 2;

#[derive(Debug, Args)]
pub struct FleetArgs {
    /// File that describes the hosts and their brokers
    #[arg(long, global = true, value_name = "FILE", default_value = "fleet.toml")]
    file: PathBuf,
    #[command(subcommand)]
    command: FleetCommand,
}

#[derive(Debug, Subcommand)]
enum FleetCommand {
    /// Show what apply would change
    Plan {
        /// Exit with status 2 if there are changes, 0 if there are none, and 1 after an error
        #[arg(long)]
        detailed_exitcode: bool,
    },
    /// Install, configure and start the brokers as the file describes them
    ///
    /// Shows the changes and asks before it makes them. Nothing is changed if any host has a problem or cannot connect
    /// to another one. Running brokers are restarted one after the other, so that clients keep working. The command ends
    /// when the cluster is balanced. An interrupted run is continued by the next one.
    Apply {
        /// Do not ask for confirmation; required without a terminal
        #[arg(long)]
        yes: bool,
    },
    /// Install this release, or the package in the file, and restart the brokers one after the other
    ///
    /// Brokers that run it already are not restarted. Settings stay as they are on the hosts.
    Upgrade,
    /// Restart all brokers, one after the other
    Restart,
    /// Move the shards of a host's broker to the others, stop and disable it, and remove its secrets; its data stays
    Remove {
        /// Name of the host in the file
        host: String,
    },
    /// Stop and disable all brokers at once, as before a restore; apply starts them again
    Stop {
        /// Do not ask for confirmation; required without a terminal
        #[arg(long)]
        yes: bool,
    },
    /// Write a single broker's data folder to an archive on its host; the broker is stopped meanwhile
    Backup(ArchiveArgs),
    /// Replace a single broker's data by that of an archive on its host; the former data is kept
    Restore {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Do not ask for confirmation; required without a terminal
        #[arg(long)]
        yes: bool,
    },
    /// Show the brokers' state, also of hosts that cannot be reached
    Status {
        /// Exit with status 1 unless all brokers run and reach each other, and the cluster is balanced with all that are
        /// not drained
        #[arg(long)]
        check: bool,
    },
    /// Print the brokers' logs
    Logs {
        /// Names of the hosts; by default all
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        /// Number of lines from each host
        #[arg(long, value_name = "COUNT", default_value_t = 100)]
        lines: u32,
        /// Continue with new lines until Ctrl-C
        #[arg(long, short)]
        follow: bool,
    },
    /// Write logs, status, versions and settings of all hosts to an archive, without secrets
    SupportBundle {
        /// Archive to write; by default lockgate-support-DATE.tar.gz
        #[arg(value_name = "FILE")]
        archive: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
struct ArchiveArgs {
    /// Name of the host in the file
    host: String,
    /// Absolute path of the archive on that host
    path: String,
}

#[derive(Serialize)]
struct ArchiveResult<'a> {
    host: &'a str,
    message: &'a str,
}

impl FleetCommand {
    fn continues_interrupted_run(&self) -> bool {
        matches!(self, Self::Apply { .. } | Self::Upgrade | Self::Restart | Self::Remove { .. } | Self::Stop { .. })
    }
}

pub(super) fn run(args: FleetArgs, output: Output) -> ExitCode {
    super::block_on(run_until_interrupted(args, output)).unwrap_or_else(|error| super::report(Err(error)))
}

async fn run_until_interrupted(args: FleetArgs, output: Output) -> CliResult<ExitCode> {
    let can_be_continued = args.command.continues_interrupted_run();
    tokio::select! {
        outcome = run_command(args, output) => outcome,
        () = crate::interrupt::interrupted() => {
            if can_be_continued {
                eprintln!("\nInterrupted. Run the command again to continue.");
            }
            Err(CliError::Interrupted)
        }
    }
}

async fn run_command(args: FleetArgs, output: Output) -> CliResult<ExitCode> {
    let FleetArgs { file, command } = args;
    if let FleetCommand::Apply { yes: false } = command
        && !io::stdin().is_terminal()
    {
        let reason =
            "apply asks before it changes anything, and there is no terminal: add --yes, or run `lockgate fleet plan`";
        return Err(CliError::Usage(reason.to_owned()));
    }

    let to_cli_error = |error| into_cli_error(error, output);
    let fleet = open(&file).map_err(to_cli_error)?;
    if matches!(command, FleetCommand::Plan { .. } | FleetCommand::Apply { .. } | FleetCommand::Upgrade)
        && fleet.uploads_program()
    {
        crate::warn_of_development_build();
    }

    match command {
        FleetCommand::Plan { detailed_exitcode } => return print_plan(&fleet, detailed_exitcode, output).await,
        FleetCommand::Apply { yes } => apply(&fleet, yes, output).await?,
        FleetCommand::Upgrade => {
            let changes = fleet.upgrade(&*watch(output, Watched::Changing)).await.map_err(to_cli_error)?;
            print_changed(&changes, Details::Show, output)?;
        }
        FleetCommand::Restart => {
            fleet.restart(&*watch(output, Watched::Changing)).await.map_err(to_cli_error)?;
            print_sentence("All brokers have been restarted.", output);
        }
        FleetCommand::Remove { host } => {
            fleet.remove(&host, &*watch(output, Watched::Changing)).await.map_err(to_cli_error)?;
            let file = file.display();
            let sentence = format!(
                "The broker on {host} is stopped, and its secrets are removed. Remove the host from {file}, or apply starts it again."
            );
            print_sentence(&sentence, output);
        }
        FleetCommand::Stop { yes } => {
            ask("Stop all brokers?".to_owned(), yes).await?;
            let warnings = fleet.stop(&*watch(output, Watched::Changing)).await.map_err(to_cli_error)?;
            print_sentence("All brokers are stopped.", output);
            print_warnings(&warnings);
        }
        FleetCommand::Backup(archive) => run_archive(&fleet, ArchiveAction::Backup, &archive, output).await?,
        FleetCommand::Restore { archive, yes } => {
            ask(format!("Replace the data of {} by {}?", archive.host, archive.path), yes).await?;
            run_archive(&fleet, ArchiveAction::Restore, &archive, output).await?;
        }
        FleetCommand::Status { check } => print_status(&fleet, check, output).await?,
        FleetCommand::Logs { hosts, lines, follow } => {
            logs::print(&fleet, &LogOptions { hosts, lines, follow }, output).await?;
        }
        FleetCommand::SupportBundle { archive } => bundle::write(&fleet, archive, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn print_plan(fleet: &Fleet, detailed_exitcode: bool, output: Output) -> CliResult<ExitCode> {
    let plan = fleet.plan(&*watch(output, Watched::Reading)).await.map_err(|error| into_cli_error(error, output))?;
    output.print(&plan, || plan::text(&plan))?;
    print_warnings(&plan.warnings);

    if detailed_exitcode && !plan.is_empty() {
        return Ok(ExitCode::from(EXIT_CHANGES));
    }
    Ok(ExitCode::SUCCESS)
}

fn open(file: &Path) -> Result<Fleet, FleetError> {
    let jump_host = jump_host_from_environment()?;
    let secrets = FleetSecrets {
        private_key: non_empty_variable("LOCKGATE_SSH_PRIVATE_KEY").map(Into::into),
        passphrase: non_empty_variable("LOCKGATE_SSH_PASSPHRASE").map(Into::into),
        jump_host,
        ..FleetSecrets::default()
    };

    let program = std::env::current_exe()
        .map_err(|error| FleetError::Definition(vec![format!("The path of this program cannot be found: {error}.")]))?;
    Fleet::new(FleetDefinition::load(file)?, secrets, program)
}

fn jump_host_from_environment() -> Result<Option<DefaultJumpHost>, FleetError> {
    let Some(address_text) = non_empty_variable("LOCKGATE_SSH") else { return Ok(None) };
    let address = address_text
        .parse()
        .map_err(|reason| FleetError::Definition(vec![format!("The variable LOCKGATE_SSH: {reason}.")]))?;

    Ok(Some(DefaultJumpHost {
        address,
        private_key_file: non_empty_variable("LOCKGATE_SSH_PRIVATE_KEY_FILE").map(Into::into),
        known_hosts_file: non_empty_variable("LOCKGATE_SSH_KNOWN_HOSTS_FILE").map(Into::into),
    }))
}

fn non_empty_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

async fn print_status(fleet: &Fleet, check: bool, output: Output) -> CliResult {
    let fleet_status = fleet.status().await.map_err(|error| into_cli_error(error, output))?;
    status::print(&fleet_status, output)?;

    if check {
        let report = fleet.check().await.map_err(|error| into_cli_error(error, output))?;
        print_warnings(&report.warnings);
        if !report.problems.is_empty() {
            return Err(CliError::Items(report.problems.iter().map(HostProblem::describe).collect()));
        }
    }
    Ok(())
}

async fn apply(fleet: &Fleet, yes: bool, output: Output) -> CliResult {
    let to_cli_error = |error| into_cli_error(error, output);
    if !yes {
        let plan = fleet.plan(&*watch(output, Watched::Reading)).await.map_err(to_cli_error)?;
        if !plan.is_empty() {
            // The plan goes to standard error, like the question: with --json, standard output is for programs.
            eprint!("{}", plan::text(&plan));
            ask("Make these changes?".to_owned(), yes).await?;
        }
    }

    // The apply runs even without changes: an interrupted run may have left a broker that is not ready yet.
    let changes = fleet.apply(&*watch(output, Watched::Changing)).await.map_err(to_cli_error)?;
    // Without --yes, the plan has shown the details already.
    let details = if yes { Details::Show } else { Details::Omit };
    print_changed(&changes, details, output)
}

/// Asks for confirmation. It waits for the answer on another thread, so that Ctrl-C works meanwhile.
async fn ask(question: String, yes: bool) -> CliResult {
    if !yes && !io::stdin().is_terminal() {
        return Err(CliError::Usage("this command asks first, and there is no terminal: add --yes".to_owned()));
    }
    match tokio::task::spawn_blocking(move || confirm(&question, yes)).await {
        Ok(confirmation) => confirmation,
        Err(join_error) => Err(CliError::Text(join_error.to_string())),
    }
}

async fn run_archive(fleet: &Fleet, action: ArchiveAction, archive: &ArchiveArgs, output: Output) -> CliResult {
    let result = fleet.archive(&archive.host, action, &archive.path).await;
    let message = result.map_err(|error| into_cli_error(error, output))?;
    if output.is_json() {
        progress::print_json_line(&ArchiveResult { host: &archive.host, message: message.trim_end() });
    }
    print_sentence(message.trim_end(), output);
    Ok(())
}

enum Details {
    Show,
    Omit,
}

fn print_changed(changes: &FleetPlan, details: Details, output: Output) -> CliResult {
    print_warnings(&changes.warnings);
    if output.is_json() {
        progress::print_json_line(changes);
    } else {
        let details_text = match details {
            Details::Show => plan::changes_text(changes),
            Details::Omit => String::new(),
        };
        output.print_line(changes, &format!("{details_text}{}", plan::summary_after(changes)))?;
    }
    Ok(())
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("lockgate: warning: {warning}");
    }
}

/// Prints a sentence, except with `--json`, where the lines of the progress say the same.
fn print_sentence(sentence: &str, output: Output) {
    if !output.is_json() {
        println!("{sentence}");
    }
}

#[cfg(test)]
mod tests;
