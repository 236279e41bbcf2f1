//! The keys of an AWS identity, and the tokens that STS issues for it. The keys are found like those for a bucket.

use std::fmt;

use lockgate_common::Secret;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use tokio::sync::OnceCell;

use crate::credentials::Variables;
use crate::credentials::profile::default_region;
use crate::credentials::terraform::aws::{AwsIdentity, credentials, sts_url};
use crate::credentials::token_service::{TokenClient, checked_token, form_request};
use crate::error::{Result, SetupError};
use crate::http::SharedHttpConnector;
use crate::read::xml_element;
use crate::retry_config;

/// Keys that sign a request.
#[derive(Clone, Debug)]
pub struct AwsKeys {
    pub id: String,
    pub secret: Secret,
    pub session_token: Option<Secret>,
}

/// Finds the keys on first use, and renews those that expire.
pub struct AwsKeySource {
    identity: AwsIdentity,
    region: Option<String>,
    variables: Variables,
    provider: OnceCell<AwsCredentialProvider>,
}

/// Leaves out the credential provider, which would print its keys.
impl fmt::Debug for AwsKeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AwsKeySource").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl AwsKeySource {
    pub fn new(identity: AwsIdentity, region: Option<String>, variables: Variables) -> Self {
        Self { identity, region, variables, provider: OnceCell::new() }
    }

    /// The first region that is known, in this order: the configured one, `service_region`, the environment's, and the
    /// profile's.
    pub fn region(&self, service_region: Option<&str>) -> Result<String> {
        let region = match self.region.as_deref().or(service_region) {
            Some(region) => Some(region.to_owned()),
            None => default_region(self.identity.profile.as_deref(), &self.variables)?,
        };
        let region = region.ok_or_else(|| {
            SetupError::invalid("the AWS region is unknown; set it in the SASL settings, or with AWS_REGION")
        })?;

        // The region becomes part of a host name, so its characters are restricted.
        if !region.is_empty() && region.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) {
            Ok(region)
        } else {
            Err(SetupError::Invalid(format!("{region:?} is not an AWS region such as eu-west-1")))
        }
    }

    /// The current keys. A role is assumed with the STS of `region`.
    pub async fn keys(&self, region: &str) -> Result<AwsKeys> {
        let AwsCredential { key_id, secret_key, token } = &*self.credential(region).await?;
        let session_token = token.as_deref().map(Secret::from);
        Ok(AwsKeys { id: key_id.clone(), secret: secret_key.as_str().into(), session_token })
    }

    async fn credential(&self, region: &str) -> Result<std::sync::Arc<AwsCredential>> {
        let provider = self.provider.get_or_try_init(|| self.find_provider(region)).await?;
        provider.get_credential().await.map_err(SetupError::from)
    }

    async fn find_provider(&self, region: &str) -> Result<AwsCredentialProvider> {
        // object_store finds credentials only when it builds a store, so this configures a store that is never used.
        let mut builder = AmazonS3Builder::new();
        for (key, value) in self.variables.options::<AmazonS3ConfigKey>("AWS_") {
            if key != AmazonS3ConfigKey::SkipSignature {
                builder = builder.with_config(key, value);
            }
        }

        let builder = builder
            .with_bucket_name("unused")
            .with_region(region)
            .with_http_connector(SharedHttpConnector::default())
            .with_retry(retry_config());
        credentials(&builder, &self.identity, &self.variables).await
    }

    /// Gets a token from STS, with the default lifetime of five minutes: STS refuses a token that would outlive the
    /// caller's session.
    pub(super) async fn web_identity_token(&self, audience: &str) -> Result<Secret> {
        let region = self.region(None)?;
        let credential = self.credential(&region).await?;

        let fields = [
            ("Action", "GetWebIdentityToken"),
            ("Version", "2011-06-15"),
            ("Audience.member.1", audience),
            ("SigningAlgorithm", "RS256"),
        ];
        let mut request = form_request(&sts_url(&region, &self.variables), &fields)?;
        AwsAuthorizer::new(&credential, "sts", &region).try_authorize(&mut request, None)?;

        let session_token = credential.token.as_deref();
        let secrets_to_redact = session_token.as_slice();
        let body = TokenClient::new()?.text(&request, secrets_to_redact).await?;
        let token = xml_element(&body, "WebIdentityToken")
            .ok_or_else(|| SetupError::invalid("the response of STS has no WebIdentityToken"))?;
        checked_token(token).map(Secret::new)
    }
}
