//! The console on the operations listener: its logins.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use askama::Template;
use hyper::Request;
use hyper::body::Incoming;
use lockgate_auth::credentials::HttpCredentials;
use lockgate_auth::{Principal, Session};
use lockgate_config::Config;
use lockgate_service::Services;
use parking_lot::Mutex;

use super::guard::{BrowserGuard, BrowserRequest, HttpResponse, repost};
use super::view::{Frame, View};
use super::{Console, PageError, ROOT, login, oauth, pages};

/// Failed logins within [`FAILURE_WINDOW`]: for one name from one address, from one address, and of all.
const MAX_FAILURES: [usize; 3] = [5, 30, 1_000];
const FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// If clients can only use tokens or tickets, so can people.
fn takes_passwords(config: &Config) -> bool {
    let mut mechanisms = config
        .listeners
        .iter()
        .filter(|listener| listener.protocol.sasl())
        .flat_map(|listener| &listener.mechanisms)
        .peekable();
    mechanisms.peek().is_none() || mechanisms.any(|mechanism| mechanism.has_password())
}

pub(super) fn login_link(console: &Console, services: &Services, principal: &Principal) -> Result<String, PageError> {
    let off = || PageError::invalid("The broker does not serve the console itself (`http.console`); leave out --link.");
    let listener = console.listener.get().ok_or_else(off)?;
    if principal.proof().is_none() {
        return Err(PageError::invalid("Anonymous clients get no login link; leave out --link."));
    }
    login::check(services, principal)?;
    Ok(format!("{}{}", listener.origin, listener.guard.login_path(principal.clone())))
}

pub struct ConsoleListener {
    pub origin: String,
    guard: BrowserGuard<Principal>,
    /// Logins that have failed or are being checked, oldest first.
    attempts: Mutex<VecDeque<(Instant, IpAddr, String)>>,
}

impl ConsoleListener {
    pub fn new(tls: bool, address: &str, hosts: Vec<String>) -> Self {
        Self {
            origin: format!("{}://{address}", if tls { "https" } else { "http" }),
            guard: BrowserGuard::new(tls, hosts),
            attempts: Mutex::default(),
        }
    }

    pub async fn respond(
        &self,
        console: &Arc<Console>,
        services: &Services,
        request: Request<Incoming>,
        host: IpAddr,
    ) -> HttpResponse {
        let peer = Session { principal: Principal::anonymous(), host, listener: "console".into() };
        let pages = |request: BrowserRequest, user: Option<Principal>| async move {
            let user = user.filter(|user| login::check(services, user).is_ok());
            match (request.page.is_post, request.page.path.as_str(), user) {
                (true, "oauth-start", _) => oauth::start(&services.config.single_sign_on(), &request),
                // The request from the issuer's site has no cookies.
                (false, "oauth", _) => Ok(repost(&request.page).into()),
                (true, "login" | "oauth", _) => Ok(match self.log_in(services, &request, &peer).await {
                    Ok(user) => request.with_cookie(self.guard.log_in(&request, user), oauth::COOKIE, "", ROOT),
                    Err(error) => login_page(&services.config, &error),
                }),
                (_, _, Some(principal)) => {
                    let session = Arc::new(Session { principal, ..peer });
                    Ok(request.response(pages::respond(console, services, session, request.page.clone()).await))
                }
                (_, _, None) => Ok(login_page(&services.config, &PageError::new(401, ""))),
            }
        };
        self.guard.serve(request, pages).await
    }

    async fn log_in(
        &self,
        services: &Services,
        request: &BrowserRequest,
        peer: &Session,
    ) -> Result<Principal, PageError> {
        let name = request.page.field("user");
        let attempt = self.admit(peer.host, name)?;
        let (credentials, refusal) = match request.page.path.as_str() {
            "oauth" => {
                let token = oauth::fetch_token(&services.config.single_sign_on(), request).await?;
                (HttpCredentials::Token(token), "The broker refuses the issuer's token. Its audit log says why.")
            }
            _ if takes_passwords(&services.config) => {
                let password = request.page.field("password").to_owned();
                (HttpCredentials::Password { user: name.to_owned(), password }, "The name or the password is wrong.")
            }
            _ => return Err(PageError::new(401, "This broker does not accept passwords.")),
        };
        let verified =
            credentials.verify(&services.clients.authenticator, services.clients.authorizer.audit(), peer).await;
        let (principal, _) = verified.ok_or_else(|| PageError::new(401, refusal))?;
        self.attempts.lock().retain(|other| *other != attempt);
        Ok(principal)
    }

    /// An attempt counts before its result is known, so that parallel ones are limited too.
    fn admit(&self, host: IpAddr, name: &str) -> Result<(Instant, IpAddr, String), PageError> {
        let attempt = (Instant::now(), host, name.chars().take(64).collect::<String>());
        let mut attempts = self.attempts.lock();
        attempts.retain(|(at, ..)| at.elapsed() < FAILURE_WINDOW);
        let of_host = attempts.iter().filter(|other| other.1 == host);
        let counts = [of_host.clone().filter(|other| other.2 == attempt.2).count(), of_host.count(), attempts.len()];
        if counts.into_iter().zip(MAX_FAILURES).any(|(count, limit)| count >= limit) {
            return Err(PageError::new(429, "Too many logins have failed. Try again in a minute."));
        }
        attempts.push_back(attempt.clone());
        Ok(attempt)
    }
}

#[derive(Template)]
#[template(path = "login.html")]
struct LoginForm {
    passwords: bool,
    oauth: bool,
}

fn login_page(config: &Config, error: &PageError) -> HttpResponse {
    let oauth = config.single_sign_on().console_client_id.is_some();
    let view = View::new("Log in", &LoginForm { passwords: takes_passwords(config), oauth });
    let problem = Some(error.message.clone()).filter(|message| !message.is_empty());
    Frame::default().page(error.status, &view.problem(problem)).into()
}

#[cfg(test)]
mod tests {
    use lockgate_config::SaslMechanism::{Gssapi, OauthBearer, ScramSha512};

    use super::*;

    #[test]
    fn kerberos_and_tokens_do_not_switch_on_passwords() {
        let mut config = Config::default();
        for (mechanisms, expected) in
            [(vec![Gssapi], false), (vec![Gssapi, OauthBearer], false), (vec![Gssapi, ScramSha512], true)]
        {
            config.listeners[0].mechanisms = mechanisms;
            assert_eq!(takes_passwords(&config), expected);
        }
    }
}
