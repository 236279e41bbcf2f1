//! Sends requests to Lockgate's registry over a Kafka connection. Those that wait for a round trip share the next one.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Buf;
use lockgate_extensions::registry::{BATCH_TARGET, BatchedRequest, BatchedResponse, MAX_BATCHED_REQUESTS};
use tokio::sync::oneshot;

use super::transport::Response;
use crate::{Admin, Result};

/// The size of the requests in one batch (bytes). A larger request is sent alone.
const MAX_BATCH_BYTES: usize = 512 << 10;
const NOT_FOUND: u16 = 404;

pub(super) struct RequestBatcher {
    admin: Admin,
    waiting: Mutex<VecDeque<WaitingRequest>>,
    /// Held by the caller that sends a batch.
    sending: tokio::sync::Mutex<()>,
    broker_lacks_batches: AtomicBool,
}

struct WaitingRequest {
    request: BatchedRequest,
    /// Dropping it tells the caller to send the request alone.
    caller: oneshot::Sender<Result<Response>>,
}

impl RequestBatcher {
    pub(super) fn new(admin: Admin) -> Self {
        Self {
            admin,
            waiting: Mutex::default(),
            sending: tokio::sync::Mutex::default(),
            broker_lacks_batches: false.into(),
        }
    }

    pub(super) async fn send(&self, request: BatchedRequest) -> Result<Response> {
        if self.broker_lacks_batches.load(Ordering::Relaxed) {
            return self.send_alone(&request).await;
        }

        let (caller, mut response) = oneshot::channel();
        let waiting_request = WaitingRequest { request: request.clone(), caller };
        self.waiting.lock().expect("the lock is not poisoned").push_back(waiting_request);
        loop {
            let _sending = tokio::select! {
                biased;
                answered = &mut response => match answered {
                    Ok(result) => return result,
                    Err(_left_out) => break,
                },
                sending = self.sending.lock() => sending,
            };

            // Callers that were started or answered together with this one have not queued their requests yet.
            tokio::task::yield_now().await;
            self.send_batch(self.take_batch()).await;
        }
        self.send_alone(&request).await
    }

    /// Takes the oldest requests that fit into one batch, without those whose callers were cancelled.
    fn take_batch(&self) -> Vec<WaitingRequest> {
        let mut waiting = self.waiting.lock().expect("the lock is not poisoned");
        waiting.retain(|next| !next.caller.is_closed());

        let mut count = 0;
        let mut bytes = 0;
        for next in waiting.iter().take(MAX_BATCHED_REQUESTS) {
            bytes += next.request.target.len() + next.request.body.len();
            if count > 0 && bytes > MAX_BATCH_BYTES {
                break;
            }
            count += 1;
        }
        waiting.drain(..count).collect()
    }

    async fn send_batch(&self, mut batch: Vec<WaitingRequest>) {
        if batch.len() <= 1 {
            if let Some(WaitingRequest { request, caller }) = batch.pop() {
                let _ = caller.send(self.send_alone(&request).await);
            }
            return;
        }

        let requests: Vec<_> = batch.iter().map(|waiting| &waiting.request).collect();
        let body = serde_json::json!(requests).to_string();
        let request = BatchedRequest { method: "POST".to_owned(), target: BATCH_TARGET.to_owned(), body };
        let response = match self.send_alone(&request).await {
            Ok(response) => response,
            Err(error) => {
                for waiting in batch {
                    let _ = waiting.caller.send(Err(error.clone()));
                }
                return;
            }
        };
        if response.status == NOT_FOUND {
            self.broker_lacks_batches.store(true, Ordering::Relaxed);
        }

        // If the batch as a whole is refused, each caller gets its own error by sending its request alone.
        let responses: Vec<Option<BatchedResponse>> = serde_json::from_slice(&response.body).unwrap_or_default();
        for (waiting, response) in batch.into_iter().zip(responses) {
            if let Some(BatchedResponse { status, body }) = response {
                let _ = waiting.caller.send(Ok(Response { status, body: body.into() }));
            }
        }
    }

    async fn send_alone(&self, BatchedRequest { method, target, body }: &BatchedRequest) -> Result<Response> {
        // The broker's answer is the HTTP status in two bytes, followed by the body.
        let mut answer = self.admin.query_registry(format!("{method} {target} {body}").into()).await?;
        let status = answer.try_get_u16().unwrap_or_default();
        Ok(Response { status, body: answer })
    }
}
