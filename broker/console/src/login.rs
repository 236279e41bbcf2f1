//! How long a login is valid: as long as the password, token or certificate that it was made with. A single sign-on
//! gets new tokens.

use std::sync::Arc;

use lockgate_auth::credentials::HttpCredentials;
use lockgate_auth::{Principal, Proof, Session};
use lockgate_services::Services;
use tokio::sync::Mutex;

use super::{PageError, oauth};

/// The user of a session on the operations listener. Logins of the same user are equal.
#[derive(Clone)]
pub(super) struct Login {
    user: Principal,
    /// Set for a single sign-on with a refresh token. It is locked during a refresh, because an issuer may accept a
    /// refresh token only once.
    renewal: Option<Arc<Mutex<Renewal>>>,
}

struct Renewal {
    /// The principal of the newest access token, with its groups.
    principal: Principal,
    /// `None` after the issuer has refused it.
    refresh_token: Option<String>,
}

impl PartialEq for Login {
    fn eq(&self, other: &Self) -> bool {
        self.user == other.user
    }
}

impl Login {
    pub(super) fn new(user: Principal, refresh_token: Option<String>) -> Self {
        let renewal = refresh_token.map(|token| Renewal { principal: user.clone(), refresh_token: Some(token) });
        Self { user, renewal: renewal.map(|renewal| Arc::new(Mutex::new(renewal))) }
    }

    /// A login that ends when its password, token or certificate does.
    pub(super) fn without_renewal(user: Principal) -> Self {
        Self { user, renewal: None }
    }

    pub(super) fn user(&self) -> &Principal {
        &self.user
    }

    /// The user's current principal, or `None` if the login has ended. Fails while the issuer is not available.
    pub(super) async fn principal(
        self,
        services: Arc<Services>,
        anonymous_session: Session,
    ) -> Result<Option<Principal>, PageError> {
        let Some(renewal) = self.renewal else {
            let is_valid = check(&services, &self.user).is_ok();
            return Ok(if is_valid { Some(self.user) } else { None });
        };

        // The task runs to its end, so that a new refresh token is kept even if the browser leaves.
        let renewed = tokio::spawn(async move {
            let mut renewal = renewal.lock().await;
            renewal.principal(&services, &anonymous_session).await
        });
        renewed.await.map_err(PageError::unavailable)?
    }
}

impl Renewal {
    /// The current principal, with a new access token if the last one has expired. `None` if the login has ended.
    async fn principal(
        &mut self,
        services: &Services,
        anonymous_session: &Session,
    ) -> Result<Option<Principal>, PageError> {
        if check(services, &self.principal).is_ok() {
            return Ok(Some(self.principal.clone()));
        }

        // The refresh token is taken out, and put back only if the login goes on.
        let Some(refresh_token) = self.refresh_token.take() else { return Ok(None) };
        let tokens = match oauth::refresh(&services.config.single_sign_on(), &refresh_token).await {
            Ok(tokens) => tokens,
            // The issuer has refused the token.
            Err(error) if error.status == 401 => return Ok(None),
            Err(error) => {
                // The issuer has not refused the token, so the next request tries it again.
                self.refresh_token = Some(refresh_token);
                return Err(error);
            }
        };

        let credentials = HttpCredentials::Token(tokens.access);
        let verified = credentials.verify(&services.clients.authenticator, services.audit(), anonymous_session).await;
        let Some((principal, _)) = verified else { return Ok(None) };
        // The new token must be for the same user.
        if principal != self.principal {
            return Ok(None);
        }

        // If the issuer sends no new refresh token, the old one stays in use.
        let refresh_token = tokens.refresh.unwrap_or(refresh_token);
        *self = Self { principal: principal.clone(), refresh_token: Some(refresh_token) };
        Ok(Some(principal))
    }
}

/// Fails if the principal could not log in again with the same credential.
pub(super) fn check(services: &Services, principal: &Principal) -> Result<(), PageError> {
    let image = services.cluster.catalog.image();
    let reason = match principal.proof() {
        Some(proof) if proof.is_valid(image.users.get(principal.name()), services.clock.now_ms()) => return Ok(()),
        None if *principal == Principal::anonymous() => return Ok(()),
        None => "it was not authenticated by this broker",
        Some(Proof::Password(_)) => "the password was changed, or the user was deleted",
        Some(Proof::Token { .. }) => "the token has expired",
        Some(Proof::Certificate { .. }) => "the certificate has expired or is revoked",
    };
    Err(PageError::new(401, format!("The session of {principal} has ended: {reason}. Run lockgate console again.")))
}
