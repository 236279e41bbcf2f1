//! `lockgate serve`: loads the config and runs the broker until a signal.
//!
//! [`run`] sets up the log and the runtime, and [`serve`] starts and stops the server. If the broker fails before its
//! start is complete, the reason is also written to the bucket, by [`start_failure`].

use std::any::Any;
use std::cell::Cell;
use std::convert::Infallible;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use lockgate_bucket::ClusterUrl;
use lockgate_cli::EXIT_BAD_CONFIG;
use lockgate_cluster::rpc::{check_journal_folder, has_journal_marker};
use lockgate_cluster::runtime::UNCLEAN_STOP;
use lockgate_common::clock::SystemClock;
use lockgate_config as config;
use lockgate_config::{Config, ConfigError};
use lockgate_monitoring::logs::{LogBuffer, LogUploader};
use lockgate_server::{Components, Server};
use lockgate_store_disk::fs::RealFs;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};

use super::start_failure::{self, FailureKind};
use super::{panics, systemd};
use crate::instance::{self, CloudInstance};
use crate::logging;

/// Idle time after which a blocking thread ends. The start needs more of these threads than normal operation, and each
/// takes memory.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Arguments of `lockgate serve`.
#[derive(Debug, clap::Args)]
pub(super) struct ServeArgs {
    /// Config file; by default only the defaults and the LOCKGATE_ variables apply
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Data folder; overrides the config file
    #[arg(long, value_name = "FOLDER")]
    pub(super) data: Option<PathBuf>,
}

impl ServeArgs {
    fn load(&self) -> Result<Config, ConfigError> {
        let config = config::load(self.config.as_deref(), std::env::vars_os())?;
        check_journal_folder(&config).map_err(|error| error.to_string())?;
        Ok(Config { data: self.data.clone().unwrap_or(config.data), ..config })
    }
}

/// The parts of a broker's run that are still needed after it has ended, even by a panic.
struct RunState {
    /// The uploader of the log, once it has started. It has to upload the last entries.
    uploader: Option<LogUploader>,
    /// Whether a failure counts as a failed start. That ends when the server has started, or a signal stops it.
    is_starting: Cell<bool>,
}

/// Runs the broker until it gets a signal.
pub(super) fn run(args: ServeArgs) -> ExitCode {
    let config_file = args.config.clone();
    let config = match args.load() {
        Ok(config) => config,
        Err(error) => return refuse_settings(config_file.as_deref(), &error.to_string()),
    };

    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    crate::allocator::start();

    // The log itself would hide this warning.
    if let Some(warning) = logging::level_warning(&config.log.level) {
        eprintln!("warning: {warning}");
    }

    let uploads_log = config.log.bucket && config.cluster.url.is_some();
    let log_buffer = uploads_log.then(|| LogBuffer::new(config.log.bucket_bytes_per_minute, Arc::new(SystemClock)));
    let (level, log_output) = match logging::start(&config.log, log_buffer.clone()) {
        Ok(handles) => handles,
        Err(error) => return refuse_settings(config_file.as_deref(), &error.to_string()),
    };
    log_output.print_panics();

    let settings = ReloadableSettings { args, config_at_start: config.clone(), level };
    let mut state = RunState { uploader: None, is_starting: Cell::new(true) };
    // A panic is caught only to report it and to upload the end of the log. It is resumed below.
    let outcome =
        panic::catch_unwind(AssertUnwindSafe(|| run_broker(config, settings, log_buffer, &log_output, &mut state)));

    let result = match outcome {
        Ok(result) => result,
        Err(payload) => {
            let reason = format!("the broker panicked: {}", panic_text(&*payload));
            state.finish_after_failure(config_file.as_deref(), &reason);
            panic::resume_unwind(payload)
        }
    };
    if let Err(error) = result {
        tracing::error!("{error:#}");
        state.finish_after_failure(config_file.as_deref(), &format!("{error:#}"));
        return ExitCode::FAILURE;
    }

    state.finish();
    ExitCode::SUCCESS
}

