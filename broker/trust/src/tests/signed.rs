//! Rotation to an authority that the PKI of a company has signed.

use lockgate_common::pem;
use lockgate_extensions::{AuthorityStage, AuthorityStep};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};
use time::{Duration, OffsetDateTime};

use super::rotation::step;
use super::*;
use crate::testing::CompanyPki;

const DAY_MS: i64 = 86_400_000;

struct Fixture {
    folder: TempDir,
    clock: Arc<ManualClock>,
    trust: ClusterTrust,
}

async fn fixture() -> Fixture {
    let folder = TempDir::new().expect("a folder");
    let clock = Arc::new(ManualClock::at(NOW_MS));
    let trust = open_in_folder(folder.path(), &[], clock.clone()).await.expect("the folder can be used");
    Fixture { folder, clock, trust }
}

impl Fixture {
    async fn step(&self, one: AuthorityStep) -> AuthorityStage {
        step(&self.trust, &self.clock, one).await.unwrap_or_else(|error| panic!("{one:?}: {error}"))
    }

    fn bundle(&self) -> Vec<CertificateDer<'static>> {
        pem::certificates(&fs::read_to_string(self.folder.path().join(CA_BUNDLE)).expect("text")).expect("certificates")
    }

    /// Switches to an authority that the PKI has signed, and returns its certificate.
    async fn adopt(&self, pki: &CompanyPki) -> CertificateDer<'static> {
        let request = self.trust.request_authority_certificate().await.expect("a request");
        self.trust.begin_with_certificate(&pki.answer(&request)).await.expect("accepted");
        self.step(AuthorityStep::Switch).await;
        self.step(AuthorityStep::Finish).await;
        self.trust.authority_certificate()
    }
}

#[tokio::test]
async fn rotation_uses_certificate_of_company() {
    let fixture = fixture().await;
    let pki = CompanyPki::default();
    let trust = &fixture.trust;
    let own = fixture.trust.authority_certificate();
    let request = trust.request_authority_certificate().await.expect("a request");
    let key = |request: &str| {
        let parsed = rcgen::CertificateSigningRequestParams::from_pem(request).expect("a request");
        rcgen::PublicKeyData::der_bytes(&parsed.public_key).to_vec()
    };
    assert_eq!(key(&trust.request_authority_certificate().await.expect("again")), key(&request));
    assert!(!request.contains("PRIVATE KEY"));
    // Clients notice nothing, and there is nothing to switch to.
    assert_eq!(fixture.bundle(), std::slice::from_ref(&own));
    let error = trust.rotate_authority(AuthorityStep::Switch).await.expect_err("not begun");
    assert!(error.to_string().contains("begin first"), "{error}");
    assert_eq!(fixture.step(AuthorityStep::Finish).await, AuthorityStage::Settled);

    let answer = pki.answer(&request).replace('\n', "\r\n");
    for _ in 0..2 {
        let progress = trust.begin_with_certificate(&answer).await.expect("accepted");
        assert_eq!(progress.stage, AuthorityStage::Begun);
    }
    let signed = pem::certificates(&answer).expect("certificates");
    assert_eq!(fixture.bundle(), [vec![own.clone()], signed.clone()].concat());
    assert_eq!(trust.trusted_authorities().await.expect("a bundle"), [own.clone(), signed[0].clone()]);
    assert_eq!(trust.authority_certificate(), own);
    assert_eq!(fixture.step(AuthorityStep::Switch).await, AuthorityStage::Switched);
    let error = trust.request_authority_certificate().await.expect_err("one rotation after the other");
    assert!(error.to_string().contains("finish"), "{error}");
    assert_eq!(fixture.step(AuthorityStep::Finish).await, AuthorityStage::Settled);
    assert_eq!(trust.begin_with_certificate(&answer).await.expect("done before").stage, AuthorityStage::Settled);

    let issued = trust.issue_server_certificate().expect("issued");
    assert_eq!(issued.intermediates, signed[..2]);
    assert_eq!(fixture.bundle(), signed);
    assert_eq!(trust.trusted_authorities().await.expect("a bundle"), signed[..1]);
    let again = open_in_folder(fixture.folder.path(), &[], fixture.clock.clone()).await.expect("a restart");
    assert_eq!((again.authority_certificate(), again.cluster_id()), (signed[0].clone(), trust.cluster_id()));
    assert_eq!(fixture.bundle(), signed);
}

