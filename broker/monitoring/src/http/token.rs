//! Checks the bearer token of requests for metrics.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderValue};
use subtle::ConstantTimeEq;

/// The bearer token for reading metrics.
pub enum MetricsToken {
    None,
    /// No token is known, so requests are refused.
    Unknown,
    /// The current token of the cluster, which another task updates.
    Shared(Arc<ArcSwap<String>>),
    /// The file is read for every request, so that a new token needs no restart.
    File(PathBuf),
}

impl MetricsToken {
    /// Fails if the file contains no token.
    pub fn in_file(path: &Path) -> io::Result<Self> {
        let token = lockgate_common::text::read(path)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
        if token.trim().is_empty() {
            return Err(io::Error::other(format!("{} contains no token", path.display())));
        }
        Ok(Self::File(path.to_owned()))
    }

    /// Whether the request may read metrics. Fails if the token file cannot be read.
    pub(super) async fn allows(&self, request: &Request<Incoming>) -> io::Result<bool> {
        let token = match self {
            Self::None => return Ok(true),
            Self::Unknown => return Ok(false),
            Self::Shared(token) => token.load().to_string(),
            Self::File(path) => {
                let path = path.clone();
                tokio::task::spawn_blocking(move || lockgate_common::text::read(&path)).await??
            }
        };

        let expected_token = token.trim().as_bytes();
        let authorization = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
        let presented_token = authorization.strip_prefix(b"Bearer ").unwrap_or_default();
        // An empty file must not allow requests without a token.
        Ok(!expected_token.is_empty() && bool::from(expected_token.ct_eq(presented_token)))
    }
}
