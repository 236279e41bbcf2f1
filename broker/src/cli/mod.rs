//! The command line: `serve` runs the broker, and most other commands are clients of a cluster.

mod acl;
mod bench;
mod broker;
mod check_config;
mod cluster;
mod config;
mod connection;
mod console;
mod consume;
mod escapes;
mod export;
mod failure;
mod fleet;
mod folder;
mod group;
mod histogram;
mod init;
mod input;
mod output;
mod password;
mod produce;
#[cfg(target_os = "linux")]
mod program_pages;
mod progress;
mod quota;
mod record_format;
mod record_line;
mod record_schema;
mod refused;
mod rotate;
mod schema;
mod serve;
mod systemd;
mod topic;
mod transaction;
mod unreadable;
mod user;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use connection::ConnectionArgs;
use failure::{CliError, CliResult};
use output::Output;

/// A broker that speaks the Kafka protocol, and the tools to run it.
#[derive(Debug, Parser)]
#[command(name = "lockgate", version, propagate_version = true)]
#[command(
    after_help = "--help shows how to name a cluster; the settings of a connection have LOCKGATE_ variables too."
)]
pub struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Args)]
struct GlobalArgs {
    /// Print JSON instead of tables
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the broker
    Serve(serve::ServeArgs),
    /// Check a config file and report its errors
    CheckConfig(check_config::CheckConfigArgs),
    /// Open the cluster's console in the browser
    Console(console::ConsoleArgs),
    /// The cluster as a whole: status, ca, rotate-ca, rotate-password
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Single brokers: drain, resume
    #[command(subcommand)]
    Broker(broker::BrokerCommand),
    /// Topics: list, describe, create, delete, alter
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// ACLs: list, create, delete
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Users and their SCRAM passwords: list, create, delete
    #[command(subcommand)]
    User(user::UserCommand),
    /// Quotas of users, client ids and addresses: list, set, remove
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Consumer groups: list, describe, delete, reset-offsets
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Transactions: list, describe, producers, abort
    #[command(subcommand)]
    Transaction(transaction::TransactionCommand),
    /// Configs of topics and brokers: describe, set, delete
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Schemas in the registry: list, get, register, check, delete, take-over
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Export a cluster's objects as configuration: terraform
    #[command(subcommand)]
    Export(export::ExportCommand),
    /// Brokers on your own hosts, over SSH: plan, apply, upgrade, restart, remove, status, logs, support-bundle
    Fleet(fleet::FleetArgs),
    /// Write a Terraform configuration for a cluster in AWS, Azure or Google Cloud
    Init(init::InitArgs),
    /// Write the lines of a file or of standard input to a topic
    Produce(produce::ProduceArgs),
    /// Read records from topics
    Consume(consume::ConsumeArgs),
    /// Measure a cluster's throughput and latency
    #[command(subcommand)]
    Bench(bench::BenchCommand),
}

/// Exit status for wrong usage, the same as clap's.
const EXIT_USAGE: u8 = 2;
/// Exit status for an invalid broker config (BSD's `EX_USAGE`).
const EXIT_BAD_CONFIG: u8 = 64;
/// Exit status after Ctrl-C, as in shells.
const EXIT_INTERRUPTED: u8 = 130;
const EXIT_TERMINATED: i32 = 143;

/// Why a command takes no connection settings.
const NO_CLUSTER: &str = "this command connects to no cluster, so it takes no connection settings";
const IN_FILE: &str =
    "the file of the fleet names the cluster and its hosts, so this command takes no connection settings";

/// Parses the command line and runs the command.
pub fn run() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help is written to stdout, whose reader may have closed the pipe.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { EXIT_USAGE } else { 0 });
        }
    };
    let Cli { global, command } = cli;
    let output = Output::new(global.json);
    match command {
        Command::Serve(args) => global.refuse_connection(NO_CLUSTER).unwrap_or_else(|| serve::run(args)),
        Command::CheckConfig(args) => {
            global.refuse_connection(NO_CLUSTER).unwrap_or_else(|| report(check_config::run(&args, output)))
        }
        Command::Init(args) => global.refuse_connection(NO_CLUSTER).unwrap_or_else(|| report(init::run(args, output))),
        Command::Fleet(args) => global.refuse_connection(IN_FILE).unwrap_or_else(|| fleet::run(args, output)),
        command => report(block_on(run_client_command(global, command))),
    }
}

