use std::fs;

use lockgate_common::clock::{ManualClock, SystemClock};
use lockgate_extensions::AuthorityStep;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConnection};
use tempfile::TempDir;

use super::*;
use crate::testing::CompanyPki;

struct TlsFixture {
    folder: TempDir,
    trust: Arc<ClusterTrust>,
}

/// Uses the system's clock, since rustls checks certificates against it.
async fn new_fixture() -> TlsFixture {
    let folder = TempDir::new().expect("a folder");
    let data = folder.path().join("data");
    let names = ["broker.example.com".to_owned()];
    let trust = crate::open_in_folder(&data, &names, Arc::new(SystemClock)).await;
    TlsFixture { folder, trust: Arc::new(trust.expect("the folder can be used")) }
}

impl TlsFixture {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn tls(&self, settings: ListenerTlsSettings) -> Result<Arc<ListenerTls>, TlsError> {
        ListenerTls::new(settings, self.trust.clone(), Arc::new(SystemClock))
    }
}

/// An authority of the user's own PKI.
struct UserAuthority {
    issuer: Issuer<'static, KeyPair>,
    certificate: rcgen::Certificate,
}

impl UserAuthority {
    fn new() -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "users");
        let certificate = params.self_signed(&key).expect("a certificate");
        Self { issuer: Issuer::new(params, key), certificate }
    }

    fn issue(&self, common_name: &str, names: &[&str]) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().expect("a key");
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationalUnitName, "apps");
        params.distinguished_name.push(DnType::CommonName, common_name);
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        (certificate, key)
    }

    /// A revocation list with only this certificate, as PEM.
    fn revoke(&self, certificate: &rcgen::Certificate) -> String {
        let parsed = crate::certificate::parse_certificate(certificate.der()).expect("a certificate");
        let revoked = rcgen::RevokedCertParams {
            serial_number: rcgen::SerialNumber::from_slice(parsed.x509.raw_serial()),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(2049, 1, 1),
            crl_number: rcgen::SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).expect("signed").pem().expect("PEM")
    }
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn client(trusted: &CertificateDer<'static>, identity: Option<Identity>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.clone()).expect("an authority");
    let provider = Arc::new(lockgate_common::crypto::ring_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots);
    match identity {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).expect("an identity"),
        None => builder.with_no_client_auth(),
    }
}

/// Runs a handshake in memory. Returns the server's side if it succeeds.
fn handshake(server: Arc<ServerConfig>, client: ClientConfig, name: &str) -> Result<ServerConnection, rustls::Error> {
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let mut client = ClientConnection::new(Arc::new(client), name)?;
    let mut server = ServerConnection::new(server)?;
    while client.is_handshaking() || server.is_handshaking() {
        let mut bytes = Vec::new();
        client.write_tls(&mut bytes).expect("into memory");
        server.read_tls(&mut bytes.as_slice()).expect("from memory");
        server.process_new_packets()?;
        let mut bytes = Vec::new();
        server.write_tls(&mut bytes).expect("into memory");
        client.read_tls(&mut bytes.as_slice()).expect("from memory");
        client.process_new_packets()?;
    }
    Ok(server)
}

