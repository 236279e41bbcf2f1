//! Credentials from the variables of Terraform's provider `google`.
//!
//! The source credentials are an access token, a credentials file, or else those of the standard search. If a service
//! account to impersonate is set, the source credentials are only used to get tokens of that account.
//!
//! A pipeline usually has a *federated* identity: it exchanges a *subject token* of another identity provider for a
//! Google token. This module makes that exchange itself, because a pipeline's machine may lack the gcloud command.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use lockgate_common::{Secret, text};
use object_store::StaticCredentialProvider;
use object_store::gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorageBuilder};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::credentials::files::CredentialFiles;
use crate::credentials::renewing::{NewCredential, RenewingProvider};
use crate::credentials::token_service::{TokenClient, checked_token, parse_json, with_body};
use crate::credentials::{Variables, google as standard};
use crate::error::{Result, SetupError};
use crate::http::StoreHttpConnector;
use crate::setup_error;

const ACCESS_TOKEN: &str = "GOOGLE_OAUTH_ACCESS_TOKEN";
const IMPERSONATION_VARIABLE: &str = "GOOGLE_IMPERSONATE_SERVICE_ACCOUNT";
/// The variables that may have credentials, in the order in which the provider `google` reads them.
const CREDENTIALS_VARIABLES: [&str; 3] = ["GOOGLE_CREDENTIALS", "GOOGLE_CLOUD_KEYFILE_JSON", "GCLOUD_KEYFILE_JSON"];
const APPLICATION_CREDENTIALS: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const IAM_CREDENTIALS_URL: &str = "https://iamcredentials.googleapis.com/v1/";
const IMPERSONATION_LIFETIME: Duration = Duration::from_secs(900);

pub(crate) fn is_configured(variables: &Variables) -> bool {
    variables.has(ACCESS_TOKEN) || variables.has(IMPERSONATION_VARIABLE) || credentials_variable(variables).is_some()
}

/// The name and the value of the variable that has a credentials file, as a path or as JSON.
fn credentials_variable(variables: &Variables) -> Option<(&'static str, &str)> {
    if let Some(variable) = variables.first(&CREDENTIALS_VARIABLES) {
        return Some(variable);
    }

    // The standard search also reads this variable. It counts here only for types for which that search needs gcloud.
    let path = variables.get(APPLICATION_CREDENTIALS)?;
    let json = text::read(Path::new(path)).ok()?;
    let file: CredentialsType = parse_json(&json).ok()?;
    match file.r#type.as_str() {
        "external_account" | "impersonated_service_account" => Some((APPLICATION_CREDENTIALS, path)),
        _ => None,
    }
}

/// Finds the credentials, and impersonates a service account if one is set. `builder` has the standard settings of the
/// environment.
pub(crate) async fn credentials(
    builder: &GoogleCloudStorageBuilder,
    variables: &Variables,
) -> Result<GcpCredentialProvider> {
    let client = TokenClient::new()?;
    let source = source_credentials(&client, builder, variables).await?;

    let Some(account) = variables.get(IMPERSONATION_VARIABLE) else { return Ok(source) };
    let service = variables.get("GOOGLE_IAM_CREDENTIALS_CUSTOM_ENDPOINT").unwrap_or(IAM_CREDENTIALS_URL);
    let url = format!("{}/projects/-/serviceAccounts/{account}:generateAccessToken", service.trim_end_matches('/'));
    let provider = renewing(&client, Grant::Impersonation { source, url, delegates: Vec::new() }).await;
    provider.map_err(|error| {
        error
            .context(format!("the service account in {IMPERSONATION_VARIABLE} cannot be impersonated"))
            .advise("the caller needs roles/iam.serviceAccountTokenCreator on it")
    })
}

async fn source_credentials(
    client: &TokenClient,
    builder: &GoogleCloudStorageBuilder,
    variables: &Variables,
) -> Result<GcpCredentialProvider> {
    if let Some(token) = variables.get(ACCESS_TOKEN) {
        let bearer = checked_token(token).map_err(|error| error.context(format!("{ACCESS_TOKEN} cannot be used")))?;
        return Ok(Arc::new(StaticCredentialProvider::new(GcpCredential { bearer })));
    }
    if let Some((name, value)) = credentials_variable(variables) {
        let provider = from_variable(client, value, variables).await;
        return provider.map_err(|error| error.context(format!("the credentials of {name} cannot be obtained")));
    }

    // The standard search reports the files that it reads, but here they are not watched for changes.
    let mut unwatched_files = CredentialFiles::default();
    let builder = standard::with_credentials(builder.clone(), variables, &mut unwatched_files).await?;
    let store = builder.build().map_err(setup_error)?;
    Ok(store.credentials().clone())
}