impl GlobalArgs {
    /// Fails with this reason if there are connection settings.
    fn refuse_connection(&self, reason: &str) -> Option<ExitCode> {
        self.connection.is_given().then(|| report(Err(CliError::Usage(reason.to_owned()))))
    }
}

/// Runs a command that connects to other machines.
fn block_on<T>(work: impl Future<Output = CliResult<T>>) -> CliResult<T> {
    init_log();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    // In a container: the kernel drops signals for which process 1 has no handler.
    if std::process::id() == 1 {
        let mut terminate = runtime.block_on(async { signal(SignalKind::terminate()) })?;
        runtime.spawn(async move {
            if terminate.recv().await.is_some() {
                std::process::exit(EXIT_TERMINATED);
            }
        });
    }
    let outcome = runtime.block_on(work);
    // A thread that waits for standard input must not delay the exit.
    runtime.shutdown_background();
    outcome
}

async fn run_client_command(global: GlobalArgs, command: Command) -> CliResult {
    let output = Output::new(global.json);
    let connection = &global.connection;
    match command {
        // These commands handle Ctrl-C themselves.
        Command::Produce(args) => return produce::run(args, connection, output).await,
        Command::Consume(args) => return consume::run(args, connection, output).await,
        Command::Bench(command) => return bench::run(command, connection, output).await,
        _ => {}
    }
    let work = async {
        match command {
            Command::Console(args) => console::run(args, connection, output).await,
            Command::Cluster(command) => cluster::run(command, connection, output).await,
            Command::Broker(command) => broker::run(command, connection, output).await,
            Command::Topic(command) => topic::run(command, connection, output).await,
            Command::Acl(command) => acl::run(command, connection, output).await,
            Command::User(command) => user::run(command, connection, output).await,
            Command::Quota(command) => quota::run(command, connection, output).await,
            Command::Group(command) => group::run(command, connection, output).await,
            Command::Transaction(command) => transaction::run(command, connection, output).await,
            Command::Config(command) => config::run(command, connection, output).await,
            Command::Schema(command) => schema::run(command, connection, output).await,
            Command::Export(command) => export::run(command, connection, output).await,
            _ => Ok(()),
        }
    };
    tokio::select! {
        outcome = work => outcome,
        _ = tokio::signal::ctrl_c() => Err(CliError::Interrupted),
    }
}

/// Enables the log of client libraries if LOCKGATE_CLIENT_LOG is set. Their errors are printed anyway.
fn init_log() {
    let Ok(filter) = tracing_subscriber::EnvFilter::try_from_env("LOCKGATE_CLIENT_LOG") else { return };
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // Fails only if there is a subscriber already, which is enough.
    let _ = subscriber.with_ansi(std::io::stderr().is_terminal()).try_init();
}

/// Prints the error, and returns the exit status.
fn report(outcome: CliResult) -> ExitCode {
    let Err(failure) = outcome else { return ExitCode::SUCCESS };
    match failure {
        failure if failure.is_closed_pipe() => ExitCode::SUCCESS,
        CliError::Interrupted => ExitCode::from(EXIT_INTERRUPTED),
        CliError::Usage(sentence) => {
            eprintln!("lockgate: {sentence}");
            ExitCode::from(EXIT_USAGE)
        }
        CliError::Items(lines) => {
            lines.iter().for_each(|line| eprintln!("lockgate: {line}"));
            ExitCode::FAILURE
        }
        CliError::Config(lines) => {
            lines.iter().for_each(|line| eprintln!("lockgate: {line}"));
            ExitCode::from(EXIT_BAD_CONFIG)
        }
        failure => {
            eprintln!("lockgate: {failure}");
            ExitCode::FAILURE
        }
    }
}

/// The command tree, from which man pages, completions and `docs/cli.md` are generated.
pub fn command() -> clap::Command {
    Cli::command()
}

#[cfg(test)]
mod tests;