impl RunState {
    /// Uploads the end of the log.
    fn finish(self) {
        if let Some(uploader) = self.uploader {
            uploader.stop();
        }
    }

    /// Like [`Self::finish`], but first stores the reason in the bucket if the broker was still starting.
    fn finish_after_failure(self, config_file: Option<&Path>, reason: &str) {
        if self.is_starting.get() {
            start_failure::report(config_file, reason, FailureKind::Other);
        }
        self.finish();
    }
}

/// Starts the log's uploader and the runtime, and blocks until the broker has stopped.
fn run_broker(
    config: Config,
    settings: ReloadableSettings,
    log_buffer: Option<Arc<LogBuffer>>,
    log_output: &logging::LogOutputGuard,
    state: &mut RunState,
) -> anyhow::Result<()> {
    if let Some(log_buffer) = log_buffer {
        state.uploader = Some(start_uploader(&config, log_buffer)?);
    }

    let runtime = start_runtime(&config)?;
    runtime.block_on(serve(config, settings, log_output, state))
}

/// Reports invalid settings, on standard error and in the bucket.
fn refuse_settings(config_file: Option<&Path>, reason: &str) -> ExitCode {
    eprintln!("{reason}");
    start_failure::report(config_file, reason, FailureKind::BadSetting);
    ExitCode::from(EXIT_BAD_CONFIG)
}

fn start_runtime(config: &Config) -> anyhow::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if config.worker_threads > 0 {
        builder.worker_threads(config.worker_threads.into());
    }
    lockgate_common::ticks::start();
    builder.enable_all().thread_keep_alive(THREAD_KEEP_ALIVE);
    crate::watchdog::build_watched(builder).context("cannot start threads")
}

fn panic_text(payload: &(dyn Any + Send)) -> &str {
    match payload.downcast_ref::<String>() {
        Some(message) => message,
        None => payload.downcast_ref::<&str>().copied().unwrap_or_default(),
    }
}

fn start_uploader(config: &Config, buffer: Arc<LogBuffer>) -> anyhow::Result<LogUploader> {
    let url: ClusterUrl = config.cluster.url.as_deref().context("`log.bucket` needs `cluster.url`")?.parse()?;
    let uploader = LogUploader::start(buffer, start_failure::host_name(), async move || url.open().await);
    let uploader = uploader.context("cannot start the thread that uploads the log")?;
    uploader.capture_panics();
    Ok(uploader)
}

/// Gives the uploader the broker's id, and the broker the uploader's metrics.
fn connect_uploader(uploader: &LogUploader, server: &Server) {
    let services = server.services();
    let buffer = uploader.buffer().clone();
    services.metrics.observe_logs(move || buffer.observe());

    let membership = Arc::downgrade(&services.cluster.membership);
    uploader.follow_broker_id(move || {
        let id = membership.upgrade()?.id();
        // The id is negative while the broker is not a member of its cluster.
        if id >= 0 { Some(id) } else { None }
    });
}

/// The state for reloading the config on SIGHUP.
struct ReloadableSettings {
    args: ServeArgs,
    config_at_start: Config,
    level: logging::LogLevelHandle,
}

impl ReloadableSettings {
    /// Loads the config again. A changed log level applies at once. Other changes apply at the next start, and are
    /// logged.
    fn reload(&self) {
        let config = match self.args.load() {
            Ok(config) => config,
            Err(error) => return tracing::error!(%error, "config cannot be reloaded: keeping the current settings"),
        };
        if let Some(warning) = logging::level_warning(&config.log.level) {
            tracing::warn!("{warning}");
        }
        if let Err(error) = self.level.set(&config.log.level) {
            tracing::error!(%error, "log level cannot be changed");
        }

        let mut pending_settings = config::changed_settings(&self.config_at_start, &config);
        pending_settings.retain(|name| name != "log.level");
        if pending_settings.is_empty() {
            tracing::info!("config reloaded")
        } else {
            tracing::warn!(
                settings = pending_settings.join(", "),
                "config reloaded: some changed settings apply at the next start"
            )
        }
    }
}

