//! Revoked client certificates, from the revocation lists in `client_crl_file` and `client_ca_file`.
//!
//! A list applies regardless of its signature and dates. That is safe because the files come from the operator, and
//! a list can only cause clients to be refused.
//!
//! For example, `client_ca_file` has the authority "Team", which "Root" has signed with serial number 7. If Root's list
//! revokes 7, then all certificates that name Team as their issuer count as revoked too.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;

use icu_normalizer::ComposingNormalizerBorrowed;
use lockgate_common::{pem, text};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{ASN1Time, CertificateRevocationList, FromDer, ParsedExtension, ReasonCode, X509Name};
use x509_parser::x509::AttributeTypeAndValue;

use super::{TlsError, read, subject};
use crate::certificate::{ParsedCertificate, parse_certificate};

/// The size limit of a file of revocation lists, which has room for about a million certificates (bytes).
const MAX_CRL_FILE_BYTES: u64 = 64 << 20;

/// The tag of a DER sequence, with which no PEM text begins.
const DER_SEQUENCE_TAG: u8 = 0x30;

/// A distinguished name, normalized for comparison (RFC 5280, 7.1). Each part of the name is a set of `type=value`.
type NormalizedName = Vec<BTreeSet<String>>;

#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// Serial numbers as DER, by the name of their issuer.
    serials_by_issuer: HashMap<NormalizedName, HashSet<Vec<u8>>>,
    /// Names of the authorities in `client_ca_file` that are revoked or below a revoked one. They are kept by name,
    /// because a client's chain need not contain their certificates.
    revoked_authorities: HashSet<NormalizedName>,
}

impl Revocations {
    /// Reads the lists in `client_ca_file`, whose certificates are `authorities`. A block without a readable list is an
    /// error.
    pub(super) fn in_ca_file(path: &Path, authorities: &[CertificateDer<'_>]) -> Result<Self, TlsError> {
        let unusable = |reason: String| TlsError::Unusable { path: path.to_owned(), reason };
        let blocks = pem::revocation_lists(&read(path)?).map_err(|error| unusable(error.to_string()))?;
        Self::from_blocks(path, &blocks, authorities).map_err(unusable)
    }

    /// Reads the lists in `client_crl_file`. A block without a readable list is an error.
    pub(super) fn in_crl_file(path: &Path, authorities: &[CertificateDer<'_>]) -> Result<Self, TlsError> {
        let unusable = |reason: String| TlsError::Unusable { path: path.to_owned(), reason };
        let blocks = read_lists(path).map_err(unusable)?;
        Self::from_blocks(path, &blocks, authorities).map_err(unusable)
    }

    fn from_blocks(path: &Path, blocks: &[Vec<u8>], authorities: &[CertificateDer<'_>]) -> Result<Self, String> {
        let mut revocations = Self::default();
        revocations.add_all(path, blocks, &expected_list_issuers(&parse_all(authorities)))?;
        Ok(revocations)
    }

    /// Joins the lists of both files, and finds the revoked ones among `authorities`.
    pub(super) fn join(files: [&Self; 2], authorities: &[CertificateDer<'_>]) -> Self {
        let mut revocations = Self::default();
        for file in files {
            for (issuer, serials) in &file.serials_by_issuer {
                revocations.serials_by_issuer.entry(issuer.clone()).or_default().extend(serials.iter().cloned());
            }
        }

        revocations.add_revoked_authorities(parse_all(authorities));
        revocations
    }

    /// Records the names of the revoked authorities among `candidates`. Revoking an authority also revokes the
    /// authorities that it has signed, so the search starts again after each find.
    fn add_revoked_authorities(&mut self, mut candidates: Vec<ParsedCertificate<'_>>) {
        while let Some(index) = candidates.iter().position(|authority| self.contains(authority)) {
            let ParsedCertificate { x509: authority } = candidates.remove(index);
            self.revoked_authorities.insert(comparable(authority.subject()));
        }
    }

    /// Adds the revocation lists of all blocks. A block of DER may hold several. A block without any readable list is an error.
    fn add_all(
        &mut self,
        path: &Path,
        blocks: &[Vec<u8>],
        expected_issuers: &HashSet<NormalizedName>,
    ) -> Result<(), String> {
        for block in blocks {
            let rest = self.add_leading_lists(path, block, expected_issuers);
            let was_nothing_read = rest.len() == block.len();
            if was_nothing_read {
                return Err("a revocation list in it cannot be read".to_owned());
            }
            if !rest.is_empty() {
                warn_of_ignored(path, "the end of the file is no list in DER");
            }
        }
        Ok(())
    }

    /// Adds the lists at the start of `block`, and returns the bytes after the last readable one.
    fn add_leading_lists<'a>(
        &mut self,
        path: &Path,
        block: &'a [u8],
        expected_issuers: &HashSet<NormalizedName>,
    ) -> &'a [u8] {
        let mut rest = block;
        while let Ok((after, list)) = CertificateRevocationList::from_der(rest) {
            self.add(path, &list, expected_issuers);
            rest = after.trim_ascii_start();
        }
        rest
    }

    /// Adds the serial numbers that one list revokes. `path` and `expected_issuers` are only for warnings.
    fn add(&mut self, path: &Path, list: &CertificateRevocationList<'_>, expected_issuers: &HashSet<NormalizedName>) {
        let issuer = comparable(list.issuer());
        warn_of_limited_effect(path, list, expected_issuers.contains(&issuer));

        let serials = self.serials_by_issuer.entry(issuer).or_default();
        for entry in list.iter_revoked_certificates() {
            let lifts_revocation = entry.reason_code().is_some_and(|(_, code)| code == ReasonCode::RemoveFromCRL);
            if !lifts_revocation {
                serials.insert(entry.raw_serial().to_vec());
            }
        }
    }

    pub(super) fn contains_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        if self.serials_by_issuer.is_empty() {
            return false;
        }
        chain.iter().filter_map(|der| parse_certificate(der).ok()).any(|certificate| self.contains(&certificate))
    }

    /// Whether the certificate or its issuer is revoked.
    fn contains(&self, certificate: &ParsedCertificate<'_>) -> bool {
        let issuer = comparable(certificate.x509.issuer());
        self.revoked_authorities.contains(&issuer)
            || self
                .serials_by_issuer
                .get(&issuer)
                .is_some_and(|serials| serials.contains(certificate.x509.raw_serial()))
    }
}

fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<ParsedCertificate<'a>> {
    certificates.iter().filter_map(|der| parse_certificate(der).ok()).collect()
}

