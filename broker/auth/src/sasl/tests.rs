use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_catalog::{CatalogRecord, ScramCredential};
use lockgate_extensions::PasswordChange;
use serde_json::{Value, json};
use sha2::{Digest, Sha256, Sha512};

use super::*;
use crate::token::tests::{Signer, es256};

/// Few iterations, to keep the tests fast.
const ITERATIONS: u32 = 64;

async fn set(catalog: &Catalog, user: &str, mechanism: ScramMechanism, password: &str) {
    let credential = ScramCredential::from_password(mechanism, password, ITERATIONS);
    let record = CatalogRecord::UserCredential { user: user.to_owned(), mechanism, credential };
    catalog.change::<(), ()>(|_| Ok((vec![record.clone()], ()))).await.expect("the log is in memory");
}

async fn authenticator(users: &[(&str, &str)]) -> (Arc<SaslAuthenticator>, Arc<Catalog>) {
    let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty log");
    for (user, password) in users {
        set(&catalog, user, ScramMechanism::Sha256, password).await;
        set(&catalog, user, ScramMechanism::Sha512, password).await;
    }
    (SaslAuthenticator::new(catalog.clone(), None, None), catalog)
}

fn all_mechanisms() -> Arc<[SaslMechanism]> {
    [SaslMechanism::ScramSha512, SaslMechanism::ScramSha256, SaslMechanism::Plain].into()
}

fn start_session(shared: &Arc<SaslAuthenticator>, mechanism: &str) -> SaslSession {
    let mut session = shared.session(all_mechanisms());
    session.handshake(mechanism).expect("the mechanism is offered");
    session
}

/// An independent client, so that the server is not tested with its own code.
struct Client {
    mechanism: ScramMechanism,
    bare: String,
    salted: Vec<u8>,
    proven: String,
}

impl Client {
    fn new(mechanism: ScramMechanism, user: &str) -> Self {
        let name = user.replace('=', "=3D").replace(',', "=2C");
        Self { mechanism, bare: format!("n={name},r=clientnonce"), salted: Vec::new(), proven: String::new() }
    }

    fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    fn last(&mut self, server_first: &[u8], password: &str) -> String {
        let text = std::str::from_utf8(server_first).expect("text");
        let mut parts = text.split(',').map(|part| &part[2..]);
        let nonce = parts.next();
        let salt = parts.next();
        let iterations = parts.next();
        let nonce = nonce.expect("a nonce");
        assert!(nonce.starts_with("clientnonce") && nonce.len() > "clientnonce".len());
        let salt = BASE64_STANDARD.decode(salt.expect("a salt")).expect("base64");
        let iterations = iterations.expect("iterations").parse().expect("a number");
        self.salted = self.mechanism.salted_password(password.as_bytes(), &salt, iterations);
        let without_proof = format!("c=biws,r={nonce}");
        self.proven = format!("{},{text},{without_proof}", self.bare);
        let client_key = self.mechanism.hmac(&self.salted, b"Client Key");
        let stored_key = match self.mechanism {
            ScramMechanism::Sha256 => Sha256::digest(&client_key).to_vec(),
            ScramMechanism::Sha512 => Sha512::digest(&client_key).to_vec(),
        };
        let signature = self.mechanism.hmac(&stored_key, self.proven.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, octet)| key ^ octet).collect();
        format!("{without_proof},p={}", BASE64_STANDARD.encode(proof))
    }

    fn server_proof(&self) -> String {
        let server_key = self.mechanism.hmac(&self.salted, b"Server Key");
        format!("v={}", BASE64_STANDARD.encode(self.mechanism.hmac(&server_key, self.proven.as_bytes())))
    }
}

async fn challenge(session: &mut SaslSession, message: &str) -> Bytes {
    match session.authenticate(message.as_bytes()).await {
        SaslStep::Continue(bytes) => bytes,
        other => panic!("expected a challenge, got {other:?}"),
    }
}

async fn failure(session: &mut SaslSession, message: &[u8]) -> SaslFailure {
    match session.authenticate(message).await {
        SaslStep::Failed(failure) => failure,
        other => panic!("expected a failure, got {other:?}"),
    }
}

async fn log_in(shared: &Arc<SaslAuthenticator>, mechanism: ScramMechanism, user: &str, password: &str) -> SaslStep {
    let mut session = start_session(shared, mechanism_name(mechanism.into()));
    let mut client = Client::new(mechanism, user);
    let server_first = challenge(&mut session, &client.first()).await;
    let step = session.authenticate(client.last(&server_first, password).as_bytes()).await;
    if let SaslStep::Done { bytes, .. } = &step {
        assert_eq!(bytes, client.server_proof().as_bytes(), "the server's signature is valid");
    }
    step
}

