//! The commands that are clients of a cluster or of its hosts. The program `lockgate` adds those that need the broker's
//! crates.

mod acl;
mod apply;
mod backup;
mod bench;
mod broker;
mod bucket_access;
mod client;
mod client_config;
mod cluster;
mod config;
mod connection;
mod consume;
mod damage;
mod escapes;
mod export;
mod failure;
mod fleet;
mod folder;
mod group;
mod histogram;
mod init;
mod input;
mod interrupt;
mod limit;
mod logs;
mod mirror;
mod namespace;
mod offsets;
mod output;
mod password;
mod produce;
mod progress;
mod quota;
mod record_format;
mod record_line;
mod record_schema;
mod records;
mod refused;
mod schema;
mod table;
mod topic;
mod transaction;
mod unacknowledged;
mod unreadable;
mod user;
mod whoami;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{Args, Subcommand};

pub use backup::Transfer;
pub use bucket_access::{BucketAccess, CliFuture};
pub use connection::ConnectionArgs;
pub use failure::{CliError, CliResult};
pub use output::Output;

#[derive(Debug, Args)]
pub struct GlobalArgs {
    /// Print JSON instead of tables
    #[arg(long, global = true)]
    pub json: bool,
    /// Show all columns in full, also if the terminal is too narrow
    #[arg(long, global = true)]
    wide: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// The cluster as a whole
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Brokers of a cluster
    #[command(subcommand)]
    Broker(broker::BrokerCommand),
    /// Print the logs that the brokers of a cluster keep in its bucket
    ///
    /// Includes brokers that no longer exist. Needs Alter on the cluster. With --json each line is one object.
    Logs(logs::LogsArgs),
    /// Print the audit log that the brokers of a cluster keep in its bucket
    ///
    /// Includes brokers that no longer exist. Needs Alter on the cluster. With --json each line is one object.
    Audit(logs::AuditArgs),
    /// Topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// ACLs
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Users and their SCRAM passwords
    #[command(subcommand)]
    User(user::UserCommand),
    /// Print the principal of this login, with its groups, namespaces and expiry
    Whoami,
    /// Namespaces: the names of a team, with their owners, limits and rules
    #[command(subcommand)]
    Namespace(namespace::NamespaceCommand),
    /// Limits that all principals share
    #[command(subcommand)]
    Limit(limit::LimitCommand),
    /// The clients that use the cluster
    #[command(subcommand)]
    Client(client::ClientCommand),
    /// Print the connection settings of an application, for Java or librdkafka
    ///
    /// With a cluster URL, the right to read its public/ is enough.
    ClientConfig(client_config::ClientConfigArgs),
    /// Quotas of users, client ids and addresses
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Consumer groups and share groups
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Transactions
    #[command(subcommand)]
    Transaction(transaction::TransactionCommand),
    /// Configs of topics, brokers and groups
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Schemas in the registry
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Mirrors of other clusters
    #[command(subcommand)]
    Mirror(mirror::MirrorCommand),
    /// Restore points of a cluster, and backups of them
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Export a cluster's objects as configuration
    #[command(subcommand)]
    Export(export::ExportCommand),
    /// Brokers on your own hosts, over SSH
    Fleet(fleet::FleetArgs),
    /// Write a project for Terraform in AWS, Azure or Google Cloud, for Ansible or for Packer, or only the package
    Init(init::InitArgs),
    /// The Terraform provider
    #[command(subcommand)]
    Provider(init::install::ProviderCommand),
    /// Create, change and delete the objects of a list, for Ansible's modules
    #[command(hide = true)]
    Apply(apply::ApplyArgs),
    /// Write the lines of a file or of standard input to a topic
    Produce(produce::ProduceArgs),
    /// Read records from topics
    Consume(consume::ConsumeArgs),
    /// Measure a cluster's throughput and latency
    #[command(subcommand)]
    Bench(bench::BenchCommand),
}

