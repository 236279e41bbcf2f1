//! The web console.
//!
//! A page is rendered for one [`Session`]. Requests arrive in one of two ways:
//!
//! - A browser logs in at the broker's HTTP listener for operations; see [`listener`].
//! - `lockgate console` passes a browser's requests on over its Kafka connection; see [`ProxyRequest`].
//!
//! Pages read and change the cluster with Kafka's requests, so the same ACL checks apply. The module `queries` fetches
//! the data for which Kafka has no request.

mod assets;
mod changes;
mod chart;
mod client_rates;
mod context;
mod destination;
#[cfg(fuzzing)]
pub mod fuzz;
pub mod guard;
mod limits;
mod link;
pub mod listener;
mod login;
mod oauth;
mod pages;
mod queries;
pub(crate) mod render;
mod session_path;
mod site;
mod view;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::Session;
use lockgate_common::listeners::ClusterDescription;
use lockgate_monitoring::metrics::{ObservedGroup, ObservedState};
use lockgate_schema_registry::Replica;
use lockgate_services::Services;
use lockgate_services::console::ConsoleService;
use lockgate_services::peers::RelayedRequest;
pub use queries::record_history;
use serde::{Deserialize, Serialize};
pub use site::Site;
use tokio::sync::Semaphore;

/// The path below which all pages are.
pub const ROOT: &str = "/console";
/// Largest form (bytes). The offsets of some thousand partitions fit.
const MAX_FORM_BYTES: usize = 1 << 20;
/// Maximum number of pages, and of scans of records, that run at the same time.
/// The console must leave processors and memory to clients.
const CONCURRENT_PAGES: usize = 8;
const CONCURRENT_SCANS: usize = 4;

/// The console's access to the running server.
pub trait ConsoleSource: Send + Sync {
    fn services(&self) -> Arc<Services>;
    fn state(&self) -> ObservedState;
    /// The groups that this broker coordinates.
    fn groups(&self) -> Vec<ObservedGroup>;
    /// The listeners and the cluster's CA certificates in `public/`.
    fn published(&self) -> BoxFuture<'_, Result<(ClusterDescription, String), String>>;
}

pub struct Console {
    /// The running server. It is set when the server has started.
    pub source: OnceLock<Weak<dyn ConsoleSource>>,
    /// The console's part of the operations listener. It is set if that listener serves the console.
    pub listener: OnceLock<Arc<listener::ConsoleListener>>,
    schemas: Arc<Replica>,
    history: queries::History,
    rates: queries::TopicRates,
    client_rates: client_rates::ClientRates,
    tokens: changes::Tokens,
    page_permits: Semaphore,
    scan_permits: Arc<Semaphore>,
}

impl Console {
    pub fn new(schemas: Arc<Replica>) -> Self {
        Self {
            schemas,
            source: OnceLock::new(),
            listener: OnceLock::new(),
            history: Default::default(),
            rates: Default::default(),
            client_rates: Default::default(),
            tokens: changes::Tokens::new(),
            page_permits: Semaphore::new(CONCURRENT_PAGES),
            scan_permits: Arc::new(Semaphore::new(CONCURRENT_SCANS)),
        }
    }

    fn source(&self) -> Result<Arc<dyn ConsoleSource>, PageError> {
        self.source
            .get()
            .and_then(Weak::upgrade)
            .ok_or_else(|| PageError::new(503, "The broker is starting or stopping."))
    }
}

fn cluster_name(services: &Services) -> &str {
    services.config.console.cluster_name.as_deref().unwrap_or(&services.cluster.id)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    pub is_post: bool,
    /// The page's path below [`ROOT`], without slashes around it.
    pub path: String,
    /// The query, or the form of a POST.
    pub fields: BTreeMap<String, String>,
}

impl PageRequest {
    /// The value of a field, which is empty if the field is missing.
    fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// The number in a field, or `None` if the field is empty.
    fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, PageError> {
        let text = lockgate_client::typed::name(self.field(name));
        if text.is_empty() {
            return Ok(None);
        }
        text.parse().map(Some).map_err(|_| PageError::invalid(format!("The field {name} must be a number.")))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum PageResponse {
    Html { status: u16, body: String },
    Redirect(String),
    File { name: String, base64: String },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PageError {
    status: u16,
    pub message: String,
}

impl PageError {
    pub fn new(status: u16, message: impl ToString) -> Self {
        Self { status, message: message.to_string() }
    }

    fn invalid(message: impl ToString) -> Self {
        Self::new(400, message)
    }

    fn unavailable(message: impl ToString) -> Self {
        Self::new(503, message)
    }
}

impl From<lockgate_client::Error> for PageError {
    fn from(error: lockgate_client::Error) -> Self {
        let status = match &error {
            lockgate_client::Error::Authentication { .. } => 401,
            error if error.is_denied() => 403,
            error if error.is_not_found() => 404,
            lockgate_client::Error::Broker(_) | lockgate_client::Error::Settings(_) => 400,
            _ => 503,
        };
        Self::new(status, error)
    }
}

/// A request of `lockgate console`. The response is a `Result<PageResponse, PageError>`. Both are JSON.
#[derive(Serialize, Deserialize)]
pub enum ProxyRequest {
    Page(PageRequest),
    /// Asks for a redirect to a login link on the broker's operations listener.
    LoginLink,
}

impl ProxyRequest {
    /// Returns `None` if the request is too large or not understood.
    fn parse(json: &[u8]) -> Option<Self> {
        // The limit leaves room for the JSON around the largest form.
        if json.len() > 2 * MAX_FORM_BYTES {
            return None;
        }
        serde_json::from_slice(json).ok()
    }
}

impl ConsoleService for Console {
    /// Answers the [`ProxyRequest`] that `lockgate console` has sent in a field of a Kafka request.
    fn respond_to_field<'a>(
        self: Arc<Self>,
        services: &'a Services,
        session: &'a Arc<Session>,
        field: &'a [u8],
    ) -> BoxFuture<'a, Bytes> {
        Box::pin(async move {
            let response = match ProxyRequest::parse(field) {
                Some(ProxyRequest::Page(request)) => match login::check(services, &session.principal) {
                    Ok(()) => Ok(pages::respond(&self, services, session.clone(), request).await),
                    Err(error) => Err(error),
                },
                Some(ProxyRequest::LoginLink) => {
                    listener::login_link(&self, services, &session.principal).map(PageResponse::Redirect)
                }
                None => Err(PageError::invalid(
                    "The broker does not understand the request; use the command line of its release.",
                )),
            };
            serde_json::json!(response).to_string().into()
        })
    }

    fn answer_query(
        self: Arc<Self>,
        services: &Services,
        request: RelayedRequest,
    ) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            if let Ok(query) = serde_json::from_slice(&request.body) {
                let status = self.tokens.answer(&request.session, query);
                return Ok(serde_json::json!(status).to_string().into());
            }
            queries::answer_relayed(&self, services, request).await
        })
    }
}
