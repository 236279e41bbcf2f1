//! The HTTP listener for operations, `http` in the config: health, metrics, the list of metrics addresses, and the
//! console.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use lockgate_config as config;
use lockgate_console::listener::ConsoleListener;
use lockgate_monitoring::http::{
    ConsoleHandler, ConsoleRoute, MetricsToken, OperationsListener, OperationsSources, TlsConfigSource,
};
use lockgate_trust::ClusterTrust;
use lockgate_trust::tls;
use lockgate_trust::tls::ListenerTls;
use tokio::sync::watch;

use super::Server;

/// Interval for reading the metrics token, which an operator may have replaced.
const TOKEN_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn bind(settings: &config::HttpSettings) -> anyhow::Result<Option<OperationsListener>> {
    if !settings.enabled {
        return Ok(None);
    }

    let listener = OperationsListener::bind(settings.bind)
        .await
        .with_context(|| format!("cannot bind the operations listener (`http.bind`) to {}", settings.bind))?;
    Ok(Some(listener))
}

/// Runs `open_storage`, and answers health checks meanwhile. If the start has to wait for an operator, `obstacle` has the
/// reason, which the readiness check then reports.
pub(super) async fn serve_health_during<T>(
    http: &OperationsListener,
    config: &config::Config,
    obstacle: watch::Receiver<Option<&'static str>>,
    open_storage: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let tls: Option<TlsConfigSource> = if config.http.tls {
        // The broker's real certificate is not available before the storage is open.
        let provisional_config = tls::provisional_config(config.tls_min_version)?;
        Some(Arc::new(move || provisional_config.clone()))
    } else {
        None
    };

    // There are no metrics, targets and authorities yet.
    let operations = OperationsSources {
        metrics: Box::new(String::new),
        targets: Box::new(String::new),
        authorities: Box::new(String::new),
        not_ready: Box::new(move || Some(obstacle.borrow().unwrap_or("the broker is opening the bucket").to_owned())),
        has_share_of_shards: Box::new(|| false),
        shard_waits_for_journal: Box::new(|| false),
        token: MetricsToken::Unknown,
        console: None,
    };
    http.run_during(tls, operations, open_storage).await
}

impl Server {
    /// Starts to serve health, metrics and the console.
    pub(super) async fn serve_operations(
        &mut self,
        http: OperationsListener,
        tls: Option<Arc<ListenerTls>>,
        broker_names: Vec<String>,
    ) -> anyhow::Result<()> {
        let settings = &self.services.config.http;
        let address = http.address()?;
        // A proxy on loopback passes on requests from anywhere.
        let is_behind_proxy =
            self.services.config.serves_console() && self.services.config.console.public_url.is_some();
        let token = match &settings.token_file {
            Some(path) => MetricsToken::in_file(path).context("`http.token_file`")?,
            None if settings.bind.ip().is_loopback() && !is_behind_proxy => MetricsToken::None,
            None if self.cluster.is_none() => {
                tracing::warn!(
                    "metrics are refused: with `console.public_url` they need a token; set `http.token_file`"
                );
                MetricsToken::Unknown
            }
            None => {
                let token = Arc::new(ArcSwap::from_pointee(self.trust.metrics_token().await?));
                self.spawn_until_stopped("metrics token", refresh_token(self.trust.clone(), token.clone()));
                MetricsToken::Shared(token)
            }
        };

        let console =
            if self.services.config.serves_console() { Some(self.console_route(address, broker_names)) } else { None };
        let metrics_observer = self.observer.clone();
        let targets_observer = self.observer.clone();
        let readiness_observer = self.observer.clone();
        let shards_observer = self.observer.clone();
        let cluster_observer = self.observer.cluster.clone();
        let trust = self.trust.clone();
        let operations = OperationsSources {
            metrics: Box::new(move || metrics_observer.metrics_text()),
            targets: Box::new(move || targets_observer.targets()),
            authorities: Box::new(move || trust.last_read_authorities()),
            not_ready: Box::new(move || readiness_observer.not_ready()),
            has_share_of_shards: Box::new(move || shards_observer.has_share_of_shards()),
            shard_waits_for_journal: Box::new(move || {
                cluster_observer.as_ref().is_some_and(|cluster| !cluster.observe().waiting_shards.is_empty())
            }),
            token,
            console,
        };

        let tls = tls.map(|tls| -> TlsConfigSource { Arc::new(move || tls.config()) });
        self.addresses.push(("http".into(), address));
        self.spawn("http", http.run(tls, operations, self.stop_tasks.clone()));
        Ok(())
    }

    fn console_route(&self, bound_address: SocketAddr, broker_names: Vec<String>) -> ConsoleRoute {
        let address = if bound_address.ip().is_unspecified() {
            format!("{}:{}", self.observer.first_advertised_host, bound_address.port())
        } else {
            bound_address.to_string()
        };

        let console = self.console.clone();
        let services = self.services.clone();
        let listener = Arc::new(ConsoleListener::new(&services, &address, broker_names));
        console.listener.get_or_init(|| listener.clone());

        let is_behind_proxy = services.config.console.public_url.is_some();
        let respond: ConsoleHandler = Box::new(move |request, host| {
            let listener = listener.clone();
            let console = console.clone();
            let services = services.clone();
            Box::pin(async move { listener.respond(&console, &services, request, host).await })
        });
        ConsoleRoute { respond, is_behind_proxy }
    }
}

/// Keeps `token` equal to the metrics token in the data folder or bucket. If a read fails, the previous token stays valid.
async fn refresh_token(trust: Arc<ClusterTrust>, token: Arc<ArcSwap<String>>) {
    loop {
        tokio::time::sleep(TOKEN_REFRESH_INTERVAL).await;
        match trust.metrics_token().await {
            Ok(stored_token) if stored_token != **token.load() => {
                tracing::info!("metrics token replaced");
                token.store(Arc::new(stored_token));
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "metrics token not read"),
        }
    }
}