#[tokio::test]
async fn cluster_returns_to_authority_of_its_own_only_if_asked() {
    let fixture = fixture().await;
    let pki = CompanyPki::default();
    let signed = fixture.adopt(&pki).await;
    for has_request in [false, true] {
        if has_request {
            fixture.trust.request_authority_certificate().await.expect("a request");
        }
        let before = contents(fixture.folder.path());
        let error = fixture.trust.rotate_authority(AuthorityStep::Begin).await.expect_err("not asked for");
        assert!(error.to_string().contains("--self-signed"), "{error}");
        assert_eq!(contents(fixture.folder.path()), before);
    }

    assert_eq!(fixture.step(AuthorityStep::BeginSelfSigned).await, AuthorityStage::Begun);
    assert_eq!(fixture.bundle()[..3], [signed.clone(), pki.intermediate.clone(), pki.root.clone()]);
    assert_eq!(fixture.step(AuthorityStep::Switch).await, AuthorityStage::Switched);
    assert_eq!(fixture.step(AuthorityStep::Finish).await, AuthorityStage::Settled);
    let own = fixture.trust.authority_certificate();
    assert_ne!(own, signed);
    assert_eq!(fixture.bundle(), [own]);
    assert!(fixture.trust.issue_server_certificate().expect("issued").intermediates.is_empty());
}

/// Without a certificate, the requested authority signs its own one. It can still be replaced before the switch.
#[tokio::test]
async fn begin_after_request_uses_requested_key() {
    let fixture = fixture().await;
    let pki = CompanyPki::default();
    let request = fixture.trust.request_authority_certificate().await.expect("a request");
    fixture.step(AuthorityStep::Begin).await;
    assert_eq!(fixture.bundle().len(), 2);
    fixture.trust.begin_with_certificate(&pki.answer(&request)).await.expect("the same key");
    assert_eq!(fixture.bundle().len(), 4);
    fixture.step(AuthorityStep::Switch).await;
    assert_eq!(fixture.trust.issue_server_certificate().expect("issued").intermediates.len(), 2);
}

