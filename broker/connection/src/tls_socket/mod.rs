//! TLS on a socket, as a byte stream. Received records are decrypted in place.
//!
//! With `tokio-rustls`, rustls copies received bytes into a buffer of its own, 4 KiB at a time, which costs more than
//! decryption. Its unbuffered interface uses buffers of this module, which take up to 256 KiB per system call.
//!
//! That interface is a state machine without I/O, which [`TlsSocket::process_records`] advances by one step. A step
//! decrypts from the receive buffer, or writes into the send buffer. The handshake, reads, writes and the shutdown each
//! repeat that step, and move bytes between the buffers and the socket.
//!
//! ```text
//! read:  socket -> receive_buffer -> rustls -> the reader's buffer, and the rest into `decrypted`
//! write: the writer's bytes -> rustls -> send_buffer -> socket
//! ```
//!
//! rustls reports one state per step, and offers to encrypt only when it has no received record left to process. So a
//! write may have to decrypt first. That plaintext waits in `decrypted` for the next read.

mod buffers;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, UnbufferedStatus};
use rustls::{ProtocolVersion, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use self::buffers::{ReceiveBuffer, SendBuffer};
use super::socket::Socket;

const MAX_BYTES_ENCRYPTED_AT_ONCE: usize = 64 << 10;

/// The server side of a TLS connection.
pub struct TlsSocket<S> {
    socket: S,
    tls: UnbufferedServerConnection,
    receive_buffer: ReceiveBuffer,
    /// Decrypted bytes that did not fit into the reader's buffer.
    decrypted: Vec<u8>,
    send_buffer: SendBuffer,
    /// The socket need not wake the reader for fewer.
    needed_plaintext_bytes: usize,
}

/// The data to encrypt when the connection is ready for it.
enum OutgoingData<'a> {
    /// The caller only reads, or advances the handshake.
    Nothing,
    Data(&'a [u8]),
    /// The TLS message that ends this side of the connection.
    CloseNotify,
}

enum TlsProgress {
    /// There may be more to process.
    Continue,
    /// More bytes have to be received.
    Receive,
    /// The [`OutgoingData`] was encrypted.
    Encrypted,
    /// The client has closed its side. This is reported only once.
    PeerClosed,
    /// Both sides are closed.
    Closed,
}

impl<S: Socket> TlsSocket<S> {
    /// Performs the handshake. `buffer` has the bytes that were already read.
    ///
    /// Errors return the socket. Those of kind `InvalidData` are TLS errors, for which the client has been sent an
    /// alert.
    pub async fn accept(config: Arc<ServerConfig>, socket: S, buffer: Vec<u8>) -> Result<Self, (io::Error, S)> {
        let tls = match UnbufferedServerConnection::new(config) {
            Ok(tls) => tls,
            Err(error) => return Err((io::Error::other(error), socket)),
        };

        let receive_buffer = ReceiveBuffer::for_handshake(buffer);
        let mut tls_socket = Self {
            socket,
            tls,
            receive_buffer,
            decrypted: Vec::new(),
            send_buffer: SendBuffer::default(),
            needed_plaintext_bytes: 0,
        };

        match tls_socket.handshake().await {
            Ok(()) => Ok(tls_socket),
            Err(error) => {
                // Sends the alert, if the error has one. The client may have disconnected.
                _ = tls_socket.shutdown().await;
                Err((error, tls_socket.socket))
            }
        }
    }

    async fn handshake(&mut self) -> io::Result<()> {
        while self.tls.is_handshaking() {
            let progress = self.process_without_reader(&OutgoingData::Nothing)?;
            if let TlsProgress::Receive = progress {
                self.exchange_handshake_messages().await?;
            }
        }

        self.receive_buffer.end_handshake();
        // In TLS 1.2 the client waits for the server's last message, so it is sent now. In TLS 1.3 only session tickets
        // are left. They are sent with the first read, because the client may not be reading yet.
        if self.tls.protocol_version() == Some(ProtocolVersion::TLSv1_2) {
            self.queue_pending_messages()?;
            self.flush().await?;
        }
        Ok(())
    }

    /// Sends the server's queued messages, and waits for more bytes from the client.
    async fn exchange_handshake_messages(&mut self) -> io::Result<()> {
        self.flush().await?;
        let received_bytes =
            std::future::poll_fn(|context| self.receive_buffer.poll_fill(&mut self.socket, context)).await?;
        if received_bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    pub fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.tls.peer_certificates()
    }

    pub(super) fn socket(&self) -> &S {
        &self.socket
    }

    /// The encrypted bytes that the socket has not taken yet.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.send_buffer.unsent_bytes()
    }

    /// Sends the alert for an error, as far as the socket accepts it without waiting.
    fn send_alert(&mut self, context: &mut Context<'_>) {
        let _ = self.queue_pending_messages();
        let _ = self.send_buffer.poll_send(&mut self.socket, context);
    }

    /// Lets rustls put the messages that it has to send, such as handshake messages and alerts, into the send buffer.
    fn queue_pending_messages(&mut self) -> io::Result<()> {
        loop {
            let progress = self.process_without_reader(&OutgoingData::Nothing)?;
            if !matches!(progress, TlsProgress::Continue) {
                return Ok(());
            }
        }
    }

    /// Puts close_notify into the send buffer. After a TLS error, rustls puts its alert there instead, and then returns
    /// that error again.
    fn queue_close_notify(&mut self) {
        loop {
            match self.process_without_reader(&OutgoingData::CloseNotify) {
                Ok(TlsProgress::Continue | TlsProgress::PeerClosed) => {}
                Ok(TlsProgress::Encrypted | TlsProgress::Receive | TlsProgress::Closed) | Err(_) => return,
            }
        }
    }

    /// Encrypts `plaintext` into the send buffer, after processing the records that were received before.
    fn queue_data(&mut self, plaintext: &[u8]) -> io::Result<()> {
        loop {
            match self.process_without_reader(&OutgoingData::Data(plaintext))? {
                TlsProgress::Encrypted => return Ok(()),
                // Clients may close their side and still read responses.
                TlsProgress::Continue | TlsProgress::PeerClosed => {}
                TlsProgress::Receive | TlsProgress::Closed => return Err(io::ErrorKind::NotConnected.into()),
            }
        }
    }

    fn read_decrypted(&mut self, out: &mut ReadBuf<'_>) {
        let count = self.decrypted.len().min(out.remaining());
        out.put_slice(&self.decrypted[..count]);
        if count == self.decrypted.len() {
            // Unlike draining, this frees the memory.
            self.decrypted = Vec::new();
        } else {
            self.decrypted.drain(..count);
        }
    }

    /// Decrypts received records into `out`, in one step. After an error, it tries to send the client the alert.
    fn decrypt_or_alert(&mut self, out: &mut ReadBuf<'_>, context: &mut Context<'_>) -> io::Result<TlsProgress> {
        let result = self.process_records(Some(out), &OutgoingData::Nothing);
        if result.is_err() {
            self.send_alert(context);
        }
        result
    }

    /// Receives more ciphertext for a read. Returns the number of bytes, which is 0 if the client has closed its side.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // Pending TLS messages, such as key updates, are sent without waiting. A failure is ignored, because the
        // requests of a client that no longer reads still have to be received.
        let _ = self.send_buffer.poll_send(&mut self.socket, context);

        // Ciphertext is at least as long as its plaintext, so the socket can expect as many bytes as the reader does,
        // minus those that are in the buffer already.
        let buffered_bytes = self.receive_buffer.unprocessed().len();
        let bytes_before_wakeup = self.needed_plaintext_bytes.saturating_sub(buffered_bytes);
        self.socket.expect(bytes_before_wakeup);
        self.receive_buffer.poll_fill(&mut self.socket, context)
    }

    fn process_without_reader(&mut self, outgoing: &OutgoingData<'_>) -> io::Result<TlsProgress> {
        self.process_records(None, outgoing)
    }

    /// Processes received records once, and encrypts `outgoing` if the connection is ready for it. Decrypted bytes go
    /// to `out`; those that do not fit are kept in `self.decrypted`.
    fn process_records(
        &mut self,
        mut out: Option<&mut ReadBuf<'_>>,
        outgoing: &OutgoingData<'_>,
    ) -> io::Result<TlsProgress> {
        let Self { tls, receive_buffer, decrypted, send_buffer, .. } = self;
        // `discard` is the number of received bytes that rustls is done with.
        let UnbufferedStatus { discard: mut processed_bytes, state } =
            tls.process_tls_records(receive_buffer.unprocessed());

        let progress = match state.map_err(tls_error)? {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record.map_err(tls_error)?;
                    processed_bytes += record.discard;
                    deliver_plaintext(record.payload, out.as_deref_mut(), decrypted);
                }
                TlsProgress::Continue
            }
            ConnectionState::EncodeTlsData(mut data) => {
                send_buffer.extend(|buffer| Ok(data.encode(buffer)?))?;
                TlsProgress::Continue
            }
            ConnectionState::TransmitTlsData(transmit) => {
                // rustls may count the data as sent: it is in the send buffer, so it goes out before any later data.
                transmit.done();
                TlsProgress::Continue
            }
            // No complete record is left to process, so the caller's data can be encrypted now.
            ConnectionState::WriteTraffic(mut traffic) => match outgoing {
                OutgoingData::Nothing => TlsProgress::Receive,
                OutgoingData::Data(data) => {
                    send_buffer.extend(|buffer| Ok(traffic.encrypt(data, buffer)?))?;
                    TlsProgress::Encrypted
                }
                OutgoingData::CloseNotify => {
                    send_buffer.extend(|buffer| Ok(traffic.queue_close_notify(buffer)?))?;
                    TlsProgress::Encrypted
                }
            },
            ConnectionState::BlockedHandshake => TlsProgress::Receive,
            ConnectionState::PeerClosed => TlsProgress::PeerClosed,
            ConnectionState::Closed => TlsProgress::Closed,
            // Early data is disabled, and there is no other state.
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "a state that TLS cannot be in")),
        };

        receive_buffer.consume(processed_bytes);
        Ok(progress)
    }
}