/// The names whose revocation lists are expected: the authorities in `client_ca_file`, and their issuers.
/// A root that is not in the file can revoke an authority that is in it.
fn expected_list_issuers(authorities: &[ParsedCertificate<'_>]) -> HashSet<NormalizedName> {
    let mut expected_issuers = HashSet::new();
    for ParsedCertificate { x509: authority } in authorities {
        expected_issuers.insert(comparable(authority.subject()));
        expected_issuers.insert(comparable(authority.issuer()));
    }
    expected_issuers
}

/// Warns if a list may not have the effect that the operator intends.
fn warn_of_limited_effect(path: &Path, list: &CertificateRevocationList<'_>, has_expected_issuer: bool) {
    let warn = |problem| tracing::warn!(file = %path.display(), issuer = %list.issuer(), "revocation list {problem}");

    if list.next_update().is_some_and(|next| next < ASN1Time::now()) {
        warn("has expired: it still applies");
    }
    if !has_expected_issuer {
        warn("matches no CA in client_ca_file: it applies only if clients send that CA");
    }

    // An *indirect* list also has entries for other issuers. A *delta* has only the changes since a full list.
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
}

fn warn_of_ignored(path: &Path, reason: &str) {
    tracing::warn!(file = %path.display(), reason, "revocation list ignored");
}

/// Removes the differences of string type, case, Unicode form and spaces.
/// For example, `CN=Team  ca` and `CN=TEAM CA` become equal.
fn comparable(name: &X509Name<'_>) -> NormalizedName {
    name.iter().map(|part| part.iter().map(comparable_attribute).collect()).collect()
}

/// One `type=value` of a name. A value that is not text is compared by its bytes.
fn comparable_attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let value = attribute.attr_value();
    let text = subject::text(value).unwrap_or_else(|| format!("{:?}", value.data));
    let normalized_text = ComposingNormalizerBorrowed::new_nfkc().normalize(&text).to_uppercase();
    let words: Vec<_> = normalized_text.split_whitespace().collect();
    format!("{}={words:?}", attribute.attr_type())
}

/// Reads a file of revocation lists in DER or PEM, and returns its blocks of DER.
fn read_lists(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let bytes = text::read_up_to(path, MAX_CRL_FILE_BYTES).map_err(|error| error.to_string())?;
    if bytes.first() == Some(&DER_SEQUENCE_TAG) {
        return Ok(vec![bytes]);
    }

    let text = text::decode(&bytes).map_err(|error| error.to_string())?;
    let lists = pem::revocation_lists(&text).map_err(|error| error.to_string())?;
    if lists.is_empty() {
        return Err("it holds no revocation list (-----BEGIN X509 CRL-----)".to_owned());
    }
    Ok(lists)
}
