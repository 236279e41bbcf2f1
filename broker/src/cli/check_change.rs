//! `lockgate check-change`: the checks that the Ansible role and `lockgate fleet` make before they change a host. Their
//! script `check.sh` runs this command on the host, with the program and the environment that are about to be installed.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use lockgate_backup::{BackupError, check_backup_url};
use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_cli::{CliError, CliResult};
use lockgate_common::text;
use lockgate_fleet::{BrokerHome, ServiceUse};
use lockgate_log::IfMissing;
use lockgate_store_bucket::{PointStore, check_start};

use super::check_config::{self, in_time};

/// The line that the command prints if this program's file differs from the installed one.
const ANOTHER_PROGRAM: &str = "another program";
const START_EMPTY: &str = "To start empty on purpose, run once with -e broker_cluster_create=true in Ansible, or with \
    `cluster.create = true` in a fleet's `config`";

#[derive(Debug, clap::Subcommand)]
pub(super) enum CheckChangeCommand {
    /// Check that the broker would start with a config, and stay in its cluster
    Broker(BrokerArgs),
    /// Check that the scheduled copy can read COPY_FROM and write to COPY_TO
    Copy,
}

#[derive(Debug, clap::Args)]
pub(super) struct BrokerArgs {
    /// The new config
    config: PathBuf,
    /// The config that it replaces; without it, the broker may move to another cluster
    #[arg(long, value_name = "FILE")]
    replaces: Option<PathBuf>,
    /// The broker is running
    #[arg(long)]
    active: bool,
    /// The broker starts at boot
    #[arg(long)]
    enabled: bool,
    /// The installed program
    #[arg(long, value_name = "FILE")]
    installed: PathBuf,
    /// The service has variables that this command lacks, so only warn if the bucket cannot be used
    #[arg(long)]
    partial_environment: bool,
}

pub(super) async fn run(command: CheckChangeCommand) -> CliResult {
    match command {
        CheckChangeCommand::Broker(args) => check_broker(&args).await,
        CheckChangeCommand::Copy => check_copy().await,
    }
}

async fn check_broker(args: &BrokerArgs) -> CliResult {
    let config = check_config::load(Some(&args.config)).await?;

    let service = ServiceUse { is_active: args.active, is_enabled: args.enabled };
    let mut is_move = false;
    if let Some(current_home) = args.replaces.as_deref().and_then(read_home)
        && let Some(new_home) = read_home(&args.config)
    {
        current_home.check_move(&new_home, service).map_err(CliError::Text)?;
        is_move = !current_home.is_same(&new_home);
    }

    if let Some(url) = &config.cluster.url
        && let Err(problem) = in_time(url, check_cluster(url, is_move && config.cluster.create == Some(false))).await
    {
        if !args.partial_environment {
            return Err(CliError::Text(problem));
        }
        eprintln!("warning: without the variables that the service's own unit files set, {problem}");
    }

    let this_program = std::fs::read(std::env::current_exe()?)?;
    let is_another_program = match text::read_up_to(&args.installed, this_program.len() as u64) {
        Ok(installed_program) => installed_program != this_program,
        Err(error) => error.kind() == ErrorKind::FileTooLarge,
    };
    if is_another_program {
        println!("{ANOTHER_PROGRAM}");
    }
    Ok(())
}

/// Checks that the broker can use the bucket. `must_exist` is for a move to a cluster that it may not create, as before a restore.
async fn check_cluster(url: &str, must_exist: bool) -> Result<(), String> {
    check_config::check_bucket(url).await?;
    if !must_exist {
        return Ok(());
    }

    let url = url.parse::<ClusterUrl>().map_err(|error| error.to_string())?;
    let bucket = url.open().await.map_err(|error| error.to_string())?;
    check_start(&bucket, IfMissing::Fail).await.map_err(|error| format!("{}. {START_EMPTY}", reason(error)))
}

/// Reads where a broker with this config file keeps its data. Returns `None` if the file is missing or damaged: no
/// broker can run with such a file, so there is no move to check.
fn read_home(config: &Path) -> Option<BrokerHome> {
    let text = text::read(config).ok()?;
    let settings = text.parse().ok()?;
    Some(BrokerHome::of(&settings))
}

fn copy_variable(name: &str) -> CliResult<String> {
    std::env::var(name).map_err(|_| CliError::Usage("COPY_FROM and COPY_TO have to be set".to_owned()))
}

async fn check_copy() -> CliResult {
    let from = copy_variable("COPY_FROM")?;
    let to = copy_variable("COPY_TO")?;
    check_backup_url(&from, &to)?;

    let mut problems = Vec::new();
    if let Err(reason) = in_time(&from, read_cluster(&from)).await {
        problems.push(format!("the scheduled copy cannot read the cluster {from}; check its credentials: {reason}"));
    }
    if let Err(reason) = in_time(&to, write_to_backup(&to)).await {
        problems.push(format!("the scheduled copy cannot write to the backup {to}; check its credentials: {reason}"));
    }
    if problems.is_empty() { Ok(()) } else { Err(CliError::Items(problems)) }
}

async fn read_cluster(url: &str) -> Result<(), String> {
    let points = PointStore::find(open(url).await?).await.map_err(reason)?;
    points.read_valid().await.map_err(reason)?;
    Ok(())
}

async fn write_to_backup(url: &str) -> Result<(), String> {
    let backup = PointStore::for_backup(open(url).await?).await.map_err(reason)?;
    backup.check_writable().await.map_err(reason)
}

async fn open(url: &str) -> Result<Bucket, String> {
    let url = url.parse::<ClusterUrl>().map_err(|error| error.to_string())?;
    url.open_as_client("public/ca.pem").await.map_err(|error| error.to_string())
}

fn reason(error: impl Into<BackupError>) -> String {
    error.into().to_string()
}