#[tokio::test]
async fn own_certificate_contains_all_names_of_broker() {
    let fixture = new_fixture().await;
    let tls = fixture.tls(ListenerTlsSettings::default()).expect("TLS");
    for name in ["localhost", "127.0.0.1", "::1", "broker.example.com"] {
        let trusting = client(&fixture.trust.authority_certificate(), None);
        handshake(tls.config(), trusting, name).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    assert!(
        handshake(tls.config(), client(&fixture.trust.authority_certificate(), None), "other.example.com").is_err()
    );
    let unrelated = UserAuthority::new();
    assert!(handshake(tls.config(), client(unrelated.certificate.der(), None), "localhost").is_err());
}

#[tokio::test]
async fn own_certificate_is_renewed_at_two_thirds_of_its_life() {
    let folder = TempDir::new().expect("a folder");
    let clock = Arc::new(ManualClock::at(SystemClock.now_ms()));
    let trust =
        Arc::new(crate::open_in_folder(folder.path(), &[], clock.clone()).await.expect("the folder can be used"));
    let tls = ListenerTls::new(ListenerTlsSettings::default(), trust, clock.clone()).expect("TLS");
    let first = tls.config();
    let life_ms = crate::CERTIFICATE_LIFE.whole_milliseconds() as i64;
    clock.advance(life_ms / 3 * 2 - 1000);
    assert!(!tls.reload_if_stale().expect("nothing to do"));
    assert!(Arc::ptr_eq(&first, &tls.config()));
    clock.advance(2000);
    assert!(tls.reload_if_stale().expect("renewed"));
    assert!(!Arc::ptr_eq(&first, &tls.config()));
    assert!(!tls.reload_if_stale().expect("nothing to do"));
    // The clock was ahead and is corrected.
    clock.advance(-life_ms);
    assert!(tls.reload_if_stale().expect("the one in use is not valid yet"));
    assert!(!tls.reload_if_stale().expect("nothing to do"));
}

#[tokio::test]
async fn own_certificate_is_renewed_when_authority_changes() {
    let folder = TempDir::new().expect("a folder");
    let clock = Arc::new(ManualClock::at(SystemClock.now_ms()));
    let trust =
        Arc::new(crate::open_in_folder(folder.path(), &[], clock.clone()).await.expect("the folder can be used"));
    let tls = ListenerTls::new(ListenerTlsSettings::default(), trust.clone(), clock.clone()).expect("TLS");
    let first = trust.authority_certificate();
    trust.rotate_authority(AuthorityStep::Begin).await.expect("begun");
    assert!(!tls.reload_if_stale().expect("nothing to do"));
    clock.advance(60_000);
    trust.rotate_authority(AuthorityStep::Switch).await.expect("switched");
    assert!(tls.reload_if_stale().expect("renewed"));
    handshake(tls.config(), client(&trust.authority_certificate(), None), "localhost").expect("signed by the new one");
    assert!(handshake(tls.config(), client(&first, None), "localhost").is_err());
}

/// A broker whose authority was signed by the PKI of a company.
async fn fixture_signed_by(pki: &CompanyPki) -> TlsFixture {
    let folder = TempDir::new().expect("a folder");
    let clock = Arc::new(ManualClock::at(SystemClock.now_ms()));
    let trust = crate::open_in_folder(folder.path(), &[], clock.clone()).await.expect("the folder can be used");
    let request = trust.request_authority_certificate().await.expect("a request");
    trust.begin_with_certificate(&pki.answer(&request)).await.expect("accepted");
    clock.advance(60_000);
    trust.rotate_authority(AuthorityStep::Switch).await.expect("switched");
    TlsFixture { folder, trust: Arc::new(trust) }
}

#[tokio::test]
async fn clients_that_trust_company_trust_broker() {
    let pki = CompanyPki::default();
    let fixture = fixture_signed_by(&pki).await;
    let tls = fixture.tls(ListenerTlsSettings::default()).expect("TLS");
    for trusted in [&pki.root, &pki.intermediate, &fixture.trust.authority_certificate()] {
        handshake(tls.config(), client(trusted, None), "localhost").expect("a chain to the trusted certificate");
    }
    assert!(handshake(tls.config(), client(&CompanyPki::default().root, None), "localhost").is_err());
}

/// Brokers' certificates lead to the company's root, too, but must not authenticate clients.
#[tokio::test]
async fn clients_of_company_are_accepted_and_brokers_are_not() {
    let pki = CompanyPki::default();
    let fixture = fixture_signed_by(&pki).await;
    let listed = pem::certificate_text(std::slice::from_ref(&pki.root));
    let mut params = CertificateParams::default();
    let identity = |(certificate, key): (CertificateDer<'static>, KeyPair)| {
        (vec![certificate, pki.intermediate.clone()], PrivateKeyDer::from(key))
    };
    let app = identity(pki.issue(&params));
    principal_of(&fixture, &listed, &app).await.expect("a client");
    let uri = format!("{}{}", fixture.trust.broker_uri_prefix(), uuid::Uuid::nil());
    params.subject_alt_names = vec![rcgen::SanType::URI(uri.try_into().expect("ASCII"))];
    let named_like_broker = identity(pki.issue(&params));

    let issued = fixture.trust.issue_broker_certificate(uuid::Uuid::new_v4()).expect("issued");
    let broker = ([vec![issued.certificate], issued.intermediates.clone()].concat(), issued.key);
    // With a stolen `private/ca.pem`, one can also sign certificates without that URI, or show the authority's own.
    let stolen = fs::read_to_string(fixture.path("private/ca.pem")).expect("text");
    let stolen = || KeyPair::try_from(&pem::private_key(&stolen).expect("a key")).expect("a key");
    let issuer = Issuer::from_ca_cert_der(&issued.signer, stolen()).expect("an authority");
    let key = KeyPair::generate().expect("a key");
    let forged = CertificateParams::default().signed_by(&key, &issuer).expect("signed").der().clone();
    let forged = ([vec![forged], issued.intermediates.clone()].concat(), PrivateKeyDer::from(key));
    let authority = (issued.intermediates, PrivateKeyDer::from(stolen()));
    for identity in [named_like_broker, broker, forged, authority] {
        let refusal = principal_of(&fixture, &listed, &identity).await.expect_err("not a client");
        assert!(refusal.contains("it is that of a broker"), "{refusal}");
    }
}

#[tokio::test]
async fn trust_is_the_ca_file_or_the_chains_root_or_the_systems() {
    let fixture = new_fixture().await;
    let authority = UserAuthority::new();
    let stranger = UserAuthority::new().certificate.pem();
    let root = authority.certificate.pem();
    let (certificate, key) = authority.issue("server", &["one.example.com"]);
    let write = |name: &str, text: String| fs::write(fixture.path(name), text).expect("written");
    let trust_in = |certificates: &[&String]| {
        let certificates = certificates.iter().map(|text| pem::certificate_bundle(text).expect("PEM")).collect();
        ListenerTrust { certificates, ..ListenerTrust::default() }
    };
    write("server.key", key.serialize_pem());
    let files =
        Some(CertificateFiles { certificate_file: fixture.path("server.pem"), key_file: fixture.path("server.key") });
    let settings = ListenerTlsSettings { files, ..ListenerTlsSettings::default() };

    // The stranger has the name of the root, but another key.
    write("server.pem", certificate.pem() + &stranger);
    let tls = fixture.tls(settings.clone()).expect("TLS");
    let mut trust = tls.watch_trust();
    assert_eq!(*trust.borrow_and_update(), ListenerTrust::of_system());
    tls.reload().expect("valid");
    assert!(!trust.has_changed().expect("open"));

    write("server.pem", certificate.pem() + &stranger + &root);
    tls.reload().expect("valid");
    assert!(trust.has_changed().expect("open"));
    assert_eq!(*trust.borrow(), trust_in(&[&root]));

    let with_ca_file = ListenerTlsSettings { ca_file: Some(fixture.path("roots.pem")), ..settings };
    write("server.pem", certificate.pem());
    write("roots.pem", stranger.clone() + &root);
    assert_eq!(with_ca_file.read_trust().expect("valid"), trust_in(&[&stranger, &root]));
    for (roots, reason) in [(stranger, "none of its CAs has signed"), (root.repeat(17), "the limit is 16")] {
        write("roots.pem", roots);
        let error = with_ca_file.check_files().expect_err("refused").to_string();
        assert!(error.contains("roots.pem") && error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn reload_uses_changed_files_and_ignores_invalid_ones() {
    let fixture = new_fixture().await;
    let authority = UserAuthority::new();
    let certificate_file = fixture.path("server.pem");
    let key_file = fixture.path("server.key");
    let write = |name: &str| {
        let (certificate, key) = authority.issue("server", &[name]);
        fs::write(&certificate_file, certificate.pem()).expect("written");
        fs::write(&key_file, key.serialize_pem()).expect("written");
    };
    write("one.example.com");
    let files = Some(CertificateFiles { certificate_file: certificate_file.clone(), key_file: key_file.clone() });
    let tls = fixture.tls(ListenerTlsSettings { files, ..ListenerTlsSettings::default() }).expect("TLS");
    let reaches = |name: &str| handshake(tls.config(), client(authority.certificate.der(), None), name).is_ok();
    assert!(reaches("one.example.com"));

    write("two.example.com");
    assert!(tls.reload_if_stale().expect("reread"));
    assert!(reaches("two.example.com") && !reaches("one.example.com"));

    fs::write(&certificate_file, "garbage").expect("written");
    let error = tls.reload().expect_err("invalid files must be refused").to_string();
    assert!(error.contains("server.pem"), "{error}");
    assert!(reaches("two.example.com"), "the current certificate stays in use");

    let (certificate, _) = authority.issue("server", &["three.example.com"]);
    fs::write(&certificate_file, certificate.pem()).expect("written");
    tls.reload().expect_err("the key is another certificate's");
    assert!(reaches("two.example.com"));
}

#[tokio::test]
async fn reload_waits_until_the_new_certificate_is_valid() {
    let fixture = new_fixture().await;
    let clock = Arc::new(ManualClock::at(SystemClock.now_ms()));
    let key = KeyPair::generate().expect("a key");
    fs::write(fixture.path("server.key"), key.serialize_pem()).expect("written");
    let mut params = CertificateParams::default();
    fs::write(fixture.path("server.pem"), params.self_signed(&key).expect("signed").pem()).expect("written");
    let files =
        Some(CertificateFiles { certificate_file: fixture.path("server.pem"), key_file: fixture.path("server.key") });
    let settings = ListenerTlsSettings { files, ..ListenerTlsSettings::default() };
    let tls = ListenerTls::new(settings, fixture.trust.clone(), clock.clone()).expect("TLS");
    let first_expiry_ms = tls.expires_at_ms();

    params.not_before = time::OffsetDateTime::UNIX_EPOCH + time::Duration::milliseconds(clock.now_ms() + 60_000);
    params.not_after = params.not_before + time::Duration::days(1);
    fs::write(fixture.path("server.pem"), params.self_signed(&key).expect("signed").pem()).expect("written");
    let error = tls.reload().expect_err("too early").to_string();
    assert!(error.contains("not valid yet"), "{error}");
    assert!(!tls.reload_if_stale().expect("nothing to do"));
    assert_eq!(tls.expires_at_ms(), first_expiry_ms);

    clock.advance(60_000);
    assert!(tls.reload_if_stale().expect("valid now"));
    assert_ne!(tls.expires_at_ms(), first_expiry_ms);
    assert!(tls.reload_failures().is_empty());
}

#[tokio::test]
async fn reload_of_each_file_is_independent_of_the_others() {
    let fixture = new_fixture().await;
    let write = |name: &str, text: String| fs::write(fixture.path(name), text).expect("written");
    let authority = UserAuthority::new();
    let (server, server_key) = authority.issue("server", &["localhost"]);
    let alice = authority.issue("alice", &[]);
    let bob = authority.issue("bob", &[]);
    write("server.pem", server.pem());
    write("server.key", server_key.serialize_pem());
    write("clients.pem", authority.certificate.pem());
    write("crl.pem", authority.revoke(&server));
    let settings = ListenerTlsSettings {
        files: Some(CertificateFiles {
            certificate_file: fixture.path("server.pem"),
            key_file: fixture.path("server.key"),
        }),
        clients: Some(ClientAuthentication { ca_file: fixture.path("clients.pem"), is_required: true }),
        client_crl_file: Some(fixture.path("crl.pem")),
        ..ListenerTlsSettings::default()
    };
    let tls = fixture.tls(settings).expect("TLS");
    let accepts = |(certificate, key): &(rcgen::Certificate, KeyPair)| {
        let identity = (vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        handshake(tls.config(), client(authority.certificate.der(), Some(identity)), "localhost").is_ok()
    };
    assert!(accepts(&alice) && accepts(&bob));

    write("server.pem", bob.0.pem());
    write("clients.pem", "garbage".to_owned());
    write("crl.pem", authority.revoke(&alice.0));
    tls.reload().expect_err("only the list is valid");
    assert!(!accepts(&alice) && accepts(&bob));
    assert!(tls.is_revoked(std::slice::from_ref(alice.0.der())));

    write("server.pem", server.pem());
    write("clients.pem", UserAuthority::new().certificate.pem());
    write("crl.pem", String::new());
    tls.reload().expect_err("the list is empty");
    assert!(!accepts(&bob), "his CA is removed");
    assert!(tls.is_revoked(std::slice::from_ref(alice.0.der())), "the last list stays");
    let failures = tls.reload_failures();
    assert!(failures.len() == 1 && failures[0].contains("crl.pem"), "{failures:?}");
}

#[tokio::test]
async fn client_certificate_of_listed_authority_is_mapped_to_principal() {
    let fixture = new_fixture().await;
    let authority = UserAuthority::new();
    fs::write(fixture.path("clients.pem"), authority.certificate.pem()).expect("written");
    let mapping = MappingRules::parse(&["RULE:^CN=(.*?),OU=apps$/$1/U"]).expect("valid");
    let identity = |authority: &UserAuthority| {
        let (certificate, key) = authority.issue("orders", &[]);
        Some((vec![certificate.der().clone()], PrivateKeyDer::from(key)))
    };
    for required in [false, true] {
        let clients = Some(ClientAuthentication { ca_file: fixture.path("clients.pem"), is_required: required });
        let tls =
            fixture.tls(ListenerTlsSettings { clients, mapping: mapping.clone(), ..Default::default() }).expect("TLS");
        let connect =
            |identity| handshake(tls.config(), client(&fixture.trust.authority_certificate(), identity), "localhost");
        let server = connect(identity(&authority)).expect("a known client");
        assert_eq!(tls.principal(server.peer_certificates()), Some(Principal::user("ORDERS")));

        assert!(connect(identity(&UserAuthority::new())).is_err(), "an unknown CA");
        match connect(None) {
            Ok(server) => {
                assert!(!required);
                assert_eq!(tls.principal(server.peer_certificates()), Some(Principal::anonymous()));
            }
            Err(_) => assert!(required),
        }
        // A stolen broker key does not authenticate a client.
        let stolen = fixture.trust.issue_server_certificate().expect("issued");
        assert!(connect(Some((vec![stolen.certificate], stolen.key))).is_err());
        // No rule matches the subject.
        let (unmapped, _) = UserAuthority::new().issue("x", &[]);
        let strict = ListenerTlsSettings {
            mapping: MappingRules::parse(&["RULE:^CN=y$/y/"]).expect("valid"),
            ..Default::default()
        };
        let strict = fixture.tls(strict).expect("TLS");
        assert_eq!(strict.principal(Some(&[unmapped.der().clone()])), None);
    }
}

#[tokio::test]
async fn clusters_authority_is_refused_for_clients() {
    let fixture = new_fixture().await;
    let bundle = fixture.path("data/public/ca.pem");
    let clients = Some(ClientAuthentication { ca_file: bundle, is_required: false });
    let refused = fixture.tls(ListenerTlsSettings { clients, ..ListenerTlsSettings::default() });
    assert!(matches!(refused.err(), Some(TlsError::ClusterAuthority(_))));
}

#[tokio::test]
async fn damaged_revocation_list_among_the_authorities_is_refused() {
    let fixture = new_fixture().await;
    let ca_file = fixture.path("clients.pem");
    let damaged_list = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";
    std::fs::write(&ca_file, UserAuthority::new().certificate.pem() + damaged_list).expect("written");

    let clients = Some(ClientAuthentication { ca_file, is_required: true });
    let refused = fixture.tls(ListenerTlsSettings { clients, ..ListenerTlsSettings::default() });
    assert!(matches!(refused.err(), Some(TlsError::Unusable { reason, .. }) if reason.contains("revocation list")));
}

#[tokio::test]
async fn incomplete_tls_settings_are_refused() {
    let listener = ListenerSettings { certificate_file: Some("server.pem".into()), ..ListenerSettings::default() };
    assert!(matches!(ListenerTlsSettings::from_listener(&listener), Err(TlsError::HalfPair)));
    let listener =
        ListenerSettings { client_certificates: ClientCertificates::Required, ..ListenerSettings::default() };
    assert!(matches!(ListenerTlsSettings::from_listener(&listener), Err(TlsError::NoClientAuthority)));
    let fixture = new_fixture().await;
    let files =
        Some(CertificateFiles { certificate_file: fixture.path("missing.pem"), key_file: fixture.path("missing.key") });
    let missing = fixture.tls(ListenerTlsSettings { files, ..ListenerTlsSettings::default() });
    assert!(matches!(missing.err(), Some(TlsError::Read { path, .. }) if path.ends_with("missing.pem")));
}

/// A client with any certificate, also one that rustls's client would refuse.
fn presenting(
    trusted: &CertificateDer<'static>,
    (chain, key): Identity,
    version: &'static rustls::SupportedProtocolVersion,
) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.clone()).expect("an authority");
    let provider = lockgate_common::crypto::ring_provider();
    let key = provider.key_provider.load_private_key(key).expect("a key");
    let identity = rustls::sign::SingleCertAndKey::from(rustls::sign::CertifiedKey::new(chain, key));
    ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[version])
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(identity))
}

/// The principal of a client with this identity if `client_ca_file` contains `listed`, or the reason for its refusal.
async fn principal_of(fixture: &TlsFixture, listed: &str, identity: &Identity) -> Result<Principal, String> {
    fs::write(fixture.path("clients.pem"), listed).expect("written");
    let tls = fixture
        .tls(ListenerTlsSettings {
            clients: Some(ClientAuthentication { ca_file: fixture.path("clients.pem"), is_required: true }),
            ..ListenerTlsSettings::default()
        })
        .map_err(|error| error.to_string())?;
    let mut principal = None;
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let identity = (identity.0.clone(), identity.1.clone_key());
        let client = presenting(&fixture.trust.authority_certificate(), identity, version);
        let (server, refusal) = with_refusal_reason(async { handshake(tls.config(), client, "localhost") }).await;
        let server = server.map_err(|error| refusal.unwrap_or_else(|| format!("{version:?}: {error}")))?;
        principal = tls.principal(server.peer_certificates());
    }
    Ok(principal.expect("a principal"))
}

