//! A listener for clients: its socket, its advertised address and its TLS.

mod admission;
pub(super) mod secured;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::quota::ConnectionRateLimiter;
use lockgate_cluster_state::ListenerAddress;
use lockgate_common::clock::Clock;
use lockgate_common::listeners::{ListenerTrust, PublishedListener};
use lockgate_config::{ListenerSettings, SaslMechanism};
use lockgate_handlers::AdvertisedAddress;
use lockgate_trust::ClusterTrust;
use lockgate_trust::listeners::describe_listener;
use lockgate_trust::tls::{ListenerTls, ListenerTlsSettings};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

pub(super) use self::admission::{ListenerApi, ListenerTask, set_socket_options};

const ACCEPT_QUEUE_LENGTH: i32 = 1024;

pub(super) struct BoundListener {
    pub(super) name: Arc<str>,
    pub(super) address: SocketAddr,
    pub(super) advertised: AdvertisedAddress,
    socket: TcpListener,
    settings: ListenerSettings,
}

pub(super) fn bind_all(listeners: &[ListenerSettings]) -> anyhow::Result<Vec<BoundListener>> {
    listeners.iter().map(|listener| bind(listener).with_context(|| bind_failure_message(listener))).collect()
}

fn bind_failure_message(listener: &ListenerSettings) -> String {
    format!("cannot bind listener `{}` to {}", listener.name, listener.bind)
}

fn bind(listener: &ListenerSettings) -> anyhow::Result<BoundListener> {
    let socket = Socket::new(Domain::for_address(listener.bind), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&listener.bind.into())?;
    socket.listen(ACCEPT_QUEUE_LENGTH)?;

    let socket = TcpListener::from_std(socket.into())?;
    let address = socket.local_addr()?;
    Ok(BoundListener {
        name: listener.name.as_str().into(),
        address,
        advertised: advertised(listener, address),
        socket,
        settings: listener.clone(),
    })
}

/// By default the bound address, or this machine's name if the listener is bound to all
/// addresses.
fn advertised(listener: &ListenerSettings, bound_address: SocketAddr) -> AdvertisedAddress {
    let Some((host, port_text)) = listener.advertised.as_deref().and_then(|text| text.rsplit_once(':')) else {
        let ip = bound_address.ip();
        let host = if ip.is_unspecified() { machine_name() } else { ip.to_string() };
        return AdvertisedAddress { host: StrBytes::from_string(host), port: i32::from(bound_address.port()) };
    };

    let host = host.trim_matches(['[', ']']).to_owned();
    let port = match port_text.parse::<u16>() {
        Ok(0) | Err(_) => bound_address.port(),
        Ok(port) => port,
    };
    AdvertisedAddress { host: StrBytes::from_string(host), port: i32::from(port) }
}

fn machine_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

impl BoundListener {
    /// The advertised host. For a wildcard `*.DOMAIN`, it is the domain.
    pub(super) fn host(&self) -> &str {
        self.domain().unwrap_or(&self.advertised.host)
    }

    /// The listener's domain, if all brokers share one address on it.
    pub(super) fn domain(&self) -> Option<&str> {
        self.settings.domain()
    }

    pub(super) fn describe(&self, trust: ListenerTrust) -> PublishedListener {
        describe_listener(&self.settings, self.advertised_text(), trust)
    }

    /// The listener's address in the cluster's view.
    pub(super) fn listener_address(&self) -> ListenerAddress {
        let AdvertisedAddress { host, port } = &self.advertised;
        ListenerAddress {
            name: self.name.clone(),
            host: Arc::from(host.as_str()),
            port: u16::try_from(*port).unwrap_or_default(),
        }
    }

    /// `host:port`, with brackets around IPv6 addresses.
    pub(super) fn advertised_text(&self) -> String {
        let host = self.host();
        let port = self.advertised.port;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Sets up the listener's TLS. Returns `None` for plaintext protocols. Clients connect to its published `addresses` too.
    pub(super) fn tls(
        &self,
        trust: &Arc<ClusterTrust>,
        addresses: &[String],
        min_version: lockgate_config::TlsVersion,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<Option<Arc<ListenerTls>>> {
        if !self.settings.protocol.tls() {
            return Ok(None);
        }

        let mut hosts = vec![self.host().to_owned()];
        for address in addresses {
            if let Ok((host, _)) = lockgate_config::host_and_port(address) {
                hosts.push(host.to_owned());
            }
        }

        let settings =
            ListenerTlsSettings::from_listener(&self.settings).with_context(|| format!("listener `{}`", self.name))?;
        let tls = ListenerTls::new(ListenerTlsSettings { min_version, hosts, ..settings }, trust.clone(), clock);
        Ok(Some(tls.with_context(|| format!("listener `{}`", self.name))?))
    }

    pub(super) fn rate_limiter(&self, clock: Arc<dyn Clock>) -> Option<Arc<ConnectionRateLimiter>> {
        ConnectionRateLimiter::new(self.settings.connection_creation_rate, clock)
    }

    /// SASL mechanisms of the listener; `None` without SASL.
    fn mechanisms(&self) -> Option<Arc<[SaslMechanism]>> {
        if self.settings.protocol.sasl() { Some(self.settings.mechanisms.as_slice().into()) } else { None }
    }
}
