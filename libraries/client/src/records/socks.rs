//! A SOCKS5 server (RFC 1928, RFC 1929) on a loopback port. Its password keeps other users of the machine out.
//!
//! krafka cannot be given an open socket, but it can use a proxy. This proxy gives it SSH tunnels and *relayed logins*,
//! for which the proxy does TLS and SASL with the broker in krafka's place.
//!
//! A client logs in to the proxy and names a broker. The proxy connects to that broker, replies, and then copies bytes
//! in both directions. After a relayed login, [`tell_lifetime`] comes first.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use krafka::ProxyConfig;
use lockgate_common::Secret;
use rand::distr::{Alphanumeric, SampleString};
use subtle::ConstantTimeEq;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::lifetime::tell_lifetime;
use crate::connection::{OpenSocket, open_socket};
use crate::error::{Error, ErrorContext};
use crate::profile::{FIRST_LOGIN_INDEX, Profile};

const USERNAME: &str = "lockgate";
/// Far beyond guessing.
const PASSWORD_LETTERS: usize = 32;
/// The time limit for a client's login and request, and again for its dummy SASL exchange.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of an SSH packet.
const COPY_BUFFER_BYTES: usize = 32 << 10;
/// The pause after a failed `accept`. The error may persist, as with too many open files, and must not cause a busy loop.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

const SOCKS_VERSION: u8 = 5;
/// The only supported command.
const CONNECT_COMMAND: u8 = 1;
const RESERVED: u8 = 0;

const PASSWORD_METHOD: u8 = 2;
const NO_ACCEPTABLE_METHOD: u8 = 0xFF;

// The login with a password.
const LOGIN_VERSION: u8 = 1;
const LOGIN_ACCEPTED: u8 = 0;
const LOGIN_REFUSED: u8 = 1;

// Kinds of address.
const IPV4_ADDRESS: u8 = 1;
const HOST_NAME: u8 = 3;
const IPV6_ADDRESS: u8 = 4;

/// How the server answers a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SocksReply {
    Succeeded = 0,
    GeneralFailure = 1,
    HostUnreachable = 4,
    CommandNotSupported = 7,
}

/// Connects its clients through the profile's SSH session, and logs in for them if the profile has a relayed login. It takes no new
/// clients after it is dropped.
pub(crate) struct SocksServer {
    address: SocketAddr,
    password: Secret,
    accept_task: JoinHandle<()>,
    /// `None` if the latest connection to a broker has succeeded.
    last_connection_failure: Arc<Mutex<Option<Error>>>,
}

impl SocksServer {
    pub(crate) async fn start(profile: Profile) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let password = Secret::new(Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LETTERS));
        let last_connection_failure = Arc::<Mutex<Option<Error>>>::default();
        let tunnel = SocksTunnel {
            profile: Arc::new(profile),
            password: password.clone(),
            last_connection_failure: last_connection_failure.clone(),
        };
        let accept_task = tokio::spawn(accept_clients(listener, tunnel));
        Ok(Self { address, password, accept_task, last_connection_failure })
    }

    pub(crate) fn proxy_config(&self) -> ProxyConfig {
        ProxyConfig::with_credentials(self.address.to_string(), USERNAME, self.password.expose())
    }

    /// Why the last connection failed, unless one has succeeded since. The SOCKS reply gives the client only a code.
    pub(crate) fn last_failure(&self) -> Option<Error> {
        self.last_connection_failure.lock().expect("the lock is not poisoned").clone()
    }
}

