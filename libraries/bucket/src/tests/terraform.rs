//! Terraform's credentials, as the token services and the store receive them.

use serde_json::json;

use super::credentials::{SECRET, TestHome};
use super::*;
use crate::{AwsIdentity, AwsRole};

const NAME: &str = "admin/terraform.json";
const AZURE: &str = "az://acc/box/p";
const GOOGLE: &str = "gs://b/p";
const S3: &str = "s3://b/p";
const ROLE: &str = "arn:aws:iam::1:role/deploy";

/// A store that refuses credentials with the word "weak", and all token services. Those refuse requests with the word "wrong",
/// and repeat the secret.
struct MockCloud {
    store: MockServer,
    services: MockServer,
    home: TestHome,
    aws: AwsIdentity,
}

impl MockCloud {
    async fn start(home: TestHome) -> Self {
        let store = MockServer::start(|request| {
            if request.contains("weak") {
                ("403 Forbidden".to_owned(), "<Code>AccessDenied</Code>".to_owned())
            } else {
                (OBJECT.to_owned(), "text".to_owned())
            }
        });
        Self { store: store.await, services: MockServer::start(issue_token).await, home, aws: AwsIdentity::default() }
    }

    fn url(&self, url: &str) -> String {
        format!("{url}?endpoint={}", self.store.address)
    }

    /// In values, `SERVICES` and `HOME` stand for the address and the folder.
    fn variables(&self, more: &[(&str, &str)]) -> Variables {
        let services = ["AZURE_AUTHORITY_HOST", "AWS_ENDPOINT_URL_STS", "GOOGLE_IAM_CREDENTIALS_CUSTOM_ENDPOINT"];
        let all = services.map(|name| (name, "SERVICES")).into_iter().chain(more.iter().copied());
        let home = self.home.path().to_string_lossy();
        let all: Vec<_> = all
            .map(|(name, value)| (name, value.replace("SERVICES", &self.services.address).replace("HOME", &home)))
            .collect();
        self.home.variables(&all.iter().map(|(name, value)| (*name, value.as_str())).collect::<Vec<_>>())
    }

    async fn open(&self, url: &str, variables: &[(&str, &str)]) -> Result<Bucket, crate::UrlError> {
        self.services.requests.lock().expect("no panic under the lock").clear();
        let url = self.url(url).parse::<ClusterUrl>().expect("a URL").with_aws_identity(self.aws.clone());
        url.open_as_client_with(NAME, &self.variables(variables)).await
    }

    /// Checks how a client's read is signed, and that each request to a service contains its texts.
    async fn assert_signed(&self, url: &str, variables: &[(&str, &str)], signature: &str, services: &[&[&str]]) {
        let bucket = self.open(url, variables).await.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(bucket.text(NAME).await, Ok("text".to_owned()));
        let read = self.store.requests().pop().expect("a request");
        assert!(read.contains(signature), "{signature} in {read}");
        let requests = self.services.requests();
        assert_eq!(requests.len(), services.len(), "{requests:?}");
        for (request, texts) in requests.iter().zip(services) {
            for text in *texts {
                assert!(request.contains(text), "{text} in {request}");
            }
        }
    }

    async fn expect_error(&self, url: &str, variables: &[(&str, &str)], expected: &str) -> crate::UrlError {
        let error = self.open(url, variables).await.expect_err(expected);
        assert!(error.reason.contains(expected) && !error.reason.contains(SECRET), "{expected} in {error}");
        error
    }
}

