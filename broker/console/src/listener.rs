//! Serves the console on the broker's HTTP listener for operations, and logs users in: with a password, by single
//! sign-on (OAuth), or with a one-time link. Failed logins are rate-limited.
//!
//! The console must not be an easier way in than the Kafka listeners, so their settings decide which logins it offers.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use askama::Template;
use futures_util::future::BoxFuture;
use hyper::Request;
use hyper::body::Incoming;
use lockgate_auth::credentials::HttpCredentials;
use lockgate_auth::{Principal, Session};
use lockgate_config::{ClientCertificates, Config, ListenerSettings, SaslMechanism};
use lockgate_services::Services;
use parking_lot::Mutex;

use super::destination::Destination;
use super::guard::{BrowserGuard, BrowserRequest, HttpResponse, LINK_MAKER_FIELD};
use super::login::Login;
use super::site::{Address, Site, client_address};
use super::view::View;
use super::{Console, PageError, ROOT, cluster_name, link, login, oauth, pages};

// The limits of failed logins within `FAILURE_WINDOW`.
const MAX_FAILURES_PER_NAME_AND_ADDRESS: usize = 5;
const MAX_FAILURES_PER_ADDRESS: usize = 30;
const MAX_FAILURES: usize = 1_000;
const FAILURE_WINDOW: Duration = Duration::from_secs(60);
/// How much of a name is kept to count its failures.
const KEPT_NAME_CHARS: usize = 64;

const NEEDS_CERTIFICATE: &str = "This broker needs a client certificate besides a token. Use `lockgate console`.";
const UNKNOWN_SESSION: &str = "This broker does not know your session: it has ended, or it is at another broker.";

/// Whether a console login is as strong as a login at this Kafka listener. It is weaker if the listener requires a
/// client certificate, but the setting `console.login_without_certificate` accepts that.
fn is_console_login_as_strong(config: &Config, listener: &ListenerSettings) -> bool {
    config.console.login_without_certificate || listener.client_certificates != ClientCertificates::Required
}

/// Whether people may log in with a password. They may not if clients can only use tokens, tickets or certificates.
/// If no listener uses SASL at all, the console still accepts passwords.
fn takes_passwords(config: &Config) -> bool {
    let any_listener_has_sasl = config.listeners.iter().any(|listener| listener.protocol.sasl());
    let mut comparable_listeners =
        config.listeners.iter().filter(|listener| is_console_login_as_strong(config, listener));
    if !any_listener_has_sasl {
        return comparable_listeners.next().is_some();
    }

    comparable_listeners.any(|listener| {
        listener.protocol.sasl() && listener.mechanisms.iter().any(|mechanism| mechanism.has_password())
    })
}

/// Whether people may log in by single sign-on. They may if clients can log in with a token.
fn takes_tokens(config: &Config) -> bool {
    config.listener_sections().any(|(_, listener)| {
        is_console_login_as_strong(config, &listener) && listener.offers(SaslMechanism::OauthBearer)
    })
}

/// Issues the one-time login link for `lockgate console --link`.
pub(super) fn login_link(console: &Console, services: &Services, principal: &Principal) -> Result<String, PageError> {
    let Some(listener) = console.listener.get() else {
        return Err(PageError::invalid(
            "The broker does not serve the console itself (`http.console`); leave out --link.",
        ));
    };
    if principal.proof().is_none() {
        return Err(PageError::invalid("Anonymous clients get no login link; leave out --link."));
    }
    login::check(services, principal)?;

    let path = listener.guard.login_path(Login::without_renewal(principal.clone()));
    let link = format!("{}{path}", listener.url);

    // A proxy may lead the browser to another broker, which then has to know where the link's secret is.
    let is_behind_proxy = services.config.console.public_url.is_some();
    Ok(if is_behind_proxy { format!("{link}&{LINK_MAKER_FIELD}={}", services.cluster.membership.id()) } else { link })
}

pub struct ConsoleListener {
    /// The console's URL, without a slash at its end.
    pub url: String,
    pub(super) guard: BrowserGuard<Login>,
    failed_or_pending_attempts: Mutex<VecDeque<LoginAttempt>>,
}

#[derive(Clone, Copy)]
enum LoginMethod {
    Password,
    SingleSignOn,
}

#[derive(Clone, Debug, PartialEq)]
struct LoginAttempt {
    at: Instant,
    host: IpAddr,
    name: String,
}

