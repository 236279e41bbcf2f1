//! A client certificate in each form that a suite may need.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use lockgate_harness::authority::{Authority, Identity};

/// Password of the PKCS #12 file, which must have one.
const PASSWORD: &str = "correct horse battery staple";

/// A client certificate with its key and authority.
pub struct Certificate {
    authority: Authority,
    identity: Identity,
}

impl Certificate {
    pub fn signed() -> Result<Self> {
        let authority = Authority::new()?;
        let identity = authority.client("suite")?;
        Ok(Self { authority, identity })
    }

    /// PEM file of the authority.
    pub fn authority(&self) -> PathBuf {
        self.authority.certificate_path()
    }

    /// Lines for a librdkafka configuration that uses it.
    pub fn properties(&self) -> [String; 3] {
        let store = self.identity.store.display();
        [
            format!("ssl.certificate.location={store}"),
            format!("ssl.key.location={store}"),
            format!("ssl.key.password={PASSWORD}"),
        ]
    }

    /// The variables that trivup, librdkafka's own cluster tool, sets for its tests: this certificate and the brokers'
    /// authority (a PEM file).
    pub fn variables(&self, brokers: &Path) -> Result<Vec<(&'static str, PathBuf)>> {
        let [certificate, key, authority, store] =
            ["certificate.der", "key.der", "brokers.der", "store.p12"].map(|name| self.authority.folder().join(name));
        std::fs::write(&certificate, self.identity.certificate.der())?;
        std::fs::write(&key, self.identity.key.serialize_der())?;
        openssl(
            Command::new("openssl").args(["x509", "-outform", "der", "-in"]).arg(brokers).arg("-out").arg(&authority),
        )?;
        let pem = &self.identity.store;
        let export = ["pkcs12", "-export", "-passout", &format!("pass:{PASSWORD}"), "-in"];
        openssl(Command::new("openssl").args(export).arg(pem).arg("-certfile").arg(brokers).arg("-out").arg(&store))?;
        Ok(vec![
            // Clients without a known certificate are accepted too.
            ("SSL_client_auth", "requested".into()),
            ("SSL_password", PASSWORD.into()),
            ("SSL_pkcs", store),
            ("SSL_pub_der", certificate),
            ("SSL_pub_pem", pem.clone()),
            ("SSL_priv_der", key),
            ("SSL_priv_pem", pem.clone()),
            ("SSL_ca_der", authority),
            ("SSL_all_cas_pem", brokers.to_owned()),
        ])
    }
}

fn openssl(command: &mut Command) -> Result<()> {
    let ended = command.output().context("openssl is missing: scripts/requirements test")?;
    ensure!(ended.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(())
}