#[tokio::test]
async fn client_certificate_of_version_1_is_accepted_from_listed_authority() {
    let fixture = new_fixture().await;
    let text = include_str!("testdata/version-1.pem");
    let certificates = pem::certificates(text).expect("certificates");
    let identity = (vec![certificates[1].clone()], pem::private_key(text).expect("a key"));
    let listed = pem::certificate_text(&certificates[..1]);
    assert_eq!(principal_of(&fixture, &listed, &identity).await, Ok(Principal::user("OU=apps,CN=orders")));

    let refusal =
        principal_of(&fixture, &UserAuthority::new().certificate.pem(), &identity).await.expect_err("an unknown CA");
    for part in ["OU=apps,CN=orders", "version 1", "CN=users", "clients.pem", "openssl req"] {
        assert!(refusal.contains(part), "{part} in {refusal}");
    }
    // The client has another key than that of its certificate.
    let other = PrivateKeyDer::from(KeyPair::generate().expect("a key"));
    let refusal = principal_of(&fixture, &listed, &(identity.0.clone(), other)).await.expect_err("another key");
    assert!(refusal.contains("OU=apps,CN=orders") && refusal.contains("openssl genpkey"), "{refusal}");
    // The certificate names the same authority, but its signature is not that authority's.
    let mut forged = certificates[1].to_vec();
    *forged.last_mut().expect("a signature") ^= 1;
    let forged = (vec![CertificateDer::from(forged)], identity.1);
    principal_of(&fixture, &listed, &forged).await.expect_err("a forged signature");
}

