//! The machine that the broker runs on: its address, and in a cloud its availability zone and its lifecycle.
//!
//! Each cloud has a metadata service that announces the machine's termination. The broker then hands its shards over
//! before the machine stops. Azure announces reboots in the same way, and they count as terminations here.

mod aws;
mod azure;
mod google;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use async_trait::async_trait;
use backon::{ConstantBuilder, Retryable};
use lockgate_bucket::http;
use lockgate_config::{AUTO, ClusterSettings, Config};
use reqwest::{RequestBuilder, StatusCode};

/// Interval between checks for a termination notice. Each step of a rollout waits for one.
const NOTICE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for handing over shards after the notice. Clouds that wait for the broker do so for five minutes.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(240);
/// Delay before a failed report to the cloud is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// All three clouds have their metadata service at this address.
const METADATA_HOST: &str = "169.254.169.254";

const IPV4_ROUTE_PROBE: RouteProbe = RouteProbe { local: "0.0.0.0:0", remote: "192.0.2.1:9" };
const IPV6_ROUTE_PROBE: RouteProbe = RouteProbe { local: "[::]:0", remote: "[2001:db8::1]:9" };

/// The addresses with which the source address of the default route is found, for one IP version.
struct RouteProbe {
    local: &'static str,
    /// An address that is reserved for documentation (RFC 5737, RFC 3849), so only the default route leads to it.
    remote: &'static str,
}

impl RouteProbe {
    fn source_address(&self) -> io::Result<IpAddr> {
        // Connecting a UDP socket sends nothing. The kernel only selects the route and its source address.
        let socket = UdpSocket::bind(self.local)?;
        socket.connect(self.remote)?;
        Ok(socket.local_addr()?.ip())
    }
}

/// A virtual machine in a cloud.
#[async_trait]
pub trait CloudInstance: Send + Sync {
    /// The cloud's name of the availability zone.
    async fn zone(&self) -> anyhow::Result<String>;

    /// Why the machine will be terminated. `None` while the cloud has announced no termination.
    async fn termination_reason(&self) -> anyhow::Result<Option<&'static str>>;

    /// Whether the machine keeps running although its termination was announced. Ask only after a notice.
    async fn is_notice_withdrawn(&self) -> anyhow::Result<bool> {
        Ok(false)
    }

