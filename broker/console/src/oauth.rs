//! Login at the token issuer, by authorization code with PKCE (RFC 7636).
//!
//! 1. [`start`] puts a random secret, the *verifier*, into a cookie, and sends the browser to the issuer with its hash.
//!    The broker stores nothing yet.
//! 2. The issuer sends the browser back with a code. [`redeem_code`] exchanges code and verifier for tokens.
//! 3. [`refresh`] renews an expired access token. The refresh token stays in the broker, and never reaches the browser.

use askama::Template;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use lockgate_auth::token::issuer_client;
use lockgate_config::OauthBearerSettings;
use serde_json::Value;
use sha2::{Digest, Sha256};
use url::Url;

use super::PageError;
use super::destination::Destination;
use super::guard::{BrowserRequest, HttpResponse, random_secret};
use super::view::View;

pub(super) const COOKIE: &str = "verifier";
const MAX_RESPONSE_BYTES: usize = 256 << 10;

pub(super) struct Tokens {
    pub(super) access: String,
    pub(super) refresh: Option<String>,
}

fn hash(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

/// The parameter `state` for a verifier. It ties the issuer's answer to the browser that asked.
fn state_of(verifier: &str) -> String {
    hash(&format!("state {verifier}"))
}

struct Endpoint {
    url: Url,
    client_id: String,
}

fn endpoint(url: &Option<String>, settings: &OauthBearerSettings) -> Result<Endpoint, PageError> {
    if let Some(url) = url
        && let Ok(url) = Url::parse(url)
        && let Some(client_id) = &settings.console_client_id
    {
        return Ok(Endpoint { url, client_id: client_id.clone() });
    }
    Err(PageError::new(404, "Single sign-on is not configured."))
}

fn redirect_uri(request: &BrowserRequest) -> String {
    format!("{}{}/oauth", request.address.origin, request.address.root)
}

/// The content of the cookie that [`start`] sets.
pub(super) struct StartedLogin<'a> {
    /// Empty if the browser has sent no cookie.
    verifier: &'a str,
    /// The page from which the login was started.
    pub(super) destination: Destination,
}

pub(super) fn started(request: &BrowserRequest) -> StartedLogin<'_> {
    let cookie = request.cookie(COOKIE);
    let (verifier, destination) = cookie.split_once('.').unwrap_or((cookie, ""));
    StartedLogin { verifier, destination: Destination::parse(destination) }
}

#[derive(Template)]
#[template(path = "continue.html")]
struct Continue<'a> {
    link: &'a str,
}

/// Returns a page with a link to the issuer. A redirect would not work, because the content security policy does not
/// let a form lead to another site.
pub(super) fn start(settings: &OauthBearerSettings, request: &BrowserRequest) -> Result<HttpResponse, PageError> {
    let Endpoint { mut url, client_id } = endpoint(&settings.console_authorization_url, settings)?;
    if !settings.scopes.is_empty() && !url.query_pairs().any(|(name, _)| name == "scope") {
        url.query_pairs_mut().append_pair("scope", &settings.scopes.join(" "));
    }

    let verifier = random_secret();
    let parameters = [
        ("client_id", client_id.as_str()),
        ("redirect_uri", &redirect_uri(request)),
        ("response_type", "code"),
        ("state", &state_of(&verifier)),
        ("code_challenge", &hash(&verifier)),
        ("code_challenge_method", "S256"),
    ];
    url.query_pairs_mut().extend_pairs(parameters);

    let page = request.show(200, &View::new("Log in", &Continue { link: url.as_str() }));
    let cookie = format!("{verifier}.{}", Destination::parse(request.page.field("next")).as_str());
    Ok(request.with_cookie(page, COOKIE, &cookie, request.root().as_str()))
}

fn refusal(error: &str) -> PageError {
    PageError::new(401, format!("The issuer refuses the login: {error}"))
}

pub(super) async fn redeem_code(settings: &OauthBearerSettings, request: &BrowserRequest) -> Result<Tokens, PageError> {
    let verifier = started(request).verifier;
    let code = request.page.field("code");
    if verifier.is_empty() || request.page.field("state") != state_of(verifier) {
        return Err(PageError::new(401, "This login was not started in this browser. Try again."));
    }
    if code.is_empty() {
        return Err(refusal(request.page.field("error")));
    }

    let redirect_uri = redirect_uri(request);
    let grant = [
        ("grant_type", "authorization_code"),
        ("code", code),
        ("code_verifier", verifier),
        ("redirect_uri", redirect_uri.as_str()),
    ];
    fetch_tokens(settings, &grant).await
}

/// Exchanges a refresh token for new tokens (RFC 6749, section 6).
pub(super) async fn refresh(settings: &OauthBearerSettings, token: &str) -> Result<Tokens, PageError> {
    fetch_tokens(settings, &[("grant_type", "refresh_token"), ("refresh_token", token)]).await
}

fn issuer_unreachable(error: reqwest::Error) -> PageError {
    PageError::unavailable(format!("The issuer cannot be reached: {}", error.without_url()))
}

/// Asks the issuer for tokens. The error's status is 401 if the issuer refuses, and 503 if another attempt may succeed.
async fn fetch_tokens(settings: &OauthBearerSettings, grant: &[(&str, &str)]) -> Result<Tokens, PageError> {
    let Endpoint { url, client_id } = endpoint(&settings.console_token_url, settings)?;
    let mut form = grant.to_vec();
    form.push(("client_id", client_id.as_str()));

    let http = issuer_client(&url, settings.ca_file.as_deref()).map_err(PageError::unavailable)?;
    let mut response = http.post(url).form(&form).send().await.map_err(issuer_unreachable)?;
    let status = response.status();
    if status.is_server_error() || status == reqwest::StatusCode::TOO_MANY_REQUESTS {
        return Err(PageError::unavailable(format!("The issuer is not available: {status}. Try again.")));
    }

    let mut body = Vec::new();
    while body.len() < MAX_RESPONSE_BYTES
        && let Some(chunk) = response.chunk().await.map_err(issuer_unreachable)?
    {
        body.extend(chunk);
    }

    let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    let Some(access_token) = answer["access_token"].as_str() else {
        return Err(refusal(answer["error"].as_str().unwrap_or("it sent no token")));
    };
    Ok(Tokens { access: access_token.to_owned(), refresh: answer["refresh_token"].as_str().map(str::to_owned) })
}
