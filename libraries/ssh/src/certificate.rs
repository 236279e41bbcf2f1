//! A user's certificates in files. Their private keys may be in files too, or in the agent.

use std::io::ErrorKind;
use std::path::Path;
use std::time::UNIX_EPOCH;

use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{Certificate, HashAlg, PublicKey};
use russh::{AgentAuthError, Signer};
use tokio::net::UnixStream;

use crate::text_file;

pub(crate) struct CertificateFile {
    name: String,
    pub(crate) certificate: Certificate,
}

impl CertificateFile {
    /// Reads a certificate. Returns `None` if there is no such file. An error is a sentence that names the file.
    pub(crate) fn read(file: &Path) -> Result<Option<Self>, String> {
        let name = file.display().to_string();
        let text = match text_file::read(file) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("{name} cannot be read: {error}")),
        };

        let certificate =
            Certificate::from_openssh(text.trim()).map_err(|_| format!("{name} is not a valid certificate"))?;
        Ok(Some(Self { name, certificate }))
    }

    pub(crate) fn is_of(&self, key: &PublicKey) -> bool {
        self.certificate.public_key() == key.key_data()
    }

    /// Names the certificate for messages, and marks an expired one: expiry is the usual reason for a refusal.
    pub(crate) fn description(&self) -> String {
        #[expect(clippy::disallowed_methods, reason = "the host compares it with the real time")]
        let now = std::time::SystemTime::now();
        let unix_seconds = now.duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs());
        let state = if self.certificate.valid_before() <= unix_seconds { " (expired)" } else { "" };
        format!("the certificate {}{state}", self.name)
    }
}

/// Signs with one of the agent's keys. It always asks the agent for `identity`, and ignores the identity that russh
/// passes: that may be a certificate from a file, which the agent does not know and would refuse.
pub(crate) struct AgentKey<'a> {
    pub(crate) agent: &'a mut AgentClient<UnixStream>,
    pub(crate) identity: &'a AgentIdentity,
}

impl Signer for AgentKey<'_> {
    type Error = AgentAuthError;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        hash: Option<HashAlg>,
        data: Vec<u8>,
    ) -> Result<Vec<u8>, AgentAuthError> {
        Ok(self.agent.sign_request(self.identity, hash, data).await?)
    }
}
