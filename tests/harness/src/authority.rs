//! A certificate authority for clients.

use std::path::{Path, PathBuf};

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};

/// Signs client certificates. Its own certificate is in a file, for the broker's `client_ca_file`.
pub struct Authority {
    folder: tempfile::TempDir,
    params: CertificateParams,
    key: KeyPair,
}

/// A client's certificate and key, in PEM.
pub struct Identity {
    pub certificate: rcgen::Certificate,
    pub key: KeyPair,
    /// A file with both, for the key store of Kafka's Java clients.
    pub store: PathBuf,
}

impl Authority {
    /// All authorities have the same name, so that only their keys differ.
    pub fn new() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate()?;
        std::fs::write(folder.path().join("authority.pem"), params.self_signed(&key)?.pem())?;
        Ok(Self { folder, params, key })
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn certificate_path(&self) -> PathBuf {
        self.folder.path().join("authority.pem")
    }

    /// Signs a certificate with this common name as its subject.
    pub fn client(&self, name: &str) -> Result<Identity> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key))?;
        let store = self.folder.path().join(format!("{name}.pem"));
        std::fs::write(&store, key.serialize_pem() + &certificate.pem())?;
        Ok(Identity { certificate, key, store })
    }
}
