//! `lockgate serve`: loads the config and runs the broker until a signal.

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
use lockgate_common::clock::SystemClock;
use lockgate_config as config;
use lockgate_config::{Config, ConfigError};
use lockgate_monitoring::logs::{LogBuffer, LogUploader};
use lockgate_server::{Components, Server};
use lockgate_store_disk::fs::RealFs;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::{panics, start_failure, systemd};
use crate::instance;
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
        Ok(Config { data: self.data.clone().unwrap_or(config.data), ..config })
    }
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

    let buffer = config.log.bucket.then(|| LogBuffer::new(config.log.bucket_bytes_per_minute, Arc::new(SystemClock)));
    let (level, log_output) = match logging::start(&config.log, buffer.clone()) {
        Ok(started) => started,
        Err(error) => return refuse_settings(config_file.as_deref(), &error.to_string()),
    };
    log_output.print_panics();

    let settings = ReloadableSettings { args, running: config.clone(), level };
    let mut uploader = None;
    let is_starting = Cell::new(true);
    // A panic is caught only to report it and to upload the end of the log. It is resumed below.
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
        if let Some(buffer) = buffer {
            uploader = Some(start_uploader(&config, buffer)?);
        }
        let runtime = start_runtime(&config)?;
        runtime.block_on(serve(config, settings, &log_output, uploader.as_ref(), &is_starting))
    }));

    let failure = match &outcome {
        Ok(Ok(())) => None,
        Ok(Err(error)) => {
            tracing::error!("{error:#}");
            Some(format!("{error:#}"))
        }
        Err(payload) => Some(format!("the broker panicked: {}", panic_text(&**payload))),
    };
    if let Some(reason) = failure
        && is_starting.get()
    {
        let is_bad_setting = false;
        start_failure::report(config_file.as_deref(), &reason, is_bad_setting);
    }

    if let Some(uploader) = uploader {
        uploader.stop();
    }
    match outcome {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(_)) => ExitCode::FAILURE,
        Err(payload) => panic::resume_unwind(payload),
    }
}

/// Reports invalid settings, on standard error and in the bucket.
fn refuse_settings(config_file: Option<&Path>, reason: &str) -> ExitCode {
    eprintln!("{reason}");
    let is_bad_setting = true;
    start_failure::report(config_file, reason, is_bad_setting);
    ExitCode::from(EXIT_BAD_CONFIG)
}

fn start_runtime(config: &Config) -> anyhow::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if config.worker_threads > 0 {
        builder.worker_threads(config.worker_threads.into());
    }
    lockgate_common::ticks::start();
    builder.enable_all().thread_keep_alive(THREAD_KEEP_ALIVE).build().context("cannot start threads")
}

fn panic_text(payload: &(dyn Any + Send)) -> &str {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or_default()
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
        if id >= 0 { Some(id) } else { None }
    });
}

/// The config in use, and what is needed to load it again.
struct ReloadableSettings {
    args: ServeArgs,
    running: Config,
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
        if let Err(error) = self.level.set(&config.log.level) {
            tracing::error!(%error, "log level cannot be changed");
        }

        let mut pending = config::changed_settings(&self.running, &config);
        pending.retain(|name| name != "log.level");
        if pending.is_empty() {
            tracing::info!("config reloaded")
        } else {
            tracing::warn!(
                settings = pending.join(", "),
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
    /// The cluster has refused this broker, for this reason.
    Refused(Arc<str>),
}

/// Starts the server, and runs it until it has to stop. Clears `is_starting` when a failure is no longer one of the start.
async fn serve(
    mut config: Config,
    settings: ReloadableSettings,
    log_output: &logging::LogOutputGuard,
    uploader: Option<&LogUploader>,
    is_starting: &Cell<bool>,
) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let mut hangup = signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?;

    let (obstacle, obstacles) = watch::channel(None);
    tokio::spawn(systemd::report_start_obstacles(obstacles));
    let components = Components { clock: Arc::new(SystemClock), file_system: Arc::new(RealFs), bucket: None, obstacle };
    let file_limit = raise_file_limit();
    let mut panics = panics::watch();
    systemd::start_watchdog();

    let start = async {
        let instance = instance::resolve_auto_settings(&mut config).await?;
        Ok::<_, anyhow::Error>((instance, Server::start(config, components).await?))
    };
    let (instance, server) = tokio::select! {
        started = start => started?,
        Some(error) = panics.recv() => return Err(error),
        // A broker in a cluster may wait a long time for its cluster.
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };

    log_output.count_dropped_in(server.services().metrics.unwritten_log_lines.clone());
    if let Some(uploader) = uploader {
        connect_uploader(uploader, &server);
    }
    check_file_limit(&server, file_limit);

    // These three futures run beside the wait for signals, and never end.
    let mut started = Box::pin(announce_start(&server, is_starting));
    let mut lifecycle = Box::pin(async {
        match &instance {
            Some(instance) => {
                instance::run_lifecycle(&**instance, server.ready(), server.hand_over(instance::HANDOVER_TIMEOUT)).await
            }
            None => std::future::pending().await,
        }
    });
    let mut status = Box::pin(systemd::report_status(|| server.not_ready()));

    let stop_cause = loop {
        tokio::select! {
            _ = terminate.recv() => break StopCause::Signal,
            _ = interrupt.recv() => break StopCause::Signal,
            never = &mut lifecycle => match never {},
            never = &mut started => match never {},
            never = &mut status => match never {},
            _ = hangup.recv() => {
                systemd::notify_reloading();
                settings.reload();
                server.reload();
                systemd::notify_ready();
            }
            sentence = server.refused() => break StopCause::Refused(sentence),
            Some(error) = panics.recv() => {
                // The store is not closed, so that the next start checks it as after a crash.
                server.hand_over(panics::HANDOVER_TIMEOUT).await;
                return Err(error);
            }
        }
    };
    drop((lifecycle, started, status));

    if let StopCause::Refused(sentence) = stop_cause {
        server.stop().await?;
        anyhow::bail!("{sentence}");
    }

    is_starting.set(false);
    tracing::info!("broker stopping");
    systemd::notify_stopping();
    server.stop().await?;
    if let Ok(error) = panics.try_recv() {
        return Err(error);
    }
    tracing::info!("broker stopped");
    Ok(())
}

/// Waits until the server has started, and tells the log and systemd. Never returns.
async fn announce_start(server: &Server, is_starting: &Cell<bool>) -> Infallible {
    server.started().await;
    is_starting.set(false);
    log_start(server);
    systemd::notify_ready();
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