fn issue_token(request: &str) -> MockResponse {
    if request.contains("wrong") {
        return ("400 Bad Request".to_owned(), json!({"error_description": "wrong-hunter2 is invalid"}).to_string());
    }
    let body = match request.split([' ', '?']).nth(1).unwrap_or_default() {
        "/github" => json!({"value": "github-jwt"}).to_string(),
        "/pipelines" => json!({"oidcToken": "pipelines-jwt"}).to_string(),
        "/" => {
            "<AccessKeyId>AKROLE</AccessKeyId><SecretAccessKey>hunter2</SecretAccessKey><SessionToken>s</SessionToken>"
                .to_owned()
        }
        path if path.ends_with(":generateAccessToken") => json!({"accessToken": "impersonated"}).to_string(),
        _ => json!({"access_token": "issued", "expires_in": 3600}).to_string(),
    };
    ("200 OK".to_owned(), body)
}

fn principal<'a>(more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    [&[("ARM_CLIENT_ID", "app"), ("ARM_TENANT_ID", "tenant")], more].concat()
}

#[tokio::test]
async fn azure_uses_client_secret_or_oidc_token() {
    let cloud = MockCloud::start(TestHome::new().file("secret", "from-file\n").file("id", "other\n")).await;
    let common =
        ["POST /tenant/oauth2/v2.0/token ", "client_id=app&", "scope=https%3A%2F%2Fstorage.azure.com%2F.default"];
    for (variable, expected) in [
        (("ARM_CLIENT_SECRET", "a&b"), "client_secret=a%26b"),
        (("ARM_CLIENT_SECRET_FILE_PATH", "HOME/secret"), "client_secret=from-file"),
        (("ARM_OIDC_TOKEN", "a.b.c"), "jwt-bearer&client_assertion=a.b.c"),
        (("ARM_OIDC_TOKEN_FILE_PATH", "HOME/secret"), "client_assertion=from-file"),
    ] {
        cloud
            .assert_signed(AZURE, &principal(&[variable]), "Bearer issued", &[&[&common[..], &[expected]].concat()])
            .await;
    }
    let id_in_file = [("ARM_CLIENT_ID_FILE_PATH", "HOME/id"), ("ARM_TENANT_ID", "t"), ("ARM_CLIENT_SECRET", SECRET)];
    cloud.assert_signed(AZURE, &id_in_file, "Bearer issued", &[&["client_id=other&"]]).await;
}

#[tokio::test]
async fn azure_requests_oidc_token_from_the_pipeline() {
    let cloud = MockCloud::start(TestHome::new()).await;
    for (url, token) in [
        ("ACTIONS_ID_TOKEN_REQUEST_URL", "ACTIONS_ID_TOKEN_REQUEST_TOKEN"),
        ("ARM_OIDC_REQUEST_URL", "ARM_OIDC_REQUEST_TOKEN"),
    ] {
        let variables =
            principal(&[(url, "SERVICES/github?api-version=2.0"), (token, "job"), ("ARM_USE_OIDC", "true")]);
        let request = ["GET /github?api-version=2.0&audience=api%3A%2F%2FAzureADTokenExchange ", "Bearer job"];
        cloud.assert_signed(AZURE, &variables, "Bearer issued", &[&request, &["client_assertion=github-jwt"]]).await;
    }
    let variables = principal(&[
        ("SYSTEM_OIDCREQUESTURI", "SERVICES/pipelines"),
        ("SYSTEM_ACCESSTOKEN", "job"),
        ("ARM_ADO_PIPELINE_SERVICE_CONNECTION_ID", "c"),
    ]);
    let request = ["POST /pipelines?api-version=7.1&serviceConnectionId=c ", "Bearer job", "content-length: 0"];
    cloud.assert_signed(AZURE, &variables, "Bearer issued", &[&request, &["client_assertion=pipelines-jwt"]]).await;
}

