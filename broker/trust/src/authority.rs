//! The cluster's certificate authority. It signs certificates of brokers only: listeners do not accept it for client
//! certificates.
//!
//! Its own certificate is self-signed, or signed by the PKI of a company, whose clients then trust the brokers without
//! knowing this authority.
//!
//! The *path* of an authority is its certification path: its own certificate, followed by its issuers up to the root.

use std::collections::BTreeSet;
use std::ops::Range;

use lockgate_common::pem;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::X509Name;

/// Validity of an authority from its creation.
const AUTHORITY_LIFE: Duration = Duration::days(3650);
/// 2026-09-01 (seconds since 1970). Lockgate did not exist before, so a clock with an earlier time is wrong.
pub const EARLIEST_CLOCK_SECONDS: i64 = 1_788_220_800;
/// Brokers' certificates are valid from this time before their creation: the clocks of clients may be behind, or the
/// broker's clock may have been set to the time of another time zone.
const BACKDATE: Duration = Duration::days(1);
/// Brokers' certificates are short-lived, because there is no revocation. Brokers renew them automatically.
pub const CERTIFICATE_LIFE: Duration = Duration::days(7);
/// Time from the creation of a certificate to its renewal: two thirds of its life.
const RENEW_AFTER_MS: i64 = CERTIFICATE_LIFE.whole_milliseconds() as i64 / 3 * 2;

/// The cluster id follows it.
const COMMON_NAME_PREFIX: &str = "Lockgate CA ";
/// A cluster id is a UUID in URL-safe Base64, without padding.
const CLUSTER_ID_LENGTH: usize = 22;

pub(super) struct ClusterAuthority {
    issuer: Issuer<'static, KeyPair>,
    /// The authority's certificate, followed by its issuers up to the root. A self-signed one has no issuers.
    path: Vec<CertificateDer<'static>>,
}

/// A broker's certificate with its private key.
pub struct IssuedCertificate {
    pub certificate: CertificateDer<'static>,
    pub key: PrivateKeyDer<'static>,
    /// Certificates between this one and the root, which clients have to get with it.
    pub intermediates: Vec<CertificateDer<'static>>,
    /// The period in which the broker uses the certificate: from the start of its validity to its renewal (milliseconds
    /// since 1970). The start matters if the clock is set back: the certificate is then not valid yet, and is replaced.
    pub use_ms: Range<i64>,
    /// The authority's certificate. The broker also renews its certificate when the authority changes.
    pub signer: CertificateDer<'static>,
}

/// Whether this is the common name of an authority that signs brokers' certificates, in any cluster.
pub(super) fn is_authority_name(common_name: &str) -> bool {
    let Some(id) = common_name.strip_prefix(COMMON_NAME_PREFIX) else { return false };
    id.len() == CLUSTER_ID_LENGTH && id.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_".contains(&letter))
}

/// Whether a certificate of the CA bundle is a cluster's authority, as opposed to an issuer above it. Only a cluster's
/// authority has path length 0: an issuer with that limit could not have signed another authority.
pub(super) fn is_cluster_authority(certificate: &CertificateDer<'_>) -> bool {
    match X509Certificate::from_der(certificate) {
        Ok((_, parsed)) => match parsed.basic_constraints() {
            Ok(Some(constraints)) => constraints.value.path_len_constraint == Some(0),
            Ok(None) | Err(_) => false,
        },
        // A damaged certificate is not filtered out, so that the code that uses it reports the damage.
        Err(_) => true,
    }
}

pub(super) fn common_name<'a>(name: &'a X509Name<'_>) -> Option<&'a str> {
    name.iter_common_name().next()?.as_str().ok()
}

impl ClusterAuthority {
    /// Creates an authority, as one PEM text: key and certificate are stored together, or not at all.
    pub(super) fn generate(cluster_id: &str, now_ms: i64) -> Result<String, rcgen::Error> {
        let key = KeyPair::generate()?;

        // A machine may start its first broker before its clock is set, and clients keep the authority's certificate.
        // So the validity has to cover both the clock's time and the real time, which is `earliest` or later.
        let now = x509_time(now_ms);
        let earliest = x509_time(EARLIEST_CLOCK_SECONDS * 1_000);
        let mut params = authority_params(cluster_id);
        params.not_before = earliest.min(now - BACKDATE);
        params.not_after = earliest.max(now) + AUTHORITY_LIFE;

        let certificate = params.self_signed(&key)?;
        Ok(format!("{}{}", key.serialize_pem(), certificate.pem()))
    }

