//! Verifies client certificates. It accepts the certificates that Kafka accepts, as far as that is safe.
//! A certificate is *listed* if it is in the listener's `client_ca_file`.
//!
//! Unless it is revoked or has expired, a certificate is accepted in one of three ways:
//!
//! 1. It is listed itself.
//! 2. rustls finds a chain from it to a listed authority.
//! 3. It has a format that rustls refuses, but a listed authority has signed it directly. Kafka's users have two such
//!    formats: X.509 version 1 (`openssl x509 -req` without an extension file), and certificates that are marked as an
//!    authority (`openssl req -x509`).
//!
//! A listed certificate with `CA:FALSE` only authenticates its own holder: otherwise one client could create
//! certificates for all others.
//!
//! Certificates of brokers are always refused. Otherwise they would be accepted whenever a listed authority has signed
//! the cluster's authority.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::certificate::{ParsedCertificate, parse_certificate};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::X509Version;

use super::revocation::Revocations;
use super::subject;

/// A command that creates a client certificate, for OpenSSL 3.0 and later.
const OPENSSL_REQ: &str = "openssl req -x509 -new -key client.key -subj /CN=NAME -days 365 -addext basicConstraints=critical,CA:FALSE \
                    -addext extendedKeyUsage=clientAuth -out client.pem";

/// Longest part of a certificate's name in a message (characters).
const MAX_NAME_CHARACTERS: usize = 100;

tokio::task_local! {
    /// Why the client certificate of this task's handshake was refused. It is a task-local because all connections
    /// share the verifier, and rustls passes it no state of the connection.
    static REFUSAL: RefCell<Option<String>>;
}

/// Runs a handshake. If the client certificate is refused, also returns the reason, which rustls's error does not
/// contain.
pub async fn with_refusal_reason<T>(handshake: impl Future<Output = T>) -> (T, Option<String>) {
    REFUSAL
        .scope(RefCell::default(), async {
            let output = handshake.await;
            let refusal_reason = REFUSAL.with(RefCell::take);
            (output, refusal_reason)
        })
        .await
}

/// Stores the explanation for [`with_refusal_reason`], if that function runs the handshake. Returns `error` unchanged.
fn record_refusal(explanation: String, error: Error) -> Error {
    let _ = REFUSAL.try_with(|refusal| refusal.replace(Some(explanation)));
    error
}

/// Cuts a name for a message, since the client chooses its length.
fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME_CHARACTERS).collect()
}

/// The message for a handshake signature that cannot be verified.
fn signature_refusal(certificate: &CertificateDer<'_>) -> String {
    let name = shortened(&subject::subject_rfc2253(certificate).unwrap_or_default());
    format!(
        "the client certificate {name:?} is refused: its key did not make the client's signature, or is of a kind that is not \
         supported; make one with `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out client.key`, and a \
         certificate with `{OPENSSL_REQ} -CA ca.pem -CAkey ca.key`"
    )
}

/// Whether the certificate is of X.509 version 1, or marked as an authority.
fn has_format_refused_by_rustls(client: &ParsedCertificate<'_>) -> bool {
    // Certificates before version 3 cannot have the mark, so `is_authority` is true for all of them.
    client.is_authority()
}

#[derive(Debug)]
pub(super) struct ClientCertificateVerifier {
    /// The file with the listed certificates, for messages.
    ca_file: PathBuf,
    listed: Vec<CertificateDer<'static>>,
    /// Subjects of all listed certificates, so that clients know which certificate to send.
    subject_hints: Vec<DistinguishedName>,
    /// Verifies chains to listed authorities. `None` if there are none.
    chain_verifier: Option<Arc<dyn ClientCertVerifier>>,
    is_required: bool,
    revocations: Arc<Revocations>,
    algorithms: WebPkiSupportedAlgorithms,
    has_warned_of_authority: AtomicBool,
}

impl ClientCertificateVerifier {
    pub(super) fn new(
        file: &Path,
        listed: Vec<CertificateDer<'static>>,
        is_required: bool,
        revocations: Arc<Revocations>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let mut all_certificates = RootCertStore::empty();
        let mut authorities = RootCertStore::empty();
        for certificate in &listed {
            all_certificates.add(certificate.clone()).map_err(|error| error.to_string())?;
            if parse_certificate(certificate).map_err(|error| error.to_string())?.may_sign() {
                authorities.add(certificate.clone()).map_err(|error| error.to_string())?;
            }
        }

        let algorithms = provider.signature_verification_algorithms;
        let chains = if authorities.is_empty() {
            None
        } else {
            let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(authorities), provider);
            Some(builder.build().map_err(|error| error.to_string())?)
        };