#[tokio::test]
async fn own_certificate_of_version_1_is_served_if_the_key_belongs_to_it() {
    let fixture = new_fixture().await;
    let text = include_str!("testdata/version-1.pem");
    let certificates = pem::certificates(text).expect("certificates");
    let certificate = fixture.path("broker.pem");
    let key = fixture.path("broker.key");
    fs::write(&certificate, pem::certificate_text(&certificates[1..])).expect("written");
    fs::write(&key, text).expect("written");
    let settings = ListenerTlsSettings {
        files: Some(CertificateFiles { certificate_file: certificate, key_file: key.clone() }),
        ..ListenerTlsSettings::default()
    };
    let tls = fixture.tls(settings.clone()).expect("TLS");
    assert_eq!(tls.expires_at_ms(), certificate_expiry_ms(&certificates[1]));
    // rustls's client gets as far as the certificate's version. Kafka's clients are in the end-to-end tests.
    let refusal = handshake(tls.config(), client(&certificates[0], None), "orders").expect_err("no subjectAltName");
    assert!(refusal.to_string().contains("UnsupportedCertVersion"), "{refusal}");

    fs::write(&key, KeyPair::generate().expect("a key").serialize_pem()).expect("written");
    let refusal = fixture.tls(settings).err().expect("another key").to_string();
    assert!(refusal.contains("does not belong to the key in") && refusal.contains("broker.key"), "{refusal}");
}