    /// Reads the key, the certificate, and its issuers if there are any. No error quotes the text, which is secret.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        let key = pem::private_key(text).map_err(|error| error.to_string())?;
        let path = pem::certificates(text).map_err(|error| error.to_string())?;
        let key = KeyPair::try_from(&key).map_err(|error| format!("its private key cannot be used: {error}"))?;
        let issuer = Issuer::from_ca_cert_der(&path[0], key)
            .map_err(|error| format!("its certificate cannot be used: {error}"))?;
        Ok(Self { issuer, path })
    }

    /// Returns this authority's private key and the certificates of `path` as one PEM text, for [`Self::read`].
    pub(super) fn text_with(&self, path: &[CertificateDer<'_>]) -> String {
        self.issuer.key().serialize_pem() + &pem::certificate_text(path)
    }

    /// A certificate signing request for the authority, as PEM text.
    pub(super) fn request(&self, cluster_id: &str) -> Result<String, rcgen::Error> {
        authority_params(cluster_id).serialize_request(self.issuer.key())?.pem()
    }

    pub(super) fn certificate(&self) -> &CertificateDer<'static> {
        &self.path[0]
    }

    /// The authority's certificate, followed by its issuers up to the root.
    pub(super) fn path(&self) -> &[CertificateDer<'static>] {
        &self.path
    }

    /// Whether another PKI has issued the certificate. Otherwise it is self-signed.
    pub(super) fn is_signed_by_pki(&self) -> bool {
        self.path.len() > 1
    }

    /// Start and end of the time in which the authority's certificate and all of its issuers are valid (seconds since
    /// 1970).
    pub(super) fn validity(&self) -> (i64, i64) {
        let mut from = i64::MIN;
        let mut until = i64::MAX;
        for certificate in &self.path {
            let (start, end) = match X509Certificate::from_der(certificate) {
                Ok((_, parsed)) => (parsed.validity().not_before.timestamp(), parsed.validity().not_after.timestamp()),
                // A damaged certificate counts as expired.
                Err(_) => (0, 0),
            };
            from = from.max(start);
            until = until.min(end);
        }
        (from, until)
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        let (_, parsed) = X509Certificate::from_der(self.certificate()).ok()?;
        common_name(parsed.subject())?.strip_prefix(COMMON_NAME_PREFIX).map(str::to_owned)
    }

    /// Creates a server certificate for these host names and addresses, with a new key.
    /// The certificate does not outlive the authority.
    ///
    /// If the authority has expired already, the certificate gets the usual life. Clients refuse that certificate. The
    /// command line does not check the authority's expiry, so it can still connect to replace the authority.
    pub(super) fn issue_server_certificate(
        &self,
        host_names: &BTreeSet<String>,
        now_ms: i64,
    ) -> Result<IssuedCertificate, rcgen::Error> {
        let params = CertificateParams::new(host_names.iter().cloned().collect::<Vec<_>>())?;
        let (_, authority_expiry_seconds) = self.validity();
        let authority_expiry_ms = authority_expiry_seconds.saturating_mul(1_000);
        let time_to_expiry = Duration::milliseconds(authority_expiry_ms.saturating_sub(now_ms));
        let life = if time_to_expiry.is_positive() { time_to_expiry.min(CERTIFICATE_LIFE) } else { CERTIFICATE_LIFE };
        self.sign(params, vec![ExtendedKeyUsagePurpose::ServerAuth], now_ms, life)
    }

    /// Creates a certificate for both ends of connections between brokers, with a new key. It contains this URI and no
    /// host names. Brokers trust the authority even after its expiry, so the certificate may outlive the authority.
    pub(super) fn issue_broker_certificate(&self, uri: &str, now_ms: i64) -> Result<IssuedCertificate, rcgen::Error> {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(uri.try_into()?)];
        let purposes = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, purposes, now_ms, CERTIFICATE_LIFE)
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        purposes: Vec<ExtendedKeyUsagePurpose>,
        now_ms: i64,
        life: Duration,
    ) -> Result<IssuedCertificate, rcgen::Error> {
        let key = KeyPair::generate()?;
        let now = x509_time(now_ms);

        params.distinguished_name = distinguished_name("Lockgate broker");
        params.not_before = now - BACKDATE;
        params.not_after = now + life;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;

        let certificate = params.signed_by(&key, &self.issuer)?.der().clone();
        let start_ms = now_ms.saturating_sub(BACKDATE.whole_milliseconds() as i64);
        let renew_after_ms = RENEW_AFTER_MS.min(life.whole_milliseconds() as i64);
        let use_ms = start_ms..now_ms.saturating_add(renew_after_ms);

        // Clients have the root already, which is the last certificate of the path.
        let intermediates = self.path[..self.path.len() - 1].to_vec();
        Ok(IssuedCertificate { certificate, key: key.into(), intermediates, use_ms, signer: self.path[0].clone() })
    }
}

/// The name, constraints and key usages of an authority, for both its self-signed certificate and its signing request.
fn authority_params(cluster_id: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(&format!("{COMMON_NAME_PREFIX}{cluster_id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// Converts the clock's time for use in a certificate. A year before 1970 or near X.509's limit of 9999 is replaced by
/// 2 January 1970. A certificate can then still be created, and clients report that it is not valid.
fn x509_time(now_ms: i64) -> OffsetDateTime {
    match OffsetDateTime::from_unix_timestamp_nanos(i128::from(now_ms) * 1_000_000) {
        Ok(now) if (1970..9000).contains(&now.year()) => now,
        _ => OffsetDateTime::UNIX_EPOCH + Duration::days(1),
    }
}
