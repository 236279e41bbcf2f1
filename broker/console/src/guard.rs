//! Protects the pages, at the broker and in `lockgate console`: checks of `Host` and `Origin`, session
//! cookies, login links, and the headers that keep users' text from becoming code.
//!
//! A login link and a session are each a random secret that stands for a user. Opening a link uses up its secret, and
//! starts a session, whose secret is in a cookie. That cookie is valid only below the session's own URL path.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use askama::Template;
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_DISPOSITION, COOKIE, HeaderValue, LOCATION, ORIGIN, SET_COOKIE};
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
pub use lockgate_monitoring::http::HttpResponse;
use lockgate_monitoring::http::response_of_type;
use parking_lot::Mutex;
use subtle::ConstantTimeEq;

use super::destination::Destination;
use super::session_path::{self, SessionPath};
use super::site::{Address, Site};
use super::view::{Frame, View};
use super::{MAX_FORM_BYTES, PageError, PageRequest, PageResponse, ROOT, assets};

const SESSION_LIFETIME: Duration = Duration::from_secs(8 * 3_600);
const LINK_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of sessions, and of unused links. The oldest ones end first.
const MAX_SECRETS: usize = 1_000;
const MAX_SECRETS_PER_USER: usize = 20;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

const SESSION_COOKIE: &str = "session";
/// The query field of a login link that names the broker which created the link and keeps its secret. The guard does
/// not redeem a link with this field itself, since another broker may have to be asked; see `link.rs`.
pub(super) const LINK_MAKER_FIELD: &str = "broker";

const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, forms would send no origin.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
    // Connections are not reused, because the operations listener closes old ones even during a request.
    ("connection", "close"),
];

pub(super) fn random_secret() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// Random secrets, each of which stands for a user until its lifetime ends.
struct Secrets<U> {
    lifetime: Duration,
    entries: Mutex<VecDeque<IssuedSecret<U>>>,
}

struct IssuedSecret<U> {
    secret: String,
    issued: Instant,
    user: U,
}

impl<U: Clone + PartialEq> Secrets<U> {
    fn issue(&self, user: U) -> String {
        let mut entries = self.entries.lock();
        entries.retain(|entry| entry.issued.elapsed() < self.lifetime);

        // A user at the limit loses their own oldest secret. If the whole table is full, the oldest of all goes.
        let indexes_of_user: Vec<_> = (0..entries.len()).filter(|index| entries[*index].user == user).collect();
        if indexes_of_user.len() >= MAX_SECRETS_PER_USER {
            entries.remove(indexes_of_user[0]);
        } else if entries.len() >= MAX_SECRETS {
            entries.pop_front();
        }

        let secret = random_secret();
        entries.push_back(IssuedSecret { secret: secret.clone(), issued: Instant::now(), user });
        secret
    }

    /// The index of a secret that has not expired. Secrets are compared in constant time.
    fn position(&self, entries: &VecDeque<IssuedSecret<U>>, secret: &str) -> Option<usize> {
        entries.iter().position(|entry| {
            let matches = bool::from(entry.secret.as_bytes().ct_eq(secret.as_bytes()));
            matches && entry.issued.elapsed() < self.lifetime
        })
    }

    fn get(&self, secret: &str) -> Option<U> {
        let entries = self.entries.lock();
        self.position(&entries, secret).map(|index| entries[index].user.clone())
    }

    fn revoke(&self, secret: &str) {
        self.take(secret);
    }

    /// Removes a valid secret, and returns its user.
    fn take(&self, secret: &str) -> Option<U> {
        let mut entries = self.entries.lock();
        let index = self.position(&entries, secret)?;
        entries.remove(index).map(|entry| entry.user)
    }
}

enum CookieChange<'a> {
    Set(&'a str),
    Remove,
}

/// A request from one of the console's own addresses.
pub struct BrowserRequest {
    pub page: PageRequest,
    pub(super) address: Address,
    cluster: Arc<str>,
    pub(super) headers: HeaderMap,
}

impl BrowserRequest {
    /// The name of a cookie includes the port, because all ports of a host share their cookies.
    fn cookie_name(&self, purpose: &str) -> String {
        let prefix = if self.address.is_secure { "__Secure-" } else { "" };
        format!("{prefix}lockgate-{purpose}-{}", self.address.port)
    }