#[tokio::test]
async fn listed_certificate_authenticates_only_its_holder() {
    let fixture = new_fixture().await;
    let self_signed = |is_ca: rcgen::IsCa, years: i64| {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "alice");
        params.is_ca = is_ca;
        params.not_after = time::OffsetDateTime::now_utc() + time::Duration::days(365 * years);
        let certificate = params.self_signed(&key).expect("a certificate");
        let identity: Identity = (vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        (certificate.pem(), identity, Issuer::new(params, key))
    };
    for is_ca in [rcgen::IsCa::NoCa, rcgen::IsCa::ExplicitNoCa, rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)]
    {
        let signs = !matches!(is_ca, rcgen::IsCa::ExplicitNoCa);
        let (listed, identity, issuer) = self_signed(is_ca, 1);
        assert_eq!(principal_of(&fixture, &listed, &identity).await, Ok(Principal::user("CN=alice")));
        let refusal =
            principal_of(&fixture, &UserAuthority::new().certificate.pem(), &identity).await.expect_err("unlisted");
        assert!(refusal.contains("CN=alice") && refusal.contains("self-signed"), "{refusal}");

        let certificate = UserAuthority { issuer, certificate: UserAuthority::new().certificate }.issue("admin", &[]);
        let admin = (vec![certificate.0.der().clone()], PrivateKeyDer::from(certificate.1));
        match principal_of(&fixture, &listed, &admin).await {
            Ok(principal) => assert!(signs, "{principal:?} by a client's key"),
            Err(refusal) => assert!(!signs && refusal.contains("marked as no authority"), "{refusal}"),
        }
    }
    let (listed, identity, _) = self_signed(rcgen::IsCa::NoCa, -1);
    let refusal = principal_of(&fixture, &listed, &identity).await.expect_err("expired");
    assert!(refusal.contains("it is valid from"), "{refusal}");
}

/// Certificates are created with the injected clock and checked by rustls with the system's.
#[test]
fn rustls_time_equals_system_clock() {
    let now = UnixTime::now().as_secs() as i64;
    assert!((now - SystemClock.now_ms() / 1000).abs() < 5);
}