impl Drop for SocksServer {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

/// The state that each client's task shares with the server.
#[derive(Clone)]
struct SocksTunnel {
    profile: Arc<Profile>,
    password: Secret,
    last_connection_failure: Arc<Mutex<Option<Error>>>,
}

async fn accept_clients(listener: TcpListener, tunnel: SocksTunnel) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                let tunnel = tunnel.clone();
                tokio::spawn(async move {
                    if let Err(error) = tunnel.serve(client).await {
                        tracing::debug!(%error, "relayed connection ended");
                    }
                });
            }
            Err(error) => {
                tracing::debug!(%error, "connection not accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

impl SocksTunnel {
    async fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let requested_address = timeout(GREETING_TIMEOUT, read_request(&mut client, &self.password)).await??;
        let Some(broker_address) = requested_address else {
            // The client was refused, and has been told so.
            return Ok(());
        };

        let connection = self.connect_to_broker(&broker_address).await;
        *self.last_connection_failure.lock().expect("the lock is not poisoned") = connection.as_ref().err().cloned();

        match connection {
            Ok(OpenSocket { socket: mut broker, lifetime }) => {
                reply(&mut client, SocksReply::Succeeded).await?;
                if self.profile.relayed_login().is_some() {
                    // krafka has to learn when the broker's SASL session expires, to reconnect in time.
                    timeout(GREETING_TIMEOUT, tell_lifetime(&mut client, lifetime)).await??;
                }
                copy_bidirectional_with_sizes(&mut client, &mut broker, COPY_BUFFER_BYTES, COPY_BUFFER_BYTES).await?;
                Ok(())
            }
            Err(Error::Unreachable { .. }) => reply(&mut client, SocksReply::HostUnreachable).await,
            Err(_) => reply(&mut client, SocksReply::GeneralFailure).await,
        }
    }

    async fn connect_to_broker(&self, server: &str) -> Result<OpenSocket, Error> {
        let mut settings = self.profile.connection_settings(FIRST_LOGIN_INDEX);
        // Unless the login is relayed, krafka does TLS and SASL itself.
        if self.profile.relayed_login().is_none() {
            settings.tls = None;
            settings.login = None;
        }

        let context = ErrorContext {
            server,
            operation: "the connection",
            user_and_mechanism: self.profile.user_and_mechanism(FIRST_LOGIN_INDEX),
            timeout: settings.connect_timeout,
        };
        open_socket(server, settings).await.map_err(|error| context.connection_error(error))
    }
}

/// Authenticates the client, and returns the `host:port` to which it wants to connect. If its login or command is not
/// accepted, sends it the refusal and returns `None`.
async fn read_request(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    password: &Secret,
) -> io::Result<Option<String>> {
    let methods = read_greeting(client).await?;
    if !methods.contains(&PASSWORD_METHOD) {
        client.write_all(&[SOCKS_VERSION, NO_ACCEPTABLE_METHOD]).await?;
        return Ok(None);
    }
    client.write_all(&[SOCKS_VERSION, PASSWORD_METHOD]).await?;

    let login = SocksLogin::read(client).await?;
    if !login.is_valid(password) {
        client.write_all(&[LOGIN_VERSION, LOGIN_REFUSED]).await?;
        return Ok(None);
    }
    client.write_all(&[LOGIN_VERSION, LOGIN_ACCEPTED]).await?;

    let [_version, command, _reserved] = read_array(client).await?;
    let server = read_server(client).await?;
    if command != CONNECT_COMMAND {
        reply(client, SocksReply::CommandNotSupported).await?;
        return Ok(None);
    }
    Ok(Some(server))
}

/// Reads the client's first message, and returns the methods of authentication that it offers.
async fn read_greeting(client: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    if client.read_u8().await? != SOCKS_VERSION {
        return Err(invalid("a greeting of another protocol"));
    }
    read_bytes(client).await
}

struct SocksLogin {
    user: Vec<u8>,
    password: Vec<u8>,
}

impl SocksLogin {
    async fn read(client: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let _version = client.read_u8().await?;
        let user = read_bytes(client).await?;
        let password = read_bytes(client).await?;
        Ok(Self { user, password })
    }

    fn is_valid(&self, proxy_password: &Secret) -> bool {
        self.user == USERNAME.as_bytes() && bool::from(self.password.ct_eq(proxy_password.expose().as_bytes()))
    }
}

/// An address of any of the three kinds, as `host:port`.
async fn read_server(client: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let host = match client.read_u8().await? {
        IPV4_ADDRESS => Ipv4Addr::from(read_array(client).await?).to_string(),
        HOST_NAME => {
            String::from_utf8(read_bytes(client).await?).map_err(|_| invalid("a host name that is not UTF-8"))?
        }
        IPV6_ADDRESS => format!("[{}]", Ipv6Addr::from(read_array::<16>(client).await?)),
        _ => return Err(invalid("an address of an unknown kind")),
    };
    Ok(format!("{host}:{}", client.read_u16().await?))
}

async fn reply(client: &mut (impl AsyncWrite + Unpin), reply: SocksReply) -> io::Result<()> {
    // The last six bytes are the local address and port of the outgoing connection. They are zero, because SSH does not report
    // them and clients ignore them.
    client.write_all(&[SOCKS_VERSION, reply as u8, RESERVED, IPV4_ADDRESS, 0, 0, 0, 0, 0, 0]).await
}

/// Reads a length of one byte, and then that many bytes.
async fn read_bytes(client: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; client.read_u8().await?.into()];
    client.read_exact(&mut bytes).await?;
    Ok(bytes)
}

async fn read_array<const N: usize>(client: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    client.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio_socks::Error as SocksError;
    use tokio_socks::tcp::Socks5Stream;

    use super::*;

    /// What the server has read, and whether the client is connected.
    async fn connect(target: &str, password: &str, answer: SocksReply) -> (Option<String>, Result<(), SocksError>) {
        let (client, mut server) = duplex(1024);
        let serve = async {
            let request = read_request(&mut server, &"correct".into()).await.expect("a request");
            if request.is_some() {
                reply(&mut server, answer).await.expect("sent");
            }
            request
        };
        let connect = Socks5Stream::connect_with_password_and_socket(client, target, USERNAME, password);
        let (request, connected) = tokio::join!(serve, connect);
        (request, connected.map(drop))
    }

    #[tokio::test]
    async fn request_of_each_address_kind_is_read_as_host_and_port() {
        for target in ["broker-1.example:9093", "10.0.0.1:9093", "[fd00::1]:9093"] {
            let (request, connected) = connect(target, "correct", SocksReply::Succeeded).await;
            assert_eq!(request.as_deref(), Some(target));
            connected.expect("connected");
        }
    }

    #[tokio::test]
    async fn client_learns_that_host_is_unreachable() {
        let (_, connected) = connect("b1:9093", "correct", SocksReply::HostUnreachable).await;
        assert!(matches!(connected, Err(SocksError::HostUnreachable)), "{connected:?}");
    }

    #[tokio::test]
    async fn client_with_wrong_password_is_refused() {
        for password in ["wrong", "correct ", "corrects", "c"] {
            let (request, connected) = connect("b1:9093", password, SocksReply::Succeeded).await;
            assert_eq!(request, None);
            assert!(matches!(connected, Err(SocksError::PasswordAuthFailure(_))), "{connected:?}");
        }
    }

    #[tokio::test]
    async fn client_without_password_is_refused() {
        let (client, mut server) = duplex(1024);
        let password = Secret::new("correct");
        let connect = Socks5Stream::connect_with_socket(client, "b1:9093");
        let (request, connected) = tokio::join!(read_request(&mut server, &password), connect);
        assert_eq!(request.expect("a greeting"), None);
        assert!(matches!(connected, Err(SocksError::NoAcceptableAuthMethods)), "{connected:?}");
    }

    #[tokio::test]
    async fn other_protocol_is_an_error() {
        let (mut client, mut server) = duplex(1024);
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
        read_request(&mut server, &"correct".into()).await.expect_err("no SOCKS5");
    }
}
