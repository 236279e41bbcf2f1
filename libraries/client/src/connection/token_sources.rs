//! Three sources of tokens: a file, a shell command, and this program's cloud identity.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use lockgate_bucket::{CloudIdentity, command_output};
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::{Secret, text};
use serde::Deserialize;

use super::token::{Token, TokenSource};
use crate::error::{Error, Result};

/// The prefix of a JSON Web Token. It is the base64 of the start of its header, a JSON object.
const JWT_START: &str = "eyJ";

/// A file with a token. It is read for each connection, since another program replaces the file.
#[derive(Debug)]
pub(crate) struct TokenFile(PathBuf);

impl TokenFile {
    pub(crate) fn new(path: PathBuf) -> Result<Self> {
        // Catch a token that was given in place of a path. The error for a missing file would quote it.
        if path.to_string_lossy().starts_with(JWT_START) {
            return Err(Error::Settings("The SASL setting token_file holds a token: give a file's path.".to_owned()));
        }
        Ok(Self(path))
    }
}

impl TokenSource for TokenFile {
    fn fetch(&self) -> BoxFuture<'_, Result<Token>> {
        Box::pin(async move {
            let Self(path) = self;
            let owned_path = path.clone();
            let task_result = tokio::task::spawn_blocking(move || text::read(&owned_path)).await;
            let read_result = task_result.map_err(std::io::Error::other).flatten();
            let text =
                read_result.map_err(|error| no_token(format!("the file {}", path.display()), error.to_string()))?;

            // A token with a lifetime of zero is not reused.
            Ok(Token { value: text.trim().into(), lifetime: Duration::ZERO })
        })
    }
}

/// A shell command line that prints a token.
#[derive(Debug)]
pub(crate) struct TokenCommand(pub(crate) Secret);

impl TokenSource for TokenCommand {
    fn fetch(&self) -> BoxFuture<'_, Result<Token>> {
        Box::pin(async move {
            let output = command_output(&self.0).await.map_err(|reason| no_token("the token command", reason))?;
            Ok(with_lifetime(&output))
        })
    }
}

/// Tokens of the identity that a cloud gives this program.
#[derive(Debug)]
pub(crate) struct CloudTokens {
    pub(crate) identity: CloudIdentity,
    pub(crate) audience: String,
}

impl TokenSource for CloudTokens {
    fn fetch(&self) -> BoxFuture<'_, Result<Token>> {
        let cloud = match self.identity {
            CloudIdentity::Aws(_) => "AWS",
            CloudIdentity::Azure(_) => "Azure",
            CloudIdentity::Google(_) => "Google Cloud",
        };
        Box::pin(async move {
            let token = self.identity.token(&self.audience).await.map_err(|reason| no_token(cloud, reason))?;
            Ok(with_lifetime(&token))
        })
    }
}

pub(super) fn no_token(origin: impl Into<String>, reason: impl ToString) -> Error {
    Error::Credential { what: "token", origin: origin.into(), reason: reason.to_string() }
}

/// Makes a token with the lifetime that its text states, or with a lifetime of zero if it states none.
fn with_lifetime(text: &Secret) -> Token {
    let value = text.expose().trim();
    Token { value: value.into(), lifetime: remaining_lifetime(value, SystemClock.now_ms()).unwrap_or_default() }
}

/// The time until a JSON Web Token expires, according to its claim `exp`. The signature is not verified. `None` if the token
/// has expired, or is not a JSON Web Token with that claim.
pub fn remaining_lifetime(token: &str, now_ms: i64) -> Option<Duration> {
    #[derive(Deserialize)]
    struct Claims {
        exp: f64,
    }

    // The token is `header.claims.signature`, and `exp` is in seconds since 1970.
    let encoded_claims = token.split('.').nth(1)?;
    let claims = BASE64_URL_SAFE_NO_PAD.decode(encoded_claims).ok()?;
    let Claims { exp } = serde_json::from_slice(&claims).ok()?;

    // The conversion fails for a negative time, that is, for an expired token.
    let now_seconds = now_ms as f64 / 1000.0;
    Duration::try_from_secs_f64(exp - now_seconds).ok()
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn jwt(claims: &str) -> String {
        format!("eyJ9.{}.signature", BASE64_URL_SAFE_NO_PAD.encode(claims))
    }

    #[test]
    fn lifetime_is_the_time_until_exp() {
        let mut random = lockgate_seed::rng(5);
        for _ in 0..2_000 {
            let (exp, now): (u32, u32) = random.random();
            let mut token = jwt(&format!(r#"{{"sub":"a","exp":{exp}}}"#));
            let expected = exp.checked_sub(now).map(|seconds| Duration::from_secs(seconds.into()));
            assert_eq!(remaining_lifetime(&token, i64::from(now) * 1000), expected);
            // Damaged tokens must not panic.
            token.insert(random.random_range(0..token.len()), random.random_range(' '..='~'));
            remaining_lifetime(&token, random.random());
        }
        for token in ["opaque".to_owned(), jwt("{}"), jwt(r#"{"exp":"soon"}"#), jwt(r#"{"exp":1e300}"#)] {
            assert_eq!(remaining_lifetime(&token, 0), None, "{token}");
        }
    }

    #[tokio::test]
    async fn command_gives_its_output_and_its_errors_show_none_of_it() {
        let token = jwt(&format!(r#"{{"exp":{}}}"#, SystemClock.now_ms() / 1000 + 7200));
        let fetched = TokenCommand(format!("echo {token}").into()).fetch().await.expect("a token");
        assert_eq!(fetched.value.expose(), token);
        assert!((3600..=7200).contains(&fetched.lifetime.as_secs()));
        let failing = TokenCommand("echo hunter2; echo hunter2 >&2; exit 3".into());
        let message = format!("{} {failing:?}", failing.fetch().await.expect_err("failed"));
        assert!(message.contains("exit status: 3") && !message.contains("hunter2"), "{message}");
    }
}
