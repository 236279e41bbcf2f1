//! Finds the CAs with which clients verify a listener's `certificate_file`, and checks that they can.

use std::path::Path;
use std::time::Duration;

use lockgate_common::crypto;
use lockgate_common::listeners::ListenerTrust;
use lockgate_common::pem;
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate as ServerCertificate;
use rustls::{CertificateError, Error};

use super::{CertificateFiles, ListenerTlsSettings, TlsError, read_certificates};
use crate::certificate::{ParsedCertificate, parse_certificate};

/// The most certificates in a `ca_file`. Each broker stores them in the catalog, and every command reads them.
const MAX_AUTHORITIES: usize = 16;

impl ListenerTlsSettings {
    /// Reads the files, and returns the CAs that verify the listener.
    pub fn read_trust(&self) -> Result<ListenerTrust, TlsError> {
        match &self.files {
            Some(CertificateFiles { certificate_file, .. }) => self.trust_of(&read_certificates(certificate_file)?),
            None => Ok(ListenerTrust::of_cluster()),
        }
    }

    /// The CAs that verify `chain`: those in `ca_file`, or else the chain's root, or else the system's.
    pub(super) fn trust_of(&self, chain: &[CertificateDer<'static>]) -> Result<ListenerTrust, TlsError> {
        let Some(CertificateFiles { certificate_file, .. }) = &self.files else {
            return Ok(ListenerTrust::of_cluster());
        };
        let path = path_of(chain);

        let authorities = match (&self.ca_file, path.last()) {
            (Some(ca_file), _) => read_authorities(ca_file, &path, certificate_file)?,
            (None, Some(last)) if last.names_as_issuer(last) => vec![CertificateDer::from(last.x509.as_raw().to_vec())],
            (None, _) => return Ok(ListenerTrust::of_system()),
        };
        let certificates = authorities.chunks(1).map(pem::certificate_text).collect();
        Ok(ListenerTrust { certificates, ..ListenerTrust::default() })
    }

    /// Verifies `certificate_file` as a command does that trusts `ca_pem`, and connects to each of `hosts` at the given
    /// time. The error is a message for the operator.
    pub fn verify_as_client(&self, ca_pem: &str, hosts: &[&str], since_1970: Duration) -> Result<(), String> {
        let Some(CertificateFiles { certificate_file, .. }) = &self.files else { return Ok(()) };
        let chain = read_certificates(certificate_file).map_err(|error| error.to_string())?;
        let Some((first, issuers)) = chain.split_first() else { return Ok(()) };
        let refusal = |error: Error| format!("the certificate in {} {}", certificate_file.display(), fault(&error));

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pem::certificates(ca_pem).unwrap_or_default());
        let certificate = ServerCertificate::try_from(first).map_err(refusal)?;
        let now = UnixTime::since_unix_epoch(since_1970);
        let algorithms = crypto::ring_provider().signature_verification_algorithms;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, issuers, now, algorithms.all)
            .map_err(refusal)?;

        for host in hosts {
            let Ok(name) = ServerName::try_from(*host) else { continue };
            if verify_server_name(&certificate, &name).is_err() {
                let file = certificate_file.display();
                return Err(format!(
                    "the certificate in {file} lacks {host} in its subjectAltName; add it, or advertise another name"
                ));
            }
        }
        Ok(())
    }
}

/// What is wrong with a certificate that rustls refuses, and what to do.
fn fault(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "has an unknown CA; put its issuers after it in that file, up to the root, or set ca_file to the root"
                .to_owned()
        }
        // rustls has no variant for this error, so it is recognized by its text.
        _ if error.to_string().contains("CaUsedAsEndEntity") => {
            "is marked as a CA; issue it again with basicConstraints=CA:FALSE".to_owned()
        }
        _ => format!("is refused ({error}); issue it again"),
    }
}

/// The chain's first certificate, followed by its issuers as far as the chain has them, in whatever order.
fn path_of<'a>(chain: &'a [CertificateDer<'static>]) -> Vec<ParsedCertificate<'a>> {
    let mut unused: Vec<_> = chain.iter().flat_map(parse_certificate).collect();
    let mut path = Vec::new();
    let mut next = if unused.is_empty() { None } else { Some(0) };
    while let Some(index) = next {
        let certificate = unused.remove(index);
        next = unused.iter().position(|issuer| is_issued_by(&certificate, issuer));
        path.push(certificate);
    }
    path
}

fn is_issued_by(certificate: &ParsedCertificate<'_>, issuer: &ParsedCertificate<'_>) -> bool {
    certificate.names_as_issuer(issuer)
        && certificate.is_signed_by(issuer, &crypto::provider().signature_verification_algorithms)
}

/// Reads `ca_file`. Fails unless one of its CAs has signed a certificate of `path`, which is from `certificate_file`.
fn read_authorities(
    ca_file: &Path,
    path: &[ParsedCertificate<'_>],
    certificate_file: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let unusable = |reason: String| TlsError::Unusable { path: ca_file.to_owned(), reason };
    let authorities = read_certificates(ca_file)?;
    if authorities.len() > MAX_AUTHORITIES {
        let count = authorities.len();
        return Err(unusable(format!(
            "it has {count} certificates, and the limit is {MAX_AUTHORITIES}; keep your roots"
        )));
    }

    let mut has_issuer = false;
    for authority in &authorities {
        let authority = parse_certificate(authority).map_err(|error| unusable(error.to_string()))?;
        has_issuer |= path.iter().any(|certificate| is_issued_by(certificate, &authority));
    }
    if !has_issuer {
        return Err(unusable(format!(
            "none of its CAs has signed the certificate in {}; add that root here, and any intermediate CAs there",
            certificate_file.display()
        )));
    }
    Ok(authorities)
}