impl ConsoleListener {
    /// `address` and `hosts` are the broker's own.
    pub fn new(services: &Services, address: &str, hosts: Vec<String>) -> Self {
        let tls = services.config.http.tls;
        let (url, site) = match services.config.console.public_url() {
            Some(url) => {
                let Address { origin, root, .. } = Address::of(&url);
                (origin + &root, Site::Public(url))
            }
            None => (format!("{}://{address}{ROOT}", if tls { "https" } else { "http" }), Site::Own { tls, hosts }),
        };
        Self {
            url,
            guard: BrowserGuard::new(site, cluster_name(services)),
            failed_or_pending_attempts: Mutex::default(),
        }
    }

    pub fn respond<'a>(
        &'a self,
        console: &'a Arc<Console>,
        services: &'a Arc<Services>,
        request: Request<Incoming>,
        host: IpAddr,
    ) -> BoxFuture<'a, HttpResponse> {
        Box::pin(self.guard.serve(request, move |request, login| self.route(console, services, request, login, host)))
    }

    async fn route(
        &self,
        console: &Arc<Console>,
        services: &Arc<Services>,
        request: BrowserRequest,
        login: Option<Login>,
        socket_host: IpAddr,
    ) -> Result<HttpResponse, PageError> {
        let host = client_address(socket_host, &request.headers, &services.config.console.trusted_proxies)?;
        let anonymous_session = Session { principal: Principal::anonymous(), host, listener: "console".into() };
        let is_session_unknown = login.is_none() && request.has_session_cookie();
        // A known session has no user either, once its login has ended.
        let user = match login {
            Some(login) => login.principal(services.clone(), anonymous_session.clone()).await?,
            None => None,
        };

        let is_post = request.page.is_post;
        match request.page.path.as_str() {
            // Only links that name the broker with their secret arrive here. The guard redeems the others.
            "link" if is_post => {
                let login = link::redeem(console, services, &request.page, &anonymous_session).await?;
                Ok(self.guard.log_in(&request, login, &Destination::default()))
            }
            "login" if is_post => {
                let next = Destination::parse(request.page.field("next"));
                Ok(self.finish_login(services, &request, &anonymous_session, LoginMethod::Password, &next).await)
            }
            "oauth-start" if is_post => oauth::start(&services.config.single_sign_on(), &request),
            "oauth" if is_post => {
                let next = oauth::started(&request).destination;
                Ok(self.finish_login(services, &request, &anonymous_session, LoginMethod::SingleSignOn, &next).await)
            }
            // The request from the issuer's site has no cookies, so a page of the console repeats it.
            "oauth" => Ok(request.repost()),
            _ => {
                let Some(principal) = user else {
                    let problem = is_session_unknown.then(|| UNKNOWN_SESSION.to_owned());
                    let next = Destination::of(&request.page);
                    return Ok(login_page(services, &request, &next, 401, problem));
                };
                let session = Arc::new(Session { principal, ..anonymous_session });
                Ok(request.response(pages::respond(console, services, session, request.page.clone()).await))
            }
        }
    }

    /// Starts a session and redirects to `next`, or shows the login form again with the error.
    async fn finish_login(
        &self,
        services: &Services,
        request: &BrowserRequest,
        anonymous_session: &Session,
        method: LoginMethod,
        next: &Destination,
    ) -> HttpResponse {
        let verified_login = self.log_in(services, request, anonymous_session, method).await;
        match verified_login {
            Ok(login) => {
                let redirect = self.guard.log_in(request, login, next);
                // The cookie of a single sign-on has served its purpose.
                request.without_cookie(redirect, oauth::COOKIE, request.root().as_str())
            }
            Err(PageError { status, message }) => {
                let problem = if message.is_empty() { None } else { Some(message) };
                login_page(services, request, next, status, problem)
            }
        }
    }

    /// Verifies the credentials in the request, within the limits of failed logins.
    async fn log_in(
        &self,
        services: &Services,
        request: &BrowserRequest,
        anonymous_session: &Session,
        method: LoginMethod,
    ) -> Result<Login, PageError> {
        let name = request.page.field("user");
        let attempt = self.admit(anonymous_session.host, name)?;

        let login = match method {
            LoginMethod::Password => password_login(services, request, anonymous_session).await?,
            LoginMethod::SingleSignOn => single_sign_on_login(services, request, anonymous_session).await?,
        };

        // The attempt has succeeded, so it no longer counts towards the limits.
        self.failed_or_pending_attempts.lock().retain(|other| *other != attempt);
        Ok(login)
    }

    /// Admits an attempt to log in. It counts before its result is known, so that parallel attempts are limited too.
    fn admit(&self, host: IpAddr, name: &str) -> Result<LoginAttempt, PageError> {
        let attempt = LoginAttempt { at: Instant::now(), host, name: name.chars().take(KEPT_NAME_CHARS).collect() };
        let mut failed_or_pending_attempts = self.failed_or_pending_attempts.lock();
        failed_or_pending_attempts.retain(|other| other.at.elapsed() < FAILURE_WINDOW);

        let attempts_from_host = failed_or_pending_attempts.iter().filter(|other| other.host == host).count();
        let attempts_with_name =
            failed_or_pending_attempts.iter().filter(|other| other.host == host && other.name == attempt.name).count();
        if attempts_with_name >= MAX_FAILURES_PER_NAME_AND_ADDRESS
            || attempts_from_host >= MAX_FAILURES_PER_ADDRESS
            || failed_or_pending_attempts.len() >= MAX_FAILURES
        {
            return Err(PageError::new(429, "Too many logins have failed. Try again in a minute."));
        }

        failed_or_pending_attempts.push_back(attempt.clone());
        Ok(attempt)
    }
}