#[tokio::test]
async fn scram_accepts_correct_password_only() {
    let user = "al=i,ce é";
    let (shared, _) = authenticator(&[(user, "pencil")]).await;
    for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
        let step = log_in(&shared, mechanism, user, "pencil").await;
        assert!(matches!(&step, SaslStep::Done { principal, .. } if *principal == Principal::user(user)), "{step:?}");
        let wrong = log_in(&shared, mechanism, user, "pencils").await;
        assert!(
            matches!(&wrong, SaslStep::Failed(failure) if failure.error == ResponseError::SaslAuthenticationFailed)
        );
    }
}

#[tokio::test]
async fn scram_response_is_same_for_unknown_user_and_wrong_password() {
    let (shared, _) = authenticator(&[("alice", "pencil")]).await;
    let mut challenges = Vec::new();
    for _ in 0..2 {
        let mut session = start_session(&shared, "SCRAM-SHA-512");
        let first = challenge(&mut session, &Client::new(ScramMechanism::Sha512, "nobody").first()).await;
        let text = String::from_utf8(first.to_vec()).expect("text");
        challenges.push(text.split_once(",s=").expect("a salt").1.to_owned());
    }
    assert_eq!(challenges[0], challenges[1], "a changing salt would reveal an unknown user");
    assert_eq!(
        BASE64_STANDARD.decode(challenges[0].split_once(',').expect("iterations").0).map(|salt| salt.len()),
        Ok(lockgate_catalog::scram::SALT_OCTETS)
    );

    let unknown = log_in(&shared, ScramMechanism::Sha512, "nobody", "pencil").await;
    let wrong = log_in(&shared, ScramMechanism::Sha512, "alice", "wrong").await;
    let (SaslStep::Failed(unknown), SaslStep::Failed(wrong)) = (unknown, wrong) else { panic!("both must fail") };
    assert_eq!((unknown.error, unknown.message, unknown.reason), (wrong.error, wrong.message, wrong.reason));
    assert_eq!(unknown.claimed.as_deref(), Some("nobody"));
}

#[tokio::test]
async fn scram_fails_if_credential_is_deleted_during_exchange() {
    let (shared, catalog) = authenticator(&[("alice", "pencil")]).await;
    let mut session = start_session(&shared, "SCRAM-SHA-256");
    let mut client = Client::new(ScramMechanism::Sha256, "alice");
    let server_first = challenge(&mut session, &client.first()).await;
    let deletion = CatalogRecord::UserCredentialDeleted { user: "alice".to_owned(), mechanism: ScramMechanism::Sha256 };
    catalog.change::<(), ()>(|_| Ok((vec![deletion.clone()], ()))).await.expect("the log is in memory");
    failure(&mut session, client.last(&server_first, "pencil").as_bytes()).await;
}

/// Gives alice a new password for SCRAM-SHA-512, and keeps the previous one.
async fn rotate(catalog: &Catalog, password: &str) {
    let mechanism = ScramMechanism::Sha512;
    let old = catalog.image().users["alice"][&mechanism].clone();
    let salted = mechanism.salted_password(password.as_bytes(), &old.salt, ITERATIONS);
    let new = ScramCredential::from_salted(mechanism, &salted, old.salt.clone(), ITERATIONS);
    let has_previous = old.previous.is_some();
    let change = PasswordChange { same_as: None, has_previous, keep_previous: true, changes_iterations: false };

    let credential = old.changed_to(new, change).expect("the salt is shared");
    let record = CatalogRecord::UserCredential { user: "alice".to_owned(), mechanism, credential };
    catalog.change::<(), ()>(|_| Ok((vec![record.clone()], ()))).await.expect("the log is in memory");
}

#[tokio::test]
async fn scram_and_plain_accept_the_last_two_passwords() {
    let (shared, catalog) = authenticator(&[("alice", "first")]).await;
    for (new_password, valid) in [("second", ["first", "second"]), ("third", ["second", "third"])] {
        rotate(&catalog, new_password).await;
        // The second round finds the passwords in the cache of PLAIN.
        for password in ["first", "second", "third"].repeat(2) {
            let scram = log_in(&shared, ScramMechanism::Sha512, "alice", password).await;
            let plain = start_session(&shared, "PLAIN").authenticate(format!("\0alice\0{password}").as_bytes()).await;
            for step in [scram, plain] {
                assert_eq!(matches!(step, SaslStep::Done { .. }), valid.contains(&password), "{password}");
            }
        }
    }
}

