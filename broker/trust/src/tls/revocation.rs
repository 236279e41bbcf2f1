//! Revoked client certificates, from the revocation lists in `client_crl_file` and `client_ca_file`.
//!
//! The files come from the operator and can only refuse clients, so a list counts regardless of its signature and dates.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use lockgate_common::{pem, text};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{ASN1Time, CertificateRevocationList, FromDer, ReasonCode};

use super::{ListenerTlsSettings, TlsError, read, read_certificates};
use crate::certificate::parse_certificate;

/// The tag of a DER sequence, with which no PEM text begins.
const DER_START: u8 = 0x30;

#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// Serial numbers by the name of their issuer, both as DER.
    serials: HashMap<Vec<u8>, HashSet<Vec<u8>>>,
    /// Names of revoked authorities in `client_ca_file`, whose certificates clients need not send.
    authorities: HashSet<Vec<u8>>,
}

impl Revocations {
    pub(super) fn read(settings: &ListenerTlsSettings) -> Result<Self, TlsError> {
        let mut revocations = Self::default();
        let Some(clients) = &settings.clients else { return Ok(revocations) };
        let authorities = &clients.ca_file;
        // A file with a list that cannot be read has always been accepted.
        let lists = pem::revocation_lists(&read(authorities)?).map_err(|error| error.to_string());
        if let Err(reason) = lists.and_then(|lists| revocations.add(authorities, &lists)) {
            tracing::warn!(file = %authorities.display(), reason, "revocation list ignored");
        }
        if let Some(path) = &settings.revoked {
            let added = read_lists(path).and_then(|lists| revocations.add(path, &lists));
            added.map_err(|reason| TlsError::Unusable { path: path.clone(), reason })?;
        }
        let mut revoked = read_certificates(authorities)?;
        revoked.retain(|listed| revocations.contains_any(std::slice::from_ref(listed)));
        let parsed = revoked.iter().filter_map(|listed| parse_certificate(listed).ok());
        revocations.authorities = parsed.map(|listed| listed.0.subject().as_raw().to_vec()).collect();
        Ok(revocations)
    }

    fn add(&mut self, path: &Path, lists: &[Vec<u8>]) -> Result<(), String> {
        for der in lists {
            let (_, list) =
                CertificateRevocationList::from_der(der).map_err(|_| "a revocation list in it cannot be read")?;
            if list.next_update().is_some_and(|next| next < ASN1Time::now()) {
                tracing::warn!(file = %path.display(), issuer = %list.issuer(), "revocation list has expired: it still applies");
            }
            let entries = list.iter_revoked_certificates();
            let revoked =
                entries.filter(|entry| entry.reason_code().is_none_or(|(_, code)| code != ReasonCode::RemoveFromCRL));
            let serials = self.serials.entry(list.issuer().as_raw().to_vec()).or_default();
            serials.extend(revoked.map(|entry| entry.raw_serial().to_vec()));
        }
        Ok(())
    }

    pub(super) fn contains_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        !self.serials.is_empty()
            && chain.iter().filter_map(|certificate| parse_certificate(certificate).ok()).any(|certificate| {
                let issuer = certificate.0.issuer().as_raw();
                self.authorities.contains(issuer)
                    || self.serials.get(issuer).is_some_and(|serials| serials.contains(certificate.0.raw_serial()))
            })
    }
}

fn read_lists(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    if bytes.first() == Some(&DER_START) {
        return Ok(vec![bytes]);
    }
    let lists = pem::revocation_lists(&text::read(path).map_err(|error| error.to_string())?);
    let lists = Some(lists.map_err(|error| error.to_string())?).filter(|lists| !lists.is_empty());
    lists.ok_or("it holds no revocation list (-----BEGIN X509 CRL-----)".to_owned())
}
