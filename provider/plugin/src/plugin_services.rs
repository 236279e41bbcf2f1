//! The services of go-plugin that Terraform expects beside the provider's: two streams without messages, a health check, and
//! the shutdown.

use std::pin::Pin;

use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::proto::health::health_server::Health;
use super::proto::health::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus};
use super::proto::plugin::grpc_broker_server::GrpcBroker;
use super::proto::plugin::grpc_controller_server::GrpcController;
use super::proto::plugin::grpc_stdio_server::GrpcStdio;
use super::proto::plugin::{ConnInfo, Empty, StdioData};

/// All services. The shutdown call triggers `stop`, which ends the open streams.
#[derive(Clone)]
pub(super) struct PluginServices {
    pub(super) stop: CancellationToken,
}

impl PluginServices {
    /// A stream without messages. It stays open until the shutdown, because Terraform treats an earlier end as an error.
    fn empty_stream<T: Send + 'static>(&self) -> Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>> {
        let (sender, receiver) = tokio::sync::mpsc::channel(1);
        let stop = self.stop.clone();

        // The stream ends when its sender is dropped, so this task only holds the sender.
        tokio::spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = sender.closed() => {}
            }
        });
        Box::pin(tokio_stream::wrappers::ReceiverStream::new(receiver))
    }
}

#[async_trait]
impl GrpcStdio for PluginServices {
    type StreamStdioStream = Pin<Box<dyn Stream<Item = Result<StdioData, Status>> + Send>>;

    /// The plugin prints nothing to stdout after the handshake, and Terraform reads stderr itself.
    async fn stream_stdio(&self, _: Request<Empty>) -> Result<Response<Self::StreamStdioStream>, Status> {
        Ok(Response::new(self.empty_stream()))
    }
}

#[async_trait]
impl GrpcBroker for PluginServices {
    type StartStreamStream = Pin<Box<dyn Stream<Item = Result<ConnInfo, Status>> + Send>>;

    /// The plugin offers no side channels, and ignores messages about them.
    async fn start_stream(&self, _: Request<Streaming<ConnInfo>>) -> Result<Response<Self::StartStreamStream>, Status> {
        Ok(Response::new(self.empty_stream()))
    }
}

#[async_trait]
impl GrpcController for PluginServices {
    async fn shutdown(&self, _: Request<Empty>) -> Result<Response<Empty>, Status> {
        self.stop.cancel();
        Ok(Response::new(Empty {}))
    }
}

#[async_trait]
impl Health for PluginServices {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        match request.into_inner().service.as_str() {
            // In gRPC's health check, the empty name stands for the whole server.
            "" | "plugin" => Ok(Response::new(HealthCheckResponse { status: ServingStatus::Serving.into() })),
            other => Err(Status::not_found(format!("unknown service {other:?}"))),
        }
    }
}