impl Command {
    pub fn needs_cluster(&self) -> bool {
        match self {
            Self::Fleet(_) | Self::Init(_) | Self::Provider(_) => false,
            Self::Backup(command) => command.needs_cluster(),
            _ => true,
        }
    }
}

/// Exit status for wrong usage, the same as clap's.
pub const EXIT_USAGE: u8 = 2;
/// Exit status for an invalid broker config (BSD's `EX_USAGE`).
pub const EXIT_BAD_CONFIG: u8 = 64;
const WORKER_THREADS: usize = 2;

/// Why a command takes no connection settings.
pub const NO_CLUSTER: &str = "this command does not connect to a cluster, so it takes no connection settings";
const CLUSTER_IS_IN_FLEET_FILE: &str =
    "the fleet file names the cluster and its hosts, so this command takes no connection settings";

pub fn run(global: GlobalArgs, command: Command, bucket: &dyn BucketAccess) -> ExitCode {
    let output = Output::detect(global.json, global.wide);
    match command {
        Command::Init(args) => global.run_without_connection(NO_CLUSTER, || report(init::run(args, output))),
        Command::Provider(command) => {
            global.run_without_connection(NO_CLUSTER, || report(init::install::run(command, output)))
        }
        Command::Fleet(args) => global.run_without_connection(CLUSTER_IS_IN_FLEET_FILE, || fleet::run(args, output)),
        command => {
            let worker_threads = match &command {
                Command::Consume(args) if args.needs_one_thread() => 1,
                _ => WORKER_THREADS,
            };
            let outcome = block_on_threads(worker_threads, run_client_command(global, command, bucket));
            report(outcome)
        }
    }
}

impl GlobalArgs {
    fn run_without_connection(&self, reason: &str, run_command: impl FnOnce() -> ExitCode) -> ExitCode {
        match self.refuse_connection(reason) {
            Some(usage_status) => usage_status,
            None => run_command(),
        }
    }

    /// If there are connection flags, prints `reason` as an error and returns the exit status. `None` lets the command
    /// run.
    pub fn refuse_connection(&self, reason: &str) -> Option<ExitCode> {
        if !self.connection.is_given() {
            return None;
        }
        let error = CliError::Usage(reason.to_owned());
        Some(report(Err(error)))
    }
}

/// Starts the client log and a Tokio runtime, and runs `work` to its end.
pub fn block_on<T>(work: impl Future<Output = CliResult<T>>) -> CliResult<T> {
    block_on_threads(WORKER_THREADS, work)
}

fn block_on_threads<T>(workers: usize, work: impl Future<Output = CliResult<T>>) -> CliResult<T> {
    init_log();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build()?;

    // A signal handler can only be registered inside the runtime.
    runtime.block_on(async { interrupt::enforce_termination() })?;

    let outcome = runtime.block_on(work);
    // A thread that waits for standard input must not delay the exit.
    runtime.shutdown_background();
    outcome
}

async fn run_client_command(global: GlobalArgs, command: Command, bucket: &dyn BucketAccess) -> CliResult {
    let output = Output::detect(global.json, global.wide);
    let connection = &global.connection;
    match command {
        // These commands handle Ctrl-C and SIGTERM themselves.
        Command::Produce(args) => produce::run(args, connection, output).await,
        Command::Consume(args) => consume::run(args, connection, output).await,
        Command::Bench(command) => bench::run(command, connection, output).await,
        command => until_interrupted(run_admin_command(command, connection, bucket, output)).await,
    }
}