/// Makes credentials from `value`, which is JSON or a path. No error shows the path, because a damaged key would also
/// be taken for one.
async fn from_variable(client: &TokenClient, value: &str, variables: &Variables) -> Result<GcpCredentialProvider> {
    if value.starts_with('{') {
        return from_json(client, value, JsonOrigin::Inline).await;
    }

    let path = value.strip_prefix("~/").and_then(|path| variables.at_home(path)).unwrap_or_else(|| value.into());
    let json = text::read(&path)
        .map_err(|error| SetupError::Invalid(format!("it is neither JSON nor a readable file ({error})")))?;
    let gcloud_variables = &variables.with(APPLICATION_CREDENTIALS, &path.to_string_lossy());
    from_json(client, &json, JsonOrigin::File { gcloud_variables }).await
}

#[derive(Deserialize)]
struct CredentialsType {
    r#type: String,
}

/// Where the JSON of credentials comes from. The gcloud command can only read files.
#[derive(Clone, Copy)]
enum JsonOrigin<'a> {
    /// The value of a variable, or a part of other credentials.
    Inline,
    /// A file, which gcloud reads if it runs with these variables.
    File { gcloud_variables: &'a Variables },
}

/// Makes credentials from their JSON. The future is boxed because credentials can be nested, which makes it recursive.
fn from_json<'a>(
    client: &'a TokenClient,
    json: &'a str,
    origin: JsonOrigin<'a>,
) -> BoxFuture<'a, Result<GcpCredentialProvider>> {
    async move {
        let credentials: CredentialsType = parse_credentials(json)?;
        match credentials.r#type.as_str() {
            "service_account" => service_account(json),
            "authorized_user" => renewing(client, Grant::User(parse_credentials(json)?)).await,
            "impersonated_service_account" => impersonated_account(client, json).await,
            "external_account" => external_account(client, json, origin).await,
            _ => from_gcloud(origin).await,
        }
    }
    .boxed()
}

fn parse_credentials<T: DeserializeOwned>(json: &str) -> Result<T> {
    parse_json(json).map_err(|problem| SetupError::Invalid(format!("the JSON has {problem}")))
}

async fn impersonated_account(client: &TokenClient, json: &str) -> Result<GcpCredentialProvider> {
    let account: ImpersonatedAccount = parse_credentials(json)?;
    let source = from_json(client, &account.source_credentials.to_string(), JsonOrigin::Inline).await?;

    let url = account.service_account_impersonation_url;
    renewing(client, Grant::Impersonation { source, url, delegates: account.delegates }).await
}

/// The credentials of a federated identity, which may in turn impersonate a service account.
async fn external_account(client: &TokenClient, json: &str, origin: JsonOrigin<'_>) -> Result<GcpCredentialProvider> {
    let account: ExternalAccount = parse_credentials(json)?;
    if !account.credential_source.is_supported() {
        return from_gcloud(origin).await;
    }

    let impersonation_url = account.service_account_impersonation_url.clone();
    let source = renewing(client, Grant::Federation(Box::new(account))).await?;
    match impersonation_url {
        Some(url) => renewing(client, Grant::Impersonation { source, url, delegates: Vec::new() }).await,
        None => Ok(source),
    }
}

/// Leaves credentials that this module does not support to the gcloud command.
async fn from_gcloud(origin: JsonOrigin<'_>) -> Result<GcpCredentialProvider> {
    match origin {
        JsonOrigin::File { gcloud_variables } => standard::command_credentials(gcloud_variables).await,
        JsonOrigin::Inline => {
            Err(SetupError::invalid("this type of credentials needs the gcloud command, and a path instead of JSON"))
        }
    }
}

/// The credentials of a service account's key, with which object_store signs tokens itself. It makes a credential
/// provider only as a part of a store, so this builds a store that is never used.
fn service_account(json: &str) -> Result<GcpCredentialProvider> {
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name("unused").with_http_connector(StoreHttpConnector);
    let validated_json = standard::normalized_account(json)?;
    let store = builder.with_service_account_key(validated_json).build().map_err(setup_error)?;
    Ok(store.credentials().clone())
}

#[derive(Deserialize)]
struct AuthorizedUser {
    client_id: String,
    client_secret: Secret,
    refresh_token: Secret,
    token_uri: Option<String>,
}

#[derive(Deserialize)]
struct ImpersonatedAccount {
    source_credentials: Value,
    service_account_impersonation_url: String,
    #[serde(default)]
    delegates: Vec<String>,
}

#[derive(Deserialize)]
struct ExternalAccount {
    audience: String,
    subject_token_type: String,
    token_url: String,
    credential_source: SubjectTokenSource,
    service_account_impersonation_url: Option<String>,
    workforce_pool_user_project: Option<String>,
}

/// Where the token of the other identity provider is.
#[derive(Deserialize)]
struct SubjectTokenSource {
    file: Option<PathBuf>,
    url: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, Secret>,
    format: Option<SubjectTokenFormat>,
    /// Set if the other provider is AWS. `url` then does not lead to a token, so this source is left to gcloud.
    environment_id: Option<String>,
}

