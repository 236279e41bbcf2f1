//! Sends the requests that object_store has no function for, with the same retries as its own.

use hyper::StatusCode;
use object_store::client::{HttpClient, HttpError, HttpRequest};
use tokio::time::{Instant, sleep};

use super::retry_config;

pub(super) struct TextResponse {
    pub(super) status: StatusCode,
    pub(super) body: String,
}

/// Sends a request, and repeats it after transient errors, so it must be safe to carry out twice. The response may have any status.
pub(super) async fn send_with_retries(client: &HttpClient, request: &HttpRequest) -> Result<TextResponse, HttpError> {
    let config = retry_config();
    let deadline = Instant::now() + config.retry_timeout;
    let mut backoff = super::Backoff::default();

    for _ in 0..config.max_retries {
        let response = send(client, request).await;
        let is_final = response.as_ref().is_ok_and(|response| !is_transient(response.status));
        if is_final || Instant::now() >= deadline {
            return response;
        }
        sleep(backoff.next_delay()).await;
    }
    send(client, request).await
}

async fn send(client: &HttpClient, request: &HttpRequest) -> Result<TextResponse, HttpError> {
    let (head, body) = client.execute(request.clone()).await?.into_parts();
    Ok(TextResponse { status: head.status, body: String::from_utf8_lossy(&body.bytes().await?).into_owned() })
}

fn is_transient(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
}
