//! The interface to the web console, which lives in a crate above this one.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::Session;

use crate::Services;
use crate::peers::RelayedRequest;

pub trait ConsoleService: Send + Sync {
    /// Answers the request in [`lockgate_extensions::CONSOLE_TAG`].
    fn respond_to_field<'a>(
        self: Arc<Self>,
        services: &'a Services,
        session: &'a Arc<Session>,
        field: &'a [u8],
    ) -> BoxFuture<'a, Bytes>;

    /// Answers a query of another broker's console.
    fn answer_query(
        self: Arc<Self>,
        services: &Services,
        request: RelayedRequest,
    ) -> BoxFuture<'_, Result<Bytes, String>>;
}
