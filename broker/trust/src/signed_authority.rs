//! Checks the certificate that another PKI has made for the next authority, before anything depends on it: with a wrong
//! one, clients could no longer connect, or brokers no longer reach each other.
//!
//! The PKI answers the next authority's certificate signing request with the authority's
//! [path](crate::authority).

use std::collections::BTreeSet;
use std::time::Duration;

use lockgate_common::crypto;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate as ServerCertificate;

use super::BROKER_SCHEME;
use super::authority::{ClusterAuthority, common_name};
use super::certificate::{ParsedCertificate, parse_certificate};

const HOW_TO_ORDER: &str = "put the certificate for the request first, followed by each issuer in turn, up to the root";
const HOW_TO_SIGN: &str = "sign the request as a subordinate authority with path length 0. OpenSSL: basicConstraints=critical,CA:TRUE,pathlen:0 and \
     keyUsage=critical,keyCertSign,cRLSign in -extfile; AWS Private CA: the template SubordinateCACertificate_PathLen0/V1; Vault: \
     max_path_length=0";

/// Checks the path in `certificates` for the `requested` authority. The error is a message for the operator.
/// `host_names` are this broker's host names and addresses, for which a certificate is created as a test.
pub(super) fn check(
    requested: &ClusterAuthority,
    certificates: &[CertificateDer<'static>],
    host_names: &BTreeSet<String>,
    now_ms: i64,
) -> Result<(), String> {
    let path: Result<Vec<_>, _> = certificates.iter().map(parse_certificate).collect();
    let path = path.map_err(|error| error.to_string())?;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(u64::try_from(now_ms).unwrap_or(0)));
    let requested_certificate = parse_certificate(requested.certificate()).map_err(|error| error.to_string())?;
    check_authority(&requested_certificate, &path)?;
    let algorithms = crypto::provider().signature_verification_algorithms;
    check_issuers(&path, &algorithms)?;
    check_validity(&path, now)?;

    let key_and_path_pem = requested.text_with(certificates);
    let authority = ClusterAuthority::read(&key_and_path_pem)?;
    try_certificates(&authority, host_names, now_ms, now, &algorithms)
}

fn check_validity(path: &[ParsedCertificate<'_>], now: UnixTime) -> Result<(), String> {
    if let Some(invalid) = path.iter().find(|certificate| !certificate.is_valid_at(now)) {
        let validity = invalid.x509.validity();
        return Err(format!(
            "{} is valid from {} to {}, and the broker's clock shows another time; renew the certificate, or set the clock",
            quoted_subject(invalid),
            validity.not_before,
            validity.not_after
        ));
    }
    Ok(())
}

/// The certificate has to be for the requested authority, and allow it to sign certificates of brokers only.
fn check_authority(requested: &ParsedCertificate<'_>, path: &[ParsedCertificate<'_>]) -> Result<(), String> {
    check_key(requested, path)?;
    let certificate = &path[0];
    check_name(requested, certificate)?;
    check_extensions(certificate)
}

/// Checks that the first certificate of the path has the public key of the request.
fn check_key(requested: &ParsedCertificate<'_>, path: &[ParsedCertificate<'_>]) -> Result<(), String> {
    let requested_key = requested.x509.public_key().raw;
    let first = &path[0];
    match path.iter().position(|certificate| certificate.x509.public_key().raw == requested_key) {
        Some(0) => Ok(()),
        Some(_) => Err(format!(
            "the chain begins with {}, which is not the certificate for the request: {HOW_TO_ORDER}",
            quoted_subject(first)
        )),
        None => Err(format!(
            "{} does not match the key of the request: have the output of `lockgate cluster rotate-ca request` \
                 signed, and {HOW_TO_ORDER}",
            quoted_subject(first)
        )),
    }
}

fn check_name(requested: &ParsedCertificate<'_>, certificate: &ParsedCertificate<'_>) -> Result<(), String> {
    let wanted = common_name(requested.x509.subject()).unwrap_or_default();
    if common_name(certificate.x509.subject()) != Some(wanted) {
        return Err(format!(
            "the certificate is for {}, and the request for CN={wanted}: keep the name of the request (Vault: \
             use_csr_values=true)",
            quoted_subject(certificate)
        ));
    }
    Ok(())
}

/// Checks that the certificate may sign other certificates, but no further authorities.
fn check_extensions(certificate: &ParsedCertificate<'_>) -> Result<(), String> {
    let constraints = certificate.x509.basic_constraints().ok().flatten().map(|extension| extension.value);
    let usage = certificate.x509.key_usage().ok().flatten().map(|extension| extension.value);
    let is_ca = constraints.is_some_and(|constraints| constraints.ca);
    let max_path_length = constraints.and_then(|constraints| constraints.path_len_constraint);
    let may_sign_certificates = usage.is_some_and(|usage| usage.key_cert_sign());

    let fault = if !is_ca {
        "is not a CA certificate"
    } else if max_path_length != Some(0) {
        "does not have path length 0, so the cluster could create further authorities"
    } else if !may_sign_certificates {
        "lacks the key usage keyCertSign"
    } else {
        return Ok(());
    };
    Err(format!("the certificate {} {fault}: {HOW_TO_SIGN}", quoted_subject(certificate)))
}