#[tokio::test]
async fn azure_errors_say_what_to_set() {
    let cloud = MockCloud::start(TestHome::new()).await;
    for (variables, expected) in [
        (&[][..], "`id-token: write`"),
        (&[("ARM_TENANT_ID", "")], "ARM_TENANT_ID is not set"),
        (&[("ARM_CLIENT_SECRET", "wrong-hunter2")], "127.0.0.1 refused the request: … is invalid"),
        (&[("ARM_OIDC_TOKEN_FILE_PATH", SECRET)], "the file in ARM_OIDC_TOKEN_FILE_PATH cannot be read"),
        (&[("ARM_OIDC_TOKEN", SECRET), ("ARM_USE_OIDC", "false")], "ARM_USE_OIDC is false"),
        (&[("ARM_OIDC_REQUEST_URL", "SERVICES/other"), ("ARM_OIDC_REQUEST_TOKEN", SECRET)], "missing field `value`"),
        (&[("ARM_CLIENT_CERTIFICATE_PATH", "a.pfx")], "az login --service-principal"),
    ] {
        let error = cloud.expect_error(AZURE, &principal(variables), expected).await;
        assert!(!error.transient && error.reason.contains("the az command (not installed)"), "{error}");
    }
}

#[tokio::test]
async fn standard_credentials_come_first_unless_refused() {
    let cloud = MockCloud::start(TestHome::new()).await;
    let azure = |standard, secret| principal(&[("AZURE_STORAGE_TOKEN", standard), ("ARM_CLIENT_SECRET", secret)]);
    cloud.assert_signed(AZURE, &azure("standard", SECRET), "Bearer standard", &[]).await;
    cloud.assert_signed(AZURE, &azure("weak", SECRET), "Bearer issued", &[&[]]).await;
    let both = cloud.expect_error(AZURE, &azure("weak", "wrong-hunter2"), "is invalid").await;
    assert!(both.transient && both.reason.contains("cannot read admin/terraform.json: AccessDenied"), "{both}");

    let google = |standard| [("GOOGLE_BEARER_TOKEN", standard), ("GOOGLE_OAUTH_ACCESS_TOKEN", "given")];
    cloud.assert_signed(GOOGLE, &google("standard"), "Bearer standard", &[]).await;
    cloud.assert_signed(GOOGLE, &google("weak"), "Bearer given", &[]).await;
}

#[tokio::test]
async fn brokers_ignore_terraforms_credentials() {
    let cloud = MockCloud::start(TestHome::new()).await;
    let user = authorized_user("r");
    let google = [("GOOGLE_OAUTH_ACCESS_TOKEN", SECRET), ("GOOGLE_CREDENTIALS", &user), ("ARM_CLIENT_SECRET", SECRET)];
    for url in [AZURE, GOOGLE] {
        let error = open(&cloud.url(url), &cloud.variables(&principal(&google))).await.expect_err("no credentials");
        assert!(error.contains("no credentials found"), "{error}");
    }
    assert_eq!((cloud.services.requests(), cloud.store.requests()), (vec![], vec![]));
}

fn authorized_user(token: &str) -> String {
    let user = json!({
        "type": "authorized_user", "client_id": "i", "client_secret": "client-key", "refresh_token": token,
        "token_uri": "SERVICES/token"
    });
    user.to_string()
}

fn external_account(source: serde_json::Value) -> serde_json::Value {
    json!({
        "type": "external_account", "audience": "pool", "subject_token_type": "jwt", "token_url": "SERVICES/v1/token",
        "credential_source": source
    })
}

#[tokio::test]
async fn google_prefers_an_access_token_to_credentials() {
    let cloud = MockCloud::start(TestHome::new()).await;
    let user = authorized_user("r");
    let both = [("GOOGLE_OAUTH_ACCESS_TOKEN", "given"), ("GOOGLE_CREDENTIALS", &user)];
    let no_token_requests = &[];

    cloud.assert_signed(GOOGLE, &both, "Bearer given", no_token_requests).await;
}

#[tokio::test]
async fn google_refreshes_the_token_of_a_user_from_each_variable() {
    let cloud = MockCloud::start(TestHome::new()).await;
    let user = authorized_user("r");
    let refresh_request = ["POST /token ", "refresh_token=r"];

    for name in ["GOOGLE_CREDENTIALS", "GOOGLE_CLOUD_KEYFILE_JSON", "GCLOUD_KEYFILE_JSON"] {
        cloud.assert_signed(GOOGLE, &[(name, &user)], "Bearer issued", &[&refresh_request]).await;
    }
}