/// Exchanges the issuer's authorization code for tokens, and verifies the access token.
async fn single_sign_on_login(
    services: &Services,
    request: &BrowserRequest,
    anonymous_session: &Session,
) -> Result<Login, PageError> {
    if !takes_tokens(&services.config) {
        return Err(PageError::new(401, NEEDS_CERTIFICATE));
    }

    let tokens = oauth::redeem_code(&services.config.single_sign_on(), request).await?;
    let credentials = HttpCredentials::Token(tokens.access);
    let Some((principal, _)) =
        credentials.verify(&services.clients.authenticator, services.audit(), anonymous_session).await
    else {
        return Err(PageError::new(401, "The broker refuses the issuer's token. Its audit log says why."));
    };
    Ok(Login::new(principal, tokens.refresh))
}

async fn password_login(
    services: &Services,
    request: &BrowserRequest,
    anonymous_session: &Session,
) -> Result<Login, PageError> {
    if !takes_passwords(&services.config) {
        return Err(PageError::new(401, "This broker does not accept passwords."));
    }

    let user = request.page.field("user").to_owned();
    let password = request.page.field("password").to_owned();
    let credentials = HttpCredentials::Password { user, password };
    let Some((principal, _)) =
        credentials.verify(&services.clients.authenticator, services.audit(), anonymous_session).await
    else {
        return Err(PageError::new(401, "The name or the password is wrong."));
    };

    let session = Session { principal, ..anonymous_session.clone() };
    services.clients.registry.note_http_login(&session, "console");
    Ok(Login::without_renewal(session.principal))
}

#[derive(Template)]
#[template(path = "login.html")]
struct LoginForm<'a> {
    takes_passwords: bool,
    offers_single_sign_on: bool,
    next: &'a str,
    has_several_brokers: bool,
}

fn login_page(
    services: &Services,
    request: &BrowserRequest,
    next: &Destination,
    status: u16,
    problem: Option<String>,
) -> HttpResponse {
    let form = LoginForm {
        takes_passwords: takes_passwords(&services.config),
        offers_single_sign_on: services.config.single_sign_on().console_client_id.is_some()
            && takes_tokens(&services.config),
        next: next.as_str(),
        has_several_brokers: services.cluster.membership.ids().len() > 1,
    };
    request.show(status, &View::new("Log in", &form).problem(problem))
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

    #[test]
    fn listener_that_requires_certificates_switches_on_no_login_unless_a_setting_says_so() {
        for protocol in [lockgate_config::SecurityProtocol::SaslSsl, lockgate_config::SecurityProtocol::Ssl] {
            let mut config = Config::default();
            let mechanisms = vec![ScramSha512, OauthBearer];
            let client_certificates = ClientCertificates::Required;
            config.listeners =
                vec![ListenerSettings { protocol, mechanisms, client_certificates, ..Default::default() }];
            assert!(!takes_passwords(&config) && !takes_tokens(&config));
            config.console.login_without_certificate = true;
            assert!(takes_passwords(&config) && takes_tokens(&config) == protocol.sasl());
        }
    }
}
