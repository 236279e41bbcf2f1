//! Verifies client certificates. It accepts the certificates that Kafka accepts, as far as that is safe.
//! A certificate is *listed* if it is in the listener's `client_ca_file`.
//!
//! rustls refuses two kinds of certificates that Kafka's users have: those of X.509 version 1 (`openssl x509 -req`
//! without an extension file), and those marked as an authority (`openssl req -x509`). They are accepted if they are
//! listed, or if a listed authority signed them directly. A listed certificate with `CA:FALSE` only authenticates its
//! own holder: otherwise one client could create certificates for all others.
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
const NAME_CHARACTERS: usize = 100;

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
    name.chars().take(NAME_CHARACTERS).collect()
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

#[derive(Debug)]
pub(super) struct ClientCertificateVerifier {
    /// The file with the listed certificates, for messages.
    file: PathBuf,
    listed: Vec<CertificateDer<'static>>,
    /// Subjects of all listed certificates, so that clients know which certificate to send.
    hints: Vec<DistinguishedName>,
    /// Verifies chains to listed authorities. `None` if there are none.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    /// Whether a client without a certificate is refused.
    required: bool,
    revocations: Arc<Revocations>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether the warning about clients with an authority's certificate was logged.
    warned: AtomicBool,
}

impl ClientCertificateVerifier {
    pub(super) fn new(
        file: &Path,
        listed: Vec<CertificateDer<'static>>,
        required: bool,
        revocations: Arc<Revocations>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let mut all_certificates = RootCertStore::empty();
        let mut authorities = RootCertStore::empty();
        for certificate in &listed {
            all_certificates.add(certificate.clone()).map_err(|error| error.to_string())?;
            if parse_certificate(certificate)?.may_sign() {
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
            file: file.to_owned(),
            listed,
            hints: all_certificates.subjects(),
            chains,
            required,
            revocations,
            algorithms,
            warned: AtomicBool::new(false),
        })
    }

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

        let chain_error = match &self.chains {
            Some(chains) => match chains.verify_client_cert(certificate, intermediates, now) {
                Ok(_) => return Ok(()),
                Err(error) => error,
            },
            None => CertificateError::UnknownIssuer.into(),
        };

        // rustls refuses certificates of version 1 and those marked as an authority, so these get a second check here.
        // `is_authority` is true for both kinds.
        let has_refused_format = client.is_authority();
        if has_refused_format && client.is_valid_at(now) && client.is_for_clients() && self.signed_by_listed(&client) {
            return Ok(());
        }
        Err(chain_error)
    }

    /// Warns the first time that a client presents a listed certificate that can also sign other certificates.
    fn warn_once_of_authority(&self, client: &ParsedCertificate<'_>, certificate: &CertificateDer<'_>) {
        if !client.may_sign() {
            return;
        }

        let has_warned_before = self.warned.swap(true, Ordering::Relaxed);
        if !has_warned_before {
            tracing::warn!(
                subject = subject::subject_rfc2253(certificate),
                file = %self.file.display(),
                "client certificate is an authority: its holder can create certificates for any user. List one that is created with \
                 `{OPENSSL_REQ}`"
            );
        }
    }

    /// Whether a listed authority signed the certificate directly. Authorities with name constraints do not count,
    /// since those are not checked here.
    fn signed_by_listed(&self, client: &ParsedCertificate<'_>) -> bool {
        self.parsed_listed_certificates().any(|signer| {
            let has_no_name_constraints = matches!(signer.0.name_constraints(), Ok(None));
            signer.may_sign()
                && has_no_name_constraints
                && client.names_as_issuer(&signer)
                && client.is_signed_by(&signer, &self.algorithms)
        })
    }

    fn parsed_listed_certificates(&self) -> impl Iterator<Item = ParsedCertificate<'_>> {
        self.listed.iter().filter_map(|certificate| parse_certificate(certificate).ok())
    }

    /// The reason for the refusal, and what to do about it.
    fn explain(&self, certificate: &CertificateDer<'_>, now: UnixTime, error: &Error) -> String {
        let Ok(client) = parse_certificate(certificate) else {
            return "the client's certificate cannot be read".to_owned();
        };

        let name = shortened(&subject::subject_rfc2253(certificate).unwrap_or_default());
        let issuer = shortened(&client.0.issuer().to_string());
        let file = self.file.display();
        let signer = self.parsed_listed_certificates().find(|signer| client.names_as_issuer(signer));
        let is_self_issued = client.names_as_issuer(&client);

        let make = format!("make one with `{OPENSSL_REQ} -CA ca.pem -CAkey ca.key`");
        let reason = if client.belongs_to_brokers() {
            format!("it is that of a broker, or of an authority that signs brokers; {make}")
        } else if matches!(error, Error::InvalidCertificate(CertificateError::Revoked)) {
            format!("it or its issuer {issuer:?} is revoked")
        } else if !client.is_valid_at(now) {
            let validity = client.0.validity();
            format!("it is valid from {} to {}; {make}", validity.not_before, validity.not_after)
        } else if is_self_issued {
            format!("it is self-signed, and not in {file}; add it there, or {make}")
        } else if signer.as_ref().is_some_and(|signer| !signer.may_sign()) {
            format!(
                "its issuer {issuer:?} is in {file}, but is marked as no authority; make one with `openssl req -x509 -new -key \
                 ca.key -subj /CN=CA -days 3650 -addext basicConstraints=critical,CA:TRUE -out ca.pem`"
            )
        } else if client.is_authority() && !self.signed_by_listed(&client) {
            let form =
                if client.0.version() == X509Version::V3 { "marked as an authority" } else { "of X.509 version 1" };
            format!(
                "it is {form}, which is accepted only when its issuer {issuer:?} itself is in {file}; add that, or {make}"
            )
        } else if matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer)) {
            format!("its issuer {issuer:?} does not lead to an authority in {file}; add the issuer there, or {make}")
        } else if !client.is_for_clients() {
            format!("its key usage does not allow client authentication; {make}")
        } else {
            format!("{error}; {make}")
        };
        format!("the client certificate {name:?} is refused: {reason}")
    }
}

impl ClientCertVerifier for ClientCertificateVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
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
        let scheme_entry = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let is_signed = scheme_entry.is_some_and(|(_, algorithms)| {
            algorithms.iter().any(|algorithm| client.has_signed(*algorithm, message, signed.signature()))
        });
        if !is_signed {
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
        let key = SubjectPublicKeyInfoDer::from(client.0.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            .map_err(|error| record_refusal(signature_refusal(certificate), error))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