#[derive(Deserialize)]
struct SubjectTokenFormat {
    /// Set if the token is in a JSON object.
    subject_token_field_name: Option<String>,
}

impl SubjectTokenSource {
    fn is_supported(&self) -> bool {
        self.environment_id.is_none() && (self.file.is_some() || self.url.is_some())
    }

    async fn fetch_from_url(&self, client: &TokenClient) -> Result<String> {
        let mut request = Request::get(self.url.as_deref().unwrap_or_default());
        for (name, value) in &self.headers {
            request = request.header(name, value.expose());
        }

        let secrets_to_redact: Vec<_> =
            self.headers.values().map(|value| value.expose().trim_start_matches("Bearer ")).collect();
        client.text(&with_body(request, String::new())?, &secrets_to_redact).await
    }

    async fn token(&self, client: &TokenClient) -> Result<String> {
        let content = match &self.file {
            Some(path) => text::read(path).map_err(SetupError::unreadable(path.display()))?,
            None => self.fetch_from_url(client).await?,
        };

        let Some(field) = self.format.as_ref().and_then(|format| format.subject_token_field_name.as_ref()) else {
            return Ok(content.trim().to_owned());
        };
        let object: Map<String, Value> =
            parse_json(&content).map_err(|why| SetupError::Invalid(format!("the subject token has {why}")))?;
        let token = object.get(field).and_then(Value::as_str).map(str::to_owned);
        token.ok_or_else(|| SetupError::Invalid(format!("the subject token has no field {field:?}")))
    }
}

/// A way to get an access token.
enum Grant {
    User(AuthorizedUser),
    Federation(Box<ExternalAccount>),
    Impersonation { source: GcpCredentialProvider, url: String, delegates: Vec<String> },
}

/// Starts a provider that gets an access token with this grant, and renews it before it expires.
async fn renewing(client: &TokenClient, grant: Grant) -> Result<GcpCredentialProvider> {
    let fetch_arguments = (client.clone(), Arc::new(grant));
    Ok(RenewingProvider::start_with(fetch_arguments, |(client, grant)| fetch_token(client, grant)).await?)
}

async fn fetch_token(client: TokenClient, grant: Arc<Grant>) -> Result<NewCredential<GcpCredential>> {
    let token = match &*grant {
        Grant::User(user) => refresh(&client, user).await,
        Grant::Federation(account) => exchange(&client, account).await,
        Grant::Impersonation { source, url, delegates } => impersonate(&client, source, url, delegates).await,
    };
    Ok(token?.map(|bearer| GcpCredential { bearer }))
}

async fn refresh(client: &TokenClient, user: &AuthorizedUser) -> Result<NewCredential<String>> {
    let secret = user.client_secret.expose();
    let token = user.refresh_token.expose();
    let fields = [
        ("grant_type", "refresh_token"),
        ("client_id", &*user.client_id),
        ("client_secret", secret),
        ("refresh_token", token),
    ];
    let secrets_to_redact = [secret, token];
    client.access_token(user.token_uri.as_deref().unwrap_or(TOKEN_URL), &fields, &secrets_to_redact).await
}

async fn exchange(client: &TokenClient, account: &ExternalAccount) -> Result<NewCredential<String>> {
    let token = account.credential_source.token(client).await?;
    let options = account.workforce_pool_user_project.as_ref().map(|id| json!({ "userProject": id }).to_string());
    let mut fields = vec![
        ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
        ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
        ("scope", SCOPE),
        ("audience", &*account.audience),
        ("subject_token_type", &*account.subject_token_type),
        ("subject_token", &*token),
    ];
    if let Some(options) = &options {
        fields.push(("options", options));
    }
    let secrets_to_redact = [token.as_str()];
    client.access_token(&account.token_url, &fields, &secrets_to_redact).await
}

async fn impersonate(
    client: &TokenClient,
    source: &GcpCredentialProvider,
    url: &str,
    delegates: &[String],
) -> Result<NewCredential<String>> {
    #[derive(Deserialize)]
    struct GeneratedToken {
        #[serde(rename = "accessToken")]
        access_token: Secret,
    }

    let source = source.get_credential().await?;
    let lifetime = format!("{}s", IMPERSONATION_LIFETIME.as_secs());
    let body = json!({ "scope": [SCOPE], "delegates": delegates, "lifetime": lifetime }).to_string();
    let request = Request::post(url)
        .header(AUTHORIZATION, format!("Bearer {}", source.bearer))
        .header(CONTENT_TYPE, "application/json");

    let secrets_to_redact = [source.bearer.as_str()];
    let generated: GeneratedToken = client.json(&with_body(request, body)?, &secrets_to_redact).await?;
    let credential = checked_token(generated.access_token.expose())?;
    Ok(NewCredential { credential, lifetime: Some(IMPERSONATION_LIFETIME) })
}
