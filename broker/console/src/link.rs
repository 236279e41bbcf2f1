//! Login links behind a reverse proxy, which may lead the browser to another broker than the one that made the link.
//! Only that broker, the link's *maker*, stores the secret. Other brokers ask it to redeem the link, so a link
//! works once in the whole cluster.

use std::sync::Arc;

use lockgate_auth::sasl::plain::strongest_credential;
use lockgate_auth::{Principal, Proof, Session};
use lockgate_catalog::revocation::CheckedPassword;
use lockgate_catalog::{ScramMechanism, UserCredentials};
use lockgate_extensions::PasswordAge;
use lockgate_services::Services;
use serde::{Deserialize, Serialize};

use super::guard::{LINK_MAKER_FIELD, invalid_link};
use super::login::{self, Login};
use super::queries::{self, Query};
use super::{Console, PageError, PageRequest};

/// The user of a link, as its maker hands it to another broker.
#[derive(Serialize, Deserialize)]
pub(super) struct LinkUser {
    name: String,
    groups: Vec<String>,
    credential: Credential,
}

/// A [`Proof`] without its keys, which must not be in an answer: clients can send queries to brokers, too. A password
/// is recognized by its salts instead, and by its id among the passwords that share a salt.
#[derive(Serialize, Deserialize)]
enum Credential {
    Password {
        salts: Vec<Vec<u8>>,
        /// Without it, the password is that of the strongest mechanism.
        #[serde(default)]
        mechanism: Option<ScramMechanism>,
        #[serde(default)]
        id: Vec<u8>,
    },
    Token {
        ends_ms: i64,
    },
    Certificate {
        ends_ms: i64,
    },
}

fn salts(credentials: &UserCredentials) -> Vec<Vec<u8>> {
    credentials.values().map(|credential| credential.salt.clone()).collect()
}

impl LinkUser {
    fn of(principal: &Principal) -> Option<Self> {
        let credential = match principal.proof()? {
            Proof::Password(password) => Credential::Password {
                salts: salts(&password.credentials),
                mechanism: Some(password.mechanism),
                id: password.stored_id(),
            },
            &Proof::Token { ends_ms } => Credential::Token { ends_ms },
            &Proof::Certificate { ends_ms, .. } => Credential::Certificate { ends_ms },
        };
        let groups = principal.groups().iter().map(ToString::to_string).collect();
        Some(Self { name: principal.name().to_owned(), groups, credential })
    }

    /// `current` is the user's password at this broker. Returns `None` if it is not the one of the link's login.
    fn into_principal(self, current: Option<&Arc<UserCredentials>>) -> Option<Principal> {
        let proof = match self.credential {
            Credential::Password { salts: link_salts, mechanism, id } => {
                let current = current?;
                if salts(current) != link_salts {
                    return None;
                }
                let mechanism = mechanism.or_else(|| Some(strongest_credential(current)?.0))?;
                let credential = current.get(&mechanism)?;
                let age =
                    PasswordAge::ALL.into_iter().find(|age| credential.keys(*age).is_some_and(|keys| keys.id == id))?;
                Proof::Password(CheckedPassword { credentials: current.clone(), mechanism, age })
            }
            Credential::Token { ends_ms } => Proof::Token { ends_ms },
            Credential::Certificate { ends_ms } => Proof::Certificate { ends_ms, is_revoked: None },
        };
        Some(Principal::user(&self.name).with_groups(self.groups).with_proof(proof))
    }
}

/// Uses up a link of this broker. `None` if there is none, or its credential has ended.
pub(super) fn take(console: &Console, services: &Services, secret: &str) -> Option<LinkUser> {
    let login = console.listener.get()?.guard.take_link(secret)?;
    login::check(services, login.user()).ok()?;
    LinkUser::of(login.user())
}

