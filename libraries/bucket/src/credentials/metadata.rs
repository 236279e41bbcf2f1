//! The metadata service of a cloud's instance, which gives credentials of the instance's identity.

use std::sync::Arc;
use std::time::Duration;

use object_store::CredentialProvider;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::CredentialSearch;
use crate::error::Result;
use crate::read::reason;

pub(super) const NAME_IN_ERRORS: &str = "the instance's metadata service";
/// The address of the service, which is the same on all three clouds.
pub(super) const ADDRESS: &str = "169.254.169.254:80";
/// The timeout is short, because the service is either near or does not exist.
const TIMEOUT: Duration = Duration::from_secs(1);

type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;

/// Returns `provider` if it can fetch a credential of the instance's identity. Otherwise the search for credentials has
/// failed, because this is its last step. `endpoint` is the address that `provider` uses, if that is not the usual one.
pub(super) async fn instance_identity<C>(
    endpoint: Option<&str>,
    provider: &Provider<C>,
    mut search: CredentialSearch,
    advice: &str,
) -> Result<Provider<C>> {
    let why = if is_reachable(endpoint).await {
        match provider.get_credential().await {
            Ok(_) => return Ok(provider.clone()),
            Err(error) => reason(&error),
        }
    } else {
        "no answer within 1 s".to_owned()
    };

    search.skip(NAME_IN_ERRORS, &why);
    Err(search.exhausted(advice))
}

/// Whether the service accepts a connection. On machines without the service, object_store would try for many seconds.
pub(super) async fn is_reachable(endpoint: Option<&str>) -> bool {
    let address = endpoint.map_or_else(|| ADDRESS.to_owned(), socket_address);
    matches!(timeout(TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

/// Turns a URL or a host name into `host:port`. The default port is 80.
fn socket_address(endpoint: &str) -> String {
    let host = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    let host = host.split('/').next().unwrap_or_default();
    // A port follows the last colon, unless that belongs to an IPv6 address.
    match host.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() && !host.ends_with(']') => host.to_owned(),
        _ => format!("{host}:80"),
    }
}
