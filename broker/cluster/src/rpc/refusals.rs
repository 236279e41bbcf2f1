//! Detects that a broker refuses connections. The state machine then suspects that it has failed, and starts a takeover
//! early.
//!
//! This needs connection attempts of its own: the controller sends messages only in answer to heartbeats, so it would
//! not learn from a failed delivery that a broker has ended.

use std::io::ErrorKind;
use std::time::Duration;

use lockgate_cluster_state::Address;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::broadcast;
use tokio::time::{sleep, timeout};

use super::connection::PeerLink;

const PAUSE_BEFORE_SECOND_ATTEMPT: Duration = Duration::from_millis(20);
/// One report is not enough, because a late message of the ended process cancels the
/// suspicion. The reports cover 3 s, after which the broker is suspected for its silence alone.
const REPORTS_PER_REFUSAL: usize = 12;
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for one attempt. It is below the time for which a running broker waits for a TLS handshake, so such a
/// broker never closes the connection during an attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports the link's address whenever its connection has closed and two new ones are refused. Never returns.
pub(super) async fn report_refusals(link: &PeerLink, reports: &broadcast::Sender<Address>) {
    loop {
        link.closed().await;
        if !is_refused(&link.address).await {
            continue;
        }

        sleep(PAUSE_BEFORE_SECOND_ATTEMPT).await;
        for _ in 0..REPORTS_PER_REFUSAL {
            if !is_refused(&link.address).await {
                break;
            }
            // Sending fails only while this broker is starting or stopping, when there is no receiver.
            let _ = reports.send(link.address.clone());
            sleep(REPORT_INTERVAL).await;
        }
    }
}

/// Whether a new connection is refused or closed at once. A proxy in front of an ended broker accepts the connection
/// and closes it, while a running broker waits for the handshake.
async fn is_refused(address: &str) -> bool {
    match timeout(ATTEMPT_TIMEOUT, connect_and_read(address)).await {
        Ok(Ok(bytes_read)) => bytes_read == 0,
        Ok(Err(error)) => matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset),
        Err(_elapsed) => false,
    }
}

/// Connects, and waits for one byte. Returns the number of bytes read, which is 0 if the other end has closed.
async fn connect_and_read(address: &str) -> std::io::Result<usize> {
    let mut stream = TcpStream::connect(address).await?;
    stream.read(&mut [0]).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn proxy_that_closes_connections_refuses_and_a_busy_broker_does_not() {
        let listen = async || {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            (listener.local_addr().expect("bound").to_string(), listener)
        };
        let (address, _busy) = listen().await;
        assert!(!is_refused(&address).await);
        let (address, proxy) = listen().await;
        tokio::spawn(async move { while proxy.accept().await.is_ok() {} });
        let refusal = async { while !is_refused(&address).await {} };
        timeout(Duration::from_secs(60), refusal).await.expect("refused");
    }
}