        Ok(Self {
            ca_file: file.to_owned(),
            listed,
            subject_hints: all_certificates.subjects(),
            chain_verifier: chains,
            is_required,
            revocations,
            algorithms,
            has_warned_of_authority: AtomicBool::new(false),
        })
    }

    /// Accepts or refuses a client's certificate, in the order of the module's description.
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let client = parse_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if client.belongs_to_brokers() {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        if self.revocations.contains_any(std::slice::from_ref(certificate))
            || self.revocations.contains_any(intermediates)
        {
            return Err(CertificateError::Revoked.into());
        }

        if self.listed.iter().any(|listed| listed == certificate) {
            self.warn_once_of_authority(&client, certificate);
            return if client.is_valid_at(now) { Ok(()) } else { Err(CertificateError::Expired.into()) };
        }

        let chain_result = self.check_chain_with_rustls(certificate, intermediates, now);
        if chain_result.is_err() && self.is_acceptable_despite_format(&client, now) {
            return Ok(());
        }
        chain_result
    }

    fn check_chain_with_rustls(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let Some(chains) = &self.chain_verifier else { return Err(CertificateError::UnknownIssuer.into()) };
        chains.verify_client_cert(certificate, intermediates, now)?;
        Ok(())
    }

    /// Checks dates, key usage and signature in place of rustls, for a certificate whose format rustls refuses.
    fn is_acceptable_despite_format(&self, client: &ParsedCertificate<'_>, now: UnixTime) -> bool {
        has_format_refused_by_rustls(client)
            && client.is_valid_at(now)
            && client.is_for_clients()
            && self.signed_by_listed(client)
    }

    /// Warns the first time that a client presents a listed certificate that can also sign other certificates.
    fn warn_once_of_authority(&self, client: &ParsedCertificate<'_>, certificate: &CertificateDer<'_>) {
        if !client.may_sign() {
            return;
        }

        let has_warned_before = self.has_warned_of_authority.swap(true, Ordering::Relaxed);
        if !has_warned_before {
            tracing::warn!(
                subject = subject::subject_rfc2253(certificate),
                file = %self.ca_file.display(),
                "client certificate is an authority: its holder can create certificates for any user. List one that is created with \
                 `{OPENSSL_REQ}`"
            );
        }
    }

    /// Whether a listed authority signed the certificate directly. Authorities with name constraints do not count,
    /// since those are not checked here.
    fn signed_by_listed(&self, client: &ParsedCertificate<'_>) -> bool {
        self.parsed_listed_certificates().any(|signer| {
            let has_no_name_constraints = matches!(signer.x509.name_constraints(), Ok(None));
            signer.may_sign()
                && has_no_name_constraints
                && client.names_as_issuer(&signer)
                && client.is_signed_by(&signer, &self.algorithms)
        })
    }

    /// Whether the client's key has signed `message`. In TLS 1.2, one signature scheme can stand for several algorithms,
    /// of which one has to verify the signature.
    fn is_valid_tls12_signature(
        &self,
        client: &ParsedCertificate<'_>,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> bool {
        let scheme_entry = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let Some((_, algorithms)) = scheme_entry else { return false };
        algorithms.iter().any(|algorithm| client.has_signed(*algorithm, message, signed.signature()))
    }

    fn parsed_listed_certificates(&self) -> impl Iterator<Item = ParsedCertificate<'_>> {
        self.listed.iter().filter_map(|certificate| parse_certificate(certificate).ok())
    }

    /// The message for a certificate that [`Self::check`] has refused with `error`.
    fn explain(&self, certificate: &CertificateDer<'_>, now: UnixTime, error: &Error) -> String {
        let Ok(client) = parse_certificate(certificate) else {
            return "the client's certificate cannot be read".to_owned();
        };

        let name = shortened(&subject::subject_rfc2253(certificate).unwrap_or_default());
        let reason = self.reason_and_remedy(&client, now, error);
        format!("the client certificate {name:?} is refused: {reason}")
    }

    /// Names the first fault of a refused certificate, and what to do about it.
    fn reason_and_remedy(&self, client: &ParsedCertificate<'_>, now: UnixTime, error: &Error) -> String {
        let issuer = shortened(&client.x509.issuer().to_string());
        let file = self.ca_file.display();
        let remedy = format!("make one with `{OPENSSL_REQ} -CA ca.pem -CAkey ca.key`");

        if client.belongs_to_brokers() {
            return format!("it is that of a broker, or of an authority that signs brokers; {remedy}");
        }
        if matches!(error, Error::InvalidCertificate(CertificateError::Revoked)) {
            return format!("it or its issuer {issuer:?} is revoked");
        }
        if !client.is_valid_at(now) {
            let validity = client.x509.validity();
            return format!("it is valid from {} to {}; {remedy}", validity.not_before, validity.not_after);
        }

        let is_self_issued = client.names_as_issuer(client);
        if is_self_issued {
            return format!("it is self-signed, and not in {file}; add it there, or {remedy}");
        }

        let listed_issuer = self.parsed_listed_certificates().find(|listed| client.names_as_issuer(listed));
        if listed_issuer.is_some_and(|listed| !listed.may_sign()) {
            return format!(
                "its issuer {issuer:?} is in {file}, but is marked as no authority; make one with `openssl req -x509 -new -key \
                 ca.key -subj /CN=CA -days 3650 -addext basicConstraints=critical,CA:TRUE -out ca.pem`"
            );
        }

        if has_format_refused_by_rustls(client) && !self.signed_by_listed(client) {
            let form =
                if client.x509.version() == X509Version::V3 { "marked as an authority" } else { "of X.509 version 1" };
            return format!(
                "it is {form}, which is accepted only when its issuer {issuer:?} itself is in {file}; add that, or {remedy}"
            );
        }
        if matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer)) {
            return format!(
                "its issuer {issuer:?} does not lead to an authority in {file}; add the issuer there, or {remedy}"
            );
        }
        if !client.is_for_clients() {
            return format!("its key usage does not allow client authentication; {remedy}");
        }
        format!("{error}; {remedy}")
    }
}

impl ClientCertVerifier for ClientCertificateVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subject_hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.check(end_entity, intermediates, now) {
            Ok(()) => Ok(ClientCertVerified::assertion()),
            Err(error) => Err(record_refusal(self.explain(end_entity, now, &error), error)),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let client = parse_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if !self.is_valid_tls12_signature(&client, message, signed) {
            return Err(record_refusal(signature_refusal(certificate), CertificateError::BadSignature.into()));
        }
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // rustls's usual function does not parse certificates of version 1, so only the key is passed.
        let client = parse_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(client.x509.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            .map_err(|error| record_refusal(signature_refusal(certificate), error))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