#[tokio::test]
async fn google_sends_no_token_with_an_emulators_key_from_a_path_or_from_json() {
    let emulator_key = json!({
        "type": "service_account", "private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true
    });
    let emulator_key = emulator_key.to_string();
    let cloud = MockCloud::start(TestHome::new().file("key.json", &emulator_key)).await;

    for value in ["HOME/key.json", "~/key.json", &emulator_key] {
        let bucket = cloud.open(GOOGLE, &[("GOOGLE_CREDENTIALS", value)]).await.expect("opened");
        assert_eq!(bucket.text(NAME).await, Ok("text".to_owned()));

        let read = cloud.store.requests().pop().expect("a request");
        assert!(read.starts_with("GET /b/"), "{read}");
        assert!(!read.to_ascii_lowercase().contains("authorization:"), "{read}");
        assert_eq!(cloud.services.requests(), Vec::<String>::new());
    }
}

#[tokio::test]
async fn google_exchanges_the_subject_token_of_a_federated_identity() {
    let cloud = MockCloud::start(TestHome::new().file("jwt", "a.b.c\n")).await;
    let federated = external_account(json!({"file": "HOME/jwt"})).to_string();
    let exchange_request =
        ["POST /v1/token ", "token-exchange", "audience=pool&subject_token_type=jwt&subject_token=a.b.c"];

    cloud.assert_signed(GOOGLE, &[("GOOGLE_CREDENTIALS", &federated)], "Bearer issued", &[&exchange_request]).await;
}

#[tokio::test]
async fn google_uses_the_file_of_githubs_auth_action_without_gcloud() {
    let cloud = MockCloud::start(TestHome::new()).await;
    let mut account = external_account(json!({
        "url": "SERVICES/github?audience=pool", "headers": {"Authorization": "Bearer job"},
        "format": {"type": "json", "subject_token_field_name": "value"}
    }));
    account["service_account_impersonation_url"] = "SERVICES/deploy:generateAccessToken".into();
    let text = account.to_string().replace("SERVICES", &cloud.services.address);
    std::fs::write(cloud.home.path().join("gha.json"), text).expect("written");
    let requests: [&[&str]; 3] = [
        &["GET /github?audience=pool ", "Bearer job"],
        &["subject_token=github-jwt"],
        &["POST /deploy:", "Bearer issued"],
    ];
    for name in ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_CREDENTIALS"] {
        cloud.assert_signed(GOOGLE, &[(name, "HOME/gha.json")], "Bearer impersonated", &requests).await;
    }
}

#[tokio::test]
async fn google_asks_gcloud_for_other_federations() {
    let account = external_account(json!({"environment_id": "aws1", "url": "http://127.0.0.1:1"})).to_string();
    let script = "case $GOOGLE_APPLICATION_CREDENTIALS in */aws.json) echo printed;; esac";
    let cloud = MockCloud::start(TestHome::new().file("aws.json", &account).command("gcloud", script)).await;
    cloud.assert_signed(GOOGLE, &[("GOOGLE_CREDENTIALS", "HOME/aws.json")], "Bearer printed", &[]).await;
    cloud.expect_error(GOOGLE, &[("GOOGLE_CREDENTIALS", &account)], "a path instead of JSON").await;
}

