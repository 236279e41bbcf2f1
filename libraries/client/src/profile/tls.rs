//! Reads the certificates and the key that the settings name.

use std::path::Path;

use lockgate_common::pem::PemError;
use lockgate_common::{Secret, pem, text};

use crate::connection::{TlsCredentials, system_authorities};
use crate::error::{Error, Result};
use crate::settings::TlsSettings;

/// The PEM text of the trusted authorities: either the configured CA or the system's authorities.
pub(super) fn load_ca(settings: &TlsSettings) -> Result<String> {
    let ca = read_pem("CA", settings.ca_pem.as_deref(), settings.ca_file.as_deref(), pem::certificate_bundle)?;

    let refused = |sentence: &str| Error::Settings(sentence.to_owned());
    match ca {
        Some(_) if settings.system_ca => Err(refused("TLS has both a CA and the system's authorities; keep one.")),
        Some(ca) => Ok(ca),
        None if settings.system_ca => system_authorities()
            .ok_or_else(|| refused("This machine has no CA certificates: install them, or set the CA file.")),
        None => Err(refused(
            "TLS needs the CA that signed the servers' certificates: set the CA file or its PEM text, or trust the \
             system's authorities (--tls-system-ca, tls.system_ca).",
        )),
    }
}

pub(super) fn load_tls(settings: &TlsSettings, ca: String) -> Result<TlsCredentials> {
    let cert_pem = settings.client_cert_pem.as_deref();
    let cert_file = settings.client_cert_file.as_deref();
    let cert = read_pem("client certificate", cert_pem, cert_file, pem::certificate_bundle)?;

    let key_pem = settings.client_key_pem.as_ref();
    let key_file = settings.client_key_file.as_deref();
    let key = read_pem("client key", key_pem.map(Secret::expose), key_file, |text| {
        pem::private_key(text).map(|key| pem::private_key_text(&key))
    })?;

    let client = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert, Secret::new(key))),
        (None, None) => None,
        (Some(_), None) => {
            return Err(Error::Settings("The client certificate is set without a client key.".into()));
        }
        (None, Some(_)) => {
            return Err(Error::Settings("The client key is set without a client certificate.".into()));
        }
    };
    Ok(TlsCredentials { ca_pem: ca, client, server_name: settings.server_name.clone() })
}

/// Parses PEM that is given inline or as a file. Returns `None` if neither is given. `what` names the item in errors.
pub(crate) fn read_pem(
    what: &'static str,
    inline: Option<&str>,
    file: Option<&Path>,
    parse: impl Fn(&str) -> Result<String, PemError>,
) -> Result<Option<String>> {
    match (inline, file) {
        (None, None) => Ok(None),
        (Some(text), None) => match parse(text) {
            Ok(pem) => Ok(Some(pem)),
            Err(error) => Err(Error::Settings(format!("The text of the {what} cannot be used: {error}."))),
        },
        (None, Some(path)) => read_pem_file(what, path, parse).map(Some),
        (Some(_), Some(_)) => {
            Err(Error::Settings(format!("The {what} is given both as text and as a file; keep one.")))
        }
    }
}

fn read_pem_file(what: &'static str, path: &Path, parse: impl Fn(&str) -> Result<String, PemError>) -> Result<String> {
    // Catch PEM text that was given in place of a path. It may be a private key, and the errors below would print it.
    if path.to_string_lossy().contains("-----BEGIN") {
        return Err(Error::Settings(format!(
            "The setting for the file of the {what} holds PEM text: put the file's path there, or use the setting that takes the text."
        )));
    }

    let text = text::read(path).map_err(|error| Error::of_file(what, path, &with_conversion_hint(error)))?;
    parse(&text).map_err(|error| Error::Unusable { what, place: path.display().to_string(), reason: error.to_string() })
}

/// Adds advice for a file that is not text, because Windows exports certificates and keys in binary forms.
fn with_conversion_hint(error: std::io::Error) -> std::io::Error {
    if error.kind() != std::io::ErrorKind::InvalidData {
        return error;
    }
    std::io::Error::other(format!(
        "{error}. It has to be PEM; convert DER with `openssl x509 -inform DER` or `openssl pkey -inform DER`, and PKCS #12 with \
         `openssl pkcs12 -nodes`"
    ))
}
