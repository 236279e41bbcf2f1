//! Tokens for OAUTHBEARER (RFC 7628, KIP-255, KIP-342). A [`TokenSource`] gets one; [`TokenLogin`] keeps and renews it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_common::Secret;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::{Error, Result};

/// Connections are replaced later, at [`super::USABLE_FRACTION_OF_LIFETIME`], so
/// that they get a new token.
const RENEW_AFTER_FRACTION_OF_LIFETIME: f64 = 0.8;
/// The longest time for which a token is kept, whatever lifetime its issuer reports.
const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Debug)]
pub struct Token {
    pub value: Secret,
    /// How long the token is valid. Zero if unknown: then each connection gets a token of its own.
    pub lifetime: Duration,
}

/// Where tokens come from.
pub trait TokenSource: fmt::Debug + Send + Sync {
    /// The user's name for error messages. Empty if it is known only from the token.
    fn user(&self) -> &str {
        ""
    }

    /// Gets a new token. No error contains a secret.
    fn fetch(&self) -> BoxFuture<'_, Result<Token>>;
}

#[derive(Debug)]
pub struct TokenLogin {
    source: Box<dyn TokenSource>,
    /// Names and values that are sent to the broker together with the token.
    extensions: BTreeMap<String, String>,
    cached: Mutex<Option<CachedToken>>,
}

#[derive(Debug)]
struct CachedToken {
    value: Secret,
    renew_at: Instant,
    expires_at: Instant,
}

impl TokenLogin {
    pub const MECHANISM: &'static str = "OAUTHBEARER";

    /// Fetches nothing yet. Fails if an extension cannot be sent.
    pub fn new(source: impl TokenSource + 'static, extensions: BTreeMap<String, String>) -> Result<Self> {
        for (name, value) in &extensions {
            let is_valid_name =
                !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
            let is_valid_value = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
            if !is_valid_name || !is_valid_value {
                return Err(Error::Settings(format!(
                    "The SASL extension {name:?} needs a name of ASCII letters other than \"auth\", and a value of \
                     printable ASCII."
                )));
            }
        }
        Ok(Self { source: Box::new(source), extensions, cached: Mutex::new(None) })
    }

    pub(super) fn user(&self) -> &str {
        self.source.user()
    }

    /// Returns the cached token, or fetches one. Concurrent callers share one fetch. If a renewal fails, the old token is used
    /// until it expires.
    pub(super) async fn token(&self, now: Instant) -> Result<Secret> {
        let mut cache = self.cached.lock().await;
        if let Some(token) = &*cache
            && now < token.renew_at
        {
            return Ok(token.value.clone());
        }

        match self.fetch().await {
            Ok(Token { value, lifetime }) => {
                let lifetime = lifetime.min(MAX_LIFETIME);
                let renew_at = now + lifetime.mul_f64(RENEW_AFTER_FRACTION_OF_LIFETIME);
                let expires_at = now + lifetime;
                *cache = Some(CachedToken { value: value.clone(), renew_at, expires_at });
                Ok(value)
            }
            Err(error) => match &*cache {
                Some(token) if now < token.expires_at => Ok(token.value.clone()),
                _ => Err(error),
            },
        }
    }

    async fn fetch(&self) -> Result<Token> {
        let token = self.source.fetch().await?;

        // Allow only printable ASCII: a `\x01` in the token would add fields to the login message.
        let text = token.value.expose();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::Settings("The token is empty, or is not one word of printable ASCII.".to_owned()));
        }
        Ok(token)
    }

    /// Forgets a token that a server has refused, unless another caller has already replaced it.
    pub(super) async fn discard(&self, token: &Secret) {
        let mut cache = self.cached.lock().await;
        if cache.as_ref().is_some_and(|cached_token| cached_token.value == *token) {
            *cache = None;
        }
    }

    /// The client's first message in RFC 7628: the GS2 header `n,,`, then `key=value` fields that are separated by `\x01`.
    pub(super) fn first_message(&self, token: &Secret) -> String {
        let extensions = self.extensions.iter().map(|(name, value)| [name, "=", value, "\x01"].concat());
        format!("n,,\x01auth=Bearer {}\x01{}\x01", token.expose(), extensions.collect::<String>())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Gives out its tokens, and then fails.
    #[derive(Debug)]
    struct ListedTokens(std::sync::Mutex<VecDeque<&'static str>>, Duration);

    impl TokenSource for ListedTokens {
        fn user(&self) -> &str {
            "app"
        }

        fn fetch(&self) -> BoxFuture<'_, Result<Token>> {
            let next = self.0.lock().expect("no panic").pop_front();
            let token = next.map(|value| Token { value: value.into(), lifetime: self.1 });
            Box::pin(std::future::ready(token.ok_or_else(|| Error::Settings("no more".to_owned()))))
        }
    }

    fn login(tokens: &[&'static str], lifetime: Duration, extensions: &[(&str, &str)]) -> Result<TokenLogin> {
        let extensions = extensions.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        TokenLogin::new(ListedTokens(VecDeque::from(tokens.to_vec()).into(), lifetime), extensions.collect())
    }

    #[tokio::test]
    async fn token_is_renewed_before_it_expires_and_kept_while_renewals_fail() {
        let login = login(&["a", "b"], HOUR, &[]).expect("valid");
        let start = Instant::now();
        for (minutes, expected) in [(0, Some("a")), (47, Some("a")), (49, Some("b")), (108, Some("b")), (110, None)] {
            let token = login.token(start + Duration::from_secs(60 * minutes)).await;
            assert_eq!(token.ok(), expected.map(Secret::from), "after {minutes} minutes");
        }
    }

    #[tokio::test]
    async fn token_without_a_lifetime_or_that_was_refused_is_not_used_again() {
        let now = Instant::now();
        let unknown = login(&["a", "b"], Duration::ZERO, &[]).expect("valid");
        assert_eq!([unknown.token(now).await, unknown.token(now).await], [Ok("a".into()), Ok("b".into())]);
        let refused = login(&["a", "b"], Duration::MAX, &[]).expect("valid");
        for _ in 0..2 {
            refused.token(now).await.expect("a token");
            refused.discard(&"a".into()).await;
        }
        assert_eq!(refused.token(now).await, Ok("b".into()));
    }

    #[tokio::test]
    async fn neither_token_nor_extension_can_add_a_field() {
        let valid = login(&["a\x01host=b"], HOUR, &[("logicalCluster", "lkc-1")]).expect("valid");
        assert_eq!(valid.first_message(&"t".into()), "n,,\x01auth=Bearer t\x01logicalCluster=lkc-1\x01\x01");
        assert!(valid.token(Instant::now()).await.is_err());
        for extension in [("auth", "x"), ("", "x"), ("a=b", "x"), ("a", ""), ("a", "x\x01b=y")] {
            assert!(login(&[], HOUR, &[extension]).is_err(), "{extension:?}");
        }
    }
}
