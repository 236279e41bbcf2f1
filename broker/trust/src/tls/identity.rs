//! Pairs a listener's certificate from a file with its key.
//!
//! rustls does not parse certificates of X.509 version 1, which `openssl x509 -req` creates without an extension file
//! and which Kafka serves. So this module, instead of rustls, checks that the certificate belongs to the key.

use std::path::Path;
use std::sync::Arc;

use crate::certificate::parse_certificate;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::prelude::X509Version;

use super::TlsError;

/// Pairs the chain with its key. The two paths are only used in messages.
pub(super) fn from_files(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    certificate_file: &Path,
    key_file: &Path,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let key = provider.key_provider.load_private_key(key).map_err(|error| unusable(key_file, error.to_string()))?;
    let first = chain.first().ok_or_else(|| unusable(certificate_file, "it contains no certificate".to_owned()))?;
    let certificate = parse_certificate(first).map_err(|error| unusable(certificate_file, error.to_string()))?.x509;

    if key.public_key().is_some_and(|public| public.as_ref() != certificate.public_key().raw) {
        let reason = format!(
            "its first certificate does not belong to the key in {}; put the broker's certificate first, before its issuers",
            key_file.display()
        );
        return Err(unusable(certificate_file, reason));
    }

    if certificate.version() != X509Version::V3 {
        tracing::warn!(
            file = %certificate_file.display(),
            "certificate is X.509 version 1, which has no subjectAltName: clients in Go and Rust, and lockgate's commands, \
             refuse it; sign it again with `openssl x509 -req -extfile <(echo subjectAltName=DNS:HOST)`"
        );
    }

    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

fn unusable(path: &Path, reason: String) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), reason }
}