/// Raises the process's limit of open files to the hard limit, and returns it (`None` means no limit).
fn raise_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, current = limit.current, "open file limit cannot be raised");
    }
    getrlimit(Resource::Nofile).current
}

/// Warns if the limit of open files is too low for the partitions and connections of a single broker.
fn check_file_limit(server: &Server, limit: Option<u64>) {
    let services = server.services();
    // Partitions in a bucket need no open files.
    if services.config.cluster.url.is_some() {
        return;
    }

    let partitions =
        services.cluster.catalog.image().topics.values().map(|topic| topic.partitions.unsigned_abs()).sum::<u32>();
    let needed = files_needed(u64::from(partitions), services.config.limits.connections as u64);
    if let Some(limit) = limit
        && limit < needed
    {
        tracing::warn!(
            limit,
            needed,
            partitions,
            "open file limit too low for the partitions and connections: raise the hard limit (LimitNOFILE=, ulimit -Hn)"
        );
    }
}

fn files_needed(partitions: u64, connections: u64) -> u64 {
    partitions * lockgate_log::limits::FILES_PER_PARTITION + connections
}

/// Why a running broker stops in an orderly way.
enum StopCause {
    Signal,
    /// This process cannot stay in its cluster, for this reason.
    Refused(Arc<str>),
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn listen() -> anyhow::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?,
            interrupt: signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?,
            hangup: signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?,
        })
    }
}

/// Starts the server, and runs it until it has to stop.
async fn serve(
    config: Config,
    settings: ReloadableSettings,
    log_output: &logging::LogOutputGuard,
    state: &RunState,
) -> anyhow::Result<()> {
    let mut signals = Signals::listen()?;

    // While the server cannot open its storage, it sends the reason (the obstacle) for systemd's status.
    let (obstacle, obstacle_receiver) = watch::channel(None);
    tokio::spawn(systemd::report_start_obstacles(obstacle_receiver));
    let components = Components { clock: Arc::new(SystemClock), file_system: Arc::new(RealFs), bucket: None, obstacle };

    let file_limit = raise_file_limit();
    let mut task_panics = panics::watch();
    systemd::start_watchdog();

    let StartedServer { instance, server } = tokio::select! {
        result = start_server(config, components) => result?,
        Some(error) = task_panics.recv() => return Err(error),
        // Signals also end the start, because a broker may wait a long time for its cluster.
        _ = signals.terminate.recv() => return stop_during_start(&settings.config_at_start, state),
        _ = signals.interrupt.recv() => return stop_during_start(&settings.config_at_start, state),
    };

    log_output.count_dropped_in(server.services().metrics.unwritten_log_lines.clone());
    if let Some(uploader) = &state.uploader {
        connect_uploader(uploader, &server);
    }
    check_file_limit(&server, file_limit);

    let stop_cause =
        run_until_stop(&server, instance.as_deref(), &settings, state, &mut signals, &mut task_panics).await?;
    if let StopCause::Refused(reason) = stop_cause {
        return Err(match server.stop().await {
            Ok(()) => anyhow::anyhow!("{reason}"),
            Err(error) => error.context(reason.to_string()),
        });
    }

    state.is_starting.set(false);
    tracing::info!("broker stopping");
    systemd::notify_stopping();
    server.stop().await?;

    // An essential task may have panicked during the stop.
    if let Ok(error) = task_panics.try_recv() {
        return Err(error);
    }
    tracing::info!("broker stopped");
    Ok(())
}

/// Fails if an earlier process has left copies of journals that shards may need.
fn stop_during_start(config: &Config, state: &RunState) -> anyhow::Result<()> {
    state.is_starting.set(false);
    anyhow::ensure!(!has_journal_marker(config), UNCLEAN_STOP);
    Ok(())
}

