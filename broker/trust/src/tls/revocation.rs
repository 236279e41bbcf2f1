//! Revoked client certificates, from the revocation lists in `client_crl_file` and `client_ca_file`.
//!
//! The files come from the operator and can only refuse clients, so a list counts regardless of its signature and dates.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;

use icu_normalizer::ComposingNormalizerBorrowed;
use lockgate_common::{pem, text};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{ASN1Time, CertificateRevocationList, FromDer, ParsedExtension, ReasonCode, X509Name};

use super::{ListenerTlsSettings, TlsError, read, read_certificates, subject};
use crate::certificate::{ParsedCertificate, parse_certificate};

/// The tag of a DER sequence, with which no PEM text begins.
const DER_START: u8 = 0x30;

/// A distinguished name in the form in which RFC 5280, 7.1 compares it: for each of its parts, the set of types with their values.
type Name = Vec<BTreeSet<String>>;

#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// Serial numbers as DER, by the name of their issuer.
    serials: HashMap<Name, HashSet<Vec<u8>>>,
    /// Names of the authorities in `client_ca_file` that are revoked or below a revoked one. They are kept by name,
    /// because a client's chain need not contain their certificates.
    authorities: HashSet<Name>,
}

impl Revocations {
    pub(super) fn read(settings: &ListenerTlsSettings) -> Result<Self, TlsError> {
        let mut revocations = Self::default();
        let Some(clients) = &settings.clients else { return Ok(revocations) };

        let ca_file = &clients.ca_file;
        let listed_der = read_certificates(ca_file)?;
        let mut listed: Vec<_> = listed_der.iter().flat_map(|der| parse_certificate(der)).collect();

        // The names whose revocation lists are expected. Issuers count too: a root that is not in the file can revoke an
        // authority that is in it.
        let mut known = HashSet::new();
        for ParsedCertificate(authority) in &listed {
            known.insert(comparable(authority.subject()));
            known.insert(comparable(authority.issuer()));
        }

        // A damaged list in `client_ca_file` is only a warning, because such a file has always been accepted.
        let lists = pem::revocation_lists(&read(ca_file)?).map_err(|error| error.to_string());
        let added = lists.and_then(|lists| revocations.add_all(ca_file, &lists, &known));
        if let Err(reason) = added {
            warn_of_ignored(ca_file, &reason);
        }

        if let Some(path) = &settings.revoked {
            let added = read_lists(path).and_then(|lists| revocations.add_all(path, &lists, &known));
            added.map_err(|reason| TlsError::Unusable { path: path.clone(), reason })?;
        }

        // Revoking an authority revokes those below it, so this repeats until no further one is found.
        while let Some(index) = listed.iter().position(|authority| revocations.contains(authority)) {
            let ParsedCertificate(revoked) = listed.remove(index);
            revocations.authorities.insert(comparable(revoked.subject()));
        }
        Ok(revocations)
    }

    /// Adds all revocation lists that can be read. A block of DER may hold several lists. A block without any readable
    /// list is an error, but the other blocks are still added.
    fn add_all(&mut self, path: &Path, blocks: &[Vec<u8>], known: &HashSet<Name>) -> Result<(), String> {
        let mut result = Ok(());
        for block in blocks {
            let mut rest = &block[..];
            while let Ok((after, list)) = CertificateRevocationList::from_der(rest) {
                self.add(path, &list, known);
                rest = after.trim_ascii_start();
            }

            let was_nothing_read = rest == block;
            if was_nothing_read {
                result = Err("a revocation list in it cannot be read".to_owned());
            } else if !rest.is_empty() {
                warn_of_ignored(path, "the end of the file is no list in DER");
            }
        }
        result
    }

    fn add(&mut self, path: &Path, list: &CertificateRevocationList<'_>, known: &HashSet<Name>) {
        let warn =
            |problem| tracing::warn!(file = %path.display(), issuer = %list.issuer(), "revocation list {problem}");
        let issuer = comparable(list.issuer());

        if list.next_update().is_some_and(|next| next < ASN1Time::now()) {
            warn("has expired: it still applies");
        }
        if !known.contains(&issuer) {
            warn("matches no CA in client_ca_file: it applies only if clients send that CA");
        }
        for extension in list.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::IssuingDistributionPoint(point) if point.indirect_crl => {
                    warn("is indirect: certificates of other issuers are not revoked; add their own lists");
                }
                ParsedExtension::IssuingDistributionPoint(_) => {}
                _ if extension.critical => warn("is a delta or has an unknown extension: only its own entries apply"),
                _ => {}
            }
        }

        let entries = list.iter_revoked_certificates();
        let revoked =
            entries.filter(|entry| entry.reason_code().is_none_or(|(_, code)| code != ReasonCode::RemoveFromCRL));
        self.serials.entry(issuer).or_default().extend(revoked.map(|entry| entry.raw_serial().to_vec()));
    }

    pub(super) fn contains_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        !self.serials.is_empty() && chain.iter().flat_map(|der| parse_certificate(der)).any(|it| self.contains(&it))
    }

    fn contains(&self, certificate: &ParsedCertificate<'_>) -> bool {
        let issuer = comparable(certificate.0.issuer());
        self.authorities.contains(&issuer)
            || self.serials.get(&issuer).is_some_and(|serials| serials.contains(certificate.0.raw_serial()))
    }
}

fn warn_of_ignored(path: &Path, reason: &str) {
    tracing::warn!(file = %path.display(), reason, "revocation list ignored");
}

/// Removes the differences of string type, case, Unicode form and spaces.
fn comparable(name: &X509Name<'_>) -> Name {
    let mut parts = Name::new();
    for part in name.iter() {
        let attributes = part.iter().map(|attribute| {
            let value = attribute.attr_value();
            let text = subject::text(value).unwrap_or_else(|| format!("{:?}", value.data));
            let text = ComposingNormalizerBorrowed::new_nfkc().normalize(&text).to_uppercase();
            format!("{}={:?}", attribute.attr_type(), Vec::from_iter(text.split_whitespace()))
        });
        parts.push(attributes.collect());
    }
    parts
}

fn read_lists(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    if bytes.first() == Some(&DER_START) {
        return Ok(vec![bytes]);
    }

    let text = text::read(path).map_err(|error| error.to_string())?;
    let lists = pem::revocation_lists(&text).map_err(|error| error.to_string())?;
    if lists.is_empty() {
        return Err("it holds no revocation list (-----BEGIN X509 CRL-----)".to_owned());
    }
    Ok(lists)
}
