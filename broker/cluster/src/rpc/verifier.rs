//! Authentication of brokers. A broker's certificate has to be valid and signed by an authority of the cluster. Its
//! only name has to be a URI that names the cluster and the broker's incarnation.
//!
//! Host names are not checked, since brokers advertise various addresses. The certificates of the listeners for clients
//! come from the same authority but lack the URI, so they are refused.

use std::fmt;
use std::sync::Arc;

use lockgate_cluster_state::Incarnation;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerIncompatible, RootCertStore,
    SignatureScheme,
};
use uuid::Uuid;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Verifies brokers as clients and as servers.
pub(super) struct BrokerVerifier {
    authorities: Arc<RootCertStore>,
    /// It checks everything but the name.
    standard_client_verifier: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    broker_uri_prefix: String,
}

impl BrokerVerifier {
    pub(super) fn new(
        authorities: RootCertStore,
        broker_uri_prefix: String,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let authorities = Arc::new(authorities);
        let standard_client_verifier =
            WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider.clone()).build()?;
        Ok(Self {
            authorities,
            standard_client_verifier,
            algorithms: provider.signature_verification_algorithms,
            broker_uri_prefix,
        })
    }

    /// Checks that the certificate's only name is a URI that consists of this cluster's prefix and an incarnation.
    fn check_name(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let incarnation = only_uri(certificate)?.and_then(|uri| uri.strip_prefix(self.broker_uri_prefix.as_str()));
        let names_broker = incarnation.is_some_and(|text| Uuid::try_parse(text).is_ok());
        if !names_broker {
            return Err(CertificateError::Other(OtherError(Arc::new(NotABroker))).into());
        }
        Ok(())
    }
}

/// Reads the incarnation from the end of the URI in a certificate that has been verified already.
pub(super) fn incarnation_of(certificate: &CertificateDer<'_>) -> Option<Incarnation> {
    let Ok(Some(uri)) = only_uri(certificate) else { return None };
    let uuid_start = uri.len().checked_sub(uuid::fmt::Hyphenated::LENGTH)?;
    let uuid_text = uri.get(uuid_start..)?;
    Uuid::try_parse(uuid_text).ok().map(Incarnation)
}

/// Returns the certificate's URI if that is its only name, and otherwise `None`.
fn only_uri<'a>(certificate: &'a CertificateDer<'_>) -> Result<Option<&'a str>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Ok(None) };
    match names.value.general_names.as_slice() {
        [GeneralName::URI(uri)] => Ok(Some(*uri)),
        _ => Ok(None),
    }
}

/// The certificate is from the cluster's authority, but not for a broker.
#[derive(thiserror::Error)]
#[error("the certificate does not belong to a broker of this cluster")]
struct NotABroker;

impl fmt::Debug for NotABroker {
    /// Writes the text for operators, because rustls uses this format for errors of other libraries.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Debug for BrokerVerifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BrokerVerifier").field("prefix", &self.broker_uri_prefix).finish_non_exhaustive()
    }
}

impl ClientCertVerifier for BrokerVerifier {
    /// Names no authorities: brokers have only one certificate, and others need not learn which authorities are
    /// accepted.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.standard_client_verifier.verify_client_cert(end_entity, intermediates, now)?;
        self.check_name(end_entity)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for BrokerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.authorities, intermediates, now, algorithms)?;
        self.check_name(end_entity)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