/// Each certificate has to be signed by the next one, and the last one by itself.
fn check_issuers(path: &[ParsedCertificate<'_>], algorithms: &WebPkiSupportedAlgorithms) -> Result<(), String> {
    for (index, certificate) in path.iter().enumerate() {
        match path.get(index + 1) {
            Some(next) => {
                check_link(certificate, next, algorithms)?;
                let authorities_below_next = index + 1;
                check_depth(next, authorities_below_next)?;
            }
            None => check_root(certificate, path, algorithms)?,
        }
    }
    Ok(())
}

fn is_issued_by(
    certificate: &ParsedCertificate<'_>,
    issuer: &ParsedCertificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    certificate.names_as_issuer(issuer) && certificate.is_signed_by(issuer, algorithms)
}

fn is_self_signed(certificate: &ParsedCertificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
    is_issued_by(certificate, certificate, algorithms)
}

/// Checks that a certificate was issued by the one that follows it in the chain.
fn check_link(
    certificate: &ParsedCertificate<'_>,
    next: &ParsedCertificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), String> {
    if is_self_signed(certificate, algorithms) {
        return Err(format!(
            "{} is a root, but more certificates follow it: {HOW_TO_ORDER}",
            quoted_subject(certificate)
        ));
    }
    if is_issued_by(certificate, next, algorithms) {
        return Ok(());
    }

    if certificate.names_as_issuer(next) {
        return Err(format!(
            "{} was not signed by the key of {}, which follows it: replace that by another certificate \
             of the same name",
            quoted_subject(certificate),
            quoted_subject(next)
        ));
    }
    let issuer = certificate.x509.issuer().to_string();
    Err(format!(
        "{} was issued by {issuer:?}, and not by {}, which follows it: {HOW_TO_ORDER}",
        quoted_subject(certificate),
        quoted_subject(next)
    ))
}

fn check_root(
    last: &ParsedCertificate<'_>,
    path: &[ParsedCertificate<'_>],
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), String> {
    if is_self_signed(last, algorithms) {
        return Ok(());
    }

    if path.iter().any(|other| is_issued_by(last, other, algorithms)) {
        return Err(format!("{} is not followed by its issuer: {HOW_TO_ORDER}", quoted_subject(last)));
    }
    let issuer = last.x509.issuer().to_string();
    Err(format!(
        "the chain ends with {}, and the certificate of its issuer {issuer:?} is missing: append it, and further issuers up to \
         the root, which is self-signed",
        quoted_subject(last)
    ))
}

/// Checks that the issuer is an authority whose path length allows `depth` authorities below it.
fn check_depth(issuer: &ParsedCertificate<'_>, depth: usize) -> Result<(), String> {
    let constraints = issuer.x509.basic_constraints().ok().flatten().map(|extension| extension.value);
    let limit = constraints.and_then(|constraints| constraints.path_len_constraint);
    if !issuer.is_authority() || limit.is_some_and(|limit| (limit as usize) < depth) {
        return Err(format!(
            "{} may not sign an authority, or not at this depth: have the request signed by an authority with a larger \
             path length",
            quoted_subject(issuer)
        ));
    }
    Ok(())
}

/// Creates a server certificate and verifies it as a client would, then a broker certificate as another broker would.
fn try_certificates(
    authority: &ClusterAuthority,
    host_names: &BTreeSet<String>,
    now_ms: i64,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), String> {
    let for_clients = authority.issue_server_certificate(host_names, now_ms).map_err(|error| error.to_string())?;
    let root = authority.path().last();
    verify_chain(&for_clients.certificate, root, &for_clients.intermediates, now, algorithms).map_err(|error| {
        let host_names = host_names.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        format!(
            "clients would refuse this broker's certificate ({error}): have the request signed without limits for purposes and \
             names, or allow serverAuth and the names {host_names}"
        )
    })?;

    // Brokers trust the authority itself, so there are no intermediates.
    let uri = format!("{BROKER_SCHEME}trial");
    let for_brokers = authority.issue_broker_certificate(&uri, now_ms).map_err(|error| error.to_string())?;
    verify_chain(&for_brokers.certificate, Some(authority.certificate()), &[], now, algorithms).map_err(|error| {
        format!("other brokers would refuse this broker's certificate ({error}): have the request signed without limits for URIs")
    })
}

/// Verifies a certificate as a TLS client that trusts only `root`.
fn verify_chain(
    certificate: &CertificateDer<'_>,
    root: Option<&CertificateDer<'static>>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(root.cloned());
    let certificate = ServerCertificate::try_from(certificate)?;
    verify_server_cert_signed_by_trust_anchor(&certificate, &roots, intermediates, now, algorithms.all)
}

fn quoted_subject(certificate: &ParsedCertificate<'_>) -> String {
    format!("{:?}", certificate.x509.subject().to_string())
}
