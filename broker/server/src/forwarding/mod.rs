//! One address for all brokers: a connection whose TLS server name is `b<id>.<domain>` is forwarded to that broker, undecrypted.
//!
//! The broker that accepts a connection reads the TLS ClientHello to [find the target](Forwarder::route). It then
//! [forwards](Forwarder::forward) a signed header with the client's address, the ClientHello, and all further bytes. The
//! target [verifies](Forwarder::verify) the header, and does the TLS handshake with the client.
//!
//! Each broker also [probes](Forwarder::monitor) the others with test connections, to report those that it cannot reach, and to
//! learn their IP addresses.
//!
//! Invariants:
//!
//! - The target's address comes from its registration, never from the server name. An unknown broker id closes the connection.
//! - A connection is forwarded at most once, to the target's listener of the same name, over a socket of its own.

pub(super) mod header;
#[cfg_attr(not(target_os = "linux"), path = "buffered.rs")]
mod splice;

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lockgate_cluster_state::{BrokerId, BrokerView, ListenerAddress};
use lockgate_log::descriptors::ConnectionDescriptor;
use lockgate_monitoring::metrics::Counter;
use lockgate_services::Services;
use parking_lot::Mutex;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::header::{Claim, Signature, SigningKey};
use self::splice::Pipes;
use super::limits::{CLIENT_HELLO_BYTES, FORWARD_CHECK_INTERVAL, FORWARD_CONNECT_TIMEOUT, FORWARD_DRAIN_TIME};
use super::listener::set_socket_options;

/// Minimum free capacity of the buffer before each read of a ClientHello.
const HELLO_READ_BYTES: usize = 2 << 10;

/// The address at which other brokers reach a listener directly. It is registered as a further listener, under a name that
/// no configured listener can have.
pub(super) fn direct_address(listener: &str, host: &str, port: u16) -> ListenerAddress {
    ListenerAddress { name: direct_name(listener).into(), host: host.into(), port }
}

fn direct_name(listener: &str) -> String {
    format!("{listener}:direct")
}

/// Forwards the connections of one listener to the brokers that their TLS server names select.
pub(super) struct Forwarder {
    listener: Arc<str>,
    domain: String,
    key: SigningKey,
    services: Arc<Services>,
    pipes: Pipes,
    forwarded_bytes: Counter,
    /// The registrations of other brokers may have only host names.
    last_reached_addresses: Mutex<HashMap<BrokerId, IpAddr>>,
}

/// Says which broker serves a connection. The default is this broker, with no bytes read in advance.
#[derive(Default)]
pub(super) struct Route {
    /// The bytes that were already read from the socket to find the route. The TLS handshake has to begin with them.
    pub(super) hello: Vec<u8>,
    /// `None` if this broker serves the connection itself.
    pub(super) target: Option<BrokerId>,
    /// Another broker has accepted the connection from the client.
    pub(super) is_forwarded: bool,
    /// The server name has no broker id. That is expected only for a client's bootstrap connection.
    pub(super) names_no_broker: bool,
}

impl Forwarder {
    pub(super) fn new(listener: Arc<str>, domain: &str, key: &str, services: Arc<Services>) -> Self {
        let forwarded_bytes = services.metrics.forwarded_bytes(&listener);
        let domain = domain.to_ascii_lowercase();
        Self {
            listener,
            domain,
            key: SigningKey::new(key),
            services,
            pipes: Pipes::default(),
            forwarded_bytes,
            last_reached_addresses: Mutex::default(),
        }
    }

    /// Reads the ClientHello of a connection from a client or a load balancer, and finds the broker that its server name selects.
    pub(super) async fn route(&self, stream: &mut TcpStream) -> io::Result<Route> {
        let ClientHello { bytes: hello, server_name } = read_hello(stream).await?;
        let named_broker = match server_name {
            Some(name) => broker_of(&name, &self.domain)?,
            None => None,
        };
        let target = named_broker.filter(|id| *id != self.services.cluster.membership.id());
        Ok(Route { hello, target, is_forwarded: false, names_no_broker: named_broker.is_none() })
    }

