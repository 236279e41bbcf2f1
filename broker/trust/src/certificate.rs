//! Questions about a certificate: whether it belongs to an authority, which uses it allows, and whose key signed it.

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use x509_parser::asn1_rs::Any;
use x509_parser::oid_registry::{OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE};
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509Error, X509Version};
use x509_parser::x509::X509Name;

use super::BROKER_SCHEME;
use super::authority::is_authority_name;

/// A parsed certificate, which answers the questions that rustls does not.
pub struct ParsedCertificate<'a> {
    pub x509: X509Certificate<'a>,
}

/// The message continues one that names the file or text with the certificate.
#[derive(Debug, thiserror::Error)]
#[error("a certificate in it cannot be read")]
pub enum InvalidCertificate {
    Malformed(#[source] X509Error),
    TrailingBytes,
}

pub fn parse_certificate<'a>(certificate: &'a CertificateDer<'_>) -> Result<ParsedCertificate<'a>, InvalidCertificate> {
    match X509Certificate::from_der(certificate) {
        Ok(([], parsed)) => Ok(ParsedCertificate { x509: parsed }),
        Ok(_) => Err(InvalidCertificate::TrailingBytes),
        Err(error) => Err(InvalidCertificate::Malformed(error.into())),
    }
}

impl<'a> ParsedCertificate<'a> {
    /// Whether this certificate's issuer is the subject of `other`. The signature is not checked.
    pub(crate) fn names_as_issuer(&self, other: &ParsedCertificate<'_>) -> bool {
        self.x509.issuer().as_raw() == other.x509.subject().as_raw()
    }

    /// Whether the certificate is marked as an authority. Before version 3 there is no such mark, so all of them count
    /// as authorities.
    pub fn is_authority(&self) -> bool {
        match self.x509.version() {
            X509Version::V3 => matches!(self.x509.basic_constraints(), Ok(Some(constraints)) if constraints.value.ca),
            _ => true,
        }
    }

    /// Whether a certificate in `client_ca_file` may sign others. Some authorities have no basic constraints, so only
    /// certificates with an explicit `CA:FALSE` are excluded.
    pub fn may_sign(&self) -> bool {
        self.is_authority() || matches!(self.x509.basic_constraints(), Ok(None))
    }

    pub fn is_valid_at(&self, now: UnixTime) -> bool {
        let validity = self.x509.validity();
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now)
    }

    /// Whether the key usage allows client authentication, and there are no unknown critical extensions.
    pub fn is_for_clients(&self) -> bool {
        self.x509.extensions().iter().all(|extension| match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) => usage.client_auth || usage.any,
            ParsedExtension::KeyUsage(usage) => usage.digital_signature(),
            ParsedExtension::BasicConstraints(_) | ParsedExtension::SubjectAlternativeName(_) => true,
            // A key usage that cannot be read may be one that excludes clients.
            _ if extension.oid == OID_X509_EXT_KEY_USAGE || extension.oid == OID_X509_EXT_EXTENDED_KEY_USAGE => false,
            _ => !extension.critical,
        })
    }

    /// Whether this is a broker's certificate, or its issuer or subject is the authority of any Lockgate cluster.
    pub fn belongs_to_brokers(&self) -> bool {
        self.has_broker_uri()
            || names_cluster_authority(self.x509.issuer())
            || names_cluster_authority(self.x509.subject())
    }

    fn has_broker_uri(&self) -> bool {
        let Ok(Some(names)) = self.x509.subject_alternative_name() else { return false };
        names
            .value
            .general_names
            .iter()
            .any(|name| matches!(name, GeneralName::URI(uri) if uri.starts_with(BROKER_SCHEME)))
    }

    /// Whether the signer's key signed this certificate. False also if the signature is malformed.
    pub fn is_signed_by(&self, signer: &ParsedCertificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        let Some(parts) = elements(self.x509.as_raw()) else { return false };
        let [_signed_part, algorithm_id, _signature] = parts[..] else { return false };

        let signature = &self.x509.signature_value;
        let signed_part = &self.x509.tbs_certificate;
        // The signed part repeats the algorithm, in a field that X.509 calls `signature`.
        let algorithms_differ = signed_part.signature != self.x509.signature_algorithm;
        if signature.unused_bits != 0 || algorithms_differ {
            return false;
        }

        algorithms
            .all
            .iter()
            .filter(|algorithm| algorithm.signature_alg_id().as_ref() == algorithm_id)
            .any(|algorithm| signer.has_signed(*algorithm, signed_part.as_ref(), &signature.data))
    }

    /// Whether the certificate's key made the signature, with an algorithm for this type of key.
    pub fn has_signed(&self, algorithm: &dyn SignatureVerificationAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        let key = self.x509.public_key();
        let key_algorithm_id = elements(key.raw).and_then(|elements| elements.first().copied());
        key_algorithm_id == Some(algorithm.public_key_alg_id().as_ref())
            && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
    }
}

fn names_cluster_authority(name: &X509Name<'_>) -> bool {
    name.iter_common_name().any(|common_name| common_name.as_str().is_ok_and(is_authority_name))
}

/// The contents of the elements of a DER sequence.
fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    let (_, sequence) = Any::from_der(der).ok()?;
    let mut rest = sequence.data;
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (after, element) = Any::from_der(rest).ok()?;
        elements.push(element.data);
        rest = after;
    }
    Some(elements)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension, KeyPair};

    use super::*;

    const KEY_USAGE: &[u64] = &[2, 5, 29, 15];
    const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
    const CERTIFICATE_POLICIES: &[u64] = &[2, 5, 29, 32];
    const DER_NULL: [u8; 2] = [0x05, 0x00];

    /// The extension is not critical.
    fn is_for_clients_with_malformed(extension_id: &[u64]) -> bool {
        let mut params = CertificateParams::default();
        params.custom_extensions.push(CustomExtension::from_oid_content(extension_id, DER_NULL.to_vec()));
        let certificate = params.self_signed(&KeyPair::generate().expect("a key")).expect("signed");
        parse_certificate(certificate.der()).expect("a certificate").is_for_clients()
    }

    #[test]
    fn malformed_key_usage_does_not_allow_clients() {
        assert!(!is_for_clients_with_malformed(KEY_USAGE));
        assert!(!is_for_clients_with_malformed(EXTENDED_KEY_USAGE));
    }

    #[test]
    fn other_malformed_extension_is_ignored() {
        assert!(is_for_clients_with_malformed(CERTIFICATE_POLICIES));
    }
}