fn tls_error(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Copies as much plaintext as fits into the reader's buffer, if there is a reader, and the rest into `overflow`.
fn deliver_plaintext(plaintext: &[u8], out: Option<&mut ReadBuf<'_>>, overflow: &mut Vec<u8>) {
    let Some(out) = out else {
        overflow.extend_from_slice(plaintext);
        return;
    };

    let (fitting_part, rest) = plaintext.split_at(out.remaining().min(plaintext.len()));
    out.put_slice(fitting_part);
    overflow.extend_from_slice(rest);
}

impl<S: Socket> Socket for TlsSocket<S> {
    fn expect(&mut self, bytes: usize) {
        self.needed_plaintext_bytes = bytes;
    }
}

impl<S: Socket> AsyncRead for TlsSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if !this.decrypted.is_empty() {
            this.read_decrypted(out);
            return Poll::Ready(Ok(()));
        }

        let filled_at_start = out.filled().len();
        while out.remaining() > 0 {
            let progress = this.decrypt_or_alert(out, context)?;
            let has_plaintext = out.filled().len() > filled_at_start;
            match progress {
                TlsProgress::Continue | TlsProgress::Encrypted => {}
                TlsProgress::PeerClosed | TlsProgress::Closed => break,
                // The reader gets the bytes that are decrypted so far, instead of waiting for more.
                TlsProgress::Receive if has_plaintext => break,
                TlsProgress::Receive => {
                    let received_bytes = ready!(this.poll_receive(context))?;
                    if received_bytes == 0 {
                        // The client has closed its side. Returning without any bytes tells the reader so.
                        break;
                    }
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: Socket> AsyncWrite for TlsSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        // Earlier bytes are sent first, so that the send buffer does not grow while the socket is full.
        ready!(this.send_buffer.poll_send(&mut this.socket, context))?;

        let piece = &bytes[..bytes.len().min(MAX_BYTES_ENCRYPTED_AT_ONCE)];
        this.queue_data(piece)?;

        // The piece counts as written even if the socket is full. The next write or flush sends the rest.
        if let Poll::Ready(Err(error)) = this.send_buffer.poll_send(&mut this.socket, context) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(piece.len()))
    }

    /// Sends the buffered bytes, and releases a large send buffer, which an idle connection does not need.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        ready!(this.send_buffer.poll_send(&mut this.socket, context))?;
        this.send_buffer.release_if_large();
        Pin::new(&mut this.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.queue_close_notify();
        ready!(this.send_buffer.poll_send(&mut this.socket, context))?;
        Pin::new(&mut this.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
    use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
    use tokio::io::{AsyncReadExt, DuplexStream, duplex, split};
    use tokio_rustls::TlsConnector;
    use tokio_rustls::client::TlsStream;

    use super::*;

    struct TestConfigs {
        server: Arc<ServerConfig>,
        client: Arc<ClientConfig>,
    }

    fn test_configs(version: &'static SupportedProtocolVersion) -> TestConfigs {
        let certificate = rcgen::generate_simple_self_signed(["broker.example.com".to_owned()]).expect("a certificate");
        let provider = Arc::new(lockgate_common::crypto::ring_provider());
        let key = PrivatePkcs8KeyDer::from(certificate.signing_key.serialize_der()).into();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.cert.der().clone()).expect("it is a certificate");
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[version])
            .expect("a version we have")
            .with_no_client_auth()
            .with_single_cert(vec![certificate.cert.der().clone()], key);
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .expect("a version we have")
            .with_root_certificates(roots)
            .with_no_client_auth();
        TestConfigs { server: Arc::new(server.expect("they belong together")), client: Arc::new(client) }
    }

    impl TestConfigs {
        /// Connects a server and a client over a pipe that takes `pipe` bytes at a time.
        async fn connected(&self, pipe: usize) -> (TlsSocket<DuplexStream>, TlsStream<DuplexStream>) {
            let (near, far) = duplex(pipe);
            let name = ServerName::try_from("broker.example.com").expect("a name");
            let connector = TlsConnector::from(self.client.clone());
            let (accepted, connected) =
                tokio::join!(TlsSocket::accept(self.server.clone(), near, Vec::new()), connector.connect(name, far));
            (accepted.map_err(|(error, _)| error).expect("they agree"), connected.expect("they agree"))
        }
    }

    /// Test data without a repeating pattern.
    fn data(size: usize) -> Vec<u8> {
        (0..size as u32).flat_map(|number| number.wrapping_mul(2_654_435_761).to_le_bytes()).take(size).collect()
    }

    #[tokio::test]
    async fn data_arrives_in_both_directions_in_pieces_of_any_size() {
        for version in [&version::TLS13, &version::TLS12] {
            for pipe in [7, 1000, 100_000] {
                let (server, client) = test_configs(version).connected(pipe).await;
                let sent = data(400_000);
                let (mut server_in, mut server_out) = split(server);
                let (mut client_in, mut client_out) = split(client);
                let mut arrived = [Vec::new(), Vec::new()];
                let [at_server, at_client] = &mut arrived;
                let (a, b, c, d) = tokio::join!(
                    async {
                        // The pieces have every size, so that records are cut at every possible place.
                        let mut piece = [0; 5000];
                        for size in (1..5000).cycle() {
                            match server_in.read(&mut piece[..size]).await? {
                                0 => break,
                                count => at_server.extend_from_slice(&piece[..count]),
                            }
                        }
                        io::Result::Ok(())
                    },
                    async {
                        server_out.write_all(&sent).await?;
                        server_out.shutdown().await
                    },
                    client_in.read_to_end(at_client),
                    async {
                        client_out.write_all(&sent).await?;
                        client_out.shutdown().await
                    },
                );
                for outcome in [a, b, c.map(drop), d] {
                    outcome.expect("the pipe works");
                }
                assert!(arrived.iter().all(|arrived| *arrived == sent), "pipe {pipe}");
            }
        }
    }

    #[tokio::test]
    async fn key_updates_are_answered() {
        let (mut server, mut client) = test_configs(&version::TLS13).connected(1000).await;
        for round in 0..3u8 {
            client.get_mut().1.refresh_traffic_keys().expect("it may");
            client.write_all(&[round]).await.expect("written");
            client.flush().await.expect("sent");
            assert_eq!(server.read_u8().await.expect("read"), round);
            server.write_all(&[round]).await.expect("written");
            server.flush().await.expect("sent");
            assert_eq!(client.read_u8().await.expect("read"), round);
        }
    }

    #[tokio::test]
    async fn data_sent_with_last_handshake_message_is_read() {
        let (near, far) = duplex(100_000);
        let ends = test_configs(&version::TLS13);
        let name = ServerName::try_from("broker.example.com").expect("a name");
        let client = tokio::spawn(async move {
            let mut client = TlsConnector::from(ends.client).connect(name, far).await.expect("they agree");
            client.write_all(&data(50_000)).await.expect("written");
            client.shutdown().await.expect("closed");
            client
        });
        // The server comes to the end of the handshake when all of it has arrived.
        let server = tokio::spawn(TlsSocket::accept(ends.server, near, Vec::new()));
        let _client = client.await.expect("it ends");
        let mut server = server.await.expect("it ends").map_err(|(error, _)| error).expect("they agree");
        let mut arrived = Vec::new();
        server.read_to_end(&mut arrived).await.expect("read");
        assert_eq!(arrived, data(50_000));
    }

    #[tokio::test]
    async fn plaintext_client_gets_alert() {
        let (near, mut far) = duplex(100_000);
        far.write_all(b"GET / HTTP/1.1\r\nHost: broker.example.com\r\n\r\n").await.expect("written");
        let refused = TlsSocket::accept(test_configs(&version::TLS13).server, near, Vec::new()).await;
        let (error, socket) = refused.err().expect("it is refused");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        drop(socket);
        let mut received = Vec::new();
        far.read_to_end(&mut received).await.expect("read");
        assert_eq!(received.first(), Some(&21), "an alert: {received:?}");
    }

    #[tokio::test]
    async fn endless_handshake_is_refused() {
        let (near, mut far) = duplex(100_000);
        let endless = tokio::spawn(async move {
            // The client sends a hello of 16 MiB in well-formed records.
            let mut record = vec![22, 3, 1, 0x40, 0];
            record.resize(5 + 0x4000, 0);
            record[5..9].copy_from_slice(&[1, 0xff, 0xff, 0xff]);
            while far.write_all(&record).await.is_ok() {}
        });
        let refused = TlsSocket::accept(test_configs(&version::TLS13).server, near, Vec::new()).await;
        assert_eq!(refused.err().expect("it is refused").0.kind(), io::ErrorKind::InvalidData);
        endless.await.expect("it ends");
    }

    #[tokio::test]
    async fn disconnect_is_not_a_tls_error() {
        let (near, far) = duplex(1000);
        drop(far);
        let refused = TlsSocket::accept(test_configs(&version::TLS13).server, near, Vec::new()).await;
        assert_eq!(refused.err().expect("the peer disconnected").0.kind(), io::ErrorKind::UnexpectedEof);

        let (mut server, client) = test_configs(&version::TLS13).connected(1000).await;
        let (mut raw, _) = client.into_inner();
        raw.write_all(&[23, 3, 3, 1, 0, 1, 2, 3]).await.expect("written");
        drop(raw);
        assert_eq!(server.read(&mut [0; 10]).await.expect("the end"), 0);
    }

    #[tokio::test]
    async fn damaged_record_closes_connection() {
        let (mut server, client) = test_configs(&version::TLS13).connected(1000).await;
        let (mut raw, _) = client.into_inner();
        raw.write_all(&[23, 3, 3, 0, 30]).await.expect("written");
        raw.write_all(&[1; 30]).await.expect("written");
        assert_eq!(server.read(&mut [0; 10]).await.expect_err("it is damaged").kind(), io::ErrorKind::InvalidData);
        drop(server);
        let mut received = Vec::new();
        raw.read_to_end(&mut received).await.expect("read");
        // An alert is encrypted, and so looks like data: two bytes, their kind and 16 bytes of the cipher.
        assert!(
            received.len() >= 24 && received[received.len() - 24..].starts_with(&[23, 3, 3, 0, 19]),
            "{received:?}"
        );
    }
}