#[tokio::test]
async fn google_impersonates_with_any_credentials() {
    let cloud = MockCloud::start(TestHome::new()).await;
    let target = ("GOOGLE_IMPERSONATE_SERVICE_ACCOUNT", "deploy@acme");
    let request =
        ["POST /projects/-/serviceAccounts/deploy@acme:generateAccessToken ", "Bearer weak", "cloud-platform"];
    for source in ["GOOGLE_OAUTH_ACCESS_TOKEN", "GOOGLE_BEARER_TOKEN"] {
        cloud.assert_signed(GOOGLE, &[(source, "weak"), target], "Bearer impersonated", &[&request]).await;
    }
    let file = format!(
        r#"{{"type": "impersonated_service_account", "source_credentials": {}, "delegates": ["between"],
            "service_account_impersonation_url": "SERVICES/deploy:generateAccessToken"}}"#,
        authorized_user("r")
    );
    let requests: [&[&str]; 2] = [&["refresh_token=r"], &["Bearer issued", r#""delegates":["between"]"#]];
    cloud.assert_signed(GOOGLE, &[("GOOGLE_CREDENTIALS", &file)], "Bearer impersonated", &requests).await;
    let refused = [("GOOGLE_OAUTH_ACCESS_TOKEN", "wrong-hunter2"), target];
    cloud.expect_error(GOOGLE, &refused, "roles/iam.serviceAccountTokenCreator").await;
}

#[tokio::test]
async fn google_errors_hide_the_variables_value() {
    let cloud = MockCloud::start(TestHome::new()).await;
    for (value, expected) in [
        (SECRET, "neither JSON nor a readable file"),
        (r#"{"type": hunter2"#, "unexpected content at line 1"),
        (r#"{"type": "external_account", "credential_source": "hunter2"}"#, "unexpected content at line 1"),
        (r#"{"type": "authorized_user", "refresh_token": "hunter2"}"#, "missing field `client_id`"),
        (r#"{"type": "service_account", "private_key": "hunter2"}"#, "service account cannot be used"),
        (&authorized_user("wrong-hunter2"), "… is invalid"),
    ] {
        let error = cloud.expect_error(GOOGLE, &[("GOOGLE_CREDENTIALS", value)], expected).await;
        assert!(error.reason.starts_with("the credentials of GOOGLE_CREDENTIALS"), "{error}");
    }
    cloud.expect_error(GOOGLE, &[("GOOGLE_OAUTH_ACCESS_TOKEN", "hunter2\nb")], "special characters").await;
}

#[tokio::test]
async fn s3_uses_profile_and_role() {
    let profiles = "[prod]\naws_access_key_id = AKPROD\naws_secret_access_key = hunter2\n[empty]\n";
    let mut cloud = MockCloud::start(TestHome::new().file(".aws/credentials", profiles)).await;
    let keys = |id| [("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", SECRET), ("AWS_REGION", "eu-west-1")];
    cloud.aws.profile = Some("prod".to_owned());
    cloud.assert_signed(S3, &[], "Credential=AKPROD/", &[]).await;
    cloud.assert_signed(S3, &keys("weak"), "Credential=AKPROD/", &[]).await;
    cloud.assert_signed(S3, &keys("AKENV"), "Credential=AKENV/", &[]).await;

    let external_id = Some("ext".to_owned());
    let session_name = Some("ci".to_owned());
    cloud.aws.role = Some(AwsRole { arn: ROLE.to_owned(), external_id, session_name });
    let fields = ["Action=AssumeRole&", "role%2Fdeploy&RoleSessionName=ci&", "ExternalId=ext", "Credential=AKPROD/"];
    cloud.assert_signed(S3, &[], "Credential=AKROLE/", &[&fields]).await;
    cloud.aws.profile = None;
    let signed = ["Credential=weak/", "/eu-west-1/sts/aws4_request"];
    cloud.assert_signed(S3, &keys("weak"), "x-amz-security-token: s", &[&signed]).await;

    let refused = [&keys("weak")[..], &[("AWS_SESSION_TOKEN", "wrong-hunter2")]].concat();
    cloud.expect_error(S3, &refused, &format!("the role {ROLE} cannot be assumed")).await;
    for name in ["absent", "empty"] {
        cloud.aws.profile = Some(name.to_owned());
        cloud.expect_error(S3, &[], "check aws.profile").await;
    }
}