    /// Reports that the broker is ready, if the cloud waits for that.
    async fn report_ready(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Reports that the machine may be terminated, if the cloud waits for that.
    async fn allow_termination(&self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// Replaces every `auto` in the config by the machine's address or zone. Returns the cloud instance if the config needs
/// one.
pub async fn resolve_auto_settings(config: &mut Config) -> anyhow::Result<Option<Arc<dyn CloudInstance>>> {
    for (index, listener) in config.listeners.iter_mut().enumerate() {
        resolve_address(&mut listener.advertised, listener.bind)
            .with_context(|| format!("`listeners.{index}.advertised` is \"auto\""))?;
    }
    let cluster = &mut config.cluster;
    resolve_address(&mut cluster.advertised, cluster.bind).context("`cluster.advertised` is \"auto\"")?;

    let needs_instance = cluster.zone == AUTO || cluster.auto_scaling_group.is_some();
    if !needs_instance {
        return Ok(None);
    }

    let instance = instance_of(cluster)?;
    if cluster.zone == AUTO {
        cluster.zone = instance.zone().await.context("`cluster.zone` is \"auto\"")?;
    }
    tracing::info!(zone = cluster.zone, "cloud instance detected");
    Ok(Some(instance))
}

/// This machine as a cloud instance. It is assumed to be in the cloud that has the cluster's bucket.
fn instance_of(cluster: &ClusterSettings) -> anyhow::Result<Arc<dyn CloudInstance>> {
    let http = http::metadata_client().map_err(anyhow::Error::msg)?;

    Ok(match cluster.url.as_deref().and_then(|url| url.split_once("://")) {
        Some(("s3", _)) => {
            let auto_scaling_endpoint = std::env::var("AWS_ENDPOINT_URL_AUTO_SCALING").ok();
            let auto_scaling_group = cluster.auto_scaling_group.clone();
            Arc::new(aws::Ec2Instance {
                http,
                metadata_url: metadata_url("AWS_EC2_METADATA_SERVICE_ENDPOINT"),
                auto_scaling_group,
                auto_scaling_endpoint,
            })
        }
        Some(("az", _)) => {
            Arc::new(azure::AzureInstance { http, metadata_url: metadata_url("AZURE_POD_IDENTITY_AUTHORITY_HOST") })
        }
        Some(("gs", _)) => Arc::new(google::GoogleInstance { http, metadata_url: metadata_url("GCE_METADATA_HOST") }),
        _ => bail!("the cluster URL does not name a cloud bucket, so the cloud is unknown"),
    })
}

/// The URL of the metadata service, which the environment variable with this name may override.
fn metadata_url(variable: &str) -> String {
    match std::env::var(variable) {
        Ok(host_or_url) if !host_or_url.is_empty() => endpoint(&host_or_url),
        _ => endpoint(METADATA_HOST),
    }
}

/// The endpoint's URL. Some clouds' variables contain only a host.
fn endpoint(host_or_url: &str) -> String {
    let address = host_or_url.trim_end_matches('/');
    if address.contains("://") { address.to_owned() } else { format!("http://{address}") }
}

pub(crate) fn resolve_address(advertised: &mut Option<String>, bind: SocketAddr) -> anyhow::Result<()> {
    if advertised.as_deref() == Some(AUTO) {
        let address = own_address(bind).context("this machine has no route to other networks; set its address")?;
        *advertised = Some(SocketAddr::new(address, bind.port()).to_string());
    }
    Ok(())
}

/// The address that this machine uses for connections to other networks.
fn own_address(bind: SocketAddr) -> io::Result<IpAddr> {
    if !bind.ip().is_unspecified() {
        return Ok(bind.ip());
    }

    // IPv4 is tried first even for a listener on [::], which accepts both protocols.
    match IPV4_ROUTE_PROBE.source_address() {
        Err(_) if bind.is_ipv6() => IPV6_ROUTE_PROBE.source_address(),
        result => result,
    }
}

/// The cloud has withdrawn a termination notice. A handover cannot be undone, so the broker has to start again.
#[derive(Debug)]
pub struct NoticeWithdrawn;

/// Keeps the cloud informed of the broker's state. Returns only if the cloud withdraws its notice.
///
/// 1. When `ready` completes, reports that the broker is ready. A termination notice cancels this step.
/// 2. When a termination notice arrives, runs `hand_over`, and then reports that the machine may be terminated.
pub async fn run_lifecycle(
    instance: &dyn CloudInstance,
    ready: impl Future<Output = ()>,
    hand_over: impl Future<Output = ()>,
) -> NoticeWithdrawn {
    let report_ready = async {
        ready.await;
        retry_until_ok(|| instance.report_ready()).await;
        std::future::pending::<Infallible>().await
    };
    let reason = tokio::select! {
        reason = wait_for_termination_notice(instance) => reason,
        never = report_ready => match never {},
    };

    tracing::info!(reason, "instance termination announced: handing over shards");
    let release_machine = async {
        hand_over.await;
        retry_until_ok(|| instance.allow_termination()).await;
        tracing::info!("instance may terminate");
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        withdrawn = wait_for_withdrawal(instance) => withdrawn,
        never = release_machine => match never {},
    }
}

async fn wait_for_withdrawal(instance: &dyn CloudInstance) -> NoticeWithdrawn {
    loop {
        tokio::time::sleep(NOTICE_POLL_INTERVAL).await;
        match instance.is_notice_withdrawn().await {
            Ok(true) => return NoticeWithdrawn,
            Ok(false) => {}
            Err(error) => tracing::debug!(error = format!("{error:#}"), "termination notice cannot be read"),
        }
    }
}

async fn wait_for_termination_notice(instance: &dyn CloudInstance) -> &'static str {
    loop {
        match instance.termination_reason().await {
            Ok(Some(reason)) => return reason,
            Ok(None) => {}
            Err(error) => tracing::debug!(error = format!("{error:#}"), "termination notice cannot be read"),
        }
        tokio::time::sleep(NOTICE_POLL_INTERVAL).await;
    }
}

async fn retry_until_ok<F: Future<Output = anyhow::Result<()>>>(report: impl Fn() -> F) {
    let without_limit = ConstantBuilder::new().with_delay(RETRY_DELAY).without_max_times();
    let _always_ok = report
        .retry(without_limit)
        .notify(|error, _| tracing::warn!(error = format!("{error:#}"), "report to cloud failed: retrying"))
        .await;
}

/// The text of a response. `None` for status 404.
async fn fetch_text(request: RequestBuilder) -> anyhow::Result<Option<String>> {
    let response = request.send().await?;
    let status = response.status();
    if status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    ensure!(status.is_success(), "{} returned {status}", response.url());
    Ok(Some(response.text().await?))
}
