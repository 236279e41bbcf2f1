//! Sends the requests that object_store has no function for, with the same retries as its own.

use backon::Retryable;
use hyper::StatusCode;
use object_store::client::{HttpClient, HttpError, HttpRequest};
use tokio::time::Instant;

use super::{Backoff, retry_config};

pub(super) struct TextResponse {
    pub(super) status: StatusCode,
    pub(super) body: String,
}

/// Sends a request, and repeats it after transient errors, so it must be safe to carry out twice. The response may have any status.
pub(super) async fn send_with_retries(client: &HttpClient, request: &HttpRequest) -> Result<TextResponse, HttpError> {
    let config = retry_config();
    let deadline = Instant::now() + config.retry_timeout;

    // Its `Err` holds an outcome that another attempt may improve on. The last of these is returned as it is.
    let attempt = || async {
        match send(client, request).await {
            Ok(response) if !is_transient(response.status) => Ok(response),
            outcome => Err(outcome),
        }
    };
    match attempt.retry(Backoff::default().take(config.max_retries)).when(|_| Instant::now() < deadline).await {
        Ok(response) => Ok(response),
        Err(last_outcome) => last_outcome,
    }
}

async fn send(client: &HttpClient, request: &HttpRequest) -> Result<TextResponse, HttpError> {
    let (head, body) = client.execute(request.clone()).await?.into_parts();
    Ok(TextResponse { status: head.status, body: String::from_utf8_lossy(&body.bytes().await?).into_owned() })
}

fn is_transient(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
}
