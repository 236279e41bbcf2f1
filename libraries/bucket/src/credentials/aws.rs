//! Finds credentials for S3, in the same places and order as the `aws` command:
//!
//! 1. keys in environment variables,
//! 2. a web identity token,
//! 3. a profile in `~/.aws`,
//! 4. the credential service of a container,
//! 5. the instance's metadata service.

use std::time::Duration;

use chrono::DateTime;
use lockgate_common::Secret;
use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use serde::Deserialize;

use super::command::{self, CommandError};
use super::files::CredentialFiles;
use super::profile::{CredentialSource, Profile};
use super::renewing::{NewCredential, RenewingProvider, lifetime_until};
use super::{CredentialSearch, Variables, metadata};
use crate::error::{Result, SetupError};
use crate::setup_error;

const ADVICE: &str = "log in as for the aws command, or choose a profile with AWS_PROFILE";
const ACCESS_KEY_VARIABLE: &str = "AWS_ACCESS_KEY_ID";
const WEB_IDENTITY: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const CONTAINER_RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const CONTAINER_FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const CONTAINER_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// Finds the credentials, as [`super::files::StoreBuilder::find_credentials`] describes.
pub(crate) async fn with_credentials(
    builder: AmazonS3Builder,
    variables: &Variables,
    files: &mut CredentialFiles,
) -> Result<AmazonS3Builder> {
    if builder.get_config_value(&AmazonS3ConfigKey::SkipSignature).as_deref() == Some("true") {
        return Ok(builder);
    }

    let mut search = CredentialSearch::default();
    if variables.has(ACCESS_KEY_VARIABLE) || variables.has("AWS_SECRET_ACCESS_KEY") {
        return Ok(builder);
    }
    search.skip(ACCESS_KEY_VARIABLE, "not set");

    if variables.has(WEB_IDENTITY) && variables.has("AWS_ROLE_ARN") {
        *files = CredentialFiles::of_token(WEB_IDENTITY, variables.get(WEB_IDENTITY))?;
        return Ok(builder);
    }
    search.skip(WEB_IDENTITY, "not set");

    // The versions of the files are noted before the profile is read, so that no change is missed.
    let profile_files = CredentialFiles::of(Profile::files(variables));
    if let Some(provider) = search_profile(variables, &mut search).await? {
        *files = profile_files;
        return Ok(builder.with_credentials(provider));
    }

    if variables.has(CONTAINER_RELATIVE_URI) || (variables.has(CONTAINER_FULL_URI) && variables.has(CONTAINER_TOKEN)) {
        *files = CredentialFiles::of_token(CONTAINER_TOKEN, variables.get(CONTAINER_TOKEN))?;
        return Ok(builder);
    }
    if variables.has(CONTAINER_FULL_URI) {
        // object_store supports the full URI only together with a token file. The aws command needs none.
        let no_profile = None;
        let provider = fetch_by_command(no_profile, variables)
            .await
            .map_err(|error| search.failed_at(CONTAINER_FULL_URI, error))?;
        return Ok(builder.with_credentials(provider));
    }
    search.skip(CONTAINER_RELATIVE_URI, "not set");

    with_instance_credentials(builder, variables, search).await
}

/// The credentials of the chosen or the default profile. If there are none, the reason is noted in `search`.
async fn search_profile(variables: &Variables, search: &mut CredentialSearch) -> Result<Option<Provider>> {
    let Some(profile) = Profile::read(variables)? else {
        search.skip("~/.aws/config and ~/.aws/credentials", "no default profile");
        return Ok(None);
    };

    let provider = profile_credentials(&profile, variables, search).await?;
    if provider.is_none() {
        search.skip(&format!("the profile {:?}", profile.name), "it has no credential settings");
    }
    Ok(provider)
}

async fn with_instance_credentials(
    builder: AmazonS3Builder,
    variables: &Variables,
    mut search: CredentialSearch,
) -> Result<AmazonS3Builder> {
    if variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        search.skip(metadata::NAME_IN_ERRORS, "disabled by AWS_EC2_METADATA_DISABLED");
        return Err(search.exhausted(ADVICE));
    }

    let endpoint = builder
        .get_config_value(&AmazonS3ConfigKey::MetadataEndpoint)
        .or_else(|| variables.get("AWS_EC2_METADATA_SERVICE_ENDPOINT").map(str::to_owned));
    let builder = match &endpoint {
        Some(endpoint) => builder.with_metadata_endpoint(endpoint.trim_end_matches('/')),
        None => builder,
    };

    // The store is built only for its provider, which `instance_identity` returns if it can fetch a credential.
    let store = builder.clone().build().map_err(setup_error)?;
    let provider = metadata::instance_identity(endpoint.as_deref(), store.credentials(), search, ADVICE).await?;
    Ok(builder.with_credentials(provider))
}

type Provider = object_store::aws::AwsCredentialProvider;

