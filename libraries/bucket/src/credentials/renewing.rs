//! Credentials that expire, and are fetched again before they do.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::Result;

/// A credential is renewed this long before it expires, but not before half of its lifetime has passed.
const RENEW_BEFORE: Duration = Duration::from_secs(300);
/// Pause after a failed renewal, while the old credential is still valid.
const RETRY_PAUSE: Duration = Duration::from_secs(20);

pub(super) struct NewCredential<C> {
    pub(super) credential: C,
    /// `None` when it does not expire.
    pub(super) lifetime: Option<Duration>,
}

impl<C> NewCredential<C> {
    pub(super) fn map<D>(self, convert: impl FnOnce(C) -> D) -> NewCredential<D> {
        NewCredential { credential: convert(self.credential), lifetime: self.lifetime }
    }
}

type Fetch<C> = Box<dyn Fn() -> BoxFuture<'static, Result<NewCredential<C>>> + Send + Sync>;

/// Caches a credential. The first request after its renewal time fetches a new one, while other requests wait.
pub(super) struct RenewingProvider<C> {
    fetch: Fetch<C>,
    cached: Mutex<CachedCredential<C>>,
}

struct CachedCredential<C> {
    credential: Arc<C>,
    /// Both times are `None` if the credential does not expire.
    expires_at: Option<Instant>,
    renew_at: Option<Instant>,
}

impl<C> From<NewCredential<C>> for CachedCredential<C> {
    fn from(NewCredential { credential, lifetime }: NewCredential<C>) -> Self {
        let now = Instant::now();
        let renew_at = lifetime.map(|lifetime| now + lifetime.saturating_sub(RENEW_BEFORE).max(lifetime / 2));
        let expires_at = lifetime.map(|lifetime| now + lifetime);
        Self { credential: Arc::new(credential), expires_at, renew_at }
    }
}

impl<C> RenewingProvider<C> {
    /// Fetches the first credential at once, so that a wrong configuration fails at the start.
    pub(super) async fn start(fetch: Fetch<C>) -> Result<Arc<Self>> {
        let cached = Mutex::new(fetch().await?.into());
        Ok(Arc::new(Self { fetch, cached }))
    }

    /// Like [`Self::start`], and gives each call of `fetch` its own clone of `source`.
    pub(super) async fn start_with<S, F>(source: S, fetch: impl Fn(S) -> F + Send + Sync + 'static) -> Result<Arc<Self>>
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<NewCredential<C>>> + Send + 'static,
    {
        Self::start(Box::new(move || Box::pin(fetch(source.clone())))).await
    }
}

impl<C> fmt::Debug for RenewingProvider<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RenewingProvider(secret)")
    }
}

#[async_trait::async_trait]
impl<C: Send + Sync + 'static> CredentialProvider for RenewingProvider<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let mut cached = self.cached.lock().await;
        let now = Instant::now();

        if cached.renew_at.is_some_and(|renew_at| now >= renew_at) {
            match (self.fetch)().await {
                Ok(renewed) => *cached = renewed.into(),
                Err(reason) if cached.expires_at.is_some_and(|expires_at| now >= expires_at) => {
                    return Err(object_store::Error::Generic {
                        store: "credentials",
                        source: reason.to_string().into(),
                    });
                }
                // The old credential is still valid, and stays in use.
                Err(reason) => {
                    tracing::warn!(
                        target: "lockgate_client::bucket::credentials::renewing",
                        reason = reason.to_string(),
                        "bucket credential renewal failed"
                    );
                    cached.renew_at = Some(now + RETRY_PAUSE);
                }
            }
        }
        Ok(cached.credential.clone())
    }
}

/// The time that is left until `end`, or zero when it has passed.
pub(super) fn lifetime_until(end: SystemTime) -> Duration {
    #[expect(clippy::disallowed_methods, reason = "clouds say by the wall clock when their credentials expire")]
    let now = SystemTime::now();
    end.duration_since(now).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures_util::FutureExt;

    use super::*;

    /// Two credentials, which are the numbers of their fetches.
    async fn two_credentials(lifetime: Option<Duration>) -> Arc<RenewingProvider<u32>> {
        let count = Arc::new(AtomicU32::new(0));
        let fetch = move || {
            let credential = count.fetch_add(1, Ordering::SeqCst) + 1;
            let fetched = if credential > 2 {
                Err(crate::SetupError::invalid("no more"))
            } else {
                Ok(NewCredential { credential, lifetime })
            };
            async move { fetched }.boxed()
        };
        RenewingProvider::start(Box::new(fetch)).await.expect("the first one")
    }

    #[tokio::test]
    async fn valid_credential_is_reused() {
        for lifetime in [None, Some(Duration::from_secs(3600))] {
            let provider = two_credentials(lifetime).await;
            for _ in 0..3 {
                assert_eq!(provider.get_credential().await.ok().as_deref(), Some(&1));
            }
        }
    }

    #[tokio::test]
    async fn expired_credential_is_renewed_or_an_error() {
        let provider = two_credentials(Some(Duration::ZERO)).await;
        assert_eq!(provider.get_credential().await.ok().as_deref(), Some(&2));
        let error = provider.get_credential().await.expect_err("there are two only");
        assert!(error.to_string().contains("no more"), "{error}");
    }
}