    /// Reads the ClientHello of a connection that claims to come from another broker, and verifies that broker's signature.
    pub(super) async fn verify(
        &self,
        stream: &mut TcpStream,
        client: IpAddr,
        signature: Signature,
    ) -> io::Result<Route> {
        let hello_bytes = signature.hello_bytes().min(CLIENT_HELLO_BYTES);
        let mut hello = Vec::new();
        stream.take(hello_bytes as u64).read_to_end(&mut hello).await?;

        let own_id = self.services.cluster.membership.id();
        let target = signature.target;
        let claim = Claim { client, target, listener: &self.listener, hello: &hello };
        self.key.verify(&claim, &signature, self.services.clock.now_ms())?;

        // A restart can change the id at an address before the other brokers know. That is not a failed authentication.
        if target != own_id {
            self.services.metrics.count_refused_connection(&self.listener);
            return Err(io::Error::other(format!(
                "the connection is for broker {target}, and this is broker {own_id}"
            )));
        }

        Ok(Route { hello, is_forwarded: true, ..Route::default() })
    }

    /// Forwards a connection to its broker. Returns when one side has closed it, when that broker has left, or some time after `stop`.
    pub(super) async fn forward(
        &self,
        client: &TcpStream,
        client_address: IpAddr,
        target: BrokerId,
        hello: Vec<u8>,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        // The socket to the target counts as one more connection's file descriptor.
        let _descriptor = ConnectionDescriptor::acquire();
        let mut broker = self.connect(target).await.inspect_err(|_| {
            self.services.metrics.count_refused_connection(&self.listener);
        })?;
        set_socket_options(&broker)?;

        let claim = Claim { client: client_address, target, listener: &self.listener, hello: &hello };
        let header = self.key.header(&claim, self.services.clock.now_ms())?;
        write_in_time(&mut broker, &[header, hello].concat()).await?;

        let stall_timeout = Duration::from_secs(self.services.config.limits.idle_seconds);
        tokio::select! {
            result = self.forward_requests(client, &broker, stall_timeout) => result,
            result = self.pipes.copy(&broker, client, stall_timeout, &self.forwarded_bytes) => result,
            () = wait_for_staggered_stop(stop) => Ok(()),
            () = self.wait_until_left(target) => Ok(()),
        }
    }

    /// Copies the client's bytes until it closes its side, and then leaves the broker time for its last responses.
    async fn forward_requests(
        &self,
        client: &TcpStream,
        broker: &TcpStream,
        stall_timeout: Duration,
    ) -> io::Result<()> {
        self.pipes.copy(client, broker, stall_timeout, &self.forwarded_bytes).await?;
        sleep(FORWARD_DRAIN_TIME).await;
        Ok(())
    }

    /// Returns when the broker's current incarnation is no longer registered. The socket alone would not show that: a
    /// broker that is frozen or without power closes no connection. The id alone would not either, since a new process
    /// may get it.
    async fn wait_until_left(&self, id: BrokerId) {
        let Some(incarnation) = self.registered(id).map(|broker| broker.incarnation) else { return };
        while self.registered(id).is_some_and(|broker| broker.incarnation == incarnation) {
            sleep(FORWARD_CHECK_INTERVAL).await;
        }
    }

    fn registered(&self, id: BrokerId) -> Option<BrokerView> {
        self.services.cluster.membership.view()?.brokers.get(&id).cloned()
    }

    async fn connect(&self, target: BrokerId) -> io::Result<TcpStream> {
        let name = direct_name(&self.listener);
        let listeners = self.registered(target).ok_or_else(|| invalid("no such broker"))?.listeners;
        let address = listeners.iter().find(|listener| *listener.name == name);
        let ListenerAddress { host, port, .. } = address.ok_or_else(|| invalid("it lacks this listener"))?;

        connect_in_time(host, *port).await.map_err(|error| io::Error::other(format!("port {port} of {host}: {error}")))
    }

    /// Whether a probe has reached another broker at this address.
    pub(super) fn is_broker(&self, address: IpAddr) -> bool {
        self.last_reached_addresses.lock().values().any(|peer| *peer == address)
    }

    /// Keeps probing the other brokers, which updates `last_reached_addresses`, and reports those to which this one cannot forward.
    pub(super) async fn monitor(&self) {
        let membership = &self.services.cluster.membership;
        loop {
            let other_brokers = membership.ids().into_iter().filter(|id| *id != membership.id());
            let probes = other_brokers.map(|id| self.forwarding_problem(id));
            let problems = join_all(probes).await.into_iter().flatten().collect();
            self.services.metrics.set_forwarding_problems(&self.listener, problems);
            sleep(FORWARD_CHECK_INTERVAL).await;
        }
    }

    async fn forwarding_problem(&self, id: BrokerId) -> Option<String> {
        let error = self.probe(id).await.err()?;
        Some(format!("cannot forward listener `{}` to broker {id}: {error}", self.listener))
    }

    async fn probe(&self, id: BrokerId) -> io::Result<()> {
        let broker = self.connect(id).await?;
        self.last_reached_addresses.lock().insert(id, broker.peer_addr()?.ip());
        Ok(())
    }
}

