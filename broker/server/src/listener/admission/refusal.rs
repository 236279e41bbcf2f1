//! Tells Lockgate's own client why its new connection is refused. Other clients get nothing, since Kafka has no response for it.

use std::io;

use lockgate_extensions::BrokerProblem;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const OWN_CLIENT_ID_WITH_LENGTH: &[u8] = b"\0\x08lockgate";
/// In a request, the client id follows the API's key and version and the correlation id.
const CLIENT_ID_POSITION: usize = 8;
const MAX_OWN_FIRST_REQUEST_BYTES: u32 = 256;

pub(super) async fn explain_refusal(mut stream: impl AsyncRead + AsyncWrite + Unpin, problem: &str) -> io::Result<()> {
    let request_bytes = stream.read_u32().await?.min(MAX_OWN_FIRST_REQUEST_BYTES);
    let mut request = vec![0; request_bytes as usize];
    stream.read_exact(&mut request).await?;

    let is_own_client =
        request.get(CLIENT_ID_POSITION..).is_some_and(|rest| rest.starts_with(OWN_CLIENT_ID_WITH_LENGTH));
    if !is_own_client {
        return Ok(());
    }

    let text = format!("{}{problem}", BrokerProblem::REFUSAL);
    stream.write_u32(text.len() as u32).await?;
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await?;

    // The reset that follows would discard a text that is still on its way, so the client closes first.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn response_to(request: &[u8]) -> Vec<u8> {
        let mut response = Vec::new();
        let _ = explain_refusal(tokio::io::join(request, &mut response), "why").await;
        response
    }

    #[tokio::test]
    async fn only_the_own_client_is_told_why_it_is_refused() {
        let own = b"\0\0\0\x12\0\x12\0\0\0\0\0\x01\0\x08lockgate";
        assert_eq!(response_to(own).await, b"\0\0\0\x18the broker runs, but why");
        for other in [&own[..21], &[0; 4], &[255; 999], b"\0\0\0\x11\0\x12\0\0\0\0\0\x01\0\x07rdkafka"] {
            assert!(response_to(other).await.is_empty());
        }
    }
}
