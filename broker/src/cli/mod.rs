//! The command tree: the commands of [`lockgate_cli`], and those that need the broker's crates.

mod check_change;
mod check_config;
mod check_listeners;
mod completion;
mod console;
mod direct;
mod examples;
mod own_broker;
mod panics;
#[cfg(target_os = "linux")]
mod program_pages;
mod serve;
mod start_failure;
mod systemd;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use lockgate_cli::{ConnectionArgs, EXIT_USAGE, GlobalArgs, NO_CLUSTER, Output, block_on, report, until_interrupted};

/// These commands refuse the connection options, so neither their help nor their completion mentions them.
const COMMANDS_WITHOUT_CONNECTION: [&str; 5] = ["serve", "check-config", "init", "provider", "fleet"];
const CONNECTION_HINT: &str = "`lockgate --help` lists the connection options and their LOCKGATE_ variables.";

/// A broker that speaks the Kafka protocol, and the tools to run it.
#[derive(Debug, Parser)]
#[command(name = "lockgate", version = lockgate_common::version::DESCRIPTION, propagate_version = true)]
#[command(after_help = CONNECTION_HINT)]
pub struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the broker
    Serve(serve::ServeArgs),
    /// Check a config file and report its errors
    CheckConfig(check_config::CheckConfigArgs),
    /// Check a change of this host, for the Ansible role and for `lockgate fleet`
    #[command(subcommand, hide = true)]
    CheckChange(check_change::CheckChangeCommand),
    /// Open the cluster's console in the browser
    Console(console::ConsoleArgs),
    /// Print the script that completes commands and flags in a shell
    ///
    /// For bash, add `source <(lockgate completion bash)` to ~/.bashrc. The packages install the scripts for bash, zsh
    /// and fish.
    Completion(completion::CompletionArgs),
    #[command(flatten)]
    Client(Box<lockgate_cli::Command>),
}

impl Command {
    /// Whether it fails without connection settings.
    fn needs_cluster(&self) -> bool {
        match self {
            Self::Serve(_) | Self::CheckConfig(_) | Self::CheckChange(_) | Self::Completion(_) => false,
            Self::Console(_) => true,
            Self::Client(command) => command.needs_cluster(),
        }
    }
}

/// The tree with only `serve`. The allocator would keep the memory of the whole tree for as long as the broker runs.
#[derive(Parser)]
struct ServeCli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: ServeCommand,
}

#[derive(Subcommand)]
enum ServeCommand {
    Serve(serve::ServeArgs),
}

/// Tries the small tree of [`ServeCli`] first, and the whole tree if that fails. So a broker never builds the whole
/// tree, while help and errors always come from it.
fn parse(args: &[OsString]) -> Result<Cli, clap::Error> {
    if let Ok(ServeCli { global, command: ServeCommand::Serve(serve) }) = ServeCli::try_parse_from(args) {
        return Ok(Cli { global, command: Command::Serve(serve) });
    }

    match command().try_get_matches_from(args) {
        Ok(matches) => Cli::from_arg_matches(&matches),
        Err(help) if help.kind() == ErrorKind::DisplayHelp => {
            // clap returns help as an error. Parsing again gives the shorter help, without the connection options.
            let shorter_help = help_command().try_get_matches_from(args).err();
            Err(shorter_help.unwrap_or(help))
        }
        Err(error) => Err(error),
    }
}

/// Parses the command line and runs the command.
pub fn run() -> ExitCode {
    let Cli { mut global, command } = match parse(&std::env::args_os().collect::<Vec<_>>()) {
        Ok(cli) => cli,
        Err(error) => {
            // Help is written to stdout, whose reader may have closed the pipe.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { EXIT_USAGE } else { 0 });
        }
    };

    if command.needs_cluster() && !global.connection.names_cluster_or_login() {
        // SAFETY: `main` starts no thread before it calls this function.
        global.connection.local_addresses = unsafe { own_broker::use_if_no_cluster_is_named() };
    }

    let output = Output::new(global.json);
    match command {
        // Storage needs system calls of Linux to make records durable.
        Command::Serve(_) if cfg!(not(target_os = "linux")) => {
            eprintln!(
                "lockgate: brokers run only on Linux. On this system, run the container image or a virtual machine."
            );
            ExitCode::FAILURE
        }
        Command::Serve(args) => match global.refuse_connection(NO_CLUSTER) {
            Some(usage_error) => usage_error,
            None => serve::run(args),
        },
        Command::CheckConfig(args) => match global.refuse_connection(NO_CLUSTER) {
            Some(usage_error) => usage_error,
            None => report(check_config::run(&args, output)),
        },
        Command::CheckChange(command) => report(block_on(check_change::run(command))),
        Command::Console(args) => report(block_on(until_interrupted(console::run(args, &global.connection, output)))),
        Command::Completion(args) => report(completion::run(&args)),
        Command::Client(command) => lockgate_cli::run(global, *command, &direct::DirectAccess),
    }
}

/// The command tree, from which completions and `docs/cli.md` are generated.
pub fn command() -> clap::Command {
    examples::add_to(Cli::command(), "lockgate").mut_subcommands(|mut top_command| {
        if COMMANDS_WITHOUT_CONNECTION.contains(&top_command.get_name()) {
            top_command = hide_connection(top_command);
        }
        list_subcommands_in_about(top_command)
    })
}

fn list_subcommands_in_about(top_command: clap::Command) -> clap::Command {
    let Some(about) = top_command.get_about() else { return top_command };
    let names: Vec<_> =
        top_command.get_subcommands().filter(|command| !command.is_hide_set()).map(clap::Command::get_name).collect();
    if names.is_empty() {
        return top_command;
    }

    let about = format!("{about}: {}", names.join(", "));
    top_command.about(about)
}

/// The tree for help and man pages, in which only the root lists the connection options. Completion uses [`command`]
/// instead, so that shells still offer these options after a subcommand.
pub fn help_command() -> clap::Command {
    command().mut_subcommands(|top_command| match top_command.get_name() {
        // `command` has already hidden the options of these commands.
        name if COMMANDS_WITHOUT_CONNECTION.contains(&name) => top_command,
        "completion" => hide_connection(top_command),
        _ => add_connection_hint(hide_connection(top_command)),
    })
}

fn hide_connection(top_command: clap::Command) -> clap::Command {
    // clap cannot hide a global option for one command. So it gets hidden copies, which replace the global ones.
    let connection = ConnectionArgs::augment_args(clap::Command::default());
    top_command.args(connection.get_arguments().map(|arg| arg.clone().hide(true)))
}

fn add_connection_hint(command: clap::Command) -> clap::Command {
    let text = match command.get_after_help() {
        Some(examples) => format!("{examples}\n\n{CONNECTION_HINT}"),
        None => CONNECTION_HINT.to_owned(),
    };
    command.after_help(text).mut_subcommands(add_connection_hint)
}

#[cfg(test)]
mod tests;
