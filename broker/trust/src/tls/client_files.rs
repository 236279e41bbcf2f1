//! The last valid content of `client_ca_file` and of `client_crl_file`. Each is reloaded by itself, so that an invalid
//! file does not keep the other one's changes from locking out a client.

use std::sync::Arc;

use lockgate_common::crypto;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;

use super::clients::ClientCertificateVerifier;
use super::revocation::Revocations;
use super::{ClientAuthentication, ListenerTlsSettings, TlsError, read_certificates};

/// Empty if the listener does not ask clients for certificates.
#[derive(Default)]
pub(super) struct ClientFiles {
    authorities: Vec<CertificateDer<'static>>,
    lists_in_ca_file: Revocations,
    lists_in_crl_file: Revocations,
}

impl ClientFiles {
    /// Reads both files. Fails if `cluster_authority` is among the authorities for clients.
    pub(super) fn read(
        settings: &ListenerTlsSettings,
        cluster_authority: Option<&CertificateDer<'static>>,
    ) -> Result<Self, TlsError> {
        let mut files = Self::default();
        files.reload_ca_file(settings, cluster_authority)?;
        files.reload_crl_file(settings)?;
        Ok(files)
    }

    /// Changes nothing if it fails.
    pub(super) fn reload_ca_file(
        &mut self,
        settings: &ListenerTlsSettings,
        cluster_authority: Option<&CertificateDer<'static>>,
    ) -> Result<(), TlsError> {
        let Some(clients) = &settings.clients else { return Ok(()) };
        let authorities = read_certificates(&clients.ca_file)?;
        if cluster_authority.is_some_and(|certificate| authorities.contains(certificate)) {
            return Err(TlsError::ClusterAuthority(clients.ca_file.clone()));
        }
        // Only a verifier shows whether rustls can use the certificates.
        new_verifier(clients, &authorities, Arc::default())?;

        self.lists_in_ca_file = Revocations::in_ca_file(&clients.ca_file, &authorities)?;
        self.authorities = authorities;
        Ok(())
    }

    /// Changes nothing if it fails.
    pub(super) fn reload_crl_file(&mut self, settings: &ListenerTlsSettings) -> Result<(), TlsError> {
        if settings.clients.is_some()
            && let Some(path) = &settings.client_crl_file
        {
            self.lists_in_crl_file = Revocations::in_crl_file(path, &self.authorities)?;
        }
        Ok(())
    }

    pub(super) fn revocations(&self) -> Revocations {
        Revocations::join([&self.lists_in_ca_file, &self.lists_in_crl_file], &self.authorities)
    }

    pub(super) fn verifier(
        &self,
        clients: &ClientAuthentication,
        revocations: Arc<Revocations>,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        new_verifier(clients, &self.authorities, revocations)
    }
}

fn new_verifier(
    clients: &ClientAuthentication,
    authorities: &[CertificateDer<'static>],
    revocations: Arc<Revocations>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let path = clients.ca_file.as_path();
    let provider = Arc::new(crypto::provider());
    let verifier =
        ClientCertificateVerifier::new(path, authorities.to_vec(), clients.is_required, revocations, provider);
    Ok(Arc::new(verifier.map_err(|reason| TlsError::Unusable { path: path.to_owned(), reason })?))
}