#[tokio::test]
async fn scram_succeeds_if_the_password_becomes_the_previous_one_during_the_exchange() {
    let (shared, catalog) = authenticator(&[("alice", "pencil")]).await;
    let mut session = start_session(&shared, "SCRAM-SHA-512");
    let mut client = Client::new(ScramMechanism::Sha512, "alice");
    let server_first = challenge(&mut session, &client.first()).await;
    rotate(&catalog, "crayon").await;
    let step = session.authenticate(client.last(&server_first, "pencil").as_bytes()).await;
    assert!(matches!(step, SaslStep::Done { .. }), "{step:?}");
}

#[tokio::test]
async fn scram_refuses_changed_nonce_changed_binding_and_replay() {
    let (shared, _) = authenticator(&[("alice", "pencil")]).await;
    for (from, to) in [("r=clientnonce", "r=xlientnonce"), ("c=biws", "c=eSws")] {
        let mut session = start_session(&shared, "SCRAM-SHA-256");
        let mut client = Client::new(ScramMechanism::Sha256, "alice");
        let server_first = challenge(&mut session, &client.first()).await;
        let last = client.last(&server_first, "pencil").replace(from, to);
        failure(&mut session, last.as_bytes()).await;
    }
    let mut session = start_session(&shared, "SCRAM-SHA-256");
    let mut client = Client::new(ScramMechanism::Sha256, "alice");
    let server_first = challenge(&mut session, &client.first()).await;
    let last = client.last(&server_first, "pencil");
    assert!(matches!(session.authenticate(last.as_bytes()).await, SaslStep::Done { .. }));
    let mut second = start_session(&shared, "SCRAM-SHA-256");
    challenge(&mut second, &client.first()).await;
    failure(&mut second, last.as_bytes()).await;
}

#[tokio::test]
async fn messages_out_of_order_return_illegal_sasl_state() {
    let (shared, _) = authenticator(&[("alice", "pencil")]).await;
    let mut session = shared.session(all_mechanisms());
    assert_eq!(failure(&mut session, b"\0alice\0pencil").await.error, ResponseError::IllegalSaslState);

    let mut session = start_session(&shared, "PLAIN");
    assert_eq!(session.handshake("PLAIN"), Err(ResponseError::IllegalSaslState));
    assert!(matches!(session.authenticate(b"\0alice\0pencil").await, SaslStep::Done { .. }));
    assert_eq!(failure(&mut session, b"\0alice\0pencil").await.error, ResponseError::IllegalSaslState);
}

#[tokio::test]
async fn handshake_refuses_mechanisms_that_are_not_offered() {
    let (shared, _) = authenticator(&[]).await;
    let mut session = shared.session([SaslMechanism::ScramSha512].into());
    assert_eq!(session.handshake("PLAIN"), Err(ResponseError::UnsupportedSaslMechanism));
    assert_eq!(session.handshake("scram-sha-512"), Err(ResponseError::UnsupportedSaslMechanism));
    assert_eq!(session.mechanisms().collect::<Vec<_>>(), ["SCRAM-SHA-512"]);
    assert_eq!(session.handshake("SCRAM-SHA-512"), Ok(()));
}

#[tokio::test]
async fn plain_uses_changed_password() {
    let (shared, catalog) = authenticator(&[("alice", "pencil")]).await;
    for _ in 0..2 {
        let mut session = start_session(&shared, "PLAIN");
        let step = session.authenticate(b"\0alice\0pencil").await;
        assert!(
            matches!(&step, SaslStep::Done { principal, .. } if *principal == Principal::user("alice")),
            "{step:?}"
        );
    }
    for wrong in [&b"\0alice\0pen"[..], b"\0nobody\0pencil", b"\0alice\0pencilx"] {
        let failed = failure(&mut start_session(&shared, "PLAIN"), wrong).await;
        assert_eq!(failed.error, ResponseError::SaslAuthenticationFailed);
    }
    set(&catalog, "alice", ScramMechanism::Sha512, "crayon").await;
    failure(&mut start_session(&shared, "PLAIN"), b"\0alice\0pencil").await;
    let step = start_session(&shared, "PLAIN").authenticate(b"\0alice\0crayon").await;
    assert!(matches!(step, SaslStep::Done { .. }));
}

#[tokio::test]
async fn malformed_messages_fail_without_panic() {
    use rand::RngExt;
    let (shared, _) = authenticator(&[]).await;
    let mut random = lockgate_seed::rng(7);
    let pieces = [
        "n,",
        "y,",
        "p=tls,",
        "a=",
        "n=",
        "r=",
        ",",
        "=",
        "=2C",
        "é",
        "\0",
        "c=biws",
        ",p=",
        "v=",
        "tokenauth=true",
        "\u{1}",
        "auth=Bearer ",
    ];
    for _ in 0..2_000 {
        let mut message: Vec<u8> = Vec::new();
        for _ in 0..random.random_range(0..8) {
            message.extend_from_slice(pieces[random.random_range(0..pieces.len())].as_bytes());
        }
        if random.random_bool(0.3) {
            message.push(random.random());
        }
        let _ = scram::parse_client_first(&message);
        let _ = scram::parse_client_final(&message);
        let _ = plain::parse(&message);
        let _ = oauthbearer::parse(&message);
    }
    let huge = vec![b'a'; MAX_MESSAGE_BYTES + 1];
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        failure(&mut start_session(&shared, mechanism), &huge).await;
        failure(&mut start_session(&shared, mechanism), b"").await;
        failure(&mut start_session(&shared, mechanism), b"\xff\xff").await;
    }
}

