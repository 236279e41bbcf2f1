//! Login at the token issuer, by authorization code with PKCE (RFC 7636). The verifier is in a cookie, so nothing is stored here.

use askama::Template;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use lockgate_auth::token::issuer_client;
use lockgate_config::OauthBearerSettings;
use serde_json::Value;
use sha2::{Digest, Sha256};
use url::Url;

use super::guard::{BrowserRequest, HttpResponse, random_secret};
use super::view::{Frame, View};
use super::{PageError, ROOT};

pub(super) const COOKIE: &str = "verifier";
const MAX_RESPONSE_BYTES: usize = 256 << 10;

type Parameter = (&'static str, String);

fn hash(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

/// Ties the issuer's answer to the browser that asked.
fn state_of(verifier: &str) -> String {
    hash(&format!("state {verifier}"))
}

/// The URL of an endpoint, and the parameters that both endpoints get.
fn endpoint(
    url: &Option<String>,
    settings: &OauthBearerSettings,
    request: &BrowserRequest,
) -> Result<(Url, [Parameter; 2]), PageError> {
    let configured = url.as_deref().and_then(|url| Url::parse(url).ok()).zip(settings.console_client_id.clone());
    let (url, client_id) = configured.ok_or_else(|| PageError::new(404, "Single sign-on is not configured."))?;
    Ok((url, [("client_id", client_id), ("redirect_uri", format!("{}{ROOT}/oauth", request.origin()))]))
}

#[derive(Template)]
#[template(path = "continue.html")]
struct Continue<'a> {
    link: &'a str,
}

/// A page with a link: the content security policy does not let a form lead to another site.
pub(super) fn start(settings: &OauthBearerSettings, request: &BrowserRequest) -> Result<HttpResponse, PageError> {
    let (mut url, client) = endpoint(&settings.console_authorization_url, settings, request)?;
    if !settings.scopes.is_empty() && !url.query_pairs().any(|(name, _)| name == "scope") {
        url.query_pairs_mut().append_pair("scope", &settings.scopes.join(" "));
    }
    let verifier = random_secret();
    let own = [
        ("response_type", "code"),
        ("state", &state_of(&verifier)),
        ("code_challenge", &hash(&verifier)),
        ("code_challenge_method", "S256"),
    ];
    url.query_pairs_mut().extend_pairs(client).extend_pairs(own);
    Ok(request.with_cookie(
        Frame::default().page(200, &View::new("Log in", &Continue { link: url.as_str() })).into(),
        COOKIE,
        &verifier,
        ROOT,
    ))
}

/// Exchanges the code in the request for an access token.
pub(super) async fn fetch_token(settings: &OauthBearerSettings, request: &BrowserRequest) -> Result<String, PageError> {
    let (url, client) = endpoint(&settings.console_token_url, settings, request)?;
    let (verifier, code) = (request.cookie(COOKIE), request.page.field("code"));
    if verifier.is_empty() || request.page.field("state") != state_of(verifier) {
        return Err(PageError::new(401, "This login was not started in this browser. Try again."));
    }
    let refusal = |error: &str| PageError::new(401, format!("The issuer refuses the login: {error}"));
    if code.is_empty() {
        return Err(refusal(request.page.field("error")));
    }
    let own = [("grant_type", "authorization_code"), ("code", code), ("code_verifier", verifier)];
    let form: Vec<_> = client.iter().map(|(name, value)| (*name, value.as_str())).chain(own).collect();
    let unreachable = |error: reqwest::Error| {
        PageError::unavailable(format!("The issuer cannot be reached: {}", error.without_url()))
    };
    let http = issuer_client(&url, settings.ca_file.as_deref()).map_err(PageError::unavailable)?;
    let (mut response, mut body) = (http.post(url).form(&form).send().await.map_err(unreachable)?, Vec::new());
    while body.len() < MAX_RESPONSE_BYTES
        && let Some(chunk) = response.chunk().await.map_err(unreachable)?
    {
        body.extend(chunk);
    }
    let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    answer["access_token"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| refusal(answer["error"].as_str().unwrap_or("it sent no token")))
}