async fn run_admin_command(
    command: Command,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    match command {
        Command::Cluster(command) => cluster::run(command, connection, bucket, output).await,
        Command::Broker(command) => broker::run(command, connection, output).await,
        Command::Logs(args) => logs::run_logs(args, connection, output).await,
        Command::Audit(args) => logs::run_audit(args, connection, output).await,
        Command::Topic(command) => topic::run(command, connection, output).await,
        Command::Acl(command) => acl::run(command, connection, output).await,
        Command::Apply(args) => apply::run(args, connection, output).await,
        Command::User(command) => user::run(command, connection, output).await,
        Command::Whoami => whoami::run(connection, output).await,
        Command::Namespace(command) => namespace::run(command, connection, output).await,
        Command::Limit(command) => limit::run(command, connection, output).await,
        Command::Client(command) => client::run(command, &connection.admin().await?, output).await,
        Command::ClientConfig(args) => client_config::run(args, connection, output).await,
        Command::Quota(command) => quota::run(command, connection, output).await,
        Command::Group(command) => group::run(command, connection, output).await,
        Command::Transaction(command) => transaction::run(command, connection, output).await,
        Command::Config(command) => config::run(command, connection, output).await,
        Command::Schema(command) => schema::run(command, connection, output).await,
        Command::Mirror(command) => mirror::run(command, connection, bucket, output).await,
        Command::Backup(command) => backup::run(command, connection, bucket, output).await,
        Command::Export(command) => export::run(command, connection, output).await,
        // `run` and `run_client_command` have handled these.
        Command::Init(_)
        | Command::Provider(_)
        | Command::Fleet(_)
        | Command::Produce(_)
        | Command::Consume(_)
        | Command::Bench(_) => Ok(()),
    }
}

/// Ends a command at Ctrl-C or SIGTERM.
pub async fn until_interrupted(work: impl Future<Output = CliResult>) -> CliResult {
    tokio::select! {
        // A command that listens itself gets to print what it has done.
        biased;
        outcome = work => outcome,
        () = interrupt::interrupted() => Err(CliError::Interrupted),
    }
}

/// Enables the log of client libraries if LOCKGATE_CLIENT_LOG is set. By default it has only the warning about a wait
/// for S3, because the commands print the libraries' errors themselves.
fn init_log() {
    let filter = tracing_subscriber::EnvFilter::try_from_env("LOCKGATE_CLIENT_LOG");
    let filter = filter.unwrap_or_else(|_| "lockgate_bucket::s3_new_objects=warn".into());
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // Fails only if there is a subscriber already, which is enough.
    let _ = subscriber.with_ansi(std::io::stderr().is_terminal()).try_init();
}

/// Warns if this is a development build or the static one, before a command ships it to brokers' machines.
fn warn_of_development_build() {
    if cfg!(debug_assertions) {
        eprintln!("lockgate: warning: {}", lockgate_common::version::DEVELOPMENT_WARNING);
    }
    if runs_without_glibc() {
        eprintln!("lockgate: warning: this program does not use the system's glibc; give brokers a release's package");
    }
}

/// Whether this process is on Linux and has not loaded glibc. Looking for glibc's dynamic loader on the disk would not
/// work, because Alpine's gcompat installs a file of that name too.
fn runs_without_glibc() -> bool {
    std::fs::read_to_string("/proc/self/maps")
        .is_ok_and(|maps| !maps.contains("/libc.so.6") && !maps.contains("/libc-2."))
}

/// Prints the error, and returns the exit status.
pub fn report(outcome: CliResult) -> ExitCode {
    let Err(failure) = outcome else { return ExitCode::SUCCESS };
    let (lines, status) = match failure {
        failure if failure.is_closed_pipe() => return ExitCode::SUCCESS,
        CliError::Interrupted => return ExitCode::from(interrupt::exit_status()),
        CliError::Usage(sentence) => (vec![sentence], ExitCode::from(EXIT_USAGE)),
        CliError::Items(lines) => (lines, ExitCode::FAILURE),
        CliError::Config(lines) => (lines, ExitCode::from(EXIT_BAD_CONFIG)),
        failure => (vec![failure.to_string()], ExitCode::FAILURE),
    };

    for line in lines {
        eprintln!("lockgate: {line}");
    }
    status
}