/// Takes the link from the broker that the request names.
pub(super) async fn redeem(
    console: &Console,
    services: &Services,
    request: &PageRequest,
    anonymous_session: &Session,
) -> Result<Login, PageError> {
    let maker = request.number(LINK_MAKER_FIELD)?.ok_or_else(invalid_link)?;
    let query = Query::TakeLink { secret: request.field("secret").to_owned() };
    let answer =
        queries::ask(console, services, &services.access(&Arc::new(anonymous_session.clone())), maker, &query).await;
    // The error is not shown: it can name addresses of brokers, and this user has not logged in.
    let user: Option<LinkUser> = answer.map_err(|_| {
        PageError::unavailable("The broker that made this link does not answer. lockgate console prints a new one.")
    })?;
    let user = user.ok_or_else(invalid_link)?;

    let image = services.cluster.catalog.image();
    let current = image.users.get(user.name.as_str());
    let principal = user.into_principal(current).ok_or_else(invalid_link)?;
    Ok(Login::without_renewal(principal))
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::ScramCredential;

    use super::*;

    fn password(salt: u8) -> Arc<UserCredentials> {
        let credential = ScramCredential {
            iterations: 4096,
            salt: vec![salt],
            stored_key: vec![77, salt],
            server_key: vec![77],
            password_id: Vec::new(),
            previous: None,
        };
        Arc::new([(ScramMechanism::Sha512, credential)].into())
    }

    fn proof(credentials: &Arc<UserCredentials>) -> Proof {
        let mechanism = ScramMechanism::Sha512;
        Proof::Password(CheckedPassword { credentials: credentials.clone(), mechanism, age: PasswordAge::Current })
    }

    #[test]
    fn link_of_a_previous_password_does_not_become_a_session_of_the_current_one() {
        let made = password(1);
        let first = &made[&ScramMechanism::Sha512];
        let second = ScramCredential { stored_key: vec![78], password_id: vec![2], ..first.clone() };
        let previous = first.keys(PasswordAge::Current).map(Box::new);
        let both = Arc::new([(ScramMechanism::Sha512, ScramCredential { previous, ..second.clone() })].into());
        let only_second = Arc::new([(ScramMechanism::Sha512, second)].into());

        let principal = handed_over(proof(&made), Some(&both)).expect("the password is kept");
        assert!(!principal.proof().expect("a password").is_valid(Some(&only_second), 0));
        assert!(handed_over(proof(&made), Some(&only_second)).is_none());
    }

    fn handed_over(proof: Proof, current: Option<&Arc<UserCredentials>>) -> Option<Principal> {
        let principal = Principal::user("User:a").with_groups(["Group:ops".to_owned()]).with_proof(proof);
        let sent = serde_json::to_string(&LinkUser::of(&principal)).expect("JSON");
        assert!(!sent.contains("77") && !sent.contains("key"), "{sent}");
        let received = serde_json::from_str::<LinkUser>(&sent).expect("a user").into_principal(current)?;
        assert_eq!((&received, received.groups()), (&principal, principal.groups()));
        Some(received)
    }

    #[test]
    fn session_at_another_broker_ends_with_the_credential_of_its_link() {
        let made = password(1);
        let newer = password(2);
        let is_valid = |principal: &Principal, current, now_ms| {
            principal.proof().is_some_and(|proof| proof.is_valid(Some(current), now_ms))
        };
        let principal = handed_over(proof(&made), Some(&made)).expect("the same password");
        assert!(is_valid(&principal, &made, 0) && !is_valid(&principal, &newer, 0));
        for current in [None, Some(&newer)] {
            assert!(handed_over(proof(&made), current).is_none());
        }
        for proof in [Proof::Token { ends_ms: 5 }, Proof::Certificate { ends_ms: 5, is_revoked: None }] {
            let principal = handed_over(proof, None).expect("no password is needed");
            assert!(is_valid(&principal, &made, 4) && !is_valid(&principal, &made, 5));
        }
    }
}