    /// The value of a cookie, which is empty if the request has none.
    pub(super) fn cookie(&self, purpose: &str) -> &str {
        let name = self.cookie_name(purpose);
        let mut cookies = self
            .headers
            .get_all(COOKIE)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(';'));
        cookies.find_map(|cookie| cookie.trim().strip_prefix(&name)?.strip_prefix('=')).unwrap_or_default()
    }

    pub(super) fn has_session_cookie(&self) -> bool {
        !self.cookie(SESSION_COOKIE).is_empty()
    }

    /// The URL path that is derived from the session's secret, or the console's root if there is no session cookie.
    fn session_path(&self) -> SessionPath {
        SessionPath::of(&self.address.root, self.cookie(SESSION_COOKIE))
    }

    /// The console's root path, below which the paths of all sessions are.
    pub(super) fn root(&self) -> SessionPath {
        SessionPath::root(&self.address.root)
    }

    /// The response with a page whose links stay in this request's session.
    pub fn response(&self, page: PageResponse) -> HttpResponse {
        self.session_path().apply(page).into()
    }

    /// Renders one of the login's pages, which have no user yet.
    pub(super) fn show(&self, status: u16, view: &View) -> HttpResponse {
        self.response(Frame { cluster: &self.cluster, ..Frame::default() }.page(status, view))
    }

    /// A page that repeats this request as a POST.
    pub(super) fn repost(&self) -> HttpResponse {
        self.show(200, &View::new("Log in", &Repost { request: &self.page }))
    }

    pub(super) fn without_cookie(&self, response: HttpResponse, purpose: &str, path: &str) -> HttpResponse {
        self.append_cookie(response, purpose, CookieChange::Remove, path)
    }

    pub(super) fn with_cookie(&self, response: HttpResponse, purpose: &str, value: &str, path: &str) -> HttpResponse {
        self.append_cookie(response, purpose, CookieChange::Set(value), path)
    }

    fn append_cookie(
        &self,
        mut response: HttpResponse,
        purpose: &str,
        change: CookieChange<'_>,
        path: &str,
    ) -> HttpResponse {
        let secure = if self.address.is_secure { "; Secure" } else { "" };
        let (value, expiry) = match change {
            CookieChange::Set(value) => (value, ""),
            CookieChange::Remove => ("", "; Max-Age=0"),
        };
        let cookie =
            format!("{}={value}; Path={path}{secure}; HttpOnly; SameSite=Strict{expiry}", self.cookie_name(purpose));
        response.headers_mut().append(SET_COOKIE, HeaderValue::try_from(cookie).expect("names and secrets are ASCII"));
        response
    }
}

/// Checks each request of a browser, and keeps the sessions and unused login links. `U` identifies a user.
pub struct BrowserGuard<U> {
    site: Site,
    cluster: Arc<str>,
    sessions: Secrets<U>,
    links: Secrets<U>,
}

impl<U: Clone + PartialEq> BrowserGuard<U> {
    pub fn new(site: Site, cluster: impl Into<Arc<str>>) -> Self {
        let secrets = |lifetime| Secrets { lifetime, entries: Mutex::default() };
        Self { site, cluster: cluster.into(), sessions: secrets(SESSION_LIFETIME), links: secrets(LINK_LIFETIME) }
    }

    /// Issues a link that logs the user in once. Returns its path and query, to be appended to the console's URL.
    pub fn login_path(&self, user: U) -> String {
        format!("/link?secret={}", self.links.issue(user))
    }

    /// Uses up a login link, and returns its user. `None` if the link is unknown or has expired.
    pub(super) fn take_link(&self, secret: &str) -> Option<U> {
        self.links.take(secret)
    }

    /// Starts a session. The response sets its cookie, and redirects to the destination.
    pub(super) fn log_in(&self, request: &BrowserRequest, user: U, destination: &Destination) -> HttpResponse {
        // A new login ends the browser's previous session.
        self.sessions.revoke(request.cookie(SESSION_COOKIE));
        let secret = self.sessions.issue(user);

        let path = SessionPath::of(&request.address.root, &secret);
        let location = match destination.as_str() {
            "" => path.as_str().to_owned(),
            page => format!("{}/{page}", path.as_str()),
        };
        request.with_cookie(PageResponse::Redirect(location).into(), SESSION_COOKIE, &secret, path.as_str())
    }

    /// Ends the session, and redirects to the session's own path. There the page's JavaScript learns that it has ended.
    fn log_out(&self, request: &BrowserRequest) -> HttpResponse {
        self.sessions.revoke(request.cookie(SESSION_COOKIE));
        let overview = request.response(PageResponse::Redirect(ROOT.to_owned()));
        request.without_cookie(overview, SESSION_COOKIE, request.session_path().as_str())
    }