/// The credentials of this profile, regardless of those in the environment.
pub(super) async fn named_profile_credentials(
    name: &str,
    name_origin: &str,
    variables: &Variables,
) -> Result<Provider> {
    let profile = Profile::read_named(name, name_origin, variables)?;
    let provider = profile_credentials(&profile, variables, &CredentialSearch::default()).await?;
    provider.ok_or_else(|| {
        SetupError::Invalid(format!("the AWS profile {name:?} has no credential settings; check {name_origin}"))
    })
}

/// Returns `None` if the profile has no credential settings.
async fn profile_credentials(
    profile: &Profile,
    variables: &Variables,
    search: &CredentialSearch,
) -> Result<Option<Provider>> {
    let fetch_result = match profile.credential_source() {
        CredentialSource::None => return Ok(None),
        CredentialSource::Keys { id, secret, token } => {
            let token = token.map(str::to_owned);
            let credential = AwsCredential { key_id: id.to_owned(), secret_key: secret.to_owned(), token };
            return Ok(Some(std::sync::Arc::new(StaticCredentialProvider::new(credential))));
        }
        CredentialSource::Process(line) => fetch_by_process(&line, variables).await,
        CredentialSource::Command => fetch_by_command(Some(&profile.name), variables).await,
    };
    let provider =
        fetch_result.map_err(|error| search.failed_at(&format!("the AWS profile {:?}", profile.name), error))?;
    Ok(Some(provider))
}

/// Starts a provider that runs a profile's `credential_process`, a shell command line that prints credentials.
async fn fetch_by_process(line: &str, variables: &Variables) -> Result<Provider> {
    let source = (line.to_owned(), variables.clone());
    Ok(RenewingProvider::start_with(source, |(line, variables)| run_process(line, variables)).await?)
}

async fn run_process(line: String, variables: Variables) -> Result<NewCredential<AwsCredential>> {
    let output = command::run_shell(&variables, &line).await.map_err(|error| match error {
        CommandError::NotInstalled => SetupError::invalid("there is no sh to run its credential_process"),
        CommandError::Failed(reason) => {
            SetupError::Invalid(format!("its credential_process failed: {reason}; run it to see why"))
        }
    })?;
    parse_printed(&output).map_err(|error| error.context("the output of its credential_process is invalid"))
}

/// Starts a provider that runs the aws command, which supports single sign-on, assumed roles and container credentials.
async fn fetch_by_command(profile: Option<&str>, variables: &Variables) -> Result<Provider> {
    let source = (profile.map(str::to_owned), variables.clone());
    Ok(RenewingProvider::start_with(source, |(profile, variables)| run_command(profile, variables)).await?)
}

async fn run_command(profile: Option<String>, variables: Variables) -> Result<NewCredential<AwsCredential>> {
    let mut args = vec!["configure", "export-credentials", "--format", "process"];
    if let Some(name) = &profile {
        args.extend(["--profile", name]);
    }

    let output = command::query(&variables, "aws", &args).await.map_err(|error| match error {
        CommandError::NotInstalled => SetupError::invalid("they need the aws command, which is not installed"),
        CommandError::Failed(reason) if reason.contains("Invalid choice") => {
            SetupError::invalid("they need version 2 of the aws command, and an older one is installed")
        }
        CommandError::Failed(reason) => SetupError::Invalid(format!("`aws {}` says: {reason}", args.join(" "))),
    })?;
    parse_printed(&output).map_err(|error| error.context("the output of the aws command is invalid"))
}

/// The JSON that a `credential_process` or `aws configure export-credentials` prints.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PrintedCredential {
    version: u32,
    access_key_id: String,
    secret_access_key: Secret,
    session_token: Option<Secret>,
    /// The time of expiry, such as 2026-01-31T12:00:00Z.
    expiration: Option<String>,
}

/// Parses the credential that a program has printed. The output is secret, so no error quotes it.
fn parse_printed(output: &str) -> Result<NewCredential<AwsCredential>> {
    let printed: PrintedCredential = serde_json::from_str(output).map_err(|error| {
        SetupError::Invalid(format!("unexpected content at line {}, column {}", error.line(), error.column()))
    })?;
    if printed.version != 1 {
        return Err(SetupError::Invalid(format!("its version is {}, but only 1 is supported", printed.version)));
    }

    let lifetime = match printed.expiration.as_deref() {
        None | Some("") => None,
        Some(text) => {
            let expiry = DateTime::parse_from_rfc3339(text)
                .map_err(|_| SetupError::invalid("its Expiration is not a timestamp such as 2026-01-31T12:00:00Z"))?;
            Some(lifetime_until(expiry.into()))
        }
    };
    if lifetime == Some(Duration::ZERO) {
        return Err(SetupError::invalid("they have expired; log in again"));
    }

    let credential = AwsCredential {
        key_id: printed.access_key_id,
        secret_key: printed.secret_access_key.expose().to_owned(),
        token: printed.session_token.map(|token| token.expose().to_owned()),
    };
    Ok(NewCredential { credential, lifetime })
}