/// Reloads the config on each SIGHUP, until the server has to stop. If an essential task panics, hands over the shards and fails.
async fn run_until_stop(
    server: &Server,
    instance: Option<&dyn CloudInstance>,
    settings: &ReloadableSettings,
    state: &RunState,
    signals: &mut Signals,
    task_panics: &mut mpsc::UnboundedReceiver<anyhow::Error>,
) -> anyhow::Result<StopCause> {
    // These three futures run beside the wait for signals.
    let mut start_announcement = Box::pin(announce_start(server, &state.is_starting));
    let mut cloud_lifecycle = Box::pin(follow_cloud_lifecycle(instance, server));
    let mut status_reports = Box::pin(systemd::report_status(|| server.not_ready()));

    loop {
        tokio::select! {
            _ = signals.terminate.recv() => return Ok(StopCause::Signal),
            _ = signals.interrupt.recv() => return Ok(StopCause::Signal),
            instance::NoticeWithdrawn = &mut cloud_lifecycle => {
                let reason = "the cloud has withdrawn its notice, after the handover of shards began; start the broker again";
                return Ok(StopCause::Refused(reason.into()));
            }
            never = &mut start_announcement => match never {},
            never = &mut status_reports => match never {},
            _ = signals.hangup.recv() => {
                systemd::notify_reloading();
                settings.reload();
                server.reload();
                systemd::notify_ready();
            }
            reason = server.refused() => return Ok(StopCause::Refused(reason)),
            Some(error) = task_panics.recv() => {
                // The store is not closed, so that the next start checks it as after a crash.
                server.hand_over(panics::HANDOVER_TIMEOUT).await;
                return Err(error);
            }
        }
    }
}

struct StartedServer {
    /// The cloud machine that the broker runs on, if the config needs to know it.
    instance: Option<Arc<dyn CloudInstance>>,
    server: Server,
}

async fn start_server(mut config: Config, components: Components) -> anyhow::Result<StartedServer> {
    let instance = instance::resolve_auto_settings(&mut config).await?;
    let server = Server::start(config, components).await?;
    Ok(StartedServer { instance, server })
}

/// On a cloud machine, reports readiness and hands over the shards before the machine is terminated.
async fn follow_cloud_lifecycle(instance: Option<&dyn CloudInstance>, server: &Server) -> instance::NoticeWithdrawn {
    match instance {
        Some(instance) => {
            let hand_over = server.release_machine(instance::HANDOVER_TIMEOUT);
            instance::run_lifecycle(instance, server.ready_with_shards(), hand_over).await
        }
        None => std::future::pending().await,
    }
}

/// Waits until the server has started, clears `is_starting`, and tells the log and systemd. Never returns.
async fn announce_start(server: &Server, is_starting: &Cell<bool>) -> Infallible {
    server.started().await;
    is_starting.set(false);
    log_start(server);
    systemd::notify_ready();
    // Give back the memory of the code that only the start has used.
    #[cfg(target_os = "linux")]
    super::program_pages::release();
    std::future::pending().await
}

fn log_start(server: &Server) {
    let trust = server.trust();
    if trust.is_first_start() {
        let client_config = trust.client_properties().map(|path| path.display().to_string());
        tracing::info!(client_config, "first start: created certificate authority and users admin and terraform");
    }

    for (name, address) in server.addresses() {
        tracing::info!(listener = &**name, %address, "listener bound");
    }
    let services = server.services();
    if let Some(url) = server.console_url() {
        tracing::info!(url, "console ready");
    }

    let url = services.config.cluster.url.as_deref();
    let id = services.cluster.membership.id();
    let version = env!("CARGO_PKG_VERSION");
    tracing::info!(cluster_id = trust.cluster_id(), url, id, version, "broker ready");
}