async fn connect_in_time(host: &str, port: u16) -> io::Result<TcpStream> {
    timeout(FORWARD_CONNECT_TIMEOUT, TcpStream::connect((host, port))).await?
}

async fn write_in_time(broker: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    timeout(FORWARD_CONNECT_TIMEOUT, broker.write_all(bytes)).await?
}

/// Returns a random time after `stop`, so that the clients do not all reconnect at once.
async fn wait_for_staggered_stop(stop: &CancellationToken) {
    stop.cancelled().await;
    sleep(FORWARD_DRAIN_TIME.mul_f64(rand::random())).await;
}

#[derive(Debug, PartialEq)]
struct ClientHello {
    /// All bytes that were read from the connection.
    bytes: Vec<u8>,
    server_name: Option<String>,
}

/// Reads a ClientHello. Invalid input is returned without a server name, so that the TLS handshake reports the error later.
async fn read_hello(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<ClientHello> {
    let mut acceptor = Acceptor::default();
    let mut hello = Vec::new();
    let mut parsed_bytes = 0;
    loop {
        // The acceptor may take only a part of the bytes at a time. More are read once it has taken all.
        if parsed_bytes == hello.len() {
            read_more_of_hello(stream, &mut hello).await?;
        }
        let mut unparsed = &hello[parsed_bytes..];
        parsed_bytes += acceptor.read_tls(&mut unparsed)?;

        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => {
                let server_name = accepted.client_hello().server_name().map(str::to_owned);
                return Ok(ClientHello { bytes: hello, server_name });
            }
            Err(_) => return Ok(ClientHello { bytes: hello, server_name: None }),
        }
    }
}

/// Appends at least one byte to `hello`. Fails at the end of the stream, which is cut off after [`CLIENT_HELLO_BYTES`].
async fn read_more_of_hello(stream: &mut (impl AsyncRead + Unpin), hello: &mut Vec<u8>) -> io::Result<()> {
    hello.reserve(HELLO_READ_BYTES);
    let allowed_bytes = (CLIENT_HELLO_BYTES - hello.len()) as u64;
    let received_bytes = stream.take(allowed_bytes).read_buf(hello).await?;
    if received_bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

/// The id in a name `b<id>.<domain>`, which has to be in lower case. `None` for all other names, such as the domain itself.
fn broker_of(name: &str, domain: &str) -> io::Result<Option<BrokerId>> {
    let label = name.trim_end_matches('.').strip_suffix(domain).and_then(|rest| rest.strip_suffix('.'));
    let Some(digits) = label.and_then(|label| label.strip_prefix('b')) else { return Ok(None) };
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return Ok(None);
    }

    let id = digits.parse().map_err(|_| invalid("the server name has no valid broker id"))?;
    Ok(Some(id))
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    use super::*;

    #[test]
    fn only_a_label_with_an_id_names_a_broker() {
        let id = |name| broker_of(name, "kafka.example").map_err(drop);
        assert_eq!([id("b7.kafka.example"), id("b7.kafka.example.")], [Ok(Some(7)); 2]);
        for other in [
            "kafka.example",
            "b.kafka.example",
            "boot.kafka.example",
            "b7kafka.example",
            "b7.b8.kafka.example",
            "b7.other",
        ] {
            assert_eq!(id(other), Ok(None), "{other}");
        }
        assert_eq!(id("b99999999999.kafka.example"), Err(()));
    }

    #[tokio::test]
    async fn hello_may_come_in_pieces_but_not_without_an_end() {
        let config = ClientConfig::builder_with_provider(Arc::new(lockgate_common::crypto::provider()));
        let config =
            config.with_safe_default_protocol_versions().unwrap().with_root_certificates(RootCertStore::empty());
        let mut client =
            ClientConnection::new(Arc::new(config.with_no_client_auth()), "B7.example".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        for size in [1, 7, hello.len()] {
            let (mut near, mut far) = tokio::io::duplex(size);
            let (read, _) = tokio::join!(read_hello(&mut near), far.write_all(&hello));
            assert_eq!(read.unwrap(), ClientHello { bytes: hello.clone(), server_name: Some("b7.example".to_owned()) });
        }
        assert_eq!(read_hello(&mut &b"GET / HTTP/1.1"[..]).await.unwrap().server_name, None);
        let endless = [&[22, 3, 1, 0, 4, 1, 0, 255, 0][..], &[22, 3, 1, 0, 1, 0].repeat(20_000)].concat();
        assert!(read_hello(&mut &endless[..]).await.is_err());
    }
}
