//! Rotation of the cluster's certificate authority, and of the passwords of the users `admin` and `terraform`. The brokers
//! store these secrets, and replace them on request.

use lockgate_common::pem;
use lockgate_extensions::{AuthorityProgress, AuthorityStep, ROTATION_TAG, Rotation};
use rustls::pki_types::CertificateDer;

use super::client::{Admin, Api};
use crate::error::Result;

/// These requests are safe to repeat, because brokers skip a step that is done already.
const ROTATE: Api = Api::repeatable("replacing the cluster's secrets", 2..=2);
const SIGN: Api = Api::repeatable("having another PKI sign the cluster's authority", 2..=2);

impl Admin {
    /// Does a step of replacing the certificate authority, unless it is done already.
    pub async fn rotate_authority(&self, step: AuthorityStep) -> Result<AuthorityProgress> {
        let progress = self.rotate(&Rotation::Authority(step)).await?;
        self.decode_json(ROTATE, &progress).await
    }

    /// A certificate signing request for the next authority, as PEM text. The authority is made if there is none yet.
    pub async fn request_authority_certificate(&self) -> Result<String> {
        let request = self.rotate(&Rotation::AuthorityRequest).await?;
        self.decode_json(SIGN, &request).await
    }

    /// Begins to replace the certificate authority with one that another PKI has signed.
    pub async fn begin_with_certificate(&self, certificates: &[CertificateDer<'_>]) -> Result<AuthorityProgress> {
        let text = pem::certificate_text(certificates);
        let progress = self.rotate(&Rotation::AuthorityCertificate(text)).await?;
        self.decode_json(SIGN, &progress).await
    }

    /// Has the brokers give `admin` or `terraform` a new password, and store it where clients read that user's credentials.
    pub async fn rotate_password(&self, user: &str) -> Result<()> {
        self.rotate(&Rotation::Password(user.to_owned())).await?;
        Ok(())
    }

    async fn rotate(&self, rotation: &Rotation) -> Result<bytes::Bytes> {
        let field = serde_json::to_vec(rotation).expect("plain names always become JSON");
        self.send_in_elect_leaders(ROTATE, ROTATION_TAG, field.into()).await
    }
}
