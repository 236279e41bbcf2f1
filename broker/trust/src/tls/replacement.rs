//! Decides whether a changed `certificate_file` may replace the certificate in use.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use super::certificate_expiry_ms;
use crate::certificate::parse_certificate;

/// Why `current` has to stay in use: it is valid now and `new` is not, or `new` names only fewer of the hosts.
pub(super) fn refusal(
    current: &CertificateDer<'_>,
    new: &CertificateDer<'_>,
    hosts: &[String],
    now_ms: i64,
) -> Option<String> {
    if !(valid_from_ms(current)..certificate_expiry_ms(current)).contains(&now_ms) {
        return None;
    }

    if certificate_expiry_ms(new) <= now_ms {
        return Some("its certificate has expired; issue it again".to_owned());
    }
    if now_ms < valid_from_ms(new) {
        return Some("its certificate is not valid yet; it is loaded again when it becomes valid".to_owned());
    }

    if hosts.iter().any(|host| !is_valid_for_host(current, host) && is_valid_for_host(new, host)) {
        return None;
    }
    let host = hosts.iter().find(|host| is_valid_for_host(current, host) && !is_valid_for_host(new, host))?;
    Some(format!("its certificate lacks {host} in its subjectAltName; add it, or advertise another name and restart"))
}

/// Start of a certificate's validity, milliseconds since 1970. It is 0 for a certificate that cannot be parsed.
pub(super) fn valid_from_ms(certificate: &CertificateDer<'_>) -> i64 {
    parse_certificate(certificate).map_or(0, |parsed| parsed.x509.validity().not_before.timestamp() * 1000)
}

fn is_valid_for_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let Ok(certificate) = ParsedCertificate::try_from(certificate) else { return false };
    ServerName::try_from(host).is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
}
