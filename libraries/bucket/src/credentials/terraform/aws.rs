//! Credentials from the AWS profile and role in the block of Lockgate's Terraform provider. The block has these
//! settings itself, because Terraform does not let it read those of the provider `aws`.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider};

use crate::credentials::renewing::{NewCredential, RenewingProvider};
use crate::credentials::token_service::{TokenClient, checked_token, form_request};
use crate::credentials::{Variables, aws};
use crate::error::{Result, SetupError};
use crate::read::xml_element;
use crate::setup_error;

const DEFAULT_SESSION_NAME: &str = "lockgate";
/// The shortest session that STS allows, so that every role accepts it.
const SESSION_DURATION: Duration = Duration::from_secs(900);

/// The identity with which a client reads a bucket in S3, if the standard credentials are missing or refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwsIdentity {
    pub profile: Option<String>,
    /// A role that is assumed with the credentials of the profile, or else with the standard ones.
    pub role: Option<AwsRole>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwsRole {
    pub arn: String,
    pub external_id: Option<String>,
    pub session_name: Option<String>,
}

/// Finds the credentials of the identity, and assumes its role if it has one. `builder` must have its region.
pub(crate) async fn credentials(
    builder: &AmazonS3Builder,
    identity: &AwsIdentity,
    variables: &Variables,
) -> Result<AwsCredentialProvider> {
    let source = match &identity.profile {
        Some(name) => aws::named_profile_credentials(name, "aws.profile", variables).await?,
        None => {
            let builder = aws::with_credentials(builder.clone(), variables, &mut Default::default()).await?;
            let store = builder.build().map_err(setup_error)?;
            store.credentials().clone()
        }
    };
    let Some(role) = &identity.role else { return Ok(source) };

    let region = builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or_default();
    let url = sts_url(&region, variables);
    let session = Arc::new(RoleSession { client: TokenClient::new()?, url, region, role: role.clone(), source });
    let provider = RenewingProvider::start_with(session, |session| async move { session.assume().await }).await;
    Ok(provider.map_err(|error| error.context(format!("the role {} cannot be assumed", role.arn)))?)
}

pub(crate) fn sts_url(region: &str, variables: &Variables) -> String {
    match variables.first(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"]) {
        Some((_, url)) => url.to_owned(),
        None if region.starts_with("cn-") => format!("https://sts.{region}.amazonaws.com.cn/"),
        None => format!("https://sts.{region}.amazonaws.com/"),
    }
}

/// The settings for assuming a role with STS, which is repeated whenever the session is about to expire.
struct RoleSession {
    client: TokenClient,
    url: String,
    region: String,
    role: AwsRole,
    /// The credentials that sign the request to STS.
    source: AwsCredentialProvider,
}

impl RoleSession {
    async fn assume(&self) -> Result<NewCredential<AwsCredential>> {
        let source = self.source.get_credential().await?;
        let seconds = SESSION_DURATION.as_secs().to_string();
        let mut fields = vec![
            ("Action", "AssumeRole"),
            ("Version", "2011-06-15"),
            ("RoleArn", &*self.role.arn),
            ("RoleSessionName", self.role.session_name.as_deref().unwrap_or(DEFAULT_SESSION_NAME)),
            ("DurationSeconds", &*seconds),
        ];
        if let Some(id) = &self.role.external_id {
            fields.push(("ExternalId", id));
        }

        let mut request = form_request(&self.url, &fields)?;
        AwsAuthorizer::new(&source, "sts", &self.region).try_authorize(&mut request, None)?;

        let session_token = source.token.as_deref();
        let secrets_to_redact = session_token.as_slice();
        let body = self.client.text(&request, secrets_to_redact).await?;

        let element = |name: &str| {
            checked_token(
                xml_element(&body, name)
                    .ok_or_else(|| SetupError::Invalid(format!("the response of STS has no {name}")))?,
            )
        };
        let credential = AwsCredential {
            key_id: element("AccessKeyId")?,
            secret_key: element("SecretAccessKey")?,
            token: Some(element("SessionToken")?),
        };
        Ok(NewCredential { credential, lifetime: Some(SESSION_DURATION) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sts_url_is_in_the_buckets_region() {
        assert_eq!(sts_url("eu-west-1", &Variables::from([])), "https://sts.eu-west-1.amazonaws.com/");
        assert_eq!(sts_url("cn-north-1", &Variables::from([])), "https://sts.cn-north-1.amazonaws.com.cn/");
    }
}