/// An authenticator that accepts tokens, and their signer.
async fn with_tokens() -> (Arc<SaslAuthenticator>, Signer) {
    let (signer, fixture) = es256().await;
    let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty log");
    (SaslAuthenticator::new(catalog, Some(fixture.verifier.clone()), None), signer)
}

fn bearer(shared: &Arc<SaslAuthenticator>) -> SaslSession {
    let mut session = shared.session([SaslMechanism::OauthBearer].into());
    session.handshake("OAUTHBEARER").expect("the mechanism is offered");
    session
}

fn first(authzid: &str, token: &str) -> Vec<u8> {
    format!("n,{authzid},\u{1}auth=Bearer {token}\u{1}traceId=7\u{1}\u{1}").into_bytes()
}

#[tokio::test]
async fn oauthbearer_authenticates_principal_until_token_expires() {
    let (shared, signer) = with_tokens().await;
    let token = signer.with(json!({}));
    for authzid in ["", "a=app"] {
        let step = bearer(&shared).authenticate(&first(authzid, &token)).await;
        let SaslStep::Done { principal, bytes, ends_ms } = step else { panic!("refused: {step:?}") };
        assert_eq!((principal, bytes.is_empty()), (Principal::user("app"), true));
        assert!(ends_ms.is_some());
    }
    // Another authorization id is refused, and the session cannot be used again.
    let mut session = bearer(&shared);
    let refused = failure(&mut session, &first("a=admin", &token)).await;
    assert_eq!(refused.error, ResponseError::SaslAuthenticationFailed);
    assert_eq!(refused.claimed.as_deref(), Some("app"));
    assert_eq!(failure(&mut session, &first("", &token)).await.error, ResponseError::IllegalSaslState);
}

#[tokio::test]
async fn oauthbearer_fails_after_client_acknowledges_error() {
    let (shared, signer) = with_tokens().await;
    for (changes, status) in [
        (json!({"exp": 1}), json!({"status": "invalid_token"})),
        (json!({"scope": "openid"}), json!({"status": "insufficient_scope", "scope": "kafka"})),
    ] {
        let token = signer.with(changes);
        // Any other message instead of the acknowledgement has the same result, also another token.
        for second in [b"\x01".to_vec(), Vec::new(), first("", &signer.with(json!({})))] {
            let mut session = bearer(&shared);
            let step = session.authenticate(&first("", &token)).await;
            let SaslStep::Rejected { challenge, failure: found } = step else { panic!("not rejected: {step:?}") };
            assert_eq!(serde_json::from_slice::<Value>(&challenge).expect("JSON"), status);
            assert!(found.reason.is_some(), "it is audited at once");
            let found = failure(&mut session, &second).await;
            assert_eq!((found.error, found.reason), (ResponseError::SaslAuthenticationFailed, None));
            assert_eq!(found.message.as_bytes(), &challenge[..]);
            assert_eq!(failure(&mut session, b"\x01").await.error, ResponseError::IllegalSaslState);
        }
    }
}

#[tokio::test]
async fn failures_never_contain_token() {
    let (shared, signer) = with_tokens().await;
    let good = signer.with(json!({}));
    let messages = [
        first("", &signer.with(json!({"iss": "https://elsewhere"}))),
        first("", &format!("{good}x")),
        first("a=admin", &good),
        format!("n,,\u{1}auth=Basic {good}\u{1}\u{1}").into_bytes(),
        format!("n,,\u{1}auth=Bearer {good}").into_bytes(),
        first("", &"x".repeat(TOKEN_BYTES)),
    ];
    for message in messages {
        let shown = format!("{:?}", bearer(&shared).authenticate(&message).await);
        let piece = &good.rsplit_once('.').expect("a signature").1[..12];
        assert!(!shown.contains(piece) && !shown.contains(&good[..12]) && !shown.contains("xxxx"), "{shown}");
    }
}

#[tokio::test]
async fn oauthbearer_without_issuer_fails() {
    let (shared, _) = authenticator(&[]).await;
    let refused = failure(&mut bearer(&shared), &first("", "a.b.c")).await;
    assert_eq!(refused.error, ResponseError::IllegalSaslState);
}