#[tokio::test]
async fn unusable_certificates_are_refused_and_change_nothing() {
    let fixture = fixture().await;
    let pki = CompanyPki::default();
    let begin = async |certificates: &[CertificateDer<'static>]| {
        let before = contents(fixture.folder.path());
        let result = fixture.trust.begin_with_certificate(&pem::certificate_text(certificates)).await;
        assert_eq!(contents(fixture.folder.path()), before);
        let error = result.expect_err("refused");
        assert!(matches!(error, TrustError::Refused(_)), "{error}");
        error.to_string()
    };
    let root = pki.root.clone();
    let between = pki.intermediate.clone();
    let error = begin(std::slice::from_ref(&root)).await;
    assert!(error.contains("rotate-ca request"), "{error}");

    let request = fixture.trust.request_authority_certificate().await.expect("a request");
    let good = pki.sign(&request, |_| {});
    let other = fixture_request().await;
    type Change = fn(&mut CertificateParams);
    let changed: [(Change, &str); 9] = [
        (|params| params.is_ca = IsCa::ExplicitNoCa, "not a CA certificate"),
        (|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "SubordinateCACertificate_PathLen0/V1"),
        (|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)), "pathlen:0"),
        (|params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature], "keyCertSign"),
        (|params| params.distinguished_name.push(DnType::CommonName, "events"), "keep the name of the request"),
        (|params| params.not_after = at(NOW_MS - DAY_MS), "is valid from"),
        (|params| params.not_before = at(NOW_MS + DAY_MS), "is valid from"),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection], "serverAuth"),
        (
            |params| {
                let permitted = vec![rcgen::GeneralSubtree::DnsName("example.com".to_owned())];
                params.name_constraints =
                    Some(rcgen::NameConstraints { permitted_subtrees: permitted, excluded_subtrees: vec![] });
            },
            "localhost",
        ),
    ];
    for (change, expected) in changed {
        let error = begin(&[pki.sign(&request, change), between.clone(), root.clone()]).await;
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let unrelated = CompanyPki::default();
    for (certificates, expected) in [
        (vec![good.clone(), between.clone()], "CN=Company root"),
        (vec![good.clone()], "CN=Company intermediate"),
        (vec![good.clone(), root.clone()], "and not by"),
        (vec![good.clone(), root.clone(), between.clone()], "put the certificate for the request first"),
        (vec![root.clone(), between.clone(), good.clone()], "begins with \"CN=Company root\""),
        (vec![good.clone(), between.clone(), root.clone(), between.clone()], "more certificates follow it"),
        (vec![good.clone(), between.clone(), unrelated.root], "not signed by the key of \"CN=Company root\""),
        (vec![good.clone(), unrelated.intermediate, root.clone()], "not signed by the key"),
        (vec![pki.sign(&other, |_| {}), between.clone(), root.clone()], "does not match the key"),
    ] {
        let error = begin(&certificates).await;
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let change: [(Change, &str); 2] = [
        (|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), "larger path length"),
        (|params| params.not_after = at(NOW_MS - DAY_MS), "\"CN=Company intermediate\" is valid from"),
    ];
    for (change, expected) in change {
        let pki = CompanyPki::with(change);
        let error = begin(&[pki.sign(&request, |_| {}), pki.intermediate, pki.root]).await;
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let error = fixture.trust.begin_with_certificate("garbage").await.expect_err("no certificate").to_string();
    assert!(error.contains("-----BEGIN"), "{error}");
    // Repeated certificates do no harm.
    let twice = [good, between.clone(), between, root.clone(), root];
    fixture.trust.begin_with_certificate(&pem::certificate_text(&twice)).await.expect("accepted");
    assert_eq!(fixture.bundle().len(), 4);
}

/// A request of another cluster.
async fn fixture_request() -> String {
    fixture().await.trust.request_authority_certificate().await.expect("a request")
}

fn at(time_ms: i64) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH + Duration::milliseconds(time_ms)
}

/// Clients refuse brokers when any issuer has ended. Listeners' certificates end no later, and after that they are valid
/// again, so that the command line can replace the authority.
#[tokio::test]
async fn earliest_end_of_issuers_counts() {
    let fixture = fixture().await;
    let end_ms = NOW_MS + 30 * DAY_MS;
    fixture.adopt(&CompanyPki::with(|params| params.not_after = at(NOW_MS + 30 * DAY_MS))).await;
    assert_eq!(fixture.trust.authority_validity().1, end_ms / 1_000);
    let issue = |days_left: i64| {
        fixture.clock.advance(end_ms - days_left * DAY_MS - fixture.clock.now_ms());
        let issued = fixture.trust.issue_server_certificate().expect("issued");
        let expiry = certificate::parse_certificate(&issued.certificate).expect("readable").x509.validity().not_after;
        (expiry.timestamp() * 1_000, issued.use_ms)
    };
    let (expires_ms, use_ms) = issue(20);
    assert_eq!((expires_ms, use_ms.end), (end_ms - 13 * DAY_MS, end_ms - 20 * DAY_MS + 7 * DAY_MS / 3 * 2));
    let (expires_ms, use_ms) = issue(1);
    assert_eq!((expires_ms, use_ms.end), (end_ms, end_ms));
    assert_eq!(issue(0).0, end_ms + 7 * DAY_MS);
}

#[tokio::test]
async fn start_restores_missing_issuers_in_bundle() {
    let fixture = fixture().await;
    let pki = CompanyPki::default();
    let signed = fixture.adopt(&pki).await;
    let path = [signed.clone(), pki.intermediate.clone(), pki.root.clone()];
    for (before, after) in [
        (vec![signed.clone()], path.to_vec()),
        (vec![pki.root.clone(), signed.clone()], vec![pki.root.clone(), signed.clone(), pki.intermediate.clone()]),
        (vec![pki.root.clone()], path.to_vec()),
    ] {
        fs::write(fixture.folder.path().join(CA_BUNDLE), certificate_text(&before)).expect("written");
        open_in_folder(fixture.folder.path(), &[], fixture.clock.clone()).await.expect("a restart");
        assert_eq!(fixture.bundle(), after);
    }
}
