use std::sync::Arc;

use lockgate_catalog::Catalog;
use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_common::clock::ManualClock;
use lockgate_kerberos::testing::{Login, TestKey, keytab, name};
use tempfile::NamedTempFile;

use super::*;
use crate::kerberos::{KerberosSettings, read_keytab};
use crate::sasl::{SaslAuthenticator, SaslSession};

const NOW: i64 = 1_000_000_000;

fn alice() -> Login {
    Login::at(NOW)
}

fn of(client: &str) -> Login {
    Login { client: name(client), ..alice() }
}

struct Broker {
    authenticator: Arc<SaslAuthenticator>,
    keytab: NamedTempFile,
}

impl Broker {
    async fn start(settings: KerberosSettings) -> Self {
        let file = NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, keytab(&[&alice()])).expect("written");
        let keys = read_keytab(file.path(), "kafka").expect("a valid keytab");
        let super_users = ["User:admin".to_owned(), "User:ops".to_owned()];
        let verifier =
            KerberosVerifier::new(file.path(), keys, &settings, &super_users, Arc::new(ManualClock::at(NOW)));
        let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty log");
        Self {
            authenticator: SaslAuthenticator::new(catalog, None, Some(verifier.expect("valid rules"))),
            keytab: file,
        }
    }

    fn session(&self) -> SaslSession {
        let mut session = self.authenticator.session([SaslMechanism::Gssapi].into());
        session.handshake("GSSAPI").expect("offered");
        session
    }

    /// The principal, or the reason in the audit log.
    async fn log_in(&self, login: &Login) -> Result<String, String> {
        self.exchange(login, &login.token(), &login.wrap(b"\x01\0\0\0kafka@broker")).await
    }

    async fn exchange(&self, login: &Login, token: &[u8], choice: &[u8]) -> Result<String, String> {
        let mut session = self.session();
        let mut step = session.authenticate(token).await;
        if login.is_mutual {
            assert!(matches!(&step, SaslStep::Continue(reply) if lockgate_kerberos::is_initial_token(reply)));
            step = session.authenticate(b"").await;
        }
        if let SaslStep::Continue(offer) = &step {
            assert_eq!(login.unwrap(offer), Some(OFFER.to_vec()));
            step = session.authenticate(choice).await;
        }
        match step {
            SaslStep::Done { principal, ends_ms, .. } => {
                assert_eq!(ends_ms, Some(login.ends_ms + 300_000), "the session ends with the ticket");
                Ok(principal.to_string())
            }
            SaslStep::Failed(failure) => {
                assert!(failure.message.ends_with("invalid credentials with SASL mechanism GSSAPI"), "{failure:?}");
                Err(failure.reason.expect("it is audited").into_owned())
            }
            other => panic!("{other:?}"),
        }
    }
}

fn assert_refused(result: Result<String, String>, reason: &str) {
    assert!(result.as_ref().is_err_and(|found| found.starts_with(reason)), "{result:?}");
}

#[tokio::test]
async fn clients_log_in_with_and_without_mutual_authentication_and_with_large_tickets() {
    let broker = Broker::start(KerberosSettings::default()).await;
    for login in [alice(), Login { is_mutual: true, ..alice() }, Login { authorization_bytes: 48_000, ..alice() }] {
        assert_eq!(broker.log_in(&login).await.as_deref(), Ok("User:alice"));
    }
}

#[tokio::test]
async fn super_users_log_in_only_if_allowed() {
    let allowed_super_users = vec!["User:ops".to_owned()];
    let broker = Broker::start(KerberosSettings { allowed_super_users, ..Default::default() }).await;
    assert_refused(broker.log_in(&of("admin/host@EXAMPLE.COM")).await, "name: User:admin is in super_users, but not");
    assert_refused(broker.log_in(&of("ANONYMOUS@EXAMPLE.COM")).await, "name: ");
    assert_eq!(broker.log_in(&of("ops@EXAMPLE.COM")).await.as_deref(), Ok("User:ops"));
}

#[tokio::test]
async fn default_rule_accepts_one_realm() {
    let broker = Broker::start(KerberosSettings::default()).await;
    assert_refused(broker.log_in(&of("bob@OTHER.COM")).await, "name: no rule in kerberos.principal_to_local_rules");
    let broker =
        Broker::start(KerberosSettings { default_realm: Some("OTHER.COM".into()), ..Default::default() }).await;
    assert_eq!(broker.log_in(&of("bob@OTHER.COM")).await.as_deref(), Ok("User:bob"));
    assert_refused(broker.log_in(&alice()).await, "name: no rule");
}

#[tokio::test]
async fn replaced_keytab_counts_at_once_and_a_damaged_one_changes_nothing() {
    let broker = Broker::start(KerberosSettings::default()).await;
    let newer = Login { key_version: 3, service_key: TestKey { type_number: 18, byte: 9 }, ..alice() };
    assert_refused(broker.log_in(&newer).await, "key version: ");
    std::fs::write(&broker.keytab, keytab(&[&newer])).expect("written");
    assert!(broker.log_in(&newer).await.is_ok());
    assert_refused(broker.log_in(&alice()).await, "key version: ");
    std::fs::write(&broker.keytab, b"").expect("written");
    assert!(broker.log_in(&newer).await.is_ok());
}

#[tokio::test]
async fn replays_and_wrong_later_messages_are_refused() {
    let broker = Broker::start(KerberosSettings::default()).await;
    let login = alice();
    let token = login.token();
    let choice = login.wrap(&OFFER);
    assert!(broker.exchange(&login, &token, &choice).await.is_ok());
    assert_refused(broker.exchange(&login, &token, &choice).await, "replay: ");
    let other = Login { session_key: TestKey { type_number: 18, byte: 9 }, ..alice() };
    for choice in [login.wrap(&[4, 0, 0, 0]), login.wrap(&[1]), other.wrap(&OFFER), Vec::new()] {
        assert_refused(broker.exchange(&login, &login.token(), &choice).await, "malformed: ");
    }
    let mut session = broker.session();
    session.authenticate(&Login { is_mutual: true, ..alice() }.token()).await;
    assert!(matches!(session.authenticate(&choice).await, SaslStep::Failed(_)));
}

#[tokio::test]
async fn token_without_handshake_selects_gssapi_only_where_it_is_offered() {
    let broker = Broker::start(KerberosSettings::default()).await;
    let token = alice().token();
    assert!(!broker.authenticator.session([SaslMechanism::Plain].into()).select_by_token(&token));
    let mut session = broker.authenticator.session([SaslMechanism::Plain, SaslMechanism::Gssapi].into());
    assert!(!session.select_by_token(&[0, 18, 0, 3]), "an ApiVersions request");
    assert!(session.select_by_token(&token) && session.mechanism() == Some(SaslMechanism::Gssapi));
    assert!(!broker.session().select_by_token(&token), "after a handshake");
}