    /// Checks a request, and serves assets, login links and logouts itself. All other requests go to `pages`, with
    /// the user if one is logged in.
    pub async fn serve<F>(
        &self,
        request: Request<Incoming>,
        pages: impl FnOnce(BrowserRequest, Option<U>) -> F,
    ) -> HttpResponse
    where
        F: Future<Output = Result<HttpResponse, PageError>>,
    {
        let (head, body) = request.into_parts();
        let address = match self.site.address(&head.headers) {
            Ok(address) => address,
            // Another site could read this page, so it does not name the cluster.
            Err(error) => return Frame::default().error(&error).into(),
        };

        let path = session_path::page_of(&address.root, head.uri.path()).to_owned();
        let page = PageRequest { is_post: head.method == Method::POST, path, fields: Default::default() };
        let mut request = BrowserRequest { page, address, cluster: self.cluster.clone(), headers: head.headers };
        let session_path = request.session_path();

        let answer = match read_form(&request, head.method, head.uri, body).await {
            Ok(form) => {
                request.page.fields = url::form_urlencoded::parse(&form).into_owned().collect();
                self.route(request, pages).await
            }
            Err(error) => Err(error),
        };

        let frame = Frame { cluster: &self.cluster, ..Frame::default() };
        answer.unwrap_or_else(|error| session_path.apply(frame.error(&error)).into())
    }

    async fn route<F>(
        &self,
        request: BrowserRequest,
        pages: impl FnOnce(BrowserRequest, Option<U>) -> F,
    ) -> Result<HttpResponse, PageError>
    where
        F: Future<Output = Result<HttpResponse, PageError>>,
    {
        if let Some(assets::Asset { media_type, content }) = assets::find(&request.page.path) {
            return Ok(response(200, media_type, content));
        }

        let is_post = request.page.is_post;
        match request.page.path.as_str() {
            // A GET only returns a page that repeats it as a POST, so that a link preview does not use up the link.
            "link" if !is_post => Ok(request.repost()),
            // A link that names the broker with its secret is left to `pages`.
            "link" if request.page.field(LINK_MAKER_FIELD).is_empty() => {
                let user = self.take_link(request.page.field("secret")).ok_or_else(invalid_link)?;
                Ok(self.log_in(&request, user, &Destination::default()))
            }
            "logout" if is_post => Ok(self.log_out(&request)),
            _ => {
                let user = self.sessions.get(request.cookie(SESSION_COOKIE));
                pages(request, user).await
            }
        }
    }
}

pub(super) fn invalid_link() -> PageError {
    PageError::new(
        403,
        "This link was used already, is older than ten minutes, or its login has ended. lockgate console prints a new one.",
    )
}

/// The query, or the body of a POST from the console's own origin.
async fn read_form(request: &BrowserRequest, method: Method, uri: Uri, body: Incoming) -> Result<Bytes, PageError> {
    match method {
        Method::GET | Method::HEAD => Ok(Bytes::from(uri.query().unwrap_or_default().to_owned())),
        Method::POST if request.headers.get(ORIGIN).is_some_and(|origin| *origin == request.address.origin) => {
            match tokio::time::timeout(FORM_TIMEOUT, Limited::new(body, MAX_FORM_BYTES).collect()).await {
                Ok(Ok(body)) => Ok(body.to_bytes()),
                Ok(Err(_)) | Err(_) => Err(PageError::new(413, "The form is too large or incomplete.")),
            }
        }
        Method::POST => Err(PageError::new(
            403,
            "The form does not come from the console. Behind a reverse proxy, set console.public_url.",
        )),
        _ => Err(PageError::new(405, "The console accepts only GET and POST.")),
    }
}

#[derive(Template)]
#[template(path = "repost.html")]
struct Repost<'a> {
    request: &'a PageRequest,
}

fn response(status: u16, media_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = response_of_type(status, media_type, body);
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

impl From<PageResponse> for HttpResponse {
    fn from(page: PageResponse) -> Self {
        match page {
            PageResponse::Html { status, body } => response(status, "text/html; charset=utf-8", body),
            PageResponse::Redirect(location) => {
                let location = HeaderValue::try_from(location).unwrap_or(HeaderValue::from_static(ROOT));
                let mut response = response(303, "text/plain", "");
                response.headers_mut().insert(LOCATION, location);
                response
            }
            PageResponse::File { name, base64 } => {
                let mut response =
                    response(200, "application/octet-stream", BASE64_STANDARD.decode(base64).unwrap_or_default());
                let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter), "_");
                let disposition =
                    HeaderValue::try_from(format!("attachment; filename=\"{name}\"")).expect("the name is ASCII");

                response.headers_mut().insert(CONTENT_DISPOSITION, disposition);
                response
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_end_with_their_lifetime_and_are_then_forgotten() {
        for (lifetime, user, kept) in [(SESSION_LIFETIME, Some("alice"), 2), (Duration::ZERO, None, 1)] {
            let secrets = Secrets { lifetime, entries: Mutex::default() };
            assert_eq!(secrets.get(&secrets.issue("alice")), user);
            secrets.issue("bob");
            assert_eq!(secrets.entries.lock().len(), kept);
        }
    }
}
